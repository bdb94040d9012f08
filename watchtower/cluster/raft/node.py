"""The application's interface to Raft (`Cluster`), and the thread that runs it (`RaftThread`).

Raft has its own thread, so a blocked application never causes an election. Only immutable values cross
between the two. A submit that times out, finds no leader or loses it returns None: only the applied State
shows whether it took effect.
"""

from __future__ import annotations

import asyncio
import logging
import math
import threading
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from typing import Final, Protocol

from msgspec.structs import replace

from watchtower.clock import next_tick
from watchtower.cluster.net.frames import Message, data_bytes
from watchtower.cluster.net.link_thread import Inbox, LinkThread, Work
from watchtower.cluster.net.links import Links
from watchtower.cluster.net.trust import Trust
from watchtower.cluster.raft.engine import Done, Engine, OnReason
from watchtower.cluster.raft.replica import Replica
from watchtower.cluster.storage import snapshot
from watchtower.cluster.storage.disk import DiskTimes, TimedDisk
from watchtower.cluster.storage.folder import Storage, disk_name, open_folder
from watchtower.core import upgrade
from watchtower.core.commands import Answer, Command, Entry, encode
from watchtower.core.model import Checkpoint, State
from watchtower.core.quorum_loss.progress import MajorityProgress
from watchtower.core.settings import PeerSettings, Settings
from watchtower.core.status import SLOW_SYNC_S, WRITE_S, Clock, ClusterStatus
from watchtower.errors import ClusterError
from watchtower.supervision import TaskSupervisor

_log = logging.getLogger(__name__)

FOLDER_CHECK_EVERY_S: Final = 0.9
"""This is shorter than the idle tick, so that no tick of a sole member is missed."""
SLOW_DISK_REPORTED_AFTER_S: Final = 60.0
_GAP_WINDOW_S: Final = 30.0
_HAND_OVER_S: Final = 0.5
HAND_OVER_AGAIN_S: Final = 0.01
_STOP_S: Final = 5.0

OnCall = Callable[[str, Message], None]

_TRANSFER_S: Final = 2.0
_CHECK_S: Final = 0.5
_STUCK_CHECKS: Final = 10
"""Raft counts as dead after this many checks (5 s) without a successful tick or an applied entry."""

PendingAnswer = asyncio.Future[Answer | None]


