"""The kinds of channel, and the properties by which the rules tell them apart.

A rule asks for the property that it depends on, and never for the kind. So a new kind is a row in `_KINDS`.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from msgspec import Struct


class Traits(Struct, frozen=True, kw_only=True):
    """How a channel treats messages. The defaults fit a phone, and stand for a channel that was removed."""

    is_for_people: bool = True
    """Each message interrupts somebody."""
    is_read_later: bool = False
    """A message that needs no action can wait there until somebody looks."""
    can_be_edited: bool = False
    """A message may be changed or replied to after it was sent."""
    has_slow_delivery: bool = False
    """A delivery waits for a greeting and takes several exchanges, so it gets more time."""
    has_pages: bool = False
    """Each message is about one page, which has a key and stays open until a recovery with that key."""
    wakes_on_call: bool = False
    """An alert wakes whoever is on call, however mild it is."""
    shows_only_alerts: bool = False
    """A recovery notifies nobody, and a message that needs no action would look like an alert."""
    tracks_groups: bool = False
    """It keeps a status for each group, so a message is about one group and an alert stays in its first."""
    lists_whole_group: bool = False
    """Each message lists all that fires in its group, and the receiver takes the latest for the truth."""
    takes_summary_for_recovery: bool = False
    """Its format has no summary of missed outages, which therefore arrives as their recovery."""
    can_be_slowed: bool = True
    """Its messages may be spaced out and combined to keep the default hourly limit."""
    follows_each_failure: bool = False
    """It gets each outage and each recovery at once, also of a service that keeps failing."""
    must_be_fed: bool = False
    """It raises an alarm when the reminders stop, so nothing may hold them back."""
    shows_nothing: bool = False
    """It takes any request to mean that all is well, so it gets only the alerts of its own routes."""


PAGERS: Final = frozenset(
    ("pagerduty", "opsgenie", "jira", "splunk", "victorops", "ilert", "pagertree", "squadcast", "incidentio",
     "firehydrant", "signl4", "goalert", "goalerts", "opsimate", "opsimates")
)  # fmt: skip
"""The URL schemes of on-call services."""
WEBHOOKS: Final = frozenset(("json", "jsons", "form", "forms", "xml", "xmls"))
_BROKERS_AND_LOGS: Final = frozenset(("amqp", "amqps", "mqtt", "mqtts", "syslog", "rsyslog"))
_CHATS_AND_MAIL_APIS: Final = frozenset(
    ("azure", "brevo", "discord", "flock", "fluxer", "fluxers", "gchat", "guilded", "lark", "mailgun",
     "matrix", "matrixs", "mmost", "mmosts", "msteams", "nctalk", "nctalks", "o365", "resend", "revolt",
     "revolts", "rocket", "rockets", "ryver", "sendgrid", "ses", "smtp2go", "sparkpost", "stoat", "stoats",
     "telegram", "tgram", "twist", "webex", "workflow", "workflows", "wxteams", "zulip")
)  # fmt: skip
_ALERTMANAGER: Final = "format: alertmanager"
_SWITCH: Final = "dead_mans_switch: true"

_KINDS: Final = (
    (_CHATS_AND_MAIL_APIS, {"is_read_later": True}),
    ({"slack"}, {"is_read_later": True, "can_be_edited": True}),
    ({"mailto", "mailtos"}, {"is_read_later": True, "has_slow_delivery": True}),
    (PAGERS, {"has_pages": True, "wakes_on_call": True, "shows_only_alerts": True}),
    (WEBHOOKS, {"is_read_later": True}),
    (
        WEBHOOKS | _BROKERS_AND_LOGS,
        {"is_for_people": False, "can_be_slowed": False, "follows_each_failure": True},
    ),
    (
        {_ALERTMANAGER},
        {
            "tracks_groups": True,
            "lists_whole_group": True,
            "takes_summary_for_recovery": True,
            "can_be_slowed": False,
            "follows_each_failure": False,
        },
    ),
    (
        {_SWITCH},
        {
            "is_for_people": False,
            "can_be_slowed": False,
            "follows_each_failure": False,
            "must_be_fed": True,
            "shows_nothing": True,
        },
    ),
)
"""Each kind: the URL schemes or the key that make a channel one, and where it differs from the defaults."""


@lru_cache
def traits_of(schema: str, *, is_alertmanager: bool = False, is_switch: bool = False) -> Traits:
    """The properties of a channel. It can be of several kinds, such as a webhook that is a switch."""
    marks = {schema}
    if is_alertmanager:
        marks.add(_ALERTMANAGER)
    if is_switch:
        marks.add(_SWITCH)
    properties: dict[str, bool] = {}
    for marks_of_kind, differences in _KINDS:
        if not marks.isdisjoint(marks_of_kind):
            properties |= differences
    return Traits(**properties)
