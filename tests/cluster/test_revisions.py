"""One change for all peers, on real processes: refusals, races, crashes, restarts and lost disks.

Each test applies what it needs, and leaves three peers running.
"""

from __future__ import annotations

import json
import re
import signal
import stat
import time
import urllib.error
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, IncompleteRead
from pathlib import Path
from secrets import token_urlsafe
from typing import Any

import pytest
from support.cluster.operating import Operated
from support.cluster.processes import ADMIN_TOKEN, PEERS, Target, running, wait_for
from support.sinks.http import HttpSink

from watchtower.cluster.storage.revisions import hash_of_text
from watchtower.config.placeholders import PLACEHOLDER

pytestmark = pytest.mark.timeout(600)

REVISIONS = "/api/v1/config/revisions"


class Revised(Operated):
    """Peers a, b and c, a host for d, and the revisions API. Only a and b have the variable TEAM."""

    def __init__(self, folder: Path, target: Target, sink: HttpSink) -> None:
        super().__init__(folder, url=target.url, sink_port=sink.port, names=(*PEERS, "d"))
        self.target, self.sink, self.names = target, sink, PEERS
        self.environ = {"a": {"TEAM": "shop"}, "b": {"TEAM": "shop"}}
        self.write(*PEERS)

    def text_with(self, service: str, query: str = "") -> str:
        """The file of a with one more service."""
        line = f"  {service}: {{url: '{self.target.url}{query}', interval: 1s, timeout: 1s}}\n"
        return self.file("a").read_text().replace("services:\n", f"services:\n{line}")

    def propose(self, peer: str = "a", **body: object) -> int:
        """The number of a new revision, which replaces whatever another test has left."""
        return int(self.act(peer, f"{REVISIONS}?overwrite=true", body, timeout_s=90)["number"])

    def outcome(self, number: int, peer: str = "a") -> Any:
        """The revision, once it is applied or refused."""

        def decided() -> Any:
            doc = self.get(peer, f"{REVISIONS}/{number}") or {}
            return doc if doc.get("stage") in ("applied", "refused") else None

        return wait_for(decided, 90, f"revision {number} decided")

    def runs(self, peer: str) -> int | None:
        """The revision that a peer runs; None if it does not answer."""
        return (self.get(peer, REVISIONS) or {}).get("running")

    def wait_running(self, number: int) -> None:
        """Until every living peer runs this revision."""
        wait_for(lambda: {self.runs(peer) for peer in self.processes} == {number}, 60, f"all run {number}")

    def apply(self, text: str) -> int:
        """Put a text in force on every living peer."""
        number = self.propose(text=text)
        assert self.outcome(number)["refusal"] == ""
        self.wait_running(number)
        return number

    def warnings(self, peer: str) -> str:
        """What the status of a peer says about its revision."""
        return " ".join(self.status(peer)["config"]["revision_warnings"])

    def status_with(self, peer: str, token: str) -> int:
        """The HTTP status of a request with this token."""
        with closing(HTTPConnection(self.host[peer], self.http[peer], timeout=10)) as connection:
            connection.request("GET", REVISIONS, headers={"Authorization": f"Bearer {token}"})
            return connection.getresponse().status

    def texts(self, peer: str) -> Path:
        """Where a peer keeps its texts."""
        return self.disk(peer) / peer / "revisions"

    def wait_leader(self) -> None:
        """Until the living peers follow one of themselves."""

        def leaders() -> set[str]:
            return {(self.get(peer, "/api/v1/cluster") or {}).get("leader", "") for peer in self.processes}

        wait_for(lambda: leaders() <= set(self.processes), 60, "a living leader")
        self.wait_ready()

    def wait_well(self) -> None:
        """Until every living peer is ready and votes."""
        self.wait_ready(timeout_s=60)
        everyone = sorted(self.processes)
        wait_for(lambda: all(self.fit(peer) == everyone for peer in everyone), 60, "all peers vote")

        def links(peer: str) -> int:
            doc = self.get(peer, "/api/v1/peers") or []
            return sum(bool(row["link"]) for row in (doc["peers"] if isinstance(doc, dict) else doc))

        wait_for(lambda: all(links(peer) == len(everyone) - 1 for peer in everyone), 60, "all links")


def started(folder: Path) -> Iterator[Revised]:
    """A cluster at work."""
    target = Target()
    with HttpSink() as sink:
        cluster = Revised(folder, target, sink)
        with running(cluster, timeout_s=60):
            cluster.wait_well()
            cluster.wait_verdict("web", "up")
            yield cluster
    target.close()


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Revised]:
    """The cluster of most tests."""
    yield from started(tmp_path_factory.mktemp("revisions"))


