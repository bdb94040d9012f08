"""`watchtower bundle` and `watchtower install`: from a configuration to a peer that systemd runs."""

from __future__ import annotations

import errno
import os
import socket
import sys
import time
from pathlib import Path
from typing import Any, Final

import click

import watchtower
from watchtower import installed
from watchtower.cli.client import POLL_S
from watchtower.cli.file_errors import error_text
from watchtower.cli.files import write_private
from watchtower.cli.options import FILE, config_option, json_option, peer_option
from watchtower.cli.output import fail, note, print_json
from watchtower.cli.readiness import is_ready, readiness
from watchtower.cluster.storage.folder import located
from watchtower.cluster.storage.revisions import TextStore
from watchtower.config.document import parse
from watchtower.core.formatting import clean, joined, listed, plural
from watchtower.core.settings import Settings
from watchtower.core.status import RunningRevision
from watchtower.errors import ConfigError
from watchtower.install import systemd
from watchtower.install.bundle import gather, pack, unpack
from watchtower.install.host import Host
from watchtower.install.plan import Plan, make_plan
from watchtower.revisions.flatten import flatten
from watchtower.revisions.host_file import HostFile
from watchtower.revisions.texts import overridden_edits

ANSWER_WITHIN_S: Final = 90.0
CONNECT_WITHIN_S: Final = 4.0
JOIN_WITHIN_S: Final = 20.0
VOTE_WITHIN_S: Final = 120.0
"""Longer than the peer itself waits for a slow first probe."""
_IN_PLACE: Final = f"{installed.FOLDER} and {systemd.NAME} are in place"
_PACKAGE: Final = Path(watchtower.__file__)


@click.command
@config_option
@click.option("--output", type=FILE, help="File to write.  [default: CLUSTER.bundle]")
@json_option
def bundle(*, config_path: Path, output: Path | None, as_json: bool) -> None:
    """Pack the configuration file and its secrets for `install`.

    `init` writes the first bundle. Write it again after you have changed the file or added a secret.
    """
    file = HostFile(path=config_path, peer=None, environ=os.environ, is_peer=False, will_probe=False)
    settings = file.validate(None)
    output = output or Path(f"{settings.cluster.name}.bundle")
    try:
        contents = gather(config_path, settings, os.environ)
        if output.resolve() in {
            (config_path.parent / one).resolve() for one in (config_path.name, *contents.files)
        }:
            raise ConfigError(f"{output} is part of the configuration: choose another --output")
        write_private(output, pack(contents.files))
    except OSError as error:
        fail(_os_error_text(error))
    if as_json:
        print_json({"bundle": str(output), "files": list(contents.files), "left_out": contents.left_out})
        return
    click.echo(f"Wrote {output} with {plural(len(contents.files), 'file')}. Only you can read it.")
    click.echo(f"  {listed(list(contents.files), 50)}")
    if contents.left_out:
        click.echo(
            f"Each host also needs {joined(contents.left_out)}. Variables go into {installed.VARIABLES}."
        )


@click.command
@click.argument("bundle_path", metavar="[BUNDLE]", type=FILE, required=False)
@peer_option
@click.option("--dry-run", is_flag=True, help="Show what would be done, and change nothing.")
@click.option(
    "--root",
    type=click.Path(path_type=Path, file_okay=False),
    default="/",
    metavar="DIR",
    help="Install into the system below DIR, such as an image, and start nothing.",
)
@click.option(
    "--new-secret", is_flag=True, help="Accept a bundle whose cluster secret differs from this host's."
)
@click.option(
    "--require-ready",
    is_flag=True,
    help="Exit with 1 unless the peer is ready, or is new and waits for others.",
)
@json_option
def install(
    bundle_path: Path | None,
    *,
    peer: str | None,
    dry_run: bool,
    root: Path,
    new_secret: bool,
    require_ready: bool,
    as_json: bool,
) -> None:
    """Install and start the peer of this host, under systemd.

    The addresses of the host determine which peer it is. Run this again with a new BUNDLE, or without one
    after an upgrade. It never overwrites data or an edited file, and restarts the peer only after a change.
    """
    try:
        host = Host(root)
        if host.can_have_user and os.geteuid() != 0 and not dry_run:
            raise ConfigError("only root can install a peer: run this with sudo")
        plan = make_plan(host, unpack(bundle_path) if bundle_path else {}, peer, is_new_secret=new_secret)
        is_managed = host.is_this_system and systemd.is_running()
        _check_startable(plan, is_managed=is_managed)
        starts = is_managed and _needs_start(plan)
        must_return = starts and not (dry_run or new_secret) and is_ready(readiness(plan.settings))
        if dry_run:
            lines = _dry_run_lines(host, plan, starts=starts)
        else:
            outcome = _install_and_run(host, plan, starts=starts) if is_managed else _install_only(host, plan)
            lines = [*_change_lines(host, plan), outcome]
    except OSError as error:
        fail(_os_error_text(error))
    if as_json:
        files = {str(step.path): step.action for step in plan.steps}
        changed = starts or any(step.changes for step in plan.steps)
        print_json({"peer": plan.settings.me, "changed": changed, "files": files, "detail": lines[-1]})
    else:
        click.echo("\n".join(lines))
    if not dry_run and (is_managed or require_ready):
        _check_returned(plan.settings, was_ready=must_return, require_ready=require_ready)
    if bundle_path and not dry_run and host.is_this_system and (edits := _overridden_text(plan)):
        fail(f"The files are installed, but {edits}.")


