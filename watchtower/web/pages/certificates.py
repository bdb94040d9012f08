"""The page that lists the certificates and domains."""

from __future__ import annotations

from aiohttp import web

from watchtower.web.api.certificates import certificate_list
from watchtower.web.auth import Scope
from watchtower.web.pages.views import HTML, Templates
from watchtower.web.routes import BadQuery, route


class CertificatesPage:
    """The handler of the page."""

    def __init__(self, templates: Templates) -> None:
        self._templates = templates

    @route("GET", "/certificates", Scope.READ, HTML)
    async def show(self, request: web.Request) -> web.Response:
        """Certificates and domains, the soonest to expire first."""
        snap, _ = await self._templates.status(request)
        try:
            found = await certificate_list(snap, request.query)
        except BadQuery as error:
            return await self._templates.not_found(request, f"That page cannot be shown: {error}.")
        return await self._templates.page("certificates.html", request, found=found)