@pytest.fixture
def own(tmp_path: Path) -> Iterator[Revised]:
    """A cluster whose members a test may change."""
    yield from started(tmp_path)


@pytest.fixture
def cluster(shared: Revised) -> Iterator[Revised]:
    """The shared cluster; no test may cause an internal error or log a secret."""
    shared.wait_well()
    yield shared
    for peer in PEERS:
        assert "Traceback" not in shared.log(peer)
        assert ADMIN_TOKEN not in shared.log(peer)


def noise(lines: int) -> str:
    """Comments of 1,000 bytes each, which compression hardly shortens."""
    return "".join(f"# é{token_urlsafe(746)}\n" for _ in range(lines))


def test_a_file_that_is_edited_on_one_host_is_applied_to_all(cluster: Revised) -> None:
    """The diff is against what runs, and every peer keeps the text for its own user only."""
    cluster.file("a").write_text(cluster.text_with("checkout"))
    said = cluster.must("apply", str(cluster.file("a")), "--yes", "--overwrite")
    assert "+ services.checkout" in said
    assert "in force on a, b, c" in said
    cluster.wait_verdict("checkout", "up")
    for peer in PEERS:
        assert f"this peer runs revision {cluster.runs('a')}" in cluster.log(peer)
        stored = cluster.texts(peer) / f"{hash_of_text(cluster.file('a').read_bytes())}.yaml"
        assert stat.S_IMODE(stored.stat().st_mode) == 0o600
        assert cluster.warnings(peer) == ""
    cluster.write(*PEERS)


def test_a_service_has_votes_throughout_a_switch(cluster: Revised) -> None:
    """No peer shows an unchanged service as unknown."""
    cluster.wait_verdict("web", "up")
    seen = set()
    with ThreadPoolExecutor() as pool:
        applying = pool.submit(lambda: (cluster.apply(cluster.text_with("cart")), cluster.wait_well()))
        while not applying.done():
            seen |= {cluster.verdict(peer, "web") for peer in PEERS}
            time.sleep(0.01)
        applying.result()
    assert seen - {""} == {"up"}


def test_a_peer_that_lacks_a_variable_refuses_for_all(cluster: Revised) -> None:
    """Both the dry run and the revision name the peer and the variable."""
    before, text = cluster.runs("a"), cluster.text_with("team", "?team=${TEAM}")
    dry = cluster.act("a", "/api/v1/config/check?overwrite=true", {"text": text}, timeout_s=60)
    for refusal in (dry["refusal"], cluster.outcome(cluster.propose(text=text))["refusal"]):
        assert refusal.startswith("c cannot run it")
        assert "TEAM" in refusal
    assert {cluster.runs(peer) for peer in PEERS} == {before}


def test_of_two_at_the_same_moment_one_is_applied_and_one_refused(cluster: Revised) -> None:
    """The loser learns which revision came first, and nothing of its text runs."""
    base = cluster.apply(cluster.text_with("base"))

    def attempt(peer: str) -> int | str:
        try:
            return cluster.propose(peer, text=cluster.text_with(f"from-{peer}"), base=base)
        except urllib.error.HTTPError as error:
            with error:
                return f"{error.code} {json.load(error)}"

    with ThreadPoolExecutor() as pool:
        outcomes = dict(zip("ab", pool.map(attempt, "ab"), strict=True))
    winner, loser = "ab" if outcomes["a"] == base + 1 else "ba"
    assert str(outcomes[loser]).startswith("409 ")
    assert f"revision {base + 1}" in str(outcomes[loser])
    cluster.wait_running(base + 1)
    cluster.wait_verdict(f"from-{winner}", "up")
    assert {cluster.verdict(peer, f"from-{loser}") for peer in PEERS} == {""}


def test_an_overridden_edit_is_reported_and_takes_effect_with_the_release(cluster: Revised) -> None:
    """SIGHUP under a revision names the edited key in the log and the status."""
    number = cluster.apply(cluster.text_with("applied"))
    cluster.act("b", "/-/reload")
    assert f"revision {number} overrides" not in cluster.log("b"), "a file that only fell behind"
    edited = cluster.text_with("edited")
    for peer in PEERS:
        cluster.file(peer).write_text(edited)
    cluster.signal("b", signal.SIGHUP)
    warning = f"revision {number} overrides edits of the local file: services.edited."
    wait_for(lambda: warning in cluster.log("b"), 20, "the warning")
    wait_for(lambda: warning in cluster.warnings("b"), 20, "the warning in the status")
    assert cluster.verdict("b", "edited") == ""

    cluster.propose(release=True)
    cluster.wait_running(0)
    cluster.wait_verdict("edited", "up")
    wait_for(lambda: not cluster.warnings("b"), 20, "no warning")
    assert cluster.verdict("b", "applied") == ""
    cluster.write(*PEERS)
    cluster.reload(*PEERS)


