"""An experiment as the file describes it: what it breaks, where, and what it expects.

config/chaos.py reads them. The `text` of an action is free of secrets; nothing else of it may be shown.
"""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct, field

from watchtower.core.model import Level
from watchtower.core.schema.chaos_masking import without_arguments
from watchtower.core.schema.hours import Hours
from watchtower.core.secret import Secret

BUILT_IN: Final = ("kill-alerter", "kill-peer", "cut-network", "break-channel")
STAGING: Final = "staging"


class Command(Struct, frozen=True, kw_only=True, tag=True):
    """A program with its arguments. `shell:` is read as `/bin/sh -c`.

    `outline` is never shown (config/command_text.py). Agents hash it under the name `text`.
    """

    argv: tuple[str, ...]
    outline: str = field(default="", name="text")

    @property
    def text(self) -> str:
        """The program without its arguments."""
        return without_arguments(self.outline)

    def __repr__(self) -> str:
        return f"Command({self.text})"


class BlockPort(Struct, frozen=True, kw_only=True, tag=True):
    """Drops the packets to a port."""

    port: int
    text: str = ""


class StopProcess(Struct, frozen=True, kw_only=True, tag=True):
    """Freezes `process`: a pid, the absolute path of a pid file, or a name."""

    process: str
    text: str = ""


class HttpCall(Struct, frozen=True, kw_only=True, tag=True):
    """A request that succeeds with a status of 2xx."""

    method: str
    url: Secret
    headers: tuple[tuple[str, Secret], ...] = ()
    body: Secret | None = None
    text: str = ""


class AwsAction(Struct, frozen=True, kw_only=True, tag=True):
    """Fails over an RDS instance or an ElastiCache node group, or inverts a Route 53 health check."""

    kind: Literal["rds", "elasticache", "route53"]
    id: str
    node_group: str = "0001"
    region: str = ""
    text: str = ""

    @property
    def is_failover(self) -> bool:
        """Whether AWS promotes a standby, and so ends the fault by itself."""
        return self.kind != "route53"


class BuiltIn(Struct, frozen=True, kw_only=True, tag=True):
    """One of BUILT_IN. `target` is a peer or a channel; "" leaves the choice to the run."""

    name: str
    target: str = ""
    text: str = ""


Action = Command | BlockPort | StopProcess | HttpCall | AwsAction | BuiltIn


class Place(Struct, frozen=True, kw_only=True):
    """Where an action runs. `port` 0 is the default one."""

    kind: Literal["local", "ssh", "agent"] = "local"
    host: str = ""
    port: int = 0
    user: str = ""

    @property
    def text(self) -> str:
        """The place as it is written in the file."""
        if self.kind == "local":
            return "local"
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{self.kind}://{self.user and self.user + '@'}{host}{f':{self.port}' if self.port else ''}"


class LevelExpectation(Struct, frozen=True, kw_only=True, tag=True):
    """`service` is at one of `levels`, from `within_s` after the fault at the latest; 0 names no time."""

    text: str
    service: str
    levels: tuple[Level, ...]
    within_s: float = 0.0


class AlertExpectation(Struct, frozen=True, kw_only=True, tag=True):
    """Exactly `count` alerts are delivered about `service` to `channel`; "" is any."""

    text: str
    count: int
    service: str = ""
    channel: str = ""
    within_s: float = 0.0


Expectation = LevelExpectation | AlertExpectation


class Harm(Struct, frozen=True, kw_only=True):
    """How many services may be down and degraded, beside those that the action breaks. None: any number."""

    down: int | None = None
    degraded: int | None = None


class Experiment(Struct, frozen=True, kw_only=True):
    """One entry of `chaos:`, with its defaults filled in.

    `breaks`: the parts of the map that the action takes away.
    `duration_s`: how long the fault stays. `deadline_s`: when the guardian ends it at the latest.
    `recover_s`: how long the services may take to be up again after the restore.
    `secrets`: what `${}` has put into the actions, to be removed from their output.
    """

    name: str
    action: Action
    restore: Command | HttpCall | None = None
    check: Command | HttpCall | None = None
    on: Place = Place()
    expect: tuple[Expectation, ...] = ()
    breaks: tuple[str, ...] = ()
    environment: str = ""
    duration_s: float = 30.0
    deadline_s: float = 60.0
    recover_s: float = 120.0
    pause_s: float = 30.0
    window: tuple[Hours, ...] = ()
    at_most: Harm | None = None
    cron: str = ""
    timezone: str = "UTC"
    secrets: tuple[Secret, ...] = ()

    @property
    def named(self) -> tuple[str, ...]:
        """The services that `expect` names."""
        return tuple(dict.fromkeys(one.service for one in self.expect if one.service))

    @property
    def needs_confirmation(self) -> bool:
        """Whether the cluster's name must be typed."""
        return self.environment != STAGING

    @property
    def peers_can_run(self) -> bool:
        """Whether any peer can run and undo it. A peer starts no commands, neither itself nor by ssh."""
        steps = (self.action, self.restore, self.check)
        return self.on.kind == "agent" or not any(
            isinstance(step, Command | BlockPort | StopProcess) for step in steps
        )

    @property
    def has_check(self) -> bool:
        """Whether the experiment can verify without probes that its fault is gone."""
        return bool(self.check) or not isinstance(self.action, Command | HttpCall)

    @property
    def restore_text(self) -> str:
        """How the fault is ended, without secrets."""
        if self.restore:
            return self.restore.text
        match self.action:
            case BlockPort(port=port):
                return f"unblock port {port}"
            case StopProcess():
                return "continue the process"
            case AwsAction(kind=kind):
                return "undo the inversion" if kind == "route53" else "AWS ends the failover itself"
        return "a timer in the peer ends it"
