"""The upgrade and recovery commands of containers.md, with real peers and a stand-in for Docker."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.cluster.networks import Networks
from support.cluster.processes import wait_for
from support.repo.releases import TOO_OLD, package_of, previous_commit
from support.repo.source import ROOT
from support.servers.containers import commands
from support.servers.docker import PEERS
from support.sinks.http import HttpSink

from watchtower import __version__
from watchtower.core.model import COMMAND_VERSION

pytestmark = pytest.mark.full

PROGRAMS = f'docker() {{ "{sys.executable}" -m support.servers.docker "$@"; }}\nsudo() {{ "$@"; }}\n'


class Checkout:
    """A copy of deploy/, and a shell in it."""

    def __init__(self, folder: Path, networks: Networks) -> None:
        self.networks = networks
        self.deploy = shutil.copytree(ROOT / "deploy", folder / "deploy")
        self._environ = os.environ | {"DOCKER_STATE": str(folder), "PYTHONPATH": str(ROOT / "tests")}
        (folder / "networks.json").write_text(json.dumps(networks.prefix()))
        (folder / "hosts").write_text("".join(f"{at} {name}\n" for name, at in networks.address.items()))

    def attempt(self, *blocks: str) -> subprocess.CompletedProcess[str]:
        script = PROGRAMS + "".join(f"{{ {block.strip()}\n}} || exit\n" for block in blocks)
        options: dict[str, Any] = {"cwd": self.deploy, "env": self._environ, "stdin": subprocess.DEVNULL}
        return subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False, **options)

    def run(self, *blocks: str) -> str:
        done = self.attempt(*blocks)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def watchtower(self, peer: str, words: str) -> str:
        return self.run(f"docker compose exec -T {peer} watchtower {words}")

    def wait_ready(self) -> None:
        for address in self.networks.address.values():
            ask = f"curl --noproxy '*' --fail http://{address}:8080/readyz"
            wait_for(lambda ask=ask: not self.attempt(ask).returncode, 60, f"{address} is ready", 0.5)


@pytest.fixture
def checkout(tmp_path: Path) -> Iterator[Checkout]:
    with Networks(PEERS) as networks, contextlib.ExitStack() as stack:
        made = Checkout(tmp_path, networks)
        stack.callback(made.run, "docker compose down")
        yield made


@pytest.mark.timeout(600)
def test_the_recovery_commands_of_the_manual(checkout: Checkout) -> None:
    file, networks = checkout.deploy / "watchtower.compose.yaml", checkout.networks
    file.write_text(file.read_text().replace("https://example.com", "tcp://127.0.0.1:8080"))
    secrets, start, _ = commands("containers.md", "Run three peers")
    checkout.run("cd ..", secrets, start.splitlines()[0])
    checkout.wait_ready()
    with HttpSink() as sink:
        hook = f"me:typed-in@{networks.gateway}:{networks.forward(sink.port)}"
        (checkout.deploy / "new.yaml").write_text(file.read_text().replace("sink:9000", hook))
        checkout.run("docker compose exec -T a sh -c 'cat > new.yaml' < new.yaml")
        checkout.watchtower("a", "apply new.yaml --yes")
        checkout.run(*commands("containers.md", "Pull the configuration"))
        (secret,) = (checkout.deploy / "pulled/secrets/pulled").iterdir()
        assert "typed-in" in secret.read_text()
        checkout.run(*commands("containers.md", "Take a backup"))
        checkout.watchtower("a", "service add later --set url=tcp://127.0.0.1:8080")

        checkout.run(*commands("containers.md", "Replace a peer"))
        checkout.wait_ready()
        assert "later" in checkout.watchtower("c", "config show")

        rescue, restore, start = commands("containers.md", "Restore or rescue")
        checkout.run(rescue, start)
        checkout.wait_ready()
        assert "later" in checkout.watchtower("b", "config show")

        checkout.run(restore, start)
        checkout.wait_ready()
        assert "later" not in checkout.watchtower("b", "config show")
        checkout.watchtower("c", "service add broken --set url=tcp://127.0.0.1:1 --set interval=2s")
        wait_for(lambda: any("[DOWN] broken" in one.json["title"] for one in sink.received), 90, "the alert")


@pytest.mark.timeout(600)
@pytest.mark.parametrize("is_too_old", [False, True])
def test_the_upgrades_of_the_manual(checkout: Checkout, tmp_path: Path, *, is_too_old: bool) -> None:
    file = checkout.deploy / "watchtower.compose.yaml"
    file.write_text(file.read_text().replace("https://example.com", "tcp://127.0.0.1:8080"))
    (tmp_path / "image").symlink_to(
        package_of(TOO_OLD if is_too_old else previous_commit(), tmp_path / "old")
    )
    checkout.run(
        "cd ..", commands("containers.md", "Run three peers")[0], "docker compose up --detach --wait"
    )
    checkout.wait_ready()
    checkout.watchtower("a", "service add kept --set url=tcp://127.0.0.1:8080 --set interval=1h")

    one_by_one, all_at_once = commands("containers.md", "Upgrade")
    # The stand-in publishes no ports.
    for port, peer in enumerate(PEERS, 8081):
        one_by_one = one_by_one.replace(f"{peer}:{port}", f"{peer}:{checkout.networks.address[peer]}")
    one_by_one = one_by_one.replace("127.0.0.1:${peer#*:}", "${peer#*:}:8080")
    one_by_one = one_by_one.replace("curl", "curl --noproxy '*'")
    if is_too_old:
        process = (tmp_path / "b.pid").read_text()
        assert checkout.attempt(one_by_one.replace("--retry 120", "--retry 15")).returncode
        assert "stop all peers, upgrade them" in (tmp_path / "a.log").read_text()
        assert (tmp_path / "b.pid").read_text() == process
        checkout.run(all_at_once)
        checkout.wait_ready()
    else:
        checkout.run(one_by_one)
        services = json.loads(checkout.watchtower("c", "status --json"))["status"]["services"]
        (kept,) = (one for one in services if one["name"] == "kept")
        assert [vote["opinion"] for vote in kept["votes"]] == ["up"] * 3
    cluster = json.loads(checkout.watchtower("a", "cluster members --json"))
    assert cluster["cluster"]["gate"] == COMMAND_VERSION
    assert [peer["version"] for peer in cluster["peers"]] == [__version__] * 3
    assert "kept" in checkout.watchtower("b", "config show")
