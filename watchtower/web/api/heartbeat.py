"""Heartbeat pings, in the format of Healthchecks: `/ping/{ping_key}/{service}/{signal}`.

A wrong key, service or signal all get the same 404, so that names cannot be guessed. Concurrent pings share
one log entry and a repeat within a second is dropped, so that a runaway job cannot flood the log. A ping that
cannot be recorded now is refused, and recorded later.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Final

from aiohttp import web

from watchtower.core.commands import Answer, Ping
from watchtower.core.formatting import HIDDEN, clean
from watchtower.core.ledger.peers import ping_refusal
from watchtower.core.model import Heartbeat, Signal, run_name
from watchtower.core.settings import Settings
from watchtower.core.status import Snapshot, Submit
from watchtower.core.view import clock_error_s, is_clock_off
from watchtower.web.api.heartbeat_refused import RefusedPings
from watchtower.web.auth import Access
from watchtower.web.routes import NAME, BadBody, NotFound, Param, error_response, reading_body, route

SAME_SIGNAL_S: Final = 1.0
WAITING_MAX: Final = 100
MESSAGE_MAX: Final = 120
"""Characters kept of a job's last message, so that it fits into one line of evidence."""
_TAIL_BYTES: Final = 4_096
_PATH: Final = "/ping/{ping_key}/" + NAME
_NAMED: Final = {"": Signal.SUCCESS, "start": Signal.START, "fail": Signal.FAIL, "log": Signal.LOG}
_RUN: Final = re.compile(r"[A-Za-z0-9._-]{1,40}")
"""The id that a job gives one of its runs: Healthchecks wants a UUID."""
_EXIT: Final = re.compile(r"[0-9]{1,3}", re.ASCII)
_QUERY: Final = (
    Param("rid", "The id of the run, if runs may overlap."),
    Param("status", "`down`, `error`, `fail` or `failed` reports a failure."),
    Param("success", "`false` reports a failure."),
    Param("msg", "The job's message, if there is no body."),
    Param("error", "The same as `msg`."),
)
_FAILURES: Final = {"status": ("down", "error", "fail", "failed"), "success": ("false",)}
"""How jobs that were written for Uptime Kuma or Gatus report a failure in the query."""
_ping_route = partial(route, scope=None, answer="text/plain", is_priority=True, query=_QUERY)


class Heartbeats:
    """Turns pings into log entries."""

    def __init__(self, snapshot: Callable[[], Snapshot], submit: Submit, access: Access) -> None:
        self._snapshot = snapshot
        self._submit = submit
        self._access = access
        self._proposals: dict[tuple[str, Signal, int], asyncio.Task[Answer | None]] = {}
        self._waiting = 0
        self.refused = RefusedPings(submit)

    @_ping_route("GET", _PATH)
    @_ping_route("POST", _PATH, body="text/plain")
    @_ping_route("GET", _PATH + "/{signal}")
    @_ping_route("POST", _PATH + "/{signal}", body="text/plain")
    async def ping(self, request: web.Request) -> web.Response:
        """200 `OK` once the ping is in the log, or 503 if that is uncertain. After a 503, retry on any peer.

        The body may have any size. Its end, up to 120 characters, is kept as the job's last message.
        """
        query, parsed = request.query, _parse_signal(request.match_info.get("signal", ""))
        if parsed == (Signal.SUCCESS, 0) and _reports_failure(query.items()):
            parsed = Signal.FAIL, 0
        await self._access.settle(needs_ledger=True)
        if not self._access.has_ledger:
            return error_response(
                503, "not ready", "this peer does not know the ping key in force", {"Retry-After": "1"}
            )
        is_known = self._access.is_ping_key(request.match_info["ping_key"])
        service = self._heartbeat_called(request.match_info["name"])
        if parsed is None or not (service and is_known):
            raise NotFound("unknown ping key or heartbeat service")
        message = query.get("error") or query.get("msg", "")
        # Read the body first, so that a slow sender does not count towards the limit.
        body = await _end_of_body(request) or message.encode("utf-8", "replace")
        text, run = _last_message(body, self._snapshot().settings), query.get("rid", "")
        pings = self._pings(service, *parsed, text, run if _RUN.fullmatch(run) else "")
        response = await self._record(pings)
        for ping in pings if response.status != HTTPStatus.OK else ():
            self.refused.keep(ping)
        return response

    def _heartbeat_called(self, name: str) -> str:
        """The name of the heartbeat that has or had this name; "" if there is none, or it is paused."""
        settings = self._snapshot().settings
        known = settings.service_called(name)
        return known.name if known and known.name in settings.heartbeats else ""

    def _pings(self, service: str, signal: Signal, code: int, text: str, run: str) -> tuple[Ping, ...]:
        """The commands for one request, dated by the other peers' clocks if this one is off."""
        snap = self._snapshot()
        me, view = snap.view.me, snap.view
        at_wall = snap.now.wall - (clock_error_s(me, view) if is_clock_off(me, view) else 0.0)
        ping = Ping(service=service, at_wall=at_wall, signal=signal, exit=code, text=text)
        if not run or signal is Signal.LOG:
            return (ping,)
        if signal is Signal.START:
            return (Ping(service=run_name(service, run), at_wall=at_wall, signal=signal),)
        # End the run even if its start is not applied here yet: another peer may have received it.
        return Ping(service=run_name(service, run), at_wall=at_wall), ping

    async def _record(self, pings: tuple[Ping, ...]) -> web.Response:
        if self._waiting >= WAITING_MAX:
            return error_response(503, "too busy", "too many heartbeats at once", {"Retry-After": "1"})
        self._waiting += 1
        try:
            for ping in pings:
                response = await self._write(ping)
                if response.status != HTTPStatus.OK:
                    return response
            return _ok()
        finally:
            self._waiting -= 1

    async def _write(self, ping: Ping) -> web.Response:
        snap = self._snapshot()
        if is_clock_off(snap.view.me, snap.view):
            return error_response(503, "not recorded", "this peer's clock is off; send it to another peer")
        if reason := ping_refusal(snap.state, ping.service):
            return error_response(503, "not recorded", f"{reason}; sending it again does not help")
        last = snap.state.heartbeats.get(ping.service)
        if last is not None and _is_repeat(last, ping.signal, ping.at_wall):
            return _ok()
        answer = await self._commit(ping)
        if answer is not None and answer.ok:
            return _ok()
        reason = answer.reason if answer else "not confirmed in time, but it may have been recorded"
        return error_response(
            503, "not recorded", f"{reason}; send it again, here or to another peer", {"Retry-After": "2"}
        )

    def _commit(self, ping: Ping) -> asyncio.Task[Answer | None]:
        """Propose the ping, or join the proposal in progress for the same signal."""
        key = (ping.service, ping.signal, ping.exit)
        task = self._proposals.get(key)
        if task is None:
            task = asyncio.ensure_future(self._submit(ping))
            self._proposals[key] = task
            task.add_done_callback(lambda _done: self._proposals.pop(key, None))
        return task


