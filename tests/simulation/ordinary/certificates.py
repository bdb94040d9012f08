"""The wildcard certificate of the sites, and the rule for what people are told of it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation.clocks import WALL_S
from simulation.receivers import CERTIFICATE, Delivery
from simulation.rules.facts import Facts
from simulation.rules.safety import Breach

from watchtower.core.records.certificates import Validity

NAME: Final = "*.sites.example"
DAY_S: Final = 86_400
REPEATS_S: Final = (7 * DAY_S, 3 * DAY_S, DAY_S)
"""The manual says that the warning is sent again when this much time is left."""
WITHIN_S: Final = 200
"""For three probes, the wait for more services and that for a digest."""
FAULT_S: Final = 3_600
"""What a peer alone has seen may stand for this long while it is away."""


def issued(expires_at: float) -> Validity:
    """The certificate of 90 days that expires at this time of the run."""
    wall = WALL_S + expires_at
    fingerprint = f"{round(expires_at):012x}"
    return Validity(
        fingerprint=fingerprint,
        name=NAME,
        issuer="CN=Sites",
        begins_wall=wall - 90 * DAY_S,
        expires_wall=wall,
    )


def announced(facts: Facts) -> Iterator[Breach]:
    """The chat is warned once, and again at each stage. It hears of the renewal then, and pagers never do."""
    if facts.certificate is None:
        return
    since, renewed, expires = facts.certificate
    about = [one for one in facts.deliveries if f"{CERTIFICATE} {NAME}".lower() in _words(one)]
    if paged := [one for one in about if one.channel != "chat"]:
        yield _breach(paged[0].at, f"{paged[0].channel} got {paged[0].subject!r}")
    ends = [one.at for one in about if _is_renewal(one)]
    warnings = [one.at for one in about if not _is_renewal(one)]
    is_calm = all(facts.watchers[second] == len(facts.peers) for second in range(WITHIN_S, facts.end))
    within_s = WITHIN_S + (0 if is_calm else FAULT_S)
    stages = [since, *(expires - left_s for left_s in REPEATS_S if since < expires - left_s)]
    for at in stages:
        if at + within_s < min(renewed, facts.end) and not any(
            at <= sent <= at + within_s for sent in warnings
        ):
            yield _breach(at, f"nobody was warned of the certificate at {at:.0f}")
    last_wall = min(ends, default=facts.end)
    if is_calm and (len(warnings) > sum(at < last_wall for at in stages) or len(ends) > 1):
        yield _breach(since, f"the certificate had warnings at {warnings}, and renewals at {ends}")
    if ends and ends[0] < renewed:
        yield _breach(ends[0], f"the certificate was called renewed at {ends[0]:.0f}")
    # A site that is down does not show its new certificate.
    shown = max((renewed, *(max(facts.down[name], default=0) for name in facts.services if "site" in name)))
    if warnings and shown + within_s < facts.end and not any(at <= shown + within_s for at in ends):
        yield _breach(renewed, f"nobody was told that the certificate was renewed at {renewed:.0f}")


def _words(delivery: Delivery) -> str:
    return f"{delivery.subject}\n{delivery.text}".lower()


def _is_renewal(delivery: Delivery) -> bool:
    recovered = (part for part in delivery.text.split("\n\n") if part.startswith("Recovered ("))
    return delivery.subject.startswith("[RENEWED]") or any(NAME in part for part in recovered)


def _breach(at: float, text: str) -> Breach:
    return Breach(service=CERTIFICATE, seconds=range(round(at), round(at) + 1), text=text)
