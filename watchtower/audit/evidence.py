"""The input of the audit rules: the dependency map and the known facts about its parts. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import date
from functools import cached_property
from typing import Final

from msgspec import Struct

from watchtower.audit.findings import Proof, Unproven
from watchtower.core.dependencies import redundancy
from watchtower.core.dependencies.dependency_map import DependencyMap, Loss
from watchtower.core.diagnostics.uplinks import Uplinks
from watchtower.core.formatting import clean, rfc3339
from watchtower.core.model import Result
from watchtower.core.probing.redundancy import RedundancyLoss
from watchtower.core.records.chaos import Run, RunOutcome, conclusive_runs, deciding_runs
from watchtower.core.schema.parts import Part
from watchtower.core.settings import Service, Settings

QUARTER_DAYS: Final = 92
"""The longest quarter, so that a review on the same day of each quarter is never late."""
NAMES_MAX: Final = 8
"""The maximum number of names listed in one sentence."""
_PLACEHOLDER: Final = re.compile(
    r"\W*(?:$|(?:todo|tbd|none yet|not yet|no mitigation)\b"
    r"|(?:none|no|nothing|false|n/a|unknown|planned)(?:$|[.,:;!)]| \W))",
    re.IGNORECASE,
)


def is_mitigated(part: Part) -> bool:
    """Whether the part has a mitigation. Placeholders such as `none` do not count."""
    return not _PLACEHOLDER.match(part.mitigation)


def proofs_of(runs: Sequence[Run], settings: Settings) -> dict[str, Proof | Unproven]:
    """The latest experiment result for each part.

    A run that broke several parts blames none of them alone.
    """
    unproven = {
        part: Unproven(on=started[:10], by=run.experiment, reason=clean(reason).removesuffix("."))
        for run in conclusive_runs(sorted(runs, key=lambda run: run.started_wall)).values()
        if run.experiment in settings.chaos and (started := rfc3339(run.started_wall))
        if (reason := run.why_unproven)
        for part in run.broken
    }
    return unproven | {
        part: Proof(
            on=started[:10],
            by=run.experiment,
            held=run.outcome is RunOutcome.HELD,
            fell=tuple(map(clean, run.fell)) if len(run.broken) == 1 else (),
        )
        for part, run in deciding_runs(runs, settings.chaos).items()
        if (started := rfc3339(run.started_wall))
    }


class Evidence(Struct, frozen=True, kw_only=True, dict=True):
    """The dependency map and the other facts known on `today`.

    `settings` is None when only a map file is audited.
    `results` holds probe results. `lost` gives the reason for each service that has lost its redundancy.
    `uplinks` holds the nameservers and proxies of the peers that have reported them.
    `failing_over` names the parts that require automatic failover, for use when `settings` is None.
    """

    map: DependencyMap
    today: date
    settings: Settings | None = None
    results: Mapping[str, Result] = {}
    lost: Mapping[str, str] = {}
    proofs: Mapping[str, Proof | Unproven] = {}
    uplinks: Mapping[str, Uplinks] = {}
    failing_over: frozenset[str] = frozenset()

    def service(self, name: str) -> Service | None:
        """The probed service of that name, if there is one."""
        return self.settings.services.get(name) if self.settings else None

    @cached_property
    def losses(self) -> Mapping[str, Loss]:
        """All single failures, from one pass over the map."""
        return self.map.single_failures()

    def services_lost(self, name: str) -> Loss:
        """The services that go down or degrade when a part or a shared cause fails."""
        loss, parts = self.losses.get(name, Loss()), self.map.parts
        return Loss(
            down=tuple(one for one in loss.down if parts[one].is_service),
            degraded={one: text for one, text in loss.degraded.items() if parts[one].is_service},
        )

    def fact(self, part: Part, field: str) -> float | str | None:
        """The value that the part's probe measured for `field`, if any."""
        return self.results[part.name].facts.get(field) if self.is_measured(part) else None

    def is_measured(self, part: Part) -> bool:
        """Whether the part was probed in a way that would show its replicas."""
        if part.name not in self.results or part.kind not in redundancy.REPLICATED_PROBES:
            return False
        service, facts = self.service(part.name), self.results[part.name].facts
        has_hidden_standby = part.fails_over and service is not None and redundancy.is_in_rds(service)
        return facts.get("finding") in tuple(RedundancyLoss) or not (part.resource or has_hidden_standby)

    def demands_failover(self, part: Part) -> bool:
        """Whether a condition of the part fails unless its failover is automatic."""
        service = self.service(part.name)
        return redundancy.demands_failover(service) if service else part.name in self.failing_over

    def demands_zones(self, part: Part) -> bool:
        """Whether a condition of the part fails if all its members are in one zone."""
        service = self.service(part.name)
        return service is not None and redundancy.demands_zones(service)

    def is_redundant(self, part: Part) -> bool:
        """Whether a replica takes over automatically. Measurements override the configuration."""
        if part.name in self.lost or self.fact(part, "replicas") == 0:
            return False
        if part.resource in self.results or part.resource in self.lost:
            return self.is_redundant(self.map.parts[part.resource])
        failover = self.fact(part, "failover")
        may_be_managed = part.kind in redundancy.MANAGED_PROBES and not self.demands_failover(part)
        if not failover or (failover == "manual" and may_be_managed):
            return redundancy.is_redundant(part)
        return failover == "automatic"

    def proof(self, part: Part) -> Proof | None:
        """The newer of the last experiment and the `proven:` date. A future date is ignored."""
        latest = self.proofs.get(part.name)
        found = [latest] if isinstance(latest, Proof) else []
        if part.proven and not self.is_ahead(part.proven):
            found.append(Proof(on=part.proven.isoformat()))
        if not found and part.resource:
            inherited = self.proof(self.map.parts[part.resource])
            return inherited if inherited and inherited.held else None
        return max(found, key=lambda proof: proof.on, default=None)

    def why_unproven(self, part: Part) -> str:
        """Why an experiment on the part passed without a proof, or ""."""
        run = self.proofs.get(part.name) or self.proofs.get(part.resource)
        return f"{run.by} passed on {run.on}, but {run.reason}" if isinstance(run, Unproven) else ""

    def is_overdue(self, day: date) -> bool:
        """Whether `day` is more than a quarter ago."""
        return (self.today - day).days > QUARTER_DAYS

    def is_ahead(self, day: date) -> bool:
        """Whether `day` has not begun in any time zone."""
        return (day - self.today).days > 1
