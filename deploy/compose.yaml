# Three peers on one machine, to see a whole cluster at work: docs/operations/containers.md.
# One machine is one point of failure. For monitoring that counts, start each peer on a host of its own.
name: watchtower

x-peer: &peer
  image: watchtower
  # The service `a` builds it for all. Several builds of one tag collide, and no registry has it.
  pull_policy: never
  restart: unless-stopped
  init: true
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  mem_limit: 512m
  pids_limit: 1024
  stop_grace_period: 30s
  secrets: [watchtower, admin-token]
  logging:
    driver: local
    options: {max-size: 10m, max-file: "3"}

services:
  a:
    <<: *peer
    build: {context: .., dockerfile: deploy/Dockerfile}
    pull_policy: build
    environment: {WATCHTOWER_PEER: a, WATCHTOWER_CONFIG: /etc/watchtower/watchtower.yaml}
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["./watchtower.compose.yaml:/etc/watchtower/watchtower.yaml:ro", "a:/var/lib/watchtower"]
  b:
    <<: *peer
    environment: {WATCHTOWER_PEER: b, WATCHTOWER_CONFIG: /etc/watchtower/watchtower.yaml}
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["./watchtower.compose.yaml:/etc/watchtower/watchtower.yaml:ro", "b:/var/lib/watchtower"]
  c:
    <<: *peer
    environment: {WATCHTOWER_PEER: c, WATCHTOWER_CONFIG: /etc/watchtower/watchtower.yaml}
    ports: ["127.0.0.1:8083:8080"]
    volumes: ["./watchtower.compose.yaml:/etc/watchtower/watchtower.yaml:ro", "c:/var/lib/watchtower"]

  # Where the alerts of watchtower.compose.yaml arrive: docker compose logs --follow sink
  sink:
    image: watchtower
    pull_policy: never
    entrypoint: [python, /sink.py]
    command: []
    healthcheck: {disable: true}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    mem_limit: 64m
    volumes: ["./sink.py:/sink.py:ro"]

volumes:
  a:
  b:
  c:

secrets:
  # Made once by you, at least 128 bits, readable by uid 10001, never committed.
  watchtower:
    file: ./watchtower.secret
  admin-token:
    file: ./watchtower.admin-token
