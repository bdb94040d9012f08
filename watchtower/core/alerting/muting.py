"""Muting by silences, maintenance, inhibition and dependencies.

Silences and ad hoc maintenance are in the ledger, planned maintenance is in the configuration. If several
match, the one that ends last is named. The dispatcher checks them again right before it sends.

An incident that a failed dependency explains is grouped under its root cause: `suppressed` has the rules,
dependencies/causes.py says what explains what, and holds.py has the waits before and after. Recoveries are
never muted.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from datetime import datetime
from functools import cached_property
from itertools import pairwise
from typing import Final

from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.core.alerting import delivery, routing
from watchtower.core.alerting.context import Context, per_pass, severity, severity_now
from watchtower.core.alerting.inhibition import Sources
from watchtower.core.commands import Command, Sweep
from watchtower.core.dependencies import causes
from watchtower.core.dependencies.causes import Causes
from watchtower.core.ledger import incidents, outbox, pagers, statuspage, timeline
from watchtower.core.ledger.incidents import Move
from watchtower.core.model import (
    DRILL_PREFIX,
    HOUR_S,
    SILENCE_KEPT_S,
    Arrival,
    Incident,
    Level,
    Matcher,
    Muted,
    MuteReason,
    NoticeKind,
    Notification,
    Severity,
    Silence,
    SilenceKind,
    State,
)
from watchtower.core.records.prometheus import alert_title, is_posted
from watchtower.core.rules import matching, schedules
from watchtower.core.rules.matching import Facts, Index
from watchtower.core.settings import Settings

SWEPT_MAX: Final = 200
"""The limit of silences that one command deletes."""
_LEVELS: Final = (Level.DOWN, Level.DEGRADED, Level.PARTIAL)
JUST_S: Final = 10.0
"""A transition is followed by another pass within this time, even if the alerter is replaced."""
AWAITED_S: Final = 30.0
"""For this long after a start, a service with an open incident counts as a cause even without a status."""
REPROBED_MAX_S: Final = 60.0
"""The longest wait for the next probes of a service whose inhibition has ended."""
_SEVERITIES: Final = tuple(Severity)
Key = tuple[tuple[str, ...], int]
"""The causes of an incident, and the number of the one it is already grouped under."""


class _Rule(Struct, frozen=True):
    """An active silence or maintenance window."""

    matchers: tuple[Matcher, ...]
    until_wall: float
    text: str


class Silences:
    """The silences and maintenance windows that are active at one moment, indexed for matching."""

    def __init__(self, state: State, settings: Settings, now_wall: float) -> None:
        self._state, self._settings, self._now_wall = state, settings, now_wall

    def matching(self, incident: Incident) -> Muted | None:
        """The matching maintenance, or else the matching silence.

        Drills are never muted, because they would count as missed.
        """
        if incident.service.startswith(DRILL_PREFIX):
            return None
        if not self._indexed:
            return None
        if certificate := (self._state.certificates or {}).get(incident.service):
            return self._of_all(incident.service, certificate.users)
        if incident.awaits_end and (problem := incident.problem):  # its alerts are about that
            incident = replace(incident, level=problem.level, severity=problem.severity)
        return self.of_facts(matching.incident_facts(incident, self._settings))

    def _of_all(self, subject: str, names: Iterable[str]) -> Muted | None:
        """What mutes a certificate: the warnings of all its services must be muted."""
        reasons = []
        for facts in matching.facts_by_service(subject, names, self._settings):
            why = self.of_facts(facts)
            if why is None:
                return None
            reasons.append(why)
        return min(reasons, key=lambda why: why.until_wall, default=None)

    def of_facts(self, facts: Facts) -> Muted | None:
        """The same for an alert with these facts."""
        for why, rules, index in self._indexed:
            if fitting := [rules[place] for place in index.fitting(facts)]:
                last = max(fitting, key=lambda rule: (rule.until_wall, rule.text))
                return Muted(why=why, text=last.text, until_wall=last.until_wall)
        return None

    @cached_property
    def _indexed(self) -> list[tuple[MuteReason, tuple[_Rule, ...], Index]]:
        kinds = {MuteReason.MAINTENANCE: SilenceKind.MAINTENANCE, MuteReason.SILENCED: SilenceKind.SILENCE}
        return [
            (why, rules, Index(rule.matchers for rule in rules))
            for why, kind in kinds.items()
            if (rules := _active_rules(self._state, self._settings, kind, self._now_wall))
        ]


@per_pass
def silences(context: Context) -> Silences:
    """The silences that are active in this pass."""
    return Silences(context.state, context.settings, context.now.wall)


def active_now(state: State, settings: Settings, now_wall: float) -> list[float]:
    """The end time of each silence and maintenance window, or 0 if it is not active."""
    ends = [
        silence.ends_wall if silence.starts_wall <= now_wall < silence.ends_wall else 0.0
        for silence in state.silences.values()
    ]
    return ends + [schedules.open_until(window, now_wall) for window in settings.maintenance]


def maintenance_rules(state: State, settings: Settings, now_wall: float) -> tuple[tuple[Matcher, ...], ...]:
    """The matchers of each maintenance that is active, planned or ad hoc."""
    return active_matchers(state, settings, now_wall, SilenceKind.MAINTENANCE)


def active_matchers(
    state: State, settings: Settings, now_wall: float, kind: SilenceKind
) -> tuple[tuple[Matcher, ...], ...]:
    """The matchers of each active silence or maintenance of this kind."""
    return tuple(rule.matchers for rule in _active_rules(state, settings, kind, now_wall))


def muted_if_down(
    rules: tuple[tuple[Matcher, ...], ...], settings: Settings, among: list[str] | None = None
) -> list[str]:
    """The services whose outage one of `rules` would match."""
    names = settings.services if among is None else among
    index, down = Index(rules), Level.DOWN
    return [
        name
        for name in (names if rules else ())
        if list(index.fitting(matching.facts(name, down, severity(name, down, settings), settings)))
    ]


def in_maintenance_by_cause(state: State) -> list[Incident]:
    """The open incidents that are muted because their cause is in maintenance."""
    muted = (
        incident
        for incident in state.incidents.values()
        if incident.muted and incident.muted.root and incident.is_open
    )
    return [incident for incident in muted if incident.muted and incident.muted.why is MuteReason.MAINTENANCE]


def _active_rules(state: State, settings: Settings, kind: SilenceKind, now_wall: float) -> tuple[_Rule, ...]:
    rows = (
        _Rule(
            matching.after_renames(silence.matchers, settings),
            silence.ends_wall,
            _silence_text(silence, settings.alerting.timezone),
        )
        for silence in state.silences.values()
        if silence.kind is kind and silence.starts_wall <= now_wall < silence.ends_wall
    )
    return (*rows, *(_planned(settings, now_wall) if kind is SilenceKind.MAINTENANCE else ()))


def _planned(settings: Settings, now_wall: float) -> Iterator[_Rule]:
    for window in settings.maintenance:
        until_wall = schedules.open_until(window, now_wall)
        if until_wall:
            length_s = window.for_s or window.end_wall - window.start_wall
            until = until_text(until_wall, length_s, window.timezone)
            text = f"in maintenance until {until}{_reason_suffix(window.reason)}"
            yield _Rule(window.match, until_wall, text)


def _silence_text(silence: Silence, timezone: str) -> str:
    until = until_text(silence.ends_wall, silence.ends_wall - silence.starts_wall, timezone)
    what = "silenced" if silence.kind is SilenceKind.SILENCE else "in maintenance"
    return f"{what} by {silence.author} until {until}{_reason_suffix(silence.reason)}"


def _reason_suffix(reason: str) -> str:
    return f": {reason}" if reason else ""


def until_text(until_wall: float, length_s: float, timezone: str) -> str:
    """Format an end like `14:00 UTC (15:00 Europe/Berlin)`, with the date where it began on another day.

    It does not depend on the current time, so a recorded reason needs no update.
    """

    def in_zone(name: str) -> str:
        start = datetime.fromtimestamp(until_wall - length_s, schedules.zone(name))
        end = datetime.fromtimestamp(until_wall, schedules.zone(name))
        shape = "%H:%M" if start.date() == end.date() else "%Y-%m-%d %H:%M"
        return f"{end:{shape}} {name}"

    return in_zone("UTC") if timezone == "UTC" else f"{in_zone('UTC')} ({in_zone(timezone)})"


def expired_silences(context: Context) -> Iterator[Command]:
    """Delete the silences that ended more than a day ago."""
    cutoff_wall = context.now.wall - SILENCE_KEPT_S
    gone = sorted(key for key, silence in context.state.silences.items() if silence.ends_wall < cutoff_wall)
    if gone:
        yield Sweep(epoch=context.state.lease.epoch, silences=tuple(gone[:SWEPT_MAX]))


class Preview(Struct, frozen=True, kw_only=True):
    """The subjects and open incidents that a silence would match."""

    subjects: tuple[str, ...]
    incidents: tuple[int, ...]


def preview(state: State, settings: Settings, matchers: Iterable[Matcher]) -> Preview:
    """What a silence with these matchers would mute, now or in a future incident."""
    wanted = tuple(matchers)
    known = state.incidents.values()
    opened = [
        incident for incident in known if incident.is_open and not incident.service.startswith(DRILL_PREFIX)
    ]
    subjects = sorted(
        {
            *matching.known(settings)["service"],
            *(incident.service for incident in opened if not incident.alert),
        }
        - {matching.ANY}
    )
    return Preview(
        subjects=tuple(subject for subject in subjects if _could_match(wanted, subject, settings)),
        incidents=tuple(
            sorted(
                incident.number
                for incident in opened
                if all(matching.fits(wanted, facts) for facts in _all_facts(incident, state, settings))
            )
        ),
    )


def _all_facts(incident: Incident, state: State, settings: Settings) -> list[dict[str, str]]:
    """What a silence has to match: for a certificate, the facts of each of its services."""
    certificate = (state.certificates or {}).get(incident.service)
    services = certificate.users if certificate else ()
    of_services = list(matching.facts_by_service(incident.service, services, settings))
    return of_services or [matching.incident_facts(incident, settings)]


def _could_match(matchers: tuple[Matcher, ...], subject: str, settings: Settings) -> bool:
    """True if an incident of `subject` with any status would match."""
    return not subject.startswith(DRILL_PREFIX) and any(
        matching.fits(matchers, matching.facts(subject, level, severity(subject, level, settings), settings))
        for level in _LEVELS
    )


# The check before sending


def unwanted(
    state: State, settings: Settings, item: Notification, now_wall: float, active: Silences | None = None
) -> str:
    """Why an unsent notification must no longer be sent, or "". `active` saves time if many are checked."""
    active = active or Silences(state, settings, now_wall)
    if item.kind is NoticeKind.POST:
        return "" if statuspage.post_of(state, item) else "the post was deleted"
    # Routing never chooses such a channel, but a reload can hand one with a queue to a status page.
    if item.kind is not NoticeKind.TEST and settings.is_public(item.channel):
        return "the channel now belongs to a status page"
    if item.kind is NoticeKind.DIGEST:
        return _unwanted_digest(state, settings, item, active)
    if item.kind is NoticeKind.AUDIT and state.audit and state.audit.at_wall != item.notice.at_wall:
        return "there is a newer audit"
    if item.kind is NoticeKind.CEILING:
        has_ended = now_wall // HOUR_S > item.notice.at_wall // HOUR_S
        return "the hour that it is about has ended" if has_ended else ""
    return _unwanted_alert(state, settings, item, active)


def _unwanted_alert(state: State, settings: Settings, item: Notification, active: Silences) -> str:
    if not item.kind.is_alert:
        return "another incident keeps the page open" if pagers.is_overtaken(state, item) else ""
    incident = state.incidents.get(item.incident)
    if incident is None or not incident.is_open:
        return "the incident ended before it was sent"
    if outbox.has_outage_ended(incident, item):
        return "the outage ended before it was sent"
    if item.is_retracted:
        return "its recovery was sent while there was no majority"
    if incident.ack is not None and stops_when_acknowledged(item, settings):
        return f"acknowledged by {incident.ack.by}"
    why = active.matching(incident)
    return why.text if why else ""


def _unwanted_digest(state: State, settings: Settings, digest: Notification, active: Silences) -> str:
    """Why a digest must not be sent now, or "".

    It waits until its unwanted members have been withdrawn. A digest that may have been delivered cannot
    change, and is retried while any member is wanted.
    """
    # Members whose incident has ended do not block the digest; they are listed as ended.
    members = [
        item
        for item in outbox.listed_members(state, digest)
        if not item.kind.is_alert or outbox.is_problem_open(state, item)
    ]
    reasons = [
        _unwanted_alert(state, settings, member, active) or _recorded_reason(state, member)
        for member in members
    ]
    if all(reasons):
        return "all its alerts are resolved or muted"
    if digest.arrival is not Arrival.NO or not any(reasons):
        return ""
    return f"part of it is muted: {next(filter(None, reasons))}"


def _recorded_reason(state: State, member: Notification) -> str:
    incident = state.incidents.get(member.incident)
    why = incident.muted if incident else None
    return "" if why is None or member.kind.is_end else why.text


def stops_when_acknowledged(item: Notification, settings: Settings) -> bool:
    """True for reminders and escalations, unless they feed a dead man's switch."""
    return item.kind.is_follow_up and not settings.traits(item.channel).must_be_fed


