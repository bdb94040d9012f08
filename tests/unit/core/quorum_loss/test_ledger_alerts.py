"""What the ledger's messages mean for an unconfirmed alert."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

from support.core.alerter import Alerter
from support.core.builders import WALL

from watchtower.core.quorum_loss.incidents import LedgerAlerts
from watchtower.core.status import UnconfirmedAlert

FILE = """
notify: {hook: {url: "json://hook.test", format: alertmanager}}
services: {web: "http://web.test"}
"""


def test_a_later_summary_ends_an_alert_in_alertmanagers_json() -> None:
    with TemporaryDirectory() as folder:
        it = Alerter(Path(folder), FILE)
    it.broken, it.down = {"hook"}, {"web"}
    it.until(6).down.clear()
    it.until(10).broken.clear()
    assert "10 -web" in it.until(12).received()
    ledger = LedgerAlerts(it.book.state, frozenset(), {"hook"})
    for at_s, has_ended in ((9, True), (12, False)):
        fields = {"id": "1", "by": "c", "channel": "hook", "taken_by": "hook", "subjects": ("web",)}
        assert ledger.contradicts("web", UnconfirmedAlert(**fields, at_wall=WALL + at_s)) is has_ended
