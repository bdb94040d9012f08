"""The page, the command and the API say when an incident began, and why it reached nobody."""

from __future__ import annotations

import json
from typing import Any

import pytest
from msgspec.structs import replace
from support.cli.commands import asked
from support.history.courses import closed, stored, with_course
from support.web.world import NOW, World, ask, world

from watchtower.core import phrases
from watchtower.core.formatting import utc
from watchtower.core.history.archive import NOTIFICATIONS_AT_EACH_END, Archive, Record
from watchtower.core.ledger.incidents import noted
from watchtower.core.model import Arrival, Incident, Level, NoticeKind, Stage

SILENCED = "silenced by jane until 14:00 UTC: <b>deploy</b>"
OUTAGE = stored("down -600", NOW)


def _ended(incident: Incident, *items: dict[str, Any]) -> World:
    made = world()
    made.turn(archive=Archive())
    made.turn(state=replace(made.snap.state, incidents={1: closed(incident, NOW - 300)}, last_incident=1))
    for item in items:
        made.notify(1, **item)
    return made


def _archive(made: World) -> World:
    """Move the incident out of the ledger. Digests and summaries are not archived."""
    state = made.snap.state
    items = tuple(one for one in state.notifications.values() if one.kind.is_of_incident)
    made.snap.archive.merge([Record(state.incidents[1], items)])
    made.turn(state=replace(state, incidents={}, notifications={}))
    return made


def _said(made: World) -> Any:
    return json.loads(ask(made, "/api/v1/incidents")[2])["incidents"][0]["unnotified"]


def _muted(text: str) -> Incident:
    return noted(OUTAGE, NOW - 600, phrases.MUTED + text)


@pytest.mark.parametrize(
    ("incident", "items", "why"),
    [
        (_muted(SILENCED), (), "silenced"),
        (_muted("in maintenance until 14:00 UTC"), (), "maintenance"),
        (
            noted(_muted("caused by db (#2)"), NOW - 310, f"{phrases.MUTED}waiting up to 60 s"),
            (),
            "suppressed",
        ),
        (_muted("waiting up to 15 s for its cause"), (), "held"),
        (_muted("no channel is configured"), (), "unrouted"),
        (OUTAGE, ({"stage": Stage.DEAD},), "failed"),
        (OUTAGE, ({"stage": Stage.CANCELLED},), "ended"),
        (OUTAGE, ({"stage": Stage.DEAD}, {"channel": "mail"}), None),
        (OUTAGE, ({"stage": Stage.DEAD, "arrival": Arrival.MAYBE},), None),
        (OUTAGE, ({"stage": Stage.DIGESTED, "digest": "pruned"},), None),
        (_muted(SILENCED), ({},), None),
        # Their notifications are lost, which proves nothing.
        (OUTAGE, (), None),
        (noted(_muted(SILENCED), NOW - 500, phrases.UNMUTED), (), None),
    ],
)
def test_the_reason_outlasts_the_ledger(incident: Incident, items: Any, why: str | None) -> None:
    made = _ended(incident, *items)
    assert (_said(made) or {}).get("why") == why
    assert (_said(_archive(made)) or {}).get("why") == why


def test_a_summary_counts_even_after_it_is_pruned() -> None:
    made = _ended(OUTAGE, {"stage": Stage.CANCELLED})
    made.turn(state=replace(made.snap.state, incidents={**made.snap.state.incidents, 0: OUTAGE}))
    made.notify(0, kind=NoticeKind.MISSED, members=("1-1-chat",))  # a summary belongs to no incident
    made.turn(state=replace(made.snap.state, incidents={1: made.snap.state.incidents[1]}))
    assert _said(made) is None
    assert "nobody" not in _said(_archive(made))["text"]


def test_nothing_is_said_while_the_alert_is_on_its_way() -> None:
    made = _ended(OUTAGE, {"stage": Stage.PENDING})
    made.turn(state=replace(made.snap.state, incidents={1: OUTAGE}))
    assert _said(made) is None


def test_nothing_is_said_if_the_archive_may_have_left_a_delivery_out() -> None:
    failed = [{"stage": Stage.DEAD, "channel": f"c{at}"} for at in range(2 * NOTIFICATIONS_AT_EACH_END)]
    made = _ended(OUTAGE, *failed)
    assert _said(made)["why"] == "failed"
    assert _said(_archive(made)) is None


def test_the_alert_of_a_warning_does_not_stand_for_a_silenced_outage() -> None:
    warning = noted(stored("degraded -9000", NOW), NOW - 700, phrases.MUTED + SILENCED)
    incident = with_course(noted(replace(warning, level=Level.DOWN), NOW - 600, "timeout"))
    assert _said(_ended(incident, {}))["text"] == f"nobody was notified of the outage: {SILENCED}"


def test_the_page_and_the_command_say_it() -> None:
    made = _archive(_ended(_muted(SILENCED)))
    page = ask(made, "/incidents")[2]
    assert f">{utc(NOW - 600, '%Y-%m-%d %H:%M')}</time>" in page
    assert "Nobody was notified: silenced by jane until 14:00 UTC: &lt;b&gt;" in page
    printed = asked(made, lambda url: ("incidents", "--url", url))[0].stdout
    assert f"resolved; nobody was notified: {SILENCED}" in printed
