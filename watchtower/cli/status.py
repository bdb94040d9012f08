"""`watchtower status`: one Nagios line and the problems, from any peer; once, or continuously.

A peer that is not active is a WARNING: services are still monitored, but may not be
after the next failure. Without a majority, and without services, the state is UNKNOWN.
"""

from __future__ import annotations

import functools
import itertools
import os
import shutil
import signal
import sys
import textwrap
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlencode

import click
from msgspec import Struct, ValidationError

from watchtower.cli.client import Client, NoAnswerError, Peers, client_options, failure_text
from watchtower.cli.options import matchers_of
from watchtower.cli.output import (
    STYLES,
    Cell,
    Health,
    Measure,
    NagiosCommand,
    Row,
    nagios_line,
    print_json,
    print_table,
    time_text,
    worst,
)
from watchtower.cli.problems import Layout, Line, Report, Unconfirmed, drawn, heading, status_cell
from watchtower.core.formatting import clean, listed, plural
from watchtower.core.records.prometheus import is_posted
from watchtower.core.rules.urgency import LEVEL_RANKS, Problem, bundled, tally
from watchtower.core.settings import PEER_PREFIX
from watchtower.core.verdicts.quorum import ONLY_LOGIN
from watchtower.errors import WatchtowerError

if TYPE_CHECKING:
    from rich.console import Console, Group

SUBJECT: Final = "WATCHTOWER"
_HEALTH_OF: Final = {
    "up": Health.OK,
    "degraded": Health.WARNING,
    "partial": Health.WARNING,
    "down": Health.CRITICAL,
    "unknown": Health.UNKNOWN,
}
_CLUSTER_FAILURES: Final = ("down", "degraded")
SECONDS_SHOWN_MAX_S: Final = 600.0
WATCH_EVERY_S: Final = 1.0
PROBLEMS_MAX: Final = 50
DEPENDENTS_MAX: Final = 10
HEALTHY_MAX: Final = 20
"""These three limits do not apply to services that were asked for, and the last only beside problems."""
_COLUMNS: Final = ("service", "status", "votes", "since", "reason", "target", "state")
_STYLE_OF: Final = {
    Health.OK: "good",
    Health.WARNING: "warn",
    Health.CRITICAL: "bad",
    Health.UNKNOWN: "unknown",
}
_SEE_ALL: Final = "To see all: watchtower status '*', watchtower incidents"
_NAMED_MAX: Final = 5
_WARNING_MAX: Final = 1000
_EXCLUSIONS: Final = {
    "not joined": "not joined",
    "leaving": "drained",
    "silent": "not reporting",
    "config": "runs a different configuration",
    "clock": "clock is off",
}


class Reading(Struct, frozen=True):
    """The result of querying the peers once. `doc` is None if they returned no status."""

    health: Health
    text: str
    doc: dict[str, Any] | None = None
    is_selection: bool = False


@click.command(cls=NagiosCommand)
@click.argument("services", nargs=-1)
@click.option(
    "--watch", "-w", is_flag=True, help="Update every second until Ctrl-C; in a pipe, print each change."
)
@client_options
def status(*, services: tuple[str, ...], client: Client, watch: bool, as_json: bool) -> None:
    """Show the status of services, peers and alerts, the most urgent first.

    With SERVICES, only those are considered. Give names or matchers: shop, 'shop-*', group=web.

    The first line and the exit code follow the Nagios convention: 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN.
    """
    client.may_use_demo |= watch
    try:
        peers, matchers = client.reader, matchers_of(services)
    except (WatchtowerError, click.UsageError) as error:
        reading = Reading(Health.UNKNOWN, str(error))
    else:
        if watch:
            _watch(_readings(peers, matchers), as_json=as_json)
            return
        reading = _read(peers, matchers, only_failing=not as_json and not sys.stdout.isatty())
    _print(reading, as_json=as_json)
    raise click.exceptions.Exit(reading.health.value)


def _read(peers: Peers, matchers: Sequence[str] = (), *, only_failing: bool = False) -> Reading:
    try:
        if matchers:
            doc = peers.get(f"/api/v1/status?{urlencode({'match': matchers}, doseq=True)}")
            return Reading(*_summarize_selection(doc), doc, is_selection=True)
        doc = peers.get("/api/v1/status?match=level!=up" if only_failing else "/api/v1/status")
        return Reading(*summarize(doc, _peer_details(doc, peers)), doc)
    except NoAnswerError as error:
        return Reading(Health.UNKNOWN, failure_text(error))
    except (KeyError, TypeError, AttributeError, ValidationError):
        return Reading(Health.UNKNOWN, "the response is not from a watchtower peer of this version")


