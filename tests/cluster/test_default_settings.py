"""The four guarantees of the README, on three real peers whose file sets no timer.

Services alert a GoAlert, on which only an event with a new key wakes somebody.
"""

from __future__ import annotations

import contextlib
import random
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.cluster.dependents import Database, applications
from support.cluster.processes import Cluster, Target, running, wait_for
from support.cluster.storms import named_in, owed
from support.servers.daemons import SOA_QUERY, SOA_ZONE, knotd, stopped
from support.servers.mosquitto import PASSWORD, mosquitto
from support.servers.targets import Authority
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(900)

ALERTED_WITHIN_S = 60.0
"""Guarantee 37."""
TURN_S = 10.0
"""One of the three peers probes a service this often."""
POLL_S = 0.5


class Site:
    """The peers, their pager, and the chat that gets the alerts about watchtower itself."""

    def __init__(self, folder: Path, stack: contextlib.ExitStack) -> None:
        self._folder, self.stack = folder, stack
        self.pager, self.chat = stack.enter_context(HttpSink()), stack.enter_context(HttpSink())

    def target(self) -> Target:
        target = Target()
        self.stack.callback(target.close)
        return target

    def start(self, services: dict[str, str], environ: dict[str, dict[str, str]] | None = None) -> Cluster:
        """Watch these services and a healthy one, and wait until all are up."""
        services = {**services, "blog": f"url: '{self.target().url}'"}
        self.cluster = Cluster(
            self._folder,
            services="\n".join(f"{name}: {{{keys}, alert: [pager]}}" for name, keys in services.items()),
            notify=(
                f"chat: json://127.0.0.1:{self.chat.port}/\n"
                f"pager: goalert://127.0.0.1:{self.pager.port}/11111111-2222-4333-8444-555555555555"
            ),
        )
        self.cluster.environ = environ or {}
        self.stack.enter_context(running(self.cluster))
        for name in services:
            self.cluster.wait_verdict(name, "up")
        return self.cluster

    def pages(self) -> tuple[list[tuple[float, str]], set[str]]:
        """The time and text of each page that has woken somebody, and the keys of those still open."""
        pages, keys = [], set()
        for request in self.pager.received:
            event = request.json
            if event.get("action") == "close":
                keys.discard(event["dedup"])
            elif event["dedup"] not in keys:
                keys.add(event["dedup"])
                text = f"{event['summary']}\n{event['details']}"
                pages.append((request.at_wall, re.sub(r"\\(\W)", r"\1", text)))
        return pages, keys

    def page(self, number: int, failed_wall: float) -> tuple[float, str]:
        """Wait for a page, counted from 1. It must be in time; return its delay and its text."""
        wait_for(lambda: len(self.pages()[0]) >= number, ALERTED_WITHIN_S, f"page {number}")
        at_wall, text = self.pages()[0][number - 1]
        assert 0 < at_wall - failed_wall < ALERTED_WITHIN_S, text
        return at_wall - failed_wall, text

    def wait_chat(self, text: str) -> None:
        wait_for(lambda: any(text in one.json["title"] for one in self.chat.received), ALERTED_WITHIN_S, text)

    def wait_incidents(self, names: set[str]) -> None:
        """Wait until exactly these services have an incident, and everything is sent."""

        def is_settled() -> bool:
            rows = self.cluster.status(self.cluster.alerter())["services"]
            failing = {row["name"] for row in rows if row["incident"] and "/" not in row["name"]}
            return failing == names and not owed(self.cluster)

        wait_for(is_settled, ALERTED_WITHIN_S, f"{len(names)} incidents", POLL_S)

    def assert_all_closed(self, count: int) -> None:
        self.wait_incidents(set())
        pages, still_open = self.pages()
        assert len(pages) == count, [text.splitlines()[0] for _, text in pages]
        assert not still_open


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        yield Site(tmp_path, stack)


def at_a_random_moment() -> float:
    time.sleep(random.SystemRandom().uniform(0, TURN_S))
    return time.time()


def test_a_majority_confirms_each_outage(site: Site) -> None:
    paths = {peer: site.target() for peer in "abc"}
    cluster = site.start({"shop": "url: '${SHOP}'"}, {peer: {"SHOP": one.url} for peer, one in paths.items()})

    def votes() -> list[str]:
        return [vote["opinion"] for vote in cluster.get("c", "/api/v1/services/shop")["votes"]]

    paths["a"].status = 503
    wait_for(lambda: votes() == ["down", "up", "up"], ALERTED_WITHIN_S, "a alone votes down", POLL_S)
    hits = paths["c"].hits
    wait_for(lambda: paths["c"].hits > hits, ALERTED_WITHIN_S, "another probe")
    assert (cluster.verdict("a", "shop"), site.pager.received) == ("up", [])
    paths["b"].status = 502
    _, text = site.page(1, time.time())
    assert re.search(r"(?s)503\) 1/3 peers.*\ba\W+down.*503.*\bb\W+down.*502.*\bc\W+up", text), text
    paths["a"].status = paths["b"].status = 200
    site.assert_all_closed(1)


