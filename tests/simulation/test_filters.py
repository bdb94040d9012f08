"""A channel that refuses every message about one service."""

from __future__ import annotations

import pytest
from simulation.outcome import simulated, violations
from simulation.plans import NODES, parse

from watchtower.core.commands import Split


@pytest.mark.slow
@pytest.mark.parametrize("channel", ["chat", pytest.param("pager", marks=pytest.mark.full)])
def test_the_rest_of_a_wave_arrives_meanwhile(channel: str) -> None:
    """The rejected alert follows when the filter is gone, and all pages are closed in the end."""
    wave = "".join(f"10 fail {name} refuses for 55\n" for name in NODES)
    head = "seed 1\npeers 3\nlevel ideal\nlasts 70\nfeatures all\n"
    plan = parse(f"{head}6 slow {channel} for 50 much 1.5\n8 filter {channel} node6 for 45\n{wave}")
    with simulated(plan) as (history, replay):
        assert violations(history, replay) == []
    assert any(isinstance(one.entry.command, Split) for one in history.log.values())
    early = (one for one in history.receipts if one.channel == channel and one.at < 53)
    assert sorted(name for one in early for name, _ in one.about) == sorted({*NODES} - {"node6"})
