"""Where an unconfirmed alert goes, what a channel has received, and how two peers' records merge."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, instant, settings, view
from support.core.records import record

from watchtower.core.alerting.context import Context
from watchtower.core.model import (
    State,
)
from watchtower.core.quorum_loss import unconfirmed
from watchtower.core.quorum_loss.unconfirmed import SentAlerts
from watchtower.core.records.oncall import Rotation, Swap
from watchtower.core.settings import WithoutQuorum
from watchtower.core.status import (
    Content,
    Outgoing,
)

FALLBACKS = {"switch": "", "chat": "mail", "mail": "chat", "pager": "duty", "ann": "", "bob": ""}
CHAT, MAIL, PAGER = ("web", "chat"), ("web", "mail"), ("web", "pager")
BOTH = "web", "db"


def context(primary: str = "chat", fallbacks: dict[str, str] = FALLBACKS) -> Context:
    """A swap has put bob on call in ann's rotation, duty."""
    config = settings(
        channels=fallbacks,
        rotations={"duty": Rotation(people=("ann",), weekday=None, minute=0, timezone="UTC")},
    )
    channels = {
        name: replace(one, dead_mans_switch=name == "switch") for name, one in config.channels.items()
    }
    cluster = replace(config.cluster, without_quorum=WithoutQuorum(notify=primary))
    swap = Swap(id="1", rotation="duty", person="bob", starts_wall=WALL, ends_wall=WALL + 60)
    return Context(
        State(swaps=(swap,)), replace(config, channels=channels, cluster=cluster), view(), instant(0)
    )


@pytest.mark.parametrize(
    ("named", "primary"), [("mail", "mail"), ("duty", "bob"), ("switch", "chat"), ("", "chat")]
)
def test_the_primary_channel_is_one_that_people_read(named: str, primary: str) -> None:
    assert unconfirmed.primary_channel(context(named)) == primary
    assert unconfirmed.primary_channel(context(named, {"switch": ""})) == ""


@pytest.mark.parametrize(
    ("channel", "chain"),
    [
        ("mail", "mail chat"),
        ("pager", "pager bob"),
        ("chat", "chat mail pager ann bob"),
        ("removed", "chat mail pager ann bob"),
    ],
)
def test_only_the_primary_channel_falls_back_to_any_other(channel: str, chain: str) -> None:
    assert unconfirmed.fallback_chain(context(), channel) == tuple(chain.split())


def test_at_most_five_other_channels_are_tried() -> None:
    assert unconfirmed.fallback_chain(context("a", dict.fromkeys("abcdefg", "")), "a") == tuple("abcdef")


RECEIVED = {
    "accepted": (record(), {CHAT: 0}, set()),
    "by its fallback": (record(taken_by="mail"), {CHAT: 0, MAIL: 0}, set()),
    "an escalation": (record(taken_by="mail", step=2), {CHAT: 2, MAIL: 0}, set()),
    "as a last resort": (record(channel="pager"), {CHAT: 0}, {PAGER}),
    "not accepted": (record(taken_by=""), {}, set()),
    "resolved": (record(subjects=()), {}, set()),
    "perhaps resolved": (record(ending=("web",)), {}, set()),
    "a copy": (record(copy_of="other"), {}, set()),
    "from before an absence": (record(id="old"), {}, set()),
}


@pytest.mark.parametrize("case", RECEIVED)
def test_what_a_channel_has_received(case: str) -> None:
    alert, steps, forwarded = RECEIVED[case]
    sent = SentAlerts(context(), [alert], frozenset({"old"}), {})
    assert (sent.steps, sent.forwarded) == (steps, forwarded)


def test_the_first_time_and_the_highest_step_count() -> None:
    alerts = [record(copy_of="other", taken_by="pager"), record(step=2, at_wall=90), record(step=1)]
    sent = SentAlerts(context(), [record(id="old", step=3), *alerts], frozenset({"old"}), {})
    assert (sent.steps, sent.first_wall) == ({CHAT: 2}, {"web": 90})


