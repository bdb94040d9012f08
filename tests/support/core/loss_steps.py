"""Single steps of a peer without a majority, for tables of the rules that read a `StepContext`.

All parts are real, but a test calls only the one that it is about. Times are the small numbers of records.py.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import cache
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from msgspec.structs import replace
from support.core.alerter import Alerter
from support.core.builders import down, view
from support.core.lone_peer import ALONE, WELL, with_own_row
from support.core.records import ledger

from watchtower.core.alerting.context import Context
from watchtower.core.model import Instant, Level, State, Verdict
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.incidents import LedgerAlerts, LocalIncidents
from watchtower.core.quorum_loss.records import AlertRecords
from watchtower.core.quorum_loss.scope import Scope
from watchtower.core.quorum_loss.turns import SenderTurns
from watchtower.core.records.prometheus import Alert, is_posted
from watchtower.core.settings import Settings, WithoutQuorum
from watchtower.core.status import ClusterStatus, OwnVotes, PeerState, UnconfirmedAlert
from watchtower.core.view import HeldVerdict

FILE = """
notify:
  chat: json://chat.test
  mail: {url: "json://mail.test", fallback: chat}
  quiet: {url: "json://quiet.test", resolved: false}
  hook: {url: "json://hook.test", format: alertmanager}
  pager: pagerduty://key@token
  switch: {url: "json://switch.test", dead_mans_switch: true}
escalation:
  steps: [{notify: mail}, {after: 10s, notify: [mail, hook]}]
services:
  web: {url: "http://web.test"}
  db: {url: "http://db.test"}
  wiki: {url: "http://wiki.test", severity: warning}
  shop: {url: "http://shop.test", needs: [db]}
routes:
"""
DISK, LOAD = "alert/Disk/1", "alert/Load/2"
EARLY, RETURNING, STABLE = {"since": 95}, {"status": WELL, "since": 95}, {"status": WELL}
REMOVED = {"status": replace(ALONE, is_removed=True)}
SECOND = {"answers": {"a": PeerState(has_quorum=False, can_notify=True, kept={})}}
POSTED_ONLY = {"answers": {"a": PeerState(has_quorum=False, can_notify=True)}}
BESIDE = {"answers": {"a": PeerState(has_quorum=True)}, "scope": Scope(elsewhere=("a",))}
STRANDED = BESIDE | {"scope": Scope(elsewhere=("a",), stranded=frozenset({"web"}))}
"""Arguments of a Scene, named after the position in which they leave the peer at time 100."""


@cache
def routed(*routes: str, primary: str = "chat", policy: str = "alert") -> Settings:
    """The settings of peer b with these routes, each written as in the file."""
    with TemporaryDirectory() as folder:
        found = Alerter(Path(folder), FILE + "".join(f"  - {{{route}}}\n" for route in routes)).settings
    rule = WithoutQuorum(after_s=30.0, notify=primary, policy=policy)
    return replace(found, me="b", cluster=replace(found.cluster, without_quorum=rule))


def at(wall: float) -> Instant:
    """Both clocks. They differ, so that a rule cannot take one for the other."""
    return Instant(wall=wall, boot=wall + 5_000)


def posted(subject: str = DISK, severity: str = "critical", **fields: Any) -> Alert:
    """A Prometheus alert that has fired since 90."""
    labels = {"alertname": subject.split("/")[1], "severity": severity}
    return replace(Alert(labels=labels, starts_wall=90, received_wall=90, ends_wall=9_999), **fields)


def agreed(level: Level = Level.UP, since: float = 0) -> HeldVerdict:
    """A status that the majority has held since that time."""
    verdict = Verdict(level=level, reason="")
    return HeldVerdict(verdict=verdict, level=level, since_boot=at(since).boot, held_boot=at(since).boot)


class Scene:
    """Peer b with these records. It has had `status` from `since` on, and by default is the sender at 100."""

    def __init__(
        self,
        *alerts: UnconfirmedAlert,
        settings: Settings | None = None,
        state: State | None = None,
        status: ClusterStatus = ALONE,
        since: float = 70,
        answers: Mapping[str, PeerState] | None = None,
        scope: Scope | None = None,
        held: Mapping[str, HeldVerdict] | None = None,
        outdated: tuple[str, ...] | None = None,
    ) -> None:
        self.settings, self.state, self.status = settings or routed("notify: chat"), state or ledger(), status
        self.answers, self.scope, self.held = answers or {}, scope or Scope(), held or {}
        self.records = AlertRecords("b", map(str, count()).__next__, alerts)
        self.turns = SenderTurns("b", since, outdated)
        self.incidents = LocalIncidents()

    def step(
        self, wall: float = 100, fails: Collection[str] = (), up: Collection[str] = (), **own: Any
    ) -> StepContext:
        """Let the time pass until `wall`, and only then see these subjects fail or succeed."""
        alerts = {name: posted(name) for name in (*fails, *up) if is_posted(name)} | (self.state.alerts or {})
        failing = {name: down(alerts[name].starts_wall if name in alerts else 90) for name in fails}
        votes = OwnVotes(down=failing, up=frozenset(up), **own)
        state = replace(with_own_row(self.state, self.status, "b"), alerts=alerts)
        for now in map(at, (*range(int(self.turns.stepped_wall), int(wall), 5), wall)):
            context = Context(state, self.settings, view("b", now.boot, held_verdicts=self.held), now)
            self.turns.observe(context, self.status, votes, ())
            self.turns.others.asked_boot = now.boot
            self.turns.complete_round(self.answers, now.boot)
        if not self.status.has_quorum:
            self.incidents.advance(context, self.scope.narrowed(votes))
        return StepContext(
            context=context,
            status=self.status,
            own=votes,
            ledger=LedgerAlerts(state, set()),
            incidents=self.incidents,
            turns=self.turns,
            primary=self.settings.cluster.without_quorum.notify,
            scope=self.scope,
            is_unstable=False,
        )
