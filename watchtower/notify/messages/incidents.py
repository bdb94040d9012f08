"""The words of a message about one incident: an alert, its end, a certificate, or a fire drill.

To add a field to an alert:

1. Add a label and its text to `_alert_outline`. Slack, mail, the chats and PagerDuty all show that outline,
   and leave out a field whose text is empty. Pass text from outside through `clean`; the formats escape it.
   No format has fields of its own. `formatting.duration` words a length of time.
2. Add it to `_alert_facts` too if webhooks and templates are to get it.
3. The notification, its incident and the settings are at hand. For anything else from the ledger, add a field
   to `IncidentFacts` in facts.py.
4. Run `WATCHTOWER_REWRITE=1 pytest tests/unit/notify/test_render.py`, and review the changes in
   tests/unit/notify/golden/, where each file shows one message in every format. A new case goes into
   tests/support/notify/samples.py. Describe the field in docs/reference/messages.md.

Unconfirmed alerts get the field too. A recovery has its fields in `_recovery`, and a digest in digests.py.
"""

from __future__ import annotations

import textwrap
from collections.abc import Callable
from itertools import groupby
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.dependencies.causes import Affected, AffectedServices
from watchtower.core.dependencies.risk import Threat
from watchtower.core.formatting import listed, plural, rounded_duration, span, utc_and_local, with_more
from watchtower.core.history.downtime import downtime
from watchtower.core.meanings import CloseCause, StatusCause
from watchtower.core.model import (
    DRILL_PREFIX,
    Evidence,
    Incident,
    Level,
    Notice,
    NoticeKind,
    Opinion,
    finding_of,
)
from watchtower.core.probing import route53
from watchtower.core.records.certificates import is_certificate
from watchtower.core.rules.chaos_builtin import TEST_OUTAGE
from watchtower.core.settings import CHANNEL_PREFIX, CLUSTER_SUBJECT, PEER_PREFIX, Settings
from watchtower.notify.message import (
    AFFECTED,
    BEGAN,
    CAUSE,
    GROUPED,
    IMPACT,
    LINE_MAX,
    MUTED,
    NEEDS,
    NOT_DELIVERED,
    OUTAGE_ENDED,
    WHY,
    Fact,
    Group,
    Message,
    Outline,
    Tone,
    clean,
    filled,
)
from watchtower.notify.messages import need_warnings, wording
from watchtower.notify.messages.facts import IncidentFacts, StillMuted
from watchtower.notify.messages.wording import NAME_MAX, NAMED_MAX, TONES, name_of, subject_line


def describe(facts: IncidentFacts, settings: Settings) -> Message:
    """What a notification says about its one incident."""
    context = _Context(facts, settings)
    if facts.item.kind is NoticeKind.RESOLVED:
        message = _recovery(context)
    elif facts.item.kind is NoticeKind.EASED:
        message = _end_of_outage(context)
    else:
        opening = _OPENINGS[facts.item.kind](context)
        message = _alert(context, opening)
    if context.subject.startswith(DRILL_PREFIX):
        return _as_drill(context, message)
    if is_certificate(context.subject):
        return _as_certificate(context, message)
    return _with_outage(context, message)


def _with_outage(context: _Context, message: Message) -> Message:
    """Add the times of the outage that the message is about, if any, for programs."""
    notice, problem = context.notice, context.notice.problem
    if not (notice.outage or (problem and problem.number)):
        return message
    ended_wall = (problem and problem.well_wall) or notice.at_wall
    until_wall = ended_wall if context.facts.item.kind.is_end else 0.0
    return replace(message, outage_since_wall=context.began_wall, outage_until_wall=until_wall)


