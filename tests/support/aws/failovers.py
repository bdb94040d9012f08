"""Names with two sides in the stand-in's account, each side a real server on its own loopback address."""

from __future__ import annotations

from typing import Any

from support.aws.account import Account
from support.cluster.processes import Target


class Pair:
    """Two servers on one port, with a health check and a record each; by default PRIMARY and SECONDARY."""

    def __init__(self, aws: Account, zone: str, name: str, *routing: dict[str, Any]) -> None:
        self.primary = Target("127.0.0.21")
        self.secondary = Target("127.0.0.22", self.primary.port)
        self._aws, self._checks = aws, {}
        routing = routing or ({"Failover": "PRIMARY"}, {"Failover": "SECONDARY"})
        for side, fields in zip((self.primary, self.secondary), routing, strict=True):
            self._checks[side] = aws.check(IPAddress=side.host, Port=side.port, ResourcePath="/healthz")
            values = () if "AliasTarget" in fields else (side.host,)
            aws.record(zone, name, *values, HealthCheckId=self._checks[side], **fields)

    def believe(self, side: Target, *, healthy: bool) -> None:
        """Set what Route 53's checkers see, whatever the server does."""
        self._aws.control("health", id=self._checks[side], healthy=16 * healthy)

    def close(self) -> None:
        """Stop both servers."""
        self.primary.close()
        self.secondary.close()