# Inhibition


def inhibited(context: Context, incident: Incident) -> Muted | None:
    """Mute the incident while a source fires. After that, a service gets some time to recover as well."""
    settings, before = context.settings, incident.muted
    if not settings.inhibitions:
        return None
    if source := inhibitor(context, incident):
        name = alert_title(source) if is_posted(source) else source
        return Muted(why=MuteReason.INHIBITED, text=f"inhibited by {name}")
    service = settings.services.get(incident.service)
    if service is None or before is None or before.why is not MuteReason.INHIBITED:
        return None
    if not before.until_wall and has_just_worsened(context, incident):
        return None  # no source has recovered: the rule does not cover the new status
    wait_s = settings.alerting.usual_hold_s + min(service.interval_s, REPROBED_MAX_S)
    until_wall = min(before.until_wall or math.inf, context.now.wall + wait_s)
    text = f"waiting up to {wait_s:g} s: its inhibition has ended"
    return Muted(why=before.why, text=text, until_wall=until_wall) if context.now.wall < until_wall else None


def inhibitor(context: Context, incident: Incident) -> str:
    """The subject that inhibits the incident, or ""."""
    facts = matching.incident_facts(incident, context.settings)
    return next(_sources(context).inhibiting(incident.service, facts), "")


@per_pass
def _sources(context: Context) -> Sources:
    subjects = context.view.held_verdicts
    return context.sources or Sources(
        context.settings, {name: source_facts(context, name) for name in subjects}
    )


