"""What an installation will do: which peer the host is, and which files change.

The resulting files are validated before any of them is written.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from watchtower import installed
from watchtower.config.access import load_access
from watchtower.config.loader import PEER_VARIABLE
from watchtower.core.formatting import joined
from watchtower.core.settings import ClusterSettings, Settings
from watchtower.errors import ConfigError
from watchtower.install import systemd
from watchtower.install.bundle import needed_sources
from watchtower.install.host import Host, Step
from watchtower.outbound import sockets
from watchtower.revisions.host_file import HostFile


class Plan(Struct, frozen=True):
    """`settings` are those of the host's file after the steps; `program` is what the unit starts."""

    settings: Settings
    steps: list[Step]
    program: Path
    variables: Mapping[str, str]


def make_plan(host: Host, files: Mapping[str, bytes], peer: str | None, *, is_new_secret: bool) -> Plan:
    """The plan for the `files` of a bundle; without files, for an upgrade. Raises ConfigError and OSError."""
    if not files and not host.at(installed.CONFIG).exists():
        raise ConfigError("no peer is installed here yet: name the bundle that `watchtower init` wrote")
    has_variables = host.at(installed.VARIABLES).exists()
    variables = installed.read_variables(host.at(installed.VARIABLES)) if has_variables else {}
    if host.is_this_system and systemd.is_running():
        variables |= systemd.unit_variables()
    known = variables.get(PEER_VARIABLE)
    if peer and known and peer != known:
        raise ConfigError(f"this host is peer {known}, not {peer}: see {installed.VARIABLES}")
    steps = host.plan({installed.FOLDER / name: content for name, content in files.items()})
    settings = _validate(host, steps, variables, peer or known)
    me = peer or known or _own_name(settings.cluster)
    if has_variables and not known:
        raise ConfigError(f"add the line {PEER_VARIABLE}={me} to {installed.VARIABLES}")
    program = _program(host)
    own = {installed.UNIT: systemd.unit(program)}
    if not has_variables:
        added = {PEER_VARIABLE: me}
        if b"${HTTP_PORT" in files.get(installed.CONFIG.name, b""):  # by `init`, where peers share a host
            added["HTTP_PORT"] = str(urlsplit(settings.cluster.peer(me).http_url).port or "")
        own[installed.VARIABLES] = "".join(f"{name}={value}\n" for name, value in added.items()).encode()
        variables |= added
        settings = _validate(host, steps, variables, me)
    _check_same_cluster(host, settings.cluster, variables, is_new_secret=is_new_secret)
    _check_secret_arrives(host, steps, settings.cluster, variables)
    return Plan(settings, steps + host.plan(own), program, variables)


@contextmanager
def _previewed(host: Host, steps: list[Step]) -> Iterator[Path]:
    """The configuration file in a temporary folder, among the files that the host has after `steps`."""
    with TemporaryDirectory(prefix="watchtower-install-") as private:
        host.preview(steps, folder := Path(private, "files"))
        yield folder / installed.CONFIG.name


def _validate(host: Host, steps: list[Step], variables: Mapping[str, str], peer: str | None) -> Settings:
    """Load the files as they will be, with the peer's variables instead of those of this shell."""
    is_in_force = not any(step.changes for step in steps)
    file = partial(HostFile, peer=peer, environ=variables, is_peer=False, will_probe=False)
    with _previewed(host, steps) as path:
        try:
            settings = file(path=path).validate(None, is_in_force=is_in_force)
        except ConfigError as error:
            if is_in_force and host.is_this_system:
                with suppress(ConfigError):  # the stored revision may override the error
                    return file(path=installed.CONFIG).start().settings
            report = str(error).replace(str(path.parent), str(installed.FOLDER))
            hint = f" The peer takes variables from {installed.VARIABLES}." if "variable" in report else ""
            raise ConfigError(f"{report}\nNothing was changed.{hint}") from None
        read = [
            one.resolve()
            for one in (path, *needed_sources(path, settings, variables))
            if isinstance(one, Path)
        ]
    if closed := next(filter(host.is_unreadable_by_peer, read), None):
        raise ConfigError(f"the peer cannot read {closed}: give it the group {installed.USER} and mode 0640")
    return settings


def _check_secret_arrives(
    host: Host, steps: list[Step], cluster: ClusterSettings, variables: Mapping[str, str]
) -> None:
    """Refuse a secret rotation that an edited file would block, so that it does not appear to succeed."""
    if not (kept := [str(step.path) for step in steps if step.action == "keep"]):
        return
    meant, whole = cluster, [replace(step, action="replace") for step in steps if step.action != "remove"]
    with _previewed(host, whole) as path, suppress(ConfigError):
        meant = load_access(path, variables).cluster
    if [one.reveal() for one in meant.secrets] != [one.reveal() for one in cluster.secrets]:
        raise ConfigError(
            f"the bundle's cluster secret would not be used, because of edits in {joined(kept)}. "
            "Make the same change there, or move the edited files away. Nothing was changed."
        )


def _own_name(cluster: ClusterSettings) -> str:
    with ThreadPoolExecutor(len(cluster.peers)) as pool:
        found = pool.map(_is_this_machine, (peer.raft_host for peer in cluster.peers))
        names = [peer.name for peer, is_here in zip(cluster.peers, found, strict=True) if is_here]
    if len(names) == 1:
        return names[0]
    why = "the addresses of several peers" if names else "none of the peers' addresses, as happens behind NAT"
    choices = "".join(f"\n  --peer {peer.name}   for {peer.raft_host}" for peer in cluster.peers)
    raise ConfigError(f"this host has {why}. Specify which peer it is:{choices}")


def _is_this_machine(host: str) -> bool:
    try:
        return any(map(sockets.is_own_address, sockets.addresses_of(host)))
    except OSError:
        return False


def _check_same_cluster(
    host: Host, new: ClusterSettings, variables: Mapping[str, str], *, is_new_secret: bool
) -> None:
    """Refuse a bundle that would cut this peer off from the others, such as one from a second `init`."""
    old = new
    with suppress(ConfigError):  # a missing or broken file is what a bundle repairs
        old = load_access(host.at(installed.CONFIG), variables).cluster
    if old.name != new.name:
        raise ConfigError(
            f"this host belongs to the cluster {old.name}, and the bundle to {new.name}. To start over, stop "
            f"the peer and move {installed.FOLDER} and {installed.DATA} away."
        )
    common = {one.reveal() for one in old.secrets} & {one.reveal() for one in new.secrets}
    if old.secrets and not common and not is_new_secret:
        raise ConfigError(
            "the bundle's cluster secret differs from this host's, and peers with different secrets refuse "
            "each other. If all hosts get this bundle, add --new-secret."
        )


def _program(host: Host) -> Path:
    """The command of this installation of watchtower, or of the one below another root."""
    if not host.is_this_system and os.path.lexists(host.at(installed.PROGRAM)):
        return installed.PROGRAM
    started = Path(sys.argv[0]).resolve()
    program = started if started.name == "watchtower" else Path(sys.executable).with_name("watchtower")
    return "/" / program.relative_to(host.root) if program.is_relative_to(host.root) else program
