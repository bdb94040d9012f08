"""The page of experiments: when the scheduled ones are due, and each run with its timeline."""

from __future__ import annotations

import math
from collections.abc import Callable

from aiohttp import web

from watchtower.core.formatting import to_datetime
from watchtower.core.schema.chaos_masking import masked_run
from watchtower.core.status import Snapshot
from watchtower.core.verdicts.chaos import due_wall
from watchtower.web.auth import Scope
from watchtower.web.pages.views import HTML, Templates
from watchtower.web.routes import route


class ExperimentsPage:
    """The handler of the page. It is read-only: runs are started from the command line."""

    def __init__(self, snapshot: Callable[[], Snapshot], templates: Templates) -> None:
        self._snapshot = snapshot
        self._templates = templates

    @route("GET", "/experiments", Scope.READ, HTML)
    async def experiments_page(self, request: web.Request) -> web.Response:
        """The runs of experiments, with the timeline of the latest or of `?run=`."""
        snap, wanted = self._snapshot(), request.query.get("run", "")
        runs = [masked_run(run) for run in reversed(snap.state.runs or ())]
        shown = next((run for run in runs if wanted in ("", run.id)), None)
        if wanted and shown is None:
            return await self._templates.not_found(request, "Run not found. Only the latest runs are kept.")
        due = {name: due_wall(one, snap.state, snap.now.wall) for name, one in snap.settings.chaos.items()}
        return await self._templates.page(
            "chaos.html",
            request,
            runs=runs,
            shown=shown,
            due={name: at_wall for name, at_wall in due.items() if math.isfinite(at_wall)},
            to_datetime=to_datetime,
        )
