"""Who is notified, and when, if the active hours of routes change during an incident."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.core.alerter import Alerter
from support.core.builders import WALL

from watchtower.core.alerting import escalation
from watchtower.core.alerting.context import Context
from watchtower.core.commands import AddSwap
from watchtower.core.model import Instant, Opinion, Vote
from watchtower.core.quorum_loss.incidents import LocalIncidents
from watchtower.core.records.oncall import Swap
from watchtower.core.rules import schedules
from watchtower.core.schema.hours import Hours
from watchtower.core.status import OwnVotes

FILE = """
notify: {chat: "json://chat.test", ann: "json://ann.test", bob: "json://bob.test", boss: "json://boss.test"}
services: {web: "http://web.test"}
rotations: {duty: {people: [ann, bob], every: monday 09:00}}
escalation:
  day: [{notify: duty}, {after: 30s, notify: boss}]
  night: [{notify: bob}, {after: 30s, notify: boss}]
  long: [{notify: ann}, {after: 70s, notify: boss}]
routes: [%s]
"""
CHAT = "{notify: chat, continue: true}, "
FROM_20_S = "active: [13:47-18:00 UTC]"
UNTIL_20_S = "active: [08:00-13:47 UTC]"
OFFICE = f"{CHAT}{{notify: day, {FROM_20_S}}}"
TIMES = {
    "a route begins": (OFFICE, "0 chat, 20 ann, 50 boss"),
    "an earlier route ends": (f"{{notify: chat, {UNTIL_20_S}}}, {{notify: day}}", "0 chat, 20 ann, 50 boss"),
    "nobody knew": (f"{{notify: day, {FROM_20_S}}}, {{notify: []}}", "20 ann, 50 boss"),
    "a step is running": (
        f"{{notify: night, continue: true}}, {{notify: ann, {FROM_20_S}}}",
        "0 bob, 20 ann, 30 boss",
    ),
    "both have the step": (f"{{notify: day, {FROM_20_S}}}, {{notify: night}}", "0 bob, 20 ann, 30 boss"),
    "both have the escalation": (f"{{notify: day, {FROM_20_S}}}, {{notify: day}}", "0 ann, 30 boss"),
    "it knows already": (f"{{notify: day, {FROM_20_S}}}, {{notify: duty}}", "0 ann, 50 boss"),
    "its group waits": (
        f"{CHAT}{{notify: day, {FROM_20_S}, group_by: [team], group_wait: 35s}}",
        "0 chat, 55 ann, 85 boss",
    ),
    "it is back": (
        f"{CHAT}{{notify: day, active: [08:00-13:47 UTC, 13:48-18:00 UTC]}}",
        "0 ann, 0 chat, 80 ann, 110 boss",
    ),
    "a step is longer than its hours": (
        f"{CHAT}{{notify: long, active: [08:00-13:47 UTC, 13:48-13:49 UTC, 13:50-13:51 UTC]}}",
        "0 ann, 0 chat, 80 ann, 200 ann, 200 boss",
    ),
}


def failing(folder: Path, routes: str) -> Alerter:
    """An alerter whose service is down from 13:46:40 on."""
    it = Alerter(folder, FILE % routes)
    it.down = {"web"}
    return it


def notified(it: Alerter) -> str:
    """The time, rounded down to 5 s, and the channel of each message."""
    return ", ".join(
        f"{at_s:g} {name}" for at_s, name in sorted((at // 5 * 5, name) for at, name, _ in it.got)
    )


def context_at(it: Alerter, at_s: float) -> Context:
    """The alerter's present state at that time."""
    return Context(it.book.state, it.settings, it.view, Instant(wall=WALL + at_s, boot=at_s))


@pytest.mark.slow
@pytest.mark.parametrize("name", TIMES)
def test_steps_count_from_when_their_route_applies(tmp_path: Path, name: str) -> None:
    routes, expected = TIMES[name]
    assert notified(failing(tmp_path, routes).until(max(55, int(expected.split()[-2]) + 5))) == expected


def test_an_acknowledged_incident_is_left_alone(tmp_path: Path) -> None:
    it = failing(tmp_path, OFFICE)
    it.until(5).acknowledge("web")
    assert notified(it.until(55)) == "0 chat"


def test_a_handover_repeats_and_postpones_nothing(tmp_path: Path) -> None:
    it = failing(tmp_path, OFFICE).until(30)
    swap = Swap(id="1", rotation="duty", person="bob", starts_wall=WALL + 30, ends_wall=WALL + 999)
    it.book.must("a", AddSwap(swap=swap, at_wall=WALL + 30))
    assert notified(it.until(55)) == "0 chat, 20 ann, 50 boss"


def test_the_next_step_is_shown_at_its_time(tmp_path: Path) -> None:
    it = failing(tmp_path, OFFICE).until(35)
    at_wall, (call,) = escalation.next_step(context_at(it, 35), it.incident("web"))
    assert (at_wall - WALL, call.channel) == (50, "boss")


def test_the_same_times_hold_without_a_majority(tmp_path: Path) -> None:
    it, local, due = failing(tmp_path, OFFICE).until(5), LocalIncidents(), []
    own = OwnVotes(down={"web": Vote(opinion=Opinion.DOWN, text="refused")})
    for at_s in (19, 20, 49, 50):
        local.advance(context_at(it, at_s), own)
        due.append(" ".join(step.channel for step in local.due(own, {})))
    assert due == ["chat", "chat ann", "chat ann", "chat ann boss"]


@pytest.mark.parametrize(
    ("zone", "month", "day"), [("Europe/Berlin", 3, 28), ("Europe/Berlin", 10, 24), ("Pacific/Chatham", 4, 4)]
)
def test_all_changes_are_found_when_clocks_jump(zone: str, month: int, day: int) -> None:
    hours = (Hours(days=schedules.EVERY_DAY, from_minute=127, until_minute=173, timezone=zone),)
    start = int(datetime(2026, month, day, tzinfo=UTC).timestamp())
    minutes = range(start + 60, start + 2 * schedules.DAY_S, 60)
    expected = [at for at in minutes if schedules.is_active(hours, at) != schedules.is_active(hours, at - 60)]
    assert schedules.changes(hours, start, minutes[-1]) == expected != []
