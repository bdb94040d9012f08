"""Amendments to what was sent: edits of a Slack bot's alerts, replies to them, and acknowledged pages.

Amendments are derived from the applied state, and are not in the ledger. Everything here is pure;
amendment_queue.py decides who sends them, and when.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.formatting import listed
from watchtower.core.ledger import outbox, timeline
from watchtower.core.ledger.acknowledgements import members_of
from watchtower.core.ledger.incidents import Move, move
from watchtower.core.meanings import PLAIN
from watchtower.core.model import (
    Acknowledgement,
    Incident,
    Level,
    NoticeKind,
    Notification,
    Problem,
    Stage,
    State,
)
from watchtower.core.settings import Settings
from watchtower.core.status import Outgoing
from watchtower.notify.message import (
    ACKNOWLEDGED,
    LINE_MAX,
    OTHER_PEERS_NOTE,
    Message,
    Opened,
    Tone,
    clean,
    direct,
)
from watchtower.notify.messages import handling, quorum_loss
from watchtower.notify.messages.facts import stored_members
from watchtower.notify.messages.handling import Handling
from watchtower.notify.messages.render import fallback_note, render
from watchtower.notify.messages.wording import name_of
from watchtower.notify.providers.slack.channel import is_receipt

_ID_CHARS: Final = 16
PRUNED_KEPT: Final = 20
"""Of an incident's reminders that the ledger has pruned, this many are still edited."""


class First(Struct, frozen=True):
    """A bot's alert, end of an outage, or digest. `parts` are its alerts, or their ends once they have ended.

    `incidents` are those that it has alerted of, as last seen. `is_edited`: it may no longer be as posted.
    `acknowledged_walls`: when each was last acknowledged, if ever. `joint`: their `joint_walls`.
    `changed_wall`: the time of the latest change that an edit shows.
    `warned`: the incidents that it shows as left with a warning, for as long as it is the newest about them.
    So a warning of weeks keeps one such message up to date in each channel, however many outages it has.
    An incident is None there until the message is first `updated`.
    """

    message: Notification
    parts: tuple[Notification, ...]
    open_incidents: frozenset[int]
    incidents: dict[int, Incident] = {}
    handling: Handling = Handling()
    is_edited: bool = False
    acknowledged_walls: dict[int, float] = {}
    joint: set[float] = set()
    changed_wall: float = 0.0
    warned: dict[int, Incident | None] = {}

    @property
    def has_ended(self) -> bool:
        """True once all its alerts have ended."""
        return not self.open_incidents

    @property
    def is_final(self) -> bool:
        """True if nothing will change it again."""
        return self.has_ended and not self.warned

    @property
    def notes(self) -> tuple[str, ...]:
        """What an edit keeps of its notes: that an open alert has not reached its own channel."""
        notice = self.message.notice
        is_kept = notice.instead_of and not self.has_ended
        return (fallback_note(notice.instead_of, notice.instead_because),) if is_kept else ()

    @property
    def opened(self) -> Opened:
        """The reference to the message in its channel."""
        return Opened(delivery_id=self.message.id, receipt=self.message.receipt)


class Action(Struct, frozen=True):
    """An acknowledgement or its withdrawal, in words."""

    title: str
    text: str
    at_wall: float


class Remark(Struct, frozen=True):
    """The content of a reply, or of the acknowledgement of a page."""

    action: Action
    incidents: tuple[Incident, ...]


