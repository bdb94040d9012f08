"""What watchtower knows of each common provider, and from where. For the others it relies on apprise."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from enum import Enum, auto
from typing import Any, Final

from msgspec import Struct


def utf16_units(text: str) -> int:
    """The length of `text` where an emoji counts twice, as in JavaScript and Java."""
    return len(text.encode("utf-16-le", "surrogatepass")) // 2


def _utf8_bytes(text: str) -> int:
    return len(text.encode(errors="replace"))


def _json_bytes(text: str) -> int:
    """The size of `text` in a request of apprise, which escapes all that is not ASCII."""
    return len(json.dumps(text))


def _utf16_json_bytes(text: str) -> int:
    return 2 * utf16_units(json.dumps(text, ensure_ascii=False))


class Limit(Struct, frozen=True):
    """The greatest `size` of a text, as `measure` counts it."""

    size: int
    measure: Callable[[str], int]
    includes_title: bool = False


class Markup(Enum):
    """How a message is written for a provider."""

    TEXT = auto()
    MARKDOWN = auto()
    MARKDOWN_WITHOUT_ESCAPES = auto()
    TEAMS = auto()
    GOOGLE_CHAT = auto()
    ROCKET_CHAT = auto()
    TELEGRAM = auto()
    PAGERDUTY = auto()
    BLOCKS = auto()
    MAIL = auto()
    SMS = auto()


class Errors(Struct, frozen=True, kw_only=True):
    """Where the body of a refusal has its parts, as dotted paths. The defaults are the usual names."""

    reason: tuple[str, ...] = (
        "message", "Message", "msg", "errmsg", "description", "detail", "error", "error_description",
        "errors", "messages.error-text",
    )  # fmt: skip
    code: str = ""
    temporary: tuple[str, ...] = ()
    """The codes of errors that pass by themselves, whatever the HTTP status."""
    wait_s: tuple[str, ...] = ("retry-after", "retryAfterSeconds")  # Zulip, LFG Alarm
    wait_ms: tuple[str, ...] = ("retry_after",)  # Revolt; those that mean seconds also send the header
    wait_pattern: str = ""
    """Finds the seconds to wait in the reason."""
    prefix: str = ""
    """How a refusal in plain text begins that comes with HTTP 200."""
    query: str = ""
    """What a request must have in its query for every error to be reported."""


class Scale(Struct, frozen=True):
    """The values of `option` for a high and for the highest urgency, and the `numbers` that it takes."""

    high: str
    highest: str
    numbers: range = range(0)
    option: str = "priority"


class Provider(Struct, frozen=True, kw_only=True):
    """One row of the table. `schemes` are those of apprise's plugin."""

    name: str
    markup: Markup = Markup.TEXT
    limits: tuple[Limit, ...] = ()
    """Without any, the limit is that of the markup (blocks, mail, SMS) or of the plugin.

    Characters are counted in UTF-16, unless the provider is known to count code points.
    """
    title_max: int = 0
    """Set where the plugin's limit is wrong."""
    reads_type: bool = False
    """It passes the notify type on as data, on which a receiver may close its own alert. Others draw it."""
    source: str = "apprise's plugin"
    schemes: tuple[str, ...]
    errors: Errors = Errors()
    scale: Scale | None = None
    priorities: Mapping[str, object] = {}
    """The plugin's priority for each severity, unless the URL sets one."""
    quiet: Mapping[str, object] = {}
    """The attributes of the plugin with which a message is shown without sound or mention."""
    page_key: str = ""
    """For an on-call service, the attribute of the plugin that holds the key of a page."""
    acknowledge: str = ""
    """The action that acknowledges a page, if the service has one."""
    is_keyless_pager: bool = False
    """It is an on-call service whose plugin can only open pages."""

    def takes(self, text: str, title: str = "") -> bool:
        """Whether `text` is within every limit."""
        both = f"{title}\n{text}"
        return all(one.measure(both if one.includes_title else text) <= one.size for one in self.limits)


P1_TO_P5: Final = Scale("P2", "P1", range(1, 6))
_TO_EMERGENCY: Final = Scale("high", "emergency", range(-2, 3))
_ONLY_HIGH: Final = Scale("high", "high", range(2))
_ONLY_EMERGENCY: Final = Scale("emergency", "emergency", range(2))
_IOS_LEVELS: Final = Scale("timeSensitive", "critical", option="level")
_NO_PING: Final = {"ping": (), "tts": False}
# The codes are from botocore's standard retry mode and its API reference of SNS. Most come with HTTP 400.
_AWS_ERRORS: Final = Errors(
    reason=("error.message",),
    code="error.code",
    temporary=("Throttling", "ThrottlingException", "Throttled", "ThrottledException", "RequestThrottled",
               "RequestThrottledException", "KMSThrottling", "TooManyRequestsException", "SlowDown",
               "RequestLimitExceeded", "RequestTimeout", "RequestTimeoutException",
               "PriorRequestNotComplete"),
)  # fmt: skip

