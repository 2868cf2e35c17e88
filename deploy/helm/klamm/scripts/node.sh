# The id of a node is the number in its pod's name. Those from 3 on are no controllers.
export KAFKA_NODE_ID=${POD_NAME##*-}
if ((KAFKA_NODE_ID >= 3)); then
  export KAFKA_PROCESS_ROLES=broker KAFKA_LISTENERS=${KAFKA_LISTENERS%,CONTROLLER:*}
fi
exec klamm server /run/klamm-config/server.properties
