"""The report of an audit: findings in order, accepted risks, the result, and what has changed. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, date, datetime
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from watchtower.audit import failures, practices
from watchtower.audit.checklist import Line, checklist
from watchtower.audit.evidence import NAMES_MAX, Evidence
from watchtower.audit.findings import Acceptance, Finding, Gap, Outcome, Outcomes, Proof
from watchtower.audit.monitoring import monitoring, shared_uplinks
from watchtower.audit.replicas import redundancy
from watchtower.core.dependencies.dependency_map import map_of
from watchtower.core.formatting import listed, plural, rfc3339
from watchtower.core.model import Severity
from watchtower.core.schema.parts import AcceptedRisk
from watchtower.core.settings import Settings

Verdict = Literal["clean", "findings", "not_judged"]
EXIT_CODES: Final = {"clean": 0, "findings": 1, "not_judged": 3}


class Change(Struct, frozen=True):
    """A difference from an earlier report."""

    change: Literal["new", "changed", "resolved", "not checked"]
    rule: str
    subject: str
    summary: str


class Report(Struct, frozen=True, kw_only=True):
    """What `--json` prints. `since` is the time of the report that `changes` refer to."""

    result: Verdict
    summary: str
    at: str
    findings: tuple[Finding, ...]
    not_checked: tuple[Gap, ...]
    checklist: tuple[Line, ...]
    since: str | None = None
    changes: tuple[Change, ...] = ()

    @property
    def checklist_result(self) -> Verdict:
        """The result by the checklist alone."""
        if any(line.status == "fail" for line in self.checklist):
            return "findings"
        tolerated = {gap.topic for gap in self.not_checked}.difference(
            gap.topic for gap in self.not_checked if not gap.is_tolerated
        )
        is_open = any(line.status == "unknown" and line.topic not in tolerated for line in self.checklist)
        return "not_judged" if is_open else "clean"


def audit(
    settings: Settings,
    now_wall: float,
    proofs: Mapping[str, Proof] | None = None,
    lost: Mapping[str, str] | None = None,
) -> Report:
    """The audit of a configuration, without the search for pairs. See Evidence for the arguments."""
    evidence = Evidence(
        map=map_of(settings), settings=settings, today=day_of(now_wall), proofs=proofs or {}, lost=lost or {}
    )
    return report_of(judge(evidence, now_wall), settings.audit.accepted, now_wall)


def day_of(now_wall: float) -> date:
    """The day in UTC."""
    return datetime.fromtimestamp(now_wall, UTC).date()


def judge(evidence: Evidence, now_wall: float) -> Outcomes:
    """Apply the rules."""
    yield from failures.single_failures(evidence)
    yield from failures.shared_causes(evidence)
    yield from redundancy(evidence)
    if evidence.settings:
        yield from monitoring(evidence.settings, now_wall)
        yield from shared_uplinks(evidence.settings.cluster, evidence.uplinks)
    yield from practices.breakers(evidence)
    yield from practices.people(evidence)
    yield from practices.pipelines(evidence)
    yield from practices.upkeep(evidence)


def report_of(outcomes: Iterable[Outcome], accepted: Sequence[AcceptedRisk], now_wall: float) -> Report:
    """Open findings come first, and among them those that take most along."""
    every = list(outcomes)
    findings = list(_accept([one for one in every if isinstance(one, Finding)], accepted, day_of(now_wall)))
    findings.sort(key=_rank)
    gaps = list(dict.fromkeys(one for one in every if isinstance(one, Gap)))
    gaps.sort(key=lambda gap: (not gap.is_essential, not gap.topic))
    opened = sum(one.is_open for one in findings)
    essential = [f"{gap.subject}: {gap.reason}" for gap in gaps if gap.is_essential]
    summary = plural(opened, "open finding") if opened else "No open findings"
    if count := sum(_standing(one) == "accepted" for one in findings):
        summary += f", {count} accepted"
    if essential:
        summary = (f"{summary}. " if opened else "") + f"Not judged: {listed(essential, 1)}"
    return Report(
        result="findings" if opened else "not_judged" if essential else "clean",
        summary=summary,
        at=rfc3339(now_wall) or "",
        findings=tuple(findings),
        not_checked=tuple(gaps),
        checklist=checklist([*findings, *(one for one in every if not isinstance(one, Finding))]),
    )


def _rank(finding: Finding) -> tuple[int, ...]:
    has_failed = finding.proven is not None and not finding.proven.held
    severity = finding.severity.rank
    return not finding.is_open, not has_failed, -len(finding.down), -len(finding.degraded), severity


def _standing(finding: Finding) -> str:
    return "open" if finding.is_open else "accepted" if finding.accepted else "a note"


def _accept(findings: Sequence[Finding], risks: Sequence[AcceptedRisk], today: date) -> Iterator[Finding]:
    """The findings with their acceptances, and a note for each accepted risk that matches none."""
    unused = dict.fromkeys(risks)
    for finding in findings:
        matches = [one for one in risks if one.part == finding.subject and one.finding in ("", finding.rule)]
        if not matches or not finding.is_open:
            yield finding
            continue
        for one in matches:
            unused.pop(one, None)
        risk = max(matches, key=lambda one: one.until)
        accepted = Acceptance(
            owner=risk.owner, until=risk.until.isoformat(), reason=risk.reason, expired=risk.until < today
        )
        yield replace(finding, accepted=accepted)
    for risk in unused:
        rule = f" `{risk.finding}`" if risk.finding else ""
        yield Finding(
            rule="unused-acceptance",
            subject=risk.part,
            severity=Severity.INFO,
            summary=f"its accepted risk{rule} matches no finding of this audit.",
            fix="correct or remove the entry of `audit.accepted`",
            owner=risk.owner,
        )


def compared(report: Report, earlier: Report) -> Report:
    """`report` with its changes. A finding that is gone is resolved only if everything could be judged."""
    before, after = ({(one.rule, one.subject): one for one in each.findings} for each in (earlier, report))
    changes = []
    for key, finding in after.items():
        if key not in before:
            changes.append(Change("new", *key, finding.summary))
        elif difference := _difference(before[key], finding):
            changes.append(Change("changed", *key, difference))
    is_partial = any(gap.is_essential for gap in report.not_checked)
    unread = tuple(gap.subject[:-1] for gap in report.not_checked if gap.subject.endswith("*"))
    changes += [
        Change(
            "not checked" if is_partial or finding.subject.startswith(unread) else "resolved",
            *key,
            finding.summary,
        )
        for key, finding in before.items()
        if key not in after
    ]
    statuses = {line.topic: line.status for line in earlier.checklist}
    changes += [
        Change("changed", line.topic, "checklist", f"{line.title}: was {was}, is {line.status}")
        for line in report.checklist
        if (was := statuses.get(line.topic, line.status)) != line.status
    ]
    return replace(report, since=earlier.at, changes=tuple(changes))


def _difference(old: Finding, new: Finding) -> str:
    """Summaries that count services are not compared: one more service would change them all."""
    names = {
        "now takes down": set(new.down).difference(old.down),
        "no longer takes down": set(old.down).difference(new.down),
        "now degrades": set(new.degraded).difference(old.degraded),
        "no longer affects": set(old.degraded).difference(new.degraded, new.down),
    }
    texts = [f"{verb} {listed(sorted(some), NAMES_MAX)}" for verb, some in names.items() if some]
    if _standing(old) != _standing(new):
        texts.append(f"was {_standing(old)}, is {_standing(new)}")
    if old.mitigation != new.mitigation:
        texts.append(f"mitigation: {new.mitigation or 'none'}")
    if old.proven != new.proven:
        texts.append(f"proven: {new.proven.on if new.proven else 'never'}")
    is_reworded = not new.down and not new.degraded and old.summary != new.summary
    return "; ".join(texts) or (new.summary if is_reworded else "")
