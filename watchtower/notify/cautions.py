"""The warnings about channels for `check` and `apply`. Plugins are loaded, but the network is not used."""

from __future__ import annotations

from collections.abc import Iterator

from watchtower.core.alerting import mentions
from watchtower.core.settings import Channel, Settings
from watchtower.errors import DeliveryError
from watchtower.notify import channels
from watchtower.notify.delivery import transport
from watchtower.notify.delivery.hooks import recording
from watchtower.notify.delivery.recorder import Proof, Rehearsal
from watchtower.notify.message import direct
from watchtower.notify.providers.mail.channel import Mail
from watchtower.notify.providers.slack.channel import Slack
from watchtower.outbound import patches


def warnings(settings: Settings) -> list[str]:
    """All warnings. Each begins with the path of its key and has no full stop."""
    patches.install()
    found = []
    with recording(Rehearsal()):  # without apprise's own warnings, which quote the URL
        for name, channel in settings.channels.items():
            try:
                channels.validate(channel)
                found += [*_channel_warnings(channel, settings)]
            except DeliveryError as error:
                found.append(f"notify.{name}: this channel cannot be used: {error.why}")
    return [*found, *_unused_mentions(settings), *_people_without_id(settings), *_watchdog_warnings(settings)]


def is_slack(channel: Channel) -> bool:
    """True for a usable Slack channel, the only kind that mentions anybody."""
    patches.install()
    try:
        with recording(Rehearsal()):
            return isinstance(channels.build(channel), Slack)
    except DeliveryError:
        return False


def _channel_warnings(channel: Channel, settings: Settings) -> Iterator[str]:
    where = f"notify.{channel.name}"
    plugin = channels.build(channel)
    cautions = [*channels.cautions(channel)]
    yield from (f"{where}: {caution}" for caution in cautions)
    if isinstance(plugin, Mail):
        is_plaintext = plugin.is_plaintext
    elif channels.proof_of(plugin) is Proof.NONE:
        is_plaintext = False
        if channel.ca_file:
            fix = "remove it, and add the CA to the system's trust store"
            yield f"{where}.ca: it has no effect on {plugin.service_name}; {fix}"
    else:
        message = direct(settings=settings, kind="test", title="Test", lines=(), delivery_id="0", at_wall=0.0)
        urls = transport.rehearse(channel, message)
        is_plaintext = bool(urls) and not any(url.startswith("https:") for url in urls)
        if not urls and not cautions:
            fix = f"see {plugin.setup_url} for the recipient, key or file that it needs"
            yield f"{where}: {plugin.service_name} sends nothing with this URL; {fix}"
    if channel.ca_file and is_plaintext:
        fix = "use the scheme with TLS, as in mailtos:// or jsons://, or remove it"
        yield f"{where}.ca: it has no effect, because this channel does not use TLS; {fix}"


def _unused_mentions(settings: Settings) -> Iterator[str]:
    rules: dict[str, tuple[str, ...]] = {
        **{f"notify.{name}": (name,) for name, one in settings.channels.items() if one.mention},
        **{f"routes[{index}]": one.notify for index, one in enumerate(settings.routes) if one.mention},
    }
    slack = {name for name, one in settings.channels.items() if rules and is_slack(one)}
    for where, names in rules.items():
        if slack.isdisjoint(mentions.reached(names, settings)):
            fix = "move it to a Slack channel, or to a route that notifies one"
            yield f"{where}.mention: it reaches no Slack channel, so nobody is mentioned; {fix}"


def _people_without_id(settings: Settings) -> Iterator[str]:
    fix = 'add `slack_id` to this channel, from "Copy member ID" in the menu of the Slack profile'
    for rotation in mentions.mentioned_rotations(settings):
        for person in dict.fromkeys(settings.rotations[rotation].people):
            if not settings.channels[person].slack_id:
                yield f"notify.{person}: {person} cannot be mentioned while on call in {rotation}; {fix}"


def _watchdog_warnings(settings: Settings) -> Iterator[str]:
    watchdog = settings.watchdog
    urls = (url.reveal().lower() for url in (watchdog.ping, *watchdog.peer_pings.values()) if url)
    if watchdog.ca_file and not any(url.startswith("https:") for url in urls):
        yield "watchdog.ca: it has no effect, because no ping uses https://; remove it"
