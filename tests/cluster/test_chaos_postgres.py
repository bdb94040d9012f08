"""The shop of the guide, with a real PostgreSQL, whose backends serve the connections of its pool."""

from __future__ import annotations

import json
import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from support.children import started
from support.cli.commands import Done, watchtower
from support.cluster.processes import wait_for
from support.ports import free_ports
from support.servers import daemons, pooled_shop
from support.servers.postgres import Postgres, postgres
from support.servers.targets import Authority

pytestmark = pytest.mark.timeout(300)

CONFIG = """
services:
  db: postgres://trusted@127.0.0.1:{db.port}/postgres
  shop:
    url: http://127.0.0.1:{shop}/healthz
    needs: {{service: db, degraded: orders from a cache}}
    warn: json.breakers.db == closed
chaos:
  db-hangs:
    environment: staging
    action: stop process {db.folder}/data/postmaster.pid
    for: 10s
    expect: [db is down, shop is not down]
defaults: {{interval: 2s}}
http:
  listen: 127.0.0.1:{peer}
  tokens: {{me: {{scope: admin, token: a-token-of-the-tests-0123}}}}
probe: {{after_boot: 0s}}
"""
Ask = Callable[..., Done]


@pytest.fixture
def db(tmp_path: Path) -> Iterator[Postgres]:
    with postgres(Authority(tmp_path), settings="max_connections = 50\n") as server:
        yield server


@pytest.fixture
def ask(request: pytest.FixtureRequest, db: Postgres, tmp_path: Path) -> Iterator[Ask]:
    """Runs a command beside a peer that sees everything up. The parameter is the kind of shop."""
    shop, peer = free_ports(2)
    (tmp_path / "watchtower.yaml").write_text(CONFIG.format(db=db, shop=shop, peer=peer))
    environ = dict.fromkeys(("XDG_STATE_HOME", "TMPDIR"), str(tmp_path))

    def run(*arguments: str) -> Done:
        done = watchtower(*arguments, cwd=tmp_path, **environ)
        sys.stdout.write(f"$ watchtower {' '.join(arguments)}\n{done.stderr}{done.stdout}")
        return done

    with ExitStack() as stack:
        app = [sys.executable, pooled_shop.__file__, str(shop), str(db.port), request.param]
        stack.enter_context(daemons.running(app, shop))
        command = [sys.executable, "-m", "watchtower", "run"]
        stack.enter_context(started(command, cwd=tmp_path, env=os.environ | environ))
        wait_for(lambda: "could run now" in run("chaos", "plan", "db-hangs").stdout, 90, "the peer", 1)
        yield run


def checklist_status(ask: Ask) -> str:
    items = json.loads(ask("audit", "--checklist", "--json").stdout)["checklist"]
    return next(item["status"] for item in items if item["topic"] == "experiments")


@pytest.mark.parametrize("ask", ["plain"], indirect=True)
def test_without_a_fallback_the_experiment_fails(ask: Ask) -> None:
    done = ask("chaos", "run", "db-hangs")
    assert done.returncode == 1
    assert "FAILED. shop went down: db is a single point of failure for it. Db is running" in done.stdout
    assert checklist_status(ask) == "fail"


@pytest.mark.full
@pytest.mark.parametrize("ask", ["fallback"], indirect=True)
def test_with_a_fallback_it_is_proven(ask: Ask) -> None:
    done = ask("chaos", "run", "db-hangs")
    assert (done.returncode, "PASSED. db is down, shop is not down." in done.stdout) == (0, True)
    assert "Proven by db-hangs" in ask("audit").stdout
    assert checklist_status(ask) == "pass"


@pytest.mark.full
@pytest.mark.parametrize("ask", ["plain"], indirect=True)
def test_backends_that_somebody_continues_prove_nothing(ask: Ask, db: Postgres, tmp_path: Path) -> None:
    """The shop has no fallback, and stays up."""
    backends = db.admin("select pid from pg_stat_activity where application_name = 'shop'").split()
    command = [sys.executable, "-m", "watchtower", "chaos", "run", "db-hangs", "--json"]
    environ = os.environ | dict.fromkeys(("XDG_STATE_HOME", "TMPDIR"), str(tmp_path))
    with (
        (tmp_path / "run.json").open("w") as output,
        started(command, cwd=tmp_path, env=environ, stdout=output) as runner,
    ):
        for pid in backends:
            status = Path(f"/proc/{pid}/status")
            wait_for(lambda status=status: "(stopped)" in status.read_text(), 60, "the stop", 0.01)
            os.kill(int(pid), signal.SIGCONT)
        assert runner.wait(120) == 3
    run = json.loads((tmp_path / "run.json").read_text())
    assert (run["outcome"], run["restored"], run["proves"]) == ("aborted", "yes", [])
    assert "The run proved nothing: process" in ask("chaos", "show", run["id"]).stdout
    assert "Proven by" not in ask("audit").stdout
    assert checklist_status(ask) != "pass"
