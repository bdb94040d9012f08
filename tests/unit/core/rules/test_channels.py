"""Which channels people read, and which of them is notified of a broken one."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from watchtower.cli import lint
from watchtower.cli.lint import warnings
from watchtower.config.loader import load
from watchtower.core.rules.channels import read_by_people
from watchtower.core.settings import Settings
from watchtower.core.verdicts.selfcheck import listeners

NOTIFY = (
    "notify: {chat: json://192.0.2.9/, ping: 'jsons://u:p@ping.example/abc?x=1', team: json://192.0.2.7/}\n"
)
WATCHDOG = "routes: [{match: {alertname: Watchdog}, notify: ping}]\n"


def read(folder: Path, text: str) -> Settings:
    """The settings of a single peer that takes alerts from Prometheus."""
    path = folder / "watchtower.yaml"
    path.write_text(text + "prometheus: {labels: [team]}\n")
    return load(path, peer=None, environ={})


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (NOTIFY, "chat ping team"),
        (NOTIFY + WATCHDOG, "chat team"),
        (NOTIFY + WATCHDOG.replace("Watchdog", "DeadMansSwitch"), "chat team"),
        (NOTIFY + WATCHDOG.replace("Watchdog", "[Watchdog, InfoInhibitor]"), "chat team"),
        (NOTIFY + "watchdog: {ping: 'https://ping.example/abc/'}\n", "chat team"),
        (NOTIFY.replace("ping.example", "hc-ping.com"), "chat team"),
        (NOTIFY + WATCHDOG.replace("Watchdog", "PipelineAlive"), "chat team ping"),
        (NOTIFY + "routes: [{match: {team: none}, notify: ping}]\n", "chat team ping"),
        (NOTIFY + "routes: [{match: {team: x}, notify: ping, repeat: 1m}]\n", "chat team ping"),
        (NOTIFY + WATCHDOG.replace("Watchdog", "'!Watchdog'"), "chat ping team"),
        (NOTIFY + WATCHDOG.replace("}]", "}, {match: {team: db}, notify: ping}]"), "chat ping team"),
        (NOTIFY + WATCHDOG + "defaults: {alert: ping}\n", "chat ping team"),
        (NOTIFY + WATCHDOG + "services: {web: {url: 'tcp://192.0.2.1:80', alert: ping}}\n", "chat ping team"),
        (NOTIFY + WATCHDOG.replace("ping", "chat"), "chat ping team"),
    ],
)
def test_dead_mans_switches_are_left_out(tmp_path: Path, text: str, expected: str) -> None:
    """A possible switch comes last. A channel that also gets other alerts is not a switch."""
    assert read_by_people(read(tmp_path, text)) == tuple(expected.split())


@pytest.mark.parametrize(("broken", "expected"), [("", "c"), ("c", "d"), ("c d", "b"), ("b c d", "c")])
def test_a_broken_channel_is_notified_on_one_that_works(tmp_path: Path, broken: str, expected: str) -> None:
    """Its fallbacks are tried first, then the others. If all are broken, it waits on the first."""
    url = "json://192.0.2.9/"
    text = f"notify: {{a: {{url: {url}, fallback: c}}, b: {url}, c: {{url: {url}, fallback: d}}, d: {url}}}\n"
    assert listeners("a", read(tmp_path, text), broken.split()) == (expected,)


def test_check_does_not_take_a_switch_for_a_second_channel(tmp_path: Path) -> None:
    """Nobody can be notified that the chat is broken, and `check` says so."""
    settings = read(tmp_path, NOTIFY.replace(", team: json://192.0.2.7/", "") + WATCHDOG)
    assert listeners("chat", settings) == ()
    expected = "notify.chat is the only channel besides a dead man's switch (ping): "
    assert any(text.startswith(expected) for text in lint.warnings(settings))


SWITCH = "notify: {chat: 'json://chat.example', ping: {url: 'json://ping.example', dead_mans_switch: true}}\n"
FEED = "{match: {alertname: Watchdog}, notify: ping, repeat: 1m}"
FED = f"{SWITCH}routes: [{FEED}]\n"


def with_route(match: str, first: str = FEED) -> str:
    return f"{SWITCH}routes: [{first}, {{match: {match}, notify: [chat, ping], repeat: 1m}}]\n"


@pytest.mark.parametrize(
    ("text", "keys"),
    [
        (FED, ""),
        (FED.replace(", repeat: 1m", ""), ""),
        (FED.replace("Watchdog", "PipelineAlive"), ""),
        (FED.replace("Watchdog", "[Watchdog, InfoInhibitor]"), ""),
        (FED.replace("Watchdog", "Watchdog, team: web"), ""),
        (FED.replace("{alertname: Watchdog}", "['alertname=~\"Watchdog|DeadMansSwitch\"']"), ""),
        (FED.replace("{alertname: Watchdog}", "['severity=\"none\"']"), ""),
        (with_route("{severity: critical}"), "routes[1]"),
        (with_route("{alertname: DiskFull}"), "routes[1]"),
        (with_route("{team: web}", FEED.replace("Watchdog", "PipelineAlive")), "routes[1]"),
        (FED.replace("Watchdog", "DiskFull").replace(", repeat: 1m", ""), "routes[0]"),
        *(
            (FED.replace("{alertname: Watchdog}", match), "routes[0]")
            for match in (
                "{alertname: '!Watchdog'}",
                "{alertname: [Watchdog, DiskFull]}",
                "{alertname: 'Disk*'}",
                "['alertname=~\"Watchdog|Disk.+\"']",
                "['alertname=~\"Disk[0-9]+\"']",
                "['alertname=~\"Watchdog|(a|b)+[^x]{2,}c?\"']",
                "{team: web}",
            )
        ),
        (FED + "defaults: {alert: ping}\n", "defaults.alert"),
        (FED + "services: {web: {url: 'tcp://192.0.2.1:80', alert: ping}}\n", "services.web.alert"),
        (FED + "escalation: {night: [{notify: chat}, {after: 5m, notify: ping}]}\n", "escalation.night"),
        (FED + "rotations: {duty: {people: [chat, ping], every: monday 09:00}}\n", "rotations.duty"),
        (FED + "audit: {notify: ping}\n", "audit.notify"),
        (
            FED.replace("'json://chat.example'", "{url: 'json://c.example', fallback: ping}"),
            "notify.chat.fallback",
        ),
        (
            with_route("{team: web}").replace("ping.example', dead_mans_switch: true", "hc-ping.com/a'"),
            "routes[1]",
        ),
        (with_route("{team: web}").replace("ping.example", "hc-ping.com/a").replace("true", "false"), ""),
    ],
)
def test_check_names_what_else_reaches_a_switch(tmp_path: Path, text: str, keys: str) -> None:
    found = re.findall(r"also gets other alerts \((.*?)\)", "\n".join(warnings(read(tmp_path, text))))
    assert found == ([keys] if keys else [])
