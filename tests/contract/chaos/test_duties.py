"""The experiment supervisor on the real ledger, with a simulated clock and a real HTTP server."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest
from msgspec.structs import replace
from support.core.builders import instant, service, settings
from support.core.runs import RunBook, starting
from support.sinks.http import HttpSink
from support.web.world import World

from watchtower.chaos.duties import ExperimentSupervisor
from watchtower.core.chaos.restores import hashes_of, keyed
from watchtower.core.commands import Answer, Command
from watchtower.core.records.chaos import Restored, RunOutcome
from watchtower.core.schema.chaos import Experiment, HttpCall
from watchtower.core.secret import Secret
from watchtower.core.status import Snapshot


class _Alerter(RunBook):
    """Peer a, whose file has the HTTP experiment `flag`."""

    def __init__(self, sink: HttpSink) -> None:
        super().__init__()
        on, off = (HttpCall(method="POST", url=Secret(f"{sink.url}/{to}"), text=to) for to in ("on", "off"))
        self.settings = settings(
            service("web"), chaos={"flag": Experiment(name="flag", action=on, restore=off)}
        )
        self.sink, self.boot, self.is_alerter = sink, 0, True
        self._base = World(self.settings).snap
        self._supervisor = ExperimentSupervisor(self._snapshot, self._submit)

    def _snapshot(self) -> Snapshot:
        view, now = self.decided(self.settings, self.boot)[1], instant(self.boot)
        return replace(
            self._base,
            settings=self.settings,
            state=self.state,
            view=view,
            now=now,
            is_alerter=self.is_alerter,
        )

    async def _submit(self, command: Command, *, timeout_s: float = 2.0) -> Answer:
        return self.do("a", command)

    def start_flag(self, **fields: object) -> None:
        """A run of `flag` as this peer's file has it now."""
        hashes = keyed(hashes_of(self.settings.chaos["flag"], "1"), self.settings)
        self.must("b", starting("1", "flag", action=f"POST {self.sink.url}/...", hashes=hashes, **fields))

    def until(self, boot: int) -> str:
        """The state of the run after a step each second."""
        while self.boot < boot:
            self.boot += 1
            asyncio.run(self._supervisor.step())
        return f"{self.last.outcome} {self.last.restored}"


@pytest.fixture
def alerter() -> Iterator[_Alerter]:
    """An alerter with no active run."""
    with HttpSink() as sink:
        yield _Alerter(sink)


def test_a_restore_that_fails_three_times_pages_and_is_tried_again(alerter: _Alerter) -> None:
    """The runner is silent from the start."""
    alerter.sink.set_mode("500")
    alerter.start_flag()
    assert alerter.until(15) == "running pending"
    assert alerter.until(25) == "interrupted pending"
    assert alerter.until(50) == "interrupted failed"
    assert [one.path for one in alerter.sink.received] == ["/off"] * 3
    assert alerter.decided(alerter.settings, 50)[1].held_verdicts["restore/flag"].level == "down"
    alerter.sink.set_mode("ok")
    assert alerter.until(100) == "interrupted unchecked"


def test_a_call_is_undone_at_its_deadline_before_the_runner_is_given_up(alerter: _Alerter) -> None:
    """An HTTP action has no guardian but the peers."""
    alerter.start_flag(deadline_s=5.0)
    alerter.until(4)
    assert alerter.sink.received == []
    assert alerter.until(14) == "running pending"
    assert [one.path for one in alerter.sink.received] == ["/off"]


def test_a_peer_runs_only_steps_from_its_own_configuration(alerter: _Alerter) -> None:
    """The runner's file has another action under that name, and no probe could show its end."""
    alerter.must("b", starting("1", "flag", action="other", restore=f"POST {alerter.sink.url}/other"))
    assert alerter.until(70) == "interrupted failed"
    assert alerter.sink.received == []


def test_neither_updates_nor_time_without_an_alerter_interrupt(alerter: _Alerter) -> None:
    """A command counts as restored only after the guardian's deadline."""
    alerter.must("b", starting("1", services=("web",)))
    alerter.until(10)
    alerter.update()
    alerter.until(20)
    alerter.is_alerter = False
    alerter.until(40)
    alerter.is_alerter = True
    assert alerter.until(50) == "running pending"
    assert alerter.until(64) == "interrupted pending"
    assert alerter.until(65) == "interrupted unchecked"


def test_a_service_that_stays_down_pages_until_it_is_up(alerter: _Alerter) -> None:
    """The guardian has not done its work."""
    alerter.must("b", starting("1", services=("web",)))
    alerter.fails()
    assert alerter.until(180) == "interrupted pending"
    assert alerter.until(190) == "interrupted failed"
    assert alerter.last.restore_detail == "not up after the deadline: web"
    assert alerter.last.stored_is_inferred_failure is True
    alerter.recovers()
    assert alerter.until(191) == "interrupted yes"


def test_probes_do_not_overrule_a_runner_that_saw_the_restore_fail(alerter: _Alerter) -> None:
    """A fallback may hide the fault."""
    alerter.must("b", starting("1", services=("web",)))
    alerter.update(outcome=RunOutcome.HELD, restored=Restored.FAILED, restore_detail="exit 1")
    assert alerter.until(100) == "held failed"


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_changed_restore_pages_until_it_is_put_back(alerter: _Alerter, *, is_removed: bool) -> None:
    """A reload can cause this. Services being up proves nothing, because a call has no guardian."""
    alerter.start_flag(services=("web",))
    before, other = alerter.settings, HttpCall(method="POST", url=Secret(f"{alerter.sink.url}/other"))
    changed = {} if is_removed else {"flag": replace(before.chaos["flag"], restore=other)}
    alerter.settings = replace(before, chaos=changed)
    assert alerter.until(17) == alerter.until(100) == "interrupted failed"
    alerter.settings = before
    assert alerter.until(101) == "interrupted unchecked"
    assert [one.path for one in alerter.sink.received] == ["/off"]


def test_a_call_that_succeeds_without_effect_pages(alerter: _Alerter) -> None:
    alerter.start_flag(services=("web",), broken=("web",))
    alerter.fails()
    for command in alerter.decided(alerter.settings, 100)[0]:
        alerter.do("a", command)
    assert alerter.until(130) == "interrupted pending"
    assert alerter.until(140) == "interrupted failed"
    alerter.recovers()
    assert alerter.until(141) == "interrupted yes"
