"""Network namespaces for tests: one per peer, joined by a bridge, with the test process as their outside.

Needs root and a kernel that allows namespaces; where the kernel forbids them the test is skipped with
that reason. Links are cut one way or both, silently, as a broken wire or a firewall does it.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import itertools
import os
import random
import selectors
import struct
import subprocess
import sys
import threading
import time
from collections import deque
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import pytest
from support import loopback
from support.cluster.processes import Cluster, Target
from support.ports import free_port

FORBIDDEN = ("Operation not permitted", "not supported", "Permission denied", "Unknown device type")
_NUMBERS = itertools.count()


class Networks:
    """A namespace per name, all on one bridge whose own address is `gateway`."""

    def __init__(self, names: tuple[str, ...]) -> None:
        number = next(_NUMBERS)
        self._tag = f"wt{os.getpid() % 10_000}{number}"
        self._names = names
        net = _free_net(number)
        self.gateway = f"{net}.1"
        self.address = {name: f"{net}.{11 + n}" for n, name in enumerate(names)}
        self._forwards: list[Forward] = []
        self._cuts: list[tuple[str, str]] = []

    def __enter__(self) -> Self:
        self.__exit__(None, None, None)
        if refusal := self._try("link", "add", self._tag, "type", "bridge"):
            _skip_if_forbidden(refusal)
            raise RuntimeError(refusal)
        self._ip("addr", "add", f"{self.gateway}/24", "dev", self._tag)
        self._ip("link", "set", self._tag, "up")
        for name in self._names:
            self._add(name)
        loopback.OWN_ADDRESSES.update((self.gateway, *self.address.values()))
        return self

    def _add(self, name: str) -> None:
        space, near = self.space(name), f"{self._tag}{name}"
        if refusal := self._try("netns", "add", space):
            self.__exit__(None, None, None)
            _skip_if_forbidden(refusal)
            raise RuntimeError(refusal)
        self._ip("link", "add", near, "type", "veth", "peer", "name", "eth0", "netns", space)
        self._ip("link", "set", near, "master", self._tag, "up")
        self._ip("-n", space, "addr", "add", f"{self.address[name]}/24", "dev", "eth0")
        self._ip("-n", space, "link", "set", "eth0", "up")
        self._ip("-n", space, "link", "set", "lo", "up")
        # Rules for cuts must come before the lookup of local addresses, which is first by default.
        self._ip("-n", space, "rule", "add", "pref", "100", "lookup", "local")
        self._ip("-n", space, "rule", "del", "pref", "0")

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for forward in self._forwards:
            forward.close()
        self._forwards.clear()
        self._cuts.clear()
        loopback.OWN_ADDRESSES.difference_update((self.gateway, *self.address.values()))
        for name in self._names:
            self._try("netns", "del", self.space(name))
        self._try("link", "del", self._tag)

    def space(self, name: str) -> str:
        """The namespace's name as `ip netns` knows it."""
        return f"{self._tag}-{name}"

    def add_outside(self, address: str) -> None:
        """Give the test process a further address on the bridge, IPv4 or IPv6."""
        self._ip("addr", "add", *_with_net(address), "dev", self._tag)

    def add_inside(self, name: str, address: str) -> None:
        """Give a namespace a further address, IPv4 or IPv6."""
        self._ip("-n", self.space(name), "addr", "add", *_with_net(address), "dev", "eth0")

    def send_single_packets(self) -> None:
        """Limit packets to their size on a real network. A veth otherwise passes up to 64 KiB as one."""
        self._ip("link", "set", self._tag, "gso_max_segs", "1")
        for name in self._names:
            self._ip("-n", self.space(name), "link", "set", "eth0", "gso_max_segs", "1")

    def limit_packets(self, name: str, size_bytes: int) -> None:
        """Set the MTU of the named namespace."""
        self._ip("-n", self.space(name), "link", "set", "eth0", "mtu", str(size_bytes))

    def filter(self, name: str | None, rule: str) -> None:
        """Apply a rule of nftables to what arrives in a namespace; with None, in that of the test process."""
        table = f"table inet faults {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}\n"
        inside = self.prefix()[name] if name else []
        subprocess.run([*inside, "nft", "-f", "-"], input=table, text=True, check=True)

    def prefix(self) -> dict[str, list[str]]:
        """The command prefix that runs a program in each namespace."""
        return {name: ["ip", "netns", "exec", self.space(name)] for name in self._names}

    def outside(self, _folder: Path) -> Target:
        """An HTTP target on the gateway's address."""
        return Target(host=self.gateway)

    def forward(self, port: int) -> int:
        """A port on the gateway that leads to `port` on loopback."""
        forward = Forward(self.gateway, port)
        self._forwards.append(forward)
        return forward.port

    def cluster(self, folder: Path, *, services: str, notify: str, reference: str) -> Cluster:
        """Three peers, each in its own namespace."""
        return Cluster(
            folder,
            services=services,
            notify=notify,
            cluster_extra=f"reference: ['{reference}']",
            hosts=self.address,
            prefix=self.prefix(),
        )

    def cut_egress(self, name: str) -> None:
        """Cut the named peer off from the gateway. It still reaches the other peers."""
        self._ip("-n", self.space(name), "route", "add", "blackhole", f"{self.gateway}/32")

    def cut(self, sender: str, receiver: str) -> None:
        """What `sender` sends to `receiver` vanishes from now on, silently, on open connections too."""
        self._cuts.append((sender, receiver))
        self._rule("add", sender, receiver)

    def isolate(self, name: str) -> None:
        """Cut `name` off from all the others, both ways; the gateway stays reachable."""
        for other in self._names:
            if other != name:
                self.cut(name, other)
                self.cut(other, name)

    def repair(self) -> None:
        """End every cut."""
        while self._cuts:
            self._rule("del", *self._cuts.pop())

    def reroute(self, name: str, to: str, device: str) -> None:
        """Move a device into the namespace of `name`, and route a peer or an address through it."""
        space = self.space(name)
        self._ip("link", "set", device, "netns", space)
        self._ip("-n", space, "link", "set", device, "up")
        route = (f"{self.address.get(to, to)}/32", "dev", device, "src", self.address[name])
        self._ip("-n", space, "route", "add", *route)

    def reroute_outside(self, name: str, source: str, device: str) -> None:
        """Route packets from the test process's address `source` to `name` through a device."""
        table = str(100 + self._names.index(name))
        self._ip("link", "set", device, "up")
        self._ip("route", "add", f"{self.address[name]}/32", "dev", device, "table", table)
        self._ip("rule", "add", "from", source, "to", self.address[name], "lookup", table)

    def _rule(self, verb: str, sender: str, receiver: str) -> None:
        source = ("from", self.address[sender], "iif", "eth0", "blackhole")
        self._ip("-n", self.space(receiver), "rule", verb, "pref", "10", *source)

    def _ip(self, *arguments: str) -> None:
        if refusal := self._try(*arguments):
            raise RuntimeError(refusal)

    def _try(self, *arguments: str) -> str:
        """Why `ip` refused; "" when it did not."""
        done = subprocess.run(["ip", *arguments], capture_output=True, text=True, check=False)
        return f"ip {' '.join(arguments)}: {done.stderr.strip()}" if done.returncode else ""


