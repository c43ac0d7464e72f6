# Prometheus configuration for Trivium; see docs/guides/monitoring.md.
# For a TLS listener, uncomment scheme and tls_config, and give targets the names in their certificates.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # Node metrics. List every node. Without the login, those of tenants are left out.
  - job_name: trivium
    #https scheme: https
    #https tls_config: {ca_file: ca.pem}
    basic_auth:
      username: prometheus
      password_file: trivium-password
    static_configs:
      - targets: ["127.0.0.1:15672"]

  # Queues, exchanges and consumer groups. Each node returns those that it leads, so list
  # every node. The user needs the monitoring tag.
  - job_name: trivium-objects
    metrics_path: /metrics/per-object
    #https scheme: https
    #https tls_config: {ca_file: ca.pem}
    basic_auth:
      username: prometheus
      password_file: trivium-password
    static_configs:
      - targets: ["127.0.0.1:15672"]
