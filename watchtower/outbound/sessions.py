"""aiohttp sessions that resolve names by the rules of this package. aiohttp itself races the addresses."""

from __future__ import annotations

import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from watchtower import __version__
from watchtower.outbound.failures import at_last_known, network_phrase, proxy_phrase
from watchtower.outbound.names import NAMES, SLOW
from watchtower.outbound.proxies import proxy_name
from watchtower.outbound.sockets import failed_last, note_failure

USER_AGENT: Final = f"watchtower/{__version__}"


class RequestError(Exception):
    """A request has failed. The text is the reason, which contains no part of the URL."""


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
            "no connection at any address"
            if isinstance(error, aiohttp.ClientConnectorError)
            else "no valid answer"
        )
        return at_last_known(network_phrase(error) or other, trouble)

    async def close(self) -> None:
        """Do nothing, because this resolver holds no resources."""


@asynccontextmanager
async def session_for(
    goal: URL, through: URL | None, trust: ssl.SSLContext | None, timeout_s: float
) -> AsyncIterator[aiohttp.ClientSession]:
    """A session for requests to `goal`, through an HTTP proxy if one is given.

    Raises RequestError for a failure within the block, and ValueError for an invalid URL.
    """
    hop, proxy = through or goal, proxy_name(str(through)) if through else ""
    resolver = Resolver(hop)
    try:
        async with aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(resolver=resolver, use_dns_cache=False, ssl=trust or True),
            timeout=aiohttp.ClientTimeout(total=timeout_s),
            headers={"User-Agent": USER_AGENT},
            proxy=through,
        ) as session:
            yield session
            return
    except RequestError as error:
        why = str(error)
    except (aiohttp.ClientHttpProxyError, aiohttp.WSServerHandshakeError) as error:
        why = f"HTTP {error.status}"
    except aiohttp.InvalidURL:
        raise
    except (aiohttp.ClientError, OSError) as error:
        if proxy and (why := proxy_phrase(proxy, error)):
            raise RequestError(why) from None
        why = resolver.why(error, hop.raw_host or "")
    raise RequestError(f"{why}, through {proxy}" if proxy else why) from None
