"""Queries to authoritative nameservers, without recursion: to the first that answers, or to all of them."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Final

import dns.exception
from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import listed
from watchtower.core.model import Opinion, ResultKind
from watchtower.probes.failures import LOCAL_ERRORS, ProtocolError
from watchtower.probes.net.dns import CONCLUSIVE, DnsAnswer, Mode, Question, ask, question
from watchtower.probes.probe import Failure, ProbeRun, format_address

WAIT_MAX_S: Final = 3.0
"""By this time a resolver would long since have tried another nameserver."""
_NEXT_SERVER_AFTER_S: Final = 0.25
_NO_ROUTE: Final = (errno.ENETUNREACH, errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
_NO_IPV4: Final = "no IPv4 route from this peer"
_NO_IPV6: Final = "no IPv6 from this peer"
_SILENT: Final = (ResultKind.TIMEOUT, ResultKind.UNREACHABLE)
_RCODES: Final = {
    "REFUSED": "lame, does not serve the zone (REFUSED)",
    "SERVFAIL": "cannot answer for the zone (SERVFAIL)",
}


class Nameserver(Struct, frozen=True, order=True):
    """One address of a nameserver.

    If there is no address, `problem` says why. `is_skipped` means that the cause may lie with this peer.
    """

    name: str
    address: str
    port: int = 53
    problem: str = ""
    is_skipped: bool = False

    @property
    def label(self) -> str:
        """`ns1.example.com (192.0.2.53)`, or whichever of the two is known."""
        if self.name:
            return f"{self.name} ({self.address})" if self.address else self.name
        return self.address if self.port == 53 else format_address((self.address, self.port))


class NameserverReply(Struct, frozen=True):
    """A server's answer, or the `problem`. `is_skipped` means that the cause may lie with this peer."""

    server: Nameserver
    answer: DnsAnswer | None = None
    problem: str = ""
    kind: ResultKind = ResultKind.DNS
    is_skipped: bool = False
    took_s: float = 0.0


def is_authoritative(answer: DnsAnswer) -> bool:
    """Whether the server is authoritative for the zone."""
    return answer.is_authoritative


async def ask_first(
    servers: Sequence[Nameserver],
    query: Question,
    within_s: float,
    is_usable: Callable[[DnsAnswer], bool] = is_authoritative,
) -> NameserverReply:
    """The first usable answer of one or more `servers`, or else a failure."""
    attempts = [
        partial(_exchange, server, attempt, is_usable) for attempt in _attempts(query) for server in servers
    ]
    return await _race(attempts, within_s, min(_NEXT_SERVER_AFTER_S, within_s / (len(servers) + 2)))


async def ask_all(
    servers: Sequence[Nameserver], name: str, kind: str, within_s: float, mode: Mode = "direct"
) -> list[NameserverReply]:
    """The reply of each server. Only an authoritative NOERROR or NXDOMAIN counts as an answer."""
    queries, within_s = _attempts(question(name, kind, mode=mode)), min(within_s, WAIT_MAX_S)
    races = (
        _race(
            [partial(_exchange, server, attempt, is_authoritative) for attempt in queries],
            within_s,
            within_s / 4,
        )
        for server in servers
    )
    replies = await asyncio.gather(*races)
    # Many hosts have an IPv6 route that leads nowhere, so a timeout over IPv6 counts only if another IPv6
    # address has responded.
    over_ipv6 = [reply for reply in replies if ":" in reply.server.address]
    has_ipv4 = any(reply not in over_ipv6 and reply.problem != _NO_IPV4 for reply in replies)
    if has_ipv4 and all(reply.is_skipped or reply.kind in _SILENT for reply in over_ipv6):
        return [
            replace(reply, is_skipped=True, problem=_NO_IPV6) if reply in over_ipv6 else reply
            for reply in replies
        ]
    return replies


def _attempts(query: Question) -> tuple[Question, ...]:
    """The queries to try in turn, because datagrams get lost and some firewalls drop EDNS.

    The last one omits EDNS, unless it requests signatures, which require EDNS.
    """
    return query, query, question(query.name, query.kind, has_edns=query.mode == "signed", mode=query.mode)


async def _race(
    attempts: Sequence[Callable[[float], Coroutine[None, None, NameserverReply]]],
    within_s: float,
    pause_s: float,
) -> NameserverReply:
    """Start an attempt after each pause or failure, until one has an answer. Earlier ones keep waiting."""
    loop = asyncio.get_running_loop()
    until_s = loop.time() + within_s
    waiting, failed = list(attempts), list[NameserverReply]()
    running: set[asyncio.Task[NameserverReply]] = set()
    try:
        while waiting or running:
            if waiting:
                running.add(loop.create_task(waiting.pop(0)(max(until_s - loop.time(), 0.0))))
            done, running = await asyncio.wait(
                running, timeout=pause_s if waiting else None, return_when=asyncio.FIRST_COMPLETED
            )
            for reply in (task.result() for task in done):
                if reply.answer is not None:
                    return reply
                failed.append(reply)
            if loop.time() >= until_s:
                waiting.clear()
    finally:
        for task in running:
            task.cancel()
    return main_failure(failed)


