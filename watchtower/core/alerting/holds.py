"""Holds the alert of a service with `needs:` while probes may still show that it is not to blame.

A hold begins when the service fails, gets worse or is unmuted, and when its cause ends. Its latest end is
fixed at that moment, so no probe extends or restarts it. It ends earlier once no probe that matters is
pending. Peers show such probes as suspect votes (probes/related.py).

A service that failed while its cause was down is `_reconnecting` instead. It gets a whole minute after the
recovery, whatever its probes say, because pools and readiness checks take that long to notice it.
"""

from __future__ import annotations

import math
from typing import Final

from msgspec.structs import replace

from watchtower.core.alerting import muting
from watchtower.core.alerting.context import Context, notifications_of, of_problem, per_pass
from watchtower.core.dependencies import causes
from watchtower.core.history.downtime import last_period
from watchtower.core.ledger import incidents, outbox
from watchtower.core.ledger.incidents import Move
from watchtower.core.meanings import CloseCause
from watchtower.core.model import (
    CLOCKS_DIFFER_S,
    Incident,
    Level,
    Muted,
    MuteReason,
    Opinion,
    ResultKind,
    Vote,
)
from watchtower.core.rules import placement
from watchtower.core.schema.graph import names_in
from watchtower.core.schema.parts import Need
from watchtower.core.settings import UNANSWERED_AFTER_S, Service, Settings
from watchtower.core.targets import HeartbeatTarget
from watchtower.core.verdicts import evaluate, quorum
from watchtower.core.view import DEBOUNCE_S

EARLY_S: Final = 1.0
"""After this time every peer has probed the needs or voted that it is still waiting for them."""
AGREE_S: Final = 3.0
"""The time for all peers to begin probing, and for their votes to open or close an incident."""
WAIT_MAX_S: Final = 60.0
AFTER_RECOVERY_S: Final = 60.0
"""For this long after its recovery, a cause still explains the services that failed while it was down."""
_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)
_ENDED: Final = (MuteReason.SILENCED, MuteReason.MAINTENANCE, MuteReason.INHIBITED)
"""These take precedence over a hold, so `held` sees them only when they have just ended."""


def held(context: Context, incident: Incident) -> Muted | None:
    """Delay the alert until a cause appears, or until the recovery of the cause reaches this service.

    This is asked only if nothing else mutes the incident now. So what muted it `before` has just ended.
    """
    service = context.settings.services.get(incident.service)
    if service is None or not service.needs or not context.settings.alerting.usual_hold_s:
        return None
    before = incident.muted
    is_opening = incident.number not in context.state.incidents
    # The minute was given for the earlier failure, and need not cover a worse one.
    if is_opening or (before and before.is_reconnecting and muting.has_just_worsened(context, incident)):
        return _reconnecting(context, incident, service) or _for_cause(context, service)
    if before is not None and before.why is MuteReason.HELD:
        is_running = context.now.wall < ends_wall(context, incident)
        is_running = is_running or service.name in _behind_new_failures(context)
        return replace(before, until_wall=_until_wall(context, service, before)) if is_running else None
    if before is not None and before.is_grouped:
        return _after_grouping(context, incident, service, before.root)
    is_just_unmuted = before is not None and before.why in _ENDED
    may_reconnect = is_just_unmuted or muting.has_just_worsened(context, incident)
    if may_reconnect and (hold := _reconnecting(context, incident, service)):
        return hold
    has_news = is_just_unmuted or _may_hold_worsening(context, incident)
    return _for_cause(context, service) if has_news and _needs_pending_s(context, service.name) else None


def _after_grouping(context: Context, incident: Incident, service: Service, root_number: int) -> Muted | None:
    """The hold of an incident that is no longer grouped under its cause."""
    if muting.roots(context, incident):  # it still has a cause, so the grouping has timed out
        return None
    hold = _reconnecting(context, incident, service, root_number)
    # To probe thousands of dependents may take longer than that.
    probed_s = _reprobed_within_s(context, service, root_number) + context.settings.alerting.usual_hold_s
    if hold and hold.until_wall >= context.now.wall + probed_s:
        return hold
    root = context.state.incidents.get(root_number)
    if root is not None and root.is_open and muting.has_just_worsened(context, incident):
        return _for_cause(context, service)  # the cause may be about to get worse too
    return _after_cause(context, service, root_number)


