"""Real peers that lose their majority: users learn of it, of what fails meanwhile, and of every end."""

from __future__ import annotations

import shutil
import time
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest
import requests
from support.cluster.networks import Networks
from support.cluster.processes import ADMIN_TOKEN, PEERS, Cluster, Target, running, wait_for
from support.sinks.http import HttpSink

from watchtower.cluster.storage.quorum_loss import FILE
from watchtower.peer.quorum_loss import parse_alert_file

pytestmark = pytest.mark.timeout(300)

SOON = "without_quorum: {after: 5s}"
OTHER_PEERS = "Other peers may report the same."
CONFIRMS = "This confirms the unconfirmed alert of "


class Recipients:
    """What arrived at a webhook."""

    def __init__(self, sink: HttpSink) -> None:
        self._sink = sink

    @property
    def titles(self) -> list[str]:
        """Subject lines, oldest first."""
        return [item.json["title"] for item in self._sink.received]

    def kinds_of(self, service: str) -> list[str]:
        """What users know of a service: `firing`, `resolved`, by an incident or without a majority."""
        kinds = []
        for item in self._sink.received:
            body = item.json
            if body["kind"] == "notice":
                kinds += [member["kind"] for member in body["members"] if member["service"] == service]
            elif body["incident"]["service"] == service:
                kinds.append(body["kind"])
        return kinds

    def assert_confirmed(self, service: str) -> None:
        """The latest alert of the service's incident names the unconfirmed one. No message is a repeat."""
        bodies = [item.json for item in self._sink.received]
        *_, alert = (body for body in bodies if (body["incident"] or {}).get("service") == service)
        assert (alert["kind"], "unconfirmed" in alert["title"]) == ("firing", False)
        assert [note.startswith(CONFIRMS) for note in alert["notes"]] == [True]
        for body in bodies:
            assert (OTHER_PEERS in body["notes"]) is (body["kind"] == "notice"), body["title"]
            assert not body["delivery"]["may_repeat"], body["title"]

    @property
    def alarmed(self) -> list[str]:
        """Subject lines about the peers themselves, or the cluster, as incidents."""
        incidents = [item.json["incident"] for item in self._sink.received]
        return [
            title
            for title, one in zip(self.titles, incidents, strict=True)
            if one and (one["service"] == "cluster" or one["service"].startswith("peer/"))
        ]

    def count(self, phrase: str) -> int:
        """How many subject lines say that."""
        return sum(phrase in title for title in self.titles)

    def wait_for(self, service: str, *kinds: str, timeout_s: float = 40.0) -> None:
        """Until exactly this was received of the service."""
        wait_for(lambda: self.kinds_of(service) == [*kinds], timeout_s, f"{service} {kinds}: {self.titles}")

    def wait_for_linked_page(self, phrase: str) -> None:
        """Until the page behind each link of the latest message says that."""
        urls = self._sink.received[-1].json["links"].values()
        assert urls

        def says_it(url: str) -> bool:
            with urllib.request.urlopen(url, timeout=30) as page:  # noqa: S310 - a peer of this test
                return phrase in page.read().decode()

        wait_for(lambda: all(map(says_it, urls)), 10, f"{phrase} at {urls}", every_s=0.5)


def pause(seconds: float) -> None:
    """Time in which nothing may happen."""
    until = time.monotonic() + seconds
    wait_for(lambda: time.monotonic() > until, seconds + 5, "the end of the pause")


def leave_alone(cluster: Cluster, peer: str) -> None:
    """Kill the others, once `peer` has noticed the majority.

    It looks once a second. If it missed the majority, it would rely on what the others answered during it.
    """
    wait_for(lambda: (cluster.get(peer, "/quorum") or {}).get("can_speak"), 20, f"{peer} can notify")
    cluster.kill(*(one for one in cluster.names if one != peer))


