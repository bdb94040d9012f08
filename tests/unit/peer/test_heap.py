"""When a peer collects all its garbage."""

from __future__ import annotations

import asyncio

import pytest

from watchtower import app


def test_a_storm_postpones_the_collection_for_a_limited_time(monkeypatch: pytest.MonkeyPatch) -> None:
    counts, left = [0, *[app.STORM_INCIDENTS] * 5, 0], []
    monkeypatch.setattr(app, "TRIM_HEAP_EVERY_S", 0.001)
    monkeypatch.setattr(app, "TRIM_IN_STORM_EVERY_S", 0.0035)
    monkeypatch.setattr(app, "trim_heap", lambda: left.append(len(counts)))
    with pytest.raises(IndexError):
        asyncio.run(app._trim_heap(counts.pop))
    assert left == [6, 2, 0]
