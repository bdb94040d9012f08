"""Turns probe results into this peer's votes, and votes into reports for the log. Pure.

Reporting is level-triggered (docs/internals/probing.md): the peer compares its votes with its row in the
applied state and proposes the difference, so lost, late and repeated reports are harmless. The row holds
exceptions only: failing, suspect and unknown services, and explicit up votes for services that other peers
see failing. A peer whose configuration is not the one in force lists every vote and defaults to unknown,
because it cannot vote up for services that it does not know. Steady DNS answers are explicit up votes too.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Final

import msgspec
from msgspec.structs import replace

from watchtower.core.commands import Report
from watchtower.core.model import (
    ANSWER_PREFIX,
    EVIDENCE_TEXT_MAX,
    FINDINGS_SINCE,
    Instant,
    Opinion,
    PeerRow,
    Result,
    ResultKind,
    State,
    Vote,
)
from watchtower.core.settings import Service, Settings
from watchtower.core.status import OwnVotes, Recheck, Trouble
from watchtower.core.targets import PeerTarget
from watchtower.core.view import REPORT_EVERY_S
from watchtower.probes.health import Cause, Health, Reach, explanations
from watchtower.proxies import is_loopback

STALE_AFTER_INTERVALS: Final = 3
STALE_AFTER_AT_LEAST_S: Final = 30.0
_BADNESS: Final = {Opinion.UNKNOWN: 0, Opinion.UP: 0, Opinion.DEGRADED: 1, Opinion.DOWN: 2}

_ANSWERED: Final = (
    ResultKind.OK,
    ResultKind.CONDITION,
    ResultKind.STATUS,
    ResultKind.TLS,
    ResultKind.PROTOCOL,
)
"""Results that prove a response from the other side, good or bad."""
CONTROL_PROBES: Final = 3
"""How many services get an extra probe to check that the network works."""
VOIDED_RECHECKS: Final = 3
"""A failing service is probed again so often after a lost lookup, or its alert would wait for an interval."""

VOTES_MAX: Final = 200
VOTES_BYTES_MAX: Final = 48_000
"""Leaves a quarter of a log entry for the other fields."""
_VOTE_BYTES_MAX: Final = 6 * EVIDENCE_TEXT_MAX + 300
"""No vote is larger: JSON spends at most six bytes on a character, and the rest is names and numbers."""

_UNKNOWN_ALONE: Final = (Cause.NETWORK, Cause.REFERENCE_NAMES, Cause.DISSENT)
"""Without a quorum the other peers are no measure, so Proof judges the network instead."""

COMPARED_MAX: Final = 200
"""DNS services whose answers are reported. Each explicit vote costs time in every evaluation."""

REASON_MAX: Final = 200
"""The ledger keeps no more. A longer reason would differ from the row for ever."""

STALE_CHECK_EVERY_S: Final = 5.0
REFERENCE_WAIT_S: Final = 3.0
SUSPECTS_PER_S: Final = 50
DISSENT_AT_LEAST: Final = 3


# ---- One service


class _Streak:
    """The length and start of a sequence of consecutive results with some property."""

    def __init__(self) -> None:
        self.length = 0
        self.began_boot = 0.0
        self.began_wall = 0.0

    def take(self, result: Result, now_boot: float, *, continues: bool) -> None:
        """Extend the streak, or reset it."""
        if not continues:
            self.length = 0
            return
        self.length += 1
        if self.length == 1:
            self.began_boot, self.began_wall = now_boot, result.at_wall


class Track:
    """This peer's opinion of one service, unknown until it is first settled.

    A result that contradicts the opinion makes the vote suspect and requests a recheck. `confirm.failures`
    consecutive failures make the opinion worse, `recover.successes` consecutive successes make it better.
    Each step between up, degraded and down needs its own streak.
    """

    def __init__(self, service: Service, now_boot: float) -> None:
        self.service = service
        self.opinion = Opinion.UNKNOWN
        self.before = Opinion.UNKNOWN
        """The previous settled opinion."""
        self.failing_since_boot = 0.0
        """The start of the streak that settled the current opinion."""
        self._settled_wall = 0.0
        self._probed_boot = self.failure_began_boot = now_boot
        self.voided = ""
        """The fault of the resolver, from when it voids a probe until the opinion is confirmed again."""
        self.slow_lookup_boot = math.inf
        """The start of the first of the latest probes that would not have failed but for their lookups."""
        self._last: Result | None = None
        self._evidence: Result | None = None
        self._inconclusive = ""
        self._unanswered = ""
        self._good, self._not_down, self._bad, self._down = _Streak(), _Streak(), _Streak(), _Streak()
        self._same_findings = self._voided_count = 0

    @property
    def is_failing(self) -> bool:
        """Whether the latest probe failed, confirmed or not."""
        return self._bad.length > 0

    @property
    def is_failing_or_overdue(self) -> bool:
        """Whether the latest probe failed or the running one is overdue."""
        return self.is_failing or bool(self._unanswered)

    @property
    def is_settled(self) -> bool:
        """True once this peer has any opinion."""
        return self.opinion is not Opinion.UNKNOWN

    @property
    def is_plain(self) -> bool:
        """Whether the service is up and not suspect."""
        return self.opinion is Opinion.UP and not (self.is_failing or self._unanswered or self.voided)

    @property
    def explanations(self) -> frozenset[Cause]:
        """The kinds of own trouble that could have caused the failure that the vote shows."""
        seen = self._shown()
        if seen is None or seen.opinion is Opinion.UP:  # an overdue probe
            return frozenset(Cause)
        return explanations(seen, self.service)

    @property
    def down_since_boot(self) -> float:
        """The start of the current streak of down results; 0.0 if there is none."""
        return self._down.began_boot if self._down.length else 0.0

    @property
    def got_worse(self) -> bool:
        """True when the latest change of opinion was for the worse."""
        return _BADNESS[self.opinion] > _BADNESS[self.before]

    def is_stale(self, now_boot: float) -> bool:
        """Whether the latest conclusive result is too old to vote on."""
        max_age_s = STALE_AFTER_INTERVALS * self.service.interval_s + self.service.timeout_s
        return now_boot - self._probed_boot > max(max_age_s, STALE_AFTER_AT_LEAST_S)

    def take(self, result: Result, now_boot: float) -> float | None:
        """Record a result and return the delay of a recheck, if one is needed. Unknown changes no opinion."""
        self._unanswered = ""
        seen = result.opinion
        if seen is Opinion.UNKNOWN:
            self._inconclusive = result.text
            self._voided_count += bool(self.voided)
            is_repeated = self.voided and self.is_failing and self._voided_count <= VOIDED_RECHECKS
            return self.service.confirm.recheck_s if is_repeated else None
        self._voided_count = 0
        is_same = self._last is not None and self._last.finding == result.finding
        self._same_findings = self._same_findings + 1 if is_same else 1
        self._last, self._probed_boot, self._inconclusive = result, now_boot, ""
        if seen is not Opinion.UP:
            self.failure_began_boot = now_boot - result.duration_ms / 1000
        for streak, continues in (
            (self._good, seen is Opinion.UP),
            (self._not_down, seen is not Opinion.DOWN),
            (self._bad, seen is not Opinion.UP),
            (self._down, seen is Opinion.DOWN),
        ):
            streak.take(result, now_boot, continues=continues)
        self._settle(result)
        if _BADNESS[seen] >= _BADNESS[self.opinion]:  # a first success does not revive an old failure
            self.voided = ""
        if seen is self.opinion:
            return self.service.confirm.recheck_s if self._is_other_finding(result) else None
        is_worse = _BADNESS[seen] > _BADNESS[self.opinion]
        return self.service.confirm.recheck_s if is_worse else self.service.recover.recheck_s

    def note_unanswered(self, waited_s: float) -> None:
        """Make an up vote suspect if the running probe takes over twice as long as the previous one."""
        usual_s = self._last.duration_ms / 1000 if self._last else 0.0
        if self.opinion is Opinion.UP and not self.is_failing and waited_s > 2 * usual_s:
            self._unanswered = f"no answer yet after {waited_s:.1f} s"

    def _settle(self, result: Result) -> None:
        opinion, streak = self._supported()
        if opinion is not self.opinion:
            self.before, self.opinion = self.opinion, opinion
            self.failing_since_boot, self._settled_wall = streak.began_boot, streak.began_wall
            self._evidence = result
        elif result.opinion is opinion and self._is_other_finding(result):
            if self._same_findings >= self.service.confirm.failures:
                self._evidence = result
        elif result.opinion is opinion and (self._evidence is None or self._evidence.kind is not result.kind):
            self._evidence = result

    def _is_other_finding(self, result: Result) -> bool:
        """Another finding is notified, so it needs as many probes as a failure does."""
        return self._evidence is not None and self._evidence.finding != result.finding

    def _supported(self) -> tuple[Opinion, _Streak]:
        """The opinion that the streaks support, and the deciding streak."""
        failures, successes = self.service.confirm.failures, self.service.recover.successes
        if self._down.length >= failures:
            return Opinion.DOWN, self._down
        if self._good.length >= (successes if self.is_settled else 1):
            return Opinion.UP, self._good
        if self.opinion is Opinion.DOWN and self._not_down.length >= successes:
            return Opinion.DEGRADED, self._not_down
        if self.opinion in (Opinion.UP, Opinion.UNKNOWN) and self._bad.length >= failures:
            return Opinion.DEGRADED, self._bad
        return self.opinion, self._good

    def vote(self, now_boot: float) -> Vote:
        """The settled opinion with its evidence; suspect while the latest result contradicts it."""
        if self.is_stale(now_boot):
            reason = self._inconclusive or "none could be started"
            text = f"no probe for {now_boot - self._probed_boot:.0f} s: {reason}"
            return Vote(opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE, text=text[:EVIDENCE_TEXT_MAX])
        last = self._last
        is_worse = last is not None and _BADNESS[last.opinion] > _BADNESS[self.opinion]
        is_better = last is not None and _BADNESS[last.opinion] < _BADNESS[self.opinion]
        seen = self._shown()
        if seen is None:
            # Pending votes are not reported, but a known reason should be.
            kind = ResultKind.INCONCLUSIVE if self._inconclusive else ResultKind.PENDING
            return Vote(opinion=Opinion.UNKNOWN, kind=kind, text=self._inconclusive)
        return Vote(
            opinion=self.opinion,
            kind=seen.kind,
            text=self._unanswered or seen.text,
            latency_ms=round(seen.duration_ms, 1),
            since_wall=self._bad.began_wall if is_worse else self._settled_wall,
            suspect=is_worse or is_better or bool(self._unanswered),
            finding=seen.finding if seen.finding and _BADNESS[self.opinion] else msgspec.UNSET,
        )

    def _shown(self) -> Result | None:
        last = self._last
        return last if last and _BADNESS[last.opinion] > _BADNESS[self.opinion] else self._evidence

    def steady_answer(self) -> Vote | None:
        """An explicit up vote with the DNS answer that the latest probes have all seen, if there is one."""
        answer = self._last.facts.get("steady_answer") if self._last else None
        return replace(self.latest_good(), text=f"{ANSWER_PREFIX}{answer}") if answer else None

    def latest_good(self) -> Vote:
        """An explicit up vote with the latest result as evidence."""
        seen = self._last
        text, latency_ms = (seen.text, round(seen.duration_ms, 1)) if seen else ("", 0.0)
        return Vote(opinion=Opinion.UP, text=text, latency_ms=latency_ms, since_wall=self._settled_wall)


# ---- All services


class Vantage:
    """This peer's votes on all services that it probes."""

    def __init__(self, settings: Settings, now: Instant) -> None:
        self._health = Health(now)
        self._tracks: dict[str, Track] = {}
        # Services that may not be simply up, in order of failure. Reports only iterate over these.
        self._notable: dict[str, None] = {}
        self._stale_check_boot = now.boot
        self._row_mark: tuple[int, int] = (0, 0)
        self._reported_boot = 0.0
        self._known_suspects: set[tuple[str, str, bool]] = set()
        self._others_votes: dict[str, dict[str, Vote]] = {}
        self._probed_boot: list[float] = []
        # Services that failed while no reference target was reachable.
        self._unproven: dict[str, None] = {}
        # Services whose probes the resolver has voided.
        self._voided: dict[str, None] = {}
        self._proof = Proof()
        self.foreign_data = self.slow_disk = ""
        """Reported like a reason for being unhealthy, but no result is voided."""
        self.note_loop_lag = self._health.note_loop_lag
        self.lookups = self._health.lookups
        self.reload(settings, now)

    def reload(self, settings: Settings, now: Instant) -> None:
        """Apply new settings. Unchanged services keep their opinions."""
        self._settings = settings
        self._has_reference = bool(settings.cluster.reference) or len(settings.cluster.peers) > 1
        if not self._has_reference:
            self._health.forget_reference()
        self.lookups.reload(settings)
        old = self._tracks
        self._tracks = {
            service.name: old[service.name]
            if service.name in old and old[service.name].service == service
            else Track(service, now.boot)
            for service in settings.probed_by(settings.me)
        }
        self._notable = {name: None for name, track in self._tracks.items() if not track.is_plain}
        self._others_votes = {}
        compared = (
            name for name, one in self._tracks.items() if getattr(one.service.target, "compare", False)
        )
        self._compared = sorted(compared)[:COMPARED_MAX] if len(settings.cluster.peers) > 1 else []

    def take(self, result: Result, now: Instant) -> Recheck | None:
        """Record a result and return the recheck that it calls for, if any."""
        track = self._tracks.get(result.service)
        if track is None:
            return None
        pause_s = self._settings.probe.after_boot_s - now.boot
        if pause_s > 0 and not track.is_settled and result.opinion in (Opinion.DOWN, Opinion.DEGRADED):
            # The machine has just booted, and services on or near it may still be starting.
            text = f"not up yet, {now.boot:.0f} s after this machine has booted: {result.text}"
            early = replace(result, opinion=Opinion.UNKNOWN, text=text[:EVIDENCE_TEXT_MAX])
            track.take(early, now.boot)
            return Recheck(service=result.service, in_s=pause_s)
        if track.opinion is Opinion.DOWN and _is_unready_peer(track.service, result):
            # It is alive again. A vote that stood until it is ready would then be held against it.
            track = self._tracks[result.service] = Track(track.service, now.boot)
        result, is_open = self._judge_lookup(result, track, now)
        in_s = track.take(result, now.boot)
        in_s = track.service.confirm.recheck_s if is_open else in_s
        self._proof.take(result, track, now.boot)
        if not track.is_plain:
            self._notable[result.service] = None
        return None if in_s is None else Recheck(service=result.service, in_s=in_s)

    def _judge_lookup(self, result: Result, track: Track, now: Instant) -> tuple[Result, bool]:
        """The result that counts, and whether to probe again because the resolver has yet to be checked."""
        self.lookups.take(result)
        other, began_boot = result.without_lookup, now.boot - result.duration_ms / 1000
        if other is None:
            track.slow_lookup_boot = math.inf
            return result, False
        if self.lookups.was_faulty_since(began_boot):
            track.slow_lookup_boot = math.inf
            if other.opinion is Opinion.UNKNOWN:
                track.voided = self.lookups.fault or "its resolver was slow"
                self._voided[result.service] = None
            return other, False
        track.slow_lookup_boot = min(track.slow_lookup_boot, began_boot)
        if self.lookups.has_worked_since(track.slow_lookup_boot):
            return result, False
        return replace(result, opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE), True

    def may_report(self, service: str) -> bool:
        """False if the service is up and that is already reported."""
        return service in self._notable

    def note_reference(self, reach: Reach, began_boot: float, targets: str) -> None:
        """Record the outcome of a reference check that began at `began_boot`."""
        before_boot = self._health.reached_boot
        self._health.note_reference(reach, began_boot, targets)
        if self._health.reached_boot != before_boot:
            self._unproven = dict.fromkeys(self.failing())
        if reach is Reach.REACHED and self._settings.cluster.reference:
            self._proof.note_answer(began_boot)

    def note_trouble(self, trouble: Trouble) -> None:
        """Record the health of the scheduler or the workers."""
        self._health.trouble = trouble

    def note_foreign_data(self, finding: str) -> None:
        """Report that this peer runs on another peer's volume, or "". It voids no result."""
        self.foreign_data = finding

    def failing(self) -> tuple[str, ...]:
        """Services whose latest probe failed or is overdue."""
        return tuple(name for name in self._notable if self._tracks[name].is_failing_or_overdue)

    def unhealthy_reason(self, now: Instant) -> str:
        """Why this peer is unhealthy, or ""."""
        return self._health.reason(now)

    def is_only_resolver_at_fault(self, now: Instant) -> bool:
        """Whether this peer is unhealthy for no other reason."""
        return self._health.troubles(now).keys() - {Cause.REFERENCE_NAMES} == {Cause.RESOLVER}

    def own_votes(self, asked: Iterable[str], now: Instant) -> OwnVotes:
        """The votes to alert on without a quorum; for `asked` see OwnVotes."""
        troubles = {one: why for one, why in self._health.troubles(now).items() if one not in _UNKNOWN_ALONE}
        unhealthy_reason = next(iter(troubles.values()), "")
        if self._health.trouble.is_stalled or Cause.PAUSE in troubles:
            return OwnVotes(unhealthy_reason=unhealthy_reason)
        self._note_stale(now)
        counted = (
            name
            for name in self._notable
            if not self._tracks[name].voided and self._tracks[name].explanations.isdisjoint(troubles)
        )
        own = self._proof.votes(self._tracks, counted, asked, now.boot)
        return replace(own, unhealthy_reason=unhealthy_reason)

    def report(
        self, state: State, now: Instant, boot_id: str, blocked: Mapping[str, str], revision: int = 0
    ) -> Report | None:
        """The difference between our votes and our row in `state`; None if no report is needed.

        `blocked` are the channels that this peer cannot reach, and `revision` is the one that it runs.
        An empty report is sent every REPORT_EVERY_S, so that the other peers notice when this one hangs.
        """
        row, config_hash = state.row(self._settings.me), self._settings.reported_hash(state.gate)
        if row.boot_id != boot_id:
            return None
        if (row.session, row.report_seq) != self._row_mark:  # our previous report was applied
            self._row_mark, self._reported_boot = (row.session, row.report_seq), now.boot
        self._health.dissent = self._dissent(state)
        default, votes = self._desired_row(state, row, now)
        if state.gate < FINDINGS_SINCE:
            votes = {name: replace(vote, finding=msgspec.UNSET) for name, vote in votes.items()}
        unhealthy = (self._health.lasting_reason(now) or self.foreign_data or self.slow_disk)[:REASON_MAX]
        is_full = row.report_seq == 0 or row.config_hash != config_hash or row.default is not default
        changes = _truncate(votes if is_full else _difference(row.votes, votes))
        # A membership change waits for every peer's confirmation, and blocks the next change.
        is_due = now.boot - self._reported_boot >= REPORT_EVERY_S or row.members_gen != state.members_gen
        # Only a ledger with revisions has a command version that knows the field.
        number = revision if revision and state.revisions else msgspec.UNSET
        is_due |= number != row.revision
        if not (is_full or changes or unhealthy != row.unhealthy_reason or blocked != row.paths or is_due):
            return None
        return Report(
            seq=row.report_seq,
            full=is_full,
            config_hash=config_hash,
            at_wall=now.wall,
            default=default,
            votes=changes,
            unhealthy_reason=unhealthy,
            members_gen=state.members_gen,
            paths=dict(blocked),
            revision=number,
        )

    def note_unanswered(self, name: str, waited_s: float) -> bool:
        """Record that a probe has been running for `waited_s`; True if the service is now suspect."""
        track = self._tracks.get(name)
        self.lookups.note_overdue(name)
        if track is not None:
            track.note_unanswered(waited_s)
            self._notable[name] = None
        return track is not None and track.is_failing_or_overdue

    def others_suspect(self, state: State, now: Instant) -> tuple[str, ...]:
        """Services to probe now because a new vote of another peer contradicts our latest result.

        Each vote triggers one probe, at most SUSPECTS_PER_S per second. The rest wait for their regular
        probe.
        """
        votes_of = {peer: row.votes for peer, row in state.peers.items() if peer != self._settings.me}
        if _are_same(votes_of, self._others_votes):
            return ()
        self._others_votes = votes_of
        suspects = {
            (service, peer, _sees_trouble(vote))
            for peer, votes in votes_of.items()
            for service, vote in votes.items()
            if service in self._tracks and _is_trouble(vote)
        }
        fresh = {(service, sees_trouble) for service, _, sees_trouble in suspects - self._known_suspects}
        self._known_suspects = suspects
        contrary = sorted(
            {name for name, sees_trouble in fresh if self._tracks[name].is_failing is not sees_trouble}
        )
        return self._rate_limited(contrary, now)

    def unproven(self, now: Instant) -> tuple[str, ...]:
        """Services to probe now because they failed during an outage of our network or resolver."""
        if self._voided and not self.lookups.fault:
            self._unproven, self._voided = self._unproven | self._voided, {}
        if not self._unproven:
            return ()
        names = self._rate_limited([*self._unproven], now)
        for name in names:
            del self._unproven[name]
        return names

    def _rate_limited(self, names: list[str], now: Instant) -> tuple[str, ...]:
        self._probed_boot = [boot for boot in self._probed_boot if now.boot - boot < 1.0]
        allowed = names[: max(0, SUSPECTS_PER_S - len(self._probed_boot))]
        self._probed_boot += [now.boot] * len(allowed)
        return tuple(allowed)

    def _desired_row(self, state: State, row: PeerRow, now: Instant) -> tuple[Opinion, dict[str, Vote]]:
        """What our row should be: the default, and every vote that differs from it."""
        if self._health.trouble.is_stalled:  # no results are arriving, so the good ones are stale too
            return Opinion.UNKNOWN, {}
        exceptions = self._exceptions(now)
        # A full row must fit one entry; until then everything not named is unknown, which is always safe.
        config_hash = self._settings.reported_hash(state.gate)
        is_up_already = row.default is Opinion.UP and row.config_hash == config_hash
        pending = sum(vote.kind is ResultKind.PENDING for vote in exceptions.values())
        is_in_force = state.config.hash in ("", config_hash)
        fits = is_up_already or _fits_one_report(exceptions)
        if pending * 2 > len(self._tracks) or not fits or not is_in_force:
            votes = {name: self._vote(track, now) for name, track in self._tracks.items()}
            return Opinion.UNKNOWN, {
                n: vote for n, vote in votes.items() if vote.kind is not ResultKind.PENDING
            }
        for name in self._in_trouble(state):
            if name in self._tracks and name not in exceptions:
                exceptions[name] = self._tracks[name].latest_good()
        for name in self._compared:
            if name not in exceptions and (answer := self._tracks[name].steady_answer()):
                exceptions[name] = answer
        return Opinion.UP, exceptions

    def _exceptions(self, now: Instant) -> dict[str, Vote]:
        """Every vote that is more than a plain up."""
        self._note_stale(now)
        exceptions = {}
        for name in tuple(self._notable):
            track = self._tracks[name]
            vote = self._vote(track, now)
            if vote.opinion is not Opinion.UP or vote.suspect:
                exceptions[name] = vote
            elif track.is_plain:
                del self._notable[name]
        return exceptions

    def _note_stale(self, now: Instant) -> None:
        """Periodically add services with stale results to the exceptions."""
        if now.boot - self._stale_check_boot >= STALE_CHECK_EVERY_S:
            self._stale_check_boot = now.boot
            self._notable.update(
                (name, None) for name, track in self._tracks.items() if track.is_stale(now.boot)
            )

    def _vote(self, track: Track, now: Instant) -> Vote:
        """The track's vote, unless this peer's own trouble can explain it. A success always counts."""
        vote = track.vote(now.boot)
        if track.voided:
            return _unknown(vote, f"unhealthy: {track.voided}")
        is_failure = vote.opinion in (Opinion.DOWN, Opinion.DEGRADED)
        causes = track.explanations if is_failure or vote.suspect else frozenset()
        if self._proof.is_proven(track.service.name) and vote.kind is not ResultKind.DNS:
            causes -= {Cause.REFERENCE_NAMES}
        if reason := next((why for one, why in self._health.troubles(now).items() if one in causes), ""):
            return _unknown(vote, f"unhealthy: {reason}") if is_failure else replace(vote, suspect=False)
        if not is_failure or Cause.NETWORK not in causes:
            return vote
        if track.failure_began_boot < self._health.reached_boot:
            return _unknown(vote, f"not probed since this peer reaches others again: {vote.text}")
        if track.got_worse and self._is_unchecked(track.failing_since_boot, now):
            return replace(vote, opinion=track.before, suspect=True)
        return vote

    def _is_unchecked(self, since_boot: float, now: Instant) -> bool:
        """Whether the reference check that follows a first failure is still pending."""
        is_waiting = self._has_reference and now.boot - since_boot < REFERENCE_WAIT_S
        return is_waiting and not self._health.was_checked_since(since_boot)

    def _in_trouble(self, state: State) -> set[str]:
        """Services that other peers see failing or that have an open incident."""
        names = {incident.service for incident in state.incidents.values() if incident.is_open}
        for peer, row in state.peers.items():
            if peer != self._settings.me:
                names.update(name for name, vote in row.votes.items() if _is_trouble(vote))
        return names

    def _dissent(self, state: State) -> str:
        """A reason if this peer sees most of its services down while most other peers see them up."""
        others = {
            peer: row
            for peer, row in state.peers.items()
            if peer != self._settings.me
            and row.boot_id
            and not row.leaving_until_wall
            and row.config_hash == self._settings.reported_hash(state.gate)
        }
        half = max(DISSENT_AT_LEAST, len(self._tracks) / 2)
        down = [name for name in self._notable if self._tracks[name].opinion is Opinion.DOWN]
        if not others or len(down) < half:
            return ""
        alone = []
        for name in down:
            # Count only peers that probe the service: a witness never sees anything fail.
            rows = [others[peer] for peer in self._tracks[name].service.voters if peer in others]
            if 2 * sum(_is_plainly_up(row.vote(name)) for row in rows) > len(rows):
                alone.append(name)
        if len(alone) < half:
            return ""
        return f"it alone sees {len(alone)} of {len(self._tracks)} services down"


