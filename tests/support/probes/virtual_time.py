"""asyncio's event loop on a clock that jumps to the next timer, so that times do not depend on the machine.

It works only for code that waits for nothing but timers and its own tasks.
"""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Coroutine
from typing import Any, TypeVar

from watchtower.core.model import Instant

T = TypeVar("T")
_TURN_S = 1e-5
"""The duration of one loop iteration, so that time also passes for code that never sleeps."""


class _Selector(selectors.SelectSelector):
    now_s = 1_000.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        assert timeout is not None, "every task waits, and no timer is set"
        self.now_s += timeout + _TURN_S
        return super().select(0)


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self.timer = _Selector()
        super().__init__(self.timer)

    def time(self) -> float:
        return self.timer.now_s


class LoopClock:
    """The time of the running loop."""

    def now(self) -> Instant:
        """Wall and boot time."""
        return Instant(wall=1_790_000_000 + now_s(), boot=now_s())


def now_s() -> float:
    """The time of the running loop."""
    return asyncio.get_running_loop().time()


def stand_still(seconds: float) -> None:
    """Time passes while the loop runs nothing, as in a blocking call."""
    loop = asyncio.get_running_loop()
    assert isinstance(loop, _Loop)
    loop.timer.now_s += seconds


def run_virtually(main: Coroutine[Any, Any, T]) -> T:
    """Like `asyncio.run`."""
    with asyncio.Runner(loop_factory=_Loop) as runner:
        return runner.run(main)
