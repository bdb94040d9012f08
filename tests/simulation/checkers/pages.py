"""The receivers reflect the actual outages within the guaranteed time.

A service that is down, routed and not muted has an open page, or DOWN as its last message. A healthy service
has neither, and no page outlasts the outages that it names. Only seconds in which a peer could have corrected
the receiver count.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final

from simulation import audience, configuration, placement
from simulation.audience import Promise
from simulation.grouping import NO_ENDS, SWITCH
from simulation.history import History, Second
from simulation.plans import NODES, PODS
from simulation.receivers import OWN, Delivery, Pager, Reader, Word, read
from simulation.replay import Replay

PROMISED_S: Final = 60
"""docs/guarantees.md: critical alerts are delivered within a minute, despite faults."""
UNHINDERED_S: Final = 15
"""The limit while no peer or channel has had a fault, even with a slow pager and many recoveries."""
HANDOVER_S: Final = configuration.WITHOUT_QUORUM_AFTER_S + 15
"""Extra time without a majority, until the loss is confirmed and a peer has become the sender."""
UNCONFIRMED_BURST: Final = 3
"""After this many alerts without a majority, a channel gets one a minute."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Everything that a receiver has wrong for too long, and every key that is closed unopened."""
    ends = _Ends(history, replay)
    waiting = list(history.deliveries)
    for second in history.seconds:
        while waiting and waiting[0].at <= second.at:
            yield from ends.take(waiting.pop(0))
        yield from ends.compare(second)


