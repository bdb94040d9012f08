"""The probe worker process, and the messages that it exchanges with its supervisor.

A leak, a blocked event loop or exhausted descriptors in a worker do not affect Raft or the API. The
supervisor passes a socket as standard input; messages on it are MessagePack with a length prefix. A worker is
sent the secrets of its services, but no channels, tokens or cluster secrets. It inherits the peer's
environment. It imports as little as possible, to save memory.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import faulthandler
import logging
import os
import resource
import signal
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec import Struct

from watchtower.clock import SystemClock, wait_event
from watchtower.core.model import Opinion, Result
from watchtower.core.secret import decode_secret, encode_secret
from watchtower.core.settings import HttpSettings, ProbeSettings, Service, Settings
from watchtower.core.status import ProbeStats
from watchtower.core.targets import Target
from watchtower.probes import kinds
from watchtower.probes.kinds.packages import PackedTarget
from watchtower.probes.scheduler import Scheduler
from watchtower.probes.subprocesses import can_find_orphans
from watchtower.process import end_with, release_free_memory
from watchtower.supervision import TaskSupervisor

if TYPE_CHECKING:
    from watchtower.probes.prober import Prober

log = logging.getLogger("watchtower.probes.worker")

FRAME_BYTES_MAX: Final = 256 * 1024 * 1024
"""Far more than the settings of 25,000 services need."""
_LENGTH_BYTES: Final = 4

READ_BYTES: Final = 256 * 1024

SEND_EVERY_S: Final = 0.1
SEND_AT_LEAST_EVERY_S: Final = 1.0
MEASURE_EVERY_S: Final = 5.0
BATCH_AT: Final = 200
"""A batch is sent early once it has this many results: a large one would block the peer's event loop."""
BUFFERED_BYTES_MAX: Final = 4 * 1024 * 1024
"""The most that is buffered while the peer does not read. Further results are dropped and counted."""
LOG_RECORDS_MAX: Final = 50
LINE_MAX: Final = 2_000
TRACE_MAX: Final = 8_000
_NO_FILE: Final = "this peer has no free file descriptor"
_PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
_INHERITED_PEAK: Final = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
"""On Linux the peak memory of a process starts at that of its parent."""


def main() -> None:
    """Run a worker on the socket that is standard input."""
    from watchtower.probes.prober import Prober  # noqa: PLC0415 - keeps libcurl out of the supervisor

    # Die with the peer, leave signals to it, and be the OOM killer's first choice.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    end_with(os.getppid(), signal.SIGKILL)
    faulthandler.register(signal.SIGUSR2)
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("500")
    logs: list[LogEntry] = []
    logging.basicConfig(handlers=[_LogForwarder(logs)], level=logging.INFO)
    # Standard error is the peer's log, which may block.
    logging.captureWarnings(True)
    sys.unraisablehook = lambda ignored: log.error("ignored an exception", exc_info=ignored.exc_value)
    sock = socket.socket(fileno=os.dup(0))
    asyncio.run(Worker(sock, logs, Prober).run())


