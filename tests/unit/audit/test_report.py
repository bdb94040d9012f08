"""The rules, the checklist, accepted risks and changes, each by a change to a file that audits clean."""

from __future__ import annotations

import time
from collections.abc import Callable
from datetime import UTC, date, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.cli.config_files import load_text

from watchtower.audit.evidence import Evidence
from watchtower.audit.failures import double_failures
from watchtower.audit.findings import Gap, Proof
from watchtower.audit.report import Report, audit, compared, judge, report_of
from watchtower.core.dependencies.dependency_map import DependencyMap
from watchtower.core.model import Opinion, Result, ResultKind
from watchtower.core.schema.parts import Need, Part

TODAY = date(2026, 12, 1)
NOW = datetime(2026, 12, 1, 23, 59, tzinfo=UTC).timestamp()
CLEAN = """
cluster:
  name: prod
  secret: 8f3a1c9e7b2d4f60a5c8e1b3d7f90246aa17
  peers:
    a: {raft: "a.invalid:1", http: "http://a.invalid", zone: pa}
    b: {raft: "b.invalid:1", http: "http://b.invalid", zone: pb}
    c: {raft: "b.invalid:2", http: "http://c.invalid", zone: pc}
notify:
  ops: {url: "slack://T0/B0/X0", fallback: hook}
  hook: json://hook.invalid
services:
  db:
    url: redis://db.invalid
    warn: [replicas >= 1, failover == automatic]
    zone: [x, y]
    proven: 2026-11-01
    failover_needs: [arbiter]
  arbiter: {url: "tcp://arbiter.invalid:1"}
  web-1: {url: "http://one.invalid", zone: w1}
  web-2: {url: "http://two.invalid", zone: w2}
  shop:
    url: http://shop.invalid
    warn: [json.breakers.payApi == closed]
    needs: [db, {any_of: [web-1, web-2]}, {service: pay-api, degraded: paid later}]
components:
  pay-api: {kind: third_party, confirmed: 2026-08-31, proven: 2026-11-02}
  ci: {kind: pipeline, people: [ann, bob], confirmed: 2026-11-03}
  hotfix: {kind: pipeline, people: [ann, eve], confirmed: 2026-11-04}
"""
MANUAL = {", failover == automatic": ""}
Audit = Callable[..., Report]


@pytest.fixture
def audited(tmp_path: Path) -> Audit:
    """Audits CLEAN after replacing text in it."""

    def run(edits: dict[str, str], more: str = "", **known) -> Report:
        text = CLEAN
        for old, new in edits.items():
            assert old in text
            text = text.replace(old, new)
        return audit(load_text(tmp_path, text + more), NOW, **known)

    return run


def opened(report: Report) -> str:
    """The open findings, in order."""
    return ", ".join(f"{one.subject} {one.rule}" for one in report.findings if one.is_open)


