"""When to claim, search for, send and settle a notification (docs/internals/alerting.md).

The invariant: at most one peer may send a notification at any time. A claim is that right, until t0 + hold on
the local clock. t0 is read before the claim is proposed and is valid for that claim id only. Only applied
state counts: a missing or late answer means the claim was not granted. To take over a claimed or uncertain
notification, a peer waits from when it first saw the claim id until the claim has expired on any clock.

Each attempt has its own claim, which goes through the `Phase`s in order and ends with one of these outcomes:

    ACCEPTED    The notification is delivered.
    NOT_SENT    It is pending again. A peer that has not tried yet goes next, and later rounds back off.
    REJECTED    It is pending again, and waits for the backoff, Retry-After, or the repair of the channel.
    AMBIGUOUS   It is uncertain. Once this claim has expired, the next one searches the channel for a copy,
                and sends unless it finds one. If the search cannot tell, the message says that it may repeat.
    DEAD        It is given up: see `outcome_of` and `_ending_without_request`.
    SUPERSEDED  It may have arrived, and is no longer wanted.

recorder.py says which of the first four a request has. `next_attempt` in core/alerting/delivery.py chooses
the peer and the time of a retry, or the fallback.

`Claims` reads no clock and does no I/O, and `step` may be called at any time.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from enum import StrEnum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import digest_waits, muting, queue, worse_alerts
from watchtower.core.alerting.delivery import (
    LATE_MAX,
    WORSE_WAITS,
    ChannelState,
    channel_state,
    copies,
    is_copy,
    is_hopeless,
    is_in_the_way,
    is_last_copy,
    is_superseded_by_worse,
    next_attempt,
    urgent_messages,
)
from watchtower.core.commands import Answer, Claim, Settle
from watchtower.core.ledger.digests import can_split
from watchtower.core.ledger.outbox import is_waiting_unsent
from watchtower.core.meanings import AttemptCause
from watchtower.core.model import (
    Arrival,
    ChannelRow,
    Instant,
    NoticeKind,
    Notification,
    Outcome,
    Stage,
    State,
)
from watchtower.core.settings import Channel, Settings
from watchtower.core.view import STILL_S
from watchtower.notify.delivery.recorder import DETAIL_MAX, TOO_LATE, Ending

_UNSEEN: Final = "; no other copy is seen"
CONNECT_TIMEOUT_S: Final = 4.0
BEGIN_S: Final = 5.0
"""Time to commit a claim and connect. The first byte of the message is sent within it."""
BUDGET_S: Final = 10.0
"""The time allowed from the first byte of an attempt to the response, unless `timeout` is set."""
MAIL_BUDGET_S: Final = 15.0
"""The budget for mail. Servers scan for spam before replying (RFC 5321, 4.5.3.2 allows minutes)."""
GREETING_S: Final = 10.0
"""Many mail servers delay their greeting to deter spammers.

