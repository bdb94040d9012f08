"""The warning before a certificate expires, from each peer's probe results to the messages."""

from __future__ import annotations

from collections import Counter

import pytest
from msgspec.structs import replace
from support.core.builders import PEERS, WALL
from support.core.day import Day

from watchtower.core import commands as c
from watchtower.core.model import (
    Instant,
    Matcher,
    Opinion,
    Result,
    ResultKind,
    Silence,
    SilenceKind,
    Vote,
)
from watchtower.core.records.certificates import Validity
from watchtower.core.settings import Service
from watchtower.probes.certificate_watch import CertificateWatch

DAY_S = 86_400
NOTIFY = """
notify:
  chat: json://chat.test
  other: json://other.test
  pager: pagerduty://key@token
"""
SERVICES = """
services:
  shop: {url: "https://shop.test", labels: {team: web}}
  api: {url: "https://api.test", labels: {team: data}}
"""
FILE = NOTIFY + SERVICES
SHOP = NOTIFY + "services: {shop: {url: 'https://shop.test'}}\n"


def issued(left_s: float, lasts_s: float = 90 * DAY_S, name: str = "*.test") -> Validity:
    wall = WALL + left_s
    fingerprint = f"{round(left_s):012x}"
    return Validity(
        fingerprint=fingerprint, name=name, issuer="CN=Test", begins_wall=wall - lasts_s, expires_wall=wall
    )


OLD, NEW = issued(10 * DAY_S), issued(89 * DAY_S)


class Sites(Day):
    """Each peer probes as its scheduler would. `shown` has what each service presents in turn."""

    def __init__(self, text: str = FILE, *shown: Validity) -> None:
        super().__init__(text)
        self.watches = {peer: CertificateWatch() for peer in PEERS}
        self.shown = {service.name: list(shown or (OLD,)) for service in self.settings.watched}
        self.shown_to: dict[str, Validity] = {}
        """By peer, what all services present to it instead."""
        self._due_s: dict[tuple[str, str], float] = {}
        self.turns: Counter[tuple[str, str]] = Counter()
        self.result = {"opinion": Opinion.UP, "kind": ResultKind.OK, "is_verified": True}

    def run(self, for_s: float) -> list[str]:
        """Let time pass. The new messages, as `channel: subject`."""
        before, end_s = len(self.got), self.now_s + for_s
        while self.now_s < end_s:
            now = Instant(wall=WALL + self.now_s, boot=self.now_s)
            for peer, watch in self.watches.items():
                for name in self.shown.keys() & self.settings.services.keys():
                    if self._due_s.get((peer, name), 0) <= self.now_s:
                        self._probe(peer, self.settings.services[name])
                if report := watch.report(self.book.state, replace(self.settings, me=peer), now):
                    self.book.must(peer, report)
            self.until(self.now_s + 1)
        return [f"{channel}: {one.subject.removesuffix(' - test')}" for _, channel, one in self.got[before:]]

    def _probe(self, peer: str, service: Service) -> None:
        key, shown = (peer, service.name), self.shown[service.name]
        in_turn = shown[self.turns[key] % len(shown)] if shown else None
        self.turns[key] += 1
        seen = {"certificates": {"": (self.shown_to.get(peer) or in_turn,)} if shown else {}, **self.result}
        result = Result(service=service.name, text="", at_wall=WALL + self.now_s, duration_ms=1, **seen)
        recheck = self.watches[peer].take(result, service)
        self._due_s[key] = self.now_s + (recheck.in_s if recheck else service.interval_s)

    def show(self, *shown: Validity, at: str = "") -> None:
        self.shown |= {name: list(shown) for name in self.shown if at in ("", name)}

    def channels(self, for_s: float = 40) -> list[str]:
        return sorted(line.partition(":")[0] for line in self.run(for_s))

    def mute(self, label: str, *patterns: str) -> None:
        times = {"starts_wall": WALL, "ends_wall": WALL + 100, "created_wall": WALL}
        matchers = (Matcher(label=label, patterns=patterns),)
        silence = Silence(
            id="s", kind=SilenceKind.SILENCE, matchers=matchers, author="ops", reason="", **times
        )
        self.book.must("a", c.SetSilence(silence=silence))


