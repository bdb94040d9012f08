"""`watchtower check`: validate the configuration, describe what it will do, and test it from this machine.

The warnings come from lint.py. The tests of `--connect` change nothing, and only `--send` sends a message.
"""

from __future__ import annotations

import asyncio
import math
import os
import secrets
import time
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import click
from msgspec import to_builtins

from watchtower.cli import lint
from watchtower.cli.changed_meanings import RELEASE, ChangedMeaning, changed_meanings
from watchtower.cli.options import (
    FILE,
    config_option,
    is_typed,
    json_option,
    peer_option,
    with_installed_variables,
)
from watchtower.cli.output import Cell, Row, print_json, print_table
from watchtower.cli.revisions_stored import note_only_file, stored_number
from watchtower.clock import SystemClock
from watchtower.config import estimate
from watchtower.config.masking import InvalidConfig
from watchtower.config.tolerated import IS_PLACEHOLDER
from watchtower.core.alerting import digest_waits, holds, mentions, muting, routing
from watchtower.core.commands import Answer, Command
from watchtower.core.diagnostics.doctor import Tried
from watchtower.core.formatting import duration_text, listed, plural
from watchtower.core.model import Level, State
from watchtower.core.rules import matching
from watchtower.core.rules.heartbeat import schedule_text
from watchtower.core.settings import Channel, Service, Settings
from watchtower.core.targets import HeartbeatTarget
from watchtower.doctor.trials import Trials
from watchtower.errors import ConfigError
from watchtower.notify import channels
from watchtower.notify.delivery.claims import Trace
from watchtower.notify.delivery.dispatcher import Dispatcher
from watchtower.notify.delivery.transport import ThreadTransport
from watchtower.revisions.host_file import HostFile

CHANNELS_NAMED_MAX: Final = 3
SERVICES_SHOWN_MAX: Final = 200
KINDS_SHOWN_MAX: Final = 4
PAUSED_SHOWN_MAX: Final = 50
_RESULTS: Final = {True: Cell("ok", "good"), False: Cell("failed", "bad"), None: Cell("unknown", "warn")}


@click.command
@click.argument("file", type=FILE, required=False, is_eager=True, callback=with_installed_variables)
@config_option
@peer_option
@click.option("--connect", is_flag=True, help="Also test peers, host names and channels from this machine.")
@click.option(
    "--send", is_flag=True, help="Also send a test message to every channel except those of status pages."
)
@json_option
def check(
    *, file: Path | None, config_path: Path, peer: str | None, connect: bool, send: bool, as_json: bool
) -> None:
    """Validate the configuration file. Shows how soon a failure of each service is detected.

    Reads only the file. Lists every error with its line, and what this release reads differently than the
    previous one. Exits with 0 if the file is valid, else with 1.
    """
    config_path = _named_file(file, config_path)
    host_file = HostFile(path=config_path, peer=peer, environ=os.environ, is_peer=False)
    try:
        settings = host_file.validate(None)
        if stored_number(config_path, settings):
            note_only_file(config_path, settings, "`watchtower apply --dry-run FILE` compares the two")
        settings = lint.with_storage_warnings(config_path, settings)
    except ConfigError as error:
        if isinstance(error, InvalidConfig) and all(
            one.what.startswith(IS_PLACEHOLDER) for one in error.problems
        ):
            _print_masked(config_path, len(error.problems), as_json=as_json)
            raise click.exceptions.Exit(1 if connect or send else 0) from None
        changed = _changed_despite_errors(host_file)
        if not as_json:
            _print_changed(changed)
            raise
        print_json({"ok": False, "problems": str(error), "changed": to_builtins(changed)})
        raise click.exceptions.Exit(1) from None
    outcomes = []
    if connect or send:
        click.echo("Testing peers, host names and channels ...", err=True)
        me = peer or os.environ.get("WATCHTOWER_PEER", "")
        outcomes = asyncio.run(_run_tests(settings, me, connect=connect, send=send))
    is_ok = all(outcome.ok is not False for outcome in outcomes)
    loads = estimate.loads(settings)
    warnings = lint.host_warnings(settings, loads) + lint.warnings(settings)
    changed = changed_meanings(settings)
    if as_json:
        tests = [{"what": one.what, "ok": one.ok, "text": one.text} for one in outcomes]
        notes = {"warnings": warnings, "changed": to_builtins(changed), "findings": tests}
        print_json({"ok": is_ok, **_document(settings, loads), **notes})
    else:
        click.echo(
            f"{config_path}: valid. Cluster {settings.cluster.name}, configuration {settings.config_hash}."
        )
        if settings.http.tokens:  # applying a revision needs a token
            click.echo(
                "This reads only the file. `watchtower apply --dry-run FILE` shows what it would change."
            )
        _print_peers(settings)
        _print_channels(settings)
        _print_services(settings, loads)
        for warning in warnings:
            click.echo(f"Warning: {warning}")
        _print_changed(changed)
        if outcomes:
            rows: list[Row] = [(one.what, _RESULTS[one.ok], one.text) for one in outcomes]
            print_table("Tests from this machine", ("test", "result", "detail"), rows)
    raise click.exceptions.Exit(0 if is_ok else 1)