def _overridden_text(plan: Plan) -> str:
    """The edits of the installed file that the peer's revision overrides, or ""."""
    store = TextStore(located(plan.settings, installed.CONFIG))
    current = store.current()
    if (text := store.read(current.text_hash)) is None:
        return ""
    edits = overridden_edits(store, current, text.decode(), flatten(installed.CONFIG, plan.variables), parse)
    return RunningRevision(number=current.number, overridden=edits).overridden_text


def _os_error_text(error: OSError) -> str:
    hint = "; run this with sudo" if error.errno == errno.EACCES and os.geteuid() else ""
    return error_text(error) + hint


def _check_startable(plan: Plan, *, is_managed: bool) -> None:
    has_own_unit = any(step.path == installed.UNIT and step.action == "keep" for step in plan.steps)
    needed = (plan.program, Path(sys.executable), _PACKAGE) if is_managed else (plan.program,)
    if not has_own_unit and (hidden := next(filter(systemd.is_hidden, needed), None)):
        text = (
            f"the unit hides home and temporary folders, so it cannot use {hidden.resolve()}. "
            "Install watchtower with `sudo deploy/install.sh`, and run that copy."
        )
        if is_managed:
            raise ConfigError(text)
        note(text)
    if is_managed and not systemd.is_active():
        own, http = plan.settings.cluster.peer(plan.settings.me), plan.settings.http
        for address, port in ((http.listen_host, http.listen_port), (own.raft_host, own.raft_port)):
            if _is_taken(address, port):
                raise ConfigError(
                    f"another program listens on port {port} (see `ss -ltnp`). Stop it, or choose another "
                    "port in the configuration and run `watchtower bundle`. Nothing was changed."
                )


def _is_taken(address: str, port: int) -> bool:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    is_both = address == "::" and socket.has_dualstack_ipv6()
    try:
        socket.create_server((address, port), family=family, dualstack_ipv6=is_both).close()
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def _needs_start(plan: Plan) -> bool:
    files = (one for one in installed.FOLDER.rglob("[!.]*") if one.is_file())
    read_at_start = (_PACKAGE, installed.UNIT, *Path(f"{installed.UNIT}.d").glob("*.conf"), *files)
    return any(step.changes for step in plan.steps) or not systemd.has_started_after(read_at_start)


def _dry_run_lines(host: Host, plan: Plan, *, starts: bool) -> list[str]:
    rows = [("create", f"the user {installed.USER}")] if host.needs_user else []
    data = host.at(installed.DATA)
    rows.append(("unchanged" if data.exists() else "create", str(data)))
    for step in plan.steps:
        remark = " (edited)" if step.action == "keep" else ""
        rows.append((step.action, f"{host.at(step.path)}{remark}"))
    if starts:
        rows.append(("restart" if systemd.is_active() else "start", systemd.NAME))
    return [
        *(f"{action:10} {what}" for action, what in rows),
        f"This host is peer {plan.settings.me}. Nothing was changed (dry run).",
    ]


