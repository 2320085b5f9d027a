# Prometheus alerting rules for agents, services and leader elections. If one Prometheus scrapes
# several clusters, add the label that tells them apart to each `by` and `on`.
groups:
  - name: chisme
    rules:
      - alert: ChismeProblem
        expr: chisme_problems > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The agent {{ $labels.instance }} has a problem: see `chisme status`"
      - alert: ChismeNotReady
        expr: chisme_ready == 0
        # Longer than the 90 s for which a restarted agent may wait for its peers.
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "The agent {{ $labels.instance }} is not ready: see `chisme status`"
      # An agent that has left is no target any more, so `up == 0` misses a host that does not come
      # back from a reboot. Give hosts that come and go the label autoscaled="true".
      - alert: ChismeAgentGone
        expr: >
          max by (job, instance) (max_over_time(chisme_ready{autoscaled!="true"}[1d]))
          unless on (job, instance) chisme_ready
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The agent {{ $labels.instance }} has gone, and has not come back"
      - alert: ChismeLongMaintenance
        expr: chisme_maintenance == 1
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is still in maintenance: see `chisme status`"
      # The value is the number of agents that say so. If it is 1, look at that agent's host too.
      - alert: ChismeLossyHost
        expr: count by (member) (chisme_member_loss_ratio)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} loses many packets, as seen by {{ $value }} agents: check its cable, network card and switch port"
      - alert: ChismeFlappingHost
        expr: max by (member) (chisme_member_returns)
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.member }} has been down and come back {{ $value }} times in a row: check its link, load and pauses"
      # A service that does not come up after a reboot stays `starting`.
      - alert: ChismeInstanceFailing
        expr: sum without (status) (chisme_local_services{status=~"failing|starting"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.service_name }} has crashed or does not pass its checks on {{ $labels.instance }}: see `chisme status`"
      # The range keeps the alert firing for an hour after the last instance has disappeared.
      - alert: ChismeServiceDown
        expr: >
          max by (service_name) (max_over_time(chisme_local_services[1h]))
          unless on (service_name) chisme_local_services{status=~"running|warning"}
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.service_name }} has no running instance: see `chisme services`"
      # The range keeps the alert firing for an hour after the last candidate has disappeared.
      - alert: ChismeNoLeader
        expr: >
          max by (election) (max_over_time(chisme_job_leading[1h])) >= 0
          unless on (election) chisme_job_leading == 1
        # Longer than a failover with the longest lease.
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The job {{ $labels.election }} has no leader: see `chisme status`"
      - alert: ChismeTwoLeaders
        expr: count by (election) (chisme_job_leading == 1) > 1
        # Keep this at least as long as the scrape interval. After a handover, Prometheus still has
        # the old leader's last sample.
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The job {{ $labels.election }} has two leaders: count its candidates"
