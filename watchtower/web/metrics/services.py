"""The metrics that have series for each service, which make up nearly all of a large scrape.

Probe results have blackbox-exporter's names where it has one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from itertools import chain, compress
from typing import Final, Generic, TypeVar

from msgspec import Struct

from watchtower.core.history.uptime import Budget
from watchtower.core.model import (
    Level,
    Opinion,
    Result,
)
from watchtower.core.probing.redundancy import is_watched
from watchtower.core.settings import Service, Settings
from watchtower.core.view import HeldVerdict
from watchtower.web.api.services import NO_VERDICT
from watchtower.web.metrics.exposition import GaugeText, Values, labels

_PHASES: Final = ("resolve", "connect", "tls", "first_byte", "transfer", "login", "query", "run")
_HTTP_PHASES: Final = {
    "resolve": "resolve",
    "connect": "connect",
    "tls": "tls",
    "first_byte": "processing",
    "transfer": "transfer",
}
"""Our name of a phase and blackbox-exporter's."""
_SUCCESS: Final = {opinion: int(opinion in (Opinion.UP, Opinion.DEGRADED)) for opinion in Opinion}
_IS_LEVEL: Final = {level: [int(level is other) for other in Level] for level in Level}
_OPINIONS: Final = tuple(Opinion)
_Row = TypeVar("_Row")


class ServiceGauge(Struct, Generic[_Row], frozen=True):
    """A gauge for each service that it `applies` to.

    `read` gets those services and a row for each, None where there is none. It returns one value for each,
    or one for each of the `variants` of the last label.
    """

    name: str
    help: str
    read: Callable[[list[Service], list[_Row | None]], Values]
    labels: str = "service, instance"
    variants: tuple[str, ...] = ()
    applies: Callable[[Service], bool] = lambda _service: True
    note: str = ""

    kind = "gauge"

    def series(self, texts: Iterable[str]) -> list[str]:
        """The label text for each value of `read`, given that of each service."""
        last = self.labels.rpartition(" ")[2]
        ends = [f',{last}="{variant}"}}' for variant in self.variants] or ["}"]
        return [text[:-1] + end for text in texts for end in ends]


_Column = tuple[ServiceGauge[_Row], list[bool], list[Service], GaugeText]


class ServiceTable(Generic[_Row]):
    """Renders gauges that read the same rows. What follows from the settings is prepared once for each."""

    def __init__(self, gauges: list[ServiceGauge[_Row]]) -> None:
        self._gauges = gauges
        self._settings: Settings | None = None
        self._columns: list[_Column[_Row]] = []

    def render(self, settings: Settings, row_of: Callable[[str], _Row | None]) -> list[bytes]:
        """The text of each gauge."""
        if settings is not self._settings:
            self._settings, self._columns = settings, list(self._new_columns(settings))
        rows = list(map(row_of, settings.services)) if self._columns else []
        return [
            text.render(gauge.read(services, list(compress(rows, applies))))
            for gauge, applies, services, text in self._columns
        ]

    async def prepare(self, settings: Settings) -> None:
        """Do in a thread what the first `render` with these settings would do."""
        if settings is not self._settings:
            columns = await asyncio.to_thread(lambda: list(self._new_columns(settings)))
            self._settings, self._columns = settings, columns

    def _new_columns(self, settings: Settings) -> Iterator[_Column[_Row]]:
        short = cache(lambda name: labels(service=name))
        long = cache(lambda name: labels(service=name, instance=settings.services[name].target.instance()))
        for gauge in self._gauges:
            applies = [gauge.applies(service) for service in settings.services.values()]
            if services := list(compress(settings.services.values(), applies)):
                texts = map(
                    long if "instance" in gauge.labels else short, compress(settings.services, applies)
                )
                text = GaugeText(gauge.name, gauge.help, gauge.series(texts))
                yield gauge, applies, services, text


def _fact(name: str, _services: list[Service], results: list[Result | None]) -> Values:
    values = [one.facts.get(name) if one else None for one in results]
    # Statuses, serial numbers and times of expiry are whole numbers.
    return [None if value is None or isinstance(value, str) else int(value) for value in values]


def _lags_s(_services: list[Service], results: list[Result | None]) -> Values:
    values = (one.facts.get("lag") if one else None for one in results)
    return [None if isinstance(value, str) else value for value in values]


def _is_automatic(_services: list[Service], results: list[Result | None]) -> Values:
    values = (one.facts.get("failover") if one else None for one in results)
    return [int(value == "automatic") if value else None for value in values]


def _reads_redundancy(service: Service) -> bool:
    return service.kind in ("rds", "elasticache", "nat") or is_watched((*service.expect, *service.warn))


def _phases_s(phases: Iterable[str], _services: list[Service], results: list[Result | None]) -> Values:
    rows = [one.phases_ms if one else {} for one in results]
    return [row[phase] / 1000 if phase in row else None for row in rows for phase in phases]


def _lookups_s(services: list[Service], results: list[Result | None]) -> Values:
    times_ms = [
        None if one is None else one.duration_ms if service.kind == "dns" else one.phases_ms.get("resolve")
        for service, one in zip(services, results, strict=True)
    ]
    return [None if took_ms is None else took_ms / 1000 for took_ms in times_ms]


