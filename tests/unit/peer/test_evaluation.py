"""Commands are submitted in ordered batches, until one has an unknown outcome."""

from __future__ import annotations

import asyncio
import logging
from itertools import count

import pytest

from watchtower.core.commands import Answer, Command, Gate
from watchtower.core.ledger.batches import ROUND_ENTRIES_MAX, rounds
from watchtower.peer.evaluation import propose

LOST, TOO_LONG, REFUSED = 3, 5, 7


class Log:
    """Answers what was proposed once all that is proposed together has arrived; `lost` it never answers."""

    def __init__(self, lost: int = -1) -> None:
        self.lost = lost
        self.proposed: list[int] = []
        self.under_way = self.most_under_way = 0

    async def submit(self, command: Command, *, timeout_s: float = 2.0) -> Answer | None:
        """Applied after the others had their turn; `timeout_s` is not used up."""
        assert isinstance(command, Gate)
        assert timeout_s > 0
        number = command.version
        self.proposed.append(number)
        if number == TOO_LONG:
            raise ValueError("too long")
        self.under_way += 1
        self.most_under_way = max(self.most_under_way, self.under_way)
        await asyncio.sleep(0)  # noqa: TID251 - the others have their turn
        self.under_way -= 1
        if number == self.lost:
            return None
        return Answer(ok=number != REFUSED, reason="no" if number == REFUSED else "")


def proposed(log: Log, number: int, batches: int = 1000) -> list[int]:
    """The commands that were proposed if the peer starts draining after some batches."""
    commands = tuple(Gate(epoch=1, version=n) for n in range(number))
    asked = count()
    asyncio.run(propose(rounds(commands), log.submit, lambda: next(asked) >= batches))
    return log.proposed


def test_commands_go_together_but_not_all_at_once() -> None:
    """A batch is submitted concurrently, and batches follow in order."""
    log = Log()
    assert proposed(log, 3 * ROUND_ENTRIES_MAX + 1) == list(range(3 * ROUND_ENTRIES_MAX + 1))
    assert log.most_under_way == ROUND_ENTRIES_MAX


def test_after_one_whose_fate_is_unknown_no_more_follow(caplog: pytest.LogCaptureFixture) -> None:
    """What was under way with it is waited for; the rest is left to the next pass."""
    with caplog.at_level(logging.WARNING):
        assert proposed(Log(lost=LOST), 2 * ROUND_ENTRIES_MAX) == list(range(ROUND_ENTRIES_MAX))
    assert "gate was not confirmed in time; it will be checked again" in caplog.text


def test_a_draining_peer_proposes_no_more() -> None:
    """No further command is submitted."""
    assert proposed(Log(), 3 * ROUND_ENTRIES_MAX, batches=1) == list(range(ROUND_ENTRIES_MAX))
    assert proposed(Log(), ROUND_ENTRIES_MAX, batches=0) == []
