"""How `apply`, `config` and `service` reach the peers, await a revision and print it.

Nothing of `config/` is imported here: that would double the CPU time of `watchtower service`.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import click

from watchtower.cli.client import POLL_S, Client, NoAnswerError, Peers, RefusedError, failure_text
from watchtower.cli.output import fail
from watchtower.cli.previous_release import is_undecided
from watchtower.core.formatting import clean
from watchtower.errors import ConfigError

CONFIG: Final = "/api/v1/config"
REVISIONS: Final = CONFIG + "/revisions"
TIMEOUT_S: Final = 180.0
"""This covers parsing the largest text, waiting for an unresponsive peer, and notifying the old channels."""
SWITCH_TIMEOUT_S: Final = 15.0
_ROTATION_HINT: Final = (
    "If you have replaced the admin token, the peers still expect the old one. Run `watchtower apply` once "
    "on a peer's host, or with the old token in WATCHTOWER_TOKEN."
)
_LINE_MAX: Final = 2000
_COLORS: Final = {"+": "green", "~": "yellow", "-": "red"}

dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Show and validate the changes, but apply nothing."
)


@contextmanager
def admin_peers(client: Client, own: Peers | None = None) -> Iterator[Peers]:
    """The peers with an admin token, or the `own` one. A request that fails exits with 1."""
    try:
        peers = own or client.peers("admin")
    except ConfigError as error:
        hint = "If only the peers have what is missing here, name one with --url and set WATCHTOWER_TOKEN."
        fail(f"{error}\n{hint}")
    try:
        yield peers
    except NoAnswerError as error:
        tokens = client.settings.http.tokens if not own and client.settings else ()
        is_from_file = any(one.token.reveal() == peers.token for one in tokens)
        hint = f"\n{_ROTATION_HINT}" if is_from_file and is_unknown_token(error) else ""
        fail(failure_text(error) + hint)


def is_unknown_token(error: NoAnswerError) -> bool:
    """Whether a peer that knows the tokens in force has refused this one."""
    return isinstance(error, RefusedError) and error.status == 401 and not is_undecided(error.doc)


def print_changes(lines: list[str], marks: dict[str, str] | None = None, *, err: bool = False) -> None:
    """Print the lines of a plan in two columns, each with the mark for its path below it."""
    changes = [without_controls(line).partition("  ") for line in lines]
    width = max((len(entry) for entry, _, _ in changes), default=0)
    for entry, _, detail in changes:
        click.secho(f"{entry:{width}}   {detail}".rstrip(), fg=_COLORS.get(entry[:1]), err=err)
        if marks and (mark := marks.get(entry[2:])):
            click.secho(f"  ! {safe_line(mark)}", bold=True, err=err)


def await_outcome(peers: Peers, revision: dict[str, Any]) -> dict[str, Any]:
    """Wait until the revision is refused or running. Any peer can report that, so one may fail meanwhile."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline and revision["stage"] != "refused":
        if revision["stage"] == "applied":
            if not revision["waiting_for"]:
                break
            deadline = min(deadline, time.monotonic() + SWITCH_TIMEOUT_S)
        time.sleep(POLL_S)
        try:
            revision = peers.get(f"{REVISIONS}/{revision['number']}")
        except NoAnswerError as error:
            if isinstance(error, RefusedError) and error.status in (401, 403) and not is_undecided(error.doc):
                click.echo("The token that you used is not valid in the new configuration.", err=True)
                return revision | {"stage": "applied", "running_on": [], "waiting_for": []}
    if revision["stage"] not in ("applied", "refused"):
        what = "it has expired, unless the peers accepted it in its first minute"
        if revision["stage"] == "announcing":
            what = "it is accepted, and comes into force when there is a majority"
        fail(
            f"the outcome of revision {revision['number']} is not known yet: {what}. "
            "See `watchtower config history`"
        )
    return revision


def outcome_lines(revision: dict[str, Any], took_s: float) -> Iterator[str]:
    """Where an applied revision runs, and who has missed it."""
    what = "local files in force" if revision["is_release"] else "in force"
    where = f" on {', '.join(revision['running_on'])}" if revision["running_on"] else ""
    yield f"{what}{where} after {took_s:.1f} s (revision {revision['number']}, by {revision['by']})"
    for peer in revision["away"]:
        if peer not in revision["running_on"]:
            yield f"{peer} is offline and will get it when it returns"
    for peer in revision["waiting_for"]:
        yield f"{peer} has accepted it, but does not report running it yet"
    for channel in revision["unnotified"]:
        yield f"Warning: channel {channel} could not be notified of this change"


def safe_line(text: str) -> str:
    """A text from a peer as one line for the terminal."""
    return clean(text, _LINE_MAX)


def without_controls(text: str) -> str:
    """Remove control characters. YAML allows none of these, so a valid text is not changed."""
    return re.sub(r"[\x00-\x08\x0b-\x1f\x7f-\x84\x86-\x9f]", "", text)
