"""What was observed that the map does not say, and its wording. audit/inference.py has the rules.

An inference is only shown. Alerting never reads one, because a wrong guess would hide an outage.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.dependencies.dependency_map import DependencyMap
from watchtower.core.formatting import joined, listed

HISTORY: Final = "history"
ADDRESSES: Final = "addresses"
GENERAL_OUTAGES: Final = "general outages"
NAMES_MAX: Final = 5
_LOOKS_THE_SAME: Final = "but a shared host or deployment looks the same"


class InferenceRule(StrEnum):
    """The rules, from the strongest evidence to the weakest."""

    UNDECLARED_DEPENDENCY = "undeclared-dependency"
    MAP_CONTRADICTED = "map-contradicted"
    FAIL_TOGETHER = "fail-together"
    SHARED_ADDRESS = "shared-address"


class Inference(Struct, frozen=True, kw_only=True):
    """`services` were down with `cause`. If that is empty, they have something in common.

    Only an inference that `is_from_experiment` shows a direction. `guess` is one of `services` on which the
    others may depend. `shared` is what all of them are known to use, and those `on_one_host` have one address
    or host name. `when` names the occasions, as in `4 times`. `evidence` has their dates, or the address.
    """

    rule: InferenceRule
    services: tuple[str, ...]
    cause: str = ""
    when: str = ""
    evidence: str = ""
    are_alternatives: bool = False
    is_from_experiment: bool = False
    guess: str = ""
    shared: tuple[str, ...] = ()
    on_one_host: tuple[str, ...] = ()

    @property
    def subject(self) -> str:
        """What the audit and `audit.accepted` call it."""
        if self.are_alternatives:
            return " or ".join(self.services)
        return self.cause or " + ".join(self.services[:2])

    @property
    def suggests_need(self) -> bool:
        """Whether an experiment has shown that `services` lack an entry of `needs:`."""
        return self.rule is InferenceRule.UNDECLARED_DEPENDENCY and bool(self.cause)

    @property
    def suspect(self) -> str:
        """The cause or the guess, if there is one."""
        return self.cause or self.guess

    @property
    def dependents(self) -> list[str]:
        """The services other than `suspect`."""
        return [name for name in self.services if name != self.guess]

    def about(self, names: Collection[str]) -> Inference | None:
        """The same inference for some of its services, or None if they are too few for one."""
        if len(names) + bool(self.cause) < 2:
            return None
        on_one_host = tuple(name for name in self.on_one_host if name in names)
        return replace(
            self,
            services=tuple(name for name in self.services if name in names),
            guess=self.guess if self.guess in names else "",
            on_one_host=on_one_host if on_one_host[1:] else (),
        )

    @property
    def summary(self) -> str:
        """What was observed. It follows the subject, and has no address.

        A word of doubt comes before what is doubtful, because a message may cut the text anywhere.
        """
        names = _names(self.services)
        if self.cause:
            seen = f"{names} {'were' if self.services[1:] else 'was'} down {self.when}"
            if self.suggests_need:
                return f"undeclared single point of failure: {seen}, which the map does not predict."
            if self.is_from_experiment:
                return f"{seen}, but should survive its loss according to the map."
            return f"{seen}. Perhaps a fallback on the map does not work, {_LOOKS_THE_SAME}."
        who = "these alternatives" if self.are_alternatives else names
        if self.rule is InferenceRule.SHARED_ADDRESS:
            return f"{who} are at one address from every peer that probes them."
        seen = f"{who} were down together {self.when}, which the map does not explain."
        if self.rule is InferenceRule.FAIL_TOGETHER:
            seen = f"{who} failed together {self.when}."
        return " ".join(filter(None, (seen, *self._what_they_share(), self._guess())))

    def _what_they_share(self) -> Iterator[str]:
        is_one_host = len(self.on_one_host) == len(self.services)
        if shared := ["one host or address"] * is_one_host + list(self.shared):
            yield f"They share {_names(shared)}."
        if self.on_one_host and not is_one_host:
            yield f"{len(self.on_one_host)} of them share one host or address."

    def _guess(self) -> str:
        if not self.guess:
            return ""
        who = "the others depend" if self.dependents[1:] else f"{self.dependents[0]} depends"
        return f"Perhaps {who} on {self.guess}, {_LOOKS_THE_SAME}."

    @property
    def fix(self) -> str:
        """What to do about it. Only an experiment leads to `needs:`, which makes one alert cover another."""
        if self.rule is InferenceRule.SHARED_ADDRESS:
            step = (
                "move one of them" if self.are_alternatives else "let them need a component of `kind: host`"
            )
            return f"unless a redundant load balancer or CDN is behind the address, {step}"
        if self.suggests_need:
            whom = "them" if self.services[1:] else "it"
            return f"add `needs: {self.cause}` to {_names(self.services)}, or give {whom} a fallback"
        if self.cause and self.is_from_experiment:
            return "repair the fallback and prove it with an experiment, or correct `needs:`"
        if self.cause:
            return f"to decide, break only {self.cause} in an experiment"
        if self.guess:
            expected = f"{self.guess} is down, {self.dependents[0]} is up"
            return f"to decide, break only {self.guess} in an experiment with `expect: [{expected}]`"
        step = (
            "find what they share, and separate them" if self.are_alternatives else "look for a common cause"
        )
        return f"{step}; an experiment that breaks only one of them shows whether another depends on it"


def _names(names: Sequence[str]) -> str:
    return listed(names, NAMES_MAX) if names[NAMES_MAX:] else joined(names)


class Inferences(Struct, frozen=True):
    """A result. `not_checked` says why `history`, `addresses` or `general outages` are left out."""

    inferences: tuple[Inference, ...] = ()
    not_checked: dict[str, str] = {}

    def without_addresses(self) -> Inferences:
        """What a caller without a token may see. Addresses describe the network."""
        kept = (one for one in self.inferences if one.rule is not InferenceRule.SHARED_ADDRESS)
        return Inferences(
            tuple(replace(one, on_one_host=()) for one in kept),
            self.not_checked | {ADDRESSES: "they are compared only for a caller with a token"},
        )


def is_declared(graph: DependencyMap, name: str, cause: str) -> bool:
    """Whether the map already relates the two, so that `needs: cause` would add nothing or make a cycle."""
    return (
        any(cause in need.names for need in graph.parts[name].needs)
        or cause in graph.required_by(name)
        or cause in graph.users_of([name])
    )


def applicable(found: Iterable[Inference], graph: DependencyMap) -> tuple[Inference, ...]:
    """What remains of `found` for a map that was edited after the rules ran."""
    kept = []
    for one in found:
        if one.cause and one.cause not in graph.parts:
            continue
        names = [name for name in one.services if name in graph.parts]
        if one.suggests_need or one.guess in names:
            names = [name for name in names if name == one.guess or not is_declared(graph, name, one.suspect)]
        else:
            causes = {one.cause} if one.cause else set(names)
            names = [name for name in names if causes.isdisjoint(graph.required_by(name))]
        if left := one.about(set(names)):
            kept.append(left)
    return tuple(kept)
