"""Runs the release on three peers, lets things happen to them, and keeps their folders and a backup.

What they answered at the end stands in `known.json`, for whoever opens the data later.
"""

from __future__ import annotations

import json
import sys
import tarfile
import tempfile
import time
import urllib.error
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from compat import stored
from compat.release import Release
from compat.shop import Shop
from support.cluster.processes import wait_for

from watchtower.core.ledger.pruning import CLOSED_KEPT

FAILING = ("checkout", "payments", "invoices", "reports", "intranet")
"""The services that are down when the backup is taken."""
LOG_BYTES_MAX = 40_000
PROGRAM = f"""
from watchtower.cluster.raft import engine
engine.LOG_BYTES_MAX = {LOG_BYTES_MAX}
from watchtower.cli.main import main
main()
"""
"""The release as it is, but for the length at which it writes a snapshot: six megabytes are no small file."""


def live(shop: Shop) -> None:
    """Everything that the recorded data is to hold."""
    shop.start()
    shop.wait_ready(timeout_s=90)
    shop.wait_command_version(60)
    stored.add_service(shop, "a", "yearly")
    for service in ("checkout", "payments", "invoices", "search", "reports", "login", "wiki", "intranet"):
        shop.wait_verdict(service, "up", timeout_s=60)
    shop.beat("c", "yearly")
    shop.beat("a", "nightly")
    shop.beat("b", "nightly", "4 GB copied")
    shop.beat("b", "export")
    run = shop.verb("chaos", "run", "cache-off")
    assert run.returncode == 0, run.stdout + run.stderr
    stored.post_swap_and_alert(shop)
    until_told(shop, "customers: post IDENTIFIED")
    until_told(shop, "chat: alert/DiskFull FIRING")
    shop.beat("c", "export/3", "disk full")
    until_told(shop, "chat: export DOWN")
    shop.fails("search")
    until_told(shop, "chat: search DOWN")
    shop.fails()
    until_told(shop, "chat: search RECOVERED")
    quiet = {"matchers": ["service=reports"], "for": "366d", "reason": "rewritten", "author": "Jane"}
    shop.act("a", "/api/v1/silences", quiet)
    shop.act("b", "/api/v1/drills", {"channel": "boss"})
    until_told(shop, "boss: drill/boss DRILL")
    shop.act("a", shop.link("drill/boss"), {"by": "Jane"})
    until_told(shop, "boss: drill/boss DRILL", 2)
    archive_resolved_incidents(shop)
    edit_post(shop)
    fill_group(shop)
    shop.fails(*FAILING)
    until_told(shop, "ops: intranet DOWN")
    until_told(shop, "chat: checkout DOWN")
    until_told(shop, "chat: payments DOWN")
    until_told(shop, "chat: invoices DOWN")
    number = shop.get("a", "/api/v1/services/checkout")["incident"]
    shop.act("c", f"/api/v1/incidents/{number}/ack", {"by": "Jane", "note": "on it"})
    shop.act("b", f"/api/v1/incidents/{number}/notes", {"by": "Joe", "text": "rolled back"})
    wait_for(lambda: shop.get("a", "/api/v1/services/reports")["incident"], 60, "reports has an incident")


def archive_resolved_incidents(shop: Shop) -> None:
    """Push the resolved incidents out of the ledger with silenced alerts, then add a note to one."""
    silence = {"matchers": ["team=noise"], "for": "366d", "reason": "noise", "author": "Jane"}
    shop.act("a", "/api/v1/silences", silence)
    alerts = [stored.alert(f"Noise{number}", "noise") for number in range(CLOSED_KEPT)]

    def firing() -> int:
        return sum(is_noise(one) and one["open"] for one in incidents(shop))

    shop.act("a", "/api/v2/alerts", alerts)
    wait_for(lambda: firing() == len(alerts), 60, "the alerts have incidents", every_s=1)
    now = datetime.now(UTC).isoformat()
    shop.act("a", "/api/v2/alerts", [{**one, "endsAt": now} for one in alerts])
    wait_for(lambda: firing() == 0, 60, "their incidents are resolved", every_s=1)
    number = next(one["number"] for one in incidents(shop) if one["service"] == "search")
    shop.act("a", f"/api/v1/incidents/{number}/notes", {"by": "Joe", "text": "the index was full"})


def incidents(shop: Shop) -> list[dict[str, Any]]:
    """All incidents, from the ledger and from the history."""
    page = stored.ask(shop, "a", "/api/v1/incidents")
    found = list(page["incidents"])
    while page["next"]:
        page = stored.ask(shop, "a", f"/api/v1/incidents?cursor={page['next']}")
        found += page["incidents"]
    return found


def is_noise(incident: dict[str, Any]) -> bool:
    """True for an incident that only fills the ledger."""
    return bool(incident["service"].startswith("alert/Noise"))


def edit_post(shop: Shop) -> None:
    """Correct a post, and mark a row of its page."""
    post = stored.ask(shop, "a", "/api/v1/status-pages")["posts"][0]
    edit = {"text": "Checkout is slow: corrected", "affected": ["Checkout"], "author": "Joe"}
    shop.patch("a", f"/api/v1/status-pages/public/posts/{post['id']}", edit)


