"""The form of one service: the fields of its kind, and the keys that a submitted form changes.

Each field is sent with its original text in `was-KEY`. Only a field that differs from that text is written,
so the rest of the entry keeps its spelling and any changes that others made in the meantime.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from msgspec import Struct

from watchtower.core.revisions.editing import FormKey, KindForm, ServiceKeys
from watchtower.core.revisions.service_keys import DOCUMENTS
from watchtower.core.settings import Settings
from watchtower.web.routes import BadBody

BOXES_MAX: Final = 24
"""At most this many names are offered as check boxes. Any other name can be typed."""
SUGGESTIONS_MAX: Final = 1_000
NOBODY: Final = "[]"
_PICKED: Final = ("alert", "needs")
_FEW_KEYS: Final = 3
"""A kind with more keys of its own has them under "More options"."""
_PAIR: Final = re.compile(r"([^:=]+)[:=](.*)")
_SECTIONS: Final = {
    "probe": ("type", "user", "password", "primary", "secondary", "interval", "timeout", "expect", "warn"),
    "alerts": ("alert", "needs", "severity", "runbook"),
    "display": ("title", "group", "labels"),
}


class Field(Struct, frozen=True, kw_only=True):
    """One field of the form.

    `widget` is line, document, lines, select, boxes, or locked for a value that a field would distort.
    `others` are the names without a check box. `kept` are the items of a list that stay as they are.
    """

    key: FormKey
    widget: str
    text: str
    was: str
    choices: Sequence[str] = ()
    others: Sequence[str] = ()
    kept: Sequence[Any] = ()


class ServiceForm:
    """The form for the service `name`, or "" for a new one, from its `written` keys and `sent` fields."""

    def __init__(
        self,
        forms: Sequence[KindForm],
        settings: Settings,
        name: str,
        written: ServiceKeys,
        sent: Mapping[str, str],
    ) -> None:
        self._settings, self._name, self._written, self._sent = settings, name, written, sent
        # If a kind has two forms, the later one is offered, because it has all of the kind's keys.
        self.kinds = {one.kind: one for one in forms}
        running = settings.services.get(name) or settings.paused_services.get(name)
        fitting = [one for one in forms if one.selector in written] or forms
        self._before = next((one for one in fitting if running and one.kind == running.kind), fitting[0])
        self.kinds[self._before.kind] = self._before
        self.kind = self.kinds.get(sent.get("pick") or sent.get("kind", ""), self._before)

    @property
    def dropped(self) -> list[str]:
        """The written keys that the chosen kind does not have."""
        return [
            key for key in self._written if key not in self.kind.allowed and self.kind is not self._before
        ]

    @property
    def unshown(self) -> list[str]:
        """The written keys that have no field, and stay."""
        shown = {"enabled", *self.dropped, *(name.partition(".")[0] for name in self.kind.keys)}
        return [key for key in self._written if key not in shown]

    @property
    def is_edited(self) -> bool:
        """True if any field differs from its original text."""
        return any(map(self._is_changed, self.kind.keys.values()))

    def sort_of(self, receiver: str) -> str:
        """What a choice under `alert` is: escalation, rotation, or the scheme of a channel."""
        settings = self._settings
        if receiver in settings.channels:
            return settings.channels[receiver].schema
        return "escalation" * (receiver in settings.escalations) or "rotation" * (
            receiver in settings.rotations
        )

    def sections(self) -> dict[str, list[Field]]:
        """The fields under probe, alerts, display and more."""
        kind, left = self.kind, dict(self.kind.keys)
        first = (kind.selector, *(kind.own if len(kind.own) <= _FEW_KEYS else ()))
        wanted = _SECTIONS | {
            "probe": (*first, *_SECTIONS["probe"]),
            "more": ("method", "headers", "body", *kind.own, *left),
        }
        return {
            section: [self._field(left.pop(name)) for name in names if name in left]
            for section, names in wanted.items()
        }

    def changes(self) -> ServiceKeys:
        """The keys to set or remove. Raises BadBody."""
        kind, scheme = self.kind, self._sent.get("url", "").partition(":")[0].strip().lower()
        # The scheme decides the kind, so the service would stay what it is, and lose keys that it needs.
        if kind is not self._before and kind.selector == "url" and scheme in self._before.schemes:
            raise BadBody(f"url: for this kind, write it like {kind.examples[0]}")
        keys: ServiceKeys = dict.fromkeys(self.dropped, "")
        for key in filter(self._is_changed, self.kind.keys.values()):
            value = self._typed(key) if self._sent.get(key.name, "").strip() else ""
            if kept := self._kept(key):
                value = [*kept, *value]
            outer, *inner = key.name.split(".")
            keys[outer] = _with(keys.get(outer, self._written.get(outer)), inner, value)
        return keys

    def _is_changed(self, key: FormKey) -> bool:
        text, was = self._sent.get(key.name, ""), self._sent.get(f"was-{key.name}", "")
        if key.name in _PICKED:
            return set(_lines(text)) != set(_lines(was))
        return text != was if key.name in DOCUMENTS else _lines(text) != _lines(was)

    def _typed(self, key: FormKey) -> Any:
        text = self._sent[key.name]
        lines = _lines(text)
        if key.shape == "value":
            return text if key.name in DOCUMENTS else " ".join(lines)
        if key.shape == "map":
            return _pairs(key.name, lines)
        if key.name == "alert" and NOBODY in lines:
            if len(lines) > 1:
                raise BadBody("choose either channels or nobody")
            return []
        return list(dict.fromkeys(lines)) if key.name in _PICKED else lines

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
        return "\n".join(lines) if all(_lines(str(one)) == [one] for one in texts) else None

    def _field(self, key: FormKey) -> Field:
        text = was = self._original(key)
        if text is None or was is None:
            return Field(key=key, widget="locked", text="", was="")
        if key.name in self._sent or f"was-{key.name}" in self._sent:
            text, was = self._sent.get(key.name, ""), self._sent.get(f"was-{key.name}", "")
        if key.name in _PICKED:
            return self._boxes(key, text, was)
        if key.choices:
            # The file may use different capitalization, or a variable.
            choices = [one for one in dict.fromkeys((*key.choices, was, text)) if one]
            return Field(key=key, widget="select", text=text, was=was, choices=choices)
        widget = "document" if key.name in DOCUMENTS else "line" if key.shape == "value" else "lines"
        return Field(key=key, widget=widget, text=text, was=was)

    def _boxes(self, key: FormKey, text: str, was: str) -> Field:
        settings, kept = self._settings, self._kept(key)
        if key.name == "alert":
            names = [*settings.escalations, *settings.rotations, *settings.alert_channels]
        else:
            taken, dependents = [self._name, *(one.get("service") for one in kept)], settings.graph.dependents
            parts = dict.fromkeys((*(one.name for one in settings.watched), *settings.parts))
            names = [name for name in parts if name not in taken]
            names.sort(key=lambda name: -len(dependents.get(name, ())))
        boxes = dict.fromkeys((*_lines(was), *names[:BOXES_MAX], *_lines(text)))
        return Field(
            key=key,
            widget="boxes",
            text=text,
            was=was,
            choices=[name for name in boxes if name != NOBODY],
            others=names[BOXES_MAX:][:SUGGESTIONS_MAX],
            kept=kept,
        )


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


def _lines(text: str) -> list[str]:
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
