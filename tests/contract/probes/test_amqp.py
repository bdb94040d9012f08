"""AMQP probes against a real RabbitMQ and against misbehaving servers."""

from __future__ import annotations

import asyncio
import os
import re
import signal
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import quote

import pytest
from pamqp import commands, frame
from support.cluster.processes import wait_for
from support.ports import free_port
from support.probes.probing import (
    PATIENCE_S,
    assert_timeout,
    at_deadline,
    condition,
    probe_once,
    probe_server,
    probe_until,
)
from support.servers.daemons import stopped
from support.servers.databases import downloaded
from support.servers.rabbitmq import PASSWORD, RabbitMq, rabbitmq
from support.servers.targets import Authority, Handler, after_words, endless, hang_up, say

from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.secret import Secret
from watchtower.probes.kinds.amqp import AmqpTarget

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def broker(trusted: Authority) -> Iterator[RabbitMq]:
    """One broker for all tests of this module."""
    with rabbitmq(trusted) as running:
        yield running


def target(port: int, **fields: Any) -> AmqpTarget:
    """Where `probe` logs in to `/shop`, unless `fields` say otherwise."""
    fields = {"host": "localhost", "user": "probe", "password": PASSWORD, "vhost": "/shop", **fields}
    if isinstance(fields["password"], str):
        fields["password"] = Secret(fields["password"])
    return AmqpTarget(port=port, **fields)


def see(broker: RabbitMq, service: dict[str, Any] | None = None, **fields: Any) -> Result:
    """One probe of the real broker."""
    port = broker.tls_port if fields.get("tls") else broker.port
    return asyncio.run(probe_once(target(port, **fields), **(service or {})))


def test_a_login(broker: RabbitMq) -> None:
    """Opening the virtual host is up, and each phase is timed."""
    result = see(broker)
    assert (result.opinion, result.kind) == (Opinion.UP, ResultKind.OK), result.text
    assert result.text.startswith("logged in in ")
    assert str(result.facts["server"]).startswith("RabbitMQ 3.")
    assert list(result.phases_ms) == ["resolve", "connect", "login"]


def test_a_queue_reports_messages_and_consumers(broker: RabbitMq) -> None:
    nobody = condition("consumers > 0", "consumers", ">", 0.0)
    result = see(broker, {"warn": (nobody,)}, queue="jobs")
    assert (result.opinion, result.text) == (Opinion.DEGRADED, "consumers is 0 (minimum 0)")
    assert (result.facts["messages"], result.facts["consumers"]) == (0, 0)
    assert "query" in result.phases_ms
    assert see(broker, queue="jobs", publish=True).text.startswith("0 messages, 0 consumers in ")


def test_a_blocked_publisher_leaves_no_session(broker: RabbitMq) -> None:
    broker.control("set_disk_free_limit", str(10**15))
    try:
        log = broker.folder / "log"
        before = log.stat().st_size
        blocked = at_deadline(lambda timeout_s: see(broker, {"timeout_s": timeout_s}, publish=True))
        assert blocked.text == "publishing is blocked: low on disk"
        listed = "the broker closes the connection"
        wait_for(lambda: b"closing AMQP connection" in log.read_bytes()[before:], 40, listed)
    finally:
        broker.control("set_disk_free_limit", "1000000")


def test_over_tls(broker: RabbitMq) -> None:
    soon = condition("cert.expires > 60d", "cert.expires", ">", 60 * 86_400.0)
    result = see(broker, {"warn": (soon,)}, tls=True)
    assert (result.opinion, result.text[:22]) == (Opinion.DEGRADED, "certificate expires in")
    wrong = see(broker, tls=True, host="127.0.0.1")
    assert (wrong.kind, wrong.facts["cert.names"]) == (ResultKind.TLS, "localhost")
    assert see(broker, tls=True, host="127.0.0.1", verify=False).opinion is Opinion.UP
    plain = asyncio.run(probe_once(target(broker.port, tls=True)))
    assert plain.text == "TLS failed: this port does not speak TLS (WRONG_VERSION_NUMBER)"


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"password": "wrong"}, "login refused: ACCESS_REFUSED - Login was refused using authentication"),
        ({"password": None}, "login refused: ACCESS_REFUSED - Login was refused using authentication"),
        ({"user": "nobody"}, "login refused: ACCESS_REFUSED - Login was refused using authentication"),
        ({"vhost": "nope"}, "no such virtual host, or not permitted: NOT_ALLOWED - vhost nope not found"),
        (
            {"user": "stranger"},
            "no such virtual host, or not permitted: NOT_ALLOWED - access to vhost '/shop'",
        ),
        ({"user": "crowded"}, "too many connections: NOT_ALLOWED - connection refused for user 'crowded'"),
        ({"queue": "nothing"}, "no such queue: NOT_FOUND - no queue 'nothing' in vhost '/shop' (404)"),
        ({"vhost": "closed", "publish": True}, "not permitted: ACCESS_REFUSED"),
    ],
)
def test_refusals_are_reported(broker: RabbitMq, fields: dict[str, Any], text: str) -> None:
    """Each is down with the broker's own reason and what it means, without the password."""
    result = see(broker, **fields)
    assert (result.opinion, result.kind) == (Opinion.DOWN, ResultKind.STATUS), result.text
    assert result.text.startswith(text)
    assert PASSWORD not in result.text


