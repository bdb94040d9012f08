"""A real HAProxy with the recipe of the manual switches by the status URL of three real peers."""

from __future__ import annotations

import ssl
import time
import urllib.request
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, Target, running, wait_for
from support.ports import free_port
from support.repo.source import ROOT
from support.servers.daemons import nginx
from support.sinks.http import HttpSink
from support.web.proxies import blocks, haproxy, localized

pytestmark = pytest.mark.timeout(400)

PATH = "/api/v1/health?service=primary"
SITES = "server { listen {0}; return 200 primary; } server { listen {1}; return 200 standby; }"


def _recipe(folder: Path, cluster: Cluster, sites: list[int]) -> str:
    (text,) = blocks("haproxy", ROOT / "docs" / "reference" / "status-url.md")
    text = text.replace("8079", str(free_port())).replace("shop.pem", "watch.pem")
    text = localized(text, folder, [*cluster.http.values()])
    for address, port in zip(("10.0.5.10:80", "10.0.6.10:80"), sites, strict=True):
        text = text.replace(address, f"127.0.0.1:{port}")
    return text


def _site(url: str) -> str:
    with urllib.request.urlopen(url, context=ssl._create_unverified_context(), timeout=30) as answer:  # noqa: S310, S323 - our own proxy
        return str(answer.read().decode())


def _stays(url: str, site: str, for_s: float) -> None:
    until = time.monotonic() + for_s

    def has_lasted() -> bool:
        assert _site(url) == site
        return time.monotonic() > until

    wait_for(has_lasted, for_s + 60, f"traffic stays at {site}")


@pytest.mark.parametrize(
    ("site", "last", "for_s"),
    [
        ("primary", "c", 6),
        pytest.param("primary", "a", 25, marks=pytest.mark.full),
        pytest.param("standby", "b", 25, marks=pytest.mark.full),
    ],
)
def test_an_outage_moves_traffic_and_dead_peers_do_not(
    tmp_path: Path, site: str, last: str, for_s: float
) -> None:
    """HAProxy asks all peers in turn. Two are killed while `site` has the traffic, then the `last`."""
    primary = Target()
    with HttpSink() as sink, nginx(tmp_path, SITES, 2) as (sites, _):
        services = f"primary: {{url: {primary.url}, interval: 2s, timeout: 1s}}"
        cluster = Cluster(tmp_path, services=services, notify=f"hook: json://127.0.0.1:{sink.port}/")
        with haproxy(tmp_path, _recipe(tmp_path, cluster, sites)) as url, running(cluster):
            cluster.wait_verdict("primary", "up")
            assert _site(url) == "primary"
            primary.status = 503
            wait_for(lambda: _site(url) == "standby", 60, "the failover")
            wait_for(lambda: cluster.get(last, "/api/v1/services/primary")["incident"], 60, "its incident")
            primary.status = 200 if site == "primary" else 503
            wait_for(lambda: _site(url) == site, 60, "the way back")

            for peer in set(cluster.names) - {last}:
                cluster.kill(peer)
            _stays(url, site, for_s)
            assert not cluster.is_true(last, PATH)
            assert cluster.is_true(last, f"{PATH}&unknown=200") is (site == "primary")

            primary.status = 200
            wait_for(lambda: _site(url) == "primary", 60, "the last peer sees no outage")
            cluster.kill(last)
            _stays(url, "primary", for_s)
    primary.close()
