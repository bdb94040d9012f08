"""What `watchtower check` reports about a configuration that the loader accepts.

All of it may be intended, so it is a warning or a note and does not change the exit code. No check here uses
the network.
"""

from __future__ import annotations

import math
import os
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from ipaddress import ip_network
from itertools import filterfalse
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from watchtower.cli.run import open_files_limit
from watchtower.cluster.storage.folder import located
from watchtower.config import estimate
from watchtower.config.values import weakness
from watchtower.core.alerting import muting, routing
from watchtower.core.alerting.context import severity
from watchtower.core.formatting import listed
from watchtower.core.model import Level, Matcher, Severity, State
from watchtower.core.rules import matching
from watchtower.core.rules.channels import misused_switches, read_by_people
from watchtower.core.rules.reachability import accepts_unreachable
from watchtower.core.schema.prometheus import USUAL_LABELS
from watchtower.core.secret import Secret
from watchtower.core.settings import LAN, ClusterSettings, HttpSettings, Service, Settings
from watchtower.notify import cautions
from watchtower.outbound import public_roots
from watchtower.probes.kinds.http import NO_BODY, HttpTarget, reads_body
from watchtower.probes.kinds.http.steps import names_in
from watchtower.probes.kinds.redis import RedisTarget
from watchtower.probes.kinds.route53 import Route53Target
from watchtower.probes.kinds.tcp import TcpTarget
from watchtower.probes.net.http import REDIRECTS
from watchtower.probes.permissions import missing_programs, unreadable_files

_NAMES_SHOWN_MAX: Final = 5
_MYSQL_PORT: Final = 3306
_SSH_PORT: Final = 22
_TOKEN_BITS_MIN: Final = 48
"""The estimate for 16 random digits, the shortest token allowed. Words of that length score less."""
_WILDCARD_ADDRESSES: Final = ("0.0.0.0", "::")  # noqa: S104 - compared with, not bound


def with_storage_warnings(path: Path, settings: Settings) -> Settings:
    """The settings with a warning for each peer that has two possible data folders on this host."""
    peers = (replace(settings, me=name) for name in settings.cluster.peer_names)
    texts = [located(peer, path).storage_warning for peer in peers]
    return replace(settings, storage_warning=". ".join(filter(None, texts)))


def host_warnings(settings: Settings, loads: list[estimate.Load]) -> list[str]:
    """Warnings about the load, and about limits, programs and files of this machine."""
    return [
        *estimate.warnings(loads, settings.probe.concurrency, open_files_limit()),
        *estimate.crowded(settings),
        *missing_programs(settings),
        *unreadable_files(settings),
        *public_roots.warnings(os.environ),
    ]


def warnings(settings: Settings) -> list[str]:
    """Warnings about settings that have no effect, leave a failure unnoticed, or give too much access."""
    return [
        *(f"{text}." for text in (*settings.cautions, settings.storage_warning) if text),
        *_failure_domains(settings),
        *_service_counts(settings),
        *_expected_redirects(settings),
        *_missing_bodies(settings),
        *_kept_values_in_conditions(settings),
        *_needed_responses(settings),
        *_trusted_sentinels(settings),
        *_mysql_blocks(settings),
        *_ssh_penalties(settings),
        *_single_channel(settings),
        *_unrouted_services(settings),
        *_channel_options(settings),
        *_ended_maintenance(settings),
        *_unused_matchers(settings),
        *_misused_switches(settings),
        *_failover_loops(settings),
        *_http_access(settings),
        *_weak_tokens(settings),
        *_reused_tokens(settings),
    ]


def cluster_notes(cluster: ClusterSettings) -> list[str]:
    """How many peers may fail, where that is fewer than it seems, and how long a failover takes."""
    count, voters = len(cluster.peers), len(cluster.voter_names)
    if count == 1:
        return []
    spare, spare_voters = (count - 1) // 2, (voters - 1) // 2
    notes = []
    if count % 2 == 0:
        notes.append(
            f"{count} peers tolerate the loss of {spare}, the same as {count - 1}; "
            f"{count + 1} would tolerate {spare + 1}. Use an odd number of peers."
        )
    if spare_voters < spare:  # a status needs a majority of the peers that are not witnesses
        notes.append(
            f"{voters} peers probe services ({', '.join(sorted(cluster.witness_names))} only votes in Raft): "
            f"{voters // 2 + 1} must agree, so {spare_voters or 'none'} of them may fail; "
            f"Raft tolerates {spare}."
        )
    takeover_s = cluster.timing.takeover_s
    failover = f"If the peer that sends alerts fails, another takes over within about {takeover_s:g} s"
    if cluster.timing != LAN:
        failover += (
            f" ({LAN.takeover_s:g} s with profile lan). "
            "The profile hardly changes how soon a failing service is detected"
        )
    return [*notes, f"{failover}."]


def _failure_domains(settings: Settings) -> Iterator[str]:
    peers = settings.cluster.peers
    for key in ("zone", "provider"):
        domains = Counter(domain for peer in peers if (domain := getattr(peer, key)))
        for domain, count in domains.items():
            if len(peers) > 1 and len(peers) - count < settings.majority:
                names = ", ".join(peer.name for peer in peers if getattr(peer, key) == domain)
                yield f"peers {names} share the {key} {domain}: when it fails, no majority is left."


def _service_counts(settings: Settings) -> Iterator[str]:
    if settings.monitors_nothing:
        yield "the file names no services: nothing is monitored."


def _expected_redirects(settings: Settings) -> Iterator[str]:
    """Conditions that only a redirect status satisfies, on services that follow redirects."""
    for service in settings.services.values():
        if not isinstance(service.target, HttpTarget) or not service.target.follow_redirects:
            continue
        for line in (*service.expect, *service.warn):
            wanted = [
                value
                for clause in line.clauses
                for value in (clause.value if isinstance(clause.value, tuple) else (clause.value,))
                if clause.field == "status" and clause.op in ("==", "in") and not clause.negated
            ]
            if len(wanted) >= len(line.clauses) and all(value in REDIRECTS for value in wanted):
                fix = "add `follow_redirects: false`"
                yield f"services.{service.name}: `{line.text}` fails while redirects are followed: {fix}."


def _missing_bodies(settings: Settings) -> Iterator[str]:
    """Conditions on the body, on services that ask for none."""
    for service in settings.services.values():
        if isinstance(service.target, HttpTarget) and service.target.method == "HEAD":
            lines = (*service.expect, *service.warn)
            fields = {clause.field: None for line in lines for clause in line.clauses if reads_body(clause)}
            if fields:
                what = f"{listed(list(fields), _NAMES_SHOWN_MAX)} cannot be tested, because {NO_BODY}"
                yield f"services.{service.name}: {what}: write `method: GET`."


def _kept_values_in_conditions(settings: Settings) -> Iterator[str]:
    for service in settings.services.values():
        if isinstance(service.target, HttpTarget) and (steps := service.target.before):
            kept = {name for step in steps for name, _ in step.keep}
            lines = (*service.expect, *service.warn, *(line for step in steps for line in step.expect))
            if any(kept & names_in(line.text) for line in lines):
                yield f"services.{service.name}: {{{{}}}} is plain text in a condition, not a kept value."


def _needed_responses(settings: Settings) -> Iterator[str]:
    """Conditions that fail without a response, on services that are meant to be unreachable."""
    for service in settings.services.values():
        if any(map(accepts_unreachable, (*service.expect, *service.warn))):
            for line in filterfalse(accepts_unreachable, service.expect):
                fix = "remove it, or add `or reachable == false`"
                yield f"services.{service.name}: `{line.text}` fails while it is not reachable: {fix}."


def _trusted_sentinels(settings: Settings) -> Iterator[str]:
    for service in settings.services.values():
        target = service.target
        if isinstance(target, RedisTarget) and target.master and target.password and not target.nodes:
            yield (
                f"services.{service.name}: the password goes to any host that a Sentinel names: "
                "list the hosts that can become primary in `nodes:`."
            )


