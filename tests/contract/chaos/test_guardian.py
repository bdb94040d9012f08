"""Faults on a host, with real shells, a real sshd and real processes."""

from __future__ import annotations

import asyncio
import os
import secrets
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.cluster.processes import wait_for
from support.ports import free_port
from support.servers.sshd import ssh_login

from watchtower.chaos import guardian
from watchtower.chaos.faults import FaultError, direct_fault
from watchtower.core.schema.chaos import Command, Experiment, Place, StopProcess


def sh(script: str) -> Command:
    """A command in a shell."""
    return Command(argv=("sh", "-c", script))


class _Bench:
    """Drives one fault step by step. By default its action and restore write their names to `log`."""

    def __init__(self, run: Callable, on: Place, log: Path) -> None:
        self.run, self.on, self.log = run, on, log
        log.touch()

    def arm(self, deadline_s: float = 100, **fields) -> None:
        steps = {"action": sh(f"echo action >>{self.log}"), "restore": sh(f"echo restore >>{self.log}")}
        self.fault = direct_fault(Experiment(name="x", on=self.on, **steps | fields), secrets.token_hex(4))
        self.run(self.fault.arm(deadline_s))

    def inject(self, **fields) -> None:
        self.arm(**fields)
        self.run(self.fault.inject())

    def restore(self) -> bool:
        self.run(self.fault.restore())
        return self.run(self.fault.is_gone())

    def close(self) -> list[str]:
        self.run(self.fault.close())
        self.fault._process.wait(30)
        return self.log.read_text().split()

    def wait_for_restore(self) -> None:
        wait_for(lambda: "restore" in self.log.read_text() and self.fault.lost(), 30, "the restore")


@pytest.fixture(scope="module")
def login(tmp_path_factory) -> Iterator[tuple[int, str]]:
    """An sshd for all tests."""
    with ssh_login(tmp_path_factory.mktemp("sshd")) as found:
        yield found


@pytest.fixture(params=["sh", "bash", "ssh"])
def bench(request, tmp_path: Path, monkeypatch) -> Iterator[_Bench]:
    """A bench with Debian's sh, with Red Hat's sh, or through ssh."""
    on = Place()
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    if request.param == "bash":
        (tmp_path / "sh").symlink_to("/bin/bash")
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    if request.param == "ssh":
        port, path = request.getfixturevalue("login")
        monkeypatch.setenv("PATH", path)
        on = Place(kind="ssh", host="127.0.0.1", port=port)
    with asyncio.Runner() as runner:
        made = _Bench(runner.run, on, tmp_path / "log")
        yield made
        made.close()


def test_each_step_runs_once(bench: _Bench) -> None:
    bench.inject()
    assert not bench.fault.lost()
    assert not bench.run(bench.fault.is_gone())
    assert bench.restore()
    assert bench.restore()
    assert bench.close() == ["action", "restore"]


def test_arguments_arrive_as_written(bench: _Bench, tmp_path: Path) -> None:
    """No shell reads them."""
    path = tmp_path / "a b'\"$HOME `id` \\n\\c\n%s;* é"
    bench.inject(action=Command(argv=("touch", str(path))))
    assert path.exists()


def test_a_mistyped_restore_breaks_nothing(bench: _Bench) -> None:
    with pytest.raises(FaultError, match="sytemctl: command not found"):
        bench.arm(restore=Command(argv=("sytemctl", "start"), outline="sytemctl start"))
    assert bench.restore()
    assert bench.close() == []


def test_a_failed_action_is_restored_and_shows_no_secret(bench: _Bench) -> None:
    """The secret is neither in the output nor in the arguments of the guardian or of ssh."""
    with pytest.raises(FaultError, match=r"^exit code 3: WRONG \*\*\*$"):
        bench.inject(action=sh("echo $(echo wrong | tr a-z A-Z) hunter2 >&2; exit 3"))
    assert "hunter2" not in Path(f"/proc/{bench.fault._process.pid}/cmdline").read_text()
    assert bench.close() == ["restore"]


def test_the_deadline_restores_while_the_runner_hangs(bench: _Bench) -> None:
    """The runner that comes back does not restore a second time."""
    bench.inject(deadline_s=4)  # the action must begin before it, also on a busy machine
    bench.wait_for_restore()
    assert bench.restore()
    assert bench.close() == ["action", "restore"]


def test_the_deadline_ends_an_action_that_hangs(bench: _Bench) -> None:
    with pytest.raises(FaultError):
        bench.inject(deadline_s=2, action=sh("sleep 100"))
    bench.wait_for_restore()


def test_the_end_of_ssh_or_a_signal_restores_at_once(bench: _Bench) -> None:
    bench.inject()
    os.kill(bench.fault._process.pid, signal.SIGKILL if bench.on.kind == "ssh" else signal.SIGTERM)
    bench.wait_for_restore()
    assert bench.restore()
    assert bench.close() == ["action", "restore"]


