"""A peer's own trouble voids only the results that it can explain."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace
from support.core.builders import service
from support.probes.vantage import DEGRADED, DOWN, UNKNOWN, UP, Watch, result, watching

from watchtower.core.model import Basis, Instant, Opinion, Result, ResultKind
from watchtower.core.probing.local_problems import Cause
from watchtower.core.secret import Secret
from watchtower.core.status import Recheck, Trouble
from watchtower.probes.health import Reach, explanations
from watchtower.probes.kinds.http import HttpTarget
from watchtower.probes.lookups import CONTROL, SLOW, UNRELIABLE, Lookups

FAILED = result("web", DOWN)
FAILURES = {
    "status": replace(FAILED, kind=ResultKind.STATUS),
    "content": replace(FAILED, kind=ResultKind.CONDITION),
    "date": replace(FAILED, kind=ResultKind.CONDITION, basis=Basis.DATE),
    "time": replace(FAILED, kind=ResultKind.CONDITION, basis=Basis.TRANSPORT),
    "timeout": replace(FAILED, kind=ResultKind.TIMEOUT),
    "refused": FAILED,
    "tls": replace(FAILED, kind=ResultKind.TLS),
    "nxdomain": replace(FAILED, kind=ResultKind.DNS),
}
UNRESOLVED = replace(FAILURES["timeout"], without_lookup=result("web", UNKNOWN))
TOO_SLOW = replace(FAILURES["time"], without_lookup=result("web", UP))


def slow_resolver(watch: Watch) -> None:
    """A lookup is slow, and so are those of the check."""
    watch.vantage.lookups.take(UNRESOLVED)
    check(watch, SLOW)


def check(watch: Watch, fault: str) -> None:
    """The resolver is checked, with this outcome."""
    watch.vantage.lookups.begin_check()
    watch.vantage.lookups.note_check(fault, watch.boot)


def take(watch: Watch, *results: Result) -> Recheck | None:
    """The results arrive a second apart. Returns the last recheck."""
    recheck = None
    for one in results:
        watch.pass_s(1.0)
        recheck = watch.vantage.take(one, watch.now)
        watch.checked()
    return recheck


def all_up() -> Watch:
    """A peer that sees two services up."""
    watch = Watch("web", "db")
    watch.all_up()
    return watch


@pytest.mark.parametrize(
    ("trouble", "voided"),
    [
        (slow_resolver, ""),
        (lambda one: one.checked(holds=False), "time timeout refused tls nxdomain"),
        (lambda one: one.vantage.note_trouble(Trouble(reason="x")), "time timeout refused tls nxdomain"),
        (lambda one: one.vantage.note_trouble(Trouble(reason="x", is_late=True)), "time timeout"),
        (lambda one: one.vantage.note_trouble(Trouble(reason="x", is_hung_file=True)), ""),
        (lambda one: one.vantage.note_loop_lag(2.0, one.now), "time timeout"),
        (lambda one: one.vantage.note_loop_lag(6.0, one.now), " ".join(FAILURES)),
        (lambda one: one.vantage.note_loop_lag(0.0, Instant(wall=0.0, boot=one.boot)), "date tls"),
    ],
    ids=["resolver", "network", "shortage", "late worker", "file", "lag", "pause", "clock"],
)
def test_what_each_trouble_voids(trouble: Callable[[Watch], None], voided: str) -> None:
    """All other failures stay the peer's vote."""
    opinions = {}
    for name, failure in FAILURES.items():
        watch = all_up()
        take(watch, failure, failure)
        trouble(watch)
        assert watch.vantage.unhealthy_reason(watch.now)
        opinions[name] = watch.vote("web").opinion
    assert opinions == {name: UNKNOWN if name in voided.split() else DOWN for name in FAILURES}


def test_a_lost_network_explains_the_error_page_of_a_proxy() -> None:
    """The 503 may be the proxy's own."""
    proxied = service("web", HttpTarget(url="http://web.example/", proxy=Secret("http://127.0.0.1:3128")))
    assert Cause.NETWORK in explanations(FAILURES["status"], proxied)


