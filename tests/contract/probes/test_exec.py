"""Exec probes with real programs that exit, hang, flood, fork and leave children behind."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest
from msgspec.structs import replace
from support.core.builders import service
from support.probes.probing import condition, probe_once

from watchtower.clock import SystemClock
from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.secret import Secret
from watchtower.probes import subprocesses
from watchtower.probes.kinds.exec import ExecTarget
from watchtower.probes.prober import Prober
from watchtower.probes.subprocesses import MARK, OUTPUT_BYTES_MAX, end_orphans

ROOT: Final = Path(__file__).parents[3]
GUARD_S: Final = 40.0
"""A deadline that only keeps a failing test from hanging."""
Write = Callable[..., ExecTarget]


@pytest.fixture
def script(tmp_path: Path) -> Write:
    """Writes a program and gives the target that runs it."""

    def write(text: str, *arguments: str, shebang: str = "/bin/sh", **env: str) -> ExecTarget:
        path = tmp_path / f"plugin-{len(list(tmp_path.iterdir()))}"
        path.write_text(f"#!{shebang}\n{text}\n")
        path.chmod(0o755)
        return ExecTarget(
            program=str(path),
            arguments=tuple(map(Secret, arguments)),
            env=tuple((name, Secret(value)) for name, value in env.items()),
        )

    return write


def run(target: ExecTarget, **fields: Any) -> Result:
    """One probe, of which nothing is left afterwards."""
    result = asyncio.run(probe_once(target, **{"timeout_s": GUARD_S, **fields}))
    assert [child for child in _children() if child[1] == "Z"] == [], "a zombie is left"
    return result


def _children() -> list[tuple[int, str]]:
    """The children of this process, each with its state."""
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            state, parent = stat.read_text().rpartition(")")[2].split()[:2]
        except OSError:
            continue
        if int(parent) == os.getpid():
            found.append((int(stat.parent.name), state))
    return found


def _is_alive(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def _until(holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + GUARD_S
    while not holds():
        assert time.monotonic() < deadline, "it did not come to that"
        time.sleep(0.02)


@pytest.mark.parametrize(
    ("code", "opinion", "kind", "text"),
    [
        (0, Opinion.UP, ResultKind.OK, "DISK OK"),
        (1, Opinion.DEGRADED, ResultKind.STATUS, "DISK OK"),
        (2, Opinion.DOWN, ResultKind.STATUS, "DISK OK"),
        (3, Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, "DISK OK"),
        (4, Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, "exit code 4, expected 0 to 3: DISK OK"),
        (126, Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, "exit code 126, expected 0 to 3 (the shell's code"),
        (127, Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, "exit code 127, expected 0 to 3 (the shell's code"),
        (255, Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, "exit code 255, expected 0 to 3: DISK OK"),
    ],
)
def test_each_exit_code(script: Write, code: int, opinion: Opinion, kind: ResultKind, text: str) -> None:
    """Plugins exit with 0 to 3; any other code is inconclusive."""
    result = run(script(f"echo 'DISK OK | /=2643MB;5948;5958;0;5968'\nexit {code}"))
    assert (result.opinion, result.kind) == (opinion, kind)
    assert result.text.startswith(text)
    if code < 4:
        assert result.text == text
    assert result.facts == {"exit": code, "perf./": 2643.0}
    assert set(result.phases_ms) == {"run"}


def test_without_output_the_text_is_stderr_or_the_exit_code(script: Write) -> None:
    assert run(script("echo 'no such database' >&2\nexit 2")).text == "no such database"
    assert run(script("exit 2")).text == "exit code 2, no output"
    assert run(script("exit 0")).text == "exit code 0, no output"


def test_a_condition_on_exit_replaces_the_convention(script: Write) -> None:
    """`exit in 0 7` says what is good; 1 is then down like everything else."""
    target = script("exit $1", "7")
    fine = condition("exit in 0 7", "exit", "in", (0.0, 7.0))
    assert run(target, expect=(fine,)).opinion is Opinion.UP
    other = run(script("exit 1"), expect=(fine,))
    assert (other.opinion, other.text) == (Opinion.DOWN, "exit is 1 (expected one of 0 7)")
    explained = run(script("echo No route. >&2; exit 1"), expect=(fine,))
    assert explained.text == "No route: exit is 1 (expected one of 0 7)"


def test_json_is_the_whole_output(script: Write) -> None:
    """A `|` does not end it, and output that was cut proves nothing."""
    few = (condition("json.jobs < 5", "json.jobs", "<", 5.0),)
    assert run(script("""echo '{"name": "a|b",'; echo '"jobs": 4}'"""), expect=few).opinion is Opinion.UP
    assert run(script("""echo '{"jobs": 5}'"""), expect=few).opinion is Opinion.DOWN
    assert run(script("echo OK"), expect=few).opinion is Opinion.DOWN
    assert run(script("seq 9999"), expect=few).opinion is Opinion.UNKNOWN


def test_the_worse_of_exit_code_and_conditions_counts(script: Write) -> None:
    few = condition("perf.load1 < 5", "perf.load1", "<", 5.0)
    say = "echo 'LOAD | load1=%s'\nexit %d"
    for load, code, opinion in (
        ("1", 0, Opinion.UP),
        ("1", 1, Opinion.DEGRADED),
        ("1", 2, Opinion.DOWN),
        ("1", 3, Opinion.UNKNOWN),
        ("9", 0, Opinion.DOWN),
        ("9", 1, Opinion.DOWN),
        ("U", 0, Opinion.UNKNOWN),
        ("9", 3, Opinion.UNKNOWN),
    ):
        result = run(script(say % (load, code)), expect=(few,))
        assert result.opinion is opinion, (load, code, result.text)
    assert run(script(say % ("9", 0)), expect=(few,)).text == "perf.load1 is 9 (limit 5)"
    assert run(script(say % ("9", 0)), warn=(few,)).opinion is Opinion.DEGRADED


def test_killed_by_a_signal_is_unknown(script: Write) -> None:
    """A plugin that crashes is our trouble, not the service's."""
    killed = run(script("echo so far\nkill -KILL $$"))
    assert (killed.opinion, killed.text) == (Opinion.UNKNOWN, "killed by SIGKILL: so far")
    assert run(script("kill -SEGV $$")).text == "killed by SIGSEGV"


