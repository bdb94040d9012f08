"""No argument of a command is shown or stored."""

from __future__ import annotations

from functools import partial

import pytest
from msgspec.structs import replace
from support.core.runs import RunBook, starting

from watchtower.core.commands import Gate, Upgrade
from watchtower.core.records.chaos import RunEvent
from watchtower.core.schema.chaos_masking import masked_output, masked_run
from watchtower.core.versions import CHAOS_HASHES_SINCE, CHAOS_SINCE


@pytest.mark.parametrize(
    ("argument", "printed"),
    [
        ("hunter2", "'hunter2'"),
        ("-phunter2", "hunter2"),
        ("--login=me:h!2", "h!2"),
        ("redis://me:hunter2@db", "pw=hunter2,"),
        ("hunter2", "xhunter2x"),
        ("hunter2", "hunte..."),
    ],
)
def test_output_repeats_no_argument(argument: str, printed: str) -> None:
    """The rest stays readable."""
    assert masked_output(f"access denied: {printed}\nbye", [argument]) == "access denied: ***\nbye"


@pytest.mark.parametrize(
    "text", ["POST http://f.test:80/...", "unblock port 1", "route53 invert a", "sudo ***"]
)
def test_a_text_without_arguments_stays(text: str) -> None:
    """Every text is masked again by the peer that records it."""
    run = starting("1", on="local", action=text).run
    assert masked_run(run) == run


@pytest.mark.parametrize("command_class", [partial(Gate, epoch=1), Upgrade])
def test_the_upgrade_masks_what_older_releases_have_stored(command_class) -> None:
    """Later responses and backups therefore do not contain it."""
    book, command, error = RunBook(gate=CHAOS_SINCE), "login admin hunter2", "exit code 1: aHVudGVyMg=="
    book.must("b", starting("1", on="local", action=command, restore="PW=hunter2 undo"))
    events = tuple(RunEvent(at_s=0, kind="", text=text) for text in (f"fault: {command}", error))
    book.update(summary=f"The action failed: {error}", restore_detail=error, events=events)
    rows = {name: replace(row, command_version=CHAOS_HASHES_SINCE) for name, row in book.state.peers.items()}
    book.state = replace(book.state, peers=rows)
    book.must("a", command_class(version=CHAOS_HASHES_SINCE))
    run = book.last
    assert (run.action, run.restore, run.restore_detail) == ("login ***", "***", "exit code 1")
    assert run.summary == "The action failed: exit code 1"
    assert [one.text for one in run.events] == ["fault: login ***", "exit code 1"]
