"""Three real peers print the same uptime: after an outage, the death of the alerter, and a wiped disk."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator
from contextlib import closing
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from support.cluster.processes import FAULTY, Cluster, Target, running, wait_for
from support.sinks.http import HttpSink

from watchtower.cli.main import main
from watchtower.config.loader import load
from watchtower.core.formatting import rfc3339
from watchtower.core.history.uptime import Status
from watchtower.history.sample import seed

pytestmark = pytest.mark.timeout(400)
DAY_S = 86_400
PATH = "/api/v1/uptime/shop"


@pytest.fixture
def shop() -> Iterator[Target]:
    """The service that fails."""
    with closing(Target()) as target:
        yield target


@pytest.fixture
def cluster(tmp_path: Path, shop: Target) -> Iterator[Cluster]:
    """Peer a alone begins with 40 days of history, which end two hours ago and have half an hour down."""
    services = (
        f"shop: {{url: {shop.url}, interval: 1s, slo: 99.9% over 30d}}\n"
        f"new: {{url: {shop.url}, interval: 1s}}"
    )
    with HttpSink() as sink:
        made = Cluster(tmp_path, services=services, notify=f"hook: json://127.0.0.1:{sink.port}/")
        environ = {"WT_HTTP": f"127.0.0.1:{made.http['a']}", "WT_DISK": str(made.disk("a"))}
        end = time.time() - 7_200
        outage = (Status.DOWN, end - 3 * DAY_S, end - 3 * DAY_S + 1_800)
        seed(load(made.file("a"), peer="a", environ=environ), {"shop": [outage]}, {}, end - 40 * DAY_S, end)
        made.program = FAULTY
        with running(made):
            yield made


def printed(cluster: Cluster, peer: str, *arguments: str) -> str:
    """The output of `watchtower uptime` at one peer."""
    done = CliRunner().invoke(main, ["uptime", *arguments, "--url", f"http://127.0.0.1:{cluster.http[peer]}"])
    return done.output


def agreed(cluster: Cluster, peers: tuple[str, ...], after_wall: float = 0.0, query: str = "") -> Any:
    """The uptime of the shop, once it reaches beyond a time and is the same at all `peers`."""

    def same() -> Any:
        first, *others = (cluster.get(peer, f"{PATH}?window=1h,30d{query}") for peer in peers)
        is_same = first and wall(first["as_of"]) > after_wall and all(one == first for one in others)
        return is_same and first

    return wait_for(same, 90, f"the same uptime at {peers}", 0.25)


def wall(stamp: str) -> float:
    """Unix seconds of a time in the API."""
    return datetime.fromisoformat(stamp).timestamp()


def test_all_peers_print_the_same_also_after_the_alerter_lost_its_disk(
    cluster: Cluster, shop: Target
) -> None:
    """The alerter is killed in the middle of an outage, and returns with nothing."""

    def latency() -> Any:
        doc = cluster.get("b", "/api/v1/latency/shop?window=1h")
        return doc and not doc["missing"] and all(one["samples"] for one in doc["peers"]) and doc

    doc = wait_for(latency, 60, "latencies of all peers", 0.25)
    assert doc["merged"]["samples"] == sum(one["samples"] for one in doc["peers"])
    failed_wall = time.time()
    shop.status = 503
    wait_for(lambda: agreed(cluster, cluster.names)["windows"]["1h"]["down_s"], 90, "the outage", 0.25)

    before, dead = agreed(cluster, cluster.names), cluster.alerter()
    cluster.kill(dead)
    living = tuple(peer for peer in cluster.names if peer != dead)
    shop.status = 200
    cluster.wait_verdict("shop", "up", timeout_s=60)
    up_s = before["windows"]["1h"]["up_s"]
    wait_for(lambda: agreed(cluster, living)["windows"]["1h"]["up_s"] > up_s, 90, "new uptime", 0.25)
    doc = agreed(cluster, living)
    latest, *_, seeded = doc["outages"]
    assert failed_wall < wall(latest["from_at"]) < wall(latest["to_at"]) < wall(doc["as_of"])
    assert wall(latest["to_at"]) >= wall(before["outages"][0]["to_at"])
    assert seeded["duration_s"] == 1_800
    assert doc["slo"]["left_s"] == 2_592 - 1_800 - doc["windows"]["1h"]["down_s"]
    assert cluster.get(living[0], "/api/v1/latency/shop", timeout_s=20)["missing"] == [dead]

    shutil.rmtree(cluster.disk(dead))
    cluster.start(dead)
    refilled = agreed(cluster, cluster.names, query=f"&at={doc['as_of']}")
    assert refilled["outages"][-1] == seeded

    def one_text() -> str:
        at = ("--at", doc["as_of"])
        texts = {printed(cluster, peer, *at) + printed(cluster, peer, "shop", *at) for peer in cluster.names}
        return texts.pop() if len(texts) == 1 else ""

    text = wait_for(one_text, 60, "the same output", 0.25)
    (new,) = (line for line in text.splitlines() if line.startswith("new "))
    assert new.count("% so far") == 4
    for part in (refilled["windows"]["30d"]["percent"], "left (99.9% over 30d)", "is sample data"):
        assert part in text
    assert "did you mean `shop`" in printed(cluster, dead, "shp")


@pytest.mark.full
def test_a_peer_whose_clock_is_set_back_does_not_rewrite_the_past(cluster: Cluster) -> None:
    """Nobody was watching an hour ago, and it stays so."""
    wait_for(lambda: agreed(cluster, cluster.names)["windows"]["1h"]["up_s"], 90, "some uptime", 0.25)
    cluster.inject(cluster.alerter(), "clock -3600")
    windows = agreed(cluster, cluster.names, time.time() + 20)["windows"]
    assert windows["1h"]["up_s"] >= 20
    earlier = agreed(cluster, cluster.names, query=f"&at={rfc3339(time.time() - 1_800)}")
    assert earlier["windows"]["1h"]["no_data_s"] == 3_600


@pytest.mark.full
def test_time_without_a_majority_has_no_data_and_the_history_outlives_all_peers(cluster: Cluster) -> None:
    """The last peer still answers, and does not count its own probes as uptime."""
    wait_for(lambda: agreed(cluster, cluster.names)["windows"]["1h"]["up_s"], 90, "some uptime", 0.25)
    cluster.kill("a", "b")
    wait_for(lambda: not cluster.is_true("c", "/quorum"), 30, "the loss of the majority")
    first = agreed(cluster, ("c",), time.time() + 1)
    later = agreed(cluster, ("c",), wall(first["as_of"]) + 10)
    assert later["windows"]["1h"]["up_s"] == first["windows"]["1h"]["up_s"]
    assert later["windows"]["1h"]["unknown_s"] == first["windows"]["1h"]["unknown_s"]

    cluster.kill("c")
    cluster.start("c")
    query = f"&at={later['as_of']}"
    wait_for(lambda: agreed(cluster, ("c",), query=query) == later, 30, "the history from its own file")
    cluster.start("a", "b")
    up_s = later["windows"]["1h"]["up_s"]
    wait_for(
        lambda: agreed(cluster, cluster.names)["windows"]["1h"]["up_s"] > up_s + 5, 90, "more uptime", 0.25
    )
