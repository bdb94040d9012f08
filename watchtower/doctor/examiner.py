"""A peer's side of `watchtower doctor`: it tests its connections, and asks the others to test theirs.

None of it needs the ledger, a majority or a working disk.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Final, Generic, TypeVar

import msgspec

from watchtower.cluster.net.calls import Calls
from watchtower.core.diagnostics.doctor import Examination, Kind, PeerReport, SlackSocket, Tried, Visit
from watchtower.core.formatting import clean, endpoint_text, listed
from watchtower.core.model import COMMAND_VERSION
from watchtower.core.settings import Service, Settings
from watchtower.core.status import Snapshot
from watchtower.core.verdicts.selfcheck import channel_error
from watchtower.doctor.trials import TEST_S, Trials, free_bytes, in_thread, needs_resolver
from watchtower.doctor.visits import Question, Reply, Visitor, Wanted, seal_of
from watchtower.outbound.proxies import is_loopback
from watchtower.revisions.secret_files import SecretsReport, on_disk
from watchtower.revisions.texts import PartRequest

TRIALS_S: Final = TEST_S + 0.5
VISITS_S: Final = TRIALS_S + 1.5
KEPT_S: Final = 1.0
NAMES_MAX: Final = 100
"""Thousands of lookups at once could make a resolver reject the probes' queries."""

_LISTENS_REQUEST: Final = msgspec.json.encode(PartRequest("listens", 0))
_LISTENS_S: Final = 2.0

_T = TypeVar("_T")


class _Shared(Generic[_T]):
    """Work whose result is shared by concurrent callers and for KEPT_S, so that more calls add no load."""

    def __init__(self, work: Callable[[], Awaitable[_T]]) -> None:
        self._work = work
        self._lock = asyncio.Lock()
        self._kept: tuple[float, _T] | None = None

    async def result(self) -> _T:
        asked_s = time.monotonic()
        async with self._lock:
            if self._kept is None or asked_s - self._kept[0] > KEPT_S:
                result = await self._work()
                self._kept = time.monotonic(), result
            return self._kept[1]


