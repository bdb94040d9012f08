"""When groups and dead man's switches get their messages without a majority."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.lone_peer import WELL
from support.core.loss_steps import DISK, EARLY, LOAD, SECOND, STABLE, STRANDED, Scene, at, posted, routed
from support.core.records import item, ledger, record

from watchtower.core.quorum_loss.groups import LocalGroups

TIMES = "group_by: [], group_wait: 20s, group_interval: 100s"
GROUPED = routed(f"notify: [chat, quiet], {TIMES}")
SWITCH = "notify: switch, repeat: 20s"


class Peer(Scene):
    def __init__(self, *alerts, settings=GROUPED, **position) -> None:
        super().__init__(*alerts, settings=settings, **position)
        self.groups = LocalGroups()

    def due(self, wall, *changed, others=(), channel="chat", may_wait=True) -> list[list[str]]:
        """The messages about the subjects in `changed`, which fail, as do the `others`."""
        step = self.step(wall, [*changed, *others])
        self.groups.begin(step, self.records.unresolved)
        return list(self.groups.messages(step, channel, changed, may_wait=may_wait).values())

    def first_due(self, start, *changed, **fields) -> int:
        return next(wall for wall in range(start, 300, 10) if self.due(wall, *changed, **fields))

    def unfed(self, wall, *fails) -> list[tuple[str, str]]:
        return list(self.groups.due_switches(self.step(wall, fails)))


def test_a_group_waits_from_its_first_member_and_then_for_its_interval() -> None:
    peer = Peer()
    assert peer.due(100, "web") == peer.due(119, "web", "db") == []
    assert peer.due(120, "web", "db", "wiki") == [["web", "db", "wiki"]]
    assert peer.due(130, "web", "wiki", DISK) == [["web", "wiki"]], "a retry does not wait again"
    assert peer.first_due(140, DISK) == 220


@pytest.mark.parametrize(("alerts", "due_wall"), [([], 170), ([record(at_wall=130)], 220)])
def test_a_group_keeps_its_timer_only_while_it_has_an_alert(alerts, due_wall) -> None:
    peer = Peer()
    assert peer.first_due(100, "web") == 120
    peer.records.learn(alerts)
    assert peer.due(130) == peer.due(140) == []
    assert peer.first_due(150, "db") == due_wall


@pytest.mark.parametrize(
    ("alerts", "fields", "due_wall"),
    [
        ([record(at_wall=60), record(id="older", at_wall=40)], {}, 160),
        ([record(at_wall=9_999)], {}, 100),
        ([record(at_wall=60, replaces=("n",))], {}, 100),
        ([record(at_wall=60, channel="quiet")], {"channel": "quiet"}, 120),
        ([record(at_wall=60, channel="quiet")], {"channel": "quiet", "others": ["web"]}, 160),
        ([], {"may_wait": False}, 100),
        ([], {"channel": "mail"}, 100),
    ],
)
def test_a_group_continues_from_the_alerts_of_any_peer(alerts, fields, due_wall) -> None:
    assert Peer(*alerts).first_due(100, "db", **fields) == due_wall


@pytest.mark.parametrize(("flushed_wall", "due_wall"), [(50, 150), (0, 100)])
def test_a_group_continues_from_the_ledger(flushed_wall, due_wall) -> None:
    key = Peer().step().group("web", "chat")
    peer = Peer(state=replace(ledger(item()), groups={f"{key} chat": flushed_wall}))
    assert peer.first_due(100, "db") == due_wall


def test_a_member_whose_message_is_still_retried_does_not_hurry_a_new_one() -> None:
    peer = Peer(since=-30)
    assert peer.due(1, "web") == []
    assert peer.due(21, "web", "db") == peer.due(130, "web", "db", "wiki") == [["web", "db"]]


@pytest.mark.parametrize(
    "position",
    [SECOND, {"settings": routed(f"match: {{service: [web, db]}}, notify: chat, resolved: false, {TIMES}")}],
)
def test_a_group_starts_over_on_another_peer_than_the_sender_or_if_no_recovery_is_owed(position) -> None:
    assert Peer(record(at_wall=60), **position).first_due(100, "db") == 120


def test_nothing_waits_for_its_group_with_a_majority() -> None:
    peer = Peer()
    assert peer.due(100, "web") == []
    peer.status = WELL
    assert peer.due(101, "web") == [["web"]]


def test_a_cause_does_not_wait_while_it_mutes_an_alert_that_is_due() -> None:
    peer = Peer(settings=routed("match: {service: shop}, notify: mail", f"notify: chat, {TIMES}"))
    assert peer.first_due(100, "db", others=["shop"]) == 100


@pytest.mark.parametrize(
    ("channel", "messages"), [("chat", {"": ["web", "db"]}), ("hook", {"web": ["web"], "db": ["db"]})]
)
def test_subjects_without_a_group_are_apart_only_in_alertmanagers_json(channel, messages) -> None:
    assert LocalGroups().messages(Scene().step(), channel, ["web", "db"], may_wait=True) == messages


@pytest.mark.parametrize(
    ("channel", "sent", "age_s", "is_shared"),
    [("chat", 8, 59, False), ("chat", 9, 59, True), ("chat", 9, 60, False), ("hook", 9, 59, False)],
)
def test_people_get_at_most_ten_messages_a_minute_about_single_groups(
    channel, sent, age_s, is_shared
) -> None:
    groups, step = LocalGroups(), Scene(settings=routed("notify: [chat, hook], group_by: [service]")).step()
    for _ in range(sent):
        groups.note_sent(channel, step.boot - age_s)
    apart = {step.group(name, channel): [name] for name in ("web", "db")}
    assert groups.messages(step, channel, ["web", "db"], may_wait=False) == (
        {"": ["web", "db"]} if is_shared else apart
    )


def test_a_switch_is_fed_just_before_each_repeat_and_when_its_alert_returns() -> None:
    peer = Peer(settings=routed(SWITCH))
    peer.groups.note_fed("switch", [DISK], at(100).boot)
    peer.groups.note_fed("switch", [LOAD], at(110).boot)
    assert peer.unfed(119, DISK, LOAD) == []
    assert peer.unfed(119.5, DISK, LOAD) == peer.unfed(120, DISK) == [("switch", DISK)]
    assert peer.unfed(121, LOAD) == [("switch", LOAD)]


@pytest.mark.parametrize(
    ("route", "position", "subjects"),
    [
        (SWITCH, EARLY | SECOND, [DISK, "web"]),
        ("notify: switch, repeat: 1h", {}, [DISK, "web"]),
        (SWITCH, STRANDED, []),
        (SWITCH, STABLE | {"state": ledger(item())}, []),
        ("notify: chat", {}, []),
        (SWITCH, {"state": replace(ledger(), alerts={DISK: posted(ends_wall=100)})}, ["web"]),
        (SWITCH, {"state": ledger(item(channel="switch", created_wall=81))}, [DISK]),
        (f"{SWITCH}, {TIMES}", {}, []),
        (f"{SWITCH}, {TIMES}", {"state": ledger(item(channel="switch", created_wall=80))}, ["web"]),
    ],
    ids=[
        "any peer",
        "never fed",
        "majority elsewhere",
        "majority",
        "no route",
        "overdue",
        "just fed",
        "waits",
        "has waited",
    ],
)
def test_what_feeds_a_switch(route, position, subjects) -> None:
    peer = Peer(settings=routed(route), **position)
    assert peer.unfed(100, DISK, "web") == [("switch", subject) for subject in subjects]


def test_a_switch_does_not_wait_for_the_group_of_another() -> None:
    usual = routed(f"notify: hook, {TIMES}, continue: true", SWITCH)
    other = replace(usual.channels["hook"], dead_mans_switch=True)
    assert Peer(settings=replace(usual, channels={**usual.channels, "hook": other})).unfed(100, DISK) == [
        ("switch", DISK)
    ]
