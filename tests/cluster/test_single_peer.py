"""One real peer, started as its user starts it: `watchtower run` in some folder, with its file in another."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.children import stop
from support.cli.commands import FOREIGN, in_process
from support.cluster.arrivals import from_hook
from support.cluster.processes import ADMIN_TOKEN, NO_WORKER, Target, wait_for
from support.cluster.small_disk import SmallDisk
from support.ports import free_port
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(600)

WATCHTOWER = (str(Path(sys.executable).with_name("watchtower")),)
ENVIRON = {name: value for name, value in os.environ.items() if name not in (*FOREIGN, "PYTHONPATH")}


class Single:
    """A folder with the file of a single peer, and one service to watch."""

    def __init__(self, folder: Path, sink: HttpSink) -> None:
        self.folder = folder
        self.target = Target()
        self.url = f"http://127.0.0.1:{free_port()}"
        folder.mkdir()
        (folder / "watchtower.yaml").write_text(
            f"http:\n  listen: {self.url.removeprefix('http://')}\n"
            f"  tokens: {{ops: {{scope: admin, token: {ADMIN_TOKEN}}}}}\n"
            f"notify: {{hook: 'json://127.0.0.1:{sink.port}/'}}\n"
            f"services: {{web: {{url: '{self.target.url}', interval: 1s, timeout: 1s}}}}\n"
        )

    @contextmanager
    def run(self, cwd: Path, program: Sequence[str] = WATCHTOWER) -> Iterator[Path]:
        """The peer, started in `cwd`, once it is ready; its log."""
        log = self.folder / "log"
        command = [*program, "run", "--config", os.path.relpath(self.folder / "watchtower.yaml", cwd)]
        with log.open("wb") as written:
            process = subprocess.Popen(command, cwd=cwd, env=ENVIRON, stderr=written)
        try:
            wait_for(lambda: self.get("/readyz"), 40, f"ready; it says {log.read_text()}")
            yield log
            assert stop(process, timeout_s=20) == 0
        finally:
            stop(process, signal.SIGKILL)

    def get(self, path: str) -> Any:
        """A JSON answer; None while there is none."""
        request = urllib.request.Request(self.url + path, headers={"Authorization": f"Bearer {ADMIN_TOKEN}"})  # noqa: S310 - it begins with http
        try:
            with urllib.request.urlopen(request, timeout=5) as answer:  # noqa: S310 - it begins with http
                return json.load(answer)
        except OSError:
            return None

    def verb(self, cwd: Path, *arguments: str) -> str:
        """What `watchtower ARGUMENTS` prints in `cwd`, having succeeded."""
        done = in_process(*arguments, cwd=cwd, WATCHTOWER_TOKEN=ADMIN_TOKEN)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture
def single(tmp_path: Path) -> Iterator[tuple[Single, HttpSink]]:
    """A peer to be started, and where it sends."""
    with HttpSink() as sink:
        made = Single(tmp_path / "conf", sink)
        try:
            yield made, sink
        finally:
            made.target.close()


def test_a_silence_is_there_again_wherever_the_peer_is_started(
    tmp_path: Path, single: tuple[Single, HttpSink]
) -> None:
    """First where an earlier release was started, then beside the file; two journals are both named."""
    peer, _ = single
    here, there = tmp_path / "here", tmp_path / "there"
    here.mkdir()
    there.mkdir()
    with peer.run(here) as log:
        peer.verb(here, "silence", "add", "service=web", "--for", "2h", "--url", peer.url)
        assert f"data folder {peer.folder}/data/a (empty" in log.read_text()
    with peer.run(there) as log:
        assert "service=web" in peer.verb(there, "silence", "list", "--url", peer.url)
        assert f'data folder {peer.folder}/data/a"' in log.read_text()
    (peer.folder / "data").rename(here / "data")
    with peer.run(here):
        assert "service=web" in peer.verb(there, "silence", "list", "--url", peer.url)
    with peer.run(there):
        assert "No silences" in peer.verb(there, "silence", "list", "--url", peer.url)
    both = f"{here}/data/a, which is used, and {peer.folder}/data/a"
    with peer.run(here) as log:
        assert "service=web" in peer.verb(there, "silence", "list", "--url", peer.url)
        assert both in log.read_text()
        assert both in peer.get("/readyz")["output"]
    assert both in peer.verb(here, "check", "--config", "../conf/watchtower.yaml")


def test_rescue_and_restore_find_the_same_folder(tmp_path: Path, single: tuple[Single, HttpSink]) -> None:
    """Run somewhere else than the peer; what they leave behind is what it starts from."""
    peer, _ = single
    there, backup = tmp_path / "there", tmp_path / "backup"
    there.mkdir()
    config = ("--yes", "--json", "--config", "../conf/watchtower.yaml")
    with peer.run(peer.folder):
        peer.verb(there, "silence", "add", "service=web", "--for", "2h", "--url", peer.url)
        peer.verb(there, "cluster", "backup", str(backup), "--url", peer.url)
    assert json.loads(peer.verb(there, "cluster", "rescue", *config))["folder"] == f"{peer.folder}/data/a"
    shutil.rmtree(peer.folder / "data")
    done = peer.verb(there, "cluster", "restore", str(backup), *config)
    assert json.loads(done)["folder"] == f"{peer.folder}/data/a"
    with peer.run(there):
        assert "service=web" in peer.verb(there, "silence", "list", "--url", peer.url)


def test_a_deleted_data_folder_is_written_anew(single: tuple[Single, HttpSink]) -> None:
    """The peer says so, and keeps what it knows over a restart."""
    peer, _ = single
    data = peer.folder / "data"
    with peer.run(peer.folder) as log:
        peer.verb(peer.folder, "silence", "add", "service=web", "--for", "2h", "--url", peer.url)
        wait_for(lambda: peer.get("/api/v1/services/web/results")["results"], 20, "history")
        shutil.rmtree(data)
        wait_for((data / "a" / "identity.json").exists, 20, "the folder is there again")
        wait_for((data / "a" / "history" / "samples.sqlite3").exists, 20, "history is there again")
        assert (
            f"The data folder {data}/a was deleted or moved away: it is being recreated." in log.read_text()
        )
        wait_for(lambda: "deleted" in str(peer.get("/api/v1/cluster")["findings"]), 20, "the warning")
        data.rename(peer.folder / "moved")
        wait_for((data / "a" / "identity.json").exists, 20, "the folder is there again")
    with peer.run(peer.folder):
        assert "service=web" in peer.verb(peer.folder, "silence", "list", "--url", peer.url)


@pytest.mark.full
def test_a_full_disk_is_named_in_the_notice(single: tuple[Single, HttpSink]) -> None:
    """A single peer whose disk takes nothing cannot judge; users are notified why."""
    peer, sink = single
    with SmallDisk(peer.folder / "data") as disk, peer.run(peer.folder):
        disk.fill()
        subject = wait_for(lambda: sink.received and sink.received[0].json["title"], 60, "the notice")
        disk.free()
        wait_for(lambda: len(sink.received) > 1, 60, "all clear")
    assert "BLIND: peer a cannot write to its disk (no space left on device)" in subject


def test_files_beside_the_configuration_are_not_imported(single: tuple[Single, HttpSink]) -> None:
    """A script of one's own called ssl.py: probing goes on."""
    peer, sink = single
    (peer.folder / "ssl.py").write_text("raise SystemExit(7)")
    with peer.run(peer.folder):
        wait_for(lambda: peer.get("/api/v1/services/web")["verdict"] == "up", 20, "web up")
        peer.target.close()
        wait_for(lambda: "web" in {from_hook(one).service for one in sink.received}, 20, "web is notified")


def test_a_peer_whose_worker_never_runs_says_so(single: tuple[Single, HttpSink]) -> None:
    """There is no other peer that could."""
    peer, sink = single
    with peer.run(peer.folder, (sys.executable, "-c", NO_WORKER)):
        body = wait_for(lambda: sink.received and sink.received[0].json, 40, "it is notified")
    assert (body["kind"], body["incident"]["service"]) == ("firing", "cluster")
    assert "its probe worker ended with exit code 7" in json.dumps(body)
