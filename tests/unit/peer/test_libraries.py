"""What a peer loads at its start."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """
import gc, io, ssl, sys
from watchtower.cli.run import load_libraries
load_libraries()
import requests, watchtower.app
assert "re2" in sys.modules and "charset_normalizer" not in sys.modules
assert sum(isinstance(one, ssl.SSLContext) for one in gc.get_objects()) == 1
response = requests.Response()
response.raw = io.BytesIO("Größe".encode())
assert response.text == "Größe"
"""


def test_a_peer_loads_what_alerts_need_and_no_more() -> None:
    subprocess.run([sys.executable, "-W", "error", "-c", PROGRAM], check=True)
