"""Probes end their sessions as real servers expect. tests/cluster/test_probe_traces.py has all servers."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator

import psycopg
import pytest
from support.cluster.processes import wait_for
from support.probes.probing import at_deadline, probe_once, probe_url
from support.servers.postgres import PASSWORD, Postgres, pgbouncer, postgres
from support.servers.targets import Authority

from watchtower.config.loader import service_from_url
from watchtower.core.model import Opinion, Result


@pytest.fixture(scope="module")
def server(trusted: Authority) -> Iterator[Postgres]:
    with postgres(trusted) as running:
        yield running


@pytest.mark.parametrize("is_pooled", [False, pytest.param(True, marks=pytest.mark.full)])
def test_a_query_that_waits_for_a_lock_leaves_no_session(server: Postgres, is_pooled: bool) -> None:
    with contextlib.ExitStack() as stack:
        port = stack.enter_context(pgbouncer(server)) if is_pooled else server.port
        migration = stack.enter_context(
            psycopg.connect(host=str(server.folder), port=server.port, user="postgres")
        )
        migration.execute("lock table orders")
        keys = {"password": PASSWORD, "query": "select count(*) from orders"}
        target = service_from_url(f"postgres://probe@localhost:{port}/postgres", options=keys).target

        def probe(timeout_s: float) -> Result:
            return asyncio.run(probe_once(target, timeout_s=timeout_s))

        text = "timeout after N s while waiting for the result of the query"
        assert at_deadline(probe, text).text == text
        waiting = "select count(*) from pg_stat_activity where wait_event_type = 'Lock'"
        wait_for(lambda: server.admin(waiting) == "0", 20, "the query is cancelled")


def test_a_certificate_check_leaves_no_error_in_the_log(server: Postgres) -> None:
    log = server.folder / "log"
    before = log.stat().st_size
    assert probe_url(f"tls://localhost:{server.port}", starttls="postgres").opinion is Opinion.UP
    server.admin("select 1")
    assert b"could not" not in log.read_bytes()[before:]
