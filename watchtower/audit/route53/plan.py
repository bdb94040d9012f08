"""Collects evidence from a Terraform plan or state, without any access to AWS. Pure."""

from __future__ import annotations

from typing import Any, Final

import msgspec
from msgspec.structs import replace

from watchtower.audit.route53.evidence import Location, Route53Evidence, UncheckedRules, canonical
from watchtower.audit.route53.guesses import guess_checks
from watchtower.aws.alias_targets import UNKNOWN, kind_of_resource
from watchtower.aws.inventory import (
    HealthCheck,
    Inventory,
    Record,
    Zone,
    dns_name,
    is_placeholder,
    is_untraced,
)
from watchtower.aws.routing import cidr_area, geographic_area
from watchtower.aws.terraform import Plan, Resource, checked_structure
from watchtower.aws.traffic_policies import policy_records
from watchtower.core.formatting import listed

_ZONE: Final = "aws_route53_zone"
_RECORD: Final = "aws_route53_record"
_CHECK: Final = "aws_route53_health_check"
_ALARM: Final = "aws_cloudwatch_metric_alarm"
_REGIONAL: Final = ("aws_lb", "aws_alb", "aws_elb", "aws_instance", "aws_eip")
_HOST_ATTRIBUTES: Final = (
    "dns_name",
    "public_ip",
    "private_ip",
    "public_dns",
    "private_dns",
    "fqdn",
    "domain_name",
    "regional_domain_name",
    "website_endpoint",
    "website_domain",
    "cname",
    "cloudfront_domain_name",
    "dns_entry",
    "dual_stack_dns_name",
    "address",
)
_POLICIES: Final = {
    **{
        f"{name}_routing_policy": name
        for name in ("failover", "weighted", "latency", "geolocation", "geoproximity", "cidr")
    },
    "multivalue_answer_routing_policy": "multivalue",
    "set_identifier": "unknown",
}
_RECORD_SETTINGS: Final = {
    "name": "name",
    "ttl": "ttl",
    "failover": "failover_routing_policy.type",
    "weight": "weighted_routing_policy.weight",
    "continent": "geolocation_routing_policy.continent",
    "country": "geolocation_routing_policy.country",
    "subdivision": "geolocation_routing_policy.subdivision",
    "location_name": "cidr_routing_policy.location_name",
    "evaluate_target_health": "alias.evaluate_target_health",
}
_CHECK_SETTINGS: Final = {
    "type": "type",
    "port": "port",
    "interval_s": "request_interval",
    "failure_threshold": "failure_threshold",
    "is_disabled": "disabled",
    "is_inverted": "invert_healthcheck",
    "regions": "regions",
    "health_threshold": "child_health_threshold",
    "alarm_region": "cloudwatch_alarm_region",
    "insufficient_data": "insufficient_data_health_status",
}
"""The Terraform attribute for each field of a health check. All must be known to evaluate the check."""


def read_plan(raw: bytes) -> Route53Evidence:
    """Read a plan or state. Raises TerraformError if `raw` is neither."""
    with checked_structure():
        return plan_evidence(Plan(raw))


def plan_evidence(plan: Plan) -> Route53Evidence:
    """The zones, records and health checks of a plan."""
    return _Reader(plan).evidence()


def _placeholder(resource: Resource) -> str:
    return f"${{{resource.address}}}"


def _untraced(resource: Resource, path: str) -> str:
    return f"${{?{resource.address}.{path}}}"


def _id(resource: Resource) -> str:
    return str(resource.get("zone_id") or resource.get("id") or _placeholder(resource))


def _set_fields(fields: dict[str, Any]) -> dict[str, Any]:
    """Drop the unset fields, which are null in a plan and 0 or "" in a state."""
    return {name: value for name, value in fields.items() if value}


