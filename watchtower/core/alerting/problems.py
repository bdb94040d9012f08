"""The problems of an incident: which outage or warning people are told of, and when that has ended.

The status of an incident is always exact. Its `Course` decides about its messages, by these invariants:

1. An incident has at most one open outage, and one warning. Each has its own start, alerts, pages, escalation
   and acknowledgement. Messages are about the outage while one is open, and else about the warning.
2. What people were told covers that problem, its worst status and its failing conditions, and no more. A new
   outage, a worse status, another condition and a failure that lasts after flapping are news. So is a
   failure of an outage for which the acknowledgement was not given.
3. A problem stays open until it has not failed for its wait. A failure within the wait is the same problem.
   During the wait the escalation stands still, and only the news of a warning is sent.

        the problem                      waits for
        is flapping                      twice the longest gap between its failures, within bounds
        is an outage, a warning remains  one interval, if somebody has been told of it
        any other                        nothing

   An outage that leaves a warning waits for nothing if it was muted throughout.
4. A problem is flapping if it begins within one interval of a recovery, or is the third within 60 intervals.
   So is an outage whose probes keep failing, confirmed or not. It ends four intervals after the last of those
   at the earliest. With `alerting.flap`, only the count of changes decides about flapping, and its wait.

Everything here computes the next course. incidents.py proposes it, ledger/incidents.py ends pages and
acknowledgements accordingly, and announce.py sends the news.
"""

from __future__ import annotations

import math
from collections import Counter
from itertools import pairwise
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import flapping, routing
from watchtower.core.alerting.context import Context, notifications_of, severity, severity_now
from watchtower.core.history.downtime import down_periods
from watchtower.core.ledger import incidents, outbox
from watchtower.core.ledger.incidents import Move
from watchtower.core.model import (
    CLOCKS_DIFFER_S,
    DOWN_FOR_SOME,
    Course,
    Flapping,
    Incident,
    Level,
    NoticeKind,
    Notification,
    Opinion,
    Problem,
    Severity,
)
from watchtower.core.records.chaos import RunOutcome
from watchtower.core.rules import placement
from watchtower.core.settings import CHANNEL_PREFIX, CLUSTER_SUBJECT, Service, Settings
from watchtower.core.targets import HeartbeatTarget, PeerTarget
from watchtower.core.verdicts import evaluate, quorum
from watchtower.core.view import HeldVerdict

INTERVAL_MAX_S: Final = 60.0
UNPROBED_INTERVAL_S: Final = 30.0
"""The interval of heartbeats, peers and channels."""
MEMORY_INTERVALS: Final = 60
MEMORY_MIN_S: Final = 300.0
"""Within these, the third failure is flapping, and a condition that fails again is no news."""
WAIT_MIN_INTERVALS: Final = 4
WAIT_MAX_S: Final = 1_800.0
LASTING_INTERVALS: Final = 4
LASTING_MIN_S: Final = 60.0
"""A failure that lasts this long settles the flapping."""
AFTER_EXPERIMENT_S: Final = 30.0
"""A failure that is confirmed this soon after an experiment is still put down to it."""
ENDED_KEPT: Final = 5
_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)


class Status(Struct, frozen=True, kw_only=True):
    """What the votes say of a subject now. `conditions` are those of a warning that fail."""

    level: Level
    severity: Severity
    is_outage: bool = False
    since_wall: float = 0.0
    conditions: frozenset[str] = frozenset()
    keeps_failing: bool = False


def applies(context: Context, subject: str) -> bool:
    """True if the subject's incidents get a course. The others follow flapping.py, and ease in silence."""
    if context.own_votes is not None:
        return False
    is_own = subject == CLUSTER_SUBJECT or subject.startswith(CHANNEL_PREFIX)
    return is_own or subject in context.settings.services


def interval_s(subject: str, settings: Settings) -> float:
    """The interval by which the waits of a subject are measured."""
    service = _probed(subject, settings)
    return min(service.interval_s, INTERVAL_MAX_S) if service else UNPROBED_INTERVAL_S


