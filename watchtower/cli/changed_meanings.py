"""What a file means in this release that it did not mean in the previous one, as far as the file shows.

Each entry is a step under *Upgrading* in the changelog. A file that says what it wants has none.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from msgspec import Struct

from watchtower.core.formatting import HIDDEN
from watchtower.core.model import Level
from watchtower.core.rules import matching
from watchtower.core.schema.chaos import BuiltIn
from watchtower.core.schema.routes import Inhibition
from watchtower.core.settings import Service, Settings
from watchtower.outbound.proxies import is_loopback

RELEASE: Final = "0.21.0"


class ChangedMeaning(Struct, frozen=True):
    """A step of the changelog, what to write, and the `keys` of the file that it concerns."""

    step: str
    text: str
    keys: list[str]


def changed_meanings(settings: Settings) -> list[ChangedMeaning]:
    """The steps that concern `settings`."""
    return [one for one in _steps(settings) if one.keys]


def _steps(settings: Settings) -> Iterator[ChangedMeaning]:
    http = settings.http

    def services(is_affected: Callable[[Service], object]) -> list[str]:
        every = (*settings.watched, *settings.paused_services.values())
        return [f"services.{one.name}" for one in every if is_affected(one)]

    # The step adds this token, and so does `init`.
    has_scraper = any((one.name, one.scope) == ("prometheus", "read") for one in http.tokens)
    yield ChangedMeaning(
        "Reading",
        "Pages, metrics and the API need a token. Add `prometheus: {scope: read, token: ...}` under "
        "`http.tokens`, and likewise for dashboards and scripts. Or write `http.anonymous_read: true`.",
        ["http.anonymous_read"] if http.anonymous_read is None and not has_scraper else [],
    )
    yield ChangedMeaning(
        "Loopback",
        "Peers whose addresses are all on loopback listen only there. If other machines need them, write "
        "`http.listen: 0.0.0.0:8080`.",
        ["http.listen"] if not http.has_listen and is_loopback(http.listen_host) else [],
    )
    yield ChangedMeaning(
        "Paths",
        "A variable, or what looks like a token, is `***` in the path of `instance`. Select by `service` in "
        "queries and dashboards.",
        services(lambda one: HIDDEN in one.target.instance()),
    )
    yield ChangedMeaning(
        "Experiments",
        "`chaos run` asks for confirmation. Write `environment: staging` if that is where it runs.",
        [
            f"chaos.{name}"
            for name, one in settings.chaos.items()
            if not (one.environment or isinstance(one.action, BuiltIn))
        ],
    )
    yield ChangedMeaning(
        "Inhibitions",
        "A service that lacks a label of `equal` is left out. Add the label if it should take part.",
        [
            f"inhibitions[{index}]"
            for index, rule in enumerate(settings.inhibitions)
            if rule.probes and services(partial(_lacks_equal_label, rule, settings))
        ],
    )


def _lacks_equal_label(rule: Inhibition, settings: Settings, service: Service) -> bool:
    facts = matching.facts(service.name, Level.DOWN, service.severity, settings)
    is_matched = matching.fits(rule.source, facts) or matching.fits(rule.target, facts)
    return is_matched and not all(matching.value_of(label, facts) for label in rule.equal)
