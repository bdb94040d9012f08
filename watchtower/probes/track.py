"""Turns the results of one service into this peer's opinion of it. Pure."""

from __future__ import annotations

import math
from typing import Final

import msgspec
from msgspec.structs import replace

from watchtower.core.meanings import VoteMeaning
from watchtower.core.model import EVIDENCE_TEXT_MAX, Opinion, Result, ResultKind, Vote
from watchtower.core.probing.health import notified_finding
from watchtower.core.probing.local_problems import Cause
from watchtower.core.rules.reachability import may_be_unreachable
from watchtower.core.settings import UNANSWERED_AFTER_S, Service
from watchtower.probes.evaluation import LOGIN_FACT
from watchtower.probes.failed_probes import FailedProbes
from watchtower.probes.health import explanations

STALE_AFTER_INTERVALS: Final = 3
STALE_AFTER_AT_LEAST_S: Final = 30.0
BADNESS: Final = {Opinion.UNKNOWN: 0, Opinion.UP: 0, Opinion.DEGRADED: 1, Opinion.DOWN: 2}
VOIDED_RECHECKS: Final = 3
"""How many times a failing service is rechecked after a lost lookup. Without these rechecks, its alert
would be delayed by an interval."""
_TIMING_ERROR_S: Final = 0.1
"""The start of a probe is computed from its duration, which another process has measured."""
_FAILED_BACK: Final = VoteMeaning(has_failed_back=True)


