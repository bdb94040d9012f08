"""The scheduled audit as the ledger keeps it. audit/scheduled.py creates it."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET, Struct, UnsetType, field

from watchtower.core import phrases


class Excerpt(Struct, frozen=True, omit_defaults=True):
    """The first lines of a list, and the number of its other entries."""

    lines: tuple[str, ...] = ()
    omitted: int = 0


class ChecklistCounts(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """How many practices of the checklist have each status."""

    passed: int = 0
    failed: int = 0
    unknown: int = 0

    @property
    def text(self) -> str:
        """The counts for display."""
        return f"{self.passed} pass, {self.failed} fail, {self.unknown} unknown"


class AuditLists(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The open findings of an audit, its inferences, and what it could not check."""

    findings: Excerpt = Excerpt()
    inferences: Excerpt = Excerpt()
    gaps: Excerpt = Excerpt()


class SentAudit(Struct, frozen=True, kw_only=True):
    """The latest audit. `keys` identify its open findings for comparison with the next audit.

    Before MEANINGS_SINCE, the lists and the counts are stored as text in `lines` and `checklist`.
    """

    at_wall: float
    summary: str
    lines: tuple[str, ...] = ()
    checklist: str = ""
    changes: str = ""
    keys: tuple[str, ...] = ()
    stored_lists: AuditLists | UnsetType = field(default=UNSET, name="lists")
    stored_counts: ChecklistCounts | UnsetType = field(default=UNSET, name="counts")

    @property
    def lists(self) -> AuditLists:
        """What the message lists."""
        if self.stored_lists is not UNSET:
            return self.stored_lists
        findings = []
        inferences = []
        for line in self.lines:
            inference = phrases.inference(line)
            if inference is None:
                findings.append(line)
            else:
                inferences.append(inference)
        _, gaps = phrases.checklist_and_gaps(self.checklist)
        return AuditLists(
            findings=_excerpt(findings), inferences=_excerpt(inferences), gaps=_excerpt(gaps.splitlines())
        )

    @property
    def checklist_result(self) -> str:
        """The result of the checklist for display."""
        if self.stored_counts is not UNSET:
            return self.stored_counts.text
        result, _ = phrases.checklist_and_gaps(self.checklist)
        return result


def _excerpt(lines: Sequence[str]) -> Excerpt:
    """Read a list that was stored as text. Its last line may count the omitted entries."""
    omitted = phrases.omitted_count(lines[-1]) if lines else 0
    return Excerpt(tuple(lines[:-1] if omitted else lines), omitted)
