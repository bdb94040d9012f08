"""The sentences with which an alert or a digest begins if a need has a recent warning.

They state the fact, and claim no cause: the warning may have nothing to do with the outage.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from watchtower.core.formatting import listed, rounded_duration
from watchtower.core.model import Opinion
from watchtower.core.settings import Settings
from watchtower.notify.message import LINE_MAX, clean
from watchtower.notify.messages import wording
from watchtower.notify.messages.recent_warnings import RecentWarning

DESCRIBED_MAX: Final = 3
"""Further needs are only named."""


class NeedWarnings(Struct, frozen=True):
    """The `text` for the body, and its first sentence as a brief for a text message."""

    text: str = ""
    briefs: tuple[str, ...] = ()


def of_alert(warnings: Sequence[RecentWarning], at_wall: float, settings: Settings) -> NeedWarnings:
    """What the alert of one service says of them."""
    return _worded([("It needs", warning) for warning in warnings], at_wall, settings)


def of_digest(
    warnings: Sequence[RecentWarning],
    dependent_counts: Mapping[str, int],
    alert_count: int,
    at_wall: float,
    settings: Settings,
) -> NeedWarnings:
    """What a digest says of them. The need of the most alerts comes first."""
    needed = [warning for warning in warnings if warning.service in dependent_counts]
    needed.sort(key=lambda warning: -dependent_counts[warning.service])
    openings = []
    for warning in needed:
        count = dependent_counts[warning.service]
        who = wording.share(count, alert_count).capitalize() if alert_count > 1 else "It"
        openings.append((f"{who} {'needs' if count == 1 else 'need'}", warning))
    return _worded(openings, at_wall, settings)


def _worded(
    openings: Sequence[tuple[str, RecentWarning]], at_wall: float, settings: Settings
) -> NeedWarnings:
    if not openings:
        return NeedWarnings()
    names = [wording.name_of(warning.service, settings) for _, warning in openings]
    sentences = []
    for name, (opening, warning) in zip(names, openings[:DESCRIBED_MAX], strict=False):
        sentence = f"{opening} {name}, whose warning {_when(warning, at_wall)}: {_what(warning)}"
        sentences.append(clean(sentence, LINE_MAX).rstrip(":.") + ".")
    if others := names[DESCRIBED_MAX:]:
        sentences.append(f"Other needs with a new warning: {listed(others, DESCRIBED_MAX)}.")
    _, first = openings[0]
    brief = f"needs {names[0]}: {wording.short_reason(_what(first))}"
    return NeedWarnings(" ".join(sentences), (brief,))


def _when(warning: RecentWarning, at_wall: float) -> str:
    age_s = at_wall - warning.began_wall
    ago = f"{rounded_duration(age_s)} ago" if age_s >= 1 else "just now"
    return f"comes and goes, and last began {ago}" if warning.is_flapping else f"began {ago}"


def _what(warning: RecentWarning) -> str:
    """What is wrong with the need. An error alone would read as if it were down for everybody."""
    degraded = tuple(vote for vote in warning.evidence if vote.opinion is Opinion.DEGRADED)
    down = tuple(vote for vote in warning.evidence if vote.opinion is Opinion.DOWN)
    parts = [wording.cause(degraded)]
    if down:
        how_often = wording.failed_probes(warning.evidence) or "down from some locations"
        error = wording.cause(down)
        parts.append(f"{how_often}, {error}" if error else how_often)
    return "; ".join(filter(None, parts)) or clean(warning.reason, LINE_MAX)
