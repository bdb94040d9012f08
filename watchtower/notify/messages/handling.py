"""What has been done about the incidents of an alert since it was posted, and how the alert shows that."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import listed, utc_and_local
from watchtower.core.ledger import timeline
from watchtower.core.ledger.acknowledgements import Members
from watchtower.core.model import Incident, MuteReason
from watchtower.notify.message import LINE_MAX, SUBJECT_MAX, Link, LinkKind, Message, Tone, clean, marked
from watchtower.notify.messages.wording import level_word

NAMED_MAX: Final = 3
"""This many people are named, and as many silences and withdrawals."""
_SILENCES: Final = (MuteReason.SILENCED, MuteReason.MAINTENANCE)


class Handling(Struct, frozen=True, kw_only=True):
    """The state of a message's incidents.

    `word` is "acknowledged", "silenced" or "recovering" if no open incident needs attention. `done` holds the
    numbers of the acknowledged ones. `left` is how many a digest's link would acknowledge. `is_by_hand`: the
    `lines` are about what a person has done. `warned`: the incidents that it shows as left with a warning.
    """

    lines: tuple[str, ...] = ()
    word: str = ""
    done: frozenset[int] = frozenset()
    left: int = 0
    is_by_hand: bool = False
    warned: frozenset[int] = frozenset()


def of(
    incidents: Sequence[Incident], total: int, ended: int, timezone: str, members: Members | None = None
) -> Handling:
    """The state of a message about `total` incidents, of which these are open and `ended` have ended.

    A digest that is still in the ledger has `members`.
    """
    members = members or Members()
    by_hand = _actions(incidents, timezone)
    counted = list(by_hand)
    open_numbers = {incident.number for incident in incidents}
    if worsened := open_numbers.intersection(incident.number for incident in members.worsened):
        counted.append(("worsened or changed since", len(worsened)))
    recovering = Counter(
        "down" if one.outage_number else "failing" for one in incidents if _is_recovering(one)
    )
    for word, count in recovering.items():
        counted.append((f"not {word} at the moment; the end is announced once that has lasted", count))
    if intermittent := sum(one.awaits_end and _has_failed_probes(one) for one in incidents):
        counted.append(("not down at the moment, but some of its probes have kept failing", intermittent))
    if ended:
        counted.append(("ended", ended))
    return Handling(
        lines=tuple(_line(text, count, total) for text, count in counted),
        word=_word(incidents, total - ended),
        done=frozenset(incident.number for incident in incidents if incident.current_ack),
        left=len(members.unacknowledged),
        is_by_hand=bool(by_hand),
    )


def after_outage(incident: Incident, timezone: str) -> Handling:
    """The state of a message that says that an outage has ended, and has left the incident's warning."""
    if not incident.outage_number:
        return of([incident], 1, 0, timezone)
    # The next outage has had no message, as when it is muted. Its acknowledgement is not about this one.
    lines = ("another outage has begun since", _silence(incident))
    return Handling(lines=tuple(_line(text, 1, 1) for text in lines if text))


def _actions(incidents: Sequence[Incident], timezone: str) -> list[tuple[str, int]]:
    """What people have done, each with the number of incidents that it applies to."""
    withdrawals = Counter(filter(None, map(_end_of_acknowledgement, incidents)))
    silences = Counter(filter(None, map(_silence, incidents)))
    return [
        *_acknowledgements(incidents, timezone),
        *withdrawals.most_common(NAMED_MAX),
        *silences.most_common(NAMED_MAX),
    ]


def _line(text: str, count: int, total: int) -> str:
    line = f"{count} of {total} {text}" if total > 1 else text[0].upper() + text[1:]
    return clean(line, LINE_MAX)


def _is_recovering(incident: Incident) -> bool:
    """True in the wait of a flapping problem, which may be half an hour. A short wait is worth no edit."""
    return incident.is_flapping and incident.awaits_end and not _has_failed_probes(incident)


def _has_failed_probes(incident: Incident) -> bool:
    return bool(incident.problem and incident.problem.probe_failed_wall)


def _word(incidents: Sequence[Incident], open_count: int) -> str:
    if sum(map(_is_recovering, incidents)) == open_count:
        return "recovering"
    handled = [incident for incident in incidents if incident.current_ack or _silence(incident)]
    if len(handled) != open_count:
        return ""
    return "acknowledged" if all(incident.current_ack for incident in incidents) else "silenced"


def _acknowledgements(incidents: Sequence[Incident], timezone: str) -> Iterator[tuple[str, int]]:
    acks = Counter(one.ack for one in incidents if one.ack)
    if len(acks) == 1:
        (ack,) = acks
        note = f": {ack.note}" if ack.note else ""
        yield f"acknowledged by {ack.by}, {utc_and_local(ack.at_wall, timezone)}{note}", acks.total()
    elif acks:
        yield f"acknowledged by {listed(sorted({ack.by for ack in acks}), NAMED_MAX)}", acks.total()


def _end_of_acknowledgement(incident: Incident) -> str:
    end = incident.ack_end
    if not end:
        return ""
    if by := timeline.withdrawn_by(end):
        return f"no longer acknowledged: withdrawn by {by}"
    return f"no longer acknowledged: changed, and now {level_word(incident.service, incident.level)}"


def _silence(incident: Incident) -> str:
    return incident.muted.text if incident.muted and incident.muted.why in _SILENCES else ""


def shown(message: Message, handling: Handling) -> Message:
    """The alert with its state. That is in the notes, which no template removes."""
    outline = message.outline
    if outline and outline.links:
        outline = replace(outline, links=_useful(outline.links, handling))
    notes = (*handling.lines, *message.notes)
    message = replace(message, outline=outline, links=_useful(message.links, handling), notes=notes)
    if not handling.word:
        return message
    subject = clean(f"[{handling.word.upper()}] {message.subject}", SUBJECT_MAX)
    return replace(
        message,
        tone=Tone.INFO,
        subject=marked(subject, message, SUBJECT_MAX),
        outline=outline and replace(outline, headline=f"{handling.word.capitalize()}: {outline.headline}"),
    )


def _useful(links: tuple[Link, ...], handling: Handling) -> tuple[Link, ...]:
    """The links, without those that have nothing left to acknowledge."""
    useful = []
    for link in links:
        if link.kind is LinkKind.ACKNOWLEDGE_ALL:
            if handling.left:
                useful.append(_recounted(link, handling.left))
        elif not _is_for_any(link, handling.done):
            useful.append(link)
    return tuple(useful)


def _is_for_any(link: Link, numbers: frozenset[int]) -> bool:
    """True if the link acknowledges one of these incidents."""
    return link.kind.acknowledges and any(f"/a/{number}/" in link.url for number in numbers)


def _recounted(link: Link, left: int) -> Link:
    if link.alert_count == left:
        return link
    return replace(link, name=f"Acknowledge the other {left if left > 1 else 'one'}", alert_count=left)
