"""Notifications and their channels: deliveries, health, circuit breakers, test messages and fire drills.

A provider's response was redacted before it was replicated. The URL of a channel is a secret and is never
shown.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import Collection, Iterable, Mapping
from datetime import datetime
from functools import partial
from typing import Annotated, Any, Final

from aiohttp import web
from msgspec import Meta, Struct
from msgspec.structs import asdict, replace

from watchtower.core.alerting import digest_waits, groups
from watchtower.core.alerting.assignment import channels
from watchtower.core.alerting.context import Context
from watchtower.core.alerting.delivery import ChannelState, next_attempt
from watchtower.core.commands import StartDrill, TryChannels
from watchtower.core.formatting import plural, stage_word, suggestion, to_datetime
from watchtower.core.ledger import outbox
from watchtower.core.ledger.groups import row_of
from watchtower.core.ledger.outbox import TESTS_MAX
from watchtower.core.meanings import AttemptCause
from watchtower.core.model import (
    DRILL_PREFIX,
    HOUR_S,
    Arrival,
    Attempt,
    ChannelRow,
    Evidence,
    Level,
    NoticeKind,
    Notification,
    Opinion,
    Outcome,
    Severity,
    Stage,
)
from watchtower.core.records.certificates import certificate_title, is_certificate
from watchtower.core.records.prometheus import alert_title, is_posted
from watchtower.core.rules import oncall
from watchtower.core.rules.channels import read_by_people
from watchtower.core.rules.chaos_builtin import TEST_OUTAGE
from watchtower.core.rules.urgency import FAILING
from watchtower.core.settings import CHANNEL_PREFIX, Channel
from watchtower.core.status import BreakerView, Snapshot
from watchtower.core.verdicts import selfcheck
from watchtower.web.api.names import incident_number
from watchtower.web.auth import Scope, author
from watchtower.web.filtering import Field, Listing, Query, one_of
from watchtower.web.routes import (
    CURSOR,
    LIMIT,
    HttpError,
    NotFound,
    Param,
    Resource,
    ShortText,
    json_body,
    page_size,
    parse_number,
    route,
)


class EvidenceDoc(Struct, frozen=True, kw_only=True):
    """One peer's vote at a transition. `suspect` means that a probe may be about to change it."""

    peer: str
    opinion: Opinion
    text: str
    latency_ms: float | None
    suspect: bool


class AttemptDoc(Struct, frozen=True, kw_only=True):
    """One attempt to send: who, when, and what the provider answered."""

    number: int
    peer: str
    outcome: Outcome
    detail: str
    at: datetime | None
    cause: AttemptCause


class NotificationDoc(Struct, frozen=True, kw_only=True):
    """One message to one channel. `doubt` says whether an unfinished one may have been delivered.

    `waits` says why it has not been sent yet, and `dropped` why it was cancelled. `digest` is the id of the
    digest that contains it. `members` is the number of notifications in a digest.
    """

    id: str
    incident: int
    service: str
    title: str
    kind: NoticeKind
    level: Level
    reason: str
    channel: str
    schema: str
    instead_of: str
    stage: Stage
    sender: str
    owner: str
    doubt: Arrival
    failures: int
    severity: Severity
    step: int
    created_at: datetime | None
    settled_at: datetime | None
    receipt: str
    waits: str
    waits_until: datetime | None
    dropped: str
    digest: str
    members: int
    attempts: list[AttemptDoc]


class NotificationDetail(NotificationDoc, frozen=True, kw_only=True):
    """A notification with the probe results behind it. `told` lists the notifications in a digest."""

    since: datetime | None
    evidence: list[EvidenceDoc]
    told: list[NotificationDoc]


class NotificationList(Struct, frozen=True, omit_defaults=True):
    """A page of notifications."""

    notifications: list[NotificationDoc]
    next: str | None
    hint: str = ""


class RateDoc(Struct, frozen=True, kw_only=True):
    """A rate limit: one message every `every_s` seconds, `burst` at once, `hour` per hour."""

    every_s: float
    burst: int
    hour: int


class ChannelDoc(Struct, frozen=True, kw_only=True):
    """The health and queue of a channel.

    `trouble` says why it rejects every message. `paths` lists the peers that cannot reach it, with the
    reasons. At its hourly limit it gets no messages (`full_until`) or fewer messages (`slowed_until`).
    `last_refusal` names the recipients whom its last mail did not reach, and why.
    """

    name: str
    schema: str
    fallback: str
    rate: RateDoc
    sent_this_hour: int
    full_until: datetime | None
    slowed_until: datetime | None
    rest_until: datetime | None
    incident: int | None
    trouble: str
    trouble_since: datetime | None
    last_accepted_at: datetime | None
    waiting: int
    waiting_since: datetime | None
    paths: dict[str, str]
    last_refusal: str


