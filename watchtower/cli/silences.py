"""`watchtower silence` and `watchtower maintenance`: mute alerts for a limited time.

The peers parse and evaluate the matchers.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, Final
from urllib.parse import quote, urlencode

import click

from watchtower.cli.client import Client, NoAnswerError, author_option, client_options
from watchtower.cli.command_groups import Group
from watchtower.cli.in_force import InForce
from watchtower.cli.options import combine, matchers_of, timestamp
from watchtower.cli.output import Cell, Row, note, period_text, print_json, print_table, time_text
from watchtower.core.formatting import clean, listed, local_time, one_line, plural

NAMES_SHOWN_MAX: Final = 12
DURATION: Final = "1h"
"""The same default as amtool's, short enough that a forgotten silence does little harm."""
_STATES: Final = {"active": Cell("active", "warn"), "waits": Cell("pending"), "over": Cell("ended", "dim")}
"""Text for each value of `state` in the API."""

_add_options = combine(
    click.argument("matchers", nargs=-1, required=True),
    click.option("--for", "duration", default="", help=f"Duration, e.g. 2h or 1h30m.  [default: {DURATION}]"),
    click.option(
        "--until",
        default="",
        help="End time instead of --for, e.g. '18:00' or '2026-11-01 18:00 Europe/Berlin'.",
    ),
    click.option("--starts", default="", help="Start time, written like --until.  [default: now]"),
    click.option("--reason", default="", help="Shown with every muted incident."),
    author_option,
    client_options,
)
_public_text_option = click.option("--public-text", help="A text for customers, which status pages show.")


@click.group(cls=Group, default="list")
def silence() -> None:
    """Mute alerts by service or label, for a limited time."""


@silence.command("add")
@_add_options
def add_silence(**options: Any) -> None:
    """Mute alerts that match all MATCHERS. Shows what they match now.

    A matcher is the name of a service, or compares a label, service, severity, level or group: shop,
    team=web, service=shop-*, severity!=info, 'pod=~api-[0-9]+'. Needs a token of scope write.
    """
    _add("silences", "Silence", **options)


@silence.command("preview")
@click.argument("matchers", nargs=-1, required=True)
@client_options
def preview(*, matchers: tuple[str, ...], client: Client, as_json: bool) -> None:
    """Show what MATCHERS match now, without muting anything."""
    doc = client.write("/api/v1/silences/preview", {"matchers": matchers_of(matchers)})
    if as_json:
        print_json(doc)
    else:
        _print_matches(doc)


@silence.command("list")
@click.option("--all", "with_ended", is_flag=True, help="Include ended silences.")
@client_options
def list_silences(*, with_ended: bool, client: Client, as_json: bool) -> None:
    """List silences, active ones first."""
    doc = client.read("/api/v1/silences")
    if as_json:
        print_json(doc)
        return
    _print_list("Silences", [_row(one) for one in doc["silences"] if with_ended or one["state"] != "over"])


@silence.command("end")
@click.argument("id_", metavar="ID|SERVICE")
@client_options
def end_silence(**options: Any) -> None:
    """End a silence now, by its id or its service. Needs a token of scope write."""
    _end("silences", **options)


@click.group(cls=Group, default="list")
def maintenance() -> None:
    """Mute alerts during planned work. The configuration can schedule it too."""


@maintenance.command("add")
@_public_text_option
@_add_options
def add_maintenance(**options: Any) -> None:
    """Start maintenance for everything that matches all MATCHERS. Shows what they match now.

    Matchers are written as in `watchtower silence add`. Needs a token of scope write.
    """
    _add("maintenance", "Maintenance", **options)


@maintenance.command("extend")
@click.argument("id_", metavar="ID|SERVICE")
@click.argument("extend", metavar="DURATION")
@author_option
@client_options
def extend_maintenance(**options: Any) -> None:
    """Let maintenance end later, by a DURATION such as 30m.

    The id of an active window extends that occurrence. Needs a token of scope write.
    """
    _change(**options)


@maintenance.command("edit")
@click.argument("id_", metavar="ID|SERVICE")
@click.argument("matchers", nargs=-1)
@click.option("--for", "for", help="New duration, from its start or, if it has begun, from now.")
@click.option("--until", help="New end, e.g. '18:00' or '2026-11-01 18:00 Europe/Berlin'.")
@click.option("--starts", help="New start, unless it has begun. Given alone, it moves the end too.")
@click.option("--reason", help="Shown with every muted incident.")
@_public_text_option
@author_option
@client_options
def edit_maintenance(*, matchers: tuple[str, ...], **options: Any) -> None:
    """Change maintenance without interrupting it. What is not given is kept.

    MATCHERS replace its matchers. Needs a token of scope write.
    """
    if options["for"] and options["until"]:
        raise click.UsageError("give either --for DURATION, e.g. --for 2h, or --until TIME")
    if not matchers and all(
        options[key] is None for key in ("for", "until", "starts", "reason", "public_text")
    ):
        raise click.UsageError("give what to change, e.g. --until 18:00")
    _change(matchers=matchers_of(matchers) if matchers else None, **options)


@maintenance.command("list")
@click.option("--all", "with_ended", is_flag=True, help="Include ended maintenance.")
@client_options
def list_maintenance(*, with_ended: bool, client: Client, as_json: bool) -> None:
    """List maintenance. Includes the next occurrence of each window in the configuration."""
    doc = client.read("/api/v1/maintenance")
    if as_json:
        print_json(doc)
        return
    manual = [_row(one) for one in doc["maintenance"] if with_ended or one["state"] != "over"]
    _print_list("Maintenance", [*manual, *(_window_row(one) for one in doc["windows"])])


