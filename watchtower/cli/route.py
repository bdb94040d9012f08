"""`watchtower route test`: which channels an alert goes to, when, and by which route.

A peer answers for the revision in force. For a file the same code runs here.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any, Final

import click
import msgspec
from msgspec.structs import asdict, replace

from watchtower.cli.client import Client, file_or_client_options
from watchtower.cli.in_force import InForce
from watchtower.cli.options import parse_time, peer_option, read_settings
from watchtower.cli.output import Cell, Row, print_json, print_table
from watchtower.cli.revisions_stored import note_only_file
from watchtower.core.alerting.mentions import mentioned_rotations
from watchtower.core.alerting.reminders import first_reminders_s
from watchtower.core.alerting.route_trial import LEVELS, RoutedAlert, routed
from watchtower.core.alerting.routing import Recipient
from watchtower.core.formatting import duration_text, local_time, one_line
from watchtower.core.model import State
from watchtower.core.schema.label_matchers import NoMatcher
from watchtower.errors import ConfigError
from watchtower.notify.cautions import is_slack

REMINDERS_SHOWN: Final = 2


@click.group
def route() -> None:
    """Test the routing of alerts."""


@route.command("test")
@click.argument("facts", nargs=-1, metavar="[SERVICE] [LABEL=VALUE]...")
@click.option("--service", help="Use the labels of this service; also peer/NAME or cluster.")
@click.option(
    "--level", type=click.Choice(LEVELS, case_sensitive=False), help="Status of the service.  [default: down]"
)
@click.option(
    "--at", metavar="TIME", help="Time, e.g. '2026-03-29 02:30 Europe/Berlin' or '23:00'.  [default: now]"
)
@peer_option
@file_or_client_options
def route_test(
    *,
    facts: tuple[str, ...],
    service: str | None,
    level: str | None,
    at: str | None,
    client: Client,
    peer: str | None,
    as_json: bool,
) -> None:
    """Show which channels an alert would go to, when, and why.

    Give a service, labels, or both: labels replace those of the service. severity=warning and level=degraded
    can be given like labels.

    While a revision is in force, this queries the peers. With --config it reads only that file.
    """
    cluster, alert = InForce(client), None
    question: dict[str, Any] = {"service": service or "", "level": level or ""}
    if outline := cluster.unless_draft():
        when, timezone = _time(at, outline.timezone)
        alert = cluster.answer(
            "route-test", RoutedAlert, question | {"labels": facts, "at": when.isoformat()}
        )
    has_swaps = alert is not None
    if alert is None:
        path = cluster.file_instead()
        settings = read_settings(path, peer)
        note_only_file(path, settings, cluster.why_not)
        when, timezone = _time(at, settings.alerting.timezone)
        try:
            alert = routed(settings, facts, at=when, state=State(), can_mention=is_slack, **question)
        except NoMatcher as error:
            raise ConfigError(str(error)) from None
        # Silences are in no file, so only the peers know them.
        body = question | {"labels": facts, "at": when.isoformat()}
        if not alert.muted and (of_peers := cluster.beside_file("route-test", RoutedAlert, body)):
            alert = replace(alert, muted=of_peers.muted)
        if alert.mentions and mentioned_rotations(settings):
            alert.notes.append("the file has no swaps, so a rotation may mention somebody else.")
    for text in alert.notes:
        click.echo(f"Note: {one_line(text)}", err=True)
    if as_json:
        print_json(_document(alert))
    else:
        _print_routing(alert, timezone, has_swaps=has_swaps)


def _time(text: str | None, timezone: str) -> tuple[datetime, str]:
    at_wall, timezone = parse_time(text, timezone)
    try:
        return datetime.fromtimestamp(at_wall, UTC), timezone
    except ValueError:
        raise ConfigError("--at: this time is too far from now") from None


def _document(alert: RoutedAlert) -> dict[str, Any]:
    """The JSON output. `answers` is null for a route that was not tried."""
    audience = alert.audience
    return {
        "facts": alert.labels,
        "at": alert.at.isoformat().replace("+00:00", "Z"),
        "rule": audience.reason,
        "muted": msgspec.to_builtins(alert.muted),
        "routes": [
            {
                "number": number,
                "match": one.match,
                "notify": list(one.notify),
                "answers": None if one.why_not is None else not one.why_not,
                "why_not": one.why_not or "",
            }
            for number, one in enumerate(alert.routes, 1)
        ],
        "told": [
            {
                "channel": recipient.channel,
                "after_s": recipient.after_s,
                "escalation": recipient.escalation,
                "reminders_s": _reminders_s(alert, recipient),
                "repeat_s": recipient.repeat_s,
                **(
                    {"group": asdict(alert.groups[recipient.channel])}
                    if recipient.channel in alert.groups
                    else {}
                ),
                "mentions": alert.mentions.get(recipient.channel, []),
            }
            for recipient in audience.calls
        ],
    }


def _print_routing(alert: RoutedAlert, timezone: str, *, has_swaps: bool) -> None:
    labels, audience = alert.labels, alert.audience
    what = labels.get("service", "anything")
    when = local_time(alert.at.timestamp(), timezone)
    click.echo(one_line(f"{what} is {labels['level']} ({labels['severity']}), {when}"))
    rest = " ".join(
        f"{label}={value}" for label, value in labels.items() if label not in ("service", "level")
    )
    click.echo(f"Labels: {one_line(rest)}")
    if alert.routes:
        is_used = alert.routes[0].why_not is not None
        title = "Routes" if is_used else f"Routes are not used: {audience.reason} comes first"
        print_table(title, ("route", "match", "notify", "matches", "reason"), _route_rows(alert, timezone))
    if not audience.calls:
        click.echo(f"\nNo notification: {one_line(audience.reason)}.")
        return
    rows = [
        [
            _after(alert, recipient),
            recipient.label,
            recipient.escalation,
            _reminders(alert, recipient),
        ]
        for recipient in audience.calls
    ]
    columns = ["after", "channel", "escalation", "reminders"]
    named = [" ".join(alert.mentions.get(recipient.channel, [])) for recipient in audience.calls]
    if any(named):
        columns, rows = [*columns, "mentions"], [[*row, who] for row, who in zip(rows, named, strict=True)]
    if alert.muted:
        click.echo(f"\nMuted: {one_line(alert.muted.text)}. Nobody is notified before that ends.")
    title = "Notifications once it is not muted" if alert.muted else "Notifications"
    print_table(f"{title} ({audience.reason})", columns, rows)
    for channel, group in alert.groups.items():
        later = f"every {duration_text(group.interval_s)}" if group.interval_s else "at once"
        click.echo(
            one_line(f"{channel}: grouped by [{', '.join(group.by)}]; changes to the group are sent {later}.")
        )
    if any(recipient.rotations for recipient in audience.calls):
        hint = "" if has_swaps else " For swaps see `watchtower oncall`."
        click.echo(f"\nEach step goes to whoever is on call when it is due.{hint}")


def _after(alert: RoutedAlert, recipient: Recipient) -> str:
    group = alert.groups.get(recipient.channel)
    after_s = recipient.after_s + (group.wait_s if group else 0.0)
    return _delay(after_s) if after_s else "immediately"


def _route_rows(alert: RoutedAlert, timezone: str) -> Iterable[Row]:
    for number, one in enumerate(alert.routes, 1):
        if one.why_not is None:
            result, reason = Cell("not tried", "dim"), ""
        elif one.why_not:
            again = (
                f", active again {local_time(one.active_at.timestamp(), timezone)}" if one.active_at else ""
            )
            result, reason = Cell("no", "dim"), one.why_not + again
        else:
            result, reason = Cell("yes, continue" if one.is_continued else "yes", "good"), ""
        yield [str(number), one.match, ", ".join(one.notify) or "none", result, reason]


def _reminders_s(alert: RoutedAlert, recipient: Recipient) -> list[float]:
    """When the channel gets its first reminders; shown with its last step."""
    is_last = recipient == [one for one in alert.audience.calls if one.channel == recipient.channel][-1]
    every_s = alert.repeat_s.get(recipient.channel)
    if not is_last or every_s == 0:
        return []
    if every_s is None:
        return first_reminders_s(recipient, REMINDERS_SHOWN)
    return [recipient.after_s + number * every_s for number in range(1, REMINDERS_SHOWN + 1)]


def _reminders(alert: RoutedAlert, recipient: Recipient) -> str:
    if alert.repeat_s.get(recipient.channel, recipient.repeat_s) <= 0:
        return "none"
    first = _reminders_s(alert, recipient)
    if first and recipient.channel in alert.repeat_s:
        return f"every {duration_text(alert.repeat_s[recipient.channel])}"
    return (
        ", ".join(map(_delay, first)) + f", then every {duration_text(recipient.repeat_s)}" if first else ""
    )


def _delay(seconds: float) -> str:
    """`1h30m` for 5400 seconds."""
    hours, rest = divmod(seconds, 3_600)
    return f"{hours:.0f}h{duration_text(rest)}" if hours and rest else duration_text(seconds)