class Amendment(Struct, frozen=True, kw_only=True):
    """A reply to the message `opened`, its edit, or the acknowledgement of `page`, due since `at_wall`.

    `id` is the same on every peer. It is sent again whenever its `version` changes. That is None for a reply
    and for the last edit, which are about something past.
    """

    id: str
    channel: str
    opened: Opened
    at_wall: float
    content: Remark | First | Outgoing
    version: Handling | float | None = None
    page: str = ""

    @property
    def is_reply(self) -> bool:
        """True for a reply. Unlike the others, a reply would be visible twice if it were sent twice."""
        return isinstance(self.content, Remark) and not self.page

    def is_reply_about(self, numbers: Container[int]) -> bool:
        """True for a reply about one of these incidents."""
        incidents = self.content.incidents if isinstance(self.content, Remark) else ()
        return self.is_reply and any(one.number in numbers for one in incidents)

    @property
    def is_edit(self) -> bool:
        """True for an edit. Unlike the others, an edit that arrives late would undo a newer one."""
        return not isinstance(self.content, Remark)

    @property
    def is_awaited(self) -> bool:
        """True if somebody has acted, and may be waiting to see the effect."""
        if isinstance(self.version, Handling):
            return self.version.is_by_hand or not (self.version.lines or self.version.warned)
        return bool(self.page)


def firsts(state: State, before: Iterable[First]) -> list[First]:
    """The alerts, ends of outages and digests of bots, oldest first. New ones have yet to be `updated`.

    `before` is the previous result: the ledger may prune a message in the very entry that ends its incident.
    """
    known = {
        first.message.id: first
        for first in before
        if not first.is_final or first.message.id in state.notifications
    }
    for item in _posted_by_bots(state, known):
        parts = tuple(stored_members(item, state)) if item.kind is NoticeKind.DIGEST else (item,)
        first = First(item, parts, _open_in(parts), warned=dict.fromkeys(_eased_in(parts)))
        if not first.is_final:
            known[item.id] = first
    ordered = sorted(known.values(), key=lambda first: first.message.order)
    pruned = (
        first.message
        for first in ordered
        if first.message.incident and first.message.id not in state.notifications
    )
    forgotten: set[str] = set()
    for _, items in groupby(sorted(pruned, key=_place), key=_place):
        forgotten.update(item.id for item in list(items)[:-PRUNED_KEPT])
    return [first for first in ordered if first.message.id not in forgotten]


def _place(item: Notification) -> tuple[int, str]:
    return item.incident, item.channel


def _posted_by_bots(state: State, known: Container[str]) -> Iterator[Notification]:
    """The delivered messages that have a Slack bot's receipt, except those with a `known` id."""
    for item in state.messages_in(Stage.DELIVERED):
        if item.receipt and item.id not in known and is_receipt(item.receipt):
            yield item


def _open_in(parts: Iterable[Notification]) -> frozenset[int]:
    return frozenset(one.incident for one in parts if one.kind.is_alert)


def _eased_in(parts: Iterable[Notification]) -> list[int]:
    return [one.incident for one in parts if one.kind is NoticeKind.EASED]


def _as_shown(incident: Incident, *, of_outage: bool) -> Incident:
    """The wait of an outage says nothing about the warning that stands behind it."""
    if of_outage or not (incident.course and incident.outage_number and incident.awaits_end):
        return incident
    return replace(incident, course=replace(incident.course, outage=None))


def updated(
    first: First, news: Mapping[int, Incident], state: State, settings: Settings, now_wall: float
) -> First:
    """The message with the present state of its incidents.

    `news` are those that are new to it or have changed. The ledger may have pruned them since.
    """
    incidents = first.incidents | {number: news[number] for number in news if number in first.open_incidents}
    latest = [_latest(part, incidents.get(part.incident), state, now_wall) for part in first.parts]
    parts, warned = _with_warnings(first, latest, news, state)
    numbers = _open_in(parts)
    of_outages = {part.incident for part in parts if part.outage_number}
    still_open = [_as_shown(incidents[number], of_outage=number in of_outages) for number in sorted(numbers)]
    ended = len(incidents) - len(numbers)
    digest = state.notifications.get(first.message.id) if first.message.members else None
    members = members_of(state, digest) if digest and numbers else None
    timezone = settings.alerting.timezone
    if numbers:
        shown = handling.of(still_open, len(incidents), ended, timezone, members)
    elif warning := warned.get(first.message.incident):
        shown = handling.after_outage(warning, timezone)
    else:
        shown = Handling()
    followed = (*still_open, *filter(None, warned.values()))
    was_silenced = any(timeline.was_silenced_since(one, first.message.created_wall) for one in followed)
    is_edited = first.is_edited or was_silenced or bool(shown.lines) or parts != first.parts
    acknowledged_walls = _acknowledged_walls(incidents)
    return replace(
        first,
        parts=parts,
        open_incidents=numbers,
        incidents=incidents,
        handling=replace(shown, warned=frozenset(warned)),
        is_edited=is_edited,
        acknowledged_walls=acknowledged_walls,
        joint=joint_walls(incidents[number] for number in acknowledged_walls),
        changed_wall=_changed_wall(first.message, parts, followed),
        warned=warned,
    )