def test_the_alerter_is_killed_in_the_middle(cluster: Revised) -> None:
    """It is also the proposer: the third peer gets the text from the second, and a new alerter decides."""
    alerter = cluster.alerter()
    slow, other = (peer for peer in PEERS if peer != alerter)
    cluster.stop(slow)  # keeps the revision pending
    cluster.wait_leader()
    text = cluster.text_with("midway")
    number = cluster.propose(alerter, text=text)
    wait_for((cluster.texts(other) / f"{hash_of_text(text.encode())}.yaml").exists, 20, "a second copy")
    assert cluster.get(other, f"{REVISIONS}/{number}")["stage"] == "checking"
    cluster.kill(alerter)
    cluster.start(slow)
    assert cluster.outcome(number, other)["refusal"] == ""
    cluster.wait_running(number)
    cluster.start(alerter)
    cluster.wait_running(number)
    cluster.wait_verdict("midway", "up")


def test_a_wiped_peer_fetches_a_long_text_and_restarts_on_it_without_a_majority(cluster: Revised) -> None:
    """The text has several parts, and the peer's own copy is enough for a start."""
    number = cluster.apply(cluster.text_with("long") + noise(300))
    cluster.kill("c")
    cluster.wipe("c")
    cluster.start("c")
    cluster.wait_running(number)
    cluster.wait_well()
    stored = cluster.texts("c") / "current.json"  # names older revisions while the log replays
    wait_for(lambda: stored.exists() and json.loads(stored.read_text())["number"] == number, 20, "on disk")
    cluster.kill()
    before = len(cluster.log("c"))
    cluster.start("c")
    cluster.wait_running(number)
    assert cluster.verdict("c", "long") != ""
    cluster.start("a", "b")
    cluster.wait_ready(timeout_s=60)
    assert cluster.log("c")[before:].count("this peer runs") == 1, "no older revision while the log replays"


@pytest.mark.full
def test_a_peer_that_is_down_gets_the_revision_when_it_is_back(cluster: Revised) -> None:
    """It counts as away after 30 s."""
    cluster.kill("c")
    cluster.wait_leader()
    number = cluster.apply(cluster.text_with("meanwhile"))
    assert cluster.outcome(number)["away"] == ["c"]
    cluster.wait_verdict("meanwhile", "up")
    cluster.start("c")
    cluster.wait_running(number)
    cluster.wait_well()


@pytest.mark.full
def test_a_peer_that_cannot_run_its_revision_any_more_starts_and_says_why(cluster: Revised) -> None:
    """It runs its local file until the missing file is back, without the tokens that the revision lacks."""
    token = cluster.folder / "token"
    token.write_text("shop")
    for peer in PEERS:
        cluster.file(peer).write_text(cluster.file(peer).read_text() + f"allow: {{files: [{token}]}}\n")
    number = cluster.apply(cluster.text_with("needy", f"?team=${{file:{token}}}"))
    cluster.stop("c")
    token.unlink()
    revoked = "a-token-that-the-revision-lacks"
    line = f"  tokens:\n    old: {{scope: admin, token: {revoked}}}\n"
    cluster.file("c").write_text(cluster.file("c").read_text().replace("  tokens:\n", line))
    cluster.start("c")
    wait_for(lambda: cluster.is_true("c", "/quorum"), 60, "c takes part")
    assert cluster.runs("c") == 0
    assert f"cannot run revision {number}" in cluster.warnings("c")
    assert cluster.status_with("c", revoked) == 401
    cluster.act("c", "/-/reload")
    assert (cluster.status_with("c", revoked), cluster.status_with("c", ADMIN_TOKEN)) == (401, 200)
    cluster.file("c").write_text(cluster.file("c").read_text().replace(line, "  tokens:\n"))
    token.write_text("shop")
    cluster.reload("c")
    cluster.wait_running(number)
    wait_for(lambda: not cluster.warnings("c"), 20, "no warning")
    cluster.apply(cluster.text_with("modest"))
    cluster.write(*PEERS)