def source_facts(context: Context, subject: str) -> matching.Facts | None:
    """The facts of a failing subject, or None.

    Its status counts rather than its incident, so a source that fails together with its target inhibits it.
    """
    held = context.view.held_verdicts.get(subject)
    level = held.level if held else Level.UP
    incident = context.state.open_incident(subject)
    if level is Level.UNKNOWN and incident and is_starting(context):
        level = incident.level
    if level not in _LEVELS:
        return None
    alert = (context.state.alerts or {}).get(subject)
    return matching.facts(subject, level, severity_now(context, subject, level), context.settings, alert)


# Dependencies


def suppressed(context: Context, incident: Incident) -> Muted | None:
    """Group `incident` under its root cause, which mutes it.

    The invariant: a dependent is muted only while somebody knows of its cause, or is about to.

        the cause is                                  the dependent is muted
        in maintenance                                while that lasts
        as severe, and silenced                       while that lasts
        as severe, and its alert can reach a channel  for `alerting.suppress`; then it alerts by itself
        as severe, and acknowledged                   without a limit, if it has not begun or worsened since

    "As severe" means at least as severe as the dependent.
    """
    service = context.settings.services.get(incident.service)
    if service is None or not service.needs or not context.settings.alerting.suppress_s:
        return None
    # Maintenance is planned, so unlike a silence it also covers incidents more severe than the cause.
    in_maintenance = _by_planned_work(context, incident, (MuteReason.MAINTENANCE,), MuteReason.MAINTENANCE)
    if in_maintenance is not None:
        return in_maintenance
    root_names = roots(context, incident)
    if not root_names:  # whoever acknowledges a cause knows of it, even if it has no route
        return _by_acknowledgement(context, incident)
    silenced = _by_planned_work(context, incident, timeline.PLANNED, MuteReason.SUPPRESSED)
    if silenced is not None:
        return silenced
    until_wall = limit_wall(context, incident)
    if context.now.wall >= until_wall:
        return _by_acknowledgement(context, incident)
    root, text = _root_of(context, incident, root_names)
    return Muted(why=MuteReason.SUPPRESSED, text=text, until_wall=until_wall, root=root) if root else None


