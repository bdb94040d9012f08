"""`watchtower service`: change services on all peers, and leave the rest of the configuration alone."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import click

from watchtower.cli.client import (
    Client,
    NoAnswerError,
    NotPeerError,
    Peers,
    RefusedError,
    author_option,
    client_options,
)
from watchtower.cli.command_groups import Group
from watchtower.cli.options import Duration, combine
from watchtower.cli.output import fail, print_json, print_table, service_text
from watchtower.cli.revisions_client import (
    CONFIG,
    TIMEOUT_S,
    admin_peers,
    await_outcome,
    dry_run_option,
    outcome_lines,
    print_changes,
    safe_line,
)
from watchtower.core.formatting import duration, listed
from watchtower.core.keys import InvalidValue
from watchtower.core.revisions.editing import ServiceKeys
from watchtower.core.revisions.service_keys import DOCUMENTS, SWITCHES
from watchtower.core.revisions.typed_targets import changed_url, completed_url
from watchtower.core.settings import PEER_PREFIX
from watchtower.core.values import read_name

SERVICES: Final = CONFIG + "/services"
SOURCES: Final = CONFIG + "/sources"
REQUEST_TIMEOUT_S: Final = 300.0
"""A peer may hold a request for two minutes before it begins the revision."""
FAILING_FOR_S: Final = 10.0
"""How long no peer may accept the change. This outlasts an election."""
EXIT_SKIPPED: Final = 3
_RETRY_S: Final = 0.5
_NAMED_MAX: Final = 20
_BUSY: Final = ("too busy", "not ready")
_KEY: Final = re.compile(r"[\w-]+(?:\.[^.\s]+){0,5}")


def _checked_name(_context: click.Context, _argument: click.Parameter, name: str | None) -> str | None:
    try:
        return None if name is None else read_name(name)
    except InvalidValue as error:
        raise click.BadParameter(error.fix) from None


def _checked_etag(_context: click.Context, _option: click.Parameter, etag: str | None) -> str | None:
    if etag is not None and not re.fullmatch(r'"?[0-9a-f]+"?', etag):
        raise click.BadParameter("give the ETag that `watchtower service show` prints")
    return etag and '"{}"'.format(etag.strip('"'))


_name_argument = click.argument("name", callback=_checked_name)
_key_options = combine(
    click.argument("target", required=False),
    click.option(
        "--needs", multiple=True, metavar="NAME", help="What it depends on. Repeat it to name more."
    ),
    click.option("--alert", multiple=True, metavar="NAME", help="Who is notified. Repeat it to name more."),
    click.option("--interval", metavar="DURATION", help="Time between probes."),
    click.option(
        "--set",
        "pairs",
        multiple=True,
        metavar="KEY=VALUE",
        help="Any key, such as labels.team=shop or 'expect=[status == 200]'. Can be repeated.",
    ),
)
_request_options = combine(
    dry_run_option,
    click.option(
        "--wait",
        "wait_s",
        type=Duration(1, 86_400),
        default="30m",
        show_default=True,
        help="Give up after this long behind other changes.",
    ),
    author_option,
    client_options,
)
_change_options = combine(
    click.option(
        "--if-match",
        metavar="ETAG",
        callback=_checked_etag,
        help="Refuse if the service no longer has this ETag.",
    ),
    _request_options,
)


@click.group(cls=Group, default="list")
def service() -> None:
    """Add, change, pause or remove one service, or sync many.

    A change comes into force on all peers, and needs an admin token. Repeating a command changes nothing.
    """


@service.command
@_name_argument
@_key_options
@click.option("--replace", is_flag=True, help="If the service exists, replace all of its keys.")
@_change_options
def add(
    *,
    target: str | None,
    needs: Sequence[str],
    alert: Sequence[str],
    interval: str | None,
    pairs: Sequence[str],
    replace: bool,
    **options: Any,
) -> None:
    """Add a service that probes TARGET: a URL, a host or HOST:PORT.

    For a kind without a URL, set its key instead: --set heartbeat=1d.
    """
    if target is None and not pairs:
        raise click.UsageError("give the URL to probe after the name; --url is the address of a peer")
    keys = _nested([*_given(target, needs, alert, interval, pairs)])
    _change("PUT", keys, is_new=not replace, **options)


@service.command
@_name_argument
@_key_options
@click.option("--unset", multiple=True, metavar="KEY", help="Remove a key. Can be repeated.")
@_change_options
def change(
    *,
    target: str | None,
    needs: Sequence[str],
    alert: Sequence[str],
    interval: str | None,
    pairs: Sequence[str],
    unset: Sequence[str],
    **options: Any,
) -> None:
    """Change the given keys of a service, and keep the others.

    TARGET is a new URL to probe. Without a scheme, it keeps the service's. A list, such as that of --needs,
    is replaced as a whole.
    """
    keys = _nested([*_given(target, needs, alert, interval, pairs), *((key, None) for key in unset)])
    if not keys:
        raise click.UsageError("say what to change: a URL after the name, or an option such as --set")
    if target and keys["url"] != target.strip():
        with admin_peers(options["client"]) as peers:
            written = peers.get(f"{SERVICES}/{options['name']}", timeout_s=TIMEOUT_S)["keys"]
        keys["url"] = changed_url(written.get("url", ""), target)
    _change("PATCH", keys, **options)


@service.command
@_name_argument
@_change_options
def pause(**options: Any) -> None:
    """Stop probing a service, but keep it in the configuration."""
    _change("PATCH", SWITCHES["pause"], **options)


@service.command
@_name_argument
@_change_options
def resume(**options: Any) -> None:
    """Probe a paused service again."""
    _change("PATCH", SWITCHES["resume"], **options)


@service.command
@_name_argument
@_change_options
def remove(**options: Any) -> None:
    """Remove a service, unless others need it."""
    _change("DELETE", None, **options)


@service.command
@click.argument("source", callback=_checked_name)
@click.argument("file", type=click.Path(allow_dash=True, path_type=Path), default="-")
@click.option("--prune", is_flag=True, help="Remove the services of SOURCE that FILE no longer has.")
@click.option(
    "--override-files", is_flag=True, help="If the peers run their local files, override those by a revision."
)
@_request_options
def sync(*, source: str, file: Path, prune: bool, override_files: bool, **options: Any) -> None:
    """Make the services of SOURCE match FILE, in one revision.

    SOURCE is a name of your choice. FILE is the output of `import kubernetes` or `import targets`; the
    default is -, standard input. Other services, pauses, and keys that were added by hand are kept.
    Exits with 3 if some services were skipped.

    Example: watchtower import targets targets.json | watchtower service sync inventory -
    """
    from watchtower.importers import foreign_yaml, inventory  # noqa: PLC0415 - slow; only this needs them

    text = foreign_yaml.read_input(file)
    services, unconverted = inventory.read_services(file, text)
    alternatives = inventory.read_alternatives(text)
    body: dict[str, Any] = {
        "services": services,
        "unconverted": unconverted,
        "prune": prune,
        "override_files": override_files,
        "alternatives": alternatives,
    }
    doc = _submit("PUT", f"{SOURCES}/{source}", body, {}, **options)
    for line in _left_alone(doc, source, alternatives, prune=prune):
        click.echo(safe_line(line), err=options["as_json"])
    names_by_reason: dict[str, list[str]] = {}
    for name, reason in doc["skipped"].items():
        names_by_reason.setdefault(reason, []).append(name)
    for reason, names in names_by_reason.items():
        click.echo(safe_line(f"Skipped {listed(names, _NAMED_MAX)}: {reason}"), err=True)
    if doc["skipped"]:
        raise click.exceptions.Exit(EXIT_SKIPPED)


def _left_alone(
    doc: dict[str, Any], source: str, alternatives: dict[str, dict[str, str]], *, prune: bool
) -> Iterator[str]:
    parts, gone = [f"{doc['unchanged']} unchanged"], doc["gone"]
    if doc["monitored_by"]:
        parts.append(f"{len(doc['monitored_by'])} already covered")
    if doc["skipped"]:
        parts.append(f"{len(doc['skipped'])} skipped")
    if gone:
        are, stay, them = ("are", "stay", "them") if gone[1:] else ("is", "stays", "it")
        hint = "" if prune else f" (remove {them} with --prune)"
        parts.append(f"{len(gone)} {are} gone from {source} and {stay} monitored{hint}")
    yield "; ".join(parts)
    if pairs := [
        name if name == other else f"{name} (by {other})" for name, other in doc["monitored_by"].items()
    ]:
        yield f"Already covered: {listed(pairs, _NAMED_MAX)}"
    replaced = {name for others in alternatives.values() for name in others}
    if deleted := [name for name in gone if name not in replaced]:
        yield f"Gone: {listed(deleted, _NAMED_MAX)}"
    if redundant := [name for name in gone if name in replaced]:
        # All of them, because nobody has deleted these.
        yield "Gone, because another service probes the same host and backend:"
        yield from (f"- {name}" for name in redundant)


@service.command("list")
@click.argument("name", required=False, callback=_checked_name)
@client_options
def list_services(*, name: str | None, client: Client, as_json: bool) -> None:
    """List the services, including paused ones. With NAME, this is `service show`."""
    if name:
        _show(client, name, as_json=as_json)
        return
    status = client.read("/api/v1/status")
    services = [one for one in status["services"] if not one["name"].startswith(PEER_PREFIX)]
    paused = status.get("paused", [])
    if as_json:
        print_json({"services": services, "paused": paused, "quorum": status["quorum"]})
    elif services or paused:
        rows = [
            (service_text(one["name"], one["title"]), one["kind"], one["group"], one["instance"])
            for one in services
        ]
        rows += [(name, "paused", "", "") for name in paused]
        print_table("Services", ("service", "kind", "group", "target"), rows)
    else:
        click.echo("No services. Add one: watchtower service add NAME URL")


@service.command
@_name_argument
@client_options
def show(*, client: Client, name: str, as_json: bool) -> None:
    """Print the keys of a service, with placeholders for secrets, and its ETag."""
    _show(client, name, as_json=as_json)


def _show(client: Client, name: str, *, as_json: bool) -> None:
    with admin_peers(client) as peers:
        doc = peers.get(f"{SERVICES}/{name}", timeout_s=TIMEOUT_S)
    if as_json:
        print_json(doc)
    else:
        from watchtower.revisions.service_edits import as_yaml  # noqa: PLC0415 - slow; a change needs none

        click.echo(safe_line(f"# ETag: {doc['etag']}"))
        click.echo(as_yaml({name: doc["keys"]}), nl=False)


def _given(
    target: str | None, needs: Sequence[str], alert: Sequence[str], interval: str | None, pairs: Sequence[str]
) -> Iterator[tuple[str, Any]]:
    """The keys on the command line. Errors do not quote a value, which may be a secret."""
    url = target and completed_url(target)
    yield from ((key, one) for key, one in (("url", url), ("interval", interval)) if one is not None)
    for key, names in (("needs", needs), ("alert", alert)):
        if names:
            yield key, [one.strip() for one in ",".join(names).split(",")]
    for pair in pairs:
        key, equals, text = pair.partition("=")
        if not equals or not _KEY.fullmatch(key):
            raise click.UsageError("--set takes KEY=VALUE, such as labels.team=shop")
        yield key, _value(key, text)


def _value(key: str, text: str) -> Any:
    if key in DOCUMENTS or not text.startswith(("[", "{", '"', "'")):
        return text
    from watchtower.config.document import as_content, parse  # noqa: PLC0415 - slow, and rarely needed

    tree, problems = parse(text)
    if tree is None or problems:
        raise click.UsageError(
            f"{key}: a value that starts with {text[0]} must be YAML; put a text in quotes"
        )
    return as_content(tree)


def _nested(given: Sequence[tuple[str, Any]]) -> ServiceKeys:
    keys: ServiceKeys = {}
    for key, value in given:
        if not _KEY.fullmatch(key):
            raise click.UsageError("write a key like timeout or labels.team")
        if value == "":  # an unset shell variable must not remove a key
            raise click.UsageError(f"{key} is empty; to remove a key, use `service change --unset`")
        *outer, last = key.split(".")
        section: Any = keys
        for name in outer:
            section = section.setdefault(name, {}) if isinstance(section, dict) else None
        if not isinstance(section, dict) or last in section:
            raise click.UsageError(f"{key} is given twice; write a list like 'KEY=[a, b]'")
        section[last] = value
    return keys


def _change(
    method: str,
    keys: ServiceKeys | None,
    *,
    name: str,
    if_match: str | None,
    is_new: bool = False,
    **options: Any,
) -> None:
    headers = {"If-Match": if_match} if if_match else {}
    headers |= {"If-None-Match": "*"} if is_new else {}
    doc = _submit(method, f"{SERVICES}/{name}", {"keys": keys} if keys else {}, headers, **options)
    if not doc["revision"] and not doc["changes"]:
        state = "already has these settings" if keys else "does not exist"
        click.echo(f"Nothing to change: {name} {state}.", err=options["as_json"])
    if keys and "enabled" not in keys and doc["service"] and doc["service"]["keys"].get("enabled") == "false":
        click.echo(f"{name} stays paused until `watchtower service resume {name}`.", err=options["as_json"])


def _submit(
    method: str,
    path: str,
    body: dict[str, Any],
    headers: dict[str, str],
    *,
    client: Client,
    as_json: bool,
    **options: Any,
) -> Any:
    """Send a change, await its revision, and print both. Returns the peer's answer."""
    body = body | {"author": options["author"], "dry_run": options["dry_run"]}
    started = time.monotonic()
    with admin_peers(client) as peers:
        doc = _send(peers, path, body, method=method, headers=headers, wait_s=options["wait_s"])
        if own := doc["revision"]:  # others may share it, and only this answer is about the caller's part
            doc["revision"] = await_outcome(peers, own) | {"by": own["by"], "summary": own["summary"]}
    if as_json:
        print_json(doc)
    print_changes(doc["changes"], err=as_json)
    for warning in doc["warnings"]:
        click.echo(f"Warning: {safe_line(warning)}", err=True)
    if doc["revision"]:
        for line in outcome_lines(doc["revision"], time.monotonic() - started):
            click.echo(safe_line(line), err=as_json)
    elif doc["changes"]:
        click.echo("Dry run: the change is valid, and was not applied.", err=as_json)
    return doc


