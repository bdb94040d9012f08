"""What a peer loads at its start."""

from __future__ import annotations

import subprocess
import sys

import pytest

PROGRAM = """
import gc, io, ssl, sys
from watchtower.cli.run import load_libraries
load_libraries()
import requests, watchtower.app
assert "re2" in sys.modules and "charset_normalizer" not in sys.modules
contexts = [one for one in gc.get_objects() if isinstance(one, ssl.SSLContext)]
unverified, verified = sorted(contexts, key=lambda one: one.verify_mode)
assert (unverified.verify_mode, unverified.get_ca_certs()) == (ssl.CERT_NONE, [])
assert verified.verify_mode == ssl.CERT_REQUIRED
response = requests.Response()
response.raw = io.BytesIO("Größe".encode())
assert response.text == "Größe"
"""


@pytest.mark.slow
def test_a_peer_loads_what_alerts_need_and_no_more() -> None:
    subprocess.run([sys.executable, "-W", "error", "-c", PROGRAM], check=True)