def _print(reading: Reading, *, as_json: bool) -> None:
    if as_json:
        print_json({"state": reading.health.name, "text": reading.text, "status": reading.doc})
    elif reading.doc is None:
        click.echo(_headline(reading.health, reading.text))
    else:
        click.echo(_headline(reading.health, reading.text, measures(reading.doc)))
        warnings = reading.doc.get("config", {}).get("revision_warnings", ())
        for warning in filter(None, (reading.doc.get("disk_warning"), *warnings)):
            click.echo(clean(f"Warning from peer {reading.doc['peer']}: {warning}", _WARNING_MAX))
        _print_report(reading, reading.doc)


def _headline(health: Health, text: str, data: Sequence[Measure] = ()) -> str:
    """The Nagios line; on a terminal wrapped, without the performance data."""
    if not sys.stdout.isatty():
        return nagios_line(SUBJECT, health, text, data)
    width = shutil.get_terminal_size().columns
    return textwrap.fill(
        nagios_line(SUBJECT, health, text), width, break_long_words=False, break_on_hyphens=False
    )


def summarize(doc: dict[str, Any], details: dict[str, dict[str, Any]] | None = None) -> tuple[Health, str]:
    """The Nagios state of a status document, and its text. Raises KeyError for any other document.

    `details` has, by peer, the times that `absence` shows.
    """
    services = [service for service in doc["services"] if not is_peer(service)]
    total = doc["summary"]["services"]  # those that are up may be left out
    alert_levels = _alert_levels(doc) if doc.get("config", {}).get("accepts_alerts") else None
    active_peers, peer_problems = _assess_peers(doc, details or {})
    health = _health(doc, services, alert_levels, has_peer_problems=bool(peer_problems))

    watched = _watched_text(services, total, alert_levels)
    if not doc["quorum"]:
        last_known = f"{watched}{_revision_text(doc)}{_unconfirmed_text(doc)}"
        return health, f"{_no_majority_text(doc)}; last known: {last_known}"
    text = f"{watched}, {active_peers} of {plural(len(doc['peers']), 'peer')} active"
    if peer_problems:
        text += f" ({'; '.join(peer_problems)})"
    if doc["cluster_verdict"] in _CLUSTER_FAILURES:
        text += f", {doc['cluster_reason']}"
    return health, text + _revision_text(doc)


def _assess_peers(doc: dict[str, Any], details: dict[str, dict[str, Any]]) -> tuple[int, list[str]]:
    """How many peers are active, and what is wrong: first with those whose votes do not count."""
    peer_services = {
        service["name"].removeprefix(PEER_PREFIX): service for service in doc["services"] if is_peer(service)
    }
    active = 0
    absences = []
    failures = []
    for peer in doc["peers"]:
        name = peer["name"]
        if not peer["eligible"]:
            absences.append(absence(peer, details.get(name, {})))
            continue
        status = peer_services[name]["verdict"] if name in peer_services else "up"
        if status != "up":
            failures.append(f"{name}: {peer_services[name]['reason']}")
        if status != "down":
            active += 1
    return active, absences + failures


def _health(
    doc: dict[str, Any],
    services: Sequence[dict[str, Any]],
    alert_levels: Sequence[str] | None,
    *,
    has_peer_problems: bool,
) -> Health:
    """The worst state of anything. Without a majority or anything to watch, all but CRITICAL is UNKNOWN.

    `alert_levels` is None if the cluster accepts no alerts.
    """
    healths = [Health.WARNING if has_peer_problems else Health.OK]
    healths += (_HEALTH_OF.get(service["verdict"], Health.UNKNOWN) for service in services)
    healths += (_HEALTH_OF[level] for level in alert_levels or ())
    if doc["cluster_verdict"] in _CLUSTER_FAILURES:
        healths.append(_HEALTH_OF[doc["cluster_verdict"]])
    health = worst(healths)
    is_watching = doc["summary"]["services"] or alert_levels is not None
    if health is Health.CRITICAL or (doc["quorum"] and is_watching):
        return health
    return Health.UNKNOWN


def _watched_text(services: Sequence[dict[str, Any]], total: int, alert_levels: Sequence[str] | None) -> str:
    if alert_levels is None:
        return _services_text(services, total)
    firing = f"{plural(len(alert_levels), 'alert')} firing"
    return f"{_services_text(services, total)}, {firing}" if total else firing


def _no_majority_text(doc: dict[str, Any]) -> str:
    unreachable = [peer["name"] for peer in doc["peers"] if peer["link"] is False]
    if doc.get("stall"):
        return f"no majority ({doc['stall']})"
    if unreachable:
        return f"no majority ({doc['peer']} cannot reach {', '.join(unreachable)})"
    return "no majority"


