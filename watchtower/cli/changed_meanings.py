"""What a file means in this release that it did not mean in the previous one, as far as the file shows.

Each entry is a step under *Upgrading* in the changelog. What a new text is refused for needs none.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.alerting import routing
from watchtower.core.formatting import HIDDEN
from watchtower.core.model import Level
from watchtower.core.probing.conditions import Clause, is_negative
from watchtower.core.records.certificates import CERTIFICATE_PREFIX
from watchtower.core.rules import expiries, matching
from watchtower.core.rules.reachability import must_be_unreachable
from watchtower.core.rules.response_status import is_left_to_conditions
from watchtower.core.schema.chaos import BuiltIn
from watchtower.core.schema.routes import Inhibition
from watchtower.core.settings import Flap, Service, Settings
from watchtower.outbound.proxies import is_loopback
from watchtower.probes.kinds.mail import MailTarget
from watchtower.probes.kinds.mqtt import ANY_MESSAGE, MqttTarget, accepts_retained

RELEASE: Final = "0.21.0"
_STATUS_FIELDS: Final = {
    "http": "status",
    "route53": "status",
    "ws": "status",
    "grpc": "grpc.status",
    "dns": "dns.rcode",
}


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
        "Peers whose addresses are all on loopback listen only there, at that address's port. If other "
        "machines need them, or a proxy has that port, write `http.listen: 0.0.0.0:8080`.",
        ["http.listen"] if not http.has_listen and is_loopback(http.listen_host) else [],
    )
    yield ChangedMeaning(
        "Paths",
        "A variable, or what looks like a token, is `***` in the path of `instance`. Select by `service` in "
        "queries and dashboards.",
        services(lambda one: HIDDEN in one.target.instance()),
    )
    yield ChangedMeaning(
        "Status",
        "An error status is down unless a condition names the status. If one is intended, add it, as in "
        "`status == 401`.",
        services(_accepted_errors),
    )
    yield ChangedMeaning(
        "MQTT",
        f"A retained message is not enough. If it should be, add `{ANY_MESSAGE}` to `expect`.",
        services(_took_retained),
    )
    yield ChangedMeaning(
        "Mail certificates",
        "One that the server offers by STARTTLS gets a warning before it expires. To ignore it, write "
        "`starttls: false`.",
        services(_ignored_starttls),
    )
    flap = settings.alerting.flap
    yield ChangedMeaning(
        "Flapping",
        "Its numbers have no effect, apart from `high: 100%`, which turns the rule off. Delete the key.",
        ["alerting.flap"] if flap.is_on and flap != Flap() else [],
    )
    has_pager = any(one.traits.wakes_on_call for one in settings.channels.values())
    yield ChangedMeaning(
        "Pagers",
        "The warning of an expiring certificate goes to the pager, because no other channel gets it. Route "
        "warnings to another channel, or write `certificate_warning: false`.",
        services(partial(_pages_for_certificate, settings)) if has_pager else [],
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


def _accepted_errors(service: Service) -> bool:
    """Whether `expect`, of the service or of a step, could hold with an error status that nothing names."""
    if service.kind not in _STATUS_FIELDS:
        return False
    steps = (replace(service, expect=step.expect, warn=()) for step in getattr(service.target, "before", ()))
    return any(
        one.expect
        and not is_left_to_conditions(one, {_STATUS_FIELDS[one.kind]: None})
        and not must_be_unreachable(one)
        and not any(all(_needs_success(clause, one.kind) for clause in line.clauses) for line in one.expect)
        for one in (service, *steps)
    )


def _needs_success(clause: Clause, kind: str) -> bool:
    if kind == "ws":
        return clause.field.startswith(("message", "json"))
    return clause.field in ("answers", "ttl") and not is_negative(clause)


def _took_retained(service: Service) -> bool:
    target = service.target
    if not isinstance(target, MqttTarget) or target.publish or not target.topic:
        return False
    return not accepts_retained(target.topic, (*service.expect, *service.warn))


def _ignored_starttls(service: Service) -> bool:
    target = service.target
    is_plain = isinstance(target, MailTarget) and target.starttls is None and not target.uses_tls()
    return is_plain and expiries.is_watched(service)


def _pages_for_certificate(settings: Settings, service: Service) -> bool:
    is_verified = expiries.has_tls(service) and getattr(service.target, "verify", False)
    if not (is_verified and expiries.is_watched(service)):
        return False
    if any(matching.certificate_patterns(route.match) for route in settings.routes):
        return False
    calls = routing.of_certificate(f"{CERTIFICATE_PREFIX}*/*", (service.name,), settings, time.time()).calls
    return any(settings.traits(call.channel).wakes_on_call for call in calls)


def _lacks_equal_label(rule: Inhibition, settings: Settings, service: Service) -> bool:
    facts = matching.facts(service.name, Level.DOWN, service.severity, settings)
    is_matched = matching.fits(rule.source, facts) or matching.fits(rule.target, facts)
    return is_matched and not all(matching.value_of(label, facts) for label in rule.equal)
