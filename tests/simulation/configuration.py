"""The configuration that every simulated cluster runs: peers, services, channels, in two versions.

The second version is what the `config` fault rolls out, host by host; a host may also have a file of its own.
Times are short, so that what takes minutes in production fits into one minute; timers.py can replace them.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace
from simulation import grouping, placement, timers
from simulation.ordinary import file
from simulation.plans import LONG_OUTAGES, NODES, Shape
from support.core.builders import NEVER_FLAPS

from watchtower.config.conditions import parse_condition
from watchtower.core.model import Matcher
from watchtower.core.records.oncall import Rotation
from watchtower.core.schema.parts import Need
from watchtower.core.schema.prometheus import PrometheusSettings
from watchtower.core.schema.routes import Route
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.secret import Secret
from watchtower.core.settings import (
    PEER_PREFIX,
    PROFILES,
    Alerting,
    BreakerSettings,
    Channel,
    ClusterSettings,
    Confirm,
    EscalationStep,
    HttpSettings,
    PeerSettings,
    Rate,
    Recover,
    Service,
    Settings,
    WithoutQuorum,
)
from watchtower.core.targets import HeartbeatTarget, PeerTarget
from watchtower.probes.kinds.tcp import TcpTarget

CLUSTER: Final = "simulated"
PING_EVERY_S: Final = 4.0
BEATS: Final = HeartbeatTarget(period_s=PING_EVERY_S * 2, grace_s=4.0)
DAILY_BEATS: Final = HeartbeatTarget(period_s=86_400.0, grace_s=4.0)
"""For a service that becomes a heartbeat. Nothing pings it, so its first ping must not fall due in a run."""
CHANNEL_KINDS: Final = {
    "chat": "plain", "hook": "searchable", "mail": "plain", "pager": "merging", "standby": "merging",
    "boss": "plain", **dict.fromkeys((*grouping.CHANNELS, file.WEBHOOK), "plain"),
}  # fmt: skip
"""The channels, and the capabilities of each. Those after `pager` exist only with `features`."""
SCHEMAS: Final = {
    "chat": "slack", "hook": "slack", "mail": "mailto", "pager": "goalert", "standby": "goalert",
    "boss": "mailto", **dict.fromkeys((*grouping.CHANNELS, file.WEBHOOK), "json"),
}  # fmt: skip
"""Both Slack channels are bots; `chat` lacks the scope to read."""
FIRST_CHANNEL: Final = "chat"
ROTATION: Final = "on-call"
ON_CALL: Final = ("pager", "standby")
FALLBACKS: Final = {"mail": "pager"}
VERSIONS: Final = ("v1", "v2")
MOVED_CHANNEL: Final = "hook"
SLOWED_S: Final = 60.0
"""A channel that has reached its hourly limit still gets critical alerts within a minute."""

WITHOUT_QUORUM_AFTER_S: Final = 10.0
"""The loss of the majority is notified after this long."""

TOUCHY: Final = BreakerSettings(volume=2, reset_s=5.0)
"""Two failed sends open a breaker. A file cannot set so few, but a minute of faults must open some."""


def own(version: str, host: str) -> str:
    """A variant of the version that only one host runs. It has the same services."""
    return f"{shared(version)}-{host}"


def revised(name: str, *, moves: bool) -> str:
    """The text of a revision: the newest version, with another URL for MOVED_CHANNEL if `moves` is set."""
    return f"{VERSIONS[-1]}-{name}{'-moved' if moves else ''}"


def is_moved(version: str) -> bool:
    """Whether MOVED_CHANNEL has its other URL."""
    return version.endswith("-moved")


def shared(version: str) -> str:
    """The version that a host's own file was made from."""
    return version.partition("-")[0]


def channels(shape: Shape) -> tuple[str, ...]:
    """The channels of the file."""
    if shape.is_ordinary:
        return file.HISTORY_CHANNELS if shape.services else file.CHANNELS
    return tuple(CHANNEL_KINDS)[: {"": 4, "all": 6, "groups": 9}[shape.features]]


def settings(me: str, peers: tuple[str, ...], version: str, shape: Shape) -> Settings:
    """What `me` reads from its file."""
    if shape.is_ordinary:
        return file.settings(me, peers, version, shape.services)
    found = _plain(me, peers, version, shape)
    found = _with_all_features(found) if shape.features else found
    found = _with_paging_steps(found) if shape.steps else found
    found = grouping.with_groups(found) if shape.has_groups else found
    found = _with_long_outages(found) if shape.outages == "long" else found
    found = found if shape.timers == "short" else timers.with_timers(found, shape.timers)
    return placement.with_placement(found, shape) if shape.placed else found


def _with_paging_steps(plain: Settings) -> Settings:
    """The nodes page their team again, and then a second team."""
    steps = (
        EscalationStep(after_s=0.0, notify=("pager", "chat")),
        EscalationStep(after_s=15.0, notify=("pager",)),
        EscalationStep(after_s=25.0, notify=("standby",)),
    )
    nodes = {name: replace(plain.services[name], alert=("teams",)) for name in NODES}
    return replace(plain, services=plain.services | nodes, escalations=plain.escalations | {"teams": steps})


