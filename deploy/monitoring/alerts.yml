# Alert rules for LedgerMQ. docs/metrics.md explains each alert.
#
#   critical   clients are affected, or will be within minutes
#   warning    the cluster serves, and needs an operator today
#   info       something happened and has healed: send it to a chat, not to a pager
#
# The rules need the job names of prometheus.yml. The target label `cluster` tells clusters apart.
# The external label `ledgermq_manual` is the base of the runbook links.
# After a change, run `promtool test rules alerts.test.yml`.
groups:
  - name: ledgermq-groups
    rules:
      # Dead nodes export no metrics, so the rule remembers the groups of the last hour. A group
      # without any series has been retired if the balancer misses no group.
      - alert: LedgerMQGroupHasNoLeader
        expr: |
          max by (cluster, broker_name) (max_over_time(ledgermq_leads[1h]))
          unless on (cluster, broker_name) ledgermq_leads == 1
          unless on (cluster, broker_name) (
            (max_over_time(ledgermq_leads[1h]) unless on (cluster, broker_name) ledgermq_leads)
            and on (cluster) ledgermq_placement_findings{kind="vanished_group"} == 0
          )
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.broker_name }} has no leader, and accepts no messages."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-group-has-no-leader"

      # This alert needs no memory, and lasts as long as Prometheus has a target of the cluster.
      - alert: LedgerMQClusterDown
        expr: count by (cluster) (up{job=~"ledgermq|ledgermq-namesrv"}) unless on (cluster) ledgermq_leads
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.cluster }} serves."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-group-has-no-leader"

      - alert: LedgerMQGroupRefusesSends
        expr: max by (cluster, broker_name) (ledgermq_refuses_sends) == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.broker_name }} refuses sends, because its disks are full."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/operations.md#a-full-disk"

      # The wait is longer than a restart.
      - alert: LedgerMQMemberMissing
        expr: max by (cluster, broker_name) (ledgermq_group_voters - ledgermq_group_voters_up) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.broker_name }} lacks a voter. One more failure may stop the group."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-node-is-down"

      # The lag shows only a group's best standby, so a further one could be missing unnoticed.
      - alert: LedgerMQLearnerMissing
        expr: |
          max by (cluster, broker_name) (
            (ledgermq_group_members - ledgermq_group_members_up) - (ledgermq_group_voters - ledgermq_group_voters_up)
          ) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.broker_name }} lacks a standby or another learner. Its majority is not affected."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-node-is-down"

      # Prometheus reaches the member and the leader does not. A stopped node has no replica_info.
      # A member whose disk hangs holds its answers back, and has an alert of its own.
      - alert: LedgerMQMemberUnheard
        expr: |
          max by (cluster, instance) (
            ledgermq_replica_info and on (cluster, broker_name, member) ledgermq_member_up == 0
          )
          unless on (cluster, instance) ledgermq_replica_unfit{cause="disk_hangs"} == 1
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} runs, but a leader does not hear it."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#the-network-fails"

      - alert: LedgerMQReplicaCutOff
        expr: |
          count by (cluster, instance) (
            ledgermq_leader_known == 0 and on (cluster, broker_name) ledgermq_leads == 1
          )
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not hear a leader that serves."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#the-network-fails"

      - alert: LedgerMQMemberLags
        expr: |
          max by (cluster, broker_name, member) (ledgermq_member_lag_bytes and ledgermq_member_up == 1) > 256 * 2^20
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.member }} of {{ $labels.broker_name }} lacks over 256 MiB of the log."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/operations.md#a-replica-lags"

      # A counter catches a fault that is over before the next scrape. Hand-overs do not count.
      - alert: LedgerMQLeaderLost
        expr: |
          sum by (cluster, broker_name) (
            increase(ledgermq_elections_won_total{reason=~"silence|process_ended"}[2m])
          ) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.broker_name }} has lost its leader, and has elected another."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#leaders-change"

      - alert: LedgerMQLeadersUnstable
        expr: |
          sum by (cluster, broker_name) (
            increase(ledgermq_elections_won_total{reason=~"silence|process_ended"}[15m])
          ) > 8
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.broker_name }} keeps losing its leader."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#leaders-change"

  - name: ledgermq-sites
    rules:
      # A new leader counts the lag from 0, and the range keeps that from ending the alert. The wait
      # is longer than a restart and that range.
      - alert: LedgerMQStandbyLags
        expr: max by (cluster, broker_name) (max_over_time(ledgermq_standby_lag_seconds[20s])) > 5
        for: 150s
        labels: { severity: warning }
        annotations:
          summary: >-
            The standby of {{ $labels.broker_name }} is at least {{ $value | humanizeDuration }} behind.
            A fail-over would lose that time.
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#the-standby-lags"

      - alert: LedgerMQStandbyBoundExceeded
        expr: max by (cluster, broker_name) (ledgermq_standby_bound_exceeded) == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.broker_name }} refuses sends, because its standby lags by more than the bound."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#the-bound-is-exceeded"

      - alert: LedgerMQLostMessagesWait
        expr: max by (cluster) (ledgermq_placement_findings{kind="lost_messages"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A recovery of {{ $labels.cluster }} has lost messages. `ledgermq admin site` names their files."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/sites.md#the-old-site-returns"

  - name: ledgermq-nodes
    rules:
      # The wait is longer than a restart.
      - alert: LedgerMQNodeDown
        expr: up{job="ledgermq"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-node-is-down"

      # A node that restarts refuses the scrape at once.
      - alert: LedgerMQNodeHangs
        expr: up{job="ledgermq"} == 0 and scrape_duration_seconds > 3
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lets scrapes time out: it is frozen, or its machine is gone."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-node-is-down"

      # The node itself remembers the crash, which may be over before the next scrape. The range
      # keeps failed scrapes from raising the alert anew.
      - alert: LedgerMQNodeCrashed
        expr: time() - (max_over_time(ledgermq_crash_recovery_timestamp_seconds[2m]) > 0) < 120
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has started again after a crash."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-node-is-down"

      - alert: LedgerMQNodeWaitsForBirth
        expr: ledgermq_waits_for_birth == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not part of a cluster. Its /readyz says why."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-node-waits"

      # A follower hears only its leader, so the leader often knows better.
      - alert: LedgerMQClockWrong
        expr: |
          max by (cluster, instance) (
            ledgermq_replica_unfit{cause="clock"} == 1
            or (ledgermq_replica_info and on (cluster, broker_name, member) ledgermq_member_clock_wrong == 1)
          )
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the other nodes, or has leaped."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-clock-is-wrong"

      - alert: LedgerMQStoreTimesAhead
        expr: max by (cluster, broker_name) (ledgermq_store_time_ahead_seconds) > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The store times of {{ $labels.broker_name }} are ahead of the clocks."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#the-store-times-are-ahead"

      - alert: LedgerMQReplicaAbstains
        expr: ledgermq_abstains == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not vote in {{ $labels.broker_name }}."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/operations.md#a-replica-abstains"

      - alert: LedgerMQClientsRefused
        expr: |
          rate(ledgermq_requests_refused_total[1m]) + rate(ledgermq_answers_refused_total[1m])
          + rate(ledgermq_guest_requests_refused_total[1m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps refusing clients, because it is at a limit."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/operations.md#overload"

      - alert: LedgerMQCertificateExpires
        expr: |
          ledgermq_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          or ledgermq_peer_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-certificate-expires"

      - alert: LedgerMQCertificateNotLoaded
        expr: ledgermq_tls_certificate_reload_failed == 1 or ledgermq_peer_certificate_reload_failed == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use its new certificate files, and would not start with them."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-certificate-is-not-loaded"

  - name: ledgermq-disks
    rules:
      - alert: LedgerMQDiskHangs
        expr: max by (cluster, instance) (ledgermq_replica_unfit{cause="disk_hangs"}) == 1
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} finishes no writes."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-disk-hangs"

      - alert: LedgerMQDiskFull
        expr: min by (cluster, instance) (ledgermq_disk_free_bytes - ledgermq_disk_reserve_bytes) < 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} has less free space than its reserve."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/operations.md#a-full-disk"

      # A node that starts on a full disk can delete before its first scrape, and shows no increase.
      - alert: LedgerMQUnconsumedMessagesDeleted
        expr: |
          count by (cluster, broker_name) (
            increase(ledgermq_retention_early_unconsumed_messages_total[1h]) > 0
            or ledgermq_retention_early_unconsumed_messages_total > 0
              and on (cluster, instance) time() - process_start_time_seconds < 3600
          )
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.broker_name }} has deleted unconsumed messages, because its disks are full."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/operations.md#early-deletion"

      - alert: LedgerMQMessagesDeletedEarly
        expr: |
          count by (cluster, broker_name) (
            increase(ledgermq_retention_early_bytes_total[1h]) > 0
            or ledgermq_retention_early_bytes_total > 0
              and on (cluster, instance) time() - process_start_time_seconds < 3600
          )
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.broker_name }} has deleted messages before their time, because its disks are full."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/operations.md#early-deletion"

      # Retention deletes early from 1.5 times the reserve.
      - alert: LedgerMQDiskFillsUp
        expr: min by (cluster, instance) (ledgermq_disk_free_bytes / ledgermq_disk_reserve_bytes) < 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is filling up. Retention will soon delete messages early."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/operations.md#a-full-disk"

      # A repair takes less time than a scrape, and the disk is still suspect afterwards.
      - alert: LedgerMQLogDamaged
        expr: |
          count by (cluster, instance, broker_name) (
            ledgermq_log_damaged_runs > 0 or increase(ledgermq_log_mended_runs_total[1h]) > 0
          )
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has damaged the log of {{ $labels.broker_name }}."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/operations.md#a-damaged-disk"

  - name: ledgermq-name-servers
    rules:
      - alert: LedgerMQNameServerDown
        expr: up{job="ledgermq-namesrv"} == 0
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: "The name server {{ $labels.instance }} does not answer."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-name-server-fails"

      # A pod that Kubernetes cannot place is no target, so only the nodes miss it.
      - alert: LedgerMQNameServerMissing
        expr: |
          min by (cluster) (ledgermq_unreached_namesrvs) > (
            count by (cluster) (up{job="ledgermq-namesrv"} == 0)
            or 0 * count by (cluster) (ledgermq_unreached_namesrvs)
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "No node of {{ $labels.cluster }} reaches all name servers, and no failed scrape explains that."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-name-server-fails"

      - alert: LedgerMQLeaderUnlisted
        expr: count by (cluster, broker_name) (ledgermq_listed == 0 and ledgermq_leads == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No name server lists the leader of {{ $labels.broker_name }}, so new clients cannot find it."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-name-server-fails"

      - alert: LedgerMQNodeUnlisted
        expr: count by (cluster, instance) (ledgermq_listed == 0 and on (cluster, broker_name) ledgermq_listed == 1)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot register at any name server."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-name-server-fails"

      # A name server that has forgotten a whole group has no series for it, and lists too few.
      - alert: LedgerMQRouteMissing
        expr: |
          (
            count by (cluster, instance) (ledgermq_namesrv_ready == 0 or ledgermq_namesrv_lists_leader == 0)
            or sum by (cluster, instance) (ledgermq_namesrv_lists_leader or 0 * ledgermq_namesrv_ready)
              < on (cluster) group_left () count by (cluster) (ledgermq_leads == 1)
          )
          and on (cluster) min by (cluster) (max by (cluster, broker_name) (ledgermq_leads)) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The name server {{ $labels.instance }} lacks a leader, although each group has one."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#a-name-server-fails"

  # Only the balancer's node exports these metrics. `max` carries them over a change of that node.
  - name: ledgermq-placement
    rules:
      - alert: LedgerMQGroupVanished
        expr: max by (cluster) (ledgermq_placement_findings{kind="vanished_group"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.cluster }} runs one of its Raft groups."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#the-placement-is-wrong"

      - alert: LedgerMQPlacementViolated
        expr: |
          max by (cluster, kind) (
            ledgermq_placement_findings{kind=~"too_few_voters|lost_replica|crowded_zone|refused_replica|stuck_removal|stuck_founding|stable_address|missing_standby|wrong_site"}
          ) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The placement of {{ $labels.cluster }} has a fault of the kind {{ $labels.kind }}."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#the-placement-is-wrong"

      # Adjust the time to your disks: at the default rate, a node copies 1 TiB in six hours.
      - alert: LedgerMQMovesTakeLong
        expr: max by (cluster) (max_over_time(ledgermq_placement_moves[2m])) > 0
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cluster }} has been moving replicas for six hours."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#the-placement-is-wrong"

  - name: ledgermq-backups
    rules:
      # A replica that has made no backup reports an infinite age, so no election resets the alert.
      - alert: LedgerMQBackupLags
        expr: min by (cluster, broker_name) (ledgermq_backup_age_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.broker_name }} has no recent backup."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/store.md#the-backup-lags"

  - name: ledgermq-consumers
    rules:
      # Adjust the threshold to your traffic.
      - alert: LedgerMQConsumerLags
        expr: |
          sum by (cluster, consumer_group, topic) (
            max by (cluster, broker_name, consumer_group, topic) (ledgermq_consumer_lag_messages)
          ) > 100000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.consumer_group }} is over 100,000 messages behind in {{ $labels.topic }}."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#consumers-fall-behind"

      - alert: LedgerMQMessagesDeletedUnread
        # The series moves with the leadership, and the alert must not end in between.
        expr: |
          sum by (cluster, consumer_group, topic) (
            max by (cluster, broker_name, consumer_group, topic) (
              max_over_time(ledgermq_consumer_unnoted_losses_messages[1m])
            )
          ) > 0
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.consumer_group }} has missed {{ $value }} messages of {{ $labels.topic }}.
            `ledgermq admin offset show -g {{ $labels.consumer_group }}` lists their offsets and times.
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/account.md#messages-were-deleted-unread"

      - alert: LedgerMQMessagesWillExpire
        expr: min by (cluster, consumer_group, topic) (ledgermq_consumer_expiry_seconds)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: >-
            Messages of {{ $labels.topic }} that {{ $labels.consumer_group }} has not consumed
            expire in {{ $value | humanizeDuration }}.
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/account.md#messages-will-expire"

      - alert: LedgerMQDeadLetters
        expr: sum by (cluster, consumer_group) (increase(ledgermq_consumer_dead_letters_total[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.consumer_group }} has given up on messages."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/metrics.md#consumers-fall-behind"

      - alert: LedgerMQTransactionsParked
        expr: max by (cluster, broker_name) (ledgermq_half_messages_parked) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.broker_name }} has transactions that no producer decides."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/messaging.md#transactions"

      - alert: LedgerMQTransactionsUnattended
        expr: max by (cluster, producer_group) (ledgermq_transaction_oldest_unattended_seconds) > 240
        # A new leader knows no producer at first.
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.producer_group }} has undecided transactions, and no producer."
          runbook_url: "{{ $externalLabels.ledgermq_manual }}docs/messaging.md#transactions"
