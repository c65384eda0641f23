# Alerts for Prometheus. They expect the job `stonelogd`: see docs/server/MONITORING.md.
groups:
  - name: stonelogd
    rules:
      # Each node reports the lag of the whole cluster, so a plain sum would be too high.
      - record: group_topic:stonelogd_group_lag_records:sum
        expr: sum without (partition) (max without (instance, pod) (stonelogd_group_lag_records))
      - alert: StonelogdGroupFallsBehind
        expr: >-
          group_topic:stonelogd_group_lag_records:sum > 1000
          and delta(group_topic:stonelogd_group_lag_records:sum[10m]) >= 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }} does not catch up on {{ $labels.topic }}."
      - alert: StonelogdNodeDown
        expr: up{job="stonelogd"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer. Start it."
      - alert: StonelogdUnhealthy
        expr: stonelogd_healthy == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} takes no records. Run stonelogd status."
      - alert: StonelogdDiskFull
        expr: stonelog_cluster_disk_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a full disk. Add space, or delete records."
      - alert: StonelogdPeerDown
        expr: stonelog_cluster_nodes_down > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reach another node. Run stonelogd status."
      - alert: StonelogdPartitionsUnhealthy
        expr: stonelogd_unhealthy_partitions > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has partitions in trouble. Run stonelogd status."
      - alert: StonelogdArchiveBehind
        expr: min without (instance, pod) (stonelogd_archive_lag_seconds) > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The archive is behind. Run stonelogd status."
      - alert: StonelogdArchiveDamaged
        expr: max without (instance, pod) (stonelogd_archive_damaged) > 0
        labels: { severity: critical }
        annotations:
          summary: "The archive has lost objects. Run stonelogd status."
      - alert: StonelogdOldTransaction
        expr: max without (instance, pod) (stonelogd_oldest_transaction_seconds) > 900
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "An open transaction holds back consumers. Run stonelogd status."
