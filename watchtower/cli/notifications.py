"""`watchtower notifications`, `channels`, `notify test` and `drill`: inspect and test delivery.

A test message goes from every peer to every channel by the same path as alerts. A drill is a real alert that
somebody has to acknowledge.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from datetime import datetime
from typing import Any, Final
from urllib.parse import quote

import click

from watchtower.cli.client import (
    POLL_S,
    Client,
    NoAnswerError,
    Peers,
    RefusedError,
    client_options,
    failure_text,
    user_name,
)
from watchtower.cli.command_groups import Listing
from watchtower.cli.options import Duration, limit_option, number_or_name
from watchtower.cli.output import (
    Cell,
    Row,
    empty_text,
    fail,
    note_hint,
    print_details,
    print_json,
    print_table,
    service_text,
    time_text,
)
from watchtower.cli.previous_release import attempt_cause
from watchtower.core.formatting import clean, delivery_text, kind_text, stage_word
from watchtower.core.model import Stage

TEST_TIMEOUT_S: Final = 150.0
"""This exceeds the two minutes after which a test is cancelled if its peer has not begun to send it."""
EXIT_TEST_FAILED: Final = 2
_STAGES: Final = ", ".join(map(stage_word, Stage))
_WITHOUT_SENDER: Final = ("cancelled", "digested")
_OUTCOMES: Final = {"delivered": "accepted", "dead": "refused", "cancelled": "not sent"}
_FINISHED: Final = (*_OUTCOMES, "superseded", "digested")


@click.command(cls=Listing)
@click.argument("id_", metavar="[ID|SERVICE]", required=False)
@click.option(
    "--incident",
    metavar="NUMBER|SERVICE",
    callback=number_or_name,
    help="Only notifications of this incident.",
)
@click.option("--service", default="", help="Only notifications about this service.")
@click.option("--channel", default="", help="Only notifications to this channel.")
@click.option("--stage", default="", help=f"Only this stage: {_STAGES}.")
@limit_option
@client_options
def notifications(
    *,
    id_: str | None,
    incident: int | str | None,
    service: str,
    channel: str,
    stage: str,
    limit: int,
    client: Client,
    as_json: bool,
) -> None:
    """List notifications, newest first. With ID, show the details of one."""
    if id_ and (item := _with_id(client, id_)):
        if as_json:
            print_json(item)
        else:
            _print_notification(item)
        return
    if id_ and "hint" in client.read("/api/v1/notifications", service=id_, limit=1):
        raise click.UsageError(f"notification {clean(id_)} not found")
    service = id_ or service
    doc = client.read(
        "/api/v1/notifications", limit=limit, incident=incident, service=service, channel=channel, stage=stage
    )
    if as_json:
        print_json(doc)
    elif not doc["notifications"]:
        click.echo(empty_text("notifications", doc))
    else:
        columns = ("id", "notification", "channel", "stage", "time", "response")
        print_table("Notifications", columns, map(_row, doc["notifications"]))
        note_hint(doc)


def _with_id(client: Client, id_: str) -> Any:
    """The notification with this id, or None."""
    try:
        return client.reader.get(f"/api/v1/notifications/{quote(id_, safe='')}")
    except NoAnswerError as error:
        return None if isinstance(error, RefusedError) and error.status == 404 else fail(failure_text(error))


def _row(item: dict[str, Any]) -> Row:
    stage, attempts = str(item["stage"]), len(item["attempts"])
    who = item["attempts"][-1]["peer"] if attempts else item["owner"] or item["sender"]
    again = f" (attempt {attempts})" if attempts > 1 else ""
    number = f"#{item['incident']} " if item["incident"] else ""
    return [
        Cell(str(item["id"]), "dim"),
        f"{number}{kind_text(item['kind'])} {service_text(item['service'], item['title'])}",
        str(item["channel"]),
        Cell(stage_word(stage) + ("" if stage in _WITHOUT_SENDER else f" by {who}{again}"), stage),
        time_text(item["settled_at"] or item["created_at"]),
        Cell(_response(item), "dim"),
    ]


def _is_partial(item: dict[str, Any]) -> bool:
    """Whether it is a mail that has reached only some of its recipients."""
    is_delivered = item["stage"] == "delivered" and item["attempts"]
    return bool(is_delivered and attempt_cause(item["attempts"][-1]).get("is_partial"))


def _response(item: dict[str, Any]) -> str:
    """The provider's response to a notification, or why there is none."""
    last = item["attempts"][-1] if item["attempts"] else {"detail": "", "outcome": ""}
    cause = attempt_cause(last)
    if item["stage"] == "delivered":
        return delivery_text(item["receipt"], last["detail"], is_partial=_is_partial(item))
    reason = item["dropped"] or item["waits"] or ("part of a digest" if item["digest"] else "")
    is_said = last["outcome"] == item["stage"] or cause.get("is_refused") or cause.get("is_deferred")
    outcome = "" if is_said else str(last["outcome"]).replace("_", " ")
    attempt = f"{outcome} {last['detail']}".strip()
    until = f"next attempt at {time_text(item['waits_until'])}" if item["waits_until"] else ""
    return "; ".join(part for part in (attempt, reason, until) if part)