WARNING = "chat: [EXPIRING] certificate *.test expires in 9.9 days (api, shop)"
PAGED = "{match: {service: 'certificate/*', team: web}, notify: pager}"
ROTATION = "{people: [pager], every: day 09:00, start: 2020-01-06}"
JOBS = "services: {shop: {heartbeat: 30d}}\nhttp: {ping_key: 7f3c91e05ab2d846c1f09e7f3c91e05a}"
RENEWED = "chat: [RENEWED] certificate *.test"


def test_one_warning_for_all_services_and_one_message_for_the_renewal() -> None:
    sites = Sites()
    assert sites.run(40) == [WARNING]
    assert dict(sites.last().facts)["Used by"] == "api, shop"
    assert {held.level for name, held in sites.view.held_verdicts.items() if name in sites.shown} == {"up"}
    sites.show(NEW, at="shop")
    assert sites.run(150) == []
    assert sites.incident("*.test").reason.endswith("used by api")
    sites.show(NEW)
    assert sites.run(150) == [RENEWED]
    assert "is valid until" in dict(sites.last().facts)["Why"]


@pytest.mark.parametrize(
    ("left_s", "lasts_s", "warns"),
    [
        (14.1 * DAY_S, 398 * DAY_S, False),
        (13.9 * DAY_S, 398 * DAY_S, True),
        (7.6 * DAY_S, 45 * DAY_S, False),
        (7.4 * DAY_S, 45 * DAY_S, True),
        (2 * DAY_S, 6 * DAY_S, False),
        (4 * 3600, 12 * 3600, False),
        (1.9 * 3600, 12 * 3600, True),
    ],
)
def test_it_needs_less_than_14_days_and_less_than_a_sixth(
    left_s: float, lasts_s: float, *, warns: bool
) -> None:
    assert len(Sites(FILE, issued(left_s, lasts_s)).run(40)) == warns


@pytest.mark.slow
def test_it_is_repeated_at_each_stage_even_if_acknowledged_and_never_in_between() -> None:
    # A certificate of 84 minutes has the stages of 14 days in 14 minutes.
    sites = Sites(FILE + "alerting: {repeat: 1m}", issued(900, 84 * 60))
    sites.run(120)
    sites.acknowledge("*.test")
    sites.run(900)
    assert [round((900 - at_s) / 60) for at_s, _, _ in sites.got] == [14, 7, 3, 1]
    assert [one.kind for one in sites.messages("chat")] == ["firing", "changed", "changed", "changed"]
    assert sites.incident("*.test").reason.startswith("expired on")


@pytest.mark.parametrize(
    ("rules", "channels"),
    [
        ("routes: [{match: {team: web}, notify: chat}, {match: {team: data}, notify: other}]", "chat other"),
        ("routes: [{match: {severity: critical}, notify: other}, {notify: chat}]", "chat"),
        ("routes: [{match: {severity: warning}, notify: [pager, other]}]", "other"),
        ("routes: [{match: {service: 'certificate/*'}, notify: pager}]", "chat pager"),
        ("routes: [{match: {service: ['certificate/x*', api]}, notify: [pager, other]}]", "chat other"),
        (f"routes: [{{match: {{team: '*'}}, notify: chat}}, {PAGED}]", "chat pager"),
        ("routes: [{match: {service: 'certificate/x*'}, notify: pager}]", "chat"),
        ("routes: [{match: {service: '!certificate/*'}, notify: other}]", "chat"),
        ("routes: [{match: {service: '*test*'}, notify: other}]", "chat"),
        ("escalation: {e: [{notify: pager}, {after: 5m, notify: other}]}\ndefaults: {alert: e}", "other"),
        (f"rotations: {{r: {ROTATION}}}\ndefaults: {{alert: [r, chat]}}", "chat"),
        ("defaults: {certificate_warning: false}", ""),
        ("defaults: {alert: pager}", "pager"),
        ("routes: [{match: {team: web}, notify: pager}, {match: {team: data}, notify: other}]", "other"),
    ],
)  # fmt: skip
def test_it_goes_where_the_warnings_of_its_services_go(rules: str, channels: str) -> None:
    assert Sites(FILE + rules).channels() == channels.split()


