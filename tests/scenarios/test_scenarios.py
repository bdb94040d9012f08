"""Every script in this folder against its golden trace, and what no scenario may ever show.

WATCHTOWER_REWRITE=1 writes the traces again; the difference is then reviewed line by line, because the
traces are the proof that the policy is sane.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from scenarios import index
from scenarios.script import read
from scenarios.world import World
from support.core.checked_passes import full_pass

from watchtower.core.agenda import Agenda
from watchtower.core.alerting.unnotified import Deliveries
from watchtower.core.history.archive import Archive
from watchtower.core.model import Arrival, NoticeKind, Stage
from watchtower.core.verdicts import evaluate
from watchtower.core.verdicts.observer import Observer

SLOW_FROM_S = 70
"""The cost of a script grows with the time that it covers."""
FURTHER_VARIANTS = (
    "channels/channel_is_back_and_hears_what_it_missed",
    "channels/channel_that_works_by_turns",
    "channels/dead_channel_before_the_end",
    "channels/fallback_of_a_fallback",
    "channels/misconfigured_channel_and_the_ends",
    "channels/misconfigured_channel_with_one_alert",
    "drills/clock_ahead_of_a_drill",
    "drills/drill_by_hand_and_the_schedule",
    "drills/drill_is_missed_and_then_the_channel_breaks",
    "drills/drill_is_not_proven_from_afar",
    "drills/drill_is_told_in_maintenance",
    "drills/drill_on_a_channel_that_refuses",
    "drills/drill_on_another_channel",
    "drills/drill_soon_after_another",
    "escalation/escalation_after_a_clock_ahead",
    "escalation/escalation_begins_when_it_worsens",
    "escalation/escalation_ends_by_itself",
    "escalation/reminders_by_route",
    "escalation/reminders_of_what_is_folded",
    "flapping/flapping_in_silence",
    "flapping/flapping_settles_down",
    "flapping/flapping_was_told_down",
    "muting/maintenance_across_autumn",
    "muting/maintenance_across_spring",
    "muting/maintenance_ends_with_the_cause_down",
    "muting/maintenance_once",
    "muting/silence_ends_after_the_fallback_told",
    "peers/drained_last_voter_is_stopped",
    "verdicts/heartbeat_instead_of_probe",
    "verdicts/one_unjudged_service_hides_no_others",
)
"""These are long tests: each takes seconds, and a script of the same topic shows the basic rule."""


def name_of(path: Path) -> str:
    return f"{path.parent.name}/{path.stem}"


def case_of(path: Path):
    name = name_of(path)
    if name in FURTHER_VARIANTS:
        return pytest.param(path, id=name, marks=pytest.mark.full)
    return pytest.param(path, id=name, marks=pytest.mark.slow if read(path).until_s >= SLOW_FROM_S else ())


@pytest.mark.parametrize("path", [case_of(path) for path in index.SCRIPTS])
def test_scenario(path: Path) -> None:
    """The script gives its golden trace and keeps the delivery guarantees."""
    script = read(path)
    world = World(script)
    trace = "\n".join(world.run()) + "\n"
    check_promises(world)
    if os.environ.get("WATCHTOWER_REWRITE"):
        path.write_text(f"{script.text}---\n{trace}")
    else:
        assert trace == script.golden


@pytest.mark.full
@pytest.mark.parametrize("path", index.SCRIPTS, ids=name_of)
def test_full_passes_give_the_same_trace(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Looking only at what has changed loses nothing."""
    monkeypatch.setattr(Observer, "observe", staticmethod(evaluate.observe))
    monkeypatch.setattr(Agenda, "update", lambda *_: None)  # a full pass needs no agenda
    monkeypatch.setattr(Agenda, "decide", staticmethod(full_pass))
    script = read(path)
    assert "\n".join(World(script).run()) + "\n" == script.golden


def check_promises(world: World) -> None:
    """A repeat is marked as one, lanes keep their order, what is cancelled was never sent."""
    for channel in world.channels.values():
        first: dict[str, int] = {}
        lanes: dict[str, int] = {}
        for item in channel.received:
            assert item.id not in first or item.arrival is Arrival.MAYBE, "a repeat that does not say so"
            first.setdefault(item.id, item.order)
            # Digests of different services may overtake each other, so the order is that of their members.
            members = filter(None, map(world.state.notifications.get, item.members))
            for one in (
                sorted(members, key=lambda one: one.order) if item.kind is NoticeKind.DIGEST else [item]
            ):
                assert one.order >= lanes.get(one.lane, 0), "out of order"
                lanes[one.lane] = one.order
        for item in world.state.notifications.values():
            assert item.stage is not Stage.CANCELLED or item.id not in first, "cancelled, yet it was sent"
    received = [item for channel in world.channels.values() for item in channel.received]
    members = (world.state.notifications.get(key) for item in received for key in item.members)
    sent = {(item.incident, bool(item.outage_number)) for item in (*received, *members) if item}
    # The message of a warning says nothing of an outage that followed it.
    notified = [
        one
        for one in world.state.incidents.values()
        if (one.number, bool(one.course and (one.course.outage or one.course.ended))) in sent
    ]
    deliveries = Deliveries(world.state, Archive(), notified)
    assert not any(map(deliveries.unnotified, notified)), "said to have reached nobody, yet it was sent"


def test_every_scenario_stands_in_the_list() -> None:
    """The list in README.md is what operators read; WATCHTOWER_REWRITE=1 writes it again."""
    assert {path.parent.name for path in index.SCRIPTS} == set(index.TOPICS)
    before, _, _ = (readme := index.README.read_text(encoding="utf-8")).partition(index.HEADING)
    wanted = before + index.text()
    if os.environ.get("WATCHTOWER_REWRITE"):
        index.README.write_text(wanted, encoding="utf-8")
    else:
        assert readme == wanted, "write the list anew: WATCHTOWER_REWRITE=1 pytest tests/scenarios -k list"


def test_a_line_that_is_not_understood_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "broken.txt"
    path.write_text("peers a b c\nat 1s web explodes\n---\n")
    with pytest.raises(ValueError, match=r"broken.txt:2: not understood: at 1s web explodes"):
        read(path)
