"""Prints how much memory Raft takes after each of ROUNDS logs that were filled and compacted, in MB.

The simulated disk keeps its files in memory, so large long-lived objects mix with many short-lived ones, as
in a peer. It runs in its own process so that nothing else affects the measurement.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from random import Random

from support.core.builders import settings
from support.raft.sim_disk import SimDisk

from watchtower.clock import SystemClock
from watchtower.cluster.raft.engine import Engine
from watchtower.cluster.raft.replica import Replica
from watchtower.cluster.storage.folder import Storage
from watchtower.core.commands import Entry, Ping, encode
from watchtower.process import trim_heap

ROUNDS = 8
ENTRIES = 1_500
SERVICES = 300


def rss_mb() -> float:
    """The resident memory of this process."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 2**20


def main() -> None:
    dice = Random(1)  # noqa: S311 - the same log in every run
    storage = Storage(SimDisk(dice), cluster="test", peer="a", alone=True, new_id=lambda: "disk")
    engine = Engine(settings(peers=("a",)), storage, Replica(), SystemClock(), lambda _peer, _message: False)
    for number in range(ROUNDS * ENTRIES):
        text = "x" * dice.randint(100, 8_000)
        command = Ping(service=f"s{dice.randrange(SERVICES)}", at_wall=float(number), text=text)
        engine.propose(encode(Entry(v=1, by="a", boot="b", seq=number, session=0, command=command)), id)
        if number % 50 == 49:
            engine.tick()
        if number % ENTRIES == ENTRIES - 1:
            engine.compact()
            for _ in range(5):
                engine.tick()
            trim_heap()
            sys.stdout.write(f"{rss_mb():.1f}\n")


if __name__ == "__main__":
    main()
