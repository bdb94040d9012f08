"""`watchtower chaos` with three real peers, a real Redis, and two web apps that use it.

`shop` has a circuit breaker and `login` has none. Each has a Redis of its own.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from support.cli.commands import Done, watchtower
from support.cluster.processes import Cluster, running, wait_for
from support.ports import free_ports
from support.servers import daemons, web_app
from support.servers.redis import redis
from support.servers.sshd import ssh_login
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(400)

DEADLINE_S = 40
SERVICES = """
cache: {{url: 'redis://127.0.0.1:{cache.port}', interval: 2s, timeout: 2s}}
sessions: {{url: 'redis://127.0.0.1:{sessions.port}', interval: 2s, timeout: 2s}}
shop:
  url: http://127.0.0.1:{shop}/
  needs: {{service: cache, degraded: slower}}
  warn: json.breaker == closed
  interval: 3s
  timeout: 3s
login: {{url: 'http://127.0.0.1:{login}/', needs: sessions, interval: 3s, timeout: 3s}}
"""
CHAOS = """
chaos:
  cache-down:
    environment: staging
    action: stop process {cache.pid}
    expect: [shop is degraded, login is up, 1 alert about cache]
    for: 15s
    pause: 0s
  sessions-down:
    environment: staging
    action: kill -STOP {sessions.pid}
    restore: kill -CONT {sessions.pid}
    expect: [login is up, 1 alert about sessions]
    pause: 0s
  by-ssh:
    environment: staging
    on: ssh://127.0.0.1:{ssh}
    action: stop process {cache.pid}
    expect: [shop is degraded, 1 alert about cache]
    for: 30s
    deadline: {deadline_s}s
    pause: 0s
  wrong-restore:
    environment: staging
    action: kill -STOP {sessions.pid}
    restore: kill -0 {sessions.pid}
    expect: [login is up, 1 alert about sessions]
    recover: 8s
  stuck:
    action: mkdir -p {folder}/fault/obstacle
    restore: rmdir {folder}/fault
    expect: [login is up]
    environment: production
    for: 3s
    pause: 0s
"""


class Site:
    """The peers, what they monitor, and the receiver of their alerts."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.folder, self.sink = folder, stack.enter_context(HttpSink())
        self.cache, sessions = stack.enter_context(redis()), stack.enter_context(redis())
        ssh, path = stack.enter_context(ssh_login(folder))
        shop, login = free_ports(2)
        for port, server, kind in ((shop, self.cache, "breaker"), (login, sessions, "plain")):
            stack.callback(os.kill, server.pid, signal.SIGCONT)
            app = [sys.executable, web_app.__file__, str(port), str(server.port), kind]
            stack.enter_context(daemons.running(app, port))
        self.cluster = Cluster(
            folder,
            services=SERVICES.format(cache=self.cache, sessions=sessions, shop=shop, login=login),
            notify=f"hook: json://127.0.0.1:{self.sink.port}/",
            extra=CHAOS.format(
                cache=self.cache, sessions=sessions, ssh=ssh, folder=folder, deadline_s=DEADLINE_S
            ),
        )
        self._environ = dict.fromkeys(("WT_DISK", "XDG_STATE_HOME", "TMPDIR"), str(folder)) | {
            "PATH": path,
            "WT_HTTP": f"127.0.0.1:{self.cluster.http['a']}",
            "WATCHTOWER_CONFIG": str(self.cluster.file("a")),
        }
        stack.enter_context(running(self.cluster, timeout_s=90))
        for name in ("cache", "sessions", "shop", "login"):
            self.cluster.wait_verdict(name, "up", timeout_s=90)

    def ask(self, *arguments: str) -> Done:
        """Run a command to its end."""
        done = watchtower(*arguments, cwd=self.folder, timeout_s=200, **self._environ)
        sys.stdout.write(f"$ watchtower {' '.join(arguments)}\n{done.stderr}{done.stdout}")
        return done

    @contextmanager
    def in_the_middle(self) -> Iterator[subprocess.Popen[bytes]]:
        """A runner whose fault is in place."""
        command = [sys.executable, "-m", "watchtower", "chaos", "run", "by-ssh"]
        with subprocess.Popen(command, cwd=self.folder, env=os.environ | self._environ) as runner:
            try:
                wait_for(self.is_broken, 60, "the fault")
                yield runner
            finally:
                runner.kill()

    def is_broken(self) -> bool:
        """Whether the cache is stopped, according to the kernel."""
        return "State:\tT" in Path(f"/proc/{self.cache.pid}/status").read_text()

    def last_run(self) -> dict[str, Any]:
        """The latest run in the ledger."""
        doc = self.cluster.get(next(iter(self.cluster.processes)), "/api/v1/chaos/runs", timeout_s=20)
        return dict(doc["runs"][-1])

    def titles(self, part: str) -> list[str]:
        """The titles with `part` that the receiver has got."""
        return [one.json["title"] for one in self.sink.received if part in one.json["title"]]

    def wait_alert(self, text: str) -> None:
        """Until the receiver has a message with `text`."""
        wait_for(lambda: any(text in json.dumps(one.json) for one in self.sink.received), 90, text)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    """Everything is up."""
    with ExitStack() as stack:
        yield Site(stack, tmp_path)


