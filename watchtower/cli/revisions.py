"""`watchtower apply` and `watchtower config`: change the configuration of all peers at once.

The peers validate the text, because only they have the variables and files that it refers to.
"""

from __future__ import annotations

import json
import os
import re
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, urlencode

import click

from watchtower import reload_socket
from watchtower.cli import revisions_origin, revisions_pull
from watchtower.cli.client import (
    Client,
    NoAnswerError,
    Peers,
    RefusedError,
    author_option,
    client_options,
    peer_url,
    user_name,
)
from watchtower.cli.file_errors import error_text
from watchtower.cli.options import DEFAULT_CONFIG, FILE, combine, confirm, limit_option, yes_option
from watchtower.cli.output import Cell, Row, fail, note, print_json, print_table, time_text
from watchtower.cli.revisions_client import (
    CONFIG,
    REVISIONS,
    TIMEOUT_S,
    admin_peers,
    await_outcome,
    dry_run_option,
    is_unknown_token,
    outcome_lines,
    print_changes,
    safe_line,
    without_controls,
)
from watchtower.cli.revisions_stored import peers_on_host, stored_number
from watchtower.cluster.storage.host_token import HostTokenFile
from watchtower.config.access import credential_stand_ins, load_access, parse_short_sections
from watchtower.config.document import Scalar, Table, find
from watchtower.config.masking import parsed
from watchtower.config.placeholders import PLACEHOLDER
from watchtower.config.schema import json_schema
from watchtower.config.services import package_forms
from watchtower.config.sources import INCLUDE, REVISION, Source
from watchtower.core.formatting import clean, listed, plural
from watchtower.core.keys import InvalidValue
from watchtower.core.revisions.editing import FileComparison
from watchtower.core.values import NAME
from watchtower.errors import ConfigError
from watchtower.probes.kinds.packages import INSTALLED
from watchtower.revisions.flatten import PULLED, flatten, read_files

_NUMBER: Final = click.IntRange(min=1)

_change_options = combine(
    dry_run_option,
    yes_option,
    author_option,
    client_options,
)


@click.command
@click.argument("file", type=FILE)
@click.option("--overwrite", is_flag=True, help="Also undo changes by browser or command that FILE lacks.")
@click.option("--drop-synced", is_flag=True, help="Remove the services of `service sync` that FILE lacks.")
@click.option("--no-overwrite", is_flag=True, hidden=True, expose_value=False, help="This is the default.")
@click.option("--keep-synced", is_flag=True, hidden=True, expose_value=False, help="This is the default.")
@_change_options
def apply(*, client: Client, file: Path, drop_synced: bool, **options: Any) -> None:
    """Apply the configuration in FILE to all peers.

    Lists the changes and asks each peer whether it can run them. Synced services stay, and a file that would
    undo a change by browser or command is refused. The peers also read their secret files again. Needs an
    admin token.
    """
    text = flatten(file, os.environ)
    tree = parsed(text, parse_short_sections)
    if not tree.entries:
        fail(f"{file} is empty")
    name = _cluster_name(tree)
    if file.is_file() and not PLACEHOLDER.search(text):
        client.fall_back_to(file, names_cluster=bool(name))
    with admin_peers(client, _own_peer(client)) as peers:
        # The peers would ignore the name, like every local key, and run staging's file in production.
        _require_cluster(peers, file, name)
        is_joined = (
            file.is_file() and INCLUDE in parsed(file.read_text("utf-8"), parse_short_sections).entries
        )
        revision = _change(
            peers,
            {"text": text, "keep_synced": not drop_synced},
            file=file.name,
            pulled=revisions_origin.recall(peers, file, "pulled"),
            applied=revisions_origin.recall(peers, file, "applied"),
            source=f"{file} with its includes" if is_joined else str(file),
            **options,
        )
    if revision:
        with suppress(OSError):  # a CI job may have no home folder, and never pulls
            revisions_origin.remember(file, "applied", revision)


def _own_peer(client: Client) -> Peers | None:
    """The peer on this host, if a new token or an unusable secret file keeps `apply` from logging in."""
    if not client.has_only_file or (path := client.file) is None:
        return None
    try:
        stand_ins = credential_stand_ins(path, os.environ)
        own = peers_on_host(path, load_access(path, os.environ, None, stand_ins))
    except ConfigError:
        return None
    for settings in own if own and _is_locked_out(client) else ():
        token = HostTokenFile(settings).valid(time.time()).token
        peer = Peers([peer_url(settings, settings.me)], token, base_path=settings.http.base_path)
        with suppress(NoAnswerError):
            peer.get(REVISIONS)
            note(f"the credentials of {path} are not those in force, so this uses `watchtower cluster token`")
            return peer
    return None


