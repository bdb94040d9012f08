"""`confirm.peers`: reads it, checks its names against the cluster, and gives a service its voters."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from watchtower.core.formatting import suggestion
from watchtower.core.keys import Fault, InvalidValue, JsonSchema, KeyPath, ListOf, Type
from watchtower.core.rules import placement
from watchtower.core.settings import PEERS_MAX, ClusterSettings, PeerSettings, Service
from watchtower.core.targets import HeartbeatTarget, Keys
from watchtower.core.values import count, line

_COUNT: Final = count(1, PEERS_MAX)
_NAMES: Final = ListOf(line(), 2 * PEERS_MAX, least=1)


class PeersType(Type):
    """A number, or a tuple of names. `all` is read as the largest number."""

    label = f"`all`, 1 to {PEERS_MAX}, or list of peers and zones"

    def parse(self, content: object, path: KeyPath, faults: list[Fault]) -> object:
        """A name that looks like a number, or is `all`, must be written in a list."""
        if content == "all":
            return PEERS_MAX
        is_number = isinstance(content, str) and content.lstrip("+-").replace(".", "").isdecimal()
        return (_COUNT if is_number else _NAMES).parse(content, path, faults)

    def is_public(self, path: Sequence[str]) -> bool:
        """True for the value and its items."""
        return not path

    def json_schema(self) -> JsonSchema:
        """Any scalar, or a list of them."""
        return _NAMES.json_schema()


def placed(service: Service, entry: Keys, defaults: Keys, cluster: ClusterSettings) -> Service:
    """The service with the voters that its entry or `defaults:` asks for."""
    wanted = _wanted(entry) or _wanted(defaults) or PEERS_MAX
    if isinstance(service.target, HeartbeatTarget):
        return service
    if isinstance(wanted, tuple):
        named = {peer for name in wanted for peer in _called(name, cluster.peers)}
        # A revision in force may name peers that have left since. All peers are then better than none.
        return replace(service, voters=tuple(sorted(named)), is_pinned=True) if named else service
    if wanted >= len(cluster.candidates):
        return service
    ranking = placement.ranked(service.name, cluster.candidates)
    return replace(service, voters=placement.choose(ranking, wanted), ranking=ranking)


def _wanted(entry: Keys) -> int | tuple[str, ...]:
    wanted: int | tuple[str, ...] = entry.get("confirm", {}).get("peers", ())
    return wanted


def _called(name: str, peers: Sequence[PeerSettings]) -> list[str]:
    """The peers that probe, and have this name or zone."""
    return [peer.name for peer in peers if name in (peer.name, peer.zone) and not peer.witness]


def unknown_names(values: Keys) -> Iterator[Fault]:
    """An error for each name in a `confirm.peers` that selects no peer, or could mean different ones."""
    peers = values["cluster"].peers if "cluster" in values else ()
    entries: dict[KeyPath, Keys] = {("services", name): one for name, one in values["services"].items()}
    for path, entry in {("defaults",): values["defaults"], **entries}.items():
        names = _wanted(entry)
        for index, name in enumerate(names if isinstance(names, tuple) else ()):
            if error := _name_error(name, peers):
                yield Fault((*path, "confirm", "peers", index), error)


def _name_error(name: str, peers: Sequence[PeerSettings]) -> InvalidValue | None:
    known = sorted({one for peer in peers for one in (peer.name, peer.zone) if one})
    if not peers:
        return InvalidValue("there are no peers to choose from", "remove `peers`, or add `cluster:`")
    if name not in known:
        fix = "write several names as a list: [a, b]" if "," in name else suggestion(name, known)
        return InvalidValue("no peer or zone has this name", fix)
    if not (called := _called(name, peers)):
        return InvalidValue("a witness probes no services", "name another peer, or remove its `witness`")
    if called != [name] and any(peer.name == name for peer in peers):
        return InvalidValue("this is the name of a peer and of another peer's zone", "rename the zone")
    return None


def affects_placement(path: KeyPath) -> bool:
    """True for a key whose value decides who probes what."""
    is_of_peer = path[:2] == ("cluster", "peers") and path[3:] in (("zone",), ("witness",))
    return is_of_peer or ("confirm", "peers") in (path[1:3], path[2:4])
