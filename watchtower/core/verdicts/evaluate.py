"""The statuses of all services, peers, channels and the cluster, in one pass over the ledger.

Every peer computes them, so that any peer can answer requests; only the alerter acts on them. A status that
no rule supports any longer is held for two minutes and then becomes unknown. The subject `cluster` represents
the monitoring itself: diverged ledgers, mostly unhealthy peers, services that stay unknown.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, combinations
from typing import Final

from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.core.formatting import utc
from watchtower.core.ledger import peers
from watchtower.core.meanings import Meaning, StatusCause, meaning_to_store
from watchtower.core.model import (
    Evidence,
    Heartbeat,
    Incident,
    Instant,
    Level,
    Opinion,
    PeerRow,
    ResultKind,
    State,
    Verdict,
    Vote,
    Watch,
    trouble_text,
    zero_if_future,
)
from watchtower.core.probing.health import notified_finding
from watchtower.core.records.revisions import base_of, is_behind
from watchtower.core.rules import internal_warnings, placement
from watchtower.core.rules.chaos_builtin import outage_verdicts
from watchtower.core.rules.switching import is_switching
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX, Service, Settings
from watchtower.core.targets import HeartbeatTarget, PeerTarget
from watchtower.core.verdicts import certificates, other_configs, quorum, route53, some_requests, unknown
from watchtower.core.verdicts.chaos import experiment_verdicts
from watchtower.core.verdicts.heartbeats import (
    FUTURE_MAX_S,
    is_known_missing,
    judge_first_ping,
    judge_heartbeat,
    judge_runs,
    unfinished_runs,
)
from watchtower.core.verdicts.placement import (
    HOLD_UNPROBED_S,
    by_the_rest,
    counted_votes,
    drained_peers,
    ineligible_for,
    is_unprobed,
    missing_peers,
    needs_drained,
)
from watchtower.core.verdicts.prometheus import alert_verdict
from watchtower.core.verdicts.selfcheck import channel_verdicts, drill_verdicts
from watchtower.core.view import STILL_S, HeldVerdict, View, clock_error_s, is_clock_off

JOIN_GRACE_S: Final = 120.0
SINGLE_VOTE_ALERT_AFTER_S: Final = 120.0
REJOIN_GRACE_S: Final = 10.0
"""For this long after a join or a loss of the majority, down votes may date from the peer's absence."""
BUSY_S: Final = 60.0
"""For this long, a peer that is linked and reports may be too busy to answer probes in time."""
COMES_AND_GOES_S: Final = 60.0
"""Down votes that have outlasted an earlier join count once they are this old."""
CONFIG_DIFFERS_ALERT_AFTER_S: Final = 120.0
"""This allows time to roll a new file out to all hosts."""
CLOCKS_AGREE_S: Final = 10.0
"""A peer's clock is known from its last report, which may precede its planned stop by seconds."""
SECTIONS_SHOWN_MAX: Final = 6
CRASH_LOOP_STARTS: Final = 4
STARTS_WITHIN_S: Final = 300.0
"""CRASH_LOOP_STARTS starts within this time are a crash loop, however short each absence is."""
HOLD_LAST_S: Final = 120.0
_DEADLINE_WITHIN_S: Final = 10 * 366 * 86_400
"""A job that runs on the 29th of February can pause for eight years."""
_SPECIAL_TARGETS: Final = frozenset((HeartbeatTarget, PeerTarget))
_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)


class Voters(Struct, frozen=True):
    """The `eligible` peers, `others` that only run another config, and unfinished job `runs` by service.

    `missing` are the peers that a service with named peers does not wait for. `unknown_config` are those
    whose configuration this process has never run. `drained` are the `drained_peers`. `switching` are
    eligible although a revision has just made their configuration another, except for the `revised` services.
    """

    eligible: tuple[str, ...]
    others: tuple[str, ...]
    runs: dict[str, list[Heartbeat]]
    missing: tuple[str, ...]
    unknown_config: tuple[str, ...]
    drained: dict[str, quorum.Ineligible | None]
    switching: tuple[str, ...]
    revised: frozenset[str]

    def of(self, service: Service, state: State) -> Voters:
        """The voters of one service. They include the drained ones if it has no others."""
        if self.switching and service.name in self.revised:
            in_force = tuple(peer for peer in self.eligible if peer not in self.switching)
            strict = replace(self, eligible=in_force, others=(*self.others, *self.switching), switching=())
            return strict.of(service, state)
        if not self.drained or not needs_drained(state, service, self.missing):
            return self
        eligible = (peer for peer, why in self.drained.items() if why is None)
        others = (peer for peer, why in self.drained.items() if why is quorum.Ineligible.CONFIG)
        return replace(self, eligible=(*self.eligible, *eligible), others=(*self.others, *others))