class PeerExaminer:
    """Answers for one peer. Like its links, it keeps the secrets of the `started` settings."""

    def __init__(
        self,
        started: Settings,
        snapshot: Callable[[], Snapshot],
        calls: Calls,
        changed_pulled: Callable[[], tuple[str, ...]],
        slack_sockets: Callable[[], tuple[SlackSocket, ...]],
    ) -> None:
        own, http = started.cluster.peer(started.me), started.http
        self._listens = {
            Kind.RAFT.value: endpoint_text(own.raft_host.strip("[]"), own.raft_port),
            Kind.HTTP.value: endpoint_text(http.listen_host.strip("[]"), http.listen_port),
        }
        self._changed_pulled = changed_pulled
        self._slack_sockets = slack_sockets
        self._calls = calls
        calls.handlers[_LISTENS_REQUEST] = self._reply_listens
        self._secrets = started.cluster.secrets
        self._seal = seal_of(started.cluster)
        self._snapshot = snapshot
        self._started_s = time.monotonic()
        self._own, self._others = _Shared(self._report), _Shared(self._visit_others)

    async def examine(self) -> Examination:
        """Test from this peer, and have the others do the same."""
        report, visits = await asyncio.gather(self._own.result(), self._others.result())
        return Examination(report=report, visits=visits)

    async def answer(self, token: bytes) -> bytes:
        """The sealed reply to a sealed question; empty unless that was made with the cluster secret."""
        if self._seal is None:
            return b""
        try:
            question = msgspec.json.decode(self._seal.unseal(token), type=Question)
        except (ValueError, RecursionError):
            return b""
        found = None
        if question.wanted is Wanted.ALL:
            found = await self.examine()
        elif question.wanted is Wanted.OWN:
            found = Examination(report=await self._own.result())
        return self._seal.seal(msgspec.json.encode(Reply(question.nonce, time.time(), found)))

    async def _visit_others(self) -> tuple[Visit, ...]:
        settings = self._snapshot().settings
        visitors = [
            Visitor(one.name, one.http_url, self._seal)
            for one in settings.cluster.peers
            if one.name != settings.me
        ]
        await asyncio.gather(*(one.run(Wanted.OWN, VISITS_S) for one in visitors))
        return tuple(one.visit for one in visitors)

    async def _tests(self, settings: Settings) -> tuple[Tried, ...]:
        cluster = msgspec.structs.replace(settings.cluster, secrets=self._secrets)
        trials = Trials(msgspec.structs.replace(settings, cluster=cluster), settings.me)

        async def run() -> None:
            with suppress(TimeoutError):
                await asyncio.wait_for(trials.run(_named_services(settings)), TRIALS_S)

        names = [name for name in cluster.peer_names if name != settings.me]
        _, replies = await asyncio.gather(run(), asyncio.gather(*map(self._ask_listens, names)))
        listens = dict(zip(names, replies, strict=True))
        return tuple(
            msgspec.structs.replace(one, listens=listens.get(one.subject, {}).get(one.kind, ""))
            for one in trials.done
        )

    async def _ask_listens(self, peer: str) -> dict[str, str]:
        """Ask over the Raft link, since a peer whose HTTP port is wrong cannot be visited."""
        with suppress(ValueError):
            reply = await self._calls.call(peer, _LISTENS_REQUEST, _LISTENS_S)
            return msgspec.json.decode(reply, type=dict[str, str])
        return {}

    async def _reply_listens(self, _peer: str, _request: bytes) -> bytes:
        return msgspec.json.encode(self._listens)

    async def _report(self) -> PeerReport:
        settings, running_s = self._snapshot().settings, time.monotonic() - self._started_s
        folder = f"{settings.storage_path}/{settings.me}"
        tests, free, secrets, pulled = await asyncio.gather(
            self._tests(settings),
            free_bytes(folder),
            in_thread(lambda: on_disk(settings), SecretsReport()),
            in_thread(self._changed_pulled, tuple[str, ...]()),
        )
        snap = self._snapshot()
        cluster = snap.cluster
        # The ledger records only lasting problems, not a momentary lag.
        is_lasting = snap.state.row(settings.me).unhealthy_reason or snap.is_only_resolver_at_fault
        return PeerReport(
            peer=settings.me,
            version=snap.version,
            is_examined=True,
            command_version=COMMAND_VERSION,
            running_s=running_s,
            links={
                one: cluster.links.get(one, False)
                for one in settings.cluster.peer_names
                if one != settings.me
            },
            has_quorum=cluster.has_quorum,
            unready=snap.ready_reason or cluster.stall_reason,
            unhealthy=snap.unhealthy_reason if is_lasting else "",
            unhealthy_cause=snap.unhealthy_cause if is_lasting else "",
            is_drained=bool(snap.drained_until_wall),
            listens_on_loopback=is_loopback(settings.http.listen_host),
            namesakes=cluster.namesakes,
            config_hash=settings.config_hash,
            sections=settings.section_hashes,
            warnings=tuple(clean(one, 500) for one in _warnings(snap) if one),
            folder=folder,
            disk_error=cluster.trouble,
            sync_s=cluster.sync_s,
            free_bytes=free,
            rejections={
                one: error for one in settings.channels if (error := channel_error(one, snap.state, settings))
            },
            tests=tests,
            listens=self._listens,
            founded_wall=snap.state.founded_wall,
            members=snap.state.members,
            changed_secrets=secrets.changed + pulled,
            unusable_secrets=secrets.unusable,
            slack_sockets=self._slack_sockets(),
            unacknowledged=snap.delivery.unacknowledged,
        )


def _named_services(settings: Settings) -> Iterator[Service]:
    """The services whose host names this peer resolves itself, up to NAMES_MAX names."""
    hosts = set[str]()
    for service in settings.allowed_for(settings.me):
        host = service.target.hostname()
        if needs_resolver(host) and not service.target.is_resolved_elsewhere():
            hosts.add(host)
            if len(hosts) > NAMES_MAX:
                return
            yield service


def _warnings(snap: Snapshot) -> Iterator[str]:
    yield from (snap.foreign_data, snap.settings.storage_warning, snap.mismatch, snap.revision.warning)
    if snap.reload_error:
        yield "the latest reload was refused; run `watchtower check` for the reason"
    if snap.waits_for_start:
        yield f"a change of {listed(snap.waits_for_start, 5)} requires a restart"
    if not snap.settings.alert_channels:
        yield "no channel is configured under `notify:`, so no alert is sent"
