"""The components of a health document, in the alerts, pages and API of three real peers."""

from __future__ import annotations

import contextlib

from support.cluster.processes import Cluster, Target, running, wait_for
from support.sinks.http import HttpSink


def _document(failing):
    states = {name: {"status": "DOWN" if name == failing else "UP"} for name in ("redis", "<b>orders")}
    return {"status": "DOWN", "components": states}


def test_the_reason_follows_the_components_and_their_change_sends_no_alert(tmp_path):
    with HttpSink() as sink, contextlib.closing(Target()) as shop:
        services = f"shop: {{url: '{shop.url}', interval: 1s}}"
        cluster = Cluster(tmp_path, services=services, notify=f"hook: json://127.0.0.1:{sink.port}/")

        def detail():
            return cluster.get("a", "/api/v1/services/shop")

        def titles():
            return [one.json["title"] for one in sink.received if "shop" in one.json["title"]]

        with running(cluster):
            cluster.wait_verdict("shop", "up")
            shop.document = _document("redis")
            assert "says down: redis is down" in wait_for(titles, 60, "the warning")[0]
            assert detail()["verdict"] == "degraded"

            shop.status = 503
            assert "HTTP 503: redis is down" in wait_for(lambda: titles()[1:], 60, "the alert")[0]
            shop.document = _document("<b>orders")
            wait_for(
                lambda: all("orders is down" in one["text"] for one in detail()["votes"]), 30, "the votes"
            )
            assert detail()["result"]["components"] == [
                {"name": "<b>orders", "state": "down"},
                {"name": "redis", "state": "up"},
            ]

            shop.status, shop.document = 200, {"status": "UP"}
            wait_for(lambda: "RECOVERED" in titles()[-1], 60, "the recovery")
            assert len(titles()) == 3
