"""The environment for processes that run without some Linux features. sitecustomize.py removes them."""

from __future__ import annotations

import os
from pathlib import Path

FEATURES = ("pidfd", "spawn", "proc", "prctl", "addresses", "syscalls", "linux")
"""`syscalls` exist and fail, as in a sandbox. `linux` is all else that Python lacks on macOS."""


def without(*features: str) -> dict[str, str]:
    """Variables that remove `features` from a Python process and from its children."""
    path = os.pathsep.join(filter(None, (str(Path(__file__).parent), os.environ.get("PYTHONPATH"))))
    return {"PYTHONPATH": path, "LACKING": ",".join(features)}
