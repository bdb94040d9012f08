"""`watchtower route test`: who would be notified, when, and by which route."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from support.cli.commands import in_process

FILE = """
notify: {chat: json://192.0.2.9/, pager: json://192.0.2.10/, mail: json://192.0.2.11/}
alerting: {timezone: America/New_York}
escalation:
  oncall: [{notify: chat}, {after: 10m, notify: pager}, {after: 30m, notify: [pager, mail]}]
routes:
  - {match: {team: payments, severity: critical}, notify: oncall, repeat: 1h}
  - {match: {severity: info}, notify: []}
  - {match: {service: shop-*}, notify: mail, continue: true, active: [mon-fri 08:00-18:00]}
  - {match: {severity: "!critical"}, notify: chat, repeat: never}
services:
  shop-api: {url: https://shop.example.com/healthz, labels: {team: payments}}
  shop-test: {url: https://test.example.com/healthz, severity: warning}
  own: {url: https://test.example.com/healthz, alert: mail}
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A folder with a file of many rules."""
    (tmp_path / "watchtower.yaml").write_text(FILE, encoding="utf-8")
    return tmp_path


def asked(folder: Path, *words: str) -> dict[str, Any]:
    """The JSON output."""
    done = in_process("route", "test", "--json", *words, cwd=folder)
    assert done.returncode == 0, done.stderr
    answer: dict[str, Any] = json.loads(done.stdout)
    return answer


def test_labels_are_routed_without_any_service(folder: Path) -> None:
    answer = asked(folder, "team=payments")
    assert answer["rule"] == "route 1 (team=payments severity=critical)"
    assert [(call["channel"], call["after_s"], call["reminders_s"]) for call in answer["told"]] == [
        ("chat", 0, [1_800, 5_400]),
        ("pager", 600, []),
        ("pager", 1_800, [5_400, 9_000]),
        ("mail", 1_800, [5_400, 9_000]),
    ]
    assert [route["answers"] for route in answer["routes"]] == [True, None, None, None]


def test_a_service_is_routed_with_its_facts_and_time(folder: Path) -> None:
    """Degraded lowers the severity. Hours and --at default to the zone of `alerting.timezone`."""
    monday = asked(folder, "--service", "shop-api", "--level", "degraded", "--at", "2026-03-02 08:00")
    assert (monday["facts"]["severity"], monday["at"]) == ("warning", "2026-03-02T13:00:00Z")
    assert [call["channel"] for call in monday["told"]] == ["mail", "chat"]
    assert monday["rule"] == "route 3 (service=shop-*) and route 4 (severity!=critical)"
    berlin = asked(folder, "--service", "shop-test", "--at", "2026-03-02 13:59 Europe/Berlin")
    assert berlin["routes"][2]["why_not"] == "outside its hours: mon-fri 08:00-18:00 America/New_York"
    assert [(call["channel"], call["reminders_s"]) for call in berlin["told"]] == [("chat", [])]


def test_reason_is_shown_for_each_route_that_does_not_match(folder: Path) -> None:
    text = in_process(
        "route", "test", "--service", "shop-test", "--at", "2026-03-01 12:00", cwd=folder
    ).stdout
    assert "shop-test is down (warning), Sun 2026-03-01 12:00 America/New_York" in text
    assert "team=payments does not match: it has no team" in text
    assert "severity=info does not match: severity is warning" in text
    assert "active again Mon 2026-03-02 08:00 America/New_York" in text
    assert "Notifications (route 4 (severity!=critical))" in text
    assert "immediately  chat                 none" in text


def test_no_notification_is_shown_with_its_reason(folder: Path) -> None:
    done = in_process("route", "test", "--service", "shop-api", "severity=info", cwd=folder)
    assert (done.returncode, done.stdout.splitlines()[-1]) == (
        0,
        "No notification: route 2 (severity=info) names no channel.",
    )


def test_alert_key_of_a_service_overrides_the_routes(folder: Path) -> None:
    answer = asked(folder, "--service", "own")
    assert answer["rule"] == "its own `alert:`"
    assert {route["answers"] for route in answer["routes"]} == {None}


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (("taem=payments",), "nothing has the label `taem`; did you mean `team`?"),
        (("--service", "shop-ap"), "nothing has the service `shop-ap`; did you mean `shop-api`?"),
        (("severity=urgent",), "nothing has the severity `urgent`; allowed: critical, info, warning"),
        (("team",), "'team' is not a label; write it like team=payments"),
        (("team!=payments",), "is not a label"),
        (
            ("team=payments", "--at", "noon"),
            "--at: 'noon' is not a valid time; write it like '2026-03-29 02:30'",
        ),
        (("team=payments", "--at", "2026-03-01 12:00 Berlin"), "unknown time zone"),
    ],
)
def test_typos_get_a_suggestion(folder: Path, words: tuple[str, ...], text: str) -> None:
    done = in_process("route", "test", *words, cwd=folder)
    assert (done.returncode, done.stdout) == (1, "")
    assert text in done.stderr


def test_an_unknown_label_value_gets_a_note(folder: Path) -> None:
    """The value may belong to a future service, so it is still routed."""
    done = in_process("route", "test", "team=paymnets", cwd=folder)
    assert done.returncode == 0
    assert "did you mean `payments`?" in done.stderr
    assert "Notifications (no route matches, so the first channel" in done.stdout
