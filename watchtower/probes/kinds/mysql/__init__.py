"""MySQL and MariaDB: a login and one query.

The login is native, SHA-2, ed25519, or clear text over TLS. A server's request for a local file is refused.

The server blocks an address after `max_connect_errors` connections that end before the login. A refused login
is not among them, so a probe that does not log in ends with one: see `leave`.
"""

from __future__ import annotations

import contextlib
import hashlib
import math
from collections.abc import AsyncIterator, Iterator
from functools import partial
from itertools import cycle, islice
from typing import TYPE_CHECKING, Annotated, Any, Final

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.addresses import parse_endpoint
from watchtower.core.keys import Key, ListOf, Value
from watchtower.core.secret import Secret
from watchtower.probes.failures import NoTlsError, ProtocolError, RefusalError
from watchtower.probes.kind import CERTIFICATE, IP, REACHABLE, ProbeKind
from watchtower.probes.kinds.login import (
    LOGIN_TIMES,
    ROW_FIELDS,
    DialogueResult,
    Endpoint,
    LoginTarget,
    Rows,
    SqlQuery,
    StartTls,
    read_identifier,
)
from watchtower.probes.kinds.login_urls import (
    CA,
    CERT,
    KEY,
    SSL_MODES,
    Option,
    choice,
    field,
    flag,
    parse_login_url,
    with_ssl_mode,
)
from watchtower.probes.kinds.mysql import commits
from watchtower.probes.kinds.mysql.ed25519 import sign
from watchtower.probes.kinds.mysql.replication import DENIED, REPLICAS_MAX, DeniedError, MysqlReplication
from watchtower.probes.kinds.sessions import (
    IN_THE_CLEAR,
    Login,
    Session,
    TransportRefusalError,
    UnsupportedLoginError,
    open_session,
    run_dialogue,
)
from watchtower.probes.kinds.sql_replication import Record, Select, read_in_time, record_of
from watchtower.probes.kinds.writes import WriteCheck
from watchtower.probes.net.connection import SHOWN_MAX, Connection, quoted
from watchtower.probes.probe import Observation, ProbeRun
from watchtower.probes.redundancy import REDUNDANCY, is_wanted

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

GOODBYE: Final = b"\x01\x00\x00\x00\x01"
NO_ACCOUNT: Final = "watchtower-no-login"
"""The user of a login that is meant to be refused. A real account could be locked for that."""
_DEFAULT_QUERY: Final = Secret("select 1")
_LEAVE_S: Final = 3.0
_TLS: Final = 0x800
_WANTED: Final = 0x1 | 0x4 | 0x8 | 0x200 | 0x2000 | 0x8000 | 0x20000 | 0x80000
"""The capability flags: long password, long flag, a database (an empty name means none), protocol 4.1,
transactions, a 20-byte scramble, multiple results and authentication plugins. They are the same before and
after TLS begins."""
_UTF8: Final = 45
_PACKET_MAX: Final = 0x1000000
_STEPS_MAX: Final = 5
_NATIVE: Final = "mysql_native_password"
_SHA2: Final = "caching_sha2_password"
_SHA256: Final = "sha256_password"
_ED25519: Final = "client_ed25519"
_CLEAR_TEXT: Final = ("mysql_clear_password", "dialog")
_KEY_REQUESTS: Final = {_SHA256: b"\x01", _SHA2: b"\x02"}
_KEY_BYTES_MAX: Final = 2_048
"""Enough for the PEM of an RSA key of 8,192 bits."""
_MORE_RESULTS: Final = 0x8
_LOGIN_ERRORS: Final = (1045, 1129, 1130, 1131, 1698, 1820, 1862, 3118, 3159, 4151)
_EXPLANATIONS: Final = {
    **dict.fromkeys(_LOGIN_ERRORS, "login refused"),
    1044: "no such database, or not permitted",
    1049: "no such database",
    **dict.fromkeys((1040, 1203, 1226), "too many connections"),
    1053: "shutting down",
    1927: "connection ended by the server",
    **dict.fromkeys((1290, 1792, 1836), "read-only"),
}
"""Explanations by error number; the server's own text is appended."""
_NODE_MODES: Final = {'{"rejectUnauthorized":true}': "verify-full", '{"rejectUnauthorized":false}': "require"}
_OPTIONS: Final[dict[str, Option]] = {
    "ssl-mode": choice("ssl_mode", SSL_MODES),
    **dict.fromkeys(("ssl", "tls"), choice("wanted_mode", SSL_MODES | _NODE_MODES)),
    "sslaccept": choice("ssl_mode", {"strict": "verify-full", "accept_invalid_certs": "require"}),
    "useSSL": flag("wanted_mode", "require", "disable"),
    "requireSSL": flag("required_mode", "require", ""),
    "ssl_disabled": flag("wanted_mode", "disable", ""),
    **dict.fromkeys(("ssl_verify_cert", "verifyServerCertificate"), flag("cert_mode", "verify-ca", "")),
    **dict.fromkeys(("ssl_verify_identity", "ssl_check_hostname"), flag("name_mode", "verify-full", "")),
    "ssl-ca": CA,
    "ssl-cert": CERT,
    "ssl-key": KEY,
    **dict.fromkeys(("database", "db"), field("database", read_identifier)),
}


