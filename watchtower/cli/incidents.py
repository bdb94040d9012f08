"""`watchtower incidents`, `watchtower ack` and `watchtower note`.

List incidents, show one with its probe results, timeline and notifications, acknowledge it, add a note.
"""

from __future__ import annotations

import functools
import re
import sys
from collections.abc import Callable
from typing import Any, Final

import click
import msgspec

from watchtower.cli.client import Client, author_option, client_options
from watchtower.cli.command_groups import Listing
from watchtower.cli.in_force import InForce
from watchtower.cli.options import limit_option, number_or_name, timestamp
from watchtower.cli.output import (
    Row,
    empty_text,
    fail,
    note_hint,
    period_text,
    print_details,
    print_json,
    print_table,
    service_text,
    time_text,
)
from watchtower.cli.problems import Layout, ListedIncident, Report, drawn, evidence_lines
from watchtower.core.formatting import clean, kind_text, stage_word, with_more
from watchtower.core.keys import InvalidValue
from watchtower.core.rules import urgency
from watchtower.core.values import parse_duration

GROUPED_SHOWN_MAX: Final = 20
PAGE_MAX: Final = 200
PAGES_MAX: Final = 500
"""The API lists the newest incidents first, so up to this many pages of open ones are read and sorted."""
_MUTED: Final = {
    "maintenance": "muted: maintenance",
    "silenced": "muted: silence",
    "suppressed": "muted: caused by",
    "held": "muted: checking its dependencies",
    "flapping": "muted: flapping",
    "inhibited": "muted: inhibited",
    "unrouted": "muted: no route",
}
"""Text for each value of `withheld.why` in the API."""


@click.command(cls=Listing)
@click.argument("which", metavar="[NUMBER|SERVICE]", required=False, callback=number_or_name)
@click.option("--open", "only_open", is_flag=True, help="Only open incidents.")
@click.option("--service", default="", help="Only incidents of this service (name or title).")
@click.option(
    "--severity",
    "severities",
    type=click.Choice(["critical", "warning", "info"], case_sensitive=False),
    multiple=True,
    help="Only incidents of this severity. Can be repeated.",
)
@click.option("--since", default="", help="Only those open at this time or later: 7d, 'yesterday 22:00'.")
@click.option("--until", default="", help="Only those that had begun by this time.")
@click.option("--cursor", default="", help="Show the next page, using the cursor from the previous one.")
@limit_option
@client_options
def incidents(
    *,
    which: int | str | None,
    only_open: bool,
    severities: tuple[str, ...],
    client: Client,
    as_json: bool,
    **query: Any,
) -> None:
    """List incidents, the most urgent first. With NUMBER, show the details of one."""
    if isinstance(which, int):
        incident = client.read(f"/api/v1/incidents/{which}", f"incident {which}")
        if as_json:
            print_json(incident)
        else:
            _print_incident(incident)
        return
    query["service"] = which or query["service"]
    query |= {key: _past_time(query[key], f"--{key}", client) for key in ("since", "until") if query[key]}
    read = functools.partial(
        client.read,
        "/api/v1/incidents",
        state="open" if only_open else "",
        severity=",".join(severities),
        **query,
    )
    doc = read() if as_json else _most_urgent(read, client, query["cursor"], query["limit"])
    if as_json:
        print_json(doc)
    elif not doc["incidents"]:
        click.echo(empty_text("incidents", doc))
    else:
        _print_list(doc)
        note_hint(doc)
        if doc.get("next"):
            click.echo(f"There are more: add --cursor {clean(str(doc['next']))}", err=True)


@click.command
@click.argument("which", metavar="NUMBER|SERVICE", callback=number_or_name)
@click.option("--note", default="", help="Comment, e.g. 'restarting the database'.")
@author_option
@click.option("--undo", "--withdraw", "withdraw", is_flag=True, help="Remove the acknowledgement.")
@client_options
def ack(*, which: int | str, note: str, author: str, withdraw: bool, client: Client, as_json: bool) -> None:
    """Acknowledge an incident, by its number or its service. This stops its reminders and escalation.

    The acknowledgement is dropped when the incident gets worse. Needs a token of scope write.
    """
    number = _number(which, client, state="open")
    method = "DELETE" if withdraw else "POST"
    doc = client.write(f"/api/v1/incidents/{number}/ack", {"by": author, "note": note}, method=method)
    if as_json:
        print_json(doc)
        return
    state = f"acknowledged by {doc['ack']['by']}" if doc["ack"] else "acknowledgement removed"
    click.echo(f"#{doc['number']} {clean(str(doc['title']))} ({doc['level']}): {clean(state)}.")
    if doc["ack"] and (cause := (doc["withheld"] or {}).get("root")):
        click.echo(clean(f"Alerts are sent for its cause. To acknowledge the cause: watchtower ack {cause}"))