def _votes(_services: list[Service], held: list[HeldVerdict | None]) -> Values:
    values: list[int | None] = []
    last, counts = None, list[int | None]([None] * len(_OPINIONS))
    for one in held:
        if one is not last:  # healthy services share one Verdict
            last, counts = one, [one.verdict.counts.get(opinion, 0) if one else None for opinion in _OPINIONS]
        values += counts
    return values


PROBES: Final[list[ServiceGauge[Result]]] = [
    ServiceGauge(
        "probe_success",
        "1 when this peer's latest probe found the service up or degraded.",
        lambda _, results: [_SUCCESS[one.opinion] if one else None for one in results],
    ),
    ServiceGauge(
        "probe_duration_seconds",
        "How long this peer's latest probe took.",
        lambda _, results: [one.duration_ms / 1000 if one else None for one in results],
    ),
    ServiceGauge(
        "probe_http_status_code",
        "Status of the last HTTP response.",
        partial(_fact, "status"),
        applies=lambda service: service.kind == "http",
    ),
    ServiceGauge(
        "probe_http_duration_seconds",
        "How long each phase of the last HTTP request took.",
        partial(_phases_s, tuple(_HTTP_PHASES)),
        labels="service, instance, phase",
        variants=tuple(_HTTP_PHASES.values()),
        applies=lambda service: service.kind == "http",
    ),
    ServiceGauge(
        "watchtower_probe_phase_seconds",
        "How long each phase of this peer's latest probe took, for every kind except http.",
        partial(_phases_s, _PHASES),
        labels="service, instance, phase",
        variants=_PHASES,
        applies=lambda service: service.kind not in ("http", "peer"),
    ),
    ServiceGauge(
        "probe_ssl_earliest_cert_expiry",
        "When the certificate expires, in Unix seconds.",
        partial(_fact, "cert.expires_at"),
        note="In a chain, this is the certificate that expires first.",
    ),
    ServiceGauge(
        "probe_dns_serial",
        "The newest serial number of the zone.",
        partial(_fact, "serial"),
        applies=lambda service: service.kind == "dns_zone",
    ),
    ServiceGauge(
        "watchtower_dns_signature_expiry_timestamp_seconds",
        "When the first checked DNSSEC signature of the zone expires, in Unix seconds.",
        partial(_fact, "signatures.expires_at"),
        applies=lambda service: service.kind == "dns_zone",
    ),
    ServiceGauge(
        "watchtower_domain_expiry_timestamp_seconds",
        "When the registration of the domain expires, in Unix seconds.",
        partial(_fact, "domain.expires_at"),
        applies=lambda service: service.kind == "domain",
    ),
    ServiceGauge(
        "probe_dns_lookup_time_seconds",
        "How long the lookup of the name took.",
        _lookups_s,
        note="For a DNS service, the whole query.",
    ),
    ServiceGauge(
        "watchtower_replicas",
        "Working replicas besides the primary, in this peer's latest probe.",
        partial(_fact, "replicas"),
        applies=_reads_redundancy,
    ),
    ServiceGauge(
        "watchtower_replication_lag_seconds",
        "How far the slowest connected replica is behind.",
        _lags_s,
        applies=_reads_redundancy,
    ),
    ServiceGauge(
        "watchtower_failover_automatic",
        "1 if a replica would take over by itself.",
        _is_automatic,
        applies=_reads_redundancy,
    ),
]

VERDICTS: Final[list[ServiceGauge[HeldVerdict]]] = [
    ServiceGauge(
        "watchtower_service_verdict",
        "1 for the service's current status, 0 for every other. Without a majority it is unknown.",
        lambda _, held: list(chain.from_iterable([_IS_LEVEL[(one or NO_VERDICT).level] for one in held])),
        labels="service, verdict",
        variants=tuple(Level),
    ),
    ServiceGauge(
        "watchtower_service_votes",
        "Number of eligible peers that cast each vote on the service.",
        _votes,
        labels="service, opinion",
        variants=_OPINIONS,
    ),
]


def _has_slo(service: Service) -> bool:
    return service.slo is not None


OBJECTIVES: Final[list[ServiceGauge[Budget]]] = [
    ServiceGauge(
        "watchtower_slo_target_ratio",
        "The uptime that the service's `slo` requires.",
        lambda services, _: [one.slo.target if one.slo else None for one in services],
        labels="service",
        applies=_has_slo,
    ),
    ServiceGauge(
        "watchtower_slo_uptime_ratio",
        "The uptime in the window of the objective; absent while there is too little data.",
        lambda _, budgets: [one.period.ratio if one else None for one in budgets],
        labels="service",
        applies=_has_slo,
    ),
    ServiceGauge(
        "watchtower_slo_budget_left_ratio",
        "The share of the allowed downtime that is left; negative when it is overspent.",
        lambda _, budgets: [one.left_ratio if one else None for one in budgets],
        labels="service",
        applies=_has_slo,
    ),
]
