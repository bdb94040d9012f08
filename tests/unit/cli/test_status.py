"""The Nagios state and text of `watchtower status`, for documents built by the real API."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest
from support.web.world import World, http_service, world

from watchtower.cli.output import Health, nagios_line
from watchtower.cli.status import absence, measures, summarize
from watchtower.core.model import Level
from watchtower.web.api.status import status_doc


def document(made: World) -> dict[str, Any]:
    """The status document as it arrives over HTTP."""
    decoded: dict[str, Any] = msgspec.json.decode(msgspec.json.encode(status_doc(made.snap)))
    return decoded


def shop_is(level: Level) -> Callable[[World], None]:
    """Set the verdict on the shop."""
    return lambda made: made.judge("shop", level, "so it is")


def peer_is(level: Level) -> Callable[[World], None]:
    """Set the verdict on peer c."""
    return lambda made: made.judge("peer/c", level, "so it is")


def both(*changes: Callable[[World], None]) -> Callable[[World], None]:
    """Several changes one after the other."""

    def change(made: World) -> None:
        for one in changes:
            one(made)

    return change


@pytest.mark.parametrize(
    ("change", "health", "words"),
    [
        (lambda _made: None, Health.OK, "2 services up, 3 of 3 peers active"),
        (shop_is(Level.DOWN), Health.CRITICAL, "1 of 2 services not up: shop down"),
        (shop_is(Level.DEGRADED), Health.WARNING, "shop degraded"),
        (shop_is(Level.PARTIAL), Health.WARNING, "shop partial"),
        (shop_is(Level.UNKNOWN), Health.UNKNOWN, "shop unknown"),
        (peer_is(Level.DOWN), Health.WARNING, "2 of 3 peers active (c: so it is)"),
        (both(peer_is(Level.DOWN), shop_is(Level.DOWN)), Health.CRITICAL, "shop down, 2 of 3 peers"),
        (World.lose_quorum, Health.UNKNOWN, "no majority (a cannot reach b, c); last known: 2 services up"),
        (both(shop_is(Level.DEGRADED), World.lose_quorum), Health.UNKNOWN, "no majority"),
        (both(shop_is(Level.DOWN), World.lose_quorum), Health.CRITICAL, "no majority"),
        (lambda made: made.judge("cluster", Level.DEGRADED, "no sight"), Health.WARNING, "no sight"),
    ],
)
def test_nagios_state(change: Callable[[World], None], health: Health, words: str) -> None:
    made = world(http_service("shop"), http_service("api"))
    change(made)
    found, text = summarize(document(made))
    assert (found, words in text) == (health, True), text


def test_the_performance_data_counts_services_and_peers() -> None:
    made = world(http_service("shop"), http_service("api"))
    made.judge("shop", Level.DOWN, "so it is")
    shown = nagios_line("WATCHTOWER", Health.OK, "x", measures(document(made)))
    data = dict(pair.split("=") for pair in shown.partition(" | ")[2].split())
    assert data == {
        "up": "1;;;0;2",
        "degraded": "0;;;0;2",
        "partial": "0;;;0;2",
        "down": "1;;;0;2",
        "unknown": "0;;;0;2",
        "incidents": "0;;;0",
        "peers": "3;;;0;3",
    }


def test_many_failing_services_are_counted_not_listed() -> None:
    """The line stays readable on a phone."""
    made = world(*(http_service(f"s{number}") for number in range(9)))
    for number in range(9):
        made.judge(f"s{number}", Level.DOWN, "so it is")
    _, text = summarize(document(made))
    assert "9 of 9 services not up: s0 down, s1 down, s2 down, s3 down, s4 down, 4 more" in text


def test_unrelated_json_raises() -> None:
    """The command then reports UNKNOWN instead of OK."""
    with pytest.raises((KeyError, TypeError)):
        summarize({"status": "fine"})


def test_without_services_nothing_is_ok() -> None:
    """An emptied file must not look like health."""
    made = world(http_service("shop"))
    doc = document(made)
    doc["services"] = [service for service in doc["services"] if service["name"] != "shop"]
    doc["summary"] |= {"services": 0, "up": 0}
    health, text = summarize(doc)
    assert health is Health.UNKNOWN
    assert "no services configured, nothing is monitored" in text


@pytest.mark.parametrize(
    ("reason", "times", "words"),
    [
        ("leaving", {"leaving_until": "2020-12-18T15:09:00Z"}, "b drained until 2020-12-18 15:09 UTC"),
        ("leaving", {}, "b drained"),
        ("silent", {"reported_at": "2020-12-18T15:09:00Z"}, "b not reporting since 2020-12-18 15:09 UTC"),
        ("silent", {"reported_at": None}, "b not reporting"),
        ("config", {}, "b runs a different configuration"),
        ("clock", {}, "b clock is off"),
        ("not joined", {}, "b not joined"),
        ("not joined", {"reported_at": "2020-12-18T15:09:00Z"}, "b not reporting since 2020-12-18 15:09 UTC"),
        ("something new", {}, "b something new"),
    ],
)
def test_a_peer_that_does_not_count_is_never_called_dead(
    reason: str, times: dict[str, Any], words: str
) -> None:
    """It may well be alive, so the line says what is known."""
    assert absence({"name": "b", "reason": reason}, times) == words


def test_recent_last_report_is_shown_in_seconds() -> None:
    reported_at = (datetime.now(UTC) - timedelta(seconds=56)).isoformat()
    text = absence({"name": "c", "reason": "silent"}, {"reported_at": reported_at})
    assert re.fullmatch(r"c not reporting for 5[67] s", text)