class ChannelList(Struct, frozen=True, omit_defaults=True):
    """Channels, in the order of the configuration."""

    channels: list[ChannelDoc]
    hint: str = ""


class BreakerDoc(Struct, frozen=True, kw_only=True):
    """A circuit breaker.

    `trial_at` is when an open breaker next lets a call through. `window` counts its recent calls.
    """

    purpose: str
    name: str
    state: str
    since: datetime | None
    trial_at: datetime | None
    why: str
    window: Mapping[str, int]
    totals: Mapping[str, int]


class BreakerList(Struct, frozen=True, omit_defaults=True):
    """One peer's breakers. `reported` lists, for every peer, the channels whose breaker is not closed."""

    peer: str
    breakers: list[BreakerDoc]
    reported: dict[str, dict[str, str]]
    hint: str = ""


class TestBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The channels to test and the peers to send from; empty means all."""

    channels: Annotated[list[ShortText], Meta(max_length=200)] = []
    peers: Annotated[list[ShortText], Meta(max_length=50)] = []
    by: ShortText = ""


class TestDoc(Struct, frozen=True, kw_only=True):
    """A test message; `id` is that of its notification."""

    id: str
    channel: str
    peer: str


class TestStarted(Struct, frozen=True):
    """The id of a test, and its messages in the order of sending."""

    test: str
    tests: list[TestDoc]


class DrillBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`channel` defaults to the configured one."""

    channel: ShortText = ""
    by: ShortText = ""


class DrillDoc(Struct, frozen=True, kw_only=True):
    """The latest fire drill.

    `state` is never, waiting, arrived or missed. `incident` is set while the drill is open.
    """

    state: str
    channel: str
    by: str
    started_at: datetime | None
    arrived_at: datetime | None
    last_arrived_at: datetime | None
    within_s: float
    incident: int | None


def _is_about(query: Query[Any], item: Notification) -> bool:
    """A digest is about the services of its members."""
    state = query.snap.state
    if item.members:
        return any(
            _is_about(query, state.notifications[one]) for one in item.members if one in state.notifications
        )
    incident = state.incidents.get(item.incident)
    return query.selects(item.service, item.notice.severity, lambda: (incident and incident.alert) or None)


def _channel_names(snap: Snapshot) -> set[str]:
    return {*snap.settings.channels, *(item.channel for item in snap.state.notifications.values())}


NOTIFICATIONS: Final = Listing[Notification](
    statuses={
        **one_of(map(stage_word, Stage), lambda _, one: stage_word(one.stage)),
        **one_of(FAILING, lambda _, one: one.notice.level),
        "resolved": lambda _, one: one.kind is NoticeKind.RESOLVED,
    },
    is_about=_is_about,
    period=lambda one: (one.created_wall, one.settled_wall or math.inf),
    fields={
        "channel": Field(lambda one: one.channel, _channel_names),
        "kind": Field(lambda one: one.kind, lambda _: NoticeKind),
        "severity": Field(lambda one: one.notice.severity, lambda _: Severity),
    },
    own=(Param("incident", "Only notifications of this incident.", int), CURSOR, LIMIT),
    strict=("stage",),
)
_CHANNELS: Final = Listing[ChannelDoc](
    statuses={
        "up": lambda _, one: not (one.trouble or one.incident or one.paths),
        "down": lambda _, one: bool(one.trouble or one.incident),
        "failing": lambda _, one: bool(one.trouble or one.incident or one.paths),
    },
    fields=dict.fromkeys(
        ("name", "channel"), Field(lambda one: one.name, lambda snap: snap.settings.channels)
    ),
)
_BREAKERS: Final = Listing[BreakerView](
    statuses=one_of(("closed", "open", "half-open"), lambda _, one: one.state),
    fields={"name": Field(lambda one: one.name), "purpose": Field(lambda one: one.purpose)},
)


