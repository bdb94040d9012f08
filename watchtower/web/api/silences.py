"""Silences and maintenance: listing, previewing, setting and ending them.

Maintenance that is started by hand is a silence of another kind. core/alerting/muting.py applies both.
"""

from __future__ import annotations

import hashlib
import math
import re
import secrets
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from itertools import islice, product, takewhile
from typing import Annotated, Any, Final

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType, field
from msgspec.structs import replace

from watchtower.core.alerting import muting
from watchtower.core.alerting.context import severity
from watchtower.core.commands import EndSilence, SetSilence
from watchtower.core.formatting import clean, listed, redact, shown_key, suggestion, to_datetime
from watchtower.core.keys import InvalidValue
from watchtower.core.model import (
    AUTHOR_MAX,
    MATCHERS_MAX,
    PUBLIC_TEXT_MAX,
    REASON_MAX,
    Matcher,
    Silence,
    SilenceKind,
    Syntax,
)
from watchtower.core.rules import matching, schedules
from watchtower.core.rules.action_links import label_key
from watchtower.core.rules.filters import Filters
from watchtower.core.rules.urgency import FAILING
from watchtower.core.schema import label_matchers
from watchtower.core.schema.label_matchers import NoMatcher
from watchtower.core.schema.prometheus import shown_labels
from watchtower.core.settings import Settings, Window
from watchtower.core.status import Snapshot
from watchtower.core.statuspage.post_text import clean_line
from watchtower.core.values import parse_duration
from watchtower.web.api.incidents import IncidentDoc, incident_docs
from watchtower.web.api.names import find_service
from watchtower.web.auth import Scope, author
from watchtower.web.caching import in_thread_if_large
from watchtower.web.filtering import Listing, Query, one_of
from watchtower.web.routes import (
    BadBody,
    LongText,
    NotFound,
    Resource,
    ShortText,
    json_body,
    json_response,
    route,
)

SILENCE_MAX_S: Final = 366 * 86_400.0
STARTS_WITHIN_S: Final = 366 * 86_400.0
SILENCE_BYTES_MAX: Final = 24_576
WINDOW_PREFIX: Final = "config-"
_TICKS_MAX: Final = 200
_UPCOMING: Final = 3
_WORD: Final = re.compile(r'\{.*\}|(?:"(?:\\.|[^"\\])*"|\S)+')
"""A space separates the matchers of a form, but not within quotes or braces."""
_STATES: Final = ("active", "waits", "over")
_PHASES: Final = ("active", "pending", "ended")
"""What filters and commands call the _STATES."""
Matchers = Annotated[list[LongText], Meta(max_length=MATCHERS_MAX, examples=[["service=shop"]])]


class MatcherDoc(Struct, frozen=True, kw_only=True):
    """A condition: `label` matches one of the globs, or with `is_not` none of them.

    With the `syntax` `text` or `regex`, it is Alertmanager's and has one pattern.
    """

    label: str
    patterns: list[str]
    is_not: bool
    syntax: Syntax | UnsetType = UNSET


class SilenceDoc(Struct, frozen=True, kw_only=True):
    """A silence or manual maintenance. `state` is `waits` (not started), `active` or `over` (ended)."""

    id: str
    kind: SilenceKind
    state: str
    text: str
    matchers: list[MatcherDoc]
    author: str
    reason: str
    starts_at: datetime | None
    ends_at: datetime | None
    created_at: datetime | None
    public_text: str | UnsetType = UNSET


class WindowDoc(Struct, frozen=True, kw_only=True):
    """Scheduled maintenance.

    `open_until` is set while it is active. The other times belong to the next window, and `upcoming` has the
    next three starts. `key` changes with every edit of the entry.
    """

    text: str
    matchers: list[MatcherDoc]
    cron: str
    timezone: str
    reason: str
    active: bool
    open_until: datetime | None
    starts_at: datetime | None
    ends_at: datetime | None
    for_s: float
    upcoming: list[datetime]
    public_text: str
    key: str


class PreviewDoc(Struct, frozen=True, kw_only=True):
    """What matchers match now: `services`, `others` (such as peers), and open `incidents`.

    `count` is their total, `text` the matchers as they were parsed.
    """

    text: str
    services: list[str]
    others: list[str]
    incidents: list[IncidentDoc]
    count: int


class SilenceList(Struct, frozen=True, omit_defaults=True):
    """Silences, active ones first."""

    silences: list[SilenceDoc]
    hint: str = ""


