"""ICMP echo (ping): succeeds with the first reply.

One request a second goes to the host's addresses in turn; those before the reply are counted in `lost`.
Without the permission to ping the result is unknown.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Annotated, Final

from msgspec import Struct

from watchtower.core.addresses import checked_host, host_and_port, split_url
from watchtower.core.formatting import milliseconds
from watchtower.core.keys import InvalidValue, Key
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.targets import Target
from watchtower.core.values import count
from watchtower.probes.attempts import ip_of
from watchtower.probes.kind import IP, REACHABLE, Field, ProbeKind, times
from watchtower.probes.net.connection import AddressInfo
from watchtower.probes.net.ping import PERMISSION, EchoReply, NotPermittedError, Ping, may_ping
from watchtower.probes.probe import Failure, Observation, ProbeRun, format_address

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

EVERY_S: Final = 1.0


class IcmpTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind", tag="icmp"):
    """A host to ping."""

    host: str
    size: Annotated[int, Key(count(16, 1400), "bytes of data in each echo request")] = 56

    def instance(self) -> str:
        """The host alone, because ICMP has no ports."""
        return self.host

    def unsupported(self) -> tuple[str, str] | None:
        """The error and its fix if this process may not open an ICMP socket."""
        return (
            None
            if may_ping()
            else ("icmp:// needs permission to ping, which this process does not have", PERMISSION)
        )


def parse_icmp_target(text: str) -> IcmpTarget:
    """Parse `icmp://host`."""
    if split_url(text).port is not None:
        raise InvalidValue("ICMP has no ports", "write it like icmp://host")
    host_and_port(text, 1)
    return IcmpTarget(host=checked_host(split_url(text)))


async def probe(target: IcmpTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Ping until the first answer."""
    addresses = await tools.resolver.lookup(target.host, 0)
    run.enter("first_byte")
    try:
        with tools.pinger.ping(target.size) as ping:
            answer = await _first_answer(ping, addresses, run)
    except NotPermittedError:
        text = f"this peer may not ping: {PERMISSION}"
        return Observation(text=text, failure=Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, text))
    lost = answer.sent - 1
    times = {**run.times(), "time": answer.round_trip_s}
    return Observation(
        text=f"answer from {answer.ip} in {_span(answer.round_trip_s)}" + (f", {lost} lost" if lost else ""),
        facts={"ip": answer.ip, "lost": float(lost), **times},
        kept={"ip": answer.ip, "lost": float(lost)},
    )


async def _first_answer(ping: Ping, addresses: list[AddressInfo], run: ProbeRun) -> EchoReply:
    """Ping the addresses in turn, dropping unreachable ones. Raises OSError."""
    waiting = deque(addresses)
    while True:
        family, _, _, _, address = waiting[0]
        waiting.rotate(-1)
        run.address = format_address(address)
        run.attempts[ip_of(address)] = 0
        try:
            ping.send(family, address)
            answer = await ping.answer(EVERY_S)
        except OSError as error:
            # The error may be the late answer to a request to another address.
            failed = error.filename or address[0]
            run.attempts |= {ip_of(info[4]): error.errno or 0 for info in waiting if info[4][0] == failed}
            waiting = deque(info for info in waiting if info[4][0] != failed)
            if not waiting:
                raise
            continue
        if answer is not None:
            run.address, run.is_reached = format_address((answer.ip, 0)), True
            run.attempts.clear()
            return answer


def _span(seconds: float) -> str:
    return f"{seconds * 1000:.1f} ms" if seconds < 0.01 else milliseconds(seconds)


KIND: Final = ProbeKind(
    target=IcmpTarget,
    probe=probe,
    schemes=("icmp",),
    parse_url=parse_icmp_target,
    fields=(*times("dns"), Field("lost", "number", "number of echoes"), IP, REACHABLE),
    cost_ms=0.18,
    syntax=("icmp://host",),
    succeeds="one echo reply",
    article="an",
    mistaken_schemes=("ping",),
)
