"""When the status document is rebuilt."""

from __future__ import annotations

import asyncio
import threading
from typing import Any

import pytest
from msgspec.structs import replace
from support.web.world import ask, serving, world

from watchtower.core.rules.filters import Filters
from watchtower.web import caching
from watchtower.web.api import status
from watchtower.web.api.status import StatusCache
from watchtower.web.metrics.scrape import Metrics
from watchtower.web.pages import views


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


def _threads_of(owner: Any, name: str, monkeypatch: pytest.MonkeyPatch) -> list[threading.Thread]:
    """The thread of each later call of a function."""
    work, threads = getattr(owner, name), []

    def watched(*arguments: Any) -> Any:
        threads.append(threading.current_thread())
        return work(*arguments)

    monkeypatch.setattr(owner, name, watched)
    return threads


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("GET", "/api/v1/status"),
        ("GET", "/api/v1/services"),
        ("GET", "/"),
        ("GET", "/services/shop"),
        # These pages take the place of a redirect or of a refusal.
        ("POST", "/a/digest/1/expired"),
        ("POST", "/a/1/expired"),
        ("POST", "/login"),
        ("GET", "/config/file"),
    ],
)
def test_a_large_status_is_the_same_but_is_built_outside_the_loop(
    method: str, path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def answer() -> str:
        return ask(world(), path, method, headers={"Accept": "text/html"})[2]

    small = answer()
    threads = _threads_of(status, "status_doc", monkeypatch)
    monkeypatch.setattr(caching, "LARGE", -1)
    assert answer() == small
    assert [one is threading.current_thread() for one in threads] == [False]


@pytest.mark.slow
@pytest.mark.parametrize("step", ["headline", "overview"])
def test_a_large_status_is_arranged_outside_the_loop(step: str, monkeypatch: pytest.MonkeyPatch) -> None:
    threads = _threads_of(views, step, monkeypatch)
    monkeypatch.setattr(caching, "LARGE", -1)
    assert ask(world(), "/")[0] == 200
    assert [one is threading.current_thread() for one in threads] == [False]


@pytest.mark.slow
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


def test_the_indexes_of_a_large_page_are_built_before_its_handler_needs_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    threads = _threads_of(Filters, "__init__", monkeypatch)
    monkeypatch.setattr(caching, "LARGE", -1)
    assert ask(world(), "/services/shop")[0] == 200
    assert [one is threading.current_thread() for one in threads] == [False]


def test_large_scrapes_that_overlap_share_the_work(monkeypatch: pytest.MonkeyPatch) -> None:
    calls = _threads_of(Metrics, "sections", monkeypatch)
    monkeypatch.setattr(caching, "LARGE", -1)
    monkeypatch.setattr(caching, "REUSE_FROM_BYTES", 0)

    async def main() -> list[int]:
        async with serving(world()) as (_, http):
            return [one.status for one in await asyncio.gather(*(http.get("/metrics") for _ in range(8)))]

    assert asyncio.run(main()) == [200] * 8
    assert len(calls) == 1


def test_a_scrape_after_a_freeze_does_not_get_the_body_that_was_begun_before(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    peer, sections = world(), Metrics.sections
    monkeypatch.setattr(caching, "LARGE", -1)
    monkeypatch.setattr(caching, "REUSE_FROM_BYTES", 0)

    def interrupted(metrics: Metrics, snap: Any) -> Any:
        yield from sections(metrics, snap)
        peer.lose_quorum()
        peer.snap = replace(peer.snap, now=replace(snap.now, boot=snap.now.boot + 60))

    monkeypatch.setattr(Metrics, "sections", interrupted)

    async def main() -> list[str]:
        async with serving(peer) as (_, http):
            return [await (await http.get("/metrics")).text() for _ in range(2)]

    before, after = asyncio.run(main())
    assert "\nwatchtower_has_quorum 1" in before
    assert "\nwatchtower_has_quorum 0" in after


def test_large_metrics_are_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    small = ask(world(), "/metrics?view=cluster")[2]
    monkeypatch.setattr(caching, "LARGE", -1)
    assert ask(world(), "/metrics?view=cluster")[2] == small
