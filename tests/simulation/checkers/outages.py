"""Every outage is notified in time, unless the product states a reason for muting it.

This applies to the whole run, with or without a majority. Each outage is allowed the detection time that
`watchtower check` prints. The remaining time accumulates over short outages until users are notified of the
service. Once they know that its channel is failing, only a long outage counts. If nobody can be notified,
every status endpoint must show that.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation import configuration
from simulation.history import History, Outage
from simulation.replay import Replay

from watchtower.config.estimate import detection_s
from watchtower.core.model import NoticeKind, Severity
from watchtower.core.settings import CHANNEL_PREFIX, CLUSTER_SUBJECT, PEER_PREFIX, Service
from watchtower.core.verdicts.evaluate import CONFIG_DIFFERS_ALERT_AFTER_S

ALLOWED_S: Final = {Severity.CRITICAL: 60.0, Severity.WARNING: 300.0, Severity.INFO: 300.0}
"""docs/guarantees.md: critical alerts are delivered within a minute, the rest within five."""
TRIES: Final = 2
"""Peers know that nobody can be notified once a channel and then its fallback have failed this long."""
POLL_S: Final = 1.0


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every service that was down for too long with nobody notified."""
    outages: dict[str, list[Outage]] = {}
    for outage in history.outages:
        outages.setdefault(outage.service, []).append(outage)
    services = configuration.settings(
        "a", ("a", "b", "c"), configuration.VERSIONS[-1], history.shape
    ).services
    for name, seconds in outages.items():
        severity = services[name].severity if name in services else Severity.CRITICAL
        found_s = _found_s(name, services) + history.slower_s
        late = _late(history, seconds, found_s, ALLOWED_S[severity])
        if late is not None:
            what = f"{name} is down at {late.at:.0f}, nobody knows, no reason is named"
            if late.notifiers:
                yield f"{what}, and {', '.join(late.notifiers)} could notify"
            else:
                yield f"{what}, nobody can notify, and no problem is shown: {', '.join(late.untroubled)}"


def _found_s(name: str, services: dict[str, Service]) -> float:
    """The maximum detection time."""
    if name == CLUSTER_SUBJECT:
        return configuration.WITHOUT_QUORUM_AFTER_S
    if name.startswith(PEER_PREFIX):
        return CONFIG_DIFFERS_ALERT_AFTER_S
    return detection_s(services[name], services[name].voters)


def _late(history: History, seconds: list[Outage], found_s: float, allowed_s: float) -> Outage | None:
    """The second in which the notification became overdue."""
    name = seconds[0].service
    channels = {CHANNEL_PREFIX + channel for channel in configuration.listeners(name)}
    news = [
        (receipt.at, subject, kind != NoticeKind.RESOLVED)
        for receipt in history.receipts
        for subject, kind in receipt.about
        if subject == name or subject in channels
    ]
    known: dict[str, bool] = {}
    unknown_s, began, before = 0.0, 0.0, 0.0
    for second in seconds:
        while news and news[0][0] <= second.at:
            _, subject, known[subject] = news.pop(0)
            unknown_s = 0.0
        if second.at - before > 1.5 * POLL_S:
            began = second.at
            if any(known.get(channel) for channel in channels):
                unknown_s = 0.0
        before = second.at
        is_wrong = second.notifiers or second.untroubled
        if is_wrong and not second.reason and not known.get(name) and second.at - began > found_s:
            unknown_s += POLL_S if second.notifiers else POLL_S / TRIES
        if unknown_s > allowed_s:
            return second
    return None
