"""`watchtower uptime`: percentages, error budgets and outages by the status that the cluster agreed on."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from typing import Any, Final
from urllib.parse import quote

import click

from watchtower.cli.client import Client, client_options
from watchtower.cli.in_force import InForce
from watchtower.cli.options import timestamp
from watchtower.cli.output import (
    period_text,
    print_details,
    print_json,
    print_table,
    service_text,
    time_text,
)
from watchtower.core.formatting import duration
from watchtower.core.history.uptime_csv import uptime_csv

_COUNTED: Final = ("down", "degraded", "partial", "maintenance", "unknown", "no data")


@click.command
@click.argument("service", required=False)
@click.option("--window", default="", help="Windows from 1h to 90d.  [default: 24h,7d,30d,90d]")
@click.option("--month", default="", help="Calendar months, e.g. 2026-12, december, last or this.")
@click.option("--at", default="", help="End of the windows, e.g. '2026-02-01 00:00'.  [default: now]")
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV, for a spreadsheet.")
@client_options
def uptime(
    *, service: str | None, window: str, month: str, at: str, as_csv: bool, client: Client, as_json: bool
) -> None:
    """Show uptime and error budgets. With SERVICE, also its outages.

    Every peer gives the same figures. Maintenance, unknown status and time without data count neither as up
    nor as down. "So far" marks a new service, and the current month.
    """
    if as_csv and as_json:
        raise click.UsageError("give either --csv or --json")
    path = "/api/v1/uptime" + (f"/{quote(service)}" if service else "")
    doc = client.read(path, window=window, month=month, at=at and _end(at, client))
    services = [doc] if service else doc["services"]
    if as_json:
        print_json(doc)
        return
    if as_csv:
        click.echo(uptime_csv(services), nl=False)
        return
    title = f"Uptime until {time_text(doc['as_of'])}"
    if month and not window:
        title = f"Uptime by calendar month in {doc.get('timezone', 'UTC')}"
        # An error budget is about the latest days, not about these months.
        services = [one | {"slo": None} for one in services]
    if service:
        _print_service(services[0], title)
    elif services:
        _print_services(services, title, doc["as_of"])
    else:
        click.echo("No services.")
    if doc["sample_until"]:
        click.echo(f"\nThe history before {time_text(doc['sample_until'])} is sample data.")


def _end(text: str, client: Client) -> str:
    """The time in `--at`, with its zone."""
    with suppress(ValueError):
        if datetime.fromisoformat(text).tzinfo:
            return text
    return timestamp(text, "--at", InForce(client, client.reader).timezone(), is_past=True)


def _percent(name: str, period: dict[str, Any], as_of: str) -> str:
    """The figure of a period. That of a month which has ended is final, however little data it has."""
    figure: str = period.get("percent_so_far", "")
    if not figure:
        return str(period["percent"])
    is_growing = period["uptime"] is None or "-" in name
    return f"{figure} so far" if is_growing and period["to_at"] == as_of else figure


def _print_services(services: list[dict[str, Any]], title: str, as_of: str) -> None:
    has_budgets = any(one["slo"] for one in services)
    rows = (
        (
            service_text(one["service"], one["title"]),
            *(_percent(name, period, as_of) for name, period in one["windows"].items()),
            *([_budget_text(one["slo"])] if has_budgets else []),
        )
        for one in services
    )
    columns = ("service", *services[0]["windows"], *(["error budget"] if has_budgets else []))
    print_table(title, columns, rows)


def _print_service(doc: dict[str, Any], title: str) -> None:
    budget = [f"Error budget: {_budget_text(doc['slo'])}"] if doc["slo"] else []
    print_details([service_text(doc["service"], doc["title"]), *budget], {})
    rows = (
        (
            window,
            _percent(window, period, doc["as_of"]),
            *(duration(period[f"{key.replace(' ', '_')}_s"]) for key in _COUNTED),
        )
        for window, period in doc["windows"].items()
    )
    print_table(title, ("window", "uptime", *_COUNTED), rows)
    outages = [
        (
            f"since {time_text(one['from_at'])}"
            if one["ongoing"]
            else period_text(one["from_at"], one["to_at"]),
            one["status"],
            duration(one["duration_s"]),
        )
        for one in doc["outages"]
    ]
    if outages:
        print_table("Latest outages", ("when", "status", "duration"), outages)


def _budget_text(slo: dict[str, Any] | None) -> str:
    if slo is None:
        return ""
    left_s = slo["left_s"]
    left = f"{duration(left_s)} left" if left_s >= 0 else f"exceeded by {duration(-left_s)}"
    return f"{left} ({slo['objective']})"
