"""Messages about many incidents: digests, and summaries of missed outages.

Each line of a digest says what the member's own message would have said, and shows the labels that
distinguish it from the other members. The members come from facts.py.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting.groups import labels_of, route_of, shared_by
from watchtower.core.dependencies import causes
from watchtower.core.dependencies.shared_needs import dependent_counts
from watchtower.core.formatting import listed, plural, rounded_duration, utc_and_local
from watchtower.core.meanings import CloseCause, SummaryCause
from watchtower.core.model import Incident, Level, NoticeKind, Notification, Severity
from watchtower.core.records.prometheus import Alert, is_posted
from watchtower.core.rules import matching
from watchtower.core.schema.prometheus import alert_summary, shown_labels
from watchtower.core.settings import CLUSTER_SUBJECT, Settings
from watchtower.notify.formats.shortening import cut
from watchtower.notify.message import (
    BEGAN,
    CAUSE,
    IN_COMMON,
    LINE_MAX,
    NEEDS,
    OUTAGE_ENDED,
    WHY,
    Fact,
    Group,
    Link,
    LinkKind,
    Member,
    Message,
    Outline,
    Tone,
    clean,
    clean_lines,
    filled,
)
from watchtower.notify.messages import need_warnings, wording
from watchtower.notify.messages.facts import DigestFacts, GroupFacts, MemberFacts, MissedFacts
from watchtower.notify.messages.in_common import Failure, InCommon, in_common
from watchtower.notify.messages.wording import NAME_MAX, NAMED_MAX, name_of, subject_line

DESCRIPTIONS_MAX: Final = 32_000
GROUPS_MAX: Final = 10
CAUSES_MAX: Final = 10
"""The dependents of this many causes are named."""
REST: Final = "Still firing in this group"
LABELS_MAX: Final = 4
"""The maximum number of labels in one line."""
ENDED_MAX: Final = 50
FEW: Final = 4
"""A text message names the alerts of a digest with at most this many."""
OTHER_RUNBOOKS_MAX: Final = 2
"""Runbooks are the last thing that a short message gives up, so more would displace the alerts."""
_LEVELS: Final = (Level.DOWN, Level.DEGRADED, Level.PARTIAL, Level.UNKNOWN, Level.UP)
_IN_TITLE: Final = ("alertname", "instance")
_PREFERRED: Final = ("pod", "namespace", "reason", "container", "node", "device", "mountpoint")
_BEFORE_LEVEL: Final = {
    NoticeKind.REMINDER: "STILL ",
    NoticeKind.WORSENED: "now ",
    NoticeKind.SETTLED: "again ",
}
_ADVERBS: Final = {NoticeKind.REMINDER: "still", NoticeKind.WORSENED: "now", NoticeKind.SETTLED: "again"}


_Dependents = dict[str, tuple[str, list[str]]]
"""For each root cause, the label of a fact and the names of its dependents."""


class _End(Struct, frozen=True):
    """The words for one way in which incidents end."""

    heading: str
    one: str
    many: str


_RECOVERED: Final = _End("Recovered", "recovery", "recoveries")
_ENDS: Final = {
    "RECOVERED": _RECOVERED,
    "RESOLVED": _RECOVERED,
    OUTAGE_ENDED: _End("Outage ended", "ended outage", "ended outages"),
    "EXPIRED": _End("Expired", "expired alert", "expired alerts"),
    "CLOSED": _End("No longer monitored", "closed incident", "closed incidents"),
    "ENDED": _End("Ended", "ended alert", "ended alerts"),
}
EXPIRY: Final = (
    "Prometheus has neither resent nor resolved them: it may be down, and they may still be firing"
)


class _Row(Struct, frozen=True, kw_only=True):
    """A member with the words that name it.

    If the incident is closed, `end` is RECOVERED, EXPIRED and so on, even if `item` is an alert.
    `apart` holds the labels that distinguish an alert from the others. `is_alone` is as in DigestFacts.
    """

    facts: MemberFacts
    name: str
    settings: Settings
    labels: Mapping[str, str]
    end: str = ""
    ended_wall: float = 0.0
    apart: tuple[str, ...] = ()
    is_alone: bool = False

    @property
    def item(self) -> Notification:
        return self.facts.item

    @property
    def root(self) -> str:
        """Its first root cause, or else its own subject."""
        return self.facts.root_causes[0].subject if self.facts.root_causes else self.item.service

    @property
    def is_root(self) -> bool:
        """True if no failing dependency explains it."""
        return self.root == self.item.service

    @property
    def address(self) -> str:
        return wording.address_of(self.item.service, self.settings)

    @property
    def was(self) -> str:
        """The cause of an incident that has ended, if it is known."""
        incident, problem = self.facts.incident, self.facts.eased or self.item.notice.problem
        if problem and problem.cause and incident and incident.evidence:
            return wording.short_reason(clean(problem.cause, LINE_MAX))
        if incident is None or not incident.evidence:
            return ""
        cause = wording.cause_or_reason(
            self.item.service, incident.evidence, incident.reason, incident.meaning
        )
        return wording.headline_cause(incident.evidence, cause)

    @property
    def failed_s(self) -> float:
        """For how long it has failed, once it has ended."""
        notice = self.item.notice
        problem = self.facts.eased or notice.problem
        return problem.failing_s(self.ended_wall) if problem else self.ended_wall - notice.since_wall

    @property
    def is_unacknowledged(self) -> bool:
        """True for an escalation whose sender knows that nobody has acknowledged the incident."""
        return self.item.kind is NoticeKind.ESCALATION and not self.is_alone

    @property
    def rank(self) -> tuple[int, int, str, tuple[str, ...]]:
        notice = self.item.notice
        return notice.severity.rank, _LEVELS.index(notice.level), self.name, self.apart

    @property
    def brief(self) -> str:
        """The name with the most distinctive label."""
        return " ".join((self.name, *self.apart[:1]))

    @property
    def full(self) -> str:
        """The name with all distinguishing labels."""
        return " ".join((self.name, *self.apart))


class _Sections(Struct, frozen=True, kw_only=True):
    """The rows of a digest as it lists them. `rows` has all of them, the most severe first."""

    rows: list[_Row]
    firing: list[_Row]
    by_cause: list[list[_Row]]
    """The firing rows again, in one list for each root cause."""
    ended: dict[_End, list[_Row]]

    @property
    def lead(self) -> _Row | None:
        """The row that the digest opens with, and whose mail thread it joins."""
        if self.by_cause:
            return self.by_cause[0][0]
        return self.rows[0] if self.rows else None


# Digests


def digest(facts: DigestFacts, settings: Settings) -> Message:
    """One message for the members of a digest.

    Every member is listed or counted exactly once. Those that fire come first, grouped by root cause, the
    most severe first. Those that have ended follow, grouped by how they ended.
    """
    item = facts.item
    sections = _sections(facts, settings)
    listings = _listings_by_cause(sections.by_cause, settings)
    dependents = _unlisted_dependents(sections.firing, facts, settings)
    remarks = _remarks(sections, facts)
    # A digest with alerts is read for those, and its recoveries would dilute what they share.
    described = {row.item.service: row for row in sections.firing or sections.rows}
    need_counts = dependent_counts(list(described), settings)
    warnings = facts.need_warnings if sections.firing else ()
    needs = need_warnings.of_digest(warnings, need_counts, len(described), item.notice.at_wall, settings)
    shared = _in_common(list(described.values()), need_counts, facts, settings)
    outline = _outline(sections, listings, dependents, remarks, facts=facts, settings=settings)
    outline = replace(
        outline,
        text=f"{needs.text} {outline.text}".strip(),
        facts=(*filled((IN_COMMON, shared.text)), *outline.facts),
    )

    lead = sections.lead
    own_thread = facts.threads[lead.item.incident] if lead else f"digest-{item.id}"
    others = [row.item for row in sections.rows if row is not lead]
    return Message(
        state="DIGEST",
        tone=_tone(sections),
        subject=subject_line(["[DIGEST]", _title(sections, settings)], settings),
        summary=clean(f"{_counted(sections)} in one message.", LINE_MAX),
        outline=outline,
        briefs=(*needs.briefs, *_names_beyond_subject(sections)),
        aside=shared.first,
        facts=filled(
            (NEEDS, needs.text),
            (IN_COMMON, shared.text),
            (WHY, clean(item.notice.reason, LINE_MAX)),
            ("Since", _earliest(sections.firing, settings)),
            *((label, wording.in_one_line(names)) for label, names in dependents.values()),
            *remarks,
        ),
        groups=(*listings, *_ended_listings(sections, with_cause=False)),
        members=tuple(_member(row) for row in sections.rows),
        since_wall=item.notice.since_wall,
        root=item.notice.page or own_thread,
        ended=tuple(facts.threads[number] for number in pages_to_close(others, facts.alerted_singly)),
    )


def _sections(facts: DigestFacts, settings: Settings) -> _Sections:
    rows = _rows(facts.members, settings, is_alone=facts.is_alone)
    rows.sort(key=lambda row: row.rank)
    firing = [row for row in rows if not row.end]
    by_end: dict[_End, list[_Row]] = {end: [] for end in _ENDS.values()}
    # Beside its recovery, the end of an outage would say that the service is still degraded.
    recovered = {row.item.incident for row in rows if row.end and _ENDS[row.end] is _RECOVERED}
    for row in rows:
        if row.end and not (row.end == OUTAGE_ENDED and row.item.incident in recovered):
            by_end[_ENDS[row.end]].append(row)
    ended = {end: some for end, some in by_end.items() if some}
    return _Sections(rows=rows, firing=firing, by_cause=_by_cause(firing), ended=ended)


def _in_common(
    rows: list[_Row], need_counts: Mapping[str, int], facts: DigestFacts, settings: Settings
) -> InCommon:
    """What most of the rows share, except for what the digest says anyway."""
    named = {root.subject for row in rows for root in row.facts.root_causes if not row.end}
    if any(not row.end for row in rows):
        named.update(warning.service for warning in facts.need_warnings)
    members = [
        Failure(row.item.service, "" if row.end or is_posted(row.item.service) else _cause(row))
        for row in rows
    ]
    return in_common(
        members,
        {name: count for name, count in need_counts.items() if name not in named},
        facts.failing,
        settings,
        with_labels=not facts.item.notice.group,
    )


def _outline(
    sections: _Sections,
    listings: list[Group],
    dependents: _Dependents,
    remarks: tuple[Fact, ...],
    *,
    facts: DigestFacts,
    settings: Settings,
) -> Outline:
    """What people read of a digest. It opens like the first alert's own message, if any alert fires."""
    ended = _ended_listings(sections, with_cause=True)
    if not sections.firing:
        began = (BEGAN, _earliest(sections.rows, settings))
        return Outline(headline=_counted(sections), facts=(began,), details=remarks, groups=ended)

    lead, *same_cause = sections.by_cause[0]
    subject = lead.item.service
    are_dependents_listed = any(row.root == subject for row in same_cause)
    lead_dependents = (
        [] if are_dependents_listed else wording.dependents(_affected_by(subject, facts, settings))
    )
    affected, also_affected = wording.first_and_others(lead_dependents)
    if affected:
        dependents = {root: named for root, named in dependents.items() if root != lead.root}
    # The lead is in the headline, so the first listing is made again without it.
    first_listing = (_listing_of_cause(same_cause, settings),) if same_cause else ()
    return Outline(
        headline=_headline(lead, len(sections.firing) - 1),
        address=lead.address,
        text=_remark_on(lead),
        facts=(
            (WHY, _cause(lead)),
            (CAUSE, wording.root_cause(lead.facts.root_causes, settings)),
            ("Since", utc_and_local(lead.item.notice.began_wall, settings.alerting.timezone)),
            ("Affects", affected),
        ),
        details=(
            ("Also affects", also_affected),
            *((label, ", ".join(names)) for label, names in dependents.values()),
            *remarks,
        ),
        groups=(*first_listing, *listings[1:], *ended),
        links=tuple(_links(lead, sections.firing, facts, settings)),
    )


