# Each test has series that must raise the alert and similar ones that must not.
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'trivium_problems{job="trivium",instance="n1",kind="stuck",severity="error"}', values: 1x30}
      - {series: 'trivium_problems{job="trivium",instance="n2",kind="stuck",severity="error"}', values: 2x30}
      - {series: 'trivium_problems{job="trivium",instance="n1",kind="missing_node",severity="error"}', values: 0x23 1 1 0x5}
      - {series: 'trivium_problems{job="trivium",instance="n1",kind="clock",severity="warning"}', values: 1x30}
    alert_rule_test:
      - {alertname: TriviumError, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumError
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, kind: stuck, severity: critical}
            exp_annotations:
              summary: Cluster trivium has an error of the kind stuck
              description: Run trivium status for the details and what to do.

  - interval: 1m
    input_series:
      - {series: 'trivium_problems{job="trivium",instance="n1",kind="discards",severity="error"}', values: 0x21 1 0x8}
      - {series: 'trivium_problems{job="trivium",instance="n1",kind="discards",severity="warning"}', values: 1x30}
    alert_rule_test:
      - {alertname: TriviumMessagesLost, eval_time: 20m, exp_alerts: []}
      - alertname: TriviumMessagesLost
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, severity: critical}
            exp_annotations:
              summary: Cluster trivium has discarded messages that it had accepted
              description: Run trivium status for the reason and what to do.

  - interval: 1m
    input_series:
      - {series: 'trivium_problems{job="trivium",instance="n1",kind="full_queue",severity="warning"}', values: 1x30}
      - {series: 'trivium_problems{job="trivium",instance="n1",kind="unused_groups",severity="warning"}', values: 1x30}
      - {series: 'trivium_problems{job="trivium",instance="n1",kind="link",severity="warning"}', values: 1x30}
      - {series: 'trivium_problems{job="trivium",instance="n1",kind="refusals",severity="warning"}', values: 0x20 1x10}
    alert_rule_test:
      - {alertname: TriviumWarning, eval_time: 10m, exp_alerts: []}
      - alertname: TriviumWarning
        eval_time: 25m
        exp_alerts:
          - exp_labels: {job: trivium, kind: full_queue, severity: warning}
            exp_annotations:
              summary: Cluster trivium has a warning of the kind full_queue
              description: Run trivium status for the details and what to do.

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
      - {series: 'trivium_standby_lag_seconds{job="trivium",instance="n1",standby="9"}', values: 0+60x10}
      - {series: 'trivium_standby_following{job="trivium",instance="n1",standby="9"}', values: 1x10}
    alert_rule_test:
      - {alertname: TriviumStandbyBehind, eval_time: 0m, exp_alerts: []}
      - alertname: TriviumStandbyBehind
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: trivium, standby: "9", severity: warning}
            exp_annotations:
              summary: Standby 9 of cluster trivium is behind
              description: A disaster would lose more than the last moments. Run trivium status for the cause.

  # The series of lyon moves to another node with the leader.
  - interval: 1m
    input_series:
      - {series: 'trivium_link_up{job="trivium-objects",instance="n1",vhost="/",link="lyon"}', values: 1 0x2 stale}
      - {series: 'trivium_link_up{job="trivium-objects",instance="n2",vhost="/",link="lyon"}', values: _x4 0x10}
      - {series: 'trivium_link_up{job="trivium-objects",instance="n2",vhost="/",link="porto"}', values: 1x5 0x2 1x6}
    alert_rule_test:
      - {alertname: TriviumLinkDown, eval_time: 4m, exp_alerts: []}
      - alertname: TriviumLinkDown
        eval_time: 8m
        exp_alerts:
          - exp_labels: {vhost: /, link: lyon, severity: warning}
            exp_annotations:
              summary: Link lyon in / is down
              description: Check that site and its network. If it is retired, run trivium link delete.
