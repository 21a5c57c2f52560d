# Rules for Prometheus. docs/operations/monitoring.md has the jobs that they need.
#
# A takeover moves the scheduler's metrics to another instance, with a gap. Aggregating them by service over the last
# 3 minutes keeps an alert pending or firing through it. No alert fires for the members of a cluster that an operator has stopped.
groups:
  - name: etcd
    rules:
      - alert: EtcdMemberDown
        expr: |
          min by (service) (last_over_time(etcd_scheduler_healthy_voters[3m]))
            < max by (service) (last_over_time(etcd_scheduler_members[3m]))
          unless on (service) max by (service) (last_over_time(etcd_scheduler_stopped[3m])) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service }} has only {{ $value }} healthy voters."
          description: Run `dcos-etcd status`. It names the next step.

      # The scheduler counts only if no member is reached.
      - alert: EtcdNoQuorum
        expr: |
          (
            max by (service) (etcd_server_has_leader)
            or max by (service) (etcd_scheduler_has_leader and etcd_scheduler_active == 1)
          ) == 0
          unless on (service) max by (service) (last_over_time(etcd_scheduler_stopped[3m])) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.service }} has no leader, and serves no clients."
          description: Bring back the hosts that `dcos-etcd status` names. Do not replace or reset a member.

      - alert: EtcdDatabaseFillsUp
        expr: max by (service, pod) (etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes) > 0.8
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The database of {{ $labels.pod }} has {{ $value | humanizePercentage }} of its quota."
          description: Run `dcos-etcd defragment`, delete keys, or raise etcd.quota.

      - alert: EtcdDiskSlow
        expr: histogram_quantile(0.99, sum by (service, pod, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "WAL fsyncs of {{ $labels.pod }} take up to {{ $value | humanizeDuration }}."
          description: Stop other work on that disk, or give members dedicated disks with node.disk_type.

      # A service that never had a backup has the time 0.
      - alert: EtcdNoNewBackup
        expr: |
          time() - max by (service) (last_over_time(etcd_scheduler_newest_backup_timestamp_seconds[3m])) > 2 * 86400
          unless on (service) max by (service) (last_over_time(etcd_scheduler_stopped[3m])) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service }} has no backup of the last two days."
          description: Run `dcos-etcd status` for the reason. With an empty backup.schedule, no backups are taken.

      - alert: EtcdBackupFailing
        expr: |
          max by (service, kind) (
            last_over_time(etcd_scheduler_backup_trouble{kind=~"failed|unreadable|late|requests_suspended"}[3m])
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Backups of {{ $labels.service }} are failing: {{ $labels.kind }}."
          description: Run `dcos-etcd status` for the reason.

      - alert: EtcdBackupNotVerified
        expr: |
          max by (service, kind) (
            last_over_time(etcd_scheduler_backup_trouble{kind=~"not_verified|continuous_not_verified|worse"}[3m])
          ) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A backup of {{ $labels.service }} may be unusable or lack data: {{ $labels.kind }}."
          description: Run `dcos-etcd status` for the reason.

      - alert: EtcdContinuousBackupBehind
        expr: max by (service) (last_over_time(etcd_scheduler_continuous_backup_lag_seconds[3m])) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service }} would lose the last {{ $value | humanizeDuration }} of writes with its members."
          description: Run `dcos-etcd status` for the reason.

      - alert: EtcdAlarm
        expr: max by (service, kind) (last_over_time(etcd_scheduler_alarm[3m])) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.service }} refuses writes: etcd has raised the alarm {{ $labels.kind }}."
          description: Run `dcos-etcd status` for the cause and the next step.

      # Serious faults, unless an alert of their own is pending or firing.
      - alert: EtcdAtRisk
        expr: |
          max by (service, reason) (last_over_time(etcd_scheduler_condition{
            category=~"waiting|health", severity="serious", reason!="data_differs"}[3m]))
          unless on (service, reason) (
            label_replace(ALERTS{alertname="EtcdNoQuorum"}, "reason", "no_quorum", "", "")
            or label_replace(ALERTS{alertname="EtcdAlarm", kind="NOSPACE"}, "reason", "no_space", "", "")
            or label_replace(ALERTS{alertname="EtcdAlarm", kind="CORRUPT"}, "reason", "corrupt_alarm", "", "")
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.service }} has a serious fault: {{ $labels.reason }}."
          description: Run `dcos-etcd status` for the cause and the next step.

      # Serious warnings of `status`, such as an expiring certificate, unless an alert of their own is pending or firing.
      - alert: EtcdSeriousWarning
        expr: |
          max by (service, reason) (last_over_time(etcd_scheduler_condition{category="notice", severity="serious"}[3m]))
          unless on (service, reason) (
            label_replace(ALERTS{alertname="EtcdCAUnusable"}, "reason", "ca_unusable", "", "")
            or label_replace(ALERTS{alertname="EtcdNoReadyStandby"}, "reason", "standby_not_ready", "", "")
            or label_replace(
              ALERTS{alertname=~"EtcdBackupFailing|EtcdBackupNotVerified|EtcdContinuousBackupBehind"},
              "reason", "backups_fail", "", "")
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service }} has a serious warning: {{ $labels.reason }}."
          description: Run `dcos-etcd status` for the cause and the remedy.

      - alert: EtcdNeedsAttention
        expr: |
          max by (service, reason) (last_over_time(etcd_scheduler_condition{
            category=~"waiting|health", severity="warning", reason!~"degraded|slow_disk"}[3m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service }} has a fault: {{ $labels.reason }}."
          description: Run `dcos-etcd status` for the cause and the next step.

      - alert: EtcdDataDiffers
        expr: max by (service, reason) (last_over_time(etcd_scheduler_condition{reason="data_differs"}[3m]))
        labels:
          severity: critical
        annotations:
          summary: "The members of {{ $labels.service }} have different data."
          description: Run `dcos-etcd status` to see which member differs.

      - alert: EtcdNoActiveScheduler
        expr: |
          group by (service) (up{job="etcd-scheduler"}) unless on (service) etcd_scheduler_active == 1
          or absent(up{job="etcd-scheduler"})
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ or $labels.service `etcd` }} has no active scheduler, so repairs and backups have stopped."
          description: Check the schedulers' logs, ZooKeeper, and the token of Prometheus.

      - alert: EtcdNoReadyStandby
        expr: |
          max by (service) (last_over_time(etcd_scheduler_ready_standbys[3m])) == 0
          and max by (service) (last_over_time(etcd_scheduler_standby_enabled[3m])) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service }} has no standby scheduler that can take over."
          description: Start a standby, or fix the problem that `dcos-etcd status` shows for it.

      - alert: EtcdCAUnusable
        expr: max by (service) (last_over_time(etcd_scheduler_ca_unusable[3m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The scheduler of {{ $labels.service }} cannot issue or renew certificates."
          description: Run `dcos-etcd status` for the reason. Check the CA encryption key.

      # Without metrics, the alerts above are silent. Prometheus keeps the outdated targets of a dead scheduler, so this
      # compares the number of scraped pods with node.count, or with 1 while that is unknown.
      - alert: EtcdNotScraped
        expr: |
          (
            sum by (service) (max by (service, pod) (up{job="etcd"}))
            or 0 * group by (service) (up{job="etcd-scheduler"})
          ) < (
            max by (service) (last_over_time(etcd_scheduler_members[3m]))
            or group by (service) (up{job=~"etcd|etcd-scheduler"})
          )
          unless on (service) max by (service) (last_over_time(etcd_scheduler_stopped[3m])) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus gets metrics from only {{ $value }} members of {{ $labels.service }}."
          description: A member is down, or the token or the certificate of Prometheus has expired.

      - alert: EtcdStandbyNotScraped
        expr: sum by (service) (up{job="etcd-scheduler"}) < 1 + max by (service) (etcd_scheduler_ready_standbys)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus gets no metrics from a ready standby scheduler of {{ $labels.service }}."
          description: List every scheduler in prometheus.yml, and check the standby's tokens and API certificate.
