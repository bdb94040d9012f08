"""Without a majority, a peer alerts only on failures that its own network cannot explain."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import service
from support.probes.vantage import DOWN, UP, Watch, result, watching

from watchtower.core.model import Opinion, ResultKind
from watchtower.core.schema.parts import Need
from watchtower.core.status import OwnVotes, Trouble
from watchtower.probes.health import Reach
from watchtower.probes.kinds.domain import DomainTarget
from watchtower.probes.votes import Vantage


class Alone(Watch):
    """A vantage point whose results come one by one."""

    def take(self, name: str, opinion: Any, kind: ResultKind | None = None) -> None:
        """A probe ends, a second after the one before."""
        self.pass_s(1.0)
        self.vantage.take(result(name, opinion, kind=kind, at_boot=self.boot), self.now)

    def fails(self, *names: str, times: int = 2) -> None:
        """So many failed probes of each."""
        for _ in range(times):
            for name in names:
                self.take(name, DOWN)

    def own(self, *asked: str) -> OwnVotes:
        """The votes that it would alert on."""
        return self.vantage.own_votes(asked, self.now)


def all_up(*names: str) -> Alone:
    """Every service was seen up a moment ago."""
    watch = Alone(*names)
    for name in names:
        watch.take(name, UP)
    return watch


def test_a_success_from_before_the_alert_of_another_peer_shows_no_recovery() -> None:
    watch = all_up("web", "db")
    alerted_boot = {"web": watch.boot + 0.5, "removed": watch.boot + 0.5}
    own = watch.vantage.without_older_successes(watch.own("web", "db"), alerted_boot)
    assert own == OwnVotes(up=frozenset({"db"}), probe_again=("web",))
    watch.take("web", UP)
    own = watch.vantage.without_older_successes(watch.own("web", "db"), alerted_boot)
    assert own == OwnVotes(up=frozenset({"web", "db"}))


def test_a_failure_counts_once_something_else_has_answered_while_it_lasted() -> None:
    """An answer from before it proves nothing, and nor does one after which it was not probed again."""
    watch = all_up("web", "db")
    watch.fails("web")
    assert watch.own() == OwnVotes(probe_again=("db", "web"))
    watch.take("db", UP)
    assert watch.own().down == {}
    watch.fails("web", times=1)
    assert list(watch.own().down) == ["web"]
    watch.take("web", UP)
    watch.take("web", UP)
    assert watch.own("web", "db") == OwnVotes(up=frozenset(("web", "db")))


def test_an_error_response_proves_the_network() -> None:
    watch = all_up("web", "db")
    watch.take("web", DOWN, ResultKind.STATUS)
    watch.take("web", DOWN, ResultKind.STATUS)
    assert list(watch.own().down) == ["web"]


@pytest.mark.parametrize(("reference", "reported"), [(("tcp://192.0.2.1:53",), ["web"]), ((), [])])
def test_a_reference_proves_the_network_and_the_other_peers_do_not(
    reference: tuple[str, ...], reported: list[str]
) -> None:
    """Without configured targets the reference asks the other peers, which may be what is lost."""
    watch = all_up("web", "db")
    cluster = replace(watch.settings.cluster, reference=reference)
    watch.vantage.reload(replace(watch.settings, cluster=cluster), watch.now)
    watch.fails("web", times=1)
    watch.vantage.note_reference(Reach.REACHED, watch.boot + 0.5, "targets")
    watch.fails("web", times=1)
    assert list(watch.own().down) == reported


def test_a_peer_that_reaches_nothing_reports_being_cut_off() -> None:
    """All of it may be down, or this peer's own network."""
    watch = all_up("web", "db")
    watch.fails("web", "db")
    own = watch.own()
    assert (sorted(own.down), own.is_cut_off) == (["db", "web"], True)


