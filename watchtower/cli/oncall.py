"""`watchtower oncall`: who is on call, and swaps."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any, Final
from urllib.parse import quote

import click

from watchtower.cli.client import Client, author_option, client_options
from watchtower.cli.command_groups import Group
from watchtower.cli.options import parse_time
from watchtower.cli.output import print_json, print_table
from watchtower.core.formatting import clean, local_time

_PATH: Final = "/api/v1/oncall"


@click.group(cls=Group, default="show")
def oncall() -> None:
    """Show who is on call, or swap a shift."""


@oncall.command("show")
@click.option(
    "--at", metavar="TIME", help="Show this time instead of now, e.g. '2027-03-29 09:00 Europe/Berlin'."
)
@client_options
def show(*, at: str | None, client: Client, as_json: bool) -> None:
    """Show who is on call now and next, and the swaps."""
    doc = client.read(_PATH)
    if at:
        zones = {rotation["timezone"] for rotation in doc["rotations"]}
        doc = client.read(_PATH, at=_stamp(at, zones.pop() if len(zones) == 1 else "UTC", "--at"))
    if as_json:
        print_json(doc)
        return
    if not doc["rotations"]:
        click.echo("No rotations. Add one under `rotations:`.")
        return
    rows, swaps = [], []
    for rotation in doc["rotations"]:
        zone, following = rotation["timezone"], rotation["next"]["person"] if rotation["next"] else ""
        rows.append(
            [
                rotation["name"],
                rotation["now"]["person"],
                _local_time_text(rotation["now"]["until"], zone),
                following,
            ]
        )
        for row in rotation["swaps"]:
            why = f": {row['reason']}" if row["reason"] else ""
            swaps.append(clean(f"{_swap_text(row, zone)}, by {row['author']}{why}", 1_000))
    title = f"On call at {_local_time_text(doc['at'], doc['rotations'][0]['timezone'])}" if at else "On call"
    print_table(title, ("rotation", "then" if at else "now", "until", "next"), rows)
    if swaps:
        click.echo("\n".join(("", *swaps)))


@oncall.command("swap")
@click.argument("rotation")
@click.argument("person")
@click.option("--starts", metavar="TIME", help="Start, e.g. tomorrow or '2027-01-08 18:00'.  [default: now]")
@click.option("--for", "length", default="", help="Duration, e.g. 4h or 7d.  [default: 1d]")
@click.option("--until", metavar="TIME", help="End time, instead of --for.")
@click.option("--reason", default="", help="Shown with the swap.")
@author_option
@client_options
def swap(*, rotation: str, length: str, client: Client, as_json: bool, **body: Any) -> None:
    """Put the channel PERSON on call in ROTATION, by default for a day.

    Times without a zone are in the rotation's time zone. Needs a token of scope write.
    """
    if length and body["until"]:
        raise click.UsageError("give either --for or --until")
    client.reader = client.writer  # reading may need the token too
    zone = next(
        (one["timezone"] for one in client.read(_PATH)["rotations"] if one["name"] == rotation), "UTC"
    )
    times = {key: _stamp(body[key], zone, f"--{key}") for key in ("starts", "until") if body[key]}
    doc = client.write(f"{_PATH}/{quote(rotation, safe='')}/swaps", {**body, **times, "for": length})
    if as_json:
        print_json(doc)
    else:
        click.echo(clean(f"{_swap_text(doc, zone)}.", 1_000))
        click.echo(clean(f"To undo it: watchtower oncall end {doc['id']}"))


@oncall.command("end")
@click.argument("id_", metavar="ID")
@client_options
def end(*, id_: str, client: Client, as_json: bool) -> None:
    """End swap ID now, or cancel it. Needs a token of scope write."""
    doc = client.write(f"/api/v1/swaps/{quote(id_, safe='')}", method="DELETE")
    if as_json:
        print_json(doc)
    else:
        click.echo(clean(f"Ended the swap of {doc['person']} in {doc['rotation']}."))


def _stamp(text: str, timezone: str, option: str) -> str:
    try:
        return datetime.fromtimestamp(parse_time(text, timezone, option)[0], UTC).isoformat()
    except (ValueError, OverflowError):
        raise click.UsageError(f"{option}: this time is too far from now") from None


def _local_time_text(stamp: str | None, timezone: str) -> str:
    return local_time(datetime.fromisoformat(stamp).timestamp(), timezone) if stamp else ""


def _swap_text(doc: dict[str, Any], timezone: str) -> str:
    starts, ends = (_local_time_text(doc[key], timezone) for key in ("starts_at", "ends_at"))
    period = f"from {starts.removesuffix(timezone)}to {ends}"
    return f"Swap {doc['id']}: {doc['person']} is on call in {doc['rotation']} {period}"
