"""Validates channel URLs, builds an apprise plugin for each attempt, and redacts their secrets.

apprise's own retries, throttling, tags and redirects are disabled: the replicated outbox makes those
decisions. Error messages never contain a secret part of a URL.
"""

from __future__ import annotations

import base64
import difflib
import importlib
import logging
import re
import sys
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, partial
from typing import Any, Final
from urllib.parse import quote, quote_plus, unquote, urlsplit

from apprise import AppriseAsset
from apprise.exception import AppriseException
from apprise.manager_plugins import NotificationManager
from apprise.plugins.base import NotifyBase

from watchtower.core.secret import secrets_in
from watchtower.core.settings import PLACEHOLDER_SCHEMA, Channel, Settings
from watchtower.errors import DeliveryError
from watchtower.notify.delivery.claims import BUDGET_S, CONNECT_TIMEOUT_S, answer_s
from watchtower.notify.delivery.failures import own_fault
from watchtower.notify.delivery.recorder import Proof
from watchtower.notify.providers import catalog, pagers, recipients, urgency
from watchtower.notify.providers.mail.channel import Mail
from watchtower.notify.providers.mail.graph import Graph
from watchtower.notify.providers.mail.smtp import as_utf8
from watchtower.notify.providers.ntfy import Ntfy, login_in
from watchtower.notify.providers.pagers import Opsgenie, ServiceManagement
from watchtower.notify.providers.placeholder import Placeholder
from watchtower.notify.providers.plugin import Plugin
from watchtower.notify.providers.slack.channel import Slack
from watchtower.notify.providers.sns import Sns
from watchtower.notify.providers.twilio import Twilio
from watchtower.notify.providers.webhook import Webhook

log = logging.getLogger(__name__)

# apprise loads all 170 plugins for the first URL, which costs 0.3 s and 17 MiB. For these schemes only the
# plugin's own module is loaded: scheme -> (module, class).
MODULES: Final[Mapping[str, tuple[str, str]]] = {
    "slack": ("slack", "NotifySlack"),
    "mailto": ("email", "NotifyEmail"),
    "mailtos": ("email", "NotifyEmail"),
    "o365": ("office365", "NotifyOffice365"),
    "azure": ("office365", "NotifyOffice365"),
    "json": ("custom_json", "NotifyJSON"),
    "jsons": ("custom_json", "NotifyJSON"),
    "form": ("custom_form", "NotifyForm"),
    "forms": ("custom_form", "NotifyForm"),
    "pagerduty": ("pagerduty", "NotifyPagerDuty"),
    "opsgenie": ("opsgenie", "NotifyOpsgenie"),
    "tgram": ("telegram", "NotifyTelegram"),
    "discord": ("discord", "NotifyDiscord"),
    "ntfy": ("ntfy", "NotifyNtfy"),
    "ntfys": ("ntfy", "NotifyNtfy"),
    "gotify": ("gotify", "NotifyGotify"),
    "gotifys": ("gotify", "NotifyGotify"),
    "mmost": ("mattermost", "NotifyMattermost"),
    "mmosts": ("mattermost", "NotifyMattermost"),
    "workflow": ("workflows", "NotifyWorkflows"),
    "workflows": ("workflows", "NotifyWorkflows"),
    "sns": ("sns", "NotifySNS"),
    "twilio": ("twilio", "NotifyTwilio"),
    "pover": ("pushover", "NotifyPushover"),
}
_NATIVE_HOSTS: Final[Mapping[str, str]] = {
    "hooks.slack.com": "slack",
    "hooks.slack-gov.com": "slack",
    "discord.com": "discord",
    "discordapp.com": "discord",
}

