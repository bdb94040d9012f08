"""Kinds from other packages: finds them by their entry points, and imports one when a file names it.

The name of an entry point is that of its kind, and the kind's schemes begin with it. So no package has to be
imported to find another. Nothing here runs for a file with only built-in kinds.
"""

from __future__ import annotations

import re
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import redirect_stdout, suppress
from importlib import import_module, invalidate_caches
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, cast

import msgspec
from msgspec import Struct

from watchtower.core.formatting import clean, joined
from watchtower.core.keys import InvalidValue
from watchtower.core.secret import decode_secret, encode_secret
from watchtower.core.targets import Target
from watchtower.outbound.threads import Threads
from watchtower.probes.kind import Field, ProbeKind

GROUP: Final = "watchtower.kinds"
IMPORT_MAX_S: Final = 10.0
SCAN_KEPT_S: Final = 5.0
"""A file may have hundreds of services of a missing kind, and a scan reads a file of every package."""
KIND_NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,31}")
_NOT_OF_A_PACKAGE: Final = sys.stdlib_module_names | {"watchtower"}
_REPAIR: Final = "repair that package, and restart the peer if it runs"


class Entry(Struct, frozen=True):
    """An entry point. `project` is the name of its package for pip."""

    name: str
    project: str
    module: str
    attribute: str

    def error(self, why: str, fix: str = _REPAIR) -> InvalidValue:
        """The error for a kind that cannot be used."""
        return InvalidValue(clean(f"the kind `{self.name}` of the package {self.project} {why}"), fix)

    def import_error(self, error: BaseException) -> InvalidValue:
        """The error for an import that has failed."""
        is_harmless = isinstance(error, (ImportError, SyntaxError, AttributeError))
        return self.error(f"cannot be imported: {error if is_harmless else described(error)}")