def _probed(subject: str, settings: Settings) -> Service | None:
    service = settings.services.get(subject)
    return None if service is None or isinstance(service.target, HeartbeatTarget | PeerTarget) else service


def _memory_s(subject: str, settings: Settings) -> float:
    return max(MEMORY_MIN_S, MEMORY_INTERVALS * interval_s(subject, settings))


# The present status


def status_of(context: Context, incident: Incident, held: HeldVerdict) -> Status:
    """The status to which the incident moves, given a verdict that holds."""
    return replace(_status(context, incident, held), keeps_failing=held.verdict.keeps_failing)


def _status(context: Context, incident: Incident, held: HeldVerdict) -> Status:
    subject, level, course = incident.service, held.level, incident.course or Course()
    if level is Level.UP:
        return Status(level=level, severity=incident.severity)
    now = severity_now(context, subject, level)
    if level is Level.PARTIAL and not is_down(incident):
        # That the other voters are missing makes nothing worse that was reported already.
        is_known = DOWN_FOR_SOME in course.failing_conditions or not _probed(subject, context.settings)
        now = severity(subject, level, context.settings) if is_known else now
    if not _is_outage(subject, level, now, context.settings):
        return Status(level=level, severity=now, conditions=conditions(context, subject, level, course))
    since_wall = held.verdict.down_wall or held.verdict.since_wall
    # The trouble of a channel or a peer may date from before it got worse.
    is_own = incident.opened_wall < since_wall <= context.now.wall
    return Status(level=level, severity=now, is_outage=True, since_wall=since_wall if is_own else 0.0)


def is_down(incident: Incident) -> bool:
    """True if the incident's status in the ledger is an outage."""
    return bool(incident.outage_number) and not incident.awaits_end


def _is_outage(subject: str, level: Level, its_severity: Severity, settings: Settings) -> bool:
    """A partial outage counts if it has the severity of down, because no peer sees the service up."""
    return level is Level.DOWN or its_severity.rank < severity(subject, Level.PARTIAL, settings).rank


def conditions(context: Context, subject: str, level: Level, course: Course) -> frozenset[str]:
    """The conditions that fail for a majority of the voters, or for any during a partial outage."""
    state, service = context.state, _probed(subject, context.settings)
    if service is None:
        return frozenset()
    seen = evaluate.evidence(service, state, context.view, context.now)
    votes = [placement.vote(state, one.peer, service) for one in seen if one.opinion in _FAILING]
    counts = Counter(name for vote in votes for name in vote.conditions or ())
    failing = {name for name, count in counts.items() if level is Level.PARTIAL or 2 * count > len(seen)}
    outage = course.outage or next(reversed(course.ended), None)
    ended_wall = (outage.well_wall or context.now.wall) if outage else 0.0
    down = (vote for vote in votes if vote.opinion is Opinion.DOWN)
    down_walls = (
        quorum.counts_from_wall(vote, ended_wall, evaluate.probed_within_s(service)) for vote in down
    )
    # The evidence also shows votes under another configuration, which the verdict may have left out.
    held = context.view.held_verdicts.get(subject)
    is_left_out = held is not None and held.verdict.counts.get(Opinion.DOWN) == 0
    has_lasted = any(context.now.wall - wall >= service.confirm.partial_after_s for wall in down_walls)
    if has_lasted and not is_left_out:
        failing.add(DOWN_FOR_SOME)
    return frozenset(failing)


# The next course


def first(context: Context, incident: Incident) -> Course:
    """The course of an incident that is about to open."""
    held = context.view.held_verdicts.get(incident.service)
    status = Status(
        level=incident.level,
        severity=incident.severity,
        since_wall=incident.since_wall,
        keeps_failing=held is not None and held.verdict.keeps_failing,
    )
    if _is_outage(incident.service, incident.level, incident.severity, context.settings):
        status = replace(status, is_outage=True)
    else:
        status = replace(status, conditions=conditions(context, incident.service, incident.level, Course()))
    return following(context, replace(incident, course=Course()), status)