def test_mistakes_of_the_setup_are_unknown_and_distinguished(tmp_path: Path) -> None:
    plain = tmp_path / "plain"
    plain.write_text("echo\n")
    no_interpreter = tmp_path / "no-interpreter"
    no_interpreter.write_text("#!/nowhere/at/all\n")
    garbage = tmp_path / "garbage"
    garbage.write_bytes(b"\x00\x01\x02")
    for path in (no_interpreter, garbage):
        path.chmod(0o755)
    for program, says in (
        (tmp_path / "missing", "there is no such program"),
        (plain / "below", "a part of its path is not a folder"),
        (plain, "not executable for this peer's user"),
        (no_interpreter, "no such interpreter"),
        (garbage, "neither a binary for this machine nor a script"),
        (tmp_path, "not executable for this peer's user"),
    ):
        result = run(ExecTarget(program=str(program)))
        assert (result.opinion, result.kind) == (Opinion.UNKNOWN, ResultKind.INCONCLUSIVE), program
        assert says in result.text, result.text
        assert str(program)[:20] in result.text


async def _cancel_when(ready: Path, prober: Prober, target: ExecTarget) -> None:
    """End a probe as its deadline does, but only once the program has written `ready`."""
    probing = asyncio.create_task(prober.probe(service("web", target), SystemClock().now().boot + GUARD_S))
    await asyncio.to_thread(_until, lambda: ready.exists() and bool(ready.read_text()))
    probing.cancel()
    await asyncio.wait([probing])


def test_a_program_that_hangs_is_down() -> None:
    """The probe ends at its deadline, and the program with it."""
    result = run(ExecTarget(program="/bin/sleep", arguments=(Secret("300"),)), timeout_s=1.0)
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.TIMEOUT)
    assert result.text == "timeout after 1.0 s while running the program"
    _until(lambda: all(state == "Z" for _, state in _children()))


