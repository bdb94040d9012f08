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
from watchtower.audit.findings import Acceptance, Finding, Gap, Outcome, Outcomes, Proof, Unproven
from watchtower.audit.monitoring import monitoring, shared_uplinks
from watchtower.audit.replicas import redundancy
from watchtower.core.dependencies.dependency_map import map_of
from watchtower.core.dependencies.inferred import ADDRESSES, HISTORY, InferenceRule
from watchtower.core.formatting import listed, plural, rfc3339
from watchtower.core.model import Severity
from watchtower.core.schema.parts import AcceptedRisk
from watchtower.core.settings import Settings

AuditResult = Literal["clean", "findings", "not_judged"]
EXIT_CODES: Final = {"clean": 0, "findings": 1, "not_judged": 3}


class Change(Struct, frozen=True):
    """A difference from an earlier report."""

    change: Literal["new", "changed", "resolved", "not checked"]
    rule: str
    subject: str
    summary: str


class Report(Struct, frozen=True, kw_only=True):
    """The document that `--json` prints. `since` is the time of the report that `changes` refer to."""

    result: AuditResult
    summary: str
    at: str
    findings: tuple[Finding, ...]
    not_checked: tuple[Gap, ...]
    checklist: tuple[Line, ...]
    since: str | None = None
    changes: tuple[Change, ...] = ()

    @property
    def checklist_result(self) -> AuditResult:
        """The result according to the checklist alone."""
        if any(line.status == "fail" for line in self.checklist):
            return "findings"
        gaps = self.not_checked
        tolerated = {gap.topic for gap in gaps}.difference(gap.topic for gap in gaps if not gap.is_tolerated)
        is_open = any(line.status == "unknown" and line.topic not in tolerated for line in self.checklist)
        return "not_judged" if is_open else "clean"


def audit(
    settings: Settings,
    now_wall: float,
    proofs: Mapping[str, Proof | Unproven] | None = None,
    lost: Mapping[str, str] | None = None,
    inferred: Iterable[Outcome] = (),
) -> Report:
    """The audit of a configuration, without the search for pairs. See Evidence for the arguments."""
    evidence = Evidence(
        map=map_of(settings), settings=settings, today=day_of(now_wall), proofs=proofs or {}, lost=lost or {}
    )
    return report_of((*judge(evidence, now_wall), *inferred), settings.audit.accepted, now_wall)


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
    """Build the report. Open findings come first, starting with those that affect the most services."""
    every = list(outcomes)
    today = day_of(now_wall)
    unjudged = {name for one in every if isinstance(one, Gap) for name in one.resources}
    of_findings = [risk for risk in accepted if risk.part not in unjudged]
    findings = list(_accept([one for one in every if isinstance(one, Finding)], of_findings, today))
    excused = {risk.part for risk in accepted if risk.until >= today}
    every = [_excuse(one, excused) if isinstance(one, Gap) else one for one in every]
    if disputed := dict.fromkeys(one.subject for one in findings if one.disputes_map):
        # That such a part only degrades others is what the map says, and not what happened.
        findings = [one for one in findings if one.rule != "fallback" or one.subject not in disputed]
        reason = f"it does not explain the outages around {listed(list(disputed), NAMES_MAX)}"
        every.append(Gap("map", reason, "act on the inferred findings", "map", is_tolerated=True))
    findings.sort(key=_rank)
    gaps = list(dict.fromkeys(one for one in every if isinstance(one, Gap)))
    gaps.sort(key=lambda gap: (not gap.is_essential, not gap.topic))
    opened = sum(one.counts for one in findings)
    essential = [f"{gap.subject}: {gap.reason}" for gap in gaps if gap.is_essential]
    summary = plural(opened, "open finding") if opened else "No open findings"
    if inferred := sum(one.disputes_map and not one.counts for one in findings):
        summary += f", {'plus' if opened else 'except'} {inferred} inferred"
    if count := sum(_disposition(one) == "accepted" for one in findings):
        summary += f", {count} accepted"
    if essential:
        summary = (f"{summary}. " if opened or inferred else "") + f"Audit incomplete: {listed(essential, 1)}"
    return Report(
        result="findings" if opened else "not_judged" if essential else "clean",
        summary=summary,
        at=rfc3339(now_wall) or "",
        findings=tuple(findings),
        not_checked=tuple(gaps),
        checklist=checklist([*findings, *(one for one in every if not isinstance(one, Finding))]),
    )


