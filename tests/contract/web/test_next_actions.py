"""What the pages offer to do next, and to whom."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest
from markupsafe import Markup
from msgspec.structs import replace
from support.cli.config_files import THREE_PEERS, load_text
from support.web.fleet import break_redis, fail, fleet
from support.web.world import ADMIN, NOW, PING_KEY, READ, WRITE, World, bearer, serving, settings, world

from watchtower.core.alerting import announce
from watchtower.core.alerting.context import Context
from watchtower.core.commands import Enqueue
from watchtower.core.formatting import utc
from watchtower.core.model import Acknowledgement, Heartbeat, Instant, Muted, MuteReason, Watch
from watchtower.core.records.oncall import Swap

_FILE = """\
notify: {chat: 'json://chat.test', ann: 'json://ann.test', bob: 'json://bob.test'}
rotations: {web: {people: [ann], every: monday 09:00}}
escalation: {urgent: [{notify: chat}, {after: 15m, notify: web}]}
status_pages: {public: {title: Shop, services: {shop: Shop}}}
services: {shop: {url: 'http://shop.test', alert: urgent, runbook: 'https://wiki.test/shop'}}
"""


def _pages(made: World, path: str, *tokens: str) -> list[str]:
    """From one server within one second, so that its caches are in use."""

    async def main() -> list[str]:
        found = []
        async with serving(made) as (_, http):
            for token in tokens:
                async with http.get(path, headers=bearer(token) if token else {}) as answer:
                    assert (answer.status, answer.headers["Cache-Control"]) == (200, "no-store")
                    found.append(await answer.text())
        return found

    return asyncio.run(main())


def _words(made: World, path: str) -> str:
    html = re.sub(r'<span class="sr-only">.*?</span>', "", _pages(made, path, "")[0])
    return Markup(html).striptags()  # noqa: S704 - only to read its text


@pytest.fixture
def escalating(tmp_path: Path) -> World:
    """The shop was alerted 58 s ago. Bob takes over from Ann before the second step."""
    made = World(replace(load_text(tmp_path, THREE_PEERS + _FILE), http=settings().http))
    fail(made, "shop", "HTTP 503")
    made.notify(1)
    swap = Swap(
        id="s",
        rotation="web",
        person="bob",
        starts_wall=NOW + 300,
        ends_wall=NOW + 86_400,
        author="",
        reason="",
    )
    made.turn(state=replace(made.snap.state, swaps=(swap,)))
    return made


def test_the_cause_comes_first_and_the_symptom_once() -> None:
    made = break_redis(fleet(5))
    words = _words(made, "/services/login")
    assert re.search(r"Caused by redis.*HTTP 503.*connection refused.*Acknowledge.*Uptime.*redis down", words)
    assert words.count("HTTP 503") == 1
    assert "shop degraded" in _words(made, "/services/redis")


def test_the_next_escalation_is_the_one_that_the_core_sends(escalating: World) -> None:
    snap, due_wall = escalating.snap, NOW - 58 + 900
    assert f"to bob (on call in web), at {utc(due_wall, '%H:%M')}" in _words(escalating, "/incidents/1")
    for wall, wanted in ((due_wall - 1, []), (due_wall, ["bob"])):
        now = Instant(wall=wall, boot=snap.now.boot + wall - snap.now.wall)
        sent = announce.announcements(Context(snap.state, snap.settings, snap.view, now))
        assert [one.draft.channel for one in sent if isinstance(one, Enqueue)] == wanted


@pytest.mark.parametrize(
    "change",
    [
        {"ack": Acknowledgement(by="ann", note="", at_wall=NOW)},
        {"muted": Muted(why=MuteReason.SILENCED, text="silenced")},
        {"closed_wall": NOW},
    ],
)
def test_no_escalation_is_promised_that_will_not_come(escalating: World, change: dict[str, object]) -> None:
    state = escalating.snap.state
    escalating.turn(state=replace(state, incidents={1: replace(state.incidents[1], **change)}))
    (page,) = _pages(escalating, "/incidents/1", WRITE)
    assert "Next escalation" not in page
    assert 'href="https://wiki.test/shop"' in page
    assert 'href="/status-pages?incident=1">Tell customers' in page


def test_the_calendar_has_the_swaps(escalating: World) -> None:
    assert re.findall(r"(\w+)</text>", _pages(escalating, "/oncall", "")[0]) == ["ann", "bob", "ann"]


@pytest.mark.parametrize(
    ("pings", "watched_s", "in_s"),
    [
        ({"at_wall": NOW - 400}, 10**6, 86_000 + 1_800),
        ({"at_wall": NOW - 400, "started_wall": NOW - 100}, 10**6, 1_700),
        ({"at_wall": NOW - 90_000}, 60, 2 * 86_400 - 90_000 + 1_800),
        ({"at_wall": NOW - 90_000}, 10**6, None),
        ({}, 10**6, None),
    ],
)
def test_the_deadline_of_a_heartbeat(pings: dict[str, float], watched_s: int, in_s: int | None) -> None:
    made = world()
    heartbeats = {"nightly": replace(Heartbeat(at_wall=0.0), **pings)} if pings else {}
    watch = Watch(since_wall=NOW - watched_s, last_wall=NOW)
    made.turn(state=replace(made.snap.state, heartbeats=heartbeats, watch=watch))
    found = re.findall(r"down after (.*? UTC)", _words(made, "/services/nightly"))
    assert found == ([utc(NOW + in_s)] if in_s else [])


def test_only_admins_see_the_ping_address() -> None:
    pages = _pages(world(), "/services/nightly", ADMIN, WRITE, READ, "")
    assert [PING_KEY in page for page in pages] == [True, False, False, False]
    for path in ("/", "/fragment/overview", "/api/v1/services/nightly"):
        assert PING_KEY not in _pages(world(), path, ADMIN)[0]


def test_the_cached_overview_has_the_buttons_of_each_caller() -> None:
    made = break_redis(fleet(3))
    pages = _pages(made, "/", ADMIN, "", WRITE)
    assert ['action="/incidents/1/ack"' in page for page in pages] == [True, False, True]
    assert ['href="/config/service"' in page for page in pages] == [True, False, False]
    made.lose_quorum()
    assert ">Acknowledge<" not in _pages(made, "/", ADMIN)[0]


def test_raft_has_its_own_page() -> None:
    for word in ("epoch", "log index", "leader"):
        assert word in _words(world(), "/cluster")
        assert word not in _words(world(), "/").lower()


@pytest.mark.parametrize(
    ("wanted", "path"),
    [
        ("/map?part=a%2Fb", "/map?part=a%2Fb"),
        ("//other.test", "/"),
        ("/\\other.test", "/"),
        ("/?a\r\nb", "/"),
    ],
)
def test_a_form_returns_only_to_an_own_page(wanted: str, path: str) -> None:
    """After an expired session, the login leads back to the page of the form."""

    async def main() -> None:
        async with serving(break_redis(fleet(3))) as (_, http):
            url, form = "/incidents/1/ack", {"next": wanted}
            async with http.post(url, data=form, headers=bearer(WRITE), allow_redirects=False) as answer:
                assert answer.headers["Location"] == path
            async with http.post(
                url, headers={"Accept": "text/html", "Referer": f"http://a{path}"}
            ) as answer:
                assert f'name="next" value="{path}"' in await answer.text()

    asyncio.run(main())


@pytest.mark.parametrize(("hours_ago", "left_s"), [(1, [3600]), (9, [])])
def test_maintenance_lasts_from_the_start_that_was_typed(hours_ago: int, left_s: list[int]) -> None:
    made, starts = world(applies=True), utc(NOW - hours_ago * 3600).removesuffix(" UTC")
    form = {
        "kind": "maintenance",
        "matchers": "service=shop",
        "starts": starts,
        "for": "2h",
        "confirmed": "yes",
    }

    async def main() -> str:
        async with (
            serving(made) as (_, http),
            http.post("/silences", data=form, headers=bearer(WRITE)) as answer,
        ):
            return await answer.text()

    assert ("is in the past" in asyncio.run(main())) == (not left_s)
    assert [one.ends_wall - NOW for one in made.snap.state.silences.values()] == left_s
