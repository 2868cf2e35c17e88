# `klamm why` names the cause of an alert, and its runbook is the section of the manual that says what to do.
# Clusters are told apart by the target labels `cluster`, `namespace` and `klamm_cluster`; one of them is enough.
groups:
  - name: klamm
    rules:
      - alert: KlammNodeDown
        expr: up{job="klamm"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: "docs/operate/findings.md#broker-down"
      - alert: KlammPartitionsOffline
        expr: max by (cluster, namespace, klamm_cluster) (klamm_controller_offline_partitions) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader: they can be neither written nor read"
          runbook: "docs/operate/findings.md#partition-offline"
      - alert: KlammPartitionsReadOnly
        expr: sum by (cluster, namespace, klamm_cluster) (klamm_broker_under_min_isr_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse producers with acks=all: too few replicas are in sync"
          runbook: "docs/operate/findings.md#klammpartitionsreadonly"
      - alert: KlammPartitionsUnderReplicated
        expr: sum by (cluster, namespace, klamm_cluster) (klamm_broker_under_replicated_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack a replica that is in sync"
          runbook: "docs/operate/findings.md#replica-behind"
      - alert: KlammNoActiveController
        expr: >-
          (count by (cluster, namespace, klamm_cluster) (up{job="klamm"})
          unless count by (cluster, namespace, klamm_cluster) (klamm_controller_active == 1))
          or on () absent(klamm_controller_active == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No controller is active: topics, leaders and settings cannot change"
          runbook: "docs/operate/findings.md#no-quorum"
      - alert: KlammBrokerFenced
        expr: max by (cluster, namespace, klamm_cluster) (klamm_controller_fenced_brokers) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers are registered and do not serve"
          runbook: "docs/operate/findings.md#broker-fenced"
      - alert: KlammDiskFailed
        expr: klamm_broker_offline_log_dirs > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has taken {{ $value }} log directories out of service"
          runbook: "docs/operate/findings.md#disk-failed"
      - alert: KlammDiskFull
        expr: klamm_broker_full_log_dirs > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses records, as a disk is full"
          runbook: "docs/operate/findings.md#disk-full"
      - alert: KlammDiskDemoted
        expr: klamm_broker_disk_demoted > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.directory }} of {{ $labels.instance }} was hung or slow, and its replicas are out of sync"
          runbook: "docs/operate/findings.md#disk-demoted"
      - alert: KlammDiskFillsUp
        expr: >-
          klamm_broker_disk_free_bytes / klamm_broker_disk_size_bytes < 0.1
          or (klamm_broker_disk_free_bytes / klamm_broker_disk_size_bytes < 0.4
          and predict_linear(klamm_broker_disk_free_bytes[6h], 86400) < 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.directory }} of {{ $labels.instance }} is almost full, or will be within a day"
          runbook: "docs/operate/findings.md#disk-full"
      - alert: KlammUncleanElection
        expr: increase(klamm_controller_unclean_leader_elections_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A replica leads that may lack acknowledged records"
          runbook: "docs/operate/findings.md#klammuncleanelection"
      - alert: KlammAlarm
        expr: increase(klamm_broker_alarms_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has logged something that a person must look at"
          runbook: "docs/operate/findings.md#klammalarm"
      - alert: KlammLogDamageFound
        # Damage that is found at the start is counted before the first sample.
        expr: klamm_broker_damaged_ranges_total > 0 unless klamm_broker_damaged_ranges_total == klamm_broker_damaged_ranges_total offset 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damage in its logs"
          runbook: "docs/operate/findings.md#log-damaged"
      - alert: KlammAlarmActive
        expr: klamm_broker_active_alarms{code!~"defaults-differ|message-limit-too-high|overloaded|certificate-expiring|client-throttled|dns-slow"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} alarms of the kind {{ $labels.code }}"
          runbook: "docs/operate/findings.md{{ print `#` $labels.code }}"
      - alert: KlammConnectionsRefused
        expr: >-
          rate(klamm_front_connections_refused_full_total[5m])
          + rate(klamm_front_connections_refused_per_ip_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses connections, as it has all that it may have"
          runbook: "docs/operate/findings.md#klammconnectionsrefused"
      - alert: KlammOverloaded
        expr: max without (resource) (klamm_overloaded) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is at its limit, and slows down its largest clients"
          runbook: "docs/operate/findings.md#overloaded"
      - alert: KlammGroupFallsBehind
        expr: >-
          sum by (cluster, namespace, klamm_cluster, group) (klamm_group_topic_lag) > 1000
          and sum by (cluster, namespace, klamm_cluster, group) (deriv(klamm_group_topic_lag[15m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} reads more slowly than others write, and is {{ $value }} records behind"
          runbook: "docs/operate/findings.md#group-behind"
      - alert: KlammGroupMissedRecords
        expr: max by (cluster, namespace, klamm_cluster, group, topic) (klamm_group_topic_deleted_unread_records) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} records of {{ $labels.topic }} were deleted before group {{ $labels.group }} read them"
          runbook: "docs/operate/findings.md#group-overtaken"
      - alert: KlammGroupSkipsPartition
        expr: >-
          max by (cluster, namespace, klamm_cluster, group, topic) (delta(klamm_group_topic_uncommitted_records[15m])) > 0
          and on (cluster, namespace, klamm_cluster, group) klamm_group_topic_lag
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Records pile up in a partition of {{ $labels.topic }} in which group {{ $labels.group }} has never committed"
          runbook: "docs/operate/findings.md#group-uncommitted"
      - alert: KlammGroupUnstable
        expr: max by (cluster, namespace, klamm_cluster, group, client_id, host) (klamm_group_client_rebalances) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Client {{ $labels.client_id }} on {{ $labels.host }} keeps causing rebalances of group {{ $labels.group }}"
          runbook: "docs/operate/findings.md#group-unstable"
      - alert: KlammGroupKeepsRebalancing
        expr: >-
          sum by (cluster, namespace, klamm_cluster, group) (increase(klamm_group_rebalances_total[5m])) >= 3
          unless on (cluster, namespace, klamm_cluster, group) klamm_group_client_rebalances
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} has kept rebalancing for 20 minutes"
          runbook: "docs/operate/findings.md#group-rebalancing"
      - alert: KlammLagUnknown
        expr: klamm_groups_listed == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot measure the lag of its groups in time, so alerts about them may not fire"
          runbook: "docs/operate/findings.md#klammlagunknown"
      - alert: KlammClientThrottled
        expr: max by (cluster, namespace, klamm_cluster, user, client_id, quota) (rate(klamm_quota_throttle_seconds_total[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.quota }} quota keeps delaying client {{ $labels.client_id }} of user {{ $labels.user }}"
          runbook: "docs/operate/findings.md#client-throttled"
      - alert: KlammCertificateExpiring
        expr: klamm_certificate_expiring > 0
        labels: {severity: warning}
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} expires soon, or has expired"
          runbook: "docs/operate/findings.md#certificate-expiring"
      - alert: KlammTransactionsOverdue
        expr: >-
          sum by (cluster, namespace, klamm_cluster, instance) (klamm_transactions_overdue) > 0
          or sum by (cluster, namespace, klamm_cluster, instance) (klamm_partitions_with_late_transactions) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} transactions of {{ $labels.instance }} do not end, and consumers of committed records wait"
          runbook: "docs/operate/findings.md#transaction-open"
      - alert: KlammQueueGivesUpRecords
        expr: increase(klamm_share_given_up_records_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Share groups on {{ $labels.instance }} have given up records that were rejected or delivered too often"
          runbook: "docs/operate/findings.md#klammqueuegivesuprecords"
      - alert: KlammQueueLocksExpire
        expr: increase(klamm_share_expired_locks_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Members of share groups on {{ $labels.instance }} keep records for longer than their locks last"
          runbook: "docs/operate/findings.md#klammqueuelocksexpire"
      - alert: KlammQueueStateUnavailable
        expr: increase(klamm_share_partition_timeouts_total[2m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot load or store the state of share groups, so their members wait"
          runbook: "docs/operate/findings.md#klammqueuestateunavailable"
      - alert: KlammStreamsGroupNotReady
        expr: sum by (cluster, namespace, klamm_cluster) (klamm_groups{state="NotReady"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} Streams groups have no tasks: topics are missing or have the wrong number of partitions"
          runbook: "docs/operate/findings.md#group-not-ready"
      - alert: KlammUploadsOverdue
        expr: klamm_remote_upload_overdue_seconds > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Records on {{ $labels.instance }} are {{ $value }} seconds late for the object store"
          runbook: "docs/operate/findings.md#uploads-late"
      - alert: KlammBackupOld
        expr: min by (cluster, namespace, klamm_cluster) (klamm_remote_backup_age_seconds) > 1800
        labels: {severity: warning}
        annotations:
          summary: "The metadata has changed {{ $value }} seconds ago, and has no backup since"
          runbook: "docs/operate/findings.md#backup-late"
      - alert: KlammMirrorFailed
        expr: sum by (cluster, namespace, klamm_cluster, topic) (klamm_mirror_failed_partitions) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of the mirror {{ $labels.topic }} cannot be copied"
          runbook: "docs/operate/findings.md#mirror-failed"
      - alert: KlammMirrorStalled
        expr: max by (cluster, namespace, klamm_cluster, topic) (klamm_mirror_silent_seconds) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No copier has reached the mirror {{ $labels.topic }} for {{ $value }} seconds"
          runbook: "docs/operate/findings.md#mirror-stalled"
      - alert: KlammMirrorLagging
        expr: max by (cluster, namespace, klamm_cluster, topic) (klamm_mirror_lag_seconds) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The mirror {{ $labels.topic }} is {{ $value }} seconds behind its source"
          runbook: "docs/operate/findings.md#mirror-lagging"
