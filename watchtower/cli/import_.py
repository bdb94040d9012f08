"""`watchtower import`: convert the files of another monitor, or an inventory of what there is to monitor."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import click
from msgspec import Struct

from watchtower.cli.client import Client, file_or_client_options
from watchtower.cli.in_force import InForce
from watchtower.cli.options import is_typed, read_settings
from watchtower.cli.output import fail, print_json
from watchtower.cli.revisions_stored import note_only_file
from watchtower.clock import SystemClock
from watchtower.core.formatting import clean, listed, redact
from watchtower.importers import coverage, gatus, ingress, kuma, route53, targets
from watchtower.importers.http_differences import ignore_health_documents, note_http_differences
from watchtower.importers.inventory import hints_for_sync
from watchtower.importers.prometheus import alertmanager, blackbox
from watchtower.importers.result import Result
from watchtower.importers.validation import remove_invalid
from watchtower.importers.writer import write

SOURCES: Final[dict[str, Callable[[Sequence[Path]], Result]]] = {
    "kuma": kuma.convert,
    "gatus": gatus.convert,
    "prometheus": blackbox.convert,
    "alertmanager": alertmanager.convert,
}
INVENTORIES: Final = {"kubernetes": ingress.convert, "targets": targets.convert}
EXIT_UNMONITORED: Final = 3
"""1 and 2 mean that the import has failed."""
_NAMED_MAX: Final = 20


class _Text(Struct):
    text: str


class _Service(Struct):
    name: str
    kind: str
    instance: str


class _Services(Struct):
    services: list[_Service]


@click.command("import")
@click.argument("source", type=click.Choice([*SOURCES, *INVENTORIES, "route53"], case_sensitive=False))
@click.argument("files", nargs=-1, required=True, type=click.Path(readable=False))
@click.option("--missing", is_flag=True, help="Leave out what is already monitored.")
@click.option(
    "--fail-on-missing", is_flag=True, help="Like --missing, and exit with 3 if anything is unmonitored."
)
@click.option(
    "--scheme",
    type=click.Choice(["https", "http"]),
    help="Use this for targets without a scheme, and for hosts whose manifest declares no TLS.",
)
@file_or_client_options
def import_(
    *,
    source: str,
    files: tuple[str, ...],
    missing: bool,
    fail_on_missing: bool,
    scheme: str | None,
    client: Client,
    as_json: bool,
) -> None:
    """Convert another monitor, Ingresses, targets or a Route 53 zone. Prints a configuration.

    What was not converted is listed with the reason, on standard error and at the top of the configuration.

    The options are for three sources. kubernetes reads Ingresses and other routes, and targets reads
    Prometheus' file_sd and http_sd; both take - for standard input. route53 takes names or ids of hosted
    zones instead of FILES.

    While a revision is in force, --missing queries the peers and needs an admin token. With --config it
    reads only that file.

    Example: watchtower import kuma kuma.db > watchtower.yaml

    Example: watchtower import route53 example.com --missing
    """
    missing |= fail_on_missing
    if source in SOURCES and (missing or as_json):
        raise click.UsageError("--missing and --json work only with route53, kubernetes and targets")
    if not missing and any(map(is_typed, ("config_path", "urls", "token"))):
        inventory = source if source in INVENTORIES else "route53"
        raise click.UsageError(f"--config, --url and --token work only with {inventory} --missing")
    if scheme and source not in INVENTORIES:
        raise click.UsageError("--scheme works only with kubernetes and targets")
    monitored = _coverage(client) if missing else coverage.Coverage()
    if source in INVENTORIES:
        result = INVENTORIES[source]([Path(file) for file in files], monitored, scheme)
    elif source == "route53":
        result = _from_zones(files, monitored)
    else:
        result = _from_files(source, files)
    _print(result, is_partial=missing, as_json=as_json)
    if source in INVENTORIES and not missing and not result.services:
        fail("nothing was converted")  # a script must not replace its last file with this output
    if fail_on_missing and (names := list(dict.fromkeys((*result.services, *result.unmonitored)))):
        shown = [clean(redact(name)) for name in names[:_NAMED_MAX]]
        click.echo(f"\nUnmonitored: {listed(shown, _NAMED_MAX, len(names))}", err=True)
        raise click.exceptions.Exit(EXIT_UNMONITORED)


def _print(result: Result, *, is_partial: bool, as_json: bool) -> None:
    if as_json:
        skipped, partial = (
            [{"name": one.name, "reason": one.text} for one in remarks]
            for remarks in (result.skipped, result.lost)
        )
        print_json(
            {"services": result.services, "skipped": skipped, "partial": partial, "notes": result.notes}
        )
        return
    text = hints_for_sync(result, is_partial=is_partial) + write(result)
    # As bytes: the file is UTF-8 whatever the locale is.
    click.echo(text.encode(), nl=False)
    click.echo("\n".join(result.report()), err=True)


def _from_files(source: str, files: Sequence[str]) -> Result:
    context = click.get_current_context()
    argument = next(one for one in context.command.params if one.name == "files")
    for file in files:
        click.Path(exists=True).convert(file, argument, context)
    result = SOURCES[source]([Path(file) for file in files])
    remove_invalid(result)
    ignore_health_documents(result)
    note_http_differences(result)
    if result.services or result.channels:
        result.note("Passwords and tokens are copied as they are: keep the file private, or use ${VAR}.")
    return result


def _from_zones(wanted: Sequence[str], monitored: coverage.Coverage) -> Result:
    result = Result("Route 53")
    route53.convert(asyncio.run(route53.read_zones(SystemClock(), wanted, result)), monitored, result)
    return result


def _coverage(client: Client) -> coverage.Coverage:
    cluster = InForce(client)
    if (
        cluster.unless_draft()
        and (config := cluster.read("/api/v1/config", _Text))
        and (running := cluster.read("/api/v1/services", _Services))
    ):
        cluster.note_source()
        return coverage.of_peer(config.text, {one.name: (one.kind, one.instance) for one in running.services})
    path = cluster.file_instead()
    note_only_file(path, read_settings(path), cluster.why_not)
    return coverage.of_file(path, os.environ)
