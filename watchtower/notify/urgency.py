"""How loudly a message arrives: the priority in a channel's URL, and quiet recoveries.

apprise reads most priorities by their first letter, takes the default for an unknown word, and counts those
of Jira and Opsgenie backwards. So words for high urgency are translated here. Other values are left alone:
somebody may rely on being woken by them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final, TypeVar

from msgspec import Struct

from watchtower.core.model import NoticeKind
from watchtower.notify.message import Message, Tone

_T = TypeVar("_T")


class Scale(Struct, frozen=True):
    """The values of `option` for a high and for the highest urgency, and the `numbers` that it takes."""

    high: str
    highest: str
    numbers: range = range(0)
    option: str = "priority"


_HIGH: Final = frozenset(("h", "hi", "high", "important", "major"))
_HIGHEST: Final = frozenset(
    ("crit", "critical", "e", "emerg", "emergency", "highest", "max", "maximum", "urgent")
)
_ORDINARY: Final = frozenset(("default", "low", "lowest", "min", "moderate", "normal"))
_P1_TO_P5: Final = Scale("P2", "P1", range(1, 6))
SCALES: Final[Mapping[str, Scale]] = {
    **dict.fromkeys(("jira", "opsgenie", "squadcast"), _P1_TO_P5),
    **dict.fromkeys(
        ("growl", "join", "lauther", "pover", "prowl", "psafer"), Scale("high", "emergency", range(-2, 3))
    ),
    **dict.fromkeys(
        ("anypush", "exotel", "firehydrant", "gorush", "ilert", "smseagle"), Scale("high", "high", range(2))
    ),
    **dict.fromkeys(("dapnet", "wirepusher"), Scale("emergency", "emergency", range(2))),
    **dict.fromkeys(("dbus", "glib", "gnome"), Scale("high", "high", range(3), "urgency")),
    **dict.fromkeys(("bark", "opush"), Scale("timeSensitive", "critical", option="level")),
    "fcm": Scale("high", "max"),
    "gotify": Scale("high", "emergency", range(11)),
    "lametric": Scale("warning", "critical"),
    "ntfy": Scale("high", "max", range(1, 6)),
    "pagertree": Scale("high", "critical", option="urgency"),
    "pinglet": Scale("urgent", "urgent"),
    "pushward": Scale("time-sensitive", "critical", option="level"),
    "simplepush": Scale("4", "5", range(1, 6)),
    "trigv": Scale("1", "2", range(-2, 3)),
    "vikunja": Scale("high", "urgent", range(1, 6)),
    "youlmk": Scale("high", "critical"),
}
"""By one scheme of each plugin."""

QUIET: Final[Mapping[str, Mapping[str, object]]] = {
    **{scheme: {"priority": -1} for scheme in ("growl", "join", "prowl")},
    **{scheme: {"priority": "low"} for scheme in ("anypush", "ntfy", "youlmk")},
    **{scheme: {"urgency": 0} for scheme in ("dbus", "glib", "gnome")},
    **{scheme: {"ping": (), "tts": False} for scheme in ("discord", "fluxer", "guilded")},
    **{scheme: {"silent": True} for scheme in ("max", "nctalk", "tgram")},
    **{scheme: {"sound": None} for scheme in ("gorush", "macosx", "pushy")},
    "bark": {"level": "passive", "call": False, "sound": None, "volume": None},
    "dapnet": {"priority": 0},
    "dingtalk": {"targets": ()},  # the people that it mentions
    "gotify": {"priority": 3},
    "lametric": {"priority": "info", "sound": None},
    "lauther": {"priority": -1, "sound": None},
    "notifyapp": {"urgent": False},
    "opush": {"level": "passive", "sound": None},
    "pinglet": {"priority": "silent"},
    "pover": {"priority": -1, "sound": "none"},
    "psafer": {"priority": -1, "sound": 0, "vibration": None},
    "pushward": {"level": "passive"},
    "signalgrid": {"critical": False},
    "simplepush": {"priority": 1, "critical_volume": None},
    "trigv": {"urgency": "standard", "priority": None},
    "wirepusher": {"priority": "normal"},
}
"""By one scheme of each plugin, the attributes with which a message is shown without sound or mention."""


def translated(plugin: Any, arguments: dict[str, Any]) -> dict[str, Any]:
    """The arguments for a plugin class, with a word for high urgency as the plugin understands it."""
    if (scale := _entry(SCALES, plugin)) is None:
        return arguments
    word = _written(scale, arguments)
    value = scale.highest if word in _HIGHEST else scale.high if word in _HIGH else ""
    return arguments | {scale.option: value} if value else arguments


def cautions(plugin: Any, arguments: dict[str, Any]) -> Iterator[str]:
    """A warning if the urgency in the URL is not sent as it reads."""
    scale = _entry(SCALES, type(plugin))
    if scale is None or (word := _written(scale, arguments)) in ("", *_HIGH, *_HIGHEST):
        return
    numbers = [str(number) for number in scale.numbers]
    if scale is _P1_TO_P5:
        if word.removeprefix("p") not in (*numbers, "normal", "default"):
            yield f"this priority= is sent as P{plugin.priority}; write P1 (the highest) to P5"
        return
    choices = plugin.template_args[scale.option].get("values", ())
    if word not in (*numbers, *_ORDINARY, *(str(one).lower() for one in choices)):
        yield (
            f"{plugin.service_name} has no such {scale.option}=, so alerts may wake nobody; "
            "write high or critical, or remove it"
        )


def quieten_recovery(plugin: Any, message: Message) -> None:
    """If the message is only about outages that have ended, make the plugin ring and mention nobody."""
    if message.kind != NoticeKind.RESOLVED and message.tone is not Tone.SUCCESS and message.state != "MISSED":
        return
    for name, quiet in (_entry(QUIET, type(plugin)) or {}).items():
        if not (name == "priority" and _is_lower(plugin.priority, quiet)):
            setattr(plugin, name, quiet)
    # A direct message reaches only those whom it mentions.
    if "mastodon" in plugin.schemas() and plugin.visibility != "direct":
        plugin.ping = [one for one in plugin.ping if not one.startswith("@")]


def _is_lower(priority: object, quiet: object) -> bool:
    return priority < quiet if isinstance(priority, int) and isinstance(quiet, int) else priority == "min"


def _entry(table: Mapping[str, _T], plugin: Any) -> _T | None:
    return next((table[scheme] for scheme in plugin.schemas(plugin) if scheme in table), None)


def _written(scale: Scale, arguments: dict[str, Any]) -> str:
    return str(arguments.get(scale.option) or "").strip().lower()
