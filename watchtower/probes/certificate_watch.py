"""Which certificates this peer sees at its services, and its reports on those that expire soon. Pure.

The invariant: a certificate counts as used by a service until probes have shown that it is not. A failed
probe, a restart or a dead peer shows nothing. Like votes, a report is the difference to the applied state, so
a lost one is derived again. Services are compared when they change, and all of them now and then.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Final

from msgspec import Struct

from watchtower.core.changes import changed
from watchtower.core.commands import ReportCertificates
from watchtower.core.model import Instant, Opinion, Result, ResultKind, State
from watchtower.core.records.certificates import (
    CERTIFICATES_MAX,
    CertificateChange,
    ExpiringCertificate,
    Validity,
)
from watchtower.core.rules import placement
from watchtower.core.rules.expiries import Sighting, is_watched
from watchtower.core.settings import Service, Settings
from watchtower.core.status import Recheck
from watchtower.core.targets import Target

MISSES: Final = 5
RECHECK_S: Final = 5.0
"""A certificate is gone after so many probes without it, which are at most this far apart."""
INTERMITTENT_MISSES: Final = 60
INTERMITTENT_RECHECK_S: Final = 30.0
"""The same for one that has come and gone. One machine of ten is missed 60 times with a chance of 0.2 %."""
UNANSWERED_S: Final = 600.0
"""A peer that is dead, or has had no answer from a service, for this long is not waited for."""
ABSENT_S: Final = 3_600.0
"""After this long, what only such a peer has seen is withdrawn by the others."""
LATE_S: Final = 60.0
"""What a probe has shown is reported until the next is overdue by this much."""
PER_SERVICE_MAX: Final = 64
ALL_EVERY_S: Final = 30.0
REPORT_GAP_S: Final = 1.0
COMPARED_MAX: Final = 500
CHANGES_MAX: Final = 20
SIGHTINGS_MAX: Final = 200
"""With these two limits a report fits into an entry, whatever the names are."""
_ANSWERED: Final = (ResultKind.OK, ResultKind.CONDITION, ResultKind.STATUS)


class _Seen(Struct, gc=False):
    """A certificate at one service. `server` and `is_verified` are None until a probe has shown them.

    `misses` counts the probes since it was last seen that would have shown it.
    """

    validity: Validity
    server: str | None = None
    is_verified: bool | None = None
    is_intermittent: bool = False
    misses: int = 0
    replaced_until_wall: float = 0.0

    @property
    def is_gone(self) -> bool:
        return self.misses >= (INTERMITTENT_MISSES if self.is_intermittent else MISSES)


class _Probed(Struct, gc=False):
    """What the probes of one service have seen, by fingerprint. A result like `steady` changes nothing."""

    target: Target
    seen: dict[str, _Seen] = {}
    steady: Result | None = None
    shown_wall: float = 0.0
    """When a probe has last shown any certificate."""
    unanswered_since_wall: dict[str, float] = {}
    """By peer, when its vote was first found to be without an answer. Not every vote has a time."""


class _Difference(Struct, frozen=True):
    """One sighting to add, or with `former` that of a peer to withdraw."""

    seen: _Seen
    service: str
    former: str = ""


class CertificateWatch:
    """The certificates of the services that this peer probes."""

    def __init__(self) -> None:
        self._probed: dict[str, _Probed] = {}
        self._ledger: Mapping[str, ExpiringCertificate] = {}
        self._listed: dict[str, set[str]] = {}
        """By service, the subjects that `_ledger` lists it for."""
        self._changed: dict[str, None] = {}
        self._rest: dict[str, None] = {}
        """The services to compare with the ledger, in this order."""
        self._settings: Settings | None = None
        self._all_boot = self._due_boot = -math.inf

    def take(self, result: Result, service: Service) -> Recheck | None:
        """Record what a probe has seen and missed. A renewal calls for more probes, whatever the interval."""
        probed = self._probed.get(result.service)
        if probed is None:
            if not result.certificates:
                return None
            probed = self._probed[result.service] = _Probed(service.target)
        if result.certificates:
            probed.shown_wall = result.at_wall
        last = probed.steady
        if last and last.certificates == result.certificates and last.is_verified is result.is_verified:
            return None
        shown = _note_shown(probed, result, service)
        missed = [seen for fingerprint, seen in probed.seen.items() if fingerprint not in shown]
        counted = [seen for seen in missed if _note_miss(seen, result, service)]
        if any(seen.validity.warns_wall <= result.at_wall for seen in probed.seen.values()):
            self._changed[result.service] = None
        for seen in missed:
            if seen.misses > 2 * INTERMITTENT_MISSES or len(probed.seen) > PER_SERVICE_MAX:
                del probed.seen[seen.validity.fingerprint]
        probed.steady = None if missed or result.opinion is Opinion.DOWN else result
        return _recheck(counted, result, service)

    def sightings(self, settings: Settings) -> Iterator[Sighting]:
        """The certificates that this peer's services use, also those that are not verified."""
        for name, probed in self._probed.items():
            for seen in probed.seen.values() if name in settings.services else ():
                is_current = not seen.misses or (seen.is_intermittent and not seen.is_gone)
                if seen.server is not None and is_current:
                    yield Sighting(name, seen.validity, bool(seen.is_verified))

    def report(self, state: State, settings: Settings, now: Instant) -> ReportCertificates | None:
        """The difference between what this peer sees and the ledger, if there is one and it is due."""
        if now.boot < self._due_boot:
            return None
        if state.config.hash != settings.config_hash:
            return None
        self._follow(state, settings, now)
        differences: list[_Difference] = []
        fingerprints: set[str] = set()
        for name in list(islice(chain(self._changed, self._rest), COMPARED_MAX)):
            self._changed.pop(name, None)
            self._rest.pop(name, None)
            found = list(self._compare(name, state, settings, now.wall))
            differences += found
            fingerprints.update(one.seen.validity.fingerprint for one in found)
            if len(differences) >= SIGHTINGS_MAX or len(fingerprints) >= CHANGES_MAX:
                break
        is_behind = bool(self._changed or self._rest)
        self._due_boot = now.boot + (0.0 if is_behind else REPORT_GAP_S)
        self._changed |= {one.service: None for one in differences}  # the report may get lost
        changes = _changes(differences[:SIGHTINGS_MAX])[:CHANGES_MAX]
        return ReportCertificates(changes=changes, at_wall=now.wall) if changes else None

    def _follow(self, state: State, settings: Settings, now: Instant) -> None:
        """Queue the services that the ledger, the settings or the time may have changed."""
        before, self._ledger = self._ledger, state.certificates or {}
        for subject in changed(before, self._ledger):
            old, new = (one[subject].seen_by if subject in one else {} for one in (before, self._ledger))
            for name in changed(old, new):
                self._list(name, subject, is_listed=bool(new.get(name)))
                self._changed[name] = None
        if settings is not self._settings:
            self._settings, self._rest = settings, dict.fromkeys((*self._listed, *self._probed))
        elif now.boot - self._all_boot >= ALL_EVERY_S and not self._rest:
            self._all_boot = now.boot
            seen = ((name, one) for name, probed in self._probed.items() for one in probed.seen.values())
            due = (name for name, one in seen if one.validity.warns_wall <= now.wall)
            self._rest = dict.fromkeys((*self._listed, *due))

    def _list(self, name: str, subject: str, *, is_listed: bool) -> None:
        others = self._listed.pop(name, set()) - {subject}
        if is_listed or others:
            self._listed[name] = others | {subject} if is_listed else others

    def _compare(self, name: str, state: State, settings: Settings, now_wall: float) -> Iterator[_Difference]:
        """What the ledger has wrong about one service, or about a former name of one."""
        service = settings.service_called(name)
        if service is None or service.name not in settings.services or not is_watched(service):
            for subject in sorted(self._listed.get(name, ())):
                certificate = self._ledger[subject]
                yield from (
                    _Difference(_Seen(certificate.validity), name, one) for one in certificate.seen_by[name]
                )
            if name not in settings.services:
                self._probed.pop(name, None)
            return
        if not _probes(settings.me, service, state):
            self._probed.pop(name, None)  # it would grow old
            return
        probed = self._probed.get(service.name) or _Probed(service.target)
        for subject in sorted(self._listed.get(name, ())):
            self._probed[service.name] = probed
            yield from _withdrawals(
                name, self._ledger[subject], probed, service, state=state, me=settings.me, now_wall=now_wall
            )
        is_recent = now_wall - probed.shown_wall <= service.interval_s + LATE_S
        silent_s = _silent_s(settings.me, probed, service, state, now_wall)
        if name == service.name and is_recent and silent_s < UNANSWERED_S:  # or the others would withdraw it
            yield from _additions(probed, service, state, settings.me, now_wall)


