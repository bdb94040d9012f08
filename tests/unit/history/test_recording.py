"""When a peer records, what it records, and what the history costs and keeps."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace
from support.web.world import BOOT, NOW, World, http_service, world

from watchtower.core.history.spans import CLUSTER, DAY_S, Cursor, Layer, Spans
from watchtower.core.history.uptime import Status, Uptime, sample_spans
from watchtower.core.model import Incident, Instant, Level, Muted, MuteReason, ServiceRow, Step
from watchtower.core.rules import matching
from watchtower.core.rules.matching import read_text
from watchtower.core.settings import Window
from watchtower.history.recording import Recorder
from watchtower.web.statuspage.document import PublicStatus
from watchtower.web.statuspage.publish import service_status


def minute(made: World) -> Uptime:
    """What a peer records in a minute of this."""
    spans = Spans()
    recorder = Recorder(spans)
    for second in range(61):
        recorder.observe(replace(made.snap, now=Instant(wall=NOW + second, boot=BOOT)))
    recorder.flush()
    return Uptime(spans, NOW + 60)


@pytest.mark.parametrize("level", Level)
def test_each_status_is_counted_as_itself(level: Level) -> None:
    """Other services stay up."""
    made = world(http_service("shop"), http_service("www"))
    made.judge("shop", level, "")
    assert getattr(minute(made).window("shop", 60), f"{level}_s") == minute(made).window("www", 60).up_s == 60


def viewing(**changes: object) -> Callable[[World], None]:
    """A change of the peer's view."""
    return lambda made: made.turn(view=replace(made.snap.view, **changes))


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(World.lose_quorum, id="no quorum"),
        pytest.param(viewing(resumed_boot=BOOT - 3), id="quorum has just returned"),
        pytest.param(viewing(joined_boot={"a": BOOT - 3}), id="just started"),
        pytest.param(viewing(reported_boot=dict.fromkeys("abc", BOOT - 60)), id="woke from a pause"),
        pytest.param(viewing(clock_samples_s={"b": (3600.0,), "c": (3600.0,)}), id="wrong clock"),
        pytest.param(
            lambda made: made.turn(settings=replace(made.snap.settings, config_hash="x")), id="reloaded"
        ),
    ],
)
def test_a_peer_that_cannot_know_records_nothing(change: Callable[[World], None]) -> None:
    """It records neither the status that it still holds nor uptime."""
    made = world(http_service("shop"), http_service("www"))
    made.judge("shop", Level.DOWN, "")
    change(made)
    assert minute(made).window(("shop", "www"), 60).no_data_s == 60


def test_maintenance_is_counted_apart() -> None:
    """This applies while it lasts, and only for what it matches."""
    made = world(http_service("shop"), http_service("www"))
    made.judge("shop", Level.DOWN, "")
    window = Window(match=read_text("service=shop"), start_wall=NOW + 10, end_wall=NOW + 35)
    made.turn(settings=replace(made.snap.settings, maintenance=(window,)))
    shop, www = (minute(made).window(name, 60) for name in ("shop", "www"))
    assert (shop.maintenance_s, shop.down_s, www.up_s) == (25, 35, 60)


@pytest.mark.parametrize(("why", "maintenance_s"), [(MuteReason.MAINTENANCE, 60), (MuteReason.SUPPRESSED, 0)])
def test_an_outage_whose_cause_is_in_maintenance_counts_as_maintenance(
    why: MuteReason, maintenance_s: int
) -> None:
    """This applies in the history and on the status page. Under any other cause it is an outage."""
    made = world(http_service("shop"))
    made.judge("shop", Level.DOWN, "")
    muted = Muted(why=why, text="caused by db (#1)", root=1)
    incident = Incident(
        number=2, service="shop", level=Level.DOWN, reason="", since_wall=NOW, opened_wall=NOW, muted=muted
    )
    rows = {"shop": ServiceRow(incident=2, open=True)}
    made.turn(state=replace(made.snap.state, incidents={2: incident}, services=rows))
    shop = minute(made).window("shop", 60)
    assert (shop.maintenance_s, shop.down_s) == (maintenance_s, 60 - maintenance_s)
    assert (service_status(made.snap, "shop") is PublicStatus.MAINTENANCE) is bool(maintenance_s)


