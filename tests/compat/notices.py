"""What a webhook and a pager receive while a cluster loses its majority and regains it.

Runs the watchtower that this process has imported. As a program, it writes the record of a release.
"""

from __future__ import annotations

import json
import re
import shutil
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from compat.answers import fields
from compat.facts import Facts, merged, written
from compat.release import Release
from compat.shop import CODE
from support.cluster.processes import TESTS, Cluster, running, wait_for
from support.sinks.http import HttpSink

SERVICES = ("web1", "web2", "db", "blog")
STEPS = (
    (("web1", "web2"), ("blind", "several down")),
    (("web1", "web2", "db"), ("one down",)),
    (("web1", "web2"), ("recovery",)),
    (("web2",), ("first of several up",)),
    ((), ("last of several up",)),
)
"""The services that fail, and the messages that follow. The first two fail long before anything is sent."""
STABLE_S = 12.0
"""If the majority is lost sooner, a slow start counts as part of the loss, which shortens the first step."""
SAVED = "unconfirmed.json"
"""A run leaves a copy in its folder, from a moment with open and ended alerts."""
URLS = {
    "webhook": "json://127.0.0.1:{port}/",
    "pager": "goalert://127.0.0.1:{port}/11111111-2222-4333-8444-555555555555",
}


def notices(folder: Path, kind: str) -> Facts:
    """The facts of all messages, when the only channel is of this kind."""
    bodies = _received(folder, kind)
    if kind == "webhook":
        return merged(*(_of_webhook(f"webhook ({name})", body) for name, body in bodies.items()))
    found: Facts = {}
    opened_by: dict[str, str] = {}
    for name, body in bodies.items():
        key = re.sub(r"[0-9a-f]{12,}", "ID", body["dedup"])
        page = opened_by.setdefault(body["dedup"], name)
        found[f"pager ({name}) page of ({page})"] = {f"key={key}", f"action={body.get('action', '')}"}
        found[f"pager ({name}) subject: {_unordered(body.get('summary', ''))}".strip()] = set()
    return found


def _received(folder: Path, kind: str) -> dict[str, Any]:
    """Leave peer a alone, go through the steps, and start b again. Return each body by name."""
    with HttpSink() as site, HttpSink() as sink:
        keys = "interval: 2s, timeout: 2s, labels: {team: shop}, runbook: 'https://wiki.example.test/'"
        cluster = Cluster(
            folder,
            services="\n".join(f"{name}: {{url: '{site.url}/{name}', {keys}}}" for name in SERVICES),
            notify=f"ops: {URLS[kind].format(port=sink.port)}",
            extra="probe: {workers: 0}",
        )
        environ = {"PYTHONPATH": f"{CODE}:{TESTS}", "PYTHONSAFEPATH": "1"}
        cluster.environ = dict.fromkeys(cluster.names, environ)
        names: list[str] = []

        def bodies() -> list[Any]:
            """Without the incidents of peers, which a busy machine causes."""
            every = (item.json for item in sink.received)
            return [
                one for one in every if one.get("kind") == "notice" or "unconfirmed" in one.get("dedup", "")
            ]

        def expect(*messages: str) -> None:
            # A page stays open until all of its services are up.
            names.extend(one for one in messages if (kind, one) != ("pager", "first of several up"))
            wait_for(lambda: len(bodies()) >= len(names), 60, names[-1])

        with running(cluster, timeout_s=60):
            for name in SERVICES:
                cluster.wait_verdict(name, "up")
            wait_for(lambda: cluster.get("a", "/quorum").get("can_speak"), 20, "a knows of the majority")
            time.sleep(STABLE_S)
            cluster.kill("b", "c")
            for failing, messages in STEPS:
                site.mode_of = dict.fromkeys((f"/{name}" for name in failing), "500")
                expect(*messages)
                if "first of several up" in messages:
                    shutil.copy(cluster.disk("a") / "a" / SAVED, folder)
            cluster.start("b")
            expect("all-clear")
        return dict(zip(names, bodies(), strict=True))


def _of_webhook(place: str, body: dict[str, Any]) -> Facts:
    """The fields with their types, the subject, and the values on which programs branch."""
    values = {
        place: _values(body, "version", "kind", "state", "severity", "tone", "cluster", "incident"),
        f"{place} subject: {_unordered(body['title'])}": set(),
        f"{place} delivery": _values(body["delivery"], "peer"),
        f"{place} members": {f"count={len(body['members'])}"},
    }
    for member in body["members"]:
        words = _values(member, "incident", "kind", "level", "severity", "state", "cause")
        values[f"{place} member {member['service']}"] = words | _values(member.get("labels", {}), "team")
    for vote in body["evidence"]:
        values[f"{place} evidence of {vote['peer']}"] = _values(vote, "opinion")
    for label, url in body["links"].items():
        if "(peer b)" not in label:  # 259d969 also linked to a dead peer
            values[f"{place} link {label}"] = {urlsplit(url).path}
    for label in body["facts"]:
        values[f"{place} fact {label}"] = set()
    return merged(fields(place, body), values)


def _values(body: dict[str, Any], *names: str) -> set[str]:
    return {f"{name}={json.dumps(body[name])}" for name in names if name in body}


def _unordered(subject: str) -> str:
    """Chance decides which of two services is named first."""
    return re.sub(r"web\d", "webN", subject)


def _record(release: Release, kind: str) -> Facts:
    with tempfile.TemporaryDirectory() as folder:
        found = notices(Path(folder), kind)
        if kind == "webhook":
            shutil.copy(Path(folder) / SAVED, release.unconfirmed)
        return found


def main(release: Release) -> None:
    """Record both kinds of channel at the same time."""
    with ProcessPoolExecutor(len(URLS)) as pool:
        release.notices.write_text(written(merged(*pool.map(partial(_record, release), URLS))))


if __name__ == "__main__":
    main(Release(Path(sys.argv[1])))