def _headline(lead: _Row, other_count: int) -> str:
    """The first alert, such as `Orders DB is down, and 499 more alerts`."""
    item = lead.item
    if item.kind is NoticeKind.FLAPPING:
        predicate = "is flapping"
    else:
        adverb, is_intermittent = _ADVERBS.get(item.kind, ""), wording.is_intermittent(item.notice)
        predicate = wording.phrase(item.service, item.notice.level, adverb, is_intermittent=is_intermittent)
    headline = f"{wording.opening(item.service, lead.full)} {predicate}"
    headline += wording.unconfirmed(item.notice, is_alone=lead.is_alone)
    if other_count:
        headline += f", and {plural(other_count, 'more alert')}"
    return headline


def _remark_on(lead: _Row) -> str:
    sentences = []
    if lead.is_unacknowledged:
        sentences.append(wording.NOBODY)
    if remark := wording.flapping_remark(lead.item, lead.settings):
        sentences.append(remark)
    if risk := wording.risk_phrase(lead.facts.lost_redundancy):
        sentences.append(f"It is {risk}.")
    return " ".join(sentences)


def _names_beyond_subject(sections: _Sections) -> tuple[str, ...]:
    """The alerts that the subject only counts, if they are few."""
    if not 0 < len(sections.firing) <= FEW:
        return ()
    lead = sections.by_cause[0][0]
    names = ", ".join(row.brief for row in sections.firing if not (row is lead and lead.is_root))
    return (f"also {names}" if lead.is_root else names,) if names else ()


