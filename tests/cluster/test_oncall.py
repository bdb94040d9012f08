"""A rotation on three real peers: a swap in the middle of an escalation, and the alerter's death."""

from __future__ import annotations

import json
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from support.cli.commands import in_process
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, running, wait_for
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(300)

# One person, so that the time of day at which the test runs does not matter.
ROTATION = """
rotations: {web: {people: ann, every: monday 09:00, tz: Europe/Berlin}}
escalation: {page: [{notify: web}, {after: 15s, notify: web}]}
"""


def test_the_right_person_is_notified_once(tmp_path: Path) -> None:
    """Ann gets the alert, Bob the step after the swap, both the end."""
    with ExitStack() as stack:
        sink, target = stack.enter_context(HttpSink()), stack.enter_context(closing(Target()))
        notify = "\n".join(f"{one}: json://127.0.0.1:{sink.port}/{one}" for one in ("chat", "ann", "bob"))
        services = f"shop: {{url: '{target.url}', interval: 1s, alert: page}}"
        made = Cluster(tmp_path, services=services, notify=notify, extra=ROTATION)
        cluster = stack.enter_context(running(made, timeout_s=90))
        alerter = cluster.alerter()
        peer = next(name for name in cluster.names if name != alerter)

        def run(*arguments: str) -> str:
            url = f"--url=http://127.0.0.1:{cluster.http[peer]}"
            done = in_process("oncall", *arguments, url, WATCHTOWER_TOKEN=ADMIN_TOKEN)
            assert done.returncode == 0, done.stderr
            return done.stdout

        def read(path: str, field: str):
            return (cluster.get(peer, f"/api/v1/{path}") or {}).get(field, ())

        def delivered() -> list[tuple[str, str]]:
            items = read("notifications?stage=delivered", "notifications")
            return sorted((one["channel"], one["kind"]) for one in items if one["channel"] != "chat")

        target.status = 503
        wait_for(delivered, 60, "the alert")
        swap = cluster.act(peer, "/api/v1/oncall/web/swaps", {"person": "bob"})
        assert read("chaos/snapshot", "swaps")[0]["person"] == "bob"
        assert read("chaos/builtin/break-channel?target=web", "run")["target"] == "bob"
        cluster.kill(alerter)
        wait_for(lambda: len(delivered()) >= 2, 90, "the step")
        assert "bob is on call in web" in run()
        run("end", swap["id"])
        run("swap", "web", "chat", "--starts=tomorrow 12:00")
        (web,) = json.loads(run("--json"))["rotations"]
        assert (web["now"]["person"], web["next"]["person"]) == ("ann", "chat")
        target.status = 200
        wait_for(lambda: len(delivered()) >= 4, 90, "the end")
        assert delivered() == [
            ("ann", "firing"),
            ("ann", "resolved"),
            ("bob", "escalation"),
            ("bob", "resolved"),
        ]
        assert sum(one.path != "/chat" for one in sink.received) == 4
