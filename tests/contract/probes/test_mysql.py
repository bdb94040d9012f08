"""MySQL probes against a real MariaDB and against misbehaving servers.

SHA-2 logins are played by the test here; test_drivers.py meets MySQL itself with --full.
"""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Iterator
from typing import Any

import pymysql
import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from support.probes.probing import PATIENCE_S, assert_timeout, condition, probe_once, probe_server
from support.servers.daemons import stopped
from support.servers.databases import TOO_MANY, TOO_MUCH
from support.servers.mariadb import PASSWORD, MariaDb, mariadb
from support.servers.targets import Authority, Handler, endless, hang_up, say

from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.secret import Secret
from watchtower.probes.kinds.mysql import MysqlTarget
from watchtower.probes.kinds.tls import TlsTarget


@pytest.fixture(scope="module")
def server(trusted: Authority) -> Iterator[MariaDb]:
    """One server for all tests of this module."""
    with mariadb(trusted) as running:
        yield running


def target(port: int, **fields: Any) -> MysqlTarget:
    """Where `probe` logs in to `shop`, unless `fields` say otherwise."""
    fields = {"host": "localhost", "user": "probe", "database": "shop", "password": PASSWORD, **fields}
    for name in ("password", "query"):
        if isinstance(fields.get(name), str):
            fields[name] = Secret(fields[name])
    return MysqlTarget(port=port, **fields)


def see(server: MariaDb, service: dict[str, Any] | None = None, **fields: Any) -> Result:
    """One probe of the real server."""
    return asyncio.run(probe_once(target(server.port, **fields), **(service or {})))


def test_a_login_and_a_query(server: MariaDb) -> None:
    """`select 1` is good, and its phases are distinguished: here the server speaks first."""
    result = see(server)
    assert (result.opinion, result.kind) == (Opinion.UP, ResultKind.OK), result.text
    assert result.text.startswith("1 row in ")
    assert str(result.facts["server"]).startswith("MariaDB 1")
    assert list(result.phases_ms) == ["resolve", "connect", "first_byte", "transfer", "login", "query"]
    assert (result.facts["rows"], "value" in result.facts) == (1, False)


def test_without_database_and_without_password(server: MariaDb) -> None:
    """Neither is needed where the server does not ask for it."""
    assert see(server, database="").opinion is Opinion.UP
    assert see(server, user="open", password=None, database="").opinion is Opinion.UP


def test_over_tls(server: MariaDb) -> None:
    soon = condition("cert.expires > 60d", "cert.expires", ">", 60 * 86_400.0)
    result = see(server, {"warn": (soon,)}, user="only_tls", tls=True)
    assert (result.opinion, result.text[:22]) == (Opinion.DEGRADED, "certificate expires in")
    assert (result.facts["tls.version"], result.facts["cert.issuer"]) == ("TLSv1.3", "CN=Test Authority")
    assert {"first_byte", "tls", "login", "query"} <= set(result.phases_ms)
    wrong = see(server, tls=True, host="127.0.0.1")
    assert (wrong.kind, wrong.facts["cert.names"]) == (ResultKind.TLS, "localhost")
    assert see(server, tls=True, host="127.0.0.1", server_name="localhost").opinion is Opinion.UP
    assert see(server, tls=True, host="127.0.0.1", verify=False).opinion is Opinion.UP
    assert see(server, user="only_tls", ssl_mode="never").text.startswith("login refused: Access denied")


def test_a_certificate_without_a_login(server: MariaDb) -> None:
    """A tls service with `starttls: mysql` checks the certificate alone."""
    result = asyncio.run(probe_once(TlsTarget(host="localhost", port=server.port, starttls="mysql")))
    assert result.opinion is Opinion.UP, result.text
    assert "certificate valid for 30 days" in result.text


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"password": "wrong"}, "login refused: Access denied for user 'probe'@'127.0.0.1'"),
        ({"password": "wrong", "tls": True}, "login refused: Access denied for user 'probe'@'127.0.0.1'"),
        (
            {"password": None},
            "login refused: Access denied for user 'probe'@'127.0.0.1' (using password: NO)",
        ),
        ({"user": "nobody"}, "login refused: Access denied for user 'nobody'@'127.0.0.1'"),
        ({"user": "locked"}, "login refused: Access denied, this account is locked (4151)"),
        ({"user": "elsewhere"}, "login refused: Access denied for user 'elsewhere'@'127.0.0.1'"),
        ({"user": "modern", "password": "wrong"}, "login refused: Access denied for user 'modern'"),
        ({"database": "nope", "tls": True}, "no such database, or not permitted: Access denied for user"),
        ({"database": "nope"}, "no such database, or not permitted: Access denied for user 'probe'@'%'"),
        ({"query": "selekt 1"}, "query failed: You have an error in your SQL syntax"),
        ({"query": "select * from nothing"}, "query failed: Table 'shop.nothing' doesn't exist (1146)"),
        ({"query": "delete from orders"}, "query failed: DELETE command denied to user 'probe'"),
        ({"query": "kill connection_id()"}, "connection ended by the server: Connection was killed (1927)"),
    ],
)
def test_refusals_are_reported(server: MariaDb, fields: dict[str, Any], text: str) -> None:
    """Each is down with the server's own reason and what it means, without the password."""
    result = see(server, **fields)
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.STATUS), result.text
    assert result.text.startswith(text)
    assert PASSWORD not in result.text


