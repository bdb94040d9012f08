"""Runs of experiments in the API."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace
from support.core.experiments import HELD
from support.web.world import READ, bearer, serving, world


@pytest.mark.parametrize("path", ["runs", "runs/1", "snapshot"])
def test_an_audit_on_another_host_learns_why_a_run_proves_nothing(path: str) -> None:
    async def answer(**fields: object) -> str:
        cluster = world()
        state = replace(cluster.snap.state, runs=(replace(HELD, **fields),))
        cluster.snap = replace(cluster.snap, state=state)
        async with serving(cluster) as (_, session):
            return await (await session.get(f"/api/v1/chaos/{path}", headers=bearer(READ))).text()

    text = asyncio.run(
        answer(stored_is_scheduled=True, stored_why_unproven="x", stored_is_inferred_failure=True)
    )
    assert HELD.experiment in text
    assert '"why_unproven":"x"' in text
    assert "why_unproven" not in asyncio.run(answer())
