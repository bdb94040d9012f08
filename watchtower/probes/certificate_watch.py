"""Which certificates this peer sees at its services, and its reports on those that expire soon. Pure.

The invariant: a certificate counts as used by a service until probes have shown that it is not. A failed
probe, a restart or a dead peer shows nothing. Like votes, a report is the difference to the applied state, so
a lost one is derived again.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import islice
from typing import Final

from msgspec import Struct

from watchtower.core.commands import ReportCertificates
from watchtower.core.model import Instant, Opinion, Result, State
from watchtower.core.records.certificates import (
    CERTIFICATES_MAX,
    CertificateChange,
    ExpiringCertificate,
    Validity,
)
from watchtower.core.rules import placement
from watchtower.core.rules.expiries import Sighting, is_watched
from watchtower.core.settings import Service, Settings
from watchtower.core.versions import CERTIFICATES_SINCE

MISSES: Final = 3
MISSES_WITHIN_S: Final = 300.0
"""A certificate is gone after so many probes without it, or after fewer if they take this long."""
INTERMITTENT_MISSES: Final = 60
INTERMITTENT_WITHIN_S: Final = 86_400.0
"""The same for one that has come and gone. One machine of ten is missed 60 times with a chance of 0.2 %."""
ABSENT_S: Final = 3_600.0
"""After this long, another peer may withdraw what only an absent peer has seen."""
PER_SERVICE_MAX: Final = 64
COMPARE_EVERY_S: Final = 30.0
COMPARE_GAP_S: Final = 1.0
CHANGES_MAX: Final = 20
SIGHTINGS_MAX: Final = 200
"""With these two limits a report fits into an entry, whatever the names are."""


class _Seen(Struct, gc=False):
    """A certificate at one service. `server` is None while it is known only from the ledger.

    `misses` counts the probes since it was last seen that would have shown it.
    """

    validity: Validity
    server: str | None = None
    is_verified: bool = False
    is_intermittent: bool = False
    misses: int = 0
    replaced_until_wall: float = 0.0


class _Difference(Struct, frozen=True):
    """One sighting to add, or with `former` that of a peer to withdraw."""

    seen: _Seen
    service: str
    former: str = ""


class CertificateWatch:
    """The certificates of the services that this peer probes."""

    def __init__(self) -> None:
        self._seen: dict[str, dict[str, _Seen]] = {}
        self._steady: dict[str, Result] = {}
        """The latest result of each service at which the same result would change nothing."""
        self._compared: tuple[object, ...] = ()
        self._compared_boot = -math.inf
        self._has_news = False
        self._is_behind = False

    def take(self, result: Result) -> None:
        """Record which certificates a probe has seen, and which it has missed."""
        name = result.service
        if not result.certificates and name not in self._seen:
            return
        last = self._steady.get(name)
        if last and (last.certificates, last.is_verified) == (result.certificates, result.is_verified):
            return
        known = self._seen.setdefault(name, {})
        shown = _note_shown(known, result)
        for fingerprint, seen in list(known.items()):
            if fingerprint not in shown:
                _note_miss(seen, result)
            if seen.misses > 2 * INTERMITTENT_MISSES or len(known) > PER_SERVICE_MAX:
                del known[fingerprint]
            self._has_news |= result.at_wall >= seen.validity.warns_wall
        if known.keys() == shown and result.opinion is not Opinion.DOWN:
            self._steady[name] = result
        else:
            self._steady.pop(name, None)

    def sightings(self, settings: Settings) -> Iterator[Sighting]:
        """The certificates that this peer's services use, also those that are not verified."""
        for name, known in self._seen.items():
            if (service := settings.services.get(name)) is None:
                continue
            for seen in known.values():
                # One that was renewed in good time has no warning whose end would have to wait.
                is_current = not seen.misses or (seen.is_intermittent and not _is_gone(seen, service))
                if seen.server is not None and is_current:
                    yield Sighting(name, seen.validity, seen.is_verified)

    def report(self, state: State, settings: Settings, now: Instant) -> ReportCertificates | None:
        """The difference between what this peer sees and the ledger, if there is one and it is due."""
        if state.gate < CERTIFICATES_SINCE or state.config.hash != settings.reported_hash(state.gate):
            return None
        inputs = state.certificates, settings
        has_changed = any(old is not new for old, new in zip(self._compared, inputs, strict=False))
        wait_s = COMPARE_GAP_S if self._has_news or has_changed else COMPARE_EVERY_S
        if now.boot - self._compared_boot < wait_s and not (self._is_behind and has_changed):
            return None
        self._compared, self._compared_boot = inputs, now.boot
        self._forget_others(state, settings)
        differences = list(islice(self._differences(state, settings, now.wall), SIGHTINGS_MAX))
        changes = _changes(differences)
        self._has_news = bool(changes)
        self._is_behind = len(differences) == SIGHTINGS_MAX or len(changes) > CHANGES_MAX
        return ReportCertificates(changes=changes[:CHANGES_MAX], at_wall=now.wall) if changes else None

    def _forget_others(self, state: State, settings: Settings) -> None:
        """Forget the services that this peer probes no more. What it knows of them would grow old."""
        for name in list(self._seen):
            service = settings.services.get(name)
            if service is None or not _probes(settings.me, service, state):
                del self._seen[name]
                self._steady.pop(name, None)

    def _differences(self, state: State, settings: Settings, now_wall: float) -> Iterator[_Difference]:
        listed = state.certificates or {}
        for certificate in listed.values():
            for name, peers in certificate.seen_by.items():
                seen = self._track(name, certificate, state, settings) if peers else None
                for peer in _outdated(peers, seen, name, state, settings, now_wall=now_wall):
                    yield _Difference(seen or _Seen(certificate.validity), name, peer)
        room = CERTIFICATES_MAX - sum(
            one.is_in_use or state.service(subject).open for subject, one in listed.items()
        )
        for name, known in self._seen.items():
            for seen in known.values():
                if now_wall < seen.validity.warns_wall or not _is_used(seen, settings.services[name]):
                    continue
                entry = listed.get(seen.validity.subject)
                is_listed = entry is not None and settings.me in entry.seen_by.get(name, ())
                is_news = entry is not None and seen.is_intermittent and not entry.is_intermittent
                room -= entry is None
                if (is_news or not is_listed) and (entry is not None or room >= 0):
                    yield _Difference(seen, name)

    def _track(
        self, name: str, certificate: ExpiringCertificate, state: State, settings: Settings
    ) -> _Seen | None:
        """What this peer knows of a listed certificate at a service; None if it does not probe that."""
        service, validity = settings.services.get(name), certificate.validity
        if service is None or not _probes(settings.me, service, state):
            return None
        known = self._seen.setdefault(name, {})
        if validity.fingerprint not in known:
            known[validity.fingerprint] = _Seen(validity)
            self._steady.pop(name, None)
        seen = known[validity.fingerprint]
        seen.is_intermittent |= certificate.is_intermittent
        return seen


