"""The releases that users run. Each is a folder below `recorded/`, named after its commit."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path
from typing import Any, Final

ROOT: Final = Path(__file__).resolve().parents[2]
RECORDED: Final = Path(__file__).resolve().parent / "recorded"
INTERFACES: Final = RECORDED / "interfaces.txt"
"""What any release has offered to programs."""


class Release:
    """The records of one release. Its `code` is kept only while a test or a benchmark runs it."""

    def __init__(self, folder: Path) -> None:
        self.name = folder.name
        self.code = folder / "release.tar.xz"
        self.config = folder / "watchtower.yaml"
        self.data = folder / "data.tar.xz"
        self.ledger = folder / "ledger.xz"
        self.notices = folder / "notices.txt"
        self.unconfirmed = folder / "unconfirmed.json"
        self._about = folder / "release.json"

    def __repr__(self) -> str:
        return self.name

    @property
    def about(self) -> dict[str, Any]:
        """Its commit and command version, and how much its ledger record holds."""
        return dict(json.loads(self._about.read_text()))

    @property
    def command_version(self) -> int:
        """The newest that it knows."""
        return int(self.about["command_version"])

    @property
    def has_revisions(self) -> bool:
        """True if it stores revisions, and with them posts, swaps, Prometheus alerts, runs and uptime."""
        return self.command_version >= 4

    @property
    def has_placement(self) -> bool:
        """True if its data has placement, incident history, groups, edited posts and unconfirmed alerts."""
        return self.command_version >= 14

    def note(self, **about: object) -> None:
        """Add to `about`, while the release is recorded."""
        before = self.about if self._about.exists() else {}
        self._about.write_text(json.dumps(before | about, indent=1) + "\n")

    def unpack_code(self, folder: Path) -> Path:
        """Put its package below `folder`, to be imported from there."""
        with tarfile.open(self.code) as archive:
            archive.extractall(folder)  # noqa: S202 - our own archive
        return folder

    def unpack_data(self, folder: Path) -> dict[str, Any]:
        """Put its data folders and its backup below `folder`; what its peers knew and had notified."""
        with tarfile.open(self.data) as archive:
            archive.extractall(folder)  # noqa: S202 - our own archive
        return dict(json.loads((folder / "known.json").read_text()))


RELEASES: Final = sorted(
    (Release(path.parent) for path in RECORDED.glob("*/release.json")),
    key=lambda release: release.about["committed_wall"],
)
"""Oldest first."""


def previous_release() -> Release:
    """The newest release with another version number. The very newest may be this code itself."""
    with tarfile.open(RELEASES[-1].code) as archive:
        source = next(member for member in archive if member.name == "watchtower/__init__.py")
        is_current = archive.extractfile(source).read() == (ROOT / source.name).read_bytes()
    return RELEASES[-2] if is_current else RELEASES[-1]
