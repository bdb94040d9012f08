"""The map page: the dependency graph with current statuses, and what the loss of a selected part would do."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import Final
from urllib.parse import urlencode

from aiohttp import web
from msgspec import Struct

from watchtower.core.dependencies import risk
from watchtower.core.dependencies.dependency_map import DependencyMap, Loss
from watchtower.core.dependencies.inferred import Inferences
from watchtower.core.records.chaos import deciding_runs
from watchtower.core.status import Snapshot
from watchtower.web.api.services import NO_VERDICT
from watchtower.web.auth import CALLER, Scope
from watchtower.web.pages import map_layout
from watchtower.web.pages.map_inferences import ShownInferences
from watchtower.web.pages.views import HTML, Templates
from watchtower.web.routes import route, whole_number

ROWS_MAX: Final = 50
INFERENCES_WAIT_S: Final = 0.5
"""After this, the page shows the previous inferences. Its next update gets the new ones."""
_QUERY_CHARS_MAX: Final = 300


class _Label(Struct, frozen=True):
    """How a part or a cause is shown. `level` is "" unless it is probed."""

    title: str
    kind: str
    level: str = ""
    owner: str = ""


class MapPage:
    """The handler of the page. The selection is in the address, so it needs no script and can be shared."""

    def __init__(
        self,
        snapshot: Callable[[], Snapshot],
        templates: Templates,
        infer: Callable[[], Awaitable[Inferences]],
    ) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._infer = infer
        self._inferences: Inferences | None = None

    @route("GET", "/map", Scope.READ, HTML)
    async def map_page(self, request: web.Request) -> web.Response:
        """The dependency map, and what is lost without `?part=`. Its list takes `?q=` and `?page=`."""
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.shield(self._update_inferences()), INFERENCES_WAIT_S)
        snap, selected = self._snapshot(), request.query.get("part", "")
        now = risk.risk_of(snap.state, snap.settings)
        # This runs in a thread, because the first call for a configuration is quadratic in the map's size.
        graph, reach = now.graph, await asyncio.to_thread(_reach, now.graph)
        if selected and selected not in reach:
            return await self._templates.not_found(
                request, "Part not found in the configuration of this peer."
            )
        failing = {one.service for one in snap.state.incidents.values() if one.is_open}
        rank = {name: at for at, name in enumerate(sorted(reach, key=lambda name: name not in failing))}
        linked = [name for name, part in graph.parts.items() if part.needs or name in graph.dependents]
        is_whole = len(linked) <= map_layout.PARTS_MAX
        if is_whole:
            drawn = [*linked, *([selected] if selected else ()), *graph.causes.get(selected, ())]
            is_whole = len(drawn := list(dict.fromkeys(drawn))) <= map_layout.PARTS_MAX + 1
        if not is_whole:
            selected = selected or next(name for name in rank if name in graph.dependents)
            drawn = map_layout.surroundings(graph, selected, rank)
        known = self._inferences or Inferences()
        known = known if request[CALLER] else known.without_addresses()
        inferred = await asyncio.to_thread(ShownInferences, known.inferences, snap, selected)
        drawn = inferred.around([*drawn, *(cause for _, cause in inferred.arrows if is_whole)])
        label, query = partial(_label, snap, graph), request.query.get("q", "")[:_QUERY_CHARS_MAX]
        found = [name for name in rank if not query or _matches(query, name, label(name))]
        pages = max(1, -(-len(found) // ROWS_MAX))
        page = min(whole_number(request.query.get("page", "")) or 1, pages)
        return await self._templates.page(
            "map.html",
            request,
            risk=now,
            run=deciding_runs(snap.state.runs or (), snap.settings.chaos).get(selected),
            selected=selected,
            loss=now.without(selected) if selected else Loss(),
            drawing=map_layout.draw(graph, drawn, inferred.arrows),
            inferred=inferred,
            is_inferring=self._inferences is None,
            is_whole=is_whole,
            label=label,
            reach=reach,
            query=query,
            found=len(found),
            rows=found[(page - 1) * ROWS_MAX : page * ROWS_MAX],
            page=page,
            pages=pages,
            view_query=urlencode({"part": selected, "q": query}),
        )

    async def _update_inferences(self) -> None:
        self._inferences = await self._infer()


@lru_cache(maxsize=1)
def _reach(graph: DependencyMap) -> dict[str, tuple[int, int]]:
    """How many parts go down and degrade without each part and cause alone; the most first."""
    counts = dict.fromkeys((*graph.parts, *graph.causes), (0, 0))
    counts |= {name: (len(loss.down), len(loss.degraded)) for name, loss in graph.single_failures().items()}
    return dict(sorted(counts.items(), key=lambda item: item[1], reverse=True))


def _label(snap: Snapshot, graph: DependencyMap, name: str) -> _Label:
    part = graph.parts.get(name)
    if part is None:
        return _Label(name, "shared cause")
    if not part.is_probed:
        return _Label(name, part.kind or "component", owner=part.owner)
    level = snap.view.held_verdicts.get(name, NO_VERDICT).level
    return _Label(snap.settings.services[name].shown_as, part.kind, level.value, part.owner)


def _matches(query: str, name: str, label: _Label) -> bool:
    text = f"{name} {label.title} {label.kind} {label.level} {label.owner}".casefold()
    return all(word in text for word in query.casefold().split())
