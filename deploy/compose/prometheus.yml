global:
  scrape_interval: 5s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: assent
    static_configs:
      - targets: ["n1:7070", "n2:7070", "n3:7070"]
        labels:
          cluster: compose
    scheme: https
    tls_config:
      ca_file: /keys/ca.pem
    authorization:
      credentials_file: /keys/token