def following(context: Context, incident: Incident, status: Status) -> Course:
    """The incident's course with that status. A problem whose wait is over is still open in it."""
    course = incident.course or Course()
    if status.is_outage:
        outage = course.outage or _begun(context, incident, status, course.ended_count + 1)
        return replace(course, outage=_failing(context, incident, outage, status))
    if course.outage:
        outage = _well(context, incident, course.outage, status)
        course = replace(course, outage=outage)
        is_warning = status.level is not Level.UP
        if status.keeps_failing:  # such probes belong to the outage, also if they amount to a partial one
            status = replace(status, conditions=status.conditions - {DOWN_FOR_SOME})
            is_warning &= bool(status.conditions)
        if not is_warning or context.now.wall < warns_wall(incident.service, outage, context.settings):
            return course
        course = replace(course, warning=course.warning or _begun(context, incident, status, 0))
        return _with_conditions(context, incident.service, course, status)
    if status.level is Level.UP and course.warning:
        warning = _well(context, incident, course.warning, status)
    else:
        warning = _failing(context, incident, course.warning or _begun(context, incident, status, 0), status)
    return _with_conditions(context, incident.service, replace(course, warning=warning), status)


def has_ended(problem: Problem, now_wall: float) -> bool:
    """True if the problem's wait is over."""
    return 0 < problem.ends_wall <= now_wall


def after_outage(context: Context, incident: Incident, outage: Problem, status: Status) -> Course:
    """The course once its `outage` has ended, and the warning with that status remains."""
    course, now_wall = incident.course or Course(), context.now.wall
    ended = (*course.ended, replace(outage, ends_wall=now_wall))
    earlier_s = course.earlier_s + sum(one.failing_s(now_wall) for one in ended[:-ENDED_KEPT])
    course = replace(course, outage=None, ended=ended[-ENDED_KEPT:], earlier_s=earlier_s)
    status = replace(status, since_wall=outage.well_wall)
    return following(context, replace(incident, course=course), status)


def warns_wall(subject: str, outage: Problem, settings: Settings) -> float:
    """From when a warning is followed during the wait of an outage. That of a flapping one may be long."""
    return outage.well_wall + interval_s(subject, settings) if outage.is_flapping else math.inf


def settles_wall(subject: str, problem: Problem, settings: Settings) -> float:
    """When the present failure of a flapping problem has lasted; infinite if that changes nothing."""
    counts = problem.flapping is Flapping.RELAPSED or (
        problem.flapping is Flapping.BEGUN and settings.alerting.flap
    )
    if problem.well_wall or not counts:
        return math.inf
    return problem.failed_wall + lasting_s(subject, settings)


def lasting_s(subject: str, settings: Settings) -> float:
    """A failure that lasts this long is more than flapping."""
    return max(LASTING_MIN_S, LASTING_INTERVALS * interval_s(subject, settings))


def shortest_wait_s(subject: str, settings: Settings) -> float:
    """The least time for which a flapping problem must not fail before it has ended."""
    return WAIT_MIN_INTERVALS * interval_s(subject, settings)


def _begun(context: Context, incident: Incident, status: Status, number: int) -> Problem:
    earlier = _earlier_failures(context, incident.service, number)
    # A vote may be left over from the previous failure.
    since_wall = max([status.since_wall or context.now.wall, *(ended_wall for _, ended_wall in earlier)])
    problem = Problem(
        number=number,
        level=status.level,
        severity=status.severity,
        since_wall=since_wall,
        failed_wall=since_wall,
        is_experiment=_is_experiment_running(context),
    )
    memory_s = _memory_s(incident.service, context.settings)
    recent = [failure for failure in earlier if since_wall - failure[0] <= memory_s] or earlier[-1:]
    if not (_keeps_failing(context, incident, problem, recent) and _may_flap(context, incident, problem)):
        return problem
    starts = [*(began_wall for began_wall, _ in recent[1:]), since_wall]
    gaps_s = (start - ended_wall for start, (_, ended_wall) in zip(starts, recent, strict=False))
    return replace(problem, flapping=Flapping.BEGUN, gap_s=max(gaps_s, default=0.0))


