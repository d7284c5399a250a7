global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: ringside
    static_configs:
      - targets: ["127.0.0.1:16101", "127.0.0.1:16102"] # the demo's
    # Beyond loopback, with the value of admin.metrics_token:
    # authorization: { credentials_file: /etc/prometheus/ringside-metrics-token }
