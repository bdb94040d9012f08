"""The problems of an incident: which outage or warning people are told of, and when that has ended.

The status of an incident is always exact. Its `Course` decides about its messages, by these invariants:

1. An incident has at most one open outage, and one warning. Each has its own start, alerts, pages, escalation
   and acknowledgement. Messages are about the outage while one is open, and else about the warning.
2. What people were told covers that problem, its worst status and its failing conditions, and no more. A new
   outage, a worse status, another condition and a relapse that lasts are news. So is a failure of an outage
   for which the acknowledgement was not given.
3. A problem stays open until it has not failed for its wait. A failure within the wait is the same problem.
   During the wait the escalation stands still.

        the problem                      waits for
        was muted throughout             nothing
        keeps failing (flapping.py)      its `wait_s`, and the first wait after any failed probe
        is an outage, a warning remains  one interval
        any other                        nothing

Everything here computes the next course. incidents.py proposes it, ledger/incidents.py ends pages and
acknowledgements accordingly, and next_message.py has the messages.
"""

from __future__ import annotations

import math
from collections import Counter
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import flapping, groups, routing
from watchtower.core.alerting.context import Context, notifications_of, severity, severity_now
from watchtower.core.alerting.flapping import interval_s, probed
from watchtower.core.ledger import incidents, outbox
from watchtower.core.ledger.incidents import Move
from watchtower.core.model import (
    CLOCKS_DIFFER_S,
    DOWN_FOR_SOME,
    DRILL_PREFIX,
    SOME_REQUESTS_FAIL,
    Course,
    Incident,
    Level,
    Notification,
    Opinion,
    Problem,
    ProblemEnd,
    Severity,
    State,
    Verdict,
)
from watchtower.core.records.chaos import RunOutcome
from watchtower.core.rules import placement
from watchtower.core.settings import Settings
from watchtower.core.verdicts import evaluate, quorum
from watchtower.core.view import HeldVerdict

CONDITION_MEMORY_MIN_S: Final = 300.0
"""A condition that fails again within this time, or within `flapping.memory_s`, is no news."""
AFTER_EXPERIMENT_S: Final = 30.0
"""A failure that is confirmed this soon after an experiment is still put down to it."""
JUST_BACK_S: Final = 120.0
"""Within this time after a lost majority, the votes have said what has happened meanwhile."""
ENDED_KEPT: Final = 5
_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)
_NO_VERDICT: Final = Verdict(level=None, reason="")


class Status(Struct, frozen=True, kw_only=True):
    """What the votes say of a subject now. `conditions` are those of a warning that fail."""

    level: Level
    severity: Severity
    is_outage: bool = False
    since_wall: float = 0.0
    conditions: frozenset[str] = frozenset()
    verdict: Verdict = _NO_VERDICT


# The present status


def status_of(context: Context, incident: Incident, held: HeldVerdict) -> Status:
    """The status to which the incident moves, given a verdict that holds."""
    return replace(_status(context, incident, held), verdict=held.verdict)


def _status(context: Context, incident: Incident, held: HeldVerdict) -> Status:
    subject, level, course = incident.service, held.level, incident.course or Course()
    if level is Level.UP:
        return Status(level=level, severity=incident.severity)
    now = severity_now(context, subject, level)
    if level is Level.PARTIAL and not is_down(incident):
        # That the other voters are missing makes nothing worse that was reported already.
        is_known = DOWN_FOR_SOME in course.failing_conditions or not probed(subject, context.settings)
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
    state, service = context.state, probed(subject, context.settings)
    if service is None:
        return frozenset()
    seen = evaluate.evidence(service, state, context.view, context.now)
    votes = [placement.vote(state, one.peer, service) for one in seen if one.opinion in _FAILING]
    counts = Counter(name for vote in votes for name in vote.conditions or ())
    failing = {name for name, count in counts.items() if level is Level.PARTIAL or 2 * count > len(seen)}
    held = context.view.held_verdicts.get(subject)
    if held and held.verdict.fails_some_requests:
        return frozenset(failing | {SOME_REQUESTS_FAIL})
    outage = course.outage or next(reversed(course.ended), None)
    ended_wall = (outage.well_wall or context.now.wall) if outage else 0.0
    down = (vote for vote in votes if vote.opinion is Opinion.DOWN)
    down_walls = (
        quorum.counts_from_wall(vote, ended_wall, evaluate.probed_within_s(service)) for vote in down
    )
    # The evidence also shows votes under another configuration, which the verdict may have left out.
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
        verdict=held.verdict if held else _NO_VERDICT,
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
        if _is_by_turns(status):  # such probes belong to the outage, also if they amount to a partial one
            status = replace(status, conditions=status.conditions - {DOWN_FOR_SOME, SOME_REQUESTS_FAIL})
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