def observe(state: State, settings: Settings, view: View, now: Instant) -> dict[str, HeldVerdict]:
    """The current status of every subject.

    This is the reference for observer.py, which evaluates only some.
    """
    voters = voters_of(state, settings, view, now)
    held = {
        name: remember(view.held_verdicts.get(name), service_verdict(service, voters, state, view, now), now)
        for name, service in settings.services.items()
    }
    held.update(of_alerts(state.alerts or (), state, view, now))
    held.update(of_certificates(state.certificates or (), state, view, now))
    return held | of_monitoring(held, state, settings, view, now)


def voters_of(state: State, settings: Settings, view: View, now: Instant) -> Voters:
    """The inputs that the statuses of all services share."""
    names, drained = settings.cluster.peer_names, drained_peers(state, view, now)
    unknown_config = other_configs.with_unknown_config(state, settings, view)
    others = tuple(name for name in names if quorum.runs_another_file(state, name, view, now))
    switching = tuple(
        name for name in others if name not in unknown_config and is_switching(state, name, now)
    )
    return Voters(
        tuple(name for name in names if name in switching or not quorum.ineligible(state, name, view, now)),
        tuple(name for name in others if name not in switching),
        unfinished_runs(state.heartbeats),
        missing_peers(state, view, now) if settings.pinned or drained else (),
        unknown_config,
        drained,
        switching,
        frozenset(other_configs.differing(view) if switching else ()),
    )


def of_alerts(
    subjects: Iterable[str], state: State, view: View, now: Instant
) -> Iterator[tuple[str, HeldVerdict]]:
    """The current statuses of these alerts from Prometheus."""
    watch = _watch(state, view, now)
    for name in subjects:
        verdict = alert_verdict(state, name, watch, now.wall, now.boot - view.alone_boot)
        yield name, remember(view.held_verdicts.get(name), verdict, now)


def of_certificates(
    subjects: Iterable[str], state: State, view: View, now: Instant
) -> Iterator[tuple[str, HeldVerdict]]:
    """The current statuses of those of these certificates that have one."""
    for name in subjects:
        if verdict := certificates.verdict(state, name, now.wall):
            yield name, remember(view.held_verdicts.get(name), verdict, now)


def of_monitoring(
    held: dict[str, HeldVerdict], state: State, settings: Settings, view: View, now: Instant
) -> dict[str, HeldVerdict]:
    """The current statuses of channels, drills, experiments and the cluster, given those of the services."""
    verdicts = chain(
        channel_verdicts(state, settings, now),
        drill_verdicts(state, settings, now),
        experiment_verdicts(state, settings, now),
        outage_verdicts(state, settings, now.wall),
        [(CLUSTER_SUBJECT, _cluster_verdict(state, settings, held, view, now))],
    )
    return {name: remember(view.held_verdicts.get(name), one, now) for name, one in verdicts}


def evidence(service: Service, state: State, view: View, now: Instant) -> tuple[Evidence, ...]:
    """The current vote of each voter of `service`, or why it is not counted."""
    if isinstance(service.target, HeartbeatTarget):
        return ()
    votes = {
        peer: vote_of(state, peer, service, ineligible_for(service, state, peer, view, now), view)
        for peer in placement.voters(state, service)
    }
    counted = [vote for vote, reason in votes.values() if not reason]
    was_reported = some_requests.is_reported(state.open_incident(service.name))
    some = some_requests.failing(counted, len(votes), was_reported=was_reported)
    is_intermittent = quorum.failed_probes(counted, fails_some=bool(some))
    seen: list[Evidence] = []
    for peer, (vote, reason) in votes.items():
        if reason:
            text = f"not counted: {quorum.ineligible_text(reason, state, peer, view, now)}"
            seen.append(Evidence(peer=peer, opinion=Opinion.UNKNOWN, text=text, stored_meaning=None))
        else:
            seen.append(
                Evidence(
                    peer=peer,
                    opinion=vote.opinion,
                    text=vote.text,
                    latency_ms=vote.latency_ms,
                    suspect=vote.suspect,
                    finding=notified_finding(vote.finding or "") or UNSET,
                    failed_probes=vote.failed_probes if is_intermittent else UNSET,
                    stored_meaning=meaning_to_store(vote.meaning),
                )
            )
    return tuple(seen)


def vote_of(
    state: State,
    peer: str,
    service: Service,
    ineligible: str | None,
    view: View,
    *,
    unknown_config: Sequence[str] = (),
) -> tuple[Vote, str]:
    """The vote of `peer` on `service` as it is shown, and why it is not counted ("" if it is).

    Explicit votes of a peer that is `ineligible` only by its config are counted.
    """
    is_named = ineligible == quorum.Ineligible.CONFIG and service.name in state.row(peer).votes
    votes, reason = {peer: placement.vote(state, peer, service)}, "" if is_named else str(ineligible or "")
    vote = other_configs.checked(votes, service.name, state, view, unknown_config)[peer]
    return quorum.as_last_vote(vote) if not reason and quorum.is_unresponsive(peer, view) else vote, reason


