"""What the parts of the `speed` table share: the builds that are compared, figures, targets and rows."""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TypeVar

from compat.release import RELEASES, ROOT
from support.cluster.processes import TESTS, Cluster, running

from watchtower.core.model import COMMAND_VERSION

BASELINE = "ca969ae"

T = TypeVar("T")


@dataclass(frozen=True)
class Build:
    """The working tree or a release. `code` is the folder that holds its package."""

    name: str
    code: Path
    command_version: int

    @classmethod
    def of_release(cls, name: str, folder: Path) -> Build:
        """A recorded release, unpacked below `folder`."""
        release = next(one for one in RELEASES if one.name == name)
        return cls(name, release.unpack_code(folder / name), release.command_version)

    @property
    def environ(self) -> dict[str, str]:
        """The environment in which `python -m watchtower` runs this build, from any folder."""
        return {**os.environ, "PYTHONPATH": f"{self.code}:{TESTS}", "PYTHONSAFEPATH": "1"}

    @contextlib.contextmanager
    def running(self, cluster: Cluster, *, timeout_s: float = 60.0) -> Iterator[Cluster]:
        """All peers of the cluster run this build, and are ready."""
        cluster.environ = dict.fromkeys(cluster.names, self.environ)
        cluster.command_version = self.command_version
        with running(cluster, timeout_s=timeout_s):
            yield cluster


CURRENT = Build("now", ROOT, COMMAND_VERSION)


@dataclass(frozen=True)
class Run:
    """One run of the table. `baseline` is None when the old release is skipped."""

    options: argparse.Namespace
    folder: Path
    baseline: Build | None

    def new_folder(self) -> Path:
        """An empty folder that is removed after the run."""
        return Path(tempfile.mkdtemp(dir=self.folder))

    def both(self, measure: Callable[[Build, Path], T]) -> tuple[T | None, T]:
        """What `measure` gives for the baseline and for the working tree, each in an empty folder."""
        old = measure(self.baseline, self.new_folder()) if self.baseline else None
        return old, measure(CURRENT, self.new_folder())


class Over(float):
    """A lower bound: the measurement was given up at this value."""


@dataclass(frozen=True)
class Row:
    """A figure for which lower is better. Its target is `at_most`, or `times` the old figure, or none."""

    work: str
    unit: str
    old: float | None
    new: float
    at_most: float | None = None
    times: float | None = None

    @property
    def result(self) -> str:
        """`held` or `missed`; empty without a target, or without the old figure that it refers to."""
        limit = self.at_most if self.times is None or self.old is None else self.times * self.old
        if limit is None:
            return ""
        return "held" if self.new <= limit and not isinstance(self.new, Over) else "missed"

    def __str__(self) -> str:
        target = self._shown(self.at_most) if self.times is None else f"{self.times:g} times"
        cells = (self.work, self._shown(self.old), self._shown(self.new), target, self.result)
        return f"| {' | '.join(cells)} |"

    def _shown(self, value: float | None) -> str:
        if value is None:
            return ""
        number = f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
        return f"{'over ' if isinstance(value, Over) else ''}{number} {self.unit}".strip()


def numbered(rows: Iterable[Row]) -> Iterator[tuple[tuple[str, int], Row]]:
    """Each row with a key that finds it in another round: labels repeat, and a round may lack a row."""
    seen = Counter[str]()
    for row in rows:
        seen[row.work] += 1
        yield (row.work, seen[row.work]), row


def mean_of(rounds: Sequence[Row]) -> Row:
    """One row for several measurements of the same work."""

    def mean(values: list[float | None]) -> float | None:
        if None in values:
            return None
        value = statistics.fmean(values)
        return Over(value) if any(isinstance(one, Over) for one in values) else value

    figures = {name: mean([getattr(row, name) for row in rounds]) for name in ("old", "new", "at_most")}
    return replace(rounds[0], **figures)
