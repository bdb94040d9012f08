"""`watchtower audit`: single points of failure and the checklist. It needs no running peer."""

from __future__ import annotations

import asyncio
import json
import os
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

import click
import msgspec
from msgspec import Struct
from msgspec.structs import replace

from watchtower.audit import render
from watchtower.audit.evidence import Evidence, proofs_of
from watchtower.audit.failures import double_failures, loss_text
from watchtower.audit.findings import Outcome
from watchtower.audit.inference import from_experiments, loss_with_experiments, outcomes_of
from watchtower.audit.infrastructure.account import judge_account
from watchtower.audit.infrastructure.plan import judge_plan
from watchtower.audit.map_file import read_map
from watchtower.audit.monitoring import shared_uplinks
from watchtower.audit.pairs import find_pairs
from watchtower.audit.peer_audit import PeerAudit
from watchtower.audit.practices import is_about_breaker
from watchtower.audit.report import EXIT_CODES, Report, compared, day_of, judge, report_of
from watchtower.aws.client import ACTIONS, iam_policy
from watchtower.cli.client import (
    Client,
    NoAnswerError,
    Peers,
    RefusedError,
    failure_text,
    file_or_client_options,
    peer_url,
)
from watchtower.cli.files import state_file, write_state
from watchtower.cli.in_force import InForce
from watchtower.cli.options import FILE, is_typed, read_settings
from watchtower.cli.output import print_json
from watchtower.cli.revisions_stored import note_only_file, peers_on_host
from watchtower.cli.route53 import from_plan_file
from watchtower.clock import SystemClock
from watchtower.core.chaos.snapshot import RunList
from watchtower.core.dependencies.dependency_map import DependencyMap, map_of
from watchtower.core.dependencies.inferred import HISTORY, InferenceRule, Inferences, applicable
from watchtower.core.dependencies.redundancy import REPLICATED_PROBES
from watchtower.core.diagnostics.uplinks import Uplinks
from watchtower.core.formatting import clean, shown_key, suggestion
from watchtower.core.keys import InvalidValue
from watchtower.core.model import Result
from watchtower.core.probing.conditions import Clause, Condition
from watchtower.core.records.chaos import Run, conclusive_runs, revealing_runs
from watchtower.core.schema.parts import AcceptedRisk
from watchtower.core.settings import Service, Settings
from watchtower.errors import ConfigError
from watchtower.notify.formats.text_formats import escaped
from watchtower.probes.kinds.aws import read_region
from watchtower.probes.once import probe_once

REPORT_MAX_MIB: Final = 256
_PROBES_AT_ONCE: Final = 16
_READ_REPLICAS: Final = Condition(text="replicas >= 0", clauses=(Clause(field="replicas", op=">=", value=0),))
"""This is always true. A probe reads the redundancy of a service only if a condition uses it."""


class _Subject(Struct, frozen=True, kw_only=True):
    """What is audited: the configuration in force, as a peer reports it, or else a file and a map.

    With only --terraform or --aws, there is none of these.
    """

    from_peer: PeerAudit | None = None
    settings: Settings | None = None
    graph: DependencyMap | None = None


def _print_policy(context: click.Context, _option: click.Parameter, is_given: object) -> None:
    if is_given:
        click.echo(iam_policy(ACTIONS))
        context.exit()