@pytest.mark.parametrize(
    ("edits", "findings", "lines"),
    [
        ({}, "", ""),
        (MANUAL, "db single-point-of-failure", "breakers fail"),
        ({"== automatic": "!= none"}, "db single-point-of-failure", "breakers fail"),
        ({"== automatic": "== automatic or time < 1s"}, "db single-point-of-failure", "breakers fail"),
        ({"warn: [replicas >= 1, failover == automatic]": "mitigation: restore"}, "", "replicas fail"),
        ({"zone: [x, y]": "zone: [x, y]\n    account: p"}, "account:p shared-cause", ""),
        ({"url: redis://db.invalid": "route53: db.shop.test", "warn: [replicas": "# "}, "", ""),
        ({"[x, y]": "x"}, "db replicas-in-one-zone", "replicas fail"),
        ({"zone: [x, y]": ""}, "", "replicas unknown"),
        ({"url: redis://db.invalid": "rds: db", "replicas >= 1": "zones >= 2", "zone: [x, y]": ""}, "", ""),
        ({", zone: w2": ""}, "", "replicas unknown"),
        ({"w2": "w1"}, "zone:w1 shared-cause", "replicas fail"),
        ({"zone: w": "provider: p, zone: w"}, "provider:p shared-cause", ""),
        ({"zone: w": "account: p, zone: w"}, "account:p shared-cause", ""),
        ({"two.invalid": "one.invalid"}, "web-1 or web-2 redundancy-missing", "replicas fail"),
        ({"arbiter: {": "arbiter: {needs: [db], "}, "db circular-failover", "replicas fail"),
        ({"payApi": "repayApi"}, "", "breakers unknown"),
        ({"2026-08-31": "2026-08-30"}, "pay-api overdue", "map fail"),
        ({"2026-08-31": "2062-08-31"}, "pay-api overdue", "map fail"),
        ({"confirmed: 2026-08-31, ": ""}, "pay-api unmonitored", "map fail"),
        ({"proven: 2026-11-01": ""}, "", "experiments fail"),
        ({"2026-11-02": "2026-08-30"}, "", "experiments fail"),
        ({"2026-11-02": "2027-11-02"}, "", "experiments fail"),
        ({"ann, bob": "ann, Ann"}, "ci sole-holder", "people fail"),
        ({"people: [ann, bob], ": ""}, "", "people unknown"),
        (
            {", bob": "", ", eve": ""},
            "person:ann shared-cause, ci sole-holder, hotfix sole-holder",
            "people fail, pipelines fail",
        ),
        ({"hotfix: {": "hotfix: {needs: [ci], "}, "ci blocked-pipelines", "pipelines fail"),
        ({"pipeline,": "pipeline, needs: [arbiter],"}, "arbiter blocked-pipelines", "pipelines fail"),
        ({"pipeline,": "pipeline, needs: [db],"}, "", ""),
        ({"ci: {kind: pipeline": "ci: {kind: knowledge"}, "", "pipelines fail"),
        ({"pipeline": "credential"}, "", "pipelines unknown"),
        ({"zone: pb": "zone: pa"}, "watchtower peers-share-zone", "monitoring fail"),
        ({"zone: p": "provider: q, zone: p"}, "watchtower peers-share-provider", "monitoring fail"),
        ({", zone: pb": "", ", zone: pc": ""}, "watchtower peers-share-host", "monitoring fail"),
        ({", zone: pb": ""}, "", "monitoring unknown"),
        ({"zone: pc": "zone: pc, witness: true"}, "watchtower too-few-peers", "monitoring fail"),
        ({", fallback: hook": ""}, "watchtower one-channel", "monitoring fail"),
        ({"json://hook.invalid": "slack://T0/B1/X1"}, "watchtower one-channel", "monitoring fail"),
        ({"arbiter: {": "arbiter: {alert: [hook], "}, "watchtower one-channel", "monitoring fail"),
        ({"arbiter: {": "arbiter: {alert: [], "}, "watchtower no-channel", "monitoring fail"),
    ],
)
def test_each_flaw_has_its_finding_and_its_line(
    audited: Audit, edits: dict, findings: str, lines: str
) -> None:
    """Nothing else is found, and all other lines of the checklist pass."""
    report = audited(edits)
    assert (opened(report), report.result) == (findings, "findings" if findings else "clean")
    assert ", ".join(f"{one.topic} {one.status}" for one in report.checklist if one.status != "pass") == lines
    assert all(one.evidence and bool(one.next_step) == (one.status != "pass") for one in report.checklist)


def test_a_file_without_needs_is_not_clean(audited: Audit) -> None:
    """The audit is incomplete, and removing the needs resolves nothing."""
    report = audited({"    needs:": "#", "proven: 2026-11-01": "", ", proven: 2026-11-02": ""})
    assert report.result == "not_judged"
    assert [one.topic for one in report.checklist if one.status == "unknown"] == ["map", "experiments"]
    changes = compared(report, audited(MANUAL)).changes
    assert [one.change for one in changes if one.subject == "db"] == ["not checked"]


def test_observations_override_the_configuration(audited: Audit) -> None:
    """Lost redundancy opens findings, and a failed experiment comes before them."""
    proofs = {"pay-api": Proof(on="2026-11-02", by="pay-down", held=False, fell=("shop",))}
    assert opened(audited({}, lost={"db": "0 replicas"}, proofs=proofs)) == (
        "pay-api experiment-failed, db single-point-of-failure, db redundancy-missing"
    )


@pytest.mark.parametrize(
    ("risk", "result", "is_unused"),
    [
        ("part: db, until: 2026-12-01", "clean", False),
        ("part: db, until: 2026-11-30", "findings", False),
        ("part: db, until: 2026-12-01, finding: single-point-of-failure", "clean", False),
        ("part: db, until: 2026-12-01, finding: overdue", "findings", True),
        ("part: bd, until: 2026-12-01", "findings", True),
    ],
)
def test_a_risk_is_accepted_through_its_last_day(
    audited: Audit, risk: str, result: str, is_unused: bool
) -> None:
    """An entry that matches nothing is pointed out, and none makes the checklist pass."""
    report = audited(MANUAL, f"audit: {{accepted: [{{owner: ann, {risk}}}]}}")
    assert (report.result, report.checklist_result) == (result, "findings")
    assert ("unused-acceptance" in [one.rule for one in report.findings]) == is_unused


