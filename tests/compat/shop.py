"""The cluster `shop` of the recorded data: its peers, what they watch, who is notified, what the clock shows.

Runs the watchtower that this process has imported: today's in tests, a release's while that is recorded.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from compat.release import Release
from support.cluster.processes import ADMIN_TOKEN, TESTS, Cluster
from support.sinks.http import HttpSink
from support.sinks.records import Received

import watchtower

CODE = Path(watchtower.__file__).resolve().parents[1]
CLOCK = Path(__file__).resolve().parent / "clock"
PING = "/ping/ping-me-0123456789abcdef"


class Shop(Cluster):
    """Within `with`: peers a, b and c, yet to be started, a site that they watch, a hook that is notified.

    They have the configuration file of `release`, and clocks that are `ahead_s` ahead of the machine's.
    """

    def __init__(self, folder: Path, release: Release, *, ahead_s: float = 0.0) -> None:
        self.release = release
        self.ahead_s = ahead_s
        self.is_restored = False
        self.site, self.hook = HttpSink(), HttpSink()
        folder.mkdir(exist_ok=True)
        super().__init__(folder, services="", notify="")

    def __enter__(self) -> Self:
        self.site.__enter__()
        self.hook.__enter__()
        for peer in self.names:
            self.configure(peer)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.kill()
        self.hook.__exit__(kind, error, trace)
        self.site.__exit__(kind, error, trace)

    def configure(self, peer: str, **_: Any) -> None:
        """The recorded file, and the variables that it names."""
        shutil.copy(self.release.config, self.file(peer))
        ports = {f"RAFT_{name.upper()}": port for name, port in self.raft.items()}
        ports |= {f"HTTP_{name.upper()}": port for name, port in self.http.items()}
        self.environ[peer] = {
            "PYTHONPATH": f"{CLOCK}:{CODE}:{TESTS}",
            "PYTHONSAFEPATH": "1",
            "AHEAD_S": str(self.ahead_s),
            "HOOK": str(self.hook.port),
            "SITE": str(self.site.port),
            "LISTEN": f"127.0.0.1:{self.http[peer]}",
            "DISK": str(self.disk(peer)),
            **{name: str(port) for name, port in ports.items()},
        }

    def get(self, peer: str, path: str, *, timeout_s: float = 10.0, token: str = ADMIN_TOKEN) -> Any:
        """The recorded files leave `http.anonymous_read` to its default."""
        return super().get(peer, path, timeout_s=timeout_s, token=token)

    def fails(self, *services: str) -> None:
        """These answer 500 from now on, and no other."""
        self.site.mode_of = dict.fromkeys((f"/{name}" for name in services), "500")

    def notified(self) -> list[str]:
        """What users receive, in lines such as `chat: checkout DOWN`."""
        messages = without_slow_peers(self.hook.received)
        return [
            f"{item.path[1:]}: {line}"
            for item in messages
            for line in lines_of(item, is_restored=self.is_restored)
        ]

    def link(self, service: str) -> str:
        """The path by which whoever was notified of `service` may act on it."""
        sent = [item.json for item in self.hook.received if service in item.body]
        link = next(url for label, url in sent[-1]["links"].items() if label.startswith("Acknowledge"))
        return "/a/" + str(link).partition("/a/")[2]

    def verb(self, *arguments: str, peer: str = "a") -> subprocess.CompletedProcess[str]:
        """`watchtower ARGUMENTS` on the host of `peer`, with its file."""
        return subprocess.run(
            [sys.executable, *self.program, *arguments],
            env={**os.environ, **self.environ[peer], "WATCHTOWER_CONFIG": str(self.file(peer))},
            cwd=self.folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=180,
            check=False,
        )

    def restore(self, backup: Path) -> None:
        """Give peer a the data of a backup."""
        done = self.verb("cluster", "restore", str(backup), "--yes", "--peer", "a")
        assert done.returncode == 0, done.stderr
        self.is_restored = True

    def patch(self, peer: str, path: str, body: object) -> None:
        """Change something as an administrator."""
        headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": "application/json"}
        url = f"http://127.0.0.1:{self.http[peer]}{path}"
        request = urllib.request.Request(url, json.dumps(body).encode(), headers, method="PATCH")
        urllib.request.urlopen(request, timeout=30).close()  # noqa: S310 - it begins with http

    def beat(self, peer: str, path: str, words: str = "") -> None:
        """A job calls; `path` is the service, and what else it says."""
        url = f"http://127.0.0.1:{self.http[peer]}{PING}/{path}"
        with urllib.request.urlopen(url, data=words.encode() or None, timeout=10) as answer:
            assert answer.status == 200


def lines_of(item: Received, *, is_restored: bool) -> Iterator[str]:
    """Subject and state of a message. A notice has a line per subject, as chance decides which share one.

    So has a digest after a restore, when several outages are announced at once.
    """
    if is_restored and item.json["kind"] == "digest" and item.path != "/batch":  # there a group forms them
        for member in item.json["members"]:
            state = "STILL" if member["kind"] == "reminder" else member["state"]
            yield f"{without_fingerprint(member['service'])} {state}"
        return
    members = item.json["members"] if item.json["kind"] == "notice" else []
    for member in members:
        yield f"{without_fingerprint(member['service'])} {member['state']} (notice)"
    if not members or "has a majority again" in item.json["title"]:
        yield f"{subject_of(item)} {item.json['state']}"


def without_fingerprint(service: str) -> str:
    """`alert/NAME` for an alert from Prometheus. Other subjects stay as they are."""
    return "/".join(service.split("/")[:2])


def subject_of(item: Received) -> str:
    """The service of a message, `alert/NAME` for an alert from Prometheus, or else the kind of message."""
    incident = item.json["incident"]
    return without_fingerprint(incident["service"]) if incident else str(item.json["kind"])


def without_slow_peers(received: list[Received]) -> Iterator[Received]:
    """The messages but those of incidents that began with a degraded peer, as they do on a busy machine."""
    first: dict[int, Received] = {}
    for item in tuple(received):
        began = first.setdefault(item.json["incident"]["number"], item) if item.json["incident"] else item
        if not (subject_of(began).startswith("peer/") and began.json["state"] == "DEGRADED"):
            yield item
