"""The status for programs: `/api/v1/health`, filters, and what a peer without a majority says."""

from __future__ import annotations

import asyncio
import dataclasses
import json
from typing import Any

import pytest
from msgspec.structs import replace
from support.web.world import READ, World, ask, bearer, http_service, serving, world

from watchtower.core.model import Level, Opinion, Step, Verdict
from watchtower.core.phrases import GONE
from watchtower.core.records.prometheus import Alert
from watchtower.core.rules.access import Knowledge
from watchtower.core.schema.prometheus import PrometheusSettings
from watchtower.core.status import Stall
from watchtower.core.verdicts.evaluate import observe
from watchtower.web import auth, server

HEALTH = "/api/v1/health"


def _world(**http: Any) -> World:
    """`db` and the peer c are down, and `blog` is paused."""
    made = world(
        http_service("shop", title="Shop, EU", group="web", formerly=("store",), labels=(("team", "sales"),)),
        http_service("db", group="data"),
        **http,
    )
    blog = http_service("blog", group="web", labels=(("team", "press"),))
    made.turn(settings=replace(made.snap.settings, paused=("blog",), paused_services={"blog": blog}))
    for number, name in enumerate(("db", "peer/c"), 1):
        made.judge(name, Level.DOWN, "2 of 3 peers see it down", down=2)
        made.open(name, number)
    return made


def _codes(made: World, query: str, **options: Any) -> tuple[int, ...]:
    """By default, and for a load balancer."""
    return tuple(ask(made, f"{HEALTH}?{query}{more}", **options)[0] for more in ("", "&unknown=200"))


def _doc(made: World, path: str) -> Any:
    return json.loads(ask(made, path)[2])


@pytest.mark.parametrize(
    ("codes", "queries"),
    [
        ((200, 200), ["service=shop", "service=store", "service=shop, eu", "group=web", "service=shop,blog"]),
        ((200, 200), ["match=group!=data", "match=service=*,!db", "group=web&match=service!=test-*"]),
        ((200, 200), ["service=Shop, EU&service=blog", "match=shop"]),
        ((503, 503), ["", "service=db,blog", "service=db,shp", "service=shop&service=db", "service=peer/*"]),
        ((503, 200), ["service=blog", "match=team=press"]),
        ((404, 404), ["service=shp", "service=shop,dbb", "service=shop,dbb-*", "service=", "service=blog,x"]),
        ((404, 404), ["group=web&match=taem!=x", "group=web&service=db", "group=web&match=level=down"]),
        ((400, 400), ["group=web" + "".join(f"&match=service!={n}*" for n in range(50))]),
        ((400, 400), ["servce=shop", "match=team", "service=shop&unknown=ok"]),
    ],
)
def test_filters(codes: tuple[int, int], queries: list[str]) -> None:
    """A mistake is never 200, and never hides an outage."""
    assert {query: _codes(_world(), query) for query in queries} == dict.fromkeys(queries, codes)


@pytest.mark.parametrize(
    ("name", "level", "ups", "codes"),
    [
        ("shop", Level.DEGRADED, 0, (200, 200)),
        ("shop", Level.PARTIAL, 2, (200, 200)),
        ("shop", Level.PARTIAL, 0, (503, 200)),
        ("shop", None, 1, (503, 200)),
        ("db", Level.UP, 3, (200, 200)),
        ("db", None, 0, (503, 503)),
        ("db", Level.PARTIAL, 1, (503, 503)),
    ],
)
def test_verdicts(name: str, level: Level | None, ups: int, codes: tuple[int, int]) -> None:
    """A held `up` is unknown, and missing votes do not end an outage."""
    made = _world()
    verdict = Verdict(level=level, reason="", counts={Opinion.UP: ups})
    made.held_verdicts[name] = replace(made.held_verdicts[name], verdict=verdict)
    assert _codes(made, f"service={name}") == _codes(made, f"service={name}", method="HEAD") == codes


def test_the_body_says_why() -> None:
    _, headers, body = ask(_world(), HEALTH)
    reason = "2 of 3 peers see it down"
    assert headers["Cache-Control"] == "no-store"
    assert json.loads(body) == {
        "status": "down",
        "reason": f"db is down: {reason}",
        "counts": {"down": 1, "up": 1, "paused": 1},
        "problems": [{"service": "db", "status": "down", "reason": reason, "incident": 1, "muted": None}],
    }


def test_without_a_quorum_an_outage_stands_only_while_this_peer_sees_it() -> None:
    """An election changes nothing, and this peer's own probe confirms nothing."""
    made = _world()
    made.judge("cluster", Level.UP, "")
    made.turn(cluster=replace(made.snap.cluster, leader=""))
    assert _doc(made, "/api/v1/status")["cluster_verdict"] == "up"
    assert (_codes(made, "service=shop"), _codes(made, "service=db")) == ((200, 200), (503, 503))
    made.lose_quorum()
    for name in ("shop", "db"):
        made.result(name, opinion=Opinion.DOWN)
    assert (_codes(made, "service=shop"), _codes(made, "service=db")) == ((503, 200), (503, 503))
    made.result("db", opinion=Opinion.UP)
    assert _codes(made, "service=db") == (503, 200)
    made.result("db", opinion=Opinion.DOWN, at_wall=1.0)
    assert _codes(made, "service=db") == (503, 503), "without a current result, a recent ledger counts"
    made.turn(now=replace(made.snap.now, wall=made.snap.now.wall + 601))
    assert _codes(made, "service=db") == (503, 200)