class MaintenanceList(Struct, frozen=True, omit_defaults=True):
    """Manual and scheduled maintenance."""

    maintenance: list[SilenceDoc]
    windows: list[WindowDoc]
    hint: str = ""


class SilenceSet(Struct, frozen=True):
    """A new or replaced silence, and what it matches."""

    silence: SilenceDoc
    hits: PreviewDoc


class SilenceBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A silence, `for` a duration or `until` a time. `id` names one to replace.

    Only maintenance takes a `public_text`, which status pages show.
    """

    matchers: Matchers
    for_: Annotated[ShortText, Meta(examples=["2h"])] = field(name="for", default="")
    until: datetime | None = None
    starts: datetime | None = None
    reason: LongText = ""
    author: ShortText = ""
    id: ShortText = ""
    public_text: LongText | None = None


class PreviewBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Matchers to try."""

    matchers: Matchers


def _phase(entry: SilenceDoc | WindowDoc) -> str:
    if isinstance(entry, SilenceDoc):
        return _PHASES[_STATES.index(entry.state)]
    return "active" if entry.active else "pending" if entry.starts_at else "ended"


def _texts_about(query: Query[Any]) -> set[str]:
    """The silences and windows, by their text, that can mute a selected service or name a selected label."""
    settings = query.snap.settings
    rows = [
        *(one.matchers for one in query.snap.state.silences.values()),
        *(one.match for one in settings.maintenance),
    ]
    index = matching.Index(matching.after_renames(row, settings) for row in rows)
    wanted = [matcher for one in query.filters for matcher in one.matchers]
    of_severity = [one for one in wanted if one.label == "severity"]
    found: set[int] = set()
    for name, level in product(query.services, FAILING):
        if len(found) == len(rows):
            break
        facts = matching.facts(name, level, severity(name, level, settings), settings)
        found.update(index.fitting(facts) if matching.fits(of_severity, facts) else ())
    found.update(
        at for at, row in enumerate(rows) if wanted and all(_is_named_in(row, one) for one in wanted)
    )
    return {matching.shown(rows[at]) for at in found}


def _is_named_in(row: tuple[Matcher, ...], wanted: Matcher) -> bool:
    """Whether a silence tests this label, for a value that is wanted. This finds those for alerts."""

    def accepts(one: Matcher, other: Matcher) -> bool:
        values = () if other.is_not else label_matchers.examples(other)
        return any(matching.fits((one,), {one.label: value}) for value in values)

    return any(
        one == wanted or accepts(one, wanted) or accepts(wanted, one)
        for one in row
        if one.label == wanted.label
    )


_ENTRIES: Final = Listing[SilenceDoc | WindowDoc](
    statuses=one_of(_PHASES, lambda _, one: _phase(one)),
    is_about=lambda query, one: one.text in query.once(_texts_about),
    strict=("state",),
)


