"""A channel is what its plugin is, however its URL is spelled. Nothing is sent."""

from __future__ import annotations

import pytest

from watchtower.config import providers, schema
from watchtower.config.urls import parse_channel_url
from watchtower.core.schema.channel_kinds import traits_of
from watchtower.core.settings import Channel
from watchtower.errors import DeliveryError
from watchtower.notify import channels
from watchtower.notify.providers import pagers

KEY = "0123456789abcdef" * 2
SPLUNK = f"https://alert.victorops.com/integrations/generic/20131114/alert/{KEY}/ops"
TEAMS = f"workflows/{KEY}/triggers/manual/paths/invoke?api-version=1&sig={KEY}"
TWILIO = f"twilio://AC{KEY}:{KEY}@15551230000/15551230001"
PASTED = (
    SPLUNK,
    f"https://api.eu.squadcast.com/v2/incidents/api/{KEY}",
    f"https://api.incident.io/v2/alert_events/http/01ABCDEF?token={KEY}",
    f"https://signals.firehydrant.com/v1/process/{KEY}",
    f"HTTPS://Hooks.Slack.com/services/T1/B1/{KEY}",
    f"https://hooks.slack-gov.com/services/T1/B1/{KEY}",
    f"https://discordapp.com/api/webhooks/4174216298/{KEY}",
    f"https://api.fluxer.app/v1/webhooks/4174216298/{KEY}",
    f"https://chat.googleapis.com/v1/spaces/AB/messages?key={KEY}&token={KEY}",
    f"https://prod-01.westus.logic.azure.com:443/{TEAMS}",
    f"https://a.b.environment.api.powerplatform.com:443/powerautomate/automations/direct/{TEAMS}",
    f"https://webexapis.com/v1/webhooks/incoming/{KEY * 3}",
)


def channel(url: str, **fields) -> Channel:
    return schema._channel(parse_channel_url(url), **fields)


def test_a_pasted_url_has_the_scheme_of_its_plugin() -> None:
    for one in map(channel, PASTED):
        plugin = channels.build(one)
        assert one.schema in plugin.schemas()
        assert one.traits.has_pages is pagers.is_joined(plugin) is (not one.traits.is_read_later)


def test_the_tables_agree_with_the_installed_plugins() -> None:
    for plugin in channels._all_plugins().plugins():
        schemes = plugin.schemas(plugin)
        takes_pasted = "parse_native_url" in vars(plugin) and "wechat" not in schemes  # it always declines
        assert bool(schemes & providers.DOMAINS.keys()) is takes_pasted, schemes
        assert len({traits_of(scheme) for scheme in schemes}) == 1, schemes


def test_other_urls_keep_their_scheme() -> None:
    for url in ("https://notslack.com/x", "https://slack.com.example/x", "https://slack.com@example.com/"):
        assert channel(url).schema == "https"
    assert channel(SPLUNK, format="alertmanager").schema == "jsons"
    with pytest.raises(DeliveryError, match="this https:// URL"):
        channels.validate(channel("https://hooks.slack.com/wrong"))


def test_a_pasted_pager_has_pages() -> None:
    assert channel(SPLUNK).traits.has_pages


def test_a_channel_that_always_rings_gets_recoveries_only_on_request() -> None:
    for url in (
        f"{TWILIO}?method=Call",
        "https://api.callmebot.com/start.php?user=@jane",
        f"https://api.spike.sh/v1/alerts/{KEY}",
        f"betterstack://{KEY}/ops@example.com",
    ):
        assert (channel(url).resolved, channel(url, resolved=True).resolved) == (False, True)
    for url in (TWILIO, SPLUNK, f"betterstack://{KEY}@logs.example.com"):
        assert channel(url).resolved
