"""On-call services such as PagerDuty: each message opens, updates or closes the alert with its key.

Each service groups events by a key. apprise's plugins use one key for all messages or derive it from the
title, which changes on recovery, so the key is set here. `watchtower check` warns of plugins without a key.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final
from urllib.parse import quote

import requests
from apprise.common import NotifyType
from apprise.plugins.base import NotifyBase
from apprise.plugins.jira import JIRA_API_LOOKUP, NotifyJira
from apprise.plugins.opsgenie import OPSGENIE_API_LOOKUP, NotifyOpsgenie

from watchtower.core.model import NoticeKind
from watchtower.notify.delivery.recorder import Recorder
from watchtower.notify.message import ACKNOWLEDGED, Message, Tone
from watchtower.notify.providers.catalog import provider_of

_KEY_MAX: Final = 250


def is_joined(plugin: NotifyBase) -> bool:
    """True if the service merges events that have the same key."""
    return bool(_attribute(plugin))


def opens_pages(plugin: Any) -> bool:
    """True if a message opens a page that stays open until it is closed."""
    return is_joined(plugin) or (
        provider_of(plugin).is_keyless_pager and getattr(plugin, "mode", "") != "logs"
    )


def can_close_one(plugin: NotifyBase) -> bool:
    """True if a page can be closed without closing those of other incidents."""
    return is_joined(plugin) and not _has_own_key(plugin)


def event_of(message: Message) -> NotifyType:
    """The event type: SUCCESS closes the alert, INFO does not page."""
    if message.is_resolved:
        return NotifyType.SUCCESS
    if message.state == "DRILL" or message.severity in ("", "critical"):
        return NotifyType.FAILURE
    is_info = message.kind in (NoticeKind.AUDIT, NoticeKind.REVISION) or (
        message.severity == "info" and message.tone is not Tone.INFO
    )
    return NotifyType.INFO if is_info else NotifyType.WARNING


def join(plugin: Any, message: Message, thread: str = "") -> None:
    """Set the deduplication key of `message`, or of another `thread`, unless the URL sets a fixed key."""
    attribute = _attribute(plugin)
    if not _has_own_key(plugin):
        setattr(plugin, attribute, f"{message.cluster}/{thread or message.thread}"[:_KEY_MAX])
    if not isinstance(plugin, _Alerts):
        plugin.action = "map"
    if "pagerduty" in plugin.schemas():
        plugin.severity = plugin.severity or message.severity or None


def can_acknowledge(plugin: NotifyBase) -> bool:
    """True if a page can be acknowledged without acknowledging those of other incidents."""
    return bool(provider_of(plugin).acknowledge) and can_close_one(plugin)


def acknowledge(plugin: Any, message: Message, recorder: Recorder) -> bool:
    """Acknowledge the page of `message`. True if that was accepted."""
    join(plugin, message)
    plugin.action = action = provider_of(plugin).acknowledge
    if "pagerduty" in plugin.schemas():
        # The plugin lacks this event, which has the same fields as the one that resolves.
        plugin.action = "resolve"
        recorder.rewrite = lambda event: event | {"event_action": action}
    elif "signl4" in plugin.schemas():
        plugin.status = None  # one from the URL would override the action
    return bool(plugin.send(body=f"{message.subject}. {message.summary}", title=message.subject))


def cautions(plugin: Any) -> Iterator[str]:
    """Warnings about the configuration of an on-call channel."""
    name = plugin.service_name
    if opens_pages(plugin) and not is_joined(plugin):
        yield (
            f"{name} cannot close its alerts: every message pages people again, and each alert must be "
            "closed by hand; it gets recoveries only with `resolved: true`"
        )
    if not is_joined(plugin):
        return
    if _has_own_key(plugin):
        yield (
            f"the URL has one key for all incidents: {name} merges them into one alert, and the first to "
            "recover closes it; remove the key, so that each incident gets its own"
        )
    if isinstance(plugin, Opsgenie):
        yield (
            "Opsgenie shuts down on 5 April 2027; Jira Service Management takes over its alerts: "
            "jira://<API key of a Jira integration>"
        )


class _Alerts:
    """Opens, acknowledges and closes Opsgenie and Jira Service Management alerts by `alias`.

    apprise's plugins keep request ids in the object, so a new object would report success and close nothing.
    The same goes for the notes that they make of informational messages, which therefore open an alert here.
    """

    message: Message | None = None
    alias: str | None
    addresses: Mapping[str, str]
    """The API URL of each region."""

    def send(self, body: str, title: str = "", notify_type: Any = NotifyType.INFO, **kwargs: Any) -> bool:
        """Make one request. True if it was accepted."""
        plugin: Any = self
        if self.message is None:
            return False
        is_acknowledged = self.message.kind == ACKNOWLEDGED
        if not is_acknowledged and notify_type is not NotifyType.SUCCESS:
            plugin.action = "new"
            return bool(super().send(body, title=title, notify_type=notify_type, **kwargs))  # type: ignore[misc] # the other base class defines it
        action = plugin.action if is_acknowledged else "close"
        url = f"{self.addresses[str(plugin.region_name)]}/{quote(str(self.alias), safe='')}/{action}"
        payload = {"source": plugin.app_desc, "note": body}
        accepted, _request = plugin._fetch(requests.post, url, payload, {"identifierType": "alias"})  # noqa: SLF001 - the plugin's request helper
        return bool(accepted)


class Opsgenie(_Alerts, NotifyOpsgenie):  # type: ignore[no-untyped-call] # apprise is untyped
    """One Opsgenie team or account that receives one Message."""

    addresses = OPSGENIE_API_LOOKUP


class ServiceManagement(_Alerts, NotifyJira):  # type: ignore[no-untyped-call] # apprise is untyped
    """One integration of Jira Service Management that receives one Message."""

    addresses = JIRA_API_LOOKUP


def _attribute(plugin: Any) -> str:
    return provider_of(plugin).page_key


def _has_own_key(plugin: Any) -> bool:
    key = getattr(plugin, _attribute(plugin))
    # Splunk's plugin has a default key, which is the same for every event of a route.
    return bool(key) and key != f"{plugin.app_id}/{getattr(plugin, 'routing_key', None)}"
