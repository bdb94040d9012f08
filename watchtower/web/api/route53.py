"""The status of a service as the endpoint of an inverted Route 53 health check.

Route 53 cannot distinguish a dead peer from one that returns 503. So 200 means "failed", and a problem with
the monitoring never starts a failover. The response follows the incident in the ledger, not the current
votes. An incident is the same on all peers, survives restarts, and stays down while votes are merely missing,
so the loss of a voter does not end a failover either.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from aiohttp import web

from watchtower.core.model import Level
from watchtower.core.status import Snapshot
from watchtower.core.verdicts.quorum import is_current
from watchtower.web.routes import NotFound, route

FAILED: Final = "watchtower:failed"
"""What health checks search for, so that the login page of a proxy does not count as a failure."""
NOT_FAILED: Final = "watchtower:not-failed"
UNKNOWN: Final = "watchtower:unknown"


class Route53Checks:
    """The handler for Route 53's health checkers, which cannot send a token."""

    def __init__(self, snapshot: Callable[[], Snapshot]) -> None:
        self._snapshot = snapshot

    @route("GET", "/route53/{name}/failed", None, "text/plain", is_priority=True, also=(503,))
    async def failed(self, request: web.Request) -> web.Response:
        """200 while the service is down by the decision of a majority, otherwise 503.

        404 unless `http.route53` names the service.
        """
        snap, name = self._snapshot(), request.match_info["name"]
        if name not in snap.settings.http.route53:
            raise NotFound("`http.route53` in the configuration does not name this service")
        text = _answer(snap, name)
        status = 200 if text == FAILED else 503
        return web.Response(text=f"{text}\n", status=status, headers={"Cache-Control": "no-store"})


def _answer(snap: Snapshot, name: str) -> str:
    if not is_current(snap.view, snap.now) or name not in snap.settings.services:
        return UNKNOWN
    incident = snap.state.open_incident(name)
    if incident is not None and incident.level is Level.DOWN:
        return UNKNOWN if incident.meaning.is_unconfirmed else FAILED
    held = snap.view.held_verdicts.get(name)
    return UNKNOWN if held is None or held.verdict.level is None else NOT_FAILED