def _with_net(address: str) -> tuple[str, ...]:
    """An address as `ip addr add` takes it. Without `nodad` IPv6 could not be used for a second."""
    return (f"{address}/64", "nodad") if ":" in address else (f"{address}/24",)


def _skip_if_forbidden(refusal: str) -> None:
    """Skip the test if the kernel forbids or does not support the operation."""
    if any(phrase in refusal for phrase in FORBIDDEN):
        pytest.skip(f"the kernel forbids network namespaces: {refusal}")


def _free_net(number: int) -> str:
    """The first three octets of an unused subnet, so that tests may run side by side.

    A run that was killed leaves its bridge behind: a second one with the same subnet would get no answer.
    """
    shown = subprocess.run(["ip", "-o", "-4", "addr"], capture_output=True, text=True, check=False).stdout
    nets = (f"10.{64 + (os.getpid() + further) % 64}.{number % 256}" for further in range(64))
    return next(net for net in nets if f" {net}.1/" not in shown)


class Forward:
    """Copies bytes between a port on an address and one on loopback."""

    def __init__(self, host: str, to_port: int) -> None:
        self.port = free_port()
        self._to_port = to_port
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        start = asyncio.start_server(self._pass_on, host, self.port)
        self._server = asyncio.run_coroutine_threadsafe(start, self._loop).result(5)

    def close(self) -> None:
        """Stop listening, and close every connection: one that is left would fail some later test."""
        self._loop.call_soon_threadsafe(self._server.close)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(5)
        while tasks := asyncio.all_tasks(self._loop):
            for task in tasks:
                task.cancel()
            self._loop.run_until_complete(asyncio.wait(tasks))
        self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        self._loop.close()

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.ExitStack() as opened:
            opened.callback(writer.close)
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self._to_port)
            opened.callback(far_writer.close)
            await asyncio.gather(_copy(reader, far_writer), _copy(far_reader, writer))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Any:
    with contextlib.suppress(OSError):
        while data := await reader.read(65_536):
            writer.write(data)
            await writer.drain()
    writer.close()


