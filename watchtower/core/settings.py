"""The parsed, immutable configuration, and what a reload may change of it.

config/ builds one Settings from the file; everything else only reads it. Peers that read the same file hold
equal Settings except for `me`.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cached_property
from operator import attrgetter
from typing import Annotated, Any, Final, TypeVar, TypeVarTuple

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import duration_text
from watchtower.core.keys import InvalidValue, Key, ListOf, MapOf, Section, Value
from watchtower.core.model import PUBLIC_TEXT_MAX, Matcher, Severity
from watchtower.core.probing.conditions import Condition
from watchtower.core.records.oncall import Rotation
from watchtower.core.records.prometheus import is_posted
from watchtower.core.schema.channel_kinds import PAGERS, Traits, traits_of
from watchtower.core.schema.chaos import Experiment
from watchtower.core.schema.graph import Graph, build_graph
from watchtower.core.schema.parts import AuditSettings, Need, Part
from watchtower.core.schema.prometheus import PrometheusSettings
from watchtower.core.schema.proxy_groups import GROUPS, SCOPE, ProxyGroups
from watchtower.core.schema.routes import Inhibition, Mention, Route
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.secret import Insertion, Secret
from watchtower.core.targets import HeartbeatTarget, Target
from watchtower.core.values import (
    BASE_URL,
    CHANNEL,
    FLAG,
    LINK,
    PEM_FILE,
    RECEIVERS,
    REPEAT,
    SECRET_URL,
    TIMEZONE,
    count,
    duration,
    line,
    one_of,
    parse_duration,
    percentage,
    read_app_token,
    read_base_path,
    read_header_name,
    read_label_name,
    read_name,
    read_network,
    read_origin,
    read_ping_key,
    read_root_server,
    read_token,
    read_trust_anchor,
)

_Args = TypeVarTuple("_Args")
_T = TypeVar("_T")

PEER_PREFIX: Final = "peer/"
CLUSTER_SUBJECT: Final = "cluster"
"""Subject of incidents about the cluster itself; no service may carry this name."""
CHANNEL_PREFIX: Final = "channel/"
"""Subjects of incidents about a channel that does not work."""
PEERS_MAX: Final = 9
SERVICES_MAX: Final = 25_000
"""Above 10,000, the conditions of config/capacity.py apply."""
DEFAULT_INTERVAL_S: Final = 30.0
CONCURRENCY_MAX: Final = 10_000
FLAP_SHARE: Final = percentage(0.01, 1)
JITTER_MAX: Final = 0.5
"""A probe runs early or late by at most half of this share of its interval."""
UNANSWERED_AFTER_S: Final = 1.0
"""A probe that is unanswered for this long is reported, so that the other peers probe too."""
EXTRA_SHARE: Final = 1.25
"""Unscheduled probes may exceed `probe.concurrency` by a quarter."""
HOST_KEYS: Final = (("http", "listen"), ("storage",), ("probe",), ("allow",))
"""Keys that may differ between hosts."""


class PeerSettings(Struct, frozen=True, kw_only=True):
    """One watchtower process of the cluster."""

    name: str
    raft_host: str
    raft_port: int
    http_url: Annotated[
        str,
        Key(BASE_URL, "address of the API and the pages, used by the other peers and by people", name="http"),
    ]
    zone: Annotated[
        str, Key(line(), "location, for `confirm.peers`; a label of the service `peer/<peer>`")
    ] = ""
    provider: Annotated[str, Key(line(), "hosting provider; a label of the service `peer/<peer>`")] = ""
    witness: Annotated[
        bool,
        Key(
            FLAG,
            "`true`: the peer votes in Raft and counts towards its majority, but probes no services, "
            "and sends alerts only while no other peer can; at least one peer must not be a witness",
        ),
    ] = False


class Candidate(Struct, frozen=True, array_like=True, gc=False):
    """A peer that can be chosen to probe a service."""

    peer: str
    zone: str


class Timing(Struct, frozen=True, kw_only=True):
    """Timeouts of Raft and the alerting lease. The defaults are for peers a few milliseconds apart.

    `raft_min_s` to `raft_max_s`: the election timeout. `fallback_s`: a leader without a majority steps down.
    `connection_s`: an idle link counts as broken.
    """

    raft_min_s: float = 1.0
    raft_max_s: float = 2.0
    heartbeat_s: float = 0.25
    fallback_s: float = 1.0
    connection_s: float = 2.0
    lease_s: float = 3.0
    renew_every_s: float = 0.75
    margin_s: float = 1.0
    patience_s: float = 1.0

    def times(self, factor: float) -> Timing:
        """The timing with every duration multiplied by `factor`."""
        return Timing(**{name: factor * getattr(self, name) for name in self.__struct_fields__})

    @property
    def takeover_s(self) -> float:
        """The time from the failure of the alerter until another peer takes the lease."""
        return self.lease_s + self.margin_s + self.patience_s


LAN: Final = Timing()
WAN: Final = LAN.times(3.0)
PROFILES: Final = {"lan": LAN, "wan": WAN}


class WithoutQuorum(Struct, frozen=True, kw_only=True):
    """What a peer does after `after_s` without a majority; see quorum_loss/."""

    after_s: Annotated[
        float, Key(duration(5, 3600), "how long there must be no majority before a notification is sent")
    ] = 30.0
    policy: Annotated[
        str,
        Key(
            one_of("alert", "hold"),
            "`alert`: from then on one peer also reports the outages that it sees and posted alerts, see "
            "[without a majority](without-majority.md). `hold`: alerts wait until there is a "
            "majority again",
        ),
    ] = "alert"
    notify: Annotated[
        str,
        Key(
            CHANNEL,
            "channel for the notice that there is no majority, and for every outage that has a route"
            " while there is none",
            unset="the first channel that is not a dead man's switch",
        ),
    ] = ""


class ClusterSettings(Struct, frozen=True, kw_only=True, dict=True):
    """The peers, their shared secrets, and the `reference` targets by which they check their own network."""

    name: Annotated[
        str, Key(Value(read_name, "name"), "name of the cluster; peers with another cluster name are refused")
    ]
    secrets: tuple[Secret, ...]
    peers: tuple[PeerSettings, ...]
    reference: tuple[str, ...] = ()
    without_quorum: Annotated[WithoutQuorum, Key(Section(WithoutQuorum))] = WithoutQuorum()
    timing: Timing = LAN

    @property
    def peer_names(self) -> tuple[str, ...]:
        """Names of all peers, sorted: equal files give equal Settings."""
        return tuple(peer.name for peer in self.peers)

    @property
    def voter_names(self) -> tuple[str, ...]:
        """Names of the peers that vote on services: all but the witnesses."""
        return tuple(peer.name for peer in self.peers if not peer.witness)

    @cached_property
    def candidates(self) -> tuple[Candidate, ...]:
        """The peers of `voter_names`, with their zones. The rankings of all services share them."""
        return tuple(Candidate(peer.name, peer.zone) for peer in self.peers if not peer.witness)

    @property
    def witness_names(self) -> frozenset[str]:
        """Names of the peers that only vote in Raft."""
        return frozenset(peer.name for peer in self.peers if peer.witness)

    def peer(self, name: str) -> PeerSettings:
        """The peer called `name`; KeyError when there is none."""
        for peer in self.peers:
            if peer.name == name:
                return peer
        raise KeyError(name)


class Token(Struct, frozen=True, kw_only=True):
    """A named bearer token; scope is `read`, `write` or `admin`, each including those before it."""

    name: str
    scope: Annotated[str, Key(SCOPE, "each scope includes the ones before it")]
    token: Annotated[Secret, Key(Value(read_token, "text, 16 to 200 characters"), "never shown")]


class HttpSettings(Struct, frozen=True, kw_only=True):
    """How this peer answers over HTTP."""

    listen_host: str = "0.0.0.0"  # noqa: S104 - the documented default: the other peers must reach it
    listen_port: int = 8080
    has_listen: bool = True
    """False if the file leaves the address to the default, which depends on `cluster.peers`."""
    base_path: Annotated[
        str,
        Key(Value(read_base_path, "path"), "path below which a proxy serves this peer, as in `/watchtower`"),
    ] = ""
    public_url: Annotated[
        str,
        Key(
            BASE_URL,
            "start of the links in messages; by default the address of the peer that sends. Needed "
            "behind a [proxy](../operations/nginx.md) that changes the `Host` header, as nginx does by "
            "default: without it forms on the pages are refused",
        ),
    ] = ""
    anonymous_read: Annotated[
        bool | None,
        Key(
            FLAG,
            "what can be read [without a token](http.md#authentication-and-scopes). `true`: everything; "
            "`false`: not even the status URL",
            unset="the code of the status URL",
        ),
    ] = None
    has_local_read: bool = False
    """Whether the peer's own machine reads without a token, because the file offers no way to log in.

    It follows from the text, so that a token that is revoked or cannot be read opens nothing.
    """
    tokens: tuple[Token, ...] = ()
    ping_key: Annotated[
        Secret | None,
        Key(
            Value(read_ping_key, "16 to 128 letters, digits, `-`, `_`"),
            "part of the URL for heartbeats; required when a service has `heartbeat`",
        ),
    ] = None
    user_header: Annotated[
        str,
        Key(
            Value(read_header_name, "header name"),
            "header in which a [proxy](../operations/login.md) with a login sends the user name, as in "
            "`X-Remote-User`. The name is shown with what the user does; it gives no access",
        ),
    ] = ""
    trusted_proxies: Annotated[
        tuple[str, ...],
        Key(
            ListOf(Value(read_network, "IP address or network"), 50),
            "addresses from which `http.user_header` and `http.groups.header` are accepted",
        ),
    ] = ()
    groups: Annotated[
        ProxyGroups | None, Key(GROUPS, "scopes for users of [the company's login](../operations/login.md)")
    ] = None
    cors_origins: Annotated[
        tuple[str, ...],
        Key(
            ListOf(Value(read_origin, "origin"), 50),
            "sites whose pages may [read the API](status-url.md#dashboards): GET, without cookies",
        ),
    ] = ()
    route53: Annotated[
        tuple[str, ...],
        Key(
            ListOf(line(label="service"), 1000),
            "services for which `/route53/<service>/failed` answers, without a token, so that "
            "[the peers can start a failover]"
            "(../operations/route53-failover.md#let-the-peers-start-the-failover)",
        ),
    ] = ()
    hidden_pages: tuple[str, ...] = ()
    """Status pages that show more than the revision in force does, which this peer cannot run."""


class Rate(Struct, frozen=True, kw_only=True):
    """A channel's rate limit: one message every `every_s`, up to `burst` at once, `hour` per hour.

    Beyond `hour` messages are slowed down, or with `is_hard` held until the next hour.
    """

    every_s: Annotated[
        float,
        Key(duration(0, 3600), "one message in this time, see [storms](delivery.md#storms); `0s`: no limit"),
    ] = 1.0
    burst: Annotated[int, Key(count(1, 20), "how many messages may be sent at once after a pause")] = 3
    hour: Annotated[
        int,
        Key(
            count(1, 10_000),
            "messages per hour. Set in the file, it is a hard limit: nothing more is sent in that hour,"
            " not even critical alerts, so give such a channel a `fallback`. The default only slows the"
            " channel down, see [storms](delivery.md#storms). "
            "Neither holds [without a majority](without-majority.md)",
        ),
    ] = 120
    is_hard: bool = False


class ChannelTemplate(Struct, frozen=True, kw_only=True):
    """Jinja templates for a channel's messages; "" keeps the standard text."""

    subject: str = ""
    body: str = ""


