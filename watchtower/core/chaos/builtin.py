"""What a built-in experiment will do, and whether its run meets the guarantees.

Both follow from one peer's snapshot, so any peer can evaluate a run that another has begun.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, pairwise
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import routing
from watchtower.core.alerting.context import Context
from watchtower.core.formatting import suggestion
from watchtower.core.model import Incident, Level, NoticeKind, Notification, Outcome, Severity, Stage
from watchtower.core.records.chaos import Run, RunCheck, RunEvent, RunOutcome
from watchtower.core.rules import oncall
from watchtower.core.rules.channels import read_by_people
from watchtower.core.rules.chaos_builtin import (
    BREAK_CHANNEL,
    KILL_ALERTER,
    KILL_PEER,
    LEAD_S,
    TEST_OUTAGE,
    OwnFault,
    own_fault,
    slowness,
)
from watchtower.core.status import Snapshot
from watchtower.core.verdicts.quorum import ineligible

NEW_INCIDENT_S: Final = 5.0
IN_FLIGHT_S: Final = 20.0
IN_FLIGHT_MAIL_S: Final = 40.0
"""These three limits are the times of guarantee 14."""
FALLBACK_S: Final = 60.0
"""The time limit of guarantee 20."""
RECOVERY_S: Final = 120.0
"""How long to wait for recoveries after the fault. It allows for a backoff and an open circuit breaker."""
_IGNORED_KINDS: Final = (NoticeKind.DIGEST, NoticeKind.TEST, NoticeKind.AUDIT)


class BuiltinPlan(Struct, frozen=True, kw_only=True):
    """What a built-in experiment would do now. Unless there is a `refusal`, `run` with an id starts it."""

    text: str
    expects: tuple[str, ...]
    refusal: str
    run: Run


class Progress(Struct, frozen=True, kw_only=True):
    """The progress of a built-in experiment. `is_gone` means that the fault has ended."""

    events: tuple[RunEvent, ...]
    checks: tuple[RunCheck, ...]
    outcome: RunOutcome
    summary: str
    is_gone: bool


# Before the run


def plan(name: str, snap: Snapshot, target: str = "") -> BuiltinPlan:
    """The plan of the built-in experiment `name`; `target` is a peer or channel instead of the default."""
    target = target or _default_target(name, snap)
    if name == BREAK_CHANNEL:
        target = oncall.channel_of(target, snap.settings, snap.state.swaps, snap.now.wall)
    run = Run(id="", experiment=name, target=target, deadline_s=0.0)
    fault = own_fault(run, snap.settings)
    if name == BREAK_CHANNEL:
        text = f"Channel {target} will be {_fault_text(fault)} for {fault.for_s:g} s. A real alert ends that."
    else:
        others = " and ".join(peer for peer in snap.state.members if peer != target)
        role = " is the alerter and" if target == snap.state.lease.holder else ""
        text = (
            f"Peer {target}{role} will be {_fault_text(fault)} for {fault.for_s:g} s. {others} keep running."
        )
    run = replace(
        run,
        deadline_s=LEAD_S + fault.for_s,
        action=f"{_title(fault.subject)} is {_fault_text(fault)} for {fault.for_s:g} s",
        restore="a timer in the peer, set together with the fault",
        services=() if name == BREAK_CHANNEL else (fault.subject,),
    )
    expects = tuple(
        one.expected for one in _Observations(replace(fault, from_wall=snap.now.wall), snap).checks()
    )
    return BuiltinPlan(text=text, expects=expects, refusal=refusal(name, target, snap), run=run)


def refusal(name: str, target: str, snap: Snapshot) -> str:
    """Why the experiment cannot run, not even by force, or ""."""
    channels = snap.settings.alert_channels
    if name == BREAK_CHANNEL and channels:
        return "" if target in channels else f"unknown channel: {suggestion(target, channels)}"
    if not _routed(snap):
        return "no channel would get the test outage: add one under `notify:`, or a route for critical alerts"
    return _peer_refusal(name, target, snap)


def _peer_refusal(name: str, target: str, snap: Snapshot) -> str:
    state = snap.state
    left = [one for one in state.members if one != target and not ineligible(state, one, snap.view, snap.now)]
    if target not in state.members:
        return f"unknown peer: {suggestion(target, state.members)}"
    if len(left) <= len(state.members) // 2:
        return f"without {target} there would be no majority: it takes at least three healthy peers"
    if name == KILL_ALERTER and target != state.lease.holder:
        return f"peer {target} is not the alerter now"
    return ""


def _default_target(name: str, snap: Snapshot) -> str:
    if name == BREAK_CHANNEL:
        return next(iter(_routed(snap) or read_by_people(snap.settings)), "")
    alerter = snap.state.lease.holder
    others = [peer for peer in snap.state.members if peer != alerter]
    # Avoid the peer that handles the request, because the caller may reach no other.
    return min(others, key=snap.settings.me.__eq__, default=alerter) if name == KILL_PEER else alerter


def _routed(snap: Snapshot) -> tuple[str, ...]:
    return routing.audience(
        TEST_OUTAGE,
        Level.DOWN,
        Severity.CRITICAL,
        settings=snap.settings,
        at_wall=snap.now.wall,
        swaps=snap.state.swaps,
    ).at_once


def _fault_text(fault: OwnFault) -> str:
    if fault.name == BREAK_CHANNEL:
        return "unreachable"
    return "frozen" if fault.is_freeze else "cut off from the other peers"


def _title(subject: str) -> str:
    return "test outage" if subject.startswith(TEST_OUTAGE) else subject.replace("/", " ")


# During the run


def progress(run: Run, snap: Snapshot) -> Progress:
    """The timeline and the checks so far, and the outcome once nothing more is waited for."""
    fault = own_fault(run, snap.settings)
    seen = _Observations(fault, snap)
    checks = tuple(seen.checks())
    stopper = run.abort or stopped_by(run, snap)
    abort = stopper and f"Stopped by {stopper}."
    if run.outcome in (RunOutcome.ABORTED, RunOutcome.INTERRUPTED):
        abort = run.summary or "Stopped."
    # A channel is repaired by the end of the run; a peer that is frozen or cut off cannot learn of that.
    is_gone = seen.is_gone() or (bool(abort) and fault.name == BREAK_CHANNEL)
    is_late = snap.now.wall > fault.until_wall + RECOVERY_S
    outcome, summary = RunOutcome.RUNNING, ""
    if abort and (is_gone or is_late):
        outcome, summary, checks = RunOutcome.ABORTED, abort, ()
    elif is_late or (is_gone and seen.is_settled()):
        outcome, summary = _outcome(checks, seen.in_flight())
    events = tuple(sorted(seen.events(), key=lambda event: event.at_s))
    return Progress(events=events, checks=checks, outcome=outcome, summary=summary, is_gone=is_gone)


def stopped_by(run: Run, snap: Snapshot) -> str:
    """What aborts the run, or "". The answer does not change when the real alert has been delivered."""
    if run.started_wall < snap.state.founded_wall <= snap.now.wall:
        return "a restore or rescue of the cluster"
    fault = own_fault(run, snap.settings)
    subjects = chain(_critical_subjects(fault, snap), _waiting_subjects(fault, snap))
    real = next((one for one in subjects if one != fault.subject and not one.startswith(TEST_OUTAGE)), None)
    return "" if real is None else f"a real alert about {_title(real) or 'several services'}"


def _critical_subjects(fault: OwnFault, snap: Snapshot) -> Iterator[str]:
    """The services, peers and alerts from Prometheus that have become critical during the fault."""
    for one in snap.state.incidents.values():
        if one.severity is Severity.CRITICAL and (one.alert or one.service in snap.settings.services):
            steps = pairwise(one.timeline)
            fell = (step.at_wall for last, step in steps if last.level is not step.level is Level.DOWN)
            if any(fault.from_wall <= wall < fault.until_wall for wall in (one.opened_wall, *fell)):
                yield one.service


def _waiting_subjects(fault: OwnFault, snap: Snapshot) -> Iterator[str]:
    """The subjects of the messages for a broken channel, of any severity. A digest counts by its members."""
    items = snap.state.notifications
    for one in items.values() if fault.name == BREAK_CHANNEL else ():
        if (
            one.channel == fault.target
            and one.kind not in _IGNORED_KINDS
            and one.created_wall < fault.until_wall
        ):
            sent = items.get(one.digest, one)
            if not sent.stage.finished or sent.settled_wall >= fault.from_wall:
                yield one.service


def _outcome(checks: tuple[RunCheck, ...], in_flight: list[Notification]) -> tuple[RunOutcome, str]:
    for check in checks:
        if not check.held:
            return RunOutcome.FAILED, f"Expected: {check.expected}. Observed: {check.observed}."
    if any(map(may_repeat, in_flight)):
        return RunOutcome.HELD, "Nothing lost. A message in flight may have arrived twice (guarantee 12)."
    return RunOutcome.HELD, "Nothing lost, nothing repeated."


class _Observations:
    """What the ledger shows of one fault: its own incident, the test outage, and their notifications."""

    def __init__(self, fault: OwnFault, snap: Snapshot) -> None:
        self._fault, self._snap = fault, snap
        self._since = [one for one in snap.state.incidents.values() if one.opened_wall >= fault.from_wall]
        # The only channel has nowhere to report its own failure.
        is_alone = fault.name == BREAK_CHANNEL and len(snap.settings.alert_channels) == 1
        self._subjects = (fault.outage,) if is_alone else (fault.subject, fault.outage)

    def is_gone(self) -> bool:
        """True when the time is over and a peer has reported again."""
        fault, snap = self._fault, self._snap
        if fault.name == BREAK_CHANNEL or fault.target not in snap.state.members:
            return snap.now.wall >= fault.until_wall
        return snap.state.row(fault.target).reported_wall >= fault.until_wall

    def is_settled(self) -> bool:
        """True when the incidents are resolved and nothing waits to be sent."""
        kinds = (NoticeKind.FIRING, NoticeKind.RESOLVED)
        items = [one for subject in self._subjects for kind in kinds for one in self._sent(subject, kind)]
        is_open = any(one.is_open and one.service in self._subjects for one in self._since)
        return not is_open and all(one.stage.finished for one in (*items, *self.in_flight()))

    def events(self) -> Iterator[RunEvent]:
        """Yield the events of the fault and of each delivery."""
        fault = self._fault
        if self._snap.now.wall >= fault.from_wall:
            yield RunEvent(at_s=0.0, kind="fault", text=f"{fault.target} {_fault_text(fault)}")
        for subject, alert, end in (
            (fault.subject, f'"DOWN {_title(fault.subject)}"', f"{fault.target} is back, resolved"),
            (fault.outage, "test outage", "test outage resolved"),
        ):
            for item in _delivered(self._sent(subject, NoticeKind.FIRING)):
                yield self._event(item, "delivered", f"{alert} delivered by {sender_of(item)}")
            for item in _delivered(self._sent(subject, NoticeKind.RESOLVED)):
                yield self._event(item, "resolved", end)
        for item in _delivered(self.in_flight()):
            yield self._event(item, "delivered", f"message of {fault.target} delivered by {sender_of(item)}")

    def checks(self) -> Iterator[RunCheck]:
        """Check every expectation. One that is not met yet counts as failed."""
        fault, settings = self._fault, self._snap.settings
        for subject in self._subjects:
            yield self._once(subject, NoticeKind.FIRING, f"{_title(subject)}: one alert")
            yield self._once(subject, NoticeKind.RESOLVED, f"{_title(subject)}: resolved once")
        alerts = self._sent(fault.outage, NoticeKind.FIRING)
        if fault.name != BREAK_CHANNEL:
            limit_s = NEW_INCIDENT_S * slowness(settings)
            yield self._within(alerts, limit_s, f"a new incident is sent within {limit_s:g} s (guarantee 14)")
            yield self._taken_over()
        elif (channel := settings.channels.get(fault.target)) and channel.fallback:
            expected = f"the fallback {channel.fallback} is notified within {FALLBACK_S:g} s (guarantee 20)"
            swaps = self._snap.state.swaps
            copies = [
                one
                for one in alerts
                if one.channel == oncall.fallback_of(fault.target, settings, swaps, one.created_wall)
            ]
            yield self._within(copies, FALLBACK_S, expected)

    def _event(self, item: Notification, kind: str, text: str) -> RunEvent:
        where = f" on {item.channel}" if len(self._snap.settings.alert_channels) > 1 else ""
        at_s = round(item.settled_wall - self._fault.from_wall, 2)
        note = "maybe twice" if may_repeat(item) else "once"
        return RunEvent(at_s=at_s, kind=kind, text=text + where, note=note)

    def _incidents(self, subject: str) -> list[Incident]:
        return [one for one in self._since if one.service == subject]

    def _sent(self, subject: str, kind: NoticeKind) -> list[Notification]:
        """The notifications of that kind, each replaced by its digest if it is in one."""
        numbers, items = {one.number for one in self._incidents(subject)}, self._snap.state.notifications
        found = (one for one in items.values() if one.incident in numbers and one.kind is kind)
        return [items.get(one.digest, one) for one in found]

    def in_flight(self) -> list[Notification]:
        """The messages that the peer had claimed, and not settled, when the fault began."""
        fault = self._fault
        return [
            one
            for one in self._snap.state.notifications.values()
            if fault.name != BREAK_CHANNEL
            and one.created_wall < fault.from_wall
            and (not one.stage.finished or one.settled_wall > fault.from_wall)
            and (one.owner == fault.target or _was_taken_over(one, fault.target))
        ]

    def _once(self, subject: str, kind: NoticeKind, expected: str) -> RunCheck:
        incidents, items = self._incidents(subject), self._sent(subject, kind)
        channels = [one.channel for one in _delivered(items)]
        lost = sorted({one.channel for one in items}.difference(channels))
        problem = ""
        if len(incidents) != 1:
            problem = f"{len(incidents)} incidents"
        elif not items and kind is NoticeKind.RESOLVED and self._is_end_declined(incidents[0]):
            return RunCheck(expected=expected, held=True, observed="ended; recovery messages are turned off")
        elif not items:
            problem = "no notification: it is still open, muted, or no route selects a channel"
        elif lost:
            problem = f"not delivered to {', '.join(lost)}"
        elif len(set(channels)) < len(channels) or any(map(may_repeat, items)):
            problem = "sent more than once"
        observed = problem or f"once to {', '.join(channels)}"
        return RunCheck(expected=expected, held=not problem, observed=observed)

    def _is_end_declined(self, incident: Incident) -> bool:
        snap = self._snap
        context = Context(snap.state, snap.settings, snap.view, snap.now)
        alerts = (one for one in snap.state.notifications.values() if one.incident == incident.number)
        is_wanted = any(routing.wants_recovery(context, incident, one.channel, one.notice) for one in alerts)
        return not incident.is_open and not (is_wanted and snap.settings.alerting.resolved)

    def _within(self, items: list[Notification], limit_s: float, expected: str) -> RunCheck:
        """Check the delivery time of the fastest channel, because providers' delays are not guaranteed."""
        first_wall = min((one.settled_wall for one in _delivered(items)), default=None)
        if first_wall is None:
            return RunCheck(expected=expected, held=False, observed="not delivered")
        took_s = first_wall - self._fault.outage_wall
        return RunCheck(expected=expected, held=took_s <= limit_s, observed=f"{took_s:.1f} s after detection")

    def _taken_over(self) -> RunCheck:
        settings, factor = self._snap.settings, slowness(self._snap.settings)
        mail = {name for name, channel in settings.channels.items() if channel.traits.has_slow_delivery}
        plain_s, mail_s = IN_FLIGHT_S * factor, IN_FLIGHT_MAIL_S * factor
        took = [
            (
                one.channel,
                (one.settled_wall if one.stage.finished else self._snap.now.wall) - self._fault.from_wall,
            )
            for one in self.in_flight()
        ]
        return RunCheck(
            expected=f"a message in flight is sent within {plain_s:g} s, by mail {mail_s:g} s (guarantee 14)",
            held=all(took_s <= (mail_s if channel in mail else plain_s) for channel, took_s in took),
            observed=", ".join(f"{took_s:.1f} s to {channel}" for channel, took_s in took)
            or "none in flight",
        )


def _delivered(items: list[Notification]) -> list[Notification]:
    return [one for one in items if one.stage is Stage.DELIVERED]


def sender_of(item: Notification) -> str:
    """The peer that delivered the item."""
    return next((one.peer for one in item.attempts if one.outcome is Outcome.ACCEPTED), item.sender)


def _was_taken_over(item: Notification, peer: str) -> bool:
    """True if the claim before the last was never settled, or was settled late by `peer`."""
    before = [one for one in item.attempts if one.number == item.attempt - 1]
    return item.attempt > 1 and all(one.peer == peer for one in before)


def may_repeat(item: Notification) -> bool:
    """True if more than one attempt may have arrived. One that was never settled may have."""
    is_unsettled = item.attempt > 1 and all(one.number != item.attempt - 1 for one in item.attempts)
    arrived = sum(one.outcome in (Outcome.ACCEPTED, Outcome.AMBIGUOUS) for one in item.attempts)
    return arrived + is_unsettled > 1
