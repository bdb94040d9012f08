"""The faults of the built-in experiments, which each peer derives from the active run in the ledger.

No runner injects or restores them, so none can leave one behind. A run only names the experiment and its
target: what happens and for how long is fixed here.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from watchtower.core.model import Level, State, Verdict
from watchtower.core.records.chaos import Run, RunOutcome, active_run
from watchtower.core.schema.chaos import BUILT_IN
from watchtower.core.settings import CHANNEL_PREFIX, LAN, PEER_PREFIX, Settings

KILL_ALERTER: Final = "kill-alerter"
KILL_PEER: Final = "kill-peer"
CUT_NETWORK: Final = "cut-network"
BREAK_CHANNEL: Final = "break-channel"
TEST_OUTAGE: Final = "chaos/test-outage"
"""The subject that is down during the fault. With `/<channel>` after it, it bypasses the routes."""

LEAD_S: Final = 2.0
"""The delay before the fault, in which every peer applies the run and the runner gets its answer."""
DETECTED_S: Final = 2.0
"""The delay from the fault to the test outage: the time to confirm a service that fails with the peer."""
FREEZE_S: Final = 30.0
CUT_S: Final = 25.0
"""This is less than the default time after which a peer reports that it has no majority."""
ONLY_CHANNEL_S: Final = 10.0
"""The fault of an only channel is short, because no alert can be delivered meanwhile."""
CHANNEL_FAULT_S: Final = 65.0
"""This is long enough for the channel's own incident and for its fallback."""
CATCH_UP_S: Final = 30.0


class OwnFault(Struct, frozen=True, kw_only=True):
    """What a built-in experiment does to the peer or channel `target`, and when."""

    name: str
    target: str
    from_wall: float
    for_s: float

    @property
    def until_wall(self) -> float:
        """When it ends, whatever happens to the run."""
        return self.from_wall + self.for_s

    @property
    def outage_wall(self) -> float:
        """When the test outage begins."""
        return self.from_wall + DETECTED_S

    @property
    def subject(self) -> str:
        """The subject of the incident that it causes."""
        return (CHANNEL_PREFIX if self.name == BREAK_CHANNEL else PEER_PREFIX) + self.target

    @property
    def outage(self) -> str:
        """The subject of its test outage."""
        return f"{TEST_OUTAGE}/{self.target}" if self.name == BREAK_CHANNEL else TEST_OUTAGE

    @property
    def is_freeze(self) -> bool:
        """True if the peer stops. It then reads no ledger, so an abort does not end the fault early."""
        return self.name in (KILL_ALERTER, KILL_PEER)


def slowness(settings: Settings) -> float:
    """The factor by which the cluster's profile lengthens a failover."""
    return settings.cluster.timing.lease_s / LAN.lease_s


def own_fault(run: Run, settings: Settings) -> OwnFault:
    """The fault of a run of a built-in experiment."""
    for_s = CUT_S if run.experiment == CUT_NETWORK else FREEZE_S
    if run.experiment == BREAK_CHANNEL:
        for_s = CHANNEL_FAULT_S if len(settings.alert_channels) > 1 else ONLY_CHANNEL_S
    return OwnFault(name=run.experiment, target=run.target, from_wall=run.started_wall + LEAD_S, for_s=for_s)


def wanted_fault(state: State, settings: Settings) -> OwnFault | None:
    """The fault of the built-in run in progress, also before and after its time. None after an abort."""
    run = active_run(state.runs or ())
    if run is None or run.experiment not in BUILT_IN or run.outcome is not RunOutcome.RUNNING or run.abort:
        return None
    return own_fault(run, settings)


def is_catching_up(subject: str, state: State, settings: Settings, now_wall: float) -> bool:
    """True for a peer that has just thawed: it is unhealthy until its late probe results are read."""
    faults = (own_fault(run, settings) for run in state.runs or () if subject == PEER_PREFIX + run.target)
    return any(one.is_freeze and 0 <= now_wall - one.until_wall < CATCH_UP_S for one in faults)


def outage_verdicts(state: State, settings: Settings, now_wall: float) -> Iterator[tuple[str, Verdict]]:
    """The statuses of the current test outage, and on any whose incident is still open."""
    if not state.runs:
        return
    fault, current = wanted_fault(state, settings), ""
    if fault is not None and _is_outage_on(fault, state, now_wall):
        current, reason = fault.outage, f"only a test by the experiment {fault.name}; no service is affected"
        yield current, Verdict(level=Level.DOWN, reason=reason, since_wall=fault.outage_wall)
    for subject, row in state.services.items():
        if row.open and subject.startswith(TEST_OUTAGE) and subject != current:
            yield subject, Verdict(level=Level.UP, reason="the test has ended")


def _is_outage_on(fault: OwnFault, state: State, now_wall: float) -> bool:
    # Resolving it would withdraw the alert that a repaired channel is expected to get.
    incident = state.open_incident(fault.outage)
    is_owed = incident is not None and any(
        item.incident == incident.number and not state.notifications.get(item.digest, item).stage.finished
        for item in state.notifications.values()
    )
    return is_owed or fault.outage_wall <= now_wall < fault.until_wall
