"""Applies the changes that a second terminal requests from a running demo, and reports their effects."""

from __future__ import annotations

import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final, NoReturn, Self

import msgspec

from watchtower.cli.demo.sandbox import CHECK_EVERY_S, FAILOVER_SERVICE, MAJORITY, PEERS, ROLES, Sandbox
from watchtower.cli.demo.services import Message
from watchtower.cli.demo_socket import SOCKET_NAME, Access, Event, Request, socket_path

REQUEST_BYTES_MAX: Final = 4096
EVENTS_KEPT: Final = 50
FOLLOW_S: Final = 60.0
NOTIFICATION_S: Final = 12.0
"""How long to wait for a notification once the status has changed. Not every change causes one."""


class Control:
    """The demo's end of the socket, as a context manager. Early clients wait until `serve` is called."""

    def __init__(self, sandbox: Sandbox) -> None:
        self.events: deque[Event] = deque(maxlen=EVENTS_KEPT)
        self._sandbox = sandbox
        self._changing = threading.Lock()
        self._latest: dict[str, Request] = {}

    def __enter__(self) -> Self:
        self._listener = socket.socket(socket.AF_UNIX)
        with socket_path(self._sandbox.folder) as path:
            self._listener.bind(path)
        self._listener.listen()
        return self

    def __exit__(self, *_: object) -> None:
        self._listener.close()
        (self._sandbox.folder / SOCKET_NAME).unlink(missing_ok=True)

    def serve(self, show: Callable[[Event], None]) -> NoReturn:
        """Answer requests until interrupted. `show` gets their events too."""
        # The kernel may give a signal to any thread. Python handles it in this one, once that is awake.
        self._listener.settimeout(CHECK_EVERY_S)
        while True:
            with suppress(TimeoutError):
                connection, _ = self._listener.accept()
                threading.Thread(target=self._answer, args=(connection, show), daemon=True).start()

    def _answer(self, connection: socket.socket, show: Callable[[Event], None]) -> None:
        def reply(event: Event | Access) -> None:
            with suppress(OSError):  # the demo's own screen goes on when the client has left
                connection.sendall(msgspec.json.encode(event) + b"\n")

        connection.settimeout(FOLLOW_S)
        with connection, connection.makefile("rb") as lines, suppress(OSError, msgspec.DecodeError):
            request = msgspec.json.decode(lines.readline(REQUEST_BYTES_MAX), type=Request)
            if request.action == "access":
                reply(Access(self._sandbox.proxy.url, self._sandbox.token))
                return
            change = self._change_peers if request.action in ("kill", "start") else self._change_parts
            for event in change(request):
                reply(event)
                if event.kind not in ("unchanged", "refused", "end"):
                    self.events.append(event)
                    show(event)
            reply(Event("end"))

    def _change_parts(self, request: Request) -> Iterator[Event]:
        parts, is_broken = self._sandbox.parts, request.action == "break"
        if request.part is not None and request.part not in parts:
            yield Event("refused", f"the demo has no part {request.part!r}; it has {', '.join(parts)}")
            return
        with self._changing:
            changed = {
                name: part
                for name, part in parts.items()
                if request.part in (None, name) and part.server.is_broken != is_broken
            }
            for part in changed.values():
                part.server.set_broken(is_broken=is_broken)
                self._latest[part.service] = request
        if not changed:
            state = "already broken" if is_broken else "not broken"
            yield Event("unchanged", f"{request.part} is {state}" if request.part else "nothing is broken")
        for name, part in changed.items():
            yield Event("change", f"{name} now {part.server.symptom}" if is_broken else f"{name} is repaired")
        if not request.wait:
            yield Event("end")
        yield from self._follow(request)

    def _follow(self, request: Request) -> Iterator[Event]:
        """What happens to the services that `request` changed, until a later request changes them again."""
        sandbox, pair, start = self._sandbox, self._sandbox.pair, time.monotonic()
        serving, seen = pair.serving, len(sandbox.sink.messages)
        notified: set[str] = set()
        agreed_s = None
        while services := [name for name, latest in self._latest.copy().items() if latest is request]:
            after_s = time.monotonic() - start
            after = f"after {after_s:.0f} s"
            is_settled = FAILOVER_SERVICE not in services or pair.is_settled
            if FAILOVER_SERVICE in services and serving != pair.serving:
                serving = pair.serving
                notified.discard(FAILOVER_SERVICE)
                direction = "back" if serving == "primary" else "over"
                yield Event("failover", f"failed {direction} to {serving} {after}", after_s)
            for message in sandbox.sink.messages[seen:]:
                seen += 1
                if (message.state == "RECOVERED") == (sandbox.expected_status(message.name) == "up"):
                    notified.add(message.name)
                yield _notification(message, after_s)
            affected = sandbox.with_dependents(services)
            expected = ", ".join(f"{name} is {sandbox.expected_status(name)}" for name in affected)
            if agreed_s is None and is_settled and self._is_noticed(affected):
                agreed_s = after_s
            if agreed_s is not None and (notified >= set(services) or after_s > agreed_s + NOTIFICATION_S):
                yield Event("status", f"the peers agree: {expected}", agreed_s)
                return
            if agreed_s is None and after_s > FOLLOW_S:
                yield Event("timeout", f"{after} the peers do not agree that {expected}", after_s)
                return
            time.sleep(CHECK_EVERY_S)

    def _is_noticed(self, services: Sequence[str]) -> bool:
        shown = {one["name"]: one["verdict"] for one in self._sandbox.status().get("services", [])}
        return all(shown.get(name) == self._sandbox.expected_status(name) for name in services)

    def _change_peers(self, request: Request) -> Iterator[Event]:
        sandbox, name, is_kill = self._sandbox, request.part, request.action == "kill"
        choices = (*PEERS, *ROLES) if is_kill else PEERS
        if name is not None and name not in choices:
            yield Event("refused", f"the demo has no peer {name!r}; name one of {', '.join(choices)}")
            return
        if name in ROLES and not (name := sandbox.holder(name)):
            yield Event("refused", f"no peer is the {request.part} now; name one of {', '.join(PEERS)}")
            return
        with self._changing:
            changed = [one for one in PEERS if name in (None, one) and (one in sandbox.running) == is_kill]
            for peer in changed:
                (sandbox.kill if is_kill else sandbox.start)(peer)
        if not changed:
            state = "stopped" if is_kill else "running"
            yield Event("unchanged", f"peer {name} is already {state}" if name else f"all peers are {state}")
            return
        done = "was killed; `watchtower demo start` brings it back" if is_kill else "is starting"
        yield from (Event("change", f"peer {peer} {done}") for peer in changed)
        if not request.wait:
            yield Event("end")
        yield from self._follow_peers("DOWN" if is_kill else "RECOVERED")

    def _follow_peers(self, state: str) -> Iterator[Event]:
        """What happens until a peer is reported as `state`, or until other peers are running."""
        sandbox, start = self._sandbox, time.monotonic()
        running, seen = sandbox.running, len(sandbox.sink.messages)
        if len(running) < MAJORITY:
            yield Event("status", f"no majority: {len(running)} of {len(PEERS)} peers running")
            return
        is_notified, agreed_s = False, None
        while sandbox.running == running:
            after_s = time.monotonic() - start
            for message in sandbox.sink.messages[seen:]:
                seen += 1
                is_notified |= message.state == state and message.name.startswith("peer ")
                yield _notification(message, after_s)
            if agreed_s is None and sandbox.is_active() and (alerter := sandbox.holder("alerter")):
                agreed_s = after_s
                text = f"peers {', '.join(running)} are active, {alerter} sends the alerts"
                yield Event("status", f"{text}; the page is still at {sandbox.proxy.url}", after_s)
            if agreed_s is not None and (is_notified or after_s > agreed_s + NOTIFICATION_S):
                return
            if agreed_s is None and after_s > FOLLOW_S:
                yield Event("timeout", f"after {after_s:.0f} s not all running peers are active", after_s)
                return
            time.sleep(CHECK_EVERY_S)


def _notification(message: Message, after_s: float) -> Event:
    who = f"peer {message.sender}" if message.sender else "customers were"
    text = f"{who} notified after {after_s:.0f} s: {message.subject}"
    return Event("notification", text, after_s)
