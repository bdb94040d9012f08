"""The AMQP probe: logs in to a virtual host, and optionally inspects a queue and publishes a message.

pamqp encodes and decodes the frames; their size and number are limited here, because the broker is untrusted.
"""

from __future__ import annotations

import asyncio
import math
import struct
from functools import partial
from typing import Any, Final

from msgspec.structs import replace
from pamqp import commands, exceptions, frame, header

from watchtower.probes.failures import ProtocolError, RefusalError
from watchtower.probes.kinds.amqp import AmqpTarget
from watchtower.probes.kinds.amqp.members import read_counts, read_redundancy, why_blocked
from watchtower.probes.kinds.login import DialogueResult
from watchtower.probes.kinds.sessions import Login, Session, UnsupportedLoginError, run_dialogue
from watchtower.probes.kinds.writes import WriteCheck, with_blocked_writes
from watchtower.probes.net.connection import SHOWN_MAX, Connection, quoted
from watchtower.probes.probe import Observation, ProbeRun
from watchtower.probes.redundancy import is_wanted
from watchtower.probes.tools import Tools

_FRAME_BYTES_MAX: Final = 65_536
_FRAMES_MAX: Final = 50
_FRAME_END: Final = 0xCE
_DECODE_ERRORS: Final = (
    exceptions.PAMQPException, struct.error, ArithmeticError, AttributeError, LookupError, RecursionError,
    TypeError, ValueError,
)  # fmt: skip
"""The errors that pamqp raises for malformed frames."""
_EXPLANATIONS: Final = {
    320: "shutting down",
    403: "not permitted",
    404: "no such queue",
    405: "the queue is exclusive to another connection",
    506: "out of resources",
    530: "no such virtual host, or not permitted",
    541: "internal error",
}
"""Explanations by reply code; the broker's own text is appended."""
_CHANNEL_END_S: Final = 0.05
"""RabbitMQ may log an error if the socket closes while it is still ending a channel that was left open."""
_NOWHERE: Final = "watchtower.nowhere"


class _ForbiddenError(RefusalError):
    """The broker has answered ACCESS_REFUSED."""


class _BlockedError(RefusalError):
    """The broker has stopped reading from this connection."""


class _Declare(commands.Queue.Declare):
    def validate(self) -> None:
        """RabbitMQ allows any UTF-8 in a name; pamqp allows only what the specification does."""


class _Open(commands.Connection.Open):
    def validate(self) -> None:
        """RabbitMQ allows longer names than pamqp does."""


