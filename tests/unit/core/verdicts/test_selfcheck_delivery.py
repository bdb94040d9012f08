"""Can an alert be delivered? Each reason why not, and cases that only resemble one."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import WALL, Book, instant, service, settings
from support.web.world import world

from watchtower.core.model import Attempt, ChannelRow, Level, Outcome, Stage
from watchtower.core.rules.channels import with_disabled
from watchtower.core.settings import Settings
from watchtower.core.status import Snapshot
from watchtower.core.verdicts.selfcheck import CUT_S, FAILING_S, channel_verdicts, nobody_reached
from watchtower.core.view import View, listen

CONFIG = settings(service("web"), channels={"chat": "", "mail": ""})


def seen(book: Book, boot: float = 100.0, config: Settings = CONFIG, **fields: Any) -> Snapshot:
    """The snapshot of a peer that has just begun to follow the ledger."""
    view = fields.pop("view", listen(View(me="a", started_boot=boot), book.state, instant(boot)))
    known = {"settings": config, "state": book.state, "now": instant(boot), "view": view, **fields}
    return replace(world().snap, **known)


def refused(book: Book, channel: str, at_wall: float, outcome: Outcome = Outcome.REJECTED) -> None:
    """An alert on that channel, and how its first attempt ended."""
    book.must("a", book.opening(f"for-{channel}-{at_wall}", (channel,), at_wall=at_wall))
    (item,) = book.items(book.state.last_incident)
    book.claim(item)
    book.settle(item, outcome, at_wall=at_wall + 1.0)


def test_one_working_channel_is_enough() -> None:
    """The failure of one channel is reported on the other."""
    book = Book()
    assert nobody_reached(seen(book)) == ""
    book.state = replace(book.state, channels={"chat": ChannelRow(trouble="404")})
    assert nobody_reached(seen(book)) == ""


def test_no_channel() -> None:
    """The file has no channel, or only misconfigured ones."""
    book = Book()
    assert nobody_reached(seen(book, config=settings(channels={}))) == "no channel is configured"
    disabled = with_disabled(settings(), settings().channels)
    assert nobody_reached(seen(book, config=disabled)) == "no channel works"
    book.state = replace(book.state, channels=dict.fromkeys(("chat", "mail"), ChannelRow(trouble="404")))
    assert nobody_reached(seen(book)) == "no channel works"


def test_channels_that_accept_nothing_for_a_minute() -> None:
    """A failure gets a grace period. A channel that accepts other messages meanwhile counts as working."""
    book = Book()
    refused(book, "chat", WALL)
    refused(book, "mail", WALL + 10.0)
    late_s = 10.0 + FAILING_S
    assert nobody_reached(seen(book, late_s)) == ""
    assert nobody_reached(seen(book, late_s + 1.0)) == "no channel works"
    refused(book, "mail", WALL + 20.0, Outcome.ACCEPTED)
    assert nobody_reached(seen(book, late_s + 1.0)) == ""


@pytest.mark.parametrize(
    ("outcome", "why"), [(Outcome.AMBIGUOUS, "no channel works"), (Outcome.REJECTED, "")]
)
def test_one_short_message_does_not_vouch_for_a_channel_that_loses_alerts(outcome: Outcome, why: str) -> None:
    """It does for a minute. A channel that rejects one message has at least answered."""
    book, config = Book(), settings(service("web"), channels={"chat": ""})
    (item,) = book.opened("web")
    refused(book, "chat", WALL + 20.0, Outcome.ACCEPTED)
    book.claim(item)
    book.settle(item, outcome, at_wall=WALL + 40.0)
    assert [nobody_reached(seen(book, boot + FAILING_S, config)) for boot in (20.0, 22.0)] == ["", why]


def test_without_a_majority_peers_notify_by_themselves() -> None:
    """What the ledger knows of the lease no longer counts, only whether a channel accepts anything."""
    book, made = Book(), world()
    peer_view = listen(View(me="a", started_boot=0.0), book.state, instant(0.0))
    alone = replace(made.snap.cluster, leader="", links={"b": False, "c": False})
    assert nobody_reached(seen(book, 900.0, view=peer_view, cluster=alone)) == ""
    unheard = seen(book, 900.0, view=peer_view, cluster=alone, is_notice_undelivered=True)
    assert nobody_reached(unheard) == "there is no majority, and no channel accepts messages from this peer"


def test_a_peer_that_does_not_know_the_latest_says_nothing_of_others() -> None:
    """It waits to be refilled; the lease that it remembers is an old one."""
    book = Book()
    peer_view = listen(View(me="c", started_boot=0.0), book.state, instant(0.0))
    waiting = replace(world().snap.cluster, quarantine="its data folder is empty")
    assert nobody_reached(seen(book, 60.0, view=peer_view, cluster=waiting)) == ""


def test_an_unreachable_channel_stays_down_when_its_first_attempts_are_forgotten() -> None:
    """The ledger keeps ten attempts. Those that are left may span less time than opened the incident."""
    book = Book()
    book.must("a", book.opening("web", ("chat",), at_wall=WALL))
    (item,) = book.items(book.state.last_incident)

    def level(first_s: float, now_s: float) -> Level | None:
        attempts = tuple(
            Attempt(number=n, peer=peer, outcome=Outcome.NOT_SENT, detail="", at_wall=WALL + first_s + n)
            for n, peer in enumerate("abc")
        )
        failed = replace(item, attempts=attempts, failures=len(attempts))
        state = replace(book.state, notifications={item.id: failed})
        verdict = dict(channel_verdicts(state, CONFIG, instant(now_s))).get("channel/chat")
        return verdict and verdict.level

    assert (level(0, CUT_S - 1), level(0, CUT_S)) == (None, Level.DOWN)
    book.must("a", book.opening("channel/chat", ("mail",), at_wall=WALL + CUT_S))
    assert level(2, CUT_S + 1) is Level.DOWN
    book.state = replace(book.state, channels={"chat": ChannelRow(accepted_wall=WALL + CUT_S)})
    assert level(2, CUT_S + 1) is Level.UP


RETRIED, CANCELLED = Stage.PENDING, Stage.CANCELLED
UNREACHED = {
    "it is still retried": ([(RETRIED, "abc", 0, 2, 0)], Level.DOWN),
    "nothing was tried after four seconds": ([(CANCELLED, "abc", 0, 2, 0)], None),
    "it was tried for 29 s": ([(CANCELLED, "abc", 0, 14.5, 0)], None),
    "it was tried for 30 s": ([(CANCELLED, "abc", 0, 15, 0)], Level.DOWN),
    "each peer ran into the timeout": ([(CANCELLED, "abc", 10, 10, 10)], Level.DOWN),
    "the senders were suspended": ([(CANCELLED, "abc", 40, 1, 40)], None),
    "one peer fails later": ([(CANCELLED, "abc", 0, 1, 0), (RETRIED, "a", 499, 1, 0)], None),
    "one peer failed later": ([(CANCELLED, "abc", 0, 1, 0), (CANCELLED, "a", 400, 1, 0)], None),
    "all peers failed twice": ([(CANCELLED, "abc", 0, 1, 0), (CANCELLED, "abc", 400, 1, 0)], Level.DOWN),
    "a new alert joins one that is retried": (
        [(RETRIED, "abc", 0, 1, 0), (RETRIED, "a", 499, 1, 0)],
        Level.DOWN,
    ),
}
"""For each notification: its stage, who failed, when first, how far apart, and how long each attempt took."""


@pytest.mark.parametrize(("notifications", "level"), UNREACHED.values(), ids=UNREACHED)
def test_a_channel_is_unreachable_after_half_a_minute_of_trying(notifications, level) -> None:
    """While nothing is tried on it, the channel may work again and nobody would know."""
    book = Book()
    book.must("a", book.opening("web", ("chat",), at_wall=WALL + 300))
    (item,) = book.items(book.state.last_incident)
    items = {}
    for stage, peers, first_s, every_s, took_s in notifications:
        walls = {peer: WALL + first_s + n * every_s for n, peer in enumerate(peers)}
        attempts = tuple(
            Attempt(number=n, peer=peer, outcome=Outcome.NOT_SENT, detail="", at_wall=wall, took_s=took_s)
            for n, (peer, wall) in enumerate(walls.items())
        )
        id_ = f"{item.id}{len(items)}"
        items[id_] = replace(item, id=id_, stage=stage, attempts=attempts, failures=len(attempts))
    state = replace(book.state, notifications=items)
    verdict = dict(channel_verdicts(state, CONFIG, instant(500.0))).get("channel/chat")
    assert (verdict and verdict.level) is level
