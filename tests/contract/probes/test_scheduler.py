"""The scheduler on an event loop in virtual time: bounds, skips, lateness, reloads, its end."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import service, settings
from support.probes.vantage import DOWN, UNKNOWN, UP, result
from support.probes.virtual_time import LoopClock, now_s, run_virtually, stand_still

from watchtower.config.conditions import parse_condition
from watchtower.core.model import Basis, Opinion, Result, ResultKind, Severity
from watchtower.core.settings import Confirm, ProbeSettings, Service
from watchtower.probes import admission
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.scheduler import Scheduler

ProbeRun = Callable[[Service], Awaitable[Result]]


class Rig:
    """A running scheduler with a fake probe function; collects results and measures concurrency."""

    def __init__(
        self,
        fake_probe: ProbeRun,
        *services: Service,
        concurrency: int = 200,
        per_host: int = 1000,
        address: str = "192.0.2.7",
    ) -> None:
        self.results: list[Result] = []
        self.probes: list[str] = []
        self.unanswered: list[str] = []
        self.at_once = 0
        self.most_at_once = 0
        self._look = fake_probe
        self._news = asyncio.Event()
        self.deadlines: dict[str, float] = {}
        self._limits = ProbeSettings(concurrency=concurrency, per_host=per_host)
        self._address = address
        self.scheduler = Scheduler(
            self.settings(*services),
            self.probe,
            LoopClock(),
            self._on_result,
            find=self._find,
            on_unanswered=self.unanswered.append,
        )

    def settings(self, *services: Service) -> Any:
        """Settings with these services and this rig's bounds."""
        return settings(*services, probe=self._limits)

    async def _find(self, host: str, port: int) -> str:
        return self._address

    async def probe(self, service: Service, deadline_boot: float) -> Result:
        """A probe in the shape of the Probe port."""
        self.probes.append(service.name)
        self.deadlines[service.name] = deadline_boot
        self.at_once += 1
        self.most_at_once = max(self.most_at_once, self.at_once)
        self._news.set()
        try:
            return await self._look(service)
        finally:
            self.at_once -= 1

    def _on_result(self, found: Result) -> None:
        self.results.append(found)
        self._news.set()

    async def until(self, holds: Callable[[], bool], within_s: float = 5.0) -> None:
        """Wait until `holds`; fails the test when it takes too long."""
        async with asyncio.timeout(within_s):
            while not holds():
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._news.wait(), 0.02)
                self._news.clear()

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[Rig]:
        """Run it for the length of a block; nothing is in flight afterwards."""
        task = asyncio.create_task(self.scheduler.run())
        try:
            yield self
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        assert self.at_once == 0


async def good(probed: Service) -> Result:
    """A probe that is good at once."""
    return result(probed.name, UP)


def held(gate: asyncio.Event) -> ProbeRun:
    """Probes that last until the gate opens."""

    async def fake_probe(probed: Service) -> Result:
        await gate.wait()
        return result(probed.name, UP)

    return fake_probe


def many(count: int, **fields: Any) -> list[Service]:
    """Services s0, s1 ..."""
    return [service(f"s{number}", **fields) for number in range(count)]


def test_all_are_probed_soon_and_again() -> None:
    """After a start every service has a result at once, and another after its interval."""

    async def run() -> None:
        async with Rig(good, *many(20, interval_s=0.5)).running() as rig:
            await rig.until(lambda: len({found.service for found in rig.results}) == 20, within_s=1.0)
            await rig.until(lambda: len(rig.results) >= 60, within_s=3.0)
            assert rig.scheduler.stats.started_total >= 60
            assert rig.scheduler.stats.skipped_total == rig.scheduler.stats.stale_total == 0

    run_virtually(run())


def test_concurrency_is_bounded() -> None:
    """Never more probes than configured, a quarter more for extra ones; the rest waits and is not lost."""

    async def run() -> None:
        gate = asyncio.Event()
        services = many(30, interval_s=30.0)
        async with Rig(held(gate), *services, concurrency=8).running() as rig:
            await rig.until(lambda: rig.scheduler.stats.in_flight == 8)
            rig.scheduler.probe_now(tuple(one.name for one in services))
            await rig.until(lambda: rig.scheduler.stats.in_flight == 10)
            gate.set()
            await rig.until(lambda: len({found.service for found in rig.results}) == 30)
            assert rig.most_at_once == 10

    run_virtually(run())


def farm(count: int, **fields: Any) -> list[Service]:
    """Services of many names behind one address."""
    target = [HttpTarget(url=f"http://s{number}.example/") for number in range(count)]
    return [service(f"s{number}", one, **fields) for number, one in enumerate(target)]