def test_an_app_with_a_breaker_degrades_with_one_alert(site: Site) -> None:
    """The alerts are counted at their receiver."""
    done = site.ask("chaos", "run", "cache-down", "--json")
    run = json.loads(done.stdout)
    assert (done.returncode, run["outcome"], run["restored"], run["proves"]) == (0, "held", "yes", ["cache"])
    kinds = list(dict.fromkeys(event["kind"] for event in run["events"]))
    assert kinds == ["fault", "first_peer", "majority", "delivered", "restored", "resolved"]
    assert len(site.titles("")) - len(site.titles("[RECOVERED]")) == 1
    assert not site.is_broken()
    assert (
        site.ask("chaos", "show", run["id"], "--markdown").stdout == (site.folder / run["report"]).read_text()
    )
    assert run["id"] in site.ask("chaos", "list").stdout


@pytest.mark.full
def test_an_app_without_one_falls_and_the_run_names_the_cause(site: Site) -> None:
    """The plan predicts it, and afterwards the audit knows it."""
    assert "login DOWN" in site.ask("chaos", "plan", "sessions-down").stdout
    day = datetime.now(UTC).date()
    done = site.ask("chaos", "run", "sessions-down")
    assert done.returncode == 1
    assert done.stdout.splitlines()[-1].startswith(
        "FAILED. login went down: sessions is a single point of failure for it. "
        "Sessions is running again (checked)."
    )
    site.wait_alert("single point of failure")
    audit = site.ask("audit").stdout
    is_past_midnight = datetime.now(UTC).date() != day
    assert "proven by sessions-down, today" in audit or (
        is_past_midnight and f"proven by sessions-down on {day}" in audit
    )


@pytest.mark.parametrize(
    "victims",
    [
        pytest.param("runner", marks=pytest.mark.full),
        pytest.param("alerter", marks=pytest.mark.full),
        "runner+alerter",
        pytest.param("ssh", marks=pytest.mark.full),
    ],
)
def test_the_fault_is_gone_after_a_kill(site: Site, victims: str, is_timed: bool) -> None:
    """Within the deadline and 5 s, with one alert or a marked repeat."""
    with site.in_the_middle() as runner:
        promised_wall = site.last_run()["started_wall"] + DEADLINE_S + 5
        site.wait_alert("[DOWN] cache")
        if "alerter" in victims:
            site.cluster.kill(site.cluster.alerter())
        if "runner" in victims:
            runner.kill()
        if victims == "ssh":
            os.kill(
                int(subprocess.check_output(["pgrep", "-P", str(runner.pid), "-x", "ssh"])), signal.SIGKILL
            )
        wait_for(lambda: not site.is_broken(), DEADLINE_S, "the fault is gone")
        if is_timed:
            assert time.time() <= promised_wall
        assert runner.wait(150) == (-signal.SIGKILL if "runner" in victims else 3)
    wait_for(lambda: site.last_run()["restored"] == "yes", 120, "recorded as restored", 0.5)
    assert site.last_run()["outcome"] == "interrupted"
    site.wait_alert("[RECOVERED] cache")
    _, *repeats = (one.json for one in site.sink.received if "[DOWN] cache" in one.json["title"])
    assert all("may be a repeat" in json.dumps(one) for one in repeats)


@pytest.mark.parametrize("how", [pytest.param("signal", marks=pytest.mark.full), "command"])
def test_an_abort_restores(site: Site, how: str) -> None:
    """By a signal to the runner, or through the ledger."""
    with site.in_the_middle() as runner:
        if how == "signal":
            runner.terminate()
        else:
            assert site.ask("chaos", "run", "sessions-down", "--force", "a second one").returncode == 3
            assert site.ask("chaos", "abort").returncode == 0
        assert runner.wait(150) == 3
    assert not site.is_broken()
    assert site.last_run()["summary"].startswith("Stopped by")


def test_a_restore_that_fails_three_times_pages_until_it_is_repeated(site: Site) -> None:
    """`chaos restore` resolves the alert only when it succeeds."""
    assert site.ask("chaos", "run", "stuck").returncode == 2  # production, and not confirmed
    assert not (site.folder / "fault").exists()
    done = site.ask("chaos", "run", "stuck", "--yes")
    assert (done.returncode, done.stdout.count(" of 3\n")) == (4, 3)
    site.wait_alert("after 3 attempts")
    assert site.ask("chaos", "restore", "--yes").returncode == 4
    (site.folder / "fault/obstacle").rmdir()
    assert site.ask("chaos", "restore", "--yes").returncode == 0
    assert not (site.folder / "fault").exists()
    site.wait_alert("[RECOVERED]")


@pytest.mark.full
def test_a_restore_that_succeeds_without_effect_is_not_believed(site: Site) -> None:
    """The probes are the check of a command that has none."""
    done = site.ask("chaos", "run", "wrong-restore")
    assert done.returncode == 4
    assert "NOT RESTORED: still down after the restore: sessions" in done.stdout
    assert done.stdout.count("  login is down ") == 1
    assert site.ask("chaos", "restore", "--yes").returncode == 4
