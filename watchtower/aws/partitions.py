"""The partitions of AWS, each with its own credentials, host names and Route 53. Pure.

Plans are audited without botocore, so its list is repeated here. A test compares the two.
"""

from __future__ import annotations

import re
from typing import Final

from msgspec import Struct


class Partition(Struct, frozen=True):
    """An AWS partition, whose regions begin with `prefix`.

    Route 53's API and metrics exist only in `home_region`.
    """

    name: str
    prefix: str
    home_region: str
    dns_suffix: str


PARTITIONS: Final = (
    Partition("aws-cn", "cn-", "cn-northwest-1", "amazonaws.com.cn"),
    Partition("aws-eusc", "eusc-", "eusc-de-east-1", "amazonaws.eu"),
    Partition("aws-iso", "us-iso-", "us-iso-east-1", "c2s.ic.gov"),
    Partition("aws-iso-b", "us-isob-", "us-isob-east-1", "sc2s.sgov.gov"),
    Partition("aws-iso-e", "eu-isoe-", "eu-isoe-west-1", "cloud.adc-e.uk"),
    Partition("aws-iso-f", "us-isof-", "us-isof-south-1", "csp.hci.ic.gov"),
    Partition("aws-us-gov", "us-gov-", "us-gov-west-1", "amazonaws.com"),
    Partition("aws", "", "us-east-1", "amazonaws.com"),
)
SUFFIX: Final = f"(?:{'|'.join(re.escape(one.dns_suffix) for one in PARTITIONS)})"
"""A pattern for the suffix of an AWS host name."""
_PREFIX: Final = "|".join(one.prefix or "[a-z]{2}-" for one in PARTITIONS)
_REGION: Final = re.compile(
    rf"[.-]((?:eusc-[a-z]{{2}}-|{_PREFIX})[a-z]+-\d+)\.(?:[a-z0-9-]+\.)?(?:{SUFFIX}|elasticbeanstalk\.com)$"
)


def partition_of(region: str) -> Partition:
    """The partition of a region; without one, the commercial partition."""
    return next(one for one in PARTITIONS if region.startswith((one.prefix, f"{one.name}-global")))


def region_of(name: str) -> str:
    """The region in the host name of an AWS resource, or ""."""
    found = _REGION.search(name)
    return found[1] if found else ""
