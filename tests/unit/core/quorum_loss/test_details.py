"""The incidents, group and thread that a message without a majority is given."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, service
from support.core.lone_peer import ALONE, WEB, WELL, config
from support.core.lone_steps import DISK, WARNING, Steps
from support.core.loss_steps import Scene
from support.core.records import facts, incident, item, ledger, problem, record

from watchtower.core.ledger.outbox import incident_key
from watchtower.core.model import (
    Acknowledgement,
    Course,
    Level,
    Muted,
    MuteReason,
    NoticeKind,
    Opinion,
    Severity,
    Stage,
    State,
    Step,
    Vote,
)
from watchtower.core.phrases import EXPIRED, GONE, PAUSED, meaning_of
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.details import described, with_details
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import ClusterStatus, Content, Outgoing, PeerState, UnconfirmedAlert
from watchtower.core.verdicts.prometheus import RESOLVED

ALERTED = ledger(item(created_wall=50))


def detailed(
    step: StepContext, content: Content, alert: UnconfirmedAlert, *earlier: UnconfirmedAlert, **fields: Any
) -> Outgoing:
    message = Outgoing(
        id="x", content=content, channels=("chat",), alerts=(alert,), subjects=alert.subjects, **fields
    )
    return with_details(step, message, earlier)


@pytest.mark.parametrize(
    ("content", "alert", "period"),
    [
        (Content.DOWN, record(), (WALL, 0)),
        (Content.MISSED, record(), (WALL, WALL + 110)),
        (Content.RESOLVED, record(at_wall=WALL + 111), (WALL, WALL + 110)),
        (Content.RESOLVED, record(by="b", at_wall=WALL + 110), (WALL, WALL + 110)),
        (Content.RESOLVED, record(by="b", at_wall=WALL + 111), (0, WALL + 120)),
        (Content.RESOLVED, record(by="b", at_wall=WALL + 111, replaces=("n",)), (WALL, WALL + 110)),
    ],
)
def test_an_ended_outage_dates_a_message_unless_the_alert_is_of_a_later_one(
    content: Content, alert: UnconfirmedAlert, period: tuple[float, float]
) -> None:
    steps = Steps()
    steps.at(100, "web")
    steps.at(110)
    (web,) = detailed(steps.at(120), content, alert).incidents
    assert (web.number, web.since_wall, web.closed_wall) == (0, *period)


@pytest.mark.parametrize(("content", "closed_wall"), [(Content.MISSED, 0), (Content.RESOLVED, WALL + 100)])
def test_only_a_recovery_ends_what_this_peer_still_sees(content: Content, closed_wall: float) -> None:
    (web,) = detailed(Steps().at(100, "web"), content, record(by="b")).incidents
    assert (web.since_wall, web.closed_wall) == (WALL, closed_wall)


@pytest.mark.parametrize(
    ("subject", "reason", "since_wall"),
    [
        ("web", "", 0),
        ("resting", PAUSED, 0),
        ("removed", GONE, 0),
        (DISK, EXPIRED, WARNING.starts_wall),
        ("alert/resolved", RESOLVED, WARNING.starts_wall),
        ("alert/forgotten", EXPIRED, 0),
    ],
)
def test_the_end_of_an_unseen_outage(subject: str, reason: str, since_wall: float) -> None:
    state = State(alerts={DISK: WARNING, "alert/resolved": replace(WARNING, resolved_wall=WARNING.ends_wall)})
    step = Steps(state, config(paused=("resting",))).at(100)
    (one,) = detailed(step, Content.RESOLVED, record(subjects=(subject,))).incidents
    assert one.timeline == (
        Step(at_wall=WALL + 100, level=Level.UP, reason=reason, stored_meaning=meaning_of(reason)),
    )
    assert one.since_wall == since_wall


def test_a_milder_incident_from_before_keeps_its_number_and_start() -> None:
    state = replace(ALERTED, incidents={1: incident(level=Level.DEGRADED, severity=Severity.WARNING)})
    shown = described(Steps(state).at(100, up=frozenset()), "web")
    assert (shown.number, shown.level, shown.since_wall) == (1, Level.DOWN, incident().since_wall)


def test_a_posted_alert_keeps_its_flapping_and_acknowledgement() -> None:
    ack = Acknowledgement(by="jane", note="", at_wall=20)
    before = incident(service=DISK, course=Course(warning=problem(wait_s=300)), is_flapping=True, ack=ack)
    state = replace(ledger(item(service=DISK)), incidents={1: before}, alerts={DISK: WARNING})
    disk = described(Steps(state).at(100), DISK)
    assert (disk.reason, disk.is_flapping, disk.ack, disk.alert) == ("Disk full", True, ack, WARNING)


def test_the_state_is_private_only_without_a_majority() -> None:
    alone = detailed(Steps().at(100, "web"), Content.DOWN, record())
    assert tuple(alone.state.incidents.values()) == alone.incidents
    back = detailed(Steps(ALERTED).at(100, "web", status=WELL), Content.DOWN, record())
    assert back.state == ALERTED
    assert back.incidents[0].evidence == alone.incidents[0].evidence


def test_the_cluster_and_what_the_ledger_takes_over_are_left_out() -> None:
    step = Steps().at(100, seen_by={"web": "b", "db": "c"})
    end = detailed(step, Content.RESOLVED, record(subjects=(CLUSTER_SUBJECT, "web", "db")), goes_on=("db",))
    assert ([one.service for one in end.incidents], end.seen_by) == (["web"], {"web": "b"})


@pytest.mark.parametrize(("content", "unprobed"), [(Content.NO_MAJORITY, ("lan",)), (Content.DOWN, ())])
def test_the_notice_says_what_is_missing(content: Content, unprobed: tuple[str, ...]) -> None:
    step = Steps(wanted=config(WEB, service("lan", voters=("c",), is_pinned=True))).at(100)
    step.turns.others.complete_round({"b": PeerState(has_quorum=False, disk_error="full")}, 100)
    message = detailed(step, content, record())
    assert (message.unprobed, message.obstacles.disk_errors) == (unprobed, {"b": "full"})


@pytest.mark.parametrize(
    ("subjects", "group", "rest"), [(("web",), "shop", ["db"]), (("web", "wan"), "", []), (("lan",), "", [])]
)
def test_the_rest_of_a_shared_group(subjects: tuple[str, ...], group: str, rest: list[str]) -> None:
    names = "web", "db", "lan", "vpn", "wan"
    step = Steps(wanted=config(*map(service, names))).at(100, *names)
    step = replace(step, keys={("web", "chat"): "shop", ("db", "chat"): "shop", ("wan", "chat"): "net"})
    message = detailed(step, Content.DOWN, record(subjects=subjects))
    assert (message.group, [one.service for one in message.rest]) == (group, rest)


@pytest.mark.parametrize(
    ("status", "up", "fields", "rest"),
    [
        (WELL, (), {}, ["db"]),
        (WELL, ("db",), {}, ["db"]),
        (WELL, (), {"muted": Muted(why=MuteReason.SILENCED, text="silenced")}, []),
        (WELL, (), {"closed_wall": 20}, []),
        (ALONE, (), {}, ["db"]),
        (ALONE, ("db",), {}, []),
    ],
)
def test_the_rest_has_the_outages_that_only_other_peers_see(
    status: ClusterStatus, up: tuple[str, ...], fields: dict[str, Any], rest: list[str]
) -> None:
    """Without them, a summary in Alertmanager's JSON would resolve their group."""
    state = replace(ledger(item(service="db")), incidents={1: incident(service="db", **fields)})
    step = Steps(state, config(WEB, service("db"))).at(100, status=status, up=frozenset(up))
    step = replace(step, keys={("web", "chat"): "shop", ("db", "chat"): "shop"})
    assert [one.service for one in detailed(step, Content.MISSED, record()).rest] == rest


