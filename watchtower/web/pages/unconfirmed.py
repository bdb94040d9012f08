"""What the pages show of alerts without a majority, so that a message and the page behind its link agree."""

from __future__ import annotations

from functools import cached_property

from watchtower.core.dependencies import causes
from watchtower.core.model import Level
from watchtower.core.status import Snapshot
from watchtower.web.api.status import StatusDoc
from watchtower.web.api.unconfirmed import UnconfirmedDoc


class Unconfirmed:
    """The unconfirmed statuses for one page. Each part is computed only if the page shows it."""

    def __init__(self, snap: Snapshot, status: StatusDoc) -> None:
        self._snap, self._status = snap, status

    @cached_property
    def by_name(self) -> dict[str, UnconfirmedDoc]:
        """All of them, the most urgent first."""
        return {one.service: one for one in self._status.unconfirmed}

    @cached_property
    def cards(self) -> list[UnconfirmedDoc]:
        """All but the muted dependents, which are listed with their cause."""
        known = self.by_name
        return [one for one in known.values() if not one.muted or known.keys().isdisjoint(one.causes)]

    def affected(self, subject: str) -> causes.AffectedServices:
        """The dependents of a subject."""
        return causes.impact_among(self._failing, self._snap.settings, subject)

    @cached_property
    def _failing(self) -> set[str]:
        levels = causes.failing(self._snap.state.incidents.values())
        levels |= {name: one.level for name, one in self.by_name.items()}
        return {name for name, level in levels.items() if level is not Level.UP}

    @property
    def other_senders(self) -> list[str]:
        """The peers that may be alerting alone. A shared URL can lead from their messages to this peer."""
        if self._status.founding or self._snap.settings.cluster.without_quorum.policy != "alert":
            return []
        return [peer.name for peer in self._status.peers if peer.link is False]