def test_a_program_that_ignores_sigterm_is_killed_in_the_background(script: Write, tmp_path: Path) -> None:
    pids = tmp_path / "pids"
    stubborn = script(f"trap '' TERM\nsleep 300 & echo $! $$ > {pids}\nwait; sleep 300")

    async def run() -> None:
        prober = Prober(SystemClock(), "a", lambda _peer: True)
        await _cancel_when(pids, prober, stubborn)
        await asyncio.to_thread(
            _until, lambda: not any(_is_alive(int(pid)) for pid in pids.read_text().split())
        )
        await prober.close()

    asyncio.run(run())


def test_sigterm_precedes_sigkill(script: Write, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A program tidies up on SIGTERM, and the probe does not wait for that."""
    monkeypatch.setattr(subprocesses, "TERM_GRACE_S", GUARD_S)
    ready, over, tidy = tmp_path / "ready", tmp_path / "over", tmp_path / "tidy"
    hanging = script(
        f"trap 'until [ -e {over} ]; do sleep 0.01; done; echo done > {tidy}; exit 0' TERM\n"
        f"echo yes > {ready}\nwhile :; do sleep 0.05; done"
    )

    async def run() -> None:
        prober = Prober(SystemClock(), "a", lambda _peer: True)
        await _cancel_when(ready, prober, hanging)
        over.touch()
        await asyncio.to_thread(_until, tidy.exists)
        await prober.close()

    asyncio.run(run())


def test_a_grandchild_that_holds_the_pipe_does_not_hold_the_probe(script: Write, tmp_path: Path) -> None:
    """The probe ends when the program exits, even if its pipes stay open; the rest of its group is killed."""
    pid = tmp_path / "pid"
    result = run(script(f"sleep 300 & echo $! > {pid}\necho fine\nexit 0"))
    assert (result.opinion, result.text) == (Opinion.UP, "fine")
    _until(lambda: not _is_alive(int(pid.read_text())))


def test_a_daemon_that_left_the_session_does_not_hold_the_probe(script: Write, tmp_path: Path) -> None:
    """A daemonized child, such as an ssh master connection, survives and is no longer read."""
    pid = tmp_path / "pid"
    result = run(
        script(
            f"setsid sh -c 'echo $$ > {pid}; exec sleep 300' &\n"
            f"while [ ! -s {pid} ]; do sleep 0.01; done\necho fine"
        )
    )
    daemon = int(pid.read_text())
    assert (result.opinion, result.text) == (Opinion.UP, "fine")
    assert _is_alive(daemon)
    os.kill(daemon, 9)


def test_a_program_that_closes_its_output_is_still_awaited(script: Write) -> None:
    late = run(script("echo early\nexec >&- 2>&-\nsleep 0.5\nexit 2"))
    assert (late.opinion, late.text) == (Opinion.DOWN, "early")
    assert late.duration_ms > 400
    hangs = run(script("exec >&- 2>&-\nsleep 300"), timeout_s=0.5)
    assert hangs.kind is ResultKind.TIMEOUT


def test_a_flood_is_drained_and_counted(script: Write) -> None:
    """100 MB on both outputs: the first 8 KiB are kept, and the loop has a turn after each read."""
    flood = "echo fine\nhead -c 100000000 /dev/zero | tr '\\0' x\nhead -c 1000000 /dev/zero >&2"

    async def watched() -> tuple[Result, int]:
        probing, turns = asyncio.create_task(probe_once(script(flood), timeout_s=GUARD_S)), 0
        while not probing.done():
            turns += 1
            await asyncio.sleep(0)  # noqa: TID251 - one turn of the loop
        return probing.result(), turns

    result, turns = asyncio.run(watched())
    assert (result.opinion, result.text) == (Opinion.UP, "fine")
    assert result.facts["cut_bytes"] == 101_000_005 - 2 * OUTPUT_BYTES_MAX
    assert turns >= 100_000_000 // 65_536


def test_an_endless_flood_is_killed(script: Write) -> None:
    """Reading for ever would take a whole core."""
    result = run(script("yes"), timeout_s=50.0)
    assert result.opinion is Opinion.UNKNOWN
    assert result.text.startswith("killed after 268 MB of output: y")


def test_binary_output_is_made_printable(script: Write) -> None:
    """Control characters, broken UTF-8 and terminal tricks do not reach anybody."""
    result = run(script(r"printf 'a\033[31mb\000c\377d\xe2\x80\xaee | x=1\n'; exit 1"))
    assert result.text.isprintable()
    assert result.text.startswith("a[31mbc")
    assert result.facts["perf.x"] == 1
    noise = run(script("head -c 20000 /dev/urandom; exit 0"))
    assert noise.opinion is Opinion.UP
    assert noise.text.isprintable()


def test_nothing_of_the_peer_is_inherited(script: Write, monkeypatch: pytest.MonkeyPatch) -> None:
    """Secrets of the environment, open files and ignored signals stay here; what `env` says is there."""
    monkeypatch.setenv("WATCHTOWER_SECRET", "hunter2")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "hunter2")
    monkeypatch.setenv("LANG", "C.UTF-8")
    show = script(
        "import json, os, signal, sys\n"
        "fds = [os.path.realpath(f'/proc/self/fd/{fd}') for fd in os.listdir('/proc/self/fd')]\n"
        "here = os.getpid() == os.getpgid(0) == os.getsid(0)\n"
        "print('said', sys.stdin.read() == '', signal.getsignal(signal.SIGPIPE) == signal.SIG_IGN, here)\n"
        "open(sys.argv[1], 'w').write(json.dumps([sorted(os.environ), fds]))",
        str(tmp := Path(script("").program).with_name("seen")),
        shebang=f"{sys.executable} -I",
        GREETING="hello world",
    )
    with socket.socket() as ours:
        inode = os.path.realpath(f"/proc/self/fd/{ours.fileno()}")
        result = run(show)
    # Python itself ignores SIGPIPE in the child; that it had to do so itself cannot be seen from there.
    assert result.text == "said True True True"
    names, links = json.loads(tmp.read_text())
    assert set(names) - {"LC_CTYPE"} <= {"PATH", "LANG", "LC_NUMERIC", "TZ", "HOME", "GREETING", MARK}
    assert {"PATH", "LANG", "GREETING"} <= set(names)
    assert "/dev/null" in links
    assert inode not in links


def test_ignored_signals_are_not_passed_on(script: Write) -> None:
    """Python ignores SIGPIPE, a worker SIGTERM and SIGHUP too. We go on ignoring them."""
    before = {number: signal.signal(number, signal.SIG_IGN) for number in (signal.SIGTERM, signal.SIGHUP)}
    try:
        texts = [run(script(f"kill -{name} $$")).text for name in ("PIPE", "TERM", "HUP")]
    finally:
        after = [signal.signal(number, handler) for number, handler in before.items()]
    assert texts == ["killed by SIGPIPE", "killed by SIGTERM", "killed by SIGHUP"]
    assert after == [signal.SIG_IGN, signal.SIG_IGN]


def test_secrets_of_env_are_not_repeated(script: Write) -> None:
    """A plugin that prints its password does not get it into the text, the facts or a condition's value."""
    target = script(
        'echo "login $PASSWORD failed | $PASSWORD=1"; echo $PASSWORD >&2; exit 2', PASSWORD="hunter2"
    )
    result = run(target, warn=(condition("body contains x", "body", "contains", "x"),))
    assert "hunter2" not in repr(result)
    assert result.text == "login *** failed"
    assert "hunter2" not in repr(target)


def test_secrets_among_the_arguments_are_not_repeated_either(script: Write) -> None:
    """What `${}` put into an argument is hidden like a variable."""
    target = replace(script('echo "no such user $1"; exit 2', "hunter2"), hidden=(Secret("hunter2"),))
    assert run(target).text == "no such user ***"


def test_arguments_do_not_pass_through_a_shell(script: Write) -> None:
    """Blanks, quotes and dollars arrive as they are."""
    assert run(script('echo "$#:$1:$2"', "a b; $HOME `id`", "'")).text == "2:a b; $HOME `id`:'"


def test_a_resource_limit_does_not_make_the_service_down(script: Write) -> None:
    limits = run(
        script(
            "import resource as r, time\n"
            "while r.getrlimit(r.RLIMIT_NOFILE) != (1024, 1024): time.sleep(0.01)\n"
            "print([r.getrlimit(x)[0] for x in (r.RLIMIT_CORE, r.RLIMIT_CPU, r.RLIMIT_NOFILE)])\n"
            "print(r.getrlimit(r.RLIMIT_DATA)[0], r.getrlimit(r.RLIMIT_NPROC)[0] > 256)",
            shebang=sys.executable,
        )
    )
    assert limits.text == "[0, 41, 1024]"
    assert limits.facts["more"] == "1073741824 True"
    eater = script(
        "import resource as r, time\n"
        "while r.getrlimit(r.RLIMIT_DATA)[0] != 1 << 30: time.sleep(0.01)\n"
        "x = 'x' * (3 << 30)",
        shebang=sys.executable,
    )
    eats = run(eater)
    assert (eats.opinion, eats.facts["exit"]) == (Opinion.DEGRADED, 1)
    assert eats.text == "MemoryError"


def test_too_much_cpu_is_reported(script: Write) -> None:
    """The CPU limit is meant for orphans; a threaded program that hits it early gets a clear message."""
    result = run(script("kill -XCPU $$"))
    assert (result.opinion, result.text) == (Opinion.UNKNOWN, "killed: more than 40 s of CPU")


BOMB: Final = """#!/bin/sh
f() { [ "$1" -gt 11 ] && exec sleep 60; f $(($1 + 1)) & f $(($1 + 1)) & wait; }
while [ "$(ulimit -f)" = unlimited ]; do sleep 0.01; done
f 0
"""
"""It would come to 8,191 processes: a bomb, but one that a failing test survives."""
STRANGER: Final = 64_321
PROBE_SCRIPT: Final = f"""
import asyncio, os, sys
sys.path[:0] = sys.argv[2:]
from support.probes.probing import probe_once
from watchtower.probes.kinds.exec import ExecTarget
os.setgroups([])
os.setresgid({STRANGER}, {STRANGER}, {STRANGER})
os.setresuid({STRANGER}, {STRANGER}, {STRANGER})
print(asyncio.run(probe_once(ExecTarget(program=sys.argv[1]), timeout_s=2.0)).text)
"""


@pytest.mark.skipif(os.getuid() != 0, reason="the kernel lets only root become another user")
def test_a_fork_bomb_is_bounded_and_gone_at_once() -> None:
    """The number of processes is limited by what the machine runs anyway; one signal ends them all."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        bomb = Path(folder, "bomb")
        bomb.write_text(BOMB)
        bomb.chmod(0o755)
        command = [sys.executable, "-c", PROBE_SCRIPT, str(bomb), str(ROOT), str(ROOT / "tests")]
        tasks = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[2])
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as probing:
            most = 0
            while probing.poll() is None:
                most = max(most, _of_stranger())
                time.sleep(0.005)
            assert probing.stdout is not None
            said = probing.stdout.read()
    assert 0 < most < tasks + 256 + 200
    assert most > 1 or "annot fork" in said, "it has not forked"
    assert "timeout after 2.0 s" in said or "annot fork" in said, said
    _until(lambda: _of_stranger() == 0)


def _of_stranger() -> int:
    """How many processes that user has."""
    return sum(1 for path in Path("/proc").glob("[0-9]*") if _owner(path) == STRANGER)


def _owner(path: Path) -> int:
    try:
        return path.stat().st_uid
    except OSError:
        return -1


def test_a_timeout_after_waiting_for_a_slot_is_not_down(script: Write) -> None:

    async def run() -> list[Result]:
        clock = SystemClock()
        prober = Prober(clock, "a", lambda _peer: True)
        try:
            slow = [script("sleep 30")] * prober._tools.children.at_once
            probes = [prober.probe(service("web", one), clock.now().boot + 1.5) for one in slow]
            late = [prober.probe(service("web", script("sleep 30")), clock.now().boot + 2.0)]
            quick = [prober.probe(service("web", script("echo made it")), clock.now().boot + GUARD_S)]
            found = await asyncio.gather(*probes, *late, *quick)
            # Programs that wait for one another say nothing of how this peer sees anything else.
            assert prober.resources.trouble(clock.now().boot).reason == ""
            return found
        finally:
            await prober.close()

    *slow, late, quick = asyncio.run(run())
    assert {result.opinion for result in slow} == {Opinion.DOWN}
    assert (late.opinion, late.kind) == (Opinion.UNKNOWN, ResultKind.INCONCLUSIVE)
    assert "programs were already running on this peer" in late.text
    assert (quick.opinion, quick.text) == (Opinion.UP, "made it")


KILLED_PROBE: Final = """
import asyncio, sys
sys.path[:0] = sys.argv[2:]
from support.probes.probing import probe_once
from watchtower.probes.kinds.exec import ExecTarget
asyncio.run(probe_once(ExecTarget(program=sys.argv[1]), timeout_s=60.0))
"""


def test_orphans_of_a_killed_worker_are_killed(script: Write, tmp_path: Path) -> None:
    """The supervisor kills the programs of a killed worker, and no others."""
    theirs = tmp_path / "theirs"
    program = script(f"sleep 300 & echo $! $$ > {theirs}.new; mv {theirs}.new {theirs}; wait").program
    command = [sys.executable, "-c", KILLED_PROBE, program, str(ROOT), str(ROOT / "tests")]
    env = {"PATH": os.environ["PATH"], MARK: str(os.getpid())}
    with (
        subprocess.Popen(command) as worker,
        subprocess.Popen(["sleep", "300"], env=env) as neighbour,
    ):
        _until(theirs.exists)
        worker.kill()
        worker.wait()
        left = [int(pid) for pid in theirs.read_text().split()]
        assert all(map(_is_alive, left))
        end_orphans(worker.pid)
        _until(lambda: not any(map(_is_alive, left)))
        assert neighbour.poll() is None
        neighbour.kill()


def test_closing_kills_running_programs(script: Write, tmp_path: Path) -> None:
    pid = tmp_path / "pid"

    async def run() -> None:
        prober = Prober(SystemClock(), "a", lambda _peer: True)
        await _cancel_when(pid, prober, script(f"trap '' TERM\necho $$ > {pid}\nsleep 300"))
        await prober.close()

    asyncio.run(run())
    _until(lambda: not _is_alive(int(pid.read_text())))


def _open_files() -> set[str]:
    """What the descriptors refer to. Their number says nothing: those of earlier tests close at any time."""
    found = set()
    for entry in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            found.add(f"{entry.name} {entry.readlink()}")
    return found


def test_a_hundred_plugins_leave_nothing_open(script: Write) -> None:
    """After many probes there is no descriptor that was not there after one, and no child."""

    async def run() -> tuple[set[str], set[str]]:
        clock = SystemClock()
        prober = Prober(clock, "a", lambda _peer: True)
        fine, missing = script("echo fine"), ExecTarget(program="/nowhere")
        await prober.probe(service("web", fine), clock.now().boot + GUARD_S)
        before = _open_files()
        probes = [
            prober.probe(service("web", fine if n % 4 else missing), clock.now().boot + GUARD_S)
            for n in range(100)
        ]
        results = await asyncio.gather(*probes)
        assert sum(result.opinion is Opinion.UP for result in results) == 75
        after = _open_files()
        await prober.close()
        return before, after

    before, after = asyncio.run(run())
    assert after - before == set()
    assert _children() == []


@pytest.mark.parametrize(
    ("written", "opinion", "why"),
    [
        ("time=0,034s", Opinion.UP, ""),
        ("time=1.5e-05s", Opinion.UP, ""),
        ("time=soon", Opinion.UNKNOWN, "it is not a number"),
        ("time=U", Opinion.UNKNOWN, "the program reports it as unknown"),
        ("size=5B", Opinion.DOWN, "perf.time is not known"),
    ],
)
def test_an_unreadable_metric_does_not_fail_its_condition(
    script: Write, written: str, opinion: Opinion, why: str
) -> None:
    """Only a metric that is missing altogether fails its condition."""
    is_fast = condition("perf.time < 1", "perf.time", "<", 1.0)
    result = run(script(f"echo 'OK | {written}'"), expect=(is_fast,))
    assert result.opinion is opinion, result.text
    assert why in result.text


def test_programs_compare_numbers_in_one_locale(script: Write, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LC_ALL", "hu_HU.UTF-8")
    says = 'echo "$LANG ${LC_ALL:-none} $LC_NUMERIC"'
    assert run(script(says)).text == "hu_HU.UTF-8 none C"
    assert run(script(says, LC_NUMERIC="hu")).text == "hu_HU.UTF-8 none hu"