class _Context(Struct, frozen=True):
    """The facts and the settings, with the words that several parts of the message use."""

    facts: IncidentFacts
    settings: Settings

    @property
    def subject(self) -> str:
        """The service, peer, channel or alert that the incident is about."""
        return self.facts.item.service

    @property
    def notice(self) -> Notice:
        return self.facts.item.notice

    @property
    def name(self) -> str:
        """The display name of the subject."""
        return name_of(self.subject, self.settings)

    @property
    def level(self) -> str:
        """The status in capitals, such as `DOWN`."""
        return wording.level_word(self.subject, self.notice.level)

    @property
    def tag(self) -> str:
        """The status in the brackets of the subject line, where a test outage must not look real."""
        is_test = self.subject.startswith(TEST_OUTAGE) and self.notice.level is Level.DOWN
        return "TEST" if is_test else self.level

    @property
    def reason(self) -> str:
        return clean(self.notice.reason, LINE_MAX)

    @property
    def cause(self) -> str:
        """What most peers saw, or else the reason of the incident."""
        reason = self.facts.channel_trouble or self.notice.reason
        return wording.cause_or_reason(self.subject, self.notice.evidence, reason, self.notice.meaning)

    @property
    def since(self) -> str:
        """The time at which the subject entered this status."""
        return self.time(self.notice.began_wall)

    @property
    def began_wall(self) -> float:
        """The start of the outage or warning; 0.0 if it is unknown."""
        if self.notice.problem:
            return self.notice.problem.since_wall
        return self.facts.incident.since_wall if self.facts.incident else self.notice.since_wall

    @property
    def lasted(self) -> str:
        """For how long it has failed until this notification."""
        problem, at_wall = self.notice.problem, self.notice.at_wall
        return rounded_duration(problem.failing_s(at_wall) if problem else at_wall - self.began_wall)

    @property
    def is_intermittent(self) -> bool:
        """True for a partial outage of a service that fails some of its requests."""
        return wording.is_intermittent(self.notice)

    def phrase(self, adverb: str = "") -> str:
        """The status as a predicate, such as `is down`."""
        return wording.phrase(self.subject, self.notice.level, adverb, is_intermittent=self.is_intermittent)

    def sentence(self, predicate: str) -> str:
        """The name and the predicate, such as `Peer b is down`."""
        return f"{wording.opening(self.subject, self.name)} {predicate}"

    def time(self, wall: float) -> str:
        return utc_and_local(wall, self.settings.alerting.timezone)


# How each kind of alert begins


class _Opening(Struct, frozen=True):
    """What differs between the kinds of alerts.

    `title` begins the subject line, `predicate` follows the name in the headline, and `remark` stands below
    that. Without a `tone`, the status decides it. `evidence`: the votes that are the news, if not all are.
    `counts_probes`: the subject line gives the failed probes instead of the peers.
    """

    state: str
    title: str
    predicate: str
    remark: str = ""
    tone: Tone | None = None
    evidence: tuple[Evidence, ...] = ()
    counts_probes: bool = False


def _firing(context: _Context) -> _Opening:
    # A test outage keeps the state, so that pagers and webhooks treat it as an outage.
    return _Opening(context.level, f"[{context.tag}] {context.name}", context.phrase())


def _worsened(context: _Context) -> _Opening:
    return _Opening("WORSE", f"[WORSE] {context.name} now {context.level}", context.phrase("now"))


def _changed(context: _Context) -> _Opening:
    notice = context.notice
    opening = _Opening("CHANGED", f"[CHANGED] {context.name} {context.level}", context.phrase())
    if not (notice.problem and notice.problem.additions):
        return opening
    if notice.outage:
        return replace(opening, remark="It has failed again.")
    down = next((vote for vote in notice.evidence if vote.opinion is Opinion.DOWN), None)
    opening = replace(opening, counts_probes=bool(wording.failed_probes(notice.evidence)))
    if down is None and (context.is_intermittent or opening.counts_probes):
        return replace(opening, remark="Some of its requests fail.")
    if down is None:
        return replace(opening, remark="Another of its conditions fails.")
    seen = f"Peer {clean(down.peer, NAME_MAX)} sees it down"
    if opening.counts_probes:
        seen = "Some of its requests fail"
    return replace(opening, remark=f"{seen}: {wording.cause((down,))}.", evidence=(down,))


def _reminder(context: _Context) -> _Opening:
    title = f"[STILL {context.tag}] {context.name} for {context.lasted}"
    predicate = f"{context.phrase('still')} after {context.lasted}"
    return _Opening("STILL", title, predicate, _unacknowledged_remark(context.facts))


