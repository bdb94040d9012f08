"""An upgrade from the previous release, host by host: each outage meanwhile is alerted once, and in time.

The recorded code of the release runs in today's environment.
"""

from __future__ import annotations

import contextlib
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from benchmarks.table import Build
from click.testing import CliRunner
from compat import stored
from compat.mixed import Mixed
from compat.release import previous_release
from support.children import stop
from support.cluster.busy_day import on_terminal
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, wait_for
from support.ports import free_port
from support.sinks.http import HttpSink

from watchtower.cli.main import main

pytestmark = pytest.mark.timeout(900)

RELEASE = previous_release()
SENT_WITHIN_S = 5.0
"""Guarantee 14: from the detection of an outage to its alert, when the alerter changes."""
POLL_S = 0.25
SITES_PER_PEER = 3


class Upgrade:
    """Peers of the previous release, and sites that fail in turn, each with a channel of its own."""

    def __init__(
        self, stack: contextlib.ExitStack, folder: Path, names: str, *, full: bool, witness: str = ""
    ) -> None:
        self._sites, self._alerts = stack.enter_context(HttpSink()), stack.enter_context(HttpSink())
        self._healthy = [f"site{number:02}" for number in range(SITES_PER_PEER * len(names))]
        self._steps: dict[str, str] = {}
        self._detected_wall: dict[str, float] = {}
        keys = "interval: 2s, timeout: 2s"
        cluster = Mixed(
            folder,
            RELEASE,
            old=names,
            names=tuple(names),
            witness=witness,
            full=full,
            services="\n".join(
                f"{name}: {{url: {self._sites.url}/{name}, {keys}, alert: {name}}}" for name in self._healthy
            ),
            notify="\n".join(
                f"{name}: json://127.0.0.1:{self._alerts.port}/{name}" for name in self._healthy
            ),
        )
        self.cluster = stack.enter_context(cluster)
        self._can_spare_a_vote = len(names) - len(witness) > 2
        is_over = threading.Event()
        watcher = threading.Thread(target=self._watch, args=(is_over,), daemon=True)
        watcher.start()
        stack.callback(watcher.join)
        stack.callback(is_over.set)

    def fail(self, step: str) -> None:
        """The next site fails. Returns at its first failed probe, a second before the peers agree."""
        name = self._healthy.pop(0)
        self._steps[name] = step
        self._sites.mode_of = dict.fromkeys((f"/{one}" for one in self._steps), "500")
        seen = len(self._sites.received)
        wait_for(lambda: any(one.path == f"/{name}" for one in self._sites.received[seen:]), 30, "a probe")

    def replace(self, peer: str, *, is_old: bool = False) -> None:
        """Stop the peer, and start the other code on its disk. A site fails at each step."""
        self.fail(f"{peer} stops")
        assert self.cluster.stop(peer, timeout_s=60) == {peer: 0}
        self.restart(peer, is_old=is_old)

    def restart(self, peer: str, *, is_old: bool = False) -> None:
        if self._can_spare_a_vote:
            self.fail(f"{peer} is away")
            self.wait_alerts()
        self.cluster.install(peer, is_old=is_old)
        self.cluster.start(peer)
        self.fail(f"{peer} starts")
        self.cluster.settle()
        self.wait_alerts()

    def wait_alerts(self) -> None:
        wanted = {f"/{name}" for name in self._steps}
        wait_for(lambda: {one.path for one in self._alerts.received} == wanted, 60, "an alert of each outage")

    def check(self, measured) -> None:
        """Each outage has had one message, a confirmed alert, in time."""
        wait_for(lambda: self._detected_wall.keys() == self._steps.keys(), 30, "each outage is shown")
        got = [(one.path[1:], one.json["kind"], one.json["state"]) for one in self._alerts.received]
        assert sorted(got) == sorted((name, "firing", "DOWN") for name in self._steps)
        delays_s = {
            self._steps[one.path[1:]]: round(one.at_wall - self._detected_wall[one.path[1:]], 1)
            for one in self._alerts.received
        }
        measured(f"seconds from detection to alert: {delays_s}")
        assert max(delays_s.values()) <= SENT_WITHIN_S, delays_s

    def _watch(self, is_over: threading.Event) -> None:
        """An outage is detected when the first peer shows it."""
        while not is_over.wait(POLL_S):
            for name in self._steps.keys() - self._detected_wall.keys():
                if any(self.cluster.verdict(peer, name) == "down" for peer in tuple(self.cluster.processes)):
                    self._detected_wall[name] = time.time()


@pytest.fixture
def stack() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as stack:
        yield stack


def test_three_peers(stack: contextlib.ExitStack, tmp_path: Path, full: bool, measured) -> None:
    """Each peer is the alerter when it stops, and the last one leads Raft too. Ledgers agree in each mix."""
    upgrade = Upgrade(stack, tmp_path, "abc", full=full)
    cluster = upgrade.cluster
    cluster.begin()
    answers = stored.since_version_4(cluster, "c")
    for peer, leader in ("ab", "ba"):
        cluster.seat(leader=leader, alerters=peer)
        upgrade.replace(peer)
        cluster.pass_checkpoint()
        assert cluster.gate() == RELEASE.command_version
    cluster.seat(leader="c", alerters="c")
    answers |= stored.uptime(cluster, "c", "lost")
    upgrade.replace("c")
    cluster.wait_command_version(60)
    cluster.pass_checkpoint()
    upgrade.check(measured)
    assert cluster.notified() == cluster.at_first
    for peer in cluster.names:
        assert stored.lost(cluster, peer, answers) == []


