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
  - interval: 1m
    input_series:
      - { series: 'chisme_problems{instance="a"}', values: 1 0 2+0x5 0 }
      - { series: 'chisme_ready{instance="a"}', values: 0 0 1 0+0x3 1 }
      # One instance fails and does not come up again. Later, the other one's host dies.
      - { series: 'chisme_local_services{service_name="db",status="failing",instance="a"}', values: 1 1 stale }
      - { series: 'chisme_local_services{service_name="db",status="starting",instance="a"}', values: _ _ 1+0x4 stale }
      - { series: 'chisme_local_services{service_name="db",status="running",instance="b"}', values: 1+0x8 stale }
      - { series: 'chisme_local_services{service_name="db",status="paused",instance="c"}', values: 1+0x8 stale }
    alert_rule_test:
      - { eval_time: 6m, alertname: ChismeProblem }
      - eval_time: 7m
        alertname: ChismeProblem
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations: { summary: "The agent a has a problem: see `chisme status`" }
      - { eval_time: 1m, alertname: ChismeNotReady }
      - eval_time: 6m
        alertname: ChismeNotReady
        exp_alerts:
          - exp_labels: { instance: a, severity: critical }
            exp_annotations: { summary: "The agent a is not ready: see `chisme status`" }
      - eval_time: 5m
        alertname: ChismeInstanceFailing
        exp_alerts:
          - exp_labels: { service_name: db, instance: a, severity: warning }
            exp_annotations: { summary: "db has crashed or does not pass its checks on a: see `chisme status`" }
      - { eval_time: 8m, alertname: ChismeServiceDown }
      - eval_time: 10m
        alertname: ChismeServiceDown
        exp_alerts:
          - exp_labels: { service_name: db, severity: critical }
            exp_annotations: { summary: "db has no running instance: see `chisme services`" }
      - { eval_time: 80m, alertname: ChismeServiceDown }
  - interval: 1m
    input_series:
      - { series: 'chisme_ready{instance="gone"}', values: 1 1 stale }
      - { series: 'chisme_ready{instance="rebooted"}', values: 1 1 stale _x5 1+0x400 }
      - { series: 'chisme_ready{instance="scaled",autoscaled="true"}', values: 1 1 stale }
      # A changed tag gives the same agent another series.
      - { series: 'chisme_ready{instance="moved",zone="a"}', values: 1 1 stale }
      - { series: 'chisme_ready{instance="moved",zone="b"}', values: _ _ 1+0x400 }
      - { series: 'chisme_maintenance{instance="rebooted"}', values: 0 1+0x400 }
    alert_rule_test:
      - { eval_time: 16m, alertname: ChismeAgentGone }
      - eval_time: 17m
        alertname: ChismeAgentGone
        exp_alerts:
          - exp_labels: { instance: gone, severity: warning }
            exp_annotations: { summary: "The agent gone has gone, and has not come back" }
      - { eval_time: 6h, alertname: ChismeLongMaintenance }
      - eval_time: 6h1m
        alertname: ChismeLongMaintenance
        exp_alerts:
          - exp_labels: { instance: rebooted, severity: warning }
            exp_annotations: { summary: "rebooted is still in maintenance: see `chisme status`" }
  - interval: 1m
    input_series:
      # All agents see the same bad hosts, and each host raises one alert.
      - { series: 'chisme_member_loss_ratio{member="web@c",instance="a"}', values: 0.7 stale 0.7+0x3 stale }
      - { series: 'chisme_member_loss_ratio{member="web@c",instance="b"}', values: _ _ 0.6+0x3 stale }
      - { series: 'chisme_member_returns{member="web@d",instance="a"}', values: _ 3 4 stale }
      - { series: 'chisme_member_returns{member="web@d",instance="b"}', values: _ 3 3 stale }
    alert_rule_test:
      - { eval_time: 3m, alertname: ChismeLossyHost }
      - eval_time: 4m
        alertname: ChismeLossyHost
        exp_alerts:
          - exp_labels: { member: web@c, severity: warning }
            exp_annotations:
              summary: "web@c loses many packets, as seen by 2 agents: check its cable, network card and switch port"
      - { eval_time: 6m, alertname: ChismeLossyHost }
      - eval_time: 2m
        alertname: ChismeFlappingHost
        exp_alerts:
          - exp_labels: { member: web@d, severity: warning }
            exp_annotations:
              summary: "web@d has been down and come back 4 times in a row: check its link, load and pauses"
      - { eval_time: 3m, alertname: ChismeFlappingHost }
