# Each case counts the minutes, from 0 to 30, in which each alert fires. An alert that is reset has fewer.
# The schedulers are the instances a and b. In a takeover, a dies at minute 7 and b is active from minute 8.
rule_files: [etcd-alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy pair and a takeover raise no alert
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 0x3 1x19}
      - {series: 'up{job="etcd-scheduler", service="s", instance="b"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 stale _x3 0x19}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="b"}', values: 0x7 1x22}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="b"}', values: _x8 1 1x21}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="b"}', values: _x8 0 1x21}
      - {series: 'etcd_scheduler_has_leader{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_has_leader{job="etcd-scheduler", service="s", instance="b"}', values: _x8 0 1x21}
      - {series: 'etcd_scheduler_standby_enabled{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_standby_enabled{job="etcd-scheduler", service="s", instance="b"}', values: _x8 1 1x21}
      - {series: 'etcd_scheduler_ready_standbys{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_ready_standbys{job="etcd-scheduler", service="s", instance="b"}', values: _x8 0 1x21}
      - {series: 'etcd_scheduler_ca_unusable{job="etcd-scheduler", service="s", instance="a"}', values: 0x6 stale}
      - {series: 'etcd_scheduler_ca_unusable{job="etcd-scheduler", service="s", instance="b"}', values: _x8 0 0x21}
      - {series: 'etcd_scheduler_alarm{job="etcd-scheduler", service="s", instance="a", kind="NOSPACE"}', values: 0x6 stale}
      - {series: 'etcd_scheduler_alarm{job="etcd-scheduler", service="s", instance="b", kind="NOSPACE"}', values: _x8 0 0x21}
      - {series: 'etcd_scheduler_continuous_backup_lag_seconds{job="etcd-scheduler", service="s", instance="a"}', values: 5x6 stale}
      - {series: 'etcd_scheduler_continuous_backup_lag_seconds{job="etcd-scheduler", service="s", instance="b"}', values: _x8 120 5x21}
      - {series: 'etcd_scheduler_newest_backup_timestamp_seconds{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_newest_backup_timestamp_seconds{job="etcd-scheduler", service="s", instance="b"}', values: _x8 1 1x21}
      - {series: 'etcd_server_has_leader{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 79x30}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 100x30}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", service="s", pod="etcd-0", instance="m0", le="0.1"}', values: 0+60x30}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", service="s", pod="etcd-0", instance="m0", le="1"}', values: 0+60x30}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", service="s", pod="etcd-0", instance="m0", le="+Inf"}', values: 0+60x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples: []

  - name: a stopped cluster raises no alert
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_stopped{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="a"}', values: 3x30}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="a"}', values: 0x30}
      - {series: 'etcd_scheduler_has_leader{job="etcd-scheduler", service="s", instance="a"}', values: 0x30}
      - {series: 'etcd_scheduler_newest_backup_timestamp_seconds{job="etcd-scheduler", service="s", instance="a"}', values: -999999x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 0x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples: []

  - name: outdated targets of a replaced and a scaled-in member raise no alert
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="a"}', values: 3x4 2x25}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="a"}', values: 3x4 1x4 2x20}
      - {series: 'up{job="etcd", service="s", pod="etcd-1", instance="m1"}', values: 1x4 0x25}
      - {series: 'up{job="etcd", service="s", pod="etcd-1", instance="new"}', values: _x10 1x20}
      - {series: 'up{job="etcd", service="s", pod="etcd-2", instance="m2"}', values: 1x4 0x25}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples: []

  - name: a single scheduler, a retried backup and harmless warnings raise no alert
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'etcd_scheduler_standby_enabled{job="etcd-scheduler", service="s", instance="a"}', values: 0x30}
      - {series: 'etcd_scheduler_ready_standbys{job="etcd-scheduler", service="s", instance="a"}', values: 0x30}
      - {series: 'etcd_scheduler_condition{job="etcd-scheduler", service="s", instance="a", reason="reconciling"}', values: 1x30}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="failed"}', values: 1x4 stale}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="store_changed"}', values: 1x30}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="not_deleted"}', values: 1x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples: []

  - name: a takeover neither resets nor duplicates alerts; the backup is two days older than minute 0
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 0x3 1x19}
      - {series: 'up{job="etcd-scheduler", service="s", instance="b"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 stale _x3 0x19}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="b"}', values: 0x7 1x22}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="b"}', values: _x8 1 1x21}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="a"}', values: 0x6 stale}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="b"}', values: _x8 0 0x21}
      - {series: 'etcd_scheduler_ca_unusable{job="etcd-scheduler", service="s", instance="a"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_ca_unusable{job="etcd-scheduler", service="s", instance="b"}', values: _x8 0 1x21}
      - {series: 'etcd_scheduler_alarm{job="etcd-scheduler", service="s", instance="a", kind="NOSPACE"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_alarm{job="etcd-scheduler", service="s", instance="b", kind="NOSPACE"}', values: _x8 0 1x21}
      - {series: 'etcd_scheduler_continuous_backup_lag_seconds{job="etcd-scheduler", service="s", instance="a"}', values: 90x6 stale}
      - {series: 'etcd_scheduler_continuous_backup_lag_seconds{job="etcd-scheduler", service="s", instance="b"}', values: _x8 0 90x21}
      - {series: 'etcd_scheduler_newest_backup_timestamp_seconds{job="etcd-scheduler", service="s", instance="a"}', values: -172801x6 stale}
      - {series: 'etcd_scheduler_newest_backup_timestamp_seconds{job="etcd-scheduler", service="s", instance="b"}', values: _x8 -172801 -172801x21}
      - {series: 'etcd_scheduler_condition{job="etcd-scheduler", service="s", instance="a", reason="data_differs"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_condition{job="etcd-scheduler", service="s", instance="b", reason="data_differs"}', values: _x8 1 1x21}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="failed"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="b", kind="failed"}', values: _x8 1 1x21}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="not_verified"}', values: 1x6 stale}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="b", kind="not_verified"}', values: _x8 1 1x21}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdMemberDown", severity="warning", service="s"}', value: 21}
          - {labels: '{alertname="EtcdCAUnusable", severity="critical", service="s"}', value: 26}
          - {labels: '{alertname="EtcdAlarm", severity="critical", service="s", kind="NOSPACE"}', value: 30}
          - {labels: '{alertname="EtcdContinuousBackupBehind", severity="warning", service="s"}', value: 26}
          - {labels: '{alertname="EtcdNoNewBackup", severity="warning", service="s"}', value: 21}
          - {labels: '{alertname="EtcdDataDiffers", severity="critical", service="s", reason="data_differs"}', value: 31}
          - {labels: '{alertname="EtcdBackupFailing", severity="warning", service="s", kind="failed"}', value: 21}
          - {labels: '{alertname="EtcdBackupNotVerified", severity="warning", service="s", kind="not_verified"}', value: 26}

  - name: faults alert by their severity
    interval: 1m
    input_series:
      - {series: 'etcd_scheduler_condition{service="s", reason="peer_link_down", severity="serious", category="waiting"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="agent_unreachable", severity="warning", category="waiting"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="launching", severity="info", category="waiting"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="no_tls", severity="serious", category="setup"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname, severity, reason) (ALERTS{reason!="", alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="EtcdAtRisk", severity="critical", reason="peer_link_down"}', value: 1}
          - {labels: '{alertname="EtcdNeedsAttention", severity="warning", reason="agent_unreachable"}', value: 1}

  - name: each serious condition outside the production check alerts, even without another metric
    interval: 1m
    input_series:
      - {series: 'etcd_scheduler_condition{service="s", reason="no_quorum", severity="serious", category="waiting"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="no_space", severity="serious", category="waiting"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="corrupt_alarm", severity="serious", category="health"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="ca_unusable", severity="serious", category="notice"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="standby_not_ready", severity="serious", category="notice"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="backups_fail", severity="serious", category="notice"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="api_certificate_expires", severity="serious", category="notice"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="credentials_unusable", severity="serious", category="notice"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="no_standby", severity="warning", category="notice"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname, reason) (ALERTS{reason!="", alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="EtcdAtRisk", reason="no_quorum"}', value: 1}
          - {labels: '{alertname="EtcdAtRisk", reason="no_space"}', value: 1}
          - {labels: '{alertname="EtcdAtRisk", reason="corrupt_alarm"}', value: 1}
          - {labels: '{alertname="EtcdSeriousWarning", reason="ca_unusable"}', value: 1}
          - {labels: '{alertname="EtcdSeriousWarning", reason="standby_not_ready"}', value: 1}
          - {labels: '{alertname="EtcdSeriousWarning", reason="backups_fail"}', value: 1}
          - {labels: '{alertname="EtcdSeriousWarning", reason="api_certificate_expires"}', value: 1}
          - {labels: '{alertname="EtcdSeriousWarning", reason="credentials_unusable"}', value: 1}

  - name: a serious condition with an alert of its own alerts once
    interval: 1m
    input_series:
      - {series: 'etcd_scheduler_condition{service="s", reason="no_quorum", severity="serious", category="waiting"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="no_space", severity="serious", category="waiting"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="corrupt_alarm", severity="serious", category="health"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="ca_unusable", severity="serious", category="notice"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="standby_not_ready", severity="serious", category="notice"}', values: 1x30}
      - {series: 'etcd_scheduler_condition{service="s", reason="backups_fail", severity="serious", category="notice"}', values: 1x30}
      - {series: 'etcd_server_has_leader{service="s"}', values: 0x30}
      - {series: 'etcd_scheduler_alarm{service="s", kind="NOSPACE"}', values: 1x30}
      - {series: 'etcd_scheduler_alarm{service="s", kind="CORRUPT"}', values: 1x30}
      - {series: 'etcd_scheduler_ca_unusable{service="s"}', values: 1x30}
      - {series: 'etcd_scheduler_standby_enabled{service="s"}', values: 1x30}
      - {series: 'etcd_scheduler_ready_standbys{service="s"}', values: 0x30}
      - {series: 'etcd_scheduler_backup_trouble{service="s", kind="failed"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS{service="s", alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdNoQuorum"}', value: 1}
          - {labels: '{alertname="EtcdAlarm"}', value: 2}
          - {labels: '{alertname="EtcdCAUnusable"}', value: 1}
          - {labels: '{alertname="EtcdNoReadyStandby"}', value: 1}
          - {labels: '{alertname="EtcdBackupFailing"}', value: 1}

  - name: the other kinds of backup trouble
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="unreadable"}', values: 1x30}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="late"}', values: 1x30}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="requests_suspended"}', values: 1x30}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="continuous_not_verified"}', values: 1x30}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="worse"}', values: 1x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdBackupFailing", severity="warning", service="s", kind="unreadable"}', value: 21}
          - {labels: '{alertname="EtcdBackupFailing", severity="warning", service="s", kind="late"}', value: 21}
          - {labels: '{alertname="EtcdBackupFailing", severity="warning", service="s", kind="requests_suspended"}', value: 21}
          - {labels: '{alertname="EtcdBackupNotVerified", severity="warning", service="s", kind="continuous_not_verified"}', value: 26}
          - {labels: '{alertname="EtcdBackupNotVerified", severity="warning", service="s", kind="worse"}', value: 26}

  - name: all schedulers are down, and another service has one
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 0x30}
      - {series: 'up{job="etcd-scheduler", service="s", instance="b"}', values: 0x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'etcd_scheduler_active{service="other"}', values: 1x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdNoActiveScheduler", severity="critical", service="s"}', value: 28}

  - name: no scheduler has the lock
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 0x30}
      - {series: 'up{job="etcd-scheduler", service="s", instance="b"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="b"}', values: 0x30}
      - {series: 'etcd_scheduler_has_leader{job="etcd-scheduler", service="s", instance="a"}', values: 0x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdNoActiveScheduler", severity="critical", service="s"}', value: 28}

  - name: the jobs are missing
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdNoActiveScheduler", severity="critical", job="etcd-scheduler"}', value: 28}

  - name: the standby is down
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'up{job="etcd-scheduler", service="s", instance="b"}', values: 0x30}
      - {series: 'etcd_scheduler_standby_enabled{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_ready_standbys{job="etcd-scheduler", service="s", instance="a"}', values: 0x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdNoReadyStandby", severity="warning", service="s"}', value: 21}

  - name: the standby is ready but not scraped
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'up{job="etcd-scheduler", service="s", instance="b"}', values: 0x30}
      - {series: 'etcd_scheduler_standby_enabled{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_ready_standbys{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdStandbyNotScraped", severity="warning", service="s"}', value: 21}

  - name: one member is not scraped, and another twice
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="a"}', values: 2x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="old"}', values: 1x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-1", instance="m1"}', values: 0x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdNotScraped", severity="warning", service="s"}', value: 21}

  - name: no member is discovered, and the scheduler sees no leader
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_has_leader{job="etcd-scheduler", service="s", instance="a"}', values: 0x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdNotScraped", severity="warning", service="s"}', value: 21}
          - {labels: '{alertname="EtcdNoQuorum", severity="critical", service="s"}', value: 30}

  - name: a member has no leader, a full database and a slow disk
    interval: 1m
    input_series:
      - {series: 'up{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x30}
      - {series: 'up{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 1x30}
      - {series: 'etcd_server_has_leader{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 0x30}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 81x30}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", service="s", pod="etcd-0", instance="m0"}', values: 100x30}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", service="s", pod="etcd-0", instance="m0", le="0.1"}', values: 0+0x30}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", service="s", pod="etcd-0", instance="m0", le="1"}', values: 0+60x30}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", service="s", pod="etcd-0", instance="m0", le="+Inf"}', values: 0+60x30}
    promql_expr_test:
      - expr: sum without (alertstate) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="EtcdNoQuorum", severity="critical", service="s"}', value: 30}
          - {labels: '{alertname="EtcdDatabaseFillsUp", severity="warning", service="s", pod="etcd-0"}', value: 30}
          - {labels: '{alertname="EtcdDiskSlow", severity="warning", service="s", pod="etcd-0"}', value: 20}
