"""Debian hosts, each with its own root, network and systemd, and a user with ssh and sudo."""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from support.children import stop
from support.cluster.networks import Networks
from support.cluster.processes import wait_for
from support.downloads import downloads

_SSH = "User ops\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\nBatchMode yes\n"


class Machines:
    """One `host-NAME` for each namespace. They install from the downloaded wheels instead of PyPI."""

    def __init__(self, folder: Path, networks: Networks) -> None:
        self.folder, self._networks = folder, networks
        self._booted: dict[str, subprocess.Popen] = {}
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", folder / "key"], check=True)
        names = "".join(f"Host host-{name}\nHostName {at}\n" for name, at in networks.address.items())
        self.ssh_config = folder / "ssh_config"
        self.ssh_config.write_text(f"IdentityFile {folder / 'key'}\n{_SSH}{names}")
        for name in networks.address:
            self._prepare(folder / name)

    def _prepare(self, root: Path) -> None:
        subprocess.run(["cp", "-aH", downloads() / "debian", root], check=True)
        (root / "etc/systemd/system/multi-user.target.wants/nginx.service").unlink()
        (keys := root / "home/ops/.ssh").mkdir(parents=True)
        shutil.copy(self.folder / "key", keys / "id_ed25519")
        shutil.copy(self.folder / "key.pub", keys / "authorized_keys")
        (keys / "config").write_text(_SSH)
        subprocess.run(
            ["chroot", root, "sh", "-c", "useradd -s /bin/bash ops && chown -R ops: ~ops"], check=True
        )
        hosts = "".join(f"{at} host-{name}\n" for name, at in self._networks.address.items())
        for name, text in {
            "hostname": f"host-{root.name}\n",
            "hosts": f"127.0.0.1 localhost\n{hosts}",
            "machine-id": "",
            "resolv.conf": "",
            "pip.conf": "[global]\nno-index = yes\nfind-links = /wheels\n",
            # As on hardened hosts.
            "sudoers.d/ops": "Defaults umask=0077\nops ALL=(ALL) NOPASSWD: ALL\n",
        }.items():
            (root / "etc" / name).write_text(text)

    def boot(self, name: str) -> None:
        """Boot, and wait until logins are accepted."""
        command = [
            *("systemd-nspawn", "--boot", "--register=no", "--keep-unit", "--resolv-conf=off"),
            *("--link-journal=no", f"--directory={self.folder / name}", f"--bind-ro={downloads()}:/wheels"),
            f"--network-namespace-path=/run/netns/{self._networks.space(name)}",
        ]
        # In one control group, each systemd would take the services of the others for its own.
        entering = "".join(
            f"mkdir -p {one} && echo $$ > {one}/cgroup.procs && " for one in self._groups(name)
        )
        with (self.folder / f"{name}.log").open("ab") as log:
            self._booted[name] = subprocess.Popen(
                ["sh", "-c", f'{entering}exec "$@"', "sh", *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        wait_for(lambda: self.run(name, "true").returncode == 0, 30, f"a login on {name}")

    def _groups(self, name: str) -> list[Path]:
        """Below the groups of this process, in the hierarchies by which systemd tracks services."""
        own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        mounts = (("", ""), ("unified", ""), ("systemd", "name=systemd"))
        folders = (Path(f"/sys/fs/cgroup/{mount}{own[key]}") for mount, key in mounts if key in own)
        return [one / self._networks.space(name) for one in folders if (one / "cgroup.procs").exists()]

    def shut_down(self, *names: str) -> None:
        """Shut down the named machines cleanly, or all if none is named."""
        for name in names or tuple(self._booted):
            stop(self._booted.pop(name))
            for group in self._groups(name):
                for folder, _, _ in os.walk(group, topdown=False):
                    Path(folder).rmdir()

    def lose_disks(self, *names: str) -> None:
        """Replace machines with new ones at the same addresses."""
        self.shut_down(*names)
        for name in names:
            shutil.rmtree(self.folder / name)
            self._prepare(self.folder / name)
            self.boot(name)

    def run(
        self, name: str, line: str, typed: str = "", *, terminal: bool = False
    ) -> subprocess.CompletedProcess[str]:
        """Run a line in the user's shell. Its errors are part of `stdout`."""
        command = [
            "ssh",
            "-tt" if terminal else "-T",
            "-F",
            self.ssh_config,
            f"host-{name}",
            f"exec 2>&1; {line}",
        ]
        return subprocess.run(command, input=typed, capture_output=True, text=True, check=False)

    def output(self, name: str, line: str, typed: str = "", *, terminal: bool = False) -> str:
        """The output of a line that must succeed."""
        done = self.run(name, line, typed, terminal=terminal)
        print(f"host-{name}$ {line}\n{done.stdout}", flush=True)  # noqa: T201 - the transcript, for `pytest -s`
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@contextlib.contextmanager
def machines(folder: Path, networks: Networks) -> Iterator[Machines]:
    """Booted machines."""
    made = Machines(folder, networks)
    try:
        for name in networks.address:
            made.boot(name)
        yield made
    finally:
        made.shut_down()
