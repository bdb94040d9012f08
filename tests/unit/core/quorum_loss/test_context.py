"""What the inputs of one step imply for a service or a Prometheus alert."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import Book, down, instant
from support.core.lone_peer import ALONE, WELL
from support.core.loss_steps import (
    BESIDE,
    DISK,
    EARLY,
    LOAD,
    POSTED_ONLY,
    REMOVED,
    RETURNING,
    SECOND,
    STABLE,
    STRANDED,
    Scene,
    agreed,
    posted,
    routed,
)
from support.core.records import incident, item, ledger, problem, record

from watchtower.core.meanings import PLAIN
from watchtower.core.model import Course, Level, Opinion, PeerRow, Severity, Verdict, Vote
from watchtower.core.quorum_loss.context import with_posted
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import OwnVotes
from watchtower.core.view import FLOOD_VOTES, STILL_S, listen

UP, DOWN = {"held": {"web": agreed()}}, {"held": {"web": agreed(Level.DOWN)}}


def test_prometheus_alerts_join_the_votes() -> None:
    verdicts = {DISK: Verdict(level=Level.DEGRADED, reason="full", since_wall=7), LOAD: agreed().verdict}
    own = with_posted(OwnVotes(down={"web": down()}, up=frozenset({"db"})), verdicts)
    assert (own.down, own.up) == ({"web": down(), DISK: down(7, "full")}, {"db", LOAD})


@pytest.mark.parametrize(
    ("position", "is_sender", "kinds"),
    [
        ({}, True, [False, True]),
        (EARLY, False, []),
        (SECOND, False, []),
        (POSTED_ONLY, False, [True]),
        (BESIDE, True, []),
        (STRANDED, True, [False]),
        ({"settings": routed("notify: chat", policy="hold")}, True, []),
    ],
)
def test_the_kinds_of_subject_that_a_peer_reports(position, is_sender, kinds) -> None:
    step = Scene(**position).step()
    assert (step.is_sender(), step.reported_kinds) == (is_sender, kinds)


@pytest.mark.parametrize(
    ("position", "may_send"), [({}, True), (RETURNING, True), (STABLE, False), (REMOVED, False)]
)
def test_a_member_may_alert_until_the_majority_is_stable(position, may_send) -> None:
    step = Scene(**position).step(fails=["web"])
    assert list(map(step.is_ongoing, (CLUSTER_SUBJECT, "web", "db"))) == [may_send, may_send, False]


@pytest.mark.parametrize(
    ("subject", "held", "own", "is_up"),
    [
        ("web", agreed(), {"fails": ["web"]}, True),
        ("web", agreed(Level.DOWN), {"up": ["web"]}, False),
        ("web", replace(agreed(Level.DOWN), level=Level.UP), {}, False),
        ("web", None, {"up": ["web"]}, False),
        (DISK, agreed(), {}, True),
        (DISK, agreed(), {"fails": [DISK]}, False),
        (DISK, None, {"up": [DISK]}, True),
        (DISK, None, {}, False),
        (CLUSTER_SUBJECT, agreed(), {}, False),
    ],
)
def test_what_the_majority_sees_up(subject, held, own, is_up) -> None:
    step = Scene(**STABLE, since=50, held={subject: held} if held else {}).step(**own)
    assert step.is_agreed_up(subject) is is_up


@pytest.mark.parametrize(
    ("subject", "back_s", "is_up"),
    [("web", 44.5, False), ("web", 45, True), ("db", 44.5, True), ("removed", 44.5, True)],
)
def test_up_votes_prove_nothing_until_the_returned_peers_could_confirm_a_failure(
    subject, back_s, is_up
) -> None:
    """By default that takes 12 s of withheld timeouts, and three probes of 10 s with their pauses."""
    rows = {"a": PeerRow(votes={"web": down(), "removed": down()}), "c": PeerRow(default=Opinion.UP)}
    scene = Scene(state=replace(ledger(), peers=rows), status=WELL, since=100, held={subject: agreed()})
    assert scene.step(100 + back_s).is_agreed_up(subject) is is_up


@pytest.mark.parametrize("peer", ["a", "b"], ids=["another", "itself"])
@pytest.mark.parametrize(("default", "is_up"), [(Opinion.UNKNOWN, False), (Opinion.UP, True)])
def test_a_running_peer_without_a_vote_may_see_a_failure(peer, default, is_up) -> None:
    state = replace(ledger(), peers={"a": PeerRow(default=Opinion.UP), peer: PeerRow(default=default)})
    assert Scene(**STABLE, **SECOND, **UP, state=state).step().is_agreed_up("web") is is_up


def test_a_failure_that_this_peer_has_not_reported_awaits_confirmation_too() -> None:
    assert not Scene(**STABLE, **UP).step(fails=["web"]).is_agreed_up("web")


@pytest.mark.parametrize(
    ("position", "up_since", "alert", "is_older"),
    [
        (RETURNING, 0, record(at_wall=100), True),
        (RETURNING, 0, record(at_wall=101), False),
        (RETURNING, 0, record(at_wall=86), True),
        (RETURNING, 0, record(at_wall=85), False),
        (RETURNING, 90, record(at_wall=90), False),
        (RETURNING, 0, record(by="c"), False),
        (STABLE, 0, record(), False),
    ],
)
def test_a_status_may_predate_a_recent_alert(position, up_since, alert, is_older) -> None:
    step = Scene(**position, **SECOND, held={"web": agreed(since=up_since)}).step()
    assert [step.has_status_from_before(name, alert) for name in ("web", "db")] == [is_older, False]


@pytest.mark.parametrize(
    ("position", "subject", "own", "is_resolved"),
    [
        ({}, "web", {"up": ["web"]}, True),
        ({}, "web", {}, False),
        ({}, "removed", {}, True),
        ({}, DISK, {}, False),
        (STRANDED, "web", {"up": ["web"]}, True),
        (STRANDED, "removed", {}, True),
        (STRANDED, "db", {"up": ["db"]}, False),
        (REMOVED, "web", {"fails": ["web"]}, True),
        (RETURNING, CLUSTER_SUBJECT, {}, False),
        (STABLE, CLUSTER_SUBJECT, {}, True),
        (RETURNING | UP, "web", {}, False),
        (STABLE | UP, "web", {}, True),
        (STABLE | DOWN, "web", {"up": ["web"]}, False),
        (STABLE, DISK, {}, True),
        (STABLE, DISK, {"fails": [DISK]}, False),
    ],
)
def test_what_counts_as_resolved(position, subject, own, is_resolved) -> None:
    assert Scene(**position).step(**own).is_resolved(subject) is is_resolved


def test_a_flapping_service_is_not_resolved() -> None:
    scene = Scene()
    for wall in range(100, 120, 2):
        scene.step(wall, up=["web"])
        scene.step(wall + 1, ["web"])
    assert not scene.step(121, up=["web"]).is_resolved("web")


@pytest.mark.parametrize(
    ("status", "must_ask", "is_taken"), [(WELL, False, True), (WELL, True, False), (ALONE, False, False)]
)
def test_the_ledger_takes_over_once_a_majority_has_been_polled(status, must_ask, is_taken) -> None:
    step = Scene(status=status, state=ledger(item())).step()
    step.turns.must_ask = must_ask
    assert [step.is_taken_over(name, record()) for name in ("web", "db")] == [is_taken, False]


@pytest.mark.parametrize(
    ("level", "created_wall", "fails", "is_taken"),
    [
        (Level.DEGRADED, 101, ["web"], False),
        (Level.DEGRADED, 101, [], True),
        (Level.DEGRADED, 99, [], False),
        (Level.DOWN, 99, ["web"], True),
    ],
)
def test_only_a_later_warning_takes_over_an_outage_that_has_ended(
    level, created_wall, fails, is_taken
) -> None:
    warned = ledger(item(notice=replace(item().notice, level=level), created_wall=created_wall))
    state = replace(warned, peers=Book().state.peers)
    step = Scene(status=WELL, state=state).step(fails=fails)
    step.turns.must_ask = False
    assert step.is_taken_over("web", record()) is is_taken


@pytest.mark.parametrize(
    ("subject", "channel", "taken_by", "is_owed"),
    [
        ("web", "mail", "mail", False),
        ("web", "mail", "chat", False),
        ("wiki", "mail", "mail", True),
        ("wiki", "mail", "quiet", False),
    ],
)
def test_the_route_and_the_accepting_channel_must_both_want_a_recovery(
    subject, channel, taken_by, is_owed
) -> None:
    endless = "match: {severity: critical}, active: [00:00-01:00 UTC], notify: mail, resolved: false"
    step = Scene(settings=routed(endless, "notify: mail")).step()
    assert step.is_owed_recovery(subject, record(channel=channel, taken_by=taken_by)) is is_owed
    assert step.wants_recovery(subject, "mail") is (subject == "wiki")


@pytest.mark.parametrize(
    ("schema", "resolved", "gets_all_clear", "stands_in"),
    [
        ("twilio", True, True, True),
        ("twilio", False, False, False),
        ("json", False, True, False),
        ("pagerduty", False, True, False),
        ("pagerduty", True, True, False),
    ],
)
def test_the_recoveries_that_a_kind_of_channel_gets(schema, resolved, gets_all_clear, stands_in) -> None:
    usual = routed("notify: chat")
    channel = replace(usual.channels["chat"], schema=schema, resolved=resolved)
    step = Scene(settings=replace(usual, channels={"chat": channel})).step()
    assert step.is_owed_recovery(CLUSTER_SUBJECT, record()) is gets_all_clear
    assert step.takes_recoveries("chat") is stands_in


@pytest.mark.parametrize(
    ("subject", "fields"),
    [
        ("web", {"number": 1, "reason": "refused", "since_wall": 90}),
        ("wiki", {"since_wall": 100, "severity": Severity.WARNING}),
        (
            DISK,
            {
                "level": Level.DEGRADED,
                "severity": Severity.INFO,
                "alert": posted(DISK, "info", starts_wall=5),
            },
        ),
    ],
)
def test_an_outage_as_an_incident(subject, fields) -> None:
    state = replace(ledger(item()), alerts={DISK: posted(DISK, "info", starts_wall=5)})
    step = Scene(state=state).step(fails=["web"])
    usual = incident(number=0, service=subject, opened_wall=100, severity=Severity.CRITICAL)
    assert step.incident(subject) == replace(usual, stored_meaning=PLAIN, **fields)
    assert step.has_critical([subject]) is (subject == "web")


@pytest.mark.parametrize(("status", "unmuted"), [(ALONE, ["web", "db"]), (WELL, ["web"])])
def test_with_a_majority_the_ledger_says_what_is_open(status, unmuted) -> None:
    assert Scene(status=status, state=ledger(item())).step(fails=["web", "db", "shop"]).unmuted() == unmuted


def test_a_subject_has_a_group_only_on_the_channels_of_a_grouping_route() -> None:
    step = Scene(settings=routed("notify: hook, group_by: [severity]")).step()
    assert step.group("web", "hook") == step.group("db", "hook") != step.group("wiki", "hook")
    assert step.group("web", "chat") == Scene().step().group("web", "chat") == ""
    tracks_groups = [step.settings.traits(name).tracks_groups for name in ("hook", "chat", "removed")]
    assert tracks_groups == [True, False, False]


def test_a_group_is_computed_once_a_step() -> None:
    step = Scene(settings=routed("notify: chat, group_by: []")).step()
    assert step.group("web", "chat") is step.group("web", "chat")


@pytest.mark.parametrize(("status", "failing"), [(ALONE, ["db"]), (WELL, ["web", "db"])])
def test_an_open_incident_shows_a_failure_only_with_a_majority(status, failing) -> None:
    step = Scene(status=status, state=ledger(item())).step(fails=["db"])
    assert list(filter(step.is_failing, ("web", "db", "wiki"))) == failing


def test_alertmanagers_json_keeps_the_group_of_a_deleted_route() -> None:
    sent = item(channel="hook", notice=replace(item().notice, group="earlier"))
    assert Scene(settings=routed("notify: hook"), state=ledger(sent)).step().group("web", "hook") == "earlier"


@pytest.mark.parametrize(
    ("votes", "ago_s", "is_up"),
    [(FLOOD_VOTES, 1.0, False), (FLOOD_VOTES, STILL_S, True), (FLOOD_VOTES - 1, 1.0, True)],
)
def test_a_service_is_not_up_while_the_votes_of_a_large_outage_arrive(votes, ago_s, is_up) -> None:
    """Its own votes may be the last, so it would get a false recovery or a second alert."""
    step, book = Scene(**STABLE, held={"web": agreed()}).step(), Book()
    book.report("b", {f"s{number}": down() for number in range(votes)})
    view = listen(step.context.view, book.state, instant(step.boot - ago_s))
    view = listen(view, book.state, instant(step.boot))
    assert replace(step, context=replace(step.context, view=view)).is_resolved("web") is is_up


@pytest.mark.parametrize(
    ("level", "course", "warning"),
    [
        (Level.DEGRADED, Course(warning=problem()), "slow"),
        (Level.PARTIAL, Course(warning=problem()), "slow"),
        (Level.DEGRADED, Course(warning=problem(), outage=problem(1, well_wall=9)), None),
    ],
)
def test_with_a_majority_a_warning_is_no_failure_once_its_outage_has_ended(level, course, warning) -> None:
    state = replace(
        ledger(item()), incidents={1: incident(level=Level.DEGRADED, reason="slow", course=course)}
    )
    step = Scene(state=state, held={"web": agreed(level)}, **STABLE).step()
    assert (step.warning("web"), step.is_failing("web")) == (warning, warning is None)


def test_without_a_majority_an_open_warning_does_not_keep_an_outage_open() -> None:
    state = replace(ledger(item()), incidents={1: incident(level=Level.DEGRADED)})
    assert Scene(state=state).step(warned={"web": Vote(opinion=Opinion.DEGRADED)}).is_resolved("web")
