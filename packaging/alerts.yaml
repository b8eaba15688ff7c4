# Prometheus alerting rules, for any number of clusters. They expect the job name "kvorum". The rules of etcd-mixin need a job
# name that contains "etcd".
#
# Every member exports the health checks of the whole cluster, with their grace periods, as "kvorum status" shows them. The
# maximum across the members lasts through the restart of one. Alerts have the label cluster_name, and those of their targets.
groups:
  - name: kvorum
    rules:
      # 1 for each target, with the name of its cluster. A target that is down keeps the name that it had, and one whose cluster
      # is unknown is included without a name.
      - record: instance:kvorum_info:last
        expr: |
          group without (member, version) (kvorum_info{job="kvorum"})
            or ignoring (cluster_name) (instance:kvorum_info:last and ignoring (cluster_name) up{job="kvorum"})
            or ignoring (cluster_name) group without () (up{job="kvorum"})
      - record: cluster:kvorum_health_check_status:max
        expr: |
          max without (instance) (
            kvorum_health_check_status{job="kvorum"}
              * ignoring (check, cluster_name) group_left (cluster_name) instance:kvorum_info:last
          )

      - alert: KvorumHealthWarning
        # Includes critical, so that a check that alternates between the two is reported.
        expr: cluster:kvorum_health_check_status:max >= 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.cluster_name }}{{ . }}: {{ end }}The health check {{ $labels.check }} is failing"
          action: 'Run "kvorum status" for the cause. The manual explains what to do under health-checks#{{ $labels.check }}.'
      - alert: KvorumHealthCritical
        expr: cluster:kvorum_health_check_status:max == 3
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with $labels.cluster_name }}{{ . }}: {{ end }}The health check {{ $labels.check }} is critical: requests fail
            or are blocked
          action: 'Run "kvorum status" for the cause. The manual explains what to do under health-checks#{{ $labels.check }}.'

      # These two do not depend on a member that can evaluate the health checks.
      - alert: KvorumMemberDown
        # An arbiter has no client port. So the servers report whether it is online, and a target on its host is ignored,
        # unless that has a cluster_name: it is then a server which shares the host.
        expr: |
          (
            label_replace(
              instance:kvorum_info:last and ignoring (cluster_name) up{job="kvorum"} == 0,
              "peer_host", "$1", "instance", "(.*):[0-9]+"
            )
              unless ignoring (instance, member, member_role) kvorum_member_online{job="kvorum", member_role="arbiter"}
          )
          or
          max without (instance) (
            kvorum_member_online{job="kvorum", member_role="arbiter"}
              * ignoring (cluster_name, member, peer_host, member_role) group_left (cluster_name) instance:kvorum_info:last
          ) == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.cluster_name }}{{ . }}: {{ end }}{{ or $labels.instance $labels.member }} is down"
          action: Check its log with "journalctl -u kvorum".
      - alert: KvorumNoLeader
        expr: instance:kvorum_info:last and ignoring (cluster_name) etcd_server_has_leader{job="kvorum"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with $labels.cluster_name }}{{ . }}: {{ end }}{{ $labels.instance }} has no leader and cannot serve writes
          action: Start the missing members, or repair the network between them.