@pytest.mark.parametrize("warned_s", [0, DAY_S])
def test_the_wait_for_a_cause_in_maintenance_is_no_outage(warned_s: int) -> None:
    """That holds also if the incident began as a warning."""
    made, spans = world(http_service("shop")), Spans()
    recorder = Recorder(spans)
    made.judge("shop", Level.DOWN, "")
    steps = (
        Step(at_wall=NOW - warned_s, level=Level.DEGRADED, reason=""),
        Step(at_wall=NOW, level=Level.DOWN, reason=""),
    )
    times = {"since_wall": NOW - warned_s, "opened_wall": NOW - warned_s}
    incident = Incident(number=2, service="shop", level=Level.DOWN, reason="", timeline=steps, **times)
    for second in range(61):
        muted = Muted(why=MuteReason.MAINTENANCE, text="caused by db (#1)", root=1) if second > 1 else None
        incidents, rows = {2: replace(incident, muted=muted)}, {"shop": ServiceRow(incident=2, open=True)}
        state = replace(made.snap.state, incidents=incidents, services=rows)
        recorder.observe(replace(made.snap, state=state, now=Instant(wall=NOW + second, boot=BOOT)))
    recorder.flush()
    shop = Uptime(spans, NOW + 60).window("shop", 60)
    assert (shop.maintenance_s, shop.down_s) == (60, 0)


def test_services_that_stay_up_add_nothing_to_save_or_send() -> None:
    """One span grows, however many they are."""
    spans, names, start = Spans(), {f"s{number}" for number in range(10_000)}, 100 * DAY_S
    recorder = Recorder(spans)
    recorder.record(start, names, {})
    cursor = Cursor(spans.version)
    for second in range(start, start + 601):
        recorder.record(second, names, {})
    assert [(row.layer, row.spans) for row in spans.page(cursor)[0]] == [
        (Layer.WATCHED, [(start, start + 600)])
    ]


def test_old_days_expire_but_not_by_a_jump_of_the_clock() -> None:
    """Nor does another peer bring them back."""
    end = 1_000 * DAY_S
    troubles = {"shop": [(Status.DOWN, end - ago * DAY_S, end - ago * DAY_S + 60) for ago in (95, 89)]}
    spans, other = (sample_spans(troubles, end - 100 * DAY_S, end) for _ in range(2))
    spans.add(Layer.WATCHED, CLUSTER, [(10 * end, 10 * end + 600)])
    spans.trim()
    spans.merge(other.page(Cursor())[0])
    period = Uptime(spans, end).window("shop", 100 * DAY_S)
    assert (period.down_s, period.no_data_s) == (60, 8 * DAY_S)


def test_too_many_spans_cost_the_oldest_day_also_during_a_refill() -> None:
    """It becomes time without data, not uptime."""
    end = 1_000 * DAY_S
    outages = [(at, at + 60) for at in range(end - 3 * DAY_S, end, 3_600)]
    spans = sample_spans({"shop": []}, end - 10, end)
    spans.add(Layer.DOWN, "shop", outages)
    for _ in range(3):
        spans.trim(spans_max=60)
    spans.merge(sample_spans({"shop": []}, end - 3 * DAY_S, end).page(Cursor())[0])
    period = Uptime(spans, end).window("shop", 3 * DAY_S)
    assert (period.down_s, period.no_data_s) == (48 * 60, DAY_S)


def test_many_pages_have_each_change_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """The sorted names that they share follow new services, and the dropping of old ones."""
    monkeypatch.setattr("watchtower.core.history.spans.PAGE_SPANS", 2)
    spans, cursor = Spans(), Cursor()
    for step, names in enumerate(("ecag", "gbea", "ebg", "geb"), 1):
        for name in names:
            spans.add(Layer.DOWN, name, [(step * 10, step * 10 + 5)])
        if step == 4:
            spans._drop_before(30)
        rows, cursor = spans.page(cursor, 2)
        while cursor.after:
            more, cursor = spans.page(cursor, 2)
            rows += more
        assert [row.name for row in rows] == sorted(names)


def test_a_revision_costs_only_the_services_that_it_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    """A new label moves one into a maintenance window, and its removal out of it."""
    made = world(http_service("shop"), http_service("www"))
    window = Window(match=read_text("team=shop"), start_wall=NOW - 1, end_wall=NOW + 99)
    settings, spans, seen = replace(made.snap.settings, maintenance=(window,)), Spans(), set()
    recorder, facts, add = Recorder(spans), matching.facts, Spans.add
    recorder.observe(replace(made.snap, settings=settings))
    monkeypatch.setattr(matching, "facts", lambda name, *rest: seen.add(name) or facts(name, *rest))
    monkeypatch.setattr(Spans, "add", lambda *given: seen.add(given[2]) or add(*given))
    for second, labels in ((2, (("team", "shop"),)), (5, ()), (9, ())):
        services = settings.services | {"shop": replace(settings.services["shop"], labels=labels)}
        now = Instant(wall=NOW + second, boot=BOOT)
        recorder.observe(replace(made.snap, settings=replace(settings, services=services), now=now))
    recorder.flush()
    assert seen == {"shop", CLUSTER}
    assert Uptime(spans, NOW + 9).window("shop", 9).maintenance_s == 3
