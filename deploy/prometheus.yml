# An example of what to add to prometheus.yml. The targets are the addresses in each role's key `http`,
# which must not be on loopback; name each node as its certificate does (`cairn status` shows these addresses).
# Namenodes and datanodes with a certificate serve HTTPS and ask for a user's certificate (docs/security.md);
# in a cluster without TLS, leave out `scheme` and `tls_config`.
rule_files: [alerts.yml]
scrape_configs:
  - job_name: cairn-namenode
    scheme: https
    tls_config: &cairn_tls
      ca_file: /etc/prometheus/cairn/ca.pem
      cert_file: /etc/prometheus/cairn/cert.pem
      key_file: /etc/prometheus/cairn/key.pem
    static_configs: [{ targets: ["nn1:7480", "nn2:7480", "nn3:7480"] }]
  - job_name: cairn-datanode
    scheme: https
    tls_config: *cairn_tls
    static_configs: [{ targets: ["dn1:7580", "dn2:7580", "dn3:7580"] }]
  - job_name: cairn-hdfs
    static_configs: [{ targets: ["gw1:9870"] }]
  - job_name: cairn-s3
    static_configs: [{ targets: ["gw1:9080"] }]
  # Only mounts that were given an address (`http` in section [mount]).
  - job_name: cairn-mount
    static_configs: [{ targets: ["web1:7680"] }]
  # The node exporter of the machine that runs backups with restic (docs/backup.md).
  - job_name: node
    static_configs: [{ targets: ["nn1:9100"] }]
