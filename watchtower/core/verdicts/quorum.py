"""The majority: whose votes count, and how many must agree on a status.

n = peers configured for the service, q = n // 2 + 1. The first rule that holds:

    down >= q                                      -> down
    down + degraded >= q                           -> degraded
    a down or degraded vote older
        than partial_after                         -> partial
    q keep seeing separate failures                -> partial (some_requests.py)
    up >= q                                        -> up
    an incident is open that fewer than q votes
        opened, and as many see it up, none fail   -> up
    none                                           -> no status: the last one stays for 2 minutes

Only votes of eligible peers count, but n does not shrink: a dead or unhealthy peer makes a status harder
to reach, never easier. A lasting failure seen by a minority is still notified, as partial: two sites and
a witness, with one site lost, have a Raft majority but only one vote. The peers that are left over
when a majority recovers are late rather than a minority: their time starts again with the recovery.

A majority may have seen the service up throughout a partial outage. So unless every peer sees it up, that
outage does not end while an up vote is suspect: it may be spreading.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Final

from msgspec.structs import replace

from watchtower.core.formatting import coarse_duration
from watchtower.core.meanings import PLAIN, VOTE_COUNT, Meaning, StatusCause, VoteMeaning
from watchtower.core.model import (
    EVIDENCE_TEXT_MAX,
    Awaited,
    Instant,
    Level,
    Opinion,
    ResultKind,
    State,
    Verdict,
    Vote,
)
from watchtower.core.settings import PEER_PREFIX
from watchtower.core.verdicts import some_requests
from watchtower.core.view import STILL_S, View, is_clock_off

_LAST_VOTE: Final = " (its last vote; the peer is not responding)"
_NONE: Final = dict.fromkeys(Opinion, 0)
FRESH_S: Final = 15.0
ONLY_LOGIN: Final = "only a login was seen"
SOME_FAIL: Final = "some requests fail"
NO_QUORUM: Final = "no majority"
RESUMING: Final = "the majority has just returned, waiting for reports"


def judge(
    votes: Sequence[Vote],
    n: int,
    *,
    now_wall: float,
    partial_after_s: float,
    opened_by: int = 0,
    is_partial: bool = False,
    has_failed_some: bool = False,
    recovered_wall: float = 0.0,
    probed_within_s: float = 0.0,
    outdated_walls: tuple[float, float] = (0.0, 0.0),
) -> Verdict:
    """The status of the eligible `votes` out of `n` configured peers, with its reason.

    `opened_by`: how many votes the open incident rests on, 0 when there is none. `is_partial`: that incident
    is a partial outage. `has_failed_some`: it is known to fail some requests. `recovered_wall`: when the
    failing peers became a minority, 0 if they never were more. A vote from before then says nothing new until
    its peer has probed again, so it gets `probed_within_s` more. `outdated_walls`: a vote does not cause a
    partial outage if it counts from after the first of these times, and was cast before the second.
    """
    counts = _NONE.copy()
    for vote in votes:
        counts[vote.opinion] += 1
    failing = [vote for vote in votes if vote.opinion in (Opinion.DOWN, Opinion.DEGRADED)]
    outdated_from_wall, outdated_until_wall = outdated_walls

    def has_lasted(vote: Vote) -> bool:
        from_wall = counts_from_wall(vote, recovered_wall, probed_within_s)
        is_outdated = from_wall > outdated_from_wall and vote.since_wall <= outdated_until_wall
        return now_wall - from_wall >= partial_after_s and not is_outdated

    some = some_requests.failing(votes, n, was_reported=has_failed_some)
    level = _level(counts, n // 2 + 1, is_partial=bool(some) or any(map(has_lasted, failing)))
    if level is None and not failing and _have_recovered(votes, opened_by):
        level = Level.UP
    if level is Level.UP and is_partial and _may_be_spreading(votes, counts, n):
        level = None
    since_wall = min((vote.since_wall for vote in failing), default=0.0)
    # One peer may have seen it down for days before a majority does.
    down_walls = sorted(vote.since_wall for vote in failing if vote.opinion is Opinion.DOWN)[: n // 2 + 1]
    counted = failed_probes(votes, fails_some=bool(some)) if level is Level.PARTIAL else None
    reason, meaning = reason_for(level, counts, n), PLAIN
    is_only_login = level is Level.UP and 2 * sum(map(saw_only_login, votes)) > counts[Opinion.UP]
    if some and level is Level.PARTIAL:
        last = max(some, key=lambda one: one.last_wall).text
        reason = f"{SOME_FAIL} ({last})" + (f": {failed_probes_text(counted)}" if counted else "")
        meaning = Meaning(status=StatusCause.SOME_REQUESTS, detail=last)
        since_wall = min(filter(None, (since_wall, *(one.since_wall for one in some))), default=0.0)
    elif counted:
        reason = f"{SOME_FAIL}: {failed_probes_text(counted)}"
    elif is_only_login:
        reason += f", but {ONLY_LOGIN}"
    elif level not in (None, Level.UNKNOWN):
        meaning = VOTE_COUNT
    return Verdict(
        level=level,
        reason=reason,
        meaning=meaning,
        since_wall=since_wall,
        counts=counts,
        awaits=Awaited.OPEN_PATH if level is None and sum(map(is_at_login, votes)) > n // 2 else None,
        down_wall=down_walls[-1] if down_walls else 0.0,
        is_by_turns=some_requests.are_by_turns(votes),
        failed_wall=some_requests.failed_wall(votes),
        fails_some_requests=bool(some) and level is not Level.DOWN,
        saw_only_login=is_only_login,
    )


def is_at_login(vote: Vote) -> bool:
    """Only such a probe has a response and yet no opinion. A first, unconfirmed failure is suspect."""
    return vote.opinion is Opinion.UNKNOWN and vote.kind is ResultKind.STATUS and not vote.suspect


def saw_only_login(vote: Vote) -> bool:
    """Whether it is up because another host's login has answered. Any other success has the kind OK."""
    return vote.opinion is Opinion.UP and vote.kind is ResultKind.STATUS and not vote.suspect


