"""The start of a connection to MongoDB: what the server says about itself, and the login."""

from __future__ import annotations

import hashlib
import platform
import secrets
import unicodedata
from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from watchtower import __version__
from watchtower.probes.failures import ProtocolError, RefusalError
from watchtower.probes.kinds.mongodb import SHA_1, SHA_256, X509, MongoTarget
from watchtower.probes.kinds.mongodb.wire import CommandError, Date, Reply, run_command
from watchtower.probes.kinds.postgres.scram import Exchange
from watchtower.probes.net.connection import Connection

MEMBERS_MAX: Final = 50
"""The largest replica set that MongoDB allows."""
_ROUNDS_MIN: Final = 4_096
"""Drivers refuse fewer, with which an impostor could guess the password from our proof more cheaply."""
_AUTHENTICATION_FAILED: Final = 18
_MECHANISM_UNAVAILABLE: Final = 334
_Names = Annotated[tuple[str, ...], Meta(max_length=MEMBERS_MAX)]


class _LastWrite(Struct, frozen=True, rename="camel"):
    last_write_date: Date | None = None
    majority_write_date: Date | None = None


class Hello(Struct, frozen=True, rename="camel"):
    """What a server tells every client about itself and its replica set."""

    ismaster: bool
    secondary: bool = False
    arbiter_only: bool = False
    read_only: bool = False
    isreplicaset: bool = False
    """It was started for a replica set, but is in the configuration of none."""
    msg: str = ""
    set_name: str = ""
    me: str = ""
    primary: str = ""
    hosts: _Names = ()
    passives: _Names = ()
    arbiters: _Names = ()
    last_write: _LastWrite = _LastWrite()
    sasl_supported_mechs: tuple[str, ...] = ()

    @property
    def is_router(self) -> bool:
        """Whether this is a mongos."""
        return self.msg == "isdbgrid"

    @property
    def members(self) -> tuple[str, ...]:
        """The names of all members that are not hidden."""
        return *self.hosts, *self.passives, *self.arbiters


class _SaslStep(Struct, frozen=True, rename="camel"):
    conversation_id: Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)]
    payload: bytes
    done: bool


async def say_hello(connection: Connection, target: MongoTarget) -> Hello:
    """Ask a server what it is. Every version knows the command's old name, but not `hello`."""
    connection.begin("login")
    command: dict[str, Any] = {"isMaster": 1}
    if target.password and not target.mechanism:
        command["saslSupportedMechs"] = f"{_auth_source(target)}.{target.user}"
    if target.is_load_balanced:
        command["loadBalanced"] = True
    if target.app_name:  # otherwise left out, because the server logs it
        command["client"] = {
            "application": {"name": target.app_name},
            "driver": {"name": "watchtower", "version": __version__},
            "os": {"type": platform.system()},
        }
    return await run_command(connection, command, Hello)


async def log_in(connection: Connection, hello: Hello, target: MongoTarget) -> None:
    """Log in if the target has credentials. Raises FAILURES."""
    connection.begin("login")
    try:
        if target.mechanism == X509:
            user = {"user": target.user} if target.user else {}
            await run_command(connection, {"authenticate": 1, "mechanism": X509, **user}, Reply, "$external")
        elif target.password:
            mechanism = target.mechanism or (SHA_256 if SHA_256 in hello.sasl_supported_mechs else SHA_1)
            exchange = _exchange(mechanism, target.user, target.password.reveal())
            await _scram(connection, exchange, _auth_source(target))
    except CommandError as error:
        raise RefusalError(f"login refused: {_why_refused(error, target)}") from None


def _auth_source(target: MongoTarget) -> str:
    return target.auth_source or target.database or "admin"


def _why_refused(error: CommandError, target: MongoTarget) -> str:
    # A server names no mechanisms for a user that it does not know, so the default may be one that it lacks.
    is_unknown_user = error.code == _MECHANISM_UNAVAILABLE and not target.mechanism
    if target.password and (error.code == _AUTHENTICATION_FAILED or is_unknown_user):
        return f"wrong password, or no such user in the database {_auth_source(target)} (authSource)"
    return str(error)


def _exchange(mechanism: str, user: str, password: str) -> Exchange:
    nonce = secrets.token_urlsafe(24)
    if mechanism == SHA_1:
        hashed = hashlib.md5(f"{user}:mongo:{password}".encode(), usedforsecurity=False).hexdigest()
        return Exchange(hashed, nonce, user=user, digest="sha1", rounds_min=_ROUNDS_MIN)
    # Unlike PostgreSQL, MongoDB normalizes a password before it checks the characters.
    normalized = unicodedata.ucd_3_2_0.normalize("NFKC", password)
    return Exchange(normalized, nonce, user=user, rounds_min=_ROUNDS_MIN)


async def _scram(connection: Connection, exchange: Exchange, source: str) -> None:
    async def answer(step: _SaslStep, payload: bytes) -> _SaslStep:
        command = {"saslContinue": 1, "conversationId": step.conversation_id, "payload": payload}
        return await run_command(connection, command, _SaslStep, source)

    start = {
        "saslStart": 1,
        "mechanism": exchange.mechanism,
        "payload": exchange.first(),
        "options": {"skipEmptyExchange": True},
    }
    challenge = await run_command(connection, start, _SaslStep, source)
    last = await answer(challenge, exchange.proof(challenge.payload))
    exchange.check(last.payload)
    # Servers before 4.4 cannot skip the empty step.
    if not last.done and not (await answer(last, b"")).done:
        raise ProtocolError("the login does not end")
