"""DNS queries to a given server: over UDP, and over TCP if the response is truncated.

dnspython builds and parses the messages. Each query has a random id and a new source port. Datagrams that do
not match it may be late or forged, and are ignored until the timeout.
"""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections.abc import Sequence
from functools import lru_cache
from typing import Final, Literal

import dns.asyncquery
import dns.asyncresolver
import dns.edns
import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.query
import dns.rcode
import dns.rdata
import dns.rdataclass
import dns.resolver
import dns.reversename
from dns.rdatatype import CNAME
from dns.rrset import RRset
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.addresses import is_address
from watchtower.core.formatting import clean
from watchtower.outbound.uplinks import RESOLV_CONF, nameservers_in
from watchtower.probes.failures import LOCAL_ERRORS, ProtocolError
from watchtower.probes.net.connection import NO_ANSWER, AddressInfo, Resolver, readable

PAYLOAD_BYTES: Final = 1_232
"""The EDNS buffer size that avoids fragmentation on all networks (DNS flag day 2020)."""
CONCLUSIVE: Final = ("NOERROR", "NXDOMAIN")
"""The response codes that show which records exist."""

_SHOWN_MAX: Final = 64
"""The number of records that are displayed. Conditions see all of them, which may be thousands."""
_WITHOUT_EDNS: Final = ("FORMERR", "NOTIMP", "BADVERS")
_ID_BYTES: Final = 2
_HEADER_BYTES: Final = 12
_DATAGRAM_BYTES_MAX: Final = 65_535
_QUESTIONS_MAX: Final = 4_096
_CACHE_SIZE: Final = 1_024
_CACHED_BYTES_MAX: Final = 4_096

_TYPES: Final = {"": ("AAAA", "A"), "4": ("A",), "6": ("AAAA",)}
_FAMILIES: Final = {"A": "IPv4", "AAAA": "IPv6"}

Mode = Literal["recursive", "unchecked", "direct", "signed"]
"""How a query is sent. The first two modes go to a resolver, with and without its DNSSEC validation. The
last two go to an authoritative nameserver, without and with signatures."""
_FLAGS: Final = {"recursive": dns.flags.RD, "unchecked": dns.flags.RD | dns.flags.CD}


class TcpBlockedError(ProtocolError):
    """The answer does not fit a datagram, and cannot be fetched over TCP."""


class Question(Struct, frozen=True, kw_only=True):
    """A prepared query. Its id is 0 and is replaced on each send."""

    name: str
    kind: str
    has_edns: bool
    mode: Mode
    message: dns.message.QueryMessage
    wire: bytes


class DnsAnswer(Struct, frozen=True, kw_only=True):
    """A response. `records` are exact, `shown` is cleaned for display, `ttl` is the chain's minimum or 0."""

    rcode: str
    records: tuple[str, ...] = ()
    shown: str = ""
    ttl: float = 0.0
    is_truncated: bool = False
    is_authoritative: bool = False
    aliases: tuple[str, ...] = ()
    """The targets of the CNAMEs in the response, in order."""
    errors: tuple[int, ...] = ()
    """Extended error codes (RFC 8914)."""
    rrsets: tuple[RRset, ...] = ()
    """The answer section. The three sections are left empty in the mode `recursive`, to save memory."""
    authority: tuple[RRset, ...] = ()
    additional: tuple[RRset, ...] = ()

    @property
    def alias(self) -> str:
        """Where the CNAMEs lead, if there are any."""
        return self.aliases[-1] if self.aliases else ""

    def within(self, zone: str) -> DnsAnswer:
        """The part of the answer that a resolver would accept from a nameserver of `zone`.

        The server may have an outdated copy of the zone that a CNAME points into.
        """
        for count, name in enumerate(self.aliases, 1):
            if zone != "." and not f".{name}".endswith(f".{zone}"):
                return replace(self, rcode="NOERROR", records=(), shown="", aliases=self.aliases[:count])
        return self


def name_text(name: dns.name.Name) -> str:
    """A name in lower case and without the final dot; the root is `.`."""
    return name.to_text(omit_final_dot=True).lower()


def system_servers() -> Sequence[tuple[str, int]]:
    """The system's name servers, read again when resolv.conf changes."""
    try:
        found = RESOLV_CONF.stat()
    except OSError:
        return _configured(0, 0, 0)
    return _configured(found.st_mtime_ns, found.st_size, found.st_ino)


@lru_cache(1)
def _configured(*_stamp: int) -> tuple[tuple[str, int], ...]:
    return tuple((server, 53) for server in nameservers_in(RESOLV_CONF))