def _reconnecting(context: Context, incident: Incident, service: Service, number: int = 0) -> Muted | None:
    """The hold for the rest of the minute after a recovery. `number` is the cause that it was grouped under.

    Without one, the failure may have been confirmed only after the recovery, or was muted for another reason.
    """
    settings = context.settings
    if context.own_votes is not None or not follows_probes(settings):
        return None
    recovered = _recovered_needs(context, settings.graph.alike[service.name])
    if not recovered or not _failed_with_need(context, incident, service):
        return None
    root = muting.former_root(context, incident, frozenset(recovered))
    if root is None and not number:
        return None
    until_wall = _within_limit(context, incident, root, max(recovered.values()))
    if until_wall <= context.now.wall:
        return None
    number = root.number if root else number
    cause = muting.root_text(root) if root else "its cause"
    text = f"waiting up to {math.ceil(until_wall - context.now.wall)} s: {cause} has recovered"
    return Muted(why=MuteReason.HELD, text=text, until_wall=until_wall, root=number, is_reconnecting=True)


@per_pass
def _recovered_needs(context: Context, name: str) -> dict[str, float]:
    """What the service needs, directly or not, and has recovered within the minute; each with that time."""
    now_wall, found = context.now.wall, {}
    for need in causes.dependencies_of(context.settings, name):
        outages = _past_outages(context, need)
        ended_wall = outages[-1][1] if outages else 0.0
        if -CLOCKS_DIFFER_S < now_wall - ended_wall < AFTER_RECOVERY_S:
            found[need] = min(ended_wall, now_wall)
    return found


@per_pass
def _past_outages(context: Context, name: str) -> list[tuple[float, float]]:
    """The start and end of the latest times that a service was down, if it has recovered from the last."""
    row = context.state.service(name)
    outages = list(row.outages or ())
    incident = context.state.incidents.get(row.incident)
    if incident is None:  # it was pruned
        return outages
    if not incident.is_open and incident.close_cause is not CloseCause.RECOVERED:
        return []
    # The row lacks the outages of experiments, and those that a cause has explained.
    latest = last_period(incident, Level.DOWN)
    if latest is None:
        return outages
    return [*outages, latest] if latest[1] else []


def _failed_with_need(context: Context, incident: Incident, service: Service) -> bool:
    """True if the incident's latest failure began while something that it needs was down."""
    failed_wall = incident.problem.failed_wall if incident.problem else incident.since_wall
    # The needs may have been probed only because this service failed.
    earlier_s = service.timeout_s + context.settings.alerting.usual_hold_s
    return any(
        began_wall - earlier_s <= failed_wall <= ended_wall
        for need in causes.dependencies_of(context.settings, service.name)
        for began_wall, ended_wall in _past_outages(context, need)
    )


def _within_limit(
    context: Context, incident: Incident, root: Incident | None, recovered_wall: float
) -> float:
    """The end of the minute after `recovered_wall`, or of `alerting.suppress` if that comes first."""
    until_wall, limit_wall = recovered_wall + AFTER_RECOVERY_S, muting.limit_wall(context, incident)
    # An acknowledged cause mutes beyond the limit. One that flaps would then do so for ever.
    was_beyond_limit = limit_wall <= recovered_wall and incident.muted and incident.muted.is_grouped
    return until_wall if was_beyond_limit and not (root and root.is_flapping) else min(until_wall, limit_wall)


def _for_cause(context: Context, service: Service) -> Muted:
    failing = (vote.since_wall for vote in _votes(context, service) if vote.opinion in _FAILING)
    failed_s = context.now.wall - max(failing, default=context.now.wall)
    hold_s = for_cause_s(service, context.settings, failed_s, is_alone=context.own_votes is not None)
    text = f"waiting up to {hold_s:g} s for its cause"
    return Muted(why=MuteReason.HELD, text=text, until_wall=context.now.wall + hold_s)


