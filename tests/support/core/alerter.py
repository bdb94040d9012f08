"""One alerter with a configuration file, an ideal log and channels that answer at once, in virtual time."""

from __future__ import annotations

import copy
from pathlib import Path

from msgspec.structs import replace
from support.core.builders import HASH, PEERS, WALL, Book, instant
from support.core.checked_passes import CheckedAgenda, CheckedObserver, agenda_pass

from watchtower.config.loader import load
from watchtower.core import commands as c
from watchtower.core import decide
from watchtower.core.alerting import digest_waits, muting, queue
from watchtower.core.ledger.batches import rounds
from watchtower.core.model import Acknowledgement, Incident, Instant, Opinion, Outcome, Vote
from watchtower.core.records.prometheus import Alert, alert_subject, fingerprint
from watchtower.core.verdicts import evaluate
from watchtower.core.view import REPORT_EVERY_S, HeldVerdict, View, listen
from watchtower.notify.message import Message
from watchtower.notify.messages.render import render
from watchtower.notify.providers.alertmanager import alertmanager_body

STEP_S = 0.5
HEAD = """
cluster:
  name: test
  secret: only-for-tests-7f3c91e05ab2d846c1f09e
  peers:
    a: {raft: "a.test:4321", http: "http://a.test"}
    b: {raft: "b.test:4321", http: "http://b.test"}
    c: {raft: "c.test:4321", http: "http://c.test"}
prometheus: {labels: [team]}
"""


