"""A peer applies the fault of a run once, and only while it is wanted."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace
from support.core.builders import WALL, instant, settings

from watchtower.chaos.own_faults import OwnFaults
from watchtower.core.model import Instant, State
from watchtower.core.records.chaos import Run

CUT = Run(id="1", experiment="cut-network", target="a", deadline_s=32, started_wall=WALL + 10)
BREAK = replace(CUT, experiment="break-channel", target="chat")


class Host:
    """Peer a with its clock, at the moment when the fault is due."""

    def __init__(self, started_s: float = 0.0, *, has_quorum: bool = True) -> None:
        self.at_s = started_s
        self.cuts: list[float] = []
        self.repaired: list[str] = []
        self.faults = OwnFaults(
            self, settings, self.cuts.append, has_quorum=lambda: has_quorum, on_repair=self.repaired.append
        )
        self.at_s = 12.0

    def now(self) -> Instant:
        """The time that the test has set."""
        return instant(self.at_s)

    def apply(self, *runs: Run) -> Host:
        """Apply each version of the run, then let the timers that are due fire."""

        async def follow() -> None:
            for run in runs:
                self.faults.on_state(State(runs=(run,)))
            fired = asyncio.Event()
            asyncio.get_running_loop().call_later(0.001, fired.set)
            await fired.wait()

        asyncio.run(follow())
        return self


def test_an_update_of_the_run_does_not_repeat_the_fault() -> None:
    """The runner renews the run every few seconds."""
    assert Host().apply(CUT).apply(replace(CUT, rev=1)).cuts == [25.0]


def test_no_fault_for_another_peer_after_an_abort_or_after_a_restart() -> None:
    """A restarted peer replays the run from its journal."""
    assert not Host().apply(replace(CUT, target="b")).cuts
    assert not Host().apply(CUT, replace(CUT, abort="jane")).cuts
    assert not Host(started_s=11.0).apply(CUT).cuts


def test_a_channel_is_repaired_by_time_alone_or_by_an_abort() -> None:
    """Other channels are never affected."""
    host = Host().apply(BREAK)
    assert host.faults.is_broken("chat")
    assert not host.faults.is_broken("mail")
    host.at_s += 65
    assert not host.faults.is_broken("chat")
    assert not Host().apply(BREAK).apply(replace(BREAK, abort="jane")).faults.is_broken("chat")


def test_a_channel_is_repaired_without_a_majority() -> None:
    """No abort could be recorded then."""
    host = Host(has_quorum=False).apply(BREAK)
    assert (host.faults.is_broken("chat"), host.repaired) == (False, ["chat"])
