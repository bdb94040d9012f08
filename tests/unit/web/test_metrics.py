"""The metrics page as text: parsed by prometheus-client's own parser, complete, bounded and clean.

Names are a contract with dashboards, so the reference page is compared with what is really shown.
"""

from __future__ import annotations

import math
import re
from pathlib import Path

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from prometheus_client import Metric
from prometheus_client.parser import text_string_to_metric_families
from support.web.world import NOW, PEERS, World, http_service, world

from watchtower.core.history.uptime import Status, Uptime, sample_spans
from watchtower.core.model import Drill, Layout, Level, Opinion, Reading, Side, Stage
from watchtower.core.probing.conditions import Clause, Condition
from watchtower.core.probing.redundancy import RedundancyLoss
from watchtower.core.records.chaos import Run, RunOutcome
from watchtower.core.settings import Service, Slo
from watchtower.core.status import WatchdogStats
from watchtower.probes.kinds.dns import DnsTarget
from watchtower.probes.kinds.dns_zone import ZoneTarget
from watchtower.probes.kinds.domain import DomainTarget
from watchtower.probes.kinds.route53 import Route53Target
from watchtower.probes.probe import PHASES
from watchtower.web.api.events import EventStream, Ring
from watchtower.web.metrics.exposition import Family, GaugeText, exposition, labels
from watchtower.web.metrics.scrape import Metrics
from watchtower.web.routes import Counters

DOC = Path(__file__).parents[3] / "docs" / "reference" / "metrics.md"


def _metrics(made: World) -> Metrics:
    return Metrics(made.snapshot, EventStream(Ring()), Counters())


def _text(made: World, metrics: Metrics | None = None) -> str:
    return b"".join(map(b"".join, (metrics or _metrics(made)).sections(made.snap))).decode()


def _families(made: World) -> dict[str, Metric]:
    text = _text(made)
    return {found.name: found for found in text_string_to_metric_families(text)}


def _values(found: Metric, *names: str) -> dict[tuple[str, ...], float]:
    return {tuple(sample.labels[name] for name in names): sample.value for sample in found.samples}


def _busy() -> World:
    """A world in which every family has a sample."""
    made = world(
        http_service("shop", title="Shop", slo=Slo(target=0.99, window_s=100_000)),
        Service(name="www", target=DnsTarget(name="www.example.com"), voters=PEERS),
        Service(name="zone", target=ZoneTarget(name="example.com"), voters=PEERS),
        Service(name="registration", target=DomainTarget(name="example.com"), voters=PEERS),
        Service(name="pair", target=Route53Target(name="api.example.com"), voters=PEERS),
        http_service(
            "cache", warn=(Condition(text="", clauses=(Clause(field="replicas", op=">=", value=1),)),)
        ),
    )
    made.result("cache", phases_ms={}, facts={"replicas": 2, "lag": 0.25, "failover": "manual"})
    made.vote("a", "cache", Opinion.DEGRADED, finding=RedundancyLoss.NO_FAILOVER)
    made.open("cache", 16, Level.DEGRADED)
    made.result("pair", phases_ms={}, facts={"serving": "primary", "side.primary": "down: 192.0.2.1"})
    side = Side(name="primary", values=("192.0.2.1",), is_healthy=True)
    readings = {"api.example.com": Reading(layout=Layout(sides=(side,)), health_wall=NOW)}
    made.result("shop")
    made.result("zone", phases_ms={}, facts={"serial": 7.0, "signatures.expires_at": NOW})
    made.result("registration", phases_ms={}, facts={"domain.expires_at": NOW})
    made.result("www", phases_ms={"first_byte": 11.5}, duration_ms=12.5, facts={"dns.rcode": "NOERROR"})
    made.vote("a", "shop", Opinion.DOWN, 'refused "quoted" \\ text')
    made.judge("shop", Level.DOWN, "2 of 3 peers see it down", down=2, up=1)
    made.open("shop", 17)
    made.notify(17, Stage.PENDING)
    made.notify(17, Stage.DELIVERED, "mail")
    drill = Drill(channel="chat", started_wall=NOW - 60, unproven={"chat": NOW - 60})
    runs = (Run(id="1", experiment="redis-down", deadline_s=60, outcome=RunOutcome.HELD),)
    pings = WatchdogStats(last_wall={"cluster": NOW}, held={"cluster": "", "peer": "it is unhealthy"})
    made.snap = replace(
        made.snap, state=replace(made.snap.state, drill=drill, readings=readings, runs=runs), watchdog=pings
    )
    spans = sample_spans({"shop": [(Status.DOWN, NOW - 250, NOW)]}, NOW - 100_000, NOW)
    made.snap = replace(made.snap, uptime=Uptime(spans, NOW))
    return made


