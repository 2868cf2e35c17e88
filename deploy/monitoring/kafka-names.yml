# Klamm's metrics under the names that the JMX exporter and Kafka Exporter give to Kafka's.
# docs/operate/monitoring.md says what differs, and what has no equivalent.
groups:
  - name: klamm-kafka-names
    rules:
      # Replicas
      - record: kafka_server_replicamanager_leadercount
        expr: klamm_broker_leaders
      - record: kafka_server_replicamanager_partitioncount
        expr: klamm_broker_partitions
      - record: kafka_server_replicamanager_underreplicatedpartitions
        expr: klamm_broker_under_replicated_partitions
      - record: kafka_server_replicamanager_underminisrpartitioncount
        expr: klamm_broker_under_min_isr_partitions
      - record: kafka_server_replicamanager_atminisrpartitioncount
        expr: klamm_broker_at_min_isr_partitions
      - record: kafka_server_replicamanager_offlinereplicacount
        expr: klamm_broker_offline_replicas
      - record: kafka_server_replicamanager_isrshrinks_total
        expr: klamm_broker_isr_shrinks_total
      - record: kafka_server_replicamanager_isrexpands_total
        expr: klamm_broker_isr_expands_total
      - record: kafka_server_replicamanager_partitionswithlatetransactionscount
        expr: klamm_partitions_with_late_transactions
      - record: kafka_cluster_partition_replicascount
        expr: klamm_broker_partition_replicas
      - record: kafka_cluster_partition_insyncreplicascount
        expr: klamm_broker_partition_in_sync_replicas
      # As in Kafka, a replica that a reassignment adds is not missing.
      - record: kafka_cluster_partition_underreplicated
        expr: klamm_broker_partition_in_sync_replicas + klamm_broker_partition_adding_replicas < bool klamm_broker_partition_replicas
      - record: kafka_cluster_partition_underminisr
        expr: klamm_broker_partition_in_sync_replicas < bool klamm_broker_partition_min_in_sync_replicas
      - record: kafka_cluster_partition_atminisr
        expr: klamm_broker_partition_in_sync_replicas == bool klamm_broker_partition_min_in_sync_replicas
      # Controllers. Only the active one reports for the cluster, so that a sum is right.
      - record: kafka_controller_kafkacontroller_activecontrollercount
        expr: klamm_controller_active
      - record: kafka_controller_kafkacontroller_offlinepartitionscount
        expr: klamm_controller_offline_partitions and klamm_controller_active == 1
      - record: kafka_controller_kafkacontroller_globaltopiccount
        expr: klamm_controller_topics and klamm_controller_active == 1
      - record: kafka_controller_kafkacontroller_globalpartitioncount
        expr: klamm_controller_partitions and klamm_controller_active == 1
      - record: kafka_controller_kafkacontroller_preferredreplicaimbalancecount
        expr: klamm_controller_partitions_not_led_by_preferred and klamm_controller_active == 1
      - record: kafka_controller_kafkacontroller_activebrokercount
        expr: klamm_controller_active_brokers and klamm_controller_active == 1
      - record: kafka_controller_kafkacontroller_fencedbrokercount
        expr: klamm_controller_fenced_brokers and klamm_controller_active == 1
      # Every controller reports these counters. A series that began with a failover would hide that failover's elections.
      - record: kafka_controller_controllerstats_uncleanleaderelections_total
        expr: klamm_controller_unclean_leader_elections_total
      - record: kafka_controller_controllerstats_electionfromeligibleleaderreplicas_total
        expr: klamm_controller_eligible_leader_elections_total
      - record: kafka_server_raftmetrics_current_leader
        expr: klamm_controller_quorum_leader
      - record: kafka_server_raftmetrics_current_epoch
        expr: klamm_controller_quorum_term
      - record: kafka_server_raftmetrics_high_watermark
        expr: klamm_controller_committed_end_offset
      - record: kafka_server_brokermetadatametrics_last_applied_record_offset
        expr: klamm_broker_metadata_applied_offset
      # Traffic. As in Kafka, the series without a topic is the total of a broker.
      - record: kafka_server_brokertopicmetrics_messagesin_total
        expr: klamm_topic_records_in_total or klamm_broker_records_in_total
      - record: kafka_server_brokertopicmetrics_bytesin_total
        expr: klamm_topic_bytes_in_total or klamm_broker_bytes_in_total
      - record: kafka_server_brokertopicmetrics_bytesout_total
        expr: klamm_topic_bytes_out_total or klamm_broker_bytes_out_total
      - record: kafka_server_brokertopicmetrics_replicationbytesin_total
        expr: klamm_broker_replication_bytes_in_total
      - record: kafka_server_brokertopicmetrics_replicationbytesout_total
        expr: klamm_broker_replication_bytes_out_total
      - record: kafka_network_requestmetrics_requests_total
        expr: klamm_front_requests_total
      - record: kafka_network_requestmetrics_errors_total
        expr: klamm_front_errors_total
      - record: kafka_network_requestmetrics_totaltimems_count
        expr: klamm_front_request_duration_seconds_count
      - record: kafka_network_requestmetrics_totaltimems
        expr: 1000 * histogram_quantile(0.5, rate(klamm_front_request_duration_seconds_bucket[5m]))
        labels: {quantile: "0.50"}
      - record: kafka_network_requestmetrics_totaltimems
        expr: 1000 * histogram_quantile(0.95, rate(klamm_front_request_duration_seconds_bucket[5m]))
        labels: {quantile: "0.95"}
      - record: kafka_network_requestmetrics_totaltimems
        expr: 1000 * histogram_quantile(0.99, rate(klamm_front_request_duration_seconds_bucket[5m]))
        labels: {quantile: "0.99"}
      - record: kafka_server_socket_server_metrics_connection_count
        expr: klamm_front_connections_opened_total - klamm_front_connections_closed_total
      - record: kafka_server_socket_server_metrics_connection_creation_total
        expr: klamm_front_connections_opened_total
      - record: kafka_server_socket_server_metrics_connection_close_total
        expr: klamm_front_connections_closed_total
      - record: kafka_server_socket_server_metrics_failed_authentication_total
        expr: klamm_front_logins_failed_total
      # Logs
      - record: kafka_log_log_size
        expr: klamm_broker_partition_size_bytes
      - record: kafka_log_log_logstartoffset
        expr: klamm_broker_partition_start_offset
      - record: kafka_log_log_logendoffset
        expr: klamm_broker_partition_records_total
      - record: kafka_log_logmanager_offlinelogdirectorycount
        expr: klamm_broker_offline_log_dirs
      - record: kafka_log_logflushstats_logflushrateandtimems_count
        expr: sum without (directory) (klamm_broker_flush_duration_seconds_count)
      # The process
      - record: process_open_fds
        expr: klamm_process_open_files
      - record: process_cpu_seconds_total
        expr: klamm_process_cpu_seconds_total
      - record: process_resident_memory_bytes
        expr: 1024 * klamm_process_resident_memory_kibibytes
      - record: process_start_time_seconds
        expr: klamm_process_start_time_seconds
      # Kafka Exporter
      - record: kafka_broker_info
        expr: klamm_broker_active == 1
      - record: kafka_brokers
        expr: klamm_controller_active_brokers and klamm_controller_active == 1
      - record: kafka_topic_partitions
        expr: max by (cluster, namespace, klamm_cluster, job, strimzi_io_cluster, topic) (klamm_topic_partitions)
      - record: kafka_topic_partition_current_offset
        expr: klamm_broker_partition_records_total
      - record: kafka_topic_partition_oldest_offset
        expr: klamm_broker_partition_start_offset
      - record: kafka_topic_partition_replicas
        expr: klamm_broker_partition_replicas
      - record: kafka_topic_partition_in_sync_replica
        expr: klamm_broker_partition_in_sync_replicas
      - record: kafka_topic_partition_under_replicated_partition
        expr: klamm_broker_partition_in_sync_replicas + klamm_broker_partition_adding_replicas < bool klamm_broker_partition_replicas
      - record: kafka_topic_partition_leader_is_preferred
        expr: klamm_broker_partition_preferred_leader
      - record: kafka_consumergroup_current_offset
        expr: >-
          max without (group) (label_replace(klamm_group_committed_offset, "consumergroup", "$1", "group", "(?s)(.*)"))
      - record: kafka_consumergroup_lag
        expr: >-
          max without (group) (label_replace(klamm_group_lag, "consumergroup", "$1", "group", "(?s)(.*)"))
      - record: kafka_consumergroup_lag_sum
        expr: >-
          max without (group) (label_replace(klamm_group_topic_lag, "consumergroup", "$1", "group", "(?s)(.*)"))
