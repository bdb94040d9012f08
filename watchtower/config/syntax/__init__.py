"""YAML text as a stream of PyYAML's events.

libyaml reads it. ruamel is twenty times as slow, but implements YAML 1.2: it reads what libyaml refuses, such
as `[::1]` and an emoji that JSON has escaped, or else explains the error.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final, TypeVar

import yaml

T = TypeVar("T")

_NOT_FOR_LIBYAML: Final = re.compile(r"[\x85\u2028\u2029\ufeff]|&(?<![^\s\[{,]&)[\w-]+[:?]")
"""libyaml counts other lines and columns after these characters, so that a secret would not be masked. It
also takes the `:b` of an anchor `&a:b` for the start of the value.
"""


def read(text: str, build: Callable[[Iterator[Any]], T]) -> T:
    """Call `build` with the events of `text`, possibly twice. Raises InvalidYaml, as may `build`."""
    if yaml.__with_libyaml__ and not _NOT_FOR_LIBYAML.search(text):
        with suppress(yaml.YAMLError, UnicodeError):
            return build(_libyaml_events(text))
    from watchtower.config.syntax import ruamel  # noqa: PLC0415 - slow, and rarely needed

    return build(ruamel.events(text))


def _libyaml_events(text: str) -> Iterator[Any]:
    """Raises YAMLError, also for an alias without an anchor, which the parser lets pass."""
    anchors: set[str] = set()
    for event in iter(yaml.CBaseLoader(text).get_event, None):
        if isinstance(event, yaml.AliasEvent) and event.anchor not in anchors:
            raise yaml.YAMLError
        if isinstance(event, yaml.NodeEvent):
            anchors.add(event.anchor)
        elif isinstance(event, yaml.DocumentEndEvent):
            anchors.clear()
        yield event
