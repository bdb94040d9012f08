"""Runs one real probe for a test, with a Prober of peer `a` that is closed afterwards."""

from __future__ import annotations

import asyncio
import contextlib
import re
import tracemalloc
from collections.abc import Callable, Iterator, Mapping
from typing import Any, TypeVar

from msgspec.structs import replace
from support.cluster.processes import wait_for
from support.core.builders import service
from support.servers.targets import Handler, Listener

from watchtower.clock import SystemClock
from watchtower.config.loader import service_from_url
from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.probing.conditions import Clause, Condition, Value
from watchtower.core.targets import Target
from watchtower.probes.prober import Prober

K = TypeVar("K")

PATIENCE_S = 30.0
"""The timeout of a probe that must end for another reason. It only guards against hanging."""
DEADLINES_S = (0.5, 2.0, 4.0, 8.0)
"""The timeouts of a probe that must run into its deadline. Only a busy machine needs more than the first."""
CLIENTS = ("tcp", "http", "https", "ws", "wss")
"""The other SCHEMES connect as tcp does."""
_LOGINS = ("postgres", "mysql", "redis", "mongodb", "amqp", "mqtt")
SCHEMES = (*CLIENTS, "tls", "smtp", "imap", "ssh", "grpc", *_LOGINS)


async def probe_once(target: Target, *, links: tuple[str, ...] = (), **fields: Any) -> Result:
    """What peer `a`, linked to `links`, sees of `target`; `fields` are those of a Service."""
    probed = service("web", target, **{"timeout_s": PATIENCE_S, **fields})
    clock = SystemClock()
    prober = Prober(clock, "a", lambda peer: peer in links)
    try:
        return _checked(await prober.probe(probed, clock.now().boot + probed.timeout_s), probed.timeout_s)
    finally:
        await prober.close()


def probe_url(url: str, **keys: Any) -> Result:
    """One probe of a service that is written as in the file."""
    probed = service_from_url(url, options=keys)
    return asyncio.run(
        probe_once(probed.target, expect=probed.expect, warn=probed.warn, timeout_s=probed.timeout_s)
    )


def probe_until(pattern: str, url: str, **keys: Any) -> Result:
    """The first result of `probe_url` whose text matches."""
    results = []

    def matches() -> bool:
        results.append(probe_url(url, **keys))
        return re.search(pattern, results[-1].text) is not None

    with contextlib.suppress(AssertionError):
        wait_for(matches, 100, pattern, every_s=0.3)
    assert re.search(pattern, results[-1].text), results[-1].text
    return results[-1]


async def probe_all(targets: Mapping[K, Target], timeout_s: float = PATIENCE_S) -> dict[K, Result]:
    """Probe all targets concurrently with one prober."""
    clock = SystemClock()
    prober = Prober(clock, "a", lambda _peer: True)

    for target in targets.values():  # or the import of one kind would use up the time of the others
        prober._preload(service("web", target))

    async def one(target: Target) -> Result:
        return _checked(await prober.probe(service("web", target), clock.now().boot + timeout_s), timeout_s)

    try:
        return dict(zip(targets, await asyncio.gather(*map(one, targets.values())), strict=True))
    finally:
        await prober.close()


def probe_server(handler: Handler, target_at: Callable[[int], Target], **fields: Any) -> Result:
    """One probe of a server whose connections are handled by `handler`, wherever its free port is."""

    async def run() -> Result:
        async with Listener(handler) as server:
            result = await probe_once(target_at(server.port), **fields)
            await server.settled()
            return result

    return asyncio.run(run())


def _checked(result: Result, timeout_s: float) -> Result:
    """Some probes report what they have seen when their time is up, so the kind does not show a wait."""
    if timeout_s == PATIENCE_S:
        assert result.duration_ms < 1000 * PATIENCE_S / 2, f"it waited for its deadline: {result.text}"
    return result


def all_at_deadline(probe: Callable[[float], Mapping[K, Result]], texts: Mapping[K, str]) -> dict[K, Result]:
    """The results of `probe(timeout_s)` with a short timeout, which their texts give as `after N s`.

    On a busy machine the deadline can come before the server has done its part. All probes are therefore
    repeated with a longer timeout as long as one times out with a text that does not match `texts`. Other
    results are never retried.
    """
    for timeout_s in DEADLINES_S:
        found = {key: _without_number(result, timeout_s) for key, result in probe(timeout_s).items()}
        timed_out = {key: one.text for key, one in found.items() if one.kind is ResultKind.TIMEOUT}
        if all(key in texts and re.fullmatch(texts[key], text) for key, text in timed_out.items()):
            break
    return found


def _without_number(result: Result, timeout_s: float) -> Result:
    """A wrong number stays in the text. It may be a tenth less: some kinds stop early to explain."""
    said = re.search(r"timeout after ([\d.]+) s", result.text)
    if said is None or not timeout_s - 0.11 < float(said[1]) <= timeout_s:
        return result
    return replace(result, text=result.text.replace(said[0], "timeout after N s"))


def at_deadline(probe: Callable[[float], Result], text: str = "") -> Result:
    """Like `all_at_deadline`, for one probe. Without `text` no timeout is the expected result."""
    return all_at_deadline(lambda timeout_s: {"": probe(timeout_s)}, {"": text})[""]


def ending_with(text: str, probe: Callable[[float], Result]) -> Result:
    """Run `probe`, with a short timeout only if `text` describes a timeout."""
    return at_deadline(probe, text) if text.startswith("timeout after") else probe(PATIENCE_S)


def assert_timeout(phase: str, probe: Callable[[float], Result]) -> None:
    """`probe(timeout_s)` is down, and names its timeout and the phase."""
    text = f"timeout after N s while {phase}"
    result = at_deadline(probe, text)
    assert (result.opinion, result.kind, result.text) == (Opinion.DOWN, ResultKind.TIMEOUT, text), result.text


def condition(text: str, field: str, op: str, value: Value) -> Condition:
    """A condition with one clause."""
    return Condition(text=text, clauses=(Clause(field=field, op=op, value=value),))


# ---- The peak memory use of a block, as counted by Python


class Traced:
    """The memory use of a block."""

    peak_bytes = 0


@contextlib.contextmanager
def traced() -> Iterator[Traced]:
    """Count from here; `peak_bytes` is known when the block has ended."""
    taken = Traced()
    tracemalloc.start()
    try:
        yield taken
        taken.peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
