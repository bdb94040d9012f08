"""What a peer knows about the registration of a domain, the resulting status, and when to query again.

Only an answer can make a domain down. A date that passes while the registry is silent is a warning, because
the domain may have been renewed.
"""

from __future__ import annotations

import zlib
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from watchtower.core.formatting import lifetime, utc
from watchtower.core.rules.expiries import DOMAIN_WARN_AHEAD_S
from watchtower.probes.kinds.domain.rdap import Domain

DAY_S: Final = 86_400.0
UNANSWERED_MAX_S: Final = 7 * DAY_S
PAUSE_MAX_S: Final = 2 * DAY_S
_HOUR_S: Final = 3_600.0
_RETRY_S: Final = (300.0, 6 * _HOUR_S)
"""The shortest and the longest pause after a query without an answer."""
_OUT_OF_DNS: Final = ("server hold", "client hold", "redemption period", "pending delete")
"""With these statuses the registry does not publish the delegation (RFC 5731, RFC 3915)."""


class Registration(Struct, frozen=True, kw_only=True):
    """The stored state of one domain.

    `domain` is the registry's last answer, received at `answered_wall`. Until the first answer,
    `answered_wall` is the time of the first query. `expires_wall` was read at `read_wall`, from the registrar
    if it was queried. `error` says why the last query got no answer, and `failures` counts such queries in a
    row.
    """

    answered_wall: float
    domain: Domain | None = None
    expires_wall: float = 0.0
    read_wall: float = 0.0
    server: str = ""
    error: str = ""
    failures: int = 0
    due_wall: float = 0.0

    def is_due(self, now_wall: float) -> bool:
        """Whether the next query is due. It is also due after the clock was set back."""
        return not 0 < self.due_wall - now_wall <= PAUSE_MAX_S

    def answered(
        self, name: str, domain: Domain, registrar_wall: float | None, now_wall: float
    ) -> Registration:
        """A copy with the registry's answer. `registrar_wall` is None if the registrar did not respond."""
        new = replace(self, domain=domain, answered_wall=now_wall, error="", failures=0)
        is_unchanged = self.domain is not None and self.domain.expires_wall == domain.expires_wall
        is_registrars = is_unchanged and self.expires_wall != domain.expires_wall
        if domain.is_registered and not (registrar_wall is None and is_registrars):
            new = replace(new, expires_wall=registrar_wall or domain.expires_wall, read_wall=now_wall)
        # The time of day depends on the name alone, so that all peers learn of a change together.
        period_s = _HOUR_S if new.outage() else DAY_S
        earliest_wall = now_wall + period_s / 24
        due_wall = earliest_wall + (zlib.crc32(name.encode()) - earliest_wall) % period_s
        return replace(
            new,
            due_wall=min(due_wall, new.expires_wall)
            if new.expires_wall > now_wall + _RETRY_S[0]
            else due_wall,
        )

    def unanswered(self, error: str, wait_s: float, now_wall: float) -> Registration:
        """A copy that records a failed query. `wait_s` is the delay that the server has requested."""
        pause_s = max(wait_s, min(_RETRY_S[0] * 4 ** min(self.failures, 9), _RETRY_S[1]))
        since_wall = min(self.answered_wall, now_wall)
        return replace(
            self,
            error=error,
            failures=self.failures + 1,
            answered_wall=since_wall,
            due_wall=now_wall + pause_s,
        )

    def outage(self) -> str:
        """Why the domain is down, or ""."""
        if self.domain is None:
            return ""
        if not self.domain.is_registered:
            # Registries also return 404 during their own outages, so a paid domain only gets a warning.
            return "" if self.expires_wall > self.answered_wall else "the domain is not registered"
        is_expired = 0 < self.expires_wall <= self.read_wall
        expired = f"the domain expired on {_day(self.expires_wall)}" if is_expired else ""
        if status := self.domain.status_among(*_OUT_OF_DNS):
            return f"{expired + ' and' if expired else 'the domain'} has been removed from DNS: {status}"
        return expired

    def warnings(self, now_wall: float) -> dict[str, str]:
        """The texts of the warnings by their findings."""
        found = {}
        if self.domain is not None and not self.domain.is_registered:
            found["missing"] = "the registry no longer lists the domain"
        if self.expires_wall and self.expires_wall - now_wall <= DOMAIN_WARN_AHEAD_S:
            found["expiring"] = self.expiry(now_wall)
        if self.error and (silent_s := now_wall - self.answered_wall) >= UNANSWERED_MAX_S:
            found["unanswered"] = f"not checked for {lifetime(silent_s - silent_s % DAY_S)}: {self.error}"
        return found

    def expiry(self, now_wall: float) -> str:
        """Describe the expiry, as in `the domain expires in 12 days, on 2027-03-01`."""
        if not self.expires_wall:
            return "the domain is registered; its registry publishes no expiry date"
        if (left_s := self.expires_wall - now_wall) <= 0:
            return f"the domain was due to expire on {_day(self.expires_wall)}, and no renewal is known"
        left_s -= left_s % DAY_S if left_s > 2 * DAY_S else 0
        return f"the domain expires in {lifetime(left_s)}, on {_day(self.expires_wall)}"


def _day(at_wall: float) -> str:
    return utc(at_wall, "%Y-%m-%d").removesuffix(" UTC")
