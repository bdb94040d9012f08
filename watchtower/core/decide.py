"""The alerter's reconcile loop: `decide(state, settings, view, now) -> commands`.

It is level-triggered: each pass derives what is missing from the applied state, so a lost command is derived
again and an applied one is not. It only proposes; `apply` checks that the state has not changed meanwhile.
Also here: when a pass can be skipped, and which peer should be the alerter.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain, filterfalse, islice
from typing import Final

from watchtower.core import arming
from watchtower.core.alerting.announce import announcements
from watchtower.core.alerting.assignment import (
    fallbacks,
    senders,
    stranded_channel_alerts,
    successors,
    unsendable_tests,
)
from watchtower.core.alerting.context import Context
from watchtower.core.alerting.digests import digests
from watchtower.core.alerting.flapping import WAIT_MAX_S, memory_s
from watchtower.core.alerting.groups_flushes import flushes
from watchtower.core.alerting.incidents import orphans, transitions
from watchtower.core.alerting.missed import missed_summaries
from watchtower.core.alerting.muting import expired_silences
from watchtower.core.commands import Activate, Command, Forget, Gone, SweepAlerts
from watchtower.core.ledger import peers, prometheus
from watchtower.core.model import Instant, Level, State
from watchtower.core.placement import replacements
from watchtower.core.records.prometheus import ALERT_PREFIX
from watchtower.core.records.revisions import is_behind
from watchtower.core.rollout import rollout
from watchtower.core.rules.switching import LEASE_KEPT_S, is_switching
from watchtower.core.settings import CHANNEL_PREFIX, Settings
from watchtower.core.statuspage.recording import page_records
from watchtower.core.verdicts import quorum, selfcheck
from watchtower.core.view import (
    HeldVerdict,
    View,
    is_clock_off,
    last_unclaimed_boot,
)

COMMANDS_MAX: Final = 800
"""The limit of commands per stage and pass, so that no stage crowds out another.

The next pass derives the rest.
"""
FORGOTTEN_MAX: Final = 300
"""The limit of services in one Forget command, so that long names still fit into one entry."""
SEARCHED_PER_PASS: Final = 2_000
"""With more rows than this, only some passes search for removed services. No alert waits for that."""
_STATE_FIELDS: Final = tuple(name for name in State.__struct_fields__ if name not in ("entries", "lease"))
_LEASE_FIELDS: Final = ("epoch", "holder", "session", "released")


def decide(state: State, settings: Settings, view: View, now: Instant) -> tuple[Command, ...]:
    """The commands to propose now; none unless this peer holds the lease.

    `view.held_verdicts` must be those of this pass. The caller checks that the lease has not expired. This
    pass over all subjects is the reference for agenda.py, which visits only some of them.
    """
    return reconcile(Context(state, settings, view, now))[0]


def reconcile(context: Context) -> tuple[tuple[Command, ...], bool]:
    """The commands for the subjects of `context` and for the cluster, and whether the list is complete.

    The invariant: only the holder of the lease decides, and only under the configuration in force. Every
    stage reads the same state, so it sees the commands of the others only in the next pass.
    """
    state = context.state
    me = context.view.me
    if state.lease.holder != me or state.lease.session != state.row(me).session:
        return (), False
    activation = _activation(context)
    if activation is not None:
        return (activation,), False
    if context.settings.config_hash != state.config.hash:
        return (), False
    stages = (
        _departures,  # end the sessions of peers that stopped reporting
        replacements,  # give the services of absent peers to substitutes, and back
        rollout,  # accept, refuse or apply the pending revision
        _drills,  # start the fire drill that is due
        digests,  # group what is queued for a busy channel, and split what it refuses
        _removed_services,  # delete the rows of what is no longer configured
        _heartbeats,  # record that jobs were added, paused, resumed or renamed
        transitions,  # open, change and close incidents, with their notifications
        _orphans,  # close the incidents of what is no longer configured
        announcements,  # mute, unmute, remind and escalate
        flushes,  # queue what has waited for its group
        fallbacks,  # copy to the fallback what a channel does not accept
        stranded_channel_alerts,  # notify a working channel of a broken one
        successors,  # redirect the recoveries of a removed channel
        missed_summaries,  # summarize the outages that ended before their alert was sent
        senders,  # assign a live peer to every unfinished notification
        unsendable_tests,  # withdraw test messages that their peer cannot send
        _page_records,  # record the ids and the maintenance that status pages publish
        expired_silences,  # delete silences that ended a day ago
        _ended_alerts,  # delete alerts from Prometheus that ended a while ago
    )
    by_stage = [tuple(islice(stage(context), COMMANDS_MAX)) for stage in stages]
    is_complete = all(len(commands) < COMMANDS_MAX for commands in by_stage)
    return tuple(chain.from_iterable(by_stage)), is_complete


def _activation(context: Context) -> Activate | None:
    """The command that puts the wanted config in force, if it is not."""
    state, wanted = context.state, _wanted_hash(context)
    if wanted == state.config.hash:
        return None
    return Activate(
        epoch=state.lease.epoch, gen=state.config.gen, config_hash=wanted, at_wall=context.now.wall
    )


def _wanted_hash(context: Context) -> str:
    """The configuration that should be in force: that of a majority, or else the current one.

    If no possible alerter runs either, this peer's configuration is better than none.
    """
    state = context.state
    counted = (name for name in state.members if _has_config(state, name))
    hashes = [_hash_of(context, name) for name in counted]
    agreed = next((one for one in hashes if hashes.count(one) >= peers.majority(state)), "")
    # Just after a loss of the majority, nobody has reported for a while.
    if agreed and (quorum.is_resuming(context.view, context.now) or _possible_alerters(context, agreed)):
        return agreed
    if _is_in_force_somewhere(context):
        return state.config.hash
    return context.settings.config_hash


def _has_config(state: State, peer: str) -> bool:
    """True if a member with a live session has reported a config.

    Members that do not run the revision in force are left out: their outdated files must not replace it.
    """
    row = state.row(peer)
    return bool(row.boot_id and row.config_hash) and not is_behind(state.revisions, row.revision)


def _hash_of(context: Context, peer: str) -> str:
    """The config that a member runs. Just after a reload, this peer's own report is outdated."""
    if peer == context.view.me:
        return context.settings.config_hash
    return context.state.row(peer).config_hash


