"""Finds a resource in the shared reading of its region, and turns it into facts."""

from __future__ import annotations

from typing import Any, Final, cast

from watchtower.aws.client import AwsError
from watchtower.aws.deployments import Deployment, Kind
from watchtower.core.formatting import clean, listed, suggestion
from watchtower.core.model import Opinion, ResultKind
from watchtower.probes.kinds.aws import AwsTarget
from watchtower.probes.probe import Failure, Observation, ProbeRun
from watchtower.probes.redundancy import Redundancy, unreadable
from watchtower.probes.tools import Tools

_DAY_S: Final = 86_400.0


async def probe(target: AwsTarget, tools: Tools, run: ProbeRun) -> Observation:
    """Look up the resource. An API error says nothing about the resource, so the result is unknown."""
    kind = cast("Kind", target.__struct_config__.tag)
    run.local_error, run.is_shortage_shared = "AWS did not answer within the timeout", False
    try:
        every = await tools.region(target.region).recent(kind, run.left_s() * 0.9)
    except AwsError as error:
        return _failed(Opinion.UNKNOWN, str(error))
    found = [one for one in every if one.name == target.name] or [
        one for one in every if target.name in one.aliases
    ]
    seen = tools.memory(target, set[str])
    if found:
        seen.add(target.name)
        return _observation(found[0], run.begun.wall)
    where = target.region or "the default region"
    what = f"NAT for {target.name}" if kind == "nat" else target.name
    if seen:
        return _failed(Opinion.DOWN, f"{what} no longer exists in {where}")
    # The credentials of this peer may be those of another account.
    hint = suggestion(target.name, (one.name for one in every)) if every else "check region and account"
    return _failed(Opinion.UNKNOWN, f"no {what} in {where}; {hint}")


def _failed(opinion: Opinion, text: str) -> Observation:
    kind = ResultKind.STATUS if opinion is Opinion.DOWN else ResultKind.INCONCLUSIVE
    return Observation(text=text, failure=Failure(opinion, kind, text))


def _observation(found: Deployment, now_wall: float) -> Observation:
    if found.outage:
        return _failed(Opinion.DOWN, found.outage)
    if found.members is None or (found.kind == "nat" and found.unjudged):
        return _failed(Opinion.UNKNOWN, f"its members cannot be counted: {clean(found.unjudged)}")
    kept: dict[str, float | str] = {}
    facts: dict[str, Any] = Redundancy(
        replicas=(found.members or 1) - 1,
        failover=found.failover(),
        successor=clean(found.successor),
        note=found.shard and f"shard {found.shard}",
        failover_note="subnets depend on another zone" if found.crossings else "",
    ).facts()
    del facts["lag"]
    if found.zones.count is None:
        facts |= unreadable("AWS does not report the zones", "zones")
    else:
        kept |= {"zones": found.zones.count, "zones.names": clean(", ".join(found.zones.names))}
    if found.kind == "nat":
        kept["cross_zone"] = len(found.crossings)
    else:
        is_multi_az = found.is_multi_az is not False and (found.zones.count or 0) > 1
        kept["state"] = clean(found.state)
        kept["multi_az"] = str(is_multi_az).lower()
        kept["backup.retention"] = (found.retention_days or 0) * _DAY_S
        if found.backup_wall is None:
            facts["backup.age.error"] = "there is no backup"
        else:
            kept["backup.age"] = float(max(round(now_wall - found.backup_wall), 0))
    problems = (*found.troubles, *found.unknown)
    return Observation(
        text=found.summary() + (found.source and f"; belongs to {clean(found.source)}"),
        facts=facts | kept,
        kept=kept,
        warnings=(listed(problems, 2),) if problems else (),
    )
