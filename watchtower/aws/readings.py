"""Reads the sides of names and Route53's view of them. In a cluster the alerter does, for all peers.

Whole zones are read, and all health checks in one call, so the number of calls does not grow with the names.
"""

from __future__ import annotations

import asyncio
import ipaddress
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from watchtower.aws import route53
from watchtower.aws.client import RATE_PER_S, AwsClient, AwsError
from watchtower.aws.inventory import Inventory, Record, Zone
from watchtower.aws.route53 import CheckHealth
from watchtower.clock import next_tick
from watchtower.core.addresses import parse_dns_name
from watchtower.core.commands import SetReadings
from watchtower.core.formatting import clean
from watchtower.core.keys import InvalidValue
from watchtower.core.model import FINDINGS_SINCE, Layout, Reading, Side, State
from watchtower.core.settings import Settings
from watchtower.core.status import Clock, Submit
from watchtower.core.verdicts.route53 import NOT_FOUND
from watchtower.supervision import TaskSupervisor

log = logging.getLogger(__name__)

VALUES_MAX: Final = 100
"""Addresses and host names of all sides of one name."""
POLL_MIN_S: Final = 4.0
POLL_MAX_S: Final = 60.0
"""CloudWatch has one value a minute."""
POLLS_PER_INVENTORY: Final = 5
_COMMAND_BYTES_MAX: Final = 48_000
_TICK_S: Final = 1 / RATE_PER_S
_ONCE_BURST: Final = 5


class _UnusableError(Exception):
    """The records of a name yield no sides. The message is shown to users."""


class Reader:
    """Reads the records named by `Target.aws_record`, and keeps the inventory between reads."""

    def __init__(self, client: AwsClient, clock: Clock, me: str) -> None:
        self._client, self._clock, self._me = client, clock, me
        self._inventory = Inventory()
        self._zone_errors: dict[str, str] = {}
        self._keys: Sequence[str] = ()
        self._read_at = clock.now()

    async def read(
        self, keys: Sequence[str], before: Mapping[str, Reading], max_age_s: float = 0.0
    ) -> dict[str, Reading]:
        """A reading for each key. Where AWS fails, it has the error, and the sides from `before`."""
        try:
            if (
                keys != self._keys
                or self._zone_errors
                or self._clock.now().boot - self._read_at.boot >= max_age_s
            ):
                await self._read_inventory(keys)
        except AwsError as error:
            return {key: self._failed(before.get(key), str(error)) for key in keys}
        groups, readings = {}, {}
        for key in keys:
            try:
                groups[key] = self._group(key)
            except _UnusableError as error:
                readings[key] = self._failed(before.get(key), str(error))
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
            except _UnusableError as error:
                readings[key] = self._failed(before.get(key), str(error))
        return readings

    async def _read_inventory(self, keys: Sequence[str]) -> None:
        listing = Inventory(zones=await route53.list_zones(self._client))
        closest = {zone.name for key in keys if (zone := listing.zone_of(key.split()[0]))}
        zones, errors = [], {}
        for zone in (zone for zone in listing.zones if zone.name in closest):
            try:
                zones.append(replace(zone, records=await route53.list_records(self._client, zone)))
            except AwsError as error:  # rights may be given zone by zone
                zones.append(zone)
                errors[zone.id] = str(error)
        self._inventory = Inventory(zones=tuple(zones), checks=await route53.list_checks(self._client))
        self._zone_errors, self._keys, self._read_at = errors, keys, self._clock.now()

    def _group(self, key: str) -> tuple[Zone, Sequence[Record]]:
        """The records among which Route53 chooses, behind plain aliases; the public zone comes first."""
        name, _, wanted = key.partition(" ")
        closest = self._inventory.zone_of(name)
        if closest is None:
            raise _UnusableError(f"{NOT_FOUND}: no hosted zone of this AWS account contains {name}")
        kinds = (wanted, "CNAME") if wanted else ("A", "AAAA", "CNAME")
        namesakes = (zone for zone in self._inventory.zones if zone.name == closest.name)
        for zone in sorted(namesakes, key=lambda zone: zone.is_private):
            if zone.id in self._zone_errors:
                raise _UnusableError(self._zone_errors[zone.id])
            if records := next(filter(None, (zone.group(name, kind) for kind in kinds)), ()):
                routed = next((one for one in zone.chain(records[0]) if one.policy != "simple"), records[0])
                return zone, zone.group(routed.name, routed.type)
        raise _UnusableError(
            f"{NOT_FOUND}: the hosted zone {closest.name} has no {' or '.join(kinds)} record for {name}"
        )

    def _failed(self, before: Reading | None, error: str) -> Reading:
        """Sides seldom change and stay useful; an old view of their health would mislead."""
        old = before or Reading()
        sides = tuple(replace(side, is_healthy=None) for side in old.layout.sides)
        return replace(old, layout=replace(old.layout, sides=sides), peer=self._me, error=clean(error, 240))


