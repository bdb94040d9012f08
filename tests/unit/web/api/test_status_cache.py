"""When the status document is rebuilt."""

from __future__ import annotations

import threading
from typing import Any

import pytest
from msgspec.structs import replace
from support.web.world import ask, world

from watchtower.web import caching
from watchtower.web.api import status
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


@pytest.mark.parametrize("path", ["/api/v1/status", "/api/v1/services", "/", "/services/shop"])
def test_a_large_status_is_the_same_but_is_built_outside_the_loop(
    path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    small, build, threads = ask(world(), path)[2], status.status_doc, []

    def watched(*arguments: Any) -> status.StatusDoc:
        threads.append(threading.current_thread())
        return build(*arguments)

    monkeypatch.setattr(status, "status_doc", watched)
    monkeypatch.setattr(caching, "LARGE", -1)
    assert ask(world(), path)[2] == small
    assert [one is threading.current_thread() for one in threads] == [False]


@pytest.mark.parametrize(
    ("path", "step"), [("/api/v1/status", "status_doc"), ("/", "status_doc"), ("/", "_fill_caches")]
)
def test_a_revision_while_a_large_status_is_prepared_leaves_no_work_to_the_loop(
    path: str, step: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That is the usual case after a form is saved: the browser asks for a page as the peer switches."""
    made, build, builds = world(), status.status_doc, []
    revised = replace(made.snap.settings, paused=("checkout",))

    def watched(snap: Any, *lists: Any) -> status.StatusDoc:
        builds.append((snap.settings is revised, threading.current_thread()))
        return build(snap, *lists)

    monkeypatch.setattr(status, "status_doc", watched)
    work = getattr(status, step)

    def interrupted(*arguments: Any) -> Any:
        made.snap = replace(made.snap, settings=revised)
        return work(*arguments)

    monkeypatch.setattr(status, step, interrupted)
    monkeypatch.setattr(caching, "LARGE", -1)
    assert ask(made, path)[0] == 200
    assert [is_revised for is_revised, _ in builds] == [False, True]
    assert threading.current_thread() not in [thread for _, thread in builds]


def test_large_metrics_are_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    small = ask(world(), "/metrics?view=cluster")[2]
    monkeypatch.setattr(caching, "LARGE", -1)
    assert ask(world(), "/metrics?view=cluster")[2] == small