def fill_group(shop: Shop) -> None:
    """Have two alerts sent as a group. A third then waits for the group's next message."""
    shop.act("a", "/api/v2/alerts", [stored.alert("JobSlow", "batch"), stored.alert("JobStuck", "batch")])
    until_told(shop, "batch: digest DIGEST")
    shop.act("a", "/api/v2/alerts", [stored.alert("JobLate", "batch")])
    wait_for(lambda: any(map(is_waiting, notifications(shop))), 60, "an alert waits for its group")


def notifications(shop: Shop) -> list[dict[str, Any]]:
    """The notifications of the ledger."""
    return list(stored.ask(shop, "a", "/api/v1/notifications")["notifications"])


def is_waiting(notification: dict[str, Any]) -> bool:
    """True for the notification that `fill_group` leaves unsent."""
    return bool(notification["service"].startswith("alert/JobLate"))


def replace_peer(shop: Shop) -> None:
    """Drain c, and wait until every snapshot says that substitutes probe in its place."""
    shop.act("c", "/-/drain?for=20m")
    snapshots = [shop.disk(peer) / peer / "snapshot" for peer in shop.names]
    wait_for(lambda: all(b'"replaced":["c"]' in one.read_bytes() for one in snapshots), 300, "snapshots")


def lose_majority(shop: Shop) -> None:
    """Leave a alone until it has sent and saved two outages and an alert from Prometheus."""
    shop.stop("c", timeout_s=60)
    shop.stop("b", timeout_s=60)
    until_told(shop, "ops: notice NOTICE")
    shop.fails(*FAILING, "login", "wiki")
    with pytest.raises(urllib.error.HTTPError, match="503"):
        shop.act("a", "/api/v2/alerts", [stored.alert("LinkDown", "ops")])
    for line in ("login DOWN", "wiki DOWN", "alert/LinkDown FIRING"):
        until_told(shop, f"ops: {line} (notice)")

    def is_saved() -> bool:
        saved = json.loads((shop.disk("a") / "a" / "unconfirmed.json").read_bytes())
        return all(one["taken_by"] for one in (*saved["alerts"], *saved["posted"]["alerts"]))

    wait_for(is_saved, 60, "the deliveries are saved")


def until_told(shop: Shop, line: str, count: int = 1) -> None:
    """Wait until this has arrived."""
    wait_for(lambda: shop.notified().count(line) >= count, 60, f"{line!r} after {shop.notified()}")


def has_both(shop: Shop, peer: str) -> bool:
    """True when the peer keeps a snapshot, and entries that came after it."""
    cluster = stored.ask(shop, peer, "/api/v1/cluster")
    return bool(cluster["state_bytes"]) and LOG_BYTES_MAX / 4 < cluster["log_bytes"] < LOG_BYTES_MAX / 2


def known(shop: Shop) -> dict[str, object]:
    """What a peer says of the past, by the path that was asked."""
    listed = [one for one in incidents(shop) if not is_noise(one)]
    sent = [one for one in notifications(shop) if not is_waiting(one)]
    paths = (
        *(f"/api/v1/incidents/{one['number']}" for one in listed),
        *(f"/api/v1/notifications/{one['id']}" for one in sent),
        "/api/v1/silences",
        "/api/v1/drills",
        "/api/v1/services/nightly",
        "/api/v1/services/export",
        "/api/v1/services/yearly",
        "/api/v1/services/search/transitions",
    )
    return {
        **{path: stored.ask(shop, "a", path) for path in paths},
        **stored.since_version_4(shop, "a"),
        **stored.uptime(shop, "a", "search"),
        **stored.uptime(shop, "a", "invoices"),
    }


def not_in_backup(shop: Shop, backup: Path, answers: dict[str, object]) -> list[str]:
    """The paths whose answers the release itself cannot restore. Later ones need not, either."""
    shop.restore(backup)
    shop.fails(*FAILING)
    shop.start("a")
    shop.wait_ready(timeout_s=90)
    lost = stored.lost(shop, "a", answers)
    assert all(line.startswith("/api/v1/uptime/") for line in lost), lost
    return sorted({line.split()[0] for line in lost})


def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Without the user who recorded it."""
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return member


def main(release: Release) -> None:
    """Write folders, backup and answers into one archive."""
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        backup, known_file = folder / "shop.backup", folder / "known.json"
        with Shop(folder, release) as shop:
            shop.program = ["-c", PROGRAM]
            for environ in shop.environ.values():
                environ["LOGNAME"] = "jane"  # a run is recorded with the name of its user
            live(shop)
            answers = known(shop)
            (waiting,) = filter(is_waiting, notifications(shop))
            replace_peer(shop)
            assert shop.verb("cluster", "backup", str(backup)).returncode == 0
            wait_for(lambda: all(has_both(shop, peer) for peer in shop.names), 300, "journals and snapshots")
            link = shop.link("payments")
            lose_majority(shop)
            notified = shop.notified()
            shop.stop(timeout_s=60)
        about = {"at_wall": time.time(), "told": notified, "link": link, "answers": answers}
        about["waiting"] = waiting["id"]
        with Shop(folder / "restored", release) as restored:
            about["not_in_backup"] = not_in_backup(restored, backup, answers)
        known_file.write_text(json.dumps(about, indent=1))
        with tarfile.open(release.data, "w:xz", preset=9) as archive:
            for path in (*map(shop.disk, shop.names), backup, known_file):
                archive.add(path, path.name, filter=anonymous)


if __name__ == "__main__":
    main(Release(Path(sys.argv[1])))
