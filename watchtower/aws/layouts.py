"""Turns the records of a name into the sides that the peers probe. Pure."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from watchtower.aws.inventory import ADDRESS_TYPES, UNREAD_POLICIES, Inventory, Record, Zone
from watchtower.aws.routing import BY_CLIENT, fallbacks, is_standby
from watchtower.aws.target_health import TargetHealth, evaluated_balancers
from watchtower.aws.zones import UnusableError
from watchtower.core.addresses import parse_dns_name
from watchtower.core.formatting import clean
from watchtower.core.keys import InvalidValue
from watchtower.core.model import Layout, Side

VALUES_MAX: Final = 100
"""The maximum number of addresses and host names across all sides of one name."""
NESTED_MAX: Final = 50
"""Beyond this number of nested records, a side is only the list of its addresses."""
CHECKS_MAX: Final = 8
"""The most children of a calculated health check that are sent."""
LAYOUT_BYTES_MAX: Final = 48_000
"""This much fits into one log entry."""
_IPV6: Final = ("AAAA", "CNAME")


class Health(Struct, frozen=True):
    """What AWS reports about health checks, by id, and about load balancers, by DNS name."""

    checks: Mapping[str, bool]
    targets: Mapping[str, TargetHealth]


def records_of(key: str, zone: Zone, records: Sequence[Record]) -> list[Record]:
    """All records whose health matters for `Target.aws_record`: nested ones and those for IPv6 too."""
    found = [*records, *_ipv6_records(key, zone, records)]
    for one in found:
        following = dict.fromkeys((*zone.behind(one), *zone.nested(one), *zone.nested(one, _IPV6)))
        found += [record for record in following if record not in found]
    return found


def layout_of(
    key: str, zone: Zone, records: Sequence[Record], inventory: Inventory, health: Health
) -> Layout:
    """The sides of `Target.aws_record`, which has these records. Raises UnusableError."""
    kinds = _IPV6 if key.endswith(" AAAA") else ADDRESS_TYPES
    layout = _Builder(zone, inventory, health, kinds).layout(records)
    if others := _ipv6_records(key, zone, records):
        layout = replace(layout, ipv6=_Builder(zone, inventory, health, _IPV6).layout(others))
    if sum(len(side.values) for side in layout.sides) <= VALUES_MAX:
        for version in (layout, replace(layout, ipv6=None), _flat(layout)):
            if len(msgspec.json.encode(version)) <= LAYOUT_BYTES_MAX:
                return version
    raise UnusableError(f"{records[0].name} has too many sides; at most {VALUES_MAX} addresses are probed")


def without_health(layout: Layout) -> Layout:
    """The sides alone, for when their health is stale."""
    sides = tuple(
        replace(side, is_healthy=None, target_fault="", inner=side.inner and without_health(side.inner))
        for side in layout.sides
    )
    return replace(layout, sides=sides, ipv6=layout.ipv6 and without_health(layout.ipv6))


def _flat(layout: Layout) -> Layout:
    sides = tuple(
        replace(
            one, is_standby=False, checks=(), tolerated=0, forced_health=None, target_fault="", inner=None
        )
        for one in layout.sides
    )
    return replace(layout, sides=sides, ipv6=None)


def _ipv6_records(key: str, zone: Zone, records: Sequence[Record]) -> Sequence[Record]:
    """The records for the second address family. CNAMEs serve both. `type` selects a single family."""
    name, _, wanted = key.partition(" ")
    found = () if wanted or records[0].type == "AAAA" else zone.choice(name, _IPV6)
    is_usable = all(one.policy not in UNREAD_POLICIES for one in found)
    return found if is_usable and sum(len(one.targets) for one in found) <= VALUES_MAX else ()


class _Builder(Struct):
    """Builds the layout for one address family, which has the record types `kinds`."""

    zone: Zone
    inventory: Inventory
    health: Health
    kinds: Sequence[str]
    nested_left: int = NESTED_MAX

    def layout(self, records: Sequence[Record], above: tuple[str, ...] = ()) -> Layout:
        """The layout of one group of records, to which the names `above` lead."""
        records = sorted(records, key=lambda one: (one.failover, one.set_id))
        first = records[0]
        if why := UNREAD_POLICIES.get(first.policy):
            raise UnusableError(f"{first.name} {why}; set `primary` and `secondary`")
        sides = tuple(self._side(one, records, (*above, first.name)) for one in records)
        if first.policy == "simple":
            sides = tuple(Side(name=value, values=(value,)) for value in sides[0].values)
        times_s = [
            detection_s + self.inventory.ttl_s(self.zone, one)
            for one in records
            if not is_standby(one, records) and (detection_s := self.inventory.detection_s(one.check_id))
        ]
        return Layout(
            sides=sides,
            is_pair=len(records) == 2 and first.policy == "failover",
            type=first.type,
            is_private=self.zone.is_private,
            within_s=float(max(times_s, default=0)),
            name=_queried_name(first) if above else "",
        )

    def _side(self, record: Record, records: Sequence[Record], names: tuple[str, ...]) -> Side:
        chain = self.zone.chain(record)
        values = [_value(value) for one in chain if not self.zone.behind(one) for value in one.targets]
        if not values:
            raise UnusableError(f"a record of {record.name} points at nothing")
        side = Side(
            name=record.failover.lower() or clean(record.set_id, 128).replace(", ", ","),
            values=tuple(dict.fromkeys(values)),
            is_healthy=self.health.checks.get(record.check_id),
            fallbacks=_fallbacks(self.zone, record, records),
            is_standby=is_standby(record, records),
            inner=self._inner(record, names),
        )
        side = self._with_checks(side, record, names)
        # An inverted check probes something other than the side, such as a switch.
        checks = (check for one in chain for check in self.inventory.family(one.check_id))
        if check := next((one for one in checks if one.is_endpoint and not one.is_inverted), None):
            return replace(side, scheme=check.scheme, port=check.port, path=check.plain_path)
        return side

    def _inner(self, record: Record, names: tuple[str, ...]) -> Layout | None:
        records = self.zone.nested(record, self.kinds)
        if not 0 < len(records) <= self.nested_left:
            return None
        if records[0].name in names or records[0].policy in UNREAD_POLICIES:
            return None
        self.nested_left -= len(records)
        return self.layout(records, names)

    def _with_checks(self, side: Side, record: Record, names: tuple[str, ...]) -> Side:
        """Add what Route 53 judges the side by."""
        own = self.zone.own_records(record)
        check_id = next((one.check_id for one in own if one.check_id), "")
        checks, tolerated = self.inventory.endpoint_checks(check_id, side.values)
        requests = (one.request for one in checks if one.plain_path)
        targets = (self.health.targets.get(name) for name in evaluated_balancers(own))
        return replace(
            side,
            # A check of the failover name itself reaches whichever side is serving.
            checks=tuple(one for one in requests if one and one.endpoint not in names)[:CHECKS_MAX],
            tolerated=tolerated,
            forced_health=self.inventory.forced_health(check_id),
            target_fault=next((one.fault for one in targets if one), ""),
        )


def _queried_name(record: Record) -> str:
    """The name of the record, or "" for a wildcard or a rule of a traffic policy."""
    try:
        return parse_dns_name(record.name)
    except InvalidValue:
        return ""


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


def _value(text: str) -> str:
    """An address or a host name, spelled as in DNS answers."""
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        try:
            return parse_dns_name(text)
        except InvalidValue:
            raise UnusableError(f"{clean(text, 80)} is neither an address nor a host name") from None