_EVERYWHERE: Final = ("user", "password", "pass", "port")
"""Options that apprise takes on every URL without listing them."""
_ANY_MAIL: Final = Mail.__bases__[-1]
"""apprise's mail plugin. It and its subclasses accept the sender's `name` without listing it."""
_IN_THE_OUTBOX: Final = "watchtower retries and spaces deliveries itself"
_REFUSED: Final = {
    "retry": _IN_THE_OUTBOX,
    "wait": _IN_THE_OUTBOX,
    "optional": "it would count an undelivered alert as delivered",
    "cto": "watchtower sets the timeouts: set `timeout:` next to the channel's `url:`",
    "rto": "watchtower sets the timeouts: set `timeout:` next to the channel's `url:`",
    "cc": "list the recipients of SMTP and o365:// in to=; otherwise make one channel per recipient",
    "bcc": "make one channel per recipient and list the channels in `alert:`",
    "pgp": "watchtower cannot sign or encrypt mail",
    "wkd": "watchtower cannot sign or encrypt mail",
    "pgppub": "watchtower cannot sign or encrypt mail",
    "pgpprv": "watchtower cannot sign or encrypt mail",
    "template": "watchtower writes the message itself",
}
_REFUSED_VALUES: Final = {
    ("overflow", "split"): "an alert that is split into several messages could arrive incomplete",
    ("verify", "no"): "the alerts could be intercepted; specify the server's CA in `ca`",
    ("verify", "false"): "the alerts could be intercepted; specify the server's CA in `ca`",
    ("redirect", "yes"): "credentials would follow the redirect",
    ("redirect", "true"): "credentials would follow the redirect",
    ("emojis", "yes"): "it would alter the text that a service returned",
}
_OURS: Final[dict[type[NotifyBase], type[NotifyBase]]] = {
    ours.__bases__[-1]: ours
    for ours in (Slack, Mail, Graph, Webhook, Opsgenie, ServiceManagement, Sns, Twilio, Ntfy)
}
_CUSTOM_RECEIVERS: Final = frozenset(("json", "jsons", "form", "forms", "xml", "xmls"))
"""Custom receivers, whose response bodies cannot be interpreted."""
_NOT_HTTP: Final = frozenset(("apprise.plugins.cups", "apprise.plugins.nostr.base"))
"""Plugins that import requests but send over another protocol."""
_importing: Final = threading.Lock()
"""apprise's modules import one another, so a second thread could be given one that is half loaded.

Only the first use of a plugin takes this lock, because an alert must not wait while other plugins are read
from a slow disk.
"""
_is_reading_url: Final = ContextVar("watchtower_reading_url", default=False)

MASK: Final = "***"
_PART_MIN: Final = 6
"""Shorter parts of a URL (a port, `ops`) are not secrets, and masking them would garble text."""
_WORD: Final = re.compile("[a-z]{1,15}")
_PUBLIC: Final = re.compile(r"[\w.+'-]+@[\w-]+(\.[\w-]+)+|\+[0-9]{7,15}|[a-z]{2}(-[a-z]+){1,2}-[0-9]")
"""A mail address, a phone number or a region of AWS."""
_ADDRESSED: Final = frozenset(("brevo", "mailgun", "postmark", "resend", "sendgrid", "ses", "sns", "twilio"))
"""In these URLs, such a part is no secret, and a refusal names it as what must be corrected."""
_SECRET_OPTION: Final = re.compile(r"token|pass|key|secret|^(auth|user|access|sig|signature|webhook)$")
_IN_PARENTHESES: Final = re.compile(r"\(((?:[^()]|\([^()]*\))*)\)")
_PLAIN_VALUE: Final = re.compile(r"[a-z_-]{0,12}|-?[0-9.]{1,5}")
"""What somebody may have meant as the name of an option, or as one of its choices."""
_CREDENTIALS: Final = re.compile(r"(?P<scheme>[a-z][a-z0-9+.-]*://)[^/\s@]{1,300}@", re.IGNORECASE)
_SLASH: Final = r"(?:\\?/|%2f)"
_ACTION_LINK: Final = re.compile(
    rf"(?P<path>{_SLASH}a{_SLASH}(?:[0-9]{{1,15}}|digest{_SLASH}[0-9a-f]{{1,40}}){_SLASH})[a-z0-9_-]+",
    re.IGNORECASE,
)
"""An action link. A provider may echo it verbatim, JSON-escaped or URL-encoded."""
_NOISY: Final = (
    "apprise",
    "requests",
    "urllib3",
    "urllib3.connectionpool",
    "urllib3.connection",
    "urllib3.util.retry",
)