def wait_until_saved(cluster: Cluster, peer: str, service: str) -> None:
    """A peer that dies before this cannot know that its alert has arrived, and repeats it."""
    file = cluster.disk(peer) / peer / FILE

    def is_saved() -> bool:
        alerts = parse_alert_file(file.read_bytes(), "test").alerts
        return any(alert.taken_by and service in alert.subjects for alert in alerts)

    wait_for(is_saved, 10, "what it has sent is on disk")


@contextmanager
def watched(host: str = "127.0.0.1") -> Iterator[tuple[Target, Target, str]]:
    """Two services, and their lines in the file."""
    web, db = Target(host), Target(host)
    lines = "\n".join(
        f"{name}: {{url: {one.url}, interval: 2s, timeout: 1s}}" for name, one in (("web", web), ("db", db))
    )
    try:
        yield web, db, lines
    finally:
        web.close()
        db.close()


def cluster_in(networks: Networks, folder: Path, sink: HttpSink, services: str, extra: str) -> Cluster:
    """Three peers, each in a network of its own, that notify the sink."""
    return Cluster(
        folder,
        services=services,
        notify=f"hook: json://{networks.gateway}:{networks.forward(sink.port)}/",
        cluster_extra=extra,
        hosts=networks.address,
        prefix=networks.prefix(),
    )


def cut_all_links(networks: Networks, recipients: Recipients) -> None:
    """Part the peers, and wait until each has reported that."""
    for one, other in permutations(PEERS, 2):
        networks.cut(one, other)
    wait_for(lambda: recipients.count("BLIND") == 3, 40, "a notice of each peer")


def test_the_last_peer_reports_outages_and_recoveries(tmp_path: Path) -> None:
    """Two of three are killed; then one service fails and recovers, and another fails for longer."""
    with HttpSink() as sink, watched() as (web, db, services):
        recipients = Recipients(sink)
        notify = f"hook: json://127.0.0.1:{sink.port}/"
        cluster = Cluster(tmp_path, services=services, notify=notify)
        with running(cluster):
            cluster.wait_verdict("db", "up")
            leave_alone(cluster, "a")
            wait_for(
                lambda: recipients.count("BLIND: no majority, peer a cannot reach b and c"), 50, "the notice"
            )
            assert cluster.status("a")["quorum"] is False
            assert not cluster.is_true("a", "/quorum")
            web.close()
            recipients.wait_for("web", "firing")
            recipients.wait_for_linked_page("web: down, unconfirmed")
            web.open()
            recipients.wait_for("web", "firing", "resolved")
            recipients.wait_for_linked_page("up again, unconfirmed")
            db.close()
            recipients.wait_for("db", "firing")
            wait_until_saved(cluster, "a", "db")
            cluster.kill("a")  # what it has notified outlives it
            # It must answer when the others ask. Even after a slow start it repeats nothing for 30 s.
            cluster.start("a")
            wait_for(lambda: cluster.is_true("a", "/livez"), 30, "peer a runs again")
            cluster.start("b", "c")
            cluster.wait_ready(timeout_s=60)
            wait_for(lambda: recipients.count("has a majority again"), 40, "the all-clear")
            cluster.wait_verdict("db", "down")
            recipients.wait_for("db", "firing", "firing")
            recipients.assert_confirmed("db")
            db.open()
            recipients.wait_for("db", "firing", "firing", "resolved")
            assert recipients.kinds_of("web") == ["firing", "resolved"]
            assert recipients.alarmed == []
            assert (recipients.count("BLIND"), recipients.count("has a majority again")) == (1, 1)


