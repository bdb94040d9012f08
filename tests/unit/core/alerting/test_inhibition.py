"""Inhibition of posted alerts and of services."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.core.alerter import Alerter

from watchtower.core.alerting.inhibition import Sources

FILE = """
notify: {hook: {url: "json://hook.test", format: alertmanager}}
services:
  db: {url: "http://db.test", interval: 10s}
  web: {url: "http://web.test", needs: db}
routes:
  - {match: {alertname: Source}, notify: []}
  - {notify: hook, group_by: [team]}
inhibitions: [%s]
"""
BY_TEAM = "{source: {alertname: Source}, target: {severity: critical}, equal: team%s}"


def test_a_target_is_muted_while_its_source_fires(tmp_path: Path) -> None:
    """The source needs no route, and may come in the same request. Sent alerts are still resolved."""
    it = Alerter(tmp_path, FILE % (BY_TEAM % ""))
    it.post("Early", lasts_s=15, team="db")
    it.until(5).post("Target", team="db")
    it.post("Source", "Along", lasts_s=20, team="db")
    it.post("Other", team="web")
    muted = it.until(10).incident("Target").muted
    assert (muted.why, muted.text) == ("inhibited", "inhibited by Source")
    assert it.until(30).received() == ["0 Early", "5 Other", "15 -Early", "25 Target"]


def test_sent_again_if_the_group_was_sent_without_it(tmp_path: Path) -> None:
    """The receiver would go on believing that the group is resolved."""
    it = Alerter(tmp_path, FILE % (BY_TEAM % ""))
    it.post("A", lasts_s=15)
    it.post("B")
    it.until(5).post("Source", lasts_s=20)
    assert it.until(40).received() == ["0 A B", "15 -A", "25 B"]


def test_both_sides(tmp_path: Path) -> None:
    """Two alerts that match source and target do not mute each other."""
    it = Alerter(tmp_path, FILE % "{source: {alertname: [A, B]}, target: {alertname: '*'}}")
    it.post("A", "B", "C")
    assert it.until(5).received() == ["0 A B"]


@pytest.mark.parametrize(
    ("keys", "expected"), [("", "55 db"), (", probes: false", "20 db"), (", equal: team", "20 db")]
)
def test_services_and_peers(tmp_path: Path, keys: str, expected: str) -> None:
    """A service gets one interval and the hold to recover after its source. A peer is never inhibited.

    Nor is a service that lacks a label of `equal`, although the source lacks it too.
    """
    it = Alerter(tmp_path, FILE % f"{{source: {{alertname: Source}}, target: {{service: '*'}}{keys}}}")
    it.until(20).post("Source", lasts_s=20)
    it.down = {"db", "peer/c"}
    assert set(it.until(65).received()) == {"20 peer/c", expected}


def test_a_dependent_that_inhibits_its_cause_is_sent(tmp_path: Path) -> None:
    """Each would be muted because of the other."""
    it = Alerter(tmp_path, FILE % "{source: {service: web}, target: {service: db}}")
    it.down = {"db", "web"}
    assert it.until(20).received() == ["5 web"]


def test_several_sources_and_a_reload(tmp_path: Path) -> None:
    """The last source ends the inhibition, and a target that ends just after it stays within the wait."""
    text = FILE.replace("[team]", "[team], group_wait: 10s") % (BY_TEAM % "")
    it = Alerter(tmp_path, text)
    it.post("Lasting", age_s=999)
    it.post("Along", lasts_s=45, age_s=999)
    it.until(5).post("Source", lasts_s=15, pod="1")
    it.post("Source", lasts_s=35, pod="2")
    it.until(25).load(text)
    assert it.until(70).received() == ["50 Lasting"]


@pytest.mark.parametrize(
    ("named", "source", "target", "is_inhibited"),
    [
        ("", "partial", "down", False),
        ("", "partial", "degraded", False),
        ("", "partial", "partial", True),
        ("", "degraded", "down", True),
        ("", "down", "partial", True),
        (", level: '*'", "partial", "down", False),
        (", level: [down, partial]", "partial", "down", True),
    ],
)
def test_a_partial_source(
    tmp_path: Path, named: str, source: str, target: str, *, is_inhibited: bool
) -> None:
    settings = Alerter(
        tmp_path, FILE % f"{{source: {{service: db{named}}}, target: {{service: web}}}}"
    ).settings
    sources = Sources(settings, {"db": {"service": "db", "level": source}})
    assert any(sources.inhibiting("web", {"service": "web", "level": target})) is is_inhibited