def is_config_agreed(state: State) -> bool:
    """True if a majority runs the config in force. Until then nothing counts as no longer configured."""
    hashes = [state.row(name).config_hash for name in state.members if _has_config(state, name)]
    return hashes.count(state.config.hash) >= peers.majority(state)


def _is_in_force_somewhere(context: Context) -> bool:
    """True while a member that runs the config in force could take the lease, or may still report."""
    in_force = context.state.config.hash
    if not in_force:
        return context.now.boot - context.view.started_boot <= quorum.FRESH_S
    return not all(_has_missed_lease(context, name) for name in _possible_alerters(context, in_force))


def _possible_alerters(context: Context, config_hash: str) -> list[str]:
    """The members that run this config and could take the lease, going by their reports."""
    state, view = context.state, context.view
    return [
        name
        for name in state.members
        if (row := state.row(name)).boot_id
        and _hash_of(context, name) == config_hash
        and not row.leaving_until_wall
        and quorum.silent_s(name, view, context.now) <= quorum.FRESH_S
        and not is_clock_off(name, view)
    ]


def _has_missed_lease(context: Context, peer: str) -> bool:
    """True if the lease was left free since the last report of another peer, which is then likely dead.

    This is noticed within a failover time; missing reports take three times as long.
    """
    view, now = context.view, context.now
    heard_boot = now.boot - quorum.silent_s(peer, view, now)
    return peer != view.me and heard_boot < last_unclaimed_boot(view, context.state, now)


def _departures(context: Context) -> Iterator[Command]:
    state, view = context.state, context.view
    for name in state.members:
        row = state.row(name)
        silent_s = quorum.silent_s(name, view, context.now)
        if name != view.me and row.boot_id and silent_s > quorum.FRESH_S:
            yield Gone(epoch=state.lease.epoch, peer=name, peer_session=row.session)


def _drills(context: Context) -> Iterator[Command]:
    drill = selfcheck.due_drill(context.state, context.settings, context.now)
    if drill is not None:
        yield drill


