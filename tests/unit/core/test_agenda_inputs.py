"""The agenda knows of everything that the rules read, and what it forgets delays an alert only briefly.

In each example, one shared input changes and nothing else that the agenda watches. The alerter compares each
pass with a full one, and has no revisits that could hide a difference.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from unittest import mock

import pytest
from msgspec.structs import replace
from support.core.alerter import Alerter
from support.core.builders import WALL, Book, down, instant, service, settings, view
from support.core.checked_passes import agenda_pass

from watchtower.core import agenda
from watchtower.core import commands as c
from watchtower.core.alerting import muting
from watchtower.core.alerting.context import Context
from watchtower.core.ledger import outbox
from watchtower.core.model import (
    Instant,
    Level,
    Matcher,
    Opinion,
    Outcome,
    Silence,
    SilenceKind,
    State,
    Verdict,
)
from watchtower.core.records.oncall import Swap
from watchtower.core.verdicts import quorum
from watchtower.core.verdicts.deadlines import Deadlines
from watchtower.core.view import HeldVerdict, View

# At second 20 it is 13:47 UTC, and ann takes over from bob.
FILE = """
notify:
  chat: {url: "json://chat.test", fallback: duty}
  hook: "json://hook.test"
  ann: "json://ann.test"
  bob: "json://bob.test"
rotations: {duty: {people: [ann, bob], every: "day 13:47", start: 2026-01-02}}
routes: [{%s}]
services:
  db: {url: "tcp://db.test:1"}
  web: {url: "tcp://web.test:1", needs: [db]}
  blog: {url: "tcp://blog.test:1"}
