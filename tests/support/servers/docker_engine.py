"""A mock of `GET /containers/{id}/json` of Docker's Engine API, behind the proxy of the manual."""

from __future__ import annotations

import contextlib
import json
import socketserver
import tempfile
import threading
from collections.abc import Iterator
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from support.cluster.manual import blocks, section
from support.servers.daemons import nginx

SECRET = "hunter2-of-the-container"
_STATES: dict[str, dict[str, Any]] = {
    "healthy": {"Health": {"Status": "healthy"}},
    "unchecked": {},
    "starting": {"Health": {"Status": "starting"}},
    "unhealthy": {"Health": {"Status": "unhealthy", "Log": [{"ExitCode": 1, "Output": SECRET}]}},
    "restarting": {"Status": "restarting", "Restarting": True, "ExitCode": 1},
    "between-crashes": {},
    "deployed": {},
    "recovered": {},
    "paused": {"Status": "paused", "Paused": True, "Health": {"Status": "healthy"}},
    "exited": {"Status": "exited", "Running": False, "ExitCode": 137},
}


def _inspected(name: str) -> dict[str, Any]:
    is_new = name in ("between-crashes", "deployed")
    started = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S}" if is_new else "2020-01-06T09:06:59"
    state = {"Status": "running", "Running": True, "Paused": False, "Restarting": False, "ExitCode": 0}
    return {
        "Args": ["--password", SECRET],
        "State": {**state, "StartedAt": f"{started}.461876391Z", **_STATES[name]},
        "Name": f"/{name}",
        "RestartCount": 7 if name in ("restarting", "between-crashes", "recovered") else 0,
        "Config": {"Env": [f"DB_PASSWORD={SECRET}"]},
    }


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        name = self.path.split("/")[2]
        is_known = name in _STATES
        body = json.dumps(_inspected(name) if is_known else {"message": f"No such container: {name}"})
        self.send_response(200 if is_known else 404)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def proxied_engine(folder: Path, allowed: str = "127.0.0.1") -> Iterator[str]:
    """The `host:port` of the proxy, which admits the address `allowed`. _STATES names the containers."""
    (server,) = blocks(section("guide/probes.md", "Docker containers"), "nginx")
    # The path of a socket must be short.
    with (
        tempfile.TemporaryDirectory() as short,
        socketserver.UnixStreamServer(f"{short}/mock", _Handler) as engine,
    ):
        for written, own in (
            ("2375", "{0}"),
            ("10.0.0.0/29", allowed),
            ("/var/run/docker.sock", f"{short}/mock"),
        ):
            assert written in server
            server = server.replace(written, own)
        thread = threading.Thread(target=engine.serve_forever, args=(0.01,))
        thread.start()
        try:
            with nginx(folder, server, 1) as (ports, _):
                yield f"127.0.0.1:{ports[0]}"
        finally:
            engine.shutdown()
            thread.join()