PROVIDERS: Final = (
    Provider(
        name="Slack",
        markup=Markup.BLOCKS,
        source="https://docs.slack.dev/reference/block-kit/blocks",
        schemes=("slack",),
        errors=Errors(reason=("error",)),  # slack/errors.py classifies its codes
    ),
    Provider(
        name="Microsoft Teams",
        markup=Markup.TEAMS,
        # 28 KB with the card around it, measured in UTF-16: https://stackoverflow.com/q/78034694
        limits=(Limit(26_500, _json_bytes), Limit(26_500, _utf16_json_bytes)),
        source="https://learn.microsoft.com/microsoftteams/platform/webhooks-and-connectors/how-to/connectors-using",
        schemes=("workflow", "workflows"),
        # The error within HTTP 200: https://github.com/MicrosoftDocs/msteams-docs/issues/1810
        errors=Errors(reason=("error.message",), code="error.code", prefix="Webhook message delivery failed"),
    ),
    Provider(
        name="Discord",
        markup=Markup.MARKDOWN,
        limits=(Limit(2_000, utf16_units),),
        source="https://discord.com/developers/docs/resources/webhook",
        schemes=("discord",),
        # "Execute Webhook" has `wait`. In "JSON Error Codes", 130000 is an overloaded API.
        errors=Errors(
            reason=("message", "errors"),
            code="code",
            temporary=("130000",),
            wait_s=("retry_after",),
            wait_ms=("retry_after",),
            query="wait=true",
        ),
        quiet=_NO_PING,
    ),
    Provider(
        name="Telegram",
        markup=Markup.TELEGRAM,
        limits=(Limit(4_096, utf16_units, includes_title=True),),
        source="https://core.telegram.org/bots/api#sendmessage",
        schemes=("tgram", "telegram"),
        # `parameters` has the new id of a group. Some flood errors have HTTP 400, and only a description.
        errors=Errors(
            reason=("description", "parameters"),
            wait_s=("parameters.retry_after",),
            wait_pattern=r"Many Requests: retry after (\d+)",
        ),
        quiet={"silent": True},
    ),
    Provider(
        name="Google Chat",
        markup=Markup.GOOGLE_CHAT,
        # 32,000 bytes for the whole message.
        limits=(Limit(31_500, _json_bytes),),
        source="https://developers.google.com/workspace/chat/create-messages",
        schemes=("gchat",),
        # google/rpc/code.proto in https://github.com/googleapis/googleapis
        errors=Errors(
            reason=("error.message",),
            code="error.status",
            temporary=("ABORTED", "RESOURCE_EXHAUSTED", "UNAVAILABLE"),
        ),
    ),
    Provider(
        name="Mattermost",
        markup=Markup.MARKDOWN,
        limits=(Limit(16_383, len),),
        source="https://docs.mattermost.com/developers/integrate/webhooks/incoming",
        schemes=("mmost", "mmosts"),
        errors=Errors(reason=("message", "detailed_error"), code="id"),
    ),
    Provider(
        name="Rocket.Chat",
        markup=Markup.ROCKET_CHAT,
        limits=(Limit(5_000, utf16_units),),
        source="the default of the server's setting Message_MaxAllowedSize",
        schemes=("rocket", "rockets"),
        errors=Errors(reason=("error", "message"), wait_pattern=r"You must wait (\d+) seconds"),
    ),
    Provider(
        name="Matrix",
        markup=Markup.TEXT,
        # 65,536 bytes for the event, in which the text may be encrypted, or repeated as HTML.
        limits=(Limit(30_000, _json_bytes, includes_title=True),),
        source="https://spec.matrix.org/latest/client-server-api/#size-limits",
        schemes=("matrix", "matrixs"),
        errors=Errors(
            reason=("error",), code="errcode", temporary=("M_LIMIT_EXCEEDED",), wait_ms=("retry_after_ms",)
        ),
    ),
    Provider(
        name="ntfy",
        markup=Markup.TEXT,
        # ntfy makes a file of a longer text, and apprise of a request over 8,000 bytes.
        limits=(Limit(4_095, _utf8_bytes), Limit(7_500, _json_bytes, includes_title=True)),
        source="https://docs.ntfy.sh/publish/#limitations",
        schemes=("ntfy", "ntfys"),
        errors=Errors(reason=("error",), code="code"),
        scale=Scale("high", "max", range(1, 6)),
        # https://docs.ntfy.sh/publish/#message-priority: high pops up, and low makes no sound.
        priorities={"critical": "high", "warning": "default", "info": "low"},
        quiet={"priority": "low"},
    ),
    Provider(
        name="Pushover",
        markup=Markup.TEXT,
        limits=(Limit(1_024, len),),
        source="https://pushover.net/api#limits",
        schemes=("pover",),
        errors=Errors(reason=("errors",)),
        scale=_TO_EMERGENCY,
        # https://pushover.net/api: 1 rings in quiet hours too. 2 would repeat until it is confirmed there.
        priorities={"critical": 1, "warning": 0, "info": -1},
        quiet={"priority": -1, "sound": "none"},
    ),
    Provider(
        name="Gotify",
        markup=Markup.TEXT,
        # No limit of its own is known.
        limits=(Limit(32_768, len),),
        source="apprise's plugin",
        schemes=("gotify", "gotifys"),
        errors=Errors(reason=("errorDescription",)),  # model/error.go in https://github.com/gotify/server
        scale=Scale("high", "emergency", range(11)),
        quiet={"priority": 3},
    ),
    Provider(
        name="PagerDuty",
        markup=Markup.PAGERDUTY,
        # Of the whole event.
        limits=(Limit(512_000, _utf8_bytes),),
        title_max=1_024,
        source="https://github.com/PagerDuty/developer-docs/tree/main/docs/events-API-v2",
        schemes=("pagerduty",),
        errors=Errors(reason=("message", "errors")),
        page_key="dedup",
        acknowledge="acknowledge",
    ),
    Provider(
        name="Jira Service Management",
        markup=Markup.TEXT,
        limits=(Limit(15_000, utf16_units),),
        title_max=130,
        source="https://docs.opsgenie.com/docs/alert-api",
        schemes=("jira",),
        errors=Errors(reason=("message", "errors")),
        scale=P1_TO_P5,
        priorities={"critical": 1, "warning": 3, "info": 5},
        page_key="alias",
        acknowledge="acknowledge",
    ),
    Provider(
        name="Opsgenie",
        markup=Markup.TEXT,
        limits=(Limit(15_000, utf16_units),),
        title_max=130,
        source="https://docs.opsgenie.com/docs/alert-api",
        schemes=("opsgenie",),
        errors=Errors(reason=("message", "errors")),
        scale=P1_TO_P5,
        priorities={"critical": 1, "warning": 3, "info": 5},
        page_key="alias",
        acknowledge="acknowledge",
    ),
    Provider(
        name="Splunk On-Call",
        markup=Markup.TEXT,
        limits=(Limit(20_480, utf16_units),),
        title_max=250,
        source="https://help.victorops.com/knowledge-base/incident-fields-glossary/",
        schemes=("splunk", "victorops"),
        errors=Errors(reason=("message",)),
        page_key="entity_id",
        acknowledge="acknowledgement",
    ),
    Provider(
        name="Twilio",
        markup=Markup.SMS,
        source="https://www.twilio.com/docs/glossary/what-sms-character-limit",
        schemes=("twilio",),
        # In Twilio's dictionary of errors, these are a rate limit and two full queues.
        errors=Errors(
            reason=("message", "error_message"), code="code", temporary=("14107", "21611", "30001")
        ),
    ),
    Provider(
        name="Amazon SES",
        markup=Markup.MAIL,
        source="the API reference in botocore: ses, SendRawEmail",
        schemes=("ses",),
        errors=_AWS_ERRORS,
    ),
    Provider(
        name="Amazon SNS",
        markup=Markup.SMS,
        # For the mail of a topic, which shares 256 KiB with its subject and the SMS.
        limits=(Limit(250_000, _json_bytes),),
        source="the API reference in botocore: sns, Publish",
        schemes=("sns",),
        errors=_AWS_ERRORS,
    ),
)

