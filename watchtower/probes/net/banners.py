"""Greetings and STARTTLS exchanges of SMTP, IMAP, POP3, FTP, XMPP and LDAP.

Each distinguishes a server that refuses from one that speaks another protocol. The connection limits how much
is read.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import Final

from watchtower.probes.failures import ProtocolError, RefusalError
from watchtower.probes.net.connection import Connection, quoted

REPLY_LINES_MAX: Final = 50
GOODBYES: Final = {**dict.fromkeys(("smtp", "pop3", "ftp"), b"QUIT\r\n"), "imap": b"z LOGOUT\r\n"}
"""The command that ends a session, by protocol."""
_XMPP_STREAM: Final = (
    "<?xml version='1.0'?><stream:stream to='{name}' version='1.0' xmlns='jabber:client' "
    "xmlns:stream='http://etherx.jabber.org/streams'>"
)
_XMPP_TLS: Final = b"<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>"
_LDAP_TLS: Final = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037"
"""An extended request, number 1, for StartTLS (RFC 4511, 4.14)."""
_LDAP_LENGTH_MAX: Final = 4_096
_LDAP_RESULT: Final = re.compile(
    rb"\x02\x01\x01\x78(?:[\x00-\x7f]|\x81.|\x82..|\x84....)\x0a\x01(.)", re.DOTALL
)
"""The pattern for the result code in the extended response to message 1."""
_REPLY: Final = re.compile(r"(?P<code>[1-5][0-9][0-9])(?P<more>[ -]|$)(?P<text>.*)", re.DOTALL)

Greet = Callable[[Connection], Awaitable[str]]
"""Performs an exchange and returns the greeting. Raises ProtocolError, RefusalError or EOFError."""
Leave = Callable[[Connection, str], Awaitable[None]]
"""Takes the greeting, and ends the session as the server expects. Raises only SSLError."""


async def greet_smtp(connection: Connection) -> str:
    """Read the 220 greeting, which may have several lines."""
    code, lines = await _reply(connection, "SMTP")
    if code != "220":
        raise RefusalError(f"rejected the connection with {quoted(lines[0])}")
    return lines[0]


async def greet_imap(connection: Connection) -> str:
    """Read the greeting `* OK` or `* PREAUTH`. `* BYE` is a refusal."""
    line = await connection.line()
    words = line.split(" ", 2)
    if words[0] != "*" or len(words) < 2 or words[1].upper() not in {"OK", "PREAUTH", "BYE"}:
        raise ProtocolError(f"not IMAP: unexpected greeting {quoted(line)}")
    if words[1].upper() == "BYE":
        raise RefusalError(f"rejected the connection with {quoted(line)}")
    return line


async def starttls_smtp(connection: Connection) -> str:
    """Read the greeting, then send EHLO and STARTTLS."""
    greeting = await greet_smtp(connection)
    literal = f"IPv6:{connection.local_ip}" if ":" in connection.local_ip else connection.local_ip
    await connection.send_line(f"EHLO [{literal}]")
    code, lines = await _reply(connection, "SMTP")
    if code != "250":
        raise RefusalError(f"answers EHLO with {quoted(lines[0])}")
    if not any(line[4:].strip().upper() == "STARTTLS" for line in lines):
        raise RefusalError("does not offer STARTTLS")
    await connection.send_line("STARTTLS")
    await _expect_reply(connection, "SMTP", "220", "STARTTLS")
    return greeting


async def starttls_imap(connection: Connection) -> str:
    """Read the greeting, send STARTTLS, and skip any untagged lines before the reply."""
    greeting = await greet_imap(connection)
    await connection.send_line("a STARTTLS")
    for _ in range(REPLY_LINES_MAX):
        line = await connection.line()
        if line.startswith("a "):
            if not line.upper().startswith("A OK"):
                raise RefusalError(f"does not offer STARTTLS: received {quoted(line)}")
            return greeting
        if not line.startswith("* "):
            break
    raise ProtocolError(f"not IMAP: answers STARTTLS with {quoted(line)}")


async def starttls_pop3(connection: Connection) -> str:
    """Read the greeting and send STLS."""
    greeting = await connection.line()
    if greeting.startswith("-ERR"):
        raise RefusalError(f"rejected the connection with {quoted(greeting)}")
    if not greeting.startswith("+OK"):
        raise ProtocolError(f"not POP3: unexpected greeting {quoted(greeting)}")
    await connection.send_line("STLS")
    line = await connection.line()
    if not line.startswith("+OK"):
        raise RefusalError(f"does not offer STLS: received {quoted(line)}")
    return greeting


async def starttls_ftp(connection: Connection) -> str:
    """Read the greeting and send AUTH TLS."""
    code, lines = await _reply(connection, "FTP")
    if code != "220":
        raise RefusalError(f"rejected the connection with {quoted(lines[0])}")
    await connection.send_line("AUTH TLS")
    await _expect_reply(connection, "FTP", "234", "AUTH TLS")
    return lines[0]


async def starttls_xmpp(connection: Connection) -> str:
    """Open the stream, read its features and send `starttls` (RFC 6120, 5)."""
    await connection.send(_XMPP_STREAM.format(name=connection.name).encode())
    offered = await _xml_until(connection, b"</stream:features>")
    if b"urn:ietf:params:xml:ns:xmpp-tls" not in offered:
        raise RefusalError("does not offer STARTTLS")
    await connection.send(_XMPP_TLS)
    answer = await _xml_until(connection, b">")
    if not answer.lstrip().startswith(b"<proceed"):
        raise RefusalError(f"answers STARTTLS with {quoted(answer)}")
    return ""


async def _xml_until(connection: Connection, end: bytes) -> bytes:
    """Read up to and including `end`."""
    while end not in connection.unread:
        if b"<stream:error" in connection.unread:
            raise RefusalError(
                f"rejected the connection: {quoted(connection.unread.partition(b'<stream:error')[2])}"
            )
        if connection.unread and not connection.unread.lstrip().startswith(b"<"):
            raise ProtocolError(f"not XMPP: received {quoted(connection.unread)}")
        if not await connection.more():
            raise EOFError
    return await connection.exactly(connection.unread.index(end) + len(end))


async def starttls_ldap(connection: Connection) -> str:
    """Send the StartTLS request and check its result."""
    await connection.send(_LDAP_TLS)
    head = await connection.exactly(2)
    length = head[1]
    if head[0] == 0x30 and length > 0x80:  # the long form of a length, which Active Directory always uses
        length = int.from_bytes(await connection.exactly(length - 0x80))
    if head[0] != 0x30 or length > _LDAP_LENGTH_MAX:
        raise ProtocolError(f"not LDAP: received {quoted(head + connection.unread)}")
    found = _LDAP_RESULT.match(await connection.exactly(length))
    if found is None:
        raise ProtocolError("not LDAP: the response has no result code")
    if found[1] != b"\0":
        raise RefusalError(f"does not offer STARTTLS: result code {found[1][0]}")
    return ""


async def _expect_reply(connection: Connection, protocol: str, wanted: str, command: str) -> None:
    code, lines = await _reply(connection, protocol)
    if code != wanted:
        raise RefusalError(f"answers {command} with {quoted(lines[0])}")


async def _reply(connection: Connection, protocol: str) -> tuple[str, list[str]]:
    """Code and lines of a reply, which may have several lines (`250-...`)."""
    lines: list[str] = []
    while len(lines) < REPLY_LINES_MAX:
        line = await connection.line()
        match = _REPLY.fullmatch(line)
        if match is None or (lines and line[:3] != lines[0][:3]):
            raise ProtocolError(f"not {protocol}: received {quoted(line)}")
        lines.append(line)
        if match["more"] != "-":
            return match["code"], lines
    raise ProtocolError(f"a reply of more than {REPLY_LINES_MAX} lines: {quoted(lines[0])}")
