"""`watchtower import`: convert the files of another monitor, or a Route 53 zone."""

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
from watchtower.cli.output import print_json
from watchtower.cli.revisions_stored import note_only_file
from watchtower.clock import SystemClock
from watchtower.importers import coverage, gatus, kuma, route53
from watchtower.importers.http_differences import note_http_differences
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


class _Text(Struct):
    text: str


class _Service(Struct):
    name: str
    kind: str
    instance: str


class _Services(Struct):
    services: list[_Service]


@click.command("import")
@click.argument("source", type=click.Choice([*SOURCES, "route53"], case_sensitive=False))
@click.argument("files", nargs=-1, required=True, type=click.Path(readable=False))
@click.option("--missing", is_flag=True, help="Leave out the names that are already monitored.")
@file_or_client_options
def import_(*, source: str, files: tuple[str, ...], missing: bool, client: Client, as_json: bool) -> None:
    """Convert the files of another monitor, or a Route 53 zone. Prints a configuration.

    What was not converted is listed with the reason, on standard error and at the top of the configuration.

    The options are for route53, which takes names or ids of hosted zones instead of FILES. While a revision
    is in force, --missing queries the peers and needs an admin token. With --config it reads only that file.

    Example: watchtower import kuma kuma.db > watchtower.yaml

    Example: watchtower import route53 example.com --missing
    """
    if source != "route53" and (missing or as_json):
        raise click.UsageError("--missing and --json work only with route53")
    if not missing and any(map(is_typed, ("config_path", "urls", "token"))):
        raise click.UsageError("--config, --url and --token work only with route53 --missing")
    if source == "route53":
        result = _from_zones(files, _coverage(client) if missing else coverage.Coverage())
    else:
        result = _from_files(source, files)
    if as_json:
        skipped = [{"name": one.name, "reason": one.text} for one in result.skipped]
        print_json({"services": result.services, "skipped": skipped, "notes": result.notes})
        return
    # As bytes: the file is UTF-8 whatever the locale is.
    click.echo(write(result).encode(), nl=False)
    click.echo("\n".join(result.report()), err=True)


def _from_files(source: str, files: Sequence[str]) -> Result:
    context = click.get_current_context()
    argument = next(one for one in context.command.params if one.name == "files")
    for file in files:
        click.Path(exists=True).convert(file, argument, context)
    result = SOURCES[source]([Path(file) for file in files])
    remove_invalid(result)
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
