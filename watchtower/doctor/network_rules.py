"""The pure rules of `watchtower doctor` about which peers are running and can reach each other."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final

from watchtower.core.addresses import is_address
from watchtower.core.diagnostics.doctor import STRANGER, Kind, PeerReport, Tried, Trouble, Why
from watchtower.core.formatting import joined
from watchtower.doctor.evidence import HERE, LOG, Evidence, Finding, Status, grouped, with_verb

LISTENING_AFTER_S: Final = 3.0
"""A peer that has just started may have been tried a moment before."""
_LISTEN_KEYS: Final = {
    Kind.HTTP.value: "its http.listen",
    Kind.RAFT.value: "its own raft address in its file",
}
_LOOPBACK: Final = ("127.", "[::1]", "localhost")
_DNS_TROUBLES: Final = (Why.NO_NAME, Why.RESOLVER)
_MISDIRECTED: Final = (Why.STRANGER, Why.CERTIFICATE, Why.TLS)


def absent_peers(seen: Evidence) -> Iterator[Finding]:
    """One line for the peers that nobody reaches for the same reason."""
    absent = {name: _absence(seen, name) for name in seen.peers if name not in seen.running}
    if (absent or not seen.running) and [*seen.full_folders] == [HERE]:
        text = f"the disk of {HERE} is full, so no peer can start here"
        yield Finding(Status.FAIL, "disk", (), text, f"Free up space for {seen.full_folders[HERE]}.")
    for name in sorted(absent.keys() & seen.full_folders.keys()):
        del absent[name]
        text = f"the disk of {name} is full, and {name} is not running"
        yield Finding(
            Status.FAIL, "disk", (name,), text, f"Free up space for {seen.full_folders[name]}, and start it."
        )
    for (why, trouble), names in grouped((one, name) for name, (one, _) in absent.items()).items():
        where = joined(address for name in names for address in absent[name][1])
        text = f"{with_verb(names, 'does', 'do')} not answer{where and f' at {where}'} ({trouble})"
        hint = "" if seen.reports or why == Why.REFUSED else " Or run `sudo watchtower doctor` on a host."
        yield Finding(Status.FAIL, "peers", names, text, _absence_advice(why) + hint)
    for _, visit in seen.visits:
        if not visit.peer:
            status = Status.WARN if seen.reports else Status.FAIL
            text = f"no peer answers at {visit.url} ({visit.trouble})"
            yield Finding(status, "peers", (), text, "Start it, or name the peers with --config or --url.")


def _absence(seen: Evidence, name: str) -> tuple[Trouble, list[str]]:
    """Why the peer cannot be reached, and at which addresses. A host that answered any caller is up."""
    tried = [
        (Trouble(one.why, one.trouble), one.address)
        for _, one in seen.tests(Kind.RAFT)
        if one.subject == name
    ]
    tried = tried or [(Trouble(one.why, one.trouble), one.url) for _, one in seen.visits if one.peer == name]
    by_trouble = grouped(tried) or {Trouble(Why.OTHER, "no link"): ()}
    best = min(
        by_trouble, key=lambda one: (one.why not in (Why.REFUSED, Why.SILENT), one.why in _DNS_TROUBLES)
    )
    return best, [*by_trouble[best]]


def _absence_advice(why: str) -> str:
    if why == Why.REFUSED:
        return (
            f"Install or start watchtower there; if it exits, see {LOG}. "
            "If it is running, check that it listens on that port, and allow it."
        )
    if why == Why.SILENT:
        return f"Check the load and {LOG} there, and restart watchtower."
    if why in (*_DNS_TROUBLES, Why.STRANGER):
        return "Check that address in cluster.peers, and in DNS."
    return "Check that the host is up and runs watchtower, and allow its ports in cluster.peers."


def secrets(seen: Evidence) -> Iterator[Finding]:
    """Report the peer whose secret differs from that of most others. The local file breaks a tie."""
    pairs = [(name, one.subject) for name, one in seen.tests(Kind.RAFT) if one.why == Why.SECRET]
    # Both have the same secret if one has examined the other. The certificate is then another program's.
    pairs = [pair for pair in pairs if not _has_examined(seen, *pair)]
    pairs += [(by, one.peer) for by, one in seen.visits if one.why == Why.SECRET and by != HERE]
    unlike_here = tuple(name for name, one in seen.direct.items() if one.why == Why.SECRET)
    for name, others in _hubs(pairs, unlike_here):
        text = f"{name} has a different cluster secret or cluster name from {joined(others)}"
        step = "Give all peers the same cluster.secret and cluster.name, and restart those that you change."
        yield Finding(Status.FAIL, "secret", (name,), text, step)
    if unlike_here and not pairs:
        text = f"the local file has a different cluster secret or cluster name from {joined(unlike_here)}"
        yield Finding(Status.WARN, "access", unlike_here, text, "Use the same file and secrets as the peers.")


def _has_examined(seen: Evidence, caller: str, peer: str) -> bool:
    return any(
        (by, one.peer) == (caller, peer) and one.report and one.report.is_examined for by, one in seen.visits
    )


def ports(seen: Evidence, bad_resolvers: Collection[str]) -> Iterator[Finding]:
    """Report the ports of running peers that another peer cannot reach."""
    closed: dict[tuple[str, str], list[Tried]] = {}
    for name, test in _failed_ports(seen):
        if not (test.why == Why.RESOLVER and name in bad_resolvers):
            closed.setdefault((name, test.subject), []).append(test)
    # Where all packets of one direction are lost, so are the answers for the other.
    lost = {pair for pair, tests in closed.items() if sum(_is_blocked(one.why) for one in tests) > 1}
    mutual = {pair for pair in lost if pair[::-1] in lost}
    for name, others in _hubs(mutual):
        tests = [
            (pair[0], test)
            for other in others
            for pair in ((name, other), (other, name))
            for test in closed[pair]
        ]
        numbers = joined(one.address.rpartition(":")[2] for _, one in tests)
        text = f"{name} cannot reach {joined(others)}, and vice versa ({tests[0][1].trouble})"
        ends = joined(one.source or end for end, one in tests)
        step = f"Check the routes, and allow the ports {numbers} between {ends}."
        yield Finding(Status.FAIL, "port", (name, *others), text, step)
    alike = grouped(
        ((target, joined(one.address for one in tests), joined(one.trouble for one in tests)), name)
        for (name, target), tests in closed.items()
        if (name, target) not in mutual
    )
    for (target, where, why), names in alike.items():
        text = f"{joined(names)} cannot reach {target} at {where} ({why})"
        sources = joined(closed[name, target][0].source or name for name in names)
        yield Finding(
            Status.FAIL, "port", (*names, target), text, _port_advice(seen, closed[names[0], target], sources)
        )


def _failed_ports(seen: Evidence) -> Iterator[tuple[str, Tried]]:
    for name, test in seen.tests(Kind.RAFT, Kind.HTTP):
        target, trouble = test.subject, Trouble(test.why, test.trouble)
        if trouble.why == Why.SECRET:
            trouble = STRANGER if _has_examined(seen, name, target) else Trouble()
        elif trouble.why == Why.SILENT and seen.reports[name].links.get(target):
            trouble = Trouble()  # it is only busy
        elif not trouble.why and test.kind == Kind.HTTP:
            visits = (one for by, one in seen.visits if (by, one.peer) == (name, target) and not one.report)
            trouble = next(
                (Trouble(one.why, one.trouble) for one in visits if one.why in _MISDIRECTED), trouble
            )
        is_early = trouble.why == Why.REFUSED and seen.is_younger(target, LISTENING_AFTER_S)
        if trouble.why and target in seen.running and not is_early:
            yield name, test.with_trouble(trouble)


def _is_blocked(why: str) -> bool:
    return why not in (*_DNS_TROUBLES, Why.SILENT, *_MISDIRECTED)


def _port_advice(seen: Evidence, tests: Sequence[Tried], sources: str) -> str:
    first, report = tests[0], seen.reports.get(tests[0].subject)
    listens = [(one, one.listens or (report.listens.get(one.kind, "") if report else "")) for one in tests]
    wrong = [_listen_advice(one, own) for one, own in listens if _listens_elsewhere(seen, one, own)]
    if wrong:
        return " ".join(wrong)
    if not _is_blocked(first.why):
        return "Check that address in cluster.peers, and in DNS."
    allow = f"Allow {'those ports' if tests[1:] else 'that port'} from {sources}."
    if first.why != Why.REFUSED or listens[0][1]:
        return allow
    if first.kind == Kind.HTTP and report and report.listens_on_loopback:
        return f"Set http.listen of {first.subject} to that address, and restart it."
    return f"Check that {first.subject} listens there: see {_LISTEN_KEYS[first.kind]}. {allow}"


def _listens_elsewhere(seen: Evidence, test: Tried, listens: str) -> bool:
    """A proxy or NAT may forward the port, so an address that works for another caller is right."""
    failed = {name for name, one in _failed_ports(seen) if one.address == test.address}
    works = any(
        one.address == test.address and name not in failed for name, one in seen.tests(Kind.RAFT, Kind.HTTP)
    )
    if not listens or test.why in _DNS_TROUBLES or works:
        return False
    (host, _, port), (own_host, _, own_port) = test.address.rpartition(":"), listens.rpartition(":")
    is_one_address = own_host.strip("[]") not in ("", "0.0.0.0", "::")  # noqa: S104 - nothing is bound
    is_comparable = own_host.startswith(_LOOPBACK) or all(
        is_address(one.strip("[]")) for one in (host, own_host)
    )
    return port != own_port or (is_one_address and is_comparable and host not in (own_host, "localhost"))


def _listen_advice(test: Tried, listens: str) -> str:
    return (
        f"{test.subject} listens on {listens}: correct {_LISTEN_KEYS[test.kind]} and restart it, "
        "or correct cluster.peers on the others. If a proxy or NAT forwards that port, check it."
    )


def split_clusters(seen: Evidence, starting_s: float) -> Iterator[Finding]:
    """Report peers that have different ledgers. One that has just started may still be replacing its own."""
    reports = [*seen.reports.values(), *(one.report for by, one in seen.visits if by == HERE and one.report)]
    groups: list[list[PeerReport]] = []
    for one in reports:
        if one.members and (
            one.has_quorum or (one.founded_wall and not seen.is_younger(one.peer, starting_s))
        ):
            group = next(
                (group for group in groups if not any(_are_apart(one, other) for other in group)), []
            )
            groups += [] if group else [group]
            group.append(one)
    if groups[1:]:
        names = [sorted({one.peer for one in group}) for group in groups]
        text = f"the peers belong to {len(groups)} different clusters: {'; '.join(map(joined, names))}"
        step = (
            "Each one with a majority sends its own alerts. Keep one. Stop the other peers, move their data "
            "folders away, start them, and run `watchtower cluster resize`."
        )
        yield Finding(Status.FAIL, "cluster", tuple(sorted(seen.reports)), text, step)


def _are_apart(one: PeerReport, other: PeerReport) -> bool:
    if one.founded_wall and other.founded_wall:
        return one.founded_wall != other.founded_wall
    # A peer that was not examined shows only its members. A resize changes them by one at a time.
    is_left_out = one.peer not in other.members or other.peer not in one.members
    return one.has_quorum and other.has_quorum and is_left_out and len({*one.members} ^ {*other.members}) > 1


def packets(seen: Evidence) -> Iterator[Finding]:
    """The links that pass only small packets."""
    for name, others in _hubs((name, test.subject) for name, test in seen.tests(Kind.PACKETS)):
        links = (
            f"links from {name} to {joined(others)} drop"
            if others[1:]
            else f"link between {name} and {others[0]} drops"
        )
        step = 'Lower the MTU on that path, or allow ICMP "fragmentation needed" and "packet too big".'
        yield Finding(Status.FAIL, "packets", (name, *others), f"the {links} large packets", step)


def duplicate_names(seen: Evidence) -> Iterator[Finding]:
    """Report two processes that run under the same peer name."""
    for name, address in dict(
        pair for one in seen.reports.values() for pair in one.namesakes.items()
    ).items():
        text = f"two peers run under the name {name}, one of them at {address}"
        yield Finding(Status.FAIL, "namesake", (name,), text, "Stop one of them.")


def _hubs(
    pairs: Iterable[tuple[str, str]], suspects: Collection[str] = ()
) -> Iterator[tuple[str, list[str]]]:
    """Cover the pairs with few peers, each with its partners: the fault is likely where they meet."""
    left = {frozenset(pair) for pair in pairs if pair[0] != pair[1]}
    while left:
        counts = Counter(name for pair in left for name in pair)
        *_, hub = min((-count, name not in suspects, name) for name, count in counts.items())
        yield hub, sorted(name for pair in left if hub in pair for name in pair - {hub})
        left = {pair for pair in left if hub not in pair}