def _after_cause(context: Context, service: Service, number: int) -> Muted:
    root = context.state.incidents.get(number)
    hold_s = _after_cause_s(service, context.settings) + _reprobed_within_s(context, service, number)
    how = "is resolved" if root is None or not root.is_open else "is no longer its cause"
    text = f"waiting up to {hold_s:g} s: {muting.root_text(root) if root else f'#{number}'} {how}"
    return Muted(why=MuteReason.HELD, text=text, until_wall=context.now.wall + hold_s, root=number)


def _may_hold_worsening(context: Context, incident: Incident) -> bool:
    """True if the incident has just got worse, and nobody was notified of that."""
    sent = (
        item for item in notifications_of(context, incident) if outbox.is_standing_alert(context.state, item)
    )
    is_unsent = all(item.notice.level is not incident.level for item in sent)
    return is_unsent and muting.has_just_worsened(context, incident)


def is_prolonged(context: Context, incident: Incident) -> bool:
    """True if nobody knows of the incident only because pending probes have prolonged its hold."""
    is_held = incident.muted is not None and incident.muted.why is MuteReason.HELD and not incident.grouped
    if not is_held:
        return False
    began_wall = muting.worsened_wall(context, incident)
    is_late = context.now.wall - (began_wall or incident.opened_wall) > context.settings.alerting.usual_hold_s
    return is_late and not of_problem(incident, notifications_of(context, incident))


def ends_wall(context: Context, incident: Incident) -> float:
    """When the incident's hold ends if no vote changes; 0.0 if it is not held."""
    hold = incident.muted
    service = context.settings.services.get(incident.service)
    if service is None or not service.needs or hold is None or hold.why is not MuteReason.HELD:
        return 0.0
    until_wall = _until_wall(context, service, hold)
    votes = _votes(context, service)
    # One peer is enough: its success makes the others probe.
    may_be_recovering = any(vote.suspect and vote.opinion in _FAILING for vote in votes)
    if may_be_recovering or _is_up(context, service.name):
        # The last probe of the minute may be the first that succeeds.
        return until_wall + (_recovery_s(service) if hold.is_reconnecting else 0.0)
    if hold.is_reconnecting:
        return until_wall
    if hold.root:
        return min(until_wall, _reprobed_wall(context, service, votes, until_wall))
    return min(until_wall, _needs_probed_wall(context, incident, service, until_wall))


def _reprobed_wall(context: Context, service: Service, votes: list[Vote], until_wall: float) -> float:
    """After the end of its cause: when the service has had its chance to recover too."""
    began_wall = until_wall - _after_cause_s(service, context.settings)
    if any(vote.opinion is Opinion.UP and vote.since_wall > began_wall for vote in votes):
        return until_wall
    # A probe from before the recovery may still hang.
    hanging_s = service.timeout_s if any(vote.kind is ResultKind.TIMEOUT for vote in votes) else 0.0
    usual_s = context.settings.alerting.usual_hold_s
    return began_wall + max(usual_s + hanging_s, _needs_pending_s(context, service.name))


def _needs_probed_wall(context: Context, incident: Incident, service: Service, until_wall: float) -> float:
    """While no cause is known: when the probes of its needs would have shown one."""
    probed_wall = until_wall - for_cause_s(service, context.settings)
    began_wall = muting.worsened_wall(context, incident) or incident.opened_wall
    if began_wall > until_wall:  # a clock was ahead
        began_wall = probed_wall
    pending_s = _needs_pending_s(context, service.name)
    if not pending_s and all(_is_safe(context, need) for need in service.needs):
        return began_wall + EARLY_S
    return max(began_wall + context.settings.alerting.usual_hold_s, probed_wall + pending_s)


# The longest holds


