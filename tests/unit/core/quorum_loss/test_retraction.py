"""Which of the ledger's alerts are retracted after a recovery without a majority, and what is repeated."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, instant
from support.core.records import attempted, facts, in_digest, item, ledger, record

from watchtower.core.commands import Retract
from watchtower.core.model import (
    NoticeKind,
    Outcome,
    Stage,
    State,
)
from watchtower.core.quorum_loss import retraction
from watchtower.core.status import (
    RecordKind,
    UnconfirmedAlert,
)

ENDED = record(subjects=(), replaces=("n",))
"""The recovery of the ledger's alert n, which chat received at 100."""
CLAIMED, UNSENT, RETRACTED = item(stage=Stage.CLAIMED), item(stage=Stage.PENDING), item(is_retracted=True)


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        (ledger(item()), Retract(ids=("n",), at_wall=WALL, ended_wall=((1, 100),))),
        (ledger(), Retract(ids=("n",), at_wall=WALL, ended_wall=())),
        (ledger(RETRACTED), None),
        (ledger(CLAIMED), None),
        (ledger(*in_digest(CLAIMED)), None),
    ],
)
def test_an_alert_is_retracted_once_and_not_in_flight(state: State, expected: Retract | None) -> None:
    assert retraction.command(state, [ENDED], instant(0)) == expected


@pytest.mark.parametrize(("page", "replaces"), [("digest-whole", ("n",)), ("digest-half", ())])
def test_an_alert_that_has_moved_to_another_page_is_left_to_the_ledger(
    page: str, replaces: tuple[str, ...]
) -> None:
    """The digest was being sent when the peer was cut off. It was then refused, and sent in parts."""
    state, closed = ledger(*in_digest(item(notice=facts(page=page)))), replace(ENDED, key="digest-whole")
    assert tuple(retraction.pending(state, [closed])) == replaces
    assert retraction.without_settled_ids(state, closed).replaces == replaces


def test_an_incident_ends_with_its_latest_recovery() -> None:
    alerts = [ENDED, replace(ENDED, replaces=("o",), at_wall=90)]
    assert retraction.replaced(alerts) == {"n", "o"}
    assert retraction.command(ledger(item(), item("o")), alerts, instant(0)).ended_wall == ((1, 100),)


def test_a_command_has_at_most_500_ids() -> None:
    ids = tuple(map(str, range(501)))
    assert retraction.command(ledger(), [record(replaces=ids)], instant(0)).ids == ids[:500]


SETTLED = {
    "retracted": (ledger(RETRACTED), ENDED, True),
    "pruned": (ledger(), ENDED, True),
    "not yet retracted": (ledger(item()), ENDED, False),
    "sent with the recovery": (ledger(attempted(100)), ENDED, False),
    "sent later": (ledger(attempted(101)), ENDED, True),
    "sent later in a digest": (ledger(*in_digest(attempted(101))), ENDED, True),
    "perhaps sent later": (ledger(attempted(101, Outcome.AMBIGUOUS)), ENDED, True),
    "rejected later": (ledger(attempted(101, Outcome.REJECTED)), ENDED, False),
    "begun before the recovery": (ledger(attempted(101, took_s=2)), ENDED, False),
    "known to be earlier": (ledger(attempted(101)), replace(ENDED, may_cross=False), False),
    "the recovery is still due": (ledger(attempted(101)), replace(ENDED, subjects=("web",)), False),
}


@pytest.mark.parametrize(("state", "alert", "is_settled"), SETTLED.values(), ids=SETTLED)
def test_an_id_is_kept_while_it_needs_a_retraction(
    state: State, alert: UnconfirmedAlert, *, is_settled: bool
) -> None:
    assert retraction.without_settled_ids(state, alert) == replace(
        alert, replaces=() if is_settled else ("n",)
    )


@pytest.mark.parametrize(
    ("state", "alert", "is_needed"),
    [
        (ledger(item()), ENDED, True),
        (ledger(*in_digest(item())), ENDED, True),
        (ledger(RETRACTED), ENDED, True),
        (ledger(UNSENT), ENDED, False),
        (ledger(attempted(101)), ENDED, False),
        (ledger(item()), replace(ENDED, may_cross=False), False),
    ],
)
def test_a_recovery_is_repeated_if_a_retracted_alert_may_have_followed_it(
    state: State, alert: UnconfirmedAlert, *, is_needed: bool
) -> None:
    assert bool(retraction.second_recovery(state, alert)) is is_needed


