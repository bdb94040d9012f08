"""A team with default settings upgrades from 0.20.0, with the steps of the changelog and without them.

It has a file in git, a pipeline that applies it, a colleague's service, synced services, jobs and a scraper.
"""

from __future__ import annotations

import json
import os
import re
import secrets
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import requests
from compat.release import RELEASES, ROOT
from compat.shop import without_slow_peers
from support.cluster.processes import ADMIN_TOKEN, Cluster, wait_for
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(600)

RELEASE = next(one for one in RELEASES if one.name == "ac2e706")
UPGRADING = " ".join((ROOT / "CHANGELOG.md").read_text().split("\n## 0.21.0")[1].split("\n### ")[1].split())
PING_KEY = "ping-me-0123456789abcdef"
FILE = """\
cluster:
  name: prod
  secret: ${{file:secrets/cluster}}
  peers: {peers}
http:
  listen: ${{WT_HTTP}}
  ping_key: {key}
  tokens:
    admin: {{scope: admin, token: {token}}}
storage: {{path: '${{WT_DISK}}'}}
allow: {{files: [secrets]}}
notify: {{hook: 'json://127.0.0.1:{hook}/'}}
alerting: {{timezone: Europe/Berlin}}
defaults: {{interval: 2s, timeout: 2s}}
services:
  shop:
    url: {site}/shop
    title: Shop
    expect:
      - status == 200
      - not body contains “Fatal error”
  intranet:
    url: {site}/intranet
    expect:
      - time < 5s
  airflow:
    url: {site}/health
  backup:
    heartbeat: 15 3 * * *
  planned:
    heartbeat: 10s
    grace: 1s
chaos:
  cache-off:
    action: POST {site}/off
    restore: POST {site}/on
    expect: shop is up
"""
STEPS = {
    "  tokens:\n": ("    ", 'prometheus: {scope: read, token: "${file:secrets/prometheus}"}'),
    "      - time < 5s\n": ("      - ", "status == 401"),
    "/health\n": ("    ", "warn: health in up degraded down unknown"),
    "    heartbeat: 15 3 * * *\n": ("    ", "tz: UTC"),
    "    grace: 1s\n": ("    ", "enabled: false"),
    "  cache-off:\n": ("    ", "environment: staging"),
}
"""After which line the changelog's words are added, and with which indentation."""
AIRFLOW = {"metadatabase": {"status": "healthy"}, "scheduler": {"status": "unhealthy"}}


class Site(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = json.dumps(AIRFLOW if self.path == "/health" else "Welcome").encode()
        self.send_response(self.server.codes.get(self.path, 200))
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class Team(Cluster):
    """The peers have the first commit of the file. `checkout` is what the pipeline applies."""

    def __init__(self, folder: Path, site: ThreadingHTTPServer, hook: HttpSink) -> None:
        self.site, self.hook, self.url = site, hook, f"http://127.0.0.1:{site.server_port}"
        self.checkout = folder / "git/watchtower.yaml"
        self._old = RELEASE.unpack_code(folder / "release")
        super().__init__(folder, services="", notify="")
        (folder / "secrets").mkdir()
        shutil.copy(folder / "secret", folder / "secrets/cluster")
        shutil.copytree(folder / "secrets", folder / "git/secrets")
        shutil.copy(self.file("a"), self.checkout)

    def configure(self, peer: str, **_: Any) -> None:
        peers = {
            name: {"raft": f"127.0.0.1:{self.raft[name]}", "http": f"http://127.0.0.1:{self.http[name]}"}
            for name in self.names
        }
        values = {"peers": json.dumps(peers), "key": PING_KEY, "token": ADMIN_TOKEN}
        self.file(peer).write_text(FILE.format(hook=self.hook.port, site=self.url, **values))

    def get(self, peer: str, path: str, *, timeout_s: float = 10.0, token: str = ADMIN_TOKEN) -> Any:
        return super().get(peer, path, timeout_s=timeout_s, token=token)

    def _code(self, *, is_old: bool) -> dict[str, str]:
        return {"PYTHONPATH": str(self._old if is_old else ROOT), "PYTHONSAFEPATH": "1"}

    def command(self, line: str, *, is_old: bool = False) -> tuple[int, str]:
        """Run in the checkout."""
        environ = {"WT_HTTP": f"127.0.0.1:{self.http['a']}", "WT_DISK": str(self.disk("a"))}
        environ |= {"XDG_STATE_HOME": str(self.folder), **self._code(is_old=is_old)}
        done = subprocess.run(
            [sys.executable, "-m", "watchtower", *line.split()],
            env=os.environ | environ,
            cwd=self.checkout.parent,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=180,
            check=False,
        )
        return done.returncode, done.stdout + done.stderr

    def succeed(self, line: str, *, is_old: bool = False) -> str:
        code, output = self.command(line, is_old=is_old)
        assert code == 0, output
        return output

    def edit(self, old: str, new: str) -> None:
        text = self.checkout.read_text()
        assert old in text
        self.checkout.write_text(text.replace(old, new, 1))

    def launch(self, *peers: str, is_old: bool) -> None:
        self.environ |= {peer: self._code(is_old=is_old) for peer in peers}
        self.start(*peers)
        self.wait_ready(timeout_s=90)
        wait_for(lambda: all(row["eligible"] for row in self.get("a", "/api/v1/peers")["peers"]), 60, "votes")
        self.wait_verdict("shop", "up", timeout_s=60)

    def upgrade(self) -> Iterator[str]:
        for peer in self.names:
            self.stop(peer, timeout_s=60)
            self.launch(peer, is_old=False)
            yield peer
        self.wait_command_version(60)

    def scrape(self, peer: str, token: str = "") -> requests.Response:
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        return requests.get(f"http://127.0.0.1:{self.http[peer]}/metrics", headers=headers, timeout=30)

    def ping(self, peer: str) -> None:
        requests.get(
            f"http://127.0.0.1:{self.http[peer]}/ping/{PING_KEY}/backup", timeout=30
        ).raise_for_status()

    def statuses(self) -> dict[str, str]:
        services = self.get("a", "/api/v1/services")["services"]
        return {one["name"]: one["verdict"] for one in services if not one["name"].startswith("peer/")}

    def alerts(self) -> dict[str, str]:
        """The text of what was sent, by service. Notices of a revision wake nobody."""
        sent = (one for one in without_slow_peers(self.hook.received) if one.json["kind"] != "revision")
        return {
            (member.get("service") or one.json["title"]): one.body
            for one in sent
            for member in one.json.get("members") or [one.json.get("incident") or {}]
        }


@pytest.fixture
def team(tmp_path: Path) -> Iterator[Team]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Site) as site, HttpSink() as hook:
        site.codes = {"/intranet": 401}
        threading.Thread(target=site.serve_forever, daemon=True).start()
        made = Team(tmp_path, site, hook)
        try:
            made.launch(*made.names, is_old=True)
            made.ping("a")
            made.edit("title: Shop", "title: Web shop")
            made.succeed("apply watchtower.yaml --yes", is_old=True)
            login = "--set auth.basic.user=probe --set auth.basic.password=typed-Pa55word"
            made.succeed(f"service add blog {made.url}/blog {login}", is_old=True)
            (tmp_path / "found.yaml").write_text(f"services: {{wiki: '{made.url}/wiki'}}")
            made.succeed(f"service sync inventory {tmp_path}/found.yaml", is_old=True)
            for name in ("blog", "wiki", "intranet", "airflow"):
                made.wait_verdict(name, "up", timeout_s=60)
            assert made.scrape("a").status_code == 200
            yield made
        finally:
            made.kill()
            site.shutdown()


