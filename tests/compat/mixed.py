"""Peers on loopback, each of today's release or of an earlier one, with plenty to write down.

Says who leads and who alerts, and watches the checkpoints by which peers compare their ledgers.
"""

from __future__ import annotations

import contextlib
import itertools
import re
import threading
import urllib.request
from collections.abc import Collection
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from compat import stored
from compat.release import ROOT, Release
from compat.shop import subject_of, without_slow_peers
from support.cluster.processes import PEERS, TESTS, Cluster, Target, wait_for
from support.sinks.http import HttpSink

from watchtower.core.commands import COMMAND_VERSION

CHECK_EVERY = 512
"""So many entries lie between two checkpoints, in every release."""
CHECK_SOON = 64
"""What stands in its place without `--full`: filling the log is the most expensive part of these tests."""
JOBS = 30
CALLERS = 3
SIGNALS = ("start", "log", "0")
"""One of them leaves an entry; the same again within a second leaves none."""
PROGRAM = """
import runpy, watchtower
try:
    from watchtower.cluster.raft import replica
except ImportError:  # an earlier release
    from watchtower.cluster import replica
print("code:", watchtower.__file__, flush=True)
assert replica.CHECK_EVERY == {usual}, "peers of different releases must hash the same states"
replica.CHECK_EVERY = {every}
runpy.run_module("watchtower", run_name="__main__")
"""
"""`python -m watchtower` that says which code it is: a release may have today's version numbers."""
SECTIONS = """
escalation: {oncall: [{notify: hook}, {after: 2s, notify: hook}]}
probe: {workers: 0}
"""
"""Without worker processes, which the first releases cannot start where Python lacks pidfd or setsid."""
SECTIONS_SINCE_4 = """
rotations: {web: {people: [hook], every: monday 09:00}}
status_pages: {public: {title: Shop, services: {web: Web}}}
prometheus: {labels: [team]}
"""
SHARED = tuple(f"shared{number}" for number in range(8))
"""Services that one peer probes. Each peer computes which, so all releases must come to the same result."""


