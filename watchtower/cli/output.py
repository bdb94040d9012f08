"""What commands print: tables, details, Nagios lines, errors.

A table is drawn and coloured on a terminal, and aligned with spaces in a pipe. Untrusted text is cleaned here
and never interpreted as markup. The Nagios line follows https://nagios-plugins.org/doc/guidelines.html,
sections 2.2 (return codes) and 2.6 (performance data).
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from enum import IntEnum
from functools import cache
from typing import Any, Final, NoReturn

import click
from msgspec import Struct

from watchtower.core.formatting import clean

CELL_MAX: Final = 200
DETAIL_MAX: Final = 1_100
"""Room for the longest note on an incident, with its time and author."""
NAGIOS_TEXT_MAX: Final = 1000
DRAWN_ROWS_MAX: Final = 1_000
"""Drawing takes about a millisecond a row, so a longer table is printed as in a pipe."""
GAP: Final = 2
"""Spaces between two columns."""

STYLES: Final = {
    **dict.fromkeys(("good", "up", "delivered"), "green"),
    **dict.fromkeys(("warn", "degraded", "partial", "pending", "claimed", "uncertain"), "yellow"),
    **dict.fromkeys(("bad", "down", "dead"), "bold red"),
    **dict.fromkeys(("dim", "cancelled", "superseded", "digested"), "dim"),
    "unknown": "magenta",
    "acknowledged": "yellow",
    "muted": "dim",
    "maintenance": "cyan",
    "strong": "bold",
}
"""The rich style of each status and stage. Colour only ever repeats what the text says."""


def print_json(doc: object) -> None:
    """Print one JSON document on one line."""
    click.echo(json.dumps(doc))


def print_details(head: Iterable[str], sections: Mapping[str, Sequence[str]]) -> None:
    """Print the lines of `head`, then each section that is not empty, indented below its title."""
    for line in head:
        click.echo(clean(line, DETAIL_MAX))
    for title, lines in sections.items():
        if lines:
            click.echo(f"\n{title}")
        for line in lines:
            click.echo(f"  {clean(line, DETAIL_MAX)}")


def fail(text: str) -> NoReturn:
    """Print `text` to stderr and exit with 1."""
    click.echo(text, err=True)
    raise click.exceptions.Exit(1)


def time_text(stamp: Any) -> str:
    """An RFC 3339 time of the API as `17:06 UTC` today, else with the date; "" for no time."""
    if not isinstance(stamp, str):
        return ""
    try:
        at = datetime.fromisoformat(stamp).astimezone(UTC)
    except ValueError:
        return ""
    today = datetime.now(UTC).date()
    return at.strftime("%H:%M UTC" if at.date() == today else "%Y-%m-%d %H:%M UTC")


def period_text(start: Any, end: Any) -> str:
    """`17:06 to 18:00 UTC`; only the start when there is no end."""
    started, ended = time_text(start), time_text(end)
    return f"{started.removesuffix(' UTC')} to {ended}" if ended else started


def service_text(name: Any, title: Any) -> str:
    """A service by the name that commands take, and its title beside it: `shop (Web shop)`."""
    if not name or not title or str(title).lower() == name:
        return str(name or title)
    return f"{name} ({title})"


def note_hint(doc: dict[str, Any]) -> None:
    """Pass on what the peer says about a filter, beside a list that is not empty."""
    if doc.get("hint"):
        note(str(doc["hint"]))


def empty_text(what: str, doc: dict[str, Any]) -> str:
    """The line for an empty list, with the peer's hint when a filter names nothing that exists."""
    return f"No {what}: {clean(str(doc['hint']))}" if doc.get("hint") else f"No {what}."


# Tables


class Cell(Struct, frozen=True):
    """Text with a style: a key of STYLES, or ""."""

    text: str
    style: str = ""


Row = Sequence[Cell | str]


def print_table(
    title: str, columns: Sequence[str], rows: Iterable[Row], *, optional: Sequence[str] = ()
) -> None:
    """Print a table. On a narrow terminal, `optional` columns are dropped in the given order."""
    rows = list(rows)
    if sys.stdout.isatty() and len(rows) <= DRAWN_ROWS_MAX:
        _draw(title, columns, rows, optional)
    else:
        _align(title, columns, _cleaned(rows))


def _cleaned(rows: Iterable[Row]) -> list[list[Cell]]:
    @cache  # most columns repeat a few texts
    def cleaned(cell: Cell | str) -> Cell:
        return (
            Cell(clean(cell, CELL_MAX))
            if isinstance(cell, str)
            else Cell(clean(cell.text, CELL_MAX), cell.style)
        )

    return [list(map(cleaned, row)) for row in rows]


