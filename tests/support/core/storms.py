"""A storm in virtual time: the real passes, ledger, claims and messages of an alerter, without any I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import count

from msgspec.structs import replace
from support.core.builders import PEERS, Book, down, instant
from support.core.checked_passes import agenda_pass

from watchtower.core import commands as c
from watchtower.core.agenda import Agenda
from watchtower.core.ledger.batches import rounds
from watchtower.core.model import NoticeKind, Outcome
from watchtower.core.settings import Settings
from watchtower.core.verdicts.observer import Observer
from watchtower.core.view import View, listen
from watchtower.notify.delivery.claims import Claims, Sending
from watchtower.notify.delivery.recorder import Ending
from watchtower.notify.messages.render import render

STEP_S = 0.25


class Storm:
    """Peer `a` is the alerter. Its decisions reach the log after the claims of the same step."""

    def __init__(self, settings: Settings) -> None:
        self.settings, self.book, self.boot = settings, Book(), 100.0
        self.broken: set[str] = set()
        self.sent: dict[tuple[str, NoticeKind], dict[str, float]] = {}
        """By channel and kind, when each service was first notified."""
        self.messages = 0
        self._view, self._observer, self._agenda = View(me="a", started_boot=self.boot), Observer(), Agenda()
        self._claims = {peer: Claims(peer, map(f"{peer}{{}}".format, count()).__next__) for peer in PEERS}
        self.run(20.0)

    def vote(self, names: Iterable[str], *, is_down: bool = True) -> None:
        """All peers report these services as down, or as up."""
        wall = instant(self.boot).wall
        votes = dict.fromkeys(names, down(wall) if is_down else None)
        for peer in PEERS:
            self.book.report(peer, votes, full=False, at_wall=wall)

    def got(self, channel: str, kind: NoticeKind = NoticeKind.FIRING) -> dict[str, float]:
        """The services of which the channel was notified, each with the time."""
        return self.sent.setdefault((channel, kind), {})

    def run(self, for_s: float, until: Callable[[], bool] = lambda: False) -> float:
        """Returns how long it ran."""
        began = self.boot
        while self.boot < began + for_s and not until():
            self._step()
        return self.boot - began

    def _step(self) -> None:
        self.boot += STEP_S
        if self.boot % 5 == 0:
            self.vote(())
        book, now, state = self.book, instant(self.boot), self.book.state
        view = listen(self._view, state, now)
        self._view = replace(view, held_verdicts=self._observer.observe(state, self.settings, view, now))
        decided = agenda_pass(self._agenda, state, self.settings, self._view, now)
        for peer in PEERS:
            self._dispatch(peer)
        for command in (one for some in rounds(decided) for one in some):
            c.encode(book.entry("a", command))  # raises if it is too long
            book.do("a", command)

    def _dispatch(self, peer: str) -> None:
        """Send and settle the claimed messages, then claim the next ones."""
        book, claims, now = self.book, self._claims[peer], instant(self.boot)
        while True:
            orders = claims.step(book.state, book.state.row(peer).session, self.settings, now)
            for order in orders.sends:
                claims.end_attempt(order, Ending(outcome=self._send(order), detail=""), now)
            for command in (*orders.settles, *orders.claims):
                claims.note_answer(command, book.do(peer, command), now)
            if orders.claims or not (orders.sends or orders.settles):
                return

    def _send(self, order: Sending) -> Outcome:
        item, state = order.item, self.book.state
        render(item, state, self.settings)
        if item.channel in self.broken:
            return Outcome.REJECTED
        self.messages += 1
        for part in [state.notifications[key] for key in item.members if key in state.notifications] or [
            item
        ]:
            kind = item.kind if item.kind is NoticeKind.MISSED else part.kind
            self.got(item.channel, kind).setdefault(part.service, self.boot)
        return Outcome.ACCEPTED
