"""The agent, which injects faults on its host on behalf of unprivileged peers, and its client.

A request names an experiment, whose steps come from the agent's own file. Each connection handles one fault,
with one line of JSON per request and response. Both ends prove through TLS that they know this agent's key.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import hmac
import logging
import ssl
from collections.abc import Callable, Mapping
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta, Struct

from watchtower.chaos.fault import Fault, FaultError
from watchtower.chaos.guardian import STEP_S
from watchtower.cluster.net.trust import Trust
from watchtower.core.formatting import clean
from watchtower.core.schema.chaos import Experiment, StopProcess
from watchtower.core.secret import Secret
from watchtower.core.settings import ClusterSettings
from watchtower.outbound.sockets import NEXT_ADDRESS_AFTER_S

PORT: Final = 7406
CONNECT_S: Final = 10.0
DEADLINE_MAX_S: Final = 3600
_KEY_PREFIX: Final = "agent-key-"

_Step = Literal["arm", "inject", "verify", "restore", "check"]
_LOG: Final = logging.getLogger(__name__)


class _Request(Struct, frozen=True):
    """A request for one step. `digest` hashes the steps in the runner's file, which the report describes."""

    step: _Step
    experiment: str
    run: Annotated[str, Meta(pattern=r"^[\w.-]{1,64}\Z")]
    digest: str
    deadline_s: Annotated[float, Meta(ge=0, le=DEADLINE_MAX_S)] = 0.0


class _Answer(Struct, frozen=True):
    """`can_verify` follows `inject`. A runner of 0.20.0 refuses to stop a process without it."""

    error: str = ""
    is_gone: bool = False
    can_verify: bool = False
    why_incomplete: str = ""


def agent_keys(cluster: ClusterSettings, host: str, port: int) -> tuple[Secret, ...]:
    """Derive a key from each cluster secret. Peers and other agents do not accept it. Raises FaultError."""
    if not cluster.secrets:
        raise FaultError("an agent's key is derived from cluster.secret, which is missing")
    purpose = f"chaos agent/{cluster.name}/{host}/{port}".encode()
    return tuple(
        Secret(_KEY_PREFIX + hmac.digest(one.reveal().encode(), purpose, "sha256").hex())
        for one in cluster.secrets
    )


def _trust(keys: tuple[Secret, ...]) -> Trust:
    if not keys or not all(one.reveal().startswith(_KEY_PREFIX) for one in keys):
        raise FaultError(
            "on this host, cluster.secret must be the agent's key and not the peers' secret: "
            "run `watchtower chaos agent ADDRESS --print-key` on a peer"
        )
    return Trust(cluster="chaos", peer="agent", secrets=keys)


def _digest(experiment: Experiment) -> str:
    steps = experiment.action, experiment.restore, experiment.check
    return hashlib.sha256(msgspec.json.encode(steps, enc_hook=Secret.reveal)).hexdigest()


