"""The replicated state machine: `apply(state, entry) -> (state, answer)`. Nothing else changes State.

Every peer applies the same entries in the same order. `apply` never raises and reads neither configuration
nor clock; times are data in the command. It checks that the proposer's session is current, that it holds the
lease where one is needed, and that the revisions it decided on are unchanged. Otherwise the entry is a no-op
with a reason, and the proposer decides again. Applying an entry twice only raises the entry count.

_EFFECTS at the end lists all commands. Policy is in decide.py, the protocol in docs/internals/cluster.md.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core import commands as c
from watchtower.core.commands import Entry
from watchtower.core.ledger import (
    acknowledgements,
    arming,
    certificates,
    chaos,
    decisions,
    digests,
    incidents,
    oncall,
    outbox,
    peers,
    prometheus,
    pruning,
    revisions,
    statuspage,
)
from watchtower.core.ledger.peers import (
    DONE,
    Applied,
    epoch_refusal,
    proposer_refusal,
    refuse,
)
from watchtower.core.ledger.transaction import queue_lengths, with_notifications
from watchtower.core.model import (
    AUTHOR_MAX,
    MATCHERS_MAX,
    POSTED_MATCHERS_MAX,
    REASON_MAX,
    SILENCES_MAX,
    Lease,
    Level,
    Notice,
    NoticeKind,
    Outcome,
    Severity,
    Silence,
    State,
)
from watchtower.core.versions import (
    AUDITS_SINCE,
    FINDINGS_SINCE,
    MAINTENANCE_HISTORY_SINCE,
    ORIGINAL_LABELS_SINCE,
    RETRACTIONS_SINCE,
)

_Effect = Callable[[State, Entry, Any], Applied]


def apply(state: State, entry: Entry) -> Applied:
    """The state after `entry`, and what it did. A refused entry is counted and changes nothing else."""
    refusal = proposer_refusal(state, entry)
    if refusal:
        return replace(state, entries=state.entries + 1), refuse(refusal)
    effect = _EFFECTS[type(entry.command)]
    after, answer = effect(state, entry, entry.command)
    return replace(after, entries=state.entries + 1), answer


# The alerting lease


def _claim_lease(state: State, entry: Entry, command: c.ClaimLease) -> Applied:
    lease = state.lease
    if (command.epoch, command.renewals) != (lease.epoch, lease.renewals):
        return state, refuse("the lease has moved on")
    claimed = Lease(
        epoch=lease.epoch + 1,
        holder=entry.by,
        session=entry.session,
        renewals=0,
        released=False,
        length_ms=command.length_ms,
        entry_id=command.id,
    )
    return replace(state, lease=claimed), DONE


def _renew(state: State, command: c.Renew) -> Applied:
    lease = state.lease
    if lease.released:
        return state, refuse("released")
    if lease.entry_id == command.id:
        return state, refuse("this renewal is applied already")
    renewed = replace(lease, renewals=lease.renewals + 1, length_ms=command.length_ms, entry_id=command.id)
    return replace(state, lease=renewed), DONE


def _release(state: State, _command: c.Release) -> Applied:
    return replace(state, lease=replace(state.lease, released=True)), DONE


# Services and notifications


def _forget(state: State, command: c.Forget) -> Applied:
    if command.gen != state.config.gen:
        return state, refuse("the config in force has changed")
    gone = [name for name in command.services if not state.service(name).open]
    # The base grows by what is dropped, so that no service's revision is ever smaller than it was.
    base = state.rev_base + max((state.service(name).rev for name in gone), default=0)
    services = {name: row for name, row in state.services.items() if name not in gone}
    heartbeats = {name: row for name, row in state.heartbeats.items() if name not in gone}
    return replace(state, services=services, heartbeats=heartbeats, rev_base=base), DONE


def _settle(state: State, entry: Entry, command: c.Settle) -> Applied:
    state, answer = outbox.settle(state, entry, command)
    # A delivery makes nothing obsolete.
    if not answer.ok or (command.outcome is Outcome.ACCEPTED and pruning.can_wait(state)):
        return state, answer
    return pruning.tidy(state), answer


# Silences, retractions and notes


def set_silence(state: State, command: c.SetSilence) -> Applied:
    """Add or replace a silence. At the limit, an expired one makes room."""
    silence = command.silence
    known, kept = state.silences.get(silence.id), state.silences
    refusal = _silence_refusal(silence, known, state.gate)
    if not refusal and known is None and len(kept) >= SILENCES_MAX:
        kept = _with_room(kept, silence.created_wall)
        if len(kept) >= SILENCES_MAX:
            refusal = f"there are {SILENCES_MAX} silences already: end some"
    if refusal:
        return state, refuse(refusal)
    silence = replace(silence, author=silence.author[:AUTHOR_MAX], reason=silence.reason[:REASON_MAX])
    silence = silence.with_public_text(silence.public_text or "")
    return _policy_changed(replace(state, silences={**kept, silence.id: silence})), DONE


def _with_room(silences: dict[str, Silence], now_wall: float) -> dict[str, Silence]:
    """The silences without the one that expired first, if any has expired."""
    oldest = min(silences.values(), key=lambda one: (one.ends_wall, one.id))
    if oldest.ends_wall > now_wall:
        return silences
    return {key: one for key, one in silences.items() if key != oldest.id}


def _silence_refusal(silence: Silence, known: Silence | None, gate: int) -> str:
    if known is not None and (refusal := _replacement_refusal(silence, known)):
        return refusal
    most = POSTED_MATCHERS_MAX if silence.details else MATCHERS_MAX
    if not 1 <= len(silence.matchers) <= most:
        return f"a silence has 1 to {most} matchers"
    if gate < _first_version(silence):
        return "not every peer can read this silence yet"
    if not silence.id or silence.ends_wall <= silence.starts_wall:
        return "a silence has an id, and ends after it starts"
    return ""


def _first_version(silence: Silence) -> int:
    """The first command version that can store the silence."""
    if silence.public_text is not UNSET or silence.edited_wall is not UNSET:
        return MAINTENANCE_HISTORY_SINCE
    return ORIGINAL_LABELS_SINCE if silence.details or any(one.syntax for one in silence.matchers) else 1


def _replacement_refusal(silence: Silence, known: Silence) -> str:
    if known == silence:
        return "this silence is set already"
    if known.kind is not silence.kind:
        return f"{known.id} is a {known.kind}, not a {silence.kind}"
    # An edit that crosses its end must not revive it.
    return "it has ended already" if silence.edited_wall and known.ends_wall <= silence.edited_wall else ""


def end_silence(state: State, command: c.EndSilence) -> Applied:
    """End a silence now; it is kept for display."""
    silence = state.silences.get(command.id)
    if silence is None:
        return state, refuse("no such silence")
    if silence.ends_wall <= command.at_wall:
        return state, refuse("it has ended already")
    ended = replace(silence, ends_wall=command.at_wall)
    return _policy_changed(replace(state, silences={**state.silences, silence.id: ended})), DONE


def sweep(state: State, command: c.Sweep) -> Applied:
    """Delete expired silences."""
    kept = {key: one for key, one in state.silences.items() if key not in command.silences}
    if len(kept) == len(state.silences):
        return state, refuse("no such silences")
    return replace(state, silences=kept), DONE


def retract(state: State, command: c.Retract) -> Applied:
    """Retract alerts: their channels get no recovery, and a new alert if the incident continues.

    An alert that is being sent may arrive after the recovery, so it is not retracted.
    """
    if state.gate < RETRACTIONS_SINCE:
        return state, refuse(f"command version {RETRACTIONS_SINCE} is not in force")
    known = filter(None, map(state.notifications.get, command.ids))
    items = {one.id: replace(one, is_retracted=True) for one in known if outbox.can_retract(state, one)}
    if not items:
        return state, refuse("nothing to retract")
    numbers = sorted({one.incident for one in items.values() if outbox.is_problem_open(state, one)})
    ended_wall, at_wall = dict(command.ended_wall or ()), command.at_wall
    changed = {
        number: incidents.retracted(state, state.incidents[number], ended_wall.get(number, at_wall), at_wall)
        for number in numbers
    }
    state = replace(with_notifications(state, items.values()), incidents={**state.incidents, **changed})
    return _policy_changed(pruning.tidy(state)), DONE


def add_note(state: State, command: c.AddNote) -> Applied:
    """Add a note to an incident. It changes nothing about its notifications."""
    if refusal := incidents.note_refusal(state, command):
        return state, refuse(refusal)
    incident = state.incidents.get(command.incident)
    if incident is None:
        return state, c.Answer(ok=True, for_archive=(command,))
    changed = replace(incident, notes=(*(incident.notes or ()), command.note))
    return replace(state, incidents={**state.incidents, incident.number: changed}), DONE


def _policy_changed(state: State) -> State:
    """Raise `policy_rev`, so that commands decided before this change are refused."""
    return replace(state, policy_rev=state.policy_rev + 1)


# Readings from AWS


def _set_readings(state: State, command: c.SetReadings) -> Applied:
    if state.gate < FINDINGS_SINCE:
        return state, refuse(f"command version {FINDINGS_SINCE} is not in force")
    merged = {**(state.readings or {}), **command.readings}
    return replace(state, readings={name: one for name, one in merged.items() if one is not None}), DONE


# The scheduled audit


def _send_audit(state: State, command: c.SendAudit) -> Applied:
    if state.gate < AUDITS_SINCE:
        return state, refuse(f"command version {AUDITS_SINCE} is not in force")
    if command.seen_wall != (state.audit.at_wall if state.audit else 0.0):
        return state, refuse("this audit is sent already")
    if outbox.is_full(queue_lengths(state.queued()), command.channel, state.gate):
        return state, refuse("the outbox is full")
    at_wall, subject = command.audit.at_wall, "audit/scheduled"
    draft = c.Draft(
        id=outbox.notification_id(state, subject, NoticeKind.AUDIT, str(at_wall), command.channel),
        channel=command.channel,
        kind=NoticeKind.AUDIT,
        sender=state.lease.holder,
        notice=Notice(
            level=Level.UP,
            reason=command.audit.summary,
            since_wall=at_wall,
            at_wall=at_wall,
            severity=Severity.INFO,
        ),
    )
    return outbox.enqueue(replace(state, audit=command.audit), 0, subject, (draft,), at_wall), DONE


# Dispatch


def _by_any_peer(effect: Callable[[State, Any], Applied]) -> _Effect:
    return lambda state, _entry, command: effect(state, command)


def _by_alerter(effect: Callable[[State, Any], Applied]) -> _Effect:
    """Guard `effect` by the lease."""

    def guarded(state: State, entry: Entry, command: Any) -> Applied:
        if refusal := epoch_refusal(state, entry, command.epoch):
            return state, refuse(refusal)
        return effect(state, command)

    return guarded


_EFFECTS: Final[dict[type, _Effect]] = {
    c.Found: peers.found,
    c.Join: peers.join,
    c.Gone: _by_alerter(peers.gone),
    c.Replace: _by_alerter(peers.set_replaced),
    c.Leaving: peers.leaving,
    c.Resize: peers.resize,
    c.Gate: _by_alerter(peers.gate),
    c.Upgrade: _by_any_peer(peers.upgrade),
    c.Report: peers.report,
    c.Activate: _by_alerter(peers.activate),
    c.Ping: peers.ping,
    c.Arm: _by_alerter(arming.arm),
    c.ClaimLease: _claim_lease,
    c.Renew: _by_alerter(_renew),
    c.Release: _by_alerter(_release),
    c.Open: decisions.apply,
    c.Shift: decisions.apply,
    c.Close: decisions.apply,
    c.Forget: _by_alerter(_forget),
    c.SetReadings: _by_alerter(_set_readings),
    c.ReportCertificates: certificates.report,
    c.SendAudit: _by_alerter(_send_audit),
    c.PutAlerts: _by_any_peer(prometheus.put),
    c.SweepAlerts: _by_alerter(prometheus.sweep),
    c.Enqueue: decisions.apply,
    c.Mute: decisions.apply,
    c.Drop: decisions.apply,
    c.Retract: _by_any_peer(retract),
    c.Coalesce: _by_alerter(digests.coalesce),
    c.Split: _by_alerter(digests.split),
    c.Flush: decisions.apply,
    c.Assign: decisions.apply,
    c.Batch: decisions.apply,
    c.Claim: outbox.claim,
    c.Settle: _settle,
    c.SetSilence: _by_any_peer(set_silence),
    c.EndSilence: _by_any_peer(end_silence),
    c.Sweep: _by_alerter(sweep),
    c.Acknowledge: _by_any_peer(acknowledgements.acknowledge),
    c.AcknowledgeDigest: _by_any_peer(acknowledgements.acknowledge_digest),
    c.AddNote: _by_any_peer(add_note),
    c.TryChannels: _by_any_peer(outbox.queue_test_messages),
    c.StartDrill: _by_any_peer(outbox.start_drill),
    c.AddPost: _by_any_peer(statuspage.add_post),
    c.EditPost: _by_any_peer(statuspage.edit_post),
    c.DeletePost: _by_any_peer(statuspage.delete_post),
    c.RecordPage: _by_alerter(statuspage.record_page),
    c.AddSwap: _by_any_peer(oncall.add_swap),
    c.EndSwap: _by_any_peer(oncall.end_swap),
    c.StartRun: _by_any_peer(chaos.start),
    c.UpdateRun: _by_any_peer(chaos.update),
    c.AbortRun: _by_any_peer(chaos.abort),
    c.InterruptRun: _by_alerter(chaos.interrupt),
    c.SetRestored: _by_any_peer(chaos.set_restored),
    c.ProposeRevision: revisions.propose,
    c.AnswerRevision: revisions.answer,
    c.AcceptRevision: _by_alerter(revisions.accept),
    c.EnactRevision: _by_alerter(revisions.enact),
    c.NotifyNewcomers: _by_alerter(revisions.notify_newcomers),
    c.RefuseRevision: _by_alerter(revisions.reject),
}
