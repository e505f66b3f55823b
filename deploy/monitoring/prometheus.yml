# A Prometheus configuration for one member with TLS and tokens. See docs/operate/monitor.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: consortium
    scheme: https
    tls_config: {ca_file: api.crt}
    authorization: {credentials_file: prometheus.token}
    static_configs:
      - targets: ["ledger.alice.example:7200"]
