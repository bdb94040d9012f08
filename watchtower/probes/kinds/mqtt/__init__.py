"""MQTT: the target and its keys. The probe is in probe.py."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Annotated, Final

from watchtower.core.keys import InvalidValue, Key, Value
from watchtower.core.probing.conditions import AGE_OPS, Condition
from watchtower.core.targets import Conflict, Keys
from watchtower.core.values import FLAG, parse_flag
from watchtower.probes.kind import BODY, CERTIFICATE, IP, JSON, REACHABLE, Field, ProbeKind, times
from watchtower.probes.kinds.login import LoginTarget
from watchtower.probes.kinds.login_urls import parse_login_url

_TOPIC_BYTES_MAX: Final = 1_024
_SHARED: Final = ("$share/", "$queue/")
_EXAMPLE: Final = "mqtt://host, with the topic in `topic:`"
ANY_MESSAGE: Final = "retained in true false"
_PRESENCE: Final = re.compile(r"o(?:n|ff)line|connected|\b(?:alive|dead|lost|ready)\b", re.IGNORECASE)
"""The usual words of a last will, which the broker publishes when a device is gone, and their opposites."""


def _read_topic(text: str) -> str:
    if not text or not text.isprintable() or len(text.encode()) > _TOPIC_BYTES_MAX:
        raise InvalidValue("not a valid topic", f"one line of at most {_TOPIC_BYTES_MAX} bytes")
    if "#" in text[:-1] or any(has_wildcard(level) and len(level) > 1 for level in text.split("/")):
        raise InvalidValue(
            "a wildcard must be a whole level, and # the last one", "write it like shop/+/state or shop/#"
        )
    if text.startswith(_SHARED):
        raise InvalidValue(
            "a shared subscription would take messages from its consumers", "write the topic alone"
        )
    return text


def has_wildcard(topic: str) -> bool:
    """Whether it stands for several topics."""
    return "+" in topic or "#" in topic


def accepts_retained(topic: str, conditions: Iterable[Condition]) -> bool:
    """Whether a retained message is enough, although it outlives the device that has published it.

    It is if a condition says so, or would notice a dead device: by its last will, or by the age of a time.
    The topics with `$` are the broker's own.
    """
    return topic.startswith("$") or any(
        clause.field == "retained"
        or clause.op in AGE_OPS
        or _PRESENCE.search(f"{clause.field} {clause.value}")
        for line in conditions
        for clause in line.clauses
    )


class MqttTarget(LoginTarget, frozen=True, kw_only=True, tag="mqtt"):
    """A broker, or a topic of it."""

    topic: Annotated[str, Key(Value(_read_topic, "topic"), "where to await a message")] = ""
    publish: Annotated[bool, Key(FLAG, "publish a message, which must come back")] = False

    tls_hint = "write mqtts://"

    def conflicts(self, keys: Keys) -> Iterator[Conflict]:
        """Report what the protocol does not permit."""
        target = self.with_keys(keys)
        if target.password and not target.user:
            yield "password" if "password" in keys else "url", "a password needs a user", "add `user:`"
        if target.publish and has_wildcard(target.topic):
            yield (
                "topic",
                "`publish` needs a topic without wildcards",
                "remove one of the two, or name the topic to publish below",
            )
        yield from super().conflicts(keys)

    def secrets(self) -> tuple[str, ...]:
        """The password. It is masked because topics and messages are shown."""
        return (self.password.reveal(),) if self.password else ()


def parse_mqtt_target(text: str) -> MqttTarget:
    """Parse `mqtt://[user[:password]@]host[:1883]`, mqtts:// over TLS."""
    over_tls = text.lower().startswith("mqtts:")
    login, path = parse_login_url(text, 8883 if over_tls else 1883, _EXAMPLE, {})
    if path:
        raise InvalidValue("nothing may follow the host", f"write it like {_EXAMPLE}")
    return MqttTarget(**login, tls=over_tls)


KIND: Final = ProbeKind(
    target=MqttTarget,
    probe=f"{__name__}.probe",
    schemes=("mqtt", "mqtts"),
    parse_url=parse_mqtt_target,
    fields=(
        *times("dns", "connect", "tls", "login"),
        BODY,
        JSON,
        Field("retained", "enum", "`true`, `false`", parse_flag),
        *CERTIFICATE,
        IP,
        REACHABLE,
    ),
    cost_ms=0.45,
    syntax=("mqtt://[user[:password]@]host[:1883]", "mqtts://...[:8883]"),
    succeeds="a login; with `topic` or `publish`, a [live message](probes.md#mqtt)",
    article="an",
)
