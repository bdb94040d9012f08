"""Without other faults, an outage is detected within the time that `watchtower check` prints."""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from simulation import audience, configuration, delays
from simulation.exemptions import Exemption, Span
from simulation.history import History
from simulation.replay import Replay

from watchtower.config.estimate import detection_s, refusal_s

NOTIFY_S: Final = 3.0


def check(history: History, replay: Replay) -> Iterator[str]:
    """Report the outage after the healing if it was detected or notified too late."""
    if not history.calm_service:
        return
    service = audience.settings_of(history.shape, len(replay.state.members)).services[history.calm_service]
    hangs = (history.calm_at, service.name, "hangs") in history.truth
    due = (
        history.calm_at
        + (detection_s if hangs else refusal_s)(service, service.voters, history.statuses)
        + history.slower_s
    )
    number, opened_at = min(
        (
            (one.number, one.at)
            for one in replay.opened.values()
            if one.service == service.name and one.at > history.calm_at
        ),
        default=(0, float("inf")),
    )
    if opened_at > due:
        yield f"{service.name} failed at {history.calm_at:.2f}, due at {due:.2f}, found at {opened_at:.2f}"
        return
    for channel in service.alert or ():
        if _is_late(history, replay, number, channel, due):
            yield f"#{number} of {service.name} was not notified on {channel} by {due + NOTIFY_S:.2f}"


def _is_late(history: History, replay: Replay, number: int, channel: str, due: float) -> bool:
    """Whether the channel still lacked the alert after its time, while the incident was open."""
    arrived_at: dict[str, float] = {}
    for receipt in (receipt for receipt in history.receipts if receipt.delivery_id in replay.items):
        if any(part.incident == number for part in replay.parts(receipt.delivery_id)):
            arrived_at.setdefault(receipt.channel, receipt.at)
    grant, due = history.exemptions.grant, due + NOTIFY_S
    if arrived_at.get(channel, math.inf) > due and grant(
        Exemption.PERMANENT_ERROR, due, delays.left_to_fallback(history, channel)
    ):
        channel = configuration.FALLBACKS[channel]
    if (at := arrived_at.get(channel, math.inf)) <= due:
        return False
    _, closed_at = replay.span(number)
    at = min(at, closed_at)
    is_slowed = at <= due + history.pause_s and grant(
        Exemption.HOURLY_LIMIT, at, delays.at_limit(history, channel)
    )
    return not (is_slowed or grant(Exemption.OLD_CLAIM, at, _old_claims(history, replay, channel)))


def _old_claims(history: History, replay: Replay, channel: str) -> Iterator[Span]:
    """The moments from which peers wait for the claim of an earlier message about the service.

    Either its sender has died, or it got no answer and a restarted peer waits for the whole claim again.
    """
    lane = (
        item
        for item in replay.items.values()
        if (item.service, item.channel) == (history.calm_service, channel)
    )
    for item in lane:
        for claim, takeover in pairwise(claim for claim in replay.claims if claim.id == item.id):
            if claim.at < history.calm_at < takeover.at:
                yield claim.at, max(claim.at, history.processes[takeover.boot].born)