def validate(channel: Channel) -> None:
    """Check a channel offline. Raises DeliveryError with the channel's name and what to change."""
    plugin, arguments = _built(channel)
    name = channel.name
    _check_options(name, plugin, arguments)
    if len(plugin) > 1:
        raise DeliveryError(
            f"the URL has {len(plugin)} recipients; make one channel per recipient "
            "and list the channels in `alert:`",
            name,
        )
    if isinstance(plugin, Plugin):
        try:
            plugin.check()
        except DeliveryError as error:
            raise DeliveryError(str(error), name) from None
    if channel.is_alertmanager and (channel.template or not isinstance(plugin, Webhook | Placeholder)):
        raise DeliveryError("`format: alertmanager` is for json:// and jsons:// without a `template`", name)
    if channel.acknowledge and not pagers.can_acknowledge(plugin):
        able = ", ".join(catalog.ACKNOWLEDGING)
        raise DeliveryError(
            f"`acknowledge` needs one of these services, and a URL that sets no deduplication key: {able}",
            name,
        )
    if channel.search and not isinstance(plugin, Webhook):
        raise DeliveryError(
            "`search` is for json:// and jsons:// webhooks; remove it (Slack bots are searched without it)",
            name,
        )


@contextmanager
def _unlogged() -> Iterator[None]:
    """Drop what apprise logs in this thread: it quotes the parts of a URL that it refuses or ignores."""
    logging.getLogger("apprise").addFilter(_is_logged)  # it is added only once
    before = _is_reading_url.set(True)
    try:
        yield
    finally:
        _is_reading_url.reset(before)


def _is_logged(_record: logging.LogRecord) -> bool:
    return not _is_reading_url.get()


def cautions(channel: Channel) -> Iterator[str]:
    """Warnings about a usable channel that may not behave as expected. Raises DeliveryError."""
    plugin, arguments = _built(channel)
    if isinstance(plugin, Plugin):
        yield from plugin.cautions()
    else:
        yield from recipients.cautions(plugin, arguments, channel.url.reveal())
    yield from pagers.cautions(plugin)
    yield from urgency.cautions(plugin, arguments)
    if pagers.is_joined(plugin) and "action" in arguments["qsd"]:
        yield "the option action= has no effect: an incident opens an alert, and its recovery closes it"
    if is_unconfirmed(plugin):
        name = plugin.service_name
        yield f"{name} does not confirm deliveries; a message counts as accepted once it is sent"


def addressing(channel: Channel) -> str:
    """Who gets the channel's messages, and from whom, without secrets. Raises DeliveryError."""
    plugin, arguments = _built(channel)
    return plugin.addressing() if isinstance(plugin, Plugin) else recipients.addressing(plugin, arguments)


def is_unconfirmed(plugin: NotifyBase) -> bool:
    """True if nothing shows whether the receiver has taken a message."""
    return proof_of(plugin) is Proof.NONE and not isinstance(plugin, Mail | Placeholder)


def proof_of(plugin: Any) -> Proof:
    """What the recorder must observe before a success of this plugin counts."""
    if plugin.schemas() & _CUSTOM_RECEIVERS:
        return Proof.STATUS
    modules = {kind.__module__ for kind in type(plugin).__mro__} - {NotifyBase.__module__}
    asks = (name for name in modules if name.startswith("apprise.plugins."))
    speaks_http = any(hasattr(sys.modules[name], "requests") for name in asks)
    return Proof.ANSWER if speaks_http and not modules & _NOT_HTTP else Proof.NONE


def build(channel: Channel) -> NotifyBase:
    """A fresh plugin object for one attempt. Raises DeliveryError when the URL is unusable."""
    plugin = _built(channel)[0]
    if isinstance(plugin, Webhook):
        plugin.channel = channel
    return plugin


