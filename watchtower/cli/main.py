"""The root of the command line: the list of commands, and the display of errors.

A command's module is imported only when the command is used. `watchtower status` runs in cron jobs and Nagios
checks and has to start fast, whereas importing all commands takes most of a second.
"""

from __future__ import annotations

import signal
import sys
from typing import Any, Final

import click

from watchtower import __version__
from watchtower.cli import file_errors
from watchtower.cli.command_groups import LazyGroup
from watchtower.errors import WatchtowerError
from watchtower.process import collect_garbage_rarely

SECTIONS: Final = {
    "Daily work": {
        "status": ("status", "Show the status of services, peers and alerts, the most urgent first."),
        "incidents": ("incidents", "List incidents, the most urgent first."),
        "ack": ("incidents", "Acknowledge an incident, by its number or its service."),
        "note": ("incidents", "Add TEXT to the timeline of an incident."),
        "silence": ("silences", "Mute alerts by service or label, for a limited time."),
        "maintenance": ("silences", "Mute alerts during planned work."),
        "oncall": ("oncall", "Show who is on call, or swap a shift."),
        "statuspage": ("statuspage", "Post on a public status page, or export it."),
        "uptime": ("uptime", "Show uptime and error budgets."),
        "certificates": ("certificates", "List certificates and domains, the soonest to expire first."),
    },
    "Setting up": {
        "demo": ("demo", "Run a sample cluster on this machine."),
        "init": ("init", "Write a first configuration file."),
        "import": ("import_", "Convert another monitor, Ingresses, targets or a Route 53 zone."),
        "bundle": ("install", "Pack the configuration file and its secrets for `install`."),
        "install": ("install", "Install and start the peer of this host, under systemd."),
        "run": ("run", "Run one peer in the foreground."),
    },
    "Configuration": {
        "check": ("check", "Validate the configuration file."),
        "apply": ("revisions", "Apply the configuration in FILE to all peers."),
        "service": ("revisions_service", "Add, change, pause or remove one service, or sync many."),
        "config": ("revisions", "Show the configuration and its history, or roll it back."),
        "probe": ("probe", "Probe URL once and show the result."),
        "route": ("route", "Test the routing of alerts."),
        "heartbeat": ("heartbeat", "Show the ping addresses of heartbeat services, or send a ping."),
    },
    "Notifications": {
        "notifications": ("notifications", "List notifications, newest first."),
        "channels": ("notifications", "Show notification channels: health, queue, last delivery."),
        "notify": ("notifications", "Test the notification channels."),
        "drill": ("notifications", "Send a test alert that somebody has to acknowledge."),
    },
    "The peers": {
        "doctor": ("doctor", "Diagnose problems of the peers, and suggest fixes."),
        "cluster": ("cluster", "List peers, change members, back up and restore."),
        "drain": ("cluster", "Drain a peer before maintenance."),
    },
    "Audits and experiments": {
        "audit": ("audit", "Find single points of failure."),
        "route53": ("route53", "Audit the DNS failovers in Route 53."),
        "chaos": ("chaos", "Break something on purpose, and verify fallbacks and alerts."),
    },
}
COMMANDS: Final = {name: entry for section in SECTIONS.values() for name, entry in section.items()}
_SHORT_FOR: Final = {
    "backup": "cluster backup",
    "restore": "cluster restore",
    "members": "cluster members",
    "peers": "cluster members",
    "rollback": "config rollback",
    "pull": "config pull",
    "pause": "service pause",
    "resume": "service resume",
    "services": "service",
    "incident": "incidents",
    "alerts": "incidents",
    "acknowledge": "ack",
    "silences": "silence",
    "mute": "silence add",
    "unmute": "silence end",
    "validate": "check",
    "certs": "certificates",
    "domains": "certificates",
}
_WORDS: Final = "watchtower.words"
"""The key of the command and its arguments in the context."""


class Root(LazyGroup):
    """The `watchtower` command."""

    def main(self, *args: Any, **kwargs: Any) -> Any:
        """Exit on Windows, before a command imports a missing module, and reset inherited signal settings."""
        if sys.platform == "win32":
            sys.exit("watchtower does not run on Windows: use WSL 2 or a Linux container.")
        # While SIGCHLD is ignored, the exit codes of children are lost, and Python reports them all as 0.
        if signal.getsignal(signal.SIGCHLD) is signal.SIG_IGN:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        collect_garbage_rarely()
        file_errors.open_closed_streams()
        with file_errors.reported(()):  # --help, --version and usage errors are printed outside `invoke`
            return super().main(*args, **kwargs)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002 - click's signature
        """List the commands by section, in one column."""
        width = max(map(len, COMMANDS))
        for title, section in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), summary) for name, (_, summary) in section.items()])

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Accept the words that people try first."""
        meant = _SHORT_FOR[args[0]].split() if args[0] in _SHORT_FOR else args[:1]
        ctx.meta.setdefault(_WORDS, []).extend((*meant, *args[1:]))
        return super().resolve_command(ctx, [*meant, *args[1:]])

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command. A WatchtowerError is printed without a traceback, and the exit code is 1."""
        try:
            with file_errors.reported(ctx.meta.setdefault(_WORDS, [])):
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
