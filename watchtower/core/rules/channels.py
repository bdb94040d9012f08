"""Which channels people read, for the messages that no route directs.

A dead man's switch takes every request to mean that all is well, and shows it to nobody. A file that was
imported from Alertmanager has one as a channel: the receiver of the alert that always fires.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec.structs import replace

from watchtower.core.schema.label_matchers import examples
from watchtower.core.schema.routes import Route
from watchtower.core.secret import Secret
from watchtower.core.settings import Settings

ALWAYS_FIRING: Final = re.compile(r"\*?(watchdog|dead_?m[ae]n\w*|heartbeat|always_?firing)\*?", re.IGNORECASE)
_SWITCH_HOSTS: Final = ("hc-ping.com", "nosnch.in", "cronitor.link")
_ADDRESS: Final = re.compile(r"[^/]*//(?:[^/?#]*@)?([^?#]*)")
_WEBHOOKS: Final = ("json", "jsons", "form", "forms", "xml", "xmls")
_PING_REPEAT_MAX_S: Final = 300.0


def with_switches(settings: Settings) -> Settings:
    """Mark webhooks that get only the always-firing alert as dead man's switches.

    They get no recoveries, which would count as a sign of life.
    """
    channels = dict(settings.channels)
    for name, channel in settings.alert_channels.items():
        routes = [route for route in settings.routes if name in route.notify]
        seems_so = channel.schema in _WEBHOOKS and routes and all(map(_is_always_firing, routes))
        if channel.dead_mans_switch or (
            channel.dead_mans_switch is None and seems_so and not has_other_use(name, settings)
        ):
            channels[name] = replace(channel, dead_mans_switch=True, resolved=False)
    return replace(settings, channels=channels)


def read_by_people(settings: Settings) -> tuple[str, ...]:
    """The alert channels without dead man's switches, in the order of the file. Possible switches come last.

    A switch has the address of a watchdog ping or of a known provider, or gets only the alert that always
    fires. A webhook that gets only alerts of a given name, or only frequent reminders, may be one.
    """
    pings = [settings.watchdog.ping, *settings.watchdog.peer_pings.values()]
    addresses = {_address(url) for url in pings if url is not None}
    certain, possible = list[str](), list[str]()
    for name, channel in settings.alert_channels.items():
        address = _address(channel.url)
        if channel.dead_mans_switch or address in addresses or address.partition("/")[0] in _SWITCH_HOSTS:
            continue
        routes = [route for route in settings.routes if name in route.notify]
        is_switch = all(map(_is_always_firing, routes))
        may_be_switch = channel.schema in _WEBHOOKS and all(map(_may_ping, routes))
        if not routes or not (is_switch or may_be_switch) or has_other_use(name, settings):
            certain.append(name)
        elif not is_switch:
            possible.append(name)
    return (*certain, *possible)


def first_channel(settings: Settings) -> tuple[str, ...]:
    """The default channel, if any. Dead man's switches are skipped, because nobody reads them."""
    return next(((name,) for name in settings.alert_channels if not settings.is_switch(name)), ())


def _address(url: Secret) -> str:
    """Host and path, which `https://` and `jsons://` have in common."""
    found = _ADDRESS.match(url.reveal())
    return found[1].rstrip("/").lower() if found else ""


def _is_always_firing(route: Route) -> bool:
    names = [
        name for one in route.match if one.label == "alertname" and not one.is_not for name in examples(one)
    ]
    # kube-prometheus routes InfoInhibitor together with Watchdog.
    names = [name for name in names if name != "InfoInhibitor"]
    return bool(names) and all(map(ALWAYS_FIRING.fullmatch, names))


def _may_ping(route: Route) -> bool:
    wanted = [one for one in route.match if not one.is_not]
    is_selected = any(one.label == "alertname" or examples(one) == ("none",) for one in wanted)
    return is_selected or 0 < (route.repeat_s or 0) <= _PING_REPEAT_MAX_S


def has_other_use(name: str, settings: Settings) -> bool:
    """True if anything but a route sends alerts to the channel."""
    default = first_channel(settings) if settings.default_alert is None else settings.default_alert
    if any(not route.match and not route.active for route in settings.routes):
        default = ()
    return (
        name in (*default, settings.cluster.without_quorum.notify)
        or any(name == one.fallback for one in settings.channels.values())
        or any(name in one.people for one in settings.rotations.values())
        or any(name in step.notify for steps in settings.escalations.values() for step in steps)
        or any(name in (one.alert or ()) for one in settings.services.values())
    )