@pytest.mark.slow
@pytest.mark.parametrize(("fallback", "gets_it"), [("pager", False), ("other", True)])
def test_a_fallback_gets_it_unless_that_would_page(fallback: str, *, gets_it: bool) -> None:
    sites = Sites(
        FILE.replace("chat: json://chat.test", f"chat: {{url: json://chat.test, fallback: {fallback}}}")
    )
    sites.broken.add("chat")
    assert any("[EXPIRING]" in line for line in sites.run(400)) == gets_it


def test_a_team_whose_service_gets_the_certificate_later_is_warned_too() -> None:
    sites = Sites(FILE + "routes: [{match: {team: data}, notify: other}]")
    sites.show(NEW, at="api")
    assert sites.channels() == ["chat"]
    sites.acknowledge("*.test")
    sites.show(OLD, at="api")
    assert sites.channels(60) == ["other"]


@pytest.mark.parametrize(
    "keys", ["warn: cert.expires > 5d", "expect: cert.expires > 1d", "certificate_warning: false"]
)
def test_a_service_with_its_own_rule_is_left_to_that(keys: str) -> None:
    sites = Sites(FILE.replace("labels: {team: data}", keys))
    assert sites.run(40) == [WARNING.replace("api, ", "")]


def test_a_certificate_that_is_not_verified_has_no_warning() -> None:
    sites = Sites()
    sites.result["is_verified"] = False
    assert sites.run(40) == []


@pytest.mark.parametrize(
    ("label", "patterns", "is_muted"),
    [("team", ["web"], False), ("team", ["web", "data"], True), ("service", [OLD.subject], True)],
)
def test_a_silence_mutes_it_for_all_services_or_not_at_all(
    label: str, patterns: list, *, is_muted: bool
) -> None:
    sites = Sites()
    sites.mute(label, *patterns)
    assert sites.run(90) == ([] if is_muted else [WARNING])
    assert sites.run(30) == ([WARNING] if is_muted else [])


@pytest.mark.slow
@pytest.mark.parametrize("how", ["restart", "outage", "rejected", "other machine"])
def test_only_a_probe_that_sees_another_certificate_ends_it(how: str) -> None:
    sites = Sites()
    sites.run(40)
    if how == "restart":
        sites.watches = {peer: CertificateWatch() for peer in PEERS}
        sites.show()
        sites.result["opinion"] = Opinion.UNKNOWN
    elif how == "outage":
        sites.show()
        sites.result["opinion"] = Opinion.DOWN
    elif how == "rejected":
        sites.show(NEW)
        sites.result |= {"opinion": Opinion.DOWN, "is_verified": False}
    else:
        sites.show(NEW)
        sites.shown_to["b"] = OLD
    assert sites.run(300) == []
    sites.show(NEW)
    sites.shown_to.clear()
    sites.result |= {"opinion": Opinion.UP, "is_verified": True}
    assert sites.run(150) == [RENEWED]


def test_a_renewal_counts_while_the_service_answers_with_errors() -> None:
    sites = Sites()
    sites.run(40)
    sites.show(NEW)
    sites.result["opinion"] = Opinion.DOWN
    assert sites.run(150) == [RENEWED]


