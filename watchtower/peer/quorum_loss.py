"""Sends notifications while there is no majority: the I/O around core/quorum_loss/sender.py.

The sent alerts are saved to a file before and after each message, and published to the other peers at
`/quorum` (seal.py).
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, TypeVar, TypeVarTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from watchtower.clock import next_tick
from watchtower.cluster.raft.node import Cluster
from watchtower.cluster.storage.quorum_loss import AlertFile
from watchtower.core.alerting.context import Context, severity
from watchtower.core.commands import PutAlerts, Retract
from watchtower.core.formatting import clean, listed
from watchtower.core.ledger.prometheus import batches
from watchtower.core.model import Instant, Level, Outcome, Severity
from watchtower.core.quorum_loss.progress import PAUSED_S
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.records.prometheus import Alert as PostedAlert
from watchtower.core.records.prometheus import is_posted
from watchtower.core.settings import PeerSettings, Settings
from watchtower.core.status import (
    Clock,
    ClusterStatus,
    Content,
    Notified,
    Outgoing,
    OwnVotes,
    PeerState,
    QuorumDoc,
    Recovery,
    UnconfirmedAlert,
    UnconfirmedStatus,
    Unsent,
)
from watchtower.core.view import View
from watchtower.notify.delivery.dispatcher import Dispatcher
from watchtower.outbound.threads import KeptThread, NoThreadError
from watchtower.peer.other_peers import TIMEOUT_S, OtherPeers
from watchtower.peer.seal import Posted, Seal
from watchtower.probes.votes import Vantage

log = logging.getLogger(__name__)

_CONTENT: Final = {
    Content.NO_MAJORITY: "no majority",
    Content.DOWN: "down",
    Content.RESOLVED: "resolved",
    Content.MISSED: "missed",
    Content.FEED: "sign of life",
}

STEP_EVERY_S: Final = 1.0
STEPS_SHARE: Final = 0.25
STEP_EVERY_S_MAX: Final = 2.5
"""A step goes over all outages. With thousands, steps are spread out to leave time for probe results."""
NEXT_GROUP_S: Final = 0.05
PROBE_AGAIN_S: Final = 5.0
FINISH_S: Final = 10.0
"""With the handover before it, a stop stays within the 30 s that the service manager allows."""
FORMAT: Final = 1


_Args = TypeVarTuple("_Args")
_T = TypeVar("_T")


class _Due(Struct, frozen=True, kw_only=True):
    """The tasks that a step begins."""

    messages: tuple[Outgoing, ...]
    must_save: bool
    must_ask: bool
    must_write: bool
    retraction: Retract | None


class QuorumLossNotices:
    """Drives QuorumLossSender for one peer. The `sealed` attributes are served at `/quorum`.

    The sender needs seconds for thousands of outages, so it works in a thread, on immutable inputs. Only the
    holder of `_lock` may use it. The public attributes need no lock, because each is replaced as a whole.
    """

    def __init__(
        self,
        clock: Clock,
        new_id: Callable[[], str],
        settings: Callable[[], Settings],
        view: Callable[[], View],
        *,
        cluster: Cluster,
        dispatcher: Dispatcher,
        vantage: Vantage,
        probe_now: Callable[[tuple[str, ...]], None],
        cover: Callable[[bool], None],
        others: OtherPeers,
        file: AlertFile,
    ) -> None:
        self._clock = clock
        self._new_id = new_id
        self._settings = settings
        self._view = view
        self._cluster = cluster
        self._dispatcher = dispatcher
        self._vantage = vantage
        self._probe_now = probe_now
        self._cover = cover
        self._others = others
        self._file = file
        self._loss = QuorumLossSender(settings().me, new_id)
        self._lock = asyncio.Lock()
        # Loading the file starts the thread, because the host may have none left when the majority is lost.
        self._thread = KeptThread("quorum-loss")
        self._notified: Notified | None = None
        self._unsaved: set[asyncio.Future[None]] = set()
        """One for each message that has ended, until its outcome is in the file."""
        self._seal = Seal(settings().cluster)
        self._answer = PeerState(has_quorum=False)
        self._saved = SavedAlerts(format=FORMAT, cluster=settings().cluster.name, alerts=())
        self._encoded = b""
        self._is_stepping = self._is_asking = self._is_retracting = self._is_writing = False
        self._is_finishing = False
        self._only_small: frozenset[str] = frozenset()
        self._awaited: set[str] = set()
        self._probed_boot = 0.0
        self._illegal_move = ""
        self._quorum_boot = self._next_step_boot = -math.inf
        self._critical: set[str] | None = None
        """The critical outages at the latest step; None if there was a majority."""
        self.sealed = self.sealed_posted = self.sealed_votes = self.sealed_members = ""
        self.statuses: Mapping[str, UnconfirmedStatus] = {}
        self.is_notice_undelivered = False
        """Whether the notification about the lost majority cannot be delivered."""

    @property
    def can_notify(self) -> bool:
        """Whether this peer is able to send notifications."""
        return self._answer.can_notify

    @property
    def is_reserve(self) -> bool:
        """Whether it would send them if no peer is able to."""
        return self._answer.is_reserve

    @property
    def kept_alerts(self) -> Mapping[str, PostedAlert]:
        """The Prometheus alerts that this peer buffers while some may be missing from the ledger."""
        return {} if self._loss.posted.is_settled else self._loss.posted.kept

    async def keep(self, sent: Mapping[str, PostedAlert]) -> bool:
        """Buffer Prometheus alerts that could not be written. Returns False if some did not fit."""
        async with self._lock:
            return self._loss.posted.receive(sent, self._cluster.state, self._clock.now().wall)

    async def run(self) -> None:
        """Step once a second until cancelled. A message in flight then counts as possibly delivered."""
        self._dispatcher.on_notified(self._loss.notified)
        await self._load()
        async with asyncio.TaskGroup() as group:
            while True:
                await next_tick(STEP_EVERY_S)
                await self._step(group)

    async def finish(self) -> None:
        """Begin no more steps, and wait until the known outcomes are saved. `run` must be running."""
        self._is_finishing = True
        try:
            async with asyncio.timeout(FINISH_S):
                while self._unsaved:
                    await asyncio.wait(self._unsaved)
        except TimeoutError:
            log.warning("stopping before a notification without a majority is recorded; it may be sent again")

    async def _in_thread(self, work: Callable[[*_Args], _T], *args: *_Args) -> _T:
        """Do work on the sender, and tell it for how long this process was seen running meanwhile."""
        done, busy_s = asyncio.get_running_loop().run_in_executor(self._thread, work, *args), 0.0
        try:
            while not done.done():
                began_boot = self._clock.now().boot
                await asyncio.wait({done}, timeout=STEP_EVERY_S)
                now, _ = self._observe()
                if now.boot - began_boot <= PAUSED_S:
                    busy_s += now.boot - began_boot
        finally:
            done.cancel()  # after a stop, the thread must not report to a closed loop
        self._loss.note_busy(busy_s)
        if isinstance(done.exception(), NoThreadError):
            return work(*args)  # holding up the loop is better than not alerting
        return done.result()

    def _observe(self) -> tuple[Instant, ClusterStatus]:
        now, status = self._clock.now(), self._cluster.status()
        if status.has_quorum:
            self._quorum_boot = now.boot
        return now, status

    async def _load(self) -> None:
        content = await self._file.load()
        async with self._lock:
            await self._in_thread(self._restore, content, self._clock.now())
            await self._publish()

    def _restore(self, content: bytes, now: Instant) -> None:
        self._saved = parse_alert_file(content, self._settings().cluster.name)
        posted, early = self._saved.posted, self._loss.posted.kept
        self._loss = QuorumLossSender(
            self._settings().me,
            self._new_id,
            (*self._saved.alerts, *posted.alerts),
            self._saved.stepped_wall or self._saved.current_wall or 0.0,
            self._saved.recoveries,
            unsent=(*self._saved.unsent, *posted.unsent),
            maybe_outdated=self._saved.maybe_outdated,
        )
        for alerts in (posted.kept, early):
            self._loss.posted.learn(alerts, self._cluster.state, now.wall)

    async def _step(self, group: asyncio.TaskGroup) -> None:
        """Steps do not queue, or the messages of one would wait for the next."""
        if self._is_stepping or self._is_finishing:
            return
        self._is_stepping = True
        async with self._lock:
            await self._step_if_due(group)
        self._is_stepping = False

    async def _step_if_due(self, group: asyncio.TaskGroup) -> None:
        before_boot = self._quorum_boot
        now, status = self._observe()
        if (own := self._votes_if_due(now, has_quorum=status.has_quorum)) is None:
            return
        if own.probe_again and not status.has_quorum and now.boot - self._probed_boot >= PROBE_AGAIN_S:
            self._probed_boot = now.boot
            self._probe_now(own.probe_again)
        context = Context(self._cluster.state, self._settings(), self._view(), now)
        if status.has_quorum and self._loss.is_idle and now.boot - before_boot <= PAUSED_S:
            due = self._decide(context, status, own)  # it costs less than waking the thread
        else:
            due = await self._in_thread(self._decide, context, status, own)
        self._cover(self._loss.covers_all)
        self._begin(due, now.boot, group)
        self._inform_dispatcher()
        took_s = self._clock.now().boot - now.boot
        self._next_step_boot = now.boot + min(took_s / STEPS_SHARE, STEP_EVERY_S_MAX)

    def _decide(self, context: Context, status: ClusterStatus, own: OwnVotes) -> _Due:
        loss, now = self._loss, context.now
        messages = loss.step(context, status, own)
        if loss.illegal_move != self._illegal_move:
            self._illegal_move = loss.illegal_move
            log.error("internal error in the records of unconfirmed alerts: %s", clean(loss.illegal_move))
        self._update_shared()
        self.statuses = loss.statuses()
        must_save = bool(messages) or self._content() != self._saved
        if must_save:
            self._encode()
        return _Due(
            messages=messages,
            # What other peers have sent, or the ledger has taken over, must also survive a restart.
            must_save=must_save and not messages,
            must_ask=not self._is_asking and loss.start_poll_if_due(now),
            must_write=not self._is_writing and bool(loss.unwritten(context.state, now)),
            retraction=None if self._is_retracting else loss.retraction(now),
        )

    def _begin(self, due: _Due, step_boot: float, group: asyncio.TaskGroup) -> None:
        for outgoing in due.messages:
            group.create_task(self._send(outgoing, step_boot, group))
        if due.must_save:
            group.create_task(self._save())
        if due.must_ask:
            self._is_asking = True
            group.create_task(self._ask(group))
        if due.must_write:
            self._is_writing = True
            group.create_task(self._write_kept())
        if due.retraction:
            self._is_retracting = True
            group.create_task(self._retract(due.retraction))

    def _votes_if_due(self, now: Instant, *, has_quorum: bool) -> OwnVotes | None:
        """This peer's votes. None soon after a long step, unless majority or critical outages changed."""
        before, is_early, settings = self._critical, now.boot < self._next_step_boot, self._settings()
        if has_quorum:
            self._critical = None
            if is_early and before is None:
                return None
            return OwnVotes() if self._loss.is_idle else self._vantage.own_votes((), now)
        own = self._vantage.own_votes((service.name for service in settings.watched), now)
        own = self._vantage.without_older_successes(own, self._loss.alerted_boot())
        self._critical = {one for one in own.down if severity(one, Level.DOWN, settings) is Severity.CRITICAL}
        return None if is_early and before == self._critical else own

    async def _write_kept(self) -> None:
        """The first command is empty. After it this peer's ledger is current, and shows what has ended."""
        batch: dict[str, PostedAlert] | None = {}
        try:
            while batch is not None and await self._cluster.submit(PutAlerts(alerts=batch)) is not None:
                async with self._lock:
                    self._loss.posted.note_offered(batch)
                    left = await self._in_thread(self._loss.unwritten, self._cluster.state, self._clock.now())
                batch = next(batches(left), None)
        finally:
            self._is_writing = False

    async def _retract(self, command: Retract) -> None:
        try:
            await self._cluster.submit(command)
        finally:
            self._is_retracting = False

    async def _publish(self) -> None:
        """Share the sent alerts with the other peers and the local dispatcher."""
        await self._in_thread(self._update_shared)
        self._inform_dispatcher()

    def _update_shared(self) -> None:
        before, self._answer = self._answer, self._loss.answer()
        alerts, kept_now = self._answer.alerts, self._loss.posted.kept
        if alerts != before.alerts or kept_now is not before.kept:
            self.sealed = self._seal.encrypt(tuple(one for one in alerts if not one.has_posted))
            posted = Posted(alerts=tuple(one for one in alerts if one.has_posted), kept=kept_now)
            self.sealed_posted = self._seal.encrypt_posted(posted)
        if self._answer.votes != before.votes:
            self.sealed_votes = self._seal.encrypt_votes(self._answer.votes)
        if self._answer.members != before.members:
            self.sealed_members = self._seal.encrypt(self._answer.members)
        self._notified = self._loss.notified
        self.is_notice_undelivered = self._loss.is_notice_undelivered

    def _inform_dispatcher(self) -> None:
        self._dispatcher.on_notified(self._notified)
        self._dispatcher.on_unconfirmed(self._answer.alerts)

    async def _ask(self, group: asyncio.TaskGroup) -> None:
        answers: dict[str, QuorumDoc] = {}
        unanswered: frozenset[str] = frozenset()
        settings, has_quorum = self._settings(), self._cluster.status().has_quorum
        try:
            if has_quorum:  # new alerts wait for these answers
                answers = await self._others.ask(settings)
            else:
                asking = self._others.ask(settings), self._others.unanswered_when_large(settings)
                answers, unanswered = await asyncio.gather(*asking)
        except Exception:  # task root: continue as if no peer had answered
            log.exception("cannot ask the other peers whether they have a majority")
        # Twice in a row: a slow peer may answer one request in time, and the other just too late.
        before, self._only_small = self._only_small, unanswered.intersection(answers)
        small = before & self._only_small

        def learn(now: Instant) -> None:
            decoded = {peer: self._decode(doc, loses_large=peer in small) for peer, doc in answers.items()}
            self._loss.on_answers(decoded, now)

        async with self._lock:
            await self._in_thread(learn, self._clock.now())
            await self._publish()
            self._is_asking, is_idle = False, self._loss.is_idle
        for peer in () if is_idle else settings.cluster.peers:
            if peer.name not in {settings.me, *answers, *self._awaited}:
                self._awaited.add(peer.name)
                group.create_task(self._await_answer(peer))

    async def _await_answer(self, peer: PeerSettings) -> None:
        """Wait longer for a busy or distant peer. Otherwise all of its alerts would be repeated."""
        doc, began_boot, had_quorum = None, self._clock.now().boot, self._cluster.status().has_quorum
        try:
            doc = await self._others.ask_patiently(peer)
        except Exception:  # task root: continue as if it had not answered
            log.exception("cannot ask peer %s whether it has a majority", peer.name)
        self._awaited.remove(peer.name)
        now = self._clock.now()
        took_s = now.boot - began_boot
        # A quick peer is left to the next round, and an answer from before the loss says nothing about it.
        is_current = self._cluster.status().has_quorum if had_quorum else self._quorum_boot < began_boot
        counts = took_s > TIMEOUT_S and is_current
        async with self._lock:
            answer = await self._in_thread(self._decode, doc) if doc and counts else None
            await self._in_thread(self._loss.on_slow_answer, peer.name, answer, took_s, now)
            await self._publish()

    def _decode(self, doc: QuorumDoc, *, loses_large: bool = False) -> PeerState:
        posted = self._seal.decrypt_posted(doc.posted or "")
        return PeerState(
            has_quorum=doc.status == "pass",
            can_notify=doc.can_notify,
            is_reserve=doc.is_reserve,
            alerts=(*self._seal.decrypt(doc.alerts), *posted.alerts),
            kept=None if doc.posted is None else posted.kept,
            votes=self._seal.decrypt_votes(doc.votes),
            members=self._seal.decrypt_names(doc.members),
            sync_s=doc.sync_s,
            disk_error=clean(doc.disk_error),
            foreign_data=clean(doc.foreign_data),
            loses_large_packets=loses_large,
        )

    async def _send(self, outgoing: Outgoing, step_boot: float, group: asyncio.TaskGroup) -> None:
        """Send one message through the first channel that accepts it."""
        taken_by, maybe_delivered = "", list[str]()
        is_wanted = partial(self._is_wanted, outgoing, step_boot)
        try:
            for channel in outgoing.channels:
                await self._save_attempt(outgoing, channel)
                outcome = await self._dispatcher.notify(channel, outgoing, is_wanted)
                log.warning(
                    "no majority: notification %s to %s %s: %s",
                    outgoing.id,
                    channel,
                    outcome.value.replace("_", " "),
                    f"{_CONTENT[outgoing.content]} ({listed(outgoing.subjects, 5)})",
                )
                if outcome is Outcome.ACCEPTED:
                    taken_by = channel
                    break
                maybe_delivered += [channel] if outcome is Outcome.AMBIGUOUS else []
        except Exception:  # task root: the message is retried
            log.exception("a notification without a majority failed")
        await self._record(outgoing, taken_by, tuple(maybe_delivered))
        if taken_by and outgoing.is_apart:  # the next group does not wait for a whole second
            wait_s = max(0.0, self._next_step_boot - self._clock.now().boot)
            await asyncio.sleep(wait_s + NEXT_GROUP_S)  # noqa: TID251 - steps keep to their share
            await self._step(group)

    async def _save_attempt(self, outgoing: Outgoing, channel: str) -> None:
        """Save that the channel may get the message. The step has recorded that for the first channel."""
        if channel != outgoing.channels[0]:
            async with self._lock:
                await self._in_thread(self._loss.sending.record_attempt, outgoing, channel)
                await self._in_thread(self._encode)
        await self._save()

    async def _record(self, outgoing: Outgoing, taken_by: str, maybe_delivered: tuple[str, ...]) -> None:
        now, saved = self._clock.now(), asyncio.get_running_loop().create_future()
        self._unsaved.add(saved)
        async with self._lock:
            await self._in_thread(self._loss.sending.record_outcome, outgoing, taken_by, now, maybe_delivered)
            await self._publish()
            await self._in_thread(self._encode)
        await self._save()
        self._unsaved.remove(saved)
        saved.set_result(None)

    def _is_wanted(self, outgoing: Outgoing, step_boot: float) -> bool:
        """Once the majority is back, the ledger alerts, and a later loss is decided anew.

        A peer that has learned of its removal since the step opens nothing. Called from a channel's thread.
        """
        if self._loss.is_removed and outgoing.content in (Content.DOWN, Content.NO_MAJORITY):
            return False
        was_back = self._quorum_boot > step_boot or self._cluster.status().has_quorum
        return outgoing.content is not Content.DOWN or not was_back

    def _content(self) -> SavedAlerts:
        loss = self._loss
        stepped_wall, unsent = loss.stepped_wall, loss.unsent
        return replace(
            self._saved,
            alerts=tuple(one for one in loss.alerts if not one.has_posted),
            stepped_wall=stepped_wall,
            maybe_outdated=loss.maybe_outdated if stepped_wall else None,
            current_wall=msgspec.UNSET,
            recoveries=loss.recoveries,
            unsent=tuple(one for one in unsent if not is_posted(one.service)),
            posted=Posted(
                alerts=tuple(one for one in loss.alerts if one.has_posted),
                kept=loss.posted.kept,
                unsent=tuple(one for one in unsent if is_posted(one.service)),
            ),
        )

    def _encode(self) -> None:
        self._saved = self._content()
        self._encoded = msgspec.json.encode(self._saved)

    async def _save(self) -> None:
        """Write the latest content, so that the order of the callers does not matter."""
        await self._file.save(self._encoded)


class SavedAlerts(Struct, frozen=True, kw_only=True):
    """The content of the alert file. Files from before 0.2.0 have `current_wall` for `stepped_wall`."""

    format: int
    cluster: str
    alerts: tuple[UnconfirmedAlert, ...]
    stepped_wall: float = 0.0
    maybe_outdated: tuple[str, ...] | None = None
    current_wall: float | msgspec.UnsetType = msgspec.UNSET
    recoveries: tuple[Recovery, ...] = ()
    unsent: tuple[Unsent, ...] = ()
    posted: Posted = Posted()


def parse_alert_file(content: bytes, cluster: str) -> SavedAlerts:
    """Parse the alert file. A damaged, newer or foreign file is ignored, so that the peer still starts."""
    empty = SavedAlerts(format=FORMAT, cluster=cluster, alerts=())
    if not content:
        return empty
    try:
        found = msgspec.json.decode(content, type=SavedAlerts)
    except (ValueError, RecursionError):
        found = None
    if found is None or (found.format, found.cluster) != (FORMAT, cluster):
        log.warning("the file of notifications sent without a majority is damaged; it is replaced")
        return empty
    return found