@click.command()
@click.option(
    "--without",
    multiple=True,
    metavar="PART",
    help="Show what fails without this part or failure domain, e.g. zone:eu-west-1a. Can be repeated.",
)
@click.option(
    "--map", "map_path", type=FILE, help="Audit a dependency map in JSON, JavaScript or TypeScript."
)
@click.option(
    "--terraform",
    type=click.File("rb"),
    metavar="FILE",
    help="Audit a plan or state from `terraform show -json`; - is stdin.",
)
@click.option("--aws", "with_aws", is_flag=True, help="Audit the AWS account.")
@click.option(
    "--region",
    "regions",
    multiple=True,
    help="Region for --aws. Can be repeated.  [default: AWS_REGION, or the profile's]",
)
@click.option(
    "--policy",
    is_flag=True,
    expose_value=False,
    callback=_print_policy,
    help="Print the read-only IAM policy for --aws and probes.",
)
@click.option(
    "--probe",
    "may_probe",
    is_flag=True,
    help="Probe replicas, circuit breakers and the failovers of --aws once.",
)
@click.option(
    "--checklist",
    "only_checklist",
    is_flag=True,
    help="Show only the checklist, which determines the exit code.",
)
@click.option("--strict", is_flag=True, hidden=True, expose_value=False, help="Has no effect.")
@click.option("--since", type=FILE, help="Compare with this output of --json.  [default: the last run]")
@click.option("--all", "is_complete", is_flag=True, help="Do not shorten the text.")
@click.option("--markdown", "as_markdown", is_flag=True, help="Print Markdown.")
@file_or_client_options
def audit(
    *,
    client: Client,
    without: tuple[str, ...],
    map_path: Path | None,
    terraform: BinaryIO | None,
    with_aws: bool,
    regions: tuple[str, ...],
    may_probe: bool,
    only_checklist: bool,
    since: Path | None,
    is_complete: bool,
    as_markdown: bool,
    as_json: bool,
) -> None:
    """Find single points of failure.

    While a revision is in force, this queries the peers with an admin token. Otherwise, or with --config or
    --probe, it reads the configuration file and needs no peer. With --map, --terraform or --aws, only those
    two options read the file.

    Exits with 0 (clean), 1 (findings), 2 (usage error) or 3 (audit incomplete).
    """
    form = _form(as_json=as_json, as_markdown=as_markdown)
    if without and any((may_probe, only_checklist, since, terraform, with_aws)):
        raise click.UsageError(
            "--without cannot be combined with --terraform, --aws, --probe, --checklist or --since"
        )
    sources = _sources(map_path, terraform, regions, with_aws=with_aws, may_probe=may_probe)
    subject = _read(client, map_path, has_sources=bool(sources), may_probe=may_probe)
    if without:
        _print_loss(subject, client, without, form)
        return
    earlier = _read_report(since) if since else None

    now_wall = time.time()
    outcomes: list[Outcome] = from_plan_file(terraform, judge_plan) if terraform else []
    if with_aws:
        outcomes += _judge_account(subject.settings, regions, may_probe=may_probe)
    uplinks = _uplinks(_access(subject, client), client)
    outcomes += _judge_map(
        subject, client, uplinks, now_wall, may_probe=may_probe, with_pairs=not only_checklist
    )
    report = report_of(outcomes, _accepted(subject), now_wall)

    if only_checklist:
        _print_checklist(report, form, is_complete=is_complete)
        raise click.exceptions.Exit(EXIT_CODES[report.checklist_result])
    if earlier is None:
        inputs = _inputs(subject, client, sources, may_probe=may_probe, has_uplinks=bool(uplinks))
        earlier = _swap_stored_report(report, inputs)
    if earlier:
        report = compared(report, earlier)
    # Names from other inputs are of any length, which does not suit a column.
    _print(report, form, is_aligned=not sources, is_complete=is_complete)
    raise click.exceptions.Exit(EXIT_CODES[report.result])


def _form(*, as_json: bool, as_markdown: bool) -> str:
    if as_json and as_markdown:
        raise click.UsageError("choose one of --json and --markdown")
    if as_json:
        return "json"
    return "markdown" if as_markdown else "text"


def _sources(
    map_path: Path | None,
    terraform: BinaryIO | None,
    regions: Sequence[str],
    *,
    with_aws: bool,
    may_probe: bool,
) -> list[str]:
    """Validate the inputs other than the configuration, and return their names."""
    sources = [str(map_path.resolve())] if map_path else []
    sources += _aws_sources(terraform, regions, with_aws=with_aws)
    if is_typed("urls") and (sources or may_probe):
        raise click.UsageError("--url cannot be combined with --map, --terraform, --aws or --probe")
    return sources


def _aws_sources(terraform: BinaryIO | None, regions: Sequence[str], *, with_aws: bool) -> list[str]:
    """Validate the AWS inputs and return their names, so that only equivalent runs are compared."""
    if regions and not with_aws:
        raise click.UsageError("--region needs --aws")
    try:
        where = sorted(map(read_region, regions))
    except InvalidValue as error:
        raise click.BadParameter(f"{error.what}; {error.fix}", param_hint="--region") from None
    where += (os.environ.get(f"AWS_{name}", "") for name in ("PROFILE", "REGION", "DEFAULT_REGION"))
    plans = [str(Path(getattr(terraform, "name", "-")).resolve())] if terraform else []
    return [*plans, "aws", *where] if with_aws else plans


