"""Pages, commands and the public history show for how long a service was down, whatever its incident."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from datetime import datetime
from html import unescape
from itertools import pairwise
from typing import Any

import pytest
from msgspec.structs import replace
from support.cli.commands import asked
from support.history.courses import changes, closed, flapping, stored, with_course
from support.web.status_pages import published
from support.web.world import NOW, World, ask, world

from watchtower.core.formatting import utc
from watchtower.core.history.spans import DAY_S
from watchtower.core.history.uptime import Status, Uptime, sample_spans
from watchtower.core.ledger.incidents import noted
from watchtower.core.model import Incident, Level, NoticeKind, ServiceRow
from watchtower.core.phrases import OUTAGE_ENDED
from watchtower.core.schema.parts import Need
from watchtower.web.api.status import status_doc

WEEK = 7 * DAY_S
FIRST, SECOND = "internal-0", "internal-1"
FLAPPED = "down -300, up -290, down -200, up -185"
Recorded = Callable[[Incident], Incident]
both_releases = pytest.mark.parametrize("recorded", [with_course, replace], ids=["course", "timeline"])


def _with(made: World, *incidents: Incident) -> World:
    """`made` with these incidents, at NOW."""
    numbered = {at: replace(one, number=at) for at, one in enumerate(incidents, 1)}
    rows = {one.service: ServiceRow(rev=1, incident=at, open=one.is_open) for at, one in numbered.items()}
    for one in incidents:
        made.judge(one.service, one.level if one.is_open else Level.UP, one.reason)
    made.turn(state=replace(made.snap.state, incidents=numbered, services=rows))
    made.turn(now=replace(made.snap.now, wall=NOW))
    return made


def _words(made: World, path: str) -> str:
    return " ".join(unescape(re.sub("<[^>]+>", "", ask(made, path)[2])).split())


def _printed(made: World, *words: str) -> str:
    return asked(made, lambda url: (*words, "--url", url))[0].stdout


def _minute(ahead_s: int) -> str:
    return utc(NOW + ahead_s, "%Y-%m-%d %H:%M")


@both_releases
def test_an_outage_during_a_warning_has_its_own_start(recorded: Recorded) -> None:
    made = _with(world(), recorded(stored(f"degraded -{WEEK}, down -20", NOW)))
    for path in ("/", "/services/shop", "/incidents", "/incidents/1"):
        assert "for 20 s" in _words(made, path), path
        assert "for 7 d" not in _words(made, path), path
    for words in (("status",), ("incidents",), ("incidents", "1")):
        assert _minute(-20) in _printed(made, *words), words
    doc = status_doc(made.snap)
    for one in (doc.services[0], doc.incidents[0]):
        assert [at and at.timestamp() - NOW for at in (one.since, one.status_since)] == [-WEEK, -20]


@both_releases
@pytest.mark.parametrize(
    ("statuses", "text"),
    [
        ("down -120", "down for 20 s, resolved"),
        (f"degraded -{WEEK + 100}, down -500, degraded -480", "down for 20 s, open for 7 d, resolved"),
        ("down -700, degraded -670, down -120", "down 2 times, in all for 50 s, open for 10 min, resolved"),
        ("degraded -700", "degraded for 10 min, resolved"),
    ],
)
def test_a_resolved_incident_says_how_long_it_was_down(recorded: Recorded, statuses: str, text: str) -> None:
    made = _with(world(), closed(recorded(stored(statuses, NOW)), NOW - 100))
    assert text in _words(made, "/incidents")


def test_an_outage_that_has_left_a_warning() -> None:
    incident = with_course(stored(f"degraded -{WEEK}, down -500, degraded -480", NOW))
    made = _with(world(), noted(incident, NOW - 450, OUTAGE_ENDED))
    made.notify(1, kind=NoticeKind.EASED)
    made.turn(now=replace(made.snap.now, wall=NOW))
    assert "for 8 min, was down for 20 s" in _words(made, "/incidents/1")
    assert "Outage ended still degraded" in _words(made, "/incidents/1")
    assert "was down for 20 s, from" in _printed(made, "incidents", "1")
    assert "eased (outage ended)" in _words(made, "/notifications")
    assert "eased (outage ended)" in _printed(made, "notifications")
    outage = json.loads(ask(made, "/api/v1/incidents/1")[2])["outage"]
    assert (outage["down_s"], outage["count"]) == (20, 1)


@pytest.mark.parametrize(
    ("statuses", "text"),
    [
        (FLAPPED, "up again; keeps failing, so its recovery will be announced at"),
        (
            "down -200, degraded -185",
            "no longer down; keeps failing, so the end of the outage will be announced at",
        ),
    ],
)
def test_an_incident_that_awaits_its_end_says_until_when(statuses: str, text: str) -> None:
    made = _with(world(), flapping(stored(statuses, NOW)))
    for path in ("/", "/services/shop", "/incidents", "/incidents/1"):
        assert f"{text} {utc(NOW + 415, '%H:%M:%S')} unless it fails again" in _words(made, path), path
        assert "Acknowledge" in _words(made, path), path
    for words in (("status",), ("incidents",), ("incidents", "1")):
        assert f"{text} {_minute(415)} unless it fails again" in _printed(made, *words), words
    assert "No escalation unless it fails again" in _words(made, "/incidents/1")


def test_a_flapping_service_that_is_up_makes_the_headline_and_explains_nothing() -> None:
    made = world()
    services = made.snap.settings.services
    needy = replace(services["shop"], needs=(Need(names=("orders-db",)),))
    made.turn(settings=replace(made.snap.settings, services=services | {"shop": needy}))
    waiting = flapping(stored(FLAPPED, NOW, "orders-db"))
    assert "orders-db is flapping" in _words(_with(made, waiting), "/")
    assert not status_doc(_with(made, waiting, stored("down -20", NOW)).snap).causes


# The public page


def _site(*statuses: str, behind_s: int = 0) -> World:
    """One row for two services with these statuses. The history lacks the last `behind_s` seconds."""
    made = published(2, services=(), groups=(("all", "Shop"),))
    troubles: dict[str, list[tuple[Status, float, float]]] = {FIRST: [], SECOND: []}
    for name, text in zip((FIRST, SECOND), statuses, strict=False):
        periods = pairwise((*changes(text, NOW), (Level.UP, NOW)))
        troubles[name] = [
            (Status(level), start, end)
            for (level, start), (_, end) in periods
            if level is not Level.UP and start < NOW - behind_s
        ]
    made.turn(uptime=Uptime(sample_spans(troubles, NOW - 30 * DAY_S, NOW - behind_s), NOW - behind_s))
    return made


def _outages(made: World) -> list[dict[str, Any]]:
    return list(json.loads(ask(made, "/status/customers/status.json")[2])["outages"])


def _listed(made: World) -> str:
    """Entries like `outage -20..0`, oldest first. One that has not ended lacks its end."""

    def second(stamp: str | None) -> str:
        return f"{datetime.fromisoformat(stamp).timestamp() - NOW:.0f}" if stamp else ""

    entries = sorted(_outages(made), key=lambda one: one["started_at"])
    return ", ".join(
        f"{one['status']} {second(one['started_at'])}..{second(one['ended_at'])}" for one in entries
    )


@pytest.mark.parametrize(
    ("statuses", "listed"),
    [
        (
            ["degraded -900, down -500, degraded -480, up -100"],
            "degraded -900..-500, outage -500..-480, degraded -480..-100",
        ),
        (["partial -529, down -500, partial -480, up -451"], "outage -500..-480"),
        (["degraded -530, down -500, up -480"], "degraded -530..-500, outage -500..-480"),
        (["degraded -505, up -500"], "degraded -505..-500"),
        (["partial -900, degraded -800, partial -700, up -100"], "degraded -900..-100"),
        (["down -900, unknown -800, degraded -500, up -100"], "outage -900..-800, degraded -500..-100"),
        (
            ["degraded -900, up -100", "down -500, up -480"],
            "degraded -900..-500, outage -500..-480, degraded -480..-100",
        ),
        (["down -900, up -490", "down -500, up -480"], "outage -900..-480"),
        (["down -900, partial -800, down -798, up -100"], "outage -900..-100"),
        (
            ["down -900, partial -800, down -770, up -100"],
            "outage -900..-800, partial_outage -800..-770, outage -770..-100",
        ),
    ],
    ids=[
        "during a warning",
        "peers see it one by one",
        "a warning just long enough",
        "a brief warning alone",
        "milder statuses are one entry",
        "its end was not seen",
        "the warning of another service",
        "two services down",
        "partial for a moment",
        "partial for longer",
    ],
)
def test_a_past_outage_is_the_time_that_the_row_was_down(statuses: list[str], listed: str) -> None:
    assert _listed(_site(*statuses)) == listed


@both_releases
@pytest.mark.parametrize(
    ("statuses", "behind_s", "listed"),
    [
        (["degraded -900, down -20"], 0, "degraded -900..-20, outage -20.."),
        (["degraded -900, down -5"], 10, "outage -5.."),
        (
            ["degraded -900, down -500, degraded -480"],
            0,
            "degraded -900..-500, outage -500..-480, degraded -480..",
        ),
        (["degraded -900, down -500, degraded -5"], 10, "degraded -900..-500, outage -500.., degraded -5.."),
        (["degraded -900, partial -20"], 0, "partial_outage -20.."),
        (["degraded -900", "down -20"], 0, "degraded -900..-20, outage -20.."),
        (
            ["degraded -900, down -800, degraded -700", "down -20"],
            0,
            "degraded -900..-800, outage -800..-700, degraded -700..-20, outage -20..",
        ),
    ],
)
def test_a_present_outage_begins_when_the_row_went_down(
    recorded: Recorded, statuses: list[str], behind_s: int, listed: str
) -> None:
    incidents = (
        recorded(stored(text, NOW, name)) for name, text in zip((FIRST, SECOND), statuses, strict=False)
    )
    made = _with(_site(*statuses, behind_s=behind_s), *incidents)
    assert _listed(made) == listed
    since = f"since {_minute(int(listed.rpartition(' ')[2].rstrip('.')))}"
    assert since in _words(made, "/status/customers")


def test_a_warning_resumes_after_the_outage_of_another_service() -> None:
    made = _with(_site("degraded -900", "down -500, up -480"), stored("degraded -900", NOW, FIRST))
    assert _listed(made) == "degraded -900..-500, outage -500..-480, degraded -480.."


@pytest.mark.parametrize(
    ("statuses", "listed"),
    [
        (FLAPPED, "outage -300..-290, outage -200..-185"),
        ("down -300, up -290, down -200", "outage -300..-290, outage -200.."),
    ],
)
def test_flapping_is_public_at_once(statuses: str, listed: str) -> None:
    assert _listed(_with(_site(statuses), flapping(stored(statuses, NOW, FIRST)))) == listed


def test_warnings_displace_no_outage() -> None:
    warnings = ", ".join(f"degraded {at}, up {at + 50}" for at in range(-7_000, -1_000, 100))
    statuses = [one["status"] for one in _outages(_site(f"down -9000, up -8980, {warnings}"))]
    assert statuses == ["degraded"] * 50 + ["outage"]


@pytest.mark.parametrize("before", ["partial -505, ", "degraded -900, "])
def test_the_id_that_an_earlier_release_has_published_stays(before: str) -> None:
    """It is made of the start of the first failure of any kind."""
    first_wall = int(changes(before[:-2], NOW)[0][1])
    assert _outages(_site(f"{before}down -500, up -480"))[-1]["id"] == f"shop-{first_wall}"


def test_the_feed_does_not_call_it_an_end_when_a_warning_gets_worse() -> None:
    feed = ask(_site("degraded -1100, down -500, up -480"), "/status/customers/feed.atom")[2]
    assert re.findall("<title>(Shop: .*)</title>", feed) == [
        "Shop: outage, ended after 20 s",
        "Shop: degraded for 10 min, then an outage",
    ]


def test_a_service_that_was_just_added_is_not_unknown_since_the_boot() -> None:
    made = world()
    made.turn(view=replace(made.snap.view, held_verdicts={}))
    words = _words(made, "/services/shop")
    assert "no status yet" in words
    assert "no status yet · for" not in words
