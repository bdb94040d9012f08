"""The sections of the configuration file, and how they become Settings.

Most keys are declared on their fields in core/settings.py. Declared here are the sections themselves, keys
without a field of their own, and keys whose readers the core cannot import.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from watchtower.config.allow import ALLOW
from watchtower.config.chaos import CHAOS, PERIOD
from watchtower.config.document import Table, as_content
from watchtower.config.matchers import Match, matchers_of
from watchtower.config.mentions import MENTION, SLACK_ID, direct_recipient
from watchtower.config.oncall import ROTATIONS
from watchtower.config.parts import COMPONENT, PARTS_MAX, alerting_needs, build_parts
from watchtower.config.providers import always_rings, plugin_scheme
from watchtower.config.rewriting import scalars
from watchtower.config.services import DEFAULTS, ServiceBuilder, ServiceType, kind_of_url
from watchtower.config.sources import FILES_MAX, Faults
from watchtower.config.urls import as_provider, as_webhook, parse_channel_url, with_credentials
from watchtower.config.values import (
    read_hours,
    read_local_time,
    read_secret,
    read_service_name,
    read_storage_path,
    read_template,
)
from watchtower.core.addresses import host_and_port, parse_endpoint, parse_http_url, parse_listen
from watchtower.core.keys import (
    InvalidValue,
    JsonSchema,
    Key,
    ListOf,
    MapOf,
    Section,
    Value,
    sorted_items,
)
from watchtower.core.model import Severity
from watchtower.core.rules.action_links import label_key
from watchtower.core.rules.channels import first_channel, with_switches
from watchtower.core.rules.schedules import earliest_wall, latest_wall
from watchtower.core.schema.parts import AuditSettings, Part
from watchtower.core.schema.prometheus import PrometheusSettings
from watchtower.core.schema.routes import Inhibition, Route
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.secret import Secret
from watchtower.core.settings import (
    PEER_PREFIX,
    PEERS_MAX,
    PROFILES,
    SERVICES_MAX,
    Alerting,
    BreakerSettings,
    Channel,
    ChannelTemplate,
    ClusterSettings,
    DnsSettings,
    DrillSettings,
    EscalationStep,
    HistorySettings,
    HttpSettings,
    PeerSettings,
    ProbeSettings,
    Rate,
    Service,
    Settings,
    Token,
    WatchdogSettings,
    Window,
)
from watchtower.core.targets import Keys, PeerTarget
from watchtower.core.values import HEADER_VALUE, line, one_of, read_header_name, read_name
from watchtower.outbound.proxies import is_loopback
from watchtower.probes.kinds.heartbeat import read_times

MAY_BE_EMPTY: Final = (
    "notify",
    "services",
    "components",
    "defaults",
    "routes",
    "inhibitions",
    "escalation",
    "rotations",
    "maintenance",
    "status_pages",
    "chaos",
)
DEFAULT_PEER: Final = "a"
SINGLE_CLUSTER: Final = "single"
PEER_INTERVAL_S: Final = 5.0
PEER_TIMEOUT_S: Final = 2.0


def _named(structs: dict[str, Any]) -> dict[str, Any]:
    return {name: replace(struct, name=name) for name, struct in structs.items()}


def _sorted_by_name(structs: dict[str, Any]) -> tuple[Any, ...]:
    return tuple(struct for _, struct in sorted_items(_named(structs)))


def parse_reference(text: str) -> str:
    """A `tcp://host:port` or http(s) URL by which a peer tests its own connectivity."""
    kind = kind_of_url(text).name
    if kind == "tcp":
        host_and_port(text, None)
    elif kind != "http" or parse_http_url(text)[1] is not None:
        raise InvalidValue(
            "a reference must be tcp://host:port or a plain http(s) URL", "write it like tcp://1.1.1.1:53"
        )
    return text


_TEMPLATE: Final = Value(read_template, "template")
_LOCAL_TIME: Final = Value(read_local_time, "time")
_SCHEDULE: Final = Value(read_times, "`monday 10:00`, `day 10:00` or cron")

_PEER: Final = Section(
    PeerSettings,
    Key(
        Value(parse_endpoint, "host:port"),
        "address for the replicated log (Raft), used by the other peers",
        name="raft",
        required=True,
    ),
    build=lambda raft, **fields: PeerSettings(name="", raft_host=raft[0], raft_port=raft[1], **fields),
)

_CLUSTER: Final = Section(
    ClusterSettings,
    Key(
        ListOf(Value(read_secret, "text"), 4, least=1),
        "secret by which the peers authenticate each other, at least 128 bits; the first is "
        "presented, all are accepted: `[old, new]`, `[new, old]`, `[new]` [rotates "
        "it](../operations/restarts.md#rotate-the-secret) without an interruption",
        name="secret",
        field="secrets",
    ),
    Key(
        MapOf(_PEER, PEERS_MAX, least=1, noun="peer", check_name=read_name, build=_sorted_by_name),
        "use three or five: a majority must be running to confirm outages",
        name="peers",
    ),
    Key(
        ListOf(Value(parse_reference, "tcp:// or http(s):// URL"), 10),
        "targets outside the cluster. A peer that reaches none of them is unhealthy, and does not count the"
        " failures that a [lost uplink](../internals/probing.md#a-lost-uplink) can explain",
        name="reference",
        unset="the other peers, and [the channels' hosts](../internals/probing.md#the-default-reference)",
    ),
    Key(
        one_of(*PROFILES),
        "timeouts between the peers; `wan` is three times as long, for peers more than about 50 ms "
        "apart. Use the same on all peers",
        name="profile",
        field="timing",
        default="lan",
    ),
    build=lambda timing, **fields: ClusterSettings(timing=PROFILES[timing], **fields),
    reserved=("tls",),
)

_TEMPLATES: Final = Section(
    ChannelTemplate,
    Key(
        _TEMPLATE,
        "the first line, at most 150 characters; see [how to write a template](templates.md)",
        name="subject",
        unset="the standard subject",
    ),
    Key(_TEMPLATE, "everything below it", name="body", unset="the standard text"),
)


def _channel(url: tuple[str, Secret], **fields: Any) -> Channel:
    url = as_webhook(*url) if fields.get("format") == "alertmanager" else as_provider(url[1])
    login, headers = fields.pop("login", None), dict(fields.pop("headers", ()))
    if login is not None or headers:
        url = with_credentials(*url, login, headers)
    schema = plugin_scheme(*url)
    if "app_token" in fields and schema != "slack":
        raise InvalidValue("`app_token` is for Slack only", "remove it, or use a slack:// URL")
    fields.setdefault("resolved", not always_rings(schema, url[1]))
    fields.setdefault("slack_id", direct_recipient(url[1]))
    channel = Channel(name="", schema=schema, url=url[1], **fields)
    # Alertmanager groups cannot share a digest, so the usual rate would delay a storm of alerts.
    return (
        replace(channel, rate=Rate(every_s=0.0))
        if channel.is_alertmanager and "rate" not in fields
        else channel
    )


CHANNEL_KEYS: Final = Section(
    Channel,
    Key(
        Value(parse_channel_url, "apprise URL"),
        "never shown, logged or replicated; "
        "the options `retry`, `wait`, `optional` and `overflow=split` are refused",
        name="url",
    ),
    Key(
        Value(Secret, "user:password"),
        "json:// and jsons:// only: for basic authentication, if the URL has none",
        name="login",
        unset="none",
        secret=True,
    ),
    Key(
        MapOf(HEADER_VALUE, 50, check_name=read_header_name),
        "json:// and jsons:// only: headers to send besides those in the URL",
        name="headers",
        unset="none",
        secret=True,
    ),
    Key(Section(Rate, build=lambda **fields: Rate(is_hard="hour" in fields, **fields)), name="rate"),
    Key(_TEMPLATES, name="template"),
    MENTION,
    SLACK_ID,
    build=_channel,
    short="url",
)

_ROUTE: Final = Section(
    Route,
    Key(
        Match(),
        "labels with their value, or with a list of up to 20 of which one must match; `*` and `?` "
        'are wildcards, `"!value"` is what must not match; or a list of '
        "[Alertmanager's matchers](prometheus.md#match-labels)",
        name="match",
        unset="everything",
    ),
    Key(
        ListOf(Value(read_hours, "times of the week"), 20),
        "when the route applies, as in `mon-fri 08:00-18:00 Europe/Berlin`",
        name="active",
        unset="always",
    ),
    MENTION,
    build=dict,
)

_INHIBITION: Final = Section(
    Inhibition,
    *(
        Key(
            Match(),
            f"{what}, as `match` in `routes`",
            name=name,
            required=True,
        )
        for name, what in (("source", "alerts that mute others"), ("target", "alerts that are muted"))
    ),
    build=dict,
)

_WINDOW: Final = Section(
    Window,
    Key(Match(least=1), "what is muted, as in `routes`", name="match"),
    Key(
        _LOCAL_TIME,
        "one-time: start, as in `2026-12-01 22:00`",
        name="start",
        field="start_wall",
        unset="none",
    ),
    Key(_LOCAL_TIME, "one-time: end", name="end", field="end_wall", unset="none"),
    Key(_SCHEDULE, "recurring: start", name="cron"),
    build=dict,
)

_TOKEN: Final = Section(Token, build=partial(Token, name=""))


def _http(listen: tuple[str, int] | None = None, **fields: Any) -> HttpSettings:
    http = HttpSettings(has_listen=listen is not None, **fields)
    host, port = listen or (http.listen_host, http.listen_port)
    has_local_read = http.anonymous_read is None and not http.tokens and not http.groups
    return replace(http, listen_host=host, listen_port=port, has_local_read=has_local_read)


HTTP: Final = Section(
    HttpSettings,
    Key(
        Value(parse_listen, "host:port or :port"),
        'address to listen on; `"[::]:8080"` is every address of IPv6 and IPv4',
        name="listen",
        unset="`0.0.0.0:8080`; if all peers are on loopback, this peer's `http` address",
    ),
    Key(
        MapOf(_TOKEN, 50, noun="token", check_name=read_name, build=_sorted_by_name),
        "named bearer tokens",
        name="tokens",
    ),
    build=_http,
    reserved=("tls", "public"),
)

_STORAGE: Final = Section(
    HistorySettings,
    Key(
        Value(read_storage_path, "folder"),
        "folder for the peer's journal and history. `~` is the home folder of the user that runs "
        "the peer. A relative path is looked up in the working directory, then beside this file; "
        "the first that holds this peer's journal is used. A new journal is created beside this "
        "file, or in the working directory when the folder of this file cannot be written",
        name="path",
        default="data",
    ),
    build=lambda path, **fields: {"storage_path": path, "history": HistorySettings(**fields)},
)

_DRILL: Final = Section(
    DrillSettings, Key(_SCHEDULE, "when to start a fire drill", name="every", field="cron")
)

_AUDIT: Final = Section(
    AuditSettings,
    Key(
        PERIOD,
        "when the audit is sent; a period means 09:00 on its first day",
        name="every",
        field="cron",
        unset="`quarter`",
    ),
)


class _File(Section):
    def unknown(self, name: str) -> InvalidValue:
        if name in _CLUSTER.keys:
            return InvalidValue(
                f"unknown key `{name}`", f"`{name}` belongs under `cluster:`: indent it deeper"
            )
        return super().unknown(name)


FILE: Final = _File(
    None,
    # sources.py resolves and removes this key before the content is read.
    Key(
        ListOf(line(label="file"), FILES_MAX),
        "further configuration files, see [several files](#several-files)",
        name="include",
        secret=True,
    ),
    Key(_CLUSTER, "the peers; without it there is a single one", name="cluster"),
    Key(
        MapOf(CHANNEL_KEYS, 100, noun="channel", check_name=read_name, build=_named),
        "notification channels; the first one is used unless a service, a route or `defaults:` names others",
        name="notify",
        field="channels",
        default={},
    ),
    Key(
        MapOf(ServiceType(), SERVICES_MAX, noun="service", check_name=read_service_name, build=dict),
        "what to monitor",
        name="services",
        default={},
    ),
    Key(
        MapOf(COMPONENT, PARTS_MAX, noun="component", check_name=read_service_name, build=dict),
        "parts of the [dependency map](dependencies.md#dependency-map) that cannot be probed",
        name="components",
        default={},
    ),
    Key(
        DEFAULTS,
        "for services that do not set these keys; the default timeout is capped at the interval",
        name="defaults",
        default={},
    ),
    Key(
        ListOf(_ROUTE, 1_000, single=()),
        "which alerts go to which channels: checked in order, the first match applies, see "
        "[routing](routing.md)",
        name="routes",
        default=[],
    ),
    Key(
        MapOf(
            ListOf(Section(EscalationStep), 20, least=1, single=()),
            100,
            noun="escalation",
            check_name=read_name,
            build=dict,
        ),
        "further channels to notify while nobody acknowledges. An escalation can be used wherever a "
        "channel can be, so no channel may have the same name",
        name="escalation",
        field="escalations",
    ),
    ROTATIONS,
    Key(
        ListOf(_INHIBITION, 200, single=()),
        "alerts that [mute others](muting.md#inhibition) while they fire",
        name="inhibitions",
        default=[],
    ),
    Key(
        ListOf(_WINDOW, 200, single=()),
        "planned maintenance: alerts that match are muted, see [muting](muting.md)",
        name="maintenance",
        default=[],
    ),
    Key(
        MapOf(Section(StatusPage), 100, noun="page", check_name=read_name, build=_named),
        "[public pages](status-pages.md) at `/status/<page>`, which need no token",
        name="status_pages",
        default={},
    ),
    Key(Section(Alerting), name="alerting", default={}),
    Key(HTTP, name="http", default={}),
    Key(_STORAGE, name="storage", default={}),
    Key(Section(ProbeSettings), name="probe", default={}),
    Key(Section(DnsSettings), name="dns", default={}),
    Key(Section(BreakerSettings), name="breakers", default={}),
    Key(Section(WatchdogSettings, Key(_DRILL, name="drill")), name="watchdog", default={}),
    Key(_AUDIT, name="audit", default={}),
    Key(Section(PrometheusSettings), name="prometheus", default=None),
    CHAOS,
    Key(
        ALLOW,
        "what a [revision](revisions.md#what-a-host-allows) may do on this host, besides what this "
        "file does itself",
        name="allow",
        default={},
    ),
    reserved=("profiles", "page", "slo", "discover"),
)


def json_schema() -> JsonSchema:
    """The schema for editors. It checks keys and shapes; `watchtower check` also checks their meaning."""
    schema = FILE.json_schema()
    for name in MAY_BE_EMPTY:
        schema["properties"][name]["type"] = [schema["properties"][name]["type"], "null"]
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "watchtower configuration",
        **schema,
    }


def file_content(tree: Table, faults: Faults) -> dict[str, Any]:
    """The sections as dicts, lists and text. Sections that may be empty are left out if they are.

    Any other key without a value is an error, usually in the indentation.
    """
    content: dict[str, Any] = as_content(tree, expanded=True, empty="")
    for path, scalar in scalars(tree):
        if scalar.text is not None:
            continue
        if len(path) == 1 and path[0] in MAY_BE_EMPTY:
            del content[str(path[0])]
        else:
            fix = "add a value or remove the line; nested keys must be indented further"
            faults.at(path, InvalidValue("there is no value here", fix), at_key=True)
            faults.drop(path)
    return content


def build_settings(
    values: Keys, me: str, config_hash: str, builder: ServiceBuilder | None = None
) -> Settings:
    """The Settings for the `values` of a valid FILE. Fills in what one section takes from another."""
    fields = dict(values)
    del fields["chaos"]  # experiments are built from the finished Settings
    del fields["allow"]  # applied while a revision is loaded
    defaults, storage, timezone = fields.pop("defaults"), fields.pop("storage"), values["alerting"].timezone
    cluster = _cluster(values, me)
    paused = tuple(name for name, entry in values["services"].items() if not entry.get("enabled", True))
    enabled = {name: entry for name, entry in values["services"].items() if entry.get("enabled", True)}
    components = fields.pop("components")
    parts = build_parts(enabled, components)
    needs = alerting_needs(parts, components)
    unpaused = alerting_needs(build_parts(values["services"], components), components) if paused else {}
    built = (builder or ServiceBuilder()).build(values["services"], needs, defaults, cluster, values["dns"])
    services = {name: built[name] for name in enabled}
    fields |= {
        "parts": {
            name: part
            for name, part in parts.items()
            if name in components or part != Part(name=name, is_service=True, needs=needs[name])
        },
        "cluster": cluster,
        "http": _on_loopback(values["http"], cluster, me) if "cluster" in values else values["http"],
        "services": services | peer_services(cluster),
        "rotations": {
            name: replace(one, timezone=one.timezone or timezone) for name, one in values["rotations"].items()
        },
    }
    routes, inhibitions, windows = map(fields.pop, ("routes", "inhibitions", "maintenance"))
    settings = Settings(
        me=me,
        config_hash=config_hash,
        paused=paused,
        paused_services={name: built[name] for name in paused},
        unpaused_needs={name: some for name, some in unpaused.items() if some != needs.get(name, ())},
        default_alert=defaults.get("alert"),
        **storage,
        **fields,
    )
    key = label_key(settings)
    settings = replace(
        settings,
        routes=tuple(_route(one, timezone, key) for one in routes),
        inhibitions=tuple(_inhibition(one, key) for one in inhibitions),
        maintenance=tuple(_window(one, timezone, key) for one in windows),
    )
    settings = with_switches(settings)
    return _with_primary_channel(settings) if "cluster" in values else settings


def _on_loopback(http: HttpSettings, cluster: ClusterSettings, me: str) -> HttpSettings:
    """Peers that have only loopback addresses listen on those, unless the file names another."""
    urls = {peer.name: urlsplit(peer.http_url) for peer in cluster.peers}
    if http.has_listen or me not in urls or not all(is_loopback(url.hostname or "") for url in urls.values()):
        return http
    return replace(http, listen_host=urls[me].hostname or "", listen_port=urls[me].port or http.listen_port)


def _with_primary_channel(settings: Settings) -> Settings:
    cluster = settings.cluster
    notify = cluster.without_quorum.notify or next(iter(first_channel(settings)), "")
    quorum = replace(cluster.without_quorum, notify=notify)
    return replace(settings, cluster=replace(cluster, without_quorum=quorum))


def _cluster(values: Keys, me: str) -> ClusterSettings:
    """Without `cluster:` there is a single peer, with no secret and no Raft port."""
    if "cluster" not in values:
        url = values["http"].public_url or f"http://127.0.0.1:{values['http'].listen_port}"
        peer = PeerSettings(name=me, raft_host="127.0.0.1", raft_port=0, http_url=url)
        return ClusterSettings(name=SINGLE_CLUSTER, secrets=(), peers=(peer,))
    cluster: ClusterSettings = values["cluster"]
    return cluster


def peer_services(cluster: ClusterSettings) -> dict[str, Service]:
    """Each peer as a service that the other voters probe; none for a single peer.

    The loss of one peer is only a warning, because the others still probe and alert.
    """
    if len(cluster.peers) == 1:
        return {}
    services = {}
    for peer in cluster.peers:
        name = PEER_PREFIX + peer.name
        labels = (("provider", peer.provider), ("zone", peer.zone))
        services[name] = Service(
            name=name,
            target=PeerTarget(peer=peer.name, url=peer.http_url),
            voters=tuple(other for other in cluster.voter_names if other != peer.name),
            interval_s=PEER_INTERVAL_S,
            timeout_s=PEER_TIMEOUT_S,
            severity=Severity.WARNING,
            labels=tuple((key, value) for key, value in labels if value),
        )
    return services


def _route(values: Keys, timezone: str, key: bytes) -> Route:
    active = tuple(replace(hours, timezone=hours.timezone or timezone) for hours in values.get("active", ()))
    return Route(**{**values, "match": matchers_of(values.get("match", {}), key), "active": active})


def _inhibition(values: Keys, key: bytes) -> Inhibition:
    return Inhibition(**{**values, **{side: matchers_of(values[side], key) for side in ("source", "target")}})


def _window(values: Keys, timezone: str, key: bytes) -> Window:
    fields = {"timezone": timezone, **values, "match": matchers_of(values["match"], key)}
    if "start_wall" in values:
        fields["start_wall"] = earliest_wall(values["start_wall"], fields["timezone"])
        fields["end_wall"] = latest_wall(values["end_wall"], fields["timezone"])
    return Window(**fields)