def _read(client: Client, map_path: Path | None, *, has_sources: bool, may_probe: bool) -> _Subject:
    """Return a peer's audit of the configuration in force or else the file's settings, and the map."""
    cluster = InForce(client)
    settings = None
    try:
        if has_sources or may_probe:
            cluster.why_not = "--probe and other inputs work only with a file"
        elif cluster.unless_draft() and (from_peer := cluster.answer("audit", PeerAudit)):
            return _Subject(from_peer=from_peer, graph=DependencyMap(from_peer.parts))
        if is_typed("config_path") or may_probe or not has_sources:
            path = cluster.file_instead()
            client.settings = settings = read_settings(path)
            note_only_file(path, settings, cluster.why_not)
        graph = map_of(settings) if settings else None
        return _Subject(settings=settings, graph=read_map(map_path, graph) if map_path else graph)
    except ConfigError as error:
        click.echo(str(error), err=True)
        raise click.exceptions.Exit(2) from None  # the usual 1 would mean findings


def _access(subject: _Subject, client: Client) -> Settings | None:
    """The local settings that say how to reach the audited peers, if there are any."""
    return client.settings if subject.from_peer else subject.settings


def _judge_account(settings: Settings | None, regions: Sequence[str], *, may_probe: bool) -> list[Outcome]:
    dns = settings.dns if may_probe and settings else None
    return asyncio.run(judge_account(SystemClock(), regions, dns))


def _judge_map(
    subject: _Subject,
    client: Client,
    uplinks: dict[str, Uplinks],
    now_wall: float,
    *,
    may_probe: bool,
    with_pairs: bool,
) -> list[Outcome]:
    """Apply the rules for the configuration and its map. A peer has applied most of them already."""
    if subject.graph is None:
        return []
    settings = subject.settings
    runs, inferences = _observed(subject, client, now_wall)
    if subject.from_peer:
        evidence = subject.from_peer.evidence(now_wall)
        outcomes = list(subject.from_peer.outcomes)
        if client.settings:
            outcomes += shared_uplinks(client.settings.cluster, uplinks)
    else:
        evidence = Evidence(
            map=subject.graph,
            settings=settings,
            today=day_of(now_wall),
            results=asyncio.run(_probe(settings)) if may_probe and settings else {},
            proofs=proofs_of(runs, settings) if settings else {},
            uplinks=uplinks,
        )
        outcomes = list(judge(evidence, now_wall))
    outcomes += outcomes_of(inferences, subject.graph)
    if with_pairs:
        outcomes += double_failures(evidence, find_pairs(subject.graph))
    return outcomes


def _observed(subject: _Subject, client: Client, now_wall: float) -> tuple[list[Run], Inferences]:
    """The runs of experiments, and what they and past outages say about the map."""
    settings = subject.settings
    runs = _runs(settings, client) if settings and settings.chaos else []
    has_config = subject.from_peer or settings
    return runs, _inferences(client, settings, runs, now_wall) if has_config else Inferences()


def _accepted(subject: _Subject) -> Sequence[AcceptedRisk]:
    if subject.from_peer:
        return subject.from_peer.accepted
    return subject.settings.audit.accepted if subject.settings else ()


def _inputs(
    subject: _Subject, client: Client, sources: Sequence[str], *, may_probe: bool, has_uplinks: bool
) -> list[object]:
    """What a run has read. It is compared only with an earlier run that has read the same."""
    file = str(client.file.resolve()) if _access(subject, client) and client.file else None
    inputs: list[object] = ["in force", *client.urls] if subject.from_peer else list(sources)
    inputs += [file, may_probe]
    # Findings that only running peers can report must not appear resolved while no peer answers.
    if has_uplinks:
        inputs.append("peers")
    return inputs


