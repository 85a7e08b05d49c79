# Unit tests of alerts.yml: `promtool test rules alerts.test.yml`. Each test shows a harmless case
# that stays quiet, and the moment at which the alert fires. Samples are 5 s apart.
rule_files:
  - alerts.yml
evaluation_interval: 5s

tests:
  - name: An election is no outage, but 15 s without a leader are one
    interval: 5s
    external_labels: { ledgermq_manual: "https://example.com/ledgermq/" }
    input_series:
      - series: ledgermq_leads{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 1x3 0x20
      - series: ledgermq_leads{job="ledgermq", cluster="c", instance="n2", broker_name="a"}
        values: 0x5 1x5 0x12
    alert_rule_test:
      - { eval_time: 30s, alertname: LedgerMQGroupHasNoLeader }
      - { eval_time: 70s, alertname: LedgerMQGroupHasNoLeader }
      - eval_time: 75s
        alertname: LedgerMQGroupHasNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a has no leader, and accepts no messages."
              runbook_url: https://example.com/ledgermq/docs/metrics.md#a-group-has-no-leader

  - name: An outage of all nodes is critical, although it leaves no metrics
    interval: 5s
    input_series:
      - series: ledgermq_leads{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 1x11 stale
      - series: up{job="ledgermq-namesrv", cluster="c", instance="s1"}
        values: 1x800
    alert_rule_test:
      - { eval_time: 70s, alertname: LedgerMQGroupHasNoLeader }
      - eval_time: 75s
        alertname: LedgerMQGroupHasNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a has no leader, and accepts no messages."
              runbook_url: docs/metrics.md#a-group-has-no-leader
      - { eval_time: 115s, alertname: LedgerMQClusterDown }
      - eval_time: 63m
        alertname: LedgerMQClusterDown
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c }
            exp_annotations:
              summary: "No node of c serves."
              runbook_url: docs/metrics.md#a-group-has-no-leader

  - name: A leader without disk space refuses sends
    interval: 5s
    input_series:
      - series: ledgermq_refuses_sends{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0x3 1x10
    alert_rule_test:
      - { eval_time: 30s, alertname: LedgerMQGroupRefusesSends }
      - eval_time: 35s
        alertname: LedgerMQGroupRefusesSends
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a refuses sends, because its disks are full."
              runbook_url: docs/operations.md#a-full-disk

  - name: A restart of 90 s is no missing member
    interval: 5s
    input_series:
      - series: ledgermq_group_voters{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 3x60
      - series: ledgermq_group_voters_up{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 3 2x17 3 2x40
      - series: ledgermq_group_members{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 4x60
      - series: ledgermq_group_members_up{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 4 3x17 4 3x40
    alert_rule_test:
      - { eval_time: 90s, alertname: LedgerMQMemberMissing }
      - { eval_time: 215s, alertname: LedgerMQMemberMissing }
      - eval_time: 220s
        alertname: LedgerMQMemberMissing
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a lacks a voter. One more failure may stop the group."
              runbook_url: docs/metrics.md#a-node-is-down
      - { eval_time: 220s, alertname: LedgerMQLearnerMissing }

  - name: A missing standby is named, but is no danger to the majority
    interval: 5s
    input_series:
      - series: ledgermq_group_voters{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 3x60
      - series: ledgermq_group_voters_up{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 3x60
      - series: ledgermq_group_members{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 6x60
      - series: ledgermq_group_members_up{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 6 5x17 6 5x40
    alert_rule_test:
      - { eval_time: 215s, alertname: LedgerMQLearnerMissing }
      - eval_time: 220s
        alertname: LedgerMQLearnerMissing
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a lacks a standby or another learner. Its majority is not affected."
              runbook_url: docs/metrics.md#a-node-is-down
      - { eval_time: 220s, alertname: LedgerMQMemberMissing }

  - name: A member counts as unheard only while its process answers scrapes
    interval: 5s
    input_series:
      - series: ledgermq_member_up{job="ledgermq", cluster="c", instance="n2", broker_name="a", member="1"}
        values: 0x20
      - series: ledgermq_replica_info{job="ledgermq", cluster="c", instance="n1", broker_name="a", member="1", standing="voter"}
        values: _x10 1x10
      - series: ledgermq_replica_info{job="ledgermq", cluster="c", instance="n2", broker_name="a", member="2", standing="voter"}
        values: 1x20
    alert_rule_test:
      - { eval_time: 45s, alertname: LedgerMQMemberUnheard }
      - { eval_time: 60s, alertname: LedgerMQMemberUnheard }
      - eval_time: 65s
        alertname: LedgerMQMemberUnheard
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1 }
            exp_annotations:
              summary: "n1 runs, but a leader does not hear it."
              runbook_url: docs/metrics.md#the-network-fails

  - name: A member whose disk hangs does not blame the network
    interval: 5s
    input_series:
      - series: ledgermq_member_up{job="ledgermq", cluster="c", instance="n2", broker_name="a", member="1"}
        values: 0x20
      - series: ledgermq_replica_info{job="ledgermq", cluster="c", instance="n1", broker_name="a", member="1", standing="voter"}
        values: 1x20
      - series: ledgermq_replica_unfit{job="ledgermq", cluster="c", instance="n1", broker_name="a", cause="disk_hangs"}
        values: 1x20
    alert_rule_test:
      - { eval_time: 65s, alertname: LedgerMQMemberUnheard }

  - name: A replica is cut off only if its group has a leader
    interval: 5s
    input_series:
      - series: ledgermq_leader_known{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0x20
      - series: ledgermq_leads{job="ledgermq", cluster="c", instance="n2", broker_name="a"}
        values: 0x9 1x10
    alert_rule_test:
      - { eval_time: 45s, alertname: LedgerMQReplicaCutOff }
      - { eval_time: 60s, alertname: LedgerMQReplicaCutOff }
      - eval_time: 65s
        alertname: LedgerMQReplicaCutOff
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1 }
            exp_annotations:
              summary: "n1 does not hear a leader that serves."
              runbook_url: docs/metrics.md#the-network-fails

  - name: Only a member that runs counts as lagging
    interval: 5s
    input_series:
      - series: ledgermq_member_lag_bytes{job="ledgermq", cluster="c", instance="n1", broker_name="a", member="2"}
        values: 300000000x80
      - series: ledgermq_member_up{job="ledgermq", cluster="c", instance="n1", broker_name="a", member="2"}
        values: 0x9 1x70
    alert_rule_test:
      - { eval_time: 345s, alertname: LedgerMQMemberLags }
      - eval_time: 350s
        alertname: LedgerMQMemberLags
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, broker_name: a, member: "2" }
            exp_annotations:
              summary: "Replica 2 of a lacks over 256 MiB of the log."
              runbook_url: docs/operations.md#a-replica-lags

  - name: One unplanned election shows for two minutes, and hand-overs never show
    interval: 5s
    input_series:
      - series: ledgermq_elections_won_total{job="ledgermq", cluster="c", instance="n1", broker_name="a", reason="handed_over"}
        values: 0+1x60
      - series: ledgermq_elections_won_total{job="ledgermq", cluster="c", instance="n1", broker_name="a", reason="silence"}
        values: 0x9 1x50
    alert_rule_test:
      - { eval_time: 45s, alertname: LedgerMQLeaderLost }
      - eval_time: 50s
        alertname: LedgerMQLeaderLost
        exp_alerts:
          - exp_labels: { severity: info, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a has lost its leader, and has elected another."
              runbook_url: docs/metrics.md#leaders-change
      - { eval_time: 180s, alertname: LedgerMQLeaderLost }

  - name: Many unplanned elections are a warning
    interval: 5s
    input_series:
      - series: ledgermq_elections_won_total{job="ledgermq", cluster="c", instance="n1", broker_name="a", reason="process_ended"}
        values: 0x180 1+1x10
    alert_rule_test:
      - { eval_time: 935s, alertname: LedgerMQLeadersUnstable }
      - eval_time: 950s
        alertname: LedgerMQLeadersUnstable
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a keeps losing its leader."
              runbook_url: docs/metrics.md#leaders-change

  - name: A standby may restart for two minutes
    interval: 5s
    input_series:
      - series: ledgermq_standby_lag_seconds{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0+5x24 0.1x20
    alert_rule_test:
      - { eval_time: 135s, alertname: LedgerMQStandbyLags }
      - { eval_time: 165s, alertname: LedgerMQStandbyLags }

  - name: A new leader does not hide a cut link
    interval: 5s
    input_series:
      - series: ledgermq_standby_lag_seconds{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0+5x19 stale
      - series: ledgermq_standby_lag_seconds{job="ledgermq", cluster="c", instance="n2", broker_name="a"}
        values: _x21 0+5x20
    alert_rule_test:
      - { eval_time: 155s, alertname: LedgerMQStandbyLags }
      - eval_time: 160s
        alertname: LedgerMQStandbyLags
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, broker_name: a }
            exp_annotations:
              summary: "The standby of a is at least 55s behind. A fail-over would lose that time."
              runbook_url: docs/metrics.md#the-standby-lags

  - name: A moment beyond the bound is no outage, but 15 s are one
    interval: 5s
    input_series:
      - series: ledgermq_standby_bound_exceeded{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0 1 1 0 1x10
    alert_rule_test:
      - { eval_time: 10s, alertname: LedgerMQStandbyBoundExceeded }
      - { eval_time: 30s, alertname: LedgerMQStandbyBoundExceeded }
      - eval_time: 35s
        alertname: LedgerMQStandbyBoundExceeded
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a refuses sends, because its standby lags by more than the bound."
              runbook_url: docs/metrics.md#the-bound-is-exceeded

  - name: Lost messages are named until their files are deleted
    interval: 5s
    input_series:
      - series: ledgermq_placement_findings{job="ledgermq", cluster="c", instance="n1", kind="lost_messages"}
        values: 0 3x20 0x5
    alert_rule_test:
      - { eval_time: 60s, alertname: LedgerMQLostMessagesWait }
      - eval_time: 65s
        alertname: LedgerMQLostMessagesWait
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c }
            exp_annotations:
              summary: "A recovery of c has lost messages. `ledgermq admin site` names their files."
              runbook_url: docs/sites.md#the-old-site-returns
      - { eval_time: 110s, alertname: LedgerMQLostMessagesWait }

  - name: A restart of 90 s is no dead node
    interval: 5s
    input_series:
      - series: up{job="ledgermq", cluster="c", instance="n1"}
        values: 1 0x17 1 0x40
    alert_rule_test:
      - { eval_time: 90s, alertname: LedgerMQNodeDown }
      - { eval_time: 215s, alertname: LedgerMQNodeDown }
      - eval_time: 220s
        alertname: LedgerMQNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1, job: ledgermq }
            exp_annotations:
              summary: "n1 does not answer."
              runbook_url: docs/metrics.md#a-node-is-down

  - name: A refused scrape is no hang, but a timeout is one
    interval: 5s
    input_series:
      - series: up{job="ledgermq", cluster="c", instance="n1"}
        values: 0x20
      - series: scrape_duration_seconds{job="ledgermq", cluster="c", instance="n1"}
        values: 0.001x9 4x10
    alert_rule_test:
      - { eval_time: 45s, alertname: LedgerMQNodeHangs }
      - { eval_time: 60s, alertname: LedgerMQNodeHangs }
      - eval_time: 65s
        alertname: LedgerMQNodeHangs
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1, job: ledgermq }
            exp_annotations:
              summary: "n1 lets scrapes time out: it is frozen, or its machine is gone."
              runbook_url: docs/metrics.md#a-node-is-down

  - name: A crash shows for two minutes, even while scrapes fail
    interval: 5s
    input_series:
      - series: ledgermq_crash_recovery_timestamp_seconds{job="ledgermq", cluster="c", instance="n1"}
        values: 0x9 48x2 stale _x5 48x30
    alert_rule_test:
      - { eval_time: 45s, alertname: LedgerMQNodeCrashed }
      - eval_time: 80s
        alertname: LedgerMQNodeCrashed
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1, job: ledgermq }
            exp_annotations:
              summary: "n1 has started again after a crash."
              runbook_url: docs/metrics.md#a-node-is-down
      - { eval_time: 170s, alertname: LedgerMQNodeCrashed }

  - name: A birth may take ten minutes
    interval: 5s
    input_series:
      - series: ledgermq_waits_for_birth{job="ledgermq", cluster="c", instance="n1"}
        values: 1x130
    alert_rule_test:
      - { eval_time: 595s, alertname: LedgerMQNodeWaitsForBirth }
      - eval_time: 600s
        alertname: LedgerMQNodeWaitsForBirth
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1, job: ledgermq }
            exp_annotations:
              summary: "n1 is not part of a cluster. Its /readyz says why."
              runbook_url: docs/metrics.md#a-node-waits

  - name: A wrong clock is seen by its node, or by the node's leader
    interval: 5s
    input_series:
      - series: ledgermq_replica_unfit{job="ledgermq", cluster="c", instance="n1", broker_name="a", cause="clock"}
        values: 0x3 1x1 0x10
      - series: ledgermq_replica_info{job="ledgermq", cluster="c", instance="n1", broker_name="a", member="1", standing="voter"}
        values: 1x15
      - series: ledgermq_member_clock_wrong{job="ledgermq", cluster="c", instance="n2", broker_name="a", member="1"}
        values: 0x5 1x10
    alert_rule_test:
      - { eval_time: 30s, alertname: LedgerMQClockWrong }
      - eval_time: 35s
        alertname: LedgerMQClockWrong
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1 }
            exp_annotations:
              summary: "The clock of n1 differs from the other nodes, or has leaped."
              runbook_url: docs/metrics.md#a-clock-is-wrong

  - name: The store times stay ahead after the clocks were repaired
    interval: 5s
    input_series:
      - series: ledgermq_store_time_ahead_seconds{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 20x3 3600x20
    alert_rule_test:
      - { eval_time: 70s, alertname: LedgerMQStoreTimesAhead }
      - eval_time: 90s
        alertname: LedgerMQStoreTimesAhead
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, broker_name: a }
            exp_annotations:
              summary: "The store times of a are ahead of the clocks."
              runbook_url: docs/metrics.md#the-store-times-are-ahead

  - name: A replica may abstain while it catches up
    interval: 5s
    input_series:
      - series: ledgermq_abstains{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 1x70
    alert_rule_test:
      - { eval_time: 295s, alertname: LedgerMQReplicaAbstains }
      - eval_time: 300s
        alertname: LedgerMQReplicaAbstains
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1, job: ledgermq, broker_name: a }
            exp_annotations:
              summary: "n1 does not vote in a."
              runbook_url: docs/operations.md#a-replica-abstains

  - name: One burst of refusals is no overload
    interval: 5s
    input_series:
      - series: ledgermq_requests_refused_total{job="ledgermq", cluster="c", instance="n1"}
        values: 0 5x170
      - series: ledgermq_answers_refused_total{job="ledgermq", cluster="c", instance="n1"}
        values: 0x170
      - series: ledgermq_guest_requests_refused_total{job="ledgermq", cluster="c", instance="n1"}
        values: 0x100 1+1x69
    alert_rule_test:
      - { eval_time: 330s, alertname: LedgerMQClientsRefused }
      - eval_time: 820s
        alertname: LedgerMQClientsRefused
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1, job: ledgermq }
            exp_annotations:
              summary: "n1 keeps refusing clients, because it is at a limit."
              runbook_url: docs/operations.md#overload

  - name: Either certificate counts
    interval: 5s
    input_series:
      - series: ledgermq_tls_certificate_expiry_timestamp_seconds{job="ledgermq", cluster="c", instance="n1"}
        values: 9000000x10
      - series: ledgermq_peer_certificate_expiry_timestamp_seconds{job="ledgermq", cluster="c", instance="n1"}
        values: 1209620x10
    alert_rule_test:
      - { eval_time: 15s, alertname: LedgerMQCertificateExpires }
      - eval_time: 25s
        alertname: LedgerMQCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1, job: ledgermq }
            exp_annotations:
              summary: "A certificate of n1 expires within 14 days."
              runbook_url: docs/metrics.md#a-certificate-expires

  - name: A half-finished renewal is no failure
    interval: 5s
    input_series:
      - series: ledgermq_tls_certificate_reload_failed{job="ledgermq", cluster="c", instance="n1"}
        values: 1 0x3 1x20
      - series: ledgermq_peer_certificate_reload_failed{job="ledgermq", cluster="c", instance="n1"}
        values: 0x4 1x20
    alert_rule_test:
      - { eval_time: 70s, alertname: LedgerMQCertificateNotLoaded }
      - eval_time: 100s
        alertname: LedgerMQCertificateNotLoaded
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1, job: ledgermq }
            exp_annotations:
              summary: "n1 cannot use its new certificate files, and would not start with them."
              runbook_url: docs/metrics.md#a-certificate-is-not-loaded

  - name: One slow sync is no hanging disk
    interval: 5s
    input_series:
      - series: ledgermq_replica_unfit{job="ledgermq", cluster="c", instance="n1", broker_name="a", cause="disk_hangs"}
        values: 1 0x3 1x10
      - series: ledgermq_replica_unfit{job="ledgermq", cluster="c", instance="n1", broker_name="a", cause="abstains"}
        values: 1x15
    alert_rule_test:
      - { eval_time: 35s, alertname: LedgerMQDiskHangs }
      - eval_time: 40s
        alertname: LedgerMQDiskHangs
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1 }
            exp_annotations:
              summary: "The disk of n1 finishes no writes."
              runbook_url: docs/metrics.md#a-disk-hangs

  - name: A disk is full below its reserve
    interval: 5s
    input_series:
      - series: ledgermq_disk_free_bytes{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 100x5 99x10
      - series: ledgermq_disk_reserve_bytes{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 100x16
    alert_rule_test:
      - { eval_time: 40s, alertname: LedgerMQDiskFull }
      - eval_time: 45s
        alertname: LedgerMQDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c, instance: n1 }
            exp_annotations:
              summary: "The disk of n1 has less free space than its reserve."
              runbook_url: docs/operations.md#a-full-disk

  - name: An early deletion is critical only if it takes unconsumed messages
    interval: 1m
    input_series:
      - series: ledgermq_retention_early_bytes_total{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0x2 100x2 200x70
      - series: ledgermq_retention_early_unconsumed_messages_total{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0x5 7x70
    alert_rule_test:
      - { eval_time: 2m, alertname: LedgerMQMessagesDeletedEarly }
      - eval_time: 4m
        alertname: LedgerMQMessagesDeletedEarly
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a has deleted messages before their time, because its disks are full."
              runbook_url: docs/operations.md#early-deletion
      - { eval_time: 4m, alertname: LedgerMQUnconsumedMessagesDeleted }
      - eval_time: 7m
        alertname: LedgerMQUnconsumedMessagesDeleted
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a has deleted unconsumed messages, because its disks are full."
              runbook_url: docs/operations.md#early-deletion
      - { eval_time: 70m, alertname: LedgerMQUnconsumedMessagesDeleted }

  - name: A deletion before a node's first scrape raises the alert
    interval: 1m
    input_series:
      - series: ledgermq_retention_early_unconsumed_messages_total{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 7x70
      - series: process_start_time_seconds{job="ledgermq", cluster="c", instance="n1"}
        values: 0x70
    alert_rule_test:
      - eval_time: 1m
        alertname: LedgerMQUnconsumedMessagesDeleted
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a has deleted unconsumed messages, because its disks are full."
              runbook_url: docs/operations.md#early-deletion
      - { eval_time: 61m, alertname: LedgerMQUnconsumedMessagesDeleted }

  - name: A disk fills up below three times its reserve
    interval: 5s
    input_series:
      - series: ledgermq_disk_free_bytes{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 300x5 299x70
      - series: ledgermq_disk_reserve_bytes{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 100x76
    alert_rule_test:
      - { eval_time: 325s, alertname: LedgerMQDiskFillsUp }
      - eval_time: 330s
        alertname: LedgerMQDiskFillsUp
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1 }
            exp_annotations:
              summary: "The disk of n1 is filling up. Retention will soon delete messages early."
              runbook_url: docs/operations.md#a-full-disk

  - name: Damage shows although it was repaired between two scrapes
    interval: 5s
    input_series:
      - series: ledgermq_log_damaged_runs{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0x20
      - series: ledgermq_log_mended_runs_total{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0x9 1x10
    alert_rule_test:
      - { eval_time: 45s, alertname: LedgerMQLogDamaged }
      - eval_time: 50s
        alertname: LedgerMQLogDamaged
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n1, broker_name: a }
            exp_annotations:
              summary: "The disk of n1 has damaged the log of a."
              runbook_url: docs/operations.md#a-damaged-disk

  - name: A name server may restart
    interval: 5s
    input_series:
      - series: up{job="ledgermq-namesrv", cluster="c", instance="s1"}
        values: 1 0 0 1 0x10
      - series: up{job="ledgermq", cluster="c", instance="n1"}
        values: 0x14
    alert_rule_test:
      - { eval_time: 30s, alertname: LedgerMQNameServerDown }
      - eval_time: 35s
        alertname: LedgerMQNameServerDown
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: s1, job: ledgermq-namesrv }
            exp_annotations:
              summary: "The name server s1 does not answer."
              runbook_url: docs/metrics.md#a-name-server-fails

  - name: A name server without a target is missed, and one with a target has only its own alert
    interval: 5s
    input_series:
      - series: ledgermq_unreached_namesrvs{job="ledgermq", cluster="pending", instance="n1", broker_name="a"}
        values: 1x70
      - series: up{job="ledgermq-namesrv", cluster="pending", instance="s1"}
        values: 1x70
      - series: ledgermq_unreached_namesrvs{job="ledgermq", cluster="down", instance="n1", broker_name="a"}
        values: 1x70
      - series: up{job="ledgermq-namesrv", cluster="down", instance="s1"}
        values: 0x70
      - series: ledgermq_unreached_namesrvs{job="ledgermq", cluster="cut-off", instance="n1", broker_name="a"}
        values: 3x70
      - series: ledgermq_unreached_namesrvs{job="ledgermq", cluster="cut-off", instance="n2", broker_name="a"}
        values: 0x70
    alert_rule_test:
      - { eval_time: 295s, alertname: LedgerMQNameServerMissing }
      - eval_time: 5m
        alertname: LedgerMQNameServerMissing
        exp_alerts:
          - exp_labels: { severity: warning, cluster: pending }
            exp_annotations:
              summary: "No node of pending reaches all name servers, and no failed scrape explains that."
              runbook_url: docs/metrics.md#a-name-server-fails

  - name: A name server is not blamed for a group without a leader
    interval: 5s
    input_series:
      - series: ledgermq_namesrv_ready{job="ledgermq-namesrv", cluster="c", instance="s1"}
        values: 1x40
      - series: ledgermq_namesrv_lists_leader{job="ledgermq-namesrv", cluster="c", instance="s1", broker_name="a"}
        values: 0x40
      - series: ledgermq_leads{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0x19 1x20
    alert_rule_test:
      - { eval_time: 95s, alertname: LedgerMQRouteMissing }
      - { eval_time: 155s, alertname: LedgerMQRouteMissing }
      - eval_time: 160s
        alertname: LedgerMQRouteMissing
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: s1 }
            exp_annotations:
              summary: "The name server s1 lacks a leader, although each group has one."
              runbook_url: docs/metrics.md#a-name-server-fails

  - name: A name server has forgotten a whole group
    interval: 5s
    input_series:
      - series: ledgermq_namesrv_ready{job="ledgermq-namesrv", cluster="c", instance="s1"}
        values: 1x40
      - series: ledgermq_namesrv_lists_leader{job="ledgermq-namesrv", cluster="c", instance="s1", broker_name="a"}
        values: 1x40
      - series: ledgermq_namesrv_lists_leader{job="ledgermq-namesrv", cluster="c", instance="s1", broker_name="b"}
        values: 1x19 stale
      - series: ledgermq_leads{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 1x40
      - series: ledgermq_leads{job="ledgermq", cluster="c", instance="n4", broker_name="b"}
        values: 1x40
    alert_rule_test:
      - { eval_time: 155s, alertname: LedgerMQRouteMissing }
      - eval_time: 160s
        alertname: LedgerMQRouteMissing
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: s1 }
            exp_annotations:
              summary: "The name server s1 lacks a leader, although each group has one."
              runbook_url: docs/metrics.md#a-name-server-fails

  - name: An unlisted follower is a warning, and the loss of all name servers is critical
    interval: 5s
    input_series:
      - series: ledgermq_leads{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 1x40
      - series: ledgermq_listed{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 1x19 0x20
      - series: ledgermq_listed{job="ledgermq", cluster="c", instance="n2", broker_name="a"}
        values: 0x40
    alert_rule_test:
      - eval_time: 60s
        alertname: LedgerMQNodeUnlisted
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, instance: n2 }
            exp_annotations:
              summary: "n2 cannot register at any name server."
              runbook_url: docs/metrics.md#a-name-server-fails
      - { eval_time: 160s, alertname: LedgerMQNodeUnlisted }
      - { eval_time: 155s, alertname: LedgerMQLeaderUnlisted }
      - eval_time: 160s
        alertname: LedgerMQLeaderUnlisted
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c, broker_name: a }
            exp_annotations:
              summary: "No name server lists the leader of a, so new clients cannot find it."
              runbook_url: docs/metrics.md#a-name-server-fails

  - name: The lags of all Raft groups add up
    interval: 5s
    input_series:
      - series: ledgermq_consumer_lag_messages{job="ledgermq", cluster="c", instance="n1", broker_name="a", consumer_group="g", topic="t"}
        values: 60000x140
      - series: ledgermq_consumer_lag_messages{job="ledgermq", cluster="c", instance="n2", broker_name="b", consumer_group="g", topic="t"}
        values: 0x9 60000x130
    alert_rule_test:
      - { eval_time: 645s, alertname: LedgerMQConsumerLags }
      - eval_time: 650s
        alertname: LedgerMQConsumerLags
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, consumer_group: g, topic: t }
            exp_annotations:
              summary: "g is over 100,000 messages behind in t."
              runbook_url: docs/metrics.md#consumers-fall-behind

  - name: A loss stays loud across a change of leader, until it is noted
    interval: 5s
    input_series:
      - series: ledgermq_consumer_unnoted_losses_messages{job="ledgermq", cluster="c", instance="n1", broker_name="a", consumer_group="g", topic="t"}
        values: 30x4 stale
      - series: ledgermq_consumer_unnoted_losses_messages{job="ledgermq", cluster="c", instance="n2", broker_name="a", consumer_group="g", topic="t"}
        values: _x8 30x4 stale
    alert_rule_test:
      - eval_time: 30s
        alertname: LedgerMQMessagesDeletedUnread
        exp_alerts: &missed
          - exp_labels: { severity: warning, cluster: c, consumer_group: g, topic: t }
            exp_annotations:
              summary: "g has missed 30 messages of t. `ledgermq admin offset show -g g` lists their offsets and times."
              runbook_url: docs/account.md#messages-were-deleted-unread
      - { eval_time: 50s, alertname: LedgerMQMessagesDeletedUnread, exp_alerts: *missed }
      - { eval_time: 130s, alertname: LedgerMQMessagesDeletedUnread }

  - name: The nearest expiry of all Raft groups counts
    interval: 5s
    input_series:
      - series: ledgermq_consumer_expiry_seconds{job="ledgermq", cluster="c", instance="n1", broker_name="a", consumer_group="g", topic="t"}
        values: 7200x20
      - series: ledgermq_consumer_expiry_seconds{job="ledgermq", cluster="c", instance="n2", broker_name="b", consumer_group="g", topic="t"}
        values: 90x20
    alert_rule_test:
      - { eval_time: 55s, alertname: LedgerMQMessagesWillExpire }
      - eval_time: 60s
        alertname: LedgerMQMessagesWillExpire
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, consumer_group: g, topic: t }
            exp_annotations:
              summary: "Messages of t that g has not consumed expire in 1m 30s."
              runbook_url: docs/account.md#messages-will-expire

  - name: Old dead letters at a new leader are no news
    interval: 5s
    input_series:
      - series: ledgermq_consumer_dead_letters_total{job="ledgermq", cluster="c", instance="n1", broker_name="a", consumer_group="g"}
        values: 7x4 stale
      - series: ledgermq_consumer_dead_letters_total{job="ledgermq", cluster="c", instance="n2", broker_name="a", consumer_group="g"}
        values: _x5 7x4 8x5
    alert_rule_test:
      - { eval_time: 45s, alertname: LedgerMQDeadLetters }
      - eval_time: 50s
        alertname: LedgerMQDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, consumer_group: g }
            exp_annotations:
              summary: "g has given up on messages."
              runbook_url: docs/metrics.md#consumers-fall-behind

  - name: A parked transaction needs an operator
    interval: 5s
    input_series:
      - series: ledgermq_half_messages_parked{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 0 1x70
    alert_rule_test:
      - { eval_time: 300s, alertname: LedgerMQTransactionsParked }
      - eval_time: 305s
        alertname: LedgerMQTransactionsParked
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, broker_name: a }
            exp_annotations:
              summary: "a has transactions that no producer decides."
              runbook_url: docs/messaging.md#transactions

  - name: A transaction without a producer is named, unless a producer returns
    interval: 5s
    input_series:
      - series: ledgermq_transaction_oldest_unattended_seconds{job="ledgermq", cluster="c", instance="n1", broker_name="a", producer_group="gone"}
        values: 0+5x70
      - series: ledgermq_transaction_oldest_unattended_seconds{job="ledgermq", cluster="c", instance="n1", broker_name="a", producer_group="back"}
        values: 0+5x55 stale
    alert_rule_test:
      - { eval_time: 300s, alertname: LedgerMQTransactionsUnattended }
      - eval_time: 305s
        alertname: LedgerMQTransactionsUnattended
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, producer_group: gone }
            exp_annotations:
              summary: "gone has undecided transactions, and no producer."
              runbook_url: docs/messaging.md#transactions

  - name: A retired group is no outage, but a vanished group is
    interval: 5s
    input_series:
      - series: ledgermq_leads{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 1x40
      - series: ledgermq_leads{job="ledgermq", cluster="c", instance="n2", broker_name="b"}
        values: 1 stale
      - series: ledgermq_placement_findings{job="ledgermq", cluster="c", instance="n1", kind="vanished_group"}
        values: 0x11 1x28
    alert_rule_test:
      - { eval_time: 55s, alertname: LedgerMQGroupHasNoLeader }
      - eval_time: 75s
        alertname: LedgerMQGroupHasNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c, broker_name: b }
            exp_annotations:
              summary: "b has no leader, and accepts no messages."
              runbook_url: docs/metrics.md#a-group-has-no-leader
      - { eval_time: 115s, alertname: LedgerMQGroupVanished }
      - eval_time: 120s
        alertname: LedgerMQGroupVanished
        exp_alerts:
          - exp_labels: { severity: critical, cluster: c }
            exp_annotations:
              summary: "No node of c runs one of its Raft groups."
              runbook_url: docs/metrics.md#the-placement-is-wrong

  - name: A pause is no fault, but a crowded zone is
    interval: 5s
    input_series:
      - series: ledgermq_placement_findings{job="ledgermq", cluster="c", instance="n1", kind="paused"}
        values: 1x190
      - series: ledgermq_placement_findings{job="ledgermq", cluster="c", instance="n1", kind="crowded_zone"}
        values: 0 2x190
    alert_rule_test:
      - { eval_time: 900s, alertname: LedgerMQPlacementViolated }
      - eval_time: 905s
        alertname: LedgerMQPlacementViolated
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, kind: crowded_zone }
            exp_annotations:
              summary: "The placement of c has a fault of the kind crowded_zone."
              runbook_url: docs/metrics.md#the-placement-is-wrong

  - name: A missing standby and a voter at the wrong site are faults
    interval: 5s
    input_series:
      - series: ledgermq_placement_findings{job="ledgermq", cluster="c", instance="n1", kind="missing_standby"}
        values: 1x190
      - series: ledgermq_placement_findings{job="ledgermq", cluster="c", instance="n1", kind="wrong_site"}
        values: 1x190
    alert_rule_test:
      - eval_time: 900s
        alertname: LedgerMQPlacementViolated
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, kind: missing_standby }
            exp_annotations:
              summary: "The placement of c has a fault of the kind missing_standby."
              runbook_url: docs/metrics.md#the-placement-is-wrong
          - exp_labels: { severity: warning, cluster: c, kind: wrong_site }
            exp_annotations:
              summary: "The placement of c has a fault of the kind wrong_site."
              runbook_url: docs/metrics.md#the-placement-is-wrong

  - name: The old backup of a former leader is harmless, but a restart hides no failing backup
    interval: 1m
    input_series:
      - series: ledgermq_backup_age_seconds{job="ledgermq", cluster="c", instance="n1", broker_name="a"}
        values: 5+60x7
      - series: ledgermq_backup_age_seconds{job="ledgermq", cluster="c", instance="n2", broker_name="a"}
        values: Inf 5x6
      - series: ledgermq_backup_age_seconds{job="ledgermq", cluster="c", instance="n1", broker_name="b"}
        values: 5 65 125 stale Inf Inf Inf Inf
      - series: ledgermq_backup_age_seconds{job="ledgermq", cluster="c", instance="n2", broker_name="b"}
        values: Inf Inf Inf Inf Inf Inf Inf Inf
    alert_rule_test:
      - { eval_time: 355s, alertname: LedgerMQBackupLags }
      - eval_time: 360s
        alertname: LedgerMQBackupLags
        exp_alerts:
          - exp_labels: { severity: warning, cluster: c, broker_name: b }
            exp_annotations:
              summary: "b has no recent backup."
              runbook_url: docs/store.md#the-backup-lags
