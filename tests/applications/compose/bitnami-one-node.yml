# One node for Bitnami's image, with its volume, its start script and its tools in the PATH.
services:
  kafka:
    image: klamm
    command: /opt/bitnami/scripts/kafka/entrypoint.sh /opt/bitnami/scripts/kafka/run.sh
    volumes: ["data:/bitnami"]
    environment:
      ALLOW_PLAINTEXT_LISTENER: "yes"
      BITNAMI_DEBUG: "true"
      KAFKA_ENABLE_KRAFT: "yes"
      KAFKA_HEAP_OPTS: -Xmx512m
      KAFKA_BROKER_ID: 0
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_PROCESS_ROLES: controller,broker
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka:9093
      KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,EXTERNAL://:9094
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092,EXTERNAL://localhost:9094
      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,EXTERNAL:PLAINTEXT,PLAINTEXT:PLAINTEXT
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_AUTO_CREATE_TOPICS_ENABLE: "true"
      KAFKA_CFG_MAX_REQUEST_SIZE: 2000000
    healthcheck:
      test: kafka-topics.sh --list --bootstrap-server :9092
      interval: 1s
      retries: 60
  check:
    image: klamm
    depends_on:
      kafka: {condition: service_healthy}
    entrypoint: [bash, -ec]
    command:
      - |
        /opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092 --create --if-not-exists --topic orders
        echo 'an order' | /opt/bitnami/kafka/bin/kafka-console-producer.sh --bootstrap-server kafka:9092 --topic orders
        /opt/bitnami/kafka/bin/kafka-console-consumer.sh --bootstrap-server kafka:9092 --topic orders --from-beginning --max-messages $$RECORDS --timeout-ms 60000
volumes:
  data:
