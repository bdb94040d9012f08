"""Server-sent events (WHATWG HTML): derived by comparing states, and kept in one bounded ring.

An event carries the complete new state of its subject, so a repeat is harmless. Its id is the log index, so a
client can resume at any peer; only statuses and links are a peer's own view. A client holds just a position
in the ring, so a slow one costs no memory. It is disconnected when the ring overtakes it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from typing import Any, Final, TypeVar

import msgspec
from aiohttp import web
from msgspec import Struct

from watchtower.core.changes import written
from watchtower.core.model import Incident, Notification, PeerRow, State
from watchtower.core.records.revisions import by_number
from watchtower.core.status import ClusterStatus
from watchtower.core.view import HeldVerdict
from watchtower.web.api.cluster import alerter_of
from watchtower.web.auth import Scope
from watchtower.web.routes import error_response, route, whole_number

RING_MAX: Final = 2_000
_LATEST: Final = slice(-RING_MAX - 1, None)
"""The events of one change that are worth making: they fill the ring, and show that it has overflowed."""
LISTENERS_MAX: Final = 200
KEEP_ALIVE_S: Final = 15.0
BATCH_S: Final = 1.0
TAB_KEEP_ALIVE_S: Final = 5.0
WRITE_S: Final = 10.0

K = TypeVar("K")
V = TypeVar("V")


class Event(Struct, frozen=True):
    """One event; docs/reference/http.md lists the kinds."""

    kind: str
    data: dict[str, Any]


class EventStream:
    """Sends the ring's events to clients."""

    def __init__(self, ring: Ring) -> None:
        self._ring = ring
        self._open: dict[int, web.Request] = {}
        self.dropped_total = 0

    @property
    def listeners(self) -> int:
        """The number of open streams."""
        return len(self._open)

    def end_denied(self, is_allowed: Callable[[web.Request], bool]) -> None:
        """Close the streams whose token is revoked, or whose login has expired."""
        for request in self._open.values():
            if request.transport is not None and not is_allowed(request):
                request.transport.abort()

    @route("GET", "/api/v1/events", Scope.READ, "text/event-stream")
    async def listen(self, request: web.Request) -> web.StreamResponse:
        """A stream of changes."""
        return await self._stream(request, self._pump)

    @route("GET", "/fragment/events", Scope.READ, "text/event-stream")
    async def listen_batched(self, request: web.Request) -> web.StreamResponse:
        """A stream for the pages, with at most one event a second that only signals a change."""
        return await self._stream(request, self._pump_batched)

    async def _stream(
        self, request: web.Request, pump: Callable[[web.Request, web.StreamResponse], Awaitable[None]]
    ) -> web.StreamResponse:
        if self.listeners >= LISTENERS_MAX or self._ring.is_closed:
            return error_response(
                503, "too busy", "too many event streams on this peer; try another one", {"Retry-After": "5"}
            )
        response = web.StreamResponse(
            headers={"Content-Type": "text/event-stream; charset=utf-8", "Cache-Control": "no-store"}
        )
        response.headers["X-Accel-Buffering"] = "no"
        self._open[id(request)] = request
        try:
            await response.prepare(request)
            if request.method != "HEAD":
                await pump(request, response)
        except ConnectionError:
            pass  # the client disconnected
        except TimeoutError:
            self._disconnect(request)
        finally:
            del self._open[id(request)]
        return response

    async def _pump(self, request: web.Request, response: web.StreamResponse) -> None:
        position, preamble = self._start(request)
        await _write(response, preamble)
        while not self._ring.is_closed:
            frames = self._ring.since(position)
            if frames is None:
                self._disconnect(request)
                return
            if frames:
                position = self._ring.end
                await _write(response, frames)
                continue
            if not await self._ring.wait(KEEP_ALIVE_S):
                await _write(response, b": still here\n\n")

    async def _pump_batched(self, _request: web.Request, response: web.StreamResponse) -> None:
        position, had_changed = self._ring.end, False
        await _write(response, b": hello\n\n")
        while not self._ring.is_closed:
            if position == self._ring.end and not had_changed:
                await self._ring.wait(TAB_KEEP_ALIVE_S - BATCH_S)
            has_changed = position != self._ring.end
            # One more event follows the last change, because the page was rendered from a cached status.
            kind = b"changed" if has_changed or had_changed else b"alive"
            position, had_changed = self._ring.end, has_changed
            if not self._ring.is_closed:
                await _write(response, b"data: %s\n\n" % kind)
                await self._ring.pause(BATCH_S)

    def _start(self, request: web.Request) -> tuple[int, bytes]:
        """The client's start position and first bytes, with a `reset` event if it cannot resume."""
        hello = f"retry: 2000\nid: {self._ring.index}\n\n".encode()
        last = request.headers.get("Last-Event-ID", "")
        if not last:
            return self._ring.end, hello
        last_id = whole_number(last)
        position = None if last_id is None else self._ring.resume(last_id)
        if position is None:
            return self._ring.end, hello + _encode(self._ring.index, Event("reset", {"lost": True}))
        return position, b"retry: 2000\n\n"

    def _disconnect(self, request: web.Request) -> None:
        self.dropped_total += 1
        if request.transport is not None:
            request.transport.abort()


class _Frame(Struct, frozen=True):
    position: int
    index: int
    wire: bytes


class Ring:
    """The latest events, each with a consecutive position and its log index."""

    def __init__(self, size: int = RING_MAX) -> None:
        self._frames: deque[_Frame] = deque(maxlen=size)
        self._next = 0
        self._known_from = -1
        self._published = asyncio.Event()
        self.index = 0
        self._closed = asyncio.Event()

    @property
    def is_closed(self) -> bool:
        """True once the streams must end."""
        return self._closed.is_set()

    @property
    def end(self) -> int:
        """The position that the next event will get."""
        return self._next

    def start(self, index: int) -> None:
        """Set the log index after which the ring is complete."""
        self.index = index
        self._known_from = index

    def publish(self, index: int, events: Iterable[Event]) -> None:
        """Append the events of a log index and wake the clients."""
        self.index = max(self.index, index)
        end = self._next
        for event in events:
            self._make_room()
            self._frames.append(_Frame(self._next, self.index, _encode(self.index, event)))
            self._next += 1
        if self._next != end:
            published, self._published = self._published, asyncio.Event()
            published.set()

    def since(self, position: int) -> bytes | None:
        """The encoded events from `position` on; None if some were already overwritten."""
        first = self._frames[0].position if self._frames else self._next
        if position < first:
            return None
        return b"".join(frame.wire for frame in islice(self._frames, position - first, None))

    def resume(self, last_id: int) -> int | None:
        """The position for a client that last saw index `last_id`; None if events are missing.

        The events of that index are repeated, because the client may have seen only some of them.
        """
        if not self._known_from <= last_id <= self.index:
            return None
        return next((frame.position for frame in self._frames if frame.index >= last_id), self._next)

    async def wait(self, timeout_s: float) -> bool:
        """Wait until an event is published or the ring is closed; False on timeout."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._published.wait()
        except TimeoutError:
            return False
        return True

    async def pause(self, length_s: float) -> None:
        """Wait that long, unless the ring is closed."""
        with suppress(TimeoutError):
            async with asyncio.timeout(length_s):
                await self._closed.wait()

    def close(self) -> None:
        """End all streams."""
        self._closed.set()
        self._published.set()

    def _make_room(self) -> None:
        if len(self._frames) == self._frames.maxlen:
            self._known_from = max(self._known_from, self._frames[0].index + 1)


async def _write(response: web.StreamResponse, wire: bytes) -> None:
    async with asyncio.timeout(WRITE_S):
        await response.write(wire)


def _encode(index: int, event: Event) -> bytes:
    return b"id: %d\nevent: %s\ndata: %s\n\n" % (index, event.kind.encode(), msgspec.json.encode(event.data))


# Deriving events


def state_changes(before: State, after: State) -> list[Event]:
    """The events between two applied states, causes before effects."""
    return [
        *_revision(before, after),
        *_config(before, after),
        *_alerter(before, after),
        *_peers(before, after),
        *_incidents(before, after),
        *_notifications(before, after),
        *_silences(before, after),
        *_channels(before, after),
        *_drill(before, after),
    ]


def verdict_changes(before: Mapping[str, HeldVerdict], after: Mapping[str, HeldVerdict]) -> list[Event]:
    """Events for the services whose status or vote counts changed."""
    # Healthy services share Verdict objects, so each pair of objects is compared only once.
    alike: dict[tuple[int, int], bool] = {}
    services = []
    for service in written(before, after):
        old, new = before.get(service), after[service]
        if old is not None and old.level is new.level:
            pair = (id(old.verdict), id(new.verdict))
            is_alike = alike.get(pair)
            if is_alike is None:
                is_alike = alike[pair] = _comparable(old) == _comparable(new)
            if is_alike:
                continue
        services.append(service)
    return [_verdict(service, before.get(service), after[service]) for service in services[_LATEST]]


def cluster_changes(
    before: ClusterStatus, after: ClusterStatus, was: Mapping[str, str], reasons: Mapping[str, str]
) -> list[Event]:
    """Events for changes of the majority, the leader, links and eligibility.

    `was` and `reasons` say why each peer was and is ineligible.
    """
    events = []
    if (before.leader, before.has_quorum) != (after.leader, after.has_quorum):
        events.append(Event("cluster", {"quorum": after.has_quorum, "leader": after.leader or None}))
    for peer, reason in reasons.items():
        link = after.links.get(peer)
        if was.get(peer) != reason or before.links.get(peer) != link:
            data = {"peer": peer, "change": "seen", "eligible": not reason, "reason": reason, "link": link}
            events.append(Event("peer", data))
    return events


def _verdict(service: str, old: HeldVerdict | None, new: HeldVerdict) -> Event:
    return Event(
        "verdict",
        {
            "service": service,
            "verdict": new.level,
            "previous": old.level if old else None,
            "undecided": new.verdict.level is None,
            "reason": new.verdict.reason,
            "votes": new.verdict.counts,
        },
    )


def _comparable(held: HeldVerdict) -> object:
    verdict = held.verdict
    # The reason is left out, because it may contain a running count of seconds.
    return (held.level, verdict.level, verdict.counts)


def _revision(before: State, after: State) -> Iterator[Event]:
    if after.revisions and after.revisions is not before.revisions:
        new = after.revisions[-1]
        old = by_number(before.revisions, new.number)
        if old is None or old.stage is not new.stage:
            yield Event("revision", {"number": new.number, "stage": new.stage, "by": new.by})


def _config(before: State, after: State) -> Iterator[Event]:
    if before.config.hash != after.config.hash:
        yield Event(
            "config",
            {
                "in_force": after.config.hash,
                "previous": before.config.hash,
                "generation": after.config.gen,
            },
        )


def _alerter(before: State, after: State) -> Iterator[Event]:
    was, now = alerter_of(before), alerter_of(after)
    if was != now or before.lease.epoch != after.lease.epoch:
        yield Event("alerter", {"alerter": now, "previous": was, "epoch": after.lease.epoch})


def _peers(before: State, after: State) -> Iterator[Event]:
    for name, row in after.peers.items():
        change = _peer_change(before.row(name), row)
        if change:
            yield Event(
                "peer",
                {
                    "peer": name,
                    "change": change,
                    "session": row.session,
                    "version": row.version,
                    "config_hash": row.config_hash,
                    "doubt": row.unhealthy_reason,
                },
            )


def _peer_change(old: PeerRow, new: PeerRow) -> str:
    """The most significant change of a peer's row; "" for a routine report."""
    if old is new:
        return ""
    tests = (
        ("gone", bool(old.boot_id) and not new.boot_id),
        ("joined", old.session != new.session and bool(new.boot_id)),
        ("leaving", old.leaving_until_wall != new.leaving_until_wall and new.leaving_until_wall > 0),
        ("config", old.config_hash != new.config_hash),
        ("doubt", old.unhealthy_reason != new.unhealthy_reason),
    )
    return next((change for change, holds in tests if holds), "")