@maintenance.command("end")
@click.argument("id_", metavar="ID|SERVICE")
@client_options
def end_maintenance(**options: Any) -> None:
    """End maintenance now, by its id or its service. Needs a token of scope write."""
    _end("maintenance", **options)


def _add(
    resource: str,
    noun: str,
    *,
    duration: str,
    until: str,
    starts: str,
    client: Client,
    as_json: bool,
    **body: Any,
) -> None:
    """Create a silence or maintenance. `body` holds the options that the API takes as they are."""
    if duration and until:
        raise click.UsageError("give either --for DURATION, e.g. --for 2h, or --until TIME")
    for option, text in (("--until", until), ("--starts", starts)):
        if text:
            timestamp(text, option, "UTC")  # a typo is reported even if no peer answers
    body["matchers"] = matchers_of(body["matchers"])
    timezone = InForce(client, client.writer).timezone()
    body |= {"until": timestamp(until, "--until", timezone)} if until else {"for": duration or DURATION}
    if starts:
        body["starts"] = timestamp(starts, "--starts", timezone)
    if not body["reason"]:
        click.echo("No reason given. Add one with --reason.", err=True)
    doc = client.write(f"/api/v1/{resource}", body)
    if as_json:
        print_json(doc)
    else:
        _print_saved(noun, doc, timezone)


def _change(*, id_: str, client: Client, as_json: bool, **options: Any) -> None:
    body = {key: value for key, value in options.items() if value is not None}
    times = [key for key in ("until", "starts") if key in body]
    for key in times:
        timestamp(body[key], f"--{key}", "UTC")  # a typo is reported even if no peer answers
    timezone = InForce(client, client.writer).timezone()
    body |= {key: timestamp(body[key], f"--{key}", timezone) for key in times}
    doc = client.write(f"/api/v1/maintenance/{quote(id_, safe='')}", body, method="PATCH")
    if as_json:
        print_json(doc)
    else:
        _print_saved("Maintenance", doc, timezone)


def _print_saved(noun: str, doc: dict[str, Any], timezone: str) -> None:
    created = doc["silence"]
    start, end = (datetime.fromisoformat(created[key]).timestamp() for key in ("starts_at", "ends_at"))
    period = f"from {local_time(start, timezone).removesuffix(timezone)}until {local_time(end, timezone)}"
    in_utc = "" if timezone == "UTC" else f" ({period_text(created['starts_at'], created['ends_at'])})"
    click.echo(f"{noun} {created['id']} {period}{in_utc}.")
    _print_matches(doc["hits"])
    if created.get("public_text"):
        click.echo(f"For customers: {one_line(created['public_text'])}")
    click.echo(f"To end it earlier: watchtower {noun.lower()} end {created['id']}")


def _end(resource: str, *, id_: str, client: Client, as_json: bool) -> None:
    doc = client.write(f"/api/v1/{resource}/{quote(id_, safe='')}", method="DELETE")
    if as_json:
        print_json(doc)
    else:
        click.echo(
            f"Ended: {clean(str(doc['text']))}. Alerts for problems that are still open are being sent."
        )
    if doc["id"] != id_:
        _note_others(client, id_)


def _note_others(client: Client, service: str) -> None:
    """Whoever names a service expects that it is no longer muted."""
    for resource in ("silences", "maintenance"):
        with suppress(NoAnswerError):
            doc = client.writer.get(
                f"/api/v1/{resource}?{urlencode({'service': service, 'state': 'active'})}"
            )
            for one in (*doc[resource], *doc.get("windows", ())):
                what = f"{one['kind']} {one['id']}" if "id" in one else "a maintenance window"
                note(clean(f"{service} is still muted by {what}: {one['text']}"))


def _print_matches(doc: dict[str, Any]) -> None:
    others = f", also {', '.join(map(clean, doc['others']))}" if doc["others"] else ""
    click.echo(f"{clean(str(doc['text']))} matches {_count_and_names(doc['services'], 'service')}{others}")
    incidents = [f"#{one['number']} {one['title']} ({one['level']})" for one in doc["incidents"]]
    click.echo(f"and {_count_and_names(incidents, 'open incident')}")


def _count_and_names(names: Sequence[str], noun: str) -> str:
    count = plural(len(names), noun)
    return f"{count}: {listed([clean(name) for name in names], NAMES_SHOWN_MAX)}" if names else count


def _print_list(title: str, rows: list[Row]) -> None:
    if rows:
        print_table(title, ("id", "matchers", "state", "until", "by", "reason"), rows)
    else:
        click.echo(f"No {title.lower()}.")


def _row(entry: dict[str, Any]) -> Row:
    state = str(entry["state"])
    ends_at = entry["ends_at"]
    return [
        str(entry["id"]),
        str(entry["text"]),
        _STATES.get(state, Cell(state)),
        period_text(entry["starts_at"], ends_at) if state == "waits" else time_text(ends_at),
        str(entry["author"]),
        str(entry["reason"]),
    ]


def _window_row(window: dict[str, Any]) -> Row:
    """A window of the configuration: while it is active, its key serves to extend it."""
    until = time_text(window["open_until"]) if window["active"] else ""
    upcoming = period_text(window["starts_at"], window["ends_at"])
    state = "active" if window["active"] else "waits" if upcoming else "over"
    return [
        Cell(str(window.get("key", "config")) if window["active"] else "config", "dim"),
        str(window["text"]),
        _STATES[state],
        until or upcoming,
        Cell(str(window["cron"] and f"schedule {window['cron']} {window['timezone']}"), "dim"),
        str(window["reason"]),
    ]
