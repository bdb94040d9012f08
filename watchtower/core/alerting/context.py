"""What the stages of one `decide` pass share: their input, cached results, and builders of notices."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from operator import attrgetter
from typing import Any, TypeVar, TypeVarTuple

from msgspec import UNSET, Struct, field
from msgspec.structs import replace

from watchtower.core.alerting.inhibition import Sources
from watchtower.core.commands import Draft, Drop, Enqueue
from watchtower.core.ledger import outbox
from watchtower.core.ledger.transaction import queue_lengths
from watchtower.core.model import (
    Evidence,
    Incident,
    Instant,
    Level,
    Notice,
    Notification,
    Opinion,
    Problem,
    Severity,
    State,
    Verdict,
    Vote,
    finding_of,
)
from watchtower.core.probing.redundancy import is_watched
from watchtower.core.records.certificates import is_certificate
from watchtower.core.schema.prometheus import alert_severity
from watchtower.core.settings import Settings
from watchtower.core.verdicts import certificates, evaluate
from watchtower.core.view import View

_Args = TypeVarTuple("_Args")
_T = TypeVar("_T")


class Context(Struct, frozen=True):
    """The input of one pass. `memo` holds the results of `per_pass` functions.

    The rules for incidents are applied only to `subjects`; None means all. The `sources` of inhibition are
    recomputed unless they are given. Without a majority, `own_votes` has this peer's failing and suspect
    votes. `turn` counts the passes of an agenda.
    """

    state: State
    settings: Settings
    view: View
    now: Instant
    subjects: AbstractSet[str] | None = None
    sources: Sources | None = None
    own_votes: Mapping[str, Vote] | None = None
    turn: int | None = None
    memo: dict[object, Any] = field(default_factory=dict)

    @property
    def resumed_wall(self) -> float:
        """When reports resumed after a loss of the majority or a restart."""
        return self.now.wall - (self.now.boot - self.view.resumed_boot)

    def enqueue(self, incident: int, draft: Draft) -> Enqueue:
        """The command that queues `draft`."""
        epoch, rev = self.state.lease.epoch, self.state.policy_rev
        return Enqueue(epoch=epoch, incident=incident, draft=draft, at_wall=self.now.wall, policy_rev=rev)

    def drop(self, item: Notification, reason: str) -> Drop:
        """The command that withdraws `item`."""
        return Drop(epoch=self.state.lease.epoch, id=item.id, reason=reason, policy_rev=self.state.policy_rev)


def per_pass(function: Callable[[Context, *_Args], _T]) -> Callable[[Context, *_Args], _T]:
    """Cache a function's results in the Context, which is not hashable and lives for one pass."""

    def cached(context: Context, *args: *_Args) -> _T:
        result: _T | None = context.memo.get((function, args))
        if result is None:
            result = context.memo[function, args] = function(context, *args)
        return result

    return cached


@per_pass
def queued(context: Context) -> list[Notification]:
    """The unfinished messages that do not wait for their group, oldest first."""
    return context.state.queued()


@per_pass
def narrowed(context: Context) -> State:
    """The state with its outbox narrowed to the subjects of this pass and of the `queued` messages."""
    if context.subjects is None:
        return context.state
    return outbox.narrowed_to_subjects(
        context.state, context.subjects | {item.service for item in queued(context)}
    )


@per_pass
def notifications_by_subject(context: Context) -> dict[str, list[Notification]]:
    """The notifications of the `narrowed` state, by subject."""
    found: dict[str, list[Notification]] = {}
    for item in narrowed(context).notifications.values():
        found.setdefault(item.service, []).append(item)
    return found


def notifications_of(context: Context, incident: Incident) -> list[Notification]:
    """The notifications about an incident of this pass, except those of outages that have ended."""
    items = notifications_by_subject(context).get(incident.service, ())
    return [
        item
        for item in items
        if item.incident == incident.number and not outbox.has_outage_ended(incident, item)
    ]


def of_problem(incident: Incident, items: Iterable[Notification]) -> list[Notification]:
    """Those of the `notifications_of` an incident that are about its open outage, if it has one."""
    return [item for item in items if item.notice.outage] if incident.outage_number else list(items)


