"""What a run that passed must have seen to prove a mitigation."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.cli.config_files import load_text
from support.core.experiments import seen

from watchtower.core.chaos.judgement import Judgement
from watchtower.core.chaos.proof import FaultPeriod, Observations
from watchtower.core.history.run_probes import PROBES_MAX, ProbeLog, RunProbe, RunProbes
from watchtower.core.model import Opinion, Result, ResultKind

_FILE = """
services:
  redis: %s
  shop: {url: "http://shop.test", needs: [{service: redis, degraded: slow}, {service: cdn, degraded: slow}]}
  login: {url: "http://login.test", needs: {any_of: [redis, mail]}}
  mail: tcp://mail.test:25
  blog: {url: "http://blog.test", needs: shop}
components: {cdn: {kind: third_party}}
chaos:
  trial: {action: %s, breaks: [%s], expect: [%s], for: 60s}
"""
_UP = RunProbe("", Opinion.UP, 0, 1)
_PROBES = {
    "+": _UP,
    "x": replace(_UP, opinion=Opinion.DOWN),
    "~": replace(_UP, opinion=Opinion.DEGRADED),
    "?": replace(_UP, opinion=Opinion.UNKNOWN),
    "h": replace(_UP, took_s=9),
    "1": replace(_UP, serving=("primary",), standby="b"),
    "2": replace(_UP, serving=("secondary",), standby="a"),
    "p": replace(_UP, opinion=Opinion.DEGRADED, serving=("primary",)),
    "s": replace(_UP, opinion=Opinion.DEGRADED, serving=("secondary",)),
}
_RUN = {
    "target": "redis://redis.test",
    "action": "block port 6379",
    "breaks": "redis",
    "expect": "shop is not down",
    "before": "",
    "during": "redis=down",
    "after": "",
    "missing": "",
    "redis": "+xxxxxx+",
    "shop": "++++++++",
    "login": "++++++++",
    "blog": "",
}
"""Probes are 10 s apart: one before the fault, six during it, one after it. `|` separates two peers."""
_UNSEEN = {"during": "", "redis": "++++++++"}
_DNS = _UNSEEN | {
    "target": "{route53: api.shop.test}",
    "action": "route53 invert 0a1b2c3d-1111-2222-3333-444455556666",
}
_RDS = _UNSEEN | {"target": "{rds: orders}", "action": "rds reboot with failover orders"}
_CACHE = _UNSEEN | {"target": "{elasticache: carts}", "action": "elasticache test failover carts"}
_REPLICA = _UNSEEN | {"expect": "redis is up, mail is down", "during": "mail=down"}
_WITHIN = {"expect": "shop is up within 30s"}
_BRIEF = _WITHIN | {"redis": "+xx+++++", "shop": "+xx+++++", "during": "redis=down,"}


def _judged(folder: Path, changes: dict[str, str]) -> Judgement:
    run = _RUN | changes
    settings = load_text(folder, _FILE % (run["target"], run["action"], run["breaks"], run["expect"]))
    observations = Observations(settings.chaos["trial"], settings, seen(run["before"]))
    for step, levels in enumerate(run["during"].split(",")):
        observations.see(step * 10, seen(levels))
    observations.see_restored(70, seen(run["after"]))
    peers: dict[str, tuple[RunProbe, ...]] = {"a": (), "b": ()}
    for name in ("redis", "shop", "login", "blog"):
        for peer, marks in zip(peers, run[name].split("|"), strict=False):
            made = ((step * 10 - 5, _PROBES[mark]) for step, mark in enumerate(marks) if mark != " ")
            peers[peer] += tuple(replace(one, service=name, at_wall=at_wall) for at_wall, one in made)
    probes = RunProbes(peers, tuple(run["missing"]))
    found = observations.added_to(Judgement(held=True, summary="As expected."), probes, FaultPeriod(0, 1, 60))
    assert found.outcome == "held"
    assert all(one.held for one in found.checks)
    return found


@pytest.mark.parametrize(
    ("changes", "evidence"),
    [
        ({}, "0 of 12 probes of shop, login, blog failed"),
        ({"shop": "x~~?~~~+"}, "1 inconclusive"),
        (_UNSEEN | {"during": "shop=degraded"}, "shop was degraded"),
        (_UNSEEN | {"during": "shop=degraded", "breaks": "cdn"}, "shop was degraded"),
        (_WITHIN | {"shop": "+xx+++++"}, "2 of 6 probes of shop failed within the 30s allowed"),
        (_WITHIN | {"shop": "+x+x++++", "during": "redis=down shop=down,redis=down"}, "2 of 6"),
        (_WITHIN | {"shop": "+ x  +|+  +"}, "1 of 3 probes of shop failed within"),
        (_WITHIN | {"blog": "+x++++++"}, "1 of 6 probes of blog"),
        ({"expect": "blog is up within 30s", "blog": "+++", "shop": "+x++++++"}, "1 of 6 probes of shop"),
        (_DNS | {"redis": "11pssss1"}, "DNS moved redis"),
        (_RDS | {"redis": "11122222"}, "the standby of redis took over"),
        (_RDS | {"redis": "++x+++++"}, "redis was interrupted"),
        (_REPLICA | {"target": "{url: 'tcp://redis.test:1', replicas: 1}"}, "mail was down"),
        (_BRIEF | {"expect": "redis is up within 30s"}, "2 of 6 probes of shop failed within"),
        (_BRIEF | {"target": "{url: 'tcp://r.test:1', replicas: 1}", "action": "stop process r"}, "2 of 6"),
        (_CACHE, "AWS reported the failover of carts"),
    ],
)
def test_a_proof_names_its_evidence(tmp_path: Path, changes: dict[str, str], evidence: str) -> None:
    found = _judged(tmp_path, changes)
    assert (found.summary, found.proves) == ("As expected.", ((_RUN | changes)["breaks"],))
    assert len(found.checks) == 3
    assert evidence in " ".join(one.observed for one in found.checks)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"shop": "+x+x+x++"}, "3 of 6 probes of shop failed"),
        ({"shop": "++++++++|+++x++++"}, "1 of 12 probes of shop failed"),
        ({"login": "+x++++++"}, "1 of 6 probes of login failed"),
        ({"blog": "   x"}, "1 of 1 probe of blog failed"),
        ({"expect": "redis is down within 30s", "shop": "+x++++++"}, "of shop failed"),
        (_WITHIN | {"login": "+x++++++"}, "of login failed"),
        (_WITHIN | {"shop": "++++x+++"}, "not seen to end within 30s"),
        (_WITHIN | {"shop": "+++x+"}, "not seen to end"),
        ({"expect": "shop is up within 60s", "shop": "+x++x+++"}, "not seen to end"),
        (_WITHIN | {"shop": "++++++++|+xx"}, "not seen to end"),
        (_BRIEF, "too few probes of shop"),
        ({"shop": "+  +   +"}, "too few probes of shop succeeded"),
        ({"login": "+      +"}, "too few probes of login succeeded"),
        ({"shop": "+?????h+"}, "too few probes of shop succeeded"),
        ({"redis": "+++++xx+", "shop": "+++"}, "too few probes of shop succeeded"),
        (
            {"redis": "+xx+++++", "shop": "+   ++++", "during": "redis=down,"},
            "too few probes of shop, login succeeded",
        ),
        ({"missing": "c"}, "the probes of peer c could not be read"),
        ({"during": "redis=down mail=down,redis=down"}, "mail went down"),
        ({"during": "redis=down,redis=down login=unknown"}, "the status of login was unknown"),
        ({"breaks": "blog", "expect": "blog is down", "during": "blog=down"}, "no service that had"),
        ({"after": "login=degraded"}, "login is still degraded"),
        ({"breaks": ""}, "`breaks:` names no part"),
        ({"breaks": "redis, cdn", "during": "redis=down shop=degraded"}, "cdn has no probe"),
        ({"before": "redis=down"}, "no visible effect on redis"),
        (_UNSEEN | {"breaks": "cdn"}, "cdn has no probe"),
        (_UNSEEN | {"expect": "mail is degraded", "during": "mail=degraded"}, "no visible effect on redis"),
        (_REPLICA, "no visible effect on redis; mail went down"),
        (_DNS | {"redis": "11111111"}, "DNS never moved redis to another side."),
        (_DNS | {"redis": "11sxsxs1"}, "2 of 6 probes of redis failed"),
        (_DNS | {"redis": "11111ss1", "shop": "+++"}, "too few probes of shop succeeded"),
        (_DNS | {"redis": "12121222"}, "DNS never moved"),
        (_DNS | {"redis": "1pppppp1", "during": "redis=degraded shop=degraded"}, "DNS never moved"),
        (_RDS | {"redis": "11111111"}, "no visible effect"),
        (_CACHE | {"target": "{elasticache: carts-old}"}, "no visible effect"),
    ],
)
def test_anything_less_passes_and_says_why(tmp_path: Path, changes: dict[str, str], reason: str) -> None:
    found = _judged(tmp_path, changes)
    assert not found.proves
    assert reason in found.why_unproven
    assert found.summary == f"As expected. No mitigation is proven: {found.why_unproven}"


@pytest.mark.parametrize(("login", "proves"), [("++", ("db",)), ("+x", ()), ("", ())])
def test_a_resource_answers_for_the_users_of_its_endpoint(tmp_path: Path, login: str, proves: tuple) -> None:
    text = """
