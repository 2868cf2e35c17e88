# The id of a node is the number in its pod's name. Those from 3 on are no controllers.
export KAFKA_NODE_ID=${POD_NAME##*-}
if ((KAFKA_NODE_ID >= 3)); then
  export KAFKA_PROCESS_ROLES=broker KAFKA_LISTENERS=${KAFKA_LISTENERS%,CONTROLLER:*}
  # A new broker leads new topics at once, so clients must find its name first. DNS learns the name a moment after
  # the pod has started, and may remember an earlier miss for 30 s. Opening a UDP socket only looks the name up.
  name=${KAFKA_ADVERTISED_LISTENERS#*//}
  until sleep 2 && timeout 5 bash -c ': < "/dev/udp/$0/9092"' "${name%%:*}" 2> /dev/null; do
    echo "waiting until DNS knows ${name%%:*}"
  done
fi
exec klamm server /run/klamm-config/server.properties
