"""How loudly a message arrives: the priority in a channel's URL or by severity, and quiet recoveries.

apprise reads most priorities by their first letter, takes the default for an unknown word, and counts those
of Jira and Opsgenie backwards. So words for high urgency are translated here. Other values are left alone:
somebody may rely on being woken by them.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from watchtower.core.model import Level, NoticeKind, Severity
from watchtower.notify.message import Message
from watchtower.notify.providers.catalog import P1_TO_P5, Scale, provider_of

_HIGH: Final = frozenset(("h", "hi", "high", "important", "major"))
_HIGHEST: Final = frozenset(
    ("crit", "critical", "e", "emerg", "emergency", "highest", "max", "maximum", "urgent")
)
_ORDINARY: Final = frozenset(("default", "low", "lowest", "min", "moderate", "normal"))
_NO_ALERTS: Final = (NoticeKind.TEST, NoticeKind.AUDIT, NoticeKind.REVISION)


def translated(plugin: Any, arguments: dict[str, Any]) -> dict[str, Any]:
    """The arguments for a plugin class, with a word for high urgency as the plugin understands it."""
    if (scale := provider_of(plugin).scale) is None:
        return arguments
    word = _written(scale, arguments)
    value = scale.highest if word in _HIGHEST else scale.high if word in _HIGH else ""
    return arguments | {scale.option: value} if value else arguments


def cautions(plugin: Any, arguments: dict[str, Any]) -> Iterator[str]:
    """A warning if the urgency in the URL is not sent as it reads."""
    scale = provider_of(plugin).scale
    if scale is None or (word := _written(scale, arguments)) in ("", *_HIGH, *_HIGHEST):
        return
    numbers = [str(number) for number in scale.numbers]
    if scale is P1_TO_P5:
        if word.removeprefix("p") not in (*numbers, "normal", "default"):
            yield f"this priority= is sent as P{plugin.priority}; write P1 (the highest) to P5"
        return
    choices = plugin.template_args[scale.option].get("values", ())
    if word not in (*numbers, *_ORDINARY, *(str(one).lower() for one in choices)):
        yield (
            f"{plugin.service_name} has no such {scale.option}=, so alerts may wake nobody; "
            "write high or critical, or remove it"
        )


def by_severity(plugin: Any, arguments: dict[str, Any]) -> Mapping[str, object]:
    """The priority for each severity; none if the URL sets one for all."""
    return {} if arguments.get("priority") else provider_of(plugin).priorities


def adjust(plugin: Any, message: Message) -> None:
    """Make the plugin as loud as the message is severe. If it is only about ended outages, make it quiet."""
    severity = message.severity if provider_of(plugin).page_key else _alert_severity(message)
    if severity in plugin.priority_by_severity:
        plugin.priority = plugin.priority_by_severity[severity]
    if message.is_resolved or message.state == "MISSED":
        _quieten(plugin)


def _alert_severity(message: Message) -> str:
    """The worst severity of the alerts in a message; "" for others, which must be neither loud nor silent."""
    if message.state == "DRILL":  # it shows whether an outage would wake somebody
        return Severity.CRITICAL
    if message.page or message.kind in _NO_ALERTS:
        return ""
    named = {message.severity, *(one.severity for one in message.members if one.level != Level.UP)} - {""}
    # Notices have no severity. That of a lost majority is broadcast, and that of a test is not.
    unnamed = Severity.CRITICAL if message.is_broadcast else ""
    return min(named, key=lambda name: Severity(name).rank, default=unnamed)


def _quieten(plugin: Any) -> None:
    for name, quiet in provider_of(plugin).quiet.items():
        if not (name == "priority" and _is_lower(plugin.priority, quiet)):
            setattr(plugin, name, quiet)
    # A direct message reaches only those whom it mentions.
    if "mastodon" in plugin.schemas() and plugin.visibility != "direct":
        plugin.ping = [one for one in plugin.ping if not one.startswith("@")]


def _is_lower(priority: object, quiet: object) -> bool:
    return priority < quiet if isinstance(priority, int) and isinstance(quiet, int) else priority == "min"


def _written(scale: Scale, arguments: dict[str, Any]) -> str:
    return str(arguments.get(scale.option) or "").strip().lower()