class SilencesApi(Resource):
    """Handlers for silences and maintenance. Forms and action links also use `save` and `end`."""

    @route("GET", "/api/v1/silences", Scope.READ, query=_ENTRIES.params)
    async def list_silences(self, request: web.Request) -> SilenceList:
        """Silences: active ones first, then pending and ended ones."""
        query = Query(_ENTRIES, self._snapshot(), request.query)
        found = [one for one in silence_docs(query.snap, SilenceKind.SILENCE) if query.accepts(one)]
        return SilenceList(found, query.hint)

    @route("POST", "/api/v1/silences", Scope.WRITE, SilenceSet, body=SilenceBody, also=(201,), errors=(409,))
    async def set_silence(self, request: web.Request) -> web.Response:
        """Create a silence (201) or replace one (200)."""
        return await self._set(request, SilenceKind.SILENCE)

    @route("GET", "/api/v1/silences/{id}", Scope.READ)
    async def get_silence(self, request: web.Request) -> SilenceDoc:
        """One silence."""
        return silence_doc(self._snapshot(), self.find(request.match_info["id"], SilenceKind.SILENCE))

    @route("DELETE", "/api/v1/silences/{id}", Scope.WRITE, errors=(409,))
    async def end_silence(self, request: web.Request) -> SilenceDoc:
        """End a silence now. It stays listed for a day."""
        return await self.end(request.match_info["id"], SilenceKind.SILENCE, author(request))

    @route("POST", "/api/v1/silences/preview", Scope.READ, body=PreviewBody)
    async def preview(self, request: web.Request) -> PreviewDoc:
        """What `{"matchers": [...]}` would mute now."""
        body, snap = await json_body(request, PreviewBody), self._snapshot()
        return await preview_doc(snap, parse_matchers(body.matchers, snap))

    @route("GET", "/api/v1/maintenance", Scope.READ, query=_ENTRIES.params)
    async def list_maintenance(self, request: web.Request) -> MaintenanceList:
        """Maintenance that was started by hand, and the windows of the configuration."""
        query = Query(_ENTRIES, self._snapshot(), request.query)
        manual = [one for one in silence_docs(query.snap, SilenceKind.MAINTENANCE) if query.accepts(one)]
        windows = [one for one in window_docs(query.snap) if query.accepts(one)]
        return MaintenanceList(manual, windows, query.hint)

    @route(
        "POST", "/api/v1/maintenance", Scope.WRITE, SilenceSet, body=SilenceBody, also=(201,), errors=(409,)
    )
    async def set_maintenance(self, request: web.Request) -> web.Response:
        """Start maintenance, with the same body as a silence."""
        return await self._set(request, SilenceKind.MAINTENANCE)

    @route("GET", "/api/v1/maintenance/{id}", Scope.READ)
    async def get_maintenance(self, request: web.Request) -> SilenceDoc:
        """One maintenance that was started by hand."""
        return silence_doc(self._snapshot(), self.find(request.match_info["id"], SilenceKind.MAINTENANCE))

    @route("DELETE", "/api/v1/maintenance/{id}", Scope.WRITE, errors=(409,))
    async def end_maintenance(self, request: web.Request) -> SilenceDoc:
        """End maintenance now."""
        return await self.end(request.match_info["id"], SilenceKind.MAINTENANCE, author(request))

    async def save(self, silence: Silence) -> None:
        """Write a silence to the ledger. Raises HttpError."""
        await self._require_writable()
        if len(msgspec.json.encode(silence)) > SILENCE_BYTES_MAX:
            raise BadBody(f"a silence may have at most {SILENCE_BYTES_MAX} bytes")
        await self._propose(SetSilence(silence=silence), "not set")

    async def end(self, name: str, kind: SilenceKind, by: str) -> SilenceDoc:
        """End a silence now. Raises HttpError."""
        silence = self.find(name, kind)
        await self._propose(EndSilence(id=silence.id, by=by, at_wall=self._snapshot().now.wall), "not ended")
        snap = self._snapshot()
        return silence_doc(snap, snap.state.silences.get(silence.id, silence))

    async def _set(self, request: web.Request, kind: SilenceKind) -> web.Response:
        body, snap = await json_body(request, SilenceBody), self._snapshot()
        silence = parse_silence(body, kind, author(request, body.author), snap)
        hits = await preview_doc(snap, silence.matchers)
        await self.save(silence)
        doc = SilenceSet(silence_doc(self._snapshot(), silence), hits)
        return json_response(doc, status=200 if body.id else 201)

    def find(self, name: str, kind: SilenceKind) -> Silence:
        """The silence with this id, or the only active one of this service. Raises NotFound."""
        silences = self._snapshot().state.silences
        silence = silences.get(name)
        if silence is not None and silence.kind is kind:
            return silence
        if silence is not None:
            raise NotFound(f"{name} is a {silence.kind}, not a {kind}")
        if service := find_service(self._snapshot().settings, name):
            return _only_one_of(service.name, kind, self._snapshot())
        known = [one.id for one in silences.values() if one.kind is kind]
        raise NotFound(f"no {kind} has that id: {suggestion(name, known)}")


def _only_one_of(name: str, kind: SilenceKind, snap: Snapshot) -> Silence:
    """The one active silence that is for this service alone. Raises NotFound.

    Any other must be named by its id. Ending it would alert for other services, or cancel a later one.
    """
    query = Query(_ENTRIES, snap, {"service": name, "ended": "false"})
    entries = [one for one in silence_docs(snap, kind) if query.accepts(one)]
    own = [one for one in entries if one.state == "active" and _is_only_for(name, one, snap.settings)]
    if len(own) == 1:
        return snap.state.silences[own[0].id]
    if entries:
        choices = listed([f"{one.id} ({one.text}, {_phase(one)})" for one in entries], 5)
        raise NotFound(f"{name} has no single active {kind} of its own; give an id: {choices}")
    others = (other for other in SilenceKind if any(map(query.accepts, silence_docs(snap, other))))
    if other := next(others, None):
        raise NotFound(f"{name} has a {other}, not a {kind}")
    if key := next((one.key for one in window_docs(snap) if one.active and query.accepts(one)), ""):
        raise NotFound(f"{name} is in a maintenance window of the configuration, which has the id {key}")
    raise NotFound(f"{name} has no {kind}")


