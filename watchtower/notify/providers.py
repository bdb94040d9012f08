"""What watchtower knows of each common provider, and from where. For the others it relies on apprise."""

from __future__ import annotations

from enum import Enum, auto
from typing import Any, Final

from msgspec import Struct


def utf16_units(text: str) -> int:
    """The length of `text` where an emoji counts twice, as in JavaScript and Java."""
    return len(text.encode("utf-16-le", "surrogatepass")) // 2


class Markup(Enum):
    """How a message is written for a provider."""

    TEXT = auto()
    MARKDOWN = auto()
    BLOCKS = auto()
    MAIL = auto()
    SMS = auto()


class Provider(Struct, frozen=True, kw_only=True):
    """One row of the table. `schemes` are those of apprise's plugin."""

    name: str
    markup: Markup = Markup.TEXT
    reads_type: bool = False
    """It passes the notify type on as data, on which a receiver may close its own alert. Others draw it."""
    source: str = "apprise's plugin"
    schemes: tuple[str, ...]


PROVIDERS: Final = (
    Provider(
        name="Slack",
        markup=Markup.BLOCKS,
        source="https://docs.slack.dev/reference/block-kit/blocks",
        schemes=("slack",),
    ),
    Provider(
        name="Microsoft Teams",
        markup=Markup.MARKDOWN,
        source="https://learn.microsoft.com/microsoftteams/platform/webhooks-and-connectors/how-to/connectors-using",
        schemes=("workflow", "workflows"),
    ),
    Provider(
        name="Discord",
        markup=Markup.MARKDOWN,
        source="https://discord.com/developers/docs/resources/webhook",
        schemes=("discord",),
    ),
    Provider(
        name="Telegram",
        markup=Markup.TEXT,
        source="https://core.telegram.org/bots/api#sendmessage",
        schemes=("tgram", "telegram"),
    ),
    Provider(
        name="Google Chat",
        markup=Markup.MARKDOWN,
        source="https://developers.google.com/workspace/chat/create-messages",
        schemes=("gchat",),
    ),
    Provider(
        name="Mattermost",
        markup=Markup.MARKDOWN,
        source="https://docs.mattermost.com/developers/integrate/webhooks/incoming",
        schemes=("mmost", "mmosts"),
    ),
    Provider(
        name="Rocket.Chat",
        markup=Markup.MARKDOWN,
        source="the default of the server's setting Message_MaxAllowedSize",
        schemes=("rocket", "rockets"),
    ),
    Provider(
        name="Matrix",
        markup=Markup.TEXT,
        source="https://spec.matrix.org/latest/client-server-api/#size-limits",
        schemes=("matrix", "matrixs"),
    ),
    Provider(
        name="ntfy",
        markup=Markup.TEXT,
        source="https://docs.ntfy.sh/publish/#limitations",
        schemes=("ntfy", "ntfys"),
    ),
    Provider(
        name="Pushover",
        markup=Markup.TEXT,
        source="https://pushover.net/api#limits",
        schemes=("pover",),
    ),
    Provider(
        name="Gotify",
        markup=Markup.TEXT,
        source="https://gotify.net/docs/msgextras",
        schemes=("gotify", "gotifys"),
    ),
    Provider(
        name="PagerDuty",
        markup=Markup.TEXT,
        source="https://github.com/PagerDuty/developer-docs/tree/main/docs/events-API-v2",
        schemes=("pagerduty",),
    ),
    Provider(
        name="Jira Service Management",
        markup=Markup.TEXT,
        source="https://docs.opsgenie.com/docs/alert-api",
        schemes=("jira",),
    ),
    Provider(
        name="Opsgenie",
        markup=Markup.TEXT,
        source="https://docs.opsgenie.com/docs/alert-api",
        schemes=("opsgenie",),
    ),
    Provider(
        name="Splunk On-Call",
        markup=Markup.TEXT,
        source="https://help.victorops.com/knowledge-base/incident-fields-glossary/",
        schemes=("splunk", "victorops"),
    ),
    Provider(
        name="Twilio",
        markup=Markup.SMS,
        source="https://www.twilio.com/docs/glossary/what-sms-character-limit",
        schemes=("twilio",),
    ),
    Provider(
        name="Amazon SES",
        markup=Markup.MAIL,
        source="the API reference in botocore: ses, SendRawEmail",
        schemes=("ses",),
    ),
    Provider(
        name="Amazon SNS",
        markup=Markup.SMS,
        source="the API reference in botocore: sns, Publish",
        schemes=("sns",),
    ),
)

_FAMILIES: Final = (
    Provider(
        name="other chats",
        markup=Markup.MARKDOWN,
        schemes=("fluxer", "guilded", "revolt", "webex", "zulip"),
    ),
    Provider(
        name="services that accept long text but split it into several SMS",
        markup=Markup.SMS,
        schemes=("800com", "cm", "exotel", "kaleyra", "mobilemessage", "notifyre", "octopush", "smpp",
                 "smseagle", "smstunnel", "telesign"),
    ),
    Provider(
        name="other mail APIs",
        markup=Markup.MAIL,
        schemes=("brevo", "mailgun", "postmark", "resend", "sendgrid", "smtp2go", "sparkpost"),
    ),
    Provider(
        name="programs",
        reads_type=True,
        schemes=("apprise", "form", "ifttt", "json", "rsyslog", "syslog", "xml"),
    ),
)  # fmt: skip
"""Less common providers, of which only the form of the message is known."""
_UNKNOWN: Final = Provider(name="any other", schemes=())
_BY_SCHEME: Final = {scheme: row for row in (*PROVIDERS, *_FAMILIES) for scheme in row.schemes}


def provider_of(plugin: Any) -> Provider:
    """The row of a plugin or of its class. An unknown provider gets the default of each column."""
    kind: Any = plugin if isinstance(plugin, type) else type(plugin)
    return next((_BY_SCHEME[one] for one in sorted(kind.schemas(plugin)) if one in _BY_SCHEME), _UNKNOWN)
