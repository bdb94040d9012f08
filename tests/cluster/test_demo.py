"""Commands in a second terminal, against a demo that runs as another process."""

from __future__ import annotations

import functools
import json
import os
import re
import signal
import socket
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from support.children import started
from support.cli.commands import FOREIGN, Done, watchtower
from support.cluster.processes import wait_for

from watchtower.cli.client import LOCAL_PEER, Peers
from watchtower.cli.demo_socket import Access
from watchtower.cli.status import status

pytestmark = pytest.mark.timeout(400)


@pytest.fixture
def run(tmp_path: Path) -> Iterator[Callable[..., Done]]:
    """Runs commands beside a demo that is still starting, in a folder too long for a socket's address."""
    folder = tmp_path / ("long" * 30)
    folder.mkdir()
    command = [sys.executable, "-m", "watchtower", "demo"]
    with started(command, env=os.environ | {"TMPDIR": str(folder)}) as process:
        wait_for(lambda: list(folder.glob("*/control")), 60, "the demo's socket")
        yield functools.partial(watchtower, cwd=tmp_path, timeout_s=120, TMPDIR=str(folder))
    assert process.returncode == 0
    assert list(folder.glob("watchtower-demo-*")) == []


@pytest.fixture
def demo(run: Callable[..., Done]) -> Callable[..., Done]:
    """Runs the subcommands of `watchtower demo`."""
    return functools.partial(run, "demo")


def text_at(url: str) -> str:
    """A page without its tags."""
    return " ".join(re.sub(r"<[^>]*>", " ", Peers([url]).get_bytes("").decode()).split())


def test_an_outage_is_posted_for_customers_while_a_peer_dies(
    run: Callable[..., Done], tmp_path: Path
) -> None:
    """The commands of the README, without an address or a token."""
    assert "redis" in run("audit").stdout
    said = re.match(r"Using the running demo at (\S+)", run("uptime").stderr)
    assert said
    url, post = said[1], "Checkout is slow, we are on it"
    wait_for(lambda: "All systems operational" in text_at(url), 30, "a green overview")
    wait_for(lambda: "99.98 %" in text_at(url), 30, "the sample history")
    assert "sample" in text_at(url).lower()

    assert "redis is down, shop is degraded, login is down" in run("demo", "break", "redis").stdout
    wait_for(lambda: "down redis up diskSpace" in text_at(f"{url}/services/shop"), 30, "the components")
    customers = f"{url}/status/customers"
    wait_for(lambda: "Checkout: degraded since" in text_at(customers), 30, "the status page")
    assert not re.search(r"redis|peer|127\.0", text_at(customers), re.IGNORECASE)
    assert run("statuspage", "post", "customers", post).returncode == 0

    killed = re.match(r"peer (\w) was killed", run("demo", "kill", "alerter").stdout)
    assert killed
    assert Peers([url]).get("/api/v1/status")["peer"] != killed[1]
    assert "99.98 %" in text_at(url)
    assert run("statuspage", "export", "customers", "./site").returncode == 0
    assert post in (tmp_path / "site" / "index.html").read_text()

    assert run("demo", "kill", killed[1]).stdout == f"peer {killed[1]} is already stopped\n"
    assert run("demo", "kill", "redis").returncode == 2
    assert "peers a, b, c are active" in run("demo", "start").stdout
    assert run("demo", "start").stdout == "all peers are running\n"


def test_the_pair_fails_over_and_back(demo: Callable[..., Done]) -> None:
    """The second terminal shows the failover and its notification. Pointless requests change nothing."""
    broken = demo("break", "primary")
    assert broken.returncode == 0, broken
    assert re.search(r"^failed over to secondary after \d+ s$", broken.stdout, re.MULTILINE), broken
    assert "[DEGRADED] api" in broken.stdout
    assert demo("break", "primary").stdout == "primary is already broken\n"
    unknown = demo("break", "primry")
    assert unknown.returncode == 2
    assert "it has primary, secondary, shop" in unknown.stderr

    repaired = demo("repair")
    assert re.search(r"^failed back to primary after \d+ s$", repaired.stdout, re.MULTILINE), repaired
    assert "[RECOVERED] api" in repaired.stdout
    assert json.loads(demo("repair", "--json").stdout)["text"] == "nothing is broken"


