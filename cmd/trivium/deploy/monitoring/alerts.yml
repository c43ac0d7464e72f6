# Prometheus alert rules for Trivium. Adjust the thresholds to your workload, then run
# `promtool test rules alerts_test.yml`.
#
# Rules on per-object metrics aggregate with max, because a series moves to another node with its leader.
groups:
  - name: trivium-availability
    rules:
      - alert: TriviumScrapeFailed
        expr: up{job=~".*trivium.*"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Cannot scrape {{ $labels.instance }} ({{ $labels.job }})"
          description: Check that the node is running and that the monitoring credentials are valid.

      - alert: TriviumNoLeader
        expr: max by (job, data_group) (trivium_raft_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Data group {{ $labels.data_group }} of cluster {{ $labels.job }} has no leader"
          description: Its queues are down; for 0, the catalog, all are. Run trivium cluster status and restore a majority of its replicas.

      - alert: TriviumNodeNotReady
        expr: trivium_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: It does not serve clients, or is still joining. /health/ready gives the reason.

      - alert: TriviumNoQuorum
        expr: max by (job, data_group) (trivium_raft_quorum) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Data group {{ $labels.data_group }} of cluster {{ $labels.job }} has no quorum"
          description: It confirms nothing. Run trivium cluster status and restore a majority of its voters.

      - alert: TriviumVoterLagging
        expr: max by (job, data_group) (trivium_raft_voters_lagging) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A voter of data group {{ $labels.data_group }} in cluster {{ $labels.job }} is unreachable or not caught up"
          description: Do not stop another node. Run trivium cluster status.

      - alert: TriviumMemberUnreachable
        expr: max by (job) (trivium_cluster_members{state="missing"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A member of cluster {{ $labels.job }} is unreachable"
          description: Another failure may cost the quorum. Run trivium cluster status.

      - alert: TriviumFrequentElections
        expr: max by (job) (delta(trivium_raft_term[15m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.job }} keeps electing leaders"
          description: Check the network and the disk latency of the nodes.

      - alert: TriviumReplicaIncomplete
        expr: trivium_replica_fully_replicated == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lacks segment files"
          description: The node cannot take over until it has fetched them. Check its log.

  - name: trivium-resources
    rules:
      - alert: TriviumResourceAlarm
        expr: trivium_alarm{resource=~"disk|memory|replicas"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has a {{ $labels.resource }} alarm"
          description: A memory alarm blocks the publishers of that node, and the other alarms block those of all nodes.

      - alert: TriviumDiskFilling
        expr: predict_linear(trivium_disk_free_bytes[1h], 4 * 3600) < 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four hours"
          description: Consume the backlog, lower retention or add disk space.

      - alert: TriviumFileDescriptorsLow
        expr: process_open_fds{job=~".*trivium.*"} / process_max_fds > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses over 80% of its file descriptors"
          description: New connections will be refused. Raise the open file limit.

      - alert: TriviumSlowFsync
        expr: rate(trivium_wal_sync_seconds_total[5m]) / rate(trivium_wal_syncs_total[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "An fsync on {{ $labels.instance }} takes over 100 ms"
          description: Publisher confirms are slow. Check the disk.

      - alert: TriviumCertificateExpiring
        expr: |
          min by (job, instance) (trivium_tls_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
          or min by (job, instance) (trivium_cluster_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days"
          description: Replace the files; the node reloads them without a restart.

      - alert: TriviumObjectStoreUnreachable
        expr: trivium_tier_store_up == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot reach the object store"
          description: Readers of old messages wait, and the disk fills up. Run trivium tiered-storage status.

      - alert: TriviumTieredStorageFailing
        expr: increase(trivium_tier_errors_total[5m]) > 0 and trivium_tier_store_up == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Requests of {{ $labels.instance }} to the object store keep failing"
          description: Segments may not be uploaded or deleted. Check the node's log and the bucket's permissions.

      - alert: TriviumRevocationListStale
        expr: trivium_tls_client_file_stale > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} is invalid or overdue"
          description: Recently revoked certificates may be accepted. See the node's log and replace the file.

      - alert: TriviumAuditEntriesLost
        expr: sum by (job, instance) (increase(trivium_audit_dropped_total{reason!="rate_limit"}[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "The audit log of {{ $labels.instance }} is incomplete"
          description: Its output is too slow or fails. Check its disk or reader.

  - name: trivium-messages
    rules:
      - alert: TriviumObjectDamaged
        expr: trivium_tier_damaged_objects > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Data group {{ $labels.data_group }} has a damaged object without an intact copy"
          description: Readers of the damaged messages wait. Run trivium tiered-storage status for their queues and offsets.

      - alert: TriviumCorruption
        expr: |
          max by (job, instance) (trivium_log_scrub_corrupt_segments) > 0
          or sum by (job, instance) (increase(trivium_messages_discarded_total{reason="corrupt"}[1h])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} found corrupt data"
          description: Check the disk and the log of the node.

      - alert: TriviumMessagesDiscarded
        expr: sum by (job, reason) (increase(trivium_messages_discarded_total{reason!~"expired|max_length|rejected|purged|deleted|duplicate|no_subscribers|corrupt"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Messages are being discarded ({{ $labels.reason }})"
          description: The log of the node names the queue, topic or client.

      # Dead-letter queues are skipped. A work queue that gets its retries as dead letters is
      # not, because it normally has consumers.
      - alert: TriviumQueueWithoutConsumers
        expr: |
          max by (vhost, queue) (rabbitmq_queue_messages_ready) > 0
          and max by (vhost, queue) (rabbitmq_queue_consumers) == 0
          unless (
            max by (vhost, queue) (trivium_queue_dead_letter_target)
            and max by (vhost, queue) (avg_over_time(rabbitmq_queue_consumers[6h])) < 0.1
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.queue }} in {{ $labels.vhost }} has messages but no consumers"
          description: Start its consumers, or exclude the queue from this rule if that is intended.

      - alert: TriviumQueueBackingUp
        expr: |
          max by (vhost, queue) (rabbitmq_queue_messages) > 10000
          and max by (vhost, queue) (deriv(rabbitmq_queue_messages[10m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.queue }} in {{ $labels.vhost }} is backing up"
          description: It has over 10,000 messages and is growing. Add consumers.

      - alert: TriviumOldMessages
        expr: |
          max by (vhost, queue) (trivium_queue_oldest_message_age_seconds) > 900
          and max by (vhost, queue) (rabbitmq_queue_consumers) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.queue }} in {{ $labels.vhost }} has a message older than 15 minutes"
          description: A consumer is too slow or holds a message without acknowledging it.

      - alert: TriviumLongTransaction
        expr: max by (vhost, topic, transactional_id) (trivium_topic_open_transaction_age_seconds) > 120
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Transaction {{ $labels.transactional_id }} has held up {{ $labels.topic }} in {{ $labels.vhost }} for over 2 minutes"
          description: Later messages are not delivered until it ends. Check its producer, or abort it.

      - alert: TriviumConsumerGroupLagging
        expr: max by (vhost, group, topic) (trivium_consumer_group_lag_seconds) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Kafka group {{ $labels.group }} is over 15 minutes behind on {{ $labels.topic }}"
          description: Retention may delete records before the group reads them. Check its consumers.

      - alert: TriviumClockWrong
        expr: abs(trivium_clock_offset_seconds) > 2 and trivium_clock_agreed == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the others by over 2 seconds"
          description: The node uses the time of the others. Synchronize its clock with NTP.

      - alert: TriviumClocksDisagree
        expr: min by (job) (trivium_clock_agreed) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No majority of the nodes' clocks agrees
          description: Expiry and retention wait, so the disks fill up. Synchronize the clocks with NTP, and start the nodes that are down.

      - alert: TriviumBackupFailed
        expr: max by (job) (increase(trivium_backup_failures_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: A backup to the bucket failed
          description: Run `trivium backup status` to see the reason.

      - alert: TriviumBackupOverdue
        expr: |
          time() - max by (job) (trivium_backup_last_success_timestamp_seconds)
          > 2 * max by (job) (trivium_backup_interval_seconds > 0)
        for: 30m
        labels:
          severity: critical
        annotations:
          summary: The latest backup is older than two intervals
          description: Scheduled backups fail or take too long. Run `trivium backup status`.
