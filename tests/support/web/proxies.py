"""nginx and HAProxy with the configurations of the manual. Only addresses and paths are replaced."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from support.ports import free_port
from support.repo.source import ROOT
from support.servers.daemons import nginx, running
from support.servers.targets import Authority

MANUAL = ROOT / "docs" / "operations" / "nginx.md"
GUIDE = ROOT / "docs" / "guide" / "status-pages.md"
LOOPBACK = ("127.0.0.1",) * 3
DEBIAN_DEFAULTS = (
    "defaults\n mode http\n timeout connect 5000\n timeout client 50000\n timeout server 50000\n"
)


def blocks(language: str, manual: Path = MANUAL) -> list[str]:
    """What the manual shows in this language."""
    return re.findall(rf"```{language}\n(.*?)```", manual.read_text(), re.DOTALL)


def with_locations(lines: str) -> str:
    """The configuration of nginx with `lines` in the place of its `location /`."""
    return re.sub(r"  location / \{.*?\}\n", lambda _: lines, blocks("nginx")[0], flags=re.DOTALL)


def localized(text: str, folder: Path, ports: Sequence[int], hosts: Sequence[str] = LOOPBACK) -> str:
    """`text` with the three peers at `ports`, its files in `folder`, and {0} as its own address."""
    pem = Authority(folder).pem("127.0.0.1").read_bytes()
    for kind in ("crt", "key", "pem"):
        (folder / f"watch.{kind}").write_bytes(pem)
    for address, host, port in zip(dict.fromkeys(re.findall(r"\S+:8080", text)), hosts, ports, strict=True):
        text = text.replace(address, f"{host}:{port}")
    text, listeners = re.subn(r" :?443 ssl", " {0} ssl", text)
    assert listeners == 1
    return re.sub(r"/etc/(nginx|haproxy)/", f"{folder}/", text)


@contextmanager
def documented_proxy(program: str, folder: Path, ports: Sequence[int]) -> Iterator[str]:
    """The URL of `program` in front of the peers at `ports`."""
    text = localized(blocks(program)[0], folder, ports)
    if program == "nginx":
        with nginx(folder, text, 1) as ((port,), _):
            yield f"https://127.0.0.1:{port}"
        return
    with haproxy(folder, text) as url:
        yield url


@contextmanager
def haproxy(folder: Path, text: str) -> Iterator[str]:
    """The URL of HAProxy with a `localized` configuration."""
    port, config = free_port(), folder / "haproxy.cfg"
    config.write_text(DEBIAN_DEFAULTS + text.replace("{0}", f"127.0.0.1:{port}"))
    # Without -n it reserves memory for as many connections as the limit of open files allows.
    with running(["/usr/sbin/haproxy", "-db", "-n", "200", "-f", str(config)], port):
        yield f"https://127.0.0.1:{port}"
