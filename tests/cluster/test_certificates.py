"""Forty sites with one wildcard certificate and one whose certificate lasts 12 hours, at a real nginx."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, running, wait_for
from support.servers.daemons import nginx
from support.servers.targets import Authority
from support.sinks.http import HttpSink
from support.sinks.pager import Pager

pytestmark = pytest.mark.timeout(600)

# With a variable in its name, nginx reads a certificate at each handshake.
SERVERS = """
server {{
  listen {{0}} ssl; listen {{1}} ssl;
  ssl_certificate {folder}/$server_port.pem; ssl_certificate_key {folder}/$server_port.pem;
  location / {{ return 200; }}
}}
"""
SECTIONS = """
routes: [{match: {service: 'peer/*'}, notify: rest}, {notify: [pager, chat]}]
status_pages: {public: {title: Shop, services: {site0: Shop, strict: Strict}}}
"""
SITES = [f"site{number}" for number in range(39)]


class Estate:
    """The sites, three peers, a chat and a pager. `strict` has its own condition on the certificate."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path, defaults: str) -> None:
        self.folder, self.authority = folder, Authority(folder)
        self.chat, self.pager = stack.enter_context(HttpSink()), stack.enter_context(Pager())
        rest = stack.enter_context(HttpSink())
        self.ports, _ = stack.enter_context(nginx(folder, SERVERS.format(folder=folder), 2))
        self.install(0, "*.shop.test", begins_days=-80, ends_days=10)
        self.install(1, "short.test", begins_days=-8 / 24, ends_days=4 / 24)
        wide, short, ca = *self.ports, self.authority.ca_file
        keys = f"address: 127.0.0.1, ca: {ca}"
        services = [f"{name}: {{url: 'https://{name}.shop.test:{wide}/', {keys}}}" for name in SITES]
        services += [
            f"mail: {{url: 'tls://127.0.0.1:{wide}', server_name: mail.shop.test, ca: {ca}}}",
            f"short: {{url: 'tls://127.0.0.1:{short}', server_name: short.test, ca: {ca}}}",
            f"strict: {{url: 'https://a.shop.test:{wide}/', {keys}, warn: cert.expires > 21d, alert: rest}}",
        ]
        self.cluster = Cluster(
            folder,
            services="\n".join(services),
            notify=f"chat: slack://xoxb-1-2-example/#ops?server={self.chat.url}\n"
            f"pager: {self.pager.channel_url}\nrest: json://127.0.0.1:{rest.port}/",
            extra=SECTIONS + defaults,
        )
        stack.enter_context(running(self.cluster, timeout_s=90))

    def install(self, server: int, name: str, **days: float) -> None:
        self.authority.pem(name, **days).rename(self.folder / f"{self.ports[server]}.pem")

    def posts(self) -> list[str]:
        posted = (item for item in self.chat.received if item.path.endswith("chat.postMessage"))
        return [item.json["text"].splitlines()[0] for item in posted]

    def listed(self, peer: str) -> list[dict]:
        return self.cluster.get(peer, "/api/v1/certificates")["certificates"]

    def command(self, *words: str) -> subprocess.CompletedProcess[str]:
        command = [
            sys.executable,
            "-m",
            "watchtower",
            *words,
            "--url",
            f"http://127.0.0.1:{self.cluster.http['a']}",
        ]
        return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.fixture(
    params=["defaults: {interval: 2s}", pytest.param("", marks=pytest.mark.full, id="default timers")]
)
def estate(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Estate]:
    with contextlib.ExitStack() as stack:
        yield Estate(stack, tmp_path, request.param)


def test_one_warning_for_the_wildcard_and_none_for_the_short_certificate(estate: Estate) -> None:
    cluster = estate.cluster
    (warning,) = wait_for(estate.posts, 90, "the warning")
    assert "[EXPIRING] certificate *.shop.test expires in 9.9 days (mail, site0 and 38 more)" in warning
    cluster.wait_verdict("strict", "degraded", timeout_s=60)

    short, wildcard = estate.listed("b")
    assert (short["name"], short["services"], short["incident"]) == ("short.test", ["short"], None)
    assert (len(wildcard["services"]), wildcard["notifies"]) == (41, ["chat"])
    assert estate.listed("a") == estate.listed("c") == [short, wildcard]
    assert json.loads(estate.command("certificates", "--json").stdout)["certificates"] == [short, wildcard]
    assert estate.command("status", "site0", "mail", "short").returncode == 0
    assert cluster.get("a", "/api/v1/status")["summary"]["degraded"] == 1

    estate.install(1, "short.test", begins_days=-0.001, ends_days=0.5)
    cluster.kill(restarted := cluster.alerter())
    estate.install(0, "*.shop.test", begins_days=-1, ends_days=89)
    cluster.start(restarted)
    wait_for(lambda: estate.posts()[1:], 200, "the renewal")
    assert "[RENEWED] certificate *.shop.test" in estate.posts()[1]
    peer = cluster.alerter()
    wait_for(
        lambda: short not in estate.listed(peer), 60, "the short-lived certificate is renewed too", every_s=1
    )
    assert len(estate.posts()) == 2
    assert estate.pager.received == []

    public = cluster.get(peer, "/status/public/status.json")
    assert cluster.get(peer, "/api/v1/uptime/strict")["windows"]["24h"]["degraded_s"] > 0
    assert (public["status"], public["outages"]) == ("operational", [])
    assert {row["days"][-1]["status"] for row in public["components"]} == {"operational"}
    assert not any("Traceback" in cluster.log(name) for name in "abc")
