"""The rules of the buffer itself. test_prometheus_buffer.py shows what the receivers get."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.records import incident

from watchtower.core.model import (
    Instant,
    Level,
    ServiceRow,
    State,
    Watch,
)
from watchtower.core.quorum_loss import prometheus_buffer
from watchtower.core.quorum_loss.prometheus_buffer import AlertBuffer, overlaid
from watchtower.core.records.prometheus import Alert
from watchtower.core.verdicts.prometheus import lifetime_s

NOW = 200
EMPTY = State()


def firing(received_wall: float = NOW, ends_wall: float = 300, text: str = "old") -> Alert:
    return Alert(
        labels={},
        starts_wall=100,
        received_wall=received_wall,
        ends_wall=ends_wall,
        annotations={"summary": text},
        url=text,
    )


def resolved(at_wall: float = NOW) -> Alert:
    return replace(firing(at_wall, at_wall), resolved_wall=at_wall)


FIRING, EARLIER, EXPIRED, RESOLVED = firing(), firing(150, 250), firing(150, NOW), resolved()


def storing(**alerts: Alert) -> State:
    return State(alerts=alerts)


def holding(**alerts: Alert) -> AlertBuffer:
    buffer = AlertBuffer()
    buffer.learn(alerts, EMPTY, NOW)
    return buffer


RECEIVED = {
    "new": (EMPTY, FIRING, {"x": FIRING}),
    "the end of an unknown alert": (EMPTY, firing(ends_wall=NOW), {"x": RESOLVED}),
    "the end of a stored alert": (storing(x=EARLIER), firing(ends_wall=NOW), {"x": RESOLVED}),
    "prolonged": (storing(x=EARLIER), FIRING, {"x": replace(FIRING, slack_s=50)}),
    "unchanged": (storing(x=FIRING), FIRING, {}),
    "a repeated end": (storing(x=RESOLVED), firing(ends_wall=NOW), {}),
}


@pytest.mark.parametrize("case", RECEIVED)
def test_only_news_are_buffered(case: str) -> None:
    state, sent, kept = RECEIVED[case]
    buffer = AlertBuffer()
    for _ in range(2):
        assert buffer.receive({"x": sent}, state, NOW)
        assert (buffer.kept, buffer.is_settled) == (kept, not kept)


NEWER = {
    "it ends later": (FIRING, firing(150, 301), True),
    "it ends earlier": (EARLIER, firing(NOW, 249), False),
    "it arrived later": (FIRING, firing(201), True),
    "the same times": (FIRING, firing(text="new"), False),
    "a later end": (EARLIER, RESOLVED, True),
    "an end at the same time": (FIRING, RESOLVED, False),
    "it fires again": (resolved(150), FIRING, True),
    "its clock is 10 s ahead": (FIRING, firing(210), True),
    "its clock is 11 s ahead": (FIRING, firing(211), False),
    "the other's clock is 10 s ahead": (firing(210), FIRING, False),
    "the other's clock is 11 s ahead": (firing(211), FIRING, True),
}


@pytest.mark.parametrize(("known", "copy", "wins"), NEWER.values(), ids=NEWER)
def test_the_newer_copy_wins(known: Alert, copy: Alert, *, wins: bool) -> None:
    buffer = holding(x=known)
    buffer.learn({"x": copy}, EMPTY, NOW)
    assert buffer.kept == overlaid({"x": copy}, storing(x=known), NOW) == {"x": copy if wins else known}


def test_an_unknown_alert_may_be_dated_30_s_ahead() -> None:
    assert list(holding(x=firing(230), y=firing(231)).kept) == ["x"]


# ---- limits


@pytest.fixture(params=["KEPT_MAX", "ALL_ALERTS_BYTES_MAX"])
def room_for_two(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Limits the buffer to two alerts, by number or by size."""
    monkeypatch.setattr(
        prometheus_buffer, request.param, 2 if request.param == "KEPT_MAX" else 2 * FIRING.size_bytes
    )


FULL = {
    "an ended alert makes room": ({"x": EXPIRED, "y": EXPIRED}, EMPTY, {"z": FIRING}, "yz", True),
    "each makes room for one": (
        {"x": EXPIRED, "y": EXPIRED},
        EMPTY,
        dict.fromkeys("uvw", FIRING),
        "uv",
        False,
    ),
    "a firing one stays": ({"x": FIRING, "y": FIRING}, EMPTY, {"z": FIRING}, "xy", False),
    "the end of a stored one stays": (
        {"x": EXPIRED, "y": EXPIRED},
        storing(x=EARLIER),
        {"z": FIRING},
        "xz",
        True,
    ),
    "an end may be lost": ({"x": FIRING, "y": FIRING}, EMPTY, {"z": EXPIRED}, "xy", True),
    "that hides no other loss": (
        {"x": FIRING, "y": FIRING},
        EMPTY,
        {"u": EXPIRED, "v": FIRING, "w": EXPIRED},
        "xy",
        False,
    ),
    "a stored one always fits": ({"x": FIRING, "y": FIRING}, storing(z=EARLIER), {"z": FIRING}, "xyz", True),
}


