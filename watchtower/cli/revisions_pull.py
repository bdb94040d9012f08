"""The work of `watchtower config pull`: ask a peer what is in force, and write it into the local files."""

from __future__ import annotations

import codecs
import errno
import os
import stat
import time
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from watchtower import installed
from watchtower.cli.client import Peers
from watchtower.cli.files import NewFile, in_place_of, write_files
from watchtower.cli.revisions_stored import data_owner, has_readable_data, stored_text
from watchtower.config.sources import Source, normalized
from watchtower.core.formatting import clean, listed
from watchtower.core.revisions.editing import FileComparison
from watchtower.errors import ConfigError
from watchtower.install.bundle import tar_of
from watchtower.install.host import Host
from watchtower.revisions.flatten import PULLED
from watchtower.revisions.pull import LackingSecretsError, Pulled, as_applied, pulled

_NAMES_MAX: Final = 10
_READ_ONLY: Final = (errno.EROFS, errno.EACCES, errno.EPERM, errno.EBUSY)


def compare(peers: Peers, files: list[Source], timeout_s: float, since: int = 0) -> FileComparison:
    """The answer of the first of `peers`. Raises ConfigError and NoAnswerError."""
    try:
        body = {"text": as_applied(files), "since": since}
        doc = peers.post("/api/v1/config/compare", body, timeout_s=timeout_s)
        return msgspec.convert(doc, FileComparison)
    except msgspec.ValidationError:
        raise ConfigError("the peer's response has an unexpected format") from None


def update(files: list[Source], found: FileComparison, *, discard_edits: bool, dry_run: bool) -> list[Path]:
    """Write what is in force, and return the files that change. Raises ConfigError and OSError."""
    path = Path(files[0].name)
    new, texts = _new_files(files, found, discard_edits=discard_edits)
    try:
        if not dry_run:
            with _as_installed(new.texts):
                _write(path, new, texts)
    except OSError as error:
        if error.errno not in _READ_ONLY:
            raise
        hint = "To write the files elsewhere, add --output FOLDER."
        raise OSError(error.errno, f"{error.strerror}. {hint}", error.filename) from None
    return [*(path.parent / one.relative_to(path.parent.resolve()) for one in new.secrets), *new.texts]


def copies(files: list[Source], found: FileComparison, *, discard_edits: bool) -> list[NewFile]:
    """All files as `update` would leave them, by their paths from the first. Raises ConfigError, OSError."""
    folder = Path(files[0].name).parent
    # An installed file is a copy from a bundle, and in time gets older than the history.
    new, texts = _new_files(files, found, discard_edits=discard_edits or _are_from_bundle(files))
    changed = dict(zip(new.texts, texts, strict=True))
    main = []
    for path in (Path(one.name) for one in files):
        name = Path(os.path.relpath(path, folder))
        if ".." not in name.parts:
            main.append(replace(changed.get(path) or in_place_of(path, path.read_bytes()), path=name))
        elif path in changed:
            raise ConfigError(f"{path} would change, and is outside {folder}. Nothing was written.")
    # Whoever gets the copies may lack the secrets of an earlier pull here.
    secrets = {one.name: one.read_bytes() for one in sorted((folder / PULLED).glob("[!.]*")) if one.is_file()}
    secrets |= {one.name: f"{secret}\n".encode() for one, secret in new.secrets.items()}
    used = (name for name in secrets if any(f"{PULLED}/{name}}}".encode() in one.content for one in main))
    return [*(NewFile(Path(PULLED, name), secrets[name], 0o600) for name in used), *main]


def write_copies(files: list[NewFile], folder: Path) -> None:
    """Write `files` below `folder`; root does so as the owner of the folder. Raises ConfigError, OSError."""
    _refuse_planted(folder)
    placed = [replace(one, path=folder / one.path, owner=None) for one in files]
    with _as_owner_of(next(one for one in (folder, *folder.parents) if one.exists())):
        for parent in sorted({one for file in placed for one in file.path.parents if not one.exists()}):
            parent.mkdir(0o700)
        write_files(placed)


def _refuse_planted(folder: Path) -> None:
    """In a place such as /tmp, anybody may have made the folder in order to get the secrets."""
    trusted = ("0", str(os.geteuid()), os.environ.get("SUDO_UID"))
    for path in filter(os.path.lexists, (folder.absolute(), *folder.absolute().parents)):
        is_open = path.parent.stat().st_mode & stat.S_IWOTH
        if is_open and str(path.lstat().st_uid) not in trusted:
            raise ConfigError(
                f"{path} belongs to another user, who would get the secrets. Name another folder."
            )


@contextmanager
def _as_owner_of(folder: Path) -> Iterator[None]:
    """Root gives up its rights, because the owner may have put links into the folder."""
    status, group = folder.stat(), os.getegid()
    with ExitStack() as undo:
        if os.geteuid() == 0:
            os.setegid(status.st_gid)
            undo.callback(os.setegid, group)
            os.seteuid(status.st_uid)
            undo.callback(os.seteuid, 0)
        yield


