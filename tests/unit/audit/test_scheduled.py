"""The schedule of the audit, its deduplication in the ledger, and its message."""

from __future__ import annotations

from datetime import datetime
from itertools import pairwise
from pathlib import Path

import pytest
from apprise.common import NotifyType
from msgspec import UNSET
from msgspec.structs import replace
from support.cli.config_files import load_text
from support.core.builders import Book
from support.web.shop import shop

from watchtower.audit.report import audit
from watchtower.audit.scheduled import audit_command, is_due
from watchtower.core import phrases
from watchtower.core.alerting.muting import unwanted
from watchtower.core.dependencies.inferred import Inference, InferenceRule, Inferences
from watchtower.core.formatting import with_more
from watchtower.core.model import State
from watchtower.core.records.audit import AuditLists, ChecklistCounts, Excerpt, SentAudit
from watchtower.core.schema.parts import AuditSettings, Part
from watchtower.core.settings import Settings
from watchtower.notify.messages import plain_form
from watchtower.notify.messages.render import render
from watchtower.notify.providers.pagers import event_of


def _wall(text: str) -> float:
    return datetime.fromisoformat(f"{text}Z").timestamp()


SENT = _wall("2026-02-10T12:00")


def _cluster(folder: Path) -> tuple[Book, Settings]:
    settings = replace(shop(folder).snap.settings, audit=AuditSettings(notify="chat"))
    book = Book(config_hash=settings.config_hash)
    return book, settings


@pytest.mark.parametrize(
    ("now", "due"),
    [
        ("2026-02-10T11:59:30", False),
        ("2026-04-01T08:59", False),
        ("2026-04-01T09:00", True),
        ("2027-08-01T00:00", True),
        ("2025-01-01T00:00", True),
    ],
)
def test_the_next_audit_is_due(tmp_path: Path, now: str, *, due: bool) -> None:
    """It is due next quarter. A timestamp from a clock that was far ahead does not delay it."""
    book, settings = _cluster(tmp_path)
    assert is_due(book.state, settings, SENT)
    book.must("a", audit_command(book.state, settings, SENT))
    assert is_due(book.state, settings, _wall(now)) is due


def test_nothing_is_sent_unasked(tmp_path: Path) -> None:
    book, settings = _cluster(tmp_path)
    assert not is_due(book.state, replace(settings, audit=AuditSettings()), SENT)


def test_of_two_proposals_one_is_queued(tmp_path: Path) -> None:
    """This happens when the response to the first proposal is late."""
    book, settings = _cluster(tmp_path)
    first, second = (audit_command(book.state, settings, SENT + later_s) for later_s in (0, 10))
    assert [book.do(by, one).ok for by, one in (("b", first), ("a", first), ("a", second))] == [
        False,
        True,
        False,
    ]
    assert len(book.state.notifications) == 1


def test_the_next_audit_lists_changes_and_replaces_a_queued_one(tmp_path: Path) -> None:
    """It pages nobody."""
    book, settings = _cluster(tmp_path)
    book.must("a", audit_command(book.state, settings, SENT))
    key = Part(name="root-key", kind="credential", people=("bob",))
    settings = replace(settings, parts={**settings.parts, key.name: key})
    book.must("a", audit_command(book.state, settings, SENT + 100))
    old, new = book.state.notifications.values()
    assert [unwanted(book.state, settings, one, SENT) for one in (old, new)] == ["there is a newer audit", ""]
    message = render(new, book.state, settings)
    count = sum(one.is_open and one.subject == key.name for one in audit(settings, SENT).findings)
    assert (
        dict(message.facts)["Changes"]
        == f"{count} new (root-key), 0 no longer open since 2026-02-10 12:00 UTC"
    )
    assert message.groups[0].lines[0].startswith("redis")
    assert event_of(message) is NotifyType.INFO


def test_the_message_lists_what_was_not_checked(tmp_path: Path) -> None:
    book, settings = _cluster(tmp_path)
    settings = replace(settings, parts={**settings.parts, "key": Part(name="key", kind="credential")})
    book.must("a", audit_command(book.state, settings, SENT))
    message = render(*book.state.notifications.values(), book.state, settings)
    assert message.groups[-1].title == "Not checked"
    assert "key: nobody is named" in message.groups[-1].lines
    assert dict(message.facts)["Checklist"].endswith(" unknown")