PLACEHOLDER_SCHEMA: Final = "todo"
"""The URL scheme of a channel that an import could not convert."""


class Channel(Struct, frozen=True, kw_only=True):
    """A configured destination of notifications. `url` is an apprise URL and therefore a secret."""

    name: str
    url: Secret
    schema: str
    """The scheme of its plugin (`slack`, `mailto` ...), also for a pasted https:// URL. It may be shown."""
    fallback: Annotated[
        str,
        Key(CHANNEL, "channel to use when this one cannot accept a notification; it may have a fallback too"),
    ] = ""
    app_token: Annotated[
        Secret | None,
        Key(
            Value(read_app_token, "`xapp-...`"),
            "Slack only: the app-level token, to [acknowledge and silence inside Slack](slack.md#buttons)",
            unset="none",
            secret=True,
        ),
    ] = None
    search: Annotated[
        bool,
        Key(
            FLAG,
            "json:// and jsons:// only: before a repeat, ask the receiver whether it already has the "
            "delivery, see [no repeats](delivery.md#no-repeats)",
        ),
    ] = False
    rate: Rate = Rate()
    template: ChannelTemplate | None = None
    timeout_s: Annotated[
        float,
        Key(
            duration(1, 300),
            "how long to wait for the channel's answer. A mail server also has this long (10s without "
            "this key) until it lets the message be sent. If the sender dies meanwhile, another peer "
            "waits for this time before it sends again",
            unset="10s, for mail 15s",
        ),
    ] = 0.0
    ca_file: Annotated[
        str,
        Key(
            PEM_FILE,
            "file with a [private certificate authority](delivery.md#private-certificate-authority) "
            "to trust besides "
            "the public ones",
            name="ca",
            secret=True,
        ),
    ] = ""
    mention: tuple[Mention, ...] = ()
    slack_id: str = ""
    resolved: Annotated[
        bool,
        Key(
            FLAG,
            "`false`: no message when an alert ends; the default if "
            "[every message rings](messages.md#urgency)",
        ),
    ] = True
    acknowledge: Annotated[
        bool,
        Key(
            FLAG,
            "`true`: an acknowledgement in watchtower also "
            "[acknowledges the page](messages.md#acknowledging-pages) at the on-call service",
        ),
    ] = False
    format: Annotated[
        str,
        Key(
            one_of("watchtower", "alertmanager"),
            "json:// and jsons:// only: the body, see [Alertmanager's JSON](messages.md#alertmanagers-json)",
        ),
    ] = "watchtower"
    receiver: Annotated[
        str, Key(line(), "what Alertmanager's JSON and `/api/v2` call it", unset="the channel's name")
    ] = ""
    max_alerts: Annotated[
        int, Key(count(0, 100_000), "in Alertmanager's JSON, the most alerts in one message; 0: all")
    ] = 0
    dead_mans_switch: Annotated[
        bool | None,
        Key(
            FLAG,
            "`true`: it gets [only the firing alerts of its routes]"
            "(prometheus.md#feed-a-dead-mans-switch), at their `repeat`",
            unset="true for a webhook that only Watchdog is routed to",
        ),
    ] = None
    lacks_secret: bool = False
    """It is disabled, because a restore could not find its secret. Its messages wait."""

    @property
    def is_placeholder(self) -> bool:
        """True if it delivers nothing, because an import or a restore had no URL for it."""
        return self.written_schema == PLACEHOLDER_SCHEMA

    @property
    def is_alertmanager(self) -> bool:
        """True for a webhook that gets Alertmanager's JSON."""
        return self.format == "alertmanager"

    @property
    def written_schema(self) -> str:
        """The scheme that the URL begins with."""
        return self.url.reveal().partition(":")[0].lower()

    @property
    def traits(self) -> Traits:
        """How it treats messages. The rules ask for these properties, and not for its kind."""
        return traits_of(
            self.schema, is_alertmanager=self.is_alertmanager, is_switch=bool(self.dead_mans_switch)
        )