@cache
def unpaced(plugin: type[NotifyBase]) -> type[NotifyBase]:
    """A subclass without throttling. Some plugins compute their own rate and sleep when rate limited."""
    return type(plugin.__name__, (plugin,), {"request_rate_per_sec": 0, "throttle": lambda *_, **__: None})


def restrict(plugin: NotifyBase, read_timeout_s: float = BUDGET_S) -> None:
    """Make the plugin send exactly once, without redirects and within the timeouts."""
    plugin.socket_connect_timeout = CONNECT_TIMEOUT_S
    plugin.socket_read_timeout = read_timeout_s
    plugin.service_retry = 0
    plugin.optional = False
    plugin.redirects = False


def warm(channels: Iterable[Channel]) -> dict[str, str]:
    """Import the plugins ahead of the first alert and log their warnings. May block for seconds.

    Returns the reason for each unusable channel.
    """
    unusable: dict[str, str] = {}
    for channel in channels:
        try:
            validate(channel)
            for caution in cautions(channel):
                log.warning("channel %s: %s", channel.name, caution)
        except DeliveryError as error:
            unusable[channel.name] = str(error)
    return unusable


@_unlogged()
def _built(channel: Channel) -> tuple[NotifyBase, dict[str, Any]]:
    try:
        found = parsed(channel.url.reveal())
    except Exception as error:  # noqa: BLE001 - a parser of any of 170 plugins may raise anything
        raise DeliveryError(f"the URL is unusable ({type(error).__name__})", channel.name) from None
    if found is None:
        raise DeliveryError(
            f"no notification service understands this {channel.written_schema}:// "
            f"URL; {_url_hint(channel)}see Providers in the manual, or https://appriseit.com/services/, for "
            "the URL of each service",
            channel.name,
        )
    plugin, arguments = found
    if not plugin.enabled:
        # Checked first: without its library, a plugin's constructor may blame the URL.
        package = plugin.requirements.get("packages_required")
        lack = f"needs a library: pip install '{package}'" if package else "cannot be used on this machine"
        raise DeliveryError(f"{plugin.service_name} {lack}", channel.name)
    if channel.schema == "pagerduty" and not arguments["integrationkey"]:
        # apprise requires two keys; PagerDuty reads only this one.
        arguments["integrationkey"] = arguments["apikey"]
    try:
        made = unpaced(plugin)  # type: ignore[arg-type] # mypy takes __hash__ for that of objects
        instance: Any = made(**{**urgency.translated(plugin, arguments), "asset": _asset()})
    except (AppriseException, DeliveryError) as error:
        reason = _without_values(str(error), channel.url.reveal())
        reason = Redactor([channel]).redact(reason).strip()
        raise DeliveryError(reason, channel.name) from None
    except Exception as error:  # noqa: BLE001 - a constructor of any of 170 plugins may raise anything
        raise DeliveryError(f"the URL is unusable ({type(error).__name__})", channel.name) from None
    try:
        restrict(instance, answer_s(channel))
        as_utf8(instance)
        instance.priority_by_severity = urgency.by_severity(plugin, arguments)
        if not isinstance(instance, Plugin):
            recipients.restore(instance, arguments)
    except Exception as error:  # noqa: BLE001 - a setter of any of 170 plugins may raise anything
        raise DeliveryError(
            f"{own_fault(error)} with {plugin.service_name} in this apprise", channel.name
        ) from None
    return instance, arguments


def _url_hint(channel: Channel) -> str:
    """What an http(s) URL may have meant. No provider understands the body of a JSON webhook."""
    if channel.schema != channel.written_schema:
        return "copy the whole URL from the provider again, or "
    if channel.schema not in ("http", "https"):
        return ""
    secure, url = channel.schema.removeprefix("http"), urlsplit(channel.url.reveal())
    if (url.hostname or "").endswith(".office.com"):
        return "Office 365 connectors are not supported, so make a webhook with Workflows in Teams; "
    chat = f"for Mattermost, write mmost{secure}://HOST/KEY; " if "/hooks/" in url.path else ""
    return f"{chat}for a webhook of your own, write json{secure}:// instead; otherwise "


