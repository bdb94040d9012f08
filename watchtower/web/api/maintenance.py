"""Extending and editing maintenance. It is replaced by one entry of the log, so it never ceases to mute."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from datetime import datetime
from typing import Annotated

from aiohttp import web
from msgspec import Meta, Struct, field
from msgspec.structs import replace

from watchtower.core.formatting import to_datetime
from watchtower.core.model import Matcher, Silence, SilenceKind
from watchtower.core.rules import schedules
from watchtower.core.settings import Window
from watchtower.core.status import Snapshot
from watchtower.core.statuspage.maintenance import stands_for
from watchtower.web.api.silences import (
    WINDOW_PREFIX,
    Matchers,
    SilenceBody,
    SilencesApi,
    SilenceSet,
    is_active,
    parse_matchers,
    parse_seconds,
    preview_doc,
    silence_doc,
    timed_silence,
    wall_of,
    window_key,
)
from watchtower.web.auth import Scope, author
from watchtower.web.routes import (
    BadBody,
    Control,
    HttpError,
    LongText,
    NotFound,
    Resource,
    ShortText,
    json_body,
    route,
)


class MaintenanceChange(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What to change; the rest is kept. `extend` adds to the end, and `starts` alone keeps the length."""

    extend: Annotated[ShortText, Meta(examples=["1h"])] = ""
    for_: ShortText = field(name="for", default="")
    until: datetime | None = None
    starts: datetime | None = None
    matchers: Matchers | None = None
    reason: LongText | None = None
    public_text: LongText | None = None
    author: ShortText = ""


class MaintenanceApi(Resource):
    """The handler that changes maintenance. The forms also use `find`."""

    def __init__(self, snapshot: Callable[[], Snapshot], control: Control, silences: SilencesApi) -> None:
        super().__init__(snapshot, control)
        self._silences = silences

    @route("PATCH", "/api/v1/maintenance/{id}", Scope.WRITE, body=MaintenanceChange, errors=(409,))
    async def change_maintenance(self, request: web.Request) -> SilenceSet:
        """Extend or edit maintenance. With the `key` of an active window, extend that occurrence."""
        change, snap = await json_body(request, MaintenanceChange), self._snapshot()
        by, name = author(request, change.author), request.match_info["id"]
        known = self.find(name, by)
        if change == MaintenanceChange(author=change.author):
            raise BadBody("give what to change, as in extend: 1h")
        matchers = known.matchers if change.matchers is None else parse_matchers(change.matchers, snap)
        silence = changed(known, change, matchers, by, snap)
        if window := window_called(snap, name):
            is_later = silence.ends_wall > schedules.open_until(window, snap.now.wall)
            if not is_later or matchers != known.matchers:
                raise BadBody("a window of the configuration can only be extended here: change it there")
        await self._silences.save(silence)
        return SilenceSet(silence_doc(self._snapshot(), silence), await preview_doc(snap, matchers))

    def find(self, name: str, by: str) -> Silence:
        """The maintenance with this id or service, or the occurrence of a window. Raises HttpError."""
        snap = self._snapshot()
        if window := window_called(snap, name):
            return occurrence(window, by, snap)
        if name.startswith(WINDOW_PREFIX) and not snap.settings.service_called(name):
            raise NotFound("that window has been changed or removed: list the maintenance again")
        return self._silences.find(name, SilenceKind.MAINTENANCE)


def window_called(snap: Snapshot, key: str) -> Window | None:
    """The window of the configuration with this key."""
    return next((one for one in snap.settings.maintenance if window_key(one) == key), None)


def extension_of(window: Window, snap: Snapshot) -> Silence | None:
    """The one-time maintenance that stands for the active occurrence of a window, if any."""
    if not schedules.open_until(window, snap.now.wall):
        return None
    period = schedules.open_or_next(window, snap.now.wall)
    manual = (one for one in snap.state.silences.values() if one.kind is SilenceKind.MAINTENANCE)
    found = (one for one in manual if stands_for(one, window, *period, snap.settings))
    return max(found, key=lambda one: (one.ends_wall, one.id), default=None)


def occurrence(window: Window, by: str, snap: Snapshot) -> Silence:
    """The active occurrence of a window as one-time maintenance, which can outlast it. Raises HttpError."""
    now_wall = snap.now.wall
    starts_wall, ends_wall = schedules.open_or_next(window, now_wall)
    if not starts_wall <= now_wall < ends_wall:
        raise HttpError(409, "not changed", "this window is not active: change it in the configuration")
    if known := extension_of(window, snap):
        return known
    return Silence(
        id=hashlib.sha256(f"{window_key(window)} {starts_wall}".encode()).hexdigest()[:12],
        kind=SilenceKind.MAINTENANCE,
        matchers=window.match,
        author=by,
        reason=window.reason,
        starts_wall=starts_wall,
        ends_wall=ends_wall,
        created_wall=now_wall,
    ).with_public_text(window.public_text)


def changed(
    known: Silence, change: MaintenanceChange, matchers: tuple[Matcher, ...], by: str, snap: Snapshot
) -> Silence:
    """The maintenance after a change, which leaves its past alone. Raises HttpError."""
    now_wall = snap.now.wall
    if known.ends_wall <= now_wall:
        raise HttpError(409, "not changed", "it has ended already: plan a new one")
    if sum(map(bool, (change.extend, change.for_, change.until))) > 1:
        raise BadBody("give only one of extend, for and until")
    starts_wall = wall_of(change.starts, "starts") if change.starts else known.starts_wall
    if is_active(known, now_wall) and int(starts_wall) != int(known.starts_wall):
        raise BadBody("starts: it has begun, so its start cannot change")
    until = change.until
    if not (until or change.for_):
        more_s = parse_seconds(change.extend, "extend") if change.extend else 0.0
        until = to_datetime(known.ends_wall + starts_wall - known.starts_wall + more_s)
        if until is None:
            raise BadBody("its end would be too far away")
    if not is_active(known, now_wall):
        starts_wall = max(starts_wall, int(now_wall))  # nothing was muted before now
    body = SilenceBody(
        [],
        for_=change.for_,
        until=until,
        starts=to_datetime(starts_wall),
        reason=known.reason if change.reason is None else change.reason,
        public_text=(known.public_text or "") if change.public_text is None else change.public_text,
        id=known.id,
    )
    silence = timed_silence(body, matchers, SilenceKind.MAINTENANCE, by, snap)
    # Alertmanager's clients show the comment in `details` instead of the reason.
    return replace(silence, details=known.details) if silence.reason == known.reason else silence
