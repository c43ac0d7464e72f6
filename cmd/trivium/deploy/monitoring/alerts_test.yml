# Each test has series that must raise the alert and similar ones that must not.
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="trivium",instance="n1"}', values: 0x30}
      - {series: 'up{job="trivium",instance="n2"}', values: 1x30}
    alert_rule_test:
      - {alertname: TriviumScrapeFailed, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumScrapeFailed
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: critical}
            exp_annotations:
              summary: Cannot scrape n1 (trivium)
              description: Check that the node is running and that the monitoring credentials are valid.

  - interval: 1m
    input_series:
      - {series: 'trivium_raft_leader{job="trivium",instance="n1",data_group="0"}', values: 1x30}
      - {series: 'trivium_raft_leader{job="trivium",instance="n1",data_group="2"}', values: 0x30}
      - {series: 'trivium_raft_leader{job="trivium",instance="n2",data_group="2"}', values: 0x30}
      - {series: 'trivium_raft_leader{job="other",data_group="2",instance="a"}', values: 0x30}
      - {series: 'trivium_raft_leader{job="other",data_group="2",instance="b"}', values: 1x30}
    alert_rule_test:
      - {alertname: TriviumNoLeader, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumNoLeader
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, data_group: "2", severity: critical}
            exp_annotations:
              summary: Data group 2 of cluster trivium has no leader
              description: Its queues are down; for 0, the catalog, all are. Run trivium cluster status and restore a majority of its replicas.

  - interval: 1m
    input_series:
      - {series: 'trivium_ready{job="trivium",instance="n1"}', values: 0x30}
      - {series: 'trivium_ready{job="trivium",instance="n2"}', values: 0x2 1x28}
    alert_rule_test:
      - {alertname: TriviumNodeNotReady, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumNodeNotReady
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 is not ready
              description: It does not serve clients, or is still joining. /health/ready gives the reason.

  - interval: 1m
    input_series:
      - {series: 'trivium_raft_quorum{job="trivium",instance="n1",data_group="2"}', values: 0x30}
      - {series: 'trivium_raft_quorum{job="trivium",instance="n1",data_group="1"}', values: 0x30}
      - {series: 'trivium_raft_quorum{job="trivium",instance="n2",data_group="1"}', values: 1x30}
    alert_rule_test:
      - {alertname: TriviumNoQuorum, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumNoQuorum
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, data_group: "2", severity: critical}
            exp_annotations:
              summary: Data group 2 of cluster trivium has no quorum
              description: It confirms nothing. Run trivium cluster status and restore a majority of its voters.

  - interval: 1m
    input_series:
      - {series: 'trivium_raft_voters_lagging{job="trivium",instance="n1",data_group="2"}', values: 1x30}
      - {series: 'trivium_raft_voters_lagging{job="trivium",instance="n1",data_group="1"}', values: 0x20 1x10}
    alert_rule_test:
      - {alertname: TriviumVoterLagging, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumVoterLagging
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, data_group: "2", severity: warning}
            exp_annotations:
              summary: A voter of data group 2 in cluster trivium is unreachable or not caught up
              description: Do not stop another node. Run trivium cluster status.

  - interval: 1m
    input_series:
      - {series: 'trivium_cluster_members{job="trivium",instance="n1",state="missing"}', values: 1x30}
      - {series: 'trivium_cluster_members{job="trivium",instance="n2",state="missing"}', values: 1x30}
      - {series: 'trivium_cluster_members{job="other",state="missing"}', values: 0x30}
    alert_rule_test:
      - {alertname: TriviumMemberUnreachable, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumMemberUnreachable
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, severity: warning}
            exp_annotations:
              summary: A member of cluster trivium is unreachable
              description: Another failure may cost the quorum. Run trivium cluster status.

  - interval: 1m
    input_series:
      - {series: 'trivium_raft_term{job="trivium",instance="n1",data_group="1"}', values: 1+1x30}
      - {series: 'trivium_raft_term{job="other",data_group="1"}', values: 3x10 4x20}
    alert_rule_test:
      - alertname: TriviumFrequentElections
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, severity: warning}
            exp_annotations:
              summary: Cluster trivium keeps electing leaders
              description: Check the network and the disk latency of the nodes.

  - interval: 1m
    input_series:
      - {series: 'trivium_replica_fully_replicated{job="trivium",instance="n1"}', values: 0x30}
      - {series: 'trivium_replica_fully_replicated{job="trivium",instance="n2"}', values: 0x5 1x25}
    alert_rule_test:
      - {alertname: TriviumReplicaIncomplete, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumReplicaIncomplete
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 lacks segment files
              description: The node cannot take over until it has fetched them. Check its log.

  - interval: 1m
    input_series:
      - {series: 'trivium_alarm{job="trivium",instance="n1",resource="disk"}', values: 1x30}
      - {series: 'trivium_alarm{job="trivium",instance="n2",resource="disk"}', values: 0x30}
    alert_rule_test:
      - {alertname: TriviumResourceAlarm, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumResourceAlarm
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, resource: disk, severity: critical}
            exp_annotations:
              summary: n1 has a disk alarm
              description: A memory alarm blocks the publishers of that node, and the other alarms block those of all nodes.

  - interval: 1m
    input_series:
      - {series: 'trivium_disk_free_bytes{job="trivium",instance="n1"}', values: 1000-10x30}
      - {series: 'trivium_disk_free_bytes{job="trivium",instance="n2"}', values: 1000-1x30}
    alert_rule_test:
      - {alertname: TriviumDiskFilling, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumDiskFilling
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: warning}
            exp_annotations:
              summary: The disk of n1 will be full within four hours
              description: Consume the backlog, lower retention or add disk space.

  - interval: 1m
    input_series:
      - {series: 'process_open_fds{job="trivium",instance="n1"}', values: 900x30}
      - {series: 'process_open_fds{job="trivium",instance="n2"}', values: 100x30}
      - {series: 'process_max_fds{job="trivium",instance="n1"}', values: 1000x30}
      - {series: 'process_max_fds{job="trivium",instance="n2"}', values: 1000x30}
    alert_rule_test:
      - {alertname: TriviumFileDescriptorsLow, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumFileDescriptorsLow
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: warning}
            exp_annotations:
              summary: n1 uses over 80% of its file descriptors
              description: New connections will be refused. Raise the open file limit.

  - interval: 1m
    input_series:
      - {series: 'trivium_wal_sync_seconds_total{job="trivium",instance="n1"}', values: 0+20x30}
      - {series: 'trivium_wal_sync_seconds_total{job="trivium",instance="n2"}', values: 0+1x30}
      - {series: 'trivium_wal_syncs_total{job="trivium",instance="n1"}', values: 0+100x30}
      - {series: 'trivium_wal_syncs_total{job="trivium",instance="n2"}', values: 0+100x30}
    alert_rule_test:
      - {alertname: TriviumSlowFsync, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumSlowFsync
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: warning}
            exp_annotations:
              summary: An fsync on n1 takes over 100 ms
              description: Publisher confirms are slow. Check the disk.

  - interval: 1m
    input_series:
      - {series: 'trivium_tls_certificate_expiry_timestamp_seconds{job="trivium",instance="n1"}', values: 9000000x30}
      - {series: 'trivium_tls_certificate_expiry_timestamp_seconds{job="trivium",instance="n2"}', values: 9000000x30}
      - {series: 'trivium_cluster_certificate_expiry_timestamp_seconds{job="trivium",instance="n1"}', values: 86400x30}
      - {series: 'trivium_cluster_certificate_expiry_timestamp_seconds{job="trivium",instance="n2"}', values: 9000000x30}
    alert_rule_test:
      - alertname: TriviumCertificateExpiring
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: warning}
            exp_annotations:
              summary: A certificate of n1 expires within 14 days
              description: Replace the files; the node reloads them without a restart.

  - interval: 1m
    input_series:
      - {series: 'trivium_tls_client_file_stale{job="trivium",instance="n1",file="ca.crl"}', values: 1x30}
      - {series: 'trivium_tls_client_file_stale{job="trivium",instance="n2",file="ca.crl"}', values: 0x30}
      - {series: 'trivium_audit_dropped_total{job="trivium",instance="n1",event="change",reason="write_error"}', values: 0+1x30}
      - {series: 'trivium_audit_dropped_total{job="trivium",instance="n2",event="denial",reason="rate_limit"}', values: 0+1x30}
    alert_rule_test:
      - alertname: TriviumRevocationListStale
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, file: ca.crl, severity: warning}
            exp_annotations:
              summary: ca.crl on n1 is invalid or overdue
              description: Recently revoked certificates may be accepted. See the node's log and replace the file.
      - alertname: TriviumAuditEntriesLost
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: warning}
            exp_annotations:
              summary: The audit log of n1 is incomplete
              description: Its output is too slow or fails. Check its disk or reader.

  - interval: 1m
    input_series:
      - {series: 'trivium_log_scrub_corrupt_segments{job="trivium",instance="n1",data_group="1"}', values: 1x30}
      - {series: 'trivium_log_scrub_corrupt_segments{job="trivium",instance="n2",data_group="1"}', values: 0x30}
    alert_rule_test:
      - alertname: TriviumCorruption
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: critical}
            exp_annotations:
              summary: n1 found corrupt data
              description: Check the disk and the log of the node.

  - interval: 1m
    input_series:
      - {series: 'trivium_messages_discarded_total{job="trivium",instance="n1",reason="unroutable"}', values: 0+1x30}
      - {series: 'trivium_messages_discarded_total{job="trivium",instance="n1",reason="expired"}', values: 0+1x30}
    alert_rule_test:
      - alertname: TriviumMessagesDiscarded
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, reason: unroutable, severity: warning}
            exp_annotations:
              summary: Messages are being discarded (unroutable)
              description: The log of the node names the queue, topic or client.

  - interval: 1m
    input_series:
      - {series: 'rabbitmq_queue_messages_ready{job="trivium-objects",instance="n1",vhost="/",queue="orders"}', values: 5x30}
      - {series: 'rabbitmq_queue_messages_ready{job="trivium-objects",instance="n2",vhost="/",queue="orders"}', values: 5x30}
      - {series: 'rabbitmq_queue_consumers{job="trivium-objects",instance="n1",vhost="/",queue="orders"}', values: 0x30}
      - {series: 'rabbitmq_queue_consumers{job="trivium-objects",instance="n2",vhost="/",queue="orders"}', values: 0x30}
      - {series: 'rabbitmq_queue_messages_ready{job="trivium-objects",instance="n1",vhost="/",queue="busy"}', values: 5x30}
      - {series: 'rabbitmq_queue_messages_ready{job="trivium-objects",instance="n2",vhost="/",queue="busy"}', values: 5x30}
      - {series: 'rabbitmq_queue_consumers{job="trivium-objects",instance="n1",vhost="/",queue="busy"}', values: 1x30}
      - {series: 'rabbitmq_queue_consumers{job="trivium-objects",instance="n2",vhost="/",queue="busy"}', values: 1x30}
      - {series: 'rabbitmq_queue_messages_ready{job="trivium-objects",instance="n1",vhost="/",queue="failed"}', values: 5x30}
      - {series: 'rabbitmq_queue_consumers{job="trivium-objects",instance="n1",vhost="/",queue="failed"}', values: 0x30}
      - {series: 'trivium_queue_dead_letter_target{job="trivium-objects",instance="n1",vhost="/",queue="failed"}', values: 1x30}
      - {series: 'rabbitmq_queue_messages_ready{job="trivium-objects",instance="n1",vhost="/",queue="retried"}', values: 5x30}
      - {series: 'rabbitmq_queue_consumers{job="trivium-objects",instance="n1",vhost="/",queue="retried"}', values: 1x5 0x25}
      - {series: 'trivium_queue_dead_letter_target{job="trivium-objects",instance="n1",vhost="/",queue="retried"}', values: 1x30}
    alert_rule_test:
      - {alertname: TriviumQueueWithoutConsumers, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumQueueWithoutConsumers
        eval_time: 25m
        exp_alerts:
          - exp_labels: {vhost: /, queue: retried, severity: warning}
            exp_annotations:
              summary: Queue retried in / has messages but no consumers
              description: Start its consumers, or exclude the queue from this rule if that is intended.
          - exp_labels: {vhost: /, queue: orders, severity: warning}
            exp_annotations:
              summary: Queue orders in / has messages but no consumers
              description: Start its consumers, or exclude the queue from this rule if that is intended.

  - interval: 1m
    input_series:
      - {series: 'rabbitmq_queue_messages{job="trivium-objects",instance="n1",vhost="/",queue="orders"}', values: 20000+100x30}
      - {series: 'rabbitmq_queue_messages{job="trivium-objects",instance="n2",vhost="/",queue="orders"}', values: 20000+100x30}
      - {series: 'rabbitmq_queue_messages{job="trivium-objects",instance="n1",vhost="/",queue="draining"}', values: 20000-100x30}
      - {series: 'rabbitmq_queue_messages{job="trivium-objects",instance="n2",vhost="/",queue="draining"}', values: 20000-100x30}
      - {series: 'rabbitmq_queue_messages{job="trivium-objects",instance="n1",vhost="/",queue="small"}', values: 6000+1x30}
      - {series: 'rabbitmq_queue_messages{job="trivium-objects",instance="n2",vhost="/",queue="small"}', values: 6000+1x30}
    alert_rule_test:
      - {alertname: TriviumQueueBackingUp, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumQueueBackingUp
        eval_time: 25m
        exp_alerts:
          - exp_labels: {vhost: /, queue: orders, severity: warning}
            exp_annotations:
              summary: Queue orders in / is backing up
              description: It has over 10,000 messages and is growing. Add consumers.

  - interval: 1m
    input_series:
      - {series: 'trivium_queue_oldest_message_age_seconds{job="trivium-objects",instance="n1",vhost="/",queue="orders"}', values: 0+60x30}
      - {series: 'trivium_queue_oldest_message_age_seconds{job="trivium-objects",instance="n2",vhost="/",queue="orders"}', values: 0+60x30}
      - {series: 'rabbitmq_queue_consumers{job="trivium-objects",instance="n1",vhost="/",queue="orders"}', values: 1x30}
      - {series: 'rabbitmq_queue_consumers{job="trivium-objects",instance="n2",vhost="/",queue="orders"}', values: 1x30}
      - {series: 'trivium_queue_oldest_message_age_seconds{job="trivium-objects",instance="n1",vhost="/",queue="fresh"}', values: 2x30}
      - {series: 'trivium_queue_oldest_message_age_seconds{job="trivium-objects",instance="n2",vhost="/",queue="fresh"}', values: 2x30}
      - {series: 'rabbitmq_queue_consumers{job="trivium-objects",instance="n1",vhost="/",queue="fresh"}', values: 1x30}
      - {series: 'rabbitmq_queue_consumers{job="trivium-objects",instance="n2",vhost="/",queue="fresh"}', values: 1x30}
    alert_rule_test:
      - {alertname: TriviumOldMessages, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumOldMessages
        eval_time: 25m
        exp_alerts:
          - exp_labels: {vhost: /, queue: orders, severity: warning}
            exp_annotations:
              summary: Queue orders in / has a message older than 15 minutes
              description: A consumer is too slow or holds a message without acknowledging it.

  - interval: 1m
    input_series:
      - {series: 'trivium_topic_open_transaction_age_seconds{job="trivium-objects",instance="n1",vhost="/",topic="orders",transactional_id="billing"}', values: 0+60x30}
      - {series: 'trivium_topic_open_transaction_age_seconds{job="trivium-objects",instance="n1",vhost="/",topic="events",transactional_id="search"}', values: 2x30}
    alert_rule_test:
      - {alertname: TriviumLongTransaction, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumLongTransaction
        eval_time: 10m
        exp_alerts:
          - exp_labels: {vhost: /, topic: orders, transactional_id: billing, severity: warning}
            exp_annotations:
              summary: Transaction billing has held up orders in / for over 2 minutes
              description: Later messages are not delivered until it ends. Check its producer, or abort it.

  - interval: 1m
    input_series:
      - {series: 'trivium_consumer_group_lag_seconds{job="trivium-objects",instance="n1",vhost="/",group="billing",topic="events",partition="0"}', values: 0+60x30}
      - {series: 'trivium_consumer_group_lag_seconds{job="trivium-objects",instance="n2",vhost="/",group="billing",topic="events",partition="0"}', values: 0+60x30}
      - {series: 'trivium_consumer_group_lag_seconds{job="trivium-objects",instance="n1",vhost="/",group="search",topic="events",partition="0"}', values: 3x30}
      - {series: 'trivium_consumer_group_lag_seconds{job="trivium-objects",instance="n2",vhost="/",group="search",topic="events",partition="0"}', values: 3x30}
    alert_rule_test:
      - {alertname: TriviumConsumerGroupLagging, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumConsumerGroupLagging
        eval_time: 25m
        exp_alerts:
          - exp_labels: {vhost: /, group: billing, topic: events, severity: warning}
            exp_annotations:
              summary: Kafka group billing is over 15 minutes behind on events
              description: Retention may delete records before the group reads them. Check its consumers.

  - interval: 1m
    input_series:
      - {series: 'trivium_backup_failures_total{job="trivium",instance="n1"}', values: 3x10 4x200}
      - {series: 'trivium_backup_last_success_timestamp_seconds{job="trivium",instance="n1"}', values: 60x200}
      - {series: 'trivium_backup_interval_seconds{job="trivium",instance="n1"}', values: 3600x200}
      - {series: 'trivium_backup_last_success_timestamp_seconds{job="unscheduled",instance="n2"}', values: 0x200}
      - {series: 'trivium_backup_interval_seconds{job="unscheduled",instance="n2"}', values: 0x200}
    alert_rule_test:
      - {alertname: TriviumBackupFailed, eval_time: 5m, exp_alerts: []}
      - alertname: TriviumBackupFailed
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: trivium, severity: warning}
            exp_annotations:
              summary: A backup to the bucket failed
              description: Run `trivium backup status` to see the reason.
      - {alertname: TriviumBackupOverdue, eval_time: 140m, exp_alerts: []}
      - alertname: TriviumBackupOverdue
        eval_time: 160m
        exp_alerts:
          - exp_labels: {job: trivium, severity: critical}
            exp_annotations:
              summary: The latest backup is older than two intervals
              description: Scheduled backups fail or take too long. Run `trivium backup status`.

  - interval: 1m
    input_series:
      - {series: 'trivium_tier_store_up{job="trivium",instance="n1"}', values: 0x30}
      - {series: 'trivium_tier_errors_total{job="trivium",instance="n1"}', values: 0+60x30}
      - {series: 'trivium_tier_store_up{job="trivium",instance="n2"}', values: 1x30}
      - {series: 'trivium_tier_errors_total{job="trivium",instance="n2"}', values: 0+60x30}
      - {series: 'trivium_tier_damaged_objects{job="trivium",instance="n2",data_group="1"}', values: 1x30}
      - {series: 'trivium_tier_damaged_objects{job="trivium",instance="n2",data_group="2"}', values: 0x30}
    alert_rule_test:
      - {alertname: TriviumObjectStoreUnreachable, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumObjectStoreUnreachable
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: critical}
            exp_annotations:
              summary: n1 cannot reach the object store
              description: Readers of old messages wait, and the disk fills up. Run trivium tiered-storage status.
      - {alertname: TriviumTieredStorageFailing, eval_time: 10m, exp_alerts: []}
      - alertname: TriviumTieredStorageFailing
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n2, severity: warning}
            exp_annotations:
              summary: Requests of n2 to the object store keep failing
              description: Segments may not be uploaded or deleted. Check the node's log and the bucket's permissions.
      - {alertname: TriviumObjectDamaged, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumObjectDamaged
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n2, data_group: "1", severity: critical}
            exp_annotations:
              summary: Data group 1 has a damaged object without an intact copy
              description: Readers of the damaged messages wait. Run trivium tiered-storage status for their queues and offsets.

  - interval: 1m
    input_series:
      - {series: 'trivium_clock_offset_seconds{job="trivium",instance="n1"}', values: -20x30}
      - {series: 'trivium_clock_offset_seconds{job="trivium",instance="n2"}', values: 1x30}
      - {series: 'trivium_clock_agreed{job="trivium",instance="n1"}', values: 1x10 0x20}
      - {series: 'trivium_clock_agreed{job="trivium",instance="n2"}', values: 1x10 0x20}
    alert_rule_test:
      - alertname: TriviumClockWrong
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: trivium, instance: n1, severity: warning}
            exp_annotations:
              summary: The clock of n1 differs from the others by over 2 seconds
              description: The node uses the time of the others. Synchronize its clock with NTP.
      - {alertname: TriviumClockWrong, eval_time: 25m, exp_alerts: []}
      - {alertname: TriviumClocksDisagree, eval_time: 8m, exp_alerts: []}
      - alertname: TriviumClocksDisagree
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, severity: critical}
            exp_annotations:
              summary: No majority of the nodes' clocks agrees
              description: Expiry and retention wait, so the disks fill up. Synchronize the clocks with NTP, and start the nodes that are down.
