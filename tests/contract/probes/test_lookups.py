"""Real probes and the check of the resolver, with a getaddrinfo that is slow or fails."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections import Counter
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import service
from support.probes.probing import PATIENCE_S
from support.probes.vantage import result, watching
from support.servers.targets import Listener

from watchtower.clock import SystemClock
from watchtower.core.model import Basis, Opinion, Result
from watchtower.core.probing.conditions import Clause, Condition
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.lookups import CONTROL, SILENT, SLOW, UNRELIABLE, Lookups, ResolverCheck, responds
from watchtower.probes.net.connection import Resolver
from watchtower.probes.prober import Prober

QUICK = Condition(text="time < 1s", clauses=(Clause(field="time", op="<", value=1.0),))
CONTENT = Condition(text="body contains ok", clauses=(Clause(field="body", op="contains", value="ok"),))


@pytest.fixture
def control() -> str:
    """What a lookup of the control name does."""
    return "quick"


@pytest.fixture(autouse=True)
def resolver(monkeypatch: pytest.MonkeyPatch, control: str) -> None:
    """The first label says what a lookup does. `hosts` is in /etc/hosts, and slow at the nameserver."""
    real, asked = socket.getaddrinfo, Counter[str]()

    def ask(host: str, *rest: Any) -> Any:
        label = host.encode("idna").decode().partition(".")[0]
        label = control if host.rstrip(".") == CONTROL else label
        asked[host] += 1
        is_slow = {
            "slow": True,
            "hosts": host.endswith("."),
            "searched": not host.endswith("."),
            "rotating": asked[host] % 2 == 0,
            "lossy": asked[host] % 10 == 0,
        }
        if is_slow.get(label):
            threading.Event().wait(1.2)
        if code := {"failing": socket.EAI_AGAIN, "missing": socket.EAI_NONAME}.get(label):
            raise socket.gaierror(code, "no address")
        return real("127.0.0.1", *rest)

    monkeypatch.setattr(socket, "getaddrinfo", ask)


def probe(host: str, status: int, expect: tuple[Condition, ...], timeout_s: float) -> Result:
    """One probe of a server that answers `status` without a body."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status)
        await writer.drain()

    async def run() -> Result:
        clock = SystemClock()
        prober = Prober(clock, "a", lambda _peer: False)
        try:
            async with Listener(answer) as server:
                web = service("web", HttpTarget(url=f"http://{host}.example:{server.port}/"), expect=expect)
                return await prober.probe(web, clock.now().boot + timeout_s)
        finally:
            await prober.close()

    return asyncio.run(run())


@pytest.mark.parametrize(
    ("host", "status", "expect", "timeout_s", "without_lookup"),
    [
        ("slow", 200, (QUICK,), PATIENCE_S, Opinion.UP),
        ("slow", 200, (), 0.3, Opinion.UNKNOWN),
        ("failing", 200, (), PATIENCE_S, Opinion.UNKNOWN),
        ("slow", 503, (QUICK,), PATIENCE_S, None),
        ("slow", 200, (QUICK, CONTENT), PATIENCE_S, None),
        ("missing", 200, (), PATIENCE_S, None),
    ],
)
def test_the_result_with_and_without_a_slow_lookup(
    host: str, status: int, expect: tuple[Condition, ...], timeout_s: float, without_lookup: Opinion | None
) -> None:
    found = probe(host, status, expect, timeout_s)
    assert found.opinion is Opinion.DOWN
    assert (found.without_lookup and found.without_lookup.opinion) is without_lookup
    assert (found.basis is Basis.TRANSPORT) is (without_lookup is Opinion.UP)


@pytest.mark.parametrize(
    ("other", "slow", "control", "fault"),
    [
        ("slow", "slow", "slow", SLOW),
        ("hosts", "slow", "slow", SLOW),
        ("", "slow", "slow", SLOW),
        ("slow.", "slow", "slow", SLOW),
        ("failing", "failing", "failing", SILENT),
        ("failing", "failing", "missing", ""),
        ("", "slow", "quick", ""),
        ("quick", "slow", "slow", ""),
        ("missing", "failing", "failing", ""),
        ("searched", "searched", "searched", SLOW),
        ("slow", "slow", "searched", ""),
        ("rotating", "rotating", "rotating", UNRELIABLE),
        ("quick", "rotating", "quick", ""),
        ("lossy", "lossy", "lossy", ""),
    ],
)
def test_the_check_distinguishes_a_name_from_the_resolver(other: str, slow: str, fault: str) -> None:
    """Any fast response shows that the resolver works, even NXDOMAIN."""
    lookups = Lookups()
    hosts = {"web": f"{slow}.one.example", "db": f"{other}.two.example" if other else "192.0.2.1"}
    lookups.reload(watching(*(service(name, HttpTarget(url=f"http://{at}/")) for name, at in hosts.items())))
    lookups.take(replace(result("web", Opinion.UP), phases_ms={"resolve": 1200.0}))

    async def run() -> None:
        check = ResolverCheck(lookups, SystemClock(), partial(responds, Resolver()))
        task = asyncio.create_task(check.run())
        check.check_if_due()
        async with asyncio.timeout(PATIENCE_S):
            while not (lookups.fault or lookups.has_worked_since(0.0)):  # noqa: ASYNC110 - it has no event
                await asyncio.sleep(0.02)  # noqa: TID251 - waits for the condition above
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    asyncio.run(run())
    assert lookups.fault == fault


@pytest.mark.parametrize(("control", "fault"), [("lossy", UNRELIABLE), ("quick", "")])
def test_a_resolver_recovers_only_when_it_is_reliable(fault: str) -> None:
    """A loss rate that is too low to start a fault still prevents a recovery."""
    lookups = Lookups()
    lookups.fault = SLOW
    check = ResolverCheck(lookups, SystemClock(), partial(responds, Resolver()))
    assert asyncio.run(check._fault((CONTROL,))) == fault


def test_a_stall_of_the_peer_is_not_held_against_the_resolver() -> None:
    """The process stands still for a second, as under a CPU quota, and the answer follows at once."""
    stalls_s = [1.0]

    async def ask(_name: str) -> bool:
        threading.Event().wait(stalls_s.pop() if stalls_s else 0.0)
        return await asyncio.sleep(0.02, True)  # noqa: TID251 - the time of a lookup

    assert asyncio.run(ResolverCheck(Lookups(), SystemClock(), ask)._fault((CONTROL,))) == ""