def _mysql_blocks(settings: Settings) -> Iterator[str]:
    """Services that speak another protocol to MySQL's port."""
    for service in settings.watched:
        target = service.target
        _, port = target.endpoint() or ("", 0)
        speaks_mysql = "mysql" in (service.kind, getattr(target, "starttls", ""))
        if (
            port == _MYSQL_PORT
            and not speaks_mysql
            and service.kind != "udp"
            and not (isinstance(target, TcpTarget) and not target.send)
        ):
            yield (
                f"services.{service.name}: MySQL blocks an address that keeps speaking another protocol to "
                f"port {port}: use mysql://, or tls:// with `starttls: mysql`."
            )


def _ssh_penalties(settings: Settings) -> Iterator[str]:
    """OpenSSH adds a second of penalty for each connection without a login, which expires as time passes."""
    servers: defaultdict[tuple[str, int], list[Service]] = defaultdict(list)
    for service in settings.watched:
        endpoint = service.target.endpoint()
        if endpoint and service.kind != "udp" and (service.kind == "ssh" or endpoint[1] == _SSH_PORT):
            servers[endpoint].append(service)
    for (host, _), services in servers.items():
        if math.fsum(1 / service.interval_s for service in services) > 1:
            names = listed([service.name for service in services], _NAMES_SHOWN_MAX)
            yield (
                f"{names} probe SSH on {host} more than once a second: OpenSSH 9.8 and later then refuse "
                "the peer's address. Raise `interval`."
            )


def _single_channel(settings: Settings) -> Iterator[str]:
    people = read_by_people(settings)
    switches = listed([name for name in settings.alert_channels if name not in people], _NAMES_SHOWN_MAX)
    if len(people) == 1:
        besides = f" besides a dead man's switch ({switches})" if switches else ""
        yield (
            f"notify.{people[0]} is the only channel{besides}: while it cannot be reached, "
            "nobody is notified. Add another one as its `fallback`."
        )
    elif switches and not people:
        yield f"every channel is a dead man's switch ({switches}): add one that people read."


def _unrouted_services(settings: Settings) -> Iterator[str]:
    critical = (service for service in settings.services.values() if service.severity is Severity.CRITICAL)
    names = [one.name for one in critical if not routing.of_service(one, settings, time.time()).calls]
    if names and settings.channels:
        yield (
            f"no channel is notified when {listed(names, _NAMES_SHOWN_MAX)} is down, "
            "although that is critical: see `routes` and `alert`."
        )


def _channel_options(settings: Settings) -> Iterator[str]:
    """Hard rate limits without a fallback, and URLs that do not do what they seem to."""
    for name, channel in settings.alert_channels.items():
        if channel.rate.is_hard and not channel.fallback:
            when = f"after {channel.rate.hour} messages in an hour no more are sent until the next hour"
            fix = "Name a `fallback`, or remove `hour`: then the channel is only slowed down."
            yield f"notify.{name}.rate.hour: {when}. {fix}"
    yield from (f"{warning}." for warning in cautions.warnings(settings))


def _ended_maintenance(settings: Settings) -> Iterator[str]:
    for index, window in enumerate(settings.maintenance):
        if not window.cron and window.end_wall <= time.time():
            yield f"maintenance[{index}] ({matching.shown(window.match)}) has ended: remove it."


def _unused_matchers(settings: Settings) -> Iterator[str]:
    """Matchers that match no subject of this file, in any status."""
    rules: tuple[tuple[str, tuple[Matcher, ...]], ...] = (
        *((f"routes[{index}]", route.match) for index, route in enumerate(settings.routes)),
        *((f"maintenance[{index}]", window.match) for index, window in enumerate(settings.maintenance)),
        *((f"inhibitions[{index}].source", one.source) for index, one in enumerate(settings.inhibitions)),
        *((f"inhibitions[{index}].target", one.target) for index, one in enumerate(settings.inhibitions)),
    )
    of_alerts = (
        {*USUAL_LABELS, *settings.prometheus.labels, "severity", "level"} if settings.prometheus else ()
    )
    possible = _possible_facts(settings) if rules else []
    for where, matchers in rules:
        if all(one.label in of_alerts or (one.syntax and of_alerts) for one in matchers):
            continue
        if matching.certificate_patterns(matchers) and where.startswith(("routes", "maintenance")):
            continue  # the file does not say which certificates there are
        if matchers and not any(matching.fits(matchers, facts) for facts in possible):
            yield f"{where} ({matching.shown(matchers)}) matches no service of this file."


