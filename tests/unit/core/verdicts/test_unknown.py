"""The message about services that stay unknown: whom it names, and when another one follows."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import PEERS, Book, instant, service, settings, view

from watchtower.core import commands as c
from watchtower.core.meanings import Meaning, StatusCause
from watchtower.core.model import Heartbeat, Incident, Level, Opinion, ResultKind, Vote
from watchtower.core.settings import Settings
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts import evaluate, unknown
from watchtower.notify.messages.render import render
from watchtower.probes.kinds.domain import DomainTarget


def alerted(
    texts: dict[str, str], channels: int = 1, missing=(), kind=ResultKind.INCONCLUSIVE
) -> tuple[Book, Settings]:
    """The ledger after these services have been unknown for long. Each began a moment after the last."""
    book, names = Book(), tuple(f"chat{number}" for number in range(channels))
    config = settings(*map(service, texts), channels=dict.fromkeys(names, ""), default_alert=names)
    config = replace(config, missing_secrets=missing)
    for peer in PEERS:
        book.report(
            peer, {name: Vote(opinion=Opinion.UNKNOWN, kind=kind, text=text) for name, text in texts.items()}
        )
    held = evaluate.observe(book.state, config, view(), instant(100.0))
    held |= {name: replace(held[name], since_boot=100 + 30 * n / len(texts)) for n, name in enumerate(texts)}
    for boot in (401.0, 407.0, 408.0):
        commands, seen = book.decided(config, boot, view(boot=boot, held_verdicts=held))
        held = seen.held_verdicts
        for command in commands:
            book.must("a", c.decode(c.encode(book.entry("a", command))).command)
    return book, config


def incident_of(texts: dict[str, str]) -> Incident:
    return alerted(texts)[0].state.incidents[1]


def test_services_are_named_together_with_what_their_probes_say() -> None:
    reason = incident_of({"shop": "HTTP 401", "disk": "exit code 3", "api": "HTTP 401"}).reason
    assert reason == "cannot judge 3 services: api, shop (HTTP 401); disk (exit code 3)"


def test_services_behind_a_login_are_only_a_warning_however_many() -> None:
    texts = dict.fromkeys(("wiki", "shop"), "some cause")
    assert alerted(texts)[0].state.incidents[1].level is Level.DOWN
    assert alerted(texts, kind=ResultKind.STATUS)[0].state.incidents[1].level is Level.DEGRADED


def test_unchecked_domains_are_only_a_warning_however_many() -> None:
    book, config = Book(), settings(service("brand", DomainTarget(name="example.org")))
    for peer in PEERS:
        book.report(peer, {"brand": Vote(opinion=Opinion.UNKNOWN, text="not checked yet")})
    held = evaluate.observe(book.state, config, view(), instant(100.0))
    later = evaluate.observe(book.state, config, view(boot=401.0, held_verdicts=held), instant(401.0))
    assert later["cluster"].level is Level.DEGRADED


def test_a_long_list_is_complete_in_the_message() -> None:
    texts = {f"orders-eu-west-{number:02}": f"HTTP 40{number % 2}" for number in range(40)}
    book, config = alerted(texts)
    message = render(book.items(1)[0], book.state, config)
    shown = " ".join(line for group in message.outline.groups for line in group.lines)
    assert all(name in shown and text in shown for name, text in texts.items())


def test_long_texts_reach_many_channels() -> None:
    book, _ = alerted({f"s{number}": str(number) + '"' * 150 for number in range(200)}, channels=50)
    assert len({item.channel for item in book.items(1)}) == len(book.items(1)) == 50
    assert book.state.incidents[1].reason.endswith("; and 191 more")


@pytest.mark.parametrize("count", [1, 200])
def test_services_that_stay_unknown_hide_no_missing_secret(count) -> None:
    texts = {f"orders-{number}": "HTTP 401" for number in range(count)}
    book, config = alerted(texts, missing=("services.db", "watchdog.ping"))
    message = render(book.items(1)[0], book.state, config)
    assert "disabled for lack of a secret: services.db, watchdog.ping" in repr(message.outline)
    reason, before_restore = book.state.incidents[1].meaning, incident_of(texts).meaning
    assert unknown.needs_update(reason, before_restore, 1.0)
    assert unknown.needs_update(Meaning(lacks_secrets=True), before_restore, 1.0)
    assert not unknown.needs_update(reason, Meaning(status=StatusCause.ONLY_PEER_UNHEALTHY), 1.0)
    assert not unknown.needs_update(reason, reason, unknown.UPDATE_EVERY_S)
    assert not unknown.needs_update(Meaning(lacks_secrets=True), reason, 1.0)


def test_a_job_that_never_pinged_keeps_no_critical_incident_open() -> None:
    book, config = Book(), settings(service("job", HeartbeatTarget(period_s=60.0)))
    book.state = replace(book.state, heartbeats={"job": Heartbeat(added_wall=1.0)})
    book.opened("cluster")
    assert evaluate.observe(book.state, config, view(), instant(100.0))["cluster"].level is Level.UP
    book.closed("cluster")
    assert evaluate.observe(book.state, config, view(), instant(100.0))["cluster"].level is Level.DEGRADED


def test_services_that_are_named_early_keep_their_critical_incident_open() -> None:
    """The job is overdue, so they are named a minute before they are."""
    book = Book()
    config = settings(service("job", HeartbeatTarget(period_s=60.0)), service("api"), service("shop"))
    book.state = replace(book.state, heartbeats={"job": Heartbeat(added_wall=1.0)})
    for peer in PEERS:
        book.report(peer, dict.fromkeys(("api", "shop"), Vote(opinion=Opinion.UNKNOWN, text="no token")))
    book.opened("cluster")
    held = evaluate.observe(book.state, config, view(), instant(100.0))
    later = view(boot=370.0, held_verdicts=held)
    assert evaluate.observe(book.state, config, later, instant(370.0))["cluster"].level is Level.DOWN


def test_logins_do_not_hide_that_the_only_peer_is_unhealthy() -> None:
    book, config = alerted({"wiki": "a login"}, kind=ResultKind.STATUS)
    held = evaluate.observe(book.state, config, view(), instant(100.0))
    later = view(held_verdicts=held, started_boot=0.0), instant(500.0)
    assert unknown.judge(book.state, config, *later, expected=set(), problem="")
    assert unknown.judge(book.state, config, *later, expected=set(), problem="no network") is None


MANY = [f"s{number}" for number in range(120)]


@pytest.mark.parametrize(
    ("before", "after", "is_news"),
    [
        ("a", "abc", True),
        ("ab", "bc", True),
        ("abc", "d", True),
        ("abc", "ab", False),
        ("ab", "ba", False),
        (MANY, MANY[:-5], False),
        (MANY, [*MANY[5:], "new"], True),
    ],
)
def test_only_a_service_that_joins_is_news_and_waits_its_turn(before, after, is_news) -> None:
    earlier = incident_of(dict.fromkeys(before, "HTTP 401")).meaning
    reason = incident_of(dict.fromkeys(after, "x); y (z); nobody probes lab without c")).meaning
    assert unknown.needs_update(reason, earlier, unknown.UPDATE_EVERY_S) is is_news
    assert not unknown.needs_update(reason, earlier, unknown.UPDATE_EVERY_S - 1)
