"""The expected recipients of each service, derived from the configuration without the product's routing."""

from __future__ import annotations

from functools import cache

from msgspec import Struct
from msgspec.structs import replace
from simulation import configuration
from simulation.grouping import SOURCE_OF
from simulation.ordinary import file
from simulation.plans import NODES, PODS, Shape, names
from simulation.prometheus import SEND_EVERY_S

from watchtower.config.estimate import detection_s, refusal_s
from watchtower.core.schema.routes import Route
from watchtower.core.settings import CLUSTER_SUBJECT, PEER_PREFIX, Confirm, Service, Settings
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
    is_warning: bool = False
    cause: str = ""
    is_probed: bool = False
    wait_s: float = 0.0
    held_s: float = 0.0
    source: str = ""
    released_s: float = 0.0


@cache
def settings_of(shape: Shape, peers: int = 3) -> Settings:
    """The settings of a run, with the service that only its second version has."""
    version = file.EVERY_NAME if shape.is_ordinary else configuration.VERSIONS[-1]
    return configuration.settings("a", names(peers), version, replace(shape, heartbeat=""))


def found_s(shape: Shape, name: str) -> float:
    """The longest time in which healthy peers find that a service, job or pod has failed or recovered."""
    service = settings_of(shape).services.get(name)
    if service is None:
        return SEND_EVERY_S
    if isinstance(service.target, HeartbeatTarget):
        return service.target.period_s + service.target.grace_s
    return max(detection_s(service, service.voters), _recovery_s(service))


def refused_s(shape: Shape, name: str) -> float:
    """Like `found_s`, for a failure that takes no timeout."""
    service = settings_of(shape).services.get(name)
    return refusal_s(service, service.voters) if service else SEND_EVERY_S


def is_job(shape: Shape, name: str) -> bool:
    """Whether it is a heartbeat, or becomes one."""
    service = settings_of(shape).services.get(name)
    return name == shape.heartbeat or (service is not None and isinstance(service.target, HeartbeatTarget))


def held_s(shape: Shape, name: str) -> float:
    """The longest time for which a group holds a change of the service."""
    return max((promise.held_s for promise in promises(shape) if promise.service == name), default=0.0)


def cause_of(shape: Shape, name: str) -> str:
    """What the service needs, if an alert of that goes anywhere."""
    causes = (promise.cause for promise in promises(shape) if promise.service == name)
    return next((cause for cause in causes if cause and listeners(shape, cause)), "")


def _recovery_s(service: Service) -> float:
    """A probe that hangs must time out before the successes begin."""
    confirm = Confirm(failures=service.recover.successes, recheck_s=service.recover.recheck_s)
    return service.timeout_s + refusal_s(replace(service, confirm=confirm), service.voters)


def round_s(shape: Shape, name: str) -> float:
    """How long one peer alone needs to change its vote. The checkers' constants include short timers."""
    service = settings_of(shape).services.get(name)
    if service is None or shape.timers == "short":
        return 0.0
    alone = replace(service, voters=("a",))
    return max(detection_s(alone, alone.voters), _recovery_s(alone))


def slowest_s(shape: Shape) -> float:
    """The longest `found_s` of all services, unless the timers are short."""
    if shape.timers == "short":
        return 0.0
    return max(found_s(shape, service.name) for service in settings_of(shape).watched)


@cache
def promises(shape: Shape) -> tuple[Promise, ...]:
    """One for each service and each of its recipients."""
    settings, found = settings_of(shape), []
    for service in settings.watched:
        if service.name == shape.heartbeat:
            continue
        hold_s = settings.alerting.usual_hold_s * len(service.needs)
        for after_s, name in _steps(
            settings.routes[0].notify if shape.is_ordinary else service.alert or (), settings
        ):
            found.append(
                Promise(
                    service=service.name,
                    channels=_channels(name, settings),
                    found_s=found_s(shape, service.name) + after_s + hold_s,
                    is_step=after_s > 0,
                    cause=service.needs[0].names[0] if service.needs else "",
                    is_probed=not isinstance(service.target, HeartbeatTarget),
                )
            )
    for route in () if shape.is_ordinary else settings.routes:
        for name in (name for name in (*PODS, *NODES) if _is_routed(name, route)):
            service = settings.services.get(name)
            found += [
                Promise(
                    service=name,
                    channels=_channels(channel, settings),
                    found_s=found_s(shape, name),
                    is_probed=True,
                    wait_s=route.group_wait_s,
                    held_s=max(route.group_wait_s, route.group_interval_s),
                    source=SOURCE_OF.get(name, "") if settings.inhibitions else "",
                    released_s=service.interval_s + settings.alerting.usual_hold_s if service else 0.0,
                )
                for channel in route.notify
            ]
    return tuple(found)


@cache
def warning_promises(shape: Shape) -> tuple[Promise, ...]:
    """The same for warnings, which only probes find. On an ordinary day they have the last route."""
    settings = settings_of(shape)
    services = settings.services
    firsts = (one for one in promises(shape) if one.is_probed and one.service in services and not one.is_step)
    routed = (one for one in firsts if not shape.is_ordinary or one.channels == settings.routes[-1].notify)
    return tuple(replace(promise, is_warning=True) for promise in routed)


def first_listeners(shape: Shape, name: str) -> set[str]:
    """The channels that get the first alert of an outage."""
    firsts = (promise for promise in promises(shape) if promise.service == name and not promise.is_step)
    return {channel for promise in firsts for channel in promise.channels}


@cache
def listeners(shape: Shape, subject: str) -> frozenset[str]:
    """The channels of a service, a pod, a peer or the cluster, and their fallbacks."""
    if subject == CLUSTER_SUBJECT:
        return frozenset(configuration.channels(shape if shape.is_ordinary else Shape()))
    if subject.startswith(PEER_PREFIX):
        return frozenset((configuration.FIRST_CHANNEL,))
    own = (promise for promise in promises(replace(shape, heartbeat="")) if promise.service == subject)
    return frozenset(channel for promise in own for channel in promise.channels)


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
