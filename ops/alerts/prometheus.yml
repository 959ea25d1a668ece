# Prometheus for a Holdfast cluster. Run it on a machine that is not a node. Copy this file and holdfast.rules.yml to
# /etc/prometheus, and change the lines that say `change`. Then run `promtool check config /etc/prometheus/prometheus.yml`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - holdfast.rules.yml

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["localhost:9093"]       # change: your Alertmanager, which pages for severity="critical"

scrape_configs:
  - job_name: holdfast                      # the rules need this name
    static_configs:
      # Add one such entry for each cluster.
      - labels:
          cluster: main
        targets:                            # change: where each node has its metrics.listen
          - mx1.holdfast.example:9400
          - mx2.holdfast.example:9400
          - mx3.holdfast.example:9400
