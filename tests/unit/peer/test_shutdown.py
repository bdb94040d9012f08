"""Drain and graceful stop: the order of the steps, and that every wait is bounded.

A clock that only the test moves, a log that applies at once or not at all, the real Lease.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from itertools import count

import pytest
from support.core.builders import Book, instant

from watchtower.cluster.lease import Lease
from watchtower.core import commands as c
from watchtower.core.commands import Answer, Command
from watchtower.core.model import Instant, State
from watchtower.core.status import ClusterStatus
from watchtower.peer.shutdown import Shutdown


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Retry without delay: the test controls the clock."""
    monkeypatch.setattr("watchtower.peer.shutdown.RETRY_S", 0.0001)


class Clock:
    """Stands still, except that each probe takes ten milliseconds."""

    def __init__(self) -> None:
        self.boot = 100.0

    def now(self) -> Instant:
        """A little later than before."""
        self.boot += 0.01
        return instant(self.boot)


class Stage:
    """Peer a holding the lease, with its log, its dispatcher and a rival that takes a free lease at once."""

    def __init__(self, *, is_cut: bool = False, has_rival: bool = True, refusals: int = 0) -> None:
        self.book = Book()
        self.clock = Clock()
        self.reported: list[str] = []
        self.is_cut, self.has_rival, self.refusals = is_cut, has_rival, refusals
        self.role, self.links = "leader", {"b": not is_cut, "c": not is_cut}
        self.numbers = count(1)
        self.lease = Lease("a")
        self.shutdown = Shutdown(
            "a",
            self.clock,
            self,
            self,
            step_lease=self.step_lease,
            session=lambda state: state.row("a").session if state.row("a").boot_id == "a-1" else 0,
        )

    @property
    def state(self) -> State:
        """What is applied."""
        return self.book.state

    async def submit(self, command: Command, *, timeout_s: float = 2.0) -> Answer | None:
        """Applied at once; cut off, never."""
        self.reported.append(type(command).__name__)
        if self.is_cut:
            self.clock.boot += timeout_s
            return None
        answer = self.book.do("a", command)
        lease = self.state.lease
        if lease.released and self.has_rival:
            self.book.lease("b")
            self.reported.append("b takes over")
        self.shutdown.on_applied()
        return answer

    async def step_lease(self) -> None:
        """As the peer does it."""
        proposal = self.lease.step(
            self.state, 1, self.clock.now(), refusal=self.shutdown.phase, new_id=lambda: str(self.numbers)
        )
        if proposal is not None:
            await self.submit(proposal, timeout_s=1.0)

    async def transfer(self, to: str = "") -> str:
        """Transfer Raft leadership, unless no follower has caught up."""
        self.reported.append(f"transfer{to}")
        if self.is_cut or self.refusals:
            self.refusals -= 1
            return "no other peer is connected and up to date"
        self.role = "follower"
        return ""

    def status(self) -> ClusterStatus:
        """This peer leads, and knows two others."""
        return ClusterStatus(role=self.role, links=self.links)

    async def drain(self, timeout_s: float) -> None:
        """The dispatcher's."""
        self.reported.append("courier drains")
        self.clock.boot += min(timeout_s, 0.0)


def run(stage: Stage, act: Callable[[Shutdown], Coroutine[None, None, str | None]]) -> str:
    """The result of a drain."""
    return asyncio.run(act(stage.shutdown)) or ""


def test_a_planned_stop_in_its_order() -> None:
    """Claims stop, the lease is released and Leaving committed; Raft leadership goes last."""
    stage = Stage()
    run(stage, lambda shutdown: shutdown.leave())
    assert sorted(stage.reported[:4]) == ["Leaving", "Release", "b takes over", "courier drains"]
    assert stage.reported[4:] == ["transfer"]
    assert stage.state.lease.holder == "b"
    assert stage.state.row("a").leaving_until_wall == pytest.approx(instant(160.0).wall, abs=1.0)
    assert stage.shutdown.phase == "stopping"


def test_cut_off_it_leaves_all_the_same() -> None:
    """Without a majority nothing is confirmed; it tries for two seconds and goes."""
    stage = Stage(is_cut=True)
    run(stage, lambda shutdown: shutdown.leave())
    assert stage.clock.boot < 109.0
    assert stage.reported[-1] == "transfer"


def test_without_a_successor_it_waits_a_second_only() -> None:
    """The others may all be unfit; the stop does not hang on them."""
    stage = Stage(has_rival=False)
    run(stage, lambda shutdown: shutdown.leave())
    assert stage.state.lease.released
    assert 101.0 < stage.clock.boot < 103.0


