"""The table: what the way from a probe to a delivered message waits for, and how each can go wrong."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import NamedTuple

from host_faults import faults as f
from host_faults.hosts import CHANNEL_IPV6, REFUSING_IPV6, SILENT_IPV6, Setup

ONE, ALL, FOLLOWERS = "one", "all", "followers"
"""Whom a fault hits. The one peer is the leader and alerter."""
FAILS, HANGS, SLOW = "fails", "hangs", "is slow"


@dataclass(frozen=True)
class Expected:
    """What a cell demands beyond the rules for all cells (judging.py)."""

    cause: str
    """A pattern for words that name the fault. `{leader}` is the one peer, `{far}` the last other."""
    hinders: bool = False
    """The cause must be named, even if the peers see no reason to send a message about themselves."""
    has_way_out: bool = True
    """If not, it is enough that the pings stop."""
    is_isolated: bool = False
    """A peer that is hit reaches no other. It cannot know that they are alive, so it alerts, unconfirmed."""


@dataclass(frozen=True)
class Cell:
    """One fault, on one peer or on several."""

    row: str
    column: str
    fault: str
    where: str
    description: str
    inject: f.Fault = field(repr=False)
    setup: Setup
    expected: Expected

    @property
    def name(self) -> str:
        """As the command takes it: `disk/hangs/all`."""
        return f"{self.row}/{self.fault}/{self.where}"


class Meaningless(NamedTuple):
    """A place in the table without a cell."""

    row: str
    column: str
    reason: str


CELLS: dict[str, Cell] = {}
MEANINGLESS: list[Meaningless] = []


class _Row:
    def __init__(self, name: str, setup: Setup = Setup()) -> None:  # noqa: B008 - it is frozen
        self._name, self._setup = name, setup

    def add(
        self,
        column: str,
        fault: str,
        description: str,
        inject: f.Fault,
        setup: Setup | None = None,
        **places: Expected,
    ) -> None:
        for where, expected in places.items():
            cell = Cell(self._name, column, fault, where, description, inject, setup or self._setup, expected)
            CELLS[cell.name] = cell

    def omit(self, column: str, reason: str) -> None:
        MEANINGLESS.append(Meaningless(self._name, column, reason))


def _named(expected: Expected) -> Expected:
    return replace(expected, hinders=True)


def _cut_off(expected: Expected) -> Expected:
    return replace(expected, has_way_out=False)


def _or_peer(expected: Expected) -> Expected:
    """The others may see only that the peer is missing."""
    return replace(expected, cause=f"{expected.cause}|{PEER.cause}")


PEER = Expected(r"\bpeer {leader}( \(| is\b| cannot\b|: it is\b)")
ISOLATED = Expected(PEER.cause, hinders=True, is_isolated=True)
RESOLVER = Expected(r"resolver|nameserver|\bDNS\b|lookups?\b")
DISK = Expected(r"\bdisks?\b")
SYNC_TIME = Expected(r"\bdisks?\b.*\d ?m?s\b|\d ?m?s\b.*\bdisks?\b")
LOG = Expected(r"\blog (output|lines)\b")
LINKS = Expected(r"cannot reach|cut off|\blinks?\b")
ALL_ISOLATED = Expected(LINKS.cause, hinders=True, is_isolated=True)
SLOW_LINKS = Expected(r"\blinks?\b|\bcommits?\b|round trip")
FAR_LINK = Expected(
    r"peer {leader}\b.*(from|reach) (peer )?{far}\b|peer {far}\b.*(from|reach) (peer )?{leader}\b"
)
CHANNEL = Expected(r"\bchannel\b")
PACKETS = Expected(r"(small|large) packets")
ADDRESS = Expected(r"IPv6|\bfirst address")
PROXY = Expected(r"\bproxy\b")
FILE = Expected(r"\bfile\b|authorit")
DESCRIPTORS = Expected(r"descriptor|open files")
THREADS = Expected(r"\bthreads?\b")
MEMORY = Expected(r"\bmemory\b")
STALLS = Expected(r"\bCPU\b|overloaded|\blate\b|\bstall|\bpaused\b")
WORKER = Expected(r"\bworker")
CLOCK = Expected(r"\bclock\b")
FORTY = Setup(failing=40)
NAMED = Setup(is_failing_named=True, wikis=20)
DEAD_FIRST = f.nameservers(count=1, is_silent=True)

# fmt: off
row = _Row("resolver")
row.add(FAILS, "servfail", "SERVFAIL", f.nameservers(rcode="SERVFAIL"),
        one=_named(RESOLVER), all=_named(RESOLVER))
row.add(FAILS, "servfail-restart", "SERVFAIL, and the peers restart",
        f.together(f.nameservers(rcode="SERVFAIL"), f.killed), all=_named(RESOLVER))
row.add(FAILS, "half-cached", "SERVFAIL, but a cache still knows that there is no AAAA",
        f.nameservers(rcode="SERVFAIL", only=r" A$|^example"), all=_named(RESOLVER))
row.add(HANGS, "silent", "both nameservers are silent", f.nameservers(is_silent=True),
        one=_named(RESOLVER), all=_named(RESOLVER))
row.add(SLOW, "dead-first", "the first nameserver is silent", DEAD_FIRST, NAMED,
        one=RESOLVER, all=_named(RESOLVER))
row.add(SLOW, "dead-first-400", "the same, with 400 names to probe", DEAD_FIRST, replace(NAMED, wikis=400),
        all=_named(RESOLVER))
row.add(SLOW, "rotate", "one of two nameservers that take turns is silent", DEAD_FIRST,
        replace(NAMED, resolv_conf="options rotate"), all=_named(RESOLVER))
row.add(SLOW, "lossy", "three of ten questions are lost", f.nameservers(is_silent=True, share=0.3),
        NAMED, all=_named(RESOLVER))
row.add(SLOW, "search", "a search domain takes 2 s", f.nameservers(delay_s=2, only=r"\.office\.test"),
        replace(NAMED, resolv_conf="search office.test\noptions ndots:5"), all=_named(RESOLVER))
row.add(SLOW, "late", "answers take 2 s", f.nameservers(delay_s=2), all=_named(RESOLVER))

row = _Row("disk", Setup(mount="data"))
row.add(FAILS, "errors", "every call gives an I/O error", f.mount("fail"), one=_named(DISK), all=_named(DISK))
row.add(HANGS, "hangs", "no call returns", f.mount("hang"), one=_named(DISK), all=_named(DISK))
row.add(SLOW, "sync-0.7s", "syncs take 0.7 s", f.mount("fsync 0.7"), one=SYNC_TIME, all=_named(SYNC_TIME))
row.add(SLOW, "sync-3s", "syncs take 3 s", f.mount("fsync 3"), one=SYNC_TIME, all=_named(SYNC_TIME))
row.add(SLOW, "commit-3s", "commits take 3 s: so do the syncs of both followers", f.mount("fsync 3"),
        followers=_named(SYNC_TIME))

row = _Row("log")
row.add(FAILS, "closed", "the reader of the pipe has ended", f.closed_log, one=LOG, all=LOG)
row.add(HANGS, "blocked", "the pipe is full", f.blocked_log, one=LOG, all=LOG)
row.add(SLOW, "slow", "the pipe takes lines every 3 s", f.slow_log, one=LOG, all=LOG)

row = _Row("peer-links")
row.add(FAILS, "reset", "connections are reset", f.between(f.RESET), one=ISOLATED, all=ALL_ISOLATED)
row.add(HANGS, "lost", "all packets are lost", f.between(f.DROP), one=ISOLATED, all=ALL_ISOLATED)
row.add(HANGS, "one-link", "only the link to one follower is cut", f.one_link_cut, one=FAR_LINK)
row.add(SLOW, "commit-3s", "commits take 3 s: 1.5 s each way", f.delayed_links(1.5),
        one=_or_peer(SLOW_LINKS), all=_named(SLOW_LINKS))

row = _Row("channel-link")
row.add(FAILS, "reset", "connections are reset", f.to_channel(f.RESET), one=CHANNEL, all=_cut_off(CHANNEL))
row.add(HANGS, "lost", "all packets are lost", f.to_channel(f.DROP), one=CHANNEL, all=_cut_off(CHANNEL))
row.add(SLOW, "slow", "1 s each way", f.slow_channel(1), one=CHANNEL, all=CHANNEL)

row = _Row("packet-size", FORTY)
row.add(FAILS, "refused", "the kernel knows that 1280 bytes fit", f.small_packets, one=PACKETS, all=PACKETS)
row.add(HANGS, "lost", "large packets between peers are lost", f.between(f"{f.LARGE} drop"),
        one=PACKETS, all=_named(PACKETS))
row.add(HANGS, "lost-inbound", "large packets are lost only towards the leader", f.towards(f"{f.LARGE} drop"),
        one=PACKETS)
row.add(HANGS, "lost-to-channel", "large packets to the channel are lost", f.to_channel(f"{f.LARGE} drop"),
        one=CHANNEL, all=CHANNEL)
row.add(SLOW, "half-lost", "half of the large packets between peers are lost",
        f.between(f"{f.LARGE} numgen random mod 2 == 0 drop"), one=PACKETS, all=PACKETS)

row = _Row("addresses")
row.add(FAILS, "ipv6-refuses", "IPv6 of channel and watchdog refuses", f.first_address(REFUSING_IPV6),
        one=ADDRESS, all=ADDRESS)
row.add(HANGS, "ipv6-silent", "IPv6 of channel and watchdog is silent", f.first_address(SILENT_IPV6),
        one=ADDRESS, all=ADDRESS)
row.add(HANGS, "first-silent", "their first IPv4 address is silent", f.first_address(), all=ADDRESS)
row.add(HANGS, "peers-ipv6-silent", "IPv6 of the peers is silent, and they restart",
        f.together(f.first_address(SILENT_IPV6, of_peers=True), f.killed), all=ADDRESS)
row.add(SLOW, "ipv6-slow", "connecting by IPv6 takes seconds",
        f.together(f.slow_ipv6, f.first_address(CHANNEL_IPV6)), one=ADDRESS, all=ADDRESS)

row = _Row("proxy", Setup(has_proxy=True))
row.add(FAILS, "hangs-up", "it hangs up", f.proxy(cut="refused"), one=PROXY, all=_cut_off(PROXY))
row.add(FAILS, "servfail", "its name gives SERVFAIL", f.nameservers(rcode="SERVFAIL"), all=_named(RESOLVER))
row.add(HANGS, "silent", "it never answers", f.proxy(cut="silent"), one=PROXY, all=_cut_off(PROXY))
row.add(SLOW, "late-3s", "it answers after 3 s", f.proxy(delay_s=3), all=PROXY)
row.add(SLOW, "late-6s", "it answers after 6 s", f.proxy(delay_s=6), one=PROXY, all=PROXY)

row, secrets = _Row("files", Setup(mount="ca")), Setup(mount="secrets")
row.add(FAILS, "ca-errors", "the CA file gives an I/O error", f.mount("fail"), one=FILE, all=FILE)
row.add(FAILS, "secret-errors", "the secret files give an I/O error at a reload",
        f.together(f.mount("fail"), f.reloaded), secrets, all=FILE)
row.add(HANGS, "ca-hangs", "the CA file hangs", f.mount("hang"), one=FILE, all=FILE)
row.add(HANGS, "secret-hangs", "the secret files hang at a reload", f.together(f.mount("hang"), f.reloaded),
        secrets, all=FILE)
row.add(SLOW, "ca-slow", "opening the CA file takes 6 s", f.mount("open 6"), one=FILE, all=FILE)

row = _Row("descriptors", FORTY)
row.add(FAILS, "none", "none is left", f.descriptors_left(0),
        one=_named(DESCRIPTORS), all=_cut_off(DESCRIPTORS))
row.omit(HANGS, "the kernel gives a descriptor or refuses it at once")
row.add(SLOW, "few", "three are left", f.descriptors_left(3), one=DESCRIPTORS, all=DESCRIPTORS)

row = _Row("threads", Setup(is_unprivileged=True))
row.add(FAILS, "none", "no thread or process can start", f.no_threads, one=THREADS, all=THREADS)
row.omit(HANGS, "the kernel starts a thread or refuses at once; threads that hang are in the other rows")
row.omit(SLOW, "a thread that starts late lacks CPU: see that row")

row = _Row("memory", FORTY)
row.add(FAILS, "none", "the address space cannot grow", f.no_memory,
        one=_or_peer(MEMORY), all=_cut_off(MEMORY))
row.add(FAILS, "killed", "SIGKILL, as from the OOM killer", f.killed, one=PEER, all=PEER)
row.add(HANGS, "worker-stalls", "the probe worker stalls, as in reclaim", f.stopped_workers,
        one=_or_peer(WORKER), all=WORKER)
row.add(SLOW, "stalls", "stalls of 2 s in every 3 s, as when swapping", f.throttled(run_s=1, period_s=3),
        one=_or_peer(STALLS), all=STALLS)

row = _Row("cpu")
row.omit(FAILS, "a quota refuses nothing; it makes a process wait")
row.add(HANGS, "none", "the processes never run", f.stopped, one=_named(PEER), all=_cut_off(STALLS))
row.add(SLOW, "quota", "they run for 10 ms of every 100 ms", f.throttled(run_s=0.01, period_s=0.1),
        one=_or_peer(STALLS), all=STALLS)

row = _Row("clock", Setup(has_own_clock=True))
row.add(FAILS, "hour-back", "it steps back an hour", f.wall_clock(step_s=-3600), one=CLOCK, all=CLOCK)
row.add(FAILS, "year-ahead", "it steps ahead a year, so certificates have expired",
        f.wall_clock(step_s=365 * 86_400), one=CLOCK, all=_cut_off(CLOCK))
row.add(HANGS, "stands", "it stands still", f.wall_clock(speed=0), one=CLOCK, all=CLOCK)
row.add(SLOW, "half-speed", "it runs at half speed", f.wall_clock(speed=0.5), one=CLOCK, all=CLOCK)
# fmt: on

ROWS = tuple(dict.fromkeys(cell.row for cell in CELLS.values()))
