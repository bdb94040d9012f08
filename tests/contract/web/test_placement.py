"""What a peer answers about services that other peers probe."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace
from support.web.world import NOW, ask, held_verdict, http_service, world

from watchtower.core.alerting.service_health import ServiceHealth
from watchtower.core.model import Incident, Level, ServiceRow
from watchtower.core.phrases import meaning_of
from watchtower.core.settings import Candidate
from watchtower.core.verdicts.other_configs import after_reload

SHOP = replace(http_service("shop"), voters=("b", "c"), ranking=tuple(Candidate(one, "") for one in "bca"))
WIKI = replace(http_service("wiki"), voters=("b", "c"), is_pinned=True)


def with_outage(reason: str):
    made = world(WIKI, route53=("wiki",))
    held = held_verdict(Level.DOWN, reason, down=1)
    made.held_verdicts["wiki"] = replace(held, verdict=replace(held.verdict, meaning=meaning_of(reason)))
    incident = Incident(
        number=1, service="wiki", level=Level.DOWN, reason=reason, since_wall=NOW, opened_wall=NOW
    )
    rows = {"wiki": ServiceRow(incident=1, open=True)}
    made.apply(replace(made.snap.state, incidents={1: incident}, services=rows))
    return made


def test_a_substitute_is_shown() -> None:
    made = world(SHOP, WIKI)
    made.apply(replace(made.snap.state, replaced=("c",)))
    votes = json.loads(ask(made, "/api/v1/services/shop")[2])["votes"]
    assert [(one["peer"], one["opinion"]) for one in votes] == [("a", "unknown"), ("b", "up")]
    peers = json.loads(ask(made, "/api/v1/peers")[2])["peers"]
    assert [(one["services"], one["replaced"]) for one in peers] == [(1, False), (2, False), (1, True)]
    assert "a in place of c" in ask(made, "/services/shop")[2]
    assert "probed by b, c" in ask(made, "/")[2]
    metrics = ask(made, "/metrics")[2]
    assert 'watchtower_peer_replaced{peer="c"} 1' in metrics
    assert 'watchtower_peer_services{peer="b"} 2' in metrics


@pytest.mark.parametrize(
    ("reason", "status", "level"),
    [
        ("2 of 2 peers see it down", 200, Level.DOWN),
        ("1 of 2 peers see it down; unconfirmed without c", 503, Level.UNKNOWN),
    ],
)
def test_only_a_confirmed_outage_moves_traffic(reason, status, level) -> None:
    made = with_outage(reason)
    assert ask(made, "/route53/wiki/failed")[0] == status
    assert ServiceHealth(made.snap).of("wiki")[0] is level
    now = made.snap.now
    without_reports = replace(made.snap, now=replace(now, wall=now.wall + 3600, boot=now.boot + 3600))
    assert ServiceHealth(without_reports).of("wiki")[0] is level


def test_during_a_change_only_changed_services_are_unknown() -> None:
    made = world(SHOP, WIKI)
    snap, services = made.snap, made.snap.settings.services | {"wiki": replace(WIKI, voters=("a",))}
    settings = replace(snap.settings, config_hash="new", services=services)
    made.turn(settings=settings, view=after_reload(snap.view, snap.state, snap.settings, settings, snap.now))
    health = ServiceHealth(made.snap)
    assert (health.of("shop")[0], health.of("wiki")[0]) == (Level.UP, Level.UNKNOWN)
    doc = json.loads(ask(made, "/api/v1/services/wiki")[2])
    assert (doc["verdict"], doc["votes"][0]["opinion"]) == ("unknown", "unknown")
