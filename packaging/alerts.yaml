# Prometheus alerting rules: the essential ones, and those for metrics that etcd lacks.
# They expect the job name "kvorum". The rules of etcd-mixin need a job name that contains "etcd".
groups:
  - name: kvorum
    rules:
      - alert: KvorumMemberDown
        expr: up{job="kvorum"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down"
          action: Check its log with "journalctl -u kvorum".
      - alert: KvorumNoLeader
        expr: etcd_server_has_leader{job="kvorum"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader and cannot serve writes"
          action: Start the missing members, or repair the network between them.
      - alert: KvorumDiskFull
        expr: kvorum_disk_full{job="kvorum"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, so writes are rejected"
          action: Free disk space. Writes resume automatically.
      - alert: KvorumQuota
        expr: kvorum_quota_warning{job="kvorum"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 80% of its quota"
          action: Compact old revisions, delete keys, or raise quota-backend-bytes.
      - alert: KvorumLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="kvorum"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "Frequent leader changes"
          action: Look for a slow disk or network. "kvorum status" and the console show the reasons.
      - alert: KvorumOldBackup
        expr: time() - max(kvorum_backup_last_verified_timestamp_seconds{job="kvorum"}) > 180000
        labels: {severity: warning}
        annotations:
          summary: "No backup has been verified for two days"
          action: Run "kvorum status", which shows the last error.
      - alert: KvorumCertificateExpires
        expr: kvorum_certificate_expiry_timestamp_seconds{job="kvorum"} - time() < 5 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in less than 5 days"
          action: Automatic renewal failed. Check the member's log.
      - alert: KvorumClientCertificateExpires
        expr: min by (user) (kvorum_client_certificate_expiry_timestamp_seconds{job="kvorum"}) - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A client certificate of user {{ $labels.user }} expires in less than 14 days"
          action: Run "kvorum app renew" on the client's host, or issue new files and restart the client.
      - alert: KvorumWrongClock
        expr: abs(kvorum_clock_offset_seconds{job="kvorum"}) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the cluster time"
          action: Enable NTP on that host.
      - alert: KvorumSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="kvorum"}[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "WAL fsync latency (p99) of {{ $labels.instance }} exceeds 100 ms"
          action: Use a dedicated SSD, or check which other processes write to the disk.