def _links(lead: _Row, firing: list[_Row], facts: DigestFacts, settings: Settings) -> Iterator[Link]:
    """The links that acknowledge all alerts, those of the first, other runbooks, and all incidents."""
    item = lead.item
    firing_count = len(firing)
    absent = facts.absent_peers | wording.unresponsive_peers(item.notice.evidence, settings)
    if firing_count > 1 and not facts.is_alone:
        yield from wording.acknowledge_all(facts.item.id, firing_count, settings, absent)
    number = 0 if facts.is_alone else item.incident
    mark = facts.marks[item.incident]
    for link in wording.links(item.service, settings, incident=number, mark=mark, absent=absent):
        if link.kind is LinkKind.ACKNOWLEDGE:
            # It names the alert, because it acknowledges none of the others.
            name = f"{link.name} {clean(lead.brief, NAME_MAX)}"
            yield replace(link, kind=LinkKind.ACKNOWLEDGE_FIRST, name=name)
        elif link.kind in (LinkKind.RUNBOOK, LinkKind.DASHBOARD):
            yield link
    if lead.facts.alert:
        yield from wording.links_of_alert(lead.facts.alert)
    yield from _other_runbooks(lead, firing)
    yield from wording.overview(settings, absent=absent)


def _other_runbooks(lead: _Row, firing: list[_Row]) -> list[Link]:
    """The first runbooks that the lead does not have. These alerts get no message of their own."""
    by_url: dict[str, Link | None] = dict.fromkeys(link.url for link in _runbooks(lead))
    for row in firing[:NAMED_MAX]:
        for link in _runbooks(row):
            by_url.setdefault(link.url, replace(link, name=f"{link.name} for {clean(row.brief, NAME_MAX)}"))
    return [link for link in by_url.values() if link][:OTHER_RUNBOOKS_MAX]


