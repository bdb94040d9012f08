"""The history that peers share: uptime and resolved incidents, and the collection of latencies.

Every ten seconds a peer records its own spans, pulls the changes of the others, and then shows the result.
Latencies and the probes of an experiment are not copied; they are collected when somebody asks.
"""

from __future__ import annotations

import asyncio
import logging
import math
import secrets
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from typing import Annotated, Final, Protocol

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import astuple, replace

from watchtower.clock import until_tick
from watchtower.core.commands import ForArchive
from watchtower.core.history.archive import Archive, Change, changed_records
from watchtower.core.history.run_probes import PROBES_MAX, RunProbe, RunProbes
from watchtower.core.history.spans import DAY_S, KEPT_S, PAGE_SPANS, Cursor, Second, SpanRow, Spans
from watchtower.core.history.uptime import WINDOW_MAX_S, Uptime
from watchtower.core.model import Result, State
from watchtower.core.rules import expiries, placement
from watchtower.core.rules.expiries import Expiries, Sightings
from watchtower.core.settings import PeerSettings, Settings
from watchtower.core.status import Latencies, LatencyReader, Snapshot
from watchtower.errors import HistoryError
from watchtower.history.backup import is_overfull, pack
from watchtower.history.database import HOUR_S
from watchtower.history.files import ArchiveFile, SpanFile
from watchtower.history.recording import STEP_S, Recorder
from watchtower.history.rollups import BUCKET_MAX, Rollup, figures, merged, percentile_ms
from watchtower.history.store import STOP_S, History
from watchtower.supervision import TaskSupervisor

log = logging.getLogger(__name__)

PULLED_AFTER_S: Final = 2
PAGE_PAUSE_S: Final = 0.4
"""The pause between two pages of changes. Only a storm has several, and then on all peers at once."""
STORM_RECORDS: Final = 500
STORM_PULL_EVERY_STEPS: Final = 30
"""While STORM_RECORDS incidents a step come from the ledger, pulls are rare: they would bring the same."""
SHOWN_AFTER_S: Final = 5
PAGES_MAX: Final = 100
"""At most this many pages are pulled from one peer in a step. A longer transfer continues in the next."""
RECORDS_PER_TURN: Final = 100
"""The event loop gets a turn after this many records."""
WAITING_MAX: Final = 10_000
"""Entries of the log whose incidents wait for the file to be read. The other peers have the rest."""
LOAD_S: Final = 10.0
GATHER_S: Final = 60.0
"""How long a backup waits for this peer's files, and for the history of the others."""
POINTS_MAX: Final = 180
LATENCIES_MAX: Final = 200
LATENCIES_KEPT_S: Final = 5.0
"""Latencies are cached this long, so that open tabs share one request to the other peers."""
FAILURES_LOGGED: Final = 30
"""A running peer that does not answer for this many steps in a row is logged."""
_STEPS_S: Final = (300, 600, 1_800, HOUR_S, 2 * HOUR_S, 6 * HOUR_S, DAY_S)
_MINUTE_S: Final = 60


class Cipher(Protocol):
    """Encrypts and authenticates with the cluster secret."""

    def seal(self, content: bytes) -> bytes:
        """The token for `content`."""

    def unseal(self, token: bytes) -> bytes:
        """The content; empty if the token is not from a peer of this cluster."""


class Series(Struct, frozen=True):
    """Asks for `count` rollups of a service, one for each step from `start` on."""

    service: str
    start: Second
    step_s: Annotated[int, Meta(ge=_MINUTE_S, le=DAY_S)]
    count: Annotated[int, Meta(ge=1, le=POINTS_MAX)]


class OfRun(Struct, frozen=True):
    """Asks for the probes during a run, as dated by a clock that shows `now_wall`."""

    id: str
    now_wall: float


