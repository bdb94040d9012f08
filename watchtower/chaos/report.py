"""Renders a run as terminal text or as a Markdown report, using only its record."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from watchtower.core.formatting import clean, duration, utc
from watchtower.core.records.chaos import Restored, Run, RunEvent, RunOutcome
from watchtower.notify.formats.text_formats import escaped

TEXT_MAX: Final = 1_000
EXIT_ABORTED: Final = 3
EXIT_NOT_RESTORED: Final = 4


def exit_code(run: Run) -> int:
    """Return 0 if held or inconclusive, 1 if failed, 3 if aborted, but always 4 if the fault may remain."""
    if not run.restored.is_done:
        return EXIT_NOT_RESTORED
    return {RunOutcome.HELD: 0, RunOutcome.INCONCLUSIVE: 0, RunOutcome.FAILED: 1}.get(
        run.outcome, EXIT_ABORTED
    )


def event_line(event: RunEvent) -> str:
    """Format an event, as in ` 3.9 s  "DOWN peer b" delivered by a         once`."""
    return f"{event.at_s:4.1f} s  {clean(event.text, TEXT_MAX):<35}  {clean(event.note)}".rstrip()


def check_lines(run: Run) -> list[str]:
    """Each expectation, with what was observed."""
    return [
        ("met     " if one.held else "NOT MET ") + clean(f"{one.expected}: {one.observed}", TEXT_MAX)
        for one in run.checks
    ]


def conclusion(run: Run) -> str:
    """The outcome, its reason, and whether the fault is gone."""
    restored = run.restore_detail
    if run.restored is Restored.FAILED:
        restored = f"NOT RESTORED: {restored}"
    elif run.restored is Restored.PENDING:
        restored = "The fault may still be in place"
    sentences = (run.outcome.word.upper(), run.summary, restored[:1].upper() + restored[1:])
    return " ".join(f"{clean(one, TEXT_MAX).rstrip('.')}." for one in sentences if one)


def facts(run: Run) -> list[tuple[str, str]]:
    """The labelled details of a run: what was done, where, when and by whom."""
    rows = {
        "Run": run.id,
        "Environment": run.environment,
        "Started": utc(run.started_wall),
        "Ended": utc(run.ended_wall) if run.ended_wall else "",
        "By": run.by,
        "On": run.on,
        "Action": run.action,
        "Restore": run.restore,
        "Deadline": duration(run.deadline_s),
        "Forced": run.forced,
        "Restored": run.restored.value,
        "Proves the mitigation of": ", ".join(run.proves) if run.outcome is RunOutcome.HELD else "",
    }
    return [(name, clean(text, TEXT_MAX)) for name, text in rows.items() if text]


def markdown(run: Run, cluster: str) -> str:
    """Render the report as Markdown."""
    checks = [(one.expected, "met" if one.held else "NOT MET", one.observed) for one in run.checks]
    events = [(f"{one.at_s:.1f} s", one.text, one.note) for one in run.events]
    lines = [
        f"# Experiment {_text(run.experiment)}",
        "",
        escaped(conclusion(run)),
        "",
        *(f"- {name}: {_text(text)}" for name, text in [("Cluster", cluster), *facts(run)]),
        *_table("Expectations", ("expected", "result", "observed"), checks),
        *_table("Timeline", ("after the fault", "event", "note"), events),
        "",
        "A notification counts as delivered when the channel's provider has accepted it.",
        "Use `watchtower drill` to test that a person reads it.",
    ]
    return "\n".join(lines) + "\n"


def _table(title: str, columns: Sequence[str], rows: Sequence[Iterable[str]]) -> list[str]:
    head, *body = (f"| {' | '.join(map(_text, row))} |" for row in (columns, *rows))
    return ["", f"## {title}", "", head, "|---" * len(columns) + "|", *body] if rows else []


def _text(text: str) -> str:
    # The text never begins a line, so `3.9 s` need not be escaped as the start of a list.
    return escaped(f": {clean(text, TEXT_MAX)}")[2:]
