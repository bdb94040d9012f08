"""Plays a history, and reports what people got."""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace
from simulation import outcome
from simulation.histories import judging
from simulation.histories.excerpts import AFTER_S
from simulation.histories.table import Change
from simulation.histories.world import HistoryWorld
from simulation.history import History
from simulation.ordinary import file
from simulation.outcome import Violation
from simulation.plans import Plan, Shape
from simulation.receivers import Delivery, Pager


class Result(Struct, frozen=True, kw_only=True):
    """One history, played and judged. Each violation has its second."""

    changes: Sequence[Change]
    history: History
    violations: list[tuple[int, Violation]]
    cpu_s: float

    @property
    def pages(self) -> list[Delivery]:
        """The requests that have rung: each has opened a key that was not open."""
        pager, pages = Pager(), []
        for delivery in self.history.deliveries:
            if delivery.key:
                if not (delivery.closes or pager.joined_by(delivery)):
                    pages.append(delivery)
                pager.take(delivery)
        return pages

    def lines(self) -> Iterator[str]:
        """The violations, and then the figures."""
        for second, violation in self.violations:
            yield f"second {second}: {violation.checker}: {violation.text}"
        outages = [change.second for change in self.changes if change.status == "down"]
        moments, pages = len(set(outages)), len(self.pages)
        messages = Counter(receipt.channel for receipt in self.history.receipts)
        yield f"CPU {self.cpu_s:.0f} s"
        yield f"{messages['chat']} messages to the chat, {messages['pager']} to the pager"
        yield f"{moments} moments at which outages began, {pages / max(1, moments):.2f} pages per moment"
        yield (
            f"{len(outages)} outages, {pages} pages, {messages.total()} messages, "
            f"{len(self.violations)} violations"
        )


def play(
    changes: Sequence[Change],
    *,
    seed: int = 0,
    without: Sequence[str] = (),
    skips: bool = True,
) -> Result:
    """Play the changes with the planted faults `without`."""
    began = time.process_time()
    if not changes:
        return Result(changes=changes, history=History(), violations=[], cpu_s=0.0)
    # The table's names may be any text, which neither the file nor the receivers could read.
    names = list(dict.fromkeys(change.service for change in changes))
    aliases = dict(zip(names, file.numbered(len(names)), strict=True))
    renamed = [replace(change, service=aliases[change.service]) for change in changes]
    shape = Shape(features="ordinary", timers="default", services=len(names))
    plan = Plan(seed=seed, peers=3, faults=(), level="ideal", shape=shape, without=tuple(without))
    with outcome.prepared(plan):
        history = HistoryWorld(plan, renamed, tail_s=AFTER_S, skips=skips).run()
    names_by_alias = {alias: name for name, alias in aliases.items()}
    violations = [
        (second, replace(violation, text=_with_names(violation.text, names_by_alias)))
        for second, violation in sorted(judging.violations(history), key=lambda found: found[0])
    ]
    return Result(changes=changes, history=history, violations=violations, cpu_s=time.process_time() - began)


def _with_names(text: str, names_by_alias: dict[str, str]) -> str:
    return re.sub(r"\w+", lambda word: names_by_alias.get(word[0], word[0]), text)
