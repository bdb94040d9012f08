"""`watchtower audit`: its output and exit codes, and `--probe` against real servers."""

from __future__ import annotations

import asyncio
import json
import re
import time
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from msgspec.structs import replace
from support.cli.commands import watchtower
from support.cluster.processes import wait_for
from support.core.experiments import FAILED, HELD, shop_settings
from support.ports import free_port
from support.servers.redis import redis
from support.servers.targets import HttpServer, http

from watchtower.cli.audit import remember_run
from watchtower.cli.main import main
from watchtower.core.records.chaos import Run

pytestmark = pytest.mark.timeout(300)

FILE = Path("watchtower.yaml")
SHOP = """
cluster:
  name: prod
  secret: 8f3a1c9e7b2d4f60a5c8e1b3d7f90246aa17
  peers:
    a: {raft: "a.invalid:1", http: "http://a.invalid", zone: eu-west-1a}
    b: {raft: "b.invalid:1", http: "http://b.invalid", zone: eu-west-1a}
    c: {raft: "c.invalid:1", http: "http://c.invalid", zone: eu-west-1a}
notify:
  ops: slack://T0/B0/X0
services:
  redis: {url: "redis://cache.invalid", zone: z}
  shop: {url: "http://shop.invalid", needs: [{service: redis, degraded: carts from the database}]}
  login: {url: "http://login.invalid", needs: [redis]}
  api: {url: "http://api.invalid", needs: [redis]}
"""
# The audit asks the peers, of which none runs.
SHOP = re.sub(r"http://[abc]\.invalid", lambda _: f"http://127.0.0.1:{free_port()}", SHOP)
MITIGATED = SHOP.replace("zone: z", "mitigation: 'a | <img src=x> [b](c)'")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The working directory, with the shop's file."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("WATCHTOWER_CONFIG", raising=False)
    FILE.write_text(SHOP)


def audit(*options: str) -> Result:
    """Run the command in this process."""
    return CliRunner().invoke(main, ["audit", *options], catch_exceptions=False)


def probed(topic: str) -> tuple[str, list[str]]:
    """The status of a line of the checklist after probing, and the rules behind it."""
    doc = json.loads(audit("--probe", "--json").stdout)
    (status,) = (one["status"] for one in doc["checklist"] if one["topic"] == topic)
    return status, [one["rule"] for one in doc["findings"] if one["topic"] == topic]


def test_the_file_is_enough(tmp_path: Path) -> None:
    """The first lines name the cache and watchtower's own weaknesses."""
    done = watchtower("audit", cwd=tmp_path)
    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert done.stderr.startswith("Note: this reads only the file watchtower.yaml")
    assert done.stdout.splitlines()[:2] == [
        "redis       single point of failure: affects 3 of 4 services (shop, login, api). No mitigation.",
        "watchtower  all three peers are in eu-west-1a; every alert goes through one Slack",
    ]


def test_a_malformed_token_does_not_change_the_exit_code(monkeypatch: pytest.MonkeyPatch) -> None:
    """The audit of a file needs no token."""
    monkeypatch.setenv("WATCHTOWER_TOKEN", "two words")
    done = audit()
    assert done.exit_code == 1
    assert "Cannot query the peers" in done.stderr


def test_what_if() -> None:
    done = audit("--without", "redis")
    assert (done.exit_code, done.stdout) == (
        0,
        "down: login, api      degraded: shop (carts from the database)\n",
    )
    assert json.loads(audit("--without", "z", "--json").stdout)["down"] == ["redis", "login", "api"]
    assert audit("--without", "api,login").stdout == "nothing else is down or degraded\n"


def test_a_map_is_judged_by_its_own_edges() -> None:
    """Both wrong claims are found, and the file in the same folder is left out."""

    def first_line(**entry) -> tuple[int, str]:
        Path("map.json").write_text(
            json.dumps({"redis": {"dependents": ["a", "b"], "mitigation": "m", **entry}})
        )
        done = audit("--map", "map.json")
        return done.exit_code, done.stdout.splitlines()[0]

    assert first_line(isSPOF=False)[1].endswith("The map wrongly sets isSPOF to false.")
    code, line = first_line(isSPOF=True)
    assert code == 1
    assert line.endswith("(a, b). Mitigation: m. Never proven: run an experiment.")
    assert first_line(isSPOF=True, degradedBehavior={"a": "slow", "b": "slow"}) == (
        1,
        (
            "redis: marked isSPOF, but according to the map all 2 dependents only degrade. "
            "Never proven: run an experiment."
        ),
    )