def roots(context: Context, incident: Incident) -> tuple[str, ...]:
    """The root causes that may mute the incident."""
    return _causes(context, incident.severity).roots(incident.service, incident.level)


def former_root(context: Context, incident: Incident, recovered: frozenset[str]) -> Incident | None:
    """The latest incident of a cause that would mute `incident`, if the `recovered` were still down."""
    names = _former_causes(context, incident.severity, recovered).roots(incident.service, incident.level)
    return context.state.incidents[context.state.service(names[0]).incident] if names else None


@per_pass
def _former_causes(context: Context, least: Severity, recovered: frozenset[str]) -> Causes:
    state, settings = context.state, context.settings
    candidates = set()
    for name in recovered:
        latest = state.incidents.get(state.service(name).incident)
        if latest is None:
            continue
        down = replace(latest, level=Level.DOWN, severity=severity(name, Level.DOWN, settings), course=UNSET)
        work = silences(context).matching(down) or latest.muted
        is_in_maintenance = work is not None and work.why is MuteReason.MAINTENANCE
        may_suppress = _may_suppress(down, _SEVERITIES[: least.rank + 1], undeliverable_causes(context))
        if is_in_maintenance or (may_suppress and routing.of(context, down).calls):
            candidates.add(name)
    return Causes(settings.graph, _failing(context) | dict.fromkeys(recovered, Level.DOWN), candidates)


