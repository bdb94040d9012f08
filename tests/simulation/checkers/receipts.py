"""Every message that the peers call accepted is at its channel by then, with or without a majority."""

from __future__ import annotations

from collections.abc import Iterator

from simulation.exemptions import Exemption, Span
from simulation.history import History
from simulation.receivers import Delivery, Word, read
from simulation.replay import Item, Replay, Settled

from watchtower.core.model import NoticeKind, Outcome
from watchtower.core.quorum_loss.progress import BACK_S
from watchtower.core.quorum_loss.turns import ASK_EVERY_S


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every acceptance without a receipt, and every message that has left and vanished."""
    yield from _vanished(history)
    arrived_at = {(one.channel, one.delivery_id): one.at for one in reversed(history.receipts)}

    def had_arrived(at: float, channel: str, id_: str) -> bool:
        return (channel, id_) in arrived_at and arrived_at[channel, id_] <= at

    for settled in replay.settles:
        channel = replay.items[settled.id].channel
        is_unproven = settled.outcome is Outcome.ACCEPTED and not had_arrived(settled.at, channel, settled.id)
        if is_unproven and not _was_sent_unconfirmed(history, replay, settled):
            yield f"{settled.at:.2f} the ledger says that {channel} has accepted {settled.id}, which it lacks"
    for at, channel, id_ in history.accepted_unconfirmed:
        if not had_arrived(at, channel, id_):
            yield f"{at:.2f} a peer records that {channel} has accepted {id_}, which it lacks"


def _vanished(history: History) -> Iterator[str]:
    """A sender that fails cannot record an acceptance. Only a fault of the plan may then lose its message."""
    fates = (*history.receipts, *history.rejected, *history.swallowed)
    known = {(fate.channel, fate.delivery_id) for fate in fates}
    for let in history.lets:
        if (let.channel, let.delivery_id) not in known and let.at < history.ended_at - 1.0:
            yield f"{let.at:.2f} {let.channel} has neither taken nor refused {let.delivery_id}"


def _was_sent_unconfirmed(history: History, replay: Replay, settled: Settled) -> bool:
    """Whether this attempt sent nothing, because the channel had each of its alerts already."""
    claimed_at = replay.claimed_at(settled.id, settled.attempt)
    if any(let.delivery_id == settled.id and let.at >= claimed_at for let in history.lets):
        return False
    parts = replay.parts(settled.id)
    return all(
        part.kind is NoticeKind.FIRING
        and (_has_alert(history, replay, settled, part) or _had_alert(history, replay, settled, part))
        for part in parts
    )


def _had_alert(history: History, replay: Replay, settled: Settled, part: Item) -> bool:
    """Whether the incident is over, and the channel has shown an unconfirmed alert during it."""
    closed = replay.closed.get(part.incident)
    if closed is None or closed.at > settled.at:
        return False
    arrived = [one for one in history.deliveries if one.channel == part.channel]
    shown = _shown_unconfirmed(history, arrived, replay.name_of(part.service))
    return history.exemptions.grant_during(Exemption.SENT_UNCONFIRMED, replay.span(part.incident), shown)


def _has_alert(history: History, replay: Replay, settled: Settled, part: Item) -> bool:
    """Whether the channel shows an unconfirmed alert, or would but for a recovery.

    No poll could learn of that recovery, and pages.py demands the alert that must follow.
    """
    grant, name = history.exemptions.grant, replay.name_of(part.service)
    arrived = [one for one in history.deliveries if one.channel == part.channel]
    if grant(Exemption.SENT_UNCONFIRMED, settled.at, _shown_unconfirmed(history, arrived, name)):
        return True
    recoveries = (one for one in arrived if not one.is_confirmed and read(one).get(name) is Word.UP)
    is_retracted = part.id in replay.retracted
    unknown = [
        one
        for one in recoveries
        if (is_retracted and _misses_last_poll(history, one, settled)) or _is_unknown(history, one, settled)
    ]
    shown = _shown_unconfirmed(history, [one for one in arrived if one not in unknown], name)
    return grant(Exemption.SENT_UNCONFIRMED, settled.at, shown)


def _misses_last_poll(history: History, recovery: Delivery, settled: Settled) -> bool:
    """Whether its sender's majority returned before the next poll, and was still new at the settlement."""
    sender = history.processes[recovery.process].peer
    returns = (until for _, until in history.spans("no quorum", sender))
    return any(at - ASK_EVERY_S <= recovery.at <= at and settled.at <= at + BACK_S for at in returns)


def _is_unknown(history: History, recovery: Delivery, settled: Settled) -> bool:
    """Whether its sender was cut off before the next poll."""
    sender = history.processes[recovery.process].peer
    cuts = (cut for peer in history.statuses for cut in history.cuts(sender, peer))
    since_then = [(recovery.at, healed) for cut, healed in cuts if cut - ASK_EVERY_S <= recovery.at <= healed]
    return history.exemptions.grant(Exemption.PEERS_APART, settled.at, since_then)


def _shown_unconfirmed(history: History, deliveries: list[Delivery], name: str) -> list[Span]:
    """From each unconfirmed alert among a channel's deliveries until the next recovery."""
    own = [(one, read(one).get(name)) for one in deliveries]
    alerts = [delivery.at for delivery, word in own if word is Word.DOWN and not delivery.is_confirmed]
    ends = [delivery.at for delivery, word in own if word in (Word.UP, Word.DROPPED)]
    return [(at, next((end for end in ends if end > at), history.ended_at)) for at in alerts]
