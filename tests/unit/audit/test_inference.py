"""The map against what happened: each rule, what must not count, and the effect on the report."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace
from support.cli.config_files import load_text
from support.core.outage_histories import NOW, PAST_S, always_up, score, simulated
from support.web.world import World

from watchtower.audit import followers, outages, render
from watchtower.audit.inference import infer, loss_with_experiments, outcomes_of
from watchtower.audit.report import Report, audit, compared
from watchtower.core.dependencies.dependency_map import map_of
from watchtower.core.dependencies.inferred import Inferences
from watchtower.core.history.spans import CLUSTER, DAY_S, Layer, Span
from watchtower.core.history.uptime import Uptime
from watchtower.core.model import State
from watchtower.core.records.chaos import Restored, Run, RunOutcome
from watchtower.core.settings import Settings
from watchtower.web.pages.map_inferences import ShownInferences

PEERS = """
cluster:
  name: prod
  secret: 8f3a1c9e7b2d4f60a5c8e1b3d7f90246aa17
  peers:
    p: {raft: "p.invalid:1", http: "http://p.invalid", zone: p}
    q: {raft: "q.invalid:1", http: "http://q.invalid", zone: q}
    r: {raft: "r.invalid:1", http: "http://r.invalid", zone: r}
notify:
  ops: {url: "slack://T0/B0/X0", fallback: hook}
  hook: json://hook.invalid
components:
  host: {kind: server, confirmed: 2027-01-01}