def limit_wall(context: Context, incident: Incident) -> float:
    """When the grouping ends. The time does not run while the cause is in maintenance or silenced."""
    now_wall = context.now.wall
    since_wall = now_wall
    if incident.grouped is not None:
        since_wall = incident.grouped.since_wall + incidents.paused_s(incident.grouped, now_wall)
    # A time in the future came from a wrong clock and must not extend it.
    return min(since_wall, now_wall) + context.settings.alerting.suppress_s


def _by_planned_work(
    context: Context, incident: Incident, kinds: tuple[MuteReason, ...], why: MuteReason
) -> Muted | None:
    """Group the incident while its causes are muted for one of the reasons in `kinds`."""
    names = _planned_causes(context, kinds).roots(incident.service, incident.level)
    number, text = _root_of(context, incident, names)
    if not number:
        return None
    work = _planned_work(context, context.state.incidents[number].service, kinds)
    return Muted(why=why, text=text, until_wall=work.until_wall if work else 0.0, root=number, is_paused=True)


def _by_acknowledgement(context: Context, incident: Incident) -> Muted | None:
    """Group the incident under an acknowledged cause, unless it began or worsened after that."""
    since_wall = worsened_wall(context, incident) or incident.since_wall
    names = _acknowledged_causes(context, incident.severity).roots(incident.service, incident.level)
    opened = filter(None, map(context.state.open_incident, names))
    covering = tuple(other.service for other in opened if other.ack and since_wall <= other.ack.at_wall)
    number, text = _root_of(context, incident, covering)
    if not number:
        return None
    return Muted(why=MuteReason.SUPPRESSED, text=f"{text}, which is acknowledged", root=number)


def worsened_wall(context: Context, incident: Incident) -> float | None:
    """When the incident last got worse, if it has. That is now if the ledger has yet to record it."""
    recorded = context.state.incidents.get(incident.number, incident)
    if is_worse(recorded.level, incident.level):
        return context.now.wall
    steps = pairwise(reversed(incident.timeline))
    return next((step.at_wall for step, before in steps if is_worse(before.level, step.level)), None)


def is_worse(before: Level, after: Level) -> bool:
    """True for a worse status, and if a service that is flapping fails again."""
    is_relapse = before is Level.UP and after is not Level.UP
    return is_relapse or incidents.move(before, after) is Move.WORSENED


def has_just_worsened(context: Context, incident: Incident) -> bool:
    """True for a moment after the incident has got worse, until it is muted or unmuted."""
    since_wall = worsened_wall(context, incident)
    if since_wall is None or any(step.at_wall > since_wall for step in incident.timeline):
        return False
    return abs(context.now.wall - since_wall) < JUST_S


def _root_of(context: Context, incident: Incident, names: tuple[str, ...]) -> tuple[int, str]:
    """The number of the cause among `names` under which to group the incident, or 0, and the mute text."""
    key = (names, incident.muted.root if incident.muted else 0)
    is_announced = incident.muted is None and incident.number in context.state.incidents
    if is_announced:
        return _root(context, key, incident)
    return _shared_root(context, key, None)  # thousands may share a cause


def _root(context: Context, key: Key, announced: Incident | None) -> tuple[int, str]:
    """The root's number and the mute text; 0 if no cause explains an incident that was `announced`."""
    names, current_root = key
    candidates = list(filter(None, map(context.state.open_incident, names)))
    if announced is not None:
        candidates = [cause for cause in candidates if _may_explain(context, cause, announced)]
    if not candidates:
        return 0, ""
    # Keep the current root, or else take the oldest.
    root = min(candidates, key=lambda cause: (cause.number != current_root, cause.number))
    text = f"caused by {root_text(root)}"
    if len(candidates) > 1:
        text += f" and {len(candidates) - 1} more"
    if work := _planned_work(context, root.service, timeline.PLANNED):
        text += f", which is muted: {work.text}"
    return root.number, text