def service_verdict(service: Service, voting: Voters, state: State, view: View, now: Instant) -> Verdict:
    """The status of a service, a job or a peer."""
    target = service.target
    if isinstance(target, HeartbeatTarget):
        refusal = peers.ping_refusal(state, service.name)
        if refusal:
            return Verdict(level=None, reason=refusal)
        return _job_verdict(service.name, target, voting, state, view=view, now=now)
    voters = placement.voters(state, service)
    voting = voting.of(service, state)
    counted = _eligible_votes(service, voters, voting, state, view)
    verdict = _by_votes(service, counted, voters, voting, state=state, view=view, now=now)
    incident = state.open_incident(service.name)
    if internal_warnings.is_by_votes(service, verdict.level, counted.values(), len(voters), incident):
        verdict = replace(verdict, is_internal=not verdict.fails_some_requests)
    if verdict.level is Level.UP and service.kind == "dns":
        return _with_answers(verdict, counted)
    if isinstance(target, PeerTarget):
        return judge_peer(target.peer, verdict, state, view, now)
    if target.aws_record():
        return route53.with_reading(verdict, service, state, now.wall)
    return verdict


def _eligible_votes(
    service: Service, voters: Sequence[str], voting: Voters, state: State, view: View
) -> dict[str, Vote]:
    eligible = (peer for peer in voters if peer in voting.eligible)
    counted = counted_votes(state, service, eligible)
    return other_configs.checked(counted, service.name, state, view, voting.unknown_config)


def _by_votes(
    service: Service,
    counted: dict[str, Vote],
    voters: Sequence[str],
    voting: Voters,
    *,
    state: State,
    view: View,
    now: Instant,
) -> Verdict:
    """The status by the `counted` votes of the eligible peers (quorum.py), and the exceptions to that."""
    not_in_force = [peer for peer in voters if peer in voting.others]
    others = other_configs.votes_of_others(not_in_force, service, state, view, voting.unknown_config)

    def judge(votes: dict[str, Vote]) -> Verdict:
        return _majority(service, list(votes.values()), voters, voting, state=state, view=view, now=now)

    verdict = judge(counted)
    # Votes under another configuration count only if the peers with the one in force do not agree.
    if others and verdict.level in (None, Level.PARTIAL):
        verdict = judge(counted | others)
    if service.is_pinned and voting.missing:
        verdict = by_the_rest(verdict, counted | others, service, state, voting.missing)
    if any(peer in voting.eligible for peer in voting.unknown_config):
        of_all = dict.fromkeys(voters) | counted | others
        verdict = other_configs.under_unknown_config(verdict, of_all, service, state, view)
    verdict = other_configs.under_new_values(verdict, service, state, view, now)
    if verdict.level is Level.PARTIAL and not view.has_quorum:
        # Without a majority votes expire one by one; the last of a majority is not a minority.
        return Verdict(level=None, reason=verdict.reason)
    return verdict


def _majority(
    service: Service,
    votes: list[Vote],
    voters: Sequence[str],
    voting: Voters,
    *,
    state: State,
    view: View,
    now: Instant,
) -> Verdict:
    """`quorum.judge`, with what the ledger knows of the service's past."""
    incident = state.open_incident(service.name)
    # An ineligible peer, for example with a wrong clock, may still see the failure.
    rows = map(state.row, voters)
    is_seen_failing = any(row.boot_id and row.vote(service.name).opinion in _FAILING for row in rows)
    minority_wall = _minority_wall(state, service, votes, len(voters), now) if is_seen_failing else 0.0
    return quorum.judge(
        votes,
        len(voters),
        now_wall=now.wall,
        partial_after_s=service.confirm.partial_after_s,
        opened_by=_opened_by(incident, voters, voting, view) if incident and not is_seen_failing else 0,
        is_partial=incident is not None and incident.level is Level.PARTIAL,
        has_failed_some=some_requests.is_reported(incident),
        recovered_wall=minority_wall,
        probed_within_s=probed_within_s(service),
        outdated_walls=(0.0, 0.0) if incident else _outdated_walls(service, view, now),
    )


def is_by_votes(service: Service) -> bool:
    """False if the service's status also depends on pings, reports or AWS readings, and on their age."""
    return type(service.target) not in _SPECIAL_TARGETS and not service.target.aws_record()


