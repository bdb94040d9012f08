"""A stand-in for the `docker` commands of the manual. It runs the peers of compose.yaml as processes.

$DOCKER_STATE is a folder with `hosts`, and `networks.json`, which has the command prefix of each peer.
If it has a link `image` to another release's package, that is the image until the next build.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from ruamel.yaml import YAML
from support.cluster.processes import wait_for
from support.servers.containers import HOME, IMAGE_ENVIRON, PACKAGE, confined

USER = 10_001
PEERS = ("a", "b", "c")


class Docker:
    """The project in the working directory."""

    def __init__(self, state: Path) -> None:
        self._state = state
        self._project = YAML(typ="safe").load(Path("compose.yaml"))
        self._networks = json.loads((state / "networks.json").read_text())

    def call(self, words: Sequence[str]) -> int:
        """The exit code. A call that the manual does not have is an error."""
        match words:
            case ["compose", "up", "--build", "--detach"] | ["compose", "up", "--detach", "--wait"]:
                self._start(*PEERS)
            case ["compose", "up", "--detach", "--no-deps", peer]:
                self._stop(peer)
                self._start(peer)
            case ["compose", "build"]:
                (self._state / "image").unlink(missing_ok=True)
            case ["compose", "down"]:
                self._stop(*PEERS)
            case ["compose", "rm", "--stop", "--force", peer]:
                self._stop(peer)
            case ["volume", "rm", "--force", *names] | ["volume", "rm", *names]:
                self._remove(names)
            case ["compose", "exec", "-T", peer, *command]:
                return self._process(peer, command).wait() if self._pid_file(peer).exists() else 1
            case ["compose", "run", "--rm", "-T", "--entrypoint", program, peer, *arguments]:
                return self._process(peer, [program, *arguments]).wait()
            case ["compose", "run", "--rm", "-T", peer, *arguments]:
                return self._process(peer, ["watchtower", *arguments]).wait()
            case _:
                raise ValueError(f"unknown call: {words}")
        return 0

    def _pid_file(self, peer: str) -> Path:
        return self._state / f"{peer}.pid"

    def _process(self, peer: str, words: Sequence[str], **options: object) -> subprocess.Popen[bytes]:
        service = self._project["services"][peer]
        file, data = (one.split(":")[0] for one in service["volumes"])
        volume = self._state / f"{self._project['name']}_{data}"
        volume.mkdir(0o770, exist_ok=True)
        os.chown(volume, USER, 0)
        for folder in ("etc/watchtower", "secrets"):
            (self._state / folder).mkdir(parents=True, exist_ok=True)
        (self._state / "etc/watchtower/watchtower.yaml").touch()
        mounts = {HOME: volume, "/etc/hosts": self._state / "hosts", "/run/secrets": self._state / "secrets"}
        mounts["/etc/watchtower/watchtower.yaml"] = Path(file).resolve()
        if (image := self._state / "image").exists():
            mounts[PACKAGE] = image.resolve()
        for name in service["secrets"]:
            (self._state / "secrets" / name).touch()
            mounts[f"/run/secrets/{name}"] = Path(self._project["secrets"][name]["file"]).resolve()
        command = [*self._networks[peer], *confined(self._state, mounts, [USER, USER], words)]
        return subprocess.Popen(command, env=IMAGE_ENVIRON | service["environment"], **options)

    def _start(self, *peers: str) -> None:
        for peer in peers:
            with (self._state / f"{peer}.log").open("a") as log:
                options = {
                    "stdin": subprocess.DEVNULL,
                    "stdout": log,
                    "stderr": log,
                    "start_new_session": True,
                }
                self._pid_file(peer).write_text(
                    str(self._process(peer, ["watchtower", "run"], **options).pid)
                )
        check = ["python", "-m", "watchtower.healthcheck"]
        for peer in peers:
            wait_for(lambda peer=peer: self._process(peer, check).wait() == 0, 30, f"{peer} is healthy", 0.5)

    def _stop(self, *peers: str) -> None:
        for file in filter(Path.exists, map(self._pid_file, peers)):
            with (
                contextlib.suppress(ProcessLookupError),
                os.fdopen(os.pidfd_open(int(file.read_text()))) as process,
            ):
                signal.pidfd_send_signal(process.fileno(), signal.SIGTERM)
                select.select([process], [], [])
            file.unlink()

    def _remove(self, volumes: Sequence[str]) -> None:
        for name in volumes:
            assert not self._pid_file(name.rpartition("_")[2]).exists(), f"{name} is in use"
            shutil.rmtree(self._state / name)


if __name__ == "__main__":
    sys.exit(Docker(Path(os.environ["DOCKER_STATE"])).call(sys.argv[1:]))
