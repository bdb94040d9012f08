"""Attempts, peers' rows, votes and evidence store the meaning of their text from command version 23 on."""

from __future__ import annotations

from typing import TypeVar

import msgspec
import pytest
import urllib3.exceptions
from msgspec import UNSET
from msgspec.structs import replace
from support.core.builders import PEERS, Book, down, instant, service, settings, view
from support.notify.claims_bench import LOST, Bench
from support.probes.vantage import DEGRADED, DOWN, UP, Watch, result

from watchtower.core import phrases
from watchtower.core.alerting import delivery
from watchtower.core.commands import Gone
from watchtower.core.meanings import AttemptCause, PeerTrouble, VoteMeaning
from watchtower.core.model import Attempt, Evidence, Opinion, Outcome, Vote
from watchtower.core.status import Trouble
from watchtower.core.verdicts import evaluate
from watchtower.core.versions import MEANINGS_SINCE
from watchtower.notify.delivery.recorder import TOO_LATE, Ending, Exchange, Recorder
from watchtower.notify.messages import wording
from watchtower.probes.health import REPORT_AFTER_S, Reach
from watchtower.probes.kinds.dns import DnsTarget

Record = TypeVar("Record")
BEFORE = MEANINGS_SINCE - 1
REWORDED = "other words"
SPAM = Ending(outcome=Outcome.REJECTED, detail="SMTP 554: spam", is_about_content=True, is_permanent=True)


@pytest.fixture
def no_parsers(monkeypatch: pytest.MonkeyPatch) -> None:
    for parser in ("attempt_cause", "peer_trouble", "allows_trial", "vote_meaning"):
        monkeypatch.delattr(phrases, parser)


def at_gate(book: Book, gate: int) -> Book:
    book.state = replace(book.state, gate=gate)
    return book


def read_back(record: Record) -> Record:
    return msgspec.json.decode(msgspec.json.encode(record), type=type(record))


# Attempts


def broken(error: BaseException) -> Exchange:
    exchange = Exchange(has_left=True)
    exchange.note_error(error)
    return exchange


@pytest.mark.parametrize(
    ("exchange", "cause"),
    [
        (Exchange(has_left=True), AttemptCause(is_unanswered=True)),
        (broken(TimeoutError()), AttemptCause(is_unanswered=True)),
        (broken(urllib3.exceptions.ReadTimeoutError(None, "", "")), AttemptCause(is_unanswered=True)),
        (broken(ConnectionResetError()), AttemptCause()),
        (Exchange(has_left=True, status=502), AttemptCause(is_bad_gateway=True)),
        (Exchange(has_left=True, status=504), AttemptCause()),
        (Exchange(has_left=True, status=500, body="no answer: HTTP 502"), AttemptCause()),
        (Exchange(is_fenced=True), AttemptCause(is_too_late=True)),
        (Exchange(is_fenced=True, connect_s=6.0), AttemptCause()),
    ],
)
def test_the_recorder_names_the_cause(exchange: Exchange, cause: AttemptCause) -> None:
    recorder = Recorder(lambda: True)
    recorder.exchanges.append(exchange)
    assert recorder.ending(is_accepted=False).cause == cause


def test_an_abandoned_request_is_unanswered() -> None:
    recorder = Recorder(lambda: True)
    recorder.pass_fence(None)
    assert recorder.abandon().cause == AttemptCause(is_unanswered=True)


def test_an_internal_error_is_our_own_fault() -> None:
    recorder = Recorder(lambda: True)
    recorder.note_raised_error(KeyError())
    assert recorder.ending(is_accepted=False).cause == AttemptCause(is_own_fault=True)


def test_time_that_the_resolver_has_used_up_counts_against_the_channel() -> None:
    recorder = Recorder(lambda: True)
    recorder.exchanges.append(Exchange(is_fenced=True))
    recorder.dialler.trouble = "the resolver does not answer in time"
    assert recorder.ending(is_accepted=False).cause == AttemptCause()


