# Three nodes, each broker and controller.
#
#   docker compose -f deploy/docker-compose.yml up --build --wait
#
# From this machine: bootstrap.servers=127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094
# From other containers of this network: klamm-1:19092,klamm-2:19092,klamm-3:19092
# The schema registry: schema.registry.url=http://127.0.0.1:8081,http://127.0.0.1:8082,http://127.0.0.1:8083
# From other containers: http://klamm-1:8081,http://klamm-2:8082,http://klamm-3:8083
# The console in a browser: http://127.0.0.1:8080
# With `--profile five`, the brokers 4 and 5 run too, at the ports 9095 and 9096.
# With `--env-file deploy/tiered.env`, the profile s3 runs too: an S3 server for tiered storage.
# `down` keeps the data, `down --volumes` removes it.
#
# Variables: KLAMM_IMAGE, KLAMM_MEMORY and KLAMM_CPUS of each node, and KLAMM_METRICS=0.0.0.0, which lets others read the
# metrics; `docker compose port klamm-1 9190` then prints the address.

x-node: &node
  image: ${KLAMM_IMAGE:-klamm}
  build:
    context: ..
    dockerfile: deploy/Dockerfile
    # From the environment, if they are there.
    args: [HTTP_PROXY, HTTPS_PROXY, NO_PROXY, CRATES_MIRROR]
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  stop_grace_period: 40s
  mem_limit: ${KLAMM_MEMORY:-2g}
  cpus: ${KLAMM_CPUS:-1}
  depends_on:
    secret: {condition: service_completed_successfully}
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "5"}

x-settings: &settings
  CLUSTER_ID: 6PMpHYL9QkeyXRj9Nrp4KA
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_LISTENERS: INTERNAL://:19092,HOST://:9092,CONTROLLER://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@klamm-1:9093,2@klamm-2:9093,3@klamm-3:9093
  KAFKA_LOG_DIRS: /var/lib/klamm
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_KLAMM_NODE_SECRET_FILE: /run/klamm/secret
  # To secure a running open cluster node by node, see docs/operate/tls-and-logins.md.
  KAFKA_KLAMM_NODE_TLS: ${KLAMM_NODE_TLS:-enforced}
  KAFKA_KLAMM_ADMIN_LISTENER: ${KLAMM_METRICS:-127.0.0.1}:9190
  # Empty without deploy/tiered.env, and then ignored.
  KAFKA_KLAMM_REMOTE_URL: ${KLAMM_REMOTE_URL:-}
  KAFKA_KLAMM_REMOTE_ACCESS_KEY_ID: ${KLAMM_REMOTE_KEY_ID:-}
  KAFKA_KLAMM_REMOTE_SECRET_ACCESS_KEY: ${KLAMM_REMOTE_SECRET_KEY:-}

