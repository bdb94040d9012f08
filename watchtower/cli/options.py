"""Options that several commands share, and the reading of their values.

The options that select a running peer are in client.py.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from datetime import timezone as fixed_offset
from functools import partial, wraps
from pathlib import Path
from typing import Any, Final
from zoneinfo import ZoneInfo

import click
from click.core import ParameterSource

from watchtower import installed
from watchtower.core.keys import InvalidValue
from watchtower.core.rules.matching import with_names_joined
from watchtower.core.settings import DnsSettings, Settings
from watchtower.core.values import parse_duration, read_root_server, read_timezone, read_trust_anchor
from watchtower.errors import ConfigError

Callback = Callable[..., Any]

CONFIG_VARIABLE: Final = "WATCHTOWER_CONFIG"
URL_VARIABLE: Final = "WATCHTOWER_URL"
DEFAULT_CONFIG: Final = "watchtower.yaml"
FILE: Final = click.Path(path_type=Path, dir_okay=False)

_TIME: Final = re.compile(
    r"(?:(?P<day>\d{4}-\d\d-\d\d|yesterday|today|tomorrow)(?:[T ]+|$))?"
    r"(?P<clock>\d\d?:\d\d(?::\d\d(?:\.\d+)?)?)?"
    r" *(?P<zone>[+-]\d.*|[A-Z].*)?",
    re.ASCII | re.IGNORECASE,
)
_OFFSET: Final = re.compile(
    r"Z|UTC|GMT|(?:UTC|GMT)?(?P<sign>[+-])(?P<hours>0?\d|1[0-4])(?::?(?P<minutes>[0-5]\d))?",
    re.ASCII | re.IGNORECASE,
)
_TIME_HINT: Final = "write it like '2026-03-29 02:30', '2026-03-29 02:30 Europe/Berlin' or '23:00'"


def or_installed(context: click.Context, option: click.Parameter, path: Path | None) -> Path | None:
    """The file of the peer that `install` has put on this host, if nothing names a file or an address.

    With that file the process gets the peer's variables, so the option is eager: `--peer` reads one of them.
    """
    is_named = context.get_parameter_source(option.name) is not ParameterSource.DEFAULT
    others = (context.params.get("urls"), context.params.get("file"), os.environ.get(URL_VARIABLE))
    has_other = any(isinstance(one, (tuple, Path, str)) and one for one in others)
    if path != installed.CONFIG and (is_named or has_other or os.access(DEFAULT_CONFIG, os.F_OK)):
        return path
    # `sudo watchtower run` would leave root's files in the data folder.
    return installed.CONFIG if context.command.name != "run" and _load_installed_variables() else path


def with_installed_variables(
    _context: click.Context, _argument: click.Parameter, path: Path | None
) -> Path | None:
    """Load the peer's variables if an eager argument names the installed file, as `--config` does."""
    if path == installed.CONFIG:
        _load_installed_variables()
    return path


def _load_installed_variables() -> bool:
    """Add the installed peer's variables to the environment. Returns whether they could be read."""
    if not os.access(installed.CHECKSUMS, os.R_OK):
        return False
    try:
        os.environ.update(installed.read_variables(installed.VARIABLES) | dict(os.environ))
    except OSError:
        return False
    return True


