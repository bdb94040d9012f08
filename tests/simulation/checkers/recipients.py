"""A channel gets alerts only about the services that are routed to it."""

from __future__ import annotations

from collections.abc import Iterator

from simulation import audience
from simulation.configuration import FIRST_CHANNEL
from simulation.exemptions import Exemption
from simulation.history import History
from simulation.receivers import Delivery, Word, read
from simulation.replay import Replay


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every alert on a wrong channel."""
    watched = {service for _, service, _ in history.truth}
    for delivery in history.deliveries:
        for name, word in read(delivery).items():
            if name in watched and word is Word.DOWN and not _is_recipient(history, delivery, name):
                yield f"{delivery.at:.2f} {delivery.channel} gets an alert about {name}, without a route"


def _is_recipient(history: History, delivery: Delivery, name: str) -> bool:
    """Without a majority, the first channel also gets every outage that has a route."""
    routed = audience.listeners(history.shape, name)
    if delivery.channel in routed:
        return True
    if delivery.is_confirmed or not routed:
        return False
    return delivery.channel == FIRST_CHANNEL or is_last_resort(history, delivery)


def is_last_resort(history: History, delivery: Delivery) -> bool:
    """Whether the first channel may have refused this unconfirmed message, or its sender was paused."""
    sender = history.processes[delivery.process].peer
    failures = history.spans("fault", FIRST_CHANNEL) + history.spans("paused", sender)
    return not delivery.is_confirmed and history.exemptions.grant(
        Exemption.LAST_RESORT, delivery.at, failures
    )
