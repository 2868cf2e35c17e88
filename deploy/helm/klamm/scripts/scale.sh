# Makes the cluster ready to have $REPLICAS pods: it removes the nodes with higher ids, which moves their replicas.
# Helm changes nothing before this has succeeded, so the ConfigMap still has the present number of pods.
refuse() {
  echo "replicaCount=$REPLICAS is refused: $*" >&2
  exit 1
}

listens() {
  timeout 5 bash -c ': < "/dev/tcp/$0/9092"' "$1" 2> /dev/null
}

# An upgrade that keeps all pods must pass, since it may be the one that repairs the cluster.
takes_a_pod_away() {
  ((present > REPLICAS)) || listens "$NAME-$REPLICAS.$NAME-nodes"
}

refuse_another_quorum() {
  if (( ($1 == 1) != (REPLICAS == 1) )); then
    refuse "a cluster cannot change between one controller and three; install another, and mirror this one into it"
  fi
}

present=0
if [[ -e /run/klamm-config/replicas ]]; then
  present=$(cat /run/klamm-config/replicas)
  refuse_another_quorum "$present"
fi

status=
if ((present > 0)) || listens "$NAME"; then
  status=$(klamm node status --json) || status=
fi
if [[ -z $status ]]; then
  if takes_a_pod_away; then
    refuse "the cluster does not answer, so no node can leave; change other values in an upgrade of their own"
  fi
  echo "no cluster answers, and no node has to leave"
  exit 0
fi

voters=0
leaving=()
staying=()
node='\{"node":([0-9]+),"broker":[a-z]+,"voter":([a-z]+),"state":"([^"]*)"(.*)'
while [[ $status =~ $node ]]; do
  id=${BASH_REMATCH[1]}
  state=${BASH_REMATCH[3]}
  status=${BASH_REMATCH[4]}
  if [[ ${BASH_REMATCH[2]} == true ]]; then
    voters=$((voters + 1))
  fi
  if ((id >= REPLICAS)) && [[ $state != *removed ]]; then
    leaving+=("$id")
  elif ((id >= 3 && id < REPLICAS)) && [[ $state == *leaving || $state == *removed ]]; then
    staying+=("$id")
  fi
done
if ((voters == 0)); then
  refuse "this job cannot read the status of the nodes; use the image of the chart's version"
fi
refuse_another_quorum "$voters"

# An earlier upgrade that was given up has begun to remove these nodes.
for id in "${staying[@]}"; do
  klamm node cancel "$id"
done
if ((${#leaving[@]} > 0)) && ! klamm node remove "${leaving[@]}" --yes; then
  if takes_a_pod_away; then
    refuse "the nodes ${leaving[*]} cannot leave, for the reason above"
  fi
  echo "the nodes ${leaving[*]} have no pod, and cannot leave for the reason above; this upgrade changes nothing for them"
fi
echo "the cluster is ready for $REPLICAS pods"
