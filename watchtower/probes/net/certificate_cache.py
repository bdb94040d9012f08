"""The certificates that healthy HTTPS services have shown recently.

Every handshake verifies its chain. But libcurl hands a chain over only by printing all its fields as text,
which is a tenth of the cost of a probe, so the expiry date and the issuer are not read every time.

A cached certificate never decides a result. It is shown only if the service has no condition on it, has
been up ever since it was read from the same address, and will be probed again before it is AGE_MAX_S old.
A service that has lately shown one that expires soon uses none, so that every probe tests its renewal.
"""

from __future__ import annotations

from typing import Any, Final

from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.settings import SERVICES_MAX, Service
from watchtower.core.targets import Target
from watchtower.probes.net.certificates import Certificate
from watchtower.probes.probe import ProbeRun

AGE_MAX_S: Final = 270.0
"""Five minutes, less a margin for a probe that starts late."""
SERVERS_MAX: Final = 16
"""The limit for one service, over all its redirects and addresses."""
READS_AFTER_WARNING: Final = 100
"""More probes than a warning needs in order to end."""

Server = tuple[Target, str, int, str]
"""The target, and the host, port and address of one of its requests."""


class CertificateCache:
    """The certificate of each server of each service, with the boot time at which it was read."""

    def __init__(self) -> None:
        self._services: dict[str, dict[Server, tuple[float, Certificate]]] = {}
        self._doubted: dict[str, None] = {}
        self._reads_left: dict[str, int] = {}

    def get(self, server: Server, run: ProbeRun) -> Certificate | None:
        """The certificate that this probe may show without reading it, if any."""
        service = run.service
        if service is None or (entry := self._services.get(service.name, {}).get(server)) is None:
            return None
        read_boot, certificate = entry
        is_recent = run.begun.boot - read_boot < usable_for_s(service)
        is_valid = run.begun.wall + AGE_MAX_S < certificate.ends_wall
        is_needed = service.name in self._reads_left or self.must_read(run)
        return certificate if is_recent and is_valid and not is_needed else None

    def put(self, server: Server, certificate: Certificate, run: ProbeRun) -> None:
        """Keep a certificate that this probe has read."""
        if run.service is not None:
            servers = self._services.setdefault(run.service.name, {})
            servers[server] = run.begun.boot, _brief(certificate)
            _limit(servers, SERVERS_MAX)
            _limit(self._services, SERVICES_MAX)
            self._count_read(run.service.name, certificate, run.begun.wall)

    def _count_read(self, service: str, certificate: Certificate, now_wall: float) -> None:
        left = self._reads_left.pop(service, 0) - 1
        if any(one.warns_wall <= now_wall for one in certificate.validities):
            left = READS_AFTER_WARNING
        if left > 0:
            self._reads_left[service] = left
            _limit(self._reads_left, SERVICES_MAX)

    def note(self, result: Result, run: ProbeRun) -> None:
        """Have the next probe read the certificate if this one has put it in doubt."""
        self._doubted.pop(result.service, None)
        if result.opinion is not Opinion.UP or run.has_missed_certificate:
            self._services.pop(result.service, None)
        # A service that reuses connections and fails by its response time would stay slow with handshakes.
        may_be_slow = result.kind is ResultKind.CONDITION and _has_condition(run, "time")
        if result.opinion is not Opinion.UP and not may_be_slow:
            self._doubted[result.service] = None
            _limit(self._doubted, SERVICES_MAX)

    def must_read(self, run: ProbeRun) -> bool:
        """Whether this probe needs the certificate of a handshake of its own."""
        is_tested = _has_condition(run, "cert.")
        return is_tested or (run.service is not None and run.service.name in self._doubted)


def usable_for_s(service: Service) -> float:
    """For how long probes may rely on an earlier handshake, so that the next one still ends in time."""
    return AGE_MAX_S - service.interval_s - service.timeout_s


def _has_condition(run: ProbeRun, prefix: str) -> bool:
    return bool(run.conditions) and any(
        one.field.startswith(prefix) for line in run.conditions for one in line.clauses
    )


def _brief(certificate: Certificate) -> Certificate:
    """Only what a successful probe shows. A server may send hundreds of names."""
    return Certificate(
        names=(),
        subject=certificate.label,
        issuer=certificate.issuer,
        begins_wall=certificate.begins_wall,
        expires_wall=certificate.expires_wall,
        weakest=certificate.weakest and _brief(certificate.weakest),
        validities=certificate.validities,
    )


def _limit(entries: dict[Any, Any], count: int) -> None:
    if len(entries) > count:
        del entries[next(iter(entries))]
