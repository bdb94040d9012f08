"""Whose alerts a revision reroutes, and who learns of it. Its timing is in tests/scenarios/revisions."""

from __future__ import annotations

import random
from itertools import product

import pytest
from msgspec.structs import replace
from scenarios.world import configured
from support.core.builders import PEERS

from watchtower.core.alerting import routing
from watchtower.core.records.oncall import Swap
from watchtower.core.revisions import sample_alerts
from watchtower.core.revisions.rerouting import channels_to_notify, lines, on_call, rerouted
from watchtower.core.rules import matching
from watchtower.core.schema.routes import Route
from watchtower.core.settings import Settings

FILE = """\
notify:
  chat: json://chat.example
  pager: json://pager.example
  boss: json://boss.example
  day: json://day.example
  spare: json://spare.example
escalation:
  oncall: [{notify: pager}, {after: 10m, notify: boss}]
routes:
  - {match: {team: shop}, notify: oncall}
  - {match: {team: wiki}, notify: day, active: [mon-fri 09:00-17:00 UTC]}
services:
  shop: {url: "https://shop.example", labels: {team: shop}}
  wiki: {url: "https://wiki.example", labels: {team: wiki}}
  blog: {url: "https://blog.example", interval: 30s}
"""


@pytest.mark.parametrize(
    ("old", "new", "notified"),
    [
        ("30s", "20s", ""),
        ("  blog:", "  news:", ""),
        ("interval: 30s", "enabled: false", ""),
        ("escalation:", "  more: json://more.example\nescalation:", ""),
        ("pager.example", "other.example", "pager"),
        ("  spare: json://spare.example\n", "", "spare"),
        ("notify:\n", "notify:\n  first: json://first.example\n", "chat day"),
        ("interval: 30s", "alert: []", "chat"),
        ("interval: 30s", "alert: [chat]", ""),
        ("interval: 30s", "alert: [chat, spare]", "chat"),
        ("interval: 30s", "labels: {team: shop}", "chat"),
        ("10m", "50m", "pager boss"),
        ("17:00", "10:00", "chat day"),
    ],
)
def test_the_old_recipients_are_notified(old: str, new: str, notified: str) -> None:
    assert old in FILE
    before, after = (configured(text, "a", PEERS, "h") for text in (FILE, FILE.replace(old, new)))
    assert channels_to_notify(before, after) == tuple(notified.split())


@pytest.mark.parametrize("name", ["s0", "s1", "s2"])
def test_services_that_differ_only_in_their_name(name: str) -> None:
    """One of them is compared for all, unless a route tells them apart."""
    text = FILE + "".join(f"  s{number}: https://blog.example\n" for number in range(3))
    routed = text.replace("routes:\n", f"routes:\n  - {{match: {{service: {name}}}, notify: spare}}\n")
    assert channels_to_notify(*(configured(one, "a", PEERS, "h") for one in (text, routed))) == ("chat",)


PROMETHEUS = "prometheus: {labels: [team, env]}\n"
MORE = (
    FILE.replace("routes:\n", "routes:\n  - {match: {team: db}, notify: spare}\n")
    + PROMETHEUS
    + """\
audit: {notify: boss}
watchdog: {drill: {every: monday 09:00, channel: day}}
rotations:
  web: {people: [pager, boss], every: monday 09:00}
"""
)
MONDAY_NOON_WALL = 1_704_110_400.0


def _edited(old: str, new: str) -> tuple[Settings, Settings]:
    assert old in MORE
    return configured(MORE, "a", PEERS, "h"), configured(MORE.replace(old, new), "a", PEERS, "h")


