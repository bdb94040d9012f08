"""The words by which services and incidents are filtered, as in `?status=down` and `?muted=false`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

from watchtower.core.alerting import muting
from watchtower.core.history.archive import Summary
from watchtower.core.model import Level, MuteReason, SilenceKind
from watchtower.core.rules.urgency import FAILING
from watchtower.web.filtering import Query, Test, one_of

_T = TypeVar("_T")
_HANDLING: Final[dict[str, Callable[[Summary], bool]]] = {
    "acknowledged": lambda one: one.is_acknowledged,
    "muted": lambda one: one.why_muted is not None,
    "silenced": lambda one: one.why_muted is MuteReason.SILENCED,
    "maintenance": lambda one: one.why_muted is MuteReason.MAINTENANCE,
    "inhibited": lambda one: one.why_muted is MuteReason.INHIBITED,
    "grouped": lambda one: one.why_muted is MuteReason.SUPPRESSED,
    "held": lambda one: one.why_muted is MuteReason.HELD,
    "unrouted": lambda one: one.why_muted is MuteReason.UNROUTED,
    "flapping": lambda one: one.is_flapping,
}


def _of_incident(word: str) -> Test[Summary]:
    return lambda _, one: _HANDLING[word](one)


INCIDENT_STATUSES: Final[dict[str, Test[Summary]]] = {
    "open": lambda _, one: not one.closed_wall,
    "resolved": lambda _, one: bool(one.closed_wall),
    "failing": lambda _, one: not one.closed_wall,
    **one_of((*FAILING, Level.UNKNOWN), lambda _, one: one.level),
    **{word: _of_incident(word) for word in _HANDLING},
}


def service_statuses(
    name_of: Callable[[_T], str], level_of: Callable[[_T], Level] | None = None
) -> dict[str, Test[_T]]:
    """The tests for items that stand for a service. `level_of` is the status that an item itself shows."""

    def level(query: Query[Any], item: _T) -> Level:
        if level_of:
            return level_of(item)
        held = query.snap.view.held_verdicts.get(name_of(item))
        return held.level if held else Level.UNKNOWN

    def handling(word: str) -> Test[_T]:
        return lambda query, item: name_of(item) in query.once(_services_by_handling)[word]

    return {
        **one_of(Level, level),
        "failing": lambda query, item: level(query, item) in FAILING,
        **{word: handling(word) for word in _HANDLING},
    }


def _services_by_handling(query: Query[Any]) -> dict[str, set[str]]:
    """A service follows its open incident. Without one, it is muted if its outage would be."""
    state, settings = query.snap.state, query.snap.settings
    opened = {one.service: Summary.of(one) for one in state.incidents.values() if one.is_open}
    found = {word: {name for name, one in opened.items() if test(one)} for word, test in _HANDLING.items()}
    for word, kind in (("silenced", SilenceKind.SILENCE), ("maintenance", SilenceKind.MAINTENANCE)):
        rules = muting.active_matchers(state, settings, query.snap.now.wall, kind)
        found[word] |= set(muting.muted_if_down(rules, settings)) - opened.keys()
        found["muted"] |= found[word]
    return found
