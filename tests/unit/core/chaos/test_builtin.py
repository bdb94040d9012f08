"""Plans of the built-in experiments, and the judgement of what the ledger shows."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import Book, down, instant, peer_services, settings
from support.web.world import NOW, world

from watchtower.core.chaos.builtin import RECOVERY_S, plan, progress, stopped_by
from watchtower.core.commands import Open
from watchtower.core.model import (
    Attempt,
    Incident,
    Level,
    Notice,
    NoticeKind,
    Notification,
    Opinion,
    Outcome,
    Stage,
)
from watchtower.core.records.chaos import Run, RunOutcome
from watchtower.core.rules.chaos_builtin import LEAD_S, TEST_OUTAGE, outage_verdicts
from watchtower.core.settings import WAN
from watchtower.core.status import Snapshot

FAULT = NOW - 40
RUN = Run(id="1", experiment="kill-alerter", target="b", deadline_s=32, started_wall=FAULT - LEAD_S)


def sent(incident: int, kind: NoticeKind, at_s: float, attempt: int = 1, **fields: Any) -> Notification:
    """A notification that peer a delivered `at_s` after the fault."""
    accepted = Attempt(number=attempt, peer="a", outcome=Outcome.ACCEPTED, detail="", at_wall=FAULT + at_s)
    item = Notification(
        id=f"{incident}-{kind}", order=1, incident=incident, service="", kind=kind, channel="chat", lane="",
        sender="a", notice=Notice(level=Level.DOWN, reason="", since_wall=FAULT, at_wall=FAULT),
        stage=Stage.DELIVERED, attempt=attempt, attempts=(accepted,), created_wall=FAULT + 1,
        settled_wall=FAULT + at_s,
    )  # fmt: skip
    return replace(item, **fields)


def after(*changed: Notification, subjects: tuple[str, ...] = ("peer/b", TEST_OUTAGE)) -> Snapshot:
    """Ten seconds after a fault during which all went well, but for `changed`."""
    incidents = {
        number: Incident(
            number=number, service=subject, level=Level.DOWN, reason="", since_wall=FAULT,
            opened_wall=FAULT + 4, closed_wall=FAULT + 32,
        )
        for number, subject in enumerate(subjects, 1)
    }  # fmt: skip
    times = ((NoticeKind.FIRING, 5), (NoticeKind.RESOLVED, 33))
    items = [*(sent(number, kind, at_s) for number in incidents for kind, at_s in times), *changed]
    snap = world().snap
    state = replace(snap.state, incidents=incidents, notifications={one.id: one for one in items})
    return replace(snap, state=state)


def in_flight(at_s: float, channel: str) -> Notification:
    """One from before the fault, whose first claim was never settled."""
    return sent(9, NoticeKind.FIRING, at_s, attempt=2, created_wall=FAULT - 1, channel=channel)


@pytest.mark.parametrize(
    ("changed", "outcome", "summary"),
    [
        (sent(2, NoticeKind.FIRING, 7.0), "held", "Nothing lost, nothing repeated."),
        (sent(2, NoticeKind.FIRING, 7.1), "failed", "within 5 s (guarantee 14). Observed: 5.1 s"),
        (sent(2, NoticeKind.FIRING, 5, attempt=2), "failed", "more than once"),
        (sent(2, NoticeKind.FIRING, 5, id="again"), "failed", "more than once"),
        (sent(1, NoticeKind.FIRING, 5, stage=Stage.CANCELLED), "failed", "not delivered to chat"),
        (sent(1, NoticeKind.RESOLVED, 5, stage=Stage.PENDING), "running", ""),
        (in_flight(20, "chat"), "held", "may have arrived twice"),
        (in_flight(21, "chat"), "failed", "21.0 s to chat"),
        (in_flight(39, "mail"), "held", ""),
    ],
)
def test_a_run_is_judged_by_the_guarantees(changed: Notification, outcome: str, summary: str) -> None:
    """Late, lost and repeated alerts fail it."""
    found = progress(RUN, after(changed))
    assert found.outcome == outcome
    assert summary in found.summary


def test_distant_peers_have_three_times_as_long() -> None:
    snap = after(sent(2, NoticeKind.FIRING, 17))
    settings = replace(snap.settings, cluster=replace(snap.settings.cluster, timing=WAN))
    assert progress(RUN, replace(snap, settings=settings)).outcome is RunOutcome.HELD


def test_a_fault_that_nobody_noticed_fails() -> None:
    """The peer must have been reported as down."""
    assert "0 incidents" in progress(RUN, after(subjects=(TEST_OUTAGE,))).summary


def test_a_real_outage_aborts() -> None:
    assert progress(RUN, after(subjects=("peer/b", TEST_OUTAGE, "shop"))).outcome is RunOutcome.ABORTED


@pytest.mark.parametrize("kind", [one for one in NoticeKind if one.is_of_incident])
@pytest.mark.parametrize("subject", ["shop", "alert/DiskFull", "peer/c", "channel/mail", "cluster"])
def test_any_real_message_repairs_its_channel(kind: NoticeKind, subject: str) -> None:
    run = replace(RUN, experiment="break-channel", target="chat")
    waiting = sent(9, kind, -9, service=subject, stage=Stage.PENDING, created_wall=FAULT - 10)
    digest = sent(0, NoticeKind.DIGEST, 0, stage=Stage.PENDING)

    def cause(**fields: Any) -> str:
        return stopped_by(run, after(digest, replace(waiting, **fields), subjects=()))

    assert (
        cause()
        == cause(stage=Stage.DIGESTED, digest=digest.id)
        == f"a real alert about {subject.replace('/', ' ')}"
    )
    assert cause(channel="mail") == cause(stage=Stage.DELIVERED) == ""
    assert cause(service="channel/chat") == cause(service=f"{TEST_OUTAGE}/chat") == ""


def test_a_run_from_a_backup_has_no_result() -> None:
    """Nor does it wait for a peer that the restored cluster does not have."""
    snap = after(subjects=())
    found = progress(replace(RUN, target="x"), replace(snap, state=replace(snap.state, founded_wall=NOW - 1)))
    assert (found.outcome, found.is_gone) == (RunOutcome.ABORTED, True)


def test_a_peer_that_stays_away_is_not_restored() -> None:
    """The run waits for it, but not forever."""
    snap = after()
    rows = {**snap.state.peers, "b": replace(snap.state.row("b"), reported_wall=FAULT)}
    snap = replace(snap, state=replace(snap.state, peers=rows))
    aborted = replace(RUN, abort="jane")
    assert progress(aborted, snap).outcome is RunOutcome.RUNNING
    late = progress(aborted, replace(snap, now=replace(snap.now, wall=NOW + RECOVERY_S)))
    assert (late.outcome, late.is_gone) == (RunOutcome.ABORTED, False)


@pytest.mark.parametrize(("at_s", "is_down"), [(1.9, False), (2, True), (29.9, True), (30, False)])
def test_the_test_outage_ends_without_the_runner(at_s: float, *, is_down: bool) -> None:
    """It follows from the start of the run alone."""
    snap = world().snap
    assert bool([*outage_verdicts(replace(snap.state, runs=(RUN,)), snap.settings, FAULT + at_s)]) is is_down


@pytest.mark.parametrize(
    ("name", "target"),
    [("kill-alerter", "b"), ("kill-peer", "c"), ("cut-network", "b"), ("break-channel", "chat")],
)
def test_default_targets(name: str, target: str) -> None:
    """Peer a is asked, and b is the alerter."""
    found = plan(name, world().snap)
    assert (found.run.target, found.refusal) == (target, "")


@pytest.mark.parametrize(
    ("name", "target", "members", "refusal"),
    [
        ("kill-alerter", "a", "abc", "not the alerter"),
        ("kill-peer", "x", "abc", "unknown peer"),
        ("break-channel", "x", "abc", "unknown channel"),
        ("kill-peer", "", "b", "no majority"),
        ("cut-network", "", "ab", "no majority"),
        ("kill-alerter", "", "abd", "no majority"),
    ],
)
def test_refusals(name: str, target: str, members: str, refusal: str) -> None:
    """These refusals cannot be forced."""
    snap = world().snap
    snap = replace(snap, state=replace(snap.state, members=tuple(members)))
    assert refusal in plan(name, snap, target).refusal


@pytest.mark.parametrize(
    ("peer", "opinion", "after_fault_s", "is_opened"),
    [
        ("b", Opinion.DEGRADED, 35, False),
        ("b", Opinion.DEGRADED, 65, True),
        ("b", Opinion.DOWN, 35, True),
        ("c", Opinion.DEGRADED, 35, True),
    ],
)
def test_only_the_thawed_peer_may_be_degraded_without_an_alert(
    peer: str, opinion: Opinion, after_fault_s: float, *, is_opened: bool
) -> None:
    book, boot = Book(), 1_000.0
    for voter in "abc".replace(peer, ""):
        book.report(voter, {f"peer/{peer}": replace(down(), opinion=opinion)})
    run = replace(RUN, started_wall=instant(boot).wall - after_fault_s - LEAD_S)
    book.state = replace(book.state, runs=(run,))
    commands, _ = book.decided(settings(*peer_services()), boot)
    assert any(isinstance(one, Open) and one.service == f"peer/{peer}" for one in commands) is is_opened


@pytest.mark.parametrize(("resolved", "outcome"), [(True, "failed"), (False, "held")])
def test_a_disabled_recovery_does_not_count_as_missing(outcome: str, *, resolved: bool) -> None:
    """Most channels that are imported from Alertmanager disable recoveries."""
    snap = after()
    alerts = {key: one for key, one in snap.state.notifications.items() if one.kind.is_alert}
    channels = {name: replace(one, resolved=resolved) for name, one in snap.settings.channels.items()}
    state, changed = replace(snap.state, notifications=alerts), replace(snap.settings, channels=channels)
    assert progress(RUN, replace(snap, state=state, settings=changed)).outcome == outcome
