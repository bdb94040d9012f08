"""Three real peers on loopback for tests: processes, configuration, targets that can be broken.

Starts `python -m watchtower run` once per peer as a user would, queries them over HTTP, and waits for
conditions with deadlines. It uses no fixed sleeps, and kills processes only by id.
"""

from __future__ import annotations

import contextlib
import http.server
import json
import os
import secrets
import signal
import socketserver
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from functools import partial
from io import BytesIO
from pathlib import Path
from typing import Any, TypeVar

from support.children import stop
from support.ports import free_port, free_ports

from watchtower.core.commands import COMMAND_VERSION

PEERS = ("a", "b", "c")
TESTS = Path(__file__).resolve().parents[2]
ADMIN_TOKEN = "admin-0123456789abcdef"
FAULTY = ["-m", "support.cluster.faulty_peer"]
"""The program of a peer that supports `inject`."""
NO_WORKER = """
import sys
from watchtower.cli.main import main
from watchtower.probes import supervisor
supervisor.COMMAND = (sys.executable, "-c", "raise SystemExit(7)")
main()
"""
"""The text of a program: a peer whose probe worker never runs."""

BUSY_FACTOR = 3
"""A deadline only guards against hanging. Callers name one for an idle machine; a busy one needs longer."""

T = TypeVar("T")


def wait_for(condition: Callable[[], T], timeout_s: float, what: str, every_s: float = 0.1) -> T:
    """Wait for a truthy result of `condition`. At the deadline, raise an AssertionError naming `what`."""
    deadline = time.monotonic() + timeout_s * BUSY_FACTOR
    while True:
        answer = condition()
        if answer:
            return answer
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {timeout_s * BUSY_FACTOR} s: {what}; last seen {answer!r}")
        time.sleep(every_s)


class Target:
    """An HTTP target on loopback: answers `status`, hangs after `hang`, or refuses after `close`."""

    def __init__(self, host: str = "127.0.0.1", port: int = 0) -> None:
        self.host = host
        self.status = 200
        self.document: object = None
        self.hits = 0
        self._answers = threading.Event()
        self._answers.set()
        self.port = port or free_port()
        self._server: socketserver.TCPServer | None = None
        self.open()

    @property
    def url(self) -> str:
        """Where it listens."""
        return f"http://{self.host}:{self.port}/healthz"

    def hang(self) -> None:
        """Accept connections and requests, but do not respond until `open` is called."""
        self._answers.clear()

    def open(self) -> None:
        """Listen and answer (again)."""
        target = self
        self._answers.set()
        if self._server is not None:
            return

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                target.hits += 1
                target._answers.wait()
                body = json.dumps(
                    target.document or {"db": "up" if target.status == 200 else "down"}
                ).encode()
                with contextlib.suppress(ConnectionError):  # a probe that has hung is gone
                    self.send_response(target.status)
                    self.send_header("Content-Length", str(len(body)))
                    self.end_headers()
                    self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                """Say nothing."""

        # Not HTTPServer, which asks the resolver for the name of its address.
        class Server(socketserver.ThreadingTCPServer):
            daemon_threads = True
            request_queue_size = 128
            allow_reuse_address = True

        self._server = Server((self.host, self.port), Handler)
        threading.Thread(target=self._server.serve_forever, args=(0.1,), daemon=True).start()

    def close(self) -> None:
        """Refuse connections from now on."""
        self._answers.set()
        if self._server is not None:
            self._server.shutdown()
            self._server.server_close()
            self._server = None


