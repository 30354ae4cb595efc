# A Prometheus configuration for one DistriFS cluster. See docs/MONITORING.md.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job per cluster, with all its processes. The name must begin with "distrifs".
  - job_name: distrifs
    static_configs:
      - targets: ["10.0.0.1:9430", "10.0.0.2:9430", "10.0.0.3:9430"] # masters
      - targets: ["10.0.0.1:9431", "10.0.0.2:9431", "10.0.0.3:9431"] # chunkservers
      - targets: ["10.0.0.4:9432"] # mounts