def _may_flap(context: Context, incident: Incident, problem: Problem) -> bool:
    """Withholding the messages that feed a dead man's switch would make it fire."""
    failing = replace(incident, level=problem.level, severity=problem.severity)
    return not (problem.is_experiment or routing.feeds_channel(context, failing))


def _with_failed_probes(context: Context, incident: Incident, problem: Problem, status: Status) -> Problem:
    """Probes that keep failing make a problem flapping, and prolong its wait.

    Behind a balancer that takes turns, each recheck may succeed, so that the status is up for minutes.
    """
    if not status.keeps_failing or problem.level is Level.DEGRADED or context.settings.alerting.flap:
        return problem
    if problem.flapping is None:
        if not _may_flap(context, incident, problem):
            return problem
        problem = replace(problem, flapping=Flapping.BEGUN)
    # Each new time costs an entry in the log.
    if problem.well_wall and context.now.wall >= notes_probe_wall(
        incident.service, problem, context.settings
    ):
        return replace(problem, probe_failed_wall=context.now.wall)
    return problem


def notes_probe_wall(subject: str, problem: Problem, settings: Settings) -> float:
    """From when another failed probe prolongs the wait of a problem."""
    return problem.probe_failed_wall + interval_s(subject, settings) / 2


def _keeps_failing(
    context: Context, incident: Incident, problem: Problem, recent: list[tuple[float, float]]
) -> bool:
    """True if the problem is flapping from its start, after the `recent` failures."""
    subject, settings = incident.service, context.settings
    if flap := settings.alerting.flap:
        return len(_changes(context, subject, problem)) >= flap.high * flap.window
    if not recent:
        return False
    # The end of an outage that leaves a warning is announced later.
    ended = incident.course.ended[-1:] if incident.course and problem.number else ()
    recovered_wall = max([recent[-1][1], *(outage.ends_wall for outage in ended)])
    return len(recent) >= 2 or problem.since_wall - recovered_wall <= interval_s(subject, settings)


def _earlier_failures(context: Context, subject: str, number: int) -> list[tuple[float, float]]:
    """The start and end of the failures of that kind, except those that a wrong clock put in the future."""
    row = context.state.service(subject)
    failures = row.outages if number else row.warnings
    return [failure for failure in failures or () if failure[1] <= context.now.wall]


def _changes(context: Context, subject: str, problem: Problem) -> list[float]:
    """The starts and ends of failures that `alerting.flap` counts now, with those of the problem's latest."""
    walls = [wall for failure in _earlier_failures(context, subject, problem.number) for wall in failure]
    if problem.well_wall not in walls:
        walls += filter(None, (problem.failed_wall, problem.well_wall))
    since_wall = context.now.wall - flapping.flap_window_s(subject, context.settings)
    return sorted(wall for wall in walls if wall > since_wall)


def _is_experiment_running(context: Context) -> bool:
    return any(
        run.outcome is RunOutcome.RUNNING or 0 <= context.now.wall - run.ended_wall < AFTER_EXPERIMENT_S
        for run in context.state.runs or ()
    )


def _failing(context: Context, incident: Incident, problem: Problem, status: Status) -> Problem:
    now_wall = context.now.wall
    if problem.well_wall:
        since_wall = status.since_wall or now_wall
        if _is_uncovered(context, incident, problem, since_wall):
            problem = replace(problem, additions=problem.additions + 1)
        problem = _relapsed(problem, since_wall)
        # To those who have heard nothing yet, this failure is the first, and cannot settle anything.
        if problem.flapping is Flapping.BEGUN and _is_known(context, incident, problem):
            problem = replace(problem, flapping=Flapping.RELAPSED)
    if incidents.move(problem.level, status.level) is Move.WORSENED:
        problem = replace(problem, level=status.level, severity=status.severity)
    if problem.failed_wall > now_wall + CLOCKS_DIFFER_S:  # a clock was ahead
        problem = replace(problem, failed_wall=now_wall)
    problem = _with_failed_probes(context, incident, problem, status)
    if now_wall < settles_wall(incident.service, problem, context.settings):
        return problem
    was_relapse = problem.flapping is Flapping.RELAPSED
    return replace(problem, flapping=Flapping.SETTLED if was_relapse else None)