def has_ended(problem: Problem, status: Status, now_wall: float) -> bool:
    """True if the problem's wait is over. A peer learns that no request fails at its next probe."""
    is_awaited = problem.ends_wall > problem.well_wall and status.verdict.fails_some_requests
    return 0 < problem.ends_wall <= now_wall and not is_awaited


def counted_ends(context: Context, incident: Incident, *ending: Problem | None) -> tuple[ProblemEnd, ...]:
    """Those of the problems that count towards flapping, as they end now."""
    return tuple(
        ProblemEnd(
            is_outage=bool(one.number), since_wall=one.since_wall, at_wall=context.now.wall, wait_s=one.wait_s
        )
        for one in ending
        if one and not one.is_experiment and _was_alerted(context, incident, one)
    )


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


def is_experiment_running(state: State, now_wall: float) -> bool:
    """True while a failure is put down to an experiment."""
    return any(
        run.outcome is RunOutcome.RUNNING or 0 <= now_wall - run.ended_wall < AFTER_EXPERIMENT_S
        for run in state.runs or ()
    )


def _begun(context: Context, incident: Incident, status: Status, number: int) -> Problem:
    row, now_wall = context.state.service(incident.service), context.now.wall
    # A vote may be left over from the previous failure. A wrong clock may have put that in the future.
    ended_walls = (wall for _, wall in (row.outages if number else row.warnings) or () if wall <= now_wall)
    since_wall = max([status.since_wall or now_wall, *ended_walls])
    problem = Problem(
        number=number,
        level=status.level,
        severity=status.severity,
        since_wall=since_wall,
        failed_wall=since_wall,
        is_experiment=is_experiment_running(context.state, now_wall),
    )
    earlier = [end for end in row.ends or () if end.is_outage is bool(number) and end.at_wall <= now_wall]
    wait_s = flapping.wait_s(incident.service, since_wall, earlier, context.settings)
    return replace(problem, wait_s=wait_s) if wait_s and _may_flap(context, incident, problem) else problem


def _may_flap(context: Context, incident: Incident, problem: Problem) -> bool:
    """Drills and experiments are repeated on purpose. A dead man's switch would fire during a wait."""
    if problem.is_experiment or incident.service.startswith(DRILL_PREFIX):
        return False
    failing = replace(incident, level=problem.level, severity=problem.severity)
    return context.settings.alerting.flap.is_on and not routing.feeds_channel(context, failing)


def _as_flapping(context: Context, incident: Incident, problem: Problem) -> Problem:
    if problem.is_flapping or not _may_flap(context, incident, problem):
        return problem
    return replace(problem, wait_s=_first_wait_s(context, incident))


def _first_wait_s(context: Context, incident: Incident) -> float:
    return flapping.first_wait_s(interval_s(incident.service, context.settings))


def _is_by_turns(status: Status) -> bool:
    return status.verdict.is_by_turns or status.verdict.fails_some_requests


