"""Sends requests to one address of a side, whatever DNS says: as a user does, and as Route 53's checkers do.

What the responses mean is decided in core/probing/sides.py.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
from typing import Final

from msgspec import Struct
from msgspec.structs import replace
from yarl import URL

from watchtower.core.formatting import endpoint_text
from watchtower.core.model import CheckRequest, Opinion, ResultKind
from watchtower.core.probing.conditions import Condition
from watchtower.core.probing.sides import (
    CONNECT_MAX_S,
    SEARCHED_BYTES,
    STEP_MAX_S,
    CheckResponse,
    CheckView,
    Flaw,
    Page,
    Response,
    Visit,
    checker_view,
    user_view,
    with_https,
)
from watchtower.core.secret import Secret
from watchtower.core.settings import Service
from watchtower.probes.failures import ProtocolError
from watchtower.probes.kinds import tcp
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.http import probe as http
from watchtower.probes.net.authoritative import missing_route
from watchtower.probes.net.body import BODY_BYTES_MAX
from watchtower.probes.net.http import REDIRECTS, HttpResponse, redirected
from watchtower.probes.probe import CURRENT, Observation, ProbeRun
from watchtower.probes.prober import run_probe
from watchtower.probes.tools import Tools

REDIRECTS_MAX: Final = 10
GUESS_MAX_S: Final = 3.0
"""A firewall may drop connections to a guessed port, which delays each probe by this much."""
NOT_PROBED: Final = "link-local and metadata addresses are not probed"
_METADATA_V6: Final = ipaddress.ip_network("fd00:ec2::/32")
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_Target = HttpTarget | tcp.TcpTarget


def is_internal(text: str) -> bool:
    """Whether an address is link-local or the instance metadata, which editors of a zone must not reach."""
    address = ipaddress.ip_address(text)
    return (getattr(address, "ipv4_mapped", None) or address).is_link_local or address in _METADATA_V6


class User(Struct, frozen=True, kw_only=True):
    """A client that makes its requests by `deadline_boot`, with the headers and TLS settings of `like`."""

    tools: Tools
    deadline_boot: float
    like: HttpTarget
    expect: tuple[Condition, ...] = ()
    warn: tuple[Condition, ...] = ()

    async def visit(self, visit: Visit) -> Response:
        """What a user gets at one address. The conditions apply to the health path, or else to `/`."""
        if not visit.https_origin:
            return await self._at_checked_port(visit)
        guessing = replace(
            self if visit.is_borrowed else self._without_conditions(),
            deadline_boot=min(self.deadline_boot, self.tools.clock.now().boot + GUESS_MAX_S),
        )
        own, https = await asyncio.gather(
            self._at_checked_port(visit), guessing.request(f"{visit.https_origin}/", visit.address)
        )
        return with_https(visit, own, https)

    async def _at_checked_port(self, visit: Visit) -> Response:
        if visit.scheme == "tcp":
            return await self._connect(visit)
        if visit.path in ("", "/"):
            root = await self.request(visit.url, visit.address)
            return user_view(visit, root, root if visit.path else None)
        root, checked = await asyncio.gather(
            self._without_conditions().request(visit.url, visit.address),
            self.request(visit.origin + visit.path, visit.address),
        )
        lacks_path = checked.is_client_error or (visit.is_borrowed and checked.status >= 400)
        if lacks_path and root.page and (self.expect or self.warn):
            return await self.request(visit.url, visit.address)
        return user_view(visit, root, checked)

    async def request(self, url: str, address: str) -> Response:
        """Request `url` at `address`, and follow redirects within the name.

        The conditions apply to the first response, so that they can require or forbid a redirect.
        """
        follows = not (self.expect or self.warn)
        redirects = REDIRECTS_MAX if follows else 0
        target = (
            tcp.parse_tcp_target(url)
            if url.startswith("tcp:")
            else replace(self.like, url=url, follow_redirects=redirects)
        )
        exchange = _Exchange(expect=self.expect, warn=self.warn)
        first = await exchange.send(target, address, self.tools, self.deadline_boot)
        if follows or first.is_down or first.status not in REDIRECTS:
            return first
        last = await self._without_conditions().request(url, address)
        return last if last.is_down else replace(first, page=last.page)

    async def _connect(self, visit: Visit) -> Response:
        """Visit a side with a TCP check. A failed request counts only if the port does speak HTTP."""
        connected = await self.request(f"tcp://{endpoint_text(visit.address, visit.port)}", visit.address)
        if not connected.is_reached or visit.url.startswith("tcp:"):
            return connected
        plain = self._without_conditions()
        root = user_view(visit, await plain.request(visit.url, visit.address), None)
        speaks_http = bool(root.status)
        if root.kind is ResultKind.TLS and self.like.verify:
            trusting = replace(plain, like=replace(self.like, verify=False))
            speaks_http = bool((await trusting.request(visit.url, visit.address)).status)
        return (
            root if speaks_http and root.is_down else replace(connected, status=root.status, page=root.page)
        )

    def _without_conditions(self) -> User:
        return replace(self, expect=(), warn=())


async def send_check(request: CheckRequest, address: str, tools: Tools, within_s: float) -> CheckView:
    """Send a health check as Route 53 does, which verifies no certificate and follows no redirect."""
    if is_internal(address):
        return CheckView(Flaw.UNCERTAIN, f"was not sent: {NOT_PROBED}")
    exchange = _Exchange(body_max=SEARCHED_BYTES)
    deadline_boot = tools.clock.now().boot + min(within_s, CONNECT_MAX_S + 2 * STEP_MAX_S)
    response = await exchange.send(_check_target(request, address), address, tools, deadline_boot)
    seen = CheckResponse(response=response)
    if exchange.run and response.opinion is not Opinion.UNKNOWN:
        times = exchange.run.times()
        seen = replace(
            seen, status_s=times["time.tls"] + times["time.first_byte"], body_s=times["time.transfer"]
        )
    if exchange.answer:
        seen = replace(seen, body=exchange.answer.body.raw, is_forwarded=_is_forwarded(exchange.answer))
    return checker_view(request, seen)


def _check_target(request: CheckRequest, address: str) -> _Target:
    # A URL with an address sends no SNI.
    origin = f"{request.scheme}://{endpoint_text(request.host if request.has_sni else address, request.port)}"
    if request.scheme == "tcp":
        return tcp.TcpTarget(host=address, port=request.port)
    host = endpoint_text(request.host, request.port).removesuffix(f":{_DEFAULT_PORTS[request.scheme]}")
    return HttpTarget(
        url=origin + request.path,
        headers=(("Host", Secret(host)),),
        follow_redirects=0,
        verify=False,
        legacy_tls=True,
    )


def _is_forwarded(answer: HttpResponse) -> bool:
    with contextlib.suppress(ProtocolError):
        if step := redirected(answer.request, answer.status, answer.headers.location()):
            return not step.is_own and step.url.path in (answer.request.url.path, "/")
    return False


class _Exchange(Struct):
    """One request, with the details that a Result does not keep."""

    expect: tuple[Condition, ...] = ()
    warn: tuple[Condition, ...] = ()
    body_max: int = BODY_BYTES_MAX
    run: ProbeRun | None = None
    answer: HttpResponse | None = None

    async def send(self, target: _Target, address: str, tools: Tools, deadline_boot: float) -> Response:
        """Probe `target` at `address`."""
        pinned = (
            replace(target, address=(address, 0))
            if isinstance(target, HttpTarget)
            else replace(target, host=address)
        )
        service = Service(name=address, target=pinned, voters=(), expect=self.expect, warn=self.warn)
        result = await run_probe(self._probe, service, tools, deadline_boot)
        if result.is_verified and (outer := CURRENT.get()):
            for server, chain in result.certificates.items():
                outer.note_certificate(f"{server} at {address}", chain, is_verified=True)
        response = Response(
            opinion=result.opinion,
            kind=result.kind,
            text=result.text,
            status=self.answer.status if self.answer else 0,
            is_reached=bool(self.run and self.run.is_reached),
            is_redirected=bool(self.run and self.run.redirect_note),
            page=self._page(),
            conditions=result.conditions,
        )
        if not response.is_reached and (text := missing_route(address)):
            return replace(response, opinion=Opinion.UNKNOWN, text=text)
        return response

    async def _probe(self, target: _Target, tools: Tools, run: ProbeRun) -> Observation:
        self.run = run
        if not isinstance(target, HttpTarget):
            return await tcp.probe(target, tools, run)
        return await http.observe(self._fetch(target, tools, run), target, tools, run)

    async def _fetch(self, target: HttpTarget, tools: Tools, run: ProbeRun) -> HttpResponse:
        self.answer = await http.fetch(target, tools, run, body_max=self.body_max, stays_on_host=True)
        return self.answer

    def _page(self) -> Page | None:
        if self.answer is None or self.answer.status >= 400:
            return None
        first, last = URL(self.answer.request.target.url), self.answer.request.url
        return Page("" if first.port == last.port else str(last.origin()))