def _runbooks(row: _Row) -> list[Link]:
    alert = row.facts.alert
    links = wording.links_of_alert(alert) if alert else wording.links(row.item.service, row.settings)
    return [link for link in links if link.kind is LinkKind.RUNBOOK]


def _earliest(rows: list[_Row], settings: Settings) -> str:
    """The time at which the first of the rows began, or "" if none says."""
    walls = [row.item.notice.began_wall for row in rows if row.item.notice.since_wall]
    return utc_and_local(min(walls), settings.alerting.timezone) if walls else ""


def _remarks(sections: _Sections, facts: DigestFacts) -> tuple[Fact, ...]:
    """What the lines leave out about alerts from Prometheus."""
    needs_descriptions = facts.item.notice.group or facts.is_alone
    has_expired = any(row.end == "EXPIRED" for row in sections.rows)
    return (
        ("Description", _descriptions(sections.firing) if needs_descriptions else ""),
        ("Labels", common_labels([row.labels for row in _alerts(sections.rows)])),
        ("Expired", EXPIRY if has_expired else ""),
    )


def _descriptions(rows: Iterable[_Row]) -> str:
    """The distinct descriptions of the alerts, and any summaries that are too long for a line.

    The members of a group have no message of their own in which these could be read.
    """
    lines_by_text: dict[str, str] = {}
    room = DESCRIPTIONS_MAX
    for row in rows:
        for text in _long_texts(row.facts.alert):
            if text not in lines_by_text and room >= 0:
                lines_by_text[text] = clean_lines(f"{row.brief}: {text}")
                room -= len(lines_by_text[text])
    return cut("\n".join(lines_by_text.values()), DESCRIPTIONS_MAX)


