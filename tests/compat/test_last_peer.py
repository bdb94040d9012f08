"""The last of three peers reports a database outage, and the returning majority its end. No timer is set.

Chat and mail get the alert, its confirmation and one recovery, and no page stays open, also in the middle
of an upgrade.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from compat.release import previous_release
from support.cluster.dependents import Database, applications
from support.cluster.processes import TESTS, Cluster, Target, running, wait_for
from support.cluster.storms import named_in, owed
from support.sinks.http import HttpSink
from support.sinks.mail import MailSink

from watchtower.core.commands import COMMAND_VERSION

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

RELEASE = previous_release()
WITHIN_S = 60.0
QUIET_S = 65.0
"""Longer than a rate limit or a retry delays a message without a majority."""
POLL_S = 0.5


class Channels:
    """A Slack webhook, a mail server and a GoAlert."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.chat, self.pager = stack.enter_context(HttpSink()), stack.enter_context(HttpSink())
        self.mail = stack.enter_context(MailSink())
        self.section = (
            f"chat: slack://T00000000/B00000000/{'x' * 24}/?server={self.chat.url}\n"
            f"mail: mailto://127.0.0.1:{self.mail.port}?from=watchtower@example.test&to=ops@example.test\n"
            f"pager: goalert://127.0.0.1:{self.pager.port}/11111111-2222-4333-8444-555555555555"
        )

    def subjects(self) -> dict[str, list[str]]:
        """How the messages in chat and mail begin."""
        lines = {
            "chat": [item.body for item in self.chat.received],
            "mail": [str(mail["Subject"]) for mail in self.mail.mails],
        }
        return {name: [re.findall(r"\[\w+\] [\w-]+", one)[0] for one in some] for name, some in lines.items()}

    def wait_for(self, subject: str, *channels: str) -> None:
        wait_for(lambda: all(subject in self.subjects()[one] for one in channels), WITHIN_S, subject, POLL_S)

    def page_events(self) -> list[tuple[str, str]]:
        """Whether each request opens or closes a page, and the key."""
        return [(item.json.get("action") or "open", item.json["dedup"]) for item in self.pager.received]


@pytest.fixture
def stack() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.mark.parametrize(
    ("old", "has_witness"),
    [
        pytest.param("", True, id="all new"),
        pytest.param("", False, id="only loopback responds"),
        pytest.param("bc", True, id="the last is new"),
        pytest.param("a", True, id="the last is old"),
    ],
)
def test_an_alert_its_confirmation_and_one_recovery(
    old: str,
    has_witness: bool,
    *,
    tmp_path: Path,
    stack: contextlib.ExitStack,
    measured: Callable[[str], None],
) -> None:
    """A witness is a healthy service outside loopback. It shows the last peer that its network works."""
    channels, database = Channels(stack), Database(stack)
    dependents = stack.enter_context(applications(database, 3))
    blog = stack.enter_context(contextlib.closing(Target(database.gateway if has_witness else "127.0.0.1")))
    services = {name: f"url: '{url}', needs: [database]" for name, url in dependents.items()}
    services |= {"database": f"url: '{database.url}'", "blog": f"url: '{blog.url}'"}
    lines = (f"{name}: {{{keys}, alert: [chat, mail, pager]}}" for name, keys in services.items())
    cluster = Cluster(tmp_path, services="\n".join(lines), notify=channels.section)
    start(cluster, old, stack)
    for name in services:
        cluster.wait_verdict(name, "up")

    cluster.kill("b", "c")
    channels.wait_for("[test] MONITORING", "chat")
    with database.killed():
        failed_wall = time.time()
        channels.wait_for("[DOWN] database", "chat", "mail")
        measured(f"the last peer alerted after {time.time() - failed_wall:.0f} s; old peers: {old or 'none'}")
        keep_running(cluster)
        cluster.start("b", "c")
        channels.wait_for("[RECOVERED] Monitoring", "chat")
        wait_incidents(cluster, {"database", *dependents})
    wait_incidents(cluster, set())
    keep_running(cluster)

    subjects = channels.subjects()
    assert subjects["chat"].pop(0) == "[test] MONITORING"
    subjects["chat"].remove("[RECOVERED] Monitoring")  # before or after the confirmation
    for channel, attempt in ledger_attempts(cluster).items():
        assert attempt["detail"] != "already sent while there was no majority"
        assert subjects[channel] == ["[DOWN] database"] * 2 + ["[RECOVERED] database"]
    events = channels.page_events()
    first, second = (key for _, key in events[:2])
    assert events == [("open", first), ("open", second), ("close", first), ("close", second)]
    assert "unconfirmed-" in first
    assert "incident-" in second
    mail = channels.mail.mails[0].get_body(("plain",)).get_content()
    page = "{summary}\n{details}".format_map(channels.pager.received[0].json).replace("\\", "")
    for text in (channels.chat.received[1].body, mail, page):
        assert "unconfirmed" in text
        assert named_in(text, set(dependents)) == set(dependents), text


def start(cluster: Cluster, old: str, stack: contextlib.ExitStack) -> None:
    """Start all peers, the `old` ones with the code of the release."""
    code = RELEASE.unpack_code(cluster.folder / "release")
    if old:  # a majority of new peers would found the cluster at their own command version
        environ = {"PYTHONPATH": f"{code}:{TESTS}", "PYTHONSAFEPATH": "1"}
        cluster.environ, cluster.command_version = (
            dict.fromkeys(cluster.names, environ),
            RELEASE.command_version,
        )
    stack.enter_context(running(cluster, timeout_s=WITHIN_S))
    for peer in sorted(cluster.environ.keys() - set(old)):
        cluster.stop(peer)
        del cluster.environ[peer]
        cluster.start(peer)
        cluster.wait_ready(peer, timeout_s=WITHIN_S)
    versions = [RELEASE.command_version if peer in old else COMMAND_VERSION for peer in cluster.names]
    rows = partial(cluster.get, "a", "/api/v1/peers")
    wait_for(
        lambda: [row["command_version"] for row in rows()["peers"]] == versions, WITHIN_S, "the versions"
    )


def wait_incidents(cluster: Cluster, names: set[str]) -> None:
    """Wait until exactly these services have an incident, and everything is sent."""

    def is_settled() -> bool:
        return {one["service"] for one in cluster.status("a")["incidents"]} == names and not owed(cluster)

    wait_for(is_settled, WITHIN_S, f"incidents of {sorted(names)}", POLL_S)


def ledger_attempts(cluster: Cluster) -> dict[str, Any]:
    """The attempt with which the ledger has settled its alert, for chat and mail."""
    items = cluster.get("a", "/api/v1/notifications")["notifications"]
    alerts = {
        item["channel"]: item for item in items if (item["service"], item["kind"]) == ("database", "firing")
    }
    return {channel: alerts[channel]["attempts"][-1] for channel in ("chat", "mail")}


def keep_running(cluster: Cluster) -> None:
    """Give the peers the time to send what they must not."""
    time.sleep(QUIET_S)
    cluster.check_alive()
