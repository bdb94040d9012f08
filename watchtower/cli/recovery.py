"""`watchtower cluster bootstrap`, `rescue`, `restore` and `token`: commands for a peer's own host.

The first three need it stopped. They explain their risk and ask before cluster/offline.py changes its folder.
"""

from __future__ import annotations

import os
import secrets
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

import click
from msgspec.structs import replace

from watchtower import installed
from watchtower.cli.options import FILE, combine, config_option, confirm, json_option, peer_option, yes_option
from watchtower.cli.output import fail, print_json
from watchtower.cluster import offline
from watchtower.cluster.storage import snapshot
from watchtower.cluster.storage.folder import disk_name, located
from watchtower.cluster.storage.host_token import HostTokenFile
from watchtower.cluster.storage.revisions import Current, TextStore, hash_of_text
from watchtower.config.access import load_location
from watchtower.config.loader import PEER_VARIABLE
from watchtower.core.formatting import listed, to_datetime
from watchtower.core.records.revisions import Revision, base_of, in_force
from watchtower.core.rules.channels import first_working
from watchtower.core.settings import Settings
from watchtower.history import backup as history_backup
from watchtower.revisions import backup_secrets
from watchtower.revisions.backup_secrets import Secrets
from watchtower.revisions.host_file import HostFile, Start
from watchtower.revisions.restored import restored_text

_BOOTSTRAP: Final = """\
Peer {me} will vote although its data folder is empty and some peers in the file are missing.
The cluster starts once {majority} of its {count} peers may vote: run this on {majority} hosts.
Risk: data loss, if this cluster has run before. In that case do NOT continue: start the peer
normally, and the others send it their data."""
_RESCUE: Final = """\
Peer {me} becomes the only member of the cluster, with the data in {folder}.
Risk: changes that {me} had not received are lost. Notifications that may have been delivered
already are sent again, marked as repeats.
Never start the lost peers with their old data folders: a majority of them would form a second
cluster that also sends alerts. Do this on ONE host, and only if the majority is lost permanently."""
_RESTORE: Final = """\
Peer {me} becomes the only member of the cluster, with the state of {file}.
Risk: changes after the backup are lost. Notifications that were pending then are sent again.
No other peer of this cluster may run with its old data folder. Do this on ONE host.
Backup of cluster {state.cluster}: {state.entries} log entries, members {members}"""

_options = combine(yes_option, config_option, peer_option, json_option)


