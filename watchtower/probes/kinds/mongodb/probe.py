"""The MongoDB probe: find the primary, and log in there."""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct

from watchtower.probes.failures import RefusalError
from watchtower.probes.kinds.login import DialogueResult, observation
from watchtower.probes.kinds.mongodb import MongoTarget
from watchtower.probes.kinds.mongodb.discovery import Ranking, Server, find_primary, tls_endpoint
from watchtower.probes.kinds.mongodb.handshake import log_in
from watchtower.probes.kinds.mongodb.replication import read_redundancy, why_blocked
from watchtower.probes.kinds.mongodb.srv import with_records
from watchtower.probes.kinds.mongodb.wire import UNAUTHORIZED, CommandError, Reply, run_command
from watchtower.probes.net import tls
from watchtower.probes.net.connection import excerpt
from watchtower.probes.probe import Failure, Observation, ProbeRun, format_address
from watchtower.probes.redundancy import is_wanted

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools


_NO_ANSWER: Final = (6, 50, 133)
"""HostUnreachable, MaxTimeMSExpired and FailedToSatisfyReadPreference."""


class _BuildInfo(Struct, frozen=True):
    version: str = ""


async def probe(target: MongoTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Log in at the primary; read its redundancy if a condition uses that."""
    seeded = await with_records(target, tools, run) if target.srv_service else target
    if isinstance(seeded, Failure):
        return Observation(text=seeded.text, failure=seeded)
    try:
        server = await find_primary(seeded, tools.memory(target, Ranking), tools, run)
    except ssl.SSLCertVerificationError as error:
        return await tls.observe_rejected_certificate(
            error, tls_endpoint(seeded, seeded.endpoints()[0]), tools, run
        )
    if isinstance(server, Failure):
        return Observation(text=server.text, failure=server)
    connection, hello = server.connection, server.hello
    try:
        await log_in(connection, hello, seeded)
        connection.begin("query")
        if hello.is_router or not target.has_login:
            await _check_access(server, target, run)
        version = await _version(server)
        facts = await _redundancy(server, run) if is_wanted(run) else {}
    finally:
        connection.hang_up()
    run.enter("")
    answer = DialogueResult(text=_summary(server), facts=facts, blocked=why_blocked(hello))
    return observation(answer, f"MongoDB {version}", target, tools, run)


async def _check_access(server: Server, target: MongoTarget, run: ProbeRun) -> None:
    """`hello` and `ping` succeed without a login, and at a mongos without shards. This command does not."""
    command = {
        "listDatabases": 1,
        "nameOnly": True,
        "filter": {"name": "admin"},
        # With this it needs no privilege, and would also pass at a server that has no users yet.
        "authorizedDatabases": target.has_login,
        # The server gives up first, so that nothing keeps running there.
        "maxTimeMS": max(int(run.left_s() * 800), 1),
    }
    try:
        await run_command(server.connection, command, Reply)
    except CommandError as error:
        if error.code == UNAUTHORIZED and not target.has_login:
            raise RefusalError("requires a login: set `user` and `password`") from None
        if server.hello.is_router and error.code in _NO_ANSWER:
            raise RefusalError(f"a shard or the config servers do not answer mongos: {error}") from None
        raise RefusalError(f"listDatabases failed: {error}") from None


async def _version(server: Server) -> str:
    try:
        return (await run_command(server.connection, {"buildInfo": 1}, _BuildInfo)).version
    except CommandError:
        return ""


async def _redundancy(server: Server, run: ProbeRun) -> dict[str, Any]:
    """It may wait for a secondary, which is not part of the response time."""
    run.enter("")
    began_s = run.elapsed_s()
    try:
        return await read_redundancy(server.connection, server.hello, run)
    finally:
        run.overhead_s += run.elapsed_s() - began_s


def _summary(server: Server) -> str:
    address = format_address(server.endpoint)
    if server.hello.set_name:
        return f"primary {address} of {excerpt(server.hello.set_name)}"
    return f"mongos {address}" if server.hello.is_router else "writable"
