"""Runs probes in worker processes and restarts workers that die, hang or use too much memory.

A service is assigned to a worker by a hash of its name, so a restart moves nothing. Concurrency limits are
divided among the workers. A failing worker makes this peer unhealthy; it never makes a service down.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
import math
import os
import signal
import socket
import subprocess
from collections.abc import Callable
from typing import Final

import msgspec

from watchtower.clock import wait_event
from watchtower.core.changes import changed
from watchtower.core.model import Result
from watchtower.core.settings import Service, Settings
from watchtower.core.status import Clock, ProbeStats, Trouble, WorkerStats
from watchtower.probes import kinds
from watchtower.probes.health import LATE_S, PAUSED_S
from watchtower.probes.subprocesses import end_orphans
from watchtower.probes.worker import (
    SEND_AT_LEAST_EVERY_S,
    Batch,
    Links,
    LogEntry,
    Pipe,
    ProbeNow,
    Programs,
    Reload,
    Request,
    Start,
    decode_report,
    frame,
    share_of,
)
from watchtower.process import module_command

log = logging.getLogger(__name__)

TICK_S: Final = 0.25
"""Once a batch is overdue, silence is counted in steps of this length. A stall of our loop counts as one."""
UNRESPONSIVE_S: Final = SEND_AT_LEAST_EVERY_S + 1.5
STARTUP_S: Final = 20.0
"""Time allowed until the first batch: imports are slow on a busy machine."""
REMEMBERED_S: Final = 12.0
"""How long a worker stays unhealthy after a problem.

