"""Redis for tests: with users, over TLS and without, as a replica, and one that takes long to load."""

from __future__ import annotations

import contextlib
import shutil
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from support.cluster.processes import wait_for
from support.ports import free_port, free_ports
from support.servers.databases import folder_of, running, wait_for_port
from support.servers.targets import Authority

USER = "redis"
PASSWORD = "battery-staple"


@dataclass
class Redis:
    """A running server. `admin` sends it commands that bypass all limits."""

    port: int
    tls_port: int
    pid: int
    folder: Path

    def admin(self, *lines: str) -> str:
        """Send the commands in order, and return the last reply."""
        with self.connected() as told:
            return told(*lines)

    @contextlib.contextmanager
    def connected(self) -> Iterator[Told]:
        """A connection that stays open."""
        with socket.create_connection(("127.0.0.1", self.port), timeout=30) as held:
            told = Told(held)
            yield told


class Told:
    """Sends commands over one connection."""

    def __init__(self, held: socket.socket) -> None:
        self._held = held

    def __call__(self, *lines: str) -> str:
        """Return the reply to the last command."""
        reply = ""
        for line in lines:
            self._held.sendall(line.encode() + b"\r\n")
            reply = self._held.recv(65_536).decode()
        return reply


@contextlib.contextmanager
def redis(
    authority: Authority | None = None,
    *settings: str,
    dump: Path | None = None,
    program: str = "redis-server",
) -> Iterator[Redis]:
    """A server with these settings on top; its certificate is good for localhost."""
    port, tls_port = free_ports(2)
    with folder_of(USER) as folder:
        lines = [
            f"port {port}",
            "bind 127.0.0.1",
            f"dir {folder}",
            'save ""',
            "repl-diskless-sync no",
            *settings,
        ]
        if authority is not None:
            pem = authority.pem("localhost")
            lines += [f"tls-port {tls_port}", f"tls-cert-file {pem}", f"tls-key-file {pem}"]
            lines += [f"tls-ca-cert-file {authority.ca_file}", "tls-auth-clients no"]
        if dump is not None:
            shutil.copy(dump, folder / "dump.rdb")
        config = folder / "redis.conf"
        config.write_text("\n".join(lines) + "\n")
        with running([program, str(config)], folder) as pid:
            wait_for_port(port, pid)
            yield Redis(port, tls_port, pid, folder)


@contextlib.contextmanager
def sentinel(primary: Redis, quorum: int, *settings: str) -> Iterator[Redis]:
    """A Sentinel that monitors `primary` under the name `cache`."""
    port = free_port()
    with folder_of(USER) as folder:
        lines = [
            f"port {port}",
            "bind 127.0.0.1",
            f"sentinel monitor cache 127.0.0.1 {primary.port} {quorum}",
            "sentinel down-after-milliseconds cache 3000",
            "sentinel failover-timeout cache 10000",
            *settings,
        ]
        config = folder / "sentinel.conf"
        config.write_text("\n".join(lines) + "\n")
        with running(["redis-server", str(config), "--sentinel"], folder) as pid:
            wait_for_port(port, pid)
            yield Redis(port, 0, pid, folder)


@contextlib.contextmanager
def cluster(*settings: str, program: str = "redis-server") -> Iterator[list[Redis]]:
    """Three primaries. The first has the key `bar`, and the last `foo`."""
    with contextlib.ExitStack() as stack:
        buses, nodes = free_ports(3), []
        for bus, slots in zip(buses, ("0 5460", "5461 10922", "10923 16383"), strict=True):
            own = ("cluster-enabled yes", f"cluster-port {bus}", "cluster-node-timeout 60000", *settings)
            nodes.append(node := stack.enter_context(redis(None, *own, program=program)))
            node.admin(f"CLUSTER ADDSLOTSRANGE {slots}", f"CLUSTER SET-CONFIG-EPOCH {len(nodes)}")
            for other, other_bus in zip(nodes[:-1], buses, strict=False):
                node.admin(f"CLUSTER MEET 127.0.0.1 {other.port} {other_bus}")
        wait_for(lambda: all("state:ok" in one.admin("CLUSTER INFO") for one in nodes), 60, "a cluster")
        yield nodes


def dump_of(server: Redis, keys: int) -> Path:
    """A dump with that many more keys in it."""
    server.admin(f"DEBUG POPULATE {keys}", "SAVE")
    made = server.folder / "dump.rdb"
    wait_for(made.exists, 30, "the dump is there")
    return made