A higher value would delay failover. Slower servers need a `timeout`, as the error message explains.
"""
HOLD_S: Final = BEGIN_S + BUDGET_S
"""Default duration of a claim."""
SEARCH_S: Final = 5.0
"""Timeout of the search for an earlier copy. The claim is extended by this much."""

MARGIN_S: Final = 1.0
CLOCK_RATE_ERROR: Final = 0.001
REPROPOSE_S: Final = 0.5

FORGOTTEN_MAX: Final = 1_000
IDLE_S: Final = 3_600.0

_FINAL: Final = (Stage.DELIVERED, Stage.DEAD, Stage.CANCELLED)


def answer_s(channel: Channel | None) -> float:
    """How long the channel may take to respond after the first byte."""
    if channel is None:
        return BUDGET_S
    return channel.timeout_s or (MAIL_BUDGET_S if channel.traits.has_slow_delivery else BUDGET_S)


def hold_s(channel: Channel | None) -> float:
    """Duration of a claim for the channel; for mail it includes the wait for the greeting."""
    greeting_s = 0.0
    if channel is not None and channel.traits.has_slow_delivery:
        greeting_s = channel.timeout_s or GREETING_S
    return BEGIN_S + greeting_s + answer_s(channel)


class Trace(StrEnum):
    """Whether a channel has a delivery."""

    PRESENT = "present"
    ABSENT = "absent"
    MERGED = "merged"
    """The channel deduplicates by key, so a repeat is harmless."""
    UNKNOWN = "unknown"
    """The channel cannot be searched, or the search failed."""


class Found(Struct, frozen=True, kw_only=True):
    """The result of a search. `receipt` locates the copy."""

    trace: Trace
    receipt: str = ""
    detail: str = ""


class Phase(StrEnum):
    """Progress of a claim of this process."""

    CLAIMING = "claiming"
    """It is proposed, and nothing has been done under it."""
    RECONCILING = "reconciling"
    """The channel is searched for an earlier copy. It is skipped if there can be none."""
    SENDING = "sending"
    """It is skipped if the outcome is known without a request."""
    SETTLING = "settling"
    """The outcome is proposed, again and again, until the ledger shows that the claim has ended."""


class Held(Struct):
    """A claim this process proposed. `attempt` is the number it will have once applied."""

    id: str
    channel: str
    claim_id: str
    attempt: int
    t0_boot: float
    hold_s: float
    is_takeover: bool
    answer_s: float = BUDGET_S
    phase: Phase = Phase.CLAIMING
    is_proposing: bool = True
    found: Found | None = None
    settle: Settle | None = None
    not_before_boot: float = 0.0
    first_wall: float = math.inf
    """The earliest time at which it may have been sent under an earlier claim.

    An isolated peer may have sent a recovery since.
    """

    @property
    def send_until_boot(self) -> float:
        """The fence: the latest time at which the first byte may be sent."""
        return self.t0_boot + self.hold_s - self.answer_s


class Search(Struct, frozen=True, kw_only=True):
    """An order to search the channel for an earlier copy until `until_boot`."""

    item: Notification
    channel: Channel
    claim_id: str
    until_boot: float


class Sending(Struct, frozen=True, kw_only=True):
    """An order to send under a claim. The attempt is abandoned at `ends_boot`.

    `may_repeat` means that an earlier copy may have arrived, which the message will say. `is_last` means that
    another permanent rejection is final, unless it is about the content and the alerter `can_split` the
    message.
    """

    item: Notification
    channel: Channel
    claim_id: str
    send_until_boot: float
    ends_boot: float
    is_takeover: bool
    may_repeat: bool
    is_last: bool = False
    can_split: bool = False


class Orders(Struct, frozen=True, kw_only=True):
    """What to do after one step, and when to step again at the latest."""

    claims: tuple[Claim, ...] = ()
    searches: tuple[Search, ...] = ()
    sends: tuple[Sending, ...] = ()
    settles: tuple[Settle, ...] = ()
    wake_boot: float = 0.0


_NOT_YET_SENDING: Final = (Phase.CLAIMING, Phase.RECONCILING)


class Claims:
    """The claims of this process."""

    def __init__(self, me: str, new_id: Callable[[], str]) -> None:
        self._me = me
        self._new_id = new_id
        self._held: dict[str, Held] = {}
        """By the id of the notification."""
        self._forgotten: dict[str, str] = {}
        """The notification of each claim id that was given up, but may still be applied."""
        self._timers = Timers()
        self._is_draining = False

    @property
    def is_idle(self) -> bool:
        """True when nothing is claimed, being sent, or waiting to be settled."""
        return not self._held

    @property
    def sees_queue(self) -> bool:
        """True if any peer had something to send at the latest step."""
        return bool(self._timers.queued)

    def drain(self) -> None:
        """Stop claiming. Attempts in progress finish."""
        self._is_draining = True

    def step(
        self,
        state: State,
        session: int,
        settings: Settings,
        now: Instant,
        full: Collection[str] = (),
        *,
        is_paused: bool = False,
    ) -> Orders:
        """Compare the held claims with the applied `state` and return what to do.

        `full` names the channels that cannot take another send now. While `is_paused`, nothing is claimed
        or sent.
        """
        has_recent_report = now.wall - state.row(self._me).reported_wall <= STILL_S
        self._timers.observe(state, now, is_current=session != 0 and has_recent_report)
        if session == 0:
            return Orders(wake_boot=now.boot + IDLE_S)

        # 1. Search or send under each claim that has been granted.
        begun = []
        for held in self._in_phases(*_NOT_YET_SENDING):
            if not self._is_mine(state.notifications.get(held.id), held.claim_id, session):
                self._forget_if_useless(held, state, now)
            elif order := self._begin(held, state, settings, now, is_paused=is_paused):
                begun.append(order)

        # 2. Propose the outcome of each claim that has one.
        settles = self._propose_settlements(state, session, now)
        settles += self._release_forgotten(state, session, now)

        # 3. Claim what is due.
        waiting = self._waiting()
        due_boots = self._due_boots(waiting, state, settings, now)
        blocked = settings.channels.keys() if is_paused else full
        due = {item.id for item in waiting if item.channel not in blocked and due_boots[item.id] <= now.boot}
        claims = self._claim_due(state, settings, now, due)

        return Orders(
            claims=tuple(claims),
            searches=tuple(order for order in begun if isinstance(order, Search)),
            sends=tuple(order for order in begun if isinstance(order, Sending)),
            settles=tuple(settles),
            wake_boot=self._wake_boot(due_boots.values(), now),
        )

    def note_answer(self, command: Claim | Settle, answer: Answer | None, now: Instant) -> None:
        """Record the answer to a proposal. A claim that is refused or unanswered is forgotten."""
        held = self._held.get(command.id)
        if held is None:
            return
        if isinstance(command, Settle):
            if held.settle == command:
                held.is_proposing = False
                held.not_before_boot = now.boot + REPROPOSE_S
        elif held.claim_id == command.claim_id:
            held.is_proposing = False
            is_granted = answer is not None and answer.ok
            if not is_granted and held.phase is Phase.CLAIMING:
                self._forget(held)
                self._timers.back_off(command.id, now)

    def end_search(self, order: Search, found: Found) -> None:
        """Record the result of a search for the next step."""
        held = self._held.get(order.item.id)
        if held is not None and held.claim_id == order.claim_id:
            held.found = found

    def end_attempt(self, order: Sending, ending: Ending, now: Instant) -> Outcome:
        """Record the end of an attempt. Returns the outcome that will be settled."""
        settlement = _settlement(order, ending)
        held = self._held.get(order.item.id)
        if held is not None and held.claim_id == order.claim_id:
            _start_settling(held, settlement, now)
        return settlement.outcome

    def may_send(self, state: State, session: int, order: Sending, boot: float) -> bool:
        """True if the order is within its deadline and the latest applied state shows the claim as ours."""
        item = state.notifications.get(order.item.id)
        return boot <= order.send_until_boot and self._is_mine(item, order.claim_id, session)

    # Held claims

    def _is_mine(self, item: Notification | None, claim_id: str, session: int) -> bool:
        if item is None or item.stage is not Stage.CLAIMED:
            return False
        return (item.owner, item.session, item.claim_id) == (self._me, session, claim_id)

    def _in_phases(self, *phases: Phase) -> list[Held]:
        return [held for held in self._held.values() if held.phase in phases]

    def _forget(self, held: Held) -> None:
        """Never send under this claim, even if it is applied later."""
        del self._held[held.id]
        self._forgotten[held.claim_id] = held.id
        while len(self._forgotten) > FORGOTTEN_MAX:
            del self._forgotten[next(iter(self._forgotten))]

    # 1. Searching and sending

    def _forget_if_useless(self, held: Held, state: State, now: Instant) -> None:
        """Forget a claim only once it is overtaken or expired: its grant can arrive before its state."""
        item = state.notifications.get(held.id)
        is_overtaken = item is None or item.stage.finished or item.attempt > held.attempt
        is_expired = now.boot > held.send_until_boot
        if not held.is_proposing and (is_overtaken or is_expired):
            self._forget(held)

    def _begin(
        self, held: Held, state: State, settings: Settings, now: Instant, *, is_paused: bool
    ) -> Search | Sending | None:
        """Move a granted claim on to its next phase. Returns the order for that phase, if it needs one."""
        item = state.notifications[held.id]
        ending = _ending_without_request(held, item, state, settings, now)
        if ending is not None:
            if ending.outcome is Outcome.ACCEPTED:  # an earlier attempt has delivered it
                held.first_wall = item.created_wall
            _start_settling(held, ending, now)
            return None
        channel = settings.channels[held.channel]
        if item.arrival is Arrival.MAYBE and held.found is None:
            return _start_search(held, item, channel, now)
        return None if is_paused else _start_sending(held, item, channel, state)

    # 2. Settling

    def _propose_settlements(self, state: State, session: int, now: Instant) -> list[Settle]:
        """Drop the claims that have ended in the ledger. Returns the outcomes to propose for the others."""
        settles = []
        for held in tuple(self._held.values()):
            if held.settle is None:
                continue
            if self._is_settled(held, held.settle.outcome, state, session):
                del self._held[held.id]
            elif not held.is_proposing and now.boot >= held.not_before_boot:
                held.is_proposing = True
                settles.append(held.settle)
        return settles

    def _is_settled(self, held: Held, outcome: Outcome, state: State, session: int) -> bool:
        item = state.notifications.get(held.id)
        if self._is_mine(item, held.claim_id, session):
            return False
        if outcome is not Outcome.ACCEPTED:
            return True
        # The ledger takes an acceptance from a lost claim too, which keeps the next sender from repeating it.
        return item is None or item.stage in _FINAL or item.arrival is Arrival.PROOF

    def _release_forgotten(self, state: State, session: int, now: Instant) -> list[Settle]:
        """Release forgotten claims that were applied after all. Nothing was sent under them."""
        settles = []
        for claim_id, notification_id in tuple(self._forgotten.items()):
            item = state.notifications.get(notification_id)
            if item is None or item.stage.finished:
                del self._forgotten[claim_id]
            elif notification_id not in self._held and self._is_mine(item, claim_id, session):
                held = Held(
                    id=item.id,
                    channel=item.channel,
                    claim_id=claim_id,
                    attempt=item.attempt,
                    t0_boot=now.boot,
                    hold_s=HOLD_S,
                    is_takeover=False,
                )
                settles.append(_start_settling(held, TOO_LATE, now))
                held.is_proposing = True
                self._held[item.id] = held
        return settles

    # 3. Claiming

    def _waiting(self) -> list[Notification]:
        """What this peer is to send on the channels for which it holds no claim.

        Each channel has one claim at a time, so a crash leaves at most one of its deliveries uncertain.
        """
        busy = {held.channel for held in self._held.values()}
        return [item for item in self._timers.queued if item.sender == self._me and item.channel not in busy]

    def _due_boots(
        self, waiting: list[Notification], state: State, settings: Settings, now: Instant
    ) -> dict[str, float]:
        """When this process may claim each item, by id and on its own clock."""
        names = {item.channel for item in waiting}
        channels = {name: self._timers.channel(name, self._me, settings, now) for name in names}
        due_boots = {}
        for item in waiting:
            is_moot = _is_moot(item, state, settings, now)
            due_boots[item.id] = self._timers.due_boot(item, channels[item.channel], now, is_moot=is_moot)
        return due_boots

    def _claim_due(self, state: State, settings: Settings, now: Instant, due: Collection[str]) -> list[Claim]:
        """For each channel, claim the first item that is `due`, in the order of the queue."""
        if self._is_draining or not due:
            return []
        silences = muting.Silences(state, settings, now.wall)
        by_channel: dict[str, Claim] = {}
        for item in queue.sendable(state, settings):
            if item.id not in due or item.channel in by_channel:
                continue
            channel = settings.channels.get(item.channel)
            # An unknown channel is claimed (to settle it as dead) only under the config in force.
            if channel is None and settings.config_hash != state.config.hash:
                continue
            # The alerter cancels waiting items that are muted; that is not a failure of the channel. An item
            # that another peer had claimed is always taken over, because it may have been sent.
            if is_waiting_unsent(item) and muting.unwanted(state, settings, item, now.wall, silences):
                continue
            by_channel[item.channel] = self._claim(state, item, channel, now)
        return list(by_channel.values())

    def _claim(self, state: State, item: Notification, channel: Channel | None, now: Instant) -> Claim:
        is_takeover = item.stage is not Stage.PENDING
        may_have_arrived = is_takeover or item.arrival is not Arrival.NO
        held = Held(
            id=item.id,
            channel=item.channel,
            claim_id=self._new_id(),
            attempt=item.attempt + 1,
            t0_boot=now.boot,
            hold_s=hold_s(channel) + (SEARCH_S if may_have_arrived else 0.0),
            is_takeover=is_takeover,
            answer_s=answer_s(channel),
        )
        self._held[item.id] = held
        return Claim(
            id=item.id,
            attempt=item.attempt,
            hold_ms=round(held.hold_s * 1000),
            claim_id=held.claim_id,
            policy_rev=state.policy_rev,
        )

    def _wake_boot(self, due_boots: Collection[float], now: Instant) -> float:
        """The next time at which an outcome is proposed again, a claim expires, or an item becomes due."""
        proposals = [held.not_before_boot for held in self._in_phases(Phase.SETTLING)]
        expiries = [held.send_until_boot for held in self._in_phases(*_NOT_YET_SENDING)]
        upcoming = [boot for boot in (*proposals, *expiries, *due_boots) if boot > now.boot]
        return min(upcoming, default=now.boot + IDLE_S)


# The phases of a granted claim


def _ending_without_request(  # noqa: PLR0911 - the first rule that applies decides
    held: Held, item: Notification, state: State, settings: Settings, now: Instant
) -> Ending | None:
    """The result of a claim that needs no request; None if the item must be searched for or sent."""
    found = held.found
    may_have_arrived = item.arrival is Arrival.MAYBE
    is_configured = held.channel in settings.channels

    if item.arrival is Arrival.PROOF:
        return Ending(outcome=Outcome.ACCEPTED, detail="an earlier attempt had been accepted")
    if may_have_arrived and item.kind is NoticeKind.TEST:
        return Ending(outcome=Outcome.DEAD, detail="its sender stopped during the test")
    if found is not None and found.trace is Trace.PRESENT:
        detail = f"found in the channel: {found.detail}" if found.detail else "found in the channel"
        return Ending(outcome=Outcome.ACCEPTED, detail=detail, receipt=found.receipt)

    # Even what is resolved or muted is searched for first, so that the recovery knows whether it has arrived.
    awaits_search = may_have_arrived and found is None and is_configured
    why_unwanted = muting.unwanted(state, settings, item, now.wall)
    if not why_unwanted and is_superseded_by_worse(state, item):
        why_unwanted = WORSE_WAITS
    if why_unwanted and not awaits_search:
        outcome = Outcome.SUPERSEDED if may_have_arrived else Outcome.NOT_SENT
        return Ending(outcome=outcome, detail=why_unwanted)

    if not is_configured:
        return Ending(outcome=Outcome.DEAD, detail="the channel is not configured")
    if now.boot > held.send_until_boot:
        return TOO_LATE
    if is_in_the_way(state, item):  # the channel refuses its content, and a newer alert waits behind it
        return Ending(outcome=Outcome.DEAD, detail=item.attempts[-1].detail, cause=item.attempts[-1].cause)
    return None


def _start_search(held: Held, item: Notification, channel: Channel, now: Instant) -> Search | None:
    """Search, once per claim, before resending what may have been delivered."""
    if held.phase is Phase.RECONCILING:
        return None
    held.phase = Phase.RECONCILING
    until_boot = min(now.boot + SEARCH_S, held.send_until_boot)
    return Search(item=item, channel=channel, claim_id=held.claim_id, until_boot=until_boot)


def _start_sending(held: Held, item: Notification, channel: Channel, state: State) -> Sending:
    held.phase = Phase.SENDING
    return Sending(
        item=item,
        channel=channel,
        claim_id=held.claim_id,
        send_until_boot=held.send_until_boot,
        ends_boot=held.t0_boot + held.hold_s,
        is_takeover=held.is_takeover,
        may_repeat=held.found is not None and held.found.trace is Trace.UNKNOWN,
        is_last=is_hopeless(item, state.channels.get(item.channel, ChannelRow())),
        can_split=can_split(state, item),
    )


def _start_settling(held: Held, ending: Ending, now: Instant) -> Settle:
    held.phase = Phase.SETTLING
    held.is_proposing = False
    held.not_before_boot = now.boot
    held.settle = Settle(
        id=held.id,
        attempt=held.attempt,
        outcome=ending.outcome,
        at_wall=now.wall,
        receipt=ending.receipt,
        detail=ending.detail,
        retry_after_s=ending.retry_after_s,
        is_permanent=ending.is_permanent,
        took_s=round(max(now.boot - held.t0_boot, now.wall - held.first_wall), 3),
        cause=ending.cause,
    )
    return held.settle


# What the result of a request means for the notification


def _settlement(order: Sending, ending: Ending) -> Ending:
    """The result as the ledger is to store it. Later decisions read its cause."""
    is_only_copy = order.item.arrival is Arrival.MAYBE and not order.may_repeat
    # Nobody reads the copies at a dead man's switch, and a long pause after them would set it off.
    if (is_only_copy or order.channel.traits.shows_nothing) and ending.outcome is Outcome.AMBIGUOUS:
        kept = ending.detail[: DETAIL_MAX - len(_UNSEEN)]
        cause = replace(ending.cause, is_only_copy=True)
        ending = replace(ending, detail=f"{kept}{_UNSEEN}", cause=cause)

    will_be_split = order.can_split and ending.is_about_content
    outcome = outcome_of(order.item, ending, is_last=order.is_last and not will_be_split)

    if ending.is_about_content and ending.outcome is Outcome.REJECTED:
        if ending.is_permanent:
            mark = "this message was refused: "
            cause = AttemptCause(is_refused=True, refusal=ending.detail[: DETAIL_MAX - len(mark)])
        else:
            mark = "this message was deferred: "
            cause = AttemptCause(is_deferred=True)
        # The ledger holds a permanent error and a Retry-After against the whole channel.
        ending = replace(
            ending, detail=f"{mark}{ending.detail}", cause=cause, is_permanent=False, retry_after_s=0.0
        )
    return replace(ending, outcome=outcome)


def outcome_of(item: Notification, ending: Ending, *, is_last: bool) -> Outcome:
    """The outcome to settle: DEAD if the item is given up, and otherwise that of the request."""
    has_failed = ending.outcome is not Outcome.ACCEPTED and not ending.is_fenced
    if item.kind is NoticeKind.TEST and has_failed:
        return Outcome.DEAD  # the failure is the result of the test
    if is_copy(ending.outcome, ending.cause) and is_last_copy(item):
        return Outcome.DEAD  # several copies have probably arrived
    # After a permanent rejection the item waits for the channel to be fixed, unless only the message can be
    # at fault (`is_last`), or it is the notice of a rate limit, which is useless later.
    is_rejected_for_good = ending.outcome is Outcome.REJECTED and ending.is_permanent
    if is_rejected_for_good and (is_last or item.kind is NoticeKind.CEILING):
        return Outcome.DEAD
    return ending.outcome


# When an item is due


def _is_moot(item: Notification, state: State, settings: Settings, now: Instant) -> bool:
    """True if the item waits for a repeat that is no longer wanted. It must not block its lane."""
    if is_in_the_way(state, item) or is_superseded_by_worse(state, item):
        return True
    return copies(item) >= LATE_MAX and bool(muting.unwanted(state, settings, item, now.wall))


def rival_wait_s(hold_ms: int) -> float:
    """How long another peer waits, on its own clock, before it takes over a claim of `hold_ms`."""
    # The holder's clock may be slow, and this one fast.
    return hold_ms / 1000 * (1 + CLOCK_RATE_ERROR) / (1 - CLOCK_RATE_ERROR) + MARGIN_S


class _Seen(Struct):
    """When this process first saw an item's latest claim, and when its latest failure happened."""

    claim_id: str = ""
    claim_boot: float = 0.0
    failures: int = 0
    failure_boot: float = 0.0


