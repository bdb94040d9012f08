"""Virtual time in which computing takes time: each simulated host has one core of this machine to itself.

The CPU time of each turn of a peer's loop or of its Raft is measured, and passes on that host alone. So slow
code delays heartbeats and leases as it would in a real peer. Such a run is not deterministic.
"""

from __future__ import annotations

from collections.abc import Callable
from time import thread_time
from typing import Any

from simulation.loop import PeerLoop, Timeline


class Thread:
    """The Timeline as one thread of a host experiences it. `sibling` is the other thread on its core."""

    def __init__(self, time: Timeline) -> None:
        self.sibling = self
        self.busy_until = self.cpu_s = self.longest_s = 0.0
        self._time = time
        self._began_cpu_s: float | None = None

    @property
    def now(self) -> float:
        """The true time, which advances during a turn: twice as fast while the sibling computes too."""
        if self._began_cpu_s is None:
            return max(self._time.now, self.busy_until)
        used_s = thread_time() - self._began_cpu_s
        return self._time.now + used_s + self._shared_s(used_s)

    def at(self, when: float, call: Callable[..., Any], *args: Any) -> None:
        """Give `call` a turn at `when`, or as soon after that as the thread is free."""
        self._time.at(when, self._run_if_free, call, args)

    def carry(self, loop: PeerLoop) -> None:
        """Run `loop` in this thread from now on."""
        due, run_due = loop.due, loop.run_due
        loop.due = lambda now: max(due(now), self.busy_until)  # type: ignore[method-assign] # it waits for the core
        loop.run_due = lambda: self._run(run_due)  # type: ignore[method-assign] # as above

    def _run_if_free(self, call: Callable[..., Any], args: tuple[Any, ...]) -> None:
        if self.busy_until > self._time.now:
            self.at(self.busy_until, call, *args)
        else:
            self._run(call, *args)

    def _run(self, call: Callable[..., Any], *args: Any) -> None:
        began_cpu_s = self._began_cpu_s = thread_time()
        call(*args)
        used_s, self._began_cpu_s = thread_time() - began_cpu_s, None
        shared_s = self._shared_s(used_s)
        self.busy_until = self._time.now + used_s + shared_s
        self.sibling.busy_until += shared_s
        self.cpu_s, self.longest_s = self.cpu_s + used_s, max(self.longest_s, used_s)

    def _shared_s(self, used_s: float) -> float:
        return max(0.0, min(used_s, self.sibling.busy_until - self._time.now))


class Core:
    """The two threads of a peer. They share a core, as they share the interpreter's lock in a real one."""

    def __init__(self, time: Timeline) -> None:
        self.loop, self.raft = Thread(time), Thread(time)
        self.loop.sibling, self.raft.sibling = self.raft, self.loop

    @property
    def cpu_s(self) -> float:
        """The CPU time used so far."""
        return self.loop.cpu_s + self.raft.cpu_s