def _incidents(before: State, after: State) -> Iterator[Event]:
    changed = sorted(_changed(before.incidents, after.incidents))
    # A closed incident can get a note. A second `closed` would look like a second recovery.
    news = [pair for pair in changed if (old := before.incidents.get(pair[0])) is None or old.is_open]
    for number, incident in news[_LATEST]:
        old = before.incidents.get(number)
        yield Event(
            "incident",
            {
                "number": number,
                "service": incident.service,
                "change": _incident_change(old, incident),
                "open": incident.is_open,
                "level": incident.level,
                "reason": incident.reason,
                "severity": incident.severity,
                "withheld": _muted(incident),
                "acknowledged_by": incident.ack.by if incident.ack else None,
                "flapping": incident.is_flapping,
            },
        )


def _muted(incident: Incident) -> dict[str, Any] | None:
    why = incident.muted
    return {"why": why.why, "text": why.text, "root": why.root or None} if why else None


def _incident_change(old: Incident | None, new: Incident) -> str:
    if not new.is_open:
        return "closed"
    return "opened" if old is None else "changed"


def _notifications(before: State, after: State) -> Iterator[Event]:
    changed = (item for _, item in _changed(before.notifications, after.notifications))
    for item in sorted(changed, key=lambda item: item.order)[_LATEST]:
        yield Event("notification", _notification(item))


def _notification(item: Notification) -> dict[str, Any]:
    last = item.attempts[-1] if item.attempts else None
    return {
        "id": item.id,
        "incident": item.incident,
        "service": item.service,
        "kind": item.kind,
        "channel": item.channel,
        "stage": item.stage,
        "sender": item.sender,
        "attempt": item.attempt,
        "outcome": last.outcome if last else None,
        "dropped": item.dropped,
        "digest": item.digest,
        "members": len(item.members),
    }


def _silences(before: State, after: State) -> Iterator[Event]:
    for name, silence in _changed(before.silences, after.silences):
        old = before.silences.get(name)
        is_ended = old is not None and silence.ends_wall < old.ends_wall
        data = {"id": name, "kind": silence.kind, "change": "ended" if is_ended else "set"}
        yield Event("silence", {**data, "author": silence.author, "reason": silence.reason})
    for name in before.silences.keys() - after.silences.keys():
        data = {"id": name, "kind": before.silences[name].kind, "change": "forgotten"}
        yield Event("silence", {**data, "author": "", "reason": ""})


def _channels(before: State, after: State) -> Iterator[Event]:
    for name, row in _changed(before.channels, after.channels):
        old = before.channels.get(name)
        if row.trouble != (old.trouble if old else ""):
            yield Event("channel", {"channel": name, "trouble": row.trouble})


def _drill(before: State, after: State) -> Iterator[Event]:
    if before.drill != after.drill:
        drill = after.drill
        has_arrived = drill.arrived_wall > 0
        yield Event("drill", {"channel": drill.channel, "by": drill.by, "arrived": has_arrived})


def _changed(before: Mapping[K, V], after: Mapping[K, V]) -> list[tuple[K, V]]:
    """The items of `after` that are new or differ."""
    return [(key, after[key]) for key in written(before, after) if before.get(key) != after[key]]