class NotificationsApi(Resource):
    """Handlers for notifications, channels, breakers and drills."""

    @route("GET", "/api/v1/notifications", Scope.READ, query=NOTIFICATIONS.params)
    async def notifications(self, request: web.Request) -> NotificationList:
        """Notifications, newest first."""
        return notification_list(self._snapshot(), request.query)

    @route("GET", "/api/v1/notifications/{id}", Scope.READ)
    async def notification(self, request: web.Request) -> NotificationDetail:
        """One notification."""
        detail = notification_detail(self._snapshot(), request.match_info["id"])
        if detail is None:
            raise NotFound(
                "this peer has no notification with that id; for those of a service, use ?service="
            )
        return detail

    @route("GET", "/api/v1/channels", Scope.READ, query=_CHANNELS.params)
    async def channels(self, request: web.Request) -> ChannelList:
        """The health and queue of each channel."""
        query = Query(_CHANNELS, self._snapshot(), request.query)
        return ChannelList(query.select(channel_docs(query.snap)), query.hint)

    @route("GET", "/api/v1/breakers", Scope.READ, query=_BREAKERS.params)
    async def breakers(self, request: web.Request) -> BreakerList:
        """This peer's circuit breakers, and what the peers report of theirs."""
        snap = self._snapshot()
        reported = {name: row.paths for name, row in sorted(snap.state.peers.items()) if row.paths}
        query = Query(_BREAKERS, snap, request.query)
        docs = [_breaker_doc(one) for one in query.select(snap.delivery.breakers)]
        return BreakerList(snap.settings.me, docs, reported, query.hint)

    @route("POST", "/api/v1/channels/test", Scope.WRITE, status=202, body=TestBody, errors=(404, 409))
    async def test_channels(self, request: web.Request) -> TestStarted:
        """Send test messages from each peer in turn; the notifications show their outcome.

        The body is like `{"channels": ["chat"], "peers": ["b"]}`. By default, all channels except those of
        status pages are tested. At most 200 tests may be pending.
        """
        return await self.start_tests(request, await json_body(request, TestBody))

    async def start_tests(self, request: web.Request, body: TestBody) -> TestStarted:
        """Queue the test messages in the name of the caller. Raises HttpError."""
        snap = self._snapshot()
        named = [
            oncall.channel_of(one, snap.settings, snap.state.swaps, snap.now.wall) for one in body.channels
        ]
        wanted = tuple(dict.fromkeys(named or snap.settings.alert_channels))
        senders = tuple(dict.fromkeys(body.peers)) or snap.state.members
        if not wanted:
            raise HttpError(409, "nothing to test", "no channel is configured: add one under `notify:`")
        _check_names(wanted, snap.settings.channels, "channel")
        _check_names(senders, snap.state.members, "peer")
        if len(wanted) * len(senders) > TESTS_MAX:
            raise HttpError(400, "too many", f"at most {TESTS_MAX} tests at once: select channels or peers")
        name, by = secrets.token_hex(8), author(request, body.by)
        command = TryChannels(id=name, channels=wanted, senders=senders, by=by, at_wall=snap.now.wall)
        await self._propose(command, "not tested")
        id_of = partial(outbox.notification_id, self._snapshot().state, f"test/{name}", NoticeKind.TEST)
        tests = [TestDoc(id=id_of(peer, one), channel=one, peer=peer) for one in wanted for peer in senders]
        return TestStarted(name, tests)

    @route("GET", "/api/v1/drills", Scope.READ)
    async def drill(self, _request: web.Request) -> DrillDoc:
        """The latest fire drill."""
        return drill_doc(self._snapshot())

    @route("POST", "/api/v1/drills", Scope.WRITE, status=202, body=DrillBody, errors=(404, 409))
    async def start_drill(self, request: web.Request) -> DrillDoc:
        """Start a fire drill: `{"channel": "chat"}`, by default on the configured channel."""
        body, snap = await json_body(request, DrillBody), self._snapshot()
        planned = snap.settings.watchdog.drill
        channel = body.channel or (
            planned.channel if planned else next(iter(read_by_people(snap.settings)), "")
        )
        if not channel:
            raise HttpError(409, "no drill", "no channel is configured: add one under `notify:`")
        channel = oncall.channel_of(channel, snap.settings, snap.state.swaps, snap.now.wall)
        _check_names((channel,), snap.settings.channels, "channel")
        if snap.settings.is_public(channel):
            raise HttpError(409, "no drill", "this channel belongs to a status page and gets no alerts")
        if selfcheck.is_drill_in_progress(snap.state, snap.settings, snap.now):
            detail = "a drill is in progress: acknowledge it through its link, or wait until it ends"
            raise HttpError(409, "no drill", detail)
        by, seen_wall = author(request, body.by), snap.state.drill.started_wall
        command = StartDrill(channel=channel, by=by, at_wall=snap.now.wall, seen_wall=seen_wall)
        await self._propose(command, "no drill")
        return drill_doc(self._snapshot())


def _check_names(names: Iterable[str], known: Collection[str], noun: str) -> None:
    for name in names:
        if name not in known:
            raise NotFound(f"unknown {noun}: {suggestion(name, known)}")


# Notifications


