"""Renders a report as text or Markdown.

Names and texts come from files and probes, and are sanitized here.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Final

from watchtower.audit.findings import Finding
from watchtower.audit.monitoring import SELF
from watchtower.audit.report import Report
from watchtower.core.dependencies.inferred import NAMES_MAX
from watchtower.core.formatting import clean, with_more
from watchtower.core.records.audit import ChecklistCounts
from watchtower.notify.formats.text_formats import escaped

_TEXT_MAX: Final = 2_000
_COLUMN_MAX: Final = 24
_ROWS_MAX: Final = 10
_EVIDENCE_MAX: Final = 3

_Row = tuple[str, str]


def brief(report: Report) -> list[str]:
    """A line for each open finding."""
    return _rows(_open_rows(report), is_aligned=False)


def checklist_counts(report: Report) -> ChecklistCounts:
    """The result of the checklist."""
    counts = Counter(line.status for line in report.checklist)
    return ChecklistCounts(passed=counts["pass"], failed=counts["fail"], unknown=counts["unknown"])


def brief_inferences(report: Report) -> list[_Row]:
    """The text and advice of each inference that is not accepted. The evidence may be an address."""
    inferred = (one for one in report.findings if one.is_inferred and not one.is_accepted)
    return [(_clean(f"{one.subject}: {one.summary}"), _clean(_advice(one))) for one in inferred]


def _advice(finding: Finding) -> str:
    return f"{finding.fix[:1].upper()}{finding.fix[1:]}."


def text(report: Report, *, is_aligned: bool, is_complete: bool) -> Iterator[str]:
    """Render one line per open finding, and then the details, which are truncated unless `is_complete`."""
    opened = [one for one in report.findings if one.is_open or one.disputes_map]
    others = [one for one in report.findings if not (one.is_open or one.disputes_map)]
    if opened:
        yield from _rows((*_inferred_rows(opened), *_open_rows(report)), is_aligned=is_aligned)
        yield ""
    yield _clean(report.summary)
    for finding in opened if is_complete else opened[:_ROWS_MAX]:
        yield f"  {_clean(finding.subject)}: {finding.rule} ({finding.severity})"
        yield from (f"    {label:<10}  {_clean(value)}" for label, value in _details(finding))
    if not is_complete and len(opened) > _ROWS_MAX:
        yield f"  and {len(opened) - _ROWS_MAX} more; add --all"
    # Notes about watchtower come first, so that truncation does not hide what its peers share.
    notes = sorted((one for one in others if not one.is_accepted), key=lambda one: one.subject != SELF)
    sections = {
        "Accepted risks": [(one.subject, _summary(one)) for one in others if one.is_accepted],
        "Notes": [(one.subject, _note(one)) for one in notes],
        "Not checked": _gaps(report, is_complete=is_complete),
        f"Changes since {report.since}": _changes(report),
    }
    for title, rows in sections.items():
        yield from _section(title, rows, is_aligned=is_aligned, is_complete=is_complete)
    if report.since and not report.changes:
        yield from ("", _clean(f"No changes since {report.since}"))
    yield ""
    yield from _checklist_lines(report, is_complete=is_complete)


def checklist_text(report: Report, *, is_complete: bool) -> Iterator[str]:
    """The checklist with evidence and next steps, and what was not checked."""
    yield from _checklist_lines(report, is_complete=is_complete)
    yield from _section(
        "Not checked", _gaps(report, is_complete=is_complete), is_aligned=False, is_complete=is_complete
    )


def _gaps(report: Report, *, is_complete: bool) -> list[_Row]:
    """The rows under "Not checked".

    Unless `is_complete`, missing declarations that the checklist shows are omitted.
    """
    shown = {one for line in report.checklist for one in line.evidence[:_EVIDENCE_MAX]}
    return [
        (gap.subject, gap.reason)
        for gap in report.not_checked
        if is_complete
        or gap.is_essential
        or gap.is_tolerated
        or gap.subject.endswith("*")
        or f"{gap.subject}: {gap.reason}" not in shown
    ]


def _section(title: str, rows: Sequence[_Row], *, is_aligned: bool, is_complete: bool) -> Iterator[str]:
    shown = rows if is_complete else rows[:_ROWS_MAX]
    if shown:
        yield from ("", _clean(title), *(f"  {row}" for row in _rows(shown, is_aligned=is_aligned)))
    if len(shown) < len(rows):
        yield f"  and {len(rows) - len(shown)} more; add --all"


def _checklist_lines(report: Report, *, is_complete: bool) -> Iterator[str]:
    yield _checklist_title(report)
    for line in report.checklist:
        yield f"  {line.status:<7}  {line.title}"
        shown = with_more(line.evidence if is_complete else line.evidence[:_EVIDENCE_MAX], len(line.evidence))
        step = [f"next: {line.next_step}"] if line.next_step else []
        yield from (" " * 13 + _clean(one) for one in (*shown, *step))


def markdown(report: Report) -> Iterator[str]:
    """The whole report, for a wiki or a pull request."""
    yield from ("# Single points of failure", "", f"{_cell(report.summary)} ({report.at})", "")
    columns = ("part", "rule", "severity", "finding", "evidence", "owner", "fix")
    sections = {
        "Open findings": [finding for finding in report.findings if finding.is_open],
        "Accepted risks": [finding for finding in report.findings if finding.is_accepted],
        "Notes": [finding for finding in report.findings if not finding.is_open and not finding.is_accepted],
    }
    for title, findings in sections.items():
        rows = [
            (
                finding.subject,
                finding.rule,
                finding.severity,
                _summary(finding),
                finding.evidence,
                finding.owner,
                finding.fix,
            )
            for finding in findings
        ]
        yield from _table(title, columns, rows)
    yield from _gaps_table(report)
    yield from _table(f"Changes since {report.since}", ("change", "finding"), _changes(report))
    yield from _checklist_table(report)


def checklist_markdown(report: Report) -> Iterator[str]:
    """The checklist and what was not checked, as tables."""
    yield from _checklist_table(report)
    yield from _gaps_table(report)


def _gaps_table(report: Report) -> Iterator[str]:
    gaps = [(gap.subject, gap.reason, gap.fix) for gap in report.not_checked]
    return _table("Not checked", ("part", "reason", "fix"), gaps)


def _checklist_table(report: Report) -> Iterator[str]:
    rows = [
        (
            one.status,
            one.title,
            "; ".join(with_more(one.evidence[:_ROWS_MAX], len(one.evidence))),
            one.next_step,
        )
        for one in report.checklist
    ]
    return _table(_checklist_title(report), ("status", "practice", "evidence", "next step"), rows)


def _inferred_rows(findings: Iterable[Finding]) -> Iterator[_Row]:
    """Consecutive inferences with the same advice share it."""
    for advice, some in groupby((one for one in findings if one.is_inferred), _advice):
        yield from ((one.subject, _summary(one)) for one in some)
        yield "", advice


def _open_rows(report: Report) -> list[_Row]:
    """The rows of the findings that fail the audit. The short ones about watchtower share the last row."""
    rows = [(one.subject, _summary(one)) for one in report.findings if one.is_open and not one.is_inferred]
    own = "; ".join(summary for subject, summary in rows if subject == SELF)
    return [row for row in rows if row[0] != SELF] + ([(SELF, own)] if own else [])


def _note(finding: Finding) -> str:
    return f"{finding.summary} ({finding.evidence})" if finding.is_inferred else finding.summary


def _summary(finding: Finding) -> str:
    accepted = finding.accepted
    if accepted is None:
        return finding.summary
    if accepted.expired:
        return f"{finding.summary} (acceptance by {accepted.owner} expired on {accepted.until})"
    reason = f": {accepted.reason}" if accepted.reason else ""
    return f"{finding.summary} (accepted by {accepted.owner} until {accepted.until}{reason})"


def _details(finding: Finding) -> list[_Row]:
    details = {
        "services": ", ".join(finding.down) if finding.is_inferred and finding.down[NAMES_MAX:] else "",
        "evidence": finding.evidence,
        "mitigation": finding.mitigation,
        "owner": finding.owner,
        "proven": finding.proven.on if finding.proven else "",
        "fix": finding.fix,
    }
    return [(label, value) for label, value in details.items() if value]


def _changes(report: Report) -> list[_Row]:
    return list(dict.fromkeys((one.change, f"{one.subject}: {one.summary}") for one in report.changes))


def _checklist_title(report: Report) -> str:
    return f"Checklist: {checklist_counts(report).text}"


def _rows(rows: Iterable[_Row], *, is_aligned: bool) -> list[str]:
    cleaned = [(_clean(name), _clean(value)) for name, value in rows]
    width = max((len(name) for name, _ in cleaned if len(name) <= _COLUMN_MAX), default=0)
    return [
        f"{name:<{width}}  {value}" if is_aligned or not name else f"{name}: {value}"
        for name, value in cleaned
    ]


def _table(title: str, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> Iterator[str]:
    if rows:
        yield from (f"## {_cell(title)}", "", f"| {' | '.join(columns)} |", "|" + "---|" * len(columns))
        yield from (f"| {' | '.join(map(_cell, row))} |" for row in rows)
        yield ""


def _clean(value: str) -> str:
    return clean(value, _TEXT_MAX)


def _cell(value: str) -> str:
    return escaped(_clean(value))