def test_a_drain_is_confirmed_and_ends_by_itself() -> None:
    stage = Stage()
    assert run(stage, lambda shutdown: shutdown.drain(30.0)) == ""
    assert (stage.shutdown.phase, "courier drains" in stage.reported) == ("draining", False)
    assert stage.shutdown.until_wall == pytest.approx(instant(130.0).wall, abs=0.5)
    stage.clock.boot += 31.0
    assert (stage.shutdown.phase, stage.shutdown.until_wall) == ("", 0.0)


def test_an_unconfirmed_drain_says_so() -> None:
    """The peer is drained anyway and stops deciding."""
    stage = Stage(is_cut=True)
    assert "has not confirmed" in run(stage, lambda shutdown: shutdown.drain(30.0))
    assert stage.shutdown.phase == "draining"


@pytest.mark.parametrize("for_s", [0.0, -1.0, 86_401.0, float("nan")])
def test_a_drain_has_bounds(for_s: float) -> None:
    """A drain must have a positive, limited duration."""
    stage = Stage()
    assert "a drain lasts up to" in run(stage, lambda shutdown: shutdown.drain(for_s))
    assert (stage.shutdown.phase, stage.reported) == ("", [])


def test_a_drain_may_be_shortened_and_lengthened() -> None:
    """The latest request wins, also in the ledger."""
    stage = Stage()
    for for_s in (600.0, 30.0, 90.0):
        assert run(stage, lambda shutdown, for_s=for_s: shutdown.drain(for_s)) == ""  # type: ignore[misc] # bound now
        excused_s = stage.state.row("a").leaving_until_wall - instant(stage.clock.boot).wall
        assert excused_s == pytest.approx(for_s, abs=0.5)


def test_a_stop_during_a_drain_keeps_the_later_end() -> None:
    """Ten minutes were asked for; the stop does not cut them to one. A drain about to end is prolonged."""
    stage = Stage()
    run(stage, lambda shutdown: shutdown.drain(600.0))
    until_wall = stage.state.row("a").leaving_until_wall
    run(stage, lambda shutdown: shutdown.leave())
    assert stage.state.row("a").leaving_until_wall == pytest.approx(until_wall, abs=0.1)
    stage = Stage()
    run(stage, lambda shutdown: shutdown.drain(5.0))
    run(stage, lambda shutdown: shutdown.leave())
    assert stage.state.row("a").leaving_until_wall == pytest.approx(instant(160.0).wall, abs=1.0)


def test_who_is_stopping_cannot_be_drained_or_called_back() -> None:
    """It is too late for both."""
    stage = Stage()
    run(stage, lambda shutdown: shutdown.leave())
    assert run(stage, lambda shutdown: shutdown.drain(60.0)) == "this peer is stopping"
    assert run(stage, lambda shutdown: shutdown.undrain()) == "this peer is stopping"


def test_back_before_the_time_is_up() -> None:
    """The reporter withdraws Leaving; undrain returns once that is applied."""
    stage = Stage()
    run(stage, lambda shutdown: shutdown.drain(600.0))

    async def back(shutdown: Shutdown) -> str:
        waiting = asyncio.create_task(shutdown.undrain())
        await asyncio.sleep(0)  # noqa: TID251 - lets the task begin
        assert shutdown.phase == ""
        await stage.submit(c.Leaving(for_s=0.0, at_wall=instant(101.0).wall))
        return await waiting

    assert run(stage, back) == ""
    stage = Stage(is_cut=True)
    run(stage, lambda shutdown: shutdown.drain(600.0))
    assert run(stage, lambda shutdown: shutdown.undrain()) == ""


def test_leadership_is_offered_until_somebody_can_take_it() -> None:
    """With entries in flight the first transfer may fail; a follower attempts none."""
    stage = Stage(refusals=3)
    run(stage, lambda shutdown: shutdown.leave())
    assert stage.reported.count("transfer") == 4
    stage = Stage()
    stage.role = "follower"
    run(stage, lambda shutdown: shutdown.leave())
    assert "transfer" not in stage.reported
    stage = Stage()
    stage.links = {}
    run(stage, lambda shutdown: shutdown.leave())
    assert "transfer" not in stage.reported, "a peer that is alone"


def test_a_transfer_that_never_answers_does_not_hold_the_stop_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("watchtower.peer.shutdown.TRANSFER_S", 0.01)
    stage = Stage()

    async def stuck(to: str = "") -> str:
        await asyncio.Event().wait()
        return to

    stage.transfer = stuck  # type: ignore[method-assign] # that very one hangs
    run(stage, lambda shutdown: shutdown.leave())
    assert stage.shutdown.phase == "stopping"
