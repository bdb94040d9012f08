"""The world of the pure core: an ideal log, virtual time in steps of 0.25 s, peers that run the real core.

`apply`, statuses and `decide` are the real ones. Probes, lease timing and dispatchers are ideal: a peer votes
at once as the script says, and what it submits is applied at once, unless it is cut off. Each `on_<word>`
handles the event of that word in script.py.
"""

from __future__ import annotations

import fnmatch
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace
from scenarios import trace
from scenarios.dispatcher import MODES, Channel, Dispatcher
from scenarios.script import Event, Script, Watched
from support.core.builders import peer_services, service, settings
from support.core.checked_passes import AgendaWithoutRevisits, agenda_pass

from watchtower.config.loader import load
from watchtower.core import commands as c
from watchtower.core.alerting import restored
from watchtower.core.commands import Answer, Command, Entry
from watchtower.core.decide import lease_refusal
from watchtower.core.ledger import state_machine
from watchtower.core.model import (
    COMMAND_VERSION,
    HOUR_S,
    Acknowledgement,
    ChannelRow,
    Checkpoint,
    Instant,
    Opinion,
    Signal,
    Silence,
    SilenceKind,
    State,
    Vote,
)
from watchtower.core.records import revisions
from watchtower.core.revisions.rerouting import channels_to_notify
from watchtower.core.rules import matching
from watchtower.core.settings import PEER_PREFIX, Service, Settings
from watchtower.core.targets import HeartbeatTarget, Target
from watchtower.core.verdicts.observer import Observer
from watchtower.core.verdicts.other_configs import after_reload
from watchtower.core.view import View, listen
from watchtower.probes.kinds.tcp import TcpTarget

STEP_S: Final = 0.25
LONG_STEP_S: Final = 2.0
"""After ten minutes without a line in the trace, time goes in longer steps, still shorter than a lease."""
IDLE_S: Final = 600.0
SETTLED_S: Final = 10.0
"""So long after the last event or line of the trace, only the alerter still evaluates in every step."""
START_BOOT: Final = 10_000.0
REPORT_EVERY_S: Final = 5.0
PEER_NOTICED_S: Final = 5.0
LEASE_S: Final = 3.0
RENEW_EVERY_S: Final = 0.75
RIVAL_WAITS_S: Final = LEASE_S + 1.0
CONFIG: Final = "h1"
SECRET = "kN3vX8qTz1LmR5wYbC7dE9fG2hJ4sP6u"
CHECKPOINT_EVERY: Final = 64


class Process:
    """One process of one peer: everything here is lost when it dies."""

    def __init__(
        self, name: str, boot_id: str, config: Settings, dispatcher: Dispatcher, boot: float
    ) -> None:
        self.name = name
        self.boot_id = boot_id
        self.settings = config
        self.dispatcher = dispatcher
        self.view = View(me=name, started_boot=boot)
        self.observer, self.agenda = Observer(), AgendaWithoutRevisits()
        self.state = State()
        self.reported_boot = 0.0
        self.renewed_boot = 0.0
        self.lease_until_boot = 0.0
        self.lease_seen = (0, "", boot)
        self.claims = 0
        self.revision = 0
        self.is_leaving = False
        self.drained_until_boot = 0.0

    @property
    def session(self) -> int:
        """The session of this process; 0 before its join is applied."""
        row = self.state.row(self.name)
        return row.session if row.boot_id == self.boot_id else 0


