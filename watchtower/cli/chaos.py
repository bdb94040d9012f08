"""`watchtower chaos`: plan, run, list and end experiments."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import signal
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NoReturn

import click
import msgspec

from watchtower.chaos import report
from watchtower.chaos.runner import LedgerError, Runner, RunRefusedError, check_refusals, restore_again
from watchtower.cli.audit import remember_run
from watchtower.cli.chaos_ledger import CHAOS, HttpLedger, run_path
from watchtower.cli.client import Client, NoAnswerError, client_options, peer_url, user_name
from watchtower.cli.command_groups import LazyGroup
from watchtower.cli.in_force import InForce
from watchtower.cli.options import FILE, confirm, yes_option
from watchtower.cli.output import fail, print_json, print_table, time_text
from watchtower.clock import SystemClock
from watchtower.core.chaos import safety
from watchtower.core.chaos.builtin import BuiltinPlan
from watchtower.core.chaos.restores import Match
from watchtower.core.chaos.timeline import FIRST_PEER
from watchtower.core.formatting import clean, rfc3339, shown_key, suggestion, utc
from watchtower.core.model import REASON_MAX
from watchtower.core.records.chaos import Restored, Run, RunEvent, RunOutcome, active_run, conclusive_runs
from watchtower.core.schema.chaos import BUILT_IN, BuiltIn, Experiment
from watchtower.core.settings import Settings
from watchtower.errors import ConfigError, WatchtowerError

_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_target_option = click.option(
    "--target", default="", metavar="NAME", help="Peer or channel that a built-in experiment breaks."
)


@click.group(cls=LazyGroup, lazy={"agent": ("chaos_agent", "Run the actions of experiments on this host.")})
def chaos() -> None:
    """Break something on purpose, and verify fallbacks and alerts."""


@chaos.command("run")
@click.argument("name")
@_target_option
@click.option(
    "--force", metavar="REASON", help="Run even if a safety rule forbids it. The reason is recorded."
)
@click.option("--report", "report_path", type=FILE, help="Write the report here.  [default: NAME-DATE.md]")
@yes_option
@client_options
def run_experiment(
    *,
    client: Client,
    name: str,
    target: str,
    force: str | None,
    report_path: Path | None,
    yes: bool,
    as_json: bool,
) -> None:
    """Run experiment NAME, and restore what it broke.

    The built-in experiments are freeze-alerter, freeze-peer, cut-network and break-channel. The first two are
    recorded as kill-alerter and kill-peer, and these names are accepted too. Define your own experiments
    under `chaos:` in the configuration file.

    Exits with 0 (passed or inconclusive), 1 (failed), 2 (usage error), 3 (refused or aborted) or 4 (not
    restored).
    """
    forced = clean(force or "", REASON_MAX)
    if force is not None and (not forced or forced.startswith("-")):
        raise click.UsageError("--force needs a reason, e.g. --force 'game day, agreed with on-call'")
    if report_path and not os.access(report_path.parent, os.W_OK):
        raise click.BadParameter(f"cannot write in {report_path.parent}", param_hint="--report")
    experiment, settings = _experiment(client, name, target)
    ledger = HttpLedger(client.peers("admin"))
    runner = Runner(ledger, SystemClock(), partial(_print_event, err=as_json))
    try:
        before = asyncio.run(ledger.observe())
        if settings and settings.cluster.name != before.cluster:
            raise click.UsageError(
                f"these peers are cluster {clean(before.cluster)}, but the file is for a different one"
            )
        check_refusals(experiment, settings, before, forced)
        if isinstance(experiment.action, BuiltIn):
            plan = _builtin_plan(client, ledger, experiment.action, target)
            _confirm(plan.text, before.cluster, is_needed=not yes)
            check_refusals(experiment, settings, asyncio.run(ledger.observe()), forced)
            run = _run_with_signals(
                runner, lambda: runner.run_builtin(plan.run, by=user_name(), forced=forced)
            )
        else:
            assert settings is not None  # noqa: S101 - only built-in experiments need no file
            _confirm(
                _confirmation_text(experiment),
                before.cluster,
                is_needed=experiment.needs_confirmation and not yes,
            )
            run = _run_with_signals(
                runner, lambda: runner.run(experiment, settings, by=user_name(), forced=forced)
            )
    except WatchtowerError as error:
        _exit_refused(name, str(error), as_json=as_json)
    if not runner.is_recorded:
        _echo_safely(
            "No peer has recorded this result. The cluster will show the run as interrupted.", err=True
        )
    if settings:
        remember_run(settings, run)
    _print_result(run, _write_report(run, before.cluster, report_path), as_json=as_json)
    if report.exit_code(run) == 0 and (not run.is_conclusive or run.restored is Restored.UNCHECKED):
        _note_earlier_failure(ledger, run)
    raise click.exceptions.Exit(report.exit_code(run))


def _note_earlier_failure(ledger: HttpLedger, run: Run) -> None:
    with contextlib.suppress(LedgerError):
        result = conclusive_runs(asyncio.run(ledger.runs())).get(run.experiment, run)
        if result.outcome is RunOutcome.FAILED:
            fix = "Monitor what it breaks, or add `check:`." if run.is_conclusive else "Check the action."
            _echo_safely(
                f"The failure of run {clean(result.id)} still counts: nothing detected this fault. {fix}",
                err=True,
            )


def _settings(client: Client) -> Settings | None:
    try:
        return InForce(client).local_experiments()
    except ConfigError as error:
        click.echo(str(error), err=True)
        raise click.exceptions.Exit(2) from None  # the usual 1 would mean a failed experiment


def _experiment(client: Client, name: str, target: str) -> tuple[Experiment, Settings | None]:
    settings = _settings(client)
    known = {one: Experiment(name=one, action=BuiltIn(name=one)) for one in BUILT_IN}
    known |= {one.replace("kill-", "freeze-"): known[one] for one in BUILT_IN}
    known |= settings.chaos if settings else {}
    if name not in known:
        hint = "" if settings else ". Custom experiments are read from a file: add --config"
        raise click.UsageError(f"there is no experiment `{shown_key(name)}`; {suggestion(name, known)}{hint}")
    if target and not isinstance(known[name].action, BuiltIn):
        raise click.UsageError("--target is only for built-in experiments")
    return known[name], settings


def _builtin_plan(client: Client, ledger: HttpLedger, action: BuiltIn, target: str) -> BuiltinPlan:
    """Fetch the plan, and make `ledger` prefer the peers that the experiment leaves running."""
    plan = asyncio.run(ledger.plan(action.name, target or action.target))
    if plan.refusal:
        raise RunRefusedError(plan.refusal)
    urls = _peer_urls(client)
    ledger.urls = list(dict.fromkeys([*ledger.urls, *urls.values()]))
    ledger.avoid(urls.get(plan.run.target, ""))
    return plan


def _peer_urls(client: Client) -> dict[str, str]:
    """The URL of each peer by name. A single `--url` is not enough, since that peer may be frozen."""
    if client.settings:
        return {name: peer_url(client.settings, name) for name in client.settings.cluster.peer_names}
    given = client.peers("admin")
    try:
        urls = {peer["name"]: str(peer["http"]).rstrip("/") for peer in given.get("/api/v1/cluster")["peers"]}
    except NoAnswerError:
        return {}
    # The token is not sent without TLS unless the user has done so.
    schemes = ("https://", "http://") if given.urls[0].startswith("http:") else ("https://",)
    return {name: url for name, url in urls.items() if url.startswith(schemes)}


def _confirmation_text(experiment: Experiment) -> str:
    where = "here" if experiment.on.kind == "local" else f"on {experiment.on.text}"
    where = (
        f"In {experiment.environment}, {where}" if experiment.environment else where[0].upper() + where[1:]
    )
    return (
        f"{where}: `{experiment.action.text}`. "
        f"After {experiment.duration_s:g} s: `{experiment.restore_text}`."
    )


def _confirm(text: str, cluster: str, *, is_needed: bool) -> None:
    text = clean(text, report.TEXT_MAX)
    if not is_needed:
        click.echo(text, err=True)
        return
    click.echo(f"{text} Type the cluster's name: ", nl=False, err=True)
    try:
        typed = sys.stdin.readline(report.TEXT_MAX)
    except (KeyboardInterrupt, UnicodeDecodeError):
        typed = ""
    if not typed or not sys.stdin.isatty():
        click.echo(err=True)
    if not typed and not sys.stdin.isatty():
        raise click.UsageError(
            "this needs confirmation and there is no terminal: add --yes, "
            "or `environment: staging` to an experiment of your own that runs there"
        )
    if typed.strip() != cluster:
        raise RunRefusedError(f"not confirmed: the cluster's name is {cluster}")


def _run_with_signals(runner: Runner, start: Callable[[], Awaitable[Run]]) -> Run:
    """Run the experiment, and abort it on a signal. No number of signals interrupts the restore."""

    def on_signal(number: signal.Signals) -> None:
        runner.abort(f"stopped by {number.name}")
        _echo_safely("Stopping as soon as the fault is gone.", err=True)

    async def with_signals() -> Run:
        for number in _SIGNALS:
            if number is not signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:  # nohup
                asyncio.get_running_loop().add_signal_handler(number, on_signal, number)
        return await start()

    return asyncio.run(with_signals())


def _print_event(event: RunEvent, *, err: bool) -> None:
    if event.kind != FIRST_PEER:  # it would be out of order; the report has it
        _echo_safely(report.event_line(event), err=err)


def _echo_safely(text: str, *, err: bool = False) -> None:
    """Print a line. A closed terminal or pipe must neither end the run nor change its exit code."""
    try:
        click.echo(text, err=err)
    except OSError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 2 if err else 1)


def _exit_refused(name: str, reason: str, *, as_json: bool) -> NoReturn:
    reason = clean(reason, report.TEXT_MAX).rstrip(".")
    if as_json:
        print_json({"experiment": name, "outcome": "refused", "summary": reason})
    else:
        click.echo(f"REFUSED: {reason}. Nothing was touched.")
    raise click.exceptions.Exit(report.EXIT_ABORTED)


def _write_report(run: Run, cluster: str, path: Path | None) -> str:
    """Write the report and return its file name, or "". Only a file that the user named is overwritten."""
    stem = Path(f"{run.experiment}-{utc(run.started_wall)[:10]}").name
    names = (Path(f"{stem}-{count}.md" if count > 1 else f"{stem}.md") for count in itertools.count(1))
    file = path or next(name for name in names if not os.path.lexists(name))
    try:
        with file.open("w" if path else "x", encoding="utf-8") as opened:
            opened.write(report.markdown(run, cluster))
    except OSError as error:
        _echo_safely(
            f"{file}: {error.strerror}. To print it: watchtower chaos show {run.id} --markdown", err=True
        )
        return ""
    return str(file)


def _print_result(run: Run, file: str, *, as_json: bool) -> None:
    if as_json:
        print_json(msgspec.to_builtins(run) | {"report": file or None})
    else:
        for line in report.check_lines(run):
            _echo_safely(line)
        _echo_safely(report.conclusion(run) + (f" Report: {file}" if file else ""))
    if not run.restored.is_done:
        _echo_safely(
            "To try again: watchtower chaos restore. After a repair by hand, add --by-hand.", err=True
        )


@chaos.command("plan")
@click.argument("name")
@_target_option
@client_options
def plan_experiment(*, client: Client, name: str, target: str, as_json: bool) -> None:
    """Show what experiment NAME would do, without touching anything."""
    experiment, settings = _experiment(client, name, target)
    ledger = HttpLedger(client.peers("admin"))
    doc: dict[str, Any] = {"experiment": name, "lines": [], "predicted": None, "refusals": []}
    if isinstance(experiment.action, BuiltIn):
        plan = asyncio.run(ledger.plan(experiment.action.name, target or experiment.action.target))
        doc["lines"] = [plan.text, *(f"expects: {one}" for one in plan.expects)]
        doc["refusals"] = [plan.refusal] if plan.refusal else []
    elif settings:
        loss = safety.predict(experiment, settings)
        doc["lines"] = safety.plan_lines(experiment, settings)
        doc["predicted"] = {"down": loss.down, "degraded": loss.degraded}
    try:
        doc["refusals"] += [
            one.text for one in safety.refusals(experiment, settings, asyncio.run(ledger.observe()))
        ]
    except LedgerError as error:
        doc["refusals"].append(str(error))
    if as_json:
        print_json(doc)
        return
    now = [f"It would be refused now: {clean(one, report.TEXT_MAX)}" for one in doc["refusals"]]
    lines = doc["lines"] if doc["predicted"] else [clean(line, report.TEXT_MAX) for line in doc["lines"]]
    click.echo("\n".join([*lines, *(now or ["It could run now."])]))


@chaos.command("list")
@client_options
def list_experiments(*, client: Client, as_json: bool) -> None:
    """List the experiments, and their runs, newest first."""
    settings = _settings(client)
    names = list(dict.fromkeys([*(settings.chaos if settings else ()), *BUILT_IN]))
    if not as_json:
        click.echo(f"Experiments: {', '.join(names)}")
    runs = _runs(client)[::-1]
    if as_json:
        print_json({"experiments": names, "runs": msgspec.to_builtins(runs)})
    elif runs:
        rows = (
            (
                run.id,
                run.experiment,
                time_text(rfc3339(run.started_wall)),
                run.outcome.word,
                run.restored,
                run.by,
                run.summary,
            )
            for run in runs
        )
        columns = ("run", "experiment", "started", "outcome", "restored", "by", "summary")
        print_table("Runs", columns, rows, optional=("by", "summary"))
    else:
        click.echo("No experiment has run yet.")


@chaos.command("show")
@click.argument("name", metavar="RUN")
@click.option("--markdown", "as_markdown", is_flag=True, help="Print the report.")
@client_options
def show_run(*, client: Client, name: str, as_markdown: bool, as_json: bool) -> None:
    """Show RUN, or the latest run of the experiment with that name."""
    if as_json and as_markdown:
        raise click.UsageError("choose one of --json and --markdown")
    run = next((one for one in reversed(_runs(client)) if name in (one.id, one.experiment)), None)
    if run is None:
        raise click.UsageError(f"there is no run of `{shown_key(name)}`; see `watchtower chaos list`")
    if as_json:
        print_json(msgspec.to_builtins(run))
    elif as_markdown:
        click.echo(report.markdown(run, str(client.read(f"{CHAOS}/snapshot")["cluster"])), nl=False)
    else:
        facts = (f"{label}: {text}" for label, text in report.facts(run))
        events = map(report.event_line, run.events)
        click.echo(
            "\n".join(
                [clean(run.experiment), *facts, "", *events, *report.check_lines(run), report.conclusion(run)]
            )
        )


@chaos.command("abort")
@client_options
def abort_run(*, client: Client, as_json: bool) -> None:
    """Ask the running experiment to restore and stop."""
    run = active_run(_runs(client))
    if run is None or run.outcome is not RunOutcome.RUNNING:
        fail(
            "no experiment is running"
            + ("; an earlier one is not restored: watchtower chaos restore" if run else "")
        )
    doc = client.write(f"{run_path(run.id)}/abort", {"author": user_name()})
    if as_json:
        print_json(doc)
    else:
        click.echo(clean(f"{run.experiment} is being aborted. See: watchtower chaos show {run.id}"))


@chaos.command("restore")
@click.option("--by-hand", "is_by_hand", is_flag=True, help="Run nothing: you have ended the fault yourself.")
@yes_option
@client_options
def restore_run(*, client: Client, is_by_hand: bool, yes: bool, as_json: bool) -> None:
    """End the fault that a run has left, and resolve its alert.

    Runs the restore that your file defines, and waits for the probes. Exits with 4 if the fault remains.
    """
    run = active_run(_runs(client))
    if run is None:
        click.echo("null" if as_json else "Nothing is left to restore.")
        return
    if run.outcome is RunOutcome.RUNNING:
        fail(f"{clean(run.experiment)} is still running: watchtower chaos abort")
    is_checked = is_by_hand or _run_restore(client, run, yes=yes).has_check
    detail = "restored by hand" if is_by_hand else "the restore was run again"
    run = asyncio.run(
        HttpLedger(client.peers("admin")).restored(run.id, user_name(), detail, is_checked=is_checked)
    )
    if as_json:
        print_json(msgspec.to_builtins(run))
    else:
        caveat = ", but not checked" if run.restored is Restored.UNCHECKED else ""
        click.echo(f"{clean(run.experiment)} is recorded as restored{caveat}.")


def _run_restore(client: Client, run: Run, *, yes: bool) -> Experiment:
    experiment, settings = _experiment(client, run.experiment, "")
    if settings is None or isinstance(experiment.action, BuiltIn):
        raise click.UsageError(f"restart peer {clean(run.target)} if it is not back, then add --by-hand")
    if run.on != experiment.on.text:
        raise click.UsageError(f"it ran on {clean(run.on)}, but your file says {experiment.on.text}")
    if caveat := _restore_warning(client, run, experiment):
        click.echo(f"Note: {caveat}.", err=True)
    # The ledger has chosen the experiment, and a local action may have run on somebody else's machine.
    where = f"{experiment.name}, run by {clean(run.by)}. Restore ({experiment.on.text})"
    confirm("Run it?", f"{where}: {experiment.restore_text}", yes=yes)
    if trouble := asyncio.run(restore_again(HttpLedger(client.peers("admin")), experiment, settings, run)):
        click.echo(f"NOT RESTORED: {trouble}", err=True)
        raise click.exceptions.Exit(report.EXIT_NOT_RESTORED)
    return experiment


def _restore_warning(client: Client, run: Run, experiment: Experiment) -> str:
    """Why this restore might not undo the run, or "". Unlike a peer, a person may run an edited restore."""
    try:
        found = asyncio.run(HttpLedger(client.peers("admin")).compare(run.id, experiment))
    except LedgerError:  # the fault itself may have caused the loss of the majority
        found = Match.UNKNOWN
    if found is Match.OTHER_ACTION:
        raise click.UsageError(
            f"the action of {experiment.name} has changed, so its restore may undo something else: "
            "use the file that it ran with, or end the fault yourself and add --by-hand"
        )
    return {
        Match.OTHER_RESTORE: "the restore or its check has changed since the run began",
        Match.UNKNOWN: "the peers cannot tell whether the experiment has changed since the run began",
    }.get(found, "")


def _runs(client: Client) -> Sequence[Run]:
    return asyncio.run(HttpLedger(client.peers("admin", "write", "read")).runs())