def test_a_finding_changes_only_with_its_impact(audited: Audit) -> None:
    """An added service changes a finding only if the failure affects it."""

    def changes(needs: str) -> list[str]:
        more = {"services:": f"services:\n  blog: {{url: 'http://blog.invalid', needs: [{needs}]}}"}
        return [one.summary for one in compared(audited(MANUAL | more), audited(MANUAL)).changes]

    assert changes("") == []
    assert changes("db") == ["now takes down blog"]


def test_another_summary_is_a_change(audited: Audit) -> None:
    report = audited({"zone: pb": "zone: pa"})
    (finding,) = (finding for finding in report.findings if finding.rule == "peers-share-zone")
    report = replace(report, findings=(finding,))

    def changes(earlier_summary: str) -> list[str]:
        earlier = replace(report, findings=(replace(finding, summary=earlier_summary),))
        return [change.summary for change in compared(report, earlier).changes]

    assert changes("2 of 3 peers are in pa") == []
    assert changes("all three peers are in pa") == ["2 of 3 peers are in pa"]


def test_the_limits_of_pairs_are_reported() -> None:
    names = tuple(f"p{index}" for index in range(20))
    top = Part(name="top", is_service=True, needs=(Need(names=names, at_least=19),))
    graph = DependencyMap([top, *(Part(name=name) for name in names)])
    outcomes = list(double_failures(Evidence(map=graph, today=TODAY), graph.pairs(150)))
    assert outcomes[100:] == [
        Gap("pairs", "only the worst 100 of 150 are listed"),
        Gap("pairs", "the search reached its limit of 150 pairs; all single failures were checked"),
    ]


def test_a_chain_of_1000_is_ranked(measured: Callable[[str], None]) -> None:
    """The part that affects the most services comes first, wherever it is in the file."""
    graph = DependencyMap(
        Part(name=str(at), is_service=True, needs=(Need(names=(str(at + 1),)),) * (at < 999))
        for at in range(1000)
    )
    began_s = time.process_time()
    report = report_of(judge(Evidence(map=graph, today=TODAY), NOW), (), NOW)
    measured(f"{time.process_time() - began_s:.2f} s of CPU")
    assert [len(one.down) for one in report.findings] == list(range(999, 0, -1))


def test_measured_zones_replace_declared_ones() -> None:
    """The file names two zones, the probe one."""
    graph = DependencyMap([Part(name="db", kind="rds", is_probed=True, zones=("x", "y"))])
    facts = {"replicas": 1, "zones.names": "x"}
    result = Result(
        service="db", opinion=Opinion.UP, kind=ResultKind.OK, text="", at_wall=NOW, duration_ms=1, facts=facts
    )
    evidence = Evidence(map=graph, today=TODAY, results={"db": result})
    assert opened(report_of(judge(evidence, NOW), (), NOW)) == "db replicas-in-one-zone"


@pytest.mark.parametrize(
    ("mitigation", "claims_spof", "result"),
    [
        *((text, None, "findings") for text in ("None", "n/a", "-", "not yet built", "none (planned)")),
        *((text, None, "clean") for text in ("no order is lost", "planned restore", "none are lost")),
        ("add a replica", True, "findings"),
    ],
)
def test_only_a_real_mitigation_closes_a_finding(
    mitigation: str, claims_spof: bool | None, result: str
) -> None:
    """A placeholder does not count, and neither does a mitigation on a part that is marked isSPOF."""
    shop = Part(name="shop", is_service=True, needs=(Need(names=("db",)),))
    graph = DependencyMap([Part(name="db", mitigation=mitigation, claims_spof=claims_spof), shop])
    assert report_of(judge(Evidence(map=graph, today=TODAY), NOW), (), NOW).result == result


def test_a_large_map_is_not_walked_once_for_each_part() -> None:
    """The alerter runs the audit too."""
    shops = (Part(name=f"s{n}", is_service=True, needs=(Need(names=("db",)),)) for n in range(9_000))
    evidence = Evidence(map=DependencyMap([Part(name="db"), *shops]), today=TODAY)
    started_s = time.thread_time()
    assert opened(report_of(judge(evidence, NOW), (), NOW)) == "db single-point-of-failure"
    assert time.thread_time() - started_s < 5
