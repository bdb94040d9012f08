"""Connects to a database or broker as a driver does: host by host, with TLS if the server requires it.

Only the login is repeated. The query runs once, on the first server that accepts the login.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import clean
from watchtower.core.model import EVIDENCE_TEXT_MAX, Opinion
from watchtower.core.probing.reasons import REFUSED, REFUSED_BY
from watchtower.probes.failures import FAILURES, LocalError, ProtocolError, RefusalError, failure
from watchtower.probes.kinds.login import DialogueResult, Endpoint, LoginTarget, observation, without_password
from watchtower.probes.net import tls
from watchtower.probes.net.banners import Greet, Leave
from watchtower.probes.net.connection import Connection
from watchtower.probes.probe import Failure, Observation, ProbeRun, format_address

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

IN_THE_CLEAR: Final = "requests the password in clear text; use TLS, or permit it with `?sslmode=disable`"
_LAST_SHARE: Final = 0.9
"""The share of the remaining time for a last attempt. The rest is needed to report the earlier failures."""
_REASONS_SHOWN: Final = 3


class TransportRefusalError(RefusalError):
    """A login is refused, perhaps only because of TLS or the lack of it."""


class UnsupportedLoginError(TransportRefusalError, LocalError):
    """The probe cannot or will not log in this way. Applications may, so the result is unknown."""


class SecondChoiceError(RefusalError):
    """The server works, but is to be used only if no other one does."""


class Login(Struct, frozen=True):
    """How a session of one protocol begins and ends."""

    log_in: Callable[[Connection, str], Awaitable[str]]
    """Takes the greeting that `starttls` has read, or "". Returns the server's name and version."""
    goodbye: bytes = b""
    starttls: Greet | None = None
    """The exchange before the handshake; without it TLS begins at once."""
    check: Callable[[Connection], Awaitable[None]] | None = None
    """Raises RefusalError if this is not the kind of server that the URL asks for."""
    leave: Leave | None = None
    """As in TlsEndpoint."""
    awaits_reply: bool = False
    """Whether the server replies to `goodbye`, and keeps the session for a while if it cannot."""


class Session(Struct, frozen=True):
    """A connection that is logged in. `server` is the server's name and version."""

    connection: Connection
    endpoint: Endpoint
    server: str


async def run_dialogue(
    target: LoginTarget,
    tools: Tools,
    run: ProbeRun,
    login: Login,
    dialogue: Callable[[Session], Awaitable[DialogueResult]],
) -> Observation:
    """Log in, run `dialogue` and close. The password is masked in whatever the server sends back."""
    try:
        session = await _first_session(target, tools, run, login)
        if isinstance(session, Failure):
            return Observation(text=session.text, failure=session)
        try:
            answer = await dialogue(session)
            await _log_out(session.connection, login)
        except RefusalError:
            # Close cleanly after a refusal too: servers log aborted connections.
            await _log_out(session.connection, login)
            raise
        finally:
            session.connection.hang_up()
    except ssl.SSLCertVerificationError as error:
        return await tls.observe_rejected_certificate(
            error, _server(target, target.endpoints()[0], login), tools, run
        )
    except ProtocolError as error:
        raise type(error)(without_password(str(error), target)) from None
    if target.more_hosts:
        answer = replace(answer, text=f"{answer.text} from {format_address(session.endpoint)}")
    return observation(answer, session.server, target, tools, run)


async def _log_out(connection: Connection, login: Login) -> None:
    if login.awaits_reply:
        await connection.shut_down(login.goodbye)
    else:
        connection.close_with(login.goodbye)


