"""Data of each release: today's peers open it, know all that was there, and notify users of what is due.

The clocks of the peers stand at a time after the recording, so that it is never older than the test says;
what is due by then is due on every day on which this runs.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from compat import stored
from compat.release import RELEASES, Release, previous_release
from compat.shop import Shop, without_fingerprint
from support.cluster.processes import wait_for

pytestmark = pytest.mark.timeout(600)

HOUR_S = 3_600.0
DAY_S = 86_400.0
AGES_S = {"an hour later": HOUR_S, "months later": 200 * DAY_S, "a year later": 360 * DAY_S}
IN_EVERY_RUN = ("d0e6523", "259d969", "ca969ae", "80a10fd", previous_release().name)
"""The releases that began a format, and the usual start of an upgrade. `--full` adds the others."""


def at_each_age() -> Iterator[object]:
    """Every release once. `--full` opens those IN_EVERY_RUN at every age."""
    for release in RELEASES:
        usual = "months later" if release is RELEASES[0] else "an hour later"
        for name, age_s in AGES_S.items():
            marks = () if name == usual and release.name in IN_EVERY_RUN else pytest.mark.full
            if name == usual or release.name in IN_EVERY_RUN:
                yield pytest.param(release, age_s, id=f"{name}-{release}", marks=marks)


@pytest.mark.parametrize(("release", "age_s"), list(at_each_age()))
def test_three_peers_go_on(release: Release, tmp_path: Path, age_s: float) -> None:
    """What became due is sent once, unconfirmed alerts are confirmed, and earlier alerts are resolved."""
    known = release.unpack_data(tmp_path)
    with Shop(tmp_path, release, ahead_s=known["at_wall"] + age_s - time.time()) as shop:
        go_on(shop, known, known["answers"], is_restored=False)
        days = round(age_s / DAY_S) + 1
        for peer in shop.names:
            (window,) = stored.ask(shop, peer, f"/api/v1/services/invoices/uptime?window={days}d")["windows"]
            assert window["down_s"] > 0, "the probe results of the release are lost"


@pytest.mark.parametrize(
    "release",
    [pytest.param(one, marks=() if one is RELEASES[0] else pytest.mark.full) for one in RELEASES],
    ids=str,
)
def test_two_peers_go_on_without_the_third(release: Release, tmp_path: Path) -> None:
    """The ledger knows the third as a peer of the release, which must not keep the others from alerting."""
    known = release.unpack_data(tmp_path)
    with Shop(tmp_path, release, ahead_s=known["at_wall"] + HOUR_S - time.time()) as shop:
        failing = ["checkout", "payments", "reports", "intranet", "login", "wiki"]
        shop.fails(*failing)
        shop.start("a", "b")
        shop.wait_ready(timeout_s=90)
        shop.wait_command_version(30)
        due = {"chat: payments STILL", "boss: payments DOWN", "chat: invoices RECOVERED"}
        wait_for(lambda: due <= set(shop.notified()), 90, "what was due")
        look_back(shop, known["answers"])
        shop.fails(*failing, "search")
        wait_for(lambda: "chat: search DOWN" in shop.notified(), 60, "a new outage")


@pytest.mark.parametrize(
    "release",
    [
        pytest.param(release, marks=() if release.name in IN_EVERY_RUN else pytest.mark.full)
        for release in RELEASES
    ],
    ids=str,
)
def test_a_backup_is_restored(release: Release, tmp_path: Path) -> None:
    """One peer begins anew with it, and everything that the release put into it is as before."""
    known = release.unpack_data(tmp_path)
    left_out = known.get("not_in_backup", ())
    answers = {path: answer for path, answer in known["answers"].items() if path not in left_out}
    with Shop(tmp_path / "other", release, ahead_s=known["at_wall"] + HOUR_S - time.time()) as shop:
        shop.restore(tmp_path / "shop.backup")
        go_on(shop, known, answers, is_restored=True)


def go_on(shop: Shop, known: dict[str, Any], answers: dict[str, Any], *, is_restored: bool) -> None:
    """Start the peers while some services still fail and one is repaired, then repair the others."""
    due = ["chat: export STILL", "chat: payments STILL", "boss: payments DOWN", "chat: invoices RECOVERED"]
    ends = [
        f"{one} RECOVERED" for one in ("chat: checkout", "chat: payments", "boss: payments", "chat: export")
    ]
    if shop.release.has_revisions:
        due.append("chat: alert/DiskFull STILL")
        ends.append("chat: alert/DiskFull RESOLVED")
    if shop.release.has_placement:
        due.append("batch: alert/JobLate FIRING")
        ends.append("ops: intranet RECOVERED")
    if is_restored:
        # What still fails is announced again, in place of a reminder and despite an acknowledgement.
        due = [one for one in due if one not in ("chat: export STILL", "chat: payments STILL")]
        due += ["chat: export DOWN", "chat: payments DOWN", "chat: checkout DOWN"]
        due += ["ops: intranet DOWN"] * shop.release.has_placement
    failing = ["checkout", "payments", "reports", "intranet"]
    has_unconfirmed = shop.release.has_placement and not is_restored
    if has_unconfirmed:
        # The ledger knows nothing of these alerts. Only the file of peer a does.
        # Both services still fail: before the first election, several peers may each send a recovery.
        failing += ["login", "wiki"]
        due += ["ops: notice RECOVERED", "ops: login DOWN", "ops: wiki DOWN", "ops: alert/LinkDown FIRING"]
        ends += ["ops: login RECOVERED", "ops: wiki RECOVERED", "ops: alert/LinkDown RESOLVED"]
    shop.fails(*failing)
    shop.start(*(["a"] if is_restored else shop.names))
    shop.wait_ready(timeout_s=90)
    until_notified(shop, due)
    look_back(shop, answers)
    if shop.release.has_placement:
        check_group(shop, known["waiting"])
        check_placement(shop)
    if has_unconfirmed:
        unconfirmed = {"login", "wiki", "alert/LinkDown"}
        wait_for(lambda: unconfirmed <= settled(shop), 60, "the ledger takes the alerts over")
        resolve(shop, "LinkDown")
    shop.act("a", known["link"], {"by": "Joe"})
    number = known["link"].split("/")[2]
    assert stored.ask(shop, "a", f"/api/v1/incidents/{number}")["ack"]["by"] == "Joe (by link)"
    shop.fails()
    shop.beat("a", "export")
    if shop.release.has_revisions:
        resolve(shop, "DiskFull")
    until_notified(shop, [*due, *ends])
    shop.fails("search")
    until_notified(shop, [*due, *ends, "chat: search DOWN"])
    numbers = [answer["number"] for path, answer in answers.items() if "/incidents/" in path]
    assert stored.ask(shop, "a", "/api/v1/services/search")["incident"] > max(numbers), (
        "a number is used again"
    )


def resolve(shop: Shop, name: str) -> None:
    """End a firing alert as Prometheus does."""
    (alert,) = (one for one in stored.ask(shop, "a", "/api/v2/alerts") if one["labels"]["alertname"] == name)
    posted = {field: alert[field] for field in ("labels", "annotations", "startsAt")}
    ended = datetime.fromtimestamp(time.time() + shop.ahead_s, UTC).isoformat()
    shop.act("a", "/api/v2/alerts", [{**posted, "endsAt": ended}])


def settled(shop: Shop) -> set[str]:
    """The subjects that have a finished notification in the ledger."""
    notifications = stored.ask(shop, "a", "/api/v1/notifications")["notifications"]
    return {without_fingerprint(one["service"]) for one in notifications if one["settled_at"]}


def check_group(shop: Shop, waiting_id: str) -> None:
    """The notification that waited was sent, in a message that lists the earlier alerts of its group."""
    (message,) = (item.json for item in shop.hook.received if item.path == "/batch")
    assert message["delivery"]["id"] == waiting_id
    for name in ("JobLate", "JobSlow", "JobStuck"):
        assert name in message["message"]


def check_placement(shop: Shop) -> None:
    """The one peer that probes the intranet keeps its incident open."""
    intranet = stored.ask(shop, "a", "/api/v1/services/intranet")
    assert [vote["peer"] for vote in intranet["votes"]] == ["a"]
    assert intranet["incident"]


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