def _layout(
    inventory: Inventory, zone: Zone, records: Sequence[Record], health: Mapping[str, CheckHealth]
) -> Layout:
    records = sorted(records, key=lambda one: (one.failover, one.set_id))
    sides = tuple(_side(inventory, zone, one, health) for one in records)
    if records[0].policy == "simple":
        sides = tuple(Side(name=value, values=(value,)) for value in sides[0].values)
    if (
        sum(len(side.values) for side in sides) > VALUES_MAX
        or len(msgspec.json.encode(sides)) > _COMMAND_BYTES_MAX
    ):
        raise _UnusableError(
            f"{records[0].name} has too many sides; at most {VALUES_MAX} addresses are probed"
        )
    is_pair = len(records) == 2 and records[0].policy == "failover"
    times_s = [
        detection_s + inventory.ttl_s(zone, one)
        for one in (records[:1] if is_pair else records)
        if (detection_s := inventory.detection_s(one.check_id))
    ]
    return Layout(
        sides=sides,
        is_pair=is_pair,
        type=records[0].type,
        is_private=zone.is_private,
        within_s=float(max(times_s, default=0)),
    )


def _side(inventory: Inventory, zone: Zone, record: Record, health: Mapping[str, CheckHealth]) -> Side:
    chain = zone.chain(record)
    values = [_value(value) for one in chain if not zone.behind(one) for value in one.targets]
    if not values:
        raise _UnusableError(f"a record of {record.name} points at nothing")
    side = Side(
        name=record.failover.lower() or clean(record.set_id, 128).replace(", ", ","),
        values=tuple(dict.fromkeys(values)),
        is_healthy=health[record.check_id].is_healthy if record.check_id in health else None,
    )
    # An inverted check asks something else than the side, such as a switch.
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
            raise _UnusableError(f"{clean(text, 80)} is neither an address nor a host name") from None


async def read_once(keys: Sequence[str], clock: Clock) -> dict[str, Reading]:
    """The readings for a command that a user is waiting for."""
    client = AwsClient(clock, burst=_ONCE_BURST)
    try:
        return await Reader(client, clock, "").read(keys, {})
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
    ) -> None:
        self._clock, self._submit = clock, submit
        self._settings, self._state, self._is_alerter = settings, state, is_alerter
        self._reader = Reader(client, clock, settings().me)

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
        keys = sorted({one.target.aws_record() for one in services})
        every_s = max(min([POLL_MAX_S, *(2 * one.interval_s for one in services)]), POLL_MIN_S)
        # The previous alerter may take a tick to stop, and the budget is the account's.
        pause_s = 2 * _TICK_S if self._state().lease.epoch > 1 else 0.0
        while keys or self._state().readings:
            await asyncio.sleep(pause_s)  # noqa: TID251 - a periodic task
            # During an incident people change records.
            is_urgent = any(self._state().open_incident(one.name) for one in services)
            is_stored = await self._round(keys, every_s if is_urgent else every_s * POLLS_PER_INVENTORY)
            pause_s = every_s if is_stored else POLL_MIN_S

    async def _round(self, keys: Sequence[str], max_age_s: float) -> bool:
        before = self._state().readings or {}
        readings = await self._reader.read(keys, before, max_age_s) if keys else {}
        for error in {one.error for one in readings.values()} - {"", *(one.error for one in before.values())}:
            log.warning("cannot read from AWS: %s", error)
        changes = {key: readings.get(key) for key in (*before, *keys) if before.get(key) != readings.get(key)}
        for some in _batches(changes):
            answer = await self._submit(SetReadings(epoch=self._state().lease.epoch, readings=some))
            if answer is None or not answer.ok:
                return False
        return True


def _batches(changes: Mapping[str, Reading | None]) -> Iterator[dict[str, Reading | None]]:
    """Parts that each fit into one log entry."""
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
