"""Pings: over loopback, in network namespaces with links that are cut, with each permission and without."""

from __future__ import annotations

import asyncio
import json
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from support.cluster.networks import Networks
from support.cluster.processes import wait_for
from support.core.builders import service
from support.probes.probing import PATIENCE_S, condition, probe_once

from watchtower.clock import SystemClock
from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.probes.kinds.icmp import IcmpTarget
from watchtower.probes.net.ping import _packet
from watchtower.probes.prober import Prober

ROOT = Path(__file__).parents[3]
HAS_IPV6 = Path("/proc/net/if_inet6").exists()
WITHOUT_RAW = ["setpriv", "--bounding-set=-net_raw", "--inh-caps=-net_raw"]
"""Root, but without CAP_NET_RAW: only the unprivileged kind of socket is left."""


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "localhost"])
def test_loopback_answers(host: str) -> None:
    """Both families answer, and the round trip is the field `time`."""
    if host == "::1" and not HAS_IPV6:
        pytest.skip("the kernel has no IPv6")
    timed = condition("time > 0ms", "time", ">", 0.0)
    none = condition("lost == 0", "lost", "==", 0.0)
    result = asyncio.run(probe_once(IcmpTarget(host=host, size=1400), expect=(timed, none)))
    assert (result.opinion, result.kind) == (Opinion.UP, ResultKind.OK), result.text
    assert result.text.startswith("answer from ")
    assert result.facts["lost"] == 0
    assert result.facts["ip"] in ("127.0.0.1", "::1")


def test_a_thousand_at_once_share_one_socket() -> None:
    """Many probes of the same time get their own answers, over one socket for each family."""

    async def run() -> tuple[list[Result], int]:
        clock = SystemClock()
        prober = Prober(clock, "a", lambda _peer: True)
        try:
            probes = [
                prober.probe(
                    service("web", IcmpTarget(host=f"127.0.{n % 4}.{n % 250 + 1}")),
                    clock.now().boot + PATIENCE_S,
                )
                for n in range(1000)
            ]
            results = await asyncio.gather(*probes)
            return results, sum(len(sock._waiting) for sock in prober._tools.pinger._sockets.values())
        finally:
            await prober.close()

    results, still_waiting = asyncio.run(run())
    for n, result in enumerate(results):
        assert (result.opinion, result.facts["ip"]) == (Opinion.UP, f"127.0.{n % 4}.{n % 250 + 1}"), (
            result.text
        )
    assert still_waiting == 0


def test_forged_answers_do_not_count() -> None:
    """Answers with the wrong data or sender, cut ones and garbage are passed over, and break nothing."""

    async def run() -> tuple[Result, Result]:
        clock = SystemClock()
        prober = Prober(clock, "a", lambda _peer: True)
        try:
            first = await prober.probe(
                service("web", IcmpTarget(host="127.0.0.1")), clock.now().boot + PATIENCE_S
            )
            (sock,) = prober._tools.pinger._sockets.values()
            with prober._tools.pinger.ping(56) as ping:
                with pytest.MonkeyPatch.context() as patch:  # the request is lost, so no real answer comes
                    patch.setattr(sock, "_send_packet", lambda *_: None)
                    ping.send(socket.AF_INET, ("127.0.0.77", 0))
                (sequence,) = sock._waiting
                right = ping.token + bytes(48)
                for packet, sender in (
                    (b"", "127.0.0.77"),
                    (b"\x00" * 7, "127.0.0.77"),
                    (_packet(0, sock._ident, sequence, bytes(56)), "127.0.0.77"),
                    (_packet(0, sock._ident, sequence, right), "127.0.0.78"),
                    (_packet(0, sock._ident, sequence ^ 1, right), "127.0.0.77"),
                    (_packet(8, sock._ident, sequence, right), "127.0.0.77"),
                    (_packet(3, 0, 0, b"\xff"), "127.0.0.77"),
                    (_packet(3, 0, 0, b"\x45" + bytes(19)), "127.0.0.77"),
                ):
                    sock._take(packet, sender, clock.now().boot)
                assert await ping.answer(0.05) is None
                sock._take(_packet(0, sock._ident, sequence, right), "127.0.0.77", clock.now().boot)
                answer = await ping.answer(0.05)
                assert answer is not None
                assert answer.ip == "127.0.0.77"
            second = await prober.probe(
                service("web", IcmpTarget(host="127.0.0.1")), clock.now().boot + PATIENCE_S
            )
        finally:
            await prober.close()
        return first, second

    first, second = asyncio.run(run())
    assert (first.opinion, second.opinion) == (Opinion.UP, Opinion.UP)


@pytest.mark.usefixtures("invalid_names")
def test_a_name_that_does_not_exist() -> None:
    result = asyncio.run(probe_once(IcmpTarget(host="nobody.invalid")))
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.DNS)


@pytest.fixture(scope="module")
def networks() -> Iterator[Networks]:
    """Two namespaces; `open` lets everybody ping."""
    with Networks(("open", "shut")) as made:
        for name, groups in (("open", "0 2147483647"), ("shut", "1 0")):
            payload = ["sh", "-c", f"echo {groups} > /proc/sys/net/ipv4/ping_group_range"]
            subprocess.run([*made.prefix()[name], *payload], check=True)
        for name in ("open", "shut"):
            wait_for(partial(carries, made, name), 30, f"the link of {name}")
        yield made


def carries(networks: Networks, name: str) -> bool:
    """Whether the link of a namespace carries packets; a new bridge takes its time on a busy machine."""
    return probe(networks, name, f"icmp://{networks.gateway}", raw=True)[0] == 0


