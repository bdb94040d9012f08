"""An upgrade, host by host: peers of a release and of today in one cluster, and users notice nothing.

The recorded code of the release runs in today's environment. In each mix the ledgers are compared at two
checkpoints, and every peer votes on an outage that is notified once.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest
from benchmarks.table import Build
from click.testing import CliRunner
from compat import stored
from compat.mixed import Mixed
from compat.release import RELEASES, Release, previous_release
from support.cluster.busy_day import on_terminal
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, wait_for
from support.ports import free_port
from support.sinks.http import HttpSink

from watchtower.cli.main import main

pytestmark = pytest.mark.timeout(900)

OUTAGE = ["web DOWN", "web RECOVERED"]


def full_except(usual: Release) -> list[object]:
    """All releases as the parameters of a test, which runs without `--full` only for `usual`."""
    return [one if one is usual else pytest.param(one, marks=pytest.mark.full) for one in RELEASES]


@pytest.mark.parametrize("release", full_except(previous_release()), ids=str)
def test_an_upgrade_peer_by_peer(release: Release, tmp_path: Path, full: bool) -> None:
    """Led by the first new peer, then by the last old one; each time somebody of the other release alerts."""
    with Mixed(tmp_path, release, old="abc", full=full) as cluster:
        cluster.begin()
        answers = stored.since_version_4(cluster, "c") if release.has_revisions else {}
        cluster.upgrade("a")
        cluster.seat(leader="a", alerters="bc")
        live_on(cluster)
        cluster.upgrade("b")
        cluster.seat(leader="c", alerters="ab")
        live_on(cluster)
        answers |= stored.uptime(cluster, "c", "lost") if release.has_revisions else {}
        cluster.upgrade("c")
        cluster.wait_command_version(60)
        cluster.outage()
        assert cluster.notified() == cluster.at_first + OUTAGE * 3
        for peer in cluster.names:
            assert stored.lost(cluster, peer, answers) == []


@pytest.mark.parametrize("release", full_except(RELEASES[0]), ids=str)
def test_the_new_status_command_sees_an_outage_at_old_peers(release: Release, tmp_path: Path) -> None:
    """In a pipe it asks only for what is not up, with a filter that 0.1.0 does not know."""
    with contextlib.closing(Target()) as target, HttpSink() as sink:
        services = f"up: {target.url}\ngone: tcp://127.0.0.1:{free_port()}"
        cluster = Cluster(
            tmp_path, names=("a",), services=services, notify=f"hook: json://127.0.0.1:{sink.port}/"
        )
        with Build.of_release(release.name, tmp_path).running(cluster):
            cluster.wait_verdict("gone", "down")
            cluster.wait_verdict("up", "up")
            wait_for(lambda: cluster.status("a")["incidents"], 30, "the incident")
            url = f"127.0.0.1:{cluster.http['a']}"
            result = CliRunner().invoke(main, ["status", "--url", url])
            backup = ["cluster", "backup", str(tmp_path / "saved"), "--url", url, "--token", ADMIN_TOKEN]
            saved = CliRunner().invoke(main, backup)
            assert "Wrote" in saved.output  # the peer is recognized as one
            assert saved.exit_code == ("is incomplete" in saved.output)
            for command in ("status", "incidents"):
                assert "#1, critical" in on_terminal(80, command, "--url", url)
    assert result.exit_code == 2
    assert "1 of 2 services not up: gone down" in result.output


@pytest.mark.full
@pytest.mark.parametrize("release", RELEASES, ids=str)
@pytest.mark.parametrize("is_led_by_old", [True, False], ids=["old leads", "new leads"])
@pytest.mark.parametrize("is_alerted_by_old", [True, False], ids=["old alerts", "new alerts"])
class TestEveryMix:
    """Each of the two tests is a part of the long run."""

    def test_one_old(
        self, release: Release, tmp_path: Path, is_led_by_old: bool, is_alerted_by_old: bool
    ) -> None:
        mix(release, tmp_path, "c", is_led_by_old, is_alerted_by_old)

    def test_two_old(
        self, release: Release, tmp_path: Path, is_led_by_old: bool, is_alerted_by_old: bool
    ) -> None:
        mix(release, tmp_path, "ab", is_led_by_old, is_alerted_by_old)


def mix(release: Release, tmp_path: Path, old: str, is_led_by_old: bool, is_alerted_by_old: bool) -> None:
    new = "".join(sorted(set("abc") - set(old)))
    with Mixed(tmp_path, release, old, full=True) as cluster:
        cluster.begin()
        cluster.seat(leader=(old if is_led_by_old else new)[0], alerters=old if is_alerted_by_old else new)
        live_on(cluster)
        assert cluster.notified() == cluster.at_first + OUTAGE


def live_on(cluster: Mixed) -> None:
    """Long enough for two checkpoints, with an outage between them."""
    cluster.pass_checkpoint()
    cluster.outage()
    cluster.pass_checkpoint()