class Worker:
    """Runs a Scheduler and sends its results to the supervisor."""

    def __init__(self, sock: socket.socket, logs: list[LogEntry], new_prober: type[Prober]) -> None:
        self._socket = sock
        self._new_prober = new_prober
        self._logs = logs
        self._clock = SystemClock()
        self._links: frozenset[str] = frozenset()
        self._results: list[Result] = []
        self._unanswered: list[str] = []
        self._up: set[str] = set()
        self._services: dict[str, Service] = {}
        self._reloads = 0
        self._flush = asyncio.Event()
        self._stopping = asyncio.Event()
        self._dropped_total = 0
        self._measure_boot = self._sent_boot = 0.0
        self._rss_bytes = self._open_files = 0
        self._fatal = ""
        self._scheduler: Scheduler | None = None
        self._prober: Prober | None = None
        self._tasks = TaskSupervisor(self._on_fatal)
        self._pipe: Pipe

    async def run(self) -> None:
        """Run until the pipe is closed."""
        self._pipe = Pipe(
            self._socket,
            lambda body: self._handle(decode_request(body)),
            lambda _reason: self._stopping.set(),
        )
        try:
            await self._stopping.wait()
        finally:
            await self._tasks.stop()
            if self._prober is not None:
                await self._prober.close()
            self._pipe.close()
        if self._fatal:
            raise SystemExit(self._fatal)

    def _handle(self, request: Request) -> None:
        match request:
            case Start(settings, first, links):
                self._start(settings, first, links)
            case Links(up):
                self._links = frozenset(up)
            case Reload() if self._scheduler is not None:
                self._reload(request, self._scheduler)
            case ProbeNow(names, in_s) if self._scheduler is not None:
                self._up.difference_update(names)  # the peer waits for these results
                self._scheduler.probe_now(names, in_s)

    def _reload(self, request: Reload, scheduler: Scheduler) -> None:
        """Apply the changes, and discard the results that they make obsolete."""
        self._reloads = request.number
        obsolete = set(request.obsolete)
        kept = {name: one for name, one in self._services.items() if name not in obsolete}
        self._services = kept | request.settings.services
        self._results = [one for one in self._results if one.service not in obsolete]
        self._unanswered = [name for name in self._unanswered if name not in obsolete]
        self._up -= obsolete
        scheduler.reload(msgspec.structs.replace(request.settings, services=self._services))

    def _start(self, settings: Settings, first: tuple[str, ...], links: tuple[str, ...]) -> None:
        self._links = frozenset(links)
        self._services = settings.services
        prober = self._new_prober(
            self._clock, settings.me, lambda peer: peer in self._links, settings.storage_path
        )
        prober.prepare(settings.services.values())
        if not can_find_orphans():
            prober.report_programs(lambda groups: self._pipe.send(frame(Programs(groups))))
        scheduler = Scheduler(
            settings,
            prober.probe,
            self._clock,
            self._on_result,
            find=prober.find,
            resources=prober.resources,
            first=lambda: first,
            on_unanswered=self._note_unanswered,
        )
        self._prober, self._scheduler = prober, scheduler
        self._tasks.essential("scheduling probes", scheduler.run())
        self._tasks.essential("sending results", self._send_loop(scheduler))

    def _on_result(self, result: Result) -> None:
        """Queue a result. One for a service that stays up waits for the next periodic batch."""
        self._results.append(result)
        if result.opinion is Opinion.UP and result.service in self._up:
            if len(self._results) >= BATCH_AT:
                self._flush.set()
            return
        self._up.discard(result.service)
        if result.opinion is Opinion.UP:
            self._up.add(result.service)
        self._flush.set()

    def _note_unanswered(self, name: str) -> None:
        self._unanswered.append(name)
        self._up.discard(name)
        self._flush.set()

    def _on_fatal(self, reason: str) -> None:
        """Exit with the tracebacks, since no batch will carry them. The peer starts another worker."""
        self._fatal = "\n".join((reason, *(line.trace for line in self._logs if line.trace)))
        self._stopping.set()

    async def _send_loop(self, scheduler: Scheduler) -> None:
        """Send a batch soon after a change, and periodically as a keepalive."""
        while True:
            self._send(scheduler)
            if not await wait_event(self._flush, SEND_AT_LEAST_EVERY_S):
                continue
            await asyncio.sleep(SEND_EVERY_S)  # noqa: TID251 - collect more results for this batch
            self._flush.clear()

    def _send(self, scheduler: Scheduler) -> None:
        if self._pipe.buffered > BUFFERED_BYTES_MAX:
            self._dropped_total += len(self._results)
            self._results.clear()
            self._unanswered.clear()
            return
        now_boot = self._clock.now().boot
        self._measure(now_boot)
        trouble = scheduler.trouble()
        batch = Batch(
            sent_boot=now_boot,
            reloads=self._reloads,
            results=tuple(self._results),
            unanswered=tuple(self._unanswered),
            stats=scheduler.stats,
            trouble=trouble.reason,
            is_hung_file=trouble.is_hung_file,
            lag_s=scheduler.lag_since(self._sent_boot),
            rss_bytes=self._rss_bytes,
            open_files=self._open_files,
            dropped_total=self._dropped_total,
            logs=tuple(self._logs),
        )
        self._results.clear()
        self._unanswered.clear()
        self._logs.clear()
        self._sent_boot = now_boot
        self._pipe.send(frame(batch))

    def _measure(self, now_boot: float) -> None:
        """Check that a descriptor is still available, and now and then measure memory and open files."""
        try:
            os.close(os.dup(self._socket.fileno()))
            if now_boot < self._measure_boot:
                return
            self._measure_boot = now_boot + MEASURE_EVERY_S
            release_free_memory()  # a burst of handshakes leaves megabytes behind
            self._rss_bytes = _rss_bytes()
            self._open_files = sum(1 for _ in Path("/dev/fd").iterdir())
        except OSError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE) and self._prober is not None:
                self._prober.resources.note_shortage(_NO_FILE, now_boot)