def notification_list(snap: Snapshot, params: Mapping[str, str]) -> NotificationList:
    """The page that the parameters of NOTIFICATIONS ask for, newest first. Raises BadQuery."""
    query, limit = Query(NOTIFICATIONS, snap, params), page_size(params.get("limit", ""))
    before = parse_number(params["cursor"], "cursor") if params.get("cursor") else math.inf
    items = [item for item in snap.state.notifications.values() if item.order < before]
    if text := params.get("incident"):
        number = incident_number(snap, text)
        items = [item for item in items if item.incident == number]
    found = sorted(query.select(items), key=lambda item: -item.order)
    following = str(found[limit - 1].order) if len(found) > limit else None
    return NotificationList(notification_docs(snap, found[:limit]), following, query.hint)


def notification_docs(snap: Snapshot, items: Iterable[Notification]) -> list[NotificationDoc]:
    """Notifications with every attempt to send them, and why they wait."""
    shown = [*items]
    gates = _gates(snap) if any(not item.stage.finished for item in shown) else _Gates()
    return [_notification_doc(snap, item, gates) for item in shown]


def notification_detail(snap: Snapshot, name: str) -> NotificationDetail | None:
    """The details of a notification; None for an unknown id."""
    item = snap.state.notifications.get(name)
    if item is None:
        return None
    doc = notification_docs(snap, [item])[0]
    members = [snap.state.notifications[one] for one in item.members if one in snap.state.notifications]
    return NotificationDetail(
        **asdict(doc),
        since=to_datetime(item.notice.since_wall),
        evidence=evidence_docs(item.notice.evidence),
        told=notification_docs(snap, members),
    )


def evidence_docs(evidence: Iterable[Evidence]) -> list[EvidenceDoc]:
    """What each peer saw."""
    return [
        EvidenceDoc(
            peer=seen.peer,
            opinion=seen.opinion,
            text=seen.text,
            latency_ms=seen.latency_ms or None,
            suspect=seen.suspect,
        )
        for seen in evidence
    ]


def title_of(snap: Snapshot, subject: str) -> str:
    """The display name for the subject of an incident or notification.

    Tests and audits have no name. Their title continues the notification's kind: "test of the channel".
    """
    if service := snap.settings.services.get(subject) or snap.settings.paused_services.get(subject):
        return service.shown_as
    if subject.startswith(TEST_OUTAGE):
        return "Test outage"
    if is_posted(subject):
        return alert_title(subject)
    if is_certificate(subject):
        return certificate_title(subject).replace("c", "C", 1)
    kind, slash, name = subject.partition("/")
    if kind == "test":
        return "of the channel"
    titles = {"channel": f"Channel {name}", "drill": f"Fire drill on {name}", "audit": "of the map"}
    return titles.get(kind, subject) if slash else subject


def _notification_doc(snap: Snapshot, item: Notification, gates: _Gates) -> NotificationDoc:
    channel = snap.settings.channels.get(item.channel)
    waits, until_wall = _wait_reason(snap, item, gates)
    return NotificationDoc(
        id=item.id,
        incident=item.incident,
        service=item.service,
        title=plural(len(item.members), "alert") if item.members else title_of(snap, item.service),
        kind=item.kind,
        level=item.notice.level,
        reason=item.notice.reason,
        channel=item.channel,
        schema=channel.schema if channel else "",
        instead_of=item.notice.instead_of,
        stage=item.stage,
        sender=item.sender,
        owner=item.owner,
        doubt=item.arrival,
        failures=item.failures,
        severity=item.notice.severity,
        step=item.notice.step,
        created_at=to_datetime(item.created_wall),
        settled_at=to_datetime(item.settled_wall),
        receipt=item.receipt,
        waits=waits,
        waits_until=to_datetime(until_wall),
        dropped=item.dropped,
        digest=item.digest,
        members=len(item.members),
        attempts=[_attempt_doc(attempt) for attempt in item.attempts],
    )


class _Gates(Struct, frozen=True):
    """What delays notifications, computed once per page. `heads` has each lane's oldest unfinished one."""

    channels: Mapping[str, ChannelState] = {}
    heads: Mapping[str, int] = {}
    groups: Mapping[str, float] = {}


def _gates(snap: Snapshot) -> _Gates:
    """The current delays, as the alerter would see them."""
    state, lease = snap.state, snap.state.lease
    alerter = snap.view.me if lease.released else lease.holder or snap.view.me
    context = Context(state, snap.settings, replace(snap.view, me=alerter), snap.now)
    due = {row: groups.due_wall(context, row) for row in groups.held(context)}
    by_name = {
        name: replace(channel, waits=digest_waits.until_walls(state, snap.settings, name, snap.now.wall))
        for name, channel in channels(context).items()
    }
    return _Gates(by_name, outbox.lane_heads(state), due)