@pytest.mark.slow
def test_one_forgotten_machine_of_five_is_one_warning() -> None:
    sites = Sites(FILE, NEW, NEW, OLD, NEW, NEW)
    assert sites.run(900) == [WARNING]
    sites.show(NEW)
    assert sites.run(1_900) == [RENEWED]


@pytest.mark.slow
@pytest.mark.parametrize("dies_after_s", [0, 80])
def test_a_dead_peer_does_not_keep_it_open(dies_after_s: int) -> None:
    sites = Sites()
    sites.run(40)
    del sites.watches["c"]
    sites.show(NEW)
    sites.run(dies_after_s)
    sites.peers = ("a", "b")
    assert RENEWED not in sites.run(400)
    assert RENEWED in sites.run(260)


def test_a_peer_that_has_no_vote_for_a_moment_is_waited_for() -> None:
    sites = Sites(SHOP)
    sites.run(40)
    sites.show(NEW)
    sites.shown_to["b"] = OLD
    sites.run(600)
    sites.votes_of["b"] = {"shop": Vote(opinion=Opinion.UNKNOWN)}
    assert sites.run(90) == []


def test_a_peer_that_rejects_the_expired_certificate_keeps_it_open() -> None:
    sites = Sites(SHOP, issued(60))
    sites.run(40)
    del sites.watches["b"]
    sites.show(NEW)
    sites.votes_of["b"] = {"shop": Vote(opinion=Opinion.DOWN, kind=ResultKind.TLS, since_wall=WALL + 60)}
    assert RENEWED not in sites.run(700)


def test_a_peer_does_not_report_what_it_saw_before_it_was_cut_off() -> None:
    sites = Sites(SHOP)
    sites.run(40)
    cut_off = sites.watches.pop("c")
    later = Instant(wall=WALL + 1_000, boot=1_000)
    without = replace(sites.book.state, certificates=None)
    assert cut_off.report(without, replace(sites.settings, me="c"), later) is None


@pytest.mark.slow
@pytest.mark.parametrize(
    ("keys", "shown", "probes"),
    [
        ("", (NEW,), 5),
        ("confirm: {recheck: 1m}, ", (NEW,), 2),
        ("", (issued(11 * DAY_S), OLD), 1),
    ],
)
def test_rechecks_are_few_and_do_not_hurry_a_confirmation(keys: str, shown: tuple, probes: int) -> None:
    sites = Sites(SHOP.replace("url:", f"interval: 5m, {keys}url:"))
    sites.run(290)
    sites.show(*shown)
    sites.turns.clear()
    sites.run(100)
    assert sites.turns["a", "shop"] == probes


def test_a_host_that_is_no_longer_visited_has_not_been_renewed() -> None:
    sites = Sites(SHOP)
    sites.result["certificates"] = {"shop.test": (NEW,), "login.test": (OLD,)}
    sites.run(40)
    sites.result["certificates"] = {"shop.test": (NEW,)}
    assert sites.run(90) == ["chat: [CLOSED] certificate *.test"]
    assert dict(sites.last().facts)["Why"] == "no service with this warning uses it any more"


@pytest.mark.parametrize(
    "services",
    ["services: {db: 'tcp://db.test:1'}", JOBS, SERVICES + "defaults: {certificate_warning: false}"],
)
def test_what_is_no_longer_watched_has_not_been_renewed(services: str) -> None:
    sites = Sites()
    sites.run(40)
    sites.load(NOTIFY + services)
    assert sites.run(40) == ["chat: [CLOSED] certificate *.test"]
    assert "no longer monitored" in sites.last().summary


def test_a_renewal_at_one_service_is_none_for_another_that_is_no_longer_watched() -> None:
    sites = Sites()
    sites.run(40)
    sites.show(NEW, at="shop")
    sites.run(150)
    sites.load(FILE.replace("labels: {team: data}", "certificate_warning: false"))
    assert sites.run(60) == ["chat: [CLOSED] certificate *.test"]


