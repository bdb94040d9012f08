"""The receivers reflect the actual outages within the guaranteed time.

A service that is down, routed and not muted has an open page, or DOWN as its last message, on each of its
channels. A healthy service has neither, and no page outlasts the outages that it names.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import takewhile

from msgspec import Struct
from simulation import audience, configuration, delays, placement
from simulation.audience import Promise
from simulation.delays import UNHINDERED_S
from simulation.exemptions import Delay, Exemption, Span, longer
from simulation.grouping import NO_ENDS, SWITCH, WATCHDOG
from simulation.history import History, Second
from simulation.plans import NODES, PODS
from simulation.receivers import OWN, Delivery, Pager, Reader, Word, read
from simulation.replay import Replay

from watchtower.core.model import Opinion


class _Stale(Struct, frozen=True):
    """A page or a last message that shows services as down, of which none fails."""

    named: frozenset[str]
    by: Delivery


def check(history: History, replay: Replay) -> Iterator[str]:
    """Everything that a receiver has wrong for too long."""
    for mismatch, seconds in _mismatches(history):
        if isinstance(mismatch, Promise):
            what = f"{mismatch.service} is down, and {' or '.join(mismatch.channels)} does not show it"
            found_s = mismatch.found_s + mismatch.held_s
            reasons = _delays_of_alert(history, mismatch, seconds[0])
        else:
            by = mismatch.by
            what = f"all is well, and {by.channel} still shows {by.subject!r} of {by.at:.0f}"
            found_s = max((_recovery_found_s(history, name) for name in mismatch.named), default=0.0)
            reasons = _delays_of_recovery(history, replay, mismatch)
        if at := history.exemptions.overdue_at(seconds, found_s + history.slower_s + UNHINDERED_S, reasons):
            yield f"{at:.0f} {what}, from {seconds[0]:.0f} to {seconds[-1]:.0f}"


def _mismatches(history: History) -> Iterator[tuple[Promise | _Stale, list[float]]]:
    """Each unbroken period in which a receiver lacks an outage or keeps one, with its seconds."""
    kinds = configuration.CHANNEL_KINDS
    receivers = {name: Pager() if way == "merging" else Reader() for name, way in kinds.items()}
    promises = audience.promises(history.shape)
    waiting = deque(history.deliveries)
    lasting: dict[Promise | _Stale, list[float]] = {}
    for second in history.seconds:
        while waiting and waiting[0].at <= second.at:
            delivery = waiting.popleft()
            receivers[delivery.channel].take(delivery)
        current = [*_lacking(promises, receivers, second), *_stale(receivers, second)]
        for ended in [mismatch for mismatch in lasting if mismatch not in current]:
            yield ended, lasting.pop(ended)
        for mismatch in current:
            lasting.setdefault(mismatch, []).append(second.at)
    yield from lasting.items()


def _lacking(
    promises: Sequence[Promise], receivers: dict[str, Pager | Reader], second: Second
) -> Iterator[Promise]:
    for promise in promises:
        name = promise.service
        if name in second.down and not any(receivers[one].shows_down(name) for one in promise.channels):
            yield promise


def _stale(receivers: dict[str, Pager | Reader], second: Second) -> Iterator[_Stale]:
    for channel, receiver in receivers.items():
        for named, by in receiver.claims():
            has_no_recoveries = channel == SWITCH or (channel == NO_ENDS and named.issubset(PODS))
            if not has_no_recoveries and named.isdisjoint(second.failing):
                yield _Stale(named, by)


# ---- alerts


def _delays_of_alert(history: History, promise: Promise, since: float) -> Iterator[Delay]:
    name, channels = promise.service, promise.channels
    suppress_s = audience.settings_of(history.shape).alerting.suppress_s
    yield Delay(Exemption.MUTED, delays.muted(history, promise))
    yield Delay(Exemption.CAUSE_FAILS, delays.believed_failing(history, promise.cause), suppress_s)
    yield Delay(
        Exemption.INHIBITED, longer(delays.believed_failing(history, promise.source), promise.released_s)
    )
    if not promise.is_probed:
        yield Delay(Exemption.NEEDS_MAJORITY, delays.without_majority(history))
    yield from delays.of_probing(history, name)
    yield from delays.of_a_lost_site(history, name)
    yield from delays.of_delivery(history, channels)
    own = [
        one for one in history.deliveries if one.channel in channels and one.at <= since and name in read(one)
    ]
    # Another peer may have closed its own page since, because the ledger takes the first to be open.
    unconfirmed = takewhile(lambda one: not one.is_confirmed, reversed(own))
    recoveries = [one for one in unconfirmed if read(one)[name] is Word.UP]
    yield Delay(Exemption.LOST_DISK, [at for one in own[-1:] + recoveries for at in _forgotten(history, one)])


def _forgotten(history: History, sent: Delivery) -> list[Span]:
    sender = history.processes[sent.process].peer
    return [] if sent.is_confirmed else delays.forgotten(history, sender, sent.posted_at)


# ---- recoveries


def _recovery_found_s(history: History, name: str) -> float:
    held = (promise.held_s for promise in audience.promises(history.shape) if promise.service == name)
    return audience.found_s(history.shape, name) + max(held, default=0.0)


def _delays_of_recovery(history: History, replay: Replay, stale: _Stale) -> Iterator[Delay]:
    named, by, channel = stale.named, stale.by, stale.by.channel
    if OWN in named:
        yield Delay(Exemption.OWN_INCIDENT, _own_troubles(history, replay))
    if by in history.later_notices():
        yield Delay(Exemption.FLAPPING_MAJORITY, history.spans("no quorum") + history.spans("paused"))
    probed = {promise.service for promise in audience.promises(history.shape) if promise.is_probed}
    if named <= probed:
        unknown = history.when(
            lambda second: not (second.has_majority or _is_known(history, replay, stale, second))
        )
        yield Delay(Exemption.ABSENT_WITNESS, unknown)
    else:
        yield Delay(Exemption.NEEDS_MAJORITY, delays.without_majority(history))
    if not by.is_confirmed:
        yield Delay(
            Exemption.AWAITS_SENDER, history.when(lambda second: _is_awaited(history, stale, second.at))
        )
    for name in sorted(named):
        yield from delays.of_probing(history, name, needed=_needed_to_end(history, replay, name, by))
    is_mild = configuration.CHANNEL_KINDS[channel] != "merging" and not named.isdisjoint(_mild(history))
    yield from delays.of_delivery(history, (channel,), is_mild=is_mild)
    closing_s = history.peaks["seconds for a request"] * len(NODES)
    yield Delay(Exemption.SLOW_CHANNEL, history.spans("slow channel", channel), closing_s)
    yield Delay(Exemption.PERMANENT_ERROR, delays.left_to_fallback(history, channel))
    yield Delay(Exemption.LOST_DISK, _forgotten(history, by))


def _mild(history: History) -> set[str]:
    """The subjects that may have had an incident that is not critical."""
    degraded = {service for _, service, condition in history.truth if condition == "slow"}
    return {OWN, *degraded, *(service for _, service, _, _ in history.misled)}


def _own_troubles(history: History, replay: Replay) -> list[Span]:
    """The faults, and the incidents of peers, channels and experiments. convergence.py checks their end."""
    watched = {WATCHDOG, *(service for _, service, _ in history.truth)}
    own = (opened for opened in replay.opened.values() if opened.name not in watched)
    return history.spans("fault") + [replay.span(opened.number) for opened in own]


def _needed_to_end(history: History, replay: Replay, name: str, by: Delivery) -> int:
    """As many peers as have seen the outage can end it, even if they are no majority."""
    numbers = [
        opened.number for opened in replay.opened.values() if opened.name == name and opened.at <= by.at
    ]
    incident = replay.state.incidents.get(numbers[-1]) if numbers else None
    if incident is None:
        return 1
    if incident.alert:
        return len(history.statuses)
    if closed := replay.closed.get(incident.number):
        return closed.opened_by
    return sum(vote.opinion in (Opinion.DOWN, Opinion.DEGRADED) for vote in incident.evidence)


def _is_awaited(history: History, stale: _Stale, at: float) -> bool:
    """Whether the sender has no majority, but answers a peer that has one and may probe what it reported."""
    sender = history.processes[stale.by.process].peer
    majority = () if history.is_during("removed", sender, at) else history.majority_beside(sender, at)
    return any(placement.may_probe(peer, name, history.shape) for peer in majority for name in stale.named)


def _is_known(history: History, replay: Replay, stale: _Stale, second: Second) -> bool:
    """Whether a running peer knows of the alert, and has seen the outage."""
    by, at = stale.by, second.at
    running, then = history.running(at), history.running(by.at)
    if not by.is_confirmed:
        sender = history.processes[by.process].peer
        return sender in running or not all(
            any(since <= by.at and at <= until for since, until in history.cuts(sender, peer))
            for peer in running
        )
    cut_off = {peer for peer in then if history.is_during("no quorum", peer, by.at)}
    latest = {one.name: one for one in replay.opened.values() if one.name in stale.named and one.at <= by.at}
    majority_at = max((one.at for one in history.seconds if one.has_majority and one.at < at), default=0)
    losses = (one for one in history.spells if one.what in ("wiped", "damaged"))
    without_ledger = {one.who for one in losses if majority_at < one.since < at}
    if by.at > majority_at - 2:  # a peer may not know that the last entries were committed
        claim = min(one.entry for one in replay.claims if one.id == by.id)
        without_ledger |= {peer for peer, entries in second.entries.items() if entries < claim}
    present = running & (then - cut_off - without_ledger)
    return bool(present.intersection(*(one.seen_by for one in latest.values())))