def parsed(url: str) -> tuple[type[NotifyBase], dict[str, Any]] | None:
    """The plugin class and its constructor arguments; None when no plugin understands the URL."""
    # apprise writes `/#channel` in URLs, which would be a fragment.
    url = url.replace("/#", "/%23")
    split = urlsplit(url)
    native = _NATIVE_HOSTS.get(split.hostname or "") if split.scheme in ("http", "https") else None
    scheme = native or split.scheme.lower()
    if scheme == PLACEHOLDER_SCHEMA:
        return Placeholder, {"qsd": {}}
    if scheme not in MODULES:
        return _parsed_by_any_plugin(url, scheme)
    plugin = _ours(_plugin(*MODULES[scheme]))
    arguments = plugin.parse_native_url(url) if native else plugin.parse_url(url)
    return (plugin, arguments) if arguments else None


def has_plugin(url: str) -> bool:
    """Whether a plugin takes this URL for one of its provider."""
    try:
        with _unlogged():
            return parsed(url) is not None
    except Exception:  # noqa: BLE001 - a parser may raise anything, which `validate` reports
        return True


def _ours(plugin: type[NotifyBase]) -> type[NotifyBase]:
    if plugin.__name__ == "NotifyMatrix":
        return _matrix()
    return _OURS.get(plugin, plugin)


@cache
def _matrix() -> type[NotifyBase]:
    with _importing:
        from watchtower.notify.providers.matrix import Matrix  # noqa: PLC0415 - plugins are loaded when they are used
    return Matrix


@cache
def _plugin(module: str, name: str) -> type[NotifyBase]:
    with _importing:
        plugin: type[NotifyBase] = getattr(importlib.import_module(f"apprise.plugins.{module}"), name)
    return plugin


@cache
def _all_plugins() -> NotificationManager:
    with _importing:
        plugins = NotificationManager()  # type: ignore[no-untyped-call] # apprise is untyped
        plugins.load_modules()  # type: ignore[no-untyped-call] # apprise is untyped
    return plugins


def _parsed_by_any_plugin(url: str, scheme: str) -> tuple[type[NotifyBase], dict[str, Any]] | None:
    """Find the plugin as apprise does, but without logging part of the URL."""
    plugins = _all_plugins()
    if scheme in plugins:
        plugin = _ours(plugins[scheme])
        arguments = plugin.parse_url(url)
        return (plugin, arguments) if arguments else None
    for candidate in plugins.plugins():  # type: ignore[no-untyped-call] # apprise is untyped
        arguments = _ours(candidate).parse_native_url(url)
        if arguments:
            return _ours(plugins[arguments["schema"]]), arguments
    return None


def _asset() -> AppriseAsset:
    """Settings for apprise with every optional behaviour disabled."""
    return AppriseAsset(
        app_id="watchtower",
        app_desc="watchtower alerts",
        app_url="",
        image_url_mask="",
        image_url_logo="",
        http_redirects=False,
        interpret_emojis=False,
        pgp_autogen=False,
        pem_autogen=False,
        storage_mode="memory",
        service_timeout=0,
        timezone="UTC",
    )


