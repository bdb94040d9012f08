"""The page about the cluster itself: its peers, their roles, and the state of Raft on this one."""

from __future__ import annotations

from aiohttp import web

from watchtower.web.api.cluster import cluster_doc, peer_details
from watchtower.web.auth import Scope
from watchtower.web.pages.overview import notices, peer_cards
from watchtower.web.pages.views import HTML, Templates
from watchtower.web.routes import route


class ClusterPage:
    """The handler of the page."""

    def __init__(self, templates: Templates) -> None:
        self._templates = templates

    @route("GET", "/cluster", Scope.READ, HTML)
    async def cluster_page(self, request: web.Request) -> web.Response:
        """The peers with their roles and clocks, and this peer's term and log."""
        snap, status = await self._templates.status(request)
        return await self._templates.page(
            "cluster.html",
            request,
            cards=peer_cards(status),
            notices=notices(status),
            details={one.name: one for one in peer_details(snap)},
            raft=cluster_doc(snap),
        )
