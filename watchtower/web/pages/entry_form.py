"""What the forms of a service, a channel and a status page share: fields, and the keys that they change.

Each field is sent with its original text in `was-KEY`. Only a field that differs from that text is written,
so the rest of the entry keeps its spelling and any changes that others made in the meantime.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, count
from typing import Any, ClassVar, Final

from msgspec import Struct

from watchtower.core.revisions.editing import Editor, FormKey, KindForm, ServiceKeys
from watchtower.core.revisions.service_keys import DOCUMENTS
from watchtower.core.settings import Settings
from watchtower.core.values import NAME, similar_name
from watchtower.web.pages import typed_secrets
from watchtower.web.routes import BadBody

NOBODY: Final = "[]"
PICKED: Final = ("alert", "needs")
_PAIR: Final = re.compile(r"([^:=]+)[:=](.*)")
_NUMBER: Final = re.compile(r"[0-9]+(?:\.[0-9]+)?")
_STEM_MAX: Final = 56
"""This leaves room in a name for the number that makes it unique."""


class Field(Struct, frozen=True, kw_only=True):
    """One field of the form.

    `widget` is line, password, document, lines, select, boxes, or locked if a field would distort the value.
    `others` are the names without a check box. `kept` are the items of a list that stay as they are.
    """

    key: FormKey
    widget: str
    text: str
    was: str
    choices: Sequence[str] = ()
    others: Sequence[str] = ()
    kept: Sequence[Any] = ()


class EntryForm(ABC):
    """The form for the entry `name`, or "" for a new one, from its `written` keys and `sent` fields.

    A new entry that is a clone has the `written` keys of the entry `original`.
    `shown` has the sent fields without their secrets. An error of one field begins with its key and a colon.
    """

    section: ClassVar[str]
    noun: ClassVar[str]
    template: ClassVar[str]

    def __init__(
        self,
        forms: Sequence[KindForm],
        settings: Settings,
        name: str,
        written: ServiceKeys,
        sent: Mapping[str, str],
        *,
        original: str = "",
    ) -> None:
        self.original = original
        self._settings, self.name, self._written = settings, name, written
        self._sent = typed_secrets.restored(sent, settings)
        keys = (key for one in forms for key in one.keys.values())
        self.shown = typed_secrets.hidden(self._sent, keys, settings)
        # If a kind has two forms, the later one is offered, because it has all of the kind's keys.
        self.kinds = {one.kind: one for one in forms}
        self._before = self._written_kind(forms)
        self.kinds[self._before.kind] = self._before
        self.kind = self.kinds.get(sent.get("pick") or sent.get("kind", ""), self._before)

    @classmethod
    async def read(cls, editor: Editor, name: str) -> ServiceKeys | None:
        """The written keys of an entry, masked; None if there is none."""
        entry = await editor.entry(name, cls.section)
        return entry.keys if entry else None

    @abstractmethod
    async def edited(self, editor: Editor, name: str, keys: ServiceKeys | None) -> str:
        """The whole text with these keys set, or for None without the entry."""

    @abstractmethod
    def _layout(self) -> Mapping[str, Sequence[str]]:
        """The keys in each part of the page. A key is shown where it comes first."""

    @abstractmethod
    def _titles(self) -> Mapping[str, str]:
        """The names that a new entry cannot have, each with its title or ""."""

    async def removal_refusal(self, _editor: Editor, /) -> str:
        """Why the entry cannot be removed, or "" to leave that to the plan."""
        return ""

    async def tried(self, _editor: Editor, _name: str, _text: str, /) -> object:
        """The outcome of trying the entry in a valid text, for the template."""
        return None

    def _written_kind(self, forms: Sequence[KindForm]) -> KindForm:
        return next((one for one in reversed(forms) if one.selector in self._written), forms[0])

    @property
    def dropped(self) -> list[str]:
        """The written keys that saving removes."""
        return []

    @property
    def unshown(self) -> list[str]:
        """The written keys that have no field, and stay."""
        shown = {"enabled", *self.dropped, *(name.partition(".")[0] for name in self.kind.keys)}
        return [key for key in self._written if key not in shown]

    @property
    def _typed_name(self) -> str:
        return " ".join(self._sent.get("name", "").split())

    def new_name(self) -> str:
        """The typed name if it is valid, else a free one that is derived from it. Raises BadBody."""
        typed, titles = self._typed_name, self._titles()
        if not typed or "://" in typed or typed_secrets.HIDDEN in typed:
            raise BadBody(f"name: write what you call this {self.noun}")
        if NAME.fullmatch(typed):
            return typed
        stem = similar_name(typed)[:_STEM_MAX] or similar_name(self.noun)
        names = chain([stem], (f"{stem}-{number}" for number in count(2)))
        # A form that is sent twice gets the same name, and is refused.
        return next(name for name in names if titles.get(name, typed) == typed)

    def sections(self) -> dict[str, list[Field]]:
        """The fields in each part of the page."""
        left = dict(self.kind.keys)
        return {
            section: [self._field(left.pop(name)) for name in names if name in left]
            for section, names in self._layout().items()
        }

    def changes(self) -> ServiceKeys:
        """The keys to set or remove. Raises BadBody."""
        keys: ServiceKeys = dict.fromkeys(self.dropped, "")
        for key in filter(self._is_changed, self.kind.keys.values()):
            if typed_secrets.HIDDEN in self._sent.get(key.name, ""):
                raise BadBody(f"{key.name}: type the hidden part again, because it or the address changed")
            value = self._typed(key) if self._sent.get(key.name, "").strip() else ""
            if kept := self._kept(key):
                value = [*kept, *value]
            outer, *inner = key.name.split(".")
            keys[outer] = _with(keys.get(outer, self._written.get(outer)), inner, value)
        if not self.name and "title" in self.kind.keys and not NAME.fullmatch(self._typed_name):
            keys["title"] = keys.get("title") or literal(self._typed_name)
        return keys

    def _is_changed(self, key: FormKey) -> bool:
        text, was = self._sent.get(key.name, ""), self._sent.get(f"was-{key.name}", "")
        if key.name in PICKED:
            return set(lines_of(text)) != set(lines_of(was))
        return text != was if key.name in DOCUMENTS else lines_of(text) != lines_of(was)

    def _typed(self, key: FormKey) -> Any:
        text = self._sent[key.name]
        lines = lines_of(text)
        if key.is_duration and _NUMBER.fullmatch(text.strip()):
            return f"{text.strip()}s"
        if key.shape == "value":
            return text if key.name in DOCUMENTS else " ".join(lines)
        if key.shape == "map":
            return _pairs(key.name, lines)
        if key.name == "alert" and NOBODY in lines:
            if len(lines) > 1:
                raise BadBody("choose either channels or nobody")
            return []
        return list(dict.fromkeys(lines)) if key.name in PICKED else lines

    def _value(self, key: FormKey) -> Any:
        value: Any = self._written
        for name in key.name.split("."):
            value = value.get(name, "") if isinstance(value, dict) else ""
        return [value] if key.shape == "list" and value and not isinstance(value, list) else value

    def _kept(self, key: FormKey) -> list[Any]:
        """The needs with `any_of` or `degraded`, which the form cannot edit."""
        return [one for one in self._value(key) if isinstance(one, dict)] if key.name == "needs" else []

    def _original(self, key: FormKey) -> str | None:
        """The written value as the text of a field; None if it would not be read back the same."""
        value = self._value(key)
        if key.name == "alert" and value == []:
            return NOBODY
        if isinstance(value, str):
            return value if key.name in DOCUMENTS or len(value.splitlines()) <= 1 else None
        if isinstance(value, dict):
            texts = [one for one in value.values() if one]
            lines = [f"{name}{': ' if key.name == 'headers' else '='}{one}" for name, one in value.items()]
        else:
            texts = lines = [one for one in value if one not in self._kept(key)]
        return "\n".join(lines) if all(lines_of(str(one)) == [one] for one in texts) else None

    def _field(self, key: FormKey) -> Field:
        text = was = self._original(key)
        if text is None or was is None:
            return Field(key=key, widget="locked", text="", was="")
        if key.name in self._sent or f"was-{key.name}" in self._sent:
            text, was = self.shown.get(key.name, ""), self._sent.get(f"was-{key.name}", "")
        if key.choices:
            # The file may use different capitalization, or a variable.
            choices = [one for one in dict.fromkeys((*key.choices, was, text)) if one]
            return Field(key=key, widget="select", text=text, was=was, choices=choices)
        widget = "document" if key.name in DOCUMENTS else "line" if key.shape == "value" else "lines"
        return Field(key=key, widget=widget, text=text, was=was)


def literal(text: str) -> str:
    """`text` as it is written in a file, so that no `${}` in it is expanded."""
    return text.replace("${", "$${")


def sent_texts(fields: Iterable[tuple[str, object]]) -> dict[str, str]:
    """A text for each field. Check boxes, and the names typed beside them, become its lines."""
    found: dict[str, list[str]] = {}
    for name, value in fields:
        if isinstance(value, str):
            lines = value.replace(",", " ").split() if name.startswith("more-") else [value]
            found.setdefault(name.removeprefix("more-"), []).extend(lines)
    return {name: "\n".join(lines).replace("\r\n", "\n") for name, lines in found.items()}


def _with(section: Any, path: Sequence[str], value: Any) -> Any:
    """`section` with `value` at `path`. A section that becomes empty is removed like an empty value."""
    if not path:
        return value
    entries = dict(section) if isinstance(section, dict) else {}
    entries[path[0]] = _with(entries.get(path[0]), path[1:], value)
    return {name: one for name, one in entries.items() if one or name != path[0]} or ""


def lines_of(text: str) -> list[str]:
    """The lines of a field that are not empty."""
    return [line.strip() for line in text.splitlines() if line.strip()]


def _pairs(key: str, lines: list[str]) -> dict[str, str]:
    """Parse `name=value` lines. Errors give the line number but not the text, which may be a secret."""
    pairs: dict[str, str] = {}
    for number, line in enumerate(lines, 1):
        pair = _PAIR.fullmatch(line)
        if pair is None:
            raise BadBody(f"{key}, line {number}: write name=value")
        if pair[1].strip() in pairs:
            raise BadBody(f"{key}, line {number}: an earlier line has this name")
        pairs[pair[1].strip()] = pair[2].strip()
    return pairs
