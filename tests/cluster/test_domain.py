"""Three peers watch the registration of a domain."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, running, wait_for
from support.servers.registry import Registry
from support.sinks.http import HttpSink


@pytest.mark.full
@pytest.mark.timeout(300)
def test_an_expiry_is_notified_once_and_outlasts_a_restart(tmp_path: Path) -> None:
    """Each peer asks once, also with several workers, and needs no registry to know it again."""
    with Registry() as registry, HttpSink() as sink:
        registry.register("shop.test", time.time() + 100.5 * 86_400)
        keys = f"domain: shop.test, bootstrap: '{registry.url}/dns.json', interval: 2s"
        cluster = Cluster(
            tmp_path,
            services="\n".join(
                [f"name: {{{keys}, warn: domain.expires > 120d}}", *(f"{one}: {{{keys}}}" for one in "xyz")]
            ),
            notify=f"hook: {sink.url.replace('http', 'json', 1)}",
            extra="probe: {workers: 2}",
        )

        def messages() -> list[str]:
            return [text for item in sink.received if "the domain expires in 100" in (text := str(item.body))]

        with running(cluster):
            wait_for(messages, 90, "the warning")
            wait_for(lambda: len(list(tmp_path.rglob("registrations.json"))) == 3, 60, "the files")
        registry.answers.clear()
        with running(cluster):
            cluster.wait_verdict("x", "up", timeout_s=90)
            cluster.wait_verdict("name", "degraded", timeout_s=90)
        assert sorted(registry.asked) == ["/dns.json"] * 3 + ["/registry/domain/shop.test"] * 3
        assert len(messages()) == 1
