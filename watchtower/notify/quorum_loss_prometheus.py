"""The messages that a peer without a majority sends about firing, resolved or expired posted alerts."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from watchtower.core.formatting import plural, utc_and_local
from watchtower.core.model import Incident, Level, NoticeKind
from watchtower.core.schema.prometheus import shown_labels
from watchtower.core.settings import Settings
from watchtower.core.status import Content, Outgoing
from watchtower.notify import digests, wording
from watchtower.notify.layout import WHY
from watchtower.notify.message import LINE_MAX, Group, Member, Message, Outline, Tone, clean
from watchtower.notify.wording import NAMED_MAX, and_more, name_of, subject_line

MEMBERS_MAX: Final = 1_000
_HEADINGS: Final = {
    "FIRING": "Firing",
    "EXPIRED": "Expired",
    "RESOLVED": "Recovered",
    "RECOVERED": "Up again",
}


def posted_alerts_message(outgoing: Outgoing, settings: Settings) -> Message:
    """The message for `outgoing.incidents`, with the most severe first."""
    incidents = sorted(outgoing.incidents, key=lambda one: one.severity.rank)
    lead, others, is_end = incidents[0], len(incidents) - 1, outgoing.content is Content.RESOLVED
    words = {one.service: _state_and_phrase(one, settings, is_end=is_end) for one in incidents}
    (state, phrase), names = words[lead.service], names_of(outgoing, settings)
    name = names[lead.service] if others else name_of(lead.service, settings)
    why = "" if is_end else clean(lead.reason, LINE_MAX)
    lists: dict[str, list[Incident]] = {}
    for one in incidents if others else ():
        lists.setdefault(_HEADINGS.get(words[one.service][0], "Ended"), []).append(one)
    lists["Still firing in this group"] = list(outgoing.rest)
    groups = tuple(_listing(title, some, names) for title, some in lists.items() if some)
    described = ((names[one.service], one.alert or None) for one in incidents if others and not is_end)
    facts = (
        (WHY, why),
        ("Began" if is_end else "Since", utc_and_local(lead.since_wall, settings.alerting.timezone)),
        ("Expired", digests.EXPIRY * any(word == "EXPIRED" for word, _ in words.values())),
    )
    details = (
        ("Description", digests.descriptions(described)),
        ("Labels", digests.common_labels([one.alert.labels for one in incidents if one.alert])),
    )
    alone = "" if outgoing.is_confirmed else f"Sent by peer {settings.me} alone: there is no majority."
    headline = clean(f"{name} {phrase}" + f", and {plural(others, 'more alert')}" * bool(others), LINE_MAX)
    parts = [
        f"[{state}] {name}",
        why and f"({wording.short_reason(why)})",
        f"and {others} more" * bool(others),
    ]
    message = Message(
        state=state,
        tone=Tone.SUCCESS if is_end else Tone.FAILURE if lead.level is Level.DOWN else Tone.WARNING,
        subject=subject_line([" ".join(filter(None, parts)) + (alone and ", unconfirmed")], settings),
        summary=clean(f"{headline}. {alone}", LINE_MAX),
        outline=Outline(headline=headline, text=alone, facts=facts, groups=groups, details=details),
        facts=tuple(fact for fact in (*facts, *details) if fact[1]),
        groups=groups,
        members=tuple(
            Member(
                incident=0,
                service=clean(one.service, LINE_MAX),
                kind=(NoticeKind.RESOLVED if is_end else NoticeKind.FIRING).value,
                level=(Level.UP if is_end else one.level).value,
                severity=one.severity.value,
                state=words[one.service][0],
                labels=shown_labels(one.alert) if one.alert else {},
            )
            for one in incidents[:MEMBERS_MAX]
        ),
        links=wording.overview(settings),
        level=(Level.UP if is_end else lead.level).value,
        severity=lead.severity.value,
        reason=why,
        since_wall=lead.since_wall,
    )
    return message if others else wording.with_alert(message, lead)


def names_of(outgoing: Outgoing, settings: Settings) -> dict[str, str]:
    """The name of each subject, with the labels that distinguish it from the other alerts."""
    names = {
        one: name_of(one, settings) for one in (*outgoing.subjects, *(one.service for one in outgoing.rest))
    }
    incidents = (*outgoing.incidents, *outgoing.rest)
    apart = digests.labels_apart(
        {one.service: (names[one.service], one.alert.labels) for one in incidents if one.alert}
    )
    return {subject: " ".join((name, *apart.get(subject, ()))) for subject, name in names.items()}


def _state_and_phrase(incident: Incident, settings: Settings, *, is_end: bool) -> tuple[str, str]:
    if not is_end:
        return "FIRING", "is firing"
    if incident.is_open:  # the alert is edited in place, and another message says how it ended
        return "CLOSED", "has ended"
    return wording.ending(incident.service, incident.timeline[-1].reason, settings)


def _listing(title: str, incidents: Sequence[Incident], names: dict[str, str]) -> Group:
    lines = [names[one.service] + f": {one.reason}" * one.is_open for one in incidents[:NAMED_MAX]]
    unlisted = incidents[NAMED_MAX:] if len(incidents) <= MEMBERS_MAX else ()
    return Group(
        title=f"{title} ({len(incidents)})",
        lines=and_more(lines, len(incidents)),
        unlisted=tuple(names[one.service] for one in unlisted),
    )
