"""Runs one cell: three peers start well, the fault begins, services answer 503, and judging.py decides.

Each cell is a process with namespaces of its own for network, mounts and process ids. So cells run side by
side, reach nothing outside, and leave nothing behind, even when they are killed.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

from host_faults.hosts import FOLDER, Hosts
from host_faults.judging import Message, Result, Seen, judge
from host_faults.table import ALL, CELLS, FOLLOWERS, ONE, Cell
from support.cluster.processes import PEERS, TESTS

TIMEOUT_S = 600.0
_UNSHARE = ("unshare", "--net", "--mount", "--ipc", "--pid", "--kill-child", "--mount-proc")
_PREPARE = (
    f'mount --bind "$0" {FOLDER} && mkdir -p /run/netns && mount -t tmpfs tmpfs /run/netns'
    ' && mount -t tmpfs tmpfs /dev/shm && ip link set lo up && "$@"'
)


def refusal(cell: Cell) -> str:
    """Why the kernel does not allow this cell; "" if it does."""
    if cell.setup.mount and not Path("/dev/fuse").exists():
        return "the kernel has no FUSE"
    done = subprocess.run([*_UNSHARE, "true"], capture_output=True, text=True, check=False)
    return f"the kernel forbids namespaces: {done.stderr.strip()}" if done.returncode else ""


def run(cell: Cell, folder: Path, *, is_quick: bool) -> Result:
    """Run the cell. The folder gets the peers' logs, and `seen.txt` with every message and ping."""
    if not run_in_namespaces(folder, "host_faults.cell", cell.name, "quick" if is_quick else "whole"):
        return Result(violations=["the cell did not run to its end"])
    return Result(**json.loads((folder / "result.json").read_text()))


def run_in_namespaces(folder: Path, module: str, *arguments: str) -> bool:
    """Whether the module has run to its end, with the new `folder` at FOLDER. It prints to `seen.txt`."""
    folder.mkdir(parents=True)
    program = [sys.executable, "-m", module, *arguments]
    environ = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environ |= {"PYTHONPATH": str(TESTS), "PATH": f"{os.environ['PATH']}:/usr/sbin"}
    command = [*_UNSHARE, "sh", "-c", _PREPARE, str(folder), *program]
    with (folder / "seen.txt").open("w") as seen:
        try:
            subprocess.run(command, env=environ, stdout=seen, stderr=seen, timeout=TIMEOUT_S, check=True)
        except subprocess.SubprocessError:
            return False
    return True


def _run_inside(cell: Cell, *, is_quick: bool) -> None:
    # The kernel shares the CPU among sessions. In one with the other cells, the nameservers would be slow.
    os.setsid()
    hosts = Hosts(cell.setup)
    leader = hosts.start_well()
    followers = tuple(peer for peer in PEERS if peer != leader)
    earlier = len(hosts.messages)
    cell.inject(hosts, {ONE: (leader,), ALL: PEERS, FOLLOWERS: followers}[cell.where])
    hosts.is_outage, began_boot = True, time.monotonic()
    _write(f"{cell.name}: the leader is {leader}; fault and outage begin at {time.strftime('%X')}")
    result = None
    while result is None:
        time.sleep(0.2)
        hosts.restart_ended()
        direct = [one for one in (*hosts.messages, *hosts.pings) if one.source != "127.0.0.1"]
        seen = Seen(
            now_s=time.monotonic() - began_boot,
            leader=leader,
            far=followers[-1],
            failing=hosts.failing,
            messages=[
                Message(one.at_boot - began_boot, json.loads(one.body)) for one in hosts.messages[earlier:]
            ],
            pings_s=[one.at_boot - began_boot for one in hosts.pings],
            around_proxy=len(direct) if cell.setup.has_proxy else 0,
        )
        result = judge(cell, seen, is_quick=is_quick)
    for message in seen.messages:
        _write(f"{message.at_s:.1f} s: " + "\n    ".join(line for line in message.lines if line))
    _write(f"pings at {[round(at_s) for at_s in seen.pings_s]} s; watched for {seen.now_s:.0f} s")
    _write(f"processes: {', '.join(hosts.exits) or 'none ended'}")
    (FOLDER / "result.json").write_text(json.dumps(asdict(result)))


def _write(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def run_to_exit(work: Callable[[], None]) -> None:
    """No orderly exit, which could wait for what hangs: the end of the namespaces ends everything."""
    try:
        work()
    except Exception:  # noqa: BLE001 - whatever it is, the process must end
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


if __name__ == "__main__":
    run_to_exit(lambda: _run_inside(CELLS[sys.argv[1]], is_quick=sys.argv[2] != "whole"))
