"""Muted incidents are not paged, and acknowledged ones are not escalated.

Only the first attempt at a message is checked, and only if its sender could know. A peer without a majority
has only its last ledger, and a message that may have been delivered is repeated unchanged.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation import audience, delays
from simulation.checkers.recipients import is_last_resort
from simulation.exemptions import Exemption
from simulation.history import Applied, History, Second
from simulation.receivers import Delivery, Word, read
from simulation.replay import Replay
from simulation.targets import NAMED

from watchtower.core import commands as c
from watchtower.core.model import Level, NoticeKind

KNOWN_S: Final = 3.0
"""A silence or an acknowledgement may take this long to stop messages in progress."""
CAUSE_KNOWN_S: Final = 20.0
"""The peers may take this long to detect that a cause has failed."""
CLOCKS_KNOWN_S: Final = 20.0
"""After this long in contact with all peers, a process knows that its clock is wrong."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every alert that should have stayed unsent."""
    promises = audience.promises(history.shape)
    causes = {one.service: one.cause for one in promises}
    steps = {(one.service, channel) for one in promises if one.is_step for channel in one.channels}
    firsts = {(one.service, channel) for one in promises if not one.is_step for channel in one.channels}
    said = [
        one
        for one in history.log.values()
        if one.ok and isinstance(one.entry.command, c.SetSilence | c.Acknowledge | c.AcknowledgeDigest)
    ]
    for one in said:
        if isinstance(one.entry.command, c.AcknowledgeDigest):
            yield from _misread_digest(one, replay)
    for delivery in history.deliveries if said else ():
        if delivery.closes or not delivery.is_first:
            continue
        known = [
            one for one in said if one.number <= delivery.entries and one.at + KNOWN_S < delivery.posted_at
        ]
        for name in (name for name, word in read(delivery).items() if word is Word.DOWN):
            # A channel may be in two steps, and an acknowledgement does not withdraw its first alert.
            is_first = (name, delivery.channel) in firsts and _is_first_alert(history, replay, name, delivery)
            is_step = (name, delivery.channel) in steps and not is_first
            if _is_muted(history, known, name, delivery):
                why = f"{name} is muted"
            elif _is_escalated(history, replay, known, name, delivery, is_step=is_step):
                why = f"{name} is acknowledged"
            elif how := _covered(history, replay, known, name, delivery, cause=causes.get(name, "")):
                why = f"the cause of {name} is {how}"
            else:
                continue
            if not _began_with_wrong_time(history, delivery):
                yield f"{delivery.at:.2f} {delivery.channel} gets {delivery.subject!r}, though {why}"


def _misread_digest(applied: Applied, replay: Replay) -> Iterator[str]:
    """A digest's link acknowledges no incident that it lacks or shows milder, and all unchanged alerts."""
    parts = sorted(replay.parts(applied.entry.command.id), key=lambda one: one.order)
    sent, taken = {one.incident: one for one in parts}, replay.acknowledged[applied.number]
    for number in sorted({*sent, *taken}):
        item, versions = sent.get(number), replay.during(number, 0.0, applied.at)
        if number in taken:
            shown = next(one for one in versions if one.ack == applied.entry.command.ack).level
            if item is None or (item.level, shown) == (Level.DEGRADED, Level.DOWN):
                yield f"{applied.at:.2f} incident {number} is acknowledged unread"
            continue
        is_unchanged = all(one.is_open and not one.ack and one.level is item.level for one in versions)
        if is_unchanged and item.kind is NoticeKind.FIRING and item.id not in replay.retracted:
            yield f"{applied.at:.2f} incident {number} is not acknowledged with its digest"


def _is_escalated(
    history: History, replay: Replay, known: list[Applied], name: str, delivery: Delivery, *, is_step: bool
) -> bool:
    """Whether it is a reminder or a later step, although the outage is acknowledged."""
    is_follow_up = "[STILL" in delivery.subject or is_step
    if not (is_follow_up and _acknowledged_at(history, replay, known, name, delivery)):
        return False
    if _is_only_listed(replay, name, delivery):
        return False
    return not (_is_correction(history, name, delivery) or is_last_resort(history, delivery))


def _is_only_listed(replay: Replay, name: str, delivery: Delivery) -> bool:
    """Whether the message is about other services. Alertmanager's JSON lists all that fire in their group."""
    if not (delivery.body and delivery.id in replay.items):
        return False
    return all(replay.name_of(part.service) != name for part in replay.parts(delivery.id))


def _previous(history: History, name: str, delivery: Delivery) -> Delivery | None:
    earlier = (one for one in history.deliveries if one.channel == delivery.channel and one.at < delivery.at)
    return max((one for one in earlier if name in read(one)), key=lambda one: one.at, default=None)


def _is_first_alert(history: History, replay: Replay, name: str, delivery: Delivery) -> bool:
    """Whether it is a plain alert, and the channel's first message about this outage."""
    last = _previous(history, name, delivery)
    is_new = last is None or not _lasts(history, name, last.at, delivery.at)
    parts = replay.parts(delivery.id) if delivery.is_summary and delivery.is_confirmed else ()
    is_in_digest = {part.kind for part in parts if part.service == name} == {NoticeKind.FIRING}
    return is_new and (is_in_digest or delivery.subject.startswith(f"[DOWN] {name} ("))