class Confirm(Struct, frozen=True, kw_only=True):
    """How many consecutive failures make a vote down, and how soon to probe again."""

    failures: Annotated[int, Key(count(1, 100), "failed probes in a row before a peer votes *down*")] = 2
    recheck_s: Annotated[
        float,
        Key(
            duration(0.1, 300),
            "longest pause after a failed probe; a regular probe that comes sooner counts too",
        ),
    ] = 1.0
    partial_after_s: Annotated[
        float,
        Key(duration(0, 86_400), "how long a minority of the peers must see it down before it is *partial*"),
    ] = 120.0


class Recover(Struct, frozen=True, kw_only=True):
    """How many consecutive successes make a vote up again."""

    successes: Annotated[
        int, Key(count(1, 100), "successful probes in a row before a peer votes *up* again")
    ] = 2
    recheck_s: Annotated[float, Key(duration(0.1, 300), "pause between those probes")] = 1.0


class EscalationStep(Struct, frozen=True, kw_only=True):
    """Channels to notify `after_s` after the first alert, unless it was acknowledged."""

    after_s: Annotated[
        float,
        Key(
            duration(0, 7 * 86_400),
            "list item: time since the first notification; the first step is sent at once",
            default="0s",
        ),
    ]
    notify: Annotated[
        tuple[str, ...], Key(ListOf(CHANNEL, 20, least=1), "list item: channels to notify in this step")
    ]


