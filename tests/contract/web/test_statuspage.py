"""Status pages, posts and badges over HTTP, and the commands that use them."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import replace
from support.cli.commands import asked, refusing_address
from support.web.status_pages import add_trouble, post, published
from support.web.world import NOW, READ, WRITE, World, ask, bearer, http_service

from watchtower.core.history.spans import DAY_S
from watchtower.core.history.uptime import Status, Uptime, sample_spans
from watchtower.core.model import Level, Matcher, Muted, MuteReason, Silence, SilenceKind
from watchtower.core.records.statuspage import TEXT_MAX, TITLE_MAX
from watchtower.core.schema.parts import Need
from watchtower.core.schema.statuspage import Logo

PAGE = "/status/customers"
BEGAN = int(NOW) - 2 * DAY_S
DB, SPARE = "internal-db", "internal-spare"
HOSTILE = '<b id="x">&]]>'


def _doc(made: World, path: str = f"{PAGE}/status.json") -> Any:
    return json.loads(ask(made, path)[2])


def _post(made: World, text: str, token: str = WRITE, **body: object) -> int:
    path = "/api/v1/status-pages/customers/posts"
    return ask(made, path, "POST", json={"text": text, **body}, headers=bearer(token))[0]


@pytest.mark.parametrize(
    ("levels", "headline", "group"),
    [
        ("up up", "All systems operational", "operational"),
        ("up unknown", "No known problems", "operational"),
        ("unknown unknown", "No recent data", "no_data"),
        ("degraded up", "Some systems are degraded", "degraded"),
        ("partial degraded", "Some systems have a partial outage", "partial_outage"),
        ("down up", "Some systems are down", "outage"),
        ("down down", "Major outage", "outage"),
    ],
)
def test_the_status_in_plain_words(levels: str, headline: str, group: str) -> None:
    made = published(2, groups=(("all", "Everything"),))
    for n, level in enumerate(levels.split()):
        made.judge(f"internal-{n}", Level(level), "")
    doc = _doc(made)
    assert (doc["headline"], doc["components"][-1]["status"]) == (headline, group)
    assert ("hero now operational" in ask(made, PAGE)[2]) is (levels == "up up")


def test_pausing_a_failing_service_is_no_recovery() -> None:
    made = published(2, groups=(("all", "Everything"),))
    services = dict(made.snap.settings.services)
    paused = {"internal-0": services.pop("internal-0")}
    spans = sample_spans({"internal-0": [(Status.DOWN, NOW - 900, NOW)]}, NOW - DAY_S, NOW - 600)
    made.turn(
        settings=replace(made.snap.settings, services=services, paused_services=paused),
        uptime=Uptime(spans, NOW),
    )
    doc = _doc(made)
    assert (doc["headline"], doc["status"]) == ("Recovery not confirmed", "no_data")
    assert [one["status"] for one in doc["components"]] == ["no_data", "operational", "no_data"]
    spans = sample_spans({"internal-0": [(Status.DOWN, BEGAN, NOW)]}, BEGAN - DAY_S, NOW - DAY_S - 60)
    made.turn(uptime=Uptime(spans, NOW))
    doc = _doc(made)
    assert (doc["status"], doc["components"][-1]["status"]) == ("operational", "operational")


def _with_dependencies(need: Need, starts_s: dict[str, int]) -> World:
    """Login needs Checkout, which has `need`. Each service in `starts_s` has ten minutes of maintenance."""
    made = published()
    needs = {"internal-0": (need,), "internal-1": (Need(names=("internal-0",)),), DB: (), SPARE: ()}
    services = made.snap.settings.services | {name: http_service(name, needs=needs[name]) for name in needs}
    silences = {
        name: Silence(
            id=name,
            kind=SilenceKind.MAINTENANCE,
            matchers=(Matcher(label="service", patterns=(name,)),),
            author="internal",
            reason="internal",
            starts_wall=NOW + start_s,
            ends_wall=NOW + start_s + 600,
            created_wall=NOW,
        )
        for name, start_s in starts_s.items()
    }
    made.turn(
        settings=replace(made.snap.settings, services=services),
        state=replace(made.snap.state, silences=silences),
    )
    return made


@pytest.mark.parametrize(
    ("need", "starts_s", "rows"),
    [
        (Need(names=(DB,)), {DB: 0}, ["Checkout, Login"]),
        (Need(names=(DB,)), {DB: DAY_S, SPARE: 0}, ["Checkout, Login"]),
        (Need(names=(DB,), degraded="internal"), {DB: 0}, ["Checkout"]),
        (Need(names=(DB, SPARE)), {DB: 0, SPARE: 600}, []),
        (Need(names=(DB, SPARE)), {DB: 0, SPARE: 300}, ["Checkout, Login"] * 2),
    ],
)
def test_maintenance_of_a_dependency_is_announced(
    need: Need, starts_s: dict[str, int], rows: list[str]
) -> None:
    made = _with_dependencies(need, starts_s)
    doc = _doc(made)
    assert [", ".join(work["components"]) for work in doc["maintenance"]] == rows
    for text in (ask(made, PAGE)[2], ask(made, f"{PAGE}/feed.atom")[2]):
        assert all(f": {names}<" in text for names in rows)
        assert "internal" not in text + str(doc)


def test_a_row_that_fails_for_maintenance_unexpectedly_gets_its_period() -> None:
    made = _with_dependencies(Need(names=(DB,), degraded="slower"), {DB: 0})
    made.open(DB, 1)
    made.open("internal-1", 2)
    incidents = dict(made.snap.state.incidents)
    incidents[2] = replace(incidents[2], muted=Muted(why=MuteReason.MAINTENANCE, text="", root=1))
    made.turn(state=replace(made.snap.state, incidents=incidents))
    assert [work["components"] for work in _doc(made)["maintenance"]] == [["Checkout", "Login"]]


@pytest.mark.parametrize(
    ("kind", "ahead_s", "status", "states"),
    [
        ("maintenance", 0, "maintenance", ["in_progress"]),
        ("maintenance", DAY_S, "outage", ["scheduled"]),
        ("maintenance", 15 * DAY_S, "outage", []),
        ("maintenance", -DAY_S, "outage", []),
        ("silence", 0, "outage", []),
    ],
)
def test_maintenance_is_public_and_silences_are_not(
    kind: str, ahead_s: int, status: str, states: list[str]
) -> None:
    made = published()
    made.open("internal-0", 1)
    times = {"starts_wall": NOW + ahead_s, "ends_wall": NOW + ahead_s + 600, "created_wall": NOW}
    match = (Matcher(label="service", patterns=("internal-0",)),)
    one = Silence(
        id="1", kind=SilenceKind(kind), matchers=match, author="internal", reason="internal", **times
    )
    made.turn(state=replace(made.snap.state, silences={"1": one}))
    doc = _doc(made)
    assert (doc["components"][0]["status"], [work["state"] for work in doc["maintenance"]]) == (
        status,
        states,
    )
    assert "internal" not in str(doc)


def test_a_gap_in_the_data_is_no_recovery() -> None:
    """The feed reports the end of an outage only once the service has been seen to work."""
    made = published(1)
    made.open("internal-0", 1)
    spans = sample_spans({"internal-0": [(Status.DOWN, NOW - 58, NOW)]}, NOW - DAY_S, NOW - 30)
    made.turn(uptime=Uptime(spans, NOW))
    assert "ended" not in ask(made, f"{PAGE}/feed.atom")[2]
    made.close(1)
    assert "ended" not in ask(made, f"{PAGE}/feed.atom")[2]
    spans = sample_spans({"internal-0": [(Status.DOWN, NOW - 58, NOW - 30)]}, NOW - DAY_S, NOW)
    made.turn(uptime=Uptime(spans, NOW))
    assert "Checkout: outage, ended after 28 s" in ask(made, f"{PAGE}/feed.atom")[2]


def _with_history(*periods: tuple[Status, int, int]) -> World:
    """Checkout had these statuses, in seconds from BEGAN."""
    made = published(1)
    troubles = {"internal-0": [(status, BEGAN + start, BEGAN + end) for status, start, end in periods]}
    made.turn(uptime=Uptime(sample_spans(troubles, NOW - 3 * DAY_S, NOW), NOW))
    return made


def _feed(made: World) -> list[tuple[str | None, ...]]:
    """Id, title and text of each entry."""
    tree = ET.fromstring(ask(made, f"{PAGE}/feed.atom")[2])  # noqa: S314 - our own output
    entries = tree.iterfind("{*}entry")
    return [tuple(one.findtext(f"{{*}}{tag}") for tag in ("id", "title", "content")) for one in entries]


def test_adjoining_milder_periods_are_one_entry() -> None:
    """It has the worst status and the feed id of the first period, however many periods there are."""
    turns = [(Status.DEGRADED if n % 2 else Status.PARTIAL, n, n + 1) for n in range(110)]
    ((first_id, _, _),) = _feed(_with_history(turns[0]))
    assert [one[:2] for one in _feed(_with_history(*turns))] == [
        (first_id, "Checkout: degraded, ended after 110 s")
    ]
    assert ask(_with_history(*turns), PAGE)[2].count(", lasted ") == 1


@pytest.mark.parametrize(
    ("between", "gap_s", "count"),
    [
        (Status.UNKNOWN, 301, 1),
        (Status.NO_DATA, 300, 1),
        (Status.NO_DATA, 301, 2),
        (Status.MAINTENANCE, 301, 1),
        (None, 1, 2),
    ],
)
def test_what_divides_an_outage(between: Status | None, gap_s: int, count: int) -> None:
    gap = [(between, 60, 60 + gap_s)] if between else []
    made = _with_history((Status.DOWN, 0, 60), *gap, (Status.DOWN, 60 + gap_s, 600))
    assert len(_doc(made)["outages"]) == count


@pytest.mark.parametrize(
    ("posts", "start", "end", "is_folded"),
    [
        ({"investigating": 100, "resolved": 900}, 0, 600, True),
        ({"investigating": 100, "resolved": 900}, 800, 1_200, True),
        ({"investigating": 100, "resolved": 900}, 800, 1_201, False),
        ({"investigating": 100, "resolved": 900}, 0, 99, False),
        ({"investigating": 100, "resolved": 900}, 901, 960, False),
        ({"investigating": 100}, 200, 600, True),
        ({"investigating": 100}, DAY_S + 101, DAY_S + 160, False),
        ({"notice": 100}, 0, 600, False),
    ],
    ids=["during", "resolved early", "outlasts it", "before", "after", "open", "forgotten", "a notice"],
)
def test_outages_are_listed_under_the_posted_incident(
    posts: dict[str, int], start: int, end: int, *, is_folded: bool
) -> None:
    made = _with_history((Status.DOWN, start, end))
    written = tuple(post(status, status, incident="1", at_wall=BEGAN + at) for status, at in posts.items())
    made.turn(state=replace(made.snap.state, posts=written))
    (outage,), page, feed = _doc(made)["outages"], ask(made, PAGE)[2], _feed(made)
    assert outage["incident"] == ("1" if is_folded else None)
    assert (page.count("Checkout: outage, lasted"), page.count("<article")) == (1, 2 - is_folded)
    assert len(feed) == len(posts) + (not is_folded)
    assert ("Checkout: outage, lasted" in str(feed[0])) is is_folded


def test_twenty_services_are_small_and_open_to_everybody() -> None:
    made = published(20, {"anonymous_read": False, "base_path": "/wt"})
    add_trouble(made)
    status, headers, text = ask(made, f"/wt{PAGE}")
    assert (status, headers["Content-Encoding"]) == (200, "gzip")
    assert int(headers["Content-Length"]) < 50_000
    assert made.snap.uptime.window("internal-2", 90 * DAY_S).percent in text
    assert "X-Watchtower-Peer" not in headers
    assert ask(made, f"/wt{PAGE}", headers={"If-None-Match": headers["ETag"]})[0] == 304
    assert {ask(made, path)[0] for path in ("/wt/status-pages", "/wt/api/v1/status-pages")} == {401}


def test_posts_form_incidents() -> None:
    made = published()
    assert [_post(made, "x", READ), _post(made, " \n"), _post(made, "x", status="resolved")] == [
        403,
        400,
        409,
    ]
    assert {_post(made, "Slow"), _post(made, "Slow"), _post(made, "Found", status="identified")} == {201}
    assert len(made.snap.state.notifications) == 2
    doc = _doc(made)
    assert doc["headline"] == "We are working on an incident"
    assert [_post(made, "Mail is late", incident="new"), _post(made, "Which?")] == [201, 409]
    assert _post(made, "Fixed", status="resolved", incident=doc["incidents"][0]["id"], notify=False) == 201
    shown = [(one["title"], one["is_current"], len(one["updates"])) for one in _doc(made)["incidents"]]
    assert shown == [("Slow", False, 3), ("Mail is late", True, 1)]
    assert len(made.snap.state.notifications) == 3
    made.lose_quorum()
    assert _post(made, "Still late") == 503


def test_tests_and_drills_spare_customers() -> None:
    """`mail` is the channel of the page."""
    made = published()
    ask(made, "/api/v1/channels/test", "POST", headers=bearer(WRITE))
    assert {item.channel for item in made.snap.state.notifications.values()} == {"chat"}
    assert ask(made, "/api/v1/drills", "POST", json={"channel": "mail"}, headers=bearer(WRITE))[0] == 409


def test_markup_stays_text() -> None:
    made = published(1, title=HOSTILE, services=(("internal-0", HOSTILE),))
    _post(made, f'{HOSTILE}\x00\uffff https://me:hunter2@a.test/"{HOSTILE}')
    text = ask(made, PAGE)[2]
    assert '<b id="x"' not in text
    assert "hunter2" not in text
    for path in (f"{PAGE}/feed.atom", f"{PAGE}/badge.svg", "/badge/internal-0/status.svg"):
        tree = ET.fromstring(ask(made, path, params={"label": HOSTILE})[2])  # noqa: S314 - our own output
        assert HOSTILE in "".join(tree.itertext())


def test_badges() -> None:
    made = published()
    made.open("internal-2", 1)
    expected = {"schemaVersion": 1, "label": "API", "message": "outage", "color": "c9252d"}
    assert _doc(made, f"{PAGE}/badge/api/status.json") == expected
    assert _doc(made, "/badge/internal-2/status.json?label=API") == expected
    for path in (f"{PAGE}/badge/api/uptime.svg", "/badge/internal-2/uptime.svg?window=90d"):
        _, headers, text = ask(made, path)
        assert made.snap.uptime.window("internal-2", 90 * DAY_S).percent in text
        assert headers["Cross-Origin-Resource-Policy"] == "cross-origin"
    assert _doc(made, "/badge/internal-2/latency.json")["message"] == "no data"
    assert ask(made, "/badge/internal-2/uptime.svg?window=91d")[0] == 400


def test_an_export_replaces_only_its_own_files(tmp_path: Path) -> None:
    site, export = tmp_path / "site", ("statuspage", "export", "customers")
    (tmp_path / "index.html").write_text("mine")
    good, foreign = asked(
        published(logo=Logo("logo.svg", b"<svg />")),
        lambda url: (*export, str(site), "--url", url),
        lambda url: (*export, str(tmp_path), "--url", url),
    )
    assert (good.returncode, foreign.returncode, (tmp_path / "index.html").read_text()) == (0, 1, "mine")
    assert (site / "logo.svg").read_bytes() == b"<svg />"
    fewer, failed = asked(
        published(1),
        lambda url: (*export, str(site), "--url", url),
        lambda _: (*export, str(site), "--url", refusing_address()),
    )
    assert (fewer.returncode, failed.returncode) == (0, 1)
    assert {file.parent.name for file in site.glob("badge/*/*")} == {"checkout"}


def test_posts_are_listed_and_deleted() -> None:
    made = published()
    add_trouble(made)
    deleted, listed = asked(
        made,
        lambda url: ("statuspage", "delete", "customers", "4", "--url", url, "--token", WRITE),
        lambda url: ("statuspage", "list", "--url", url),
    )
    assert "A cache has failed" in deleted.stdout
    assert "1 open incident" in listed.stdout
    assert "A cache has failed" not in listed.stdout + ask(made, PAGE)[2]


@pytest.mark.parametrize(("prefix", "encoding"), [("", "data"), ("/api/v1", "json")])
def test_the_longest_post_fits_in_any_script(prefix: str, encoding: str) -> None:
    """This ideograph takes 12 bytes in both encodings."""
    made, body = published(), {"text": "\U00020bb7" * TEXT_MAX, "title": "\U00020bb7" * TITLE_MAX}
    ask(made, f"{prefix}/status-pages/customers/posts", "POST", headers=bearer(WRITE), **{encoding: body})
    assert [post.text for post in made.snap.state.posts or ()] == [body["text"]]


def test_a_demo_does_not_replace_a_real_export(tmp_path: Path) -> None:
    """A cron job without `--url` reaches a demo as soon as its user starts one."""
    real, demo = published(), published()
    demo.turn(uptime=Uptime(sample_spans({}, NOW - DAY_S, NOW, is_sample=True), NOW))
    export = ("statuspage", "export", "customers", str(tmp_path), "--url")
    runs = [asked(made, lambda url: (*export, url))[0] for made in (demo, demo, real, demo)]
    assert [run.returncode for run in runs] == [0, 0, 0, 1]
    assert not json.loads((tmp_path / "status.json").read_text())["has_sample_history"]


@pytest.mark.parametrize(
    ("count", "order"),
    [(4, "Web, Login, Checkout, &lt;b&gt;, API"), (30, "&lt;b&gt;, API, Web, Login, Checkout")],
)
def test_rows_stand_under_their_headings(count: int, order: str) -> None:
    made = published(count, headings=(("Web", ("Login", "Checkout")), ("Empty", ()), ("<b>", ("API",))))
    made.open("internal-2", 1)
    rows = [(one["heading"], one["id"]) for one in _doc(made)["components"]]
    assert rows[:4] == [("Web", "login"), ("Web", "checkout"), ("<b>", "api"), ("", "search")]
    names = re.findall('<h[23] dir="auto">(.*?)</h', ask(made, PAGE)[2])
    assert ", ".join(names[:7]) == f"{order}, Other services, Search"


def test_rows_without_a_heading_join_one_named_other_services() -> None:
    made = published(4, headings=(("Other services", ("Login",)),))
    assert ask(made, PAGE)[2].count(">Other services</h2>") == 1
