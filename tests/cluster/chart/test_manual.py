"""Type the manual's commands for upgrades and recovery on Kubernetes."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.repo.releases import TOO_OLD, package_of, previous_commit
from support.repo.source import ROOT
from support.servers.chart import CONFIG, EXPOSED, ZONES, Release, cluster
from support.servers.containers import commands
from support.servers.kubernetes import ASSIGNED_ID, ControlPlane
from support.sinks.http import HttpSink

from watchtower import __version__
from watchtower.core.model import COMMAND_VERSION

pytestmark = [pytest.mark.full, pytest.mark.parametrize("release", ["watchtower"], indirect=True)]


@pytest.fixture
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    """One for each test, because the commands are typed word for word, with the manual's namespace."""
    with cluster(tmp_path_factory.mktemp("kubernetes")) as made:
        yield made


class Operator:
    """Types the commands of the manual into a shell, in a checkout."""

    def __init__(self, release: Release, folder: Path) -> None:
        self.release, self.folder = release, folder
        folder.mkdir()
        (folder / "deploy").symlink_to(ROOT / "deploy")

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        environ = self.release.plane.environ
        environ = environ | {"PATH": f"{environ['PATH']}:{os.environ['PATH']}"}
        options = {"cwd": self.folder, "env": environ, "capture_output": True, "text": True, "timeout": 400}
        return self.release.with_hooks(lambda: subprocess.run(["sh", "-c", script], check=False, **options))

    def run(self, *blocks: str) -> str:
        done = self.attempt("".join(f"{{ {block.strip()}\n}} || exit\n" for block in blocks))
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def watchtower(self, peer: int, words: str) -> str:
        return self.run(f"kubectl -n watchtower exec watchtower-{peer} -- watchtower {words}")

    def wait_whole(self) -> None:
        self.release.rolled_out()
        assert len(self.release.read("cluster")["members"]) == 3


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("is_too_old", [False, True])
def test_the_upgrades_of_the_manual(release: Release, tmp_path: Path, *, is_too_old: bool) -> None:
    kubelet = release.kubelet
    operator = Operator(release, tmp_path / "checkout")
    kubelet.packages["old"] = package_of(TOO_OLD if is_too_old else previous_commit(), tmp_path / "old")
    image = {"repository": "registry.example.com/watchtower", "tag": "old"}
    values = json.dumps({"image": image, "config": CONFIG, "http": EXPOSED["http"]})
    (file := operator.folder / "values.yaml").write_text(values)
    operator.run(commands("kubernetes.md", "Install")[1].splitlines()[0])
    release.rolled_out()
    release.wait_up("first")
    old = kubelet.ready

    file.write_text(values.replace('"old"', '"new"'))
    one_by_one, all_at_once = commands("kubernetes.md", "Upgrade")
    operator.run(one_by_one.partition("&&")[0])
    if is_too_old:
        release.until(lambda: "stop all peers" in (tmp_path / "watchtower-2.log").read_text(), "the reason")
        until = time.monotonic() + 20
        release.until(lambda: time.monotonic() > until, "time for the rollout to go on")
        assert len(kubelet.ready) == len(kubelet.ready & old) == 2
        assert release.read("cluster")["gate"] < COMMAND_VERSION
        assert release.read("status")["alerter"] in ("watchtower-0", "watchtower-1")
        operator.run(all_at_once)
    else:
        assert release.rolled_out() == 2
    operator.wait_whole()
    release.wait_up("first")
    upgraded = release.read("cluster")
    assert upgraded["gate"] == COMMAND_VERSION
    assert [peer["version"] for peer in upgraded["peers"]] == [__version__] * 3


@pytest.mark.timeout(1200)
def test_the_recovery_commands_of_the_manual(release: Release, tmp_path: Path) -> None:
    """The platform assigns the user ids."""
    kubelet, networks = release.kubelet, release.networks
    with kubelet.serving(), HttpSink() as sink:
        operator = Operator(release, tmp_path / "checkout")
        values = {"zones": ZONES, "config": CONFIG, "http": EXPOSED["http"], "assignedUserIds": True}
        release.change(**values)
        assert (tmp_path / "0/watchtower/data").stat().st_uid == ASSIGNED_ID
        hook = f"{networks.gateway}:{networks.forward(sink.port)}"
        added = f"  added: {{url: 'tcp://127.0.0.1:8080', interval: 2s}}\nnotify: {{hook: 'json://me:typed-in@{hook}/'}}\n"
        (revision := tmp_path / "revision.yaml").write_text(kubelet.file.read_text() + added)
        release.execute("apply", str(revision), "--yes")
        release.wait_up("added")

        operator.run(commands("kubernetes.md", "Change the configuration")[0])
        assert "added:" in (operator.folder / "pulled/watchtower.yaml").read_text()
        (secret,) = (operator.folder / "pulled/secrets/pulled").iterdir()
        assert "typed-in" in secret.read_text()
        key, backup = commands("kubernetes.md", "Take a backup")
        operator.run(key, backup)
        saved = (operator.folder / "watchtower.backup").read_bytes()

        truncating = 'kubectl() { command kubectl "$@" | head -c 1000; }\n'
        assert "did NOT match" in operator.attempt(truncating + backup).stderr

        _replace_a_peer(operator)
        operator.watchtower(1, "service add later --set url=tcp://127.0.0.1:8080 --set interval=2s")
        release.wait_up("later")
        lost = (f"pvc/data-watchtower-{number} pod/watchtower-{number}" for number in (0, 2))
        operator.run(f"kubectl -n watchtower delete {' '.join(lost)}")
        release.until(lambda: not kubelet.fetch("1", "/quorum"), "the loss of the majority")
        assert operator.attempt(backup).returncode
        assert (operator.folder / "watchtower.backup").read_bytes() == saved
        choose, stop, rescue, restore, start = commands("kubernetes.md", "Restore or rescue")
        assert operator.attempt(start).returncode, "without a chosen peer, no volume may be deleted"
        operator.run("peer=watchtower-1", stop, rescue, start)
        operator.wait_whole()
        release.wait_up("later")

        operator.run("helm uninstall watchtower -n watchtower", "kubectl -n watchtower delete pvc --all")
        release.change(**values)
        assert "added" not in release.verdicts()
        operator.run(choose, stop, restore, start)
        operator.wait_whole()
        release.wait_up("added")
        assert "later" not in release.verdicts()
        operator.watchtower(2, "service add broken --set url=tcp://127.0.0.1:1 --set interval=2s")
        release.until(lambda: any("[DOWN] broken" in one.json["title"] for one in sink.received), "the alert")
        release.change(peers=4)


def _replace_a_peer(operator: Operator) -> None:
    """Its node dies, and then its volume."""
    release = operator.release
    delete_node, empty_volume = commands("kubernetes.md", "Replace a peer")
    name = release.plane.get("watchtower", "pods")["watchtower-2"]["spec"]["nodeName"]
    release.kubelet.dead.add(name)
    operator.run(delete_node.replace("NODE", name))
    operator.wait_whole()
    (mark := release.kubelet.file.with_name("2") / "watchtower" / "old").touch()
    operator.run(empty_volume)
    operator.wait_whole()
    assert not mark.exists()
    assert "added" in operator.watchtower(2, "config show")
