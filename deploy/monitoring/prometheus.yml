# Sample Prometheus configuration; see docs/guides/monitoring.md. Paths are relative to this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["127.0.0.1:9093"]

scrape_configs:
  # One job for each cluster, with a name that begins with "assent".
  - job_name: assent
    static_configs:
      # List every node, not a load balancer: each node reports only its own metrics.
      - targets: ["10.0.0.1:7070", "10.0.0.2:7070", "10.0.0.3:7070"]
        labels:
          cluster: production

    # Without TLS and authentication, omit the rest.
    scheme: https
    tls_config:
      ca_file: ca.pem
    authorization:
      credentials_file: prometheus.token # API token of an identity with the role "read"
