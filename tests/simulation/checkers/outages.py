"""Every outage is notified in time, on one of its channels at least.

This applies to the whole run, with or without a majority. Each outage is allowed the detection time that
`watchtower check` prints. The remaining time accumulates over short outages until users are notified of the
service. Once they know that its channel is failing, only a long outage counts. If nobody can be notified,
every status endpoint must show that.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation import audience, delays
from simulation.exemptions import Delay, Exemption, Span
from simulation.history import History, Outage
from simulation.replay import Replay
from simulation.targets import NAMED

from watchtower.core.model import NoticeKind, Severity
from watchtower.core.settings import CHANNEL_PREFIX, CLUSTER_SUBJECT, PEER_PREFIX
from watchtower.core.verdicts.evaluate import CONFIG_DIFFERS_ALERT_AFTER_S

ALLOWED_S: Final = {Severity.CRITICAL: 60.0, Severity.WARNING: 300.0, Severity.INFO: 300.0}
"""docs/guarantees.md: critical alerts are delivered within a minute, the rest within five."""
TRIES: Final = 2
"""Peers know that nobody can be notified once a channel and then its fallback have failed this long."""
CLAIM_S: Final = 40.0
"""docs/guarantees.md: the longest claim, which is that of a mail."""
POLL_S: Final = 1.0


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every service that was down for too long with nobody notified."""
    outages: dict[str, list[Outage]] = {}
    for outage in history.outages:
        outages.setdefault(outage.service, []).append(outage)
    services = audience.settings_of(history.shape).services
    for name, seconds in outages.items():
        severity = services[name].severity if name in services else Severity.CRITICAL
        found_s = _found_s(history, name) + history.slower_s
        silences = delays.silenced(history, name)
        for unnotified in _unnotified(history, seconds, found_s):
            unmuted = [at for at in unnotified if not any(delays.overlaps([(at, at)], silences))]
            at = history.exemptions.overdue_at(unmuted, ALLOWED_S[severity], _delays(history, name))
            if at is None:
                continue
            late = next(second for second in seconds if second.at == at)
            what = f"{name} is down at {late.at:.0f}, nobody knows"
            if late.notifiers:
                yield f"{what}, and {', '.join(late.notifiers)} could notify"
            else:
                yield f"{what}, nobody can notify, and no problem is shown: {', '.join(late.untroubled)}"


def _found_s(history: History, name: str) -> float:
    """The maximum detection time."""
    if name == CLUSTER_SUBJECT:
        return audience.settings_of(history.shape).cluster.without_quorum.after_s
    if name.startswith(PEER_PREFIX):
        return CONFIG_DIFFERS_ALERT_AFTER_S
    return audience.found_s(history.shape, name)


def _delays(history: History, name: str) -> Iterator[Delay]:
    yield Delay(Exemption.SLOW_RESOLVER, history.spans("slow lookups") if name in NAMED else ())
    yield from delays.of_a_lost_site(history, name)
    yield Delay(Exemption.OLD_CLAIM, list(_starts_under_a_claim(history, name)), CLAIM_S)


def _starts_under_a_claim(history: History, name: str) -> Iterator[Span]:
    """The starts of processes while a confirmed alert had no answer. They wait for its whole claim again."""
    for alert in (one for one in history.swallowed if one.is_confirmed and name in dict(one.about)):
        starts = (life.born for life in history.processes.values())
        yield from ((at, at) for at in starts if alert.at < at < alert.at + CLAIM_S)


def _unnotified(history: History, seconds: list[Outage], found_s: float) -> Iterator[list[float]]:
    """The seconds that count between one notification and the next."""
    name = seconds[0].service
    channels = {CHANNEL_PREFIX + channel for channel in audience.listeners(history.shape, name)}
    news = [
        (receipt.at, subject, kind != NoticeKind.RESOLVED)
        for receipt in history.receipts
        for subject, kind in receipt.about
        if subject == name or subject in channels
    ]
    known: dict[str, bool] = {}
    counted: list[float] = []
    began = before = 0.0
    for second in seconds:
        starts_anew = False
        while news and news[0][0] <= second.at:
            _, subject, known[subject] = news.pop(0)
            starts_anew = True
        if second.at - before > 1.5 * POLL_S:
            began = second.at
            starts_anew |= any(known.get(channel) for channel in channels)
        before = second.at
        if starts_anew:
            yield counted
            counted = []
        is_wrong = second.notifiers or (second.untroubled and round(second.at) % TRIES == 0)
        if is_wrong and not known.get(name) and second.at - began > found_s:
            counted.append(second.at)
    yield counted
