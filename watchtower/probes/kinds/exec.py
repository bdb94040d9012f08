"""A local program, by the convention of Nagios plugins: exit code 0 is up, 1 degraded, 2 down, 3 unknown.

Any other code, a signal or a failure to start gives unknown. A condition on `exit` replaces the convention.
No shell is used. Output is parsed strictly by the Monitoring Plugins guidelines, and within bounds because it
is untrusted: what does not fit is counted and left out.
"""

from __future__ import annotations

import errno
import math
import os
import re
import shlex
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

from msgspec import Struct

from watchtower.core.formatting import HIDDEN, clean
from watchtower.core.keys import Fault, InvalidValue, Key, KeyPath, ListOf, MapOf, Value
from watchtower.core.model import Opinion, ResultKind
from watchtower.core.probing.excerpts import mask_secrets
from watchtower.core.secret import Secret
from watchtower.core.targets import Target
from watchtower.core.values import ARGUMENTS_MAX, read_argument
from watchtower.probes.kind import BODY, JSON, Field, ProbeKind, times
from watchtower.probes.probe import Failure, Observation, ProbeRun, json_facts, unmet
from watchtower.probes.subprocesses import OUTPUT_BYTES_MAX, Completed, environment

if TYPE_CHECKING:
    from watchtower.probes.tools import Tools

_VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}")
_SHELL_SYNTAX: Final = re.compile(r"[|&;<>`]|\$\(")
_EXAMPLE: Final = "write it like [/usr/lib/nagios/plugins/check_load, -w, '5,4,3', -c, '9,8,7']"

METRICS_MAX: Final = 64
LABEL_MAX: Final = 64
_READ_MAX: Final = 16_384
_NUMBER: Final = (
    r"[+-]?(?:[0-9]{1,20}(?:[.,\u066b][0-9]{0,20})?|[.,\u066b][0-9]{1,20})(?:[eE][+-]?[0-9]{1,3})?"
)
"""A number with the decimal separator of any locale."""
_BOUND: Final = rf"(?:{_NUMBER}|~)"
_RANGE: Final = rf"(?:@?(?:{_BOUND}:(?:{_NUMBER})?|:?{_NUMBER}))?"
_METRIC: Final = re.compile(
    rf"(?:'(?P<quoted>(?:[^'=]|''){{1,{LABEL_MAX}}})'|(?P<plain>[^\s'=]{{1,{LABEL_MAX}}}))="
    rf"(?P<value>U|{_NUMBER})(?P<unit>[^\s\d;'\"=.,+-]{{0,16}})"
    rf"(?:;(?P<warn>{_RANGE})(?:;(?P<crit>{_RANGE})(?:;(?P<low>(?:{_NUMBER})?)"
    rf"(?:;(?P<high>(?:{_NUMBER})?))?)?)?)?;?(?=\s|$)"
    # Some locales separate thousands with a space; do not accept the first part as the number.
    r"(?!\s+[0-9][^\s=]*(?:\s|$))"
)
_REFUSED: Final = re.compile(r"(?:'(?P<quoted>(?:[^']|'')*)'|\S)\S*")
_BLANKS: Final = re.compile(r"\s*")

KEPT_MAX: Final = 16
"""Metrics that stay in the Result; conditions see all of them."""
_LATE_SHARE: Final = 0.1
"""After waiting longer than this share of its timeout for a slot, a program has too little time left."""
_SHORTEST_SECRET: Final = 4
_ERROR_SHOWN_MAX: Final = 100
_CUT: Final = f"only the first {OUTPUT_BYTES_MAX // 1024} KiB of the output are read"
_NOT_IN_A_FIELD: Final = re.compile(r"[\s=!<>~]")
_START_ERRORS: Final = {
    errno.ENOENT: "there is no such program, or no such interpreter (see its #! line)",
    errno.ENOTDIR: "there is no such program: a part of its path is not a folder",
    errno.EACCES: "the program is not executable for this peer's user",
    errno.EPERM: "running the program is not permitted here",
    errno.ENOEXEC: "the program is neither a binary for this machine nor a script that begins with #!",
    errno.E2BIG: "its arguments and environment are too long",
    errno.EMFILE: "this peer has no free file descriptor",
    errno.ENFILE: "this peer's machine has no free file descriptor",
    errno.EAGAIN: "this peer cannot start any more processes",
    errno.ENOMEM: "this peer's machine has no memory left",
}
_SHELL_CODES: Final = {
    126: " (the shell's code for not executable)",
    127: " (the shell's code for not found)",
}


