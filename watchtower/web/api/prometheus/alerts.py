"""Alertmanager's API v2: receiving alerts."""

from __future__ import annotations

import logging
import secrets
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

import msgspec
from aiohttp import web
from msgspec import Struct, field
from msgspec.structs import replace

from watchtower.core.commands import PutAlerts
from watchtower.core.formatting import clean, plural, shown_key
from watchtower.core.ledger import prometheus as ledger
from watchtower.core.ledger.prometheus_intake import ALERT_BYTES_MAX, LABELS_MAX, Reception
from watchtower.core.quorum_loss.prometheus_buffer import overlaid
from watchtower.core.records.prometheus import SHORT_MAX, Alert, merged
from watchtower.core.rules.action_links import signing_keys
from watchtower.core.view import is_clock_off
from watchtower.web.auth import Scope
from watchtower.web.routes import (
    BadBody,
    HttpError,
    Resource,
    route,
)

log = logging.getLogger(__name__)

REQUEST_BYTES_MAX: Final = 4 * 2**20
REQUEST_ALERTS_MAX: Final = 2 * ledger.ALERTS_MAX
_OWN_KEY: Final = secrets.token_bytes(32)
"""The key for hashing labels on a single peer that has no cluster secret."""


class PostedAlert(Struct, frozen=True, rename="camel"):
    """An alert. It is resolved if `endsAt` has passed."""

    labels: dict[str, str]
    annotations: dict[str, str] | None = None
    starts_at: datetime | None = None
    ends_at: datetime | None = None
    url: str = field(default="", name="generatorURL")


class AlertsAccepted(Struct, frozen=True):
    """How many alerts of the request were `written` to the log. The others were known."""

    written: int


class AlertmanagerApi(Resource):
    """The handler that Prometheus calls."""

    _refusal = ""

    @route(
        "POST",
        "/api/v2/alerts",
        Scope.WRITE,
        body=list[PostedAlert],
        errors=(409,),
        bytes_max=REQUEST_BYTES_MAX,
    )
    async def post_alerts(self, request: web.Request) -> AlertsAccepted:
        """Receive [alerts from Prometheus](prometheus.md). An invalid one does not stop the rest."""
        try:
            return await self._receive(request)
        except HttpError as error:
            # Prometheus logs only the status.
            if error.detail != self._refusal:
                log.warning("alerts from Prometheus were refused: %s", error.detail)
            self._refusal = error.detail
            raise

    async def _receive(self, request: web.Request) -> AlertsAccepted:
        posted, snap = await _posted_alerts(request), self._snapshot()
        if snap.settings.prometheus is None:
            raise HttpError(409, "not accepted", "add `prometheus: {}` to the configuration to accept alerts")
        sent, invalid = dict[str, Alert](), []
        reception = Reception(self._snapshot().state, signing_keys(snap.settings) or [_OWN_KEY])
        known = overlaid(snap.kept_alerts, snap.state, snap.now.wall)
        for one in posted:
            try:
                subject, alert = _parse_alert(
                    one, reception, known, snap.now.wall, snap.settings.prometheus.resolve_timeout_s
                )
                sent[subject] = alert
            except BadBody as error:
                invalid.append(f"{shown_key(one.labels.get('alertname', 'unnamed'))}: {error.detail}")
        try:
            written = await self._write(sent)
        except HttpError as error:
            # Prometheus does not retry. With a wrong clock, firing alerts would be mistaken for resolved.
            is_unwritten = error.status == 503 and not is_clock_off(snap.view.me, snap.view)
            if is_unwritten and not await self._control.keep_alerts(sent):
                raise HttpError(503, "no majority", f"some alerts will not be sent: {ledger.FULL}") from None
            raise
        if invalid:
            raise BadBody(f"{plural(len(invalid), 'invalid alert')}, the first is {invalid[0]}")
        return AlertsAccepted(written)

    async def _write(self, sent: dict[str, Alert]) -> int:
        """Write what would change the ledger, so that neither resends nor a full ledger fill the log."""
        await self._require_writable()
        state = self._snapshot().state
        after, answer = ledger.put(state, PutAlerts(alerts=sent))
        known, stored, refusal = state.alerts or {}, after.alerts or {}, answer.reason
        news = {
            name: one
            for name, one in sent.items()
            if name in stored
            and stored[name] != known.get(name)
            and merged(known.get(name), one, with_texts=stored[name].annotations == one.annotations)
        }
        for batch in ledger.batches(news):
            refusal = (await self._propose(PutAlerts(alerts=batch), "not accepted")).reason or refusal
        if refusal:
            raise HttpError(409, "not all accepted", refusal)
        return len(news)


async def _posted_alerts(request: web.Request) -> list[PostedAlert]:
    try:
        posted = msgspec.json.decode(await request.read(), type=list[PostedAlert])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BadBody(f"the body must be a JSON list of alerts: {clean(str(error))}") from None
    if len(posted) > REQUEST_ALERTS_MAX:
        raise BadBody(f"a request may have at most {REQUEST_ALERTS_MAX} alerts")
    return posted


def _parse_alert(
    posted: PostedAlert, reception: Reception, known: Mapping[str, Alert], now_wall: float, timeout_s: float
) -> tuple[str, Alert]:
    """The alert's subject and its stored form. Long text is truncated, not refused. Raises BadBody."""
    labels = {name: value for name, value in posted.labels.items() if value}
    if not 1 <= len(labels) <= LABELS_MAX or "" in labels:
        raise BadBody(f"an alert must have 1 to {LABELS_MAX} labels with a name and a value")
    starts_wall, ends_wall = wall_of(posted.starts_at), wall_of(posted.ends_at)
    if 0 < ends_wall < starts_wall:
        raise BadBody("endsAt is before startsAt")
    ends_wall = min(ends_wall or now_wall + timeout_s, now_wall + 366 * 86_400.0)
    alert = Alert(
        labels=labels,
        annotations=posted.annotations or {},
        url=clean(posted.url, SHORT_MAX) if len(posted.url) <= SHORT_MAX else "",
        starts_wall=min(starts_wall or now_wall, now_wall),
        ends_wall=ends_wall,
        received_wall=now_wall,
    )
    subject, alert = reception.stored(alert)
    if alert.size_bytes > ALERT_BYTES_MAX:
        raise BadBody(f"its labels are over the limit of {ALERT_BYTES_MAX} bytes")
    if not starts_wall and subject in known:
        # Scripts resolve an alert with any past time. The ledger would take an end before the start for a
        # resend of an earlier resolution, but those come from Prometheus, which always sends `startsAt`.
        alert = replace(alert, ends_wall=max(ends_wall, known[subject].starts_wall))
    return subject, alert


def wall_of(at: datetime | None) -> float:
    """The time in Unix seconds, or 0.0 for a missing time, which Go writes as the year 1."""
    return max(0.0, at.replace(tzinfo=at.tzinfo or UTC).timestamp()) if at else 0.0