class _LoginError(RefusalError):
    """The server refuses this user or password, as opposed to a database or one more connection."""


class MysqlTarget(LoginTarget, frozen=True, kw_only=True, tag="mysql"):
    """A MySQL or MariaDB server."""

    database: str = ""
    tls: StartTls = False
    query: SqlQuery = _DEFAULT_QUERY
    replica_hosts: Annotated[
        tuple[Endpoint, ...],
        Key(
            ListOf(Value(partial(parse_endpoint, default_port=3306), "host[:3306]"), REPLICAS_MAX),
            "replicas to query for `replicas`, `lag` and `failover`, with the same login",
        ),
    ] = ()

    default_user = "root"


def parse_mysql_target(text: str) -> MysqlTarget:
    """Parse `mysql://[user[:password]@]host[:3306][,...][/database][?options]`, or mariadb://."""
    fields, path = parse_login_url(text, 3306, "mysql://user@host/database", _OPTIONS)
    fields.setdefault("database", read_identifier(path) if path else "")
    # Without `ssl-mode`, the strictest of the older options counts.
    modes = [fields.pop(f"{name}_mode", "") for name in ("name", "cert", "required", "wanted")]
    modes.append("require" if "ca" in fields or "cert" in fields else "")
    return MysqlTarget(**with_ssl_mode(fields, max(modes, key=["", *SSL_MODES].index)))