class Window(Struct, frozen=True, kw_only=True):
    """Planned maintenance of what `match` selects, once or recurring.

    Once: `start_wall` to `end_wall` (Unix seconds). Cron: five fields in `timezone`, each time for `for_s`.
    """

    match: tuple[Matcher, ...]
    start_wall: float = 0.0
    end_wall: float = 0.0
    cron: str = ""
    for_s: Annotated[float, Key(duration(60, 7 * 86_400), "recurring: duration", unset="none")] = 0.0
    timezone: Annotated[
        str, Key(TIMEZONE, "time zone of these times", name="tz", unset="that of `alerting`")
    ] = "UTC"
    reason: Annotated[str, Key(line(), "shown with muted incidents, as in `nightly upgrade`")] = ""
    public_text: Annotated[str, Key(line(PUBLIC_TEXT_MAX), "shown to customers on status pages")] = ""


class Slo(Struct, frozen=True):
    """A service level objective: available for the share `target` of a rolling window."""

    target: float
    window_s: float

    @property
    def text(self) -> str:
        """The objective as it is written in the configuration."""
        return f"{self.target * 100:g}% over {duration_text(self.window_s)}"


def _read_slo(text: str) -> Slo:
    match = re.fullmatch(r"(\d{1,3}(?:\.\d{1,4})?) ?%(?: +over +(.+))?", text, re.ASCII)
    if match is None:
        raise InvalidValue("not a valid objective", "write it like `99.9% over 30d`")
    if not 0 < float(match[1]) < 100:
        raise InvalidValue("out of range", "above 0% and below 100%, which would leave no error budget")
    window_s = parse_duration(match[2] or "30d")
    if not 3600 <= window_s <= 90 * 86_400:
        raise InvalidValue("the window is out of range", "from 1h to 90d")
    return Slo(round(float(match[1]) / 100, 6), window_s)