def _named_file(file: Path | None, config_path: Path) -> Path:
    if file and is_typed("config_path"):
        raise click.UsageError("give either FILE or --config")
    return file or config_path


def _changed_despite_errors(host_file: HostFile) -> list[ChangedMeaning]:
    """One run shows every step of an upgrade, also if some of them are errors in a new text."""
    try:
        return changed_meanings(host_file.validate(None, is_in_force=True))
    except ConfigError:
        return []


def _print_changed(changed: list[ChangedMeaning]) -> None:
    if changed:
        click.echo(f"Changed in {RELEASE}. If the file is older, see Upgrading in the changelog:")
    for one in changed:
        click.echo(f"  {one.step}: {', '.join(one.keys)}\n    {one.text}")


def _print_masked(path: Path, count: int, *, as_json: bool) -> None:
    """Print the result for a file with placeholders, such as the output of `config show`."""
    warning = (
        f"the file has {plural(count, 'placeholder')} for secrets, so a peer must not start with it, and "
        f"nothing can be tested with it. `watchtower apply --dry-run {path}` checks it with the secrets."
    )
    if as_json:
        print_json({"ok": True, "warnings": [warning], "changed": [], "findings": []})
    else:
        click.echo(f"{path}: valid for `watchtower apply`.\nWarning: {warning}")


# The description of the configuration


def _document(settings: Settings, loads: list[estimate.Load]) -> dict[str, Any]:
    return {
        "cluster": settings.cluster.name,
        "config_hash": settings.config_hash,
        "peers": [
            {"name": peer.name, "raft": f"{peer.raft_host}:{peer.raft_port}", "http": peer.http_url}
            for peer in settings.cluster.peers
        ],
        "notes": lint.cluster_notes(settings.cluster),
        "channels": [
            {
                "name": channel.name,
                "schema": channel.schema,
                "fallback": channel.fallback,
                "addressing": channels.addressing(channel),
                "mention": _mentions(channel),
            }
            for channel in settings.channels.values()
        ],
        "services": [_service_document(service, settings) for service in settings.services.values()],
        "load": [
            {
                "peer": load.peer,
                "services": load.services,
                "looks_per_s": {kind: round(rate, 3) for kind, rate in load.per_s.items()},
                "cpu_percent": round(load.cpu_percent, 1),
                "looks_while_all_hang": load.hanging,
                "sockets_at_worst": load.sockets,
                "children_at_worst": load.children,
            }
            for load in loads
        ],
        "paused": list(settings.paused),
    }


def _mentions(channel: Channel) -> dict[str, list[str]]:
    by_severity: dict[str, list[str]] = {}
    for mention in channel.mention:
        by_severity.setdefault(mention.severity.value, []).append(mentions.shown(mention.who))
    return by_severity


def _service_document(service: Service, settings: Settings) -> dict[str, Any]:
    hanging_s, refusing_s, alert_s = _detection_s(service, settings)
    audience = routing.of_service(service, settings, time.time())
    return {
        "name": service.name,
        "kind": service.kind,
        "peers": [] if isinstance(service.target, HeartbeatTarget) else list(service.voters),
        "detection_s": round(hanging_s, 1),
        "refusal_s": round(refusing_s, 1),
        "alert_s": round(alert_s, 1),
        "alert": list(audience.at_once),
        "later": [
            {"channel": step.channel, "after_s": step.after_s} for step in audience.calls if step.after_s
        ],
        "alert_reason": audience.reason,
        "muted": _maintenance(service, settings),
    }


def _detection_s(service: Service, settings: Settings) -> tuple[float, float, float]:
    """The longest times to detect that the service hangs, that it refuses connections, and to alert."""
    voters, peers = service.voters, service.voters if service.is_placed else settings.cluster.peer_names
    return (
        estimate.detection_s(service, voters, peers),
        estimate.refusal_s(service, voters, peers),
        estimate.alert_s(service, settings, peers),
    )


def _print_peers(settings: Settings) -> None:
    rows = []
    for peer in settings.cluster.peers:
        name = f"{peer.name} (witness)" if peer.witness else peer.name
        rows.append([name, f"{peer.raft_host}:{peer.raft_port}", peer.http_url, peer.zone, peer.provider])
    print_table("Peers", ("peer", "raft", "http", "zone", "provider"), rows)
    for note in lint.cluster_notes(settings.cluster):
        click.echo(note)