async def probe(target: AmqpTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Log in, then inspect the queue and publish if configured."""
    node, blocked = target, ""

    async def enter(connection: Connection, _greeting: str) -> str:
        connection.begin("login")
        password = target.password.reveal() if target.password else ""
        return await log_in(connection, target.user, password, target.vhost)

    async def dialogue(session: Session) -> DialogueResult:
        nonlocal node, blocked
        connection, node = session.connection, replace(target, host=session.endpoint[0])
        if target.queue or target.publish:
            connection.begin("query")
            await _open_channel(connection)
        facts = await _declare(connection, target.queue) if target.queue else {}
        has_channel = bool(target.queue or target.publish) and facts is not None
        if target.publish:
            if not has_channel:
                await _open_channel(connection)
            await publish(connection)
        if facts is None:
            facts = await read_counts(node, tools, run)
        sees_alarms = target.publish or target.management or is_wanted(run)
        if session.server.startswith("RabbitMQ") and not sees_alarms:
            ask = partial(_why_publishing_is_blocked, connection, has_channel=has_channel)
            blocked = await tools.memory(node, WriteCheck).why_blocked(ask, run)
        if "messages" not in facts:
            return DialogueResult(text="logged in", facts=facts)
        return DialogueResult(
            text=f"{facts['messages']} messages, {facts['consumers']} consumers", facts=facts
        )

    observed = await run_dialogue(target, tools, run, Login(enter, goodbye(), awaits_reply=True), dialogue)
    if observed.failure:
        return observed
    return await _with_management(with_blocked_writes(observed, blocked), node, tools, run)


async def _with_management(
    observed: Observation, node: AmqpTarget, tools: Tools, run: ProbeRun
) -> Observation:
    """Add what only the management API knows."""
    if is_wanted(run):
        facts, blocked = await read_redundancy(node, tools, run)
        return with_blocked_writes(replace(observed, facts={**observed.facts, **facts}), blocked)
    if not node.management:  # the login goes to no port that the service has not asked for
        return observed
    blocked = await tools.memory(node, WriteCheck).why_blocked(partial(why_blocked, node, tools, run), run)
    return with_blocked_writes(observed, blocked)


async def _open_channel(connection: Connection) -> None:
    await _send(connection, 1, commands.Channel.Open())
    await _expect(connection, commands.Channel.OpenOk)


async def _declare(connection: Connection, name: str) -> dict[str, Any] | None:
    """The facts of a queue, or None if the user has no permission on it.

    RabbitMQ requires a permission since 4.2.6. The channel is closed after such a refusal.
    """
    # A passive declaration is refused if the queue does not exist.
    await _send(connection, 1, _Declare(queue=name, passive=True))
    try:
        queue = await _expect(connection, commands.Queue.DeclareOk)
    except _ForbiddenError:
        await _send(connection, 1, commands.Channel.CloseOk())
        return None
    return {"messages": int(queue.message_count or 0), "consumers": int(queue.consumer_count or 0)}


async def log_in(connection: Connection, user: str, password: str, vhost: str) -> str:
    """Log in to a virtual host and return the broker's name. Raises RefusalError, ProtocolError."""
    await connection.send(header.ProtocolHeader().marshal())
    start = await _expect(connection, commands.Connection.Start, otherwise="rejected the request")
    if "PLAIN" not in str(start.mechanisms).split():
        raise UnsupportedLoginError(f"offers SASL {quoted(str(start.mechanisms))}, not PLAIN")
    client: dict[str, Any] = {
        "product": "watchtower",
        "capabilities": {"authentication_failure_close": True, "connection.blocked": True},
    }
    data = f"\0{user}\0{password}"
    await _send(connection, 0, commands.Connection.StartOk(client, "PLAIN", data, "en_US"))
    tune = await _expect(connection, commands.Connection.Tune, otherwise="login refused")
    # 0 means no limit.
    frame_max = min(int(tune.frame_max or 0) or _FRAME_BYTES_MAX, _FRAME_BYTES_MAX)
    # A broker that blocks publishers stops reading, and notices our close only when it sends a heartbeat.
    # The probe ends before its own would be missed.
    heartbeat_s = math.ceil(connection.left_s()) + 1
    await _send(connection, 0, commands.Connection.TuneOk(1, frame_max, heartbeat_s), _Open(vhost))
    await _expect(connection, commands.Connection.OpenOk, otherwise="login refused")
    properties = start.server_properties if isinstance(start.server_properties, dict) else {}
    product, version = (str(properties.get(key, "")) for key in ("product", "version"))
    return f"{product or 'AMQP'} {version}".strip()[:SHOWN_MAX]


async def publish(connection: Connection) -> None:
    """Publish an empty message that reaches no queue. Raises RefusalError if the broker blocks it.

    A broker that is short of memory or disk reports that only to publishers, and then stops reading.
    """
    message = commands.Basic.Publish(routing_key=_NOWHERE), header.ContentHeader(body_size=0)
    await _send(connection, 1, *message, commands.Channel.Close(200, "done", 0, 0))
    await _expect(connection, commands.Channel.CloseOk)


async def _why_publishing_is_blocked(connection: Connection, *, has_channel: bool) -> str:
    """Begin a message, and log out instead of sending its body. Returns the broker's objection, or "".

    RabbitMQ blocks a publisher at the header, and checks permissions only once the message is complete. So
    this needs none, and publishes nothing. The reply to the logout shows that the broker has read on.
    """
    if not has_channel:
        await _open_channel(connection)
    beginning = commands.Basic.Publish(routing_key=_NOWHERE), header.ContentHeader(body_size=1)
    await connection.send(b"".join(frame.marshal(one, 1) for one in beginning) + goodbye())
    try:
        await _expect(connection, commands.Connection.CloseOk)
    except _BlockedError as error:
        return str(error)
    await asyncio.sleep(_CHANNEL_END_S)  # noqa: TID251 - no frame tells when the channel has ended
    return ""


def goodbye() -> bytes:
    """The frame that closes the connection."""
    return frame.marshal(commands.Connection.Close(200, "done", 0, 0), 0)


async def _send(connection: Connection, channel: int, *frames: Any) -> None:
    """Send the frames in one write: a second small packet would wait for the first to be acknowledged."""
    await connection.send(b"".join(frame.marshal(one, channel) for one in frames))


async def _expect(connection: Connection, wanted: type[Any], *, otherwise: str = "") -> Any:
    """Skip frames until the method `wanted` arrives. Raises RefusalError if the broker closes or blocks."""
    for _ in range(_FRAMES_MAX):
        method = await _frame(connection)
        if isinstance(method, wanted):
            return method
        if isinstance(method, commands.Connection.Close | commands.Channel.Close):
            raise _refusal(int(method.reply_code or 0), str(method.reply_text), otherwise)
        if isinstance(method, commands.Connection.Blocked):
            raise _BlockedError(f"publishing is blocked: {method.reason}")
    raise ProtocolError("too many frames without the expected reply")


async def _frame(connection: Connection) -> Any:
    head = await connection.exactly(7)
    if head[:4] == b"AMQP":
        version = ".".join(str(number) for number in head[4:] + await connection.exactly(1))
        raise ProtocolError(f"unsupported AMQP version {version}")
    size = int.from_bytes(head[3:])
    if head[0] not in {1, 2, 3, 8} or size > _FRAME_BYTES_MAX:
        raise ProtocolError(f"not AMQP: received {quoted(head + connection.unread)}")
    body = await connection.exactly(size + 1)
    if body[-1] != _FRAME_END:
        raise ProtocolError("not AMQP: invalid frame length")
    try:
        return frame.unmarshal(head + body)[2]
    except _DECODE_ERRORS:
        raise ProtocolError("not AMQP: malformed frame") from None


def _refusal(code: int, text: str, otherwise: str) -> RefusalError:
    meaning = _EXPLANATIONS.get(code, otherwise or "rejected the request")
    if code == 403 and otherwise:
        meaning = otherwise
    if "connection limit" in text:
        meaning = "too many connections"
    kind = _ForbiddenError if code == 403 else RefusalError
    return kind(f"{meaning}: {text} ({code})")
