"""What a health endpoint says of its service: as fields of conditions, in a reason, and in a probe result."""

from __future__ import annotations

import re
import zlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain
from typing import Final

from msgspec import Struct

from watchtower.core.formatting import clean, joined, listed, plural
from watchtower.core.model import Opinion, Result
from watchtower.core.probing.excerpts import masked, masked_name

COMPONENTS_MAX: Final = 200
"""How many components a probe result lists, the worst first. Conditions and counts cover all."""
NAME_MAX: Final = 80
_FINDING_PREFIX: Final = "components:"
LIST_FACT: Final = "health.components"
_SUMMARY_MAX: Final = 120
_NAMED_MAX: Final = 8
_FAILING: Final = (Opinion.DOWN, Opinion.DEGRADED)
_WORST_FIRST: Final = (*_FAILING, Opinion.UNKNOWN, Opinion.UP)
_HEALTHY: Final = re.compile(r" \(\d+ other component(?: is|s are) up\)")
_ERROR_STATUS: Final = re.compile(r"^HTTP \d+: (?=.* (?:is|are) (?:down|degraded))")
_BARE_NAME: Final = r"[^\s\[\]\"'=!<>~,*]+"
_FIELD: Final = re.compile(rf"health(?:\.({_BARE_NAME})|\[\"([^\"]+)\"\])")
_FAILING_FIELD: Final = re.compile(rf"{_FIELD.pattern} is (?:down|degraded) \([^()]*\)")
_HEALTH_PATH: Final = re.compile(
    r"[/_.-](?:health(?:z|[_-]?check)?|ready|readyz|readiness|livez|liveness)(?:\.\w+|/[\w.-]*)?/?$",
    re.IGNORECASE,
)


class Component(Struct, frozen=True, gc=False):
    """A part of a service. A condition may also call it by one of its `aliases`, such as its group."""

    name: str
    state: Opinion
    aliases: tuple[str, ...] = ()


class HealthDocument(Struct, frozen=True):
    """The state that a service reports for itself and for its components."""

    state: Opinion
    components: tuple[Component, ...] = ()
    is_status_page: bool = False
    """The components are the products of a provider, of which a customer may use only some."""
    may_be_other_api: bool = False
    """It may also describe some object, such as a device that is `down`, and not the service."""

    def state_of(self, field: str) -> Opinion | None:
        """The value of `health` or `health.NAME`: the worst of that name, or None if there is none."""
        if field == "health":
            return self.state
        named = self.named(field)
        return worst(named) if named else None

    def named(self, field: str) -> list[Component]:
        """The components of `health.NAME`. A name that was changed for display may be written as shown."""
        name = component_name(field).casefold()
        named = [one for one in self.components if name in map(str.casefold, (one.name, *one.aliases))]
        return named or [
            one
            for one in self.components[:COMPONENTS_MAX]
            if any(
                name == _quotable(clean(mask(one.name, ()), NAME_MAX)).casefold()
                for mask in (masked_name, masked)
            )
        ]

    def narrowed(self, fields: Collection[str]) -> HealthDocument:
        """A status page with only the components that the conditions name; any other document as it is.

        If a name is missing, all components stay, so that the right name can be looked up.
        """
        if not self.is_status_page or not fields or "health" in fields:
            return self
        named = [self.named(field) for field in fields]
        components = tuple(chain.from_iterable(named))
        return HealthDocument(worst(components), components) if all(named) else self

    def worst_first(self) -> list[Component]:
        """Each name once, with its worst state."""
        by_name: dict[str, Component] = {}
        for one in sorted(self.components, key=lambda one: (_WORST_FIRST.index(one.state), one.name)):
            by_name.setdefault(one.name, one)
        return list(by_name.values())


def is_health_url(url: str) -> bool:
    """Whether the path names a health endpoint, as `/healthz` and `/actuator/health/db` do."""
    path = re.sub(r"^\w+://[^/]*", "", url.partition("?")[0])
    return _HEALTH_PATH.search(path) is not None


def worst(components: Iterable[Component]) -> Opinion:
    """The worst state of at least one component."""
    return min((one.state for one in components), key=_WORST_FIRST.index)