async def probe(target: MysqlTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Log in, run the query and check commits; read the replication too if a condition uses it."""

    async def dialogue(session: Session) -> DialogueResult:
        connection = session.connection
        if target.query != _DEFAULT_QUERY and session.server.startswith("MySQL"):
            await _limit_lock_wait(connection, run)
        connection.begin("query")
        with connection.long_result():
            rows = await run_query(connection, target.query.reveal())
        facts: dict[str, Any] = {**rows.facts()}
        select, connect = partial(_select, connection), partial(_replica_session, target, tools)
        replication, writes = tools.memory(
            target, lambda: (MysqlReplication(tools.clock, connect, target.replica_hosts), WriteCheck())
        )
        if is_wanted(run):
            facts |= await read_in_time(replication.read(select, run), target, run)
        blocked = await writes.why_blocked(partial(commits.why_blocked, select, run), run)
        return DialogueResult(text=str(rows), facts=facts, blocked=blocked)

    return await run_dialogue(target, tools, run, _login(target), dialogue)


async def _limit_lock_wait(connection: Connection, run: ProbeRun) -> None:
    """MySQL waits a year for a locked table, even if the client is gone. Each probe would leave a session."""
    limit = f"least(@@lock_wait_timeout, {math.ceil(connection.left_s()) + 1})"
    began_s = run.elapsed_s()
    with contextlib.suppress(RefusalError):  # other servers speak this protocol too
        # ProxySQL answers this exact text itself. After the SET it would refuse queries for a replica.
        product = await run_query(connection, "select @@version_comment limit 1")
        if "ProxySQL" not in str(product.value):
            await run_query(connection, f"set session lock_wait_timeout = cast({limit} as unsigned)")
    run.overhead_s += run.elapsed_s() - began_s


def _login(target: MysqlTarget) -> Login:
    async def log_in(connection: Connection, greeted: str) -> str:
        # With TLS the greeting was read before the handshake.
        greeting = parse_greeting(greeted.encode("latin-1") or await read_greeting(connection))
        connection.begin("login")
        try:
            await _authenticate(connection, greeting, target)
        except _LoginError as error:
            # A user with REQUIRE SSL gets the same error as for a wrong password.
            if greeting.capabilities & _TLS:
                raise TransportRefusalError(str(error)) from None
            raise
        return greeting.version

    return Login(log_in, GOODBYE, starttls, leave=leave)


@contextlib.asynccontextmanager
async def _replica_session(
    target: MysqlTarget, tools: Tools, endpoint: Endpoint, run: ProbeRun
) -> AsyncIterator[Select]:
    login = _login(replace(target, database=""))
    connection = (await open_session(target, endpoint, tools, run, login)).connection
    try:
        connection.begin("query")
        yield partial(_select, connection)
    finally:
        connection.close_with(GOODBYE)


class Greeting(Struct, frozen=True, kw_only=True):
    """The server's initial handshake packet. `version` is like `MariaDB 10.11.6`."""

    version: str
    capabilities: int
    scramble: bytes
    plugin: str


async def starttls(connection: Connection) -> str:
    """Read the greeting and request TLS. Returns the greeting, whose scramble the login needs."""
    packet = await read_greeting(connection)
    if not parse_greeting(packet).capabilities & _TLS:
        raise NoTlsError(greeting=packet.decode("latin-1"))
    await _send(connection, 1, _capabilities(_WANTED | _TLS))
    return packet.decode("latin-1")


async def leave(connection: Connection, greeted: str) -> None:
    """Finish the handshake with a login that has no password. Reads the greeting unless it is `greeted`."""
    nobody = MysqlTarget(host="", port=0, user=NO_ACCOUNT, ssl_mode="disable")
    async with connection.ending(_LEAVE_S):
        greeting = parse_greeting(greeted.encode("latin-1") or await read_greeting(connection))
        await _authenticate(connection, greeting, nobody)
        # An anonymous account accepts any user.
        await connection.send(GOODBYE)


async def read_greeting(connection: Connection) -> bytes:
    """Read the greeting packet. Raises ProtocolError, RefusalError, EOFError."""
    head = await connection.exactly(4)
    length = int.from_bytes(head[:3], "little")
    if head[3] != 0 or not 1 <= length <= 4_096:
        raise ProtocolError(f"not MySQL: unexpected greeting {quoted(head + connection.unread)}")
    body = await connection.exactly(length)
    if body[0] == 0xFF:
        raise _error(body, otherwise="rejected the request")
    if body[0] != 10:
        raise ProtocolError(f"not MySQL: unexpected greeting {quoted(head + body)}")
    return body


def parse_greeting(body: bytes) -> Greeting:
    """Parse the greeting packet. Raises ProtocolError."""
    version, _, rest = body[1:].partition(b"\0")
    if len(rest) < 44:
        raise ProtocolError("not MySQL: its greeting is too short")
    length = max(rest[20] - 8, 13)
    plugin = rest[31 + length :].partition(b"\0")[0]
    return Greeting(
        version=_version(_text(version)),
        capabilities=int.from_bytes(rest[13:15] + rest[18:20], "little"),
        scramble=(rest[4:12] + rest[31 : 31 + length])[:20],
        plugin=_text(plugin) or _NATIVE,
    )


async def _authenticate(connection: Connection, greeting: Greeting, target: MysqlTarget) -> None:
    flags = _WANTED | (_TLS if connection.is_secured else 0)
    secret = target.password.reveal().encode() if target.password else b""
    # The server asks for a switch if the user has another plugin.
    plugin, scramble = _SHA2 if greeting.plugin == _SHA2 else _NATIVE, greeting.scramble
    first = _proof(plugin, secret, scramble)
    data = _capabilities(flags) + target.user.encode() + b"\0" + bytes([len(first)]) + first
    data += target.database.encode() + b"\0" + plugin.encode() + b"\0"
    await _send(connection, 2 if connection.is_secured else 1, data)
    for _ in range(_STEPS_MAX):
        number, body = await _packet(connection)
        kind = body[:1]
        if kind == b"\x00":
            return
        if kind == b"\xff":
            raise _login_error(body)
        if body == b"\x01\x03":  # the proof matches the server's cache
            continue
        if kind == b"\xfe":
            plugin, scramble = _switch(body)
        if kind == b"\xfe" and plugin in (_NATIVE, _SHA2, _ED25519):
            data = _proof(plugin, secret, scramble)
        elif kind == b"\xfe" or body == b"\x01\x04":
            data = _full_answer(plugin, secret, connection, target)
        elif kind == b"\x01" and data == _KEY_REQUESTS.get(plugin):
            data = _encrypted(secret, scramble, body[1:])
        else:
            raise ProtocolError(f"not MySQL: answers the login with {quoted(body)}")
        await _send(connection, number + 1, data)
    raise ProtocolError("too many authentication steps")


class _Result(Struct):
    """The packets of one result, and the number of its rows or, without columns, of the affected ones."""

    columns: list[bytes]
    rows: list[bytes]
    count: int = 0


async def run_query(connection: Connection, query: str) -> Rows:
    """The rows of `query`. Raises RefusalError with the server's error."""
    result = await _query(connection, query, keeps_all=False)
    if not result.rows:
        return Rows(count=result.count)
    row = result.rows[0]
    if (value := next(_values(row))) is None:
        return Rows(count=result.count, value="null")
    return Rows(count=result.count, value=value, is_cut=sum(_length(row)) > len(row))


async def _select(connection: Connection, query: str) -> list[Record]:
    """All columns and rows of one of our own statements."""
    result = await _query(connection, query, keeps_all=True)
    # The name follows the catalog, the schema and two names of the table.
    names = [(next(islice(_values(column), 4, None), "") or "").lower() for column in result.columns]
    return [record_of(names, _values(row)) for row in result.rows]


async def _query(connection: Connection, query: str, *, keeps_all: bool) -> _Result:
    """Run `query` and return its last result with columns or, failing that, its last result.

    CALL ends with an extra result that has no columns.
    """
    await _send(connection, 0, b"\x03" + query.encode())
    found, status = _Result([], []), _MORE_RESULTS
    while status & _MORE_RESULTS:
        body = await _reply(connection)
        if body[:1] == b"\xfb":
            raise ProtocolError("unexpected request for a local file")
        if body[:1] == b"\x00":
            affected, size = _length(body[1:])
            at = 1 + size + _length(body[1 + size :])[1]
            found = found if found.columns else _Result([], [], affected)
        else:
            found, at = _Result([], []), 3
            for _ in range(_length(body)[0]):
                column = await _reply(connection)
                if keeps_all or not found.columns:
                    found.columns.append(column)
            await _reply(connection)
            while (body := await _reply(connection))[:1] != b"\xfe" or len(body) >= 9:
                found.count += 1
                if keeps_all or not found.rows:
                    found.rows.append(body)
        status = int.from_bytes(body[at : at + 2], "little")
    return found


async def _reply(connection: Connection) -> bytes:
    _, body = await _packet(connection)
    if body[:1] == b"\xff":
        raise _error(body, otherwise="query failed")
    return body


def _capabilities(flags: int) -> bytes:
    """The start of the handshake response, which on its own is the request for TLS."""
    return flags.to_bytes(4, "little") + (_PACKET_MAX).to_bytes(4, "little") + bytes([_UTF8]) + bytes(23)


def _switch(body: bytes) -> tuple[str, bytes]:
    plugin, _, scramble = body[1:].partition(b"\0")
    if not plugin:
        raise UnsupportedLoginError(
            "requires pre-4.1 password authentication, which this probe does not support"
        )
    return _text(plugin), scramble[: 32 if _text(plugin) == _ED25519 else 20]


def _full_answer(plugin: str, password: bytes, connection: Connection, target: MysqlTarget) -> bytes:
    """The reply to a server that needs the password itself, as MySQL 8 does once after a restart."""
    if plugin in _KEY_REQUESTS:
        return password + b"\0" if connection.is_secured or not password else _KEY_REQUESTS[plugin]
    if plugin not in _CLEAR_TEXT:
        raise UnsupportedLoginError(f"requires {quoted(plugin)}, which this probe does not support")
    if not target.may_reveal_password(connection):
        raise UnsupportedLoginError(IN_THE_CLEAR)
    return password + b"\0"


def _encrypted(password: bytes, scramble: bytes, pem: bytes) -> bytes:
    masked = bytes(left ^ right for left, right in zip(password + b"\0", cycle(scramble), strict=False))
    digest = hashes.SHA1()  # noqa: S303 - the protocol prescribes it
    with contextlib.suppress(ValueError, UnsupportedAlgorithm):
        key = serialization.load_pem_public_key(pem[:_KEY_BYTES_MAX])
        if isinstance(key, rsa.RSAPublicKey):
            return key.encrypt(masked, padding.OAEP(padding.MGF1(digest), digest, None))
    raise _LoginError(
        "login refused: the server has no RSA key that can encrypt the password; set `tls: true`"
    )


def _proof(plugin: str, password: bytes, scramble: bytes) -> bytes:
    """The response that proves that we know the password."""
    if plugin == _ED25519:
        return sign(password, scramble)
    if not password:
        return b""
    if plugin == _NATIVE:
        inner = hashlib.sha1(password, usedforsecurity=False).digest()
        stored = hashlib.sha1(inner, usedforsecurity=False).digest()
        mask = hashlib.sha1(scramble + stored, usedforsecurity=False).digest()
    else:
        inner = hashlib.sha256(password).digest()
        mask = hashlib.sha256(hashlib.sha256(inner).digest() + scramble).digest()
    return bytes(left ^ right for left, right in zip(inner, mask, strict=True))


async def _packet(connection: Connection) -> tuple[int, bytes]:
    """Number and body of the next packet."""
    head = await connection.exactly(4)
    connection.count_message()
    body = await connection.beginning_of(int.from_bytes(head[:3], "little"))
    if not body:
        raise ProtocolError("not MySQL: sends an empty packet")
    return head[3], body


async def _send(connection: Connection, number: int, data: bytes) -> None:
    await connection.send(len(data).to_bytes(3, "little") + bytes([number % 256]) + data)


def _login_error(body: bytes) -> RefusalError:
    """The error that ends a login. An unknown one is taken to be about the login too."""
    error = _error(body, otherwise="login refused")
    number = _error_number(body)
    return _LoginError(str(error)) if number in _LOGIN_ERRORS or number not in _EXPLANATIONS else error


def _error_number(body: bytes) -> int:
    return int.from_bytes(body[1:3], "little")


def _error(body: bytes, *, otherwise: str) -> RefusalError:
    number = _error_number(body)
    message = body[9:] if body[3:4] == b"#" else body[3:]
    kind = DeniedError if number in DENIED else RefusalError
    return kind(f"{_EXPLANATIONS.get(number, otherwise)}: {_text(message)} ({number})")


def _values(row: bytes) -> Iterator[str | None]:
    at = 0
    while at < len(row):
        is_null = row[at] == 0xFB
        length, size = (0, 1) if is_null else _length(row[at : at + 9])
        yield None if is_null else _text(row[at + size : at + size + length])
        at += size + length


def _length(data: bytes) -> tuple[int, int]:
    """A length-encoded integer and its size in bytes."""
    size = {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(data[0] if data else 0, 0)
    if not size:
        return int.from_bytes(data[:1]), 1
    return int.from_bytes(data[1 : 1 + size], "little"), 1 + size


def _version(text: str) -> str:
    """The product and its version. MariaDB prefixes its version with `5.5.5-` for old replicas."""
    parts = text.removeprefix("5.5.5-").split("-")
    name = "MariaDB" if "MariaDB" in parts else "MySQL"
    return f"{name} {parts[0]}"[:SHOWN_MAX]


def _text(data: bytes) -> str:
    return data.decode("utf-8", "replace")


KIND: Final = ProbeKind(
    target=MysqlTarget,
    probe=probe,
    schemes=("mysql", "mariadb"),
    driver_schemes=(
        "mysql2",
        "mariadb+pymysql",
        "mariadb+mariadbconnector",
        *(f"mysql+{one}" for one in ("pymysql", "mysqldb", "mysqlconnector", "aiomysql", "asyncmy")),
    ),
    parse_url=parse_mysql_target,
    fields=(*LOGIN_TIMES, *ROW_FIELDS, *REDUNDANCY, *CERTIFICATE, IP, REACHABLE),
    cost_ms=0.52,
    syntax=("mysql://[user[:password]@]host[:3306][/database]", "mariadb://..."),
    succeeds="a login, by default as `root`, and an answer without an error",
)