def failed_probes(votes: Sequence[Vote], *, fails_some: bool) -> tuple[int, int] | None:
    """The highest count of a peer, if the service `fails_some` of its requests, or one sees it down.

    A balancer that takes turns may give that peer the dead backend every time, so any peer's count will do.
    """
    is_failing = fails_some or any(vote.opinion is Opinion.DOWN for vote in votes)
    return max(some_requests.by_turns(votes), default=None) if is_failing else None


def failed_probes_text(counted: tuple[int, int]) -> str:
    """`4 of the last 10 probes failed`."""
    return f"{counted[0]} of the last {counted[1]} probes failed"


def _have_recovered(votes: Sequence[Vote], opened_by: int) -> bool:
    """True if as many peers see the service up as have opened its incident."""
    if not opened_by:
        return False
    # A peer whose latest probe has failed has seen no recovery.
    return sum(vote.opinion is Opinion.UP and not vote.suspect for vote in votes) >= opened_by


def _may_be_spreading(votes: Sequence[Vote], counts: dict[Opinion, int], n: int) -> bool:
    """True if not every peer sees the service up, and one that does has just had a failed probe."""
    return counts[Opinion.UP] < n and any(vote.opinion is Opinion.UP and vote.suspect for vote in votes)


def counts_from_wall(vote: Vote, recovered_wall: float, probed_within_s: float) -> float:
    """When a failing vote begins to count towards a partial outage; see `judge`."""
    is_left_over = recovered_wall and vote.since_wall <= recovered_wall
    return recovered_wall + probed_within_s if is_left_over else vote.since_wall


def _level(counts: dict[Opinion, int], q: int, *, is_partial: bool) -> Level | None:
    """The first five rules above. `q` is the majority."""
    if counts[Opinion.DOWN] >= q:
        return Level.DOWN
    if counts[Opinion.DOWN] + counts[Opinion.DEGRADED] >= q:
        return Level.DEGRADED
    if is_partial:
        return Level.PARTIAL
    if counts[Opinion.UP] >= q:
        return Level.UP
    return None


def reason_for(level: Level | None, counts: dict[Opinion, int], n: int) -> str:
    """The votes that make `level`, as text."""
    down, degraded, up = counts[Opinion.DOWN], counts[Opinion.DEGRADED], counts[Opinion.UP]
    if level is Level.DOWN:
        return f"{down} of {n} peers see it down"
    if level is Level.DEGRADED:
        return f"{down + degraded} of {n} peers see it degraded" + (f", {down} of them down" if down else "")
    if level is Level.PARTIAL:
        others = f"{up} see it up" if up else "none sees it up"
        return f"{down + degraded} of {n} peers see it failing, {others}"
    if level is Level.UP:
        return f"{up} of {n} peers see it up"
    if counts[Opinion.UNKNOWN] and not down + degraded + up:
        return f"{counts[Opinion.UNKNOWN]} of {n} peers cannot judge it"
    votes = ", ".join(f"{count} {opinion}" for opinion, count in counts.items() if count)
    return f"the {n} peers do not agree: {votes}" if votes else "no peer has an eligible vote"


def could_be(level: Level, counts: Mapping[Opinion, int], n: int) -> bool:
    """True if the missing votes out of `n` could make the status `level`, which is DOWN or DEGRADED."""
    failing = n - counts.get(Opinion.UP, 0)
    if level is Level.DOWN:
        failing -= counts.get(Opinion.DEGRADED, 0)
    return level in (Level.DOWN, Level.DEGRADED) and failing > n // 2


# Eligibility


class Ineligible(StrEnum):
    """Why a peer's votes do not count."""

    NOT_JOINED = "not joined"
    LEAVING = "leaving"
    SILENT = "silent"
    CONFIG = "config"
    CLOCK = "clock"


