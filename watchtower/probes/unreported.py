"""The votes that differ from this peer's row in the ledger, and which of them the next report carries. Pure.

A hint is a vote that changes no status: a new suspicion, or an explicit up where up is the default. In a mass
failure hints would triple the size of the log, so they are rate-limited, and most are superseded by the
confirmed vote.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice
from typing import Final

import msgspec

from watchtower.core.model import EVIDENCE_TEXT_MAX, FAILURE_TEXT_MAX, MuteReason, Opinion, State, Vote
from watchtower.core.verdicts.some_requests import is_struggling
from watchtower.probes.others import sees_trouble
from watchtower.probes.queues import PacedQueue, Priorities, ServiceQueue

VOTES_MAX: Final = 400
VOTES_BYTES_MAX: Final = 48_000
"""This leaves a quarter of a log entry for the other fields."""
_VOTE_BYTES_MAX: Final = 6 * (EVIDENCE_TEXT_MAX + FAILURE_TEXT_MAX) + 725
"""No vote is larger: JSON spends at most six bytes on a character, and the rest is names and numbers."""
HINTS_PER_S: Final = 25
HINTS_BURST: Final = 200
HINTS_AT_LEAST: Final = 5
"""Paced hints get a report of their own only in groups of this size."""


class Unreported:
    """The names of the services to report. Votes are computed when reported, so they are never outdated."""

    def __init__(self, priorities: Priorities) -> None:
        self._causes = priorities.causes
        self._needed = ServiceQueue(priorities)
        self._hints = PacedQueue(priorities, per_s=HINTS_PER_S, burst=HINTS_BURST)

    def compare(self, name: str, old: Vote | None, new: Vote | None, default: Opinion, state: State) -> None:
        """Queue the service if `new` differs from `old`. None is a vote that the row does not list."""
        if _significant_fields(old) == _significant_fields(new):
            self._needed.discard(name)
            self._hints.discard(name)
            return
        is_failing = new is not None and (sees_trouble(new) or new.opinion is Opinion.UNKNOWN)
        # A suspicion delays the alerts of dependents and the resolution of an incident.
        has_effect = is_failing and (name in self._causes or state.service(name).open)
        has_effect = has_effect or (new is not None and new.suspect and self._may_end_hold(name, state))
        is_hint = new is not None and not has_effect and _is_hint(old, new, default)
        queue, other = (self._hints, self._needed) if is_hint else (self._needed, self._hints)
        other.discard(name)
        queue.put(name, can_wait=not is_failing)

    def _may_end_hold(self, name: str, state: State) -> bool:
        """Whether an alert that waits for its cause could be sent at once without a suspicion on `name`."""
        incident = state.open_incident(name)
        why = incident.muted if incident else None
        return name in self._causes or (why is not None and why.why is MuteReason.HELD and not why.root)

    def take(self, now_boot: float) -> Iterator[str]:
        """Remove and yield the services to report, the most urgent first."""
        if self._needed or self._hints.allowance(now_boot) >= HINTS_AT_LEAST:
            hints = self._hints.due(now_boot)
            # A few hints go first, or a backlog would hide a new failure from the other peers.
            yield from chain(islice(hints, HINTS_AT_LEAST), self._needed.drain(), hints)


def _is_hint(old: Vote | None, new: Vote, default: Opinion) -> bool:
    if is_struggling(new.recent):
        return False
    if old is None:
        return new.opinion is default and (new.suspect or default is Opinion.UP)
    return new.opinion is old.opinion and new.suspect and not old.suspect


def _significant_fields(vote: Vote | None) -> tuple[object, ...] | None:
    """The part of a vote whose change is worth an entry in the log. Latency and text are not."""
    if vote is None:
        return None
    answer = vote.meaning.dns_answer
    recent = vote.recent
    # A down vote says that its probes fail now.
    last_wall = recent.last_wall if recent and vote.opinion is not Opinion.DOWN else 0.0
    pattern = bool(vote.failed_probes), is_struggling(recent), bool(recent and recent.is_ongoing), last_wall
    return vote.opinion, vote.kind, vote.suspect, vote.finding or answer, vote.conditions, pattern


def has_room(votes: Mapping[str, Vote | None]) -> bool:
    """Whether another vote would have fitted into the report."""
    return len(votes_that_fit((*votes.items(), ("", None)))) > len(votes)


def votes_that_fit(votes: Iterable[tuple[str, Vote | None]]) -> dict[str, Vote | None]:
    """The leading `votes` that fit into one report. The remaining votes are not consumed."""
    taken: dict[str, Vote | None] = {}
    left = VOTES_BYTES_MAX
    for name, vote in votes:
        taken[name] = vote
        left -= len(name) + 8 + len(msgspec.json.encode(vote))
        if left < _VOTE_BYTES_MAX or len(taken) == VOTES_MAX:
            break
    return taken