class Cluster:
    """One peer's part in the replicated log.

    `replica` is the one that `raft` applies entries to. `on_applied(state, index)` is called in the
    application's loop after entries were applied, with the latest state only. `on_fatal(reason)` is called
    there at most once; the process must then end.
    """

    def __init__(
        self,
        settings: Settings,
        boot_id: str,
        raft: Raft,
        replica: Replica,
        *,
        on_applied: Callable[[State, int], None],
        on_fatal: Callable[[str], None],
    ) -> None:
        self._settings = settings
        self._boot_id = boot_id
        self._on_applied = on_applied
        self._on_fatal = on_fatal
        self._replica = replica
        self._raft = raft
        self._numbers = count(1)
        self._applied = (State(), 0)
        self._reported_index = 0
        self._delivering = False
        self._answered: list[tuple[PendingAnswer, Answer | None]] = []
        self._settled: deque[tuple[PendingAnswer, Answer | None]] = deque()
        self._fatal = ""
        self._slow_since_s = math.inf
        self.slow_disk = ""
        """The warning of a disk that has been slow for a while, or ""."""
        self.had_ledger: bool | None = None
        """Whether the data folder held a whole ledger; None until it is replayed."""
        self.progress = MajorityProgress()
        self._tasks = TaskSupervisor(self._end)

    @property
    def state(self) -> State:
        """The latest applied state; immutable."""
        return self._applied[0]

    @property
    def session(self) -> int:
        """This process's session in the applied state; 0 until its join is applied."""
        row = self.state.row(self._settings.me)
        return row.session if row.boot_id == self._boot_id else 0

    def status(self) -> ClusterStatus:
        """What this peer knows of Raft and its progress. The safety of the log does not depend on it."""
        raft, times = self._raft, self._raft.disk_times
        status = replace(
            raft.status,
            tick_gap_s=raft.tick_gap_s,
            last_commit_age_s=raft.commit_age_s,
            sync_s=times.sync_s,
            stall=self.progress.stall,
            alerter=self.progress.alerter,
        )
        # Raft will find that out when its disk lets it go on.
        is_out = times.wait_s > self._settings.cluster.timing.raft_max_s
        return replace(status, role="follower", leader="") if is_out else status

    async def start(self) -> None:
        """Replay what is on disk, then listen. Raises ClusterError when this peer cannot take part."""
        self._loop = asyncio.get_running_loop()
        await asyncio.wrap_future(self._raft.start(self._ticked, self._faulted))
        self.had_ledger = bool(self.state.cluster) and not self._raft.status.quarantine
        self._deliver()
        self._tasks.essential("watching the Raft thread", self._watch())

    async def stop(self) -> None:
        """Hand leadership over and close everything. Pending submits time out."""
        await self._tasks.stop()
        await self._raft.stop()
        self._deliver()

    async def submit(self, command: Command, *, timeout_s: float = WRITE_S) -> Answer | None:
        """The answer, once the entry is visible in `state`; None if the outcome is unknown.

        It is None too if the gate does not allow the command yet, so that the caller tries again.
        Raises only ValueError, for a command longer than commands.ENTRY_BYTES_MAX.
        """
        version = upgrade.entry_version(self.state, command)
        if version is None:
            return None
        entry = Entry(
            v=version,
            by=self._settings.me,
            boot=self._boot_id,
            seq=next(self._numbers),
            session=self.session,
            command=command,
        )
        had_leader, began_s = self.status().can_write, self._loop.time()
        answer = await self._answer(encode(entry), timeout_s)
        if had_leader and timeout_s >= WRITE_S:
            is_in_time = answer is not None and self._loop.time() - began_s <= WRITE_S
            self.progress.note_write(type(command).__name__, is_in_time=is_in_time)
        return answer

    async def _answer(self, text: str, timeout_s: float) -> Answer | None:
        if self._raft.disk_times.wait_s > WRITE_S:
            return None  # it would only be written long after it was given up
        pending: PendingAnswer = self._loop.create_future()
        if not self._raft.propose(text, partial(self._settle, pending)):
            return None
        try:
            async with asyncio.timeout(timeout_s):
                return await pending
        except TimeoutError:
            return None

    @property
    def checkpoint(self) -> Checkpoint | None:
        """The latest hash of the state that this peer has made; None before the first."""
        return self._replica.checkpoint

    async def transfer(self, to: str = "") -> str:
        """Hand Raft leadership to `to`, or to the most up-to-date peer. Returns "" or the error."""
        answer: asyncio.Future[str] = self._loop.create_future()

        def on_reason(reason: str) -> None:
            self._in_app_loop(lambda: None if answer.done() else answer.set_result(reason))

        if not self._raft.transfer(to, on_reason):
            return "Raft has ended"
        try:
            async with asyncio.timeout(_TRANSFER_S):
                return await answer
        except TimeoutError:
            return "Raft did not answer in time"

    async def backup(self, revision_text: str = "") -> bytes:
        """The applied state, as `watchtower cluster restore` reads it."""
        return await asyncio.to_thread(snapshot.encode_backup, self.state, revision_text)

    def reload(self, settings: Settings) -> None:
        """Take new addresses of the peers; a member that the file no longer names keeps its old one."""
        known, new = self._settings.cluster.peers, settings.cluster.peers
        kept = [peer for peer in known if peer.name not in settings.cluster.peer_names]
        self._settings = settings
        self._raft.relink((*new, *(peer for peer in kept if peer.name in self.state.members)))

    # In the Raft thread

    def _settle(self, pending: PendingAnswer, answer: Answer | None) -> None:
        """Hold an answer until its tick has published the state. None is delivered at once."""
        if answer is not None:
            self._answered.append((pending, answer))
            return
        self._settled.append((pending, None))
        self._call_deliver()

    def _ticked(self, index: int) -> None:
        state = self._replica.state
        if state is not self._applied[0] or index != self._applied[1]:
            # Peers of different clusters must never count each other.
            mine = self._settings.cluster
            if state.members and state.cluster != mine.name:
                self._replica.halt(
                    f"the ledger was founded for cluster {state.cluster!r}; this configuration has cluster "
                    f"{mine.name!r}: correct the file, or give this peer another `storage.path`"
                )
            self._applied = (state, index)
        self._settled.extend(self._answered)
        self._answered.clear()
        if self._settled or index != self._reported_index:
            self._call_deliver()

    def _call_deliver(self) -> None:
        if not self._delivering:
            self._delivering = True
            self._in_app_loop(self._deliver)

    def _faulted(self, reason: str) -> None:
        self._in_app_loop(partial(self._end, reason))

    def _in_app_loop(self, call: Callable[[], None]) -> None:
        try:
            self._loop.call_soon_threadsafe(call)
        except RuntimeError:
            _log.debug("The application's loop has ended before the Raft thread.")

    # In the application's loop

    def _deliver(self) -> None:
        """Publish the latest state, then complete the waiting submits."""
        self._delivering = False
        state, index = self._applied
        try:
            if index != self._reported_index:
                self._reported_index = index
                self._on_applied(state, index)
        finally:  # complete them even if the listener fails
            while self._settled:
                pending, answer = self._settled.popleft()
                if not pending.done():
                    pending.set_result(answer)

    def _end(self, reason: str) -> None:
        if not self._fatal:
            self._fatal = reason
            _log.critical("This peer cannot continue: %s.", reason)
            self._on_fatal(reason)

    async def _watch(self) -> None:
        """Detect a dead Raft thread. Counts checks instead of time, so a suspended machine passes.

        A wait for the disk is no reason to end: this process can alert without it, but could not start again.
        """
        progress, stuck = (-1, -1, 0.0), 0
        while not self._fatal:
            await next_tick(_CHECK_S)
            waited_s = self._raft.disk_times.waited_s // _CHECK_S
            before, progress = progress, (self._raft.ticks, self._replica.state.entries, waited_s)
            self._watch_disk()
            stuck = stuck + 1 if progress == before else 0
            if not self._raft.is_alive:
                self._end("the Raft thread has ended")
            elif stuck >= _STUCK_CHECKS:
                self._end(f"Raft has made no progress for {_STUCK_CHECKS * _CHECK_S:.0f} s")

    def _watch_disk(self) -> None:
        status, now_s = self.status(), self._loop.time()
        if status.disk_warning and self._slow_since_s == math.inf:
            self._slow_since_s = now_s
            warning = status.disk_warning.capitalize()
            _log.warning("%s. Alerts are not confirmed if it gets much slower.", warning)
        elif self._slow_since_s < math.inf and status.sync_s < SLOW_SYNC_S / 2:
            self._slow_since_s, self.slow_disk = math.inf, ""
            _log.info("The disk is fast again.")
        if now_s - self._slow_since_s >= SLOW_DISK_REPORTED_AFTER_S:
            # The first figure stays, because every change would be written to that disk.
            self.slow_disk = self.slow_disk or status.disk_warning


