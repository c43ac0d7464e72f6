# Prometheus alert rules for Trivium. Adjust the thresholds to your workload, then run
# `promtool test rules alerts_test.yml`.
#
# Rules on per-object metrics aggregate with max, because a series moves to another node with its leader.
#
# Whatever a node can know is in trivium_problems, the list of `trivium status`. The other rules are for what
# it cannot: a failed scrape, a trend, or how long a backlog may wait in your application.
groups:
  - name: trivium-problems
    rules:
      # Two minutes outlast the restart of a node.
      - alert: TriviumError
        expr: max by (job, kind) (trivium_problems{severity="error",kind!="discards"}) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.job }} has an error of the kind {{ $labels.kind }}"
          description: Run trivium status for the details and what to do.

      # A loss is an error only while it goes on, so a short one must fire too.
      - alert: TriviumMessagesLost
        expr: max by (job) (max_over_time(trivium_problems{severity="error",kind="discards"}[5m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.job }} has discarded messages that it had accepted"
          description: Run trivium status for the reason and what to do.

      # Every replay over Kafka can leave a group without members, whose warning lasts until its offsets expire.
      # Links have an alert of their own.
      - alert: TriviumWarning
        expr: max by (job, kind) (trivium_problems{severity="warning", kind!~"unused_groups|link"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.job }} has a warning of the kind {{ $labels.kind }}"
          description: Run trivium status for the details and what to do.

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

      - alert: TriviumFrequentElections
        expr: max by (job) (delta(trivium_raft_term[15m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.job }} keeps electing leaders"
          description: Check the network and the disk latency of the nodes.

      # The standby exports these too, so the alert also fires if the first site is lost.
      - alert: TriviumStandbyBehind
        expr: max by (job, standby) (trivium_standby_lag_seconds) > 10 or min by (job, standby) (trivium_standby_following) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Standby {{ $labels.standby }} of cluster {{ $labels.job }} is behind"
          description: A disaster would lose more than the last moments. Run trivium status for the cause.

  - name: trivium-resources
    rules:
      - alert: TriviumDiskFilling
        expr: predict_linear(trivium_disk_free_bytes[1h], 4 * 3600) < 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within four hours"
          description: Consume the backlog, lower retention or add disk space.

      - alert: TriviumSlowFsync
        expr: rate(trivium_wal_sync_seconds_total[5m]) / rate(trivium_wal_syncs_total[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "An fsync on {{ $labels.instance }} takes over 100 ms"
          description: Publisher confirms are slow. Check the disk.

  - name: trivium-sites
    rules:
      - alert: TriviumLinkDown
        expr: max by (vhost, link) (trivium_link_up) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Link {{ $labels.link }} in {{ $labels.vhost }} is down"
          description: Check that site and its network. If it is retired, run trivium link delete.

  - name: trivium-messages
    rules:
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

      - alert: TriviumConsumerGroupLagging
        expr: max by (vhost, group, topic) (trivium_consumer_group_lag_seconds) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Kafka group {{ $labels.group }} is over 15 minutes behind on {{ $labels.topic }}"
          description: Retention may delete records before the group reads them. Check its consumers.
