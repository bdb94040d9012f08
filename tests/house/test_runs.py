"""Every long test is in one part that tests/run lists, and what users rely on most is in .ci/run."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys

import pytest
from host_faults.table import ROWS
from support.repo.source import ROOT, refuse, text_of

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

COLLECT = """
import json, pathlib, sys, pytest

class Markers:
    def pytest_collection_finish(self, session):
        found = {item.nodeid: [mark.name for mark in item.iter_markers()] for item in session.items}
        pathlib.Path(sys.argv[1]).write_text(json.dumps(found))

sys.exit(pytest.main(["--collect-only", "-qq", "--full"], [Markers()]))
"""
WITH_REAL_PEERS = {
    "Slack and mail": "test_alerting.py::test_one_alert_and_one_resolved_message_per_channel",
    "webhook": "test_real_faults.py::test_nothing_is_lost_or_notified_twice_whatever_breaks",
    "pager": "test_pagers.py",
    "Alertmanager's format": "test_kube_prometheus.py",
    "fallback": "test_failing_channels.py::test_slack_is_down_for_good",
    "a channel that returns": "test_alerting.py::test_a_refusing_channel_gets_exactly_one_message_afterwards",
    "placement": "test_placement.py::test_three_of_five_probe_and_any_two_may_die",
    "failed restore": "test_chaos.py::test_a_restore_that_fails_three_times_pages_until_it_is_repeated",
    "restore of a peer": "test_chaos_builtin.py::test_a_frozen_peer_thaws_when_everything_else_is_dead",
    "rescue and restore": "test_operations.py::test_one_survivor_is_rescued_and_a_backup_restored",
    "restore of history": "test_incident_history.py",
    "restore of a revision": "test_revisions.py::test_a_new_member_and_a_restored_peer_run_the_revision",
    "restore after an experiment": "test_chaos.py::test_the_fault_is_gone_after_a_kill",
}

Tests = dict[str, list[str]]


@pytest.fixture(scope="module")
def tests(tmp_path_factory: pytest.TempPathFactory) -> Tests:
    """The markers of every test."""
    file = tmp_path_factory.mktemp("collected") / "tests.json"
    environ = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    subprocess.run([sys.executable, "-c", COLLECT, file], cwd=ROOT, env=environ, check=True)
    return json.loads(file.read_text())


def rows_of(*kinds: str, groups: tuple[str, ...] = ("release", "long")) -> list[list[str]]:
    """The part, the kind and the arguments of each row of these kinds."""
    text = "".join(text_of(ROOT / f"tests/{group}-parts.txt") for group in groups)
    lines = text.replace("\\\n", "").splitlines()
    rows = [line.split() for line in lines if line and not line.startswith("#")]
    return [row for row in rows if not kinds or row[1] in kinds]


def selects(path: str, test: str) -> bool:
    return test == path or test.startswith((f"{path}/", f"{path}::", f"{path}["))


def runs_in_ci(path: str, tests: Tests) -> bool:
    return any(selects(path, test) and {"full", "timing"}.isdisjoint(marks) for test, marks in tests.items())


@pytest.mark.parametrize("kinds", [("real", "virtual"), ("timing",)], ids=["long", "timing"])
def test_every_long_test_is_in_exactly_one_part(kinds: tuple[str, ...], tests: Tests) -> None:
    wanted = [test for test, marks in tests.items() if "timing" in marks]
    if "timing" not in kinds:
        wanted = [test for test, marks in tests.items() if "long" in marks and "timing" not in marks]
    paths = [path for row in rows_of(*kinds) for path in row[2:]]
    refuse(
        (test for test in wanted if sum(selects(path, test) for path in paths) != 1),
        f"tests that are not in exactly one row of the kinds {kinds} in tests/*-parts.txt",
    )
    refuse(
        (path for path in paths if not any(selects(path, test) for test in wanted)),
        f"paths in rows of the kinds {kinds} in tests/*-parts.txt without such a test",
    )


def test_every_row_of_host_faults_is_in_exactly_one_part() -> None:
    named = [name for row in rows_of("module") if row[2] == "tests.host_faults" for name in row[3:]]
    assert sorted(named) == sorted(ROWS)


def test_the_release_check_replays_the_saved_examples_of_every_property(tests: Tests) -> None:
    paths = [path for row in rows_of("examples", groups=("release",)) for path in row[2:]]
    properties = [test for test, marks in tests.items() if "hypothesis" in marks]
    assert properties
    refuse(
        (test for test in properties if not any(selects(path, test) for path in paths)),
        "properties that are in no `examples` row of tests/release-parts.txt",
    )


def test_every_row_is_one_that_runs() -> None:
    """tests/run would pass over an unknown kind, and join two `module` rows into one command."""
    untimed = {"download", "real", "virtual", "examples", "module"}
    assert {row[1] for row in rows_of(groups=("release",))} <= untimed
    assert {row[1] for row in rows_of(groups=("long",))} <= untimed | {"timing"}
    assert len(rows_of("module", groups=("release",))) <= 1
    parts = [row[0] for row in rows_of("module")]
    assert len(parts) == len(set(parts))


def test_guarantees_keep_real_processes_in_ci(tests: Tests) -> None:
    """If a guarantee names tests with real peers, sockets or servers, `.ci/run` runs one of them."""
    guarantees = re.findall(r"(?m)^(\d+)\. (.*\n(?: +.*\n)*)", text_of(ROOT / "tests/guarantees.md"))
    named = {number: re.findall(r"`(tests/(?:cluster|contract)/\S+)`", text) for number, text in guarantees}
    assert any(named.values())
    refuse(
        (number for number, paths in named.items() if paths and not any(runs_in_ci(p, tests) for p in paths)),
        "guarantees whose system tests are all long",
    )


def test_channels_and_restores_keep_real_peers_in_ci(tests: Tests) -> None:
    refuse(
        (what for what, path in WITH_REAL_PEERS.items() if not runs_in_ci(f"tests/cluster/{path}", tests)),
        "not tested with real peers in .ci/run",
    )