def _with_long_outages(plain: Settings) -> Settings:
    """The added services alert every kind of channel."""
    single, cause, dependent = LONG_OUTAGES
    web = replace(plain.services["web"], interval_s=6.0, alert=("pager", "chat"))
    added = (
        replace(web, name=single, alert=("hook", "mail")),
        replace(web, name=cause),
        replace(web, name=dependent, needs=(Need(names=(cause,)),)),
    )
    return replace(plain, services=plain.services | {service.name: service for service in added})


def _with_all_features(plain: Settings) -> Settings:
    """Two services need db. One needs cache, which notifies nobody. Most services and all alerts page."""
    web = replace(plain.services["web"], interval_s=6.0, alert=("pager", "chat"))
    added = (
        replace(web, name="shop", needs=(Need(names=("db",)),), alert=("duty",)),
        replace(web, name="login", needs=(Need(names=("db",)),)),
        replace(web, name="cart", needs=(Need(names=("cache",)),)),
        replace(plain.services["cache"], alert=()),
        replace(plain.services["nightly"], alert=("hook", "pager")),
        *(replace(web, name=name) for name in NODES),
    )
    steps = (EscalationStep(after_s=0.0, notify=(ROTATION,)), EscalationStep(after_s=20.0, notify=("boss",)))
    return replace(
        plain,
        services={**plain.services, **{one.name: one for one in added}},
        alerting=replace(plain.alerting, suppress_s=20.0),
        prometheus=PrometheusSettings(labels=("pod",)),
        routes=(Route(match=(Matcher(label="pod", patterns=("*",)),), notify=("pager", "hook")),),
        escalations={"duty": steps},
        status_pages={"pub": StatusPage(name="pub", title="Shop", services=(("db", plain.config_hash),))},
        rotations={ROTATION: Rotation(people=ON_CALL, weekday=0, minute=0, timezone="UTC")},
    )


def _plain(me: str, peers: tuple[str, ...], version: str, shape: Shape) -> Settings:
    voters = tuple(name for name in peers if name != shape.witness)
    heartbeat = shape.heartbeat if shared(version) != VERSIONS[0] else ""
    paths = {MOVED_CHANNEL: "/moved"} if is_moved(version) else {}
    return Settings(
        me=me,
        config_hash=version,
        cluster=ClusterSettings(
            name=CLUSTER,
            secrets=(Secret("not a secret"),),
            peers=tuple(
                PeerSettings(
                    name=name,
                    raft_host=name,
                    raft_port=1,
                    http_url=f"http://{name}.example",
                    witness=name == shape.witness,
                )
                for name in peers
            ),
            timing=PROFILES[shape.profile],
            without_quorum=WithoutQuorum(after_s=WITHOUT_QUORUM_AFTER_S, notify=FIRST_CHANNEL),
        ),
        http=HttpSettings(),
        channels={
            name: Channel(
                name=name,
                url=Secret(f"{SCHEMAS[name]}://{name}.example{paths.get(name, '')}"),
                schema=SCHEMAS[name],
                fallback=FALLBACKS.get(name, ""),
                acknowledge=bool(shape.acks) and name in ON_CALL,
                rate=Rate(hour=shape.hourly) if shape.hourly else Rate(),
            )
            for name in channels(shape)
        },
        alerting=Alerting(flap=NEVER_FLAPS, repeat_s=shape.repeat or Alerting().repeat_s),
        breakers=TOUCHY,
        services={
            one.name: replace(one, target=DAILY_BEATS) if one.name == heartbeat else _closed(one, shape)
            for one in (*_watched(voters, shared(version), shape.partial), *_peers(peers, voters))
        },
    )


def _closed(service: Service, shape: Shape) -> Service:
    if service.name != shape.closed:
        return service
    return replace(service, expect=(parse_condition("reachable == false", "tcp"),))


def _watched(voters: tuple[str, ...], version: str, partial_after_s: float) -> list[Service]:
    services = [
        _quick("web", voters, partial_after_s, 3.0, "chat"),
        _quick("api", voters, partial_after_s, 4.0, "hook", "chat"),
        _quick("db", voters, partial_after_s, 2.0, "mail"),
        _quick("cache", voters, partial_after_s, 5.0, "chat"),
        Service(
            name="nightly",
            target=BEATS,
            voters=voters,
            alert=("hook",),
        ),
    ]
    if version != VERSIONS[0]:
        services.append(_quick("queue", voters, partial_after_s, 3.0, "hook"))
    return services


def _quick(
    name: str, voters: tuple[str, ...], partial_after_s: float, interval_s: float, *alert: str
) -> Service:
    """A service that is probed often, and found partial soon."""
    return Service(
        name=name,
        target=TcpTarget(host="192.0.2.1", port=80),
        voters=voters,
        interval_s=interval_s,
        timeout_s=1.0,
        confirm=Confirm(recheck_s=0.5, partial_after_s=partial_after_s),
        recover=Recover(recheck_s=0.5),
        alert=alert,
    )


def _peers(peers: tuple[str, ...], voters: tuple[str, ...]) -> list[Service]:
    return [
        Service(
            name=PEER_PREFIX + name,
            target=PeerTarget(peer=name, url=f"http://{name}.example"),
            voters=tuple(other for other in voters if other != name),
            interval_s=5.0,
            timeout_s=1.0,
            alert=("chat",),
        )
        for name in peers
    ]
