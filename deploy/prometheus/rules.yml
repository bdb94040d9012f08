# Alerts about watchtower itself, for a Prometheus on another host. One job is one cluster.
# Failing services are left out, because watchtower notifies of them.
# Shared state is read only from peers with a majority: that of a peer that is cut off is outdated.
groups:
  - name: watchtower
    rules:
      - alert: WatchtowerAbsent
        expr: absent(up{job=~"watchtower.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no watchtower to scrape."
          description: "Check the name and the targets of the scrape job."

      - alert: WatchtowerDown
        expr: max by (job) (up{job=~"watchtower.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No peer of {{ $labels.job }} answers."
          description: "Check the peers, the network, and the token of the scrape job."

      - alert: WatchtowerBlind
        expr: max by (job) (watchtower_has_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No peer of {{ $labels.job }} has a majority."
          description: "Start the missing peers, or restore the network between them."

      # A peer that Prometheus cannot reach may be the alerter.
      - alert: WatchtowerNobodyAlerts
        expr: sum by (job) (watchtower_is_alerter) == 0 and max by (job) (watchtower_has_quorum) == 1 unless on (job) up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has a majority but no alerter."
          description: "Check for drained peers and different configurations with `watchtower status`."

      - alert: WatchtowerUndelivered
        expr: max by (job, channel) (watchtower_notifications_undelivered and on (job, instance) watchtower_has_quorum == 1) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Alerts are not being delivered to {{ $labels.channel }}."
          description: "`watchtower notifications` shows the answers of the channel."

      - alert: WatchtowerDrillMissed
        expr: max by (job) (watchtower_drill_missed and on (job, instance) watchtower_has_quorum == 1) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A fire drill of {{ $labels.job }} was not confirmed."
          description: "Check the channels with `watchtower notify test`."

      - alert: WatchtowerChannelBroken
        expr: max by (job, channel) (watchtower_channel_trouble and on (job, instance) watchtower_has_quorum == 1) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Channel {{ $labels.channel }} rejects every message."
          description: "`watchtower channels` shows the reason."

      - alert: WatchtowerOutboxStuck
        expr: max by (job) (watchtower_outbox_oldest_seconds and on (job, instance) watchtower_has_quorum == 1) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A notification of {{ $labels.job }} has waited for more than five minutes."
          description: "`watchtower channels` shows queues and rate limits."

      - alert: WatchtowerPeerDown
        expr: up{job=~"watchtower.*"} == 0 and on (job) up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Peer {{ $labels.instance }} does not answer."
          description: "Start it before another peer fails."

      - alert: WatchtowerPeerWithoutVote
        expr: max by (job, peer) (watchtower_peer_eligible and on (job, instance) watchtower_has_quorum == 1) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The votes of peer {{ $labels.peer }} are not counted."
          description: "`watchtower status` shows the reason."

      - alert: WatchtowerPeerUnhealthy
        expr: watchtower_self_doubt == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Peer {{ $labels.instance }} is unhealthy, so its failed probes are not counted."
          description: "Its /readyz shows the reason."

      - alert: WatchtowerCrashLooping
        expr: changes(process_start_time_seconds{job=~"watchtower.*"}[15m]) > 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Peer {{ $labels.instance }} keeps restarting."
          description: "Read its log."

      - alert: WatchtowerDiskTrouble
        expr: watchtower_disk_trouble == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Peer {{ $labels.instance }} cannot write to its disk."
          description: "Free some space, or replace the disk."

      - alert: WatchtowerDiskSlow
        expr: watchtower_disk_sync_seconds >= 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of peer {{ $labels.instance }} is slow."
          description: "If a majority gets much slower, alerts are no longer confirmed. Check the storage."

      - alert: WatchtowerQuarantined
        expr: watchtower_quarantined == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Peer {{ $labels.instance }} may have lost data and does not vote."
          description: "Its /readyz shows what it waits for."

      - alert: WatchtowerProbesSkipped
        expr: rate(watchtower_probes_skipped_total[5m]) + rate(watchtower_probes_stale_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Peer {{ $labels.instance }} is too busy to run all probes."
          description: "`watchtower check` estimates the load."

      - alert: WatchtowerReloadRefused
        expr: watchtower_config_last_reload_successful == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Peer {{ $labels.instance }} refused its new configuration."
          description: "`watchtower doctor` shows the reason."

      - alert: WatchtowerConfigDrift
        expr: watchtower_config_hash_info{in_force="false"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Peer {{ $labels.instance }} runs another configuration than the cluster."
          description: "Copy the same file to all peers and reload them."

      - alert: WatchtowerErrorBudgetSpent
        expr: min by (job, service) (watchtower_slo_budget_left_ratio and on (job, instance) watchtower_has_quorum == 1) < 0
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.service }} has spent its error budget."
          description: "`watchtower uptime` shows its downtime."
