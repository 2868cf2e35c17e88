# Scrapes the three nodes of the compose file. For other nodes, change the targets: their klamm.admin.listener must be
# reachable from here.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

# Add kafka-names.yml for dashboards and alerts that were written for Kafka.
rule_files: [alerts.yml]

scrape_configs:
  - job_name: klamm
    static_configs:
      - targets: ["klamm-1:9190", "klamm-2:9190", "klamm-3:9190"]
        # Give each cluster its own entry and name.
        labels: {cluster: klamm}