class ExecTarget(Struct, Target, frozen=True, kw_only=True, tag_field="kind", tag="exec"):
    """A program by its absolute path. `hidden` are parts of its arguments to mask in its output."""

    program: str
    arguments: tuple[Secret, ...] = ()
    env: Annotated[
        tuple[tuple[str, Secret], ...],
        Key(
            MapOf(Value(read_variable_value, "text"), 50, check_name=read_variable_name),
            "environment variables for the program; never shown, and masked in its output",
        ),
    ] = ()
    hidden: tuple[Secret, ...] = ()

    proves_network = False

    def instance(self) -> str:
        """The program without its arguments."""
        return self.program

    def invocation(self) -> tuple[list[str], dict[str, str]]:
        """The argument vector and the configured environment variables."""
        argv = [self.program, *(argument.reveal() for argument in self.arguments)]
        return argv, {name: value.reveal() for name, value in self.env}

    def missing_program(self) -> str:
        """The path of the program and why it cannot be run, or ""."""
        reason = _why_not_runnable(self.program)
        return reason and f"{self.program} {reason}"


def _why_not_runnable(path: str) -> str:
    try:
        if not Path(path).exists():
            return "does not exist here"
        is_file = Path(path).is_file()
    except OSError as error:
        return f"cannot be read from here ({error.strerror})"
    if not is_file:
        return "is not a file"
    return "" if os.access(path, os.X_OK) else "is not executable for this user"


class _Command(ListOf):
    """The value of `exec:`. A scalar is a program without arguments, never a shell command."""

    def parse(self, content: object, path: KeyPath, faults: list[Fault]) -> tuple[str, ...]:
        if isinstance(content, str) and _SHELL_SYNTAX.search(content):
            fix = "put the line into a script, or write [/bin/sh, -c, '...']"
            raise InvalidValue("this is shell syntax, and the command is not run by a shell", fix)
        if isinstance(content, str) and len(content.split()) > 1:
            raise InvalidValue(
                "the command is not run by a shell: write program and arguments as a list", _EXAMPLE
            )
        return super().parse(content, path, faults)

    def finish(self, parsed: tuple[str, ...]) -> ExecTarget:
        return _target(parsed)


def parse_exec_target(text: str) -> ExecTarget:
    """Parse `exec:/path/to/plugin -w 5`, split into arguments as by a shell."""
    command = text.partition(":")[2]
    command = command.removeprefix("//") if command.startswith("///") else command
    try:
        argv = tuple(read_argument(word) for word in shlex.split(command))
    except ValueError as error:
        if isinstance(error, InvalidValue):
            raise
        raise InvalidValue(
            "a quote is not closed", "close it, or write the words as a list: exec: [...]"
        ) from None
    if not 1 <= len(argv) <= ARGUMENTS_MAX:
        raise InvalidValue(
            f"a command has 1 to {ARGUMENTS_MAX} words",
            "write it like exec:/usr/lib/nagios/plugins/check_load",
        )
    return _target(argv)


def _target(argv: tuple[str, ...]) -> ExecTarget:
    if not argv[0].startswith("/"):
        raise InvalidValue("the program needs an absolute path, because PATH is not searched", _EXAMPLE)
    return ExecTarget(program=argv[0], arguments=tuple(map(Secret, argv[1:])))


def read_variable_value(text: str) -> Secret:
    """The value of an environment variable; any may be a credential."""
    return Secret(read_argument(text))


def read_variable_name(text: str) -> str:
    """The name of an environment variable."""
    if not _VARIABLE.fullmatch(text):
        raise InvalidValue("not a valid variable name", "letters, digits and _, as in `PGPASSWORD`")
    return text


def _read_perf_field(name: str) -> str:
    if not name.startswith("perf.") or name == "perf.":
        raise InvalidValue("not a valid performance data label", "write it like perf.load1 or perf./var")
    return name


