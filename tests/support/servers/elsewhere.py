"""A network namespace in which servers on loopback see their clients at another address.

Servers exempt loopback from their limits. The namespace has no link, and all its ports are free. Needs root.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

CLIENT = "192.0.2.10"
_FILES, _MOUNTS, _NETWORK = 0x200, 0x20000, 0x40000000
"""CLONE_FS, CLONE_NEWNS and CLONE_NEWNET. Python has them and their functions from 3.12 on."""
_LIBC = ctypes.CDLL(None, use_errno=True)


@contextlib.contextmanager
def own_network() -> Iterator[None]:
    """Move this thread, and what it starts, into a namespace whose /etc/hosts names CLIENT.

    MySQL counts the errors of an address only if the lookup of its name gets an answer.
    """
    with contextlib.ExitStack() as stack:
        before = [stack.enter_context(Path("/proc/thread-self/ns", one).open()) for one in ("net", "mnt")]
        hosts = stack.enter_context(tempfile.NamedTemporaryFile("w"))
        Path(hosts.name).write_text(f"127.0.0.1 localhost {os.uname().nodename}\n{CLIENT} client.test\n")
        Path(hosts.name).chmod(0o644)
        folder = Path.cwd()
        if _LIBC.unshare(_MOUNTS | _NETWORK):
            pytest.skip("the kernel gives this user no network namespace")
        try:
            _run("mount --make-rprivate /")
            _run(f"mount --bind {hosts.name} /etc/hosts")
            _run("ip link set lo up")
            _run(f"ip address add {CLIENT}/32 dev lo")
            yield
        finally:
            # A thread that shares its working directory with others cannot change its mounts.
            assert not any([_LIBC.unshare(_FILES), *(_LIBC.setns(one.fileno(), 0) for one in before)])
            os.chdir(folder)


@contextlib.contextmanager
def from_elsewhere() -> Iterator[None]:
    """Within `own_network`, connections to loopback come from CLIENT."""
    check_inside()
    _set_source(CLIENT)
    try:
        yield
    finally:
        _set_source("127.0.0.1")


def _set_source(address: str) -> None:
    for network in ("127.0.0.1", "127.0.0.0/8"):
        _run(f"ip route replace table local local {network} dev lo src {address}")


def check_inside() -> None:
    """Fail outside of `own_network`, before the routes or mounts of the machine are changed."""
    assert f"{CLIENT} client.test" in Path("/etc/hosts").read_text()


def _run(command: str) -> None:
    subprocess.run(command.split(), check=True, stdout=subprocess.DEVNULL)
