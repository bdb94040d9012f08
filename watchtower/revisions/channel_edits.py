"""Edits of one channel: its URL from what a person pastes or fills in, and the alerts that go to it.

No error quotes what was typed, because a secret may have been pasted into any field.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final
from urllib.parse import quote, unquote, urlsplit

from watchtower.config.document import Parse, Scalar, as_list, find
from watchtower.config.masking import parsed
from watchtower.config.providers import apprise_url, plugin_scheme
from watchtower.config.urls import parse_channel_url, webhook_url
from watchtower.core.addresses import parse_endpoint
from watchtower.core.alerting import routing
from watchtower.core.keys import InvalidValue
from watchtower.core.revisions.editing import CHANNELS, KEPT, MAIL_SERVER, Alerts
from watchtower.core.rules.channels import read_by_people
from watchtower.core.settings import Settings
from watchtower.errors import ConfigError
from watchtower.notify import channels
from watchtower.notify.providers.mail.addresses import RECIPIENTS_MAX, entries, mailbox
from watchtower.outbound.proxies import is_loopback
from watchtower.revisions.service_edits import Content

MAIL_MODES: Final = {"STARTTLS": "starttls", "TLS": "ssl", "none": "insecure"}
_MAIL_URL: Final = re.compile(
    r"mailtos?://(?:(?P<user>[\w.~%-]+):(?P<password>[\w.~%-]+)@)?(?P<server>[\w.-]+|\[[0-9a-f:]+\])"
    r"(?::(?P<port>\d+))?/\?from=(?P<from>[\w.~%@-]+)&to=(?P<to>[\w.~%@-]+)"
    r"&mode=(?P<encryption>starttls|ssl|insecure)&smtp=[\w.:-]+"
)
"""A URL as `mail_url` writes it. Any other may have options for which the form has no field."""
_WITHOUT_SCHEME: Final = re.compile(r"[\w-]+(?:\.[\w-]+)+(?::\d+)?/")
_ESCAPED_REFERENCE: Final = re.compile(r"%24%7B[\w.%-]+?%7D")
_URL_MAX: Final = 4_096


def written_url(text: str, name: str, parse: Parse) -> str:
    """The URL of a channel with its secrets, or ""."""
    tree = parsed(text, parse)
    node = find(tree, (CHANNELS, name, "url"))
    return (node.written or "") if isinstance(node, Scalar) else ""


def pasted_url(text: str) -> str:
    """The channel URL for an address as its provider shows it. Raises ConfigError."""
    if not 0 < len(text) <= _URL_MAX:
        raise ConfigError("url: paste the address that the provider shows")
    url = apprise_url(f"https://{text}" if _WITHOUT_SCHEME.match(text) else text)
    if not url.lower().startswith(("http://", "https://")):
        return url
    try:
        scheme, secret = parse_channel_url(url.partition("?")[0])
    except InvalidValue as error:
        raise ConfigError(f"url: {error.what}; {error.fix}") from None
    host = urlsplit(url).hostname or ""
    if host.endswith((".webhook.office.com", "outlook.office.com")):
        raise ConfigError(
            "url: Office 365 connectors are not supported; make a webhook with Workflows in Teams"
        )
    if channels.has_plugin(url):
        return url
    if plugin_scheme(scheme, secret) != scheme:
        if "${" in url:
            return url
        raise ConfigError("url: this is not a whole webhook URL of that provider; copy it again")
    webhook = webhook_url(url, {})
    return _ESCAPED_REFERENCE.sub(lambda one: unquote(one[0]), webhook) if "${" in url else webhook


def shown_mail_fields(url: str) -> dict[str, str]:
    """The fields from which `mail_url` made this URL, without the password; else none."""
    fields = _mail_fields(url)
    # At some providers, one token is both the user and the password.
    secret = [key for key in ("user", "password") if fields and fields[key] == fields["password"] != ""]
    return fields | dict.fromkeys(secret, KEPT)


def _mail_fields(url: str) -> dict[str, str]:
    if not (match := _MAIL_URL.fullmatch(url)):
        return {}
    encryption = next(name for name, mode in MAIL_MODES.items() if mode == match["encryption"])
    return {key: unquote(text) for key, text in match.groupdict("").items()} | {"encryption": encryption}


def mail_url(old: str, changed: Mapping[str, str]) -> str:
    """The URL of a mail channel after a change of some fields, all taken literally. Raises ConfigError."""
    before = _mail_fields(old)
    fields = dict.fromkeys(_MAIL_URL.groupindex, "") | before | dict(changed)
    user, password = fields["user"], fields["password"]
    if password and any(fields[key] != before.get(key) for key in MAIL_SERVER):
        for key, text in reversed(shown_mail_fields(old).items()):
            if text == KEPT and key not in changed:
                raise ConfigError(f"{key}: type it again, because the server, port or encryption has changed")
    host, port = _server(fields["server"], fields["port"])
    mode = MAIL_MODES.get(fields["encryption"]) or ("ssl" if port == 465 else "starttls")
    if bool(user) != bool(password):
        raise ConfigError(f"{'password' if user else 'user'}: a login needs both a user and a password")
    if password and mode == "insecure" and not is_loopback(host):
        raise ConfigError("encryption: the password would be sent unencrypted; choose STARTTLS or TLS")
    fields["from"] = fields["from"] or user
    fields["to"] = _recipients(fields["to"])
    if mailbox(fields["from"]) is None:
        raise ConfigError("from: write one mail address, like ops@example.com")
    login = f"{quote(user, safe='')}:{quote(password, safe='')}@" if user else ""
    server = (f"[{host}]" if ":" in host else host) + (f":{port}" if port else "")
    # Without `smtp`, apprise would choose the server by the domain of the user.
    return (
        f"{'mailto' if mode == 'insecure' else 'mailtos'}://{login}{server}/"
        f"?from={quote(fields['from'], safe='@')}&to={quote(fields['to'], safe='@')}&mode={mode}&smtp={host}"
    )


def _recipients(text: str) -> str:
    """The typed recipients, separated by commas. Raises ConfigError."""
    typed = list(dict.fromkeys(entries(text))) if len(text) <= _URL_MAX else []
    if len(text) > _URL_MAX or len(typed) > RECIPIENTS_MAX:
        limits = f"{RECIPIENTS_MAX} recipients in {_URL_MAX:,} characters"
        raise ConfigError(f"to: at most {limits} fit; use a mailing list")
    for number, entry in enumerate(typed or [""], 1):
        if mailbox(entry) is None:
            which = f"recipient {number} is not valid; " if len(typed) > 1 else ""
            raise ConfigError(f"to: {which}write one mail address for each recipient, like ops@example.com")
    return ", ".join(typed)


def _server(server: str, port: str) -> tuple[str, int]:
    """The host and the port, which is 0 for the usual one."""
    if port and not (re.fullmatch("[0-9]{1,5}", port) and 0 < int(port) < 2**16):
        raise ConfigError("port: write a number from 1 to 65535")
    with suppress(InvalidValue):
        return parse_endpoint(server, default_port=int(port or 0))
    raise ConfigError("server: write a host name, like smtp.example.com")


def with_alerts(content: Content, name: str, alerts: Alerts, settings: Settings) -> Content:
    """`content` with the channel added to, or taken off, the lists of who is notified.

    A route or service that notifies no person is meant that way, and no other is left without a person.
    """
    people = read_by_people(settings)
    unread = settings.channels.keys() - {name, *people}

    def changed(names: list[str]) -> list[str]:
        new = [one for one in names if one != name] if alerts is Alerts.NONE else [*names, name]
        return names if unread.issuperset(new) else list(dict.fromkeys(new))

    def rule(entry: Any, key: str) -> Any:
        names = as_list(entry.get(key)) if isinstance(entry, dict) else []
        return entry if unread.issuperset(names) or changed(names) == names else entry | {key: changed(names)}

    content, defaults = dict(content), dict(content.get("defaults") or {})
    is_written = "alert" in defaults
    names = as_list(defaults.pop("alert")) if is_written else list(routing.by_default(settings))
    new = changed(names)
    if name in new and name not in content[CHANNELS]:
        # The next channel of the file would take over by itself, but it may be a dead man's switch.
        new = [one for one in new if one != name] + [one for one in people if one != name][:1]
    # The first channel gets the alerts without being named.
    if new != names and (is_written or (new and new != list(content[CHANNELS])[:1])):
        content["defaults"] = defaults | ({"alert": new} if new else {})
    if alerts is not Alerts.DEFAULT:
        if routes := content.get("routes"):
            content["routes"] = [rule(one, "notify") for one in routes]
        if services := content.get("services"):
            content["services"] = {key: rule(one, "alert") for key, one in services.items()}
    return content