@click.command
@click.argument("which", metavar="NUMBER|SERVICE", callback=number_or_name)
@click.argument("text")
@author_option
@client_options
def note(*, which: int | str, text: str, author: str, client: Client, as_json: bool) -> None:
    """Add TEXT to the timeline of an incident.

    SERVICE means its latest incident, which may be resolved. Nobody is notified. Needs a token of scope
    write.
    """
    number = _number(which, client)
    doc = client.write(f"/api/v1/incidents/{number}/notes", {"by": author, "text": text})
    if as_json:
        print_json(doc)
    else:
        click.echo(f"Note added to #{number} by {clean(str(doc['by']))}.")


def _number(which: int | str, client: Client, state: str = "") -> int:
    """The number itself, or that of the latest incident of a service. Exits with 1 if it has none."""
    if isinstance(which, int):
        return which
    client.reader = client.writer  # a peer without a majority may know only an earlier incident
    doc = client.read("/api/v1/incidents", service=which, state=state, limit=2)
    if re.search(r"[*?,!]", which) and len({one["service"] for one in doc["incidents"]}) > 1:
        fail(clean(f"{which} matches several services: name one, or give the number of an incident"))
    if not doc["incidents"]:
        fail(clean(doc.get("hint") or f"{which} has no {state} incident"))
    return int(doc["incidents"][0]["number"])


def _past_time(text: str, option: str, client: Client) -> str:
    """Convert a duration or a past time to the form that the API accepts."""
    try:
        parse_duration(text)
    except InvalidValue:
        return timestamp(text, option, InForce(client, client.reader).timezone(), is_past=True)
    return text


def _most_urgent(read: Callable[..., Any], client: Client, cursor: str, limit: int) -> dict[str, Any]:
    """A page like the API's, but cut after all open incidents have been sorted, and with their `causes`."""
    skipped = urgency.shown_before(cursor)
    doc: dict[str, Any] = read(cursor="" if skipped else cursor)
    if cursor and not skipped:
        return doc
    found = {one["number"]: one for one in doc["incidents"]}
    for _ in range(PAGES_MAX):
        if not doc["next"] or not (doc["incidents"][-1]["open"] or len(found) < skipped + limit):
            break
        doc = read(cursor=doc["next"], limit=PAGE_MAX)
        found |= {one["number"]: one for one in doc["incidents"]}
    has_several = sum(one["open"] for one in found.values()) > 1
    causes = client.read("/api/v1/status", match="level!=up").get("causes", {}) if has_several else {}
    report = Report({"incidents": list(found.values()), "causes": causes})
    numbers = [one.number for one in urgency.flattened(report.problems)]
    numbers += [one.number for one in report.ended]
    page, following = [found[number] for number in numbers[skipped : skipped + limit]], None
    if page and (doc["next"] or len(numbers) > skipped + limit):
        following = urgency.cursor_after(skipped + limit) if page[-1]["open"] else f"c{page[-1]['number']}"
    return doc | {"incidents": page, "next": following, "causes": causes}


def _print_list(doc: dict[str, Any]) -> None:
    if not sys.stdout.isatty():
        columns = ("no", "service", "status", "since", "state", "reason")
        print_table("Incidents", columns, map(_row, doc["incidents"]))
        return
    from rich.console import Console  # noqa: PLC0415 - slow, and not needed in a pipe

    terminal, report = Console(), Report(doc)
    layout = Layout(report, terminal, dependents_max=PAGE_MAX)
    blocks = layout.problems(urgency.bundled(report.problems), lists_alerts=True)
    lines = [line for block in blocks for line in block]
    terminal.print(drawn([*lines, *layout.ended()][1:], terminal), end="")


