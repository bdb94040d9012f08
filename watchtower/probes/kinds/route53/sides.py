"""Probes one address under a name: Host, SNI and the certificate are the name's, whatever DNS says."""

from __future__ import annotations

from msgspec.structs import replace

from watchtower.core.model import Opinion, Result
from watchtower.core.probing.conditions import Condition
from watchtower.core.settings import Service
from watchtower.probes.kinds import tcp
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.http import probe as http
from watchtower.probes.net.authoritative import missing_route
from watchtower.probes.prober import run_probe
from watchtower.probes.tools import Tools


async def probe_address(
    target: HttpTarget | tcp.TcpTarget,
    address: str,
    tools: Tools,
    within_s: float,
    *,
    expect: tuple[Condition, ...] = (),
    warn: tuple[Condition, ...] = (),
) -> Result:
    """Probe `target` at `address`. Redirects are not followed, because they may lead to another side."""
    deadline_boot = tools.clock.now().boot + within_s
    service = Service(name=address, target=target, voters=(), expect=expect, warn=warn)
    if isinstance(target, HttpTarget):
        pinned = replace(target, address=(address, 0), follow_redirects=0)
        result = await run_probe(http.probe, replace(service, target=pinned), tools, deadline_boot)
    else:
        service = replace(service, target=replace(target, host=address))
        result = await run_probe(tcp.probe, service, tools, deadline_boot)
    if result.opinion is not Opinion.UP and "status" not in result.facts and (text := missing_route(address)):
        return replace(result, opinion=Opinion.UNKNOWN, text=text)
    return result
