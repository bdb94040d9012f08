"""Injects the faults of a plan into the simulated world.

Each kind of fault is the method of that name. It returns why the fault cannot happen, or "".
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable
from random import Random
from typing import TYPE_CHECKING, Final

from msgspec import UNSET
from simulation import configuration
from simulation.channels import SimChannel
from simulation.history import Spell
from simulation.network import Way
from simulation.plans import PODS, TARGET_KINDS, Fault
from simulation.process import Host, Process
from simulation.texts import Stored

from watchtower.core.commands import (
    Acknowledge,
    AcknowledgeDigest,
    AddPost,
    AddSwap,
    EditPost,
    ProposeRevision,
    Resize,
    SetSilence,
    StartRun,
)
from watchtower.core.ledger.acknowledgements import members_of
from watchtower.core.ledger.revisions import proposal_refusal
from watchtower.core.model import Acknowledgement, Incident, Matcher, Silence, SilenceKind, Stage
from watchtower.core.records.chaos import Run
from watchtower.core.records.oncall import Swap
from watchtower.core.records.revisions import Share, base_of
from watchtower.core.records.statuspage import Impact, Post, PostStatus
from watchtower.core.schema import label_matchers

if TYPE_CHECKING:
    from simulation.world import World


GIVEN_UP_S: Final = 2.2
"""The others close their links to a paused peer after this time."""
LATE_S: Final = 10.0
"""An earlier proposal may still be applied this long after the healing."""
REBOOTS: Final = 0.3
"""The share of crashes that reboot the machine and reset its boot clock."""
HARMLESS: Final = (
    *TARGET_KINDS, "no-beat", "no-prometheus", "slow", "silence", "maintenance", "acknowledge", "swap",
    "withdraw", "acknowledge-all", "post", "edit-post", "outage", "trouble", "edit", "certificate",
    "acknowledge-page",
)  # fmt: skip
"""The faults that do not justify a late notification."""
LASTING: Final = ("cut", "paused", "slow disk", "full disk", "spared")
"""The spells that the healing ends."""
MODE_OF: Final = {
    "refuse": "refuses",
    "forbid": "forbids",
    "hang": "hangs",
    "swallow": "swallows",
    "lose-answer": "loses answers",
    "rate-limit": "limits",
    "no-way-out": "is away",
    "drop": "drops packets",
}


class Injector:
    """Applies faults. `heal` ends those that are still active."""

    def __init__(self, world: World, random: Random) -> None:
        self._world = world
        self._random = random
        self._cuts: Counter[Way] = Counter()
        self._is_healed = False

    def do(self, fault: Fault) -> None:
        """Inject the fault if possible."""
        if self._is_healed:
            return
        world = self._world
        who = self._resolved(fault)
        world.history.note(f"FAULT {fault.line()} -> {' '.join(who)}")
        act: Callable[[Fault, tuple[str, ...]], str] = getattr(self, fault.kind.replace("-", "_"))
        refusal = act(fault, who)
        if refusal:
            world.history.note(f"does not happen: {refusal}")
            world.history.refused_faults[fault.kind] += 1
        else:
            world.history.faults[fault.kind] += 1
            if fault.kind not in HARMLESS:
                channel = who[0] if fault.kind in (*MODE_OF, "filter") else ""
                self._spell("fault", channel, min(fault.for_s, world.faults_s - world.time.now))

    def heal(self) -> None:
        """End all faults of the network, disks, clocks, peers and channels."""
        self._is_healed = True
        world = self._world
        for way in list(self._cuts):
            self._cuts[way] = 0
            world.network.mend(*way)
            world.network.slow(*way, 0.0)
        for one, other in pairs(world.peers):
            world.network.slow(one, other, 0.0)
            world.network.limit(one, other, math.inf)
        for host in world.hosts.values():
            host.slow_s, host.reference_holds = 0.0, True
            world.targets.offline.discard(host.name)
            host.disk.full = host.disk.sync_error = False
            self._set_lookups(host.name, 0.0)
            self._right_clock(host)
            if host.process is not None and host.process.is_paused:
                self._resume(host)
            if host.process is not None and host.process.is_blocked:
                self._unblock(host.process)
            host.is_off, host.stored.lacks = False, ""
            self._right_file(host)
            world.start(host)
        for channel in world.channels.values():
            channel.mode, channel.mode_peers, channel.filtered = "accepts", (), ""
        world.prometheus.is_dead = False
        for spell in (spell for spell in world.history.spells if spell.what in LASTING):
            spell.until = min(spell.until, world.time.now)
        for service in world.targets.names:
            for peer in world.peers:
                world.targets.mislead(peer, service, "")

    # ---- shared by all kinds

    def _resolved(self, fault: Fault) -> tuple[str, ...]:
        chosen: list[str] = []
        for word in fault.who:
            name = self._role(word, chosen)
            chosen.append(name)
        return tuple(chosen)

    def _role(self, word: str, chosen: list[str]) -> str:
        world = self._world
        if word not in ("alerter", "leader", "follower", "sender"):
            return word
        if word == "follower":
            others = [name for name in world.peers if name != world.leader() and name not in chosen]
            return self._random.choice(others)
        name = {"alerter": world.alerter, "leader": world.leader, "sender": world.sender}[word]()
        return name or self._random.choice(world.peers)

    def _host(self, who: tuple[str, ...]) -> Host:
        return self._world.hosts[who[0]]

    def _cut(self, fault: Fault, ways: Iterable[Way]) -> str:
        """Cut these directions. Overlapping cuts end independently."""
        chosen = list(ways)
        for way in chosen:
            self._cuts[way] += 1
            self._world.network.cut(*way)
            self._world.history.begin("cut", " ".join(way))
        self._later(fault, self._mend, chosen)
        return ""

    def _mend(self, ways: list[Way]) -> None:
        for way in ways:
            self._cuts[way] -= 1
            if not self._cuts[way]:
                self._world.network.mend(*way)
                self._world.history.end("cut", " ".join(way))

    def _later(self, fault: Fault, undo: Callable[..., None], *arguments: object) -> None:
        def end() -> None:
            if not self._is_healed:
                self._world.history.note(f"ends: {fault.line()}")
                undo(*arguments)

        self._world.time.after(fault.for_s, end)

    # ---- network

    def reset(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A link breaks."""
        self._world.network.reset(who[0], who[1])
        return ""

    def lossy(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A link breaks again and again."""
        until = self._world.time.now + fault.for_s

        def once() -> None:
            if self._world.time.now < until and not self._is_healed:
                self._world.network.reset(who[0], who[1])
                self._world.time.after(self._random.uniform(0.2, 1.5), once)

        once()
        return ""

    def one_way(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Nothing gets from one to the other."""
        return self._cut(fault, [(who[0], who[1])])

    def delay(self, fault: Fault, who: tuple[str, ...]) -> str:
        """What one sends to the other is late."""
        self._world.network.slow(who[0], who[1], fault.much)
        self._later(fault, self._world.network.slow, who[0], who[1], 0.0)
        return ""

    def far_apart(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Everything between the peers is late."""
        for way in pairs(self._world.peers):
            self.delay(fault, way)
        self._spell("far apart", "", fault.for_s)
        return ""

    def loses_large(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Frames of more than `much` bytes do not reach this peer, or any."""
        return self._limit(fault, [way for way in pairs(self._world.peers) if not who or way[1] == who[0]])

    def sends_small(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Frames of more than `much` bytes do not leave this peer."""
        return self._limit(fault, [way for way in pairs(self._world.peers) if way[0] == who[0]])

    def _limit(self, fault: Fault, ways: list[Way]) -> str:
        network = self._world.network
        for way in ways:
            network.limit(*way, fault.much)
            self._later(fault, network.limit, *way, math.inf)
        for name in self._world.peers:
            self._spell("size limit", name, fault.for_s)
        return ""

    def isolate(self, fault: Fault, who: tuple[str, ...]) -> str:
        """One peer is cut off from all others."""
        return self._cut(fault, [way for way in pairs(self._world.peers) if who[0] in way])

    def split(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The network splits into two partitions."""
        return self._cut(
            fault, [way for way in pairs(self._world.peers) if (way[0] in who) != (way[1] in who)]
        )

    def deaf(self, fault: Fault, who: tuple[str, ...]) -> str:
        """One peer receives nothing."""
        return self._cut(fault, [way for way in pairs(self._world.peers) if way[1] == who[0]])

    def mute(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Nothing that one peer sends arrives."""
        return self._cut(fault, [way for way in pairs(self._world.peers) if way[0] == who[0]])

    def ring(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Each peer reaches its neighbours in a ring only; of three, two lose sight of one another."""
        names = self._world.peers
        near = {(names[i], names[(i + 1) % len(names)]) for i in range(len(names))}
        if len(names) == 3:
            near.discard((names[0], names[2]))
            near.discard((names[2], names[0]))
        return self._cut(
            fault, [way for way in pairs(names) if way not in near and (way[1], way[0]) not in near]
        )

    def islands(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Nobody reaches anybody."""
        return self._cut(fault, pairs(self._world.peers))

    def leader_only(self, fault: Fault, who: tuple[str, ...]) -> str:
        """One follower loses sight of the leader and of nobody else."""
        if who[0] == who[1]:
            return "there is no leader"
        return self._cut(fault, [(who[0], who[1]), (who[1], who[0])])

    # ---- processes

    def crash(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A host loses power: what was not synced may be torn or lost."""
        host = self._host(who)
        if host.process is None:
            return "it is dead already"
        self._kill(host, "crashes")
        self._later(fault, self._world.start, host)
        return ""

    def _kill(self, host: Host, how: str, *, loses_power: bool = True) -> None:
        host.is_without_memory = host.is_forgetful
        if host.process is not None:
            if host.process.is_paused:
                host.process.resume()
            host.process.crash(how)
        if loses_power:
            host.disk.crash(self._random)
            if self._random.random() < REBOOTS:
                host.clock.reboot()

    def crash_in_write(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A host loses power in the middle of the n-th operation of its disk from now."""
        host = self._host(who)
        if host.process is None:
            return "it is dead already"
        host.disk.fail_at(int(fault.much), self._random.choice(("before", "during", "after")))
        self._world.time.after(10.0, host.disk.fail_at, 0)
        return ""

    def power_cut(self, fault: Fault, who: tuple[str, ...]) -> str:
        """All hosts lose power at once."""
        for host in self._world.hosts.values():
            if host.process is not None:
                self._kill(host, "loses power")
                pause_s = fault.for_s + self._random.uniform(0.0, 3.0)
                self._world.time.after(pause_s, self._world.start, host)
        return ""

    def majority_lost(self, fault: Fault, who: tuple[str, ...]) -> str:
        """All hosts but one lose power, and come back one after another."""
        for host in self._world.hosts.values():
            if host.process is not None and host.name != who[0]:
                self._kill(host, "loses power")
                pause_s = fault.for_s + self._random.uniform(0.0, 5.0)
                self._world.time.after(pause_s, self._world.start, host)
        return ""

    def switch_off(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Hosts lose power, as if a site failed: a connection gets no answer, not even a refusal."""
        off = [self._world.hosts[name] for name in who]
        if any(host.is_off for host in off):
            return "it is switched off already"
        self._cut(fault, [way for way in pairs(self._world.peers) if {*who} & {*way}])
        for host in off:
            host.is_off = True
            self._kill(host, "loses power")
            self._later(fault, self._switch_on, host)
        return ""

    def _switch_on(self, host: Host) -> None:
        host.is_off = False
        self._world.start(host)

    def pause(self, fault: Fault, who: tuple[str, ...]) -> str:
        """As SIGSTOP and, later, SIGCONT."""
        host = self._host(who)
        if host.process is None or host.process.is_paused:
            return "it does not run"
        process = host.process
        process.pause()
        self._world.history.begin("paused", host.name)

        def given_up() -> None:
            if host.process is process and process.is_paused:
                self._world.network.not_answering(host.name)

        self._world.time.after(GIVEN_UP_S, given_up)
        self._later(fault, self._resume, host)
        return ""

    def app_blocked(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The application's loop is busy with something; Raft goes on."""
        process = self._host(who).process
        if process is None or process.is_paused or process.is_blocked:
            return "it does not run"
        process.block()
        self._world.history.begin("paused", process.name)
        self._later(fault, self._unblock, process)
        return ""

    def _unblock(self, process: Process) -> None:
        self._world.history.end("paused", process.name)
        process.unblock()

    def _resume(self, host: Host) -> None:
        self._world.history.end("paused", host.name)
        if host.process is not None and host.process.is_paused:
            host.process.resume()

    def restart(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A planned stop, and a start."""
        host = self._host(who)
        if host.process is None or host.process.is_paused or host.process.is_leaving:
            return "it does not run"
        host.process.stop()
        return ""

    def drain(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A peer drains for a while."""
        host = self._host(who)
        if host.process is None or host.process.is_paused or host.process.is_leaving:
            return "it does not run"
        host.process.drain(fault.for_s)
        return ""

    def _desk(self) -> Process | None:
        """The peer that users contact: the most up-to-date one, if it responds and its clock is right."""
        process = self._world.newest()
        if process is None or process.is_paused or self._world.history.of("clock", process.name):
            return None
        return process

    def silence(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A service or a pod is silenced, or in maintenance, at most until the healing."""
        world, process = self._world, self._desk()
        if process is None:
            return "nobody is there to take it"
        now_wall, for_s = process.host.clock.now().wall, min(fault.for_s, world.faults_s - world.time.now)
        matcher = Matcher(label="pod" if who[0] in PODS else "service", patterns=who)
        if who[0] in PODS:
            matcher = label_matchers.make("pod", "=~", "|".join(who))
        wanted = Silence(
            id=f"{fault.kind}-{who[0]}-{fault.at}",
            kind=SilenceKind(fault.kind),
            matchers=(matcher,),
            author="ops",
            reason="it is being worked on",
            starts_wall=now_wall,
            ends_wall=now_wall + for_s,
            created_wall=now_wall,
        )
        process.propose(SetSilence(silence=wanted))
        self._spell(fault.kind, who[0], for_s, wanted.id)
        return ""

    maintenance = silence

    def acknowledge(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The open incident of a service or a pod is acknowledged, or that is withdrawn."""
        process = self._desk()
        opened = [one for one in process.state.incidents.values() if one.is_open] if process else []
        meant = [one for one in opened if (one.alert.labels["pod"] if one.alert else one.service) == who[0]]
        if process is None or not meant:
            return "there is nothing to acknowledge"
        now_wall = process.host.clock.now().wall
        ack = Acknowledgement(by="ops", note="", at_wall=now_wall) if fault.kind == "acknowledge" else None
        process.propose(Acknowledge(incident=meant[0].number, ack=ack, by="ops", at_wall=now_wall))
        if ack:
            # Each has a spell of its own, because it matters whether one came after a failure began.
            self._world.history.end("acknowledged", who[0])
            self._world.history.begin("acknowledged", who[0])
            self._end_acknowledgement(meant[0], who[0])
        else:
            self._spell("withdrawn", who[0], 0.0)
        return ""

    withdraw = acknowledge

    def acknowledge_all(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The first digest that has announced the open incident of a service is acknowledged."""
        process = self._desk()
        if process is None or not (incident := process.state.open_incident(who[0])):
            return "there is nothing to acknowledge"
        rows = process.state.notifications
        digests = (
            rows[one.digest]
            for one in rows.values()
            if one.incident == incident.number and one.digest in rows
        )
        delivered = [one for one in digests if one.stage is Stage.DELIVERED]
        if not delivered:
            return "no digest has announced it"
        digest = min(delivered, key=lambda one: one.order)
        ack = Acknowledgement(by="ops", note="", at_wall=process.host.clock.now().wall)
        process.propose(AcknowledgeDigest(id=digest.id, ack=ack))
        for one in members_of(process.state, digest).unacknowledged:
            name = one.alert.labels.get("pod", one.service) if one.alert else one.service
            self._world.history.begin("acknowledged", name)
            self._end_acknowledgement(one, name)
        return ""

    def _end_acknowledgement(self, acknowledged: Incident, name: str) -> None:
        newest = self._world.newest()
        incident = newest.state.incidents.get(acknowledged.number) if newest else None
        if incident and (not incident.is_open or incident.outage_number != acknowledged.outage_number):
            self._world.history.end("acknowledged", name)
        else:
            self._world.time.after(1.0, self._end_acknowledgement, acknowledged, name)

    def swap(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A pager is on call for a while, whoever's turn it is."""
        process = self._desk()
        if process is None:
            return "nobody is there to take it"
        now_wall = process.host.clock.now().wall
        swap = Swap(
            id=f"swap-{fault.at}",
            rotation=configuration.ROTATION,
            person=who[0],
            starts_wall=now_wall,
            ends_wall=now_wall + fault.for_s,
        )
        process.propose(AddSwap(swap=swap, at_wall=now_wall))
        self._spell("swap", who[0], fault.for_s)
        return ""

    def post(self, _fault: Fault, who: tuple[str, ...]) -> str:
        """Somebody tells the customers that a service is affected."""
        process = self._desk()
        if process is None:
            return "nobody is there to take it"
        words = dict.fromkeys(("id", "incident", "title", "text", "author"), who[0])
        at_wall, status = process.host.clock.now().wall, PostStatus.INVESTIGATING
        post = Post(
            **words, page="public", status=status, at_wall=at_wall, affected=who, impact=Impact.OUTAGE
        )
        process.propose(AddPost(post=post))
        return ""

    def edit_post(self, _fault: Fault, who: tuple[str, ...]) -> str:
        """That post is corrected, also if it never arrived."""
        process = self._desk()
        if process is None:
            return "nobody is there to take it"
        at_wall = process.host.clock.now().wall
        process.propose(EditPost(id=who[0], by="support", at_wall=at_wall, text="corrected", affected=()))
        return ""

    def experiment(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A runner records a run on a service, with `for` as its deadline, and dies."""
        process = self._world.newest()
        if process is None or process.is_paused:
            return "nobody is there to take it"
        run = Run(
            id=f"run-{fault.at}",
            experiment=f"{who[0]}-down",
            deadline_s=fault.for_s,
            services=who,
            started_wall=process.host.clock.now().wall,
        )
        process.propose(StartRun(run=run))
        self._spell("experiment", who[0], fault.for_s)
        return ""

    def transfer(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Raft's leadership is handed on."""
        process = self._host(who).process
        if process is None or process.is_paused or not process.raft.is_started:
            return "it does not run"
        process.transfer()
        return ""

    def rolling_restart(self, fault: Fault, who: tuple[str, ...]) -> str:
        """All peers restart, one after another."""
        for place, name in enumerate(self._world.peers):
            self._world.time.after(place * fault.much, self._restart_one, fault, name)
        return ""

    def _restart_one(self, fault: Fault, name: str) -> None:
        if not self._is_healed:
            self.restart(fault, (name,))

    def config(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The second configuration is rolled out host by host."""
        newest = max(configuration.shared(host.version) for host in self._world.hosts.values())
        if newest == configuration.VERSIONS[-1]:
            return "it is rolled out already"
        for place, name in enumerate(self._world.peers):
            self._world.time.after(place * fault.much, self._configure, self._world.hosts[name])
        return ""

    def _configure(self, host: Host) -> None:
        self._read(host, configuration.VERSIONS[-1])

    def own_file(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A host has a file of its own for a while, which nobody else runs; with `much` an old one."""
        host = self._host(who)
        self._read(
            host, configuration.own(configuration.VERSIONS[0] if fault.much else host.version, host.name)
        )
        self._later(fault, self._right_file, host)
        return ""

    def _right_file(self, host: Host) -> None:
        self._read(host, max(configuration.shared(one.version) for one in self._world.hosts.values()))

    def _read(self, host: Host, version: str) -> None:
        if host.version != version:
            host.version = version
            if host.process is not None and not host.process.is_leaving:
                host.process.reload()

    def revise(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A revision is proposed through a peer; with `much` it moves a channel. A release has no text."""
        process = self._host(who).process
        if process is None or process.is_paused or not process.raft.is_started:
            return "it does not run"
        name = f"{who[0]}@{fault.at}"
        command = ProposeRevision(
            id=name,
            base=base_of(process.state.revisions),
            text_hash=configuration.revised(name, moves=bool(fault.much)) if fault.kind == "revise" else "",
            by="ops",
            summary="",
            at_wall=process.host.clock.now().wall,
            shares=(Share("ann", "a", ""), Share("bob", "b", "")) if fault.much else UNSET,
        )
        if refusal := proposal_refusal(process.state, command):
            return refusal
        process.host.stored.texts.add(command.text_hash)
        process.propose(command)
        return ""

    release = revise

    def lack(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A host refuses revisions for a while."""
        stored = self._host(who).stored
        stored.lacks = "TOKEN is not set"
        self._later(fault, setattr, stored, "lacks", "")
        return ""

    # ---- members

    def resize(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A peer is removed and later added again. With `much`, its disk is wiped in between."""
        members = self._members()
        is_whole = len(members) == len(self._world.peers)
        if not is_whole or any(one.is_forgetful for one in self._world.hosts.values()):
            return "not all peers are members that remember"
        host = self._host(who)
        self._propose_members(tuple(name for name in members if name != host.name), not_by=host.name)
        if fault.much:
            self._world.time.after(fault.for_s / 2, self._wipe_outsider, host)
        self._world.time.after(fault.for_s, self._take_back, host)
        return ""

    def _members(self) -> tuple[str, ...]:
        return self._world.history.members

    def _propose_members(self, members: tuple[str, ...], not_by: str) -> None:
        processes = [host.process for host in self._world.hosts.values() if host.process is not None]
        able = [
            process
            for process in processes
            if process.name != not_by and process.name in process.state.members
        ]
        if able:
            process = self._random.choice(able)
            gen, at_wall = process.state.members_gen, process.host.clock.now().wall
            process.propose(Resize(members=members, members_gen=gen, at_wall=at_wall))

    def _wipe_outsider(self, host: Host) -> None:
        """Wipe the disk of a removed peer, which is safe because it is not a member."""
        if not self._is_healed and host.name not in self._members():
            self._wipe(host, "is set up anew")
            self._world.time.after(1.0, self._world.start, host)

    def _take_back(self, host: Host) -> None:
        """Keep re-adding the peer until a while after the healing, since its removal may be applied late."""
        members = self._members()
        if members and host.name not in members:
            self._propose_members((*members, host.name), not_by=host.name)
        healed_at = self._world.history.healed_at
        if not healed_at or self._world.time.now < healed_at + LATE_S:
            self._world.time.after(1.0, self._take_back, host)

    # ---- disks and clocks

    def slow_disk(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Every sync takes long."""
        host = self._host(who)
        host.slow_s = fault.much
        self._world.history.begin("slow disk", host.name)
        self._later(fault, self._quick, host)
        return ""

    def slow_disks(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Every sync takes long on all hosts."""
        for name in self._world.peers:
            self.slow_disk(fault, (name,))
        self._spell("slow disks", "", fault.for_s)
        self._world.history.sync_s = max(self._world.history.sync_s, fault.much)
        return ""

    def _quick(self, host: Host) -> None:
        host.slow_s = 0.0
        self._world.history.end("slow disk", host.name)

    def sync_error(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Every sync fails, and its data never reaches the disk."""
        host = self._host(who)
        host.disk.sync_error = True
        self._world.history.begin("full disk", host.name)
        self._later(fault, self._empty, host)
        return ""

    def full_disk(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Nothing can be written."""
        host = self._host(who)
        host.disk.full = True
        self._world.history.begin("full disk", host.name)
        self._later(fault, self._empty, host)
        return ""

    def _empty(self, host: Host) -> None:
        host.disk.full = host.disk.sync_error = False
        self._world.history.end("full disk", host.name)

    def wipe(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The process dies and its folder is gone."""
        host = self._host(who)
        if refusal := self._would_forget(host):
            return refusal
        self._wipe(host, "loses its disk")
        self._later(fault, self._world.start, host)
        return ""

    def _wipe(self, host: Host, how: str) -> None:
        self._kill(host, how)
        host.disk.wipe()
        host.stored = Stored()
        host.alert_file.content = b""
        host.is_without_memory = True
        self._spell("wiped", host.name, 0.0)

    def _spell(self, what: str, who: str, for_s: float, id_: str = "") -> None:
        now = self._world.time.now
        self._world.history.spells.append(Spell(what=what, who=who, since=now, until=now + for_s, id=id_))

    def damage(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The process is killed, and one bit in one of its files is flipped.

        There is no power cut at the same time, because a torn write cannot be distinguished from corruption.
        """
        host = self._host(who)
        if refusal := self._would_forget(host):
            return refusal
        self._kill(host, "dies beside a bad disk", loses_power=False)
        names = [name for name in host.disk.names() if host.disk.content(name)]
        if names:
            name = self._random.choice(names)
            host.disk.flip(
                name, self._random.randrange(len(host.disk.content(name))), self._random.randrange(8)
            )
        host.is_without_memory = True
        self._spell("damaged", host.name, 0.0)
        self._later(fault, self._world.start, host)
        return ""

    def _would_forget(self, host: Host) -> str:
        members, peers = self._members(), self._world.peers
        if members and len(members) < len(peers):
            return "the cluster is being resized"
        forgetful = sum(one.is_forgetful for one in self._world.hosts.values() if one is not host)
        return "too many peers would be without memory" if forgetful >= (len(peers) - 1) // 2 else ""

    def compact(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The log is compacted now."""
        process = self._host(who).process
        if process is None or process.is_paused or not process.raft.is_started:
            return "it does not run"
        process.raft.compact()
        return ""

    def clock_step(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The wall clock jumps, and is set right later."""
        host = self._host(who)
        host.clock.step(fault.much)
        self._world.history.begin("clock", host.name)
        self._later(fault, self._right_clock, host)
        return ""

    def _right_clock(self, host: Host) -> None:
        if abs(host.clock.set_right()) > 1.0:
            self._world.history.clock_set_at = self._world.time.now
        self._world.history.end("clock", host.name)

    def drift(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The clocks run at another rate."""
        self._host(who).clock.drift(1.0 + fault.much)
        return ""

    # ---- channels and services

    def _mode(self, fault: Fault, who: tuple[str, ...]) -> str:
        channel = self._world.channels[who[0]]
        channel.mode, channel.mode_peers, channel.wait_s = MODE_OF[fault.kind], who[1:], fault.much
        self._spell(channel.mode, channel.name, fault.for_s)
        self._later(fault, self._willing, channel)
        return ""

    refuse = forbid = hang = swallow = lose_answer = rate_limit = no_way_out = drop = _mode

    def _willing(self, channel: SimChannel) -> None:
        channel.mode, channel.mode_peers = "accepts", ()

    def filter(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A channel refuses every message about one service, for its content."""
        channel = self._world.channels[who[0]]
        channel.filtered = who[1]
        self._later(fault, setattr, channel, "filtered", "")
        return ""

    def slow(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A channel takes `much` seconds for each request."""
        channel = self._world.channels[who[0]]
        channel.slow_s = fault.much
        self._world.history.peak("seconds for a request", fault.much)
        self._world.history.begin("slow channel", channel.name)
        self._later(fault, self._world.history.end, "slow channel", channel.name)
        self._later(fault, setattr, channel, "slow_s", 0.0)
        return ""

    # ---- what is watched

    def no_prometheus(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Prometheus sends nothing."""
        self._world.prometheus.is_dead = True
        self._later(fault, setattr, self._world.prometheus, "is_dead", False)
        return ""

    def fail(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A service fails."""
        self._world.targets.become(who[0], who[1])
        self._later(fault, self._world.targets.become, who[0], "well")
        return ""

    def outage(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A service fails until long after the healing, when the world repairs it."""
        self._world.targets.become(who[0], who[1])
        return ""

    def degrade(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A service is slow."""
        self._world.targets.become(who[0], "slow")
        self._later(fault, self._world.targets.become, who[0], "well")
        return ""

    def worsen(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A service is slow, fails, and gets better in the same steps."""
        become, time = self._world.targets.become, self._world.time

        def step(condition: str) -> None:
            if not self._is_healed:
                become(who[0], condition)

        step("slow")
        time.after(fault.for_s * 0.35, step, "refuses")
        time.after(fault.for_s * 0.7, step, "slow")
        self._later(fault, become, who[0], "well")
        return ""

    def flap(self, fault: Fault, who: tuple[str, ...]) -> str:
        """A service comes and goes."""
        until = self._world.time.now + fault.for_s

        def turn(condition: str) -> None:
            if self._world.time.now >= until or self._is_healed:
                self._world.targets.become(who[0], "well")
                return
            self._world.targets.become(who[0], condition)
            other = "well" if condition == "refuses" else "refuses"
            self._world.time.after(self._random.uniform(0.5, 1.5) * fault.much, turn, other)

        turn("refuses")
        return ""

    def sick(self, fault: Fault, who: tuple[str, ...]) -> str:
        """One peer alone sees a service fail."""
        self._world.targets.mislead(who[0], who[1], "refuses")
        self._later(fault, self._world.targets.mislead, who[0], who[1], "")
        return ""

    def spared(self, fault: Fault, who: tuple[str, ...]) -> str:
        """One peer alone still reaches a service that fails."""
        self._world.targets.mislead(who[0], who[1], "well")
        self._world.history.begin("spared", " ".join(who))
        self._later(fault, self._world.history.end, "spared", " ".join(who))
        self._later(fault, self._world.targets.mislead, who[0], who[1], "")
        return ""

    def sick_all(self, fault: Fault, who: tuple[str, ...]) -> str:
        """One peer sees everything fail; with `much` its reference fails as well."""
        host, targets = self._host(who), self._world.targets
        host.reference_holds = not fault.much
        (targets.offline.add if fault.much else targets.offline.discard)(host.name)
        for service in targets.names:
            targets.mislead(host.name, service, "hangs")
        self._later(fault, self._well_again, host)
        return ""

    def _well_again(self, host: Host) -> None:
        host.reference_holds = True
        self._world.targets.offline.discard(host.name)
        for service in self._world.targets.names:
            self._world.targets.mislead(host.name, service, "")

    def slow_lookups(self, fault: Fault, who: tuple[str, ...]) -> str:
        """Every lookup takes `much` seconds: of one peer, or of all if none is named."""
        for peer in who or self._world.peers:
            self._set_lookups(peer, fault.much)
            self._later(fault, self._set_lookups, peer, 0.0)
        return ""

    def _set_lookups(self, peer: str, lookup_s: float) -> None:
        history = self._world.history
        self._world.targets.lookup_s[peer] = lookup_s
        (history.begin if lookup_s else history.end)("slow lookups", peer)

    def no_beat(self, fault: Fault, who: tuple[str, ...]) -> str:
        """The heartbeat stops."""
        self._world.targets.become("nightly", "refuses")
        self._later(fault, self._world.targets.become, "nightly", "well")
        return ""


def pairs(names: tuple[str, ...]) -> list[Way]:
    """All ordered pairs of these peers."""
    return [(one, other) for one in names for other in names if one != other]
