"""The files of a status page, made from its public document. Peers serve them, and an export writes them.

The page is one file with its style and script, and all its links are relative, so it works on any host and
below any path. Its Content-Security-Policy allows those two by their hashes.
"""

from __future__ import annotations

import base64
import hashlib
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from functools import cache, lru_cache
from pathlib import Path
from typing import Final
from urllib.parse import quote

import jinja2
import msgspec
from markupsafe import Markup
from msgspec import Struct

from watchtower.core.formatting import coarse_duration, listed, plural, rfc3339, utc, zoned_time
from watchtower.core.history.spans import DAY_S
from watchtower.core.records.statuspage_rows import AnnouncementKind, feed_id
from watchtower.core.schema.statuspage import colour_on
from watchtower.core.statuspage.maintenance import WITHDRAWN_S
from watchtower.core.statuspage.post_text import split_links
from watchtower.web import charts
from watchtower.web.statuspage import badges
from watchtower.web.statuspage.document import (
    DAYS,
    PublicAnnouncement,
    PublicComponent,
    PublicDay,
    PublicIncident,
    PublicOutage,
    PublicPage,
    PublicStatus,
)

INDEX: Final = "index.html"
FEED: Final = "feed.atom"
DOCUMENT: Final = "status.json"
ENTRIES_MAX: Final = 200
SHORT_ROWS: Final = 25
"""A longer page has a search field, and lists failing rows and their headings first."""
_TEMPLATES: Final = Path(__file__).parent / "templates"
_NEVER: Final = datetime.fromtimestamp(1, UTC)
_ICONS: Final = {
    PublicStatus.OPERATIONAL: "m6 10.3 2.8 2.8L14 7.4",
    PublicStatus.DEGRADED: "M6 10h8",
    PublicStatus.PARTIAL: "M10 5.5V11m0 3.4v.1",
    PublicStatus.OUTAGE: "m7 7 6 6m0-6-6 6",
    PublicStatus.MAINTENANCE: "M10 5.5V10l3 2",
    PublicStatus.NO_DATA: "M7.5 7.7c0-3 5-3 5 0 0 1.8-2.5 1.6-2.5 3.5m0 3.4v.1",
}
_ANNOUNCEMENTS: Final = {
    AnnouncementKind.PLANNED: ("Planned maintenance", "From {start} to {end}."),
    AnnouncementKind.CANCELLED: (
        "Maintenance cancelled",
        "It was planned for {start}, and will not take place then.",
    ),
    AnnouncementKind.ENDED_EARLY: (
        "Maintenance ended early",
        "It was planned until {end}, and ended at {at}.",
    ),
    AnnouncementKind.RESCHEDULED: (
        "Maintenance rescheduled",
        "The plan for {start} to {end} is cancelled. The new times have their own entry.",
    ),
}


def file_names(page: PublicPage) -> list[str]:
    """All files but the logo."""
    ids = (id_ for one in page.components for id_ in (one.id, *one.former_ids))
    rows = (f"badge/{id_}/{kind}" for id_ in ids for kind in ("status", "uptime"))
    return [
        DOCUMENT,
        FEED,
        INDEX,
        *(f"{stem}.{suffix}" for stem in ("badge", *rows) for suffix in ("svg", "json")),
    ]


def file(page: PublicPage, name: str) -> bytes:
    """One of `file_names`."""
    if name == INDEX:
        return html(page, "")
    if name == FEED:
        return _feed(page)
    if name == DOCUMENT:
        return msgspec.json.encode(page)
    stem, _, suffix = name.rpartition(".")
    badge = _badge(page, stem)
    return badges.svg(badge) if suffix == "svg" else msgspec.json.encode(badge)


def _badge(page: PublicPage, stem: str) -> badges.Badge:
    if stem == "badge":
        text = "some systems down" if page.is_partly_down else page.status.text
        return badges.Badge(page.title, text, badges.COLOURS[page.colour])
    _, wanted, kind = stem.split("/")
    row = next(one for one in page.components if wanted in (one.id, *one.former_ids))
    if kind == "status":
        return badges.of_status(row.name, row.status)
    return badges.of_uptime(f"{row.name} {DAYS}d", row.uptime, row.uptime_text)


# The page


