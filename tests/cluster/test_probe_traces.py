"""What 1,000 probes from another address leave in the log of a real server.

The table in docs/reference/probes.md is written from the figures that these tests print.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import shutil
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pymysql
import pytest
from support.cluster.processes import wait_for
from support.servers import mariadb, postgres, rabbitmq, redis, stock
from support.servers.daemons import SOA_QUERY
from support.servers.databases import folder_of
from support.servers.elsewhere import CLIENT, from_elsewhere, own_network
from support.servers.hierarchy import ADDRESSES, Hierarchy
from support.servers.mosquitto import PASSWORD, mosquitto
from support.servers.mysql import mysql
from support.servers.targets import Authority

from watchtower.clock import SystemClock
from watchtower.config.loader import service_from_url
from watchtower.core.model import Opinion
from watchtower.core.settings import DnsSettings, Service
from watchtower.core.values import read_trust_anchor
from watchtower.probes.prober import Prober

pytestmark = pytest.mark.full

RUNS = 1_000
NOTHING: dict[str, int] = {}


async def _results(service: Service, runs: int, interval_s: float) -> Counter[str]:
    clock, seen = SystemClock(), Counter[str]()
    prober = Prober(clock, "a", lambda _peer: True)
    try:
        for _ in range(runs):
            began_boot = clock.now().boot
            result = await prober.probe(service, began_boot + service.timeout_s)
            seen["up" if result.opinion is Opinion.UP else result.text] += 1
            await asyncio.sleep(began_boot + interval_s - clock.now().boot)  # noqa: TID251 - the interval
    finally:
        await prober.close()
    return seen


class Survey:
    """Probes the servers that a test starts on `stack`."""

    def __init__(self, stack: contextlib.ExitStack, measured: Callable[[str], None]) -> None:
        self.stack, self._measured = stack, measured
        self.folder = stack.enter_context(folder_of("root"))
        self.authority = Authority(self.folder)
        self.log = self.folder / "log"
        self.dns = DnsSettings()

    def start(self, server: Callable[[Path, Path], contextlib.AbstractContextManager[None]]) -> None:
        """Start a server of `stock`."""
        pem = Path(shutil.copy(self.authority.pem("localhost"), self.folder / "server.pem"))
        pem.chmod(0o644)
        self.stack.enter_context(server(self.folder, pem))

    def probe(self, url: str, runs: int = RUNS, interval_s: float = 0.0, **keys: Any) -> Counter[str]:
        """How often the service is up, and how often it fails for each reason."""
        if re.match("tls|https|wss|grpcs|smtps|imaps|rediss|amqps|mqtts", url) or {"starttls", "tls"} & set(
            keys
        ):
            keys["ca"] = str(self.authority.ca_file)
        service = self.dns.applied_to(service_from_url(url, options=keys))
        with from_elsewhere():
            return asyncio.run(_results(service, runs, interval_s))

    def leaves(self, lines: dict[str, int], url: str, **keys: Any) -> None:
        """All probes are up, and no connection stays open.

        `lines` has a pattern for every new line of the log, with the number of such lines that is awaited.
        """
        self.log.touch()
        logged = self.log.stat().st_size

        def counts() -> Counter[str]:
            new = self.log.read_bytes()[logged:].decode(errors="replace").splitlines()
            return Counter(next((one for one in lines if re.search(one, line)), line) for line in new)

        assert self.probe(url, **keys) == {"up": RUNS}
        for state in ("established", "close-wait"):
            wait_for(lambda state=state: not stock.sockets(state, f"dst {CLIENT}"), 10, f"none is {state}")
        with contextlib.suppress(AssertionError):
            wait_for(lambda: counts() >= Counter(lines), 10, "the log is written")
        found = counts()
        self._measured(f"{url} {keys.get('starttls', '')}: {dict(found.most_common(5))}")
        assert found >= Counter(lines)
        assert set(found) <= set(lines)


def each(*patterns: str) -> dict[str, int]:
    """These lines for each probe."""
    return dict.fromkeys(patterns, RUNS)


@pytest.fixture
def survey(measured: Callable[[str], None]) -> Iterator[Survey]:
    with own_network(), contextlib.ExitStack() as stack:
        yield Survey(stack, measured)


def test_nginx(survey: Survey) -> None:
    survey.start(stock.nginx)
    survey.leaves(each('"GET / HTTP'), "http://localhost/")
    survey.leaves(each('"GET / HTTP'), "https://localhost/")
    survey.leaves(NOTHING, "tls://localhost")
    survey.leaves(NOTHING, "tcp://localhost:443")


def test_websockets(survey: Survey) -> None:
    survey.start(stock.websockets)
    survey.leaves(NOTHING, "ws://localhost/")
    survey.leaves(NOTHING, "wss://localhost/")


def test_grpcio(survey: Survey) -> None:
    survey.start(stock.grpcio)
    survey.leaves(NOTHING, "grpc://localhost:80")
    survey.leaves(NOTHING, "grpcs://localhost")


def test_sshd_without_penalties(survey: Survey) -> None:
    survey.start(stock.debian_sshd)
    closed = "^Connection (closed|reset) by "
    survey.leaves(each(closed), "ssh://localhost", interval_s=0.05)
    survey.leaves(each("^kex_exchange_identification", closed), "tcp://localhost:22", interval_s=0.05)


@pytest.mark.early
@pytest.mark.parametrize("url", ["ssh://localhost", "tcp://localhost:22"])
def test_sshd_has_no_penalty_for_the_shortest_interval(survey: Survey, url: str) -> None:
    survey.start(stock.newest_sshd)
    survey.leaves(each("^Connection (closed|reset) by "), url, interval_s=1)


def test_sshd_refuses_more_than_one_probe_a_second(survey: Survey) -> None:
    survey.start(stock.newest_sshd)
    assert survey.probe("ssh://localhost", runs=60, interval_s=0.25)["up"] < 60
    assert "penalty" in survey.log.read_text()


@pytest.mark.parametrize("server", ["exim", "postfix"])
def test_smtp(survey: Survey, server: str) -> None:
    survey.start(getattr(stock, server))
    lines = each(": connect from", ": disconnect from") if server == "postfix" else NOTHING
    survey.leaves(lines and lines | {"daemon started": 0}, "smtp://localhost")
    survey.leaves(lines, "smtp://localhost", starttls="true")
    survey.leaves(lines, "smtps://localhost")
    survey.leaves(lines, "tls://localhost:25", starttls="smtp")
    for url in ("tls://localhost:465", "tcp://localhost:25"):
        survey.leaves(lines and lines | each("lost connection after CONNECT"), url)


def test_dovecot(survey: Survey) -> None:
    survey.start(stock.dovecot)
    lines = each("Info: .* by logging out .no auth attempts")
    survey.leaves(lines | {"starting up": 0}, "imap://localhost")
    survey.leaves(lines, "imap://localhost", starttls="true")
    survey.leaves(lines, "imaps://localhost")
    survey.leaves(lines, "tls://localhost:110", starttls="pop3")


def test_vsftpd(survey: Survey) -> None:
    survey.start(stock.vsftpd)
    survey.leaves(each("CONNECT: Client"), "tls://localhost:21", starttls="ftp")


def test_slapd(survey: Survey) -> None:
    survey.start(stock.slapd)
    survey.leaves({"slapd starting": 0}, "tls://localhost:389", starttls="ldap")


def test_prosody(survey: Survey) -> None:
    survey.start(stock.prosody)
    lines = each("Client connected", "Client disconnected: connection closed")
    survey.leaves(lines | {"^portmanager|^startup": 0}, "tls://localhost:5222", starttls="xmpp")


def test_postgres(survey: Survey) -> None:
    server = survey.stack.enter_context(postgres.postgres(survey.authority))
    survey.log, address = server.folder / "log", f"localhost:{server.port}"
    survey.leaves(NOTHING, f"postgres://probe@{address}/postgres", password=postgres.PASSWORD)
    survey.leaves(NOTHING, f"postgres://probe@{address}/postgres", password=postgres.PASSWORD, tls="true")
    survey.leaves(NOTHING, f"tls://{address}", starttls="postgres")
    survey.leaves(NOTHING, f"tcp://{address}")
    ended_badly = "select sum(sessions_abandoned + sessions_fatal + sessions_killed) from pg_stat_database"
    assert server.admin(ended_badly) == "0"


@pytest.mark.parametrize("product", ["mariadb", "mysql"])
def test_mysql(survey: Survey, product: str) -> None:
    if product == "mariadb":
        options = ("--port=3306", "--skip-name-resolve=0")
        server = survey.stack.enter_context(mariadb.mariadb(survey.authority, *options, is_empty=True))
        refused = each("Access denied for user 'watchtower-no-login'")
    else:
        server = survey.stack.enter_context(mysql(survey.authority, is_stock=True))
        # MySQL picks a plugin at random for an unknown user, and keeps it until it restarts.
        refused = {"_password' is deprecated": 0}
    server.admin(f"create user probe identified by '{mariadb.PASSWORD}'")
    survey.log = server.folder / "log"
    survey.leaves(refused, "tls://localhost:3306", starttls="mysql")
    survey.leaves(refused, "tcp://localhost:3306")
    survey.leaves(NOTHING, "mysql://probe@localhost", password=mariadb.PASSWORD)
    survey.leaves(NOTHING, "mysql://probe@localhost", password=mariadb.PASSWORD, tls="true")
    with (
        pymysql.connect(unix_socket=str(server.folder / "socket"), user="root") as root,
        root.cursor() as rows,
    ):
        rows.execute("show global status")
        status = dict(rows.fetchall())
    assert (status["Aborted_clients"], status["Threads_connected"]) == ("0", "1")
    assert 2 * RUNS <= int(status["Aborted_connects"]) <= 2 * RUNS + 1  # with the wait for the server


def test_redis(survey: Survey) -> None:
    server = survey.stack.enter_context(redis.redis(survey.authority, f"requirepass {redis.PASSWORD}"))
    survey.log = server.folder / "log"
    survey.leaves(NOTHING, f"redis://localhost:{server.port}", password=redis.PASSWORD)
    survey.leaves(NOTHING, f"rediss://localhost:{server.tls_port}", password=redis.PASSWORD)
    survey.leaves(NOTHING, f"tls://localhost:{server.tls_port}")
    survey.leaves(NOTHING, f"tcp://localhost:{server.port}")
    # Each service asks once for CLUSTER INFO.
    errors = server.admin(f"AUTH {redis.PASSWORD}", "INFO errorstats")
    assert re.findall(r"errorstat_\S+", errors) == ["errorstat_ERR:count=2"]


def test_rabbitmq(survey: Survey) -> None:
    server = survey.stack.enter_context(rabbitmq.rabbitmq(survey.authority))
    survey.log, login = server.folder / "log", {"user": "probe", "password": rabbitmq.PASSWORD}
    wait_for(lambda: "* rabbitmq_management_agent" in survey.log.read_text(), 60, "the start is logged")
    lines = each("info.* accepting AMQP", "info.* granted access", "info.* closing AMQP")
    # The broker drops lines from its log when there are hundreds in a second.
    survey.leaves(lines, f"amqp://localhost:{server.port}/%2Fshop", interval_s=0.03, **login)
    survey.leaves(
        lines, f"amqps://localhost:{server.tls_port}/%2Fshop", interval_s=0.03, publish="true", **login
    )
    survey.leaves(NOTHING, f"tls://localhost:{server.tls_port}")
    survey.leaves(NOTHING, f"tcp://localhost:{server.port}")
    wait_for(lambda: not server.api("connections") and not server.api("channels"), 20, "no session is left")


def test_mosquitto(survey: Survey) -> None:
    broker = mosquitto(survey.folder, survey.authority)
    survey.stack.enter_context(broker.running())
    lines = each("New connection from", "New client connected", r"Client watchtower\w+ disconnected\.")
    survey.leaves(lines, broker.url())
    survey.leaves(lines, broker.url(), topic="$SYS/#")
    survey.leaves(
        lines, f"mqtts://localhost:{broker.tls_port}", user="probe", password=PASSWORD, publish="true"
    )


def test_nameservers(survey: Survey) -> None:
    zones = survey.stack.enter_context(Hierarchy(survey.folder).running())
    survey.dns = DnsSettings(roots=(zones.root,), trust_anchor=(read_trust_anchor(zones.anchor.strip()),))
    survey.log = survey.folder / ADDRESSES[1] / "knot.log"
    survey.leaves(NOTHING, f"dns://{ADDRESSES[1]}:{zones.port}/www.good.test")
    survey.leaves(NOTHING, "dns_zone:secure.test")
    survey.leaves(NOTHING, f"udp://{ADDRESSES[1]}:{zones.port}", send=SOA_QUERY)


def test_icmp(survey: Survey) -> None:
    survey.leaves(NOTHING, "icmp://localhost")
