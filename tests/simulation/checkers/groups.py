"""Groups wait and stay separate, inhibited or disabled messages are not sent, and switches are fed.

A switch is a dead man's switch. The rules check for lost and late messages.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from simulation import audience, delays
from simulation.checkers.quiet import CAUSE_KNOWN_S
from simulation.configuration import FALLBACKS
from simulation.exemptions import Exemption, Span, longer
from simulation.grouping import FED_EVERY_S, GROUP_OF, NO_ENDS, PROGRAM, SOURCE_OF, SWITCH, WAIT_S, WATCHDOG
from simulation.history import History
from simulation.receivers import Delivery, Word, read
from simulation.replay import Replay
from simulation.rules import clock
from simulation.rules.facts import Facts

RELEASED_S: Final = 25.0
"""An inhibition outlasts its source by no more than this."""
COMMIT_S: Final = 2.0
"""A wait begins when the alerter decides, which is up to this long before the entry is applied."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every message that breaks one of these rules, and every false alarm of the switch."""
    if not history.shape.has_groups:
        return
    for one in history.deliveries:
        words = {name: word for name, word in read(one).items() if name in GROUP_OF and not one.closes}
        for why in (*_unwanted(history, replay, one, words), *_mixed(history, one, words)):
            yield f"{one.at:.2f} {one.channel} gets {one.subject!r}, though {why}"
    yield from _untrue(history)
    yield from _unfed(history)


def _unwanted(history: History, replay: Replay, delivery: Delivery, words: dict[str, Word]) -> Iterator[str]:
    if delivery.channel == SWITCH and read(delivery) != {WATCHDOG: Word.DOWN}:
        yield "it is a dead man's switch"
    if not delivery.is_first:
        return
    if delivery.channel == NO_ENDS and words and set(words.values()) <= {Word.UP, Word.DROPPED}:
        yield "it declines ends"
    for name in (name for name, word in words.items() if word is Word.DOWN):
        if _is_early(history, replay, GROUP_OF[name], delivery):
            yield f"the group of {name} still waits"
        if name in SOURCE_OF and _is_known_down(history, SOURCE_OF[name], delivery.posted_at, delivery.at):
            yield f"{SOURCE_OF[name]} inhibits {name}"


def _is_early(history: History, replay: Replay, group: str, delivery: Delivery) -> bool:
    """Whether the group's first wait cannot be over. An incident that gets worse does not wait."""
    members = [name for name, one in GROUP_OF.items() if one == group]
    if any(at < delivery.at and one in members for at, one in replay.shifts):
        return False
    grant, at = history.exemptions.grant, delivery.at
    failed_at = min((since for name in members for since, _ in history.seen_failing(name)), default=0.0)
    if at < failed_at + WAIT_S:
        return not grant(Exemption.WRONG_CLOCK, at, history.wrong_clocks())
    opened_at = min((one.at for one in replay.opened.values() if one.name in members), default=at)
    is_early = delivery.is_confirmed and at < opened_at - COMMIT_S + WAIT_S
    return is_early and not grant(Exemption.LATE_COMMIT, opened_at, history.hindrances())


def _is_known_down(history: History, name: str, since: float, until: float) -> bool:
    """Whether every peer has had the time to see it down before `since`, and it has stayed so."""
    known_s = CAUSE_KNOWN_S + audience.round_s(history.shape, name)
    seconds = (one for one in history.seconds if since - known_s < one.at < until + 1)
    return all(name in one.down and one.is_steady for one in seconds)


def _mixed(history: History, delivery: Delivery, words: dict[str, Word]) -> Iterator[str]:
    """For people, groups share a message on a channel that is slowed or behind, and in a summary."""
    groups = sorted({GROUP_OF[name] for name, word in words.items() if word is not Word.PAST})
    if len(groups) > 1 and (delivery.channel == PROGRAM or not _is_behind(history, delivery)):
        yield f"{' and '.join(groups)} are different groups"


def _is_behind(history: History, delivery: Delivery) -> bool:
    replaced = (name for name, fallback in FALLBACKS.items() if fallback == delivery.channel)
    faults = longer(history.hindrances(delivery.channel, *replaced), clock.TROUBLED_S)
    if any(delays.overlaps(faults, [(delivery.at, delivery.at)])):
        return True
    return history.exemptions.grant(
        Exemption.HOURLY_LIMIT, delivery.at, delays.at_limit(history, delivery.channel)
    )


def _may_be_muted(history: History, name: str, period: Span) -> bool:
    inhibitions = longer(delays.believed_failing(history, SOURCE_OF.get(name, "")), RELEASED_S)
    return any(delays.overlaps(delays.silenced(history, name) + inhibitions, [period]))


def _untrue(history: History) -> Iterator[str]:
    """A group keeps its key and its labels, and is not resolved while a member that was sent fires."""
    keys, firing = dict[str, str](), dict[str, float]()
    for one in (one for one in history.deliveries if one.channel == PROGRAM):
        words, body = read(one), one.body
        group = next((GROUP_OF[name] for name in words if name in GROUP_OF), "")
        if not group:
            continue
        what = f"{one.at:.2f} {PROGRAM} gets group {group} as {body['status']}"
        if keys.setdefault(group, body["groupKey"]) != body["groupKey"] or body["groupLabels"] != {
            "namespace": group
        }:
            yield f"{what}, with the key {body['groupKey']} and the labels {body['groupLabels']}"
        if (body["status"] == "firing") != (Word.DOWN in words.values()):
            yield f"{what}, and its alerts say otherwise"
        for name, at in firing.items() if body["status"] == "resolved" else ():
            is_left_out = GROUP_OF.get(name) == group and name not in words
            if (
                is_left_out
                and _is_known_down(history, name, min(at + CAUSE_KNOWN_S, one.posted_at), one.at)
                and not _may_be_muted(history, name, (at, one.at))
            ):
                yield f"{what}, though {name} still fires"
        firing = {name: at for name, at in firing.items() if name not in words}
        firing |= {name: one.at for name, word in words.items() if word is Word.DOWN}


def _unfed(history: History) -> Iterator[str]:
    """Each period in which Prometheus sends, and the switch gets nothing for too long."""
    fed = {math.ceil(one.at) for one in history.deliveries if one.channel == SWITCH}
    facts = Facts(history)
    stopped = clock.unprobed(facts, WATCHDOG) | clock.undeliverable(facts, (SWITCH,))
    unfed, extra_s = facts.down[WATCHDOG] - fed, FED_EVERY_S - clock.CALM_S
    for period in clock.overdue(facts, unfed, stopped, WATCHDOG, (SWITCH,), extra_s=extra_s):
        yield f"the switch is not fed from {period[0]} to {period[-1]}"