def _unknown(vote: Vote, why: str) -> Vote:
    text = why[:EVIDENCE_TEXT_MAX]
    return replace(vote, opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE, text=text, suspect=False)


def _are_same(votes_of: dict[str, dict[str, Vote]], before: dict[str, dict[str, Vote]]) -> bool:
    """Compare by identity: this runs for every log entry, and most are not reports."""
    return votes_of.keys() == before.keys() and all(votes is before[p] for p, votes in votes_of.items())


def _is_plainly_up(vote: Vote) -> bool:
    """Up and not suspect: a peer that is still confirming a failure does not contradict us."""
    return vote.opinion is Opinion.UP and not vote.suspect


def _is_trouble(vote: Vote) -> bool:
    return vote.suspect or vote.opinion in (Opinion.DOWN, Opinion.DEGRADED)


def _sees_trouble(vote: Vote) -> bool:
    """Whether the peer's latest probe failed.

    A suspect degraded vote is read as improving. If it is getting worse, the cost is one extra probe.
    """
    return vote.suspect is not (vote.opinion in (Opinion.DOWN, Opinion.DEGRADED))


# ---- Size of a report


def _fits_one_report(votes: Mapping[str, Vote]) -> bool:
    """True when one report can carry all of `votes`."""
    if len(votes) * _VOTE_BYTES_MAX <= VOTES_BYTES_MAX:
        return True
    return (
        len(votes) <= VOTES_MAX and sum(_size(name, vote) for name, vote in votes.items()) <= VOTES_BYTES_MAX
    )