def _summarize_selection(doc: dict[str, Any]) -> tuple[Health, str]:
    """Like `summarize`, for some services. A missing peer does not count, and a mistyped name is never OK."""
    services, hint = doc["services"], doc.get("hint", "")
    health = worst([Health.OK, *(_HEALTH_OF.get(one["verdict"], Health.UNKNOWN) for one in services)])
    if (hint or not services or not doc["quorum"]) and health is not Health.CRITICAL:
        health = Health.UNKNOWN
    text = _services_text(services, len(services)) if services else ""
    if len(services) == 1:
        text = _one_service_text(services[0], doc["incidents"])
    paused = doc.get("paused") and f"paused: {listed(doc['paused'], _NAMED_MAX)}"
    text = "; ".join(filter(None, (text, paused, hint))) or "no service matches"
    return health, text if doc["quorum"] else f"no majority; last known: {text}{_unconfirmed_text(doc)}"


def _unconfirmed_text(doc: dict[str, Any]) -> str:
    """`; unconfirmed: db down, shop up`, or "". The exit code follows only what a majority has agreed on."""
    names = [f"{one.name} {one.word}" for one in Unconfirmed.all_of(doc)]
    return f"; unconfirmed: {listed(names, _NAMED_MAX)}" if names else ""


def _one_service_text(service: dict[str, Any], incidents: list[dict[str, Any]]) -> str:
    """`shop down, incident 4, caused by redis`."""
    parts = [f"{service['name']} {service['verdict']}"]
    if service.get("saw_only_login"):
        parts.append(f"but {ONLY_LOGIN}")
    for incident in (incident for incident in incidents if incident["service"] == service["name"]):
        parts.append(f"incident {incident['number']}")
        parts += [incident["withheld"]["text"]] if incident["withheld"] else []
        parts += [f"acknowledged by {incident['ack']['by']}"] if incident["ack"] else []
    if not service["incident"] and (muted := service.get("muted_if_down")):
        parts.append(muted["text"])
    return ", ".join(parts)


def _alert_levels(doc: dict[str, Any]) -> list[str]:
    """The statuses of the Prometheus alerts that have a route."""
    alerts = (one for one in doc["incidents"] if is_posted(one["service"]))
    return [one["level"] for one in alerts if (one["withheld"] or {}).get("why") != "unrouted"]


def _revision_text(doc: dict[str, Any]) -> str:
    number = doc.get("config", {}).get("revision")
    return f", revision {number}" if number else ""


def absence(peer: dict[str, Any], details: dict[str, Any]) -> str:
    """Why the votes of a peer do not count now: `b drained until 15:09 UTC`, `c not reporting for 56 s`.

    `details` may have `leaving_until` and `reported_at`.
    """
    reason = str(peer["reason"])
    text = f"{peer['name']} {exclusion_text(reason, details)}"
    if reason == "leaving" and details.get("leaving_until"):
        return f"{text} until {time_text(details['leaving_until'])}"
    if reason in ("silent", "not joined") and details.get("reported_at"):
        age_s = (datetime.now(UTC) - datetime.fromisoformat(details["reported_at"])).total_seconds()
        is_recent = age_s < SECONDS_SHOWN_MAX_S
        return (
            f"{text} for {age_s:.0f} s" if is_recent else f"{text} since {time_text(details['reported_at'])}"
        )
    return text


def exclusion_text(reason: str, details: dict[str, Any]) -> str:
    """Why the votes of a peer do not count, from its `reason` in the API."""
    if reason == "not joined" and details.get("reported_at"):  # its session has ended
        reason = "silent"
    return _EXCLUSIONS.get(reason, reason)


def _peer_details(doc: dict[str, Any], peers: Peers) -> dict[str, dict[str, Any]]:
    """Fetch the end of each drain and the time of each last report, unless all peers are active."""
    if all(peer["eligible"] for peer in doc["peers"]):
        return {}
    details: dict[str, dict[str, Any]] = {}
    for path in ("/api/v1/peers", "/api/v1/cluster"):
        try:
            answer = peers.get(path)
        except NoAnswerError:
            continue
        for peer in answer["peers"]:
            details.setdefault(peer["name"], {}).update(peer)
    return details


def measures(doc: dict[str, Any]) -> list[Measure]:
    """The performance data of a status document."""
    summary = doc["summary"]
    total = float(summary["services"])
    levels = ("up", "degraded", "partial", "down", "unknown")
    counts = [Measure(label=level, value=float(summary[level]), maximum=total) for level in levels]
    eligible = sum(bool(peer["eligible"]) for peer in doc["peers"])
    peers = Measure(label="peers", value=float(eligible), maximum=float(len(doc["peers"])))
    return [*counts, Measure(label="incidents", value=float(summary["incidents_open"])), peers]