class Raft(Protocol):
    """A running Raft: `RaftThread` or the simulation's. `ticks` counts successful ticks."""

    ticks: int
    disk_times: DiskTimes

    @property
    def status(self) -> ClusterStatus:
        """The state of Raft, for display."""

    @property
    def is_alive(self) -> bool:
        """False when it has ended."""

    @property
    def tick_gap_s(self) -> float:
        """The longest recent interval between two ticks, without sleep and the waits for the disk."""

    @property
    def commit_age_s(self) -> float:
        """The time since the commit index last grew."""

    def start(self, on_tick: Callable[[int], None], on_fault: OnReason) -> Future[None]:
        """Start. The future completes when this peer listens, or fails with ClusterError."""

    def propose(self, text: str, done: Done) -> bool:
        """Propose one entry; False when Raft has ended."""

    def transfer(self, to: str, on_reason: OnReason) -> bool:
        """Hand leadership over; `on_reason` gets "" or why not. False when Raft has ended."""

    def relink(self, peers: tuple[PeerSettings, ...]) -> None:
        """Use these addresses from now on."""

    async def stop(self) -> None:
        """Hand leadership over, close everything and wait for the end."""


class RaftThread:
    """Passes to the engine what arrives, ticks it when that is due, and sleeps in between.

    `on_tick` and `on_fault` are called in this thread. `status` and `ticks` may be read from any thread.
    """

    def __init__(self, settings: Settings, clock: Clock, replica: Replica, new_id: Callable[[], str]) -> None:
        self._settings = settings
        self._clock = clock
        self._replica = replica
        self._new_id = new_id
        self._started: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, name="raft", daemon=True)
        self._inbox = Inbox()
        self.disk_times = DiskTimes(lambda: clock.now().boot)
        self._gaps = _Gaps(self.disk_times.without_waits_s)
        self._is_stopping = False
        self._folder_check_s = 0.0
        self._awaited_index = 0
        self._links: LinkThread | None = None
        self.status = ClusterStatus()
        self.ticks = 0
        self.on_call: OnCall = lambda _peer, _message: None

    @property
    def is_alive(self) -> bool:
        """Whether both this thread and the thread of the links are running."""
        return self._thread.is_alive() and not (self._links and self._links.has_ended)

    @property
    def tick_gap_s(self) -> float:
        """The longest recent interval between two ticks, including the current one."""
        return self._gaps.worst_s

    @property
    def commit_age_s(self) -> float:
        """The time since the commit index last grew; 0.0 before the first tick."""
        return self._engine.commit_age_s if self.ticks else 0.0

    def start(self, on_tick: Callable[[int], None], on_fault: OnReason) -> Future[None]:
        """Start. The future completes when this peer listens, or fails with ClusterError."""
        self._on_tick, self._on_fault = on_tick, on_fault
        self._thread.start()
        return self._started

    def propose(self, text: str, done: Done) -> bool:
        """Propose one entry, from any thread. `done` is called in the Raft thread, or never.

        False when the thread has ended or takes nothing.
        """
        return self._put(lambda: self._engine.propose(text, done), len(text))

    def transfer(self, to: str, on_reason: OnReason) -> bool:
        """Hand leadership to `to` (or the most up-to-date peer); `on_reason` gets "" or why not."""
        return self._put(lambda: self._engine.transfer(to, on_reason))

    def relink(self, peers: tuple[PeerSettings, ...]) -> None:
        """Use these peer addresses from now on."""
        if self._links is not None:
            self._links.call(self._links.links.relink, peers)

    def send(self, peer: str, message: Message) -> bool:
        """Send from any thread. Calls and replies that arrive go to `on_call`, in the thread of the links."""
        return self._links is not None and self._links.send(peer, message)

    def cut(self, for_s: float) -> None:
        """Have no link to any peer for this long, as an experiment."""
        if self._links is not None:
            self._links.call(self._links.links.cut, for_s)

    async def stop(self) -> None:
        """Hand leadership over, close everything and wait for the thread."""
        self._is_stopping = True
        self._inbox.put(lambda: None)
        await asyncio.to_thread(self._thread.join, _STOP_S)

    def _put(self, work: Work, size_bytes: int = 0) -> bool:
        if not self._thread.is_alive() or self._inbox.is_full:
            return False
        self._inbox.put(work, size_bytes)
        return True

    # In the Raft thread

    def _run(self) -> None:
        try:
            self._main()
        except ClusterError as error:
            self._report(error)
        except Exception as error:  # noqa: BLE001 - the root of the thread: its end must be reported
            _log.exception("The Raft thread failed.")
            self._report(ClusterError(f"the Raft thread failed: {error}"))

    def _report(self, error: ClusterError) -> None:
        if self._started.done():
            self._on_fault(str(error))
        else:
            self._started.set_exception(error)

    def _main(self) -> None:
        settings = self._settings
        folder = self._folder = open_folder(settings.storage_path, settings.me)
        try:
            storage = Storage(
                TimedDisk(folder.disk, self.disk_times),
                cluster=settings.cluster.name,
                peer=settings.me,
                alone=len(settings.cluster.peers) == 1,
                new_id=lambda: disk_name(self._clock.now().wall, self._new_id()),
            )
            self._serve(storage)
        finally:
            folder.close()

    def _serve(self, storage: Storage) -> None:
        settings = self._settings
        self._engine = Engine(settings, storage, self._replica, self._clock, self.send)
        if len(settings.cluster.peers) > 1:
            cluster, me = settings.cluster, settings.me
            trust = Trust(cluster=cluster.name, peer=me, secrets=cluster.secrets)
            links = Links(me, cluster.peers, trust, cluster.timing.connection_s)
            self._links = LinkThread(links, _Arrivals(self._inbox, self._engine, self._receive, self.on_call))
        try:
            self._tick_until_stopped()
        finally:
            if self._links is not None:
                self._links.stop()
            self._engine.close()

    def _tick_until_stopped(self) -> None:
        """Tick until stopped or halted. The first ticks replay the journal."""
        while self._tick() and self.status.applied_index < self.status.commit_index:
            pass
        if self._is_halted():
            raise ClusterError(self._replica.halted)
        if self._links is not None:
            self._links.start()
        self._started.set_result(None)
        self._tick()
        while not self._is_stopping and not self._is_halted():
            self._restore_deleted_folder()
            self._turn(self._engine.sleep_s)
        if self._is_halted():
            self._on_fault(self._replica.halted)
            return
        self._hand_over()

    def _turn(self, wait_s: float) -> None:
        """Take everything that has arrived, with one sync for all of it, and tick if that is due."""
        with self._gaps.sleeping(wait_s):
            arrived = self._inbox.take(wait_s)
        if arrived:
            with self._engine.batch():
                for work in arrived:
                    work()
        if not self._engine.sleep_s:
            self._tick()

    def _restore_deleted_folder(self) -> None:
        """Recreate the data folder if it was deleted. Raises ClusterError if another process has taken it."""
        now_s = self._clock.now().boot
        if now_s < self._folder_check_s:
            return
        self._folder_check_s = now_s + FOLDER_CHECK_EVERY_S
        with self.disk_times.waiting():
            if self._folder.is_in_place:
                return
        if not self.status.trouble:
            place = self._folder.disk.place
            _log.error("The data folder %s was deleted or moved away: it is being recreated.", place)
        with suppress(OSError), self.disk_times.waiting():  # the engine hits the same error and logs it
            self._folder.recreate()
        self._engine.rewrite()

    def _is_halted(self) -> bool:
        return bool(self._replica.halted)

    def _hand_over(self) -> None:
        """Transfer leadership before stopping, with a deadline in case no peer can take over."""
        deadline = self._clock.now().boot + _HAND_OVER_S
        while self.status.role == "leader" and any(self.status.links.values()):
            if self._clock.now().boot > deadline:
                return
            self._engine.transfer()
            self._turn(HAND_OVER_AGAIN_S)

    def _receive(self, peer: str, message: Message) -> None:
        try:
            self._engine.received(peer, message)
        except Exception:  # noqa: BLE001 - one bad message ends the link, not the peer
            _log.exception("link to peer %s failed", peer)
            if self._links is not None:
                self._links.call(self._links.links.drop, peer)

    def _tick(self) -> bool:
        self._engine.note_pause(self._gaps.note())
        if self._links is not None:
            links = self._links.links
            self._engine.rejected, self._engine.namesakes = links.rejected, links.namesakes
        is_good = self._engine.tick()
        self.status = self._engine.status
        # A disk error is reported separately; the thread itself is still making progress.
        if is_good or self.status.trouble:
            self.ticks += 1
        # The application does not see the outdated states that a peer passes while it catches up.
        self._awaited_index = self._awaited_index or self.status.commit_index
        if is_good and self.status.applied_index >= min(self._awaited_index, self.status.commit_index):
            self._awaited_index = 0
            self._on_tick(self.status.applied_index)
        return is_good