@pytest.mark.full
def test_earlier_revisions_outlast_the_hosts_that_accepted_them(cluster: Revised) -> None:
    """Each host in turn is replaced by one that never runs the earlier revision."""
    text = cluster.text_with("earlier")
    earlier = cluster.apply(text)
    cluster.apply(cluster.text_with("later"))
    for peer in PEERS:
        cluster.stop(peer)
        cluster.wipe(peer)
        cluster.start(peer)
        cluster.wait_well()
        wait_for(
            (cluster.texts(peer) / f"{hash_of_text(text.encode())}.yaml").exists, 20, f"a copy at {peer}"
        )
    cluster.must("config", "rollback", str(earlier), "--yes")
    cluster.wait_verdict("earlier", "up")


def test_a_revoked_token_stays_out_of_a_replaced_host(cluster: Revised) -> None:
    """Its stream ends. Then c is wiped: alone, unable to run the revision, and restarted without a quorum."""
    old, new = "left-the-company-0123456789", "joined-the-company-0123456789"

    def with_token(text: str, token: str) -> str:
        return text.replace("  tokens:\n", f"  tokens:\n    jane: {{scope: admin, token: {token}}}\n")

    def at_c(*tokens: str) -> list[int]:
        wait_for(lambda: cluster.is_true("c", "/livez"), 30, "c listens")
        return [cluster.status_with("c", token) for token in tokens]

    cluster.stop("c")
    cluster.environ["c"] = cluster.environ["a"]
    cluster.start("c")
    cluster.wait_well()
    first = cluster.apply(with_token(cluster.text_with("open"), old))
    with closing(HTTPConnection("127.0.0.1", cluster.http["c"], timeout=20)) as connection:
        connection.request("GET", "/api/v1/events", headers={"Authorization": f"Bearer {old}"})
        stream = connection.getresponse()
        cluster.apply(with_token(cluster.text_with("needy", "?team=${TEAM}"), new))
        with pytest.raises((IncompleteRead, ConnectionError)):
            stream.read()
    plan = cluster.act("a", "/api/v1/config/check", {"rollback": first})
    assert "this revives token jane (admin) on a, b and c" in plan["warnings"]

    cluster.kill()
    cluster.wipe("c")
    del cluster.environ["c"]
    cluster.file("c").write_text(with_token(cluster.file("c").read_text(), old))
    cluster.start("c")
    assert at_c(old, new, ADMIN_TOKEN) == [401, 401, 401]
    replaced = cluster.must("cluster", "token", peer="c", name=True).strip()
    assert at_c(replaced) == [200]
    host = cluster.must("cluster", "token", peer="c", name=True).strip()
    assert at_c(replaced, host) == [401, 200]
    cluster.start("a", "b")
    seen = set()
    wait_for(lambda: seen.update(at_c(old)) or at_c(new) == [200], 60, "c has the rules", every_s=0.01)
    assert 200 not in seen
    cluster.wait_ready("a")
    assert (cluster.runs("c"), cluster.status_with("a", host)) == (0, 401)
    plan = cluster.act("a", "/api/v1/config/check", {"release": True})
    assert "this revives token jane (admin) on c" in plan["warnings"]

    wait_for((cluster.texts("c") / "current.json").exists, 20, "c has stored the rules")
    cluster.kill()
    cluster.start("c")
    assert at_c(old, new) == [401, 200]
    cluster.write(*PEERS)
    cluster.start("a", "b")
    cluster.wait_ready()
    cluster.apply(cluster.text_with("modest"))


def test_a_revision_whose_request_has_failed_does_not_come_into_force(cluster: Revised) -> None:
    """Its entry may be in the leader's log, and is then committed when the majority is back."""
    leader, before = cluster.get("a", "/api/v1/cluster")["leader"], cluster.runs("a")
    others = [peer for peer in PEERS if peer != leader]
    for peer in others:
        cluster.signal(peer, signal.SIGSTOP)
    with pytest.raises(urllib.error.HTTPError) as failed:
        cluster.propose(leader, text=cluster.text_with("late"))
    failed.value.close()
    cluster.kill(*others)
    cluster.start(others[0])
    cluster.wait_ready(leader, others[0])
    cluster.start(others[1])
    cluster.wait_well()
    for one in cluster.get(leader, REVISIONS)["revisions"]:
        cluster.outcome(one["number"], leader)
    assert cluster.get(leader, REVISIONS)["in_force"] == before


