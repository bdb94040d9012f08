"""Runs a plan: plants its faults, drives the world, replays the log and calls every checker.

A checker is a function under checkers/ that yields one sentence for each violation in the history of a run.
"""

from __future__ import annotations

import gc
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from typing import Final

from msgspec import Struct
from planted.faults import FAULTS
from simulation import together
from simulation.checkers import (
    acknowledged,
    agreement,
    alarms,
    amendments,
    causes,
    convergence,
    crashes,
    detection,
    episodes,
    groups,
    lease,
    mentions,
    order,
    outages,
    pages,
    quiet,
    receipts,
    recipients,
    removal,
    repeats,
    resources,
    restore,
    retry_after,
    revisions,
    rights,
    runs,
    sessions,
    silence,
    terms,
    unprobed,
    wakes,
)
from simulation.configuration import CHANNEL_KINDS
from simulation.exemptions import Exemptions
from simulation.history import History, Tenure
from simulation.ideal import IdealWorld, paced
from simulation.plans import Plan
from simulation.replay import Replay
from simulation.world import World

Checker = Callable[[History, Replay], Iterator[str]]

CHECKERS: Final[dict[str, Checker]] = {
    "agreement": agreement.check,
    "acknowledged": acknowledged.check,
    "restore": restore.check,
    "lease": lease.check,
    "rights": rights.check,
    "receipts": receipts.check,
    "recipients": recipients.check,
    "repeats": repeats.check,
    "order": order.check,
    "pages": pages.check,
    "episodes": episodes.check,
    "removal": removal.check,
    "wakes": wakes.check,
    "mentions": mentions.check,
    "quiet": quiet.check,
    "causes": causes.check,
    "groups": groups.check,
    "silence": silence.check,
    "outages": outages.check,
    "alarms": alarms.check,
    "unprobed": unprobed.check,
    "detection": detection.check,
    "convergence": convergence.check,
    "retry_after": retry_after.check,
    "amendments": amendments.check,
    "revisions": revisions.check,
    "runs": runs.check,
    "sessions": sessions.check,
    "terms": terms.check,
    "resources": resources.check,
    "crashes": crashes.check,
}
"""In this order: the first violation is usually the cause of those after it."""

VIOLATIONS_MAX: Final = 5


class Violation(Struct, frozen=True):
    """What one checker found wrong."""

    checker: str
    text: str


def violations(history: History, replay: Replay, denied: Iterable[str] = ()) -> list[Violation]:
    """What is wrong with a run without the `denied` exemptions, at most a few sentences of each checker."""
    history.exemptions = Exemptions(denied)
    found = []
    for name, check in CHECKERS.items():
        for number, text in enumerate(check(history, replay)):
            if number == VIOLATIONS_MAX:
                break
            found.append(Violation(name, text))
    return found


class Outcome(Struct, kw_only=True):
    """One run."""

    plan: Plan
    level: str
    violations: list[Violation]
    trace_hash: str
    cpu_s: float
    faults: dict[str, int] = {}
    refused: dict[str, int] = {}
    exemptions: dict[str, int] = {}
    cells: dict[str, int] = {}
    moved: int = 0
    moved_with_news: int = 0
    entries: int = 0
    incidents: int = 0
    messages: int = 0
    unconfirmed: int = 0
    """How many of the messages were sent outside the ledger."""
    repeats: int = 0
    gaps_s: list[float] = []
    """For each change of the alerter, how long there was none."""
    pairs: list[str] = []
    """The pairs of features that met."""
    trace: list[str] = []

    @property
    def is_good(self) -> bool:
        """True when no checker objects."""
        return not self.violations

    @property
    def checkers(self) -> list[str]:
        """The names of the checkers that failed, in order and without duplicates."""
        return list(dict.fromkeys(violation.checker for violation in self.violations))


def run(plan: Plan, *, keeps_trace: bool = False, denied: Iterable[str] = ()) -> Outcome:
    """Run a plan and check it, without the `denied` exemptions."""
    began = time.process_time()
    with simulated(plan, keeps_trace=keeps_trace) as (history, replay):
        outcome = _outcome(plan, history, replay, denied)
    outcome.cpu_s = time.process_time() - began
    return outcome


@contextmanager
def simulated(plan: Plan, *, keeps_trace: bool = False) -> Iterator[tuple[History, Replay]]:
    """Run a plan on its level, the real Raft or the ideal log. Its faults stay planted within the block."""
    is_ideal = plan.level == "ideal"
    with ExitStack() as stack:
        # A run leaves few cycles, and looking for them took a third of its time.
        gc.disable()
        stack.callback(gc.enable)
        if is_ideal:
            stack.enter_context(paced())
        for name in plan.without:
            stack.enter_context(FAULTS[name].planted())
        history = (IdealWorld if is_ideal else World)(plan, keeps_trace=keeps_trace).run()
        # The replay uses the same planted faults, so a broken ledger must be detected by its effects.
        yield history, Replay(history)
    gc.collect()


def _gaps(tenures: list[Tenure]) -> list[float]:
    turns = sorted(tenures, key=lambda one: one.since)
    return [
        max(0.0, later.since - one.until) for one, later in pairwise(turns) if one.process != later.process
    ]


def _outcome(plan: Plan, history: History, replay: Replay, denied: Iterable[str]) -> Outcome:
    """The outcome of a history."""
    heard = Counter(
        (one.channel, one.delivery_id)
        for one in history.receipts
        if one.delivery_id in replay.items and CHANNEL_KINDS[one.channel] != "merging"
    )
    return Outcome(
        plan=plan,
        level=plan.level,
        violations=violations(history, replay, denied),
        trace_hash=history.trace_hash,
        cpu_s=0.0,
        faults=dict(history.faults),
        refused=dict(history.refused_faults),
        exemptions=dict(history.exemptions.counts),
        cells=dict(history.cells),
        moved=replay.moved,
        moved_with_news=replay.moved_with_news,
        entries=len(history.log),
        incidents=len(replay.opened),
        messages=len(history.receipts),
        unconfirmed=sum(not receipt.is_confirmed for receipt in history.receipts),
        repeats=sum(count - 1 for count in heard.values()),
        gaps_s=_gaps(history.tenures),
        pairs=together.pairs(history) if plan.shape.features else [],
        trace=history.trace or [],
    )
