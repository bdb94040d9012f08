"""Alarms: each failure of alerting raises one, and normal operation does not."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace
from support.web.world import NOW, World, world

from watchtower.core.model import (
    Attempt,
    ChannelRow,
    Drill,
    Muted,
    MuteReason,
    NoticeKind,
    Outcome,
    Severity,
    Silence,
    SilenceKind,
    Stage,
    State,
    drilled,
    proven,
)
from watchtower.web.api.events import state_changes
from watchtower.web.api.notifications import channel_docs, drill_doc, notification_detail, notification_docs
from watchtower.web.api.status import SHOWN_MAX, alarms, status_doc
from watchtower.web.metrics.exposition import exposition
from watchtower.web.metrics.families import ALERTS
from watchtower.web.pages.overview import muted_summary

DEAD = (Attempt(number=1, peer="b", outcome=Outcome.DEAD, detail="404 no_service", at_wall=NOW),)


def _desk() -> World:
    made = world()
    made.open("shop", 17)
    return made


def _said(made: World) -> list[tuple[str, str]]:
    return [(alarm.kind, alarm.text) for alarm in alarms(made.snap)]


def _state(made: World, **changes: Any) -> State:
    made.turn(state=replace(made.snap.state, **changes))
    return made.snap.state


def test_normal_operation_raises_no_alarm() -> None:
    made = _desk()
    made.notify(17)
    made.notify(17, Stage.PENDING, "mail", created_wall=NOW)
    _state(made, channels={"chat": ChannelRow(retry_at_wall=NOW + 60)})
    assert _said(made) == []


def test_an_undelivered_alert_is_an_alarm_while_its_incident_is_open() -> None:
    made = _desk()
    made.notify(17, Stage.DEAD, attempts=DEAD)
    assert _said(made) == [
        ("undelivered", "The alert #17 Shop was not delivered to chat (firing): 404 no_service.")
    ]
    assert 'watchtower_notifications_undelivered{channel="chat"} 1' in exposition(ALERTS, made.snap)
    item = next(iter(made.snap.state.notifications.values()))
    said = replace(item.notice, instead_of="chat")
    other = replace(item, id="other", channel="mail", notice=said, stage=Stage.PENDING, created_wall=NOW)
    _state(made, notifications={item.id: item, "other": other})
    assert [kind for kind, _ in _said(made)] == ["undelivered"]
    _state(made, notifications={item.id: item, "other": replace(other, stage=Stage.DELIVERED)})
    assert _said(made) == []
    many = {str(number): replace(item, id=str(number), kind=NoticeKind.ESCALATION) for number in range(9)}
    _state(made, notifications=many)
    said_of_many = _said(made)
    assert len(said_of_many) == SHOWN_MAX + 1
    assert said_of_many[-1][1] == "4 more could not be delivered; see the notifications."
    made.close(17)
    assert _said(made) == []


def test_an_alert_that_waits_for_a_broken_channel_is_an_alarm() -> None:
    made = _desk()
    made.notify(17, Stage.PENDING, attempts=DEAD, failures=1, created_wall=NOW)
    assert _said(made) == []
    _state(made, channels={"chat": ChannelRow(trouble="404 no_service", trouble_wall=NOW)})
    assert ("undelivered", "The alert #17 Shop was not delivered to chat (firing): 404 no_service.") in _said(
        made
    )


def test_a_dead_digest_is_an_alarm_for_every_member() -> None:
    made = _desk()
    made.notify(17, Stage.DIGESTED, digest="d")
    member = next(iter(made.snap.state.notifications.values()))
    digest = replace(
        member,
        id="d",
        incident=0,
        kind=NoticeKind.DIGEST,
        stage=Stage.DEAD,
        digest="",
        members=(member.id,),
        attempts=DEAD,
    )
    _state(made, notifications={member.id: member, "d": digest})
    assert [kind for kind, _ in _said(made)] == ["undelivered"]
    detail = notification_detail(made.snap, "d")
    assert detail is not None
    assert (detail.title, [one.id for one in detail.told]) == ("1 alert", [member.id])
    _state(made, notifications={member.id: member, "d": replace(digest, stage=Stage.DELIVERED)})
    assert _said(made) == []


def test_a_late_notification_is_an_alarm() -> None:
    made = _desk()
    made.notify(17, Stage.PENDING, created_wall=NOW - 360)
    made.notify(17, Stage.PENDING, created_wall=NOW)
    made.notify(17, Stage.PENDING, "mail", created_wall=NOW - 9000, kind=NoticeKind.TEST)
    ((kind, text),) = _said(made)
    assert kind == "waiting"
    assert text == "2 notifications are waiting for chat, the oldest for 6 min 8 s: Shop."


def test_a_failing_critical_alert_without_fallback_is_an_alarm_after_a_minute() -> None:
    made = _desk()
    made.notify(17, Stage.PENDING, created_wall=NOW - 54, failures=2)
    made.snap = replace(made.snap, now=replace(made.snap.now, wall=NOW))
    assert _said(made) == []
    made.snap = replace(made.snap, now=replace(made.snap.now, wall=NOW + 2))
    assert _said(made) == [("waiting", "1 notification is waiting for chat, the oldest for 56 s: Shop.")]
    assert 'watchtower_notifications_undelivered{channel="chat"} 1' in exposition(ALERTS, made.snap)
    (item,) = made.snap.state.notifications.values()
    mild = replace(item, notice=replace(item.notice, severity=Severity.WARNING))
    _state(made, notifications={item.id: mild})
    made.snap = replace(made.snap, now=replace(made.snap.now, wall=NOW + 2))
    assert _said(made) == []
    assert 'watchtower_notifications_undelivered{channel="chat"} 0' in exposition(ALERTS, made.snap)


def test_failing_channels_are_alarms() -> None:
    made = _desk()
    sick = ChannelRow(trouble="550 no such user", trouble_wall=NOW)
    _state(made, channels={"mail": sick, "gone": sick})
    assert _said(made) == [("channel", "Channel mail does not work: 550 no such user.")]
    _state(made, channels={"mail": sick, "chat": sick})
    assert [kind for kind, _ in _said(made)] == ["silent", "channel", "channel"]
    assert [doc.trouble for doc in channel_docs(made.snap)] == ["550 no such user"] * 2
    made.turn(settings=replace(made.snap.settings, channels={}))
    assert _said(made) == [("silent", "No channel is configured: no alert can be delivered.")]


def test_a_channel_with_an_open_incident_or_a_full_hour_is_not_idle() -> None:
    made = _desk()
    made.open("channel/mail", 18)
    hour = int(made.snap.now.wall // 3600)
    _state(made, channels={"chat": ChannelRow(hour=hour, hour_sent=10_000)})
    docs = {doc.name: doc for doc in channel_docs(made.snap)}
    assert (docs["mail"].incident, docs["mail"].full_until, docs["chat"].incident) == (18, None, None)
    assert docs["chat"].full_until is None
    assert docs["chat"].slowed_until is not None
    assert docs["chat"].slowed_until.timestamp() == (hour + 1) * 3600
    chat = made.snap.settings.channels["chat"]
    hard = replace(chat, rate=replace(chat.rate, is_hard=True))
    made.turn(settings=replace(made.snap.settings, channels={"chat": hard}))
    (doc,) = channel_docs(made.snap)
    assert (doc.full_until, doc.slowed_until) == (docs["chat"].slowed_until, None)


def test_an_unconfirmed_drill_is_an_alarm() -> None:
    made = _desk()
    drill = drilled(Drill(), "chat", "ops-lead", NOW - 899, is_planned=False)
    _state(made, drill=drill)
    made.snap = replace(made.snap, now=replace(made.snap.now, wall=NOW))
    assert _said(made) == []
    made.snap = replace(made.snap, now=replace(made.snap.now, wall=NOW + 2))
    ((kind, text),) = _said(made)
    assert (kind, text.endswith("on chat was not confirmed.")) == ("drill", True)
    assert drill_doc(made.snap).state == "missed"
    again = drilled(drill, "chat", "ops-lead", NOW + 1, is_planned=False)
    _state(made, drill=again)
    assert [kind for kind, _ in _said(made)] == ["drill"], "the one before is still missed"
    assert drill_doc(made.snap).state == "waiting", "the new one is only on its way"
    _state(made, drill=proven(again, "chat", NOW))
    assert _said(made) == []


def test_a_waiting_notification_shows_the_reason() -> None:
    made = _desk()
    made.notify(17, Stage.PENDING)
    made.notify(17, Stage.PENDING, kind=NoticeKind.REMINDER)
    made.notify(17, Stage.CLAIMED, "mail", owner="c")
    _state(made, channels={"chat": ChannelRow(retry_at_wall=NOW + 600)})
    first, second, third = notification_docs(made.snap, made.snap.state.notifications.values())
    assert first.waits == "the channel asked to wait"
    assert first.waits_until is not None
    assert first.waits_until.timestamp() == NOW + 600
    assert second.waits == "an older notification about the same subject goes first"
    assert third.waits == "peer c is sending it"


def test_silences_channels_and_drills_cause_events() -> None:
    made = _desk()
    before = made.snap.state
    silence = Silence(
        id="s1",
        kind=SilenceKind.SILENCE,
        matchers=(),
        author="Jane",
        reason="deploying",
        starts_wall=NOW,
        ends_wall=NOW + 60,
        created_wall=NOW,
    )
    drill = Drill(channel="chat", by="ops-lead", started_wall=NOW)
    trouble = {"chat": ChannelRow(trouble="404")}
    after = replace(before, channels=trouble, drill=drill, silences={"s1": silence})
    changes = state_changes(before, after)
    assert [event.kind for event in changes] == ["silence", "channel", "drill"]
    assert changes[0].data["change"] == "set"
    ended = replace(
        after,
        silences={"s1": replace(silence, ends_wall=NOW + 1)},
        drill=replace(drill, arrived_wall=NOW + 1),
        channels={"chat": replace(trouble["chat"], hour_sent=1)},
    )
    changes = state_changes(after, ended)
    assert [event.kind for event in changes] == ["silence", "drill"]
    assert (changes[0].data["change"], changes[1].data["arrived"]) == ("ended", True)
    assert [event.data["change"] for event in state_changes(ended, replace(ended, silences={}))] == [
        "forgotten"
    ]


def test_the_overview_counts_muted_incidents() -> None:
    made = _desk()
    assert muted_summary(status_doc(made.snap)) == ""
    made.open("orders-db", 18)
    why = Muted(why=MuteReason.SUPPRESSED, text="caused by orders-db (#18)", root=18)
    incidents = made.snap.state.incidents
    _state(made, incidents={**incidents, 17: replace(incidents[17], muted=why)})
    assert (
        muted_summary(status_doc(made.snap))
        == "1 of 2 open incidents is muted: 1 caused by another incident."
    )
    assert 'watchtower_incidents_withheld{why="suppressed"} 1' in exposition(ALERTS, made.snap)
