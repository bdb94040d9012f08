"""One process of one peer: the real Peer on a simulated loop, disk, network and channels.

It is assembled like a real peer, except that SimRaft replaces the Raft thread, SimTransport the outgoing
requests, and Targets the probes. The reference is simulated, and there is no web server. A crash drops all of
it; `stop` asks the peer to shut down gracefully.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from random import Random
from typing import Protocol

from simulation import configuration
from simulation.channels import Amended, Receipt, SimChannel, SimTransport
from simulation.clocks import HostClock
from simulation.history import Ack, History, Let, LifeSpan, Proposal, Tenure
from simulation.loop import PeerLoop, Timeline
from simulation.network import Network
from simulation.plans import Plan
from simulation.raft import RaftTime, SimRaft
from simulation.receivers import Delivery
from simulation.stubs import HostFile, NoWeb, SimOtherPeers, SimReference, WatchedLease, no_reply
from simulation.targets import Targets
from simulation.texts import SimTexts, Stored
from support.core.checked_passes import CheckedAgenda, CheckedObserver
from support.raft.sim_disk import SimCrash, SimDisk

from watchtower.chaos.duties import ExperimentSupervisor
from watchtower.clock import SteadyClock
from watchtower.cluster.net.frames import Message as RaftMessage
from watchtower.cluster.raft.engine import Engine
from watchtower.cluster.raft.node import Cluster
from watchtower.cluster.raft.replica import Replica
from watchtower.cluster.storage.folder import Storage
from watchtower.core.agenda import Agenda
from watchtower.core.commands import Answer, Command
from watchtower.core.model import Level, Opinion, Result, State
from watchtower.core.settings import Service, Settings
from watchtower.core.status import Snapshot
from watchtower.core.verdicts.observer import Observer
from watchtower.core.view import HeldVerdict
from watchtower.history.store import NoHistory
from watchtower.notify.delivery.dispatcher import Dispatcher
from watchtower.notify.message import Message
from watchtower.notify.watchdog import Watchdog
from watchtower.peer.parts import Parts, ProbeScheduler
from watchtower.peer.peer import Peer
from watchtower.probes.lookups import ResolverCheck
from watchtower.probes.scheduler import Scheduler
from watchtower.probes.votes import Vantage
from watchtower.revisions.follower import RevisionFollower
from watchtower.revisions.host_file import Start
from watchtower.web.api.heartbeat_refused import RefusedPings


class Host:
    """A machine, with the state that outlives its processes. `slow_s` is the current duration of a sync."""

    def __init__(self, name: str, clock: HostClock, disk: SimDisk) -> None:
        self.name = name
        self.clock = clock
        self.disk = disk
        self.version = configuration.VERSIONS[0]
        self.process: Process | None = None
        self.births = 0
        self.slow_s = 0.0
        self.index = 0
        """How much of an ideal log this host holds."""
        self.is_without_memory = False
        self.reference_holds = True
        self.is_off = False
        self.alert_file = HostFile()
        self.stored = Stored()
        disk.on_sync = self._synced

    @property
    def running(self) -> str:
        """The version that it runs: that of a revision, or of its file."""
        return (self.process.follower.text if self.process else None) or self.version

    @property
    def is_forgetful(self) -> bool:
        """True while what this host once acknowledged may be gone, or while its peer waits to be refilled."""
        return self.is_without_memory or bool(self.process and self.process.raft.status.quarantine)

    def _synced(self) -> None:
        if self.process is not None:
            self.process.raft.clock.pass_time(self.slow_s)


class Surroundings(Protocol):
    """What a process sees of the world around it."""

    time: Timeline
    network: Network
    channels: dict[str, SimChannel]
    targets: Targets
    history: History
    peers: tuple[str, ...]
    hosts: dict[str, Host]
    plan: Plan
    seed: int
    is_troubled: bool

    def ended(self, process: Process) -> None:
        """A process has ended by itself or on request."""

    def make_raft(self, process: Process) -> SimRaft:
        """The Raft of a new process."""

    def has_reference(self, name: str) -> bool:
        """Whether a probe of this peer at its reference succeeds."""


class Process:
    """A process. `id` is the peer's name and a count of its starts."""

    def __init__(self, host: Host, world: Surroundings) -> None:
        host.births += 1
        host.process = self
        self.host = host
        self.name = host.name
        self.id = f"{host.name}{host.births}"
        self.is_dead = self.is_paused = self.is_blocked = self.is_leaving = False
        self._world = world
        self._ids = 0
        self._tenure: Tenure | None = None
        self._has_quorum = False
        self._jobs = Random(f"jobs {world.seed} {self.id}")  # noqa: S311 - a process is repeated by its seed
        self.loop = PeerLoop(host.clock, self._job_s)  # type: ignore[abstract] # whatever has to do with sockets is left out
        self.span = LifeSpan(id=self.id, peer=self.name, born=world.time.now)
        world.history.processes[self.id] = self.span
        self._build(self._settings(host.stored.current.text_hash))
        world.time.loops.append(self.loop)
        self.note("starts")
        self.main = self.loop.create_task(self.peer.run(), name=self.id)
        self.main.add_done_callback(self._ended)
        if any(fault.kind == "experiment" for fault in world.plan.faults):
            self._duties = self.loop.create_task(
                ExperimentSupervisor(self.peer.snapshot, self._submit).run(lambda: True)
            )
        if any(fault.kind in ("revise", "edit") for fault in world.plan.faults):
            self._following = self.loop.create_task(self.follower.run())
            self._following.add_done_callback(lambda task: self.is_dead or task.result())

    def _job_s(self) -> float:
        """Most jobs are short."""
        return self._world.plan.shape.busy * self._jobs.random() ** 3

    def _settings(self, text: str | None = None) -> Settings:
        world = self._world
        return configuration.settings(self.name, world.peers, text or self.host.version, world.plan.shape)

    def _build(self, settings: Settings) -> None:
        world, clock = self._world, SteadyClock(self.host.clock)
        random = Random(f"life {world.seed} {self.id}")  # noqa: S311 - a process is repeated by its seed
        self.clock = clock
        self.peer = Peer(settings, clock)
        clock.others = self.peer.clock_offsets
        self.replica = Replica(apply=world.history.applier(self.id))
        self.raft = world.make_raft(self)
        self.cluster = Cluster(
            settings,
            self.id,
            self.raft,
            self.replica,
            on_applied=self._on_applied,
            on_fatal=self.peer.on_fatal,
        )
        stored = self.host.stored
        texts = SimTexts(stored, self.host.disk, self._settings, self._reachable)
        self.follower: RevisionFollower = RevisionFollower(
            Start(settings=settings, current=stored.current, text=stored.current.text_hash or None),
            texts,
            texts,
            self.cluster,
            clock,
            settings=self.peer.settings,
            use=self.peer.use,
            is_withdrawn=lambda _revision: False,  # the simulated operator waits for no answer
        )
        vantage = Vantage(settings, clock.now())
        self.lease = WatchedLease(self.name, settings, self._lease_moved)
        self.lease.leads = lambda: self.raft.status.role == "leader"
        self.dispatcher = Dispatcher(
            settings,
            me=self.name,
            clock=clock,
            submit=self._submit,
            new_id=self._new_id,
            transport=SimTransport(self, world.time, random, world.channels),
            has_lost_lease=self.lease.has_run_out,
        )
        self.watchdog = Watchdog(clock, self.peer.snapshot, lambda: self.dispatcher.paths.breakers, no_reply)
        self.refused_pings = RefusedPings(self._submit)
        self.peer.attach(
            Parts(
                clock=clock,
                boot_id=self.id,
                new_id=self._new_id,
                load=lambda: self._settings(self.follower.text),
                cluster=self.cluster,
                lease=self.lease,
                vantage=vantage,
                scheduler=self._scheduler(settings),
                reference=SimReference(clock, lambda: world.has_reference(self.name), vantage.note_reference),
                resolver=ResolverCheck(vantage.lookups, clock, partial(world.targets.look_up, self.name)),
                history=NoHistory(),
                dispatcher=self.dispatcher,
                web=NoWeb(self._note_statuses),
                others=SimOtherPeers(
                    self._asked,
                    partial(world.network.loses_large, self.name),
                    partial(world.network.round_trip_s, self.name),
                ),
                alert_file=self.host.alert_file,
                revision=lambda: self.follower.running.number,
                # Checking the statuses of so many services for hours would double the time.
                observer=Observer() if world.plan.shape.is_ordinary else CheckedObserver(world.history.clash),
                agenda=Agenda() if world.plan.shape.services else CheckedAgenda(world.history.clash),
            )
        )

    def _scheduler(self, settings: Settings) -> ProbeScheduler:
        peer = self.peer
        return Scheduler(settings, self._probe, self.clock, peer.on_result, on_unanswered=peer.on_unanswered)

    def engine(self, clock: RaftTime, send: Callable[[str, RaftMessage], bool]) -> Engine:
        """The real engine on what this host's disk holds."""
        settings = self._settings()
        storage = Storage(
            self.host.disk,
            cluster=configuration.CLUSTER,
            peer=self.name,
            alone=False,
            new_id=self._new_disk_id,
        )
        for finding in storage.findings:
            self.note(f"finds: {finding}")
        return Engine(settings, storage, self.replica, clock, send)

    # ---- called by the peer's components

    def _on_applied(self, state: State, index: int) -> None:
        self.peer.on_applied(state, index)
        self.follower.on_state(state)
        self.refused_pings.on_state()

    def _reachable(self) -> list[Stored]:
        others = (host for host in self._world.hosts.values() if host is not self.host)
        return [host.stored for host in others if self._asked(host.name) is not None]

    def _new_id(self) -> str:
        self._ids += 1
        return f"{self.id}-{self._ids}"

    def _new_disk_id(self) -> str:
        """A later disk of a peer sorts after an earlier one."""
        return f"{round(self._world.time.now * 1000):012x}-{self._new_id()}"

    async def _probe(self, service: Service, deadline_boot: float) -> Result:
        result = await self._world.targets.look(self.name, self.host.clock, service, deadline_boot)
        if Opinion.UP in (result.opinion, (result.without_lookup or result).opinion):
            self._world.history.first_success.setdefault(service.name, self._world.time.now)
        return result

    def _note_statuses(self, held: Mapping[str, HeldVerdict]) -> None:
        first_up, services = self._world.history.first_up, self.peer.settings().services
        for name in services:
            is_new = name not in first_up and held[name].level is Level.UP
            if is_new and services[name].kind not in ("heartbeat", "peer"):
                first_up[name] = self._world.time.now

    async def _submit(self, command: Command, *, timeout_s: float = 2.0) -> Answer | None:
        return await self.cluster.submit(command, timeout_s=timeout_s)

    def _asked(self, name: str) -> Snapshot | None:
        """What another peer answers over HTTP now; None when it does not."""
        network, other = self._world.network, self._world.hosts[name].process
        is_cut = network.is_cut(self.name, name) or network.is_cut(name, self.name)
        if other is None or is_cut or other.loop.is_paused:
            return None
        return other.peer.snapshot()

    # ---- recording the history

    def note(self, what: str) -> None:
        """A line for the trace."""
        self._world.history.note(f"{self.id} {what}")

    def proposed(self, text: str) -> None:
        """An entry goes to Raft."""
        now, boot = self._world.time.now, self.host.clock.boot()
        self._world.history.proposals.append(Proposal(at=now, boot=boot, process=self.id, text=text))

    def acked(self, text: str, answer: Answer) -> None:
        """A proposal was answered."""
        self._world.history.acks.append(Ack(at=self._world.time.now, process=self.id, text=text))

    def received(self, receipt: Receipt) -> None:
        """A message of ours was accepted by a channel."""
        self._world.history.receipts.append(receipt)
        marked = " marked" if receipt.is_marked else ""
        self.note(
            f"tells {receipt.channel}: {receipt.kind} {receipt.service} #{receipt.incident} "
            f"{receipt.delivery_id}{marked} ({receipt.mode})"
        )

    def amended(self, amended: Amended) -> None:
        """A reply or an edit of ours was accepted."""
        self._world.history.amended.append(amended)
        what = "acknowledges" if amended.page else "replies to" if amended.is_reply else "edits"
        self.note(f"{what} {amended.page or amended.first_id} in {amended.channel}")

    def delivered(self, delivery: Delivery) -> None:
        """A request of ours has reached its receiver."""
        self._world.history.deliveries.append(delivery)
        page = f" {'closes' if delivery.closes else 'opens'} {delivery.key}:" if delivery.key else ""
        self.note(f"to {delivery.channel}:{page} {delivery.subject}")

    def _is_after_tenure(self) -> bool:
        """Its lease has expired, and it has not released it."""
        tenures = [one for one in self._world.history.tenures if one.process == self.id]
        lease = self.state.lease
        keeps_it = lease.holder == self.name and not lease.released
        return bool(tenures) and keeps_it and tenures[-1].until < self._world.time.now

    def let_go(self, channel: str, message: Message) -> None:
        """The first byte of a message leaves."""
        let = Let(
            at=self._world.time.now,
            boot=self.host.clock.boot(),
            process=self.id,
            peer=self.name,
            channel=channel,
            delivery_id=message.delivery_id,
            is_after_tenure=self._is_after_tenure(),
        )
        self._world.history.lets.append(let)

    def asked(self, delivery_id: str, wait_s: float) -> None:
        """A channel asked to wait."""
        self._world.history.asked.append((self._world.time.now, self.id, delivery_id, wait_s))

    @property
    def is_troubled(self) -> bool:
        """As in World."""
        return self._world.is_troubled

    def swallowed(self, receipt: Receipt) -> None:
        """A channel neither delivered nor answered a message."""
        self._world.history.swallowed.append(receipt)

    def rejected(self, receipt: Receipt) -> None:
        """A channel answered a message with an error."""
        self._world.history.rejected.append(receipt)

    def unsearched(self, delivery_id: str) -> None:
        """A channel did not answer a search."""
        self._world.history.unsearched.append((self._world.time.now, self.id, delivery_id))

    def note_quorum(self) -> None:
        """Record whether this peer sees a majority with a leader, and progress."""
        status = self.cluster.status()
        has_quorum = status.has_quorum
        if has_quorum == self._has_quorum:
            return
        self._has_quorum = has_quorum
        self.note(f"quorum {has_quorum} leader {status.leader} term {status.term} {status.stall_reason}")
        if has_quorum:
            self._world.history.end("no quorum", self.name)
        else:
            self._world.history.begin("no quorum", self.name)

    def _lease_moved(self, valid_until_boot: float) -> None:
        if self.is_dead:
            return
        now, tenure = self._world.time.now, self._tenure
        until = self.host.clock.true_of(valid_until_boot) if valid_until_boot else 0.0
        if tenure is not None and tenure.until >= now:
            tenure.until = max(until, now) if until else now
            if until <= now:
                self._tenure = None
        elif until > now:
            self._tenure = Tenure(process=self.id, peer=self.name, since=now, until=until)
            self._world.history.tenures.append(self._tenure)
            self.note(f"in office, epoch {self.lease.epoch}")

    # ---- faults

    @property
    def state(self) -> State:
        """The state it has applied."""
        return self.replica.state

    @property
    def has_power(self) -> bool:
        """False when its disk says that the machine is off."""
        return not self.host.disk._is_off

    def is_alerter(self) -> bool:
        """Whether it holds the lease by its own clock."""
        return not self.is_dead and self.lease.is_held(self.host.clock.now())

    def stop(self) -> None:
        """Request a graceful shutdown."""
        self.is_leaving = True
        self.note("is asked to stop")
        self.loop.call_soon(self.peer.stop)

    def reload(self) -> None:
        """Reload the changed file."""

        async def read() -> None:
            reason = await self.follower.reload(self.peer.reload)
            if reason:
                self._world.history.problem(f"{self.id} refused to reload: {reason}")

        self.loop.call_soon(lambda: self.loop.create_task(read()))

    def propose(self, command: Command) -> None:
        """Propose a command through this peer, as the command line would."""
        self.loop.call_soon(lambda: self.loop.create_task(self.cluster.submit(command)))

    def drain(self, for_s: float) -> None:
        """Ask it to drain."""
        self.loop.call_soon(lambda: self.loop.create_task(self.peer.drain(for_s)))

    def transfer(self) -> None:
        """Ask it to hand Raft's leadership on."""
        self.loop.call_soon(lambda: self.loop.create_task(self.cluster.transfer()))

    def pause(self) -> None:
        """Pause the process, like SIGSTOP."""
        self.is_paused = self.loop.is_paused = True
        self.note("is paused")

    def block(self) -> None:
        """Its application is busy; its Raft is not."""
        self.is_blocked = self.loop.is_paused = True
        self.note("is busy")

    def unblock(self) -> None:
        """Its application has time again."""
        self.is_blocked, self.loop.is_paused = False, self.is_paused
        self.note("is busy no more")

    def resume(self) -> None:
        """Resume the process, like SIGCONT."""
        self.is_paused, self.loop.is_paused = False, self.is_blocked
        self.note("goes on")
        self.raft.call()

    def crash(self, how: str) -> None:
        """Everything in memory is gone."""
        if not self.is_dead:
            self._bury(how)

    def crashed_in_write(self) -> None:
        """The process was killed while it was writing."""
        if not self.is_dead:
            self._world.time.at(self._world.time.now, self._end_of_write)

    def _end_of_write(self) -> None:
        if not self.is_dead:
            self._bury("killed while writing")
            self._world.ended(self)

    def _ended(self, task: asyncio.Task[int]) -> None:
        if self.is_dead:
            return
        error = None if task.cancelled() else task.exception()
        if isinstance(error, SimCrash):
            self.crashed_in_write()
            return
        how = f"ends: {error}" if error else f"ends with {task.result()}"
        self._world.time.at(self._world.time.now, self._orderly_end, how)

    def _orderly_end(self, how: str) -> None:
        if not self.is_dead:
            self._bury(how)
            self._world.ended(self)

    def _bury(self, how: str) -> None:
        self.note(how)
        self.is_dead = True
        self.span.died, self.span.how = self._world.time.now, how
        if self._tenure is not None:
            self._tenure.until = min(self._tenure.until, self._world.time.now)
        self._world.history.begin("no quorum", self.name)
        self.raft.kill()
        self._world.time.loops.remove(self.loop)
        self.loop.bury()
        self.host.process = None
