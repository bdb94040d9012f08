"""TCP: succeeds when an address of the host accepts a connection.

With `send` or a condition on `banner` the response is read too: until complete lines meet those conditions,
the server closes, or BANNER_BYTES_MAX have arrived. A pause ends it too, unless more text could still meet a
condition. A negated condition never ends it early.

MySQL blocks an address that keeps hanging up before the login, so its handshake is finished.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Annotated, Final

from msgspec import Struct

from watchtower.core.addresses import host_and_port
from watchtower.core.formatting import milliseconds
from watchtower.core.keys import InvalidValue, Key, Value
from watchtower.core.probing.conditions import Clause, Condition, is_negative
from watchtower.core.secret import Secret
from watchtower.core.targets import Target
from watchtower.probes.kind import BANNER, IP, REACHABLE, ProbeKind, times
from watchtower.probes.net.connection import Connection, excerpt, quoted, read_unless_idle
from watchtower.probes.probe import Observation, ProbeRun, unmet

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

SEND_BYTES_MAX: Final = 4_096
_ESCAPES: Final = {"r": "\r", "n": "\n", "t": "\t", "0": "\0", "\\": "\\"}
_ESCAPE: Final = re.compile(r"\\(?:x([0-9A-Fa-f]{2})|(.?))", re.DOTALL)

BANNER_BYTES_MAX: Final = 4_096

_MYSQL_PORTS: Final = range(3306, 3310)
"""The last four digits of the ports on which a greeting is awaited. Elsewhere that would delay each probe."""
_MYSQL_GREETING: Final = re.compile(rb"[\x2e-\xff]\0\0\0\n[0-9]")
"""The length, the packet number, the protocol version and the start of the server's version."""


class TcpTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind", tag="tcp"):
    """A TCP port."""

    host: str
    port: int
    send: Annotated[
        Secret | None,
        Key(
            Value(read_send, "text, up to 4 KiB"),
            r"text to send after connecting, with `\r` `\n` `\t` `\0` `\xHH` `\\`; never shown",
        ),
    ] = None

    def secrets(self) -> Iterable[str]:
        """The text that is sent."""
        return [self.send.reveal()] if self.send else []


def parse_tcp_target(text: str) -> TcpTarget:
    """Parse `tcp://host:port`."""
    host, port = host_and_port(text, None)
    return TcpTarget(host=host, port=port)


def read_send(text: str) -> Secret:
    """The bytes to send, with backslash escapes resolved."""
    if not text:
        raise InvalidValue("there is nothing to send", "write it like send: 'PING\\r\\n'")

    def unescape(match: re.Match[str]) -> str:
        if match[1]:
            return chr(int(match[1], 16))
        if match[2] not in _ESCAPES:
            what = "unknown escape sequence"
            raise InvalidValue(what, r"use \r \n \t \0 \xHH, and \\ for a backslash")
        return _ESCAPES[match[2]]

    # One character for each byte: the probe sends it as Latin-1, so \xHH is that very byte.
    data = _ESCAPE.sub(unescape, text.encode().decode("latin-1"))
    if len(data) > SEND_BYTES_MAX:
        raise InvalidValue("too long", "at most 4 KiB")
    return Secret(data)


async def probe(target: TcpTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Connect, then send and read if configured."""
    awaited = [line for line in run.conditions if any(clause.field == "banner" for clause in line.clauses)]
    connection = Connection(await tools.connect(target.host, target.port, run), run)
    try:
        if target.send is None and not awaited:
            if target.port % 10_000 in _MYSQL_PORTS:
                await _leave_mysql(connection)
            return Observation(
                text=f"connected in {milliseconds(run.elapsed_s())}",
                facts={"ip": run.ip, **run.times()} if run.conditions else {},
                kept={"ip": run.ip},
            )
        if target.send is not None:
            await connection.send(target.send.reveal().encode("latin-1"))
        banner, cut = await _banner(connection, run, awaited)
        if target.send is None and _is_mysql_greeting(connection.unread):
            await _leave_mysql(connection)
    finally:
        connection.hang_up()
    return Observation(
        text=f"{quoted(banner)} in {milliseconds(run.elapsed_s())}",
        facts={"ip": run.ip, "banner": banner, **({"banner.cut": cut} if cut else {}), **run.times()},
        kept={"ip": run.ip, "banner": excerpt(banner)},
    )


async def _banner(connection: Connection, run: ProbeRun, awaited: Sequence[Condition]) -> tuple[str, str]:
    """The text received, and the reason why it is incomplete, or ""."""
    received = await connection.more()
    if not received:
        raise EOFError
    is_open = any(is_negative(clause) for line in awaited for clause in line.clauses)
    while len(received) < BANNER_BYTES_MAX:
        text = _text(received)
        if _is_mysql_greeting(received):  # nothing follows it, and the server waits only briefly for a login
            break
        failing = [line for line in awaited if unmet([line], {"banner": text, "ip": run.ip, **run.times()})]
        if received.endswith(b"\n") and not failing and not is_open:
            break
        is_awaited = any(_may_follow(clause, text) for line in failing for clause in line.clauses)
        try:
            more = await read_unless_idle(connection.more, run, is_awaited=is_awaited)
        except TimeoutError:
            return _text(received), "it had not ended by the deadline"
        if not more:
            return _text(received), ""
        received = more
    is_full = len(received) >= BANNER_BYTES_MAX
    return _text(received), f"only its first {BANNER_BYTES_MAX // 1024} KiB are read" if is_full else ""


def _is_mysql_greeting(received: bytes) -> bool:
    return bool(_MYSQL_GREETING.match(received)) and len(received) == 4 + received[0]


async def _leave_mysql(connection: Connection) -> None:
    from watchtower.probes.kinds import mysql  # noqa: PLC0415 - it is large, and few configurations need it

    await mysql.leave(connection, "")


def _may_follow(clause: Clause, text: str) -> bool:
    """Whether more text could meet a clause that `text` does not."""
    if clause.field != "banner" or is_negative(clause):
        return False
    wanted = clause.value if isinstance(clause.value, tuple) else (clause.value,)
    return clause.op in ("contains", "~") or any(str(one).startswith(text.rstrip("\ufffd")) for one in wanted)


def _text(received: bytes) -> str:
    return received[:BANNER_BYTES_MAX].decode("utf-8", "replace").rstrip("\r\n")


KIND: Final = ProbeKind(
    target=TcpTarget,
    probe=probe,
    schemes=("tcp",),
    parse_url=parse_tcp_target,
    fields=(*times("dns", "connect"), IP, REACHABLE, BANNER),
    cost_ms=0.17,
    syntax=("tcp://host:port",),
    succeeds="a connection",
)
