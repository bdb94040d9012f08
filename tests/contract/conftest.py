"""What the contract tests share: an authority of their own, and names that ask no name server."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.servers.targets import Authority


@pytest.fixture
def authority(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Authority:
    """An authority that every Prober of this test trusts, and no other."""
    made = Authority(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(made.ca_file))
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path / "none"))
    return made


@pytest.fixture(scope="module", autouse=True)
def trusted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Authority]:
    """The authority of a module's own server, which every Prober of the module trusts, and no other.

    Every module gets one, because loading the system's authorities costs more than most probes and mails.
    """
    folder = tmp_path_factory.mktemp("authority")
    authority = Authority(folder)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SSL_CERT_FILE", str(authority.ca_file))
        patch.setenv("SSL_CERT_DIR", str(folder / "none"))
        yield authority


@pytest.fixture(scope="module", autouse=True)
def own_name() -> Iterator[None]:
    """Mail clients and several servers look up the name of this machine, which may ask its name server."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "getfqdn", lambda name="": name or "watchtower.test")
        yield


@pytest.fixture
def invalid_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """Names below `.invalid` do not exist, and the name server of this machine is not asked for them."""
    real = socket.getaddrinfo

    def getaddrinfo(host: Any, *args: Any, **kwargs: Any) -> Any:
        if isinstance(host, str) and host.encode("idna").endswith(b".invalid"):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return real(host, *args, **kwargs)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