def _failing(context: Context, incident: Incident, problem: Problem, status: Status) -> Problem:
    now_wall = context.now.wall
    if _has_relapsed_unseen(context, incident, problem, status):
        problem = replace(problem, well_wall=status.since_wall)
    if problem.well_wall:
        since_wall = status.since_wall or now_wall
        if _is_uncovered(context, incident, problem, since_wall):
            problem = replace(problem, additions=problem.additions + 1)
        problem = _as_flapping(context, incident, _relapsed(problem, since_wall))
        problem = replace(problem, has_relapsed=problem.is_flapping)
    if incidents.move(problem.level, status.level) is Move.WORSENED:
        problem = replace(problem, level=status.level, severity=status.severity)
    if problem.failed_wall > now_wall + CLOCKS_DIFFER_S:  # a clock was ahead
        problem = replace(problem, failed_wall=now_wall)
    if _is_by_turns(status) and problem.level is not Level.DEGRADED:
        problem = _as_flapping(context, incident, problem)
    # The incident's muting may date from the wait, when only silences applied.
    has_lasted = now_wall >= flapping.rings_wall(incident, problem, context.settings, now_wall)
    if has_lasted and not incident.awaits_end:
        return replace(problem, rings=problem.rings + 1, has_rung=True)
    return problem


def _has_relapsed_unseen(context: Context, incident: Incident, problem: Problem, status: Status) -> bool:
    """True if the votes show a later failure than the ledger, which had no majority for the recovery."""
    is_later = status.since_wall > problem.failed_wall + interval_s(incident.service, context.settings)
    is_from_before = problem.failed_wall < context.resumed_wall and not problem.well_wall
    return is_later and is_from_before and problem.is_flapping and _is_just_back(context)


def _alerts(context: Context, incident: Incident, problem: Problem) -> list[Notification]:
    items = (item for item in notifications_of(context, incident) if item.outage_number == problem.number)
    standing = (item for item in items if outbox.is_standing_alert(context.state, item))
    return [item for item in standing if not groups.is_within_wait(context, item)]


def _was_alerted(context: Context, incident: Incident, problem: Problem) -> bool:
    """Without a majority the alerts are not in the ledger, and whatever is not muted gets one."""
    is_sent_alone = context.own_votes is not None and incident.muted is None
    return is_sent_alone or bool(_alerts(context, incident, problem))


def _is_uncovered(context: Context, incident: Incident, problem: Problem, since_wall: float) -> bool:
    """True if the acknowledgement does not cover the failure that began at `since_wall`."""
    if incident.ack and incident.ack.at_wall > context.now.wall:
        return True  # a clock was ahead, and it would seem to be given for every later failure
    if incident.ack is None or not problem.number:
        return False
    if 0 < problem.ends_wall <= since_wall:  # no peer was there to announce the end
        return True
    # It may have been given for a warning that was reported during the wait.
    warnings = (item for item in notifications_of(context, incident) if item.outage_number != problem.number)
    return any(
        item.kind.is_alert and problem.well_wall < item.created_wall <= incident.ack.at_wall
        for item in warnings
    )


def _relapsed(problem: Problem, since_wall: float) -> Problem:
    failed_wall = max(since_wall, problem.well_wall)
    return replace(
        problem,
        failed_wall=failed_wall,
        well_wall=0.0,
        ends_wall=0.0,
        cause="",
        failures=problem.failures + 1,
        well_s=problem.well_s + failed_wall - problem.well_wall,
        probe_failed_wall=0.0,
        has_rung=False,
    )


def _well(context: Context, incident: Incident, problem: Problem, status: Status) -> Problem:
    now_wall = context.now.wall
    if not problem.well_wall:
        problem = replace(problem, well_wall=_well_wall(context, incident, status), cause=cause_of(incident))
    elif max(problem.well_wall, problem.probe_failed_wall) > now_wall + CLOCKS_DIFFER_S:  # a clock was ahead
        problem = replace(problem, well_wall=min(problem.well_wall, now_wall), probe_failed_wall=0.0)
    if not _was_alerted(context, incident, problem):
        return replace(problem, ends_wall=problem.well_wall)
    if not context.settings.alerting.flap.is_on:
        problem = replace(problem, wait_s=0.0, probe_failed_wall=0.0)
    if problem.level is not Level.DEGRADED:
        problem = _with_failed_probes(context, incident, problem, status)
    ends_wall = problem.well_wall + max(
        problem.wait_s, _wait_for_warning_s(context, incident, problem, status)
    )
    if problem.probe_failed_wall:
        ends_wall = max(ends_wall, problem.probe_failed_wall + _first_wait_s(context, incident))
    return replace(problem, ends_wall=ends_wall)


