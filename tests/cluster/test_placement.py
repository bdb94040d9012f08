"""Five real peers with `confirm.peers`: who probes is counted at the target, alerts at the receiver."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Iterator
from itertools import combinations
from pathlib import Path
from urllib.request import urlopen

import pytest
from support.cluster.outages import Server
from support.cluster.processes import Cluster, running, wait_for
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(300)

PEERS = tuple("abcde")
SITES = tuple(f"site{number}" for number in range(100))
PAIRS = list(combinations(PEERS, 2))


@contextlib.contextmanager
def five_peers(folder: Path, services: dict[str, str]) -> Iterator[tuple[Cluster, Server, HttpSink]]:
    """A cluster whose services, given with their further keys, are up."""
    with HttpSink() as sink, contextlib.closing(Server("127.0.0.1")) as server:
        url = f"http://127.0.0.1:{server.port}"
        cluster = Cluster(
            folder,
            services="\n".join(f"{name}: {{url: {url}/{name}, {keys}}}" for name, keys in services.items()),
            notify=f"hook: json://127.0.0.1:{sink.port}/",
            extra="defaults: {interval: 3s, confirm: {peers: 3}}",
            cluster_extra="without_quorum: {after: 5s}",
            names=PEERS,
            peer_extra={"d": ", zone: office", "e": ", zone: office"} if "intranet" in services else {},
        )
        with running(cluster, timeout_s=90):
            cluster.wait_command_version(30)
            for name in services:
                cluster.wait_verdict(name, "up")
            yield cluster, server, sink


def said(sink: HttpSink, kind: str) -> Counter[str]:
    """How often each subject was in a message of this kind, by itself or as a member of a digest."""
    bodies = [item.json for item in sink.received]
    members = [one for body in bodies for one in body["members"]]
    members += [{**body["incident"], "kind": body["kind"]} for body in bodies if body["incident"]]
    return Counter(
        one["service"] for one in members if one["kind"] == kind and not one["service"].startswith("peer/")
    )


def subjects(sink: HttpSink, part: str) -> list[str]:
    return [item.json["title"] for item in sink.received if part in item.json["title"]]


def next_probes(server: Server, rounds: int) -> list[tuple[str, str]]:
    """The requests of the next intervals."""
    begin = len(server.requests)
    end = begin + rounds * 3 * len(SITES)
    wait_for(lambda: len(server.requests) >= end, 60, "probes")
    return server.requests[begin:end]


@pytest.mark.parametrize(
    "killed", [PAIRS[0], *(pytest.param(pair, marks=pytest.mark.full) for pair in PAIRS[1:])], ids="".join
)
def test_three_of_five_probe_and_any_two_may_die(tmp_path: Path, killed, measured) -> None:
    with five_peers(tmp_path, dict.fromkeys(SITES, "")) as (cluster, server, sink):
        # A peer that was unhealthy while five started on a busy machine has substitutes for a while.
        def usual_probes():
            probes = next_probes(server, 3)
            return probes if set(Counter(name for _, name in set(probes)).values()) == {3} else None

        probes = wait_for(usual_probes, 90, "three peers for each service")
        shares = {peer: sum(by == peer for by, _ in probes) / (3 * len(SITES)) for peer in PEERS}
        assert all(0.5 <= share <= 0.7 for share in shares.values()), shares

        failing, began = SITES[::2], time.monotonic()
        cluster.kill(*killed)
        server.failing = dict.fromkeys(failing, 503)
        wait_for(lambda: said(sink, "firing").keys() >= set(failing), 60, "every alert")
        took_s = time.monotonic() - began
        left = set(PEERS) - set(killed)
        assert set(next_probes(server, 3)) == {(peer, name) for peer in left for name in SITES}

        cluster.start(*killed)
        wait_for(lambda: set(next_probes(server, 2)) == set(probes), 120, "the substitutes to stop")
        assert not said(sink, "resolved")
        server.failing = {}
        wait_for(lambda: said(sink, "resolved").keys() >= set(failing), 60, "every recovery")
        assert said(sink, "firing") == said(sink, "resolved") == Counter(failing)
        assert not said(sink, "worsened")
    shown = ", ".join(f"{peer} {share:.2f}" for peer, share in shares.items())
    measured(f"shares {shown}; {len(failing)} alerts within {took_s:.1f} s of killing {' and '.join(killed)}")


@pytest.mark.full
def test_named_peers_are_never_replaced(tmp_path: Path) -> None:
    with five_peers(tmp_path, {"intranet": "confirm: {peers: [office]}"}) as (cluster, server, sink):
        cluster.stop("e")
        server.failing = {"intranet": 503}
        alerts = wait_for(lambda: subjects(sink, "intranet"), 30, "the alert")
        assert alerts == ["[DOWN] intranet (HTTP 503) 1/2 peers, unconfirmed - test"]
        with urlopen(f"http://127.0.0.1:{cluster.http['a']}/services/intranet") as page:
            assert "Latest probe from peer d" in page.read().decode()
        server.failing = {}
        wait_for(lambda: said(sink, "resolved"), 30, "the recovery")

        cluster.start("e")
        cluster.wait_ready()
        cluster.kill("d", "e")
        wait_for(lambda: said(sink, "firing")["cluster"], 90, "the alert that no peer is left")
        assert "nobody probes intranet" in subjects(sink, "[DOWN] the cluster")[0]
        cluster.wait_verdict("intranet", "unknown")
        cluster.start("d")
        wait_for(lambda: said(sink, "resolved")["cluster"], 60, "its end")
        assert {peer for peer, _ in server.requests} == {"d", "e"}


@pytest.mark.full
def test_without_a_majority_the_rest_cover_what_they_may(tmp_path: Path) -> None:
    services = dict.fromkeys(SITES[:20], "") | {
        "intranet": "confirm: {peers: [office]}",
        "lab": "confirm: {peers: [b, c]}",
    }
    with five_peers(tmp_path, services) as (cluster, server, sink):
        cluster.kill("b", "c", "d")
        failing = (*SITES[1:20], "intranet")
        server.failing = dict.fromkeys(failing, 503)
        wait_for(lambda: said(sink, "firing").keys() >= set(failing), 120, "every alert")
        server.failing = {}
        wait_for(lambda: said(sink, "resolved").keys() >= set(failing), 60, "every recovery")
        assert said(sink, "firing") == said(sink, "resolved") == Counter(failing)
        assert "No peer that may probe lab can be reached." in sink.received[0].json["notes"]
        assert not {("a", "intranet"), ("a", "lab"), ("e", "lab")} & set(server.requests)


def test_a_cause_that_other_peers_probe_is_found_in_time(tmp_path: Path) -> None:
    """The peers of the database learn from the log that its dependent fails, and later that it works."""
    services = {
        "db": "interval: 1h, confirm: {peers: [d, e]}",
        "shop": "needs: db, confirm: {peers: [a, b, c]}",
    }
    with five_peers(tmp_path, services) as (_, server, sink):
        server.failing = dict.fromkeys(services, 503)
        wait_for(lambda: said(sink, "firing"), 30, "the alert")
        server.failing = {}
        wait_for(lambda: said(sink, "resolved"), 30, "the recovery")
        assert said(sink, "firing") == said(sink, "resolved") == {"db": 1}