class _Reader:
    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._candidates: dict[str, set[str]] = {}
        # A resource has more details than a data source for the same zone.
        zones = sorted(map(self._managed, plan.of_type(_ZONE)), key=lambda zone: not zone.is_data)
        self._zones = {_id(zone): _zone(zone) for zone in zones}
        self._checks = {_id(check): self._check(check) for check in plan.of_type(_CHECK)}

    def evidence(self) -> Route53Evidence:
        plan = self._plan
        records: dict[str, list[Record]] = {key: [] for key in self._zones}
        for resource in plan.of_type(_RECORD):
            records.setdefault(self._zone_id(resource), []).append(self._record(resource))
        for resource in plan.of_type("aws_route53_traffic_policy_instance"):
            key = self._zone_id(resource, "hosted_zone_id")
            records.setdefault(key, []).extend(self._traffic_policy(resource, key))
        zones = (
            replace(self._zones.get(key) or Zone(id=key, name=""), records=tuple(some))
            for key, some in records.items()
        )
        gaps = [
            UncheckedRules(
                ("R13", "R14", "R19", "R26", "R29"),
                "certificates, blocked checkers, registrars and responses to users are not visible in a file",
            )
        ]
        gaps += [
            UncheckedRules((), f"the records in {one.address} are not read")
            for one in plan.of_type("aws_route53_records_exclusive")
        ]
        inventory, assumed = guess_checks(
            Inventory(zones=tuple(zones), checks=self._checks), self._candidates
        )
        candidates = {key for some in self._candidates.values() for key in some}
        if assumed and (spare := sorted(candidates - inventory.used_checks())):
            reason = f"the plan does not show whether a record uses {listed(spare, 3)}"
            gaps.append(UncheckedRules((), reason, is_essential=True))
        if plan.is_partial:
            gaps.append(
                UncheckedRules(
                    (), "the plan is incomplete: it failed, or was made with -target", is_essential=True
                )
            )
        return Route53Evidence(
            inventory=inventory,
            is_terraform=True,
            assumed=assumed,
            deleted_checks={_id(one) for one in plan.destroyed if one.type == _CHECK},
            private_checks={_id(one) for one in plan.of_type(_CHECK) if self._probes_private(one)},
            alarms={
                (plan.region(one), str(one.get("alarm_name") or _placeholder(one))): state
                for state, some in (("MISSING", plan.destroyed), ("PLANNED", plan.resources))
                for one in some
                if one.type == _ALARM
            },
            locations={
                canonical(dns_name(name)): self._location(one)
                for one in plan.resources
                if one.type in _REGIONAL
                for name in (_placeholder(one), *map(one.get, _HOST_ATTRIBUTES))
                if name
            },
            listeners=self._listeners(),
            sensitive=self._sensitive(),
            gaps=gaps,
        )

    def _traffic_policy(self, instance: Resource, zone_id: str) -> list[Record]:
        record = Record(
            name=dns_name(instance.get("name") or _placeholder(instance)),
            type="A",
            policy="traffic_policy",
            ttl_s=int(instance.get("ttl") or 0),
            source=instance.address,
            unknown=("ttl",) if instance.is_unknown("ttl") else (),
        )
        policy = self._linked(instance, "traffic_policy_id", "aws_route53_traffic_policy")
        if policy is None or policy.is_sensitive("document"):
            return [record]
        is_same = instance.get("traffic_policy_version") in (None, policy.get("version") or 1)
        return policy_records(record, zone_id, policy.get("document") or "") if is_same else [record]

    def _managed(self, zone: Resource) -> Resource:
        """Resolve a data source that is read during apply to the zone of that name that the plan creates."""
        if not zone.is_data or not is_placeholder(_id(zone)):
            return zone
        own = _zone(zone)
        found = [
            one
            for one in self._plan.of_type(_ZONE)
            if not one.is_data and (_zone(one).name, _zone(one).is_private) == (own.name, own.is_private)
        ]
        return found[0] if len(found) == 1 else zone

    def _listeners(self) -> dict[str, set[int]]:
        """The ports of each new load balancer.

        An existing one may have listeners that are managed elsewhere.
        """
        ports: dict[str, set[int]] = {}
        for one in (*self._plan.of_type("aws_lb_listener"), *self._plan.of_type("aws_alb_listener")):
            if not one.is_unknown("load_balancer_arn"):
                continue
            trace = self._plan.trace(one, "load_balancer_arn")
            if not trace.is_complete or not one.get("port"):
                return {}
            for balancer, _ in trace.sources:
                ports.setdefault(_placeholder(balancer), set()).add(int(one.get("port")))
        return ports

    def _sensitive(self) -> set[str]:
        values = [
            one.get(path)
            for one in (*self._plan.of_type(_CHECK), *self._plan.of_type(_RECORD))
            for path in ("resource_path", "ip_address", "fqdn", "records", "alias.name")
            if one.is_sensitive(path)
        ]
        texts = [
            text.partition("?")[0]
            for value in values
            for text in (value if isinstance(value, list) else [value])
            if text
        ]
        return {form for text in texts for form in (text, canonical(dns_name(text))) if len(form) > 1}

    def _sources(self, resource: Resource, path: str, wanted: str) -> list[Resource]:
        """The resources of one type that an attribute may come from."""
        return list(
            dict.fromkeys(one for one, _ in self._plan.trace(resource, path).sources if one.type == wanted)
        )

    def _linked(self, resource: Resource, path: str, wanted: str) -> Resource | None:
        """The resource whose id is in an attribute."""
        if value := resource.get(path):
            return next((one for one in self._plan.of_type(wanted) if one.get("id") == value), None)
        found = self._sources(resource, path, wanted)
        return found[0] if len(found) == 1 else None

    def _zone_id(self, record: Resource, path: str = "zone_id") -> str:
        if known := record.get(path):
            return str(known).rpartition("/")[2]
        if zone := self._linked(record, path, _ZONE):
            return _id(self._managed(zone))
        new = tuple(zone for zone in self._zones.values() if is_placeholder(zone.id))
        # A module for one zone hides its id behind a local value.
        beside = {
            _id(one) for one in self._plan.of_type(_ZONE) if record.module and one.module == record.module
        }
        new = tuple(zone for zone in new if zone.id in beside) or new
        home = new[0] if len(new) == 1 else Inventory(zones=new).zone_of(dns_name(record.get("name") or ""))
        return home.id if home else "${?unknown}"

    def _name(self, record: Resource) -> str:
        """The provider appends the zone to a name that does not end with it."""
        if record.is_unknown("name"):
            return _untraced(record, "name")
        name, zone = (
            dns_name(record.get("fqdn") or record.get("name") or ""),
            self._zones.get(self._zone_id(record)),
        )
        return f"{name}.{zone.name}".lstrip(".") if zone and not name.endswith(zone.name) else name

    def _hosts(self, resource: Resource, path: str) -> list[str]:
        """The names or addresses in an attribute. All addresses of a new resource have one placeholder."""
        value = resource.get(path)
        known = [dns_name(one) for one in (value if isinstance(value, list) else [value]) if one]
        if not resource.is_unknown(path):
            return known
        trace = self._plan.trace(resource, path)
        hosts = {
            self._name(one) if one.type == _RECORD else _placeholder(self._machine(one))
            for one, attribute in trace.sources
            if any(attribute in ("", name) and one.is_unknown(name) for name in _HOST_ATTRIBUTES)
        }
        is_list = path == "records" and not trace.is_choice
        if hosts and trace.is_complete and (len(hosts) == 1 or is_list):
            return known + sorted(hosts)
        local = self._plan.local(resource, path)
        return [*known, f"${{?{local}}}" if local else _untraced(resource, path)]

    def _machine(self, resource: Resource) -> Resource:
        """The instance that an Elastic IP is attached to, or else the resource itself."""
        return (
            self._linked(resource, "instance", "aws_instance") if resource.type == "aws_eip" else None
        ) or resource

    def _location(self, resource: Resource) -> Location:
        machine = self._machine(resource)
        subnet = self._linked(machine, "subnet_id", "aws_subnet")
        known = [
            one for one in self._plan.of_type("aws_subnet") if one.get("id") in (machine.get("subnets") or ())
        ]
        places = [
            machine,
            *([subnet] if subnet else known or self._sources(machine, "subnets", "aws_subnet")),
        ]
        zones = {str(zone) for one in places if (zone := one.get("availability_zone"))}
        return Location(
            account=self._plan.account(resource),
            region=self._plan.region(resource),
            zones=tuple(sorted(zones)),
        )

    def _probes_private(self, check: Resource) -> bool:
        path = "ip_address" if self._hosts(check, "ip_address") else "fqdn"
        sources = self._plan.trace(check, path).sources
        return bool(sources) and all(
            name.startswith("private_") or one.get("internal") for one, name in sources
        )

    def _record(self, resource: Resource) -> Record:
        fields = {
            "policy": next(
                (name for path, name in _POLICIES.items() if resource.get(path) or resource.is_unknown(path)),
                "",
            ),
            "set_id": resource.get("set_identifier"),
            "failover": str(resource.get("failover_routing_policy.type") or "").upper(),
            "region": resource.get("latency_routing_policy.region"),
            "values": self._hosts(resource, "records"),
            "alias": self._alias(resource),
            "source": resource.address,
            "unknown": [name for name, path in _RECORD_SETTINGS.items() if resource.is_unknown(path)],
        }
        always = {
            "name": self._name(resource),
            "type": resource.get("type") or "",
            "weight": resource.get("weighted_routing_policy.weight"),
            "area": _area(resource),
            "check_id": self._check_id(resource),
            "ttl_s": None if fields["alias"] else resource.get("ttl"),
        }
        return msgspec.convert(_set_fields(fields) | always, Record)

    def _alias(self, record: Resource) -> dict[str, Any] | None:
        names = self._hosts(record, "alias.name")
        if not names:
            return None
        # Only a record of the same zone has a known name in a zone that is not known yet.
        zone_id = record.get("alias.zone_id") or ("" if is_placeholder(names[0]) else self._zone_id(record))
        is_evaluated = record.get("alias.evaluate_target_health") is not False
        alias = {"name": names[0], "zone_id": zone_id, "evaluate_target_health": is_evaluated}
        return alias | self._hidden_target(record) if is_untraced(names[0]) else alias

    def _hidden_target(self, record: Resource) -> dict[str, str]:
        """The alias fields that all possible targets of an untraced alias have in common."""
        plan = self._plan
        is_dynamic = plan.expression(record, "alias.name") is None
        trace = plan.trace_for_each(record) if is_dynamic else plan.trace(record, "alias.name")
        found = [
            one
            for one in dict.fromkeys(one for one, _ in trace.sources)
            if one.type not in (_CHECK, _ZONE) and not one.get("id")
        ]
        kinds = {kind_of_resource(one.type) for one in found}
        if not trace.is_complete or len(kinds) != 1 or UNKNOWN in kinds:
            return {}
        if len(found) > 1:
            return {"resource_type": found[0].type}
        return {"name": f"${{?{found[0].address}}}" if is_dynamic else _placeholder(found[0])}

    def _check_id(self, resource: Resource) -> str:
        if not resource.is_unknown("health_check_id"):
            return str(resource.get("health_check_id") or "")
        trace = self._plan.trace(resource, "health_check_id")
        found = {_id(one) for one, _ in trace.sources if one.type == _CHECK}
        # An unknown id belongs to a new check. If the reference cannot be traced, it may be any of them.
        new = set(filter(is_placeholder, found or (() if trace.is_complete else self._checks)))
        if len(new) > 1:
            self._candidates[resource.address] = new
        return new.pop() if len(new) == 1 else _untraced(resource, "health_check_id")

    def _check(self, resource: Resource) -> HealthCheck:
        # An attribute that is unknown but not configured gets its default from AWS.
        unknown = [
            path
            for path in (*_CHECK_SETTINGS.values(), "tags")
            if resource.is_unknown(path) and self._plan.expression(resource, path)
        ]
        children = [child for child in resource.get("child_healthchecks") or () if child]
        if resource.is_unknown("child_healthchecks"):
            traced = self._sources(resource, "child_healthchecks", _CHECK)
            children = list(dict.fromkeys((*children, *map(_id, traced))))
            if not traced or not self._plan.trace(resource, "child_healthchecks").is_complete:
                unknown.append("child_healthchecks")
        tags = (resource.get("tags_all") or {}) | (resource.get("tags") or {})
        fields = {name: resource.get(path) for name, path in _CHECK_SETTINGS.items()} | {
            "address": "".join(self._hosts(resource, "ip_address")),
            "fqdn": "".join(self._hosts(resource, "fqdn")),
            "path": _untraced(resource, "resource_path")
            if resource.is_unknown("resource_path")
            else resource.get("resource_path"),
            "is_private": resource.get("endpoint_type") == "PRIVATE",
            "alarm_name": resource.get("cloudwatch_alarm_name") or self._alarm_name(resource),
            "children": children,
            "tags": {key: value or "" for key, value in tags.items()},
            "unknown": [path for path in unknown if path != "tags" or resource.get("invert_healthcheck")],
        }
        kind = str(fields.pop("type") or "").upper()
        defaults = {"id": _id(resource), "type": kind, "port": 443 if kind.startswith("HTTPS") else 80}
        return msgspec.convert(defaults | _set_fields(fields), HealthCheck)

    def _alarm_name(self, check: Resource) -> str:
        alarm = self._linked(check, "cloudwatch_alarm_name", _ALARM)
        return str(alarm.get("alarm_name") or _placeholder(alarm)) if alarm else ""


def _area(record: Resource) -> tuple[str, ...] | None:
    if location := record.get(_RECORD_SETTINGS["location_name"]):
        return cidr_area(location)
    paths = [_RECORD_SETTINGS[part] for part in ("continent", "country", "subdivision")]
    is_known = any(map(record.get, paths)) and not any(map(record.is_unknown, paths))
    return geographic_area(*map(record.get, paths)) if is_known else None


def _zone(resource: Resource) -> Zone:
    nameservers = tuple(map(dns_name, resource.get("name_servers") or ()))
    has_set = (
        resource.is_data or resource.get("delegation_set_id") or resource.is_unknown("delegation_set_id")
    )
    return Zone(
        id=_id(resource),
        name=dns_name(resource.get("name") or ""),
        is_private=bool(resource.get("vpc") or resource.is_unknown("vpc") or resource.get("private_zone")),
        # A new zone gets new nameservers, which no list of literal names can match.
        nameservers=nameservers or (() if has_set else (f"${{{resource.address}.name_servers}}",)),
    )