_FAMILIES: Final = (
    Provider(
        name="other chats",
        markup=Markup.MARKDOWN,
        schemes=("revolt", "webex"),
    ),
    Provider(name="Zulip", markup=Markup.MARKDOWN_WITHOUT_ESCAPES, schemes=("zulip",)),
    Provider(
        name="services that accept long text but split it into several SMS",
        markup=Markup.SMS,
        schemes=("800com", "cm", "kaleyra", "mobilemessage", "notifyre", "octopush", "smpp",
                 "smstunnel", "telesign"),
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
    Provider(name="Better Stack and others", schemes=("betterstack", "lfg", "spike", "xmatters"),
             is_keyless_pager=True),
    Provider(name="FireHydrant", schemes=("firehydrant",), scale=_ONLY_HIGH, page_key="dedup"),
    Provider(name="ilert", schemes=("ilert",), scale=_ONLY_HIGH, page_key="dedup", acknowledge="acknowledge"),
    Provider(name="GoAlert, incident.io, OpsiMate", schemes=("goalert", "incidentio", "opsimate"),
             page_key="dedup"),
    Provider(name="PagerTree", schemes=("pagertree",),
             scale=Scale("high", "critical", option="urgency"),
             page_key="thirdparty", acknowledge="acknowledge"),
    Provider(name="SIGNL4", schemes=("signl4",), page_key="external_id", acknowledge="acknowledge"),
    Provider(name="Squadcast", schemes=("squadcast",), scale=P1_TO_P5, page_key="dedup"),
    Provider(name="AnyPush", schemes=("anypush",), scale=_ONLY_HIGH, quiet={"priority": "low"}),
    Provider(name="Bark", schemes=("bark",),
             scale=_IOS_LEVELS, quiet={"level": "passive", "call": False, "sound": None, "volume": None}),
    Provider(name="DAPNET", schemes=("dapnet",), scale=_ONLY_EMERGENCY, quiet={"priority": 0}),
    Provider(name="DingTalk", schemes=("dingtalk",), quiet={"targets": ()}),  # the people that it mentions
    Provider(name="FCM", schemes=("fcm",), scale=Scale("high", "max")),
    Provider(name="Gorush", schemes=("gorush",), scale=_ONLY_HIGH, quiet={"sound": None}),
    Provider(name="Growl, Join, Prowl", schemes=("growl", "join", "prowl"),
             scale=_TO_EMERGENCY, quiet={"priority": -1}),
    Provider(name="LaMetric", schemes=("lametric",),
             scale=Scale("warning", "critical"), quiet={"priority": "info", "sound": None}),
    Provider(name="Lauther", schemes=("lauther",),
             scale=_TO_EMERGENCY, quiet={"priority": -1, "sound": None}),
    Provider(name="Linux desktops", schemes=("dbus", "glib", "gnome"),
             scale=Scale("high", "high", range(3), "urgency"), quiet={"urgency": 0}),
    Provider(name="macOS, Pushy", schemes=("macosx", "pushy"), quiet={"sound": None}),
    Provider(name="MAX, Nextcloud Talk", schemes=("max", "nctalk"), quiet={"silent": True}),
    Provider(name="Notify", schemes=("notifyapp",), quiet={"urgent": False}),
    Provider(name="oPush", schemes=("opush",), scale=_IOS_LEVELS, quiet={"level": "passive", "sound": None}),
    Provider(name="Pinglet", schemes=("pinglet",),
             scale=Scale("urgent", "urgent"), quiet={"priority": "silent"}),
    Provider(name="Pushsafer", schemes=("psafer",),
             scale=_TO_EMERGENCY, quiet={"priority": -1, "sound": 0, "vibration": None}),
    Provider(name="PushWard", schemes=("pushward",),
             scale=Scale("time-sensitive", "critical", option="level"), quiet={"level": "passive"}),
    Provider(name="Signalgrid", schemes=("signalgrid",), quiet={"critical": False}),
    Provider(name="Simplepush", schemes=("simplepush",),
             scale=Scale("4", "5", range(1, 6)), quiet={"priority": 1, "critical_volume": None}),
    Provider(name="Trigv", schemes=("trigv",),
             scale=Scale("1", "2", range(-2, 3)), quiet={"urgency": "standard", "priority": None}),
    Provider(name="Vikunja", schemes=("vikunja",), scale=Scale("high", "urgent", range(1, 6))),
    Provider(name="WirePusher", schemes=("wirepusher",),
             scale=_ONLY_EMERGENCY, quiet={"priority": "normal"}),
    Provider(name="YouLMK", schemes=("youlmk",), scale=Scale("high", "critical"), quiet={"priority": "low"}),
    Provider(name="Fluxer, Guilded", schemes=("fluxer", "guilded"), markup=Markup.MARKDOWN, quiet=_NO_PING),
    Provider(name="Exotel, SMSEagle", schemes=("exotel", "smseagle"), markup=Markup.SMS, scale=_ONLY_HIGH),
)  # fmt: skip
"""Less common providers. What is known of them comes from apprise's plugins."""
ACKNOWLEDGING: Final = tuple(row.name for row in (*PROVIDERS, *_FAMILIES) if row.acknowledge)
UNKNOWN: Final = Provider(name="any other", schemes=())
_BY_SCHEME: Final = {scheme: row for row in (*PROVIDERS, *_FAMILIES) for scheme in row.schemes}


def provider_of(plugin: Any) -> Provider:
    """The row of a plugin or of its class. An unknown provider gets the default of each column."""
    kind: Any = plugin if isinstance(plugin, type) else type(plugin)
    return next((_BY_SCHEME[one] for one in sorted(kind.schemas(plugin)) if one in _BY_SCHEME), UNKNOWN)
