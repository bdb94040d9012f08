"""`watchtower demo`: start a sample cluster, show it, and optionally run the tour.

The tour causes failures in a fixed order and compares the notifications with the expected ones. The output is
a live view on a terminal, else lines of text or JSON.
"""

from __future__ import annotations

import signal
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource
from msgspec import Struct
from rich import box
from rich.console import Group, RenderableType
from rich.live import Live
from rich.panel import Panel
from rich.table import Table
from rich.text import Text

from watchtower.cli.demo.control import Control
from watchtower.cli.demo.sandbox import PEERS, ROLES, Sandbox, wait_for
from watchtower.cli.demo.services import Message
from watchtower.cli.demo_socket import FOLDER_PREFIX, Event, Request, send
from watchtower.cli.options import combine, json_option
from watchtower.cli.output import STYLES, print_json
from watchtower.cli.status import exclusion_text, is_peer
from watchtower.core.formatting import clean

TOUR_STEPS: Final = 7
DELIVERY_S: Final = 25.0
SURPLUS_S: Final = 2.0
"""How long to watch for an unexpected message after the last expected one."""
_MARK: Final = {"up": "●", "degraded": "◐", "partial": "◐", "down": "✖", "unknown": "○"}
_MESSAGES_SHOWN: Final = 8
_BREAK_HINT: Final = "in a second terminal: watchtower demo break redis, demo kill alerter, demo repair"
_change_options = combine(
    click.option(
        "--folder",
        type=click.Path(path_type=Path, file_okay=False),
        help="Folder of the demo, if several are running.  [default: that of the newest]",
    ),
    click.option("--wait/--no-wait", default=True, show_default=True, help="Wait and show the effects."),
    json_option,
)


class StepReport(Struct, frozen=True, kw_only=True):
    """The result of one step of the tour. `problem` is "" if the expected messages were received."""

    title: str
    expected: tuple[str, ...]
    received: tuple[str, ...]
    seconds: float
    problem: str


def _listen_address(_: click.Context, __: click.Parameter, text: str | None) -> tuple[str, int] | None:
    if text is None:
        return None
    host, _colon, port = text.rpartition(":")
    with suppress(ValueError):
        if 0 < int(port) <= 65_535:
            return str(IPv4Address(host)), int(port)
    raise click.BadParameter("write an IPv4 address and a port, as in 0.0.0.0:8080")


@click.group(invoke_without_command=True, subcommand_metavar="[COMMAND]")
@click.option("--tour", "with_tour", is_flag=True, help="Break things in order, and check the notifications.")
@click.option("--live/--no-live", default=None, help="Show a live view.  [default: on a terminal]")
@click.option("--keep", is_flag=True, help="Keep the folder with configuration, data and logs.")
@click.option(
    "--port-base",
    type=click.IntRange(1024, 65_000),
    help="Use the seven ports from this one upwards.  [default: free ones]",
)
@click.option(
    "--listen",
    metavar="IP:PORT",
    envvar="WATCHTOWER_DEMO_LISTEN",
    show_envvar=True,
    callback=_listen_address,
    help="Serve the pages at this address instead of a free port of 127.0.0.1.",
)
@json_option
def demo(
    *,
    with_tour: bool,
    live: bool | None,
    keep: bool,
    port_base: int | None,
    listen: tuple[str, int] | None,
    as_json: bool,
) -> None:
    """Run a sample cluster on this machine. It has three peers, seven services and a stand-in for Slack.

    While it runs, try `watchtower demo break redis` in a second terminal.

    With --tour, a service fails and recovers, the peer that sends alerts is killed, another service fails
    meanwhile, and the peer comes back. Each step shows the expected and the received notifications. Exits
    with 1 if they differ.
    """
    context = click.get_current_context()
    if command := context.invoked_subcommand:
        # The image sets the variable for every command.
        has_listen = context.get_parameter_source("listen") is ParameterSource.COMMANDLINE
        if with_tour or live is not None or keep or port_base or has_listen or as_json:
            raise click.UsageError(f"options before `{command}` are for starting the demo")
        return
    for number in (signal.SIGTERM, signal.SIGHUP):
        # Like Ctrl-C, so that the peers are stopped and their folder is removed.
        signal.signal(number, signal.default_int_handler)
    is_live = not as_json and (sys.stdout.isatty() if live is None else live)
    reports: list[StepReport] = []
    with (
        _folder(keep=keep) as folder,
        suppress(KeyboardInterrupt),
        Sandbox(folder, port_base, listen) as sandbox,
    ):
        _print_event("starting three peers", as_json=as_json, folder=str(folder))
        control = Control(sandbox)
        with (
            nullcontext() if with_tour else control,
            _live_view(sandbox, reports, control.events) if is_live else nullcontext(),
        ):
            sandbox.wait_until_ready()
            if not is_live:
                ready = "all peers are ready and every service is up"
                _print_event(ready, as_json=as_json, **_entry_points(sandbox), urls=sandbox.http)
            if not with_tour:
                if not is_live and not as_json:
                    click.echo(f"open {sandbox.proxy.url} in a browser; press Ctrl-C to stop the demo")
                    click.echo(_BREAK_HINT)
                control.serve(lambda event: None if is_live else _print_progress(event, as_json=as_json))
            for report in tour(sandbox):
                reports.append(report)
                if not is_live:
                    _print_report(report, as_json=as_json)
    if with_tour:
        _end_tour(reports, is_live=is_live, as_json=as_json)