def _draw(title: str, columns: Sequence[str], rows: Iterable[Row], optional: Sequence[str]) -> None:
    from rich import box, console, table, text  # noqa: PLC0415 - slow, and not needed in a pipe

    terminal = console.Console(highlight=False)
    cells = _cleaned(rows)
    texts = [columns, *([cell.text for cell in row] for row in cells)]
    widths = column_widths(texts, terminal.width, [columns.index(name) for name in optional])
    grid = table.Table(
        box=box.SIMPLE_HEAD, header_style="dim", padding=(0, 1, 0, 0), pad_edge=False, show_edge=False
    )
    for at, width in widths.items():
        grid.add_column(columns[at], overflow="fold", width=width)
    for row in cells:
        grid.add_row(*(text.Text(row[at].text, style=STYLES.get(row[at].style, "")) for at in widths))
    # Not as the table's own title, which would be wrapped to the width of a small table.
    terminal.print(text.Text(f"\n{title}", style="bold"), grid, sep="")


def column_widths(texts: Sequence[Sequence[str]], room: int, optional: Sequence[int]) -> dict[int, int]:
    """The width of each column, so that no word breaks in lines of `room` characters. `texts` are the rows.

    Drops `optional` columns in order until the longest words fit side by side. The rest of the line
    goes to short columns before long ones.
    """
    from rich.cells import cell_len  # noqa: PLC0415 - slow, and not needed in a pipe

    columns = list(zip(*texts, strict=True))
    whole = {at: max(map(cell_len, column)) for at, column in enumerate(columns)}
    widths = {
        at: max((cell_len(word) for text in column for word in text.split()), default=1)
        for at, column in enumerate(columns)
    }
    droppable = list(optional)
    while droppable and sum(widths.values()) + GAP * len(widths) > room:
        del widths[droppable.pop(0)]
    spare = room - GAP * len(widths) - sum(widths.values())
    for at in sorted(widths, key=whole.__getitem__):
        more = min(whole[at] - widths[at], max(spare, 0))
        widths[at] += more
        spare -= more
    if spare < 0:  # one word, such as a URL, is longer than the line
        longest = max(widths, key=widths.__getitem__)
        widths[longest] = max(widths[longest] + spare, 1)
    return widths


def _align(title: str, columns: Sequence[str], rows: Sequence[Sequence[Cell]]) -> None:
    click.echo(f"\n{clean(title)}")
    texts = [[name.upper() for name in columns], *([cell.text for cell in row] for row in rows)]
    widths = [max(len(row[at]) for row in texts) for at in range(len(columns))]
    click.echo("\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in texts))


# Nagios


class Health(IntEnum):
    """The four Nagios states; the value is the exit code."""

    OK = 0
    WARNING = 1
    CRITICAL = 2
    UNKNOWN = 3


class Measure(Struct, frozen=True, kw_only=True):
    """One value of the performance data. `unit` is "", `s`, `ms`, `%` or `B`. `maximum` is optional."""

    label: str
    value: float
    unit: str = ""
    maximum: float | None = None


class UnknownUsageError(click.UsageError):
    """A usage error with the exit code of UNKNOWN."""

    exit_code = 3


class NagiosCommand(click.Command):
    """A command whose exit codes Nagios reads: a usage error is UNKNOWN (3), not CRITICAL (2)."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse as usual, but change the exit code of usage errors."""
        try:
            return super().parse_args(ctx, args)
        except click.UsageError as error:
            raise UnknownUsageError(error.format_message(), ctx) from None


def worst(healths: Iterable[Health]) -> Health:
    """The most severe state, or OK if there is none. A known problem outranks UNKNOWN."""
    order = (Health.OK, Health.UNKNOWN, Health.WARNING, Health.CRITICAL)
    return max(healths, key=order.index, default=Health.OK)


def nagios_line(subject: str, health: Health, text: str, measures: Iterable[Measure] = ()) -> str:
    """`WATCHTOWER OK - 5 services up | up=5;;;0;5`."""
    shown = clean(text, NAGIOS_TEXT_MAX).replace("|", "/")  # a bar would start the performance data
    head = f"{subject} {health.name} - {shown}"
    data = " ".join(_performance_data(measure) for measure in measures)
    return f"{head} | {data}" if data else head


def _performance_data(measure: Measure) -> str:
    label = "".join(char for char in measure.label if char.isalnum() or char in "._-/ ")
    label = f"'{label}'" if " " in label else label
    maximum = "" if measure.maximum is None else _number(measure.maximum)
    return f"{label}={_number(measure.value)}{measure.unit};;;0;{maximum}".rstrip(";")


def _number(value: float) -> str:
    return f"{value:.6f}".rstrip("0").rstrip(".")


def note(text: str) -> None:
    """Print a note to stderr, so that it does not disturb programs that read stdout."""
    click.echo(f"Note: {clean(text, 1_000)}.", err=True)
