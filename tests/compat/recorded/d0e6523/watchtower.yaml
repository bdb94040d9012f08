# The cluster shop. Every release must take the same hash from this file, whatever the variables hold.
cluster:
  name: shop
  secret: Vb7QzT2mK9xLr4NcW8yHs3JfPd6GuE5a
  peers:
    a: {raft: "127.0.0.1:${RAFT_A}", http: "http://127.0.0.1:${HTTP_A}", zone: east}
    b: {raft: "127.0.0.1:${RAFT_B}", http: "http://127.0.0.1:${HTTP_B}", zone: west}
    c: {raft: "127.0.0.1:${RAFT_C}", http: "http://127.0.0.1:${HTTP_C}", zone: west, provider: other}

notify:
  chat: json://127.0.0.1:${HOOK}/chat
  boss: {url: "json://127.0.0.1:${HOOK}/boss", rate: {hour: 60}}

escalation:
  oncall:
    - notify: chat
    - {after: 30m, notify: boss}

defaults: {interval: 1s, timeout: 1s}

services:
  checkout: {url: "http://127.0.0.1:${SITE}/checkout", title: Checkout, labels: {team: shop}}
  payments: {url: "http://127.0.0.1:${SITE}/payments", alert: oncall}
  invoices: {url: "http://127.0.0.1:${SITE}/invoices", alert: oncall}
  search: {url: "http://127.0.0.1:${SITE}/search", expect: [status == 200, time < 900ms]}
  reports: {url: "http://127.0.0.1:${SITE}/reports", severity: warning}
  nightly: {heartbeat: 1d, grace: 1h}
  export: {heartbeat: 1d, grace: 1h, labels: {team: data}}

http:
  listen: ${LISTEN}
  ping_key: ping-me-0123456789abcdef
  tokens:
    ops: {scope: admin, token: admin-0123456789abcdef}

storage:
  path: ${DISK}
