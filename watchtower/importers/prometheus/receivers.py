"""The integrations of Alertmanager's receivers as URLs of channels."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from email.utils import getaddresses
from typing import Any, Final
from urllib.parse import quote, urlsplit

from watchtower.config.urls import webhook_url
from watchtower.importers.channel_urls import (
    mail_url,
    placeholder,
    slack_compatible,
    with_options,
)
from watchtower.importers.prometheus.values import authorization, header_values, secret, time_within
from watchtower.importers.result import CannotImport, Result
from watchtower.importers.section import Section, key_list
from watchtower.importers.text import slug, user_info
from watchtower.importers.validation import channel_error
from watchtower.importers.variables import MARKER, marker, shown

_WITHOUT_ENDS: Final = ("email", "slack", "wechat", "rocketchat")
"""The integrations for which `send_resolved` is off by default."""


@dataclass
class _Integration:
    own: Section
    shared: Section
    receiver: str
    keys: dict[str, Any] = field(default_factory=dict)
    """Those of the channel, beside its URL."""
    lost: list[str] = field(default_factory=list)

    def get(self, key: str, global_key: str = "") -> str:
        """A value that is the same for every alert."""
        value = secret(self.own, key) or secret(self.shared, global_key)
        if "{{" in value and "password" not in key:
            raise CannotImport(f"`{key}` is a template; write a channel and a route for each of its values")
        return value

    def need(self, key: str, global_key: str = "") -> str:
        if not (value := self.get(key, global_key)):
            raise CannotImport(f"it has no `{key}`")
        return value

    def token(self, value: str) -> str:
        """A part of a URL. A placeholder like `<team-key>` becomes a variable."""
        if not re.fullmatch(r"<[A-Za-z][\w -]*>", value):
            return _quoted(value, ":")
        variable = slug(value).upper().replace("-", "_")
        self.lost.append(f"its key is a placeholder: nothing is delivered until {variable} is set")
        return marker(f"{variable}:-{slug(value).replace('-', ''):0>32}")

    def client(self) -> Section:
        return (self.own if "http_config" in self.own.content else self.shared).section("http_config")


class Receivers:
    """Makes the channels. Receivers share those that are equal. `shared` is the section `global`."""

    def __init__(self, shared: Section, result: Result) -> None:
        self._shared = shared
        self._result = result
        self._known: dict[str, str] = {}

    def add(self, receiver: Section) -> tuple[str, ...]:
        """Add a channel for each integration and recipient, and return their keys."""
        name, keys = receiver.text("name"), list[str]()
        # The operator puts the namespace and the object in front.
        short = shown(name).rpartition("/")[2]
        kinds = [key.removesuffix("_configs") for key in receiver.content if key.endswith("_configs")]
        for kind in kinds:
            for own in receiver.sections(f"{kind}_configs"):
                one = _Integration(own, self._shared, name)
                for url in self._urls(kind, one):
                    keys.append(self._channel(f"{short}-{kind}" if kinds[1:] else short, kind, url, one))
        if unread := key_list(receiver.unread()):
            self._result.lose("receiver", name, f"no equivalent of {unread}")
        return tuple(dict.fromkeys(keys))

    def _urls(self, kind: str, one: _Integration) -> list[str]:
        try:
            if not one.own.flag("send_resolved", default=kind not in _WITHOUT_ENDS):
                one.keys["resolved"] = False
            urls = _KINDS.get(kind, _unknown)(one)
            if one.own.seconds("timeout"):
                one.keys["timeout"] = time_within(one.own, "timeout", (1, 300), self._result)
        except (CannotImport, ValueError) as error:
            reason = str(error) if isinstance(error, CannotImport) else "its address is not valid"
            self._result.skip("channel", f"{one.receiver} ({kind})", reason)
            return [""]
        unread = [key.replace(f"{kind}_configs.", "", 1) for key in one.own.unread()]
        templates = [key for key in unread if "{{" in str(one.own.content.get(key))]
        if templates:
            one.lost.append(f"Go templates are not converted: {key_list(templates)}")
        if others := [key for key in unread if key not in templates]:
            one.lost.append(f"not carried over: {key_list(others)}")
        return urls

    def _channel(self, name: str, kind: str, url: str, one: _Integration) -> str:
        result, identity = self._result, repr((url or (kind, one.own.content), one.keys))
        if identity not in self._known:
            if url and (reason := channel_error("imported", result.variables.restore(url))):
                result.skip("channel", f"{one.receiver} ({kind})", reason)
                url = ""
            if not url:
                url = placeholder(kind)
                one.keys.pop("headers", None)
            channel = result.variables.restore({"url": url, **one.keys} if one.keys else url)
            self._known[identity] = result.add_channel(name, channel)
        else:
            result.note("Receivers with the same address share a channel, named after the first of them.")
        if one.lost:
            result.lose("channel", self._known[identity], "; ".join(one.lost))
        return self._known[identity]


def _quoted(value: str, safe: str = "") -> str:
    return quote(value, safe=safe)


def _unknown(_: _Integration) -> list[str]:
    raise CannotImport("this integration is not converted; find its URL at https://appriseit.com/services/")


def _email(one: _Integration) -> list[str]:
    host, _, port = one.need("smarthost", "smtp_smarthost").rpartition(":")
    if not host:
        host, port = port, ""
    if MARKER.search(port or host):
        one.lost.append("its port is in a variable; for port 465 add `mode=ssl` to the URL")
    if MARKER.search(one.need("to")):
        one.lost.append("a variable in `to` must hold one address")
    is_required = one.own.flag("require_tls", default=one.shared.flag("smtp_require_tls", default=True))
    is_implicit = one.shared.flag("smtp_force_implicit_tls", default=port == "465")
    is_implicit = one.own.flag("force_implicit_tls", default=is_implicit)
    security = "tls" if is_implicit else "starttls" if is_required else "none"
    password = one.get("auth_password", "smtp_auth_password") or one.get("auth_secret", "smtp_auth_secret")
    user, sender = one.get("auth_username", "smtp_auth_username"), one.need("from", "smtp_from")
    urls = []
    for _, to in getaddresses([one.need("to").strip(", ")]):
        if not to:
            raise CannotImport("`to` is not a list of addresses")
        url = mail_url(
            host, port, security=security, user=user, password=user and password, sender=sender, to=to
        )
        if not port:
            url = url.replace(f"smtp={host}&", "")  # This option takes no port.
        urls.append(with_options(url, ehlo=one.get("hello", "smtp_hello")))
    return urls


def _pagerduty(one: _Integration) -> list[str]:
    key = one.token(one.get("routing_key") or one.need("service_key"))
    return [f"pagerduty://{key}" + _region(one.get("url", "pagerduty_url"), "pagerduty.com")]


def _region(url: str, domain: str) -> str:
    host = urlsplit(url).hostname or ""
    if url and not host.endswith(f".{domain}"):
        raise CannotImport(f"its server is not one of {domain}")
    return "?region=eu" if ".eu." in host else ""


def _opsgenie(one: _Integration) -> list[str]:
    key = one.token(one.need("api_key", "opsgenie_api_key"))
    return [f"opsgenie://{key}/" + _region(one.get("api_url", "opsgenie_api_url"), "opsgenie.com")]


def _slack(one: _Integration) -> list[str]:
    url = one.get("api_url", "slack_api_url")
    token = one.get("app_token", "" if one.get("api_url") else "slack_app_token")
    # The operator has every URL in a Secret. Only that of a bot comes with a token.
    is_bot = MARKER.fullmatch(url) and "http_config" in one.own.content
    if not token and (is_bot or url == "https://slack.com/api/chat.postMessage"):
        token = authorization(one.client()).removeprefix("Bearer ")
    if token:
        channel = one.need("channel")
        mark = "+" if re.fullmatch(r"[CGD][A-Z0-9]{7,}", channel) else ""
        return [f"slack://{_quoted(token)}/{_quoted(mark + channel)}"]
    if MARKER.fullmatch(url):
        one.lost.append("unless it is Slack's, its URL must now be discord://ID/TOKEN or mmosts://HOST/KEY")
    return _chat_webhook(one, url)


def _chat_webhook(one: _Integration, url: str) -> list[str]:
    channel = one.own.text("channel")
    if "{{" in channel:
        one.lost.append("`channel` is a template: messages go to the webhook's own channel")
        channel = ""
    if MARKER.fullmatch(url):
        return [with_options(url, to=channel)]
    if found := re.fullmatch(rf"(https?://.+)/services/(\w+/\w+/\w+|{MARKER.pattern})/?", url):
        server = "" if found[1] == "https://hooks.slack.com" else f"?server={_quoted(found[1])}"
        return [f"slack://{found[2]}/{_quoted(channel)}{server}"]
    if other := slack_compatible(url, channel):
        return [other]
    raise CannotImport("its address is not that of a webhook of Slack, Mattermost, Rocket.Chat or Discord")


def _mattermost(one: _Integration) -> list[str]:
    if MARKER.fullmatch(url := one.need("webhook_url", "mattermost_webhook_url")):
        one.lost.append("its variable or file must now hold mmosts://HOST/KEY")
    return _chat_webhook(one, url)


def _webhook(one: _Integration) -> list[str]:
    one.keys |= {"format": "alertmanager", "receiver": one.receiver}
    if (most := one.own.text("max_alerts", "0")) != "0":
        one.keys["max_alerts"] = int(most) if most.isdecimal() else most
    url, client = one.need("url"), one.client()
    if one.own.content.get("payload") or client.content.get("oauth2"):
        raise CannotImport("a channel has no equivalent of `payload` and `oauth2`")
    token, basic, given = (
        one.get("alert_source_token"),
        client.section("basic_auth"),
        client.section("http_headers"),
    )
    headers = {name: ", ".join(header_values(given, name)) for name in given.content}
    if header := f"Bearer {token}" if token else authorization(client):
        headers["Authorization"] = header
    user, password, tls = secret(basic, "username"), secret(basic, "password"), client.section("tls_config")
    if tls.flag("insecure_skip_verify") and not url.startswith("http:"):
        one.lost.append("certificates of channels are always verified: name the authority in `ca`")
    if not MARKER.match(url) and urlsplit(url).scheme not in {"http", "https"}:
        raise CannotImport("its URL is not http(s)")
    # In the query of a URL, the value of a variable would have to be escaped.
    if headers and (MARKER.match(url) or any(map(MARKER.search, headers.values()))):
        one.keys["headers"], headers = headers, {}
    if not MARKER.match(url):
        return [webhook_url(url, headers).replace("://", f"://{user_info(user, password)}", 1)]
    if user or password:
        one.keys["login"] = f"{user}:{password}"
    return [url]


def _telegram(one: _Integration) -> list[str]:
    _region(one.get("api_url", "telegram_api_url"), "telegram.org")
    token, thread = _quoted(one.need("bot_token", "telegram_bot_token"), ":"), one.get("message_thread_id")
    topic = f"?topic={_quoted(thread)}" if thread else ""
    return [f"tgram://{token}/{_quoted(one.need('chat_id'))}/{topic}"]


def _pushover(one: _Integration) -> list[str]:
    user, token = one.token(one.need("user_key")), one.token(one.need("token"))
    priority = one.own.text("priority")
    if not re.fullmatch(r"-?[012]", priority):
        firing = re.match(r'\{\{-? *if eq \.Status "firing" *-?\}\}(-[12]|[01])\{\{', priority)
        was = "one that depends on the alert" if priority else "`emergency` while it fires"
        priority = firing[1] if firing else "high"
        one.lost.append(f"the priority is `{priority}` for every message, not {was}")
    sound = "" if "{{" in str(one.own.content.get("sound")) else one.get("sound")
    return [
        with_options(f"pover://{user}@{token}/{_quoted(one.get('device'))}", priority=priority, sound=sound)
    ]


def _victorops(one: _Integration) -> list[str]:
    _region(one.get("api_url", "victorops_api_url"), "victorops.com")
    key = one.token(one.need("api_key", "victorops_api_key"))
    return [f"victorops://{_quoted(one.need('routing_key'))}@{key}"]


def _native(one: _Integration) -> list[str]:
    """Apprise knows these providers by the address of their webhook."""
    return [one.get("api_url") or one.need("webhook_url")]


_KINDS: Final[dict[str, Callable[[_Integration], list[str]]]] = {
    "discord": _native,
    "email": _email,
    "incidentio": _webhook,
    "mattermost": _mattermost,
    "msteams": _native,
    "msteamsv2": _native,
    "opsgenie": _opsgenie,
    "pagerduty": _pagerduty,
    "pushover": _pushover,
    "slack": _slack,
    "telegram": _telegram,
    "victorops": _victorops,
    "webhook": _webhook,
}