def probe(
    networks: Networks, name: str, url: str, *, raw: bool, timeout: float = 10.0
) -> tuple[int, dict[str, Any]]:
    """`watchtower probe` inside a namespace: its exit code and document."""
    payload = [*networks.prefix()[name], *(() if raw else WITHOUT_RAW), sys.executable, "-m", "watchtower"]
    payload += ["probe", url, "--json", "--timeout", str(timeout)]
    done = subprocess.run(payload, cwd=ROOT, capture_output=True, text=True, timeout=30, check=False)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


@pytest.mark.parametrize("raw", [False, True], ids=["unprivileged", "raw"])
def test_each_kind_of_socket(networks: Networks, raw: bool) -> None:
    """Either permission suffices to distinguish a reply, a timeout and an unreachable network."""
    name = "shut" if raw else "open"
    code, found = probe(networks, name, f"icmp://{networks.gateway}", raw=raw)
    assert (code, found["opinion"]) == (0, "up"), found
    code, found = probe(networks, name, "icmp://203.0.113.9", raw=raw)
    assert (code, found["reason"], found["text"]) == (2, "unreachable", "network is unreachable")
    if HAS_IPV6:
        code, found = probe(networks, name, "icmp://[::1]", raw=raw)
        assert (code, found["opinion"]) == (0, "up"), found
    other = "open" if raw else "shut"
    networks.cut(name, other)
    try:
        code, found = probe(networks, name, f"icmp://{networks.address[other]}", raw=raw, timeout=0.8)
    finally:
        networks.repair()
    assert (code, found["reason"]) == (2, "timeout"), found
    assert found["text"] == "timeout after 0.8 s while waiting for the answer"


def test_one_lost_echo_is_counted(networks: Networks) -> None:
    """An echo that vanishes is followed by another a second later, and the probe is up with `lost`."""
    url = f"icmp://{networks.address['shut']}"
    # To a neighbour not yet found the kernel keeps the echo, and sends it once the cut has ended.
    code, found = probe(networks, "open", url, raw=False)
    assert (code, found["opinion"]) == (0, "up"), found
    networks.cut("open", "shut")
    try:
        before = echoes_out(networks, "open")
        payload = [*networks.prefix()["open"], *WITHOUT_RAW, sys.executable, "-m", "watchtower"]
        payload += ["probe", url, "--json", "--timeout", "20", "--warn", "lost == 0"]
        with subprocess.Popen(payload, cwd=ROOT, stdout=subprocess.PIPE, text=True) as probing:
            wait_for(lambda: echoes_out(networks, "open") > before, 15, "an echo")
            networks.repair()
            printed, _ = probing.communicate(timeout=30)
    finally:
        networks.repair()
    found = json.loads(printed)
    assert (probing.returncode, found["opinion"]) == (1, "degraded"), found
    assert found["facts"]["lost"] >= 1
    assert re.fullmatch(r"lost is [1-9] \(expected 0\)", found["text"])


def echoes_out(networks: Networks, name: str) -> int:
    """How many echo requests have left a namespace, as its kernel counts them."""
    payload = [*networks.prefix()[name], "cat", "/proc/net/snmp"]
    counts = subprocess.run(payload, capture_output=True, text=True, check=True).stdout
    names, values = [line.split() for line in counts.splitlines() if line.startswith("Icmp:")]
    return int(values[names.index("OutEchos")])


@pytest.mark.parametrize("raw", [False, True], ids=["unprivileged", "raw"])
def test_an_unused_address_on_the_local_network(networks: Networks, raw: bool) -> None:
    """The kernel's report of an unreachable host becomes the result."""
    name = "shut" if raw else "open"
    url = f"icmp://{networks.gateway.rpartition('.')[0]}.200"
    ask_again_after_ms(networks, name, 100)
    try:
        code, found = probe(networks, name, url, raw=raw, timeout=20.0)
    finally:
        ask_again_after_ms(networks, name, 1000)
    assert (code, found["reason"], found["text"]) == (2, "unreachable", "no route to host"), found


def ask_again_after_ms(networks: Networks, name: str, pause_ms: int) -> None:
    """How soon the kernel asks again who has an address; after the third time it gives up."""
    payload = f"echo {pause_ms} > /proc/sys/net/ipv4/neigh/eth0/retrans_time_ms"
    subprocess.run([*networks.prefix()[name], "sh", "-ec", payload], check=True)


def test_without_permission_nothing_is_down(networks: Networks) -> None:
    """A probe is unknown and names the settings; `check` and `run` refuse the file with the same message."""
    code, found = probe(networks, "shut", "icmp://127.0.0.1", raw=False)
    assert (code, found["opinion"], found["reason"]) == (3, "unknown", "inconclusive")
    for payload in ("net.ipv4.ping_group_range='0 2147483647'", "AmbientCapabilities=CAP_NET_RAW"):
        assert payload in found["text"]


@pytest.mark.parametrize("verb", ["check", "run"])
def test_a_missing_permission_is_a_mistake_of_the_setup(
    networks: Networks, verb: str, tmp_path: Path
) -> None:
    """`check` and `run` refuse, name the services and say what to set."""
    config = tmp_path / "w.yaml"
    config.write_text("services:\n  gate: icmp://127.0.0.1\n  web: tcp://127.0.0.1:1\n")
    payload = [*networks.prefix()["shut"], *WITHOUT_RAW, sys.executable, "-m", "watchtower", verb]
    done = subprocess.run(
        [*payload, "--config", str(config)], cwd=ROOT, capture_output=True, text=True, timeout=30, check=False
    )
    assert done.returncode == 1, done.stdout
    assert "services.gate: icmp:// needs permission to ping" in done.stderr
    assert "sysctl -w net.ipv4.ping_group_range='0 2147483647'" in done.stderr
    assert "AmbientCapabilities=CAP_NET_RAW" in done.stderr
    assert "services.web" not in done.stderr
