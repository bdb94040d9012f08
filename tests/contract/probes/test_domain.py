"""The `domain:` probe against a stand-in registry, over weeks of a clock that the tests move."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.cluster.processes import wait_for
from support.probes.probing import probe_url
from support.servers.registry import RDAP, Registry

from watchtower.clock import SystemClock
from watchtower.config.loader import service_from_url
from watchtower.errors import ConfigError
from watchtower.probes.kinds.domain import probe, registries
from watchtower.probes.prober import Prober
from watchtower.revisions.domains import unlisted_warnings

DAY_S = 86_400
SHOP = "/registry/domain/shop.test"


class Peer:
    """A prober with a data folder. It is its own clock."""

    def __init__(self, folder: Path, registry: Registry, runner: asyncio.Runner) -> None:
        self.registry, self._folder, self._runner = registry, folder, runner
        self._ahead_s = 0.0
        self.file = folder / "a" / registries.FILE
        (folder / "a").mkdir()
        self.prober = Prober(self, "a", bool, str(folder))

    def now(self) -> Any:
        """The system's time plus the days that have been skipped."""
        now = SystemClock().now()
        return replace(now, wall=now.wall + self._ahead_s, boot=now.boot + self._ahead_s)

    def register(self, days: float, status: str = "active", at: str = "registry") -> None:
        """Let shop.test expire in `days`."""
        self.registry.register("shop.test", days and self.now().wall + days * DAY_S, status, at)

    def sees(self, after_days: float = 0, name: str = "shop.test", **keys: str) -> str:
        """`opinion: text` of a probe."""
        self._ahead_s += after_days * DAY_S
        service = service_from_url(
            f"domain:{name}", options={"bootstrap": f"{self.registry.url}/dns.json", **keys}
        )
        result = self._runner.run(self.prober.probe(service, self.now().boot + 120))
        return f"{result.opinion.value}: {result.text}"

    def restart(self) -> None:
        """Begin again with nothing but the file."""
        wait_for(self.file.exists, 30, "the file")
        self._runner.run(self.prober.close())
        self.prober = Prober(self, "a", bool, str(self._folder))


@pytest.fixture
def peer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Peer]:
    """Its queries are not paced, and its probes wait for them."""
    monkeypatch.setattr(registries, "QUERY_EVERY_S", 0.0)
    monkeypatch.setattr(probe, "_WAIT_S", 30.0)
    with Registry() as registry, asyncio.Runner() as runner:
        made = Peer(tmp_path, registry, runner)
        yield made
        runner.run(made.prober.close())


@pytest.mark.parametrize(
    ("days", "status", "seen"),
    [
        (31.5, "client transfer prohibited", "up: the domain expires in 31 days, on 2"),
        (29.5, "active", "degraded: the domain expires in 29 days"),
        (-1, "active", "down: the domain expired on 2"),
        (300, "client hold", "down: the domain has been removed from DNS: client hold"),
        (300, "serverHold", "down: the domain has been removed from DNS: server hold"),
        (0, "redemption period", "down: the domain has been removed from DNS: redemption period"),
        (0, "active", "up: the domain is registered; its registry publishes no expiry date"),
    ],
)
def test_expiry_and_status(peer: Peer, days: float, status: str, seen: str) -> None:
    peer.register(days, status)
    assert peer.sees().startswith(seen)


@pytest.mark.parametrize(
    ("action", "opinion"),
    [
        ("Record expires", "degraded"),
        ("Expiry Date", "degraded"),
        ("soft expiration", "degraded"),
        ("enum validation expiration", "up"),
    ],
)
def test_other_names_of_the_expiry(peer: Peer, action: str, opinion: str) -> None:
    peer.register(3)
    peer.registry.answers["/registry/domain/shop.test"][2]["events"][0]["eventAction"] = action
    assert peer.sees().startswith(opinion)


def test_one_query_a_day_for_all_hosts_of_a_domain(peer: Peer) -> None:
    """The limit holds across a restart, and a renewal is still detected."""
    peer.register(200)
    peer.sees()
    peer.restart()
    assert peer.sees(name="WWW.shop.test.").startswith("up: the domain expires in 199 days")
    assert peer.registry.asked == ["/dns.json", SHOP]
    peer.register(500)
    seen = [peer.sees(1 / 24) for _ in range(10 * 24)]
    assert seen[-1].startswith("up: the domain expires in 489 days")
    assert peer.registry.asked.count(SHOP) in (10, 11)


@pytest.mark.parametrize(
    "answer",
    [
        (500, RDAP, b""),
        (403, {}, b""),
        (404, {"Content-Type": "text/html"}, b"<h1>Not Found</h1>"),
        (200, {}, b"<html>maintenance</html>"),
        (200, RDAP, b"[" * 100_000),
        (200, RDAP, {"ldhName": "other.test", "status": ["client hold"]}),
        (200, RDAP, {"ldhName": "shop.test", "events": [{"eventAction": "expiration", "eventDate": "soon"}]}),
    ],
)
def test_a_week_without_an_answer_is_a_warning(peer: Peer, answer: Any) -> None:
    """No condition makes it an outage, and a restart does not begin the week anew."""
    peer.registry.answers[SHOP] = answer
    assert peer.sees(expect="domain.expires > 9d").startswith("unknown: not checked yet: 127.0.0.1:")
    peer.restart()
    assert peer.sees(6.9).startswith("unknown: ")
    assert peer.sees(0.2, expect="domain.expires > 9d").startswith("degraded: not checked for 7 days: ")
    peer.register(200)
    assert peer.sees(0.3).startswith("up: the domain expires")