def _with_warnings(
    first: First, latest: Iterable[Notification], news: Mapping[int, Incident], state: State
) -> tuple[tuple[Notification, ...], dict[int, Incident | None]]:
    """The `latest` parts with a recovery for each warning that has ended, and the next `First.warned`."""
    parts = []
    warned: dict[int, Incident | None] = {}
    for part in latest:
        number = part.incident
        is_followed = part.kind is NoticeKind.EASED and (
            number in first.warned or number in first.open_incidents
        )
        incident = news.get(number) or first.warned.get(number)
        if not (is_followed and incident and _is_newest(part, state)):
            parts.append(part)
        elif incident.is_open:
            parts.append(part)
            warned[number] = incident
        else:  # it keeps the times of the outage, as the channel may never have been told of the warning
            parts.append(_recovery(part, incident, incident.closed_wall, part.notice.problem))
    return tuple(parts), warned


def _is_newest(part: Notification, state: State) -> bool:
    """False once the channel has a later message about the open incident, or is to get the outage's end."""
    return not any(
        outbox.is_delivered(state, other)
        or (other.kind is NoticeKind.EASED and outbox.is_unfinished(state, other))
        for other in indexes.of_incidents(state, (part.incident,))
        if other.channel == part.channel
        and other.order > part.order
        and other.kind is not NoticeKind.RESOLVED
    )


def _changed_wall(
    message: Notification, parts: Iterable[Notification], still_open: Iterable[Incident]
) -> float:
    walls = [message.settled_wall]
    walls += [part.notice.at_wall for part in parts]
    walls += [incident.timeline[-1].at_wall for incident in still_open if incident.timeline]
    return max(walls)


def _latest(part: Notification, last_seen: Incident | None, state: State, now_wall: float) -> Notification:
    """`part`, or a recovery in its place. The ledger has none if recoveries are turned off."""
    if part.kind.is_end or outbox.is_problem_open(state, part):
        return part
    if last_seen and (outage := outbox.ended_outage_of(last_seen, part)):
        remaining = last_seen.problem if last_seen.course and not last_seen.outage_number else None
        is_current = remaining and last_seen.level is remaining.level
        notice = replace(
            part.notice,
            level=remaining.level if remaining else Level.DEGRADED,
            reason=last_seen.reason if is_current else "",
            stored_meaning=last_seen.meaning if is_current else PLAIN,
            at_wall=outage.ends_wall,
            evidence=last_seen.evidence if is_current else (),
            problem=outage,
        )
        return replace(part, kind=NoticeKind.EASED, notice=notice, is_retracted=UNSET)
    incident = last_seen if last_seen and not last_seen.is_open else None
    problem = (incident and incident.problem) or part.notice.problem
    return _recovery(part, incident, incident.closed_wall if incident else now_wall, problem)


def _recovery(
    part: Notification, incident: Incident | None, at_wall: float, problem: Problem | UnsetType
) -> Notification:
    end = incident.timeline[-1] if incident and incident.timeline else None
    notice = replace(
        part.notice,
        level=Level.UP,
        reason=end.reason if end else "",
        stored_meaning=end.meaning if end else PLAIN,
        at_wall=at_wall,
        evidence=(),
        problem=problem,
    )
    return replace(part, kind=NoticeKind.RESOLVED, notice=notice, is_retracted=UNSET)