def _is_locked_out(client: Client) -> bool:
    try:
        if (peers := client.peers("admin")).token:
            peers.find_quorum()
            peers.only(peers.urls[0]).get(REVISIONS)
        elif client.settings and client.file:  # the revision's admin token may have left the file
            return bool(stored_number(client.file, client.settings))
    except ConfigError:
        return True
    except NoAnswerError as error:
        return is_unknown_token(error)
    return False


def _cluster_name(tree: Table) -> str | None:
    node = find(tree, ("cluster", "name"))
    written = node.text if isinstance(node, Scalar) and node is not find(tree, ("cluster",)) else None
    return written if NAME.fullmatch(written or "") else None


def _require_cluster(peers: Peers, file: Path, name: str | None) -> None:
    if name and (cluster := peers.get("/api/v1/cluster")["cluster"]) != name:
        fail(safe_line(f"{file} is for cluster {name}, but these peers are cluster {cluster}"))


@click.group
def config() -> None:
    """Show the configuration and its history, or roll it back."""


@config.command
def schema() -> None:
    """Print the JSON Schema of the configuration file, for editors."""
    for name in INSTALLED.names():
        try:
            package_forms(name)
        except InvalidValue as error:
            note(f"left out: {error.what}")
    click.echo(json.dumps(json_schema(), indent=2))


@config.command
@limit_option
@client_options
def history(*, client: Client, limit: int, as_json: bool) -> None:
    """List the revisions: who changed what, and when."""
    doc = client.read(REVISIONS)
    revisions = doc["revisions"][:limit]
    if as_json:
        print_json(doc | {"revisions": revisions})
    elif not revisions:
        click.echo("No revisions. Each peer runs its local file.")
    else:
        title = (
            f"Revision {doc['in_force']} is in force" if doc["in_force"] else "The local files are in force"
        )
        rows = [
            _row(one | share, doc["in_force"]) for one in revisions for share in one.get("shares") or [{}]
        ]
        print_table(clean(title), ("revision", "status", "when", "by", "changes"), rows)
        click.echo("\n`watchtower config diff NUMBER` shows all changes of a revision.")


@config.command
@click.argument("number", type=_NUMBER, required=False)
@click.argument("other", type=_NUMBER, required=False)
@client_options
def diff(*, client: Client, number: int | None, other: int | None, as_json: bool) -> None:
    """Show all changes of revision NUMBER, by default the latest.

    With OTHER, show what changes from NUMBER to OTHER. Secrets are masked. Needs an admin token.
    """
    with admin_peers(client) as peers:
        if number is None:
            applied = (one for one in peers.get(REVISIONS)["revisions"] if one["stage"] == "applied")
            number = next((one["number"] for one in applied), 0)
        if not number:
            fail("there are no revisions. `watchtower apply --dry-run FILE` shows what a file would change")
        path = f"{other}/diff?since={number}" if other else f"{number}/diff"
        doc = peers.get(f"{REVISIONS}/{path}", timeout_s=TIMEOUT_S)
    if as_json:
        print_json(doc)
        return
    click.echo(safe_line(f"{doc['title']}:"))
    print_changes(doc["changes"] or ["No settings were changed."])
    for warning in doc["warnings"]:
        click.echo(f"Warning: {safe_line(warning)}", err=True)


@config.command
@click.argument("number", type=_NUMBER, required=False)
@client_options
def show(*, client: Client, number: int | None, as_json: bool) -> None:
    """Print the configuration in force, or revision NUMBER.

    Secrets are replaced by placeholders, and `apply` puts them back. Needs an admin token.
    """
    with admin_peers(client) as peers:
        doc = peers.get(f"{CONFIG}?revision={number}" if number else CONFIG, timeout_s=TIMEOUT_S)
    if as_json:
        print_json(doc)
        return
    click.echo(
        clean(f"Revision {doc['revision']}:") if doc["revision"] else "The peer's local file:", err=True
    )
    click.echo(without_controls(doc["text"]).encode(), nl=False)


@config.command
@click.argument("number", type=_NUMBER, required=False)
@_change_options
def rollback(*, client: Client, number: int | None, **options: Any) -> None:
    """Undo the latest change, or apply the text of revision NUMBER again."""
    with admin_peers(client) as peers:
        _change(peers, {"rollback": number} if number else _undo_request(client), **options)


