# The cluster shop. Every release must take the same hash from this file, whatever the variables hold.
cluster:
  name: shop
  secret: Vb7QzT2mK9xLr4NcW8yHs3JfPd6GuE5a
  without_quorum: {notify: ops}
  peers:
    a: {raft: "127.0.0.1:${RAFT_A}", http: "http://127.0.0.1:${HTTP_A}", zone: east}
    b: {raft: "127.0.0.1:${RAFT_B}", http: "http://127.0.0.1:${HTTP_B}", zone: west}
    c: {raft: "127.0.0.1:${RAFT_C}", http: "http://127.0.0.1:${HTTP_C}", zone: west, provider: other}

notify:
  chat: json://127.0.0.1:${HOOK}/chat
  boss: {url: "json://127.0.0.1:${HOOK}/boss", rate: {hour: 60}}
  ann: json://127.0.0.1:${HOOK}/ann
  bob: json://127.0.0.1:${HOOK}/bob
  customers: json://127.0.0.1:${HOOK}/customers
  ops: json://127.0.0.1:${HOOK}/ops
  batch: json://127.0.0.1:${HOOK}/batch

routes:
  - {match: {team: ops}, notify: ops, repeat: never}
  - {match: {team: batch}, notify: batch, repeat: never, group_by: [team], group_wait: 3s, group_interval: 30m}

escalation:
  oncall:
    - notify: chat
    - {after: 30m, notify: boss}

rotations:
  web: {people: [ann], every: monday 09:00, tz: Europe/Berlin}

defaults: {interval: 2s, timeout: 2s}

services:
  checkout: {url: "http://127.0.0.1:${SITE}/checkout", title: Checkout, labels: {team: shop}, slo: 99.9% over 30d}
  payments: {url: "http://127.0.0.1:${SITE}/payments", alert: oncall}
  invoices: {url: "http://127.0.0.1:${SITE}/invoices", alert: oncall}
  search: {url: "http://127.0.0.1:${SITE}/search", expect: status == 200}
  reports: {url: "http://127.0.0.1:${SITE}/reports", severity: warning}
  login: {url: "http://127.0.0.1:${SITE}/login", labels: {team: ops}}
  wiki: {url: "http://127.0.0.1:${SITE}/wiki", labels: {team: ops}, confirm: {peers: 2}}
  intranet: {url: "http://127.0.0.1:${SITE}/intranet", labels: {team: ops}, confirm: {peers: [east]}}
  nightly: {heartbeat: 1d, grace: 1h}
  export: {heartbeat: 1d, grace: 1h, labels: {team: data}}

components:
  cache: {needed_by: search, owner: Jane}

status_pages:
  public: {title: Example Shop, services: {checkout: Checkout, search: Search}, notify: customers}

prometheus:
  labels: [team]

chaos:
  cache-off:
    environment: staging
    action: POST http://127.0.0.1:${SITE}/cache/off
    restore: POST http://127.0.0.1:${SITE}/cache/on
    expect: search is up
    for: 4s

http:
  listen: ${LISTEN}
  ping_key: ping-me-0123456789abcdef
  route53: checkout
  tokens:
    ops: {scope: admin, token: admin-0123456789abcdef}

storage:
  path: ${DISK}

# Without worker processes, three peers start at half the cost.
probe: {workers: 0}