def _print_notification(item: dict[str, Any]) -> None:
    instead = f" instead of {item['instead_of']}" if item["instead_of"] else ""
    notes = {"dropped": "cancelled:", "waits": "waiting:", "digest": "part of digest"}
    kind = kind_text(item["kind"])
    head = [
        f"{item['id']}: {kind} {item['title']} to {item['channel']}{instead} ({item['schema']})",
        str(item["reason"]),
        f"{_stage(item)}, created {time_text(item['created_at'])}",
        *(f"{label} {item[key]}" for key, label in notes.items() if item[key]),
    ]
    attempts = [
        f"{one['number']} at {time_text(one['at'])} by {one['peer']}: "
        f"{str(one['outcome']).replace('_', ' ')} {one['detail']}"
        for one in item["attempts"]
    ]
    contents = [f"#{one['incident']} {one['title']}: {one['reason']}" for one in item["told"]]
    print_details(head, {"Attempts": attempts, "Contents of this digest": contents})


def _stage(item: dict[str, Any]) -> str:
    """`delivered by b`, `waiting, to be sent by b`."""
    if item["stage"] in ("pending", "claimed", "uncertain"):
        return f"{stage_word(item['stage'])}, to be sent by {item['sender']}"
    who = f" by {item['attempts'][-1]['peer']}" if item["attempts"] else ""
    return f"{stage_word(item['stage'])}{'' if item['stage'] in _WITHOUT_SENDER else who}"


@click.command(cls=Listing)
@client_options
def channels(*, client: Client, as_json: bool) -> None:
    """Show notification channels: health, queue, last delivery."""
    doc = client.read("/api/v1/channels")
    if as_json:
        print_json(doc)
    elif not doc["channels"]:
        click.echo("No channels: no alerts are sent.")
    else:
        columns = ("channel", "type", "state", "queued", "sent this hour", "last delivery", "fallback")
        print_table("Channels", columns, map(_channel_row, doc["channels"]))


def _channel_row(channel: dict[str, Any]) -> Row:
    state = Cell("ok", "good")  # the last state that applies is shown
    if channel["last_refusal"]:
        state = Cell(f"last message {channel['last_refusal']}", "warn")
    if channel["waiting"]:
        state = Cell("sending", "warn")
    if channel["paths"]:
        state = Cell(
            "; ".join(f"unreachable from {peer}: {why}" for peer, why in channel["paths"].items()), "warn"
        )
    if channel["slowed_until"]:
        state = Cell(f"rate limited until {time_text(channel['slowed_until'])}", "warn")
    if channel["full_until"]:
        state = Cell(f"rate limit reached until {time_text(channel['full_until'])}", "warn")
    if channel["rest_until"]:
        state = Cell(f"paused by the provider until {time_text(channel['rest_until'])}", "warn")
    if channel["trouble"]:
        state = Cell(f"failing: {channel['trouble']}", "bad")
    if channel["incident"]:
        number = f"incident #{channel['incident']}"
        failing = f"failing: {channel['trouble']} ({number})" if channel["trouble"] else f"{number} is open"
        state = Cell(failing, "bad")
    return [
        str(channel["name"]),
        Cell(str(channel["schema"]), "dim"),
        state,
        str(channel["waiting"]),
        f"{channel['sent_this_hour']} of {channel['rate']['hour']}",
        time_text(channel["last_accepted_at"]) or "never",
        str(channel["fallback"]),
    ]


@click.group
def notify() -> None:
    """Test the notification channels."""


@notify.command("test")
@click.argument("channels", metavar="[CHANNEL]...", nargs=-1)
@click.option(
    "--from",
    "senders",
    multiple=True,
    metavar="PEER",
    help="Send only from this peer. Can be repeated.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=Duration(1, 600),
    default=TEST_TIMEOUT_S,
    help="How long to wait for the results.  [default: 150s]",
)
@client_options
def notify_test(
    *, channels: tuple[str, ...], senders: tuple[str, ...], timeout_s: float, client: Client, as_json: bool
) -> None:
    """Send a test message to each CHANNEL from each peer. The default is all channels.

    Exits with 0 if all messages were accepted, else with 2. Needs a token of scope write.
    """
    body = {"channels": [*channels], "peers": [*senders], "by": user_name()}
    tests = client.write("/api/v1/channels/test", body)["tests"]
    widths = [max(len(str(one[key])) for one in tests) for key in ("channel", "peer")]
    rows = []
    for row in _await_tests(client.writer, tests, timeout_s):
        rows.append(row)
        if not as_json:
            click.echo(_test_line(row, widths))
    accepted = sum(row["outcome"] == "accepted" for row in rows)
    if as_json:
        print_json({"tests": rows, "accepted": accepted})
    else:
        click.echo(
            f"{accepted} of {len(rows)} accepted."
            + ("" if accepted < len(rows) else " Check that they arrived.")
        )
    raise click.exceptions.Exit(0 if accepted == len(rows) else EXIT_TEST_FAILED)