def _long_texts(alert: Alert | None) -> Iterator[str]:
    annotations = alert.annotations if alert else {}
    summary = annotations.get("summary") or annotations.get("message", "")
    if len(summary) > wording.CAUSE_MAX:
        yield summary
    if description := annotations.get("description"):
        yield description


def _unlisted_dependents(firing: list[_Row], facts: DigestFacts, settings: Settings) -> _Dependents:
    """The dependents of the first causes, unless those that fail are listed as alerts."""
    listed_counts = Counter(row.root for row in firing if not row.is_root)
    roots = [row for row in firing if row.is_root and row.root in settings.graph.dependents]
    dependents = {}
    for row in roots[:CAUSES_MAX]:
        affected = _affected_by(row.root, facts, settings)
        listed_count = listed_counts[row.root]
        has_unlisted = affected.failing > listed_count if listed_count else affected.count > 0
        if has_unlisted:
            is_ambiguous = sum(other.name == row.name for other in roots) > 1
            name = clean(row.root, LINE_MAX) if is_ambiguous else row.name
            dependents[row.root] = f"Affected by {name}", wording.dependents(affected)
    return dependents


def _affected_by(subject: str, facts: DigestFacts, settings: Settings) -> causes.AffectedServices:
    """All the services that `subject` affects. Only the channel limits how many are named."""
    return causes.impact_among(facts.failing, settings, subject, limit=len(settings.services))


def pages_to_close(members: Iterable[Notification], alerted_singly: Container[int]) -> list[int]:
    """The incidents whose pages a digest's recoveries close, limited to what fits into one attempt.

    A pager gets recoveries in a digest only if an earlier release has queued it.
    Incidents that were `alerted_singly` have a page of their own, and so come first.
    """
    recovered = [item.incident for item in members if item.kind is NoticeKind.RESOLVED]
    recovered.sort(key=lambda number: number not in alerted_singly)
    return recovered[:ENDED_MAX]


# The group of a route


def with_group(message: Message, group: GroupFacts, settings: Settings) -> Message:
    """Add the name of the group that the message is in, and the other alerts that fire in it."""
    rows = sorted(_rows(group.others, settings), key=lambda row: row.rank)
    rest: tuple[Group, ...] = ()
    if rows:
        rest = (replace(_listing(f"{REST} ({len(rows)})", rows, _line), is_rest_of_group=True),)
    is_one_of_several = bool(rows or message.members)
    facts = _group_name(group, settings) if is_one_of_several else ()
    outline = message.outline
    if outline is not None:
        outline = replace(outline, facts=(*outline.facts, *facts), groups=(*outline.groups, *rest))
    return replace(message, outline=outline, facts=(*message.facts, *facts), groups=(*message.groups, *rest))


def _group_name(group: GroupFacts, settings: Settings) -> tuple[Fact, ...]:
    """The fact with the labels that define the group, if there are any."""
    route = route_of(group.key, settings)
    incident = group.incident
    if route is None or incident is None:
        return ()
    own_labels = incident.alert.labels if incident.alert else matching.incident_facts(incident, settings)
    labels = [wording.label(name, value) for name, value in labels_of(route, own_labels).items()]
    return filled(("Group", clean(", ".join(labels), LINE_MAX)))


# Rows


def _rows(members: Iterable[MemberFacts], settings: Settings, *, is_alone: bool = False) -> list[_Row]:
    rows = []
    for member in members:
        subject = member.item.service
        ended_wall, close_cause = _ending(member.item, member.incident)
        end = wording.ending(subject, close_cause, settings)[0] if ended_wall else ""
        if member.eased or member.item.kind is NoticeKind.EASED:
            end, ended_wall = (
                OUTAGE_ENDED,
                member.eased.well_wall if member.eased else member.item.notice.at_wall,
            )
        row = _Row(
            facts=member,
            name=name_of(subject, settings),
            settings=settings,
            labels=labels_of_subject(subject, member.incident, settings),
            end=end,
            ended_wall=ended_wall,
            is_alone=is_alone,
        )
        rows.append(row)
    return _set_apart(rows)


