"""Guarantee 12: while every peer has a majority, a channel gets each alert and each recovery once.

A message is repeated only if its delivery could not be recorded, with a mark, and never where a search finds
it. A pager merges repeats by their key, and a dead man's switch expects them. What is said again around a
lost majority is counted as noise (rules/noise.py), unless two peers that reach each other both send it.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from simulation import delays
from simulation.channels import Receipt
from simulation.configuration import CHANNEL_KINDS
from simulation.exemptions import Exemption
from simulation.grouping import NO_ENDS, SWITCH
from simulation.history import History
from simulation.replay import Replay

from watchtower.core.model import NoticeKind, Outcome

LOST_ANSWERS: Final = ("hangs", "loses answers", "is away")
TROUBLES: Final = ("no quorum", "paused", "full disk", "slow disk", "size limit")
SETTLED_S: Final = 20.0
"""This long after a fault has begun or ended, the peers that reach each other know who sends."""


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every repeat that has no reason or no mark."""
    by_id: dict[tuple[str, str], Receipt] = {}
    by_subject: dict[tuple[str, str, bool], tuple[str, Receipt]] = {}
    for receipt in history.receipts:
        if CHANNEL_KINDS[receipt.channel] == "merging":
            continue
        copy = by_id.get((receipt.channel, receipt.delivery_id))
        by_id[receipt.channel, receipt.delivery_id] = receipt
        if copy is not None and (receipt.is_confirmed or copy.process == receipt.process):
            yield from _same_message(history, replay, copy, receipt)
        for subject, kind in receipt.about if receipt.channel != SWITCH else ():
            lane = receipt.channel, subject, receipt.is_confirmed
            kind_before, earlier = by_subject.get(lane, ("", receipt))
            by_subject[lane] = kind, receipt
            is_same = kind == kind_before and kind in (NoticeKind.FIRING, NoticeKind.RESOLVED)
            if (
                is_same
                and copy is None
                and earlier is not receipt
                and _is_needless(history, replay, subject, earlier, receipt)
            ):
                yield (
                    f"{receipt.at:.2f} {receipt.process} tells {receipt.channel} that {subject} is {kind}, "
                    f"as {earlier.process} did at {earlier.at:.2f}"
                )


def _same_message(history: History, replay: Replay, earlier: Receipt, again: Receipt) -> Iterator[str]:
    what = f"{again.at:.2f} {again.process} repeats {again.delivery_id} on {again.channel}"
    if again.is_confirmed:
        settles = (one for one in replay.settles if one.id == again.delivery_id and one.at >= earlier.at)
        known_at = min((one.at for one in settles if one.outcome is Outcome.ACCEPTED), default=math.inf)
        if known_at < replay.claimed_at(again.delivery_id, again.attempt):
            yield f"{what}, which the log knew to be accepted since {known_at:.2f}"
        if not _is_unrecorded(history, earlier, again):
            yield f"{what}, and {earlier.process} could have recorded it since {earlier.at:.2f}"
    searches = [
        (at, at) for at, *search in history.unsearched if search == [again.process, again.delivery_id]
    ]
    is_searchable = CHANNEL_KINDS[again.channel] == "searchable"
    if is_searchable and not history.exemptions.grant(Exemption.FAILED_SEARCH, again.at, searches):
        yield f"{what}, which can be searched"
    elif not again.is_marked:
        yield f"{what} and does not say so"


def _is_unrecorded(history: History, earlier: Receipt, again: Receipt) -> bool:
    """Whether the earlier sender lost the answer, or had a fault before it could record it."""
    grant, between = history.exemptions.grant, [(earlier.at, again.at)]
    if earlier.mode in LOST_ANSWERS:
        # The ledger repeats nothing while there is no majority.
        waited_s = sum(
            until - since for since, until in delays.overlaps(delays.without_majority(history), between)
        )
        return grant(Exemption.LOST_ANSWER, again.at, [(earlier.at, earlier.at + waited_s)])
    died = max(history.processes[earlier.process].died, earlier.at)  # a message can outlive its sender
    troubles = [(died, died), *(span for what in TROUBLES for span in history.spans(what, earlier.peer))]
    return grant(Exemption.UNRECORDED_DELIVERY, again.at, delays.overlaps(troubles, between))


def _is_needless(history: History, replay: Replay, subject: str, earlier: Receipt, again: Receipt) -> bool:
    """Whether the guarantees forbid this second message with the same alert or recovery."""
    if not again.is_confirmed:
        return again.channel != NO_ENDS and _has_two_senders(history, subject, earlier, again)
    if _events(replay, subject, earlier).isdisjoint(_events(replay, subject, again)):
        return False
    # A mute has ended the retries of the first, so the second has another id.
    is_superseded = any(
        one.id == earlier.delivery_id and one.outcome is Outcome.SUPERSEDED for one in replay.settles
    )
    if is_superseded and again.is_marked and _is_unrecorded(history, earlier, again):
        return False
    losses = history.spans("no quorum")
    return not history.exemptions.grant_during(Exemption.LOST_MAJORITY, (earlier.at, again.at), losses)


def _events(replay: Replay, subject: str, receipt: Receipt) -> set[tuple[int, int, NoticeKind]]:
    """The incidents and outages of the subject that a message is about, and what it says of each."""
    parts = replay.parts(receipt.delivery_id)
    return {(part.incident, part.outage, part.kind) for part in parts if part.service == subject}


def _has_two_senders(history: History, subject: str, earlier: Receipt, again: Receipt) -> bool:
    """Guarantee 31: whether two peers have alerted of one outage, although nothing kept them apart."""
    if earlier.peer == again.peer or dict(again.about)[subject] != NoticeKind.FIRING:
        return False
    changes = [(at, at) for span in history.spans("fault") for at in span]
    changes += [
        (at, at)
        for at, name, _ in history.truth
        if name == history.pods.get(subject, subject) and at > earlier.at - 5
    ]
    apart = history.cuts(earlier.peer, again.peer) + history.absences(earlier.peer)
    apart += [span for what in ("far apart", "size limit", "paused") for span in history.spans(what)]
    return not any(delays.overlaps(changes + apart, [(earlier.at - SETTLED_S, again.at)]))