def _escalation(context: _Context) -> _Opening:
    title = f"[{context.tag}] {context.name} for {context.lasted}, not acknowledged"
    predicate = f"{context.phrase('still')} after {context.lasted}"
    return _Opening(context.level, title, predicate, _unacknowledged_remark(context.facts))


def _flapping(context: _Context) -> _Opening:
    remark = f"It {context.phrase()} again. Further failures are reported only if one lasts."
    if context.is_intermittent:
        remark = f"It {context.phrase()}. An outage is reported again only if it lasts."
    if (incident := context.facts.incident) and incident.ack and not incident.current_ack:
        remark += " Acknowledge it again if you are working on this failure."
    return _Opening("FLAPPING", f"[FLAPPING] {context.name}", "is flapping", remark, Tone.WARNING)


def _settled(context: _Context) -> _Opening:
    problem = context.notice.problem
    lasted = rounded_duration(
        context.notice.at_wall - (problem.failed_wall if problem else context.began_wall)
    )
    title = f"[SETTLED] {context.name} {context.level} again for {lasted}"
    return _Opening("SETTLED", title, f"{context.phrase()} again, for {lasted} now")


_OPENINGS: Final[dict[NoticeKind, Callable[[_Context], _Opening]]] = {
    NoticeKind.FIRING: _firing,
    NoticeKind.WORSENED: _worsened,
    NoticeKind.CHANGED: _changed,
    NoticeKind.REMINDER: _reminder,
    NoticeKind.ESCALATION: _escalation,
    NoticeKind.FLAPPING: _flapping,
    NoticeKind.SETTLED: _settled,
}


def _unacknowledged_remark(facts: IncidentFacts) -> str:
    is_acknowledged = facts.incident is not None and facts.incident.ack is not None
    return "" if facts.is_alone or is_acknowledged else wording.NOBODY


# Alerts


def _alert(context: _Context, opening: _Opening) -> Message:
    """A message about an open incident."""
    facts = context.facts
    notice = context.notice
    unconfirmed = wording.unconfirmed(notice, is_alone=facts.is_alone)
    headline = context.sentence(opening.predicate) + unconfirmed

    title = opening.title
    news = opening.evidence or notice.evidence
    if short_cause := wording.headline_cause(
        news, wording.cause(news) if opening.evidence else context.cause
    ):
        title += f" ({short_cause})"
    failed_probes = wording.failed_probes(notice.evidence)
    is_counted = context.is_intermittent or opening.counts_probes
    score = failed_probes if is_counted else wording.score(notice.evidence, news)
    subject_parts = [title, score + unconfirmed]
    sentences = (
        opening.remark,
        failed_probes and f"{failed_probes}.",
        wording.flapping_remark(facts.item, context.settings),
    )
    remark = " ".join(filter(None, sentences))
    if risk := wording.risk_phrase(facts.lost_redundancy):
        subject_parts = [f"{title}: {risk}"]
        remark = f"{remark} It is {risk}.".lstrip()

    summary = headline
    if context.cause and facts.item.kind is not NoticeKind.FLAPPING:
        summary += f": {context.cause}"
    needs = need_warnings.of_alert(facts.need_warnings, notice.at_wall, context.settings)
    return Message(
        state=opening.state,
        tone=opening.tone or TONES[notice.level],
        subject=subject_line(subject_parts, context.settings),
        summary=clean(f"{summary}. {remark}", LINE_MAX),
        outline=_alert_outline(context, headline, f"{needs.text} {remark}".strip()),
        facts=(*filled((NEEDS, needs.text)), *_alert_facts(context)),
        briefs=needs.briefs,
        groups=(*_affected_listing(facts.affected), *_unknown_services(context)),
        evidence=wording.peer_evidence(notice.evidence, context.settings),
        since_wall=notice.since_wall,
    )


