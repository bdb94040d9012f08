"""`watchtower probe URL`: run one probe, without a configuration file.

Uses the same prober as a running peer. The first line and the exit code are for Nagios; details follow.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import click
from msgspec.structs import replace

from watchtower.cli.options import (
    CONFIG_VARIABLE,
    DEFAULT_CONFIG,
    Duration,
    dns_options,
    is_typed,
    json_option,
    or_installed,
)
from watchtower.cli.output import Health, Measure, NagiosCommand, nagios_line, note, print_json
from watchtower.config.conditions import parse_condition
from watchtower.config.loader import service_from_url
from watchtower.config.sources import expanded
from watchtower.core.formatting import span, suggestion
from watchtower.core.keys import InvalidValue
from watchtower.core.model import Opinion, Result
from watchtower.core.probing.conditions import Condition
from watchtower.core.probing.health import components_of, ignored_health_warning, shown_facts
from watchtower.core.revisions.typed_targets import completed_url
from watchtower.core.settings import DnsSettings, Service
from watchtower.core.targets import HeartbeatTarget, Trusting
from watchtower.core.values import NAME
from watchtower.errors import ConfigError
from watchtower.probes import kinds
from watchtower.probes.kinds.packages import INSTALLED
from watchtower.probes.once import probe_once

BAR_WIDTH: Final = 32
_HEALTH_OF: Final = {
    Opinion.UP: Health.OK,
    Opinion.DEGRADED: Health.WARNING,
    Opinion.DOWN: Health.CRITICAL,
    Opinion.UNKNOWN: Health.UNKNOWN,
}
_PHASE_NAMES: Final = {"first_byte": "first byte"}
_WORD: Final = re.compile(r"[\w-]+")
"""A name with a dot is a host, unless `--config` is given."""
_OPTIONS_OF_A_URL: Final = ("options", "expect", "warn", "no_verify", "dns_root")
_KEYS_WITH_OWN_OPTION: Final = frozenset({"expect", "warn", "timeout"})


class ProbeCommand(NagiosCommand):
    """Lists the schemes only when help is shown, because that imports every kind."""

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the URL schemes below the options."""
        self.epilog = f"Schemes: {', '.join(scheme for kind in kinds.every() for scheme in kind.schemes)}."
        if names := INSTALLED.names():
            self.epilog += f" Kinds from other packages: {', '.join(names)}."
        super().format_epilog(ctx, formatter)


@click.command(cls=ProbeCommand)
@click.argument("url")
@click.option(
    "--set",
    "options",
    multiple=True,
    metavar="KEY=VALUE",
    help="Key of the service as in the configuration, e.g. starttls=true. Can be repeated.",
)
@click.option(
    "--expect",
    multiple=True,
    help="Condition; CRITICAL if it fails, e.g. 'status == 200'. Can be repeated.",
)
@click.option(
    "--warn",
    multiple=True,
    help="Condition; WARNING if it fails, e.g. 'time < 300ms'. Can be repeated.",
)
@click.option("--timeout", type=Duration(0.1, 300), default=10.0, help="How long to wait.  [default: 10s]")
@click.option("--no-verify", is_flag=True, help="Do not verify the certificate.")
@click.option(
    "--config",
    "config_path",
    type=click.Path(path_type=Path, readable=False),  # a URL needs no file
    default=DEFAULT_CONFIG,
    envvar=CONFIG_VARIABLE,
    show_default=True,
    show_envvar=True,
    help="Configuration file, if URL is the name of a service.",
)
@dns_options
@json_option
def probe(
    *,
    url: str,
    options: tuple[str, ...],
    expect: tuple[str, ...],
    warn: tuple[str, ...],
    timeout: float,
    no_verify: bool,
    config_path: Path,
    dns: DnsSettings,
    as_json: bool,
) -> None:
    """Probe URL once and show the result.

    The name of a service in the configuration probes that service, from this machine.

    Exits with 0 OK, 1 WARNING, 2 CRITICAL, 3 UNKNOWN.
    """
    try:
        service = _configured(url, config_path) or dns.applied_to(
            build_service(
                url, options=options, expect=expect, warn=warn, timeout_s=timeout, verify=not no_verify
            )
        )
    except ConfigError as error:
        click.echo(nagios_line("PROBE", Health.UNKNOWN, str(error)))
        raise click.exceptions.Exit(Health.UNKNOWN.value) from None
    result = asyncio.run(probe_once(service))
    health = _HEALTH_OF[result.opinion]
    if as_json:
        print_json(_document(service, result, health))
    else:
        click.echo(nagios_line(service.kind.upper(), health, result.text, _measures(service, result)))
        for text in _details(result):
            click.echo(text)
    raise click.exceptions.Exit(health.value)


def _configured(name: str, path: Path) -> Service | None:
    """The service of this name, or None if a host is meant. Raises ConfigError."""
    context = click.get_current_context()
    has_file = is_typed("config_path")
    if not (NAME.fullmatch(name) if has_file else _WORD.fullmatch(name)):
        return None
    option = next(one for one in context.command.params if one.name == "config_path")
    path = or_installed(context, option, path) or path
    if not has_file and not os.access(path, os.R_OK):
        return None
    from watchtower.cli.revisions_stored import running_settings  # noqa: PLC0415 - slow; a URL needs none

    try:
        settings = running_settings(path)
    except ConfigError:
        if has_file:
            raise
        note(f"{path} cannot be loaded, so {name} is taken for a host")
        return None
    if (service := settings.service_called(name)) is None:
        if has_file:
            raise ConfigError(
                f"{path} has no such service; {suggestion(name, (one.name for one in settings.watched))}"
            )
        return None
    if any(map(is_typed, _OPTIONS_OF_A_URL)):
        if has_file:
            raise ConfigError("a service is probed with its own keys: give a URL to try others")
        note(f"these options describe a URL, so {name} is taken for a host, not for the service")
        return None
    if isinstance(service.target, HeartbeatTarget):
        raise ConfigError(f"{name} cannot be probed from here: see `watchtower status {name}`")
    note(f"probing the service {service.name} from this machine")
    return replace(service, timeout_s=context.params["timeout"]) if is_typed("timeout") else service