def test_renaming_a_dead_service_moves_no_traffic() -> None:
    made = _world()
    made.open("store", 3)
    made.held_verdicts.pop("shop")
    assert _codes(made, "service=store") == (503, 503)
    state, wall = made.snap.state, made.snap.now.wall
    del state.services["store"]
    made.lose_quorum()
    for reason, codes in ((GONE, (503, 503)), ("3 of 3 peers see it up", (503, 200))):
        end = Step(at_wall=wall, level=Level.UP, reason=reason)
        state.incidents[3] = replace(state.incidents[3], closed_wall=wall, timeline=(end,))
        assert _codes(made, "service=store") == codes


def test_peers_with_another_configuration_do_not_vouch_for_a_service() -> None:
    """They may not have it."""
    made = _world()
    made.turn(settings=replace(made.snap.settings, config_hash="new"))
    for opinion, codes in ((Opinion.DOWN, (503, 200)), (Opinion.UP, (200, 200))):
        made.vote("a", "shop", opinion)
        snap = made.snap
        made.held_verdicts.update(observe(snap.state, snap.settings, snap.view, snap.now))
        assert _codes(made, "service=shop") == codes


def test_a_mistyped_value_gets_a_hint_also_where_alerts_have_its_label() -> None:
    """A label that only alerts have may have any value."""
    made = _world()
    made.turn(settings=replace(made.snap.settings, prometheus=PrometheusSettings(labels=("team",))))
    assert "sales" in _doc(made, "/api/v1/status?match=team=saels")["hint"]
    assert "hint" not in _doc(made, "/api/v1/status?match=alertname=Full")


@pytest.mark.parametrize("knowledge", [Knowledge.CHANGING, Knowledge.NO_LEDGER])
def test_a_busy_or_starting_peer_reports_no_outage(
    knowledge: Knowledge, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(auth, "RULES_WITHIN_S", 0.0)
    monkeypatch.setattr(server, "REQUESTS_MAX", 0)
    made = _world(anonymous_read=False)
    assert _codes(made, "service=shop") == (401, 401)
    assert _codes(made, "service=shop", headers=bearer(READ)) == (200, 200)
    control = dataclasses.replace(made.control(), knowledge=lambda: knowledge)
    monkeypatch.setattr(made, "control", lambda: control)
    assert _codes(made, "service=db", headers=bearer(READ)) == (503, 200)
    assert _codes(made, "servce=db", headers=bearer(READ)) == (400, 400)


@pytest.mark.parametrize("other", ["blog", "shp", "", "store", ",".join(f"s{n}" for n in range(30))])
def test_another_name_in_a_list_hides_no_outage(other: str) -> None:
    doc = _doc(_world(), f"/api/v1/services?match=service=db,{other}&match=level=down")
    assert [one["name"] for one in doc["services"]] == ["db"]
    assert ("hint" in doc) is (other not in ("blog", "store"))


@pytest.mark.parametrize(
    ("match", "counts", "incidents", "paused"),
    [
        ("group=web", (1, 0, 1), {"peer/c"}, ["blog"]),
        ("group=data", (1, 1, 2), {"db", "peer/c"}, []),
        ("level!=up", (2, 1, 2), {"db", "peer/c"}, ["blog"]),
    ],
)
def test_a_filter_narrows_the_status(
    match: str, counts: tuple[int, ...], incidents: set[str], paused: list[str]
) -> None:
    """Incidents about monitoring stay. `watchtower status` needs the total beside `level!=up`."""
    doc = _doc(_world(), f"/api/v1/status?match={match}")
    assert tuple(doc["summary"][key] for key in ("services", "down", "incidents_open")) == counts
    assert ({one["service"] for one in doc["incidents"]}, doc["paused"]) == (incidents, paused)


@pytest.mark.parametrize(
    "loss", [{"links": {"b": False, "c": False}}, {"stall": Stall(reason="slow", for_s=20)}]
)
def test_no_answer_claims_a_lost_majority(loss: dict[str, Any]) -> None:
    made = _world()
    made.judge("cluster", Level.UP, "the cluster can judge every service")
    made.turn(cluster=replace(made.snap.cluster, **loss))
    for path in ("status", "services", "cluster", "config/outline"):
        assert _doc(made, f"/api/v1/{path}")["quorum"] is False
    doc = _doc(made, "/api/v1/status")
    assert (doc["cluster_verdict"], doc["cluster_reason"][:11]) == ("unknown", "no majority")
    assert {(one["undecided"], one["reason"]) for one in doc["services"]} == {(True, "no majority")}
    assert not any(peer["eligible"] for peer in doc["peers"] if peer["link"] is False)
    assert 'watchtower_service_verdict{service="shop",verdict="unknown"} 1' in ask(made, "/metrics")[2]
    assert _codes(made, "service=shop") == (503, 200)


def test_alerts_are_narrowed_by_their_labels() -> None:
    made = _world()
    made.open("alert/Full/1", 3)
    alert = Alert(labels={"team": "sales"}, starts_wall=1.0, ends_wall=3.0, received_wall=2.0)
    made.snap.state.incidents[3] = replace(made.snap.state.incidents[3], alert=alert)
    for team, numbers in (("sales", {2, 3}), ("press", {2})):
        assert {
            one["number"] for one in _doc(made, f"/api/v1/status?match=team={team}")["incidents"]
        } == numbers


def test_an_answer_about_many_services_stays_small_and_current() -> None:
    async def main() -> None:
        made = world(*(http_service(f"s{n}") for n in range(600)))
        async with serving(made) as (_, http):
            assert (await http.head(HEALTH)).status == 200
            made.lose_quorum()
            async with http.get(HEALTH) as answer:
                assert (answer.status, len(await answer.read()) < 2_000) == (503, True)

    asyncio.run(main())
