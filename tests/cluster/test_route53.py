"""Three real peers against the stand-in for AWS: the verdict table, a killed alerter, the account budget."""

from __future__ import annotations

import json
import urllib.request
from contextlib import ExitStack, closing
from itertools import pairwise
from pathlib import Path

import pytest
from support.aws.account import Account, stand_in
from support.aws.failovers import Pair
from support.cluster.processes import Cluster, running, wait_for
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(600)

WITHIN_S = {"api": 500, "blind": 5, "unseen": 5, "mixed": 5}
"""Each name goes through other rows at the same time. Only `api` must never run out of time."""
QUIET = 21
"""Further pairs with --full, which make 50 health checks; else there is one."""


def services(pairs: dict[str, Pair]) -> str:
    """`cdn` watches the same name as `api`, without AWS. Each has a channel, so that nothing is grouped."""
    quick = "interval: 3s, timeout: 3s"
    lines = [
        f"{name}: {{route53: {name}.shop.test, failover_within: {within_s}s, alert: {name}, {quick}}}"
        for name, within_s in WITHIN_S.items()
    ]
    lines.append(
        "cdn: {route53: api.shop.test, primary: 127.0.0.21, secondary: 127.0.0.22, failover_within: 500s, "
        f"check: 'http://api.shop.test:{pairs['api'].primary.port}/', alert: cdn, {quick}}}"
    )
    return "\n".join(
        [*lines, *(f"{name}: {{route53: {name}.shop.test}}" for name in pairs if name not in WITHIN_S)]
    )


def call_seconds(aws: Account) -> list[int]:
    """The second of each call that read something."""
    reads = (counts for action, counts in aws.calls().items() if ":List" in action or ":Get" in action)
    return sorted(int(second) for counts in reads for second, count in counts.items() for _ in range(count))


def test_every_row_reaches_people_within_the_budget(tmp_path: Path, full: bool) -> None:
    """Each row is notified with what to do, by the second alerter too, and while AWS is unavailable."""
    with ExitStack() as stack:
        aws, sink = stack.enter_context(stand_in()), stack.enter_context(HttpSink())
        aws.control("throttle", limits={"*": [1_000, 1_000], "CreateHealthCheck": [1_000, 1_000]})
        zone = aws.zone("shop.test")
        names = (*WITHIN_S, *(f"q{n}" for n in range(QUIET if full else 1)))
        pairs = {name: stack.enter_context(closing(Pair(aws, zone, f"{name}.shop.test"))) for name in names}
        api, blind, unseen, mixed = (pairs[name] for name in WITHIN_S)
        notify = "\n".join(
            f"{name}: json://127.0.0.1:{sink.port}/{name}" for name in ("rest", "cdn", *WITHIN_S)
        )
        roots = f"dns: {{roots: ['{aws.nameservers[0]}']}}"
        cluster = Cluster(tmp_path, services=services(pairs), notify=notify, extra=roots)
        cluster.environ = dict.fromkeys(cluster.names, aws.environ)
        stack.enter_context(running(cluster, timeout_s=90))

        def notified(service: str, *parts: str) -> None:
            def has_arrived() -> bool:
                mine = [
                    one.json
                    for one in sink.received
                    if (one.json.get("incident") or {}).get("service") == service
                ]
                return any(all(part in json.dumps(one) for part in parts) for one in mine)

            wait_for(has_arrived, 90, f"{service}: {parts}")

        def detail(service: str) -> dict:
            return wait_for(
                lambda: cluster.get(cluster.alerter(), f"/api/v1/services/{service}"), 30, service
            )

        for name in ("cdn", *names):
            cluster.wait_verdict(name, "up", timeout_s=90)
        assert "Route 53 saw primary healthy, secondary healthy" in detail(names[-1])["reason"]
        with urllib.request.urlopen(f"http://127.0.0.1:{cluster.http[cluster.alerter()]}/metrics") as answer:
            metrics = answer.read().decode()
        assert metrics.count("\nwatchtower_route53_side_healthy{") == 2 * len(names)

        api.secondary.status, blind.primary.status = 502, 503
        unseen.believe(unseen.primary, healthy=False)
        aws.control("nameserver", address="127.0.0.12", state="lags")
        mixed.believe(mixed.primary, healthy=False)
        for name in ("api", "cdn"):
            notified(
                name, "primary answers; the standby 127.0.0.22 does not (HTTP 502)", "Repair the standby"
            )
        notified("unseen", "DEGRADED", "failed over for a fault that we cannot see", "firewall")
        notified("blind", "DOWN", "Route 53 has not noticed", "Route 53 saw primary healthy")
        notified("mixed", "DEGRADED", "the nameservers disagree")
        aws.control("nameserver", address="127.0.0.12", state="ok")

        first = cluster.alerter()
        cluster.kill(first)
        api.primary.status, api.secondary.status = 503, 200
        for name in ("api", "cdn"):
            notified(name, "[CHANGED]", "waiting for the failover")
        api.believe(api.primary, healthy=False)
        for name in ("api", "cdn"):
            notified(name, "[CHANGED]", "DEGRADED (failed over to secondary after ")
        wait_for(lambda: "Route 53 saw primary unhealthy" in detail("api")["reason"], 90, "a new reading")
        assert detail("api")["route53"]["peer"] != first

        aws.control("api", state="fails")
        cluster.wait_verdict("q0", "unknown", timeout_s=90)
        assert "AWS is unavailable" in detail("q0")["reason"]
        unseen.primary.status = unseen.secondary.status = 503
        unseen.believe(unseen.secondary, healthy=False)
        api.primary.status = 200
        api.believe(api.primary, healthy=True)
        notified("unseen", "DOWN", "both sides are down", "AWS is unavailable")
        for name in ("api", "cdn"):
            notified(name, f"[RECOVERED] {name} failed back after")
        cluster.wait_verdict("api", "unknown", timeout_s=90)
        cluster.wait_verdict("cdn", "up", timeout_s=90)

        seconds = call_seconds(aws)
        assert len(seconds) >= 9
        assert min(after - before for before, after in pairwise(seconds)) >= 2
        assert not any("Traceback" in cluster.log(peer) for peer in cluster.names)
