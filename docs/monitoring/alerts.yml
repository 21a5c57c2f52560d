# Rules for Prometheus. docs/operations/monitoring.md has the jobs that they need.
groups:
  - name: etcd
    rules:
      - alert: EtcdMemberDown
        expr: etcd_scheduler_healthy_voters < etcd_scheduler_members
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service }} has only {{ $value }} healthy voters."
          description: Run `dcos-etcd status`. It names the next step.

      # The scheduler counts only if no member is reached.
      - alert: EtcdNoQuorum
        expr: (max by (service) (etcd_server_has_leader) or max by (service) (etcd_scheduler_has_leader)) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.service }} has no leader, and serves no clients."
          description: Bring back the hosts that `dcos-etcd status` names. Do not replace or reset a member.

      - alert: EtcdDatabaseFillsUp
        expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The database of {{ $labels.pod }} has {{ $value | humanizePercentage }} of its quota."
          description: Run `dcos-etcd defragment`, delete keys, or raise etcd.quota.

      - alert: EtcdDiskSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "WAL fsyncs of {{ $labels.pod }} take up to {{ $value | humanizeDuration }}."
          description: Stop other work on that disk, or give members dedicated disks with node.disk_type.

      # A service that never had a backup has the time 0.
      - alert: EtcdNoNewBackup
        expr: time() - etcd_scheduler_newest_backup_timestamp_seconds > 2 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service }} has no backup of the last two days."
          description: Run `dcos-etcd status` for the reason. Without backup.schedule, no backups are taken.

      - alert: EtcdContinuousBackupBehind
        expr: etcd_scheduler_continuous_backup_lag_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service }} would lose the last {{ $value | humanizeDuration }} of writes with its members."
          description: Run `dcos-etcd status` for the reason.

      - alert: EtcdAlarm
        expr: etcd_scheduler_alarm > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.service }} refuses writes: etcd has raised the alarm {{ $labels.kind }}."
          description: Run `dcos-etcd status` for the cause and the next step.

      - alert: EtcdDataDiffers
        expr: etcd_scheduler_waiting{reason="data_differs"} > 0
        labels:
          severity: critical
        annotations:
          summary: "The members of {{ $labels.service }} have different data."
          description: Run `dcos-etcd status` to see which member differs.

      # Without metrics, the alerts above are silent.
      - alert: EtcdNotScraped
        expr: up{job=~"etcd|etcd-scheduler"} == 0 or absent(up{job="etcd"})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Prometheus gets no metrics from {{ or $labels.instance "any member" }}.'
          description: The process is down, or the token or the certificate of Prometheus has expired.
