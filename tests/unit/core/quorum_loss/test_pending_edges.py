"""The rules for which messages are still to be sent, one at a time."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.lone_peer import ALONE, WELL
from support.core.loss_steps import BESIDE, DISK, POSTED_ONLY, Scene, posted, routed
from support.core.records import incident, item, ledger, record

from watchtower.core.quorum_loss.groups import LocalGroups
from watchtower.core.quorum_loss.missed import MissedOutages
from watchtower.core.quorum_loss.pending import (
    PendingMessage,
    for_summary,
    pending_messages,
    with_new_alerts,
    without_unsent,
)
from watchtower.core.quorum_loss.scope import Scope
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, Outgoing, Unsent

NOTICE = PendingMessage(content=Content.NO_MAJORITY, channel="chat", subjects=(CLUSTER_SUBJECT,))
NOTICED = record(subjects=(CLUSTER_SUBJECT,))
BY_SEVERITY = routed("notify: [hook, chat], group_by: [severity]")


def alert(subject: str = "web", channel: str = "chat", **fields) -> PendingMessage:
    return PendingMessage(content=Content.DOWN, channel=channel, subjects=(subject,), **fields)


def due(scene: Scene, *fails: str, wall=100, **own) -> tuple[list[PendingMessage], tuple[Unsent, ...]]:
    """The alerts that are due, and the outages that a summary would name."""
    unsent = MissedOutages()
    messages = pending_messages(scene.step(wall, fails, **own), scene.records, unsent, LocalGroups())
    return [message for message in messages if message.content is Content.DOWN], unsent.saved


@pytest.mark.parametrize(
    ("alerts", "position", "messages"),
    [
        ([], BESIDE, [NOTICE]),
        ([], BESIDE | {"answers": {}, "status": replace(ALONE, alerter="a")}, [NOTICE]),
        ([], {"status": replace(ALONE, had_quorum=False)}, []),
        ([], POSTED_ONLY, []),
        ([NOTICED], {}, []),
        ([replace(NOTICED, taken_by="mail")], {}, []),
        ([NOTICED], {"outdated": ("m",)}, [NOTICE]),
    ],
)
def test_when_the_notice_is_due(alerts, position, messages) -> None:
    assert (
        list(pending_messages(Scene(**position).step(), alerts, MissedOutages(), LocalGroups())) == messages
    )


@pytest.mark.parametrize(
    ("alerts", "position", "messages", "is_missed"),
    [
        ([], {}, [alert()], True),
        ([record()], {}, [], False),
        ([record(ending=("web",))], {}, [alert()], True),
        ([record(taken_by="mail")], {}, [alert(is_forwarded=True)], True),
        ([], {"state": ledger(item()), "outdated": ()}, [alert()], False),
        ([], {"status": replace(ALONE, had_quorum=False)}, [alert()], True),
    ],
)
def test_an_alert_is_due_until_its_channel_certainly_has_it(alerts, position, messages, is_missed) -> None:
    missed = Unsent("web", "chat", 90, 100, has_ended=False)
    assert due(Scene(*alerts, **position), "web") == (messages, (missed,) * is_missed)


@pytest.mark.parametrize(
    ("ago_s", "is_offline", "is_due"), [(30, False, False), (31, False, True), (0, True, True)]
)
def test_a_notice_is_renewed_when_the_majority_elsewhere_or_the_network_is_gone(
    ago_s, is_offline, is_due
) -> None:
    step, notice = Scene().step(is_cut_off=True), replace(NOTICED, is_notice=True, is_partial=True)
    step.turns.elsewhere_boot = step.boot - ago_s
    step.turns.note_refusal(is_refused=is_offline)
    assert list(pending_messages(step, [notice], MissedOutages(), LocalGroups())) == [NOTICE] * is_due


def test_an_escalation_does_not_run_while_the_outage_is_left_to_a_majority() -> None:
    scene = Scene(settings=routed("notify: steps"), **BESIDE)
    assert due(scene, "web") == ([], ())
    scene.scope = Scope()
    assert due(scene, "web", wall=120)[0] == [alert(), alert(channel="mail")]


def test_a_peer_reports_only_its_kind_of_subject() -> None:
    assert due(Scene(**POSTED_ONLY), "web", DISK)[0] == [alert(DISK, has_posted=True)]


@pytest.mark.parametrize(
    ("subject", "settings", "position", "channels"),
    [
        ("web", routed("notify: [mail, chat]", primary="quiet"), {}, ["quiet", "chat", "mail"]),
        ("web", routed("notify: switch"), {}, []),
        ("web", routed("notify: mail"), {"state": ledger(item(channel="mail"))}, []),
        (
            "web",
            routed("notify: mail"),
            {"state": ledger(item(channel="mail")), "outdated": ()},
            ["chat", "mail"],
        ),
        ("web", routed("notify: mail, group_by: []"), {}, ["chat", "mail"]),
        (DISK, routed("notify: mail"), {}, ["chat", "mail"]),
        (DISK, routed("notify: mail, group_by: []"), {}, ["mail"]),
        (DISK, routed("notify: mail", primary="hook"), {}, ["mail"]),
        (
            DISK,
            routed("notify: mail"),
            {"state": replace(ledger(), alerts={DISK: posted(DISK, "info")})},
            ["mail"],
        ),
    ],
)
def test_what_the_primary_channel_gets_besides_its_routes(subject, settings, position, channels) -> None:
    messages, _ = due(Scene(settings=settings, **position), subject)
    assert [message.channel for message in messages] == channels


def test_an_escalation_does_not_wait_for_its_group() -> None:
    scene = Scene(record(at_wall=80), settings=routed("notify: steps, group_by: [], group_wait: 20s"))
    assert alert(channel="mail", step=1, is_apart=True) in due(scene, "web")[0]


@pytest.mark.parametrize(
    ("route", "is_due", "is_missed"),
    [
        ("notify: mail, resolved: false", True, True),
        ("notify: hook, resolved: false", True, False),
        ("notify: mail, group_by: [], resolved: false", True, False),
        ("notify: mail, group_by: []", True, True),
        ("notify: mail, group_by: [], group_wait: 20s", False, False),
    ],
)
def test_a_group_gets_a_summary_only_in_place_of_a_recovery(route, is_due, is_missed) -> None:
    messages, missed = due(Scene(record(), settings=routed(f"match: {{service: web}}, {route}")), "web")
    assert (len(messages), len(missed)) == (is_due, is_missed)


@pytest.mark.parametrize(
    ("position", "is_missed"),
    [
        ({}, True),
        (POSTED_ONLY, False),
        (BESIDE | {"scope": Scope(elsewhere=("a",), stranded=frozenset({"shop", "db"}))}, True),
    ],
)
def test_an_outage_that_ends_while_it_waits_for_its_cause_is_missed(position, is_missed) -> None:
    scene = Scene(**position)
    assert due(scene, "shop", suspects=frozenset({"db"})) == ([], ())
    _, missed = due(scene, wall=112, up=["shop"], suspects=frozenset({"db"}))
    assert missed == (Unsent("shop", "chat", 90, 112, has_ended=False),) * is_missed


def message_to(channel: str, content: Content, **fields) -> Outgoing:
    about = (record(channel=channel),)
    return Outgoing(
        id="m",
        content=content,
        channels=(channel,),
        alerts=about,
        subjects=("shop",),
        rest=(incident(),),
        **fields,
    )


@pytest.mark.parametrize(
    ("content", "alerts", "items", "is_listed"),
    [
        (Content.DOWN, [record(taken_by="mail")], [item(channel="mail")], False),
        (Content.DOWN, [record()], [], True),
        (Content.DOWN, [record(taken_by="", maybe_delivered=("chat",))], [], True),
        (Content.DOWN, [], [item()], True),
        (Content.FEED, [], [], True),
    ],
)
def test_the_rest_of_a_group_is_what_the_channel_was_sent(content, alerts, items, is_listed) -> None:
    message = without_unsent(Scene(state=ledger(*items)).step(), message_to("chat", content), alerts)
    assert message.rest == (incident(),) * is_listed


@pytest.mark.parametrize(
    ("channel", "needed", "news"),
    [
        ("hook", alert("db", "hook"), ("db",)),
        ("hook", alert("db", "hook", step=1), ()),
        ("hook", alert("wiki", "hook"), ()),
        ("hook", alert("db", "chat"), ()),
        ("chat", alert("db", "chat"), ()),
    ],
)
def test_a_recovery_in_alertmanagers_json_carries_the_first_alerts_of_its_group(
    channel, needed, news
) -> None:
    step = Scene(settings=BY_SEVERITY).step(fails=["db", "wiki"])
    end = with_new_alerts(
        step, message_to(channel, Content.RESOLVED, group=step.group("shop", channel)), [needed]
    )
    assert (end.news, [one.service for one in end.rest]) == (news, ["web", *news])


@pytest.mark.parametrize(
    ("alerts", "position", "fails", "is_listed"),
    [
        ([], {}, [], True),
        ([], {}, ["web"], False),
        ([record()], {}, ["web"], False),
        ([record(taken_by="hook")], {}, ["web"], True),
        ([], {"state": ledger(item())}, [], True),
        ([], {"state": ledger(item()), "status": WELL}, [], False),
        ([], {"state": ledger(item(channel="hook")), "status": WELL}, [], True),
    ],
)
def test_a_summary_lists_as_firing_only_what_will_get_a_recovery(alerts, position, fails, is_listed) -> None:
    assert for_summary(Scene(**position).step(100, fails), "hook", ["web"], alerts) == ["web"] * is_listed