def _parse_signal(segment: str) -> tuple[Signal, int] | None:
    """Signal and exit status for the last path segment; None if it is invalid."""
    if segment in _NAMED:
        return _NAMED[segment], 0
    if not _EXIT.fullmatch(segment) or int(segment) > 255:
        return None
    return (Signal.FAIL, int(segment)) if int(segment) else (Signal.SUCCESS, 0)


def _reports_failure(query: Iterable[tuple[str, str]]) -> bool:
    """True if any value says so: a script may append its result to an address that has `status=up`."""
    return any(value.strip().lower() in _FAILURES.get(key, ()) for key, value in query)


def _is_repeat(last: Heartbeat, signal: Signal, now_wall: float) -> bool:
    """True if the previous ping had the same signal, less than a second ago."""
    if last.started_wall:
        newest, at_wall = Signal.START, last.started_wall
    elif last.failed_wall:
        # A later failure may carry a new message.
        return False
    else:
        newest, at_wall = Signal.SUCCESS, last.at_wall
    return signal is newest and 0 <= now_wall - at_wall < SAME_SIGNAL_S


async def _end_of_body(request: web.Request) -> bytes:
    """The last bytes of the body, or of what arrives of it in time.

    The signal is in the address, so it counts even if the job gives up on sending a long log.
    """
    tail = b""
    with suppress(BadBody, web.HTTPRequestTimeout):
        async with reading_body("the body is truncated"):
            async for chunk in request.content.iter_any():
                tail = (tail + chunk[-_TAIL_BYTES:])[-_TAIL_BYTES:]
                await asyncio.sleep(0)  # noqa: TID251 - a compressed body has many chunks ready at once
    return tail


def _last_message(body: bytes, settings: Settings) -> str:
    """The end of the job's output, where errors usually are, on one line and with our secrets masked."""
    text = body.decode("utf-8", "replace")
    tokens = [token.token for token in settings.http.tokens]
    for secret in (settings.http.ping_key, *tokens, *settings.cluster.secrets):
        text = text.replace(secret.reveal(), HIDDEN) if secret else text
    line = clean(text, _TAIL_BYTES)
    return line if len(line) <= MESSAGE_MAX else f"…{line[1 - MESSAGE_MAX :].lstrip()}"


def _ok() -> web.Response:
    return web.Response(text="OK", headers={"Cache-Control": "no-store"})
