# Three nodes for Bitnami's image, with passwords for clients, brokers and controllers.
x-node: &node
  image: klamm
  healthcheck:
    test: [CMD, nc, -z, localhost, "9092"]
    interval: 1s
    retries: 60
x-settings: &settings
  KAFKA_KRAFT_CLUSTER_ID: orders-and-their-bills
  KAFKA_CFG_PROCESS_ROLES: controller,broker
  KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka-0:9093,1@kafka-1:9093,2@kafka-2:9093
  KAFKA_CFG_LISTENERS: CLIENT://:9092,CONTROLLER://:9093
  KAFKA_CFG_ADVERTISED_LISTENERS: CLIENT://:9092
  KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:SASL_PLAINTEXT,CLIENT:SASL_PLAINTEXT
  KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CFG_INTER_BROKER_LISTENER_NAME: CLIENT
  KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
  KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL: PLAIN
  KAFKA_CLIENT_LISTENER_NAME: CLIENT
  KAFKA_CLIENT_USERS: shop,billing
  KAFKA_CLIENT_PASSWORDS: first,second
  KAFKA_INTER_BROKER_USER: brokers
  KAFKA_INTER_BROKER_PASSWORD: third
  KAFKA_CONTROLLER_USER: controllers
  KAFKA_CONTROLLER_PASSWORD: fourth
services:
  kafka-0:
    <<: *node
    environment: {<<: *settings, KAFKA_CFG_NODE_ID: 0}
  kafka-1:
    <<: *node
    environment: {<<: *settings, KAFKA_CFG_NODE_ID: 1}
  kafka-2:
    <<: *node
    environment: {<<: *settings, KAFKA_CFG_NODE_ID: 2}
  check:
    image: klamm
    depends_on:
      kafka-0: {condition: service_healthy}
      kafka-1: {condition: service_healthy}
      kafka-2: {condition: service_healthy}
    entrypoint: [bash, -ec]
    command:
      - |
        login() { printf 'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=%s\nsasl.jaas.config=%sLoginModule required username="%s" password="%s";\n' "$$@"; }
        login PLAIN org.apache.kafka.common.security.plain.Plain shop first > /tmp/plain
        login SCRAM-SHA-512 org.apache.kafka.common.security.scram.Scram billing second > /tmp/scram
        login PLAIN org.apache.kafka.common.security.plain.Plain user bitnami > /tmp/default
        if kafka-cluster.sh cluster-id -b kafka-0:9092 -c /tmp/default; then exit 1; fi
        kafka-cluster.sh cluster-id -b kafka-0:9092 --config /tmp/plain | grep -x 'Cluster ID: orders-and-their-bills'
        kafka-topics.sh --bootstrap-server kafka-0:9092 --create --if-not-exists --topic orders --replication-factor 3 --command-config /tmp/plain
        echo 'an order' | kafka-console-producer.sh --bootstrap-server kafka-0:9092 --topic orders --producer.config /tmp/plain
        kafka-console-consumer.sh --bootstrap-server kafka-0:9092 --topic orders --from-beginning --max-messages $$RECORDS --timeout-ms 60000 --consumer.config /tmp/scram