@pytest.mark.full
@pytest.mark.parametrize(
    ("names", "witness"),
    [("a", ""), ("ab", ""), ("abcde", ""), ("abc", "a"), ("abc", "b"), ("abc", "c")],
    ids=["one peer", "two peers", "five peers", "witness first", "witness second", "witness last"],
)
def test_other_clusters(
    stack: contextlib.ExitStack, tmp_path: Path, measured, names: str, witness: str
) -> None:
    upgrade = Upgrade(stack, tmp_path, names, witness=witness, full=False)
    cluster = upgrade.cluster
    cluster.launch(*names)
    for peer in names.removesuffix(witness):
        if witness and peer + witness == names[-2:]:
            # The last peer leaves the lease to the others, so they raise the gate, at which it stops.
            last = cluster.processes.pop(witness)
            stack.callback(stop, last, signal.SIGKILL)
            upgrade.replace(peer)
            assert (last.wait(60), "upgrade this peer" in cluster.log(witness)) == (1, True)
            upgrade.restart(witness)
        else:
            upgrade.replace(peer)
    cluster.wait_command_version(60)
    cluster.pass_checkpoint()
    upgrade.check(measured)


@pytest.mark.full
def test_an_old_peer_dies_after_the_first_host(stack: contextlib.ExitStack, tmp_path: Path, measured) -> None:
    """It is the alerter. One upgraded peer is no majority, so the other old one takes over."""
    upgrade = Upgrade(stack, tmp_path, "abc", full=False)
    cluster = upgrade.cluster
    cluster.launch(*"abc")
    upgrade.replace("a")
    cluster.seat(leader="a", alerters="b")
    upgrade.fail("b dies")
    cluster.kill("b")
    upgrade.wait_alerts()
    assert (cluster.alerter(), cluster.gate()) == ("c", RELEASE.command_version)
    upgrade.restart("b")
    upgrade.replace("c")
    cluster.wait_command_version(60)
    upgrade.check(measured)


@pytest.mark.full
def test_the_last_old_peer_dies_and_returns(stack: contextlib.ExitStack, tmp_path: Path, measured) -> None:
    """The other two raise the gate without it."""
    upgrade = Upgrade(stack, tmp_path, "abc", full=False)
    cluster = upgrade.cluster
    cluster.launch(*"abc")
    upgrade.replace("a")
    upgrade.replace("b")
    cluster.seat(leader="a", alerters="c")
    upgrade.fail("c dies")
    cluster.kill("c")
    upgrade.wait_alerts()
    cluster.start("c")
    assert cluster.processes.pop("c").wait(60) == 1
    assert "upgrade this peer" in cluster.log("c")
    upgrade.restart("c")
    cluster.pass_checkpoint()
    upgrade.check(measured)


@pytest.mark.full
def test_the_last_old_peer_of_five_alerts(stack: contextlib.ExitStack, tmp_path: Path, measured) -> None:
    """Two upgraded peers are no majority, but they give it one."""
    upgrade = Upgrade(stack, tmp_path, "abcde", full=False)
    cluster = upgrade.cluster
    cluster.launch(*"abcde")
    upgrade.replace("a")
    upgrade.replace("b")
    cluster.seat(leader="a", alerters="c")
    upgrade.fail("c and d die")
    cluster.kill("c", "d")
    upgrade.wait_alerts()
    assert (cluster.alerter(), cluster.gate()) == ("e", RELEASE.command_version)
    upgrade.check(measured)


@pytest.mark.full
def test_a_downgrade_after_the_first_host(stack: contextlib.ExitStack, tmp_path: Path, measured) -> None:
    """The release reads all that the upgraded peer has stored, and then alerts from its disk."""
    upgrade = Upgrade(stack, tmp_path, "abc", full=False)
    cluster = upgrade.cluster
    cluster.begin()
    answers = stored.since_version_4(cluster, "c")
    upgrade.replace("a")
    cluster.pass_checkpoint()
    upgrade.replace("a", is_old=True)
    cluster.seat(leader="a", alerters="a")
    upgrade.fail("a alerts")
    upgrade.wait_alerts()
    cluster.pass_checkpoint()
    upgrade.check(measured)
    assert cluster.notified() == cluster.at_first
    assert stored.lost(cluster, "a", answers) == []


def test_the_new_status_command_sees_an_outage_at_old_peers(tmp_path: Path) -> None:
    with contextlib.closing(Target()) as target, HttpSink() as sink:
        services = f"up: {target.url}\ngone: tcp://127.0.0.1:{free_port()}"
        cluster = Cluster(
            tmp_path, names=("a",), services=services, notify=f"hook: json://127.0.0.1:{sink.port}/"
        )
        with Build.of_release(RELEASE.name, tmp_path).running(cluster):
            cluster.wait_verdict("gone", "down")
            cluster.wait_verdict("up", "up")
            wait_for(lambda: cluster.status("a")["incidents"], 30, "the incident")
            url = f"127.0.0.1:{cluster.http['a']}"
            result = CliRunner().invoke(main, ["status", "--url", url])
            backup = ["cluster", "backup", str(tmp_path / "saved"), "--url", url, "--token", ADMIN_TOKEN]
            saved = CliRunner().invoke(main, backup)
            assert (saved.exit_code, "Wrote" in saved.output) == (0, True)
            for command in ("status", "incidents"):
                assert "#1, critical" in on_terminal(80, command, "--url", url)
    assert result.exit_code == 2
    assert "1 of 2 services not up: gone down" in result.output
