"""The root of the command line: the list of commands, and the display of errors.

A command's module is imported only when the command is used. `watchtower status` runs in cron jobs and Nagios
checks and has to start fast, whereas importing all commands takes most of a second.
"""

from __future__ import annotations

import importlib
import keyword
import signal
import sys
from collections.abc import Mapping
from typing import Any, Final

import click
from click.shell_completion import CompletionItem

from watchtower import __version__
from watchtower.errors import WatchtowerError
from watchtower.process import collect_garbage_rarely

COMMANDS: Final = {
    "ack": ("incidents", "Acknowledge incident NUMBER."),
    "apply": ("config", "Put FILE in force on all peers."),
    "audit": ("audit", "Find single points of failure."),
    "bundle": ("install", "Pack the configuration file and its secrets for `install`."),
    "channels": ("notifications", "Show notification channels: health, queue, last delivery."),
    "chaos": ("chaos", "Break something on purpose, and verify fallbacks and alerts."),
    "check": ("check", "Validate the configuration file."),
    "cluster": ("cluster", "List peers, change members, back up and restore."),
    "config": ("config", "Show the configuration and its history, or roll it back."),
    "demo": ("demo", "Run a sample cluster on this machine."),
    "doctor": ("doctor", "Find what keeps the peers from working, and say what to do."),
    "drain": ("cluster", "Drain a peer before maintenance."),
    "drill": ("notifications", "Send a test alert that somebody has to acknowledge."),
    "heartbeat": ("heartbeat", "Show the ping addresses of heartbeat services."),
    "import": ("import_", "Convert the files of another monitor."),
    "incidents": ("incidents", "List incidents, open ones first."),
    "init": ("init", "Write a first configuration file."),
    "install": ("install", "Install and start the peer of this host, under systemd."),
    "maintenance": ("silence", "Mute alerts during planned work."),
    "note": ("incidents", "Add TEXT to the timeline of incident NUMBER."),
    "notifications": ("notifications", "List notifications, newest first."),
    "notify": ("notifications", "Test the notification channels."),
    "oncall": ("oncall", "Show who is on call, or swap."),
    "probe": ("probe", "Probe URL once and show the result."),
    "route": ("route", "Test the routing of alerts."),
    "route53": ("route53", "Audit the DNS failovers in Route53."),
    "run": ("run", "Run one peer in the foreground."),
    "silence": ("silence", "Mute alerts that match labels, for a limited time."),
    "status": ("status", "Show the status of services and peers, failing ones first."),
    "statuspage": ("statuspage", "Post on a public status page, or export it."),
    "uptime": ("uptime", "Show uptime and error budgets."),
}


class LazyGroup(click.Group):
    """A group that imports commands on demand.

    `lazy` maps a command's name to its module in this package and the first sentence of its help. For these,
    `commands` holds only placeholders, which serve `--help` and "Did you mean"; use `get_command`.
    """

    def __init__(self, *args: Any, lazy: Mapping[str, tuple[str, str]], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._modules = {name: module for name, (module, _) in lazy.items()}
        for name, (_, summary) in lazy.items():
            self.add_command(click.Command(name, help=summary))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the command, importing its module if necessary."""
        if cmd_name not in self._modules:
            return super().get_command(ctx, cmd_name)
        module = importlib.import_module(f"watchtower.cli.{self._modules[cmd_name]}")
        command: click.Command = getattr(module, f"{cmd_name}_" if keyword.iskeyword(cmd_name) else cmd_name)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands without importing them."""
        click.Group(commands=self.commands).format_commands(ctx, formatter)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete the name of a command or an option without importing the commands."""
        commands = [
            CompletionItem(name, help=command.get_short_help_str())
            for name, command in sorted(self.commands.items())
            if name.startswith(incomplete)
        ]
        return commands + click.Command.shell_complete(self, ctx, incomplete)


class Root(LazyGroup):
    """The `watchtower` command."""

    def main(self, *args: Any, **kwargs: Any) -> Any:
        """Refuse Windows before a command imports what it lacks, and undo inherited signal settings."""
        if sys.platform == "win32":
            sys.exit("watchtower does not run on Windows: use WSL 2 or a Linux container.")
        # While SIGCHLD is ignored, the exit codes of children are lost, and Python reports them all as 0.
        if signal.getsignal(signal.SIGCHLD) is signal.SIG_IGN:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        collect_garbage_rarely()
        return super().main(*args, **kwargs)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command. A WatchtowerError is printed without a traceback, and the exit code is 1."""
        try:
            return super().invoke(ctx)
        except WatchtowerError as error:
            click.echo(str(error), err=True)
            ctx.exit(1)


@click.group(
    cls=Root,
    lazy=COMMANDS,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.version_option(__version__, prog_name="watchtower")
def main() -> None:
    """Monitoring by redundant peers: they agree on what is down, and exactly one of them sends alerts.

    To try it, run `watchtower demo`: a cluster on this machine, with sample services that fail.
    """
