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
from watchtower.core.rules.action_links import of_digest
from watchtower.notify.layout import ACKNOWLEDGE
from watchtower.notify.message import LINE_MAX, SUBJECT_MAX, Link, Message, Tone, clean, marked
from watchtower.notify.wording import ACKNOWLEDGE_ALL, level_word

NAMED_MAX: Final = 3
"""This many people are named, and as many silences and withdrawals."""
_SILENCES: Final = (MuteReason.SILENCED, MuteReason.MAINTENANCE)


class Handling(Struct, frozen=True, kw_only=True):
    """The state of a message's incidents.

    `word` is "acknowledged" or "silenced" if no open incident needs attention. `done` holds the numbers of
    the acknowledged ones. `left` is how many a digest's link would acknowledge. `is_by_hand`: the `lines` are
    about what a person has done.
    """

    lines: tuple[str, ...] = ()
    word: str = ""
    done: frozenset[int] = frozenset()
    left: int = 0
    is_by_hand: bool = False


def of(
    incidents: Sequence[Incident], total: int, ended: int, timezone: str, members: Members | None = None
) -> Handling:
    """The state of a message about `total` incidents, of which these are open and `ended` have ended.

    A digest that is still in the ledger has `members`.
    """
    members = members or Members()
    done = frozenset(one.number for one in incidents if one.ack)
    counted = [*_acknowledgements(incidents, timezone)]
    for phrase_of in (_end_of_acknowledgement, _silence):
        counted += Counter(filter(None, map(phrase_of, incidents))).most_common(NAMED_MAX)
    is_by_hand = bool(counted)
    if worsened := {one.number for one in members.worsened} & {one.number for one in incidents}:
        counted.append(("worsened or changed since", len(worsened)))
    if ended:
        counted.append(("ended", ended))
    lines = (
        f"{count} of {total} {text}" if total > 1 else text[0].upper() + text[1:] for text, count in counted
    )
    word = ""
    if sum(bool(one.ack or _silence(one)) for one in incidents) + ended == total:
        word = "acknowledged" if len(done) == len(incidents) else "silenced"
    return Handling(
        lines=tuple(clean(line, LINE_MAX) for line in lines),
        word=word,
        done=done,
        left=len(members.unacknowledged),
        is_by_hand=is_by_hand,
    )


def _acknowledgements(incidents: Sequence[Incident], timezone: str) -> Iterator[tuple[str, int]]:
    acks = Counter(one.ack for one in incidents if one.ack)
    if len(acks) == 1:
        (ack,) = acks
        note = f": {ack.note}" if ack.note else ""
        yield f"acknowledged by {ack.by}, {utc_and_local(ack.at_wall, timezone)}{note}", acks.total()
    elif acks:
        yield f"acknowledged by {listed(sorted({ack.by for ack in acks}), NAMED_MAX)}", acks.total()


def _end_of_acknowledgement(incident: Incident) -> str:
    end = timeline.end_of_acknowledgement(incident)
    if end is None:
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
    return tuple(_recounted(link, handling.left) for link in links if not _is_spent(link, handling))


def _is_spent(link: Link, handling: Handling) -> bool:
    if _is_for_digest(link):
        return not handling.left
    return link.label.startswith(ACKNOWLEDGE) and any(f"/a/{number}/" in link.url for number in handling.done)


def _is_for_digest(link: Link) -> bool:
    return link.label.startswith(ACKNOWLEDGE_ALL) and f"/a/{of_digest('')}" in link.url


def _recounted(link: Link, left: int) -> Link:
    if not _is_for_digest(link) or link.name == f"{ACKNOWLEDGE_ALL}{left}":
        return link
    name = f"{ACKNOWLEDGE} the other {left if left > 1 else 'one'}"
    return replace(link, label=link.label.replace(link.name, name))