def lasts_s(
    service: Service, held: HeldVerdict, voting: Voters, state: State, *, view: View, now: Instant
) -> float:
    """The minimum time for which a status from votes holds, unless its votes, voters or incident change."""
    level = held.verdict.level
    incident = state.open_incident(service.name)
    if level in (Level.DOWN, Level.DEGRADED) or (incident and level is incident.level is Level.PARTIAL):
        return math.inf
    voters = placement.voters(state, service)
    voting = voting.of(service, state)
    votes = list(_eligible_votes(service, voters, voting, state, view).values())
    others = [state.row(peer).votes.get(service.name) for peer in voting.others]
    ups = sum(vote.opinion is Opinion.UP for vote in votes)
    if incident and ups <= len(voters) // 2 and ups + len(others) >= _votes_of(incident):
        return 0.0  # the next report may show the recovery, see `_opened_by`
    is_fading = level is None and held.level is not Level.UNKNOWN
    until_unknown_s = held.held_boot + _hold_s(held.verdict) - now.boot if is_fading else math.inf
    until_new_values_s = other_configs.new_values_wait_s(service, state, view, now) or math.inf
    until_partial_s = _until_partial_s(service, votes, others, len(voters), state=state, now=now)
    return max(0.0, min(until_unknown_s, until_new_values_s, until_partial_s))


def _until_partial_s(
    service: Service,
    votes: list[Vote],
    others: list[Vote | None],
    voter_count: int,
    *,
    state: State,
    now: Instant,
) -> float:
    """How long until a failing vote may have lasted long enough for a partial outage."""
    failing = [vote for vote in (*votes, *others) if vote and vote.opinion in _FAILING]
    if not failing:
        return math.inf
    # Votes under another configuration may change the minority, so assume the earliest possible time.
    minority_wall = 0.0 if any(others) else _minority_wall(state, service, votes, voter_count, now)
    walls = (quorum.counts_from_wall(vote, minority_wall, probed_within_s(service)) for vote in failing)
    return min(walls) + service.confirm.partial_after_s - now.wall


def _opened_by(incident: Incident, voters: Sequence[str], voting: Voters, view: View) -> int:
    """How many votes opened the incident; 0 while a peer's vote may predate it and so proves no recovery."""
    opened_boot = view.opened_boot.get(incident.number, 0.0)
    counted = (peer for peer in voters if peer in voting.eligible or peer in voting.others)
    if any(view.reported_boot[peer] <= opened_boot for peer in counted):
        return 0
    return _votes_of(incident)


def _votes_of(incident: Incident) -> int:
    return sum(one.opinion in _FAILING for one in incident.evidence)


def _minority_wall(state: State, service: Service, votes: list[Vote], n: int, now: Instant) -> float:
    """When the failing peers became a minority; 0.0 if that is unknown, or a partial outage is known.

    It is read from the ledger, so that a new alerter or a restarted peer continues the same count.
    """
    incident = state.open_incident(service.name)
    if incident is None or incident.level is Level.UP:
        return recovered_wall(state, service.name, now)
    if incident.level is Level.PARTIAL or _was_partial_before(incident, service, votes):
        return 0.0
    up_walls = [zero_if_future(vote.since_wall, now.wall) for vote in votes if vote.opinion is Opinion.UP]
    return now.wall if len(up_walls) > n // 2 else max(up_walls, default=0.0)


def _was_partial_before(incident: Incident, service: Service, votes: list[Vote]) -> bool:
    """True if a peer has seen the service fail since well before its outage, and is not merely late."""
    outage = incident.course.outage if incident.course else None
    before_wall = outage.since_wall - service.confirm.partial_after_s if outage else 0.0
    return any(vote.opinion in _FAILING and 0 < vote.since_wall < before_wall for vote in votes)


def _outdated_walls(service: Service, view: View, now: Instant) -> tuple[float, float]:
    """The period in which a failing vote must have been cast to need a new probe before it counts as old.

    The service may have come back together with the majority of peers. A vote that was old already before
    they were lost does not wait, if this process has seen that loss begin.
    """
    if now.boot - view.resumed_boot >= probed_within_s(service):
        return 0.0, 0.0
    booted_wall = now.wall - now.boot
    lost_wall = booted_wall + view.unsteady_boot
    return lost_wall - service.confirm.partial_after_s, booted_wall + view.resumed_boot


def recovered_wall(state: State, name: str, now: Instant) -> float:
    """The latest recovery of a service that is not failing in the ledger; 0.0 if it has had none."""
    turns = state.service(name).turns
    return min(zero_if_future(turns[-1], now.wall), now.wall) if turns else 0.0


def probed_within_s(service: Service) -> float:
    """How long a peer may take to vote up after the service has recovered for it."""
    recover = service.recover
    return service.interval_s + service.timeout_s + (recover.successes - 1) * recover.recheck_s


def _with_answers(verdict: Verdict, votes: Mapping[str, Vote]) -> Verdict:
    """Add each peer's DNS answer if they differ. The service stays up, as answers may depend on location."""
    seen_by: dict[str, list[str]] = {}
    for peer, vote in votes.items():
        if answer := vote.meaning.dns_answer:
            seen_by.setdefault(answer, []).append(peer)
    if len(seen_by) < 2:
        return verdict
    answers = "; ".join(f"{answer} at {', '.join(names)}" for answer, names in seen_by.items())
    return verdict.adding(f", with different answers: {answers}")