def _await_tests(peers: Peers, tests: list[dict[str, Any]], timeout_s: float) -> Iterator[dict[str, Any]]:
    """Yield the result of each test when it finishes, and the state of the others at the deadline."""
    waiting = {str(one["id"]): one for one in tests}
    deadline = time.monotonic() + timeout_s
    while waiting:
        is_overdue = time.monotonic() > deadline
        known = _fetch_notifications(peers, waiting)
        for key in [*waiting]:
            item = known.get(key)
            if is_overdue or (item is not None and item["stage"] in _FINISHED):
                yield _test_result(waiting.pop(key), item)
        if waiting:
            time.sleep(POLL_S)


def _fetch_notifications(peers: Peers, waiting: dict[str, dict[str, Any]]) -> dict[str, dict[str, Any]]:
    """The notifications of the `waiting` tests by ID; empty if no peer answers."""
    try:
        page = peers.get("/api/v1/notifications?limit=200")["notifications"]
        known = {item["id"]: item for item in page if item["id"] in waiting}
        for key in waiting.keys() - known.keys():
            known[key] = peers.get(f"/api/v1/notifications/{key}")
    except NoAnswerError:
        return {}
    return known


def _test_result(test: dict[str, Any], item: dict[str, Any] | None) -> dict[str, Any]:
    if item is None:
        return {**test, "outcome": "no answer", "seconds": None, "answer": "not known"}
    outcome = _OUTCOMES.get(item["stage"], "no answer yet")
    if _is_partial(item):
        outcome = "partial"
    seconds = _elapsed_s(item["created_at"], item["settled_at"])
    return {**test, "outcome": outcome, "seconds": seconds, "answer": _response(item)}


def _test_line(row: dict[str, Any], widths: list[int]) -> str:
    took = "" if row["seconds"] is None else f"{row['seconds']:.1f} s"
    channel, peer = clean(str(row["channel"])).ljust(widths[0]), clean(str(row["peer"])).ljust(widths[1])
    return f"{channel}  from {peer}  {row['outcome']:<9} {took:>7}  {clean(str(row['answer']))}".rstrip()


@click.command
@click.option(
    "--channel",
    default="",
    help="Channel to test.  [default: watchdog.drill.channel, else the first channel]",
)
@click.option("--no-wait", is_flag=True, help="Do not wait for the acknowledgement.")
@client_options
def drill(*, channel: str, no_wait: bool, client: Client, as_json: bool) -> None:
    """Send a test alert that somebody has to acknowledge. This is a fire drill; it waits for the result.

    Exits with 0 if it was acknowledged in time, else with 2. Needs a token of scope write.
    """
    doc = client.write("/api/v1/drills", {"channel": channel, "by": user_name()})
    if not as_json:
        minutes = f"{doc['within_s'] / 60:g} min"
        click.echo(
            f"Drill sent to {doc['channel']}. Acknowledge it within {minutes} using the link in the message."
        )
    if not no_wait:
        doc = _await_drill(client.writer, doc)
    if as_json:
        print_json(doc)
    elif not no_wait:
        took_s = _elapsed_s(doc["started_at"], doc["arrived_at"])
        took = "some time" if took_s is None else f"{took_s:.0f} s"
        click.echo(
            f"Acknowledged after {took}." if doc["state"] == "arrived" else "Not acknowledged in time."
        )
    raise click.exceptions.Exit(0 if no_wait or doc["state"] == "arrived" else EXIT_TEST_FAILED)


def _await_drill(peers: Peers, doc: dict[str, Any]) -> dict[str, Any]:
    """Poll until the drill is acknowledged or missed. A lagging peer may still return the previous drill."""
    deadline = time.monotonic() + float(doc["within_s"]) + 5.0
    while doc["state"] == "waiting" and time.monotonic() < deadline:
        time.sleep(POLL_S)
        try:
            latest = peers.get("/api/v1/drills")
            doc = latest if latest["started_at"] == doc["started_at"] else doc
        except NoAnswerError as error:
            fail(failure_text(error))
    return doc


def _elapsed_s(start: Any, end: Any) -> float | None:
    if not isinstance(start, str) or not isinstance(end, str):
        return None
    return max(0.0, (datetime.fromisoformat(end) - datetime.fromisoformat(start)).total_seconds())