@config.command
@click.option("--dry-run", is_flag=True, help="Show the changes, but write nothing.")
@click.option("--discard-edits", is_flag=True, help="Overwrite edits of the file that are not in force.")
@click.option(
    "--output",
    type=click.Path(path_type=Path, file_okay=False, allow_dash=True),
    metavar="FOLDER",
    help="Leave the file alone, and write it with its includes and pulled secrets into FOLDER. "
    "`-` prints them as a tar archive.",
)
@client_options
def pull(*, client: Client, dry_run: bool, discard_edits: bool, output: Path | None, as_json: bool) -> None:
    """Write the configuration in force into the local file.

    Comments, local keys, references and includes are kept. If a secret or an edit that is not in force would
    be lost, nothing is written. Needs an admin token.
    """
    is_archive = output == Path("-")
    if is_archive and (as_json or (sys.stdout.isatty() and not dry_run)):
        raise click.UsageError("--output - needs the standard output for the archive: pipe it into `tar x`")
    file = client.file or Path(DEFAULT_CONFIG)
    files = read_files(file, os.environ)
    tree = parsed(files[0].text, parse_short_sections)
    if not tree.entries and not client.urls:
        fail(f"{file} is empty. To restore it, name a peer with --url and set WATCHTOWER_TOKEN.")
    with admin_peers(client) as peers:
        peers.find_quorum()
        _require_cluster(peers, file, _cluster_name(tree))
        since = max(revisions_origin.recall(peers, file, one) for one in ("pulled", "applied"))
        found = revisions_pull.compare(peers, files, TIMEOUT_S, since)
        revision = peers.get(f"{REVISIONS}/{found.revision}") if found.revision else None
    if output:
        written = _pull_copies(files, found, output, discard_edits=discard_edits, dry_run=dry_run)
    else:
        written = revisions_pull.update(files, found, discard_edits=discard_edits, dry_run=dry_run)
    if revision and not (dry_run or output):
        try:
            revisions_origin.remember(file, "pulled", revision)
        except OSError as error:
            note(f"this pull cannot be remembered ({error_text(error)}): apply your edits before the next")
    names = list(map(str, written))
    what = f"revision {found.revision}" if found.revision else f"the file that peer {found.peer} runs"
    if as_json:
        print_json({"revision": found.revision, "changes": found.changes, "files": names})
    elif written:
        print_changes(list(found.changes), err=is_archive)
        line = f"{'Would write' if dry_run else 'Wrote'} {what} to {listed(names, 10)}."
        click.echo(safe_line(line), err=is_archive)
    else:
        click.echo(safe_line(f"Nothing to change: {file} agrees with {what}."))
    if any(PULLED in name for name in names):
        note(f"back up {PULLED}, and keep it out of version control")


def _pull_copies(
    files: list[Source], found: FileComparison, output: Path, *, discard_edits: bool, dry_run: bool
) -> list[Path]:
    copies = revisions_pull.copies(files, found, discard_edits=discard_edits)
    if output == Path("-"):
        if not dry_run:
            click.echo(revisions_pull.as_tar(copies), nl=False)
        return [one.path for one in copies]
    if not dry_run:
        revisions_pull.write_copies(copies, output)
    return [output / one.path for one in copies]


def _undo_request(client: Client) -> dict[str, Any]:
    """The change that leads back to what was in force before the latest one."""
    revisions = client.writer.get(REVISIONS)["revisions"]
    applied = [revision for revision in revisions if revision["stage"] == "applied"]
    if not applied:
        fail("there is nothing to undo: no revision has been applied")
    if len(applied) == 1 and revisions[-1]["number"] > 1:
        fail("the history no longer has the previous configuration: see `watchtower config history`")
    is_from_files = len(applied) == 1 or applied[1]["is_release"]
    return {"release": True} if is_from_files else {"rollback": applied[1]["number"]}


@config.command
def reload() -> None:
    """Reload the peer that systemd runs on this host, as `systemctl reload watchtower` does.

    Exits with 1, and prints the reason, if the peer cannot use its file.
    """
    if refusal := reload_socket.request(os.environ.get(reload_socket.VARIABLE, reload_socket.INSTALLED_PATH)):
        fail(without_controls(f"reload failed: {refusal}"))
    click.echo("Reloaded.")


@config.command("use-files")
@_change_options
def use_files(*, client: Client, **options: Any) -> None:
    """Stop using revisions: every peer runs its local file again."""
    with admin_peers(client) as peers:
        _change(peers, {"release": True}, **options)


