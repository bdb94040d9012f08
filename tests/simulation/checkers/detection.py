"""Without other faults, an outage is detected within the time that `watchtower check` prints."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from simulation import configuration
from simulation.history import History
from simulation.replay import Replay

from watchtower.config.estimate import detection_s
from watchtower.core.model import ChannelRow, Outcome

NOTIFY_S: Final = 3.0
CLAIM_S: Final = 60.0
"""No claim lasts longer."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Report the outage after the healing if it was detected or notified too late."""
    if not history.calm_service:
        return
    members = replay.state.members
    service = configuration.settings(members[0], members, configuration.VERSIONS[-1], history.shape).services[
        history.calm_service
    ]
    due = history.calm_at + detection_s(service, service.voters) + history.slower_s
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
    if history.pause_s:
        return  # it ends before a notification is due
    notify_by = due + NOTIFY_S
    for channel in service.alert or ():
        notifier = _notifier(channel, replay)
        received = [one.at for one in history.receipts if (one.channel, one.incident) == (notifier, number)]
        if min(received, default=float("inf")) > notify_by and not _is_claimed(history, replay, notifier):
            yield f"#{number} of {service.name} was not notified on {notifier} by {notify_by:.2f}"


def _is_claimed(history: History, replay: Replay, channel: str) -> bool:
    """Whether the claim of an earlier message about the service lasts into the final outage.

    Either its sender has died, or it got no answer and a restarted peer waits for the whole claim again.
    """
    lane = {
        id_
        for id_, one in replay.items.items()
        if (one.service, one.channel) == (history.calm_service, channel)
    }
    unsettled = lane - {one.id for one in replay.settles if one.at < history.calm_at}
    unanswered = {(one.id, one.attempt) for one in replay.settles if one.outcome is Outcome.AMBIGUOUS}
    is_awaited_again = any(
        (one.id, one.attempt) in unanswered
        and one.at < (born := history.processes[then.boot].born) < history.calm_at < then.at < born + CLAIM_S
        for id_ in lane
        for one, then in pairwise(claim for claim in replay.claims if claim.id == id_)
    )
    return is_awaited_again or any(
        one.id in unsettled
        and history.calm_at - CLAIM_S < one.at
        and history.processes[one.boot].died < history.calm_at
        for one in replay.claims
    )


def _notifier(channel: str, replay: Replay) -> str:
    """The channel itself, or its fallback while it is misconfigured."""
    row = replay.state.channels.get(channel, ChannelRow())
    return configuration.FALLBACKS.get(channel, channel) if row.trouble else channel