def _ending(item: Notification, incident: Incident | None) -> tuple[float, CloseCause]:
    """When and why the item's incident was closed. The time is 0.0 if it is still open."""
    if item.kind is NoticeKind.RESOLVED:
        return item.notice.at_wall, item.notice.meaning.close_cause
    if incident is None or incident.is_open:
        return 0.0, CloseCause.RECOVERED
    return incident.closed_wall, incident.close_cause


# Labels


def labels_of_subject(subject: str, incident: Incident | None, settings: Settings) -> Mapping[str, str]:
    """The labels of the incident's alert, which may contain secrets, or else those of the service."""
    if incident is not None and incident.alert:
        return incident.alert.labels
    service = settings.services.get(subject)
    return dict(service.labels) if service else {}


def _alerts(rows: Iterable[_Row]) -> list[_Row]:
    return [row for row in rows if is_posted(row.item.service)]


def _set_apart(rows: list[_Row]) -> list[_Row]:
    apart = labels_apart({row.item.service: (row.name, row.labels) for row in _alerts(rows)})
    return [replace(row, apart=apart.get(row.item.service, ())) for row in rows]


def labels_apart(alerts: Mapping[str, tuple[str, Mapping[str, str]]]) -> dict[str, tuple[str, ...]]:
    """For each alert, the labels that it does not share with all the others.

    The labels that vary most among alerts of the same name come first.
    """
    common = _shared([labels for _, labels in alerts.values()])
    values: dict[tuple[str, str], set[str]] = defaultdict(set)
    for name, labels in alerts.values():
        for label, value in labels.items():
            values[name, label].add(value)

    def apart(name: str, labels: Mapping[str, str]) -> tuple[str, ...]:
        # Titles are truncated, so two equal titles may belong to different instances.
        own = [
            label
            for label in labels
            if label not in common and (label not in _IN_TITLE or len(values[name, label]) > 1)
        ]
        own.sort(key=lambda label: (-len(values[name, label]), _preference(label), label))
        return tuple(wording.label(label, labels[label]) for label in own[:LABELS_MAX])

    return {subject: apart(*alert) for subject, alert in alerts.items()}


def _preference(label: str) -> int:
    return _PREFERRED.index(label) if label in _PREFERRED else len(_PREFERRED)


def _shared(alerts: Sequence[Mapping[str, str]]) -> dict[str, str]:
    first = alerts[0] if len(alerts) > 1 else {}
    return {name: value for name, value in first.items() if all(one.get(name) == value for one in alerts)}


def common_labels(alerts: Sequence[Mapping[str, str]]) -> str:
    """The labels that several alerts share."""
    common = _shared(alerts)
    names = sorted(
        (name for name in common if name not in _IN_TITLE), key=lambda one: (_preference(one), one)
    )
    return clean(", ".join(wording.label(name, common[name]) for name in names), LINE_MAX)


# Lines and groups


def _member(row: _Row) -> Member:
    item = row.item
    kind, level, severity = item.kind, item.notice.level, item.notice.severity
    if row.end == OUTAGE_ENDED:
        kind, severity = NoticeKind.EASED, Severity.INFO
        level = level if item.kind.is_end else Level.DEGRADED
    elif row.end:
        kind, level = NoticeKind.RESOLVED, Level.UP
    return Member(
        incident=item.incident,
        service=clean(item.service, LINE_MAX),
        kind=kind.value,
        level=level.value,
        severity=severity.value,
        cause="" if row.is_root else clean(row.root, LINE_MAX),
        state=row.end or wording.level_word(item.service, item.notice.level),
        labels=shown_labels(row.facts.alert) if row.facts.alert else dict(row.labels),
    )


def _by_cause(rows: list[_Row]) -> list[list[_Row]]:
    """Group rows by root cause, with the cause first. Rows without a known cause form the last group."""
    by_root: dict[str, list[_Row]] = {}
    for row in rows:
        by_root.setdefault(row.root, []).append(row)
    unrelated: list[_Row] = []
    related: list[list[_Row]] = []
    for group in by_root.values():
        if len(group) == 1 and group[0].is_root:
            unrelated += group
        else:
            related.append(sorted(group, key=lambda row: (not row.is_root, row.rank)))
    related.sort(key=_importance)
    return [*related, unrelated] if unrelated else related