def _watch(state: State, view: View, now: Instant) -> Watch:
    """Since when pings can be received; our own start if a wrong clock put that in the future."""
    watch = state.watch
    if max(watch.since_wall, watch.last_wall) <= now.wall + FUTURE_MAX_S:
        return watch
    started_wall = now.wall - (now.boot - view.started_boot)
    return Watch(last_wall=min(watch.last_wall, now.wall), since_wall=min(watch.since_wall, started_wall))


def _job_verdict(
    name: str, target: HeartbeatTarget, voting: Voters, state: State, *, view: View, now: Instant
) -> Verdict:
    last, running = state.heartbeats.get(name), voting.runs.get(name, ())
    verdict = _by_pings(name, target, state, _ping_watch(state, view, now), now.wall)
    verdict = judge_runs(verdict, running, last, target, now.wall)
    if verdict.level is not Level.DOWN or (last is not None and last.failed_wall):
        return verdict
    if _awaits_refused_pings(view, now) and not (last and is_known_missing(last, state.open_incident(name))):
        return Verdict(level=None, reason="waiting for pings that were refused while there was no majority")
    absent = " or ".join(name for name in state.members if name not in (*voting.eligible, *voting.others))
    if absent:
        return verdict.adding(f"; a ping to peer {absent} could not be recorded")
    return verdict


def _by_pings(name: str, target: HeartbeatTarget, state: State, watch: Watch, now_wall: float) -> Verdict:
    """The status of a job, apart from its runs with ids. No gap excuses a job that is known to be missing."""
    last = state.heartbeats.get(name)
    if last is None:
        return judge_heartbeat(last, target, watch, now_wall)
    judge = judge_heartbeat if last.has_pinged else judge_first_ping
    verdict = judge(last, target, watch, now_wall)
    if verdict.level is not Level.DOWN and is_known_missing(last, state.open_incident(name)):
        return judge(last, target, Watch(last_wall=now_wall), now_wall)
    return verdict


def _awaits_refused_pings(view: View, now: Instant) -> bool:
    """True during a loss of the majority, and until the peers have recorded the pings that they have kept."""
    reported_boot = max(view.reported_boot.values(), default=now.boot)
    return now.boot - reported_boot > STILL_S or now.boot - view.regained_boot < quorum.FRESH_S


def _ping_watch(state: State, view: View, now: Instant) -> Watch:
    """Like `_watch`.

    A short loss of the majority is a gap too, if a peer restarted and so forgot its pings.
    """
    watch, until_boot = _watch(state, view, now), view.regained_boot + quorum.FRESH_S
    if not any(view.lost_boot < boot < until_boot for boot in view.joined_boot.values()):
        return watch
    return replace(watch, since_wall=max(watch.since_wall, now.wall - (now.boot - view.regained_boot)))


def remember(old: HeldVerdict | None, verdict: Verdict, now: Instant) -> HeldVerdict:
    """`verdict` with its history, which continues that of the previous pass."""
    if verdict.level is not None:
        is_same = old is not None and old.level is verdict.level
        since_boot = old.since_boot if old is not None and is_same else now.boot
        return HeldVerdict(
            verdict=verdict,
            level=verdict.level,
            since_boot=since_boot,
            held_boot=now.boot,
            is_internal=verdict.is_internal,
        )
    if old is not None and unknown.is_behind_login(old.verdict) and verdict.awaits is None:
        # Votes are missing for a moment after a restart or a revision, which must not look like blindness.
        verdict = replace(verdict, awaits=old.verdict.awaits)
    if old is None or (old.level is not Level.UNKNOWN and now.boot - old.held_boot >= _hold_s(verdict)):
        return HeldVerdict(verdict=verdict, level=Level.UNKNOWN, since_boot=now.boot, held_boot=now.boot)
    # A named peer that returns gets the full time to vote, however long it was away.
    is_back = old.level is Level.UNKNOWN and is_unprobed(old.verdict) and not is_unprobed(verdict)
    since_boot = now.boot if is_back else old.since_boot
    return replace(old, verdict=verdict, since_boot=since_boot)


def _hold_s(verdict: Verdict) -> float:
    return HOLD_UNPROBED_S if is_unprobed(verdict) else HOLD_LAST_S


# Heartbeats


def ping_deadline_wall(name: str, target: HeartbeatTarget, state: State, view: View, now: Instant) -> float:
    """The last second at which the job is not down if it pings no more; 0 if it is down, or never will be.

    It is searched for in the statuses of later times, so that it cannot differ from them.
    """
    last, running = state.heartbeats.get(name), unfinished_runs(state.heartbeats).get(name, ())
    watch = _ping_watch(state, view, now)

    def is_down(at_wall: int) -> bool:
        later = replace(watch, last_wall=watch.last_wall + at_wall - now.wall)
        verdict = _by_pings(name, target, state, later, at_wall)
        return judge_runs(verdict, running, last, target, at_wall).level is Level.DOWN

    seconds = range(int(now.wall), int(now.wall) + _DEADLINE_WITHIN_S)
    first = bisect_left(seconds, 1, key=is_down)
    return seconds[first - 1] if 0 < first < len(seconds) else 0.0


