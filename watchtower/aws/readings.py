"""Reads the sides of each name and their health from Route 53. The alerter does this for all peers.

Whole zones are read, and all health checks in one call, so the number of calls does not grow with the names.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from watchtower.aws import route53
from watchtower.aws.client import RATE_PER_S, AwsClient, AwsError
from watchtower.aws.inventory import ADDRESS_TYPES, UNREAD_POLICIES, Inventory, Record, Zone
from watchtower.aws.route53 import CheckHealth
from watchtower.aws.routing import BY_CLIENT, fallbacks, is_standby
from watchtower.aws.zones import Delegation, HostedZones, UnusableError
from watchtower.clock import next_tick
from watchtower.core.addresses import parse_dns_name
from watchtower.core.commands import SetReadings
from watchtower.core.formatting import clean
from watchtower.core.keys import InvalidValue
from watchtower.core.model import Layout, Reading, Side, State
from watchtower.core.settings import Service, Settings
from watchtower.core.status import Clock, Submit
from watchtower.core.verdicts.route53 import error_text
from watchtower.core.versions import FINDINGS_SINCE, ROUTE53_FALLBACKS_SINCE
from watchtower.supervision import TaskSupervisor

log = logging.getLogger(__name__)

VALUES_MAX: Final = 100
"""The maximum number of addresses and host names across all sides of one name."""
POLL_MIN_S: Final = 4.0
POLL_MAX_S: Final = 60.0
"""CloudWatch has one value a minute."""
POLLS_PER_INVENTORY: Final = 5
_COMMAND_BYTES_MAX: Final = 48_000
_TICK_S: Final = 1 / RATE_PER_S
_ONCE_BURST: Final = 5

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
            return {key: self._failed(before.get(key), str(error)) for key in keys}
        groups = self._groups
        readings = {key: self._failed(before.get(key), str(error)) for key, error in self._errors.items()}
        ids = sorted({one.check_id for _, records in groups.values() for one in records if one.check_id})
        try:
            health, problem = await route53.check_health(self._client, ids, self._clock.now().wall), ""
        except AwsError as error:
            health, problem = {}, str(error)
        for key, (zone, records) in groups.items():
            try:
                readings[key] = Reading(
                    layout=_layout(self._inventory, zone, records, health),
                    peer=self._me,
                    layout_wall=self._read_at.wall,
                    health_wall=min(
                        (health[r.check_id].at_wall for r in records if r.check_id in health), default=0.0
                    ),
                    error=problem if any(one.check_id for one in records) else "",
                )
            except UnusableError as error:
                readings[key] = self._failed(before.get(key), str(error))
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

    def _failed(self, before: Reading | None, error: str) -> Reading:
        """A reading with an error. It keeps the sides, which rarely change, but drops their stale health."""
        old = before or Reading()
        sides = tuple(replace(side, is_healthy=None) for side in old.layout.sides)
        return replace(old, layout=replace(old.layout, sides=sides), peer=self._me, error=clean(error, 240))


def _layout(
    inventory: Inventory, zone: Zone, records: Sequence[Record], health: Mapping[str, CheckHealth]
) -> Layout:
    records = sorted(records, key=lambda one: (one.failover, one.set_id))
    if why := UNREAD_POLICIES.get(records[0].policy):
        raise UnusableError(f"{records[0].name} {why}; set `primary` and `secondary`")
    sides = tuple(
        replace(_side(inventory, zone, one, health), fallbacks=_fallbacks(zone, one, records))
        for one in records
    )
    if records[0].policy == "simple":
        sides = tuple(Side(name=value, values=(value,)) for value in sides[0].values)
    if (
        sum(len(side.values) for side in sides) > VALUES_MAX
        or len(msgspec.json.encode(sides)) > _COMMAND_BYTES_MAX
    ):
        raise UnusableError(
            f"{records[0].name} has too many sides; at most {VALUES_MAX} addresses are probed"
        )
    is_pair = len(records) == 2 and records[0].policy == "failover"
    times_s = [
        detection_s + inventory.ttl_s(zone, one)
        for one in records
        if not is_standby(one, records) and (detection_s := inventory.detection_s(one.check_id))
    ]
    return Layout(
        sides=sides,
        is_pair=is_pair,
        type=records[0].type,
        is_private=zone.is_private,
        within_s=float(max(times_s, default=0)),
    )


def _fallbacks(zone: Zone, record: Record, records: Sequence[Record]) -> tuple[int, ...] | None:
    if record.policy not in BY_CLIENT or (record.area is None and zone.is_monitored(record)):
        return None
    others = fallbacks(record, records) if zone.is_monitored(record) else []
    # An area with no larger area is a flaw in itself, unless the failover happens behind the record.
    is_flaw = (
        record.area
        and not fallbacks(record, records)
        and not any(len(zone.choice(target, ADDRESS_TYPES)) > 1 for target in record.targets)
    )
    return () if is_flaw else tuple(map(records.index, others or [record]))


def _without_fallbacks(reading: Reading) -> Reading:
    """Drop `fallbacks`, which older peers would ignore, so that their state would diverge."""
    sides = tuple(replace(side, fallbacks=None) for side in reading.layout.sides)
    return replace(reading, layout=replace(reading.layout, sides=sides))


def _side(inventory: Inventory, zone: Zone, record: Record, health: Mapping[str, CheckHealth]) -> Side:
    chain = zone.chain(record)
    values = [_value(value) for one in chain if not zone.behind(one) for value in one.targets]
    if not values:
        raise UnusableError(f"a record of {record.name} points at nothing")
    side = Side(
        name=record.failover.lower() or clean(record.set_id, 128).replace(", ", ","),
        values=tuple(dict.fromkeys(values)),
        is_healthy=health[record.check_id].is_healthy if record.check_id in health else None,
    )
    # An inverted check probes something other than the side, such as a switch.
    checks = (check for one in chain for check in inventory.family(one.check_id))
    check = next((one for one in checks if one.is_endpoint and not one.is_inverted), None)
    if check is None:
        return side
    # A query may hold a token, which must not get into the ledger.
    is_plain = "?" not in check.path and check.path.isprintable() and " " not in check.path
    path = f"/{check.path.removeprefix('/')}" if is_plain else ""
    return replace(side, scheme=check.scheme, port=check.port, path=path)


def _value(text: str) -> str:
    """An address or a host name, spelled as in DNS answers."""
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        try:
            return parse_dns_name(text)
        except InvalidValue:
            raise UnusableError(f"{clean(text, 80)} is neither an address nor a host name") from None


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
                is_due = self._is_alerter() and self._state().gate >= FINDINGS_SINCE
                wanted = self._settings() if is_due else None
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
        if self._state().gate < ROUTE53_FALLBACKS_SINCE:
            readings = {key: _without_fallbacks(one) for key, one in readings.items()}
        for error in {one.error for one in readings.values()} - {"", *(one.error for one in before.values())}:
            log.warning("cannot read from AWS: %s", error_text(error))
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
        if batch and used + size > _COMMAND_BYTES_MAX:
            yield batch
            batch, used = {}, 0
        batch[key] = reading
        used += size
    if batch:
        yield batch
