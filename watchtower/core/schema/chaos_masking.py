"""What may be shown of an action. Any argument of a command may be a password, so none is shown."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final, TypeVar

from msgspec.structs import replace

from watchtower.core.formatting import HIDDEN
from watchtower.core.records.chaos import Run, RunEvent, RunUpdate

# The ledger applies these patterns, so they are ASCII: what else is a digit depends on the Python version.
_NO_COMMAND: Final = re.compile(
    r"(GET|POST|PUT|PATCH|DELETE) https?://[^ /@]+/\.\.\.|(un)?block port \d+|stop +process .+"
    r"|(rds reboot with failover|elasticache test failover|route53 invert) .+"
    r"|continue the process|undo the inversion|AWS ends the failover itself",
    re.ASCII,
)
EXIT_CODE, FAULT, RESTORED = "exit code", "fault", "restored"
"""Masking finds commands and their output after these words, also in stored runs. They cannot be reworded."""
_OUTPUT: Final = re.compile(rf"({EXIT_CODE} \d+): .*", re.ASCII | re.DOTALL)
# The ledger applies this pattern, so it is ASCII: what else is a letter depends on the Python version.
_PROGRAM: Final = re.compile(r"[\w./+-]+", re.ASCII)
_WORD: Final = re.compile(r"[^\W_]+")
_PART_MIN: Final = 4
"""Shorter strings occur in other words by chance."""
_Record = TypeVar("_Record", Run, RunUpdate)


def without_arguments(command: str) -> str:
    """Mask a command like `systemctl ***`.

    A first word that is not a program, like `PASSWORD=`, is masked too.
    """
    program, _, arguments = command.partition(" ")
    if not _PROGRAM.fullmatch(program):
        return HIDDEN
    return f"{program} {HIDDEN}" if arguments else program


def masked_output(output: str, arguments: Collection[str]) -> str:
    """What a command has printed, without any word that repeats an argument or a part of one."""
    words = {word for one in arguments for word in (*one.split(), *_WORD.findall(one))}
    words |= {word[2:] for word in words if word.startswith("-")}  # as in `-pPASSWORD`
    long, whole = [word for word in sorted(words) if len(word) >= _PART_MIN], " ".join(arguments)

    def shown(found: re.Match[str]) -> str:
        parts = (found[0], *_WORD.findall(found[0]))
        is_part = any(one in words or (len(one) >= _PART_MIN and one in whole) for one in parts)
        return HIDDEN if is_part or any(word in found[0] for word in long) else found[0]

    return re.sub(r"\S+", shown, output)


def masked_run(run: Run) -> Run:
    """The run as it may be stored. Runners of older releases send whole commands."""
    if not run.on:  # a built-in experiment has no commands
        return run
    return masked_progress(replace(run, action=_masked_step(run.action), restore=_masked_step(run.restore)))


def masked_progress(record: _Record) -> _Record:
    """The record without arguments and output in its result and timeline."""
    if record.summary:
        record = replace(record, summary=without_output(record.summary))
    if record.stored_why_unproven:
        record = replace(record, stored_why_unproven=without_output(record.stored_why_unproven))
    if record.restore_detail:
        record = replace(record, restore_detail=without_output(record.restore_detail))
    return replace(record, events=tuple(map(_masked_event, record.events))) if record.events else record


def _masked_event(event: RunEvent) -> RunEvent:
    label, step = step_of_event(event.text)
    if step:
        return replace(event, text=f"{label}: {_masked_step(step)}")
    return replace(event, text=without_output(event.text))


def _masked_step(text: str) -> str:
    return text if not text or is_action_without_command(text) else without_arguments(text)


def step_of_event(event_text: str) -> tuple[str, str]:
    """The label and the action of a run's event that names a fault or its restore; otherwise no action."""
    label, _, action = event_text.partition(": ")
    return label, action if label in (FAULT, RESTORED) else ""


def is_action_without_command(action: str) -> bool:
    """True for an action that watchtower has worded itself, and which therefore holds no password."""
    return _NO_COMMAND.fullmatch(action) is not None


def without_output(text: str) -> str:
    """The text up to a command's exit code. Its output may hold an argument in any encoding."""
    return _OUTPUT.sub(r"\1", text)