def edit(first: First) -> Amendment:
    """The edit that shows the present state."""
    item = first.message
    return Amendment(
        id=item.id,
        channel=item.channel,
        opened=first.opened,
        at_wall=first.changed_wall,
        content=first,
        version=None if first.is_final else first.handling,
    )


def replies(known: Iterable[First]) -> Iterator[Amendment]:
    """The replies to these messages, whether or not they have been sent.

    Incidents that were acknowledged together get one reply below their digest. A withdrawal goes where its
    acknowledgement went.
    """
    threads: dict[tuple[int, str], tuple[int, First]] = {}
    for first in sorted(known, key=lambda first: first.has_ended):
        item = first.message
        for number, at_wall in first.acknowledged_walls.items():
            place = number, item.channel
            rank = _rank_as_thread(first, at_wall)
            # A message that was posted after the acknowledgement must not move the reply.
            if place not in threads or (rank > threads[place][0] and item.settled_wall <= at_wall):
                threads[place] = rank, first
    below: dict[str, tuple[First, list[Incident]]] = {}
    for (number, _), (_, first) in threads.items():
        _, incidents = below.setdefault(first.message.id, (first, []))
        incidents.append(first.incidents[number])
    for first, incidents in below.values():
        yield from replies_below(first.opened, first.message.channel, incidents, first.joint)


def _rank_as_thread(first: First, acknowledged_wall: float) -> int:
    """The best thread is a digest that was acknowledged as a whole, and the next best the incident's own."""
    if acknowledged_wall in first.joint:
        return 2
    return 1 if first.message.incident else 0


def _acknowledged_walls(incidents: Mapping[int, Incident]) -> dict[int, float]:
    """When each incident was last acknowledged, if it ever was."""
    walls = {number: _acknowledged_wall(incident) for number, incident in incidents.items()}
    return {number: wall for number, wall in walls.items() if wall}


def _acknowledged_wall(incident: Incident) -> float:
    """When it was last acknowledged, or 0.0."""
    if incident.ack:
        return incident.ack.at_wall
    end = incident.ack_end
    return (timeline.acknowledged_walls(incident) or [end.at_wall])[-1] if end else 0.0


def joint_walls(incidents: Iterable[Incident]) -> set[float]:
    """The times at which several of these incidents were acknowledged together."""
    counts = Counter(wall for one in incidents for wall in timeline.acknowledged_walls(one))
    return {wall for wall, count in counts.items() if count > 1}


def replies_below(
    opened: Opened, channel: str, incidents: Sequence[Incident], joint: set[float]
) -> Iterator[Amendment]:
    """The replies that show the latest action on each incident. `joint` is from `joint_walls`."""
    # The key gives the reply its id, so it is made only of what is the same on every peer.
    by_action: dict[tuple[tuple[object, ...], Action], list[Incident]] = {}
    for incident in incidents:
        key: tuple[object, ...]
        if incident.ack and _predates_outage(incident.ack, incident):
            continue  # it has had its reply, and holds again for the warning
        if ack := incident.ack:
            about = opened.delivery_id if ack.at_wall in joint else incident.number
            key = (about, channel, ack.at_wall, ack.by, ack.note)
            by_action.setdefault((key, acknowledged(ack)), []).append(incident)
            continue
        end = incident.ack_end
        by = timeline.withdrawn_by(end) if end else ""
        if end and by:
            key = (incident.number, channel, end.at_wall, by)
            action = Action(
                f"Acknowledgement withdrawn by {by}", "Nobody has acknowledged it now.", end.at_wall
            )
            by_action[key, action] = [incident]
    for (key, action), some in by_action.items():
        yield Amendment(
            id=hashlib.sha256(ascii(key).encode()).hexdigest()[:_ID_CHARS],
            channel=channel,
            opened=opened,
            at_wall=action.at_wall,
            content=Remark(action, tuple(some)),
        )