def test_a_registry_without_rdap(peer: Peer) -> None:
    """The longest listed suffix decides, so .com.br has the server of .br."""
    assert peer.sees(name="shop.example") == "unknown: not checked yet: no RDAP server is listed for .example"
    assert peer.sees(7, "shop.example").startswith("degraded: not checked for 7 days")
    assert peer.sees(name="www.example.com.br") == "down: the domain is not registered"
    assert peer.registry.asked[-1] == "/registry/domain/example.com.br"


def test_a_change_warns_of_a_registry_without_rdap(peer: Peer) -> None:
    options = {"bootstrap": f"{peer.registry.url}/dns.json"}
    services = [
        replace(service_from_url(f"domain:{name}", options=options), name=name.replace(".", "-"))
        for name in ("shop.test", "shop.example")
    ]
    (warning,) = asyncio.run(unlisted_warnings(services))
    assert warning.startswith(
        "services.shop-example cannot be checked: no RDAP server is listed for .example"
    )
    assert peer.registry.asked == ["/dns.json"]


def test_only_an_answer_makes_a_domain_expire(peer: Peer) -> None:
    """It may have been renewed. While it is down it is queried hourly, even without the server list."""
    peer.register(3)
    peer.sees()
    peer.restart()
    peer.registry.answers = {SHOP: (502, {}, b"")}
    assert peer.sees(4, expect="domain.expires > 1d").startswith("degraded: the domain was due to expire on ")
    peer.register(-1)
    assert peer.sees(0.1).startswith("down: the domain expired")
    peer.register(365)
    assert peer.sees(1.1 / 24).startswith("up: ")
    peer.registry.answers.clear()
    assert peer.sees(1.1) == "degraded: the registry no longer lists the domain"


@pytest.mark.parametrize(
    ("registry", "registrar", "opinion"),
    [
        ((360, "auto renew period"), -5, "down"),
        ((360, "active"), -5, "down"),
        ((9, "active"), 374, "up"),
        ((80, "active"), -285, "up"),
    ],
)
def test_the_registrar_knows_what_was_paid(peer: Peer, registry: Any, registrar: int, opinion: str) -> None:
    """Its date stays while it does not answer."""
    peer.register(*registry)
    peer.register(registrar, at="registrar")
    assert peer.sees().startswith(opinion)
    peer.registry.answers["/registrar/domain/shop.test"] = 500, {}, b""
    assert peer.sees(1.1).startswith(opinion)


def test_a_pause_holds_for_all_domains_of_the_registry(peer: Peer) -> None:
    peer.registry.answers[SHOP] = 429, {"Retry-After": str(DAY_S)}, b""
    assert peer.sees().endswith("HTTP 429")
    assert peer.sees(0.9, "blog.test").endswith("is rate-limiting queries")
    peer.sees()
    assert peer.registry.asked == ["/dns.json", SHOP]
    peer.register(200)
    assert peer.sees(0.2).startswith("up: the domain expires")


def test_queries_are_rate_limited_without_delaying_probes(
    peer: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registries, "QUERY_EVERY_S", 600.0)
    peer.sees()
    monkeypatch.setattr(probe, "_WAIT_S", 0.2)
    assert peer.sees(name="blog.test") == "unknown: not checked yet: waiting for the registry"
    assert peer.registry.asked == ["/dns.json", SHOP]


def test_conditions_and_a_damaged_file(peer: Peer) -> None:
    """`warn` replaces the 30 days."""
    peer.file.parent.mkdir()
    peer.file.write_text('{"shop')
    peer.register(20.55)
    assert peer.sees(warn="domain.expires > 14d").startswith("up: ")
    assert (
        peer.sees(expect="domain.expires > 21d") == "down: the domain expires in 20.5 days (minimum 21 days)"
    )
    assert peer.sees(expect="domain.status contains transfer prohibited").startswith(
        'down: domain.status is "active"'
    )


def test_a_single_probe_without_an_answer_is_unknown(peer: Peer) -> None:
    """A script must not take it for a success."""
    peer.registry.answers[SHOP] = 503, {}, b""
    assert probe_url("domain:shop.test", rdap=f"{peer.registry.url}/registry").opinion == "unknown"


def test_a_daily_interval_does_not_delay_the_answer() -> None:
    """People write it to spare the registry, which is asked once a day anyway."""
    assert service_from_url("domain:shop.test", options={"interval": "1d"}).interval_s == 60


@pytest.mark.parametrize("name", ["com", "co.uk", "192.0.2.1", "https://example.com", "a b.com"])
def test_an_invalid_domain_is_refused(name: str) -> None:
    with pytest.raises(ConfigError, match="write it like example"):
        service_from_url(f"domain:{name}")


def test_a_single_probe_does_not_need_the_registrar(peer: Peer, monkeypatch: pytest.MonkeyPatch) -> None:
    """The registry's answer is enough for a warning."""
    monkeypatch.setattr(registries, "QUERY_EVERY_S", 600.0)
    peer.register(9)
    assert (
        probe_url("domain:shop.test", rdap=f"{peer.registry.url}/registry", timeout="3s").opinion
        == "degraded"
    )


def test_the_domain_of_somebody_else_is_never_watched_instead(peer: Peer) -> None:
    peer.sees(name="www.Straße.test")
    probe_url("domain:www.shop.uk.com", rdap=peer.registry.url)
    assert peer.registry.asked[1:] == ["/registry/domain/xn--strae-oqa.test", "/domain/shop.uk.com"]
    with pytest.raises(ConfigError, match=r"with `rdap`, or write uk\.com"):
        peer.sees(name="shop.uk.com")


def test_an_upper_limit_on_a_domain_without_an_expiry(peer: Peer) -> None:
    """Its time is infinite."""
    peer.register(0)
    assert peer.sees(warn="domain.expires < 400d").startswith("degraded: ")
