# A node without a rack would get replicas of any zone, so it does not start.
if [[ -z $KAFKA_BROKER_RACK ]]; then
  echo "this pod lacks the label $RACK_LABEL: its machine must have it, and Kubernetes must copy it, as 1.35 does" >&2
  exit 2
fi