@pytest.mark.parametrize(
    ("state", "alert", "earlier", "thread"),
    [
        (State(), record(), record(), ""),
        (State(), record(key="own"), record(), "own"),
        (State(), record(key="own", subjects=("web", "db")), record(), ""),
        (State(), record(step=1), record(key="first"), "first"),
        (State(), record(step=1), record(taken_by="mail"), ""),
        (State(), record(step=1), record(subjects=("db",)), ""),
        (ALERTED, record(step=1), record(), incident_key(ALERTED, 1)),
        (ledger(item(channel="mail", created_wall=50)), record(step=1), record(key="first"), "first"),
    ],
)
def test_the_thread(state: State, alert: UnconfirmedAlert, earlier: UnconfirmedAlert, thread: str) -> None:
    assert detailed(Steps(state).at(100, "web"), Content.DOWN, alert, earlier).thread == thread


def test_the_end_of_an_outage_has_the_warning_that_remains() -> None:
    step = Steps().at(100, up=frozenset(), warned={"web": Vote(opinion=Opinion.DEGRADED, text="slow")})
    (web,) = detailed(step, Content.RESOLVED, record()).incidents
    assert [(one.level, one.reason) for one in web.timeline] == [(Level.DEGRADED, "slow")]


HOOKED = item(channel="hook", notice=facts(Level.DEGRADED))
UNSENT_END = item("end", channel="hook", kind=NoticeKind.RESOLVED, stage=Stage.PENDING)


@pytest.mark.parametrize(
    ("content", "channel", "items", "fields", "warnings", "warned"),
    [
        (Content.RESOLVED, "hook", [HOOKED], {}, [1], {1}),
        (Content.RESOLVED, "hook", [replace(HOOKED, channel="chat")], {}, [1], set()),
        (Content.RESOLVED, "hook", [replace(HOOKED, notice=facts(outage=1))], {}, [1], set()),
        (Content.RESOLVED, "hook", [HOOKED, UNSENT_END], {"closed_wall": 60}, [1], set()),
        (Content.RESOLVED, "hook", [HOOKED], {"course": Course(outage=problem(1))}, [], set()),
        (Content.RESOLVED, "chat", [replace(HOOKED, channel="chat")], {}, [], set()),
        (Content.DOWN, "hook", [HOOKED], {}, [], set()),
    ],
)
def test_a_recovery_for_alertmanagers_receivers_has_the_warnings(
    *, content, channel, items, fields, warnings, warned
) -> None:
    """`warned` has those that still fire on the channel."""
    known = incident(**{"course": Course(warning=problem())} | fields)
    step = Scene(state=replace(ledger(*items), incidents={1: known})).step(up=["web"])
    message = Outgoing(id="x", content=content, channels=(channel,), alerts=(record(),), subjects=("web",))
    message = with_details(step, message, ())
    assert ([one.number for one in message.warnings], message.warned) == (warnings, warned)
