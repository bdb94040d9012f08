"""Delivery rules: when, by which peer and on which channel a notification is attempted next.

The invariant: a notification is attempted again until its stage is final (ledger/outbox.py::settle), with no
limit on the number of attempts. `next_attempt` follows from the ledger alone, so every peer finds the same.
It is used by `decide` (who sends, what falls back), by the dispatcher (when) and by the API (why it waits).

    the latest attempt    the next one
    accepted              none
    not sent              at once from a peer that has not tried; then after BACKOFF_S for each round
    rejected              after BACKOFF_S, or the channel's Retry-After if that is longer
    ambiguous             after BACKOFF_S; after LATE_MAX possible copies, after LATE_BACKOFF_S

A worse alert in the lane starts the backoff afresh, or takes the place of the message (worse_alerts.py).
The limits and breakers of the channel add to that, and digest_waits.py before the first attempt. A channel
with a permanent error and a fallback is tried only every TROUBLED_RETRY_S. The fallback gets a copy
(`_fallback_reason`), and the original stays.

Two more waits are the sender's (notify/delivery/claims.py): for older notifications of the same lane, and
after an ambiguous attempt for its claim to expire, which takes about 16 s. There, `outcome_of` and
`_ending_without_request` list when a message is given up. What is no longer wanted is withdrawn by
announce.py and ledger/pruning.py.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import takewhile
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.alerting import queue, worse_alerts
from watchtower.core.formatting import clean
from watchtower.core.ledger import outbox
from watchtower.core.ledger.digests import MEMBERS_MAX, can_split, is_part, lanes
from watchtower.core.meanings import AttemptCause
from watchtower.core.model import (
    DRILL_PREFIX,
    HOUR_S,
    RECENT_KEPT,
    RETRY_AFTER_MAX_S,
    Attempt,
    ChannelRow,
    Level,
    NoticeKind,
    Notification,
    Outcome,
    Severity,
    Stage,
    State,
    zero_if_future,
)
from watchtower.core.records.certificates import is_certificate
from watchtower.core.rules import oncall
from watchtower.core.schema.channel_kinds import Traits
from watchtower.core.settings import Channel, Rate, Settings
from watchtower.core.verdicts.selfcheck import NO_SECRET

BACKOFF_S: Final = (1.0, 2.0, 4.0, 8.0, 15.0, 30.0)
DEFERRALS_MAX: Final = 3
"""After this many failures, a deferred message no longer blocks a newer alert of its service."""
LATE_MAX: Final = 3
"""This many possible copies are sent with the normal backoff; most likely all of them arrived."""
LATE_BACKOFF_S: Final = (300.0, 900.0, 1_800.0)
"""The backoff after LATE_MAX copies, for alerts only, in case the channel really hung."""
TROUBLED_RETRY_S: Final = 300.0
"""The retry interval of a channel with a permanent error."""
BLOCKED_RECHECK_S: Final = 1.0
"""How soon to check again while the breakers of all peers are open."""
FAILURES_MAX: Final = 8
"""A message is given up after this many permanent rejections, if the channel accepts others."""
WORSE_WAITS: Final = "a worse alert waits behind it"
BECAUSE_MAX: Final = 200
FALLBACK_AFTER_S: Final = {Severity.CRITICAL: 55.0, Severity.WARNING: 300.0, Severity.INFO: 300.0}
"""The deadlines leave the fallback a few seconds to deliver a critical alert within a minute."""
SLOWED_S: Final = {Severity.CRITICAL: 45.0, Severity.WARNING: 290.0, Severity.INFO: 290.0}
"""The pause between messages beyond the hourly limit; shorter than FALLBACK_AFTER_S."""
TOGETHER_MAX_S: Final = 15.0
"""The longest wait of a message for others that belong into one digest with it."""
GATHER_S: Final = 5.0
BUSY_PER_MINUTE: Final = 10
"""Recoveries are gathered for GATHER_S on a channel that is this busy and has used half its hourly limit."""


class NextAttempt(Struct, frozen=True, kw_only=True):
    """`peer` sends on `channel`, not before `at_wall`, because of `reason`."""

    peer: str
    channel: str
    at_wall: float
    reason: str


class Delay(Struct, frozen=True):
    """The earliest time for an attempt, and the reason for it."""

    at_wall: float
    reason: str


class ChannelState(Struct, frozen=True, kw_only=True):
    """Everything that affects an attempt on one channel at one moment.

    `turns`: the possible senders in order; `closed`: those that cannot reach the channel, with the reason.
    `on_trial`: those of them whose circuit breaker lets one attempt through.
    `gate`: delays every message. `repair`: after a permanent error, delays all but tests, which show whether
    it is fixed. `ceiling`: a hard hourly limit; delays all but the notice about it. `slowed`: why messages
    are spaced out, or ""; `latest_wall`: the end of the latest attempt. `stuck`: lanes with failures;
    `elsewhere`: ids already copied to the fallback. `dead`: ids given up, or refused for their content.
    `traits`: how it treats messages. `copies_recoveries`: its fallback wants recoveries and would show
    them. `is_near_limit`: a storm is using up its hourly limit. `urgent`: its `urgent_messages`, while
    it is slowed. `waits`: its `digest_waits.until_walls`, which only senders and the API fill in.
    `fallback_waits`: a copy for its fallback may have such a wait. `fallback_wakes`: it would wake somebody.
    `worse_walls`: see `worse_alerts.queued_walls`.
    """

    name: str
    turns: tuple[str, ...]
    closed: dict[str, str] = {}
    on_trial: frozenset[str] = frozenset()
    gate: Delay = Delay(0.0, "")
    repair: Delay = Delay(0.0, "")
    ceiling: Delay = Delay(0.0, "")
    slowed: str = ""
    urgent: frozenset[str] = frozenset()
    is_near_limit: bool = False
    latest_wall: float = 0.0
    trouble: str = ""
    fallback: str = ""
    stuck: frozenset[str] = frozenset()
    dead: frozenset[str] = frozenset()
    elsewhere: frozenset[str] = frozenset()
    traits: Traits = Traits()
    copies_recoveries: bool = True
    waits: dict[str, float] = {}
    fallback_waits: bool = False
    fallback_wakes: bool = False
    worse_walls: dict[str, float] = {}

    def opens_wall(self, now_wall: float) -> float:
        """When the next message can be sent; not before `now_wall`."""
        return max(self.gate.at_wall, self.repair.at_wall, self.ceiling.at_wall, now_wall)


def next_attempt(item: Notification, channel: ChannelState, now_wall: float) -> NextAttempt:
    """The next attempt for an unfinished, dead or digested notification. The longest delay decides."""
    peer = _next_sender(item, channel)
    worse_wall = zero_if_future(channel.worse_walls.get(item.id, 0.0), now_wall)
    delays = (_backoff(item, peer, now_wall, worse_wall), *_channel_delays(item, channel))
    longest = max(delays, key=lambda delay: delay.at_wall)
    why = _fallback_reason(item, channel, longest, now_wall)
    if why:
        return NextAttempt(peer=channel.turns[0], channel=channel.fallback, at_wall=now_wall, reason=why)
    return NextAttempt(peer=peer, channel=channel.name, at_wall=longest.at_wall, reason=longest.reason)


def _channel_delays(item: Notification, channel: ChannelState) -> Iterator[Delay]:
    """The delays of the channel that apply to this item."""
    yield channel.gate
    if not _tests_channel(item):
        yield channel.repair
    if item.kind is not NoticeKind.CEILING:
        yield channel.ceiling
        yield _pause(item, channel)
    if is_gathered(item, channel):
        since_wall = min(item.created_wall, channel.latest_wall)
        yield Delay(since_wall + GATHER_S, "the channel is near its hourly limit")
    if item.id in channel.waits:
        yield Delay(channel.waits[item.id], "it waits for others, to be sent with them in one digest")


def _is_drill(item: Notification) -> bool:
    return item.service.startswith(DRILL_PREFIX)


def _tests_channel(item: Notification) -> bool:
    """True for a test message and for the first attempt of a drill."""
    return item.kind is NoticeKind.TEST or (_is_drill(item) and not item.failures)


def _next_sender(item: Notification, channel: ChannelState) -> str:
    """The next sender among the peers that are not known to be cut off from the channel.

    After a failure to connect, or a timeout, it is the one that tried least recently. Rejections are due to
    the channel, so the peer changes only after every second one.
    """
    peers = _possible_senders(channel)
    unreached = _latest_attempts(item, _may_be_the_path)
    if unreached:
        last_tried = {attempt.peer: place for place, attempt in enumerate(unreached)}
        return min(peers, key=lambda peer: last_tried.get(peer, -1))
    return peers[(item.failures // 2) % len(peers)]


def _possible_senders(channel: ChannelState) -> list[str]:
    """The peers that can reach the channel; or else those whose breaker allows a trial; or else all."""
    able = [peer for peer in channel.turns if peer not in channel.closed]
    if able:
        return able
    on_trial = [peer for peer in channel.turns if peer in channel.on_trial]
    return on_trial or list(channel.turns)


def _may_be_the_path(attempt: Attempt) -> bool:
    """True if the attempt may have failed only because of the network of its sender."""
    return attempt.outcome is Outcome.NOT_SENT or is_unanswered(attempt)


def is_unanswered(attempt: Attempt) -> bool:
    """True if the attempt timed out.

    The sender's network path may be at fault: one that drops large packets still lets a peer connect.
    """
    return attempt.outcome is Outcome.AMBIGUOUS and attempt.cause.is_unanswered


def _latest_attempts(item: Notification, condition: Callable[[Attempt], bool]) -> list[Attempt]:
    """The latest consecutive attempts that meet the condition, oldest first."""
    return list(takewhile(condition, reversed(item.attempts)))[::-1]


# Backoff and limits


def _backoff(item: Notification, peer: str, now_wall: float, worse_wall: float) -> Delay:
    """The item's backoff. If nothing was sent, a peer that has not tried yet does not wait.

    If a worse alert has waited behind it since `worse_wall`, only the failures after that count. That is the
    backoff which the alert would have had by itself.
    """
    if not item.failures:
        return Delay(min(item.created_wall, now_wall), "first attempt")
    # A time in the future would delay the retry until then.
    settled_wall = zero_if_future(item.settled_wall, now_wall)
    unsent = _latest_attempts(item, lambda attempt: attempt.outcome is Outcome.NOT_SENT)
    if unsent and all(attempt.peer != peer for attempt in unsent):
        return Delay(settled_wall, f"peer {unsent[-1].peer} could not reach the channel")
    copy_count = copies(item)
    if copy_count >= LATE_MAX and not worse_wall:
        late_s = LATE_BACKOFF_S[min(copy_count - LATE_MAX, len(LATE_BACKOFF_S) - 1)]
        return Delay(
            settled_wall + late_s, f"{copy_count} copies may have been delivered, none was confirmed"
        )
    rounds = _rounds(item, unsent)
    if worse_wall:
        rounds = min(rounds, sum(attempt.at_wall >= worse_wall for attempt in item.attempts))
    backoff_s = BACKOFF_S[min(rounds, len(BACKOFF_S)) - 1] if rounds else 0.0
    asked_s = min(item.retry_after_s, RETRY_AFTER_MAX_S)
    if asked_s > backoff_s:
        return Delay(settled_wall + asked_s, "the channel asked to wait")
    return Delay(settled_wall + backoff_s, f"attempt {item.failures} failed" if rounds else WORSE_WAITS)


def _rounds(item: Notification, unsent: list[Attempt]) -> int:
    """How often the item has failed. While nothing is sent, one attempt by each peer counts once."""
    if not unsent:
        return item.failures
    # The ledger keeps the latest attempts only: when all of those were unsent, so were the earlier ones.
    count = item.failures if len(unsent) == len(item.attempts) else len(unsent)
    return count // len({attempt.peer for attempt in unsent})


def _repair_gate(row: ChannelRow, *, has_fallback: bool) -> Delay:
    """Retry rarely after a permanent error, provided that there is a fallback."""
    if not row.trouble or not has_fallback:
        return Delay(0.0, "")
    tried_wall = max(row.recent, default=0.0)
    return Delay(tried_wall + TROUBLED_RETRY_S, f"it cannot work as configured: {row.trouble}")


def _token_wall(recent: tuple[float, ...], rate: Rate) -> float:
    """When the token bucket has its next token, given the times of the `recent` attempts."""
    if rate.every_s <= 0 or not recent:
        return 0.0
    # If older attempts were dropped, all that is known is that the first of these had a token.
    tokens = float(rate.burst) if len(recent) < RECENT_KEPT else 1.0
    last_wall = min(recent)
    for at_wall in sorted(recent):
        tokens = min(float(rate.burst), tokens + (at_wall - last_wall) / rate.every_s) - 1.0
        last_wall = at_wall
    return last_wall + (1.0 - tokens) * rate.every_s if tokens < 1.0 else 0.0


def _limit_reason(row: ChannelRow, rate: Rate, now_wall: float) -> str:
    """The reason if the limit of the current hour is reached, or ""."""
    if row.hour != int(now_wall // HOUR_S) or row.hour_sent < rate.hour:
        return ""
    return f"the channel has reached its limit of {rate.hour} messages an hour"


def _pause(item: Notification, channel: ChannelState) -> Delay:
    """The pause on a slowed channel. Messages sent after the item was queued do not extend it."""
    # An item that was attempted cannot join a digest, and would block more severe items in its lane.
    if not channel.slowed or item.failures or item.attempt or _tests_channel(item):
        return Delay(0.0, "")
    if channel.traits.shows_only_alerts and item.kind.is_end:  # closing a page disturbs nobody
        return Delay(0.0, "")
    since_wall = min(item.created_wall, channel.latest_wall)
    # A summary can cover alerts of any severity.
    is_urgent = item.kind is NoticeKind.MISSED or item.id in channel.urgent
    severity = Severity.CRITICAL if is_urgent else item.notice.severity
    return Delay(since_wall + SLOWED_S[severity], channel.slowed)


def _is_near_limit(row: ChannelRow, rate: Rate, now_wall: float) -> bool:
    if row.hour != int(now_wall // HOUR_S) or 2 * row.hour_sent < rate.hour:
        return False
    return sum(now_wall - wall < 60 for wall in row.recent) >= BUSY_PER_MINUTE


def is_gathered(item: Notification, channel: ChannelState) -> bool:
    """True for a recovery, or a digest of them, that waits for more so that the hourly limit lasts.

    Only a message that later ones can join waits. An alert behind it does so, and thereby ends the wait.
    """
    if not channel.is_near_limit or channel.traits.has_pages:
        return False
    if item.attempt or item.notice.group or _is_drill(item):
        return False
    if item.kind is NoticeKind.DIGEST:
        return item.notice.level is Level.UP and len(item.members) < MEMBERS_MAX and not is_part(item)
    return item.kind is NoticeKind.RESOLVED


def is_hopeless(item: Notification, row: ChannelRow) -> bool:
    """True if one more permanent rejection must be due to the message, as the channel accepts others."""
    first_wall = item.attempts[0].at_wall if item.attempts else row.accepted_wall
    return item.failures + 1 >= FAILURES_MAX and row.accepted_wall > first_wall


def _is_unacceptable(item: Notification) -> bool:
    """True if the item was given up, or its latest attempt was refused for its content."""
    if item.stage.finished or not item.attempts:
        return item.stage is Stage.DEAD
    return item.attempts[-1].cause.is_refused


def is_filtered(item: Notification) -> bool:
    """True if the item is refused, or repeatedly deferred, because of its content."""
    return item.is_singled_out and (_is_unacceptable(item) or item.failures >= DEFERRALS_MAX)


def is_in_the_way(state: State, item: Notification) -> bool:
    """True if the item is filtered and blocks a newer alert.

    Alerts of open incidents are tried longer, unless the newer one is worse.
    """
    if not is_filtered(item) or can_split(state, item):
        return False
    if worse_alerts.in_same_lanes(state, item):
        return True
    parts = outbox.listed_members(state, item) if item.kind is NoticeKind.DIGEST else (item,)
    if item.failures < FAILURES_MAX and any(outbox.is_problem_open(state, part) for part in parts):
        return False
    lanes = {part.lane for part in parts}
    return any(
        other.lane in lanes and outbox.is_problem_open(state, other) and outbox.is_unfinished(state, other)
        for other in state.notifications.values()
        if item.id not in (other.id, other.digest) and not other.is_held
    )


def is_superseded_by_worse(state: State, item: Notification) -> bool:
    """True if the item has probably arrived, and further copies would only delay a worse alert.

    A single alert gives way after one copy, because the worse one says what holds now. A recovery, or the
    other members of a digest, would be lost if the channel did hang, so those get LATE_MAX copies.
    """
    if not item.attempts or item.attempts[-1].outcome is not Outcome.AMBIGUOUS:
        return False
    if copies(item) >= LATE_MAX:
        return bool(worse_alerts.behind(state, item))
    is_replaceable = item.kind.is_alert and not item.attempts[-1].cause.is_bad_gateway
    return is_replaceable and bool(worse_alerts.in_same_lanes(state, item))


def copies(item: Notification) -> int:
    """How many of the latest consecutive attempts may each have delivered a copy."""
    return len(_latest_attempts(item, lambda attempt: is_copy(attempt.outcome, attempt.cause)))


def is_copy(outcome: Outcome, cause: AttemptCause) -> bool:
    """True if an attempt with this outcome may have delivered another copy."""
    return outcome is Outcome.AMBIGUOUS and not (cause.is_bad_gateway or cause.is_only_copy)


def is_last_copy(item: Notification) -> bool:
    """True if the next possible copy is the last."""
    count = copies(item) + 1
    is_informational = item.kind is NoticeKind.CEILING or item.notice.level is Level.UP
    return count >= (LATE_MAX if is_informational else LATE_MAX + len(LATE_BACKOFF_S))


# Falling back


def _fallback_reason(item: Notification, channel: ChannelState, latest: Delay, now_wall: float) -> str:
    """Why the item must be copied to the fallback now, or ""."""
    # A drill tests its own channel, so it never falls back.
    if not channel.fallback or not item.kind.is_of_incident or _is_drill(item):
        return ""
    if item.id in channel.elsewhere or not can_fall_back(item, channel):
        return ""
    if _is_unacceptable(item) or item.digest in channel.dead:
        did = "confirmed no copy of it" if copies(item) else "rejected it"
        cause = item.attempts[-1].cause if item.attempts else AttemptCause()
        return _reason_text(f"{channel.name} {did}", cause.refusal if cause.is_refused else _last_error(item))
    is_gated = latest.at_wall > now_wall
    if channel.trouble and is_gated:
        return _reason_text(f"{channel.name} cannot work as configured", channel.trouble)
    return _overdue_reason(item, channel, latest.reason if is_gated else "", now_wall)


def can_fall_back(item: Notification, channel: ChannelState) -> bool:
    """False for a recovery that the fallback does not want, and a certificate's warning that would page.

    A pager gets its own recovery if it has a page to close.
    """
    if channel.fallback_wakes and not channel.traits.wakes_on_call and is_certificate(item.service):
        return False
    return channel.copies_recoveries or not item.kind.is_end


def _overdue_reason(item: Notification, channel: ChannelState, gated: str, now_wall: float) -> str:
    """The reason to fall back if the item is overdue, or is critical and is going to be overdue.

    `gated` is what delays it now, or "".
    """
    after_s = FALLBACK_AFTER_S[item.notice.severity]
    is_failing = item.failures > 0 or item.lane in channel.stuck
    if is_failing and item.stage is Stage.DIGESTED and channel.fallback_waits:
        after_s -= TOGETHER_MAX_S  # the copies need that time to become one digest again
    is_delayed = bool(gated) or is_failing
    since_wall = outbox.waits_since_wall(item, now_wall)
    if is_delayed and now_wall - since_wall > after_s:
        return _reason_text(
            f"{channel.name} has not accepted it for {after_s:g} s", _last_error(item) or gated
        )
    will_be_late = channel.opens_wall(now_wall) > since_wall + after_s
    if gated and will_be_late and item.notice.severity is Severity.CRITICAL:
        return _reason_text(f"{channel.name} cannot accept it within {after_s:g} s", gated)
    return ""


def _last_error(item: Notification) -> str:
    return item.attempts[-1].detail if item.attempts else ""


def _reason_text(what: str, why: str) -> str:
    return clean(f"{what}: {why}" if why else what, BECAUSE_MAX)


# Channel state


def channel_state(
    channel: Channel | None,
    name: str,
    row: ChannelRow,
    *,
    turns: tuple[str, ...],
    closed: dict[str, str],
    now_wall: float,
    on_trial: frozenset[str] = frozenset(),
) -> ChannelState:
    """The state of one channel without its fallback; `channel` is None if it is not configured."""
    rate = channel.rate if channel else Rate()
    used_up = _limit_reason(row, rate, now_wall)
    traits = channel.traits if channel else Traits()
    next_hour_wall = (now_wall // HOUR_S + 1) * HOUR_S
    gates = [
        Delay(row.retry_at_wall, "the channel asked to wait"),
        Delay(_token_wall(row.recent, rate), f"at most one message every {rate.every_s:g} s"),
    ]
    if turns and all(peer in closed and peer not in on_trial for peer in turns):
        why = f"the circuit breakers of all peers are {closed[turns[0]]}"
        gates.append(Delay(now_wall + BLOCKED_RECHECK_S, why))
    repair = _repair_gate(row, has_fallback=channel is not None and bool(channel.fallback))
    trouble = row.trouble
    if channel is not None and channel.lacks_secret:
        # Nothing is attempted, so the ledger has no error that would outlast the repair.
        trouble = NO_SECRET
        repair = Delay(now_wall + BLOCKED_RECHECK_S, trouble)
    return ChannelState(
        name=name,
        turns=turns,
        closed=closed,
        on_trial=on_trial,
        gate=max(gates, key=lambda gate: gate.at_wall),
        repair=repair,
        ceiling=Delay(next_hour_wall, used_up) if used_up and rate.is_hard else Delay(0.0, ""),
        slowed=used_up if traits.can_be_slowed and not rate.is_hard else "",
        is_near_limit=traits.can_be_slowed and _is_near_limit(row, rate, now_wall),
        latest_wall=max(row.recent, default=0.0),
        trouble=trouble,
        traits=traits,
    )


def urgent_messages(state: State, channel: str) -> frozenset[str]:
    """The ids of the channel's messages that are critical, or that a critical one waits for.

    They all get the short pause. On a pager, a milder message about another page cannot share its digest.
    """
    urgent: set[str] = set()
    urgent_lanes: set[str] = set()
    queued = (item for item in state.queued() if item.channel == channel)
    for item in sorted(queued, key=lambda item: -item.order):
        own_lanes = lanes(state, item) if item.kind is NoticeKind.DIGEST else {item.lane}
        if item.notice.severity is Severity.CRITICAL or own_lanes & urgent_lanes:
            urgent.add(item.id)
            urgent_lanes |= own_lanes
    return frozenset(urgent)


def channel_states(
    state: State, settings: Settings, turns: tuple[str, ...], now_wall: float
) -> dict[str, ChannelState]:
    """Every channel that is configured or has something in the outbox; `turns`: who may send, in order."""
    items = state.notifications.values()
    stuck = frozenset(_stuck_lanes(state, settings))
    dead = frozenset(item.id for item in items if _is_unacceptable(item))
    fallbacks = {
        name: oncall.fallback_of(name, settings, state.swaps, now_wall) for name in settings.channels
    }
    copied = _copied_to_fallback(state, settings, fallbacks)
    worse_walls = worse_alerts.queued_walls(state)
    by_name = {}
    for name in dict.fromkeys((*settings.channels, *(item.channel for item in items))):
        channel = settings.channels.get(name)
        row = state.channels.get(name, ChannelRow())
        closed = {peer: why for peer in turns if (why := state.row(peer).paths.get(name))}
        fallback = settings.channels.get(fallbacks.get(name, ""))
        on_trial = frozenset(peer for peer in closed if state.row(peer).allows_trial(name))
        alone = channel_state(
            channel, name, row, turns=turns, closed=closed, on_trial=on_trial, now_wall=now_wall
        )
        by_name[name] = replace(
            alone,
            urgent=urgent_messages(state, name) if alone.slowed else frozenset(),
            fallback=fallbacks.get(name, ""),
            traits=settings.traits(name),
            copies_recoveries=fallback is None
            or (fallback.resolved and not fallback.traits.shows_only_alerts),
            fallback_waits=bool(fallback and fallback.traits.is_for_people),
            fallback_wakes=fallback is not None and fallback.traits.wakes_on_call,
            stuck=stuck,
            worse_walls=worse_walls,
            dead=dead,
            elsewhere=frozenset(copied.get(name, ())),
        )
    return by_name


def _copied_to_fallback(state: State, settings: Settings, fallbacks: dict[str, str]) -> dict[str, set[str]]:
    """By channel, the ids of the notifications whose transition its fallback has too."""
    if not any(channel.fallback for channel in settings.channels.values()):
        return {}
    items = state.notifications.values()
    announced = {
        outbox.transition_key(item, item.channel)
        for item in items
        if item.kind.is_of_incident and not outbox.is_withdrawn(state, item)
    }
    on_call = _notified_on_call(state, settings)
    copied: dict[str, set[str]] = {}
    for item in items:
        channel = settings.channels.get(item.channel)
        if channel is None or not channel.fallback:
            continue
        others = {fallbacks[item.channel], *on_call.get((channel.fallback, item.about), ())}
        if any(outbox.transition_key(item, other) in announced for other in others - {item.channel}):
            copied.setdefault(item.channel, set()).add(item.id)
    return copied


def _notified_on_call(state: State, settings: Settings) -> dict[tuple[str, outbox.About], set[str]]:
    """Who was notified while on call, by fallback rotation and incident. A handover does not repeat this."""
    found: dict[tuple[str, outbox.About], set[str]] = {}
    for name in sorted(
        settings.rotations.keys() & {channel.fallback for channel in settings.channels.values()}
    ):
        for item in state.notifications.values():
            if oncall.went_to(name, item, settings, state.swaps):
                found.setdefault((name, item.about), set()).add(item.channel)
    return found


def _stuck_lanes(state: State, settings: Settings) -> Iterator[str]:
    """Lanes in which something fails, by itself or in a digest, or waits for its group."""
    yield from (item.lane for item in state.held())
    yield from (item.lane for item in queue.early_group_recoveries(state.queued(), settings))
    for item in state.notifications.values():
        if not item.failures or not outbox.is_unfinished(state, item):
            continue
        yield item.lane
        yield from (state.notifications[name].lane for name in item.members if name in state.notifications)


# Undelivered alerts


class Waiting(Struct, frozen=True, kw_only=True):
    """A queued message with its alerts (itself, or a digest's members); overdue from `late_wall` on."""

    channel: str
    parts: tuple[Notification, ...]
    since_wall: float
    late_wall: float


def undelivered(state: State) -> list[Notification]:
    """Notifications of open incidents that neither their channel nor a fallback has delivered, in order."""
    covered = outbox.fallback_deliveries(state)
    replaced = outbox.replaced_follow_up_ids(state, state.notifications.values())
    owed = [
        item
        for item in state.notifications.values()
        if _is_owed(state, item)
        and item.id not in replaced
        and outbox.transition_key(item, item.channel) not in covered
    ]
    return sorted(owed, key=lambda item: item.order)


def _is_owed(state: State, item: Notification) -> bool:
    """True for a notification of an open incident that is due, and is unfinished or was given up."""
    if not item.kind.is_of_incident or item.is_retracted or item.is_held:
        return False
    stage = outbox.message_of(state, item).stage
    return (stage is Stage.DEAD or not stage.finished) and outbox.is_problem_open(state, item)


def refused(state: State) -> list[Notification]:
    """The undelivered notifications that were given up or wait for a permanent error to be fixed."""
    return [item for item in _undelivered_after_failure(state) if _is_refused(state, item)]


def failing(state: State, now_wall: float) -> list[Notification]:
    """The undelivered notifications that are refused, or have failed and are overdue."""
    return [
        item
        for item in _undelivered_after_failure(state)
        if _is_refused(state, item)
        or (
            outbox.message_of(state, item).failures
            and now_wall - outbox.waits_since_wall(item, now_wall) > FALLBACK_AFTER_S[item.notice.severity]
        )
    ]


def unknown(state: State, now_wall: float) -> frozenset[int]:
    """Open incidents whose outage or warning has a failing notification and no delivered one."""
    failed = {item.about for item in failing(state, now_wall)}
    if not failed:
        return frozenset()
    items = state.notifications.values()
    known = {item.about for item in items if item.about in failed and outbox.is_delivered(state, item)}
    return frozenset(
        number for number, outage in failed - known if outage == state.incidents[number].outage_number
    )


def _undelivered_after_failure(state: State) -> list[Notification]:
    """Like `undelivered`, but only for the subjects of messages that have failed."""
    subjects = {item.service for item in outbox.with_members(state, failed_messages(state))}
    return undelivered(outbox.narrowed_to_subjects(state, subjects)) if subjects else []


def failed_messages(state: State) -> list[Notification]:
    """The messages that are still to be sent after a failure, and those that were given up."""
    retried = [item for item in indexes.failed(state) if not item.stage.finished]
    return retried + state.messages_in(Stage.DEAD)


def _is_refused(state: State, item: Notification) -> bool:
    message = outbox.message_of(state, item)
    row = state.channels.get(item.channel)
    return _is_unacceptable(message) or bool(message.failures and row is not None and row.trouble)


def waiting(state: State) -> list[Waiting]:
    """The queued messages with alerts that no fallback has delivered; not tests, summaries or posts."""
    covered = outbox.fallback_deliveries(state)
    found = []
    for item in state.queued():
        if item.kind.may_wait:
            continue
        parts = outbox.undelivered_parts(state, item, covered)
        if parts:
            since = min(part.created_wall for part in parts)
            late = min(part.created_wall + FALLBACK_AFTER_S[part.notice.severity] for part in parts)
            found.append(Waiting(channel=item.channel, parts=tuple(parts), since_wall=since, late_wall=late))
    return found
