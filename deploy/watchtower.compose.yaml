# The configuration of deploy/compose.yaml: three peers that know each other by the names of their containers.
cluster:
  name: compose
  secret: ${file:/run/secrets/watchtower}
  peers:
    a: {raft: "a:7700", http: "http://a:8080", zone: here}
    b: {raft: "b:7700", http: "http://b:8080", zone: here}
    c: {raft: "c:7700", http: "http://c:8080", zone: here}

http:
  listen: "[::]:8080"
  tokens:
    admin: {scope: admin, token: "${file:/run/secrets/admin-token}"}

storage:
  path: /var/lib/watchtower

# The sink of deploy/compose.yaml prints what arrives. Put a Slack, mail or any other channel here.
notify:
  sink: json://sink:9000/

services:
  example: https://example.com
