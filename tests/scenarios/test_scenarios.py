"""Every script in this folder against its golden trace, and what no scenario may ever show.

WATCHTOWER_REWRITE=1 writes the traces again; the difference is then reviewed line by line, because the
traces are the proof that the policy is sane.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from scenarios import index
from scenarios.script import read
from scenarios.world import World

from watchtower.core.agenda import Agenda
from watchtower.core.decide import decide
from watchtower.core.model import Arrival, Stage
from watchtower.core.verdicts import evaluate
from watchtower.core.verdicts.observer import Observer

SLOW_FROM_S = 200
"""The cost of a script grows with the time that it covers."""


@pytest.mark.parametrize(
    "path",
    [
        pytest.param(one, marks=[pytest.mark.slow] * (read(one).until_s >= SLOW_FROM_S))
        for one in index.SCRIPTS
    ],
    ids=lambda path: f"{path.parent.name}/{path.stem}",
)
def test_scenario(path: Path, full: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    """The script gives its golden trace and keeps the delivery guarantees; so do full passes."""
    script = read(path)
    world = World(script)
    trace = "\n".join(world.run()) + "\n"
    check_promises(world)
    if os.environ.get("WATCHTOWER_REWRITE"):
        path.write_text(f"{script.text}---\n{trace}")
    else:
        assert trace == script.golden
    if full:
        monkeypatch.setattr(Observer, "observe", staticmethod(evaluate.observe))
        monkeypatch.setattr(Agenda, "decide", staticmethod(decide))
        assert "\n".join(World(read(path)).run()) + "\n" == trace


def check_promises(world: World) -> None:
    """A repeat is marked as one, lanes keep their order, what is cancelled was never sent."""
    for channel in world.channels.values():
        first: dict[str, int] = {}
        lanes: dict[str, int] = {}
        for item in channel.received:
            assert item.id not in first or item.arrival is Arrival.MAYBE, "a repeat that does not say so"
            assert item.order >= lanes.get(item.lane, 0), "out of order"
            first.setdefault(item.id, item.order)
            lanes[item.lane] = item.order
        for item in world.state.notifications.values():
            assert item.stage is not Stage.CANCELLED or item.id not in first, "cancelled, yet it was sent"


def test_every_scenario_stands_in_the_list() -> None:
    """The list in README.md is what operators read; WATCHTOWER_REWRITE=1 writes it again."""
    assert {path.parent.name for path in index.SCRIPTS} == set(index.TOPICS)
    before, _, _ = (readme := index.README.read_text(encoding="utf-8")).partition(index.HEADING)
    wanted = before + index.text()
    if os.environ.get("WATCHTOWER_REWRITE"):
        index.README.write_text(wanted, encoding="utf-8")
    else:
        assert readme == wanted, "write the list anew: WATCHTOWER_REWRITE=1 pytest tests/scenarios -k list"


def test_a_line_that_is_not_understood_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "broken.txt"
    path.write_text("peers a b c\nat 1s web explodes\n---\n")
    with pytest.raises(ValueError, match=r"broken.txt:2: not understood: at 1s web explodes"):
        read(path)