def _print_loss(subject: _Subject, client: Client, without: Sequence[str], form: str) -> None:
    graph = subject.graph or DependencyMap(())
    known = {cause.partition(":")[2]: cause for cause in graph.causes}
    if len(known) < len(graph.causes):  # a short name is ambiguous
        known = {}
    known |= {name: name for name in (*graph.parts, *graph.causes)}
    asked = [name.strip() for text in without for name in ([text] if text in known else text.split(","))]
    for name in asked:
        if name not in known:
            hint = suggestion(name, known)
            raise click.BadParameter(f"the map has no `{shown_key(name)}`; {hint}", param_hint="--without")
    names = [known[name] for name in asked]
    _, found = _observed(subject, client, time.time())
    loss, predicted = loss_with_experiments(graph, names, found), set(graph.without(names).down)
    unmapped = [name for name in loss.down if name not in predicted]
    gone = {*names, *loss.down}
    linked = (
        one
        for one in applicable(found.inferences, graph)
        if one.rule is not InferenceRule.SHARED_ADDRESS
        and not gone.isdisjoint([one.cause] if one.cause else one.services)
    )
    suspected = list(dict.fromkeys(name for one in linked for name in one.services if name not in gone))
    if form == "json":
        observed = {"by_experiment": unmapped, "suspected": suspected}
        print_json({"without": names, "down": loss.down, "degraded": loss.degraded, **observed})
        return
    lines = loss_text(loss, len(graph.parts), "\n").splitlines()
    if unmapped:
        lines.append(f"by an experiment, not by the map: {', '.join(unmapped)}")
    if suspected:
        lines.append(f"perhaps, by past outages: {', '.join(suspected)}")
    lines = lines or ["nothing else is down or degraded"]
    click.echo(
        "\n".join(f"- {escaped(line)}" for line in lines) if form == "markdown" else "      ".join(lines)
    )


def _print(report: Report, form: str, *, is_aligned: bool, is_complete: bool) -> None:
    if form == "json":
        findings = [
            msgspec.to_builtins(finding)
            | {"open": finding.is_open, "counts": finding.counts, "advisory": False}
            for finding in report.findings
        ]
        print_json(msgspec.to_builtins(report) | {"findings": findings} | _json_lists(report))
    elif form == "markdown":
        click.echo("\n".join(render.markdown(report)), nl=False)
    else:
        click.echo("\n".join(render.text(report, is_aligned=is_aligned, is_complete=is_complete)))


def _json_lists(report: Report) -> dict[str, object]:
    """Every outcome counts, so the fields `counts_as` and `advisory` follow from the others."""
    return {
        "checklist": [msgspec.to_builtins(one) | {"counts_as": one.status} for one in report.checklist],
        "not_checked": [msgspec.to_builtins(one) | {"advisory": False} for one in report.not_checked],
    }


def _print_checklist(report: Report, form: str, *, is_complete: bool) -> None:
    if form == "json":
        print_json({"result": report.checklist_result} | _json_lists(report))
    elif form == "markdown":
        click.echo("\n".join(render.checklist_markdown(report)), nl=False)
    else:
        click.echo("\n".join(render.checklist_text(report, is_complete=is_complete)))


# Probes


async def _probe(settings: Settings) -> dict[str, Result]:
    slots = asyncio.Semaphore(_PROBES_AT_ONCE)

    async def probe(service: Service) -> tuple[str, Result]:
        async with slots:
            return service.name, await probe_once(service)

    return dict(
        await asyncio.gather(*map(probe, filter(None, map(_with_audit_conditions, settings.watched))))
    )


def _with_audit_conditions(service: Service) -> Service | None:
    """The service with the conditions that the audit needs, or None if a probe would add nothing."""
    if service.kind in REPLICATED_PROBES:
        return replace(service, warn=(*service.warn, _READ_REPLICAS))
    breakers = tuple(filter(is_about_breaker, (*service.expect, *service.warn)))
    return replace(service, expect=breakers, warn=()) if breakers else None


# What the peers report


def _peers(client: Client) -> Peers:
    return client.peers("read", "write", "admin")