def _entry_points(sandbox: Sandbox) -> dict[str, str]:
    """The addresses and the token for the browser. The token is useless outside this demo."""
    url = sandbox.proxy.url
    return {"overview": url, "customers": f"{url}/status/customers", "token": sandbox.token}


def _end_tour(reports: Sequence[StepReport], *, is_live: bool, as_json: bool) -> None:
    for report in reports if is_live else ():
        _print_report(report, as_json=as_json)
    passed = sum(not report.problem for report in reports)
    _print_event(f"tour: {passed} of {len(reports)} steps as expected", as_json=as_json)
    raise click.exceptions.Exit(0 if passed == TOUR_STEPS else 1)  # an interrupted tour fails


@demo.command("break")
@click.argument("part")
@_change_options
def break_(*, part: str, folder: Path | None, wait: bool, as_json: bool) -> None:
    """Break PART of the running demo, and show the effects.

    PART is redis, shop, login, database, www, nightly-backup, or a side of the failover pair: primary,
    secondary.
    """
    _change(Request(action="break", part=clean(part), wait=wait), folder, as_json=as_json)


@demo.command
@click.argument("part", required=False)
@_change_options
def repair(*, part: str | None, folder: Path | None, wait: bool, as_json: bool) -> None:
    """Repair PART of the running demo, or everything that is broken."""
    _change(Request(action="repair", part=part and clean(part), wait=wait), folder, as_json=as_json)


@demo.command
@click.argument("peer")
@_change_options
def kill(*, peer: str, folder: Path | None, wait: bool, as_json: bool) -> None:
    """Kill PEER of the running demo, and show the effects.

    PEER is a, b, c, alerter (the peer that sends the alerts) or leader (the Raft leader).
    """
    _change(Request(action="kill", part=clean(peer), wait=wait), folder, as_json=as_json)


@demo.command
@click.argument("peer", required=False)
@_change_options
def start(*, peer: str | None, folder: Path | None, wait: bool, as_json: bool) -> None:
    """Start PEER of the running demo again, or all that are stopped."""
    _change(Request(action="start", part=peer and clean(peer), wait=wait), folder, as_json=as_json)


def _change(request: Request, folder: Path | None, *, as_json: bool) -> None:
    for event in send(request, folder):
        if event.kind == "refused":
            raise click.UsageError(event.text)
        _print_progress(event, as_json=as_json)
        if event.kind == "timeout":
            raise click.exceptions.Exit(1)


def _print_progress(event: Event, *, as_json: bool) -> None:
    if as_json:
        print_json({"event": event.kind, "text": event.text, "seconds": round(event.after_s, 2)})
    else:
        click.echo(event.text)