def for_cause_s(
    service: Service, settings: Settings, failed_s: float = 0.0, *, is_alone: bool = False
) -> float:
    """The longest wait for a cause, if the first failed probe of `service` began `failed_s` ago.

    Its needs have been probed since that probe ended, which was one timeout later at most. A peer that
    probes alone may have noticed the failure a whole interval late. To alert within a minute, it counts from
    the time at which that probe was overdue, when the needs of all but slow services are probed.
    """
    usual_s = settings.alerting.usual_hold_s
    if not (service.needs and follows_probes(settings)):
        return usual_s if service.needs else 0.0
    unprobed_s = 2 * UNANSWERED_AFTER_S if is_alone or len(service.voters) == 1 else service.timeout_s
    spent_s = 0 if _is_job(service) else max(0, math.floor(failed_s - unprobed_s))
    return max(usual_s, settings.cached(_slowest_needs_s)[service.name] - spent_s)


def _after_cause_s(service: Service, settings: Settings) -> float:
    """The longest wait for a probe from before the recovery to end, and for the successes after it."""
    recover, hold_s = service.recover, for_cause_s(service, settings)
    if not follows_probes(settings) or _is_job(service):
        return hold_s
    stale_s = causes.RECONNECT_S + service.timeout_s
    return max(hold_s, min(stale_s + _streak_s(service, recover.successes, recover.recheck_s), WAIT_MAX_S))


def _until_wall(context: Context, service: Service, hold: Muted) -> float:
    """The latest end of a running hold. A clock that was ahead does not prolong it."""
    longest_s = for_cause_s(service, context.settings)
    if hold.is_reconnecting:
        longest_s = AFTER_RECOVERY_S
    elif hold.root:
        longest_s = _after_cause_s(service, context.settings) + _reprobed_within_s(context, service, 0)
    return min(hold.until_wall, context.now.wall + longest_s)


def follows_probes(settings: Settings) -> bool:
    """False if the file sets the time, or no cause could mute anything."""
    return settings.alerting.hold_s is None and bool(settings.alerting.suppress_s)


def _slowest_needs_s(settings: Settings) -> dict[str, float]:
    """For each service, the longest time to confirm anything that it needs, directly or not."""
    graph, found = settings.graph, dict[str, float]()
    for name in sorted(graph.needs, key=graph.depths.__getitem__):
        needed = filter(None, map(settings.services.get, names_in(graph.needs[name])))
        found[name] = max((max(_confirm_s(one), found.get(one.name, 0.0)) for one in needed), default=0.0)
    return found


def _confirm_s(service: Service) -> float:
    confirm = service.confirm
    return AGREE_S if _is_job(service) else _streak_s(service, confirm.failures, confirm.recheck_s)


def _recovery_s(service: Service) -> float:
    """The time from a first success to the recovery in the ledger, if the service answers at once."""
    return min((service.recover.successes - 1) * service.recover.recheck_s + AGREE_S, WAIT_MAX_S)


def _streak_s(service: Service, count: int, recheck_s: float) -> float:
    return min(count * service.timeout_s + (count - 1) * recheck_s + AGREE_S, WAIT_MAX_S)


def _is_job(service: Service) -> bool:
    return isinstance(service.target, HeartbeatTarget)


def _reprobed_within_s(context: Context, service: Service, root: int) -> int:
    """How much longer than usual the votes on `service` may predate the recovery of the incident `root`."""
    count = _failed_dependents(context, root)
    if count <= causes.PROBES_PER_S:
        return 0
    # Allow twice the probing time, because there are as many votes and transitions to write.
    early_s = 2 * count / causes.PROBES_PER_S if count <= causes.PROBES_MAX else math.inf
    return math.ceil(min(early_s, evaluate.probed_within_s(service), context.settings.alerting.suppress_s))


@per_pass
def _failed_dependents(context: Context, number: int) -> int:
    """How many dependents were failing when that incident ended; an upper bound if it is unknown."""
    state, root = context.state, context.state.incidents.get(number)
    if root is None:
        return len(context.settings.graph.needs)
    since_wall = (root.closed_wall or context.now.wall) - context.settings.alerting.usual_hold_s
    rows = map(state.service, causes.dependents_of(context.settings, root.service))
    return sum(row.open or max(row.turns, default=0.0) >= since_wall for row in rows)


# What the probes say