def _print_channels(settings: Settings) -> None:
    """Print the channels and what monitors them: watchdog pings and the fire drill."""
    if settings.channels:
        rows = map(_channel_row, settings.channels.values())
        print_table("Channels (the first one is the default)", ("channel", "type", "fallback", "sends"), rows)
    else:
        click.echo("No channels: no alerts are sent. Add one under `notify:`, e.g. `chat: slack://...`.")
    watchdog = settings.watchdog
    every = duration_text(watchdog.every_s)
    if watchdog.ping is not None:
        host = urlsplit(watchdog.ping.reveal()).hostname
        click.echo(f"Watchdog: {host} is pinged every {every} while alerts can be delivered.")
    if watchdog.peer_pings:
        names = ", ".join(sorted(watchdog.peer_pings))
        click.echo(f"Watchdog: {names} each send their own ping every {every} while healthy.")
    if drill := watchdog.drill:
        when, within = f"{drill.cron} {drill.timezone}", duration_text(drill.within_s)
        click.echo(f"Fire drill on {drill.channel}: {when}, to be acknowledged within {within}.")


def _channel_row(channel: Channel) -> Row:
    named = (f"{severity} mentions {' '.join(who)}" for severity, who in _mentions(channel).items())
    sends = "; ".join((channels.addressing(channel), *named))
    return [channel.name, channel.schema, channel.fallback or "none", sends]


def _print_services(settings: Settings, loads: list[estimate.Load]) -> None:
    services = list(settings.services.values())
    rows = [_service_row(service, settings) for service in services[:SERVICES_SHOWN_MAX]]
    times = ("detected within", "if refused", *(["alerted within"] if settings.graph.needs else []))
    print_table("Services", ("service", "type", "probed", *times, "notify"), rows, optional=("if refused",))
    if len(services) > SERVICES_SHOWN_MAX:
        click.echo(f"... and {len(services) - SERVICES_SHOWN_MAX} more")
    _print_digest_wait(settings)
    if settings.graph.needs and holds.follows_probes(settings):
        click.echo(
            "A service that fails while a need is down has "
            f"{holds.AFTER_RECOVERY_S:g} s to recover after that need, and is alerted only then."
        )
    columns = ("peer", "probes/s", "by type", "CPU, % of a core", "sockets at most", "processes at most")
    print_table("Load, estimated", columns, map(_load_row, loads))
    if settings.spread:
        alone = estimate.load_without_majority(settings)
        click.echo(
            f"Peers take over the probes of absent ones. Without a majority, one peer may have to start "
            f"{_rate(alone.probes_per_s)} probes a second, which takes {alone.cpu_percent:.1f} % of a core."
        )
    if settings.paused:
        click.echo(f"Paused by `enabled: false`: {', '.join(settings.paused[:PAUSED_SHOWN_MAX])}.")


def _print_digest_wait(settings: Settings) -> None:
    """Print what the times of the table leave out when several services fail."""
    names = [name for name, channel in settings.alert_channels.items() if channel.traits.is_for_people]
    if names and len(settings.watched) > 1:
        wait_s = max(digest_waits.wait_s(service.name, settings) for service in settings.watched)
        click.echo(
            f"If several fail together, the first is sent at once to {listed(names, CHANNELS_NAMED_MAX)}. "
            f"The others follow in one digest, up to {wait_s:g} s later."
        )


def _service_row(service: Service, settings: Settings) -> Row:
    target = service.target
    every = f"every {duration_text(service.interval_s)}"
    if isinstance(target, HeartbeatTarget):
        every = schedule_text(target)
    elif service.is_placed:
        every += f" by {', '.join(service.voters)}"
        if service.is_pinned:
            every += " only"
    *detected_s, alert_s = _detection_s(service, settings)
    return [
        service.name,
        service.kind,
        every,
        *map(upper_bound_text, detected_s),
        *([upper_bound_text(alert_s)] if settings.graph.needs else []),
        _recipients(service, settings) or Cell("none", "bad"),
    ]