services:
  klamm-1:
    <<: *node
    hostname: klamm-1
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:8081:8081", "127.0.0.1::9190"]
    volumes: ["data-1:/var/lib/klamm", "secret:/run/klamm:ro"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://klamm-1:19092,HOST://127.0.0.1:9092
      KAFKA_KLAMM_REGISTRY_LISTENER: 0.0.0.0:8081

  klamm-2:
    <<: *node
    hostname: klamm-2
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:8082:8082", "127.0.0.1::9190"]
    volumes: ["data-2:/var/lib/klamm", "secret:/run/klamm:ro"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://klamm-2:19092,HOST://127.0.0.1:9093
      KAFKA_KLAMM_REGISTRY_LISTENER: 0.0.0.0:8082

  klamm-3:
    <<: *node
    hostname: klamm-3
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:8083:8083", "127.0.0.1::9190"]
    volumes: ["data-3:/var/lib/klamm", "secret:/run/klamm:ro"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://klamm-3:19092,HOST://127.0.0.1:9094
      KAFKA_KLAMM_REGISTRY_LISTENER: 0.0.0.0:8083

  klamm-4:
    <<: *node
    profiles: [five]
    hostname: klamm-4
    ports: ["127.0.0.1:9095:9092", "127.0.0.1::9190"]
    volumes: ["data-4:/var/lib/klamm", "secret:/run/klamm:ro"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 4
      KAFKA_PROCESS_ROLES: broker
      KAFKA_LISTENERS: INTERNAL://:19092,HOST://:9092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://klamm-4:19092,HOST://127.0.0.1:9095

  klamm-5:
    <<: *node
    profiles: [five]
    hostname: klamm-5
    ports: ["127.0.0.1:9096:9092", "127.0.0.1::9190"]
    volumes: ["data-5:/var/lib/klamm", "secret:/run/klamm:ro"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 5
      KAFKA_PROCESS_ROLES: broker
      KAFKA_LISTENERS: INTERNAL://:19092,HOST://:9092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://klamm-5:19092,HOST://127.0.0.1:9096

  # Creates the cluster secret at the first start. With it, the nodes authenticate and encrypt their links.
  secret:
    <<: *node
    restart: "no"
    depends_on: {}
    # At this path, the image gives a new volume to the user of the nodes.
    volumes: ["secret:/var/lib/klamm"]
    working_dir: /var/lib/klamm
    entrypoint: [sh, -ec, "umask 077; test -s secret || head -c 32 /dev/urandom | base64 > secret"]
    healthcheck:
      disable: true

  # MinIO, for trying tiered storage. Nodes start and serve without it, and upload once it runs.
  # Docker Hub no longer has its images.
  s3:
    profiles: [s3]
    image: ${KLAMM_S3_IMAGE:-quay.io/minio/minio:RELEASE.2025-01-20T14-49-07Z}
    user: "1000:1000"
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    entrypoint: [minio, server, --quiet, --address, ":9000", --certs-dir, /data/certs, /data/buckets]
    volumes: ["s3:/data"]
    environment:
      MINIO_ROOT_USER: ${KLAMM_REMOTE_KEY_ID:-}
      MINIO_ROOT_PASSWORD: ${KLAMM_REMOTE_SECRET_KEY:-}
      MINIO_BROWSER: "off"
      MINIO_CALLHOME_ENABLE: "off"
      MINIO_UPDATE: "off"
    depends_on:
      s3-bucket: {condition: service_completed_successfully}

  # Creates the bucket, which for MinIO is a directory.
  s3-bucket:
    <<: *node
    profiles: [s3]
    restart: "no"
    depends_on: {}
    volumes: ["s3:/var/lib/klamm"]
    entrypoint: [mkdir, -p, /var/lib/klamm/buckets/klamm]
    healthcheck:
      disable: true

  # It has no login: publish its port on this machine only.
  console:
    image: ${KLAMM_IMAGE:-klamm}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    command: [console, --bootstrap-server, "klamm-1:19092,klamm-2:19092,klamm-3:19092", --listen, "0.0.0.0:8080", --allow-remote]
    ports: ["127.0.0.1:8080:8080"]
    healthcheck:
      test: [CMD, bash, -c, "exec 3<>/dev/tcp/127.0.0.1/8080"]

  # For a docker-compose without `--wait`, such as Debian's: `docker-compose run --rm ready` starts all nodes, waits until they
  # are healthy, and shows them.
  ready:
    profiles: [ready]
    image: ${KLAMM_IMAGE:-klamm}
    read_only: true
    cap_drop: [ALL]
    command: [cluster, brokers, --bootstrap-server, "klamm-1:19092,klamm-2:19092,klamm-3:19092"]
    healthcheck:
      disable: true
    depends_on:
      klamm-1: {condition: service_healthy}
      klamm-2: {condition: service_healthy}
      klamm-3: {condition: service_healthy}

volumes:
  data-1:
  data-2:
  data-3:
  data-4:
  data-5:
  s3:
  secret:
