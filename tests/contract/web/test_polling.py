"""Status and metrics as programs poll them: their age, compression and the view of the cluster."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace
from support.web.world import BOOT, NOW, http_service, serving, world

from watchtower.core.model import Instant, Level
from watchtower.peer.evaluation import PASS_EVERY_S

DOWN = {"/api/v1/status": '"verdict":"down"'} | dict.fromkeys(
    ("/metrics", "/metrics?view=cluster"), 'verdict="down"} 1'
)


@pytest.mark.parametrize("path", DOWN)
def test_a_large_answer_is_reused_but_never_a_second_old(path: str) -> None:
    """One service fails every 50 ms, so the count of failed ones tells the age of an answer."""
    made, ages_s = world(*(http_service(f"s{n}") for n in range(300))), []

    async def poll() -> None:
        async with serving(made) as (_, http):
            for step in range(50):
                made.judge(f"s{step}", Level.DOWN, "down")
                made.turn(now=Instant(wall=NOW + step / 20, boot=BOOT + step / 20))
                # Another reader of the same document must not make the ages add up.
                await (await http.get("/api/v1/services")).read()
                ages_s.append((step + 1 - (await (await http.get(path)).text()).count(DOWN[path])) / 20)

    asyncio.run(poll())
    assert 0.5 < max(ages_s) < 1 - PASS_EVERY_S


@pytest.mark.parametrize(
    ("accepted", "used"),
    [
        ("gzip", "gzip"),
        ("br, GZIP;q=0.5", "gzip"),
        ("identity", None),
        ("gzip;q=0", None),
        ("gzip; q=0.0, br", None),
    ],
)
def test_gzip_is_sent_to_clients_that_accept_it(accepted: str, used: str | None) -> None:
    async def ask() -> None:
        async with serving(world()) as (_, http):
            answer = await http.get("/api/v1/status", headers={"Accept-Encoding": accepted})
            assert (answer.headers.get("Content-Encoding"), answer.headers["Vary"]) == (
                used,
                "Accept-Encoding",
            )
            assert (await answer.json())["summary"]["up"] == 3

    asyncio.run(ask())


def test_the_view_of_the_cluster_has_nothing_of_the_peer() -> None:
    made = world()

    async def ask() -> None:
        async with serving(made) as (_, http):
            shared = await (await http.get("/metrics?view=cluster")).text()
            assert 'watchtower_service_verdict{service="shop",verdict="up"} 1\n' in shared
            made.result("shop", facts={"serving": "primary", "side.primary": "up"})
            made.turn(settings=replace(made.snap.settings, me="b"), is_alerter=True)
            assert await (await http.get("/metrics?view=cluster")).text() == shared
            assert shared in await (await http.get("/metrics")).text()
            refused = await http.get("/metrics?view=clutser")
            assert (refused.status, (await refused.json())["error"]) == (400, "bad query")

    asyncio.run(ask())
