"""A majority that comes and goes takes two notices from a sender, and the last one gets its all-clear."""

from __future__ import annotations

from collections.abc import Iterator

from simulation import delays
from simulation.exemptions import Exemption
from simulation.history import History
from simulation.receivers import Delivery
from simulation.replay import Replay


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every third notice of an episode, and every notice that is open at the end."""
    sent_at: dict[str, dict[str, float]] = {}
    last: dict[tuple[str, str], Delivery] = {}
    for delivery in (one for one in history.deliveries if one.is_notice or one.ends_notice or one.closes):
        last[delivery.channel, delivery.key] = delivery
        # A notice that moves on to another channel keeps its id, and is still one notice.
        earlier = sent_at.setdefault(delivery.process, {})
        if delivery.is_notice and delivery.is_first and delivery.id not in earlier:
            if len(earlier) >= 2 and _is_same_episode(history, max(earlier.values()), delivery):
                yield f"{delivery.at:.2f} {delivery.process} sends more than two notices in one episode"
            earlier[delivery.id] = delivery.at
    for (channel, _), delivery in last.items():
        if delivery.is_notice and not _may_stay(history, delivery):
            yield f"{channel} gets no all-clear for the notice of {delivery.process} at {delivery.at:.2f}"


def _is_same_episode(history: History, earlier_at: float, notice: Delivery) -> bool:
    """A peer that was paused cannot know whether another has sent the all-clear meanwhile."""
    pauses = history.spans("paused", history.processes[notice.process].peer)
    is_recent = notice.at - earlier_at < delays.STABLE_S
    return is_recent and not any(delays.overlaps(pauses, [(earlier_at, notice.at)]))


def _may_stay(history: History, notice: Delivery) -> bool:
    wipes = delays.forgotten(history, history.processes[notice.process].peer, notice.posted_at)
    return history.exemptions.grant(Exemption.LOST_DISK, history.ended_at, wipes)
