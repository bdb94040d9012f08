"""What a running peer says, as facts: paths with their status, fields of JSON, metrics, webhooks, exit codes.

The peer goes on with the recorded data an hour later, so it has a past and something of every kind to notify.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import re
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from click.testing import CliRunner
from compat import stored
from compat.facts import Facts, merged
from compat.release import Release
from compat.shop import PING, Shop
from support.cluster.processes import ADMIN_TOKEN, wait_for

from watchtower.cli.main import main

READ = """
/livez /readyz /leader /alerter /quorum /quorum?alerts /metrics
/api/v1/status /api/v1/services /api/v1/services/checkout /api/v1/services/export /api/v1/map
/api/v1/services/search/results /api/v1/services/search/transitions /api/v1/services/search/uptime
/api/v1/incidents /api/v1/incidents/N /api/v1/incidents/999 /api/v1/notifications
/api/v1/silences /api/v1/maintenance /api/v1/channels /api/v1/breakers /api/v1/drills
/api/v1/peers /api/v1/cluster /api/v1/cluster/backup
/ /login /incidents /incidents/N /notifications /silences /services/search /fragment/overview
"""
"""N is the number of an open incident."""
READ_SINCE_4 = """
/openapi.json /metrics?view=cluster /route53/checkout/failed /api/v1/risk /api/v1/risk/cache
/api/v1/uptime /api/v1/uptime/checkout /api/v1/latency/search /api/v1/oncall /api/v1/status-pages
/api/v1/config /api/v1/config/revisions /api/v1/config/revisions/1 /api/v2/alerts /api/v2/silences
/api/v1/chaos/runs /api/v1/chaos/snapshot /api/v1/chaos/builtin/kill-peer
/status/public /status/public/status.json /status/public/feed.atom /status/public/badge.svg
/status/public/badge/checkout/status.svg /badge/search/status.svg /badge/search/uptime.json
/map /oncall /config /experiments /status-pages
"""
"""What only releases since command version 4 have, as do the other names that end so."""
READ_SINCE_14 = """
/-/healthy /-/ready /cluster /api/v1/health /api/v1/config/outline /api/v1/config/services/search
/api/v1/config/revisions/1/diff /api/v2/alerts/groups /api/v2/receivers /api/v2/status
"""
ACTS: tuple[tuple[str, str, object], ...] = (
    ("POST", "/api/v1/incidents/N/ack", {"by": "Jane", "note": "on it"}),
    ("DELETE", "/api/v1/incidents/N/ack", None),
    ("POST", "/api/v1/silences/preview", {"matchers": ["team=data"]}),
    ("POST", "/api/v1/silences", {}),
    ("POST", "/api/v1/channels/test", {"channels": ["chat"], "peers": ["a"]}),
    ("POST", "/api/v1/drills", {"channel": "boss"}),
    ("POST", "/api/v1/services/search/probe", None),
    ("POST", "/api/v1/cluster/transfer", {"to": "nobody"}),
    ("POST", "/api/v1/cluster/resize", {}),
    ("POST", "/-/reload", None),
    ("POST", "/-/undrain", None),
    ("GET", f"{PING}/nightly", None),
    *(("POST", f"{PING}/nightly{signal}", None) for signal in ("", "/start", "/log", "/fail", "/3", "/0")),
)
QUIET = {"/api/v1/silences": "service=search", "/api/v1/maintenance": "service=checkout"}
"""What is muted for a moment, each another service: one would still show what the other has left behind."""
CALLS = """
status --json, status --wrong, wrong, check, check --config nowhere.yaml, cluster members --json
cluster leader --json, incidents --json, incidents N --json, incidents 999 --json, ack N --json
ack N --withdraw --json, notifications --json, channels --json, silence list --json
silence preview team=data --json, maintenance list --json
"""
CALLS_SINCE_4 = """
check --json, uptime --json, uptime checkout --json, note N restarted --json, config history --json
config show --json, config rollback 999 --yes --json, oncall show --json, oncall swap web bob --json
oncall end nothing --json, statuspage post public Upgraded --status notice --json, statuspage list --json
statuspage delete public nothing --json, chaos list --json, chaos plan cache-off --json
chaos show cache-off --json
chaos run nothing --json, audit --json, route test --service checkout --json, heartbeat list --json
"""
MAPS = ("labels", "annotations", "facts", "links", "paths", "reported", "levels", "openapi.json")
"""Objects by names that users have given, or by words for users. routes.py has what OpenAPI describes."""
VALUES = ("kind", "state", "tone", "version")
"""Fields of a webhook by whose values receivers choose what to do."""
TYPES = {str: "string", bool: "boolean", int: "number", float: "number", list: "list", dict: "object"}


class Answers:
    """Collects facts from a running peer: more with every poll, as some things take time."""

    def __init__(self, shop: Shop) -> None:
        self.facts: Facts = {}
        self._shop = shop
        self._host = f"127.0.0.1:{shop.http['a']}"
        self._number = str(shop.get("a", "/api/v1/services/payments")["incident"])
        self._is_since_4 = shop.release.has_revisions
        self._notification = ""
        self._noting = threading.Lock()
        threading.Thread(target=self._listen, daemon=True).start()

    def look(self) -> Facts:
        """Everything that was ever seen."""
        paths = READ.split()
        if self._is_since_4:
            paths += READ_SINCE_4.split()
        if self._shop.release.has_placement:
            paths += READ_SINCE_14.split()
        for path in paths:
            self._ask("GET", path)
        self._ask("GET", "/api/v1/notifications/N", number=self._notification)  # it may be delivered by now
        for item in tuple(self._shop.hook.received):
            headers = {f"header:{name.lower()}" for name in item.headers if name.lower().startswith("x-")}
            self._note({"webhook": headers | {f"{name}={item.json[name]}" for name in VALUES}})
            self._note(fields("webhook", item.json))
        return self.facts

    def act(self) -> None:
        """Do once what can be done over HTTP and from the command line."""
        for method, path, body in ACTS:
            self._ask(method, path, body)
        for path, service in QUIET.items():
            wish = {"matchers": [service], "for": "1h", "reason": "rewritten", "author": "Jane"}
            name = self._ask("POST", path, wish)["silence"]["id"]
            self._ask("GET", f"{path}/N", number=name)
            if path.endswith("maintenance") and self._is_since_4:
                wait_for(self._is_announced, 60, "the status page announces the maintenance")
            self._ask("DELETE", f"{path}/N", number=name)
        sent = self._ask("GET", "/api/v1/notifications")["notifications"]
        self._notification = sent[0]["id"]
        self._ask("GET", "/api/v1/notifications/N", number=self._notification)
        calls = CALLS + CALLS_SINCE_4 * self._is_since_4
        for call in re.findall(r"[^,\n]+", calls):
            self._call(call.split())
        if self._is_since_4:
            stored.add_service(self._shop, "a", "monthly")
            wait_for(lambda: "customers: post NOTICE" in self._shop.notified(), 60, "the post is sent")

    def restart_later(self, later_s: float) -> None:
        """Start the peer again with its clock that much further ahead."""
        self._shop.kill("a")
        self._shop.ahead_s += later_s
        self._shop.configure("a")
        self._shop.start("a")
        self._shop.wait_ready(timeout_s=90)

    def _is_announced(self) -> bool:
        """True also if the release has no announcements."""
        return self._ask("GET", "/status/public/status.json").get("announcements") != []

    def _note(self, facts: Facts) -> None:
        with self._noting:
            self.facts = merged(self.facts, facts)

    def _ask(self, method: str, path: str, body: object = None, *, number: str = "") -> Any:
        """The answer, if it is JSON."""
        now = path.replace("/N", f"/{number or self._number}")
        headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://{self._host}{now}", data, method=method, headers=headers)
        try:
            answer = urllib.request.urlopen(request, timeout=20)  # noqa: S310 - it begins with http
        except urllib.error.HTTPError as error:
            answer = error
        with answer:
            text = answer.read().decode(errors="replace")
        place = f"{method} {path.replace(PING, '/ping/KEY')}"
        self._note({place: {str(answer.status)}})
        if path.startswith("/metrics"):
            self._note(metrics(text))
        if not answer.headers.get_content_type().endswith("json"):
            return None
        self._note(fields(place, json.loads(text)))
        return json.loads(text)

    def _call(self, words: list[str]) -> None:
        """How a command ends, and what its JSON holds; what is below that is the answer of a path."""
        environ = {
            **self._shop.environ["a"],
            "WATCHTOWER_CONFIG": str(self._shop.file("a")),
            "WATCHTOWER_TOKEN": ADMIN_TOKEN,
            "XDG_STATE_HOME": str(self._shop.folder),
        }
        done = CliRunner().invoke(main, [self._number if one == "N" else one for one in words], env=environ)
        place = " ".join(("call watchtower", *words))
        self._note({place: {f"exit={done.exit_code}"}})
        with contextlib.suppress(ValueError):
            self._note({place: fields(place, json.loads(done.stdout)).get(place, set())})

    def _listen(self) -> None:
        """Note events as they come, until the peer ends."""
        kind = ""
        with contextlib.suppress(OSError, ValueError):
            for line in self._from_the_start():
                name, _, value = line.decode().strip().partition(": ")
                kind = value if name == "event" else kind
                if name == "data":
                    self._note(fields(f"event {kind}", json.loads(value)))

    def _from_the_start(self) -> Iterator[bytes]:
        """The lines of the event stream from the oldest event on: some are sent only as the peer starts."""
        for index in itertools.count():
            headers = {"Last-Event-ID": str(index), "Authorization": f"Bearer {ADMIN_TOKEN}"}
            request = urllib.request.Request(f"http://{self._host}/api/v1/events", headers=headers)
            with urllib.request.urlopen(request) as stream:  # noqa: S310 - it begins with http
                stream.readline()
                if not stream.readline().startswith(b"id:"):  # else the peer cannot resume from that far back
                    yield from stream
                    return


def fields(place: str, value: Any) -> Facts:
    """The fields of each object in `value`: the name, and the name with its type unless it is null."""
    if isinstance(value, list):
        return merged(*(fields(f"{place}[]", item) for item in value))
    if not isinstance(value, dict) or place.endswith(MAPS):
        return {}
    typed = {f"{name}:{TYPES[type(below)]}" for name, below in value.items() if below is not None}
    inner = (fields(f"{place} {name}", below) for name, below in value.items())
    return merged({place: {*value, *typed}}, *inner)


def metrics(text: str) -> Facts:
    """The type of each metric, and its labels."""
    found: Facts = {}
    name = ""
    for line in text.splitlines():
        if line.startswith("# TYPE "):
            name, kind = line.split()[2:]
            found[f"metric {name}"] = {kind}
        elif not line.startswith("#"):
            found[f"metric {name}"].update(re.findall(r'(\w+)="', line))
    return found


def _cause_single_messages(shop: Shop) -> None:
    """Cause messages one by one, because what is due after the restore may share a digest."""

    def wait_until_sent(line: str, count: int = 1) -> None:
        wait_for(lambda: shop.notified().count(line) >= count, 60, line)

    def probes_of_search() -> int:
        return sum(request.path == "/search" for request in shop.site.received)

    failing = ("checkout", "payments", "reports")
    shop.fails(*failing, "search")
    wait_until_sent("chat: search DOWN")
    shop.fails(*failing)
    wait_until_sent("chat: search RECOVERED")
    if shop.release.has_revisions:
        alert = {"labels": {"alertname": "QueueLong"}, "annotations": {"summary": "The queue is long"}}
        shop.act("a", "/api/v2/alerts", [alert])
        wait_until_sent("chat: alert/QueueLong FIRING")
    for by_turns in ((*failing, "search"), failing) * 2:  # so that the evidence counts the failed probes
        shop.fails(*by_turns)
        before = probes_of_search()
        wait_for(lambda before=before: probes_of_search() > before, 60, "a probe of search")
    shop.fails(*failing, "search")
    wait_until_sent("chat: search DOWN", 2)


@contextlib.contextmanager
def lived(folder: Path, release: Release) -> Iterator[Answers]:
    """A peer of the running version. What was due is notified, a service fails, all acts are done."""
    left_wall = release.unpack_data(folder)["at_wall"]
    with Shop(folder / "shop", release, ahead_s=left_wall + 3_600 - time.time()) as shop:
        shop.restore(folder / "shop.backup")
        shop.fails("checkout", "payments", "reports")
        shop.start("a")
        shop.wait_ready(timeout_s=90)
        answers = Answers(shop)
        wait_for(lambda: "boss: payments DOWN" in shop.notified(), 60, "what was due is sent")
        _cause_single_messages(shop)
        if release.has_placement:
            # They wait for the next message of their group, which is therefore a digest.
            shop.act("a", "/api/v2/alerts", [stored.alert(name, "batch") for name in ("JobLost", "JobHung")])
        answers.act()
        yield answers
