"""Which programs a revision may run on this host, and which files it may read.

A revision may do exactly what the local file does, and what that file lists under `allow:`. A program that
the file merely uses is not allowed with other arguments or variables, because it may be a shell.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from functools import cache, cached_property
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from msgspec import Struct
from msgspec.structs import replace

from watchtower.config.chaos_grammar import ActionType
from watchtower.config.document import Table, as_content, as_keys
from watchtower.config.services import ValidService
from watchtower.config.sources import Expansion, at_home, is_local
from watchtower.core.keys import Fault, InvalidValue, Key, KeyPath, ListOf, Section, Value
from watchtower.core.schema.chaos import BuiltIn, Command, HttpCall
from watchtower.core.targets import Target, Trusting
from watchtower.core.values import PEM_FILE, line

_FILE_NOT_ALLOWED: Final = (
    "this host does not allow reading this file",
    "list it under `allow.files` in the host's local file",
)
SECRET_NOT_ALLOWED: Final = (
    "this host does not allow using the secret of the cluster",
    "keep this value in a variable or file of its own",
)
_FILE_OPTIONS: Final = ("template", "keyfile", "subfile", "pgpkey", "pgppub", "pgpprv")
"""The options of apprise URLs that name a file."""
_TEMPLATE_IS_AN_ID: Final = re.compile(r"(?:sendgrid|sendpulse|whatsapp|msg91|onesignal)://(?!.*://)")
_PLAIN_PATH: Final = re.compile(r"(?:/[\w.-]+)+")
"""A path that apprise, which decodes the value and parses it as a URL, reads in the same way as we do."""


def _read_path(text: str) -> str:
    if not text.strip() or not text.isprintable() or "*" in text:
        raise InvalidValue("not a file or folder", "write it like /usr/lib/nagios/plugins, without `*`")
    return text


_PATHS: Final = ListOf(Value(_read_path, "file or folder"), 1000)
ALLOW: Final = Section(
    None,
    Key(_PATHS, "programs that a revision may run, with any arguments", name="exec", default=[]),
    Key(
        ListOf(line(label="name"), 1000),
        "variables that a revision may set for these programs",
        name="env",
        default=[],
    ),
    Key(_PATHS, "files that a revision may read", name="files", default=[]),
)


class Use(Struct, frozen=True):
    """A program to run or a file to read. `listed_in` is the key of `allow:` that can permit `path`."""

    at: KeyPath
    listed_in: str
    path: str
    exactly: Hashable
    """A key that is equal for two uses that do exactly the same."""
    variables: tuple[str, ...] = ()


class Allowance:
    """What the tree of the `local` file allows. Its invalid parts allow nothing."""

    def __init__(
        self, local: Table, environ: Mapping[str, str], folders: list[Path], running: Mapping[str, str] | None
    ) -> None:
        self._local = local
        self._expansion = Expansion(environ, folders, running=running)
        self._folder = folders[0]
        self._identity = cache(_identity)
        sections = {key: one for key, one in local.entries.items() if key in ("cluster", "allow")}
        lists = self._expansion.expand_table(replace(local, entries=sections)).entries.get("allow")
        # A revision could send the secret anywhere, and whoever has it can act as a peer.
        self._secret = {
            self._identity(one) for at, one in self._expansion.inserted if at[:2] == ("cluster", "secret")
        }
        self._lists = ALLOW.read(
            as_content(lists.value, expanded=True) if lists else {}, (), []
        ) or ALLOW.read({}, (), [])

    @cached_property
    def _expanded(self) -> tuple[Table, set[Path | str]]:
        """The whole local file, and what it inserts. It matters only for what `allow:` does not list."""
        tree = self._expansion.expand_table(self._local)
        return tree, {self._identity(one) for at, one in self._expansion.inserted if not is_local(at)}

    def check_insertion(self, source: Path | str) -> None:
        """Raises InvalidValue unless `${}` may insert this file or variable."""
        identity = self._identity(source)
        if identity in self._secret:
            raise InvalidValue(*SECRET_NOT_ALLOWED)
        is_unlisted_file = isinstance(source, Path) and not self._is_listed("files", str(source.absolute()))
        if is_unlisted_file and identity not in self._expanded[1]:
            raise InvalidValue(*_FILE_NOT_ALLOWED)

    def faults(self, wanted: Iterable[Use], uses_of: Callable[[Any], Iterable[Use]]) -> list[Fault]:
        """The uses of a revision that are not allowed. `uses_of` finds those in the local file's content."""
        errors: dict[Hashable, InvalidValue | None] = {}
        unlisted = []
        for use in wanted:
            key = use.listed_in, use.path, use.variables  # thousands of services may name one file
            if key not in errors:
                errors[key] = self._error(use)
            if error := errors[key]:
                unlisted.append((use, error))
        own = (
            {use.exactly for use in uses_of(as_content(self._expanded[0], expanded=True))} if unlisted else ()
        )
        return [Fault(use.at, error) for use, error in unlisted if use.exactly not in own]

    def _error(self, use: Use) -> InvalidValue | None:
        if self._is_listed(use.listed_in, use.path):
            if _resolved(Path(use.path)) in self._secret:
                return InvalidValue(*SECRET_NOT_ALLOWED)
            names = ", ".join(name for name in use.variables if name not in self._lists["env"])
            fix = "list the names under `allow.env` in the host's local file"
            return InvalidValue(f"this host does not allow setting {names}", fix) if names else None
        if use.listed_in == "files":
            return InvalidValue(*_FILE_NOT_ALLOWED)
        if not use.path.startswith("/"):
            fix = "write the same experiment into the host's local file"
            return InvalidValue("this host does not allow this action", fix)
        fix = "list the program under `allow.exec` in the host's local file"
        return InvalidValue("this host does not allow this command", fix)

    def _is_listed(self, key: str, path: str) -> bool:
        if not path.startswith("/") or "\0" in path:
            return False
        # A program such as busybox behaves according to the name of its link, so that must be listed too.
        named = _resolved(Path(path).parent) / Path(path).name
        listed = [self._folder / at_home(one) for one in self._lists[key]]
        roots = [root for one in listed for root in (_resolved(one), _resolved(one.parent) / one.name)]
        return all(any(map(one.is_relative_to, roots)) for one in (named, _resolved(named)))