def _is_correction(history: History, name: str, delivery: Delivery) -> bool:
    """Whether it is a plain alert to a channel whose last message is a recovery during the outage."""
    last = _previous(history, name, delivery)
    is_false = (
        last is not None and read(last)[name] is Word.UP and _lasts(history, name, last.at, delivery.at)
    )
    is_plain = "not acknowledged" not in delivery.subject
    return (
        is_false
        and is_plain
        and history.exemptions.grant(Exemption.FALSE_RECOVERY, delivery.at, [(last.at, last.at)])
    )


def _began_with_wrong_time(history: History, delivery: Delivery) -> bool:
    """Not guaranteed: a process that starts under a wrong clock believes it, until it is outvoted."""
    sender = history.processes[delivery.process]
    since, until = delivery.posted_at - CLOCKS_KNOWN_S, delivery.posted_at
    peers = {one.peer for one in history.processes.values()}
    running = {one.peer for one in history.processes.values() if one.born < since and until < one.died}
    troubles = [one for peer in peers for what in ("no quorum", "paused") for one in history.of(what, peer)]
    troubles += [one for peer in peers - {sender.peer} for one in history.of("clock", peer)]
    is_unaware = running != peers or any(one.since < until and since < one.until for one in troubles)
    starts = history.starts_with_wrong_clock(sender.id)
    return is_unaware and history.exemptions.grant(Exemption.STARTED_WITH_WRONG_CLOCK, until, starts)


def _is_muted(history: History, known: list[Applied], name: str, delivery: Delivery) -> bool:
    ids = {one.entry.command.silence.id for one in known if isinstance(one.entry.command, c.SetSilence)}
    return any(spell.id in ids and delivery.posted_at < spell.until - 1.0 for spell in history.mutes(name))


def _acknowledged_at(
    history: History, replay: Replay, known: list[Applied], name: str, delivery: Delivery
) -> float:
    """When the present outage was acknowledged, if it has not become another one since; else 0."""
    for applied, number in (
        (one, number) for one in known for number in replay.acknowledged.get(one.number, ())
    ):
        if replay.opened[number].name != name:
            continue
        if any(applied.at <= at <= delivery.posted_at for at in replay.withdrawals.get(number, ())):
            continue
        changes = (at for at, service, _ in history.truth if service == name)
        shifts = (at for at, service in replay.shifts if service == name)
        since = replay.opened[number].at - CAUSE_KNOWN_S
        is_same = sum(since < at < delivery.at for at in changes if at) <= 1 and _lasts(
            history, name, applied.at, delivery.at
        )
        is_same = is_same and not _is_called_off(history, name, applied.at, delivery.at)
        if is_same and not any(applied.at < at < delivery.at for at in shifts):
            return applied.at
    return 0.0


def _is_called_off(history: History, name: str, since: float, until: float) -> bool:
    """Whether a peer without a majority has seen or reported a recovery in that time, or by a wrong clock."""
    seen = [
        span
        for peer in history.statuses
        for span in delays.overlaps(
            history.spans("no quorum", peer), history.spans("spared", f"{peer} {name}")
        )
        if span[0] > since - KNOWN_S
    ]
    for sent in (
        one for one in history.deliveries if not one.is_confirmed and read(one).get(name) is Word.UP
    ):
        clocks = history.spans("clock", history.processes[sent.process].peer)
        if sent.at > since - KNOWN_S or any(began < sent.at for began, _ in clocks):
            seen.append((sent.at, sent.at))
    return history.exemptions.grant(Exemption.FALSE_RECOVERY, until, seen)


def _lasts(history: History, name: str, since: float, until: float) -> bool:
    """Whether the service was down all that time."""
    return all(name in one.down for one in history.seconds if since - 1 <= one.at <= until + 1)


def _covered(
    history: History, replay: Replay, known: list[Applied], name: str, delivery: Delivery, *, cause: str
) -> str:
    """Why a dependent is muted beyond the usual limit, or "". Its cause has failed first, and still fails."""
    began = max((at for at, _ in history.failures(name) if at < delivery.at), default=0.0)
    since = min(began, delivery.posted_at - CAUSE_KNOWN_S - audience.round_s(history.shape, cause))
    if not cause or not began or not _lasts(history, cause, since + 1, delivery.at):
        return ""
    found_at = began + CAUSE_KNOWN_S / 2 + audience.round_s(history.shape, name)
    is_same = not any(service == name and at > began for at, service in replay.shifts)
    if _is_muted(history, known, cause, delivery):
        how = "muted"
    elif is_same and found_at < _acknowledged_at(history, replay, known, cause, delivery):
        how = "acknowledged"
    else:
        return ""
    # A cause with unknown status mutes nothing, and restarting or unhealthy peers have not seen it fail.
    unsteady = history.when(lambda second: second.at > since and not _can_confirm(history, cause, second))
    return (
        ""
        if history.exemptions.grant_during(Exemption.UNKNOWN_CAUSE, (since, delivery.at), unsteady)
        else how
    )


def _can_confirm(history: History, service: str, second: Second) -> bool:
    """Whether the peers are steady, and enough of them can look the service up."""
    slow = {peer for peer in second.senders if history.is_during("slow lookups", peer, second.at)}
    is_unresolved = service in NAMED and bool(slow) and len(second.senders) - len(slow) < second.needed
    return second.is_steady and not is_unresolved
