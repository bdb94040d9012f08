"""Acknowledgements in the ledger: of one incident, or of the incidents that a digest has announced."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.core import commands as c
from watchtower.core import indexes, phrases
from watchtower.core.ledger import incidents, outbox
from watchtower.core.ledger.peers import DONE, Applied, refuse
from watchtower.core.meanings import Meaning, StepKind
from watchtower.core.model import (
    AUTHOR_MAX,
    DRILL_PREFIX,
    REASON_MAX,
    Acknowledgement,
    Incident,
    Notice,
    NoticeKind,
    Notification,
    State,
    finding_of,
    proven,
)
from watchtower.core.tables import Table
from watchtower.core.versions import DIGEST_ACKS_SINCE, RELAPSE_ACKS_SINCE

ONLY_BY_LINK: Final = "a fire drill is acknowledged by the link in its message, which proves that it arrived"
UNCHANGED: Final = "nothing to change"


class Members(Struct, frozen=True, kw_only=True):
    """The incidents that a digest has announced, by what has become of them.

    `forgotten` counts the members that were pruned, because they have ended or were repeated since.
    """

    unacknowledged: list[Incident] = []
    worsened: list[Incident] = []
    acknowledged: list[Incident] = []
    ended: list[int] = []
    forgotten: int = 0


def acknowledge(state: State, command: c.Acknowledge) -> Applied:
    """Set or withdraw an acknowledgement. Acknowledging a drill by its link confirms the drill."""
    incident = state.incidents.get(command.incident)
    if incident is None or not incident.is_open:
        return state, refuse("no such open incident")
    ack = command.ack and _shortened(command.ack)
    if incident.ack == ack or (ack is not None and ack.repeats(_standing(state, incident))):
        return state, refuse(UNCHANGED)
    if ack and incident.service.startswith(DRILL_PREFIX) and not command.by_link:
        return state, refuse(ONLY_BY_LINK)
    return _with_ack(state, [incident], ack, command.by, command.at_wall), DONE


def acknowledge_digest(state: State, command: c.AcknowledgeDigest) -> Applied:
    """Acknowledge the members. They are chosen here, because one may worsen while the entry is on its way."""
    if state.gate < DIGEST_ACKS_SINCE:
        return state, refuse(f"command version {DIGEST_ACKS_SINCE} is not in force")
    digest, ack = state.notifications.get(command.id), _shortened(command.ack)
    if digest is None or digest.kind is not NoticeKind.DIGEST:
        return state, refuse("no such digest")
    if not (wanted := members_of(state, digest).unacknowledged):
        return state, refuse(UNCHANGED)
    return _with_ack(state, wanted, ack, ack.by, ack.at_wall), DONE


def members_of(state: State, digest: Notification) -> Members:
    """What has become of the digest's alerts.

    Nobody acknowledges what they have not read: an incident that is worse than the digest says, has another
    finding, or was announced as such in the meantime, is `worsened`. So is a new one of the same subject.
    """
    sent = _latest(outbox.listed_members(state, digest))
    kinds = NoticeKind.WORSENED, NoticeKind.CHANGED
    news = _latest(one for one in indexes.of_incidents(state, sent) if one.kind in kinds)
    members = Members(forgotten=sum(name not in state.notifications for name in digest.members))
    for number, item in sent.items():
        incident, later = state.open_incident(item.service), news.get(number, item)
        if not item.kind.is_alert:
            continue
        # Other channels have their own notifications of the same transition.
        has_news = later.order > item.order and later.notice.at_wall != item.notice.at_wall
        has_eased = (
            incident is not None and incident.number == number and outbox.has_outage_ended(incident, item)
        )
        if incident is None or has_eased or (incident.number != number and incident.number in sent):
            members.ended.append(number)
        elif _standing(state, incident):
            members.acknowledged.append(incident)
        elif incident.number != number or has_news or _is_worse(incident, item.notice):
            members.worsened.append(incident)
        else:
            members.unacknowledged.append(incident)
    return members


def _standing(state: State, incident: Incident) -> Acknowledgement | None:
    """The acknowledgement that makes a further one needless."""
    return incident.current_ack if state.gate >= RELAPSE_ACKS_SINCE else incident.ack


def _latest(items: Iterable[Notification]) -> dict[int, Notification]:
    return {item.incident: item for item in sorted(items, key=lambda item: item.order)}


def _is_worse(incident: Incident, sent: Notice) -> bool:
    if incident.severity.rank < sent.severity.rank:
        return True
    if (problem := incident.problem) and incidents.has_news(problem, sent):
        return True
    if incident.level is sent.level:
        # A reminder has the latest votes, which may differ from those of an incident that has not changed.
        has_changed = any(step.finding and step.at_wall > sent.at_wall for step in incident.timeline)
        return has_changed and finding_of(incident.evidence) != finding_of(sent.evidence)
    return incidents.move(sent.level, incident.level) is incidents.Move.WORSENED


def _shortened(ack: Acknowledgement) -> Acknowledgement:
    return replace(ack, by=ack.by[:AUTHOR_MAX], note=ack.note[:REASON_MAX])


def _with_ack(
    state: State, wanted: Iterable[Incident], ack: Acknowledgement | None, by: str, at_wall: float
) -> State:
    if ack:
        line = phrases.ACKNOWLEDGED + ack.by + (f": {ack.note}" if ack.note else "")
        meaning = Meaning(step=StepKind.ACKNOWLEDGED)
    else:
        line = phrases.WITHDRAWN + by[:AUTHOR_MAX]
        meaning = Meaning(step=StepKind.WITHDRAWN, detail=by[:AUTHOR_MAX])
    rows, drill = Table(state.incidents), state.drill
    for incident in wanted:
        noted = incidents.noted(incident, at_wall, line, meaning.stored(state.gate))
        rows[incident.number] = (
            replace(noted, ack=ack, ack_end=UNSET) if ack else incidents.unacknowledged(noted)
        )
        if ack and incident.service.startswith(DRILL_PREFIX):
            drill = proven(drill, incident.service.removeprefix(DRILL_PREFIX), at_wall)
    return replace(state, incidents=rows, drill=drill, policy_rev=state.policy_rev + 1)