def test_a_reference_without_an_address_blames_the_resolver() -> None:
    """The network may be gone as well, so a timeout counts only once something else has answered."""
    watch = all_up()
    take(watch, FAILURES["timeout"], FAILURES["timeout"])
    watch.vantage.note_reference(Reach.UNRESOLVED, watch.boot, "b.example:80")
    reason = "its resolver returns no address for cluster.reference (b.example:80)"
    assert watch.vote("web").text == f"unhealthy: {reason}"
    watch.see("db", UP)
    watch.see("web", DOWN, kind=ResultKind.TIMEOUT)
    assert watch.vote("web").opinion is DOWN


@pytest.mark.parametrize(("reach", "is_only"), [(Reach.UNRESOLVED, True), (Reach.UNREACHED, False)])
def test_a_reference_without_an_address_is_no_second_fault(reach: Reach, is_only: bool) -> None:
    """Watchdog pings must continue when a peer starts while its resolver is down."""
    watch = all_up()
    slow_resolver(watch)
    watch.vantage.note_reference(reach, watch.boot, "b.example:80")
    assert watch.vantage.is_only_resolver_at_fault(watch.now) is is_only


def test_an_answer_from_loopback_proves_only_failures_there() -> None:
    """The peer has started without its uplink. With or without a majority, it raises no false alarm."""
    watch = Watch("web", "db", "cache")
    watch.all_up()
    watch.vantage.note_reference(Reach.UNRESOLVED, watch.boot, "b.example:80")
    remote = replace(FAILURES["timeout"], facts={"ip": "192.0.2.1"})
    good, bad = (replace(one, facts={"ip": "127.0.0.1"}) for one in (result("db", UP), result("cache", DOWN)))
    for one in (remote, bad, good) * 3:
        watch.pass_s(1.0)
        watch.vantage.take(one, watch.now)
    assert (watch.vote("web").opinion, watch.vote("cache").opinion) == (UNKNOWN, DOWN)
    own = watch.vantage.own_votes((), watch.now)
    assert (list(own.down), own.is_cut_off, own.proven) == (["web", "cache"], True, {"cache"})
    for _ in range(3):
        watch.vantage.take(replace(good, service="cache"), watch.now)
    assert watch.vantage.own_votes((), watch.now).is_cut_off


def test_a_lack_of_descriptors_is_reported_at_once() -> None:
    """The others see this peer down within seconds, and their alert is the only message."""
    watch = all_up()
    watch.vantage.note_reference(Reach.NO_SOCKET, watch.boot, "b.example:80")
    watch.settle()
    assert "descriptor" in watch.book.state.row("a").unhealthy_reason


def test_a_long_reason_is_reported_once() -> None:
    """The ledger truncates the reason, which must not count as a difference to report."""
    watch = all_up()
    watch.vantage.note_reference(Reach.UNREACHED, watch.boot, "x" * 300)
    watch.settle()
    watch.pass_s(6.0)
    assert len(watch.settle()) == 1


@pytest.mark.parametrize(("failure", "meanwhile"), [(UNRESOLVED, UNKNOWN), (TOO_SLOW, UP)])
def test_slow_lookups_of_all_names_make_no_service_down(failure: Result, meanwhile: Opinion) -> None:
    watch = all_up()
    assert take(watch, failure, failure) is not None
    assert watch.vote("web").opinion is UP
    assert watch.vantage.lookups.is_check_due
    check(watch, SLOW)
    take(watch, failure, failure)
    assert (watch.vote("web").opinion, watch.vantage.unhealthy_reason(watch.now)) == (meanwhile, SLOW)
    assert watch.vantage.own_votes((), watch.now).down == {}
    watch.pass_s(2.0)
    check(watch, "")
    take(watch, *[replace(failure, duration_ms=5000.0)] * 2)
    assert watch.vote("web").opinion is meanwhile
    assert watch.vantage.unproven(watch.now) == (("web",) if meanwhile is UNKNOWN else ())
    take(watch, result("web", UP))
    assert watch.vote("web").opinion is UP


