"""Names with several addresses: the reason names those that were tried, and those that were not.

Each test runs in namespaces of its own, with its own routes and its own /etc/hosts.
"""

from __future__ import annotations

import asyncio
import socket
import subprocess
from pathlib import Path
from typing import Any

import dns.message
import dns.rcode
import pytest
from support.ports import free_port
from support.probes.namespaces import run_in_namespace
from support.probes.probing import CLIENTS, SCHEMES, probe_once, probe_url
from support.servers.targets import Authority, DnsServer, Listener, full_backlog, hang, say

from watchtower.config.loader import service_from_url
from watchtower.core.model import Result

CLOSED = "reachable == false"
UNKNOWN = "cannot tell whether it is reachable"
V6 = "2001:db8::5"
NO_V6 = f"not tried: {V6} (no route)"


@pytest.mark.parametrize(
    "part",
    [
        "either_family_without_a_route",
        "routes_that_send_nothing",
        "ipv6_turned_off",
        "every_address_refuses",
        "one_refuses_and_one_is_silent",
        "no_time_for_every_address",
        "one_of_several_hosts",
        "more_addresses_than_are_tried",
        "a_failed_query_for_one_family",
        "a_rejected_certificate",
        "ping",
    ],
)
def test_in_a_namespace(part: str, tmp_path: Path) -> None:
    run_in_namespace(__file__, part, tmp_path)


def name(*ips: str) -> None:
    """Give db.test these addresses."""
    Path("hosts").write_text("".join(f"{ip} db.test\n" for ip in ips))


def ip_command(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True)


def check(result: Result, opinion: str, text: str) -> None:
    assert (result.opinion, result.text) == (opinion, text), result


def check_refusal_beside(untried: str, refusing: str, schemes: tuple[str, ...]) -> None:
    refused = "connection refused by " + (f"[{refusing}]:99" if ":" in refusing else f"{refusing}:99")
    note = f"not tried: {untried} (no route)"
    for scheme in schemes:
        result = probe_url(f"{scheme}://db.test:99")
        check(result, "down", f"{refused}; {note}")
        assert (result.kind, result.facts["ip"]) == ("refused", refusing), result
        check(probe_url(f"{scheme}://db.test:99", expect=CLOSED), "unknown", f"{UNKNOWN}: {note}; {refused}")


def either_family_without_a_route() -> None:
    for untried, refusing in ((V6, "127.0.0.1"), ("192.0.2.5", "::1")):
        name(untried, refusing)
        check_refusal_beside(untried, refusing, SCHEMES)
    name(V6, "127.0.0.1")
    assert probe_url("http://db.test:99", expect=CLOSED, ip="4").opinion == "up"
    quic = probe_url("https://db.test:99", http_version="3")
    check(quic, "down", f"connection refused by 127.0.0.1:99; {NO_V6}")
    name(V6, "192.0.2.5")
    for scheme in CLIENTS:
        result = probe_url(f"{scheme}://db.test:99")
        assert result.text.startswith("network is unreachable; not tried: "), result
        for host in ("db.test", "192.0.2.5"):
            assert probe_url(f"{scheme}://{host}:99", expect=CLOSED).opinion == "unknown"


def routes_that_send_nothing() -> None:
    name(V6, "127.0.0.1")
    for kind in ("unreachable", "prohibit", "blackhole"):
        ip_command(f"-6 route replace {kind} 2001:db8::/32")
        check_refusal_beside(V6, "127.0.0.1", CLIENTS)
        assert probe_url(f"tcp://[{V6}]:99", expect=CLOSED).opinion == "unknown"


def ipv6_turned_off() -> None:
    """The kernel then gives the same error as for a shortage of ports."""
    Path("/proc/sys/net/ipv6/conf/all/disable_ipv6").write_text("1")
    name("::1", "127.0.0.1")
    check_refusal_beside("::1", "127.0.0.1", CLIENTS)
    with full_backlog() as port:
        result = probe_url(f"http://db.test:{port}", expect=CLOSED, timeout="1s")
    assert result.text.startswith(f"{UNKNOWN}: not tried: ::1 (no route); timeout"), result
    for scheme in CLIENTS:
        check(probe_url(f"{scheme}://[::1]:99"), "unknown", "this peer has no route to ::1")


def every_address_refuses() -> None:
    name("::1", "127.0.0.1")
    for scheme in CLIENTS:
        text = "not reachable, as expected: connection refused by [::1]:99, 127.0.0.1:99"
        check(probe_url(f"{scheme}://db.test:99", expect=CLOSED), "up", text)


def one_refuses_and_one_is_silent() -> None:
    with full_backlog() as port:
        silent = f"timeout after 1.0 s while connecting (127.0.0.1:{port})"
        for scheme in ("tcp", "http", "ws"):
            url = f"{scheme}://db.test:{port}"
            for other, shown in (("::1", "[::1]"), ("127.0.0.2", "127.0.0.2")):
                name("127.0.0.1", other)
                result = probe_url(url, expect=CLOSED, timeout="1s")
                refused = f"connection refused by {shown}:{port}"
                check(result, "up", f"not reachable, as expected: {silent}; {refused}")
            name(V6, "127.0.0.1")
            check(probe_url(url, expect=CLOSED, timeout="1s"), "unknown", f"{UNKNOWN}: {NO_V6}; {silent}")