def settled(ending: Ending, gate: int, *, is_switch: bool = False) -> Attempt:
    bench = Bench(at_gate(Book(), gate))
    bench.book.opened()
    order = bench.claimed(after_s=60.0)
    order = replace(order, channel=replace(order.channel, dead_mans_switch=is_switch))
    assert bench.apply(bench.ended(order, ending)).ok
    return read_back(bench.item(order).attempts[-1])


ENDINGS = [
    (Ending(outcome=Outcome.ACCEPTED, detail="HTTP 200"), AttemptCause()),
    (LOST, AttemptCause(is_unanswered=True)),
    (TOO_LATE, AttemptCause(is_too_late=True)),
    (SPAM, AttemptCause(is_refused=True, refusal="SMTP 554: spam")),
    (replace(SPAM, detail="x" * 200), AttemptCause(is_refused=True, refusal="x" * 174)),
    (replace(SPAM, is_permanent=False), AttemptCause(is_deferred=True)),
]


@pytest.mark.usefixtures("no_parsers")
@pytest.mark.parametrize(("ending", "cause"), ENDINGS)
def test_an_attempt_stores_its_cause(ending: Ending, cause: AttemptCause) -> None:
    assert replace(settled(ending, MEANINGS_SINCE), detail=REWORDED).cause == cause


@pytest.mark.parametrize(("ending", "cause"), ENDINGS)
def test_an_earlier_attempt_has_its_cause_only_in_its_detail(ending: Ending, cause: AttemptCause) -> None:
    attempt = settled(ending, BEFORE)
    assert (attempt.stored_cause, attempt.cause) == (UNSET, cause)


@pytest.mark.usefixtures("no_parsers")
def test_an_unseen_repeat_is_no_copy() -> None:
    attempt = settled(LOST, MEANINGS_SINCE, is_switch=True)
    assert attempt.cause == AttemptCause(is_unanswered=True, is_only_copy=True)
    assert not delivery.is_copy(attempt.outcome, attempt.cause)


# A peer's row


def troubled(how: str, gate: int) -> Watch:
    watch = Watch("web")
    at_gate(watch.book, gate)
    watch.all_up()
    if how == "disk":
        watch.vantage.slow_disk = f"{phrases.SLOW_DISK}a sync takes 2 s"
    elif how == "resolver":
        watch.vantage.lookups.fault = "its resolver is failing for every name"
    elif how == "worker":
        watch.vantage.note_trouble(Trouble(reason="a worker has exited"))
    elif how:
        watch.vantage.note_reference(Reach[how], watch.boot, "tcp://192.0.2.1:53")
    watch.settle()
    watch.pass_s(REPORT_AFTER_S + 1)
    watch.settle()
    return watch


TROUBLES = [
    ("", None),
    ("disk", PeerTrouble.STORAGE),
    ("resolver", PeerTrouble.UPLINK),
    ("UNREACHED", PeerTrouble.UPLINK),
    ("UNRESOLVED", PeerTrouble.UPLINK),
    ("NO_SOCKET", PeerTrouble.PROBING),
    ("worker", PeerTrouble.PROBING),
]


@pytest.mark.usefixtures("no_parsers")
@pytest.mark.parametrize(("how", "trouble"), TROUBLES)
def test_a_row_stores_its_trouble(how: str, trouble: PeerTrouble | None) -> None:
    row = read_back(troubled(how, MEANINGS_SINCE).book.state.row("a"))
    row = replace(row, unhealthy_reason=row.unhealthy_reason and REWORDED)
    assert row.trouble is trouble
    assert row.distrusts_probes is (trouble in (PeerTrouble.UPLINK, PeerTrouble.PROBING))


@pytest.mark.parametrize(("how", "trouble"), TROUBLES)
def test_an_earlier_row_has_its_trouble_only_in_its_reason(how: str, trouble: PeerTrouble | None) -> None:
    row = troubled(how, BEFORE).book.state.row("a")
    assert (row.stored_trouble, row.trouble) == (UNSET, trouble)


