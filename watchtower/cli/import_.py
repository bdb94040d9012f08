"""`watchtower import`: convert the files of another monitor."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import click

from watchtower.importers import gatus, kuma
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


@click.command("import")
@click.argument("source", type=click.Choice(list(SOURCES), case_sensitive=False))
@click.argument("files", nargs=-1, required=True, type=click.Path(exists=True, path_type=Path))
def import_(*, source: str, files: tuple[Path, ...]) -> None:
    """Convert the files of another monitor. Prints a configuration.

    What was not converted is listed with the reason, on standard error and at the top of the configuration.

    Example: watchtower import kuma kuma.db > watchtower.yaml
    """
    result = SOURCES[source](files)
    remove_invalid(result)
    note_http_differences(result)
    if result.services or result.channels:
        result.note("Passwords and tokens are copied as they are: keep the file private, or use ${VAR}.")
    # As bytes: the file is UTF-8 whatever the locale is.
    click.echo(write(result).encode(), nl=False)
    click.echo("\n".join(result.report()), err=True)