class Service(Struct, frozen=True, kw_only=True):
    """A monitored service. `voters` are the peers whose votes make its status, unless one is replaced.

    With a number of `confirm.peers` it has a `ranking` (rules/placement.py); with names it `is_pinned`.
    `alert` names channels and escalations; None leaves that to the routes. A heartbeat is not probed, so the
    keys about probing, such as `interval_s`, keep their defaults and mean nothing for it.
    """

    name: str
    target: Target
    voters: tuple[str, ...]
    ranking: tuple[Candidate, ...] = ()
    is_pinned: bool = False
    interval_s: Annotated[
        float, Key(duration(1, 86_400), "time between two probes by the same peer; the peers take turns")
    ] = DEFAULT_INTERVAL_S
    timeout_s: Annotated[
        float, Key(duration(0.1, 300), "time limit of one probe; not longer than the interval")
    ] = 10.0
    jitter: Annotated[
        float,
        Key(percentage(0, JITTER_MAX), "how far the start of a probe may vary, as a share of the interval"),
    ] = 0.1
    expect: tuple[Condition, ...] = ()
    warn: tuple[Condition, ...] = ()
    certificate_warning: Annotated[
        bool,
        Key(FLAG, "`false`: no [warning](certificates.md) before a certificate that it verifies expires"),
    ] = True
    confirm: Confirm = Confirm()
    recover: Recover = Recover()
    alert: Annotated[
        tuple[str, ...] | None,
        Key(
            RECEIVERS,
            "channels or escalations to notify, instead of those of the routes; `[]`: none. "
            "`defaults.alert` comes after the routes",
        ),
    ] = None
    title: Annotated[str, Key(line(120), "name shown to people", unset="the name")] = ""
    group: Annotated[str, Key(line(60), "heading under which it is listed")] = ""
    runbook: Annotated[str, Key(LINK, "link in every message")] = ""
    dashboard: Annotated[str, Key(LINK, "link in every message")] = ""
    labels: Annotated[
        tuple[tuple[str, str], ...],
        Key(
            MapOf(line(), 20, check_name=read_label_name),
            "for routes, silences and filters; label names are letters, digits and `_`",
        ),
    ] = ()
    severity: Annotated[
        Severity,
        Key(
            one_of(*Severity),
            "severity when it is down; *degraded* and *partial* are one step lower, "
            "see [routing](routing.md)",
        ),
    ] = Severity.CRITICAL
    needs: tuple[Need, ...] = ()
    slo: Annotated[
        Slo | None,
        Key(
            Value(_read_slo, "objective"),
            "uptime to aim for, as in `99.9% over 30d`; the window is 1h to 90d, and 30d if left out. "
            "The error budget that is left is shown with the uptime",
        ),
    ] = None
    formerly: Annotated[
        tuple[str, ...],
        Key(
            ListOf(Value(read_name, "name"), 10),
            "earlier names of the service, whose uptime, public history and badges it keeps",
        ),
    ] = ()

    @property
    def kind(self) -> str:
        """The probe kind, a target's tag: `http`, `tcp`, `tls`, `dns`, `smtp`, `heartbeat`, `peer` ..."""
        return str(self.target.__struct_config__.tag)

    @property
    def shown_as(self) -> str:
        """The title, or else the name."""
        return self.title or self.name

    @property
    def is_placed(self) -> bool:
        """True if `confirm.peers` chooses its peers."""
        return self.is_pinned or bool(self.ranking)

    def allows(self, peer: str) -> bool:
        """True if `peer` is a voter or can become one."""
        return peer in self.voters or any(one.peer == peer for one in self.ranking)

    def is_probed_like(self, other: Service | None) -> bool:
        """Whether `other` differs at most in how it is placed, shown and alerted: its results still count."""
        return other is self or (other is not None and _OF_PROBING(other) == _OF_PROBING(self))


_BESIDE_PROBING: Final = (
    "voters",
    "ranking",
    "is_pinned",
    "title",
    "group",
    "runbook",
    "dashboard",
    "labels",
    "severity",
    "alert",
    "slo",
    "formerly",
    "certificate_warning",
)
_OF_PROBING: Final = attrgetter(*(name for name in Service.__struct_fields__ if name not in _BESIDE_PROBING))


class Flap(Struct, frozen=True, kw_only=True):
    """Whether a service that keeps failing is one problem (alerting/flapping.py)."""

    window: Annotated[int, Key(count(4, 60), "has no effect")] = 20
    high: Annotated[
        float,
        Key(
            FLAP_SHARE,
            "`100%` turns the detection of [flapping](muting.md#flapping-services) off, so that each outage"
            " and each recovery is sent; other values have no effect",
        ),
    ] = 0.5
    low: Annotated[float, Key(FLAP_SHARE, "has no effect")] = 0.25

    @property
    def is_on(self) -> bool:
        """False if the file turns it off."""
        return self.high < 1


class Alerting(Struct, frozen=True, kw_only=True):
    """Notification settings that apply to all routes."""

    resolved: Annotated[
        bool,
        Key(
            FLAG,
            "whether to send a notification when an incident is resolved. With `false`, people close the"
            " alerts on [on-call services](messages.md#on-call-services) themselves",
        ),
    ] = True
    hold_s: Annotated[
        float | None,
        Key(
            duration(0, 300),
            "how long at most the alert of a service with `needs:` [waits](muting.md#waiting-for-a-cause) for"
            " its cause to appear, and after the recovery of that; `0s`: it does not wait",
            unset="as long as the probes take, 5s to 1m; 1m after a recovery",
        ),
    ] = None
    suppress_s: Annotated[
        float,
        Key(
            duration(0, 7 * 86_400),
            "how long at most a service is muted because of its cause; `0s`: it is never muted for that"
            " reason",
        ),
    ] = 1_800.0
    repeat_s: Annotated[float, Key(REPEAT, "time between reminders, after the first two")] = 14_400.0
    timezone: Annotated[
        str, Key(TIMEZONE, "time zone that messages show beside UTC, and that of routes that name none")
    ] = "UTC"
    flap: Annotated[Flap, Key(Section(Flap))] = Flap()

    @property
    def usual_hold_s(self) -> float:
        """The length of a hold while no probe is pending."""
        return 5.0 if self.hold_s is None else self.hold_s


