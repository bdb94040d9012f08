"""Revisions in the ledger: proposal, answers, acceptance or refusal. The policy is in rollout.py."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from watchtower.core import commands as c
from watchtower.core.ledger import outbox
from watchtower.core.ledger.peers import DONE, Applied, majority, refuse
from watchtower.core.model import AUTHOR_MAX, Level, Notice, NoticeKind, Notification, Severity, Stage, State
from watchtower.core.records.revisions import (
    APPLIED_KEPT,
    LACKS_MAX,
    NOTIFIED_MAX,
    SHARE_TEXT_MAX,
    SHARES_MAX,
    SUMMARY_MAX,
    Handovers,
    Revision,
    RevisionStage,
    Share,
    base_of,
    by_id,
    in_force,
    last_file,
    pending,
    to_answer,
    with_newcomers,
)
from watchtower.core.versions import (
    LAST_FILE_SINCE,
    REVISION_DETAILS_SINCE,
    REVISIONS_SINCE,
    SHARED_REVISIONS_SINCE,
)

REFUSED_KEPT: Final = 10
"""Refused revisions have their own limit, so that they do not displace the targets of a rollback."""
_ID_MAX: Final = 128
_REFUSAL_MAX: Final = 2_000
_MOVED_ON: Final = "the revision has moved on"


def proposal_refusal(state: State, command: c.ProposeRevision) -> str:
    """Why the revision cannot be proposed, or ""."""
    if state.gate < REVISIONS_SINCE:
        return "revisions need this release on all peers: finish the upgrade"
    if not command.id or max(len(command.id), len(command.text_hash)) > _ID_MAX:
        return f"a revision needs an id; the id and the hash have at most {_ID_MAX} characters"
    if by_id(state.revisions, command.id):
        return "this revision has already been proposed"
    if other := pending(state.revisions):
        return f"revision {other.number} by {other.by} is being applied: wait for it, then try again"
    if command.base != (base := base_of(state.revisions)):
        return f"the configuration has changed in the meantime (revision {base}): review it, then try again"
    is_needless = not command.text_hash and in_force(state.revisions) is None
    return "no revision is in force: the peers run their local files already" if is_needless else ""


def propose(state: State, entry: c.Entry, command: c.ProposeRevision) -> Applied:
    """Append a revision for the peers to check."""
    if refusal := proposal_refusal(state, command):
        return state, refuse(refusal)
    earlier = state.revisions or ()
    revision = Revision(
        number=earlier[-1].number + 1 if earlier else 1,
        id=command.id,
        text_hash=command.text_hash,
        by=command.by[:AUTHOR_MAX],
        peer=entry.by,
        summary=command.summary[:SUMMARY_MAX],
        at_wall=command.at_wall,
    )
    if state.gate >= REVISION_DETAILS_SINCE:
        given = command.handovers
        revision = replace(
            revision,
            local_hash=command.local_hash and command.local_hash[:_ID_MAX],
            handovers=given and Handovers(given.text[:SUMMARY_MAX], given.newcomers[:NOTIFIED_MAX]),
        )
    if state.gate >= SHARED_REVISIONS_SINCE and command.shares:
        shares = (
            Share(one.by[:AUTHOR_MAX], one.service[:SHARE_TEXT_MAX], one.summary[:SHARE_TEXT_MAX])
            for one in command.shares[:SHARES_MAX]
        )
        revision = replace(revision, shares=tuple(shares))
    return replace(state, revisions=(*earlier, revision)), DONE


def answer(state: State, entry: c.Entry, command: c.AnswerRevision) -> Applied:
    """Record a peer's first answer. One that comes after the decision changes nothing."""
    revision, given = to_answer(state.revisions, entry.by), command.answer
    if revision is None or revision.number != command.number:
        return state, refuse(_MOVED_ON)
    given = replace(given, lacks=given.lacks[:LACKS_MAX], notify=given.notify[:NOTIFIED_MAX])
    return _put(state, replace(revision, answers={**revision.answers, entry.by: given})), DONE


def accept(state: State, command: c.AcceptRevision) -> Applied:
    """Queue the notices of a revision; without any it is applied at once."""
    revision = _at(state, command.number, RevisionStage.CHECKING)
    if revision is None:
        return state, refuse(_MOVED_ON)
    # An answer or a change of members may have been committed since the alerter decided.
    if command.away != unanswered(state, revision):
        return state, refuse("the answers have changed")
    if lacking(state, revision) or len(state.members) - len(command.away) < majority(state):
        return state, refuse("the peers cannot run it")
    revision = replace(revision, stage=RevisionStage.ANNOUNCING, away=command.away)
    if not command.channels:
        return _decided(state, revision, RevisionStage.APPLIED, command.at_wall), DONE
    # All count as missed until they are delivered, including those that a full outbox sheds.
    revision = replace(revision, unnotified=command.channels)
    return _with_notices(_put(state, revision), revision, command.channels, command.at_wall), DONE


