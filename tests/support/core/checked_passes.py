"""The incremental passes of a peer, each compared with the pass over all subjects."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from watchtower.core import decide
from watchtower.core.agenda import Agenda
from watchtower.core.alerting.context import Context
from watchtower.core.commands import Command
from watchtower.core.model import Instant, State
from watchtower.core.settings import Settings
from watchtower.core.verdicts import evaluate
from watchtower.core.verdicts.observer import Observer
from watchtower.core.view import HeldVerdict, View


def _fail(text: str) -> None:
    raise AssertionError(text)


def agenda_pass(
    agenda: Agenda, state: State, settings: Settings, view: View, now: Instant
) -> tuple[Command, ...]:
    """Both steps of a pass."""
    context = Context(state, settings, view, now)
    agenda.update(context)
    return agenda.decide(context)


def full_pass(context: Context) -> tuple[Command, ...]:
    """What a pass over all subjects proposes."""
    return decide.decide(context.state, context.settings, context.view, context.now)


class CheckedObserver(Observer):
    """The reference keeps a history of its own."""

    def __init__(self, on_difference: Callable[[str], None] = _fail) -> None:
        super().__init__()
        self._on_difference = on_difference
        self._full: dict[str, HeldVerdict] = {}
        self._found: dict[str, HeldVerdict] = {}

    def observe(self, state: State, settings: Settings, view: View, now: Instant) -> dict[str, HeldVerdict]:
        if self._found and view.held_verdicts is not self._found:  # a reload voids some statuses
            self._full |= {
                name: one for name, one in view.held_verdicts.items() if one is not self._found.get(name)
            }
        found = self._found = super().observe(state, settings, view, now)
        self._full = evaluate.observe(state, settings, replace(view, held_verdicts=self._full), now)
        for name in found | self._full:
            one = found.get(name)
            if one and one.verdict.level:
                one = replace(one, held_boot=now.boot)
            if one != self._full.get(name):
                self._on_difference(f"the verdict on {name} is {one}, not {self._full.get(name)}")
        return found


class AgendaWithoutRevisits(Agenda):
    """An agenda without its safety net, which would hide a forgotten input from a test."""

    def _revisit(self, context: Context) -> list[str]:
        return []


class CheckedAgenda(AgendaWithoutRevisits):
    """An agenda that is compared with a full pass whenever it has no backlog."""

    def __init__(self, on_difference: Callable[[str], None] = _fail) -> None:
        super().__init__()
        self._on_difference = on_difference

    def decide(self, context: Context) -> tuple[Command, ...]:
        found = super().decide(context)
        if not self.is_behind and found != (full := full_pass(context)):
            missing, more = (
                [one for one in full if one not in found],
                [one for one in found if one not in full],
            )
            self._on_difference(f"a pass lacks {missing}, adds {more}, or has another order")
        return found
