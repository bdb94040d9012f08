"""Queries the registries in the background, within their rate limits, and stores the answers on disk.

Without that file in the data folder, every restart would query all domains, forget a warning while the
registry does not respond, and restart the week that a registry may go without answering.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from watchtower.clock import wait_event
from watchtower.core.addresses import parse_http_url
from watchtower.core.formatting import clean, endpoint_text
from watchtower.core.keys import InvalidValue
from watchtower.core.secret import Secret
from watchtower.core.targets import url_endpoint
from watchtower.outbound.failures import retry_after_s
from watchtower.outbound.threads import Threads
from watchtower.probes.failures import FAILURES, ProtocolError, failure
from watchtower.probes.kinds.domain import DomainTarget, rdap
from watchtower.probes.kinds.domain.registration import DAY_S, PAUSE_MAX_S, Registration
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.kinds.http.probe import fetch
from watchtower.probes.net.body import EVALUATED_BYTES_MAX
from watchtower.probes.net.charsets import text_of
from watchtower.probes.net.http import HttpResponse
from watchtower.probes.probe import auxiliary_run
from watchtower.supervision import TaskSupervisor

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

log = logging.getLogger(__name__)

FILE: Final = "domains/registrations.json"
QUERY_EVERY_S: Final = 20.0
"""The pause between queries to one server. Three peers behind one address stay below ten queries a minute."""
_TIMEOUT_S: Final = 30.0
_THROTTLED_S: Final = 3_600.0
"""The pause after a 429 without Retry-After."""
_LIST_RETRY_S: Final = 240.0
_ASK_REGISTRAR_S: Final = 90 * DAY_S
_GRACE_S: Final = 45 * DAY_S
"""How long a registrar may keep a domain that was not paid for."""
_YEAR_S: Final = 366 * DAY_S
_FORGET_S: Final = 30 * DAY_S


class _NoAnswerError(Exception):
    def __init__(self, reason: str, wait_s: float = 0.0) -> None:
        super().__init__(reason)
        self.wait_s = wait_s


class _RateLimit:
    def __init__(self) -> None:
        self.turn = asyncio.Lock()
        self.next_boot = self.throttled_until_boot = 0.0


class Registries:
    """The registrations that the probes of one process have asked for."""

    def __init__(self, tools: Tools) -> None:
        self._tools = tools
        self._known: dict[str, Registration] = {}
        self._asking: dict[str, asyncio.Task[None]] = {}
        self._servers: dict[str, _RateLimit] = defaultdict(_RateLimit)
        self._lists: dict[DomainTarget, tuple[float, dict[str, str] | str]] = {}
        self._list_turn = asyncio.Lock()
        self._threads, self._changed = Threads("domains"), asyncio.Event()
        self._tasks = TaskSupervisor()
        self._loaded = asyncio.Event()
        if tools.folder is None:
            self._loaded.set()
        else:
            self._tasks.once("storing the registrations", self._store(tools.folder / FILE))

    async def registration(self, target: DomainTarget, wait_s: float) -> Registration | None:
        """The known registration. Waits up to `wait_s` each for the file and for a query that it starts."""
        await wait_event(self._loaded, wait_s)
        self._loaded.set()  # wait only once for a disk that hangs
        key = f"{target.name} {target.rdap or target.bootstrap}"
        known = self._known.get(key)
        if key not in self._asking and (known is None or known.is_due(self._tools.clock.now().wall)):
            task = self._asking[key] = self._tasks.once("querying a registry", self._update(key, target))
            task.add_done_callback(lambda _: self._asking.pop(key))
            await asyncio.wait([task], timeout=wait_s)
        return self._known.get(key)

    async def is_unlisted(self, target: DomainTarget) -> bool:
        """True if the list of servers can be read, and has none for this domain."""
        if target.rdap:
            return False
        servers = await self._listed_servers(target)
        return not isinstance(servers, str) and not rdap.server_of(target.name, servers)

    async def close(self) -> None:
        """Stop the queries."""
        await self._tasks.stop()

    async def _update(self, key: str, target: DomainTarget) -> None:
        clock = self._tools.clock
        known = self._known.get(key) or Registration(answered_wall=clock.now().wall)
        try:
            known = replace(known, server=target.rdap or await self._server_of(target, known.server))
            domain = await self._query(f"{known.server.rstrip('/')}/domain/{target.name}", target)
            if self._tools.folder is None:  # a single probe may end before the registrar answers
                self._known[key] = known.answered(target.name, domain, None, clock.now().wall)
            registrar_wall = await self._registrars_date(domain, known.server, target)
            self._known[key] = known.answered(target.name, domain, registrar_wall, clock.now().wall)
        except _NoAnswerError as error:
            self._known[key] = known.unanswered(clean(str(error)), error.wait_s, clock.now().wall)
        self._changed.set()

    async def _registrars_date(self, domain: rdap.Domain, server: str, target: DomainTarget) -> float | None:
        """The registrar's expiry date; 0 if it does not apply, None if the registrar does not respond.

        Around the expiry only the registrar knows what was paid, because registries add a year automatically.
        """
        now_wall = self._tools.clock.now().wall
        left_s = domain.expires_wall - now_wall
        # Not every registry that has just added a year shows it in the status.
        is_near = domain.expires_wall and (left_s < _ASK_REGISTRAR_S or 0 <= _YEAR_S - left_s <= _GRACE_S)
        is_as_safe = domain.registrar_url.startswith(("https:", f"{server.partition(':')[0]}:"))
        if not is_as_safe or not (is_near or domain.status_among("auto renew period")):
            return 0.0
        try:
            paid_wall = (await self._query(domain.registrar_url, target)).expires_wall
        except _NoAnswerError:
            return None
        # The registry would have dropped a domain that is unpaid for longer, so such a date is stale.
        return paid_wall if paid_wall > now_wall - _GRACE_S else 0.0

    async def _listed_servers(self, target: DomainTarget) -> dict[str, str] | str:
        """The servers by suffix, or why their list cannot be read."""
        source = replace(target, name="")
        async with self._list_turn:
            until_boot, servers = self._lists.get(source, (0.0, ""))
            if (now_boot := self._tools.clock.now().boot) >= until_boot:
                try:
                    answer = await self._get(target.bootstrap, target)
                    servers, kept_s = rdap.read_servers(answer.status, text_of(answer.body.raw, "")), DAY_S
                except ProtocolError as error:
                    servers, kept_s = f"{_host(target.bootstrap)}: {error}", _LIST_RETRY_S
                self._lists[source] = now_boot + kept_s, servers
        return servers

    async def _server_of(self, target: DomainTarget, last: str) -> str:
        """The registry's server. The `last` one is used while the list cannot be read."""
        servers = await self._listed_servers(target)
        if server := last if isinstance(servers, str) else rdap.server_of(target.name, servers):
            return server
        if isinstance(servers, str):
            raise _NoAnswerError(servers)
        raise _NoAnswerError(unlisted_text(target), DAY_S)

    async def _query(self, url: str, target: DomainTarget) -> rdap.Domain:
        host, clock = _host(url), self._tools.clock
        server = self._servers[host]
        async with server.turn:
            if (left_s := server.throttled_until_boot - clock.now().boot) > 0:
                raise _NoAnswerError(f"{host} is rate-limiting queries", left_s)
            await asyncio.sleep(server.next_boot - clock.now().boot)  # noqa: TID251 - the rate limit
            server.next_boot, wait_s = clock.now().boot + QUERY_EVERY_S, 0.0
            try:
                answer = await self._get(url, target)
                if answer.status in (429, 503):
                    wait_s = retry_after_s(answer.headers.get("retry-after"), clock.now().wall, PAUSE_MAX_S)
                    if not wait_s:
                        wait_s = _THROTTLED_S if answer.status == 429 else 0.0
                    server.throttled_until_boot = clock.now().boot + wait_s
                content_type = answer.headers.get("content-type")
                return rdap.read_domain(
                    target.name, answer.status, content_type, text_of(answer.body.raw, content_type)
                )
            except ProtocolError as error:
                raise _NoAnswerError(f"{host}: {error}", wait_s) from None

    async def _get(self, url: str, target: DomainTarget) -> HttpResponse:
        """Fetch `url`. Every failure raises ProtocolError with the reason."""
        is_configured = url.startswith(target.rdap or target.bootstrap)
        request = HttpTarget(
            url=url,
            headers=(("Accept", Secret(f"{rdap.MEDIA_TYPE}, application/json")),),
            proxy=target.proxy,
            verify=target.verify,
            ca=target.ca,
            cert=target.cert if is_configured else "",
            key=target.key,
            legacy_tls=target.legacy_tls,
        )
        with auxiliary_run(self._tools.clock, _TIMEOUT_S) as run:
            try:
                async with asyncio.timeout(_TIMEOUT_S):
                    return await fetch(request, self._tools, run, body_max=EVALUATED_BYTES_MAX)
            except FAILURES as error:
                raise ProtocolError(failure(error, run).text) from None

    async def _store(self, path: Path) -> None:
        """Read the file, then write it after each change."""
        with suppress(OSError, ValueError):  # the registries are then queried again
            content = await asyncio.wrap_future(self._threads.submit(path.read_bytes))
            stored = msgspec.json.decode(content, type=dict[str, Registration])
            oldest_wall = self._tools.clock.now().wall - _FORGET_S
            for key, one in stored.items():
                # After a slow read, a query may have been answered already.
                if one.due_wall > oldest_wall and (key not in self._known or self._known[key].domain is None):
                    self._known[key] = one
        self._loaded.set()
        while await self._changed.wait():
            self._changed.clear()
            try:
                await asyncio.wrap_future(self._threads.submit(lambda: _write(path, dict(self._known))))
            except OSError as error:
                log.warning("the registrations of domains cannot be saved (%s)", error.strerror)


def unlisted_text(target: DomainTarget) -> str:
    """Why a domain whose registry has no RDAP cannot be checked."""
    return f"no RDAP server is listed for .{target.name.rpartition('.')[2]}"


def _host(url: str) -> str:
    """The host and port of `url`. The URL is validated, because a server may have sent it."""
    try:
        host, port = url_endpoint(parse_http_url(url)[0]) or ("", 0)
    except (InvalidValue, ValueError):
        raise _NoAnswerError("the address of the RDAP server is not a valid URL") from None
    return endpoint_text(host, port).removesuffix(":443")


def _write(path: Path, known: dict[str, Registration]) -> None:
    path.parent.mkdir(exist_ok=True)
    new = path.with_suffix(".new")
    with new.open("wb") as file:
        file.write(msgspec.json.encode(known))
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)