def is_peer(service: dict[str, Any]) -> bool:
    """Whether an entry of `services` represents a peer."""
    return str(service["name"]).startswith(PEER_PREFIX)


def _services_text(services: Sequence[dict[str, Any]], total: int) -> str:
    if not total:
        return "no services configured, nothing is monitored"
    failing = sorted(
        (one for one in services if one["verdict"] != "up"),
        key=lambda one: LEVEL_RANKS.get(one["verdict"], 0),
    )
    if not failing:
        return f"{plural(total, 'service')} up"
    shown = [f"{service['name']} {service['verdict']}" for service in failing[:_NAMED_MAX]]
    more = [f"{len(failing) - _NAMED_MAX} more"] if len(failing) > _NAMED_MAX else []
    return f"{len(failing)} of {plural(total, 'service')} not up: {', '.join(shown + more)}"


def _print_report(reading: Reading, doc: dict[str, Any]) -> None:
    """The problems, and on a terminal the healthy services too: Nagios shows all the output of a pipe."""
    if not sys.stdout.isatty():
        report = _report(reading, doc)
        rows = [_unconfirmed_row(one) for one in report.unconfirmed]
        rows += [row for place in bundled(report.problems) for row in _rows(place, report)]
        if rows:
            print_table(_title(doc), _COLUMNS, rows)
        return
    from rich.console import Console  # noqa: PLC0415 - slow, and not needed by a Nagios check

    terminal = Console(highlight=False)
    terminal.print(_title(doc), style="dim", markup=False, emoji=False)
    terminal.print(drawn(_lines(reading, doc, terminal), terminal), end="")


def _report(reading: Reading, doc: dict[str, Any]) -> Report:
    if not reading.is_selection:
        return Report(doc)
    names = {one["name"] for one in doc["services"]}  # the peer adds the incidents of monitoring itself
    wanted = [one for one in doc["incidents"] if one["service"] in names or is_posted(one["service"])]
    return Report(doc | {"incidents": wanted})