Its services must be probed again first, and a restart must last long enough to raise an alert: it is
reported after 5 s and must hold for 5 s more, and each step can take half a second longer.
"""
BACKOFF_S_MIN: Final = 0.1
BACKOFF_S_MAX: Final = 30.0
STABLE_AFTER_S: Final = 60.0
END_S: Final = 1.0
EXIT_POLL_S: Final = 0.01
STACK_DUMP_S: Final = 0.1
RSS_BYTES_MAX: Final = 512 * 1024 * 1024
RSS_BYTES_PER_PROBE: Final = 256 * 1024
"""The extra allowance per concurrent probe, for a response body held both decompressed and as text."""
_NO_BATCH: Final = Batch(sent_boot=0.0, stats=ProbeStats())
COMMAND: Final = module_command("watchtower.probes.worker")

_COUNTERS: Final = ("started_total", "skipped_total", "stale_total", "in_flight", "waiting")

OnResult = Callable[[Result, float], None]
"""Called with a result and the seconds for which it has waited to be read."""


class Workers:
    """The worker pool, with the interface of a Scheduler. Its size is fixed at start."""

    def __init__(
        self,
        settings: Settings,
        clock: Clock,
        on_result: OnResult,
        *,
        first: Callable[[], tuple[str, ...]],
        links: Callable[[], tuple[str, ...]],
        on_unanswered: Callable[[str], None],
    ) -> None:
        self._count = settings.probe.workers
        self._numbers: dict[str, int] = {}
        self._supervisors = tuple(
            Supervisor(
                number,
                share,
                clock,
                on_result=on_result,
                first=first,
                links=links,
                on_unanswered=on_unanswered,
            )
            for number, share in enumerate(self._shares(settings))
        )

    @property
    def stats(self) -> ProbeStats:
        """Counters of all workers together; the lag is the worst."""
        counts = [supervisor.counts for supervisor in self._supervisors]
        sums = {name: sum(getattr(one, name) for one in counts) for name in _COUNTERS}
        return ProbeStats(
            **sums,
            lag_s=max(one.lag_s for one in counts),
            workers=tuple(supervisor.stats for supervisor in self._supervisors),
        )

    def trouble(self) -> Trouble:
        """The longest-lasting problem of any worker. `is_stalled` is set only if none sends results."""
        troubles = [supervisor.trouble() for supervisor in self._supervisors]
        named = [one for one in troubles if one.reason]
        # A hanging file explains the fewest failures, so it must not hide another worker's problem.
        named = [one for one in named if not one.is_hung_file] or named
        worst = max(named, key=lambda one: one.ended_boot or math.inf, default=Trouble())
        return Trouble(
            reason=worst.reason,
            is_hung_file=worst.is_hung_file,
            ended_boot=worst.ended_boot,
            is_stalled=all(one.is_stalled for one in troubles),
            is_late=bool(named) and all(one.is_late for one in named),
            is_paused=any(supervisor.is_paused for supervisor in self._supervisors),
            read_boot=min(supervisor.read_boot for supervisor in self._supervisors),
        )

    def reload(self, settings: Settings) -> None:
        """Apply new settings, except for the number of workers."""
        for supervisor, share in zip(self._supervisors, self._shares(settings), strict=True):
            supervisor.reload(share)

    def probe_now(self, names: tuple[str, ...], in_s: float = 0.0) -> None:
        """Schedule an extra probe of these services in `in_s` seconds."""
        for number, supervisor in enumerate(self._supervisors):
            if mine := tuple(name for name in names if self._numbers.get(name) == number):
                supervisor.probe_now(mine, in_s)

    async def run(self) -> None:
        """Keep all workers alive until cancelled."""
        async with asyncio.TaskGroup() as group:
            for supervisor in self._supervisors:
                group.create_task(supervisor.run())

    def _shares(self, settings: Settings) -> list[Settings]:
        probed = settings.probed_by(settings.me)
        probe = msgspec.structs.replace(
            settings.probe,
            concurrency=math.ceil(settings.probe.concurrency / self._count),
            per_host=math.ceil(settings.probe.per_host / self._count),
            workers=0,
        )
        self._numbers = {service.name: _worker_of(service, self._count) for service in probed}
        shares: list[dict[str, Service]] = [{} for _ in range(self._count)]
        for service in probed:
            shares[self._numbers[service.name]][service.name] = service
        return [share_of(settings, services, probe) for services in shares]


def _worker_of(service: Service, count: int) -> int:
    """The worker that probes a service; the same in every process."""
    if count == 1:
        return 0
    stores_answers = kinds.get(service.kind).stores_answers
    name = service.kind if stores_answers else service.target.shared_login() or service.name
    return int.from_bytes(hashlib.blake2b(name.encode(), digest_size=8).digest()) % count


class Supervisor:
    """Keeps worker `number` running. `first` names the services that a new process probes first."""

    def __init__(
        self,
        number: int,
        share: Settings,
        clock: Clock,
        *,
        on_result: OnResult,
        first: Callable[[], tuple[str, ...]],
        links: Callable[[], tuple[str, ...]],
        on_unanswered: Callable[[str], None],
    ) -> None:
        self._number = number
        self._share = share
        self._clock = clock
        self._on_result = on_result
        self._first = first
        self._links = links
        self._on_unanswered = on_unanswered
        self._process: _Process | None = None
        self._before = ProbeStats()
        self._dropped_before = 0
        self._trouble = Trouble()
        self._trouble_until_boot = self._paused_until_boot = -math.inf
        self._sent_links: tuple[str, ...] = ()
        self._restarts_total = 0
        self._requested: dict[float, list[str]] = {}

    def reload(self, share: Settings) -> None:
        """Send the worker what has changed in its share of the services."""
        old, new = self._share.services, share.services
        self._share = share
        if self._process is None:
            return
        names = changed(old, new)
        obsolete = tuple(
            name for name in names if name in old and not old[name].is_probed_like(new.get(name))
        )
        self._process.reloads += 1
        self._process.obsolete |= dict.fromkeys(obsolete, self._process.reloads)
        changes = msgspec.structs.replace(share, services={name: new[name] for name in names if name in new})
        self._send(Reload(changes, obsolete, self._process.reloads))

    def probe_now(self, names: tuple[str, ...], in_s: float) -> None:
        """Request extra probes. The rechecks of one batch travel together, and wake the worker once."""
        if not self._requested:
            asyncio.get_running_loop().call_soon(self._send_requested)
        self._requested.setdefault(in_s, []).extend(names)

    def _send_requested(self) -> None:
        requested, self._requested = self._requested, {}
        for in_s, names in requested.items():
            self._send(ProbeNow(tuple(names), in_s))

    def trouble(self) -> Trouble:
        """Why this worker's results cannot be trusted now."""
        if self._clock.now().boot < self._trouble_until_boot:
            return self._trouble
        return Trouble(reason=self._latest.trouble, is_hung_file=self._latest.is_hung_file)

    @property
    def is_paused(self) -> bool:
        """Whether the results have a recent gap."""
        return self._clock.now().boot < self._paused_until_boot

    @property
    def read_boot(self) -> float:
        """The time up to which results have been read; infinity while no process has sent any."""
        return self._latest.sent_boot or math.inf

    @property
    def counts(self) -> ProbeStats:
        """Counters summed over all restarts, and current gauges."""
        return _sum(self._before, self._latest.stats) if self._latest is not _NO_BATCH else self._before

    @property
    def _latest(self) -> Batch:
        return self._process.latest if self._process and self._process.latest else _NO_BATCH

    @property
    def stats(self) -> WorkerStats:
        """The state of the worker process."""
        process, latest = self._process, self._latest
        return WorkerStats(
            number=self._number,
            pid=process.pid if process is not None else 0,
            trouble=self.trouble().reason,
            restarts_total=self._restarts_total,
            dropped_total=self._dropped_before + latest.dropped_total,
            lag_s=latest.lag_s,
            rss_bytes=latest.rss_bytes,
            open_files=latest.open_files,
        )

    async def run(self) -> None:
        """Run the worker until cancelled, restarting it with exponential backoff."""
        backoff_s = BACKOFF_S_MIN
        while True:
            begun_boot = self._clock.now().boot
            reason = await self._run_process()
            self._restarts_total += 1
            self._set_trouble(Trouble(reason=f"its probe worker {reason}", is_stalled=True))
            was_stable = self._clock.now().boot - begun_boot > STABLE_AFTER_S
            backoff_s = BACKOFF_S_MIN if was_stable else min(2 * backoff_s, BACKOFF_S_MAX)
            log.error("probe worker %d %s; restarting it in %.1f s", self._number, reason, backoff_s)
            await asyncio.sleep(backoff_s)  # noqa: TID251 - restart backoff

    async def _run_process(self) -> str:
        """Run one process and return why it ended."""
        try:
            process = _Process(self._on_batch)
        except OSError as error:
            return f"cannot be started: {error.strerror}"
        self._process = process
        self._sent_links = self._links()
        try:
            first = tuple(name for name in self._first() if name in self._share.services)
            self._send(Start(self._share, first=first, links=self._sent_links))
            await process.wait()
            if process.dump_stack:
                await asyncio.sleep(STACK_DUMP_S)  # noqa: TID251 - let it print its stack before it is killed
        except asyncio.CancelledError:
            await process.stop()
            raise
        finally:
            process.close()
            self._before = msgspec.structs.replace(self.counts, in_flight=0, waiting=0)
            self._dropped_before += self._latest.dropped_total
            self._process = None
        return process.reason

    def _check(self, process: _Process, batch: Batch) -> None:
        """Check the worker's health by its own timestamps, because this process may read a batch late."""
        if self._trouble.is_stalled:  # the first batch of a new process
            self._set_trouble(Trouble(reason=self._trouble.reason))
        gap_s = batch.sent_boot - (process.latest or batch).sent_boot
        if gap_s > PAUSED_S:
            self._paused_until_boot = self._clock.now().boot + REMEMBERED_S
        if batch.lag_s > LATE_S or gap_s > PAUSED_S:
            what = "results came" if batch.dropped_total > self._latest.dropped_total else "worker was"
            before = self.trouble()
            # Lag that replaces another problem must not prevent that problem from being reported.
            is_short = not self.is_paused and (not before.reason or before.ended_boot is not None)
            reason = f"its probe {what} more than {LATE_S:.0f} s late"
            self._set_trouble(
                Trouble(reason=reason, is_late=True, ended_boot=batch.sent_boot if is_short else None)
            )
        limit = RSS_BYTES_MAX + RSS_BYTES_PER_PROBE * self._share.probe.concurrency
        if batch.rss_bytes > limit:
            process.abort(f"has grown to {batch.rss_bytes >> 20} MiB, over its {limit >> 20} MiB")

    def _on_batch(self, process: _Process, batch: Batch) -> None:
        self._check(process, batch)
        process.latest = batch
        if (links := self._links()) != self._sent_links:
            self._sent_links = links
            self._send(Links(links))
        for entry in batch.logs:
            _forward_log(entry)
        process.obsolete = {
            name: number for name, number in process.obsolete.items() if number > batch.reloads
        }
        for name in batch.unanswered:  # before the results, which may include these probes
            if name not in process.obsolete:
                self._on_unanswered(name)
        age_s = max(0.0, self._clock.now().boot - batch.sent_boot)
        for result in batch.results:
            if result.service not in process.obsolete:
                self._on_result(result, age_s)

    def _set_trouble(self, trouble: Trouble) -> None:
        """Record a problem. It lasts while the worker is unresponsive and for REMEMBERED_S afterwards."""
        self._trouble = trouble
        self._trouble_until_boot = math.inf if trouble.is_stalled else self._clock.now().boot + REMEMBERED_S

    def _send(self, request: Request) -> None:
        """Send a request, or drop it during a restart: a new process probes failing services first."""
        if self._process is not None:
            self._process.pipe.send(frame(request))


