"""The record of runs. Writes need the admin scope, because peers act on runs of built-in experiments."""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from typing import Final

from aiohttp import web
from msgspec import UNSET, Struct
from msgspec.structs import replace

from watchtower.core.chaos import builtin, proposals, restores
from watchtower.core.chaos.snapshot import ClusterSnapshot, RunList, snapshot_of
from watchtower.core.commands import AbortRun, Command
from watchtower.core.history.run_probes import RunProbes
from watchtower.core.ledger import chaos as runs
from watchtower.core.records.chaos import (
    Restored,
    Run,
    RunOutcome,
    RunUpdate,
    StepHashes,
)
from watchtower.core.schema.chaos import BUILT_IN
from watchtower.core.schema.chaos_masking import masked_run
from watchtower.core.status import Snapshot
from watchtower.web.auth import Scope, author
from watchtower.web.filtering import Field, Listing, Query, one_of
from watchtower.web.routes import (
    BadBody,
    HttpError,
    LongText,
    NotFound,
    Resource,
    ShortText,
    json_body,
    route,
)

RUNS: Final = "/api/v1/chaos/runs"
DEADLINE_MAX_S: Final = 2 * 86_400.0
_ID: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")
_EXPERIMENT: Final = re.compile(r"\w[\w.:-]{0,199}")


class AbortBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The author of the request."""

    author: ShortText = ""


class RestoredBody(AbortBody, frozen=True, forbid_unknown_fields=True):
    """Who saw that the fault is gone, and how. With `checked: false`, only the probes can confirm it."""

    detail: LongText = ""
    checked: bool = True


def _for_client(run: Run) -> Run:
    """The run without the arguments and hashes of its commands, which may hold or reveal secrets."""
    return replace(masked_run(run), hashes=UNSET)


def _start_refusal(run: Run, snap: Snapshot) -> str:
    """Why the run may not start. Recording a built-in run starts its fault, and its plan may be stale."""
    own = builtin.refusal(run.experiment, run.target, snap) if run.experiment in BUILT_IN else ""
    return runs.start_refusal(snap.state, run) or own


_RUNS: Final = Listing[Run](
    statuses={
        **one_of(RunOutcome, lambda _, one: one.outcome),
        "passed": lambda _, one: one.outcome is RunOutcome.HELD,
        "active": lambda _, one: one.is_active,
    },
    is_about=lambda query, one: any(map(query.selects, (*one.services, *one.broken))),
    period=lambda one: (one.started_wall, one.ended_wall or math.inf),
    fields={"experiment": Field(lambda one: one.experiment)},
)


class ChaosApi(Resource):
    """Handlers for runs. Every write may be repeated at any peer, because the runner's peer may be frozen."""

    @route("GET", "/api/v1/chaos/snapshot", Scope.READ)
    async def chaos_snapshot(self, _request: web.Request) -> ClusterSnapshot:
        """The statuses, incidents and notifications that a runner uses to evaluate its experiment."""
        found = snapshot_of(self._snapshot())
        return replace(found, runs=tuple(_for_client(run) for run in found.runs))

    @route("GET", RUNS, Scope.READ, query=_RUNS.params)
    async def list_runs(self, request: web.Request) -> RunList:
        """The runs of experiments, oldest first."""
        query = Query(_RUNS, self._snapshot(), request.query)
        runs = query.select(query.snap.state.runs or ())
        return RunList(tuple(_for_client(run) for run in runs), query.hint)

    @route("GET", RUNS + "/{id}", Scope.READ)
    async def get_run(self, request: web.Request) -> Run:
        """One run with its timeline."""
        return _for_client(self._run(request.match_info["id"]))

    @route("GET", RUNS + "/{id}/probes", Scope.ADMIN)
    async def run_probes(self, request: web.Request) -> RunProbes:
        """Every peer's probe results for the services that a run concerns. They are kept until it ends."""
        return await self._snapshot().run_probes(self._run(request.match_info["id"]).id)

    @route("POST", RUNS, Scope.ADMIN, status=201, body=Run, errors=(409,))
    async def start_run(self, request: web.Request) -> Run:
        """Record a run before its fault is injected. Refused while another is running or not restored."""
        body, snap = await json_body(request, Run), self._snapshot()
        if not _ID.fullmatch(body.id) or not _EXPERIMENT.fullmatch(body.experiment):
            raise BadBody("id and experiment may contain only letters, digits, `-`, `_` and `.`")
        if not 0 < body.deadline_s <= DEADLINE_MAX_S:
            raise BadBody(f"deadline_s must be above 0 and at most {DEADLINE_MAX_S:.0f}")
        command = proposals.start(replace(body, by=author(request, body.by)), snap)
        run = command.run
        if not runs.find(snap.state, run.id) and (refusal := _start_refusal(run, snap)):
            raise HttpError(409, "not started", refusal)
        return await self._write(
            command,
            run.id,
            lambda kept: kept == replace(run, started_wall=kept.started_wall, hashes=kept.hashes),
        )

    @route("POST", RUNS + "/{id}", Scope.ADMIN, body=RunUpdate, errors=(409,))
    async def update_run(self, request: web.Request) -> Run:
        """Record the runner's progress. A run without an update for 15 s is interrupted."""
        update, run = await json_body(request, RunUpdate), await self.get_run(request)
        command = proposals.update(run.id, update, self._snapshot())
        return await self._write(command, run.id, lambda kept: kept.rev >= update.rev or not kept.is_active)

    @route("POST", RUNS + "/{id}/abort", Scope.WRITE, body=AbortBody, errors=(409,))
    async def abort_run(self, request: web.Request) -> Run:
        """Ask the runner to restore and stop."""
        body, run = await json_body(request, AbortBody), await self.get_run(request)
        command = AbortRun(id=run.id, by=author(request, body.author))
        return await self._write(command, run.id, lambda kept: bool(kept.abort))

    @route("POST", RUNS + "/{id}/restored", Scope.ADMIN, body=RestoredBody, errors=(409,))
    async def set_run_restored(self, request: web.Request) -> Run:
        """Record that the fault of a run that has ended is gone. That resolves its alert."""
        body, run = await json_body(request, RestoredBody), await self.get_run(request)
        detail = f"confirmed by {author(request, body.author)}{body.detail and f': {body.detail}'}"
        snap = self._snapshot()
        restored = Restored.YES if body.checked or restores.was_seen_to_end(run, snap) else Restored.UNCHECKED
        command = proposals.set_restored(run.id, restored, detail)
        return await self._write(command, run.id, lambda kept: not kept.is_active)

    @route("POST", RUNS + "/{id}/compare", Scope.ADMIN, body=StepHashes)
    async def compare_run(self, request: web.Request) -> restores.Comparison:
        """Whether the steps with these hashes are those of the run. Changes nothing."""
        hashes, run = await json_body(request, StepHashes), self._run(request.match_info["id"])
        return restores.Comparison(restores.compare(run, hashes, self._snapshot().settings))

    async def _write(self, command: Command, run_id: str, is_done: Callable[[Run], bool]) -> Run:
        """Apply the command and return the run. A refusal is ignored if an earlier request did the work."""
        try:
            await self._propose(command, "not recorded")
        except HttpError as error:
            kept = runs.find(self._snapshot().state, run_id)
            if error.status != 409 or kept is None or not is_done(kept):
                raise
        return _for_client(self._run(run_id))

    def _run(self, run_id: str) -> Run:
        run = runs.find(self._snapshot().state, run_id)
        if run is None:
            raise NotFound("there is no run with that id")
        return run
