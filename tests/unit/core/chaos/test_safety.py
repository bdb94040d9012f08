"""Each rule of refusal and abort, as a scenario."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.core.experiments import HELD, seen, shop_settings
from support.web.fleet import fail
from support.web.shop import lose_replica, shop

from watchtower.core.chaos.safety import abort_reason, plan_lines, refusals
from watchtower.core.chaos.snapshot import ClusterSnapshot, snapshot_of
from watchtower.core.model import Level
from watchtower.core.records.chaos import Restored, RunOutcome


@pytest.mark.parametrize(
    ("keys", "now", "rules"),
    [
        ({}, seen(), ""),
        ({}, seen("blog=down"), ""),
        ({}, seen("mail=down"), "critical-down"),
        ({}, seen("shop=degraded"), "not-steady"),
        ({}, seen("redis=unknown"), "not-steady"),
        ({}, replace(seen(), levels={"redis": Level.UP}), "not-monitored!"),
        ({}, seen(has_quorum=False), "no-quorum!"),
        ({}, seen(missing_peers=("b",)), "peer-missing"),
        ({}, seen(lost=("db has no redundancy left",)), "redundancy-lost"),
        ({}, seen(runs=(replace(HELD, outcome=RunOutcome.RUNNING),)), "one-at-a-time!"),
        ({}, seen(runs=(replace(HELD, restored=Restored.FAILED),)), "one-at-a-time!"),
        ({}, seen(runs=(HELD,)), "pause"),
        ({"pause": "10s"}, seen(runs=(HELD,)), ""),
        ({"window": "mon 11:00-13:00"}, seen(), ""),
        ({"window": "mon 11:00-13:00", "tz": "Asia/Tokyo"}, seen(), "window"),
        ({"window": "mon 11:00-12:01"}, seen(), "window"),
        ({"at_most": "1 down, 1 degraded"}, seen(), ""),
        ({"at_most": "5 degraded"}, seen(), "at-most"),
        ({"at_most": ["1 down", "0 degraded"]}, seen(), "at-most"),
        ({"for": "5s"}, seen(), "too-short"),
    ],
)
def test_refusals(tmp_path: Path, keys: dict[str, Any], now: ClusterSnapshot, rules: str) -> None:
    """`!` marks what cannot be forced."""
    settings = shop_settings(tmp_path, **keys)
    found = refusals(settings.chaos["trial"], settings, now)
    assert " ".join(one.rule + "!" * (not one.can_force) for one in found) == rules


@pytest.mark.parametrize(
    ("keys", "before", "now", "reason"),
    [
        ({}, seen(), seen("redis=down login=down shop=degraded blog=down"), ""),
        ({}, seen(), seen("mail=down"), "mail went down, which neither `expect` nor the map predicted"),
        ({}, seen("mail=down"), seen("mail=down"), ""),
        ({}, seen(), seen("shop=unknown"), "the status of shop is unknown"),
        ({}, seen(), seen(has_quorum=False), "the cluster has lost its majority"),
        ({}, seen(), seen(missing_peers=("b",)), "a peer is missing: b"),
        ({}, seen(missing_peers=("b",)), seen(missing_peers=("b",)), ""),
        ({"at_most": "1"}, seen(), seen("redis=down login=down"), ""),
        (
            {"at_most": "1"},
            seen(),
            seen("login=down blog=down"),
            "2 down (login, blog), and `at_most` allows 1",
        ),
    ],
)
def test_aborts(
    tmp_path: Path, keys: dict[str, Any], before: ClusterSnapshot, now: ClusterSnapshot, reason: str
) -> None:
    """What was foreseen or forced does not abort."""
    settings = shop_settings(tmp_path, **keys)
    assert abort_reason(settings.chaos["trial"], settings, before, now) == reason


def test_the_plan_warns_of_a_wrong_hypothesis(tmp_path: Path) -> None:
    settings = shop_settings(tmp_path, expect="login is up")
    assert plan_lines(settings.chaos["trial"], settings)[-2:] == [
        "predicted by the map: shop degraded, login DOWN",
        "expect: login is up (the map predicts that this fails)",
    ]


def test_the_snapshot_has_what_the_rules_need(tmp_path: Path) -> None:
    made = lose_replica(shop(tmp_path))
    for name in ("blog", "peer/b"):
        fail(made, name, "refused", Level.DOWN)
    now = snapshot_of(made.snap)
    assert (now.critical_down, now.missing_peers) == (("blog",), ("b",))
    assert now.lost == ("redis has no redundancy left",)