def test_a_second_recovery_names_all_subjects_in_the_same_thread() -> None:
    """Its id is fixed, because peers of different releases must agree on it."""
    state, both = ledger(item(), item("o", incident=2, service="db", stage=Stage.PENDING)), ("web", "db")
    again = retraction.second_recovery(state, replace(ENDED, replaces=("n", "o"), maybe_delivered=("chat",)))
    assert again == record(id="m-again-a298439d", key=ENDED.thread, subjects=both, ending=both)
    assert again.kind is RecordKind.SECOND_RECOVERY
    assert ENDED.kind is RecordKind.ORDINARY


@pytest.mark.parametrize(
    ("change", "is_listed"),
    [
        ({}, True),
        ({"settled_wall": 95}, False),
        ({"settled_wall": 0, "stage": Stage.CLAIMED}, True),
        ({"attempt": 0}, False),
        ({"channel": "mail"}, False),
        ({"notice": facts(group="other")}, False),
        ({"notice": facts()}, False),
    ],
)
def test_a_recent_message_of_the_group_may_list_the_alert_again(
    change: dict[str, Any], *, is_listed: bool
) -> None:
    own = item(notice=facts(group="shop"))
    later = replace(own, id="o", attempt=1, settled_wall=96)
    assert retraction.is_listed_again(ledger(own, replace(later, **change)), ENDED) is is_listed


@pytest.mark.parametrize(
    ("key", "page", "is_opened"),
    [("digest-1", "digest-1", True), ("digest-1", "digest-2", False), ("incident-1", "incident-1", False)],
)
def test_a_recent_message_may_open_a_shared_page_again(key: str, page: str, *, is_opened: bool) -> None:
    later = item("o", notice=facts(page=page), attempt=1, settled_wall=96)
    assert retraction.is_opened_again(ledger(later), replace(ENDED, key=key)) is is_opened


@pytest.mark.parametrize(
    ("first", "waits"),
    [({}, True), ({"replaces": ()}, False), ({"key": "digest-2"}, False), ({"taken_by": "mail"}, False)],
)
def test_a_second_closing_of_a_shared_page_waits_for_the_retraction(first: dict, *, waits: bool) -> None:
    again = record(id="m-again-1", key="digest-1")
    closed = record(**{"key": "digest-1", "replaces": ("n",)} | first)
    assert retraction.waiting([closed, again]) == ({again.id} if waits else set())


@pytest.mark.parametrize(
    ("state", "being_sent", "retracted"),
    [
        (ledger(CLAIMED), {("web", "chat")}, set()),
        (ledger(*in_digest(CLAIMED)), {("web", "chat")}, set()),
        (ledger(replace(CLAIMED, kind=NoticeKind.RESOLVED)), set(), set()),
        (ledger(RETRACTED), set(), {("web", "chat")}),
    ],
)
def test_claimed_and_retracted_alerts_are_named_by_service_and_channel(
    state: State, being_sent: set[Any], retracted: set[Any]
) -> None:
    assert retraction.being_sent(state) == being_sent
    assert retraction.retracted(state, ["n", "pruned"]) == retracted


@pytest.mark.parametrize(
    ("state", "is_crossed"),
    [
        (ledger(attempted(99)), True),
        (ledger(*in_digest(attempted(99))), True),
        (ledger(item("known"), item("other", channel="mail"), CLAIMED), True),
        (ledger(attempted(101)), False),
        (ledger(UNSENT), False),
        (ledger(RETRACTED), False),
        (ledger(item(), closed_wall=50), False),
    ],
)
def test_a_recovery_crosses_the_earlier_alerts_of_an_open_incident(state: State, *, is_crossed: bool) -> None:
    found = retraction.crossed(state, {("web", "chat"): 100}, {"known"})
    assert found == ({("chat", 100): ["n"]} if is_crossed else {})


def test_the_kind_of_a_record_is_in_the_id_that_older_peers_read() -> None:
    closed = retraction.of_closed_page(ENDED, "digest-1", ["n"])
    assert (closed.id, closed.kind) == ("m-joined", RecordKind.CLOSED_PAGE)
    assert retraction.pending(ledger(item()), [closed]) == {"n": 0.0}
    assert record(id="m-joined-again-1").kind is RecordKind.SECOND_RECOVERY
