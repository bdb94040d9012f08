"""Alertmanager's API v2: silences, which are the same silences as in `/api/v1`."""

from __future__ import annotations

import re
import secrets
import uuid
from datetime import datetime
from typing import Annotated, Final

from aiohttp import web
from msgspec import Meta, Struct, field
from msgspec.structs import replace

from watchtower.core.formatting import to_datetime
from watchtower.core.model import (
    POSTED_MATCHERS_MAX,
    Matcher,
    Silence,
    SilenceDetails,
    SilenceKind,
)
from watchtower.core.records.prometheus import ALERT_PREFIX
from watchtower.core.rules import matching
from watchtower.core.rules.action_links import label_key
from watchtower.core.schema.passwords import masked
from watchtower.core.status import Snapshot
from watchtower.web.api.prometheus.alerts import wall_of
from watchtower.web.api.prometheus.matchers import (
    FILTER,
    LabelMatcher,
    filters,
    flag,
    from_matcher,
    to_matcher,
)
from watchtower.web.api.silences import SilenceBody, SilencesApi, is_active, timed_silence
from watchtower.web.auth import Scope, author
from watchtower.web.routes import (
    BadBody,
    NotFound,
    Param,
    ShortText,
    json_body,
    json_response,
    route,
)

_STATES: Final = ("active", "pending", "expired")
_ROUNDING_S: Final = 0.001
"""A start that is rounded up would make a new silence pending."""
_ONLY_ALERTS: Final = Matcher(label="service", patterns=(f"{ALERT_PREFIX}*",))
"""This is added to negative-only matchers like `env!="prod"`, which would also mute services and peers."""


class PostedSilence(Struct, frozen=True, rename="camel"):
    """A silence as Alertmanager takes it. `id` names one to replace."""

    matchers: Annotated[list[LabelMatcher], Meta(max_length=POSTED_MATCHERS_MAX - 1)]
    ends_at: datetime | None
    starts_at: datetime | None = None
    created_by: ShortText = ""
    comment: str = ""
    id: ShortText | None = ""
    annotations: dict[str, str] | None = None


class SilenceStatus(Struct, frozen=True):
    """`state` is `pending`, `active` or `expired`."""

    state: str


class ListedSilence(PostedSilence, frozen=True, kw_only=True, rename="camel"):
    """A silence as Alertmanager lists it."""

    id: ShortText = ""
    updated_at: datetime | None
    status: SilenceStatus


class SilenceId(Struct, frozen=True):
    """The silence that was set or ended."""

    id: str = field(name="silenceID")