class World:
    """Everything outside the core: who lives, who is cut off, what works, what time it is."""

    def __init__(self, script: Script) -> None:
        self.script = script
        self.state = self.backup = State(gate=COMMAND_VERSION)
        self.trace: list[str] = []
        self.now_s = 0.0
        self.event_s = 0.0
        self.noted_s = 0.0
        self.read: dict[tuple[str, str], Settings] = {}
        names = (
            configured(script.config, script.peers[0], script.peers, CONFIG).channels if script.config else ()
        )
        self.channels = {name: Channel(name=name) for name in (*script.channels, *names)}
        self.alive: dict[str, Process] = {}
        self.silent: set[str] = set()
        self.fast_s: dict[str, float] = {}
        self.unhealthy: dict[str, str] = {}
        self.configs = dict.fromkeys(script.peers, CONFIG)
        self.seen: dict[tuple[str, str], Vote] = {}
        self.levels: dict[str, str] = {}
        self.births = dict.fromkeys(script.peers, 0)
        self.unseen_since_s: dict[str, float] = {}
        self.lacking: dict[str, str] = {}
        self.differing: set[str] = set()
        for peer in script.peers:
            self.on_starts(Event(at_s=0, what="starts", subject=peer))

    def run(self) -> list[str]:
        """The trace of the whole script."""
        events = list(self.script.events)
        while self.now_s <= self.script.until_s:
            while events and events[0].at_s <= self.now_s:
                self.happen(events.pop(0))
            for peer in self.script.peers:
                if peer in self.alive:
                    self.step(self.alive[peer])
            self.now_s += self.step_s(events)
        self.trace += trace.ending(self.state)
        return self.trace

    def step_s(self, events: list[Event]) -> float:
        """A quarter of a second, or more while nothing happens."""
        ahead_s = events[0].at_s - self.now_s if events else LONG_STEP_S
        is_idle = self.now_s - self.noted_s > IDLE_S and self.now_s % LONG_STEP_S == 0
        return LONG_STEP_S if is_idle and ahead_s >= LONG_STEP_S else STEP_S

    def note(self, line: str) -> None:
        """One line of the trace."""
        self.noted_s = self.now_s
        self.trace.append(f"{self.now_s:.2f}s {line}")

    def instant(self, peer: str = "") -> Instant:
        """Now, by the clocks of `peer`."""
        wall = self.script.starts_wall + self.now_s + self.fast_s.get(peer, 0.0)
        return Instant(wall=wall, boot=START_BOOT + self.now_s)

    # ---- the log

    def submit(self, process: Process, command: Command) -> Answer | None:
        """Into the log and applied at once; None when the peer is cut off."""
        if process.name in self.silent:
            return None
        entry = Entry(
            v=1, by=process.name, boot=process.boot_id, seq=0, session=process.session, command=command
        )
        entry = c.decode(c.encode(entry))
        before = self.state
        self.state, answer = state_machine.apply(before, entry)
        for line in trace.changes(before, self.state, entry):
            self.note(line)
        process.state = self.state
        return answer

    # ---- what a peer does in one step

    def step(self, process: Process) -> None:
        """Probe, report, evaluate, decide, hold the lease, deliver."""
        now = self.instant(process.name)
        if process.name not in self.silent:
            process.state = self.state
        if not process.state.cluster:
            names = self.script.founders or self.script.peers
            self.submit(process, c.Found(cluster="test", members=names, at_wall=now.wall))
        process.view = listen(process.view, process.state, now)
        if not process.is_leaving and process.name in process.state.members:
            self.follow(process)
            self.report(process, now)
        is_settled = self.now_s - max(self.event_s, self.noted_s) > SETTLED_S
        if process.state.lease.holder == process.name or not is_settled or self.now_s % LONG_STEP_S == 0:
            self.observe(process, now)
        self.govern(process, now)
        process.dispatcher.step(
            process.state, process.session, process.settings, now, lambda x: self.submit(process, x)
        )

    def follow(self, process: Process) -> None:
        """Run the revision in force, and answer the pending one. A text's hash is the name of its config."""
        history, name = process.state.revisions, process.name
        if not history:
            return
        wanted = revisions.in_force(history)
        if name in self.lacking and not process.revision:
            wanted = None
        process.revision = wanted.number if wanted else 0
        config = wanted.text_hash if wanted else self.configs[name]
        if config != process.settings.config_hash:
            self.reload(process, self.settings_of(name, config))
        lacks = self.lacking.get(name, "")
        if (asked := revisions.to_answer(history, name)) and lacks != "the text":
            new = self.settings_of(name, asked.text_hash)
            answer = revisions.PeerAnswer(
                lacks=lacks and f"{lacks} is not set",
                notify=channels_to_notify(process.settings, new),
            )
            self.submit(process, c.AnswerRevision(number=asked.number, answer=answer))

    def report(self, process: Process, now: Instant) -> None:
        """Join first; then whatever differs from the own row, and something every five seconds."""
        if process.session == 0:
            join = c.Join(
                boot_id=process.boot_id, version="1", command_version=COMMAND_VERSION, at_wall=now.wall
            )
            self.submit(process, join)
        if process.state.row(process.name).leaving_until_wall and now.boot >= process.drained_until_boot:
            self.submit(process, c.Leaving(for_s=0.0, at_wall=now.wall))
        row, doubt = process.state.row(process.name), self.unhealthy.get(process.name, "")
        config = process.settings.config_hash
        is_in_force = process.state.config.hash in ("", config)
        default = Opinion.UP if is_in_force else Opinion.UNKNOWN
        truth = self.votes(process, names_all=not is_in_force)
        full = row.config_hash != config or row.default is not default
        due = now.boot - process.reported_boot >= REPORT_EVERY_S
        if process.session == 0 or not (full or due or row.votes != truth or row.unhealthy_reason != doubt):
            return
        difference: dict[str, Vote | None] = dict.fromkeys(set() if full else row.votes.keys() - truth.keys())
        difference.update(truth)
        process.reported_boot = now.boot
        command = c.Report(
            seq=row.report_seq,
            full=full,
            config_hash=config,
            at_wall=now.wall,
            default=default,
            votes=difference,
            unhealthy_reason=doubt,
            members_gen=process.state.members_gen,
            checkpoint=self.checkpoint(process),
            revision=process.revision or UNSET,
        )
        self.submit(process, command)

    def checkpoint(self, process: Process) -> Checkpoint | None:
        """What the peer's state looked like at the latest round number of entries."""
        entries = process.state.entries // CHECKPOINT_EVERY * CHECKPOINT_EVERY
        mine = "d1ff" if process.name in self.differing else "c0de"
        return Checkpoint(entries=entries, hash=f"{mine}{entries:08}") if entries else None

    def votes(self, process: Process, *, names_all: bool) -> dict[str, Vote]:
        """What this peer sees that is not up, or all that it sees."""
        votes = {}
        for name, one in process.settings.services.items():
            if process.name not in one.voters or isinstance(one.target, HeartbeatTarget):
                continue
            vote = self.seen.get((process.name, name))
            if name.startswith(PEER_PREFIX):
                vote = self.probe_peer(process, name.removeprefix(PEER_PREFIX))
            if vote is not None and vote.opinion is Opinion.DOWN and self.unhealthy.get(process.name):
                vote = replace(vote, opinion=Opinion.UNKNOWN)
            if vote is not None or names_all:
                votes[name] = vote or Vote(opinion=Opinion.UP)
        return votes

    def probe_peer(self, process: Process, other: str) -> Vote | None:
        """A peer that does not answer is noticed after a few probes."""
        cut = {process.name, other} & self.silent
        if other in self.alive and not cut:
            return None
        since_s = max(self.unseen_since_s.get(name, 0.0) for name in {other, *cut})
        if self.now_s - since_s < PEER_NOTICED_S:
            return None
        return Vote(opinion=Opinion.DOWN, text="refused", since_wall=self.script.starts_wall + since_s)

    def observe(self, process: Process, now: Instant) -> None:
        """Evaluate all statuses, and trace those of the alerter that change."""
        held_verdicts = process.observer.observe(process.state, process.settings, process.view, now)
        process.view = replace(process.view, held_verdicts=held_verdicts)
        if process.state.lease.holder != process.name or process.name in self.silent:
            return
        for name, standing in held_verdicts.items():
            level = standing.level.value.upper()
            known = self.levels.get(name, "UP" if level == "UP" else "UNKNOWN")
            if level != known:
                self.note(f"{name} {known} -> {level}: {standing.verdict.reason}")
            self.levels[name] = level

    # ---- the lease

    def govern(self, process: Process, now: Instant) -> None:
        """Decide while holding the lease; claim, renew or release it."""
        lease, session = process.state.lease, process.session
        if (lease.epoch, lease.entry_id) != process.lease_seen[:2]:
            process.lease_seen = (lease.epoch, lease.entry_id, now.boot)
        holds = session > 0 and (lease.holder, lease.session) == (process.name, session)
        holds = holds and not lease.released
        absence = "leaving" if process.is_leaving else ""
        absence = absence or ("draining" if now.boot < process.drained_until_boot else "")
        if holds and now.boot < process.lease_until_boot and not absence:
            for command in agenda_pass(process.agenda, process.state, process.settings, process.view, now):
                self.submit(process, command)
        doubt = self.unhealthy.get(process.name, "")
        refusal = absence or lease_refusal(
            process.state, process.settings, process.view, now, unhealthy_reason=doubt
        )
        self.step_lease(process, now, holds=holds, refusal=refusal)

    def step_lease(self, process: Process, now: Instant, *, holds: bool, refusal: str) -> None:
        """The lease of docs/internals/cluster.md, without its clock margins."""
        lease, entry_id = process.state.lease, f"{process.boot_id}/{process.claims}"
        length_ms = round(LEASE_S * 1000)
        if holds and refusal:
            process.lease_until_boot = 0.0
            self.submit(process, c.Release(epoch=lease.epoch))
            return
        is_renewal_due = now.boot >= process.renewed_boot + RENEW_EVERY_S
        is_free = not lease.holder or lease.released or lease.holder == process.name
        is_free = is_free or now.boot >= process.lease_seen[2] + RIVAL_WAITS_S
        command: Command | None = None
        if holds and is_renewal_due:
            command = c.Renew(epoch=lease.epoch, length_ms=length_ms, id=entry_id)
        elif not holds and is_free and process.session and not refusal:
            command = c.ClaimLease(
                epoch=lease.epoch, renewals=lease.renewals, length_ms=length_ms, id=entry_id
            )
        answer = self.submit(process, command) if command is not None else None
        if answer is not None and answer.ok:
            process.claims, process.renewed_boot = process.claims + 1, now.boot
            process.lease_until_boot = now.boot + LEASE_S

    # ---- what happens to the world

    def happen(self, event: Event) -> None:
        """One event of the script."""
        self.event_s = self.now_s
        if event.what in MODES:
            channel = self.channels[event.subject]
            channel.mode, channel.mode_peers = event.what, event.args
        elif event.what in ("fails", "degrades", "recovers", "unclear"):
            self.on_service(event)
        else:
            getattr(self, f"on_{event.what}")(event)

    def on_service(self, event: Event) -> None:
        """Some peers see a service differently from now on."""
        opinions = {"fails": Opinion.DOWN, "degrades": Opinion.DEGRADED, "unclear": Opinion.UNKNOWN}
        names = [event.subject]
        if "*" in event.subject:
            configs = [process.settings.services for process in self.alive.values()]
            names = sorted({one for config in configs for one in fnmatch.filter(config, event.subject)})
        for peer, name in product(event.args or self.script.peers, names):
            before = self.seen.pop((peer, name), None)
            if event.what in opinions:
                vote = Vote(opinion=opinions[event.what], text=event.what, since_wall=self.instant().wall)
                self.seen[peer, name] = vote
            elif event.args and before and before.opinion is not Opinion.UP:
                # While others still see a failure, a peer lists its up vote, which says since when it holds.
                self.seen[peer, name] = Vote(opinion=Opinion.UP, since_wall=self.instant().wall)

    def on_starts(self, event: Event) -> None:
        """A new process of a peer."""
        name = event.subject
        self.births[name] += 1
        boot_id = f"{name}{self.births[name]}"
        dispatcher = Dispatcher(name, boot_id, self.channels, self.note)
        boot = START_BOOT + self.now_s
        self.alive[name] = Process(name, boot_id, self.settings_of(name), dispatcher, boot)
        self.unseen_since_s.pop(name, None)

    def on_backup(self, _event: Event) -> None:
        """The ledger is saved."""
        self.backup = self.state

    def on_restores(self, event: Event) -> None:
        """A single peer starts from the saved ledger. Orders go on, so that the lanes can be checked."""
        now_wall, order = self.instant().wall, self.state.last_order
        self.state = replace(restored.marked(self.backup, now_wall), founded_wall=now_wall, last_order=order)
        self.note("the backup is restored")
        self.on_starts(event)

    def on_dies(self, event: Event) -> None:
        """Killed: nothing is said and nothing is kept."""
        del self.alive[event.subject]
        self.unseen_since_s[event.subject] = self.now_s

    def on_leaves(self, event: Event) -> None:
        """A planned stop: the lease is given up, goodbye is said, and the process ends."""
        process, now = self.alive[event.subject], self.instant(event.subject)
        process.is_leaving = True
        self.govern(process, now)
        self.submit(process, c.Leaving(for_s=event.number, at_wall=now.wall))
        self.note(f"{event.subject} leaves")
        self.on_dies(event)

    def on_drains(self, event: Event) -> None:
        """The peer drains for a while and lives on."""
        process, now = self.alive[event.subject], self.instant(event.subject)
        process.drained_until_boot = now.boot + event.number
        self.govern(process, now)
        self.submit(process, c.Leaving(for_s=event.number, at_wall=now.wall))

    def on_resizes(self, event: Event) -> None:
        """Somebody asks this peer for other members."""
        process = self.alive[event.subject]
        process.state = self.state
        command = c.Resize(members=event.args, members_gen=self.state.members_gen)
        answer = self.submit(process, command)
        if answer is not None and not answer.ok:
            self.note(f"resize to {' '.join(event.args)} is refused: {answer.reason}")

    def on_differs(self, event: Event) -> None:
        """The peer's state is no longer that of the others."""
        self.differing.add(event.subject)

    def on_silent(self, event: Event) -> None:
        """The peer lives on, cut off from all others."""
        self.silent.add(event.subject)
        self.unseen_since_s[event.subject] = self.now_s

    def on_returns(self, event: Event) -> None:
        """The peer is linked to the others again."""
        self.silent.discard(event.subject)
        self.unseen_since_s.pop(event.subject, None)

    def on_doubts(self, event: Event) -> None:
        """The peer finds itself unhealthy: its down votes become unknown."""
        self.unhealthy[event.subject] = " ".join(event.args)

    def on_trusts(self, event: Event) -> None:
        """The peer is well again."""
        self.unhealthy.pop(event.subject, None)

    def on_loads(self, event: Event) -> None:
        """The peer reads another configuration."""
        self.configs[event.subject] = event.args[0]
        self.reload(self.alive[event.subject], self.settings_of(event.subject))

    def reload(self, process: Process, config: Settings) -> None:
        """The process runs these settings from now on."""
        process.view = after_reload(process.view, process.state, process.settings, config, self.instant())
        process.settings = config

    def on_clock(self, event: Event) -> None:
        """The peer's wall clock goes wrong."""
        self.fast_s[event.subject] = event.number

    def on_asks(self, event: Event) -> None:
        """The channel refuses what comes, and says how long to wait."""
        channel = self.channels[event.subject]
        channel.mode, channel.mode_peers, channel.asks_s = "asks to wait", (), event.number

    def on_had(self, event: Event) -> None:
        """So much went before this story began."""
        now_wall, sent = self.instant().wall, int(event.args[0])
        row = ChannelRow(hour=int(now_wall // HOUR_S), hour_sent=sent, recent=(now_wall,))
        self.state = replace(self.state, channels={**self.state.channels, event.subject: row})

    def on_answers(self, event: Event) -> None:
        """The channel takes its time to answer."""
        self.channels[event.subject].answers_after_s = event.number

    def on_beats(self, event: Event) -> None:
        """A heartbeat is received by the first peer that is linked to others, if any."""
        self.signalled(event, Signal.SUCCESS)

    def on_runs(self, event: Event) -> None:
        """A job says that it starts."""
        self.signalled(event, Signal.START)

    def on_exits(self, event: Event) -> None:
        """A job says that it ended badly."""
        self.signalled(event, Signal.FAIL, int(event.args[0]))

    def on_suspected(self, event: Event) -> None:
        """The latest probe contradicts a vote that is still good."""
        for peer in event.args or self.script.peers:
            self.seen[peer, event.subject] = Vote(opinion=Opinion.UP, suspect=True)

    def on_acknowledges(self, event: Event) -> None:
        """Somebody works on an incident."""
        number, *note = event.args
        at_wall = self.instant().wall
        ack = Acknowledgement(by=event.subject, note=" ".join(note), at_wall=at_wall)
        self.say(c.Acknowledge(incident=int(number), ack=ack, by=event.subject, at_wall=at_wall))

    def on_link(self, event: Event) -> None:
        """Somebody who has the message acknowledges by the link in it."""
        number, *note = event.args
        at_wall = self.instant().wall
        ack = Acknowledgement(by=event.subject, note=" ".join(note), at_wall=at_wall)
        command = c.Acknowledge(
            incident=int(number), ack=ack, by=event.subject, at_wall=at_wall, by_link=True
        )
        self.say(command)

    def on_tests(self, event: Event) -> None:
        """Somebody has every peer send a test to a channel, in turn."""
        at_wall, senders = self.instant().wall, self.script.peers
        self.say(
            c.TryChannels(id="t1", channels=event.args, senders=senders, by=event.subject, at_wall=at_wall)
        )

    def on_applies(self, event: Event) -> None:
        """Somebody proposes a revision, or without a config a release."""
        config = "".join(event.args)
        command = c.ProposeRevision(
            id=f"{event.subject}@{event.at_s}",
            base=revisions.base_of(self.state.revisions),
            text_hash=config,
            by=event.subject,
            summary=config,
            at_wall=self.instant().wall,
        )
        self.say(command)

    def on_lacks(self, event: Event) -> None:
        """A peer lacks what revisions need."""
        self.lacking[event.subject] = " ".join(event.args)

    def on_drill(self, event: Event) -> None:
        """Somebody starts a fire drill."""
        at_wall, seen_wall = self.instant().wall, self.state.drill.started_wall
        self.say(c.StartDrill(channel=event.args[0], by=event.subject, at_wall=at_wall, seen_wall=seen_wall))

    def on_withdraws(self, event: Event) -> None:
        """Somebody does not work on it after all."""
        at_wall = self.instant().wall
        self.say(c.Acknowledge(incident=int(event.args[0]), ack=None, by=event.subject, at_wall=at_wall))

    def on_silences(self, event: Event) -> None:
        """Silence what the matchers select; silences are called s1, s2 ..."""
        self.set_silence(event, SilenceKind.SILENCE)

    def on_maintains(self, event: Event) -> None:
        """Somebody begins maintenance now."""
        self.set_silence(event, SilenceKind.MAINTENANCE)

    def set_silence(self, event: Event, kind: SilenceKind) -> None:
        """From now on, for as long as the script says."""
        matchers, _, reason = " ".join(event.args).partition(": ")
        now_wall = self.instant().wall
        silence = Silence(
            id=f"s{len(self.state.silences) + 1}",
            kind=kind,
            matchers=tuple(one for text in matchers.split() for one in matching.read_text(text)),
            author=event.subject,
            reason=reason,
            starts_wall=now_wall,
            ends_wall=now_wall + event.number,
            created_wall=now_wall,
        )
        self.say(c.SetSilence(silence=silence))

    def on_ends(self, event: Event) -> None:
        """Somebody ends a silence before its time."""
        self.say(c.EndSilence(id=event.args[0], by=event.subject, at_wall=self.instant().wall))

    def say(self, command: Command) -> None:
        """Submit a command at the first peer that is linked to others, and trace a refusal."""
        linked = [process for name, process in self.alive.items() if name not in self.silent]
        answer = self.submit(linked[0], command)
        if answer is not None and not answer.ok:
            self.note(f"refused: {answer.reason}")

    def signalled(self, event: Event, signal: Signal, code: int = 0) -> None:
        """A signal is received by the first peer that is linked to others, if any."""
        linked = [process for name, process in self.alive.items() if name not in self.silent]
        if len(linked) * 2 > len(self.script.peers):
            at_wall = self.instant().wall
            self.submit(linked[0], c.Ping(service=event.subject, at_wall=at_wall, signal=signal, exit=code))

    def settings_of(self, peer: str, config: str = "") -> Settings:
        """The settings of `peer` under `config`, or else under the file it has read."""
        config = config or self.configs[peer]
        if self.script.config:
            return self.from_file(peer, config)
        listed = [one for one in self.script.watched if one.config in ("", config)]
        watched = [self.watched(one) for one in listed if not one.is_paused]
        paused = {one.name: self.watched(one) for one in listed if one.is_paused}
        channels = {
            name: fallback
            for name, fallback in self.script.channels.items()
            if self.script.channel_configs[name] in ("", config)
        }
        plain = settings(
            *watched,
            *peer_services(self.script.peers, self.script.witnesses),
            me=peer,
            peers=self.script.peers,
            channels=channels,
            config_hash=config,
            paused=tuple(paused),
            paused_services=paused,
        )
        peers = tuple(replace(one, witness=one.name in self.script.witnesses) for one in plain.cluster.peers)
        return replace(plain, cluster=replace(plain.cluster, peers=peers))

    def from_file(self, peer: str, config: str) -> Settings:
        """The settings that the YAML of the script gives `peer`, read once."""
        if (peer, config) not in self.read:
            self.read[peer, config] = configured(self.script.config, peer, self.script.peers, config)
        return self.read[peer, config]

    def watched(self, one: Watched) -> Service:
        """The service of a line of the script."""
        target: Target = TcpTarget(host="192.0.2.1", port=80)
        if one.period_s:
            target = HeartbeatTarget(period_s=one.period_s, grace_s=one.grace_s)
        voters = tuple(name for name in self.script.peers if name not in self.script.witnesses)
        return service(
            one.name, target, voters=one.voters or voters, alert=one.told or None, formerly=one.formerly
        )


def configured(text: str, peer: str, peers: tuple[str, ...], config_hash: str) -> Settings:
    """The settings of `peer` by the YAML in `text`. Raises ConfigError."""
    rows = "".join(
        f"    {name}: {{raft: '192.0.2.{number}:7700', http: 'http://192.0.2.{number}:8080'}}\n"
        for number, name in enumerate(peers, 1)
    )
    cluster = f"cluster:\n  name: test\n  secret: {SECRET}\n  peers:\n{rows}"
    with TemporaryDirectory() as folder:
        path = Path(folder, "watchtower.yaml")
        path.write_text(cluster + text)
        return replace(load(path, peer=peer, environ={}), config_hash=config_hash)