class _Process:
    """One worker process with its pipe and latest batch. A closed pipe signals that it has exited."""

    def __init__(self, on_batch: Callable[[_Process, Batch], None]) -> None:
        self._on_batch = on_batch
        self._loop = asyncio.get_running_loop()
        self._aborted = asyncio.Event()
        self.reason = ""
        self.dump_stack = False
        self.latest: Batch | None = None
        self.reloads = 0
        self.obsolete: dict[str, int] = {}
        """By service, the reload that the worker must apply before its results count again."""
        mine, theirs = socket.socketpair()
        try:
            self._process = _spawn(theirs)
        except OSError:
            mine.close()
            raise
        finally:
            theirs.close()
        self.pid = self._process.pid
        self._groups: tuple[int, ...] = ()
        self._next_poll: asyncio.TimerHandle | None = None
        self.pipe = Pipe(mine, self._on_body, self._on_pipe_end)
        self._deadline = self._loop.call_later(TICK_S, self._on_silence, TICK_S)

    async def wait(self) -> None:
        """Wait for a reason to stop."""
        await self._aborted.wait()

    def _on_silence(self, silent_s: float) -> None:
        if silent_s >= (UNRESPONSIVE_S if self.latest else STARTUP_S):
            self.abort(f"has not responded for {silent_s:.0f} s", dump_stack=True)
        else:
            self._deadline = self._loop.call_later(TICK_S, self._on_silence, silent_s + TICK_S)

    def abort(self, reason: str, *, dump_stack: bool = False) -> None:
        """Mark the process to be killed; the first reason is kept. `dump_stack` makes it print its stack."""
        self.reason = self.reason or reason
        self.dump_stack = dump_stack and self._process.returncode is None
        if self.dump_stack:
            os.kill(self.pid, signal.SIGUSR2)
        self._aborted.set()

    async def stop(self) -> None:
        """Close the pipe and wait up to END_S for the process to exit."""
        self._deadline.cancel()
        self.pipe.close()
        self._poll_exit()
        await wait_event(self._aborted, END_S)

    def close(self) -> None:
        """Kill and reap the process and its orphans, and close its descriptors. Call once."""
        self._deadline.cancel()
        self.pipe.close()
        if self._next_poll is not None:
            self._next_poll.cancel()
        self._process.kill()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(END_S)  # a killed process is gone in a moment
        # After an orderly exit the groups are out of date: the worker has killed them.
        end_orphans(self.pid, self._groups if self._process.returncode != 0 else ())

    def _poll_exit(self) -> None:
        """Poll until the process has exited, and abort with its exit status."""
        if self._next_poll is not None:
            self._next_poll.cancel()
        if (code := self._process.poll()) is None:
            self._next_poll = self._loop.call_later(EXIT_POLL_S, self._poll_exit)
        else:
            self.abort(f"was killed by signal {-code}" if code < 0 else f"ended with exit code {code}")

    def _on_pipe_end(self, reason: str) -> None:
        # The exit status usually follows at once and is the better reason.
        self._loop.call_later(TICK_S, self.abort, f"is disconnected: its pipe {reason}")
        self._poll_exit()

    def _on_body(self, body: bytes) -> None:
        try:
            report = decode_report(body)
        except msgspec.MsgspecError as error:
            self.abort(f"sent an invalid message: {error}")
            return
        if isinstance(report, Programs):
            self._groups = report.groups
            return
        self._deadline.cancel()
        overdue_s = SEND_AT_LEAST_EVERY_S + TICK_S
        self._deadline = self._loop.call_later(overdue_s, self._on_silence, overdue_s)
        self._on_batch(self, report)


def _spawn(theirs: socket.socket) -> subprocess.Popen[bytes]:
    """Start a worker in a session of its own, with `theirs` as its standard input."""
    return subprocess.Popen(  # noqa: S603 - our own module
        COMMAND,
        stdin=theirs.fileno(),
        # A malloc arena per resolver thread would waste memory.
        env={"MALLOC_ARENA_MAX": "2", **os.environ},
        start_new_session=True,
    )


def _sum(before: ProbeStats, now: ProbeStats) -> ProbeStats:
    """Add the counters of two processes. Gauges are those of `now`."""
    return ProbeStats(
        started_total=before.started_total + now.started_total,
        skipped_total=before.skipped_total + now.skipped_total,
        stale_total=before.stale_total + now.stale_total,
        in_flight=now.in_flight,
        waiting=now.waiting,
        lag_s=now.lag_s,
    )


def _forward_log(entry: LogEntry) -> None:
    """Emit a worker's log record in this process."""
    logger = logging.getLogger(entry.name)
    if logger.isEnabledFor(entry.level):
        record = logger.makeRecord(entry.name, entry.level, "", 0, "%s", (entry.text,), None)
        record.exc_text = entry.trace or None
        logger.handle(record)
