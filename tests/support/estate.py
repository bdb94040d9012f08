"""The services of a large outage, for real and for simulated peers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

CAUSES: Final = 20
TEAMS: Final = 10
REPEAT_S: Final = 120


@dataclass(frozen=True)
class Estate:
    """Independent services, unless they `are_related` by dependencies and groups, and have reminders.

    In that case a third of them need one of CAUSES, which all need the first service. Another third are in
    the groups of TEAMS.
    """

    names: Sequence[str]
    are_related: bool = False

    @property
    def alerted(self) -> set[str]:
        """The services that no cause mutes."""
        return {name for number, name in enumerate(self.names) if "needs" not in self._keys(number)}

    @property
    def reminded(self) -> set[str]:
        """The services that get reminders of their own."""
        return {name for number, name in enumerate(self.names) if self.are_related and not self._keys(number)}

    def line(self, number: int, url: str) -> str:
        """The entry of a service in the file."""
        keys = self._keys(number)
        return f"{self.names[number]}: " + (f"{{url: '{url}', {keys}}}" if keys else url)

    def routes(self, *channels: str) -> str:
        """The section of the file that sends related services to the channels."""
        if not self.are_related:
            return ""
        notify = f"notify: [{', '.join(channels)}], repeat: {REPEAT_S}s"
        grouped = "match: {team: 't*'}, group_by: team, group_wait: 10s, group_interval: 30s"
        return f"routes: [{{{grouped}, {notify}}}, {{{notify}}}]"

    def _keys(self, number: int) -> str:
        if not self.are_related or number == 0:
            return ""
        if number <= CAUSES:
            return f"needs: {self.names[0]}"
        cause, team = self.names[1 + number % CAUSES], f"t{number % TEAMS}"
        return (f"needs: {cause}", f"labels: {{team: {team}}}", "")[number % 3]
