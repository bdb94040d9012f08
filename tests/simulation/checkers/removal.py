"""A peer that can know of its removal opens nothing, and closes what it has opened."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation import delays
from simulation.configuration import CHANNEL_KINDS
from simulation.exemptions import Delay, Exemption, Span, longer
from simulation.history import History, Second
from simulation.receivers import Delivery, Pager, Reader, Word, read
from simulation.replay import Replay
from simulation.rules import clock

KNOWN_S: Final = 10.0
"""A round of asking, its timeout, and the next step."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every unconfirmed alert that a removed peer sends, or leaves open."""
    for peer in (peer for peer in history.statuses if history.of("removed", peer)):
        lives = {life.id for life in history.processes.values() if life.peer == peer}
        own = [one for one in history.deliveries if one.process in lives and not one.is_confirmed]
        for since, until in _informed(history, peer):
            for sent in (one for one in own if since < one.posted_at < until and not one.closes):
                if Word.DOWN in read(sent).values():
                    yield f"{sent.at:.2f} {peer} was removed, and sends {sent.subject!r}"
            for alert in _open_at(history, until):
                if alert in own and _is_overdue(history, alert, (since, until)):
                    yield f"{until:.0f} {peer} was removed, and {alert.channel} still shows {alert.subject!r}"


def _informed(history: History, peer: str) -> list[Span]:
    """The times in which the peer is no member, and has been able to ask the majority for KNOWN_S."""

    def can_ask(second: Second) -> bool:
        is_removed = history.is_during("removed", peer, second.at)
        return is_removed and bool(history.majority_beside(peer, second.at))

    return [(since + KNOWN_S, until) for since, until in history.when(can_ask)]


def _open_at(history: History, at: float) -> list[Delivery]:
    """The pages and notices. The ledger can adopt any other alert, so the rules check its end."""
    receivers = {name: Pager() if way == "merging" else Reader() for name, way in CHANNEL_KINDS.items()}
    for delivery in (one for one in history.deliveries if one.at <= at):
        receivers[delivery.channel].take(delivery)
    return [by for receiver in receivers.values() for _, by in receiver.claims() if by.key or by.is_notice]


def _is_overdue(history: History, alert: Delivery, informed: Span) -> bool:
    faults = longer(history.spans("fault", alert.channel), clock.TROUBLED_S)
    seconds = [second.at for second in history.seconds if informed[0] < second.at <= informed[1]]
    counted = [at for at in seconds if not any(delays.overlaps([(at, at)], faults))]
    sender = history.processes[alert.process].peer
    forgotten = Delay(Exemption.LOST_DISK, delays.forgotten(history, sender, alert.posted_at))
    return history.exemptions.overdue_at(counted, clock.CALM_S, [forgotten]) is not None
