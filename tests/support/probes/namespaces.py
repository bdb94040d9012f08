"""Runs a part of a test with its own /etc/hosts, routes and range of ports."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest


def run_in_namespace(file: str, function: str, folder: Path) -> None:
    """Call a function of the test module `file`. `folder` is its working folder, and has the file `hosts`."""
    if subprocess.run(["unshare", "-rnm", "true"], check=False).returncode:
        pytest.skip("the kernel allows no network namespace")
    (folder / "hosts").touch()
    setup = 'ip link set lo up && mount --bind hosts /etc/hosts && exec "$@"'
    tests = str(Path(__file__).parents[2])
    code = f"import runpy, sys; sys.path.append({tests!r}); runpy.run_path({file!r})[{function!r}]()"
    words = ["unshare", "-rnm", "sh", "-c", setup, "sh", sys.executable, "-Werror", "-c", code]
    subprocess.run(words, cwd=folder, check=True)
