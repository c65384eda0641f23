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
      # The label `limit` names it. The alert is critical while running programs are refused.
      - alert: StonelogdLimit
        expr: >-
          max without (instance, pod) (stonelogd_limit_refusing)
          and max without (instance, pod) (stonelogd_limit_refusing > 0 or stonelogd_limit_used_ratio >= 0.7)
        for: 2m
        labels:
          severity: "{{ if eq $value 2.0 }}critical{{ else }}warning{{ end }}"
        annotations:
          summary: >-
            The limit {{ $labels.limit }}
            {{ if eq $value 0.0 }}is near{{ else if eq $value 1.0 }}refuses newcomers{{ else }}refuses running programs{{ end }}.
            Run stonelogd status.
      - alert: StonelogdDiskFills
        expr: stonelogd_disk_used_ratio >= 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is 80 % full. Add space, or delete records."
      - alert: StonelogdCertificateEnds
        expr: stonelogd_certificate_ends_soon == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} ends soon. Run stonelogd status."
      - alert: StonelogdClockWrong
        expr: stonelogd_clock_ahead_seconds != 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} disagrees with the other nodes. Check NTP."
