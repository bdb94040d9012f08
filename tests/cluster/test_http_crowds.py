"""Crowds at the HTTP ports of all three peers: users are notified as ever, and the logs stay short.

The peers may open 1,024 files, as in most shells; 1,100 callers each would take them all.
"""

from __future__ import annotations

import contextlib
import resource
import socket
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.cluster.processes import PEERS, Cluster, Target, running, wait_for
from support.sinks.http import HttpSink

pytestmark = pytest.mark.timeout(600)

FILES = 1_024
SILENT = 1_100
UNFINISHED = 505
NOTIFIED_S = 15.0
"""An outage is notified in about 3 s; without descriptors it is not notified at all."""
HELD_S = 8.0
"""A peer that does not answer is reported after 4 s."""
LOG_BYTES = 4_096


@pytest.fixture(autouse=True)
def callers() -> Iterator[None]:
    """This process may hold all the connections."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 4 * SILENT)), hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@contextlib.contextmanager
def crowd(cluster: Cluster, count: int, said: bytes) -> Iterator[None]:
    """So many callers at every peer, who say this, and then nothing."""
    with contextlib.ExitStack() as stack:
        for peer in PEERS:
            for _ in range(count):
                caller = socket.create_connection((cluster.host[peer], cluster.http[peer]), timeout=10)
                stack.enter_context(caller)
                with contextlib.suppress(ConnectionError):  # it has given way already
                    caller.sendall(said)
        yield


@pytest.mark.parametrize(
    ("count", "said"),
    [
        (SILENT, b""),
        pytest.param(
            UNFINISHED,
            b"POST /login HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\nt",
            marks=pytest.mark.full,
        ),
    ],
    ids=["silent", "unfinished"],
)
def test_users_are_notified_while_a_crowd_says_nothing(
    tmp_path: Path, count: int, said: bytes, is_timed: bool, measured: Callable[[str], None]
) -> None:
    """Of what fails and of nothing else; every peer answers its health path all along."""
    target = Target()
    with HttpSink() as sink:
        cluster = Cluster(
            tmp_path,
            services=f"web: {{url: {target.url}, interval: 2s}}",
            notify=f"hook: json://127.0.0.1:{sink.port}/",
            prefix={peer: ["prlimit", f"--nofile={FILES}:{FILES}"] for peer in PEERS},
        )
        with running(cluster, timeout_s=60):
            cluster.wait_verdict("web", "up")
            logged = {peer: len(cluster.log(peer)) for peer in PEERS}
            with crowd(cluster, count, said):
                begun = time.monotonic()
                target.status = 500
                wait_for(
                    lambda: any("web" in one.json["title"] for one in sink.received),
                    NOTIFIED_S,
                    "the outage is notified",
                )
                measured(f"notified after {time.monotonic() - begun:.1f} s")
                answers: list[bool] = []

                def ask() -> bool:
                    answers.extend(cluster.is_true(peer, "/livez") for peer in PEERS)
                    return time.monotonic() > begun + HELD_S

                wait_for(ask, 2 * HELD_S, "the crowd stays for a while", every_s=0.5)
                assert all(answers)
            notified = [(item.json["incident"]["service"], item.json["state"]) for item in sink.received]
            # A peer that the machine starves is rightly reported as degraded, but never as down.
            outages = [one for one in notified if one[0] == "web" or one[1] == "DOWN"]
            assert (notified if is_timed else outages) == [("web", "DOWN")]
            for peer in PEERS:
                assert len(cluster.log(peer)) - logged[peer] < LOG_BYTES, cluster.log(peer)[logged[peer] :]
    target.close()