def _alerts(context: Context, incident: Incident, problem: Problem) -> list[Notification]:
    return [item for item in notifications_of(context, incident) if item.outage_number == problem.number]


def _is_known(context: Context, incident: Incident, problem: Problem) -> bool:
    """False if the problem has been muted throughout, and nobody has acknowledged it."""
    return bool(incident.ack or _alerts(context, incident, problem))


def _is_uncovered(context: Context, incident: Incident, problem: Problem, since_wall: float) -> bool:
    """True if the acknowledgement does not cover the outage's failure that began at `since_wall`."""
    if incident.ack is None or not problem.number:
        return False
    if has_ended(problem, since_wall):  # no peer was there to announce the end
        return True
    # It may have been given for a warning that was reported during the wait.
    warnings = (item for item in notifications_of(context, incident) if item.outage_number != problem.number)
    return any(
        item.kind.is_alert and problem.well_wall < item.created_wall <= incident.ack.at_wall
        for item in warnings
    )


def _relapsed(problem: Problem, since_wall: float) -> Problem:
    failed_wall = max(since_wall, problem.well_wall)
    gap_s = failed_wall - problem.well_wall
    return replace(
        problem,
        failed_wall=failed_wall,
        well_wall=0.0,
        ends_wall=0.0,
        cause="",
        failures=problem.failures + 1,
        well_s=problem.well_s + gap_s,
        probe_failed_wall=0.0,
        gap_s=max(problem.gap_s, gap_s),
    )


def _well(context: Context, incident: Incident, problem: Problem, status: Status) -> Problem:
    now_wall = context.now.wall
    if not problem.well_wall:
        problem = replace(problem, well_wall=now_wall, cause=cause_of(incident))
    elif max(problem.well_wall, problem.probe_failed_wall) > now_wall + CLOCKS_DIFFER_S:  # a clock was ahead
        problem = replace(problem, well_wall=min(problem.well_wall, now_wall), probe_failed_wall=0.0)
    problem = _with_failed_probes(context, incident, problem, status)
    if problem.flapping is Flapping.SETTLED and not context.settings.alerting.flap:
        problem = replace(problem, flapping=Flapping.RESUMED)
    ends_wall = problem.well_wall + _wait_s(context, incident, problem, status)
    if problem.probe_failed_wall:
        wait_s = shortest_wait_s(incident.service, context.settings)
        ends_wall = max(ends_wall, problem.probe_failed_wall + wait_s)
    return replace(problem, ends_wall=ends_wall)


def cause_of(incident: Incident) -> str:
    """What most of the peers see that agree with the incident's status, or else its reason."""
    wanted = _FAILING if incident.level is Level.PARTIAL else (Opinion(incident.level),)
    texts = Counter(one.text for one in incident.evidence if one.opinion in wanted and one.text)
    return texts.most_common(1)[0][0] if texts else incident.reason


def _wait_s(context: Context, incident: Incident, problem: Problem, status: Status) -> float:
    subject, settings = incident.service, context.settings
    usual_s = 0.0
    if status.level is not Level.UP:
        if not _is_known(context, incident, problem):  # the warning would wait for nothing
            return 0.0
        if any(outbox.may_be_delivered(context.state, item) for item in _alerts(context, incident, problem)):
            usual_s = interval_s(subject, settings)
    if not problem.is_flapping:
        return usual_s
    if flap := settings.alerting.flap:
        changes, calm_count = _changes(context, subject, problem), math.ceil(flap.low * flap.window)
        if len(changes) < calm_count:
            return usual_s
        return max(
            usual_s, changes[-calm_count] + flapping.flap_window_s(subject, settings) - problem.well_wall
        )
    return flapping_wait_s(subject, problem, settings)


