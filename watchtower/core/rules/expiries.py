"""Which services get a warning before their certificate expires, and the list of all that can expire."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, Literal

from msgspec import Struct

from watchtower.core.model import Result, State
from watchtower.core.records.certificates import Validity
from watchtower.core.settings import Service, Settings
from watchtower.core.targets import HeartbeatTarget

DOMAIN_WARN_AHEAD_S: Final = 30 * 86_400.0


class Sighting(Struct, frozen=True, array_like=True, gc=False):
    """A certificate that a service uses."""

    service: str
    validity: Validity
    is_verified: bool


class Registration(Struct, frozen=True, array_like=True, gc=False):
    """The domain of a service. `expires_wall` is 0 if its registry has named no date."""

    service: str
    expires_wall: float


class Sightings(Struct, frozen=True):
    """What one peer's probes have seen."""

    certificates: tuple[Sighting, ...] = ()
    domains: tuple[Registration, ...] = ()


class Expiry(Struct, frozen=True, kw_only=True):
    """A certificate or a domain. `watched` are those of its `services` that get the certificate's warning."""

    kind: Literal["certificate", "domain"]
    name: str
    expires_wall: float
    services: tuple[str, ...]
    validity: Validity | None = None
    watched: tuple[str, ...] = ()


class Expiries(Struct, frozen=True, kw_only=True):
    """All that can expire, the soonest first. `missing` are the peers whose probes could not be included.

    `unseen` are the services with TLS at which no peer has seen a certificate.
    """

    rows: tuple[Expiry, ...] = ()
    unseen: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()


def is_watched(service: Service) -> bool:
    """False if the file turns the warning off, or has a condition that takes its place."""
    clauses = (clause for condition in service.expect + service.warn for clause in condition.clauses)
    is_wanted = service.certificate_warning and not isinstance(service.target, HeartbeatTarget)
    return is_wanted and all(clause.field != "cert.expires" for clause in clauses)


def has_tls(service: Service) -> bool:
    """True if the file says that its probes see a certificate."""
    return service.kind == "tls" or service.target.uses_tls()


def registrations(results: Mapping[str, Result], settings: Settings) -> Iterator[Registration]:
    """The domains in the latest results."""
    for name, result in results.items():
        expires_wall = result.facts.get("domain.expires_at")
        if name in settings.services and isinstance(expires_wall, float | int):
            yield Registration(name, expires_wall)


def merged(seen: Mapping[str, Sightings], state: State, settings: Settings) -> Expiries:
    """The list according to these peers and the ledger, which knows what an absent peer has warned of."""
    warned = (
        Sighting(name, one.validity, is_verified=True)
        for one in (state.certificates or {}).values()
        for name in one.services
    )
    sightings = [*warned, *(one for some in seen.values() for one in some.certificates)]
    certificates = list(_certificates(sightings, settings))
    domains = _domains((one for some in seen.values() for one in some.domains), settings)
    rows = sorted((*certificates, *domains), key=lambda one: (one.expires_wall or math.inf, one.name))
    with_certificate = {name for one in certificates for name in one.services}
    with_tls = (one.name for one in settings.watched if has_tls(one))
    return Expiries(
        rows=tuple(rows),
        unseen=tuple(name for name in with_tls if name not in with_certificate),
        missing=tuple(name for name in settings.cluster.voter_names if name not in seen),
    )


def _certificates(sightings: Iterable[Sighting], settings: Settings) -> Iterator[Expiry]:
    by_fingerprint: dict[str, list[Sighting]] = {}
    for sighting in sightings:
        if sighting.service in settings.services:
            by_fingerprint.setdefault(sighting.validity.fingerprint, []).append(sighting)
    for some in by_fingerprint.values():
        validity = some[0].validity
        verified = sorted({one.service for one in some if one.is_verified})
        yield Expiry(
            kind="certificate",
            name=validity.name,
            expires_wall=validity.expires_wall,
            services=tuple(sorted({one.service for one in some})),
            validity=validity,
            watched=tuple(name for name in verified if is_watched(settings.services[name])),
        )


def _domains(known: Iterable[Registration], settings: Settings) -> Iterator[Expiry]:
    """The latest date of each domain counts, because the peers ask its registry at different times."""
    latest: dict[str, float] = {}
    for one in known:
        latest[one.service] = max(one.expires_wall, latest.get(one.service, 0.0))
    by_domain: dict[str, list[str]] = {}
    for service in settings.services.values():
        if service.kind == "domain":
            by_domain.setdefault(service.target.instance(), []).append(service.name)
    for domain, services in by_domain.items():
        expires_wall = max(latest.get(name, 0.0) for name in services)
        yield Expiry(kind="domain", name=domain, expires_wall=expires_wall, services=tuple(sorted(services)))
