"""A message is repeated only in the documented window, with a mark, and never on a searchable channel.

The window lies between the delivery and its commit: the sender crashed, was paused or cut off, lost its disk,
or lost the response. The ledger does not announce an outage as new if the channel was notified of it without
a majority.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation.channels import Receipt
from simulation.configuration import CHANNEL_KINDS, WITHOUT_QUORUM_AFTER_S
from simulation.grouping import SWITCH
from simulation.history import History
from simulation.replay import Replay

from watchtower.core.model import Level, NoticeKind, Outcome
from watchtower.core.settings import CLUSTER_SUBJECT

NOTICE: Final = "notice"
LOST_ANSWERS: Final = ("hangs", "loses answers", "is away")
MEETING_S: Final = 1.5
CROSSING_S: Final = 1.0
TROUBLES: Final = ("no quorum", "paused", "full disk", "slow disk", "size limit")


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every repeat that is outside the window or is not marked."""
    before: dict[tuple[str, str], Receipt] = {}
    for receipt in history.receipts:
        if receipt.delivery_id not in replay.items:
            continue
        key = receipt.channel, receipt.delivery_id
        earlier = before.get(key)
        before[key] = receipt
        if earlier is not None and CHANNEL_KINDS[receipt.channel] != "merging":
            yield from _violations(history, replay, earlier, receipt)
    yield from _begun_anew(history, replay)


def _begun_anew(history: History, replay: Replay) -> Iterator[str]:
    """Outages that the ledger announced again after they were notified without a majority."""
    notified: dict[tuple[str, str], Receipt] = {}
    sent: set[str] = set()
    for receipt in history.receipts:
        # Repeats are checked above, and a repeat of a possible delivery is marked.
        is_new = receipt.delivery_id not in sent and not receipt.is_marked
        sent.add(receipt.delivery_id)
        for service, kind in receipt.about:
            if service == CLUSTER_SUBJECT:
                continue  # the ledger's incidents of the cluster have other causes than a lost majority
            key = receipt.channel, service
            earlier = notified.pop(key, None)
            if (
                kind == NoticeKind.FIRING and receipt.kind == NOTICE and receipt.channel != SWITCH
            ):  # a dead man's switch expects repeats
                notified[key] = receipt
            elif kind == NoticeKind.FIRING and is_new and earlier and _could_know(history, earlier, receipt):
                if _may_have_ended(history, service, earlier, receipt) or _is_news(
                    history, replay, service, earlier, receipt
                ):
                    continue
                yield (
                    f"{receipt.at:.2f} {receipt.process} announces {service} on {receipt.channel}, which "
                    f"{earlier.process} had sent without a majority at {earlier.at:.2f}"
                )


def _may_have_ended(history: History, service: str, earlier: Receipt, again: Receipt) -> bool:
    """Whether the peers must assume that a recovery has arrived in between.

    Either it got no answer, or another peer sent it so shortly before the alert that the order is unknown.
    """
    unanswered = (one for one in history.swallowed if earlier.at < one.at < again.at)
    crossed = (
        one for one in history.receipts if one.peer != earlier.peer and 0 <= earlier.at - one.at < CROSSING_S
    )
    return any(
        one.channel == again.channel and (service, NoticeKind.RESOLVED) in one.about
        for one in (*unanswered, *crossed)
    )


def _is_news(history: History, replay: Replay, service: str, earlier: Receipt, again: Receipt) -> bool:
    """Whether only some see it fail, or it has been anything but down in between."""
    opened = replay.opened.get(again.incident)
    service = opened.name if opened else service
    truth = [(at, one) for at, name, one in history.truth if name == service and at <= again.at]
    # It may have recovered just before the earlier alert arrived.
    between = truth[-1 - sum(at > earlier.at for at, _ in truth) :]
    is_other = any(one in ("well", "slow") for _, one in between)
    return opened is None or opened.level is not Level.DOWN or is_other


def _could_know(history: History, earlier: Receipt, again: Receipt) -> bool:
    """Whether both peers were without a majority for long, and found each other again at the same time.

    A process that has just started in place of the one that notified users may not have said yet what it
    knows, and one that has got no answer does not know.
    """
    if earlier.mode in LOST_ANSWERS or history.processes[earlier.process].died <= again.at:
        return False
    back = [spell for spell in history.of("no quorum", again.peer) if spell.until <= again.at]
    if (
        not back
        or back[-1].until - back[-1].since < WITHOUT_QUORUM_AFTER_S
        or CHANNEL_KINDS[again.channel] == "merging"
    ):
        return False
    if earlier.at > back[-1].until - MEETING_S:
        return False  # it was under way when the other peer asked
    since = back[-1].until + MEETING_S
    ways = (f"{earlier.peer} {again.peer}", f"{again.peer} {earlier.peer}")
    hangs = (one for one in history.of("paused", earlier.peer) if one.until >= since)
    unanswered = (*(cut for way in ways for cut in history.of("cut", way)), *hangs)
    if any(spell.since <= since + history.slower_s and spell.until > back[-1].until for spell in unanswered):
        return False  # its query failed, and alerts do not wait for a peer that does not answer
    return not any(
        spell.since <= again.at and spell.until > since for spell in history.of("no quorum", earlier.peer)
    )


def _violations(history: History, replay: Replay, earlier: Receipt, again: Receipt) -> Iterator[str]:
    what = f"{again.at:.2f} {again.process} repeats {again.delivery_id} on {again.channel}"
    claim = again.delivery_id, again.process, again.attempt
    claimed = max((one.at for one in replay.claims if (one.id, one.boot, one.attempt) == claim), default=0.0)
    known = min(
        (
            one.at
            for one in replay.settles
            if one.id == again.delivery_id and one.outcome is Outcome.ACCEPTED and one.at >= earlier.at
        ),
        default=float("inf"),
    )
    if known < claimed:
        yield f"{what}, which the log knew to be accepted since {known:.2f}"
    elif earlier.mode not in LOST_ANSWERS and not _is_excused(history, earlier, min(known, again.at)):
        yield f"{what}, and {earlier.process} could have settled it since {earlier.at:.2f}"
    is_unsearched = (again.process, again.delivery_id) in history.unsearched
    if CHANNEL_KINDS[again.channel] == "searchable" and not is_unsearched:
        yield f"{what}, which can be searched"
    elif not again.is_marked:
        yield f"{what} and does not say so"


def _is_excused(history: History, earlier: Receipt, until: float) -> bool:
    """Whether something kept the earlier sender from recording the delivery."""
    process = history.processes[earlier.process]
    if process.died <= until:
        return True
    return any(
        spell.since <= until and spell.until >= earlier.at
        for what in TROUBLES
        for spell in history.of(what, earlier.peer)
    )