def test_the_last_service_that_answered_is_reported_too() -> None:
    """Nothing is left that could vouch for the network, and silence would be worse."""
    watch = all_up("web", "db")
    watch.fails("db", times=1)
    watch.take("web", UP)
    watch.fails("db", times=1)
    assert (list(watch.own().down), watch.own().is_cut_off) == (["db"], False)
    watch.fails("web")
    assert (sorted(watch.own().down), watch.own().is_cut_off) == (["db", "web"], True)


def test_after_a_cut_nothing_is_reported_that_was_not_probed_again() -> None:
    """The first answer after it must not make outages of all that failed in it."""
    watch = all_up("web", "db", "mail")
    watch.fails("web", "db", "mail")
    watch.take("db", UP)
    assert watch.own().down == {}
    watch.take("db", UP)
    watch.take("web", UP)
    watch.take("web", UP)
    watch.fails("mail", times=1)
    assert list(watch.own().down) == ["mail"]


def test_an_unhealthy_peer_alerts_on_nothing_that_its_trouble_explains() -> None:
    """Its failures may be its own."""
    watch = all_up("web", "db")
    watch.fails("web", "db")
    watch.vantage.note_trouble(Trouble(reason="the probe worker is gone"))
    assert watch.own("web") == OwnVotes(unhealthy_reason="the probe worker is gone")
    watch.vantage.take(result("db", DOWN, kind=ResultKind.STATUS), watch.now)
    assert list(watch.own().down) == ["db"]


@pytest.mark.parametrize(("needs", "proven"), [((), {"app"}), ((Need(names=("db",)),), {"app", "db"})])
def test_a_failure_on_this_machine_hides_no_other(needs: tuple[Need, ...], proven: set[str]) -> None:
    watch = Alone("app", "db", "other")
    app = service("app", needs=needs)
    watch.vantage = Vantage(watching(app, service("db"), service("other")), watch.now)
    for name, ip in (("app", "127.0.0.1"), ("db", "192.0.2.1"), ("other", "192.0.2.2")) * 4:
        watch.pass_s(1.0)
        kind = ResultKind.STATUS if name == "app" else ResultKind.REFUSED
        watch.vantage.take(replace(result(name, DOWN, kind=kind), facts={"ip": ip}), watch.now)
    own = watch.vantage.own_votes((), watch.now)
    assert (sorted(own.down), own.is_cut_off, own.proven) == (["app", "db", "other"], True, proven)
    assert own.probe_again == ("db", "other")


def test_no_proof_is_awaited_from_a_check_that_cannot_give_it() -> None:
    watch = Alone("web", "name")
    name = service("name", DomainTarget(name="example.com"))
    watch.vantage = Vantage(watching(service("web"), name), watch.now)
    watch.take("name", UP)
    watch.fails("web")
    assert (list(watch.own().down), watch.own().is_cut_off) == (["web"], True)


def test_no_proof_is_awaited_from_an_inconclusive_probe() -> None:
    watch = Alone("web", "ping")
    watch.fails("web")
    assert watch.own().down == {}
    unknown = result("ping", Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE)
    watch.vantage.take(replace(unknown, text="not permitted"), watch.now)
    assert (list(watch.own().down), watch.own().is_cut_off) == (["web"], True)


def test_a_peer_that_has_just_had_an_error_response_is_not_cut_off() -> None:
    watch = all_up("web", "db")
    watch.fails("db")
    watch.take("web", DOWN, ResultKind.STATUS)
    assert watch.own() == OwnVotes(probe_again=("db",))
    watch.fails("db", times=1)
    assert (list(watch.own().down), watch.own().is_cut_off) == (["db"], False)


def test_many_failures_are_probed_again_only_when_that_can_prove_them() -> None:
    """Extra probes go first. They would keep the peer from ever finding that nothing responds."""
    names = [f"web{number}" for number in range(80)]
    watch = Alone("db", *names)
    watch.take("db", UP)
    watch.pass_s(1.0)
    for name in names:
        watch.see(name, DOWN, DOWN)
    assert watch.own().probe_again == ("db", *names[:50])
    watch.take("db", UP)
    assert watch.own().probe_again == ("db", *names)
