"""The alert of a dependent begins with a need whose warning is recent."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import WALL
from support.core.day import VOTES, Day
from support.notify import digests as storms

from watchtower.core.model import Level, Opinion, Vote
from watchtower.core.probing.conditions import condition_name
from watchtower.notify.formats.text_formats import plain, short
from watchtower.notify.message import Message
from watchtower.notify.providers.webhook import webhook_body

FILE = """
notify: {chat: json://chat.test, standby: json://standby.test}
escalation:
  on-call: [{notify: chat}, {after: 5m, notify: standby}]
alerting: {repeat: 15m}
services:
  shop: {url: "https://shop.test", warn: [cert.expires > 21d, time < 1s]}
  spare: "http://spare.test"
  app: {url: "http://app.test", needs: [shop]}
  deep: {url: "http://deep.test", needs: [app]}
  either: {url: "http://either.test", needs: [{any_of: [shop, spare]}]}
  other: {url: "http://other.test", needs: [spare]}
routes: [{match: {severity: critical}, notify: on-call}, {notify: chat}]
"""
CERT, SLOW = "expires in 12 days", "took 2 s"


class Needs(Day):
    """A day on which `shop` is the need, and its votes name the conditions as a probe does."""

    def __init__(self) -> None:
        super().__init__(FILE)

    def warn(self, for_s: float, *texts: str) -> None:
        lines = self.settings.services["shop"].warn
        names = {CERT: condition_name(0, lines), SLOW: condition_name(1, lines)}
        self.votes["shop"] = Vote(
            opinion=Opinion.DEGRADED,
            text="; ".join(texts),
            conditions=tuple(sorted(names.get(text, "probe") for text in texts)),
            since_wall=WALL + self.now_s,
        )
        self.until(self.now_s + for_s)

    def alert(self, name: str = "app") -> Message:
        """The first alert of the service, which fails now."""
        self.be("down", 8, name)
        return next(message for message in self.messages("chat") if message.service == name)


def opening(message: Message) -> str:
    assert message.outline
    return message.outline.text


@pytest.mark.parametrize("name", ["app", "deep", "either"])
def test_a_slow_need_is_named_first(name: str) -> None:
    day = Needs()
    day.warn(20, SLOW)
    alert = day.alert(name)
    assert alert.subject == f"[DOWN] {name} (HTTP 503) 3/3 peers - test"
    assert opening(alert).startswith("It needs shop, whose warning began 2")
    assert plain(alert).splitlines()[2] == opening(alert) == webhook_body(alert)["facts"]["Needs"]
    assert opening(alert).endswith(" s ago: took 2 s.")
    assert " - needs shop: took 2 s http://a.test/a/" in short(alert)


def test_a_service_that_does_not_need_it_says_nothing() -> None:
    day = Needs()
    day.warn(20, SLOW)
    assert "shop" not in plain(day.alert("other"))


@pytest.mark.slow
@pytest.mark.parametrize(("age_s", "is_named"), [(580, True), (610, False)])
def test_a_warning_is_named_for_ten_minutes(age_s: float, is_named: bool) -> None:
    day = Needs()
    day.warn(age_s, CERT)
    assert ("shop" in plain(day.alert())) is is_named


@pytest.mark.slow
@pytest.mark.parametrize(
    ("standing", "now", "named"),
    [
        ([CERT], [CERT, SLOW], SLOW),
        ([SLOW], [CERT, SLOW], CERT),
        ([CERT], ["a replica lags", CERT], "a replica lags"),
        (["a replica lags"], ["a replica lags", SLOW], SLOW),
    ],
)
def test_only_the_new_condition_of_a_standing_warning_is_named(
    standing: list[str], now: list[str], named: str
) -> None:
    day = Needs()
    day.warn(610, *standing)
    day.warn(20, *now)
    assert opening(day.alert()).endswith(f" s ago: {named}.")


def test_a_condition_that_has_ended_is_not_named_until_it_returns() -> None:
    day = Needs()
    day.warn(10, CERT)
    day.warn(620, CERT, SLOW)
    day.warn(10, CERT)
    assert opening(day.alert()) == ""
    day.warn(10, CERT, SLOW)
    assert opening(day.alert("either")).endswith(f" s ago: {SLOW}.")


@pytest.mark.slow
@pytest.mark.parametrize("is_slow_now", [True, False])
def test_a_flapping_warning_is_named_by_its_latest_failure(is_slow_now: bool) -> None:
    day = Needs()
    for _ in range(12):
        day.warn(30, SLOW)
        day.be("up", 30)
    if is_slow_now:
        day.warn(5, SLOW)
    text = opening(day.alert())
    assert text.startswith("It needs shop, whose warning comes and goes, and last began ")
    assert text.endswith(f": {SLOW}.")


@pytest.mark.slow
@pytest.mark.parametrize("how", ["silenced", "acknowledged"])
def test_a_muted_warning_is_named(how: str) -> None:
    day = Needs()
    day.warn(610, CERT)
    day.silence(3_600) if how == "silenced" else day.acknowledge("shop")
    day.warn(20, CERT, SLOW)
    assert opening(day.alert()).endswith(f": {SLOW}.")


@pytest.mark.slow
@pytest.mark.parametrize("has_standing_warning", [False, True])
def test_a_partial_need_is_not_called_down(has_standing_warning: bool) -> None:
    day = Needs()
    if has_standing_warning:
        day.warn(610, CERT)
    day.votes_of = {"c": {"shop": replace(VOTES["down"], since_wall=WALL + day.now_s)}}
    day.until(day.now_s + 200)
    assert opening(day.alert()).endswith(" ago: down from some locations, HTTP 503.")


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [5, 90], ids=["before its end is announced", "later"])
@pytest.mark.parametrize(
    ("before", "after", "named"), [([], [SLOW], SLOW), ([CERT], [CERT, SLOW], SLOW), ([CERT], [CERT], "")]
)
def test_what_is_new_after_an_outage_is_named(
    before: list[str], after: list[str], named: str, after_s: float
) -> None:
    day = Needs()
    if before:
        day.warn(610, *before)
    day.be("down", 60)
    day.warn(after_s, *after)
    assert opening(day.alert("either")).partition(" ago: ")[2].rstrip(".") == named


def test_a_need_that_is_down_has_no_warning() -> None:
    day = Needs()
    day.be("down", 20)
    assert opening(day.alert("either")) == ""


@pytest.mark.slow
def test_later_alerts_name_it_while_it_is_recent() -> None:
    day = Needs()
    day.warn(20, SLOW)
    day.be("down", 920, "app")
    escalation, reminder = day.messages("standby")[0], day.last()
    assert opening(escalation).startswith("It needs shop, whose warning began 5 min")
    assert opening(escalation).endswith(f": {SLOW}. Nobody has acknowledged it.")
    assert (reminder.kind, reminder.service) == ("reminder", "app")
    assert "shop" not in plain(reminder)


def test_three_needs_are_described_and_the_others_named() -> None:
    names = [f"db{number}" for number in range(5)]
    services = "".join(f"  {name}: http://{name}.test\n" for name in names)
    services += f"  app: {{url: 'http://app.test', needs: {names}}}\n"
    day = Day(f"notify: {{chat: json://chat.test}}\nservices:\n{services}")
    for name in names:
        day.be("slow", 20, name)
    day.be("down", 8, "app")
    assert opening(day.last()).count("whose warning began") == 3
    assert opening(day.last()).endswith("Other needs with a new warning: db3, db4.")


@pytest.mark.parametrize(
    ("names", "start"),
    [
        (["shop-001", "shop-002"], "Both need"),
        (["shop-001", "mail"], "1 of 2 needs"),
        (["shop-001", "shop-002", "mail"], "2 of 3 need"),
    ],
)
def test_a_digest_says_how_many_have_the_need(names: list[str], start: str) -> None:
    incidents = [storms.incident(number, name) for number, name in enumerate(names, 2)]
    slow = storms.incident(1, "orders-db", Level.DEGRADED, evidence=storms.SLOW)
    message = storms.digest(
        [slow, *incidents], [storms.member(one.number, one.service) for one in incidents], 2
    )
    assert (
        opening(message) == f"{start} Orders DB, whose warning began 30 s ago: answered in 4 s (limit 1 s)."
    )
    assert dict(message.facts)["Needs"] == opening(message)