def _lines(reading: Reading, doc: dict[str, Any], terminal: Console, room: int = sys.maxsize) -> list[Line]:
    """At most `room` lines, and one more that counts what is left out."""
    if doc.get("founding"):
        return [(), (Cell("Monitoring begins once all peers have started and reached each other."),)]
    report = _report(reading, doc)
    can_scroll = room == sys.maxsize
    is_whole = reading.is_selection and can_scroll
    layout = Layout(report, terminal, dependents_max=room if is_whole else DEPENDENTS_MAX)
    # With two lines each, they take about half of a screen.
    lines = list(layout.unconfirmed(room if is_whole else min(PROBLEMS_MAX, room // 4)))[:room]

    places = bundled(report.problems)
    blocks = _blocks_that_fit(places, layout, report, terminal, room=room - len(lines), is_whole=is_whole)
    lines += itertools.chain.from_iterable(blocks)
    hidden = _members(places[len(blocks) :])

    healthy = [one for one in report.healthy if reading.is_selection or not one.name.startswith(PEER_PREFIX)]
    if places and can_scroll and not is_whole:
        shown = healthy[:HEALTHY_MAX]  # a long list would scroll the problems off the screen
    elif hidden:
        shown = []
    else:
        shown = healthy[: max(room - len(lines) - 2, 0)]
    if shown:
        lines += heading("Healthy" if doc["quorum"] else "Last known to be up")
        lines += layout.healthy(shown, len(doc["peers"]))
    return lines + _left_out(hidden, len(healthy) - len(shown), with_hint=can_scroll)


def _blocks_that_fit(
    places: Sequence[Sequence[Problem]],
    layout: Layout,
    report: Report,
    terminal: Console,
    *,
    room: int,
    is_whole: bool,
) -> list[list[Line]]:
    """The lines of the first problems that fit into `room`. If not all do, each is shown briefly."""
    wanted = places if is_whole else places[:PROBLEMS_MAX]
    blocks = list(layout.problems(wanted, lists_alerts=is_whole))
    if sum(map(len, blocks)) > room:
        brief = Layout(report, terminal, dependents_max=0, is_brief=True)
        blocks = [list(filter(None, block)) for block in brief.problems(wanted)]
    ends = itertools.accumulate(map(len, blocks))
    return [block for block, end in zip(blocks, ends, strict=True) if end <= room]


def _members(places: Sequence[Sequence[Problem]]) -> list[Problem]:
    """The problems in these places, with their dependents."""
    problems = itertools.chain.from_iterable(places)
    return [member for problem in problems for member in problem.members]


def _left_out(hidden: Sequence[Problem], up: int, *, with_hint: bool) -> list[Line]:
    """The line that counts the problems and the healthy services that are not shown, if there are any."""
    counts = ", ".join(filter(None, (tally(hidden), f"{up} up" if up else "")))
    if not counts:
        return []
    lines: list[Line] = [(Cell(f"and {len(hidden) + up} more: {counts}", "dim"),)]
    if with_hint:
        lines.append((Cell(_SEE_ALL, "dim"),))
    return lines


def _title(doc: dict[str, Any]) -> str:
    alerter = f"{doc['alerter']} sends alerts" if doc["alerter"] else "no peer sends alerts"
    seen = f"Cluster {doc['cluster']}, seen from peer {doc['peer']}"
    return clean(f"{seen}; {alerter if doc['quorum'] else doc.get('founding') or 'no majority'}")


def _unconfirmed_row(one: Unconfirmed) -> Row:
    state = "; ".join(filter(None, ("unconfirmed", one.state)))
    return [one.name, one.word, f"{one.seen_by}:{one.word}", time_text(one.since), one.reason, "", state]


def _rows(place: Sequence[Problem], report: Report) -> Iterator[Row]:
    """The rows of a problem and its dependents, or the one row of a bundle of alerts."""
    if len(place) > 1:
        why = place[0].muted.text if place[0].muted else ""
        yield [plural(len(place), "alert"), "firing", "", "", report.names(place), "", why]
        return
    for one in (one for one in place[0].members if one.number or one.level != "up"):
        service = report.services.get(one.subject)
        yield [
            report.name(one),
            status_cell(one),
            " ".join(f"{vote.peer}:{vote.opinion}" for vote in report.votes(one)),
            report.since(one),
            report.reason(one),
            service.instance if service else "",
            report.state(one),
        ]


# --watch


def _watch(readings: Iterator[Reading], *, as_json: bool) -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the screen is restored
    is_screen = sys.stdout.isatty() and not as_json and os.environ.get("TERM") not in ("dumb", "unknown")
    with suppress(KeyboardInterrupt):
        if is_screen:
            _redraw(readings)
        else:
            _print_changes(readings, as_json=as_json)


def _readings(peers: Peers, matchers: Sequence[str]) -> Iterator[Reading]:
    while True:
        yield _read(peers, matchers)
        time.sleep(WATCH_EVERY_S)


def _print_changes(readings: Iterator[Reading], *, as_json: bool) -> None:
    for _, alike in itertools.groupby(readings, _state):
        reading = next(alike)
        if as_json:
            _print(reading, as_json=True)
        else:
            line = nagios_line(SUBJECT, reading.health, reading.text)
            click.echo(f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S} UTC {line}")


def _state(reading: Reading) -> object:
    """The values whose change is printed. The text is left out: it has ages, and omits some services."""
    if (doc := reading.doc) is None:
        return None
    verdicts = {service["name"]: service["verdict"] for service in doc["services"]}
    return (
        reading.health,
        doc["quorum"],
        verdicts,
        {one.service: one.level for one in Unconfirmed.all_of(doc)},
        [peer["eligible"] for peer in doc["peers"]],
        _revision_text(doc),
    )


def _redraw(readings: Iterator[Reading]) -> None:
    from rich.live import Live  # noqa: PLC0415 - slow, and not needed by a Nagios check

    with Live("Querying the peers ...", screen=True, auto_refresh=False) as live:
        for reading in readings:
            live.update(screen(reading, live.console), refresh=True)


def screen(reading: Reading, terminal: Console) -> Group:
    """As much as fits on the terminal, the most urgent first, and a count of the rest."""
    from rich import console, text  # noqa: PLC0415 - slow, and not needed by a Nagios check

    line = functools.partial(text.Text, no_wrap=True, overflow="ellipsis", style="dim")
    headline = nagios_line(SUBJECT, reading.health, reading.text)
    head = text.Text(headline, STYLES[_STYLE_OF[reading.health]]).wrap(terminal, terminal.width)
    updated = f"{datetime.now(UTC):%H:%M:%S} UTC"
    if reading.doc is None:
        return console.Group(*head, line(f"{updated}  Trying again. Ctrl-C stops."))
    lines = _lines(reading, reading.doc, terminal, max(terminal.height - len(head) - 2, 0))
    title = line(f"{updated}  {_title(reading.doc)}. Ctrl-C stops.")
    return console.Group(*head, title, drawn(lines, terminal))
