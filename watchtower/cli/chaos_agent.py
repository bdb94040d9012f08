"""`watchtower chaos agent`: runs the actions of experiments on this host."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
from pathlib import Path

import click

from watchtower.chaos.agent import PORT, Agent, agent_keys
from watchtower.chaos.faults import direct_fault
from watchtower.cli.options import config_option, read_settings
from watchtower.cli.run import log_to_stderr
from watchtower.core.addresses import parse_endpoint, parse_listen
from watchtower.core.keys import InvalidValue
from watchtower.core.settings import ClusterSettings

_LOG = logging.getLogger(__name__)


@click.command()
@click.argument("address")
@click.option("--listen", metavar="HOST:PORT", help="Listen here.  [default: ADDRESS]")
@click.option("--print-key", is_flag=True, help="On a peer: print this agent's key, and exit.")
@config_option
def agent(address: str, listen: str | None, config_path: Path, *, print_key: bool) -> None:
    """Run the actions of experiments on this host.

    Serves the experiments in its own configuration file that have `on: agent://ADDRESS`. In that file,
    cluster.secret is the agent's key.
    """
    try:
        host, port = parse_endpoint(address.removeprefix("agent://").lower(), default_port=PORT)
        endpoint = parse_listen(listen) if listen else (host, port)
    except InvalidValue as error:
        raise click.UsageError(f"{error}: write it like staging-1:{PORT}") from None
    settings = read_settings(config_path)
    own = {
        name: experiment
        for name, experiment in settings.chaos.items()
        if (experiment.on.kind, experiment.on.host, experiment.on.port or PORT) == ("agent", host, port)
    }
    if not own:
        known = sorted(
            {experiment.on.text for experiment in settings.chaos.values() if experiment.on.kind == "agent"}
        )
        raise click.UsageError(
            f"no experiment runs on this agent; the file has: {', '.join(known) or 'none'}"
        )
    if print_key:
        click.echo("\n".join(key.reveal() for key in agent_keys(settings.cluster, host, port)))
        return
    log_to_stderr("info", "auto")
    _LOG.info("this agent reads only %s: no revision changes what it runs", config_path)
    asyncio.run(_serve(Agent(own, direct_fault), settings.cluster, *endpoint, ", ".join(own)))


async def _serve(served: Agent, cluster: ClusterSettings, host: str, port: int, names: str) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    try:
        server = await served.listen(cluster, host, port)
    except OSError as error:
        raise click.ClickException(f"cannot listen on {host}:{port}: {error.strerror}") from None
    with contextlib.closing(server):
        _LOG.info("listening on %s:%d for %s", host, port, names)
        await stop.wait()