async def open_session(
    target: LoginTarget, endpoint: Endpoint, tools: Tools, run: ProbeRun, login: Login
) -> Session:
    """Log in to one server. The caller closes the connection. Raises FAILURES."""
    server = _server(target, endpoint, login)
    if target.tls or not login.starttls or target.ssl_mode in ("never", "disable"):
        return await _attempt(server, tools, run, login, over_tls=target.tls, verify=target.verify)
    # The need for TLS is remembered, so that the server does not log a refused login at every probe.
    key, verify = (target, endpoint), target.verify and bool(target.ca)
    over_tls = target.ssl_mode == "prefer" or key in tools.wants_tls
    try:
        optional = replace(server, is_optional=True)
        return await _attempt(optional, tools, run, login, over_tls=over_tls, verify=verify)
    except (TransportRefusalError, ssl.SSLError, EOFError, ConnectionResetError) as error:
        if run.phase == "first_byte" or (over_tls and run.ssl_object is None):
            raise
        first, phase = error, run.phase
    try:
        async with asyncio.timeout(run.left_s() * _LAST_SHARE):
            session = await _attempt(server, tools, run, login, over_tls=not over_tls, verify=verify)
    except FAILURES:
        # The error over TLS is more informative than "TLS is required".
        if not over_tls and run.ssl_object is not None:
            raise
        run.enter(phase)
        raise first from None
    (tools.wants_tls.discard if over_tls else tools.wants_tls.add)(key)
    return session


async def _attempt(
    server: tls.TlsEndpoint, tools: Tools, run: ProbeRun, login: Login, *, over_tls: bool, verify: bool
) -> Session:
    connection, greeting = await tls.connect(server, tools, run, over_tls=over_tls, verify=verify)
    try:
        name = await login.log_in(connection, greeting)
        if login.check:
            await login.check(connection)
    except RefusalError:
        connection.close_with(login.goodbye)
        raise
    except BaseException:  # including cancellation
        connection.hang_up()
        raise
    return Session(connection, (server.host, server.port), name)


async def _first_session(target: LoginTarget, tools: Tools, run: ProbeRun, login: Login) -> Session | Failure:
    waiting = [(endpoint, login) for endpoint in target.endpoints()]
    if len(waiting) == 1:
        return await open_session(target, waiting[0][0], tools, run, login)
    failures = []
    while waiting:
        share = share_of_time(len(waiting))
        endpoint, how = waiting.pop(0)
        try:
            async with asyncio.timeout(run.left_s() * share):
                return await open_session(target, endpoint, tools, run, how)
        except SecondChoiceError:
            waiting.append((endpoint, replace(login, check=None)))
        except FAILURES as error:
            failures.append(failure_at(endpoint, error, target, run))
    return combined(failures)


def share_of_time(hosts: int) -> float:
    """The share of the remaining time for the first of so many hosts."""
    # A host that hangs leaves time for the others, and a long list leaves enough for each.
    return min(1 / min(hosts, 4), _LAST_SHARE)


def failure_at(endpoint: Endpoint, error: BaseException, target: LoginTarget, run: ProbeRun) -> Failure:
    """The failure of one of several servers, with its address."""
    reason = failure(error, run)
    text = (
        reason.text if len(run.attempts) > 1 else reason.text.replace(f"{REFUSED_BY}{run.address}", REFUSED)
    )
    if isinstance(error, ProtocolError):
        text = without_password(str(error), target)
    elif isinstance(error, ssl.SSLCertVerificationError):
        text = f"certificate is not accepted: {error.verify_message}"
    elif isinstance(error, TimeoutError) and reason.opinion is Opinion.DOWN:
        text = "no answer in time"
    return replace(reason, text=f"{format_address(endpoint)}: {text}")


def combined(failures: Sequence[Failure]) -> Failure:
    """Combine the failures. The result is unknown if a host could not be probed, since it may work."""
    shown = sorted(failures, key=lambda one: one.opinion is not Opinion.UNKNOWN)[:_REASONS_SHOWN]
    text = "; ".join(one.text for one in shown)
    text = clean(f"all {len(failures)} hosts fail: {text}", EVIDENCE_TEXT_MAX)
    untried = next((one.untried for one in failures if one.untried), "")
    is_unanswered = all(one.is_unanswered for one in failures)
    return replace(shown[0], text=text, is_unanswered=is_unanswered, untried=untried)


def _server(target: LoginTarget, endpoint: Endpoint, login: Login) -> tls.TlsEndpoint:
    host, port = endpoint
    name = target.server_name or host
    return tls.TlsEndpoint(
        host=host, port=port, name=name, starttls=login.starttls, pems=target.pems(), leave=login.leave
    )
