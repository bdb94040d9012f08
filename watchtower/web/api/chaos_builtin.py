"""Built-in experiments: their plans, and the progress of their runs."""

from __future__ import annotations

from aiohttp import web

from watchtower.core.chaos.builtin import BuiltinPlan, Progress, plan, progress
from watchtower.core.formatting import clean, suggestion
from watchtower.core.records.chaos import Restored
from watchtower.core.schema.chaos import BUILT_IN
from watchtower.web.auth import Scope
from watchtower.web.routes import HttpError, NotFound, Param, Resource, route


class BuiltinApi(Resource):
    """Handlers that only read. A built-in experiment is started like any run."""

    @route(
        "GET",
        "/api/v1/chaos/builtin/{experiment}",
        Scope.READ,
        query=(Param("target", "The peer or channel, instead of the default."),),
    )
    async def builtin_plan(self, request: web.Request) -> BuiltinPlan:
        """What a built-in experiment would do now."""
        name = request.match_info["experiment"]
        if name not in BUILT_IN:
            raise NotFound(f"unknown built-in experiment: {suggestion(name, BUILT_IN)}")
        return plan(name, self._snapshot(), clean(request.query.get("target", "")))

    @route("GET", "/api/v1/chaos/runs/{id}/progress", Scope.READ)
    async def builtin_progress(self, request: web.Request) -> Progress:
        """The timeline and the checks of a run of a built-in experiment, so far."""
        snap, wanted = self._snapshot(), request.match_info["id"]
        run = next((one for one in snap.state.runs or () if one.id == wanted), None)
        if run is None or run.experiment not in BUILT_IN:
            raise NotFound("no run of a built-in experiment has that id")
        if run.is_conclusive or run.restored is not Restored.PENDING:
            return Progress(
                events=run.events,
                checks=run.checks,
                outcome=run.outcome,
                summary=run.summary,
                is_gone=run.restored.is_done,
            )
        if not snap.cluster.has_quorum:
            raise HttpError(
                503, "no majority", "this peer has no majority and may be behind: try another peer"
            )
        return progress(run, snap)