class DrillSettings(Struct, frozen=True, kw_only=True):
    """Fire drills on `channel` at the times of a cron expression, to be proven within `within_s`."""

    cron: str
    channel: Annotated[str, Key(CHANNEL, "channel to test")]
    timezone: Annotated[str, Key(TIMEZONE, "time zone of `watchdog.drill.every`", name="tz")] = "UTC"
    within_s: Annotated[float, Key(duration(30, 86_400), "how soon it must be acknowledged")] = 900.0


class WatchdogSettings(Struct, frozen=True, kw_only=True):
    """Pings to an external dead man's switch, and fire drills."""

    ping: Annotated[
        Secret | None,
        Key(
            SECRET_URL,
            "URL that the alerter requests every `watchdog.every`, while alerts can be delivered "
            "([watchdog](delivery.md#watchdog-and-drills))",
        ),
    ] = None
    peer_pings: Annotated[
        dict[str, Secret],
        Key(
            MapOf(SECRET_URL, 100, build=lambda urls: dict(sorted(urls.items()))),
            "by peer name, an http(s) URL that the peer itself requests, while it is healthy",
            name="peers",
        ),
    ] = {}
    every_s: Annotated[float, Key(duration(10, 86_400), "time between two pings")] = 60.0
    ca_file: Annotated[
        str, Key(PEM_FILE, "like the `ca` of a channel, for the pings", name="ca", secret=True)
    ] = ""
    drill: DrillSettings | None = None


class BreakerSettings(Struct, frozen=True, kw_only=True):
    """When a circuit breaker blocks calls, and for how long.

    It opens when more than `error_threshold` percent of at least `volume` calls within `window_s` (counted in
    `buckets`) failed or took longer than `timeout_s`; after `reset_s` it lets one trial through.
    """

    timeout_s: Annotated[
        float,
        Key(
            duration(0.1, 60),
            "a send that takes longer counts as a failure for the [breaker](delivery.md#breakers)",
        ),
    ] = 10.0
    error_threshold: Annotated[
        float,
        Key(percentage(1, 99, whole=100), "the breaker opens when more than this share of the sends failed"),
    ] = 50.0
    window_s: Annotated[float, Key(duration(1, 3600), "time in which sends are counted")] = 60.0
    buckets: Annotated[int, Key(count(1, 100), "number of steps in which the window moves")] = 10
    volume: Annotated[
        int, Key(count(5, 10_000), "with fewer sends in the window the breaker stays closed")
    ] = 5
    reset_s: Annotated[
        float, Key(duration(1, 3600), "how long the breaker stays open before it tries one message")
    ] = 30.0


class ProbeSettings(Struct, frozen=True, kw_only=True):
    """Limits of probing on one peer."""

    concurrency: Annotated[int, Key(count(1, CONCURRENCY_MAX), "how many probes run at the same time")] = 500
    per_host: Annotated[
        int,
        Key(
            count(1, CONCURRENCY_MAX),
            "how many of them to one address and port, whatever host names are used; a probe that takes"
            " longer than a second no longer counts, and a host that hangs gets more",
        ),
    ] = 4
    workers: Annotated[
        int,
        Key(
            count(0, 64),
            "worker processes for probes; the services are divided among them by name; 0: the peer "
            "itself probes. Takes effect at the next start",
        ),
    ] = 1
    after_boot_s: Annotated[
        float,
        Key(
            duration(0, 600),
            "for this time after its machine has booted, this peer does not vote *down* on a service "
            "that it has not seen up since it started; `0s`: no pause",
            default="1m",
        ),
    ] = 0.0


class DnsSettings(Struct, frozen=True, kw_only=True):
    """Where the search for the nameservers of a zone begins."""

    roots: Annotated[
        tuple[str, ...],
        Key(
            ListOf(Value(read_root_server, "address or address:port"), 32),
            "root servers, from which the nameservers of a zone are found",
            unset="the internet's",
        ),
    ] = ()
    trust_anchor: Annotated[
        tuple[str, ...],
        Key(
            ListOf(Value(read_trust_anchor, "DS record"), 32),
            "keys that DNSSEC validation starts from",
            unset="the internet's, unless `roots` is set",
        ),
    ] = ()
    port: Annotated[
        int | None, Key(count(1, 65_535), "port of nameservers", unset="that of the first root, or 53")
    ] = None

    def applied_to(self, service: Service) -> Service:
        """`service` with these settings in its target, if that has a field `dns` for them."""
        if not hasattr(service.target, "dns"):
            return service
        return replace(service, target=Target.with_keys(service.target, {"dns": self}))


