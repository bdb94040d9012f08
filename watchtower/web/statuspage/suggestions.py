"""Drafts of posts about an incident. They are made of fixed words and the public names of rows."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from watchtower.core.formatting import joined, listed
from watchtower.core.model import Incident, Level
from watchtower.core.records.statuspage import AFFECTED_MAX, TITLE_MAX, Impact, PostStatus
from watchtower.core.rules import internal_warnings
from watchtower.core.status import Snapshot
from watchtower.core.statuspage.post_text import clean_line
from watchtower.core.statuspage.rows import Row, affected_rows, by_key
from watchtower.web.api.statuspage import NEW, PostBody, latest_posts, page_rows
from watchtower.web.statuspage.publish import is_internal

_IMPACTS: Final = {Level.DOWN: Impact.OUTAGE, Level.PARTIAL: Impact.PARTIAL}
_WORST_FIRST: Final = tuple(Impact)


def suggested_posts(snap: Snapshot, incident: Incident) -> dict[str, PostBody]:
    """A draft for each status page that shows the incident's service, or a dependent that failed too."""
    impacts, drafts = _impacts(snap, incident), {}
    for page in snap.settings.status_pages:
        rows = page_rows(snap, page)
        if hit := [row for row in rows if any(name in impacts for name in row.services)]:
            found = (impacts[name] for row in hit for name in row.services if name in impacts)
            # Use the mildest impact, since it applies to all these rows. The probes show anything worse.
            impact = max(found, key=_WORST_FIRST.index)
            drafts[page] = _draft(snap, page, by_key(rows), hit, impact, is_open=incident.is_open)
    return drafts


def _is_public(snap: Snapshot, incident: Incident) -> bool:
    """False for a warning that status pages leave out."""
    if incident.is_open:
        return not is_internal(snap, incident.service)
    service = snap.settings.service_called(incident.service)
    return service is None or not internal_warnings.is_by_incident(service, incident)


def _impacts(snap: Snapshot, incident: Incident) -> dict[str, Impact]:
    service = snap.settings.service_called(incident.service)
    if service is None or not _is_public(snap, incident):
        return {}
    reached, waiting = set[str](), [service.name]
    while waiting:
        more = [one for one in snap.settings.graph.dependents.get(waiting.pop(), ()) if one not in reached]
        reached.update(more)
        waiting += more
    # Customers must not read that something works again while it still fails, nor the opposite.
    levels = {
        one.service: one.level
        for one in snap.state.incidents.values()
        if one.service in reached
        and one.is_open is incident.is_open
        and _is_public(snap, one)
        and (
            one.is_open or (one.since_wall <= incident.closed_wall and incident.since_wall <= one.closed_wall)
        )
    }
    levels[service.name] = incident.level
    return {name: _IMPACTS.get(level, Impact.DEGRADED) for name, level in levels.items()}


def _draft(
    snap: Snapshot, page: str, known: Mapping[str, Row], hit: Sequence[Row], impact: Impact, *, is_open: bool
) -> PostBody:
    """A draft that updates the page's open incident about one of these rows, or starts a new one."""
    ids, titles = {row.id for row in hit}, [row.title for row in hit]
    names = listed(titles, 4) if titles[4:] else joined(titles)
    posts = (one for one in latest_posts(snap, page) if one.status.is_open)
    before = next((one for one in posts if any(row.id in ids for row in affected_rows(one, known))), None)
    rows = [*affected_rows(before, known), *hit] if before else hit
    status = before.status if before else PostStatus.INVESTIGATING
    text = f"We are working on a problem with {names}. We will post an update as soon as we know more."
    opened = filter(None, (snap.state.open_incident(name) for row in rows for name in row.services))
    if not is_open and not any(_is_public(snap, one) for one in opened):
        status, text = (
            PostStatus.RESOLVED,
            f"The problem with {names} is resolved. We are sorry for the trouble.",
        )
    return PostBody(
        text=text,
        status=status,
        title=before.title if before else clean_line(f"Problems with {names}", TITLE_MAX),
        incident=before.incident if before else NEW,
        affected=tuple(dict.fromkeys(row.id for row in rows))[:AFFECTED_MAX],
        impact=(before.impact if before else None) or impact,
    )
