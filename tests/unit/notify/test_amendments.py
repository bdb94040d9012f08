"""Edits and replies of a Slack bot: what is due by the real ledger, who sends it, and when."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, notice
from support.notify import builders
from support.notify.samples import outage

from watchtower.core import commands as c
from watchtower.core.ledger.incidents import TIMELINE_KEPT
from watchtower.core.ledger.pagers import group_page
from watchtower.core.model import (
    Acknowledgement,
    Course,
    Instant,
    Level,
    Muted,
    MuteReason,
    NoticeKind,
    Notification,
    Outcome,
)
from watchtower.core.settings import ChannelTemplate
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert
from watchtower.notify.delivery import amendment_queue, amendments
from watchtower.notify.delivery.amendment_queue import INHERITED_S, LATE_S, AmendmentQueue
from watchtower.notify.delivery.recorder import Ending
from watchtower.notify.delivery.transport import apply_template
from watchtower.notify.formats.layout import layout_of
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.message import ACKNOWLEDGED, Message, Tone
from watchtower.notify.providers.slack.blocks import slack_payload

SETTINGS = builders.settings({"chat": "slack://xoxb-1/#ops"})
ACCEPTED = Ending(outcome=Outcome.ACCEPTED, detail="")
RECEIPT = "C0123ABCDEF/1.2"


class Peer:
    """The queue of one process. `unsure`: for each attempt, whether it had to read the thread first."""

    def __init__(self, book: Book, name: str = "a", boot: float = 100.0) -> None:
        self.book, self.name, self.boot = book, name, boot
        self.queue = AmendmentQueue(name)
        self.settings = SETTINGS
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
            self.queue.observe(state, state.row(self.name).session, self.settings, self.now, {})
            while job := self.queue.take(self.settings, self.now, ()):
                sent.append(amendments.describe(job.amendment, state, self.settings))
                self.unsure.append(job.may_exist)
                self.queue.end_attempt(job, ending, self.now)
        return sent


def deliver(book: Book, item: Notification, by: str = "a", receipt: str = RECEIPT) -> Notification:
    """Slack accepts it."""
    assert book.claim(item, by, policy_rev=book.state.policy_rev).ok
    assert book.settle(item, Outcome.ACCEPTED, by=by, receipt=receipt).ok
    return item


def end(book: Book, name: str = "web") -> None:
    """Close the incident without a recovery."""
    book.must(book.state.lease.holder, book.closing(name, notice=None, policy_rev=book.state.policy_rev))


def acknowledge(book: Book, incident: int = 1, note: str = "on it", at_s: float = 50) -> None:
    """At a peer that is not the alerter."""
    ack = Acknowledgement(by="Jane", note=note, at_wall=WALL + at_s)
    book.must("c", c.Acknowledge(incident=incident, ack=ack, by="Jane", at_wall=ack.at_wall))


def withdraw(book: Book, incident: int = 1) -> None:
    """By somebody else. Only an incident with a course records that, and the alerter gives each one."""
    known = book.state.incidents
    book.state = replace(book.state, incidents=known | {incident: replace(known[incident], course=Course())})
    book.must("c", c.Acknowledge(incident=incident, ack=None, by="Joe", at_wall=WALL + 60))


def mute(book: Book, text: str) -> None:
    """The alerter records a silence, or its end."""
    muted, state = Muted(why=MuteReason.SILENCED, text=text) if text else None, book.state
    book.must(
        "a",
        c.Mute(
            epoch=state.lease.epoch, incident=1, muted=muted, at_wall=WALL + 70, policy_rev=state.policy_rev
        ),
    )


def actions(message: Message) -> set[str]:
    """What its links offer to do."""
    layout = layout_of(message)
    links = filter(None, (layout.button, *layout.links, *layout.spare_links))
    return {link.label.split()[0] for link in links} & {"Acknowledge", "Silence"}


@pytest.fixture
def peer() -> Peer:
    """The alerter, after a bot has posted the alert of `web`."""
    made = Peer(Book())
    deliver(made.book, *made.book.opened())
    assert made.run() == []
    return made


def test_an_acknowledgement_is_one_reply_by_one_peer(peer: Peer) -> None:
    acknowledge(peer.book, note="on it <!channel>")
    edit, reply = peer.run()
    assert "<!channel>" not in str(slack_payload(edit, is_bot=True))
    shown = str(slack_payload(reply, is_bot=True))
    assert ("Jane" in shown, "on it" in shown, "<!channel>" in shown) == (True, True, False)
    assert (reply.opened.receipt, peer.unsure) == (RECEIPT, [False, False])
    assert Peer(peer.book, "b").run() == []


@pytest.mark.parametrize("is_pruned", [False, True])
def test_the_end_needs_no_recovery(peer: Peer, is_pruned: bool) -> None:
    (first,) = peer.book.items(1)
    end(peer.book)
    if is_pruned:
        peer.book.state = replace(peer.book.state, notifications={}, incidents={})
    (edit,) = peer.run()
    assert (edit.tone, edit.delivery_id, edit.opened.receipt) == (Tone.SUCCESS, first.id, RECEIPT)


def delivered_digest(book: Book) -> Notification:
    """A digest of new alerts of api and db, which chat has accepted."""
    members = tuple(book.opened(name)[0].id for name in ("api", "db"))
    draft = book.draft("chat", "*", "1", NoticeKind.DIGEST)
    book.must("a", c.Coalesce(epoch=book.state.lease.epoch, draft=draft, members=members, at_wall=WALL))
    deliver(book, book.state.notifications[draft.id])
    return book.state.notifications[draft.id]


def test_a_digest_is_a_thread_and_ends_with_its_last_incident(peer: Peer) -> None:
    book = peer.book
    digest = delivered_digest(book)
    end(book, "api")
    acknowledge(book, 3)
    assert [(one.kind, one.opened.delivery_id) for one in peer.run()] == [
        ("digest", digest.id),
        ("acknowledged", digest.id),
    ]
    end(book, "db")
    (edit,) = peer.run()
    assert (edit.tone, edit.delivery_id, len(edit.members)) == (Tone.SUCCESS, digest.id, 2)


def test_a_digest_stays_red_while_the_incident_of_a_retracted_alert_is_open(peer: Peer) -> None:
    book = peer.book
    digest = delivered_digest(book)
    book.must("a", c.Retract(ids=digest.members[1:], at_wall=WALL))
    end(book, "api")
    (edit,) = peer.run()
    assert (edit.tone, edit.notes, len(edit.members)) == (Tone.FAILURE, ("1 of 2 ended",), 2)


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
        edit, reply = peer.run()
        assert (edit.delivery_id, edit.is_unconfirmed, reply.kind) == ("u1", True, "acknowledged")
        assert "Acknowledged by Jane" in plain(edit)
        assert "Other peers may report the same." in plain(edit)
        end(peer.book, "shop")
    else:
        peer.queue.notified("spare", replace(down, id="u2", content=Content.RESOLVED), "", peer.now)
    (edit,) = peer.run()
    assert (edit.state, edit.delivery_id) == ("RECOVERED", "u1")
    assert "Was: HTTP 503\nBegan: " in plain(edit)


def test_a_waiting_reply_that_moves_to_the_thread_of_the_ledger_is_left_to_the_alerter() -> None:
    peer = Peer(book := Book(), "b")
    alert = UnconfirmedAlert(id="u1", by="b", channel="chat", subjects=("shop",), at_wall=WALL)
    down = Outgoing(id="u1", content=Content.DOWN, channels=("chat",), alerts=(alert,), subjects=("shop",))
    peer.queue.notified("chat", replace(down, incidents=(outage("shop"),)), "C0123ABCDEF/1.1", peer.now)
    (confirmed,) = book.opened("shop")
    acknowledge(book)
    peer.run(5, Ending(outcome=Outcome.REJECTED, detail="", retry_after_s=30))
    deliver(book, confirmed)
    peer.run(1)
    mute(book, "silenced by Jane")
    in_thread = {
        sender.name: [one.kind for one in sender.run(60) if one.opened.receipt == RECEIPT]
        for sender in (Peer(book, "a"), peer)
    }
    assert (in_thread["a"].count("acknowledged"), in_thread["b"]) == (1, [])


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


def test_the_message_follows_acknowledgement_and_withdrawal(peer: Peer) -> None:
    acknowledge(peer.book)
    (edit,) = peer.run(1)
    assert (edit.tone, actions(edit), plain(edit).count("Acknowledged by Jane")) == (
        Tone.INFO,
        {"Silence"},
        1,
    )
    peer.run()
    withdraw(peer.book)
    edit, reply = peer.run()
    assert (edit.tone, actions(edit)) == (Tone.FAILURE, {"Acknowledge", "Silence"})
    assert edit.notes == ("No longer acknowledged: withdrawn by Joe",)
    assert reply.subject == "Acknowledgement withdrawn by Joe: web"
    acknowledge(peer.book, at_s=80)
    assert ["Acknowledged by Jane" in one.subject + plain(one) for one in peer.run()] == [True, True]


def test_the_message_follows_silences_also_after_a_late_restart(peer: Peer) -> None:
    for until in ("14:00", "15:00"):
        mute(peer.book, f"silenced by Jane until {until}")
        assert [one.notes for one in peer.run()] == [(f"Silenced by Jane until {until}",)]
    mute(peer.book, "")
    for sender in (peer, Peer(peer.book, boot=2 * INHERITED_S)):
        assert [(one.tone, one.notes) for one in sender.run()] == [(Tone.FAILURE, ())]


def test_an_edit_on_a_fallback_still_says_why_the_alert_is_there() -> None:
    peer = Peer(book := Book())
    alert = replace(book.draft("chat", "web", "1"), notice=replace(notice(Level.DOWN), instead_of="duty"))
    book.must("a", book.opening(drafts=(alert,)))
    deliver(book, *book.items(1))
    mute(book, "silenced by Jane")
    assert [one.notes for one in peer.run()] == [("Silenced by Jane", "Sent here instead of duty.")]


def test_no_template_hides_the_state(peer: Peer) -> None:
    channel = replace(SETTINGS.channels["chat"], template=ChannelTemplate(subject="Look", body="at this"))
    peer.settings = replace(SETTINGS, channels={"chat": channel})
    for act, words in ((acknowledge, "Acknowledged by Jane"), (end, "no longer monitored")):
        act(peer.book)
        assert words in str(slack_payload(apply_template(peer.run()[0], channel), is_bot=True))


def test_an_unanswered_edit_cannot_have_the_last_word(peer: Peer) -> None:
    acknowledge(peer.book)
    peer.run(1, Ending(outcome=Outcome.AMBIGUOUS, detail=""))
    end(peer.book)
    peer.run(int(LATE_S))
    assert ([one.tone for one in peer.run(200)], peer.unsure[-1]) == ([Tone.SUCCESS], True)


def test_acknowledging_many_is_one_edit_and_one_reply() -> None:
    peer = Peer(book := Book())
    members = tuple(book.opened(f"s{number}")[0].id for number in range(30))
    draft = book.draft("chat", "*", "1", NoticeKind.DIGEST)
    book.must("a", c.Coalesce(epoch=book.state.lease.epoch, draft=draft, members=members, at_wall=WALL))
    deliver(book, book.state.notifications[draft.id])
    for number in range(3, 31):
        acknowledge(book, number)
    edit, reply = peer.run()
    assert edit.notes[0].startswith("28 of 30 acknowledged by Jane")
    assert "Acknowledge" in actions(edit)
    assert reply.subject == "Acknowledged by Jane: s2, s3, s4 and 25 more"
    end(book, "s0")
    end(book, "s1")
    (edit,) = peer.run()
    assert edit.notes[1] == "2 of 30 ended"
    assert "Acknowledge" not in actions(edit)
    withdraw(book, 3)
    edit, reply = peer.run()
    assert "Acknowledge" in actions(edit)
    assert reply.subject == "Acknowledgement withdrawn by Joe: s2"
    withdraw(book, 4)
    ack = Acknowledgement(by="Ann", note="", at_wall=WALL + 90)
    book.must("c", c.AcknowledgeDigest(id=draft.id, ack=ack))
    edit, reply = peer.run()
    assert (actions(edit), reply.subject) == (set(), "Acknowledged by Ann: s2, s3")


def degraded_digest(count: int) -> tuple[Peer, str]:
    """The alerter, and the id of a digest of the services s1, s2 and so on."""
    peer = Peer(book := Book())
    for number in range(1, count + 1):
        alert = replace(book.draft("chat", f"s{number}", str(number)), notice=notice(Level.DEGRADED))
        book.must("a", book.opening(f"s{number}", level=Level.DEGRADED, drafts=(alert,)))
    draft, members = book.draft("chat", "*", "1", NoticeKind.DIGEST), tuple(book.state.notifications)
    book.must("a", c.Coalesce(epoch=book.state.lease.epoch, draft=draft, members=members, at_wall=WALL))
    deliver(book, book.state.notifications[draft.id])
    assert peer.run() == []
    return peer, draft.id


def test_acknowledge_all_counts_what_it_would_acknowledge() -> None:
    peer, _ = degraded_digest(4)
    book = peer.book

    def edited() -> tuple[set[str], tuple[str, ...]]:
        edit = peer.run()[0]
        return {one.name for one in edit.outline.links if "/a/digest/" in one.url}, edit.notes

    end(book, "s4")
    assert edited() == ({"Acknowledge all 3"}, ("1 of 4 ended",))
    book.must("a", book.shifting(Level.DOWN, "s3"))
    assert edited() == ({"Acknowledge the other 2"}, ("1 of 4 worsened or changed since", "1 of 4 ended"))
    acknowledge(book, 1)
    assert edited()[0] == {"Acknowledge the other one"}
    acknowledge(book, 2)
    assert edited()[0] == set()


def test_a_full_timeline_repeats_no_reply() -> None:
    peer, digest = degraded_digest(2)
    peer.book.must(
        "c", c.AcknowledgeDigest(id=digest, ack=Acknowledgement(by="Ann", note="", at_wall=WALL + 9))
    )
    assert len(peer.run()) == 2
    for text in ("silenced by Jane", "") * TIMELINE_KEPT:
        mute(peer.book, text)
    assert peer.run() == []


@pytest.mark.parametrize("reason", ["acknowledged by no broker", "acknowledgement withdrawn by the bank"])
def test_the_text_of_an_alert_is_no_acknowledgement(reason: str) -> None:
    peer = Peer(book := Book())
    book.must("a", book.opening(reason=reason))
    deliver(book, *book.items(1))
    for level in (Level.DEGRADED, Level.DOWN):
        book.must("a", book.shifting(level, reason=reason))
    assert peer.run() == []


def pager(book: Book, name: str = "a") -> Peer:
    """A peer whose channel is an on-call service."""
    made = Peer(book, name)
    channel = replace(SETTINGS.channels["chat"], schema="pagerduty", acknowledge=True)
    made.settings = replace(SETTINGS, channels={"chat": channel})
    return made


def test_pages_are_acknowledged_at_a_pace_after_an_outage_and_a_failover() -> None:
    book = Book()
    for number in range(1, 43):
        deliver(book, *book.opened(f"s{number}"), receipt="")
    for number in range(1, 43):
        acknowledge(book, number)
    first, second = pager(book), pager(book, "b")
    assert len(first.run(20, Ending(outcome=Outcome.REJECTED, detail="HTTP 403", is_permanent=True))) == 10
    assert second.run(1) == []
    assert (first.queue.unacknowledged(), second.queue.unacknowledged()) == ({"chat": "HTTP 403"}, {})
    withdraw(book, 1)
    end(book, "s2")
    first.boot += 30
    assert [len(first.run(seconds)) for seconds in (1, 40, 20, 60)] == [10, 20, 10, 0]
    assert first.queue.unacknowledged() == {}
    second.boot += 2 * INHERITED_S
    book.lease("b")
    assert sorted(one.incident for one in second.run(61)) == list(range(3, 43))


def test_a_shared_page_is_not_acknowledged_under_an_alert_that_is_about_to_join() -> None:
    """The alerter chose the page before the acknowledgement, and its choice is committed after it."""
    peer = pager(book := Book())
    web, db = (item for name in ("web", "db") for item in book.opened(name))

    def join(item: Notification) -> None:
        stored = book.item(deliver(book, item, receipt=""))
        on_page = replace(stored, notice=replace(stored.notice, page=group_page("first")))
        book.state = replace(book.state, notifications={**book.state.notifications, item.id: on_page})

    join(web)
    acknowledge(book, 1)
    assert peer.run(1) == []
    join(db)
    assert peer.run() == []
    acknowledge(book, 2)
    assert [one.thread for one in peer.run(4)] == [group_page("first")]


def test_a_page_that_another_peer_opened_without_a_majority_is_acknowledged() -> None:
    peer = pager(book := Book())
    alert = UnconfirmedAlert(
        id="u1", by="b", channel="mail", taken_by="chat", subjects=("web", "db"), at_wall=WALL
    )
    peer.queue.on_unconfirmed((alert,))
    for name in alert.subjects:
        book.opened(name)
    for number in (1, 2):
        assert peer.run() == []
        acknowledge(book, number)
    assert [one.thread for one in peer.run()] == [alert.thread]


def test_edits_that_wait_for_a_later_reading_say_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    """That holds even if the ledger prunes their incidents meanwhile."""
    texts, names = [], ("web", "db", "shop")
    for limit in (3, 1):
        monkeypatch.setattr(amendment_queue, "DERIVED_MAX", limit)
        book = Book()
        for name in names:
            deliver(book, book.opened(name)[0])
        peer = Peer(book)
        peer.run()
        for name in names:
            end(book, name)
        sent = peer.run(1)
        assert len(peer.queue._news) == 3 - limit
        book.state = replace(book.state, incidents={})
        texts.append(sorted((one.service, one.state, one.reason, one.at_wall) for one in sent + peer.run()))
    assert texts[0] == texts[1]
    assert len(texts[0]) == 3


@pytest.mark.parametrize(("boot", "replies"), [(100.0, 3), (100.0 + INHERITED_S, 0)])
def test_what_a_new_process_derives_late_may_have_been_sent(
    boot: float, replies: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(amendment_queue, "DERIVED_MAX", 1)
    book = Book()
    for item in [deliver(book, book.opened(name)[0]) for name in ("web", "db", "shop")]:
        acknowledge(book, item.incident)
    peer = Peer(book, boot=boot)
    assert sum(one.kind == ACKNOWLEDGED for one in peer.run(30)) == replies
    assert all(peer.unsure)


def test_a_page_of_its_own_is_acknowledged_while_a_storm_is_unread(monkeypatch: pytest.MonkeyPatch) -> None:
    """But not if the acknowledgement was withdrawn, which is unread too."""
    monkeypatch.setattr(amendment_queue, "DERIVED_MAX", 1)
    peer = pager(book := Book())
    for number in range(1, 31):
        deliver(book, *book.opened(f"s{number}"), receipt="")
    acknowledge(book, 30)
    assert [one.incident for one in peer.run(1)] == [30]
    acknowledge(book, 29)
    assert len(peer.run(1, Ending(outcome=Outcome.NOT_SENT, detail=""))) == 1
    withdraw(book, 29)
    assert peer.run(40) == []
