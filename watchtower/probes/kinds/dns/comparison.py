"""Compares DNS answers between servers and over time. Pure."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from hashlib import sha256
from itertools import combinations
from typing import Final

from watchtower.core.formatting import clean, listed

Content = frozenset[str]
"""The records of one answer, or a label such as NODATA for an empty one."""
_SHOWN_MAX: Final = 60
_STEADY_AFTER: Final = 3
_STEADY_AFTER_MAX: Final = 48


class AnswerHistory:
    """What the probes of one target have seen before."""

    def __init__(self) -> None:
        self._since_boot: dict[Hashable, float] = {}
        self._answer, self._repeats, self._needed = "", 0, _STEADY_AFTER

    def lasted_s(self, present: Iterable[Hashable], now_boot: float) -> float:
        """For how long the oldest of these has been present in every call."""
        self._since_boot = {one: self._since_boot.get(one, now_boot) for one in present}
        return now_boot - min(self._since_boot.values(), default=now_boot)

    def steady(self, content: Content) -> str:
        """The answer as text once it has been seen several times in a row; otherwise "".

        Each early change doubles the repeats that are needed, so rotating answers do not fill the log.
        """
        answer = content_text(content)
        if self._answer and answer != self._answer:
            is_early = self._repeats < _STEADY_AFTER_MAX
            self._needed = min(2 * self._needed, _STEADY_AFTER_MAX) if is_early else _STEADY_AFTER
            self._repeats = 0
        self._answer, self._repeats = answer, self._repeats + 1
        return answer if self._repeats >= self._needed else ""


def content_text(content: Content) -> str:
    """The sorted records. A long text ends in a digest, so that different answers still look different."""
    text = " ".join(sorted(content))
    digest = f" #{sha256(text.encode()).hexdigest()[:6]}" if len(text) > _SHOWN_MAX else ""
    return clean(text, _SHOWN_MAX) + digest


def disagreement(samples: Mapping[str, Sequence[Content]]) -> dict[str, Content]:
    """The answer of each server if the servers disagree; otherwise an empty mapping.

    If a server varies its own answer, the records are weighted or rotate. Servers then disagree only if they
    have no record in common.
    """
    seen = {server: frozenset[str]().union(*contents) for server, contents in samples.items()}
    rotates = any(len(set(contents)) > 1 for contents in samples.values())
    pairs = combinations(set(seen.values()), 2)
    return seen if any(one.isdisjoint(other) or not rotates for one, other in pairs) else {}


def difference_text(seen: Mapping[str, Content]) -> str:
    """Describe the records that differ, minority first: `192.0.2.9 at ns3; 192.0.2.10 at ns1 and 2 more`."""
    servers: dict[Content, list[str]] = {}
    for server, content in seen.items():
        servers.setdefault(content, []).append(server)
    shared = frozenset.intersection(*servers)
    return "; ".join(
        f"{content_text(content - shared) or 'missing'} at {listed(names, 1)}"
        for content, names in sorted(servers.items(), key=lambda item: len(item[1]))
    )


def is_behind(serial: int, other: int) -> bool:
    """Whether `serial` is older than `other`. Serial numbers wrap around (RFC 1982)."""
    return 0 < (other - serial) % 2**32 < 2**31
