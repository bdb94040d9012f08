"""Which failures count while the peer reaches no reference target."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import service
from support.probes.vantage import DOWN, UNKNOWN, UP, Watch, result, watching

from watchtower.core.model import Opinion, ResultKind
from watchtower.core.secret import Secret
from watchtower.core.settings import Service
from watchtower.probes.health import Reach
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.votes import Vantage

HOST, LAN, REMOTE = "127.0.0.1", "10.0.0.5", "203.0.113.5"
DROPS, REJECTS = Reach.UNREACHED, Reach.REFUSED
REFUSED = ResultKind.REFUSED
PROXIED = HttpTarget(url="http://web.example/", proxy=Secret("http://10.0.0.1:3128"))


class Site(Watch):
    """A peer with a reference, and the services `db` and `other`."""

    def __init__(self, *special: Service, alone: bool = False) -> None:
        super().__init__("db", "other", alone=alone)
        services = self.settings.services | {one.name: one for one in special}
        made = watching(*services.values(), peers=self.settings.cluster.peer_names)
        self.settings = replace(made, cluster=replace(made.cluster, reference=("tcp://192.0.2.1:53",)))
        self.vantage = Vantage(self.settings, self.now)
        self.all_up()

    def probe(self, name: str, ip: str, kind: ResultKind = ResultKind.OK, phase: str = "connect") -> None:
        self.pass_s(1.0)
        found = result(name, UP if kind is ResultKind.OK else DOWN, kind=kind, at_boot=self.boot)
        self.vantage.take(replace(found, facts={"ip": ip}, phases_ms={phase: 1.0}), self.now)

    def check(self, reach: Reach) -> None:
        self.pass_s(1.0)
        self.vantage.note_reference(reach, self.boot, "192.0.2.1:53")

    def fail(self, reach: Reach, ip: str, kind: ResultKind, answering: str, **how: str) -> Opinion:
        """The vote on `db` after it has failed, before and after an answer of the other service."""
        for _ in range(2):
            self.probe("db", ip, kind)
            self.check(reach)
            if answering:
                self.probe("other", answering, **how)
        return self.vote("db").opinion


@pytest.mark.parametrize("alone", [False, True])
@pytest.mark.parametrize(
    ("reach", "ip", "kind", "answering", "opinion"),
    [
        (DROPS, HOST, REFUSED, HOST, DOWN),
        (DROPS, LAN, REFUSED, HOST, DOWN),
        (DROPS, REMOTE, REFUSED, LAN, DOWN),
        (DROPS, LAN, REFUSED, "", UNKNOWN),
        (DROPS, LAN, ResultKind.RESET, HOST, DOWN),
        (DROPS, LAN, ResultKind.TLS, LAN, DOWN),
        (DROPS, "fd00::5", ResultKind.PROTOCOL, LAN, DOWN),
        (DROPS, REMOTE, ResultKind.TLS, LAN, UNKNOWN),
        (DROPS, REMOTE, ResultKind.RESET, LAN, UNKNOWN),
        (DROPS, REMOTE, ResultKind.TLS, REMOTE, DOWN),
        (DROPS, LAN, ResultKind.TIMEOUT, LAN, UNKNOWN),
        (DROPS, REMOTE, ResultKind.UNREACHABLE, LAN, UNKNOWN),
        (DROPS, REMOTE, ResultKind.DNS, LAN, UNKNOWN),
        (REJECTS, HOST, REFUSED, HOST, DOWN),
        (REJECTS, LAN, REFUSED, HOST, UNKNOWN),
        (REJECTS, LAN, REFUSED, LAN, DOWN),
        (REJECTS, REMOTE, REFUSED, LAN, UNKNOWN),
        (REJECTS, "2001:db8::5", REFUSED, "fd00::5", UNKNOWN),
        (REJECTS, REMOTE, REFUSED, REMOTE, DOWN),
    ],
)
def test_what_counts(
    reach: Reach, ip: str, kind: ResultKind, answering: str, opinion: Opinion, *, alone: bool
) -> None:
    assert Site(alone=alone).fail(reach, ip, kind, answering) is opinion


def test_what_passes_a_firewall_without_a_new_connection_proves_no_remote_refusal() -> None:
    assert Site().fail(REJECTS, REMOTE, REFUSED, REMOTE, phase="first_byte") is UNKNOWN
    assert Site(service("other", PROXIED)).fail(REJECTS, REMOTE, REFUSED, REMOTE) is UNKNOWN


def test_a_failure_through_a_proxy_stays_unknown() -> None:
    assert Site(service("db", PROXIED)).fail(DROPS, LAN, ResultKind.RESET, LAN) is UNKNOWN


def test_a_firewall_that_begins_to_reject_is_not_mistaken_for_the_service() -> None:
    """The latest check still says that packets are dropped."""
    site = Site()
    site.fail(DROPS, REMOTE, ResultKind.TIMEOUT, LAN)
    for _ in range(2):
        site.probe("db", REMOTE, REFUSED)
        site.probe("other", LAN)
    assert site.vote("db").opinion is UNKNOWN


def test_the_probes_that_bring_the_proof_do_not_wait_for_their_turn() -> None:
    site = Site()
    site.probe("other", LAN)
    site.fail(REJECTS, LAN, REFUSED, "")
    assert site.vantage.unproven(site.now) == ("other",)
    site.probe("other", LAN)
    site.check(REJECTS)
    assert site.vantage.unproven(site.now) == ("db",)
    site.probe("db", LAN, REFUSED)
    site.check(REJECTS)
    assert (site.vantage.unproven(site.now), site.vote("db").opinion) == ((), DOWN)


def test_an_outage_outlasts_the_loss_and_the_return_of_the_uplink() -> None:
    site = Site()
    assert site.fail(Reach.REACHED, LAN, REFUSED, "") is DOWN
    for reach in (DROPS, Reach.REACHED, Reach.REACHED):
        site.check(reach)
        assert site.vote("db").opinion is DOWN


def test_a_service_recovers_while_the_uplink_is_lost_and_needs_a_new_proof() -> None:
    site = Site()
    site.fail(DROPS, LAN, REFUSED, LAN)
    site.probe("db", LAN)
    site.probe("db", LAN)
    assert site.vote("db").opinion is UP
    assert site.fail(DROPS, LAN, REFUSED, "") is UNKNOWN
