apiVersion: 1
providers:
  - name: Assent
    type: file
    options:
      path: /etc/grafana/dashboards