def test_a_broker_that_blocks_publishers_is_down(broker: RabbitMq) -> None:
    """During a disk alarm logins still succeed; only publishers are blocked."""
    broker.control("set_disk_free_limit", str(10**15))
    try:
        result = see(broker, publish=True)
        without = [see(broker, **keys) for keys in ({}, {"queue": "jobs"}, {"vhost": "closed"})]
        alarms = [
            monitored(broker, "^publishing is blocked: .* low on disk$", warn=warn)
            for warn in ([], "replicas == 0")
        ]
    finally:
        broker.control("set_disk_free_limit", str(10**6))
    monitored(broker, "^logged in", warn=[])
    assert [one.opinion for one in alarms] == [Opinion.DEGRADED] * 2
    assert (result.kind, result.text) == (ResultKind.STATUS, "publishing is blocked: low on disk")
    assert {(one.opinion, one.text) for one in without} == {(Opinion.DEGRADED, result.text)}


def test_asking_about_alarms_needs_no_permission_and_logs_no_error(broker: RabbitMq) -> None:
    log = broker.folder / "log"
    before = log.stat().st_size
    assert [see(broker, vhost="closed", tls=tls).opinion for tls in (False, True)] == [Opinion.UP] * 2
    closed = re.compile(rb"\[info\].* closing AMQP connection .* vhost: 'closed'")
    wait_for(lambda: len(closed.findall(log.read_bytes()[before:])) == 2, 40, "the broker logs both ends")
    assert b"[error]" not in log.read_bytes()[before:]


def test_timeouts_name_their_phase(broker: RabbitMq) -> None:
    with stopped(broker.beam()):
        assert_timeout("logging in", lambda timeout_s: see(broker, {"timeout_s": timeout_s}))


def answer(handler: Handler, *, timeout_s: float = PATIENCE_S, **fields: Any) -> Result:
    """One probe of a server that runs `handler` after the client's first bytes."""
    return probe_server(after_words(handler), lambda port: target(port, **fields), timeout_s=timeout_s)


def start(mechanisms: str = "PLAIN AMQPLAIN") -> bytes:
    """What a broker says first."""
    reported: Any = {"product": "Test", "version": "1"}
    return frame.marshal(commands.Connection.Start(0, 9, reported, mechanisms, "en_US"), 0)


def closes(code: int, text: str) -> bytes:
    """A broker that ends it."""
    return frame.marshal(commands.Connection.Close(code, text, 0, 0), 0)


def nested(depth: int) -> bytes:
    """A Start whose table holds a table, which holds a table ..."""
    table = b""
    for _ in range(depth):
        table = b"\x01kF" + len(table).to_bytes(4) + table
    body = b"\x00\x0a\x00\x0a\x00\x09" + len(table).to_bytes(4) + table + b"\0\0\0\x05PLAIN\0\0\0\0"
    return b"\x01\0\0" + len(body).to_bytes(4) + body + b"\xce"


TUNED = start() + frame.marshal(commands.Connection.Tune(0, 131_072, 0), 0)
IN = TUNED + frame.marshal(commands.Connection.OpenOk(), 0)
BLOCKED = frame.marshal(commands.Connection.Blocked("low on memory"), 0)