config.add_command(
    click.Command(
        "release", callback=use_files.callback, params=use_files.params, help=use_files.help, hidden=True
    )
)


def _change(
    peers: Peers,
    body: dict[str, Any],
    *,
    file: str = "",
    pulled: int = 0,
    applied: int = 0,
    source: str = REVISION,
    overwrite: bool = False,
    dry_run: bool,
    yes: bool,
    author: str,
    as_json: bool,
) -> Any:
    """Plan and apply a change. Returns the revision that has its text, or None after a dry run."""
    try:
        peers.find_quorum()
    except NoAnswerError as error:
        fail(f"no peer accepts changes now: {error}")
    body = body | {"author": author or user_name()}
    given = {
        "file": os.fsencode(file),
        "pulled": pulled,
        "applied": applied,
        "overwrite": overwrite and "true",
    }
    query = f"?{urlencode({key: one for key, one in given.items() if one}, quote_via=quote)}" if file else ""
    plan = peers.post(f"{CONFIG}/check{query}", body, timeout_s=TIMEOUT_S)
    _print_plan(plan, source, err=as_json)
    # A peer of 0.20.0 only marks them.
    if not (overwrite or plan["refusal"]) and any(not one["source"] for one in plan["overwrites"]):
        plan["refusal"] = (
            "the lines marked with ! undo changes. Run `watchtower config pull`, or add --overwrite"
        )
    # A pipeline may remember nothing, so the history must show that its file has had the edits.
    plan["is_needed"] |= yes and bool(plan.get("has_new_edits"))
    if plan["refusal"] or dry_run or not plan["is_needed"]:
        if as_json:
            print_json({"plan": plan, "revision": None})
        _exit_if_refused(plan)
        unchanged = f"Nothing to change: this text is in force as revision {plan['base']}."
        click.echo(safe_line(plan["summary"] if plan["is_needed"] else unchanged), err=as_json)
        return None if dry_run else peers.get(f"{REVISIONS}/{plan['base']}")
    confirm("Apply?", safe_line(plan["summary"]), yes=yes)
    started = time.monotonic()
    revision = await_outcome(peers, _propose(peers, query, body | {"base": plan["base"]}))
    if as_json:
        print_json({"plan": plan, "revision": revision})
    _exit_if_refused(revision)
    for line in outcome_lines(revision, time.monotonic() - started):
        click.echo(safe_line(line), err=as_json)
    return revision


def _exit_if_refused(doc: dict[str, Any]) -> None:
    if doc["refusal"]:
        fail(safe_line(f"not applied: {doc['refusal']}"))


def _print_plan(plan: dict[str, Any], source: str, *, err: bool) -> None:
    marks = {one["path"]: one["text"] for one in plan["overwrites"]}
    print_changes(plan["changes"], marks, err=err)
    lines = [*(line for one in plan["on_call"] for line in one["lines"]), *plan["rerouted"]]
    if plan["notified"]:
        lines.append(f"A notice goes to {', '.join(plan['notified'])}.")
    if lines:
        click.echo(without_controls("\n".join(("", *lines, ""))), err=err)
    if kept := plan.get("kept_synced"):  # 0.20.0 does not send it
        click.echo(f"Keeping {plural(kept, 'synced service')} that the file lacks.", err=err)
    for warning in plan["warnings"]:
        click.echo(f"Warning: {safe_line(_with_file_name(warning, source))}", err=True)
    if plan["error"]:
        click.echo(without_controls(_with_file_name(plan["error"], source)), err=True)


def _with_file_name(report: str, source: str) -> str:
    """A peer's report with the name of the user's file in its positions."""
    return re.sub(rf"(?m)^{REVISION}(?=:)", lambda _: source, report)


def _propose(peers: Peers, query: str, body: dict[str, Any]) -> Any:
    try:
        return peers.post(REVISIONS + query, body, timeout_s=TIMEOUT_S)
    except RefusedError:
        raise
    except NoAnswerError as error:
        fail(f"no answer: {error}. `watchtower config history` shows whether the change was applied")


def _row(revision: dict[str, Any], in_force: int) -> Row:
    is_refused = revision["stage"] == "refused"
    stage = Cell(str(revision["stage"]), "bad" if is_refused else "dim")
    return (
        str(revision["number"]),
        Cell("in force", "good") if revision["number"] == in_force else stage,
        time_text(revision["at"]),
        str(revision["by"]),
        str(revision["refusal" if is_refused else "summary"]),
    )