@click.command
@_options
def bootstrap(*, yes: bool, config_path: Path, peer: str | None, as_json: bool) -> None:
    """Allow a new cluster to start without all of its peers.

    A new cluster normally waits for all of its peers. Run this on a majority of the hosts, each with its peer
    stopped, then start them. The missing peers join later.
    """
    settings = _host_file(config_path, peer).start().settings
    count = len(settings.cluster.peers)
    risk = _BOOTSTRAP.format(me=settings.me, count=count, majority=count // 2 + 1)
    confirm(f"Allow {settings.me} to vote?", risk, yes=yes)
    folder = offline.bootstrap(settings, new_id=_new_id)
    if as_json:
        print_json({"peer": settings.me, "folder": folder})
        return
    click.echo(f"{settings.me} may vote now ({folder}). Next: {_start_command(settings)}")


@click.command
@_options
def rescue(*, yes: bool, config_path: Path, peer: str | None, as_json: bool) -> None:
    """Recover from a permanent loss of the majority.

    This stopped peer becomes the only member. Its old files are kept as *.before-rescue1. Afterwards start
    it, start the other peers with empty data folders, and add them with `watchtower cluster resize`.
    """
    host = _host_file(config_path, peer)
    start = host.start()
    settings = start.settings
    risk = _RESCUE.format(me=settings.me, folder=offline.folder_of(settings))
    confirm(f"Make {settings.me} the only member?", "\n".join((risk, *_describe_start(start))), yes=yes)
    result = offline.rescue(settings, new_id=_new_id, keep_history=partial(history_backup.rescue, settings))
    revision, number = in_force(result.state.revisions), base_of(result.state.revisions)
    if number != start.current.latest[0]:
        current = Current(number=number, text_hash=revision.text_hash if revision else "")
        outlook = _describe_start(host.start(lambda _: (current, TextStore(settings).read)))
        changed = "Warning: the rescued journal has a different revision in force than the peer ran last."
        result = replace(result, findings=(*result.findings, changed, *outlook))
    _print_result(settings, result, as_json=as_json)


@click.command
@click.argument("file", type=FILE)
@click.option(
    "--secrets-key",
    type=FILE,
    help="Decrypt the secrets in the backup with the key in this file; `-` is standard input.",
)
@_options
def restore(
    *, file: Path, secrets_key: Path | None, yes: bool, config_path: Path, peer: str | None, as_json: bool
) -> None:
    """Restore the cluster from a backup FILE.

    This stopped peer becomes the only member. Its data folder must be empty. Afterwards start it, start the
    other peers with empty data folders, and add them with `watchtower cluster resize`.
    """
    host = _host_file(config_path, peer)
    host.local_keys()  # no revision can make up for an error in these
    try:
        with file.open("rb") as opened:
            raw = opened.read(snapshot.BYTES_MAX + 1)
    except OSError as error:
        fail(f"{file} cannot be read: {error.strerror}")
    if len(raw) > snapshot.BYTES_MAX:
        fail(f"{file} is not a backup: it is larger than {snapshot.BYTES_MAX // 2**20} MiB")
    state = snapshot.decode_backup(raw)
    spans, archive = history_backup.unpack(snapshot.history_in_backup(raw).pages)
    revision = in_force(state.revisions)
    decrypted = _decrypted(raw, secrets_key)
    text, draft = _with_secrets(revision, raw, decrypted, host) if revision else (None, b"")
    current = Current()
    if revision:
        current = Current(
            number=revision.number, text_hash=hash_of_text(text) if text else revision.text_hash
        )
    start = host.start(lambda _: (current, lambda _: text))
    settings = start.settings
    risk = _RESTORE.format(me=settings.me, file=file, state=state, members=", ".join(state.members))
    confirm(
        f"Make {settings.me} the only member, with this backup?",
        "\n".join((risk, *_describe_start(start))),
        yes=yes,
    )
    result = offline.restore(
        settings,
        raw,
        new_id=_new_id,
        text_hash=current.text_hash,
        write_history=partial(history_backup.restore, settings, spans, archive),
    )
    if revision:
        try:
            note = _restore_revision(revision, text, draft, start)
        except OSError as error:
            fail(f"revision {revision.number} cannot be written to {result.folder}: {error.strerror}")
        result = replace(result, findings=(*result.findings, note))
    _print_result(settings, result, as_json=as_json)


@click.command
@combine(config_option, peer_option, json_option)
def token(*, config_path: Path, peer: str | None, as_json: bool) -> None:
    """Print an admin token for the peer on this host.

    Use this to regain access when no other token works. Only this peer accepts the token, for one hour, with
    or without a majority. It replaces the previous one. Run this as the peer's user or as root.
    """
    settings = located(
        load_location(config_path, os.environ, peer or os.environ.get(PEER_VARIABLE)), config_path
    )
    made = HostTokenFile(settings).make(time.time())
    if as_json:
        print_json({"peer": settings.me, "token": made.token, "until": to_datetime(made.until_wall)})
        return
    click.echo(
        f"Only {settings.me} accepts it, for one hour: set WATCHTOWER_TOKEN, and name that peer with --url.",
        err=True,
    )
    click.echo(made.token)


def _host_file(path: Path, peer: str | None) -> HostFile:
    """The host's file, without the check of probe permissions: the service may have more than this shell."""
    return HostFile(path=path, peer=peer, environ=os.environ, will_probe=False)


def _describe_start(start: Start) -> Iterator[str]:
    """Describe the configuration and tokens that the peer will use. Both may be older than the cluster's."""
    settings = start.settings
    yield f"It will run {'its local file' if start.text is None else f'revision {start.current.number}'}."
    tokens = ", ".join(f"{one.name} ({one.scope})" for one in settings.http.tokens)
    if tokens:
        yield f"It will accept these tokens, even if they were revoked later: {tokens}."
    if start.current.text_hash and all(one.scope != "admin" for one in settings.http.tokens):
        yield "Warning: no admin token will work. `watchtower cluster token` prints a temporary one."
    if any(one.lacks_secret for one in settings.alert_channels.values()) and not first_working(settings):
        yield "Warning: no channel has its secret. NOBODY IS ALERTED until you enter one."
    yield from (f"Warning: {one}" for one in (start.trouble, *settings.cautions) if one)


def _decrypted(raw: bytes, key_file: Path | None) -> Secrets:
    """The secrets in a backup; none without its key. Exits with 1 if the key is wrong."""
    encrypted = snapshot.secrets_in_backup(raw)
    if key_file is None:
        if encrypted:
            click.echo(
                "Warning: the backup has encrypted secrets. To restore them, add --secrets-key.", err=True
            )
        return Secrets()
    key = backup_secrets.read_key(key_file)
    if not encrypted:
        click.echo("Warning: the backup was taken without --secrets-key, so it has no secrets.", err=True)
        return Secrets()
    if (decrypted := backup_secrets.decrypted(encrypted, key)) is None:
        fail(
            f"{key_file} is not the key of this backup, so nothing was restored. "
            "Without --secrets-key, everything but the secrets is restored."
        )
    return decrypted


def _with_secrets(
    revision: Revision, raw: bytes, decrypted: Secrets, host: HostFile
) -> tuple[bytes | None, bytes]:
    """The text that the peer runs, or None if the backup has none; and the draft for the operator."""
    if not (masked := snapshot.revision_in_backup(raw)):
        return None, b""
    found = restored_text(revision, masked, decrypted, host, os.environ)
    if found.added:
        click.echo(
            f"Warning: no channel has its secret, so {found.added} is added from {host.path}.", err=True
        )
    if found.exposed:
        click.echo(
            f"Warning: this host cannot read a ${{}} in {listed(found.exposed, 10)}. Only restored.yaml gets "
            "the values from the backup: once you apply it, `config show` and every backup show them.",
            err=True,
        )
    return found.text.encode(), found.draft.encode()


def _restore_revision(revision: Revision, text: bytes | None, draft: bytes, start: Start) -> str:
    """Store what the peer starts with, and return a note."""
    store, number = TextStore(start.settings), revision.number
    store.set_current(start.current)
    until = "The peer runs its local file until you use `watchtower apply` or `watchtower config use-files`."
    if text is None:
        return f"The backup does not contain the text of revision {number}. {until}"
    is_original = store.keep(text) == revision.text_hash
    if start.trouble or start.settings.errors:
        how = f"Correct that in {store.keep_draft(draft)} and apply it."
        if start.trouble:
            return f"Revision {number} cannot run here, see the warning. {how} {until}"
        how += " Secrets can also be entered in the browser."
        return f"Revision {number} is restored, with errors: {listed(start.settings.errors, 3)}. {how}"
    if is_original:
        return f"Revision {number} of the configuration is restored."
    return (
        f"Revision {number} of the configuration is restored with secrets from the local file or the backup, "
        "which may have changed. Test the channels with `watchtower check --send`."
    )


def _print_result(settings: Settings, result: offline.Recovery, *, as_json: bool) -> None:
    facts = {
        "peer": settings.me,
        "folder": result.folder,
        "entries": result.state.entries,
        "uncertain": result.uncertain,
        "members_gen": result.state.members_gen,
        "kept_as": result.kept_as,
        "findings": result.findings,
    }
    if as_json:
        print_json(facts)
        return
    for note in result.findings:
        click.echo(note)
    uncertain = f", {result.uncertain} of them not known to be committed" if result.uncertain else ""
    click.echo(f"{settings.me} is the only member now, with {result.state.entries} log entries{uncertain}.")
    if result.kept_as:
        click.echo(f"The old files: {', '.join(result.kept_as)} in {result.folder}")
    click.echo("Next:")
    click.echo(f"  1. Start it: {_start_command(settings)}")
    if len(settings.cluster.peers) > 1:
        click.echo("  2. Start the other peers with EMPTY data folders.")
        click.echo("  3. Add them: watchtower cluster resize")


def _new_id() -> str:
    return disk_name(time.time(), secrets.token_hex(8))


def _start_command(settings: Settings) -> str:
    is_installed = Path(settings.storage_path).is_relative_to(installed.DATA) and installed.UNIT.exists()
    return "sudo systemctl start watchtower" if is_installed else f"watchtower run --peer {settings.me}"