def _predates_outage(ack: Acknowledgement, incident: Incident) -> bool:
    ended = incident.course.ended if incident.course and not incident.outage_number else ()
    return bool(ended) and ack.at_wall < ended[-1].ends_wall


def acknowledged(ack: Acknowledgement) -> Action:
    """The acknowledgement in words."""
    return Action(
        f"Acknowledged by {ack.by}", ack.note or "Reminders and escalation have stopped.", ack.at_wall
    )


def describe(amendment: Amendment, state: State, settings: Settings) -> Message:
    """The remark, or the new text of the first message, which keeps its delivery id."""
    content = amendment.content
    version = amendment.version
    if isinstance(content, Remark):
        message = replace(_remark(amendment.id, content, settings), root=amendment.page)
    elif isinstance(content, First):
        message = _in_place_of(content, amendment.at_wall, state, settings)
    elif version is None:
        message = quorum_loss.in_place_of_alert(content, settings, amendment.at_wall)
    else:
        message = quorum_loss.describe(content, settings, content.alerts[0].at_wall, may_repeat=False)
    notes = content.notes if isinstance(content, First) else ()
    if isinstance(content, Outgoing) and version is not None:  # it still fires
        notes = (OTHER_PEERS_NOTE,)
    message = replace(message, opened=amendment.opened, notes=notes, mentions=(), is_broadcast=False)
    has_ended = content.has_ended if isinstance(content, First) else amendment.is_edit and version is None
    channel = settings.channels.get(amendment.channel)
    if has_ended and channel and channel.template:  # its text may be the same as for the alert
        message = replace(message, notes=(message.summary,))
    return handling.shown(message, version) if isinstance(version, Handling) else message


def _in_place_of(first: First, at_wall: float, state: State, settings: Settings) -> Message:
    """The message as of now, but silent about acknowledgements, which its `handling` shows."""
    done = first.handling.done
    parts = {}
    for part in first.parts:
        is_outdated_follow_up = part.incident in done and part.kind.is_follow_up
        kind = NoticeKind.FIRING if is_outdated_follow_up else part.kind
        # A digest leaves out retracted alerts, and would turn green while their incidents are open.
        parts[part.id] = _as_now(
            replace(part, kind=kind, is_retracted=UNSET), first.incidents.get(part.incident)
        )
    acknowledged = (one for one in map(first.incidents.get, first.open_incidents) if one and one.ack)
    incidents = {one.number: replace(one, ack=None) for one in acknowledged}
    state = replace(state, incidents=state.incidents | incidents)
    item = parts.get(first.message.id, first.message)
    if item.kind is NoticeKind.DIGEST:
        state = replace(state, notifications=state.notifications | parts)
        if first.has_ended:
            item = replace(item, notice=replace(item.notice, level=Level.UP, at_wall=at_wall))
    return render(item, state, settings, may_repeat=False)


def _as_now(part: Notification, incident: Incident | None) -> Notification:
    """The alert with the incident's present status if that is worse, as an acknowledgement is for that."""
    if (
        incident is None
        or not part.kind.is_alert
        or move(part.notice.level, incident.level) is not Move.WORSENED
    ):
        return part
    notice = replace(
        part.notice,
        level=incident.level,
        severity=incident.severity,
        reason=incident.reason,
        stored_meaning=incident.meaning,
        evidence=incident.evidence,
        problem=incident.problem or UNSET,
    )
    return replace(part, kind=NoticeKind.FIRING, notice=notice)


def _remark(delivery_id: str, content: Remark, settings: Settings) -> Message:
    action = content.action
    incidents = content.incidents
    names = [name_of(one.service, settings) for one in incidents[: handling.NAMED_MAX]]
    message = direct(
        settings=settings,
        kind=ACKNOWLEDGED,
        title=f"{action.title}: {listed(names, handling.NAMED_MAX, len(incidents))}",
        lines=(action.text,),
        delivery_id=delivery_id,
        at_wall=action.at_wall,
        tone=Tone.INFO,
    )
    return replace(message, incident=incidents[0].number, service=clean(incidents[0].service, LINE_MAX))
