"""Warns whoever adds a domain that can never be checked, because its registry has no RDAP."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from watchtower.clock import SystemClock
from watchtower.core.settings import Service
from watchtower.probes.kinds.domain import DomainTarget

WAIT_S: Final = 3.0
"""A change waits this long for the list of servers. Without it, the status of the service tells later."""
NAMED_MAX: Final = 10


async def unlisted_warnings(services: Iterable[Service]) -> tuple[str, ...]:
    """A warning for each such service, up to NAMED_MAX. No registry is queried."""
    targets = {one.name: one.target for one in services if isinstance(one.target, DomainTarget)}
    if not targets:
        return ()
    from watchtower.probes.kinds.domain import registries  # noqa: PLC0415 - a peer with workers saves this memory
    from watchtower.probes.tools import Tools  # noqa: PLC0415 - as above

    tools, unlisted = Tools(SystemClock(), "", lambda _peer: False, ""), list[str]()
    servers = tools.shared(registries.Registries)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                unlisted = [name for name, target in targets.items() if await servers.is_unlisted(target)]
    finally:
        await tools.close()
    fix = "Name one with `rdap`, or remove the service"
    return tuple(
        f"services.{name} cannot be checked: {registries.unlisted_text(targets[name])}. {fix}"
        for name in unlisted[:NAMED_MAX]
    )
