"""Finds the DNS zone of each service's name, so that the right hosted zone is read from AWS.

Every peer imports this module, but few use it. It loads dnspython and libcurl on first use, which saves the
others 10 MB.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from watchtower.aws.client import has_local_endpoint
from watchtower.aws.inventory import dns_name
from watchtower.aws.zones import Delegation
from watchtower.clock import SystemClock
from watchtower.core.settings import Service
from watchtower.probes.failures import LocalError
from watchtower.probes.kinds.route53 import Route53Target

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

_EACH_S: Final = 4.0
_ALL_S: Final = 10.0
_CONCURRENCY: Final = 16


async def find_delegations(services: Sequence[Service]) -> dict[str, Delegation]:
    """The delegations by `Target.aws_record`. A name that gets no DNS answer in time is left out."""
    from watchtower.probes.tools import Tools  # noqa: PLC0415 - large, and rarely needed

    targets = {
        one.target.aws_record(): one.target for one in services if isinstance(one.target, Route53Target)
    }
    tools, waiting = Tools(SystemClock(), "delegation", lambda _peer: False), iter(targets.items())
    found = {}

    async def worker() -> None:
        for key, target in waiting:
            with contextlib.suppress(LocalError, OSError):
                if one := await (_at_servers if target.servers else _from_roots)(target, tools):
                    found[key] = one

    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_ALL_S):
                await asyncio.gather(*(worker() for _ in range(_CONCURRENCY)))
    finally:
        await tools.close()
    return found


async def _from_roots(target: Route53Target, tools: Tools) -> Delegation | None:
    if has_local_endpoint() and not target.dns.roots:
        return None
    zone = await tools.finder(target.dns).find(target.name, _EACH_S)
    # A zone whose servers do not respond may be only an ancestor of the right zone.
    return Delegation(zone.name, zone.delegated or zone.listed, bool(zone.delegated)) if zone.listed else None


async def _at_servers(target: Route53Target, tools: Tools) -> Delegation | None:
    from watchtower.probes.net.authoritative import ask_first  # noqa: PLC0415 - large, and rarely needed
    from watchtower.probes.net.dns import question  # noqa: PLC0415 - large, and rarely needed

    servers, name = await tools.finder(target.dns).named(target.servers, _EACH_S), target.name
    while name and (
        answer := (await ask_first(servers, question(name, "NS", mode="direct"), _EACH_S)).answer
    ):
        if answer.records and not answer.alias:
            return Delegation(name, tuple(map(dns_name, answer.records)), is_referral=False)
        name = name.partition(".")[2]
    return None
