"""The rules by which alerts pass between the ledger and a peer, one at a time."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import view
from support.core.lone_peer import ALONE, WELL
from support.core.loss_steps import DISK, POSTED_ONLY, RETURNING, SECOND, STABLE, Scene, agreed, routed
from support.core.records import attempted, facts, in_digest, incident, item, ledger, record

from watchtower.core.alerting.context import Context
from watchtower.core.ledger.outbox import digest_page
from watchtower.core.model import Evidence, NoticeKind, Opinion, PeerRow, Stage
from watchtower.core.quorum_loss import retraction
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.handover import Handover
from watchtower.core.quorum_loss.recoveries import SentRecoveries
from watchtower.core.quorum_loss.scope import Scope
from watchtower.core.settings import CLUSTER_SUBJECT, SERVICES_MAX
from watchtower.core.status import PeerState, Recovery

SEEN_DOWN = Evidence(peer="b", opinion=Opinion.DOWN)


def handover_of(scene: Scene, *recoveries: Recovery) -> Handover:
    return Handover(scene.records, scene.turns, SentRecoveries(recoveries))


def notified(scene: Scene, wall: float = 100):
    handover, context = handover_of(scene), scene.step(wall).context
    handover.observe(context)
    return handover.notified(context.state, frozenset())


def without_statuses(step: StepContext) -> StepContext:
    """A later step, in which nothing is up any more."""
    context = step.context
    return replace(step, context=Context(context.state, context.settings, view(), context.now))


def test_the_ledger_learns_the_time_of_the_latest_open_alert() -> None:
    alerts = record(id="late", at_wall=90), record(at_wall=80, subjects=("web", CLUSTER_SUBJECT))
    assert notified(Scene(*alerts, **STABLE)) == {("web", "chat"): 90}


@pytest.mark.parametrize(
    ("lost_s", "back_s", "fields", "waits"),
    [
        (15, 1, {}, True),
        (14, 1, {}, False),
        (15, 2, {}, False),
        (15, 1, {"created_wall": 87}, False),
        (15, 1, {"kind": NoticeKind.RESOLVED}, False),
        (15, 1, {"is_held": True}, False),
        (15, 1, {"stage": Stage.DELIVERED}, False),
    ],
)
def test_an_alert_from_before_a_long_loss_waits_for_new_verdicts(lost_s, back_s, fields, waits) -> None:
    queued = item(**{"stage": Stage.PENDING, "created_wall": 86} | fields)
    scene = Scene(since=100 - lost_s, state=ledger(*in_digest(queued)))
    scene.step()
    scene.status = WELL
    assert notified(scene, 100 + back_s) == (None if waits else {})


def inherited(*items, up=("web", "db", DISK), **position) -> list:
    """The records after everything has failed, and the subjects in `up` have recovered."""
    scene = Scene(state=ledger(*items), **position)
    scene.step(99, ["web", "db", DISK])
    handover_of(scene).inherit_recovered(scene.step(up=up))
    return list(scene.records)


def test_recoveries_share_a_record_by_channel_and_kind() -> None:
    items = (
        item("w"),
        *in_digest(item("d", incident=2, service="db", stage=Stage.CLAIMED)),
        item("p", incident=3, service=DISK),
    )
    assert inherited(*items) == [
        record(id="0", by="b", subjects=("web", "db"), replaces=("w", "d")),
        record(
            id="1",
            by="b",
            subjects=(DISK,),
            replaces=("p",),
            key="incident-3",
            may_cross=False,
            has_posted=True,
        ),
    ]
    assert [alert.subjects for alert in inherited(*items, up=["db"])] == [("db",)]
    assert [alert.subjects for alert in inherited(*items, **POSTED_ONLY)] == [(DISK,)]


@pytest.mark.parametrize(("up", "keys"), [(["web"], []), (["web", "db"], ["shared"])])
def test_a_page_is_inherited_when_all_its_services_have_recovered(up, keys) -> None:
    web = item(channel="pager", notice=facts(page="shared"))
    assert [
        alert.key for alert in inherited(web, replace(web, id="d", incident=2, service="db"), up=up)
    ] == keys


@pytest.mark.parametrize(
    ("channel", "position"),
    [
        ("quiet", {}),
        ("removed", {}),
        ("chat", SECOND),
        ("chat", {"scope": Scope(elsewhere=("a",), stranded=frozenset({"db"}))}),
        ("chat", {"settings": routed("match: {service: web}, notify: chat, resolved: false")}),
    ],
)
def test_a_recovery_that_this_peer_would_not_send_stays_with_the_ledger(channel, position) -> None:
    assert inherited(item(channel=channel), **position) == []


@pytest.mark.parametrize(("seen_by", "count"), [({}, 1), ({"web": "c"}, 0)])
def test_only_a_peer_that_saw_the_outage_can_see_its_end(seen_by, count) -> None:
    disputed = incident(evidence=(SEEN_DOWN, replace(SEEN_DOWN, peer="c", opinion=Opinion.UP)))
    scene = Scene(state=replace(ledger(item()), incidents={1: disputed}))
    handover_of(scene).inherit_recovered(scene.step(up=["web"], seen_by=seen_by))
    assert len(list(scene.records)) == count


def test_any_peer_can_send_an_end_that_the_majority_has_seen() -> None:
    disputed = incident(evidence=(replace(SEEN_DOWN, peer="c", opinion=Opinion.UP),), closed_wall=60)
    state = ledger(item(), item("end", kind=NoticeKind.RESOLVED, stage=Stage.PENDING), closed_wall=60)
    scene = Scene(state=replace(state, incidents={1: disputed}))
    handover_of(scene).inherit_recovered(scene.step(up=["web"]))
    assert [alert.subjects for alert in scene.records] == [("web",)]


@pytest.mark.parametrize(("position", "count"), [(RETURNING, 1), (STABLE, 0), ({}, 0)])
def test_crossed_alerts_are_looked_for_until_the_majority_is_stable(position, count) -> None:
    scene = Scene(**position)
    handover = handover_of(scene, Recovery("web", "chat", 80))
    for scene.state in (ledger(), ledger(item())):
        handover.observe(scene.step().context)
    assert list(scene.records) == [record(id="0", by="b", subjects=(), at_wall=80, replaces=("n",))] * count


@pytest.mark.parametrize(
    ("channel", "settled_wall", "count"), [("hook", 99, 1), ("hook", 50, 0), ("chat", 99, 0)]
)
def test_a_recovery_is_repeated_if_its_group_may_have_listed_it_as_firing(
    channel, settled_wall, count
) -> None:
    listing = item(channel=channel, notice=facts(group="g"), attempt=1, settled_wall=settled_wall)
    ended = record(taken_by=channel, subjects=(), replaces=("n",), may_cross=False)
    scene = Scene(ended, **STABLE, state=ledger(listing))
    handover_of(scene).follow_retractions(scene.step().context)
    assert [alert.subjects for alert in scene.records.unresolved] == [("web",)] * count


@pytest.mark.parametrize(("knows", "ending"), [((), ("web",)), ((record(),), ())])
def test_without_a_majority_only_the_peer_that_would_send_a_recovery_marks_it(knows, ending) -> None:
    scene = Scene(record(), answers={"a": PeerState(has_quorum=False, can_notify=True, alerts=knows)})
    handover_of(scene).mark_possible_recoveries(scene.step(up=["web"]))
    assert list(scene.records) == [record(ending=ending)]


@pytest.mark.parametrize(
    ("at_wall", "fails", "recovered_wall", "is_ending"),
    [
        (50, [], None, True),
        (0.5, ["web"], None, False),
        (50, ["web"], 50, False),
        (50, ["web"], 51, True),
    ],
)
def test_with_a_majority_a_current_status_or_a_later_recovery_marks_it(
    at_wall, fails, recovered_wall, is_ending
) -> None:
    state = replace(ledger(), peers={"a": PeerRow(default=Opinion.UP)})
    scene = Scene(record(at_wall=at_wall), **RETURNING, **SECOND, state=state, held={"web": agreed()})
    recoveries = [Recovery("web", "chat", recovered_wall)] if recovered_wall else []
    handover_of(scene, *recoveries).mark_possible_recoveries(scene.step(fails=fails))
    assert [alert.ending for alert in scene.records] == [("web",) * is_ending]


@pytest.mark.parametrize("set_back_s", [0, 20])
@pytest.mark.parametrize(("sent_at", "is_counted"), [(79, False), (80, True)])
def test_a_late_record_stands_for_no_outage_after_the_service_was_up(sent_at, is_counted, set_back_s) -> None:
    state = replace(ledger(), peers={"a": PeerRow(default=Opinion.UP)})
    scene = Scene(record(at_wall=50), **STABLE, state=state, held={"web": agreed(since=80)})
    handover, step, at_wall = handover_of(scene), scene.step(), sent_at - set_back_s
    handover.observe(step.context)
    handover.mark_possible_recoveries(step)
    corrected = replace(step.context.now, wall=step.context.now.wall - set_back_s)
    handover.observe(Context(state, scene.settings, step.context.view, corrected))
    scene.records.learn([record(id="late", by="c", at_wall=at_wall)])
    handover.mark_possible_recoveries(without_statuses(step))
    assert handover.notified(state, frozenset()) == ({("web", "chat"): at_wall} if is_counted else {})


@pytest.mark.parametrize(("count", "is_counted"), [(SERVICES_MAX, False), (SERVICES_MAX + 1, True)])
def test_only_the_latest_times_at_which_subjects_were_up_are_kept(count, is_counted) -> None:
    state = replace(ledger(), peers={"a": PeerRow(default=Opinion.UP)})
    subjects = ("web", "oldest", *(f"other-{number}" for number in range(count - 2)))
    held = dict.fromkeys(subjects, agreed(since=80))
    alerts = (
        record(at_wall=50, subjects=subjects[:2]),
        record(id="next", at_wall=51, subjects=("web", *subjects[2:])),
    )
    scene = Scene(*alerts, **STABLE, state=state, held=held)
    handover, step = handover_of(scene), scene.step()
    handover.observe(step.context)
    handover.mark_possible_recoveries(step)
    scene.records.learn([record(id="late", by="c", at_wall=79, subjects=("oldest", "web"))])
    handover.mark_possible_recoveries(without_statuses(step))
    assert handover.notified(state, frozenset()) == ({("oldest", "chat"): 79} if is_counted else {})


def test_a_status_from_before_the_loss_ends_no_newer_alert() -> None:
    """The ledger's alert would not say that it confirms this one, and the next loss would repeat it."""
    state = replace(ledger(), peers={"a": PeerRow(default=Opinion.UP)})
    scene = Scene(record(at_wall=95), **RETURNING, **SECOND, state=state, held={"web": agreed()})
    handover_of(scene).mark_possible_recoveries(scene.step())
    assert [alert.ending for alert in scene.records] == [()]


