"""Outages during a warning, and problems that await their end, as a peer without a majority reports them."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.day import PAGED_WARNINGS, VOTES, Day
from support.core.lone_peer import ALONE, WELL, Peer, restart

from watchtower.core.model import Opinion, RecentFailures, Vote
from watchtower.core.settings import WithoutQuorum
from watchtower.core.status import ClusterStatus
from watchtower.notify.messages.quorum_loss import describe

SHOP = ("shop",)


def alone_after(*statuses: tuple[str, float]) -> Peer:
    """A peer that has lost its majority after the ledger has reported these statuses."""
    day = Day(PAGED_WARNINGS)
    for status, for_s in statuses:
        day.be(status, for_s)
    return peer_of(day, after_s=100)


def peer_of(day: Day, after_s: float = 0.0) -> Peer:
    """A peer with the ledger of that day, which still has its majority."""
    cluster = replace(day.settings.cluster, without_quorum=WithoutQuorum(after_s=10.0, notify="chat"))
    peer = Peer(replace(day.settings, cluster=cluster), day.book.state)
    peer.now = day.now_s + after_s
    peer.live(15, WELL)
    return peer


def news(
    peer: Peer,
    seconds: int,
    *fails: str,
    up: tuple[str, ...] = (),
    warned: tuple[str, ...] = (),
    status: ClusterStatus = ALONE,
) -> list[tuple[str, str]]:
    """The channel and state of the messages about shop to the pager and to chat."""
    before = len(peer.sent)
    peer.failed_wall = WALL + peer.now
    peer.live(seconds, status, *fails, up=up, warned=warned)
    sent = (one for one in peer.sent[before:] if "shop" in one[1].subjects and one[0] != "phone")
    return sorted(
        (name, describe(one, peer.settings, WALL + peer.now, may_repeat=False).state) for name, one in sent
    )


DOWN = [("chat", "DOWN"), ("pager", "DOWN")]
ENDED = [("chat", "OUTAGE ENDED"), ("pager", "OUTAGE ENDED")]


@pytest.mark.parametrize(
    "earlier", [(), (("down", 5), ("cert", 40))], ids=["first", "after one that has ended"]
)
def test_each_outage_is_reported_and_ends(earlier: tuple) -> None:
    peer = alone_after(("cert", 5), *earlier)
    assert news(peer, 30, warned=SHOP) == []
    for _ in range(2):
        assert news(peer, 70, "shop") == DOWN
        assert news(peer, 10, warned=SHOP) == ENDED
        assert news(peer, 1_800, warned=SHOP) == []


def test_it_ends_the_outage_of_the_ledger_and_leaves_the_warning() -> None:
    peer = alone_after(("cert", 5), ("down", 5))
    assert news(peer, 30, "shop") == []
    assert news(peer, 10, warned=SHOP) == ENDED
    replaced = {name for _, message in peer.sent for alert in message.alerts for name in alert.replaces}
    assert {peer.state.notifications[name].kind for name in replaced} == {"worsened"}
    assert news(peer, 10, "shop") == DOWN


def test_an_outage_is_dated_from_its_own_start() -> None:
    peer = alone_after(("cert", 500))
    news(peer, 30, warned=SHOP)
    news(peer, 5, "shop")
    assert {incident.problem.since_wall for incident in peer.sent[-1][1].incidents} == {peer.failed_wall}


def down_for_one_peer(status: str) -> Peer:
    """A peer that has paged alone during a warning, in which peer c sees shop down."""
    day = Day(PAGED_WARNINGS)
    day.be(status, 5)
    day.votes_of = {"c": {"shop": replace(VOTES["down"], since_wall=WALL)}}
    day.until(300)
    peer = peer_of(day)
    peer.verdicts = {"shop": day.view.held_verdicts["shop"].verdict}
    assert news(peer, 70, "shop") == DOWN
    return peer


@pytest.mark.parametrize("status", ["up", "cert"], ids=["partial", "degraded"])
def test_an_outage_ends_when_the_majority_returns_with_the_old_warning(status: str) -> None:
    peer = down_for_one_peer(status)
    assert news(peer, 120, status=WELL) == ENDED
    assert news(peer, 70, "shop") == DOWN


def test_an_outage_does_not_end_while_no_peer_of_the_majority_sees_the_service_up() -> None:
    peer = down_for_one_peer("up")
    peer.verdicts["shop"] = replace(peer.verdicts["shop"], counts={Opinion.DOWN: 1, Opinion.UNKNOWN: 1})
    assert news(peer, 120, status=WELL) == []


RECOVERED = [("chat", "RECOVERED"), ("pager", "RECOVERED")]
THREE_OUTAGES = (("down", 10), ("up", 600)) * 2 + (("down", 10),)
"""The third is flapping, and ends after five minutes without a failure."""
RELAPSING = (("down", 30), ("up", 30)) * 3 + (("down", 5),)
"""It ends after five minutes without a failure, and rings after two with one."""


def alone_during(*statuses: tuple[str, float], is_acknowledged: bool = True) -> Peer:
    """A peer that is about to lose its majority, 15 s after the last of these statuses."""
    day = Day(PAGED_WARNINGS)
    for status, for_s in statuses:
        day.be(status, for_s)
    if is_acknowledged:
        day.acknowledge("shop")
    return peer_of(day)


@pytest.mark.parametrize("is_acknowledged", [True, False])
def test_each_relapse_that_lasts_rings_and_escalates(is_acknowledged: bool) -> None:
    peer = alone_during(*THREE_OUTAGES, ("up", 60), is_acknowledged=is_acknowledged)
    assert news(peer, 115, "shop") == []
    assert news(peer, 10, "shop") == DOWN
    assert news(peer, 290, "shop") == []
    assert news(peer, 10, "shop") == [("standby", "DOWN")]
    assert news(peer, 60, up=SHOP) + news(peer, 235, "shop") == []
    assert news(peer, 10, "shop") == DOWN
    assert news(peer, 295, up=SHOP) == []
    assert news(peer, 20, up=SHOP) == sorted(
        [*RECOVERED, *[("pager", "RECOVERED")] * 2, ("standby", "RECOVERED")]
    )


def test_a_crash_loop_that_begins_without_a_majority_is_one_problem_and_its_death_rings() -> None:
    peer = alone_after()
    news(peer, 30, up=SHOP)
    sent = [one for _ in range(5) for one in news(peer, 10, "shop") + news(peer, 60, up=SHOP)]
    assert sent == (DOWN + RECOVERED) * 2 + DOWN
    assert news(peer, 115, "shop") == []
    assert news(peer, 10, "shop") == DOWN


@pytest.mark.parametrize("status", ["down", "slow"])
def test_the_end_is_reported_after_the_wait_by_a_peer_that_saw_no_failure(status: str) -> None:
    peer = alone_during((status, 10), ("up", 10), (status, 10), ("up", 30))
    assert news(peer, 245, up=SHOP) == []
    assert news(peer, 20, up=SHOP) == RECOVERED
    assert news(peer, 10, "shop") == DOWN


@pytest.mark.parametrize("is_acknowledged", [True, False])
def test_a_flapping_outage_stays_open(is_acknowledged: bool) -> None:
    peer = alone_during(*RELAPSING, is_acknowledged=is_acknowledged)
    for _ in range(3):
        assert news(peer, 30, "shop") + news(peer, 30, up=SHOP) == []
    assert news(peer, 265, up=SHOP) == []
    assert news(peer, 10, up=SHOP) == RECOVERED


def test_no_acknowledgement_holds_after_the_recovery_and_a_restart() -> None:
    peer = alone_during(*RELAPSING)
    assert news(peer, 30, "shop") + news(peer, 310, up=SHOP) == RECOVERED
    restart(peer)
    assert news(peer, 30, "shop") == DOWN


def test_a_relapse_does_not_ring_for_who_has_acknowledged_it() -> None:
    assert news(alone_during(*RELAPSING), 400, "shop") == []


def test_a_third_outage_that_goes_on_is_not_reported_again() -> None:
    peer = alone_during(*THREE_OUTAGES)
    assert news(peer, 400, "shop") == []


def test_failed_probes_prolong_the_wait() -> None:
    peer = alone_during(*RELAPSING, ("up", 30))
    for _ in range(6):
        recent = RecentFailures(last_wall=WALL + peer.now, is_ongoing=True)
        peer.failed_lately = {"shop": Vote(opinion=Opinion.UP, recent=recent)}
        assert news(peer, 100, up=SHOP) == []
    assert news(peer, 195, up=SHOP) == []
    assert news(peer, 10, up=SHOP) == RECOVERED


def test_a_flapping_warning_stays_open_and_delays_no_other_recovery() -> None:
    peer = alone_during(("slow", 10), ("up", 10), ("slow", 10))
    for _ in range(3):
        assert news(peer, 30, warned=SHOP) + news(peer, 30, up=SHOP) == []
    assert news(peer, 10, "shop") == DOWN
    assert news(peer, 10, up=SHOP) == [*RECOVERED, ("pager", "RECOVERED")]  # the warning has its own page


def test_the_end_of_an_outage_leaves_the_warning_that_only_others_saw() -> None:
    day = Day(PAGED_WARNINGS)
    for status, for_s in (("cert", 5), ("down", 5), ("cert", 5)):
        day.be(status, for_s)
    peer = peer_of(day)
    (incident,) = peer.state.incidents.values()
    evidence = tuple(replace(seen, opinion=Opinion.UP) for seen in incident.evidence if seen.peer == "a")
    incidents = {incident.number: replace(incident, evidence=evidence)}
    peer.state = replace(peer.state, incidents=incidents, peers={})
    assert news(peer, 60, up=SHOP) == RECOVERED
    replaced = {name for _, message in peer.sent for alert in message.alerts for name in alert.replaces}
    assert {peer.state.notifications[name].kind for name in replaced} == {"worsened"}
