"""A PostgreSQL that can be killed, frozen and cut off, and HTTP services whose health depends on it."""

from __future__ import annotations

import contextlib
import http.server
import os
import signal
import socketserver
import subprocess
import threading
from collections.abc import Iterator

import psycopg
from support.cluster.networks import Networks
from support.cluster.processes import wait_for
from support.servers import postgres
from support.servers.databases import READY_S, as_user, folder_of, running

HOST = "db"


class Database:
    """The server, in a network namespace of its own. Each fault lasts for its `with`."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self._networks = stack.enter_context(Networks((HOST,)))
        self._folder = stack.enter_context(folder_of(postgres.USER))
        self._server = stack.enter_context(contextlib.ExitStack())
        self.gateway = self._networks.gateway
        """An address of this machine that is not loopback."""
        self.url = f"postgres://trusted@{self._networks.address[HOST]}/postgres"
        postgres.initialize(postgres.debian_programs(), self._folder, superuser="trusted")
        self._start()

    def answers(self, timeout_s: int) -> bool:
        """Whether it accepts a login. A query has no timeout, and would hang if a fault began just then."""
        try:
            psycopg.connect(self.url, connect_timeout=timeout_s, sslmode="disable").close()
        except psycopg.OperationalError:
            return False
        return True

    @contextlib.contextmanager
    def killed(self) -> Iterator[None]:
        self._signal(signal.SIGKILL)
        self._server.close()
        yield
        self._start()

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        self._signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._signal(signal.SIGCONT)

    @contextlib.contextmanager
    def cut_off(self) -> Iterator[None]:
        self._networks.filter(HOST, "tcp dport 5432 drop")
        yield
        subprocess.run([*self._networks.prefix()[HOST], "nft", "delete table inet faults"], check=True)

    def _start(self) -> None:
        options = ("-D", "data", "-h", "0.0.0.0", "-k", self._folder, "-F", "-N", "500")
        command = as_user(postgres.USER, postgres.debian_programs() / "postgres", *options)
        server = running([*self._networks.prefix()[HOST], *command], self._folder, postgres.CLEAN_STOP)
        self._pid = self._server.enter_context(server)
        wait_for(lambda: self.answers(2), READY_S, "PostgreSQL answers")

    def _signal(self, number: signal.Signals) -> None:
        os.kill(self._pid, signal.SIGSTOP)  # it must not fork meanwhile
        children = subprocess.run(["pgrep", "-P", str(self._pid)], capture_output=True, check=False).stdout
        for pid in (*map(int, children.split()), self._pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)


@contextlib.contextmanager
def applications(database: Database, count: int) -> Iterator[dict[str, str]]:
    """The health URL of each service by name. They notice an outage in three ways, in turn.

    `pooled` answers at once with the result of a check in the background. `impatient` connects, and gives up
    after 2 s. `patient` waits longer than a probe does.
    """
    is_connected, is_over = threading.Event(), threading.Event()
    is_connected.set()
    checks = {
        "pooled": is_connected.is_set,
        "impatient": lambda: database.answers(2),
        "patient": lambda: database.answers(15),
    }

    def check_pool() -> None:
        while not is_over.wait(0.5):
            (is_connected.set if database.answers(2) else is_connected.clear)()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200 if checks[self.path.split("/")[1]]() else 503)
            self.send_header("Content-Length", "0")
            with contextlib.suppress(ConnectionError):
                self.end_headers()

        def log_message(self, *_: object) -> None:
            """Say nothing."""

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True
        request_queue_size = 256

    with Server(("127.0.0.1", 0), Handler) as server:
        for work in (server.serve_forever, check_pool):
            threading.Thread(target=work, daemon=True).start()
        ways = [list(checks)[number % len(checks)] for number in range(count)]
        url = f"http://127.0.0.1:{server.server_address[1]}"
        try:
            yield {f"{way}-{number}": f"{url}/{way}/{number}" for number, way in enumerate(ways)}
        finally:
            is_over.set()
            server.shutdown()
