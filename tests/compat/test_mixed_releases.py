"""Somebody upgrades host by host from a release that is too old for that. The peers say so, and alert."""

from __future__ import annotations

import urllib.error
from pathlib import Path

import pytest
from compat import stored
from compat.mixed import Mixed
from compat.release import RECORDED, Release
from support.cluster.processes import wait_for

pytestmark = pytest.mark.timeout(900)

WAY_OUT = "stop all peers, upgrade them, then start them"
OUTAGE = ["web DOWN", "web RECOVERED"]


@pytest.mark.parametrize("name", ["80a10fd", pytest.param("d0e6523", marks=pytest.mark.full)])
def test_a_new_peer_among_two_old_ones_and_then_a_second(name: str, tmp_path: Path) -> None:
    release = Release(RECORDED / name)
    with Mixed(tmp_path, release, old="abc", full=False) as cluster:
        cluster.begin()
        answers = stored.since_version_4(cluster, "c") if release.has_revisions else {}

        switch(cluster, "a")
        wait_for(lambda: WAY_OUT in (cluster.get("a", "/readyz") or {}).get("body", ""), 60, "a says why not")
        wait_for(lambda: WAY_OUT in cluster.log("a"), 10, "a logs it")
        assert not cluster.is_true("a", "/readyz?last_resort=1"), "a rolling update must not go on"
        with pytest.raises(urllib.error.HTTPError, match=WAY_OUT) as refusal:
            cluster.act("a", "/api/v1/silences", {"matchers": ["service=web"], "for": "1h"})
        refusal.value.close()
        outage(cluster)
        assert (cluster.gate(), cluster.alerter() in "bc") == (release.command_version, True)

        switch(cluster, "b")
        assert cluster.processes.pop("c").wait(90) == 1
        assert "upgrade this peer" in cluster.log("c")
        outage(cluster)

        cluster.install("c")
        cluster.launch("c")
        cluster.pass_checkpoint()
        of_services = [one for one in cluster.notified() if not one.startswith("peer/")]
        assert of_services == cluster.at_first + OUTAGE * 2
        for peer in cluster.names:
            assert stored.lost(cluster, peer, answers) == []


def switch(cluster: Mixed, peer: str) -> None:
    cluster.stop(peer, timeout_s=60)
    cluster.install(peer)
    cluster.start(peer)


def outage(cluster: Mixed) -> None:
    for status, message in zip((500, 200), OUTAGE, strict=True):
        count = cluster.notified().count(message)
        cluster.target.status = status
        wait_for(lambda: cluster.notified().count(message) > count, 90, message)  # noqa: B023 - used at once