class Alerter:
    """The alerter. `got` lists each delivery with time and channel. Channels in `broken` get nothing."""

    def __init__(self, folder: Path, text: str) -> None:
        self.path, self.book, self.now_s = folder / "watchtower.yaml", Book(), 0.0
        self.got: list[tuple[float, str, Message]] = []
        self.peers = PEERS
        """Those that report."""
        self.broken: set[str] = set()
        self.annotations: dict[str, str] = {}
        self.down: set[str] = set()
        self.votes: dict[str, Vote] = {}
        self.votes_of: dict[str, dict[str, Vote]] = {}
        """By peer, where its votes differ."""
        self.unhealthy: dict[str, str] = {}
        """By peer, the reason that it reports."""
        self.view, self.observer, self.agenda = (
            View(me="a", started_boot=0.0),
            CheckedObserver(),
            CheckedAgenda(),
        )
        self.look_ahead_s = REPORT_EVERY_S
        """A real peer without news reports this often. With 0, no pass is left out."""
        self._idle_inputs: tuple[object, ...] = ()
        self._idle_until_s = self._busy_until_s = 0.0
        self.load(text)

    def load(self, text: str) -> None:
        """Run this configuration from now on."""
        self.path.write_text(HEAD + text)
        self.settings = replace(load(self.path, peer="a", environ={}), config_hash=HASH)

    def post(self, *names: str, lasts_s: float = 9_999, age_s: float = 0, **labels: str) -> None:
        """Prometheus sends an alert of each name. It ends one with `lasts_s=0`."""
        wall = WALL + self.now_s
        times = {"starts_wall": wall - age_s, "ends_wall": wall + lasts_s, "received_wall": wall}
        for alert in (
            Alert(labels={"alertname": name, **labels}, annotations=self.annotations, **times)
            for name in names
        ):
            self.book.must("a", c.PutAlerts(alerts={alert_subject(alert, fingerprint(alert.labels)): alert}))

    def incident(self, name: str) -> Incident:
        """The latest incident of an alert or a service."""
        known = self.book.state.incidents.values()
        return [one for one in known if one.service == name or f"/{name}/" in one.service][-1]

    def acknowledge(self, name: str) -> None:
        """Acknowledge the incident."""
        ack = Acknowledgement(by="ops", note="", at_wall=WALL + self.now_s)
        self.book.must(
            "a", c.Acknowledge(incident=self.incident(name).number, ack=ack, by="ops", at_wall=ack.at_wall)
        )

    def withdraw(self, name: str, skew_s: float = 0.0) -> None:
        """Withdraw the acknowledgement, at a peer whose clock is `skew_s` ahead."""
        number, at_wall = self.incident(name).number, WALL + self.now_s + skew_s
        self.book.must("a", c.Acknowledge(incident=number, ack=None, by="ops", at_wall=at_wall))

    def until(self, end_s: float) -> Alerter:
        """Let time pass. Passes are left out for as long as a look ahead shows that none has work."""
        while self.now_s < end_s:
            if self.now_s >= self._idle_until_s or self._inputs() != self._idle_inputs:
                self._pass()
            self._send(WALL + self.now_s)
            self.now_s += STEP_S
        return self

    def _inputs(self) -> tuple[object, ...]:
        """All that a pass depends on, except for the time."""
        reports = [(peer, self._votes(peer), self.unhealthy.get(peer)) for peer in self.peers]
        return self.book.state, self.settings, self.view, reports

    def _votes(self, peer: str) -> dict[str, Vote]:
        down = dict.fromkeys(sorted(self.down), Vote(opinion=Opinion.DOWN, text="refused"))
        return down | self.votes | self.votes_of.get(peer, {})

    def _report(self, book: Book, now: Instant) -> None:
        for peer in self.peers:
            book.report(
                peer, self._votes(peer), at_wall=now.wall, unhealthy_reason=self.unhealthy.get(peer, "")
            )

    def _pass(self) -> None:
        book, now = self.book, instant(self.now_s)
        is_undisturbed = self._inputs() == self._idle_inputs
        self._report(book, now)
        view = listen(self.view, book.state, now)
        self.view = replace(view, held_verdicts=self.observer.observe(book.state, self.settings, view, now))
        commands = agenda_pass(self.agenda, book.state, self.settings, self.view, now)
        for some in rounds(commands):
            for command in some:
                book.do("a", command)
        self._idle_inputs, self._idle_until_s = self._inputs(), self.now_s
        if commands or not is_undisturbed:
            self._busy_until_s = self.now_s + 2 * STEP_S
        elif self.now_s >= self._busy_until_s:
            ahead_s = self.now_s + self.look_ahead_s
            if self._is_idle_at(instant(ahead_s)):
                self._idle_until_s = ahead_s
            else:
                self._busy_until_s = ahead_s

    def _is_idle_at(self, later: Instant) -> bool:
        """True if a pass over all subjects would find the same statuses then, and propose nothing."""
        book = copy.copy(self.book)
        book.entries = []
        self._report(book, later)
        view = listen(self.view, book.state, later)
        statuses = evaluate.observe(book.state, self.settings, view, later)
        if _levels(statuses) != _levels(self.view.held_verdicts):
            return False
        return not decide.decide(book.state, self.settings, replace(view, held_verdicts=statuses), later)

    def _send(self, wall: float) -> None:
        """Send one message on each channel."""
        book, settings = self.book, self.settings
        wanted = [
            one
            for one in queue.sendable(book.state, settings)
            if not muting.unwanted(book.state, settings, one, wall)
            if one.id not in digest_waits.until_walls(book.state, settings, one.channel, wall)
        ]
        for item in {one.channel: one for one in wanted[::-1]}.values():
            assert book.claim(item, item.sender, policy_rev=book.state.policy_rev).ok
            if works := item.channel not in self.broken:
                message = render(book.item(item), book.state, settings, now_wall=wall)
                self.got.append((self.now_s, item.channel, message))
            outcome = Outcome.ACCEPTED if works else Outcome.NOT_SENT
            is_bot = (
                works
                and item.channel in settings.channels
                and settings.channels[item.channel].schema == "slack"
            )
            book.settle(
                item, outcome, item.sender, at_wall=wall, receipt=f"C0123ABCDEF/1.{item.order}" * is_bot
            )

    def messages(self, channel: str) -> list[Message]:
        """The messages that the channel has received."""
        return [message for _, name, message in self.got if name == channel]

    def bodies(self, channel: str = "hook") -> list[dict]:
        """The channel's messages as Alertmanager's JSON."""
        return [alertmanager_body(one, self.settings.channels[channel]) for one in self.messages(channel)]

    def received(self, channel: str = "hook") -> list[str]:
        """The messages in short form: `30 A -B` means that after 30 to 35 s, A fires and B is resolved."""

        def short(alert: dict) -> str:
            return "-" * (alert["status"] == "resolved") + alert["labels"].get(
                "service", alert["labels"]["alertname"]
            )

        times = (f"{at_s // 5 * 5:g}" for at_s, name, _ in self.got if name == channel)
        return [
            " ".join((at, *map(short, one["alerts"])))
            for at, one in zip(times, self.bodies(channel), strict=True)
        ]


def _levels(statuses: dict[str, HeldVerdict]) -> dict[str, object]:
    return {subject: (held.level, held.verdict.level) for subject, held in statuses.items()}
