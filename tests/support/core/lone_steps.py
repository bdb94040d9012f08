"""Single steps of peer a without a sender, for tables of what its messages and pages show."""

from __future__ import annotations

from typing import Any

from support.core.builders import WALL, down, instant, view
from support.core.lone_peer import ALONE, config

from watchtower.core.alerting.context import Context
from watchtower.core.model import State
from watchtower.core.quorum_loss.context import StepContext
from watchtower.core.quorum_loss.incidents import LedgerAlerts, LocalIncidents
from watchtower.core.quorum_loss.scope import Scope
from watchtower.core.quorum_loss.turns import SenderTurns
from watchtower.core.records.prometheus import Alert
from watchtower.core.settings import Settings
from watchtower.core.status import ClusterStatus, OwnVotes

DISK = "alert/Disk/0123456789abcdef"
WARNING = Alert(
    labels={"alertname": "Disk", "severity": "warning"},
    annotations={"summary": "Disk full"},
    starts_wall=WALL - 50,
    ends_wall=WALL + 900,
    received_wall=WALL,
)


class Steps:
    """The private incidents on top of one ledger."""

    def __init__(self, state: State | None = None, wanted: Settings | None = None) -> None:
        self._state, self._settings = state or State(), wanted or config()
        self._incidents, self._turns = LocalIncidents(), SenderTurns("a", WALL, None)

    def at(self, boot: float, *fails: str, status: ClusterStatus = ALONE, **votes: Any) -> StepContext:
        """The step in which these subjects have failed since WALL, and all other services are up."""
        up = frozenset(self._settings.services.keys() - fails)
        own = OwnVotes(**{"down": dict.fromkeys(fails, down()), "up": up, **votes})
        context = Context(self._state, self._settings, view(), instant(boot))
        self._turns.observe(context, status, own, ())
        if not status.has_quorum:
            self._incidents.advance(context, own)
        return StepContext(
            context=context,
            status=status,
            own=own,
            ledger=LedgerAlerts(self._state, frozenset()),
            incidents=self._incidents,
            turns=self._turns,
            primary="chat",
            scope=Scope(),
            is_unstable=False,
        )
