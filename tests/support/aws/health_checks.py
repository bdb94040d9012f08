"""Route 53 health checks, as shown by the API and CloudWatch. moto drops half of their settings."""

import re
import time
import uuid
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import ClassVar
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from aiohttp import web
from moto.cloudwatch.models import MetricDatum
from moto.core.common_models import CloudWatchMetricProvider
from support.aws import route53

NAMESPACE = "https://route53.amazonaws.com/doc/2013-04-01/"
CHECKERS = 16
# API Reference, "HealthCheckConfig": the regions that checkers are in.
REGIONS = ("us-east-1", "us-west-1", "us-west-2", "eu-west-1", "ap-southeast-1", "ap-southeast-2",
           "ap-northeast-1", "sa-east-1")  # fmt: skip


class Refused(Exception):
    """An error response in the format of AWS."""

    def __init__(self, status: int, code: str, message: str) -> None:
        super().__init__(message)
        self.status, self.code, self.message = status, code, message


def xml(root: str, body: str, status: int = 200) -> web.Response:
    text = f'<?xml version="1.0" encoding="UTF-8"?>\n<{root} xmlns="{NAMESPACE}">{body}</{root}>'
    return web.Response(status=status, text=text, content_type="text/xml")


@dataclass
class HealthCheck:
    id: str
    reference: str
    config: ElementTree.Element  # as the client sent it, so nothing is lost in the echo
    version: int = 1
    healthy: int = CHECKERS
    checkers: int = CHECKERS
    reason: str = ""
    stream: str = "ok"  # what the alarm's data say: ok, alarm or insufficient
    last_known: bool = True
    failures: dict[int, tuple[str, str]] = field(default_factory=dict)  # by checker: when, why

    def text(self, name: str, default: str = "") -> str:
        return self.config.findtext(name) or default

    def items(self, name: str) -> list[str]:
        return [item.text or "" for item in self.config.findall(f"{name}/*")]

    def xml(self) -> str:
        config = ElementTree.tostring(self.config, encoding="unicode")
        return (
            f"<HealthCheck><Id>{self.id}</Id><CallerReference>{escape(self.reference)}</CallerReference>"
            f"{config}<HealthCheckVersion>{self.version}</HealthCheckVersion></HealthCheck>"
        )

    def observations(self, failures: bool) -> str:
        """The latest observation of each checker, or its latest failure, however old."""
        regions = self.items("Regions") or REGIONS
        now = timestamp()
        seen = dict.fromkeys(range(self.healthy), (now, "Success: HTTP Status Code 200, OK"))
        seen |= dict.fromkeys(range(self.healthy, self.checkers), (now, f"Failure: {self.reason}"))
        observations = "".join(
            f"<HealthCheckObservation><Region>{regions[n % len(regions)]}</Region>"
            f"<IPAddress>15.177.2.{n}</IPAddress><StatusReport><Status>{escape(what)}</Status>"
            f"<CheckedTime>{when}</CheckedTime></StatusReport></HealthCheckObservation>"
            for n, (when, what) in sorted((self.failures if failures else seen).items())
        )
        return f"<HealthCheckObservations>{observations}</HealthCheckObservations>"


def timestamp() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def parse(body: bytes) -> ElementTree.Element:
    return ElementTree.fromstring(re.sub(rb'\sxmlns="[^"]*"', b"", body))