def _truncate(changes: Mapping[str, Vote | None]) -> dict[str, Vote | None]:
    """The leading `changes` that fit into one report. The next report picks up the rest."""
    taken: dict[str, Vote | None] = {}
    left = VOTES_BYTES_MAX
    for name, vote in changes.items():
        left -= _size(name, vote)
        if left < 0 or len(taken) == VOTES_MAX:
            break
        taken[name] = vote
    return taken


def _is_unready_peer(service: Service, result: Result) -> bool:
    """True if a peer has answered that it is not ready, as while it starts or is drained."""
    has_answered = result.opinion is Opinion.UNKNOWN and "status" in result.facts
    return has_answered and isinstance(service.target, PeerTarget)


def _difference(old: Mapping[str, Vote], new: Mapping[str, Vote]) -> dict[str, Vote | None]:
    """The changes from `old` to `new`; None withdraws a vote. Latency and text are not compared."""
    changes: dict[str, Vote | None] = {
        name: vote for name, vote in new.items() if name not in old or _essence(old[name]) != _essence(vote)
    }
    changes.update((name, None) for name in old if name not in new)
    return changes


def _essence(vote: Vote) -> tuple[Opinion, ResultKind, bool, str]:
    """The part of a vote whose change is worth an entry in the log."""
    answer = vote.text if vote.text.startswith(ANSWER_PREFIX) else ""
    return vote.opinion, vote.kind, vote.suspect, vote.finding or answer


