"""Reminders and escalation steps: when they are due, who gets them, and what stops or prunes them."""

from __future__ import annotations

from datetime import date
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, peer_services, service, settings, view

from watchtower.core import commands as c
from watchtower.core.alerting import assignment
from watchtower.core.alerting.context import Context
from watchtower.core.alerting.reminders import usual_times
from watchtower.core.alerting.routing import Recipient
from watchtower.core.alerting.wanted import channels_to_update
from watchtower.core.model import Acknowledgement, Level, Notice, NoticeKind, Notification, Outcome, Stage
from watchtower.core.records.oncall import Rotation
from watchtower.core.schema.hours import Hours
from watchtower.core.schema.routes import Route
from watchtower.core.settings import Alerting, EscalationStep, Settings

MINUTE_S, HOUR_S = 60.0, 3_600.0
CHANNELS = {"chat": "", "pager": "", "boss": ""}
ONCALL = (
    EscalationStep(after_s=0.0, notify=("chat",)),
    EscalationStep(after_s=600.0, notify=("pager",)),
    EscalationStep(after_s=1200.0, notify=("pager", "boss")),
)
OPENED_S = 100.0
FOLLOW_UPS = (NoticeKind.REMINDER, NoticeKind.ESCALATION)


def config(*routes: Route, repeat_s: float = 14_400.0, **fields: Any) -> Settings:
    """One service with routes."""
    return settings(
        service("web"),
        *peer_services(),
        channels=CHANNELS,
        routes=routes,
        escalations={"oncall": ONCALL},
        alerting=Alerting(repeat_s=repeat_s),
        **fields,
    )


class Story:
    """An incident of `web` that was announced at OPENED_S, and its later notifications."""

    def __init__(self, given_settings: Settings) -> None:
        self.settings = given_settings
        self.book = Book()
        self.book.fails()
        self.number = 0
        self.at(OPENED_S)
        self.number = self.book.state.last_incident

    def at(self, boot: float, *, is_delivered: bool = True) -> list[tuple[str, str, int]]:
        """The channel, kind and step of each notification made at `boot`, by default delivered 1 s later."""
        before = {item.id for item in self.items}
        commands, _ = self.book.decided(self.settings, boot)
        for command in commands:
            self.book.must("a", command)
        again, _ = self.book.decided(self.settings, boot)
        assert not [command for command in again if not isinstance(command, c.Assign)], "not idempotent"
        new = [item for item in self.items if item.id not in before]
        for item in new if is_delivered else ():
            self.deliver(item, boot + 1)
        return [(item.channel, item.kind.value, item.notice.step) for item in new]

    def gather(self, items: list[Notification]) -> Notification:
        """One digest of what waits."""
        draft = self.book.draft("chat", "*", items[0].id, NoticeKind.DIGEST)
        members = tuple(item.id for item in items)
        self.book.must("a", c.Coalesce(epoch=1, draft=draft, members=members, at_wall=WALL))
        return self.book.state.notifications[draft.id]

    def deliver(self, item: Notification, boot: float) -> None:
        """Let the channel accept it."""
        state = self.book.state
        claim = c.Claim(
            id=item.id, attempt=item.attempt, hold_ms=15_000, claim_id="x", policy_rev=state.policy_rev
        )
        self.book.must("a", claim)
        self.book.must(
            "a",
            c.Settle(id=item.id, attempt=item.attempt + 1, outcome=Outcome.ACCEPTED, at_wall=WALL + boot),
        )

    def acknowledge(self, by: str = "ops-lead") -> None:
        """Acknowledge the incident or, without a name, withdraw the acknowledgement."""
        ack = Acknowledgement(by=by, note="", at_wall=WALL) if by else None
        self.book.must("b", c.Acknowledge(incident=self.number, ack=ack, by=by or "ops-lead", at_wall=WALL))

    @property
    def items(self) -> list[Notification]:
        """All notifications of the incident."""
        return self.book.items(self.number or self.book.state.last_incident)

    def stages(self, *kinds: NoticeKind) -> list[Stage]:
        """The stages of the notifications of these kinds."""
        return [item.stage for item in self.items if item.kind in kinds]