def _removed_services(context: Context) -> Iterator[Command]:
    """Delete the rows of services that were removed or are no longer heartbeats.

    A service with an open incident keeps its row.
    """
    state, known = context.state, context.view.held_verdicts
    turns = len(state.services) // SEARCHED_PER_PASS + 1
    if (context.turn or 0) % turns or not is_config_agreed(state):
        return
    # A channel that works has no status, nor has a paused service. Their past problems still count.
    kept = {f"{CHANNEL_PREFIX}{name}" for name in context.settings.channels}
    kept.update(name for name in context.settings.paused if state.service(name).ends)
    unjudged = (name for name in filterfalse(known.__contains__, state.services) if name not in kept)
    names = dict.fromkeys((*unjudged, *state.heartbeats))
    unknown = [name for name in names if not (state.service(name).open or arming.is_needed(context, name))]
    if unknown:
        yield Forget(epoch=state.lease.epoch, gen=state.config.gen, services=tuple(unknown[:FORGOTTEN_MAX]))


def _heartbeats(context: Context) -> Iterator[Command]:
    return arming.changes(context, is_agreed=is_config_agreed(context.state))


def _ended_alerts(context: Context) -> Iterator[Command]:
    """Delete ended alerts once they no longer count towards flapping, at most once a minute."""
    state = context.state
    before_wall = context.now.wall - WAIT_MAX_S - memory_s(ALERT_PREFIX, context.settings)
    old = [subject for subject, alert in (state.alerts or {}).items() if alert.ends_wall <= before_wall]
    if any(prometheus.has_ended(state, subject, before_wall - 60) for subject in old):
        yield SweepAlerts(epoch=state.lease.epoch, before_wall=before_wall)


def _orphans(context: Context) -> Iterator[Command]:
    if is_config_agreed(context.state):
        yield from orphans(context)


def _page_records(context: Context) -> Iterator[Command]:
    if is_config_agreed(context.state):
        yield from page_records(context)


# Skipping passes


def is_idle(state: State, held_verdicts: Mapping[str, HeldVerdict]) -> bool:
    """True if no incident is open, nothing is queued, and every subject is up or unknown.

    Passes are most of an idle peer's CPU time. Changes that depend only on time (a missing report or ping)
    take many seconds, so while the state `is_as_before`, one pass a second is enough.
    """
    if state.queued() or state.held() or any(one.is_open for one in state.incidents.values()):
        return False
    up = Level.UP  # looked up once: this loop is over all subjects
    others = [held for held in held_verdicts.values() if held.level is not up]
    return all(held.level is Level.UNKNOWN and held.verdict.level is None for held in others)


def is_as_before(before: State, after: State) -> bool:
    """True if nothing has changed but the entry count and lease renewals."""
    if before is after:
        return True
    if any(getattr(before.lease, name) != getattr(after.lease, name) for name in _LEASE_FIELDS):
        return False
    return all(getattr(before, name) is getattr(after, name) for name in _STATE_FIELDS)


# Lease eligibility


def lease_refusal(
    state: State, settings: Settings, view: View, now: Instant, *, unhealthy_reason: str
) -> str:
    """Why this peer should not be the alerter; "" if it may.

    This is a preference; the safety of the lease does not depend on it. If no other peer can take over, one
    that is unhealthy or runs another config is better than none.
    """
    if is_clock_off(view.me, view):
        return "its clock is off"
    context = Context(state, settings, view, now)
    is_holder = state.lease.holder == view.me and not state.lease.released
    if not _can_decide(context) and not (is_holder and is_switching(state, view.me, now, LEASE_KEPT_S)):
        return "its config is not in force"
    others = {
        name: state.row(name)
        for name in state.members
        if name != view.me
        and quorum.ineligible(state, name, view, now) is None
        and not _has_missed_lease(context, name)
    }
    if unhealthy_reason and any(not row.distrusts_probes for row in others.values()):
        return "it is unhealthy"
    witnesses = settings.cluster.witness_names
    if view.me not in witnesses:
        return ""
    if now.boot - view.started_boot < quorum.FRESH_S:
        return "it is a witness that has just started, and another peer may be available"
    could = any(
        name not in witnesses and (unhealthy_reason or not row.distrusts_probes)
        for name, row in others.items()
    )
    return "it is a witness" if could else ""


def _can_decide(context: Context) -> bool:
    """True if this peer's config is in force, none is yet, or it would put its own in force."""
    in_force, own = context.state.config.hash, context.settings.config_hash
    return in_force in ("", own) or _wanted_hash(context) == own
