# promtool test rules deploy/alerts.test.yaml
rule_files: [alerts.yaml]
tests:
  # Only a group that is far behind, and stays so, causes an alert. A second node adds nothing.
  - interval: 1m
    input_series:
      - series: stonelogd_group_lag_records{group="stuck",topic="t",partition="0",instance="a"}
        values: 600+0x30
      - series: stonelogd_group_lag_records{group="stuck",topic="t",partition="1",instance="a"}
        values: 600+0x30
      - series: stonelogd_group_lag_records{group="near",topic="t",partition="0",instance="a"}
        values: 600+0x30
      - series: stonelogd_group_lag_records{group="near",topic="t",partition="0",instance="b"}
        values: 600+0x30
      - series: stonelogd_group_lag_records{group="gains",topic="t",partition="0",instance="a"}
        values: 9000-100x30
    alert_rule_test:
      - { alertname: StonelogdGroupFallsBehind, eval_time: 10m }
      - alertname: StonelogdGroupFallsBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, group: stuck, topic: t }
            exp_annotations: { summary: stuck does not catch up on t. }
  # Each fault begins in minute 10. Its first sample causes no alert.
  - interval: 1m
    input_series:
      - series: up{job="stonelogd",instance="a"}
        values: 1+0x9 0+0x10
      - series: stonelogd_healthy{instance="a"}
        values: 1+0x9 0+0x10
      - series: stonelog_cluster_disk_full{instance="a"}
        values: 0+0x9 1+0x10
      - series: stonelog_cluster_nodes_down{instance="a"}
        values: 0+0x9 1+0x10
      - series: stonelogd_unhealthy_partitions{instance="a"}
        values: 0+0x9 2+0x10
      - series: stonelogd_archive_lag_seconds{instance="a"}
        values: 12+0x9 400+0x10
      - series: stonelogd_archive_damaged{instance="a"}
        values: 0+0x9 1+0x10
      - series: stonelogd_oldest_transaction_seconds{instance="a"}
        values: 60+0x9 1000+0x10
    alert_rule_test:
      - { alertname: StonelogdNodeDown, eval_time: 10m }
      - alertname: StonelogdNodeDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, job: stonelogd }
            exp_annotations:
              summary: "a does not answer. Start it."
      - { alertname: StonelogdUnhealthy, eval_time: 10m }
      - alertname: StonelogdUnhealthy
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "a takes no records. Run stonelogd status."
      - { alertname: StonelogdDiskFull, eval_time: 10m }
      - alertname: StonelogdDiskFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "a has a full disk. Add space, or delete records."
      - { alertname: StonelogdPeerDown, eval_time: 10m }
      - alertname: StonelogdPeerDown
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a cannot reach another node. Run stonelogd status."
      - { alertname: StonelogdPartitionsUnhealthy, eval_time: 10m }
      - alertname: StonelogdPartitionsUnhealthy
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "a has partitions in trouble. Run stonelogd status."
      - { alertname: StonelogdArchiveBehind, eval_time: 10m }
      - alertname: StonelogdArchiveBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "The archive is behind. Run stonelogd status."
      - { alertname: StonelogdArchiveDamaged, eval_time: 9m }
      - alertname: StonelogdArchiveDamaged
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "The archive has lost objects. Run stonelogd status."
      - { alertname: StonelogdOldTransaction, eval_time: 10m }
      - alertname: StonelogdOldTransaction
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "An open transaction holds back consumers. Run stonelogd status."
  # What runs out slowly. One alert covers all shared limits, and only the coordinator knows most of them.
  - interval: 1m
    input_series:
      - series: stonelogd_limit_used_ratio{limit="groups",instance="a"}
        values: 0.69+0x9 0.7+0x9 1+0x20
      - series: stonelogd_limit_refusing{limit="groups",instance="a"}
        values: 0+0x19 1+0x9 2+0x10
      - series: stonelogd_limit_used_ratio{limit="groups",instance="b"}
        values: 0+0x40
      - series: stonelogd_limit_refusing{limit="groups",instance="b"}
        values: 0+0x40
      - series: stonelogd_disk_used_ratio{instance="a"}
        values: 0.79+0x9 0.8+0x10
      - series: stonelogd_certificate_ends_soon{instance="a"}
        values: 0+0x9 1+0x10
      - series: stonelogd_clock_ahead_seconds{instance="a"}
        values: 0+0x9 -90+0x10
    alert_rule_test:
      - { alertname: StonelogdLimit, eval_time: 10m }
      - alertname: StonelogdLimit
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, limit: groups }
            exp_annotations:
              summary: "The limit groups is near. Run stonelogd status."
      - alertname: StonelogdLimit
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, limit: groups }
            exp_annotations:
              summary: "The limit groups refuses newcomers. Run stonelogd status."
      - alertname: StonelogdLimit
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: critical, limit: groups }
            exp_annotations:
              summary: "The limit groups refuses running programs. Run stonelogd status."
      - { alertname: StonelogdDiskFills, eval_time: 14m }
      - alertname: StonelogdDiskFills
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "The disk of a is 80 % full. Add space, or delete records."
      - { alertname: StonelogdCertificateEnds, eval_time: 14m }
      - alertname: StonelogdCertificateEnds
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "A certificate of a ends soon. Run stonelogd status."
      - { alertname: StonelogdClockWrong, eval_time: 14m }
      - alertname: StonelogdClockWrong
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "The clock of a disagrees with the other nodes. Check NTP."
