# Prometheus alerting rules. They expect the job name "kvorum". The rules of etcd-mixin need a job name that contains "etcd".
#
# Every member exports the health checks of the whole cluster, with their grace periods, as "kvorum status" shows them. The
# maximum across the members lasts through the restart of one. Give the targets of each cluster a label of their own.
groups:
  - name: kvorum
    rules:
      - alert: KvorumHealthWarning
        # Includes critical, so that a check that alternates between the two is reported.
        expr: max without (instance) (kvorum_health_check_status{job="kvorum"}) >= 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The health check {{ $labels.check }} is failing"
          action: 'Run "kvorum status" for the cause. The manual explains what to do under health-checks#{{ $labels.check }}.'
      - alert: KvorumHealthCritical
        expr: max without (instance) (kvorum_health_check_status{job="kvorum"}) == 3
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The health check {{ $labels.check }} is critical: requests fail or are blocked"
          action: 'Run "kvorum status" for the cause. The manual explains what to do under health-checks#{{ $labels.check }}.'

      # These two do not depend on a member that can evaluate the health checks.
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