def test_only_subjects_of_the_alert_are_ending() -> None:
    alert = unconfirmed.with_ending(record(subjects=BOTH, ending=("db",)), ["web", "other"])
    assert alert.ending == BOTH
    assert unconfirmed.without(alert, ["db"]) == record(ending=("web",))
    assert unconfirmed.without(alert, []) is alert


def test_a_copy_is_a_record_of_its_own_in_the_same_thread() -> None:
    copy = unconfirmed.copy_for(record(maybe_delivered=("mail",)), "mail")
    assert copy == record(id="m-mail", copy_of="m", taken_by="mail")
    assert copy.thread == record().thread


def test_an_alert_goes_where_it_is_routed() -> None:
    alerts = (record(channel="ann", taken_by=""),)
    expected = Outgoing(id="m", content=Content.DOWN, channels=("ann",), alerts=alerts, subjects=("web",))
    assert unconfirmed.message_about(context(), Content.DOWN, alerts, ("web",)) == expected


def test_a_recovery_goes_where_its_alerts_were_accepted() -> None:
    """Its id is fixed, because peers of different releases must agree on it."""
    alerts = record(taken_by="ann"), record(id="o", taken_by="ann", maybe_delivered=("ann",))
    end = unconfirmed.message_about(context(), Content.RESOLVED, alerts, ("web",))
    assert (end.id, end.channels) == ("da06cc9136c0ebb0", ("ann",))


@pytest.mark.parametrize(
    ("mine", "theirs", "attempts", "channels"),
    [
        ({"a": 1}, {"a": 1}, {"a": 1}, ("chat",)),
        ({"a": 2}, {"a": 1}, {"a": 2}, ("chat",)),
        ({"a": 1}, {"b": 1}, {"a": 1}, ("chat",)),
        ({}, {"a": 1}, {}, ("chat",)),
        ({"a": 1}, {"a": 2}, {"a": 2}, ("chat", "mail")),
        ({"a": 1}, {"a": 1, "b": 1}, {"a": 1, "b": 1}, ("chat", "mail")),
    ],
)
def test_an_undelivered_record_yields_only_to_one_that_knows_more(
    mine: dict[str, int], theirs: dict[str, int], attempts: dict[str, int], channels: tuple[str, ...]
) -> None:
    own = record(taken_by="", attempts=mine, maybe_delivered=("chat",))
    other = record(taken_by="", attempts=theirs, maybe_delivered=("mail",))
    assert unconfirmed.merged(own, other) == replace(own, attempts=attempts, maybe_delivered=channels)


ENDING = record(ending=("web",), maybe_delivered=("chat",))
MERGED = {
    "one knows of the delivery": (record(), record(taken_by="", maybe_delivered=("mail",)), record()),
    "one knows of a recovery": (record(subjects=BOTH), record(at_wall=110), record(at_wall=110)),
    "one has begun a recovery": (record(), ENDING, ENDING),
    "an attempt before the recovery": (
        record(attempts={"a": 1}),
        record(subjects=(), attempts={"a": 2}),
        record(subjects=(), attempts={"a": 2}),
    ),
    "an attempt that may follow the recovery": (
        record(attempts={"b": 1}),
        record(subjects=(), attempts={"a": 1}),
        replace(ENDING, attempts={"a": 1, "b": 1}),
    ),
    "attempts without a recovery": (
        record(attempts={"b": 1}),
        record(attempts={"a": 1}),
        record(attempts={"a": 1, "b": 1}),
    ),
}


@pytest.mark.parametrize("case", MERGED)
def test_both_peers_merge_a_delivered_alert_alike(case: str) -> None:
    one, other, expected = MERGED[case]
    assert unconfirmed.merged(one, other) == unconfirmed.merged(other, one) == expected


def test_a_recovery_that_this_peer_has_finished_is_not_uncertain_again() -> None:
    begun = record(subjects=BOTH, ending=("db",), maybe_delivered=("chat",))
    assert unconfirmed.merged(record(), begun) == record()
