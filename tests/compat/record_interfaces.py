"""Runs with the code of a release, in its source folder: adds what it offers to the interfaces."""

from __future__ import annotations

import re
import sys
import tempfile
from collections.abc import Iterable
from concurrent.futures import ProcessPoolExecutor
from functools import reduce
from pathlib import Path

from compat.answers import lived
from compat.command_line import command_line
from compat.configuration import recorded
from compat.facts import Facts, common, merged, written
from compat.promised import offered
from compat.python_names import listed
from compat.release import INTERFACES, Release
from compat.routes import declared_metrics, routes

KEYS = Path("docs/reference/config.md")
RUNS = 3
POLLS = 10
LATE = re.compile(r"checkpoint|slo:object|vantage:doubt|=DEGRADED|tone=warning|health counts|/results$")
"""Subjects and words that appear only when the runs take long, as all of them do on a busy machine."""


def main(release: Release) -> None:
    """Collect and write."""
    earlier = offered()
    with ProcessPoolExecutor(RUNS) as pool:
        runs = pool.map(_run, [release] * RUNS)
        keys = recorded(KEYS.read_text(), earlier)
        declared = merged(command_line(), keys, routes(), declared_metrics(), listed(Path.cwd()))
        INTERFACES.write_text(written(merged(earlier, declared, answers(runs))))


def answers(runs: Iterable[Facts]) -> Facts:
    """What a peer says each time that one is run: the rest is chance. A name with its type says enough."""
    facts = without_late(reduce(common, runs))
    return {
        subject: {word for word in words if not any(other.startswith(f"{word}:") for other in words)}
        for subject, words in facts.items()
    }


def without_late(facts: Facts) -> Facts:
    """What does not depend on how long the peer has run."""
    return {
        subject: {word for word in words if not LATE.search(word)}
        for subject, words in facts.items()
        if not LATE.search(subject)
    }


def _run(release: Release) -> Facts:
    with tempfile.TemporaryDirectory() as folder, lived(Path(folder), release) as peer:
        for _ in range(POLLS):
            peer.look()
        return peer.facts


if __name__ == "__main__":
    main(Release(Path(sys.argv[1])))