def _is_only_for(name: str, silence: SilenceDoc, settings: Settings) -> bool:
    names = {name, *settings.former_names.get(name, ())}
    return any(
        one.label == "service" and not one.is_not and set(one.patterns) <= names for one in silence.matchers
    )


def silence_docs(snap: Snapshot, kind: SilenceKind) -> list[SilenceDoc]:
    """The silences of a kind: active, then future, then ended."""
    docs = [silence_doc(snap, one) for one in snap.state.silences.values() if one.kind is kind]
    return sorted(docs, key=lambda doc: (_STATES.index(doc.state), str(doc.ends_at), doc.id))


def silence_doc(snap: Snapshot, silence: Silence) -> SilenceDoc:
    """A silence as it is now."""
    return SilenceDoc(
        id=silence.id,
        kind=silence.kind,
        state=_state(silence, snap.now.wall),
        text=matching.shown(silence.matchers),
        matchers=_matcher_docs(silence.matchers),
        author=silence.author,
        reason=silence.reason,
        starts_at=to_datetime(silence.starts_wall),
        ends_at=to_datetime(silence.ends_wall),
        created_at=to_datetime(silence.created_wall),
        public_text=silence.public_text,
    )


async def preview_doc(snap: Snapshot, matchers: tuple[Matcher, ...]) -> PreviewDoc:
    """The subjects that the matchers cover in any status, and the open incidents that they match."""
    return await in_thread_if_large(snap.settings, _preview, snap, matchers)


def _preview(snap: Snapshot, matchers: tuple[Matcher, ...]) -> PreviewDoc:
    settings = snap.settings.unpaused  # a service may be resumed meanwhile
    found = muting.preview(snap.state, settings, matching.after_renames(matchers, settings))
    known = settings.services
    return PreviewDoc(
        text=matching.shown(matchers),
        services=[name for name in found.subjects if name in known],
        others=[name for name in found.subjects if name not in known],
        incidents=incident_docs(snap, [snap.state.incidents[number] for number in found.incidents]),
        count=len(found.subjects) + len(found.incidents),
    )


def window_docs(snap: Snapshot) -> list[WindowDoc]:
    """Scheduled maintenance, in the order of the configuration."""
    return [window_doc(window, snap.now.wall) for window in snap.settings.maintenance]


def is_active(silence: Silence, now_wall: float) -> bool:
    """True from the start of a silence until its end."""
    return silence.starts_wall <= now_wall < silence.ends_wall


def _state(silence: Silence, now_wall: float) -> str:
    if is_active(silence, now_wall):
        return "active"
    return "waits" if now_wall < silence.starts_wall else "over"


def _matcher_docs(matchers: Iterable[Matcher]) -> list[MatcherDoc]:
    return [
        MatcherDoc(label=one.label, patterns=list(one.patterns), is_not=one.is_not, syntax=one.syntax)
        for one in matchers
    ]


def window_key(window: Window) -> str:
    """A name for an entry of the configuration. Unlike its position, it never comes to mean another."""
    return WINDOW_PREFIX + hashlib.sha256(msgspec.json.encode(window)).hexdigest()[:10]


def window_doc(window: Window, now_wall: float) -> WindowDoc:
    """A window as it is now."""
    open_until_wall = schedules.open_until(window, now_wall)
    starts_wall, ends_wall = _next_window(window, now_wall)
    starts = schedules.due_between(window.cron, window.timezone, now_wall, math.inf) if window.cron else ()
    return WindowDoc(
        text=matching.shown(window.match),
        matchers=_matcher_docs(window.match),
        cron=window.cron,
        timezone=window.timezone,
        reason=window.reason,
        active=open_until_wall > 0,
        open_until=to_datetime(open_until_wall),
        starts_at=to_datetime(starts_wall),
        ends_at=to_datetime(ends_wall),
        for_s=window.for_s,
        upcoming=list(
            filter(
                None,
                map(to_datetime, [*islice(takewhile(math.isfinite, starts), _UPCOMING)] or [starts_wall]),
            )
        ),
        public_text=window.public_text,
        key=window_key(window),
    )