def _wait_reason(snap: Snapshot, item: Notification, gates: _Gates) -> tuple[str, float]:
    """Why a notification has not been sent yet, and until when (0.0 if unknown)."""
    if item.stage.finished:
        return "", 0.0
    if item.is_held:
        return "it is waiting for the next message of its group", gates.groups[row_of(item)]
    if item.stage is Stage.CLAIMED:
        return f"peer {item.owner} is sending it", 0.0
    if not outbox.is_next_in_lane(snap.state, item, gates.heads):
        return "an older notification about the same subject goes first", 0.0
    found = next_attempt(item, gates.channels[item.channel], snap.now.wall)
    return found.reason, found.at_wall if found.at_wall > snap.now.wall else 0.0


def _attempt_doc(attempt: Attempt) -> AttemptDoc:
    return AttemptDoc(
        number=attempt.number,
        peer=attempt.peer,
        outcome=attempt.outcome,
        detail=attempt.detail,
        at=to_datetime(attempt.at_wall),
        cause=attempt.cause,
    )


# Channels, breakers and drills


def channel_docs(snap: Snapshot) -> list[ChannelDoc]:
    """All configured channels, in the order of the file."""
    delivered = (
        one for one in snap.state.notifications.values() if one.stage is Stage.DELIVERED and one.attempts
    )
    latest = {one.channel: one.attempts[-1] for one in sorted(delivered, key=lambda one: one.settled_wall)}
    return [_channel_doc(snap, one, latest.get(one.name)) for one in snap.settings.channels.values()]


def _channel_doc(snap: Snapshot, channel: Channel, latest: Attempt | None) -> ChannelDoc:
    state, now_wall = snap.state, snap.now.wall
    row = state.channels.get(channel.name, ChannelRow())
    waiting = [item for item in state.queued() if item.channel == channel.name]
    rate, hour = channel.rate, int(now_wall // HOUR_S)
    next_hour = to_datetime((hour + 1) * HOUR_S) if row.hour == hour and row.hour_sent >= rate.hour else None
    incident = state.open_incident(f"{CHANNEL_PREFIX}{channel.name}")
    return ChannelDoc(
        name=channel.name,
        schema=channel.schema,
        fallback=channel.fallback,
        rate=RateDoc(every_s=rate.every_s, burst=rate.burst, hour=rate.hour),
        sent_this_hour=row.hour_sent if row.hour == hour else 0,
        full_until=next_hour if rate.is_hard else None,
        slowed_until=None if rate.is_hard else next_hour,
        incident=incident.number if incident else None,
        rest_until=to_datetime(row.retry_at_wall) if row.retry_at_wall > now_wall else None,
        trouble=selfcheck.channel_error(channel.name, state, snap.settings),
        trouble_since=to_datetime(row.trouble_wall),
        last_accepted_at=to_datetime(row.accepted_wall),
        waiting=len(waiting),
        waiting_since=to_datetime(min((item.created_wall for item in waiting), default=0.0)),
        paths={
            name: peer.paths[channel.name] for name, peer in state.peers.items() if channel.name in peer.paths
        },
        last_refusal=latest.detail if latest and latest.cause.is_partial else "",
    )


def _breaker_doc(view: BreakerView) -> BreakerDoc:
    return BreakerDoc(
        purpose=view.purpose,
        name=view.name,
        state=view.state,
        since=to_datetime(view.since_wall),
        trial_at=to_datetime(view.trial_wall),
        why=view.why,
        window=view.window,
        totals=view.totals,
    )


def drill_doc(snap: Snapshot) -> DrillDoc:
    """The latest drill."""
    drill, planned = snap.state.drill, snap.settings.watchdog.drill
    incidents = snap.state.incidents.values()
    numbers = (one.number for one in incidents if one.is_open and one.service.startswith(DRILL_PREFIX))
    return DrillDoc(
        state=_drill_state(snap),
        channel=drill.channel,
        by=drill.by,
        started_at=to_datetime(drill.started_wall),
        arrived_at=to_datetime(drill.arrived_wall),
        last_arrived_at=to_datetime(drill.last_arrived_wall),
        within_s=planned.within_s if planned else selfcheck.WITHIN_S,
        incident=max(numbers, default=None),
    )


def _drill_state(snap: Snapshot) -> str:
    drill = snap.state.drill
    if not drill.started_wall:
        return "never"
    if drill.arrived_wall:
        return "arrived"
    return "waiting" if selfcheck.is_drill_running(drill, snap.settings, snap.now) else "missed"
