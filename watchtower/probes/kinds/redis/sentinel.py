"""What Sentinel knows: where the primary is, and whether it could promote a replica.

Replicas are not counted here: Sentinel keeps dead ones in `num-slaves`, and CKQUORUM is OK without any.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.addresses import parse_endpoint
from watchtower.core.keys import InvalidValue
from watchtower.core.model import Opinion
from watchtower.probes.failures import FAILURES, ProtocolError, RefusalError, failure
from watchtower.probes.kinds.login import DialogueResult
from watchtower.probes.kinds.redis import RedisTarget
from watchtower.probes.kinds.redis.cluster import permitted_node
from watchtower.probes.kinds.redis.replication import RedisReplica, address_of, of_primary
from watchtower.probes.kinds.redis.resp import integer, log_in, login_as, run_command
from watchtower.probes.kinds.sessions import Session, open_session, run_dialogue
from watchtower.probes.kinds.writes import ASK_AGAIN_S
from watchtower.probes.net.connection import Connection
from watchtower.probes.probe import Failure, ProbeRun, auxiliary_run, format_address
from watchtower.probes.redundancy import Redundancy

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

_PROMOTION: Final = (("SLAVEOF",), ("CONFIG",), ("CLIENT",), ("MULTI", "-"), ("EXEC", "-"))
"""The commands that promote a replica, each with a wrong number of arguments so that it does not run."""
_REPLICA_MAX_S: Final = 2.0


class SentinelView(Struct, frozen=True, kw_only=True):
    """The replies of one Sentinel. `refused` says why it gave nothing but the primary's address."""

    primary: tuple[str, int]
    has_quorum: bool = False
    replicas: tuple[dict[str, str], ...] = ()
    refused: str = ""


async def ask_sentinels(target: RedisTarget, tools: Tools, run: ProbeRun) -> SentinelView | Failure:
    """The view of the first Sentinel that has its quorum or, failing that, of any Sentinel.

    A Sentinel that is cut off from the others misses failovers.
    """
    addresses = list(dict.fromkeys([*target.endpoints(), *target.sentinels]))
    views, failures = [], []
    for host, port in addresses:
        # Half of the timeout is left for the primary.
        with auxiliary_run(tools.clock, run.budget_s / 2 / len(addresses)) as auxiliary:
            try:
                async with asyncio.timeout(auxiliary.budget_s):
                    answer = await _ask(
                        replace(target, host=host, port=port, more_hosts=()), tools, auxiliary
                    )
            except FAILURES as error:
                answer = failure(error, auxiliary)
        run.overhead_s += auxiliary.elapsed_s()
        if isinstance(answer, Failure):
            text = f"Sentinel {format_address((host, port))}: {answer.text}"
            # A closed Sentinel does not show that the primary is unreachable.
            failures.append(replace(answer, text=text, is_unanswered=False))
        elif answer.has_quorum:
            return answer
        else:
            views.append(answer)
    if views:
        return views[0]
    return next((one for one in failures if one.opinion is Opinion.UNKNOWN), failures[0])


async def _ask(target: RedisTarget, tools: Tools, run: ProbeRun) -> SentinelView | Failure:
    if target.sentinel_password is not None:
        target = replace(target, user=target.sentinel_user, password=target.sentinel_password)

    async def dialogue(session: Session) -> DialogueResult:
        connection = session.connection
        try:
            view = await _view(connection, target.master)
        except RefusalError as error:
            # Log in only on demand, because most Sentinels have no password and refuse a login.
            if "NOAUTH" not in str(error):
                raise
            await log_in(connection, target.user, target.password)
            view = await _view(connection, target.master)
        return DialogueResult(text="", facts={"view": view})

    observed = await run_dialogue(
        target, tools, run, login_as(target.sentinel_user, target.sentinel_password), dialogue
    )
    return observed.failure or observed.facts["view"]


