"""The timers of a simulated cluster: the short ones of configuration.py, the defaults, or a mixture."""

from __future__ import annotations

from random import Random
from typing import Final

from msgspec.structs import replace

from watchtower.config.schema import PEER_INTERVAL_S, PEER_TIMEOUT_S
from watchtower.core.settings import (
    Alerting,
    BreakerSettings,
    Confirm,
    Recover,
    Service,
    Settings,
    WithoutQuorum,
)
from watchtower.core.targets import PeerTarget

AFTER_BOOT_S: Final = 60.0
"""The loader gives this default, which ProbeSettings lacks."""
INTERVALS_S: Final = (1.0, 5.0, 15.0, 30.0, 90.0)
TIMEOUTS_S: Final = (0.5, 2.0, 10.0, 20.0)
CONFIRMED_S_MAX: Final = 30.0
"""The timeouts that confirm a failure take no longer in all, because a run must outlast them twice."""


def with_timers(settings: Settings, timers: str) -> Settings:
    """The settings with `default` timers, or with those that a name such as `mixed-17` draws.

    A job keeps its period and grace, and an escalation its steps: they describe the user's own schedule.
    """
    services = {name: _with_defaults(service) for name, service in settings.services.items()}
    if timers != "default":
        services |= {service.name: _with_mixture(service, timers) for service in settings.watched}
    without_quorum = WithoutQuorum(notify=settings.cluster.without_quorum.notify)
    return replace(
        settings,
        services=services,
        cluster=replace(settings.cluster, without_quorum=without_quorum),
        probe=replace(settings.probe, after_boot_s=AFTER_BOOT_S if timers == "default" else 0.0),
        alerting=Alerting(),
        breakers=BreakerSettings(),
    )


def _with_defaults(service: Service) -> Service:
    if isinstance(service.target, PeerTarget):
        return replace(service, interval_s=PEER_INTERVAL_S, timeout_s=PEER_TIMEOUT_S)
    bare = Service(name=service.name, target=service.target, voters=service.voters)
    return replace(
        service, interval_s=bare.interval_s, timeout_s=bare.timeout_s, confirm=Confirm(), recover=Recover()
    )


def _with_mixture(service: Service, timers: str) -> Service:
    random = Random(f"{timers} {service.name}")  # noqa: S311 - a plan is repeated by its seed
    interval_s = random.choice(INTERVALS_S)
    timeout_s = random.choice([seconds for seconds in TIMEOUTS_S if seconds <= interval_s])
    confirm = Confirm(
        failures=random.choice([count for count in (1, 2, 3, 5) if count * timeout_s <= CONFIRMED_S_MAX]),
        recheck_s=random.choice((0.2, 1.0, 3.0)),
        partial_after_s=random.choice((8.0, 30.0, 120.0)),
    )
    recover = Recover(successes=random.choice((1, 2, 4)), recheck_s=confirm.recheck_s)
    return replace(service, interval_s=interval_s, timeout_s=timeout_s, confirm=confirm, recover=recover)