def number_of(incident: Incident) -> str:
    """Part of an alert's id: `17`, or `17-1-2` during the second outage of incident 17."""
    course = incident.course
    if not course or not (course.ended or (course.outage and course.warning)):
        return str(incident.number)
    return f"{incident.number}-{course.ended_count}-{incident.outage_number}"


@per_pass
def open_incidents(context: Context) -> list[Incident]:
    """The open incidents of the subjects of this pass, oldest first."""
    state = context.state
    if context.subjects is None:
        return [incident for incident in state.incidents.values() if incident.is_open]
    return sorted(
        filter(None, map(state.open_incident, context.subjects)), key=lambda incident: incident.number
    )


def is_full(context: Context, channel: str) -> bool:
    """True if the outbox sheds further alerts for the channel."""
    return outbox.is_full(_queue_lengths(context), channel, context.state.gate)


@per_pass
def _queue_lengths(context: Context) -> Counter[str]:
    return queue_lengths(queued(context))


def severity(subject: str, level: Level, settings: Settings) -> Severity:
    """The severity of `subject` at `level`: one step lower for degraded and partial."""
    service = settings.services.get(subject)
    whole = service.severity if service else Severity.CRITICAL
    return whole if level in (Level.DOWN, Level.UP) else whole.milder


def severity_now(context: Context, subject: str, level: Level) -> Severity:
    """Like `severity`, but not lowered for a partial outage in which no voter sees the service up."""
    if alert := (context.state.alerts or {}).get(subject):
        return alert_severity(alert)
    if certificate := (context.state.certificates or {}).get(subject):
        severities = (severity(name, Level.DEGRADED, context.settings) for name in certificate.users)
        return min(severities, key=attrgetter("rank"), default=Severity.WARNING)
    if level is Level.PARTIAL:
        held, service = context.view.held_verdicts.get(subject), context.settings.services.get(subject)
        counts = held.verdict.counts if held else {}
        if service and counts.get(Opinion.DOWN) and not counts.get(Opinion.UP):
            return service.severity
    return severity(subject, level, context.settings)


def notice(
    context: Context, subject: str, level: Level, why: Verdict | Incident, since_wall: float
) -> Notice:
    """A notice about `subject` with the reason of `why`, and the current votes as evidence."""
    service = context.settings.services.get(subject)
    seen: tuple[Evidence, ...] = ()
    if service is not None:
        seen = evaluate.evidence(service, context.state, context.view, context.now)
    elif is_certificate(subject):
        seen = certificates.evidence(context.state, subject, context.now.wall)
    return Notice(
        level=level,
        reason=why.reason,
        stored_meaning=why.meaning,
        since_wall=since_wall or context.now.wall,
        at_wall=context.now.wall,
        evidence=seen,
        severity=severity_now(context, subject, level),
    )


def agreed_finding(context: Context, subject: str) -> str:
    """The finding that a majority of the voters has confirmed, or ""."""
    if is_certificate(subject):
        return certificates.finding(context.state, subject, context.now.wall)
    service = context.settings.services.get(subject)
    if service is None or not (service.target.has_findings or is_watched(service.expect + service.warn)):
        return ""
    seen = evaluate.evidence(service, context.state, context.view, context.now)
    finding = finding_of(seen)
    confirmed = sum(finding_of((vote,)) == finding and not vote.suspect for vote in seen)
    return finding if 2 * confirmed > len(seen) else ""


def notice_of(context: Context, incident: Incident, step: int = 0) -> Notice:
    """A notice about an open incident, with the current reason and votes if these support its status.

    They do not for a moment after a revision or a restart.
    """
    held = context.view.held_verdicts.get(incident.service)
    verdict = held.verdict if held is not None and held.verdict.level is incident.level else None
    current = notice(context, incident.service, incident.level, verdict or incident, incident.since_wall)
    if verdict is None and incident.evidence:
        current = replace(current, evidence=incident.evidence)
    return with_problem(replace(current, severity=incident.severity, step=step), incident.problem)


def with_problem(content: Notice, problem: Problem | None) -> Notice:
    """The notice as one about that problem."""
    if problem is None:
        return content
    is_plain = problem.since_wall == content.since_wall and problem.failures == 1 and not problem.well_wall
    is_plain = is_plain and not (problem.is_flapping or problem.additions)
    return replace(content, outage=problem.number or UNSET, problem=UNSET if is_plain else problem)
