"""Queries about the configuration in force, so that commands need neither its text nor its variables."""

from __future__ import annotations

import hmac
from asyncio import to_thread
from datetime import UTC, datetime
from typing import Annotated, Final, Literal

from aiohttp import web
from msgspec import Meta, Struct
from msgspec.structs import replace

from watchtower.core.alerting.route_trial import RoutedAlert, routed
from watchtower.core.records.revisions import in_force
from watchtower.core.rules.outline import Outline, key_hash, outline_of
from watchtower.core.schema.label_matchers import NoMatcher
from watchtower.core.status import Snapshot
from watchtower.web.api.revisions import CONFIG
from watchtower.web.auth import Scope
from watchtower.web.routes import (
    BadBody,
    HttpError,
    LongText,
    NotFound,
    Param,
    Resource,
    json_body,
    json_response,
    route,
)

_KEY_HASH: Final = Param("ping_key_sha256", "The SHA-256 hash of the caller's ping key, in hexadecimal.")


class RouteTestBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A test alert, given by a service, by labels like `team=db`, or both. `at` defaults to now."""

    service: LongText = ""
    labels: Annotated[tuple[LongText, ...], Meta(max_length=100)] = ()
    level: Literal["", "down", "partial", "degraded"] = ""
    at: Annotated[datetime, Meta(tz=True)] | None = None


class InForceApi(Resource):
    """A peer that does not run the configuration in force returns 409, so that the client tries another."""

    @route("GET", CONFIG + "/outline", Scope.READ, query=(_KEY_HASH,), errors=(409,))
    async def outline(self, request: web.Request) -> Outline:
        """The revision, time zone and heartbeats in force."""
        snap, given = self._current(), request.query.get(_KEY_HASH.name, "")
        key = snap.settings.http.ping_key
        return replace(
            outline_of(snap.settings),
            revision=snap.revision.number,
            quorum=snap.cluster.has_quorum,
            is_ping_key=key is not None and given.isascii() and hmac.compare_digest(given, key_hash(key)),
        )

    @route("POST", CONFIG + "/route-test", Scope.READ, body=RouteTestBody, errors=(409,))
    async def route_test(self, request: web.Request) -> RoutedAlert:
        """The channels that an alert would go to, and what would mute it. Nothing is sent."""
        body, snap = await json_body(request, RouteTestBody), self._current()
        try:
            return await to_thread(
                routed,
                snap.settings,
                body.labels,
                service=body.service,
                level=body.level,
                at=body.at or datetime.fromtimestamp(snap.now.wall, UTC),
                state=snap.state,
                can_mention=self._control.can_mention,
            )
        except NoMatcher as error:
            raise BadBody(str(error)) from None

    @route("GET", CONFIG + "/audit", Scope.ADMIN, "application/json", errors=(404, 409))
    async def audit(self, _request: web.Request) -> web.Response:
        """The dependency map and the rule results, from which `watchtower audit` builds its report."""
        if self._control.audit is None:
            raise NotFound("this peer has no configuration file")
        return json_response(await to_thread(self._control.audit, self._current()))

    def _current(self) -> Snapshot:
        snap = self._snapshot()
        wanted = in_force(snap.state.revisions)
        if snap.revision.trouble or (wanted and wanted.number > snap.revision.number):
            raise HttpError(409, "behind", f"peer {snap.settings.me} does not run the configuration in force")
        return snap
