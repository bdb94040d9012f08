"""The user, the folders and the files of a peer on a host.

A file is replaced or removed only while it has the checksum with which it was installed, as dpkg does with
configuration files. Nothing in the data folder is touched.
"""

from __future__ import annotations

import grp
import hashlib
import os
import pwd
import shutil
import subprocess
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, Literal

import msgspec
from msgspec import Struct

from watchtower import installed
from watchtower.core.formatting import clean
from watchtower.errors import ConfigError
from watchtower.install.bundle import SECRETS

Action = Literal["create", "replace", "remove", "keep", "unchanged"]

_ENABLED: Final = installed.UNIT.parent / "multi-user.target.wants" / installed.UNIT.name
_UNITS_COPIED_BY_HAND: Final = (
    "8b0eae9c4527d6398cab781eebb2131f5e1faa1efbe12e8ffb912dfed376a202",
    "e873c0b2997a17f038d74dce4514887d687921aa74583dc09f8c9a25cd1eaf8b",
    "f5e3afae1ddc603c61ec68aa73c59fdd8266705378c489bb2f8d022a0d4295a3",
    "762818f08aa3500eb54165502a499f04a91f428ff40a9000a4cc284c45c75aaa",
)
"""The checksums of the unit in the releases that had no `install`."""


class Step(Struct, frozen=True):
    """What happens to one file. `keep` is for an edited one."""

    path: Path
    action: Action
    content: bytes = b""

    @property
    def changes(self) -> bool:
        """Whether the file will differ afterwards."""
        return self.action not in ("keep", "unchanged")


