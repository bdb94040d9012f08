"""The DNS probes say what a user of Unbound sees, over a table of zones on Knot.

A resolver asks nameservers on port 53, so everything runs in a network namespace with nothing but loopback.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import dns.asyncquery
import dns.exception
import dns.message
import dns.rcode
import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from support.cli.config_files import load_text
from support.probes.probing import probe_once
from support.servers.daemons import unbound
from support.servers.hierarchy import ADDRESSES, ROOT, Hierarchy, signed, zone

REVERSE = "2.0.192.in-addr.arpa"
NAMES = {
    "www.good.test A": ("up", "1 answer"),
    "www.far.test A": ("up", "1 answer"),
    "www.lame.test A": ("degraded", "lame"),
    "www.circle.test A": ("down", "its name cannot be resolved"),
    "away.good.test A": ("up", "1 answer"),
    "away.good.test MX": ("down", "has no MX record"),
    "dangling.good.test A": ("down", "NXDOMAIN"),
    "loop.good.test A": ("down", "a loop"),
    "self.shop.test A": ("down", "a loop"),
    "closed.shop.test A": ("down", "all nameservers of gone.test fail"),
    "deleted.shop.test A": ("down", "(REFUSED)"),
    "deleted.shop.test CNAME": ("up", "www.deleted.test"),
    "glueless.shop.test A": ("down", "its name cannot be resolved"),
    "lame.shop.test A": ("up", "1 answer"),
    "www.renamed.shop.test A": ("up", "1 answer"),
    # First, because Unbound does not count the CNAMEs that it has cached.
    "12.cdn.test A": ("down", "more than 11 CNAMEs"),
    "9.shop.test A": ("up", "1 answer"),
    "11.shop.test A": ("up", "1 answer"),
    "own11.shop.test A": ("up", "1 answer"),
    "own30.shop.test A": ("down", "more than 11 CNAMEs"),
    "shop.test HTTPS": ("up", '1 . alpn="h2,h3"'),
    "apex.shop.test HTTPS": ("up", "0 cdn.test"),
    "plain.shop.test HTTPS": ("up", "1 . in"),
    "www.good.test HTTPS": ("down", "has no HTTPS record"),
    "_dns.shop.test SVCB": ("up", 'port="853"'),
    "shop.test MX": ("up", "0 . in"),
    f"9.{REVERSE} PTR": ("up", "mail.shop.test"),
    f"9.0/25.{REVERSE} PTR": ("up", "mail.shop.test"),
    "www.dual.test A": ("up", "no IPv4 route from this peer"),
    "www.dualdead.test A": ("down", "port closed"),
    # With SOA the probe is `dns_zone:`.
    f"0/25.{REVERSE} SOA": ("up", "delegation matches"),
    "dual.test SOA": ("up", "no IPv4 route from this peer"),
    "secure.test SOA": ("up", "(secure)"),
    "island.test SOA": ("up", "has no DS"),
    "shared.test SOA": ("up", "(secure)"),
    "idle.test SOA": ("degraded", "not enforced"),
    **{
        f"{name}.test SOA": ("down", "DNSSEC is bogus")
        for name in ("expired", "rolled", "stripped", "forged")
    },
}
SHOP = """\
self CNAME self
closed CNAME www.gone.test.
deleted CNAME www.deleted.test.
glueless CNAME www.circle.test.
partly CNAME www.partly.test.
lame CNAME www.lame.test.
renamed DNAME good.test.
@ HTTPS 1 . alpn=h2,h3 ipv4hint=192.0.2.1,192.0.2.2 ipv6hint=2001:db8::1
apex HTTPS 0 cdn.test.
plain HTTPS 1 .
_dns SVCB 1 dns.shop.test. alpn=dot port=853
@ MX 0 .
own0 A 192.0.2.10
"""


def add_zones(world: Hierarchy) -> None:
    """The zones of the table that the common hierarchy lacks."""
    world.port, world.root = 53, ROOT
    own = "".join(f"own{n} CNAME own{n - 1}\n" for n in range(1, 31))
    odd = "".join(f"{n} CNAME {n - 1}.cdn.test.\n" for n in range(1, 13, 2))
    even = "".join(f"{n} CNAME {n - 1}.shop.test.\n" for n in range(2, 13, 2))
    world.add("shop.test", zone("shop.test", records=SHOP + own + odd))
    world.add("cdn.test", zone("cdn.test", records=even + "0 A 192.0.2.10\n"))
    world.parent += "deleted NS ns1.good.test.\n"

    first, second = world.zones[ADDRESSES[1]], world.zones[ADDRESSES[2]]
    world.top = f"{REVERSE}. NS ns1.good.test.\n"
    first[REVERSE] = zone(REVERSE, (), "@ NS ns1.good.test.\n0/25 NS ns2.good.test.\n9 CNAME 9.0/25\n")
    second[f"0/25.{REVERSE}"] = zone("", (), "@ NS ns2.good.test.\n9 PTR mail.shop.test.\n")

    keys = [ec.generate_private_key(ec.SECP256R1()) for _ in range(2)]
    both = "".join(f"@ DNSKEY {dns.dnssec.make_dnskey(one.public_key(), 13, flags=257)}\n" for one in keys)
    for name, published in (("shared.test", both), ("apart.test", "")):
        (one, ds), (other, other_ds) = (
            signed(name, zone(name, (1, 2)) + published, private=key) for key in keys
        )
        world.add(name, one, ds + other_ds, at=(1, 2))
        second[name] = other

    dual = "{0}. NS ns.{0}.\nns.{0}. A 192.0.2.53\nns.{0}. AAAA {1}\n".format
    world.parent += dual("dual.test", "::1") + dual("dualdead.test", "2001:db8::53")
    world.parent += dual("partly.test", "2001:db8::53") + "partly NS old.partly\nold.partly A 192.0.2.54\n"
    world.zones["::1"] = {"dual.test": zone("dual.test", ()) + dual("dual.test", "::1")}


async def compare(world: Hierarchy, port: int) -> None:
    """The table, then the loss of one of two signers."""

    async def resolved(name: str, kind: str, within_s: float = 60) -> list[str]:
        try:
            response = await dns.asyncquery.udp(
                dns.message.make_query(name, kind), "127.0.0.1", within_s, port
            )
        except dns.exception.Timeout:  # Unbound tries a dead server for longer than its users wait
            return []
        found = [
            one
            for one in response.answer
            if one.rdtype.name == kind and response.rcode() == dns.rcode.NOERROR
        ]
        return [record.to_text() for one in found for record in one]

    async def probed(
        name: str, kind: str, records: list[str], servers: str = "authoritative"
    ) -> tuple[str, str]:
        keys = {
            "dns": name,
            "type": kind,
            "servers": servers,
            "expect": [f"answers == {one}" for one in records],
        }
        services = {"it": {"dns_zone": name} if kind == "SOA" else keys}
        file = {"dns": {"roots": ROOT, "trust_anchor": world.anchor}, "services": services}
        service = load_text(world.folder, json.dumps(file)).services["it"]
        result = await probe_once(service.target, expect=service.expect)
        return result.opinion.value, result.text

    wrong = []
    for row, (opinion, words) in NAMES.items():
        records = await resolved(*row.split(), 2 if opinion == "down" else 60)
        seen, text = await probed(*row.split(), records)
        if bool(records) == (seen == "down") or seen != opinion or words not in text:
            wrong.append(f"{row}: Unbound has {records}, the probe is {seen}: {text}")
        elif records and not row.endswith("SOA"):
            assert (await probed(*row.split(), records, f"127.0.0.1:{port}"))[0] == "up", row
    assert not wrong, "\n".join(wrong)

    # One nameserver is dead. The other has only IPv4, and may well answer those who have a route to it.
    for name in ("www.partly.test", "partly.shop.test"):
        opinion, text = await probed(name, "A", [])
        assert opinion == "unknown", text

    opinion, text = await probed("apart.test", "SOA", [])
    assert (opinion, text[:16]) == ("degraded", "DNSSEC can fail:"), text
    # Unbound keeps the keys of the first provider, and then gets only the signatures of the second.
    for name, survives in (("shared.test", True), ("apart.test", False)):
        with world.changed(ADDRESSES[2], name, world.zones[ADDRESSES[1]][name]):
            assert await resolved(f"ns1.{name}", "A")
        with world.changed(ADDRESSES[1], name, world.zones[ADDRESSES[2]][name]):
            assert bool(await resolved(f"www.{name}", "A")) == survives, name


def in_a_namespace(folder: str) -> None:
    """Start the servers and compare."""
    for command in ("ip link set lo up", "ip address add 2001:db8::53 dev lo"):
        subprocess.run(command.split(), check=True)
    with (
        Hierarchy(Path(folder), add_zones).running() as world,
        unbound(Path(folder), ROOT, world.anchor) as port,
    ):
        asyncio.run(compare(world, port))


@pytest.mark.timeout(300)
def test_the_probes_agree_with_unbound(tmp_path: Path) -> None:
    if subprocess.run(["unshare", "-rn", "true"], check=False).returncode:
        pytest.skip("this machine allows no network namespace")
    code = f"from contract.probes.test_like_unbound import in_a_namespace; in_a_namespace({str(tmp_path)!r})"
    done = subprocess.run(
        ["unshare", "-rn", sys.executable, "-c", code],
        cwd=Path(__file__).parents[2],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
