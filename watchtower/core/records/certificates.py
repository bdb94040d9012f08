"""A certificate's dates, when it gets a warning, and what the ledger holds of one that does.

Its warning is an incident of the subject `certificate/NAME/FINGERPRINT`, however many services use it.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct

CERTIFICATE_PREFIX: Final = "certificate/"
WARN_AHEAD_S: Final = 14 * 86_400.0
WARN_SHARE: Final = 1 / 6
"""Automatic clients renew while a third or a fifth of the lifetime is left, so they never get a warning."""
CERTIFICATES_MAX: Final = 25_000
"""The limit for those that expire soon at the same time."""
_NOT_IN_SUBJECT: Final = re.compile(r"[^\w.*:-]+")


class Validity(Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """One certificate of a chain. `fingerprint` is the start of the SHA-256 of its DER."""

    fingerprint: str
    name: str
    issuer: str
    begins_wall: float
    expires_wall: float

    @property
    def warn_ahead_s(self) -> float:
        """How long before its expiry the warning begins."""
        return min(WARN_AHEAD_S, (self.expires_wall - self.begins_wall) * WARN_SHARE)

    @property
    def warns_wall(self) -> float:
        """When the warning begins."""
        return self.expires_wall - self.warn_ahead_s

    @property
    def subject(self) -> str:
        """The subject of its incident."""
        return f"{CERTIFICATE_PREFIX}{_NOT_IN_SUBJECT.sub('_', self.name)}/{self.fingerprint}"


class ExpiringCertificate(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A certificate that expires soon. `seen_by` has the peers that see it at each service, or saw it: ().

    `is_intermittent`: a service has shown it and another in turn, as behind a load balancer.
    `replaced_until_wall`: the expiry of what has taken its place at the latest withdrawal; 0 if nothing has.
    `changing_since_wall`, `changed_wall`: the first and the last of the latest changes to its `services`.
    """

    validity: Validity
    seen_by: dict[str, tuple[str, ...]] = {}
    is_intermittent: bool = False
    replaced_until_wall: float = 0.0
    changing_since_wall: float = 0.0
    changed_wall: float = 0.0

    @property
    def services(self) -> list[str]:
        """The services that use it now, in order."""
        return sorted(name for name, peers in self.seen_by.items() if peers)

    @property
    def users(self) -> list[str]:
        """Its `services`, or once there are none, those that have used it."""
        return self.services or sorted(self.seen_by)

    @property
    def is_in_use(self) -> bool:
        """True while any service uses it."""
        return any(self.seen_by.values())


class CertificateChange(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The proposer sees a certificate at the services `added`.

    `withdrawn` are pairs of a service and a peer that no longer count as seeing it. The other fields are
    those of ExpiringCertificate.
    """

    validity: Validity
    added: tuple[str, ...] = ()
    withdrawn: tuple[tuple[str, str], ...] = ()
    is_intermittent: bool = False
    replaced_until_wall: float = 0.0


def is_certificate(subject: str) -> bool:
    """True for the subject of a certificate's warning, or a pattern for such subjects."""
    return subject.startswith(CERTIFICATE_PREFIX)


def certificate_title(subject: str) -> str:
    """The subject as people read it: `certificate *.example.com`."""
    return f"certificate {subject.split('/')[1]}"
