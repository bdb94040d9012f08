"""Tests the checkers: one message of a good run is lost, doubled, delayed or misrouted behind its channel.

The peers cannot notice that, so the run need not be repeated: only the records of the receivers change.
"""

from __future__ import annotations

import copy
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import product
from random import Random
from typing import Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace
from simulation import audience, configuration, delays, outcome, plans, together
from simulation.channels import Receipt
from simulation.history import History
from simulation.plans import Fault, Plan
from simulation.receivers import Delivery, Word, read
from simulation.rules import clock

Record = TypeVar("Record", Receipt, Delivery)

NOTICED_SHARE: Final = {"lose": 1.0, "misroute": 1.0, "double": 0.95, "delay": 0.95}
"""Each act, and the share of its trials that a checker must notice."""
WORDS: Final = {"alert": Word.DOWN, "recovery": Word.UP}
BOOKKEEPING: Final = "receipts"
"""This checker compares with what the peers recorded, so it cannot notice a message that they never made."""
WITHOUT_BOOKKEEPING_SHARE: Final = 0.7
"""The other checkers must notice this share of all trials by themselves."""


class BadRunError(Exception):
    """A checker objects to the run as it is, so it would seem to notice any sabotage."""


class Sabotage(Struct, frozen=True):
    """What is done to which kind of message."""

    act: str
    message: str
    is_confirmed: bool

    def __str__(self) -> str:
        return f"{self.act} {'a confirmed' if self.is_confirmed else 'an unconfirmed'} {self.message}"


SABOTAGES: Final = tuple(
    Sabotage(act, message, is_confirmed)
    for act, message, is_confirmed in product(NOTICED_SHARE, WORDS, (True, False))
)


class Trial(Struct, frozen=True, kw_only=True):
    """One sabotage of one run: the checkers that object, and the exemptions that apply more often for it."""

    sabotage: Sabotage
    seed: int
    victim: str
    checkers: frozenset[str]
    exemptions: tuple[str, ...]


def draw_plan(seed: int) -> Plan:
    """The plan of the seed, with an outage that begins and ends during a loss of the majority."""
    drawing = together if seed % 4 == 3 else plans
    plan = drawing.draw_plan(seed, 3, "raft" if seed % 7 == 6 else "ideal")
    round_s = audience.round_s(plan.shape, "web")
    at = plan.faults_s
    outage_s = round(delays.handover_s(plan.shape) + round_s)
    loss_s = round(outage_s + round_s + clock.CALM_S)
    added = (
        Fault(at=at, kind="switch-off", who=("b", "c"), for_s=loss_s),
        Fault(at=at + 1, kind="fail", who=("web", "refuses"), for_s=outage_s),
    )
    return replace(plan, faults=(*plan.faults, *added), lasts=at + loss_s + 1)


def trials(seed: int) -> list[Trial]:
    """Try each sabotage for which the run of the seed has a message."""
    random = Random(f"sabotage {seed}")  # noqa: S311 - a trial is repeated by its seed
    found = []
    with outcome.simulated(draw_plan(seed)) as (honest, replay):
        if violations := outcome.violations(honest, replay):
            raise BadRunError(f"seed {seed} fails without sabotage: {violations}\n{draw_plan(seed).text()}")
        for sabotage in SABOTAGES:
            if not (victims := _victims(honest, sabotage)):
                continue
            victim = random.choice(victims)
            history = _sabotaged(honest, sabotage.act, victim, random)
            violations = outcome.violations(history, replay)
            trial = Trial(
                sabotage=sabotage,
                seed=seed,
                victim=f"{victim.subject!r} on {victim.channel} at {victim.at:.0f}",
                checkers=frozenset(violation.checker for violation in violations),
                exemptions=tuple(history.exemptions.counts - honest.exemptions.counts),
            )
            found.append(trial)
    return found