def test_names_of_one_address_are_one_host_from_the_first_probe_on(monkeypatch: pytest.MonkeyPatch) -> None:
    """Never more probes of one address and port than configured; meanwhile another host is probed."""
    monkeypatch.setattr(admission, "HOST_HELD_S", 60.0)  # the held probes keep their places

    async def run() -> None:
        gate = asyncio.Event()
        rig = Rig(held(gate), *farm(30, interval_s=30.0), per_host=3)
        async with rig.running():
            await rig.until(lambda: rig.scheduler.stats.waiting == 27)
            assert rig.most_at_once == 3
            others = service("other", HttpTarget(url="http://192.0.2.9/"))
            rig.scheduler.reload(rig.settings(*farm(30, interval_s=30.0), others))
            await rig.until(lambda: "other" in rig.probes)
            gate.set()
            await rig.until(lambda: len({found.service for found in rig.results}) == 31)
            assert rig.most_at_once <= 4

    run_virtually(run())


def test_waiting_for_a_host_costs_nothing_of_the_timeout() -> None:
    """A probe that waited for its place has all of its time when it begins."""

    async def run() -> None:
        left: list[float] = []

        async def fake_probe(probed: Service) -> Result:
            left.append(rig.deadlines[probed.name] - LoopClock().now().boot)
            await asyncio.sleep(0.1)  # noqa: TID251 - a probe takes its time
            return result(probed.name, UP)

        rig = Rig(fake_probe, *farm(8, interval_s=30.0, timeout_s=2.0), per_host=1)
        async with rig.running():
            await rig.until(lambda: len(rig.results) == 8)
        assert min(left) > 1.9
        assert rig.most_at_once == 1

    run_virtually(run())


def test_an_unresolvable_name_is_still_probed() -> None:
    """Without an address the name itself is the host, and its probe says what is wrong."""

    async def run() -> None:
        rig = Rig(good, *farm(3, interval_s=0.5), address="")
        async with rig.running():
            await rig.until(lambda: len({found.service for found in rig.results}) == 3, within_s=2.0)
        assert set(rig.probes) == {"s0", "s1", "s2"}

    run_virtually(run())


def test_a_slow_probe_is_reported_once_before_it_ends() -> None:

    async def run() -> None:
        gate = asyncio.Event()

        async def fake_probe(probed: Service) -> Result:
            return await (good if probed.name == "quick" else held(gate))(probed)

        services = (service("slow", interval_s=30.0), service("quick", interval_s=30.0))
        async with Rig(fake_probe, *services).running() as rig:
            await rig.until(lambda: rig.scheduler.stats.in_flight == 1)
            began_s = now_s()
            await rig.until(lambda: bool(rig.unanswered))
            assert 0.9 < now_s() - began_s < 2.0
            gate.set()
            await rig.until(lambda: rig.scheduler.stats.in_flight == 0)
            rig.scheduler.probe_now(("slow",))
            await rig.until(lambda: len(rig.results) == 3)
            assert rig.unanswered == ["slow"]

    run_virtually(run())


def test_a_probe_still_in_flight_is_skipped_and_counted() -> None:
    """Probes of one service never overlap, even if they take longer than its interval."""

    async def run() -> None:
        gate = asyncio.Event()
        async with Rig(held(gate), service("slow", interval_s=0.2)).running() as rig:
            await rig.until(lambda: rig.scheduler.stats.skipped_total >= 2)
            assert rig.probes == ["slow"]
            assert rig.results == []
            gate.set()
            await rig.until(lambda: len(rig.results) >= 2)

    run_virtually(run())


def test_rechecks_of_a_hanging_service_are_no_overload() -> None:
    """A recheck and a regular probe stand in for each other, so an idle peer counts nothing as skipped."""

    async def run() -> None:
        async def fake_probe(probed: Service) -> Result:
            await asyncio.sleep(3.0)  # noqa: TID251 - a probe takes its time
            return result(probed.name, UP)

        async with Rig(fake_probe, service("slow", interval_s=10.0)).running() as rig:
            for _ in range(60):
                rig.scheduler.probe_now(("slow",))
                await asyncio.sleep(1.0)  # noqa: TID251 - the pace of rechecks, in virtual time
            assert len(rig.results) > 10
            assert rig.scheduler.stats.skipped_total == rig.scheduler.stats.stale_total == 0

    run_virtually(run())


def test_what_cannot_start_in_time_is_stale_and_never_down() -> None:
    """With every slot taken for longer than an interval, probes are given up, counted, and say nothing."""

    async def run() -> None:
        gate = asyncio.Event()
        first = service("first", interval_s=60.0)
        async with Rig(held(gate), first, concurrency=1).running() as rig:
            await rig.until(lambda: rig.scheduler.stats.in_flight == 1)
            rig.scheduler.reload(rig.settings(first, *many(5, interval_s=0.2)))
            begun = now_s()
            await rig.until(lambda: now_s() > begun + 0.6)
            gate.set()
            await rig.until(lambda: len({found.service for found in rig.results}) == 6)
            assert rig.scheduler.stats.stale_total >= 5
            assert {found.opinion for found in rig.results} == {UP}

    run_virtually(run())