class Question(Struct, frozen=True, tag=True):
    """Asks for a series, a run's probes, addresses, sightings, or what follows the cursors of `process`.

    Without `incident_cursor`, the reply has no incidents.
    """

    nonce: str
    process: str = ""
    cursor: Cursor = Cursor()
    incident_cursor: Cursor | None = None
    series: Series | None = None
    run: OfRun | None = None
    wants_addresses: bool = False
    wants_sightings: bool = False


class Reply(Struct, frozen=True, tag=True, omit_defaults=True):
    """The reply to a Question. It repeats the nonce, so that a recorded reply cannot be replayed."""

    nonce: str
    process: str = ""
    cursor: Cursor = Cursor()
    rows: Annotated[list[SpanRow], Meta(max_length=PAGE_SPANS)] = []
    rollups: Annotated[list[Rollup], Meta(max_length=POINTS_MAX)] = []
    incident_cursor: Cursor = Cursor()
    incidents: list[Change] = []
    latest: Result | None = None
    probes: Annotated[tuple[RunProbe, ...], Meta(max_length=PROBES_MAX)] | None = None
    addresses: dict[str, str] | None = None
    sightings: Sightings | None = None


class SharedHistory(LatencyReader):
    """Runs in the event loop. `post` sends a token to a peer and returns its answer, empty on failure.

    On a peer without `history` it does not run, and only makes backups and collects the probes of runs.
    """

    def __init__(
        self,
        settings: Settings,
        snapshot: Callable[[], Snapshot],
        history: History | None,
        cipher: Cipher,
        post: Callable[[PeerSettings, bytes], Awaitable[bytes]],
    ) -> None:
        self._snapshot = snapshot
        self._history = history
        self._cipher = cipher
        self._post = post
        self._span_file = SpanFile(settings)
        self._archive_file = ArchiveFile(settings)
        self._waiting: deque[ForArchive] = deque(maxlen=WAITING_MAX)
        self._followed = State()
        self._backing_up = asyncio.Lock()
        self._failures: dict[str, int] = {}
        self._tasks = TaskSupervisor()
        self._pulls: dict[str, asyncio.Task[None]] = {}
        self._refilled_by: set[str] = set()
        self._is_save_due = False
        self._saving: asyncio.Task[None] | None = None
        self._latencies: dict[tuple[str, float], asyncio.Task[Latencies]] = {}
        self._expiries: asyncio.Task[Expiries] | None = None
        self._step = self._followed_in_step = 0
        self._loaded = asyncio.Event()
        self._use(Spans(), Archive())

    @property
    def trouble(self) -> str:
        """Why a file cannot be read or written, or ""."""
        return self._span_file.trouble or self._archive_file.trouble

    def _use(self, spans: Spans, archive: Archive) -> None:
        self.spans, self.archive = spans, archive
        self._cursors: dict[str, tuple[str, Cursor, Cursor]] = {}
        self._recorder = Recorder(spans)
        self._process = secrets.token_hex(8)
        self._uptime: Uptime | None = None

    def added_to(self, snap: Snapshot) -> Snapshot:
        """`snap` with uptime, archive and latencies, and with the trouble of a file if there is any."""
        self._take_waiting()
        shown, known = (*_shown(snap), snap.settings.former_names), self._uptime
        if known is None or (known.as_of_wall, known.timezone, known.former_names) != shown:
            self._uptime = known = Uptime(self.spans, *shown)
        stats = replace(snap.history, trouble=snap.history.trouble or self.trouble)
        return replace(snap, uptime=known, archive=self.archive, latency=self, history=stats)

    async def run(self) -> None:
        """Record, exchange and save until cancelled."""
        while True:
            await self._turn(self._snapshot())
            wait_s = until_tick(asyncio.get_running_loop().time(), 1.0 if self._loaded.is_set() else 0.1)
            await asyncio.sleep(wait_s)  # noqa: TID251 - a periodic task

    async def _turn(self, snap: Snapshot) -> None:
        if not self._loaded.is_set():
            if snap.cluster.members:  # Raft runs, so the data folder is locked by this process
                await self.load()
            return
        self._recorder.observe(snap)
        await self.follow(snap.state)
        step = int(snap.now.wall - PULLED_AFTER_S) // STEP_S
        is_due, self._step = step != self._step, step
        is_busy = self._followed_in_step >= STORM_RECORDS and step % STORM_PULL_EVERY_STEPS != 0
        for peer in _linked(snap):
            pull = self._pulls.get(peer.name)
            can_wait = is_busy and peer.name in self._refilled_by
            if pull is None or (is_due and pull.done() and not can_wait):
                self._pulls[peer.name] = self._tasks.once("fetching the history", self._fetch(peer))
        if is_due:
            self._followed_in_step = 0
            self.spans.trim()
            # Flapping can shorten the uptime, but must not take the incidents with it.
            self.archive.trim(min(self.spans.horizon, int(snap.now.wall - KEPT_S) // DAY_S * DAY_S))
        # Incidents are saved at once: the next snapshot of Raft may delete the only other copy on this disk.
        is_urgent = self._archive_file.lacks(self.archive) and not self._archive_file.trouble
        if is_due or is_urgent:
            self._save_soon(with_spans=is_due)

    async def _fetch(self, peer: PeerSettings) -> None:
        """Pull from a peer. A refill is saved at once, because this peer may soon be the only survivor."""
        if await self.pull(peer) and peer.name not in self._refilled_by:
            self._refilled_by.add(peer.name)
            self._save_soon(with_spans=True)

    def _save_soon(self, *, with_spans: bool) -> None:
        self._is_save_due |= with_spans
        if self._saving is None or self._saving.done():
            self._saving = self._tasks.once("saving the history", self._save_while_due())

    async def _save_while_due(self) -> None:
        if not self._is_save_due:
            await self._archive_file.save(self.archive)
        while self._is_save_due:
            self._is_save_due = False
            await self.save()

    async def close(self) -> None:
        """Save the rest, after `run` was cancelled."""
        for pull in self._pulls.values():
            pull.cancel()
        if not self._loaded.is_set():
            return
        self._recorder.flush()
        with suppress(TimeoutError):
            async with asyncio.timeout(STOP_S):
                if self._saving is not None:
                    await self._saving
                await self.follow(self._snapshot().state)
                await self.save()
                for file in (self._span_file, self._archive_file):
                    await asyncio.to_thread(file.close)

    # Incidents from the ledger

    def take(self, items: ForArchive) -> None:
        """Queue items for the archive. The Raft thread calls this before it publishes the new state."""
        self._waiting.append(items)

    def _take_waiting(self) -> None:
        while self._waiting and self._loaded.is_set():
            self.archive.take(self._waiting.popleft())

    async def follow(self, state: State) -> None:
        """Record the resolved incidents of `state`, and those that have left it."""
        self._take_waiting()
        records = changed_records(self._followed, state, self.archive)
        while some := list(islice(records, RECORDS_PER_TURN)):
            self.archive.merge(some)
            self._followed_in_step += len(some)
            await asyncio.sleep(0)  # noqa: TID251 - lets votes and the lease through
        self._followed = state

    # The files

    async def load(self) -> None:
        """Read the files. If that fails, the history comes from the other peers."""
        self._use(await self._span_file.load() or Spans(), await self._archive_file.load() or Archive())
        self._loaded.set()

    async def wait_until_loaded(self) -> None:
        """Give a peer that has just started some time to read its files."""
        if self._history is not None:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._loaded.wait(), LOAD_S)

    async def save(self) -> None:
        """Write what has changed."""
        await self._span_file.save(self.spans)
        await self._archive_file.check()
        await self._archive_file.save(self.archive)

    # Backups

    async def backup(self) -> tuple[list[bytes], str]:
        """All that the linked peers know, packed, and why some may be missing. Raises HistoryError."""
        async with self._backing_up:
            try:
                gap = await self._gather()
                return await pack(self.spans, self.archive), gap
            except TimeoutError:
                raise HistoryError("this peer is still reading or fetching the history: try again") from None
            finally:
                if self._history is None:
                    self._use(Spans(), Archive())

    async def _gather(self) -> str:
        if self._history is not None:
            await asyncio.wait_for(self._loaded.wait(), LOAD_S)
            await self.follow(self._snapshot().state)
            self._recorder.flush()
        snap = self._snapshot()
        linked = _linked(snap)
        pulls = asyncio.gather(*(self.pull(peer, is_urgent=True) for peer in linked))
        done = await asyncio.wait_for(pulls, GATHER_S)
        if failed := [peer.name for peer, is_done in zip(linked, done, strict=True) if not is_done]:
            return f"it received no history from {', '.join(failed)}"
        if linked:
            return ""
        return "it reaches no other peer" if len(snap.state.members) > 1 else snap.history.off or self.trouble

    # The exchange

    async def pull(self, peer: PeerSettings, *, is_urgent: bool = False) -> bool:
        """Merge what has changed at `peer`, or everything if either has restarted. True if that is done."""
        for _ in range(100 * PAGES_MAX if is_urgent else PAGES_MAX):
            if is_overfull(self.spans, self.archive, times=2):
                return False  # until `trim` has made room
            cursors = self._cursors.get(peer.name, ("", Cursor(), Cursor()))
            reply = await self._ask(peer, Question(_nonce(), *cursors))
            self._failures[peer.name] = 0 if reply else self._failures.get(peer.name, 0) + 1
            if self._failures[peer.name] == FAILURES_LOGGED:
                log.warning(
                    "peer %s shares no uptime history: it keeps none, "
                    "or cannot be reached at its `http` address",
                    peer.name,
                )
            if reply is None:
                return False
            version = self.spans.version
            self.spans.merge(reply.rows)
            if self.spans.version != version:
                self._uptime = None
            self.archive.merge(reply.incidents)
            self._cursors[peer.name] = (reply.process, reply.cursor, reply.incident_cursor)
            unfinished = [one for one in (reply.cursor, reply.incident_cursor) if one.after]
            if not unfinished:
                return True
            if not is_urgent and all(one.since for one in unfinished):
                await asyncio.sleep(PAGE_PAUSE_S)  # noqa: TID251 - alerts get the time in between
        return False

    async def answer(self, token: bytes) -> bytes:
        """The sealed reply to another peer; empty if the question is not from one. Raises HistoryError."""
        try:
            question = msgspec.json.decode(self._cipher.unseal(token), type=Question)
        except (ValueError, RecursionError):
            return b""
        if question.series is not None:
            reply = await self._own_series(question.series, question.nonce)
        elif question.run is not None:
            reply = Reply(question.nonce, probes=self._own_probes(question.run))
        elif question.wants_addresses:
            reply = Reply(question.nonce, addresses=_addresses(self._snapshot()))
        elif question.wants_sightings:
            reply = Reply(question.nonce, sightings=_sightings(self._snapshot()))
        else:
            reply = self._changes(question)
        return self._cipher.seal(msgspec.json.encode(reply))

    def _changes(self, question: Question) -> Reply:
        """Raises HistoryError until the files are read: an empty reply would pass for the whole history."""
        if not self._loaded.is_set():
            raise HistoryError("the history has not been read yet")
        is_ours = question.process == self._process
        rows, cursor = self.spans.page(question.cursor if is_ours else Cursor())
        reply = Reply(question.nonce, self._process, cursor, rows)
        if question.incident_cursor is None:
            return reply
        self._take_waiting()
        records, cursor = self.archive.page(question.incident_cursor if is_ours else Cursor())
        return replace(reply, incident_cursor=cursor, incidents=records)

    async def _ask(self, peer: PeerSettings, question: Question) -> Reply | None:
        token = await self._post(peer, self._cipher.seal(msgspec.json.encode(question)))
        try:
            reply = msgspec.json.decode(self._cipher.unseal(token), type=Reply)
        except (ValueError, RecursionError):
            return None
        return reply if reply.nonce == question.nonce else None

    # The probes of an experiment

    async def run_probes(self, run_id: str) -> RunProbes:
        """What each peer has probed since the run began, dated by this peer's clock."""
        snap = self._snapshot()
        names = [name for name in snap.settings.cluster.voter_names if name in snap.state.members]
        run = OfRun(run_id, snap.now.wall)
        answers = await asyncio.gather(*(self._probes_of(name, run, snap) for name in names))
        found = {name: probes for name, probes in zip(names, answers, strict=True) if probes is not None}
        return RunProbes(found, missing=tuple(name for name in names if name not in found))

    async def _probes_of(self, name: str, run: OfRun, snap: Snapshot) -> tuple[RunProbe, ...] | None:
        if name == snap.settings.me:
            return self._own_probes(run)
        reply = await self._ask(snap.settings.cluster.peer(name), Question(_nonce(), run=run))
        return reply.probes if reply else None

    def _own_probes(self, run: OfRun) -> tuple[RunProbe, ...] | None:
        snap = self._snapshot()
        own = snap.probe_log
        return own.read(run.now_wall - snap.now.wall) if own and own.run_id == run.id else None

    # Addresses

    async def addresses(self) -> dict[str, dict[str, str]]:
        """For each peer that answers, the address that its latest probe of each service used."""
        snap = self._snapshot()
        replies = await self._ask_linked(lambda: Question(_nonce(), wants_addresses=True))
        found = {name: reply.addresses for name, reply in replies.items() if reply.addresses is not None}
        return {snap.settings.me: _addresses(snap), **found}

    async def _ask_linked(self, question: Callable[[], Question]) -> dict[str, Reply]:
        """The replies of the linked peers that answer, by name. Each is asked with a nonce of its own."""
        peers = _linked(self._snapshot())
        replies = await asyncio.gather(*(self._ask(peer, question()) for peer in peers))
        return {peer.name: reply for peer, reply in zip(peers, replies, strict=True) if reply}

    # Certificates and domains

    async def expiries(self) -> Expiries:
        """What all peers have seen. Each probes only some services, or may be served by another machine."""
        if self._expiries is None:
            self._expiries = asyncio.create_task(self._collect_expiries())
            self._expiries.add_done_callback(lambda _: setattr(self, "_expiries", None))
        return await asyncio.shield(self._expiries)

    async def _collect_expiries(self) -> Expiries:
        replies = await self._ask_linked(lambda: Question(_nonce(), wants_sightings=True))
        seen = {name: reply.sightings for name, reply in replies.items() if reply.sightings is not None}
        snap = self._snapshot()
        return expiries.merged({snap.settings.me: _sightings(snap), **seen}, snap.state, snap.settings)

    # Latencies

    def line(self, service: str) -> tuple[float | None, ...]:
        """Milliseconds of this peer's latest probes, oldest first; None for one that failed."""
        return self._history.line(service) if self._history else ()

    async def by_peer(self, service: str, window_s: float) -> Latencies:
        """What all peers measured in a window that ends now. Its start is rounded up to a step."""
        key = (service, window_s)
        collecting = self._latencies.get(key)
        if collecting is None:
            collecting = asyncio.create_task(self._collect(service, window_s))
            if len(self._latencies) < LATENCIES_MAX:
                self._latencies[key] = collecting
                asyncio.get_running_loop().call_later(LATENCIES_KEPT_S, self._latencies.pop, key)
        return await asyncio.shield(collecting)

    async def _collect(self, service: str, window_s: float) -> Latencies:
        snap = self._snapshot()
        known = snap.settings.services.get(service)
        voters = known.voters if known is not None and known.kind != "heartbeat" else ()
        asked = voters
        if known is not None and known.ranking:  # any peer may have been a substitute in this window
            voters, asked = placement.voters(snap.state, known), snap.settings.cluster.voter_names
        if service in snap.settings.paused_services:
            asked = snap.settings.cluster.voter_names
        series, now_wall = _series(service, snap.now.wall, window_s), snap.now.wall
        answers = await asyncio.gather(*(self._series_of(name, series, snap) for name in asked))
        replies = {name: reply for name, reply in zip(asked, answers, strict=True) if reply and reply.rollups}
        found = {
            name: reply.rollups
            for name, reply in replies.items()
            if name in voters or any(one.n for one in reply.rollups)
        }
        totals = {name: merged(rollups) for name, rollups in found.items()}
        return Latencies(
            from_wall=series.start,
            step_s=series.step_s,
            peers={
                name: tuple(percentile_ms(one, 0.5) for one in rollups) for name, rollups in found.items()
            },
            totals={name: figures(total, series.start, now_wall) for name, total in totals.items()},
            merged=figures(merged(totals.values()), series.start, now_wall),
            missing=tuple(name for name in voters if name not in found),
            latest={name: one.latest for name, one in replies.items() if one.latest and name in voters},
        )

    async def _series_of(self, name: str, series: Series, snap: Snapshot) -> Reply | None:
        """The series of one peer, or nothing if it does not answer. A peer without a link is not asked."""
        if name == snap.settings.me:
            with suppress(HistoryError):
                return await self._own_series(series)
        elif snap.cluster.links.get(name):
            reply = await self._ask(snap.settings.cluster.peer(name), Question(_nonce(), series=series))
            if reply and len(reply.rollups) == series.count and all(map(_is_plausible, reply.rollups)):
                return reply
        return None

    async def _own_series(self, series: Series, nonce: str = "") -> Reply:
        if self._history is None:
            return Reply(nonce)
        end = series.start + series.count * series.step_s
        rollups = await self._history.series(series.service, range(series.start, end, series.step_s))
        snap = self._snapshot()
        service = snap.settings.services.get(series.service)
        latest = snap.results.get(service.name) if service and service.is_placed else None
        return Reply(nonce, rollups=rollups, latest=latest)


def without_history(snap: Snapshot) -> Snapshot:
    """`snap` of a peer that keeps none: its bars have the right dates, and no data."""
    return replace(snap, uptime=_no_data(*_shown(snap)))


@lru_cache(maxsize=1)
def _no_data(as_of_wall: int, timezone: str) -> Uptime:
    return Uptime(None, as_of_wall, timezone)


def _shown(snap: Snapshot) -> tuple[int, str]:
    """The start of the last step that the peers have had time to exchange, and the zone of the days."""
    return int(snap.now.wall - SHOWN_AFTER_S) // STEP_S * STEP_S, snap.settings.alerting.timezone


def _series(service: str, now_wall: float, window_s: float) -> Series:
    """Minutes for the last hour, of which single results are always kept; else steps that rollups fit."""
    window_s = min(max(window_s, HOUR_S), WINDOW_MAX_S)
    step_s = _MINUTE_S if window_s == HOUR_S else next(s for s in _STEPS_S if window_s <= s * POINTS_MAX)
    count = math.floor(window_s / step_s)
    return Series(service, (int(now_wall) // step_s + 1 - count) * step_s, step_s, count)


def _is_plausible(rollup: Rollup) -> bool:
    *counts, histogram = astuple(rollup)
    return all(0 <= count < 2**63 for count in counts) and all(0 <= one <= BUCKET_MAX for one in histogram)


def _sightings(snap: Snapshot) -> Sightings:
    domains = expiries.registrations(snap.results, snap.settings)
    return Sightings(tuple(snap.sightings(snap.settings)), tuple(domains))


def _addresses(snap: Snapshot) -> dict[str, str]:
    return {name: str(result.facts["ip"]) for name, result in snap.results.items() if "ip" in result.facts}


def _linked(snap: Snapshot) -> list[PeerSettings]:
    return [peer for peer in snap.settings.cluster.peers if snap.cluster.links.get(peer.name)]


def _nonce() -> str:
    return secrets.token_hex(12)