@pytest.mark.usefixtures("room_for_two")
@pytest.mark.parametrize("case", FULL)
def test_what_a_full_buffer_keeps(case: str) -> None:
    before, state, sent, names, is_whole = FULL[case]
    buffer = holding(**before)
    assert buffer.receive(sent, state, NOW) is is_whole
    assert set(buffer.kept) == set(names)


@pytest.mark.usefixtures("room_for_two")
def test_an_alert_that_is_needed_or_fires_again_is_not_evicted() -> None:
    buffer = holding(x=EXPIRED, y=EXPIRED)
    buffer.tidy(["x"], EMPTY, NOW, is_back=False)
    buffer.learn({"z": FIRING, "y": FIRING}, EMPTY, NOW)
    assert buffer.kept == {"x": EXPIRED, "y": FIRING}


@pytest.mark.usefixtures("room_for_two")
def test_a_dropped_alert_frees_its_room() -> None:
    buffer = holding(x=FIRING, y=FIRING)
    buffer.tidy([], storing(x=FIRING), NOW, is_back=True)
    assert buffer.receive({"z": FIRING}, EMPTY, NOW)


@pytest.mark.parametrize(("text", "kept"), [("new", "new"), ("longer", "old")])
def test_an_update_that_is_too_large_keeps_the_old_text(
    monkeypatch: pytest.MonkeyPatch, text: str, kept: str
) -> None:
    monkeypatch.setattr(prometheus_buffer, "ALL_ALERTS_BYTES_MAX", FIRING.size_bytes)
    buffer = holding(x=EARLIER)
    buffer.learn({"x": firing(text=text)}, EMPTY, NOW)
    assert buffer.kept == {"x": firing(text=kept)}


def test_several_ended_alerts_make_room_for_a_large_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(prometheus_buffer, "ALL_ALERTS_BYTES_MAX", 2 * EXPIRED.size_bytes)
    assert holding(x=EXPIRED, y=EXPIRED).receive({"z": firing(text="longer")}, EMPTY, NOW)


@pytest.mark.parametrize(("spare_bytes", "names"), [(0, "xy"), (-1, "x")])
def test_the_size_is_counted_to_the_byte(
    monkeypatch: pytest.MonkeyPatch, spare_bytes: int, names: str
) -> None:
    monkeypatch.setattr(prometheus_buffer, "ALL_ALERTS_BYTES_MAX", 2 * FIRING.size_bytes + spare_bytes)
    assert set(holding(x=FIRING, y=FIRING).kept) == set(names)


@pytest.mark.parametrize(
    ("sent", "names", "is_whole"),
    [
        ({"y": FIRING, "z": EXPIRED}, "xz", False),
        ({"x": FIRING}, "x", True),
        ({"x": RESOLVED, "y": FIRING, "z": FIRING}, "xy", False),
    ],
)
def test_the_number_of_firing_alerts_is_limited(
    monkeypatch: pytest.MonkeyPatch, sent: dict[str, Alert], names: str, *, is_whole: bool
) -> None:
    monkeypatch.setattr(prometheus_buffer, "ALERTS_MAX", 1)
    buffer = holding(x=EARLIER)
    assert buffer.receive(sent, EMPTY, NOW) is is_whole
    assert set(buffer.kept) == set(names)


# ---- expiry

OPEN = replace(storing(x=EXPIRED), services={"x": ServiceRow(open=True)})
STEADY = range(950, 1001, 5)
AWAITED = {
    "listening for its lifetime": ({"x": EXPIRED}, EMPTY, STEADY, False),
    "started since": ({"x": EXPIRED}, EMPTY, range(951, 1001), True),
    "suspended since": ({"x": EXPIRED}, OPEN, (950, 1000), True),
    "the cluster was away": ({"x": EXPIRED}, State(watch=Watch(since_wall=151)), STEADY, True),
    "open in the ledger": ({}, OPEN, (1000,), True),
    "closed in the ledger": ({}, storing(x=EXPIRED), (1000,), False),
}
"""The buffer, the ledger, and the times of the steps until boot time 1000. The alert's lifetime is 50 s."""


@pytest.mark.parametrize("case", AWAITED)
def test_an_alert_expires_only_if_a_resend_could_have_arrived(case: str) -> None:
    kept, state, boots, fires = AWAITED[case]
    buffer = holding(**kept)
    for boot in boots:
        buffer.listen(boot)
    assert (buffer.verdicts(state, Instant(wall=NOW, boot=1000))["x"].level is not Level.UP) is fires