def _uplinks(settings: Settings | None, client: Client) -> dict[str, Uplinks]:
    """The uplinks of the peers that answer. No peer has to run, so only a refusal is mentioned."""
    if settings is None or len(settings.cluster.peers) < 2:
        return {}
    try:
        peers, names = _peers(client), settings.cluster.peer_names
    except click.UsageError as error:
        click.echo(f"Cannot query the peers for their nameservers and proxies: {error.message}", err=True)
        return {}

    def ask(name: str) -> Uplinks | None:
        try:
            return msgspec.convert(
                peers.only(peer_url(settings, name)).get("/api/v1/cluster/uplinks"), Uplinks
            )
        except RefusedError as error:
            click.echo(f"Peer {name} does not report its nameservers and proxies: {error}", err=True)
        except (NoAnswerError, msgspec.ValidationError):
            pass
        return None

    with ThreadPoolExecutor(len(names)) as threads:
        return {name: found for name, found in zip(names, threads.map(ask, names), strict=True) if found}


def _inferences(
    client: Client, settings: Settings | None, runs: Sequence[Run], now_wall: float
) -> Inferences:
    """What a peer infers, or else what `runs` show. A file without any sign of a cluster has no history."""
    has_data_here = settings and client.file and peers_on_host(client.file, settings)
    cluster = InForce(client, client.reader if has_data_here and not client.names_peers else None)
    if cluster.outline and (found := cluster.read("/api/v1/inferences", Inferences)):
        return found
    gap = f"the map was not compared with past outages: {cluster.why_not}"
    return Inferences(
        tuple(from_experiments(runs, settings, now_wall)) if settings else (),
        {HISTORY: gap} if has_data_here or client.names_peers else {},
    )


# Runs of experiments


def remember_run(settings: Settings, *runs: Run) -> None:
    """Keep results on this machine, for an audit that reaches no peer."""
    if file := _runs_file(settings):
        known = sorted((*_remembered_runs(settings), *runs), key=lambda run: run.started_wall)
        needed = dict.fromkeys((*conclusive_runs(known).values(), *revealing_runs(known)))
        _store(file, [run for run in needed if run.experiment in settings.chaos])


def _runs(settings: Settings, client: Client) -> list[Run]:
    """The runs that this machine remembers, and those in the ledger."""
    runs: tuple[Run, ...] = ()
    peers = _peers(client)
    try:
        runs = msgspec.convert(peers.get("/api/v1/chaos/runs"), RunList).runs
    except (NoAnswerError, msgspec.ValidationError) as error:
        why = (
            failure_text(error) if isinstance(error, NoAnswerError) else "the response is not a list of runs"
        )
        click.echo(f"Using the experiment results that are cached on this machine: {why}", err=True)
    else:
        remember_run(settings, *runs)
    return [*_remembered_runs(settings), *runs]


def _remembered_runs(settings: Settings) -> list[Run]:
    if file := _runs_file(settings):
        with suppress(OSError, ValueError, msgspec.DecodeError):
            return msgspec.json.decode(file.read_bytes(), type=list[Run])
    return []


def _runs_file(settings: Settings) -> Path | None:
    return state_file(
        "audit", ["runs", settings.cluster.name, *(peer.http_url for peer in settings.cluster.peers)]
    )


# Earlier reports


def _read_report(path: Path) -> Report:
    try:
        with path.open("rb") as file:
            raw = file.read(REPORT_MAX_MIB * 2**20 + 1)
        if len(raw) <= REPORT_MAX_MIB * 2**20:
            return msgspec.convert(json.loads(raw), Report)  # json also reads UTF-16 and a BOM
        why = f"it is larger than {REPORT_MAX_MIB} MiB"
    except OSError as error:
        why = error.strerror or "it cannot be read"
    except (ValueError, msgspec.ValidationError, RecursionError) as error:
        why = f"it is not the output of `watchtower audit --json`: {clean(str(error))}"
    raise click.BadParameter(f"{path}: {why}", param_hint="--since")


def _swap_stored_report(report: Report, inputs: Sequence[object]) -> Report | None:
    """Store `report` for the next run with these inputs, and return the report of the previous run."""
    file = state_file("audit", inputs)
    if file is None:
        return None
    try:
        earlier = _read_report(file)
    except click.BadParameter:
        earlier = None
    _store(file, report)
    return earlier


def _store(file: Path, content: object) -> None:
    try:
        write_state(file, msgspec.to_builtins(content))
    except OSError as error:
        click.echo(f"Cannot save the result of this run: {file.parent}: {error.strerror}", err=True)
