"""`watchtower statuspage`: posts on a public status page, and its export as plain files."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import click
import msgspec

from watchtower.cli.client import (
    Client,
    NoAnswerError,
    RefusedError,
    author_option,
    client_options,
)
from watchtower.cli.command_groups import Group
from watchtower.cli.files import NewFile, write_files
from watchtower.cli.output import fail, print_json, print_table, time_text
from watchtower.core.formatting import clean, duration, listed, plural
from watchtower.core.records.statuspage import TEXT_MAX, TITLE_MAX, Impact, PostStatus
from watchtower.core.statuspage.post_text import clean_line
from watchtower.web.statuspage import render
from watchtower.web.statuspage.document import PublicPage, PublicStatus

_STATUSES: Final = click.Choice([status.value for status in PostStatus], case_sensitive=False)
_affects_option = click.option(
    "--affects",
    "affected",
    multiple=True,
    metavar="ROW",
    help='An affected row; repeat it for more, "" for none.  [default: unchanged]',
)
_impact_option = click.option(
    "--impact",
    type=click.Choice([impact.value for impact in Impact], case_sensitive=False),
    help="What those rows show until it is resolved.  [default: unchanged, initially degraded]",
)


@click.group(cls=Group, default="list")
def statuspage() -> None:
    """Post on a public status page, or export it."""


@statuspage.command("post")
@click.argument("page")
@click.argument("text")
@click.option(
    "--status",
    type=_STATUSES,
    help="A notice is an announcement without an incident.  [default: unchanged, initially investigating]",
)
@click.option("--title", default="", help="Heading of the incident.  [default: its first line]")
@click.option("--incident", default="", metavar="ID|new", help="Incident to update.  [default: the open one]")
@_affects_option
@_impact_option
@click.option("--notify/--no-notify", default=True, help="Send it to the page's channels.  [default: yes]")
@author_option
@client_options
def post(*, page: str, client: Client, as_json: bool, **body: Any) -> None:
    """Publish TEXT on PAGE, and send it to the page's channels.

    It updates the open incident, or opens one. Needs a token of scope write.
    """
    doc = client.write(_posts_path(page), _request_body(body))
    if as_json:
        print_json(doc)
        return
    made = {key: clean_line(str(value), TEXT_MAX) for key, value in doc["post"].items()}
    done = "Already posted" if doc["is_repeat"] else "Posted"
    click.echo(f"{done} {made['id']} on {client.writer.urls[0]}/status/{page}")
    _print_incident(doc["post"])
    if doc["channels"]:
        click.echo(f"Sending it to {clean(', '.join(doc['channels']))}.")
    if made["status"] not in (PostStatus.RESOLVED, PostStatus.NOTICE):
        which = f" --incident {made['incident']}" if body["incident"] else ""
        click.echo(f'When it is fixed: watchtower statuspage post {page} "TEXT" --status resolved{which}')


@statuspage.command("edit")
@click.argument("page")
@click.argument("id_", metavar="ID")
@click.argument("text", required=False)
@click.option("--status", type=_STATUSES, help="Status of this post.  [default: unchanged]")
@click.option("--title", default="", help="Heading of its incident.  [default: unchanged]")
@_affects_option
@_impact_option
@author_option
@client_options
def edit(*, page: str, id_: str, client: Client, as_json: bool, **body: Any) -> None:
    """Correct post ID on PAGE. It keeps its time, and is not sent again.

    Needs a token of scope write.
    """
    if not any(value for key, value in body.items() if key != "author"):
        raise click.UsageError("give a new TEXT, --status, --title, --affects or --impact")
    doc = client.write(f"{_posts_path(page)}/{quote(id_, safe='')}", _request_body(body), method="PATCH")
    if as_json:
        print_json(doc)
        return
    click.echo(f"Edited {clean(doc['id'])} on {client.writer.urls[0]}/status/{page}")
    _print_incident(doc)


@statuspage.command("list")
@client_options
def list_posts(*, client: Client, as_json: bool) -> None:
    """List the status pages, and their posts, newest first."""
    doc = client.read("/api/v1/status-pages")
    if as_json:
        print_json(doc)
        return
    for page in doc["pages"]:
        address = f"{client.reader.urls[0]}/status/{page['name']}"
        click.echo(f"{clean(page['title'])}: {clean(address)}, {plural(len(page['open']), 'open incident')}")
    columns = ("page", "id", "incident", "status", "author", "text")
    rows = [[time_text(one["at"]), *(str(one[key]) for key in columns)] for one in doc["posts"]]
    if rows:
        print_table("Posts", ("time", *columns), rows, optional=("author",))
    else:
        click.echo("No posts." if doc["pages"] else "No status pages. Add one under `status_pages:`.")


@statuspage.command("delete")
@click.argument("page")
@click.argument("id_", metavar="ID")
@client_options
def delete(*, page: str, id_: str, client: Client, as_json: bool) -> None:
    """Remove post ID from PAGE. Needs a token of scope write."""
    doc = client.write(f"{_posts_path(page)}/{quote(id_, safe='')}", method="DELETE")
    if as_json:
        print_json(doc)
    else:
        click.echo(f"Deleted: {clean_line(str(doc['text']), TEXT_MAX)}")


@statuspage.command("export")
@click.argument("page")
@click.argument("folder", type=click.Path(path_type=Path, file_okay=False))
@client_options
def export(*, page: str, folder: Path, client: Client, as_json: bool) -> None:
    """Write PAGE into FOLDER as plain files for any web host. Needs no token.

    Run it every minute: the page shows "No recent data" when it is older than its `stale_after`.
    """
    doc, logo = _download(client, page)
    files = logo | {name: render.file(doc, name) for name in render.file_names(doc)}
    try:
        _write(folder, files, is_demo=doc.has_sample_history)
    except OSError as error:
        fail(f"cannot write to {folder}: {error.strerror}")
    if as_json:
        print_json({"folder": str(folder), "files": list(files), "status": doc.status})
        return
    click.echo(f"Wrote {plural(len(files), 'file')}; open {folder / render.INDEX}. {clean(doc.headline)}.")
    click.echo(f'Export again within {duration(doc.stale_after_s)}, or the page shows "No recent data".')


def _request_body(options: dict[str, Any]) -> dict[str, Any]:
    """The body of a request. It has only what was given."""
    text, rows = options["text"], options["affected"]
    if (text is not None and not 1 <= len(text) <= TEXT_MAX) or len(options["title"]) > TITLE_MAX:
        raise click.UsageError(
            f"a post must have 1 to {TEXT_MAX} characters, and its title at most {TITLE_MAX}"
        )
    body = options | {"affected": [row for row in rows if row] if rows else None}
    return {key: value for key, value in body.items() if value is not None}


def _print_incident(doc: dict[str, Any]) -> None:
    click.echo(clean_line(f"{doc['status'].capitalize()}: {doc['title']}", TEXT_MAX))
    if doc.get("affected") and doc["status"] not in (PostStatus.RESOLVED, PostStatus.NOTICE):
        click.echo(clean(f"Shown as {doc['impact'].replace('_', ' ')}: {listed(doc['affected'], 8)}"))


def _posts_path(page: str) -> str:
    return f"/api/v1/status-pages/{quote(page, safe='')}/posts"


def _download(client: Client, page: str) -> tuple[PublicPage, dict[str, bytes]]:
    """The page and its logo, from a peer that has current data if there is one."""
    path, found, reasons = f"/status/{quote(page, safe='')}", [], []
    for url in client.reader.urls:
        peer = client.reader.without_token().only(url)
        try:
            doc = msgspec.convert(peer.get(f"{path}/{render.DOCUMENT}"), PublicPage)
            logo = {doc.logo: peer.get_bytes(f"{path}/{doc.logo}")} if doc.logo else {}
        except RefusedError as error:
            reasons.append(str(error))
        except (NoAnswerError, msgspec.ValidationError) as error:
            reasons.append(clean(f"{url}: {error}"))
        else:
            found.append((doc, logo))
            if doc.status is not PublicStatus.NO_DATA:
                break
    if not found:
        fail(f"not exported: {'; '.join(dict.fromkeys(reasons))}")
    return max(found, key=lambda one: one[0].updated_at.timestamp() if one[0].updated_at else 0.0)


def _write(folder: Path, files: dict[str, bytes], *, is_demo: bool) -> None:
    """Replace each file atomically, as a web server may be reading. Badges of removed rows are deleted."""
    try:
        before = msgspec.json.decode((folder / render.DOCUMENT).read_bytes(), type=PublicPage)
    except (FileNotFoundError, msgspec.DecodeError):
        before = None
    if is_demo and before and not before.has_sample_history:
        fail(f"the demo's page would replace a real one in {folder}: use --url, or name another folder")
    if (folder / render.INDEX).exists() and not (folder / render.DOCUMENT).exists():
        fail(f"{folder / render.INDEX} is not from an export and would be overwritten: name another folder")
    for name, content in files.items():
        file = folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        write_files([NewFile(file, content)])
    for name in set(render.file_names(before) if before else ()) - files.keys():
        (folder / name).unlink(missing_ok=True)