def times(repeat_s):
    return usual_times(Recipient(channel="chat", after_s=0.0, repeat_s=repeat_s))


@pytest.mark.parametrize(
    ("repeat_s", "expected_m"),
    [
        (4 * HOUR_S, [30, 120, 360, 600]),
        (HOUR_S, [30, 90, 150, 210]),
        (30 * MINUTE_S, [30, 60, 90, 120]),
        (10 * MINUTE_S, [10, 20, 30, 40]),
        (2 * HOUR_S, [30, 120, 240, 360]),
        (24 * HOUR_S, [30, 120, 1560, 3000]),
    ],
)
def test_when_reminders_are_due(repeat_s: float, expected_m: list[int]) -> None:
    """They are due after 30 minutes, 2 hours, then every `repeat`. A shorter one applies from the start."""
    assert [times(repeat_s).at_s(number) / MINUTE_S for number in range(1, 5)] == expected_m
    for number, due_m in enumerate(expected_m, 1):
        assert times(repeat_s).count_due(due_m * MINUTE_S - 0.1) == number - 1
        assert times(repeat_s).count_due(due_m * MINUTE_S) == number


@given(elapsed_s=st.floats(0, 90 * 86_400, allow_nan=False), repeat_s=st.integers(60, 7 * 86_400).map(float))
def test_reminders_are_neither_skipped_nor_early(elapsed_s: float, repeat_s: float) -> None:
    """At any moment the latest that is due has come and the next has not; pauses are within their bounds."""
    due = times(repeat_s).count_due(elapsed_s)
    assert due == 0 or times(repeat_s).at_s(due) <= elapsed_s + 1e-6
    assert elapsed_s < times(repeat_s).at_s(due + 1) + 1e-6
    pause_s = times(repeat_s).at_s(due + 1) - (times(repeat_s).at_s(due) if due else 0.0)
    assert min(1_800.0, repeat_s) - 1e-6 <= pause_s <= repeat_s + 1e-6


def test_no_reminder_is_due_if_repeat_is_never() -> None:
    assert times(0.0).count_due(1e9) == 0
    story = Story(config(repeat_s=0.0))
    assert story.at(OPENED_S + 30 * 86_400) == []


def test_only_the_latest_reminder_is_sent() -> None:
    """After a day without an alerter, one reminder is sent instead of seven, and the next is on time."""
    story = Story(config())
    assert story.at(OPENED_S + 1_799) == []
    assert story.at(OPENED_S + 86_400) == [("chat", "reminder", 7)]
    assert story.at(OPENED_S + 86_401) == []
    assert story.at(OPENED_S + times(14_400.0).at_s(8)) == [("chat", "reminder", 8)]


def test_an_alerter_whose_clock_is_behind_repeats_none() -> None:
    """The next alerter's clock is ten seconds behind; it does not repeat what its predecessor sent."""
    story = Story(config(repeat_s=600.0))
    assert story.at(OPENED_S + 1_200.5) == [("chat", "reminder", 2)]
    assert story.at(OPENED_S + 1_190.5) == []
    assert story.at(OPENED_S + 1_800) == [("chat", "reminder", 3)]


@pytest.mark.slow
def test_a_month_of_reminders_does_not_grow_the_ledger() -> None:
    """With a reminder every ten minutes for three days, only the alert and the latest one are kept."""
    story = Story(config(repeat_s=600.0))
    for number in range(1, 433):
        assert story.at(OPENED_S + number * 600) == [("chat", "reminder", number)]
        assert len(story.items) <= 2
    assert [(item.kind, item.notice.step) for item in story.items] == [
        (NoticeKind.FIRING, 0),
        (NoticeKind.REMINDER, 432),
    ]


