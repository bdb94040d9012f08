"""Runs `watchtower doctor` on troubled hosts, in namespaces as a cell does, and notes what it has printed."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from compat.release import Release, previous_release
from host_faults import faults
from host_faults.cell import run_to_exit
from host_faults.hosts import FOLDER, RAFT_PORT, Hosts, Setup, name_of
from support.cluster.processes import PEERS, TESTS, wait_for

Fault = Callable[[Hosts], object]


def _on(peer: str, fault: faults.Fault) -> Fault:
    return lambda hosts: fault(hosts, (peer,))


def _sent(sender: str, receiver: str, rule: str) -> Fault:
    return lambda hosts: hosts.networks.filter(receiver, f"ip saddr {hosts.host[sender]} {rule}")


def _restart(hosts: Hosts, peer: str) -> None:
    if peer in hosts.processes:
        hosts.stop(peer)
        hosts.start(peer)


def _other_secret(hosts: Hosts) -> None:
    (FOLDER / "c/secrets/cluster").write_text(secrets.token_urlsafe(32))
    _restart(hosts, "c")


def _older(release: Release) -> Fault:
    def inject(hosts: Hosts) -> None:
        code = release.unpack_code(FOLDER / "release")
        hosts.environ["a"] |= {"PYTHONPATH": f"{code}:{TESTS}", "PYTHONSAFEPATH": "1"}

    return inject


def _fill_disk(hosts: Hosts) -> None:
    with contextlib.suppress(OSError), (hosts.disk("b") / "filler").open("wb", buffering=0) as file:
        while file.write(bytes(2**20)):
            pass


def _slow_disk(hosts: Hosts) -> None:
    hosts.mounts["a"].set("fsync 0.4")
    if hosts.processes:
        wait_for(lambda: "a sync takes" in str(hosts.get("a", "/readyz")), 20, "some slow syncs")


def _hang_disk(hosts: Hosts) -> None:
    hosts.mounts["a"].set("hang")

    def waited_s() -> float:
        answer = hosts.get("a", "/quorum") or {}
        return json.loads(answer.get("body", "{}")).get("sync_s", 0.0)

    wait_for(lambda: waited_s() > 10, 30, "a long wait for the disk")


def _only_a_in_reach(hosts: Hosts) -> None:
    for peer in ("b", "c"):
        hosts.networks.filter(peer, f"ip saddr {hosts.networks.gateway} tcp dport {hosts.http[peer]} drop")


FAULTS: dict[str, Fault] = {
    "none": lambda _: None,
    "port-dropped": _sent("b", "c", f"tcp dport {RAFT_PORT} {faults.DROP}"),
    "port-rejected": _sent("c", "a", f"tcp dport {RAFT_PORT} {faults.RESET}"),
    "one-way": _sent("a", "b", faults.DROP),
    "large-packets": _sent("a", "b", f"{faults.LARGE} drop"),
    "large-packets-to-host": lambda hosts: hosts.networks.filter("b", f"{faults.LARGE} drop"),
    "secret": _other_secret,
    "clock": _on("b", faults.wall_clock(step_s=-90)),
    "clock-a-year": _on("b", faults.wall_clock(step_s=365 * 86_400)),
    "full-disk": _fill_disk,
    "slow-disk": _slow_disk,
    "slow-links": _on("c", faults.delayed_links(0.1)),
    "slow-resolver": _on("c", faults.nameservers(delay_s=1.5)),
    "dead-nameserver": _on("c", faults.nameservers(count=1, is_silent=True)),
    "latest-release": _older(previous_release()),
    "channel": _on("c", faults.to_channel(faults.DROP)),
    "proxy": _on("c", faults.proxy(cut="refused")),
}
LAST: dict[str, Fault] = {
    "hanging-disk": _hang_disk,
    "frozen": _on("b", faults.stopped),
    "only-a-in-reach": _only_a_in_reach,
}
"""After these, the test cannot ask the peers whether they have started."""
_CUTTING = {"port-rejected", "one-way", "large-packets", "large-packets-to-host", "secret", "full-disk"}


def _prepare(names: list[str]) -> Hosts:
    """The test process is the operator's machine: it has the file, its secrets, and the hosts' names."""
    has_clock = any(name.startswith("clock") for name in names)
    hosts = Hosts(
        Setup(
            mount="data" if {"slow-disk", "hanging-disk"} & {*names} else "",
            has_own_clock=has_clock,
            has_proxy="proxy" in names,
        )
    )
    shutil.copytree(FOLDER / "a/secrets", FOLDER / "secrets", dirs_exist_ok=True)
    shutil.copy(hosts.file("a"), FOLDER / "watchtower.yaml")
    (FOLDER / "hosts").write_text("".join(f"{hosts.host[peer]} {name_of(peer)}\n" for peer in PEERS))
    subprocess.run(["mount", "--bind", FOLDER / "hosts", "/etc/hosts"], check=True)
    if "full-disk" in names:
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "tmpfs", hosts.disk("b")], check=True)
    return hosts


def _has_started(hosts: Hosts, peer: str) -> bool:
    return hosts.processes[peer].poll() is not None or bool(hosts.get(peer, "/livez"))


def _doctor(hosts: Hosts, disk: Path) -> dict[str, object]:
    environ = os.environ | {"WT_HTTP": "127.0.0.1:8080", "WT_DISK": str(disk)}
    command, began_s = [sys.executable, "-m", "watchtower", "doctor"], time.monotonic()
    done = subprocess.run(command, cwd=FOLDER, env=environ, capture_output=True, text=True, check=False)
    return {
        "lines": (done.stdout + done.stderr).splitlines(),
        "exit_code": done.returncode,
        "took_s": time.monotonic() - began_s,
        "addresses": hosts.host,
        "messages": [json.loads(one.body)["title"] for one in hosts.messages],
    }


def _run_inside(when: str, names: list[str]) -> None:
    os.setsid()
    hosts = _prepare(names)
    if when == "later":
        hosts.start()
        hosts.wait_ready(timeout_s=60)
    for name in filter(FAULTS.__contains__, names):
        FAULTS[name](hosts)
    if when != "later":
        hosts.start()
        if "full-disk" in names:  # it answers /livez for a moment before it finds that it cannot start
            hosts.processes["b"].wait(30)
    wait_for(lambda: all(_has_started(hosts, peer) for peer in PEERS), 30, "the start of each peer")
    if _CUTTING.isdisjoint(names):
        wait_for(lambda: all(hosts.is_true(peer, "/readyz") for peer in PEERS), 30, "a majority")
    for name in filter(LAST.__contains__, names):
        LAST[name](hosts)
    # Why a peer cannot start shows only where its disk is.
    disk = hosts.disk("b") if hosts.processes["b"].poll() is not None else FOLDER / "data"
    (FOLDER / "result.json").write_text(json.dumps(_doctor(hosts, disk)))


if __name__ == "__main__":
    run_to_exit(lambda: _run_inside(sys.argv[1], sys.argv[2:]))
