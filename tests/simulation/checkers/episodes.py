"""A majority that comes and goes takes two notices from a sender, and the last one gets its all-clear.

repeats.py checks the notices of different senders, and pages.py those on a pager.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulation import delays
from simulation.configuration import CHANNEL_KINDS
from simulation.exemptions import Exemption
from simulation.history import History
from simulation.receivers import Delivery
from simulation.replay import Replay


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every third notice of an episode, and every notice that is open at the end."""
    sent_at: dict[str, dict[str, float]] = {}
    last: dict[str, Delivery] = {}
    for delivery in (one for one in history.deliveries if one.is_notice or one.ends_notice):
        last[delivery.channel] = delivery
        # A notice that moves on to another channel keeps its id, and is still one notice.
        earlier = sent_at.setdefault(delivery.process, {})
        if delivery.is_notice and delivery.is_first and delivery.id not in earlier:
            if (
                len(earlier) >= 2
                and delivery.at - max(earlier.values()) < Exemption.FLAPPING_MAJORITY.after_s
            ):
                yield f"{delivery.at:.2f} {delivery.process} sends more than two notices in one episode"
            earlier[delivery.id] = delivery.at
    for channel, delivery in last.items():
        if delivery.is_notice and CHANNEL_KINDS[channel] != "merging" and not _may_stay(history, delivery):
            yield f"{channel} gets no all-clear for the notice of {delivery.process} at {delivery.at:.2f}"


def _may_stay(history: History, notice: Delivery) -> bool:
    wipes = delays.forgotten(history, history.processes[notice.process].peer, notice.posted_at)
    return history.exemptions.grant(Exemption.LOST_DISK, history.ended_at, wipes)
