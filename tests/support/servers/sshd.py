"""A real sshd on loopback."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

from support.ports import free_port
from support.servers.daemons import running

SSHD = "/usr/sbin/sshd"
RUN_FOLDER = Path("/run/sshd")
"""sshd as root wants this folder; Debian's service file makes it. It stays: tests run side by side."""


@contextlib.contextmanager
def sshd(folder: Path, *more: str) -> Iterator[tuple[int, subprocess.Popen[bytes]]]:
    """The port of an sshd on loopback with a host key of its own and these options, and its process."""
    key, port, log = folder / "host_key", free_port(), folder / "sshd.log"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    with contextlib.suppress(PermissionError):
        RUN_FOLDER.mkdir(exist_ok=True)
    options = ("ListenAddress=127.0.0.1", "PidFile=none", "UsePAM=no", "LogLevel=VERBOSE", *more)
    payload = [SSHD, "-D", "-f", "/dev/null", "-p", str(port), "-h", str(key), "-E", str(log)]
    payload += [word for option in options for word in ("-o", option)]
    with running(payload, port) as process:
        yield port, process


@contextlib.contextmanager
def ssh_login(folder: Path) -> Iterator[tuple[int, str]]:
    """The port of an sshd that accepts this user, and a PATH whose `ssh` has the key and no settings."""
    key, wrapper = folder / "user_key", folder / "ssh"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    options = f"-oUserKnownHostsFile={folder}/known -oStrictHostKeyChecking=accept-new -oIdentityAgent=none"
    wrapper.write_text(f'#!/bin/sh\nexec /usr/bin/ssh -F /dev/null -i {key} {options} "$@"\n')
    wrapper.chmod(0o700)
    with sshd(folder, f"AuthorizedKeysFile={key}.pub", "StrictModes=no", f"SetEnv=TMPDIR={folder}") as (
        port,
        _,
    ):
        yield port, f"{folder}:{os.environ['PATH']}"
