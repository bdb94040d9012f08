"""The effect of a peer's report on the certificates that expire soon.

The invariant: a certificate stays in the ledger while a peer sees it or its incident is open. Unlike a vote,
what a peer has seen outlasts its session, so that no restart looks like a renewal.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from watchtower.core.commands import Entry, ReportCertificates
from watchtower.core.ledger.peers import DONE, Applied, refuse
from watchtower.core.model import State
from watchtower.core.records.certificates import CERTIFICATES_MAX, CertificateChange, ExpiringCertificate
from watchtower.core.versions import CERTIFICATES_SINCE

SETTLED_AFTER_S: Final = 10.0
"""After this long without a change, the services of a certificate are taken to be complete."""


def report(state: State, entry: Entry, command: ReportCertificates) -> Applied:
    """Record the changes, and delete the certificates that earlier reports have left unused."""
    if state.gate < CERTIFICATES_SINCE:
        return state, refuse(f"command version {CERTIFICATES_SINCE} is not in force")
    known = state.certificates or {}
    changed: dict[str, ExpiringCertificate] = {}
    for change in command.changes:
        subject = change.validity.subject
        before = known.get(subject) or ExpiringCertificate(validity=change.validity)
        after = _changed(before, change, entry.by, command.at_wall)
        if after != before:
            changed[subject] = after
    if not changed:
        return state, refuse("all of this is known")
    kept = {subject: one for subject, one in known.items() if one.is_in_use or state.service(subject).open}
    certificates = kept | changed
    if len(certificates) > CERTIFICATES_MAX:
        return state, refuse(f"{CERTIFICATES_MAX} certificates expire soon already")
    return replace(state, certificates=certificates), DONE


def _changed(
    before: ExpiringCertificate, change: CertificateChange, peer: str, at_wall: float
) -> ExpiringCertificate:
    seen_by = dict(before.seen_by)
    for service in change.added:
        seen_by[service] = tuple(sorted({*seen_by.get(service, ()), peer}))
    for service, former in change.withdrawn:
        if service in seen_by:
            seen_by[service] = tuple(one for one in seen_by[service] if one != former)
    is_back = bool(change.added and before.replaced_until_wall) and not before.is_in_use
    after = replace(
        before,
        seen_by=seen_by,
        is_intermittent=before.is_intermittent or change.is_intermittent or is_back,
        replaced_until_wall=change.replaced_until_wall if change.withdrawn else before.replaced_until_wall,
    )
    named = (*change.added, *(service for service, _ in change.withdrawn))
    if all(bool(seen_by.get(name)) is bool(before.seen_by.get(name)) for name in named):
        return after
    is_changing = abs(at_wall - before.changed_wall) < SETTLED_AFTER_S
    since_wall = before.changing_since_wall if is_changing else at_wall
    return replace(after, changing_since_wall=since_wall, changed_wall=at_wall)