def _importance(group: list[_Row]) -> tuple[int, int, str]:
    """The most severe group comes first, and then the largest."""
    return min(row.item.notice.severity.rank for row in group), -len(group), group[0].name


def _listing(title: str, rows: Sequence[_Row], line_of: Callable[[_Row], str], total: int = 0) -> Group:
    """A group with a line for each of the first rows, and the names of all. `total` may count more."""
    first = rows[:NAMED_MAX]
    group = wording.listing(clean(title, LINE_MAX), [line_of(row) for row in first], total or len(rows))
    return replace(
        group,
        names=tuple(clean(row.brief, LINE_MAX) for row in rows),
        addresses=tuple(row.address for row in first),
    )


def _listings_by_cause(by_cause: list[list[_Row]], settings: Settings) -> list[Group]:
    """A listing for each of the first causes, and one for all the others."""
    is_all = len(by_cause) == 1
    listings = [_listing_of_cause(rows, settings, is_all=is_all) for rows in by_cause[:GROUPS_MAX]]
    if others := [row for rows in by_cause[GROUPS_MAX:] for row in rows]:
        listings.append(_listing(f"and {len(others)} more with other causes", others, _line))
    return listings


def _listing_of_cause(rows: list[_Row], settings: Settings, *, is_all: bool = False) -> Group:
    """The rows of one cause, or those without any. `is_all`: the digest has no other alerts."""
    first, *others = rows
    if all(row.is_root for row in rows):
        return _listing(_title_without_cause(rows, is_all=is_all), rows, _line)
    if first.is_root:
        return _listing(f"{_line(first)}, and {len(others)} because of it", others, _line)
    cause = first.facts.root_causes[0]
    title = f"{len(rows)} because of {name_of(cause.subject, settings)}{wording.number_of(cause.incident)}"
    return _listing(title, rows, _line)


def _title_without_cause(rows: list[_Row], *, is_all: bool) -> str:
    """That `needs:` shows no cause does not mean that they have none in common, so the title is neutral."""
    if shared_by(row.item for row in rows):
        return f"In this group ({len(rows)})"
    return f"{'Alerts' if is_all else 'Other alerts'} ({len(rows)})"


def _ended_listings(sections: _Sections, *, with_cause: bool) -> tuple[Group, ...]:
    """A listing for each way in which incidents have ended."""
    failing_again = {row.item.service for row in sections.firing}
    down_again = {row.item.service for row in sections.firing if row.item.outage_number}

    def line_of(row: _Row) -> str:
        line = row.full
        if row.item.notice.since_wall:
            line += f" after {rounded_duration(row.failed_s)}"
        if with_cause and row.was:
            line += f" (was: {row.was})"
        if row.item.kind is NoticeKind.EASED and row.item.service not in down_again:
            line += f", still {row.item.notice.level.value}" + (
                f" ({cause})" if (cause := _short_cause(row)) else ""
            )
        elif row.item.service in failing_again:
            line += ", and is failing again"
        if muted := row.facts.still_muted:
            line += f"; {wording.still_muted(muted.why)}"
        return line

    listings = []
    for end, rows in sections.ended.items():
        by_name = sorted(rows, key=lambda row: (row.name, row.apart))
        listings.append(_listing(f"{end.heading} ({len(rows)})", by_name, line_of))
    return tuple(listings)


def _cause(row: _Row) -> str:
    alert = row.facts.alert
    reason = alert_summary(alert) if alert and alert.annotations else row.item.notice.reason
    return wording.cause_or_reason(
        row.item.service, row.item.notice.evidence, reason, row.item.notice.meaning
    )


def _short_cause(row: _Row) -> str:
    report = wording.last_report(row.item.service, row.item.notice.meaning)
    return wording.headline_cause(row.item.notice.evidence, _cause(row).removesuffix(report)) + report


def _line(row: _Row) -> str:
    """The line of a firing row, such as `shop STILL DOWN (HTTP 503)`."""
    item = row.item
    if item.kind is NoticeKind.FLAPPING:
        status = "FLAPPING"
    else:
        status = _BEFORE_LEVEL.get(item.kind, "") + wording.level_word(item.service, item.notice.level)
    line = f"{row.full} {status}"
    if cause := _short_cause(row):
        line += f" ({cause})"
    if failed_probes := wording.failed_probes(item.notice.evidence):
        line += f", {failed_probes}"
    if item.kind is not NoticeKind.FLAPPING and item.notice.problem and item.notice.problem.is_flapping:
        line += ", keeps failing"
    line += wording.unconfirmed(item.notice)
    if row.is_unacknowledged:
        line += ", not acknowledged"
    if risk := wording.risk_phrase(row.facts.lost_redundancy):
        line += f": {risk}"
    return line