def _misused_switches(settings: Settings) -> Iterator[str]:
    for name, keys in misused_switches(settings):
        yield (
            f"notify.{name} is a dead man's switch but also gets other alerts "
            f"({listed(keys, _NAMES_SHOWN_MAX)}), which reset it and which nobody reads there: name it only "
            "in the route that matches the `alertname` of the alert that always fires, with a `repeat`."
        )


def _possible_facts(settings: Settings) -> list[matching.Facts]:
    """The labels of an incident of each subject in each status."""
    subjects = muting.preview(State(), settings, ()).subjects
    return [
        matching.facts(subject, level, severity(subject, level, settings), settings)
        for level in (Level.DOWN, Level.DEGRADED, Level.PARTIAL)
        for subject in subjects
    ]


def _failover_loops(settings: Settings) -> Iterator[str]:
    """Services that start a failover and then follow it."""
    moving = {one.target.name for one in settings.services.values() if isinstance(one.target, Route53Target)}
    for name in settings.http.route53:
        endpoint = settings.services[name].target.endpoint() if name in settings.services else None
        if endpoint and endpoint[0].lower().rstrip(".") in moving:
            yield (
                f"{name} is in `http.route53` and connects to {endpoint[0]}, which fails over: traffic would "
                "move back and forth. Probe the primary itself, for HTTP with `address:`."
            )


def _http_access(settings: Settings) -> Iterator[str]:
    http = settings.http
    if http.anonymous_read and http.listen_host in _WILDCARD_ADDRESSES:
        yield (
            f"the pages and the API on port {http.listen_port} can be read without a token: "
            "remove `http.anonymous_read`, or set `http.listen` to an address of your own network."
        )
    if http.anonymous_read is False and not http.tokens and not http.groups:
        yield "the pages cannot be read: `http.anonymous_read` is false, and `http.tokens` names no token."
    if http.user_header and not http.trusted_proxies:
        yield "`http.user_header` does nothing without `http.trusted_proxies`."
    if http.trusted_proxies and not http.user_header and not http.groups:
        yield "`http.trusted_proxies` does nothing without `http.user_header`."
    if http.groups:
        yield from _proxy_groups(http)


def _proxy_groups(http: HttpSettings) -> Iterator[str]:
    if not http.trusted_proxies:
        yield "`http.groups` does nothing without `http.trusted_proxies`."
    if not http.user_header:
        yield "without `http.user_header`, changes are recorded under the name of a group, not of a user."
    for network in http.trusted_proxies:
        if ip_network(network).num_addresses > 1:
            yield (
                f"every host in {network} can claim any of `http.groups`: "
                "list only the addresses of the proxies in `http.trusted_proxies`."
            )


def _weak_tokens(settings: Settings) -> Iterator[str]:
    for token in settings.http.tokens:
        if why := weakness(token.token.reveal(), _TOKEN_BITS_MIN):
            fix = "Create one with `openssl rand -hex 24`"
            yield f"http.tokens.{token.name} is easy to guess: it {why}. {fix}."


def _reused_tokens(settings: Settings) -> Iterator[str]:
    """Tokens that equal another token or the ping key."""
    names: dict[Secret, str] = {}
    if settings.http.ping_key:
        names[settings.http.ping_key] = "http.ping_key, which appears in URLs"
    for token in settings.http.tokens:
        known = names.setdefault(token.token, f"http.tokens.{token.name}")
        if known != f"http.tokens.{token.name}":
            yield f"http.tokens.{token.name} is the same as {known}: give each a value of its own."