@pytest.mark.full
def test_with_hold_users_learn_only_that_there_is_no_majority(tmp_path: Path) -> None:
    """And it finds the fallback when its channel takes nothing."""
    with HttpSink() as chat, HttpSink() as mail, watched() as (web, _, services):
        chat.set_mode("500")
        notify = f"chat: {{url: 'json://127.0.0.1:{chat.port}/', fallback: mail}}\nmail: json://127.0.0.1:{mail.port}/"
        extra = "without_quorum: {after: 5s, policy: hold}"
        cluster = Cluster(tmp_path, services=services, notify=notify, cluster_extra=extra)
        with running(cluster):
            cluster.wait_verdict("web", "up")
            leave_alone(cluster, "c")
            recipients = Recipients(mail)
            wait_for(lambda: recipients.count("BLIND"), 25, "the notice")
            web.close()
            pause(8.0)
            assert recipients.kinds_of("web") == []
            assert "No service alert is sent" in mail.received[0].json["message"]


@pytest.mark.parametrize(
    "reference",
    [True, pytest.param(False, marks=pytest.mark.full)],
    ids=["with a reference", "without a reference"],
)
def test_peers_that_cannot_reach_each_other_report_it_once_each(tmp_path: Path, *, reference: bool) -> None:
    """Packets are dropped: three partitions, and once all are back one more alert confirms the outage."""
    with Networks(PEERS) as networks, HttpSink() as sink, watched(networks.gateway) as (web, db, services):
        recipients = Recipients(sink)
        extra = f"reference: ['tcp://{networks.gateway}:{db.port}']\n  " if reference else ""
        cluster = cluster_in(networks, tmp_path, sink, services, extra + SOON)
        with running(cluster):
            cluster.wait_verdict("web", "up")
            cut_all_links(networks, recipients)
            web.close()
            recipients.wait_for("web", *["firing"] * 3)
            networks.repair()
            cluster.wait_verdict("web", "down", timeout_s=40)
            wait_for(lambda: recipients.count("has a majority again"), 40, "the all-clear")
            pause(8.0)
            assert recipients.kinds_of("web") == ["firing"] * 4
            recipients.assert_confirmed("web")
            assert recipients.alarmed == [], "all are back"
            assert (recipients.count("BLIND"), recipients.count("has a majority again")) == (3, 1)
            web.open()
            recipients.wait_for("web", *["firing"] * 4, "resolved")


def test_a_silence_holds_back_the_alert_that_confirms_an_outage(tmp_path: Path) -> None:
    """Only peer a sees the outage at first, so there is time to silence it before the others confirm it."""
    with HttpSink() as sink, watched() as (web, _, lines), closing(Target()) as other_path:
        recipients = Recipients(sink)
        services = lines.replace(web.url, "'${WEB}'")
        notify = f"hook: json://127.0.0.1:{sink.port}/"
        cluster = Cluster(tmp_path, services=services, notify=notify, cluster_extra=SOON)
        cluster.environ = {peer: {"WEB": web.url if peer == "a" else other_path.url} for peer in PEERS}
        with running(cluster):
            cluster.wait_verdict("web", "up")
            leave_alone(cluster, "a")
            web.status = 500
            recipients.wait_for("web", "firing")
            cluster.start("b", "c")
            cluster.wait_ready(timeout_s=60)
            silence = {"matchers": ["web"], "for": "1h", "reason": "repair"}
            silence_id = cluster.act("a", "/api/v1/silences", silence)["silence"]["id"]
            other_path.status = 500
            cluster.wait_verdict("web", "down")
            wait_for(lambda: recipients.count("has a majority again"), 40, "the all-clear")
            pause(3.0)
            assert recipients.kinds_of("web") == ["firing"]
            url = f"http://127.0.0.1:{cluster.http['a']}/api/v1/silences/{silence_id}"
            requests.delete(
                url, headers={"Authorization": f"Bearer {ADMIN_TOKEN}"}, timeout=30
            ).raise_for_status()
            recipients.wait_for("web", "firing", "firing")
            recipients.assert_confirmed("web")


