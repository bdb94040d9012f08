"""A real nginx balances two backends. Its certificate expires soon, so a warning is open all the time."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from time import time

import pytest
from support.cluster.processes import Cluster, Target, running, wait_for
from support.servers.daemons import nginx
from support.sinks.authority import make_ca
from support.sinks.http import HttpSink
from support.sinks.pager import Pager

pytestmark = pytest.mark.timeout(400)

SERVERS = """
upstream shop {{ server 127.0.0.1:{first}; server 127.0.0.1:{second}; }}
server {{
  listen {{0}} ssl;
  ssl_certificate {pem};
  ssl_certificate_key {pem};
  location / {{ proxy_pass http://shop; }}
}}
"""
SECTIONS = """
routes:
  - {match: {service: shop, severity: critical}, notify: [pager, chat]}
  - {match: {service: shop}, notify: chat}
  - {notify: rest}
status_pages: {public: {title: Shop, services: {shop: Shop}}}
"""
REQUESTS = 12
"""So many requests are several probes of each peer."""


class Shop:
    """The backends, their nginx, three peers, a chat and a pager."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path) -> None:
        self.backends = first, second = [stack.enter_context(contextlib.closing(Target())) for _ in range(2)]
        self.chat, self.pager = stack.enter_context(HttpSink()), stack.enter_context(Pager())
        rest = stack.enter_context(HttpSink())
        ca = make_ca(folder, valid_days=12).ca_file
        servers = SERVERS.format(first=first.port, second=second.port, pem=folder / "server.pem")
        (port,), _ = stack.enter_context(nginx(folder, servers, 1))
        self.cluster = Cluster(
            folder,
            services=f"shop: {{url: 'https://127.0.0.1:{port}/', ca: {ca}, warn: cert.expires > 21d, "
            "interval: 2s, timeout: 2s}",
            notify=f"chat: slack://xoxb-1-2-example/#ops?server={self.chat.url}\n"
            f"pager: {self.pager.channel_url}\nrest: json://127.0.0.1:{rest.port}/",
            extra=SECTIONS,
        )
        stack.enter_context(running(self.cluster, timeout_s=60))

    def answer(self, status: int) -> None:
        """Have both backends answer with this status."""
        for backend in self.backends:
            backend.status = status

    def posts(self) -> list[str]:
        """The subjects of the messages in the chat, without its edits."""
        posted = (item for item in self.chat.received if item.path.endswith("chat.postMessage"))
        return [item.json["text"].splitlines()[0] for item in posted]

    def states(self) -> list[str]:
        """The word in brackets of each subject."""
        return [state for subject in self.posts() for state in re.findall(r"\[([A-Z ]+)\]", subject)]

    def published(self) -> list[tuple[float, float]]:
        """The start and the end of each past outage on the status page."""
        listed = self.cluster.get("a", "/status/public/status.json")["outages"]
        ended = (one for one in listed if one["status"] == "outage" and one["ended_at"])
        return sorted((wall_of(one["started_at"]), wall_of(one["ended_at"])) for one in ended)


def wall_of(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with contextlib.ExitStack() as stack:
        yield Shop(stack, tmp_path)


def test_each_outage_is_paged_and_ended_while_the_warning_stays(shop: Shop) -> None:
    """One backend that refuses connections is no outage. Both backends then fail, twice."""
    first, second = shop.backends
    wait_for(shop.posts, 30, "the warning")
    assert "certificate expires in" in shop.posts()[0]

    first.close()
    hits = second.hits
    wait_for(lambda: second.hits >= hits + REQUESTS, 30, "nginx sends all probes to the other backend")
    assert shop.states() == ["DEGRADED"]
    assert shop.pager.received == []
    first.open()

    bounds = []
    for count in (1, 2):
        broken_wall = time()
        shop.answer(502)
        wait_for(shop.pager.open_pages, 30, "a page")
        wait_for(lambda count=count: shop.states().count("WORSE") == count, 30, "the alert in the chat")
        shop.answer(200)
        wait_for(lambda: not shop.pager.open_pages(), 60, "the page is closed")
        wait_for(lambda count=count: shop.states().count("OUTAGE ENDED") == count, 30, "the end in the chat")
        bounds.append((broken_wall, time()))

    assert shop.states() == ["DEGRADED", *["WORSE", "OUTAGE ENDED"] * 2]
    assert ["shop now DOWN" in subject for subject in shop.pager.rings()] == [True, True]
    shop.cluster.wait_verdict("shop", "degraded")
    wait_for(lambda: len(shop.published()) == len(bounds), 30, "both outages on the status page")
    for (began_wall, ended_wall), (broken_wall, told_wall) in zip(shop.published(), bounds, strict=True):
        assert int(broken_wall) <= began_wall <= ended_wall <= told_wall
