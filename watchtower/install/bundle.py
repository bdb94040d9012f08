"""A bundle: the configuration file and the files that it reads, as a compressed tar archive.

Root unpacks it, so only names and contents are taken from it: no links, owners or modes.
"""

from __future__ import annotations

import gzip
import io
import os
import tarfile
import zlib
from collections.abc import Iterable, Iterator, Mapping
from glob import glob
from pathlib import Path, PurePosixPath
from typing import Final

from msgspec import Struct

from watchtower import installed
from watchtower.config.allow import ALLOW
from watchtower.config.document import as_content
from watchtower.config.loader import expand
from watchtower.config.sources import Sources, at_home
from watchtower.core.formatting import clean
from watchtower.core.settings import Settings
from watchtower.errors import ConfigError

SECRETS: Final = "secrets"
"""This folder is packed whole if `allow.files` lists it: a revision may read any file in it."""
BYTES_MAX: Final = 64 * 2**20
FILES_MAX: Final = 20_000
_TOO_LARGE: Final = f"a bundle holds at most {FILES_MAX:,} files and {BYTES_MAX // 2**20} MiB"


class Contents(Struct, frozen=True):
    """The `files` of a bundle by name. `left_out` lists other files and variables that a host needs."""

    files: dict[str, bytes]
    left_out: list[str]


def gather(config: Path, settings: Settings, environ: Mapping[str, str]) -> Contents:
    """Collect the files that a valid configuration names by relative paths. Raises ConfigError, OSError."""
    # Starting from a relative path, a path is absolute only if it is written that way.
    config = Path(os.path.relpath(config))
    files, left_out, size = {installed.CONFIG.name: config.read_bytes()}, [], 0
    for source in dict.fromkeys(needed_sources(config, settings, environ)):
        if isinstance(source, str) or source.is_absolute():
            left_out.append(str(source))
            continue
        name = os.path.relpath(source, config.parent)
        if not _is_allowed(name) or name == installed.CONFIG.name:
            raise ConfigError(f"{source} cannot be in a bundle: move it into the folder {SECRETS}")
        size += source.stat().st_size + 4 * tarfile.BLOCKSIZE
        if size + len(files[installed.CONFIG.name]) > BYTES_MAX or len(files) >= FILES_MAX:
            raise ConfigError(f"{source}: {_TOO_LARGE}")
        files[name] = source.read_bytes()
    return Contents(files, left_out)


def needed_sources(config: Path, settings: Settings, environ: Mapping[str, str]) -> Iterator[Path | str]:
    """The files and variables that a valid file, or a revision on its host, may read."""
    sources = Sources(config, environ)
    yield from (Path(included.name) for included in sources.files[1:])
    tree, expansion, _ = expand(sources, environ)
    inserted = (source for _, source in expansion.inserted)
    yield from (source for source in inserted if isinstance(source, Path) or source in environ)
    yield from (config.parent / at_home(one.logo_path) for one in settings.status_pages.values() if one.logo)
    allowed = ALLOW.read(as_content(tree, expanded=True).get("allow") or {}, (), [])
    if allowed and Path(SECRETS) in map(Path, allowed["files"]):
        # Path.rglob would enter hidden folders, such as .git.
        found = glob(f"{SECRETS}/**", root_dir=config.parent, recursive=True)  # noqa: PTH207 - as above
        yield from (path for name in sorted(found) if (path := config.parent / name).is_file())


def pack(files: Mapping[str, bytes]) -> bytes:
    """The archive. Equal files give equal bytes."""
    members = ((name, content, 0o600) for name, content in files.items())
    return gzip.compress(tar_of(members, modified_wall=0), mtime=0)


def tar_of(files: Iterable[tuple[str, bytes, int]], *, modified_wall: int) -> bytes:
    """An uncompressed archive of files, each given by its name, content and mode."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, content, mode in files:
            member = tarfile.TarInfo(name)
            member.size, member.mode, member.mtime = len(content), mode, modified_wall
            archive.addfile(member, io.BytesIO(content))
    return packed.getvalue()


def unpack(path: Path) -> dict[str, bytes]:
    """The files of the bundle at `path`. Raises ConfigError and OSError."""
    try:
        # Read to its end, where gzip has the checksum.
        with gzip.open(path) as compressed:
            packed = compressed.read(BYTES_MAX + 1)
        if len(packed) > BYTES_MAX:
            raise ConfigError(f"{path}: {_TOO_LARGE}")
        with tarfile.open(fileobj=io.BytesIO(packed), mode="r:") as archive:
            files = dict(_files(archive, path))
    except (gzip.BadGzipFile, EOFError, zlib.error, tarfile.TarError):
        files = {}
    if installed.CONFIG.name not in files:
        raise ConfigError(f"{path} is not a bundle, or is damaged. `watchtower bundle` writes one.")
    return files


def _files(archive: tarfile.TarFile, path: Path) -> Iterator[tuple[str, bytes]]:
    for number, member in enumerate(one for one in archive if not one.isdir()):
        if number >= FILES_MAX:
            raise ConfigError(f"{path}: {_TOO_LARGE}")
        is_plain = member.isfile() and not member.issparse() and _is_allowed(member.name)
        if not is_plain or (content := archive.extractfile(member)) is None:
            raise ConfigError(f"{path}: a bundle cannot contain {clean(member.name)}")
        yield str(PurePosixPath(member.name)), content.read()


def _is_allowed(name: str) -> bool:
    path = PurePosixPath(name)
    # The chaos agent runs the commands in its two files as root.
    reserved = (installed.VARIABLES.name, installed.CHECKSUMS.name, "agent.yaml", "agent.env")
    is_inside = bool(path.parts) and not path.is_absolute() and ".." not in path.parts
    return is_inside and name.isprintable() and path.parts[0] not in reserved
