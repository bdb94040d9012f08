"""Applies the alerter's decisions about single incidents and notifications, alone or in a batch.

Each is checked against the state that those before it have left. Cancelling and pruning follow once.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core import commands as c
from watchtower.core.commands import Entry
from watchtower.core.ledger import groups, incidents, outbox, pruning
from watchtower.core.ledger.peers import DONE, POLICY_CHANGED, Applied, epoch_refusal, refuse
from watchtower.core.ledger.transaction import Transaction
from watchtower.core.model import Incident, NoticeKind, State, finding_of
from watchtower.core.versions import BATCHES_SINCE, PLACEMENT_SINCE


def apply(state: State, entry: Entry, command: c.Batch | c.Batched) -> Applied:
    """Apply a decision or a batch. A batch is refused, with the last reason, only if all of it is."""
    if isinstance(command, c.Batch) and state.gate < BATCHES_SINCE:
        return state, refuse(f"command version {BATCHES_SINCE} is not in force")
    commands = command.commands if isinstance(command, c.Batch) else (command,)
    transaction = Transaction(state)
    applied: set[type] = set()
    refusal = "the batch is empty"
    for decision in commands:
        refusal = _apply_one(transaction, entry, decision)
        if not refusal:
            applied.add(type(decision))
    if not applied:
        return state, refuse(refusal)
    state = transaction.state
    if eased := {one.incident for one in commands if isinstance(one, c.Shift) and one.end}:
        state = pruning.cancel_obsolete(state, eased)
    if c.Close in applied:
        return _after_closing(state, commands)
    if c.Drop in applied:
        return _after_dropping(state, commands), DONE
    return state, DONE


def _after_closing(state: State, commands: Sequence[c.Batched]) -> Applied:
    """Cancel what the closed incidents no longer need. Unless that can wait, prune the whole ledger."""
    closed = {command.incident for command in commands if isinstance(command, c.Close)}
    if pruning.can_wait_after_closing(state, closed):
        return pruning.cancel_obsolete(state, closed), DONE
    state, for_archive = pruning.without_old_incidents(pruning.tidy(state))
    return state, c.Answer(ok=True, for_archive=for_archive)


def _after_dropping(state: State, commands: Sequence[c.Batched]) -> State:
    ids = (command.id for command in commands if isinstance(command, c.Drop))
    items = list(filter(None, map(state.notifications.get, ids)))
    if pruning.can_wait_after_dropping(state, items):
        return pruning.cancel_obsolete(state, {item.incident for item in items})
    return pruning.tidy(state)


def _apply_one(transaction: Transaction, entry: Entry, command: c.Batched) -> str:
    """Apply one decision. Like the functions below, this returns the refusal, or ""."""
    if isinstance(command, c.Open | c.Shift | c.Close):
        is_open = not isinstance(command, c.Open)
        refusal = _transition_refusal(transaction.state, entry, command, is_open=is_open)
        return refusal or transition(transaction, command)
    refusal = epoch_refusal(transaction.state, entry, command.epoch)
    if isinstance(command, c.Assign):
        return refusal or outbox.assign_sender(transaction, command)
    if isinstance(command, c.Flush):
        return refusal or groups.flush(transaction, command)
    if refusal or command.policy_rev != transaction.state.policy_rev:
        return refusal or POLICY_CHANGED
    if isinstance(command, c.Drop):
        return outbox.drop_unsent(transaction, command)
    return _mute(transaction, command) if isinstance(command, c.Mute) else _enqueue(transaction, command)


def _transition_refusal(state: State, entry: Entry, command: c.Transition, *, is_open: bool) -> str:
    refusal = epoch_refusal(state, entry, command.epoch)
    row = state.service(command.service)
    if refusal:
        return refusal
    if command.gen != state.config.gen:
        return "the config in force has changed"
    if command.rev != state.rev(command.service):
        return "the votes have changed"
    if command.policy_rev != state.policy_rev:
        return POLICY_CHANGED
    if command.incident != row.incident or row.open is not is_open:
        return "the incident has changed"
    return ""


def transition(transaction: Transaction, command: c.Open | c.Shift | c.Close) -> str:
    """Open, change or close an incident, without checking the proposer."""
    incident = transaction.state.open_incident(command.service)
    if isinstance(command, c.Open):
        incidents.open_incident(transaction, command)
    elif incident is None:
        return "no open incident"
    elif isinstance(command, c.Close):
        incidents.close_incident(transaction, incident, command)
    elif _changes_nothing(command, incident, transaction.state.gate):
        return "the incident has that level already"
    else:
        incidents.shift_incident(transaction, incident, command)
    return ""


def _changes_nothing(command: c.Shift, incident: Incident, gate: int) -> bool:
    if (incident.level, incident.is_flapping) != (command.level, command.is_flapping):
        return False
    if command.course and command.course != incident.course:
        return False
    if finding_of(incident.evidence) != finding_of(command.evidence):
        return False
    return incident.reason == command.reason or gate < PLACEMENT_SINCE


def _enqueue(transaction: Transaction, command: c.Enqueue) -> str:
    state, draft = transaction.state, command.draft
    incident = state.incidents.get(command.incident)
    if draft.kind.is_of_incident and incident is None:
        return "no such incident"
    if incident and not draft.kind.is_end and not _is_current(draft, incident):
        return "the outage has ended" if incident.is_open else "the incident is closed"
    if draft.id in state.notifications:
        return "already in the outbox"
    if outbox.is_full(transaction.queued, draft.channel, state.gate):
        return "the outbox is full"
    if draft.kind is NoticeKind.MISSED and outbox.overlaps_standing_summary(state, draft):
        return "another summary has some of it"
    number, subject = (incident.number, incident.service) if incident else (0, "")
    outbox.add_drafts(transaction, number, subject, (_assigned(draft, incident),), command.at_wall)
    return ""


def _assigned(draft: c.Draft, incident: Incident | None) -> c.Draft:
    """An alert names no outage if it was decided in the pass that gave an old incident its course."""
    notice, number = draft.notice, incident.outage_number if incident and draft.kind.is_alert else 0
    if number and not notice.outage and incidents.is_outage(notice.level, notice.severity):
        return replace(draft, notice=replace(notice, outage=number))
    return draft


def _is_current(alert: c.Draft, incident: Incident) -> bool:
    return incident.is_open and alert.notice.outage in (UNSET, incident.outage_number)


def _mute(transaction: Transaction, command: c.Mute) -> str:
    incident = transaction.state.incidents.get(command.incident)
    if incident is None or not incident.is_open:
        return "no such open incident"
    if incident.muted == command.muted:
        return "it is so already"
    transaction.put_incident(incidents.muted(incident, command, transaction.state.gate))
    return ""
