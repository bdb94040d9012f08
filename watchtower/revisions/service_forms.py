"""Describes the declared keys of services, channels and status pages for the forms in the browser."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from watchtower.config.document import Parse, parse
from watchtower.config.masking import parsed
from watchtower.config.parts import SERVICE_KEYS
from watchtower.config.schema import CHANNEL_KEYS
from watchtower.config.services import Form, forms, loaded_forms, package_forms
from watchtower.core.formatting import joined
from watchtower.core.keys import InvalidValue, Key, ListOf, MapOf, Section
from watchtower.core.revisions.editing import FormKey, KindForm
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.values import FLAG
from watchtower.errors import ConfigError
from watchtower.probes import kinds
from watchtower.probes.kinds.packages import INSTALLED
from watchtower.revisions.channel_edits import MAIL_MODES
from watchtower.revisions.service_edits import masked_content

_LEFT_OUT: Final = frozenset(
    {*SERVICE_KEYS, "enabled", "formerly", "confirm.peers", "before", "login_reuse", "login_retry"}
    - {"needs"}
)
"""Forms omit the keys that only the audit reads, that have their own button, or that fit no field."""
_CROSS_REFERENCE: Final = re.compile(r"(?:^|[,;.] )(?:else )?[Ss]ee \[[^]]*\]\([^)]*\)| \(\[how\]\([^)]*\)\)")
_LINK: Final = re.compile(r"\[([^]]*)\]\([^)]*\)")
_EMPHASIS: Final = re.compile(r"\*(\w+)\*")
_MAIL: Final = (
    FormKey(name="server", doc="the SMTP server of your mail provider"),
    FormKey(name="port", doc="", default="587, with TLS 465, unencrypted 25"),
    FormKey(name="encryption", doc="", default="STARTTLS, on port 465 TLS", choices=tuple(MAIL_MODES)),
    FormKey(name="user", doc="leave it empty if the server needs no login"),
    FormKey(name="password", doc="type it as it is, without escapes. It is not shown again", is_secret=True),
    FormKey(name="to", doc="one or several addresses, separated by commas or on lines of their own"),
    FormKey(name="from", doc="an address that this server lets you send from", default="the user"),
)


def kind_forms(text: str, parse: Parse = parse, picked: str = "") -> tuple[KindForm, ...]:
    """The form of each kind in registry order, with the `defaults:` of a valid text. Raises ConfigError.

    A kind from another package has only its name, unless it is in use or `picked`.
    """
    names = [name for name in INSTALLED.names() if not kinds.is_built_in(name)]
    try:
        if picked in names:
            package_forms(picked)
    except InvalidValue as error:
        raise ConfigError(f"{error.what}; {error.fix}") from None
    tree = parsed(text, parse)
    section = tree.entries.get("defaults")
    defaults = (masked_content(tree, section.value) if section else None) or {}
    described = [_described(form, defaults) for form in (*forms(), *loaded_forms())]
    others = [name for name in names if all(one.kind != name for one in described)]
    return (*described, *(KindForm(kind=name, selector="", keys={}, allowed=(), own=()) for name in others))


def channel_forms() -> tuple[KindForm, ...]:
    """The forms for a pasted URL and for a mail server. Their `own` fields make up the key `url`."""
    declared = CHANNEL_KEYS.keys

    def form(kind: str, own: tuple[FormKey, ...], *more: str) -> KindForm:
        names = ("fallback", "resolved", "timeout", "ca", *more, "slack_id")
        keys = (*own, *(one for name in names for one in _keys(name, declared[name], None)))
        return KindForm(
            kind=kind,
            selector=own[0].name,
            keys={one.name: one for one in keys},
            allowed=tuple(declared),
            own=tuple(one.name for one in own),
        )

    url = FormKey(name="url", doc="", is_secret=True)
    return form("url", (url,), "acknowledge", "login", "headers", "app_token", "mention"), form("mail", _MAIL)


def page_forms() -> tuple[KindForm, ...]:
    """The form of a status page."""
    declared = Section(StatusPage).keys
    keys = {name: next(_keys(name, key, None)) for name, key in declared.items() if name != "headings"}
    return (KindForm(kind="page", selector="title", keys=keys, allowed=tuple(declared), own=()),)


def _described(form: Form, defaults: dict[str, Any]) -> KindForm:
    kind, prefix = form.kind, f"{form.kind.name}: "
    examples = [one for one in kind.syntax if one.startswith(prefix) is (form.selector != "url")]
    return KindForm(
        kind=kind.name,
        selector=form.selector,
        schemes=kind.schemes + kind.driver_schemes,
        examples=tuple(one.removeprefix(prefix) for one in examples),
        succeeds=kind.succeeds,
        facts=tuple(one.name for one in kind.fields),
        keys={
            one.name: one for name, key in form.keys.items() for one in _keys(name, key, defaults.get(name))
        },
        allowed=tuple(form.keys),
        own=tuple(Section(kind.target, *kind.keys).keys),
    )


def _keys(name: str, key: Key, default: Any) -> Iterator[FormKey]:
    if isinstance(key.type, Section):
        for inner, one in key.type.keys.items():
            yield from _keys(f"{name}.{inner}", one, (default or {}).get(inner))
    elif name not in _LEFT_OUT:
        if name == "alert" and isinstance(default, list):
            default = joined(default) or "nobody"
        yield FormKey(
            name=name,
            shape="list"
            if isinstance(key.type, ListOf)
            else "map"
            if isinstance(key.type, MapOf)
            else "value",
            doc=_plain(key.doc),
            default=default if default and isinstance(default, str) else _plain(key.unset).replace("`", ""),
            choices=_choices(key),
            is_secret=key.secret,
            is_duration=key.type.label.startswith("duration"),
        )


def _choices(key: Key) -> tuple[str, ...]:
    if key.type is FLAG:
        return "true", "false"
    words = key.type.json_schema().get("anyOf", [{}])[0].get("enum", ())
    return tuple(str(word) for word in words if isinstance(word, str))


def _plain(markdown: str) -> str:
    """Remove all Markdown except backticks."""
    return _EMPHASIS.sub(r"\1", _LINK.sub(r"\1", _CROSS_REFERENCE.sub("", markdown)))
