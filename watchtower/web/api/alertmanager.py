"""The part of Alertmanager's API v2 that Prometheus and amtool use: alerts and silences."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import Meta, Struct, field
from msgspec.structs import replace

from watchtower.core import matching
from watchtower.core.alerting import muting, routing
from watchtower.core.alerts import ALERTS_SINCE, Alert, alert_subject, fingerprint, merged
from watchtower.core.commands import PutAlerts
from watchtower.core.formatting import clean, plural, shown_key, to_datetime
from watchtower.core.ledger import alerts as ledger
from watchtower.core.model import MATCHERS_MAX, Matcher, Silence, SilenceKind
from watchtower.core.prometheus import alert_level, alert_severity
from watchtower.core.status import Snapshot
from watchtower.web.api.alertmanager_matchers import LabelMatcher, from_matcher, parse_filter, to_matchers
from watchtower.web.api.silences import SilenceBody, SilencesApi, is_active, timed_silence
from watchtower.web.auth import Scope, author
from watchtower.web.routes import (
    JSON,
    BadBody,
    BadQuery,
    HttpError,
    NotFound,
    Param,
    ShortText,
    json_body,
    json_response,
    large_response,
    route,
)

log = logging.getLogger(__name__)

REQUEST_BYTES_MAX: Final = 4 * 2**20
REQUEST_ALERTS_MAX: Final = 2 * ledger.ALERTS_MAX
LABELS_MAX: Final = 100
NAME_MAX: Final = 200
VALUE_MAX: Final = 2_000
ALERT_BYTES_MAX: Final = 32_768
_BATCH_BYTES: Final = 60_000
"""Leaves room for the rest of the log entry."""
_FILTER: Final = Param("filter", "Matchers that must all hold.", list[str], ['team="web"'])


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


class AlertStatus(Struct, frozen=True, rename="camel"):
    """`state` is `active` or `suppressed`. `inhibitedBy` is always empty."""

    state: str
    silenced_by: list[str]
    inhibited_by: list[str]


class AlertReceiver(Struct, frozen=True):
    """A channel that an alert is routed to."""

    name: str


class FiringAlert(PostedAlert, frozen=True, kw_only=True, rename="camel"):
    """An alert as Alertmanager lists it."""

    fingerprint: str
    updated_at: datetime | None
    receivers: list[AlertReceiver]
    status: AlertStatus


class PostedSilence(Struct, frozen=True, rename="camel"):
    """A silence as Alertmanager takes it. `id` names one to replace."""

    matchers: Annotated[list[LabelMatcher], Meta(max_length=MATCHERS_MAX)]
    ends_at: datetime | None
    starts_at: datetime | None = None
    created_by: ShortText = ""
    comment: str = ""
    id: ShortText = ""


class SilenceStatus(Struct, frozen=True):
    """`state` is `pending`, `active` or `expired`."""

    state: str


class ListedSilence(PostedSilence, frozen=True, kw_only=True, rename="camel"):
    """A silence as Alertmanager lists it."""

    updated_at: datetime | None
    status: SilenceStatus


class SilenceId(Struct, frozen=True):
    """The silence that was set or ended."""

    id: str = field(name="silenceID")


class AlertmanagerApi(SilencesApi):
    """Handlers under `/api/v2`. The silences are those of `/api/v1`."""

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
        """Receive [alerts from Prometheus](../guide/prometheus.md). An invalid one does not stop the rest."""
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
        await self._require_writable()
        if self._snapshot().state.gate < ALERTS_SINCE:
            raise HttpError(409, "not accepted", ledger.NOT_YET)
        sent, invalid = dict[str, Alert](), []
        for one in posted:
            try:
                subject, alert = _parse_alert(one, snap.now.wall, snap.settings.prometheus.resolve_timeout_s)
                sent[subject] = alert
            except BadBody as error:
                invalid.append(f"{shown_key(one.labels.get('alertname', 'unnamed'))}: {error.detail}")
        written = await self._write(sent)
        if invalid:
            raise BadBody(f"{plural(len(invalid), 'invalid alert')}, the first is {invalid[0]}")
        return AlertsAccepted(written)

    async def _write(self, sent: dict[str, Alert]) -> int:
        """Write what would change the ledger, so that neither resends nor a full ledger fill the log."""
        state = self._snapshot().state
        after, answer = ledger.put(state, PutAlerts(alerts=sent))
        known, stored, refusal = state.alerts or {}, after.alerts or {}, answer.reason
        news = {name: one for name, one in sent.items() if name in stored and merged(known.get(name), one)}
        for batch in _batches(news):
            refusal = (await self._propose(PutAlerts(alerts=batch), "not accepted")).reason or refusal
        if refusal:
            raise HttpError(409, "not all accepted", refusal)
        return len(news)

    @route(
        "GET",
        "/api/v2/alerts",
        Scope.READ,
        list[FiringAlert],
        query=(
            _FILTER,
            Param("active", "`false` leaves out those that are not muted.", bool),
            Param("silenced", "`false` leaves out those in a silence or in maintenance.", bool),
            Param("receiver", "Only those that are routed to this channel."),
        ),
    )
    async def list_alerts(self, request: web.Request) -> web.Response:
        """The alerts from Prometheus that are firing, for `amtool alert`."""
        shown = {"active": _flag(request, "active"), "suppressed": _flag(request, "silenced")}
        channel = to_matchers([LabelMatcher("receiver", request.query.get("receiver") or ".*", True)])
        docs = [
            doc
            for doc in _firing(self._snapshot(), _filters(request))
            if shown[doc.status.state]
            and (not channel or any(matching.fits(channel, {"receiver": one.name}) for one in doc.receivers))
        ]
        return large_response(msgspec.json.encode(docs), JSON)

    @route("GET", "/api/v2/silences", Scope.READ, list[ListedSilence], query=(_FILTER,))
    async def query_silences(self, request: web.Request) -> web.Response:
        """Silences and manual maintenance that have the matchers in `filter`, for `amtool silence`."""
        snap, wanted = self._snapshot(), set(_filters(request))
        silences = (one for one in snap.state.silences.values() if wanted <= set(one.matchers))
        return json_response([_listed(one, snap.now.wall) for one in silences])

    @route("POST", "/api/v2/silences", Scope.WRITE, body=PostedSilence, errors=(404, 409))
    async def post_silence(self, request: web.Request) -> SilenceId:
        """Create or replace a silence, for `amtool silence add`."""
        posted, snap = await json_body(request, PostedSilence), self._snapshot()
        kind = self._silence(posted.id).kind if posted.id else SilenceKind.SILENCE
        matchers = to_matchers(posted.matchers)
        if all(one.is_not for one in matchers):
            raise BadBody("at least one matcher must ask for a label, or nearly everything would be muted")
        starts = posted.starts_at if _wall(posted.starts_at) else None
        body = SilenceBody([], until=posted.ends_at, starts=starts, reason=posted.comment, id=posted.id)
        silence = timed_silence(body, matchers, kind, author(request, posted.created_by), snap)
        await self.save(silence)
        return SilenceId(silence.id)

    @route("GET", "/api/v2/silence/{id}", Scope.READ)
    async def show_silence(self, request: web.Request) -> ListedSilence:
        """One silence, for `amtool silence update`."""
        return _listed(self._silence(request.match_info["id"]), self._snapshot().now.wall)

    @route("DELETE", "/api/v2/silence/{id}", Scope.WRITE, errors=(409,))
    async def expire_silence(self, request: web.Request) -> SilenceId:
        """End a silence now, for `amtool silence expire`."""
        silence = self._silence(request.match_info["id"])
        await self.end(silence.id, silence.kind, author(request))
        return SilenceId(silence.id)

    def _silence(self, name: str) -> Silence:
        silence = self._snapshot().state.silences.get(name)
        if silence is None:
            raise NotFound("no silence has that id")
        return silence


# Receiving


async def _posted_alerts(request: web.Request) -> list[PostedAlert]:
    try:
        posted = msgspec.json.decode(await request.read(), type=list[PostedAlert])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BadBody(f"the body is a JSON list of alerts: {clean(str(error))}") from None
    if len(posted) > REQUEST_ALERTS_MAX:
        raise BadBody(f"a request has at most {REQUEST_ALERTS_MAX} alerts")
    return posted


def _parse_alert(posted: PostedAlert, now_wall: float, timeout_s: float) -> tuple[str, Alert]:
    """Its subject and what is stored. Text is cut rather than the alert refused. Raises BadBody."""
    labels = {name: value for name, value in posted.labels.items() if value}
    if not 1 <= len(labels) <= LABELS_MAX or "" in labels:
        raise BadBody(f"an alert has 1 to {LABELS_MAX} labels with a name and a value")
    starts_wall, ends_wall = _wall(posted.starts_at), _wall(posted.ends_at)
    if 0 < ends_wall < starts_wall:
        raise BadBody("endsAt is before startsAt")
    ends_wall = min(ends_wall or now_wall + timeout_s, now_wall + 366 * 86_400.0)
    alert = Alert(
        labels=_cleaned(labels),
        annotations=_cleaned(posted.annotations or {}),
        url=clean(posted.url, VALUE_MAX) if len(posted.url) <= VALUE_MAX else "",
        starts_wall=min(starts_wall or now_wall, now_wall),
        ends_wall=ends_wall,
        received_wall=now_wall,
    )
    if alert.size_bytes > ALERT_BYTES_MAX:
        alert = replace(alert, annotations={"summary": alert.annotations.get("summary", "")})
    if alert.size_bytes > ALERT_BYTES_MAX:
        raise BadBody(f"its labels are over the limit of {ALERT_BYTES_MAX} bytes")
    return alert_subject(alert, fingerprint(labels)), alert


def _cleaned(texts: dict[str, str]) -> dict[str, str]:
    return {clean(name, NAME_MAX): clean(texts[name], VALUE_MAX) for name in sorted(texts)[:LABELS_MAX]}


def _wall(at: datetime | None) -> float:
    """0.0 for none, which Go writes as the year 1."""
    return max(0.0, at.replace(tzinfo=at.tzinfo or UTC).timestamp()) if at else 0.0


def _batches(alerts: dict[str, Alert]) -> Iterator[dict[str, Alert]]:
    batch, used_bytes = dict[str, Alert](), 0
    for subject, alert in alerts.items():
        size_bytes = len(msgspec.json.encode({subject: alert}))
        if used_bytes + size_bytes > _BATCH_BYTES:
            yield batch
            batch, used_bytes = {}, 0
        batch[subject] = alert
        used_bytes += size_bytes
    if batch:
        yield batch


# Listing


def _flag(request: web.Request, name: str) -> bool:
    text = request.query.get(name, "true")
    if text not in ("true", "false"):
        raise BadQuery(f"{name} is true or false")
    return text == "true"


def _filters(request: web.Request) -> tuple[Matcher, ...]:
    return to_matchers(map(parse_filter, request.query.getall("filter", [])))


def _firing(snap: Snapshot, wanted: tuple[Matcher, ...]) -> Iterator[FiringAlert]:
    state, settings, now_wall = snap.state, snap.settings, snap.now.wall
    silences = [one for one in state.silences.values() if is_active(one, now_wall)]
    index = matching.Index(one.matchers for one in silences)
    maintenance = matching.Index(muting.maintenance_rules(state, settings, now_wall))
    for subject, alert in sorted((state.alerts or {}).items()):
        facts = matching.facts(subject, alert_level(alert), alert_severity(alert), settings, alert)
        if (
            alert.is_resolved
            or ledger.has_ended(state, subject, now_wall)
            or not matching.fits(wanted, facts)
        ):
            continue
        ids = [silences[place].id for place in index.fitting(facts)]
        channels = dict.fromkeys(one.channel for one in routing.by_routes(facts, settings, now_wall).calls)
        yield FiringAlert(
            labels=alert.labels,
            annotations=alert.annotations,
            starts_at=to_datetime(alert.starts_wall),
            ends_at=to_datetime(alert.expires_wall),
            updated_at=to_datetime(alert.received_wall),
            url=alert.url,
            fingerprint=subject.rpartition("/")[2],
            receivers=[AlertReceiver(name) for name in channels],
            status=AlertStatus("suppressed" if ids or maintenance.fitting(facts) else "active", ids, []),
        )


def _listed(silence: Silence, now_wall: float) -> ListedSilence:
    inactive = "expired" if silence.ends_wall <= now_wall else "pending"
    return ListedSilence(
        id=silence.id,
        matchers=[from_matcher(one) for one in silence.matchers],
        starts_at=to_datetime(silence.starts_wall),
        ends_at=to_datetime(silence.ends_wall),
        updated_at=to_datetime(silence.created_wall),
        created_by=silence.author,
        comment=silence.reason,
        status=SilenceStatus("active" if is_active(silence, now_wall) else inactive),
    )