# Peers


def judge_peer(peer: str, votes: Verdict, state: State, view: View, now: Instant) -> Verdict:
    """The status of `peer`, from the other peers' probes (`votes`) and its own reports.

    A fresh report outweighs a single down vote, and all votes just after a join. No peer counts as failing
    during a planned stop, as a non-member, or during and just after a loss of the majority, when the data is
    stale.
    """
    if (
        peer in view.namesakes
        and peer in state.members
        and not _is_in_planned_stop(peer, state.row(peer), view, now)
    ):
        reason = f"two peers run under the name {peer}; the other is at {view.namesakes[peer]}"
        return _with_level(votes, Level.DEGRADED, reason, now.wall)
    verdict = _peer_verdict(peer, votes, state, view, now)
    if verdict.level in (None, Level.UP):
        return verdict
    if not view.has_quorum or quorum.is_resuming(view, now):
        return verdict.because(None, quorum.waiting_reason(view, now))
    return verdict


def _peer_verdict(peer: str, votes: Verdict, state: State, view: View, now: Instant) -> Verdict:
    row = state.row(peer)
    if peer not in state.members:
        reason = "not a member of the cluster" if state.members else "the members are not known yet"
        return Verdict(level=None, reason=reason, counts=votes.counts)
    silent_s = quorum.silent_s(peer, view, now)
    if _is_in_planned_stop(peer, row, view, now):
        what = "drained until" if silent_s <= quorum.FRESH_S else "stopped on purpose, expected back by"
        planned = f"{what} {utc(row.leaving_until_wall, '%H:%M:%S')}"
        return Verdict(level=None, reason=planned, counts=votes.counts)
    if row.session == 0:
        return _never_joined(state, votes, now)
    if not row.boot_id or silent_s > quorum.FRESH_S:
        what = f"not reporting for {silent_s:.0f} s" if row.boot_id else "not reporting"
        return _with_level(votes, Level.DOWN, f"{what} (crashed, unreachable or hung)", now.wall - silent_s)
    crashes = _crash_loop_reason(peer, view, now)
    votes = _discount_single_vote(votes, now)
    if not crashes and votes.level in (Level.DOWN, Level.DEGRADED, Level.PARTIAL):
        return _by_failing_votes(peer, votes, state, view, now)
    return _by_its_reports(peer, state, votes, view, now)


def _by_failing_votes(peer: str, votes: Verdict, state: State, view: View, now: Instant) -> Verdict:
    """The status of a peer that reports, although the others' probes of it fail."""
    problem = state.row(peer).unhealthy_reason
    failing_s = now.wall - votes.since_wall
    # It may have only just joined, for the first time or after one absence of any length.
    earlier_joins = view.joins_boot.get(peer, ())[:-1]
    has_outlasted_a_join = any(now.boot - join_boot < failing_s for join_boot in earlier_joins)
    comes_and_goes = failing_s >= COMES_AND_GOES_S and has_outlasted_a_join
    if not comes_and_goes and quorum.joined_s(peer, view, now) < REJOIN_GRACE_S:
        return votes.because(None, "has just started")
    if now.boot - view.alone_boot < REJOIN_GRACE_S:
        return votes.because(None, quorum.RESUMING)
    if problem:  # the others see only that it does not answer
        meaning = Meaning(status=StatusCause.PEER_PROBLEM, detail=problem)
        return replace(votes, reason=f"{votes.reason}; it last reported: {problem}", meaning=meaning)
    if failing_s < BUSY_S and _is_only_slow(peer, state, view):
        return votes.because(None, "reports, but is slow to answer")
    return votes


def _is_only_slow(peer: str, state: State, view: View) -> bool:
    """True if probes time out while the peer's link is up. A dead or frozen peer loses it within seconds."""
    votes = (row.vote(PEER_PREFIX + peer) for row in state.peers.values())
    kinds = {vote.kind for vote in votes if vote.opinion in _FAILING}
    return kinds == {ResultKind.TIMEOUT} and view.links.get(peer, peer == view.me)


def _is_in_planned_stop(peer: str, row: PeerRow, view: View, now: Instant) -> bool:
    """True for the length of a planned stop, even if the peer's clock is wrong."""
    left_boot = view.left_boot.get(peer)
    if not row.leaving_until_wall or left_boot is None or not row.reported_wall:
        return row.leaving_until_wall > now.wall
    left_s = row.leaving_until_wall - row.reported_wall - (now.boot - left_boot)
    by_ours_s = row.leaving_until_wall - now.wall
    return (by_ours_s if abs(by_ours_s - left_s) < CLOCKS_AGREE_S else left_s) > 0


