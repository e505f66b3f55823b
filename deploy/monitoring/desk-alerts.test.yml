# Run with: promtool test rules desk-alerts.test.yml
rule_files: [desk-alerts.yml]

tests:
  - interval: 1m
    input_series:
      - series: up{job="consortium-desk", instance="alice:7300"}
        values: 0x9
      - series: consortium_desk_problem{instance="bob:7300", check="key"}
        values: 1x9
      - series: consortium_desk_problem{instance="bob:7300", check="lag"}
        values: 1x2 0x6
      - series: consortium_desk_mail_refused_addresses{instance="bob:7300"}
        values: 1x60
    alert_rule_test:
      - alertname: ConsortiumDeskNotResponding
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: consortium-desk, instance: "alice:7300", severity: critical}
            exp_annotations:
              summary: Prometheus cannot scrape the desk at alice:7300.
              runbook: docs/operate/desk.md#monitoring
      - alertname: ConsortiumDeskUnhealthy
        eval_time: 5m
        exp_alerts:
          - exp_labels: {instance: "bob:7300", check: key, severity: warning}
            exp_annotations:
              summary: The desk at bob:7300 fails its check of key.
              runbook: docs/operate/desk.md#monitoring
      - alertname: ConsortiumDeskMailRefused
        eval_time: 1h
        exp_alerts:
          - exp_labels: {instance: "bob:7300", severity: warning}
            exp_annotations:
              summary: Some people get no email from the desk at bob:7300.
              runbook: docs/operate/desk.md#email
