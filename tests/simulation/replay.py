"""Replays the log of a run to collect the facts that the checkers need.

It applies every entry to an empty State. It records which incidents opened and closed, with the votes at that
time, and who claimed and settled each notification.
"""

from __future__ import annotations

import math
from typing import Final

import msgspec
from msgspec import Struct
from simulation import configuration, placement
from simulation.exemptions import Span
from simulation.history import Applied, History
from simulation.plans import names

from watchtower.core import changes
from watchtower.core import commands as c
from watchtower.core.ledger import state_machine
from watchtower.core.model import (
    Evidence,
    Incident,
    Instant,
    Level,
    NoticeKind,
    Opinion,
    Outcome,
    Severity,
    Stage,
    State,
)
from watchtower.core.rules.placement import voters as placed_voters
from watchtower.core.rules.switching import is_switching

DECIDING_S: Final = 1.0
"""The alerter may not have known the entries of this last stretch before its decision is committed."""


class Opened(Struct, frozen=True, kw_only=True):
    """An incident was opened by `by`. `votes` counts the opinions that the ledger held just then.

    `name`: the service, or the pod of an alert from Prometheus.
    """

    number: int
    service: str
    name: str
    level: Level
    reason: str
    at: float
    by: str
    votes: dict[Opinion, int]
    majority: int
    seen_by: frozenset[str]


class Closed(Struct, frozen=True, kw_only=True):
    """An incident ended. `opened_by`: how many votes it rested on."""

    number: int
    service: str
    reason: str
    at: float
    votes: dict[Opinion, int]
    majority: int
    opened_by: int


class Item(Struct, frozen=True, kw_only=True):
    """A notification as it was written."""

    id: str
    order: int
    kind: NoticeKind
    service: str
    channel: str
    incident: int
    instead_of: str
    level: Level
    severity: Severity
    step: int
    group: str = ""
    members: tuple[str, ...] = ()
    outage: int = 0


class Claimed(Struct, frozen=True, kw_only=True):
    """A claim that was granted. `entry` is its index in the log."""

    entry: int
    id: str
    claim_id: str
    peer: str
    boot: str
    at: float
    attempt: int


class Settled(Struct, frozen=True, kw_only=True):
    """An attempt whose outcome entered the log."""

    id: str
    outcome: Outcome
    boot: str
    at: float
    attempt: int