def notify_newcomers(state: State, command: c.NotifyNewcomers) -> Applied:
    """Queue the notice of a revision for its new channels, once."""
    for revision, handovers in with_newcomers(state.revisions):
        if revision.number == command.number:
            notified = replace(revision, handovers=replace(handovers, newcomers=()))
            history = tuple(notified if one is revision else one for one in state.revisions or ())
            channels = tuple(name for name in handovers.newcomers if name in command.channels)
            return _with_notices(replace(state, revisions=history), notified, channels, command.at_wall), DONE
    return state, refuse(_MOVED_ON)


def _with_notices(state: State, revision: Revision, channels: tuple[str, ...], at_wall: float) -> State:
    what = "back to the local files" if revision.is_release else revision.summary
    if revision.handovers:
        what = f"{revision.handovers.text}; {what}"
    notice = Notice(
        level=Level.UP,
        reason=f"by {revision.by}: {what}" if what else f"by {revision.by}",
        since_wall=revision.at_wall,
        at_wall=at_wall,
        severity=Severity.INFO,
        step=revision.number,
    )
    drafts = (
        c.Draft(
            id=outbox.notification_id(state, revision.subject, NoticeKind.REVISION, revision.id, channel),
            channel=channel,
            kind=NoticeKind.REVISION,
            sender=state.lease.holder,
            notice=notice,
        )
        for channel in channels
    )
    return outbox.enqueue(state, 0, revision.subject, drafts, at_wall)


def enact(state: State, command: c.EnactRevision) -> Applied:
    """Apply a revision whose notices have been sent, or have taken too long."""
    revision = _at(state, command.number, RevisionStage.ANNOUNCING)
    if revision is None:
        return state, refuse(_MOVED_ON)
    reached = {item.channel for item in notices(state, revision) if item.stage is Stage.DELIVERED}
    revision = replace(revision, unnotified=tuple(one for one in revision.unnotified if one not in reached))
    return _decided(state, revision, RevisionStage.APPLIED, command.at_wall), DONE


def reject(state: State, command: c.RefuseRevision) -> Applied:
    """Refuse a revision for all peers."""
    revision = _at(state, command.number, RevisionStage.CHECKING)
    if revision is None:
        return state, refuse(_MOVED_ON)
    return without_pending(state, command.reason[:_REFUSAL_MAX], command.at_wall), DONE


def unanswered(state: State, revision: Revision) -> tuple[str, ...]:
    """The members that have not answered."""
    return tuple(name for name in state.members if name not in revision.answers)


def lacking(state: State, revision: Revision) -> dict[str, str]:
    """The members that cannot run the revision, with their reasons."""
    return {name: one.lacks for name in state.members if (one := revision.answers.get(name)) and one.lacks}


def notices(state: State, revision: Revision) -> list[Notification]:
    """The notifications that announce the revision."""
    subject = revision.subject
    return [item for item in state.notifications.values() if item.service == subject]


def running_on(state: State, revision: Revision) -> tuple[str, ...]:
    """The members that report the revision. Their hash proves nothing: a revision may leave it unchanged."""
    wanted = 0 if revision.is_release else revision.number
    return tuple(
        name
        for name in state.members
        if (row := state.row(name)).config_hash and (row.revision or 0) == wanted
    )


def without_pending(state: State, reason: str, at_wall: float) -> State:
    """The state with its pending revision refused, at whatever stage."""
    revision = pending(state.revisions)
    if revision is None:
        return state
    return _decided(state, replace(revision, refusal=reason), RevisionStage.REFUSED, at_wall)


def with_text_in_force(state: State, text_hash: str) -> State:
    """The state with another text for the revision in force. Only a restore does that."""
    current = in_force(state.revisions)
    history = (replace(one, text_hash=text_hash) if one is current else one for one in state.revisions or ())
    return replace(state, revisions=tuple(history))


def _at(state: State, number: int, stage: RevisionStage) -> Revision | None:
    revision = pending(state.revisions)
    return revision if revision and (revision.number, revision.stage) == (number, stage) else None


def _put(state: State, revision: Revision) -> State:
    return replace(state, revisions=(*(state.revisions or ())[:-1], revision))


def _decided(state: State, revision: Revision, stage: RevisionStage, at_wall: float) -> State:
    """End the pending revision, and drop the oldest revisions with the same outcome beyond the limit."""
    answers = {name: replace(one, notify=()) for name, one in revision.answers.items()}
    revision = replace(revision, stage=stage, decided_wall=at_wall, answers=answers)
    history = _put(state, revision).revisions or ()
    kept = APPLIED_KEPT if stage is RevisionStage.APPLIED else REFUSED_KEPT
    dropped = [one.number for one in history if one.stage is stage][:-kept]
    if state.gate >= LAST_FILE_SINCE and (file := last_file(history)):
        dropped = [number for number in dropped if number != file.number]
    return replace(state, revisions=tuple(one for one in history if one.number not in dropped))
