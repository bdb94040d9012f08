"""No probe makes MariaDB or MySQL block the peer's address, lock an account, or keep a session."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pymysql
import pytest
from support.cluster.processes import wait_for
from support.probes.probing import at_deadline, probe_once, probe_url
from support.servers.elsewhere import CLIENT, from_elsewhere, own_network
from support.servers.mariadb import mariadb
from support.servers.mysql import mysql
from support.servers.targets import Authority

from watchtower.config.loader import service_from_url
from watchtower.core.model import Opinion

PASSWORD = "battery-staple"
TLS, TCP, LOGIN = "tls://localhost:3306", "tcp://localhost:3306", f"mysql://app:{PASSWORD}@localhost"
UP, DOWN = Opinion.UP, Opinion.DOWN


@dataclass
class Server:
    """A server on port 3306 that blocks an address after 100 errors, as by default."""

    authority: Authority
    pem: Path
    socket: Path
    restart: Callable[[], None] | None = None
    """MySQL loads a certificate that it cannot verify only when it starts."""

    def rows(self, *statements: str) -> tuple[tuple[Any, ...], ...]:
        """Run statements as root, and return the rows of the last."""
        with pymysql.connect(unix_socket=str(self.socket), user="root") as root, root.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return tuple(cursor.fetchall())

    def present(self, pem: Path) -> None:
        """Change the certificate."""
        shutil.copyfile(pem, self.pem)
        if self.restart:
            self.restart()
            counted = "select 1 from performance_schema.host_cache where count_handshake_errors"
            wait_for(lambda: self.rows(counted), 30, "the wait for the port is counted")
            self.rows("truncate performance_schema.host_cache")
        else:
            self.rows("flush ssl")

    def errors(self) -> int:
        """The errors that count towards a block, once all connections have ended."""
        others = "select 1 from information_schema.processlist where host not in ('', 'localhost')"
        wait_for(lambda: not self.rows(others), 30, "the connections end", 0.01)
        counted = "select ip, host, count_handshake_errors from performance_schema.host_cache"
        ((address, name, errors),) = self.rows(counted)
        assert (address, name) == (CLIENT, "client.test")
        return errors


@contextlib.contextmanager
def _server(product: str, authority: Authority, *, has_tls: bool = True) -> Iterator[Server]:
    with own_network(), contextlib.ExitStack() as stack:
        if product == "mariadb":
            options = ["--port=3306", "--skip-name-resolve=0", "--performance-schema=on"]
            options += ["--max-password-errors=2", f"--ssl={has_tls:d}"]
            started = stack.enter_context(mariadb(authority, *options, is_empty=True))
            server = Server(authority, started.folder / "server.pem", started.folder / "socket")
            locking = ""
        else:
            options = [] if has_tls else ["--tls-version="]
            newest = stack.enter_context(mysql(authority, *options, is_stock=True))
            server = Server(authority, newest.pem, newest.folder / "socket", newest.restart)
            locking = "failed_login_attempts 2 password_lock_time 1"
        server.rows(f"create user app identified by '{PASSWORD}' {locking}")
        with from_elsewhere():
            yield server


@pytest.fixture(scope="module", params=["mariadb", pytest.param("mysql", marks=pytest.mark.full)])
def running(request: pytest.FixtureRequest, trusted: Authority) -> Iterator[Server]:
    with _server(request.param, trusted) as server:
        yield server


@pytest.fixture
def server(running: Server) -> Server:
    running.rows("set global require_secure_transport = off", "truncate performance_schema.host_cache")
    return running


def test_a_client_that_hangs_up_is_counted(server: Server) -> None:
    probe_url(TCP, send="hello")
    assert server.errors() == 1


@pytest.mark.parametrize(("url", "keys"), [(TLS, {"starttls": "mysql", "verify": "false"}), (TCP, {})])
def test_an_application_logs_in_after_more_probes_than_the_limit(
    server: Server, url: str, keys: dict[str, str]
) -> None:
    assert server.rows("select @@max_connect_errors") == ((100,),)
    assert {probe_url(url, **keys).opinion for _ in range(105)} == {UP}
    assert server.errors() == 0
    pymysql.connect(host="127.0.0.1", user="app", password=PASSWORD).close()


@pytest.mark.parametrize(("url", "keys"), [(TLS, {"starttls": "mysql"}), (LOGIN, {"tls": "true"})])
@pytest.mark.parametrize(
    ("name", "fields", "text"),
    [
        ("localhost", {}, "certificate valid for 30 days"),
        ("localhost", {"begins_days": -9, "ends_days": -3}, "certificate expired 3 days ago"),
        ("localhost", {"self_signed": True}, "certificate is self-signed (for localhost)"),
        ("other.test", {}, "certificate is not for localhost but for other.test"),
    ],
)
def test_no_certificate_aborts_the_handshake(
    *, server: Server, url: str, keys: dict[str, str], name: str, fields: dict[str, Any], text: str
) -> None:
    server.present(server.authority.pem(name, **fields))
    result = probe_url(url, **keys)
    assert text in result.text
    assert result.opinion is (UP if "valid" in text else DOWN)
    assert server.errors() == 0


def test_a_rejected_certificate_gets_no_login_of_the_account(server: Server) -> None:
    server.present(server.authority.pem("localhost", self_signed=True))
    for _ in range(3):
        assert "self-signed" in probe_url("mysql://app:wrong@localhost", tls="true").text
    assert probe_url(LOGIN).opinion is UP


@pytest.mark.parametrize(
    ("url", "keys", "opinion"),
    [
        (TCP, {}, UP),
        (TCP, {"expect": "banner contains password"}, UP),
        (TCP, {"expect": "banner contains PostgreSQL"}, DOWN),
        (TLS, {"starttls": "mysql", "verify": "false"}, UP),
        (LOGIN, {}, UP),
        (f"{LOGIN}/missing", {}, DOWN),
        ("mysql://stranger:wrong@localhost", {}, DOWN),
    ],
)
@pytest.mark.parametrize("requires_tls", ["off", "on"])
def test_no_error_is_counted(
    server: Server, url: str, keys: dict[str, str], opinion: Opinion, requires_tls: str
) -> None:
    server.rows(f"set global require_secure_transport = {requires_tls}")
    assert probe_url(url, **keys).opinion is opinion
    assert server.errors() == 0


def test_a_query_that_waits_for_a_lock_leaves_no_session(server: Server) -> None:
    server.rows("create database shop", "create table shop.orders (id int)", "grant select on shop.* to app")
    target = service_from_url(LOGIN, options={"query": "select count(*) from shop.orders"}).target
    text = "timeout after N s while waiting for the result of the query"
    with pymysql.connect(unix_socket=str(server.socket), user="root") as root, root.cursor() as migration:
        migration.execute("lock table shop.orders write")
        assert (
            at_deadline(lambda limit_s: asyncio.run(probe_once(target, timeout_s=limit_s)), text).text == text
        )
        assert server.errors() == 0


def test_the_login_is_no_part_of_the_time(server: Server) -> None:
    assert set(probe_url(TCP).phases_ms) == {"resolve", "connect"}


@pytest.mark.parametrize("product", ["mariadb", pytest.param("mysql", marks=pytest.mark.full)])
def test_a_server_without_tls_counts_no_error(product: str, trusted: Authority) -> None:
    with _server(product, trusted, has_tls=False) as server:
        assert probe_url(TLS, starttls="mysql").text == "does not offer TLS"
        assert probe_url(LOGIN, tls="true").text == "does not offer TLS"
        assert server.errors() == 0