class Replay:
    """A replay of the whole log. `state` is the final state, and `gaps` lists missing entries."""

    def __init__(self, history: History) -> None:
        self.state = State()
        self._ended_at = history.ended_at
        self._witness = history.shape.witness
        peers, version = names(placement.PEERS), configuration.VERSIONS[-1]
        services = configuration.settings("a", peers, version, history.shape).services
        self._placed = {name: one for name, one in services.items() if one.is_placed}
        self.gaps: list[int] = []
        self.opened: dict[int, Opened] = {}
        self.closed: dict[int, Closed] = {}
        self.shifts: list[tuple[float, str]] = []
        """Each change of an incident's status, with its time and service."""
        self.acknowledged: dict[int, list[int]] = {}
        """The incidents that each entry has acknowledged, by its index."""
        self.withdrawals: dict[int, list[float]] = {}
        self.versions: dict[int, list[tuple[float, Incident]]] = {}
        """Each version of each incident, with its time."""
        self.items: dict[str, Item] = {}
        self.digest_of: dict[str, str] = {}
        """Which digest contains a notification, by ids."""
        self.cancelled: set[str] = set()
        self.retracted: set[str] = set()
        self.claims: list[Claimed] = []
        self.settles: list[Settled] = []
        self.strangers: list[str] = []
        """Entries that took effect although they came from a process without the current session."""
        self.overlapping_runs: list[str] = []
        self._unfit_at: dict[str, float] = {}
        """When the log last showed that each peer distrusts its probes."""
        self.moved_with_news = 0
        self.moved = 0
        """How often the alerter changed, and how often while a notification was unfinished."""
        for number in range(1, max(history.log, default=0) + 1):
            applied = history.log.get(number)
            if applied is None:
                self.gaps.append(number)
            else:
                self._take(applied)

    def span(self, number: int) -> Span:
        """The time in which an incident was open."""
        closed = self.closed.get(number)
        return self.opened[number].at, closed.at if closed else self._ended_at

    def during(self, number: int, since: float, until: float) -> list[Incident]:
        """The versions that an incident has had in that time."""
        versions = self.versions[number]
        earlier = [one for at, one in versions if at <= since]
        return earlier[-1:] + [one for at, one in versions if since < at <= until]

    def ended_at(self, number: int, outage: int) -> float:
        """When an incident was closed, or its outage has ended before; infinite if neither has happened."""
        versions = self.versions[number]
        return next((at for at, incident in versions if not is_open(incident, outage)), math.inf)

    def parts(self, id_: str) -> list[Item]:
        """The notification, or those that a digest or a summary stands for."""
        item = self.items[id_]
        if item.kind is NoticeKind.DIGEST:
            names = (name for name, digest_id in self.digest_of.items() if digest_id == id_)
            return [self.items[name] for name in names if name not in self.cancelled]
        return [self.items[name] for name in item.members] or [item]

    def claimed_at(self, id_: str, attempt: int) -> float:
        """When an attempt at a notification was granted."""
        return max(
            (claim.at for claim in self.claims if (claim.id, claim.attempt) == (id_, attempt)), default=0.0
        )

    def name_of(self, subject: str) -> str:
        """The service, or the pod of an alert from Prometheus."""
        return next((opened.name for opened in self.opened.values() if opened.service == subject), subject)

    def _take(self, applied: Applied) -> None:
        before = self.state
        self.state, answer = state_machine.apply(before, applied.entry)
        if not answer.ok:
            return
        command = applied.entry.command
        self._check_session(before, applied)
        self._check_runs(applied)
        self._unfit_at |= {peer: applied.at for peer, row in before.peers.items() if row.distrusts_probes}
        for one in members(command):
            self._transition(before, one, applied)
        if isinstance(command, c.Claim):
            self._claim(command, applied)
        elif isinstance(command, c.Settle):
            self._settle(command, applied)
        elif isinstance(command, c.ClaimLease):
            self._lease(before, applied)
        elif isinstance(command, c.Acknowledge) and command.ack is None:
            self.withdrawals.setdefault(command.incident, []).append(applied.at)
        for number in changes.written(before.incidents, self.state.incidents):
            self.versions.setdefault(number, []).append((applied.at, self.state.incidents[number]))
            if isinstance(command, c.Acknowledge | c.AcknowledgeDigest) and command.ack:
                self.acknowledged.setdefault(applied.number, []).append(number)
        if self.state.notifications is not before.notifications:
            self._write(before)

    def _transition(self, before: State, command: c.Command, applied: Applied) -> None:
        """A batch is accepted although some of it may be refused."""
        if not isinstance(command, c.Transition):
            return
        if before.open_incident(command.service) is self.state.open_incident(command.service):
            return
        if isinstance(command, c.Open):
            self._open(before, command, applied)
        elif isinstance(command, c.Close):
            self._close(before, command, applied)
        else:
            self.shifts.append((applied.at, command.service))

    def _check_runs(self, applied: Applied) -> None:
        active = [run.id for run in self.state.runs or () if run.is_active]
        if len(active) > 1:
            self.overlapping_runs.append(f"{applied.at:.2f} runs {active} are active together")

    def _check_session(self, before: State, applied: Applied) -> None:
        entry, command = applied.entry, applied.entry.command
        is_free = isinstance(
            command, c.Found | c.Join | c.Ping | c.SetSilence | c.Acknowledge | c.AcknowledgeDigest
        )
        is_free = is_free or (isinstance(command, c.Settle) and command.outcome is Outcome.ACCEPTED)
        row = before.row(entry.by)
        if not is_free and (row.boot_id, row.session) != (entry.boot, entry.session):
            self.strangers.append(
                f"{type(command).__name__} of {entry.boot} in session {entry.session}, it is {row.session}"
            )

    def _open(self, before: State, command: c.Open, applied: Applied) -> None:
        number = self.state.service(command.service).incident
        voters = self._voters(before, command.service)
        alert = self.state.incidents[number].alert
        self.opened[number] = Opened(
            number=number,
            service=command.service,
            name=alert.labels["pod"] if alert else command.service,
            level=command.level,
            reason=command.reason,
            at=applied.at,
            by=applied.entry.by,
            votes=self._votes(before, command, command.evidence, applied.at),
            majority=self._needed(before, command),
            seen_by=frozenset(
                peer for peer in voters if before.row(peer).vote(command.service).opinion is Opinion.DOWN
            ),
        )

    def _close(self, before: State, command: c.Close, applied: Applied) -> None:
        self.closed[command.incident] = Closed(
            number=command.incident,
            service=command.service,
            reason=command.reason,
            at=applied.at,
            votes=self._votes(before, command, command.notice.evidence if command.notice else (), applied.at),
            majority=self._needed(before, command),
            opened_by=sum(
                one.opinion in (Opinion.DOWN, Opinion.DEGRADED)
                for one in before.incidents[command.incident].evidence
            ),
        )

    def _votes(
        self, state: State, command: c.Open | c.Close, evidence: tuple[Evidence, ...], at: float
    ) -> dict[Opinion, int]:
        """The ledger refuses a decision after a new vote, but not after a voter has become healthy again."""
        just_unfit = {peer for peer, unfit_at in self._unfit_at.items() if at - unfit_at <= DECIDING_S}
        voters = self._probing(state, command.service)
        return votes_on(state, command, voters, evidence, just_unfit)

    def _needed(self, state: State, command: c.Transition) -> int:
        """A majority of the voters, or all named peers that an unconfirmed status does not call missing."""
        voters = self._voters(state, command.service)
        _, is_unconfirmed, missing = command.reason.partition("unconfirmed without ")
        if is_unconfirmed and command.service in placement.PINNED:
            return max(1, len(set(voters) - set(missing.replace(",", "").split())))
        return len(voters) // 2 + 1

    def _probing(self, state: State, service: str) -> list[str]:
        """The voters, without substitutes that have not reported a probe."""
        usual = self._placed[service].voters if service in self._placed else state.members
        return [
            one for one in self._voters(state, service) if one in usual or service in state.row(one).votes
        ]

    def _voters(self, state: State, service: str) -> list[str]:
        """The peers that vote on a service at that point: unless it is placed, all but the witness."""
        if service in self._placed:
            return list(placed_voters(state, self._placed[service]))
        return [name for name in state.members if name != self._witness]

    def _claim(self, command: c.Claim, applied: Applied) -> None:
        entry = applied.entry
        claimed = Claimed(
            entry=applied.number,
            id=command.id,
            claim_id=command.claim_id,
            peer=entry.by,
            boot=entry.boot,
            at=applied.at,
            attempt=command.attempt + 1,
        )
        self.claims.append(claimed)

    def _settle(self, command: c.Settle, applied: Applied) -> None:
        settled = Settled(
            id=command.id,
            outcome=command.outcome,
            boot=applied.entry.boot,
            at=applied.at,
            attempt=command.attempt,
        )
        self.settles.append(settled)

    def _lease(self, before: State, applied: Applied) -> None:
        if before.lease.holder and before.lease.holder != applied.entry.by:
            self.moved += 1
            self.moved_with_news += any(not item.stage.finished for item in self.state.notifications.values())

    def _write(self, before: State) -> None:
        for identifier, item in self.state.notifications.items():
            if item.stage is Stage.CANCELLED:
                self.cancelled.add(identifier)
            if item.digest:
                self.digest_of[identifier] = item.digest
            if item.is_retracted:
                self.retracted.add(identifier)
            if identifier not in before.notifications:
                self.items[identifier] = Item(
                    id=identifier,
                    order=item.order,
                    kind=item.kind,
                    service=item.service,
                    channel=item.channel,
                    incident=item.incident,
                    level=item.notice.level,
                    severity=item.notice.severity,
                    step=item.notice.step,
                    instead_of=item.notice.instead_of,
                    group=item.notice.group or "",
                    members=item.members,
                    outage=item.notice.outage or 0,
                )


