"""`watchtower uptime`: percentages, error budgets and outages by the status that the cluster agreed on."""

from __future__ import annotations

from typing import Any, Final
from urllib.parse import quote

import click

from watchtower.cli.client import Client, client_options
from watchtower.cli.output import period_text, print_details, print_json, print_table, service_text, time_text
from watchtower.core.formatting import duration

_COUNTED: Final = ("down", "degraded", "partial", "maintenance", "unknown", "no data")


@click.command
@click.argument("service", required=False)
@click.option("--window", default="", help="Windows from 1h to 90d.  [default: 24h,7d,30d,90d]")
@click.option("--at", default="", help="End of the windows, e.g. 2026-02-01T00:00Z.  [default: now]")
@client_options
def uptime(*, service: str | None, window: str, at: str, client: Client, as_json: bool) -> None:
    """Show uptime and error budgets. With SERVICE, also its outages.

    Every peer gives the same figures. Maintenance, unknown status and time without data count neither as up
    nor as down. A `-` means that there is too little data for the window.
    """
    doc = client.read("/api/v1/uptime" + (f"/{quote(service)}" if service else ""), window=window, at=at)
    if as_json:
        print_json(doc)
        return
    if service:
        _print_service(doc)
    elif doc["services"]:
        _print_services(doc)
    else:
        click.echo("No services.")
    if doc["sample_until"]:
        click.echo(f"\nThe history before {time_text(doc['sample_until'])} is sample data.")


def _print_services(doc: dict[str, Any]) -> None:
    has_budgets = any(one["slo"] for one in doc["services"])
    rows = (
        (
            service_text(one["service"], one["title"]),
            *(period["percent"] for period in one["windows"].values()),
            *([_budget_text(one["slo"])] if has_budgets else []),
        )
        for one in doc["services"]
    )
    columns = ("service", *doc["services"][0]["windows"], *(["error budget"] if has_budgets else []))
    print_table(f"Uptime until {time_text(doc['as_of'])}", columns, rows)


def _print_service(doc: dict[str, Any]) -> None:
    budget = [f"Error budget: {_budget_text(doc['slo'])}"] if doc["slo"] else []
    print_details([service_text(doc["service"], doc["title"]), *budget], {})
    rows = (
        (window, period["percent"], *(duration(period[f"{key.replace(' ', '_')}_s"]) for key in _COUNTED))
        for window, period in doc["windows"].items()
    )
    print_table(f"Uptime until {time_text(doc['as_of'])}", ("window", "uptime", *_COUNTED), rows)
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
