"""PostgreSQL: a login and one simple query, in protocol 3.0.

The login is SCRAM-SHA-256, MD5, or clear text over TLS.
"""

from __future__ import annotations

import asyncio
import hashlib
import secrets
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self

from msgspec.structs import replace

from watchtower.core.secret import Secret
from watchtower.core.targets import Keys
from watchtower.probes.failures import LocalError, NoTlsError, ProtocolError, RefusalError
from watchtower.probes.kind import CERTIFICATE, IP, REACHABLE, Field, ProbeKind
from watchtower.probes.kinds.login import (
    LOGIN_TIMES,
    ROW_FIELDS,
    DialogueResult,
    LoginTarget,
    Rows,
    SqlQuery,
    StartTls,
    has_condition,
    role_field,
)
from watchtower.probes.kinds.postgres import commits
from watchtower.probes.kinds.postgres.cancellation import KEY_BYTES, Cancellations
from watchtower.probes.kinds.postgres.replication import WAL_FIELDS, PostgresReplication
from watchtower.probes.kinds.postgres.scram import Exchange, channel_binding_hash
from watchtower.probes.kinds.postgres.urls import METHODS, read_url
from watchtower.probes.kinds.sessions import (
    IN_THE_CLEAR,
    Login,
    SecondChoiceError,
    Session,
    TransportRefusalError,
    UnsupportedLoginError,
    run_dialogue,
)
from watchtower.probes.kinds.sql_replication import Record, read_in_time, record_of
from watchtower.probes.kinds.writes import WriteCheck
from watchtower.probes.net.connection import SHOWN_MAX, Connection, quoted
from watchtower.probes.probe import Observation, ProbeRun
from watchtower.probes.redundancy import REDUNDANCY, is_wanted

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

GOODBYE: Final = b"X\x00\x00\x00\x04"
_VERSION: Final = (196_608).to_bytes(4)
_SSL_REQUEST: Final = (8).to_bytes(4) + (80_877_103).to_bytes(4)
_LOGIN: Final = b"RESKNZv"
_ANSWER: Final = b"TDCENSZIAGHW"
_MESSAGES_MAX: Final = 10_000
_LOGIN_MESSAGE_MAX: Final = 65_536
_EXPLANATIONS: Final = {
    "28000": "login refused",
    "28P01": "login refused",
    "3D000": "no such database",
    "53300": "too many connections",
    "57P01": "shutting down",
    "57P02": "restarting after a crash",
    "57P03": "not ready",
    "25006": "read-only",
}
"""Explanations by SQLSTATE; the server's own text is appended."""
_UNSUPPORTED: Final = {2: "Kerberos", 6: "SCM credentials", 7: "GSSAPI", 9: "SSPI"}


class PostgresTarget(LoginTarget, frozen=True, kw_only=True, tag="postgres"):
    """A PostgreSQL database."""

    database: str
    tls: StartTls = False
    query: SqlQuery = Secret("select 1")
    session_attrs: str = "any"
    """libpq's `target_session_attrs`."""
    methods: tuple[str, ...] = tuple(METHODS.values())
    """The authentication methods that the server may request."""
    binds_channel: bool = False
    options: Secret | None = None
    search_path: str = ""
    application_name: str = "watchtower"

    default_user = "postgres"

    def with_keys(self, keys: Keys) -> Self:
        """Apply the keys. The database name defaults to the user name."""
        target = super().with_keys(keys)
        return replace(target, database=target.database or target.user)


def parse_postgres_target(text: str) -> PostgresTarget:
    """Parse `postgres://[user[:password]@]host[:5432][,...][/database][?options]`."""
    return PostgresTarget(**read_url(text))


