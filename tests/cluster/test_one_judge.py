"""Every invalid file of the suite, given to each way by which a configuration comes into force."""

from __future__ import annotations

import html
import json
import re
import signal
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

import pytest
from support.cli.commands import in_process, refusing_address
from support.cluster.processes import ADMIN_TOKEN, TESTS, Cluster, running, wait_for

from watchtower.revisions.host_file import HostFile

pytestmark = pytest.mark.timeout(600)

BROKEN = TESTS / "unit" / "config" / "broken"
ENVIRON = {
    "SECRET": "7c1d0a93be5f48e2a6b1c0d94e7f2a385b6c9d01e2f3a4b5",
    "TOKEN": "hunter2-token",
    "SLACK_TOKENS": "hunter2/hunter2",
    "SMTP_USER": "hunter2",
}
CROWD = ",".join(f"a{number}@a.test" for number in range(51))
TOLERATED = {
    "unknown_scheme": "notify: {chat: 'jsno://127.0.0.1/hunter2'}\n",
    "refused_token": "notify: {chat: 'slack://hunter2!/hunter2/hunter2'}\n",
    "unknown_option": "notify: {chat: 'json://127.0.0.1/?methd=PUT'}\n",
    "too_many_recipients": f"notify: {{mail: 'mailto://127.0.0.1?from=w@a.test&to={CROWD}'}}\n",
}
"""Earlier releases started with these."""
INVALID = {path.stem: path.read_text() for path in sorted(BROKEN.glob("*.yaml"))} | TOLERATED
ERROR = re.compile(r"^\S+:(\d+):\d+: (.*)$", re.MULTILINE)
OF_THE_HOST = re.compile(
    r"this host does not allow|cannot be read: No such file|no such peer|`(name|secret|peers)` is missing"
)
"""`allow` binds revisions only, and they take the cluster and its peers from the local file."""


def errors(report: str) -> set[tuple[str, str]]:
    """The line, key and cause of each error."""
    return set(ERROR.findall(report))


def of_the_text(found):
    """The errors that a revision shares with a file."""
    return {one for one in found if not OF_THE_HOST.search(one[1])}


@pytest.fixture(scope="module")
def peer(tmp_path_factory):
    """A running peer with a backup of its cluster."""
    folder = tmp_path_factory.mktemp("judge")
    cluster = Cluster(folder, services=f"db: tcp://{refusing_address()}", notify="{}", names=("a",))
    cluster.environ["a"] = ENVIRON
    cluster.file("a").write_text(cluster.file("a").read_text().replace("name: test", "name: prod"))
    with running(cluster):
        cluster.url = f"http://127.0.0.1:{cluster.http['a']}"
        cluster.access = ("--url", cluster.url, "--token", ADMIN_TOKEN)
        assert in_process("cluster", "backup", str(folder / "backup"), *cluster.access).returncode == 0
        yield cluster
        assert cluster.get("a", "/api/v1/config/revisions")["revisions"] == []
    assert not re.search("hunter2|Traceback", cluster.log("a"))


def by_reload(peer, text: str) -> str:
    """What the peer answers when its file has this text."""
    before = peer.file("a").read_text()
    peer.file("a").write_text(text)
    try:
        with pytest.raises(urllib.error.HTTPError, match="422") as refused:
            peer.act("a", "/-/reload")
        with refused.value:
            return json.load(refused.value)["detail"]
    finally:
        peer.file("a").write_text(before)
        # A text without the token has ended it, until a reload finds it again.
        peer.signal("a", signal.SIGHUP)
        wait_for(lambda: "text" in peer.get("a", "/api/v1/config", token=ADMIN_TOKEN), 30, "the token")


def by_editor(peer, text: str) -> str:
    """The page that comes back from the editor."""
    form = urllib.parse.urlencode({"text": text, "base": 0}).encode()
    request = urllib.request.Request(  # noqa: S310 - it begins with http
        f"{peer.url}/config/file", form, {"Authorization": f"Bearer {ADMIN_TOKEN}"}
    )
    with urllib.request.urlopen(request, timeout=30) as page:  # noqa: S310 - it begins with http
        return html.unescape(re.sub("<[^>]*>", "", page.read().decode()))