def _victims(history: History, sabotage: Sabotage) -> list[Delivery]:
    """The messages about services that a channel has confirmed. A double does no harm on a pager."""
    watched = {service for _, service, _ in history.truth}
    answered = {(one.channel, one.delivery_id) for one in history.receipts if one.mode == "accepts"}
    return [
        delivery
        for delivery in history.deliveries
        if delivery.is_confirmed is sabotage.is_confirmed
        and (delivery.channel, delivery.id) in answered
        and any(name in watched and word is WORDS[sabotage.message] for name, word in read(delivery).items())
        and not (sabotage.act == "double" and delivery.key)
    ]


def _sabotaged(honest: History, act: str, victim: Delivery, random: Random) -> History:
    """The history in which the act has hit every copy of the victim."""
    elsewhere = random.choice(
        [name for name in configuration.channels(honest.shape) if name != victim.channel]
    )
    late_s = _promised_s(honest, victim) + 1.0
    change: Callable[[Record], list[Record]] = {
        "lose": lambda _record: [],
        "double": lambda record: [record, replace(record, at=record.at + 0.001)],
        "delay": lambda record: [replace(record, at=record.at + late_s)],
        "misroute": lambda record: [replace(record, channel=elsewhere)],
    }[act]

    def changed(records: list[Record], id_of: Callable[[Record], str]) -> list[Record]:
        hit = victim.channel, victim.id
        groups = (
            change(record) if (record.channel, id_of(record)) == hit else [record] for record in records
        )
        return sorted((record for group in groups for record in group), key=lambda record: record.at)

    history = copy.copy(honest)
    history.receipts = changed(honest.receipts, lambda receipt: receipt.delivery_id)
    history.deliveries = changed(honest.deliveries, lambda delivery: delivery.id)
    return history


def _promised_s(history: History, victim: Delivery) -> float:
    """The guaranteed time of the message, even under faults."""
    own = (promise for promise in audience.promises(history.shape) if promise.service in read(victim))
    found_s = max(promise.found_s + promise.held_s for promise in own) + history.slower_s
    handover_s = 0.0 if victim.is_confirmed else delays.handover_s(history.shape)
    return found_s + clock.TROUBLED_S + handover_s + history.pause_s


class Table:
    """The first `wanted` trials of each sabotage."""

    def __init__(self, wanted: int) -> None:
        self._wanted = wanted
        self._rows: dict[Sabotage, list[Trial]] = {sabotage: [] for sabotage in SABOTAGES}

    @property
    def lacking(self) -> int:
        """How many more seeds are needed at least."""
        return self._wanted - min(map(len, self._rows.values()))

    def add(self, found: Sequence[Trial]) -> None:
        """Take the trials of one seed."""
        for trial in found:
            if len(self._rows[trial.sabotage]) < self._wanted:
                self._rows[trial.sabotage].append(trial)

    @property
    def is_good(self) -> bool:
        """True if each sabotage was noticed often enough."""
        otherwise = sum(bool(trial.checkers - {BOOKKEEPING}) for row in self._rows.values() for trial in row)
        return otherwise >= WITHOUT_BOOKKEEPING_SHARE * self._wanted * len(SABOTAGES) and all(
            sum(bool(trial.checkers) for trial in row) >= NOTICED_SHARE[sabotage.act] * self._wanted
            for sabotage, row in self._rows.items()
        )

    def lines(self) -> Iterator[str]:
        """The table as Markdown, and each miss with its exemptions."""
        yield f"| sabotage | seeds | noticed | without `{BOOKKEEPING}` | most often by |"
        yield "|---|---|---|---|---|"
        for sabotage, row in self._rows.items():
            noticed = sum(bool(trial.checkers) for trial in row)
            otherwise = sum(bool(trial.checkers - {BOOKKEEPING}) for trial in row)
            checkers = Counter(name for trial in row for name in sorted(trial.checkers))
            first = ", ".join(name for name, _ in checkers.most_common(3))
            yield f"| {sabotage} | {len(row)} | {noticed} | {otherwise} | {first} |"
        for trial in (trial for row in self._rows.values() for trial in row if not trial.checkers):
            exemptions = ", ".join(trial.exemptions) or "no exemption"
            yield f"missed in seed {trial.seed}: {trial.sabotage}, {trial.victim}: {exemptions}"