class Cluster:
    """Peers (a, b and c) with one configuration each, equal unless a test writes another.

    `peer_extra` is appended to a peer's line in the file, such as `, zone: east`.
    """

    def __init__(
        self,
        folder: Path,
        *,
        services: str,
        notify: str,
        extra: str = "",
        cluster_extra: str = "",
        names: tuple[str, ...] = PEERS,
        peer_extra: dict[str, str] | None = None,
        hosts: dict[str, str] | None = None,
        prefix: dict[str, list[str]] | None = None,
    ) -> None:
        self.folder = folder
        self.names = names
        self.host = hosts or dict.fromkeys(names, "127.0.0.1")
        self._prefix = prefix or {}
        self._peer_extra = peer_extra or {}
        self._cluster_extra = cluster_extra
        ports = free_ports(2 * len(names))
        self.raft = dict(zip(names, ports[: len(names)], strict=True))
        self.http = dict(zip(names, ports[len(names) :], strict=True))
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.program: list[str] = ["-m", "watchtower"]
        self.options: list[str] = []
        self.command_version = COMMAND_VERSION
        self.environ: dict[str, dict[str, str]] = {}
        self.output: dict[str, int] = {}
        """The descriptor that a peer writes to, in place of its log file."""
        (folder / "secret").write_text(secrets.token_urlsafe(32))
        for peer in names:
            self.configure(peer, services=services, notify=notify, extra=extra)

    def configure(self, peer: str, *, services: str, notify: str, extra: str = "") -> None:
        """Write the peer's file. The files differ only in the listen address and the data folder."""
        peers = "\n".join(
            f"    {name}: {{raft: '{self.host[name]}:{self.raft[name]}', "
            f"http: 'http://{self.host[name]}:{self.http[name]}'{self._peer_extra.get(name, '')}}}"
            for name in self.names
        )
        text = (
            f"cluster:\n  name: test\n  secret: ${{file:{self.folder}/secret}}\n  peers:\n{peers}\n"
            f"  {self._cluster_extra}\n"
            f"notify:\n{_indented(notify)}\nservices:\n{_indented(services)}\n"
            "http:\n  listen: ${WT_HTTP}\n  ping_key: ping-me-0123456789abcdef\n  anonymous_read: true\n"
            f"  tokens:\n    ops: {{scope: admin, token: {ADMIN_TOKEN}}}\n"
            f"storage:\n  path: ${{WT_DISK}}\n{extra}\n"
        )
        self.file(peer).write_text(text)

    def file(self, peer: str) -> Path:
        return self.folder / f"{peer}.yaml"

    def log(self, peer: str) -> str:
        """What the peer has written to its standard error."""
        return (self.folder / f"{peer}.log").read_text(errors="replace")

    def disk(self, peer: str) -> Path:
        """The peer's own data folder."""
        return self.folder / f"disk-{peer}"

    def fault_file(self, peer: str) -> Path:
        """The file from which the peer reads an injected fault."""
        return self.folder / f"{peer}.fault"

    def start(self, *peers: str) -> None:
        """Start these peers (all without arguments)."""
        for peer in peers or self.names:
            verb = ["run", "--config", str(self.file(peer)), "--peer", peer]
            program = [sys.executable, *self.program, *verb, *self.options]
            command = [*self._prefix.get(peer, []), *program]
            environ = {
                **os.environ,
                "WT_HTTP": f"{self.host[peer]}:{self.http[peer]}",
                "WT_DISK": str(self.disk(peer)),
                "WT_FAULT": str(self.fault_file(peer)),
                "PYTHONPATH": str(TESTS),
                **self.environ.get(peer, {}),
            }
            with (self.folder / f"{peer}.log").open("ab") as log:
                output = self.output.get(peer, log)
                self.processes[peer] = subprocess.Popen(command, env=environ, stdout=output, stderr=output)

    def signal(self, peer: str, number: signal.Signals) -> None:
        self.processes[peer].send_signal(number)

    def inject(self, peer: str, fault: str) -> None:
        """Send `block SECONDS` or `clock SECONDS` to a peer that runs FAULTY (faulty_peer.py)."""
        self.fault_file(peer).write_text(fault)
        self.signal(peer, signal.SIGUSR1)

    def kill(self, *peers: str) -> None:
        """SIGKILL these peers (all without arguments) and reap them."""
        for peer in peers or tuple(self.processes):
            process = self.processes.pop(peer, None)
            if process is not None:
                stop(process, signal.SIGKILL)

    def stop(self, *peers: str, timeout_s: float = 45.0) -> dict[str, int]:
        """SIGTERM these peers (all without arguments); their exit codes."""
        chosen = peers or tuple(self.processes)
        for peer in chosen:
            self.processes[peer].terminate()
        return {peer: self.processes.pop(peer).wait(timeout_s) for peer in chosen}

    def get(self, peer: str, path: str, *, timeout_s: float = 10.0, token: str = "") -> Any:
        """The JSON answer of one peer; None when it does not answer."""
        url = f"http://{self.host[peer]}:{self.http[peer]}{path}"
        request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"} if token else {})
        try:
            with urllib.request.urlopen(request, timeout=timeout_s) as answer:  # noqa: S310 - it begins with http
                return json.load(answer)
        except urllib.error.HTTPError as error:
            with error:
                body = error.read()
            return {"status_code": error.code, "body": body.decode(errors="replace")}
        except OSError:
            return None

    def act(self, peer: str, path: str, body: object = None, *, timeout_s: float = 30.0) -> Any:
        """POST to one peer as an administrator, with `body` as JSON if there is one; its JSON answer."""
        headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": "application/json"}
        url = f"http://{self.host[peer]}:{self.http[peer]}{path}"
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(url, data, method="POST", headers=headers)
        try:
            with urllib.request.urlopen(request, timeout=timeout_s) as answer:  # noqa: S310 - it begins with http
                return json.load(answer)
        except urllib.error.HTTPError as error:
            with error:
                refusal = error.read()
            # The summary of a test run shows only the message, so it must name the request and the cause.
            message = f"{error.reason}: POST {path} at {peer}: {refusal.decode(errors='replace')}"
            raise urllib.error.HTTPError(url, error.code, message, error.headers, BytesIO(refusal)) from None

    def status(self, peer: str) -> Any:
        """`/api/v1/status` of one peer."""
        return self.get(peer, "/api/v1/status")

    def is_true(self, peer: str, path: str) -> bool:
        """Whether a role or readiness path of the peer answers 200."""
        url = f"http://{self.host[peer]}:{self.http[peer]}{path}"
        try:
            with urllib.request.urlopen(url, timeout=2.0) as answer:
                return bool(answer.status == 200)
        except urllib.error.HTTPError as refusal:
            refusal.close()
            return False
        except OSError:
            return False

    def wait_ready(self, *peers: str, timeout_s: float = 30.0) -> None:
        """Wait until these peers (all without arguments) are ready to serve."""

        def is_ready(peer: str) -> bool:
            self.check_alive(peer)
            return self.is_true(peer, "/readyz")

        for peer in peers or tuple(self.processes):
            wait_for(partial(is_ready, peer), timeout_s, f"peer {peer} ready")

    def check_alive(self, *peers: str) -> None:
        """Assert that none of these peers (by default all) has exited unexpectedly."""
        for name in peers or tuple(self.processes):
            code = self.processes[name].poll()
            assert code is None, f"peer {name} ended by itself with code {code}:\n{self.log(name)[-2000:]}"

    def wait_command_version(self, timeout_s: float) -> None:
        """Wait until every peer accepts all commands. A new cluster is ready a moment before that."""

        def lowest() -> int:
            docs = (self.get(peer, "/api/v1/cluster", token=ADMIN_TOKEN) or {} for peer in self.processes)
            return min(doc.get("gate", 0) for doc in docs)

        wait_for(lambda: lowest() >= self.command_version, timeout_s, "the newest command version")

    def alerter(self, timeout_s: float = 30.0) -> str:
        """The peer that is the alerter, once there is one."""
        return wait_for(
            lambda: next((p for p in tuple(self.processes) if self.is_true(p, "/alerter")), ""),
            timeout_s,
            "an alerter",
        )

    def wait_verdict(self, service: str, level: str, *, timeout_s: float = 20.0) -> None:
        """Wait until every running peer shows this status for the service."""
        for peer in tuple(self.processes):
            wait_for(
                lambda name=peer: self.verdict(name, service) == level,  # type: ignore[misc] # the default binds the name
                timeout_s,
                f"{service} {level} on {peer}",
            )

    def verdict(self, peer: str, service: str) -> str:
        """The status one peer shows; "" when it does not answer."""
        answer = self.get(peer, f"/api/v1/services/{service}")
        return str(answer.get("verdict", "")) if isinstance(answer, dict) else ""


def _indented(text: str) -> str:
    return "\n".join(f"  {line}" for line in text.strip().splitlines())


@contextlib.contextmanager
def running(cluster: Cluster, *, timeout_s: float = 30.0) -> Iterator[Cluster]:
    """Start all peers, and wait for an alerter and the newest command version. Kill them afterwards."""
    cluster.start()
    try:
        cluster.wait_ready(timeout_s=timeout_s)
        cluster.alerter()
        cluster.wait_command_version(timeout_s)
        yield cluster
    finally:
        cluster.kill()