def test_a_certificate_that_expires_sooner_is_no_renewal() -> None:
    sites = Sites()
    sites.run(40)
    sites.show(issued(2 * DAY_S))
    assert sorted(line.split()[1] for line in sites.run(150)) == ["[CLOSED]", "[EXPIRING]"]


def test_a_restarted_peer_that_does_not_get_as_far_as_a_redirect_ends_nothing() -> None:
    sites = Sites(SHOP)
    sites.result["certificates"] = {"shop.test": (NEW,), "login.test": (OLD,)}
    assert sites.channels() == ["chat"]
    sites.watches = {peer: CertificateWatch() for peer in PEERS}
    sites.result |= {"certificates": {"shop.test": (NEW,)}, "opinion": Opinion.DOWN}
    assert sites.run(300) == []


def test_a_degraded_service_that_moves_to_another_host_is_renewed() -> None:
    sites = Sites(SHOP)
    sites.result |= {"certificates": {"shop.test": (OLD,)}, "opinion": Opinion.DEGRADED}
    sites.run(40)
    sites.load(SHOP.replace("shop.test", "new.test"))
    sites.result["certificates"] = {"new.test": (NEW,)}
    assert sites.run(150) == [RENEWED]


def test_a_peer_that_cannot_reach_the_service_does_not_keep_it_open() -> None:
    sites = Sites(SHOP)
    sites.run(40)
    del sites.watches["c"]
    sites.votes_of["c"] = {"shop": Vote(opinion=Opinion.UNKNOWN, since_wall=WALL + 40)}
    sites.show(NEW)
    assert sites.run(500) == []
    assert RENEWED in sites.run(200)


def test_a_renamed_service_keeps_its_warning() -> None:
    sites = Sites(SHOP)
    sites.run(40)
    sites.load(SHOP.replace("shop: {", "store: {formerly: [shop], "))
    sites.shown = {"store": [OLD]}
    assert sites.run(90) == []
    assert sites.incident("*.test").reason.endswith("used by store")


def test_an_expired_certificate_that_is_no_longer_verified_has_no_warning() -> None:
    sites = Sites(SHOP, issued(60))
    sites.run(100)
    sites.result["is_verified"] = False
    assert sites.run(60) == ["chat: [CLOSED] certificate *.test"]


@pytest.mark.slow
@pytest.mark.parametrize(("shown", "messages"), [((NEW,), [RENEWED]), ((NEW, NEW, NEW, OLD), [])])
def test_a_long_interval_neither_delays_a_renewal_nor_hides_a_forgotten_machine(
    shown: tuple, messages: list
) -> None:
    sites = Sites(SHOP.replace("url:", "interval: 10m, url:"))
    sites.run(40)
    sites.show(*shown)
    assert sites.run(660) == messages


def test_it_mentions_whom_the_warnings_of_its_services_mention() -> None:
    route = "routes: [{match: {team: web}, notify: chat, mention: {warning: U0123ABCDEF}}]"
    sites = Sites(FILE.replace("json://chat.test", "'slack://xoxb-1-2-x/#ops'") + route)
    sites.run(40)
    assert sites.last().mentions == ("U0123ABCDEF",)


def test_dozens_of_certificates_are_one_alert_and_one_digest() -> None:
    services = "".join(f"  s{number}: https://s{number}.test\n" for number in range(45))
    sites = Sites(f"notify: {{chat: 'slack://xoxb-1-2-x/#ops'}}\nservices:\n{services}")
    sites.shown = {name: [issued(DAY_S * 5 + at, name=f"{name}.test")] for at, name in enumerate(sites.shown)}
    first, digest = sites.run(60)
    assert "[EXPIRING] certificate s" in first
    assert "[DIGEST] 44 alerts" in digest
    assert "EXPIRING (expires within 7 days, on " in sites.last().groups[0].lines[0]
