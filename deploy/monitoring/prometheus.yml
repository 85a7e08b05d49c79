# A Prometheus that watches three machines, each with a node and a name server. Replace the
# addresses. The alerts and the dashboard need the two job names. See docs/monitoring.md.
global:
  # The alerts wait 15 s, which should span several scrapes.
  scrape_interval: 5s
  scrape_timeout: 4s
  evaluation_interval: 5s
  external_labels:
    # The base of the alerts' runbook links: the folder that holds the manual's `docs`.
    ledgermq_manual: file:///usr/share/doc/ledgermq/

rule_files:
  - alerts.yml
  # For dashboards and alerts on RocketMQ 5's metrics:
  # - rocketmq-names.yml

# If the servers require TLS, add to both jobs:
#   scheme: https
#   tls_config: { ca_file: /etc/prometheus/ledgermq-ca.pem }
scrape_configs:
  - job_name: ledgermq
    static_configs:
      - targets: ["10.0.0.1:5557", "10.0.0.2:5557", "10.0.0.3:5557"]
        labels: { cluster: prod }

  - job_name: ledgermq-namesrv
    static_configs:
      - targets: ["10.0.0.1:9878", "10.0.0.2:9878", "10.0.0.3:9878"]
        labels: { cluster: prod }
