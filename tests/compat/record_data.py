"""Runs the release on three peers, lets things happen to them, and keeps their folders and a backup.

What they answered at the end stands in `known.json`, for whoever opens the data later.
"""

from __future__ import annotations

import json
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from compat import stored
from compat.release import Release
from compat.shop import Shop
from support.cluster.processes import wait_for

LOG_BYTES_MAX = 40_000
PROGRAM = f"""
try:
    from watchtower.cluster.raft import engine
except ImportError:  # an earlier release
    from watchtower.cluster import engine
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
    for service in ("checkout", "payments", "invoices", "search", "reports"):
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
    shop.fails("checkout", "payments", "invoices", "reports")
    until_told(shop, "chat: checkout DOWN")
    until_told(shop, "chat: payments DOWN")
    until_told(shop, "chat: invoices DOWN")
    number = shop.get("a", "/api/v1/services/checkout")["incident"]
    shop.act("c", f"/api/v1/incidents/{number}/ack", {"by": "Jane", "note": "on it"})
    shop.act("b", f"/api/v1/incidents/{number}/notes", {"by": "Joe", "text": "rolled back"})
    wait_for(lambda: shop.get("a", "/api/v1/services/reports")["incident"], 60, "reports has an incident")


def until_told(shop: Shop, line: str, count: int = 1) -> None:
    """Wait until this has arrived."""
    wait_for(lambda: shop.notified().count(line) >= count, 60, f"{line!r} after {shop.notified()}")


def has_both(shop: Shop, peer: str) -> bool:
    """True when the peer keeps a snapshot, and entries that came after it."""
    cluster = stored.ask(shop, peer, "/api/v1/cluster")
    return bool(cluster["state_bytes"]) and LOG_BYTES_MAX / 4 < cluster["log_bytes"] < LOG_BYTES_MAX / 2


def known(shop: Shop) -> dict[str, object]:
    """What a peer says of the past, by the path that was asked."""
    listed = shop.get("a", "/api/v1/incidents")["incidents"]
    sent = shop.get("a", "/api/v1/notifications")["notifications"]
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
    shop.fails("checkout", "payments", "invoices", "reports")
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
            assert shop.verb("cluster", "backup", str(backup)).returncode == 0
            wait_for(lambda: all(has_both(shop, peer) for peer in shop.names), 300, "journals and snapshots")
            notified, link = shop.notified(), shop.link("payments")
            shop.stop(timeout_s=60)
        about = {"at_wall": time.time(), "told": notified, "link": link, "answers": answers}
        with Shop(folder / "restored", release) as restored:
            about["not_in_backup"] = not_in_backup(restored, backup, answers)
        known_file.write_text(json.dumps(about, indent=1))
        with tarfile.open(release.data, "w:xz", preset=9) as archive:
            for path in (*map(shop.disk, shop.names), backup, known_file):
                archive.add(path, path.name, filter=anonymous)


if __name__ == "__main__":
    main(Release(Path(sys.argv[1])))