async def _view(connection: Connection, master: str) -> SentinelView:
    connection.begin("query")
    named = await run_command(
        connection, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", master, otherwise="not a Sentinel"
    )
    if len(named.values) != 2:
        raise RefusalError(f"monitors no master named {master}")
    try:
        view = SentinelView(primary=parse_endpoint(format_address(named.values)))
    except InvalidValue:
        raise ProtocolError("names a primary without a valid address") from None
    command = "REPLICAS"
    try:
        reply = await run_command(connection, "SENTINEL", command, master)
        view, command = replace(view, replicas=_records(reply.values)), "CKQUORUM"
        await run_command(connection, "SENTINEL", command, master)
    except RefusalError as error:
        if "NOQUORUM" in str(error):
            return view
        return replace(view, refused=f"Sentinel denied access: grant +sentinel|{command.lower()}")
    return replace(view, has_quorum=True)


def _records(values: Sequence[str]) -> tuple[dict[str, str], ...]:
    """Split names and values into records, each of which begins with `name`."""
    records: list[dict[str, str]] = []
    for key, value in zip(values[::2], values[1::2], strict=False):
        if key == "name" or not records:
            records.append({})
        records[-1][key] = value
    return tuple(records)


def with_sentinel(replicas: Sequence[RedisReplica], view: SentinelView) -> Redundancy:
    """The redundancy of a primary with these replicas, which Sentinel monitors."""
    found = of_primary(replicas)
    if not found.replicas:
        return found
    if not view.has_quorum:
        return replace(found, failover_note="too few Sentinels are left to agree on a failover")
    works = {replica.name: not replica.fault for replica in replicas}
    candidates = [
        row
        for row in view.replicas
        if row.get("flags") == "slave"
        # Until Sentinel has read a replica's INFO, it lists no run id and only the default priority.
        and row.get("runid")
        and _rank(row)[0]
        # Sentinel may know by address a replica that the primary knows by name.
        and works.get(address_of(row), row.get("master-link-status") == "ok")
    ]
    if not candidates:
        return replace(found, failover_note="Sentinel cannot reach any replica with a priority above 0")
    successor = address_of(min(candidates, key=_rank))
    return replace(found, failover="automatic", successor=successor, failover_note="")


def _rank(row: dict[str, str]) -> tuple[int, int, str]:
    """Sentinel promotes by lowest priority, then highest offset, then run id."""
    priority, offset = (integer(row.get(key, "")) or 0 for key in ("slave-priority", "slave-repl-offset"))
    return priority, -offset, row.get("runid", "")


class Promotion:
    """Whether a replica has the commands that Sentinel sends it in one transaction.

    Redis rejects an unknown command before it looks at login and grants, so the replica gets no password.
    It counts each rejection as an error, so the answers are kept.
    """

    def __init__(self) -> None:
        self._missing: dict[str, str] = {}
        """By run id: renaming a command takes a restart."""
        self._valid_until_boot = float("-inf")

    async def missing_command(
        self, replica: dict[str, str], primary: Connection, target: RedisTarget, tools: Tools, run: ProbeRun
    ) -> str:
        """A command that the replica lacks, or "". If it does not say, it is taken to be like its primary."""
        if run.begun.boot >= self._valid_until_boot:
            self._missing, self._valid_until_boot = {}, run.begun.boot + ASK_AGAIN_S
        if (run_id := replica["runid"]) not in self._missing:
            run.enter("")
            with auxiliary_run(tools.clock, min(_REPLICA_MAX_S, run.left_s() / 2)) as auxiliary:
                try:
                    async with asyncio.timeout(auxiliary.budget_s):
                        self._missing[run_id] = await _missing_at(replica, target, tools, auxiliary)
                except (*FAILURES, InvalidValue):
                    self._missing[run_id] = await _missing_command(primary)
            run.overhead_s += auxiliary.elapsed_s()
        return self._missing[run_id]


async def _missing_at(replica: dict[str, str], target: RedisTarget, tools: Tools, run: ProbeRun) -> str:
    endpoint = parse_endpoint(format_address((replica.get("ip", ""), replica.get("port", ""))))
    node = await permitted_node(target, endpoint, tools) if target.nodes else target
    connection = (await open_session(node, endpoint, tools, run, login_as("", None))).connection
    try:
        return await _missing_command(connection)
    finally:
        connection.hang_up()


async def _missing_command(connection: Connection) -> str:
    for command in _PROMOTION:
        try:
            await run_command(connection, *command)
        except RefusalError as error:
            if "unknown command" in str(error):
                return command[0]
            if "NOAUTH" in str(error):
                raise
    return ""
