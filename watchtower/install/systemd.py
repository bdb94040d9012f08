"""The unit of a peer: its text, and starting it. Functions raise ConfigError when systemd refuses."""

from __future__ import annotations

import shlex
import shutil
import subprocess
import time
from collections.abc import Iterable
from importlib.resources import files
from pathlib import Path
from typing import Final

from watchtower import installed
from watchtower.core.formatting import clean
from watchtower.errors import ConfigError

NAME: Final = installed.UNIT.name
_HIDDEN: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108 - only compared
"""The folders that ProtectHome and PrivateTmp hide."""
_STARTED: Final = "watchtower monitoring peer.\n"
"""The end of systemd's own line about a start."""
_TIMEOUT_S: Final = 180.0
"""A start waits for network-online.target, which gives up after two minutes."""


def unit(program: Path) -> bytes:
    """The unit file that starts `program`."""
    word = str(program).replace("%", "%%")
    text = files(__package__).joinpath(NAME).read_text(encoding="utf-8")
    return text.replace(str(installed.PROGRAM), f'"{word}"' if " " in word else word).encode()


def is_hidden(path: Path) -> bool:
    """Whether the unit's sandbox hides `path` from the peer."""
    return any(one.is_relative_to(folder) for one in (path, path.resolve()) for folder in _HIDDEN)


def is_running() -> bool:
    """Whether systemd is running. It is not in a chroot, most containers, or with another init system."""
    if not shutil.which("systemctl"):
        return False
    return _run("systemctl", "is-system-running", may_fail=True) not in ("offline", "unknown")


def is_active() -> bool:
    """Whether the peer's process runs. False also in the pause before systemd restarts it."""
    return _run("systemctl", "is-active", NAME, may_fail=True) in ("active", "reloading")


def has_started_after(paths: Iterable[Path]) -> bool:
    """Whether the peer runs, and none of `paths` has changed since its start."""
    shown = _run("systemctl", "show", "--value", "--property=ExecMainStartTimestampMonotonic", NAME)
    if not (is_active() and shown.isdigit()):
        return False
    started_wall = time.time() - time.monotonic() + int(shown) / 1e6
    # Installers and `cp -p` keep an old mtime.
    return all(path.stat().st_ctime < started_wall for path in paths if path.exists())


def unit_variables() -> dict[str, str]:
    """What the unit and its drop-ins set. Raises OSError."""
    words = shlex.split(_run("systemctl", "show", "--value", "--property=Environment", NAME))
    found = {name: value for name, _, value in (word.partition("=") for word in words)}
    for line in _run("systemctl", "show", "--value", "--property=EnvironmentFiles", NAME).splitlines():
        if (path := Path(line.rpartition(" (")[0])).is_file():
            found |= installed.read_variables(path)
    return found


def restart() -> None:
    """Start the peer, after stopping it if it runs."""
    _run("systemctl", "daemon-reload")
    _run("systemctl", "restart", NAME)


def recent_log() -> str:
    """The last lines of the unit's journal since its latest start."""
    text = _run("journalctl", "--unit", NAME, "--lines=12", "--output=cat", "--no-pager", may_fail=True)
    return "\n".join(f"  {clean(line, 500)}" for line in text.rpartition(_STARTED)[2].splitlines())


def _run(*command: str, may_fail: bool = False) -> str:
    try:
        done = subprocess.run(  # noqa: S603 - our own arguments
            command, capture_output=True, text=True, errors="replace", timeout=_TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        raise ConfigError(f"`{' '.join(command)}` did not finish within {_TIMEOUT_S:.0f} s") from None
    if done.returncode and not may_fail:
        raise ConfigError(f"`{' '.join(command)}` failed: {clean(done.stderr.strip(), 500)}")
    return done.stdout.strip()
