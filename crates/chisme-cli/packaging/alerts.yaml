# Prometheus alerting rules for leader elections. If one Prometheus scrapes several clusters, add
# the label that tells them apart to each `by` and `on`.
groups:
  - name: chisme
    rules:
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
