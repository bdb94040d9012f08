"""Live risk and the map, as a client gets them: pages, API and metrics."""

from __future__ import annotations

import asyncio
import json
import re
from pathlib import Path

from msgspec.structs import replace
from support.core.experiments import FAILED, shop_settings
from support.web.fleet import fail
from support.web.shop import lose_replica, shop
from support.web.world import World, http_service, serving, world


def _get(made: World, *paths: str, status: int = 200) -> list[str]:
    async def main() -> list[str]:
        async with serving(made) as (_, client):
            answers = [await client.get(path) for path in paths]
            assert [answer.status for answer in answers] == [status] * len(paths)
            return [await answer.text() for answer in answers]

    return asyncio.run(main())


def test_lost_redundancy_is_shown_everywhere(tmp_path: Path) -> None:
    made = shop(tmp_path)
    paths = ("/", "/map", "/services/login", "/services/blog", "/metrics", "/api/v1/services/api")
    assert not any("one failure away" in text for text in _get(made, *paths))
    overview, graph, login, blog, metrics, api = _get(lose_replica(made), *paths)
    assert "4 services are one failure away" in overview
    assert "4 services are one failure away" in graph
    assert "login is one failure away" in login
    assert "one failure away" not in blog
    assert "\nwatchtower_services_one_failure_away 4\n" in metrics
    assert '\nwatchtower_service_one_failure_away{service="login"} 1\n' in metrics
    assert json.loads(api)["at_risk_from"] == ["redis", "login"]


def test_what_if_counts_what_is_down_now(tmp_path: Path) -> None:
    made = shop(tmp_path)
    paths = ("/api/v1/risk/zone:eu-west-1a", "/api/v1/risk/redis")
    zone, redis = map(json.loads, _get(made, *paths))
    assert set(zone["down"]) == {"nat", "pay-b", "search"}
    assert redis["degraded"] == {"shop": "carts from the database"}
    fail(made, "pay-a", "refused")
    fail(made, "redis", "refused")
    zone, later = map(json.loads, _get(made, *paths))
    assert set(zone["down"]) == {"nat", "pay-b", "search", "shop"}
    assert later == redis


def test_unknown_parts_an_empty_map_and_markup_are_handled(tmp_path: Path) -> None:
    made = shop(tmp_path)
    _get(made, "/map?part=nope", "/map?part=peer/a", "/api/v1/risk/nope", status=404)
    _get(made, "/map?page=-1", "/map?page=99", "/map?part=blog", "/map?part=person:ann", "/services/peer/b")
    (page,) = _get(made, '/map?part=nat&q="><script>')
    assert "&lt;b&gt;a second one" in page
    assert "<script>" not in page
    for empty in (world(), world(http_service("web"))):
        assert "Declare your dependencies" in _get(empty, "/map")[0]


def test_a_large_map_is_drawn_around_one_part(tmp_path: Path) -> None:
    page, found = _get(shop(tmp_path, 1_000), "/map", "/map?q=APP-999")
    assert "Without redis" in page
    assert page.count('class="box') == 21
    assert len(page) < 120_000
    assert re.findall(r'id="row-(.*?)"', found) == ["app-999"]


def test_the_latest_experiment_is_shown(tmp_path: Path) -> None:
    made = World(replace(shop(tmp_path).snap.settings, chaos=shop_settings(tmp_path).chaos))
    made.apply(replace(made.snap.state, runs=(FAILED,)))
    for page in _get(made, "/map?part=redis", "/services/redis"):
        assert re.search("trial failed</b>, .*2026.*: &lt;i&gt;login", page)
