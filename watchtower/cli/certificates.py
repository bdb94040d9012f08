"""`watchtower certificates`: when the certificates and domains of the services expire."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any, Final

import click

from watchtower.cli.client import Client, client_options
from watchtower.cli.command_groups import Listing
from watchtower.cli.output import Cell, print_json, print_table, time_text
from watchtower.core.formatting import clean, lifetime, listed

_PATH: Final = "/api/v1/certificates"
_PAGE: Final = "200"
_NAMED_MAX: Final = 3


@click.command(cls=Listing)
@client_options
def certificates(*, client: Client, as_json: bool) -> None:
    """List certificates and domains, the soonest to expire first."""
    doc = client.read(_PATH, limit=_PAGE)
    while doc["next"]:
        page = client.read(_PATH, limit=_PAGE, cursor=doc["next"])
        doc = page | {"certificates": doc["certificates"] + page["certificates"]}
    if as_json:
        print_json(doc)
        return
    if doc["certificates"]:
        columns = ("left", "expires", "kind", "name", "services", "warning")
        rows = map(_row, doc["certificates"])
        print_table("Certificates and domains", columns, rows, optional=("kind", "expires", "warning"))
    else:
        click.echo("No certificates or domains.")
    if doc["unseen"]:
        click.echo(clean(f"No certificate has been seen at {listed(doc['unseen'], _NAMED_MAX)}."))
    if doc["missing_peers"]:
        click.echo(clean(f"What only peer {' or '.join(doc['missing_peers'])} sees may be missing."))


def _row(one: dict[str, Any]) -> tuple[Cell | str, ...]:
    services = listed(one["services"], _NAMED_MAX)
    return _left(one), time_text(one["expires_at"]), one["kind"], one["name"], services, _warning(one)


def _left(one: dict[str, Any]) -> Cell:
    if one["expires_at"] is None:
        return Cell("no date", "unknown")
    left_s = (datetime.fromisoformat(one["expires_at"]) - datetime.now(UTC)).total_seconds()
    if left_s <= 0:
        return Cell("expired", "down")
    return Cell(lifetime(left_s), "degraded" if one["is_due"] else "")


def _warning(one: dict[str, Any]) -> str:
    if one["kind"] == "domain":
        return "by its service"
    if one["warns_at"] is None:
        return "none of its own"
    if not one["notifies"]:
        return "reaches no channel"
    channels = listed(one["notifies"], _NAMED_MAX)
    return f"incident {one['incident']}, to {channels}" if one["incident"] else f"to {channels}"