def _check_options(name: str, plugin: NotifyBase, arguments: dict[str, Any]) -> None:
    known = {*plugin.template_args, *_EVERYWHERE}
    known |= set(plugin.own_options) if isinstance(plugin, Plugin) else set()
    known |= {"name"} if isinstance(plugin, _ANY_MAIL) else set()
    # Every URL that Teams gives out has these two, and apprise sends them by itself.
    known |= {"sp", "sv"} if arguments.get("schema") in ("workflow", "workflows") else set()
    prefixes = tuple(str(spec["prefix"]) for spec in plugin.template_kwargs.values())
    for option, value in arguments["qsd"].items():
        why = _REFUSED.get(option) or _REFUSED_VALUES.get((option, str(value).lower()))
        if why and option in {*known, *_REFUSED}:
            raise DeliveryError(f"option {option}= cannot be used: {why}", name)
        if option in known or (prefixes and option.startswith(prefixes)):
            continue
        near = difflib.get_close_matches(option, known, n=1)
        hint = f"; did you mean {near[0]}=?" if near else ""
        if "@" in option or " " in option:
            hint = "; & and ; end an option: use commas between recipients, and %26 and %3B within them"
        # The option's name is shown unless it may be a secret that was written in the wrong place.
        shown = option if near or (value and _PLAIN_VALUE.fullmatch(option)) else "<unreadable>"
        raise DeliveryError(f"{plugin.service_name} has no option {shown}={hint}", name)


# Redaction


def _without_values(error: str, url: str) -> str:
    """A plugin's error without what it quotes of the URL, unless that is an address or a plain choice.

    A plugin quotes a value as it has read it: decoded, in another case, or only in part. So no list of
    secrets would find it.
    """
    address, _, query = url.partition("://")[2].partition("?")
    options = [pair.partition("=") for pair in re.split("[&;]", query)]
    secrets = [value for key, _, value in options if _is_secret_option(key)]
    private = unquote(unquote(" ".join((address, *secrets)))).lower()

    def shown(group: re.Match[str]) -> str:
        value = group[1].lower()
        is_choice = _PLAIN_VALUE.fullmatch(value) and not (value and value in private)
        return group[0] if is_choice or _PUBLIC.fullmatch(value) else f"({MASK})"

    # A parenthesis in the value would end the quotation early.
    if "(" in error and re.search("[()]", unquote(unquote(url))):
        return f"{error.partition('(')[0]}({MASK}){error.rpartition(')')[2]}"
    return _IN_PARENTHESES.sub(shown, error)


def _is_secret_option(key: str) -> bool:
    """Whatever is put into a header or a payload may be a token; `to=ops@example.com` is an address."""
    return key[:1] in "+:-" or _SECRET_OPTION.search(unquote(key).strip().lower()) is not None


class Redactor(logging.Filter):
    """Masks secrets in text and, as a logging filter, in log records.

    It masks the secret parts of channel URLs and the codes of action links. In tracebacks, which quote
    whatever a library raised, it masks every secret of the configuration. For logs and replicated state this
    is a second line of defence: the details of attempts are built from fixed phrases.
    """

    def __init__(self, channels: Iterable[Channel] = (), settings: Settings | None = None) -> None:
        super().__init__()
        self._pattern: re.Pattern[str] | None = None
        self.learn(channels, settings)

    def learn(self, channels: Iterable[Channel], settings: Settings | None = None) -> None:
        """Replace what is masked by the secrets of `channels` and `settings`."""
        self._settings = settings
        self._values: list[str] | None = None
        channels = tuple(channels)
        parts = {part for channel in channels for part in _secret_parts(channel.url.reveal())}
        parts |= {channel.app_token.reveal() for channel in channels if channel.app_token}
        longest_first = sorted(parts, key=len, reverse=True)
        self._pattern = re.compile("|".join(map(re.escape, longest_first)), re.IGNORECASE) if parts else None

    def redact(self, text: str) -> str:
        """`text` without known secrets, `user:password@` in URLs, and the codes of action links."""
        text = _CREDENTIALS.sub(rf"\g<scheme>{MASK}@", text) if "@" in text else text
        text = _ACTION_LINK.sub(rf"\g<path>{MASK}", text)
        return self._pattern.sub(MASK, text) if self._pattern else text

    def filter(self, record: logging.LogRecord) -> bool:
        """Mask the record in place; never drops it."""
        record.msg, record.args = self.redact(record.getMessage()), None
        if record.exc_info:
            record.exc_text, record.exc_info = logging.Formatter().formatException(record.exc_info), None
        if record.exc_text:
            record.exc_text = self._redact_trace(record.exc_text)
        return True

    def _redact_trace(self, trace: str) -> str:
        # There may be thousands of secrets. That is too many to mask in every line, but tracebacks are rare.
        if self._values is None:
            self._values = _secret_values(self._settings) if self._settings else []
        for value in self._values:
            trace = trace.replace(value, MASK)
        return self.redact(trace)