def _by_its_reports(peer: str, state: State, votes: Verdict, view: View, now: Instant) -> Verdict:
    row = state.row(peer)
    problem = (
        _crash_loop_reason(peer, view, now)
        or _unhealthy(peer, row, view)
        or _other_config_reason(peer, state, view, now)
    )
    if problem:
        return _with_level(votes, Level.DEGRADED, problem, now.wall)
    if view.reported_boot.get(peer, 0.0) == 0.0:
        return Verdict(level=None, reason="no report yet", counts=votes.counts)
    if votes.level is not Level.UP and not _has_reported_since_failing(peer, state, view):
        return Verdict(level=None, reason="no report since it was seen failing", counts=votes.counts)
    return replace(_with_level(votes, Level.UP, "reports and answers", 0.0), is_reporting=True)


def _has_reported_since_failing(peer: str, state: State, view: View) -> bool:
    """True if the peer has reported since it was last seen failing.

    The last report of a dead peer stays fresh for a while. It would pass for a recovery whenever a down vote
    is lost meanwhile, as when a voter restarts or is unhealthy for a moment.
    """
    subject = PEER_PREFIX + peer
    held, incident = view.held_verdicts.get(subject), state.open_incident(subject)
    failed_boot = held.held_boot if held and held.level not in (Level.UP, Level.UNKNOWN) else 0.0
    # A process that has just started has no status yet, and may have replayed the report.
    opened_boot = view.opened_boot.get(incident.number, 0.0) if incident else 0.0
    return view.reported_boot[peer] > max(failed_boot, opened_boot)


def _discount_single_vote(votes: Verdict, now: Instant) -> Verdict:
    """A single failing vote may be one broken link: it counts as partial, after two minutes."""
    if votes.level not in (Level.DOWN, Level.DEGRADED) or sum(votes.counts.values()) != 1:
        return votes
    is_old = now.wall - votes.since_wall >= SINGLE_VOTE_ALERT_AFTER_S
    return replace(
        votes, level=Level.PARTIAL if is_old else None, reason=f"{votes.reason}, but it is still reporting"
    )


def _never_joined(state: State, votes: Verdict, now: Instant) -> Verdict:
    expected_wall = max(state.founded_wall, state.resized_wall)
    if now.wall - expected_wall < JOIN_GRACE_S:
        return Verdict(level=None, reason="has not joined yet", counts=votes.counts)
    return _with_level(votes, Level.DOWN, "has never joined the cluster", expected_wall)


def _crash_loop_reason(peer: str, view: View, now: Instant) -> str:
    starts = sum(now.boot - start <= STARTS_WITHIN_S for start in view.starts_boot.get(peer, {}).values())
    if starts < CRASH_LOOP_STARTS:
        return ""
    return f"keeps crashing: started {starts} times within {STARTS_WITHIN_S / 60:.0f} minutes"


def _unhealthy(peer: str, row: PeerRow, view: View) -> str:
    if row.unhealthy_reason:
        return trouble_text(row.unhealthy_reason, distrusts_probes=row.distrusts_probes)
    if is_clock_off(peer, view):
        return f"its clock is {clock_error_s(peer, view):+.1f} s off"
    return ""


def _other_config_reason(peer: str, state: State, view: View, now: Instant) -> str:
    """The reason if the peer has run a config that is not in force for too long, or ""."""
    if now.boot - view.differs_boot.get(peer, now.boot) < CONFIG_DIFFERS_ALERT_AFTER_S:
        return ""
    if is_behind(state.revisions, state.row(peer).revision):
        return f"does not run revision {base_of(state.revisions)}: its status and its log say why"
    mine, theirs = view.section_hashes.get(view.me, {}), view.section_hashes.get(peer, {})
    sections = sorted(name for name in {**mine, **theirs} if mine.get(name) != theirs.get(name))
    where = f": {', '.join(sections[:SECTIONS_SHOWN_MAX])} differ" if mine and theirs and sections else ""
    return f"runs a different configuration file from the one in force{where}"


def _with_level(votes: Verdict, level: Level, reason: str, since_wall: float) -> Verdict:
    """A Verdict with the status `level`. If the votes say down as well, their reason is more precise."""
    if votes.level is level is Level.DOWN:
        return votes
    return Verdict(level=level, reason=reason, since_wall=since_wall, counts=votes.counts)


# The cluster