async def goes_after_the_login(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Accept the login, read Channel.Open, and close."""
    writer.write(IN)
    await reader.readuntil(frame.marshal(commands.Channel.Open(), 1))
    writer.close()


@pytest.mark.parametrize(
    ("handler", "outcome", "text"),
    [
        (
            say(b"HTTP/1.1 400 Bad Request\r\n"),
            ResultKind.PROTOCOL,
            'not AMQP: received "HTTP/1.1 400 Bad Request"',
        ),
        (say(b"AMQP\x03\x01\x00\x00"), ResultKind.PROTOCOL, "unsupported AMQP version 3.1.0.0"),
        (say(b"\x01\0\0\x7f\xff\xff\xff"), ResultKind.PROTOCOL, "not AMQP: received 7 bytes of binary data"),
        (
            say(b"\x01\0\0\0\0\0\x04abcd!"),
            ResultKind.PROTOCOL,
            "not AMQP: invalid frame length",
        ),
        (say(b"\x01\0\0\0\0\0\x04abcd\xce"), ResultKind.PROTOCOL, "not AMQP: malformed frame"),
        (say(nested(3000)), ResultKind.PROTOCOL, "not AMQP: malformed frame"),
        (say(start()[:20], hang_up), ResultKind.PROTOCOL, "closed in the middle of a message"),
        (
            say(start("EXTERNAL")),
            ResultKind.INCONCLUSIVE,
            'offers SASL "EXTERNAL", not PLAIN',
        ),
        (say(start(), hang_up), ResultKind.RESET, "connection closed while logging in"),
        (
            say(closes(320, "CONNECTION_FORCED - bye")),
            ResultKind.STATUS,
            "shutting down: CONNECTION_FORCED - bye (320)",
        ),
        (
            say(TUNED + closes(320, "CONNECTION_FORCED - bye")),
            ResultKind.STATUS,
            "shutting down: CONNECTION_FORCED - bye (320)",
        ),
        (say(start() + closes(403, f"no {PASSWORD}")), ResultKind.STATUS, "login refused: no *** (403)"),
        (say(IN + BLOCKED), ResultKind.STATUS, "publishing is blocked: low on memory"),
        (
            say(IN, endless(frame.marshal(commands.Connection.Unblocked(), 0) * 500)),
            ResultKind.PROTOCOL,
            "too many frames without the expected reply",
        ),
        (
            goes_after_the_login,
            ResultKind.RESET,
            "connection closed while waiting for the result of the query",
        ),
    ],
)
def test_unexpected_responses_are_classified(handler: Handler, outcome: ResultKind, text: str) -> None:
    """Each failure has its own kind and message, and none costs time or memory."""
    result = answer(handler, queue="jobs")
    opinion = Opinion.UNKNOWN if outcome is ResultKind.INCONCLUSIVE else Opinion.DOWN
    assert (result.opinion, result.kind) == (opinion, outcome), result.text
    assert result.text.startswith(text)


def test_frames_in_single_bytes_are_understood() -> None:

    async def bytewise(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for byte in IN:
            writer.write(bytes([byte]))
            await writer.drain()
        received.append(await reader.read())

    received: list[bytes] = []
    assert answer(bytewise).facts["server"] == "Test 1"
    assert received[0].endswith(frame.marshal(commands.Connection.Close(200, "done", 0, 0), 0))


@pytest.mark.parametrize(("offered", "taken"), [(8_192, 8_192), (131_072, 65_536), (0, 65_536)])
def test_frames_are_no_larger_than_the_broker_allows(offered: int, taken: int) -> None:
    """A broker rejects clients that ask for larger frames; 0 is no limit."""
    received: list[int] = []

    async def method(reader: asyncio.StreamReader) -> Any:
        head = await reader.readexactly(7)
        return frame.unmarshal(head + await reader.readexactly(int.from_bytes(head[3:]) + 1))[2]

    async def broker(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readexactly(8)
        writer.write(frame.marshal(commands.Connection.Start(server_properties={}), 0))
        await method(reader)
        writer.write(frame.marshal(commands.Connection.Tune(2_047, offered, 60), 0))
        received.append((await method(reader)).frame_max)
        await method(reader)
        writer.write(frame.marshal(commands.Connection.OpenOk(), 0))
        await reader.read()

    result = probe_server(broker, target)
    assert (result.opinion, received) == (Opinion.UP, [taken]), result.text


def monitored(broker: RabbitMq, pattern: str, **keys: Any) -> Result:
    """The first result that matches, for a user with the grants of the guide."""
    keys = {
        "user": "monitor",
        "password": PASSWORD,
        "management": broker.management,
        "warn": "replicas >= 1",
        **keys,
    }
    return probe_until(pattern, f"amqp://127.0.0.1:{broker.port}/%2Fshop", **keys)


def test_a_quorum_queue_on_one_node(broker: RabbitMq) -> None:
    """RabbitMQ's own health check passes in this state."""
    broker.declare("orders", "quorum")
    assert broker.api("health/checks/node-is-quorum-critical")["status"] == "ok"
    result = monitored(
        broker, "^0 replicas, minimum 1; queue orders has 1 of 1 members online$", queue="orders"
    )
    assert (result.opinion, result.finding) == (Opinion.DEGRADED, "no-replica")
    monitored(broker, "classic queue jobs is on one node")


def test_trouble_with_the_management_api_is_unknown(broker: RabbitMq) -> None:
    """The broker itself works."""
    assert monitored(broker, "needs the tag `monitoring`", user="probe").opinion is Opinion.UNKNOWN
    closed = f"http://127.0.0.1:{free_port()}"
    assert monitored(broker, "management API: .*refused", management=closed).opinion is Opinion.UNKNOWN


def check_the_documented_user(broker: RabbitMq) -> None:
    """With any name of a queue; also behind a stand-in for 4.2.6, which refuses it the declaration."""
    why = "ACCESS_REFUSED - access to queue refused"
    opened = frame.marshal(commands.Channel.OpenOk(), 1)
    refusal = frame.marshal(commands.Channel.Close(403, why, 50, 10), 1)
    strict = say(IN + opened + refusal + opened + frame.marshal(commands.Channel.CloseOk(), 1))

    def refused(queue: str, user: str = "monitor") -> Result:
        return answer(strict, queue=queue, user=user, management=broker.management, publish=True)

    for name in ("zustellaufträge", "zone.* #/?%", "z" * 255):
        broker.declare(quote(name, safe=""), "classic")
        monitored(broker, "^0 messages, 0 consumers", queue=name, warn="replicas == 0")
        assert refused(name).opinion is Opinion.UP
    wait_for(lambda: refused("jobs").text.startswith("0 messages, 0 consumers"), 60, "statistics")
    missing, untagged = refused("nothing"), refused("jobs", "probe")
    assert (missing.opinion, missing.text) == (Opinion.DOWN, "no such queue: nothing")
    assert (untagged.opinion, untagged.text[:31]) == (Opinion.UNKNOWN, "grant a permission on the queue")


def test_the_documented_user_works_on_debians_rabbitmq(broker: RabbitMq) -> None:
    check_the_documented_user(broker)


@pytest.mark.full
def test_the_newest_rabbitmq(trusted: Authority, measured: Callable[[str], None]) -> None:
    with rabbitmq(trusted, prefix=downloaded("rabbitmq-server")) as newest:
        check_the_documented_user(newest)
        newest.declare("orders", "quorum")
        monitored(newest, "queue orders has 1 of 1 members online", queue="orders")
        result = see(newest, tls=True, publish=True)
    assert result.opinion is Opinion.UP, result.text
    measured(str(result.facts["server"]))


@pytest.mark.full
def test_a_cluster_loses_a_node(trusted: Authority) -> None:
    """Two of three members work, but would not survive another failure. Two mirrored copies would."""
    with rabbitmq(trusted) as a, rabbitmq(trusted, a) as b, rabbitmq(trusted, a) as c:
        for one in (b, c):
            one.control("stop_app")
            one.control("join_cluster", a.environ["RABBITMQ_NODENAME"])
            one.control("start_app")
        a.declare("orders", "quorum")
        a.declare("events", "stream")
        monitored(a, "classic queue jobs is on one node")
        a.api("policies/%2Fshop/mirror", {"pattern": "jobs", "definition": {"ha-mode": "all"}})
        monitored(a, "^logged in", warn=["replicas == 2", "failover == automatic"])
        os.kill(c.beam(), signal.SIGSTOP)
        try:
            monitored(a, "^0 replicas.*2 of 3 members online")
        finally:
            os.kill(c.beam(), signal.SIGKILL)
        for queue in ("orders", "events"):
            monitored(a, "^0 replicas.*2 of 3 members online, too few", queue=queue)
        monitored(a, "^1 replica, minimum 2", queue="jobs", warn="replicas >= 2")
        os.kill(b.beam(), signal.SIGKILL)
        monitored(a, "^queue .* accepts no messages: 1 of 3 members run", warn="replicas >= 0")
