"""Every outage is mentioned at least once, however short, and no ongoing one is called recovered.

An outage counts if a majority confirmed it, or if the peer that reported the loss of the majority watched it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation import audience, configuration, placement
from simulation.audience import Promise
from simulation.history import History
from simulation.plans import PODS
from simulation.receivers import Word, read
from simulation.replay import Replay

from watchtower.core.commands import PutAlerts

SUMMARY_S: Final = 65.0
"""After its end, or after the healing, an outage is in a summary within this time."""
WATCHED_S: Final = 8.0
"""A peer without a majority notices an outage that lasts this much longer than it takes to find."""
EARLY_S: Final = 25.0
"""Votes may be this old when an incident opens."""
UNMUTED_S: Final = 10.0
"""A confirmed outage that outlasts its silence by this much, with a majority, must be mentioned."""
COMMIT_S: Final = 0.1
"""An end that was decided just within `group_wait` is applied this much later, even on healthy hosts."""
JOB: Final = "nightly"
LOSS_S: Final = 10


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every outage that no message names, and every false statement."""
    words = [
        (one, name, word) for one in history.deliveries if not one.closes for name, word in read(one).items()
    ]
    promises = {one.service: one for one in audience.promises(history) if not one.is_step}
    for promise, since, until in (*_confirmed(replay, promises), *_watched(history, promises)):
        name = promise.service
        is_due = max(until, history.healed_at) + SUMMARY_S + history.pause_s < history.ended_at
        if not is_due or _may_be_muted(history, promise, since, until) or _may_wait(history, promise):
            continue
        began = min((at for at, end in history.failures(name) if end > since - EARLY_S), default=since)
        if not any(named == name and one.at > min(began, since) for one, named, _ in words):
            yield f"{name} was down from {since:.0f} to {until:.0f}, and no message names it"
    for one, name, word in words:
        if word is Word.UP and name in promises and _never_recovered(history, name, one.at):
            yield f"{one.at:.2f} {one.channel} is told that {name} has recovered: {one.subject!r}"
    yield from _blamed(history, replay)


def _confirmed(replay: Replay, promises: dict[str, Promise]) -> Iterator[tuple[Promise, float, float]]:
    for number, closed in replay.closed.items():
        opened = replay.opened[number]
        if opened.name in promises:
            yield promises[opened.name], opened.at, closed.at


def _watched(history: History, promises: dict[str, Promise]) -> Iterator[tuple[Promise, float, float]]:
    """Outages entirely without a majority, seen by a peer that reported the loss and kept its data."""
    for notice in history.deliveries:
        process = history.processes[notice.process]
        if "MONITORING IS BLIND" not in notice.subject or _is_lost(history, process.peer, notice.at):
            continue
        allowed = (
            one for one in promises.values() if placement.may_probe(process.peer, one.service, history.shape)
        )
        for promise in (one for one in allowed if one.is_probed):
            for since, until in history.failures(promise.service):
                seconds = [one for one in history.seconds if notice.at < one.at < until + WATCHED_S]
                is_alone = all(one.senders == (process.peer,) and not one.has_majority for one in seconds)
                down_s = sum(since < one.at < until and promise.service in one.down for one in seconds)
                if is_alone and down_s > promise.found_s + WATCHED_S and process.died > until:
                    yield promise, since, until


def _is_lost(history: History, peer: str, since: float) -> bool:
    """Not guaranteed: a summary of what only a lost peer has seen."""
    is_wiped = any(one.since > since for one in history.of("wiped", peer))
    return is_wiped or peer not in history.running(history.ended_at - SUMMARY_S)


def _may_be_muted(history: History, promise: Promise, since: float, until: float) -> bool:
    """Whether it ended silenced, had a cause or source at any time, or ended while it waited."""
    name = promise.service
    judged = [one.at for one in history.seconds if one.at < until and one.has_majority and name in one.down]
    spans = [
        (spell.since, spell.until)
        for spell in history.mutes(name)
        if sum(at > max(since, spell.until) + history.slower_s for at in judged) < UNMUTED_S
    ]
    if cause := promise.cause or promise.source:
        spans += [(began, ended + EARLY_S) for began, ended in history.failures(cause)]
        spans += [(began, ended + EARLY_S) for _, name, began, ended in history.misled if name == cause]
    is_short = bool(promise.cause) and until - since < promise.found_s
    is_short |= bool(promise.wait_s) and until - since < promise.wait_s + COMMIT_S + history.slower_s
    if promise.wait_s and history.faults["slow-disks"]:  # the end is applied long after it was decided
        is_short |= all(
            end < since + promise.wait_s for began, end in history.failures(name) if began < until
        )
    return is_short or any(began <= until and ended + history.slower_s >= since for began, ended in spans)


def _may_wait(history: History, promise: Promise) -> bool:
    """A channel with a fallback is tried again five minutes after it has refused permanently."""
    return any(one in configuration.FALLBACKS and history.of("forbids", one) for one in promise.channels)


def _never_recovered(history: History, name: str, at: float) -> bool:
    """Whether its first failure, which no peer anticipated, lasts until `at`."""
    failures = history.failures(name)
    is_sound = name != JOB and not any(service == name for _, service, _, _ in history.misled)
    is_sound &= name not in PODS or (_knows_the_time(history, at) and not _is_misread(history, name, at))
    return is_sound and bool(failures) and failures[0][0] < at < failures[0][1]


def _knows_the_time(history: History, at: float) -> bool:
    """Not guaranteed: the end times of Prometheus' alerts, while a wrong clock is not outvoted."""
    peers = {one.peer for one in history.processes.values()}
    spells = [(peer, one) for peer in peers for one in history.of("clock", peer)]
    spells = [(peer, one) for peer, one in spells if one.since <= at <= one.until + EARLY_S]
    # A process learns the other clocks from their next reports, and may be the alerter before that.
    is_unaware = any(
        one.peer == peer and spell.since <= one.born <= spell.until and one.born <= at < one.born + EARLY_S
        for peer, spell in spells
        for one in history.processes.values()
    )
    return not spells or (len(history.running(at) - dict(spells).keys()) > len(peers) // 2 and not is_unaware)


def _is_misread(history: History, pod: str, at: float) -> bool:
    """Whether such an unaware process has stored a resend as an end. Its message may come much later."""
    for one in history.log.values():
        command = one.entry.command
        if not (one.ok and one.at < at and isinstance(command, PutAlerts)):
            continue
        process = history.processes[one.entry.boot]
        ended = {
            alert.labels["pod"] for alert in command.alerts.values() if alert.ends_wall <= alert.received_wall
        }
        if history.started_with_wrong_clock(process) and one.at < process.born + EARLY_S and pod in ended:
            return True
    return False


def _blamed(history: History, replay: Replay) -> Iterator[str]:
    """Incidents of a punctual job, whose pings were refused for lack of a majority."""
    for opened in replay.opened.values():
        if opened.service != JOB or history.failures(JOB):
            continue
        recent = [one for one in history.seconds if opened.at - LOSS_S - 4 < one.at < opened.at]
        is_lost = sum(not one.has_majority for one in recent) >= LOSS_S
        born = max(one.born for one in history.processes.values() if one.born < opened.at)
        if is_lost and born < recent[0].at - LOSS_S:
            yield f"#{opened.number} blames {JOB} at {opened.at:.2f} for pings that no peer could record"