def test_a_new_base_path_waits_for_a_restart_and_locks_nobody_out(cluster: Revised) -> None:
    """The command reads the new path from the data folder, while the peers serve the old one."""
    moved = cluster.folder / "moved.yaml"
    moved.write_text(cluster.text_with("moved").replace("http:\n", "http:\n  base_path: /wt\n"))
    done = cluster.verb("apply", str(moved), "--yes", "--overwrite")
    assert "http.base_path takes effect only after a restart of a, b and c" in done.stderr
    doc = cluster.get("a", "/api/v1/cluster")
    assert (doc["waits_for_start"], "/wt" in str(doc["peers"])) == (["http.base_path"], False)
    cluster.must("config", "release", "--yes")
    assert cluster.get("a", "/api/v1/cluster")["waits_for_start"] == []


@pytest.mark.full
def test_the_longest_text_causes_no_election(cluster: Revised, is_timed: bool) -> None:
    """Nearly 10 MiB cross the Raft links within one term."""
    term = cluster.get("a", "/api/v1/cluster")["term"]
    cluster.apply(cluster.text_with("longest") + noise(10_440))
    if is_timed:
        assert cluster.get("a", "/api/v1/cluster")["term"] == term


def test_a_new_member_and_a_restored_peer_run_the_revision(own: Revised) -> None:
    """A backup has no secrets: they come from the local file, or an operator completes the text."""
    number = own.apply(own.text_with("kept"))
    own.write(*PEERS, "d")
    own.reload(*PEERS)
    own.start("d")
    wait_for(lambda: "link to peer a connected" in own.log("d"), 60, "d is linked")
    own.must("cluster", "resize", "--yes")
    own.wait_running(number)
    own.wait_well()
    assert own.warnings("a") == "", "the peers are a local key"
    assert own.outcome(number)["waiting_for"] == []

    backup = own.folder / "backup"
    own.must("cluster", "backup", str(backup))
    assert ADMIN_TOKEN not in backup.read_text()
    own.kill()
    own.wipe("a", "b")
    restore = ("cluster", "restore", str(backup), "--yes")
    assert f"Revision {number} of the configuration is restored" in own.must(*restore, name=True)
    own.start("a")
    own.wait_running(number)
    own.kill()

    own.file("b").write_text(own.file("b").read_text().replace("  hook:", "  other:"))
    assert str(own.texts("b") / "restored.yaml") in own.must(*restore, peer="b", name=True)
    own.start("b")
    own.wait_running(number)
    wait_for(
        lambda: "channel hook" in str([one.body for one in own.sink.received]), 60, "the channel is missed"
    )
    own.alerter()
    draft = own.texts("b") / "restored.yaml"
    draft.write_text(PLACEHOLDER.sub(f"127.0.0.1:{own.sink.port}/", draft.read_text()))
    own.must("apply", str(draft), "--yes", peer="b")
    own.wait_running(number + 1)
    assert own.verdict("b", "kept") != ""


@pytest.fixture
def separate_folders(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Each peer has its file, and so its secret files, in a folder of its own."""
    for peer in (*PEERS, "d"):
        (tmp_path / peer).mkdir()
    monkeypatch.setattr(Revised, "file", lambda _, peer: tmp_path / peer / "watchtower.yaml")


@pytest.mark.usefixtures("separate_folders")
def test_apply_makes_every_peer_read_its_secret_files(own: Revised) -> None:
    def write(name: str, value: str, peers: str = "abc") -> None:
        for peer in peers:
            own.file(peer).with_name(name).write_text(value)

    def apply(*more: str) -> str:
        done = own.verb("apply", str(own.file("a")), "--yes", *more)
        return done.stdout + done.stderr

    write("token", ADMIN_TOKEN)
    for peer in PEERS:
        own.file(peer).write_text(
            re.sub(f"['\"]?{ADMIN_TOKEN}['\"]?", "'${file:token}'", own.file(peer).read_text())
        )
    assert "in force on a, b, c" in apply()
    write("token", new := ADMIN_TOKEN[::-1], "b")
    write("token", "\n", "c")
    said = apply("--dry-run")
    assert "secret file changed on b\n" in said
    assert "on c: the file is empty" in said
    assert "one value on a and c, another on b" in said
    assert re.search(r"on b, .*\(token\) has changed on disk", own.verb("doctor").stdout)
    assert own.status_with("b", new) == 401

    write("token", new, "a")
    assert "still expect the old one" in apply("--token", new)
    assert "uses `watchtower cluster token`" in apply()
    wait_for(lambda: own.status_with("a", new) == own.status_with("b", new) == 200, 30, "the new token")
    wait_for(lambda: own.runs("c") == 2, 30, "the revision on c")
    assert own.status_with("c", ADMIN_TOKEN) == 200
    assert "Nothing to change" in apply()
    write("token", "", "a")
    assert "on a: the file is empty" in apply()
