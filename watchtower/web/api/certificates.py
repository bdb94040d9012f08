"""The certificates and domains of all services, the soonest first."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Final, Literal

from aiohttp import web
from msgspec import Struct

from watchtower.core.alerting import routing
from watchtower.core.formatting import to_datetime
from watchtower.core.rules.expiries import DOMAIN_WARN_AHEAD_S, Expiry
from watchtower.core.status import Snapshot
from watchtower.web.auth import Scope
from watchtower.web.routes import CURSOR, LIMIT, BadQuery, Resource, page_size, route, whole_number

UNSEEN_MAX: Final = 200


class ExpiryDoc(Struct, frozen=True, kw_only=True):
    """A certificate or a domain. `expires_at` is null if a registry has named no date.

    `warns_at` is when a certificate's own warning begins, and `notifies` who would get it now. It has none if
    no service verifies it, or if they all have a condition on it or have turned the warning off.
    `incident` is the open incident of that warning. `is_due`: it is as near as a default warning needs.
    """

    kind: Literal["certificate", "domain"]
    name: str
    expires_at: datetime | None
    is_due: bool
    services: tuple[str, ...]
    issuer: str = ""
    fingerprint: str = ""
    valid_from: datetime | None = None
    warns_at: datetime | None = None
    notifies: tuple[str, ...] = ()
    incident: int | None = None


class CertificatesDoc(Struct, frozen=True, kw_only=True):
    """A page of `total` entries.

    `unseen`: the first services with TLS at which no certificate has been seen. `missing_peers` have not said
    what they see.
    """

    peer: str
    certificates: list[ExpiryDoc]
    total: int
    next: str | None
    unseen: tuple[str, ...]
    missing_peers: tuple[str, ...]


class CertificatesApi(Resource):
    """The handler of the list."""

    @route("GET", "/api/v1/certificates", Scope.READ, query=(CURSOR, LIMIT))
    async def certificates(self, request: web.Request) -> CertificatesDoc:
        """All [certificates and domains](certificates.md#the-list), the soonest to expire first."""
        return await certificate_list(self._snapshot(), request.query)


async def certificate_list(snap: Snapshot, query: Mapping[str, str]) -> CertificatesDoc:
    """The page that `query` asks for. Raises BadQuery."""
    start = whole_number(query["cursor"]) if query.get("cursor") else 0
    if start is None:
        raise BadQuery("cursor is the `next` value of the previous page")
    end = start + page_size(query.get("limit", ""))
    found = await snap.expiries()
    return CertificatesDoc(
        peer=snap.settings.me,
        certificates=[_doc(row, snap) for row in found.rows[start:end]],
        total=len(found.rows),
        next=str(end) if end < len(found.rows) else None,
        unseen=found.unseen[:UNSEEN_MAX],
        missing_peers=found.missing,
    )


def _doc(row: Expiry, snap: Snapshot) -> ExpiryDoc:
    validity, expires_at = row.validity, to_datetime(row.expires_wall)
    if validity is None:
        is_due = 0 < row.expires_wall <= snap.now.wall + DOMAIN_WARN_AHEAD_S
        return ExpiryDoc(
            kind=row.kind, name=row.name, expires_at=expires_at, is_due=is_due, services=row.services
        )
    audience = routing.of_certificate(
        validity.subject, row.watched, snap.settings, snap.now.wall, snap.state.swaps
    )
    incident = snap.state.open_incident(validity.subject)
    return ExpiryDoc(
        kind=row.kind,
        name=row.name,
        expires_at=expires_at,
        is_due=validity.warns_wall <= snap.now.wall,
        services=row.services,
        issuer=validity.issuer,
        fingerprint=validity.fingerprint,
        valid_from=to_datetime(validity.begins_wall),
        warns_at=to_datetime(validity.warns_wall) if row.watched else None,
        notifies=audience.at_once,
        incident=incident.number if incident else None,
    )
