"""Three real processes, real targets, real channels: what users receive."""

from __future__ import annotations

import json
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.cluster.processes import Cluster, Target, running, wait_for
from support.cluster.wire_targets import DnsTarget, TcpTarget, TlsTarget
from support.sinks.http import HttpSink
from support.sinks.mail import MailSink

pytestmark = pytest.mark.timeout(600)


def slack_texts(sink: HttpSink) -> list[str]:
    """The preview texts of everything Slack-shaped that arrived."""
    return [item.json["text"] for item in sink.received if item.path.startswith("/services")]


def hooks(sink: HttpSink) -> list[dict[str, Any]]:
    """The bodies of everything the JSON webhook got."""
    return [json.loads(item.body) for item in sink.received if not item.path.startswith("/services")]


@pytest.fixture(scope="module")
def kinds(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    """A cluster that watches one target of each kind and notifies Slack and mail."""
    folder: Path = tmp_path_factory.mktemp("kinds")
    with HttpSink() as chat, MailSink() as post:
        web, port, cert, name = Target(), TcpTarget(), TlsTarget(folder), DnsTarget("www.example.test.")
        targets: dict[str, Any] = {"web": web, "port": port, "cert": cert, "name": name}
        services = (
            f"web: {{url: {web.url}, interval: 2s}}\n"
            f"port: {{url: tcp://127.0.0.1:{port.port}, interval: 2s}}\n"
            f"cert: {{url: tls://127.0.0.1:{cert.port}, interval: 2s, verify: false}}\n"
            f"name: {{dns: www.example.test, servers: ['127.0.0.1:{name.port}'], "
            "interval: 2s, timeout: 1s}"
        )
        cluster = Cluster(
            folder,
            services=services,
            notify=(
                f"chat: slack://T00000000/B00000000/{'x' * 24}/?server={chat.url}\n"
                f"post: mailto://127.0.0.1:{post.port}?from=watchtower@example.test&to=ops@example.test"
            ),
            extra="defaults:\n  alert: [chat, post]",
        )
        try:
            with running(cluster):
                for watched in targets:
                    cluster.wait_verdict(watched, "up")
                yield cluster, targets, chat, post
        finally:
            for target in targets.values():
                target.close()


@pytest.mark.parametrize("name", ["web", "port", "cert", "name"])
def test_one_alert_and_one_resolved_message_per_channel(kinds: Any, name: str) -> None:
    """A target that goes down gives one Slack message and one mail, from one peer; so does its return."""
    cluster, targets, chat, post = kinds
    before, mails_before = len(slack_texts(chat)), len(post.mails)
    targets[name].close()
    wait_for(lambda: len(slack_texts(chat)) > before and len(post.mails) > mails_before, 20, "both notified")
    cluster.wait_verdict(name, "down")
    targets[name].open()
    wait_for(
        lambda: len(slack_texts(chat)) > before + 1 and len(post.mails) > mails_before + 1,
        30,
        "both notified",
    )
    cluster.wait_verdict(name, "up")
    texts = slack_texts(chat)[before:]
    subjects = [str(mail["Subject"]) for mail in post.mails[mails_before:]]
    assert [_state(text) for text in texts] == ["DOWN", "RECOVERED"]
    assert [_state(text) for text in subjects] == ["DOWN", "RECOVERED"]
    assert all(name in text for text in texts + subjects)
    assert len(wait_for(lambda: _senders(cluster, name), 10, "all four settled")) == 1


def _senders(cluster: Cluster, name: str) -> set[str]:
    """Who sent what was notified about a service; empty until all of it is delivered."""
    items = cluster.get("a", "/api/v1/notifications")["notifications"]
    notified = [item for item in items if item["service"] == name]
    if len(notified) < 4 or any(item["stage"] != "delivered" for item in notified):
        return set()
    return {item["attempts"][-1]["peer"] for item in notified}


def _state(subject: str) -> str:
    """The word in the first brackets of a subject."""
    return subject.partition("[")[2].partition("]")[0]


def test_a_refusing_channel_gets_exactly_one_message_afterwards(tmp_path: Path) -> None:
    """A sink that answers 500 for a while gets one message when it is well; a hanging one delays no other."""
    target = Target()
    with HttpSink() as bad, HttpSink() as good:
        cluster = Cluster(
            tmp_path,
            services=f"web: {{url: {target.url}, interval: 2s, alert: [bad, good]}}",
            notify=f"bad: {{url: 'json://127.0.0.1:{bad.port}/', timeout: 60s}}\n"
            f"good: json://127.0.0.1:{good.port}/",
        )

        def kinds(mode: str) -> list[str]:
            return [item.json["kind"] for item in bad.received if item.mode == mode]

        with running(cluster):
            cluster.wait_verdict("web", "up")
            bad.set_mode("500")
            target.close()
            good.log.wait_for(1, 60)
            wait_for(lambda: len(kinds("500")) >= 5, 70, "repeated refusals")
            bad.set_mode("ok")
            wait_for(lambda: kinds("ok"), 45, "the alert")
            target.open()
            wait_for(lambda: "resolved" in kinds("ok"), 30, "the recovery")
            good.log.wait_for(2, 60)
            bad.set_mode("hang")
            target.close()
            assert wait_for(lambda: kinds("hang"), 20, "the hanging sink is asked") == ["firing"]
            good.log.wait_for(3, 60)
            items = cluster.get(cluster.alerter(), "/api/v1/notifications")["notifications"]
            unfinished = [item for item in items if item["channel"] == "bad" and item["stage"] != "delivered"]
            assert [(item["stage"], item["attempts"]) for item in unfinished] == [("claimed", [])], (
                "the other channel got its message only after the first attempt at the hanging one had ended"
            )
            assert kinds("ok") == ["firing", "resolved"]
            assert [item.json["kind"] for item in good.received] == ["firing", "resolved", "firing"]
    target.close()


def test_restarting_a_killed_sender_does_not_delay_its_message(tmp_path: Path, is_timed: bool) -> None:
    """A supervisor brings the sender back at once. A peer that has waited since the kill repeats it."""
    target = Target()
    with HttpSink() as hook:
        cluster = Cluster(
            tmp_path,
            services=f"web: {{url: {target.url}, interval: 1s, alert: [hook]}}",
            notify=f"hook: json://127.0.0.1:{hook.port}/",
        )
        with running(cluster):
            cluster.wait_verdict("web", "up")
            hook.set_mode("hang")
            target.close()
            first = hook.log.wait_for(1, 60)[0].json["delivery"]
            cluster.kill(first["peer"])
            killed_wall = time.time()
            hook.set_mode("ok")
            cluster.start(first["peer"])
            (again,) = wait_for(
                lambda: [one for one in hook.received[1:] if one.json["delivery"]["id"] == first["id"]],
                60,
                "the repeat",
            )
    assert again.json["delivery"]["peer"] != first["peer"]
    if is_timed:
        assert again.at_wall - killed_wall <= 20


@pytest.mark.full
def test_a_restart_of_all_between_firing_and_resolved_loses_nothing(tmp_path: Path) -> None:
    """When all three peers restart during an incident, resolved is sent once, with the whole downtime."""
    target = Target()
    with HttpSink() as sink:
        cluster = Cluster(
            tmp_path,
            services=f"web: {{url: {target.url}, interval: 2s}}",
            notify=f"hook: json://127.0.0.1:{sink.port}/",
        )
        with running(cluster):
            cluster.wait_verdict("web", "up")
            target.close()
            since = sink.log.wait_for(1, 60)[0].json["incident"]["since"]
            cluster.kill()
            cluster.start()
            cluster.wait_ready()
            target.open()
            wait_for(lambda: any(body["kind"] == "resolved" for body in hooks(sink)), 40, "resolved")
            cluster.wait_verdict("web", "up")
            resolved = [
                b for b in hooks(sink) if b["kind"] == "resolved" and b["incident"]["service"] == "web"
            ]
            firing = [b for b in hooks(sink) if b["kind"] == "firing" and b["incident"]["service"] == "web"]
            assert len(firing) == 1
            assert len(resolved) == 1
            assert resolved[0]["incident"]["since"] == since
    target.close()


def test_a_config_changed_host_by_host_alerts_nobody_and_watches_on(tmp_path: Path) -> None:
    """While peers run different files drift is shown, nothing false is notified, and a failure still is."""
    old, new = Target(), Target()
    with HttpSink() as sink:
        notify = f"hook: json://127.0.0.1:{sink.port}/"
        before = f"old: {{url: {old.url}, interval: 2s}}"
        after = f"{before}\nnew: {{url: {new.url}, interval: 2s}}"
        cluster = Cluster(tmp_path, services=before, notify=notify)
        with running(cluster):
            cluster.wait_verdict("old", "up")
            _reload(cluster, "a", after, notify)
            wait_for(
                lambda: cluster.get("b", "/api/v1/peers")["peers"][0]["reason"] == "config", 15, "drift shown"
            )
            old.close()
            sink.log.wait_for(1, 60)
            old.open()
            sink.log.wait_for(2, 60)
            _reload(cluster, "b", after, notify)
            _reload(cluster, "c", after, notify)
            cluster.wait_verdict("new", "up")
            cluster.wait_verdict("old", "up")
            notified = [(body["kind"], body["incident"]["service"]) for body in hooks(sink)]
            assert notified == [("firing", "old"), ("resolved", "old")]
    old.close()
    new.close()


def _reload(cluster: Cluster, peer: str, services: str, notify: str) -> None:
    cluster.configure(peer, services=services, notify=notify)
    cluster.signal(peer, signal.SIGHUP)
