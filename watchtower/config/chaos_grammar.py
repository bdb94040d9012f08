"""The values of an experiment: actions, places, expectations and impact limits."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from watchtower.config.command_text import SHELL, command_outline
from watchtower.core.addresses import checked_host, parse_http_url, split_url
from watchtower.core.keys import (
    Fault,
    InvalidValue,
    JsonSchema,
    Key,
    KeyPath,
    ListOf,
    MapOf,
    Section,
    Type,
    Value,
)
from watchtower.core.model import Level
from watchtower.core.schema.chaos import (
    BUILT_IN,
    Action,
    AlertExpectation,
    AwsAction,
    BlockPort,
    BuiltIn,
    Command,
    Expectation,
    Harm,
    HttpCall,
    LevelExpectation,
    Place,
    StopProcess,
)
from watchtower.core.secret import Secret
from watchtower.core.values import (
    ARGUMENTS_MAX,
    HEADER_VALUE,
    count,
    duration,
    line,
    read_argument,
    read_header_name,
)
from watchtower.probes.kinds.aws import read_region

FAULT_MAX_S: Final = 1800
_QUOTED: Final = re.compile(r"""\\.|'[^']*'|"(?:\\.|[^"\\])*" """.strip())
_SHELL_SYNTAX: Final = re.compile(r"[|&;<>`\n]|\$\(|^\w+=")
_HTTP: Final = re.compile(r"(?:http +)?(GET|POST|PUT|PATCH|DELETE) +(\S+)", re.IGNORECASE)
_AWS_VERBS: Final = {"rds": "reboot with failover", "elasticache": "test failover", "route53": "invert"}
_LEVELS: Final = {
    "up": (Level.UP,),
    "degraded": (Level.DEGRADED,),
    "down": (Level.DOWN,),
    "not down": (Level.UP, Level.DEGRADED),
}
_WITHIN: Final = "(?: within (.+))?"
_STATUS: Final = re.compile(rf"(\S+) is ({'|'.join(_LEVELS)}){_WITHIN}", re.IGNORECASE)
_ALERTS: Final = re.compile(rf"([0-9]{{1,3}}|no) alerts?(?: about (\S+))?(?: to (\S+))?{_WITHIN}")
_HARM: Final = re.compile(r"([0-9]{1,5})(?: services?)?(?: (down|degraded))?")


def read_action(text: str) -> Action:
    """Parse a one-line action. Anything that is not a named action is a command."""
    text = text.strip()
    match text.split():
        case ["block", "port", port]:
            return BlockPort(port=count(1, 65_535).convert(port), text=f"block port {port}")
        case ["stop", "process", _, *_]:
            return StopProcess(process=text.split(maxsplit=2)[2], text=line().convert(text))
        case ["block" | "stop", *_]:
            raise InvalidValue("not a valid action", "write `block port 6379` or `stop process redis-server`")
        case [kind, *words] if kind in _AWS_VERBS:
            return _read_aws(kind, " ".join(words))
        case [name, *target] if name in BUILT_IN:
            return BuiltIn(name=name, target=" ".join(target), text=line().convert(text))
    if _HTTP.fullmatch(text) or text.startswith(("http://", "https://")):
        return _read_http(text)
    if _SHELL_SYNTAX.search(_QUOTED.sub("", text)):
        fix = "write {shell: '...'}, or program and arguments as a list"
        raise InvalidValue("this is shell syntax, and the command is not run by a shell", fix)
    try:
        words = shlex.split(text)
    except ValueError:
        raise InvalidValue("a quote is not closed", "write program and arguments as a list") from None
    return _command([read_argument(word) for word in words])


def _command(argv: Sequence[str]) -> Command:
    if not argv or not argv[0]:
        raise InvalidValue("the command is empty", "write it like `systemctl stop redis`")
    return Command(argv=tuple(argv), outline=command_outline(tuple(argv)))


def _read_aws(kind: Any, words: str) -> AwsAction:
    verb = _AWS_VERBS[kind]
    match = re.fullmatch(rf"{verb} ([A-Za-z0-9-]{{1,64}})(?: ([0-9]{{1,4}}))?(?: in (\S+))?", words)
    if not match or (match[2] and kind != "elasticache"):
        raise InvalidValue("not a valid AWS action", f"write it like `{kind} {verb} <id>`")
    region = read_region(match[3]) if match[3] else ""
    group = (match[2] or "1").zfill(4)
    return AwsAction(kind=kind, id=match[1], node_group=group, region=region, text=f"{kind} {words}")