def _title(sections: _Sections, settings: Settings) -> str:
    """The subject of a digest, such as `500 alerts: Orders DB DOWN and 499 more, 3 recovered`."""
    ended = ", ".join(_count_in_subject(end, len(rows)) for end, rows in sections.ended.items())
    if not sections.firing:
        names = [row.brief for rows in sections.ended.values() for row in rows]
        return f"{ended}: {listed(names, 2)}" if names else "its incidents are no longer stored"
    alerts = plural(len(sections.firing), "alert")
    lead = sections.by_cause[0][0]
    if lead.is_root:
        title = f"{alerts}: {listed([_line(lead)], 1, len(sections.firing))}"
    else:
        also = " and others" if len(sections.by_cause) > 1 else ""
        title = f"{alerts} because of {name_of(lead.root, settings)}{also}"
    return f"{title}, {ended}" if ended else title


def _count_in_subject(end: _End, count: int) -> str:
    if end is _ENDS[OUTAGE_ENDED]:
        return f"{plural(count, 'outage')} ended"
    return f"{count} {end.heading.lower()}"


def _counted(sections: _Sections) -> str:
    counts = [plural(len(sections.firing), "alert")] if sections.firing else []
    counts += [plural(len(rows), end.one, end.many) for end, rows in sections.ended.items()]
    return " and ".join(counts) or "Nothing"


def _tone(sections: _Sections) -> Tone:
    firing = sections.firing
    if not firing:
        return Tone.INFO if _ENDS[OUTAGE_ENDED] in sections.ended else Tone.SUCCESS
    return Tone.FAILURE if any(row.item.notice.level is Level.DOWN for row in firing) else Tone.WARNING


# Missed outages


def missed(facts: MissedFacts, settings: Settings) -> Message:
    """The summary of outages that ended before their alert was sent."""
    item = facts.item
    rows = _rows(facts.members, settings)
    count = max(item.notice.step, len(rows))
    is_own = len(rows) == count and all(row.item.service == CLUSTER_SUBJECT for row in rows)
    outages = plural(count, "monitoring failure" if is_own else "outage")
    summary = "All of these have ended."
    if any(row.end == "CLOSED" for row in rows):
        summary = "Those marked closed were paused, removed or changed, and may still fail."
    if item.notice.meaning.summary_cause is SummaryCause.CHANNEL_FAILED:
        channel = clean(item.channel, NAME_MAX)
        headline = f"{outages} while channel {channel} was not working"
        summary += f" Channel {channel} was not working at that time and has since recovered."
    else:
        headline = f"{outages} ended before {'their alerts were' if count > 1 else 'its alert was'} sent"
    return Message(
        state="MISSED",
        tone=Tone.INFO,
        subject=subject_line([f"[MISSED] {headline}"], settings),
        summary=clean(summary, LINE_MAX),
        briefs=(listed([row.brief for row in rows], FEW),) if rows else (),
        groups=(_listing(outages, rows, _missed_line, count),),
        members=tuple(replace(_member(row), kind=NoticeKind.MISSED.value) for row in rows),
        since_wall=item.notice.since_wall,
        root=f"missed-{item.id}",
    ).headed(headline)


def _missed_line(row: _Row) -> str:
    line = row.full
    if incident := row.facts.incident:
        problem = row.facts.eased or incident.problem
        level, since_wall = (
            (problem.level, problem.since_wall) if problem else (incident.level, incident.since_wall)
        )
        line += f" {wording.level_word(row.item.service, level)}"
        until_wall = (problem and problem.well_wall) or incident.closed_wall
        line += f" {wording.period(since_wall, until_wall, row.settings)}"
    if row.end and _ENDS[row.end] is not _RECOVERED:
        line += f", {row.end.lower()}"
    if cause := _short_cause(row):
        line += f" (was: {cause})"
    if row.facts.has_open_incident and not row.facts.eased:
        line += ", and is failing again now"
    return line
