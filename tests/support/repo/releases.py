"""Earlier releases from git, for the tests of the manual's upgrades."""

from __future__ import annotations

import subprocess
from pathlib import Path

from compat.release import previous_release
from support.repo.source import ROOT

TOO_OLD = "a457e6a0"
"""The commit of 0.19.0, beside which this release cannot work."""


def previous_commit() -> str:
    """That of the release beside which it can."""
    return str(previous_release().about["commit"])


def package_of(commit: str, folder: Path) -> Path:
    """Unpack the package of a commit below `folder`."""
    archive = subprocess.check_output(["git", "archive", commit, "watchtower"], cwd=ROOT)
    folder.mkdir(exist_ok=True)
    subprocess.run(["tar", "x"], input=archive, cwd=folder, check=True)
    return folder / "watchtower"
