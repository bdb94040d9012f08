"""What somebody sees who looks at a peer while nobody can be notified: page, `/readyz`, log, watchdog ping.

All of it is the product's own; here it is only asked. A place that looks as if all were well is named.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

from simulation.process import Process

from watchtower.core.status import Snapshot
from watchtower.core.verdicts import selfcheck
from watchtower.web.api.health import Health
from watchtower.web.api.status import alarms


def untroubled(process: Process, *, is_hopeless: bool) -> Iterator[str]:
    """The places of a peer that show nothing. A page is enough unless it `is_hopeless`: no channel works."""
    snap = process.peer.snapshot()
    process.watchdog._log_reachability(snap)
    shown = alarms(snap)
    if not is_hopeless:
        yield from () if shown else (f"the page of {process.name}",)
        return
    if not any(alarm.kind == "silent" for alarm in shown):
        yield f"the page of {process.name}"
    if _readyz(snap)["status"] == "pass":
        yield f"/readyz of {process.name}"
    if not process.watchdog._is_unreachable:
        yield f"the log of {process.name}"
    if not selfcheck.watchdog_failure(snap):
        yield "the watchdog, which is pinged"


def _readyz(snap: Snapshot) -> dict[str, str]:
    answering = Health(lambda: snap).readyz(None)  # type: ignore[arg-type] # it does not look at the request
    try:
        answering.send(None)
    except StopIteration as answered:
        return json.loads(answered.value.text)
    raise AssertionError("/readyz waits for something")
