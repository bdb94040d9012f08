"""Announcing again after a notification was withdrawn, superseded, or lost with its channel.

See also the scenarios broken_channel_is_replaced, silenced_with_one_answer_lost and
well_again_as_the_silence_ends. These tests check that the ids are new, regardless of what has been pruned.
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import Book, instant, notice, service, settings, view

from watchtower.core.alerting import announce, escalation
from watchtower.core.alerting.context import Context
from watchtower.core.commands import Enqueue
from watchtower.core.model import Level, Muted, MuteReason, NoticeKind, Notification, Stage, State, Verdict
from watchtower.core.view import HeldVerdict

CONFIG = settings(service("web"))


def told_anew(state: State, level: Level = Level.DOWN, since_boot: float = 0.0) -> list[str]:
    """The ids of what is announced in a pass in which web is at `level`."""
    seen = HeldVerdict(
        verdict=Verdict(level=level, reason="test"), level=level, since_boot=since_boot, held_boot=0.0
    )
    peer_view = view(held_verdicts={"web": seen})
    scene = Context(state, CONFIG, peer_view, instant(100.0))
    return [one.draft.id for one in announce.announcements(scene) if isinstance(one, Enqueue)]


def with_items(state: State, *items: Notification) -> State:
    """The ledger with these notifications and no others."""
    return replace(state, notifications={item.id: item for item in items})


@pytest.mark.parametrize("stage", [Stage.CANCELLED, Stage.SUPERSEDED])
def test_an_announcement_is_new_also_when_earlier_messages_are_pruned(stage: Stage) -> None:
    """The alert is queued, withdrawn, queued and withdrawn again; reminders in between were pruned."""
    book = Book()
    book.fails()
    (first,) = book.opened()
    is_dropped = stage is Stage.CANCELLED
    first = replace(first, stage=stage, dropped="silenced" if is_dropped else "")
    (second_id,) = told_anew(with_items(book.state, first))
    reminders = [
        replace(first, id=f"r{number}", order=number, kind=NoticeKind.REMINDER) for number in range(2, 6)
    ]
    second = replace(first, id=second_id, order=6)
    found = {tuple(told_anew(with_items(book.state, first, second, *reminders[:kept]))) for kept in range(5)}
    (third_id,) = set.union(*map(set, found))
    assert third_id not in {first.id, second_id}


@pytest.mark.parametrize("stage", [Stage.CANCELLED, Stage.SUPERSEDED])
def test_a_step_that_was_withdrawn_gets_a_new_id(stage: Stage) -> None:
    (item,) = Book().opened()
    first = replace(item, kind=NoticeKind.ESCALATION, stage=stage, notice=notice(Level.DOWN))
    second = replace(first, id="second", order=9)

    def again(*items: Notification) -> str:
        scene = Context(with_items(Book().state, *items), CONFIG, view(), instant(100.0))
        return escalation.repeat_suffix(scene, list(items), NoticeKind.ESCALATION, "chat", 0)

    assert len({again(), again(first), again(first, second)}) == 3
    assert again(second) == again(first, second)


def test_nobody_is_alerted_for_a_service_that_has_recovered() -> None:
    book = Book()
    book.opened(channels=())
    quiet = Muted(why=MuteReason.SILENCED, text="silenced")
    incidents = {1: replace(book.state.incidents[1], muted=quiet)}
    state = replace(book.state, incidents=incidents)
    assert told_anew(state, Level.DOWN)
    assert not told_anew(state, Level.UP)
    assert not told_anew(state, Level.UNKNOWN, since_boot=-20.0)
    assert told_anew(state, Level.UNKNOWN, since_boot=-20.1)
    scene = Context(state, CONFIG, view(), instant(100.0))
    assert [type(one).__name__ for one in announce.announcements(scene)] == ["Mute"]