def test_states_of_the_server(server: MariaDb) -> None:
    server.admin("grant select on *.* to probe@'%'; set global read_only = 1")
    try:
        gone = see(server, database="nope")
        read_only = see(server, query="update orders set note = 'x'")
    finally:
        server.admin("revoke select on *.* from probe@'%'; set global read_only = 0")
    assert gone.text == "no such database: Unknown database 'nope' (1049)"
    assert read_only.text.startswith("read-only: The MariaDB server is running with the --read-only option")

    first, second = (see(server, user="crowded", database="") for _ in range(2))
    assert first.opinion is Opinion.UP
    assert second.text.startswith("too many connections: User 'crowded' has exceeded")


def test_conditions_apply_to_the_query_result(server: MariaDb) -> None:
    two = condition("value == 2", "value", "==", 2.0)
    found = see(server, {"expect": (two,)}, query="select id from orders where note = 'second'")
    assert found.opinion is Opinion.UP
    other = see(server, {"expect": (two,)}, query="select max(id) from orders")
    assert (other.kind, other.text, other.facts["value"]) == (
        ResultKind.CONDITION,
        'value is "3" (expected 2)',
        "3",
    )
    few = condition("rows < 3", "rows", "<", 3.0)
    assert see(server, {"expect": (few,)}, query="select * from orders").text == "rows is 3 (limit 3)"
    none = see(server, {"expect": (two,)}, query="select id from orders where id = 9")
    assert none.text == "no value (expected 2)"
    null = condition("value == null", "value", "==", "null")
    assert see(server, {"expect": (null,)}, query="select null").opinion is Opinion.UP
    long = condition("value contains yx", "value", "contains", "yx")
    for length in (300, 70_000):
        query = f"select concat(repeat('y', {length}), 'x')"
        assert see(server, {"expect": (long,)}, query=query).opinion is Opinion.UP
    first = see(server, {"expect": (two,)}, query="select id from orders where id > 1 order by id")
    assert (first.opinion, first.facts["rows"]) == (Opinion.UP, 2)
    changed = see(server, {"expect": (few,)}, query="update orders set note = 'new' where id = 1")
    assert (changed.opinion, changed.facts["rows"]) == (Opinion.UP, 1)


def test_an_oversized_result_is_abandoned(server: MariaDb) -> None:
    rows = "with recursive n as (select 1 i union all select i + 1 from n where i < 900) select 1 from n a, n"
    assert see(server, query=rows).text == TOO_MANY
    assert see(server, query="select repeat('x', 6000000) from orders").text == TOO_MUCH


def test_ed25519(server: MariaDb) -> None:
    for password in ("a", "long" * 30, PASSWORD):
        server.admin(f"alter user modern identified via ed25519 using password('{password}')")
        pymysql.connect(host="127.0.0.1", port=server.port, user="modern", password=password.encode()).close()
        assert see(server, user="modern", password=password, database="").opinion is Opinion.UP


def test_timeouts_name_their_phase(server: MariaDb) -> None:
    assert_timeout(
        "waiting for the result of the query",
        lambda timeout_s: see(server, {"timeout_s": timeout_s}, query="select sleep(9)"),
    )
    with stopped(server.pid):
        assert_timeout("waiting for the answer", lambda timeout_s: see(server, {"timeout_s": timeout_s}))


def packet(number: int, body: bytes) -> bytes:
    """A packet of the protocol."""
    return len(body).to_bytes(3, "little") + bytes([number]) + body


SCRAMBLE = bytes(range(1, 21))
SHA2_PROOF = bytes.fromhex("f16e4bdf1fbf64d96bba0a87b408b36ba19739c0313d446bba6b4165c13c40fc")
"""What PyMySQL 1.2 says of PASSWORD and SCRAMBLE."""


def greeting(plugin: bytes = b"caching_sha2_password", flags: int = 0xFFFFF7FF) -> bytes:
    """What a MySQL 8 says first; without TLS unless `flags` have it."""
    low, high = flags.to_bytes(4, "little")[:2], flags.to_bytes(4, "little")[2:]
    body = b"\x0a8.0.36\0" + bytes(4) + SCRAMBLE[:8] + b"\0" + low + b"\x2d\x02\0" + high
    return packet(0, body + b"\x15" + bytes(10) + SCRAMBLE[8:] + b"\0" + plugin + b"\0")