if sys.platform != "linux":
    raise ImportError("network namespaces are a Linux thing")


# ---- a slow link: packets go through this process, which delays them
# This works without netem. Each end is a TUN device with a route to the other peer's address, so open
# connections slow down too. Packets stay in order, and none is lost.


_TUNSETIFF = 0x400454CA
_IFF_TUN_NO_PI = 0x0001 | 0x1000
_PACKET_BYTES_MAX = 65_536
_POLL_EVERY_S = 0.002


class SlowLink:
    """Within `with`, every packet between two names takes `delay_s`, give or take `jitter_s`.

    `other` may be an address of the test process, if that has a network namespace to itself.
    """

    def __init__(self, networks: Networks, one: str, other: str, delay_s: float, jitter_s: float) -> None:
        self._networks = networks
        self._ends = (one, other)
        self._delay_s, self._jitter_s = delay_s, jitter_s
        self._rng = random.Random(7)  # noqa: S311 - a repeatable jitter
        self._descriptors: list[int] = []
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._carry, daemon=True)

    def __enter__(self) -> Self:
        for near, far in (self._ends, self._ends[::-1]):
            is_inside = near in self._networks.address
            device = f"slow{far if far in self._networks.address else 'out'}{'' if is_inside else '-out'}"
            descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            self._descriptors.append(descriptor)
            fcntl.ioctl(descriptor, _TUNSETIFF, struct.pack("16sH", device.encode(), _IFF_TUN_NO_PI))
            if is_inside:
                self._networks.reroute(near, far, device)
            else:
                self._networks.reroute_outside(far, near, device)
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stopping.set()
        self._thread.join(5)
        # A device ends with its descriptor, and its route with the device.
        for descriptor in self._descriptors:
            os.close(descriptor)

    def _carry(self) -> None:
        near, far = self._descriptors
        opposite = {near: far, far: near}
        held: dict[int, deque[tuple[float, bytes]]] = {near: deque(), far: deque()}
        with selectors.DefaultSelector() as selector:
            for descriptor in opposite:
                selector.register(descriptor, selectors.EVENT_READ)
            while not self._stopping.is_set():
                for key, _ in selector.select(_POLL_EVERY_S if any(held.values()) else 0.1):
                    self._take(key.fd, held[opposite[key.fd]])
                for descriptor, packets in held.items():
                    self._pass_on(descriptor, packets)

    def _take(self, descriptor: int, packets: deque[tuple[float, bytes]]) -> None:
        with contextlib.suppress(BlockingIOError):
            while True:
                packet = os.read(descriptor, _PACKET_BYTES_MAX)
                delay_s = self._delay_s + self._rng.uniform(-self._jitter_s, self._jitter_s)
                packets.append((time.monotonic() + delay_s, packet))

    @staticmethod
    def _pass_on(descriptor: int, packets: deque[tuple[float, bytes]]) -> None:
        while packets and packets[0][0] <= time.monotonic():
            # A peer that stops takes its end of the wire down for a moment.
            with contextlib.suppress(OSError):
                os.write(descriptor, packets[0][1])
            packets.popleft()
