"""Reads the sides of each name and their health from Route 53. The alerter does this for all peers.

Whole zones are read, and all health checks in one call, so the number of calls does not grow with the names.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from watchtower.aws import route53
from watchtower.aws.client import RATE_PER_S, AwsClient, AwsError, Trouble
from watchtower.aws.inventory import Inventory, Record, Zone
from watchtower.aws.layouts import LAYOUT_BYTES_MAX, Health, layout_of, records_of, without_health
from watchtower.aws.partitions import region_of
from watchtower.aws.target_health import TargetHealth, evaluated_balancers
from watchtower.aws.zones import Delegation, HostedZones, MissingRecordError, UnusableError
from watchtower.clock import next_tick
from watchtower.core.commands import SetReadings
from watchtower.core.formatting import clean
from watchtower.core.model import Reading, State
from watchtower.core.settings import Service, Settings
from watchtower.core.status import Clock, Submit
from watchtower.core.verdicts.route53 import error_text
from watchtower.supervision import TaskSupervisor

log = logging.getLogger(__name__)

POLL_MIN_S: Final = 4.0
POLL_MAX_S: Final = 60.0
"""CloudWatch has one value a minute."""
POLLS_PER_INVENTORY: Final = 5
TARGET_HEALTH_MAX_S: Final = 30.0
"""Reading the health of load balancers may delay a reading for this long."""
_TICK_S: Final = 1 / RATE_PER_S
_ONCE_BURST: Final = 12
_ERROR_MAX: Final = 240

FindDelegations = Callable[[Sequence[Service]], Awaitable[Mapping[str, Delegation]]]
"""Queries DNS for delegations. The probes provide the implementation."""


class Reader:
    """Reads the records named by `Target.aws_record`, and keeps the inventory between reads."""

    def __init__(self, client: AwsClient, clock: Clock, me: str, find: FindDelegations) -> None:
        self._client, self._clock, self._me, self._find = client, clock, me, find
        self._inventory = Inventory()
        self._delegations: dict[str, Delegation] = {}
        self._groups: dict[str, tuple[Zone, Sequence[Record]]] = {}
        self._errors: dict[str, AwsError | UnusableError] = {}
        self._targets: dict[str, TargetHealth] = {}
        self._tried_boot: dict[str, float] = {}
        self._keys: Sequence[str] = ()
        self._read_at = clock.now()

    async def read(
        self, services: Sequence[Service], before: Mapping[str, Reading], max_age_s: float = 0.0
    ) -> dict[str, Reading]:
        """Return a reading for each key. If AWS fails, it holds the error and the sides from `before`."""
        keys = sorted({one.target.aws_record() for one in services})
        try:
            if (
                keys != self._keys
                or any(isinstance(error, AwsError) for error in self._errors.values())
                or self._clock.now().boot - self._read_at.boot >= max_age_s
            ):
                await self._read_inventory(services, keys)
        except AwsError as error:
            return {key: self._failed(before.get(key), error) for key in keys}
        groups = self._groups
        readings = {key: self._failed(before.get(key), error) for key, error in self._errors.items()}
        related = {key: records_of(key, zone, records) for key, (zone, records) in groups.items()}
        ids = sorted({one.check_id for records in related.values() for one in records if one.check_id})
        try:
            health, problem = await route53.check_health(self._client, ids, self._clock.now().wall), ""
        except AwsError as error:
            health, problem = {}, str(error)
        known = Health({key: one.is_healthy for key, one in health.items()}, self._targets)
        for key, (zone, records) in groups.items():
            try:
                readings[key] = Reading(
                    layout=layout_of(key, zone, records, self._inventory, known),
                    peer=self._me,
                    layout_wall=self._read_at.wall,
                    health_wall=min(
                        (health[r.check_id].at_wall for r in records if r.check_id in health), default=0.0
                    ),
                    error=problem if any(one.check_id for one in records) else "",
                    stored_why_missing="",
                )
            except UnusableError as error:
                readings[key] = self._failed(before.get(key), error)
        return readings

    async def _read_inventory(self, services: Sequence[Service], keys: Sequence[str]) -> None:
        zones = HostedZones(self._client, await route53.list_zones(self._client))
        # While DNS does not answer, the last delegation is kept. Names without one are queried first.
        waiting = sorted(services, key=lambda one: one.target.aws_record() in self._delegations)
        seen = {**self._delegations, **await self._find(waiting)}
        self._delegations = {key: seen[key] for key in keys if key in seen}
        groups = {}
        errors: dict[str, AwsError | UnusableError] = {}
        for key in keys:
            try:
                groups[key] = await zones.group(key, seen.get(key))
            except (AwsError, UnusableError) as error:  # Permissions may be granted per zone.
                errors[key] = error
        self._inventory = Inventory(checks=await route53.list_checks(self._client))
        self._groups, self._errors, self._keys, self._read_at = groups, errors, keys, self._clock.now()
        related = (one for key, (zone, records) in groups.items() for one in records_of(key, zone, records))
        await self._read_targets(evaluated_balancers(related))

    async def _read_targets(self, names: Sequence[str]) -> None:
        """Read the health of load balancers, longest unread first. Those left over keep their last value.

        A failure is no error of the reading: the permissions are optional, and a region may be down.
        """
        self._targets = {name: self._targets[name] for name in names if name in self._targets}
        self._tried_boot = {name: self._tried_boot.get(name, 0.0) for name in names}
        regions: dict[str, Mapping[str, route53.Balancer]] = {"": {}}
        with contextlib.suppress(TimeoutError, AwsError):
            async with asyncio.timeout(TARGET_HEALTH_MAX_S):
                for name in sorted(names, key=self._tried_boot.__getitem__):
                    await self._read_target(name, regions)

    async def _read_target(self, name: str, regions: dict[str, Mapping[str, route53.Balancer]]) -> None:
        region = region_of(name)
        self._tried_boot[name] = self._clock.now().boot
        try:
            if region not in regions:
                regions[region] = await route53.load_balancers(self._client, region)
            if found := regions[region].get(name):
                self._targets[name] = await route53.balancer_health(self._client, region, found)
            else:
                self._targets.pop(name, None)
        except AwsError as error:
            log.debug("cannot read the load balancers in %s: %s", region, error)
            self._targets.pop(name, None)
            regions[region] = {}
            # Further failures would open the breaker, and stop the calls to Route 53 too.
            if error.trouble in (Trouble.UNREACHABLE, Trouble.THROTTLED):
                raise

    def _failed(self, before: Reading | None, error: AwsError | UnusableError) -> Reading:
        """A reading with an error. It keeps the sides, which rarely change, but drops their stale health."""
        old = before or Reading()
        why_missing = ""
        if isinstance(error, MissingRecordError):
            why_missing = clean(error.why, _ERROR_MAX - len(error.PREFIX))
        return replace(
            old,
            layout=without_health(old.layout),
            peer=self._me,
            error=clean(str(error), _ERROR_MAX),
            stored_why_missing=why_missing,
        )


async def read_once(services: Sequence[Service], clock: Clock, find: FindDelegations) -> dict[str, Reading]:
    """The readings for a command that a user is waiting for."""
    client = AwsClient(clock, burst=_ONCE_BURST)
    try:
        return await Reader(client, clock, "", find).read(services, {})
    finally:
        client.close()


class Poller:
    """Keeps `State.readings` current while this peer is the alerter."""

    def __init__(
        self,
        client: AwsClient,
        clock: Clock,
        submit: Submit,
        *,
        settings: Callable[[], Settings],
        state: Callable[[], State],
        is_alerter: Callable[[], bool],
        find: FindDelegations,
    ) -> None:
        self._clock, self._submit = clock, submit
        self._settings, self._state, self._is_alerter = settings, state, is_alerter
        self._reader = Reader(client, clock, settings().me, find)

    async def run(self) -> None:
        """Start and stop polling as the lease and the configuration change, until cancelled."""
        tasks = TaskSupervisor()
        polled_for: Settings | None = None
        try:
            while True:
                wanted = self._settings() if self._is_alerter() else None
                if wanted is not polled_for:
                    await tasks.stop()
                    polled_for = wanted
                    if wanted is not None:
                        tasks.restarted("reading from AWS", partial(self._poll, wanted), POLL_MAX_S)
                await next_tick(_TICK_S)
        finally:
            await tasks.stop()

    async def _poll(self, settings: Settings) -> None:
        services = [one for one in settings.services.values() if one.target.aws_record()]
        every_s = max(min([POLL_MAX_S, *(2 * one.interval_s for one in services)]), POLL_MIN_S)
        # The previous alerter may take a tick to stop, and the rate limit applies to the whole account.
        pause_s = 2 * _TICK_S if self._state().lease.epoch > 1 else 0.0
        while services or self._state().readings:
            await asyncio.sleep(pause_s)  # noqa: TID251 - a periodic task
            # During an incident people change records.
            is_urgent = any(self._state().open_incident(one.name) for one in services)
            is_stored = await self._round(services, every_s if is_urgent else every_s * POLLS_PER_INVENTORY)
            pause_s = every_s if is_stored else POLL_MIN_S

    async def _round(self, services: Sequence[Service], max_age_s: float) -> bool:
        before = self._state().readings or {}
        readings = await self._reader.read(services, before, max_age_s) if services else {}
        for error in set(map(error_text, readings.values())) - {"", *map(error_text, before.values())}:
            log.warning("cannot read from AWS: %s", error)
        changes = {
            key: readings.get(key) for key in (*before, *readings) if before.get(key) != readings.get(key)
        }
        for some in _batches(changes):
            answer = await self._submit(SetReadings(epoch=self._state().lease.epoch, readings=some))
            if answer is None or not answer.ok:
                return False
        return True


def _batches(changes: Mapping[str, Reading | None]) -> Iterator[dict[str, Reading | None]]:
    """Split the changes into batches that each fit into one log entry."""
    batch: dict[str, Reading | None] = {}
    used = 0
    for key, reading in changes.items():
        size = len(msgspec.json.encode({key: reading}))
        if batch and used + size > LAYOUT_BYTES_MAX:
            yield batch
            batch, used = {}, 0
        batch[key] = reading
        used += size
    if batch:
        yield batch
