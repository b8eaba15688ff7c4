# Input of `promtool test rules`. Each value of a series is one minute.
rule_files: [../../../packaging/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: backups fail for eight minutes, of which five are the grace period
    interval: 1m
    input_series:
      - {series: 'kvorum_health_check_status{job="kvorum", instance="a", check="stale-backups"}', values: 0 -1 -1 -1 -1 -1 2 2 2 0}
      - {series: 'kvorum_health_check_status{job="kvorum", instance="b", check="stale-backups"}', values: 0 -1 -1 -1 -1 -1 2 2 2 0}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 5m, exp_samples: []}
      - {expr: ALERTS, eval_time: 9m, exp_samples: []}
    alert_rule_test:
      - alertname: KvorumHealthWarning
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: kvorum, check: stale-backups, severity: warning}
            exp_annotations:
              summary: The health check stale-backups is failing
              action: Run "kvorum status" for the cause. The manual explains what to do under health-checks#stale-backups.
      - {alertname: KvorumHealthCritical, eval_time: 7m, exp_alerts: []}

  - name: the leader reboots, and does not know of a backup yet
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum", instance="a"}', values: 1 0 1 1 1 1}
      - {series: 'etcd_server_has_leader{job="kvorum", instance="a"}', values: 1 stale 0 1 1 1}
      - {series: 'kvorum_backup_last_verified_timestamp_seconds{job="kvorum", instance="a"}', values: 1 stale -200000x3}
      - {series: 'kvorum_health_check_status{job="kvorum", instance="a", check="stale-backups"}', values: 0 stale -1 -1 0 0}
      - {series: 'kvorum_health_check_status{job="kvorum", instance="b", check="member-down"}', values: 0 2 1 0 0 0}
      - {series: 'kvorum_health_check_status{job="kvorum", instance="b", check="no-notifications"}', values: 1+0x5}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 5m, exp_samples: []}

  - name: a warning lasts while the members restart in turn, and concerns only its own cluster
    interval: 1m
    input_series:
      - {series: 'kvorum_health_check_status{job="kvorum", site="1", instance="a", check="quota"}', values: 2 2 stale -1 2 2}
      - {series: 'kvorum_health_check_status{job="kvorum", site="1", instance="b", check="quota"}', values: 2 2 2 2 stale -1}
      - {series: 'kvorum_health_check_status{job="kvorum", site="2", instance="c", check="quota"}', values: 0+0x5}
    promql_expr_test:
      - expr: sum by (site) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 5m
        exp_samples: [{labels: '{site="1"}', value: 5}]

  - name: a check alternates between warning and critical, and then stays critical
    interval: 1m
    input_series:
      - {series: 'kvorum_health_check_status{job="kvorum", instance="a", check="slow-disk"}', values: 2 3 2 3 3}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="KvorumHealthWarning"}', value: 1}]
      - expr: count by (check) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 4m
        exp_samples: [{labels: '{check="slow-disk"}', value: 1}]

  - name: one member is dead, and the other has no leader
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum", instance="a"}', values: 0+0x3}
      - {series: 'etcd_server_has_leader{job="kvorum", instance="b"}', values: 0+0x3}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="KvorumMemberDown", instance="a"}', value: 1}
          - {labels: '{alertname="KvorumNoLeader", instance="b"}', value: 1}
