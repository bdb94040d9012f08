"""When the status document is rebuilt."""

from __future__ import annotations

from msgspec.structs import replace
from support.web.world import world

from watchtower.web.api.status import StatusCache


def test_a_new_configuration_shows_at_once() -> None:
    snap = world().snap
    cache = StatusCache(lambda: snap)
    cache.refresh()
    snap = replace(snap, ready_reason="draining")
    cache.refresh()
    assert cache.doc.ready
    snap = replace(snap, settings=replace(snap.settings, paused=("checkout",)))
    cache.refresh()
    assert cache.doc.paused == ["checkout"]