async def probe(target: PostgresTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Log in, run the query and check commits; read role and replication if a condition uses them."""
    keys: dict[Connection, bytes] = {}

    async def dialogue(session: Session) -> DialogueResult:
        try:
            return await ask(session.connection)
        except asyncio.CancelledError:
            if key := keys.get(session.connection):
                tools.shared(Cancellations).start(session.connection, key)
            raise

    async def ask(connection: Connection) -> DialogueResult:
        connection.begin("query")
        with connection.long_result():
            rows = await run_query(connection, target.query.reveal())
        facts: dict[str, Any] = {**rows.facts()}
        if has_condition(run, "role"):
            facts["role"] = await _role(connection)
        select = partial(_select, connection)
        replication, writes = tools.memory(target, lambda: (PostgresReplication(tools.clock), WriteCheck()))
        if is_wanted(run) or has_condition(run, *WAL_FIELDS):
            facts |= await read_in_time(replication.read(select, run), target, run, *WAL_FIELDS)
        blocked = await writes.why_blocked(partial(commits.why_blocked, select, run), run)
        return DialogueResult(text=str(rows), facts=facts, blocked=blocked)

    login = Login(partial(_log_in, target, run, keys), GOODBYE, starttls, partial(_check_session, target))
    return await run_dialogue(target, tools, run, login, dialogue)


async def _check_session(target: PostgresTarget, connection: Connection) -> None:
    wanted = target.session_attrs.removeprefix("prefer-")
    is_preference = wanted != target.session_attrs
    if wanted == "any" or (is_preference and not target.more_hosts):
        return
    if wanted.startswith("read-"):
        is_read_only = (await run_query(connection, "show transaction_read_only")).value == "on"
        found = "read-only" if is_read_only else "read-write"
    else:
        found = await _role(connection)
    if found != wanted:
        raise (SecondChoiceError if is_preference else RefusalError)(
            f"{found}, but the URL asks for {wanted}"
        )


async def _role(connection: Connection) -> str:
    recovery = await run_query(connection, "select pg_is_in_recovery()")
    return "standby" if recovery.value == "t" else "primary"


async def starttls(connection: Connection) -> str:
    """Send SSLRequest and read the one-byte reply."""
    await connection.send(_SSL_REQUEST)
    granted = await connection.exactly(1)
    if granted == b"N":
        raise NoTlsError
    if granted == b"E":
        raise RefusalError(f"does not offer TLS: received {quoted(connection.unread)}")
    if granted != b"S":
        raise ProtocolError(f"not PostgreSQL: received {quoted(granted + connection.unread)}")
    return ""


async def _log_in(
    target: PostgresTarget,
    run: ProbeRun,
    keys: dict[Connection, bytes],
    connection: Connection,
    _greeting: str,
) -> str:
    """Log in, and add the key that cancels a query to `keys`."""
    connection.begin("login")
    fields = {
        "user": target.user,
        "database": target.database,
        "application_name": target.application_name,
        "client_encoding": "UTF8",
        "options": target.options.reveal() if target.options else "",
        "search_path": target.search_path,
    }
    data = (
        _VERSION + "".join(f"{name}\0{value}\0" for name, value in fields.items() if value).encode() + b"\0"
    )
    await connection.send((len(data) + 4).to_bytes(4) + data)
    binding = channel_binding_hash(run.ssl_object) if target.binds_channel else b""
    login, version = _Authentication(connection, target, binding), ""
    for _ in range(_MESSAGES_MAX):
        kind, body = await _message(connection, _LOGIN)
        if kind == b"R":
            await login.answer(body)
        elif kind == b"K" and len(body) == KEY_BYTES:
            keys[connection] = body
        elif kind == b"S" and body.startswith(b"server_version\0"):
            # Distributions append their name in parentheses.
            version = _text(body[15:].split(b"\0", 1)[0]).partition(" ")[0][:SHOWN_MAX]
        elif kind == b"Z":
            if not login.is_accepted:
                raise ProtocolError("not PostgreSQL: reported ready before accepting the login")
            return f"PostgreSQL {version}".rstrip()
    raise ProtocolError("too many messages during the login")


async def run_query(connection: Connection, query: str) -> Rows:
    """The rows of the last statement of `query`. Raises RefusalError with the server's error."""
    await _send_query(connection, query)
    found = Rows(count=0)
    while True:
        kind, body = await _message(connection, _ANSWER)
        if kind == b"T":
            found = Rows(count=0)
        elif kind == b"D" and found.count:
            found = replace(found, count=found.count + 1)
        elif kind == b"D":
            is_cut = int.from_bytes(body[2:6], signed=True) > len(body[6:])
            found = Rows(count=1, value=_first_value(body), is_cut=is_cut)
        elif kind == b"C" and not found.count:
            # Without rows, the command tag ends in the number affected: `UPDATE 3`.
            changed = _text(body.rstrip(b"\0")).rpartition(" ")[2]
            found = Rows(count=int(changed) if changed.isdecimal() and len(changed) < 19 else 0)
        elif kind in b"GHW":
            raise LocalError("the query begins a COPY, which has no result")
        elif kind == b"Z":
            return found


async def _select(connection: Connection, query: str) -> list[Record]:
    """All columns and rows of one of our own statements."""
    await _send_query(connection, query)
    names: list[str] = []
    records: list[Record] = []
    while True:
        kind, body = await _message(connection, _ANSWER)
        if kind == b"T":
            names = list(_column_names(body))
        elif kind == b"D":
            records.append(record_of(names, _values(body)))
        elif kind == b"Z" and names:  # without columns it ends an earlier statement, which has failed
            return records


async def _send_query(connection: Connection, query: str) -> None:
    data = query.encode() + b"\0"
    await connection.send(b"Q" + (len(data) + 4).to_bytes(4) + data)


class _Authentication:
    """The state of authentication: each request is answered once, and only in order."""

    def __init__(self, connection: Connection, target: PostgresTarget, binding: bytes) -> None:
        self._wire = connection
        self._target = target
        self._binding = binding
        self.is_accepted = False
        self._scram: Exchange | None = None
        self._answered: set[int] = set()

    async def answer(self, body: bytes) -> None:
        """Respond to an Authentication message."""
        method, rest = int.from_bytes(body[:4]), body[4:]
        if method in self._answered:
            raise ProtocolError("not PostgreSQL: repeated authentication request")
        is_choice = method in METHODS and (method or not self._answered)
        if is_choice and METHODS[method] not in self._target.methods:
            raise TransportRefusalError(f"login refused: the URL does not allow the method {METHODS[method]}")
        self._answered.add(method)
        if method == 0:
            # A server that accepts a SCRAM login must have sent its own proof.
            if self._scram is not None and 12 not in self._answered:
                raise ProtocolError("missing SCRAM server signature: the server may be an impostor")
            self.is_accepted = True
        elif method in _UNSUPPORTED:
            raise UnsupportedLoginError(f"requires {_UNSUPPORTED[method]}, which this probe does not support")
        elif self._target.password is None:
            raise TransportRefusalError("login refused: a password is required, but none is configured")
        else:
            await self._prove(method, rest, self._target.password.reveal())

    async def _prove(self, method: int, rest: bytes, password: str) -> None:
        if method == 3:
            if not self._target.may_reveal_password(self._wire):
                raise UnsupportedLoginError(IN_THE_CLEAR)
            await self._send(password.encode() + b"\0")
        elif method == 5:
            await self._send(_md5(self._target.user, password, rest[:4]))
        elif method == 10:
            self._scram = Exchange(password, secrets.token_urlsafe(18), self._binding)
            await self._begin_scram(self._scram, rest)
        elif method == 11 and self._scram is not None:
            await self._send(self._scram.proof(rest))
        elif method == 12 and self._scram is not None:
            self._scram.check(rest)
        else:
            raise ProtocolError(f"not PostgreSQL: unexpected login request {method}")

    async def _begin_scram(self, scram: Exchange, offered: bytes) -> None:
        mechanisms = offered.split(b"\0")
        if scram.mechanism.encode() not in mechanisms:
            names = quoted(b" ".join(mechanisms).strip())
            # Without the channel binding that the URL requires, applications fail too.
            kind = RefusalError if self._binding else UnsupportedLoginError
            raise kind(f"offers SASL {names}, not {scram.mechanism}")
        first = scram.first()
        await self._send(scram.mechanism.encode() + b"\0" + len(first).to_bytes(4) + first)

    async def _send(self, data: bytes) -> None:
        await self._wire.send(b"p" + (len(data) + 4).to_bytes(4) + data)


def _md5(user: str, password: str, salt: bytes) -> bytes:
    inner = hashlib.md5((password + user).encode(), usedforsecurity=False).hexdigest()
    return b"md5" + hashlib.md5(inner.encode() + salt, usedforsecurity=False).hexdigest().encode() + b"\0"


async def _message(connection: Connection, known: bytes) -> tuple[bytes, bytes]:
    """Type and body of the next message. An ErrorResponse raises RefusalError."""
    head = await connection.exactly(5)
    kind, length = head[:1], int.from_bytes(head[1:])
    is_endless = known is _LOGIN and length > _LOGIN_MESSAGE_MAX
    if kind == b"E" and is_endless:
        # A server that cannot fork sends its error without a length.
        raise RefusalError(f"rejected the connection: {quoted(head[1:] + connection.unread)}")
    if kind not in known or length < 4 or is_endless:
        raise ProtocolError(f"not PostgreSQL: received {quoted(head + connection.unread)}")
    connection.count_message()
    body = await connection.beginning_of(length - 4)
    if kind == b"E":
        raise _error(body, is_query=known is _ANSWER)
    return kind, body


def _error(body: bytes, *, is_query: bool) -> RefusalError:
    fields = {_text(part[:1]): _text(part[1:]) for part in body.split(b"\0") if part}
    code, message = fields.get("C", "")[:5], fields.get("M", "no message")
    meaning = _EXPLANATIONS.get(code, "query failed" if is_query else "rejected the request")
    # Poolers and hosted services each have a code of their own for "TLS is required".
    may_be_tls = not is_query and (code == "28000" or code not in _EXPLANATIONS)
    return (TransportRefusalError if may_be_tls else RefusalError)(f"{meaning}: {message} ({code})")


def _first_value(row: bytes) -> str | None:
    return next(("null" if value is None else value for value in _values(row)), None)


def _values(row: bytes) -> Iterator[str | None]:
    at = 2
    while at < len(row):
        length = int.from_bytes(row[at : at + 4], signed=True)
        yield None if length < 0 else _text(row[at + 4 : at + 4 + length])
        at += 4 + max(length, 0)


def _column_names(description: bytes) -> Iterator[str]:
    at = 2
    while (end := description.find(b"\0", at)) >= 0:
        yield _text(description[at:end])
        at = end + 19  # the name is followed by 18 bytes about its table and type


def _text(data: bytes) -> str:
    return data.decode("utf-8", "replace")


KIND: Final = ProbeKind(
    target=PostgresTarget,
    probe=probe,
    schemes=("postgres", "postgresql"),
    driver_schemes=(
        "postgis",
        *(f"postgresql+{one}" for one in ("psycopg", "psycopg2", "asyncpg", "pg8000")),
    ),
    parse_url=parse_postgres_target,
    fields=(
        *LOGIN_TIMES,
        *ROW_FIELDS,
        role_field("primary", "standby"),
        *REDUNDANCY,
        *(Field(name, "number", "number of bytes") for name in WAL_FIELDS),
        *CERTIFICATE,
        IP,
        REACHABLE,
    ),
    cost_ms=0.82,
    syntax=("postgres://[user[:password]@]host[:5432][/database]", "postgresql://..."),
    succeeds="a login, by default as `postgres`, and an answer without an error",
    mistaken_schemes=("pgsql",),
)
