"""`watchtower heartbeat`: the addresses that jobs must ping, and a ping without curl.

The ping key comes from the configuration file, because the API does not reveal it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final
from urllib.parse import quote

import click

from watchtower.cli.client import Client, NoAnswerError, client_options, file_or_client_options
from watchtower.cli.command_groups import Group
from watchtower.cli.in_force import InForce
from watchtower.cli.output import fail, note, print_json
from watchtower.cli.revisions_stored import note_only_file, running_access, running_settings, stored_number
from watchtower.core.formatting import duration_text, one_line
from watchtower.core.rules.heartbeat import curl_line, schedule_text, urls_at
from watchtower.core.rules.outline import HeartbeatOutline, Outline, outline_of
from watchtower.errors import ConfigError

_NO_KEY: Final = "PING_KEY"


@click.group(cls=Group, default="list")
def heartbeat() -> None:
    """Show the ping addresses of heartbeat services, or send a ping."""


@heartbeat.command("list")
@file_or_client_options
def list_heartbeats(*, client: Client, as_json: bool) -> None:
    """Print a curl command for each heartbeat service.

    The commands contain the ping key, so treat them as secrets. They try the peers in order.
    """
    outline, key = _outline_and_key(client)
    urls = {one.service: urls_at(outline.ping_addresses, key, one.service) for one in outline.heartbeats}
    if as_json:
        print_json([_entry(one, urls[one.service]) for one in outline.heartbeats])
        return
    if not outline.heartbeats:
        click.echo("No heartbeat services. Add one: `nightly-backup: {heartbeat: 1d, grace: 30m}`")
        return
    for one in outline.heartbeats:
        late = duration_text(one.grace_s)
        click.echo(one_line(f"# {one.service}: {schedule_text(one)}, down when a ping is {late} late"))
        click.echo(curl_line(urls[one.service]))
    click.echo("# To detect failed and slow runs, ping ADDRESS/start before the job and ADDRESS/$? after it.")


@heartbeat.command
@click.argument("name")
@click.argument("status", type=click.IntRange(0, 255), default=0)
@client_options
def ping(*, name: str, status: int, client: Client, as_json: bool) -> None:
    """Report the end of a job to heartbeat service NAME.

    STATUS is the job's exit status; any but 0 alerts at once. Tries the peers in turn. The ping key comes
    from the configuration on this machine.
    """
    key = running_access(client.file).http.ping_key if client.file else None
    if key is None:
        fail("no ping was sent: no configuration on this machine has `http.ping_key`")
    path = f"/ping/{quote(key.reveal(), safe='')}/{quote(name, safe='')}/{status}"
    peers, reasons = client.peers().without_token(), []
    for url in peers.urls:
        peer = peers.only(url)
        try:
            peer.find_quorum()  # so the key goes only to a peer, and a frozen one is skipped in seconds
            peer.get_bytes(path)
        except NoAnswerError as error:
            reasons.append(str(error))
            continue
        if as_json:
            print_json({"service": name, "status": status, "url": url})
        return
    fail(f"no peer has recorded the ping: {'; '.join(dict.fromkeys(reasons))}")


def _outline_and_key(client: Client) -> tuple[Outline, str]:
    key = None
    with suppress(ConfigError):  # the peers may answer without the file
        key = running_access(client.file).http.ping_key if client.file else None
    cluster = InForce(client, ping_key=key)
    # Without a revision, the file may be one that is about to be copied to the peers.
    if (outline := cluster.outline) and (outline.revision or cluster.unless_draft()):
        cluster.note_source()
        key = key if outline.is_ping_key else None
    else:
        path = cluster.file_instead()
        settings = running_settings(path)
        outline, key = outline_of(settings), settings.http.ping_key
        if stored_number(path, settings):
            note(f"this reads only the files on this host; {cluster.why_not}")
        else:
            note_only_file(path, settings, cluster.why_not)
    if key is None and outline.heartbeats:
        note(f"the `http.ping_key` in force is not in a local file, and the API hides it: replace {_NO_KEY}")
    return outline, key.reveal() if key else _NO_KEY


def _entry(heartbeat: HeartbeatOutline, urls: list[str]) -> dict[str, object]:
    return {
        "service": heartbeat.service,
        "period_s": heartbeat.period_s or None,
        "cron": heartbeat.cron or None,
        "tz": heartbeat.timezone if heartbeat.cron else None,
        "grace_s": heartbeat.grace_s,
        "urls": urls,
    }
