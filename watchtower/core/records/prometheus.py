"""An alert that Prometheus has sent, and what a resend changes about it.

Its labels are its identity. It becomes an incident of the subject `alert/NAME/INSTANCE/FINGERPRINT`.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from functools import cached_property
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

SHORT_MAX: Final = 2_000
"""The length to which a label or an annotation is cut if there is no room for all of it."""
ALERT_PREFIX: Final = "alert/"
SLACK_MAX_S: Final = 300.0
LATE_S: Final = 30.0
"""A slow peer may write its copy of a request this long after the others."""
AHEAD_S: Final = 10.0
"""The end of a resolved alert is in the future if the sender's clock is ahead."""
_NOT_IN_SUBJECT: Final = re.compile(r"[^\w.:/-]+")
_IPV6: Final = re.compile(r"(?<=/)_([0-9a-fA-F]*:[0-9a-fA-F]*:[\w.:]*)_(?=$|[:/])")


class Alert(Struct, frozen=True, kw_only=True, omit_defaults=True, dict=True):
    """A stored alert. `received_wall` is when a peer got this copy; `url` links to the sender's graph.

    `slack_s`: resends that move the end by no more than this are not written, so it lasts that much longer.
    `resolved_wall`: the latest end that a sender has reported. It is kept when the alert fires again.
    `keyed_hashes`: of the labels that are not stored as they were sent, by name. `reason`: for its open
    incident. The ledger cannot clean a text: that differs between versions of Python.
    """

    labels: dict[str, str]
    starts_wall: float
    ends_wall: float
    received_wall: float
    annotations: dict[str, str] = {}
    url: str = ""
    slack_s: float = 0.0
    resolved_wall: float = 0.0
    keyed_hashes: dict[str, str] = {}
    reason: str = ""

    @property
    def expires_wall(self) -> float:
        """When it ends unless it is sent again."""
        return self.ends_wall + self.slack_s

    @property
    def is_resolved(self) -> bool:
        """True if the sender said that it has ended."""
        return self.resolved_wall == self.ends_wall

    @cached_property
    def size_bytes(self) -> int:
        """Its size in the log and in the state."""
        return len(msgspec.json.encode(self))


def fingerprint(labels: Mapping[str, str]) -> str:
    """A hash of the labels that does not depend on their order."""
    return hashlib.sha256(msgspec.json.encode(sorted(labels.items()))).hexdigest()[:16]


def api_fingerprint(subject: str) -> str:
    """The fingerprint in API v2 and Alertmanager's JSON. Scripts use it to find the subject."""
    return subject.rpartition("/")[2]


def alert_subject(alert: Alert, fingerprint: str) -> str:
    """The subject of the alert's incidents, without the characters that are special in a matcher."""
    name, instance = alert.labels.get("alertname", "unnamed"), alert.labels.get("instance", "")
    parts = (name.replace("/", "_"), instance, fingerprint)
    return ALERT_PREFIX + "/".join(_NOT_IN_SUBJECT.sub("_", part)[:60] for part in parts if part)


def is_posted(subject: str) -> bool:
    """True for the subject of an alert that was posted by Prometheus."""
    return subject.startswith(ALERT_PREFIX)


def alert_title(subject: str) -> str:
    """A title like `DiskFull on db1:9100`."""
    name = subject.removeprefix(ALERT_PREFIX).rpartition("/")[0]
    return _IPV6.sub(r"[\1]", name).replace("/", " on ", 1)


def shortened(texts: Mapping[str, str], limit: int) -> dict[str, str]:
    """Each text cut to `limit` characters."""
    return {name: text if len(text) <= limit else text[: limit - 1] + "…" for name, text in texts.items()}


def is_misdated(known: Alert | None, sent: Alert) -> bool:
    """True if a peer whose clock was ahead took `known` for resolved, and `sent` continues it."""
    if known is None or not known.is_resolved:
        return False
    is_ahead = known.received_wall > sent.received_wall + LATE_S
    return is_ahead and sent.starts_wall < known.ends_wall < sent.ends_wall


def merged(known: Alert | None, sent: Alert, *, with_texts: bool = True) -> Alert | None:
    """What to store now that `sent` has arrived; None if nothing needs to be written.

    If `with_texts` is set, changed annotations cause a write. A changed URL does not, because each Prometheus
    replica has its own.
    """
    valid_s = sent.ends_wall - sent.received_wall
    if known is None or is_misdated(known, sent):
        return sent if valid_s > 0 else None
    if valid_s <= 0 or (valid_s <= AHEAD_S and sent.ends_wall < known.ends_wall - AHEAD_S):
        return _ended(known, sent, with_texts=with_texts)
    sent = replace(sent, resolved_wall=known.resolved_wall)
    if known.is_resolved:
        is_late = sent.starts_wall < known.ends_wall and sent.received_wall < known.received_wall + LATE_S
        return None if is_late else sent
    if sent.ends_wall <= known.expires_wall:
        return _reworded(known, sent) if with_texts else None
    starts_wall = known.starts_wall if sent.starts_wall <= known.expires_wall else sent.starts_wall
    return replace(sent, starts_wall=starts_wall, slack_s=min(valid_s / 2, SLACK_MAX_S))


def _ended(known: Alert, sent: Alert, *, with_texts: bool) -> Alert | None:
    # Prometheus repeats a resolved alert for 15 minutes, during which the alert may fire again.
    if sent.ends_wall < known.starts_wall or sent.ends_wall <= known.resolved_wall:
        return None
    ended = replace(sent, starts_wall=known.starts_wall, resolved_wall=sent.ends_wall)
    if not known.is_resolved:
        return ended
    # A later resolution may bring the final texts, but repeated resolutions must not fill the log.
    is_news = sent.annotations != known.annotations and sent.received_wall < known.received_wall + LATE_S
    return replace(ended, received_wall=known.received_wall) if with_texts and is_news else None


def _reworded(known: Alert, sent: Alert) -> Alert | None:
    """The alert with the texts of `sent` if they are newer, or None. Its expiry does not change."""
    is_same = (sent.annotations, sent.labels) == (known.annotations, known.labels)
    if is_same or sent.received_wall < known.received_wall:
        return None
    ends_wall = max(sent.ends_wall, known.ends_wall)
    return replace(
        sent, starts_wall=known.starts_wall, ends_wall=ends_wall, slack_s=known.expires_wall - ends_wall
    )