@pytest.mark.parametrize("bench", ["sh"], indirect=True)
def test_a_restore_is_repeated_until_the_check_passes(bench: _Bench) -> None:
    """The runner retries first, and then the guardian retries alone."""
    bench.inject(check=sh(f"[ $(grep -c restore {bench.log}) = 3 ]"))
    assert not bench.restore()
    assert bench.close() == ["action", "restore", "restore", "restore"]


@pytest.mark.parametrize("bench", ["sh"], indirect=True)
def test_a_step_has_a_time_limit(bench: _Bench, monkeypatch) -> None:
    monkeypatch.setattr(guardian, "STEP_S", 1)
    with pytest.raises(FaultError, match="killed after 1 s"):
        # The default restore names a folder such as pytest-1, and the parts of arguments are masked.
        bench.inject(action=sh("sleep 100"), restore=sh("true"))


def test_a_daemon_of_the_restore_outlives_the_guardian(bench: _Bench) -> None:
    """It can still print, and does not keep ssh open."""
    go = bench.log.with_name("go")
    bench.inject(restore=sh(f"(until [ -e {go} ]; do sleep 0.1; done; echo && echo restore >{bench.log}) &"))
    try:
        bench.close()
    finally:
        go.touch()
    bench.wait_for_restore()


@pytest.mark.parametrize(
    ("bench", "by"), [("sh", "name"), ("bash", "pid"), ("ssh", "file")], indirect=["bench"]
)
def test_a_process_is_stopped_and_continued(bench: _Bench, by: str, tmp_path: Path) -> None:
    """One that does not exist is refused."""
    program, file = tmp_path / f"app-{secrets.token_hex(8)}", tmp_path / "pid"
    program.symlink_to("/bin/cat")
    with subprocess.Popen([program], stdin=subprocess.PIPE) as process:
        try:
            file.write_text(f"{process.pid}\r\n")
            action = StopProcess(process=str({"name": program.name, "pid": process.pid, "file": file}[by]))
            status = Path(f"/proc/{process.pid}/status")
            bench.inject(action=action, restore=None)
            wait_for(lambda: "(stopped)" in status.read_text(), 30, "the stop")
            assert bench.restore()
            assert "(stopped)" not in status.read_text()
        finally:
            process.kill()
    bench.close()
    with pytest.raises(FaultError, match="no process"):
        bench.arm(action=action)


@pytest.mark.parametrize("bench", ["ssh"], indirect=True)
@pytest.mark.parametrize("ends_first", [False, True])
def test_ssh_says_why_it_cannot_connect(bench: _Bench, monkeypatch, *, ends_first: bool) -> None:
    """Nothing is left to restore. On a busy host, ssh ends before anything is written to it."""
    connect = asyncio.open_connection

    def connect_late(**options):
        bench.fault._process.wait(30)
        return connect(**options)

    if ends_first:
        monkeypatch.setattr(asyncio, "open_connection", connect_late)
    bench.on = Place(kind="ssh", host="127.0.0.1", port=free_port())
    with pytest.raises(FaultError, match="Connection refused"):
        bench.arm()
    assert bench.restore()


IN_A_NAMESPACE = """
import asyncio, socket, subprocess
from watchtower.chaos.faults import direct_fault
from watchtower.core.schema.chaos import BlockPort, Experiment

def connects(server, timeout_s=10):
    with socket.socket() as client:
        client.settimeout(timeout_s)
        return client.connect_ex(server.getsockname()) == 0

async def main():
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    blocked, other = (socket.create_server(("127.0.0.1", 0)) for _ in range(2))
    fault = direct_fault(Experiment(name="x", action=BlockPort(port=blocked.getsockname()[1])), "1")
    await fault.arm(60)
    assert connects(blocked)
    await fault.inject()
    assert connects(other) and not connects(blocked, 0.3)
    await fault.restore()
    assert await fault.is_gone() and connects(blocked)
    assert not subprocess.check_output(["/usr/sbin/nft", "list", "ruleset"])

asyncio.run(main())
"""


def test_a_port_is_blocked_and_no_rule_is_left(tmp_path: Path) -> None:
    """The test uses real nftables in a separate network namespace."""
    table = "table inet trial { chain out { type filter hook output priority 0; tcp dport 1 drop; }; }"
    if subprocess.run(["unshare", "-rn", "/usr/sbin/nft", table], check=False).returncode:
        pytest.skip("the kernel allows no nftables in a network namespace")
    environ = os.environ | {"TMPDIR": str(tmp_path)}
    subprocess.run(
        ["unshare", "-rn", sys.executable, "-c", IN_A_NAMESPACE], env=environ, check=True, timeout=60
    )
