"""Alertmanager's JSON for a service that has both a warning and an outage."""

from __future__ import annotations

import pytest
from support.core.day import FILE, Day

HOOK = FILE.replace("notify:\n", 'notify:\n  hook: {url: "json://hook.test", format: alertmanager}\n', 1)
GROUPED = ", group_by: [team], group_wait: 1s, group_interval: 1s"
FLAPPING = (("down", 10), ("up", 10), ("down", 10))


def played(routes: str, *steps: tuple[str, float]) -> Day:
    day = Day(f"{HOOK[: HOOK.index('routes:')]}routes: [{routes}]")
    for status, for_s in steps:
        day.be(status, for_s)
    return day


def listed(body: dict) -> list[str]:
    return [f"{one['status']} {one['labels']['severity']}" for one in body["alerts"]]


def firing(bodies: list[dict]) -> list[str]:
    """The severities of what a receiver has open if it knows alerts by their fingerprints."""
    latest = {one["fingerprint"]: one for body in bodies for one in body["alerts"]}
    return sorted(one["labels"]["severity"] for one in latest.values() if one["status"] == "firing")


@pytest.mark.parametrize("ending", [(("up", 200),), (("cert", 200), ("up", 20))], ids=["together", "in turn"])
@pytest.mark.parametrize(
    ("routes", "alerts"),
    [
        ("{match: {severity: warning}, notify: hook}, {notify: chat}", ["firing warning"]),
        ("{notify: hook}", ["firing warning"]),
        (f"{{notify: hook{GROUPED}}}", ["firing warning", "firing critical"]),
    ],
    ids=["only warnings", "both", "grouped"],
)
def test_a_warning_in_the_wait_of_an_outage_is_an_alert_of_its_own(
    routes: str, alerts: list[str], ending: tuple
) -> None:
    day = played(routes, *FLAPPING, ("cert", 40))
    body = day.bodies()[-1]
    assert listed(body) == alerts
    assert body["alerts"][0]["annotations"]["summary"] == "shop is degraded"
    assert firing(day.bodies()) == (["warning"] if "match" in routes else ["critical", "warning"])
    for status, for_s in ending:
        day.be(status, for_s)
    assert firing(day.bodies()) == []


def test_the_resolved_warning_does_not_describe_the_outage() -> None:
    day = played("{notify: hook}", ("down", 10), ("cert", 45), ("up", 10))
    (alert,) = day.bodies()[-1]["alerts"]
    assert alert["annotations"] == {"summary": "shop is degraded"}


def test_a_warning_that_an_outage_has_replaced_is_resolved_with_it() -> None:
    day = played("{notify: hook}", ("cert", 10), ("down", 10), ("up", 10))
    assert listed(day.bodies()[-1]) == ["resolved critical"]
    assert firing(day.bodies()) == []


def test_all_messages_about_an_incident_have_one_group_key() -> None:
    day = played("{notify: hook}", ("cert", 5), ("down", 10), ("cert", 45), ("up", 10))
    assert [body["status"] for body in day.bodies()] == ["firing", "firing", "firing", "resolved"]
    assert len({body["groupKey"] for body in day.bodies()}) == 1