def _well_wall(context: Context, incident: Incident, status: Status) -> float:
    """When the failure ended. That some requests fail is the status until the first wait has passed."""
    course, failed_wall = incident.course or Course(), status.verdict.failed_wall
    is_of_some = incident.level is Level.PARTIAL and SOME_REQUESTS_FAIL in course.failing_conditions
    if is_of_some and not course.outage and course.warning and failed_wall > course.warning.failed_wall:
        return min(failed_wall, context.now.wall)
    problem, service = incident.problem, probed(incident.service, context.settings)
    if not (problem and problem.is_flapping and service and _is_just_back(context)):
        return context.now.wall
    # The wait has run without a majority too.
    votes = (
        placement.vote(context.state, peer, service) for peer in placement.voters(context.state, service)
    )
    up_walls = (vote.since_wall for vote in votes if vote.opinion is Opinion.UP)
    return min([context.now.wall, *(wall for wall in up_walls if wall > problem.failed_wall)])


def _is_just_back(context: Context) -> bool:
    return context.own_votes is None and context.now.boot - context.view.resumed_boot < JUST_BACK_S


def _with_failed_probes(context: Context, incident: Incident, problem: Problem, status: Status) -> Problem:
    """Behind a balancer that takes turns, each recheck may succeed, so that the status is up for minutes."""
    if _is_by_turns(status):
        problem = _as_flapping(context, incident, problem)
    if not problem.is_flapping:
        return problem
    failed_wall = status.verdict.failed_wall
    if max(problem.well_wall, problem.probe_failed_wall) < failed_wall <= context.now.wall + CLOCKS_DIFFER_S:
        problem = replace(problem, probe_failed_wall=failed_wall)
    has_relapsed = status.verdict.fails_some_requests and problem.probe_failed_wall
    return replace(problem, has_relapsed=True) if has_relapsed else problem


def cause_of(incident: Incident) -> str:
    """What most of the peers see that agree with the incident's status, or else its reason."""
    wanted = _FAILING if incident.level is Level.PARTIAL else (Opinion(incident.level),)
    texts = Counter(one.text for one in incident.evidence if one.opinion in wanted and one.text)
    return texts.most_common(1)[0][0] if texts else incident.reason


def _wait_for_warning_s(context: Context, incident: Incident, problem: Problem, status: Status) -> float:
    """A service that is only degraded for a moment may be down again at once."""
    if status.level is Level.UP:
        return 0.0
    is_told = any(
        outbox.may_be_delivered(context.state, item) for item in _alerts(context, incident, problem)
    )
    return interval_s(incident.service, context.settings) if is_told else 0.0


def _with_conditions(context: Context, subject: str, course: Course, status: Status) -> Course:
    """Record which conditions fail. One is an addition unless it has been reported, and failed recently."""
    known, now_wall, warning = course.conditions, context.now.wall, course.warning
    if warning is None or status.conditions == course.failing_conditions:
        return course
    since_wall = now_wall - max(CONDITION_MEMORY_MIN_S, flapping.memory_s(subject, context.settings))
    covered = {
        name: ended_wall or now_wall for name, ended_wall in known.items() if not 0 < ended_wall < since_wall
    }
    # If none is known, the first alert was sent before a majority agreed on any.
    if known and status.conditions - covered.keys():
        warning = replace(warning, additions=warning.additions + 1)
    return replace(
        course, warning=warning, conditions=covered | dict.fromkeys(sorted(status.conditions), 0.0)
    )