async def probe(target: ExecTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Run the program once."""
    # Wait for a slot. A timeout during the wait, or after a long one, is this peer's fault.
    run.is_shortage_shared = False
    run.local_error = f"{tools.children.at_once} programs were already running on this peer"
    await tools.children.acquire()
    if run.elapsed_s() <= run.budget_s * _LATE_SHARE:
        run.local_error, run.is_shortage_shared = "", True
    run.enter("run")
    argv, variables = target.invocation()
    env = environment(variables)
    try:
        process = await tools.children.run(argv, env, cpu_s=math.ceil(run.budget_s) + 1)
    except OSError as error:
        number = error.errno or 0
        return _inconclusive(
            f"{target.program}: {_START_ERRORS.get(number) or error.strerror or 'cannot be started'}"
        )
    run.enter("")
    stdout = _masked(process.stdout, target)
    output = parse_output(stdout)
    # The reason is on the last line of stderr, after any traceback.
    error_line = _masked(process.stderr, target).strip().rpartition("\n")[2]
    return _observation(process, stdout, output, output.line or error_line, run)


class Metric(Struct, frozen=True, kw_only=True):
    """One item of performance data. `value` is None if unknown. Its unit and limits are ignored."""

    label: str
    value: float | None


class Output(Struct, frozen=True, kw_only=True):
    """A plugin's output: first line, long text, metrics, and the number and labels of invalid metrics."""

    line: str
    more: str = ""
    metrics: tuple[Metric, ...] = ()
    refused: int = 0
    unread: tuple[str, ...] = ()


def parse_output(text: str) -> Output:
    """The parts of a plugin's output. Never raises.

    Performance data follows the first `|` of the first line, and the first `|` of the lines after it.
    """
    first, _, rest = text[:_READ_MAX].lstrip("\r\n").partition("\n")
    line, _, data = first.partition("|")
    more, _, further = rest.partition("|")
    metrics, unread = parse_metrics(f"{data}\n{further}")
    labels = tuple(label for label in unread if label)
    return Output(line=line.strip(), more=more.strip(), metrics=metrics, refused=len(unread), unread=labels)


def parse_metrics(text: str) -> tuple[tuple[Metric, ...], list[str]]:
    """The first metric of each label in `text`, and the labels of invalid items. Never raises."""
    metrics: dict[str, Metric] = {}
    unread = []
    for metric in _pieces(text[:_READ_MAX]):
        if isinstance(metric, str):
            unread.append(metric)
        elif metric.label in metrics or len(metrics) == METRICS_MAX:
            unread.append("" if metric.label in metrics else metric.label)
        else:
            metrics[metric.label] = metric
    return tuple(metrics.values()), unread


def _pieces(text: str) -> Iterator[Metric | str]:
    at = _end(_BLANKS.match(text), 0)
    while at < len(text):
        match = _METRIC.match(text, at)
        refused = None if match else _REFUSED.match(text, at)
        yield _metric(match) if match else _label(refused)
        at = _end(match or refused, at + 1)
        at = _end(_BLANKS.match(text, at), at)


def _label(refused: re.Match[str] | None) -> str:
    """The label of an invalid metric, or ""."""
    if refused is None or "=" not in refused[0]:
        return ""
    quoted = refused["quoted"]
    return refused[0].partition("=")[0] if quoted is None else quoted.replace("''", "'")


def _end(match: re.Match[str] | None, otherwise: int) -> int:
    return match.end() if match else otherwise


def _metric(match: re.Match[str]) -> Metric:
    quoted = match["quoted"]
    return Metric(
        label=match["plain"] if quoted is None else quoted.replace("''", "'"),
        value=None if match["value"] == "U" or math.isinf(_float(match["value"])) else _float(match["value"]),
    )


def _float(written: str) -> float:
    return float(written.replace(",", ".").replace("\u066b", "."))


def _observation(process: Completed, stdout: str, output: Output, line: str, run: ProbeRun) -> Observation:
    if process.flooded or process.signal:
        return _inconclusive(_kill_reason(process, run) + (f": {line}" if line else ""))
    numbers = {_field(metric.label): metric.value for metric in output.metrics if metric.value is not None}
    facts = {
        "exit": float(process.code),
        "body": f"{output.line}\n{output.more}".rstrip(),
        **run.times(),
        **numbers,
    }
    if any(clause.field.startswith(("json", "length(")) for one in run.conditions for clause in one.clauses):
        facts |= {"json.unclear": _CUT} if process.cut_bytes else json_facts(stdout)
    facts |= _unreadable_facts(process, output, facts, run)
    reason = _exit_failure(process.code, line)
    has_exit_condition = any(
        clause.field == "exit" for condition in run.conditions for clause in condition.clauses
    )
    return Observation(
        text=line or f"exit code {process.code}, no output",
        facts=facts,
        kept=_kept(process, output, numbers, run),
        failure=None if has_exit_condition else _unless_condition_fails(reason, facts, run),
        default=reason,
        # No condition can show standard error, which often has the only explanation of an exit code.
        source=clean(line, _ERROR_SHOWN_MAX).rstrip(".") if process.code and not output.line else "",
    )


def _unreadable_facts(
    process: Completed, output: Output, facts: Mapping[str, Any], run: ProbeRun
) -> dict[str, str]:
    """Reasons for metrics that conditions use and that could not be read; they do not count as absent."""
    cut = _CUT if process.cut_bytes else ""
    found = {"body.cut": cut} if cut else {}
    unread = {_field(label) for label in output.unread}
    unknown = {_field(metric.label) for metric in output.metrics if metric.value is None}
    for clause in (clause for line in run.conditions for clause in line.clauses):
        field = clause.field
        if not field.startswith("perf.") or field in facts:
            continue
        reason = (
            "it is not a number"
            if field in unread
            else "the program reports it as unknown"
            if field in unknown
            else cut
        )
        if reason:
            found[f"{field}.unclear"] = reason
    return found


def _exit_failure(code: int, line: str) -> Failure | None:
    summary = line or f"exit code {code}, no output"
    match code:
        case 0:
            return None
        case 1:
            return Failure(Opinion.DEGRADED, ResultKind.STATUS, summary)
        case 2:
            return Failure(Opinion.DOWN, ResultKind.STATUS, summary)
        case 3:
            return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, summary)
    text = f"exit code {code}, expected 0 to 3{_SHELL_CODES.get(code, '')}" + (f": {line}" if line else "")
    return Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, text)


