"""`watchtower cluster` and `watchtower drain`: inspect and administer a running cluster.

The commands for a stopped peer are in recovery.py.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import click
from click.core import ParameterSource
from msgspec import Struct

from watchtower.cli.client import POLL_S, Client, NoAnswerError, Peers, RefusedError, client_options, peer_url
from watchtower.cli.command_groups import LazyGroup
from watchtower.cli.files import write_private
from watchtower.cli.options import FILE, Duration, confirm, yes_option
from watchtower.cli.output import Cell, Row, fail, print_json, print_table, time_text
from watchtower.cli.status import exclusion_text
from watchtower.core.formatting import clean
from watchtower.core.model import trouble_text
from watchtower.core.records.revisions import in_force
from watchtower.core.settings import Settings

CLUSTER: Final = "/api/v1/cluster"
TRANSFER_S: Final = 10.0
DRAINED_FOR: Final = "1h"
PROGRESS_AFTER_S: Final = 1.0
"""Shorter waits are not reported."""
RECOVERY_COMMANDS: Final = {
    "bootstrap": ("recovery", "Allow a new cluster to start without all of its peers."),
    "rescue": ("recovery", "Recover from a permanent loss of the majority."),
    "restore": ("recovery", "Restore the cluster from a backup FILE."),
    "token": ("recovery", "Print an admin token for the peer on this host."),
}


@click.group(cls=LazyGroup, lazy=RECOVERY_COMMANDS)
def cluster() -> None:
    """List peers, change members, back up and restore."""


@cluster.command
@client_options
def members(*, client: Client, as_json: bool) -> None:
    """List the peers. Shows Raft roles, membership, which one sends alerts, and whose votes count."""
    doc, raft = client.read("/api/v1/peers"), client.read(CLUSTER)
    if as_json:
        print_json({**doc, "cluster": raft})
        return
    columns = ("peer", "role", "alerts", "votes", "member", "config", "zone", "version", "clock", "reported")
    facts = {peer["name"]: peer for peer in raft["peers"]}
    rows = [
        _member_row(peer, facts.get(peer["name"], {}), has_quorum=raft["quorum"]) for peer in doc["peers"]
    ]
    print_table("Peers", columns, rows, optional=("reported", "clock", "version", "zone"))
    unlisted = [name for name in raft["members"] if name not in raft["file_peers"]]
    if unlisted:
        click.echo(
            f"Members that are not in the configuration file of {raft['peer']}: {', '.join(unlisted)}."
        )
    for key, label in (("mismatch", ""), ("quarantine", "cannot vote yet: "), ("trouble", "disk: ")):
        if raft[key]:
            click.echo(f"{raft['peer']}: {label}{raft[key]}")


def _member_row(peer: dict[str, Any], facts: dict[str, Any], *, has_quorum: bool) -> Row:
    offset = peer["clock_offset_s"]
    why = exclusion_text(peer["reason"], peer) if has_quorum else "no majority"
    eligible = Cell("counted", "good") if peer["eligible"] else Cell(f"not counted: {why}", "bad")
    distrusts_probes = peer.get("distrusts_probes", True)  # 0.20.0 does not send it
    trouble = trouble_text(peer["doubt"], distrusts_probes=distrusts_probes)
    unhealthy = f" ({trouble})" if peer["doubt"] else ""
    witness = " (witness)" if facts.get("witness") else ""
    return [
        str(peer["name"]) + (" (queried)" if peer["is_me"] else ""),
        str(peer["role"]) + unhealthy,
        Cell("alerter" if has_quorum else "last alerter", "good") if peer["is_alerter"] else "",
        eligible,
        (Cell(f"yes{witness}", "good") if facts.get("member") else Cell("no", "warn")),
        _configuration(peer),
        " ".join(part for part in (str(peer["zone"]), str(peer["provider"])) if part),
        str(peer["version"]),
        "" if offset is None else f"{offset:+.1f} s",
        time_text(peer["reported_at"]),
    ]


def _configuration(peer: dict[str, Any]) -> Cell | str:
    if not peer["config_hash"]:
        return "unknown"
    return Cell("in force", "good") if peer["config_in_force"] else Cell("differs", "bad")


@cluster.command
@client_options
def leader(*, client: Client, as_json: bool) -> None:
    """Print the Raft leader. Exits with 1 when there is none."""
    doc = client.read(CLUSTER)
    name = doc["leader"] if doc["can_write"] else None
    if as_json:
        print_json({"leader": name, "term": doc["term"], "asked": doc["peer"]})
    elif name:
        click.echo(f"{name} (term {doc['term']})")
    else:
        click.echo(f"none: {doc['peer']} has no majority")
    raise click.exceptions.Exit(0 if name else 1)


@cluster.command
@click.argument("peer", required=False, default="")
@client_options
def transfer(*, peer: str, client: Client, as_json: bool) -> None:
    """Transfer Raft leadership to another peer.

    Without PEER, the most up-to-date follower becomes the leader. This raises no alert and does not change
    which peer sends alerts. Needs a token of scope admin.
    """
    admin = AdminClient(client.peers("admin"), client.settings)
    try:
        before = admin.latest()
        old = before["leader"]
        if not old or not before["can_write"]:
            fail("there is no leader: the cluster has no majority")
        if peer != old:
            admin.at(old, before).post("/api/v1/cluster/transfer", {"to": peer})
            wait_until(
                lambda: f"a leader other than {old}" if admin.latest()["leader"] in (None, "", old) else "",
                TRANSFER_S,
            )
        new = admin.latest()["leader"]
    except OverdueError as overdue:
        fail(f"leadership was not transferred within {TRANSFER_S:.0f} s; still waiting for {overdue}")
    except NoAnswerError as error:
        fail(f"leadership was not transferred: {error}")
    if as_json:
        print_json({"from": old, "to": new})
    else:
        click.echo(f"{old} -> {new}" if new != old else f"{old} is already the leader")
    raise click.exceptions.Exit(0 if peer in ("", new) else 1)


@cluster.command
@click.argument("file", type=FILE)
@click.option("--force", is_flag=True, help="Replace FILE if it exists, and the new backup is complete.")
@click.option("--strict", is_flag=True, hidden=True, expose_value=False, help="This is the default.")
@click.option(
    "--secrets-key",
    type=FILE,
    help="Include the secrets, encrypted with the key in this file; `-` is standard input.",
)
@client_options
def backup(*, file: Path, force: bool, secrets_key: Path | None, client: Client, as_json: bool) -> None:
    """Back up the state of the cluster to FILE.

    The backup holds the revision in force, uptime, incidents with notes, notifications, posts, silences,
    swaps and members. It holds secrets only with --secrets-key, which needs a peer's host. Only you can read
    the file (mode 0600). Needs a token of scope admin.

    If a restore would lack anything, the exit code is 1. Such a backup goes to FILE.incomplete if FILE
    exists.
    """
    from watchtower.cli.backup_secrets import with_secrets  # noqa: PLC0415 - as below
    from watchtower.cluster.storage import snapshot  # noqa: PLC0415 - slow, and only needed here

    if file.exists() and not force:
        fail(f"{file} already exists; add --force to overwrite it")
    admin = AdminClient(client.peers("admin"), client.settings)
    try:
        source = admin.latest()
        peer = admin.at(source["peer"], source)
        raw = peer.get_bytes(f"{CLUSTER}/backup")
    except NoAnswerError as error:
        fail(f"backup failed: {error}")
    state, gap = snapshot.decode_backup(raw), snapshot.history_in_backup(raw).gap
    revision = in_force(state.revisions)
    raw, missing, warning = with_secrets(raw, revision, secrets_key, client, peer)
    lacks = [f"Warning: {warning}"] if missing else []
    if revision and not snapshot.revision_in_backup(raw):
        lacks.append(f"Warning: the backup is missing revision {revision.number}: no peer has its text.")
    if not source["quorum"]:
        lacks.append("The cluster has no majority: the backup may be missing the latest entries.")
    if gap and (client.settings is None or client.settings.history.is_on):
        lacks.append(f"The history from peer {source['peer']} may be incomplete: {clean(gap)}.")
    for line in lacks:
        click.echo(line, err=True)
    written = file.with_name(f"{file.name}.incomplete") if lacks and file.exists() else file
    write_private(written, raw)
    facts = {
        "file": str(written),
        "is_complete": not lacks,
        "bytes": len(raw),
        "entries": state.entries,
        "from": source["peer"],
        "missing_secrets": missing,
    }
    if as_json:
        print_json({**facts, "members": state.members, "quorum": source["quorum"], "history_gap": gap})
    else:
        size = f"{len(raw)} bytes, {state.entries} log entries"
        click.echo(f"Wrote {written}: {size}, from peer {source['peer']}.")
    if lacks:
        fail(f"the backup {written} is incomplete" + ("" if written == file else f", so {file} was kept"))


@click.command
@click.option("--for", "duration", default="", help="Duration, e.g. 10m or 1h; at most 1d.")
@click.option("--undo", is_flag=True, help="End the drain now.")
@click.option(
    "--peer",
    envvar="WATCHTOWER_PEER",
    show_envvar=True,
    help="Peer to drain. Needed unless --url names one address.",
)
@client_options
def drain(*, duration: str, undo: bool, peer: str | None, client: Client, as_json: bool) -> None:
    """Drain a peer before maintenance. Its absence raises no alert.

    The peer hands its duties to the others and its votes stop counting, except for services that have no
    other peer. You can then stop it with SIGTERM, or leave it running. The drain ends by itself after
    DURATION. Needs a token of scope admin.
    """
    if undo == bool(duration):
        raise click.UsageError("give either --for DURATION, e.g. --for 10m, or --undo")
    path = "/-/undrain" if undo else f"/-/drain?for={quote(duration)}"
    peer_source = click.get_current_context().get_parameter_source("peer")
    if client.urls and peer_source is ParameterSource.ENVIRONMENT:
        peer = None  # the variable names this machine's peer, which must not override --url
    try:
        chosen = _select_peer(client, peer)
        if sys.stdout.isatty():
            click.echo("Ending the drain ..." if undo else "Handing over ...", err=True)
        doc = chosen.post(path)
    except NoAnswerError as error:
        fail(f"{'still' if undo else 'not'} drained: {error}")
    if as_json:
        print_json(doc)
    elif undo:
        click.echo("Drain ended. The peer's votes count again.")
    else:
        which = f" --peer {peer}" if peer else ""
        click.echo(
            f"Drained until {time_text(doc['until'])}. To end it earlier: watchtower drain --undo{which}"
        )


def _select_peer(client: Client, peer: str | None) -> Peers:
    """The peer to drain. Raises click.UsageError if it is ambiguous or unknown, and NoAnswerError."""
    admin = AdminClient(client.peers("admin"), client.settings)
    if not peer:
        if len(admin.peers.urls) > 1:
            raise click.UsageError("which peer? Add --peer NAME, or one --url")
        return admin.peers
    doc: dict[str, Any] = {"peers": []} if admin.settings else admin.latest()
    names = (
        admin.settings.cluster.peer_names if admin.settings else [str(one["name"]) for one in doc["peers"]]
    )
    if peer not in names:
        what = "file" if admin.settings else "cluster"
        raise click.UsageError(f"the {what} has no peer called {peer}; known: {', '.join(names)}")
    return admin.at(peer, doc)


# Resizing


@cluster.command
@yes_option
@click.option(
    "--timeout",
    "timeout_s",
    type=Duration(1, 86_400),
    default=60.0,
    help="How long to wait in each step.  [default: 60s]",
)
@client_options
def resize(*, yes: bool, timeout_s: float, client: Client, as_json: bool) -> None:
    """Make the peers in the file the members of the cluster.

    Members are changed one at a time. Before you run it, copy the new file to all peers and reload them, and
    start new peers with empty data folders. It is safe to interrupt and to repeat. Needs a token of scope
    admin.
    """
    admin = AdminClient(client.peers("admin"), client.settings)
    try:
        change = Resize(admin, timeout_s)
        steps = plan(change.doc, change.target)
        if steps:
            change.check_files()
            confirm("Continue?", _describe_plan(change, steps), yes=yes)
        done = [change.perform(step, f"{at}/{len(steps)}") for at, step in enumerate(steps, 1)]
    except OverdueError as overdue:
        fail(f"gave up after {timeout_s:.0f} s of waiting for {overdue}. Fix that and run this again")
    except NoAnswerError as error:
        fail(str(error))
    members, gen = change.doc["members"], change.doc["members_gen"]
    if as_json:
        print_json({"members": members, "members_gen": gen, "steps": done})
    else:
        click.echo(f"The members are {', '.join(members)}, as in the file.")


def _describe_plan(change: Resize, steps: Sequence[Step]) -> str:
    lines = [
        f"The members are {', '.join(change.doc['members'])}; the file has {', '.join(change.target)}.",
        f"Steps: {', '.join(step.text for step in steps)}.",
    ]
    if len(change.target) % 2 == 0:
        lines.append(f"{len(change.target)} members tolerate no more failures than {len(change.target) - 1}.")
    return "\n".join(lines)


class Step(Struct, frozen=True):
    """The addition or removal of one member."""

    is_new: bool
    peer: str

    @property
    def text(self) -> str:
        """`add d` or `remove c`."""
        return f"{'add' if self.is_new else 'remove'} {self.peer}"


def plan(doc: dict[str, Any], target: Sequence[str]) -> list[Step]:
    """The steps from the members of `doc` to `target`.

    Dead members are removed first and live ones last, so that each step tolerates as many failures as
    possible. Completed steps are not planned again, so a resize can be repeated.
    """
    members = doc["members"]
    alive = {peer["name"] for peer in doc["peers"] if peer["live"]}
    leaving = [name for name in members if name not in target]
    dead = [name for name in leaving if name not in alive]
    # The leader goes last, because it commits the other steps.
    living = sorted((name for name in leaving if name in alive), key=lambda name: name == doc["leader"])
    new = [name for name in target if name not in members]
    return [Step(name in new, name) for name in (*dead, *new, *living)]


class Resize:
    """A resize in progress. `doc` is the latest state of the cluster.

    The methods passed to `wait_until` return what is still missing, or "". The peers validate each step.
    """

    def __init__(self, admin: AdminClient, timeout_s: float) -> None:
        self._admin = admin
        self._timeout_s = timeout_s
        self.doc = admin.latest()
        if not self.doc["members"]:
            raise NoAnswerError("the cluster has not formed yet; start all of its peers first")
        self.target = list(admin.settings.cluster.peer_names if admin.settings else self.doc["file_peers"])

    def check_files(self) -> None:
        """Raise NoAnswerError if a future member that answers lists different peers in its file."""
        docs = []
        for name in self.target:
            with suppress(NoAnswerError):
                docs.append(self._admin.newcomer(name, self.doc))
        old = [doc["peer"] for doc in docs if set(doc["file_peers"]) != set(self.target)]
        if old:
            raise NoAnswerError(
                f"peer {', '.join(old)} has a different list of peers: copy the new file there and reload it "
                "(SIGHUP, or POST /-/reload)"
            )

    def perform(self, step: Step, number: str) -> dict[str, Any]:
        """Perform one step and wait until it is complete. Raises OverdueError, NoAnswerError."""
        start = time.monotonic()
        click.echo(f"{number} {step.text}", err=True)
        if step.is_new:
            wait_until(lambda: self._check_new_peer(step.peer), self._timeout_s)
        else:
            self._drain(step.peer)
        wanted = sorted({*self.doc["members"]} ^ {step.peer})
        gen = self.doc["members_gen"]
        wait_until(lambda: self._propose(wanted, gen), self._timeout_s)
        wait_until(lambda: self._check_confirmed(step), self._timeout_s)
        took_s = time.monotonic() - start
        members = f"members {', '.join(wanted)}; generation {gen + 1}"
        click.echo(f"    done in {took_s:.1f} s: {members}", err=True)
        if not step.is_new:
            click.echo(f"    you can stop {step.peer} now", err=True)
        return {"change": step.text, "seconds": round(took_s, 1), "members": wanted}

    def _refresh(self) -> str:
        """Update `doc`, and check that the cluster has a majority."""
        try:
            self.doc = self._admin.latest()
        except NoAnswerError as error:
            return f"a peer that answers ({error})"
        return "" if self.doc["can_write"] else "a majority of the members with a leader"

    def _check_new_peer(self, name: str) -> str:
        """Check that the peer has started with an empty data folder and is connected to the leader."""
        try:
            doc = self._admin.newcomer(name, self.doc)
        except NoAnswerError as error:
            return f"{name} to answer: start it with an empty data folder ({error})"
        if doc["peer"] != name or doc["cluster"] != self.doc["cluster"]:
            raise NoAnswerError(
                f"the address of {name} belongs to peer {doc['peer']} of cluster {doc['cluster']}"
            )
        if not doc["counted"]:
            return f"{name} to finish starting"
        if not doc["quarantine"]:
            raise NoAnswerError(
                f"{name} has data from another cluster: stop it, move its data folder away and start it again"
            )
        linked = {peer["name"] for peer in doc["peers"] if peer["linked"]}
        leader = self.doc["leader"]
        return "" if leader in linked else f"{name} to connect to the leader {leader}"

    def _drain(self, name: str) -> None:
        """Drain a live peer before its removal. A failure does not prevent the removal."""
        is_alive = any(peer["name"] == name and peer["live"] for peer in self.doc["peers"])
        if not is_alive:
            return
        try:
            self._admin.at(name, self.doc).post(f"/-/drain?for={DRAINED_FOR}")
        except NoAnswerError as error:
            click.echo(f"    {name} is removed without a drain: {error}", err=True)

    def _propose(self, wanted: list[str], gen: int) -> str:
        """Propose the members `wanted`, unless they are in force already."""
        if missing := self._refresh():
            return missing
        if self.doc["members"] == wanted:
            return ""
        behind = [p["name"] for p in self.doc["peers"] if p["name"] in wanted and not _has_confirmed(p)]
        if behind:
            return f"{', '.join(behind)} to confirm the current members; start it if it is not running"
        try:
            leader = self.doc["leader"]
            receiver = leader if self._admin.url_of(leader, self.doc) else self.doc["peer"]
            body = {"members": wanted, "members_gen": gen}
            self._admin.at(receiver, self.doc).post("/api/v1/cluster/resize", body)
        except NoAnswerError as error:
            if getattr(error, "status", 0) in (401, 403):
                raise
            return f"the leader to accept the change ({error})"
        return self._refresh()

    def _check_confirmed(self, step: Step) -> str:
        """Check that all live members have confirmed the change, and that a new member is ready."""
        if missing := self._refresh():
            return missing
        behind = [p["name"] for p in self.doc["peers"] if not _has_confirmed(p) and p["live"]]
        if behind:
            return f"{', '.join(behind)} to confirm"
        if not step.is_new:
            return ""
        try:
            doc = self._admin.at(step.peer, self.doc).get(CLUSTER)
        except NoAnswerError as error:
            return f"{step.peer} to answer ({error})"
        return "" if doc["ready"] else f"{step.peer} to be ready: {doc['ready_reason']}"


def _has_confirmed(peer: dict[str, Any]) -> bool:
    return bool(peer["confirmed"]) or not peer["member"]


# Addressing single peers, and waiting


class AdminClient:
    """Addresses peers by name. Learns their URLs from `settings`, if any, and from the peers themselves."""

    def __init__(self, peers: Peers, settings: Settings | None) -> None:
        self.peers = peers
        self.settings = settings
        self._answered: dict[str, str] = {}

    def documents(self, urls: Sequence[str]) -> list[dict[str, Any]]:
        """The cluster document of each peer at `urls` that answers."""
        docs = []
        for url in dict.fromkeys(urls):
            try:
                doc = _cluster_document(self.peers.only(url).get(CLUSTER))
            except NoAnswerError:
                continue
            self._answered[doc["peer"]] = url
            docs.append(doc)
        return docs

    def newcomer(self, name: str, doc: dict[str, Any]) -> Any:
        """The cluster document of peer `name`, or the part in `/readyz` if it accepts no token yet."""
        peer = self.at(name, doc)
        try:
            return _cluster_document(peer.get(CLUSTER))
        except RefusedError:
            try:
                peer.get("/readyz")
            except RefusedError as unready:
                if "joining" in unready.doc:
                    return unready.doc["joining"]
            raise

    def latest(self) -> dict[str, Any]:
        """The cluster document of the most up-to-date peer. Raises NoAnswerError when none answers."""
        docs = self.documents(self.peers.urls) or [_cluster_document(self.peers.get(CLUSTER))]
        names = [peer["name"] for peer in docs[0]["peers"] if peer["name"] not in self._answered]
        docs += self.documents([url for name in names if (url := self.url_of(name, docs[0]))])
        return max(docs, key=lambda doc: (doc["can_write"], doc["index"]))

    def url_of(self, name: str, doc: dict[str, Any]) -> str:
        """The URL of peer `name`; "" if it is unknown."""
        if name in self._answered:
            return self._answered[name]
        if self.settings is not None and name in self.settings.cluster.peer_names:
            return peer_url(self.settings, name)
        return next((str(peer["http"]) for peer in doc["peers"] if peer["name"] == name), "")

    def at(self, name: str, doc: dict[str, Any]) -> Peers:
        """Peer `name` alone. Raises NoAnswerError if its URL is unknown."""
        url = self.url_of(name, doc)
        if not url:
            raise NoAnswerError(f"the address of peer {name} is not known; name it with --url")
        return self.peers.only(url)


def _cluster_document(doc: Any) -> dict[str, Any]:
    if not isinstance(doc, dict) or not {"peer", "peers", "members_gen"} <= doc.keys():
        raise NoAnswerError("the response is not from a watchtower peer of this version")
    return doc


class OverdueError(Exception):
    """A deadline has passed; the text is what was still missing."""


def wait_until(missing: Callable[[], str], timeout_s: float) -> None:
    """Poll until `missing()` returns "", reporting other values on stderr. Raises OverdueError."""
    start = time.monotonic()
    reported = ""
    while what := missing():
        took_s = time.monotonic() - start
        if took_s > timeout_s:
            raise OverdueError(what)
        if took_s > PROGRESS_AFTER_S and what != reported:
            click.echo(f"    waiting for {what} ...", err=True)
            reported = what
        time.sleep(POLL_S)
