"""Which channels people read, for the messages that no route directs.

A dead man's switch takes every request to mean that all is well, and shows it to nobody. A file that was
imported from Alertmanager has one as a channel: the receiver of the alert that always fires.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Final

from msgspec.structs import replace

from watchtower.core.schema.channel_kinds import WEBHOOKS
from watchtower.core.schema.label_matchers import examples
from watchtower.core.schema.routes import Route
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel, Settings

ALWAYS_FIRING: Final = re.compile(r"\*?(watchdog|dead_?m[ae]n\w*|heartbeat|always_?firing)\*?", re.IGNORECASE)
_SWITCH_HOSTS: Final = ("hc-ping.com", "nosnch.in", "cronitor.link")
_ADDRESS: Final = re.compile(r"[^/]*//(?:[^/?#]*@)?([^?#]*)")
_PING_REPEAT_MAX_S: Final = 300.0


def with_switches(settings: Settings) -> Settings:
    """Mark webhooks that get only the always-firing alert as dead man's switches.

    They get no recoveries, which would count as a sign of life.
    """
    channels = dict(settings.channels)
    for name, channel in settings.alert_channels.items():
        routes = [route for route in settings.routes if name in route.notify]
        seems_so = channel.schema in WEBHOOKS and routes and all(map(_is_always_firing, routes))
        if channel.dead_mans_switch or (
            channel.dead_mans_switch is None and seems_so and not has_other_use(name, settings)
        ):
            channels[name] = replace(channel, dead_mans_switch=True, resolved=False)
    return replace(settings, channels=channels)


def with_disabled(settings: Settings, names: Collection[str]) -> Settings:
    """Mark the channels that lack their secret, and give each a fallback that works, if there is one.

    No fallback leads to such a channel any more, so the new ones make no circle.
    """
    channels = {}
    people = read_by_people(settings)
    working = first_working(settings)
    for name, channel in settings.channels.items():
        fallback = channel.fallback
        while fallback in names:
            fallback = settings.channels[fallback].fallback
        if name in names and name in people and not fallback:
            fallback = working
        channels[name] = replace(channel, lacks_secret=name in names, fallback=fallback)
    return replace(settings, channels=channels)


def first_working(settings: Settings) -> str:
    """The first channel that people read and that is no placeholder, or ""."""
    return next((name for name in read_by_people(settings) if not settings.channels[name].is_placeholder), "")


def read_by_people(settings: Settings) -> tuple[str, ...]:
    """The alert channels without dead man's switches, in the order of the file. Possible switches come last.

    A switch has the address of a watchdog ping or of a known provider, or gets only the alert that always
    fires. A webhook that gets only alerts of a given name, or only frequent reminders, may be one.
    """
    certain, possible = list[str](), list[str]()
    for name, channel in settings.alert_channels.items():
        if channel.traits.shows_nothing or _has_address_of_switch(channel, settings):
            continue
        routes = [route for route in settings.routes if name in route.notify]
        is_switch = all(map(_is_always_firing, routes))
        may_be_switch = channel.schema in WEBHOOKS and all(map(_may_ping, routes))
        if not routes or not (is_switch or may_be_switch) or has_other_use(name, settings):
            certain.append(name)
        elif not is_switch:
            possible.append(name)
    return (*certain, *possible)


def first_channel(settings: Settings) -> tuple[str, ...]:
    """The default channel, if any. Dead man's switches are skipped, because nobody reads them."""
    return next(((name,) for name in settings.alert_channels if not settings.traits(name).shows_nothing), ())


def misused_switches(settings: Settings) -> Iterator[tuple[str, list[str]]]:
    """The dead man's switches that can get more than the alert that always fires, with the keys to blame."""
    for name, channel in settings.channels.items():
        is_marked = channel.dead_mans_switch
        if not (_has_address_of_switch(channel, settings) if is_marked is None else is_marked):
            continue
        keys = [f"routes[{index}]" for index in _other_routes(name, settings)]
        keys += _other_uses(name, settings)
        keys += [f"status_pages.{page}" for page, one in settings.status_pages.items() if name in one.notify]
        keys += ["audit.notify"] if name == settings.audit.notify else []
        if keys:
            yield name, keys


def _other_routes(name: str, settings: Settings) -> list[int]:
    """The positions of the routes to a switch that match more than the alert that always fires."""
    routes = {index: route for index, route in enumerate(settings.routes) if name in route.notify}
    others = [index for index, route in routes.items() if not _is_always_firing(route)]
    if len(others) < len(routes):
        return others
    # That alert may have a name of the operator's choice.
    feeding = next((index for index in others if _repeats_one_alert(routes[index])), None)
    return [index for index in others if index != feeding]


def _repeats_one_alert(route: Route) -> bool:
    for matcher in route.match:
        names = () if matcher.is_not else examples(matcher)
        is_literal = len(names) == 1 and names == matcher.patterns and not {"*", "?"} & set(names[0])
        # kube-prometheus gives this severity to Watchdog.
        if is_literal and (matcher.label == "alertname" or (matcher.label, *names) == ("severity", "none")):
            return bool(route.repeat_s)
    return False


def _has_address_of_switch(channel: Channel, settings: Settings) -> bool:
    pings = [settings.watchdog.ping, *settings.watchdog.peer_pings.values()]
    address = _address(channel.url)
    is_pinged = any(_address(url) == address for url in pings if url is not None)
    return is_pinged or address.partition("/")[0] in _SWITCH_HOSTS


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
    return any(_other_uses(name, settings))


def _other_uses(name: str, settings: Settings) -> Iterator[str]:
    """The keys, other than routes, that send alerts to the channel."""
    if all(route.match or route.active for route in settings.routes):
        if settings.default_alert is None and name in first_channel(settings):
            yield "as the first channel"
        if name in (settings.default_alert or ()):
            yield "defaults.alert"
    if name == settings.cluster.without_quorum.notify:
        yield "cluster.without_quorum.notify"
    yield from (f"notify.{key}.fallback" for key, one in settings.channels.items() if name == one.fallback)
    yield from (f"rotations.{key}" for key, one in settings.rotations.items() if name in one.people)
    for key, steps in settings.escalations.items():
        if any(name in step.notify for step in steps):
            yield f"escalation.{key}"
    yield from (
        f"services.{key}.alert" for key, one in settings.services.items() if name in (one.alert or ())
    )