def test_inferences_have_a_list_of_their_own_and_no_address(tmp_path: Path) -> None:
    book, settings = _cluster(tmp_path)
    shared = Inference(rule=InferenceRule.SHARED_ADDRESS, services=("blog", "login"), evidence="10.9.8.7")
    book.must("a", audit_command(book.state, settings, SENT, Inferences((shared,))))
    message = render(*book.state.notifications.values(), book.state, settings)
    assert [one.title for one in message.groups if "at one address" in str(one.lines)] == ["Inferred"]
    assert shared.evidence not in repr(book.state)


@pytest.mark.parametrize("length", [4, 20, 63])
def test_a_guess_keeps_its_doubt_and_its_experiment(tmp_path: Path, length: int) -> None:
    names = tuple(letter * length for letter in "abcdefgh")
    services = "".join(f"  {name}: http://{name}.invalid\n" for name in names)
    settings = load_text(tmp_path, f"services:\n{services}")
    pairs = list(pairwise(names))
    found = tuple(
        Inference(rule=InferenceRule.FAIL_TOGETHER, services=pair, guess=pair[0], when="4 times")
        for pair in pairs
    )
    inferences = audit_command(State(), settings, SENT, Inferences(found)).audit.stored_lists.inferences
    lines = inferences.lines
    assert sum("o decide, break only" in line for line in lines) == 5
    assert all("Perhaps" in line for line in lines if "depends" in line)
    assert inferences.omitted == 2


def _as_text(sent: SentAudit) -> SentAudit:
    """The audit as the releases before 0.20.0 stored it."""
    lists = sent.stored_lists
    findings, inferences, gaps = (
        with_more(excerpt.lines, len(excerpt.lines) + excerpt.omitted)
        for excerpt in (lists.findings, lists.inferences, lists.gaps)
    )
    checklist = phrases.CHECKLIST + sent.stored_counts.text + phrases.NOT_CHECKED + "\n".join(gaps)
    lines = (*findings, *(phrases.INFERRED + line for line in inferences))
    return replace(sent, lines=lines, checklist=checklist, stored_lists=UNSET, stored_counts=UNSET)


@pytest.mark.parametrize("count", [2, 14])
def test_lists_and_counts_give_the_same_message_as_their_text(tmp_path: Path, count: int) -> None:
    names = [letter * 63 for letter in "abcdefghijklmn"[:count]]
    services = "".join(f"  {name}: http://{name}.invalid\n" for name in names)
    settings = load_text(tmp_path, f"services:\n{services}")
    keys = {f"key-{name[0]}": Part(name=f"key-{name[0]}", kind="credential") for name in names}
    settings = replace(settings, parts={**settings.parts, **keys}, audit=AuditSettings(notify="chat"))
    found = Inferences(
        tuple(
            Inference(rule=InferenceRule.FAIL_TOGETHER, services=pair, guess=pair[0], when="4 times")
            for pair in pairwise(names)
        )
    )
    book, _ = _cluster(tmp_path)
    new = audit_command(book.state, settings, SENT, found)
    old = replace(new, audit=_as_text(new.audit))
    assert (new.audit.lines, new.audit.checklist) == ((), "")
    lists = new.audit.stored_lists
    assert all((lists.findings.omitted, lists.inferences.omitted, lists.gaps.omitted)) is (count > 2)

    book.must("a", old)
    (item,) = book.state.notifications.values()
    states = (book.state, replace(book.state, audit=new.audit))
    assert render(item, states[0], settings) == render(item, states[1], settings)
    tones = {plain_form.of_notification(item, state, settings, may_repeat=False).tone for state in states}
    assert tones == {"warning"}


def test_the_wording_of_a_stored_line_decides_nothing(tmp_path: Path) -> None:
    book, settings = _cluster(tmp_path)
    lines = ("(inferred) is a name", "and 3 more")
    lists = AuditLists(findings=Excerpt(lines))
    sent = SentAudit(at_wall=SENT, summary="", stored_lists=lists, stored_counts=ChecklistCounts())
    book.must("a", replace(audit_command(book.state, settings, SENT), audit=sent))
    (group,) = render(*book.state.notifications.values(), book.state, settings).groups
    assert (group.title, group.lines, group.omitted) == ("Open findings", lines, 0)
