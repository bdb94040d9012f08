"""The demo on a system that lacks parts of Linux, and beside other users of ports."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.cli.commands import watchtower
from support.cluster.processes import wait_for
from support.lacking.environment import FEATURES, without
from support.ports import free_ports

from watchtower.cli.demo.sandbox import Sandbox
from watchtower.errors import ClusterError

pytestmark = pytest.mark.timeout(400)
needs_proc = pytest.mark.skipif(not Path("/proc/self/task").is_dir(), reason="finds the peers in /proc")


@pytest.mark.parametrize(
    "features",
    [
        pytest.param(FEATURES, id="all", marks=pytest.mark.quick),
        *(pytest.param((one,), id=one, marks=pytest.mark.full) for one in FEATURES),
    ],
)
def test_the_tour_passes_without(features: tuple[str, ...], tmp_path: Path) -> None:
    """Three peers, an outage, a killed alerter, one alert each; all on loopback and without a resolver."""
    outside = tmp_path / "outside"
    environ = without(*features) | {"TMPDIR": str(tmp_path), "OUTSIDE_LOG": str(outside)}
    done = watchtower("demo", "--tour", cwd=tmp_path, timeout_s=350, **environ)
    assert done.stdout.endswith("tour: 7 of 7 steps as expected\n"), done.stdout + done.stderr
    assert (done.returncode, done.stderr) == (0, "")
    assert not outside.exists(), outside.read_text()


@contextmanager
def killed_in_the_end(folder: Path, *options: str, **environ: str) -> Iterator[subprocess.Popen[str]]:
    """A demo that gets SIGKILL after the block. Its peers and their workers must end by themselves."""
    command = [sys.executable, "-m", "watchtower", "demo", "--json", *options]
    environ = os.environ | environ | {"TMPDIR": str(folder)}
    with subprocess.Popen(command, env=environ, stdout=subprocess.PIPE, text=True) as demo:
        try:
            yield demo
        finally:
            left = descendants(demo.pid)
            demo.kill()
    assert len(left) >= 3
    wait_for(lambda: not any(map(is_running, left)), 120, "the end of peers and workers")


def descendants(pid: int) -> list[int]:
    """The children of a process, and theirs."""
    parents = {int(one.name): stat(one.name)[1] for one in Path("/proc").glob("[0-9]*")}
    children = [one for one, parent in parents.items() if parent == str(pid)]
    return children + [one for one, parent in parents.items() if int(parent) in children]


def is_running(pid: int) -> bool:
    """A zombie is not."""
    return stat(pid)[0] != "Z"


def stat(pid: int | str) -> list[str]:
    """State and parent of a process."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[:2]
    except OSError:
        return ["Z", "0"]


def consecutive_ports() -> list[int]:
    """Seven free ports in a row."""
    while (ports := free_ports(7)) != list(range(ports[0], ports[0] + 7)):
        pass
    return ports


@pytest.mark.full
@needs_proc
def test_two_demos_at_once(tmp_path: Path) -> None:
    """Both get ready. One has chosen ports and nothing of Linux, and its pair fails over all the same."""
    ports, outside = consecutive_ports(), tmp_path / "outside"
    lacking = without(*FEATURES) | {"OUTSIDE_LOG": str(outside)}
    with (
        killed_in_the_end(tmp_path) as usual,
        killed_in_the_end(tmp_path, "--port-base", str(ports[0]), **lacking) as other,
    ):
        starts = [json.loads(demo.stdout.readline()) for demo in (usual, other)]
        ready = [json.loads(demo.stdout.readline()) for demo in (usual, other)]
        assert {one["event"] for one in ready} == {"all peers are ready and every service is up"}
        assert ready[1]["overview"] == f"http://127.0.0.1:{ports[6]}"
        assert list(ready[1]["urls"].values()) == [f"http://127.0.0.1:{port}" for port in ports[:3]]
        broken = watchtower(
            "demo", "break", "primary", "--folder", starts[1]["folder"], timeout_s=120, **lacking
        )
        assert "failed over to secondary" in broken.stdout, broken
        assert "the peers agree: api is degraded" in broken.stdout
    assert not outside.exists(), outside.read_text()


@needs_proc
def test_peers_that_are_still_starting_end_with_a_killed_demo(tmp_path: Path) -> None:
    """They have a new parent by the time they can ask who it is."""
    with killed_in_the_end(tmp_path) as demo:
        assert json.loads(demo.stdout.readline())["event"] == "starting three peers"


def test_ports_stay_taken_while_nothing_listens(tmp_path: Path) -> None:
    """Those of peers that do not run and of broken services: they refuse, and nobody else gets them."""
    sandbox = Sandbox(tmp_path, None)
    try:
        for server in (sandbox.redis, sandbox.database):
            server.set_broken(is_broken=True)
        ports = [
            *sandbox.proxy.ports.values(),
            *sandbox._raft.values(),
            sandbox.redis.port,
            sandbox.database.port,
        ]
        assert len(set(ports)) == 8
        for port in ports:
            with socket.socket() as other, pytest.raises(OSError, match="in use"):
                other.bind(("127.0.0.1", port))
            with socket.socket() as caller, pytest.raises(ConnectionRefusedError):
                caller.connect(("127.0.0.1", port))
        sandbox.database.set_broken(is_broken=False)
        with socket.create_connection(("127.0.0.1", sandbox.database.port)) as caller:
            assert caller.recv(100) == b"demo database\r\n"
    finally:
        sandbox.__exit__()


@pytest.mark.parametrize("which", [0, 5, 6])
def test_a_chosen_port_that_is_taken_is_named(which: int, tmp_path: Path) -> None:
    """At once, and not in the log of a peer."""
    ports = consecutive_ports()
    with (
        socket.create_server(("127.0.0.1", ports[which])),
        pytest.raises(ClusterError, match=f"^port {ports[which]}: .* in use; choose another --port-base$"),
    ):
        Sandbox(tmp_path, ports[0])


@pytest.mark.full
def test_the_start_survives_a_handover_just_after_the_cluster_was_ready(tmp_path: Path) -> None:
    class HandingOver(Sandbox):
        """The real gap lasts 20 ms, which is too short to hit."""

        was_ready = False

        def status(self) -> dict:
            return super().status() | ({"alerter": ""} if self.was_ready else {})

        def _is_ready(self) -> bool:
            is_ready = super()._is_ready()
            self.was_ready |= is_ready
            return is_ready

    with HandingOver(tmp_path, None) as sandbox:
        sandbox.wait_until_ready()
        assert sandbox.was_ready
        assert sandbox.proxy.serving in sandbox.running
