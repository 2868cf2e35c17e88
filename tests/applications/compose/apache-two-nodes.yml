# A controller and a broker for Apache's image, which needs no CLUSTER_ID.
x-settings: &settings
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@controller:9093
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
services:
  controller:
    image: klamm
    volumes: ["metadata:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: controller
      KAFKA_LISTENERS: CONTROLLER://:9093
  broker:
    image: klamm
    depends_on: [controller]
    volumes: ["data:/var/lib/kafka/data"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_PROCESS_ROLES: broker
      KAFKA_LISTENERS: PLAINTEXT://:9092
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://broker:9092
      KAFKA_LOG_DIRS: /var/lib/kafka/data
    healthcheck:
      test: /opt/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server :9092
      interval: 1s
      retries: 60
  check:
    image: klamm
    depends_on:
      broker: {condition: service_healthy}
    entrypoint: [bash, -ec]
    command:
      - |
        /opt/kafka/bin/kafka-topics.sh --bootstrap-server broker:9092 --create --if-not-exists --topic orders
        echo 'an order' | /opt/kafka/bin/kafka-console-producer.sh --bootstrap-server broker:9092 --topic orders
        /opt/kafka/bin/kafka-console-consumer.sh --bootstrap-server broker:9092 --topic orders --from-beginning --max-messages $$RECORDS --timeout-ms 60000
volumes:
  metadata:
  data:
