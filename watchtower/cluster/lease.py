"""The alerting lease as one peer sees it (docs/internals/cluster.md).

Pure: time and ids are passed in, and `step` returns what to propose. Only applied state counts. The holder
counts its lease from *before* it proposed the applied claim or renewal, and other peers wait from *after*
they applied it. So two peers never hold the lease at once, as long as clock rates stay within `drift`.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from msgspec import Struct

from watchtower.core.commands import ClaimLease, Release, Renew
from watchtower.core.model import Instant, State
from watchtower.core.model import Lease as LeaseRow
from watchtower.core.settings import LAN, Timing

_REMEMBERED_MAX: Final = 64
_RENEWAL_SLACK: Final = 1.5
"""A renewal may wait this many times its period for a step that is taken anyway."""

Proposal = ClaimLease | Renew | Release


class _Proposed(Struct, frozen=True, kw_only=True):
    """A claim or renewal of this peer: the resulting epoch and session, and when it was proposed."""

    epoch: int
    session: int
    t0: float


class _Pending(Struct, frozen=True, kw_only=True):
    """The proposal in flight, and the lease it was compared with."""

    row: LeaseRow
    until: float


class Lease:
    """This peer's part in the lease. Each process has one.

    `timing.lease_s` is the length of its own claims; the wait for another peer uses the length in the applied
    entry. A proposal without effect after `timing.patience_s` is repeated with a new id and start time.
    """

    def __init__(self, me: str, timing: Timing = LAN, drift: float = 0.001) -> None:
        self._me = me
        self._length_ms = round(timing.lease_s * 1000)
        self._renew_every_s = timing.renew_every_s
        self._margin_s = timing.margin_s
        self._drift = drift
        self._patience_s = timing.patience_s
        self._proposed: dict[str, _Proposed] = {}
        self._pending: _Pending | None = None
        self._row = LeaseRow()
        self._my_session = 0
        self._seen: tuple[int, int, str] | None = None
        self._seen_boot = 0.0
        self._ended_epoch = 0
        self._barred = False

    @property
    def epoch(self) -> int:
        """Epoch of the applied lease, whoever holds it."""
        return self._row.epoch

    @property
    def valid_until(self) -> float:
        """CLOCK_BOOTTIME second at which this peer's lease expires; 0.0 if it holds none."""
        row = self._row
        mine = self._proposed.get(row.entry_id)
        if mine is None or self._barred or row.released or row.epoch <= self._ended_epoch:
            return 0.0
        # The entry must be that very proposal, and no restart or `gone` may have ended its session.
        if (row.holder, row.epoch, row.session) != (self._me, mine.epoch, mine.session):
            return 0.0
        if self._my_session != mine.session:
            return 0.0
        return mine.t0 + row.length_ms / 1000

    @property
    def due_boot(self) -> float:
        """The latest time for the next `step`, unless the lease changes by more than a renewal."""
        if self._pending is not None:
            return self._pending.until
        mine = self._proposed.get(self._row.entry_id)
        if mine is not None and self.valid_until:
            return mine.t0 + _RENEWAL_SLACK * self._renew_every_s
        return self._free_boot()

    def is_held(self, now: Instant) -> bool:
        """True while this peer is the alerter. Check right before every action that needs the lease."""
        return now.boot < self.valid_until

    def has_run_out(self, now: Instant) -> bool:
        """True if the applied lease still names this peer but has expired.

        The peer may be partitioned from a new alerter, so it must stop sending even under valid claims.
        """
        row = self._row
        return row.holder == self._me and not row.released and not self.is_held(now)

    def observe(self, state: State, now: Instant) -> None:
        """Note the applied lease; call it on every applied state, or at least before every step."""
        self._row = state.lease
        self._my_session = state.row(self._me).session
        # Compare the count of renewals too, because a late copy of an old renewal brings back an old id.
        seen = (state.lease.epoch, state.lease.renewals, state.lease.entry_id)
        if self._seen != seen:
            self._seen, self._seen_boot = seen, now.boot
        # The lease has changed, so the pending proposal is applied or most likely obsolete.
        if self._pending is not None and self._pending.row != state.lease:
            self._pending = None

    def step(
        self, state: State, session: int, now: Instant, *, refusal: str, new_id: Callable[[], str]
    ) -> Proposal | None:
        """What to propose now, if anything.

        `session` is this process's (0 before its join is applied), and `now` must precede the proposal.
        `refusal` is "" or why this peer must not alert; a holder then stops at once and proposes a release.
        """
        self.observe(state, now)
        self._barred = bool(refusal)
        holds = session > 0 and (self._row.holder, self._row.session) == (self._me, session)
        holds = holds and not self._row.released
        if holds and refusal:
            # Give up this epoch permanently, before another peer can see that the lease is free.
            self._ended_epoch = self._row.epoch
        if session == 0 or (self._pending is not None and now.boot < self._pending.until):
            return None
        if holds and self._row.epoch <= self._ended_epoch:
            self._wait_for_effect(now)
            return Release(epoch=self._row.epoch)
        if refusal:
            return None
        if holds:
            return self._renew(session, now, new_id)
        return self._claim(session, now, new_id) if self._is_free(now) else None

    def _renew(self, session: int, now: Instant, new_id: Callable[[], str]) -> Renew | None:
        current = self._proposed.get(self._row.entry_id)
        if current is not None and now.boot < current.t0 + self._renew_every_s:
            return None
        identifier = new_id()
        self._remember(identifier, _Proposed(epoch=self._row.epoch, session=session, t0=now.boot))
        self._wait_for_effect(now)
        return Renew(epoch=self._row.epoch, length_ms=self._length_ms, id=identifier)

    def _claim(self, session: int, now: Instant, new_id: Callable[[], str]) -> ClaimLease:
        row, identifier = self._row, new_id()
        self._remember(identifier, _Proposed(epoch=row.epoch + 1, session=session, t0=now.boot))
        self._wait_for_effect(now)
        return ClaimLease(epoch=row.epoch, renewals=row.renewals, length_ms=self._length_ms, id=identifier)

    def _is_free(self, now: Instant) -> bool:
        """Whether the lease, which this session does not hold, may be claimed."""
        return now.boot >= self._free_boot()

    def _free_boot(self) -> float:
        row = self._row
        # An earlier boot of ours is dead: the lock on the data folder proves it.
        if not row.holder or row.released or row.holder == self._me:
            return -math.inf
        stretched = row.length_ms / 1000 * (1 + self._drift) / (1 - self._drift)
        return self._seen_boot + stretched + self._margin_s

    def _remember(self, identifier: str, proposed: _Proposed) -> None:
        """Record a proposal. Evicting the oldest can lose the lease, but never grant it."""
        self._proposed[identifier] = proposed
        if len(self._proposed) > _REMEMBERED_MAX:
            del self._proposed[next(iter(self._proposed))]

    def _wait_for_effect(self, now: Instant) -> None:
        self._pending = _Pending(row=self._row, until=now.boot + self._patience_s)
