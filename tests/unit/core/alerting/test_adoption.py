"""Incidents that are open at an upgrade go on with today's course."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.checked_passes import CheckedAgenda
from support.core.day import FILE, PAGED_WARNINGS, VOTES, Day

from watchtower.core.ledger import incidents, outbox
from watchtower.core.model import Level, Muted, MuteReason, NoticeKind, Severity, StoredFlapping

END = ["pager closes", "resolved"]


def without_course(day: Day, **fields) -> Day:
    """The ledger as the releases before 0.13.0 stored it, and as 0.20.0 stored alerts from Prometheus."""
    state = day.book.state
    unset = dict.fromkeys(("course", "ack_end", "warning_ack"), UNSET)
    known = {number: replace(one, **unset, **fields) for number, one in state.incidents.items()}
    items = {
        key: replace(item, notice=replace(item.notice, outage=UNSET, problem=UNSET))
        for key, item in state.notifications.items()
    }
    day.book.state = replace(state, incidents=known, notifications=items)
    day.agenda = CheckedAgenda()  # that of the new alerter
    return day


def upgraded(*statuses: tuple[str, float], text: str = FILE) -> Day:
    day = Day(text)
    for status, for_s in statuses:
        day.be(status, for_s)
    return without_course(day)


@pytest.mark.parametrize("text", [FILE, PAGED_WARNINGS], ids=["chat", "paged"])
@pytest.mark.parametrize(
    "before", [("down",), ("cert", "down"), ("cert", "down", "cert"), ("down", "cert")], ids="-".join
)
def test_an_outage_ends_and_the_next_rings(before: tuple[str, ...], text: str) -> None:
    day = upgraded(*((status, 20) for status in before), text=text)
    news = day.be(before[-1], 5) + day.be("cert", 100)
    assert (news.count("eased"), news.count("pager closes"), news.count("worsened")) == (1, 1, 0)
    assert day.be("down", 5) == ["pager rings", "worsened"]
    day.be("up", 5)
    assert (day.pages, outbox.unfinished(day.book.state)) == (set(), [])


def test_a_step_that_is_due_is_sent_once() -> None:
    day = upgraded(("down", 290))
    day.now_s += 20
    assert day.be("down", 60) == ["standby rings"]
    assert len(day.messages("standby")) == 1


def test_an_outage_keeps_its_acknowledgement_over_a_short_pause() -> None:
    day = upgraded(("down", 50))
    day.acknowledge("shop")
    assert day.be("slow", 5) + day.be("down", 5) == ["flapping"]
    assert day.incident("shop").ack is not None


@pytest.mark.parametrize("later_lines", [0, incidents.TIMELINE_KEPT - 2], ids=["whole", "cut off"])
def test_the_timeline_shows_that_a_worsening_has_ended_an_acknowledgement(later_lines: int) -> None:
    """A page that was acknowledged for watchtower would otherwise be used again, and wake nobody."""
    day = Day()
    day.be("cert", 5)
    day.acknowledge("shop")
    day.be("down", 5)
    incident = day.incident("shop")
    worsening = incident.ack_end
    for _ in range(later_lines):
        incident = incidents.noted(incident, WALL + day.now_s, "another reason")
    without_course(day, timeline=incident.timeline).be("down", 2)
    assert day.incident("shop").ack_end == worsening


def flapping_by_count(status: str) -> Day:
    """An incident that has been announced as flapping, and is muted for that."""
    day = Day()
    day.be(status, 10)
    state = day.book.state
    items = {key: replace(item, kind=NoticeKind.FLAPPING) for key, item in state.notifications.items()}
    day.book.state = replace(state, notifications=items)
    return without_course(day, is_flapping=True, muted=Muted(why=MuteReason.FLAPPING, text="flapping"))


@pytest.mark.slow
def test_an_incident_that_was_muted_as_flapping_ends_after_the_wait() -> None:
    day = flapping_by_count("down")
    assert day.be("up", 295) == []
    assert day.be("up", 10) == END


@pytest.mark.slow
def test_an_incident_that_was_muted_as_flapping_rings_if_it_stays_down() -> None:
    assert flapping_by_count("down").until(130).last().kind == "settled"


def test_an_outage_that_a_flapping_warning_has_hidden_rings() -> None:
    day = flapping_by_count("slow")
    day.votes["shop"] = replace(VOTES["down"], since_wall=WALL + day.now_s)
    day.book.must("a", day.book.shifting(Level.DOWN, "shop", is_flapping=True, at_wall=WALL + day.now_s))
    assert day.be("down", 5) == ["pager rings", "worsened"]


@pytest.mark.parametrize("severity", ["critical", "warning", "info"])
def test_an_alert_from_prometheus_gets_no_message_but_its_recovery(severity: str) -> None:
    day = Day()
    day.post("Disk", severity=severity)
    without_course(day.until(30)).until(60)
    assert day.incident("Disk").problem.severity is Severity(severity)
    day.post("Disk", severity=severity, lasts_s=0)
    assert [message.kind for message in day.until(65).messages("chat")] == ["firing", "resolved"]
    assert len({message.thread for message in day.messages("pager")}) == (severity == "critical")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stored", "news"), [(StoredFlapping.SETTLED, []), (StoredFlapping.RESUMED, ["pager rings", "settled"])]
)
def test_a_relapse_rings_unless_it_has_rung_before_the_upgrade(stored: StoredFlapping, news: list) -> None:
    day = Day()
    for status in ("down", "up", "down", "up", "down"):
        day.be(status, 10)
    incident, state = day.incident("shop"), day.book.state
    outage = replace(
        incident.problem, wait_s=0.0, has_relapsed=False, stored_flapping=stored, stored_gap_s=9.0
    )
    stored_by_release = {incident.number: replace(incident, course=replace(incident.course, outage=outage))}
    day.book.state, day.agenda = (
        replace(state, incidents=state.incidents | stored_by_release),
        CheckedAgenda(),
    )
    assert day.be("down", 150) == news
    assert day.incident("shop").problem.stored_flapping is None
    assert "resolved" in day.be("up", 305)
    assert day.pages == set()