INELIGIBLE_TEXT: Final[dict[str, str]] = {
    Ineligible.NOT_JOINED: "has not joined the cluster",
    Ineligible.LEAVING: "drained or stopping",
    Ineligible.SILENT: "not reporting",
    Ineligible.CONFIG: "runs another configuration",
    Ineligible.CLOCK: "its clock is off",
}
"""The texts for display. The values of Ineligible are API fields and metric labels."""


def ineligible(state: State, peer: str, view: View, now: Instant) -> Ineligible | None:
    """Why `peer` is not eligible; None when it is."""
    row = state.row(peer)
    if row.session == 0 or not row.boot_id:
        return Ineligible.NOT_JOINED
    if row.leaving_until_wall:
        return Ineligible.LEAVING
    return ineligible_by_reports(state, peer, view, now)


def ineligible_by_reports(state: State, peer: str, view: View, now: Instant) -> Ineligible | None:
    """Like `ineligible`, for a peer that has a session, and regardless of a drain."""
    row, reported_boot = state.row(peer), view.reported_boot.get(peer, 0.0)
    if reported_boot == 0.0 or now.boot - reported_boot > FRESH_S:
        return Ineligible.SILENT
    if row.config_hash != state.config.hash:
        return Ineligible.CONFIG
    if is_clock_off(peer, view):
        return Ineligible.CLOCK
    return None


def ineligible_text(why: str, state: State, peer: str, view: View, now: Instant) -> str:
    """The reason `why` for display. A peer whose session was ended has joined once: it is not reporting."""
    row = state.row(peer)
    if why != Ineligible.SILENT and not (why == Ineligible.NOT_JOINED and row.session):
        return INELIGIBLE_TEXT[why]
    # Use the ledger's times, because this process may be younger than the last report.
    absent_s = now.wall - max(row.reported_wall, row.joined_wall)
    is_known = absent_s > STILL_S and not is_clock_off(peer, view)
    return INELIGIBLE_TEXT[Ineligible.SILENT] + (f" for {coarse_duration(absent_s)}" if is_known else "")


def runs_another_file(state: State, peer: str, view: View, now: Instant) -> bool:
    """True if only its config makes `peer` ineligible.

    Its explicit votes still count where the eligible ones do not suffice: it did probe those services.
    """
    is_config = ineligible(state, peer, view, now) is Ineligible.CONFIG
    return is_config and not is_clock_off(peer, view)


def is_unresponsive(peer: str, view: View) -> bool:
    """True if the peer has not reported since its link broke or it was found down."""
    held = view.held_verdicts.get(PEER_PREFIX + peer)
    down_boot = held.since_boot if held and held.level is Level.DOWN else 0.0
    lost_boot = max(down_boot, view.unlinked_boot.get(peer, 0.0))
    return peer != view.me and view.reported_boot.get(peer, 0.0) < lost_boot


def as_last_vote(vote: Vote) -> Vote:
    """The vote of an unresponsive peer, for display. A failure that it saw remains evidence."""
    if vote.opinion in (Opinion.DOWN, Opinion.DEGRADED):
        failure = vote.text[: EVIDENCE_TEXT_MAX - len(_LAST_VOTE)]
        meaning = replace(vote.meaning, is_last=True, last_failure=failure)
        return replace(vote, text=failure + _LAST_VOTE, stored_meaning=meaning)
    return Vote(
        opinion=Opinion.UNKNOWN,
        kind=ResultKind.INCONCLUSIVE,
        text="not responding; its last vote was " + vote.opinion,
        stored_meaning=VoteMeaning(is_last=True),
    )


def silent_s(peer: str, view: View, now: Instant) -> float:
    """Seconds since the peer's last report, its join (it needs time to report) or our own start."""
    joined_boot = view.joined_boot.get(peer, 0.0)
    return now.boot - max(view.reported_boot.get(peer, 0.0), joined_boot, view.started_boot)


def is_resuming(view: View, now: Instant) -> bool:
    """True while reports may date from a loss of the majority, or none has arrived since."""
    last_boot = max(view.reported_boot.values(), default=view.started_boot)
    return now.boot - view.resumed_boot < FRESH_S or now.boot - last_boot > STILL_S


def waiting_reason(view: View, now: Instant) -> str:
    """Why there is no status while `is_resuming`. The loss of a majority begins with missing reports too."""
    if not view.has_quorum:
        return NO_QUORUM
    has_returned = now.boot - max(view.resumed_boot, view.alone_boot) < FRESH_S
    return RESUMING if has_returned else "no peer has reported lately"


def joined_s(peer: str, view: View, now: Instant) -> float:
    """Seconds since the peer joined; infinite if that was before this process started."""
    return now.boot - view.joined_boot.get(peer, float("-inf"))


def is_current(view: View, now: Instant) -> bool:
    """True if a majority has recently committed a report. Unlike `has_quorum`, this survives an election."""
    return any(now.boot - at_boot <= FRESH_S for at_boot in view.reported_boot.values())
