"""A certificate that is verified after the handshake gets the result that it would get within one."""

from __future__ import annotations

import re
import ssl
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from support.probes.probing import probe_url
from support.servers import chains
from support.servers.targets import Authority
from support.servers.tls import tls_server

from watchtower.core.model import Opinion

Make = Callable[[Authority, Path], ssl.SSLContext]


def with_key(new_key: Callable[[], Any], *extensions: x509.ExtensionType, is_forged: bool = False) -> Make:
    def make(authority: Authority, folder: Path) -> ssl.SSLContext:
        key = new_key()
        leaf = chains._leaf(authority._name, key, datetime.now(UTC))
        for extension in extensions:
            leaf = leaf.add_extension(extension, critical=False)
        signed = leaf.sign(key if is_forged else authority._key, hashes.SHA256())
        return chains._context(folder / "leaf.pem", [signed], key)

    return make


def elliptic() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP384R1())


PADDING = x509.UnrecognizedExtension(x509.ObjectIdentifier("2.999.1"), bytes(40_000))
ACCEPTED: dict[str, Make] = {
    "RSA": with_key(lambda: rsa.generate_private_key(65537, 2048)),
    "P-384": with_key(elliptic),
    "Ed25519": with_key(ed25519.Ed25519PrivateKey.generate),
    "longer than a record": with_key(elliptic, PADDING),
    "the intermediate expires first": lambda *where: chains.below_intermediate(*where, ends_days=3),
    "expired cross signature": lambda *where: chains.cross_signed(*where, ends_days=-1),
}
REJECTED: dict[str, Make] = {
    "forged": with_key(elliptic, is_forged=True),
    "for clients only": with_key(elliptic, x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH])),
    "no intermediate": lambda *where: chains.below_intermediate(*where, is_sent=False),
    "expired intermediate": lambda *where: chains.below_intermediate(*where, ends_days=-3),
    "common name only": lambda authority, _: authority.context("localhost", common_name_only=True),
    "weak key": chains.weak_key,
}


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize("name", [*ACCEPTED, *REJECTED])
def test_the_result_is_the_same(name: str, version: ssl.TLSVersion, tmp_path: Path) -> None:
    authority = Authority(tmp_path, "Private Authority")
    context = (ACCEPTED | REJECTED)[name](authority, tmp_path)
    context.maximum_version = version
    seen = []
    for protocol in ("postgres", "mysql"):
        with tls_server(protocol, context) as port:
            result = probe_url(f"tls://localhost:{port}", starttls=protocol, ca=str(authority.ca_file))
        seen.append((result.opinion, re.sub(r"\d+ ms", "", result.text), result.facts))
    assert seen[0] == seen[1]
    assert seen[0][0] is (Opinion.UP if name in ACCEPTED else Opinion.DOWN)
