"""Packages with kinds of probes, each installed into a folder of its own."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

EXAMPLE = Path(__file__).parents[3] / "docs/examples/watchtower-spool"
ODD = Path(__file__).with_name("odd_kind.py").read_text()


def install_example(site: Path) -> None:
    """Build and install the manual's example with pip, without an index."""
    offline = (
        "--no-index",
        "--no-deps",
        "--no-build-isolation",
        "--no-cache-dir",
        "--disable-pip-version-check",
    )
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "-q", *offline, "--target", site, EXAMPLE], check=True
    )


def install(site: Path, name: str = "odd", source: str = ODD, project: str = "") -> None:
    """Write what pip would for a package with the kind `name`."""
    project = project or f"pkg_{name}"
    info = site / f"{project}-1.0.dist-info"
    info.mkdir(parents=True)
    (site / f"{project}.py").write_text(source)
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {project}\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text(f"[watchtower.kinds]\n{name} = {project}:KIND\n")
