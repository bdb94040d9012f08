"""What PostgreSQL and MySQL share when they read their replication: rows, replicas and the time limit.

The database has answered by then, so nothing that fails here makes it down.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import listed, span
from watchtower.core.probing.redundancy import FIELDS
from watchtower.probes.failures import FAILURES, ProtocolError, failure
from watchtower.probes.kinds.login import LoginTarget, without_password
from watchtower.probes.probe import ProbeRun
from watchtower.probes.redundancy import Redundancy, unreadable

Record = Mapping[str, str]
"""A row by lower-case column name, without its NULLs."""
Select = Callable[[str], Awaitable[Sequence[Record]]]
"""Runs a statement on an open connection."""

AURORA_SILENT_S: Final = 60
"""Aurora keeps the rows of instances that were deleted, renamed or cloned, but stops updating them."""
_TIME_SHARE: Final = 0.9
_NUMBER: Final = re.compile(r"-?[0-9]{1,20}(\.[0-9]{1,20})?")
_TEXTS: Final = (".note", ".unclear", "failover.to")


class SqlReplica(Struct, frozen=True, kw_only=True):
    """A replica. It counts unless it has a `problem`, which continues a sentence that begins with `name`."""

    name: str
    problem: str = ""
    lag_s: float = 0.0


def redundancy_of(replicas: Sequence[SqlReplica], notes: Sequence[str] = ()) -> Redundancy:
    """The redundancy of a primary with these replicas, of which the first that works is the successor."""
    working = [replica for replica in replicas if not replica.problem]
    problems = [f"{replica.name} {replica.problem}" for replica in replicas if replica.problem]
    return Redundancy(
        replicas=len(working),
        lag_s=round(max((0.0, *(replica.lag_s for replica in replicas))), 3),
        failover="manual" if working else "none",
        successor=working[0].name if working else "",
        note=listed([*problems, *notes], 3),
        failover_note="the server does not promote a replica itself" if working else "no working replica",
    )


def aurora_redundancy(instances: Sequence[Record]) -> Redundancy:
    """The redundancy of Aurora's instances. Its readers share the writer's storage and replay no log."""
    if not instances:
        raise ProtocolError("Aurora lists no instances to this user; use an `rds` service")
    readers = []
    for row in instances:
        name, silent_s = row.get("server_id", "a reader"), number(row, "silent_s")
        if row.get("session_id") == "MASTER_SESSION_ID":
            continue
        if silent_s > AURORA_SILENT_S:
            readers.append(SqlReplica(name=name, problem=f"has not reported for {span(round(silent_s))}"))
        else:
            readers.append(SqlReplica(name=name, lag_s=number(row, "lag_ms") / 1000))
    found = redundancy_of(readers)
    if not found.replicas or len(readers) == len(instances):  # a secondary region has no writer
        return found
    # The choice follows the promotion tiers, which only the API of RDS knows.
    candidates = listed(sorted(reader.name for reader in readers if not reader.problem), 4)
    return replace(found, failover="automatic", successor=candidates, failover_note="")


async def read_in_time(
    reading: Awaitable[dict[str, Any]], target: LoginTarget, run: ProbeRun, *more_fields: str
) -> dict[str, Any]:
    """The facts of `reading`, or unknown ones if it fails. It does not count towards the response time."""
    run.enter("")
    began_s = run.elapsed_s()
    try:
        async with asyncio.timeout(run.left_s() * _TIME_SHARE):
            facts = await reading
    except TimeoutError:
        facts = unreadable("timeout while reading the replication status", *FIELDS, *more_fields)
    except FAILURES as error:
        why = str(error) if isinstance(error, ProtocolError) else failure(error, run).text
        facts = unreadable(why, *FIELDS, *more_fields)
    run.overhead_s += run.elapsed_s() - began_s
    return {
        name: without_password(fact, target) if name.endswith(_TEXTS) else fact
        for name, fact in facts.items()
    }


def record_of(names: Iterable[str], values: Iterable[str | None]) -> Record:
    """A row from its column names and values."""
    return {name: value for name, value in zip(names, values, strict=False) if value is not None}


def single_row(records: Sequence[Record]) -> Record:
    """The row of a query that always has one. Raises ProtocolError."""
    if len(records) != 1:
        raise ProtocolError(f"its replication status has {len(records)} rows instead of 1")
    return records[0]


def number(record: Record, column: str) -> float:
    """A numeric column; 0 for NULL. Raises ProtocolError."""
    text = record.get(column, "0")
    if not _NUMBER.fullmatch(text):
        raise ProtocolError(f"`{column}` of its replication status is not a number")
    return float(text) if "." in text else int(text)