def upper_bound_text(seconds: float) -> str:
    """A duration in one unit, rounded up: `36.0 s`, `1.2 h`."""
    for unit, unit_s in (("d", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= 2 * unit_s:
            return f"{math.ceil(seconds / unit_s * 10 - 1e-6) / 10:.1f} {unit}"
    return f"{seconds:.1f} s"


def _recipients(service: Service, settings: Settings) -> str:
    """Who would be notified now: `oncall: chat, 10m mail (by route)`; "" for none.

    `(no route)` means that there are routes and none matches.
    """
    audience = routing.of_service(service, settings, time.time())
    chains: dict[str, list[str]] = {}
    for recipient in audience.calls:
        after = f"{duration_text(recipient.after_s)} " if recipient.after_s else ""
        chains.setdefault(recipient.escalation, []).append(f"{after}{recipient.label}")
    parts = [f"{name}: {', '.join(steps)}" if name else ", ".join(steps) for name, steps in chains.items()]
    rule = ""
    if parts and settings.routes and routing.by_subject(service.name, settings) is None:
        rule = " (by route)" if any(recipient.route for recipient in audience.calls) else " (no route)"
    maintenance = _maintenance(service, settings) if parts else ""
    return "; ".join(parts) + rule + (f"; muted: {maintenance}" if maintenance else "")


def _maintenance(service: Service, settings: Settings) -> str:
    """The file's maintenance window that would mute an outage now, with its end; "" for none."""
    facts = matching.facts(service.name, Level.DOWN, service.severity, settings)
    muted = muting.Silences(State(), settings, time.time()).of_facts(facts)
    return muted.text if muted else ""


def _load_row(load: estimate.Load) -> Row:
    cpu = Cell(f"{load.cpu_percent:.1f}", "warn" if load.cpu_percent > estimate.BUDGET_PERCENT else "good")
    total, by_kind = _rate(load.probes_per_s), rates_text(load.per_s)
    return [load.peer, total, by_kind, cpu, str(load.sockets), str(load.children)]


def rates_text(per_s: dict[str, float]) -> str:
    """The most frequent kinds of probe with their rates, and the number of the others."""
    by_rate = sorted(per_s.items(), key=lambda one: -one[1])
    shown = [f"{kind} {_rate(rate)}" for kind, rate in by_rate[:KINDS_SHOWN_MAX]]
    if more := len(by_rate) - len(shown):
        shown.append(plural(more, "more kind"))
    return ", ".join(shown) or "none"


def _rate(per_s: float) -> str:
    """At least two significant digits, so that one probe in 30 s is not shown as 0."""
    return f"{per_s:.1f}" if per_s >= 1 else f"{per_s:.2g}"


# Tests from this machine


async def _run_tests(settings: Settings, me: str, *, connect: bool, send: bool) -> list[Tried]:
    """Run the tests as peer `me`, which is "" on other machines. The channels have been validated."""
    outcomes = []
    if connect:
        trials = Trials(settings, me)
        if me in settings.cluster.peer_names:
            await trials.listen()
        others = {one.name for one in settings.pinned if me and not one.allows(me)}
        await trials.run([one for one in settings.services.values() if one.name not in others])
        outcomes += trials.done
    for name, channel in settings.channels.items():
        outcomes.append(Tried(f"channel {name}", True, f"{channel.schema}:// is usable"))
    if send:
        outcomes += await send_test_messages(settings)
    return outcomes


async def send_test_messages(settings: Settings) -> list[Tried]:
    """Send a test message to each alert channel, and search for it where the channel has `search`."""
    transport, outcomes = ThreadTransport(), []
    for name, channel in settings.alert_channels.items():
        delivery_id = secrets.token_hex(8)
        dispatcher = Dispatcher(
            settings,
            me=settings.me,
            clock=SystemClock(),
            submit=_discard_command,
            new_id=lambda delivery_id=delivery_id: delivery_id,  # type: ignore[misc] # the id is known beforehand
            transport=transport,
            has_lost_lease=lambda _: False,
        )
        lines = (
            "This is a test of the channel. Nothing is wrong, and nothing needs to be done.",
            f"watchtower check --send sent it to channel {name}.",
        )
        refusal = await dispatcher.send_notice(name, "Test message", lines)
        outcomes.append(
            Tried(f"test message on {name}", not refusal, refusal or "accepted; check that it arrived")
        )
        if channel.search and not refusal:
            outcomes.append(await _test_search(transport, channel, delivery_id))
    return outcomes


async def _test_search(transport: ThreadTransport, channel: Channel, delivery_id: str) -> Tried:
    """The search must find the message that was just sent, and must not find a random ID."""
    now_wall = SystemClock().now().wall
    sent = await transport.search(channel, delivery_id, now_wall)
    other = await transport.search(channel, secrets.token_hex(8), now_wall)
    is_ok = (sent.trace, other.trace) == (Trace.PRESENT, Trace.ABSENT)
    detail = f"for the test message: {sent.detail}; for an unknown one: {other.detail}"
    return Tried(f"search on {channel.name}", is_ok, "works" if is_ok else f"does not work; {detail}")


async def _discard_command(command: Command, *, timeout_s: float = 2.0) -> Answer | None:  # noqa: ARG001 - the signature of Submit
    """Discard the command: there is no replicated log outside a peer."""
    return None
