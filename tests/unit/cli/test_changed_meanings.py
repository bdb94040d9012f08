"""`check` names what a file meant differently in the previous release, until the step is taken."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from support.cli.commands import in_process
from support.repo.source import ROOT

from watchtower.cli.changed_meanings import changed_meanings
from watchtower.config.loader import load

OPEN = "http: {anonymous_read: true}\n"
PEER = """cluster:
  name: prod
  secret: 3f9c1a7be0d24658a1c7e59b30f4d286
  peers: {a: {raft: '127.0.0.1:1', http: 'http://127.0.0.1:2'}}
"""
PAGER = "notify: {pager: 'pagerduty://abcdefabcdefabcdefabcdefabcdef12@key'}\n"
INHIBITION = "inhibitions: [{source: {service: db}, target: {service: it}, equal: site}]\n"
CHAOS = "services: {it: 'tcp://h:1'}\nchaos: {off: {action: a, restore: b, expect: it is up%s}}"


def service(keys: str) -> str:
    return f"{OPEN}services: {{it: {{{keys}}}}}\n"


@pytest.mark.parametrize(
    ("step", "key", "before", "after"),
    [
        ("Reading", "http.anonymous_read", "services: {}", OPEN),
        ("Loopback", "http.listen", PEER + OPEN, PEER + "http: {anonymous_read: true, listen: ':2'}"),
        ("Paths", "services.it", service("url: 'http://h/${KEY}'"), service("url: 'http://h/v1'")),
        (
            "Status",
            "services.it",
            service("url: 'http://h', expect: time < 5s"),
            service("url: 'http://h', expect: [time < 5s, status == 401]"),
        ),
        (
            "Status",
            "services.it",
            service("url: 'http://h', enabled: false, expect: body contains a"),
            service("url: 'http://h'"),
        ),
        (
            "Status",
            "services.it",
            service("dns: a.test, expect: not answers contains 192.0.2.1"),
            service("dns: a.test, expect: answers contains 192.0.2.1"),
        ),
        (
            "MQTT",
            "services.it",
            service("url: 'mqtt://h', topic: a"),
            service("url: 'mqtt://h', topic: a, expect: retained in true false"),
        ),
        (
            "Mail certificates",
            "services.it",
            service("url: 'smtp://h'"),
            service("url: 'smtp://h', starttls: false"),
        ),
        (
            "Pagers",
            "services.it",
            PAGER + service("url: 'https://h'"),
            PAGER + service("url: 'https://h', certificate_warning: false"),
        ),
        (
            "Flapping",
            "alerting.flap",
            OPEN + "alerting: {flap: {high: 30%}}",
            OPEN + "alerting: {flap: {high: 100%}}",
        ),
        ("Experiments", "chaos.off", OPEN + CHAOS % "", OPEN + CHAOS % ", environment: staging"),
        (
            "Inhibitions",
            "inhibitions[0]",
            f"{OPEN}{INHIBITION}services: {{db: 'tcp://h:1', it: 'tcp://h:2'}}",
            f"{OPEN}{INHIBITION}services: {{db: &it {{url: 'tcp://h:1', labels: {{site: a}}}}, it: *it}}",
        ),
    ],
)
def test_a_step_is_listed_until_it_is_taken(
    tmp_path: Path, step: str, key: str, before: str, after: str
) -> None:
    def listed(text: str) -> list[tuple[str, list[str]]]:
        (file := tmp_path / "watchtower.yaml").write_text(text)
        return [(one.step, one.keys) for one in changed_meanings(load(file, peer=None, environ={"KEY": "k"}))]

    assert (listed(before), listed(after)) == ([(step, [key])], [])
    assert re.search(rf"^- \*\*{step}\*\*", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)


def test_the_list_is_shown_beside_errors_that_a_running_peer_tolerates(tmp_path: Path) -> None:
    (tmp_path / "watchtower.yaml").write_text(service("url: 'http://h', expect: not body contains “Fatal”"))
    done = in_process("check", cwd=tmp_path)
    assert (done.returncode, "Status: services.it" in done.stdout) == (1, True)
    assert [
        one["step"] for one in json.loads(in_process("check", "--json", cwd=tmp_path).stdout)["changed"]
    ] == ["Status"]
