"""A process that keeps history until it is killed: `python -m support.history.child FOLDER`.

It records a probe every ten simulated seconds, and changes the result every thirty probes. After each
transition reaches the disk, it prints the numbers of transitions and probes so far.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

from support.history.builders import SetClock, history_settings, result

from watchtower.core.model import Opinion
from watchtower.history.store import History


async def keep(folder: Path) -> None:
    """Record probes until the process is killed."""
    clock = SetClock()
    history = History(history_settings(folder, "web"), clock)
    await history.start()
    turn = 0
    while True:
        turn += 1
        opinion = (Opinion.UP, Opinion.DOWN)[turn % 2]
        for _ in range(30):
            history.take(result("web", clock.wall, opinion))
            clock.pass_s(10)
        taken = history.stats.samples_total
        while history.stats.transitions_total < turn:  # noqa: ASYNC110 - a thread's counter has no event
            await asyncio.sleep(0.002)  # noqa: TID251 - polls with a deadline
        sys.stdout.write(f"{turn} {taken}\n")
        sys.stdout.flush()


if __name__ == "__main__":
    asyncio.run(keep(Path(sys.argv[1])))
