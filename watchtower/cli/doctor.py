"""`watchtower doctor`: query every peer that this machine can reach, and print the diagnosis."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

import click
import msgspec

from watchtower import installed
from watchtower.cli.client import Client, Peers, client_options
from watchtower.cli.output import print_json
from watchtower.cli.revisions_stored import running_access
from watchtower.core.settings import Settings
from watchtower.doctor.evidence import HERE, Evidence, Finding, Status
from watchtower.doctor.examiner import KEPT_S, VISITS_S
from watchtower.doctor.judging import FULL_BYTES, judge
from watchtower.doctor.trials import free_bytes, in_thread
from watchtower.doctor.visits import Visitor, Wanted, seal_of
from watchtower.errors import ConfigError

WITHIN_S: Final = 13.5
_ROUND_S: Final = KEPT_S + VISITS_S + 0.5
_TRANSIENT_CHECKS: Final = ("peers", "port", "majority", "cluster")
"""The checks that can fail briefly during a start or an election."""
_LABELS: Final = {Status.OK: ("ok  ", "green"), Status.WARN: ("WARN", "yellow"), Status.FAIL: ("FAIL", "red")}


@click.command
@client_options
def doctor(*, client: Client, as_json: bool) -> None:
    """Diagnose problems of the peers, and suggest fixes.

    Each peer tests the others, its resolver and the channels; clocks, disks, versions and configurations are
    compared. It sends no message, and needs no majority. Exits with 1 if a line says FAIL, else with 0.
    """
    findings = asyncio.run(_examine(client))
    is_ok = all(finding.status is not Status.FAIL for finding in findings)
    if as_json:
        print_json({"ok": is_ok, "findings": msgspec.to_builtins(findings)})
    else:
        for finding in findings:
            label, colour = _LABELS[finding.status]
            advice = finding.next_step and f". {finding.next_step}"
            click.echo(f"{click.style(label, fg=colour)}  {finding.text}{advice}")
    raise click.exceptions.Exit(0 if is_ok else 1)


async def _examine(client: Client) -> list[Finding]:
    """Return the findings. If some may be transient, try again while there is time for a full round."""
    until_s = time.monotonic() + WITHIN_S
    if (read := await in_thread(lambda: _read_files(client), None, VISITS_S)) is None:
        text = f"the configuration or the data folder of {HERE} cannot be read within {VISITS_S:.0f} s"
        return [Finding(Status.FAIL, "disk", (), text, "Check that disk, and run this on another machine.")]
    (peers, access), settings = read, client.settings
    goals = [("", url) for url in peers.urls]
    if settings and settings.cluster.secrets:  # without `cluster:`, the file does not name its peer
        goals = [(one.name, one.http_url) for one in settings.cluster.peers]
    seal, full = seal_of(access.cluster) if access else None, await _full_folders(settings)
    while True:
        visitors = [Visitor(name, url, seal, peers.token) for name, url in goals]
        await asyncio.gather(*(one.run(Wanted.ALL, until_s - time.monotonic()) for one in visitors))
        visits = {one.visit.peer: one.others for one in visitors if one.others}
        findings = judge(Evidence({HERE: [one.visit for one in visitors], **visits}, full))
        if until_s - time.monotonic() < _ROUND_S or not any(
            one.check in _TRANSIENT_CHECKS for one in findings
        ):
            return findings
        await asyncio.sleep(KEPT_S)  # noqa: TID251 - until then the peers give the same answer


def _read_files(client: Client) -> tuple[Peers, Settings | None]:
    return client.peers("write", "admin"), client.settings or _access_beside_url(client)


def _access_beside_url(client: Client) -> Settings | None:
    """Read the cluster secret from the file, even though `--url` is given.

    A sealed request reveals nothing, so unlike the file's token it may be sent to any address.
    """
    with suppress(ConfigError):
        return running_access(client.file) if client.file else None
    return None


async def _full_folders(settings: Settings | None) -> dict[str, str]:
    """The data folders on this host whose disk is full, by peer.

    A new peer cannot start on a full disk, so only a command on its host can report the problem.
    """
    if settings is None:
        return {}
    bases = (Path(), installed.DATA)
    folders = [(HERE, str(installed.DATA)), (HERE, settings.storage_path)]
    folders += [
        (name, str(base / settings.storage_path / name))
        for base in bases
        for name in settings.cluster.peer_names
    ]
    sizes = await asyncio.gather(*(free_bytes(folder) for _, folder in folders))
    return dict(
        one for one, free in zip(folders, sizes, strict=True) if free is not None and free < FULL_BYTES
    )