@pytest.mark.parametrize("name", INVALID)
def test_every_way_finds_the_same_errors(peer, tmp_path: Path, name: str, monkeypatch) -> None:
    """`check`, start, `restore`, `rescue`, reload, `apply` and the editor."""
    text, file = INVALID[name], tmp_path / "watchtower.yaml"
    file.write_text(text)
    named = re.match(r"# peer:(.*)", text)
    me = ("--peer", (named[1].strip() or "nobody") if named else "a")

    def command(*arguments: str):
        return in_process(*arguments, cwd=tmp_path, **ENVIRON)

    checked = command("check", *me)
    found = errors(checked.stderr)
    assert checked.returncode == 1
    assert found
    if name not in TOLERATED:
        for setup in ("log_to_stderr", "switch_threads_often", "raise_open_files_limit"):
            monkeypatch.setattr(f"watchtower.cli.run.{setup}", lambda *_: None)  # they would outlast the test
        for way in (
            ("run",),
            ("cluster", "rescue", "--yes"),
            ("cluster", "restore", str(peer.folder / "backup"), "--yes"),
        ):
            done = command(*way, *me)
            assert (done.returncode, done.stderr) == (1, checked.stderr), way
    if named:
        return  # the text is valid for the running peer
    assert errors(by_reload(peer, text)) == found
    if expected := of_the_text(found):
        applied = command("apply", file.name, "--yes", *peer.access)
        assert (applied.returncode, of_the_text(errors(applied.stderr))) == (1, expected), applied.stderr
        page = by_editor(peer, text)
        assert [
            error
            for _, error in expected
            if error.partition(": ")[2].replace("`", "") not in page.replace("`", "")
        ] == []


@pytest.mark.parametrize("name", TOLERATED)
def test_what_a_release_started_with_is_a_warning_where_a_peer_must_start(peer, tmp_path: Path, name) -> None:
    """At a start, a restore and a rescue. A reload of that peer may change something else."""
    file = tmp_path / "watchtower.yaml"
    own = peer.file("a").read_text()
    file.write_text(TOLERATED[name] + own[: own.index("notify:")])
    ((_, error),) = errors(in_process("check", cwd=tmp_path).stderr)
    for way in (("restore", str(peer.folder / "backup")), ("rescue",)):
        done = in_process("cluster", *way, "--yes", cwd=tmp_path)
        assert (done.returncode, f"Warning: watchtower.yaml:1: {error}" in done.stderr) == (0, True)
    host = HostFile(path=file, peer="a", environ={})
    started = host.start().settings
    assert started.cautions == (f"{file}:1: {error}",)
    file.write_text(file.read_text() + "services: {db: 'tcp://127.0.0.1:1'}\n")
    assert "db" in host.reload(None, started).services


FAILING_SWITCH = """
from watchtower.cli.main import main
from watchtower.notify.delivery.dispatcher import Dispatcher
reload = Dispatcher.reload
Dispatcher.reload = lambda self, settings: 1 / 0 if "fatal" in settings.services else reload(self, settings)
main()
"""


def test_no_reload_ends_a_peer(tmp_path: Path) -> None:
    """Neither signals while it starts, nor a defect in the middle of the switch."""
    cluster = Cluster(tmp_path, services=f"db: tcp://{refusing_address()}", notify="{}", names=("a",))
    cluster.program = ["-c", FAILING_SWITCH]
    cluster.start()
    try:
        status = Path(f"/proc/{cluster.processes['a'].pid}/status")
        wait_for(
            lambda: re.search(r"Sig(Ign|Cgt):\s\w+[13579bdf]\n", status.read_text()),
            30,
            "SIGHUP is handled",
            0.005,
        )
        wait_for(lambda: cluster.signal("a", signal.SIGHUP) or cluster.is_true("a", "/readyz"), 30, "ready")
        assert "Traceback" not in cluster.log("a")
        text = cluster.file("a").read_text().replace("  db:", "  fatal:")
        assert "switching to it failed (ZeroDivisionError)" in by_reload(cluster, text)
        cluster.wait_verdict("db", "down")
        assert cluster.stop() == {"a": 0}
    finally:
        cluster.kill()