class Mixed(Cluster):
    """Within `with`: the peers watch two sites and many jobs, and notify a hook; `old` run the release.

    `services`, `notify` and `extra` are added to the file.
    """

    def __init__(
        self,
        folder: Path,
        release: Release,
        old: Collection[str],
        *,
        full: bool,
        names: tuple[str, ...] = PEERS,
        witness: str = "",
        services: str = "",
        notify: str = "",
        extra: str = "",
    ) -> None:
        self._check_every = CHECK_EVERY if full else CHECK_SOON
        self._release, self._old = release, set[str]()
        self._code = release.unpack_code(folder / "release")
        self.at_first = ["lost DOWN", "lost DOWN"]
        """What users learn in the beginning: a site that stays down is notified and escalated."""
        self.target, self.lost, self.hook = Target(), Target(), HttpSink()
        self.lost.status = 500
        self.hook.__enter__()
        jobs = "\n".join(f"job{number}: {{heartbeat: 1d}}" for number in range(JOBS))
        self._shared = SHARED if release.has_placement else ()
        shared = "\n".join(
            f"{name}: {{url: 'tcp://127.0.0.1:{self.target.port}', confirm: {{peers: 1}}}}"
            for name in self._shared
        )
        super().__init__(
            folder,
            names=names,
            peer_extra={witness: ", witness: true"},
            services=f"web: {{url: {self.target.url}, interval: 2s, timeout: 2s}}\n"
            f"lost: {{url: {self.lost.url}, interval: 2s, timeout: 2s, alert: oncall}}\n{jobs}\n{shared}\n"
            f"{services}",
            notify=f"hook: json://127.0.0.1:{self.hook.port}/\nbob: json://127.0.0.1:{self.hook.port}/bob\n"
            f"{notify}",
            extra=SECTIONS + SECTIONS_SINCE_4 * release.has_revisions + extra,
        )
        self.program = ["-c", PROGRAM.format(usual=CHECK_EVERY, every=self._check_every)]
        for peer in names:
            self.install(peer, is_old=peer in old)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill()
        self.hook.__exit__(kind, error, trace)
        self.target.close()
        self.lost.close()

    def install(self, peer: str, *, is_old: bool = False) -> None:
        """From its next start on, the peer runs today's code, or that of the release."""
        self._old = self._old | {peer} if is_old else self._old - {peer}
        # Else Python takes the package of the folder in which the tests were started.
        self.environ[peer] = {
            "PYTHONPATH": f"{self._code if is_old else ROOT}:{TESTS}",
            "PYTHONSAFEPATH": "1",
        }

    def launch(self, *peers: str) -> None:
        """Start peers, and wait until they have settled."""
        self.start(*peers)
        self.settle()

    def begin(self) -> None:
        """Start all peers, and have them store something of every kind that the release knows."""
        self.launch(*self.names)
        wait_for(lambda: self.notified() == self.at_first, 60, "people are called")
        if not self._release.has_revisions:
            return
        stored.add_service(self, "a", "yearly")
        self.act("a", "/api/v1/chaos/runs", {"id": "1", "experiment": "cache-off", "deadline_s": 600})
        self.act("a", "/api/v1/chaos/runs/1", {"rev": 1, "outcome": "held", "restored": "yes"})
        stored.post_swap_and_alert(self)
        self.at_first.append("alert/DiskFull FIRING")
        wait_for(lambda: self.notified() == self.at_first, 60, "the alert from Prometheus is sent")

    def settle(self) -> None:
        """Until every peer that runs is ready and has votes that count. Only the old ones run the release."""
        self.wait_ready(timeout_s=90)
        wait_for(lambda: all(row["eligible"] for row in self.rows()), 60, "all votes count")
        wait_for(lambda: all(map(self.is_placed_alike, self._shared)), 60, "all peers choose the same prober")
        for row in self.rows():
            is_old = row["name"] in self._old
            assert row["command_version"] == (self._release.command_version if is_old else COMMAND_VERSION)
            code = re.findall(r"^code: (.+)$", self.log(row["name"]), re.MULTILINE)[-1]
            assert Path(code).is_relative_to(self._code) == is_old

    def gate(self) -> int:
        """The command version in force."""
        return int(self.answer("/api/v1/cluster")["gate"])

    def is_placed_alike(self, service: str) -> bool:
        """True when all peers name the same one to probe the service."""
        answers = (stored.ask(self, peer, f"/api/v1/services/{service}") for peer in self.processes)
        return len({vote["peer"] for answer in answers for vote in answer["votes"]}) == 1

    def rows(self) -> list[dict[str, Any]]:
        """The peers that run, as the first of them sees them."""
        return [row for row in self.answer("/api/v1/peers")["peers"] if row["name"] in self.processes]

    def answer(self, path: str) -> Any:
        """What the first peer says."""
        return stored.ask(self, self.names[0], path)

    def seat(self, *, leader: str, alerters: Collection[str]) -> None:
        """Have `leader` lead Raft, and one of `alerters` alert."""
        drained = []
        while (alerter := self.alerter()) not in alerters:
            self.act(alerter, "/-/drain?for=5m")
            drained.append(alerter)
        for peer in drained:
            self.act(peer, "/-/undrain")
        self.settle()
        wait_for(lambda: self.is_led_by(leader), 60, f"{leader} leads", every_s=0.5)

    def is_led_by(self, peer: str) -> bool:
        """True when `peer` leads; whoever does is asked to hand over."""
        leader = next((name for name in self.names if self.is_true(name, "/leader")), "")
        if leader not in ("", peer):
            with contextlib.suppress(OSError):  # it has just lost the lead, or the other lags: ask again
                self.act(leader, "/api/v1/cluster/transfer", {"to": peer})
        return leader == peer

    def pass_checkpoint(self) -> None:
        """Fill the log up to the next checkpoint, and wait until all peers have said the same of it."""
        goal = (self.entries() // self._check_every + 1) * self._check_every
        over = threading.Event()
        calls = itertools.cycle(itertools.product(SIGNALS, range(JOBS)))
        callers = [
            threading.Thread(target=self._call, args=(calls, over), daemon=True) for _ in range(CALLERS)
        ]
        for caller in callers:
            caller.start()
        try:
            wait_for(lambda: self.entries() >= goal, 120, f"{goal} entries")
        finally:
            over.set()
            for caller in callers:
                caller.join(10)
        wait_for(lambda: self.agree(goal), 60, f"all peers say the same of entry {goal}")

    def agree(self, goal: int) -> bool:
        """True when all peers have reported one checkpoint, at `goal` or after it, with one hash."""
        marks = [row["checkpoint"] for row in self.answer("/api/v1/cluster")["peers"]]
        return all(mark and mark["entries"] >= goal and mark == marks[0] for mark in marks)

    def entries(self) -> int:
        """How many entries the first peer has applied."""
        return int(self.answer("/api/v1/cluster")["entries"])

    def _call(self, calls: itertools.cycle[tuple[str, int]], over: threading.Event) -> None:
        for signal, number in calls:
            if over.is_set():
                return
            peer = self.names[number % len(self.names)]
            url = f"http://127.0.0.1:{self.http[peer]}/ping/ping-me-0123456789abcdef/job{number}/{signal}"
            try:
                urllib.request.urlopen(url, timeout=10).close()
            except OSError:  # the leader has just changed: another call is as good
                continue

    def notified(self) -> list[str]:
        """Subject and state of everything that users were notified of."""
        return [f"{subject_of(item)} {item.json['state']}" for item in without_slow_peers(self.hook.received)]
