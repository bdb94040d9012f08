"""`watchtower apply` and `watchtower config` as typed, against three real peers."""

from __future__ import annotations

import json
import re
import signal
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cli.commands import in_process, refusing_address
from support.cluster.processes import ADMIN_TOKEN, Cluster, Target, wait_for

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def peers(tmp_path: Path) -> Iterator[Cluster]:
    """Three peers that watch `shop`. Only a and c have the variable TEAM."""
    target = Target()
    made = Cluster(
        tmp_path,
        services=f"shop: {{url: '{target.url}', interval: 30s}}  # the shop",
        notify=f"hook: json://{refusing_address()}/",
    )
    made.environ = {name: {"TEAM": "web"} for name in "ac"}
    try:
        made.start()
        wait_for(lambda: "a, b and c" in typed(made, "apply a.yaml --dry-run", code=None), 60, "all peers", 1)
        yield made
    finally:
        made.kill()
        target.close()


def typed(peers: Cluster, line: str, code: int | None = 0) -> str:
    """Standard output and then error of a command on the host of peer a."""
    done = in_process(
        *line.split(),
        cwd=peers.folder,
        WATCHTOWER_CONFIG="a.yaml",
        WT_HTTP=f"127.0.0.1:{peers.http['a']}",
        WT_DISK=str(peers.disk("a")),
    )
    assert code in (None, done.returncode), done.stdout + done.stderr
    return done.stdout + done.stderr


def metrics(peers: Cluster) -> list[str]:
    """The values of watchtower_config_revision and watchtower_config_overridden on peer a."""
    with urllib.request.urlopen(f"http://127.0.0.1:{peers.http['a']}/metrics", timeout=30) as answer:
        return re.findall(r"(?m)^watchtower_config_(?:revision|overridden)\S* (\d+)", answer.read().decode())


def test_show_edit_apply_roll_back_and_release(peers: Cluster) -> None:
    """With the refusals on the way, and a new token that the local file does not have."""
    new = peers.folder / "new.yaml"
    shown = json.loads(typed(peers, "config show --json"))["text"]
    assert ADMIN_TOKEN not in shown
    for old, edit, said in (
        ("30s", "soon", r"new\.yaml:\d+:\d+: services.shop.interval"),
        ("30s", "30s, title: '${TEAM}'", "b cannot run it: .* no variable TEAM"),
        ("name: test", "name: staging", "is for cluster staging"),
    ):
        new.write_text(shown.replace(old, edit))
        assert re.search(said, typed(peers, "apply new.yaml --yes", code=1))

    new.write_text(shown + "routes: [{notify: hook, mention: {info: here}}]\n")
    assert "Warning: routes[0].mention: it reaches no Slack" in typed(peers, "apply new.yaml --dry-run")

    new.write_text(shown.replace("30s", "10s"))
    plan = "~ services.shop   interval 30s -> 10s\na, b and c can run it.\n"
    assert typed(peers, "apply new.yaml --dry-run") == plan
    assert "add --yes" in typed(peers, "apply new.yaml", code=2)
    applied = typed(peers, "apply new.yaml --yes --author jane")
    assert re.search(r"in force on a, b, c after [\d.]+ s \(revision 1, by .*jane", applied)
    assert "Nothing to change" in typed(peers, "apply new.yaml")
    assert "runs revision 1" in typed(peers, "check")
    assert "interval 10s -> 30s" in typed(peers, "rollback --dry-run")

    new.write_text(peers.file("a").read_text().replace(ADMIN_TOKEN, ADMIN_TOKEN[::-1]))
    assert "tokens.ops.token changed" in typed(peers, "apply new.yaml --yes")
    wait_for(lambda: "Revision 2:" in typed(peers, "config show", code=None), 30, "the new token")
    assert "(revision 3," in typed(peers, "config rollback --yes")
    wait_for(lambda: "Revision 3:" in typed(peers, "config show", code=None), 30, "the old token")
    # An error in a part of the local file that the revision replaces does not lock the admin out.
    peers.file("a").write_text(peers.file("b").read_text().replace("30s", "'${GONE}'"))
    assert re.search("3 +in force .* back to revision 1", typed(peers, "config history"))

    peers.file("a").write_text(peers.file("b").read_text().replace("30s", "20s"))
    peers.signal("a", signal.SIGHUP)
    overridden = re.compile(r"revision 3.*\nWarning from peer a: .*services\.shop")
    wait_for(lambda: overridden.search(typed(peers, "status", code=None)), 60, "the warning")
    wait_for(lambda: metrics(peers) == ["3", "1"], 60, "the metrics of the revision")
    peers.file("a").write_text(peers.file("b").read_text())
    assert "local files in force on a, b, c" in typed(peers, "config release --yes")
    wait_for(lambda: metrics(peers) == ["0", "0"], 60, "the metrics of the local file")
    assert "interval 30s -> 10s" in typed(peers, "config rollback 1 --dry-run")