def flapping_wait_s(subject: str, problem: Problem, settings: Settings) -> float:
    """How long a flapping problem must not fail before it has ended, unless `alerting.flap` is set."""
    return min(max(2 * problem.gap_s, shortest_wait_s(subject, settings)), WAIT_MAX_S)


def _with_conditions(context: Context, subject: str, course: Course, status: Status) -> Course:
    """Record which conditions fail. One is an addition unless it has been reported, and failed recently."""
    known, now_wall, warning = course.conditions, context.now.wall, course.warning
    if warning is None or status.conditions == course.failing_conditions:
        return course
    since_wall = now_wall - _memory_s(subject, context.settings)
    covered = {
        name: ended_wall or now_wall for name, ended_wall in known.items() if not 0 < ended_wall < since_wall
    }
    # If none is known, the first alert was sent before a majority agreed on any.
    if known and status.conditions - covered.keys():
        warning = replace(warning, additions=warning.additions + 1)
    return replace(
        course, warning=warning, conditions=covered | dict.fromkeys(sorted(status.conditions), 0.0)
    )


# Incidents of earlier command versions


def adopted(context: Context, incident: Incident) -> Course:
    """The course that the timeline and the alerts of an incident show."""
    state = context.state
    alerts = [item for item in notifications_of(context, incident) if outbox.is_standing_alert(state, item)]
    of_outage = [item for item in alerts if incidents.is_outage(item.notice.level, item.notice.severity)]
    is_failing = incidents.is_outage(incident.level, incident.severity)
    periods = down_periods(incident)
    last_wall = incident.timeline[-1].at_wall if incident.timeline else incident.opened_wall

    outage = None
    if is_failing or of_outage:
        worst = incidents.worst_of(incident)
        since_wall, until_wall = periods[-1] if periods else (incident.since_wall, 0.0)
        outage = Problem(
            number=1,
            level=Level.DOWN if worst.level is Level.DOWN else Level.PARTIAL,
            severity=worst.severity,
            since_wall=since_wall,
            failed_wall=since_wall,
            well_wall=0.0 if is_failing else until_wall or last_wall,
            cause=""
            if is_failing
            else cause_of(replace(incident, level=worst.level, evidence=worst.evidence)),
        )
    warning = None
    if outage is None or len(alerts) > len(of_outage):
        mild = [step.level for step in incident.timeline if step.level in (Level.DEGRADED, Level.PARTIAL)]
        level = Level.PARTIAL if mild and Level.DEGRADED not in mild else Level.DEGRADED
        turns = state.service(incident.service).turns
        turned_wall = turns[-1] if incident.is_flapping and turns else incident.since_wall
        warning = Problem(
            level=level,
            severity=severity(incident.service, level, context.settings),
            since_wall=incident.since_wall,
            failed_wall=turned_wall,
            well_wall=turned_wall if incident.level is Level.UP else 0.0,
        )
    # The notice of flapping has covered only the kind of failure during which it was sent.
    if incident.is_flapping and outage and any(item.kind is NoticeKind.FLAPPING for item in of_outage):
        outage = _as_flapping(context, incident, outage)
    elif incident.is_flapping and warning:
        warning = _as_flapping(context, incident, warning)
    is_partial = incident.level is Level.PARTIAL and any(
        one.opinion is Opinion.DOWN for one in incident.evidence
    )
    return Course(outage=outage, warning=warning, conditions={DOWN_FOR_SOME: 0.0} if is_partial else {})


def _as_flapping(context: Context, incident: Incident, problem: Problem) -> Problem:
    turns = context.state.service(incident.service).turns
    since_wall = context.now.wall - flapping.flap_window_s(incident.service, context.settings)
    recent = [turn for turn in turns if turn > since_wall]
    gap_s = max((later - earlier for earlier, later in pairwise(recent)), default=0.0)
    return replace(problem, flapping=Flapping.RELAPSED, gap_s=gap_s)