services:
  db: {rds: orders}
  sql: postgres://orders.c1x.eu-west-1.rds.amazonaws.com
  shop: {url: "http://shop.test", needs: sql}
  login: {url: "http://login.test", needs: sql}
chaos:
  trial: {action: rds reboot with failover orders, breaks: db, expect: shop is up within 30s}
"""
    settings, up = load_text(tmp_path, text), seen("db=up sql=up")
    observations = Observations(settings.chaos["trial"], settings, up)
    observations.see(10, seen("db=down sql=down"))
    observations.see(60, up)
    probes = tuple(
        replace(_PROBES[mark], service=name, at_wall=step * 10 + 5)
        for name, marks in {"sql": "x++", "shop": "x++", "login": login}.items()
        for step, mark in enumerate(marks)
    )
    passed = Judgement(held=True, summary="")
    assert observations.added_to(passed, RunProbes({"a": probes}), FaultPeriod(0, 1, 60)).proves == proves


def test_a_log_is_read_by_the_askers_clock_and_only_if_it_is_complete() -> None:
    result = Result(service="shop", opinion=Opinion.UP, kind=ResultKind.OK, text="", at_wall=5, duration_ms=0)
    log = ProbeLog("1", ["shop"], {"shop": result})
    log.take(replace(result, service="other"))
    assert log.read(2) == (RunProbe("shop", Opinion.UP, 7),)
    for _ in range(PROBES_MAX):
        log.take(result)
    assert log.read(0) is None
