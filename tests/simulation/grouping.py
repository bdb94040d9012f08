"""What `features groups` adds: grouped routes, inhibitions, disabled recoveries and a dead man's switch."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace
from simulation.plans import NODES, PODS

from watchtower.core.model import Matcher
from watchtower.core.schema.routes import Inhibition, Route
from watchtower.core.settings import Settings

PROGRAM: Final = "program"
"""The channel that gets Alertmanager's JSON."""
NO_ENDS: Final = "tickets"
SWITCH: Final = "switch"
CHANNELS: Final = (PROGRAM, NO_ENDS, SWITCH)
WATCHDOG: Final = "watchdog"
"""The pod of the alert that always fires."""
WAIT_S: Final = 8.0
INTERVAL_S: Final = 12.0
FED_EVERY_S: Final = 15.0
GROUP_OF: Final = {
    name: group
    for group, names in {"shop": PODS[:3], "blog": PODS[3:], "east": NODES[:4], "west": NODES[4:]}.items()
    for name in names
}
"""The label `namespace` of each."""
SOURCE_OF: Final = {"pod3": "pod1", "pod6": "pod4", "node2": "node1"}
"""What inhibits each target."""


def with_groups(settings: Settings) -> Settings:
    """Pods and nodes are grouped by namespace. Those of pods also meet a rotation and a fallback."""
    grouped = Route(group_by=("namespace",), group_wait_s=WAIT_S, group_interval_s=INTERVAL_S)
    pods, channels = _is("pod", *PODS), settings.channels
    nodes = (
        replace(settings.services[name], alert=None, labels=(("namespace", GROUP_OF[name]),))
        for name in NODES
    )
    return replace(
        settings,
        services={**settings.services, **{one.name: one for one in nodes}},
        channels={
            **channels,
            PROGRAM: replace(channels[PROGRAM], format="alertmanager"),
            SWITCH: replace(channels[SWITCH], format="alertmanager", dead_mans_switch=True, resolved=False),
        },
        routes=(
            Route(match=_is("pod", WATCHDOG), notify=(SWITCH,), repeat_s=FED_EVERY_S),
            replace(grouped, match=pods, notify=(NO_ENDS,), resolved=False, is_continued=True),
            replace(grouped, match=pods, notify=(*settings.rotations, "hook", "mail", PROGRAM)),
            replace(grouped, match=_is("service", *NODES), notify=("pager", "chat", PROGRAM)),
        ),
        inhibitions=tuple(
            Inhibition(
                source=_is(label, *SOURCE_OF.values()), target=_is(label, *SOURCE_OF), equal=("namespace",)
            )
            for label in ("pod", "service")
        ),
    )


def _is(label: str, *names: str) -> tuple[Matcher, ...]:
    return (Matcher(label=label, patterns=names),)
