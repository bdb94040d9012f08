"""The application's interface to Raft (`Cluster`), and the thread that runs it (`RaftThread`).

Raft has its own event loop, so a blocked application never causes an election. Only immutable values cross
between the two. A submit that times out, finds no leader or loses it returns None: only the applied State
shows whether it took effect.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Final, Protocol

import msgspec

from watchtower.clock import until_tick
from watchtower.cluster import snapshot
from watchtower.cluster.engine import Done, Engine
from watchtower.cluster.frames import Message
from watchtower.cluster.links import Links
from watchtower.cluster.replica import Replica
from watchtower.cluster.storage import Storage, disk_name, open_folder
from watchtower.cluster.trust import Trust
from watchtower.core.commands import Answer, Command, Entry, encode
from watchtower.core.model import Checkpoint, State
from watchtower.core.settings import PeerSettings, Settings
from watchtower.core.status import Clock, ClusterStatus
from watchtower.errors import ClusterError
from watchtower.supervision import TaskSupervisor

_log = logging.getLogger(__name__)

TICK_S: Final = 0.05
TICK_ALONE_S: Final = 0.25
"""A sole member has no heartbeats or elections to keep up with, and a proposal ticks at once."""
FOLDER_CHECK_EVERY_S: Final = 1.0
_GAP_WINDOW_S: Final = 30.0
_HAND_OVER_S: Final = 0.5
_STOP_S: Final = 5.0

OnReason = Callable[[str], None]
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
        """What this peer knows of Raft: for display, never for decisions."""
        return msgspec.structs.replace(self._raft.status, tick_gap_s=self._raft.tick_gap_s)

    async def start(self) -> None:
        """Replay what is on disk, then listen. Raises ClusterError when this peer cannot take part."""
        self._loop = asyncio.get_running_loop()
        await asyncio.wrap_future(self._raft.start(self._ticked, self._faulted))
        self._deliver()
        self._tasks.essential("watching the Raft thread", self._watch())

    async def stop(self) -> None:
        """Hand leadership over and close everything. Pending submits time out."""
        await self._tasks.stop()
        await self._raft.stop()
        self._deliver()

    async def submit(self, command: Command, *, timeout_s: float = 2.0) -> Answer | None:
        """The answer, once the entry is visible in `state`; None if the outcome is unknown.

        Raises only ValueError, for a command longer than commands.ENTRY_BYTES_MAX.
        """
        entry = Entry(
            v=self.state.gate,
            by=self._settings.me,
            boot=self._boot_id,
            seq=next(self._numbers),
            session=self.session,
            command=command,
        )
        text = encode(entry)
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
        """Hand Raft leadership to `to`, or to the most up-to-date peer. "" or why not."""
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
        return snapshot.encode_backup(self.state, revision_text)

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
            _log.critical("This peer cannot go on: %s.", reason)
            self._on_fatal(reason)

    async def _watch(self) -> None:
        """Detect a dead Raft thread. Counts checks instead of time, so a suspended machine passes."""
        progress, stuck = (-1, -1), 0
        while not self._fatal:
            await asyncio.sleep(until_tick(self._loop.time(), _CHECK_S))  # noqa: TID251 - the watchdog paces itself
            # A peer that catches up applies all that it has missed in a single tick.
            before, progress = progress, (self._raft.ticks, self._replica.state.entries)
            stuck = stuck + 1 if progress == before else 0
            if not self._raft.is_alive:
                self._end("the Raft thread has ended")
            elif stuck >= _STUCK_CHECKS:
                self._end(f"Raft has made no progress for {_STUCK_CHECKS * _CHECK_S:.0f} s")


class Raft(Protocol):
    """A running Raft: `RaftThread` or the simulation's. `ticks` counts successful ticks."""

    ticks: int

    @property
    def status(self) -> ClusterStatus:
        """The state of Raft, for display."""

    @property
    def is_alive(self) -> bool:
        """False when it has ended."""

    @property
    def tick_gap_s(self) -> float:
        """The longest recent interval between two ticks."""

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
    """Ticks the engine on every message and at least every TICK_S, and serves the links.

    `on_tick` and `on_fault` are called in this thread. `status` and `ticks` may be read from any thread.
    """

    def __init__(self, settings: Settings, clock: Clock, replica: Replica, new_id: Callable[[], str]) -> None:
        self._settings = settings
        self._clock = clock
        self._replica = replica
        self._new_id = new_id
        self._started: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, name="raft", daemon=True)
        self._gaps = _Gaps(clock)
        self._kicked = self._closed = False
        self._folder_check_s = 0.0
        self._links: Links | None = None
        self.status = ClusterStatus()
        self.ticks = 0
        self.on_call: OnCall = lambda _peer, _message: None

    @property
    def is_alive(self) -> bool:
        """True while the thread runs."""
        return self._thread.is_alive()

    @property
    def tick_gap_s(self) -> float:
        """The longest recent interval between two ticks, including the current one."""
        return self._gaps.worst_s

    def start(self, on_tick: Callable[[int], None], on_fault: OnReason) -> Future[None]:
        """Start. The future completes when this peer listens, or fails with ClusterError."""
        self._on_tick, self._on_fault = on_tick, on_fault
        self._thread.start()
        return self._started

    def propose(self, text: str, done: Done) -> bool:
        """Propose one entry, from any thread. `done` is called in the Raft thread, or never.

        False when the thread has ended.
        """
        return self._in_loop(self._propose, text, done)

    def transfer(self, to: str, on_reason: OnReason) -> bool:
        """Hand leadership to `to` (or the most up-to-date peer); `on_reason` gets "" or why not."""
        return self._in_loop(self._transfer, to, on_reason)

    def relink(self, peers: tuple[PeerSettings, ...]) -> None:
        """Use these peer addresses from now on."""
        if self._links is not None:
            self._in_loop(self._links.relink, peers)

    def send(self, peer: str, message: Message) -> None:
        """Send a call or a reply, from any thread. Those that arrive go to `on_call`, in the Raft thread."""
        if self._links is not None:
            self._in_loop(self._links.send, peer, message)

    def cut(self, for_s: float) -> None:
        """Have no link to any peer for this long, as an experiment."""
        if self._links is not None:
            self._in_loop(self._links.cut, for_s)

    async def stop(self) -> None:
        """Hand leadership over, close everything and wait for the thread."""
        if self._started.done():
            self._in_loop(self._stopping.set)
        await asyncio.to_thread(self._thread.join, _STOP_S)

    def _in_loop(self, call: Callable[..., object], *arguments: object) -> bool:
        try:
            self._loop.call_soon_threadsafe(call, *arguments)
        except RuntimeError:  # the loop is closed
            return False
        return True

    # In the Raft thread

    def _run(self) -> None:
        try:
            asyncio.run(self._main())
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

    async def _main(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._stopping = asyncio.Event()
        settings = self._settings
        folder = self._folder = open_folder(settings.storage_path, settings.me)
        try:
            storage = Storage(
                folder.disk,
                cluster=settings.cluster.name,
                peer=settings.me,
                alone=len(settings.cluster.peers) == 1,
                new_id=lambda: disk_name(self._clock.now().wall, self._new_id()),
            )
            await self._serve(storage)
        finally:
            folder.close()

    async def _serve(self, storage: Storage) -> None:
        settings = self._settings
        if len(settings.cluster.peers) > 1:
            cluster, me = settings.cluster, settings.me
            trust = Trust(cluster=cluster.name, peer=me, secrets=cluster.secrets)
            self._links = Links(me, cluster.peers, trust, cluster.timing.connection_s)
        self._engine = Engine(settings, storage, self._replica, self._clock, self._send)
        try:
            await self._tick_until_stopped()
        finally:
            if self._links is not None:
                await self._links.stop()
            self._closed = True
            self._engine.close()

    async def _tick_until_stopped(self) -> None:
        """Tick until stopped or halted. The first tick replays the journal."""
        self._tick()
        if self._is_halted():
            raise ClusterError(self._replica.halted)
        if self._links is not None:
            await self._links.start(_Kicking(self._engine, self._kick, self.on_call))
        self._started.set_result(None)
        tick_s = TICK_S if self._links is not None else TICK_ALONE_S
        while not self._stopping.is_set() and not self._is_halted():
            self._tick()
            self._restore_deleted_folder()
            with suppress(TimeoutError):
                async with asyncio.timeout(tick_s):
                    await self._stopping.wait()
        if self._is_halted():
            self._on_fault(self._replica.halted)
            return
        await self._hand_over()

    def _restore_deleted_folder(self) -> None:
        """Recreate the data folder if it was deleted. Raises ClusterError if another process has taken it."""
        now_s = self._loop.time()
        if now_s < self._folder_check_s:
            return
        self._folder_check_s = now_s + FOLDER_CHECK_EVERY_S
        if self._folder.is_in_place:
            return
        if not self.status.trouble:
            place = self._folder.disk.place
            _log.error("The data folder %s was deleted or moved away: it is written anew.", place)
        with suppress(OSError):  # the engine hits the same error and logs it
            self._folder.recreate()
        self._engine.rewrite()

    def _is_halted(self) -> bool:
        return bool(self._replica.halted)

    async def _hand_over(self) -> None:
        """Transfer leadership before stopping, with a deadline in case no peer can take over."""
        deadline = self._loop.time() + _HAND_OVER_S
        while self.status.role == "leader" and any(self.status.links.values()):
            if self._loop.time() > deadline:
                return
            self._engine.transfer()
            self._tick()
            await asyncio.sleep(TICK_S / 5)  # noqa: TID251 - ticks on while the successor is elected

    def _send(self, peer: str, message: Message) -> bool:
        return self._links is not None and self._links.send(peer, message)

    def _propose(self, text: str, done: Done) -> None:
        self._engine.propose(text, done)
        self._kick()
        if self._links is None:
            # No acknowledgement will trigger the second tick, which commits what the first appends.
            self._loop.call_soon(self._tick)

    def _transfer(self, to: str, on_reason: OnReason) -> None:
        on_reason(self._engine.transfer(to))
        self._kick()

    def _kick(self) -> None:
        """Tick soon: something arrived."""
        if not self._kicked:
            self._kicked = True
            self._loop.call_soon(self._tick)

    def _tick(self) -> None:
        self._kicked = False
        self._gaps.note()
        if self._closed:
            return
        if self._links is not None:
            self._engine.rejected, self._engine.namesakes = self._links.rejected, self._links.namesakes
        is_good = self._engine.tick()
        self.status = self._engine.status
        # A disk error is reported separately; the thread itself is still making progress.
        if is_good or self.status.trouble:
            self.ticks += 1
        if is_good:
            self._on_tick(self.status.applied_index)


class _Kicking:
    """Forwards link events to the engine and schedules a tick after each."""

    def __init__(self, engine: Engine, kick: Callable[[], None], on_call: OnCall) -> None:
        self._on_call = on_call
        self._engine = engine
        self._kick = kick

    def connected(self, peer: str) -> None:
        self._engine.connected(peer)
        self._kick()

    def disconnected(self, peer: str) -> None:
        self._engine.disconnected(peer)
        self._kick()

    def received(self, peer: str, message: Message) -> None:
        if message["type"] in ("call", "reply"):
            self._on_call(peer, message)
            return
        self._engine.received(peer, message)
        self._kick()


class _Gaps:
    """The longest time between ticks in the current and the previous half minute."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last = self._window = clock.now().boot
        self._current = self._previous = 0.0

    def note(self) -> None:
        """A tick begins."""
        now = self._clock.now().boot
        if now - self._window > _GAP_WINDOW_S:
            self._window, self._previous, self._current = now, self._current, 0.0
        self._current = max(self._current, now - self._last)
        self._last = now

    @property
    def worst_s(self) -> float:
        """Seconds; safe to read from any thread."""
        return max(self._current, self._previous, self._clock.now().boot - self._last)
