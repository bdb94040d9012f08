"""`servers: authoritative` and `dns_zone:` against Knot servers, found from a root server of our own."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import re
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import dns.edns
import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest
from click.testing import CliRunner
from support.cluster.processes import wait_for
from support.servers.daemons import stopped
from support.servers.hierarchy import ADDRESSES, PARENT, Hierarchy, delegation, front, zone

from watchtower.cli.probe import probe
from watchtower.clock import SystemClock
from watchtower.config.loader import load
from watchtower.errors import ConfigError
from watchtower.probes.prober import Prober

See = Callable[..., str]
ALL = "servers: authoritative"


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hierarchy]:
    """The running servers."""
    with Hierarchy(tmp_path_factory.mktemp("dns")).running() as hierarchy:
        yield hierarchy


@pytest.fixture
def see(world: Hierarchy, tmp_path: Path) -> Iterator[See]:
    """Probes a service as a file has it, always with the same prober. Gives `opinion: text`."""
    clock, file = SystemClock(), tmp_path / "watchtower.yaml"
    prober = Prober(clock, "a", lambda _peer: True)

    def once(keys: str, **section: str) -> str:
        settings = json.dumps({"roots": world.root, "trust_anchor": world.anchor, **section})
        file.write_text(f"dns: {settings}\nservices:\n  it: {{{keys}}}\n")
        service = load(file, peer=None, environ={}).services["it"]
        result = runner.run(prober.probe(service, clock.now().boot + service.timeout_s))
        return f"{result.opinion}: {result.facts.get('unmet', result.text)}"

    with asyncio.Runner() as runner:
        yield once
        runner.run(prober.close())


def assert_like(text: str, pattern: str) -> None:
    """`*` stands for any text."""
    assert re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), text, re.DOTALL), text


@pytest.mark.parametrize(
    ("keys", "wanted"),
    [
        ("WWW.Good.test., expect: answers == 192.0.2.10", "up: 1 answer: 192.0.2.10 in * from 3 nameservers"),
        ("www.far.test", "up: * from 2 nameservers"),
        ("away.good.test, expect: answers == 192.0.2.10", "up: *"),
        ("dangling.good.test", "down: CNAME no.secure.test: name does not exist (NXDOMAIN)"),
        ("loop.good.test", "down: *more than 11 CNAMEs in a row"),
        ("no.good.test", "down: name does not exist (NXDOMAIN)"),
        ("www.unregistered.test", "down: name does not exist (NXDOMAIN)"),
        ("no.good.test, expect: dns.rcode == NXDOMAIN", "up: *"),
        ("www.good.test, type: MX", "down: the name exists, but has no MX record"),
        ("www.dead.test", "degraded: 1 of 4 nameservers fails: ns4.dead.test (*): no answer, port closed"),
        ("www.dead.test, expect: answers == 192.0.2.1", "down: answers 192.0.2.10 (expected 192.0.2.1)"),
        ("www.lame.test", "degraded: 1 of 3 nameservers fails: ns3.*: lame, * (REFUSED)"),
        ("www.odd.test", "degraded: 2 of 5 nameservers fail: *its name has no address"),
        ("www.gone.test", "down: all nameservers fail: ns4.*"),
        ("www.circle.test", "down: all nameservers fail: ns.round.test: its name cannot be resolved"),
        ("www.behind.test, expect: answers == 192.0.2.10", "up: *disagree* (a warning after 5 min)"),
        ("www.behind.test, grace: 0s", "degraded: *: 192.0.2.9 at ns3.*; 192.0.2.10 at ns1.* and 1 more"),
        ("www.behind.test, grace: 0s, compare: false", "up: 1 answer*"),
        ("www.behind.test, nameservers: [127.0.53.3, ns1.good.test], expect: answers == 192.0.2.10", "up: *"),
    ],
)
def test_authoritative_answers_for_a_name(see: See, keys: str, wanted: str) -> None:
    """The second probe uses the cached path to the parent and gets the same result."""
    for _ in range(2):
        assert_like(see(f"dns: {keys}, {ALL}"), wanted)


@pytest.mark.parametrize(
    ("keys", "wanted"),
    [
        ("good.test, warn: signatures.expires > 7d", "up: 3 nameservers, serial 7; not signed; * matches"),
        ("good.test, expect: dnssec == secure", "down: dnssec is *unsigned*"),
        ("secure.test, expect: dnssec == secure", "up: *signatures expire in 20.4 days (secure)*"),
        ("www.good.test", "down: www.good.test is not a zone: good.test does not delegate it"),
        ("gone.test", "down: as delegated by test, all nameservers fail: *"),
        ("sub.gone.test", "unknown: *those of gone.test do not answer"),
        ("wrong.test", "degraded: wrong delegation: ns3.* only at the parent; ns2.* only in the zone"),
        ("behind.test", "up: *serial 6 at ns3.* is behind 7*"),
        ("behind.test, grace: 0s, warn: serial.lag < 10m", "up: *"),
        ("all.test, grace: 0s", "degraded: 2 of 4 *ns3.*lame*ns4.*no answer*serial 6 at ns2.* is behind 7*"),
        ("expiring.test", "degraded: signatures expire in 23.* hours"),
        ("secure.test, warn: signatures.expires > 30d", "degraded: * in 20.4 days (minimum 30 days)"),
        ("brief.test", "up: *"),
        ("expired.test", "down: DNSSEC is bogus: the signature of DNSKEY expired 3 days ago"),
        ("island.test", "up: *has no DS*"),
        ("idle.test", "degraded: DNSSEC is bogus but not enforced *"),
        ("rolled.test", "down: DNSSEC is bogus: DS * matches no DNSKEY (the zone has *)"),
        ("stripped.test", "down: DNSSEC is bogus: there is a DS record, but the zone has no DNSKEY"),
        ("forged.test", "down: DNSSEC is bogus: the signature of SOA does not match the records"),
        ("half.test", "degraded: DNSSEC is bogus at ns3.*"),
    ],
)
def test_each_zone_fault_has_its_own_message(see: See, keys: str, wanted: str) -> None:
    for _ in range(2):
        assert_like(see(f"dns_zone: {keys}"), wanted)


@pytest.mark.parametrize(
    "keys", [f"dns: www.behind.test, {ALL}, grace: 300ms", "dns_zone: behind.test, warn: serial.lag < 300ms"]
)
def test_a_difference_warns_once_it_has_lasted(see: See, world: Hierarchy, keys: str) -> None:
    """The time starts anew after the server has caught up."""
    assert_like(see(keys), "up: *")
    wait_for(lambda: see(keys).startswith("degraded"), 30, "the warning")
    with world.changed(ADDRESSES[3], "behind.test", zone("behind.test")):
        assert_like(see(keys), "up: *")
    assert_like(see(keys), "up: *ns3*")


def test_nothing_is_cached(see: See, world: Hierarchy) -> None:
    """Within the TTL every probe reaches the server, and sees a new record or delegation."""
    keys = f"dns: www.front.test, {ALL}"
    with front(world.relay, world.port) as (_, questions):
        for _ in range(5):
            questions.clear()
            assert_like(see(keys), "up: 1 answer: 192.0.2.10 *")
            assert "www.front.test. IN A" in questions
        with world.changed(ADDRESSES[1], "front.test", zone("front.test", (5,), "www A 192.0.2.77", 8)):
            assert_like(see(keys), "up: 1 answer: 192.0.2.77 *")
        with world.changed(PARENT, "test", world.parent + delegation("front.test", (4,))):
            assert_like(see(keys), "degraded: 1 of 2 *")


def test_truncated_with_tcp_blocked(see: See, world: Hierarchy) -> None:
    """Knot truncates, and the way to it passes only UDP."""
    with front(world.relay, world.port) as (address, _):
        for servers in ("authoritative", address):
            text = see(f"dns: big.front.test, type: TXT, servers: '{servers}'")
            assert_like(text, "down: *the answer is truncated, and TCP is blocked (refused)")


def test_the_wait_for_a_silent_server_is_not_response_time(see: See, world: Hierarchy) -> None:
    with stopped(world.processes[ADDRESSES[1]].pid):
        text = see(f"dns: www.good.test, {ALL}, expect: time < 2900ms")
    assert text == "degraded: 1 of 3 nameservers fails: ns1.good.test (127.0.53.1): no answer"


def test_unreachable_ipv6_is_noted_without_a_warning(see: See, world: Hierarchy) -> None:
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):
            stack.enter_context(socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)).bind(("::1", world.port))
        assert_like(see(f"dns: www.six.test, {ALL}"), "up: *not checked: *(::1): no IPv6 from this peer")


def test_an_undiscoverable_zone_is_unknown_unless_its_servers_are_known(see: See, world: Hierarchy) -> None:
    dead = f"{ADDRESSES[4]}:{world.port}"
    assert_like(see("dns_zone: good.test", roots=dead), "unknown: cannot query the root servers *")
    assert_like(see("dns_zone: good.test, servers: 127.0.53.1", roots=dead), "up: *delegation not checked*")
    see(f"dns: www.good.test, {ALL}")
    with stopped(world.processes[PARENT].pid):
        assert_like(see(f"dns: www.good.test, {ALL}"), "up: * from 3 nameservers")


def test_another_trust_anchor(see: See) -> None:
    """The chain is followed up to the root."""
    text = see("dns_zone: secure.test", trust_anchor=f"1 13 2 {'0' * 64}")
    assert_like(text, "down: *in the root zone, by the trust anchor, DS 1 matches no DNSKEY*")


def test_weighted_answers_are_no_disagreement(see: See) -> None:

    def weighted(*last: int) -> Callable[[dns.message.Message], dns.message.Message]:
        turns = itertools.cycle(last)

        def respond(query: dns.message.Message) -> dns.message.Message:
            response = dns.message.make_response(query)
            response.flags |= dns.flags.AA
            response.answer.append(dns.rrset.from_text("w.test.", 60, "IN", "A", f"192.0.2.{next(turns)}"))
            return response

        return respond

    with front(weighted(1, 1, 2)) as (a, _), front(weighted(2, 2, 1)) as (b, _), front(weighted(9)) as (c, _):
        for _ in range(3):
            assert_like(see(f"dns: w.test, nameservers: ['{a}', '{b}'], grace: 0s"), "up: 1 answer*")
        assert_like(see(f"dns: w.test, nameservers: ['{a}', '{c}'], grace: 0s"), "degraded: *192.0.2.9 at *")


@pytest.mark.parametrize(("codes", "why"), [([7], "a signature has expired"), ([], "*without validation")])
def test_bogus_at_a_resolver(see: See, world: Hierarchy, codes: list[int], why: str) -> None:

    def respond(query: dns.message.Message) -> dns.message.Message:
        if query.flags & dns.flags.CD:
            return world.relay(query)
        response = dns.message.make_response(query)
        response.use_edns(0, options=[dns.edns.EDEOption(dns.edns.EDECode(code)) for code in codes])
        response.set_rcode(dns.rcode.SERVFAIL)
        return response

    with front(respond) as (address, _):
        assert_like(see(f"dns: www.expired.test, servers: '{address}'"), f"down: DNSSEC is bogus: {why} (*")


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("dns_zone:secure.test", 0),
        ("dns_zone:lame.test --set servers=127.0.53.1,127.0.53.3", 1),
        ("dns:www.dead.test --set servers=authoritative", 1),
        ("dns://authoritative/www.gone.test", 2),
        ("dns_zone:good.test --dns-trust-anchor nonsense", 3),
    ],
)
def test_the_probe_command_needs_no_file(world: Hierarchy, words: str, code: int) -> None:
    done = CliRunner().invoke(probe, [*words.split(), "--dns-root", world.root], catch_exceptions=False)
    assert done.exit_code == code, done.output


def test_refused_keys(see: See) -> None:
    with pytest.raises(ConfigError, match="list them in `nameservers:`"):
        see("dns: a.test, servers: [authoritative, 127.0.53.1]")
    with pytest.raises(ConfigError, match="a root server must be an IP address"):
        see("dns_zone: a.test", roots="root.test")


def test_records_from_an_old_copy_of_another_zone_are_not_believed(see: See, world: Hierarchy) -> None:
    """Resolvers ask the zone that the CNAME leads to, where the name is gone."""

    def respond(query: dns.message.Message) -> dns.message.Message:
        response = world.relay(query)
        if str(query.question[0]) == "www.front.test. IN A":
            response.answer = [
                dns.rrset.from_text("www.front.test.", 60, "IN", "CNAME", "no.good.test."),
                dns.rrset.from_text("no.good.test.", 60, "IN", "A", "192.0.2.10"),
            ]
        return response

    with front(respond, world.port):
        assert (
            see(f"dns: www.front.test, {ALL}") == "down: CNAME no.good.test: name does not exist (NXDOMAIN)"
        )


def test_a_cname_into_a_silent_zone_is_down(see: See, world: Hierarchy) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind((ADDRESSES[5], world.port))
        seen = see(f"dns: front.good.test, {ALL}, expect: not answers contains 192.0.2.1")
    assert_like(seen, "down: CNAME www.front.test: all nameservers of front.test fail: *no answer")