def test_a_timeout_while_this_loop_was_late_proves_nothing() -> None:
    """A timed out probe during which the loop stood still is inconclusive, and is repeated once."""

    async def late(probed: Service) -> Result:
        stand_still(0.6)
        return result(probed.name, DOWN, kind=ResultKind.TIMEOUT)

    async def run() -> None:
        slow = service("web", interval_s=60.0, timeout_s=1.0, confirm=Confirm(recheck_s=0.05))
        async with Rig(late, slow).running() as rig:
            await rig.until(lambda: len(rig.results) == 2)
            assert {(found.opinion, found.kind) for found in rig.results} == {
                (UNKNOWN, ResultKind.INCONCLUSIVE)
            }
            assert "late" in rig.results[0].text
            with pytest.raises(TimeoutError):
                await rig.until(lambda: len(rig.results) > 2, within_s=0.4)

    run_virtually(run())


def test_waiting_for_a_closed_port_is_no_overload_but_needs_a_punctual_loop() -> None:
    async def late(probed: Service) -> Result:
        await asyncio.sleep(1.5)  # noqa: TID251 - a probe takes its time
        stand_still(0.6)
        return replace(result(probed.name, UP), basis=Basis.ABSENCE, duration_ms=2_100.0)

    async def run() -> None:
        closed = (parse_condition("reachable == false", "tcp"),)
        async with Rig(late, service("port", interval_s=1.0, timeout_s=1.0, expect=closed)).running() as rig:
            await rig.until(lambda: bool(rig.results))
            assert (rig.results[0].opinion, rig.scheduler.stats.skipped_total) == (UNKNOWN, 0)

    run_virtually(run())


def test_a_timeout_on_a_punctual_loop_is_down() -> None:
    """Lateness excuses timeouts only, and only when there was any."""

    async def timed_out(probed: Service) -> Result:
        return result(probed.name, DOWN, kind=ResultKind.TIMEOUT)

    async def refused_late(probed: Service) -> Result:
        stand_still(0.4)
        return result(probed.name, DOWN, kind=ResultKind.REFUSED)

    async def run(fake_probe: ProbeRun) -> None:
        async with Rig(fake_probe, service("web", interval_s=60.0, timeout_s=1.0)).running() as rig:
            await rig.until(lambda: len(rig.results) == 1)
            assert rig.results[0].opinion is DOWN

    run_virtually(run(timed_out))
    run_virtually(run(refused_late))


def test_a_bug_in_a_probe_is_not_the_services_trouble(caplog: pytest.LogCaptureFixture) -> None:
    """A probe that raises is logged and inconclusive; the others continue."""

    async def buggy(probed: Service) -> Result:
        if probed.name == "s0":
            raise KeyError("s3cret")
        return result(probed.name, UP)

    async def run() -> None:
        async with Rig(buggy, *many(3, interval_s=0.3)).running() as rig:
            await rig.until(lambda: len(rig.results) >= 9)
            found = {one.service: (one.opinion, one.text) for one in rig.results}
            assert found["s0"] == (UNKNOWN, "the probe itself failed: KeyError")
            assert found["s1"][0] is UP

    run_virtually(run())
    assert "The probe of s0 failed." in caplog.text


def test_an_extra_probe_comes_when_asked_for() -> None:
    """A recheck does not wait for the interval."""

    async def run() -> None:
        async with Rig(good, service("web", interval_s=600.0)).running() as rig:
            await rig.until(lambda: len(rig.results) == 1)
            begun = now_s()
            rig.scheduler.probe_now(("web",), 0.3)
            await rig.until(lambda: len(rig.results) == 2)
            assert 0.25 < now_s() - begun < 1.0

    run_virtually(run())


@pytest.mark.parametrize(("opinion", "expected_s"), [(DOWN, [0, 8]), (UNKNOWN, [0, 8]), (UP, [0])])
def test_only_a_success_stands_in_for_a_later_extra_probe(opinion: Opinion, expected_s: list[int]) -> None:
    """A probe that began before a recovery can still time out after it."""
    began_s = []

    async def hanging(probed: Service) -> Result:
        began_s.append(now_s())
        await asyncio.sleep(5.0)  # noqa: TID251 - a probe takes its time
        return result(probed.name, opinion)

    async def run() -> None:
        db = service("db", interval_s=600.0, confirm=Confirm(recheck_s=3.0))
        async with Rig(hanging, db).running() as rig:
            await rig.until(lambda: bool(began_s))
            rig.scheduler.probe_now(("db",), 2.0)
            await rig.until(lambda: now_s() > began_s[0] + 30, within_s=40.0)

    run_virtually(run())
    assert [round(at_s - began_s[0]) for at_s in began_s] == expected_s


