# Prometheus and Grafana beside the three nodes:
#
#   docker compose -f deploy/docker-compose.yml -f deploy/monitoring/docker-compose.yml up --wait
#
# Grafana is at http://127.0.0.1:3000 (everyone on this machine may look), Prometheus at http://127.0.0.1:9090.
# Paths are relative to deploy/, the directory of the first file.

x-node: &node
  environment:
    KAFKA_KLAMM_ADMIN_LISTENER: 0.0.0.0:9190

services:
  klamm-1: *node
  klamm-2: *node
  klamm-3: *node

  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./monitoring/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro
      - ./monitoring/kafka-names.yml:/etc/prometheus/kafka-names.yml:ro
      - prometheus:/prometheus

  grafana:
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.0.2}
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    volumes:
      - ./monitoring/grafana/datasource.yml:/etc/grafana/provisioning/datasources/klamm.yml:ro
      - ./monitoring/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/klamm.yml:ro
      - ./monitoring/grafana/klamm.json:/etc/grafana/dashboards/klamm.json:ro

volumes:
  prometheus:
