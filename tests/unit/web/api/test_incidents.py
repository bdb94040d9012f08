"""Pages of incidents and notifications: order, filters, cursors that skip nothing.

Checked for all sizes and for lists that change between two pages.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.history.incidents import ended
from support.web.world import NOW, http_service, world

from watchtower.core.history.archive import Archive
from watchtower.core.history.spans import DAY_S
from watchtower.core.model import Incident, Level, Muted, MuteReason, Severity, State
from watchtower.core.status import Snapshot
from watchtower.web.api.incidents import incident_detail, incident_list, incident_page
from watchtower.web.api.notifications import notification_list
from watchtower.web.routes import BadQuery, page_size

SNAP = world().snap


def _snap(opened: set[int], closed: set[int]) -> Snapshot:
    """Of the resolved ones, a third each is in the ledger, in the archive, and in both."""
    state = State(
        incidents={
            number: Incident(
                number=number,
                service="shop" if number % 2 else "api",
                level=Level.DOWN,
                reason="timeout",
                since_wall=1.0,
                opened_wall=2.0,
                closed_wall=0.0 if number in opened else 3.0,
            )
            for number in opened | closed
        }
    )
    archive = Archive()
    archive.take(tuple(state.incidents[number] for number in closed if number % 3))
    kept = {number: one for number, one in state.incidents.items() if one.is_open or number % 3 != 1}
    return replace(SNAP, state=State(incidents=kept), archive=archive)


@given(st.sets(st.integers(1, 60)), st.sets(st.integers(1, 60)), st.integers(1, 7))
def test_pages_together_are_everything_once_open_first_newest_first(
    opened: set[int], closed: set[int], limit: int
) -> None:
    closed -= opened
    snap = _snap(opened, closed)
    seen: list[int] = []
    cursor: str | None = ""
    while cursor is not None:
        page, cursor, _ = incident_page(snap, {"cursor": cursor, "limit": str(limit)})
        assert len(page) <= limit
        seen += [incident.number for incident in page]
    assert seen == sorted(opened, reverse=True) + sorted(closed, reverse=True)


@given(st.sets(st.integers(1, 40), min_size=2), st.data())
def test_an_incident_that_closes_between_two_pages_is_not_skipped(
    opened: set[int], data: st.DataObject
) -> None:
    """It may be seen twice, which does no harm."""
    closing = data.draw(st.sampled_from(sorted(opened)))
    page, cursor, _ = incident_page(_snap(opened, set()), {"limit": "1"})
    seen = {page[0].number}
    snap = _snap(opened - {closing}, {closing})
    while cursor is not None:
        page, cursor, _ = incident_page(snap, {"cursor": cursor, "limit": "1"})
        seen.add(page[0].number)
    assert seen == opened


def test_filters_and_bad_queries() -> None:
    snap = _snap({3, 4}, {1, 2})
    assert [found.number for found in incident_page(snap, {"state": "open"})[0]] == [4, 3]
    assert [found.number for found in incident_page(snap, {"service": "shop", "state": "closed"})[0]] == [1]
    with pytest.raises(BadQuery):
        incident_page(snap, {"state": "opne"})
    for cursor in ("x1", "o", "o-1", "c٣"):
        with pytest.raises(BadQuery):
            incident_page(snap, {"cursor": cursor})
    assert page_size("") == 50
    assert page_size("9999") == 200
    for text in ("0", "-1", "many", "1e3"):
        with pytest.raises(BadQuery):
            page_size(text)


def test_notifications_are_paged_newest_first_and_by_incident() -> None:
    made = world()
    made.open("shop", 1)
    made.open("orders-db", 2)
    for number in (1, 2, 1, 2, 1):
        made.notify(number)

    def page(**params: str) -> tuple[list[int], str | None]:
        found = notification_list(made.snap, params)
        return [made.snap.state.notifications[one.id].order for one in found.notifications], found.next

    first, cursor = page(limit="2")
    assert first == [5, 4]
    assert page(cursor=cursor, limit="10") == ([3, 2, 1], None)
    assert page(incident="2") == page(incident="orders-db") == ([4, 2], None)


@pytest.mark.parametrize(
    ("query", "numbers"),
    [
        ({"since": "1h"}, [9, 3]),
        ({"since": "7d"}, [9, 3, 2]),
        ({"since": "4d", "until": "3d"}, [9, 2]),
        ({"until": "30d", "state": "closed"}, [1]),
        ({"until": "0001-01-01T00:00+14:00"}, []),
        ({"since": "3d", "until": "4d"}, []),
        ({"severity": "info,Warning"}, [3, 2]),
        ({"service": "Removed"}, [1]),
        ({"severity": "critical", "cursor": "o9", "limit": "1"}, [1]),
    ],
)
def test_a_period_finds_what_was_open_in_it(query: dict[str, str], numbers: list[int]) -> None:
    archive = Archive()
    archive.take(
        (
            ended(1, "removed", NOW - 80 * DAY_S),
            ended(2, "shop", NOW - 2 * DAY_S, 3 * DAY_S, severity=Severity.WARNING),
            ended(3, "shop", NOW - 60, severity=Severity.INFO),
        )
    )
    state = State(incidents={9: ended(9, "api", NOW - 9 * DAY_S, closed_wall=0.0)})
    found = incident_list(replace(SNAP, state=state, archive=archive), query)
    assert [one.number for one in found.incidents] == numbers


@pytest.mark.parametrize("query", [{"since": "2026-01-01"}, {"until": "9" * 999}, {"severity": "high"}])
def test_a_filter_that_cannot_be_read_is_refused(query: dict[str, str]) -> None:
    with pytest.raises(BadQuery, match=next(iter(query))):
        incident_list(SNAP, query)


def test_a_renamed_service_has_its_former_incidents() -> None:
    snap = replace(world(http_service("store", formerly=("old",))).snap, archive=Archive())
    snap.archive.take((ended(1, "old"), ended(2, "api"), ended(3, "store")))
    assert [one.number for one in incident_list(snap, {"service": "store"}).incidents] == [3, 1]


def test_cause_and_dependents_are_found_in_the_archive() -> None:
    snap = replace(SNAP, archive=Archive())
    snap.archive.take((ended(1, "db"), ended(2, muted=Muted(why=MuteReason.SUPPRESSED, text="", root=1))))
    cause, dependent = incident_detail(snap, 1), incident_detail(snap, 2)
    assert [one.number for one in (cause.dependents if cause else ())] == [2]
    assert (dependent and dependent.root and dependent.root.folded) == [2]