class HistorySettings(Struct, frozen=True, kw_only=True):
    """Whether this peer stores results, and how long it keeps raw samples; rollups are kept longer."""

    is_on: Annotated[
        bool,
        Key(
            FLAG,
            "whether the peer stores its [probe results](http.md#history) and the cluster's "
            "[uptime](uptime.md) and past incidents",
            name="history",
        ),
    ] = True
    samples_kept_s: Annotated[
        float,
        Key(
            duration(3600, 90 * 86_400),
            "how long single probe results are kept; sums of 5 minutes are kept 7 d, of hours 90 d, of "
            "days 2 years",
            name="retention",
        ),
    ] = 86_400.0


class Settings(Struct, frozen=True, kw_only=True, dict=True):
    """Everything one peer needs to know, from one file.

    The hashes are of the parsed file before `${}` expansion, so peers with different secrets in their
    environment still run the same configuration. `config_hash` leaves out what may differ between hosts.
    `section_hashes` show which sections of two files differ, and nothing else: they are keyed with the
    cluster's secret.
    """

    me: str
    config_hash: str
    cluster: ClusterSettings
    http: HttpSettings
    channels: dict[str, Channel]
    services: dict[str, Service]
    paused: tuple[str, ...] = ()
    """Services with `enabled: false`."""
    paused_services: dict[str, Service] = {}
    """The settings of the paused services, whose history is still shown."""
    unpaused_needs: dict[str, tuple[Need, ...]] = {}
    """The needs that would be different if no service were paused. Read it through `unpaused`."""
    parts: dict[str, Part] = {}
    """The components, and services with more on the map than their Service has. Read it through `map_of`."""
    audit: AuditSettings = AuditSettings()
    prometheus: PrometheusSettings | None = None
    chaos: dict[str, Experiment] = {}
    storage_path: str = "data"
    storage_warning: str = ""
    """Set if `storage_path` could refer to two folders on this host."""
    cautions: tuple[str, ...] = ()
    """Warnings about likely mistakes in the file, each with its location."""
    errors: tuple[str, ...] = ()
    """Errors that are tolerated because the text is in force. `cautions` has them with their locations."""
    missing_secrets: tuple[str, ...] = ()
    """The entries that are disabled because a restore could not find their secret, apart from channels."""
    alerting: Alerting = Alerting()
    routes: tuple[Route, ...] = ()
    inhibitions: tuple[Inhibition, ...] = ()
    default_alert: tuple[str, ...] | None = None
    """Recipients when no route matches; None: the first channel."""
    escalations: dict[str, tuple[EscalationStep, ...]] = {}
    rotations: dict[str, Rotation] = {}
    maintenance: tuple[Window, ...] = ()
    status_pages: dict[str, StatusPage] = {}
    watchdog: WatchdogSettings = WatchdogSettings()
    breakers: BreakerSettings = BreakerSettings()
    probe: ProbeSettings = ProbeSettings()
    dns: DnsSettings = DnsSettings()
    history: HistorySettings = HistorySettings()
    section_hashes: dict[str, str] = {}
    insertions: tuple[Insertion, ...] = ()
    """The secret files, and the variables that stand for secrets, sorted by key."""
    substitutions: dict[str, str] = {}
    """The services that `me` probes in addition to its own, each with the peer whose place it has.

    Without a majority it also probes services in which it has no place (""). Only the probes get this field.
    """

    def secret_files(self) -> dict[str, str]:
        """The content of each secret file, as these settings have it."""
        return {one.file: one.value.reveal() for one in self.insertions if one.file}

    def cached(self, build: Callable[[Settings, *_Args], _T], *args: *_Args) -> _T:
        """The result of `build(self, *args)`, kept with these settings until `args` change.

        Higher layers use this in place of a `cached_property`. Settings are not hashable, so `lru_cache`
        cannot take them.
        """
        entry: tuple[object, _T] | None = self._cache.get(build)
        if entry is None or entry[0] != args:
            entry = self._cache[build] = args, build(self, *args)
        return entry[1]

    @cached_property
    def _cache(self) -> dict[object, Any]:
        return {}

    @cached_property
    def graph(self) -> Graph:
        """The dependencies between the services."""
        return build_graph({name: one.needs for name, one in self.services.items() if one.needs})

    @cached_property
    def unpaused(self) -> Settings:
        """The services and their dependencies as if none were paused."""
        services = self.services | self.paused_services
        services |= {name: replace(services[name], needs=some) for name, some in self.unpaused_needs.items()}
        return replace(self, services=services, paused=(), paused_services={}, unpaused_needs={})

    @cached_property
    def spread(self) -> tuple[Service, ...]:
        """The services that some number of peers probes, but not all."""
        return tuple(service for service in self.services.values() if service.ranking)

    @cached_property
    def pinned(self) -> tuple[Service, ...]:
        """The services that name their peers."""
        return tuple(service for service in self.services.values() if service.is_pinned)

    @cached_property
    def heartbeats(self) -> dict[str, HeartbeatTarget]:
        """The targets of the heartbeats that are not paused, by service."""
        targets = ((name, service.target) for name, service in self.services.items())
        return {name: target for name, target in targets if isinstance(target, HeartbeatTarget)}

    @cached_property
    def grouping_routes(self) -> dict[str, Route]:
        """The routes with `group_by`, by `group_id`. If several share their groups, the first one counts."""
        return {one.group_id: one for one in reversed(self.routes) if one.group_by is not None}

    @cached_property
    def former_names(self) -> dict[str, tuple[str, ...]]:
        """`formerly` of each service that has it, paused or not."""
        services = (*self.services.values(), *self.paused_services.values())
        return {one.name: one.formerly for one in services if one.formerly}

    @cached_property
    def _renamed(self) -> dict[str, str]:
        return {old: name for name, former in self.former_names.items() for old in former}

    def names_of(self, name: str) -> tuple[str, ...]:
        """The name of a service, and then its former ones."""
        return (name, *self.former_names.get(name, ()))

    def service_called(self, name: str) -> Service | None:
        """The service, paused or not, that has or had this name."""
        name = self._renamed.get(name, name)
        return self.services.get(name) or self.paused_services.get(name)

    @property
    def watched(self) -> list[Service]:
        """The services that the file names: all but the peers."""
        return [service for service in self.services.values() if not service.name.startswith(PEER_PREFIX)]

    @property
    def monitors_nothing(self) -> bool:
        """True without services and without alerts from Prometheus."""
        return not self.watched and not self.prometheus

    def is_monitored(self, subject: str, *, with_services: bool = True) -> bool:
        """True for a posted alert or a service, and false for watchtower's own subjects, such as peers."""
        if subject in self.services:
            return with_services and not subject.startswith(PEER_PREFIX)
        return is_posted(subject)

    def is_public(self, channel: str) -> bool:
        """True for a channel of a status page. Customers read it, so it gets no alerts."""
        return any(channel in page.notify for page in self.status_pages.values())

    def traits(self, channel: str) -> Traits:
        """See `Channel.traits`; the defaults for a channel that is not configured."""
        return self.channels[channel].traits if channel in self.channels else Traits()

    def is_switch(self, channel: str) -> bool:
        """True for a dead man's switch."""
        return channel in self.channels and bool(self.channels[channel].dead_mans_switch)

    def acknowledges(self, channel: str) -> bool:
        """True if acknowledgements are passed on to the channel's on-call service."""
        return channel in self.channels and self.channels[channel].acknowledge

    def is_pager(self, channel: str) -> bool:
        """True for a configured on-call service."""
        return channel in self.channels and self.channels[channel].schema in PAGERS

    @property
    def alert_channels(self) -> dict[str, Channel]:
        """The channels that may get alerts."""
        if not self.status_pages:
            return self.channels
        return {name: channel for name, channel in self.channels.items() if not self.is_public(name)}

    def probed_by(self, peer: str) -> list[Service]:
        """The services that `peer` probes."""
        more = self.substitutions if peer == self.me else {}
        return [
            service
            for name, service in self.services.items()
            if (peer in service.voters or name in more) and not isinstance(service.target, HeartbeatTarget)
        ]

    def allowed_for(self, peer: str) -> list[Service]:
        """The services that `peer` probes, or may have to probe as a substitute."""
        return [
            service
            for service in self.services.values()
            if service.allows(peer) and not isinstance(service.target, HeartbeatTarget)
        ]

    @property
    def majority(self) -> int:
        """Smallest number of peers that is more than half of all configured peers."""
        return len(self.cluster.peers) // 2 + 1