def component_name(field: str) -> str:
    """The name in `health.NAME` or `health["NAME"]`; "" for any other text."""
    match = _FIELD.fullmatch(field)
    return match[1] or match[2] if match else ""


def _quotable(name: str) -> str:
    return name.replace('"', "'")


def summary(components: Sequence[Component]) -> str:
    """A text like `redis is down (4 other components are up)`; "" if no component fails."""
    names = {state: [one.name for one in components if one.state is state] for state in _WORST_FIRST}
    failing = [state for state in _FAILING if names[state]]
    if not failing:
        return ""
    up = len(names[Opinion.UP])
    others = f" ({plural(up, 'other component is', 'other components are')} up)" if up else ""
    for limit in range(_NAMED_MAX, 0, -1):
        text = ", ".join(_statement(names[state], state, limit) for state in failing) + others
        if len(text) <= _SUMMARY_MAX:
            break
    return text


def is_implied(unmet: str, summary: str) -> bool:
    """Whether the text of an unmet condition adds nothing to the summary of the failing components."""
    if match := _FAILING_FIELD.fullmatch(unmet):
        name = re.escape(match[1] or match[2])
        return bool(re.search(rf"(?<![\w-]){name}(?![\w-])", _HEALTHY.sub("", summary), re.IGNORECASE))
    return unmet.startswith("health is ")


def abridged(reason: str, limit: int) -> str:
    """A reason without the count of healthy components, and without the status if the names need its room."""
    text = _HEALTHY.sub("", reason)
    return text if len(text.partition("; ")[0]) <= limit else _ERROR_STATUS.sub("", text)


def _statement(names: Sequence[str], state: Opinion, limit: int) -> str:
    shown = [clean(name, NAME_MAX) for name in names[:limit]]
    subject = joined(shown) if len(names) <= limit else listed(shown, limit, len(names))
    return f"{subject} {'is' if len(names) == 1 else 'are'} {state}"


def finding(text: str) -> str:
    """The finding for a summary."""
    return f"{_FINDING_PREFIX}{zlib.crc32(text.encode()):08x}"


def notified_finding(found: str) -> str:
    """`found`, or "" if it is for components: their change sends no message and ends no acknowledgement."""
    return "" if found.startswith(_FINDING_PREFIX) else found


def kept_facts(state: Opinion, components: Sequence[Component]) -> dict[str, float | str]:
    """The facts for a probe result. The list is one text, which costs a worker little to send."""
    kept: dict[str, float | str] = {"health": state.value}
    if components:
        lines = (f"{one.state} {clean(one.name, NAME_MAX)}" for one in components[:COMPONENTS_MAX])
        kept[LIST_FACT] = "\n".join(lines)
    if len(components) > COMPONENTS_MAX:
        kept["health.unlisted"] = float(len(components) - COMPONENTS_MAX)
    return kept


def components_of(facts: Mapping[str, float | str]) -> list[Component]:
    """The components that `kept_facts` has listed. The facts may come from another peer."""
    lines = (line.partition(" ") for line in str(facts.get(LIST_FACT, "")).splitlines()[:COMPONENTS_MAX])
    return [Component(name, Opinion(state)) for state, _, name in lines if state in _WORST_FIRST]


def shown_facts(result: Result) -> dict[str, float | str]:
    """The facts without those that only encode the components."""
    encoded = (LIST_FACT, "finding") if LIST_FACT in result.facts else ()
    return {name: fact for name, fact in result.facts.items() if name not in encoded}


def ignored_health_warning(result: Result) -> str:
    """The warning for a result that is up although its document reports a failure, with the fix; else ""."""
    state, components = result.facts.get("health"), components_of(result.facts)
    failing = [one for one in components if one.state in _FAILING]
    if result.opinion is not Opinion.UP or not (failing or state in _FAILING):
        return ""
    if state == Opinion.DOWN:
        fix = "`health != down` to `expect`"
    elif state == Opinion.UP:
        name = _quotable(failing[0].name)
        field = f"health.{name}" if re.fullmatch(_BARE_NAME, name) else f'health["{name}"]'
        fix = f"`{field} == up` to `warn`"
    else:
        fix = "`health == up` to `warn`"
    said = summary(failing) or f"it is {state}"
    return f"the service counts as up, but its health document says that {said}. To be alerted, add {fix}"
