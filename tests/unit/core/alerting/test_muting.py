"""Silences and maintenance: what they match, their text, which is named, and the check before sending."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, peer_services, service, settings, view

from watchtower.core import commands as c
from watchtower.core.alerting import announce, muting
from watchtower.core.alerting.context import Context
from watchtower.core.decide import decide
from watchtower.core.model import (
    SILENCE_KEPT_S,
    Acknowledgement,
    Incident,
    Level,
    Muted,
    MuteReason,
    NoticeKind,
    Severity,
    Silence,
    SilenceKind,
    State,
)
from watchtower.core.rules.matching import read_text
from watchtower.core.settings import Alerting, Settings, Window

NOON = 1_796_212_800.0
"""2026-12-02 12:00 UTC."""
CONFIG = settings(
    service("web", labels=(("team", "shop"),)), service("db", severity=Severity.WARNING), *peer_services()
)


def silence(key: str = "s1", match: str = "service=web", **fields: Any) -> Silence:
    """A silence of an hour from NOON on."""
    known: dict[str, Any] = {
        "kind": SilenceKind.SILENCE,
        "author": "ops-lead",
        "reason": "deploying",
        "created_wall": NOON,
    }
    known |= {"starts_wall": NOON, "ends_wall": NOON + 3600.0, "matchers": read_text(match)}
    return Silence(id=key, **{**known, **fields})


def state(*silences: Silence) -> State:
    """A ledger with these silences."""
    return replace(Book().state, silences={one.id: one for one in silences})


def scene(*silences: Silence, config: Settings = CONFIG, now_wall: float = NOON + 60) -> Context:
    """A pass a minute after NOON."""
    return Context(state(*silences), config, view(), replace(instant(100.0), wall=now_wall))


def incident(name: str = "web", level: Level = Level.DOWN) -> Incident:
    return Incident(number=1, service=name, level=level, reason="test", since_wall=NOON, opened_wall=NOON)


def silenced(context: Context, one: Incident) -> Muted | None:
    """The silence that mutes the incident."""
    found = muting.silences(context).matching(one)
    return found if found and found.why is MuteReason.SILENCED else None


def in_maintenance(context: Context, one: Incident) -> Muted | None:
    """The maintenance that mutes the incident."""
    found = muting.silences(context).matching(one)
    return found if found and found.why is MuteReason.MAINTENANCE else None


def words(found: Muted | None) -> str:
    """The text of the reason."""
    return found.text if found else ""


def test_a_silence_is_named_with_author_end_and_reason() -> None:
    found = silenced(scene(silence()), incident())
    assert found == Muted(
        why=MuteReason.SILENCED,
        text="silenced by ops-lead until 13:00 UTC: deploying",
        until_wall=NOON + 3600,
    )


def test_the_end_is_also_shown_in_local_time() -> None:
    config = replace(CONFIG, alerting=Alerting(timezone="Europe/Berlin"))
    text = "silenced by ops-lead until 13:00 UTC (14:00 Europe/Berlin): deploying"
    assert words(silenced(scene(silence(), config=config), incident())) == text


def test_an_end_after_more_than_a_day_has_its_date() -> None:
    """The text stays the same while it lasts, or it would be recorded again every day."""
    long = silence(ends_wall=NOON + 3 * 86_400)
    texts = {words(silenced(scene(long, now_wall=NOON + day * 86_400), incident())) for day in range(3)}
    assert texts == {"silenced by ops-lead until 2026-12-05 12:00 UTC: deploying"}


@pytest.mark.parametrize(
    ("start_h", "length_h", "timezone", "text"),
    [
        (12, 4, "UTC", "16:00 UTC"),
        (12, 24, "UTC", "2026-12-03 12:00 UTC"),
        (22, 4, "UTC", "2026-12-03 02:00 UTC"),
        (20, 4, "UTC", "2026-12-03 00:00 UTC"),
        (22, 1, "Europe/Berlin", "23:00 UTC (2026-12-03 00:00 Europe/Berlin)"),
        (22, 4, "America/New_York", "2026-12-03 02:00 UTC (21:00 America/New_York)"),
    ],
)
def test_an_end_on_another_day_has_its_date(start_h: int, length_h: int, timezone: str, text: str) -> None:
    until_wall = NOON + (start_h - 12 + length_h) * 3600
    assert muting.until_text(until_wall, length_h * 3600, timezone) == text


@pytest.mark.parametrize(("after_s", "is_on"), [(-1, False), (0, True), (3599, True), (3600, False)])
def test_it_holds_from_its_start_to_its_end(after_s: float, is_on: bool) -> None:
    """The end is exclusive."""
    found = silenced(scene(silence(), now_wall=NOON + after_s), incident())
    assert (found is not None) is is_on


@pytest.mark.parametrize(
    ("match", "is_hit"),
    [("service=w*", True), ("team=shop", True), ("severity=warning", False), ("level=down", True)],
)
def test_a_silence_mutes_what_its_matchers_match(match: str, is_hit: bool) -> None:
    assert (silenced(scene(silence(match=match)), incident()) is not None) is is_hit


def test_of_several_the_one_that_ends_last_is_named() -> None:
    """The end that is shown must be when notifications resume."""
    later = silence("s0", author="bob", ends_wall=NOON + 7200)
    assert words(silenced(scene(silence(), later), incident())).startswith("silenced by bob until 14:00")


def test_maintenance_is_no_silence() -> None:
    peer_view = scene(silence(kind=SilenceKind.MAINTENANCE))
    assert silenced(peer_view, incident()) is None
    text = "in maintenance by ops-lead until 13:00 UTC: deploying"
    assert words(in_maintenance(peer_view, incident())) == text


def test_planned_maintenance_is_named_in_its_own_time_zone() -> None:
    """Whoever wrote the window thinks in its zone."""
    window = Window(
        match=read_text("team=shop"),
        cron="0 13 * * *",
        for_s=7200,
        timezone="Europe/Berlin",
        reason="upgrade",
    )
    config = replace(CONFIG, maintenance=(window,))
    text = "in maintenance until 14:00 UTC (15:00 Europe/Berlin): upgrade"
    assert words(in_maintenance(scene(config=config), incident())) == text
    assert in_maintenance(scene(config=config), incident("db")) is None


def test_a_window_without_a_reason_says_only_until_when() -> None:
    window = Window(match=(), start_wall=NOON, end_wall=NOON + 600)
    config = replace(CONFIG, maintenance=(window,))
    assert words(in_maintenance(scene(config=config), incident())) == "in maintenance until 12:10 UTC"


def test_maintenance_is_named_before_a_silence() -> None:
    peer_view = scene(silence(), silence("s2", kind=SilenceKind.MAINTENANCE, ends_wall=NOON + 120))
    found = announce.mute_reason(peer_view, incident())
    assert found is not None
    assert found.why is MuteReason.MAINTENANCE


def test_a_silence_is_deleted_a_day_after_it_ends() -> None:
    old = silence("s9", ends_wall=NOON + 1)
    gone = [*muting.expired_silences(scene(old, silence(), now_wall=NOON + SILENCE_KEPT_S + 2))]
    assert gone == [c.Sweep(epoch=1, silences=("s9",))]
    assert not [*muting.expired_silences(scene(old, silence(), now_wall=NOON + SILENCE_KEPT_S + 1))]


def test_decide_deletes_expired_silences() -> None:
    peer_view = scene(silence("s9"), now_wall=NOON + 2 * SILENCE_KEPT_S)
    commands = decide(peer_view.state, peer_view.settings, peer_view.view, peer_view.now)
    assert c.Sweep(epoch=1, silences=("s9",)) in commands


def notified(kind: NoticeKind, *, ack: bool = False, silences: tuple[Silence, ...] = ()) -> str:
    """Why a notification of web's open incident is unwanted, a minute after NOON."""
    book = Book()
    book.fails()
    book.must("a", book.opening())
    for one in silences:
        book.must("a", c.SetSilence(silence=one))
    if ack:
        said = Acknowledgement(by="bob", note="", at_wall=WALL)
        book.must("a", c.Acknowledge(incident=1, ack=said, by="bob", at_wall=WALL))
    item = next(iter(book.state.notifications.values()))
    item = replace(item, kind=kind, notice=replace(item.notice, at_wall=NOON))
    return muting.unwanted(book.state, CONFIG, item, NOON + 60)