def restrict_library_logs(redactor: Redactor) -> None:
    """Pin apprise and its HTTP libraries to levels at which they print no URL, and filter them.

    At DEBUG they print whole webhook URLs and payloads, so DEBUG is never handed down to them.
    """
    for name in _NOISY:
        logger = logging.getLogger(name)
        logger.setLevel(logging.WARNING if name == "apprise" else logging.INFO)
        for old in [known for known in logger.filters if isinstance(known, Redactor)]:
            logger.removeFilter(old)
        logger.addFilter(redactor)


@contextmanager
def redacting(channel: Channel) -> Iterator[Redactor]:
    """Keep the secrets of a channel that is not configured out of the libraries' logs for a while."""
    redactor, loggers = Redactor([channel]), [logging.getLogger(name) for name in _NOISY]
    for logger in loggers:
        logger.addFilter(redactor.filter)
    try:
        yield redactor
    finally:
        for logger in loggers:
            logger.removeFilter(redactor.filter)


def _secret_values(settings: Settings) -> list[str]:
    """The configured secrets other than channel URLs, longest first."""
    targets = tuple(service.target for service in settings.services.values())
    holders = (settings.cluster, settings.http, settings.watchdog, targets)
    values = {secret.reveal() for secret in secrets_in(holders)}
    return sorted((value for value in values if len(value) >= _PART_MIN), key=len, reverse=True)


def _parts_of_auth(auth: str) -> list[str]:
    """The secret in ntfy's `auth=`, by itself and as it is sent."""
    user, secret = login_in(auth)
    return [secret, base64.b64encode(f"{user}:{secret}".encode()).decode()]


def _secret_parts(url: str) -> set[str]:
    """The URL and every part that could be a token: as written, encoded and decoded. Never raises."""
    try:
        split = urlsplit(url)
    except ValueError:
        return {part for part in (url, *re.split(r"[/?&@:=]", url)) if len(part) >= _PART_MIN}
    _, _, host = split.netloc.rpartition("@")
    pieces = [url, split.netloc.rpartition("@")[0], split.username or "", split.password or ""]
    # A host without a dot may be a token, as in tgram://bot:token/.
    pieces += host.split(":") if "." not in host else []
    if split.password:
        login = f"{unquote(split.username or '')}:{unquote(split.password)}"
        pieces.append(base64.b64encode(login.encode()).decode())
    # In rocket://ID/TOKEN@host, the token and the host are in what looks like the path.
    path = split.path.replace("@", "/") if split.scheme.startswith("rocket") else split.path
    parts = [part for part in path.split("/") if len(part) >= _PART_MIN]
    # A plain word is masked only inside a URL: `incident` or `rejected` also occur in our own log.
    pieces += [f"/{part}" if _WORD.fullmatch(part) else part for part in parts]
    for pair in (*split.query.split("&"), *re.split("[&;]", split.query)):
        key, _, value = pair.partition("=")
        if _is_secret_option(key):
            pieces += [value, *unquote(value).split()]
        pieces += _parts_of_auth(unquote(value)) if key.lower() == "auth" else []
        pieces += value.split("/") if key == "webhook" else []
    if split.scheme in _ADDRESSED:
        # There, the user is the local part of the sender's address.
        sender = split.username if split.scheme in ("mailgun", "ses") else None
        pieces = [one for one in pieces if one != sender and not _PUBLIC.fullmatch(unquote(one))]
    plain = {shape for piece in pieces for shape in (piece, unquote(piece), unquote(unquote(piece)))}
    shapes = {encoded(one) for one in plain for encoded in (str, quote, quote_plus, partial(quote, safe=""))}
    return {shape for shape in shapes if len(shape) >= _PART_MIN}