def _send(
    peers: Peers, path: str, body: dict[str, Any], *, method: str, headers: dict[str, str], wait_s: float
) -> Any:
    """Repeat an idempotent request until a peer decides on it. Exits with 1 on failure."""
    deadline, failing_since, may_be_applied = time.monotonic() + wait_s, None, False
    reason = f"other changes were ahead of it for {duration(wait_s)}"
    while (left_s := deadline - time.monotonic()) > 0:
        is_sent, began = False, time.monotonic()
        try:
            peers.find_quorum()
            is_sent = True
            return peers.post(
                path, body, method=method, headers=headers, timeout_s=min(left_s, REQUEST_TIMEOUT_S)
            )
        except NoAnswerError as error:
            code = _passing_code(error)
            may_be_applied |= is_sent and code in ("", "not known")
            if is_sent and time.monotonic() > began + FAILING_FOR_S:  # it was queued, until a proxy gave up
                failing_since = None
            failing_since = None if code in _BUSY else failing_since or time.monotonic()
            if failing_since:
                reason = str(error) if is_sent else f"no peer accepts changes now: {error}"
                peers.urls.append(peers.urls.pop(0))
        if failing_since and time.monotonic() > failing_since + FAILING_FOR_S:
            break
        time.sleep(_RETRY_S)
    unknown = f"{reason}. The change may have been applied; it is safe to repeat the command"
    return fail(unknown if may_be_applied else f"not applied: {reason}")


def _passing_code(error: NoAnswerError) -> str:
    """The peer's code for a failure that may pass, or "" if no peer has answered. Exits on any other."""
    if isinstance(error, NotPeerError):
        fail(f"not applied: {error}. --url is the address of a peer; the URL to probe goes after the name")
    if not isinstance(error, RefusedError):
        return ""
    code = str(error.doc.get("error", ""))
    if error.status in (502, 503, 504):
        return code
    # The text of the error is cut too short for the reasons of several peers.
    reason = str(error.doc.get("detail", error) if error.status == 409 else error)
    hint = ". Use `watchtower service change`, or add --replace" if code == "exists" else ""
    return fail(safe_line(f"not applied: {reason}{hint}"))