@pytest.mark.parametrize(("status", "replaces"), [(ALONE, ("n",)), (WELL, ())])
def test_an_alert_that_the_ledger_lacks_counts_as_pruned_only_with_a_majority(status, replaces) -> None:
    scene = Scene(record(replaces=("n",)), status=status)
    handover_of(scene).follow_retractions(scene.step().context)
    assert list(scene.records) == [record(replaces=replaces)]


def test_the_recovery_of_a_removed_service_stays_with_the_ledger() -> None:
    scene = Scene(
        state=ledger(
            item(service="removed"),
            item("end", service="removed", kind=NoticeKind.RESOLVED, stage=Stage.PENDING),
            closed_wall=60,
        )
    )
    handover_of(scene).inherit_recovered(scene.step())
    assert list(scene.records) == []


PAGE = digest_page("shared")


def on_page(id_: str, number: int, page: str = PAGE, sent_wall: float = 50):
    alert = attempted(sent_wall)
    return replace(alert, id=id_, incident=number, service=id_, channel="pager", notice=facts(page=page))


@pytest.mark.parametrize(
    ("fields", "other", "closed_wall", "position", "taken_wall"),
    [
        ({}, on_page("db", 2), 0, STABLE, 80),
        ({"subjects": ("web",)}, on_page("db", 2, sent_wall=90), 0, STABLE, 100),
        ({}, on_page("db", 2, sent_wall=90), 0, STABLE, None),
        ({}, on_page("db", 2, page=digest_page("other")), 0, STABLE, None),
        ({}, on_page("db", 2), 70, STABLE, None),
        ({}, on_page("db", 2), 0, {"status": ALONE}, None),
        ({"replaces": ()}, on_page("db", 2), 0, STABLE, None),
        ({"key": "own"}, on_page("db", 2, page="own"), 0, STABLE, None),
    ],
)
def test_a_shared_page_is_closed_for_the_alerts_that_had_joined_it(
    fields, other, closed_wall, position, taken_wall
) -> None:
    closed = record(channel="pager", taken_by="pager", subjects=(), replaces=("web",), key=PAGE, at_wall=80)
    summary = item("summary", kind=NoticeKind.MISSED, incident=0)
    state = ledger(on_page("web", 1), other, summary, closed_wall=closed_wall)
    scene = Scene(replace(closed, **fields), state=state, **position)
    for _ in range(2):
        handover_of(scene).observe(scene.step().context)
    taken = [alert for alert in scene.records if alert.id != "m"]
    expected = [replace(closed, replaces=("db",), at_wall=taken_wall)] if taken_wall else []
    assert [replace(alert, id="m", by="a") for alert in taken] == expected
    assert retraction.pending(state, taken) == ({"db": 0.0} if taken_wall else {})