def _next_window(window: Window, now_wall: float) -> tuple[float, float]:
    """Start and end of the next window; zeros if there is none."""
    if window.cron:
        starts = schedules.due_between(window.cron, window.timezone, now_wall, math.inf)
        start_wall = next(starts, 0.0)
        if not math.isfinite(start_wall) or not start_wall:
            return 0.0, 0.0
        return start_wall, schedules.ends_wall(start_wall, window.for_s, window.timezone)
    return (window.start_wall, window.end_wall) if window.start_wall > now_wall else (0.0, 0.0)


# Validating requests


def parse_silence(body: SilenceBody, kind: SilenceKind, by: str, snap: Snapshot) -> Silence:
    """The silence that a body describes. Raises BadBody."""
    known = snap.state.silences.get(body.id)
    if body.id and (known is None or known.kind is not kind):
        raise BadBody(f"id: no {kind} has that id; leave it out for a new one")
    return timed_silence(body, parse_matchers(body.matchers, snap), kind, by, snap)


def timed_silence(
    body: SilenceBody, matchers: tuple[Matcher, ...], kind: SilenceKind, by: str, snap: Snapshot
) -> Silence:
    """Like `parse_silence`, but with the given matchers instead of the body's."""
    now_wall, known = snap.now.wall, snap.state.silences.get(body.id)
    # Rounded up, "now" would be in the future, and the silence would be shown as planned.
    starts_wall = wall_of(body.starts, "starts") if body.starts else math.floor(now_wall * 1000) / 1000
    if starts_wall > now_wall + STARTS_WITHIN_S:
        raise BadBody("starts: must be at most a year from now")
    ends_wall = _ends_wall(body, max(starts_wall, now_wall) if body.starts else starts_wall)
    if starts_wall < ends_wall <= now_wall:
        raise BadBody("this period is in the past: check the date")
    if ends_wall <= max(starts_wall, now_wall):
        raise BadBody(f"{'for' if body.for_ else 'until'}: this ends before it starts")
    if ends_wall - starts_wall > SILENCE_MAX_S:
        raise BadBody(
            "a silence may last at most 366 days: to mute something permanently, change the configuration"
        )
    if body.public_text and kind is not SilenceKind.MAINTENANCE:
        raise BadBody("public_text: only maintenance is shown to customers")
    silence = Silence(
        id=body.id or secrets.token_hex(6),
        kind=kind,
        matchers=matchers,
        author=by,
        reason=clean(body.reason, REASON_MAX),
        starts_wall=round(starts_wall, 3),
        ends_wall=round(ends_wall, 3),
        created_wall=known.created_wall if known else now_wall,
    ).with_public_text(clean_line(body.public_text or "", PUBLIC_TEXT_MAX))
    if known is None or kind is not SilenceKind.MAINTENANCE:
        return silence
    if body.public_text is None:  # Alertmanager's clients do not know the field
        silence = replace(silence, public_text=known.public_text)
    return _in_place_of(known, silence, snap)


def _in_place_of(known: Silence, silence: Silence, snap: Snapshot) -> Silence:
    """Maintenance that replaces `known`. The public history takes nothing before this moment from it."""
    now_wall = snap.now.wall
    if known.ends_wall <= now_wall:
        return replace(silence, created_wall=now_wall)
    if is_active(known, now_wall) and is_active(silence, now_wall):
        silence = replace(silence, starts_wall=known.starts_wall)
    return replace(silence, edited_wall=now_wall)


def for_services(body: SilenceBody, names: Sequence[str]) -> list[SilenceBody]:
    """`body` limited to these services, if any, in as many silences as their names need. Raises BadBody."""
    if len(names) > _TICKS_MAX:
        raise BadBody(f"tick at most {_TICKS_MAX} services, or use a matcher like group=web")
    parts = (names[at : at + matching.PATTERNS_MAX] for at in range(0, len(names), matching.PATTERNS_MAX))
    return [replace(body, matchers=[f"service={','.join(one)}", *body.matchers]) for one in parts] or [body]


def as_one(silences: Sequence[Silence]) -> Silence:
    """The silences of `for_services` together, for a preview."""
    return replace(silences[0], matchers=together([one.matchers for one in silences]))