def test_a_part_that_is_broken_again_and_again_is_not_flapping(run: Callable[..., Done]) -> None:
    """With the default settings the third outage would be, and its recovery would wait."""
    said = re.match(r"Using the running demo at (\S+)", run("uptime").stderr)
    assert said
    for _ in range(3):
        assert "[DOWN] database" in run("demo", "break", "database").stdout
        incidents = Peers([said[1]]).get("/api/v1/incidents?state=open")["incidents"]
        assert [one["flapping"] for one in incidents if one["service"] == "database"] == [False]
        assert "[RECOVERED] database" in run("demo", "repair").stdout


@pytest.mark.full
def test_every_part_can_be_broken(demo: Callable[..., Done]) -> None:
    """Each is noticed, and one `repair` ends it all."""
    for part in ("shop", "database", "www", "nightly-backup"):
        assert f"[DOWN] {part}" in demo("break", part).stdout
    assert "the peers agree: api is degraded" in demo("break", "secondary").stdout
    assert "the peers agree: api is down" in demo("break", "primary").stdout
    repaired = demo("repair")
    assert repaired.returncode == 0, repaired
    assert repaired.stdout.count("is repaired") == 6


@pytest.mark.full
@pytest.mark.skipif(sys.platform != "linux", reason="addresses a thread by its id")
def test_the_demo_stops_whichever_thread_gets_the_signal(tmp_path: Path) -> None:
    """The kernel may choose any thread, and that does not wake the one that waits for commands."""
    command = [sys.executable, "-m", "watchtower", "demo"]
    with started(command, env=os.environ | {"TMPDIR": str(tmp_path)}, stop_signal=signal.SIGKILL) as process:
        wait_for(lambda: list(tmp_path.glob("*/control")), 60, "the demo's socket")
        assert watchtower("demo", "repair", timeout_s=120, TMPDIR=str(tmp_path)).returncode == 0
        # The oldest thread after the main one serves the pages until the end.
        thread = list(Path(f"/proc/{process.pid}/task").iterdir())[1]
        os.kill(int(thread.name), signal.SIGTERM)
        assert process.wait(60) == 0


def test_a_killed_demo_is_no_demo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The socket that it left behind is passed over, and the message says what to do."""
    monkeypatch.chdir(tmp_path)
    Path("watchtower-demo-old").mkdir()
    with socket.socket(socket.AF_UNIX) as left:
        left.bind("watchtower-demo-old/control")
    done = watchtower("demo", "break", "primary", TMPDIR=str(tmp_path))
    assert done.returncode == 1
    assert done.stderr.startswith("no demo is running: start `watchtower demo`")


@pytest.mark.parametrize(
    ("arguments", "url"),
    [
        (["--watch"], "http://demo.test"),
        ([], LOCAL_PEER),
        (["--watch", "--token", "mine"], LOCAL_PEER),
        (["--watch", "--url", "mine.test"], "http://mine.test"),
    ],
)
def test_a_demo_does_not_answer_for_real_peers(
    arguments: list[str], url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Not to a Nagios check, and not when a token or an address is given. No request is sent."""
    asked: list[str] = []

    def record(peers: Peers, *_: object, **__: object) -> None:
        asked.extend(peers.urls)
        sys.exit()

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("watchtower.cli.client.find_demo", lambda: Access("http://demo.test", "token"))
    for name in ("_read", "_readings"):
        monkeypatch.setattr(f"watchtower.cli.status.{name}", record)
    CliRunner().invoke(status, arguments, env=dict.fromkeys(FOREIGN))
    assert asked == [url]
