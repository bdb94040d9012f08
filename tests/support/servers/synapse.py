"""Synapse, the Matrix homeserver, on loopback with TLS, SQLite and its default rate limits."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import requests
from support.children import started
from support.cluster.processes import wait_for
from support.downloads import downloads
from support.ports import free_port
from support.servers.daemons import listens
from support.sinks.authority import make_ca

PASSWORD = "CANARY-of-the-account"
SERVER = "chat.test"


@dataclass(frozen=True)
class Synapse:
    """A running homeserver."""

    port: int
    ca_file: Path

    def ask(self, token: str, method: str, path: str, body: Any = None) -> Any:
        """The answer to a request of the client API."""
        return requests.request(
            method,
            f"https://127.0.0.1:{self.port}/_matrix/client/v3{path}",
            json=body,
            headers={"Authorization": f"Bearer {token}"} if token else {},
            verify=str(self.ca_file),
            timeout=30,
        ).json()

    def register(self, name: str) -> Any:
        """Create an account. Returns `access_token`, `user_id` and `device_id`."""
        body = {"username": name, "password": PASSWORD, "auth": {"type": "m.login.dummy"}}
        return self.ask("", "POST", "/register", body)


@contextlib.contextmanager
def synapse(folder: Path) -> Iterator[Synapse]:
    """A homeserver on which anybody can register, and no other server is asked."""
    port = free_port()
    ca = make_ca(folder)
    plenty = {"per_second": 1000, "burst_count": 1000}
    config = {
        "server_name": SERVER,
        "report_stats": False,
        "listeners": [
            {
                "port": port,
                "bind_addresses": ["127.0.0.1"],
                "type": "http",
                "tls": True,
                "resources": [{"names": ["client"]}],
            }
        ],
        "tls_certificate_path": str(folder / "server.pem"),
        "tls_private_key_path": str(folder / "server.pem"),
        "public_baseurl": f"https://127.0.0.1:{port}/",
        "default_identity_server": f"https://127.0.0.1:{free_port()}",  # which is down
        "database": {"name": "sqlite3", "args": {"database": ":memory:"}},
        "media_store_path": str(folder / "media"),
        "signing_key": f"ed25519 a {'A' * 43}",
        "macaroon_secret_key": "test",
        "trusted_key_servers": [],
        "federation_domain_whitelist": [],
        "enable_registration": True,
        "enable_registration_without_verification": True,
        "bcrypt_rounds": 4,
        # These would only slow the test down. The limits of logins and joins stay.
        **dict.fromkeys(("rc_registration", "rc_message", "rc_room_creation"), plenty),
    }
    path = folder / "homeserver.yaml"
    path.write_text(json.dumps(config))
    with started([downloads() / "synapse/bin/python", "-m", "synapse.app.homeserver", "-c", path]) as process:
        wait_for(lambda: process.poll() is not None or listens(port), 120, "Synapse listens", 0.1)
        assert process.poll() is None, "Synapse has exited"
        yield Synapse(port, ca.ca_file)
