"""The sections `routes:` and `inhibitions:`."""

from __future__ import annotations

import hashlib
from functools import cached_property
from typing import Annotated, Final

import msgspec
from msgspec import Struct

from watchtower.core.keys import Key, ListOf
from watchtower.core.model import Matcher, Severity
from watchtower.core.schema.hours import Hours
from watchtower.core.values import FLAG, RECEIVERS, REPEAT, duration, line

ALL_LABELS: Final = "..."
"""In `group_by`, this puts every alert in a group of its own."""
_LABELS: Final = ListOf(line(label="label"), 50)


class Mention(Struct, frozen=True):
    """Alerts of `severity` mention `who` in Slack: `here`, `channel`, a member or group ID, or a rotation."""

    severity: Severity
    who: str


class Route(Struct, frozen=True, kw_only=True, dict=True):
    """Sends matching incidents to channels and escalations, during the `active` hours (empty: always).

    `repeat_s` 0: no reminders; None: as in Alerting. `is_continued`: later routes are tried too.
    """

    match: tuple[Matcher, ...] = ()
    notify: Annotated[
        tuple[str, ...], Key(RECEIVERS, "channels or escalations to notify; `[]`: none", required=True)
    ] = ()
    repeat_s: Annotated[float | None, Key(REPEAT, "time between reminders", unset="that of `alerting`")] = (
        None
    )
    active: tuple[Hours, ...] = ()
    is_continued: Annotated[bool, Key(FLAG, "whether to check the next routes too", name="continue")] = False
    mention: tuple[Mention, ...] = ()
    resolved: Annotated[bool, Key(FLAG, "`false`: no message when one of its alerts ends")] = True
    group_by: Annotated[
        tuple[str, ...] | None,
        Key(
            _LABELS,
            "alerts with equal values of these labels form a [group](grouping.md), which is sent "
            'as one message; `[]`: one group for all, `["..."]`: one for each alert',
            unset="no groups",
        ),
    ] = None
    group_wait_s: Annotated[
        float, Key(duration(0, 7 * 86_400), "how long the first alert of a group waits for others")
    ] = 0.0
    group_interval_s: Annotated[
        float, Key(duration(0, 7 * 86_400), "after that, how often the changes of a group are sent")
    ] = 0.0
    group_name: Annotated[
        str,
        Key(
            line(),
            "routes with the same name and `group_by` share their groups, with the times of the first",
            unset="none",
        ),
    ] = ""
    group_probes: Annotated[
        bool, Key(FLAG, "`false`: only Prometheus alerts are grouped; alerts of services are sent at once")
    ] = True

    @cached_property
    def group_id(self) -> str:
        """The prefix of the route's group keys. It does not depend on the route's position or timers."""
        identity = (self.group_name or (self.match, self.active, self.notify), sorted(self.group_by or ()))
        return hashlib.sha256(msgspec.json.encode(identity, order="deterministic")).hexdigest()[:12]


class Inhibition(Struct, frozen=True, kw_only=True):
    """Mutes what matches `target` while something fails that matches `source`."""

    source: tuple[Matcher, ...] = ()
    target: tuple[Matcher, ...] = ()
    equal: Annotated[
        tuple[str, ...],
        Key(_LABELS, "labels that must be equal in source and target; a service must have them"),
    ] = ()
    probes: Annotated[
        bool, Key(FLAG, "`false`: source and target are only posted alerts, and never services")
    ] = True
