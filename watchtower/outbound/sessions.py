"""Makes aiohttp resolve names by the rules of this package. aiohttp itself races the addresses."""

from __future__ import annotations

import socket

from aiohttp import ClientConnectorError
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from watchtower.outbound.failures import at_last_known, network_phrase
from watchtower.outbound.names import NAMES, SLOW
from watchtower.outbound.sockets import failed_last, note_failure


class Resolver(AbstractResolver):
    """The resolver for an aiohttp connector.

    With `is_tls`, TLS is assumed to verify every name; otherwise only the names of the https `urls`.
    """

    def __init__(self, *urls: str | URL, is_tls: bool = False) -> None:
        parsed = [URL(url) for url in urls]
        plain = {(url.raw_host, url.port) for url in parsed if url.scheme != "https"}
        self._verified = {(url.raw_host, url.port) for url in parsed} - plain
        self._is_tls = is_tls
        self._waiting: set[str] = set()
        self._given: dict[str, tuple[str, int, str]] = {}
        """The first address, the port and the resolver problem for each host."""

    async def resolve(self, host: str, port: int = 0, family: int = 0) -> list[ResolveResult]:  # noqa: ARG002 - our connectors take every family
        """The addresses of `host`. Raises OSError."""
        self._waiting.add(host)
        self._given.pop(host, None)
        try:
            answer = await NAMES.resolve_async(
                host, is_verified=self._is_tls or (host, port) in self._verified
            )
        except OSError:
            self._waiting.discard(host)
            raise
        # A cancelled lookup leaves the host in the set, because `why` is called after the timeout.
        self._waiting.discard(host)
        addresses = failed_last(answer.addresses, port)
        self._given[host] = addresses[0], port, answer.trouble
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ":" in address else socket.AF_INET,
                proto=0,
                flags=socket.AI_NUMERICHOST,
            )
            for address in addresses
        ]

    def why(self, error: BaseException, host: str) -> str:
        """Why a request to `host` has just failed with `error`. The next one begins at another address."""
        if isinstance(error, TimeoutError) and host in self._waiting:
            return SLOW
        address, port, trouble = self._given.get(host, ("", 0, ""))
        if address:
            note_failure(address, port)
        # If the addresses fail in different ways, aiohttp raises one error without an errno.
        other = (
            "no connection at any address" if isinstance(error, ClientConnectorError) else "no valid answer"
        )
        return at_last_known(network_phrase(error) or other, trouble)

    async def close(self) -> None:
        """Do nothing, because this resolver holds no resources."""
