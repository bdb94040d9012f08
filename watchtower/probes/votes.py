"""Turns probe results into this peer's votes, and votes into reports for the log. Pure.

Reporting is level-triggered (docs/internals/probing.md): the peer compares its votes with its row in the
applied state and proposes the difference, so lost, late and repeated reports are harmless. The row holds
exceptions only: failing, suspect and unknown services, and explicit up votes for services that other peers
see failing. A peer whose configuration is not the one in force lists every vote and defaults to unknown,
because it cannot vote up for services that it does not know. Steady DNS answers are explicit up votes too.
So are those of a substitute: its default would count before it has probed the service. While
configurations differ, so are those on services that name their peers: another file may name other peers.

The report that changes the row's hash names every service that is now probed otherwise, and keeps the other
votes. If those services do not fit into one report, it replaces the row.

Only touched services are compared: whatever a vote depends on must touch its service when it changes.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import chain, islice
from typing import Final

import msgspec
from msgspec.structs import replace

from watchtower.core.alerting.flapping import interval_s
from watchtower.core.changes import changed
from watchtower.core.commands import Report
from watchtower.core.ledger.peers import may_keep_votes
from watchtower.core.meanings import PeerTrouble
from watchtower.core.model import (
    COMMAND_VERSION,
    EVIDENCE_TEXT_MAX,
    Basis,
    Instant,
    Opinion,
    PeerRow,
    Result,
    ResultKind,
    State,
    Vote,
)
from watchtower.core.probing.local_problems import Cause
from watchtower.core.rules.switching import is_switching
from watchtower.core.settings import Service, Settings
from watchtower.core.status import OwnVotes, Recheck, Trouble
from watchtower.core.targets import PeerTarget
from watchtower.core.verdicts.some_requests import is_struggling
from watchtower.core.view import REPORT_EVERY_S
from watchtower.probes.evaluation import LOGIN_FACT
from watchtower.probes.health import NO_NETWORK, Health, Reach
from watchtower.probes.others import SUSPECTS_PER_S, Others, is_plainly_up
from watchtower.probes.proof import CONTROL_PROBES, UNPROVABLE_PROBES, Proof
from watchtower.probes.queues import PacedQueue, Priorities
from watchtower.probes.track import STALE_AFTER_AT_LEAST_S, Track
from watchtower.probes.unreported import VOTES_MAX, Unreported, has_room, votes_that_fit

_UNKNOWN_ALONE: Final = NO_NETWORK | {Cause.DISSENT}
"""Without a majority the other peers are not a usable reference, so Proof assesses the network instead."""

_OF_UPLINK: Final = NO_NETWORK | {Cause.RESOLVER}

_UNCHECKED: Final = "not reachable, but this peer has yet to check its own network"

COMPARED_MAX: Final = 200
"""DNS services whose answers are reported. Each explicit vote costs time in every evaluation."""

COMPARISONS_MAX: Final = 5_000
"""Votes compared with the row for one report. The rest follow with the next ones, after newer changes."""

_DUE_AFTER_S: Final = REPORT_EVERY_S - 0.25
"""An idle peer checks once a second whether a report is due, and its previous report was applied just
after such a tick."""

FIRST_VOTES_WITHIN_S: Final = 90.0
"""A first probe that has no result this long after the start no longer holds up a rolling restart."""

REASON_MAX: Final = 200
"""The ledger truncates reasons to this length, so a longer one would differ from the row for ever."""


class Vantage:
    """This peer's votes on all services that it probes."""

    def __init__(self, settings: Settings, now: Instant) -> None:
        self._health = Health(now)
        self._tracks: dict[str, Track] = {}
        self._row_mark: tuple[int, int] = (0, 0)
        self._reported_boot = 0.0
        self._started_boot = now.boot
        self._voted_session = 0
        self._priorities = Priorities(settings)
        # Services that failed while no reference target was reachable.
        self._unproven = PacedQueue(self._priorities, per_s=SUSPECTS_PER_S, burst=SUSPECTS_PER_S)
        # The local problems at the time when the votes were last computed.
        self._troubles: dict[Cause, str] = {}
        # Services whose probes were invalidated by a resolver fault.
        self._voided: dict[str, None] = {}
        # A heap of the times at which awaited probes make their votes suspect.
        self._awaited: list[tuple[float, str]] = []
        self._proof = Proof()
        self.foreign_data = self.slow_disk = ""
        """These are reported like a reason for being unhealthy, but they invalidate no result."""
        self.note_loop_lag = self._health.note_loop_lag
        self.lookups = self._health.lookups
        self.uplink = self._health.uplink
        self._returned_boot = self.uplink.returned_boot
        self._others = Others(self._tracks, self._priorities)
        self._unreported = Unreported(self._priorities)
        # Services that may not be simply up, those whose vote is not, and those without any result.
        self._notable: dict[str, None] = {}
        self._exceptions: dict[str, None] = {}
        self._pending: set[str] = set()
        # These heaps hold the earliest time at which each result can become stale, and the failures that
        # await a reference check.
        self._expiries: list[tuple[float, str]] = []
        self._unchecked: list[tuple[float, str]] = []
        # The row that the votes were last compared with.
        self._listed: Mapping[str, Vote] = {}
        self._default = Opinion.UP
        self._configs_differ = self._is_upgrading = False
        # The previous report may get lost, so its votes are compared again.
        self._proposed: tuple[str, ...] = ()
        self._uncompared: dict[str, None] = {}
        # Services on which the row may have a vote from another configuration.
        self._redefined: dict[str, None] = {}
        self._compared: dict[str, None] = {}
        self._touched: dict[str, None] = {}
        self._settings = settings
        self._probed: dict[str, Service] = {}
        self.reload(settings, now)

    def reload(self, settings: Settings, now: Instant) -> None:
        """Apply new settings. Services that are probed as before keep their opinions and their votes."""
        before, self._settings = self._settings, settings
        self._health.has_reference = bool(settings.cluster.reference) or len(settings.cluster.peers) > 1
        if not self._health.has_reference:
            self._health.forget_reference()
        if settings.cluster != before.cluster:
            self._touched |= self._notable
        self.lookups.reload(settings)
        self._priorities.reload(settings)
        old, self._probed = self._probed, {one.name: one for one in settings.probed_by(settings.me)}
        redefined = dict.fromkeys(changed(before.substitutions, settings.substitutions))
        for name in changed(old, self._probed):
            if self._retrack(name, self._probed.get(name), now):
                redefined[name] = None
        self._redefine(redefined)
        compared = (name for name, one in settings.services.items() if getattr(one.target, "compare", False))
        first = sorted(compared)[:COMPARED_MAX] if len(settings.cluster.peers) > 1 else ()
        self._touch((*self._compared, *first))
        self._compared = {name: None for name in first if name in self._tracks}

    def _retrack(self, name: str, service: Service | None, now: Instant) -> bool:
        """Update the track of a changed service. True if a vote under the old settings says nothing now."""
        track = self._tracks.get(name)
        if service is None:
            del self._tracks[name]
        elif track is None or not service.is_probed_like(track.service):
            self._tracks[name] = Track(service, now.boot)
        else:
            old, track.service = track.service, service
            return (old.voters, old.is_pinned) != (service.voters, service.is_pinned)
        return True

    def _redefine(self, names: dict[str, None]) -> None:
        """Forget what was derived from these services, and compare their votes again."""
        self._others.reload(self._settings, names)
        self._redefined |= names
        self._uncompared |= names
        self._expiries = [one for one in self._expiries if one[1] not in names]
        self._unchecked = sorted(one for one in self._unchecked if one[1] not in names)
        for name in names:
            self._pending.discard(name)
            self._proof.forget(name)
            self.uplink.forget(name)
            for table in (self._notable, self._exceptions, self._touched):
                table.pop(name, None)
            if track := self._tracks.get(name):
                self._expiries.append((track.fresh_until_boot, name))
                self._notable[name] = self._touched[name] = None
            else:
                self._unproven.discard(name)
        heapq.heapify(self._expiries)

    def probes(self, service: str) -> bool:
        """Whether this peer probes the service at present."""
        return service in self._tracks

    def take(self, result: Result, now: Instant) -> Recheck | None:
        """Record a result and return the recheck that it calls for, if any.

        Invariant: a service whose vote the result may change is touched, so that the next report compares it.
        One that stays plainly up is not, and so costs a report nothing.
        """
        name = result.service
        track = self._tracks.get(name)
        if track is None:
            return None
        was_failing, was_at_login = track.is_failing, track.saw_only_login
        recheck_s = self._record(result, track, now)
        track = self._tracks[name]  # `_record` may have replaced it
        is_counted = name in self._listed and self._listed[name].failed_probes
        is_unusual = (
            is_counted or track.failed or not track.is_plain or track.saw_only_login is not was_at_login
        )
        if name in self._notable or name in self._compared or is_unusual:
            self._notable[name] = self._touched[name] = None
        if track.is_failing is not was_failing:
            self._others.suspects.discard(name)
        return None if recheck_s is None else Recheck(service=name, in_s=recheck_s)

    def _record(self, result: Result, track: Track, now: Instant) -> float | None:
        """Give the track as much of a result as this peer can trust. Returns the delay of a recheck, if any.

        A result counts as unknown if this machine's boot, its resolver or its network may have caused it.
        """
        boot_pause_s = self._settings.probe.after_boot_s - now.boot
        if boot_pause_s > 0 and not track.is_settled and result.opinion in (Opinion.DOWN, Opinion.DEGRADED):
            # The machine has just booted, and services on or near it may still be starting.
            text = f"not up yet, {now.boot:.0f} s after this machine booted: {result.text}"
            early = replace(result, opinion=Opinion.UNKNOWN, text=text[:EVIDENCE_TEXT_MAX])
            track.take(early, now.boot)
            return boot_pause_s
        if track.opinion is Opinion.DOWN and _is_unready_peer(track.service, result):
            # The peer is alive again. A down vote that remained until it is ready would then count against
            # it.
            track = self._tracks[result.service] = Track(track.service, now.boot)
        if LOGIN_FACT in result.facts and result.opinion is Opinion.UNKNOWN:
            # No success will ever end a streak or a down vote, so single failures would add up to an outage.
            track = self._tracks[result.service] = Track(track.service, now.boot)
        result, awaits_check = self._discount_lookup(result, track, now)
        if result.basis is Basis.ABSENCE:
            result, awaits_check = self._discount_absence(result, track, now)
        else:
            track.absent_boot = math.inf
        is_down = result.opinion is Opinion.DOWN
        if is_down and not track.down_since_boot:
            is_peer = isinstance(track.service.target, PeerTarget)  # its own reports say more
            track.failed.is_muted = is_peer or self._others.is_muted(track.service, now.wall)
        recheck_s = track.take(result, now.boot)
        if is_down and self._troubles and not track.explanations.isdisjoint(self._troubles):
            track.failed.forget()
        self._proof.take(result, track, now.boot)
        self.uplink.take(result, track.service, now.boot)
        if result.opinion is not Opinion.UP and not self.uplink.is_inside(result.service):
            self.uplink.note_failing(max(track.failing_since_boot, track.down_since_boot))
        self._follow_uplink()
        return track.service.confirm.recheck_s if awaits_check else recheck_s

    def _discount_lookup(self, result: Result, track: Track, now: Instant) -> tuple[Result, bool]:
        """The result that counts, and whether to probe again because the resolver has yet to be checked."""
        self.lookups.take(result)
        without_lookup = result.without_lookup
        if without_lookup is None:
            track.slow_lookup_boot = math.inf
            return result, False
        began_boot = now.boot - result.duration_ms / 1000
        if self.lookups.was_faulty_since(began_boot):
            track.slow_lookup_boot = math.inf
            if without_lookup.opinion is Opinion.UNKNOWN:
                track.voided = self.lookups.fault or "its resolver was slow"
                self._voided[result.service] = None
            return without_lookup, False
        track.slow_lookup_boot = min(track.slow_lookup_boot, began_boot)
        if self.lookups.has_worked_since(track.slow_lookup_boot):
            return result, False
        return replace(result, opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE), True

    def _discount_absence(self, result: Result, track: Track, now: Instant) -> tuple[Result, bool]:
        """Like `_discount_lookup`, for a probe that reached nothing. It counts only if the network works."""
        began_boot = now.boot - result.duration_ms / 1000
        fault = self._health.network_fault
        track.absent_boot = since_boot = min(track.absent_boot, began_boot)
        if fault:  # if the other peers are the reference, it may be they that have failed
            works = not self._settings.cluster.reference and self._proof.has_answer_since(since_boot)
        else:
            works = (
                track.is_plain or not self._health.has_reference or self._health.is_checked_since(since_boot)
            )
        if works and began_boot >= self._health.reached_boot:
            track.absent_boot = began_boot
            return result, False
        text = f"unhealthy: {fault}"[:EVIDENCE_TEXT_MAX] if fault else _UNCHECKED
        return replace(result, opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE, text=text), not fault

    def may_report(self, service: str) -> bool:
        """False if the service is up and that is already reported."""
        return service in self._notable

    def note_reference(self, reach: Reach, began_boot: float, targets: str) -> None:
        """Record the outcome of a reference check that began at `began_boot`."""
        before_boot = self._health.reached_boot
        self._health.note_reference(reach, began_boot, targets)
        if self._health.reached_boot != before_boot:
            self._prove(self.failing())
            self._doubt_failures()
        if reach is not Reach.REACHED:
            self._proof.note_check(reach, began_boot)
            self._prove(self._proof.probes_for_rejections(self._tracks))
        elif self._settings.cluster.reference:  # the other peers show nothing about the way to a service
            self._proof.note_check(reach, began_boot)
            self._proof.note_answer(began_boot)

    def note_uplink_check(self, began_boot: float, now: Instant, *, is_reached: bool | None) -> None:
        """Record whether a channel's host has answered a check; None if there was none to ask."""
        if is_reached is None:
            self.uplink.forget_hosts(now.boot)
        else:
            self.uplink.note_check(began_boot, now.boot, is_reached=is_reached)
        if self.uplink.is_silent:  # an answer from one of these shows that only the hosts are down
            self._prove(list(islice(self.uplink.answering, CONTROL_PROBES)))
        self._follow_uplink()

    def _follow_uplink(self) -> None:
        """Once the uplink is back, probe again what has failed without it."""
        if self._returned_boot != self.uplink.returned_boot:
            self._returned_boot = self.uplink.returned_boot
            self._prove(self.failing())
            self._doubt_failures()

    def note_trouble(self, trouble: Trouble) -> None:
        """Record the health of the scheduler or the workers."""
        self._health.trouble = trouble

    def note_foreign_data(self, finding: str) -> None:
        """Report that this peer runs on another peer's volume; "" clears it. Results stay valid."""
        self.foreign_data = finding

    def failing(self) -> tuple[str, ...]:
        """Services whose latest probe failed or is overdue."""
        return tuple(name for name in self._notable if self._tracks[name].is_failing_or_overdue)

    def unhealthy_reason(self, now: Instant) -> str:
        """Why this peer is unhealthy, or ""."""
        return self._health.reason(now)

    def unhealthy_cause(self, now: Instant) -> str:
        """The Cause of `unhealthy_reason`, or ""."""
        return next(iter(self._health.troubles(now)), "")

    def is_only_resolver_at_fault(self, now: Instant) -> bool:
        """Whether the resolver is the only reason why this peer is unhealthy."""
        return self._health.troubles(now).keys() - {Cause.REFERENCE_NAMES} == {Cause.RESOLVER}

    def own_votes(self, asked: Iterable[str], now: Instant) -> OwnVotes:
        """The votes to alert on without a majority; for `asked` see OwnVotes."""
        troubles = {one: why for one, why in self._health.troubles(now).items() if one not in _UNKNOWN_ALONE}
        unhealthy_reason = next(iter(troubles.values()), "")
        if self._health.trouble.is_stalled or Cause.PAUSE in troubles or self._health.is_catching_up(now):
            return OwnVotes(unhealthy_reason=unhealthy_reason)
        self._show_awaited(now)
        counted = (
            name
            for name in self._notable
            if (track := self._tracks[name]).opinion is Opinion.DOWN
            and not track.voided
            and (not troubles or track.explanations.isdisjoint(troubles))
        )
        own = self._proof.votes(self._settings, self._tracks, counted, asked, now.boot)
        for track in map(self._tracks.__getitem__, own.down):
            track.failed.follow_outage(track.service.interval_s, now.boot, is_down=True)
        graph = self._settings.graph
        related = (name for name in self._notable if name in graph.needs or name in graph.dependents)
        suspects = frozenset(name for name in related if self._is_suspect(name, own, now))
        lately = (self._tracks[name] for name in own.up if name in self._notable)
        return replace(
            own,
            warned=self._warned(now),
            failed_lately={track.service.name: track.latest_good() for track in lately if track.failed},
            suspects=suspects,
            unhealthy_reason=unhealthy_reason,
        )

    def _warned(self, now: Instant) -> dict[str, Vote]:
        """The votes for `OwnVotes.warned`."""
        tracks = (self._tracks[name] for name in self._notable)
        votes = {
            track.service.name: track.vote(now.boot)
            for track in tracks
            if track.opinion is Opinion.DEGRADED and not isinstance(track.service.target, PeerTarget)
            if now.boot - track.failing_since_boot >= interval_s(track.service.name, self._settings)
        }
        return {
            name: vote
            for name, vote in votes.items()
            if vote.opinion is Opinion.DEGRADED and not vote.suspect
        }

    def without_older_successes(self, own: OwnVotes, alerted_boot: Mapping[str, float]) -> OwnVotes:
        """A success from before another peer's alert shows no recovery, so the service is probed again."""
        older = [
            name
            for name, boot in alerted_boot.items()
            if (name in own.up or name in own.warned) and self._tracks[name].probed_boot < boot
        ]
        if not older:
            return own
        again = (*own.probe_again, *older[:UNPROVABLE_PROBES])
        warned = {name: own.warned[name] for name in own.warned.keys() - older}
        return replace(own, up=own.up.difference(older), warned=warned, probe_again=again)

    def _is_suspect(self, name: str, own: OwnVotes, now: Instant) -> bool:
        track = self._tracks[name]
        vote = track.vote(now.boot)
        is_unproven = vote.opinion is Opinion.DOWN and name not in own.down
        return track.is_awaited or vote.suspect or vote.kind is ResultKind.PENDING or is_unproven

    def report(
        self, state: State, now: Instant, boot_id: str, blocked: Mapping[str, str], revision: int = 0
    ) -> Report | None:
        """The difference between our votes and our row in `state`; None if no report is needed.

        Invariant: a report is derived from the row as it is applied, and never assumes that an earlier report
        has arrived. It names the row's sequence number, so it takes effect only on that row.

        `blocked` are the channels that this peer cannot reach, and `revision` is the one that it runs.
        An empty report is sent every REPORT_EVERY_S, so that the other peers notice when this one hangs.
        """
        row = state.row(self._settings.me)
        if row.boot_id != boot_id or self._health.is_catching_up(now):
            return None
        config_hash = self._settings.config_hash
        self._note_applied(row, config_hash, now)
        self._follow_ledger(state, now)
        votes = self._recompute_touched(now)

        is_reloaded = row.config_hash != config_hash
        keeps_votes = not is_reloaded or (may_keep_votes(state, row) and self._fit(self._redefined, now))
        default = self._desired_default(state, now, keeps_votes=keeps_votes)
        is_full = not keeps_votes or self._must_replace(row, default)
        self._compare(votes, {} if is_full else row.votes, default, state, now)
        required = self._required(default, is_full=is_full, is_reloaded=is_reloaded)
        changes = self._take_changes(now, required)
        if self._voted_session != row.session and not is_full and self._has_first_votes(row, changes, now):
            self._voted_session = row.session

        reason, trouble = self._reported_trouble(now)
        report = Report(
            seq=row.report_seq,
            full=is_full,
            config_hash=config_hash,
            at_wall=now.wall,
            default=default,
            votes=changes,
            unhealthy_reason=reason[:REASON_MAX],
            trouble=trouble,
            members_gen=state.members_gen,
            paths=dict(blocked),
            # Only a ledger with revisions has a command version that knows the field.
            revision=revision if revision and state.revisions else msgspec.UNSET,
        )
        return report if _changes_row(report, row) or self._is_due(now) else None

    def has_voted(self, session: int) -> bool:
        """Whether the ledger has had a vote of this session on every service, even an inconclusive one."""
        return 0 < session == self._voted_session

    def _has_first_votes(self, row: PeerRow, changes: Mapping[str, Vote | None], now: Instant) -> bool:
        """Whether `changes` only update votes that the row has, and no first vote is still to come."""
        is_probing = self._pending and now.boot - self._started_boot < FIRST_VOTES_WITHIN_S
        if is_probing or self._health.trouble.is_stalled or self._uncompared or not has_room(changes):
            return False
        return not any(
            row.votes[name].kind is ResultKind.PENDING
            if name in row.votes
            else row.default is Opinion.UNKNOWN
            for name in changes
        )

    def _note_applied(self, row: PeerRow, config_hash: str, now: Instant) -> None:
        """Record the time if the row shows that a report of ours has been applied since the last call."""
        mark = (row.session, row.report_seq)
        if mark == self._row_mark:
            return
        self._row_mark = mark
        self._reported_boot = now.boot
        if row.config_hash == config_hash:  # no report with an earlier hash can be applied any more
            self._redefined = {}

    def _follow_ledger(self, state: State, now: Instant) -> None:
        """Touch the services whose listed vote depends on what the other peers or the ledger have changed."""
        self._is_upgrading = state.gate < COMMAND_VERSION
        self._touch(self._others.follow(state, now))

    def _must_replace(self, row: PeerRow, default: Opinion) -> bool:
        """Whether a full report is needed: the first one, one with a new default, or one after a stall."""
        has_stale_votes = self._health.trouble.is_stalled and bool(row.votes)
        return row.report_seq == 0 or row.default is not default or has_stale_votes

    def _required(self, default: Opinion, *, is_full: bool, is_reloaded: bool) -> Collection[str]:
        """The services that the report must name, because the row would otherwise have a wrong vote."""
        if is_full:
            return self._exceptions if default is Opinion.UP else ()
        return self._redefined if is_reloaded else ()

    def _reported_trouble(self, now: Instant) -> tuple[str, PeerTrouble | msgspec.UnsetType]:
        """What our row should say about this peer's health, as a text and as a value."""
        if lasting := self._health.lasting_trouble(now):
            cause, reason = lasting
            return reason, PeerTrouble.UPLINK if cause in _OF_UPLINK else PeerTrouble.PROBING
        reason = self.foreign_data or self.slow_disk
        return reason, PeerTrouble.STORAGE if reason else msgspec.UNSET

    def _is_due(self, now: Instant) -> bool:
        """Whether to report even without a change: as a sign of life, or to go on comparing at once."""
        return now.boot - self._reported_boot >= _DUE_AFTER_S or bool(self._uncompared)

    def note_unanswered(self, name: str, waited_s: float) -> bool:
        """Record that a probe has been running for `waited_s`; True if the service is now suspect."""
        track = self._tracks.get(name)
        self.lookups.note_overdue(name)
        if track is not None:
            track.note_unanswered(waited_s)
            self._notable[name] = self._touched[name] = None
        return track is not None and track.is_failing_or_overdue

    def await_probes(self, names: Iterable[str], since_boot: float, suspect_boot: float) -> None:
        """Vote suspect from `suspect_boot` until a probe succeeds, or one begun after `since_boot` fails."""
        for name in filter(self.probes, names):
            self._tracks[name].await_probe(since_boot)
            heapq.heappush(self._awaited, (suspect_boot, name))

    def _show_awaited(self, now: Instant) -> None:
        while self._awaited and self._awaited[0][0] <= now.boot:
            name = heapq.heappop(self._awaited)[1]
            if track := self._tracks.get(name):
                track.show_awaited()
                self._notable[name] = self._touched[name] = None

    def others_suspect(self, state: State, now: Instant) -> tuple[str, ...]:
        """Services to probe now because a new vote of another peer contradicts our latest result.

        Each vote triggers one probe, at most SUSPECTS_PER_S per second, unless our own result comes first.
        """
        self._touch(self._others.follow(state, now))
        return tuple(self._others.suspects.due(now.boot)) if self._others.suspects else ()

    def changed_elsewhere(self) -> dict[str, bool]:
        """Services that only other peers probe, and that have begun to fail (True) or to recover since."""
        changes, self._others.elsewhere = self._others.elsewhere, {}
        return changes

    def unproven(self, now: Instant) -> tuple[str, ...]:
        """Services to probe now because they failed during an outage of our network or resolver."""
        if self._voided and not self.lookups.fault:
            self._prove(self._voided)
            self._voided = {}
        return tuple(self._unproven.due(now.boot)) if self._unproven else ()

    def _prove(self, names: Iterable[str]) -> None:
        for name in names:
            if name in self._tracks:
                self._unproven.put(name)

    def _touch(self, names: Iterable[str]) -> None:
        self._touched.update((name, None) for name in names if name in self._tracks)

    def _touch_due(self, now: Instant) -> None:
        """Touch the services whose vote changes with time."""
        self._show_awaited(now)
        while self._expiries and self._expiries[0][0] < now.boot:
            name = self._expiries[0][1]
            until_boot = self._tracks[name].fresh_until_boot
            if until_boot < now.boot:
                self._notable[name] = self._touched[name] = None
                until_boot = now.boot + STALE_AFTER_AT_LEAST_S
            heapq.heapreplace(self._expiries, (until_boot, name))
        while self._unchecked and not self._health.awaits_check(self._unchecked[0][0], now):
            self._touched[heapq.heappop(self._unchecked)[1]] = None

    def _recompute_touched(self, now: Instant) -> dict[str, Vote]:
        """Compute and return the votes that may have changed since the previous call."""
        self._touch_due(now)
        self._update_troubles(now)
        votes = {name: self._vote(self._tracks[name], now) for name in self._touched}
        self._touched = {}
        for name, vote in votes.items():
            self._index_vote(name, vote)
        return votes

    def _update_troubles(self, now: Instant) -> None:
        """Assess this peer's own health. A trouble that begins or ends can change any vote but a plain up."""
        for name in self._touched:
            self._others.compare(self._tracks[name])
        self._health.dissent = self._others.dissent
        troubles = self._health.troubles(now)
        if troubles.keys() != self._troubles.keys():
            self._doubt_failures()
        self._troubles = troubles

    def _doubt_failures(self) -> None:
        """This peer's own trouble has begun or ended, and may have caused the probes without an answer."""
        self._touched |= self._notable
        for failed in (self._tracks[name].failed for name in self._notable):
            if failed.recent and not failed.recent.is_answered:
                failed.forget()

    def _index_vote(self, name: str, vote: Vote) -> None:
        """Make the sets of pending, unchecked, exceptional and notable services agree with a new vote."""
        track = self._tracks[name]
        is_own = name not in self._settings.substitutions
        if is_own and vote.kind is ResultKind.PENDING:
            self._pending.add(name)
        else:
            self._pending.discard(name)
        if vote.suspect and vote.opinion is not track.opinion:
            heapq.heappush(self._unchecked, (track.failing_since_boot, name))
        if is_plainly_up(vote):
            self._exceptions.pop(name, None)
            if track.is_plain and not track.failed:
                self._notable.pop(name, None)
        elif is_own:
            self._exceptions[name] = None

    def _desired_default(self, state: State, now: Instant, *, keeps_votes: bool) -> Opinion:
        """The opinion on every service that our row does not list."""
        row = state.row(self._settings.me)
        is_in_force = state.config.hash in ("", self._settings.config_hash)
        is_in_force |= row.default is Opinion.UP and is_switching(state, self._settings.me, now)
        own = len(self._tracks) - len(self._settings.substitutions)
        if self._health.trouble.is_stalled or len(self._pending) * 2 > own or not is_in_force:
            return Opinion.UNKNOWN
        if row.default is Opinion.UP and keeps_votes:
            return Opinion.UP
        # A full row must fit one entry; until then everything not named is unknown, which is always safe.
        return Opinion.UP if self._fit(self._exceptions, now) else Opinion.UNKNOWN

    def _fit(self, names: Collection[str], now: Instant) -> bool:
        """Whether one report has room for the `_essential` votes on all these services."""
        return len(names) <= VOTES_MAX and len(votes_that_fit(self._essential(names, now))) == len(names)

    def _essential(self, names: Iterable[str], now: Instant) -> Iterator[tuple[str, Vote | None]]:
        """The exceptions among these services with their votes, and the others with None.

        That is true under either default. Explicit up votes can follow in the next report.
        """
        for name in names:
            if name in self._exceptions:
                yield name, self._readable(_with_meaning(self._vote(self._tracks[name], now)))
            else:
                yield name, None

    def _compare(
        self, votes: dict[str, Vote], listed: Mapping[str, Vote], default: Opinion, state: State, now: Instant
    ) -> None:
        """Compare what has changed on either side: `votes` are ours, and `listed` those of our row."""
        names = dict.fromkeys((*self._proposed, *votes, *changed(self._listed, listed)))
        if default is not self._default:
            names |= dict.fromkeys(self._tracks)
        configs_differ = self._has_other_config(state, now)
        if configs_differ is not self._configs_differ:
            self._configs_differ = configs_differ
            names |= dict.fromkeys(service.name for service in self._settings.pinned)
        self._listed = listed
        self._default = default
        names |= self._uncompared
        self._uncompared = dict.fromkeys(islice(names, COMPARISONS_MAX, None))
        for name in islice(names, COMPARISONS_MAX):
            desired = self._desired(name, now, votes.get(name))
            is_explicit = name in self._settings.substitutions or self._may_be_placed_otherwise(name)
            unlisted = Opinion.UNKNOWN if is_explicit else default
            self._unreported.compare(name, listed.get(name), desired, unlisted, state)

    def _has_other_config(self, state: State, now: Instant) -> bool:
        """Whether a peer runs another configuration. While both are switching, no new difference counts."""
        same = ("", self._settings.config_hash)
        differing = (peer for peer, row in state.peers.items() if row.config_hash not in same)
        is_settled = self._configs_differ or not is_switching(state, self._settings.me, now)
        return any(is_settled or not is_switching(state, peer, now) for peer in differing)

    def _may_be_placed_otherwise(self, name: str) -> bool:
        """Whether a peer with another configuration cannot know that our default covers the service."""
        return self._configs_differ and name in self._tracks and self._tracks[name].service.is_pinned

    def _take_changes(self, now: Instant, required: Collection[str]) -> dict[str, Vote | None]:
        """Take the votes of the next report, first those on the `required` services. None withdraws one."""
        if self._health.trouble.is_stalled:  # no results are arriving, so the good ones are stale too
            return {}
        queued = (name for name in self._unreported.take(now.boot) if name not in required)
        rest = ((name, self._desired(name, now)) for name in queued)
        changes = votes_that_fit(chain(self._essential(required, now), rest))
        self._proposed = tuple(changes)
        return changes

    def _desired(self, name: str, now: Instant, vote: Vote | None = None) -> Vote | None:
        """The vote that our row should list for a service, if any. Pass `vote` if it is already known."""
        desired = self._listed_vote(name, now, vote)
        return desired and self._readable(desired)

    def _readable(self, vote: Vote) -> Vote:
        """During an upgrade an older peer would drop the newer field, and its state would diverge."""
        return replace(vote, recent=msgspec.UNSET) if self._is_upgrading else vote

    def _listed_vote(self, name: str, now: Instant, vote: Vote | None) -> Vote | None:
        track = self._tracks.get(name)
        if track is None:
            return None
        if (absent := self._settings.substitutions.get(name)) is not None:
            vote = vote or self._vote(track, now)
            return _with_meaning(vote) if absent and vote.kind is not ResultKind.PENDING else None
        if self._default is Opinion.UP and name not in self._exceptions:
            if (
                track.saw_only_login
                or is_struggling(track.failed.recent)
                or self._others.is_in_trouble(name)
                or self._may_be_placed_otherwise(name)
            ):
                return _with_meaning(track.latest_good())
            answer = track.steady_answer() if name in self._compared else None
            return answer and _with_meaning(answer)
        if self._default is Opinion.UNKNOWN and name in self._pending:
            return None
        return _with_meaning(vote or self._vote(track, now))

    def _vote(self, track: Track, now: Instant) -> Vote:
        """The track's vote, unless this peer's own trouble can explain it. A success always counts."""
        vote = track.vote(now.boot)
        if track.voided:
            return _unknown(vote, f"unhealthy: {track.voided}")
        if track.is_awaited and not vote.suspect and vote.opinion is not Opinion.UNKNOWN:
            if vote.opinion is Opinion.UP:
                vote = replace(vote, text="", stored_meaning=msgspec.UNSET)
            vote = replace(vote, suspect=True)
        is_failure = vote.opinion in (Opinion.DOWN, Opinion.DEGRADED)
        if not (is_failure or vote.suspect):
            return vote
        causes = track.explanations
        if self._proof.is_rejected_by_service(track.service.name):
            causes -= NO_NETWORK
        if self.uplink.is_inside(track.service.name):
            causes -= {Cause.UPLINK}
        if reason := self._trouble_among(causes, track, vote):
            return _unknown(vote, f"unhealthy: {reason}") if is_failure else replace(vote, suspect=False)
        if is_failure and Cause.NETWORK in causes:
            return self._discount_network(vote, track, now)
        return vote

    def _trouble_among(self, causes: frozenset[Cause], track: Track, vote: Vote) -> str:
        """The first present trouble of this peer that is one of the possible `causes` of a vote, or ""."""
        if self._troubles and self._proof.is_proven(track.service.name) and vote.kind is not ResultKind.DNS:
            causes -= {Cause.REFERENCE_NAMES}
        return next((why for cause, why in self._troubles.items() if cause in causes), "")

    def _discount_network(self, vote: Vote, track: Track, now: Instant) -> Vote:
        """Hold back a failure that is older than our network's recovery, or awaits the check of it."""
        returned_boot = -math.inf if self.uplink.is_inside(track.service.name) else self.uplink.returned_boot
        if track.failure_began_boot < max(self._health.reached_boot, returned_boot):
            return _unknown(vote, f"not probed since this peer's network recovered: {vote.text}")
        if track.got_worse and self._health.awaits_check(track.failing_since_boot, now):
            return replace(vote, opinion=track.before, suspect=True)
        return vote


def _changes_row(report: Report, row: PeerRow) -> bool:
    """Whether the report says anything that the row does not."""
    return (
        report.full
        or bool(report.votes)
        or report.config_hash != row.config_hash
        or report.revision != row.revision
        or report.unhealthy_reason != row.unhealthy_reason
        or report.paths != row.paths
        # A membership change waits for every peer's confirmation, and blocks the next change.
        or report.members_gen != row.members_gen
    )


def _unknown(vote: Vote, why: str) -> Vote:
    vote = replace(vote, text=why[:EVIDENCE_TEXT_MAX], stored_meaning=msgspec.UNSET)
    return replace(vote, opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE, suspect=False)


def _is_unready_peer(service: Service, result: Result) -> bool:
    """True if a peer has answered that it is not ready, as while it starts or is drained."""
    has_answered = result.opinion is Opinion.UNKNOWN and "status" in result.facts
    return has_answered and isinstance(service.target, PeerTarget)


def _with_meaning(vote: Vote) -> Vote:
    """The vote as the row stores it. Without a meaning, its text would be read as that of an old record."""
    is_unset = vote.stored_meaning is msgspec.UNSET and vote.may_have_meaning
    return replace(vote, stored_meaning=None) if is_unset else vote
