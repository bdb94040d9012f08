"""The faults of the product that the rules find, and that are yet to be mended.

A violation that one of these explains is reported, and fails no run. Each has a plan in seeds/ with the line
`known NAME`, which is a strict expected failure: once the product is mended, its entry here must go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from simulation import audience
from simulation.rules.facts import Facts, periods
from simulation.rules.safety import Breach

EASED_S: Final = 60
"""An outage that returns later than this is a new one."""
_MISSING: Final = ("alerted", "alerted step", "mentioned", "twins page", "twins extra page")


def _outage_ends_in_warning(rule: str, breach: Breach, facts: Facts) -> bool:
    """Nothing says that an outage is over if a warning remains, and customers read both as one outage."""
    warned = facts.warned(breach.service)
    if rule in ("twins public", "twins extra page"):
        # What is published of an outage, and its pages, extend over the warning before and after it.
        return any(
            breach.seconds.start in period and not warned.isdisjoint(period)
            for period in periods(facts.failing[breach.service])
        )
    return rule == "closed warning" or (rule == "noise worse" and _eased_s(breach, facts) > EASED_S)


def _eased_s(breach: Breach, facts: Facts) -> int:
    """The longest time between two messages in which the service had a warning or only some failures."""
    milder = (facts.failing[breach.service] - facts.down[breach.service]).intersection(breach.seconds)
    return max(map(len, periods(milder)), default=0)


def _flapping_hides_outage(rule: str, breach: Breach, facts: Facts) -> bool:
    """Once a service is called flapping, neither a higher severity nor an escalation step is sent."""
    is_flapping = not facts.called_flapping(breach.service).isdisjoint(breach.seconds)
    return is_flapping and rule in _MISSING


def _flapping_cause_hides_outage(rule: str, breach: Breach, facts: Facts) -> bool:
    """A need that is called flapping mutes its dependents even while it is up."""
    cause = audience.cause_of(facts.shape, breach.service)
    is_flapping = bool(cause) and not facts.called_flapping(cause).isdisjoint(breach.seconds)
    return is_flapping and rule in _MISSING


def _overload_floods(rule: str, breach: Breach, facts: Facts) -> bool:
    """Each return from a warning to an outage is sent as worse."""
    return rule == "noise worse" and _eased_s(breach, facts) > 0


def _is(wanted: str) -> Callable[[str, Breach, Facts], bool]:
    return lambda rule, _breach, _facts: rule == wanted


KNOWN_FAULTS: Final[dict[str, Callable[[str, Breach, Facts], bool]]] = {
    "outage-ends-in-warning": _outage_ends_in_warning,
    "flapping-hides-outage": _flapping_hides_outage,
    "flapping-cause-hides-outage": _flapping_cause_hides_outage,
    "reconnecting-dependents-page": _is("noise reconnecting"),
    "slow-need-is-not-named": _is("mentioned need"),
    "overload-floods": _overload_floods,
    "overload-ends-acknowledgement": _is("noise acknowledged"),
    "recovers-again-and-again": _is("noise keeps failing"),
    "flapping-pages-when-well": _is("truthful flapping"),
    "each-of-many-pages": _is("noise failed together"),
}


def known_fault(checker: str, breach: Breach, facts: Facts) -> str:
    """The name of the known fault that explains the violation, or ""."""
    rule = f"{checker} {breach.kind}".strip()
    return next((name for name, explains in KNOWN_FAULTS.items() if explains(rule, breach, facts)), "")