OK = b"\0\0\0\x02\0\0\0"
END = b"\xfe\0\0\x02\0"
RESULT = packet(1, b"\x01") + packet(2, b"column") + packet(3, END) + packet(4, b"\x017") + packet(5, END)


def after_login(*replies: bytes) -> Handler:
    """Greet; say each reply after hearing something, and then nothing more."""

    async def handler(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(greeting())
        for reply in replies:
            await reader.read(4096)
            writer.write(reply)
        await reader.read()

    return handler


def answer(handler: Handler, *, timeout_s: float = PATIENCE_S, **fields: Any) -> Result:
    """One probe of a server that runs `handler`."""
    return probe_server(handler, lambda port: target(port, **fields), timeout_s=timeout_s)


@pytest.mark.parametrize("product", [b"MySQL Community Server - GPL", b"(ProxySQL)"])
def test_the_wait_for_a_lock_is_limited_unless_proxysql_answers(product: bytes) -> None:
    """After a SET that it does not know, ProxySQL refuses a query that its rules send to a replica."""
    received: list[bytes] = []
    comment = RESULT.replace(packet(4, b"\x017"), packet(4, bytes([len(product)]) + product))

    async def handler(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(greeting())
        await reader.read(4096)
        writer.write(packet(2, OK))
        while query := (await reader.read(4096))[5:]:
            received.append(query)
            replies = {b"select @@version_comment limit 1": comment, b"select id from orders": RESULT}
            writer.write(replies.get(query, packet(1, OK)))

    result = answer(handler, query="select id from orders")
    assert result.opinion is Opinion.UP, result.text
    assert any(query.startswith(b"set ") for query in received) is (b"ProxySQL" not in product)


def test_the_fast_login_of_mysql_8() -> None:
    """The proof is SHA256(password) xor SHA256(SHA256(SHA256(password)) + scramble)."""
    received: list[bytes] = []

    async def handler(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(greeting())
        received.append(await reader.read(4096))
        writer.write(packet(2, b"\x01\x03") + packet(3, OK))
        received.append(await reader.read(4096))
        writer.write(RESULT)
        await reader.read(4096)  # the settings that commits depend on
        writer.write(packet(1, OK))
        received.append(await reader.read())

    result = answer(handler)
    assert (result.opinion, result.facts["server"]) == (Opinion.UP, "MySQL 8.0.36"), result.text
    assert SHA2_PROOF in received[0]
    assert PASSWORD.encode() not in received[0]
    assert received[1:] == [packet(0, b"\x03select 1"), packet(0, b"\x01")], "a query, and a goodbye"


@pytest.mark.parametrize(
    ("handler", "outcome", "text"),
    [
        (
            say(b"SSH-2.0-OpenSSH\r\n"),
            ResultKind.PROTOCOL,
            'not MySQL: unexpected greeting "SSH-2.0-OpenSSH"',
        ),
        (say(b"220 mail\r\n"), ResultKind.PROTOCOL, 'not MySQL: unexpected greeting "220 mail"'),
        (say(packet(0, b"\x09old")), ResultKind.PROTOCOL, "not MySQL: unexpected greeting "),
        (say(packet(0, b"\x0a8.0\0short")), ResultKind.PROTOCOL, "not MySQL: its greeting is too short"),
        (
            say(packet(0, b"\xff\x10\x04Too many connections")),
            ResultKind.STATUS,
            "too many connections: Too many",
        ),
        (
            say(packet(0, b"\xff\x69\x04Host is blocked")),
            ResultKind.STATUS,
            "login refused: Host is blocked (1129)",
        ),
        (say(b"\x20\0\0\0\x0a", hang_up), ResultKind.PROTOCOL, "closed in the middle of a message"),
        (
            after_login(packet(2, b"\x01\x04"), packet(4, b"\x01no key")),
            ResultKind.STATUS,
            "login refused: the server has no RSA key that can encrypt the password; set `tls: true`",
        ),
        (
            after_login(packet(2, b"\xfemysql_clear_password\0")),
            ResultKind.INCONCLUSIVE,
            "requests the password in clear text; use TLS",
        ),
        (
            after_login(packet(2, b"\xfe")),
            ResultKind.INCONCLUSIVE,
            "requires pre-4.1 password authentication",
        ),
        (
            after_login(*[packet(2, b"\xfemysql_native_password\0x\0")] * 9),
            ResultKind.PROTOCOL,
            "too many authentication steps",
        ),
        (after_login(packet(2, b"")), ResultKind.PROTOCOL, "not MySQL: sends an empty packet"),
        (after_login(packet(2, b"\x07?")), ResultKind.PROTOCOL, "not MySQL: answers the login with"),
        (
            after_login(packet(2, OK), packet(1, b"\xfb/etc/passwd")),
            ResultKind.PROTOCOL,
            "unexpected request for a local file",
        ),
        (after_login(packet(2, OK), b"\xff\xff\xff\x01"), ResultKind.INCONCLUSIVE, TOO_MUCH),
        (
            after_login(packet(2, b"\xfe" + PASSWORD.encode() + b"\0")),
            ResultKind.INCONCLUSIVE,
            'requires "***"',
        ),
        (
            after_login(packet(2, OK), packet(1, b"\xfe" + b"\xff" * 8) + RESULT * 50_000),
            ResultKind.INCONCLUSIVE,
            TOO_MANY,
        ),
        (
            after_login(packet(2, b"\xff\x15\x04#28000no " + PASSWORD.encode())),
            ResultKind.STATUS,
            "login refused: no *** (1045)",
        ),
    ],
)
def test_unexpected_responses_are_classified(handler: Handler, outcome: ResultKind, text: str) -> None:
    """Each failure has its own kind and message, and none costs time or memory."""
    result = answer(handler)
    opinion = Opinion.UNKNOWN if outcome is ResultKind.INCONCLUSIVE else Opinion.DOWN
    assert (result.opinion, result.kind) == (opinion, outcome), result.text
    assert result.text.startswith(text)


@pytest.mark.parametrize(
    "asked",
    [
        (b"\x01\x04",),
        (b"\xfemysql_clear_password\0",),
        (b"\xfecaching_sha2_password\0" + SCRAMBLE, b"\x01\x04"),
    ],
    ids=["sha2 in full", "in clear text", "switched to sha2"],
)
def test_a_clear_password_is_sent_only_over_tls(trusted: Authority, asked: tuple[bytes, ...]) -> None:
    """MySQL 8 requests the password itself at a user's first login."""
    received: list[bytes] = []

    def serve(listener: socket.socket) -> None:
        # Not by asyncio: its reader would take the client's handshake for more words in the clear.
        client, _ = listener.accept()
        client.settimeout(PATIENCE_S)
        client.sendall(greeting(flags=0xFFFFFFFF))
        received.append(client.recv(36))
        with trusted.context("localhost").wrap_socket(client, server_side=True) as secured:
            for number, reply in enumerate((*asked, OK)):
                received.append(secured.recv(4096))
                secured.sendall(packet(2 * number + 3, reply))
            secured.recv(4096)
            secured.sendall(RESULT)
            secured.recv(4096)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, args=(listener,))
        thread.start()
        result = asyncio.run(probe_once(target(listener.getsockname()[1], tls=True)))
        thread.join(PATIENCE_S)
    assert result.opinion is Opinion.UP, result.text
    assert (len(received[0]), received[0][4:8]) == (36, received[1][4:8]), (
        "a request for TLS, said again over it"
    )
    assert received[-1] == packet(2 * len(asked) + 2, PASSWORD.encode() + b"\0")


def test_the_first_login_of_mysql_8_without_tls() -> None:
    """The password is masked with the scramble, and encrypted with the server's key."""
    key, received = rsa.generate_private_key(65_537, 2_048), []
    pem = key.public_key().public_bytes(
        serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    )

    async def handler(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for reply in (greeting(), packet(2, b"\x01\x04"), packet(4, b"\x01" + pem), packet(6, OK), RESULT):
            writer.write(reply)
            received.append(await reader.read(4096))

    assert answer(handler).opinion is Opinion.UP
    assert received[1] == packet(3, b"\x02")
    digest = hashes.SHA1()  # noqa: S303 - the protocol prescribes it
    masked = key.decrypt(received[2][4:], padding.OAEP(padding.MGF1(digest), digest, None))
    assert bytes(a ^ b for a, b in zip(masked, SCRAMBLE, strict=False)) == PASSWORD.encode() + b"\0"


def test_preferred_tls_goes_on_without_it() -> None:
    """The same connection is used, because MySQL counts an abandoned one against the client's host."""
    assert answer(after_login(packet(2, OK), RESULT), ssl_mode="prefer").opinion is Opinion.UP


def test_tls_that_is_not_offered() -> None:
    assert answer(say(greeting()), tls=True).text == "does not offer TLS"


def test_an_answer_in_single_bytes_is_understood() -> None:

    async def bytewise(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for payload in (greeting(), packet(2, OK), RESULT):
            for byte in payload:
                writer.write(bytes([byte]))
                await writer.drain()
            await reader.read(4096)

    assert answer(bytewise).facts["rows"] == 1
    flood = answer(say(greeting() + packet(2, OK) + RESULT[:-9], endless(packet(4, b"\x017") * 1000)))
    assert flood.text == TOO_MANY