class HealthChecks:
    def __init__(self) -> None:
        self.by_id: dict[str, HealthCheck] = {}
        self.deleted: set[str] = set()
        self.points: dict[tuple[int, str, str], float] = {}  # (minute, id, metric) -> value

    def get(self, check_id: str) -> HealthCheck:
        if check_id not in self.by_id:
            raise Refused(
                404, "NoSuchHealthCheck", f"No health check exists with the specified ID {check_id}"
            )
        return self.by_id[check_id]

    def healthy(self, check: HealthCheck) -> bool:
        kind = check.text("Type")
        if kind == "CALCULATED":
            children = [
                self.healthy(self.by_id[c]) for c in check.items("ChildHealthChecks") if c in self.by_id
            ]
            measured = route53.calculated_healthy(children, int(check.text("HealthThreshold", "0")))
        elif kind == "CLOUDWATCH_METRIC":
            insufficient = check.text("InsufficientDataHealthStatus", "LastKnownStatus")
            measured = route53.alarm_healthy(check.stream, insufficient, check.last_known)
        else:
            measured = route53.endpoint_healthy(check.healthy, check.checkers)
        return route53.final_status(
            measured, check.text("Disabled") == "true", check.text("Inverted") == "true"
        )

    def sample(self) -> None:
        """Takes this minute's CloudWatch values: "Monitoring your resources with Route 53 health checks
        and CloudWatch". "Monitoring health checks using CloudWatch": a disabled check has no percentage.
        """
        minute = int(time.time()) // 60
        for check in self.by_id.values():
            self.points[minute, check.id, "HealthCheckStatus"] = float(self.healthy(check))
            if check.text("Type") == "CALCULATED":
                children = [self.by_id[c] for c in check.items("ChildHealthChecks") if c in self.by_id]
                self.points[minute, check.id, "ChildHealthCheckHealthyCount"] = sum(
                    map(self.healthy, children)
                )
            elif check.text("Type") != "CLOUDWATCH_METRIC" and check.text("Disabled") != "true":
                share = 100 * check.healthy / check.checkers
                self.points[minute, check.id, "HealthCheckPercentageHealthy"] = share
        for key in [key for key in self.points if key[0] < minute - 60]:
            del self.points[key]

    def create(self, body: bytes) -> web.Response:
        request = parse(body)
        reference, config = request.findtext("CallerReference") or "", request.find("HealthCheckConfig")
        if config is None:
            raise Refused(400, "InvalidInput", "HealthCheckConfig is missing")
        kind = config.findtext("Type") or ""
        # API Reference, "HealthCheckConfig": the defaults that every later answer spells out.
        defaults = {"Inverted": "false", "Disabled": "false"}
        if kind.startswith(("HTTP", "TCP")):
            secure = kind.startswith("HTTPS")
            defaults |= {"RequestInterval": "30", "FailureThreshold": "3", "MeasureLatency": "false"}
            defaults |= {"EnableSNI": str(secure).lower()}
            defaults |= {} if kind == "TCP" else {"Port": "443" if secure else "80"}
        for name, value in defaults.items():
            if config.find(name) is None:
                ElementTree.SubElement(config, name).text = value
        # API Reference, "CreateHealthCheck": the same reference and settings again give the same check.
        check = next((check for check in self.by_id.values() if check.reference == reference), None)
        if reference in self.deleted or (
            check and ElementTree.tostring(check.config) != ElementTree.tostring(config)
        ):
            raise Refused(
                409, "HealthCheckAlreadyExists", f"A health check with reference {reference} exists already"
            )
        if check is None:
            check = HealthCheck(str(uuid.uuid4()), reference, config)
            self.by_id[check.id] = check
        answer = xml("CreateHealthCheckResponse", check.xml(), 201)
        answer.headers["Location"] = f"{NAMESPACE}healthcheck/{check.id}"
        return answer

    def update(self, check: HealthCheck, body: bytes) -> web.Response:
        request = parse(body)
        version = request.findtext("HealthCheckVersion")
        if version and int(version) != check.version:
            raise Refused(
                409, "HealthCheckVersionMismatch", f"The health check is at version {check.version}"
            )
        new = [setting for setting in request if setting.tag not in ("HealthCheckVersion", "ResetElements")]
        gone = {setting.tag for setting in new} | {item.text for item in request.findall("ResetElements/*")}
        for old in [setting for setting in check.config if setting.tag in gone]:
            check.config.remove(old)
        check.config.extend(new)
        check.version += 1
        return xml("UpdateHealthCheckResponse", check.xml())

    def call(self, action: str, check_id: str, query: dict[str, str], body: bytes) -> web.Response | None:
        """Answers the calls about health checks; None for others."""
        if action == "CreateHealthCheck":
            return self.create(body)
        if action == "GetHealthCheckCount":
            return xml(f"{action}Response", f"<HealthCheckCount>{len(self.by_id)}</HealthCheckCount>")
        if action == "ListHealthChecks":
            limit = min(int(query.get("maxitems", 100)), 100)
            ids = sorted(self.by_id)
            rest = [check_id for check_id in ids if check_id >= query.get("marker", "")]
            more = f"<NextMarker>{rest[limit]}</NextMarker>" if len(rest) > limit else ""
            return xml(
                f"{action}Response",
                "<HealthChecks>" + "".join(self.by_id[one].xml() for one in rest[:limit]) + "</HealthChecks>"
                f"<Marker>{escape(query.get('marker', ''))}</Marker><MaxItems>{limit}</MaxItems>"
                f"<IsTruncated>{str(bool(more)).lower()}</IsTruncated>{more}",
            )
        if not action.endswith(("HealthCheck", "HealthCheckStatus", "HealthCheckLastFailureReason")):
            return None
        check = self.get(check_id)
        if action == "GetHealthCheck":
            return xml(f"{action}Response", check.xml())
        if action == "UpdateHealthCheck":
            return self.update(check, body)
        if action == "DeleteHealthCheck":
            self.deleted.add(self.by_id.pop(check_id).reference)
            return xml(f"{action}Response", "")
        if check.text("Type") == "CALCULATED":  # API Reference, "GetHealthCheckStatus", on HealthCheckId
            raise Refused(400, "InvalidInput", f"{action} does not support calculated health checks")
        return xml(f"{action}Response", check.observations(failures=action.endswith("Reason")))


class Route53Metrics(CloudWatchMetricProvider):
    """Gives moto's CloudWatch the health checks' metrics, which exist in us-east-1 only."""

    checks: ClassVar[HealthChecks]
    delay_min: ClassVar[int] = 0

    @staticmethod
    def get_cloudwatch_metrics(account_id: str, region: str) -> list[MetricDatum]:
        if region != "us-east-1":
            return []
        latest = int(time.time()) // 60 - Route53Metrics.delay_min
        return [
            MetricDatum(
                "AWS/Route53", name, value, [{"Name": "HealthCheckId", "Value": check_id}],
                datetime.fromtimestamp(minute * 60, UTC).replace(tzinfo=None),
                "Percent" if name.endswith("PercentageHealthy") else "None",
            )
            for (minute, check_id, name), value in list(Route53Metrics.checks.points.items())
            if minute <= latest
        ]  # fmt: skip