def build_service(
    url: str,
    *,
    options: Sequence[str] = (),
    expect: Sequence[str],
    warn: Sequence[str],
    timeout_s: float,
    verify: bool,
) -> Service:
    """The service that the command line describes. Raises ConfigError.

    `options` are keys of the service as the file has them, each as `key=value`, `key.inner=value`. In them
    and in the URL `${VAR}` and `${file:...}` are expanded as in a file, which keeps passwords off the
    command line.
    """
    keys: dict[str, Any] = {}
    for option in options:
        key, equals, value = option.partition("=")
        if not equals:
            raise ConfigError(f"--set {key}: the value is missing; write it like --set starttls=true")
        if key in _KEYS_WITH_OWN_OPTION:
            raise ConfigError(f"--set {key}: use the option --{key} instead")
        *outer, last = key.split(".")
        parent = keys
        for name in outer:
            child = parent.setdefault(name, {})
            parent = child if isinstance(child, dict) else {}
        parent[last] = _expand(value, f"--set {key}")
        if key in ("servers", "nameservers"):
            parent[last] = parent[last].replace(",", " ").split()
    service = service_from_url(completed_url(_expand(url, "URL")), options=keys)
    target = service.target
    if not verify and isinstance(target, Trusting):
        target = replace(target, verify=False)
    return replace(
        service,
        target=target,
        timeout_s=timeout_s,
        expect=tuple(_condition(text, service.kind, "--expect") for text in expect),
        warn=tuple(_condition(text, service.kind, "--warn") for text in warn),
    )


def _expand(text: str, where: str) -> str:
    try:
        return expanded(text, os.environ)
    except InvalidValue as error:
        raise _config_error(where, error) from None


def _condition(text: str, kind: str, option: str) -> Condition:
    try:
        return parse_condition(text, kind, is_strict=True)
    except InvalidValue as error:
        raise _config_error(f"{option} '{text}'", error) from None


def _config_error(where: str, error: InvalidValue) -> ConfigError:
    return ConfigError(f"{where}: {error.what}" + (f" ({error.fix})" if error.fix else ""))


def _measures(service: Service, result: Result) -> list[Measure]:
    """The performance data of a probe: the total time, and each phase of it, in seconds."""
    total = Measure(label="time", value=result.duration_ms / 1000, unit="s", maximum=service.timeout_s)
    phases = [
        Measure(label=f"time_{phase}", value=spent_ms / 1000, unit="s")
        for phase, spent_ms in result.phases_ms.items()
    ]
    return [total, *phases]


def _document(service: Service, result: Result, health: Health) -> dict[str, Any]:
    return {
        "state": health.name,
        "kind": service.kind,
        "opinion": result.opinion.value,
        "reason": result.kind.value,
        "text": result.text,
        "duration_ms": round(result.duration_ms, 3),
        "phases_ms": result.phases_ms,
        "facts": shown_facts(result),
        "components": [{"name": one.name, "state": one.state.value} for one in components_of(result.facts)],
        "warning": ignored_health_warning(result),
    }


def _details(result: Result) -> list[str]:
    """A warning, the components, a waterfall chart of the phases, then the facts."""
    lines = []
    start_ms = 0.0
    for phase, spent_ms in result.phases_ms.items():
        name = _PHASE_NAMES.get(phase, phase)
        bar = _bar(start_ms, spent_ms, max(result.duration_ms, 0.001))
        lines.append(f"  {name:<12}{click.style(bar, fg='cyan')} {spent_ms:8.1f} ms")
        start_ms += spent_ms
    if result.phases_ms:
        lines.append(f"  {'total':<12}{'':<{BAR_WIDTH}} {result.duration_ms:8.1f} ms")
    facts = [
        f"  {name:<17} {_fact(name, value, result.at_wall)}"
        for name, value in shown_facts(result).items()
        if value != ""
    ]
    warning = ignored_health_warning(result)
    warnings = [f"warning: {warning}."] if warning else []
    components = [f"  {one.state:<12}{one.name}" for one in components_of(result.facts)]
    # Nagios takes what follows a bar for performance data.
    blocks = (warnings, components, lines, facts)
    return [line.replace("|", "/") for block in blocks if block for line in ("", *block)]


def _bar(start_ms: float, spent_ms: float, total_ms: float) -> str:
    start = min(BAR_WIDTH - 1, int(start_ms / total_ms * BAR_WIDTH))
    width = max(1, round(spent_ms / total_ms * BAR_WIDTH))
    return (" " * start + "━" * width)[:BAR_WIDTH].ljust(BAR_WIDTH)


def _fact(name: str, value: float | str, now_wall: float) -> str:
    if isinstance(value, str):
        return value.replace("\n", "\n" + " " * 20)
    if name.startswith("backup.") and value:
        return span(value)
    if name.endswith(".expires_at"):
        at, days = datetime.fromtimestamp(value, UTC), (value - now_wall) / 86_400
        return f"{at:%Y-%m-%d %H:%M} UTC, " + (
            f"in {days:.1f} days" if days >= 0 else f"{-days:.1f} days ago"
        )
    return f"{value:.3f}".rstrip("0").rstrip(".")
