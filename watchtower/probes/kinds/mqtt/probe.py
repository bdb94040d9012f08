"""The MQTT probe: logs in, and optionally awaits a message of a topic, or one that it has published.

Each probe has a client id of its own, because a broker disconnects the older of two clients with the same
one. The id is also in the topic that it publishes to, so no probe receives the message of another.
"""

from __future__ import annotations

import asyncio
import math
import secrets
from collections.abc import Sequence
from enum import IntEnum
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import clean, plural
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.probing.conditions import Clause, Condition, is_negative
from watchtower.probes.failures import LocalError
from watchtower.probes.kinds.login import DialogueResult, has_condition
from watchtower.probes.kinds.mqtt import ANY_MESSAGE, MqttTarget, accepts_retained, has_wildcard
from watchtower.probes.kinds.mqtt.client import DISCONNECT, Client, Message, log_in
from watchtower.probes.kinds.sessions import Login, Session, run_dialogue
from watchtower.probes.net.connection import ANSWER_BYTES_MAX, Connection, excerpt, read_unless_idle
from watchtower.probes.probe import ConditionTimeoutError, Failure, Observation, ProbeRun, json_facts, unmet
from watchtower.probes.redundancy import unreadable
from watchtower.probes.tools import Tools

_NAME: Final = "watchtower"
_RANDOM_BYTES: Final = 6
"""Brokers need not accept a client id of more than 23 letters and digits."""
_FIELDS: Final = ("body", "json", "retained")
_TOPIC_SHOWN_MAX: Final = 50
_RATING_MAX_S: Final = 1.0
"""The time for the conditions of all messages together, during which the worker does nothing else."""


class _Fit(IntEnum):
    """How well a message meets the conditions, best first."""

    MEETS = 0
    WARN_UNCLEAR = 1
    WARN_FAILS = 2
    EXPECT_UNCLEAR = 3
    EXPECT_FAILS = 4


class _Candidate(Struct, frozen=True):
    message: Message
    facts: dict[str, Any]
    fit: _Fit


