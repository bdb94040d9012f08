"""Runs an experiment with `every:` inside the alerter, with the same runner and rules as the command."""

from __future__ import annotations

import logging
import secrets
from collections.abc import Callable

from msgspec.structs import replace

from watchtower.chaos.fault import FaultError
from watchtower.chaos.runner import LedgerError, Runner, RunRefusedError, check_refusals
from watchtower.clock import SystemClock
from watchtower.core.chaos import builtin, proposals
from watchtower.core.chaos.snapshot import ClusterSnapshot, snapshot_of
from watchtower.core.commands import Answer, Command
from watchtower.core.history.run_probes import RunProbes
from watchtower.core.ledger import chaos
from watchtower.core.records.chaos import BY_SCHEDULE, Run, RunUpdate
from watchtower.core.schema.chaos import BuiltIn, Experiment
from watchtower.core.schema.chaos_masking import without_output
from watchtower.core.status import Snapshot, Submit

log = logging.getLogger(__name__)


async def run_scheduled(experiment: Experiment, snapshot: Callable[[], Snapshot], submit: Submit) -> str:
    """Run the experiment, and return why it could not start, or "".

    A built-in experiment is only started here. It may freeze this peer, so the current alerter records its
    result.
    """
    ledger, snap = _OwnLedger(snapshot, submit), snapshot()
    try:
        if isinstance(experiment.action, BuiltIn):
            check_refusals(experiment, snap.settings, snapshot_of(snap), "")
            plan = builtin.plan(experiment.action.name, snap, experiment.action.target)
            if not plan.refusal:
                await ledger.start(replace(plan.run, id=secrets.token_hex(4), by=BY_SCHEDULE))
            return plan.refusal
        run = await Runner(ledger, SystemClock()).run(experiment, snap.settings, by=BY_SCHEDULE)
    except (LedgerError, FaultError) as error:
        return str(error)
    log.info("experiment %s %s: %s", run.experiment, run.outcome, without_output(run.summary))
    return ""


class _OwnLedger:
    """The runner's `Ledger`, from inside a peer."""

    def __init__(self, snapshot: Callable[[], Snapshot], submit: Submit) -> None:
        self._snapshot = snapshot
        self._submit = submit

    async def observe(self) -> ClusterSnapshot:
        return snapshot_of(self._snapshot())

    async def start(self, run: Run) -> Run:
        command = proposals.start(run, self._snapshot(), is_scheduled=True)
        answer = await self._commit(command)
        if not answer.ok:
            raise RunRefusedError(answer.reason)
        log.info("experiment %s starts as scheduled, run %s", run.experiment, run.id)
        return command.run

    async def update(self, run_id: str, update: RunUpdate) -> Run:
        command = proposals.update(run_id, update, self._snapshot())
        answer, kept = await self._commit(command), self._kept(run_id)
        if kept.is_active and kept.rev < update.rev:
            raise LedgerError(answer.reason)
        return kept

    async def progress(self, run_id: str) -> builtin.Progress:
        return builtin.progress(self._kept(run_id), self._snapshot())

    async def probes(self, run_id: str) -> RunProbes:
        return await self._snapshot().run_probes(run_id)

    async def _commit(self, command: Command) -> Answer:
        answer = await self._submit(command)
        if answer is None:
            raise LedgerError("the log did not confirm the entry in time")
        return answer

    def _kept(self, run_id: str) -> Run:
        run = chaos.find(self._snapshot().state, run_id)
        if run is None:
            raise RunRefusedError("the run is no longer in the ledger")
        return run