# What a probe shows


def _note_shown(probed: _Probed, result: Result, service: Service) -> set[str]:
    """Record the certificates of a result, and return their fingerprints."""
    known = probed.seen
    if probed.target != service.target:  # its servers may have other names now
        probed.target = service.target
        for seen in known.values():
            seen.server = None
    shown = {one.fingerprint for some in result.certificates.values() for one in some}
    for server, validities in result.certificates.items():
        missing = [one.validity for key, one in known.items() if one.server == server and key not in shown]
        for validity in validities:
            seen = known.setdefault(validity.fingerprint, _Seen(validity))
            follows_newer = any(one.expires_wall > validity.expires_wall for one in missing)
            seen.is_intermittent |= follows_newer if seen.server is None else seen.misses > 0
            seen.server, seen.misses, seen.replaced_until_wall = server, 0, 0.0
            # An expired certificate is rejected, and still is the one that was warned of.
            if result.is_verified or result.opinion is not Opinion.DOWN:
                seen.is_verified = result.is_verified
    return shown


def _note_miss(seen: _Seen, result: Result, service: Service) -> bool:
    """Count a probe without the certificate. False if it may have failed before it got that far."""
    # A degraded `route53:` service may have a side that is down.
    is_whole = result.opinion is Opinion.UP or (
        result.opinion is Opinion.DEGRADED and service.kind != "route53"
    )
    same_server = result.certificates.get(seen.server or "")
    is_rejected = result.opinion is Opinion.DOWN and not result.is_verified
    if not (is_whole or same_server) or (is_rejected and seen.validity.warns_wall <= result.at_wall):
        return False
    seen.misses += 1
    successors = same_server or _successors_elsewhere(seen, result)
    is_worse = any(
        one.expires_wall <= seen.validity.expires_wall and one.warns_wall <= result.at_wall
        for one in successors
    )
    seen.replaced_until_wall = 0.0 if is_worse else min((one.expires_wall for one in successors), default=0.0)
    return True


