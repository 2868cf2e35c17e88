# promtool test rules alerts_test.yml
rule_files: [alerts.yml, kafka-names.yml]
evaluation_interval: 15s
tests:
  - name: a node that ends
    interval: 15s
    input_series:
      - {series: 'up{job="klamm", instance="one"}', values: "1x4 0x20"}
      - {series: 'up{job="klamm", instance="two"}', values: "1x24"}
    alert_rule_test:
      - {eval_time: 1m, alertname: KlammNodeDown}
      - eval_time: 3m
        alertname: KlammNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: klamm, instance: one}
            exp_annotations: {runbook: "docs/operate/findings.md#broker-down", summary: "one does not answer"}
  - name: a quorum that is lost
    interval: 15s
    input_series:
      - {series: 'klamm_controller_active{instance="one"}', values: "1x4 0x20"}
      - {series: 'klamm_controller_active{instance="two"}', values: "0x24"}
    alert_rule_test:
      - {eval_time: 1m, alertname: KlammNoActiveController}
      - eval_time: 3m
        alertname: KlammNoActiveController
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {runbook: "docs/operate/findings.md#no-quorum", summary: "No controller is active: topics, leaders and settings cannot change"}
  - name: a cluster without a controller, beside one that has one
    interval: 15s
    input_series:
      - {series: 'up{job="klamm", cluster="a", instance="one"}', values: "1x4 0x20"}
      - {series: 'up{job="klamm", cluster="b", instance="two"}', values: "1x24"}
      - {series: 'klamm_controller_active{cluster="b", instance="two"}', values: "1x24"}
    alert_rule_test:
      - eval_time: 3m
        alertname: KlammNoActiveController
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a}
            exp_annotations: {runbook: "docs/operate/findings.md#no-quorum", summary: "No controller is active: topics, leaders and settings cannot change"}
  - name: a group that keeps rebalancing, one that is deployed, a cron job, and one with a failing client
    interval: 1m
    input_series:
      - {series: 'klamm_group_rebalances_total{group="restless"}', values: "0+1x60"}
      - {series: 'klamm_group_rebalances_total{group="deployed"}', values: "0x10 0+4x10 40x40"}
      - {series: 'klamm_group_rebalances_total{group="cron"}', values: "0x4 2x4 4x4 6x4 8x4 10x4 12x4"}
      - {series: 'klamm_group_rebalances_total{group="failing"}', values: "0+1x60"}
      - {series: 'klamm_group_client_rebalances{group="failing", client_id="app", host="h"}', values: "3x60"}
    alert_rule_test:
      - eval_time: 28m
        alertname: KlammGroupKeepsRebalancing
        exp_alerts:
          - exp_labels: {severity: warning, group: restless}
            exp_annotations: {runbook: "docs/operate/findings.md#group-rebalancing", summary: "Group restless has kept rebalancing for 20 minutes"}
      - eval_time: 3m
        alertname: KlammGroupUnstable
        exp_alerts:
          - exp_labels: {severity: warning, group: failing, client_id: app, host: h}
            exp_annotations: {runbook: "docs/operate/findings.md#group-unstable", summary: "Client app on h keeps causing rebalances of group failing"}
  - name: a disk that will be full in half a day, and one that is only half empty
    interval: 5m
    input_series:
      - {series: 'klamm_broker_disk_size_bytes{instance="one", directory="/data"}', values: "1000x100"}
      - {series: 'klamm_broker_disk_free_bytes{instance="one", directory="/data"}', values: "500-2x100"}
      - {series: 'klamm_broker_disk_size_bytes{instance="two", directory="/data"}', values: "1000x100"}
      - {series: 'klamm_broker_disk_free_bytes{instance="two", directory="/data"}', values: "500x100"}
    alert_rule_test:
      - eval_time: 6h
        alertname: KlammDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, instance: one, directory: /data}
            exp_annotations: {runbook: "docs/operate/findings.md#disk-full", summary: "/data of one is almost full, or will be within a day"}
  - name: a group that is slower than its producers, and one that catches up
    interval: 1m
    input_series:
      - {series: 'klamm_group_topic_lag{group="slow", topic="t"}', values: "2000+10x60"}
      - {series: 'klamm_group_topic_lag{group="quick", topic="t"}', values: "9000-10x60"}
    alert_rule_test:
      - eval_time: 50m
        alertname: KlammGroupFallsBehind
        exp_alerts:
          - exp_labels: {severity: warning, group: slow}
            exp_annotations: {runbook: "docs/operate/findings.md#group-behind", summary: "Group slow reads more slowly than others write, and is 2500 records behind"}
  - name: a transaction that does not end, and one that ends late
    interval: 1m
    input_series:
      - {series: 'klamm_transactions_overdue{instance="one"}', values: "0 1 1 1 1"}
      - {series: 'klamm_transactions_overdue{instance="two"}', values: "0 1 0 0 0"}
    alert_rule_test:
      - eval_time: 3m
        alertname: KlammTransactionsOverdue
        exp_alerts:
          - exp_labels: {severity: warning, instance: one}
            exp_annotations: {runbook: "docs/operate/findings.md#transaction-open", summary: "1 transactions of one do not end, and consumers of committed records wait"}
  - name: an alarm that lasts, and one that ends within a minute
    interval: 15s
    input_series:
      - {series: 'klamm_broker_active_alarms{instance="one", code="no-sound-copy"}', values: "0 2x12"}
      - {series: 'klamm_broker_active_alarms{instance="two", code="log-damaged"}', values: "0 0 0 1 1 1 0x7"}
    alert_rule_test:
      - {eval_time: 1m, alertname: KlammAlarmActive}
      - eval_time: 75s
        alertname: KlammAlarmActive
        exp_alerts:
          - exp_labels: {severity: critical, instance: one, code: no-sound-copy}
            exp_annotations: {runbook: "docs/operate/findings.md#no-sound-copy", summary: "one has 2 alarms of the kind no-sound-copy"}
  - name: a disk that is demoted and returns
    interval: 1m
    input_series:
      - {series: 'klamm_broker_disk_demoted{instance="one", directory="/data"}', values: "0 1 1 0"}
      - {series: 'klamm_broker_disk_demoted{instance="one", directory="/more"}', values: "0x3"}
    alert_rule_test:
      - eval_time: 1m
        alertname: KlammDiskDemoted
        exp_alerts:
          - exp_labels: {severity: warning, instance: one, directory: /data}
            exp_annotations: {runbook: "docs/operate/findings.md#disk-demoted", summary: "/data of one was hung or slow, and its replicas are out of sync"}
      - {eval_time: 3m, alertname: KlammDiskDemoted}
  - name: damage that is found at the start, later, or never
    interval: 1m
    input_series:
      - {series: 'klamm_broker_damaged_ranges_total{instance="one"}', values: "1x160"}
      - {series: 'klamm_broker_damaged_ranges_total{instance="two"}', values: "0x80 1x79"}
      - {series: 'klamm_broker_damaged_ranges_total{instance="three"}', values: "0x160"}
    alert_rule_test:
      - eval_time: 1m
        alertname: KlammLogDamageFound
        exp_alerts:
          - exp_labels: {severity: warning, instance: one}
            exp_annotations: {runbook: "docs/operate/findings.md#log-damaged", summary: "one has found damage in its logs"}
      - eval_time: 90m
        alertname: KlammLogDamageFound
        exp_alerts:
          - exp_labels: {severity: warning, instance: two}
            exp_annotations: {runbook: "docs/operate/findings.md#log-damaged", summary: "two has found damage in its logs"}
      - {eval_time: 150m, alertname: KlammLogDamageFound}
  - name: queues with a single fault, and with lasting ones
    interval: 1m
    input_series:
      - {series: 'klamm_share_given_up_records_total{instance="one"}', values: "0 0 1x28"}
      - {series: 'klamm_share_expired_locks_total{instance="one"}', values: "0 0 9x28"}
      - {series: 'klamm_share_expired_locks_total{instance="two"}', values: "0+1x30"}
      - {series: 'klamm_share_partition_timeouts_total{instance="one"}', values: "0 0 3x28"}
      - {series: 'klamm_share_partition_timeouts_total{instance="two"}', values: "0+3x30"}
    alert_rule_test:
      - eval_time: 2m
        alertname: KlammQueueGivesUpRecords
        exp_alerts:
          - exp_labels: {severity: warning, instance: one}
            exp_annotations: {runbook: "docs/operate/findings.md#klammqueuegivesuprecords", summary: "Share groups on one have given up records that were rejected or delivered too often"}
      - {eval_time: 15m, alertname: KlammQueueGivesUpRecords}
      - eval_time: 18m
        alertname: KlammQueueLocksExpire
        exp_alerts:
          - exp_labels: {severity: warning, instance: two}
            exp_annotations: {runbook: "docs/operate/findings.md#klammqueuelocksexpire", summary: "Members of share groups on two keep records for longer than their locks last"}
      - eval_time: 5m
        alertname: KlammQueueStateUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, instance: two}
            exp_annotations: {runbook: "docs/operate/findings.md#klammqueuestateunavailable", summary: "two cannot load or store the state of share groups, so their members wait"}
  - name: a Streams group that waits for its topics
    interval: 1m
    input_series:
      - {series: 'klamm_groups{instance="one", state="NotReady"}', values: "1x10"}
      - {series: 'klamm_groups{instance="one", state="Stable"}', values: "4x10"}
    alert_rule_test:
      - {eval_time: 4m, alertname: KlammStreamsGroupNotReady}
      - eval_time: 5m
        alertname: KlammStreamsGroupNotReady
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {runbook: "docs/operate/findings.md#group-not-ready", summary: "1 Streams groups have no tasks: topics are missing or have the wrong number of partitions"}
  - name: an object store that gets neither records nor backups
    interval: 1m
    input_series:
      - {series: 'klamm_remote_upload_overdue_seconds{instance="one"}', values: "0+60x40"}
      - {series: 'klamm_remote_upload_overdue_seconds{instance="two"}', values: "30x40"}
      - {series: 'klamm_remote_backup_age_seconds{instance="one"}', values: "0+60x40"}
      - {series: 'klamm_remote_backup_age_seconds{instance="two"}', values: "300+60x40"}
    alert_rule_test:
      - {eval_time: 15m, alertname: KlammUploadsOverdue}
      - eval_time: 16m
        alertname: KlammUploadsOverdue
        exp_alerts:
          - exp_labels: {severity: warning, instance: one}
            exp_annotations: {runbook: "docs/operate/findings.md#uploads-late", summary: "Records on one are 960 seconds late for the object store"}
      - {eval_time: 30m, alertname: KlammBackupOld}
      - eval_time: 31m
        alertname: KlammBackupOld
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {runbook: "docs/operate/findings.md#backup-late", summary: "The metadata has changed 1860 seconds ago, and has no backup since"}
  - name: a mirror that fails, stalls and lags
    interval: 1m
    input_series:
      - {series: 'klamm_mirror_failed_partitions{instance="one",topic="orders"}', values: "1x20"}
      - {series: 'klamm_mirror_failed_partitions{instance="two",topic="orders"}', values: "2x20"}
      - {series: 'klamm_mirror_silent_seconds{instance="one",topic="orders"}', values: "0+60x20"}
      - {series: 'klamm_mirror_silent_seconds{instance="one",topic="prices"}', values: "5x20"}
      - {series: 'klamm_mirror_lag_seconds{instance="one",topic="orders"}', values: "90x20"}
    alert_rule_test:
      - {eval_time: 1m, alertname: KlammMirrorFailed}
      - eval_time: 2m
        alertname: KlammMirrorFailed
        exp_alerts:
          - exp_labels: {severity: critical, topic: orders}
            exp_annotations: {runbook: "docs/operate/findings.md#mirror-failed", summary: "3 partitions of the mirror orders cannot be copied"}
      - {eval_time: 3m, alertname: KlammMirrorStalled}
      - eval_time: 4m
        alertname: KlammMirrorStalled
        exp_alerts:
          - exp_labels: {severity: critical, topic: orders}
            exp_annotations: {runbook: "docs/operate/findings.md#mirror-stalled", summary: "No copier has reached the mirror orders for 240 seconds"}
      - {eval_time: 9m, alertname: KlammMirrorLagging}
      - eval_time: 10m
        alertname: KlammMirrorLagging
        exp_alerts:
          - exp_labels: {severity: warning, topic: orders}
            exp_annotations: {runbook: "docs/operate/findings.md#mirror-lagging", summary: "The mirror orders is 90 seconds behind its source"}
  - name: Kafka's names show an unclean election that follows the death of the active controller
    interval: 15s
    input_series:
      - {series: 'klamm_controller_active{instance="one"}', values: "1x4 stale"}
      - {series: 'klamm_controller_active{instance="two"}', values: "0x4 1x8"}
      - {series: 'klamm_controller_unclean_leader_elections_total{instance="one"}', values: "0x4 stale"}
      - {series: 'klamm_controller_unclean_leader_elections_total{instance="two"}', values: "0x4 1x8"}
      - {series: 'klamm_controller_eligible_leader_elections_total{instance="two"}', values: "0x4 1x8"}
    promql_expr_test:
      - expr: sum(increase(kafka_controller_controllerstats_uncleanleaderelections_total[5m])) > bool 0
        eval_time: 3m
        exp_samples: [{labels: "{}", value: 1}]
      - expr: sum(increase(kafka_controller_controllerstats_electionfromeligibleleaderreplicas_total[5m])) > bool 0
        eval_time: 3m
        exp_samples: [{labels: "{}", value: 1}]
  - name: Kafka's names count a reassigned partition as under-replicated only if it lacks one of its old replicas
    interval: 15s
    input_series:
      - {series: 'klamm_broker_partition_replicas{partition="0"}', values: "4x4"}
      - {series: 'klamm_broker_partition_adding_replicas{partition="0"}', values: "1x4"}
      - {series: 'klamm_broker_partition_in_sync_replicas{partition="0"}', values: "3x4"}
      - {series: 'klamm_broker_partition_replicas{partition="1"}', values: "4x4"}
      - {series: 'klamm_broker_partition_adding_replicas{partition="1"}', values: "1x4"}
      - {series: 'klamm_broker_partition_in_sync_replicas{partition="1"}', values: "2x4"}
    promql_expr_test:
      - expr: sum by (partition) (kafka_cluster_partition_underreplicated)
        eval_time: 1m
        exp_samples: [{labels: '{partition="0"}', value: 0}, {labels: '{partition="1"}', value: 1}]
      - expr: sum by (partition) (kafka_topic_partition_under_replicated_partition)
        eval_time: 1m
        exp_samples: [{labels: '{partition="0"}', value: 0}, {labels: '{partition="1"}', value: 1}]
