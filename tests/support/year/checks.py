"""What must hold after every step of the walk. All of it is seen from outside, by HTTP and at the webhook."""

from __future__ import annotations

import json
import re
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import datetime
from itertools import count
from typing import Any

from support.cluster.processes import ADMIN_TOKEN, wait_for
from support.sinks.http import HttpSink
from support.year.hosts import ALERTED, HOSTS, LASTING, Content, Hosts

GUARDED = "/api/v1/peers"
WITHIN_S = 40

Fact = tuple[Any, ...]
"""A piece of history that never changes once all peers show it. The first item is its kind."""


def eventually(check: Callable[[], object]) -> None:
    """Repeat `check` until its assertions hold. At the deadline the last one that failed is raised."""
    failures: list[AssertionError] = []

    def holds() -> bool:
        try:
            check()
        except AssertionError as failure:
            failures[:] = [failure]
            return False
        return True

    try:
        wait_for(holds, WITHIN_S, "a check", every_s=0.3)
    except AssertionError:
        raise failures[0] from None


def read(hosts: Hosts, peer: str, path: str) -> Any:
    """A document below /api/v1."""
    status, text = hosts.fetch(peer, f"/api/v1/{path}", ADMIN_TOKEN)
    assert status == 200, f"{peer} answers {status} for {path}: {text}"
    return json.loads(text)


def incidents(hosts: Hosts, peer: str, query: str) -> Iterator[Any]:
    """All pages of the list."""
    page = {"next": ""}
    while page["next"] is not None:
        page = read(hosts, peer, f"incidents?limit=200&{query}&cursor={page['next']}")
        yield from page["incidents"]


class RevokedTokens:
    """Continuously tries the revoked tokens on every peer, as soon as it responds."""

    def __init__(self, hosts: Hosts) -> None:
        self.values: list[str] = []
        self._hosts = hosts
        self._accepted: set[str] = set()
        self._over = threading.Event()
        self._threads = [threading.Thread(target=self._poll, args=(peer,), daemon=True) for peer in HOSTS]
        for thread in self._threads:
            thread.start()

    def _poll(self, peer: str) -> None:
        status = 0
        for turn in count():
            if self._over.wait(0.2 if status else 0.02):
                return
            if (values := self.values) and peer in self._hosts.processes:
                token = values[turn % len(values)]
                status, _ = self._hosts.fetch(peer, GUARDED, token)
                # 503 is the answer while a revision is being read. A rollback may have revived the token.
                if status not in (0, 401, 503) and token in self.values:
                    self._accepted.add(f"{peer} answered {status} to {token}")

    def check(self) -> None:
        """None was ever accepted, and now each gets 401 from each peer."""
        assert not self._accepted, f"a revoked token was let in: {sorted(self._accepted)}"
        for peer in self._hosts.names:
            for token in self.values:
                status, _ = self._hosts.fetch(peer, GUARDED, token)
                assert status == 401, f"{peer} answers {status} to the revoked {token}"

    def close(self) -> None:
        self._over.set()
        for thread in self._threads:
            thread.join()


def check_configuration(hosts: Hosts, number: int, content: Content) -> None:
    """Every peer is a member and runs this revision, with its services and its rules of access."""
    for peer in hosts.names:
        members = sorted(read(hosts, peer, "cluster")["members"])
        assert members == list(hosts.names), f"{peer} has the members {members}"
        running = read(hosts, peer, "config/revisions")["running"]
        assert running == number, f"{peer} runs revision {running}, not {number}"
        services = {one["name"] for one in read(hosts, peer, "services")["services"] if one["kind"] == "http"}
        assert services == {*content.services, LASTING}, f"{peer} has the services {services}"
        status, _ = hosts.fetch(peer, GUARDED)
        assert status == (200 if content.anonymous_read else 401), f"{peer} answers {status} without a token"
        for name, token in content.tokens.items():
            assert hosts.fetch(peer, GUARDED, token)[0] == 200, f"{peer} locks {name} out"


