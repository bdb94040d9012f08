"""Finds the writable primary, starting from the hosts of the URL.

Unlike a driver, the probe accepts a primary under the name that the URL gives it, because the names that
members announce often resolve only in the network of the applications.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from watchtower.core.addresses import parse_endpoint
from watchtower.core.formatting import clean
from watchtower.core.keys import InvalidValue
from watchtower.core.model import Opinion, ResultKind
from watchtower.outbound.proxies import is_loopback
from watchtower.probes.failures import FAILURES, ProtocolError, RefusalError
from watchtower.probes.kinds.login import Endpoint
from watchtower.probes.kinds.mongodb import PORT, MongoTarget
from watchtower.probes.kinds.mongodb.handshake import Hello, say_hello
from watchtower.probes.kinds.sessions import combined, failure_at, share_of_time
from watchtower.probes.net import tls
from watchtower.probes.net.connection import Connection, excerpt
from watchtower.probes.probe import Failure, ProbeRun, auxiliary_run, format_address

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

_PAUSE_S: Final = 1.0
"""Between two searches during an election."""
_SERVERS_MAX: Final = 100
"""More than the hosts of a URL and the members of a set together."""


class Server(Struct, frozen=True):
    """A server that has answered, with the open connection to it."""

    connection: Connection
    endpoint: Endpoint
    hello: Hello


class Ranking:
    """Orders the hosts of the URL by earlier probes. That saves time, but never adds a host."""

    def __init__(self) -> None:
        self.primary: Endpoint | None = None
        self.failed: frozenset[Endpoint] = frozenset()

    def sorted(self, seeds: Sequence[Endpoint]) -> list[Endpoint]:
        """The last primary first, and the hosts that have failed last."""
        return sorted(seeds, key=lambda seed: (seed in self.failed, seed != self.primary))


async def find_primary(
    target: MongoTarget, ranking: Ranking, tools: Tools, run: ProbeRun
) -> Server | Failure:
    """The primary, whose connection the caller closes. With one host, its FAILURES are raised.

    Applications wait for an election, so the probe does too.
    """
    first_failure = None
    while True:
        search = _Search(target, tools, run)
        primary = await search.visit(ranking.sorted(target.endpoints()))
        untried = ranking.failed.intersection(target.endpoints()) - search.tried
        ranking.failed = untried.union(search.failures)
        if primary is not None:
            ranking.primary = primary.endpoint
            return primary
        # Later searches have less time for each host, so their timeouts say little.
        first_failure = first_failure or search.failure()
        is_hopeless = first_failure.opinion is Opinion.UNKNOWN or not search.may_elect()
        if is_hopeless or run.left_s() < 2 * _PAUSE_S:
            return first_failure
        run.enter("")
        await asyncio.sleep(_PAUSE_S)  # noqa: TID251 - waits for a real server


def tls_endpoint(target: MongoTarget, endpoint: Endpoint) -> tls.TlsEndpoint:
    """How to reach one server of the target."""
    host, port = endpoint
    return tls.TlsEndpoint(host=host, port=port, name=target.server_name or host, pems=target.pems())


class _Search:
    """One visit to each server, until one is the primary."""

    def __init__(self, target: MongoTarget, tools: Tools, run: ProbeRun) -> None:
        self._target, self._tools, self._run = target, tools, run
        self.tried: set[Endpoint] = set()
        self.failures: dict[Endpoint, Failure] = {}
        self._members: dict[Endpoint, Hello] = {}
        """Those that have answered, by the names that they announce."""
        self._listed: set[Endpoint] = set()
        self._named_primary: Endpoint | None = None
        self._set_name = target.replica_set

    async def visit(self, waiting: list[Endpoint]) -> Server | None:
        """Ask these servers and the members that they name."""
        while waiting and len(self.tried) < _SERVERS_MAX:
            endpoint = waiting[0]
            is_only_host = not (self.tried or self._target.more_hosts)
            limit_s = None if is_only_host else self._run.left_s() * share_of_time(len(waiting))
            self.tried.add(endpoint)
            try:
                async with asyncio.timeout(limit_s):
                    server = await self._open(endpoint)
                if server.hello.ismaster:
                    return server
                server.connection.hang_up()
                waiting = self._with_members(server, waiting)
            except FAILURES as error:
                if is_only_host:
                    raise
                self.failures[endpoint] = failure_at(endpoint, error, self._target, self._run)
            waiting = [one for one in dict.fromkeys(waiting) if one not in self.tried]
        return None

    async def _open(self, endpoint: Endpoint) -> Server:
        target = self._target
        server = tls_endpoint(target, endpoint)
        connection, _ = await tls.connect(
            server, self._tools, self._run, over_tls=target.tls, verify=target.verify
        )
        try:
            hello = await say_hello(connection, target)
            if why := self._why_unfit(hello):
                raise RefusalError(why)  # noqa: TRY301 - the connection is closed in one place
        except BaseException as error:  # including cancellation
            connection.hang_up()
            is_dropped = isinstance(error, (EOFError, ConnectionResetError))
            if is_dropped and not target.tls and await self._speaks_tls(server):
                raise RefusalError(f"requires TLS: {target.tls_hint}") from None
            raise
        return Server(connection, endpoint, hello)

    async def _speaks_tls(self, server: tls.TlsEndpoint) -> bool:
        """A server that requires TLS closes other connections without a word."""
        budget_s = self._run.diagnosis_budget_s()
        with auxiliary_run(self._tools.clock, budget_s) as auxiliary, contextlib.suppress(*FAILURES):
            async with asyncio.timeout(budget_s):
                connection, _ = await tls.handshake(server, self._tools, auxiliary, verify=False)
            connection.hang_up()
            return True
        return False

    def _why_unfit(self, hello: Hello) -> str:
        """Why a driver would not use this server, or ""."""
        if hello.isreplicaset:
            return "its replica set is not initiated, or has removed it"
        if self._set_name and hello.set_name != self._set_name:
            actual = f"the replica set {excerpt(hello.set_name)}" if hello.set_name else "no replica set"
            return f"belongs to {actual}, not to {excerpt(self._set_name)}"
        if self._target.more_hosts and not (hello.set_name or hello.is_router):
            # For example a member that was restarted alone for maintenance.
            return "is a standalone server, but the URL has several hosts"
        if hello.read_only or not (hello.ismaster or hello.set_name):
            return "is read-only"
        if self._target.is_direct and not hello.ismaster:
            return f"is {_state(hello)}, and `directConnection` rules out other members"
        return ""

    def _with_members(self, server: Server, waiting: list[Endpoint]) -> list[Endpoint]:
        """Record the answer of a member that is not primary, and return whom to ask next."""
        hello = server.hello
        listed = [_announced(name) for name in hello.members]
        primary = [_announced(hello.primary)] if hello.primary else []
        me = _announced(hello.me) if hello.me else server.endpoint
        self._set_name = hello.set_name
        self._members[me] = hello
        self._listed.update(listed)
        self._named_primary = primary[0] if primary else self._named_primary
        self.tried.add(me)
        # The `localhost` of another machine is not that of this peer.
        is_local = is_loopback(self._run.ip)
        announced = [one for one in (*primary, *listed) if is_local or not is_loopback(one[0])]
        return [*(one for one in primary if one in announced), *waiting, *announced]

    def may_elect(self) -> bool:
        """Whether the set could have a primary soon. A name that does not resolve says nothing."""
        failed = (one for one in self._listed - self._members.keys() if one in self.failures)
        lost = sum(self.failures[one].kind is not ResultKind.DNS for one in failed)
        return any(hello.secondary for hello in self._members.values()) and 2 * lost < len(self._listed)

    def failure(self) -> Failure:
        """Why there is no primary to log in to."""
        failures = list(self.failures.values())
        if not self._members:
            return combined(failures)
        if unknown := next((one for one in failures if one.opinion is Opinion.UNKNOWN), None):
            return unknown
        primary = self._named_primary
        if primary is None or primary in self._members:
            return Failure(Opinion.DOWN, ResultKind.STATUS, clean(f"no primary: {self._state_of_set()}"))
        reason = self.failures.get(primary)
        is_nameless = reason is not None and reason.kind is ResultKind.DNS
        if reason is None or (is_nameless and primary not in self._target.endpoints()):
            name = excerpt(format_address(primary))
            text = f"this peer cannot resolve the primary, {name}: list every member's address in the URL"
            return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, clean(text))
        return Failure(Opinion.DOWN, reason.kind, clean(f"the primary {reason.text}"))

    def _state_of_set(self) -> str:
        answering = len(self._members)
        total = len(self._listed.union(self._members))
        count = f"{answering} of {total} members {'answers' if answering == 1 else 'answer'}"
        if 2 * answering <= total:
            count += ", which is no majority"
        reasons = [reason.text for reason in self.failures.values()]
        states = [
            f"{excerpt(format_address(one))} is {_state(hello)}" for one, hello in self._members.items()
        ]
        return "; ".join((count, *(reasons or states)))


def _state(hello: Hello) -> str:
    if hello.arbiter_only:
        return "an arbiter"
    return "a secondary" if hello.secondary else "starting or recovering"


def _announced(name: str) -> Endpoint:
    try:
        return parse_endpoint(name.lower(), default_port=PORT)
    except InvalidValue:
        raise ProtocolError(f"names a member without a valid address: {excerpt(name)}") from None