def test_exit_codes() -> None:
    """Accepted risks are clean, the checklist has its own result, and a map without needs is incomplete."""
    accepted = "audit: {accepted: [{part: watchtower, owner: ann, until: 2999-01-01, reason: budget}]}"
    FILE.write_text(MITIGATED + accepted)
    assert (audit().exit_code, audit("--checklist").exit_code) == (0, 1)
    assert "(accepted by ann until 2999-01-01: budget)" in audit().stdout
    FILE.write_text(f"services: {{a: 'http://a.invalid'}}\n{accepted}")
    assert audit().exit_code == 3


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ("--without reddis", "did you mean `redis`?"),
        ("--without redis --checklist", "cannot be combined with"),
        ("--json --markdown", "choose one"),
        ("--config missing.yaml", "missing.yaml"),
        ("--map watchtower.yaml", "JSON"),
        ("--since missing.json", "No such file"),
        ("--since watchtower.yaml", "not the output of"),
    ],
)
def test_a_usage_error_is_not_a_finding(options: str, why: str) -> None:
    """It exits with 2 and says why."""
    done = audit(*options.split())
    assert (done.exit_code, done.stdout) == (2, "")
    assert why in done.stderr


def test_changes_since_the_last_run_or_a_saved_one() -> None:
    """The saved one may come from PowerShell."""
    Path("old.json").write_text(audit("--json").stdout, encoding="utf-16")
    assert "No changes since" in audit().stdout
    FILE.write_text(MITIGATED)
    assert "redis: was open, now a note" in audit().stdout
    assert "No changes since" in audit().stdout
    assert "redis: was open, now a note" in audit("--since", "old.json").stdout


def test_the_audit_works_without_a_place_for_state(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(FILE.resolve()))
    done = audit("--json")
    assert json.loads(done.stdout)["result"] == "findings"
    assert "Cannot save the result" in done.stderr


def test_text_does_not_become_markdown() -> None:
    """A mitigation adds no column, tag or link."""
    FILE.write_text(MITIGATED)
    (row,) = (one for one in audit("--markdown").stdout.splitlines() if one.startswith("| redis"))
    assert row.count(" | ") == 6
    assert "<img" not in row
    assert "[b]" not in row


@pytest.mark.parametrize("claim", ["warn: [replicas >= 1]", "mitigation: a replica takes over"])
def test_claimed_replicas_are_counted(claim: str) -> None:
    """Without a replica the claim is a finding, with one it passes, and without an answer it is unknown."""
    with redis() as primary:
        FILE.write_text(
            f"services: {{db: {{url: 'redis://127.0.0.1:{primary.port}', zone: [x, y], {claim}}}}}"
        )
        assert probed("replicas") == ("fail", ["redundancy-missing"])
        with redis(None, f"replicaof 127.0.0.1 {primary.port}"):
            wait_for(lambda: probed("replicas") == ("pass", []), 60, "the replica counts", 0.3)
    assert probed("replicas") == ("unknown", [])


@pytest.mark.parametrize(
    ("state", "expected"), [("closed", ("pass", [])), ("open", ("fail", ["breaker-open"]))]
)
def test_breakers_are_read(state: str, expected: tuple) -> None:
    """Other conditions that fail are not taken for a breaker."""

    def ask(port: int) -> tuple:
        warn = "[json.breakers.redis == closed, status == 201]"
        FILE.write_text(f"services: {{shop: {{url: 'http://127.0.0.1:{port}/', warn: {warn}}}}}")
        return probed("breakers")

    async def serve() -> tuple:
        async with HttpServer(
            {"/": http(200, json.dumps({"breakers": {"redis": state}}).encode())}
        ) as server:
            return await asyncio.to_thread(ask, server.port)

    assert asyncio.run(serve()) == expected


@pytest.mark.parametrize(
    ("runs", "text"),
    [
        ([HELD, FAILED], "single point of failure for login: proven by trial"),
        ([FAILED, replace(HELD, experiment="kill-peer")], "failure for login: proven by trial"),
        ([replace(FAILED, fell=())], "trial failed on"),
        ([FAILED, replace(HELD, proves=(), summary=". No mitigation is proven: x failed.")], "but x failed"),
        ([FAILED, HELD], "pass     recent experiments"),
    ],
)
def test_runs_count_without_a_peer(tmp_path: Path, runs: list[Run], text: str) -> None:
    """Only a new run of the failed experiment can clear its failure."""
    settings = shop_settings(tmp_path, f"  kill-peer: {{}}\nhttp: {{listen: '127.0.0.1:{free_port()}'}}")
    for run in runs:
        remember_run(settings, replace(run, started_wall=time.time()))
    result = audit("--checklist")
    assert text in result.stdout
    assert "cached on this machine" in result.stderr