def _row(incident: dict[str, Any]) -> Row:
    level, listed = str(incident["level"]), msgspec.convert(incident, ListedIncident)
    evidence = "; ".join(evidence_lines(incident))
    state = _state(incident | {"flapping": False} if listed.end_due else incident)  # its text says so
    return [
        str(incident["number"]),
        service_text(incident["service"], incident["title"]),
        level,
        listed.period,
        "; ".join(filter(None, (state, listed.end_due, listed.unnotified_text))),
        f"{incident['reason']}{': ' if evidence else ''}{evidence}",
    ]


def _state(incident: dict[str, Any]) -> str:
    if not incident["open"]:
        return str(incident["ending"])
    if incident["withheld"]:
        why, root = str(incident["withheld"]["why"]), incident["withheld"]["root"]
        return f"{_MUTED.get(why, why)}{f' #{root}' if root else ''}"
    if incident["ack"]:
        return f"acknowledged by {incident['ack']['by']}"
    return "flapping" if incident["flapping"] else "open"


def _print_incident(incident: dict[str, Any]) -> None:
    listed = msgspec.convert(incident, ListedIncident)
    if incident["open"]:
        state = f"{incident['level']} since {listed.period}"
    else:
        state = f"{_state(incident)} at {time_text(incident['closed_at'])}"
    service = service_text(incident["service"], incident["title"])
    title = f"#{incident['number']} {service}: {state} ({incident['severity']})"
    affected = [
        f"{one['title']}: {one['degraded'] or ('failing' if one['failing'] else 'depends on it')}"
        for one in incident["impact"]["services"]
    ]
    grouped = [f"#{one['number']} {one['title']}: {one['reason']}" for one in incident["dependents"]]
    timeline = [f"{time_text(step['at'])} {step['level']}: {step['reason']}" for step in incident["timeline"]]
    sections = {
        "Probe results": evidence_lines(incident),
        "Affected services": with_more(affected, incident["impact"]["count"]),
        "Grouped under this incident": with_more(grouped[:GROUPED_SHOWN_MAX], len(incident["folded"])),
        "Timeline": timeline,
        "Notes": [f"{time_text(one['at'])} {one['by']}: {one['text']}" for one in incident.get("notes", ())],
        "Notifications": [_notification(item) for item in incident["notifications"]] or ["none"],
    }
    print_details([title, str(incident["reason"]), "", *_state_lines(incident, listed)], sections)


def _outage_lines(incident: ListedIncident) -> list[str]:
    if not (incident.outage and incident.down_text):
        return []
    last = "last " if incident.outage.count > 1 else ""
    return [
        f"was {incident.down_text}, {last}from {period_text(incident.outage.since, incident.outage.until)}"
    ]


def _state_lines(incident: dict[str, Any], listed: ListedIncident) -> list[str]:
    lines = []
    if incident["ack"]:
        note = f": {incident['ack']['note']}" if incident["ack"]["note"] else ""
        lines.append(f"acknowledged by {incident['ack']['by']} at {time_text(incident['ack']['at'])}{note}")
        if incident["ack"].get("predates_relapse"):
            lines.append(
                f"it has failed again, and rings if that lasts, unless: watchtower ack {incident['number']}"
            )
    if incident["withheld"] and incident["open"]:
        root, text = incident["withheld"]["root"], str(incident["withheld"]["text"])
        also = f" (#{root})" if root and f"#{root}" not in text else ""
        lines.append(f"muted: {text}{also}")
    if not lines and incident["open"]:
        lines.append(f"not acknowledged; to do so: watchtower ack {incident['number']}")
    if listed.end_due or listed.flapping:
        lines.append(listed.end_due or f"flapping: {urgency.FLAPPING_TEXT}")
    if listed.unnotified:
        lines.append(listed.unnotified_text)
    return [*_outage_lines(listed), *lines]


def _notification(item: dict[str, Any]) -> str:
    last = item["attempts"][-1] if item["attempts"] else None
    who = f" by {last['peer']}" if last else ""
    detail = item["receipt"] or item["dropped"] or item["waits"] or (last["detail"] if last else "")
    when = time_text(item["settled_at"] or item["created_at"])
    stage = stage_word(item["stage"])
    return (
        f"{when} {kind_text(item['kind'])} to {item['channel']}: {stage}{who}{', ' if detail else ''}{detail}"
    )
