"""One real `QuorumLossSender`, with scripted votes, channels and other peers."""

from __future__ import annotations

from typing import Any

from msgspec import json
from msgspec.structs import replace
from support.core.builders import WALL, Book, down, instant, service, settings, view

from watchtower.core.alerting.context import Context
from watchtower.core.model import (
    Level,
    Opinion,
    Outcome,
    PeerRow,
    State,
    Verdict,
    Vote,
)
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.settings import CLUSTER_SUBJECT, Settings, WithoutQuorum
from watchtower.core.status import (
    ClusterStatus,
    Content,
    Outgoing,
    OwnVotes,
    PeerState,
)
from watchtower.core.view import HeldVerdict
from watchtower.peer.quorum_loss import SavedAlerts, parse_alert_file

WEB, DB = service("web"), service("db")
ALONE = ClusterStatus(links={"b": False, "c": False}, had_quorum=True)
WELL = ClusterStatus(leader="b", links={"b": True, "c": True}, had_quorum=True)


def config(*services: Any, channels: dict[str, str] | None = None, **fields: Any) -> Settings:
    """Settings of peer a, which notifies after ten seconds on the first channel."""
    found = settings(*(services or (WEB, DB)), channels=channels, **fields)
    quorum = WithoutQuorum(after_s=10.0, notify=next(iter(found.channels)))
    return replace(found, cluster=replace(found.cluster, without_quorum=quorum))


def with_own_row(state: State, status: ClusterStatus, me: str) -> State:
    """A peer with a majority has reported, unless the test has given it another row."""
    rows = {me: PeerRow(default=Opinion.UP)} if status.has_quorum else {}
    return replace(state, peers=rows | state.peers)


class Peer:
    """Peer a, stepped one second at a time. All channels accept messages except those in `broken`.

    A broken channel that is also `lossy` may have accepted the message despite the error. `verdicts` are
    those of the majority, where they differ from this peer's votes.
    """

    def __init__(self, wanted: Settings, state: State | None = None) -> None:
        self.settings = wanted
        self.state = state or State()
        self.now = 100.0
        self.failed_wall = WALL
        self.failed_lately: dict[str, Vote] = {}
        self.status_since = 0.0
        self.ahead_s = 0.0
        self.unhealthy_reason = ""
        self.ids = 0
        self.loss = QuorumLossSender(wanted.me, self._new_id)
        self.broken: set[str] = set()
        self.lossy: set[str] = set()
        self.verdicts: dict[str, Verdict] = {}
        self.answers: dict[str, PeerState] = {}
        self.sent: list[tuple[str, Outgoing]] = []

    def _new_id(self) -> str:
        self.ids += 1
        return f"m{self.ids}" if self.settings.me == "a" else f"{self.settings.me}{self.ids}"

    def live(
        self,
        seconds: int,
        status: ClusterStatus = ALONE,
        *fails: str,
        up: tuple[str, ...] = (),
        warned: tuple[str, ...] = (),
        is_cut_off: bool = False,
        proven: tuple[str, ...] = (),
    ) -> Any:
        """Run for some seconds with these services failing; returns the messages with their channels."""
        before = len(self.sent)
        held_verdicts = {}
        for name in self.settings.services:
            verdict = self.verdicts.get(name) or Verdict(
                level=Level.DOWN if name in fails else Level.UP, reason=""
            )
            level = verdict.level or Level.UNKNOWN
            held_verdicts[name] = HeldVerdict(
                verdict=verdict, level=level, since_boot=self.status_since, held_boot=0.0
            )
        own = OwnVotes(
            down={name: down(self.failed_wall) for name in fails}, up=frozenset(up), is_cut_off=is_cut_off
        )
        own = replace(own, unhealthy_reason=self.unhealthy_reason, proven=frozenset(proven))
        own = replace(own, failed_lately=self.failed_lately)
        own = replace(own, warned=dict.fromkeys(warned, Vote(opinion=Opinion.DEGRADED, text="slow")))
        for _ in range(seconds):
            self.now += 1
            now = replace(instant(self.now), wall=instant(self.now).wall + self.ahead_s)
            state = with_own_row(self.state, status, self.settings.me)
            scene = Context(state, self.settings, view(held_verdicts=held_verdicts), now)
            for outgoing in self.loss.step(scene, status, own):
                taken = next((name for name in outgoing.channels if name not in self.broken), "")
                self.loss.sending.record_outcome(
                    outgoing, taken, now, tuple(self.lossy & {*outgoing.channels} - {taken})
                )
                if taken:
                    self.sent.append((taken, outgoing))
            if self.loss.start_poll_if_due(now):
                self.loss.on_answers(self.answers, now)
        assert not self.loss.illegal_move
        return [(taken, one.content, *one.subjects) for taken, one in self.sent[before:]]


LOSS = ("chat", Content.NO_MAJORITY, CLUSTER_SUBJECT)
ALL_CLEAR = ("chat", Content.RESOLVED, CLUSTER_SUBJECT)


def announced(wanted: Settings, *names: str) -> tuple[Peer, Book]:
    """A peer with a majority, whose ledger has alerted chat of these services."""
    book = Book()
    for name in names:
        (item,) = book.opened(name)
        book.claim(item)
        book.settle(item, Outcome.ACCEPTED)
    peer = Peer(wanted, book.state)
    peer.live(5, WELL, *names)
    return peer, book


def restart(peer: Peer, away_s: float = 1.0) -> None:
    """A new process, with what the file holds."""
    loss = peer.loss
    saved = SavedAlerts(
        format=1,
        cluster="c",
        alerts=loss.alerts,
        recoveries=loss.recoveries,
        unsent=loss.unsent,
        stepped_wall=loss.stepped_wall,
        maybe_outdated=loss.maybe_outdated,
    )
    found = parse_alert_file(json.encode(saved), "c")
    peer.now += away_s
    peer.loss = QuorumLossSender(
        peer.settings.me,
        peer._new_id,
        found.alerts,
        found.stepped_wall,
        found.recoveries,
        unsent=found.unsent,
        maybe_outdated=found.maybe_outdated,
    )


def with_pager(wanted: Settings, name: str = "pager") -> Settings:
    """The settings, in which that channel opens and closes pages."""
    pager = replace(wanted.channels[name], schema="pagerduty")
    return replace(wanted, channels={**wanted.channels, name: pager})