def html(page: PublicPage, folder: str) -> bytes:
    """The page. `folder` leads from its address to its other files: "" or `customers/`."""
    order = list(PublicStatus)
    failing = sorted(
        (one for one in page.components if one.status.is_failing), key=lambda one: order.index(one.status)
    )
    others = [one for one in page.components if not one.status.is_failing]
    past: list[PublicIncident | PublicOutage] = [one for one in page.incidents if not one.is_current]
    past += (one for one in page.outages if (one.ended_at or one.last_seen_at) and not one.incident)
    past.sort(
        key=lambda one: one.started_at if isinstance(one, PublicOutage) else one.updates[0].at, reverse=True
    )
    # For some seconds after an outage, a row also has the warning that follows it. That one is first.
    ongoing = [one for one in page.outages if not (one.ended_at or one.last_seen_at)]
    is_long = len(page.components) > SHORT_ROWS
    has_headings = any(row.heading for row in page.components)
    by_heading: dict[str, list[PublicComponent]] = {}
    for row in failing + others if is_long else page.components:
        by_heading.setdefault(row.heading or "Other services", []).append(row)
    return _render(
        "page.html",
        page=page,
        folder=folder,
        is_long=is_long,
        by_heading=by_heading,
        has_headings=has_headings,
        failing=failing,
        since={one.component: one.started_at for one in reversed(ongoing)},
        past=past,
        folded=_by_incident(page),
        policy=policy(page.accent),
        favicon=folder + page.logo if page.logo else _favicon(page.accent),
        style=Markup(_style(page.accent)),  # noqa: S704 - our file and a validated colour
        script=Markup(_source("page.js")),  # noqa: S704 - our file
    )


def _by_incident(page: PublicPage) -> dict[str, list[PublicOutage]]:
    """The outages that are part of each posted incident, the earliest first."""
    found: dict[str, list[PublicOutage]] = {one.id: [] for one in page.incidents}
    for outage in reversed(page.outages):
        if outage.incident:
            found.setdefault(outage.incident, []).append(outage)
    return found


def _lasted(outage: PublicOutage) -> str:
    return coarse_duration(((outage.ended_at or outage.started_at) - outage.started_at).total_seconds())


def _summary(outage: PublicOutage) -> str:
    title = f"{outage.component}: {outage.status.text}"
    if not outage.ended_at:
        return f"{title}, recovery not confirmed"
    if _seen_later(outage):
        return f"{title}, lasted at least {_lasted(outage)}"
    return f"{title}, lasted {_lasted(outage)}"


def _seen_later(outage: PublicOutage) -> datetime | None:
    """When the row was seen to work again, if the end itself was not seen."""
    return outage.recovered_at if outage.recovered_at != outage.ended_at else None


@lru_cache(maxsize=128)
def policy(accent: str) -> str:
    """The Content-Security-Policy of a page."""
    style, script = (
        base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()
        for text in (_style(accent), _source("page.js"))
    )
    return (
        f"default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{script}'; "
        "img-src 'self' data:; connect-src 'self'; form-action 'none'; base-uri 'none'"
    )


def _style(accent: str) -> str:
    return f":root {{ --accent: {accent}; --on-accent: {colour_on(accent)}; }}\n{_source('page.css')}"


def _favicon(accent: str) -> str:
    image = (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="-1 -1 2 2"><circle r="1" fill="{accent}"/></svg>'
    )
    return f"data:image/svg+xml,{quote(image)}"


@lru_cache(maxsize=2_048)
def _bar(days: tuple[PublicDay, ...], today: date, timezone: str) -> Markup:
    cells = []
    for ahead, day in enumerate(days, 1 - len(days)):
        title = day.status.text.capitalize()
        if day.lasted_s:
            when = _day(today + timedelta(days=ahead)) + (timezone and f" ({timezone})")
            title = f"{when}: {day.status.text} for {coarse_duration(day.lasted_s)}"
        cells.append(charts.Cell(day.status.value, title))
    counts = Counter(day.status for day in days).most_common()
    return charts.bar(
        cells, ", ".join(f"{status.text} on {plural(count, 'day')}" for status, count in counts)
    )


def _linked(text: str) -> Markup:
    link = Markup('<a href="{0}" rel="noreferrer">{0}</a>')
    return Markup().join(link.format(part) if at % 2 else part for at, part in enumerate(split_links(text)))


def _day(day: date) -> str:
    return f"{day:%b} {day.day}"


def _utc(at: datetime) -> str:
    return utc(at.timestamp(), "%Y-%m-%d %H:%M")


# The feed


class _Entry(Struct, frozen=True):
    id: str
    anchor: str
    at: datetime
    title: str
    text: str
    edited_at: datetime | None = None


