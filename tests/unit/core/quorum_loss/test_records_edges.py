"""What each event does to the records of one peer."""

from __future__ import annotations

from itertools import count

import pytest
from msgspec.structs import replace
from support.core.records import incident, record

from watchtower.core.model import Incident
from watchtower.core.quorum_loss.records import FINISHED_KEPT, AlertRecords
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert

POSTED = "alert/Disk/1"
WAITING = record(taken_by="")
IN_DOUBT = record(taken_by="", maybe_delivered=("chat",), attempts={"a": 1})


def known(*alerts: UnconfirmedAlert) -> AlertRecords:
    return AlertRecords("a", map(str, count()).__next__, alerts)


def message(alert: UnconfirmedAlert, content: Content = Content.DOWN, **fields) -> Outgoing:
    usual = Outgoing(id="m", content=content, channels=("chat", "mail"), alerts=(alert,), subjects=("web",))
    return replace(usual, **fields)


def begun(outgoing: Outgoing) -> AlertRecords:
    records = known(*outgoing.alerts)
    records.begin(outgoing)
    records.record_attempt(outgoing, "chat")
    return records


def stored(records: AlertRecords) -> list[UnconfirmedAlert]:
    assert records.illegal_move == ""
    return list(records)


def test_an_alert_is_in_doubt_on_each_channel_that_is_tried() -> None:
    outgoing = message(replace(WAITING, attempts={"a": 2, "b": 1}))
    records = begun(outgoing)
    records.record_attempt(outgoing, "mail")
    assert stored(records) == [replace(WAITING, attempts={"a": 3, "b": 1}, maybe_delivered=("chat", "mail"))]
    assert (records.in_flight, records.is_sending("chat"), records.is_sending("mail")) == ({"m"}, True, False)


@pytest.mark.parametrize(("before", "now"), [((), ()), (("chat",), ()), ((), ("chat",))])
def test_a_refusal_clears_only_the_doubt_about_that_attempt(before, now) -> None:
    outgoing = message(replace(WAITING, maybe_delivered=before))
    records = begun(outgoing)
    records.record_failure(outgoing, now)
    assert stored(records) == [replace(IN_DOUBT, maybe_delivered=before + now)]
    assert (len(records.shared), records.in_flight) == (len(before + now), set())


def test_an_accepted_alert_is_dated_anew_and_leaves_a_copy_where_it_is_in_doubt() -> None:
    records = begun(message(WAITING))
    records.record_acceptance(message(WAITING), "mail", ("chat", "mail"), 120)
    accepted = record(taken_by="mail", at_wall=120, attempts={"a": 1})
    assert stored(records) == [accepted, replace(accepted, id="m-chat", copy_of="m", taken_by="chat")]


@pytest.mark.parametrize(("rest", "at_wall"), [((), 120), (("db",), 100)])
def test_only_the_last_recovery_dates_a_record(rest, at_wall) -> None:
    outgoing = message(record(subjects=("web", *rest)), Content.RESOLVED)
    records = begun(outgoing)
    records.record_acceptance(outgoing, "chat", (), 120)
    assert stored(records) == [record(subjects=rest, at_wall=at_wall)]


@pytest.mark.parametrize("is_apart", [True, False])
def test_the_new_alerts_in_the_recovery_of_a_group_get_a_record_for_each_kind(is_apart) -> None:
    outgoing = message(record(), Content.RESOLVED, news=(POSTED, "db"), is_apart=is_apart)
    records = begun(outgoing)
    records.record_acceptance(outgoing, "chat", (), 120)
    news = [
        record(id="0", subjects=("db",), at_wall=120, may_cross=False),
        record(id="1", subjects=(POSTED,), at_wall=120, may_cross=False, has_posted=True),
    ]
    assert stored(records)[1:] == news * is_apart


def listing(*subjects: str, content: Content = Content.DOWN, **fields) -> Outgoing:
    return message(record(channel="mail"), content, rest=tuple(map(incident_of, subjects)), **fields)


def incident_of(subject: str, closed_wall: float = 0.0) -> Incident:
    return replace(incident(), service=subject, closed_wall=closed_wall)


def test_listed_alerts_get_a_copy_for_each_kind() -> None:
    records = known()
    records.record_listing(listing("db", POSTED, "web"), "chat", 120)
    copy = record(channel="mail", taken_by="chat", copy_of="m", at_wall=120, may_cross=False)
    assert stored(records) == [
        replace(copy, id="0", subjects=("db", "web")),
        replace(copy, id="1", subjects=(POSTED,), has_posted=True),
    ]


