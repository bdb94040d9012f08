"""Alertmanager's JSON for a service that has both a warning and an outage."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.day import FILE, Day
from support.core.lone_peer import ALONE, WELL, Peer

from watchtower.core.commands import Retract
from watchtower.core.settings import WithoutQuorum
from watchtower.notify.messages.quorum_loss import describe
from watchtower.notify.providers.alertmanager import alertmanager_body

HOOK = FILE.replace("notify:\n", 'notify:\n  hook: {url: "json://hook.test", format: alertmanager}\n', 1)
GROUPED = ", group_by: [team], group_wait: 1s, group_interval: 1s"
FLAPPING = (("down", 10), ("up", 10), ("down", 10))


def played(routes: str, *steps: tuple[str, float]) -> Day:
    day = Day(f"{HOOK[: HOOK.index('routes:')]}routes: [{routes}]")
    for status, for_s in steps:
        day.be(status, for_s)
    return day


def listed(body: dict) -> list[str]:
    return [f"{one['status']} {one['labels']['severity']}" for one in body["alerts"]]


def firing(bodies: list[dict]) -> list[str]:
    """The severities of what a receiver has open if it knows alerts by their fingerprints."""
    latest = {one["fingerprint"]: one for body in bodies for one in body["alerts"]}
    return sorted(one["labels"]["severity"] for one in latest.values() if one["status"] == "firing")


@pytest.mark.slow
@pytest.mark.parametrize("ending", [(("up", 300),), (("cert", 300), ("up", 20))], ids=["together", "in turn"])
@pytest.mark.parametrize(
    ("routes", "alerts"),
    [
        ("{match: {severity: warning}, notify: hook}, {notify: chat}", ["firing warning"]),
        ("{notify: hook}", ["firing warning"]),
        (f"{{notify: hook{GROUPED}}}", ["firing warning", "firing critical"]),
    ],
    ids=["only warnings", "both", "grouped"],
)
def test_a_warning_in_the_wait_of_an_outage_is_an_alert_of_its_own(
    routes: str, alerts: list[str], ending: tuple
) -> None:
    day = played(routes, *FLAPPING, ("cert", 40))
    body = day.bodies()[-1]
    assert listed(body) == alerts
    assert body["alerts"][0]["annotations"]["summary"] == "shop is degraded"
    assert firing(day.bodies()) == (["warning"] if "match" in routes else ["critical", "warning"])
    for status, for_s in ending:
        day.be(status, for_s)
    assert firing(day.bodies()) == []


def test_the_resolved_warning_does_not_describe_the_outage() -> None:
    day = played("{notify: hook}", ("down", 10), ("cert", 45), ("up", 10))
    (alert,) = day.bodies()[-1]["alerts"]
    assert alert["annotations"] == {"summary": "shop is degraded"}


def test_a_warning_that_an_outage_has_replaced_is_resolved_with_it() -> None:
    day = played("{notify: hook}", ("cert", 10), ("down", 10), ("up", 10))
    assert listed(day.bodies()[-1]) == ["resolved critical"]
    assert firing(day.bodies()) == []


def test_all_messages_about_an_incident_have_one_group_key() -> None:
    day = played("{notify: hook}", ("cert", 5), ("down", 10), ("cert", 45), ("up", 10))
    assert [body["status"] for body in day.bodies()] == ["firing", "firing", "firing", "resolved"]
    assert len({body["groupKey"] for body in day.bodies()}) == 1


# Without a majority

SHOP = ("shop",)
WAIT_S = 310
"""The end of a flapping outage waits for ten intervals."""
LEDGERS = {
    "an outage during a warning": (("cert", 50), ("down", 10)),
    "only a warning": (("cert", 50),),
    "a warning after an outage": (("down", 10), ("cert", 100)),
    "a warning behind an outage": (*FLAPPING, ("cert", 40), ("down", 5)),
}


def alone(day: Day) -> Peer:
    """A peer that has lost its majority, and has seen the shop down."""
    cluster = replace(day.settings.cluster, without_quorum=WithoutQuorum(after_s=10.0, notify="chat"))
    peer = Peer(replace(day.settings, cluster=cluster), day.book.state)
    peer.now = day.now_s
    peer.failed_wall = WALL + peer.now
    peer.live(5, WELL, "shop")
    peer.live(30, ALONE, "shop")
    return peer


def bodies_of(peer: Peer) -> list[dict]:
    settings, wall = peer.settings, WALL + peer.now
    messages = (describe(one, settings, wall, may_repeat=False) for name, one in peer.sent if name == "hook")
    return [alertmanager_body(message, settings.channels["hook"]) for message in messages]


@pytest.mark.slow
@pytest.mark.parametrize("then", ["up", "cert"])
@pytest.mark.parametrize("steps", LEDGERS.values(), ids=LEDGERS)
def test_a_lone_peer_fires_the_warning_that_remains_and_the_majority_resolves_it(
    steps: tuple, then: str
) -> None:
    day = played("{notify: hook}", *steps)
    peer = alone(day)
    peer.live(WAIT_S, ALONE, warned=SHOP)
    received = day.bodies() + bodies_of(peer)
    assert received[-1]["status"] == "firing"
    assert sorted(listed(received[-1])) == ["firing warning", "resolved critical"]
    assert firing(received) == ["warning"]

    day.now_s = peer.now
    day.got.clear()
    if ids := tuple(name for _, one in peer.sent for alert in one.alerts for name in alert.replaces):
        day.book.must("a", Retract(ids=ids, at_wall=WALL + peer.now))
    day.be(then, 200)
    assert set(firing(received + day.bodies())) == ({"warning"} if then == "cert" else set())
    day.be("up", 200)
    assert firing(received + day.bodies()) == []


@pytest.mark.parametrize("steps", LEDGERS.values(), ids=LEDGERS)
def test_the_recovery_from_a_lone_peer_resolves_the_warning_too(steps: tuple) -> None:
    day = played("{notify: hook}", *steps)
    peer = alone(day)
    peer.live(WAIT_S, ALONE, warned=SHOP)
    peer.live(30, ALONE, up=SHOP)
    assert firing(day.bodies() + bodies_of(peer)) == []


def test_a_lone_peer_fires_no_warning_that_nothing_would_resolve() -> None:
    day = played("{match: {severity: critical}, notify: hook}, {notify: chat}", ("cert", 50), ("down", 10))
    peer = alone(day)
    peer.live(WAIT_S, ALONE, warned=SHOP)
    assert listed(bodies_of(peer)[-1]) == ["resolved critical"]


@pytest.mark.slow
@pytest.mark.parametrize(("status", "severity"), [("down", "critical"), ("cert", "warning")])
def test_the_summary_of_a_missed_outage_resolves_no_present_alert(status: str, severity: str) -> None:
    day = played("{notify: hook}")
    day.broken = {"hook"}
    for before, for_s in (("down", 30), ("up", 90), (status, 30)):
        day.be(before, for_s)
    day.broken = set()
    day.be(status, 250)
    assert "missed" in [message.kind for message in day.messages("hook")]
    of_shop = [body for body in day.bodies() if body["commonLabels"].get("service") == "shop"]
    assert firing(of_shop) == [severity]
