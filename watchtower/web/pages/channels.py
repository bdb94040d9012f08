"""The page of the notification channels: health, queue and last delivery, and a test of each."""

from __future__ import annotations

from asyncio import to_thread
from collections.abc import Callable
from urllib.parse import urlencode

from aiohttp import web

from watchtower.core.model import NoticeKind
from watchtower.core.schema.channel_kinds import PAGERS
from watchtower.core.status import Snapshot
from watchtower.web.api.notifications import (
    NotificationDoc,
    NotificationsApi,
    TestBody,
    channel_docs,
    notification_docs,
)
from watchtower.web.auth import Scope
from watchtower.web.pages.channel_form import reach
from watchtower.web.pages.views import HTML, REDIRECT, Templates, form_fields
from watchtower.web.routes import HttpError, route


class ChannelsPage:
    """Handlers of the page. Channels are added and changed in the form of the configuration."""

    def __init__(self, snapshot: Callable[[], Snapshot], templates: Templates, api: NotificationsApi) -> None:
        self._snapshot = snapshot
        self._templates = templates
        self._api = api

    @route("GET", "/channels", Scope.READ, HTML)
    async def channels(self, request: web.Request, status: int = 200, error: str = "") -> web.Response:
        """Each channel, with the outcome of saving `?channel=`, or of the message `?test=`."""
        snap, _ = await self._templates.status(request)
        # Its reach takes a pass over all services, which a mere reader must not be able to cause.
        saved = request.query.get("channel", "") if self._templates.allows(request, Scope.ADMIN) else ""
        is_for_alerts = saved in snap.settings.alert_channels
        return await self._templates.page(
            "channels.html",
            request,
            status=status,
            error=error,
            channels=channel_docs(snap),
            settings=snap.settings,
            test=_test(snap, request.query.get("test", "")),
            pagers=PAGERS,
            saved=saved,
            reach=await to_thread(reach, saved, snap.settings, snap.now.wall) if is_for_alerts else None,
        )

    @route("POST", "/channels", Scope.WRITE, REDIRECT)
    async def test(self, request: web.Request) -> web.Response:
        """Send a test message to the channel in `test` from this peer."""
        name = (await form_fields(request)).get("test", "")
        try:
            started = await self._api.start_tests(
                request, TestBody(channels=[name], peers=[self._snapshot().settings.me])
            )
        except HttpError as error:
            return await self.channels(request, error.status, f"Not tested: {error}.")
        return self._templates.redirect(f"/channels?{urlencode({'test': started.tests[0].id})}")


def _test(snap: Snapshot, id_: str) -> NotificationDoc | None:
    item = snap.state.notifications.get(id_)
    return notification_docs(snap, [item])[0] if item and item.kind is NoticeKind.TEST else None