@pytest.mark.parametrize(
    ("fields", "left"),
    [
        ({"copy_of": "x"}, ("web",)),
        ({}, ("web", "db")),
        ({"copy_of": "x", "taken_by": "mail"}, ("web", "db")),
    ],
)
def test_a_listing_replaces_only_the_copies_on_its_channel(fields, left) -> None:
    records = known(record(subjects=("web", "db"), **fields))
    records.record_listing(listing("db"), "chat", 120)
    assert [alert.subjects for alert in stored(records)] == [left, ("db",)]


@pytest.mark.parametrize(
    ("content", "news", "listed"),
    [(Content.DOWN, (), ("db",)), (Content.RESOLVED, ("db",), ()), (Content.MISSED, (), ("web", "db")),
     (Content.FEED, (), ())],
)  # fmt: skip
def test_what_a_message_only_lists(content, news, listed) -> None:
    incidents = incident_of("web"), incident_of("wiki", closed_wall=110)
    assert listing("db", content=content, news=news, incidents=incidents).listed == listed


@pytest.mark.parametrize(
    "report",
    [
        lambda records, outgoing: records.record_attempt(outgoing, "chat"),
        lambda records, outgoing: records.record_failure(outgoing, ("chat",)),
        lambda records, outgoing: records.record_acceptance(outgoing, "chat", (), 120),
    ],
    ids=["tried", "failed", "accepted"],
)
def test_a_result_without_a_record_is_kept_and_raises_nothing(report) -> None:
    records = known()
    report(records, message(WAITING))
    assert [alert.id for alert in records.shared] == ["m"]


def test_a_dropped_alert_does_not_reopen_a_copy_that_has_ended() -> None:
    copy = record(id="m-chat", copy_of="m", subjects=())
    records = known(IN_DOUBT, copy)
    records.drop(IN_DOUBT)
    assert stored(records) == [copy]


@pytest.mark.parametrize(
    ("change", "event"),
    [
        (lambda records: records.drop(record()), "ALERT_DROPPED"),
        (lambda records: records.note_retracted(record(subjects=())), "RETRACTED"),
    ],
)
def test_an_illegal_move_is_made_and_remembered(change, event) -> None:
    records = known(record())
    change(records)
    records.inherit(record(id="next"))
    assert records.illegal_move == f"{event} took web from OPEN to DONE"
    assert records.unresolved == [record(id="next")]


def test_a_released_subject_is_not_inherited_again() -> None:
    records = known(record())
    records.release(record(), ["web"])
    records.inherit(record())
    assert stored(records) == [record(subjects=())]


def test_only_the_oldest_finished_records_are_pruned() -> None:
    finished = [record(id=str(number), subjects=()) for number in range(FINISHED_KEPT + 1)]
    records = known(record(), *finished)
    records.prune()
    assert stored(records) == [record(), *finished[1:]]


def test_an_old_record_that_has_just_ended_is_not_pruned() -> None:
    finished = [record(id=str(number), subjects=()) for number in range(FINISHED_KEPT)]
    records = known(just_ended := record(subjects=(), at_wall=200), *finished)
    records.prune()
    assert stored(records) == [just_ended, *finished[1:]]


def test_an_alert_that_its_sender_has_dropped_is_forgotten_unless_it_is_in_flight() -> None:
    records = begun(message(WAITING))
    records.learn([replace(IN_DOUBT, id="other")])
    records.learn_dropped(frozenset(("m", "other")))
    assert stored(records) == [IN_DOUBT]


@pytest.mark.parametrize(
    ("mine", "theirs", "owed"),
    [
        ([record()], IN_DOUBT, {"m": "chat"}),
        ([record()], record(), {"m": "chat"}),
        ([record()], record(taken_by="mail"), {"m": "chat", "m-mail": "mail"}),
        ([record(taken_by="mail")], record(), {"m": "chat", "m-mail": "mail"}),
        (
            [record(), record(id="m-mail", taken_by="mail", subjects=())],
            record(taken_by="mail"),
            {"m": "chat"},
        ),
        ([IN_DOUBT], record(taken_by="mail", attempts={"b": 1}), {"m": "mail", "m-chat": "chat"}),
        ([IN_DOUBT], record(taken_by="mail", attempts={"a": 1}), {"m": "mail"}),
        ([IN_DOUBT], record(attempts={"b": 1}), {"m": "chat"}),
        ([IN_DOUBT], replace(IN_DOUBT, attempts={"b": 1}), {}),
    ],
)
def test_after_a_merge_each_channel_that_may_have_the_alert_is_owed_one_recovery(mine, theirs, owed) -> None:
    records = known(*mine)
    records.learn([theirs])
    assert ({alert.id: alert.taken_by for alert in records.unresolved}, records.illegal_move) == (owed, "")
