"""Data of each release: today's peers open it, know all that was there, and notify users of what is due.

The clocks of the peers stand at a time after the recording, so that it is never older than the test says;
what is due by then is due on every day on which this runs.
"""

from __future__ import annotations

import contextlib
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from compat import stored
from compat.release import RELEASES, Release
from compat.shop import Shop
from support.cluster.processes import wait_for

pytestmark = [pytest.mark.timeout(600), pytest.mark.parametrize("release", RELEASES, ids=str)]

HOUR_S = 3_600.0
DAY_S = 86_400.0


@pytest.mark.parametrize(
    "age_s",
    [HOUR_S, 200 * DAY_S, pytest.param(360 * DAY_S, marks=pytest.mark.full)],
    ids=["an hour later", "months later", "a year later"],
)
def test_three_peers_go_on(release: Release, tmp_path: Path, age_s: float) -> None:
    """Nothing is sent twice; what became due is sent once, and earlier alerts are resolved."""
    known = release.unpack_data(tmp_path)
    with Shop(tmp_path, release, ahead_s=known["at_wall"] + age_s - time.time()) as shop:
        go_on(shop, known, known["answers"])
        days = round(age_s / DAY_S) + 1
        for peer in shop.names:
            (window,) = stored.ask(shop, peer, f"/api/v1/services/invoices/uptime?window={days}d")["windows"]
            assert window["down_s"] > 0, "the probe results of the release are lost"


def test_a_backup_is_restored(release: Release, tmp_path: Path) -> None:
    """One peer begins anew with it, and everything that the release put into it is as before."""
    known = release.unpack_data(tmp_path)
    left_out = known.get("not_in_backup", ())
    answers = {path: answer for path, answer in known["answers"].items() if path not in left_out}
    with Shop(tmp_path / "other", release, ahead_s=known["at_wall"] + HOUR_S - time.time()) as shop:
        shop.restore(tmp_path / "shop.backup")
        go_on(shop, known, answers, "a")


def go_on(shop: Shop, known: dict[str, Any], answers: dict[str, Any], *peers: str) -> None:
    """Start the peers while some services still fail and one is repaired, then repair the others."""
    due = ["chat: export STILL", "chat: payments STILL", "boss: payments DOWN", "chat: invoices RECOVERED"]
    ends = [
        f"{one} RECOVERED" for one in ("chat: checkout", "chat: payments", "boss: payments", "chat: export")
    ]
    if shop.release.has_revisions:
        due.append("chat: alert/DiskFull STILL")
        ends.append("chat: alert/DiskFull RESOLVED")
    shop.fails("checkout", "payments", "reports")
    shop.start(*peers)
    shop.wait_ready(timeout_s=90)
    until_notified(shop, due)
    look_back(shop, answers)
    shop.act("a", known["link"], {"by": "Joe"})
    number = known["link"].split("/")[2]
    assert stored.ask(shop, "a", f"/api/v1/incidents/{number}")["ack"]["by"] == "Joe (by link)"
    shop.fails()
    shop.beat("a", "export")
    if shop.release.has_revisions:
        (alert,) = answers["/api/v2/alerts"]
        ended = datetime.fromtimestamp(time.time() + shop.ahead_s, UTC).isoformat()
        shop.act("a", "/api/v2/alerts", [{**stored.ALERT, "startsAt": alert["startsAt"], "endsAt": ended}])
    until_notified(shop, [*due, *ends])
    shop.fails("search")
    until_notified(shop, [*due, *ends, "chat: search DOWN"])
    numbers = [answer["number"] for path, answer in answers.items() if "/incidents/" in path]
    assert stored.ask(shop, "a", "/api/v1/services/search")["incident"] > max(numbers), (
        "a number is used again"
    )


def until_notified(shop: Shop, lines: list[str]) -> None:
    """Wait until users received all of it, and they received nothing else."""
    with contextlib.suppress(AssertionError):  # the comparison says better what is missing
        wait_for(lambda: len(shop.notified()) >= len(lines), 90, "the notifications")
    assert sorted(shop.notified()) == sorted(lines)


def look_back(shop: Shop, answers: dict[str, Any]) -> None:
    """Every peer knows everything that the release knew, under the same numbers and ids."""
    for peer in shop.processes:
        assert stored.lost(shop, peer, answers) == []
    ids = {path.rpartition("/")[2] for path in answers if "/notifications/" in path}
    assert not ids & {item.json["delivery"]["id"] for item in shop.hook.received}
