"""The demo's cluster: three ordinary `watchtower run` processes, and what they monitor."""

from __future__ import annotations

import os
import secrets
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Final, Self

from msgspec import Struct

from watchtower.cli.client import NoAnswerError, Peers
from watchtower.cli.demo.proxy import Proxy
from watchtower.cli.demo.services import (
    DNS_NAME,
    FAILOVER_NAME,
    LOOPBACK,
    BackupJob,
    Breakable,
    Database,
    DnsServer,
    FailoverPair,
    Redis,
    RedisUser,
    ReservedPort,
    Sink,
)
from watchtower.cli.files import write_private
from watchtower.errors import ClusterError
from watchtower.process import module_command

PEERS: Final = ("a", "b", "c")
MAJORITY: Final = len(PEERS) // 2 + 1
ROLES: Final = ("alerter", "leader")
FAILOVER_SERVICE: Final = "api"
START_S: Final = 40.0
STOP_S: Final = 8.0
CHECK_EVERY_S: Final = 0.1
LOG_TAIL: Final = 15


class Part(Struct, frozen=True):
    """Something that can be broken, and the monitored service that it belongs to."""

    service: str
    server: Breakable


class Sandbox:
    """The demo's peers, services and sink, as a context manager that stops them all on exit."""

    def __init__(self, folder: Path, port_base: int | None, listen: tuple[str, int] | None = None) -> None:
        self.folder = folder
        self.config = folder / "watchtower.yaml"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        # A peer exits with the thread that started it (PR_SET_PDEATHSIG), so that thread must stay alive.
        self._starter = ThreadPoolExecutor(1)
        # Reserve the ports first, so that no other socket of the demo gets one that the user chose.
        with ExitStack() as taken:
            ports = []
            for port in range(port_base, port_base + 6) if port_base else [0] * 6:
                with _explain_port_errors(port, "--port-base"):
                    ports.append(taken.enter_context(closing(ReservedPort(port))).port)
            address = listen or (LOOPBACK, port_base + 6 if port_base else 0)
            with _explain_port_errors(address[1], "--listen" if listen else "--port-base"):
                self.proxy = Proxy(address, dict(zip(PEERS, ports[:3], strict=True)))
            self._reserved = taken.pop_all()
        self._raft = dict(zip(PEERS, ports[3:], strict=True))
        self.sink, self.redis, self.database, self.pair = Sink(), Redis(), Database(), FailoverPair()
        self.shop = RedisUser(self.redis, without="degraded", latency_s=0.08)
        self._redis_users = {
            "shop": self.shop,
            "login": RedisUser(self.redis, without="down", latency_s=0.04),
        }
        self.dns = DnsServer(lambda: {DNS_NAME: "192.0.2.10"})
        self.http = {peer: f"http://{LOOPBACK}:{port}" for peer, port in self.proxy.ports.items()}
        self.token, self._ping_key = secrets.token_hex(16), secrets.token_hex(16)
        self.backup = BackupJob(self._ping_urls)
        self.parts = {
            **{side: Part(FAILOVER_SERVICE, server) for side, server in self.pair.sides.items()},
            **{name: Part(name, server) for name, server in self._redis_users.items()},
            "redis": Part("redis", self.redis),
            "database": Part("database", self.database),
            "www": Part("www", self.dns),
            "nightly-backup": Part("nightly-backup", self.backup),
        }

    def __enter__(self) -> Self:
        from watchtower.cli.demo.history import write_sample  # noqa: PLC0415 - would slow down `demo break`

        write_private(self.folder / "secret", secrets.token_urlsafe(32).encode())
        write_private(self.folder / "token", self.token.encode())
        self.config.write_text(self._config_text())
        write_sample(self.config, {peer: self._environ(peer) for peer in PEERS})
        for peer in PEERS:
            self.start(peer)
        return self

    def __exit__(self, *_: object) -> None:
        self.backup.close()
        for process in self.processes.values():
            process.terminate()
        for peer, process in tuple(self.processes.items()):
            with suppress(subprocess.TimeoutExpired):
                process.wait(STOP_S)
            self.kill(peer)
        self._starter.shutdown()
        for user in self._redis_users.values():
            user.close()
        for server in (self.proxy, self.sink, self.redis, self.database, self.dns, self.pair):
            server.close()
        self._reserved.close()

    @property
    def running(self) -> list[str]:
        """The peers whose process is alive."""
        return sorted(peer for peer, process in self.processes.copy().items() if process.poll() is None)

    def start(self, peer: str) -> None:
        """Start one peer, with its output appended to its log file."""
        self._starter.submit(self._spawn, peer).result()

    def _spawn(self, peer: str) -> None:
        arguments = ["run", "--config", str(self.config), "--peer", peer]
        arguments += ["--end-with-parent", "--parent-pid", str(os.getpid())]
        with self._log(peer).open("ab") as log:
            self.processes[peer] = subprocess.Popen(  # noqa: S603 - our own program with our own arguments
                [*module_command("watchtower"), *arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=self._environ(peer),
                # Ctrl-C must reach only the demo, which then stops the peers.
                start_new_session=True,
            )

    def _environ(self, peer: str) -> dict[str, str]:
        """The peers share one file and one host, so each takes its HTTP port from the environment."""
        kept = {key: value for key, value in os.environ.items() if not key.startswith("WATCHTOWER_")}
        return {**kept, "DEMO_LISTEN": self.http[peer].removeprefix("http://")}

    def kill(self, peer: str) -> None:
        """Send SIGKILL to one peer, unless it has exited."""
        process = self.processes.pop(peer)
        process.kill()
        process.wait()

    def wait_until_ready(self) -> None:
        """Wait until all peers are active, one sends alerts, and all is up. Raises ClusterError."""
        # A new cluster hands its first lease over at once, so a second check may find no alerter.
        is_in_time = wait_for(lambda: self._exited_peer() or self._is_ready(), START_S)
        if self._exited_peer() or not is_in_time:
            peer = self._exited_peer() or PEERS[0]
            tail = "\n".join(self._log(peer).read_text(errors="replace").splitlines()[-LOG_TAIL:])
            raise ClusterError(f"the demo's cluster did not start; the log of peer {peer}:\n{tail}")
        # This way, killing the alerter also kills the peer that serves the page.
        self.proxy.serving = self.holder("alerter") or PEERS[0]

    def status(self) -> dict[str, Any]:
        """`/api/v1/status` of the first peer that answers; empty when none does."""
        alive = [self.http[peer] for peer in tuple(self.processes)]
        try:
            document = Peers(alive).get("/api/v1/status")
        except NoAnswerError:
            return {}
        return document if isinstance(document, dict) else {}

    def holder(self, role: str) -> str:
        """The running peer that has one of the ROLES, or ""."""
        status = self.status()
        return str(status[role]) if status.get("quorum") and status[role] in self.running else ""

    def is_active(self) -> bool:
        """True if the votes of all running peers count."""
        return {row["name"] for row in self.status().get("peers", []) if row["eligible"]} >= {*self.running}

    def with_dependents(self, services: Sequence[str]) -> list[str]:
        """`services`, and those that need one of them."""
        return list(dict.fromkeys([*services, *(self._redis_users if "redis" in services else ())]))

    def expected_status(self, service: str) -> str:
        """The status that the peers should arrive at: degraded while only some of its parts are broken."""
        broken = [part.server.is_broken for part in self.parts.values() if part.service == service]
        if service in self._redis_users and self.redis.is_broken and not any(broken):
            return self._redis_users[service].without
        return "down" if all(broken) else "degraded" if any(broken) else "up"

    def _exited_peer(self) -> str:
        return next((peer for peer, process in self.processes.items() if process.poll() is not None), "")

    def _is_ready(self) -> bool:
        status = self.status()
        if not status.get("alerter") or not all(row["eligible"] for row in status["peers"]):
            return False
        return all(service["verdict"] == "up" for service in status["services"])

    def _ping_urls(self) -> list[str]:
        alive = tuple(self.processes)
        return [f"{self.http[peer]}/ping/{self._ping_key}/nightly-backup" for peer in alive]

    def _config_text(self) -> str:
        peers = "\n".join(
            f"    {name}: {{raft: '{LOOPBACK}:{self._raft[name]}', http: '{self.http[name]}'}}"
            for name in PEERS
        )
        # Otherwise a side without an address would be looked up with the machine's resolver.
        dns = f"dns: {{roots: ['{LOOPBACK}:{self.pair.nameserver.port}']}}\n"
        return f"""\
cluster:
  name: demo
  secret: ${{file:{self.folder}/secret}}
  peers:
{peers}
http:
  listen: ${{DEMO_LISTEN}}
  public_url: {self.proxy.url}
  ping_key: {self._ping_key}
  # Only for the demo, which has nothing to hide: the overview opens without a login.
  anonymous_read: true
  tokens:
    demo: {{scope: admin, token: '${{file:{self.folder}/token}}'}}
storage: {{path: '{self.folder}/data'}}
notify:
  chat: slack://T0DEMO000/B0DEMO000/{"d" * 24}/?server={self.sink.url}
  customers-list: slack://T0DEMO000/B0DEMO001/{"c" * 24}/?server={self.sink.url}
status_pages:
  customers:
    title: Example Shop
    services: {{shop: Checkout, login: Login}}
    groups: {{api: API}}
    notify: [customers-list]
{dns if self.pair.has_host_names else ""}defaults: {{interval: 2s, timeout: 1s}}
# Only for the demo: a part that you break again and again is not flapping, so no recovery waits.
alerting: {{flap: {{high: 100%}}}}
components:
  nat: {{kind: nat_gateway, zone: eu-west-1a, owner: network}}
  payments: {{kind: third_party, needs: [nat], mitigation: orders are queued and paid later}}
  deploy: {{kind: pipeline, people: [ann]}}
services:
  shop:
    url: http://{LOOPBACK}:{self.shop.port}/actuator/health
    expect: [status == 200, health != down]
    warn: [time < 800ms, health == up]
    needs: [{{service: redis, degraded: checkout is slow}}, payments]
    group: web
    labels: {{team: shop}}
    slo: 99.9% over 30d
  login:
    url: http://{LOOPBACK}:{self._redis_users["login"].port}/healthz
    needs: [redis]
    group: web
    labels: {{team: accounts}}
  www:
    dns: {DNS_NAME}
    servers: ['{LOOPBACK}:{self.dns.port}']
    expect: [answers contains 192.0.2.10]
    group: web
  redis: {{url: 'redis://{LOOPBACK}:{self.redis.port}', interval: 1s, group: data, owner: data}}
  database: {{url: 'tcp://{LOOPBACK}:{self.database.port}', group: data}}
  {FAILOVER_SERVICE}:
    group: api
    needs: [nat]
    route53: {FAILOVER_NAME}
    check: http://{FAILOVER_NAME}:{self.pair.port}/healthz
    failover_within: 30s
    primary: {self.pair.values["primary"]}
    secondary: {self.pair.values["secondary"]}
    servers: ['{LOOPBACK}:{self.pair.nameserver.port}']
  nightly-backup: {{heartbeat: 10s, grace: 5s, group: data}}
"""

    def _log(self, peer: str) -> Path:
        return self.folder / f"{peer}.log"


@contextmanager
def _explain_port_errors(port: int, option: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise ClusterError(f"port {port}: {error.strerror}; choose another {option}") from None


def wait_for(condition: Callable[[], object], timeout_s: float) -> bool:
    """Return True as soon as `condition` holds, or False when the time is up."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() >= deadline:
            return False
        time.sleep(CHECK_EVERY_S)
    return True
