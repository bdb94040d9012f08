"""Finds the hosts that channels and the watchdog connect to, so they can be prepared for or tested."""

from __future__ import annotations

import re
import socket
import time
from contextlib import suppress
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

from watchtower.core.diagnostics.doctor import Trouble, Why
from watchtower.core.settings import Channel, Settings
from watchtower.core.targets import url_endpoint
from watchtower.errors import DeliveryError
from watchtower.notify import channels
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.failures import phrase
from watchtower.notify.delivery.hooks import load_authorities, recording
from watchtower.notify.delivery.recorder import Proof, Rehearsal
from watchtower.notify.message import Message, direct
from watchtower.notify.providers.mail.channel import Mail
from watchtower.notify.providers.slack.channel import Slack
from watchtower.outbound import files, patches
from watchtower.outbound.blocking import Dialler
from watchtower.outbound.failures import CaFileError, why_failed
from watchtower.outbound.proxies import proxy_for, resolved_here

_FIXED_URL: Final = re.compile(r"https?://[a-z0-9.-]+(?=/|$)")
_DOCUMENTATION: Final = ("service_url", "setup_url")


def prepare(settings: Settings) -> set[str]:
    """The hosts that sending will resolve. Reads the CA files that it needs, so it may block for seconds."""
    patches.install()
    message = _sample(settings)
    pings = (settings.watchdog.ping, settings.watchdog.peer_pings.get(settings.me))
    hosts = {host for url in pings if url is not None for host in resolved_here(url.reveal())}
    for channel in settings.channels.values():
        with suppress(DeliveryError):  # the dispatcher logs an unusable channel
            hosts |= _prepare(channel, message)
    return hosts


class Destination(NamedTuple):
    """Where a channel connects to."""

    host: str
    port: int
    is_http: bool


def direct_destinations(settings: Settings) -> list[Destination]:
    """Those of the HTTP and mail channels that use no proxy. It may block for seconds."""
    patches.install()
    message, found = _sample(settings), list[Destination]()
    for channel in settings.channels.values():
        with suppress(DeliveryError, ValueError):  # the dispatcher logs an unusable channel
            with recording(Rehearsal()):
                plugin = channels.build(channel)
            if isinstance(plugin, Mail) and plugin.smtp_host and plugin.port:
                found.append(Destination(plugin.smtp_host, int(plugin.port), is_http=False))
            elif channels.proof_of(plugin) is not Proof.NONE:
                urls = (url for url in transport.rehearse(channel, message) if not proxy_for(url))
                found += (Destination(*one, is_http=True) for one in map(url_endpoint, urls) if one)
    return list(dict.fromkeys(found))


class _Connecting(Rehearsal):
    """Lets the first request connect, through the proxy and with TLS. The fence stops its first byte."""

    def admit_request(self, url: str) -> None:
        """Stop every later request."""
        if self.exchanges:
            super().admit_request(url)


def try_connection(settings: Settings, channel: Channel, timeout_s: float) -> Trouble | None:
    """Try to connect to the channel, blocking the thread.

    Returns None if only sending a message could test the channel.
    """
    patches.install()
    trial = _Connecting()
    until_s = time.monotonic() + timeout_s
    trial.ca_file = channel.ca_file
    trial.dialler = Dialler(lambda: time.monotonic() < until_s)
    try:
        with recording(Rehearsal()):
            plugin = channels.build(channel)
        if isinstance(plugin, Mail) and plugin.smtp_host:
            # Do not log in, because a few failed logins can lock the account.
            trial.dialler.connect(
                plugin.smtp_host, int(plugin.port or 0), timeout_s, is_verified=not plugin.is_plaintext
            ).close()
            return Trouble()
    except DeliveryError:
        return Trouble(Why.OTHER, "its URL is not usable")
    except OSError as error:
        return Trouble(why_failed(error), phrase(error))
    if channels.proof_of(plugin) is not Proof.NONE:
        transport.rehearse(channel, _sample(settings), trial)
    if trial.last.is_fenced:
        return Trouble()
    return Trouble(trial.last.why, trial.last.error) if trial.last.error else None


def _sample(settings: Settings) -> Message:
    return direct(settings=settings, kind="test", title="Test", lines=(), delivery_id="0", at_wall=0.0)


def _prepare(channel: Channel, message: Message) -> set[str]:
    with recording(Rehearsal()):  # without the plugin's warnings, which would be repeated each time
        plugin: Any = channels.build(channel)
    if channels.proof_of(plugin) is Proof.NONE:
        if isinstance(plugin, Mail) and not plugin.is_plaintext:
            with suppress(CaFileError):  # it is logged, and named by each attempt
                files.authorities(also=channel.ca_file)
        return _hosts_without_http(plugin)
    # Only the plugin knows its URL: most have fixed hosts, which depend on a region or a mode.
    urls = transport.rehearse(channel, message)
    fixed = _fixed_urls(plugin)
    is_hosted = any(url.startswith(f"{one}/") for url in urls for one in fixed)
    # FCM reads its login URL from a key file.
    if "fcm" in plugin.schemas() or (is_hosted and not isinstance(plugin, Slack)):
        urls += fixed  # the first request may be a login at another host
    if any(url.startswith("https:") for url in urls):
        with suppress(CaFileError):  # as above
            load_authorities(channel.ca_file)
    return {host for url in urls for host in resolved_here(url)}


def _fixed_urls(plugin: Any) -> list[str]:
    """Scheme and host of the URLs that the class of a plugin declares."""
    values = (getattr(type(plugin), name) for name in dir(type(plugin)) if name not in _DOCUMENTATION)
    return [found[0] for value in values if isinstance(value, str) and (found := _FIXED_URL.match(value))]


def _hosts_without_http(plugin: Any) -> set[str]:
    if hasattr(plugin, "smtp_host"):
        # apprise's own mail plugins greet with the address of this host's name.
        return {plugin.smtp_host} | (set() if isinstance(plugin, Mail) else {socket.gethostname()})
    if hasattr(plugin, "xmpp_host"):
        from watchtower.notify.providers import xmpp  # noqa: PLC0415 - plugins are loaded when they are used

        return {xmpp.host_of(plugin)}
    if "nostr" in plugin.schemas():
        return {urlsplit(relay).hostname or "" for relay in plugin.relays}
    if "aprs" in plugin.schemas():
        from apprise.plugins.aprs import APRS_LOCALES  # noqa: PLC0415 - plugins are loaded when they are used

        return {APRS_LOCALES[plugin.locale]}
    # In other URLs, a token may take the place of the host.
    return {plugin.host} if any("{host}" in template for template in plugin.templates) else set()
