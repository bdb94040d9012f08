"""Who is one failure away, and what an alert says about it."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.notify.builders import notification
from support.web.fleet import fail
from support.web.shop import lose_replica, shop
from support.web.world import World

from watchtower.core.dependencies.dependency_map import DependencyMap
from watchtower.core.dependencies.risk import Risk, exposed, risk_of, threats_of
from watchtower.core.model import Level, Opinion
from watchtower.core.probing.redundancy import RedundancyLoss
from watchtower.core.probing.route53 import Finding
from watchtower.core.schema.parts import Need, Part
from watchtower.notify.formats.text_formats import plain, short
from watchtower.notify.message import Message
from watchtower.notify.messages.render import render


def _exposed(made: World) -> set[str]:
    return set(exposed(threats_of(made.snap.state, made.snap.settings)))


def _alert(made: World, number: int = 1) -> Message:
    one = made.snap.state.incidents[number]
    item = notification(
        service=one.service, incident=number, notice_level=one.level, notice_evidence=one.evidence
    )
    return render(item, made.snap.state, made.snap.settings)


@pytest.mark.parametrize("level", [Level.DEGRADED, Level.DOWN])
def test_the_last_replica(tmp_path: Path, level: Level) -> None:
    made = shop(tmp_path)
    assert risk_of(made.snap.state, made.snap.settings).single_points("search") == ("nat", "zone:eu-west-1a")
    assert not _exposed(made)
    alert = _alert(lose_replica(made, level=level))
    subject = (
        f"[{level.upper()}] redis (0 replicas, minimum 1): one failure away from losing 4 services - prod"
    )
    assert alert.subject == subject
    assert short(alert).startswith(subject)
    assert "if redis fails: login, api, search would go down and shop would degrade" in plain(alert)
    assert _exposed(made) == {"redis", "login", "api", "search"}
    made.close(1)
    assert not _exposed(made)


@pytest.mark.parametrize(
    ("finding", "is_exposed", "in_subject"),
    [
        (RedundancyLoss.NO_FAILOVER, True, True),
        (RedundancyLoss.REDUCED, False, False),
        (Finding.STANDBY_DOWN, True, False),
        ("", False, False),
    ],
)
def test_findings(tmp_path: Path, finding: str, *, is_exposed: bool, in_subject: bool) -> None:
    made = shop(tmp_path)
    fail(made, "blog", "text", Level.DEGRADED, finding=finding)
    assert _exposed(made) == ({"blog"} if is_exposed else set())
    assert ("one failure away from an outage" in _alert(made).subject) is in_subject


def test_an_incident_that_goes_on_for_another_reason(tmp_path: Path) -> None:
    """The replica is back, and redis is slow."""
    made = lose_replica(shop(tmp_path))
    for peer in "ab":
        made.vote(peer, "redis", Opinion.DEGRADED, "slow")
    assert not _exposed(made)


def test_a_late_vote_does_not_make_an_outage_a_risk(tmp_path: Path) -> None:
    """The primary has died too, and one peer has not noticed yet."""
    made = lose_replica(shop(tmp_path))
    for peer in "bc":
        made.vote(peer, "redis", Opinion.DOWN, "refused")
    made.open("redis", 1)
    assert _alert(made).subject == "[DOWN] redis (refused) 2/3 peers - prod"
    assert not _exposed(made)


def test_the_last_member_of_a_group(tmp_path: Path) -> None:
    """What that member needs is a threat too. Only the alert about the missing member says so."""
    made = shop(tmp_path)
    fail(made, "pay-a", "refused")
    fail(made, "login", "refused")
    threats = threats_of(made.snap.state, made.snap.settings)
    assert [one.part for one in threats] == ["nat", "pay-b", "zone:eu-west-1a"]
    assert {(one.reason, one.down) for one in threats} == {("pay-a is down", ("shop",))}
    assert "if pay-b fails: shop would go down" in dict(_alert(made).facts)["At risk"]
    assert "At risk" not in dict(_alert(made, 2).facts)
    fail(made, "pay-b", "refused")
    assert not _exposed(made)


def test_a_failover_that_needs_something_that_is_down() -> None:
    """The replicas are there, but nothing would promote one."""
    database = Part(name="db", replicas=1, failover_needs=("etcd",))
    web = Part(name="web", is_service=True, needs=(Need(names=("db",)),))
    graph = DependencyMap([database, web, Part(name="etcd", is_service=True)])
    assert Risk(graph, (), (), {}).single_points("web") == ()
    (threat,) = Risk(graph, ("etcd",), (), {}).exposed_by("etcd")
    assert (threat.reason, threat.down) == ("db cannot fail over without etcd", ("web",))


@pytest.mark.slow
@given(st.data())
def test_threats_equal_trying_every_failure(data: st.DataObject) -> None:
    """A service is at risk if a failure would take it down now, but would not on its own."""
    names = list("abcdefg")
    members = st.lists(st.sampled_from(names), min_size=1, max_size=3, unique=True).map(tuple)
    needs = st.lists(members.map(lambda some: Need(names=some, at_least=max(1, len(some) - 1))), max_size=2)
    graph = DependencyMap(Part(name=name, is_service=True, needs=tuple(data.draw(needs))) for name in names)
    failed = data.draw(members)
    new = {name: {*graph.without([name], failed).down} - {*graph.without([name]).down} for name in names}
    found = {one.part: set(one.down) for one in Risk(graph, failed, (), {}).threats}
    assert found == {name: some for name, some in new.items() if some}
