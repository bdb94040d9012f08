"""Fetches one peer's report over HTTP. The command does this, and so does each peer for the others.

The request is sealed with the cluster secret, or else carries a token. If neither is accepted, the report is
built from what the peer shows to any reader. Everything is sent in small packets, so that a link that drops
large ones can be diagnosed.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Mapping
from contextlib import suppress
from email.utils import parsedate_to_datetime
from enum import StrEnum
from typing import Final, NamedTuple

import aiohttp
import msgspec
from msgspec import Struct, field
from msgspec.structs import replace
from yarl import URL

from watchtower.core.diagnostics.doctor import (
    API_PATH,
    SEALED,
    SEALED_PATH,
    STRANGER,
    Examination,
    PeerReport,
    Seconds,
    Trouble,
    Visit,
    Why,
)
from watchtower.core.rules.access import PEER_HEADER
from watchtower.core.settings import ClusterSettings
from watchtower.doctor.trials import OTHER_SECRET, trouble_of
from watchtower.outbound.sessions import Resolver
from watchtower.peer.other_peers import read_body, small_packet_socket
from watchtower.peer.seal import Seal

FIRST_ANSWER_S: Final = 5.0
CLOCK_READINGS: Final = 5
CLOCK_READINGS_S: Final = 0.5
_FAILURES: Final = (aiohttp.ClientError, OSError, ValueError, RecursionError)
_NO_ACCESS: Final = Trouble(Why.TOKEN, "neither the cluster secret nor a token was given")


class Wanted(StrEnum):
    """What a sealed question asks for."""

    TIME = "time"
    OWN = "own"
    ALL = "all"


class Question(Struct, frozen=True):
    """A sealed request. The reply repeats `nonce`, so that an earlier reply cannot be replayed."""

    nonce: str
    wanted: Wanted


class Reply(Struct, frozen=True):
    """A sealed reply. `wall` is the host's time, even if the peer has not yet adopted a clock step."""

    nonce: str
    wall: Seconds
    examination: Examination | None = None


class _Check(Struct, frozen=True):
    status: str = ""
    output: str = ""
    cause: str = ""
    value: Seconds | str = field(default="", name="observedValue")


class _Readiness(Struct, frozen=True, kw_only=True):
    peer: str = field(name="serviceId")
    version: str
    status: str
    output: str = ""
    checks: dict[str, list[_Check]] = {}

    def check(self, name: str) -> _Check:
        return next(iter(self.checks.get(name, ())), _Check())


class _Member(Struct, frozen=True):
    name: str
    linked: bool | None = None


class _Members(Struct, frozen=True):
    peers: list[_Member]
    peer: str = ""
    members: tuple[str, ...] = ()


class _Response(NamedTuple):
    status: int
    headers: Mapping[str, str]
    body: bytes


def seal_of(cluster: ClusterSettings) -> Seal | None:
    """The seal for the doctor's requests, or None for a single peer without a secret."""
    return Seal(cluster, "doctor") if cluster.secrets else None


