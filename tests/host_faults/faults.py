"""How each fault is made. A fault takes the hosts and the peers that it hits, and is never undone."""

from __future__ import annotations

import contextlib
import itertools
import os
import resource
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import dns.rcode
from host_faults.hosts import AS_NOBODY, CHANNEL, WATCHDOG, Hosts, name_of
from support.cluster.networks import SlowLink
from support.cluster.processes import PEERS

Peers = tuple[str, ...]
Fault = Callable[[Hosts, Peers], None]

LARGE = "meta length > 1300"
DROP, RESET = "drop", "meta l4proto tcp reject with tcp reset"


def together(*faults: Fault) -> Fault:
    """One after the other."""

    def inject(hosts: Hosts, peers: Peers) -> None:
        for fault in faults:
            fault(hosts, peers)

    return inject


def on_each(fault: Callable[[Hosts, str], object]) -> Fault:
    """A fault of one peer, for all that are hit."""

    def inject(hosts: Hosts, peers: Peers) -> None:
        for peer in peers:
            fault(hosts, peer)

    return inject


def _repeat(step: Callable[[], None]) -> None:
    def run() -> None:
        while True:
            step()

    threading.Thread(target=run, daemon=True).start()


# Names


def nameservers(*, count: int = 2, rcode: str = "NOERROR", **fault: object) -> Fault:
    """The first `count` nameservers answer like this: `fault` has fields of their View."""

    def inject(hosts: Hosts, peer: str) -> None:
        for view in hosts.views[peer][:count]:
            vars(view).update(fault, rcode=dns.rcode.from_text(rcode))

    return on_each(inject)


def first_address(address: str = "", *, of_peers: bool = False) -> Fault:
    """Channel and watchdog, or the other peers, get this address first; without one, a silent one of IPv4."""

    def inject(hosts: Hosts, peer: str) -> None:
        names = [name_of(other) for other in PEERS if other != peer] if of_peers else [CHANNEL, WATCHDOG]
        for view, name in itertools.product(hosts.views[peer], names):
            view.addresses[name].insert(0, address or hosts.silent_address)

    return on_each(inject)


def slow_ipv6(hosts: Hosts, _peers: Peers) -> None:
    """Three of four attempts to connect by IPv6 are lost, so a connection takes seconds."""
    hosts.networks.filter(None, "meta nfproto ipv6 tcp flags == syn numgen inc mod 4 < 3 drop")


# Files


def mount(fault: str) -> Fault:
    """A fault of support/cluster/faulty_mount.py."""
    return on_each(lambda hosts, peer: hosts.mounts[peer].set(fault))


closed_log = on_each(lambda hosts, peer: hosts.logs[peer].close())
blocked_log = on_each(lambda hosts, peer: hosts.logs[peer].block())


@on_each
def slow_log(hosts: Hosts, peer: str) -> None:
    """The pipe is full, but for a moment every three seconds."""
    pipe = hosts.logs[peer]

    def step() -> None:
        time.sleep(3)
        pipe.copy()
        time.sleep(0.01)
        pipe.block()

    pipe.block()
    _repeat(step)


# Links


def _links(peers: Peers) -> Iterator[tuple[str, str]]:
    return (link for link in itertools.combinations(PEERS, 2) if set(link) & set(peers))


def towards(rule: str) -> Fault:
    """A rule of nftables for what the other peers send to those that are hit."""

    def inject(hosts: Hosts, peer: str) -> None:
        others = ", ".join(hosts.host[other] for other in PEERS if other != peer)
        hosts.networks.filter(peer, f"ip saddr {{ {others} }} {rule}")

    return on_each(inject)


def between(rule: str) -> Fault:
    """A rule of nftables for both directions of the links between peers."""

    def inject(hosts: Hosts, peers: Peers) -> None:
        for link in _links(peers):
            for sender, receiver in (link, link[::-1]):
                hosts.networks.filter(receiver, f"ip saddr {hosts.host[sender]} {rule}")

    return inject


