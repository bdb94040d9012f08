"""The texts of suppression, and the edge cases that no scenario shows."""

from __future__ import annotations

from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, service, settings, view

from watchtower.core.alerting.context import Context
from watchtower.core.alerting.holds import held
from watchtower.core.alerting.muting import grouping_note, suppressed
from watchtower.core.model import Grouped, Incident, Level, Muted, MuteReason, State, Verdict
from watchtower.core.schema.parts import Need
from watchtower.core.settings import Alerting
from watchtower.core.view import HeldVerdict

CONFIG = settings(
    service("db"),
    service("auth"),
    service("shop", needs=(Need(names=("db",)), Need(names=("auth",)))),
    alerting=Alerting(hold_s=5.0, suppress_s=600.0),
)


def about(number: int, name: str, level: Level = Level.DOWN, **fields: object) -> Incident:
    """An incident that opened at WALL."""
    made = Incident(number=number, service=name, level=level, reason="", since_wall=WALL, opened_wall=WALL)
    return replace(made, **fields)


def scene(*incidents: Incident, boot: float = 10.0, **levels: Level) -> Context:
    """A moment in which these incidents are known; all other services are up."""
    rows = {one.number: one for one in incidents}
    state: State = replace(Book().state, incidents=rows, last_incident=max(rows, default=0))
    services = {
        one.service: replace(state.service(one.service), incident=one.number, open=one.is_open)
        for one in incidents
    }
    held_verdicts = {
        name: HeldVerdict(
            verdict=Verdict(level=levels.get(name, Level.UP), reason=""),
            level=levels.get(name, Level.UP),
            since_boot=0.0,
            held_boot=boot,
        )
        for name in CONFIG.services
    }
    state = replace(state, services=services)
    return Context(state, CONFIG, view("a", boot, held_verdicts=held_verdicts), instant(boot))


def test_several_causes_are_counted_and_the_oldest_is_the_root() -> None:
    shop = about(3, "shop")
    now = scene(about(1, "db"), about(2, "auth"), db=Level.DOWN, auth=Level.DOWN, shop=Level.DOWN)
    assert suppressed(now, shop) == Muted(
        why=MuteReason.SUPPRESSED, text="caused by db (#1) and 1 more", until_wall=WALL + 610.0, root=1
    )
    kept = replace(
        shop,
        muted=Muted(why=MuteReason.SUPPRESSED, text="", root=2),
        grouped=Grouped(since_wall=WALL, root=2),
    )
    found = suppressed(now, kept)
    assert found is not None
    assert (found.root, found.text) == (2, "caused by auth (#2) and 1 more")
    assert found.until_wall == WALL + 600.0


def test_a_cause_without_an_open_incident_mutes_nothing() -> None:
    """A status alone groups nothing: the cause must have an incident."""
    assert suppressed(scene(db=Level.DOWN, shop=Level.DOWN), about(1, "shop")) is None
    closed = about(1, "db", closed_wall=WALL + 1)
    assert suppressed(scene(closed, db=Level.DOWN, shop=Level.DOWN), about(2, "shop")) is None


def test_a_cause_with_unknown_status_mutes_nothing() -> None:
    """Its incident is still open."""
    shop = about(2, "shop")
    assert suppressed(scene(about(1, "db"), db=Level.UNKNOWN, shop=Level.DOWN), shop) is None
    assert suppressed(scene(about(1, "db"), db=Level.DOWN, shop=Level.DOWN), shop) is not None


def test_a_late_alert_says_why_it_was_muted() -> None:
    """It was muted for too long, or outlasted its cause. Other alerts have no such note."""
    shop = about(2, "shop", grouped=Grouped(since_wall=WALL, root=1))
    late = scene(about(1, "db"), shop, boot=600.0, db=Level.DOWN, shop=Level.DOWN)
    assert suppressed(late, shop) is held(late, shop) is None
    assert grouping_note(late, shop) == "was grouped under db (#1) for 10 min, still down"
    over = scene(about(1, "db", closed_wall=WALL + 9), shop, shop=Level.DOWN)
    assert grouping_note(over, shop) == "db (#1) is resolved, but this incident is still open"
    assert grouping_note(over, about(2, "shop")) == ""
    assert grouping_note(scene(shop), shop) == "", "the cause is long forgotten"


def test_only_a_service_with_dependencies_is_held() -> None:
    assert held(scene(), about(1, "db")) is None
    assert held(scene(), about(1, "shop")) == Muted(
        why=MuteReason.HELD, text="waiting up to 5 s for its cause", until_wall=WALL + 15.0
    )
    assert held(scene(), about(1, "gone")) is suppressed(scene(), about(1, "gone")) is None


def test_what_was_notified_is_not_held_any_more() -> None:
    shop = about(1, "shop")
    assert held(scene(shop, boot=2.0, shop=Level.DOWN), shop) is None
