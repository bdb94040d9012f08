"""The status of a certificate that expires soon. It depends only on the ledger and the time.

One peer's sighting is enough: the dates are signed, and other peers may be served by another machine.
Each stage is another finding, so it is notified again and ends an acknowledgement.
"""

from __future__ import annotations

import math
from typing import Final

from watchtower.core.formatting import clean, listed, plural, utc
from watchtower.core.ledger.certificates import SETTLED_AFTER_S
from watchtower.core.model import (
    CLOCKS_DIFFER_S,
    EVIDENCE_TEXT_MAX,
    Evidence,
    Level,
    Opinion,
    State,
    Verdict,
    finding_of,
)
from watchtower.core.records.certificates import ExpiringCertificate, Validity

STAGES: Final = (1, 7 / 14, 3 / 14, 1 / 14)
"""The shares of the time of a warning that are left when it is sent: 14, 7, 3 and 1 days."""
CHANGING_MAX_S: Final = 60.0
NAMED_MAX: Final = 3
_DAY_S: Final = 86_400


def verdict(state: State, subject: str, now_wall: float) -> Verdict | None:
    """None if there is nothing to warn of. That closes an open incident as no longer monitored."""
    certificate, incident = (state.certificates or {}).get(subject), state.open_incident(subject)
    if certificate is None:
        return None
    if not certificate.is_in_use:
        if not (incident and certificate.replaced_until_wall):
            return None
        reason = (
            f"its services now have a certificate that is valid until {date(certificate.replaced_until_wall)}"
        )
        return Verdict(level=Level.UP, reason=reason)
    is_changing = now_wall < _settles_wall(certificate, now_wall)
    early_s = certificate.validity.warns_wall - now_wall  # an incident may be from a clock that was ahead
    if early_s > CLOCKS_DIFFER_S or (incident is None and (is_changing or early_s > 0)):
        return None
    reason = incident.reason if incident and is_changing else _reason(state, subject, certificate, now_wall)
    return Verdict(level=Level.DEGRADED, reason=reason)


def lasts_s(state: State, subject: str, now_wall: float) -> float:
    """For how long the verdict holds, unless the certificate or its incident changes."""
    certificate = (state.certificates or {}).get(subject)
    if certificate is None:
        return math.inf
    validity = certificate.validity
    stages = (validity.expires_wall - validity.warn_ahead_s * share for share in (*STAGES, 0))
    walls = (_settles_wall(certificate, now_wall), *stages)
    return min((wall - now_wall for wall in walls if wall > now_wall), default=math.inf)


def finding(state: State, subject: str, now_wall: float) -> str:
    """The present stage of the warning, or "" if the certificate is not in use."""
    certificate = (state.certificates or {}).get(subject)
    if certificate is None or not certificate.is_in_use:
        return ""
    return _finding(_stage(state, subject, certificate.validity, now_wall))


def evidence(state: State, subject: str, now_wall: float) -> tuple[Evidence, ...]:
    """An entry for each peer that sees the certificate."""
    certificate = (state.certificates or {}).get(subject)
    if certificate is None:
        return ()
    text = clean(_reason(state, subject, certificate, now_wall), EVIDENCE_TEXT_MAX)
    stage = finding(state, subject, now_wall)
    peers = sorted({peer for some in certificate.seen_by.values() for peer in some})
    return tuple(
        Evidence(peer=peer, opinion=Opinion.DEGRADED, text=text, finding=stage, stored_meaning=None)
        for peer in peers
    )


def date(wall: float) -> str:
    """An expiry as text, in UTC."""
    return utc(wall, "%Y-%m-%d %H:%M")


def _settles_wall(certificate: ExpiringCertificate, now_wall: float) -> float:
    """The probes of its services come one by one, and the first message should name them all."""
    wall = min(certificate.changed_wall + SETTLED_AFTER_S, certificate.changing_since_wall + CHANGING_MAX_S)
    is_misdated = certificate.changed_wall > now_wall + CLOCKS_DIFFER_S
    return 0.0 if is_misdated else wall


def _stage(state: State, subject: str, validity: Validity, now_wall: float) -> int:
    """The position in STAGES. An alerter whose clock is a little behind does not go back."""
    incident = state.open_incident(subject)
    soon = _stage_at(validity, now_wall + CLOCKS_DIFFER_S)
    is_reached = incident is not None and finding_of(incident.evidence) == _finding(soon)
    return soon if is_reached else _stage_at(validity, now_wall)


def _stage_at(validity: Validity, at_wall: float) -> int:
    return sum(at_wall >= validity.expires_wall - validity.warn_ahead_s * share for share in STAGES[1:])


def _finding(stage: int) -> str:
    return f"expiring-{stage + 1}"


def _reason(state: State, subject: str, certificate: ExpiringCertificate, now_wall: float) -> str:
    """It is stored, and so says only what stays true throughout the stage."""
    validity = certificate.validity
    used_by = f"used by {listed(certificate.services, NAMED_MAX)}"
    if now_wall >= validity.expires_wall:
        return f"expired on {date(validity.expires_wall)}; {used_by}"
    most_s = validity.warn_ahead_s * STAGES[_stage(state, subject, validity, now_wall)]
    days = math.ceil(round(most_s / _DAY_S, 6))
    within = plural(days, "day") if most_s > _DAY_S / 2 else plural(math.ceil(most_s / 3_600), "hour")
    return f"expires within {within}, on {date(validity.expires_wall)}; {used_by}"
