"""Groups wait and stay separate, inhibited or disabled messages are not sent, and switches are fed.

A switch is a dead man's switch. pages.py and mentions.py check for lost and late messages.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation.checkers.pages import HANDOVER_S, PROMISED_S
from simulation.checkers.quiet import CAUSE_KNOWN_S
from simulation.grouping import FED_EVERY_S, GROUP_OF, NO_ENDS, PROGRAM, SOURCE_OF, SWITCH, WAIT_S, WATCHDOG
from simulation.history import History
from simulation.prometheus import SEND_EVERY_S
from simulation.receivers import Delivery, Word, read
from simulation.replay import Replay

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
        if delivery.at < _began(history, replay, GROUP_OF[name], delivery) + WAIT_S:
            yield f"the group of {name} still waits"
        if name in SOURCE_OF and _is_known_down(history, SOURCE_OF[name], delivery.posted_at, delivery.at):
            yield f"{SOURCE_OF[name]} inhibits {name}"


def _began(history: History, replay: Replay, group: str, delivery: Delivery) -> float:
    """The earliest time at which the wait may have begun. A wrong clock or a worsening cuts it short."""
    members = [name for name, one in GROUP_OF.items() if one == group]
    if history.faults["clock-step"] or any(at < delivery.at and one in members for at, one in replay.shifts):
        return -WAIT_S
    if not history.is_hindered(delivery.at):
        return min(one.at for one in replay.opened.values() if one.name in members) - COMMIT_S
    misled = (began for _, name, began, _ in history.misled if name in members)
    return min((*misled, *(at for name in members for at, _ in history.failures(name))), default=0.0)


def _is_known_down(history: History, name: str, since: float, until: float) -> bool:
    """Whether every peer has had the time to see it down before `since`, and it has stayed so."""
    seconds = (one for one in history.seconds if since - CAUSE_KNOWN_S < one.at < until + 1)
    return all(name in one.down and one.is_steady for one in seconds)


def _mixed(history: History, delivery: Delivery, words: dict[str, Word]) -> Iterator[str]:
    """For people, groups share a message on a channel that is slowed or behind, and in a summary."""
    groups = sorted({GROUP_OF[name] for name, word in words.items() if word is not Word.PAST})
    may_mix = delivery.channel != PROGRAM and (history.pause_s or history.is_hindered(delivery.at))
    if len(groups) > 1 and not may_mix:
        yield f"{' and '.join(groups)} are different groups"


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
            may_be_muted = history.mutes(name) or history.failures(SOURCE_OF.get(name, ""))
            if (
                is_left_out
                and not may_be_muted
                and _is_known_down(history, name, min(at + CAUSE_KNOWN_S, one.posted_at), one.at)
            ):
                yield f"{what}, though {name} still fires"
        firing = {name: at for name, at in firing.items() if name not in words}
        firing |= {name: one.at for name, word in words.items() if word is Word.DOWN}


def _unfed(history: History) -> Iterator[str]:
    """Count only seconds in which Prometheus sends, the switch accepts and a peer could feed it."""
    fed, unfed_s = [one.at for one in history.deliveries if one.channel == SWITCH], 0
    for second in history.seconds:
        if WATCHDOG not in second.down or any(second.at - 1 < at <= second.at for at in fed):
            unfed_s = 0
        unfed_s += bool(second.watchers) and SWITCH in second.accepting
        late_s = PROMISED_S + HANDOVER_S if history.is_hindered(second.at) else SEND_EVERY_S
        if unfed_s > FED_EVERY_S + late_s:
            yield f"{second.at:.0f} the switch has not been fed for {unfed_s} s"
            return