def _probes(peer: str, service: Service, state: State) -> bool:
    return peer in placement.voters(state, service)


def _note_shown(known: dict[str, _Seen], result: Result) -> set[str]:
    """Record the certificates of a result, and return their fingerprints."""
    shown = {one.fingerprint for chain in result.certificates.values() for one in chain}
    for server, chain in result.certificates.items():
        missing = [one for one in known.values() if one.server == server]
        missing = [one for one in missing if one.validity.fingerprint not in shown]
        for validity in chain:
            seen = known.setdefault(validity.fingerprint, _Seen(validity))
            is_back = seen.server is not None and seen.misses > 0
            follows_newer = any(one.validity.expires_wall > validity.expires_wall for one in missing)
            is_new = seen.server is None
            seen.is_intermittent |= is_back or (is_new and follows_newer)
            seen.server, seen.misses, seen.replaced_until_wall = server, 0, 0.0
            # An expired certificate is rejected, and still is the one that was warned of.
            if result.is_verified or result.opinion is not Opinion.DOWN:
                seen.is_verified = result.is_verified
    return shown


def _note_miss(seen: _Seen, result: Result) -> None:
    """Count a probe without the certificate, unless it may have failed before it got that far."""
    chains = list(result.certificates.values())
    if seen.server is not None and result.opinion is not Opinion.UP:
        chains = [result.certificates[seen.server]] if seen.server in result.certificates else []
    if not chains and result.opinion is not Opinion.UP:
        return
    if (
        result.opinion is Opinion.DOWN
        and not result.is_verified
        and seen.validity.warns_wall <= result.at_wall
    ):
        return  # one that clients reject is no renewal
    seen.misses += 1
    successors = result.certificates.get(seen.server or "") or [one for chain in chains for one in chain]
    seen.replaced_until_wall = min((one.expires_wall for one in successors), default=0.0)


def _is_gone(seen: _Seen, service: Service) -> bool:
    most, within_s = (
        (INTERMITTENT_MISSES, INTERMITTENT_WITHIN_S) if seen.is_intermittent else (MISSES, MISSES_WITHIN_S)
    )
    return seen.misses >= min(most, math.ceil(within_s / service.interval_s))


def _is_used(seen: _Seen, service: Service) -> bool:
    """True if this peer's own latest probe has seen it, and the service gets warnings."""
    return seen.is_verified and not seen.misses and is_watched(service)


def _outdated(
    peers: tuple[str, ...],
    seen: _Seen | None,
    name: str,
    state: State,
    settings: Settings,
    *,
    now_wall: float,
) -> list[str]:
    """Those of the `peers` that are listed for a service, and no longer count as seeing the certificate."""
    service = settings.services.get(name)
    if service is None or not is_watched(service):
        return list(peers)
    is_unverified = seen is not None and seen.server is not None and not seen.is_verified
    if seen is None or not (
        _is_gone(seen, service) or (is_unverified and now_wall < seen.validity.expires_wall)
    ):
        return []
    # An absent peer may have been served by another machine, unless this peer has seen the same as it.
    saw_the_same = settings.me in peers or seen.server is not None

    def is_outdated(peer: str) -> bool:
        if peer == settings.me or not _probes(peer, service, state):
            return True
        row = state.row(peer)
        return not row.boot_id and (saw_the_same or now_wall - row.reported_wall > ABSENT_S)

    return list(filter(is_outdated, peers))


def _changes(differences: list[_Difference]) -> tuple[CertificateChange, ...]:
    by_certificate: dict[str, list[_Difference]] = {}
    for difference in differences:
        by_certificate.setdefault(difference.seen.validity.fingerprint, []).append(difference)
    return tuple(
        CertificateChange(
            validity=some[0].seen.validity,
            added=tuple(one.service for one in some if not one.former),
            withdrawn=tuple((one.service, one.former) for one in some if one.former),
            is_intermittent=any(one.seen.is_intermittent for one in some if not one.former),
            replaced_until_wall=max(one.seen.replaced_until_wall for one in some),
        )
        for some in by_certificate.values()
    )