@contextmanager
def _folder(*, keep: bool) -> Iterator[Path]:
    if keep:
        folder = Path(tempfile.mkdtemp(prefix=FOLDER_PREFIX))
        yield folder
        click.echo(f"The demo's files are in {folder}", err=True)
        return
    with tempfile.TemporaryDirectory(prefix=FOLDER_PREFIX, ignore_cleanup_errors=True) as name:
        yield Path(name)


def _print_event(text: str, *, as_json: bool, **details: Any) -> None:
    if as_json:
        print_json({"event": text, **details})
        return
    click.echo(text)
    for key, value in details.items():
        shown = ", ".join(f"{k} {v}" for k, v in value.items()) if isinstance(value, dict) else value
        click.echo(f"  {key}: {shown}")


def _print_report(report: StepReport, *, as_json: bool) -> None:
    if as_json:
        print_json(
            {
                "event": "step",
                "step": report.title,
                "expected": report.expected,
                "received": report.received,
                "seconds": round(report.seconds, 2),
                "problem": report.problem,
            }
        )
        return
    click.echo(f"{'DIFFERS' if report.problem else 'ok':8}{report.title} ({report.seconds:.1f} s)")
    click.echo(f"        expected: {', '.join(report.expected) or 'no message'}")
    for text in report.received or ("no message",):
        click.echo(f"        received: {text}")
    if report.problem:
        click.echo(f"        problem:  {report.problem}")


# The tour


def tour(sandbox: Sandbox) -> Iterator[StepReport]:
    """Run the steps on a cluster that is ready, yielding the report of each when it ends."""
    shop, database, messages = sandbox.shop, sandbox.database, sandbox.sink.messages
    seen = len(messages)

    def step(title: str, action: Callable[[], None], expected: str, voters: int = 0) -> StepReport:
        """`action` must cause exactly one message, with probe results of at least `voters` peers."""
        nonlocal seen
        start = time.monotonic()
        action()
        wait_for(lambda: len(messages) > seen, DELIVERY_S)
        seconds = time.monotonic() - start
        wait_for(lambda: len(messages) > seen + 1, SURPLUS_S)
        received = messages[seen:]
        seen += len(received)
        return _report(title, (expected,), received, seconds, voters)

    yield _report("everything is up", (), messages[:seen], 0.0, 0)
    yield step("the shop answers 503", lambda: shop.set_broken(is_broken=True), "DOWN shop", len(PEERS))
    yield step("the shop is repaired", lambda: shop.set_broken(is_broken=False), "RECOVERED shop")
    victim = sandbox.status().get("alerter") or PEERS[0]
    yield step(
        f"peer {victim}, which sends the alerts, is killed with SIGKILL",
        lambda: sandbox.kill(victim),
        f"DOWN peer {victim}",
    )
    yield step(
        f"the database refuses connections while peer {victim} is stopped",
        lambda: database.set_broken(is_broken=True),
        "DOWN database",
        len(PEERS) - 1,
    )
    yield step(f"peer {victim} is started again", lambda: sandbox.start(victim), f"RECOVERED peer {victim}")
    yield step("the database is repaired", lambda: database.set_broken(is_broken=False), "RECOVERED database")


def _report(
    title: str, expected: tuple[str, ...], received: list[Message], seconds: float, voters: int
) -> StepReport:
    names = tuple(f"{message.state} {message.name}" for message in received)
    problem = ""
    if names != expected:
        problem = f"expected {', '.join(expected) or 'nothing'}, received {', '.join(names) or 'nothing'}"
    elif any(len(message.voters) < voters for message in received):
        problem = f"the message has probe results from fewer than {voters} peers"
    shown = tuple(f"{message.subject} (sent by {message.sender})" for message in received)
    return StepReport(title=title, expected=expected, received=shown, seconds=seconds, problem=problem)


# The live view


@contextmanager
def _live_view(sandbox: Sandbox, reports: Sequence[StepReport], events: Sequence[Event]) -> Iterator[None]:
    """Redraw the screen four times a second, and once more at the end."""
    ended = threading.Event()

    def redraw() -> None:
        while not ended.wait(0.25):
            live.update(_screen(sandbox, reports, events), refresh=True)

    with Live(_screen(sandbox, reports, events), auto_refresh=False) as live:
        thread = threading.Thread(target=redraw, daemon=True)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join(5)
            live.update(_screen(sandbox, reports, events), refresh=True)