def _alert_outline(context: _Context, headline: str, remark: str) -> Outline:
    """What people read of an alert. `facts` stand above the button, and `details` further down."""
    why, status_reason = _why_and_status_reason(context)
    affected, also_affected = wording.first_and_others(wording.dependents(context.facts.affected))
    acknowledged = _acknowledged(context)
    return Outline(
        headline=headline,
        address=wording.address_of(context.subject, context.settings),
        text=f"{remark} Acknowledged {acknowledged}".lstrip() if acknowledged else remark,
        is_acknowledged=_needs_no_acknowledgement(context),
        facts=filled(
            (WHY, why),
            (CAUSE, wording.root_cause(context.facts.root_causes, context.settings)),
            ("Since", context.since),
            ("Affects", affected or _grouped(context)),
            ("At risk", _at_risk(context)),
            (IMPACT, _impact(context)),
        ),
        details=filled(
            ("Status reason", status_reason),
            ("Also affects", also_affected),
            ("What to do", clean(context.facts.advice, LINE_MAX)),
            (NOT_DELIVERED, _not_delivered(context)),
            ("Before", _before(context)),
            ("Severity", context.notice.severity.value),
        ),
        groups=_unknown_services(context),
    )


def _alert_facts(context: _Context) -> tuple[Fact, ...]:
    """What webhooks and templates get of an alert. They use the labels as keys, so these never change."""
    return filled(
        ("What to do", clean(context.facts.advice, LINE_MAX)),
        ("At risk", _at_risk(context)),
        ("Since", _since_with_delay(context)),
        ("Votes", wording.votes(context.notice.evidence)),
        (WHY, context.reason),
        (CAUSE, wording.root_cause(context.facts.root_causes, context.settings)),
        (AFFECTED, _affected_count(context.facts.affected)),
        (GROUPED, _grouped(context)),
        (NOT_DELIVERED, _not_delivered(context)),
        ("Before", _before(context)),
        ("Acknowledged", _acknowledged(context)),
        (IMPACT, _impact(context)),
        ("Severity", context.notice.severity.value),
    )


def _why_and_status_reason(context: _Context) -> tuple[str, str]:
    """The best explanation, and the reason of the status if that adds anything to it."""
    reason = _unless_vote_count(context.notice)
    if _unknown_services(context):  # the rest of the reason is shown as a list
        return reason.partition(": ")[0], ""
    if context.cause in reason:
        return reason, ""
    return context.cause, "" if reason in context.cause else reason


def _unless_vote_count(record: Notice | Incident | None) -> str:
    """Its reason, if that says more than the votes."""
    return clean(record.reason, LINE_MAX) if record and record.meaning.status is not StatusCause.VOTES else ""


def _unknown_services(context: _Context) -> tuple[Group, ...]:
    """The services that the cluster cannot judge, if its reason is too long for one line."""
    reason = context.notice.reason
    unknown = context.notice.meaning.unknown_services
    if context.subject != CLUSTER_SUBJECT or unknown is None or len(reason) <= LINE_MAX:
        return ()
    lines = []
    for part in reason.partition(": ")[2].split("; "):
        lines += textwrap.wrap(part, LINE_MAX, break_on_hyphens=False)
    unnamed = unknown.count - len(unknown.names)
    if lines[-1:] == list(with_more((), unnamed)):
        return wording.stored_listing("Status unknown", lines[:-1], unnamed)
    return wording.stored_listing("Status unknown", lines, 0)


def _since_with_delay(context: _Context) -> str:
    delay = rounded_duration(context.notice.at_wall - context.notice.began_wall)
    return f"{context.since} ({delay} before this alert)"


def _affected_count(affected: AffectedServices) -> str:
    if not affected.count:
        return ""
    services = plural(affected.count, "service")
    if affected.failing:
        return f"{services}, {affected.failing} failing now"
    return f"{services} {'needs' if affected.count == 1 else 'need'} it"


def _affected_listing(affected: AffectedServices) -> tuple[Group, ...]:
    if not affected.count:
        return ()
    lines = [f"{clean(row.title, NAME_MAX)}: {_effect_on(row)}" for row in affected.rows[:NAMED_MAX]]
    return (wording.listing(f"Affected ({affected.count})", lines, affected.count),)


def _effect_on(dependent: Affected) -> str:
    if not dependent.degraded:
        return "failing" if dependent.is_failing else "depends on it"
    effect = clean(dependent.degraded, NAME_MAX)
    return f"{effect} (failing)" if dependent.is_failing else effect


