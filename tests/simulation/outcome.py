"""Runs a plan: plants its faults, drives the world, replays the log and calls every checker.

The rules (rules/) judge what people get. A checker is a function under checkers/ that judges the protocol or
one feature, and yields one sentence for each violation in the history of a run.
"""

from __future__ import annotations

import gc
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import islice, pairwise
from typing import Final

from msgspec import Struct
from msgspec.structs import replace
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
    order,
    outages,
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
    terms,
    unprobed,
    wakes,
)
from simulation.configuration import CHANNEL_KINDS
from simulation.exemptions import Exemptions
from simulation.history import History, Tenure
from simulation.ideal import IdealWorld, paced
from simulation.ordinary import certificates, drawing, twins
from simulation.ordinary.world import OrdinaryWorld
from simulation.plans import Plan
from simulation.replay import Replay
from simulation.rules import relapses, safety
from simulation.rules.facts import Facts
from simulation.rules.noise import Noise
from simulation.rules.safety import Breach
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
    "episodes": episodes.check,
    "removal": removal.check,
    "wakes": wakes.check,
    "quiet": quiet.check,
    "causes": causes.check,
    "groups": groups.check,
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

FOR_FAULT_PLANS: Final = ("outages", "alarms", "detection", "convergence")
"""These know the services and the healing of fault plans, so they do not judge an ordinary day."""

RULES: Final[dict[str, Callable[[Facts], Iterable[Breach]]]] = {
    "alerted": safety.alerted,
    "closed": safety.closed,
    "truthful": safety.truthful,
    "mentioned": safety.mentioned,
    "rung": relapses.rung,
    "held": relapses.held,
    "partial": relapses.partial,
    "dated": relapses.dated,
    "exact": relapses.exact,
    "announced": certificates.announced,
    "noise": lambda facts: Noise(facts).beyond_budget,
}

VIOLATIONS_MAX: Final = 5


class Violation(Struct, frozen=True):
    """What one rule or checker found wrong."""

    checker: str
    text: str


def violations(history: History, replay: Replay, denied: Iterable[str] = ()) -> list[Violation]:
    """What fails a run without the `denied` exemptions, at most a few sentences of each checker."""
    history.exemptions = Exemptions(denied)
    facts = Facts(history)
    found = [one for name, rule in RULES.items() for one in _first_few(name, rule(facts))]
    for name, check in CHECKERS.items():
        if not (history.shape.is_ordinary and name in FOR_FAULT_PLANS):
            found += (Violation(name, text) for text in islice(check(history, replay), VIOLATIONS_MAX))
    return found


def _first_few(rule: str, breaches: Iterable[Breach]) -> list[Violation]:
    return [Violation(rule, breach.text) for breach in islice(breaches, VIOLATIONS_MAX)]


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
    read: int = 0
    """How many messages about services have reached people."""
    superfluous: int = 0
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
    """Run a plan and its twin, if it has one, and check them without the `denied` exemptions."""
    began = time.process_time()
    with simulated(plan, keeps_trace=keeps_trace) as (history, replay):
        outcome = _outcome(plan, history, replay, denied)
    twin = drawing.without_warnings(plan)
    if twin != plan:
        outcome.violations += _of_twin(history, twin)
    outcome.cpu_s = time.process_time() - began
    return outcome


def _of_twin(warned: History, twin: Plan) -> list[Violation]:
    """What is wrong with the twin itself, and how it differs."""
    with simulated(twin) as (plain, replay):
        found = [replace(one, text=f"without the warnings: {one.text}") for one in violations(plain, replay)]
    return found + _first_few("twins", twins.compare(Facts(warned), Facts(plain)))


@contextmanager
def simulated(plan: Plan, *, keeps_trace: bool = False) -> Iterator[tuple[History, Replay]]:
    """Run a plan on its level, the real Raft or the ideal log. Its faults stay planted within the block."""
    with prepared(plan):
        world = OrdinaryWorld if plan.shape.is_ordinary else IdealWorld if plan.level == "ideal" else World
        history = world(plan, keeps_trace=keeps_trace).run()
        # The replay uses the same planted faults, so a broken ledger must be detected by its effects.
        yield history, Replay(history)


@contextmanager
def prepared(plan: Plan) -> Iterator[None]:
    """Within the block, the product has the plan's planted faults and the pace of its level."""
    with ExitStack() as stack:
        # A run leaves few cycles, and looking for them took a third of its time.
        gc.disable()
        stack.callback(gc.enable)
        if plan.level == "ideal":
            stack.enter_context(paced())
        for name in plan.without:
            stack.enter_context(FAULTS[name].planted())
        yield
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
    found, noise = violations(history, replay, denied), Noise(Facts(history))
    return Outcome(
        plan=plan,
        level=plan.level,
        violations=found,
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
        read=noise.count,
        superfluous=len(noise.superfluous),
        gaps_s=_gaps(history.tenures),
        pairs=together.pairs(history) if plan.shape.has_all_features else [],
        trace=history.trace or [],
    )