def _rss_bytes() -> int:
    """Resident memory. Without /proc it is the peak so far, which serves as well to find a leak."""
    with contextlib.suppress(FileNotFoundError, PermissionError):
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * _PAGE_BYTES
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak * (1 if sys.platform == "darwin" else 1024) if peak > _INHERITED_PEAK else 0


class _LogForwarder(logging.Handler):
    """Forwards log records to the peer, so that there is one log in one format."""

    def __init__(self, logs: list[LogEntry]) -> None:
        super().__init__()
        self._logs = logs

    def emit(self, record: logging.LogRecord) -> None:
        """Queue the record for the next batch, or drop it if the queue is full."""
        if len(self._logs) < LOG_RECORDS_MAX:
            trace = logging.Formatter().formatException(record.exc_info) if record.exc_info else ""
            text = record.getMessage()[:LINE_MAX]
            self._logs.append(LogEntry(record.levelno, record.name, text, trace[-TRACE_MAX:]))


# ---- Messages


class Start(Struct, frozen=True, tag="start"):
    """Start probing, beginning with `first`. `links` are the peers whose cluster link is up."""

    settings: Settings
    first: tuple[str, ...] = ()
    links: tuple[str, ...] = ()


class Reload(Struct, frozen=True, tag="reload"):
    """Apply new settings, which have only the new and the changed services.

    The `obsolete` services are gone or probed otherwise. `number` counts the reloads of one process.
    """

    settings: Settings
    obsolete: tuple[str, ...]
    number: int


class ProbeNow(Struct, frozen=True, tag="probe now"):
    """Schedule an extra probe of these services in `in_s` seconds."""

    names: tuple[str, ...]
    in_s: float


class Links(Struct, frozen=True, tag="links"):
    """The peers whose cluster link is up."""

    up: tuple[str, ...]


Request = Start | Reload | ProbeNow | Links


class LogEntry(Struct, frozen=True):
    """A log record of the worker; `trace` is the end of its traceback."""

    level: int
    name: str
    text: str
    trace: str = ""


class Programs(Struct, frozen=True, tag="programs"):
    """The process groups of the running programs, for a supervisor that cannot find them in /proc."""

    groups: tuple[int, ...]


class Batch(Struct, frozen=True, kw_only=True, tag="batch"):
    """The results since the previous batch, and the worker's statistics."""

    sent_boot: float
    reloads: int = 0
    """The number of the latest Reload that the worker has applied."""
    results: tuple[Result, ...] = ()
    unanswered: tuple[str, ...] = ()
    stats: ProbeStats
    trouble: str = ""
    is_hung_file: bool = False
    lag_s: float = 0.0
    rss_bytes: int = 0
    open_files: int = 0
    dropped_total: int = 0
    logs: tuple[LogEntry, ...] = ()


def share_of(settings: Settings, services: dict[str, Service], probe: ProbeSettings) -> Settings:
    """The part of `settings` that a worker for these services needs."""
    cluster = msgspec.structs.replace(settings.cluster, secrets=())
    return msgspec.structs.replace(
        settings,
        cluster=cluster,
        http=HttpSettings(),
        channels={},
        services=services,
        probe=probe,
        insertions=(),
        paused_services={},
        parts={},
        cautions=(),
    )