def _grouped(context: _Context) -> str:
    """The incidents that are grouped under this one."""
    names = sorted(name_of(subject, context.settings) for subject in context.facts.grouped)
    return clean(f"{plural(len(names), 'incident')}: {listed(names, 5)}", LINE_MAX) if names else ""


def _at_risk(context: _Context) -> str:
    """What the next failure would do because of this one: `if pay-b fails: shop would go down`."""
    texts = []
    for threat in context.facts.next_failures:
        part = name_of(threat.part, context.settings)
        if effects := _effects_of(threat, context):
            texts.append(f"if {part} fails: {effects}")
    return clean("; ".join(texts), LINE_MAX)


def _effects_of(threat: Threat, context: _Context) -> str:
    going_down = [service for service in threat.down if service != context.subject]
    effects = []
    for verb, services in (("go down", going_down), ("degrade", threat.degraded)):
        if services:
            names = [name_of(service, context.settings) for service in services[:5]]
            effects.append(f"{listed(names, 5, len(services))} would {verb}")
    return " and ".join(effects)


def _before(context: _Context) -> str:
    """The previous incident in a first alert, and the previous status in a later one."""
    facts = context.facts
    if previous := facts.previous:
        number = f" (#{previous.number})" if previous.number else ""
        last = previous.problem
        up_wall = (last and last.well_wall) or previous.closed_wall
        lasted = f"lasted {rounded_duration(up_wall - previous.since_wall)}"
        down = downtime(previous, previous.closed_wall)
        if down and down.down_s < up_wall - previous.since_wall - 1:
            lasted += f", down for {rounded_duration(down.down_s)}"
        return f"up since {context.time(up_wall)}; the previous incident{number} {lasted}"
    if facts.incident is None or facts.item.kind is NoticeKind.FIRING:
        return ""
    if context.notice.problem and context.notice.problem.failures > 1:  # that would be after its start
        return ""
    earlier = (step for step in facts.incident.timeline if step.at_wall < context.notice.at_wall)
    starts = [next(steps) for _, steps in groupby(earlier, key=lambda step: step.level)]
    other = next((step for step in reversed(starts) if step.level is not context.notice.level), None)
    if other and other.level is Level.DOWN and other is not starts[-1]:
        return f"down until {context.time(starts[starts.index(other) + 1].at_wall)}"
    return f"{other.level.value} since {context.time(other.at_wall)}" if other else ""


def _acknowledged(context: _Context) -> str:
    ack = context.facts.incident.ack if context.facts.incident else None
    if ack is None:
        return ""
    note = f": {ack.note}" if ack.note else ""
    return clean(f"by {ack.by}, {context.time(ack.at_wall)}{note}", LINE_MAX)


def _needs_no_acknowledgement(context: _Context) -> bool:
    return bool(context.facts.incident and context.facts.incident.current_ack)


def _not_delivered(context: _Context) -> str:
    """The number of alerts that a failing channel has not delivered, and the first of them."""
    alerts = context.facts.undelivered
    if not alerts:
        return ""
    first = alerts[0]
    name = f"#{first.incident} {name_of(first.service, context.settings)} {first.notice.level.value.upper()}"
    text = f"1 alert: {name}" if len(alerts) == 1 else f"{len(alerts)} alerts, the first: {name}"
    return clean(text, LINE_MAX)


def _impact(context: _Context) -> str:
    """What the loss of a peer or a channel means for monitoring."""
    settings = context.settings
    if context.subject.startswith(PEER_PREFIX):
        peer_count = len(settings.cluster.peers)
        return f"monitoring continues while {settings.majority} of the {peer_count} peers are up"
    if not context.subject.startswith(CHANNEL_PREFIX):
        return ""
    if settings.is_public(context.subject.removeprefix(CHANNEL_PREFIX)):
        return "posts of its status page wait until it works"
    if context.notice.level is Level.DEGRADED:
        return "alerts are still sent to it; check it, then run: watchtower drill"
    return "alerts for it go to its fallback, or wait until it works"


# Recoveries

_FAILURES: Final = {Level.DOWN: "outage", Level.PARTIAL: "partial outage", Level.DEGRADED: "warning"}


