"""The estimated load on each peer, and the warnings when it is too high."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import settings

from watchtower.config import estimate
from watchtower.config.estimate import COST_OVER_TLS_MS, Load, loads, warnings
from watchtower.core.settings import ProbeSettings, Service, Settings
from watchtower.core.targets import HeartbeatTarget
from watchtower.probes import kinds
from watchtower.probes.kind import ProbeKind
from watchtower.probes.kinds.dns import DnsTarget
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.mail import SmtpTarget
from watchtower.probes.kinds.postgres import PostgresTarget
from watchtower.probes.kinds.tcp import TcpTarget
from watchtower.probes.kinds.tls import TlsTarget
from watchtower.probes.kinds.ws import WsTarget

HTTP = HttpTarget(url="http://h/")
HTTPS = HttpTarget(url="https://h/")
TCP = TcpTarget(host="h", port=1)
DNS = DnsTarget(name="h")
BEAT = HeartbeatTarget(period_s=60, grace_s=30)
ROOMY = 100_000


def many(count: int, target: Any = HTTP, *, voters: str = "abc", **change: Any) -> list[Service]:
    """So many services of one kind."""
    made = Service(name="x", target=target, voters=tuple(voters), interval_s=10, timeout_s=5)
    return [replace(made, name=f"s{number}", **change) for number in range(count)]


def watching(services: Iterable[Service], concurrency: int = 200) -> Settings:
    """Three peers that watch these and not each other."""
    named = {f"{number}": service for number, service in enumerate(services)}
    return replace(
        settings(peers=("a", "b", "c")), services=named, probe=ProbeSettings(concurrency=concurrency)
    )


def of(peer: str, made: Settings) -> Load:
    """The load of one peer."""
    return next(load for load in loads(made) if load.peer == peer)


def test_a_handshake_costs_more() -> None:
    plain = PostgresTarget(host="h", port=1, database="d")
    made = watching([*many(10, plain), *many(10, replace(plain, tls=True))])
    assert of("a", made).per_s == pytest.approx({"postgres": 1, "postgres over TLS": 1})
    costs = dict(map(estimate.cost_of, made.services.values()))
    assert costs["postgres over TLS"] == pytest.approx(costs["postgres"] + COST_OVER_TLS_MS)


def test_a_handshake_after_the_greeting_costs_as_much() -> None:
    mail = SmtpTarget(host="h", port=25)
    upgraded = TlsTarget(host="h", port=25, starttls="smtp")
    made = watching([*many(10, mail), *many(20, replace(mail, starttls=True)), *many(30, upgraded)])
    assert of("a", made).per_s == pytest.approx({"smtp": 1, "smtp over TLS": 2, "tls": 3})


def test_a_socket_over_tls_is_known_by_its_scheme() -> None:
    made = watching([*many(10, WsTarget(url="ws://h/")), *many(20, WsTarget(url="wss://h/"))])
    assert of("a", made).per_s == pytest.approx({"ws": 1, "ws over TLS": 2})


def test_probes_are_summed_by_kind_for_each_peer() -> None:
    """Heartbeats and the services of other voters do not count."""
    made = watching(
        [
            *many(100),
            *many(50, HTTPS),
            *many(20, TCP, interval_s=1),
            *many(10, DNS, voters="bc"),
            *many(9, BEAT),
        ]
    )
    assert of("a", made).per_s == pytest.approx({"http": 10, "https": 5, "tcp": 20})
    assert of("b", made).per_s == pytest.approx({"http": 10, "https": 5, "tcp": 20, "dns": 1})
    assert (of("a", made).services, of("b", made).services) == (170, 180)
    assert of("b", made).probes_per_s == pytest.approx(36)


@pytest.mark.parametrize(
    ("services", "percent"),
    [
        ([], 0.0),
        (many(1000), 10 * kinds.get("http").cost_ms),
        (many(1000, HTTPS), 10 * kinds.get("http").tls_cost[1]),
        ([*many(100, TCP), *many(200, DNS)], kinds.get("tcp").cost_ms + 2 * kinds.get("dns").cost_ms),
    ],
)
def test_cpu_is_probes_times_cost_on_top_of_idling(services: list[Service], percent: float) -> None:
    """Milliseconds a second are tenths of a percent."""
    assert of("a", watching(services)).cpu_percent == pytest.approx(estimate.IDLE_PERCENT + percent)


def test_every_kind_has_a_cost() -> None:
    """A kind that was never measured costs twice as much as HTTP."""
    assert ProbeKind(target=TcpTarget, probe=None).cost_ms == 2 * kinds.get("http").cost_ms


@pytest.mark.parametrize(
    ("services", "concurrency", "hanging", "sockets"),
    [
        # Half of them are waited for at any time; twice as many while they are confirmed.
        (many(100, timeout_s=5), 200, 50, 100),
        (many(100, timeout_s=1), 200, 10, 20),
        # At most one probe of a service at a time.
        (many(100, timeout_s=10), 200, 100, 100),
        # The bound and a quarter.
        (many(1000, timeout_s=5), 200, 500, 250),
        (many(1000, timeout_s=5), 1000, 500, 1000),
        (many(3, timeout_s=1), 200, 1, 1),
        ([], 200, 0, 0),
    ],
)
def test_worst_case_probes_in_progress(
    services: list[Service], concurrency: int, hanging: int, sockets: int
) -> None:
    load = of("a", watching(services, concurrency))
    assert (load.hanging, load.sockets, load.children) == (hanging, sockets, 0)


@pytest.mark.parametrize(
    ("services", "concurrency", "descriptors", "words"),
    [
        (many(100), 200, ROOMY, []),
        (many(3000, timeout_s=0.5), 200, ROOMY, []),
        (
            many(25_000, timeout_s=0.05),
            200,
            ROOMY,
            ["would start 2500 probes a second", "Make `interval` ", " times as long"],
        ),
        (
            many(1000),
            200,
            ROOMY,
            [
                "a would have 500 probes running",
                "`probe.concurrency` allows 200",
                "`probe: {concurrency: 500}`",
            ],
        ),
        (many(30_000, timeout_s=3, voters="c"), 9000, ROOMY, ["c would start 3000 probes"]),
        (many(40_000, timeout_s=5), 10_000, ROOMY, ["20000 probes", "Set a shorter `timeout`"]),
        (
            many(200),
            200,
            256,
            ["may need 328 open", "`LimitNOFILE=328`", "have 256 here"],
        ),
        (many(200), 200, 328, []),
        (many(200), 200, 1024, []),
    ],
)
def test_each_exceeded_limit_is_reported_with_its_setting(
    services: list[Service], concurrency: int, descriptors: int, words: list[str]
) -> None:
    said = " ".join(warnings(loads(watching(services, concurrency)), concurrency, descriptors))
    assert all(word in said for word in words), said
    assert bool(said) == bool(words), said