def test_a_reload_ends_probes_of_what_changed() -> None:
    """A probe of a service that was changed is void: its result never comes, the new one is probed."""

    async def run() -> None:
        gate = asyncio.Event()

        async def fake_probe(probed: Service) -> Result:
            if probed.timeout_s != 7.0:
                await gate.wait()
            return result(probed.name, UP, text=f"timeout {probed.timeout_s}")

        same = service("same", interval_s=60.0)
        async with Rig(fake_probe, same, service("moved"), service("gone")).running() as rig:
            await rig.until(lambda: rig.scheduler.stats.in_flight == 3)
            rig.scheduler.reload(rig.settings(same, service("moved", timeout_s=7.0)))
            await rig.until(lambda: len(rig.results) == 1, within_s=1.0)
            gate.set()
            await rig.until(lambda: len(rig.results) == 2, within_s=1.0)
            assert [(one.service, one.text) for one in rig.results] == [
                ("moved", "timeout 7.0"),
                ("same", "timeout 10.0"),
            ]

    run_virtually(run())


def test_a_void_probe_that_lingers_is_not_mistaken_for_the_new_one() -> None:
    """While a cancelled probe still tidies up, the new one counts as in flight, and goes on to count."""

    async def run() -> None:
        tidy, gate = asyncio.Event(), asyncio.Event()

        async def fake_probe(probed: Service) -> Result:
            try:
                await gate.wait()
            except asyncio.CancelledError:
                await tidy.wait()
                raise
            return result(probed.name, UP)

        async with Rig(fake_probe, service("web")).running() as rig:
            await rig.until(lambda: len(rig.probes) == 1)
            rig.scheduler.reload(rig.settings(service("web", timeout_s=7.0)))
            await rig.until(lambda: len(rig.probes) == 2)
            tidy.set()
            await rig.until(lambda: rig.at_once == 1)
            rig.scheduler.probe_now(("web",))
            began_s = now_s()
            await rig.until(lambda: now_s() > began_s + 0.5)
            assert len(rig.probes) == 2
            gate.set()
            await rig.until(lambda: len(rig.results) == 1)

    run_virtually(run())


def test_its_end_ends_every_probe() -> None:

    async def run() -> list[Result]:
        async with Rig(held(asyncio.Event()), *many(5)).running() as rig:
            await rig.until(lambda: rig.at_once == 5)
        return rig.results

    assert run_virtually(run()) == []


@pytest.mark.parametrize("teams", [1, 12])
@pytest.mark.parametrize("severity", [Severity.WARNING, Severity.CRITICAL])
def test_probes_that_time_out_leave_a_slot_to_another_team(teams: int, severity: Severity) -> None:
    """They and their rechecks would fill every slot many times over."""

    async def run() -> None:
        async def fake_probe(probed: Service) -> Result:
            return await (good if probed.name == "shop" else held(asyncio.Event()))(probed)

        hanging = [service(f"s{n}", severity=severity, alert=(f"team{n % teams}",)) for n in range(400)]
        async with Rig(
            fake_probe, *hanging, service("shop", interval_s=1.0), concurrency=80
        ).running() as rig:
            rig.scheduler.probe_now(tuple(one.name for one in hanging))
            await rig.until(lambda: len(rig.results) == 8, within_s=9.0)
            assert 90 < rig.most_at_once <= 100

    run_virtually(run())


def test_an_overloaded_scheduler_prefers_critical_services_and_starves_none() -> None:
    """One probe in ten is left to the lower severities."""

    async def slow(probed: Service) -> Result:
        await asyncio.sleep(0.1)  # noqa: TID251 - a probe takes its time
        return await good(probed)

    async def run() -> None:
        lower = [service(f"w{number}", interval_s=1.0, severity=Severity.WARNING) for number in range(30)]
        async with Rig(slow, *lower, *many(30, interval_s=1.0), concurrency=1).running() as rig:
            await rig.until(lambda: len(rig.probes) >= 120, within_s=20.0)
            assert sum(name.startswith("w") for name in rig.probes[20:120]) == 10

    run_virtually(run())


@pytest.mark.parametrize(("basis", "expected"), [(Basis.TRANSPORT, UNKNOWN), (Basis.CONTENT, DOWN)])
def test_a_time_that_a_late_loop_has_measured_proves_nothing(basis: Basis, expected: Opinion) -> None:
    """A failed condition on the content still counts."""

    async def late(probed: Service) -> Result:
        stand_still(0.6)
        return replace(result(probed.name, DOWN, kind=ResultKind.CONDITION), basis=basis, duration_ms=600.0)

    async def run() -> None:
        async with Rig(late, service("web")).running() as rig:
            await rig.until(lambda: bool(rig.results))
            assert rig.results[0].opinion is expected

    run_virtually(run())