def _size(name: str, vote: Vote | None) -> int:
    return len(name) + 8 + len(msgspec.json.encode(vote))


# ---- Votes without a quorum


class Proof:
    """Decides which failures this peer may alert on while no other peer can confirm them.

    A failure may be caused by this peer's own network. It counts once something else has responded during it:
    a configured reference target, or any service except the other peers. If nothing responds, the peer
    reports that it is cut off. A response from this machine's loopback proves only failures there.
    """

    def __init__(self) -> None:
        self._answered_boot = self._local_answer_boot = -math.inf
        self._local: set[str] = set()
        self._proven: dict[str, float] = {}

    def note_answer(self, boot: float) -> None:
        """Record that the network worked at `boot`."""
        self._answered_boot = max(boot, self._answered_boot)

    def is_proven(self, service: str) -> bool:
        """Whether something else has responded while `service` was failing."""
        return service in self._proven

    def take(self, result: Result, track: Track, now_boot: float) -> None:
        """Record a result that `track` has already taken."""
        target = track.service.target
        host, _ = target.endpoint() or ("", 0)
        is_near = is_loopback(str(result.facts.get("ip") or host))
        is_local = is_near and not target.is_proxied()
        (self._local.add if is_local else self._local.discard)(result.service)
        if result.kind in _ANSWERED and target.proves_network:
            # The error page of a proxy on this machine may be its own.
            if is_local or (is_near and result.opinion is Opinion.DOWN):
                self._local_answer_boot = now_boot
            else:
                self.note_answer(now_boot)
        since_boot = track.down_since_boot
        if not since_boot:
            self._proven.pop(result.service, None)
        elif self._answered_boot >= since_boot or (is_local and self._local_answer_boot >= since_boot):
            # Still failing after something else has responded.
            self._proven[result.service] = since_boot

    def votes(
        self, tracks: Mapping[str, Track], notable: Iterable[str], asked: Iterable[str], now_boot: float
    ) -> OwnVotes:
        """The votes to alert on. `notable` are the services not simply up; for `asked` see OwnVotes."""
        up = frozenset(name for name in asked if name in tracks and tracks[name].is_plain)
        down = {
            name: vote
            for name in notable
            if not isinstance(tracks[name].service.target, PeerTarget)
            and (vote := tracks[name].vote(now_boot)).opinion is Opinion.DOWN
            and not vote.suspect
        }
        proven = {name: vote for name, vote in down.items() if name in self._proven}
        if len(proven) == len(down):
            return OwnVotes(down=down, up=up)
        unproven = [name for name in down if name not in proven]
        useless = self._local if self._local.isdisjoint(unproven) else set()
        watched = {
            name: one
            for name, one in tracks.items()
            if name not in useless and not isinstance(one.service.target, PeerTarget)
        }
        if not (useless & proven.keys()) and all(track.is_failing for track in watched.values()):
            return OwnVotes(
                down=down, up=up, is_cut_off=True, probe_again=tuple(islice(down, CONTROL_PROBES))
            )
        controls = (
            name for name, track in watched.items() if track.is_plain and track.service.target.proves_network
        )
        return OwnVotes(down=proven, up=up, probe_again=(*islice(controls, CONTROL_PROBES), *unproven))
