"""What may delay or withhold a message, according to the plan of a run and the records of its channels."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from simulation import audience, configuration
from simulation.exemptions import Delay, Exemption, Span, longer
from simulation.history import History
from simulation.plans import FIRST_S, Shape
from simulation.rules import clock
from simulation.rules.facts import Facts

from watchtower.core.quorum_loss.turns import ASK_EVERY_S, HANDOVER_S
from watchtower.core.settings import Rate
from watchtower.core.verdicts.evaluate import is_by_votes

STABLE_S: Final = 300
"""docs/reference/without-majority.md: after a second notice, the all-clear waits for this long."""


def of_a_lost_site(history: History, service: str) -> Iterator[Delay]:
    """docs/operations/topology.md: beside a witness, the site that is left waits for `partial_after`."""
    probed = audience.settings_of(history.shape).services.get(service)
    if history.shape.witness and probed and is_by_votes(probed):
        outnumbered = history.when(lambda second: second.has_majority and second.watchers < second.needed)
        yield Delay(Exemption.TOO_FEW_PEERS, outnumbered, probed.confirm.partial_after_s)


def handover_s(shape: Shape) -> float:
    """From the loss of the majority until a peer has become the sender."""
    return audience.settings_of(shape).cluster.without_quorum.after_s + HANDOVER_S


def without_majority(history: History) -> list[Span]:
    """The times in which no peer had a majority, apart from the founding of the cluster."""
    return history.when(lambda second: not second.has_majority and second.at > FIRST_S)


def at_limit(history: History, *channels: str) -> list[Span]:
    """The moments at which these channels reached their hourly limit."""
    limit = history.shape.hourly or Rate().hour
    reached = []
    for channel in channels:
        sent = sorted(one.at for one in (*history.receipts, *history.swallowed) if one.channel == channel)
        reached += [(at, at) for at in sent[limit - 1 : limit]]
    return reached


def left_to_fallback(history: History, *channels: str) -> list[Span]:
    """The permanent errors after which one of these channels is not tried for five minutes."""
    return history.permanent_errors(*(name for name in channels if name in configuration.FALLBACKS))


def waits(history: History, service: str, outages: Iterable[Span]) -> list[Span]:
    """From the second of the outages on, each with the longest wait that may follow it."""
    facts = Facts(history)
    later = sorted(outages)[1:] if facts.has_waits else []
    first_s = clock.first_wait_s(facts, service)
    return [
        (since, until + min(first_s * 2**number, clock.WAIT_MAX_S))
        for number, (since, until) in enumerate(later)
    ]


def forgotten(history: History, peer: str, sent_at: float) -> list[Span]:
    """The moments at which a peer lost its disk, before another had asked what it sent without a majority."""

    def is_asked(at: float) -> bool:
        others = history.running(at) - {peer}
        asking = (other for other in others if history.is_during("no quorum", other, at))
        return peer in history.running(at) and any(not history.is_cut(other, peer, at) for other in asking)

    lost = []
    for at, _ in history.spans("wiped", peer):
        asked_s = sum(is_asked(second.at) for second in history.seconds if sent_at < second.at < at)
        if sent_at <= at and asked_s <= ASK_EVERY_S + history.slower_s:
            lost.append((at, at))
    return lost


def silenced(history: History, service: str) -> list[Span]:
    """The times of the service's silences and maintenance."""
    return [(spell.since, spell.until) for spell in history.mutes(service)]


def believed_failing(history: History, service: str) -> list[Span]:
    """The times in which a peer may take the service to be failing."""
    return longer(history.seen_failing(service), audience.round_s(history.shape, service))


def overlaps(some: Iterable[Span], others: Sequence[Span]) -> Iterator[Span]:
    """The times that both cover."""
    for since, until in some:
        for other_since, other_until in others:
            if since <= other_until and other_since <= until:
                yield max(since, other_since), min(until, other_until)
