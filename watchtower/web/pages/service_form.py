"""The form of one service: the fields of its kind, and the services and channels to choose from."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from watchtower.core.keys import InvalidValue
from watchtower.core.revisions.editing import SERVICES, Editor, FormKey, KindForm, ServiceKeys
from watchtower.core.revisions.service_keys import SWITCHES, removal_refusal
from watchtower.core.revisions.typed_targets import carried_host, target_for
from watchtower.core.settings import CLUSTER_SUBJECT, Settings
from watchtower.web.pages import page_contains
from watchtower.web.pages.entry_form import NOBODY, PICKED, EntryForm, Field, lines_of, literal
from watchtower.web.routes import BadBody

BOXES_MAX: Final = 24
"""At most this many names are offered as check boxes. Any other name can be typed."""
SUGGESTIONS_MAX: Final = 1_000
_CONTAINS: Final = page_contains.KEY.name
_SECTIONS: Final = {
    "probe": (_CONTAINS, "type", "region", "user", "password", "topic", "primary", "secondary", "interval"),
    "notify": ("alert",),
    "conditions": ("expect", "warn", "timeout"),
    "alerts": ("needs", "severity", "runbook"),
    "display": ("title", "group", "labels"),
}


class ServiceForm(EntryForm):
    """The form of a service."""

    section, noun, template = SERVICES, "service", "revisions_service.html"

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
        forms = [
            replace(one, keys=one.keys | {_CONTAINS: page_contains.KEY}) if one.kind == "http" else one
            for one in forms
        ]
        super().__init__(forms, settings, name, written, sent, original=original)
        self._carry_host()

    def _carry_host(self) -> None:
        """Fill in the field of a kind that was just picked, if the host was typed into another field."""
        before, key = self.kinds.get(self._sent.get("kind", "")), self.kind.selector
        if before and "pick" in self._sent and key not in self._sent and key not in self._written:
            fields = {key: carried_host(before, self.kind, self.shown.get(before.selector, ""))}
            self._sent, self.shown = {**self._sent, **fields}, {**self.shown, **fields}

    def add_need(self, name: str) -> None:
        """Tick `name` beside the needs that are written. Raises BadBody."""
        written = self._original(self.kind.keys["needs"])
        if written is None:
            raise BadBody("needs: a form cannot change this key as it is written; edit the file")
        fields = {"needs": f"{written}\n{literal(name)}", "was-needs": written}
        self._sent, self.shown = {**self._sent, **fields}, {**self.shown, **fields}

    def _written_kind(self, forms: Sequence[KindForm]) -> KindForm:
        name = self.original or self.name
        running = self._settings.services.get(name) or self._settings.paused_services.get(name)
        fitting = [one for one in forms if one.selector in self._written] or forms
        return next((one for one in fitting if running and one.kind == running.kind), fitting[0])

    @property
    def dropped(self) -> list[str]:
        """The written keys that the chosen kind does not have."""
        return [
            key for key in self._written if key not in self.kind.allowed and self.kind is not self._before
        ]

    def sort_of(self, receiver: str) -> str:
        """What a choice under `alert` is: escalation, rotation, or the scheme of a channel."""
        settings = self._settings
        if receiver in settings.channels:
            return settings.channels[receiver].schema
        if receiver in settings.escalations:
            return "escalation"
        return "rotation" if receiver in settings.rotations else ""

    def _layout(self) -> Mapping[str, Sequence[str]]:
        kind = self.kind
        first = (kind.selector, *(kind.own if kind.kind in ("heartbeat", "udp") else ()))
        return _SECTIONS | {
            "probe": (*first, *_SECTIONS["probe"]),
            "more": ("method", "headers", "body", *kind.own, *kind.keys),
        }

    def _titles(self) -> Mapping[str, str]:
        services = self._settings.services | self._settings.paused_services
        former = (name for one in services.values() for name in one.formerly)
        reserved = dict.fromkeys((CLUSTER_SUBJECT, *self._settings.parts, *former), "")
        return reserved | {name: one.title for name, one in services.items()}

    def changes(self) -> ServiceKeys:
        """The keys to set or remove. A clone also sets those of its original. Raises BadBody."""
        return (self._written if self.original else {}) | self._edits()

    def _edits(self) -> ServiceKeys:
        keys = super().changes()
        text, others = self._expected()
        typed = keys.pop(_CONTAINS, None)
        # A script that posts `expect` without the field means the whole list.
        if not self._sent.keys() & {_CONTAINS, f"was-{_CONTAINS}"} and "expect" in keys:
            return keys
        if typed is None and text and _CONTAINS not in self.kind.keys:
            typed = ""
        if typed is not None or "expect" in keys:
            others = keys.get("expect", others) or []
            keys["expect"] = page_contains.combined(text if typed is None else typed, others) or ""
        return keys

    def _expected(self) -> tuple[str, list[str]]:
        """The written `expect`, as the text for "Page contains" and the other conditions."""
        expect = super()._value(FormKey(name="expect", shape="list", doc="")) or []
        return page_contains.split(expect) if _CONTAINS in self._before.keys else ("", expect)

    def _value(self, key: FormKey) -> Any:
        if key.name in (_CONTAINS, "expect"):
            text, others = self._expected()
            return text if key.name == _CONTAINS else others
        return super()._value(key)

    def _is_changed(self, key: FormKey) -> bool:
        # The scheme decides the kind, so another kind needs the URL written anew.
        is_for_other_kind = key.name == self.kind.selector == "url" and self.kind is not self._before
        return (is_for_other_kind and "url" in self._sent) or super()._is_changed(key)

    def _typed(self, key: FormKey) -> Any:
        value = super()._typed(key)
        if key.name != self.kind.selector or key.shape != "value" or self._names_its_kind(value):
            return value
        try:
            return target_for(self.kind, value)
        except InvalidValue as error:
            raise BadBody(f"{key.name}: {error.what}; {error.fix}") from None

    def _names_its_kind(self, url: str) -> bool:
        """True if the scheme of `url` decides, because nobody has chosen a kind: the form opens with HTTP."""
        is_chosen = self.kind is not self._before or (self.kind.kind != "http" and "kind" in self._sent)
        scheme, _, rest = url.lower().partition(":")
        is_known = any(scheme in one.schemes for one in self.kinds.values())
        is_port = rest.partition("/")[0].isdigit()
        return not is_chosen and (rest.startswith("//") or (is_known and bool(rest) and not is_port))

    async def edited(self, editor: Editor, name: str, keys: ServiceKeys | None) -> str:
        """The whole text with these keys set, or for None without the service."""
        return (await editor.with_service(name, keys)).text

    async def removal_refusal(self, editor: Editor) -> str:
        """Why the service cannot be removed, or ""."""
        return removal_refusal(self.name, await editor.dependents(self.name), self._settings)

    async def tried(self, editor: Editor, name: str, text: str) -> object:
        """One probe from each peer, even of a paused service."""
        if name in self._settings.paused:
            text = await self.edited(editor, name, self.changes() | SWITCHES["resume"])
        return await editor.try_service(text, name)

    def _field(self, key: FormKey) -> Field:
        field = super()._field(key)
        is_picked = key.name in PICKED and field.widget != "locked"
        return self._boxes(key, field.text, field.was) if is_picked else field

    def _boxes(self, key: FormKey, text: str, was: str) -> Field:
        settings, kept = self._settings, self._kept(key)
        if key.name == "alert":
            names = [*settings.escalations, *settings.rotations, *settings.alert_channels]
        else:
            taken, dependents = [self.name, *(one.get("service") for one in kept)], settings.graph.dependents
            parts = dict.fromkeys((*(one.name for one in settings.watched), *settings.parts))
            names = [name for name in parts if name not in taken]
            names.sort(key=lambda name: -len(dependents.get(name, ())))
        boxes = dict.fromkeys((*lines_of(was), *names[:BOXES_MAX], *lines_of(text)))
        return Field(
            key=key,
            widget="boxes",
            text=text,
            was=was,
            choices=[name for name in boxes if name != NOBODY],
            others=names[BOXES_MAX:][:SUGGESTIONS_MAX],
            kept=kept,
        )