def test_probe_results_carry_blackbox_exporter_names() -> None:
    """Existing dashboards read them: seconds, phases by their names, expiry as Unix time."""
    found = _families(_busy())
    service = ("shop", "https://shop.example.com/healthz")
    assert _values(found["probe_success"], "service", "instance")[service] == 1
    assert _values(found["probe_duration_seconds"], "service", "instance")[service] == 0.08125
    assert _values(found["probe_http_status_code"], "service", "instance") == {service: 200}
    phases = _values(found["probe_http_duration_seconds"], "phase")
    assert set(phases) == {("resolve",), ("connect",), ("tls",), ("processing",), ("transfer",)}
    assert phases[("processing",)] == 0.04
    assert _values(found["probe_ssl_earliest_cert_expiry"], "service") == {("shop",): NOW + 40 * 86_400}
    assert _values(found["probe_dns_lookup_time_seconds"], "service") == {("shop",): 0.004, ("www",): 0.0125}


def test_redundancy_is_exported_where_it_is_read() -> None:
    found = _families(_busy())
    for name, value in (("replicas", 2), ("replication_lag_seconds", 0.25), ("failover_automatic", 0)):
        assert _values(found[f"watchtower_{name}"], "service") == {("cache",): value}


def test_phases_of_other_kinds_have_our_names() -> None:
    """blackbox-exporter has no names for a login or a query; HTTP phases are not exported twice."""
    found = _families(_busy())["watchtower_probe_phase_seconds"]
    assert _values(found, "service", "phase") == {("www", "first_byte"): 0.0115}


def test_a_failed_probe_is_no_success_and_a_degraded_one_is() -> None:
    """As with blackbox-exporter, success says whether it works, not whether it is fast."""
    made = world(http_service("shop"), http_service("api"))
    made.result("shop", opinion=Opinion.DOWN)
    made.result("api", opinion=Opinion.DEGRADED)
    assert _values(_families(made)["probe_success"], "service") == {("shop",): 0, ("api",): 1}


def test_exactly_one_verdict_of_a_service_is_set() -> None:
    """The others are 0, so a query needs no absent()."""
    values = _values(_families(_busy())["watchtower_service_verdict"], "service", "verdict")
    assert {verdict: value for (service, verdict), value in values.items() if service == "shop"} == {
        "up": 0,
        "degraded": 0,
        "partial": 0,
        "down": 1,
        "unknown": 0,
    }


def test_a_removed_service_and_a_removed_channel_leave_no_series() -> None:
    """Results and counters may outlive the config; their series must not."""
    made = _busy()
    services = {name: service for name, service in made.snap.settings.services.items() if name != "shop"}
    made.turn(settings=replace(made.snap.settings, services=services))
    text = _text(made)
    assert 'service="shop"' not in text
    assert 'channel="gone"' not in text
    assert 'channel="chat",outcome="accepted"' in text


def test_no_credential_query_or_evidence_is_in_any_series() -> None:
    """The URL of the shop holds a password and a token; the vote holds an error text."""
    text = _text(_busy())
    for secret in ("hunter2", "s3cret", "quoted", "user:"):
        assert secret not in text


def test_a_peer_without_a_vote_carries_its_reason() -> None:
    made = world()
    made.lose_quorum()
    found = _families(made)
    assert _values(found["watchtower_peer_eligible"], "peer", "reason") == {
        ("a", ""): 1,
        ("b", "silent"): 0,
        ("c", "silent"): 0,
    }
    assert _values(found["watchtower_peer_up"], "peer") == {("a",): 1, ("b",): 0, ("c",): 0}
    assert found["watchtower_has_quorum"].samples[0].value == 0


def test_latencies_are_observed_on_transitions_and_not_on_a_replayed_log() -> None:
    """Detection runs from first seen to agreed, delivery from written to accepted."""
    made = world()
    metrics = _metrics(made)
    before = made.snap.state
    made.open("shop", 17)
    made.notify(17)
    metrics.latencies.observe(before, made.snap.state)
    text = _text(made, metrics)
    assert "watchtower_detection_latency_seconds_sum 3.0" in text
    assert 'watchtower_notification_latency_seconds_sum{channel="chat"} 1.0' in text

    replayed = _metrics(made)
    replayed.latencies.started_wall = NOW
    replayed.latencies.observe(before, made.snap.state)
    assert "watchtower_detection_latency_seconds_count 0.0" in _text(made, replayed)


