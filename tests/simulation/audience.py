"""The expected recipients of each service, derived from the configuration without the product's routing."""

from __future__ import annotations

from msgspec import Struct
from simulation import configuration
from simulation.grouping import SOURCE_OF
from simulation.history import History
from simulation.plans import NODES, PODS, names
from simulation.prometheus import SEND_EVERY_S

from watchtower.config.estimate import detection_s
from watchtower.core.schema.routes import Route
from watchtower.core.settings import Settings
from watchtower.core.targets import HeartbeatTarget


class Promise(Struct, frozen=True, kw_only=True):
    """An outage of `service` shows on one of `channels` after `found_s`, plus the time to deliver.

    `channels`: one channel with its fallback, or the people of a rotation. `is_step`: a later step of an
    escalation. `cause`: the service that it needs. `is_probed`: a single peer can determine its status. Its
    group holds a change for up to `held_s`, and drops what ends within `wait_s`. It is inhibited while
    `source` fails, and for `released_s` more.
    """

    service: str
    channels: tuple[str, ...]
    found_s: float
    is_step: bool = False
    cause: str = ""
    is_probed: bool = False
    wait_s: float = 0.0
    held_s: float = 0.0
    source: str = ""
    released_s: float = 0.0


def settings_of(history: History) -> Settings:
    """The initial settings of the run."""
    return configuration.settings("a", names(3), configuration.VERSIONS[0], history.shape)


def promises(history: History) -> list[Promise]:
    settings, found = settings_of(history), []
    for service in settings.watched:
        if service.name == history.shape.heartbeat:
            continue
        target = service.target
        is_job = isinstance(target, HeartbeatTarget)
        found_s = target.period_s + target.grace_s if is_job else detection_s(service, service.voters)
        for after_s, name in _steps(service.alert or (), settings):
            found.append(
                Promise(
                    service=service.name,
                    channels=_channels(name, settings),
                    found_s=found_s
                    + history.slower_s
                    + after_s
                    + settings.alerting.hold_s * len(service.needs),
                    is_step=after_s > 0,
                    cause=service.needs[0].names[0] if service.needs else "",
                    is_probed=not is_job,
                )
            )
    for route in settings.routes:
        for name in (name for name in (*PODS, *NODES) if _is_routed(name, route)):
            service = settings.services.get(name)
            found += [
                Promise(
                    service=name,
                    channels=_channels(channel, settings),
                    found_s=(detection_s(service, service.voters) if service else SEND_EVERY_S)
                    + history.slower_s,
                    is_probed=True,
                    wait_s=route.group_wait_s,
                    held_s=max(route.group_wait_s, route.group_interval_s),
                    source=SOURCE_OF.get(name, "") if settings.inhibitions else "",
                    released_s=service.interval_s + settings.alerting.hold_s if service else 0.0,
                )
                for channel in route.notify
            ]
    return found


def _is_routed(name: str, route: Route) -> bool:
    (matcher,) = route.match
    return (matcher.label == "pod") == (name in PODS) and not {name, "*"}.isdisjoint(matcher.patterns)


def _steps(alert: tuple[str, ...], settings: Settings) -> list[tuple[float, str]]:
    plain = [(0.0, name) for name in alert if name not in settings.escalations]
    steps = (step for name in alert for step in settings.escalations.get(name, ()))
    return plain + [(step.after_s, name) for step in steps for name in step.notify]


def _channels(name: str, settings: Settings) -> tuple[str, ...]:
    if name in settings.rotations:
        return settings.rotations[name].people
    fallback = settings.channels[name].fallback
    return (name, fallback) if fallback else (name,)