def _screen(sandbox: Sandbox, reports: Sequence[StepReport], events: Sequence[Event]) -> Group:
    status = sandbox.status()
    panels = [_peers_panel(status, sandbox), _services_panel(status), _messages_panel(sandbox.sink.messages)]
    if reports:
        panels.append(_tour_panel(reports))
    changes = [event.text for event in tuple(events) if event.kind in ("change", "failover")]
    progress = [] if reports else [Text("; ".join(changes[-2:]) or _BREAK_HINT)]
    # These come first, because a small terminal cuts off the end.
    entries = [Text.assemble((f"{name:11}", "dim"), value) for name, value in _entry_points(sandbox).items()]
    entries[0].append("  open it in a browser; Ctrl-C stops the demo", style="dim")
    return Group(*entries, *progress, *panels)


def _peers_panel(status: dict[str, Any], sandbox: Sandbox) -> Panel:
    rows = {row["name"]: row for row in status.get("peers", [])}
    table = _table(3, widest=2)
    for name in PEERS:
        row = rows.get(name, {})
        state, style = "active", STYLES["up"]
        if name not in sandbox.running:
            state, style = "stopped", STYLES["down"]
        elif not row.get("eligible"):
            why = str(row.get("reason") or "starting")
            state, style = exclusion_text(why, row), STYLES["unknown"]
        roles = [role for role in ROLES if status.get(role) == name]
        roles += ["serves the page"] if sandbox.proxy.serving == name else []
        shown = ", ".join(roles) if name in sandbox.running else ""
        table.add_row(Text(name, style="bold"), Text(state, style=style), Text(shown))
    majority = "majority" if status.get("quorum") else "no majority"
    return _panel(f"peers · {majority}", table)


def _services_panel(status: dict[str, Any]) -> Panel:
    table = _table(4, widest=3)
    for service in status.get("services", []):
        if is_peer(service):
            continue
        verdict = str(service["verdict"])
        votes = Text()
        for vote in service["votes"]:
            opinion = str(vote["opinion"])
            votes.append(f"{vote['peer']}", style="dim")
            votes.append(f"{_MARK.get(opinion, '○')} ", style=STYLES.get(opinion, ""))
        failing = [v["text"] for v in service["votes"] if v["opinion"] in ("down", "degraded") and v["text"]]
        why = str(failing[0] if failing else service["reason"])
        shown = Text(f"{_MARK.get(verdict, '○')} {verdict}", style=STYLES.get(verdict, ""))
        table.add_row(Text(str(service["title"]), style="bold"), shown, votes, Text(why, style="dim"))
    return _panel("services", table)


def _messages_panel(messages: Sequence[Message]) -> Panel:
    if not messages:
        return _panel("notifications", Text("none yet: everything is up", style="dim"))
    table = _table(3, widest=1)
    for message in reversed(messages[-_MESSAGES_SHOWN:]):
        at = datetime.fromtimestamp(message.at_wall, UTC).astimezone().strftime("%H:%M:%S")
        who = f"peer {message.sender}" if message.sender else "to customers"
        table.add_row(Text(at, style="dim"), Text(message.subject), Text(who))
    return _panel("notifications", table)


def _tour_panel(reports: Sequence[StepReport]) -> Panel:
    table = _table(4, widest=1)
    for report in reports:
        mark = Text("✖", style=STYLES["bad"]) if report.problem else Text("✔", style=STYLES["good"])
        expected = ", ".join(report.expected) or "no message"
        table.add_row(
            mark, report.title, report.problem or expected, Text(f"{report.seconds:.1f} s", style="dim")
        )
    return _panel("tour", table)


def _table(columns: int, *, widest: int) -> Table:
    """A table without column headings, so that the view fits in 24 lines."""
    table = Table(box=None, expand=True, padding=(0, 2, 0, 0), show_header=False)
    for column in range(columns):
        table.add_column(ratio=1 if column == widest else None, overflow="ellipsis", no_wrap=True)
    return table


def _panel(title: str, body: RenderableType) -> Panel:
    return Panel(body, title=f"[bold]{title}[/]", title_align="left", border_style="dim", box=box.ROUNDED)
