"""All disks are lost after changes in the browser. The operator has the first file, and a backup."""

from __future__ import annotations

import json
import re
import signal
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode

import pytest
from support.cluster.operating import Operated, new_secret
from support.cluster.processes import ADMIN_TOKEN, PEERS, Target, running, wait_for
from support.sinks.http import HttpSink

from watchtower.cluster.storage import snapshot

pytestmark = [pytest.mark.timeout(600), pytest.mark.full]

REVISIONS = "/api/v1/config/revisions"
SECRETS = ("team-hunter2", "shop-hunter2", "dog-hunter2")


class Site(Operated):
    """Three peers. Channel `team` and service `shop`, which alerts only there, come from the forms."""

    def __init__(self, folder: Path, target: Target, shop: Target, sink: HttpSink) -> None:
        super().__init__(folder, url=target.url, sink_port=sink.port)
        self.sink, self.shop = sink, shop
        self.team_url = f"json://127.0.0.1:{sink.port}/team-hunter2"
        self.backup, self.key = str(folder / "backup"), folder / "key"
        self.key.write_text(new_secret())

    def save(self, noun: str, peer: str = "a", query: str = "", **fields: str) -> None:
        """Send a form, and wait until all peers run its revision."""
        before = self.get(peer, REVISIONS)["running"] or 0
        headers = {
            "Authorization": f"Bearer {ADMIN_TOKEN}",
            "Content-Type": "application/x-www-form-urlencoded",
        }
        with closing(HTTPConnection(self.host[peer], self.http[peer], timeout=60)) as connection:
            connection.request(
                "POST", f"/config/{noun}{query}", urlencode({"act": "save", **fields}), headers
            )
            response = connection.getresponse()
            assert response.status == 303, response.read().decode()
        self.wait_running(before + 1)

    def wait_running(self, number: int) -> None:
        """Until every peer runs this revision."""

        def numbers() -> set[int]:
            return {(self.get(peer, REVISIONS) or {}).get("running") for peer in PEERS}

        wait_for(lambda: numbers() == {number}, 60, f"all run revision {number}")

    def lose_and_restore(self, *options: str) -> str:
        """Follow the runbook, and return what the restore has printed."""
        number = self.get("a", REVISIONS)["running"]
        self.kill()
        self.wipe(*PEERS)
        self.sink.log.items.clear()
        said = self.must("cluster", "restore", self.backup, "--yes", *options, name=True)
        self.start()
        self.wait_ready("a", timeout_s=60)
        self.must("cluster", "resize", "--yes")
        self.wait_running(number)
        return said

    def titles(self, path: str, word: str) -> list[str]:
        """The titles with `word` that have arrived at `path`."""
        titles = (one.json["title"] for one in self.sink.received if one.path == path and one.body)
        return [title for title in titles if word in title]

    def open_incidents(self) -> set[str]:
        """Their subjects."""
        return {one["service"] for one in self.get("a", "/api/v1/incidents?state=open")["incidents"]}


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with closing(Target()) as target, closing(Target()) as shop, HttpSink() as sink:
        made = Site(tmp_path, target, shop, sink)
        with running(made, timeout_s=60):
            made.wait_command_version(60)
            watchdog = f"watchdog: {{ping: 'http://127.0.0.1:{sink.port}/dog-hunter2', every: 10s}}\n"
            (tmp_path / "more.yaml").write_text(made.file("a").read_text() + watchdog)
            made.must("apply", str(tmp_path / "more.yaml"), "--yes")
            made.wait_running(1)
            made.save("channel", kind="url", name="team", url=made.team_url, alerts="none")
            made.save("service", kind="http", name="shop", url=shop.url, interval="1s", alert="team")
            made.save("service", kind="http", name="private", url=f"{target.url}?key=shop-hunter2")
            made.must("service", "add", "job", "--set", "heartbeat=1d")
            made.wait_running(5)
            yield made
        for peer in PEERS:
            assert not [word for word in ("Traceback", *SECRETS) if word in made.log(peer)]


def test_with_the_key_everything_comes_back(site: Site) -> None:
    """One peer is frozen while the job runs."""
    key = ("--secrets-key", str(site.key))
    site.signal("a", signal.SIGSTOP)
    wait_for(
        lambda: site.verdict("b", "peer/a") == "down" and site.is_true("b", "/quorum"), 60, "a is missed"
    )
    site.must("cluster", "backup", site.backup, *key)
    site.must("heartbeat", "ping", "job")
    wait_for(lambda: site.verdict("b", "job") == "up", 30, "the ping counts")
    site.signal("a", signal.SIGCONT)
    good = Path(site.backup).read_text()
    assert not [secret for secret in (*SECRETS, ADMIN_TOKEN) if secret in good]
    refused = site.verb("cluster", "backup", site.backup, "--strict", "--force")
    assert (refused.returncode, "notify.team" in refused.stderr) == (1, True)
    assert Path(site.backup).read_text() == good
    assert snapshot.decode_backup(Path(f"{site.backup}.incomplete").read_bytes()).revisions

    assert "Revision 5 of the configuration is restored." in site.lose_and_restore(*key)
    site.kill()
    site.start()
    site.wait_ready(timeout_s=60)
    site.save("service", "c", kind="http", name="later", url=site.shop.url)
    site.must("notify", "test")
    assert len(site.titles("/team-hunter2", "TEST")) == len(PEERS)
    site.shop.close()
    site.must("heartbeat", "ping", "job", "3")
    wait_for(
        lambda: site.titles("/team-hunter2", "[DOWN] shop"), 60, "the outage reaches the browser's channel"
    )
    wait_for(lambda: site.verdict("c", "job") == "down", 30, "the failed run counts")
    wait_for(lambda: any(one.path == "/dog-hunter2" for one in site.sink.received), 60, "the watchdog's ping")
    assert site.verdict("c", "private") == "up"


def test_without_the_key_only_what_lacks_its_secret_is_disabled(site: Site) -> None:
    """That is alerted once, and ends as the secrets are entered one by one."""
    written = site.verb("cluster", "backup", site.backup, "--json")
    assert (written.returncode, json.loads(written.stdout)["is_complete"]) == (1, False)
    site.lose_and_restore()
    wait_for(lambda: site.open_incidents() == {"channel/team", "cluster"}, 90, "both alerts")
    site.shop.close()
    wait_for(lambda: site.titles("/", "[DOWN] shop"), 60, "the outage reaches the channel that works")
    assert site.verb("notify", "test").stdout.count("its secret is missing") == len(PEERS)
    site.kill()
    site.start()
    site.wait_ready(timeout_s=60)

    site.save("channel", "b", "?name=team", kind="url", url=site.team_url)
    wait_for(lambda: site.titles("/team-hunter2", "shop"), 60, "the open outage reaches its own channel")
    wait_for(lambda: site.open_incidents() == {"shop", "cluster"}, 120, "the channel's incident ends")
    draft = site.disk("a") / "a/revisions/restored.yaml"
    draft.write_text(re.sub(r"\?__secret_\w+|watchdog:.*", "", draft.read_text()))
    site.must("apply", str(draft), "--yes", "--overwrite")
    wait_for(lambda: site.open_incidents() == {"shop"}, 120, "the cluster's incident ends")
    wait_for(lambda: len(site.titles("/", "cluster")) > 1, 60, "its recovery")
    assert [len(site.titles("/", word)) for word in ("channel team", "cluster")] == [2, 2]