@pytest.mark.parametrize(
    ("id_", "page", "closed_wall", "position", "left"),
    [
        ("m-again-1", PAGE, 0, STABLE, ()),
        ("m", PAGE, 0, STABLE, ("web",)),
        ("m-again-1", digest_page("other"), 0, STABLE, ("web",)),
        ("m-again-1", PAGE, 70, STABLE, ("web",)),
        ("m-again-1", PAGE, 0, {"status": ALONE}, ("web",)),
    ],
)
def test_a_page_is_not_closed_again_while_another_incident_uses_it(id_, page, closed_wall, position, left):
    unsent_end = item("end", incident=2, service="db", channel="pager", kind=NoticeKind.RESOLVED)
    state = ledger(on_page("db", 2, page), replace(unsent_end, stage=Stage.PENDING), closed_wall=closed_wall)
    scene = Scene(record(id=id_, channel="pager", taken_by="pager", key=PAGE), state=state, **position)
    handover_of(scene).release(scene.step())
    assert [alert.subjects for alert in scene.records] == [left]


def test_a_page_that_was_opened_again_is_left_to_the_ledger_only_after_the_retraction() -> None:
    closed = record(channel="pager", taken_by="pager", subjects=(), replaces=("web",), key=PAGE, at_wall=80)
    web, db = on_page("web", 1), replace(on_page("db", 2, sent_wall=90), attempt=1, settled_wall=90)
    scene = Scene(replace(closed, may_cross=False), **STABLE)
    for is_retracted, owed in ((False, [("web",)]), (True, [])):
        scene.state = ledger(replace(web, is_retracted=is_retracted), db)
        step, handover = scene.step(), handover_of(scene)
        handover.follow_retractions(step.context)
        handover.release(step)
        assert [alert.subjects for alert in scene.records.unresolved] == owed


@pytest.mark.parametrize(("page", "left"), [(PAGE, ()), (digest_page("other"), ("web",))])
def test_a_page_is_left_to_the_ledger_if_that_continues_under_its_key(page, left) -> None:
    scene = Scene(
        record(channel="pager", taken_by="pager", key=PAGE), state=ledger(on_page("web", 1, page)), **STABLE
    )
    handover_of(scene).release(scene.step())
    assert [alert.subjects for alert in scene.records] == [left]


def test_an_alert_in_a_digest_can_open_a_closed_page_again() -> None:
    member, digest = in_digest(on_page("db", 2, sent_wall=90))
    state = ledger(member, digest)
    assert [retraction.is_closed_with_page(state, [member], wall) for wall in (80, 95)] == [False, True]