def _cluster_verdict(
    state: State, settings: Settings, held_verdicts: dict[str, HeldVerdict], view: View, now: Instant
) -> Verdict:
    split = judge_checkpoints(state)
    if split is not None:
        return split
    if quorum.is_resuming(view, now):
        return Verdict(level=None, reason=quorum.waiting_reason(view, now))
    voters = settings.cluster.voter_names
    unhealthy = _unhealthy_voters(state, settings)
    problem = state.row(unhealthy[0]).unhealthy_reason if unhealthy else ""
    is_alone = len(settings.cluster.peers) == 1
    if are_most_unhealthy(state, settings):
        reason = f"{len(unhealthy)} of {len(voters)} peers are unhealthy"
        return Verdict(level=Level.DOWN, reason=f"{reason}: {problem}", since_wall=now.wall)
    current = replace(view, held_verdicts=held_verdicts)
    expected = _expected_peers(state, view, now)
    own_problem = problem if is_alone else ""
    blind = unknown.judge(state, settings, current, now, expected=expected, problem=own_problem)
    incident = state.open_incident(CLUSTER_SUBJECT)
    # A critical incident must not ease while statuses are awaited after a start.
    if blind and (blind.level or (incident and incident.level is Level.DOWN)):
        return _with_unused_revision(blind, state, settings, view, now)
    if unhealthy and is_alone:  # a single peer has no incident of its own
        return unknown.unhealthy_alone(unhealthy[0], problem, view, now)
    return blind or _with_unused_revision(_completeness(state, settings), state, settings, view, now)


def _completeness(state: State, settings: Settings) -> Verdict:
    """The status of a cluster that has no other problem."""
    if reason := unknown.missing_secrets_text(settings):
        return Verdict(
            level=Level.DEGRADED,
            reason=reason,
            meaning=Meaning(lacks_secrets=True),
            since_wall=state.founded_wall,
        )
    return Verdict(level=Level.UP, reason="the cluster can monitor every service")


def _with_unused_revision(
    verdict: Verdict, state: State, settings: Settings, view: View, now: Instant
) -> Verdict:
    """Add to the cluster's status that most peers do not run the revision. A standing warning hides none."""
    voters = settings.cluster.voter_names
    behind = [peer for peer in voters if is_behind(state.revisions, state.row(peer).revision)]
    incident = state.open_incident(CLUSTER_SUBJECT)
    # The wait begins again when this peer restarts, which must not resolve the incident.
    if not (incident and incident.meaning.has_unused_revision):
        behind = [peer for peer in behind if _other_config_reason(peer, state, view, now)]
    if verdict.level is None or len(behind) <= len(voters) // 2:
        return verdict
    who = f"{len(behind)} of {len(voters)} peers do" if len(voters) > 1 else f"peer {behind[0]} does"
    reason = (
        f"{who} not run revision {base_of(state.revisions)}, so the services that it adds are not monitored"
    )
    meaning = replace(verdict.meaning, has_unused_revision=True)
    if verdict.level is Level.UP:
        return Verdict(level=Level.DEGRADED, reason=reason, meaning=meaning, since_wall=now.wall)
    return replace(verdict, reason=f"{verdict.reason}; {reason}", meaning=meaning)


def are_most_unhealthy(state: State, settings: Settings) -> bool:
    """True if most of several voters are unhealthy, which is an outage of the cluster."""
    count = len(settings.cluster.voter_names)
    return count > 1 and len(_unhealthy_voters(state, settings)) > count // 2


def _unhealthy_voters(state: State, settings: Settings) -> list[str]:
    voters = settings.cluster.voter_names
    return [name for name in voters if state.row(name).distrusts_probes]


def _expected_peers(state: State, view: View, now: Instant) -> set[str]:
    """The peers that are in a planned stop, or about to join."""
    expected = {peer for peer, row in state.peers.items() if _is_in_planned_stop(peer, row, view, now)}
    if now.wall - max(state.founded_wall, state.resized_wall) < JOIN_GRACE_S:
        expected.update(peer for peer in state.members if not state.row(peer).session)
    return expected


def judge_checkpoints(state: State) -> Verdict | None:
    """The status of the cluster if ledgers have diverged, else None.

    Different hashes at the same entry mean a bug or a broken disk. The incident stays open until all members
    agree at one entry: hashes at different entries cannot be compared, which is no recovery.
    """
    known = {name: mark for name in state.members if (mark := state.row(name).checkpoint) is not None}
    for (one, mine), (other, theirs) in combinations(known.items(), 2):
        if mine.entries == theirs.entries and mine.hash != theirs.hash:
            return Verdict(
                level=Level.DOWN,
                reason=f"the state of peers {one} and {other} differs at entry {mine.entries}: "
                f"{one} has {mine.hash[:12]}, {other} has {theirs.hash[:12]}",
                meaning=Meaning(status=StatusCause.DIVERGED),
            )
    incident = state.open_incident(CLUSTER_SUBJECT)
    was_found = incident is not None and incident.meaning.status is StatusCause.DIVERGED
    live = [state.row(name).checkpoint for name in state.members if state.row(name).boot_id]
    if was_found and (None in live or len(set(live)) != 1):
        return Verdict(level=None, reason="waiting for checkpoints of one entry, to compare them again")
    return None
