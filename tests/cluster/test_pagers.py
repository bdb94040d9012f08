"""200 services fail and recover in overlapping waves and the alerter is killed: pages cover what is down.

The pager is a GoAlert that needs 300 ms a request, behind a channel with the default rate. It opens and
closes pages by key, and knows of a page only the text that opened it.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.cluster.processes import Cluster, running, wait_for
from support.cluster.storms import Crowd, named_in, owed
from support.sinks.http import HttpSink
from support.sinks.records import Received

pytestmark = pytest.mark.timeout(900)

GROUPS = "abcde"
GROUP_SIZE = 40
ANSWER_S = 0.3
INTEGRATION_KEY = "11111111-2222-4333-8444-555555555555"
WAVE_S = 45.0
"""Covers a round of probes, a new alerter and the end of the old one's claim."""
POLL_S = 0.5
MARKDOWN_ESCAPE = re.compile(r"\\(\W)")


@dataclass(frozen=True)
class Page:
    """An open page, and the services that its text names."""

    opened_wall: float
    names: frozenset[str]


def _named(request: Received, names: set[str]) -> frozenset[str]:
    """Which of the services the text of a request names."""
    text = f"{request.json['summary']} {request.json['details']}"
    return frozenset(named_in(MARKDOWN_ESCAPE.sub(r"\1", text), names))


class Waves:
    """Groups of services that fail and recover as one, and the pager's requests about them."""

    def __init__(self, crowds: dict[str, Crowd], pager: HttpSink, cluster: Cluster) -> None:
        self.crowds, self.pager, self.cluster = crowds, pager, cluster
        self.names = self.names_of(GROUPS)
        self.down_since_wall: dict[str, float] = {}
        self._checked = 0
        self._pages: dict[str, Page] = {}
        self._ever_opened: set[str] = set()
        self._ended: list[tuple[str, float, float]] = []

    def names_of(self, groups: str) -> set[str]:
        """The services of these groups."""
        return {name for group in groups for name in self.crowds[group].names}

    def change(self, *, fail: str = "", recover: str = "") -> None:
        """Close the ports of some groups, and open those of others."""
        for group in fail:
            self.down_since_wall |= dict.fromkeys(self.crowds[group].names, time.time())
            self.crowds[group].close()
        for group in recover:
            names = self.crowds[group].names
            self._ended += [(name, self.down_since_wall.pop(name), time.time()) for name in names]
            self.crowds[group].open()

    def with_incident(self) -> set[str] | None:
        """The services with an open incident; None while the cluster does not answer."""
        answer = self.cluster.get(next(iter(self.cluster.processes)), "/api/v1/status")
        if not isinstance(answer, dict) or "services" not in answer:
            return None
        return {one["name"] for one in answer["services"] if one["incident"]} & self.names

    def pause(self) -> None:
        """Wait until the cluster has nothing more to send and the pages are right."""
        wrong: list[str] = []

        def is_right() -> bool:
            # Until the cluster has seen a recovery, a shared page is right whatever it will do about it.
            is_idle = self.with_incident() == set(self.down_since_wall) and not owed(self.cluster)
            wrong[:] = [*self._wrong(), *["the cluster has more to do"] * (not is_idle)]
            return not wrong

        try:
            wait_for(is_right, WAVE_S, "the open pages cover what is down", POLL_S)
        except AssertionError as error:
            error.add_note("\n".join(wrong))
            raise

    def wait_for_digest(self, groups: str) -> None:
        """Return as soon as the pager has a request that names several services of these groups."""
        names = self.names_of(groups)

        def has_arrived() -> bool:
            return any(len(_named(request, names)) > 1 for request in self.pager.received)

        wait_for(has_arrived, WAVE_S * 3, f"the digest of the groups {groups} arrives", ANSWER_S / 10)

    def open_pages(self) -> dict[str, Page]:
        """By key. Fails if a request on the way there was wrong."""
        for request in self.pager.received[self._checked :]:
            self._checked += 1
            self._take(request)
        return self._pages

    def _take(self, request: Received) -> None:
        event = request.json
        key = event["dedup"]
        if event.get("action") != "close":
            self._pages.setdefault(key, Page(request.at_wall, _named(request, self.names)))
            self._ever_opened.add(key)
            return
        # An alert that the killed alerter had claimed is no exception: its outage lasts until it is repeated.
        assert key in self._ever_opened, f"{key} is closed and was never opened"
        if page := self._pages.pop(key, None):
            failing = self._covered(page, request.at_wall)
            assert not failing, f"{key} is closed while {sorted(failing)} are down"

    def _covered(self, page: Page, at_wall: float) -> set[str]:
        """The services of a page that are, at that time, still in the outage in which it was opened."""
        lasting = {name for name, since in self.down_since_wall.items() if since <= page.opened_wall}
        lasted = {name for name, since, until in self._ended if since <= page.opened_wall and at_wall < until}
        return (lasting | lasted) & page.names

    def _wrong(self) -> Iterator[str]:
        covered = {key: self._covered(page, time.time()) for key, page in self.open_pages().items()}
        if unpaged := set(self.down_since_wall).difference(*covered.values()):
            yield f"down without a page: {sorted(unpaged)}"
        if stale := [key for key, names in covered.items() if not names]:
            yield f"open for nothing that is down: {stale}"


