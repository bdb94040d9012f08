"""DNS probes against a real server over UDP and TCP."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import dns.message
import dns.rcode
import pytest
from msgspec.structs import replace
from support.core.builders import service
from support.ports import free_port
from support.probes.probing import DEADLINES_S, PATIENCE_S, at_deadline, condition, probe_once
from support.servers.targets import DnsServer

from watchtower.clock import SystemClock
from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.probes.kinds.dns import DnsTarget
from watchtower.probes.net.dns import host_and_port
from watchtower.probes.prober import Prober

ZONE: dict[str, list[str] | dns.rcode.Rcode | None] = {
    "www.example": ["A 192.0.2.10", "A 192.0.2.11", 'TXT "v=1 " "two"', "MX 10 mail.example."],
    "alias.example": ["CNAME www.example.", "A 192.0.2.10"],
    "sick.example": dns.rcode.SERVFAIL,
    "lame.example": dns.rcode.REFUSED,
    "silent.example": None,
    "many.example": [f"A 10.0.0.{number}" for number in range(100)],
    "_dmarc.example": ['TXT "v=DMARC1; rua=mailto:dmarc@shop.example"'],
    "key.example": [f'TXT "v=DKIM1; p={"A" * 200}" "{"B" * 200}END"'],
}


def see(name: str, kind: str = "A", *, truncate: bool = False, **fields: Any) -> tuple[Result, list[str]]:
    """One probe of the zone, and what was asked of its server."""

    async def run() -> tuple[Result, list[str]]:
        async with DnsServer(ZONE, truncate=truncate) as server:
            target = DnsTarget(name=name, type=kind, servers=(server.address,))
            return await probe_once(target, **fields), server.asked

    return asyncio.run(run())


def test_an_answer_is_up() -> None:
    """NOERROR with answers is good; the text shows them, the facts hold server and TTL."""
    result, asked = see("www.example")
    assert (result.opinion, result.kind) == (Opinion.UP, ResultKind.OK)
    assert re.fullmatch(r"2 answers: 192\.0\.2\.10, 192\.0\.2\.11 in \d+ ms", result.text)
    assert result.facts == {"dns.rcode": "NOERROR", "ip": "127.0.0.1", "ttl": 60.0, "answers": 2.0}
    assert asked == ["udp www.example. A"]


@pytest.mark.parametrize(
    ("name", "kind", "op", "value"),
    [
        ("www.example", "A", "==", ("192.0.2.11", "192.0.2.10")),
        ("www.example", "A", "contains", "192.0.2.10"),
        ("www.example", "TXT", "contains", "v=1 two"),
        ("www.example", "MX", "contains", "10 mail.example"),
        ("alias.example", "A", "contains", "192.0.2.10"),
        ("many.example", "A", "contains", "10.0.0.99"),
        ("_dmarc.example", "TXT", "contains", "rua=mailto:dmarc@shop.example"),
        ("key.example", "TXT", "~", "BEND$"),
    ],
)
def test_answers_can_be_expected(name: str, kind: str, op: str, value: str | tuple[str, ...]) -> None:
    """Answers are compared as users write them: no quotes, no final dot, through an alias."""
    wanted = condition("answers as wanted", "answers", op, value)
    assert see(name, kind, expect=(wanted,))[0].opinion is Opinion.UP
    unwanted = condition("answers contains 192.0.2.99", "answers", "contains", "192.0.2.99")
    assert see(name, kind, expect=(unwanted,))[0].kind is ResultKind.CONDITION


@pytest.mark.parametrize(
    ("name", "kind", "text"),
    [
        ("nobody.example", "A", r"name does not exist \(NXDOMAIN\)"),
        ("www.example", "AAAA", "the name exists, but has no AAAA record"),
        ("sick.example", "A", "SERVFAIL from 127.0.0.1: the server failed"),
        ("lame.example", "A", "REFUSED from 127.0.0.1: the server will not answer"),
    ],
)
def test_each_negative_response_has_its_own_message(name: str, kind: str, text: str) -> None:
    result, _ = see(name, kind)
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.DNS)
    assert re.fullmatch(text, result.text)


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("sick.example", ResultKind.DNS),
        ("lame.example", ResultKind.DNS),
        ("nobody.example", ResultKind.CONDITION),
    ],
)
def test_a_server_without_an_answer_shows_no_content(name: str, kind: ResultKind) -> None:
    """A forwarder responds like this when the uplink is down, so a local problem must be able to void it."""
    wanted = condition("answers contains 192.0.2.10", "answers", "contains", "192.0.2.10")
    result, _ = see(name, expect=(wanted,))
    assert (result.opinion, result.kind) == (Opinion.DOWN, kind)


def test_nxdomain_can_be_expected() -> None:
    gone = condition("dns.rcode == NXDOMAIN", "dns.rcode", "==", "NXDOMAIN")
    assert see("nobody.example", expect=(gone,))[0].opinion is Opinion.UP
    assert see("www.example", expect=(gone,))[0].opinion is Opinion.DOWN


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("lame.example", "REFUSED from 127.0.0.1: the server will not answer"),
        ("sick.example", "SERVFAIL from 127.0.0.1: the server failed"),
        ("nobody.example", "name does not exist (NXDOMAIN)"),
    ],
)
def test_a_failed_condition_names_the_negative_response(name: str, text: str) -> None:
    """That a forbidden record is absent from a name that does not exist is no success."""
    there = condition("answers contains 192.0.2.1", "answers", "contains", "192.0.2.1")
    absent = replace(there, clauses=(replace(there.clauses[0], negated=True),))
    for line in (there, absent):
        result = see(name, expect=(line,))[0]
        assert (result.opinion, result.text.partition("; if that")[0]) == (Opinion.DOWN, text)


def test_silence_is_a_timeout_after_a_second_try() -> None:
    """A lost datagram is no outage: a silent server is asked twice before the deadline."""
    for timeout_s in DEADLINES_S:  # a busy machine can miss the moment for the second try
        result, asked = see("silent.example", timeout_s=timeout_s)
        if len(asked) > 1:
            break
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.TIMEOUT)
    assert re.fullmatch(r"timeout after [\d.]+ s, no answer from 127\.0\.0\.1", result.text)
    assert asked == ["udp silent.example. A"] * 2


def test_connection_refused() -> None:
    """A closed port is refused at once, not a timeout."""
    target = DnsTarget(name="www.example", servers=(f"127.0.0.1:{free_port()}",))
    result = asyncio.run(probe_once(target))
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.REFUSED)


def test_a_truncated_answer_is_fetched_over_tcp() -> None:
    """An answer that did not fit into a datagram is asked for again over TCP."""
    result, asked = see("www.example", truncate=True)
    assert result.opinion is Opinion.UP
    assert asked == ["udp www.example. A", "tcp www.example. A"]


def test_the_next_server_is_tried_after_an_error() -> None:
    """Of several servers the first sound answer counts, whatever the ones before it said."""

    async def run() -> Result:
        async with DnsServer({"www.example": dns.rcode.SERVFAIL}) as sick, DnsServer(ZONE) as sound:
            refused = f"127.0.0.1:{free_port()}"
            target = DnsTarget(name="www.example", servers=(refused, sick.address, sound.address))
            return await probe_once(target)

    assert asyncio.run(run()).opinion is Opinion.UP


def test_an_error_response_outranks_a_timeout() -> None:
    """When one server fails and the other is silent, the one that spoke is quoted."""

    async def run(timeout_s: float) -> Result:
        async with DnsServer(ZONE) as server, DnsServer({"sick.example": None}) as silent:
            target = DnsTarget(name="sick.example", servers=(server.address, silent.address))
            return await probe_once(target, timeout_s=timeout_s)

    assert (
        at_deadline(lambda timeout_s: asyncio.run(run(timeout_s))).text
        == "SERVFAIL from 127.0.0.1: the server failed"
    )


def test_garbage_is_not_dns() -> None:

    class Babbler(asyncio.DatagramProtocol):
        def connection_made(self, transport: asyncio.DatagramTransport) -> None:  # type: ignore[override] # a datagram transport is what UDP gets
            self._transport = transport

        def datagram_received(self, _data: bytes, addr: tuple[str, int]) -> None:
            self._transport.sendto(b"no DNS", addr)

    async def run(timeout_s: float) -> Result:
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(Babbler, local_addr=("127.0.0.1", 0))
        try:
            port = transport.get_extra_info("sockname")[1]
            return await probe_once(
                DnsTarget(name="www.example", servers=(f"127.0.0.1:{port}",)), timeout_s=timeout_s
            )
        finally:
            transport.close()

    result = at_deadline(lambda timeout_s: asyncio.run(run(timeout_s)))
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.PROTOCOL)
    assert result.text.startswith("invalid DNS response from 127.0.0.1")


@pytest.mark.parametrize(
    ("server", "wanted"),
    [
        ("192.0.2.1", ("192.0.2.1", 53)),
        ("192.0.2.1:5353", ("192.0.2.1", 5353)),
        ("ns.example:53", ("ns.example", 53)),
        ("2001:db8::1", ("2001:db8::1", 53)),
        ("[2001:db8::1]:5353", ("2001:db8::1", 5353)),
        ("[2001:db8::1]", ("2001:db8::1", 53)),
    ],
)
def test_servers_are_read_in_every_form(server: str, wanted: tuple[str, int]) -> None:
    """A server may be named with and without port, by name, IPv4 or IPv6."""
    assert host_and_port(server) == wanted


class OldDnsServer(DnsServer):
    """Knows no EDNS: it answers FORMERR to that, or nothing at all."""

    is_silent = False
    with_edns = 0

    def _answer(self, wire: bytes, transport: str) -> dns.message.Message | None:
        query = dns.message.from_wire(wire)
        if query.edns < 0:
            return super()._answer(wire, transport)
        self.with_edns += 1
        refusal = dns.message.make_response(query)
        refusal.use_edns(False)
        refusal.set_rcode(dns.rcode.FORMERR)
        return None if self.is_silent else refusal


@pytest.mark.parametrize("is_silent", [False, True], ids=["FORMERR", "silence"])
@pytest.mark.parametrize("truncate", [False, True], ids=["UDP", "TCP"])
def test_servers_without_edns_are_queried_again_without_it(is_silent: bool, truncate: bool) -> None:

    async def run(timeout_s: float) -> Result:
        async with OldDnsServer(ZONE, truncate=truncate) as server:
            server.is_silent = is_silent
            return await probe_once(
                DnsTarget(name="www.example", servers=(server.address,)), timeout_s=timeout_s
            )

    result = at_deadline(lambda timeout_s: asyncio.run(run(timeout_s)))
    assert result.opinion is Opinion.UP, result.text
    assert result.text.startswith("2 answers: ")


def test_a_server_that_drops_edns_is_slow_only_once() -> None:
    """The second probe starts with the form of query that was answered."""

    async def run() -> list[tuple[Opinion, int]]:
        clock, found = SystemClock(), []
        prober = Prober(clock, "a", lambda _peer: True)
        async with OldDnsServer(ZONE) as server:
            server.is_silent = True
            asked = service("dns", DnsTarget(name="www.example", servers=(server.address,)))
            for timeout_s in (6.0, PATIENCE_S, PATIENCE_S):  # the first waits for a share of its timeout
                result = await prober.probe(asked, clock.now().boot + timeout_s)
                found.append((result.opinion, server.with_edns))
        await prober.close()
        return found

    assert asyncio.run(run()) == [(Opinion.UP, 1)] * 3


@pytest.mark.parametrize(
    ("address", "name"),
    [
        ("192.0.2.7", "7.2.0.192.in-addr.arpa."),
        ("2001:db8::1", f"1.{'0.' * 23}8.b.d.0.1.0.0.2.ip6.arpa."),
        ("7.2.0.192.in-addr.arpa", "7.2.0.192.in-addr.arpa."),
    ],
)
def test_ptr_takes_an_address_or_a_reverse_name(address: str, name: str) -> None:

    async def run() -> tuple[Result, list[str]]:
        async with DnsServer({name.rstrip("."): ["PTR host7.example."]}) as server:
            target = DnsTarget(name=address, type="PTR", servers=(server.address,))
            return await probe_once(target), server.asked

    result, asked = asyncio.run(run())
    assert result.text.startswith("1 answer: host7.example in ")
    assert asked == [f"udp {name} PTR"]