def _recovery(context: _Context) -> Message:
    """A message about an incident that has ended, whether or not its subject has recovered."""
    notice = context.notice
    incident = context.facts.incident
    state, predicate = wording.ending(context.subject, notice.meaning.close_cause, context.settings)
    has_failed_back = _has_failed_back(context)
    if has_failed_back and state == "RECOVERED":
        predicate = "has failed back to the primary"
    headline = context.sentence(predicate)
    subject_parts = [
        f"[{state}] {context.name}",
        "failed back" if has_failed_back else "",
        f"after {context.lasted}",
    ]

    times = _began_and_lasted(context)
    former_reason = clean(incident.reason, LINE_MAX) if incident else ""
    last_error = wording.cause(incident.evidence) if incident else ""
    if notice.problem and notice.problem.cause and incident and incident.level is not notice.problem.level:
        former_reason = last_error = clean(notice.problem.cause, LINE_MAX)  # the worst was an earlier outage
    muted = context.facts.still_muted
    still_failing = [row.title for row in context.facts.affected.rows if row.is_failing]
    first_failing, also_failing = wording.first_and_others([clean(name, LINE_MAX) for name in still_failing])
    return Message(
        state=state,
        tone=Tone.SUCCESS,
        subject=subject_line(subject_parts, context.settings),
        summary=clean(
            f"{headline}{f' after {context.lasted}' if times else ''}. {_muted_remark(muted)}", LINE_MAX
        ),
        outline=Outline(
            headline=headline,
            address=wording.address_of(context.subject, context.settings),
            text=_muted_remark(muted),
            facts=(
                ("Was", last_error or _unless_vote_count(incident)),
                ("Now", _unless_vote_count(notice) if notice.evidence else context.reason),
                *times,
                ("Still failing", first_failing),
            ),
            details=(("Also failing", also_failing),),
        ),
        facts=filled(
            *times,
            ("Was", former_reason),
            ("Last error", last_error),
            (WHY, context.reason),
            ("Still failing", wording.in_one_line(still_failing)),
            (MUTED, _muted_by(muted)),
        ),
        evidence=wording.peer_evidence(notice.evidence, context.settings),
        since_wall=incident.since_wall if incident else notice.since_wall,
    )


def _end_of_outage(context: _Context) -> Message:
    """A message about an outage that has ended and has left a warning. It is neither an alert nor green."""
    notice = context.notice
    remains = context.phrase("still")
    headline = context.sentence(f"is no longer down, but {remains}")
    title = f"[{OUTAGE_ENDED}] {context.name} after {context.lasted}, still {notice.level.value}"
    lasted = f" The outage lasted {context.lasted}." if context.began_wall else ""
    cause = wording.headline_cause(notice.evidence, context.cause)
    muted = context.facts.still_muted
    facts = filled(
        ("Remains", context.cause or context.reason),
        ("Was", clean(notice.problem.cause, LINE_MAX) if notice.problem else ""),
        *_began_and_lasted(context),
    )
    return Message(
        state=OUTAGE_ENDED,
        tone=Tone.INFO,
        subject=subject_line([title, cause and f"({cause})"], context.settings),
        summary=clean(f"{headline}.{lasted} {_muted_remark(muted)}", LINE_MAX),
        outline=Outline(
            headline=headline,
            address=wording.address_of(context.subject, context.settings),
            text=_muted_remark(muted),
            facts=facts,
        ),
        facts=filled(*facts, (WHY, context.reason), (MUTED, _muted_by(muted))),
        evidence=wording.peer_evidence(notice.evidence, context.settings),
        since_wall=notice.since_wall,
    )


def _muted_by(muted: StillMuted | None) -> str:
    return wording.still_muted(muted.why) if muted else ""


def _muted_remark(muted: StillMuted | None) -> str:
    if muted is None:
        return ""
    failure = _FAILURES[muted.only] if muted.only else "failure"
    return f"Another {failure} would not be reported: it is {_muted_by(muted)}."


def _began_and_lasted(context: _Context) -> tuple[Fact, ...]:
    if not context.began_wall:
        return ()
    problem = context.notice.problem
    failures = f" in total, in {problem.failures} failures" if problem and problem.well_s else ""
    times = (BEGAN, context.time(context.began_wall)), ("Lasted", context.lasted + failures)
    if not problem or not 0 < problem.well_wall < context.notice.at_wall:
        return times
    return *times, ("Ended", context.time(problem.well_wall))