def add_empty_network() -> None:
    ip_command("link add near type veth peer name far")
    for words in ("address add 192.0.2.1/24 dev near", "link set near up", "link set far up"):
        ip_command(words)


def no_time_for_every_address() -> None:
    add_empty_network()
    name("192.0.2.5", "192.0.2.6")
    for scheme in ("tcp", "http", "ws", "icmp"):
        result = probe_url(f"{scheme}://db.test{':99' * (scheme != 'icmp')}", expect=CLOSED, timeout="150ms")
        assert result.text.startswith(f"{UNKNOWN}: not tried: 192.0.2.6 (no time left); timeout"), result
        assert "(192.0.2.5" in result.text, result


def one_of_several_hosts() -> None:
    name(V6, "127.0.0.1")
    for host in ("db.test", f"[{V6}]"):
        for hosts in (f"{host}:99,127.0.0.2:99", f"127.0.0.2:99,{host}:99"):
            result = probe_url(f"postgres://{hosts}/db", expect=CLOSED)
            assert result.text.startswith(f"{UNKNOWN}: {NO_V6}; all 2 hosts fail"), result
    name("127.0.0.1", "::1")
    assert probe_url("postgres://db.test:99,127.0.0.2:99/db", expect=CLOSED).opinion == "up"
    with socket.create_server(("127.0.0.1", 0)) as listening:
        keys = {"master": "shop", "sentinels": f"127.0.0.1:{listening.getsockname()[1]}", "timeout": "1s"}
        assert probe_url("redis://127.0.0.1:99", expect=CLOSED, **keys).opinion != "up"


async def probed(url: str, **keys: Any) -> Result:
    service = service_from_url(url, options=keys)
    return await probe_once(service.target, expect=service.expect)


def more_addresses_than_are_tried() -> None:
    ips = [f"127.0.0.{number}" for number in range(1, 10)]

    async def by_own_resolver() -> Result:
        async with DnsServer({"db.test": [f"A {ip}" for ip in ips]}) as server:
            return await probed(f"http://db.test:{free_port()}", expect=CLOSED, resolver=server.address)

    name(*ips)
    for result in (probe_url("tcp://db.test:99", expect=CLOSED), asyncio.run(by_own_resolver())):
        assert result.opinion == "unknown", result
        assert "(over the limit of 8); connection refused by " in result.text, result


def a_failed_query_for_one_family() -> None:
    async def run(kind: str, rcode: dns.rcode.Rcode, **keys: Any) -> Result:
        class Failing(DnsServer):
            def _answer(self, wire: bytes, transport: str) -> dns.message.Message | None:
                answer = super()._answer(wire, transport)
                if answer is not None and answer.question[0].rdtype.name == kind:
                    answer.answer.clear()
                    answer.set_rcode(rcode)
                return answer

        async with Failing({"db.test": ["A 127.0.0.1", "AAAA ::1"]}) as server:
            return await probed("http://db.test:99", resolver=server.address, **keys)

    for kind, family, address in (("AAAA", "IPv6", "127.0.0.1"), ("A", "IPv4", "[::1]")):
        note, refused = f"not tried: {family} (its DNS query failed)", f"connection refused by {address}:99"
        result = asyncio.run(run(kind, dns.rcode.SERVFAIL, expect=CLOSED))
        check(result, "unknown", f"{UNKNOWN}: {note}; {refused}")
        check(asyncio.run(run(kind, dns.rcode.SERVFAIL)), "down", f"{refused}; {note}")
    assert asyncio.run(run("AAAA", dns.rcode.SERVFAIL, expect=CLOSED, ip="4")).opinion == "up"
    # Some servers report a missing type as a missing name (RFC 4074, 4.2).
    assert asyncio.run(run("AAAA", dns.rcode.NXDOMAIN, expect=CLOSED)).opinion == "up"


def a_rejected_certificate() -> None:
    """The errors of the other addresses do not hide it."""
    name(V6, "2001:db8::6", "127.0.0.1")
    context = Authority(Path.cwd()).context("db.test", self_signed=True)

    async def run(scheme: str) -> Result:
        async with Listener(hang, context) as server:
            return await probed(f"{scheme}://db.test:{server.port}")

    for scheme in ("tls", "https", "wss"):
        result = asyncio.run(run(scheme))
        check(result, "down", "certificate is self-signed (for db.test)")
        assert result.facts["ip"] == "127.0.0.1", result

    async def without_tls() -> Result:
        async with Listener(say(b"220 ready\r\n")) as server:
            return await probed(f"wss://db.test:{server.port}")

    assert "not tried" not in asyncio.run(without_tls()).text


def ping() -> None:
    add_empty_network()
    # The kernel gives up on a neighbour after 1.5 s, when the next address has been asked.
    Path("/proc/sys/net/ipv4/neigh/near/retrans_time_ms").write_text("500")
    name(V6, "192.0.2.5")
    check(probe_url("icmp://db.test"), "down", f"no route to host (192.0.2.5); {NO_V6}")
    assert probe_url("icmp://db.test", expect=CLOSED).text.startswith(f"{UNKNOWN}: {NO_V6}")
    ip_command("neighbour replace 192.0.2.6 lladdr 02:00:00:00:00:06 dev near")
    name("192.0.2.7", "192.0.2.6")
    silent = "timeout after 2.5 s while waiting for the answer (192.0.2.6)"
    check(probe_url("icmp://db.test", timeout="2500ms"), "down", f"{silent}; no route to host (192.0.2.7)")
