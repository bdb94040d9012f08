"""Which messages of a group may be sent at the same time by different peers."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.records import facts, item, ledger
from support.notify.builders import settings

from watchtower.core.alerting import delivery, queue
from watchtower.core.model import Attempt, Level, NoticeKind, Outcome, Severity, Stage
from watchtower.core.phrases import DEFERRED

PLAIN = settings({"chat": "json://192.0.2.1/"})
PROGRAM = replace(PLAIN, channels={"chat": replace(PLAIN.channels["chat"], format="alertmanager")})
WEST = replace(facts(), group="west")
ALERT = item("alert", order=1, stage=Stage.PENDING, lane="web", notice=WEST, sender="b")
RECOVERY = replace(
    ALERT,
    id="recovery",
    order=2,
    incident=2,
    service="db",
    lane="db",
    kind=NoticeKind.RESOLVED,
    notice=replace(WEST, level=Level.UP),
    sender="a",
)
SINGLED_OUT = (Attempt(number=1, peer="b", outcome=Outcome.REJECTED, detail=DEFERRED, at_wall=1.0),)


@pytest.mark.parametrize(
    ("config", "changes", "expected"),
    [
        pytest.param(PROGRAM, {}, {"alert"}, id="another peer is to send an alert of the group"),
        pytest.param(PLAIN, {}, {"alert", "recovery"}, id="the channel is for people"),
        pytest.param(PROGRAM, {"sender": "a"}, {"alert", "recovery"}, id="one peer sends both"),
        pytest.param(PROGRAM, {"stage": Stage.CLAIMED}, {"alert", "recovery"}, id="the alert is claimed"),
        pytest.param(
            PROGRAM, {"attempts": SINGLED_OUT}, {"alert", "recovery"}, id="it may never be accepted"
        ),
        pytest.param(PROGRAM, {"notice": replace(WEST, group="east")}, {"alert", "recovery"}, id="elsewhere"),
        pytest.param(PROGRAM, {"lane": "db", "order": 3}, {"recovery"}, id="it waits for the recovery"),
    ],
)
def test_a_recovery_waits_until_it_can_list_the_alert_of_its_group(config, changes, expected) -> None:
    state = ledger(replace(ALERT, **changes), RECOVERY)
    assert {one.id for one in queue.sendable(state, config)} == expected


@pytest.mark.parametrize(("waited_s", "channel"), [(55, "chat"), (56, "mail")])
def test_an_alert_behind_a_waiting_recovery_falls_back_in_time(waited_s, channel) -> None:
    config = replace(PROGRAM, channels={"chat": replace(PROGRAM.channels["chat"], fallback="mail")})
    critical = replace(WEST, severity=Severity.CRITICAL)
    again = replace(
        ALERT, id="again", order=3, incident=3, service="db", lane="db", notice=critical, sender="a"
    )
    now_wall = again.created_wall + waited_s
    chat = delivery.channel_states(ledger(ALERT, RECOVERY, again), config, ("a", "b"), now_wall)["chat"]
    assert delivery.next_attempt(again, chat, now_wall).channel == channel