@pytest.mark.parametrize("is_resolver", [True, False])
def test_a_first_success_does_not_revive_a_voided_failure(is_resolver: bool) -> None:
    """The service has recovered while this peer could not see it. The old vote would be a partial outage."""
    watch = all_up()
    take(watch, FAILED, FAILED)
    if is_resolver:
        slow_resolver(watch)
        take(watch, UNRESOLVED)
        check(watch, "")
    else:
        watch.checked(holds=False)
        watch.pass_s(1.0)
        watch.checked()
    take(watch, result("web", UP))
    assert watch.vote("web").opinion is UNKNOWN
    take(watch, result("web", UP))
    assert watch.vote("web").opinion is UP


@pytest.mark.parametrize("opinion", [DOWN, DEGRADED])
def test_one_slow_name_is_the_fault_of_its_service(opinion: Opinion) -> None:
    """Its failures count once another name has been quick."""
    watch, failure = all_up(), replace(TOO_SLOW, opinion=opinion)
    take(watch, failure)
    check(watch, "")
    take(watch, failure, failure)
    assert (watch.vote("web").opinion, watch.vantage.unhealthy_reason(watch.now)) == (opinion, "")


def test_a_lost_lookup_does_not_end_the_confirmation_of_a_failure() -> None:
    """It is rechecked a few times. A service that was up is not."""
    watch = all_up()
    slow_resolver(watch)
    assert take(watch, UNRESOLVED) is None
    take(watch, FAILURES["status"])
    assert [take(watch, UNRESOLVED) is not None for _ in range(4)] == [True, True, True, False]
    take(watch, FAILURES["status"])
    assert watch.vote("web").opinion is DOWN


@pytest.mark.parametrize(("fault", "bad", "good"), [(SLOW, 9, 1), (UNRELIABLE, 1, 1), (UNRELIABLE, 9, 5)])
def test_how_many_good_checks_end_a_fault(fault: str, bad: int, good: int) -> None:
    """One lucky check does not end the incident of a resolver that keeps losing questions."""
    watch = all_up()
    slow_resolver(watch)
    for found in [fault] * bad + [""] * (good - 1):
        check(watch, found)
    assert watch.vantage.lookups.fault == fault
    check(watch, "")
    assert watch.vantage.lookups.fault == ""


def test_a_resolver_that_no_probe_needs_is_no_trouble() -> None:
    """All names may be in /etc/hosts, on a machine without a nameserver."""
    watch = all_up()
    check(watch, SLOW)
    assert watch.vantage.unhealthy_reason(watch.now) == ""


@pytest.mark.parametrize(
    ("hosts", "sample"),
    [
        ("192.0.2.1 localhost", {CONTROL}),
        ("a.example A.example. db", {"a.example", CONTROL}),
        ("db web", {"db", "web", CONTROL}),
        ("y.org 1.x.org 2.x.org 3.x.org 4.x.org", {"y.org", "2.x.org", "3.x.org", "4.x.org", CONTROL}),
        ("a.invalid b.localhost", {CONTROL}),
    ],
)
def test_the_names_that_a_check_looks_up(hosts: str, sample: set[str]) -> None:
    """One zone with many names does not stand for all."""
    lookups = Lookups()
    named = (service(f"s{n}", HttpTarget(url=f"http://{host}/")) for n, host in enumerate(hosts.split()))
    lookups.reload(watching(*named))
    assert set(lookups.begin_check()) == sample


def test_a_fault_outlasts_new_names_but_not_the_removal_of_one() -> None:
    lookups = Lookups()
    old, new = (service(name, HttpTarget(url=f"http://{name}.example/")) for name in ("old", "new"))
    lookups.reload(watching(old))
    lookups.fault = SLOW
    lookups.reload(watching(old, new))
    assert lookups.fault == SLOW
    lookups.reload(watching(new))
    assert (lookups.fault, set(lookups.begin_check())) == ("", {"new.example", CONTROL})