def test_with_the_steps_nobody_is_paged_and_all_stays_monitored(team: Team) -> None:
    assert "`watchtower config pull`" in UPGRADING
    team.succeed("config pull", is_old=True)
    code, output = team.command("check")
    assert code == 1
    for key in (
        "http.anonymous_read",
        "chaos.cache-off",
        "services.intranet",
        "services.shop",
        "services.backup",
    ):
        assert key in output

    assert [team.command(f"probe {name}")[0] for name in ("blog", "airflow", "intranet")] == [0, 1, 2]

    token = secrets.token_hex(32)
    for folder in (team.folder, team.checkout.parent):
        (folder / "secrets/prometheus").write_text(token)
    for line, (indentation, words) in STEPS.items():
        assert f"`{words}`" in UPGRADING
        team.edit(line, f"{line}{indentation}{words}\n")
    team.edit("“Fatal error”", '"Fatal error"')
    assert json.loads(team.succeed("check --json").splitlines()[0])["changed"] == []
    team.succeed("apply watchtower.yaml --yes", is_old=True)

    all_up = dict.fromkeys(("shop", "intranet", "airflow", "backup", "blog", "wiki"), "up")
    for peer in team.upgrade():
        team.ping(peer)
        wait_for(lambda: team.statuses() == all_up, 60, f"all up after the upgrade of {peer}")
        assert all('service="wiki"' in team.scrape(one, token).text for one in team.names)

    team.edit("title: Web shop", "title: The shop")
    team.succeed("apply watchtower.yaml --yes")
    (team.folder / "backup.key").write_text(secrets.token_hex(32))
    team.succeed(f"cluster backup {team.folder}/saved --secrets-key {team.folder}/backup.key")
    wait_for(lambda: team.statuses() == all_up, 60, "all up after the pipeline")
    assert team.alerts() == {}

    team.site.codes |= dict.fromkeys(("/shop", "/intranet", "/health", "/blog", "/wiki"), 503)
    wait_for(lambda: team.alerts().keys() == all_up.keys() - {"backup"}, 90, "an alert for each site")


@pytest.mark.full
def test_without_them_each_break_is_an_error_that_names_its_step_or_a_true_alert(team: Team) -> None:
    for peer in team.upgrade():
        team.ping(peer)
    wait_for(lambda: team.alerts().keys() >= {"intranet", "airflow", "planned"}, 60, "the alerts")
    # Until the last peer is upgraded, a warning about the cluster may name the job.
    assert team.alerts().keys() - {"cluster"} == {"intranet", "airflow", "planned"}
    assert "status == 401" in team.alerts()["intranet"]
    assert "scheduler" in team.alerts()["airflow"]
    assert {name for name, status in team.statuses().items() if status == "up"} == {
        "shop",
        "backup",
        "blog",
        "wiki",
    }

    refused = team.scrape("a")
    assert (refused.status_code, "scope read under http.tokens" in refused.text) == (401, True)
    team.edit("title: Web shop", "title: The shop")
    for line, step in {
        "check": "(?s)straight quotes.*tz",
        "apply watchtower.yaml --yes": "(?s)blog.*config pull",
        f"cluster backup {team.folder}/saved": "--secrets-key",
        "chaos run cache-off --force outage": "environment: staging",
    }.items():
        code, output = team.command(line)
        assert code != 0
        assert re.search(step, output), output
    assert team.command("apply watchtower.yaml --yes", is_old=True)[0] != 0
    team.file("a").write_text(team.file("a").read_text().replace("title: Shop", "title: Store"))
    with pytest.raises(OSError, match="watchtower apply"):
        team.act("a", "/-/reload")
    team.succeed(f"service sync inventory {team.folder}/found.yaml")
    assert {"blog", "wiki"} <= team.statuses().keys()
