"""The floor of the `sites` benchmark: a lookup, a verified handshake and the whole page, and nothing else.

    python -m benchmarks.bare_libcurl INTERVAL_S CA_FILE KEYWORD HOST...

It ends at the first failure.
"""

from __future__ import annotations

import itertools
import socket
import sys
import time

import pycurl

SLOT_S = 0.1
"""Requests start in slots, as a peer's probes do, because a process that has just woken up is slower."""


def main(interval_s: str, ca_file: str, keyword: str, *hosts: str) -> None:
    """Request each host once per interval."""
    curl = pycurl.Curl()
    curl.setopt(pycurl.CAINFO, ca_file)
    curl.setopt(pycurl.PROXY, "")
    curl.setopt(pycurl.FORBID_REUSE, 1)
    curl.setopt(pycurl.SSL_SESSIONID_CACHE, 0)
    curl.setopt(pycurl.SSL_EC_CURVES, "X25519")
    began_s = time.monotonic()
    for number, host in enumerate(itertools.cycle(hosts)):
        due_s = number * float(interval_s) / len(hosts) // SLOT_S * SLOT_S
        time.sleep(max(0.0, began_s + due_s - time.monotonic()))
        address = socket.getaddrinfo(host, 443, type=socket.SOCK_STREAM)[0][4][0]
        curl.setopt(pycurl.RESOLVE, [f"{host}:443:{address}"])
        curl.setopt(pycurl.URL, f"https://{host}/")
        assert keyword.encode() in curl.perform_rb()


if __name__ == "__main__":
    main(*sys.argv[1:])
