"""The output of an importer: the sections of a configuration, and remarks on what is missing from it."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from itertools import count
from typing import Any, Final, NamedTuple

from watchtower.core.formatting import plural, redact
from watchtower.core.settings import PLACEHOLDER_SCHEMA
from watchtower.core.values import NAME
from watchtower.errors import WatchtowerError
from watchtower.importers.text import line, slug
from watchtower.importers.variables import Variables, shown

TITLE_MAX: Final = 120
REMARK_MAX: Final = 2000
MONITORS_MAX: Final = 50_000
"""This exceeds the capacity of one cluster, because the result can be split among several."""


class CannotImport(WatchtowerError):  # noqa: N818 - like InvalidValue
    """A file, or one entry of it, cannot be converted. The message is the reason."""


def check_monitor_count(number: int) -> None:
    """Raise CannotImport if there are too many monitors. Call this before the slow conversion."""
    if number > MONITORS_MAX:
        raise CannotImport(f"more than {MONITORS_MAX:,} monitors; import them in parts")


class Remark(NamedTuple):
    """A note on an entry that was skipped or only partly converted. `kind` is a noun like `monitor`."""

    kind: str
    name: str
    text: str


class Result:
    """A configuration as plain data. Remarks and notes are printed, so they must hold no secret."""

    def __init__(self, source: str) -> None:
        self.source = source
        self.summary = ""
        """The start of the report, if it is not the numbers of monitors, channels and status pages."""
        self.services: dict[str, dict[str, Any]] = {}
        self.drafts: dict[str, dict[str, Any]] = {}
        """Services that are written as comments, because they need a file that is not here."""
        self.channels: dict[str, Any] = {}
        self.sections: dict[str, Any] = {}
        self.comments: dict[str, str] = {}
        self.skipped: list[Remark] = []
        self.lost: list[Remark] = []
        self.notes: list[str] = []
        self.variables = Variables()
        self._noted: set[str] = set()
        self._numbers: dict[str, Iterator[int]] = {}

    def add_service(
        self, name: str, settings: Mapping[str, Any], *, hint: str = "", comment: str = ""
    ) -> str:
        """Add a service without its None values, and return its key, made of `name` or else of `hint`."""
        key = unique_key(name, self.services, slug(hint) or "service", self._numbers)
        service = {setting: value for setting, value in settings.items() if value is not None}
        if name != key and "title" not in service and (title := line(name, TITLE_MAX)):
            service = {"title": title, **service}
        self.services[key] = service
        if len(name) > TITLE_MAX:
            comment = f"{redact(name)}\n{comment}"
        if comment:
            self.comments[key] = comment
        return key

    def add_channel(self, name: str, channel: str | Mapping[str, Any]) -> str:
        """Add a channel, and return its key."""
        key = unique_key(name, self.channels, "channel")
        self.channels[key] = channel
        return key

    def channel(self, key: str) -> dict[str, Any]:
        """A copy of a channel, as a mapping even if it is only a URL."""
        given = self.channels[key]
        return dict(given) if isinstance(given, Mapping) else {"url": given}

    def is_placeholder(self, key: str) -> bool:
        """Whether the channel could not be converted."""
        return str(self.channel(key)["url"]).startswith(f"{PLACEHOLDER_SCHEMA}:")

    def note_variables(self) -> None:
        """List the variables that the configuration uses."""
        if names := ", ".join(sorted(self.variables.required)):
            self.note(f"set these environment variables: {names}")
        if names := ", ".join(sorted(self.variables.optional)):
            self.note(f"these environment variables have a default: {names}")

    def skip(self, kind: str, name: str, reason: str) -> None:
        """Record that an entry was not converted."""
        self.skipped.append(Remark(kind, name, reason))

    def lose(self, kind: str, name: str, what: str) -> None:
        """Record that an entry was converted in part."""
        self.lost.append(Remark(kind, name, what))

    def note(self, text: str) -> None:
        """Record something that the user has to do or to know, once."""
        if text not in self._noted:
            self._noted.add(text)
            self.notes.append(text)

    def report(self) -> list[str]:
        """A summary, then every remark and note; each is one line that is safe to print."""
        pages = len(self.sections.get("status_pages", ()))
        channels = sum(not self.is_placeholder(key) for key in self.channels)
        counts = {"monitor": len(self.services), "channel": channels, "status page": pages}
        lines = [self.summary or ", ".join(plural(number, noun) for noun, number in counts.items())]
        for heading, remarks in (("not converted", self.skipped), ("converted in part", self.lost)):
            if remarks:
                lines[0] += f"; {heading}: {_counted(remarks)}"
                lines += ["", f"{heading.capitalize()}:"]
                lines += (_item(f'{one.kind} "{one.name}": {one.text}') for one in dict.fromkeys(remarks))
        if self.notes:
            lines += ["", "Notes:", *map(_item, self.notes)]
        return lines


def unique_key(
    name: str, taken: Container[str], fallback: str, counters: dict[str, Iterator[int]] | None = None
) -> str:
    """A valid name that is not `taken`: `name` itself if possible.

    If `counters` is reused, the numbering of duplicate names resumes where the previous call stopped.
    """
    stem = slug(name) or fallback
    key = name if NAME.fullmatch(name) else stem
    numbers = count(2) if counters is None else counters.setdefault(stem, count(2))
    while key in taken or key == "cluster":
        key = f"{stem}-{next(numbers)}"
    return key


def _counted(remarks: list[Remark]) -> str:
    names: dict[str, set[str]] = {}
    for remark in sorted(remarks, key=lambda one: one.kind != "monitor"):
        names.setdefault(remark.kind, set()).add(remark.name)
    return ", ".join(plural(len(found), kind) for kind, found in names.items())


def _item(text: str) -> str:
    return f"- {line(redact(shown(text)), REMARK_MAX)}"
