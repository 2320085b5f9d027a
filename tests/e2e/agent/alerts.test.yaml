# The input of `promtool test rules`.
rule_files: [../../../crates/chisme-cli/packaging/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      # A handover with one stale sample, then two leaders, and no leader.
      - { series: 'chisme_job_leading{election="e",instance="a"}', values: 1 1 0 0 1 1 0 0 0 1 stale }
      # The library reports NaN once a candidacy has ended.
      - { series: 'chisme_job_leading{election="e",instance="b"}', values: 0 1 1 1 1 1 0 0 0 NaN+0x90 }
    alert_rule_test:
      - { eval_time: 1m, alertname: ChismeTwoLeaders }
      - eval_time: 5m
        alertname: ChismeTwoLeaders
        exp_alerts:
          - exp_labels: { election: e, severity: critical }
            exp_annotations: { summary: "The job e has two leaders: count its candidates" }
      - { eval_time: 7m, alertname: ChismeNoLeader }
      - eval_time: 8m
        alertname: ChismeNoLeader
        exp_alerts: &no-leader
          - exp_labels: { election: e, severity: critical }
            exp_annotations: { summary: "The job e has no leader: see `chisme status`" }
      - { eval_time: 9m, alertname: ChismeNoLeader }
      # All candidates are gone.
      - { eval_time: 15m, alertname: ChismeNoLeader, exp_alerts: *no-leader }
      - { eval_time: 80m, alertname: ChismeNoLeader }
