"""The checklist of seven practices, each of which summarizes the outcomes of the rules. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from watchtower.audit.findings import Failed, Finding, Gap, Outcome, Passed
from watchtower.core.formatting import listed
from watchtower.core.model import Severity

_TOPICS: Final = {
    "replicas": (
        "replicas in other zones",
        "no database, cache or broker is known",
        "add them as services, with `warn: [replicas >= 1]` and `zone:`",
    ),
    "breakers": (
        "circuit breakers with a fallback",
        "no fallback and no breaker is known",
        "describe fallbacks as `degraded:`, and add `warn: [json.breakers.NAME == closed]`",
    ),
    "map": ("a dependency map", "no map was read", "add --config or --map"),
    "experiments": (
        "recent experiments",
        "no fallback, failover or mitigation is declared that could be tested",
        "add one, test it in staging, and record the date as `proven:`",
    ),
    "people": (
        "no sole holder of credentials or knowledge",
        "no part names its people",
        "add components of `kind: credential` and `kind: knowledge`, with `people:`",
    ),
    "pipelines": (
        "pipelines that do not block each other",
        "no pipeline is known",
        "add each as a component of `kind: pipeline`, with its `needs:`",
    ),
    "monitoring": ("redundant monitoring", "no configuration was read", "add --config"),
}
"""The title of each line, and the evidence and next step to show when no rule has an outcome for it."""

_Status = Literal["pass", "fail", "unknown"]


class Line(Struct, frozen=True):
    """One practice, with the evidence that decided its status."""

    topic: str
    title: str
    status: _Status
    evidence: tuple[str, ...]
    next_step: str = ""


def checklist(outcomes: Sequence[Outcome]) -> tuple[Line, ...]:
    """Build the checklist. A line passes only with evidence for it, none against it, and no gap."""
    # These are left to AWS, or are not read. They prevent no pass, but the pass names them.
    left_out = [name for one in outcomes if isinstance(one, Gap) and not one.topic for name in one.resources]
    lines = []
    for topic in _TOPICS:
        own = [outcome for outcome in outcomes if outcome.topic == topic]
        line = _line(topic, own)
        if topic == "replicas" and line.status == "pass" and left_out:
            line = replace(line, evidence=(f"not checked: {listed(left_out, 3)}", *line.evidence))
        lines.append(line)
    return tuple(lines)


def _line(topic: str, outcomes: Sequence[Outcome]) -> Line:
    title, nothing, first_step = _TOPICS[topic]
    failed = [
        outcome
        for outcome in outcomes
        if isinstance(outcome, Failed)
        or (isinstance(outcome, Finding) and outcome.severity is not Severity.INFO)
    ]
    if failed:
        return Line(topic, title, "fail", tuple(map(_text, failed)), failed[0].fix)
    if gaps := [outcome for outcome in outcomes if isinstance(outcome, Gap)]:
        return Line(topic, title, "unknown", tuple(map(_text, gaps)), gaps[0].fix or first_step)
    if passed := [outcome for outcome in outcomes if isinstance(outcome, Passed)]:
        return Line(topic, title, "pass", tuple(map(_text, passed)))
    return Line(topic, title, "unknown", (nothing,), first_step)


def _text(outcome: Outcome) -> str:
    text = outcome.reason if isinstance(outcome, Gap) else outcome.summary.rstrip(".")
    if isinstance(outcome, Finding) and not outcome.is_open:
        text += " (accepted)"
    return f"{outcome.subject}: {text}"