def _change_lines(host: Host, plan: Plan) -> list[str]:
    texts = {
        "replace": "Replaced {}.",
        "remove": "Removed {}, which the bundle no longer has.",
        "keep": "Kept {}, which was edited. To replace it, move it away and run this again.",
    }
    return [texts[step.action].format(host.at(step.path)) for step in plan.steps if step.action in texts]


def _install_only(host: Host, plan: Plan) -> str:
    host.apply(plan.steps)
    me = plan.settings.me
    if not host.can_have_user:
        return (
            f"{_IN_PLACE} below {host.root}, for peer {me}. There is no /etc/passwd to add its user to: "
            "run `watchtower install` once in the finished system."
        )
    if not host.is_this_system:
        return f"The user, {_IN_PLACE} below {host.root}. Peer {me} starts when that system boots."
    return (
        f"The user, {_IN_PLACE}. systemd is not running here, so peer {me} was not started. "
        "To start it:\n"
        f"  runuser -u {installed.USER} -- {plan.program} run --config {installed.CONFIG} --peer {me}"
    )


def _install_and_run(host: Host, plan: Plan, *, starts: bool) -> str:
    """Install the files and start the peer. If a running peer fails to restart, restore its old files.

    Only an actual start reveals what the unit's sandbox forbids.
    """
    undo = host.undo_steps(plan.steps) if systemd.is_active() else []
    host.apply(plan.steps)
    try:
        if starts:
            systemd.restart()
        return f"The user, {_IN_PLACE}. Peer {plan.settings.me} {_wait(plan.settings)}"
    except ConfigError as error:
        if not undo:
            raise
        host.apply(undo)
        systemd.restart()
        raise ConfigError(
            f"{error}\nThe previous files were restored, and the peer was restarted with them."
        ) from None


def _wait(settings: Settings) -> str:
    """Wait until the peer is ready, or has had time to find the others. Raises ConfigError."""
    began_boot = silent_boot = time.monotonic()
    while systemd.is_active() and silent_boot - began_boot < ANSWER_WITHIN_S:
        doc = readiness(settings)
        if doc.get("serviceId") != settings.me:
            silent_boot = time.monotonic()
        elif text := _state_text(doc, settings, time.monotonic() - silent_boot):
            return text
        time.sleep(POLL_S)
    raise ConfigError(f"Peer {settings.me} failed to start. Its log:\n{systemd.recent_log()}")


def _check_returned(settings: Settings, *, was_ready: bool, require_ready: bool) -> None:
    """Exit with 1 unless the next host may follow."""
    doc = readiness(settings)
    if is_ready(doc):
        if settings.cluster.peers[1:] and (why := _wait_for_votes(settings)):
            fail(
                f"After {VOTE_WITHIN_S:.0f} s the votes of the peer do not count: {why}. "
                "Do not go on to the next host. Run `watchtower doctor`."
            )
    elif was_ready:
        fail("The peer was ready before. Do not go on to the next host until it is ready again.")
    elif require_ready and "joining" not in doc:
        fail("The peer is not ready. Do not go on to the next host until it is.")


def _wait_for_votes(settings: Settings) -> str:
    """Returns why they are still missing, or "". Without them the next restart would delay alerts."""
    deadline_boot = time.monotonic() + VOTE_WITHIN_S
    while not is_ready(doc := readiness(settings, voted=True)):
        if time.monotonic() > deadline_boot:
            return clean(str(doc.get("output", "it does not answer")))
        time.sleep(POLL_S)
    return ""


def _state_text(doc: dict[str, Any], settings: Settings, answering_s: float) -> str:
    """How the sentence about the peer ends; "" while it is too early to say."""
    if doc["status"] != "fail":
        return "is running and has joined the cluster." if settings.cluster.peers[1:] else "is running."
    linked = {one["name"] for one in doc.get("joining", {}).get("peers", ()) if one["linked"]}
    missing = [name for name in settings.cluster.peer_names if name not in (*linked, settings.me)]
    if "joining" in doc and missing and doc["checks"]["disk:trouble"][0]["status"] == "pass":
        return f"is running and waiting for {joined(missing)}." if answering_s > CONNECT_WITHIN_S else ""
    if answering_s > JOIN_WITHIN_S:
        return f"is running but not ready: {clean(doc['output'])}. Run `watchtower doctor`."
    return ""