def host_and_port(server: str, default_port: int = 53) -> tuple[str, int]:
    """Parse `host`, `host:port`, `[v6]:port` or a bare IPv6 address."""
    host, colon, port = server.rpartition(":")
    if not colon or server.endswith("]") or (":" in host and not host.startswith("[")):
        return server.strip("[]"), default_port
    return host.strip("[]"), int(port)


@lru_cache(_QUESTIONS_MAX)
def question(name: str, kind: str, *, has_edns: bool = True, mode: Mode = "recursive") -> Question:
    """Prepare a query; a PTR query may name an IP address. Raises DNSException or UnicodeError."""
    query = dns.reversename.from_address(name) if kind == "PTR" and is_address(name) else name
    message = _message(query, kind, mode, has_edns=has_edns, number=0)
    return Question(
        name=name, kind=kind, has_edns=has_edns, mode=mode, message=message, wire=message.to_wire()
    )


def _message(
    name: dns.name.Name | str, kind: str, mode: Mode, *, has_edns: bool, number: int | None = None
) -> dns.message.QueryMessage:
    flags = _FLAGS.get(mode, 0)
    if not has_edns:
        return dns.message.make_query(name, kind, use_edns=False, id=number, flags=flags)
    return dns.message.make_query(
        name, kind, use_edns=0, payload=PAYLOAD_BYTES, id=number, flags=flags, want_dnssec=mode == "signed"
    )


async def ask(query: Question, server: AddressInfo, within_s: float) -> DnsAnswer:
    """Query `server`. Raises OSError (including TimeoutError), DNSException or ProtocolError.

    If the server rejects EDNS, the query is repeated without it (RFC 6891, 6.2.2).
    """
    loop = asyncio.get_running_loop()
    until_s = loop.time() + within_s
    answer = await _over_udp(query, server, within_s)
    if query.has_edns and answer.rcode in _WITHOUT_EDNS:
        query = question(query.name, query.kind, has_edns=False, mode=query.mode)
        answer = await _over_udp(query, server, max(until_s - loop.time(), 0.0))
    if not answer.is_truncated:
        return answer
    host, port = server[4][:2]
    again = _message(query.message.question[0].name, query.kind, query.mode, has_edns=query.has_edns)
    try:
        response = await dns.asyncquery.tcp(again, str(host), max(until_s - loop.time(), 0.0), int(port))
    except (OSError, EOFError, dns.exception.Timeout) as error:
        if getattr(error, "errno", None) in LOCAL_ERRORS:
            raise
        how = "connection closed" if isinstance(error, (EOFError, ConnectionError)) else "no answer"
        how = "refused" if isinstance(error, ConnectionRefusedError) else how
        raise TcpBlockedError(f"the answer is truncated, and TCP is blocked ({how})") from error
    return _to_answer(response, query.mode)