async def probe(target: MqttTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Log in, then publish or subscribe if configured."""
    dialogue = _Dialogue(target, run)
    login = Login(dialogue.log_in, DISCONNECT, awaits_reply=True)
    observed = await run_dialogue(target, tools, run, login, dialogue.after_login)
    return replace(observed, failure=observed.failure or dialogue.failure, source=dialogue.source)


class _Dialogue:
    """One probe. `failure` and `source` are as in Observation."""

    def __init__(self, target: MqttTarget, run: ProbeRun) -> None:
        self._target = target
        self._run = run
        self._client_id = _NAME + secrets.token_hex(_RANDOM_BYTES)
        self._rating_s = 0.0
        self._has_seen_live = self._skips_retained = self._has_skipped = False
        self.failure: Failure | None = None
        self.source = ""

    async def log_in(self, connection: Connection, _greeting: str) -> str:
        connection.begin("login")
        password = self._target.password.reveal() if self._target.password else ""
        # The probe ends before it would have to send a ping.
        keep_alive_s = math.ceil(connection.left_s()) + 1
        await log_in(connection, self._client_id, self._target.user, password, keep_alive_s)
        return "MQTT 3.1.1"

    async def after_login(self, session: Session) -> DialogueResult:
        if not (self._target.publish or self._target.topic):
            return DialogueResult(text="logged in", facts=unreadable("the service has no `topic`", *_FIELDS))
        session.connection.begin("first_byte")
        client = Client(session.connection)
        try:
            with session.connection.long_result():
                return await (self._echo(client) if self._target.publish else self._listen(client))
        # Raising these two would skip the DISCONNECT.
        except ConditionTimeoutError as error:
            return self._fail(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, f"its condition {error}")
        except LocalError as error:
            return self._fail(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, f"{error}: narrow the topic")
        except (EOFError, ConnectionError):
            if client.is_acknowledged and not self._target.publish:
                raise
            # Some brokers refuse a request in this way. Mosquitto 2.0.11 even acknowledges a message first.
            text = f"the broker closed the connection after {client.request}"
            return self._fail(Opinion.DOWN, ResultKind.RESET, f"{text}; the user may lack a permission")

    async def _echo(self, client: Client) -> DialogueResult:
        parent = (self._target.topic or _NAME).removesuffix("/")
        topic = f"{parent}/{self._client_id}"
        payload = self._client_id.encode()
        await client.subscribe(topic)
        while not client.is_acknowledged:
            await client.receive()
        await client.publish(topic, payload)
        while message := await self._next(client):
            if (message.topic, message.payload) == (topic, payload):
                facts = unreadable("`publish` awaits only its own message", *_FIELDS)
                return DialogueResult(text="published message came back", facts=facts)
        hint = f"the user may lack permission to write or read {_shown(parent)}/+"
        return self._time_out(client, "the published message did not come back", hint)

    async def _listen(self, client: Client) -> DialogueResult:
        run = self._run
        await client.subscribe(self._target.topic)
        chosen = await self._choose(client)
        if chosen is None:
            topic = _shown(self._target.topic)
            if self._has_skipped:
                text = f"only a retained message on {topic}, which outlives its device"
                return self._fail(
                    Opinion.DOWN, ResultKind.TIMEOUT, f"{text}; to accept it, expect `{ANY_MESSAGE}`"
                )
            hint = "none was published, or the user may not read it"
            return self._time_out(client, f"no message on {topic}", hint)
        message = chosen.message
        what = f"{'retained message' if message.is_retained else 'message'} on {_shown(message.topic)}"
        if chosen.fit is not _Fit.MEETS:
            lacks_live = has_condition(run, "retained") and not self._has_seen_live
            self.source = f"no live message within the timeout; {what}" if lacks_live else what
        return DialogueResult(text=f"{what} ({plural(message.size_bytes, 'byte')})", facts=chosen.facts)

    async def _choose(self, client: Client) -> _Candidate | None:
        """The message that decides, or None if none arrives that counts."""
        needs_live = not accepts_retained(self._target.topic, self._run.conditions)
        forbids_only = _forbids_only(self._run)
        self._skips_retained = needs_live and not forbids_only
        if (first := await self._next(client)) is None:
            return None
        if not forbids_only:
            return await self._best(client, self._rated(first))
        worst = await self._worst(client, self._rated(first))
        if not needs_live or self._has_seen_live or worst.fit is _Fit.EXPECT_FAILS:
            return worst
        self._skips_retained = self._has_skipped = True
        if (live := await self._next(client)) is None:
            return None
        return max(self._rated(live), worst, key=lambda candidate: candidate.fit)

    async def _best(self, client: Client, best: _Candidate) -> _Candidate:
        """The first message that meets the conditions, or else the latest of those that come closest."""
        while best.fit is not _Fit.MEETS:
            try:
                message = await self._next(client)
            except LocalError:
                # So many messages of one topic show its state. Of several, the right one may be yet to come.
                if has_wildcard(self._target.topic) and best.fit >= _Fit.EXPECT_UNCLEAR:
                    raise
                break
            if message is None:
                break
            best = min(self._rated(message), best, key=lambda candidate: candidate.fit)
        return best

    async def _worst(self, client: Client, latest: _Candidate) -> _Candidate:
        """The worst of the retained messages. A pause or a live message ends them."""
        worst = latest
        is_of_several = has_wildcard(self._target.topic)
        while is_of_several and latest.message.is_retained and worst.fit is not _Fit.EXPECT_FAILS:
            try:
                message = await self._next(client, is_awaited=False)
            except TimeoutError:  # no time is left for a whole pause
                break
            if message is None:
                break
            latest = self._rated(message)
            worst = max(worst, latest, key=lambda candidate: candidate.fit)
        return worst

    async def _next(self, client: Client, *, is_awaited: bool = True) -> Message | None:
        """The next message. None after a pause or, if it `is_awaited`, shortly before the deadline."""

        async def message() -> Message:
            # One chunk can hold hundreds of messages, whose conditions must not starve other probes.
            await asyncio.sleep(0)  # noqa: TID251 - yields to the event loop
            while (packet := await client.receive()) is None or (packet.is_retained and self._skips_retained):
                self._has_skipped |= packet is not None
            return packet

        if self._rating_s > _RATING_MAX_S:
            raise LocalError(f"the probe tests messages for at most {_RATING_MAX_S:.0f} s")
        overhead_s = self._run.overhead_s
        received = await read_unless_idle(message, self._run, is_awaited=is_awaited)
        if is_awaited:
            # The wait stays in the duration. Otherwise each probe of a service with a standing warning would
            # seem overdue, and make the other peers probe too.
            self._run.overhead_s = overhead_s
        return received

    def _rated(self, message: Message) -> _Candidate:
        run = self._run
        arrived_s = run.elapsed_s()
        # A time in a message that was long awaited is later than the start of the probe.
        facts = {"now": run.begun.wall + arrived_s, **run.times(), **_facts(message)}
        fit = _fit({"ip": run.ip, **facts}, run)
        self._rating_s += run.elapsed_s() - arrived_s
        self._has_seen_live |= not message.is_retained
        return _Candidate(message, facts, fit)

    def _time_out(self, client: Client, missing: str, hint: str) -> DialogueResult:
        within = f"within the timeout of {self._run.budget_s:.1f} s"
        if not client.is_acknowledged:
            missing = f"the broker did not acknowledge {client.request}"
            # RabbitMQ 3.10 ignores a message that the user may not publish.
            hint = "it hangs, or the user lacks a permission"
        return self._fail(Opinion.DOWN, ResultKind.TIMEOUT, f"{missing} {within}; {hint}")

    def _fail(self, opinion: Opinion, kind: ResultKind, text: str) -> DialogueResult:
        self.failure = Failure(opinion, kind, text)
        return DialogueResult(text=text)


def _forbids_only(run: ProbeRun) -> bool:
    """Whether the conditions only say what a message must not be. A `warn` cannot weaken `expect`."""
    lines = _of_messages(run.expect) or _of_messages(run.warn)
    clauses = [clause for line in lines for clause in line.clauses if _is_of_message(clause)]
    return bool(clauses) and all(is_negative(clause) and clause.field != "retained" for clause in clauses)


def _of_messages(lines: Sequence[Condition]) -> list[Condition]:
    return [line for line in lines if any(map(_is_of_message, line.clauses))]


def _is_of_message(clause: Clause) -> bool:
    return clause.field.startswith(_FIELDS)


def _fit(facts: dict[str, Any], run: ProbeRun) -> _Fit:
    for lines, unclear, fails in (
        (run.expect, _Fit.EXPECT_UNCLEAR, _Fit.EXPECT_FAILS),
        (run.warn, _Fit.WARN_UNCLEAR, _Fit.WARN_FAILS),
    ):
        if failed := unmet(_of_messages(lines), facts):
            return fails if any(one.is_certain for one in failed) else unclear
    return _Fit.MEETS


def _facts(message: Message) -> dict[str, Any]:
    body = message.payload.decode("utf-8", "replace")
    facts = {"body": body, "retained": message.is_retained}
    if len(message.payload) == message.size_bytes:
        return {**facts, **json_facts(body)}
    why = f"only its first {ANSWER_BYTES_MAX // 1024} KiB are read"
    return {**facts, "body.cut": why, **unreadable(why, "json")}


def _shown(topic: str) -> str:
    return clean(excerpt(topic), _TOPIC_SHOWN_MAX)