def _has_failed_back(context: _Context) -> bool:
    """True for the recovery of a DNS name that was being served by its secondary."""
    incident = context.facts.incident
    service = context.settings.services.get(context.subject)
    if incident is None or service is None or not service.target.has_findings:
        return False
    # A closed incident keeps the evidence of its worst status, but the last finding is needed here.
    findings = (step.finding for step in reversed(incident.timeline) if step.finding)
    last_finding = next(findings, finding_of(incident.evidence))
    if last_finding in route53.ON_SECONDARY:
        return True
    has_peer_seen_it = any(vote.meaning.has_failed_back for vote in context.notice.evidence)
    return has_peer_seen_it and last_finding != route53.Finding.STANDBY_DOWN


# Certificates


def _as_certificate(context: _Context, message: Message) -> Message:
    """Say how much time is left and who uses it, in place of votes and the duration of a failure."""
    certificate, kind = context.facts.certificate, context.facts.item.kind
    services = [name_of(name, context.settings) for name in certificate.users] if certificate else []
    used_by = ("Used by", wording.in_one_line(services))
    if kind is NoticeKind.RESOLVED or certificate is None:
        close_cause = context.notice.meaning.close_cause
        _, predicate = wording.ending(context.subject, close_cause, context.settings)
        predicate = predicate if kind.is_end else context.phrase()
        tag = "RENEWED" if message.state == "RECOVERED" else message.state
        title, remark = f"[{tag}] {context.name}", ""
        is_unused = close_cause is CloseCause.REMOVED
        why = "no service with this warning uses it any more" if is_unused else context.reason
        facts = filled((WHY, why), used_by)
    else:
        validity = certificate.validity
        left_s = validity.expires_wall - context.notice.at_wall
        predicate = f"expires in {span(left_s)}" if left_s > 0 else "has expired"
        title = f"[{context.level}] {context.name} {predicate} ({clean(listed(services, 2), NAME_MAX)})"
        remark = _unacknowledged_remark(context.facts) if kind.is_follow_up else ""
        facts = filled(
            ("Expires", context.time(validity.expires_wall)),
            used_by,
            ("Issuer", clean(validity.issuer, LINE_MAX)),
            ("Acknowledged", _acknowledged(context)),
            ("Severity", context.notice.severity.value),
        )
    headline = context.sentence(predicate)
    return replace(
        message,
        subject=subject_line([title], context.settings),
        summary=clean(f"{headline}. {remark}", LINE_MAX),
        outline=Outline(
            headline=headline, text=remark, is_acknowledged=_needs_no_acknowledgement(context), facts=facts
        ),
        facts=facts,
        evidence=(),
    )


# Fire drills


def _as_drill(context: _Context, message: Message) -> Message:
    """Mark `message` as a drill, so that it cannot be mistaken for a real alert."""
    channel = clean(context.subject.removeprefix(DRILL_PREFIX), NAME_MAX)
    reason = clean(context.notice.reason, 150)
    if context.facts.item.kind is NoticeKind.RESOLVED:
        tone = Tone.SUCCESS if context.facts.is_drill_confirmed else Tone.WARNING
        title = f"[DRILL] Fire drill on {channel}: {reason}"
        headline = "The fire drill has ended"
        facts = filled(("Lasted", context.lasted if context.began_wall else ""))
    else:
        tone = Tone.INFO
        title = f"[DRILL] Fire drill on {channel}: please acknowledge"
        headline = "This is only a fire drill"
        facts = (("Since", _since_with_delay(context)),)
    sentence = f"{reason[:1].upper()}{reason[1:]}."
    return replace(
        message,
        state="DRILL",
        tone=tone,
        subject=subject_line([title], context.settings),
        summary=clean(f"{headline}; nothing is broken. {sentence}", LINE_MAX),
        outline=Outline(
            headline=headline, text=f"Nothing is broken. {sentence}", facts=((BEGAN, context.since),)
        ),
        facts=facts,
        groups=(),
    )
