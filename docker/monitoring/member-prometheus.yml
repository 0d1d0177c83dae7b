# Prometheus for a member's own nodes, followers and gateways; see docs/member-monitoring.md.
# Replace the targets. Paths are relative to this file. Run it outside the site: what is off cannot alert.
global:
  scrape_interval: 10s
  evaluation_interval: 10s
rule_files: [member-rules.yml]
alerting:
  alertmanagers:
    - static_configs:
        - targets: ["localhost:9093"]
scrape_configs:
  - job_name: axolotl-node
    scheme: https
    tls_config: {ca_file: ca.pem}
    authorization: {credentials_file: read_token}
    static_configs:
      - targets: ["10.0.0.4:8080", "10.0.0.5:8080"]
  - job_name: axolotl-gateway
    scheme: https
    tls_config: {ca_file: ca.pem}
    authorization: {credentials_file: read_token}
    static_configs:
      - targets: ["10.0.0.4:8545", "10.0.0.5:8545"]
