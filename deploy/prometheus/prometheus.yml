# Scrapes every peer of one cluster. For another cluster, add a job whose name also starts with "watchtower".
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [rules.yml]

scrape_configs:
  - job_name: watchtower
    static_configs:
      - targets: [a.example.com:8080, b.example.com:8080, c.example.com:8080]
    # A token of scope read, such as the file watchtower.prometheus-token that `watchtower init` writes.
    authorization: {credentials_file: /etc/prometheus/watchtower-token}

    # In probe results, `instance` is the probed address, as with blackbox_exporter.
    honor_labels: true
    # So another label must name the peer, or the results of all peers would overwrite one another.
    relabel_configs:
      - {source_labels: [__address__], target_label: vantage}
