"""What stand-ins for a container runtime share, and the commands of a runbook."""

from __future__ import annotations

import os
import re
import shlex
import sys
import textwrap
from collections.abc import Mapping, Sequence
from pathlib import Path

from support.repo.source import ROOT

HOME = "/var/lib/watchtower"
IMAGE_ENVIRON = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": HOME}
IMAGE_ENVIRON["PYTHONPATH"] = str(ROOT)
PACKAGE = str(ROOT / "watchtower")
"""A mount here gives a container another release."""


def confined(folder: Path, mounts: Mapping[str, Path], ids: Sequence[int], words: Sequence[str]) -> list[str]:
    """A command as in the image, for use after `ip netns exec`, which gives it mounts of its own.

    `ids` are its user, its group and further groups. Only the mount at HOME is writable.
    """
    (folder / "etc/watchtower").mkdir(parents=True, exist_ok=True)
    steps = [
        ["mount", "-n", "-t", "overlay", "-o", f"lowerdir={folder}/etc:/etc", "none", "/etc"],
        ["mount", "-n", "-t", "tmpfs", "-o", "mode=755", "none", "/run"],
        ["mount", "-n", "-t", "tmpfs", "-o", "mode=755", "none", "/var/lib"],
        ["mkdir", HOME, "/run/secrets"],
        *(["mount", "-n", "-B", "-w" if at == HOME else "-r", str(one), at] for at, one in mounts.items()),
        ["cd", HOME],
    ]
    user = ["setpriv", f"--reuid={ids[0]}", f"--regid={ids[1]}", f"--groups={','.join(map(str, ids[1:]))}"]
    programs = (ROOT / "watchtower", Path(sys.executable).resolve())
    if not all(parent.stat().st_mode & 0o001 for program in programs for parent in program.parents):
        user += ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]  # as below /root
    return ["sh", "-c", " && ".join(map(shlex.join, steps)) + ' && exec "$@"', "sh", *user, *words]


def commands(page: str, title: str) -> list[str]:
    """The shell blocks in one section of a runbook."""
    text = (ROOT / "docs" / "operations" / page).read_text(encoding="utf-8")
    section = text.split(f"\n## {title}\n")[1].partition("\n## ")[0]
    return [textwrap.dedent(block) for block in re.findall(r"(?s)```sh\n(.*?) *```", section)]
