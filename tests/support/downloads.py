"""The wheels, npm packages and servers that `tests/run rest` fetches, so that no test needs the network."""

from __future__ import annotations

import sys
from pathlib import Path


def downloads() -> Path:
    """Their folder."""
    folder = Path(sys.prefix) / "downloads"
    assert folder.is_dir(), f"{folder} is missing: run `tests/run rest` once"
    return folder


def offline_pip() -> dict[str, str]:
    """The variables with which pip installs from that folder alone, and compiles no bytecode."""
    return {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(downloads()), "PIP_COMPILE": "0"}