def test_an_alert_of_an_earlier_outage_does_not_hide_a_new_one(tmp_path: Path) -> None:
    """Peer c misses the recovery. It returns with its alert when all peers start, during a new outage."""
    with Networks(PEERS) as networks, HttpSink() as sink, watched(networks.gateway) as (web, _, services):
        recipients = Recipients(sink)
        cluster = cluster_in(networks, tmp_path, sink, services, SOON)
        with running(cluster):
            cluster.wait_verdict("web", "up")
            cut_all_links(networks, recipients)
            web.status = 500
            recipients.wait_for("web", *["firing"] * 3)
            wait_until_saved(cluster, "c", "web")
            cluster.kill("c")
            web.status = 200
            earlier = [*["firing"] * 3, *["resolved"] * 2]
            recipients.wait_for("web", *earlier)
            networks.repair()
            wait_for(lambda: recipients.count("has a majority again"), 60, "the all-clear")
            pause(3.0)
            cluster.kill("a", "b")
            web.status = 500
            cluster.start("c", "a", "b")
            cluster.wait_verdict("web", "down", timeout_s=60)
            recipients.wait_for("web", *earlier, "firing")
            bodies = (item.json for item in sink.received)
            (alert,) = (body for body in bodies if (body["incident"] or {}).get("service") == "web")
            assert not alert["delivery"]["may_repeat"]


@pytest.mark.full
def test_who_is_cut_off_alone_leaves_the_rest_to_the_majority(tmp_path: Path) -> None:
    """It notifies what it sees; the end of that is notified once, after its return."""
    with Networks(PEERS) as networks, HttpSink() as sink, watched(networks.gateway) as (web, db, services):
        recipients = Recipients(sink)
        cluster = cluster_in(
            networks, tmp_path, sink, services, f"reference: ['tcp://{networks.gateway}:{db.port}']\n  {SOON}"
        )
        with running(cluster):
            cluster.wait_verdict("web", "up")
            networks.isolate("b")
            wait_for(lambda: recipients.count("BLIND"), 40, "the notice of b")
            wait_for(lambda: recipients.kinds_of("peer/b") == ["firing"], 40, "the majority misses b")
            web.close()
            wait_for(lambda: recipients.kinds_of("web") == ["firing"] * 2, 40, "both sides report it")
            web.open()
            wait_for(lambda: Counter(recipients.kinds_of("web"))["resolved"] == 2, 40, "and its end")
            networks.repair()
            wait_for(lambda: recipients.count("has a majority again"), 40, "the all-clear")
            pause(5.0)
            assert Counter(recipients.kinds_of("web")) == {"firing": 2, "resolved": 2}


@pytest.mark.full
def test_the_pages_that_a_replaced_host_leaves_open_are_those_of_the_runbook(tmp_path: Path) -> None:
    """Peer c pages alone and loses its disk. The page from before is closed by the others."""
    with HttpSink() as pager, watched() as (web, db, services):

        def open_pages() -> dict[str, Any]:
            latest = {item.json["dedup"]: item.json for item in pager.received}
            return {key: event for key, event in latest.items() if event.get("action") != "close"}

        def wait_for_page(text: str) -> None:
            wait_for(lambda: any(text in one["summary"] for one in open_pages().values()), 60, text)

        notify = f"pager: goalert://127.0.0.1:{pager.port}/11111111-2222-4333-8444-555555555555"
        with running(Cluster(tmp_path, services=services, notify=notify)) as cluster:
            db.status = 500
            wait_for_page("[DOWN] db")
            pause(5.0)  # a peer that has only just got a majority distrusts its ledger, and pages again
            leave_alone(cluster, "c")
            web.status = 500
            wait_for_page("[DOWN] web")
            cluster.kill("c")
            shutil.rmtree(cluster.disk("c"))
            web.status = db.status = 200
            cluster.start()
            cluster.wait_ready(timeout_s=60)
            wait_for(lambda: len(open_pages()) == 2, 60, "the page of the incident is closed")
        blind, down = open_pages().values()
        assert "MONITORING IS BLIND" in blind["summary"]
        assert "unconfirmed" in down["summary"]
        for key, event in open_pages().items():
            assert key.startswith("test/unconfirmed-")
            assert "sent by peer c" in event["details"].splitlines()[-1]
