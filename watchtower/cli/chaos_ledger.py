"""The runner's ledger over HTTP. Unlike other writes, those of a run can be retried at the next peer."""

from __future__ import annotations

import asyncio
from typing import Final, TypeVar
from urllib.parse import quote

import msgspec

from watchtower.chaos.runner import LedgerError, RunRefusedError
from watchtower.cli.client import READ_TIMEOUT_S, NoAnswerError, Peers, RefusedError
from watchtower.core.chaos.builtin import BuiltinPlan, Progress
from watchtower.core.chaos.restores import Comparison, Match, hashes_of
from watchtower.core.chaos.snapshot import ClusterSnapshot, RunList
from watchtower.core.formatting import clean
from watchtower.core.history.run_probes import RunProbes
from watchtower.core.records.chaos import Run, RunUpdate
from watchtower.core.schema.chaos import Experiment

CHAOS: Final = "/api/v1/chaos"
_FINAL_STATUSES: Final = (400, 401, 403, 409)
_Answer = TypeVar("_Answer")


def run_path(run_id: str) -> str:
    """The path of one run."""
    return f"{CHAOS}/runs/{quote(run_id, safe='')}"


class HttpLedger:
    """Uses the same peer for as long as it responds and has a majority. Raises LedgerError."""

    def __init__(self, peers: Peers) -> None:
        self.urls = list(peers.urls)
        self._peers = peers

    def avoid(self, url: str) -> None:
        """Try this peer last from now on."""
        self.urls = sorted(self.urls, key=url.__eq__)

    async def observe(self) -> ClusterSnapshot:
        """The current statuses, incidents and notifications."""
        return await self._ask(ClusterSnapshot, f"{CHAOS}/snapshot")

    async def start(self, run: Run) -> Run:
        """Commit a new run."""
        return await self._ask(Run, f"{CHAOS}/runs", run)

    async def update(self, run_id: str, update: RunUpdate) -> Run:
        """Commit the runner's progress."""
        return await self._ask(Run, run_path(run_id), update)

    async def progress(self, run_id: str) -> Progress:
        """The progress of a built-in experiment."""
        return await self._ask(Progress, f"{run_path(run_id)}/progress")

    async def probes(self, run_id: str) -> RunProbes:
        """The probes of all peers since the run began."""
        return await self._ask(RunProbes, f"{run_path(run_id)}/probes")

    async def plan(self, name: str, target: str) -> BuiltinPlan:
        """What a built-in experiment would do now."""
        query = f"?target={quote(target, safe='')}" if target else ""
        return await self._ask(BuiltinPlan, f"{CHAOS}/builtin/{name}{query}")

    async def restored(self, run_id: str, author: str, detail: str, *, is_checked: bool) -> Run:
        """Record that the fault of a run that has ended is gone."""
        unchecked = {} if is_checked else {"checked": False}
        return await self._ask(
            Run, f"{run_path(run_id)}/restored", {"author": author, "detail": detail, **unchecked}
        )

    async def compare(self, run_id: str, experiment: Experiment) -> Match:
        """How the experiment compares with the one that the run has started."""
        return (
            await self._ask(Comparison, f"{run_path(run_id)}/compare", hashes_of(experiment, run_id))
        ).match

    async def runs(self) -> tuple[Run, ...]:
        """The runs, oldest first."""
        return (await self._ask(RunList, f"{CHAOS}/runs")).runs

    async def _ask(self, kind: type[_Answer], path: str, body: object = None) -> _Answer:
        reasons = []
        for url in self.urls:
            try:
                # The usual write timeout is so long that a frozen peer would make the run count as
                # interrupted.
                async with asyncio.timeout(READ_TIMEOUT_S):
                    answer = msgspec.convert(await asyncio.to_thread(self._send, url, path, body), kind)
                if not isinstance(answer, ClusterSnapshot) or answer.has_quorum:
                    return answer
                why = "no majority"
            except (NoAnswerError, TimeoutError, msgspec.ValidationError) as error:
                if isinstance(error, RefusedError) and error.status in _FINAL_STATUSES:
                    raise RunRefusedError(str(error)) from None
                why = str(error) or f"no answer within {READ_TIMEOUT_S:g} s"
            reasons.append(clean(f"{url}: {why}"))
            self.avoid(url)
        raise LedgerError(f"no peer answers: {'; '.join(reasons)}")

    def _send(self, url: str, path: str, body: object) -> object:
        peer = self._peers.only(url)
        return peer.get(path) if body is None else peer.post(path, msgspec.to_builtins(body))