def _feed(page: PublicPage) -> bytes:
    entries = sorted(_entries(page), key=lambda entry: entry.at, reverse=True)[:ENTRIES_MAX]
    return _render(
        "feed.xml",
        page=page,
        entries=entries,
        updated_at=max((one.edited_at or one.at for one in entries), default=page.updated_at or _NEVER),
        id=_urn(page, ""),
    )


def _urn(page: PublicPage, name: str) -> str:
    return feed_id(page.feed_base, name)


def _entries(page: PublicPage) -> Iterator[_Entry]:
    """Every update has its own entry, because feed readers do not show a changed entry again.

    The outages that are part of a posted incident are named by its latest update.
    """
    folded = _by_incident(page)
    for incident in page.incidents:
        for one in incident.updates:
            outages = folded[incident.id] if one is incident.updates[0] else ()
            affected = [f"Affected: {listed(one.affected, 12)}."] if one.affected else []
            text = "\n".join((one.text, *affected, *(f"{_summary(outage)}." for outage in outages)))
            title = f"{one.status.capitalize()}: {incident.title}"
            yield _Entry(_urn(page, one.id), f"i{incident.id}", one.at, title, text, one.edited_at)
    yield from (_of_outage(page, outage) for outage in page.outages if not outage.incident)
    yield from map(_of_maintenance, page.announcements)
    yield from _of_past_maintenance(page)


def _of_outage(page: PublicPage, outage: PublicOutage) -> _Entry:
    title, start, end = f"{outage.component}: {outage.status.text}", outage.started_at, outage.ended_at
    if end is None:
        text = f"Since {_utc(start)}."
        if outage.last_seen_at:
            text += f" Last seen at {_utc(outage.last_seen_at)}. A recovery is not confirmed."
        return _Entry(_urn(page, f"{outage.id}/{outage.status}"), "summary", start, title, text)
    id_, anchor = _urn(page, outage.id), f"i{outage.id}"
    if seen := _seen_later(outage):
        text = f"From {_utc(start)} to at least {_utc(end)}. Confirmed to work again at {_utc(seen)}."
        return _Entry(id_, anchor, seen, f"{title}, ended after at least {_lasted(outage)}", text)
    text = f"From {_utc(start)} to {_utc(end)}."
    if outage.worsened:  # "ended" would read as good news, just when the outage begins
        return _Entry(id_, anchor, end, f"{title} for {_lasted(outage)}, then an outage", text)
    return _Entry(id_, anchor, end, f"{title}, ended after {_lasted(outage)}", text)


def _of_maintenance(one: PublicAnnouncement) -> _Entry:
    heading, text = _ANNOUNCEMENTS[one.kind]
    text = text.format(start=_utc(one.starts_at), end=_utc(one.ends_at), at=_utc(one.at))
    return _Entry(
        one.id, "current", one.at, f"{heading}: {listed(one.components, 6)}", f"{text}\n{one.text}".strip()
    )


def _of_past_maintenance(page: PublicPage) -> Iterator[_Entry]:
    """Maintenance that was ended early has an entry already."""
    early = {one.at for one in page.announcements if one.kind is AnnouncementKind.ENDED_EARLY}
    for one in page.past_maintenance:
        # That entry is dropped after some weeks, and this one must not appear as news then.
        is_recent = page.updated_at and (page.updated_at - one.ends_at).total_seconds() < WITHDRAWN_S - DAY_S
        if is_recent and one.ends_at not in early:
            title = f"Maintenance completed: {listed(one.components, 6)}"
            text = f"From {_utc(one.starts_at)} to {_utc(one.ends_at)}.\n{one.text}".strip()
            yield _Entry(_urn(page, f"maintenance/{one.id}"), f"m{one.id}", one.ends_at, title, text)


# Templates


def _render(template: str, **values: object) -> bytes:
    return _jinja().get_template(template).render(**values).encode()


@cache
def _source(name: str) -> str:
    return (_TEMPLATES / name).read_text(encoding="utf-8")


@cache
def _jinja() -> jinja2.Environment:
    """A separate environment, so that public pages cannot reach the globals of the internal pages."""
    jinja = jinja2.Environment(
        loader=jinja2.FunctionLoader(_source),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
    )
    jinja.globals.update(bar=_bar, days=DAYS, icons=_ICONS, listed=listed, zoned_time=zoned_time)
    jinja.filters.update(
        stamp=lambda at: rfc3339(at.timestamp()), utc=_utc, day=_day, linked=_linked, summary=_summary
    )
    return jinja