@pytest.mark.parametrize(
    ("old", "new", "line", "notified"),
    [
        ("notify: spare", "notify: []", "Prometheus alerts with team=db: spare -> nobody", "spare"),
        (
            "team: db",
            "team: db, severity: critical",
            "Prometheus alerts with severity=warning team=db: spare -> chat",
            "spare",
        ),
        (
            "routes:\n",
            "routes:\n  - {match: {service: peer/b}, notify: day}\n",
            "Alerts of peer/b: chat -> day",
            "chat pager boss day spare",
        ),
        ("10m", "1h", "Alerts of shop: pager, boss after 10m -> pager, boss after 1h", "pager boss"),
        ("blog: {", "news: {formerly: [blog], alert: day, ", "Alerts of news: chat -> day", "chat"),
        ("audit: {notify: boss}", "", "Audits: boss -> nobody", "boss"),
        ("channel: day", "channel: chat", "Drills: day -> chat", "day"),
    ],
)
def test_the_plan_names_what_goes_elsewhere(old: str, new: str, line: str, notified: str) -> None:
    assert line in lines(rerouted(*_edited(old, new)))
    assert channels_to_notify(*_edited(old, new)) == tuple(notified.split())


def test_without_the_section_no_alert_from_prometheus_arrives() -> None:
    """The routes are the same."""
    before, _ = _edited("", "")
    assert "spare" in channels_to_notify(before, replace(before, prometheus=None))


@pytest.mark.slow
def test_no_alert_is_rerouted_unannounced() -> None:
    """Random routes are checked against all alerts that their labels can tell apart."""
    draw, (base, _) = random.Random(1), _edited("", "")  # noqa: S311 - only test data
    patterns = {
        "team": ["db", "d*", "*b", "!db", "*"],
        "env": ["prod", "!prod"],
        "severity": ["page", "!critical"],
    }
    values = product(("", "db", "dab", "dev", "web", "x"), ("", "prod"), ("", "page", "warning"))
    alerts = [
        sample_alerts.facts({key: one for key, one in zip(patterns, some, strict=True) if one}, base)
        for some in values
    ]

    def route() -> Route:
        match = {label: [draw.choice(some)] for label, some in patterns.items() if draw.random() < 0.5}
        channel = draw.choice(list(base.channels))
        return Route(match=matching.read_match(match), notify=(channel,), is_continued=draw.random() < 0.3)

    for _ in range(150):
        routes = [route() for _ in range(5)]
        old = replace(base, services={}, routes=tuple(routes))
        taken = routes.pop(draw.randrange(5))
        routes.insert(draw.randrange(5), draw.choice((taken, route())))
        new = replace(old, routes=tuple(routes))
        told = ([set(routing.by_routes(one, each, 0.0).at_once) for each in (old, new)] for one in alerts)
        assert set(channels_to_notify(old, new)) == {name for was, now in told if was != now for name in was}


def test_too_many_combinations_notify_everybody() -> None:
    """Thirty independent routes make a billion."""
    routes = tuple(
        Route(match=matching.read_text(f"l{at}=x"), notify=("day",), is_continued=True) for at in range(30)
    )
    old = replace(_edited("", "")[0], routes=routes)
    assert channels_to_notify(old, replace(old, routes=routes[1:])) == ("chat", "day")


def test_renaming_a_stand_in_drops_the_swap() -> None:
    """The person whose turn it is must learn that nobody stands in any more."""
    swaps = (Swap(id="s", rotation="web", person="spare", starts_wall=0, ends_wall=MONDAY_NOON_WALL + 60),)
    old, new = _edited("spare", "phone")
    (change,) = on_call(old, new, swaps, MONDAY_NOON_WALL)
    assert (change.before, change.after, change.dropped_swaps) == ("spare", "pager", ("s",))
    assert "pager" in channels_to_notify(old, new, swaps, MONDAY_NOON_WALL)
    assert not list(on_call(old, new, swaps, MONDAY_NOON_WALL + 60))


def test_later_turns_are_shown_if_the_current_one_stays() -> None:
    """Whoever joins gets the notice too."""
    old, new = _edited("[pager, boss]", "[pager, day, boss]")
    assert next(on_call(old, new, (), MONDAY_NOON_WALL)).lines == (
        "On call in web: still pager",
        "  before: pager until Mon 2024-01-08 09:00 UTC, then boss",
        "  after:  pager until Mon 2024-01-08 09:00 UTC, then day, boss",
    )
    assert channels_to_notify(old, new) == ("pager", "boss", "day")
