"""The HTTP interface of a peer: API, pages, health checks, metrics, events and heartbeat pings.

Start at `server.WebServer`. Handlers read a `Snapshot` and write through `Control`. Reads need neither a
leader nor a majority, because they matter most during an outage.
"""
