"""What a cluster has stored: how it is put there, how it is asked for, and whether it is still there.

An answer is kept by the path that was asked. The same path is asked again after an upgrade or a restore.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from support.cluster.processes import ADMIN_TOKEN, Cluster, wait_for

KEPT = {
    "incidents": ("number", "service", "severity", "since", "opened_at", "ack", "flapping", "notes", "alert"),
    "notifications": ("id", "incident", "kind", "channel", "stage", "created_at", "settled_at", "attempts"),
    "drills": ("channel", "by", "started_at", "arrived_at", "last_arrived_at"),
    "silences": ("silences",),
    "services": ("name", "last_beat_at", "last_words"),
}
"""What these answers about the past say for ever; the rest of them is about now. Others are kept whole."""
KEPT_WHEN_RESOLVED = ("open", "closed_at", "evidence", "timeline")
ABOUT_NOW = ("running_on", "waiting_for")
"""Fields of the other answers that say which peers are there."""
ALERT = {"labels": {"alertname": "DiskFull", "team": "data"}, "annotations": {"summary": "97 % used"}}
ALERT_ENDS = "2099-01-01T00:00:00Z"


def alert(name: str, team: str) -> dict[str, Any]:
    """An alert as Prometheus posts it."""
    return {"labels": {"alertname": name, "team": team}, "endsAt": ALERT_ENDS}


def ask(cluster: Cluster, peer: str, path: str) -> Any:
    """What the peer answers an administrator. On a busy machine it may not answer, or ask for a retry."""

    def answered() -> list[Any]:
        answer = cluster.get(peer, path, timeout_s=20, token=ADMIN_TOKEN)
        is_busy = answer is None or (isinstance(answer, dict) and answer.get("status_code") == 503)
        return [] if is_busy else [answer]

    return wait_for(answered, 90, f"an answer of {peer} to {path}")[0]


def add_service(cluster: Cluster, peer: str, name: str) -> None:
    """Add a heartbeat by a revision, and wait until every running peer has it."""
    text = ask(cluster, peer, "/api/v1/config")["text"]
    changed = text.replace("\nservices:\n", f"\nservices:\n  {name}: {{heartbeat: 366d}}\n")
    change = {"text": changed, "author": "Jane"}
    number = cluster.act(peer, "/api/v1/config/revisions", change, timeout_s=60)["number"]
    for one in cluster.processes:
        wait_for(
            lambda one=one: ask(cluster, one, "/api/v1/config/revisions")["running"] == number,
            90,
            f"{one} runs revision {number}",
        )


def post_swap_and_alert(cluster: Cluster) -> None:
    """Post twice on the page `public`, swap in the rotation `web`, and fire an alert as Prometheus does.

    Peer c writes last, so it has applied all of it afterwards.
    """
    for status in ("investigating", "identified"):
        post = {"text": f"Checkout is slow: {status}", "status": status, "author": "Jane"}
        cluster.act("a", "/api/v1/status-pages/public/posts", post)
    swap = {"person": "bob", "for": "365d", "reason": "sabbatical", "author": "Jane"}
    cluster.act("b", "/api/v1/oncall/web/swaps", swap)
    cluster.act("c", "/api/v2/alerts", [{**ALERT, "endsAt": ALERT_ENDS}])


def since_version_4(cluster: Cluster, peer: str) -> dict[str, Any]:
    """The answers about revisions, posts, swaps, Prometheus alerts and runs. None of them is empty."""
    on_call = ask(cluster, peer, "/api/v1/oncall")
    paths = ("/api/v1/config", "/api/v1/config/revisions", "/api/v1/status-pages", "/api/v1/chaos/runs")
    paths += ("/api/v2/alerts", f"/api/v1/oncall?at={on_call['at']}")
    text, revisions, pages, runs, alerts, _ = answers = [ask(cluster, peer, path) for path in paths]
    parts = (text["revision"], revisions["in_force"], pages["posts"], runs["runs"], alerts)
    assert all((*parts, on_call["rotations"][0]["swaps"])), answers
    return dict(zip(paths, answers, strict=True))


def uptime(cluster: Cluster, peer: str, service: str) -> dict[str, Any]:
    """The answer about the uptime of a service up to a fixed time, with an outage that every peer knows."""

    def agreed() -> dict[str, Any]:
        as_of = ask(cluster, peer, f"/api/v1/uptime/{service}")["as_of"]
        if not as_of:
            return {}
        path = f"/api/v1/uptime/{service}?window=1h&at={as_of}"
        # A newer release may answer with further fields, so `peer` must not be newer than the others.
        first = ask(cluster, peer, path)
        others = (ask(cluster, one, path) for one in cluster.names)
        is_agreed = first["outages"] and not any(any(differences(first, other, "")) for other in others)
        return {path: first} if is_agreed else {}

    return wait_for(agreed, 120, f"all peers know the same outage of {service}", every_s=0.5)


def lost(cluster: Cluster, peer: str, answers: dict[str, Any]) -> list[str]:
    """What the peer does not answer as in `answers` any more. Each line begins with the path."""
    found: list[str] = []
    for path, before in answers.items():
        now = ask(cluster, peer, path)
        if path == "/api/v2/alerts":  # an alert that was posted without a majority joins the list later
            now = [one for one in now if one["labels"]["alertname"] != "LinkDown"]
        if path.startswith("/api/v1/incidents/") and not before["open"]:
            found += differences({name: before[name] for name in KEPT_WHEN_RESOLVED}, now, f"{path} ")
        if (names := KEPT.get(path.split("/")[3])) is None:
            found += differences(before, now, f"{path} ")
        else:
            for name in (name for name in names if name in before):
                found += differences(before[name], now.get(name, "missing"), f"{path} .{name}")
    return found


def differences(before: Any, now: Any, place: str) -> Iterator[str]:
    """Where `now` lacks something of `before`. It may have further fields."""
    if isinstance(before, dict) and isinstance(now, dict):
        for name in (name for name in before if name not in ABOUT_NOW):
            yield from differences(before[name], now.get(name, "missing"), f"{place}.{name}")
    elif isinstance(before, list) and isinstance(now, list) and len(before) == len(now):
        for number, pair in enumerate(zip(before, now, strict=True)):
            yield from differences(*pair, f"{place}[{number}]")
    elif before != now:
        yield f"{place}: was {before!r:.200}, is {now!r:.200}"