class Packages:
    """The installed kinds. One that was imported stays, even if its package is removed. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._entries: dict[str, list[Entry]] = {}
        self._folders: object = None
        self._scanned_s = 0.0
        self._imports: dict[str, Future[ProbeKind]] = {}
        self.loaded: dict[str, tuple[Entry, ProbeKind]] = {}
        """It is replaced and never changed, so that other threads can read it without the lock."""

    def names(self) -> list[str]:
        """The names of all kinds, without importing any."""
        return sorted({*self._scan(), *self.loaded})

    def entry(self, name: str) -> Entry:
        """The entry point of a kind. Raises InvalidValue."""
        if name in self.loaded:
            return self.loaded[name][0]
        entries = self._scan().get(name)
        if not entries:
            raise InvalidValue(f"no installed package has the kind `{name}`", "install its package")
        if len(entries) > 1:
            projects = joined(sorted(entry.project for entry in entries))
            raise InvalidValue(f"the packages {projects} each have a kind `{name}`", "keep one of them")
        return entries[0]

    def load(self, name: str) -> ProbeKind:
        """The kind called `name`. Blocks for up to IMPORT_MAX_S. Raises InvalidValue."""
        if name in self.loaded:
            return self.loaded[name][1]
        with self._lock:
            entry = self.entry(name)
            if name not in self._imports:
                self._imports[name] = _import(entry)
                self._scanned_s = time.monotonic()  # a slow failure is not repeated for the next service
            outcome = self._imports[name]
            if not outcome.done():
                raise entry.error(f"was not imported within {IMPORT_MAX_S:.0f} s")
            if error := outcome.exception():
                raise (
                    error.with_traceback(None)
                    if isinstance(error, InvalidValue)
                    else entry.import_error(error)
                )
            self.loaded = self.loaded | {name: (entry, outcome.result())}
            return outcome.result()

    def has(self, name: str) -> bool:
        """Whether a package has a kind of this name."""
        return name in self.loaded or name in self._scan()

    def owners(self, scheme: str) -> Iterator[str]:
        """The kinds that may have this URL scheme, the one of that very name first."""
        return filter(self.has, _stems(scheme))

    def _scan(self) -> dict[str, list[Entry]]:
        folders = [_changed_ns(folder) for folder in sys.path]
        with self._lock:
            if folders != self._folders or time.monotonic() > self._scanned_s + SCAN_KEPT_S:
                invalidate_caches()  # else a package that is installed while the peer runs may not be found
                self._entries = _entry_points()
                self._folders = folders
                self._scanned_s = time.monotonic()
                self._imports = {name: one for name, one in self._imports.items() if not _has_failed(one)}
            return self._entries


INSTALLED: Final = Packages()


def _stems(scheme: str) -> tuple[str, ...]:
    """The names that a kind with this scheme can have: `ldap` for `ldap`, `ldaps` and `ldap+tls`."""
    stem = scheme.partition("+")[0]
    return tuple(dict.fromkeys((stem, stem.removesuffix("s"))))


def _changed_ns(folder: str) -> int:
    with suppress(OSError):
        return Path(folder).stat().st_mtime_ns
    return 0


def _has_failed(outcome: Future[ProbeKind]) -> bool:
    return outcome.done() and outcome.exception() is not None


def _entry_points() -> dict[str, list[Entry]]:
    """Unlike `entry_points()`, this survives damaged metadata, and an empty folder left by an upgrade."""
    from importlib.metadata import distributions  # noqa: PLC0415 - slow, and few files need it

    found: dict[str, list[Entry]] = {}
    projects = set()
    for distribution in distributions():
        with suppress(Exception):  # a package with damaged metadata has no kinds
            points = distribution.entry_points.select(group=GROUP)
            project = re.sub(r"[-_.]+", "-", distribution.name).lower() if points else ""
            if project in projects:  # it is on the path twice, and Python imports the first
                continue
            projects.add(project)
            for point in points:
                found.setdefault(point.name, []).append(
                    Entry(point.name, project, point.module, point.attr or "")
                )
    return {name: entries for name, entries in found.items() if KIND_NAME.fullmatch(name)}


def _import(entry: Entry) -> Future[ProbeKind]:
    """Import in a thread, because it may hang. What it prints must not get into JSON on standard output."""
    with redirect_stdout(sys.stderr):
        outcome = Threads("import").submit(lambda: _imported(entry))
        with suppress(TimeoutError):
            outcome.exception(IMPORT_MAX_S)
    return outcome


def _imported(entry: Entry) -> ProbeKind:
    try:
        module = import_module(entry.module)
        kind: Any = attrgetter(entry.attribute)(module) if entry.attribute else module
        flaw = _flaw(kind, entry.name)
    except BaseException as error:  # noqa: BLE001 - even sys.exit() must not end this process
        raise entry.import_error(error) from None
    if flaw:
        raise entry.error(flaw)
    return cast("ProbeKind", kind)


def _flaw(kind: object, name: str) -> str:
    """What is wrong with the object of an entry point, or ""."""
    if not isinstance(kind, ProbeKind):
        return f"is a {type(kind).__name__}, not a ProbeKind"
    if not {Struct, Target} <= set(getattr(kind.target, "__mro__", ())):
        return "needs a target that is both a Struct and a Target"
    config, schemes = kind.target.__struct_config__, (*kind.schemes, *kind.driver_schemes)
    needs = {
        f'a target with tag_field="kind" and tag="{name}"': (config.tag_field, config.tag) == ("kind", name),
        "a target with frozen=True": config.frozen and not config.array_like,
        "a `probe`": callable(kind.probe) or isinstance(kind.probe, str),
        "a `selector` or `schemes`": kind.selector or kind.schemes,
        "both `schemes` and `parse_url`": bool(kind.schemes) == bool(kind.parse_url),
        f"`schemes` such as {name}, {name}s or {name}+tls": all(name in _stems(one) for one in schemes),
        "`fields` that are each a Field": all(isinstance(field, Field) for field in kind.fields),
        "an example in `syntax` of each way to write it": _has_examples(kind),
    }
    return next((f"needs {what}" for what, is_met in needs.items() if not is_met), "")


def _has_examples(kind: ProbeKind) -> bool:
    of_selector = [example.startswith(f"{kind.name}: ") for example in kind.syntax]
    return (any(of_selector) or not kind.selector) and not (kind.schemes and all(of_selector))


def described(error: BaseException) -> str:
    """The type of an error and where it was raised. Its message may quote a secret."""
    places = [
        (Path(frame.f_code.co_filename), line)
        for frame, line in traceback.walk_tb(error.__traceback__)
        if frame.f_globals.get("__name__", "").partition(".")[0] not in _NOT_OF_A_PACKAGE
    ]
    if not places:
        return type(error).__name__
    file, line = places[-1]
    return f"{type(error).__name__} in {file.name}, line {line}"


class PackedTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind", tag="packed"):
    """The target of the kind `name` as a worker receives it.

    The worker imports the package later: that may be slow, or the package may have been removed or changed
    since the peer imported it. Neither must hold up the other services.
    """

    name: str
    content: bytes

    def unpacked(self) -> Target:
        """The target itself. Blocks as `Packages.load` does. Raises InvalidValue."""
        kind = INSTALLED.load(self.name)
        try:
            return msgspec.msgpack.decode(self.content, type=kind.target, dec_hook=decode_secret)
        except Exception:  # noqa: BLE001 - the target may have a __post_init__
            raise INSTALLED.entry(self.name).error("has changed", "restart this peer") from None

    def endpoint(self) -> tuple[str, int] | None:
        """That of the target, once its package is imported."""
        with suppress(InvalidValue):
            return self.unpacked().endpoint() if self.name in INSTALLED.loaded else None
        return None


def check_target(target: Target, kind: ProbeKind) -> None:
    """Try what the peer will do with a target, so that a flaw is an error of the file. Raises anything."""
    entry = INSTALLED.entry(kind.name)
    if type(target) is not kind.target:
        raise entry.error(f"returns a {type(target).__name__}, not its target")
    try:
        content = msgspec.msgpack.encode(target, enc_hook=encode_secret)
        is_kept = {msgspec.msgpack.decode(content, type=kind.target, dec_hook=decode_secret)} == {target}
    except (TypeError, msgspec.MsgspecError):
        is_kept = False
    if not is_kept:
        raise entry.error("has a target that is not hashable, or whose values do not fit their types")
    texts = (target.instance(), target.public_address(), target.hostname(), *target.secrets())
    msgspec.convert((texts, target.endpoint()), tuple[list[str], tuple[str, int] | None])