def _successors_elsewhere(seen: _Seen, result: Result) -> Sequence[Validity]:
    """What has replaced a certificate whose server was not visited, or is not known."""
    if seen.server is not None:
        return ()
    shown = [one for some in result.certificates.values() for one in some]
    if len(result.certificates) == 1:
        return shown
    return [one for one in shown if one.name == seen.validity.name]


def _recheck(missed: list[_Seen], result: Result, service: Service) -> Recheck | None:
    """Rechecks end with the certificate or at its return, and never hurry a change of the status."""
    shown = (one for some in result.certificates.values() for one in some)
    if any(one.warns_wall <= result.at_wall for one in shown) or not is_watched(service):
        return None
    awaited = (one for one in missed if one.is_verified is not False and not one.is_gone)
    expiring = (one for one in awaited if one.validity.warns_wall <= result.at_wall)
    waits_s = (INTERMITTENT_RECHECK_S if one.is_intermittent else RECHECK_S for one in expiring)
    in_s = max(min(waits_s, default=math.inf), service.confirm.recheck_s, service.recover.recheck_s)
    return Recheck(service=service.name, in_s=in_s) if in_s < service.interval_s else None


# What the ledger should say


def _additions(
    probed: _Probed, service: Service, state: State, me: str, now_wall: float
) -> Iterator[_Difference]:
    listed = state.certificates or {}
    for seen in probed.seen.values():
        if now_wall < seen.validity.warns_wall or seen.misses or not seen.is_verified:
            continue
        entry = listed.get(seen.validity.subject)
        if entry is None:
            is_missing = len(listed) + CHANGES_MAX <= CERTIFICATES_MAX or _has_unused(state)
        else:
            is_news = seen.is_intermittent and not entry.is_intermittent
            is_missing = is_news or me not in entry.seen_by.get(service.name, ())
        if is_missing:
            yield _Difference(seen, service.name)


def _has_unused(state: State) -> bool:
    """True if the next report would make room in the ledger."""
    listed = (state.certificates or {}).items()
    return sum(not (one.is_in_use or state.service(subject).open) for subject, one in listed) >= CHANGES_MAX


def _withdrawals(
    name: str,
    certificate: ExpiringCertificate,
    probed: _Probed,
    service: Service,
    *,
    state: State,
    me: str,
    now_wall: float,
) -> Iterator[_Difference]:
    """The peers that are listed for `name`, and no longer count as seeing the certificate."""
    fingerprint, peers = certificate.validity.fingerprint, certificate.seen_by[name]
    if fingerprint not in probed.seen:
        probed.seen[fingerprint], probed.steady = _Seen(certificate.validity), None
    seen = probed.seen[fingerprint]
    seen.is_intermittent |= certificate.is_intermittent
    silences_s = {peer: _silent_s(peer, probed, service, state, now_wall) for peer in peers}
    is_renamed = name != service.name
    is_taken_over = is_renamed and bool(certificate.seen_by.get(service.name))
    if not (seen.is_gone or seen.is_verified is False or is_taken_over):
        return
    # A silent peer may have been served by another machine, unless this peer has seen the same as it.
    saw_the_same = me in peers or seen.server is not None
    has_expired = certificate.validity.expires_wall <= now_wall
    for peer, silent_s in silences_s.items():
        may_reject_it = has_expired and placement.vote(state, peer, service).kind is ResultKind.TLS
        is_replaced = silent_s >= (UNANSWERED_S if saw_the_same else ABSENT_S) and not may_reject_it
        if peer == me or is_renamed or is_replaced or not _probes(peer, service, state):
            yield _Difference(seen, name, peer)


def _probes(peer: str, service: Service, state: State) -> bool:
    return peer in placement.voters(state, service)


def _silent_s(peer: str, probed: _Probed, service: Service, state: State, now_wall: float) -> float:
    """For how long a peer has been dead, or without an answer from the service."""
    row, vote = state.row(peer), placement.vote(state, peer, service)
    if not row.boot_id:
        return now_wall - row.reported_wall
    is_working = vote.opinion in (Opinion.UP, Opinion.DEGRADED)
    if is_working or (vote.opinion is Opinion.DOWN and vote.kind in _ANSWERED):
        probed.unanswered_since_wall.pop(peer, None)
        return 0.0
    noticed_wall = probed.unanswered_since_wall.setdefault(peer, now_wall)
    return now_wall - max(vote.since_wall or noticed_wall, row.joined_wall)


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
            replaced_until_wall=min(
                (one.seen.replaced_until_wall for one in some if one.former), default=0.0
            ),
        )
        for some in by_certificate.values()
    )
