# Input of `promtool test rules`. Each value of a series is one minute.
rule_files: [../../../packaging/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: backups fail for eight minutes, of which five are the grace period
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum", instance="a"}', values: 1+0x9}
      - {series: 'up{job="kvorum", instance="b"}', values: 1+0x9}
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
      - {series: 'up{job="kvorum", instance="b"}', values: 1+0x5}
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
      - {series: 'up{job="kvorum", site="1", instance="a"}', values: 1 1 0 1 1 1}
      - {series: 'up{job="kvorum", site="1", instance="b"}', values: 1 1 1 1 0 1}
      - {series: 'up{job="kvorum", site="2", instance="c"}', values: 1+0x5}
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
      - {series: 'up{job="kvorum", instance="a"}', values: 1+0x4}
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
      - {series: 'up{job="kvorum", instance="b"}', values: 1+0x3}
      - {series: 'etcd_server_has_leader{job="kvorum", instance="b"}', values: 0+0x3}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="KvorumMemberDown", instance="a"}', value: 1}
          - {labels: '{alertname="KvorumNoLeader", instance="b"}', value: 1}

  - name: clusters are told apart by their names, also through an upgrade
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum", instance="a:2379"}', values: 1+0x4}
      - {series: 'up{job="kvorum", instance="b:2379"}', values: 1+0x4}
      - {series: 'kvorum_info{job="kvorum", instance="a:2379", cluster_name="north", member="kv1", version="1"}', values: 1 1}
      - {series: 'kvorum_info{job="kvorum", instance="a:2379", cluster_name="north", member="kv1", version="2"}', values: _ _ 1 1 1}
      - {series: 'kvorum_info{job="kvorum", instance="b:2379", cluster_name="south", member="kv1", version="1"}', values: 1+0x4}
      - {series: 'kvorum_health_check_status{job="kvorum", instance="a:2379", check="quota"}', values: 2+0x4}
      - {series: 'kvorum_health_check_status{job="kvorum", instance="b:2379", check="quota"}', values: 0+0x4}
    alert_rule_test:
      - alertname: KvorumHealthWarning
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: kvorum, cluster_name: north, check: quota, severity: warning}
            exp_annotations:
              summary: "north: The health check quota is failing"
              action: Run "kvorum status" for the cause. The manual explains what to do under health-checks#quota.

  - name: an arbiter that is a target is down only when the servers say so
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum", instance="a:2379"}', values: 1+0x9}
      - {series: 'up{job="kvorum", instance="b:2379"}', values: 1+0x9}
      - {series: 'up{job="kvorum", instance="[fd00::3]:2379"}', values: 0+0x9}
      - {series: 'kvorum_info{job="kvorum", instance="a:2379", cluster_name="north", member="kv1", version="1"}', values: 1+0x9}
      - {series: 'kvorum_info{job="kvorum", instance="b:2379", cluster_name="north", member="kv2", version="1"}', values: 1+0x9}
      - series: 'kvorum_member_online{job="kvorum", instance="a:2379", member="kv3", peer_host="[fd00::3]", member_role="arbiter"}'
        values: 1+0x5 0+0x3
      # This server's link to the arbiter is broken all the time.
      - series: 'kvorum_member_online{job="kvorum", instance="b:2379", member="kv3", peer_host="[fd00::3]", member_role="arbiter"}'
        values: 0+0x9
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS[1h])', eval_time: 5m, exp_samples: []}
    alert_rule_test:
      - alertname: KvorumMemberDown
        eval_time: 9m
        exp_alerts:
          - exp_labels: {job: kvorum, cluster_name: north, member: kv3, peer_host: "[fd00::3]", member_role: arbiter, severity: warning}
            exp_annotations: {summary: "north: kv3 is down", action: Check its log with "journalctl -u kvorum".}

  - name: a site that is lost keeps its name, until its target is removed
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum", instance="a:2379"}', values: 1 0+0x59 stale}
      - {series: 'kvorum_info{job="kvorum", instance="a:2379", cluster_name="north", member="kv1", version="1"}', values: 1 stale}
    promql_expr_test:
      - {expr: 'ALERTS or instance:kvorum_info:last', eval_time: 62m, exp_samples: []}
    alert_rule_test:
      - alertname: KvorumMemberDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: kvorum, cluster_name: north, instance: "a:2379", peer_host: a, severity: warning}
            exp_annotations: {summary: "north: a:2379 is down", action: Check its log with "journalctl -u kvorum".}

  - name: a server is down although its host also has the arbiter of another site
    interval: 1m
    input_series:
      - {series: 'up{job="kvorum", instance="a:2379"}', values: 1+0x4}
      - {series: 'up{job="kvorum", instance="b:2379"}', values: 1 0+0x3}
      - {series: 'kvorum_info{job="kvorum", instance="b:2379", cluster_name="south", member="kv1", version="1"}', values: 1 stale}
      - {series: 'kvorum_member_online{job="kvorum", instance="a:2379", member="kv3", peer_host="b", member_role="arbiter"}', values: 1+0x4}
    promql_expr_test:
      - expr: count by (cluster_name, instance) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: [{labels: '{cluster_name="south", instance="b:2379"}', value: 1}]