def check_no_fault(hosts: Hosts, lost_tokens: frozenset[str]) -> None:
    """Only the lasting outage and a warning about lost tokens are open, and no message is left to send."""
    assert not hosts.shop.broken, f"a fault is left in {hosts.shop.broken}"
    for peer in hosts.names:
        warnings = [one["reason"] for one in incidents(hosts, peer, "state=open&service=cluster")]
        reasons = [reason for one in warnings for reason in one.split("; ")]
        assert all(one.startswith("disabled for lack of a secret") for one in reasons), warnings
        named = set(re.findall(r"http\.tokens\.(\w+)", " ".join(warnings)))
        assert named <= lost_tokens, f"{peer} warns of {warnings}"
        assert named or not lost_tokens, f"{peer} does not warn of {sorted(lost_tokens)}"
        expected = {LASTING, "cluster"} if lost_tokens else {LASTING}
        left = [
            *(one for one in read(hosts, peer, "chaos/runs")["runs"] if not _is_over(one)),
            *(one for one in read(hosts, peer, "peers")["peers"] if not one["eligible"]),
            *(one for one in read(hosts, peer, "services")["services"] if one["verdict"] != "up"),
            *incidents(hosts, peer, "state=open"),
            *read(hosts, peer, "notifications?stage=pending")["notifications"],
            *read(hosts, peer, "notifications?stage=claimed")["notifications"],
            *read(hosts, peer, "notifications?stage=uncertain")["notifications"],
        ]
        left = [one for one in left if not expected & {one.get("name"), one.get("open") and one["service"]}]
        assert not left, f"{peer} still has {left[:3]}"


def _is_over(run: Any) -> bool:
    return run["outcome"] != "running" and run["restored"] in ("yes", "unchecked")


def notified(sink: HttpSink, state: str) -> Counter[str]:
    """How often each of the failing services was reported in this state, alone or in a digest."""
    found = Counter[str]()
    for message in (one.json for one in sink.received):
        about = message["members"] or [{**(message["incident"] or {}), "state": message["state"]}]
        found.update(
            one["service"] for one in about if one["state"] == state and one.get("service") in ALERTED
        )
    return found


def check_history(hosts: Hosts, known: set[Fact]) -> None:
    """All peers show the same history, with all that is `known`. What is new in it is added to that."""
    shown = {peer: {*_incident_facts(hosts, peer), *_other_facts(hosts, peer)} for peer in hosts.names}
    everything = known.union(*shown.values())
    for peer, facts in shown.items():
        missing = sorted(known - facts or everything - facts, key=str)
        assert not missing, f"{peer} lacks {dict(Counter(one[0] for one in missing))}, such as {missing[:5]}"
    known |= everything


def _incident_facts(hosts: Hosts, peer: str) -> Iterator[Fact]:
    for one in (*incidents(hosts, peer, "state=closed"), *incidents(hosts, peer, f"service={LASTING}")):
        number = one["number"]
        yield "incident", number, one["service"], one["since"], one["closed_at"], bool(one["ack"])
        if one["service"] in ALERTED:
            whole = read(hosts, peer, f"incidents/{number}")
            yield from (("timeline", number, *step.values()) for step in whole["timeline"])
            yield from (("note", number, note["text"]) for note in whole["notes"])
            yield from (("alert", number, sent["kind"], sent["stage"]) for sent in whole["notifications"])


def _other_facts(hosts: Hosts, peer: str) -> Iterator[Fact]:
    for service in ALERTED:
        for one in read(hosts, peer, f"uptime/{service}")["outages"]:
            start, end = (int(datetime.fromisoformat(one[key]).timestamp()) for key in ("from_at", "to_at"))
            yield from (("down", service, second) for second in range(start, end) if one["status"] == "down")
    yield from (("post", one["id"], one["text"]) for one in read(hosts, peer, "status-pages")["posts"])
    yield from (("silence", one["id"], one["ends_at"]) for one in read(hosts, peer, "silences")["silences"])
    yield from (("run", one["id"], one["outcome"]) for one in read(hosts, peer, "chaos/runs")["runs"])
    _, feed = hosts.fetch(peer, "/status/customers/feed.atom")
    for id_, title in re.findall(r"<id>(.*)</id>\s*<title>(.*)</title>", feed):
        # The entry of a short outage is replaced by the one that says that it has ended.
        if ", ended" in title:
            assert not title.startswith("Legacy"), f"the feed of {peer} says: {title}"
            yield "feed outage", id_
        elif not title.startswith(("Web", "Login")):
            yield "feed", id_