class AlertmanagerSilences(SilencesApi):
    """Handlers for the silences of amtool, karma and Grafana."""

    @route(
        "GET",
        "/api/v2/silences",
        Scope.READ,
        list[ListedSilence],
        query=(FILTER, *(Param(one, f"`false` excludes {one} silences.", bool) for one in _STATES)),
    )
    async def query_silences(self, request: web.Request) -> web.Response:
        """Silences and manual maintenance that have the matchers in `filter`, for `amtool silence`."""
        snap, states = self._snapshot(), [one for one in _STATES if flag(request, one)]
        wanted = set(map(from_matcher, filters(request, "filter")))
        silences = sorted(snap.state.silences.values(), key=lambda one: _order(one, snap.now.wall))
        docs = (_listed_silence(one, snap.now.wall) for one in silences)
        return json_response(
            [one for one in docs if one.status.state in states and wanted <= set(one.matchers)]
        )

    @route("POST", "/api/v2/silences", Scope.WRITE, body=PostedSilence, errors=(404, 409))
    async def post_silence(self, request: web.Request) -> SilenceId:
        """Create or replace a silence, for `amtool silence add`."""
        posted = await json_body(request, PostedSilence)
        await self._require_writable()
        snap, known = self._snapshot(), self._silence(posted.id) if posted.id else None
        # Nothing is muted retroactively, and an imported silence may have begun years ago.
        is_running = known is not None and is_active(known, snap.now.wall)
        starts_wall = wall_of(posted.starts_at)
        if starts_wall <= snap.now.wall < wall_of(posted.ends_at):
            starts_wall = known.starts_wall if known and is_running else snap.now.wall - _ROUNDING_S
        body = SilenceBody(
            [],
            until=posted.ends_at,
            starts=to_datetime(starts_wall) or posted.starts_at,
            reason=posted.comment,
            id=posted.id or str(uuid.UUID(secrets.token_hex(16), version=4)),
        )
        is_listed = known is not None and posted.created_by == known.author
        by = author(
            request, re.sub(r"( \([\w.-]+\))+$", "", posted.created_by) if is_listed else posted.created_by
        )
        silence = timed_silence(
            body, _matchers(posted, known, snap), known.kind if known else SilenceKind.SILENCE, by, snap
        )
        annotations = {name: masked(text) for name, text in sorted((posted.annotations or {}).items())}
        details = SilenceDetails(
            comment=masked(posted.comment), annotations=annotations, updated_wall=snap.now.wall
        )
        silence = replace(silence, details=details)
        await self.save(silence)
        return SilenceId(silence.id)

    @route("GET", "/api/v2/silence/{id}", Scope.READ)
    async def show_silence(self, request: web.Request) -> ListedSilence:
        """One silence, for `amtool silence update`."""
        return _listed_silence(self._silence(request.match_info["id"]), self._snapshot().now.wall)

    @route("DELETE", "/api/v2/silence/{id}", Scope.WRITE, errors=(409,))
    async def expire_silence(self, request: web.Request) -> SilenceId:
        """End a silence now, for `amtool silence expire`."""
        silence = self._silence(request.match_info["id"])
        if silence.ends_wall > self._snapshot().now.wall:
            await self.end(silence.id, silence.kind, author(request))
        return SilenceId(silence.id)

    def _silence(self, name: str) -> Silence:
        silence = self._snapshot().state.silences.get(name)
        if silence is None:
            raise NotFound("no silence has that id")
        return silence


def _matchers(posted: PostedSilence, known: Silence | None, snap: Snapshot) -> tuple[Matcher, ...]:
    """The posted matchers. One that is sent back unchanged keeps its glob or hash. Raises BadBody."""
    kept = {from_matcher(one): one for one in known.matchers} if known else {}
    matchers = tuple(kept.get(one) or to_matcher(one, label_key(snap.settings)) for one in posted.matchers)
    if not any(one.is_not or not matching.fits((one,), {}) for one in matchers):
        raise BadBody("at least one matcher must not match the empty string, or everything would be muted")
    if matching.fits(matchers, {}) and not (known and known.matchers == matchers):
        matchers += (_ONLY_ALERTS,)
    return matchers


def _state(silence: Silence, now_wall: float) -> str:
    inactive = "expired" if silence.ends_wall <= now_wall else "pending"
    return "active" if is_active(silence, now_wall) else inactive


def _order(silence: Silence, now_wall: float) -> tuple[int, float]:
    """Within each state, the one whose change is nearest comes first."""
    place = _STATES.index(_state(silence, now_wall))
    return place, (silence.ends_wall, silence.starts_wall, -silence.ends_wall)[place]


def _listed_silence(silence: Silence, now_wall: float) -> ListedSilence:
    details = silence.details or SilenceDetails(
        comment=silence.reason, annotations={}, updated_wall=silence.created_wall
    )
    *own, last = silence.matchers
    is_joined = own and last == _ONLY_ALERTS and matching.fits(own, {})
    return ListedSilence(
        id=silence.id,
        matchers=[from_matcher(one) for one in (own if is_joined else silence.matchers)],
        starts_at=to_datetime(min(silence.starts_wall, silence.ends_wall)),
        ends_at=to_datetime(silence.ends_wall),
        updated_at=to_datetime(details.updated_wall),
        created_by=silence.author,
        comment=details.comment,
        annotations=details.annotations,
        status=SilenceStatus(_state(silence, now_wall)),
    )
