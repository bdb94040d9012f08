"""The HEALTHCHECK of the Dockerfile, beside real peers in a network of their own."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.children import started
from support.cluster.networks import Networks
from support.cluster.processes import wait_for
from support.repo.source import ROOT

CONFIG = "http: {listen: '127.0.0.1:9000', base_path: /watch}\nservices: {own: 'tcp://127.0.0.1:9000'}\n"
ENVIRON = {
    "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    # Docker passes the client's proxy to every container.
    "http_proxy": "http://127.0.0.1:1",
}


@pytest.fixture
def networks() -> Iterator[Networks]:
    with Networks(("a", "b")) as made:
        yield made


def health(networks: Networks, name: str = "a") -> tuple[int, str]:
    (command,) = re.findall(r"HEALTHCHECK .*\n +CMD (.*)", (ROOT / "deploy/Dockerfile").read_text())
    words = [*networks.prefix()[name], *json.loads(command)]
    done = subprocess.run(words, env=ENVIRON, capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


def test_the_check_follows_the_peer_and_not_its_file(networks: Networks, tmp_path: Path) -> None:
    (file := tmp_path / "elsewhere.yaml").write_text(CONFIG)
    command = [*networks.prefix()["a"], "watchtower", "run", "--config", file]
    absent = (1, "no peer listens for HTTP in this container\n")
    with started(command, env=ENVIRON, cwd=tmp_path) as peer:
        wait_for(lambda: health(networks) == (0, ""), 60, "a healthy container")
        file.write_text("half: [written")
        assert health(networks) == (0, "")
        assert health(networks, "b") == absent
        peer.send_signal(signal.SIGSTOP)
        assert health(networks) == (1, "127.0.0.1 port 9000: timed out\n")
        peer.kill()
        peer.wait()
        assert health(networks) == absent


@pytest.mark.full
@pytest.mark.parametrize(
    ("words", "has_ipv6"),
    [
        ("run --listen {address}:9001", True),
        ("run --listen [::1]:9001", True),
        ("run --listen [::]:9001", True),
        ("run --listen [::]:9001", False),
        ("run --listen 0.0.0.0:9001", False),
        ("demo --listen 0.0.0.0:9001", True),
    ],
)
def test_any_address_is_found(networks: Networks, tmp_path: Path, words: str, has_ipv6: bool) -> None:
    inside = networks.prefix()["a"]
    if not has_ipv6:
        subprocess.run([*inside, "ip", "address", "del", "::1/128", "dev", "lo"], check=True)
    (tmp_path / "watchtower.yaml").write_text(CONFIG)
    command = [*inside, "watchtower", *words.format(address=networks.address["a"]).split()]
    with started(command, env=ENVIRON, cwd=tmp_path):
        wait_for(lambda: health(networks) == (0, ""), 60, "a healthy container")
