"""A message that is refused for its content holds up no other, and is not lost silently."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, instant, service, settings
from support.notify.claims_bench import ACCEPTED, LOST, NOT_SENT, Bench

from watchtower.core.alerting import delivery
from watchtower.core.alerting.digests import REFUSED_MAX
from watchtower.core.commands import Coalesce, Enqueue, Split
from watchtower.core.model import Arrival, NoticeKind, Notification, Outcome, Stage
from watchtower.core.verdicts import selfcheck
from watchtower.notify.delivery.dispatcher import is_failure
from watchtower.notify.delivery.recorder import Ending

PASSING = Ending(outcome=Outcome.REJECTED, detail="SMTP 451", is_about_content=True)
LASTING = replace(PASSING, detail="SMTP 554", is_permanent=True)
NAMES = ("web", "s1", "s2", "s3", "s4", "s5")
BOTH = pytest.mark.parametrize("ending", [LASTING, PASSING])


@pytest.fixture
def bench() -> Bench:
    """The alert of `web` waits for a channel that has a fallback."""
    made = Bench(wanted=settings(*map(service, NAMES), channels={"chat": "spare", "spare": ""}))
    made.boot = 1.0
    fail(made, "web")
    return made


def fail(bench: Bench, name: str) -> None:
    """An incident opens."""
    bench.book.fails(name)
    bench.book.opened(name)


def attempt(bench: Bench, ending: Ending, after_s: float = 0.0) -> Notification:
    """Whatever is next ends so."""
    order = bench.claimed(after_s)
    assert bench.apply(bench.ended(order, ending)).ok
    return bench.item(order)


@BOTH
def test_the_next_alert_goes_first(bench: Bench, ending: Ending) -> None:
    attempt(bench, ending)
    assert (bench.book.state.channels["chat"].trouble, is_failure(ending)) == ("", False)
    fail(bench, "s1")
    assert attempt(bench, ACCEPTED, 2.0).service == "s1"


@BOTH
def test_a_lasting_refusal_falls_back_and_shows_at_once(bench: Bench, ending: Ending) -> None:
    item, state, wall = attempt(bench, ending), bench.book.state, instant(bench.boot).wall
    chat = delivery.channel_states(state, bench.settings, ("a",), wall)["chat"]
    expected = ("spare", [item]) if ending.is_permanent else ("chat", [])
    assert (delivery.next_attempt(item, chat, wall).channel, delivery.refused(state)) == expected


@BOTH
def test_the_channel_is_down_only_if_it_accepts_nothing(bench: Bench, ending: Ending) -> None:
    attempt(bench, ending)
    late = instant(bench.boot + selfcheck.STUCK_S)
    assert [*dict(selfcheck.channel_verdicts(bench.book.state, bench.settings, late))] == ["channel/chat"]
    fail(bench, "s1")
    attempt(bench, ACCEPTED)
    assert [*selfcheck.channel_verdicts(bench.book.state, bench.settings, late)] == []


@BOTH
def test_a_refused_alert_stays_out_of_a_digest(bench: Bench, ending: Ending) -> None:
    """The whole digest would be refused along with it."""
    attempt(bench, ending)
    for name in NAMES[1:]:
        fail(bench, name)
    bench.claimed()
    (digest,) = (
        one for one in bench.book.decided(bench.settings, bench.boot)[0] if isinstance(one, Coalesce)
    )
    assert tuple(bench.book.state.notifications[one].service for one in digest.members) == NAMES[2:]


@pytest.mark.parametrize(("ending", "failures"), [(LASTING, 1), (PASSING, delivery.DEFERRALS_MAX)])
def test_a_refused_recovery_makes_way_for_the_next_outage(
    bench: Bench, ending: Ending, failures: int
) -> None:
    attempt(bench, ACCEPTED)
    _, recovery = bench.book.closed()
    for _ in range(failures):
        attempt(bench, ending, 10.0)
    assert bench.step().claims == ()
    fail(bench, "web")
    bench.apply(*bench.step().claims)
    bench.apply(*bench.step().settles)
    assert bench.book.item(recovery).stage is Stage.DEAD
    assert attempt(bench, ACCEPTED).incident == 2


@BOTH
def test_a_refused_alert_does_not_hold_up_a_newer_one_for_ever(bench: Bench, ending: Ending) -> None:
    item, state = attempt(bench, ending), bench.book.state
    newer = replace(item, id="newer", order=item.order + 1, kind=NoticeKind.REMINDER, attempts=(), failures=0)
    behind = replace(state, notifications=state.notifications | {"newer": newer})
    tired = replace(item, failures=delivery.FAILURES_MAX)
    found = [delivery.is_in_the_way(*pair) for pair in ((behind, item), (state, tired), (behind, tired))]
    assert found == [False, False, True]


def storm(
    count: int,
    is_refused: Callable[[set[str]], bool],
    attempts: int,
    refusal: Ending = LASTING,
    before: Sequence[Ending] = (),
) -> tuple[Bench, list[set[str]]]:
    """So many alerts are in one digest. Returns the services in each message that was then accepted."""
    names = [f"s{number}" for number in range(count)]
    bench = Bench(wanted=settings(*map(service, names), channels={"chat": ""}))
    book, accepted = bench.book, []
    bench.boot = 1.0
    for name in names:
        fail(bench, name)
    draft = book.draft("chat", "*", "1", NoticeKind.DIGEST)
    book.must("a", Coalesce(epoch=1, draft=draft, members=tuple(book.state.notifications), at_wall=WALL))
    for ending in before:
        attempt(bench, ending, 30.0)
    for _ in range(attempts):
        if not delivery.waiting(book.state):
            break
        order = bench.claimed(30.0)
        named = {book.state.notifications[name].service for name in order.item.members}
        accepted += [] if is_refused(named) else [named]
        bench.apply(bench.ended(order, refusal if is_refused(named) else ACCEPTED))
        for command in book.decided(bench.settings, 1.0)[0]:
            if isinstance(command, Split):
                book.must("a", command)
    return bench, accepted


def test_one_refused_name_does_not_silence_a_digest() -> None:
    bench, accepted = storm(64, lambda named: "s37" in named, attempts=13)
    assert [len(named) for named in accepted] == [32, 16, 8, 4, 2, 1]
    assert len(set().union(*accepted)) == 63
    assert [item.service for item in delivery.refused(bench.book.state)] == ["s37"]


@pytest.mark.slow
def test_a_digest_that_is_too_large_arrives_in_parts() -> None:
    _, accepted = storm(128, lambda named: len(named) > 4, attempts=63)
    assert (len(accepted), len(set().union(*accepted))) == (32, 128)


@pytest.mark.slow
@BOTH
def test_a_channel_that_refuses_all_is_not_flooded_after_its_repair(ending: Ending) -> None:
    bench, _ = storm(128, lambda _named: True, attempts=200, refusal=ending)
    assert REFUSED_MAX < len(delivery.waiting(bench.book.state)) < 2 * REFUSED_MAX


def test_a_digest_does_not_wait_for_a_refused_message() -> None:
    """It was made while that was being sent, and has later news of the same service."""
    bench, _ = storm(2, lambda named: "s0" in named, attempts=3)
    book = bench.book
    drafts = [book.draft("chat", f"s{number}", "later", NoticeKind.REMINDER) for number in range(2)]
    for number, draft in enumerate(drafts, 1):
        book.must("a", Enqueue(epoch=1, incident=number, draft=draft, at_wall=WALL))
    digest = book.draft("chat", "*", "2", NoticeKind.DIGEST)
    book.must("a", Coalesce(epoch=1, draft=digest, members=tuple(one.id for one in drafts), at_wall=WALL))
    book.must("a", *(one for one in book.decided(bench.settings, 1.0)[0] if isinstance(one, Split)))
    assert attempt(bench, ACCEPTED, 30.0).members == (drafts[1].id,)


@BOTH
@pytest.mark.parametrize("before", [(), (LOST,), (NOT_SENT,) * 9], ids=["new", "unanswered", "unreached"])
def test_a_digest_is_split_whatever_has_happened_to_it(ending: Ending, before: Sequence[Ending]) -> None:
    """Its parts may be repeats if it may have arrived."""
    bench, accepted = storm(8, lambda named: "s5" in named, 6 if ending is LASTING else 14, ending, before)
    assert [len(named) for named in accepted] == [4, 2, 1]
    (left,) = (item for item in bench.book.state.notifications.values() if not item.stage.finished)
    assert left.arrival is (Arrival.MAYBE if LOST in before else Arrival.NO)


@pytest.mark.slow
def test_a_digest_is_not_given_up_while_the_halving_pauses() -> None:
    refused = {f"s{number}" for number in (*range(12), 40)}
    _, accepted = storm(64, lambda named: bool(named & refused), attempts=400)
    assert len(set().union(*accepted)) == 64 - len(refused)
