"""The routes for `watchtower doctor`. Only the configuration, never a request, says where to connect."""

from __future__ import annotations

from aiohttp import web

from watchtower.core.diagnostics.doctor import API_PATH, SEALED, SEALED_PATH, Examination
from watchtower.web.auth import Scope
from watchtower.web.routes import HttpError, NotFound, Resource, route


class DoctorApi(Resource):
    """The handler for a caller with a token."""

    @route("POST", API_PATH, Scope.WRITE, errors=(404,))
    async def examine(self, _request: web.Request) -> Examination:
        """Have each peer test its connections, for `watchtower doctor`. It sends no message."""
        if self._control.examiner is None:
            raise NotFound("this peer runs no tests")
        return await self._control.examiner.examine()


class DoctorExchange(Resource):
    """The handler for a caller with the cluster secret: a peer without the ledger accepts no token."""

    @route("POST", SEALED_PATH, None, SEALED, body=SEALED, errors=(403,))
    async def exchange(self, request: web.Request) -> web.Response:
        """For peers and `watchtower doctor` only. Both bodies are encrypted with the cluster secret."""
        examiner = self._control.examiner
        reply = (
            await examiner.answer(await request.read())
            if examiner and request.content_type == SEALED
            else b""
        )
        if not reply:
            raise HttpError(403, "not allowed", "this endpoint requires the cluster secret")
        return web.Response(body=reply, content_type=SEALED, headers={"Cache-Control": "no-store"})