class _Streak:
    """The length and start of a sequence of consecutive results with some property."""

    __slots__ = ("began_boot", "began_wall", "length")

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
        self.probed_boot = self.failure_began_boot = now_boot
        self.voided = ""
        """The resolver fault that invalidated a probe. It is cleared when the opinion is confirmed again."""
        self.slow_lookup_boot = math.inf
        """The start of the current streak of probes that failed only because of their lookups."""
        self.absent_boot = math.inf
        """While probes succeed by reaching nothing: since when the network must have worked for the next."""
        self._last: Result | None = None
        self._evidence: Result | None = None
        self._inconclusive = ""
        self._is_at_login = False
        self._unanswered = ""
        self._awaited_boot = math.inf
        """A held alert waits for a success, or for a failed probe that has begun at this time or later."""
        self.is_awaited = False
        """Whether that wait shows in the vote."""
        self._good, self._not_down, self._bad, self._down = _Streak(), _Streak(), _Streak(), _Streak()
        self._same_findings = self._voided_count = 0
        self._is_steady = False
        self.failed = FailedProbes()
        self._down_vote: Vote | None = None
        """The down vote is cached until the next result: without a majority it is read every second."""

    @property
    def is_failing(self) -> bool:
        """Whether the latest probe failed, confirmed or not."""
        return self._bad.length > 0

    @property
    def is_failing_or_overdue(self) -> bool:
        """Whether the latest probe failed or the running one is overdue."""
        return self.is_failing or bool(self._unanswered)

    @property
    def is_inconclusive(self) -> bool:
        """Whether the latest probe could not judge the service."""
        return bool(self._inconclusive)

    @property
    def is_settled(self) -> bool:
        """True once this peer has any opinion."""
        return self.opinion is not Opinion.UNKNOWN

    @property
    def is_plain(self) -> bool:
        """Whether the service is up and not suspect."""
        is_suspect = self.is_failing or self._unanswered or self.is_awaited
        return self.opinion is Opinion.UP and not (is_suspect or self.voided)

    @property
    def saw_only_login(self) -> bool:
        """Whether the latest probe has succeeded, but at another host's login."""
        return self._last is not None and LOGIN_FACT in self._last.facts

    @property
    def explanations(self) -> frozenset[Cause]:
        """The kinds of local problems that could have caused the failure that the vote shows."""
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
        return BADNESS[self.opinion] > BADNESS[self.before]

    @property
    def fresh_until_boot(self) -> float:
        """When the latest conclusive result becomes too old to vote on."""
        max_age_s = STALE_AFTER_INTERVALS * self.service.interval_s + self.service.timeout_s
        return self.probed_boot + max(max_age_s, STALE_AFTER_AT_LEAST_S)

    def take(self, result: Result, now_boot: float) -> float | None:
        """Record a result and return the delay of a recheck, if one is needed. Unknown changes no opinion."""
        recheck_s = self._take(result, now_boot)
        if self._awaited_boot == math.inf:
            return recheck_s
        took_s = result.duration_ms / 1000
        if result.opinion is Opinion.UNKNOWN and took_s >= UNANSWERED_AFTER_S:
            # The service may hang, although this probe cannot prove it.
            if now_boot - self._awaited_boot < 2 * self.service.timeout_s:
                return self.service.confirm.recheck_s
        elif BADNESS[result.opinion] and now_boot - took_s < self._awaited_boot - _TIMING_ERROR_S:
            return max(0.0, self._awaited_boot - now_boot) if recheck_s is None else recheck_s
        elif self._has_unconfirmed_condition(result):
            # Without a standing warning the vote would be suspect now, and the held alert would name this.
            return recheck_s
        self._awaited_boot, self.is_awaited = math.inf, False
        return recheck_s

    def _has_unconfirmed_condition(self, result: Result) -> bool:
        """Whether a condition fails that the degraded vote does not have yet."""
        old = self._evidence
        if old is None or not old.opinion is result.opinion is Opinion.DEGRADED:
            return False
        return not set(result.conditions) <= set(old.conditions)

    def await_probe(self, since_boot: float) -> None:
        """Have the service probed again after each failed probe that has begun before `since_boot`."""
        self._awaited_boot = since_boot

    def show_awaited(self) -> None:
        """Make the vote suspect if the awaited probe has still not ended."""
        self.is_awaited = self._awaited_boot != math.inf

    def _take(self, result: Result, now_boot: float) -> float | None:
        self._unanswered, self._down_vote = "", None
        seen = result.opinion
        if seen is Opinion.UNKNOWN:
            self._inconclusive = result.text
            self._is_at_login = LOGIN_FACT in result.facts
            self._voided_count += bool(self.voided)
            is_repeated = self.voided and self.is_failing and self._voided_count <= VOIDED_RECHECKS
            return self.service.confirm.recheck_s if is_repeated else None
        self._voided_count = 0
        self.failed.take(result, self.service.interval_s, now_boot)
        if seen is self.opinion and self._is_steady and not result.finding and result.kind is ResultKind.OK:
            # This is by far the most common case: the service stays up, and no streak needs to grow.
            self._last, self.probed_boot, self._inconclusive, self.voided = result, now_boot, "", ""
            return None
        last = self._last
        is_same = last is not None and (last.finding, last.conditions) == (result.finding, result.conditions)
        self._same_findings = self._same_findings + 1 if is_same else 1
        self._last, self.probed_boot, self._inconclusive = result, now_boot, ""
        is_up, is_down = seen is Opinion.UP, seen is Opinion.DOWN
        if not is_up:
            self.failure_began_boot = now_boot - result.duration_ms / 1000
        self._good.take(result, now_boot, continues=is_up)
        self._not_down.take(result, now_boot, continues=not is_down)
        self._bad.take(result, now_boot, continues=not is_up)
        self._down.take(result, now_boot, continues=is_down)
        self._settle(result)
        is_usual = is_up and result.kind is ResultKind.OK and not result.finding
        self._is_steady = is_usual and seen is self.opinion and not self._is_other_finding(result)
        if BADNESS[seen] >= BADNESS[self.opinion]:  # a first success does not revive an old failure
            self.voided = ""
        if seen is self.opinion:
            return self.service.confirm.recheck_s if self._is_other_finding(result) else None
        is_worse = BADNESS[seen] > BADNESS[self.opinion]
        return self.service.confirm.recheck_s if is_worse else self.service.recover.recheck_s

    def note_unanswered(self, waited_s: float) -> None:
        """Make an up or degraded vote suspect if the running probe takes over twice as long as the last."""
        if may_be_unreachable(self.service):
            return
        usual_s = self._last.duration_ms / 1000 if self._last else 0.0
        is_warning = self._last is not None and self._last.opinion is self.opinion is Opinion.DEGRADED
        is_up = self.opinion is Opinion.UP and not self.is_failing
        if (is_up or is_warning) and waited_s > 2 * usual_s:
            self._unanswered = f"no answer yet after {waited_s:.1f} s"

    def _settle(self, result: Result) -> None:
        opinion, streak = self._supported()
        if opinion is not self.opinion:
            self.before, self.opinion = self.opinion, opinion
            self.failed.is_in_outage &= self.before is not Opinion.DOWN  # the ledger may never learn of it
            self.failing_since_boot, self._settled_wall = streak.began_boot, streak.began_wall
            self._evidence = result
        elif result.opinion is opinion and self._is_other_finding(result):
            if self._same_findings >= self.service.confirm.failures:
                self._evidence = result
        elif result.opinion is opinion and self._is_other_failure(result):
            self._evidence = result

    def _is_other_failure(self, result: Result) -> bool:
        """Whether the evidence no longer describes the result."""
        old = self._evidence
        return old is None or (old.kind, old.finding) != (result.kind, result.finding)

    def _is_other_finding(self, result: Result) -> bool:
        """Whether the finding or the failing conditions differ. A change is notified once confirmed."""
        old = self._evidence
        if old is None:
            return False
        has_other_conditions = old.opinion is result.opinion and old.conditions != result.conditions
        return has_other_conditions or notified_finding(old.finding) != notified_finding(result.finding)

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
        if now_boot > self.fresh_until_boot:
            reason = self._inconclusive or "none could be started"
            text = f"no probe for {now_boot - self.probed_boot:.0f} s: {reason}"
            return Vote(opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE, text=text[:EVIDENCE_TEXT_MAX])
        if self._down_vote is None and self.opinion is Opinion.DOWN:
            self._down_vote = self._fresh_vote()
        return self._down_vote or self._fresh_vote()

    def _fresh_vote(self) -> Vote:
        last = self._last
        is_worse = last is not None and BADNESS[last.opinion] > BADNESS[self.opinion]
        is_better = last is not None and BADNESS[last.opinion] < BADNESS[self.opinion]
        seen = self._shown()
        if seen is None:
            # Pending votes are not reported, but a known reason should be.
            kind = ResultKind.INCONCLUSIVE if self._inconclusive else ResultKind.PENDING
            if self._is_at_login:  # the kind tells the alerter that the probe itself works
                kind = ResultKind.STATUS
            return Vote(opinion=Opinion.UNKNOWN, kind=kind, text=self._inconclusive)
        shows_result = self.opinion is Opinion.DEGRADED or not self._unanswered
        return Vote(
            opinion=self.opinion,
            kind=ResultKind.STATUS if self.saw_only_login and seen.opinion is Opinion.UP else seen.kind,
            text=seen.text if shows_result else self._unanswered,
            latency_ms=round(seen.latency_ms, 1),
            since_wall=self._bad.began_wall if is_worse else self._settled_wall,
            suspect=is_worse or is_better or bool(self._unanswered),
            finding=seen.finding if seen.finding and BADNESS[self.opinion] else msgspec.UNSET,
            conditions=(self._evidence and self._evidence.conditions) or msgspec.UNSET,
            failed_probes=self.failed.counted,
            recent=self.failed.recent,
            stored_meaning=_FAILED_BACK if shows_result and seen.has_failed_back else msgspec.UNSET,
        )

    def _shown(self) -> Result | None:
        last = self._last
        return last if last and BADNESS[last.opinion] > BADNESS[self.opinion] else self._evidence

    def steady_answer(self) -> Vote | None:
        """An explicit up vote with the DNS answer that the latest probes have all seen, if there is one."""
        answer = self._last.facts.get("steady_answer") if self._last else None
        if not answer:
            return None
        meaning = VoteMeaning(dns_answer=str(answer))
        return replace(self.latest_good(), text=f"DNS answer: {answer}", stored_meaning=meaning)

    def latest_good(self) -> Vote:
        """An explicit up vote with the latest result as evidence."""
        seen = self._last
        text, latency_ms = (seen.text, round(seen.latency_ms, 1)) if seen else ("", 0.0)
        kind = ResultKind.STATUS if self.saw_only_login else ResultKind.OK
        vote = Vote(
            opinion=Opinion.UP, kind=kind, text=text, latency_ms=latency_ms, since_wall=self._settled_wall
        )
        meaning = _FAILED_BACK if seen and seen.has_failed_back else msgspec.UNSET
        return replace(
            vote, failed_probes=self.failed.counted, recent=self.failed.recent, stored_meaning=meaning
        )
