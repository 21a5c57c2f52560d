# `run` records each query of the dashboard as the metric `panel`. A panel without a sample shows "unknown", and -1
# shows "no backup" or "no TLS".
rule_files: [panels.json]
evaluation_interval: 1m
tests:
  - name: without an active scheduler, everything is unknown
    interval: 1m
    input_series:
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 0x5}
      - {series: 'etcd_scheduler_has_leader{job="etcd-scheduler", service="s", instance="a"}', values: 1x5}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="a"}', values: 3x5}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="a"}', values: 3x5}
      - {series: 'etcd_scheduler_newest_backup_timestamp_seconds{job="etcd-scheduler", service="s", instance="a"}', values: 0x5}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="b"}', values: 0x5}
    promql_expr_test:
      - expr: panel
        eval_time: 5m
        exp_samples: []

  - name: the active scheduler reports no backup, no TLS and nothing waiting
    interval: 1m
    input_series:
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x5}
      - {series: 'etcd_scheduler_has_leader{job="etcd-scheduler", service="s", instance="a"}', values: 1x5}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="a"}', values: 3x5}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="a"}', values: 3x5}
      - {series: 'etcd_scheduler_newest_backup_timestamp_seconds{job="etcd-scheduler", service="s", instance="a"}', values: 0x5}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="b"}', values: 0x5}
    promql_expr_test:
      - expr: panel
        eval_time: 5m
        exp_samples:
          - {labels: 'panel{title="Quorum", query="A"}', value: 1}
          - {labels: 'panel{title="Healthy voters", query="A"}', value: 3}
          - {labels: 'panel{title="Failure tolerance", query="A"}', value: 1}
          - {labels: 'panel{title="Voters", query="A"}', value: 3}
          - {labels: 'panel{title="Voters", query="B"}', value: 3}
          - {labels: 'panel{title="Age of the newest backup", query="A"}', value: -1}
          - {labels: 'panel{title="Days until certificate expiry", query="A"}', value: -1}
          - {labels: 'panel{title="What the scheduler waits for", query="A", reason="nothing waits"}', value: 0}

  - name: a scheduler without the lock does not count
    interval: 1m
    input_series:
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 0x5}
      - {series: 'etcd_scheduler_has_leader{job="etcd-scheduler", service="s", instance="a"}', values: 1x5}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="a"}', values: 5x5}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="a"}', values: 5x5}
      - {series: 'etcd_scheduler_newest_backup_timestamp_seconds{job="etcd-scheduler", service="s", instance="a"}', values: 200x5}
      - {series: 'etcd_scheduler_certificate_valid_days{job="etcd-scheduler", service="s", instance="a", pod="etcd-0"}', values: 10x5}
      - {series: 'etcd_scheduler_waiting{job="etcd-scheduler", service="s", instance="a", reason="reconciling"}', values: 2x5}
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="b"}', values: 1x5}
      - {series: 'etcd_scheduler_has_leader{job="etcd-scheduler", service="s", instance="b"}', values: 0x5}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="b"}', values: 1x5}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="b"}', values: 3x5}
      - {series: 'etcd_scheduler_newest_backup_timestamp_seconds{job="etcd-scheduler", service="s", instance="b"}', values: 100x5}
      - {series: 'etcd_scheduler_certificate_valid_days{job="etcd-scheduler", service="s", instance="b", pod="etcd-0"}', values: 90x5}
      - {series: 'etcd_scheduler_waiting{job="etcd-scheduler", service="s", instance="b", reason="reconciling"}', values: 1x5}
    promql_expr_test:
      - expr: panel
        eval_time: 5m
        exp_samples:
          - {labels: 'panel{title="Quorum", query="A"}', value: 0}
          - {labels: 'panel{title="Healthy voters", query="A"}', value: 1}
          - {labels: 'panel{title="Failure tolerance", query="A"}', value: 0}
          - {labels: 'panel{title="Voters", query="A"}', value: 1}
          - {labels: 'panel{title="Voters", query="B"}', value: 3}
          - {labels: 'panel{title="Age of the newest backup", query="A"}', value: 200}
          - {labels: 'panel{title="Days until certificate expiry", query="A"}', value: 90}
          - {labels: 'panel{title="What the scheduler waits for", query="A", reason="reconciling"}', value: 1}

  - name: with an unreadable store and unreachable members, backups and TLS are unknown
    interval: 1m
    input_series:
      - {series: 'etcd_scheduler_active{job="etcd-scheduler", service="s", instance="a"}', values: 1x5}
      - {series: 'etcd_scheduler_has_leader{job="etcd-scheduler", service="s", instance="a"}', values: 0x5}
      - {series: 'etcd_scheduler_healthy_voters{job="etcd-scheduler", service="s", instance="a"}', values: 0x5}
      - {series: 'etcd_scheduler_members{job="etcd-scheduler", service="s", instance="a"}', values: 3x5}
      - {series: 'etcd_scheduler_newest_backup_timestamp_seconds{job="etcd-scheduler", service="s", instance="a"}', values: 0x5}
      - {series: 'etcd_scheduler_backup_trouble{job="etcd-scheduler", service="s", instance="a", kind="unreadable"}', values: 1x5}
    promql_expr_test:
      - expr: panel
        eval_time: 5m
        exp_samples:
          - {labels: 'panel{title="Quorum", query="A"}', value: 0}
          - {labels: 'panel{title="Healthy voters", query="A"}', value: 0}
          - {labels: 'panel{title="Failure tolerance", query="A"}', value: 0}
          - {labels: 'panel{title="Voters", query="A"}', value: 0}
          - {labels: 'panel{title="Voters", query="B"}', value: 3}
          - {labels: 'panel{title="What the scheduler waits for", query="A", reason="nothing waits"}', value: 0}
