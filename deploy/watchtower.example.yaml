# A larger example than what `watchtower init` writes, with the same files of secrets: docs/install.md.
cluster:
  name: prod
  # At least 128 bits: `openssl rand -hex 32`. Peers know each other by this secret.
  secret: ${file:watchtower.secret}
  # Three hosts that fail for different reasons: other zones, better other providers.
  peers:
    a: {raft: 10.0.1.10:7700, http: "http://10.0.1.10:8080", zone: eu-west-1a}
    b: {raft: 10.0.2.10:7700, http: "http://10.0.2.10:8080", zone: eu-west-1b}
    c: {raft: 10.9.0.10:7700, http: "http://10.9.0.10:8080", zone: hel1, provider: hetzner}

http:
  listen: 0.0.0.0:8080
  # Heartbeats come to /ping/KEY/nightly-backup; without a key none is accepted. `openssl rand -hex 16`
  ping_key: ${file:watchtower.ping-key}
  # Reading and changes need a token. `openssl rand -hex 32`
  tokens:
    admin: {scope: admin, token: "${file:watchtower.admin-token}"}
    prometheus: {scope: read, token: "${file:watchtower.prometheus-token}"}

storage:
  path: /var/lib/watchtower

allow:
  files: [secrets]

# The first channel gets the alerts of every service that names no other.
notify:
  chat: slack://${file:secrets/slack-tokens}
  mail: mailtos://alerts:${file:secrets/mail-password}@smtp.example.com/?from=alerts@example.com&to=ops@example.com

services:
  shop:
    url: https://shop.example.com/healthz
    interval: 10s
    expect: [status == 200, time < 2s]
    alert: [chat, mail]
  shop-certificate: tls://shop.example.com:443
  orders-db: tcp://db.example.com:5432
  www-dns: {dns: www.example.com, type: A}
  nightly-backup: {heartbeat: 24h, grace: 1h}