"""
Example = Callable[[Path], None]
EXAMPLES: dict[str, Example] = {}


def example(name: str) -> Callable[[Example], Example]:
    """Register the example for an entry of `_shared_inputs`."""
    return lambda function: EXAMPLES.setdefault(name, function)


def alerter(folder: Path, *failing: str, route: str = "notify: hook", from_s: float = 0.0) -> Alerter:
    """An alerter that starts at `from_s`, and whose peers see these services down."""
    it = Alerter(folder, FILE % route)
    it.look_ahead_s = 0
    it.view, it.now_s = replace(it.view, started_boot=from_s), from_s
    it.votes = dict.fromkeys(failing, down(WALL + from_s))
    return it


def silence(it: Alerter, name: str, from_s: float, until_s: float) -> None:
    times = {"starts_wall": WALL + from_s, "ends_wall": WALL + until_s, "created_wall": WALL}
    matchers = (Matcher(label="service", patterns=(name,)),)
    row = Silence(id="s", kind=SilenceKind.SILENCE, matchers=matchers, author="", reason="", **times)
    it.book.must("a", c.SetSilence(silence=row))


def swap(it: Alerter, person: str, from_s: float, until_s: float) -> None:
    row = Swap(id=person, rotation="duty", person=person, starts_wall=WALL + from_s, ends_wall=WALL + until_s)
    it.book.must("a", c.AddSwap(swap=row, at_wall=WALL))


def decide_at(it: Alerter, *times_s: float) -> None:
    """Passes with the same statuses. New ones would put their subjects on the agenda."""
    for at_s in times_s:
        for command in agenda_pass(it.agenda, it.book.state, it.settings, it.view, instant(at_s)):
            if not isinstance(command, c.Gone):  # nobody reports meanwhile
                it.book.do("a", command)


def set_verdict(it: Alerter, name: str, level: Level, verdict: Verdict) -> None:
    held = replace(it.view.held_verdicts[name], level=level, verdict=verdict)
    it.view = replace(it.view, held_verdicts={**it.view.held_verdicts, name: held})


@example("silences")
def a_silence_gets_other_matchers(folder: Path) -> None:
    it = alerter(folder, "blog")
    silence(it, "blog", 0, 60)
    it.until(4)
    silence(it, "db", 0, 60)
    it.until(5)


@example("active silences")
def a_silence_begins(folder: Path) -> None:
    it = alerter(folder, "blog")
    silence(it, "blog", 4, 60)
    it.until(5)


@example("hours")
def the_hours_of_a_route_begin(folder: Path) -> None:
    it = alerter(folder, "blog", route="notify: hook, active: [13:48-18:00 UTC]", from_s=76)
    it.until(81)


@example("swaps")
def a_swap_changes_who_was_on_call(folder: Path) -> None:
    it = alerter(folder, "blog", route="notify: duty", from_s=16).until(23)
    swap(it, "ann", 0, 19)
    it.until(24)


@example("on call")
def a_swap_begins_while_an_alert_waits_for_its_group(folder: Path) -> None:
    it = alerter(folder, "blog", route="notify: duty, group_by: [service], group_wait: 30s")
    swap(it, "ann", 4, 60)
    it.until(5)


@example("on call without swaps")
def the_fallback_of_a_channel_that_is_on_call_changes(folder: Path) -> None:
    it = alerter(folder, "blog", route="notify: chat", from_s=15)
    it.broken = {"chat"}
    swap(it, "chat", 0, 60)
    (alert,) = it.until(17).book.items(it.incident("blog").number)
    # It is given up, because every pass examines what is still queued.
    assert it.book.claim(alert, alert.sender, policy_rev=it.book.state.policy_rev).ok
    assert it.book.settle(alert, Outcome.DEAD, alert.sender, at_wall=WALL + 17).ok
    it.until(21)


@example("full channels")
def the_outbox_has_room_again(folder: Path) -> None:
    with mock.patch.multiple(outbox, UNFINISHED_MAX=1, RESERVED=0):
        it = alerter(folder, "blog", "db")
        it.broken = {"hook"}
        it.until(3).broken = set()
        it.until(4)


@example("undeliverable causes")
def the_alert_of_a_cause_becomes_overdue(folder: Path) -> None:
    it = alerter(folder, "db", "web")
    it.broken = {"hook"}
    it.until(3)
    decide_at(it, 50, 51, 60)


@example("fresh reports")
def a_peer_that_sees_the_failure_reports_again(folder: Path) -> None:
    it = alerter(folder, "blog", route="notify: hook, repeat: 1m").until(3)
    it.book.recovers("blog", peers=("a",))
    set_verdict(it, "blog", Level.DOWN, Verdict(level=None, reason="", counts={Opinion.UP: 1}))
    # Only `a`, which sees it up, has reported lately. So the reminder is withheld until `b` reports.
    it.view = replace(it.view, reported_boot={"a": 70.0, "b": 0.0})
    decide_at(it, 70, 70.5)
    it.view = replace(it.view, reported_boot={"a": 70.0, "b": 70.0})
    decide_at(it, 71)


@example("resuming")
def a_reminder_waits_until_reports_have_resumed(folder: Path) -> None:
    it = alerter(folder, "blog", route="notify: hook, repeat: 1m").until(3)
    set_verdict(it, "blog", Level.DOWN, Verdict(level=None, reason=""))
    it.view = replace(it.view, reported_boot={"a": 70.0}, resumed_boot=71 - quorum.FRESH_S)
    decide_at(it, 70, 70.5, 71.5)


@example("starting")
def a_cause_without_a_status_explains_only_after_a_start(folder: Path) -> None:
    it = alerter(folder, "db", "web").until(3)
    set_verdict(it, "db", Level.UNKNOWN, Verdict(level=None, reason=""))
    it.view = replace(it.view, started_boot=4 - muting.AWAITED_S)
    decide_at(it, 3, 3.5, 4.5)


@example("clock set back")
def the_limit_of_a_dependent_follows_the_clock(folder: Path) -> None:
    it = alerter(folder, "db", "web", from_s=10).until(14)
    agenda_pass(it.agenda, it.book.state, it.settings, it.view, Instant(wall=WALL, boot=14.0))


def forget(monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    shared_inputs = agenda._shared_inputs
    monkeypatch.setattr(agenda, "_shared_inputs", lambda *given: shared_inputs(*given) | {name: None})


@pytest.mark.parametrize("name", EXAMPLES)
def test_a_shared_input_is_watched_and_needed(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    EXAMPLES[name](tmp_path)
    forget(monkeypatch, name)
    with pytest.raises(AssertionError, match="a pass lacks"):
        EXAMPLES[name](tmp_path)


def test_each_shared_input_has_an_example() -> None:
    context = Context(State(), settings(), view(), instant(0))
    assert agenda._shared_inputs(context, Deadlines()).keys() == EXAMPLES.keys()


# The fields of the ledger and of the view

FIELDS = {
    "they are rows of a subject, which `_note` compares": {
        State: "services incidents notifications heartbeats alerts certificates config",
        View: "held_verdicts",
    },
    "they are in `_shared_inputs`": {
        State: "silences swaps",
        View: "started_boot reported_boot resumed_boot",
    },
    "they reach a subject through its status, or as the evidence in a command that is due anyway": {
        State: "members peers replaced readings channels drill watch resized_wall revisions",
        View: "joined_boot lost_boot regained_boot unsteady_boot clock_samples_s late_boot alerted_boot "
        "differs_boot section_hashes joins_boot left_boot starts_boot earlier_voters new_values_boot links "
        "unlinked_boot namesakes has_quorum alone_boot vote_counts flooded_boot",
    },
    "they change only together with a subject's rows or settings": {
        State: "groups",
        View: "opened_boot kinds_before",
    },
    "only the revisit notices when an experiment no longer excuses a degraded peer": {
        State: "runs",
        View: "",
    },
    "they only number or fence a command, or never change": {
        State: "cluster founded_wall gate lease rev_base last_incident last_order policy_rev",
        View: "me",
    },
    "no rule for a subject reads them; the other stages run in every pass": {
        State: "entries members_gen session_base shed posts page_records audit",
        View: "report_marks lease_mark free_boot unclaimed_boot incidents revision_boot steady_boot "
        "unwritable_boot",
    },
}
"""How the agenda accounts for each field."""


@pytest.mark.parametrize("struct", [State, View])
def test_the_agenda_accounts_for_each_field(struct: type[State | View]) -> None:
    listed = [name for fields in FIELDS.values() for name in fields[struct].split()]
    new = set(struct.__struct_fields__) - set(listed)
    assert not new, (
        f"{struct.__name__} has the new fields {sorted(new)}. If a rule for a subject reads one, make "
        "core/agenda.py notice its changes: in `_note` for a subject's row, or else in `_shared_inputs`, "
        "with an example in this file. Then list it in FIELDS, under the reason that applies."
    )
    assert sorted(listed) == sorted(struct.__struct_fields__), (
        "FIELDS lists a field twice, or one that is gone"
    )


# The safety net


def test_a_forgotten_input_delays_an_alert_by_seconds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    forget(monkeypatch, "silences")
    it = alerter(tmp_path, "blog")
    it.agenda = agenda.Agenda()
    silence(it, "blog", 0, 600)
    it.until(6)
    silence(it, "db", 0, 600)
    assert [at_s for at_s, _, _ in it.until(11).got] == [10.0]


def test_an_incident_that_a_forgotten_input_has_kept_from_opening_is_seconds_late(tmp_path: Path) -> None:
    it = alerter(tmp_path, "blog")
    it.agenda = agenda.Agenda()
    with mock.patch("watchtower.core.alerting.incidents._is_after_effect", return_value=True):
        it.until(2)
    assert [at_s for at_s, _, _ in it.until(6).got] == [5.0]


@pytest.mark.parametrize(
    ("counts", "revisits_s"),
    [([10], range(5, 301, 5)), ([1_000], [250]), ([25_000], [300]), ([4_000, 5_000], [300])],
)
def test_the_period_follows_the_number_of_subjects(counts: list[int], revisits_s: list[int]) -> None:
    """A number that changes in every pass does not postpone the revisit."""
    book, it = Book(), agenda.Agenda()
    book.opened()
    up = HeldVerdict(verdict=Verdict(level=Level.UP, reason=""), level=Level.UP, since_boot=0, held_boot=0)
    views = [view(held_verdicts=dict.fromkeys(map(str, range(count)), up)) for count in counts]
    configured = settings(service("web"))
    contexts = (
        Context(book.state, configured, views[at_s % len(views)], instant(at_s)) for at_s in range(301)
    )
    assert [context.now.boot for context in contexts if it._revisit(context)] == list(revisits_s)
