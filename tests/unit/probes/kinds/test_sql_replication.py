"""What real servers on one machine do not show: wrong clocks, cut links, other versions, hostile rows."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import pytest
from support.history.builders import SetClock

from watchtower.core.secret import Secret
from watchtower.probes.failures import ProtocolError, RefusalError
from watchtower.probes.kinds.mysql import MysqlTarget
from watchtower.probes.kinds.mysql import replication as mysql
from watchtower.probes.kinds.postgres import replication as postgres
from watchtower.probes.kinds.sql_replication import Record, Select, number, read_in_time
from watchtower.probes.probe import ProbeRun
from watchtower.probes.redundancy import LogPositions


def answering(**rows: Record) -> Select:
    """A server that answers with the row whose key is in the statement. `variables` become a row each."""

    async def select(query: str) -> list[Record]:
        if "variables" in query:
            return [{"variable_name": name, "value": value} for name, value in rows["variables"].items()]
        return [row for word, row in rows.items() if word in query.replace(" ", "_")]

    return select


def test_lag_by_position_is_never_too_high() -> None:
    """And exact for the newest and the oldest positions, however long the log is watched."""
    positions = LogPositions()
    for second in range(1, 1_001):
        positions.add(second, second)
    assert [positions.lag_s(at, 1_000) for at in (0, 989, 1_000)] == [999, 10, 0]
    assert all(positions.lag_s(at, 1_000) < 1_000 - at for at in range(1_000))
    positions.add(5, 1_001)
    assert positions.lag_s(5, 1_002) == 0, "the log was reset"


@pytest.mark.parametrize(
    ("age_s", "replies", "counted"),
    [
        pytest.param(5, "abc", [1, 1, 1], id="idle"),
        pytest.param(5, "aaa", [1, 1, 0], id="hung while idle"),
        pytest.param(600, "abc", [0, 1, 1], id="its clock is behind"),
        pytest.param(-600, "aaa", [1, 1, 0], id="hung, and its clock is ahead"),
    ],
)
def test_replies_of_an_idle_standby(age_s: int, replies: str, counted: list[int]) -> None:
    """Probes 20 s apart; each letter is the timestamp of the last reply."""
    clock, seen = SetClock(), []
    replication = postgres.PostgresReplication(clock)
    for reply in replies:
        select = answering(
            may_read={"may_read": "t", "reply_every_s": "10"},
            sync_state={"state": "streaming", "replied": reply, "reply_age_s": str(age_s)},
        )
        seen.append(asyncio.run(replication.read(select, ProbeRun(clock, clock.boot + 60)))["replicas"])
        clock.pass_s(20)
    assert seen == counted


def test_a_replica_that_is_cut_off_says_it_is_not_behind() -> None:
    """Its position says otherwise, also across files of the log."""
    status = {
        "source_server_id": "1",
        "replica_io_running": "Yes",
        "replica_sql_running": "Yes",
        "seconds_behind_source": "0",
        "source_log_file": "binlog.000001",
        "read_source_log_pos": "900",
    }

    @contextlib.asynccontextmanager
    async def connect(*_: object) -> AsyncIterator[Select]:
        yield answering(variables={"server_id": "2", "version": "8.0.36"}, replica_status=status)

    clock, lags = SetClock(), []
    replication = mysql.MysqlReplication(clock, connect, [("replica", 3306)])
    log_end = {"file": "binlog.000002", "position": "4"}
    select = answering(variables={"server_id": "1", "version": "8.4.0"}, binary_log_status=log_end)
    for _ in range(2):
        lags.append(asyncio.run(replication.read(select, ProbeRun(clock, clock.boot + 60)))["lag"])
        clock.pass_s(20)
    assert lags == [0, 20]


@pytest.mark.parametrize(
    ("states", "replicas", "failover"),
    [
        ("ONLINE ONLINE ONLINE", 2, "automatic"),
        ("ONLINE ONLINE RECOVERING", 1, "automatic"),
        ("ONLINE ONLINE UNREACHABLE", 0, "none"),
        ("ONLINE ONLINE UNREACHABLE UNREACHABLE", 0, "none"),
        ("ONLINE", 0, "none"),
        ("OFFLINE", 0, "none"),
    ],
)
def test_group_replication(states: str, replicas: int, failover: str) -> None:
    members = [{"member_state": one, "is_self": str(int(not at))} for at, one in enumerate(states.split())]
    found = mysql.group_redundancy(members)
    assert (found.replicas, found.failover) == (replicas, failover)


def test_aurora_mysql() -> None:
    """Its readers follow no binary log, and the row of a deleted one stays."""
    instances = [
        {"server_id": "a", "session_id": "MASTER_SESSION_ID"},
        {"server_id": "b", "lag_ms": "20", "silent_s": "1"},
        {"server_id": "deleted", "lag_ms": "900000", "silent_s": "600"},
    ]

    async def select(query: str) -> Any:
        others = answering(variables={"version": "8.0.39", "aurora_version": "3.08.0"})
        return instances if "replica_host_status" in query else await others(query)

    clock = SetClock()
    facts = asyncio.run(
        mysql.MysqlReplication(clock, None, []).read(select, ProbeRun(clock, clock.boot + 60))
    )
    assert [facts[one] for one in ("replicas", "lag", "failover", "failover.to")] == [
        1,
        0.02,
        "automatic",
        "b",
    ]


def test_an_arbitrator_votes_and_is_no_replica() -> None:
    status = {
        "cluster_size": "3",
        "cluster_status": "Primary",
        "ready": "ON",
        "incoming_addresses": "a:1,,b:1",
    }
    found = mysql.galera_redundancy({f"wsrep_{name}": value for name, value in status.items()})
    assert (found.replicas, found.failover) == (1, "automatic")


@pytest.mark.parametrize("text", ["", "NaN", "inf", "1e999", "9" * 99, "²"])
def test_invalid_numbers_are_refused(text: str) -> None:
    """Python would read some of them."""
    with pytest.raises(ProtocolError):
        number({"lag": text}, "lag")


@pytest.mark.parametrize(
    ("error", "why"),
    [(RefusalError("no hunter2"), "no ***"), (EOFError(), "connection closed"), (None, "timeout while")],
)
def test_a_failed_reading_is_unknown(error: Exception | None, why: str) -> None:

    async def reading() -> dict[str, Any]:
        if error:
            raise error
        return await asyncio.Future[dict[str, Any]]()

    clock, target = SetClock(), MysqlTarget(host="db", port=3306, password=Secret("hunter2"))
    facts = asyncio.run(read_in_time(reading(), target, ProbeRun(clock, clock.boot + 0.01)))
    assert facts["replicas.unclear"].startswith(why)
    assert "replicas" not in facts
