"""A service that fails and recovers with its cause has no alert of its own, within `alerting.suppress`."""

from __future__ import annotations

from collections.abc import Iterator

from simulation import audience
from simulation.exemptions import Exemption, longer
from simulation.history import History
from simulation.plans import LONG_OUTAGES
from simulation.receivers import Word, read
from simulation.replay import Replay

_, CAUSE, DEPENDENT = LONG_OUTAGES


def check(history: History, replay: Replay) -> Iterator[str]:
    """The first alert of the dependent during their common outage, if it has one."""
    suppress_s = audience.settings_of(history.shape).alerting.suppress_s
    for since, _ in set(history.failures(CAUSE)) & set(history.failures(DEPENDENT)):
        alerts = (one for one in history.deliveries if read(one).get(DEPENDENT) is Word.DOWN)
        first = next(alerts, None)
        if first and since < first.at < since + suppress_s and not _is_exempt(history, first.posted_at):
            yield f"{first.at:.2f} {first.channel} gets {first.subject!r}, though {CAUSE} is its cause"


def _is_exempt(history: History, at: float) -> bool:
    shape, grant = history.shape, history.exemptions.grant
    faults = longer(history.hindrances(*audience.listeners(shape, CAUSE)), audience.round_s(shape, CAUSE))
    return grant(Exemption.UNKNOWN_CAUSE, at, longer(faults, history.pause_s))