def test_what_proves_that_a_channel_was_notified_is_not_pruned() -> None:
    """After a handover, a channel that got no alert is reminded; it must get the recovery."""
    minute = int((WALL + OPENED_S) % 86_400 // MINUTE_S) + 5
    duty = Rotation(
        people=("boss", "pager"), weekday=0, minute=minute, timezone="UTC", start=date(1970, 1, 12)
    )
    story = Story(config(Route(notify=("duty",)), repeat_s=600.0, rotations={"duty": duty}))
    for number in range(1, 4):
        assert story.at(OPENED_S + number * 600) == [("boss", "reminder", number)]
    story.at(OPENED_S + 4 * 600, is_delivered=False)
    story.acknowledge()
    story.at(OPENED_S + 4 * 600 + 1)
    assert story.stages(NoticeKind.REMINDER) == [Stage.DELIVERED, Stage.DELIVERED, Stage.CANCELLED], (
        "the first is kept too"
    )
    story.book.recovers()
    story.at(OPENED_S + 5 * 600)
    assert [item.channel for item in story.items if item.kind is NoticeKind.RESOLVED] == ["pager", "boss"]


@pytest.mark.parametrize(("is_acknowledged", "sent"), [(False, [("boss", "firing", 0)]), (True, [])])
def test_a_channel_that_a_route_gains_gets_the_open_alert(is_acknowledged: bool, sent: list[Any]) -> None:
    """It does not if the incident is acknowledged."""
    story = Story(config(Route(notify=("pager",))))
    if is_acknowledged:
        story.acknowledge()
    story.settings = config(Route(notify=("pager", "boss")))
    assert story.at(OPENED_S + 60) == sent


def test_reminders_do_not_pile_up_where_nothing_arrives() -> None:
    """While one waits for its channel no other is made, nor right after it has arrived."""
    story = Story(config(repeat_s=600.0))
    assert story.at(OPENED_S + 600, is_delivered=False) == [("chat", "reminder", 1)]
    assert story.at(OPENED_S + 6_000) == []
    story.deliver(story.items[-1], OPENED_S + 6_500)
    assert story.at(OPENED_S + 6_501) == []
    assert story.at(OPENED_S + 6_600) == []
    assert story.at(OPENED_S + 7_200) == [("chat", "reminder", 12)]


def test_steps_are_sent_on_time() -> None:
    story = Story(config(Route(notify=("oncall",), repeat_s=0.0)))
    assert [item.channel for item in story.items] == ["chat"]
    assert story.at(OPENED_S + 599) == []
    assert story.at(OPENED_S + 600) == [("pager", "escalation", 1)]
    assert story.at(OPENED_S + 1_199) == []
    assert story.at(OPENED_S + 1_200) == [("pager", "escalation", 2), ("boss", "escalation", 2)]
    assert story.at(OPENED_S + 86_400) == []


def test_late_steps_are_sent_once_per_channel() -> None:
    """There was no alerter meanwhile: the pager gets only the later of its two steps."""
    story = Story(config(Route(notify=("oncall",), repeat_s=0.0)))
    assert story.at(OPENED_S + 5_000) == [("pager", "escalation", 2), ("boss", "escalation", 2)]
    assert story.at(OPENED_S + 5_001) == []


def test_a_reminder_goes_to_notified_channels_but_not_right_after_a_step() -> None:
    """After 30 minutes the chat is reminded; the pager and the boss got a step ten minutes before."""
    story = Story(config(Route(notify=("oncall",))))
    for after_s in (600, 1_200):
        assert story.at(OPENED_S + after_s)
    assert story.at(OPENED_S + 1_800) == [("chat", "reminder", 1)]
    assert story.at(OPENED_S + 7_200) == [(name, "reminder", 2) for name in ("chat", "pager", "boss")]


def test_between_two_of_its_steps_a_channel_is_reminded() -> None:
    """The pager was notified after ten minutes and will be after twenty, with reminders every four."""
    story = Story(config(Route(notify=("oncall",), repeat_s=240.0)))
    notified = {boot: story.at(OPENED_S + boot) for boot in (600, 720, 960, 1_200, 1_440)}
    assert ("pager", "escalation", 1) in notified[600]
    assert ("pager", "reminder", 3) not in notified[720], "two minutes after the step"
    assert notified[960] == [("chat", "reminder", 4), ("pager", "reminder", 4)]
    assert [made for made in notified[1_200] if made[0] == "pager"] == [("pager", "escalation", 2)]
    assert [made[0] for made in notified[1_440]] == ["chat", "pager", "boss"]


def test_a_new_repeat_interval_applies_from_the_reload_on() -> None:
    """The second reminder at ten-minute intervals must not be mistaken for the second at four hours."""
    story = Story(config(repeat_s=600.0))
    for number in (1, 2):
        assert story.at(OPENED_S + number * 600)
    story.settings = config()
    assert story.at(OPENED_S + 7_199) == []
    assert story.at(OPENED_S + 7_200) == [("chat", "reminder", 2)]
    story.settings = config(repeat_s=600.0)
    assert story.at(OPENED_S + 7_800) == [("chat", "reminder", 13)]


def test_an_acknowledgement_stops_follow_ups_until_it_is_withdrawn() -> None:
    """Pending follow-ups are withdrawn with a reason, and follow-ups resume afterwards."""
    story = Story(config(Route(notify=("oncall",), repeat_s=600.0)))
    made = story.at(OPENED_S + 600, is_delivered=False)
    assert made == [("pager", "escalation", 1), ("chat", "reminder", 1)]
    story.acknowledge()
    assert story.at(OPENED_S + 700) == []
    assert [item.dropped for item in story.items if item.kind in FOLLOW_UPS] == [
        "acknowledged by ops-lead"
    ] * 2
    assert story.stages(*FOLLOW_UPS) == [Stage.CANCELLED] * 2
    assert story.at(OPENED_S + 1_000) == []
    story.acknowledge(by="")
    assert sorted(story.at(OPENED_S + 1_001)) == [("chat", "reminder", 1), ("pager", "escalation", 1)]


def test_an_acknowledgement_in_the_last_moment_wins() -> None:
    """The ledger refuses a reminder that was decided before the acknowledgement but proposed after it."""
    story = Story(config())
    commands, _ = story.book.decided(story.settings, OPENED_S + 1_800)
    assert [type(command) for command in commands] == [c.Enqueue]
    story.acknowledge()
    assert not story.book.do("a", commands[0]).ok


def test_a_notified_channel_gets_the_worsening_unless_off_duty() -> None:
    sundays = Hours(days=(6,), from_minute=0, until_minute=0, timezone="UTC")
    for active, expected in (((), ["pager", "chat"]), ((sundays,), ["pager"])):
        story = Story(config(Route(notify=("chat",))))
        story.settings = config(Route(notify=("pager",)), Route(notify=("chat",), active=active))
        incident = story.book.state.incidents[story.number]
        now = instant(OPENED_S + 10)
        seen = view("a", OPENED_S + 10)
        scene = Context(story.book.state, story.settings, seen, now)
        assert list(channels_to_update(scene, incident, story.items)) == expected


def test_after_a_fallback_the_next_notification_goes_to_the_original_channel() -> None:
    """A fallback stands in for one message; it does not become part of the audience."""
    story = Story(config(Route(notify=("chat",))))
    draft = story.book.draft("boss", "web", "1", notice=_instead_of("chat"))
    story.book.must("a", c.Enqueue(epoch=1, incident=story.number, draft=draft, at_wall=WALL))
    scene = Context(story.book.state, story.settings, view("a", 200.0), instant(200.0))
    incident = story.book.state.incidents[story.number]
    assert channels_to_update(scene, incident, story.items) == ("chat",)


def _instead_of(channel: str) -> Notice:
    return Notice(level=Level.DOWN, reason="test", since_wall=WALL, at_wall=WALL, instead_of=channel)


def test_no_reminder_right_after_a_digest() -> None:
    """A delivered digest counts as the delivery of each member."""
    story = Story(config())
    story.at(OPENED_S)
    book = Book()
    story.book = book
    book.fails()
    for command in book.decided(story.settings, OPENED_S)[0]:
        book.must("a", command)
    digest = story.gather(book.items(1))
    due_s = OPENED_S + 30 * MINUTE_S
    story.deliver(digest, due_s - 1)
    assert story.at(due_s + 1) == []


def test_what_was_withdrawn_again_and_again_is_notified_again() -> None:
    """Even if the earlier rows are pruned, an id is never used twice."""
    story = Story(config())
    due_s = OPENED_S + 30 * MINUTE_S
    for turn in range(4):
        assert story.at(due_s + turn, is_delivered=False) == [("chat", "reminder", 1)]
        story.acknowledge()
        for command in story.book.decided(story.settings, due_s + turn)[0]:
            story.book.must("a", command)
        story.acknowledge("")


def test_no_step_is_sent_again_under_another_id() -> None:
    """Ids change when a backup is restored. That must page nobody."""
    story = Story(config(Route(notify=("oncall",), repeat_s=0.0)))
    story.at(OPENED_S + 1_200)
    story.book.state = replace(story.book.state, founded_wall=WALL + 1)
    assert story.at(OPENED_S + 1_400) == []


# Rotations

HANDOVER_S = 2_600.0
"""14:30 on the day of WALL."""


def _rotating(*steps: tuple[float, tuple[str, ...]]) -> Settings:
    """Ann hands `duty` over to Bob at HANDOVER_S."""
    duty = Rotation(people=("bob", "ann"), weekday=0, minute=870, timezone="UTC", start=date(1970, 1, 12))
    return settings(
        service("web"),
        *peer_services(),
        channels={"chat": "duty", "ann": "", "bob": ""},
        rotations={"duty": duty},
        default_alert=("oncall",),
        escalations={"oncall": tuple(EscalationStep(after_s=s, notify=names) for s, names in steps)},
    )


@pytest.mark.parametrize(("is_before", "expected"), [(True, ["chat", "pager"]), (False, ["chat"])])
def test_a_false_recovery_is_corrected_as_far_as_it_went(is_before: bool, expected: list[str]) -> None:
    """An acknowledgement that is given only after the retraction is of a new outage, and stops it at once."""
    story = Story(config(Route(notify=("oncall",))))
    assert story.at(701) == [("pager", "escalation", 1)]
    ids = tuple(item.id for item in story.items)
    if is_before:
        story.acknowledge()
    story.book.must(
        "b", c.Retract(ids=ids, at_wall=WALL + (1 if is_before else -1), ended_wall=((1, WALL - 9),))
    )
    if not is_before:
        story.acknowledge()
    assert story.at(800) == [(channel, "firing", 0) for channel in expected]
    assert story.at(9_000) == []


def test_an_escalation_goes_on_if_only_a_reminder_outlasts_a_retraction() -> None:
    """The majority has sent it after the recovery, so no new alert is due that it could be timed from."""
    steps = (EscalationStep(after_s=0.0, notify=("chat",)), EscalationStep(after_s=HOUR_S, notify=("pager",)))
    story = Story(replace(config(Route(notify=("oncall",))), escalations={"oncall": steps}))
    assert story.at(1_901) == [("chat", "reminder", 1)]
    story.book.must("b", c.Retract(ids=(story.items[0].id,), at_wall=WALL + 2_000))
    assert story.at(2_010) == []
    assert story.at(3_701) == [("pager", "escalation", 1)]


def test_an_escalation_begins_again_with_the_alert_that_corrects_a_recovery() -> None:
    """The page of a later step has outlasted the retraction, which has ended the acknowledgement."""
    story = Story(config(Route(notify=("oncall",))))
    assert story.at(701) == [("pager", "escalation", 1)]
    story.acknowledge()
    story.book.must("b", c.Retract(ids=(story.items[0].id,), at_wall=WALL + 1_499))
    assert story.at(1_500) == [("chat", "firing", 0)]
    assert story.at(2_110) == [("pager", "escalation", 1)]


def test_an_escalation_keeps_its_times_through_a_second_retraction() -> None:
    """They count from the alert that was retracted last, if a reminder has outlasted it."""
    steps = (EscalationStep(after_s=0.0, notify=("chat",)), EscalationStep(after_s=HOUR_S, notify=("pager",)))
    story = Story(replace(config(Route(notify=("oncall",))), escalations={"oncall": steps}))
    story.book.must("b", c.Retract(ids=(story.items[0].id,), at_wall=WALL + 2_999))
    assert story.at(3_000) == [("chat", "firing", 0)]
    second = story.items[-1]
    assert story.at(4_810) == [("chat", "reminder", 1)]
    story.book.must("b", c.Retract(ids=(second.id,), at_wall=WALL + 4_899))
    assert story.at(4_900) == []
    assert story.at(6_610) == [("pager", "escalation", 1)]


def test_no_step_is_repeated_after_a_retraction_of_an_alert_and_its_update() -> None:
    """The follow-ups that outlast it were timed from the alert, not from the update."""
    steps = (EscalationStep(after_s=0.0, notify=("chat",)), EscalationStep(after_s=HOUR_S, notify=("pager",)))
    story = Story(replace(config(Route(notify=("oncall",))), escalations={"oncall": steps}))
    book = story.book
    draft = book.draft("chat", "web", "1.1", NoticeKind.SETTLED)
    book.must(
        "a",
        c.Enqueue(epoch=1, incident=1, draft=draft, at_wall=WALL + 1_200, policy_rev=book.state.policy_rev),
    )
    story.deliver(book.state.notifications[draft.id], 1_201)
    ids = tuple(item.id for item in story.items)
    assert story.at(1_910) == [("chat", "reminder", 1)]
    assert story.at(3_710) == [("pager", "escalation", 1)]
    book.must("b", c.Retract(ids=ids, at_wall=WALL + 3_800))
    assert story.at(4_810) == []


def test_an_escalation_crosses_the_handover() -> None:
    """Each step and reminder goes once to who is on call then, and the end to all who were notified."""
    story = Story(_rotating((0, ("chat",)), (600, ("duty",)), (3_000, ("duty",))))
    assert story.at(701) == [("ann", "escalation", 1)]
    assert story.at(1_901) == [("chat", "reminder", 1), ("ann", "reminder", 1)]
    assert story.at(HANDOVER_S + 1) == []
    assert story.at(3_101) == [("bob", "escalation", 2)]
    assert story.at(7_301) == [("chat", "reminder", 2), ("bob", "reminder", 2)]
    story.book.recovers()
    assert story.at(7_400) == [(name, "resolved", 0) for name in ("chat", "ann", "bob")]


@pytest.mark.parametrize(("named", "expected"), [(("duty",), {"bob"}), (("duty", "ann"), {"ann", "bob"})])
def test_updates_go_to_who_is_on_call(named: tuple[str, ...], expected: set[str]) -> None:
    """The previous person gets them only if the step names her too."""
    story = Story(_rotating((0, ("chat",)), (600, named)))
    assert story.at(701) == [("ann", "escalation", 1)]
    state = story.book.state
    context = Context(state, story.settings, view("a", HANDOVER_S), instant(HANDOVER_S))
    found = channels_to_update(context, state.incidents[story.number], story.items)
    assert set(found) == {"chat", *expected}


def test_an_undelivered_step_goes_to_the_next_person() -> None:
    """This does not happen while the step is merely in flight."""
    story = Story(_rotating((0, ("chat",)), (2_490, ("duty",))))
    story.at(1_901)
    assert story.at(HANDOVER_S - 1, is_delivered=False) == [("ann", "escalation", 1)]
    assert story.at(HANDOVER_S + 1) == []
    assert story.at(HANDOVER_S + 60) == [("bob", "escalation", 1)]


def test_a_handover_repeats_no_fallback() -> None:
    """What the channel rejected stays in the outbox, and must not be copied to each new person."""
    book, given_settings = Book(), _rotating((0, ("chat",)))
    (item,) = book.opened()
    book.claim(item)
    book.must("a", c.Settle(id=item.id, attempt=1, outcome=Outcome.REJECTED, at_wall=WALL))
    for boot in (1_000, HANDOVER_S + 1):
        for command in assignment.fallbacks(
            Context(book.state, given_settings, view("a", boot), instant(boot))
        ):
            book.must("a", command)
        assert [one.channel for one in book.items(item.incident)] == ["chat", "ann"]