async def _over_udp(query: Question, server: AddressInfo, within_s: float) -> DnsAnswer:
    number = secrets.token_bytes(_ID_BYTES)
    with socket.socket(server[0], socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        # On a connected socket the kernel drops other senders and reports a closed port.
        sock.connect(server[4])
        sock.send(number + query.wire[_ID_BYTES:])
        return await _wait_for_answer(sock, number, query, within_s)


async def _wait_for_answer(sock: socket.socket, number: bytes, query: Question, within_s: float) -> DnsAnswer:
    answer, ignored = None, -1
    try:
        async with asyncio.timeout(within_s):
            while answer is None:
                ignored += 1
                answer = _match(await _receive(sock), number, query)
    except TimeoutError:
        if ignored > 0:
            raise dns.query.BadResponse from None
        raise
    return answer


async def _receive(sock: socket.socket) -> bytes:
    while True:
        await readable(sock)
        try:
            return sock.recv(_DATAGRAM_BYTES_MAX)
        except BlockingIOError:  # a broken datagram woke us
            continue


def _match(datagram: bytes, number: bytes, query: Question) -> DnsAnswer | None:
    """Parse `datagram`; None if it answers another query. Raises DNSException if it is malformed."""
    if len(datagram) >= _HEADER_BYTES and not datagram.startswith(number):
        return None
    parse = _parse_cached if len(datagram) <= _CACHED_BYTES_MAX else _parse
    return parse(datagram[_ID_BYTES:], query.name, query.kind, query.mode)


def _parse(rest: bytes, name: str, kind: str, mode: Mode) -> DnsAnswer | None:
    """Parse a datagram whose id has been removed."""
    message = question(name, kind).message
    try:
        found = dns.message.from_wire(bytes(_ID_BYTES) + rest, raise_on_truncation=True)
    except dns.message.Truncated as truncated:
        is_response = message.is_response(truncated.message())  # type: ignore[no-untyped-call] # of dnspython
        return DnsAnswer(rcode="", is_truncated=True) if is_response else None
    return _to_answer(found, mode) if message.is_response(found) else None


# Most servers return the same bytes for every probe.
_parse_cached: Final = lru_cache(_CACHE_SIZE)(_parse)


def _to_answer(response: dns.message.Message, mode: Mode) -> DnsAnswer:
    rcode = dns.rcode.to_text(response.rcode())
    if not isinstance(response, dns.message.QueryMessage):
        raise ProtocolError("the response does not match the query")
    cnames, found = _chain(response) if rcode in CONCLUSIVE and response.answer else ([], None)
    # An authoritative nameserver may return a loop, but a resolver must report a failure instead.
    if mode == "recursive" and any(cname.name == cnames[-1][0].target for cname in cnames):
        raise ProtocolError("the CNAMEs in the answer form a loop")
    records = tuple(map(_format_record, found)) if found and rcode == "NOERROR" else ()

    def kept(section: list[RRset]) -> tuple[RRset, ...]:
        return (
            ()
            if mode == "recursive"
            else tuple(rrset for rrset in section if rrset.rdclass == dns.rdataclass.IN)
        )

    return DnsAnswer(
        rcode=rcode,
        records=records,
        shown=clean(", ".join(records[:_SHOWN_MAX])),
        ttl=float(min((rrset.ttl for rrset in (*cnames, found) if rrset), default=0)),
        is_authoritative=bool(response.flags & dns.flags.AA),
        aliases=tuple(name_text(cname[0].target) for cname in cnames),
        errors=tuple(
            int(option.code) for option in response.options if isinstance(option, dns.edns.EDEOption)
        ),
        rrsets=kept(response.answer),
        authority=kept(response.authority),
        additional=kept(response.additional),
    )


def _chain(response: dns.message.QueryMessage) -> tuple[list[RRset], RRset | None]:
    """The chain of CNAMEs from the queried name, without repeats, and the records at its end.

    dnspython's own function rejects a loop, or a chain of 16, as a malformed message.
    """
    asked, cnames = response.question[0], []
    rrsets = {(one.name, one.rdtype): one for one in response.answer if one.rdclass == asked.rdclass}
    name = asked.name
    while (name, asked.rdtype) not in rrsets and (cname := rrsets.pop((name, CNAME), None)):
        cnames.append(cname)
        name = cname[0].target
    return cnames, rrsets.get((name, asked.rdtype))


def _format_record(rdata: dns.rdata.Rdata) -> str:
    """Format a record without quotes around text or a trailing dot."""
    strings = getattr(rdata, "strings", None)
    if strings:
        return b"".join(strings).decode(errors="replace")
    text = rdata.to_text()
    return text if text.endswith(" .") else text.rstrip(".")  # the target `.` has a meaning


# ---- Addresses for HTTP probes


async def resolve_at(host: str, system: Resolver, *, ip: str, server: str) -> tuple[list[str], str]:
    """Addresses of `host` in the family `ip` from `server`, and the other family if its query has failed.

    Raises socket.gaierror or UnicodeError.
    """
    at, port = host_and_port(server)
    resolver = dns.asyncresolver.Resolver(configure=False)
    resolver.port = port
    resolver.cache = None
    resolver.nameservers = [str((await system.lookup(at, port))[0][4][0])]
    replies = await asyncio.gather(*(_reply(resolver, host, kind) for kind in _TYPES[ip]))
    found = [address for reply in replies if isinstance(reply, list) for address in reply]
    if found:
        failed = (kind for kind, reply in zip(_TYPES[ip], replies, strict=True) if reply in NO_ANSWER)
        return found, next((_FAMILIES[kind] for kind in failed), "")
    # A missing record type is normal; any other error takes precedence.
    number = next((reply for reply in replies if reply != socket.EAI_NODATA), socket.EAI_NODATA)
    raise socket.gaierror(number, f"asked {server}")


async def _reply(resolver: dns.asyncresolver.Resolver, host: str, kind: str) -> list[str] | int:
    """The addresses, or the getaddrinfo error code."""
    try:
        name = dns.name.from_text(host)
    except dns.exception.DNSException as error:
        raise UnicodeError(str(error)) from error
    try:
        answer = await resolver.resolve(name, kind, search=False, lifetime=300)
    except dns.resolver.NXDOMAIN:
        return socket.EAI_NONAME
    except dns.resolver.NoAnswer:
        return socket.EAI_NODATA
    except dns.resolver.NoNameservers:
        return socket.EAI_FAIL
    except dns.exception.DNSException:
        return socket.EAI_AGAIN
    return [rdata.to_text() for rdata in answer]
