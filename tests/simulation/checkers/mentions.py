"""Every outage, however short, has an alert or a summary on each of its channels.

A recovery is no substitute for either, and is not sent while the outage goes on. An outage counts if a
majority confirmed it, or if the peer that reported the loss of the majority watched it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation import audience, configuration, delays, placement
from simulation.audience import Promise
from simulation.checkers.recipients import is_last_resort
from simulation.exemptions import Exemption, Span, longer
from simulation.grouping import NO_ENDS
from simulation.history import History
from simulation.plans import PODS
from simulation.receivers import DOUBT, Word, read
from simulation.replay import Replay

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
    """Every outage that a channel was not told of, and every false statement."""
    promises = [promise for promise in audience.promises(history.shape) if not promise.is_step]
    for promise in promises:
        for outage in (*_confirmed(replay, promise), *_watched(history, promise)):
            since, until = outage
            is_due = max(until, history.healed_at) + SUMMARY_S + history.pause_s < history.ended_at
            if not is_due or _is_mentioned(history, promise.service, _readers(history, promise), outage):
                continue
            if not (_may_be_muted(history, promise, outage) or _may_be_unsent(history, promise, outage)):
                channels = " or ".join(promise.channels)
                yield f"{promise.service} was down from {since:.0f} to {until:.0f}, unknown to {channels}"
    yield from _false_recoveries(history, {promise.service for promise in promises} - {JOB})
    yield from _blamed(history, replay)


def _confirmed(replay: Replay, promise: Promise) -> list[Span]:
    return [replay.span(number) for number in replay.closed if replay.opened[number].name == promise.service]


def _watched(history: History, promise: Promise) -> Iterator[Span]:
    """Outages entirely without a majority, seen by a peer that reported the loss."""
    name = promise.service
    found_s = max(promise.found_s, audience.round_s(history.shape, name)) + history.slower_s
    notices = (one for one in history.deliveries if one.is_notice)
    for notice in notices if promise.is_probed else ():
        process = history.processes[notice.process]
        if not placement.may_probe(process.peer, name, history.shape):
            continue
        for since, until in history.failures(name):
            seconds = [one for one in history.seconds if notice.at < one.at < until + WATCHED_S]
            is_alone = all(one.senders == (process.peer,) and not one.has_majority for one in seconds)
            down_s = sum(since < one.at < until and name in one.down for one in seconds)
            if is_alone and down_s > found_s + WATCHED_S and process.died > until:
                yield since, until


def _readers(history: History, promise: Promise) -> tuple[str, ...]:
    """A pager takes no summary, nor does a channel without recoveries. pages.py checks their alerts."""
    first = promise.channels[0]
    if configuration.CHANNEL_KINDS[first] == "merging" or first == NO_ENDS:
        return configuration.channels(history.shape)
    return promise.channels


def _is_mentioned(history: History, name: str, channels: tuple[str, ...], outage: Span) -> bool:
    """Whether one of the channels showed the service down when the outage began, or was told of it later."""
    since, until = outage
    # The outage after the healing is another one.
    later_at = history.calm_at if until < history.calm_at else history.ended_at
    failures = longer(delays.believed_failing(history, name), EARLY_S)
    began = min([since, *(at for at, end in failures if end > since)])
    last: dict[str, Word] = {}
    for delivery in history.deliveries:
        word = read(delivery).get(name) if delivery.channel in channels else None
        if word and delivery.at <= began:
            last[delivery.channel] = word
        elif (
            word
            and not delivery.closes
            and (delivery.is_summary or (word is Word.DOWN and delivery.at < later_at))
        ):
            return True
    return Word.DOWN in last.values()


def _may_be_muted(history: History, promise: Promise, outage: Span) -> bool:
    """Whether it ended while it was muted, or while its alert waited for a cause or a group."""
    name, grant = promise.service, history.exemptions.grant
    since, until = outage
    # The last moment at which a majority could still have sent the alert.
    judged = [
        one.at for one in history.seconds if since < one.at < until and one.has_majority and name in one.down
    ]
    late = round(UNMUTED_S + history.slower_s)
    ending = judged[-late] if len(judged) >= late else since, until
    held_s = promise.found_s if promise.cause else promise.wait_s + COMMIT_S
    held = [(since, since + held_s + history.slower_s)] if promise.cause or promise.wait_s else []
    # On slow disks, an end is applied long after it was decided.
    ended = max((min(end, until) for began, end in history.failures(name) if began < until), default=until)
    decided_at = max(since, ended) if any(delays.overlaps([outage], history.spans("slow disks"))) else until
    reasons = (
        (Exemption.MUTED, longer(delays.muted(history, promise), history.slower_s)),
        (Exemption.CAUSE_FAILS, delays.believed_failing(history, promise.cause)),
        (Exemption.INHIBITED, longer(delays.believed_failing(history, promise.source), promise.released_s)),
    )
    return grant(Exemption.ENDED_WHILE_HELD, decided_at, held) or any(
        history.exemptions.grant_during(exemption, ending, causes) for exemption, causes in reasons
    )


def _may_be_unsent(history: History, promise: Promise, outage: Span) -> bool:
    """Whether the summary is still waiting, or none is sent."""
    name, grant = promise.service, history.exemptions.grant
    since, until = outage
    own = (one for one in history.deliveries if one.channel in _readers(history, promise) and one.at > since)
    is_ended_in_doubt = any(
        name in read(one) and (DOUBT in one.text or one.closes or not one.is_confirmed) for one in own
    )
    faults = history.hindrances(*promise.channels)
    is_elsewhere = _is_mentioned(history, name, configuration.channels(history.shape), outage)
    is_slowed = is_elsewhere and history.ended_at < until + delays.MILD_S
    # Only the peer that was alone then has a record of the outage.
    alone = {
        peer
        for one in history.seconds
        if since < one.at < until and not one.has_majority
        for peer in one.senders
    }
    wipes = [span for peer in alone for span in history.spans("wiped", peer) if span[0] > until]
    return (
        (is_ended_in_doubt and history.exemptions.grant_during(Exemption.UNCERTAIN_ALERT, outage, faults))
        or _has_gone_to_last_resort(history, promise, outage)
        or (is_elsewhere and grant(Exemption.BRIEF_OUTAGE, until, [(since, since + history.slower_s)]))
        or grant(
            Exemption.PERMANENT_ERROR, history.ended_at, delays.left_to_fallback(history, *promise.channels)
        )
        or (
            is_slowed
            and grant(Exemption.HOURLY_LIMIT, history.ended_at, delays.at_limit(history, *promise.channels))
        )
        or (len(alone) == 1 and grant(Exemption.LOST_DISK, max(until, history.healed_at) + SUMMARY_S, wipes))
    )


def _has_gone_to_last_resort(history: History, promise: Promise, outage: Span) -> bool:
    """Whether another channel has taken the very alert that the first channel has refused."""
    first, (since, until) = configuration.FIRST_CHANNEL, outage
    refused = {one.delivery_id for one in history.rejected if one.channel == first}
    taken = (one for one in history.deliveries if one.id in refused and since < one.posted_at < until)
    return first in promise.channels and any(
        read(one).get(promise.service) is Word.DOWN and is_last_resort(history, one) for one in taken
    )


def _false_recoveries(history: History, names: set[str]) -> Iterator[str]:
    for delivery in history.deliveries:
        for name, word in read(delivery).items():
            if (
                word is Word.UP
                and name in names
                and not delivery.closes
                and _never_recovered(history, name, delivery.at)
            ):
                yield f"{delivery.at:.2f} {delivery.channel} is told that {name} has recovered"


def _never_recovered(history: History, name: str, at: float) -> bool:
    """Whether its first failure lasts until `at`, and every peer has seen the service as it was."""
    failures = history.failures(name)
    if not (failures and failures[0][0] < at < failures[0][1]):
        return False
    misled = [(since, until) for _, service, since, until in history.misled if service == name]
    if history.exemptions.grant(Exemption.MISLED_PEER, at, misled):
        return False
    return name not in PODS or not _may_have_expired(history, at)


def _may_have_expired(history: History, at: float) -> bool:
    """Not guaranteed: the end times of Prometheus' alerts, while a wrong clock is not outvoted."""
    grant = history.exemptions.grant
    wrong = {
        one.who for one in history.spells if one.what == "clock" and one.since <= at <= one.until + EARLY_S
    }
    is_outvoted = len(history.running(at) - wrong) > len(history.statuses) // 2
    if not is_outvoted and grant(Exemption.WRONG_CLOCK, at, history.spans("clock")):
        return True
    return grant(Exemption.STARTED_WITH_WRONG_CLOCK, at, history.starts_with_wrong_clock())


def _blamed(history: History, replay: Replay) -> Iterator[str]:
    """Incidents of a punctual job, whose pings were refused for lack of a majority."""
    for opened in replay.opened.values():
        if opened.service != JOB or any(since < opened.at for since, _ in history.failures(JOB)):
            continue
        recent = [one for one in history.seconds if opened.at - LOSS_S - 4 < one.at < opened.at]
        is_lost = sum(not one.has_majority for one in recent) >= LOSS_S
        born = max(one.born for one in history.processes.values() if one.born < opened.at)
        if is_lost and born < recent[0].at - LOSS_S:
            yield f"#{opened.number} blames {JOB} at {opened.at:.2f} for pings that no peer could record"
