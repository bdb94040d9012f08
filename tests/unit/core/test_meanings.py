"""Records store what their reasons mean, so that only those of older releases are parsed."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
import pytest
from msgspec import UNSET
from msgspec.structs import replace
from support.core.alerter import Alerter
from support.core.builders import WALL

from watchtower.core import commands as c
from watchtower.core import phrases
from watchtower.core.alerting import restored
from watchtower.core.alerting.incidents import Ending, ending_of
from watchtower.core.meanings import CloseCause, Meaning, StatusCause, StepKind
from watchtower.core.model import Incident, Matcher, Notice, Opinion, Silence, SilenceKind, State, Step, Vote

CONFIG = """
notify: {chat: "json://chat.test"}
inhibitions:
  - {source: {service: switch}, target: {service: printer}}
services:
  db: tcp://db.test:1
  shop: {url: "tcp://shop.test:1", needs: [db]}
  switch: tcp://switch.test:1
  printer: tcp://printer.test:1
  cache: tcp://cache.test:1
"""
LATER_REMOVED = """
  old: tcp://old.test:1
  paused: tcp://paused.test:1
"""
LATER_PAUSED = """
  paused: {url: "tcp://paused.test:1", enabled: false}
"""


def busy_day(folder) -> Alerter:
    """Incidents are muted for each reason, acknowledged, eased, restored, and closed in each way."""
    day = Alerter(folder, CONFIG + LATER_REMOVED).until(5)
    day.down = {"db", "switch", "cache", "old", "paused"}
    day.post("Disk", lasts_s=20)
    day.until(10).acknowledge("cache")
    day.until(11).withdraw("cache")
    day.down |= {"shop", "printer"}
    day.until(30)
    maintenance = Silence(
        id="1",
        kind=SilenceKind.MAINTENANCE,
        matchers=(Matcher(label="service", patterns=("db",)),),
        author="ops",
        reason="an upgrade",
        starts_wall=WALL + 30,
        ends_wall=WALL + 50,
        created_wall=WALL + 30,
    )
    day.book.must("a", c.SetSilence(silence=maintenance))
    day.load(CONFIG + LATER_PAUSED)
    day.down -= {"switch", "cache", "old", "paused"}
    day.votes = {"cache": Vote(opinion=Opinion.DEGRADED, text="slow")}
    day.until(100)
    day.book.state = restored.marked(day.book.state, WALL + 100)
    day.down = set()
    return day.until(150)


def records(state: State) -> Iterator[Incident | Step | Notice]:
    for incident in state.incidents.values():
        yield incident
        yield from incident.timeline
    for item in state.notifications.values():
        yield item.notice


def test_every_record_stores_its_meaning_and_none_is_parsed(tmp_path, monkeypatch):
    monkeypatch.setattr(phrases, "meaning_of", lambda reason: pytest.fail(f"{reason!r} was parsed"))
    stored = msgspec.json.decode(msgspec.json.encode(busy_day(tmp_path).book.state), type=State)
    meanings = [record.stored_meaning for record in records(stored)]
    assert {meaning.step for meaning in meanings} == set(StepKind) - {StepKind.SEEN_UP_ALONE}
    assert {meaning.mute_reason for meaning in meanings} >= {"maintenance", "inhibited", "suppressed", "held"}
    closings = {CloseCause.RECOVERED, CloseCause.PAUSED, CloseCause.REMOVED, CloseCause.EXPIRED}
    assert {meaning.close_cause for meaning in meanings} == closings


@pytest.mark.parametrize(
    "summary", ["paused", "acknowledged by jane", "not told: silenced", phrases.RESTORED]
)
def test_the_summary_of_a_posted_alert_means_nothing(tmp_path, summary):
    day = Alerter(tmp_path, CONFIG).until(5)
    day.annotations = {"summary": summary}
    day.post("Disk")
    (step,) = day.until(10).incident("Disk").timeline
    assert (step.reason, step.meaning) == (summary, Meaning())


def test_a_reworded_reason_keeps_its_meaning(tmp_path):
    day = Alerter(tmp_path, CONFIG + LATER_REMOVED).until(5)
    day.down = {"old"}
    day.until(10).load(CONFIG)
    incident = day.until(15).incident("old")
    assert incident.meaning.status is StatusCause.VOTES
    end = replace(incident.timeline[-1], reason="deleted")
    assert ending_of(replace(incident, timeline=(end,))) is Ending.CLOSED
    assert ending_of(replace(incident, timeline=(replace(end, stored_meaning=UNSET),))) is Ending.RESOLVED
