"""A run as text for the terminal and as a report in Markdown. Both are made from its record alone."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from watchtower.core.formatting import clean, duration, utc
from watchtower.core.records.chaos import Restored, Run, RunEvent, RunOutcome
from watchtower.notify.text_formats import escaped

TEXT_MAX: Final = 1_000
EXIT_ABORTED: Final = 3
EXIT_NOT_RESTORED: Final = 4


def exit_code(run: Run) -> int:
    """0 held or inconclusive, 1 failed, 3 aborted. A fault that may remain outranks them all."""
    if not run.restored.is_done:
        return EXIT_NOT_RESTORED
    return {RunOutcome.HELD: 0, RunOutcome.INCONCLUSIVE: 0, RunOutcome.FAILED: 1}.get(
        run.outcome, EXIT_ABORTED
    )


def event_line(event: RunEvent) -> str:
    """` 3.9 s  "DOWN peer b" delivered by a         once`."""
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
    """What was done, where, when and by whom."""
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
    """The report."""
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
        "That a person reads it is tested by `watchtower drill`.",
    ]
    return "\n".join(lines) + "\n"


def _table(title: str, columns: Sequence[str], rows: Sequence[Iterable[str]]) -> list[str]:
    head, *body = (f"| {' | '.join(map(_text, row))} |" for row in (columns, *rows))
    return ["", f"## {title}", "", head, "|---" * len(columns) + "|", *body] if rows else []


def _text(text: str) -> str:
    # It never begins a line, so `3.9 s` need not be escaped as the start of a list.
    return escaped(f": {clean(text, TEXT_MAX)}")[2:]
