"""Rules about circuit breakers, people, pipelines, and the upkeep of the map. Pure."""

from __future__ import annotations

import re
from typing import Final

from watchtower.audit.evidence import NAMES_MAX, Evidence, is_mitigated
from watchtower.audit.findings import Failed, Finding, Gap, Outcome, Outcomes, Passed
from watchtower.core.formatting import listed, plural
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.probing.conditions import Condition
from watchtower.core.schema.parts import Part

_BREAKER: Final = re.compile(r"json.*(?:breaker|circuit)", re.IGNORECASE)
_HELD_BY_PEOPLE: Final = ("credential", "knowledge", "pipeline")


def is_about_breaker(condition: Condition) -> bool:
    """Whether the condition reads a circuit breaker, as `json.breakers.redis == closed` does."""
    return any(_BREAKER.match(clause.field) for clause in condition.clauses)


def breakers(evidence: Evidence) -> Outcomes:
    """Each dependency that is not redundant should have a fallback, behind a breaker that is monitored."""
    parts = evidence.map.parts
    covered = {name for name, part in parts.items() if is_mitigated(part) or evidence.is_redundant(part)}
    for name in evidence.map.services:
        needs = [need for need in parts[name].needs if need.at_least == len(need.names)]
        if hard := [one for need in needs if not need.degraded for one in need.names if one not in covered]:
            fix = "put the calls behind a circuit breaker, and describe the fallback as `degraded:`"
            yield Failed(name, f"no fallback for {listed(hard, NAMES_MAX)}", fix, "breakers")
        yield from _breaker_monitoring(
            evidence, name, [one for need in needs if need.degraded for one in need.names]
        )


def _breaker_monitoring(evidence: Evidence, name: str, with_fallback: list[str]) -> Outcomes:
    service, result = evidence.service(name), evidence.results.get(name)
    read = list(filter(is_about_breaker, (*service.expect, *service.warn))) if service else []
    fields = [_words(clause.field) for one in read for clause in one.clauses]
    if unread := [one for one in with_fallback if not any(_words(one) in field for field in fields)]:
        fix = f"expose the breaker in the health check, and add `warn: [json.breakers.{unread[0]} == closed]`"
        yield Gap(name, f"no breaker is monitored for {listed(unread, NAMES_MAX)}", fix, "breakers")
    if not read:
        return
    if result is None or result.opinion is Opinion.UP:
        verb = "holds" if result else "is monitored"
        yield from (Passed(name, f"{one.text} {verb}", "breakers") for one in read)
    elif result.kind is ResultKind.CONDITION:
        summary = f"a breaker is open or missing: {result.text}."
        fix = "repair the dependency, or the health check that shows the breaker"
        yield _finding(evidence.map.parts[name], "breaker-open", summary, fix, "breakers")
    else:
        reason = f"its breakers could not be read: {result.text}"
        yield Gap(name, reason, "try it with `watchtower probe`", "breakers", is_essential=True)


def _words(text: str) -> str:
    """Normalize `text` so that `user-db` is found in `json.breakers.userDb.state`."""
    return re.sub(r"[\W_]+", " ", re.sub(r"(?<=[a-z0-9])(?=[A-Z])", " ", f" {text} ")).lower()


def people(evidence: Evidence) -> Outcomes:
    """Check that each credential, piece of knowledge and pipeline has at least two people."""
    for part in evidence.map.parts.values():
        if len({name.casefold() for name in part.people}) == 1:
            verb = {"credential": "holds", "knowledge": "knows"}.get(part.kind, "can operate")
            fix = "give a second person access and practice, and add them to `people:`"
            yield _finding(part, "sole-holder", f"only {part.people[0]} {verb} it.", fix, "people")
        elif part.people:
            yield Passed(part.name, listed(part.people, NAMES_MAX), "people")
        elif part.kind in _HELD_BY_PEOPLE:
            yield Gap(part.name, "nobody is named", "add `people:`", "people")


def pipelines(evidence: Evidence) -> Outcomes:
    """Check that no single failure, of a pipeline or of a shared dependency, stops two pipelines."""
    parts = evidence.map.parts
    names = [name for name, part in parts.items() if part.kind == "pipeline"]
    if len(names) == 1:
        fix = "add a way to deploy that does not need it, as a second component of `kind: pipeline`"
        yield Failed(names[0], "it is the only pipeline", fix, "pipelines")
    if len(names) < 2:
        return
    is_independent = True
    for cause, loss in evidence.losses.items():
        stopped = [name for name in loss.down if parts[name].kind == "pipeline"]
        part = parts.get(cause)
        if len(stopped) + (cause in names) < 2 or (part and evidence.is_redundant(part)):
            continue
        is_independent = False
        summary = f"its failure blocks {plural(len(stopped), 'pipeline')} ({listed(stopped, NAMES_MAX)})"
        fix = "let at least one of them run without it"
        if part:
            yield _finding(part, "blocked-pipelines", f"{summary}.", fix, "pipelines")
        else:
            yield Failed(cause, summary, fix, "pipelines")
    if is_independent:
        yield Passed(listed(names, NAMES_MAX), "no single failure stops two of them", "pipelines")


def upkeep(evidence: Evidence) -> Outcomes:
    """Check that each part is either probed or confirmed by a person every quarter."""
    parts = evidence.map.parts.values()
    if count := sum(len(need.names) for part in parts for need in part.needs):
        size = f"{plural(len(parts), 'part')}, {plural(count, 'dependency', 'dependencies')}"
        yield Passed("map", size, "map")
    if evidence.settings is None:
        yield Gap("map", "it does not say what is monitored", "add --config", "map")
        return
    yield from filter(None, (_review_finding(evidence, part) for part in parts))
    for name in evidence.settings.paused:
        yield Gap(name, "it is not enabled, so it is left out", "enable or remove it", "map")


def _review_finding(evidence: Evidence, part: Part) -> Outcome | None:
    review = "check that it is as described, and record the date as `confirmed:`"
    if part.confirmed is None and not part.is_probed:
        fix = f"probe it as a service; if that is impossible, {review}"
        return _finding(part, "unmonitored", "nobody monitors it, and it was never confirmed.", fix, "map")
    if part.confirmed and evidence.is_overdue(part.confirmed):
        summary = f"its review is overdue: last confirmed on {part.confirmed}, over a quarter ago."
        return _finding(part, "overdue", summary, review, "map")
    if part.confirmed and evidence.is_ahead(part.confirmed):
        return _finding(part, "overdue", f"`confirmed: {part.confirmed}` is in the future.", review, "map")
    return None


def _finding(part: Part, rule: str, summary: str, fix: str, topic: str) -> Finding:
    return Finding(rule=rule, subject=part.name, summary=summary, fix=fix, topic=topic, owner=part.owner)