def as_tar(files: list[NewFile]) -> bytes:
    """An archive of `files`. It is not compressed, which `tar x` would not detect in a pipe."""
    members = ((str(file.path), file.content, file.mode or 0o600) for file in files)
    return tar_of(members, modified_wall=int(time.time()))


def _new_files(
    files: list[Source], found: FileComparison, *, discard_edits: bool
) -> tuple[Pulled, list[NewFile]]:
    path = Path(files[0].name)
    if found.edits and not discard_edits:
        raise ConfigError(
            f"{path} has edits that are not in force: {clean(listed(found.edits, _NAMES_MAX), 1000)}.\n"
            f"Apply them with `watchtower apply {path}`. If its plan undoes other changes, copy the file, "
            "pull with --discard-edits, and repeat the edits.\n"
            "If the file is only older than the history, do not apply it: pull with --discard-edits.\n"
            "Nothing was written."
        )
    try:
        new = pulled(files, found, stored_text(path, found.peer, found.revision))
        texts = [_replacement(one, new.texts[Path(one.name)]) for one in files if Path(one.name) in new.texts]
    except LackingSecretsError as error:
        raise ConfigError(
            f"{error}\n{_way_to_secrets(path, found.revision)}\nOr copy these entries from "
            "`watchtower config show`, and fill in their secrets.\nNothing was written."
        ) from None
    except ConfigError as error:
        raise ConfigError(f"{error}\nNothing was written.") from None
    return new, texts


def _way_to_secrets(path: Path, revision: int) -> str:
    """What this user can do here, which is never the command that has just failed."""
    if has_readable_data(path):
        lacked = f"revision {revision}" if revision else "them, as they are in another peer's file"
        return f"The data folder on this host lacks {lacked}. See `watchtower doctor`, or use another host."
    if os.geteuid() and installed.DATA.exists():
        return f"They are in {installed.DATA}, which only root can read: add sudo."
    return (
        "They are in the peers' data folders, and none is here. To get the files from a peer's host:\n"
        "  ssh -t HOST sudo watchtower config pull --output pulled\n"
        "  ssh HOST 'cd pulled && tar c * && rm -r ../pulled' | tar x"
    )


def _are_from_bundle(files: list[Source]) -> bool:
    paths = (Path(one.name).absolute() for one in files)
    return os.access(installed.CHECKSUMS, os.R_OK) and all(map(Host(Path("/")).is_as_installed, paths))


def _as_installed(paths: Iterable[Path]) -> AbstractContextManager[None]:
    """What is pulled is in force, so a later bundle may replace it as it would the file before."""
    return Host(Path("/")).rewriting(paths) if os.access(installed.CHECKSUMS, os.W_OK) else nullcontext()


def _replacement(file: Source, text: str) -> NewFile:
    """`text` with the line ends and the byte order mark of `file`."""
    old = Path(file.name).read_bytes()
    if normalized(old.decode(errors="replace")) != file.text:
        raise ConfigError(f"{file.name} was changed meanwhile. Run this again.")
    if 2 * old.count(b"\r\n") > old.count(b"\n"):
        text = text.replace("\n", "\r\n")
    mark = codecs.BOM_UTF8 if old.startswith(codecs.BOM_UTF8) else b""
    return in_place_of(Path(file.name), mark + text.encode())


def _write(path: Path, new: Pulled, texts: list[NewFile]) -> None:
    """Secrets get the owner of the file. Its group may read them only if the file is closed to others."""
    status = path.stat()
    is_for_group = status.st_mode & (stat.S_IRGRP | stat.S_IROTH) == stat.S_IRGRP
    mode, owner = 0o750 if is_for_group else 0o700, (status.st_uid, status.st_gid)
    if status.st_uid == 0 and not is_for_group:  # a peer that is not root could not read them
        owner = data_owner(path) or owner
    secrets = [NewFile(file, f"{one}\n".encode(), mode & 0o666, owner) for file, one in new.secrets.items()]
    with ExitStack() as undo:
        for folder in sorted({one for file in new.secrets for one in file.parents[:2] if not one.exists()}):
            folder.mkdir(0o700)
            undo.callback(_remove_if_empty, folder)
            os.chown(folder, *owner)
            folder.chmod(mode)
        for file in new.secrets:
            undo.callback(_remove_if_unused, file, texts)
        for text in texts:
            undo.callback(_put_back, in_place_of(text.path, text.path.read_bytes()), text)
        write_files([*secrets, *texts])
        undo.pop_all()


def _put_back(old: NewFile, new: NewFile) -> None:
    with suppress(OSError):
        if new.path.read_bytes() == new.content:
            write_files([old])


def _remove_if_unused(secret: Path, texts: list[NewFile]) -> None:
    with suppress(OSError):
        if all(one.path.read_bytes() != one.content for one in texts):
            secret.unlink()


def _remove_if_empty(folder: Path) -> None:
    with suppress(OSError):
        folder.rmdir()
