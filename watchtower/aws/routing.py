"""The routing policies of Route 53: which records take over when one is unhealthy. Pure.

A record's `area` is the path from the whole world to the clients that it serves, like `("NA", "US", "CA")`.
The area of a default record is empty. An unknown step is "" and matches anything.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from watchtower.aws.inventory import SECONDARY, Record
from watchtower.aws.partitions import partition_of

POLICIES: Final = {
    "Failover": "failover",
    "Weight": "weighted",
    "Region": "latency",
    "MultiValueAnswer": "multivalue",
    "GeoLocation": "geolocation",
    "GeoProximityLocation": "geoproximity",
    "CidrRoutingConfig": "cidr",
    "AZAffinity": "az_affinity",
    "TrafficPolicyInstanceId": "traffic_policy",
    "SetIdentifier": "unknown",
}
"""The policy that each field of an API record indicates. The first field that is present decides."""
BY_CLIENT: Final = ("latency", "geolocation", "geoproximity", "cidr", "az_affinity")
"""With these policies the answer depends on the client, so a peer never sees most of the records."""
_COUNTRIES: Final = {
    "AF": "AO BF BI BJ BW CD CF CG CI CM CV DJ DZ EG ER ET GA GH GM GN GQ GW KE KM LR LS LY MA MG ML MR "
    "MU MW MZ NA NE NG RE RW SC SD SH SL SN SO SS ST SZ TD TG TN TZ UG YT ZA ZM ZW",
    "AN": "AQ GS TF",
    "AS": "AE AF AM AZ BD BH BN BT CC CN GE HK ID IL IN IO IQ IR JO JP KG KH KP KR KW KZ LA LB LK MM MN "
    "MO MV MY NP OM PH PK PS QA SA SG SY TH TJ TM TW UZ VN YE",
    "EU": "AD AL AT AX BA BE BG BY CH CY CZ DE DK EE ES FI FO FR GB GG GI GR HR HU IE IM IS IT JE LI LT "
    "LU LV MC MD ME MK MT NL NO PL PT RO RS RU SE SI SJ SK SM TR UA VA XK",
    "NA": "AG AI AW BB BL BM BQ BS BZ CA CR CU CW DM DO GD GL GP GT HN HT JM KN KY LC MF MQ MS MX NI PA "
    "PM PR SV SX TC TT US VC VG VI",
    "OC": "AS AU CK FJ FM GU KI MH MP NC NF NR NU NZ PF PG PN PW SB TK TL TO TV UM VU WF WS",
    "SA": "AR BO BR CL CO EC FK GF GY PE PY SR UY VE",
}
"""The source is "Values specific for geolocation records" in the Route 53 Developer Guide."""
_CONTINENTS: Final = {country: name for name, some in _COUNTRIES.items() for country in some.split()}


def geographic_area(
    continent: str | None, country: str | None, subdivision: str | None
) -> tuple[str, ...] | None:
    """The area of a geolocation record; None for a code that is not known."""
    if country == "*":
        return ()
    continent = _CONTINENTS.get(country) if country else continent
    return tuple(filter(None, (continent, country, subdivision))) if continent in _COUNTRIES else None


def cidr_area(location: str) -> tuple[str, ...]:
    """The area of an IP-based record."""
    return () if location == "*" else (location,)


def affinity_area(level: str, location: str) -> tuple[str, ...] | None:
    """The area of an AZ-affinity record; None for a level that is not known."""
    # The ids of zones abbreviate their region: apse2-az1 is in ap-southeast-2.
    region = re.sub(r"-|(?<=n)orth|(?<=s)outh|(?<=e)ast|(?<=w)est|(?<=c)entral|(?<=g)ov", "", location)
    partition = partition_of(location).name
    areas: dict[str, tuple[str, ...]] = {
        "Global": (),
        "Partition": (location,),
        "Region": (partition, region),
        "AvailabilityZoneGroup": (partition, region.partition("zg")[0], location),
        "AvailabilityZone": ("", location.partition("-")[0], "", location),
    }
    return areas.get(level)


def fallbacks(record: Record, group: Sequence[Record]) -> list[Record]:
    """The records that can take over from `record`: the records of larger areas, or else all others."""
    area = record.area
    return [
        one
        for one in group
        if one is not record and (area is None or one.area is None or _contains(one.area, area))
    ]


def _contains(outer: tuple[str, ...], inner: tuple[str, ...]) -> bool:
    return len(outer) < len(inner) and all(its in ("", step) for step, its in zip(outer, inner, strict=False))


def is_standby(record: Record, group: Sequence[Record]) -> bool:
    """Whether the record gets traffic only when the others are unhealthy.

    Weights that are all 0 are equal.
    """
    return record.failover == SECONDARY or (record.weight == 0 and any(one.weight for one in group))