class Host:
    """The system below `root`. Paths are given as that system sees them. Raises ConfigError and OSError."""

    def __init__(self, root: Path) -> None:
        self.root = root.resolve()
        self.is_this_system = self.root == Path("/")
        self._checksums: dict[str, str] = {}
        # Without checksums every file that differs counts as edited, which loses nothing.
        with suppress(FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError):
            raw = self.at(installed.CHECKSUMS).read_bytes()
            self._checksums = msgspec.json.decode(raw, type=dict[str, str])

    def at(self, path: Path) -> Path:
        """Where this process finds `path`."""
        found = self.root / path.relative_to("/")
        if not found.parent.resolve().is_relative_to(self.root):
            raise ConfigError(f"{found.parent} is a link that leads out of {self.root}")
        return found

    def plan(self, wanted: Mapping[Path, bytes]) -> list[Step]:
        """The steps after which the host has the `wanted` files."""
        steps = [Step(path, self._action(path, content), content) for path, content in wanted.items()]
        if any(step.path == installed.CONFIG and step.action != "keep" for step in steps):
            # A pattern of `include:` would still find these. Secrets stay: a revision may read them.
            steps += (
                Step(path, "remove")
                for path in map(Path, self._checksums)
                if path not in wanted and _may_be_included(path) and self.is_as_installed(path)
            )
        return steps

    def _action(self, path: Path, content: bytes) -> Action:
        file = self.at(path)
        if file.is_symlink():
            return "keep"
        if not file.exists():
            return "create"
        if file.read_bytes() == content:
            return "unchanged"
        return "replace" if self.is_as_installed(path) else "keep"

    def is_as_installed(self, path: Path) -> bool:
        """Whether `install` has written this file, and nobody has edited it."""
        file, known = self.at(path), (self._checksums.get(str(path)), *_UNITS_COPIED_BY_HAND)
        return file.is_file() and not file.is_symlink() and _checksum(file.read_bytes()) in known

    @contextmanager
    def rewriting(self, files: Iterable[Path]) -> Iterator[None]:
        """Those of `files` that are as installed before the block do not count as edited after it."""
        paths = [one for one in map(Path.absolute, files) if str(one) in self._checksums]
        unedited = list(filter(self.is_as_installed, paths))
        yield
        if unedited:
            self._checksums |= {str(one): _checksum(self.at(one).read_bytes()) for one in unedited}
            self._write(installed.CHECKSUMS, msgspec.json.encode(self._checksums), self._id("group"))

    def undo_steps(self, steps: list[Step]) -> list[Step]:
        """The steps that lead back to the present files after `steps`."""
        return [
            Step(one.path, "remove")
            if one.action == "create"
            else Step(one.path, "replace", self.at(one.path).read_bytes())
            for one in steps
            if one.changes
        ]

    def preview(self, steps: list[Step], folder: Path) -> None:
        """Fill `folder` with the configuration folder as it is after `steps`. Unchanged files are links."""
        present = self.at(installed.CONFIG).parent
        if present.exists():
            shutil.copytree(
                present, folder, copy_function=os.symlink, dirs_exist_ok=True, ignore_dangling_symlinks=True
            )
        for step in (one for one in steps if one.changes):
            file = folder / step.path.relative_to(installed.FOLDER)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.unlink(missing_ok=True)
            if step.action != "remove":
                file.write_bytes(step.content)

    @property
    def can_have_user(self) -> bool:
        """False for a tree that is not a system yet, such as the contents of a package."""
        return self.at(Path("/etc/passwd")).exists()

    @property
    def needs_user(self) -> bool:
        """Whether `apply` will create the user."""
        return self.can_have_user and self._id("passwd") < 0

    def is_unreadable_by_peer(self, file: Path) -> bool:
        """Whether `file`, a path of this process, was added by hand and cannot be read by the peer."""
        if not file.is_relative_to(self.at(installed.FOLDER)) or self._id("passwd") < 0:
            return False
        status = file.stat()
        is_owner, is_member = status.st_uid == self._id("passwd"), status.st_gid == self._id("group")
        is_readable = status.st_mode & (0o400 if is_owner else 0o040 if is_member else 0o004)
        return not is_readable and not self.is_as_installed("/" / file.relative_to(self.root))

    def apply(self, steps: list[Step]) -> None:
        """Create user and folders, do the steps, and enable the unit. It can be repeated after a failure."""
        if self.can_have_user:
            self._add_user()
        group = self._id("group")
        if not os.path.lexists(data := self.at(installed.DATA)):
            self._make_folder(installed.DATA.parent, group)
            data.mkdir(0o700)
            os.chown(data, self._id("passwd"), group)
        self._make_folder(installed.FOLDER / SECRETS, group)
        # The configuration comes last, so that it never names a file that is not there yet.
        for step in sorted(steps, key=lambda step: step.path == installed.CONFIG):
            if step.action == "remove":
                self.at(step.path).unlink()
                del self._checksums[str(step.path)]
            elif step.action != "keep":
                self._checksums[str(step.path)] = _checksum(step.content)
                if step.changes:
                    self._write(step.path, step.content, group)
        self._write(installed.CHECKSUMS, msgspec.json.encode(self._checksums), group)
        self._share_with(group)
        if not os.path.lexists(link := self.at(_ENABLED)):
            self._make_folder(_ENABLED.parent, group)
            link.symlink_to(installed.UNIT)

    def _share_with(self, group: int) -> None:
        """Let the peer read the installed files, including those that predate its user."""
        # systemd reads the variables as root, so their file may have been closed on purpose.
        unedited = filter(self.is_as_installed, {*map(Path, self._checksums)} - {installed.VARIABLES})
        files = [*unedited, installed.FOLDER / SECRETS]
        paths = {one for file in files for one in (file, *file.parents)}
        for found in (self.at(path) for path in paths if path.is_relative_to(installed.FOLDER)):
            if found.is_symlink() or not found.exists():
                continue
            status, needed = found.stat(), 0o050 if found.is_dir() else 0o040
            if group not in (-1, status.st_gid) or status.st_mode & needed != needed:
                os.chown(found, -1, group)
                found.chmod(status.st_mode & ~0o020 | needed)

    def _make_folder(self, path: Path, group: int) -> None:
        self.root.mkdir(parents=True, exist_ok=True)
        for one in (*reversed(path.parents[:-1]), path):
            if not (folder := self.at(one)).exists():
                is_private = one.is_relative_to(installed.FOLDER)
                folder.mkdir(0o700)
                os.chown(folder, -1, group if is_private else -1)
                # With the setgid bit, a secret that is added by hand gets the peer's group.
                folder.chmod(0o2750 if is_private else 0o755)

    def _write(self, path: Path, content: bytes, group: int) -> None:
        self._make_folder(path.parent, group)
        target, is_private = self.at(path), path.is_relative_to(installed.FOLDER)
        descriptor, temporary = tempfile.mkstemp(dir=target.parent, prefix=".")
        try:
            with os.fdopen(descriptor, "wb") as file:
                os.fchown(descriptor, -1, group if is_private else -1)
                os.fchmod(descriptor, 0o640 if is_private else 0o644)
                file.write(content)
                file.flush()
                os.fsync(descriptor)
            Path(temporary).replace(target)
        finally:
            Path(temporary).unlink(missing_ok=True)

    def _id(self, database: Literal["passwd", "group"]) -> int:
        """The number of the user or the group. -1 if there is none, which chown takes for no change."""
        try:
            if self.is_this_system:  # it may come from a directory service
                return int((pwd.getpwnam if database == "passwd" else grp.getgrnam)(installed.USER)[2])
            lines = self.at(Path("/etc", database)).read_text("utf-8", "replace").splitlines()
        except (KeyError, FileNotFoundError):
            return -1
        return next((int(one.split(":")[2]) for one in lines if one.startswith(f"{installed.USER}:")), -1)

    def _add_user(self) -> None:
        if self._id("group") < 0:
            self._add("groupadd")
        if self._id("passwd") < 0:
            home = f"--home-dir={installed.DATA}"
            self._add("useradd", f"--gid={installed.USER}", home, "--shell=/usr/sbin/nologin")

    def _add(self, program: str, *options: str) -> None:
        prefix = () if self.is_this_system else ("--prefix", str(self.root))
        # After a plain `su`, root's PATH has no sbin.
        found = shutil.which(program) or f"/usr/sbin/{program}"
        command = [found, *prefix, "--system", *options, installed.USER]
        done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - our own arguments
        if done.returncode:
            raise ConfigError(f"the user {installed.USER} cannot be created: {clean(done.stderr.strip())}")


def _may_be_included(path: Path) -> bool:
    return path.suffix in (".yaml", ".yml") and not path.is_relative_to(installed.FOLDER / SECRETS)


def _checksum(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