def _needs_pending_s(context: Context, name: str) -> float:
    """The time to confirm the slowest need that is being confirmed, directly or not; 0.0 if none is."""
    return _of_needs_s(context, name, _pending_s(context))


@per_pass
def _pending_s(context: Context) -> dict[str, float]:
    """Like `_needs_pending_s`, for what the subjects of this pass need, including its own confirmation."""
    settings, found = context.settings, dict[str, float]()
    subjects = settings.graph.needs if context.subjects is None else context.subjects
    needed = filter(None, map(settings.services.get, causes.dependencies_of(settings, *subjects)))
    for service in sorted(needed, key=lambda one: settings.graph.depths.get(one.name, 0)):
        own_s = _confirm_s(service) if _is_being_confirmed(context, service) else 0.0
        found[service.name] = max(own_s, _of_needs_s(context, service.name, found))
    return found


def _of_needs_s(context: Context, name: str, pending_s: dict[str, float]) -> float:
    """A group is not waited for while it has enough members that are beyond doubt."""
    doubtful = (
        need
        for need in context.settings.graph.needs.get(name, ())
        if sum(_is_up(context, one) and not pending_s.get(one) for one in need.names) < need.at_least
    )
    return max((pending_s.get(one, 0.0) for one in names_in(doubtful)), default=0.0)


def _is_being_confirmed(context: Context, service: Service) -> bool:
    """True from a suspicion or a first probe until the failure has its incident."""
    if _awaits_incident(context, service.name):
        return True
    is_undecided = _level(context, service.name) is None
    return any(vote.suspect or (is_undecided and _is_first_probe(vote)) for vote in _votes(context, service))


@per_pass
def _behind_new_failures(context: Context) -> frozenset[str]:
    """The dependents of the needs whose failure the alerter is writing to the ledger just now.

    Their holds last until it is written. An alerter that takes over would otherwise end a hold in the same
    pass in which it opens the incident of the cause.
    """
    held, stable_boot = context.view.held_verdicts, context.now.boot - DEBOUNCE_S
    failed = (name for name in _pending_s(context) if _awaits_incident(context, name))
    stable = (name for name in failed if held[name].since_boot <= stable_boot)
    return frozenset(causes.dependents_of(context.settings, *stable))


def _awaits_incident(context: Context, name: str) -> bool:
    """True if the status calls for opening the service's incident, or for making it worse."""
    incident, level = context.state.open_incident(name), _level(context, name)
    if level is None or incidents.move(None, level) is not Move.OPENED:
        return False
    return incident is None or muting.is_worse(incident.level, level)


def _level(context: Context, name: str) -> Level | None:
    current = context.view.held_verdicts.get(name)
    return current.verdict.level if current else None


def _is_first_probe(vote: Vote) -> bool:
    return vote.opinion is Opinion.UNKNOWN and not vote.text


def _is_safe(context: Context, need: Need) -> bool:
    """True if enough members of the need are up for every voter."""
    members = filter(None, map(context.settings.services.get, need.names))
    up = (_votes(context, one) for one in members if _is_up(context, one.name))
    clear = sum(not any(vote.suspect or vote.opinion in _FAILING for vote in votes) for votes in up)
    return clear >= need.at_least


def _is_up(context: Context, name: str) -> bool:
    current = context.view.held_verdicts.get(name)
    return current is not None and current.level is current.verdict.level is Level.UP


def _votes(context: Context, service: Service) -> list[Vote]:
    if context.own_votes is not None:
        return [vote] if (vote := context.own_votes.get(service.name)) else []
    voters = () if _is_job(service) else placement.voters(context.state, service)
    return [placement.vote(context.state, peer, service) for peer in voters if peer in _reporting(context)]


@per_pass
def _reporting(context: Context) -> frozenset[str]:
    """The peers whose votes are current. One that is drained or has another file probes too."""
    boots = context.view.reported_boot.items()
    fresh = (peer for peer, boot in boots if context.now.boot - boot <= quorum.FRESH_S)
    return frozenset(peer for peer in fresh if context.state.row(peer).boot_id)