class _ObservedChannel(Struct):
    """A channel's ledger row, with the start of its pause and its recent attempts on the local clock."""

    row: ChannelRow = ChannelRow()
    pause_boot: float = 0.0
    recent_boot: dict[float, float] = {}


class Timers:
    """Maps the claims, failures and channel pauses in the ledger to the local clock.

    A claim's timer starts when this process first sees the claim id, so a restart resets it. Other events are
    dated by their writer's wall clock, clamped between the last current state and now: a wrong clock
    changes a wait by at most that interval. The waits themselves are defined in core/alerting/delivery.py.
    """

    def __init__(self) -> None:
        self._seen: dict[str, _Seen] = {}
        self._rows: dict[str, _ObservedChannel] = {}
        self._refused: dict[str, float] = {}
        self._observed_boot = -math.inf
        self._state = State()
        self._urgent: dict[str, frozenset[str]] = {}
        """Caches `urgent_messages` by channel, because digests can have thousands of members."""
        self._worse_walls: dict[str, float] = {}
        self.queued: list[Notification] = []
        """The unfinished messages of the state that was observed last."""

    def observe(self, state: State, now: Instant, *, is_current: bool) -> None:
        """Start timers for what `state` shows for the first time. Call it before anything else."""
        if state.notifications is not self._state.notifications:
            self._state, self._urgent = state, {}
            self.queued = state.queued()
            self._worse_walls = worse_alerts.queued_walls(state) if self.queued else {}
        known = self._seen
        self._seen = {}
        for item in self.queued:
            seen = known.get(item.id) or _Seen()
            if seen.claim_id != item.claim_id:
                seen.claim_id = item.claim_id
                seen.claim_boot = now.boot
            if seen.failures != item.failures:
                seen.failures = item.failures
                seen.failure_boot = self._boot_of(item.settled_wall, now)
            self._seen[item.id] = seen
        for name, row in state.channels.items():
            self._observe_channel(self._rows.setdefault(name, _ObservedChannel()), row, now)
        self._refused = {key: boot for key, boot in self._refused.items() if boot > now.boot}
        # A peer that is starting or cut off has yet to catch up, so what it sees next can be old.
        if is_current:
            self._observed_boot = now.boot

    def _observe_channel(self, seen: _ObservedChannel, row: ChannelRow, now: Instant) -> None:
        if seen.row == row:
            return
        if (seen.row.retry_at_wall, seen.row.retry_after_s) != (row.retry_at_wall, row.retry_after_s):
            seen.pause_boot = self._boot_of(row.retry_at_wall - row.retry_after_s, now)
        known = seen.recent_boot
        seen.recent_boot = {wall: known.get(wall) or self._boot_of(wall, now) for wall in row.recent}
        seen.row = row

    def _boot_of(self, at_wall: float, now: Instant) -> float:
        """Local time of an event that is observed for the first time."""
        age_s = max(0.0, now.wall - at_wall)
        unobserved_s = now.boot - self._observed_boot
        return now.boot - min(age_s, unobserved_s)

    def back_off(self, notification_id: str, now: Instant) -> None:
        """Back off after a refused claim, so that a lagging peer does not flood the log."""
        self._refused[notification_id] = now.boot + REPROPOSE_S

    def channel(self, name: str, me: str, settings: Settings, now: Instant) -> ChannelState:
        """The channel's state on the local clock, as if `me` were its only sender."""
        seen = self._rows.get(name) or _ObservedChannel()
        to_wall = now.wall - now.boot
        row = replace(
            seen.row,
            retry_at_wall=seen.pause_boot + to_wall + seen.row.retry_after_s,
            recent=tuple(seen.recent_boot[wall] + to_wall for wall in seen.row.recent),
        )
        configured = settings.channels.get(name)
        # Local breakers are not in the ledger; they reach `Claims.step` as `full`.
        channel = channel_state(configured, name, row, turns=(me,), closed={}, now_wall=now.wall)
        if channel.slowed and name not in self._urgent:
            self._urgent[name] = urgent_messages(self._state, name)
        waits = digest_waits.until_walls(self._state, settings, name, now.wall)
        urgent = self._urgent.get(name, frozenset())
        return replace(channel, urgent=urgent, waits=waits, worse_walls=self._worse_walls)

    def due_boot(
        self, item: Notification, channel: ChannelState, now: Instant, *, is_moot: bool = False
    ) -> float:
        """When this process may claim the item. If it `is_moot`, it is only closed, without a backoff."""
        seen = self._seen[item.id]
        if item.failures:
            item = replace(item, settled_wall=seen.failure_boot + now.wall - now.boot)
        wait_s = 0.0 if is_moot else next_attempt(item, channel, now.wall).at_wall - now.wall
        due_boot = max(self._refused.get(item.id, now.boot), now.boot + wait_s)
        if item.stage in (Stage.CLAIMED, Stage.UNCERTAIN):
            due_boot = max(due_boot, seen.claim_boot + rival_wait_s(item.hold_ms))
        return due_boot