config_option = click.option(
    "--config",
    "config_path",
    type=FILE,
    default=DEFAULT_CONFIG,
    envvar=CONFIG_VARIABLE,
    is_eager=True,
    callback=or_installed,
    show_default=True,
    show_envvar=True,
    help="Configuration file.",
)
peer_option = click.option(
    "--peer", envvar="WATCHTOWER_PEER", show_envvar=True, help="Name of this peer in the file."
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
limit_option = click.option(
    "--limit", type=click.IntRange(1, 200), default=20, show_default=True, help="Show at most this many."
)


def is_typed(parameter: str) -> bool:
    """Whether an option is on the command line, and not a default or a variable."""
    return click.get_current_context().get_parameter_source(parameter) is ParameterSource.COMMANDLINE


def combine(*decorators: Callable[[Callback], Callback]) -> Callable[[Callback], Callback]:
    """One decorator that has the effect of `decorators` written one above the other."""

    def decorate(callback: Callback) -> Callback:
        for decorator in reversed(decorators):
            callback = decorator(callback)
        return callback

    return decorate


def read_settings(path: Path, peer: str | None = None, *, revision: str | None = None) -> Settings:
    """Load the file outside a peer process, as `peer` or else as its first peer. Raises ConfigError."""
    from watchtower.config.loader import load  # noqa: PLC0415 - takes 0.3 s, and --url needs no file

    return load(path, peer=peer, environ=os.environ, is_peer=False, revision=revision, is_in_force=True)


def matchers_of(words: Sequence[str]) -> list[str]:
    """Convert arguments to API matchers. Plain words are service names, any one of which may match."""
    if not all(word.strip() for word in words):  # an unset shell variable must not widen the match
        raise click.UsageError("an empty argument is neither a service nor a matcher")
    return with_names_joined(words)


def number_or_name(context: click.Context, argument: click.Parameter, text: str | None) -> int | str | None:
    """The number of an incident, or the name of a service."""
    if text is None or re.search(r"[^#\d\s+-]", text):
        return text
    return click.IntRange(1)(text.removeprefix("#"), argument, context)


def confirm(question: str, explanation: str, *, yes: bool) -> None:
    """Print `explanation`, then return only if `--yes` was given or the user agrees on a terminal."""
    click.echo(explanation, err=True)
    if yes:
        return
    if not os.isatty(0):
        raise click.UsageError("this needs confirmation and there is no terminal: add --yes")
    click.confirm(question, abort=True, err=True)


class Duration(click.ParamType[float]):
    """Seconds, from `5s`, `1m30s` or a plain number of seconds, between two bounds."""

    name = "duration"

    def __init__(self, min_s: float, max_s: float) -> None:
        self._bounds = min_s, max_s

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Parse the value and check its range."""
        try:
            seconds = float(value)
        except ValueError:
            try:
                seconds = parse_duration(value.strip())
            except InvalidValue as error:
                self.fail(f"{value!r}: {error.what}; {error.fix}", param, ctx)
        min_s, max_s = self._bounds
        if not min_s <= seconds <= max_s:
            self.fail(f"{value!r} is out of range: it must be from {min_s:g} s to {max_s:g} s", param, ctx)
        return seconds


def parse_time(
    text: str | None,
    timezone: str,
    option: str = "--at",
    *,
    now: datetime | None = None,
    is_past: bool = False,
) -> tuple[float, str]:
    """Unix seconds of `text`, and the time zone in which it is shown.

    Accepts a date, `yesterday`, `today` or `tomorrow`, and a clock time with or without a zone. A time
    without a day means its next occurrence, or with `is_past` its latest one.
    """
    now = now or datetime.now(UTC)
    if text is None:
        return now.timestamp(), timezone
    match = _TIME.fullmatch(text.strip())
    if match is None or not (match["day"] or match["clock"]):
        raise ConfigError(f"{option}: {text!r} is not a valid time; {_TIME_HINT}")
    zone: tzinfo
    if offset := _OFFSET.fullmatch(match["zone"] or ""):
        minutes = int(offset["hours"] or 0) * 60 + int(offset["minutes"] or 0)
        zone = fixed_offset(timedelta(minutes=-minutes if offset["sign"] == "-" else minutes))
        timezone = timezone if minutes else "UTC"
    else:
        try:
            timezone = read_timezone(match["zone"]) if match["zone"] else timezone
        except InvalidValue as error:
            raise ConfigError(f"{option}: {match['zone']!r}: {error.what}; {error.fix}") from None
        zone = ZoneInfo(timezone)
    today = now.astimezone(zone).date()
    days = {
        "": today,
        "yesterday": today - timedelta(days=1),
        "today": today,
        "tomorrow": today + timedelta(days=1),
    }
    day_text = (match["day"] or "").lower()
    try:
        day = days.get(day_text) or date.fromisoformat(day_text)
        at = datetime.combine(day, time.fromisoformat((match["clock"] or "00:00").zfill(5)), zone)
    except ValueError:
        raise ConfigError(f"{option}: {text!r}: there is no such day or time; {_TIME_HINT}") from None
    if not day_text and (at <= now) is not is_past:
        at = datetime.combine(day + timedelta(days=-1 if is_past else 1), at.time(), zone)
    return at.timestamp(), timezone


def _read_each(
    read: Callable[[str], str], _ctx: click.Context, _param: click.Parameter, texts: tuple[str, ...]
) -> tuple[str, ...]:
    try:
        return tuple(read(part) for text in texts for part in text.split(",") if part)
    except InvalidValue as error:
        raise click.BadParameter(f"{error.what}; {error.fix}") from None


def dns_options(command: Callable[..., None]) -> Callable[..., None]:
    """Adds the keys of the section `dns:` as options, which the command receives as `dns`."""

    @click.option(
        "--dns-root",
        multiple=True,
        callback=partial(_read_each, read_root_server),
        metavar="ADDRESS",
        envvar="WATCHTOWER_DNS_ROOTS",
        show_envvar=True,
        help="Root server from which nameservers are found, e.g. 10.0.0.53:5353. Can be repeated.",
    )
    @click.option(
        "--dns-port",
        type=click.IntRange(1, 65_535),
        metavar="PORT",
        help="Port of nameservers.  [default: that of the first root, or 53]",
    )
    @click.option(
        "--dns-trust-anchor",
        multiple=True,
        callback=partial(_read_each, read_trust_anchor),
        metavar="DS",
        help="DS record that DNSSEC validation starts from. Can be repeated.",
    )
    @wraps(command)
    def with_dns(
        *,
        dns_root: tuple[str, ...],
        dns_port: int | None,
        dns_trust_anchor: tuple[str, ...],
        **others: object,
    ) -> None:
        command(dns=DnsSettings(roots=dns_root, trust_anchor=dns_trust_anchor, port=dns_port), **others)

    return with_dns


def timestamp(text: str, option: str, timezone: str, *, is_past: bool = False) -> str:
    """The value of a time option in RFC 3339."""
    try:
        at_wall, _ = parse_time(text, timezone, option, is_past=is_past)
        return datetime.fromtimestamp(at_wall, UTC).isoformat()
    except (ConfigError, ValueError) as error:
        raise click.UsageError(str(error)) from None
