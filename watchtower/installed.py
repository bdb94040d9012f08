"""Where an installed peer has its files, and the variables that systemd gives it."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

USER: Final = "watchtower"
FOLDER: Final = Path("/etc/watchtower")
CONFIG: Final = FOLDER / "watchtower.yaml"
VARIABLES: Final = FOLDER / "watchtower.env"
CHECKSUMS: Final = FOLDER / ".installed.json"
"""What `watchtower install` has written, by which it recognizes edited files."""
DATA: Final = Path("/var/lib/watchtower")
"""Also the working directory of the unit."""
UNIT: Final = Path("/etc/systemd/system/watchtower.service")
PROGRAM: Final = Path("/opt/watchtower/bin/watchtower")

_ASSIGNMENT: Final = re.compile(
    r"""^[ \t]*(\w+)[ \t]*=[ \t]*(?:'([^']*)'|"((?:[^"\\]|\\.)*)")?((?:[^\\\n]|\\.)*)""",
    re.MULTILINE | re.DOTALL | re.ASCII,
)


def read_variables(path: Path) -> dict[str, str]:
    """The assignments of an EnvironmentFile, as in systemd.exec(5). Raises OSError."""
    return {
        name: single
        + re.sub(r'\\\n|\\(["\\`$])', r"\1", double)
        + re.sub(r"\\\n|\\(.)", r"\1", unquoted.strip(" \t"))
        for name, single, double, unquoted in _ASSIGNMENT.findall(path.read_text("utf-8", "replace"))
    }
