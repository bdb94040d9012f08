"""Plans, differences and commands, typed in a folder whose file a revision has outdated."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cli.commands import in_process
from support.cluster.processes import ADMIN_TOKEN, Cluster, wait_for
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(300)

KEY = "ping-me-0123456789abcdef"


class Laptop:
    """Three peers, and a copy of their first file where no data folder is."""

    def __init__(self, folder: Path, sink: HttpSink) -> None:
        self.sink = sink
        self.channel = f"json://127.0.0.1:{sink.port}"
        self.peers = Cluster(
            folder,
            services="old: {heartbeat: 1d}\nshop: {heartbeat: 1d, alert: web}",
            notify="\n".join(f"{name}: {self.channel}/{name}" for name in ("ann", "bob")),
            extra="rotations: {web: {people: [ann], every: monday 09:00}}\n",
        )
        self.text = self.peers.file("a").read_text()
        self.folder = folder / "laptop"
        self.folder.mkdir()
        (self.folder / "watchtower.yaml").write_text(self.text)
        self.peers.environ = {name: {"TEAM": "of-the-peers"} for name in "abc"}

    def typed(self, line: str, code: int | None = 0) -> str:
        """Standard output and then error."""
        done = in_process(*line.split(), cwd=self.folder)
        assert code in (None, done.returncode), done.stdout + done.stderr
        return done.stdout + done.stderr

    def apply(self, text: str) -> str:
        """What `apply` prints."""
        (self.folder / "new.yaml").write_text(text)
        return self.typed("apply new.yaml --yes")


@pytest.fixture
def laptop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Laptop]:
    """With running peers."""
    own = {
        "WT_HTTP": "127.0.0.1:1",
        "WT_DISK": "none",
        "TEAM": "of-the-laptop",
        "XDG_STATE_HOME": str(tmp_path),
    }
    with HttpSink() as sink:
        made = Laptop(tmp_path, sink)
        try:
            made.peers.start()
            for name, value in own.items():
                monkeypatch.setenv(name, value)
            made.peers.wait_ready(timeout_s=90)
            made.peers.wait_command_version(60)
            yield made
        finally:
            made.peers.kill()


def test_commands_follow_the_revision_or_say_that_they_do_not(laptop: Laptop) -> None:
    """Also where reading needs a token, and after the ping key or the token has changed."""
    job = "job: {heartbeat: 2h, alert: bob, needs: [nat], labels: {team: '${TEAM}'}}"
    text = laptop.text.replace("old: {heartbeat: 1d}", job).replace("  anonymous_read: true\n", "")
    text += "alerting: {timezone: Asia/Tokyo}\ncomponents: {nat: {kind: nat_gateway}}\n"
    laptop.apply(text)
    address = f"--url 127.0.0.1:{laptop.peers.http['b']}"
    for where in ("", f"{address} --token {ADMIN_TOKEN}"):
        booked = laptop.typed(f"maintenance add service=job --starts 22:00 --for 1h {where}")
        assert re.search(r"from .* 22:00 until .* 23:00 Asia/Tokyo \(.*13:00 to .*14:00 UTC\)", booked)
        assert f"/ping/{KEY}/job" in laptop.typed(f"heartbeat list {where}")
        assert re.search(
            "(?s)team=of-the-peers.*bob.*revision 1", laptop.typed(f"route test --service job {where}")
        )
        assert "job" in laptop.typed(f"audit --without nat {where}")
    asked, read = (
        json.JSONDecoder().raw_decode(laptop.typed(f"audit --json {how}", 1))[0]
        for how in ("", "--config new.yaml")
    )
    assert asked | {"at": ""} == read | {"at": ""}
    laptop.typed("oncall swap web bob")
    wait_for(lambda: "bob (on call in web)" in laptop.typed("route test --service shop"), 30, "the swap")
    assert "nothing has the service `old`" in laptop.typed("route test --service old", 1)
    assert "--token" in laptop.typed(f"route test {address}", 1)
    for line in ("check", "audit --probe", "route test --config watchtower.yaml", "chaos list"):
        assert re.search("only (from )?the file", laptop.typed(line, None))

    laptop.apply(text.replace(KEY, KEY[::-1]))
    assert "/ping/PING_KEY/job" in laptop.typed("heartbeat list")
    laptop.apply(laptop.text.replace(ADMIN_TOKEN, ADMIN_TOKEN[::-1]))
    wait_for(lambda: "revision 3" in laptop.typed("route test"), 30, "an answer without the revoked token")
    assert re.search("reads only the file .*a different token", laptop.typed("audit", None))
    laptop.peers.kill()
    for line in ("heartbeat list", "audit", "route test --service old"):
        assert re.search("reads only the file .*no peer answers", laptop.typed(line, None))


def test_a_change_is_shown_whole_and_who_comes_on_call_is_told(laptop: Laptop) -> None:
    """The first revision is compared with the file of its time, also when the peer that had it is gone."""
    jobs = "\n  ".join(f"job{number}: {{heartbeat: 1h}}" for number in range(17))
    text = laptop.text.replace("old: {heartbeat: 1d}", jobs).replace("[ann]", "[bob]")
    plan = laptop.apply(text)
    assert plan.startswith("- services.old")
    assert "On call in web: ann -> bob" in plan
    assert _is_told(laptop, "bob", "bob is now on call in web instead of ann")
    assert "- services.old" in laptop.typed("config history")

    laptop.apply(text.replace("[bob]", "[cy]").replace("  bob:", f"  cy: {laptop.channel}/cy\n  bob:"))
    wait_for(lambda: _is_told(laptop, "cy", "cy is now on call in web"), 60, "the notice to a new channel")
    laptop.typed("config use-files --yes")
    laptop.peers.kill("a")
    laptop.peers.file("b").write_text(laptop.text.replace("old:", "edited:"))
    first = laptop.typed("config diff 1")
    assert first.startswith("From the local file of peer a at that time to revision 1:\n- services.old")
    assert first.count("+ services.job") == 17
    assert "+ services.old" in laptop.typed("config diff")
    assert re.search(r"- notify\.cy +json://\*\*\*\n", laptop.typed("config diff 2 1"))
    assert "not in the history" in laptop.typed("config diff 9", 1)

    for file in laptop.peers.folder.glob("**/revisions/*.yaml"):
        if "[bob]" in file.read_text():
            file.unlink()
    whole = laptop.typed("config diff 2")
    assert re.search(r"(?s)All of revision 2.*\+ services\.shop.*no longer kept", whole)
    assert ADMIN_TOKEN not in whole
    assert KEY not in whole


def _is_told(laptop: Laptop, person: str, text: str) -> bool:
    return any(one.path == f"/{person}" and text in str(one.json) for one in tuple(laptop.sink.received))
