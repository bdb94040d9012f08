"""The states that stored records stand for, and the invariants of the transition table."""

from __future__ import annotations

import pytest
from msgspec import convert

from watchtower.core.quorum_loss import states
from watchtower.core.quorum_loss.states import ABANDONED, DONE, ENDING, IN_DOUBT, NEW, OPEN, WAITING, Event
from watchtower.core.status import UnconfirmedAlert

MOVES = [(event, was, now) for event, row in states.TRANSITIONS.items() for was in row for now in row[was]]


def stored(**fields) -> UnconfirmedAlert:
    return convert(
        {"id": "1", "by": "a", "channel": "chat", "subjects": ["web"], "at_wall": 1} | fields,
        UnconfirmedAlert,
    )


@pytest.mark.parametrize(
    ("fields", "state"),
    [
        ({}, WAITING),
        ({"in_doubt": ["chat"]}, IN_DOUBT),
        ({"taken_by": "chat"}, OPEN),
        ({"taken_by": "chat", "in_doubt": ["chat"]}, OPEN),
        ({"taken_by": "chat", "copy_of": "0"}, ABANDONED),
        ({"taken_by": "chat", "ending": ["web"]}, ENDING),
        ({"taken_by": "chat", "copy_of": "0", "ending": ["web"]}, ENDING),
    ],
)
def test_the_state_follows_from_the_stored_fields(fields, state) -> None:
    assert states.states_of(stored(**fields)) == {"web": state}


def test_each_subject_has_its_own_state() -> None:
    alert = stored(subjects=["web", "db"], taken_by="chat", ending=["db"])
    assert (states.subjects_in(alert, OPEN), states.subjects_in(alert, ENDING)) == (["web"], ["db"])


def test_a_pending_retraction_keeps_a_record() -> None:
    alerts = stored(), stored(subjects=[], replaces=["n1"]), stored(subjects=[])
    assert list(map(states.is_finished, alerts)) == [False, False, True]


def test_nothing_returns_to_open() -> None:
    early = {NEW, WAITING, IN_DOUBT}
    assert {was for _, was, now in MOVES if now is OPEN or now in early} == early


def test_a_peer_skips_a_recovery_only_if_it_is_released_or_learns_of_one() -> None:
    skipping = {event for event, was, now in MOVES if was in (OPEN, ABANDONED) and now is DONE}
    assert skipping == {Event.RELEASED, Event.LEARNED}


@pytest.mark.parametrize(
    ("event", "before", "after", "moves"),
    [
        (Event.ALERT_DUE, None, stored(), []),
        (Event.RETRACTED, stored(), stored(), []),
        (Event.ALERT_DROPPED, stored(), None, []),
        (Event.ALERT_DROPPED, stored(taken_by="chat"), None, ["OPEN to DONE"]),
        (Event.ALERT_ACCEPTED, stored(), stored(taken_by="chat"), ["WAITING to OPEN"]),
        (Event.LEARNED, stored(subjects=[]), stored(taken_by="chat"), ["DONE to OPEN"]),
    ],
)
def test_a_move_that_the_table_lacks_is_named(event, before, after, moves) -> None:
    assert list(states.illegal_moves(event, before, after)) == [
        f"{event.name} took web from {one}" for one in moves
    ]
