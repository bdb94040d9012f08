"""Turns the alerting providers of Gatus into the URLs of channels, one for each recipient."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final
from urllib.parse import quote

from watchtower.config.urls import webhook_url
from watchtower.importers.channel_urls import (
    NTFY_PRIORITIES,
    PUSHOVER_PRIORITIES,
    mail_url,
    slack_compatible,
    with_options,
)
from watchtower.importers.gatus.source import GatusSection
from watchtower.importers.result import CannotImport
from watchtower.importers.variables import MARKER, marker

_SLACK: Final = "https://hooks.slack.com/services/"
_WITHOUT_TLS: Final = ("gotify:", "json:", "mailto:", "matrix:", "mmost:", "ntfy:", "signal:")


class Provider:
    """The conversion of one provider, with its overrides applied. `lost` is for the report."""

    def __init__(self, source: GatusSection) -> None:
        self._source = source
        self.lost: list[str] = []

    def urls(self, kind: str) -> list[str]:
        """The channel URLs. Raises CannotImport if the provider is unknown or incomplete."""
        builders: dict[str, Callable[[], str | list[str]]] = {
            "custom": self._custom,
            "discord": self._discord,
            "email": self._email,
            "googlechat": self._webhook,
            "gotify": self._gotify,
            "ilert": lambda: f"ilert://{self._part('integration-key')}",
            "incident-io": lambda: f"incidentio://{self._last_of('url')}/{self._part('auth-token')}",
            "matrix": self._matrix,
            "mattermost": self._mattermost,
            "n8n": lambda: self._json("webhook-url", {}),
            "ntfy": self._ntfy,
            "opsgenie": self._opsgenie,
            "pagerduty": self._pagerduty,
            "pushover": self._pushover,
            "signal": self._signal,
            "signl4": lambda: f"signl4://{self._part('team-secret')}",
            "slack": lambda: self._slack(self._webhook()),
            "teams-workflows": self._webhook,
            "telegram": self._telegram,
            "twilio": lambda: "twilio://{}:{}@{}/{}".format(*map(self._part, ("sid", "token", "from", "to"))),
            "zapier": lambda: self._json("webhook-url", {}),
        }
        if kind not in builders:
            raise CannotImport(
                "this provider is not converted; find its URL at https://appriseit.com/services/"
            )
        try:
            built = builders[kind]()
        except ValueError:
            raise CannotImport("its URL is not valid") from None
        urls = [built] if isinstance(built, str) else built
        is_insecure = self._source.section("client").flag("insecure") | self._source.flag("insecure")
        if is_insecure and not all(url.startswith(_WITHOUT_TLS) for url in urls):
            self.lost.append("`insecure`: certificates of channels are always verified; install the CA")
        return urls

    def _part(self, key: str) -> str:
        return quote(self._source.required(key), safe="")

    def _webhook(self) -> str:
        return self._source.required("webhook-url")

    def _last_of(self, key: str) -> str:
        return self._server("", key).rpartition("/")[2]

    def _server(self, scheme: str, key: str, default: str = "") -> str:
        """An http(s) URL with `scheme` in place of `http`."""
        url = (self._source.text(key) or default or self._source.required(key)).strip()
        if MARKER.match(url):
            variable = url[: url.index("x") + 1]
            without = "`https://` and `/hooks`" if scheme == "mmost" else "`https://`"
            wanted = f"the address without {without}" if scheme else "only the last part of the URL"
            self.lost.append(f"{variable} must now hold {wanted}")
            url = f"https://{url}"
        if not url.startswith(("http://", "https://")):
            raise CannotImport(f"`{key}` is not an http(s) URL")
        return scheme + (url if scheme == "json" else url.rstrip("/")).removeprefix("http")

    def _unmasked(self, secret: str, variable: str, sample: str) -> str:
        """Published examples have asterisks for secrets, which no channel accepts."""
        if "***" not in secret:
            return secret
        self.lost.append(f"its secret is only asterisks: nothing is delivered until {variable} is set")
        return marker(f"{variable}:-{sample}")

    def _slack(self, url: str) -> str:
        if MARKER.match(url):
            return url
        if other := slack_compatible(url):
            return other
        if not url.startswith(_SLACK):
            raise CannotImport("its webhook is not under hooks.slack.com/services")
        sample = "T00000000/B00000000/" + "X" * 24
        return "slack://" + self._unmasked(url.removeprefix(_SLACK), "SLACK_TOKENS", sample)

    def _discord(self) -> str:
        url, found, tokens = self._webhook().partition("/api/webhooks/")
        tokens = self._unmasked(tokens, "DISCORD_TOKENS", "0" * 18 + "/" + "X" * 24)
        return "discord://" + tokens.replace("thread_id=", "thread=") if found else url

    def _pagerduty(self) -> str:
        return "pagerduty://" + self._unmasked(self._source.required("integration-key"), "PD_KEY", "0" * 32)

    def _opsgenie(self) -> str:
        priority, tags = self._source.text("priority"), ",".join(self._source.texts("tags"))
        return with_options(f"opsgenie://{self._part('api-key')}", priority=priority, tags=tags)

    def _email(self) -> list[str]:
        source = self._source
        sender, password, port = source.required("from"), source.text("password"), source.count("port") or 587
        user = (source.text("username") or sender) if password else ""
        is_plain = not password and port not in (465, 587)
        if is_plain:
            self.lost.append("mail is sent without TLS; write mailtos:// if the server has STARTTLS")
        if MARKER.search(source.text("to")):
            self.lost.append("a variable in `to` must hold one address")
        host = source.required("host")
        return [
            mail_url(
                host,
                port,
                security="none" if is_plain else "tls" if port == 465 else "starttls",
                user=user,
                password=password,
                sender=sender,
                to=to,
            )
            for to in filter(None, map(str.strip, source.required("to").split(",")))
        ]

    def _mattermost(self) -> str:
        url = re.sub(r"/hooks(?=/[^/]+$)", "", self._server("mmost", "webhook-url"))
        return with_options(url, channel=self._source.text("channel"))

    def _gotify(self) -> str:
        url = f"{self._server('gotify', 'server-url')}/{self._part('token')}"
        return with_options(url, priority=self._source.text("priority"))

    def _matrix(self) -> str:
        server = self._server("matrix", "server-url", "https://matrix-client.matrix.org")
        return with_options(
            f"{server}/{self._part('internal-room-id')}", token=self._source.required("access-token")
        )

    def _ntfy(self) -> str:
        url = f"{self._server('ntfy', 'url', 'https://ntfy.sh')}/{self._part('topic')}"
        if url.count("/") > 3:
            raise CannotImport("an ntfy server below a path is not supported")
        if self._source.text("token"):
            url = with_options(url.replace("://", f"://{self._part('token')}@", 1), auth="token")
        priority = NTFY_PRIORITIES.get(self._source.count("priority"), "")
        click, email = self._source.text("click"), self._source.text("email")
        return with_options(url, mode="private", priority=priority, click=click, email=email)

    def _pushover(self) -> str:
        url = f"pover://{self._part('user-key')}@{self._part('application-token')}"
        priority = PUSHOVER_PRIORITIES.get(self._source.count("priority"), "")
        return with_options(
            url, priority=priority, sound=self._source.text("sound"), to=self._source.text("device")
        )

    def _signal(self) -> list[str]:
        url = f"{self._server('signal', 'api-url').removesuffix('/v2/send')}/{self._part('number')}"
        return [f"{url}/{quote(to, safe='')}" for to in self._source.texts("recipients")]

    def _telegram(self) -> str:
        if self._source.text("api-url").rstrip("/") not in ("", "https://api.telegram.org"):
            raise CannotImport("only api.telegram.org is supported")
        url = f"tgram://{self._source.required('token')}/{self._part('id')}/"
        return with_options(url, topic=self._source.text("topic-id"))

    def _custom(self) -> str:
        url, method = self._source.required("url"), self._source.text("method") or "GET"
        self._source.take("body")
        if url.startswith(_SLACK):
            self.lost.append("its custom text is left out: Slack gets the standard message")
            return self._slack(url)
        headers = self._source.section("headers")
        sent = {
            name: text
            for name in headers.content
            if (text := headers.text(name)) and name.lower() != "content-type"
        }
        if re.search(r"\[(?:ALERT|ENDPOINT|RESULT)_", url):
            raise CannotImport("placeholders in the URL of a channel are not supported")
        return with_options(self._json("url", sent), method="" if method == "POST" else method)

    def _json(self, key: str, headers: dict[str, str]) -> str:
        self.lost.append("the body is watchtower's own JSON: change the receiver to read it")
        return webhook_url(self._server("json", key), headers)
