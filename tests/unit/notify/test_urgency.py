"""The priority, sound and mentions in the requests of real plugins. No request is sent."""

from __future__ import annotations

import re
from unittest.mock import patch

import pytest
import requests
from msgspec.structs import replace
from support.notify import digests
from support.notify.samples import SAMPLES

from watchtower.core.secret import Secret
from watchtower.core.settings import Channel
from watchtower.notify import channels
from watchtower.notify.delivery import transport
from watchtower.notify.message import Message
from watchtower.notify.messages import plain_form
from watchtower.notify.providers.catalog import provider_of

KEY = "0123456789abcdef" * 2
JIRA, NTFY, PUSHOVER = f"jira://{KEY}", "ntfy://127.0.0.1/topic", f"pover://{KEY[:30]}@{KEY[:30]}"
LOUD = (
    (f"{PUSHOVER}?priority=emergency", "priority=2", "priority=-1"),
    (f"{PUSHOVER}?priority=low&sound=siren", "sound=siren", "priority=-2"),
    (f"{NTFY}?priority=urgent", "Priority: max", "Priority: low"),
    (f"gotify://127.0.0.1/{KEY}?priority=max", "priority: 10", "priority: 3"),
    (f"prowl://{KEY}01234567?priority=critical", "priority=2", "priority=-1"),
    (f"psafer://{KEY}?priority=urgent", "pr=2", "pr=-1"),
    (f"bark://127.0.0.1/{KEY}?level=urgent", "level: critical", "level: passive"),
    (f"bark://127.0.0.1/{KEY}?call=yes", "call: ", ""),
    (f"discord://4174216298/{KEY}?ping=@everyone", "@everyone", ""),
    (f"guilded://4174216298/{KEY}?tts=yes", "tts: true", "tts: false"),
    (f"fluxer://4174216298/{KEY}?ping=@here", "@here", ""),
    (f"dingtalk://{KEY}/15551230001", "15551230001", ""),
    (f"mastodon://{KEY}@127.0.0.1?ping=@jane&visibility=public", "@jane", ""),
    (f"telegram://123456789:{KEY}/12315544", "disable_notification: false", "disable_notification: true"),
)
"""A URL, what only the request of an alert has, and what that of a recovery has."""


def channel(url: str) -> Channel:
    return Channel(name="phone", url=Secret(url), schema=url.partition(":")[0])


def request(url: str, message: Message) -> str:
    """The headers and body of the first request, without quotes."""
    with patch.object(requests.Session, "send", side_effect=requests.ConnectionError) as send:
        transport.rehearse(channel(url), message)
    first = send.call_args_list[0].args[0]
    return f"{first.headers} {first.body}".replace('"', "").replace("'", "")


def test_a_word_for_high_urgency_sends_it() -> None:
    alert = SAMPLES["down"]()
    for url in (JIRA, f"opsgenie://{KEY}", f"squadcast://{KEY}"):
        for word, sent in {"emergency": "P1", "Critical": "P1", "max": "P1", "high": "P2"}.items():
            assert f"priority: {sent}" in request(f"{url}?priority={word}", alert)
            assert "priority" not in "".join(channels.cautions(channel(f"{url}?priority={word}")))


def test_a_misleading_priority_is_kept_with_a_warning() -> None:
    for url, sent, warning in (
        (f"{JIRA}?priority=low", "priority: P1", "is sent as P1"),
        (f"{JIRA}?priority=medium", "priority: P2", "is sent as P2"),
        (f"{PUSHOVER}?priority=medium", "priority=-1", "may wake nobody"),
        (f"{NTFY}?priority=10", "Priority: min", "may wake nobody"),
    ):
        assert sent in request(url, SAMPLES["down"]())
        assert warning in "".join(channels.cautions(channel(url)))


@pytest.mark.parametrize(
    "url", [JIRA, f"{JIRA}?priority=P5", f"{NTFY}?priority=5", f"{PUSHOVER}?priority=-1"]
)
def test_a_documented_priority_gets_no_warning(url: str) -> None:
    assert not list(channels.cautions(channel(url)))


@pytest.mark.parametrize(
    ("sample", "changes", "pushover", "ntfy"),
    [
        ("down", {}, 1, ["high"]),
        ("down", {"severity": "warning"}, 0, []),
        ("down", {"severity": "info"}, -1, ["low"]),
        ("down", {"severity": "info", "state": "DRILL"}, 1, ["high"]),
        ("unconfirmed_down", {}, 1, ["high"]),
        ("unconfirmed_down", {"severity": "info"}, 1, ["high"]),  # a member is critical
        ("no_majority", {}, 1, ["high"]),
        ("test", {"severity": "info"}, 0, []),
        ("revision", {}, 0, []),
        ("post", {}, 0, []),
        ("recovered", {}, -1, ["low"]),
    ],
)
def test_the_priority_follows_the_severity(sample, changes, pushover, ntfy) -> None:
    message = replace(SAMPLES[sample](), **changes)
    assert f"priority={pushover}&" in request(PUSHOVER, message)
    assert re.findall(r"X-Priority: (\w+)", request(NTFY, message)) == ntfy


@pytest.mark.parametrize("severity", ["critical", "info"])
def test_a_priority_in_the_url_is_for_every_severity(severity: str) -> None:
    message = replace(SAMPLES["down"](), severity=severity)
    assert "priority=0&" in request(f"{PUSHOVER}?priority=normal", message)
    assert "priority=2&" in request(f"{PUSHOVER}?priority=2", message)
    assert "Priority" not in request(f"{NTFY}?priority=default", message)


def test_a_recovery_rings_and_mentions_nobody() -> None:
    alerts = [SAMPLES[name]() for name in ("down", "unconfirmed_down")]
    ends = [SAMPLES[name]() for name in ("recovered", "unconfirmed_recovered", "majority_is_back", "missed")]
    ends += [digests.digest_of_recoveries(), plain_form.of_message(ends[0])]
    for url, loud, quiet in LOUD:
        for message in alerts:
            assert loud in request(url, message), url
        for message in ends:
            sent = request(url, message)
            assert loud not in sent, url
            assert quiet in sent, url


def test_every_plugin_with_such_options_is_known() -> None:
    """The exceptions close a page, or their priority only orders a queue or a list."""
    harmless = {"amqp", "exotel", "fcm", "smseagle", "vikunja"}
    harmless |= {"firehydrant", "ilert", "jira", "opsgenie", "pagertree", "squadcast"}
    scaled, loud = {"priority", "urgency", "level"}, {"sound", "ping", "tts", "critical", "urgent", "silent"}
    for plugin in channels._all_plugins().plugins():
        schemes, options = plugin.schemas(plugin), plugin.template_args.keys()
        if options & scaled:
            assert provider_of(plugin).scale or "amqp" in schemes, schemes
        if options & (scaled | loud):
            assert provider_of(plugin).quiet or schemes & {*harmless, "mastodon"}, schemes
        attributes = {name for base in plugin.__mro__[:2] for name in base.__init__.__code__.co_names}
        assert attributes >= set(provider_of(plugin).quiet), schemes