def test_the_outbox_shows_how_much_waits_and_for_how_long() -> None:
    found = _families(_busy())
    assert found["watchtower_outbox_pending"].samples[0].value == 1
    assert found["watchtower_outbox_oldest_seconds"].samples[0].value > 57


def test_label_values_and_numbers_survive_the_round_trip() -> None:
    hostile = 'a"b\\c\nd'
    text = exposition(
        [Family("x", "What it means.", iter)], [(labels(k=hostile), 0.1), (labels(k="n"), 1e18)]
    )
    samples = next(iter(text_string_to_metric_families(text))).samples
    assert [(sample.labels["k"], sample.value) for sample in samples] == [(hostile, 0.1), ("n", 1e18)]
    assert exposition([Family("x", "Nothing.", iter)], []) == ""


def test_watchdog_and_drills_are_exported() -> None:
    found = _families(_busy())
    assert _values(found["watchtower_watchdog_last_ping_timestamp_seconds"], "ping") == {("cluster",): NOW}
    assert _values(found["watchtower_watchdog_held"], "ping") == {("cluster",): 0, ("peer",): 1}
    assert found["watchtower_drill_last_success_timestamp_seconds"].samples[0].value == 0
    assert found["watchtower_drill_missed"].samples[0].value == 0


def test_every_metric_is_in_the_reference_and_every_documented_one_exists() -> None:
    """The page of names is a contract in both directions; process metrics are documented as a group."""
    documented = set(re.findall(r"^\| `([a-z_0-9]+)", DOC.read_text(), re.MULTILINE))
    text = _text(_busy())
    shown = re.findall(r"^# TYPE (\S+)", text, re.MULTILINE)
    ours = {
        name for name in shown if name.startswith(("watchtower_", "probe_")) and not name.endswith("_created")
    }
    assert documented == ours


def test_samples_have_the_documented_labels() -> None:
    """`Family.labels` is declared apart from the code that renders the samples."""
    rows = re.findall(r"^\| `(\w+)` \| (?:gauge|counter) \| (.*?) \|", DOC.read_text(), re.MULTILINE)
    samples = [sample for family in _families(_busy()).values() for sample in family.samples]
    assert rows
    for name, documented in rows:
        assert {", ".join(one.labels) for one in samples if one.name == name} == {documented}, name


def test_every_phase_of_a_probe_is_exported() -> None:
    """The web server cannot import the probes, so it has its own list of phases."""
    made = world()
    made.result("orders-db", phases_ms=dict.fromkeys(PHASES, 1.0))
    assert {one.labels["phase"] for one in _families(made)["watchtower_probe_phase_seconds"].samples} == {
        *PHASES
    }


def test_only_services_with_an_objective_have_its_series() -> None:
    """250 of the 1,000 allowed seconds are spent."""
    found = _families(_busy())
    for name, value in (("target", 0.99), ("uptime", 0.9975), ("budget_left", 0.75)):
        assert _values(found[f"watchtower_slo_{name}_ratio"], "service") == {("shop",): value}


@settings(deadline=None)
@given(st.lists(st.tuples(*[st.none() | st.floats() | st.integers(0, 2)] * 3), max_size=6))
def test_a_gauge_shows_its_latest_values_whatever_came_before(rounds) -> None:
    """Series come and go, and a label may look like a placeholder of the template."""
    names = ("/a%20b", '%b"\\\n', "ü,null")
    gauge = GaugeText("x", "100 % of it.", [labels(k=name) for name in names])
    for values in rounds:
        parsed = text_string_to_metric_families(gauge.render(values).decode())
        assert {one.labels["k"]: one.value for family in parsed for one in family.samples} == {
            name: value
            for name, value in zip(names, values, strict=True)
            if value is not None and math.isfinite(value)
        }


def test_series_follow_a_reload() -> None:
    """Prepared labels must not outlive the settings that they came from."""
    made = _busy()
    metrics = _metrics(made)
    assert 'service="www"' in _text(made, metrics)
    made.turn(settings=world(http_service("shop", url="https://new.example.com/")).snap.settings)
    text = _text(made, metrics)
    assert 'probe_success{service="shop",instance="https://new.example.com/"} 1\n' in text
    assert 'service="www"' not in text