def test_any_peer_can_fail_at_any_time(site: Site, measured: Callable[[str], None]) -> None:
    shop = site.target()
    cluster = site.start({"shop": f"url: '{shop.url}'"})
    shop.status = 503
    failed_wall = time.time()
    at_a_random_moment()
    cluster.kill(cluster.alerter())
    took_s, text = site.page(1, failed_wall)
    measured(f"a service fails and the alerter is killed: paged after {took_s:.1f} s")
    assert text.startswith("[DOWN] shop")
    shop.status = 200
    site.assert_all_closed(1)


@pytest.mark.parametrize("round_", [1, *(pytest.param(one, marks=pytest.mark.full) for one in range(2, 6))])
def test_one_alert_names_the_cause(site: Site, round_: int, measured: Callable[[str], None]) -> None:
    database = Database(site.stack)
    urls = site.stack.enter_context(applications(database, 40))
    services = {name: f"url: '{url}', needs: [database]" for name, url in urls.items()}
    site.start({"database": f"url: '{database.url}'", **services})
    faults = [database.killed, database.frozen, database.cut_off]
    first = round_ % len(faults)
    for number, fault in enumerate(faults[first:] + faults[:first], 1):
        failed_wall = at_a_random_moment()
        with fault():
            took_s, text = site.page(number, failed_wall)
            assert text.startswith("[DOWN] database"), text
            assert named_in(text, set(urls)) == set(urls), text
            site.wait_incidents({"database", *urls})
            ended_wall = at_a_random_moment()
        if number == len(faults):  # the third outage is flapping, and its end takes minutes
            assert "It keeps failing" in text
            site.cluster.wait_verdict("database", "up")
            pages, still_open = site.pages()
            assert (len(pages), len(still_open)) == (number, 1)
            break
        site.assert_all_closed(number)
        closed_s = site.pager.received[-1].at_wall - ended_wall
        measured(
            f"round {round_}, {fault.__name__}: paged after {took_s:.1f} s, closed after {closed_s:.1f} s"
        )
        if number == 1:
            time.sleep(3 * TURN_S)  # an outage within an interval of this repair would be flapping already


@pytest.mark.full
def test_a_broker_and_a_udp_server(site: Site, tmp_path: Path, measured: Callable[[str], None]) -> None:
    folder = tmp_path / "servers"
    folder.mkdir()
    broker = mosquitto(folder, Authority(folder))
    address, knot = site.stack.enter_context(knotd(folder, {"shop": SOA_ZONE}))
    url = f"url: 'mqtt://probe:${{PW}}@127.0.0.1:{broker.port}'"
    services = {
        "broker": f"{url}, publish: true",
        **{f"echo-{number}": f"{url}, publish: true, needs: [broker]" for number in range(12)},
        "names": f"url: 'udp://{address}', send: '{SOA_QUERY}', expect: hex ~ ^abcd8400",
    }

    def assert_page(number: int, name: str, reason: str) -> None:
        took_s, text = site.page(number, time.time())
        measured(f"paged after {took_s:.1f} s: {text.splitlines()[0]}")
        assert text.startswith(f"[DOWN] {name}"), text
        assert reason in text, text
        assert PASSWORD not in text

    with broker.running():
        site.start(services, {peer: {"PW": PASSWORD} for peer in "abc"})
        with stopped(knot.pid):
            assert_page(1, "names", "timeout after 10.0 s while waiting for the answer")
        site.assert_all_closed(1)
        broker.set_password("probe", "another one")
        assert_page(2, "broker", "login refused: wrong user name or password")
        broker.set_password("probe", PASSWORD)
        site.assert_all_closed(2)
    assert_page(3, "broker", "connection refused")
    with broker.running():
        site.assert_all_closed(3)


def test_it_monitors_itself(site: Site) -> None:
    shop, wiki = site.target(), site.target()
    named = "confirm: {peers: [a, c]}"
    cluster = site.start({"shop": f"url: '{shop.url}'", "wiki": f"url: '{wiki.url}', {named}"})
    cluster.kill("a")
    site.wait_chat("[DOWN] peer a")
    wiki.status = 503
    assert re.search(r"(?is)wiki.*unconfirmed|unconfirmed.*wiki", site.page(1, time.time())[1])
    site.wait_incidents({"wiki"})
    cluster.kill("b")
    shop.status = 503
    assert re.search(r"(?is)shop.*unconfirmed|unconfirmed.*shop", site.page(2, time.time())[1])
    site.wait_chat("MONITORING IS BLIND")


def test_a_broken_channel_raises_an_alert(site: Site) -> None:
    shop = site.target()
    site.start({"shop": f"url: '{shop.url}'"})
    site.pager.set_mode("404")
    shop.status = 503
    site.wait_chat("[DOWN] channel pager")