@pytest.mark.usefixtures("no_parsers")
def test_a_row_stores_its_trials() -> None:
    book = at_gate(Book(), MEANINGS_SINCE)
    book.report("a", paths={"chat": REWORDED}, trials=())
    book.report("b", paths={"chat": REWORDED}, trials=("chat",))
    assert delivery.channel_states(book.state, settings(), PEERS, 0.0)["chat"].on_trial == {"b"}


def test_an_earlier_row_has_its_trials_only_in_its_paths() -> None:
    book = at_gate(Book(), BEFORE)
    book.report("b", paths={"chat": "half-open: timed out", "mail": "open: timed out"}, trials=("chat",))
    row = book.state.row("b")
    assert row.trials is UNSET
    assert [name for name in ("chat", "mail", "pager") if row.allows_trial(name)] == ["chat"]


def test_a_peer_that_is_gone_keeps_no_values() -> None:
    book = at_gate(Book(), MEANINGS_SINCE)
    book.report("b", unhealthy_reason="x", trouble=PeerTrouble.UPLINK, paths={"chat": "x"}, trials=("chat",))
    book.must("a", Gone(epoch=1, peer="b", peer_session=book.state.row("b").session))
    assert (book.state.row("b").stored_trouble, book.state.row("b").trials) == (UNSET, UNSET)


# Votes and evidence


def voted(opinion: Opinion, *, is_doubted: bool = True, **fields: object) -> Vote:
    """The vote that peer a lists after such results. `is_doubted`: another peer sees the service down."""
    watch = Watch("web", target=DnsTarget(name="example.com", compare=not is_doubted))
    watch.others_see({"web": down()} if is_doubted else {}, "b")
    for _ in range(3):
        watch.vantage.take(replace(result("web", opinion, at_boot=watch.boot), **fields), watch.now)
    watch.checked()
    return read_back(watch.vote("web"))


FAILED_BACK = {"text": "failed back: primary answers", "has_failed_back": True}
VOTES = [
    (UP, {}, VoteMeaning()),
    (DOWN, {}, VoteMeaning()),
    (DEGRADED, {"facts": {"finding": "standby_down"}}, VoteMeaning()),
    (UP, FAILED_BACK, VoteMeaning(has_failed_back=True)),
    (DEGRADED, {"facts": {"finding": "standby_down"}, **FAILED_BACK}, VoteMeaning(has_failed_back=True)),
    (UP, {"facts": {"steady_answer": "192.0.2.1"}, "is_doubted": False}, VoteMeaning(dns_answer="192.0.2.1")),
]


@pytest.mark.usefixtures("no_parsers")
@pytest.mark.parametrize(("opinion", "fields", "meaning"), VOTES)
def test_a_vote_stores_its_meaning(opinion: Opinion, fields: dict, meaning: VoteMeaning) -> None:
    vote = voted(opinion, **fields)
    assert (vote.opinion, bool(vote.text)) == (opinion, True)
    assert replace(vote, text=REWORDED).meaning == meaning


def test_a_down_vote_is_no_larger() -> None:
    assert voted(DOWN).stored_meaning is UNSET


def evidence() -> tuple[Evidence, ...]:
    """Peer a is not counted, b has stopped responding after a down vote, and c is up."""
    book = Book()
    book.join("a")
    book.report("b", {"web": down()})
    seen = view("c", unlinked_boot={"b": 100.5})
    return tuple(map(read_back, evaluate.evidence(service("web"), book.state, seen, instant(101.0))))


LAST = VoteMeaning(is_last=True, last_failure="refused")


@pytest.mark.usefixtures("no_parsers")
def test_evidence_stores_its_meaning() -> None:
    seen = tuple(replace(vote, text=REWORDED) for vote in evidence())
    assert [vote.stored_meaning for vote in seen] == [None, LAST, None]
    assert (wording.cause(seen), wording.unresponsive_peers(seen, settings())) == ("refused", {"b"})