class Visitor:
    """One visit to `url`, where `peer` is expected, or any peer if that is "".

    `visit` holds what is known so far, and `others` what the other peers have answered to this one.
    """

    def __init__(self, peer: str, url: str, seal: Seal | None, token: str = "") -> None:
        self.visit = Visit(peer=peer, url=url.rstrip("/"))
        self.others: tuple[Visit, ...] = ()
        self._seal = seal
        self._token = token

    async def run(self, wanted: Wanted, timeout_s: float) -> None:
        """Find out as much as the time allows."""
        try:
            connector = aiohttp.TCPConnector(
                resolver=Resolver(self.visit.url), socket_factory=small_packet_socket
            )
            self._session = aiohttp.ClientSession(
                connector=connector, headers={"Accept-Encoding": "identity"}, auto_decompress=False
            )
            async with self._session, asyncio.timeout(timeout_s):
                await self._ask(wanted)
        except _FAILURES as error:
            if not self.visit.trouble:
                self._note_trouble(*trouble_of(error))

    def _note(self, **found: object) -> None:
        self.visit = replace(self.visit, **found)

    def _note_trouble(self, why: str, text: str) -> None:
        self._note(code=why, trouble=text)

    async def _ask(self, wanted: Wanted) -> None:
        if (shown := await asyncio.wait_for(self._readiness(), FIRST_ANSWER_S)) is None:
            return
        found = None
        if await self._read_clock() and (reply := await self._sealed(wanted)):
            found = reply.examination
        elif self._token:
            found = await self._by_token()
        if found:
            # Behind a load balancer, each request may reach another peer.
            offset_s = self.visit.offset_s if found.report.peer == shown.peer else None
            self._note(peer=found.report.peer, report=found.report, offset_s=offset_s)
            self.others = found.visits
        report = self.visit.report or shown
        if not report.is_examined and (response := await self._api("/api/v1/cluster")).status == 200:
            doc = msgspec.json.decode(response.body, type=_Members)
            links = {one.name: one.linked for one in doc.peers if one.linked is not None}
            members = doc.members if doc.peer == report.peer else ()
            self._note(report=replace(report, links=links, members=members))

    async def _readiness(self) -> PeerReport | None:
        began_wall = time.time()
        response = await self._request(f"{self.visit.url}/readyz")
        doc = None
        with suppress(ValueError):
            doc = msgspec.json.decode(response.body, type=_Readiness)
        if doc is None or PEER_HEADER not in response.headers:  # other services use this format too
            self._note_trouble(Why.STRANGER, f"{STRANGER.text}, with HTTP {response.status}")
            return None
        if self.visit.peer not in ("", doc.peer):
            self._note_trouble(Why.STRANGER, f"{STRANGER.text}, which is {doc.peer}")
            return None
        sync_s = doc.check("disk:sync_time").value
        report = PeerReport(
            peer=doc.peer,
            version=doc.version,
            has_quorum=doc.check("cluster:quorum").status == "pass",
            unready=doc.output if doc.status == "fail" else "",
            unhealthy=doc.check("vantage:doubt").output,
            unhealthy_cause=doc.check("vantage:doubt").cause,
            disk_error=doc.check("disk:trouble").output,
            sync_s=0.0 if isinstance(sync_s, str) else sync_s,
        )
        self._note(peer=doc.peer, report=report)
        if response.headers.get("Server") == "watchtower":  # a proxy sends its own date
            with suppress(ValueError, OverflowError):
                second = parsedate_to_datetime(response.headers.get("Date", "")).timestamp()
                self._note_clock(began_wall, second + 0.5, 0.5)
        return report

    async def _read_clock(self) -> bool:
        """Measure the offset of the peer's clock. Returns False if it does not answer sealed requests."""
        until_s = time.monotonic() + CLOCK_READINGS_S
        for _ in range(CLOCK_READINGS):
            began_wall = time.time()
            if (reply := await self._sealed(Wanted.TIME)) is None:
                return False
            self._note_clock(began_wall, reply.wall)
            if time.monotonic() > until_s:
                break
        return True

    def _note_clock(self, began_wall: float, their_wall: float, rounding_s: float = 0.0) -> None:
        """The quickest reading counts, as in NTP: a slow answer must not look like a wrong clock."""
        half_s = abs(time.time() - began_wall) / 2
        if self.visit.offset_s is None or half_s + rounding_s < self.visit.error_s:
            self._note(offset_s=their_wall - began_wall - half_s, error_s=half_s + rounding_s)

    async def _sealed(self, wanted: Wanted) -> Reply | None:
        """Send a sealed request. Without a secret it is empty, and only shows whether a peer answers."""
        question, seal = Question(secrets.token_hex(8), wanted), self._seal
        body = seal.seal(msgspec.json.encode(question)) if seal else b""
        response = await self._request(self.visit.url + SEALED_PATH, body, {"Content-Type": SEALED})
        if seal and response.status == 200 and (content := seal.unseal(response.body)):
            reply = msgspec.json.decode(content, type=Reply)
            if reply.nonce != question.nonce:
                raise ValueError("the reply is to another question")
            return reply
        if response.status in (200, 403) and PEER_HEADER in response.headers:
            self._note_trouble(*(OTHER_SECRET if seal else _NO_ACCESS))
        else:
            self._note_trouble(Why.OTHER, f"HTTP {response.status}")
        return None

    async def _by_token(self) -> Examination | None:
        response = await self._api(API_PATH, b"")
        if response.status == 200:
            return msgspec.json.decode(response.body, type=Examination)
        if self.visit.why != Why.SECRET:
            self._note_trouble(Why.TOKEN, f"the request with the token returned HTTP {response.status}")
        return None

    async def _api(self, path: str, body: bytes | None = None) -> _Response:
        """Request an API route. Unlike the routes for peers, it exists only below the peer's base path."""
        headers = {"Authorization": f"Bearer {self._token}"} if self._token else {}
        response = await self._request(self.visit.url + path, body, headers)
        if response.status == 404 and (base := response.headers.get("X-Watchtower-Base-Path")):
            moved = str(URL(self.visit.url).with_path(base)).rstrip("/")
            # Behind a proxy, another path may be another server.
            if PEER_HEADER in (await self._request(f"{moved}/livez")).headers:
                return await self._request(moved + path, body, headers)
        return response

    async def _request(
        self, url: str | URL, body: bytes | None = None, headers: Mapping[str, str] | None = None
    ) -> _Response:
        method = "GET" if body is None else "POST"
        async with self._session.request(
            method, url, data=body, headers=headers, allow_redirects=False
        ) as response:
            return _Response(response.status, response.headers, await read_body(response))
