"""What customers see of a warning about an expiry or about redundancy, and of what fails beside it."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.day import Day
from support.web.world import world

from watchtower.core.history.spans import Spans
from watchtower.core.history.uptime import Uptime
from watchtower.core.model import OF_THE_PROBE, Instant, Opinion, ResultKind, Vote
from watchtower.core.probing.conditions import condition_name
from watchtower.core.status import Snapshot
from watchtower.history.recording import Recorder
from watchtower.web.statuspage.document import PublicPage
from watchtower.web.statuspage.publish import Publisher, service_status
from watchtower.web.statuspage.suggestions import suggested_posts

SHOP = "{url: 'https://shop.test', warn: [cert.expires > 21d, time < 1s]}"
SIDES = "{route53: shop.example.com, warn: [cert.expires > 9d, time < 1s]}"
CERTIFICATE, TIME = 0, 1
DOWN = Vote(opinion=Opinion.DOWN, kind=ResultKind.STATUS, text="HTTP 503")


class Shop(Day):
    """One service on a public page, with its recorded history."""

    def __init__(self, service: str = SHOP) -> None:
        page = "status_pages: {public: {title: Shop, services: {shop: Shop}}}"
        super().__init__(f"notify: {{chat: 'json://chat.test'}}\nservices: {{shop: {service}}}\n{page}")
        self._snap, self.spans = world().snap, Spans()
        self._recorder = Recorder(self.spans)
        self.statuses: list[str] = []
        """Each status that the page has had, in order."""
        self.feed: dict[tuple[str, str], None] = {}

    def warning(self, *places: int, finding: str = "") -> Vote:
        warn = self.settings.services["shop"].warn
        conditions = tuple(sorted(condition_name(place, warn) for place in places)) or (OF_THE_PROBE,)
        return Vote(opinion=Opinion.DEGRADED, conditions=conditions, finding=finding or UNSET)

    def has(self, vote: Vote | None, for_s: int) -> Shop:
        self.votes = {"shop": replace(vote, since_wall=WALL + self.now_s)} if vote else {}
        for _ in range(for_s):
            self._recorder.observe(self.until(self.now_s + 1).snap())
            page = self.page()
            if self.statuses[-1:] != [page.status]:
                self.statuses.append(page.status)
            self.feed |= {(one.status, one.id): None for one in page.outages}
        return self

    def snap(self) -> Snapshot:
        now = Instant(wall=WALL + self.now_s, boot=self.now_s)
        uptime = Uptime(self.spans, now.wall // 10 * 10)
        return replace(
            self._snap, settings=self.settings, state=self.book.state, view=self.view, now=now, uptime=uptime
        )

    def page(self) -> PublicPage:
        return Publisher(self.settings.status_pages["public"]).document(self.snap())


@pytest.mark.parametrize(
    ("service", "place", "finding", "is_internal"),
    [
        (SHOP, CERTIFICATE, "", True),
        (SHOP, TIME, "", False),
        (SHOP, None, "", False),
        ("{url: 'https://shop.test', warn: cert.expires > 21d or status == 200}", 0, "", False),
        ("{url: 'redis://db.test', warn: replicas >= 1}", 0, "no-replica", True),
        ("{url: 'redis://db.test', warn: failover == automatic}", 0, "no-failover", True),
        ("{url: 'redis://db.test', warn: replicas >= 1}", None, "no-spare no-writes", False),
        ("{domain: example.com}", None, "expiring", True),
        ("{domain: example.com}", None, "missing expiring", False),
        ("{dns_zone: example.com}", None, "1-answer expiry", True),
        ("{dns_zone: example.com}", None, "1-answer bogus", False),
        ("{rds: orders}", None, "", True),
        ("{route53: shop.example.com}", None, "standby_down", True),
        ("{route53: shop.example.com}", None, "failing_over", False),
        (SIDES, CERTIFICATE, "side_degraded", True),
        (SIDES, TIME, "side_degraded", False),
        (SIDES, None, "side_degraded", False),
    ],
)  # fmt: skip
def test_only_expiries_and_redundancy_leave_it_operational(
    service: str, place: int | None, finding: str, *, is_internal: bool
) -> None:
    shop = Shop(service)
    places = () if place is None else (place,)
    shop.has(shop.warning(*places, finding=finding), 40)
    expected = "operational" if is_internal else "degraded"
    (row,) = shop.page().components
    assert (row.status, row.days[-1].status, service_status(shop.snap(), "shop")) == (expected,) * 3
    assert bool(shop.feed) is not is_internal
    assert shop.snap().uptime.window("shop", 20).degraded_s == 20
    assert [one.state for one in shop.messages("chat")] == ["DEGRADED"]


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["degraded", "outage"])
def test_what_fails_beside_it_is_published_with_its_own_times(trouble: str) -> None:
    shop = Shop()
    shop.has(shop.warning(CERTIFICATE), 100)
    shop.has(DOWN if trouble == "outage" else shop.warning(CERTIFICATE, TIME), 60)
    (ongoing,) = shop.page().outages
    assert ongoing.started_at.timestamp() - WALL == pytest.approx(100, abs=2)
    shop.has(shop.warning(CERTIFICATE), 100).has(None, 40)
    (ended,) = shop.page().outages
    assert (ended.ended_at - ended.started_at).total_seconds() == pytest.approx(60, abs=2)
    assert shop.statuses[-3:] == ["operational", trouble, "operational"]
    assert {status for status, _ in shop.feed} == {trouble}
    assert shop.page().components[0].days[-1].lasted_s == pytest.approx(60, abs=2)


def test_a_peer_that_keeps_seeing_it_down_is_published() -> None:
    shop = Shop()
    shop.has(shop.warning(CERTIFICATE), 30)
    shop.votes_of["b"] = {"shop": replace(DOWN, since_wall=WALL + 30)}
    assert shop.has(shop.warning(CERTIFICATE), 100).page().status == "operational"
    assert shop.has(shop.warning(CERTIFICATE), 40).page().status == "degraded"


def test_a_peer_that_sees_it_slow_is_published_as_it_is_without_the_warning() -> None:
    shop = Shop()
    shop.has(shop.warning(CERTIFICATE), 30)
    shop.votes_of["b"] = {"shop": replace(shop.warning(CERTIFICATE, TIME), since_wall=WALL + 30)}
    assert shop.has(shop.warning(CERTIFICATE), 60).page().status == "degraded"


@pytest.mark.parametrize(("place", "pages"), [(CERTIFICATE, []), (TIME, ["public"])])
def test_a_post_is_suggested_only_for_what_the_page_shows(place: int, pages: list) -> None:
    shop = Shop()
    shop.has(shop.warning(place), 40)
    assert list(suggested_posts(shop.snap(), shop.incident("shop"))) == pages


def test_a_peer_without_statuses_goes_by_the_incident() -> None:
    shop = Shop()
    shop.has(shop.warning(CERTIFICATE), 30)
    shop.view = replace(shop.view, held_verdicts={})
    assert (shop.page().status, shop.page().outages) == ("operational", ())
