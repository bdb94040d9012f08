"""Checks what a peer shows while nobody can be notified: its page, `/readyz`, log and watchdog ping.

It calls the product's own code, and lists the outputs that still look healthy.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from types import SimpleNamespace

from simulation.process import Process

from watchtower.core.status import Snapshot
from watchtower.core.verdicts import selfcheck
from watchtower.web.api.health import Health
from watchtower.web.api.status import alarms


def untroubled(process: Process, *, is_hopeless: bool) -> Iterator[str]:
    """The outputs that show no problem. The page is enough, unless no channel works (`is_hopeless`)."""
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
    health = Health(lambda: snap, is_last_resort=None)
    answering = health.readyz(SimpleNamespace(query={}))  # type: ignore[arg-type] # it reads only the query
    try:
        answering.send(None)
    except StopIteration as answered:
        return json.loads(answered.value.text)
    raise AssertionError("/readyz waits for something")