def together(rows: Sequence[tuple[Matcher, ...]]) -> tuple[Matcher, ...]:
    """One row of matchers for rows that differ only in their services."""
    return tuple(
        replace(alike[0], patterns=tuple(dict.fromkeys(text for one in alike for text in one.patterns)))
        for alike in zip(*rows, strict=False)
    )


def silence_from_form(values: Mapping[str, object]) -> SilenceBody:
    """Convert the fields of a form, where times default to UTC. Raises BadBody."""
    text = {key: value.strip() for key, value in values.items() if isinstance(value, str)}
    if any(len(value) > REASON_MAX * 5 for value in text.values()):
        raise BadBody("one of the fields is too long")
    starts, until = text.get("starts", ""), text.get("until", "")
    is_maintenance = text.get("kind") == SilenceKind.MAINTENANCE
    body = SilenceBody(
        matchers=_WORD.findall(text.get("matchers", ""))[: MATCHERS_MAX + 1],
        for_="" if until else text.get("for", ""),
        until=form_time(until, "until") if until else None,
        starts=form_time(starts, "starts") if starts else None,
        reason=text.get("reason", ""),
        author=text.get("author", "")[:AUTHOR_MAX],
        public_text=text.get("public_text", "") if is_maintenance else None,
    )
    if body.starts is None:
        return body
    # The API counts a duration from now if the start is past. In a form, such a start is a mistyped day.
    ends_wall = _ends_wall(body, wall_of(body.starts, "starts"))
    return replace(body, for_="", until=to_datetime(ends_wall))


def parse_matchers(texts: list[str], snap: Snapshot) -> tuple[Matcher, ...]:
    """Raises BadBody for a matcher that is invalid or can match nothing in the configuration."""
    known = matching.known(snap.settings)
    known["service"].update(snap.settings.paused_services)  # it may be resumed meanwhile
    # A built-in experiment can fail without being in the file.
    known["service"].update(one.service for one in snap.state.incidents.values() if one.is_open)
    for alert in (snap.state.alerts or {}).values():
        for label, value in (*alert.labels.items(), *shown_labels(alert).items()):
            known.setdefault(label, set()).add(value)
    found: list[Matcher] = []
    for text in matching.with_names_joined(texts):
        try:
            found += matching.read_text(
                _with_titles_resolved(text, known, snap.settings), known, label_key(snap.settings)
            )
        except NoMatcher as error:
            for_label = "" if text in texts else " (for a label, write it like team=payments)"
            raise BadBody(f"matcher {shown_key(redact(text))}: {error}{for_label}") from None
    if not 1 <= len(found) <= MATCHERS_MAX:
        raise BadBody(f"1 to {MATCHERS_MAX} matchers are needed, as in team=shop or service=shop-*")
    return tuple(found)


def _with_titles_resolved(text: str, known: matching.Known, settings: Settings) -> str:
    """`service=My Blog` as `service=my-blog`. A value that something has keeps its meaning."""
    label, _, value = text.partition("=")
    if label != "service" or label_matchers.is_alertmanager_syntax(text):
        return text
    name_of = settings.cached(Filters).service_name
    words = map(str.strip, value.split(","))
    return "service=" + ",".join(word if word in known[label] else name_of(word) for word in words)


def form_time(text: str, key: str) -> datetime:
    """The time in a field of a form, by default in UTC. Raises BadBody."""
    try:
        at = datetime.fromisoformat(text)
    except ValueError:
        raise BadBody(f"{key}: write it like 2026-11-01 18:00, in UTC") from None
    return at if at.tzinfo else at.replace(tzinfo=UTC)


def _ends_wall(body: SilenceBody, begins_wall: float) -> float:
    if bool(body.for_) is bool(body.until):
        raise BadBody("give a duration (for: 2h) or an end (until: 2026-11-01T18:00:00Z)")
    if body.until is not None:
        return wall_of(body.until, "until")
    return begins_wall + parse_seconds(body.for_, "for")


def parse_seconds(text: str, key: str) -> float:
    """The duration in the field `key`. Raises BadBody."""
    try:
        return parse_duration(text)
    except InvalidValue as error:
        raise BadBody(f"{key}: {error.what}; {error.fix}") from None


def wall_of(at: datetime, key: str) -> float:
    """The time in the field `key`, which must have a zone. Raises BadBody."""
    if at.tzinfo is None:
        raise BadBody(f"{key}: add the time zone, as in 2026-11-01T18:00:00Z or +01:00")
    return at.timestamp()
