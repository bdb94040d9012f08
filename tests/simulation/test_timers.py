"""The plans cover default and mixed timers, and `timers default` is what a file without timers gives."""

from __future__ import annotations

import secrets
from collections import Counter
from operator import attrgetter
from pathlib import Path

import pytest
from simulation import audience, plans, together
from simulation.plans import Shape

from watchtower.config.loader import load

WITHOUT_TIMERS = """\
cluster:
  name: simulated
  secret: ${SECRET}
  peers:
    a: {raft: 127.0.0.1:7701, http: "http://127.0.0.1:8081"}
    b: {raft: 127.0.0.1:7702, http: "http://127.0.0.1:8082"}
    c: {raft: 127.0.0.1:7703, http: "http://127.0.0.1:8083"}
notify:
  chat: json://127.0.0.1:9000
services:
  web: tcp://127.0.0.1:80
"""


@pytest.mark.parametrize("drawing", [plans, together])
def test_default_timers_are_those_of_the_loader(tmp_path: Path, drawing) -> None:
    path = tmp_path / "watchtower.yaml"
    path.write_text(WITHOUT_TIMERS)
    loaded = load(path, peer="a", environ={"SECRET": secrets.token_hex(32)})
    simulated = audience.settings_of(drawing.draw_plan(1, 3, "raft").shape)
    of_file = attrgetter("alerting", "breakers", "probe", "cluster.timing", "cluster.without_quorum.after_s")
    assert of_file(simulated) == of_file(loaded)
    of_service = attrgetter("interval_s", "timeout_s", "jitter", "confirm", "recover")
    for name, service in simulated.services.items():
        assert of_service(service) == of_service(loaded.services.get(name, loaded.services["web"]))
    assert {channel.rate for channel in simulated.channels.values()} == {loaded.channels["chat"].rate}


def test_a_mixture_has_very_different_timers() -> None:
    services = audience.settings_of(Shape(timers="mixed-3", features="all")).watched
    for timer in map(attrgetter, ("interval_s", "timeout_s", "confirm.failures")):
        assert max(map(timer, services)) >= 5 * min(map(timer, services))


@pytest.mark.parametrize("drawing", [plans, together])
def test_plans_have_each_kind_of_timers_and_both_orders_of_failure(drawing) -> None:
    drawn = [drawing.draw_plan(seed, 3, "ideal") for seed in range(20)]
    timers = Counter(plan.shape.timers.partition("-")[0] for plan in drawn)
    assert timers == {"short": 12, "default": 4, "mixed": 4}
    outages = [dict(fault.who for fault in plan.faults if fault.kind in ("outage", "fail")) for plan in drawn]
    assert {(how["store"], how["orders"]) for how in outages} == {("hangs", "refuses"), ("refuses", "hangs")}
