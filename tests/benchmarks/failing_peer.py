"""`watchtower` whose services fail one after the other, each for DOWN_S in every CYCLE_S of the wall clock.

This produces incidents quickly, and the same ones on every peer. Only the probe results are synthetic.
"""

from __future__ import annotations

import sys
from zlib import crc32

from watchtower.cli.main import main
from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.settings import Service
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.prober import Prober

CYCLE_S = 30.0
DOWN_S = 10.0
_probe = Prober.probe


async def probe(self: Prober, service: Service, deadline_boot: float) -> Result:
    """Return a synthetic result for a service, and really probe everything else."""
    if not isinstance(service.target, HttpTarget):
        return await _probe(self, service, deadline_boot)
    now_wall = self._clock.now().wall
    is_down = (now_wall + crc32(service.name.encode()) % 1000 * CYCLE_S / 1000) % CYCLE_S < DOWN_S
    return Result(
        service=service.name,
        opinion=Opinion.DOWN if is_down else Opinion.UP,
        kind=ResultKind.REFUSED if is_down else ResultKind.OK,
        text="connection refused by 192.0.2.10:443" if is_down else "HTTP 200",
        at_wall=now_wall,
        duration_ms=12.0,
    )


if __name__ == "__main__":
    Prober.probe = probe  # type: ignore[method-assign] # the one thing that is not real
    sys.argv[0] = "watchtower"
    main()