FIRING_LIKE = [kind for kind in NoticeKind if kind.is_alert]


@pytest.mark.parametrize("kind", FIRING_LIKE)
def test_a_silenced_alert_is_not_sent(kind: NoticeKind) -> None:
    """Somebody may set a silence between the claim and the sending."""
    assert notified(kind) == ""
    assert notified(kind, silences=(silence(),)) == "silenced by ops-lead until 13:00 UTC: deploying"


@pytest.mark.parametrize("kind", [NoticeKind.RESOLVED, NoticeKind.TEST, NoticeKind.CEILING])
def test_recoveries_and_messages_without_an_incident_are_sent(kind: NoticeKind) -> None:
    assert notified(kind, silences=(silence(),), ack=True) == ""


@pytest.mark.parametrize("kind", FIRING_LIKE)
def test_an_acknowledgement_stops_reminders_and_escalation_alone(kind: NoticeKind) -> None:
    """A channel that has not got the first alert still gets it."""
    is_stopped = kind in (NoticeKind.REMINDER, NoticeKind.ESCALATION)
    assert notified(kind, ack=True) == ("acknowledged by bob" if is_stopped else "")


def test_the_preview_names_services_and_open_incidents() -> None:
    book = Book()
    book.fails("db")
    book.must("a", book.opening("db", severity=Severity.WARNING))
    hit = muting.preview(book.state, CONFIG, read_text("service=*b"))
    assert (hit.subjects, hit.incidents) == (("db", "peer/b", "web"), (1,))
    assert "drill/chat" not in muting.preview(book.state, CONFIG, read_text("service=*")).subjects
    assert muting.preview(book.state, CONFIG, read_text("severity=info")).incidents == ()
    # If db were degraded, its severity would be one step lower than warning.
    assert muting.preview(book.state, CONFIG, read_text("severity=info")).subjects == ("db",)
    assert muting.preview(book.state, CONFIG, read_text("level=partial")).incidents == ()
