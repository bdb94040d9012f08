"""What a peer reports about its nameservers and proxies."""

from __future__ import annotations

from msgspec import Struct


class Uplinks(Struct, frozen=True, kw_only=True):
    """The `nameservers` of a peer's host in order, and the `proxies` in its environment, without logins."""

    nameservers: tuple[str, ...]
    proxies: tuple[str, ...]
