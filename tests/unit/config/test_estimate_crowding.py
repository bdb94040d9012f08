"""The warning of `check` about many services at one host."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import service, settings

from watchtower.config.estimate import crowded
from watchtower.core.settings import ProbeSettings, Service
from watchtower.probes.kinds.dns import DnsTarget
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.icmp import IcmpTarget


def farm(count: int, interval_s: float, url: str = "https://h.example/") -> list[Service]:
    """So many services of one host."""
    return [service(f"s{number}", HttpTarget(url=url), interval_s=interval_s) for number in range(count)]


def test_a_crowded_host_is_reported_with_the_time_that_is_left_and_the_setting() -> None:
    """Four at a time and forty a second leave each probe a tenth of a second."""
    (said,) = crowded(settings(*farm(400, 10.0), service("other")))
    assert said == (
        "400 services at h.example:443 are probed 40 times a second by each peer. With `probe.per_host` 4 "
        "probes start late or are skipped, and never count as down, when one takes over 100 ms. If so, "
        "set `probe: {per_host: 11}`."
    )


@pytest.mark.parametrize(
    "services",
    [
        farm(40, 10.0),
        farm(400, 100.0),
        [
            *farm(100, 10.0),
            *(replace(one, name=f"t-{one.name}") for one in farm(100, 10.0, "http://h.example/")),
        ],
        [service(f"s{number}", DnsTarget(name="h.example"), interval_s=1.0) for number in range(400)],
        [],
    ],
    ids=["few", "rare", "two ports", "no place", "none"],
)
def test_an_uncrowded_host_gets_no_warning(services: list[Service]) -> None:
    assert crowded(settings(*services)) == []


def test_the_suggested_setting_removes_the_warning() -> None:
    made = settings(*farm(400, 10.0))
    assert crowded(replace(made, probe=ProbeSettings(per_host=11))) == []


def test_a_host_without_a_port_can_be_crowded() -> None:
    pinged = [service(f"s{number}", IcmpTarget(host="h.example"), interval_s=1.0) for number in range(40)]
    assert crowded(settings(*pinged))[0].startswith("40 services at h.example are probed 40 times")
