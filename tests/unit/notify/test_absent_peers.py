"""What an alert says of a peer that does not answer, and where its links lead."""

from __future__ import annotations

from msgspec.structs import replace
from support.core.builders import Book, down, instant, service, view
from support.notify import builders as made

from watchtower.core.model import Level, PeerRow, State, Verdict
from watchtower.core.verdicts import evaluate
from watchtower.notify.messages import wording
from watchtower.notify.messages.render import render

NOW = instant(102.0)


def linked(state: State, **fields) -> set[str]:
    return {link.peer for link in render(made.notification(**fields), state, made.settings()).links} - {""}


def test_the_last_vote_of_a_dead_peer_is_marked() -> None:
    book = Book()
    book.fails("shop", "ac")
    dead = {"peer/b": evaluate.remember(None, Verdict(level=Level.DOWN, reason=""), NOW)}
    for peer_view in (view(unlinked_boot={"b": 101.0}), view(held_verdicts=dead)):
        seen = evaluate.evidence(service("shop"), book.state, peer_view, NOW)
        assert (seen[1].opinion, seen[1].text) == ("unknown", "not responding; its last vote was up")
        assert linked(made.state(), notice_evidence=seen) == {"a", "c"}


def test_a_peer_that_reports_without_a_link_is_alive() -> None:
    seen = evaluate.evidence(service("shop"), Book().state, view(unlinked_boot={"b": 99.0}), NOW)
    assert seen[1].opinion == "up"


def test_a_failure_that_a_dead_peer_saw_remains_evidence() -> None:
    book = Book()
    book.fails("shop", "bc")
    seen = evaluate.evidence(service("shop"), book.state, view(unlinked_boot={"b": 101.0}), NOW)
    assert seen[1].text == "refused (its last vote; the peer is not responding)"
    assert (wording.score(seen), wording.cause(seen)) == ("2/3 peers", "refused")


def test_links_lead_to_peers_that_answer() -> None:
    book = Book()
    assert linked(book.state) == {"a", "b"}
    for change in (
        {"peers": {"b": PeerRow(session=2)}},
        {"peers": {"b": PeerRow(leaving_until_wall=1.0)}},
        {"peers": {"a": PeerRow(votes={"peer/b": down()})}},
        {"members": ("a", "c")},
    ):
        assert linked(replace(book.state, **change)) == {"a", "c"}
    for peer, left in (("a", {"b", "c"}), ("b", {"c"}), ("c", {"a"})):
        book.opened(f"peer/{peer}")
        assert linked(book.state) == left