# Reloading


def reload_refusal(old: Settings, new: Settings) -> str:
    """Why `new` cannot replace `old`, or "". A file without services was most likely truncated."""
    if old.cluster.name != new.cluster.name:
        return (
            f"the file now names cluster {new.cluster.name}, this peer runs {old.cluster.name}: "
            "a reload cannot change that"
        )
    count = len(old.watched)
    if count and not new.watched and not new.paused:
        services = "the one service" if count == 1 else f"all {count} services"
        return f"the file names no services any more. To stop monitoring {services}, restart the peer with it"
    return ""


def sharing_services(old: Settings, new: Settings) -> Settings:
    """`new` with the same objects of `old` for unchanged services, so that `is` finds the changed ones."""
    services = {
        name: before if (before := old.services.get(name, one)) == one else one
        for name, one in new.services.items()
    }
    return replace(new, services=services)


def waits_for_start(started: Settings, new: Settings) -> tuple[str, ...]:
    """The changed keys that take effect only after a restart."""
    mine, cluster = started.cluster, new.cluster
    was, me, http = mine.peer(started.me), cluster.peer(new.me), started.http
    changed = {
        "cluster.secret": mine.secrets != cluster.secrets,
        "cluster.profile": mine.timing != cluster.timing,
        "the raft address of this peer": (was.raft_host, was.raft_port) != (me.raft_host, me.raft_port),
        "http.listen": (http.listen_host, http.listen_port) != (new.http.listen_host, new.http.listen_port),
        "http.base_path": http.base_path != new.http.base_path,
        "storage.path": started.storage_path != new.storage_path,
        "probe.workers": started.probe.workers != new.probe.workers,
        "storage.history": started.history.is_on != new.history.is_on,
    }
    return tuple(key for key, differs in changed.items() if differs)
