"""Edits and replies of a Slack bot: what is due by the real ledger, who sends it, and when."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book
from support.notify import builders
from support.notify.samples import outage

from watchtower.core import commands as c
from watchtower.core.model import Acknowledgement, Instant, NoticeKind, Notification, Outcome
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert
from watchtower.notify import amendments
from watchtower.notify.amendment_queue import INHERITED_S, AmendmentQueue
from watchtower.notify.message import Message, Tone
from watchtower.notify.recorder import Ending
from watchtower.notify.slack.blocks import slack_payload
from watchtower.notify.text_formats import plain

SETTINGS = builders.settings({"chat": "slack://xoxb-1/#ops"})
ACCEPTED = Ending(outcome=Outcome.ACCEPTED, detail="")
RECEIPT = "C0123ABCDEF/1.2"


class Peer:
    """The queue of one process. `unsure`: for each attempt, whether it had to read the thread first."""

    def __init__(self, book: Book, name: str = "a", boot: float = 100.0) -> None:
        self.book, self.name, self.boot = book, name, boot
        self.queue = AmendmentQueue(name)
        self.unsure: list[bool] = []

    @property
    def now(self) -> Instant:
        """Its clock."""
        return Instant(wall=WALL + self.boot, boot=self.boot)

    def run(self, seconds: int = 20, ending: Ending = ACCEPTED) -> list[Message]:
        """What it sends in that time, while the lease is renewed."""
        sent = []
        for _ in range(seconds):
            self.boot += 1
            state = replace(self.book.state, lease=replace(self.book.state.lease, renewals=int(self.boot)))
            self.queue.observe(state, state.row(self.name).session, SETTINGS, self.now, {})
            if job := self.queue.take(SETTINGS, self.now, ()):
                sent.append(amendments.describe(job.amendment, state, SETTINGS))
                self.unsure.append(job.may_exist)
                self.queue.ended(job, ending, self.now)
        return sent


def deliver(book: Book, item: Notification, by: str = "a", receipt: str = RECEIPT) -> Notification:
    """Slack accepts it."""
    assert book.claim(item, by, policy_rev=book.state.policy_rev).ok
    assert book.settle(item, Outcome.ACCEPTED, by=by, receipt=receipt).ok
    return item


def end(book: Book, name: str = "web") -> None:
    """Close the incident without a recovery."""
    book.must(book.state.lease.holder, book.closing(name, notice=None, policy_rev=book.state.policy_rev))


def acknowledge(book: Book, incident: int = 1, note: str = "on it") -> None:
    """At a peer that is not the alerter."""
    ack = Acknowledgement(by="Jane", note=note, at_wall=WALL + 50)
    book.must("c", c.Acknowledge(incident=incident, ack=ack, by="Jane", at_wall=ack.at_wall))


@pytest.fixture
def peer() -> Peer:
    """The alerter, after a bot has posted the alert of `web`."""
    made = Peer(Book())
    deliver(made.book, *made.book.opened())
    assert made.run() == []
    return made


def test_an_acknowledgement_is_one_reply_by_one_peer(peer: Peer) -> None:
    acknowledge(peer.book, note="on it <!channel>")
    (reply,) = peer.run()
    shown = str(slack_payload(reply, is_bot=True))
    assert ("Jane" in shown, "on it" in shown, "<!channel>" in shown) == (True, True, False)
    assert (reply.opened.receipt, peer.unsure) == (RECEIPT, [False])
    assert Peer(peer.book, "b").run() == []


@pytest.mark.parametrize("is_pruned", [False, True])
def test_the_end_needs_no_recovery(peer: Peer, is_pruned: bool) -> None:
    (first,) = peer.book.items(1)
    end(peer.book)
    if is_pruned:
        peer.book.state = replace(peer.book.state, notifications={}, incidents={})
    (edit,) = peer.run()
    assert (edit.tone, edit.delivery_id, edit.opened.receipt) == (Tone.SUCCESS, first.id, RECEIPT)


def test_a_digest_is_a_thread_and_ends_with_its_last_incident(peer: Peer) -> None:
    book = peer.book
    members = tuple(book.opened(name)[0].id for name in ("api", "db"))
    draft = book.draft("chat", "*", "1", NoticeKind.DIGEST)
    book.must("a", c.Coalesce(epoch=book.state.lease.epoch, draft=draft, members=members, at_wall=WALL))
    deliver(book, book.state.notifications[draft.id])
    end(book, "api")
    acknowledge(book, 3)
    assert [(one.kind, one.opened.delivery_id) for one in peer.run()] == [("acknowledged", draft.id)]
    end(book, "db")
    (edit,) = peer.run()
    assert (edit.tone, edit.delivery_id, len(edit.members)) == (Tone.SUCCESS, draft.id, 2)


def test_notifications_go_first_and_retry_after_holds_for_all(peer: Peer) -> None:
    acknowledge(peer.book)
    peer.book.must("a", peer.book.closing(policy_rev=1))
    _, recovery = peer.book.items(1)
    assert peer.run() == []
    deliver(peer.book, recovery)
    limited = Ending(outcome=Outcome.REJECTED, detail="", retry_after_s=30)
    assert [one.kind for one in peer.run(30, limited)] == ["acknowledged"]
    assert len(peer.run()) == 2


def test_a_successor_reads_first_and_leaves_what_is_old(peer: Peer) -> None:
    follower = Peer(peer.book, "b")
    acknowledge(peer.book)
    end(peer.book)
    assert follower.run() == []
    peer.book.lease("b")
    assert peer.run() == []
    for successor in (follower, Peer(peer.book, "b")):
        successor.run()
        assert successor.unsure == [True, True]
    assert Peer(peer.book, "b", boot=INHERITED_S + 100).run() == []


def test_the_peer_that_reaches_slack_amends() -> None:
    book = Book()
    (item,) = book.opened()
    book.claim(item)
    book.settle(item, Outcome.NOT_SENT)
    book.assign(item, "b")
    deliver(book, item, "b")
    end(book)
    assert [len(Peer(book, name).run()) for name in "abc"] == [0, 1, 0]


@pytest.mark.parametrize("is_taken_over", [False, True])
def test_an_unconfirmed_alert_ends_too(is_taken_over: bool) -> None:
    peer = Peer(Book(), "b")
    alert = UnconfirmedAlert(id="u1", by="b", channel="chat", subjects=("shop",), at_wall=WALL)
    down = Outgoing(id="u1", content=Content.DOWN, channels=("chat",), alerts=(alert,), subjects=("shop",))
    down = replace(down, incidents=(outage("shop"),))
    peer.queue.notified("chat", down, RECEIPT, peer.now)
    peer.book.fails("shop")
    assert peer.run() == []
    if is_taken_over:
        deliver(peer.book, *peer.book.opened("shop"), receipt="")
        acknowledge(peer.book)
        peer.book.recovers("shop")
        assert [one.kind for one in peer.run()] == ["acknowledged"]
        end(peer.book, "shop")
    else:
        peer.queue.notified("spare", replace(down, id="u2", content=Content.RESOLVED), "", peer.now)
    (edit,) = peer.run()
    assert (edit.state, edit.delivery_id) == ("RECOVERED", "u1")
    assert "Was: HTTP 503\nBegan: " in plain(edit)


def test_the_notice_of_a_flapping_majority_turns_green_only_when_that_is_stable() -> None:
    peer = Peer(Book(), "b")
    alert = UnconfirmedAlert(id="u1", by="b", channel="chat", subjects=("cluster",), at_wall=WALL)
    loss = Outgoing(
        id="u1", content=Content.NO_MAJORITY, channels=("chat",), alerts=(alert,), subjects=alert.subjects
    )
    peer.queue.notified("chat", replace(loss, is_unstable=True), RECEIPT, peer.now)
    assert peer.run(200) == []
    peer.boot += 45
    assert peer.run(290) == []
    assert [one.state for one in peer.run()] == ["RECOVERED"]
