"""YAML text as a stream of PyYAML's events.

ruamel defines what a text means, because it reads YAML 1.2. libyaml is twenty times as fast, and is used for
every text that it reads in the same way. tests/property/test_yaml_parsers.py compares the two.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import takewhile
from typing import Any, TypeVar

from watchtower.config.syntax import libyaml
from watchtower.config.syntax.events import BeyondLimit, InvalidYaml

T = TypeVar("T")


def read(text: str, build: Callable[[Iterator[Any]], T]) -> T:
    """Call `build` with the events of `text`, possibly twice. Raises InvalidYaml, as may `build`."""
    reading = libyaml.Reading(text)
    try:
        result = build(reading.events())
        if not reading.may_differ:
            return result
    except libyaml.RefusedError:
        _raise_error(libyaml.excerpt(text))
    except InvalidYaml as error:
        if isinstance(error, BeyondLimit) or not reading.may_differ:
            raise
    return build(_ruamel_events(text))


def _raise_error(excerpt: libyaml.Excerpt | None) -> None:
    """Let ruamel explain what libyaml has refused. Returns normally if the text is valid YAML 1.2."""
    if excerpt is not None:
        events = _ruamel_events(excerpt.text, excerpt.anchors)
        for _ in takewhile(lambda event: event.start_mark.line <= excerpt.line, events):
            pass


def _ruamel_events(text: str, anchors: frozenset[str] = frozenset()) -> Iterator[Any]:
    from watchtower.config.syntax import ruamel  # noqa: PLC0415 - slow, and rarely needed

    return ruamel.events(text, anchors)
