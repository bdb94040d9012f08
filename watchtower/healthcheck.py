"""The health check of the container image: `python -m watchtower.healthcheck`.

It asks the address that the peer has bound. The configuration would not do: it may be anywhere, `--listen`
overrides it, and it may have changed since the start. A container may have no folder to write to, so the peer
publishes the address as the name of an anonymous file. That shows in /proc, and ends with the process.
"""

from __future__ import annotations

import http.client
import os
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

TIMEOUT_S: Final = 4.0
"""For all peers together. The image's check is stopped after 5 s."""
_NAME: Final = "watchtower-http"
_LOOPBACK: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 - nothing is bound here


def publish(host: str, port: int, until: ExitStack) -> None:
    """Let the health check find this address, until that stack is closed."""
    if sys.platform == "linux":
        # Some builds of Python lack the call, and a sandbox may forbid it. The peer works without it.
        with suppress(AttributeError, OSError):
            until.callback(os.close, os.memfd_create(f"{_NAME} {_LOOPBACK.get(host, host)} {port}"))


def _published() -> set[tuple[str, int]]:
    """The addresses of the peers that share this network."""
    found = set[tuple[str, int]]()
    network = Path("/proc/self/ns/net").readlink()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or belongs to another user
            if (process / "ns/net").readlink() == network:
                found.update(filter(None, map(_address, (process / "fd").iterdir())))
    return found


def _address(descriptor: Path) -> tuple[str, int] | None:
    with suppress(OSError, ValueError):  # it was closed meanwhile, or is another kind of file
        name, host, port, *_ = str(descriptor.readlink()).split()
        if name == f"/memfd:{_NAME}":
            return host, int(port)
    return None


def _failure(host: str, port: int, timeout_s: float) -> str:
    """Why the peer is not alive, or "". http.client ignores http_proxy, which is meant for probes."""
    connection = http.client.HTTPConnection(host, port, timeout=timeout_s)
    try:
        connection.request("GET", "/livez")
        status = connection.getresponse().status
    except (OSError, http.client.HTTPException) as error:
        return f"{host} port {port}: {error}"
    finally:
        connection.close()
    return "" if status == http.HTTPStatus.OK else f"{host} port {port}: HTTP {status}"


def check() -> str:
    """Why the container is unhealthy, or "". One live peer is enough: the demo stops some on purpose."""
    addresses = _published()
    failures = []
    for host, port in sorted(addresses):
        failure = _failure(host, port, TIMEOUT_S / len(addresses))
        if not failure:
            return ""
        failures.append(failure)
    return "; ".join(failures) or "no peer listens for HTTP in this container"


if __name__ == "__main__":
    sys.exit(check() or 0)