def _identity(source: Path | str) -> Path | str:
    return _resolved(source) if isinstance(source, Path) else source


def _resolved(path: Path) -> Path:
    """Unlike Path.resolve, this does not raise for a loop of links."""
    return Path(os.path.realpath(path))


def uses(content: Mapping[str, Any], folder: Path) -> Iterator[Use]:
    """The programs and files in expanded `content`, as a ServiceReader returns it."""
    services = content.get("services")
    for name, entry in services.items() if isinstance(services, dict) else ():
        if isinstance(entry, ValidService):
            yield from _target_uses(entry.values["target"], ("services", name))
    for name, entry in _entries(content, "notify"):
        yield from _channel_uses(str(entry.get("url")), ("notify", name, "url"))
        yield from _ca_uses(entry, ("notify", name))
    yield from _ca_uses(content.get("watchdog"), ("watchdog",))
    for name, entry in _entries(content, "status_pages"):
        if logo := entry.get("logo"):
            path = str(folder.absolute() / str(logo))
            yield Use(("status_pages", name, "logo"), "files", path, ("logo", path))
    for name, entry in _entries(content, "chaos"):
        for key in ("action", "restore", "check"):
            action = ActionType().read(entry.get(key), (), [])
            if action and not isinstance(action, (BuiltIn, HttpCall)):
                program = action.argv[0] if isinstance(action, Command) else ""
                yield Use(("chaos", name, key), "exec", program, (action, str(entry.get("on", "local"))))


def _entries(content: Mapping[str, Any], section: str) -> Iterator[tuple[str, dict[str, Any]]]:
    entries = content.get(section)
    for name, entry in entries.items() if isinstance(entries, dict) else ():
        yield name, as_keys(entry)


def _target_uses(target: Target, at: KeyPath) -> Iterator[Use]:
    argv, env = target.invocation()
    if argv:
        yield Use(at, "exec", argv[0], (*argv, *env.items()), tuple(env))
    if path := target.token_file():
        yield Use((*at, "auth", "bearer_file"), "files", path, ("token", path))
    for files in target.pem_files() if isinstance(target, Trusting) else ():
        for key, path in (("ca", files.ca), ("cert", files.cert), ("key", files.key)):
            if path:
                yield Use((*at, *files.at, key), "files", path, ("tls", path))


def _ca_uses(entry: object, at: KeyPath) -> Iterator[Use]:
    if isinstance(entry, dict) and (path := PEM_FILE.read(entry.get("ca"), (), [])):
        yield Use((*at, "ca"), "files", path, ("tls", path))


def _channel_uses(url: str, at: KeyPath) -> Iterator[Use]:
    for option in re.finditer(r"(?=[?&;]([^?&;=]*)=([^&]+))", url):
        name, value = unquote(option[1]).strip().strip("+ ").lower(), unquote(option[2])
        if name in _FILE_OPTIONS and not (name == "template" and _TEMPLATE_IS_AN_ID.match(url)):
            yield Use(at, "files", value if _PLAIN_PATH.fullmatch(value) else "", (name, value))