_shared_root = per_pass(_root)


def grouping_note(context: Context, incident: Incident) -> str:
    """A note for the alert of an incident that was grouped under a cause before, or ""."""
    grouped = incident.grouped
    root = context.state.incidents.get(grouped.root) if grouped else None
    if grouped is None or root is None:
        return ""
    if not root.is_open:
        return f"{root_text(root)} is resolved, but this incident is still open"
    minutes = round((context.now.wall - grouped.since_wall) / 60)
    return f"was grouped under {root_text(root)} for {minutes} min, still {incident.level.value}"


def root_text(root: Incident) -> str:
    """A cause as reasons name it: `db (#12)`."""
    return f"{root.service} (#{root.number})"


def _may_explain(context: Context, root: Incident, announced: Incident) -> bool:
    """An announced incident is grouped only under a cause that began first and is still failing."""
    has_ended = context.view.held_verdicts[root.service].level is Level.UP
    failed_wall = worsened_wall(context, announced) or announced.opened_wall
    began_wall = root.problem.since_wall if root.problem else root.since_wall
    return not has_ended and began_wall <= failed_wall + context.settings.alerting.usual_hold_s


@per_pass
def _causes(context: Context, severity: Severity) -> Causes:
    """The causes that may suppress an incident of `severity`. One such member of a need is enough."""
    failing = _failing(context)
    undeliverable = undeliverable_causes(context)
    severities = _SEVERITIES[: severity.rank + 1]
    candidates = {
        name
        for name in failing
        if _may_suppress(context.state.open_incident(name), severities, undeliverable)
    }
    return Causes(context.settings.graph, failing, candidates)


def is_starting(context: Context) -> bool:
    """True just after a start, when votes arrive service by service and those on a cause may come last."""
    return context.now.boot - context.view.started_boot < AWAITED_S


@per_pass
def _failing(context: Context) -> dict[str, Level]:
    """The failing services that the subjects of this pass depend on."""
    settings, held = context.settings, context.view.held_verdicts
    subjects = settings.graph.needs if context.subjects is None else context.subjects
    needed = (name for name in causes.dependencies_of(settings, *subjects) if name in held)
    opened = filter(None, map(context.state.open_incident, needed))
    return causes.failing(opened, None if is_starting(context) else held)


@per_pass
def _planned_causes(context: Context, kinds: tuple[MuteReason, ...]) -> Causes:
    """The causes that are muted for one of these reasons, and explain a failure by themselves."""
    graph, failing = context.settings.graph, _failing(context)
    muted = {name for name in failing if _planned_work(context, name, kinds)}
    return causes.sole_causes(graph, failing, muted)


def _planned_work(context: Context, name: str, kinds: tuple[MuteReason, ...]) -> Muted | None:
    incident = context.state.open_incident(name)
    why = incident and silences(context).matching(incident)
    return why if why and why.why in kinds else None


@per_pass
def _acknowledged_causes(context: Context, severity: Severity) -> Causes:
    """The acknowledged causes that are severe enough for an incident of `severity`."""
    failing = _failing(context)
    severities = _SEVERITIES[: severity.rank + 1]
    opened = filter(None, map(context.state.open_incident, failing))
    candidates = {incident.service for incident in opened if incident.ack and incident.severity in severities}
    return Causes(context.settings.graph, failing, candidates)


@per_pass
def undeliverable_causes(context: Context) -> frozenset[int]:
    """The incidents of needed services that nobody can be notified of."""
    needed = context.settings.graph.dependents
    if not needed or not delivery.failed_messages(context.state):
        return frozenset()
    return delivery.unknown(outbox.narrowed_to_subjects(context.state, needed), context.now.wall)


def _may_suppress(
    root: Incident | None, severities: tuple[Severity, ...], undeliverable: frozenset[int]
) -> bool:
    """True for a cause that is severe enough, has a route, and whose alert is not undeliverable.

    An inhibited cause mutes nothing, because the dependent itself may be what inhibits it.
    """
    if root is None or root.severity not in severities or root.number in undeliverable:
        return False
    return root.muted is None or root.muted.why not in (MuteReason.UNROUTED, MuteReason.INHIBITED)