@pytest.fixture
def waves(tmp_path: Path) -> Iterator[Waves]:
    """Three peers that see all services up. What they say about themselves goes to another channel."""
    with contextlib.ExitStack() as stack:
        pager, hook = stack.enter_context(HttpSink()), stack.enter_context(HttpSink())
        pager.late_s = ANSWER_S
        pager.set_mode("late")
        crowds = {group: Crowd(GROUP_SIZE) for group in GROUPS}
        for group, crowd in crowds.items():
            stack.callback(crowd.close)
            crowd.names = [f"{group}-{name}" for name in crowd.names]
        cluster = Cluster(
            tmp_path,
            services="\n".join(crowd.lines(", alert: [pager]") for crowd in crowds.values()),
            notify=(
                f"hook: json://127.0.0.1:{hook.port}/\n"
                f"pager: goalert://127.0.0.1:{pager.port}/{INTEGRATION_KEY}"
            ),
        )
        stack.enter_context(running(cluster, timeout_s=60))
        yield Waves(crowds, pager, cluster)


def test_open_pages_cover_what_is_down(waves: Waves, measured: Callable[[str], None]) -> None:
    """At each pause every outage has a page and every page an outage; none is closed early, or unopened."""
    pager, cluster = waves.pager, waves.cluster

    @contextlib.contextmanager
    def wave(what: str) -> Iterator[None]:
        began, before = time.monotonic(), len(pager.received)
        yield
        waves.pause()
        measured(
            f"{what}: right after {time.monotonic() - began:.1f} s and {len(pager.received) - before} "
            f"requests, {len(waves.open_pages())} pages open for {len(waves.down_since_wall)} services"
        )

    with wave("120 fail"):
        waves.change(fail="abc")
    shared = [page for page in waves.open_pages().values() if page.names & waves.names_of("a")]
    assert any(page.names & waves.names_of("c") for page in shared), "a page must outlast some of its members"

    with wave("80 recover, 80 fail, the alerter is killed"):
        alerter = cluster.alerter()
        waves.change(recover="ab", fail="de")
        # The answer to the digest takes ANSWER_S, so the alerter dies without it.
        waves.wait_for_digest("de")
        cluster.kill(alerter)

    with wave("80 recover, 80 fail again"):
        waves.change(recover="cd", fail="a")
        left = waves.names_of("ae")
        wait_for(lambda: waves.with_incident() == left, WAVE_S, "the recoveries are seen", POLL_S)
        # Pages that name them for the first outage are still open, or about to be closed.
        waves.change(fail="d")

    with wave("all recover"):
        waves.change(recover="ade")
    assert waves.open_pages() == {}
