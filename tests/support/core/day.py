"""A shop with warnings and outages, an alerter with default timers, and the pages that it opens."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from msgspec.structs import replace
from support.core.alerter import Alerter
from support.core.builders import WALL

from watchtower.core import commands as c
from watchtower.core.model import Matcher, Opinion, ResultKind, Silence, SilenceKind, Vote

CHAT = "mmosts://chat.test/3ccdd113474722377935511fc85d3dd4"
FILE = """
notify:
  chat: mmosts://chat.test/3ccdd113474722377935511fc85d3dd4
  phone: mmosts://phone.test/3ccdd113474722377935511fc85d3dd4
  pager: jira://key/%23first
  standby: pagerduty://key@token
escalation:
  on-call: [{notify: [chat, phone, pager]}, {after: 5m, notify: standby}]
services:
  shop: {url: "http://shop.test", warn: [cert.expires > 21d, time < 1s]}
  db: "http://db.test"
  app: {url: "http://app.test", needs: [db]}
routes: [{match: {severity: critical}, notify: on-call}, {notify: chat}]
"""
PAGED_WARNINGS = FILE.replace("{notify: chat}]\n", "{notify: [chat, pager]}]\n")
VOTES = {
    "down": Vote(opinion=Opinion.DOWN, kind=ResultKind.STATUS, text="HTTP 503"),
    "cert": Vote(opinion=Opinion.DEGRADED, text="expires in 12 days", conditions=("cert",)),
    "slow": Vote(opinion=Opinion.DEGRADED, text="took 2 s", conditions=("time",)),
    "both": Vote(opinion=Opinion.DEGRADED, text="expires in 12 days; took 2 s", conditions=("cert", "time")),
}


class Day(Alerter):
    """An alerter, and the pages of its on-call services."""

    def __init__(self, text: str = FILE) -> None:
        super().__init__(Path(), text)
        self.pages: set[tuple[str, str]] = set()

    def load(self, text: str) -> None:
        """The tests take no `tmp_path`, so that planted faults can call them."""
        with TemporaryDirectory() as folder:
            self.path = Path(folder, self.path.name)
            super().load(text)

    def be(self, status: str, for_s: float, name: str = "shop") -> list[str]:
        """Let time pass. The kinds of the messages to chat, and what happens to pages."""
        before, news = len(self.got), []
        self.votes.pop(name, None)
        if status != "up":
            self.votes[name] = replace(VOTES[status], since_wall=WALL + self.now_s)
        for _, channel, message in self.until(self.now_s + for_s).got[before:]:
            page = channel, message.thread
            if message.service.startswith("channel/"):
                continue
            if channel == "chat":
                news.append(message.kind)
            elif not self.settings.is_pager(channel):
                continue
            elif message.is_resolved:
                self.pages.remove(page)
                news.append(f"{channel} closes")
            elif page not in self.pages:
                self.pages.add(page)
                news.append(f"{channel} rings")
        return sorted(news)

    def last(self, channel: str = "chat"):
        return self.messages(channel)[-1]

    def silence(self, for_s: float, *others: Matcher) -> None:
        wall, matchers = WALL + self.now_s, (Matcher(label="service", patterns=("shop",)), *others)
        times = {"starts_wall": wall, "ends_wall": wall + for_s, "created_wall": wall}
        silence = Silence(
            id="s", kind=SilenceKind.SILENCE, matchers=matchers, author="ops", reason="", **times
        )
        self.book.must("a", c.SetSilence(silence=silence))


BETWEEN = pytest.mark.parametrize("well", ["up", "cert"])
"""What the service is between its outages."""


def alert(well: str) -> list[str]:
    return sorted(["firing" if well == "up" else "worsened", "pager rings"])


def end(well: str) -> list[str]:
    return sorted(["resolved" if well == "up" else "eased", "pager closes"])


def flapping(well: str, text: str = FILE) -> Day:
    """A service whose second outage has followed the end of the first at once, and has had a pause."""
    day = Day(text)
    day.be(well, 5)
    assert day.be("down", 10) == alert(well)
    assert day.be(well, 10 if well == "up" else 40) == end(well)
    assert day.be("down", 10) == alert(well)
    assert day.be(well, 20) == []
    return day