class _Arrivals:
    """Passes the events of the links to the Raft thread."""

    def __init__(self, inbox: Inbox, engine: Engine, receive: OnCall, on_call: OnCall) -> None:
        self._inbox = inbox
        self._engine = engine
        self._receive = receive
        self._on_call = on_call

    def connected(self, peer: str) -> None:
        self._inbox.put(partial(self._engine.connected, peer))

    def disconnected(self, peer: str) -> None:
        self._inbox.put(partial(self._engine.disconnected, peer))

    def received(self, peer: str, message: Message) -> None:
        if message["type"] in ("call", "reply"):
            self._on_call(peer, message)
        # Raft sends again what is lost, except the hello.
        elif not self._inbox.is_full or message["type"] == "hello":
            self._inbox.put(partial(self._receive, peer, message), data_bytes(message))


class _Gaps:
    """The longest time between ticks in the current and the previous half minute, by the clock `now_s`."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._last = self._window = now_s()
        self._current = self._previous = 0.0

    @contextmanager
    def sleeping(self, at_most_s: float) -> Iterator[None]:
        """Exclude the block from the gap, up to `at_most_s`."""
        last, began = self._last, self._now_s()
        self._last += at_most_s
        yield
        self._last = last + min(at_most_s, self._now_s() - began)

    def note(self) -> float:
        """A tick begins. Returns the gap before it."""
        now = self._now_s()
        if now - self._window > _GAP_WINDOW_S:
            self._window, self._previous, self._current = now, self._current, 0.0
        gap_s, self._last = now - self._last, now
        self._current = max(self._current, gap_s)
        return gap_s

    @property
    def worst_s(self) -> float:
        """The longest gap in seconds. Any thread may read it."""
        return max(self._current, self._previous, self._now_s() - self._last)
