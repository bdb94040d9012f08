"""Outages and recoveries that no majority has confirmed, as the status and the pages show them."""

from __future__ import annotations

from datetime import datetime

from msgspec import Struct

from watchtower.core.formatting import to_datetime
from watchtower.core.model import Level, MuteReason, Severity
from watchtower.core.status import Snapshot
from watchtower.web.api.incidents import AlertDoc, alert_doc
from watchtower.web.api.notifications import title_of


class UnconfirmedDoc(Struct, frozen=True, kw_only=True):
    """An outage that peer `seen_by` reports without a majority, or with `level` up, a recovery.

    `causes` are the failing services that explain it. `muted` says why it raises no alert of its own.
    """

    service: str
    title: str
    level: Level
    severity: Severity
    reason: str
    since: datetime | None
    seen_by: str
    causes: tuple[str, ...]
    muted: MuteReason | None
    alert: AlertDoc | None


def unconfirmed_docs(snap: Snapshot) -> tuple[UnconfirmedDoc, ...]:
    """All of them: what alerts, what is muted, then the recoveries, and in each the most severe first."""
    docs = [unconfirmed_doc(snap, subject) for subject in snap.unconfirmed]
    docs.sort(key=lambda one: (one.level is Level.UP, bool(one.muted), one.severity.rank, one.service))
    return tuple(docs)


def unconfirmed_doc(snap: Snapshot, subject: str) -> UnconfirmedDoc:
    """The document of a subject in `snap.unconfirmed`."""
    status = snap.unconfirmed[subject]
    return UnconfirmedDoc(
        service=subject,
        title=title_of(snap, subject),
        level=status.level,
        severity=status.severity,
        reason=status.reason,
        since=to_datetime(status.since_wall),
        seen_by=status.seen_by,
        causes=status.causes,
        muted=status.muted,
        alert=alert_doc(status.alert) if status.alert else None,
    )
