"""RabbitMQ for tests: with users, hosts and a queue of its own, over TLS and without.

The test also starts Erlang's port mapper, because a broker that finds none starts one that outlives it.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import os
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.ports import free_ports
from support.servers.databases import as_user, folder_of, own, running, wait_for_port
from support.servers.targets import Authority

USER = "rabbitmq"
PASSWORD = "correct horse"
LIBRARY = Path("/usr/lib/rabbitmq/bin")
THRIFTY = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none"
"""By default Erlang's idle schedulers spin, which takes the cores from the other tests."""


@dataclass
class RabbitMq:
    """A running broker."""

    port: int
    tls_port: int
    pid: int
    environ: dict[str, str]
    folder: Path
    management: str

    def control(self, *words: str) -> None:
        """Run rabbitmqctl, bypassing all limits."""
        command = as_user(
            USER, LIBRARY / "rabbitmqctl", "-q", "-n", self.environ["RABBITMQ_NODENAME"], *words
        )
        subprocess.run(command, check=True, env=self.environ, cwd=self.folder, stdout=subprocess.DEVNULL)

    def api(self, path: str, put: object = None) -> Any:
        """Ask the management API as an administrator."""
        login = base64.b64encode(f"admin:{PASSWORD}".encode()).decode()
        request = urllib.request.Request(  # noqa: S310 - the URL is our own
            f"{self.management}/api/{path}",
            json.dumps(put).encode() if put else None,
            {"Authorization": f"Basic {login}", "Content-Type": "application/json"},
            method="PUT" if put else "GET",
        )
        with urllib.request.urlopen(request, timeout=60) as answer:  # noqa: S310 - the URL is our own
            return json.loads(answer.read() or "null")

    def declare(self, queue: str, kind: str) -> None:
        """Create a durable queue in `/shop`."""
        self.api(f"queues/%2Fshop/{queue}", {"durable": True, "arguments": {"x-queue-type": kind}})

    def beam(self) -> int:
        """The process that serves; what was started is a shell around it."""
        children = Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text().split()
        names = {
            int(pid): Path(f"/proc/{pid}/comm").read_text().strip() for pid in (str(self.pid), *children)
        }
        return next(pid for pid, name in names.items() if name.startswith("beam"))


def _hashed(password: str) -> str:
    """A password as definitions have it: salt, and SHA-256 of salt and password."""
    salt = b"salt"
    return base64.b64encode(salt + hashlib.sha256(salt + password.encode()).digest()).decode()


def _definitions() -> str:
    def user(name: str, limits: dict[str, int]) -> dict[str, object]:
        return {"name": name, "password_hash": _hashed(PASSWORD), "tags": [], "limits": limits}

    may = {"vhost": "/shop", "configure": "", "write": ".*", "read": ".*"}
    queue = {"name": "jobs", "vhost": "/shop", "durable": True, "auto_delete": False, "arguments": {}}
    return json.dumps(
        {
            "users": [
                user("probe", {}),
                user("crowded", {"max-connections": 0}),
                user("stranger", {}),
                {**user("monitor", {}), "tags": ["monitoring"]},
                {**user("admin", {}), "tags": ["administrator"]},
            ],
            "vhosts": [{"name": "/shop"}, {"name": "closed"}],
            "permissions": [{"user": name, **may} for name in ("probe", "crowded")]
            + [{"user": "probe", **may, "vhost": "closed", "write": "", "read": ""}]
            + [{"user": "admin", **may, "configure": ".*"}]
            + [{"user": "monitor", "vhost": "/shop", "configure": "^$", "write": "^$", "read": "^$"}],
            "queues": [queue],
        }
    )


@contextlib.contextmanager
def rabbitmq(
    authority: Authority, beside: RabbitMq | None = None, prefix: Path | None = None
) -> Iterator[RabbitMq]:
    """A broker with the users and the queue of this file; its certificate is good for localhost.

    It shares the port mapper and the cookie of `beside`, so that it can join its cluster. `prefix` is
    another installation than Debian's.
    """
    with folder_of(USER) as folder:
        port, tls_port, distribution, mapper, management = free_ports(5)
        pem = Path(shutil.copy(authority.pem("localhost"), folder / "server.pem"))
        own(pem, USER, 0o600)
        (folder / "definitions.json").write_text(_definitions())
        lines = [
            f"listeners.tcp.1 = 127.0.0.1:{port}",
            f"listeners.ssl.1 = 127.0.0.1:{tls_port}",
            *(f"ssl_options.{key} = {pem}" for key in ("certfile", "keyfile")),
            f"ssl_options.cacertfile = {shutil.copy(authority.ca_file, folder / 'authority.pem')}",
            f"load_definitions = {folder / 'definitions.json'}",
            "log.console = true",
            "management.tcp.ip = 127.0.0.1",
            f"management.tcp.port = {management}",
        ]
        (folder / "plugins").write_text("[rabbitmq_management].\n")
        (folder / "rabbitmq.conf").write_text("\n".join(lines) + "\n")
        environ = _environ(folder, port, distribution, mapper)
        if beside is not None:
            environ |= {name: beside.environ[name] for name in ("HOME", "ERL_EPMD_PORT")}
        mapping = as_user(USER, "epmd", "-port", str(mapper), "-address", "127.0.0.1")
        maps = folder / "epmd"
        maps.mkdir()
        with running(mapping, maps) as mapper_pid:
            wait_for_port(mapper, mapper_pid)
            with _broker(environ, folder, prefix) as pid:
                wait_for_port(port, pid)
                wait_for_port(tls_port, pid)
                wait_for_port(management, pid)
                yield RabbitMq(port, tls_port, pid, environ, folder, f"http://127.0.0.1:{management}")


@contextlib.contextmanager
def _broker(environ: dict[str, str], folder: Path, prefix: Path | None) -> Iterator[int]:
    command = ["env", *(f"{key}={value}" for key, value in environ.items())]
    if prefix is None:
        command += as_user(USER, LIBRARY / "rabbitmq-server")
    else:
        command += [f"PATH={prefix}/bin:{environ['PATH']}", f"{prefix}/lib/rabbitmq/sbin/rabbitmq-server"]
    with running(command, folder) as pid:
        yield pid


def _environ(folder: Path, port: int, distribution: int, mapper: int) -> dict[str, str]:
    return {
        "PATH": os.environ["PATH"],
        "LANG": "C.UTF-8",
        "HOME": str(folder),
        "RABBITMQ_NODENAME": f"watchtower{port}@localhost",
        "RABBITMQ_MNESIA_BASE": str(folder / "mnesia"),
        "RABBITMQ_LOG_BASE": str(folder),
        "RABBITMQ_LOGS": "-",
        "RABBITMQ_CONFIG_FILE": str(folder / "rabbitmq.conf"),
        "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "plugins"),
        "RABBITMQ_CONF_ENV_FILE": str(folder / "none"),
        "RABBITMQ_DIST_PORT": str(distribution),
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": f"{THRIFTY} -kernel inet_dist_use_interface {{127,0,0,1}}",
        "RABBITMQ_CTL_ERL_ARGS": THRIFTY,
        "ERL_EPMD_PORT": str(mapper),
        "ERL_EPMD_ADDRESS": "127.0.0.1",
    }