def _excuse(gap: Gap, accepted: set[str]) -> Gap:
    """Resources without a rule leave the audit incomplete, until somebody has accepted each of them."""
    if gap.is_essential and gap.resources and accepted.issuperset(gap.resources):
        return replace(gap, reason=f"{gap.reason} (accepted)", is_essential=False, is_tolerated=True)
    return gap


def _rank(finding: Finding) -> tuple[int, ...]:
    has_failed = finding.proven is not None and not finding.proven.held
    severity = finding.severity.rank
    if finding.is_inferred:  # The rules have put these in order.
        return (not finding.is_open,)
    return (
        not finding.is_open,
        not has_failed,
        -len(finding.down),
        -len(finding.degraded),
        severity,
    )


def _disposition(finding: Finding) -> str:
    return "open" if finding.is_open else "accepted" if finding.is_accepted else "a note"


def _accept(findings: Sequence[Finding], risks: Sequence[AcceptedRisk], today: date) -> Iterator[Finding]:
    """The findings with their acceptances, and a note for each accepted risk that matches none."""
    unused = dict.fromkeys(risks)
    for finding in findings:
        matches = [one for one in risks if any(one.covers(name, finding.rule) for name in finding.subjects)]
        if not matches or not (finding.is_open or finding.is_inferred):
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
        if risk.finding in tuple(InferenceRule):  # It is used only while peers answer.
            continue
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
    """Add the changes since `earlier`. A missing finding counts as resolved only if it could be checked."""
    before, after = ({(one.rule, one.subject): one for one in each.findings} for each in (earlier, report))
    for key, finding in after.items():
        if finding.guess and key not in before and (old := before.pop((finding.rule, finding.guess), None)):
            before[key] = replace(old, down=(old.subject, *old.down))
    changes = []
    for key, finding in after.items():
        if key not in before:
            changes.append(Change("new", *key, finding.summary))
        elif difference := _difference(before[key], finding):
            changes.append(Change("changed", *key, difference))
    is_partial = any(gap.is_essential and not gap.resources for gap in report.not_checked)
    unread = tuple(gap.subject[:-1] for gap in report.not_checked if gap.subject.endswith("*"))
    lacking = {gap.subject for gap in report.not_checked}
    groups = [{one.subject, *one.down} for one in report.findings if one.disputes_map]
    for key, finding in before.items():
        # Services that are now part of another inference, such as an experiment's, still fail together.
        is_replaced = finding.rule == InferenceRule.FAIL_TOGETHER and any(
            group.issuperset(finding.down) for group in groups
        )
        if key not in after and not is_replaced:
            is_unread = is_partial or finding.subject.startswith(unread)
            is_unread |= finding.topic == "replicas" and finding.subject in lacking
            if finding.is_inferred:
                is_address = finding.rule == InferenceRule.SHARED_ADDRESS
                is_unread = HISTORY in lacking or (is_address and ADDRESSES in lacking)
            changes.append(Change("not checked" if is_unread else "resolved", *key, finding.summary))
    statuses = {line.topic: line.status for line in earlier.checklist}
    changes += [
        Change("changed", line.topic, "checklist", f"{line.title}: was {was}, now {line.status}")
        for line in report.checklist
        if (was := statuses.get(line.topic, line.status)) != line.status
    ]
    return replace(report, since=earlier.at, changes=tuple(changes))


def _difference(old: Finding, new: Finding) -> str:
    """Describe how a finding has changed, or return "".

    Summaries that count services are not compared, because adding a service would change them all.
    """
    verb = "includes" if new.is_inferred and new.rule != InferenceRule.UNDECLARED_DEPENDENCY else "takes down"
    names = {
        f"now {verb}": set(new.down).difference(old.down),
        f"no longer {verb}": set(old.down).difference(new.down),
        "now degrades": set(new.degraded).difference(old.degraded),
        "no longer affects": set(old.degraded).difference(new.degraded, new.down),
    }
    texts = [f"{text} {listed(sorted(some), NAMES_MAX)}" for text, some in names.items() if some]
    if _disposition(old) != _disposition(new):
        texts.append(f"was {_disposition(old)}, now {_disposition(new)}")
    if old.mitigation != new.mitigation:
        texts.append(f"mitigation: {new.mitigation or 'none'}")
    if old.proven != new.proven:
        texts.append(f"proven: {new.proven.on if new.proven else 'never'}")
    has_new_summary = old.summary != new.summary
    return "; ".join(texts) or (new.summary if has_new_summary and not new.down and not new.degraded else "")