def _read_http(text: str) -> HttpCall:
    match = _HTTP.fullmatch(text)
    if not match:
        raise InvalidValue(
            "not a method and a URL", "write it like `POST https://flags.example.com/redis/off`"
        )
    method, (url, login) = match[1].upper(), parse_http_url(match[2])
    parts = split_url(url)
    return HttpCall(
        method=method,
        url=Secret(url),
        headers=(("Authorization", login),) if login else (),
        text=f"{method} {parts.scheme}://{parts.netloc}/...",
    )


def _long_form(shell: str = "", http: HttpCall | None = None, **request: Any) -> Command | HttpCall:
    if http and not shell:
        return replace(http, headers=(*http.headers, *request.get("headers", ())), body=request.get("body"))
    if not shell.strip() or http or request:
        raise InvalidValue(
            "not a valid action", "write either `shell:`, or `http:` with `headers:` and `body:`"
        )
    return _command((*SHELL, shell))


_ARGV: Final = ListOf(Value(read_argument, "text"), ARGUMENTS_MAX, least=1)
_LONG_FORM: Final = Section(
    None,
    Key(Value(read_argument, "text"), "script for /bin/sh", name="shell"),
    Key(Value(_read_http, "method and URL"), "request", name="http"),
    Key(MapOf(HEADER_VALUE, 50, check_name=read_header_name), "its headers", name="headers"),
    Key(Value(Secret, "text"), "its body", name="body"),
    build=_long_form,
)


class ActionType(Type):
    """A line, the words of a command, or a mapping with `shell` or `http`."""

    label = "action"

    def parse(self, content: object, path: KeyPath, faults: list[Fault]) -> Any:
        """The action."""
        if isinstance(content, str):
            return read_action(content)
        if isinstance(content, list):
            argv = _ARGV.read(content, path, faults)
            return argv and _command(argv)
        return _LONG_FORM.read(content, path, faults)

    def json_schema(self) -> JsonSchema:
        """Any of the three forms."""
        return {"anyOf": [_ARGV.json_schema(), _LONG_FORM.json_schema()]}


def read_place(text: str) -> Place:
    """`ssh://user@host:port`, `agent://host:port` or `local`."""
    if text == "local":
        return Place()
    fix = "write ssh://user@host or agent://host:port, without a password or a path"
    if not text.startswith(("ssh://", "agent://")):
        raise InvalidValue("not a valid location", fix)
    parts = split_url(text)
    host, user, is_ssh = checked_host(parts), parts.username or "", parts.scheme == "ssh"
    has_more = parts.password is not None or parts.path.strip("/") or parts.query or parts.fragment
    if has_more or host.startswith("-") or (user and not (is_ssh and re.fullmatch(r"\w[\w.@-]{0,99}", user))):
        raise InvalidValue("not a valid location", fix)
    return Place(kind="ssh" if is_ssh else "agent", host=host, port=parts.port or 0, user=user)


def read_expectation(text: str) -> Expectation:
    """`shop is degraded within 30s`, `1 alert about redis to pager`."""
    text = line().convert(" ".join(text.split()))
    if "," in text:
        raise InvalidValue("several expectations need a list", "write it like `[login is up, no alerts]`")
    if match := _STATUS.fullmatch(text):
        levels = _LEVELS[match[2].lower()]
        return LevelExpectation(text=text, service=match[1], levels=levels, within_s=_within_s(match[3]))
    if match := _ALERTS.fullmatch(text):
        number = 0 if match[1] == "no" else int(match[1])
        if match[4] and not number:
            raise InvalidValue("`no alerts` applies to the whole run", "remove `within`")
        return AlertExpectation(
            text=text,
            count=number,
            service=match[2] or "",
            channel=match[3] or "",
            within_s=_within_s(match[4]),
        )
    fix = "write it like `login is up`, `shop is degraded within 30s` or `1 alert about redis`"
    raise InvalidValue("not a valid expectation", fix)


def _within_s(text: str | None) -> float:
    return float(duration(1, FAULT_MAX_S).convert(text)) if text else 0.0


class HarmType(ListOf):
    """A limit such as `1 down, 3 degraded`, or a list. If only `degraded` is given, none may be down."""

    def __init__(self) -> None:
        super().__init__(line(label="`1 down`, `3 degraded`"), 2, least=1)

    def finish(self, parsed: tuple[str, ...]) -> Harm:
        """The limits."""
        limits: dict[str, int] = {}
        for text in ",".join(parsed).split(","):
            match = _HARM.fullmatch(text.strip())
            if not match or (match[2] or "down") in limits:
                raise InvalidValue("not a valid limit", "write it like `0 down` or `1 down, 3 degraded`")
            limits[match[2] or "down"] = int(match[1])
        return Harm(down=limits.get("down", 0), degraded=limits.get("degraded"))
