"""Whether a Redis primary refuses writes, for lack of replicas, memory or a working disk.

INFO does not show `min-replicas-to-write`, and a grant of CONFIG GET would reveal passwords. Where INFO gives
cause, the server is therefore sent a write that changes nothing: LPUSHX never creates its key.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Mapping
from typing import Final

from watchtower.core.formatting import plural
from watchtower.probes.failures import RefusalError
from watchtower.probes.kinds.redis.resp import integer, run_command
from watchtower.probes.kinds.writes import ASK_AGAIN_S, STALLED_S
from watchtower.probes.net.connection import Connection
from watchtower.probes.probe import ProbeRun

_EMPTY_WRITE: Final = ("LPUSHX", "watchtower:nothing", "")
_GOOD_REPLICAS: Final = "min_slaves_good_slaves"
"""INFO has this field only while the server requires replicas."""
_FIELDS: Final = re.compile(
    rf"\n(role|run_id|{_GOOD_REPLICAS}|errorstat_NOREPLICAS|rdb_\w+|aof_last_write_status"
    r"|used_memory|maxmemory\w*|mem_not_counted_for_evict|db[0-9]+):([^\r\n]*)"
)
"""The lines of INFO that this module reads. Splitting all two hundred would add a tenth to each probe."""
_EXPIRING_KEYS: Final = re.compile(r"keys=[0-9]+,expires=[1-9]")
_NEARLY_FULL: Final = 0.9
_HANGS: Final = "HANGS"
"""In place of an error code: CLIENT PAUSE and FAILOVER hold writes back."""


class WriteRefusals:
    """What the probes of one service know about the writes that its primary refuses."""

    def __init__(self) -> None:
        self._next_write_boot = float("-inf")
        self._before: Mapping[str, str] = {}
        self._refuses_clients = False

    async def why_blocked(self, connection: Connection, run: ProbeRun, *, is_named_primary: bool) -> str:
        """Why writes are refused, or "". Raises FAILURES."""
        reply = await run_command(connection, "INFO")
        info = dict(_FIELDS.findall(f"\n{reply.value}"))
        if info.get("role") == "slave" and is_named_primary:
            return "not accepting writes: the primary that Sentinel names is a replica"
        if info.get("role") != "master" or not (causes := _possible_causes(info)):
            self._before = {}
            return ""
        self._compare(info)
        code = await self._try_write(connection, run, causes)
        if code is None:
            code = self._likely_error(info) or await _ping_error(connection, causes)
        why = {**causes, _HANGS: "a write gets no answer"}.get(code)
        return f"not accepting writes: {why}" if why else ""

    async def _try_write(self, connection: Connection, run: ProbeRun, codes: Collection[str]) -> str | None:
        """One of `codes`, _HANGS, or "" if the write is accepted. None if the probe may not write here."""
        if run.begun.boot < self._next_write_boot:
            return None
        try:
            async with asyncio.timeout(STALLED_S):
                await run_command(connection, *_EMPTY_WRITE)
        except TimeoutError:
            return _HANGS
        except RefusalError as error:
            if code := _code_in(error, codes):
                return code
            # The grant is missing, or another node of the cluster has the key.
            self._next_write_boot = run.begun.boot + ASK_AGAIN_S
            return None
        return ""

    def _compare(self, info: Mapping[str, str]) -> None:
        """A client's NOREPLICAS stands until a write succeeds or a replica returns."""
        before, self._before = self._before, info

        def has_grown(field: str) -> bool:
            return _number(info, field) > _number(before, field)

        is_same_server = bool(before) and before.get("run_id") == info.get("run_id")
        if not is_same_server or has_grown(_GOOD_REPLICAS) or has_grown("rdb_changes_since_last_save"):
            self._refuses_clients = False
        elif has_grown("errorstat_NOREPLICAS"):
            self._refuses_clients = True

    def _likely_error(self, info: Mapping[str, str]) -> str:
        """The error that a write would get, as far as INFO shows it."""
        if info.get(_GOOD_REPLICAS) == "0" or self._refuses_clients:
            return "NOREPLICAS"
        if _memory_share(info) > 1 and not _can_evict(info):
            return "OOM"
        return "MISCONF" if info.get("aof_last_write_status") == "err" else ""


async def _ping_error(connection: Connection, codes: Collection[str]) -> str:
    """INFO does not show whether a failed snapshot stops writes, but then PING is refused too."""
    if "MISCONF" in codes:
        try:
            await run_command(connection, "PING")
        except RefusalError as error:
            return _code_in(error, codes)
    return ""


def _code_in(error: RefusalError, codes: Collection[str]) -> str:
    return next((word for word in str(error).split() if word in codes), "")


def _possible_causes(info: Mapping[str, str]) -> dict[str, str]:
    """The errors that a write could get, each with its explanation."""
    causes = {}
    if _GOOD_REPLICAS in info:
        good = plural(_number(info, _GOOD_REPLICAS), "good replica")
        causes["NOREPLICAS"] = f"{good}, fewer than min-replicas-to-write"
    if _memory_share(info) > _NEARLY_FULL and not _can_evict(info):
        causes["OOM"] = "maxmemory is reached, and no key can be evicted"
    if "err" in (info.get("rdb_last_bgsave_status"), info.get("aof_last_write_status")):
        causes["MISCONF"] = "it cannot save to disk"
    return causes


def _can_evict(info: Mapping[str, str]) -> bool:
    policy = info.get("maxmemory_policy", "")
    if policy.startswith("volatile"):
        return any(_EXPIRING_KEYS.match(value) for value in info.values())
    return policy != "noeviction"


def _memory_share(info: Mapping[str, str]) -> float:
    limit_bytes = _number(info, "maxmemory")
    used_bytes = _number(info, "used_memory") - _number(info, "mem_not_counted_for_evict")
    return used_bytes / limit_bytes if limit_bytes else 0.0


def _number(info: Mapping[str, str], field: str) -> int:
    return integer(info.get(field, "").removeprefix("count=")) or 0