"""
Load = Callable[..., Settings]


def days(*ago: float, late_s: int = 0, lasts_s: int = 600) -> list[Span]:
    return [(int(NOW - one * DAY_S) + late_s, int(NOW - one * DAY_S) + late_s + lasts_s) for one in ago]


FOUR, OTHERS = days(40, 30, 20, 10), days(35, 25, 15)
SOFT = "needs: {service: redis, degraded: slower}"
EITHER = "needs: {any_of: [a, b]}"


@pytest.fixture
def load(tmp_path: Path) -> Load:
    """The services redis, a, b, c and d, each with the given keys."""

    def settings(more: str = "", **keys: str) -> Settings:
        urls = {"redis": "redis://redis.invalid"} | {name: f"http://{name}.invalid" for name in "abcd"}
        lines = (f"  {name}: {{url: '{url}', {keys.get(name, '')}}}\n" for name, url in urls.items())
        return load_text(tmp_path, f"{PEERS}services:\n{''.join(lines)}{more}", peer="p")

    return settings


def inferred(settings: Settings, down=(), *, layers=(), runs=(), addresses=None) -> Inferences:
    spans = always_up({*settings.services, *down})
    for layer, name, some in (*((Layer.DOWN, *one) for one in dict(down).items()), *layers):
        spans.add(layer, name, some)
    uptime = Uptime(spans, NOW, former_names=settings.former_names)
    return infer(settings, State(runs=runs), uptime, addresses or {peer: {} for peer in "pqr"}, NOW)


def short(found: Inferences) -> str:
    """Like `together redis > a b`, where redis is the cause or the guess."""
    return "; ".join(
        f"{one.rule.split('-')[1]} {one.suspect and one.suspect + ' > '}{' '.join(one.dependents)}"
        for one in found.inferences
    )


def both(spans: list[Span]) -> dict[str, list[Span]]:
    return {"a": spans, "b": spans}


HISTORIES = {
    "a cache needs no website": ({}, {"redis": FOUR, "a": FOUR, "b": FOUR}, "together redis > a b"),
    "nor if it also fails alone": ({}, {"redis": FOUR + OTHERS, "a": FOUR}, "together a redis"),
    "who was first says nothing": ({}, {"a": FOUR, "b": days(40, 30, 20, 10, late_s=55)}, "together a b"),
    "one survives the other": ({}, {"a": FOUR + OTHERS, "b": FOUR}, "together b > a"),
    "surviving once is too little": ({}, {"a": FOUR, "b": FOUR[1:]}, "together a b"),
    "two could be the cause": ({}, both(FOUR) | {"c": FOUR + OTHERS}, "together a b c"),
    "a chain": (
        {},
        {"redis": FOUR, "a": FOUR + OTHERS, "b": FOUR + OTHERS + days(1, 2)},
        "together redis > a b; together a > b",
    ),
    "it was down already": (
        {},
        {"redis": FOUR, "a": FOUR[1:] + days(41, lasts_s=2 * DAY_S)},
        "together redis > a",
    ),
    "twice": ({}, both(FOUR[:2]), ""),
    "80 %": ({}, {"a": FOUR + days(1), "b": FOUR + OTHERS}, "together a > b"),
    "75 %": ({}, {"a": FOUR, "b": FOUR[1:] + OTHERS}, ""),
    "other starts": ({}, {"a": FOUR, "b": days(40, 30, 20, 10, late_s=400, lasts_s=200)}, ""),
    "it fails later": ({}, {"redis": FOUR, "a": days(40, 30, 20, 10, late_s=290)}, "together redis > a"),
    "and survives a short outage": (
        {},
        {"redis": FOUR + days(1, 2, lasts_s=200), "a": days(40, 30, 20, 10, late_s=290)},
        "together redis > a",
    ),
    "siblings fail later": (
        dict.fromkeys("ab", "needs: redis"),
        {"redis": days(40, 30, 20, 10, lasts_s=60)} | both(days(40, 30, 20, 10, late_s=200)),
        "",
    ),
    "it recovers hours later": (
        {},
        {"redis": FOUR, "a": days(40, 30, 20, 10, lasts_s=30_000)},
        "together redis > a",
    ),
    "it recovers first": ({}, {"redis": FOUR, "a": days(40, 30, 20, 10, lasts_s=100)}, "together a redis"),
    "it fails first": (
        {},
        {"redis": FOUR, "a": days(40, 30, 20, 10, late_s=-200, lasts_s=800)},
        "together a redis",
    ),
    "a long outage shares nothing": (
        {},
        {"a": FOUR[:3] + days(50, 8, 6, 4, 2), "b": FOUR[:3] + days(70, 60) + days(9, lasts_s=8 * DAY_S)},
        "",
    ),
    "an hour after a nightly restart": (
        {},
        {"redis": days(*range(1, 90), late_s=-3_600, lasts_s=200) + FOUR, "a": FOUR},
        "together redis > a",
    ),
    "two restarts each night": ({}, both(days(*range(1, 90)) + days(*range(1, 90), late_s=2_400)), ""),
    "rare probes": (
        {"b": "interval: 5m"},
        {"a": FOUR, "b": days(40, 30, 20, 10, late_s=280)},
        "together a b",
    ),
    "flapping": ({}, both([days(9, late_s=300 * n, lasts_s=100)[0] for n in range(20)]), ""),
    "not ended": ({}, both([*FOUR[:2], (NOW - 500, NOW)]), ""),
    "each night": ({}, both(days(*range(1, 90))), ""),
    "each week, in local time": (
        {},
        both(days(*range(1, 43, 7)) + days(*range(43, 90, 7), late_s=3_600)),
        "",
    ),
    "renamed": (
        {"a": "formerly: old"},
        {"redis": FOUR, "old": FOUR[:2], "a": FOUR[2:]},
        "together redis > a",
    ),
    "declared": ({"a": "needs: redis"}, {"redis": FOUR, "a": FOUR}, ""),
    "declared for one": ({"a": "needs: redis"}, {"redis": FOUR} | both(FOUR), "together redis > b"),
    "declared in a chain": ({"a": "needs: c", "c": "needs: redis"}, {"redis": FOUR, "a": FOUR}, ""),
    "a component": ({"a": "needs: host", "b": "needs: host"}, both(FOUR), ""),
    "a zone": ({"a": "zone: x", "b": "zone: x"}, both(FOUR), ""),
    "a provider that stayed up": (dict.fromkeys("abc", "provider: x"), both(FOUR), "together a b"),
    "a need that stayed up": (dict.fromkeys("ab", "needs: redis"), both(FOUR), "together a b"),
    "the zone of others": (
        {"redis": "zone: x", "b": "needs: redis"},
        {"redis": FOUR} | both(FOUR),
        "together redis > a",
    ),
    "alternatives at one provider": (
        dict.fromkeys("ab", "provider: x") | {"c": EITHER},
        both(FOUR),
        "contradicted a b",
    ),
    "alternatives on a declared host": (dict.fromkeys("ab", "needs: host") | {"c": EITHER}, both(FOUR), ""),
    "five weeks in a row": ({}, both(days(1, 8, 15, 22, 29)), ""),
    "a person": (dict.fromkeys("ab", "people: ann"), both(FOUR), "together a b"),
    "alternatives, once": ({"c": EITHER}, both(FOUR[:1]), ""),
    "alternatives, twice": ({"c": EITHER}, both(FOUR[:2]), "contradicted a b"),
    "alternatives, said once": ({"c": EITHER}, both(FOUR) | {"c": FOUR}, "contradicted a b"),
    "one alternative is long gone": ({"c": EITHER}, {"a": days(50, lasts_s=45 * DAY_S), "b": FOUR}, ""),
    "an alternative does not take over": ({"c": EITHER}, {"a": FOUR, "c": FOUR}, "contradicted a > c"),
    "a fallback fails once": ({"a": SOFT}, {"redis": FOUR, "a": FOUR[:1] + OTHERS}, ""),
    "a fallback fails twice": ({"a": SOFT}, {"redis": FOUR, "a": FOUR[:2]}, "contradicted redis > a"),
    "a fallback was repaired": (
        {"a": SOFT, "b": SOFT, "redis": "proven: 2027-01-14"},
        {"redis": FOUR} | both(FOUR),
        "",
    ),
}


@pytest.mark.parametrize(("keys", "down", "expected"), HISTORIES.values(), ids=HISTORIES)
def test_outages(load: Load, keys: dict[str, str], down: dict[str, list[Span]], expected: str) -> None:
    assert short(inferred(load(**keys), down)) == expected


@pytest.mark.parametrize("layer", [Layer.MAINTENANCE, Layer.UNKNOWN, Layer.REMOVED])
@pytest.mark.parametrize("late_s", [-620, -300, 600])
def test_an_outage_beside_excluded_time_does_not_count(load: Load, layer: Layer, late_s: int) -> None:
    layers = [(layer, name, days(40, 30, late_s=late_s)) for name in "ab"]
    assert short(inferred(load(), both(FOUR), layers=layers)) == ""


def test_samples_and_experiments_do_not_count(load: Load) -> None:
    assert short(inferred(load(), both(FOUR), layers=[(Layer.SAMPLE, CLUSTER, [(0, NOW - DAY_S)])])) == ""
    runs = tuple(replace(run(), started_wall=start - 20, ended_wall=end) for start, end in FOUR)
    assert short(inferred(load(), both(FOUR), runs=runs)) == ""


def test_a_new_service_is_judged_by_the_outages_since(load: Load) -> None:
    absent = [(Layer.REMOVED, "a", [(NOW - PAST_S, NOW - 45 * DAY_S)])]
    found = inferred(load(), {"redis": days(80, 70, 60) + FOUR, "a": FOUR}, layers=absent)
    assert short(found) == "together redis > a"


def run(followed: str = "", ago: int = 5, **fields: object) -> Run:
    wall = NOW - ago * DAY_S
    made = Run(id=str(ago), experiment="off", deadline_s=9, broken=("redis",), followed=tuple(followed))
    ended = replace(
        made, started_wall=wall, ended_wall=wall, outcome=RunOutcome.ABORTED, restored=Restored.YES
    )
    return replace(ended, **fields)


@pytest.mark.parametrize(
    ("keys", "runs", "expected"),
    [
        ({}, [run("ab")], "dependency redis > a b"),
        ({}, [run("a"), run("b", 4), run("", 3)], "dependency redis > a b"),
        ({}, [run("a"), run("", 4, outcome=RunOutcome.HELD)], ""),
        ({}, [run("a"), run("", 4, outcome=RunOutcome.HELD, experiment="slow")], "dependency redis > a"),
        ({}, [run("a", outcome=RunOutcome.HELD)], "dependency redis > a"),
        ({}, [run("a", 93)], ""),
        ({}, [run("z"), run("a", 4, broken=("gone",))], ""),
        ({}, [run("a", broken=("redis", "host"))], "dependency redis host a"),
        ({"a": "needs: redis"}, [run("a")], ""),
        ({"b": "needs: a"}, [run("ab")], "dependency redis > a"),
        ({"redis": "needs: a"}, [run("a")], "contradicted redis > a"),
        ({"c": EITHER}, [run("abc")], "dependency redis > a b"),
        ({"a": SOFT, "redis": "proven: 2027-01-14"}, [run("a")], ""),
        ({"a": SOFT}, [run("a")], "contradicted redis > a"),
    ],
)
def test_experiments(load: Load, keys: dict[str, str], runs: list[Run], expected: str) -> None:
    assert short(inferred(load(**keys), runs=tuple(runs))) == expected


def test_history_does_not_repeat_an_experiment(load: Load) -> None:
    found = inferred(load(), {"redis": FOUR} | both(FOUR), runs=(run("a"),))
    assert short(found) == "dependency redis > a; together redis > b"


@pytest.mark.parametrize(
    ("keys", "from_r", "expected"),
    [
        ({}, {}, "address a b c"),
        ({"d": EITHER}, {}, "address a b; address a b c"),
        ({}, {"c": "10.0.0.9"}, "address a b"),
        ({}, {"b": "", "c": "<b>"}, ""),
        ({"c": "proxy: 'http://proxy.invalid:1'"}, {}, "address a b"),
        ({"a": "confirm: {peers: [p]}", "b": "confirm: {peers: [q]}"}, {}, ""),
        (dict.fromkeys("abc", "needs: host"), {}, ""),
        (dict.fromkeys("abc", "needs: d"), {}, "address a b c"),
    ],
)
def test_addresses(load: Load, keys: dict[str, str], from_r: dict[str, str], expected: str) -> None:
    seen = dict.fromkeys("abc", "10.0.0.1") | {"redis": "10.0.0.2"}
    assert short(inferred(load(**keys), addresses={"p": seen, "q": seen, "r": seen | from_r})) == expected


def test_what_was_not_checked_is_said(load: Load, monkeypatch: pytest.MonkeyPatch) -> None:
    assert inferred(load()).not_checked == {}
    assert "q and r" in inferred(load(), addresses={"p": {}}).not_checked["addresses"]
    assert "no history" in infer(load(), State(), Uptime(None, NOW), {}, NOW).not_checked["history"]
    monkeypatch.setattr(outages, "OUTAGES_MAX", 4)
    assert "only the last 45 days" in inferred(load(), both(FOUR)).not_checked["history"]
    monkeypatch.setattr(followers, "STEPS_MAX", 1)
    assert "reached its limit" in inferred(load(), both(FOUR)).not_checked["history"]


def test_an_outage_that_lasts_longer_is_counted(load: Load) -> None:
    found = inferred(load(), {"redis": FOUR + OTHERS, "a": FOUR + days(35, 25, lasts_s=900)})
    assert [one.when for one in found.inferences] == ["6 times"]


def test_frequent_independent_failures_contradict_nothing(load: Load) -> None:
    settings, random = load(a=SOFT, c=EITHER), Random(1)  # noqa: S311 - the same in every run
    for _ in range(10):
        down = {name: days(*(random.uniform(1, 89) for _ in range(300))) for name in ("redis", *"abc")}
        assert short(inferred(settings, down)) == ""


def test_a_general_outage_blames_no_service(load: Load) -> None:
    settings = load("".join(f"  {name}: http://{name}.invalid\n" for name in "efghi"))
    down = {one.name: days(40, 30, 20, 10, lasts_s=900) for one in settings.watched} | {"redis": FOUR}
    down["a"] = down["b"] = days(40, 30, 20, 10, lasts_s=1_200)
    assert short(inferred(settings, down)) == "together a b c d e f g h i redis"


SITES = dict.fromkeys("abcde", FOUR)
PUBLIC = {name: f"8.8.8.{number}" for number, name in enumerate("abcde")}
PRIVATE = {name: f"10.0.0.{number}" for number, name in enumerate("abcde")}
NETWORKS = {
    "everything": ({}, SITES | {"redis": FOUR, "f": FOUR}, {}, ""),
    "one stays up": ({}, SITES | {"redis": FOUR}, {}, "together redis > a b c d e"),
    "one that is rarely probed": ({"f": "interval: 15m"}, SITES | {"redis": FOUR}, {}, ""),
    "one was down already": ({}, SITES | {"redis": FOUR, "f": days(50, lasts_s=45 * DAY_S)}, {}, ""),
    "one returns later": (
        {},
        SITES | {"redis": FOUR, "f": days(40, 30, 20, 10, lasts_s=700)},
        {},
        "together redis > a b c d e f",
    ),
    "alternatives and a fallback": ({"c": EITHER, "d": SOFT}, SITES | {"redis": FOUR, "f": FOUR}, {}, ""),
    "all public ones": ({}, SITES, PUBLIC, ""),
    "with their private database": ({}, SITES | {"redis": FOUR}, PUBLIC, "together redis > a b c d e"),
    "all but the peers' own host": ({}, SITES, PRIVATE | {"redis": "127.0.0.1", "f": "::1"}, ""),
    "one public host": ({}, SITES, dict.fromkeys("abcde", "8.8.8.8"), "together a b c d e"),
    "all of one site's peer": (dict.fromkeys("abcde", "confirm: {peers: [q]}"), SITES, {}, ""),
}


@pytest.mark.parametrize(("keys", "down", "seen", "expected"), NETWORKS.values(), ids=NETWORKS)
def test_the_peers_own_network_links_nothing(load: Load, keys: dict, down: dict, seen: dict, expected: str):
    more = "".join(f"  {name}: {{url: 'http://{name}.invalid', {keys.get(name, '')}}}\n" for name in "ef")
    found = inferred(load(more, **keys), down, addresses=dict.fromkeys("pqr", seen))
    assert short(found.without_addresses()) == expected
    assert found.not_checked.get("general outages", "")[:7] == ("" if expected else "4 times")


def test_the_uplink_hides_no_other_outage(load: Load) -> None:
    down = dict.fromkeys(("redis", *"abcd"), FOUR) | {"redis": FOUR + OTHERS, "a": FOUR + OTHERS}
    assert [(one.services, one.when) for one in inferred(load(), down).inferences] == [
        (("redis", "a"), "3 times")
    ]


@pytest.mark.parametrize(
    ("keys", "seen", "expected"),
    [
        ({}, {}, ""),
        ({}, dict.fromkeys("abc", "10.0.0.1"), " They share one host or address."),
        ({}, dict.fromkeys("abd", "10.0.0.1"), " 2 of them share one host or address."),
        (dict.fromkeys("abcd", f"zone: x, people: ann, {SOFT}"), {}, " They share redis and zone:x."),
        (dict.fromkeys("abd", "zone: x"), {}, ""),
    ],
)
def test_what_they_share_is_named(load: Load, keys: dict, seen: dict, expected: str) -> None:
    found = inferred(load(**keys), dict.fromkeys("abc", FOUR), addresses=dict.fromkeys("pqr", seen))
    assert found.inferences[0].summary == f"a, b and c failed together 4 times.{expected}"
    assert "address" not in found.without_addresses().inferences[0].summary


def test_with_few_services_the_peers_network_is_named(tmp_path: Path) -> None:
    settings = load_text(tmp_path, "services: {a: 'http://a.invalid', b: 'http://b.invalid'}")
    assert inferred(settings, both(FOUR)).inferences[0].shared == ("the path from the peers",)


def test_so_it_is_with_few_public_services(load: Load) -> None:
    seen = PRIVATE | {name: PUBLIC[name] for name in "ab"}
    found = inferred(load(), both(FOUR), addresses=dict.fromkeys("pqr", seen))
    assert found.inferences[0].shared == ("the path from the peers",)


def test_the_peers_resolver_links_nothing(load: Load) -> None:
    settings = load("  e: tcp://10.0.0.1:5432\n  f: http://[2001:db8::1]/\n")
    named = dict.fromkeys(("redis", *"abcd"), FOUR)
    assert short(inferred(settings, named)) == ""
    assert short(inferred(settings, named | {"e": FOUR})) == "together a b c d e redis"


def test_one_host_name_is_shared_without_an_address(load: Load) -> None:
    found = inferred(load("  e: https://A.invalid/blog\n"), {"a": FOUR, "e": FOUR})
    assert found.inferences[0].summary.endswith("They share one host or address.")


def test_an_experiment_decides_one_direction(load: Load) -> None:
    settings = load("chaos: {'off': {action: x, restore: y, expect: a is down}}")
    proof = run(outcome=RunOutcome.HELD, broken=("a",), proves=("a",))
    assert short(inferred(settings, both(FOUR), runs=(proof,))) == "together a b"
    assert short(inferred(settings, {"a": FOUR, "b": FOUR + OTHERS}, runs=(proof,))) == ""


def test_a_later_proof_clears_the_past(load: Load) -> None:
    settings = load("chaos: {'off': {action: x, restore: y, expect: redis is down}}", b=SOFT)
    for ago, expected in ((5, ""), (50, "contradicted redis > b; together a redis")):
        proof = run(ago=ago, outcome=RunOutcome.HELD, proves=("redis",))
        assert short(inferred(settings, {"redis": FOUR} | both(FOUR), runs=(proof,))) == expected


def report(settings: Settings, found: Inferences) -> Report:
    return audit(settings, NOW, inferred=outcomes_of(found, map_of(settings)))


def test_the_report_begins_with_it_and_only_the_experiment_changes_its_result(load: Load) -> None:
    settings = load(d=SOFT)
    before = report(settings, Inferences())
    after = report(settings, inferred(settings, {"redis": FOUR, "a": FOUR}, runs=(run("b"),)))
    assert list(render.text(after, is_aligned=True, is_complete=False))[:4] == [
        (
            "redis      undeclared single point of failure: b was down in the experiment off, "
            "which the map does not predict."
        ),
        "           Add `needs: redis` to b, or give it a fallback.",
        (
            "redis + a  redis and a failed together 4 times. "
            "Perhaps a depends on redis, but a shared host or deployment looks the same."
        ),
        "           To decide, break only redis in an experiment with `expect: [redis is down, a is up]`.",
    ]
    only_outages = report(settings, inferred(settings, {"redis": FOUR, "a": FOUR}))
    assert (before.result, only_outages.result, after.result) == ("clean", "clean", "findings")
    assert before.checklist_result == after.checklist_result
    assert [line.status for one in (before, after) for line in one.checklist if line.topic == "map"] == [
        "pass",
        "unknown",
    ]
    assert "fallback" in {one.rule for one in before.findings} - {one.rule for one in after.findings}


def test_only_an_experiment_says_that_a_fallback_fails(load: Load) -> None:
    (past,) = inferred(load(a=SOFT), {"redis": FOUR, "a": FOUR[:2]}).inferences
    assert past.summary.startswith("a was down in 2 of the 4 outages of redis. Perhaps a fallback")
    assert past.fix == "to decide, break only redis in an experiment"
    (tested,) = inferred(load(a=SOFT), runs=(run("a"),)).inferences
    assert tested.fix.startswith("repair the fallback")


def test_what_earlier_releases_called_a_cause_is_a_guess(load: Load) -> None:
    """Their reports and accepted risks have it as the subject."""
    found = inferred(load(), {"redis": FOUR, "a": FOUR})
    (ours,) = (one for one in report(load(), found).findings if one.is_inferred)
    accepting = load(
        "audit: {accepted: [{part: redis, finding: fail-together, owner: x, until: 2027-03-01}]}"
    )
    assert [one.is_accepted for one in report(accepting, found).findings if one.is_inferred] == [True]
    assert [ShownInferences(found.inferences, World(one).snap, "").total for one in (load(), accepting)] == [
        1,
        0,
    ]
    now = report(load(), found)
    saved = replace(
        ours, subject="redis", down=("a",), guess="", summary="undeclared single point of failure"
    )
    earlier = replace(now, findings=tuple(saved if one == ours else one for one in now.findings))
    assert compared(now, earlier).changes == ()


def test_a_guess_that_an_experiment_confirms_is_not_resolved(load: Load) -> None:
    before, after = (
        report(load(), inferred(load(), {"redis": FOUR, "a": FOUR}, runs=runs)) for runs in ((), (run("a"),))
    )
    assert [(one.change, one.rule) for one in compared(after, before).changes] == [
        ("new", "undeclared-dependency")
    ]


def test_the_same_advice_is_given_once(load: Load) -> None:
    found = report(load(), inferred(load(), both(FOUR) | dict.fromkeys("cd", OTHERS)))
    lines = list(render.text(found, is_aligned=True, is_complete=False))
    assert [line.split()[0] for line in lines[:3]] == ["c", "a", "Look"]


def test_a_large_group_is_named_in_full(load: Load) -> None:
    settings = load("".join(f"  {name}: http://{name}.invalid\n" for name in "efg"))
    found = report(settings, inferred(settings, dict.fromkeys("abcdef", FOUR)))
    assert "    services    a, b, c, d, e, f" in render.text(found, is_aligned=True, is_complete=False)


def test_an_edited_file_counts_before_the_peers_have_it(load: Load) -> None:
    found = inferred(load(), both(FOUR), runs=(run("cd"),))
    findings = report(load(a="needs: b", c="needs: redis"), found).findings
    assert [(one.subject, one.down) for one in findings if one.is_inferred] == [("redis", ("d",))]


def test_an_inference_can_be_dismissed_and_is_not_resolved_by_silence(load: Load) -> None:
    found = inferred(load(), both(FOUR))
    accepting = load("audit: {accepted: [{part: a + b, owner: ann, until: 2027-03-01}]}", d=SOFT)
    assert report(accepting, found).summary == "No open findings, 1 accepted"
    silent = compared(
        report(load(d=SOFT), Inferences((), {"history": "no peer"})), report(load(d=SOFT), found)
    )
    assert [one.change for one in silent.changes if one.subject == "a + b"] == ["not checked"]


@pytest.mark.slow
@pytest.mark.parametrize("is_declared", [True, False])
@pytest.mark.parametrize("causes", [0, 100])
def test_simulated_histories(tmp_path: Path, causes: int, is_declared: bool) -> None:
    """Among 1,000 services with a weekly maintenance, 95 % of planted causes are found, and nothing else."""
    names = [f"s{number}" for number in range(1_000)]
    settings = load_text(
        tmp_path, "services:\n" + "".join(f"  {one}: http://{one}.invalid\n" for one in names)
    )
    found = 0
    for seed in range(5):
        spans, planted = simulated(names, seed, causes=causes, is_declared=is_declared)
        whole, wrong = score(infer(settings, State(), Uptime(spans, NOW), {}, NOW).inferences, planted)
        assert wrong == []
        found += whole
    print(f"found {found} of {5 * causes}")  # noqa: T201 - pytest -rP shows the figure
    assert found >= 0.95 * 5 * causes


def test_a_loss_includes_what_an_experiment_has_shown(load: Load) -> None:
    settings = load(d="needs: b")
    graph, found = map_of(settings), inferred(settings, {"redis": FOUR, "a": FOUR}, runs=(run("b"),))
    assert graph.without(["redis"]).down == ()
    assert loss_with_experiments(graph, ["redis"], found).down == ("b", "d")
    assert loss_with_experiments(graph, ["a"], found).down == ()