@on_each
def one_link_cut(hosts: Hosts, peer: str) -> None:
    """Only the link to the last of the other peers loses everything."""
    other = max(set(PEERS) - {peer})
    hosts.networks.cut(peer, other)
    hosts.networks.cut(other, peer)


def delayed_links(delay_s: float) -> Fault:
    """Each packet between peers takes so long."""

    def inject(hosts: Hosts, peers: Peers) -> None:
        for link in _links(peers):
            hosts.stack.enter_context(SlowLink(hosts.networks, *link, delay_s, 0.0))

    return inject


def to_channel(rule: str) -> Fault:
    """A rule of nftables for what is sent to the channel. The watchdog has another address."""
    return on_each(
        lambda hosts, peer: hosts.networks.filter(
            None, f"ip saddr {hosts.host[peer]} ip daddr {hosts.channel_address} {rule}"
        )
    )


def slow_channel(delay_s: float) -> Fault:
    """Each packet to and from the channel takes so long."""
    return on_each(
        lambda hosts, peer: hosts.stack.enter_context(
            SlowLink(hosts.networks, peer, hosts.channel_address, delay_s, 0.0)
        )
    )


small_packets = on_each(lambda hosts, peer: hosts.networks.limit_packets(peer, 1280))


def proxy(*, cut: str = "", delay_s: float = 0) -> Fault:
    """The proxy hangs up (`refused`), never answers (`silent`), or answers late."""

    def inject(hosts: Hosts, peer: str) -> None:
        hosts.proxies[peer].is_cut, hosts.proxies[peer].delay_s = cut, delay_s

    return on_each(inject)


# Processes


def _limit(kind: int, limit_of: Callable[[int], int]) -> Fault:
    """A limit for the running processes. As with a leak, a peer that starts anew is rid of it."""

    def inject(hosts: Hosts, peer: str) -> None:
        for pid in hosts.pids(peer):
            limit = limit_of(pid)
            resource.prlimit(pid, kind, (limit, limit))

    return on_each(inject)


def descriptors_left(count: int) -> Fault:
    """Each process can open so many more. The kernel limits the number of a descriptor, not their count."""

    def limit_of(pid: int) -> int:
        used = {int(entry.name) for entry in Path(f"/proc/{pid}/fd").iterdir()}
        free = (number for number in itertools.count() if number not in used)
        return next(itertools.islice(free, count, None))

    return _limit(resource.RLIMIT_NOFILE, limit_of)


@on_each
def no_threads(hosts: Hosts, peer: str) -> None:
    """Root is exempt from this limit, and in a container may not set it for others. So both run as nobody."""
    for pid in hosts.pids(peer):
        subprocess.run([*AS_NOBODY, "prlimit", f"--pid={pid}", "--nproc=1"], check=True)


no_memory = _limit(
    resource.RLIMIT_AS,
    lambda pid: int(Path(f"/proc/{pid}/statm").read_text().split()[0]) * resource.getpagesize(),
)


def _signal(pids: list[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


killed = on_each(lambda hosts, peer: _signal(hosts.pids(peer), signal.SIGKILL))
reloaded = on_each(lambda hosts, peer: hosts.signal(peer, signal.SIGHUP))
stopped = on_each(lambda hosts, peer: _signal(hosts.pids(peer), signal.SIGSTOP))
stopped_workers = on_each(lambda hosts, peer: _signal(hosts.pids(peer)[1:], signal.SIGSTOP))


def throttled(*, run_s: float, period_s: float) -> Fault:
    """The processes run for `run_s` of each period, as under a quota of their control group."""

    def inject(hosts: Hosts, peer: str) -> None:
        def step() -> None:
            pids = hosts.pids(peer)
            _signal(pids, signal.SIGSTOP)
            time.sleep(period_s - run_s)
            _signal(pids, signal.SIGCONT)
            time.sleep(run_s)

        _repeat(step)

    return on_each(inject)


def wall_clock(*, step_s: float = 0, speed: float = 1) -> Fault:
    """The time of day goes wrong. The clocks for durations stay true."""
    return on_each(lambda hosts, peer: hosts.clocks[peer].set(step_s=step_s, speed=speed))