def _decode_value(wanted: type, value: Any) -> Any:
    if wanted is not Target:
        return decode_secret(wanted, value)
    if kinds.is_built_in(value["kind"]):
        return msgspec.convert(value, kinds.get(value["kind"]).target, dec_hook=_decode_value)
    return PackedTarget(name=value["kind"], content=msgspec.msgpack.encode(value))


_ENCODER: Final = msgspec.msgpack.Encoder(enc_hook=encode_secret)
decode_request: Final[Callable[[bytes], Request]] = msgspec.msgpack.Decoder(
    Request, dec_hook=_decode_value
).decode
decode_report: Final[Callable[[bytes], Batch | Programs]] = msgspec.msgpack.Decoder(Batch | Programs).decode


def frame(message: Request | Batch | Programs) -> bytes:
    """Encode a message with its length prefix."""
    body = _ENCODER.encode(message)
    return len(body).to_bytes(_LENGTH_BYTES) + body


# ---- The pipe


class Frames:
    """Splits a byte stream into messages."""

    def __init__(self) -> None:
        self._read = bytearray()

    def feed(self, data: bytes) -> list[bytes]:
        """Return the messages that `data` completes. Raises ValueError for an oversized one."""
        self._read += data
        bodies, start = [], 0
        while len(self._read) - start >= _LENGTH_BYTES:
            length = int.from_bytes(self._read[start : start + _LENGTH_BYTES])
            if length > FRAME_BYTES_MAX:
                raise ValueError(f"a message of {length} bytes")
            stop = start + _LENGTH_BYTES + length
            if len(self._read) < stop:
                break
            bodies.append(bytes(self._read[start + _LENGTH_BYTES : stop]))
            start = stop
        del self._read[:start]
        return bodies


class Pipe:
    """One non-blocking end of the socket. `on_body` gets each message, `on_end` the reason for closing."""

    def __init__(
        self, sock: socket.socket, on_body: Callable[[bytes], None], on_end: Callable[[str], None]
    ) -> None:
        sock.setblocking(False)
        self._socket = sock
        self._on_body, self._on_end = on_body, on_end
        self._frames = Frames()
        self._unsent = bytearray()
        self._loop = asyncio.get_running_loop()
        self._is_open = True
        self._loop.add_reader(sock.fileno(), self._read)

    @property
    def buffered(self) -> int:
        """Bytes waiting to be written. The sender must limit them."""
        return len(self._unsent)

    def send(self, framed: bytes) -> None:
        """Send or buffer a frame. Does nothing after `close`."""
        if not self._is_open:
            return
        if self._unsent:
            self._unsent += framed
            return
        try:
            sent = self._socket.send(framed)
        except BlockingIOError:
            sent = 0
        except OSError:
            return  # the other end is gone, which _read reports
        if sent < len(framed):
            self._unsent += framed[sent:]
            self._loop.add_writer(self._socket.fileno(), self._write)

    def close(self) -> None:
        """Close this end; the other end reads the end of the stream."""
        if self._is_open:
            self._is_open = False
            self._loop.remove_reader(self._socket.fileno())
            self._loop.remove_writer(self._socket.fileno())
            self._socket.close()

    def _write(self) -> None:
        try:
            sent = self._socket.send(self._unsent)
        except BlockingIOError:
            return
        except OSError:
            sent = len(self._unsent)
        del self._unsent[:sent]
        if not self._unsent:
            self._loop.remove_writer(self._socket.fileno())

    def _read(self) -> None:
        try:
            data = self._socket.recv(READ_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            self._end(f"cannot be read: {error.strerror}")
            return
        if not data:
            self._end("was closed")
            return
        try:
            bodies = self._frames.feed(data)
        except ValueError as error:
            self._end(f"delivered invalid data: {error}")
            return
        for body in bodies:
            if self._is_open:
                self._on_body(body)

    def _end(self, reason: str) -> None:
        self.close()
        self._on_end(reason)


if __name__ == "__main__":
    main()