def main_failure(failed: Sequence[NameserverReply]) -> NameserverReply:
    """The reply that represents all failures. A skipped server wins if it might have answered."""
    return min(_unasked(failed) or failed, key=lambda reply: (reply.is_skipped, reply.kind in _SILENT))


async def _exchange(
    server: Nameserver, query: Question, is_usable: Callable[[DnsAnswer], bool], within_s: float
) -> NameserverReply:
    if not server.address:
        return NameserverReply(server, problem=server.problem, is_skipped=server.is_skipped)
    loop = asyncio.get_running_loop()
    family, began_s = socket.AF_INET6 if ":" in server.address else socket.AF_INET, loop.time()
    try:
        answer = await ask(query, (family, socket.SOCK_DGRAM, 0, "", (server.address, server.port)), within_s)
    except OSError as error:
        return _unreached(server, error)
    except (ProtocolError, dns.exception.DNSException) as error:
        problem = str(error) if isinstance(error, ProtocolError) else "invalid DNS response"
        return NameserverReply(server, problem=problem, kind=ResultKind.PROTOCOL)
    if answer.rcode not in CONCLUSIVE:
        return NameserverReply(server, problem=_RCODES.get(answer.rcode, f"answers {answer.rcode}"))
    if not is_usable(answer):
        return NameserverReply(server, problem="lame, answer is not authoritative")
    return NameserverReply(server, answer, kind=ResultKind.OK, took_s=loop.time() - began_s)


def _unreached(server: Nameserver, error: OSError) -> NameserverReply:
    if isinstance(error, TimeoutError):
        return NameserverReply(server, problem="no answer", kind=ResultKind.TIMEOUT)
    if isinstance(error, ConnectionRefusedError):
        return NameserverReply(server, problem="no answer, port closed", kind=ResultKind.REFUSED)
    if error.errno in _NO_ROUTE:
        return NameserverReply(
            server, problem=_NO_IPV6 if ":" in server.address else _NO_IPV4, is_skipped=True
        )
    if error.errno in LOCAL_ERRORS:
        return NameserverReply(server, problem=LOCAL_ERRORS[error.errno], is_skipped=True)
    return NameserverReply(
        server, problem=(error.strerror or "unreachable").lower(), kind=ResultKind.UNREACHABLE
    )


def missing_route(address: str) -> str:
    """A message if this host has no route to `address`, or "". Connecting a UDP socket sends nothing."""
    family, text = (socket.AF_INET6, _NO_IPV6) if ":" in address else (socket.AF_INET, _NO_IPV4)
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as route:
            route.connect((address, 53))
    except OSError as error:
        if error.errno in _NO_ROUTE:
            return text
    return ""


# ---- What the replies of all servers mean


def outage(replies: Sequence[NameserverReply]) -> Failure | None:
    """The failure if no server has answered; unknown if one that was skipped might have."""
    if any(reply.answer for reply in replies):
        return None
    failed, unasked = failing(replies), _unasked(replies)
    if unasked or not failed:
        return Failure(
            Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, f"cannot query {_problems(unasked or replies)}"
        )
    return Failure(Opinion.DOWN, failed[0].kind, f"all nameservers fail: {_problems(failed)}")


def _unasked(replies: Sequence[NameserverReply]) -> list[NameserverReply]:
    asked = {reply.server for reply in failing(replies)}
    # A peer without IPv4 assesses a nameserver by its IPv6 address, if it has one.
    judged = {(server.name, _NO_IPV4) for server in asked if server.name}
    return [
        reply
        for reply in replies
        if reply.server not in asked
        and ":" not in reply.server.address
        and (reply.server.name, reply.problem) not in judged
    ]


def failing_servers_text(replies: Sequence[NameserverReply]) -> str:
    """A warning that names the failing nameservers, or "" if all answer. Each address counts as one."""
    failed, asked = failing(replies), sum(not reply.is_skipped for reply in replies)
    verb = "fails" if len(failed) == 1 else "fail"
    return f"{len(failed)} of {asked} nameservers {verb}: {_problems(failed)}" if failed else ""


def skipped_servers_text(replies: Sequence[NameserverReply]) -> str:
    """The servers that this peer could not query, and why; or ""."""
    return _problems([reply for reply in replies if reply.is_skipped])


def time_by_slowest(replies: Sequence[NameserverReply], run: ProbeRun) -> None:
    """Make the slowest answer the probe's time, without the search and the wait for dead servers."""
    if slowest_s := max((reply.took_s for reply in replies), default=0.0):
        run.overhead_s += run.elapsed_s() - slowest_s


def failing(replies: Sequence[NameserverReply]) -> list[NameserverReply]:
    """The replies of servers that are at fault."""
    return [reply for reply in replies if reply.answer is None and not reply.is_skipped]


def _problems(replies: Sequence[NameserverReply]) -> str:
    labels: dict[str, list[str]] = {}
    for reply in replies:
        labels.setdefault(reply.problem, []).append(reply.server.label)
    return "; ".join(
        f"{listed(names, 2 if len(names) == 2 else 1)}: {problem}" for problem, names in labels.items()
    )