class Agent:
    """Serves `experiments`. `make_fault` takes one of them and the id of a run."""

    def __init__(
        self, experiments: Mapping[str, Experiment], make_fault: Callable[[Experiment, str], Fault]
    ) -> None:
        self._experiments = experiments
        self._make_fault = make_fault

    async def listen(self, cluster: ClusterSettings, host: str, port: int) -> asyncio.Server:
        """Start to accept connections. Raises OSError and FaultError."""
        return await asyncio.start_server(
            self._serve, host, port, ssl=_trust(cluster.secrets).server, ssl_handshake_timeout=CONNECT_S
        )

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        ended = contextlib.suppress(OSError, ValueError, msgspec.DecodeError, asyncio.CancelledError)
        with contextlib.closing(writer), ended:
            try:
                await self._converse(reader, writer)
            except FaultError as error:
                _LOG.warning("refused: %s", error)
                _write(writer, _Answer(error=str(error)))

    async def _converse(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await _read_request(reader, CONNECT_S)
        experiment = self._experiments.get(request.experiment)
        if experiment is None:
            raise FaultError(f"the agent's file has no experiment {clean(request.experiment)} for this host")
        if request.digest != _digest(experiment):
            raise FaultError(
                f"{experiment.name} differs in the agent's file: update it and restart the agent"
            )
        fault = self._make_fault(experiment, request.run)
        is_armed = False
        try:
            while is_armed or request.step != "inject":
                answer = await _take_step(fault, request.step, request.deadline_s)
                _LOG.info(
                    "%s, run %s: %s: %s", experiment.name, request.run, request.step, answer.error or "done"
                )
                is_armed = request.step == "arm" and not answer.error
                _write(writer, answer)
                request = await _next_request(reader, fault)
            raise FaultError("the guardian has not been started")
        finally:
            await fault.close()


async def _read_request(reader: asyncio.StreamReader, timeout_s: float) -> _Request:
    return msgspec.json.decode(await asyncio.wait_for(reader.readline(), timeout_s), type=_Request)


async def _next_request(reader: asyncio.StreamReader, fault: Fault) -> _Request:
    """Wait for a request.

    Give up if the guardian exits, so the runner does not evaluate a fault that is gone.
    """
    for _ in range(DEADLINE_MAX_S):
        with contextlib.suppress(TimeoutError):
            return await _read_request(reader, 1.0)
        if fault.lost():
            break
    raise TimeoutError


def _write(writer: asyncio.StreamWriter, message: _Request | _Answer) -> None:
    writer.write(msgspec.json.encode(message) + b"\n")


async def _take_step(fault: Fault, step: _Step, deadline_s: float) -> _Answer:
    try:
        match step:
            case "arm":
                await fault.arm(deadline_s)
            case "inject":
                await fault.inject()
                return _Answer(can_verify=True)
            case "verify":
                return _Answer(why_incomplete=await fault.why_incomplete())
            case "restore":
                await fault.restore()
            case "check":
                return _Answer(is_gone=await fault.is_gone())
    except FaultError as error:
        return _Answer(error=str(error))
    return _Answer()


class AgentFault:
    """A fault that an agent runs."""

    def __init__(self, experiment: Experiment, cluster: ClusterSettings, run_id: str) -> None:
        self._experiment, self._cluster, self._run_id = experiment, cluster, run_id
        self._stream: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._is_untouched = False

    async def arm(self, deadline_s: float) -> None:
        """Have the agent start the guardian."""
        self._is_untouched = True
        await self._request("arm", deadline_s)

    async def inject(self) -> None:
        """Have the agent run the action."""
        self._is_untouched = False
        await self._request("inject")

    async def why_incomplete(self) -> str:
        """Have the agent verify that a process is stopped with its descendants."""
        if not isinstance(self._experiment.action, StopProcess):
            return ""
        if why := self.lost():
            raise FaultError(why)
        return clean((await self._request("verify")).why_incomplete)

    async def restore(self) -> None:
        """Have the agent restore."""
        if not self._is_untouched:
            await self._request("restore")

    async def is_gone(self) -> bool:
        """Have the agent check."""
        return self._is_untouched or (await self._request("check")).is_gone

    def lost(self) -> str:
        """The reason if the connection is closed, or else ""."""
        is_open = self._stream and not (self._stream[0].at_eof() or self._stream[1].is_closing())
        return "" if is_open else "the connection to the agent was closed"

    async def close(self) -> None:
        """Close the connection."""
        if self._stream:
            (_, writer), self._stream = self._stream, None
            writer.transport.abort()
            with contextlib.suppress(OSError):
                await writer.wait_closed()

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        if self._stream is None or self.lost():
            await self.close()
            on = self._experiment.on
            tls = _trust(agent_keys(self._cluster, on.host, on.port or PORT)).client
            async with asyncio.timeout(CONNECT_S):
                self._stream = await asyncio.open_connection(
                    on.host, on.port or PORT, ssl=tls, happy_eyeballs_delay=NEXT_ADDRESS_AFTER_S
                )
        return self._stream

    async def _request(self, step: _Step, deadline_s: float = 0.0) -> _Answer:
        experiment, answer = self._experiment, None
        try:
            reader, writer = await self._connect()
            _write(writer, _Request(step, experiment.name, self._run_id, _digest(experiment), deadline_s))
            answer = msgspec.json.decode(await asyncio.wait_for(reader.readline(), 3 * STEP_S), type=_Answer)
        except ssl.SSLError:
            raise FaultError(
                f"{experiment.on.text} uses a different key: see `watchtower chaos agent --print-key`"
            ) from None
        except (OSError, ValueError, msgspec.DecodeError):
            raise FaultError(
                f"{experiment.on.text} does not answer: is `watchtower chaos agent` running?"
            ) from None
        finally:
            # This includes cancellation: a late response would be mistaken for that of the next request.
            if answer is None:
                await self.close()
        if answer.error:
            raise FaultError(clean(answer.error))
        return answer