def _unless_condition_fails(
    reason: Failure | None, facts: Mapping[str, Any], run: ProbeRun
) -> Failure | None:
    """The failure by exit code, unless it is only a warning and a condition fails."""
    if reason is None or reason.opinion is not Opinion.DEGRADED:
        return reason
    return reason if not unmet(run.conditions, facts) else None


def _kill_reason(process: Completed, run: ProbeRun) -> str:
    if process.flooded:
        return f"killed after {process.cut_bytes // 1_000_000} MB of output"
    if process.signal == signal.SIGXCPU:
        return f"killed: more than {math.ceil(run.budget_s)} s of CPU"
    try:
        return f"killed by {signal.Signals(process.signal).name}"
    except ValueError:
        return f"killed by signal {process.signal}"


def _kept(
    process: Completed, output: Output, numbers: Mapping[str, float], run: ProbeRun
) -> dict[str, float | str]:
    kept: dict[str, float | str] = {"exit": float(process.code)}
    kept |= dict(list(numbers.items())[:KEPT_MAX])
    if output.more:
        kept["more"] = clean(mask_secrets(output.more, run.secrets))
    if output.refused:
        kept["perf.refused"] = float(output.refused)
    if process.cut_bytes:
        kept["cut_bytes"] = float(process.cut_bytes)
    return kept


def _field(label: str) -> str:
    """The condition field of a metric; characters that a field cannot have become `_`."""
    return "perf." + _NOT_IN_A_FIELD.sub("_", "".join(char for char in label if char.isprintable()))


def _masked(written: bytes, target: ExecTarget) -> str:
    """The decoded output with secrets masked."""
    text = written.decode("utf-8", "replace")
    for value in (*(value for _, value in target.env), *target.hidden):
        if len(value.reveal()) >= _SHORTEST_SECRET:
            text = text.replace(value.reveal(), HIDDEN)
    return text


def _inconclusive(text: str) -> Observation:
    return Observation(text=text, failure=Failure(Opinion.UNKNOWN, ResultKind.INCONCLUSIVE, text))


KIND: Final = ProbeKind(
    target=ExecTarget,
    probe=probe,
    schemes=("exec",),
    parse_url=parse_exec_target,
    selector=Key(
        _Command(Value(read_argument, "path"), ARGUMENTS_MAX, least=1),
        "program that each peer runs, with its arguments and without a shell, "
        "see [programs](probes.md#programs)",
        secret=True,
    ),
    fields=(
        Field("exit", "number", "exit code"),
        *times(),
        BODY,
        JSON,
        Field("perf.<label>", "number", "number, without its unit", read_name=_read_perf_field),
    ),
    cost_ms=1.2,  # a shell that prints one line; most programs take more
    descriptors=3,
    processes=1,
    syntax=("exec: [/path/to/plugin]", "exec:/path/to/plugin -w 5"),
    succeeds="exit code 0",
    article="an",
    mistaken_schemes=("script",),
)