def expire(buffer: AlertBuffer, state: State) -> dict[str, Alert]:
    buffer.note_expired(buffer.verdicts(state, Instant(wall=NOW, boot=1000)), state, NOW)
    return buffer.kept


@pytest.mark.parametrize(
    ("kept", "state"), [({"x": replace(firing(150, 190), slack_s=10)}, EMPTY), ({}, OPEN)]
)
def test_an_expired_alert_loses_its_lifetime_once(kept: dict[str, Alert], state: State) -> None:
    buffer = holding(**kept)
    assert expire(buffer, state) == {"x": firing(NOW, NOW + 0.001)}
    assert lifetime_s(buffer.kept["x"]) == 0
    assert expire(buffer, state) == {"x": firing(NOW, NOW + 0.001)}


def test_other_alerts_keep_their_times() -> None:
    kept = {
        "firing": FIRING,
        "resolved": replace(RESOLVED, received_wall=195),
        "marked": firing(190, 190.001),
    }
    assert expire(holding(**kept), storing(closed=EXPIRED)) == kept


# ---- the return of the majority


def closed_at(closed_wall: float, **stored: Alert) -> State:
    return State(
        alerts=stored, incidents={1: incident(service="x", closed_wall=closed_wall), 2: incident(number=2)}
    )


UNWRITTEN = {
    "new": (FIRING, EMPTY, True),
    "prolonged": (FIRING, storing(x=EARLIER), True),
    "within the slack": (FIRING, storing(x=replace(EARLIER, slack_s=50)), False),
    "an end before the stored resend": (resolved(150), storing(x=FIRING), False),
    "the end of a stored alert": (RESOLVED, storing(x=EARLIER), True),
    "expired and unknown": (EXPIRED, EMPTY, False),
    "its incident was closed since": (EARLIER, closed_at(151), False),
    "its incident was closed before": (EARLIER, closed_at(150), True),
    "its incident has only expired": (EARLIER, closed_at(151, x=firing(100, 151)), True),
}


@pytest.mark.parametrize(("alert", "state", "is_due"), UNWRITTEN.values(), ids=UNWRITTEN)
def test_only_what_the_ledger_lacks_is_written(alert: Alert, state: State, *, is_due: bool) -> None:
    assert holding(x=alert).unwritten(state, NOW) == ({"x": alert} if is_due else {})


def test_a_refused_alert_is_offered_again_only_when_it_changes() -> None:
    buffer = holding(x=EARLIER, y=EARLIER)
    buffer.note_offered({"x": EARLIER})
    buffer.note_offered({"y": EARLIER})
    buffer.tidy(["x"], EMPTY, NOW, is_back=True)
    assert buffer.unwritten(EMPTY, NOW) == {}
    buffer.learn({"x": FIRING}, EMPTY, NOW)
    assert buffer.unwritten(EMPTY, NOW) == {"x": FIRING}


TIDIED = {
    "alone, recently expired": (EXPIRED, EMPTY, 899, False, "unsettled"),
    "alone, long expired": (EXPIRED, EMPTY, 900, False, "dropped"),
    "alone, the ledger has it": (RESOLVED, storing(x=RESOLVED), 900, False, "unsettled"),
    "back, unwritten": (FIRING, EMPTY, 0, True, "unsettled"),
    "back, written": (RESOLVED, storing(x=RESOLVED), 0, True, "dropped"),
    "back, expired": (EXPIRED, EMPTY, 0, True, "dropped"),
    "back, an end that the ledger lacks": (RESOLVED, EMPTY, 899, True, "settled"),
    "back, an old end": (RESOLVED, EMPTY, 900, True, "dropped"),
}


@pytest.mark.parametrize("case", TIDIED)
def test_how_long_an_alert_is_kept(case: str) -> None:
    alert, state, later_s, is_back, fate = TIDIED[case]
    buffer = holding(x=alert)
    buffer.tidy([], state, NOW + later_s, is_back=is_back)
    assert (bool(buffer.kept), buffer.is_settled) == (fate != "dropped", fate != "unsettled")


def test_a_needed_alert_outlasts_the_ledgers_copy() -> None:
    buffer = AlertBuffer()
    buffer.tidy(["x", "unknown"], storing(x=RESOLVED, y=RESOLVED), NOW, is_back=True)
    kept = buffer.kept
    buffer.tidy(["x"], EMPTY, NOW + 9_999, is_back=True)
    assert kept == {"x": RESOLVED}
    assert buffer.kept is kept  # a new dictionary would count as a change
