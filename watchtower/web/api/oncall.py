"""Who is on call, and swaps."""

from __future__ import annotations

import secrets
from datetime import datetime, timedelta
from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import Meta, Struct, field
from msgspec.structs import replace

from watchtower.core.commands import AddSwap, EndSwap
from watchtower.core.formatting import clean, suggestion, to_datetime
from watchtower.core.keys import InvalidValue
from watchtower.core.ledger.oncall import swap_refusal
from watchtower.core.model import REASON_MAX
from watchtower.core.records.oncall import Swap, Swaps
from watchtower.core.rules import oncall, schedules
from watchtower.core.settings import Settings
from watchtower.core.values import parse_duration
from watchtower.web.auth import Scope, author
from watchtower.web.filtering import Field, Listing, Query
from watchtower.web.routes import (
    BadBody,
    BadQuery,
    HttpError,
    NotFound,
    Param,
    Resource,
    ShortText,
    json_body,
    route,
)

AHEAD_MAX_S: Final = 366 * 86_400.0
YEARS: Final = range(1970, 3000)
_AT: Final = Param("at", "The time to look up. The default is now.", datetime, example="2027-01-04T09:00:00Z")


class SwapBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`person` is any channel. A time without an offset is in the rotation's zone.

    By default it starts now, and ends at the same local time on the next day.
    """

    person: ShortText
    starts: datetime | None = None
    until: datetime | None = None
    length: ShortText = field(default="", name="for")
    reason: Annotated[str, Meta(max_length=REASON_MAX)] = ""
    author: ShortText = ""


class SwapDoc(Struct, frozen=True, kw_only=True):
    """A period in which `person` is on call, regardless of whose turn it is."""

    id: str
    rotation: str
    person: str
    starts_at: datetime | None
    ends_at: datetime | None
    author: str
    reason: str


class ShiftDoc(Struct, frozen=True):
    """Who is on call. `until` is null if nobody else follows."""

    person: str
    until: datetime | None


class RotationDoc(Struct, frozen=True, kw_only=True):
    """A rotation. `swaps` are those that have not ended; of two that overlap, the later one applies."""

    name: str
    people: tuple[str, ...]
    timezone: str
    now: ShiftDoc
    next: ShiftDoc | None
    swaps: list[SwapDoc]


class OnCallDoc(Struct, frozen=True, omit_defaults=True):
    """All rotations at one time."""

    at: datetime | None
    rotations: list[RotationDoc]
    hint: str = ""


_ROTATIONS: Final = Listing[RotationDoc](
    fields=dict.fromkeys(
        ("name", "rotation"), Field(lambda one: one.name, lambda snap: snap.settings.rotations)
    ),
    own=(_AT,),
)


class OnCallApi(Resource):
    """Handlers for rotations. The page uses them too."""

    @route("GET", "/api/v1/oncall", Scope.READ, query=_ROTATIONS.params)
    async def on_call(self, request: web.Request) -> OnCallDoc:
        """Who is on call in each rotation, who is next, and the swaps."""
        snap = self._snapshot()
        at_wall = _read_time(request.query["at"]) if "at" in request.query else snap.now.wall
        query, doc = (
            Query(_ROTATIONS, snap, request.query),
            on_call_doc(snap.settings, snap.state.swaps, at_wall),
        )
        return OnCallDoc(doc.at, query.select(doc.rotations), query.hint)

    @route("POST", "/api/v1/oncall/{rotation}/swaps", Scope.WRITE, status=201, body=SwapBody, errors=(409,))
    async def add_swap(self, request: web.Request) -> SwapDoc:
        """Put `{"person": "bob"}` on call, by default for a day from now."""
        body = await json_body(request, SwapBody)
        return await self.swap(request.match_info["rotation"], body, author(request, body.author))

    @route("DELETE", "/api/v1/swaps/{id}", Scope.WRITE, errors=(409,))
    async def end_swap(self, request: web.Request) -> SwapDoc:
        """End a swap now, or cancel one that has not begun."""
        snap = self._snapshot()
        swap = next((one for one in snap.state.swaps or () if one.id == request.match_info["id"]), None)
        if swap is None:
            raise NotFound("there is no swap with that id")
        await self._propose(EndSwap(id=swap.id, at_wall=snap.now.wall), "not ended")
        return _swap_doc(replace(swap, ends_wall=max(swap.starts_wall, snap.now.wall)))

    async def swap(self, name: str, body: SwapBody, by: str) -> SwapDoc:
        """Write a swap to the ledger. Raises HttpError."""
        snap = self._snapshot()
        rotations, channels = snap.settings.rotations, snap.settings.alert_channels
        if name not in rotations:
            hint = suggestion(name, rotations) if rotations else "add one under `rotations:`"
            raise NotFound(f"unknown rotation: {hint}")
        if body.person not in channels:
            raise BadBody(f"person: no channel for alerts has this name; {suggestion(body.person, channels)}")
        starts_wall, ends_wall = _period(body, rotations[name].timezone, snap.now.wall)
        swap = Swap(
            id=secrets.token_hex(4),
            rotation=name,
            person=body.person,
            starts_wall=starts_wall,
            ends_wall=ends_wall,
            author=by,
            reason=clean(body.reason, REASON_MAX),
        )
        command = AddSwap(swap=swap, at_wall=snap.now.wall)
        if refusal := swap_refusal(snap.state, command):
            raise HttpError(409, "not swapped", refusal)
        await self._propose(command, "not swapped")
        return _swap_doc(swap)


def on_call_doc(settings: Settings, swaps: Swaps, at_wall: float) -> OnCallDoc:
    """The rotations at `at_wall`."""
    docs = []
    for name, rotation in settings.rotations.items():
        coming = tuple(one for one in oncall.swaps_of(name, settings, swaps) if one.ends_wall > at_wall)
        found = oncall.shifts(name, settings, coming, at_wall)
        shifts = (ShiftDoc(one.person, to_datetime(one.until_wall)) for one in found)
        docs.append(
            RotationDoc(
                name=name,
                people=rotation.people,
                timezone=rotation.timezone,
                now=next(shifts),
                next=next(shifts, None),
                swaps=[_swap_doc(one) for one in coming],
            )
        )
    return OnCallDoc(to_datetime(at_wall), docs)


def _read_time(text: str) -> float:
    try:
        at = msgspec.convert(text, datetime)
    except msgspec.ValidationError:
        at = None
    if at is None or at.tzinfo is None or at.year not in YEARS:
        raise BadQuery("at: write a time like 2026-12-07T09:00:00Z")
    return at.timestamp()


def _period(body: SwapBody, timezone: str, now_wall: float) -> tuple[float, float]:
    """Start and end of a swap. It never starts in the past, which would change who was on call."""
    zone = schedules.zone(timezone)
    starts_wall, until_wall = (
        at.replace(tzinfo=at.tzinfo or zone).timestamp() if at else now_wall
        for at in (body.starts, body.until)
    )
    if body.until and body.length:
        raise BadBody("give either `for` or `until`")
    try:
        length_s = parse_duration(body.length or "1d")
    except InvalidValue as error:
        raise BadBody(f"for: {error.what}; {error.fix}") from None
    if max(abs(starts_wall - now_wall), until_wall - now_wall, length_s) > AHEAD_MAX_S:
        raise BadBody("a swap must be within a year from now")
    if not body.until:
        # Whole days are calendar days, even across a daylight saving change.
        days, rest_s = divmod(length_s, 86_400)
        start = datetime.fromtimestamp(starts_wall, zone)
        until_wall = ((start + timedelta(days=days)).timestamp() if days else starts_wall) + rest_s
    if until_wall <= max(starts_wall, now_wall):
        raise BadBody("a swap must end in the future, and after it starts")
    return max(starts_wall, now_wall), until_wall


def _swap_doc(swap: Swap) -> SwapDoc:
    return SwapDoc(
        id=swap.id,
        rotation=swap.rotation,
        person=swap.person,
        starts_at=to_datetime(swap.starts_wall),
        ends_at=to_datetime(swap.ends_wall),
        author=swap.author,
        reason=swap.reason,
    )
