"""Finds the hosted zone that is in use for a name: an account may have several that contain it."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from watchtower.aws import route53
from watchtower.aws.client import AwsClient, AwsError
from watchtower.aws.inventory import ADDRESS_TYPES, Record, Zone, served_by
from watchtower.core.formatting import listed
from watchtower.errors import WatchtowerError


class UnusableError(WatchtowerError):
    """The records of a name yield no sides. The message is shown to users."""


class MissingRecordError(UnusableError):
    """AWS does not have the name."""

    PREFIX = "not found in Route53: "

    def __init__(self, why: str) -> None:
        super().__init__(self.PREFIX + why)
        self.why = why


class Delegation(Struct, frozen=True):
    """The DNS zone of a name. Unless `is_referral`, the nameservers come from the zone's own NS records."""

    zone: str
    nameservers: tuple[str, ...]
    is_referral: bool


class HostedZones:
    """One listing of an account's zones. The records of each are read when needed, and only once."""

    def __init__(self, client: AwsClient, zones: Sequence[Zone]) -> None:
        self._client, self._listing = client, zones
        self._read: dict[str, Zone | AwsError] = {}
        self._nameservers: dict[str, tuple[str, ...]] = {}

    async def group(self, key: str, seen: Delegation | None) -> tuple[Zone, Sequence[Record]]:
        """The records that Route 53 chooses from for `Target.aws_record`. Raises UnusableError, AwsError."""
        name, _, wanted = key.partition(" ")
        kinds = (wanted, "CNAME") if wanted else ADDRESS_TYPES
        around = [zone for zone in self._listing if zone.contains(name)]
        if not around:
            raise MissingRecordError(f"no hosted zone of this AWS account contains {name}")
        public = await self._public(name, [zone for zone in around if not zone.is_private], seen)
        private = _closest([zone for zone in around if zone.is_private])
        found = [zone for zone in public if zone.choice(name, kinds)]
        best = max((_rank(zone, name, kinds) for zone in found), default=())
        if private and (not found or (not all(best) and len(private[0].name) > len(found[0].name))):
            read = [await self._with_records(zone) for zone in private]
            if better := [zone for zone in read if _rank(zone, name, kinds) > best]:
                return _unambiguous_records(better, name, kinds)
        if found:
            return _unambiguous_records(public, name, kinds)
        if seen and not public and len(private) < len(around):
            raise MissingRecordError(
                f"DNS delegates {seen.zone} to {listed(seen.nameservers, 1)}, "
                "not to a hosted zone of this AWS account"
            )
        home = (public or around)[0].name
        raise MissingRecordError(f"the hosted zone {home} has no {' or '.join(kinds)} record for {name}")

    async def _public(self, name: str, zones: list[Zone], seen: Delegation | None) -> list[Zone]:
        """The public zones that may be in use, according to DNS or else to a parent zone in the account."""
        if seen:
            found = await self._served_by(
                [zone for zone in zones if zone.name == seen.zone], seen.nameservers
            )
            if found or seen.is_referral:
                return found
        closest = _closest(zones)
        if above := [zone for zone in zones if zone not in closest]:
            with contextlib.suppress(AwsError):  # Permissions may be granted per zone.
                parents = await self._public(name, above, None)
                if all(one.matching(name) and not one.cut(name) for one in parents):
                    return parents
                hosts = [host for one in parents for host in one.ns_values(closest[0].name)]
                if hosts and (found := await self._served_by(closest, hosts)):
                    return found
        return [await self._with_records(zone) for zone in closest]

    async def _served_by(self, namesakes: list[Zone], hosts: Sequence[str]) -> list[Zone]:
        if len(namesakes) == 1 and (found := served_by([await self._with_records(namesakes[0])], hosts)):
            return found
        for zone in (zone for zone in namesakes if zone.id not in self._nameservers):
            self._nameservers[zone.id] = await route53.nameservers(self._client, zone)
        zones = [replace(zone, nameservers=self._nameservers[zone.id]) for zone in namesakes]
        if found := served_by(zones, hosts):
            return [await self._with_records(zone) for zone in found]
        return served_by([await self._with_records(zone) for zone in zones], hosts)

    async def _with_records(self, zone: Zone) -> Zone:
        if zone.id not in self._read:
            try:
                self._read[zone.id] = replace(zone, records=await route53.list_records(self._client, zone))
            except AwsError as error:
                self._read[zone.id] = error
        found = self._read[zone.id]
        if isinstance(found, AwsError):
            raise found
        return found


def _closest(zones: list[Zone]) -> list[Zone]:
    longest = max((len(zone.name) for zone in zones), default=0)
    return [zone for zone in zones if len(zone.name) == longest]


def _rank(zone: Zone, name: str, kinds: Sequence[str]) -> tuple[bool, ...]:
    """Rank a candidate zone: routed records beat plain ones, and exact names beat wildcards."""
    records = zone.choice(name, kinds)
    return (records[0].policy != "simple", name in zone.by_name) if records else ()


def _unambiguous_records(zones: list[Zone], name: str, kinds: Sequence[str]) -> tuple[Zone, Sequence[Record]]:
    first, records = zones[0], zones[0].choice(name, kinds)
    if any(zone.choice(name, kinds) != records for zone in zones):
        raise UnusableError(
            f"cannot tell which hosted zone {first.name} is in use ({listed([one.id for one in zones], 3)}); "
            "delete the others, or set `primary` and `secondary`"
        )
    if cut := first.cut(name):
        raise MissingRecordError(f"the hosted zone {first.name} delegates {cut} to other nameservers")
    return first, records
