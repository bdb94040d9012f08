"""Runs of experiments in a ledger."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace
from support.core.builders import WALL, Book

from watchtower.core import commands as c
from watchtower.core.records.chaos import Restored, Run, RunOutcome, RunUpdate


def starting(run_id: str, experiment: str = "redis-down", **fields: Any) -> c.StartRun:
    """The command that begins a run with a deadline of a minute."""
    run = Run(id=run_id, experiment=experiment, deadline_s=60.0, started_wall=WALL, by="jane")
    return c.StartRun(run=replace(run, **fields))


class RunBook(Book):
    """A cluster whose command version has experiments."""

    @property
    def last(self) -> Run:
        """The latest run."""
        assert self.state.runs
        return self.state.runs[-1]

    def update(self, **fields: Any) -> c.Answer:
        """The next update of the latest run."""
        update = RunUpdate(rev=self.last.rev + 1, **fields)
        return self.do("b", c.UpdateRun(id=self.last.id, update=update, at_wall=self.last.started_wall))

    def ran(
        self, outcome: RunOutcome, name: str = "redis-down", at_wall: float = WALL, **fields: Any
    ) -> None:
        """A whole run, restored unless `fields` say otherwise."""
        self.must("b", starting(str(self.state.entries), name, started_wall=at_wall))
        assert self.update(**{"outcome": outcome, "restored": Restored.YES, **fields}).ok