class _Ends:
    """All receivers, and how long each has shown a wrong status."""

    def __init__(self, history: History, replay: Replay) -> None:
        self._history = history
        self._replay = replay
        self._promises = audience.promises(history)
        self._suppress_s = audience.settings_of(history).alerting.suppress_s
        self._receivers = {
            name: Pager() if way == "merging" else Reader()
            for name, way in configuration.CHANNEL_KINDS.items()
        }
        self._unconfirmed: Counter[str] = Counter()
        self._wrong: dict[object, tuple[int, frozenset[float]]] = {}
        """How many seconds were counted, and the further times that circumstances allow."""

    def take(self, delivery: Delivery) -> Iterator[str]:
        """Hand one request to its receiver."""
        receiver = self._receivers[delivery.channel]
        is_unknown = (
            isinstance(receiver, Pager) and delivery.closes and delivery.key not in receiver.ever_opened
        )
        # Not guaranteed: after a fault, a sender may not know whether the alert has arrived.
        if is_unknown and not self._history.is_hindered(delivery.at):
            yield f"{delivery.at:.2f} {delivery.channel} is asked to close {delivery.key}, which it never had"
        receiver.take(delivery)
        is_alert = any(word is Word.DOWN and name != OWN for name, word in read(delivery).items())
        self._unconfirmed[delivery.channel] += is_alert and not delivery.is_confirmed

    def compare(self, second: Second) -> Iterator[str]:
        """Add this second to every current mismatch."""
        before, self._wrong = self._wrong, {}
        for what, counts, more_s in (*self._lacking(second), *self._stale(second)):
            counted, allowances = before.get(what, (0, frozenset()))
            allowances |= {*more_s, *(() if second.has_majority else (HANDOVER_S,))}
            self._wrong[what] = counted + counts, allowances
            promised_s = PROMISED_S if self._history.is_hindered(second.at) else UNHINDERED_S
            if counts and counted == int(promised_s + self._history.pause_s + sum(allowances)):
                yield f"{second.at:.0f} {what}, for {counted} s in which a peer could have put it right"

    def _lacking(self, second: Second) -> Iterator[tuple[str, bool, tuple[float, ...]]]:
        """Outages that a receiver does not show."""
        for promise in self._promises:
            name, channels = promise.service, promise.channels
            if name not in second.down or any(self._receivers[one].shows_down(name) for one in channels):
                continue
            if self._is_lost(name, channels, second.at):
                continue
            counts = self._is_watched(name, second) and second.accepting.issuperset(channels)
            counts &= (promise.is_probed or second.has_majority) and not self._may_be_muted(promise, second)
            more_s = [promise.found_s + promise.held_s, self._suppress_s * (promise.cause in second.failing)]
            if promise.source in second.failing:
                counts = False
                more_s.append(promise.released_s)
            if (
                not second.has_majority
                and max(self._unconfirmed[one] for one in channels) >= UNCONFIRMED_BURST
            ):
                more_s.append(60.0)
            yield f"{name} is down, and {' or '.join(channels)} does not show it", counts, tuple(more_s)

    def _is_watched(self, service: str, second: Second) -> bool:
        return any(placement.may_probe(peer, service, self._history.shape) for peer in second.senders)

    def _may_be_muted(self, promise: Promise, second: Second) -> bool:
        history, cause = self._history, promise.cause if promise.cause in second.failing else ""
        spells = [
            *(spell for name in (promise.service, cause) for spell in history.mutes(name)),
            *history.of("acknowledged", cause),
            *(history.of("acknowledged", promise.service) if promise.is_step else ()),
        ]
        return any(spell.since <= second.at <= spell.until for spell in spells)

    def _stale(self, second: Second) -> Iterator[tuple[str, bool, tuple[float, ...]]]:
        """Pages and last messages that show a healthy service as DOWN."""
        found_s = max(promise.found_s for promise in self._promises if not promise.is_step)
        # Each page takes a request to close.
        found_s += self._history.peaks["seconds for a request"] * len(NODES)
        probed = {promise.service for promise in self._promises if promise.is_probed}
        for channel, receiver in self._receivers.items():
            for named, by in receiver.claims():
                if channel == SWITCH or (channel == NO_ENDS and named.issubset(PODS)):
                    continue  # the channel has disabled these recoveries
                if named & second.failing or (OWN in named and self._may_be_troubled(second)):
                    continue
                if self._is_unreturned(by, second.at) or self._may_wait(channel, named):
                    continue
                counts = channel in second.accepting and second.watchers >= second.needed
                counts &= all(self._is_watched(name, second) for name in named)
                counts &= second.has_majority or (named <= probed and self._is_known(named, by, second))
                what = f"all is well, and {channel} still shows {by.subject!r} of {by.at:.0f}"
                held_s = max((one.held_s for one in self._promises if one.service in named), default=0.0)
                yield what, counts, (found_s + held_s,)

    def _may_be_troubled(self, second: Second) -> bool:
        """Whether a peer, a channel or an experiment may still be in trouble. convergence.py checks that."""
        incidents = self._replay.state.incidents.values()
        watched = {promise.service for promise in self._promises}
        own = (one for one in incidents if not one.alert and one.service not in watched)
        return second.at < self._history.healed_at or any(
            one.is_open or self._replay.closed[one.number].at > second.at for one in own
        )

    def _is_known(self, named: frozenset[str], by: Delivery, second: Second) -> bool:
        """Not guaranteed: the recovery from an outage that only currently absent peers know of."""
        history, at = self._history, second.at
        running, then = history.running(at), history.running(by.at)
        if not by.is_confirmed:
            sender = history.processes[by.process].peer
            return sender in running or not all(
                any(cut.since <= by.at and at <= cut.until for cut in history.of("cut", f"{sender} {peer}"))
                for peer in running
            )
        cut_off = {peer for peer in then if history.is_during("no quorum", peer, by.at)}
        latest = {
            one.name: one for one in self._replay.opened.values() if one.name in named and one.at <= by.at
        }
        majority_at = max((one.at for one in history.seconds if one.has_majority and one.at < at), default=0)
        losses = (one for one in history.spells if one.what in ("wiped", "damaged"))
        without_ledger = {one.who for one in losses if majority_at < one.since < at}
        if by.at > majority_at - 2:  # a peer may not know that the last entries were committed
            claim = min(one.entry for one in self._replay.claims if one.id == by.id)
            without_ledger |= {peer for peer, entries in second.entries.items() if entries < claim}
        present = running & (then - cut_off - without_ledger)
        witnesses = present.intersection(*(one.seen_by for one in latest.values()))
        return bool(witnesses)

    def _is_unreturned(self, by: Delivery, at: float) -> bool:
        """Not guaranteed: what a peer has sent without a majority, if it then lost its disk."""
        wipes = self._history.of("wiped", self._history.processes[by.process].peer)
        return not by.is_confirmed and any(by.posted_at <= spell.since <= at for spell in wipes)

    def _is_lost(self, service: str, channels: tuple[str, ...], at: float) -> bool:
        """Whether a channel was told of a recovery that no peer remembers."""
        return any(
            one.channel in channels and self._is_unreturned(one, at) and read(one).get(service) is Word.UP
            for one in self._history.deliveries
            if not one.is_confirmed
        )

    def _may_wait(self, channel: str, named: frozenset[str]) -> bool:
        """Whether five minutes are promised, which is longer than a run."""
        history = self._history
        if channel in configuration.FALLBACKS and history.of("forbids", channel):
            return True
        mild = {service for _, service, condition in history.truth if condition == "slow"}
        mild |= {OWN, *(service for _, service, _, _ in history.misled)}
        return bool(history.pause_s and named & mild) and configuration.CHANNEL_KINDS[channel] != "merging"
