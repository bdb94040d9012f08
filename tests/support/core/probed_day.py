"""A Day whose votes come from the probes of three real vantage points."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace
from support.core.alerter import STEP_S
from support.core.builders import PEERS, instant
from support.core.day import FILE, Day
from support.probes.vantage import DEGRADED, DOWN, UP, result

from watchtower.core.model import ResultKind
from watchtower.probes.health import Reach
from watchtower.probes.votes import Vantage


class ProbedDay(Day):
    """The peers probe `shop` every 30 s, ten seconds apart. `probes` counts them, with the extra ones."""

    def __init__(self, text: str = FILE) -> None:
        super().__init__(text)
        self.look_ahead_s, self.probes = 0.0, 0
        self.is_slow, self.failure = False, ResultKind.STATUS
        self._fails: Callable[[str], bool] = lambda _peer: False
        shop = {"shop": self.settings.services["shop"]}
        probe = replace(self.settings.probe, after_boot_s=0.0)
        self._vantages = {
            peer: Vantage(replace(self.settings, me=peer, services=shop, probe=probe), instant(0.0))
            for peer in PEERS
        }
        self._scheduled_s = {peer: 10.0 * place for place, peer in enumerate(PEERS)}
        self._recheck_s = dict.fromkeys(PEERS, 0.0)
        self.run(30)

    def run(self, for_s: float, fails: Callable[[str], bool] = lambda _peer: False) -> list[str]:
        """Like `be`. `fails` says whether the next probe of a peer does."""
        self._fails = fails
        return self.be("up", for_s)

    def _inputs(self) -> tuple[object, ...]:
        return (self.now_s,)

    def _is_idle_at(self, _later) -> bool:
        return False

    def _report(self, book, now) -> None:
        for peer, vantage in self._vantages.items():
            vantage.note_reference(Reach.REACHED, now.boot, "the other peers")
            is_scheduled = now.boot >= self._scheduled_s[peer]
            self._scheduled_s[peer] += 30.0 * is_scheduled
            if vantage.others_suspect(book.state, now) or is_scheduled or now.boot >= self._recheck_s[peer]:
                recheck = vantage.take(self._probe(peer, now.boot), now)
                self._recheck_s[peer] = now.boot + max(recheck.in_s, STEP_S) if recheck else float("inf")
            if report := vantage.report(book.state, now, book.state.row(peer).boot_id, {}):
                book.must(peer, report)

    def _probe(self, peer: str, boot: float):
        self.probes += 1
        if self._fails(peer):
            return result("shop", DOWN, kind=self.failure, text="HTTP 503", at_boot=boot)
        if self.is_slow:
            return replace(result("shop", DEGRADED, text="took 2 s", at_boot=boot), conditions=("time",))
        return result("shop", UP, at_boot=boot)