def is_open(incident: Incident, outage: int) -> bool:
    """Whether the alerts about that outage of the incident, or with 0 the others, still hold."""
    return incident.is_open and not (incident.course and 0 < outage <= incident.course.ended_count)


def members(command: c.Command) -> tuple[c.Command, ...]:
    """The commands of a batch, or else the command."""
    return command.commands if isinstance(command, c.Batch) else (command,)


def votes_on(
    state: State,
    command: c.Open | c.Close,
    voters: list[str],
    evidence: tuple[Evidence, ...],
    just_unfit: set[str],
) -> dict[Opinion, int]:
    """The votes on a service of voters with a session. With another file, only explicit votes count.

    That does not apply to a peer that is switching to a revision. Drained voters count only if no other is
    fit. Only the evidence shows a wrong clock.
    """
    service, now = command.service, Instant(wall=command.at_wall, boot=0.0)
    skewed = {one.peer for one in evidence if "its clock is off" in one.text}
    rows = (state.row(name) for name in voters if name not in skewed | just_unfit)
    has_fit = any(row.boot_id and not (row.leaving_until_wall or row.distrusts_probes) for row in rows)
    counts = dict.fromkeys(Opinion, 0)
    for name in voters:
        row = state.row(name)
        is_heard = row.config_hash == state.config.hash or service in row.votes
        is_heard |= bool(row.config_hash) and is_switching(state, name, now)
        if row.boot_id and is_heard and not (row.leaving_until_wall and has_fit):
            counts[row.vote(service).opinion] += 1
    return counts


def digest(state: State) -> bytes:
    """The state as bytes that are equal for equal states, in whatever order they came about."""
    return msgspec.json.encode(msgspec.to_builtins(state, str_keys=True), order="deterministic")
