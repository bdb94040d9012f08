"""Every message that the peers call accepted is at its channel by then, with or without a majority."""

from __future__ import annotations

from collections.abc import Iterator

from simulation.history import History
from simulation.replay import Replay

from watchtower.core.model import Outcome


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every acceptance without a receipt, and every message that has left and vanished."""
    yield from _vanished(history)
    arrived_at = {(one.channel, one.delivery_id): one.at for one in reversed(history.receipts)}

    def had_arrived(at: float, channel: str, id_: str) -> bool:
        return (channel, id_) in arrived_at and arrived_at[channel, id_] <= at

    for settled in replay.settles:
        channel = replay.items[settled.id].channel
        if settled.outcome is Outcome.ACCEPTED and not had_arrived(settled.at, channel, settled.id):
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
