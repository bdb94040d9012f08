"""The HTTP client with which a peer asks the others. It works without Raft, and so without a majority."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from typing import Final

import aiohttp
import msgspec

from watchtower import __version__
from watchtower.core.rules.access import PEER_HEADER
from watchtower.core.settings import PeerSettings, Settings
from watchtower.core.status import (
    EXCHANGE_PATH,
    PADDING_BYTES,
    QuorumDoc,
)
from watchtower.outbound.sessions import Resolver
from watchtower.outbound.sockets import SMALL_SEGMENT_BYTES, limit_segments

TIMEOUT_S: Final = 2.0
SLOW_TIMEOUT_S: Final = 12.0
"""The timeout for a peer that has not answered within TIMEOUT_S. No round waits for it."""
ANSWER_BYTES_MAX: Final = 8 * 2**20
"""Alerts for 25,000 services with the longest names on two channels take 4.5 MB encrypted."""
_HEADERS: Final = {"User-Agent": f"watchtower/{__version__}", "Accept-Encoding": "identity"}
_STATUS: Final = {200: "pass", 503: "fail"}


class OtherPeers:
    """Queries the other peers over HTTP: `/quorum`, and their history.

    Anything may be listening at their addresses, so a response must be timely and bounded, name the expected
    peer, and have a status code that matches its body.
    """

    async def ask(self, settings: Settings) -> dict[str, QuorumDoc]:
        """The valid responses that arrive within TIMEOUT_S, by peer.

        They come in small packets, so that the peers agree on a sender even where large ones are lost.
        """
        others = [peer for peer in settings.cluster.peers if peer.name != settings.me]
        if not others:
            return {}
        async with self._session(*others, sockets=small_packet_socket) as session:
            answers = await asyncio.gather(*(_query(session, peer) for peer in others))
        return {peer.name: answer for peer, answer in zip(others, answers, strict=True) if answer is not None}

    async def ask_patiently(self, peer: PeerSettings) -> QuorumDoc | None:
        """The valid response of one peer, if it arrives within SLOW_TIMEOUT_S."""
        async with self._session(peer, sockets=small_packet_socket, timeout_s=SLOW_TIMEOUT_S) as session:
            return await _query(session, peer)

    async def ask_majority(self, peers: Sequence[PeerSettings], timeout_s: float) -> dict[str, bool]:
        """Whether each peer that responds in time has a majority."""
        async with self._session(*peers, timeout_s=timeout_s) as session:
            answers = await asyncio.gather(*(_query(session, peer, "/quorum") for peer in peers))
        return {peer.name: doc.status == "pass" for peer, doc in zip(peers, answers, strict=True) if doc}

    async def unanswered_when_large(self, settings: Settings) -> frozenset[str]:
        """The peers that do not respond within TIMEOUT_S if request and response fill whole packets."""
        others = [peer for peer in settings.cluster.peers if peer.name != settings.me]
        async with self._session(*others) as session:
            timed_out = await asyncio.gather(*(_times_out_when_large(session, peer) for peer in others))
        return frozenset(peer.name for peer, is_late in zip(others, timed_out, strict=True) if is_late)

    async def ask_history(self, peer: PeerSettings, token: bytes) -> bytes:
        """The sealed reply to a sealed question; empty if none arrives within TIMEOUT_S."""
        url = peer.http_url.rstrip("/") + EXCHANGE_PATH
        try:
            async with (
                self._session(peer) as session,
                session.post(url, data=token, allow_redirects=False) as response,
            ):
                is_reply = response.status == 200 and response.headers.get(PEER_HEADER) == peer.name
                return await read_body(response) if is_reply else b""
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError):
            return b""

    def _session(
        self, *peers: PeerSettings, sockets: aiohttp.SocketFactoryType | None = None, timeout_s: float = 0.0
    ) -> aiohttp.ClientSession:
        resolver = Resolver(*(peer.http_url for peer in peers))
        connector = aiohttp.TCPConnector(
            resolver=resolver, use_dns_cache=False, force_close=True, socket_factory=sockets
        )
        timeout = aiohttp.ClientTimeout(total=timeout_s or TIMEOUT_S)
        # Ignore proxy variables, as the probes of peers do.
        return aiohttp.ClientSession(
            connector=connector, timeout=timeout, headers=_HEADERS, trust_env=False, auto_decompress=False
        )


async def _query(
    session: aiohttp.ClientSession, peer: PeerSettings, path: str = "/quorum?alerts=1&posted=1"
) -> QuorumDoc | None:
    url = peer.http_url.rstrip("/") + path
    try:
        async with session.get(url, allow_redirects=False) as response:
            if response.headers.get(PEER_HEADER) != peer.name:
                return None
            doc = msgspec.json.decode(await read_body(response), type=QuorumDoc)
            return doc if doc.status == _STATUS.get(response.status) else None
    except (aiohttp.ClientError, TimeoutError, OSError, ValueError, RecursionError):
        return None


async def _times_out_when_large(session: aiohttp.ClientSession, peer: PeerSettings) -> bool:
    # Two headers, because servers limit the length of each.
    padding = [("X-Padding", "x" * (PADDING_BYTES // 2))] * 2
    url = f"{peer.http_url.rstrip('/')}/quorum?padding=1"
    try:
        async with session.get(url, headers=padding, allow_redirects=False) as response:
            await read_body(response)
    except (aiohttp.ClientError, OSError, ValueError) as error:
        return isinstance(error, TimeoutError)
    return False


def small_packet_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    """For aiohttp: a socket whose packets pass where large ones are lost."""
    family, kind, protocol, _, _ = address
    made = socket.socket(family, kind, protocol)
    limit_segments(made, SMALL_SEGMENT_BYTES)
    return made


async def read_body(response: aiohttp.ClientResponse) -> bytes:
    """Read the body. Raises ValueError beyond ANSWER_BYTES_MAX."""
    body = bytearray()
    async for part in response.content.iter_any():
        body += part
        if len(body) > ANSWER_BYTES_MAX:
            raise ValueError("the answer is too long")
    return bytes(body)
