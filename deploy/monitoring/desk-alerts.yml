# Prometheus alert rules for desks, which must be scraped under the job "consortium-desk".
groups:
  - name: consortium-desk
    rules:
      - alert: ConsortiumDeskNotResponding
        expr: up{job="consortium-desk"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape the desk at {{ $labels.instance }}.
          runbook: docs/operate/desk.md#monitoring

      - alert: ConsortiumDeskUnhealthy
        expr: consortium_desk_problem > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The desk at {{ $labels.instance }} fails its check of {{ $labels.check }}.
          runbook: docs/operate/desk.md#monitoring

      - alert: ConsortiumDeskMailRefused
        expr: consortium_desk_mail_refused_addresses > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Some people get no email from the desk at {{ $labels.instance }}.
          runbook: docs/operate/desk.md#email
