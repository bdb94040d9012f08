"""The composition root: builds a Peer from the settings and runs it until a signal stops it.

The components do not import one another; they are connected here through callbacks.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import secrets
import signal
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from watchtower import reload_socket
from watchtower.audit.map_check import MapCheck
from watchtower.audit.scheduled import RETRY_S as AUDIT_RETRY_S
from watchtower.audit.scheduled import audit_on_request, send_audits
from watchtower.aws.client import AwsClient
from watchtower.aws.readings import Poller
from watchtower.breaker import Purpose
from watchtower.chaos.duties import ExperimentSupervisor
from watchtower.chaos.own_faults import OwnFaults
from watchtower.clock import SteadyClock, SystemClock
from watchtower.cluster.lease import Lease
from watchtower.cluster.net.calls import Calls
from watchtower.cluster.raft.node import Cluster, RaftThread
from watchtower.cluster.raft.replica import Replica
from watchtower.cluster.storage.folder import holds_journal
from watchtower.cluster.storage.foreign_data import ForeignData
from watchtower.cluster.storage.host_token import HostTokenFile
from watchtower.cluster.storage.quorum_loss import AlertFile
from watchtower.cluster.storage.snapshot import AttachedHistory, with_history
from watchtower.core.model import State
from watchtower.core.records.chaos import active_run
from watchtower.core.settings import Settings
from watchtower.core.status import Clock, Snapshot
from watchtower.doctor.examiner import PeerExaminer
from watchtower.history.shared import SharedHistory, without_history
from watchtower.history.store import History, NoHistory
from watchtower.notify.cautions import is_slack
from watchtower.notify.delivery.dispatcher import Dispatcher
from watchtower.notify.delivery.transport import ThreadTransport
from watchtower.notify.providers.slack.socket_mode import SocketMode
from watchtower.notify.watchdog import PING_REQUEST, Watchdog
from watchtower.notify.watchdog import RETRY_S as PING_RETRY_S
from watchtower.outbound import patches
from watchtower.peer.last_resort import READY_PEERS_VARIABLE, LastResort
from watchtower.peer.lookahead import looking_ahead, restore_addresses
from watchtower.peer.other_peers import OtherPeers
from watchtower.peer.parts import Parts, ProbeScheduler
from watchtower.peer.peer import Peer
from watchtower.peer.seal import Seal
from watchtower.peer.uplink_check import UplinkCheck
from watchtower.probes.health import Reference
from watchtower.probes.kinds.route53.delegation import find_delegations
from watchtower.probes.lookups import ResolverCheck, responds
from watchtower.probes.net.connection import Resolver
from watchtower.probes.scheduler import Scheduler
from watchtower.probes.supervisor import Workers
from watchtower.probes.votes import Vantage
from watchtower.process import trim_heap
from watchtower.revisions.checks import RevisionChecks
from watchtower.revisions.editor import ConfigEditor
from watchtower.revisions.follower import RevisionFollower
from watchtower.revisions.host_file import HostFile, Start
from watchtower.revisions.proposals import Proposer
from watchtower.revisions.texts import RevisionTexts
from watchtower.supervision import TaskSupervisor
from watchtower.web.actions import Actions
from watchtower.web.routes import Control
from watchtower.web.server import WebServer

log = logging.getLogger(__name__)

STORM_INCIDENTS: Final = 5_000
TRIM_IN_STORM_EVERY_S: Final = 3_600.0
TRIM_HEAP_EVERY_S: Final = 60.0


async def run_peer(
    config_path: Path,
    peer: str | None,
    environ: Mapping[str, str],
    *,
    keep_history: bool = True,
    listen: tuple[str, int] | None = None,
) -> int:
    """Run one peer until SIGTERM or SIGINT and return the exit code. SIGHUP reloads the configuration.

    `keep_history=False` and `listen` override the configuration. Raises ConfigError if the file is invalid or
    needs permissions that this process lacks, DeliveryError if a library lacks a hook point, and ClusterError
    if the peer cannot start.
    """
    loop, hangups = asyncio.get_running_loop(), list[None]()
    # A large file takes seconds, and may be replaced meanwhile.
    loop.add_signal_handler(signal.SIGHUP, hangups.append, None)
    patches.install()
    file = HostFile(path=config_path, peer=peer, environ=environ, keep_history=keep_history, listen=listen)
    start = file.start()
    await restore_addresses(start.settings)
    cleanup = AsyncExitStack()
    running, start_tasks, reload = build(file, start, cleanup)
    # Modules and settings live until exit. Exclude them from garbage collection, where they cost
    # a tenth of a second each time with thousands of services.
    gc.collect()
    gc.freeze()
    loop.add_signal_handler(signal.SIGTERM, running.stop)
    loop.add_signal_handler(signal.SIGINT, running.stop)
    loop.add_signal_handler(signal.SIGHUP, reload)
    _log_start(start)
    await cleanup.enter_async_context(looking_ahead(running.settings))
    start_tasks()
    if path := environ.get(reload_socket.VARIABLE):
        await cleanup.enter_async_context(reload_socket.listening(path, reload))
    if hangups:
        reload()
    try:
        return await running.run()
    finally:
        await cleanup.aclose()


def _log_start(start: Start) -> None:
    settings = start.settings
    for caution in settings.cautions:
        log.warning("%s", caution)
    log.info("peer %s of cluster %s, config %s", settings.me, settings.cluster.name, settings.config_hash)
    if start.text is not None:
        log.info("this peer runs revision %d", start.current.number)
    folder = Path(settings.storage_path)
    is_new = "" if holds_journal(folder, settings) else " (empty, starting a new journal)"
    log.info("data folder %s%s", folder / settings.me, is_new)
    if settings.storage_warning:
        log.warning("%s.", settings.storage_warning)
    if settings.monitors_nothing:
        log.warning("the configuration has no services: nothing is monitored")


def build(
    file: HostFile, start: Start, cleanup: AsyncExitStack
) -> tuple[Peer, Callable[[], None], Callable[[], Awaitable[str]]]:
    """Return a peer, a function to start its other tasks, and one to reload. Close `cleanup` afterwards."""
    settings = start.settings
    clock = SteadyClock(SystemClock())
    peer = Peer(settings, clock)
    clock.others = peer.clock_offsets
    tasks = TaskSupervisor(peer.on_fatal)
    boot_id, replica = _new_id(), Replica()
    raft = RaftThread(settings, clock, replica, _new_id)
    faults = OwnFaults(
        clock,
        peer.settings,
        raft.cut,
        has_quorum=lambda: peer.snapshot().view.has_quorum,
        on_repair=lambda name: dispatcher.paths.reset(name, clock.now()),
    )

    def on_applied(state: State, index: int) -> None:
        peer.on_applied(state, index)
        follower.on_state(state)
        with tasks.contained("the built-in experiments"):
            faults.on_state(state)

    cluster = Cluster(settings, boot_id, raft, replica, on_applied=on_applied, on_fatal=peer.on_fatal)
    calls = _calls(raft)
    texts = RevisionTexts(file, peer.settings, cluster, calls)
    scheduler = _scheduler(settings, clock, peer, cluster, cleanup)
    vantage, lease = Vantage(settings, clock.now()), Lease(settings.me, settings.cluster.timing)
    history = History(settings, clock) if settings.history.is_on else NoHistory()
    dispatcher = Dispatcher(
        settings,
        me=settings.me,
        clock=clock,
        submit=cluster.submit,
        new_id=_new_id,
        transport=ThreadTransport(faults.is_broken),
        has_lost_lease=lease.has_run_out,
    )
    _redact_logs(dispatcher)
    follower, editor = _revisions(
        file, start, texts, peer=peer, cluster=cluster, calls=calls, clock=clock, dispatcher=dispatcher
    )
    watchdog, uplink = _watchdog(clock, peer, dispatcher, calls), UplinkCheck(peer.settings, clock, vantage)
    others, kept = OtherPeers(), history if isinstance(history, History) else None
    shared = SharedHistory(
        settings, peer.snapshot, kept, Seal(settings.cluster, "history"), others.ask_history
    )
    if kept:
        replica.on_archive = shared.take
        cleanup.push_async_callback(shared.close)

    def snapshot() -> Snapshot:
        snap = replace(
            own := peer.snapshot(),
            reload_error=own.reload_error or follower.running.reload_error,
            watchdog=watchdog.stats,
            revision=follower.running,
            run_probes=shared.run_probes,
            expiries=shared.expiries,
        )
        # A peer that waits to be added gets the history before it knows who may read it.
        return shared.added_to(snap) if kept and follower.has_ledger else without_history(snap)

    slack = SocketMode(peer.settings, peer.snapshot)
    control = _control(
        peer,
        cluster,
        scheduler,
        shared,
        follower=follower,
        editor=editor,
        texts=texts,
        calls=calls,
        map_check=MapCheck(snapshot, shared),
        slack=slack,
    )
    peer.attach(
        Parts(
            clock=clock,
            boot_id=boot_id,
            new_id=_new_id,
            load=lambda: follower.load(file),
            cluster=cluster,
            lease=lease,
            vantage=vantage,
            scheduler=scheduler,
            reference=Reference(settings, clock, vantage.note_reference),
            resolver=_resolver_check(vantage, clock, cleanup),
            history=history,
            dispatcher=dispatcher,
            web=WebServer(settings, snapshot, control, history),
            others=others,
            alert_file=AlertFile(settings),
            revision=lambda: follower.running.number,
            check_uplink_if_due=uplink.check_if_due,
        )
    )
    poller = Poller(
        AwsClient(
            clock, breaker=lambda: dispatcher.paths.breakers.get(Purpose.CLOUD, "aws", clock.now().boot)
        ),
        clock,
        cluster.submit,
        settings=peer.settings,
        state=lambda: cluster.state,
        is_alerter=lambda: lease.is_held(clock.now()),
        find=find_delegations,
    )
    experiments = partial(
        ExperimentSupervisor(
            lambda: replace(peer.snapshot(), run_probes=shared.run_probes), cluster.submit
        ).run,
        lambda: bool(peer.settings().chaos or active_run(cluster.state.runs or ())),
    )

    def start_tasks() -> None:
        tasks.restarted("following revisions", follower.run)
        tasks.restarted("copying earlier revisions", lambda: texts.copy_history(follower.changed))
        tasks.restarted("the check of the uplink", uplink.run)
        tasks.restarted("the watchdog", watchdog.run, PING_RETRY_S)
        tasks.restarted("the buttons in Slack", partial(slack.run, Actions(snapshot, control).answer))
        tasks.restarted("reading from AWS", poller.run)
        tasks.restarted(
            "the scheduled audit",
            partial(send_audits, peer.snapshot, cluster.submit, control.infer),
            AUDIT_RETRY_S,
        )
        tasks.restarted("the supervision of experiments", experiments)
        tasks.restarted(
            "the watch on foreign data", partial(ForeignData(settings).watch, vantage.note_foreign_data)
        )
        tasks.restarted("trimming the heap", partial(_trim_heap, lambda: len(cluster.state.incidents)))
        if kept:
            tasks.restarted("the uptime history", shared.run)

    cleanup.push_async_callback(tasks.stop)
    return peer, start_tasks, lambda: tasks.once("a reload", follower.reload(peer.reload))


def _redact_logs(dispatcher: Dispatcher) -> None:
    """Redact the secrets of channels from the output of every logger."""
    for handler in logging.getLogger().handlers:
        handler.addFilter(dispatcher.redactor)


def _revisions(
    file: HostFile,
    start: Start,
    texts: RevisionTexts,
    *,
    peer: Peer,
    cluster: Cluster,
    calls: Calls,
    clock: Clock,
    dispatcher: Dispatcher,
) -> tuple[RevisionFollower, ConfigEditor]:
    checks = RevisionChecks(file, texts, peer.settings, cluster, calls)
    proposer = Proposer(texts, cluster, clock, _new_id)
    follower = RevisionFollower(
        start,
        texts,
        checks,
        cluster,
        clock,
        settings=peer.settings,
        use=peer.use,
        is_withdrawn=proposer.is_withdrawn,
    )
    editor = ConfigEditor(
        start.settings.me,
        lambda: cluster.state,
        peer.snapshot,
        texts=texts,
        checks=checks,
        proposer=proposer,
        send_test=dispatcher.send_test,
    )
    return follower, editor


def _resolver_check(vantage: Vantage, clock: Clock, cleanup: AsyncExitStack) -> ResolverCheck:
    resolver = Resolver()
    cleanup.push_async_callback(resolver.close)
    return ResolverCheck(vantage.lookups, clock, partial(responds, resolver))


def _watchdog(clock: Clock, peer: Peer, dispatcher: Dispatcher, calls: Calls) -> Watchdog:
    watchdog = Watchdog(clock, peer.snapshot, lambda: dispatcher.paths.breakers, calls.call)
    calls.handlers[PING_REQUEST] = watchdog.ping_for
    return watchdog


def _calls(raft: RaftThread) -> Calls:
    calls = Calls(raft.send, lambda name: raft.status.links.get(name, False), _new_id)
    raft.on_call = calls.received
    return calls


def _control(
    peer: Peer,
    cluster: Cluster,
    scheduler: ProbeScheduler,
    shared: SharedHistory,
    *,
    follower: RevisionFollower,
    editor: ConfigEditor,
    texts: RevisionTexts,
    calls: Calls,
    map_check: MapCheck,
    slack: SocketMode,
) -> Control:
    """The operations that the HTTP API may perform on this peer."""
    ready_name = os.environ.get(READY_PEERS_VARIABLE, "")
    return Control(
        submit=cluster.submit,
        reload=partial(follower.reload, peer.reload),
        knowledge=follower.knowledge,
        host_token=HostTokenFile(peer.settings()).read,
        is_last_resort=LastResort(peer.settings, ready_name).is_needed,
        probe_now=scheduler.probe_now,
        transfer=cluster.transfer,
        backup=partial(_backup, texts, shared),
        keep_alerts=peer.keep_alerts,
        drain=peer.drain,
        undrain=peer.undrain,
        share_history=shared.answer,
        editor=editor,
        examiner=PeerExaminer(
            peer.settings(),
            lambda: replace(peer.snapshot(), revision=follower.running),
            calls,
            lambda: texts.changed_pulled(follower.text),
            slack.reports,
        ),
        audit=audit_on_request,
        infer=map_check.result,
        can_mention=is_slack,
    )


async def _backup(texts: RevisionTexts, shared: SharedHistory) -> bytes:
    """The state comes first: an incident that leaves it meanwhile is then in the history."""
    raw = await texts.backup()
    return await asyncio.to_thread(with_history, raw, AttachedHistory(*await shared.backup()))


def _new_id() -> str:
    """A random identifier: of a boot, a lease entry or a claim."""
    return secrets.token_hex(8)


def _scheduler(
    settings: Settings, clock: Clock, peer: Peer, cluster: Cluster, cleanup: AsyncExitStack
) -> ProbeScheduler:
    """Worker processes, or a scheduler in this process with `workers: 0`."""

    def links() -> tuple[str, ...]:
        return tuple(sorted(name for name, is_up in cluster.status().links.items() if is_up))

    if settings.probe.workers:
        return Workers(
            settings, clock, peer.on_result, first=peer.failing, links=links, on_unanswered=peer.on_unanswered
        )
    from watchtower.probes.prober import Prober  # noqa: PLC0415 - a peer with workers saves this memory

    prober = Prober(clock, settings.me, lambda name: name in links(), settings.storage_path)
    cleanup.push_async_callback(prober.close)
    return Scheduler(
        settings,
        prober.probe,
        clock,
        peer.on_result,
        find=prober.find,
        resources=prober.resources,
        first=peer.failing,
        on_unanswered=peer.on_unanswered,
    )


async def _trim_heap(count_incidents: Callable[[], int]) -> None:
    """A collection stops all threads, Raft's too, and takes longest in a storm. So it is rare then."""
    waited_s = 0.0
    while True:
        await asyncio.sleep(TRIM_HEAP_EVERY_S)  # noqa: TID251 - a periodic task
        waited_s += TRIM_HEAP_EVERY_S
        if count_incidents() < STORM_INCIDENTS or waited_s >= TRIM_IN_STORM_EVERY_S:
            waited_s = 0.0
            trim_heap()
