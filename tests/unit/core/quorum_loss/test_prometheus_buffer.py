"""Posted alerts without a majority: what receivers get before, during and after its loss."""

from __future__ import annotations

from itertools import count, pairwise
from pathlib import Path
from secrets import token_hex

import pytest
from msgspec import json
from msgspec.structs import replace
from support.core.alerter import Alerter
from support.core.builders import WALL, settings

from watchtower.core.alerting.context import Context
from watchtower.core.commands import PutAlerts
from watchtower.core.ledger.prometheus import ALERTS_MAX
from watchtower.core.model import Instant, Matcher, Opinion, Silence, SilenceKind, State, Vote
from watchtower.core.quorum_loss.prometheus_buffer import AlertBuffer
from watchtower.core.quorum_loss.sender import QuorumLossSender
from watchtower.core.records.prometheus import Alert, alert_subject, fingerprint
from watchtower.core.status import ClusterStatus, OwnVotes, PeerState
from watchtower.notify.messages.quorum_loss import describe
from watchtower.notify.providers.webhook import webhook_body
from watchtower.peer.other_peers import ANSWER_BYTES_MAX
from watchtower.peer.seal import Posted, Seal

pytestmark = pytest.mark.slow

ALONE = ClusterStatus(links={"b": False, "c": False}, had_quorum=True)
WELL = ClusterStatus(leader="b", links={"b": True, "c": True}, had_quorum=True)
FILE = """
notify:
  switch: json://switch.test
  chat: json://chat.test
  hook: {url: 'json://hook.test', format: alertmanager}
routes:
  - {match: {alertname: Watchdog}, notify: switch, repeat: 20s}
  - {match: {team: chat}, notify: chat}
  - {match: {team: each}, notify: chat, group_by: ['...']}
  - {match: {team: plain}, notify: hook}
  - {match: {team: endless}, notify: hook, resolved: false}
  - {match: {team: none}, notify: []}
  - {notify: hook, group_by: [team], group_wait: 20s, group_interval: 100s}
inhibitions:
  - {source: {alertname: Cause}, target: {alertname: Effect}}
"""


def alerts(*names: str, at_s: float = 0, lasts_s: float = 9_999, **labels: str) -> dict[str, Alert]:
    """A request with an alert of each name."""
    times = {"starts_wall": WALL + at_s, "ends_wall": WALL + at_s + lasts_s, "received_wall": WALL + at_s}
    made = (Alert(labels={"alertname": name, **labels}, **times) for name in names)
    return {alert_subject(one, fingerprint(one.labels)): one for one in made}


class Peers(Alerter):
    """The alerter, and the peers in `losses`, which reach each other and those in `others` over HTTP."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, FILE)
        self.new_id = map(str, count()).__next__
        self.losses = {name: QuorumLossSender(name, self.new_id) for name in "bc"}
        self.others: dict[str, PeerState] = {}
        self.own = OwnVotes()

    def see(self, *, down: str = "", up: str = "") -> None:
        """The peers' own probes find these services, one for each letter, down and up."""
        vote = Vote(opinion=Opinion.DOWN, text="refused", since_wall=WALL + self.now_s)
        self.own = OwnVotes(down=dict.fromkeys(down, vote), up=frozenset(up))

    def keep(self, *names: str, to: str = "bc", lasts_s: float = 9_999, **labels: str) -> None:
        """Like `post`, with a 503 from these peers."""
        for peer in to:
            sent = alerts(*names, at_s=self.now_s, lasts_s=lasts_s, **labels)
            assert self.losses[peer].posted.receive(sent, self.book.state, WALL + self.now_s)

    def live(self, end_s: float, status: ClusterStatus = ALONE) -> Peers:
        """Let time pass."""
        while self.now_s < end_s:
            for name in self.losses:
                self._step(name, status, Instant(wall=WALL + self.now_s, boot=self.now_s))
            if status.has_quorum:
                self.until(self.now_s + 1)
            else:
                self.view = replace(self.view, alone_boot=self.now_s)
                self.now_s += 1
        return self

    def _step(self, name: str, status: ClusterStatus, now: Instant) -> None:
        loss, book = self.losses[name], self.book
        for one in loss.step(Context(book.state, self.settings, self.view, now), status, self.own):
            self.got.append(
                (now.boot, one.channels[0], describe(one, self.settings, now.wall, may_repeat=False))
            )
            loss.sending.record_outcome(one, one.channels[0], now)
        if loss.start_poll_if_due(now):
            answers = {peer: other.answer() for peer, other in self.losses.items() if peer != name}
            loss.on_answers(answers | self.others, now)
        if unwritten := loss.unwritten(book.state, now):
            book.must(name, PutAlerts(alerts=unwritten))
        if retraction := loss.retraction(now):
            book.do(name, retraction)

    def read(self) -> list[str]:
        """The subject lines in the chat, without those about the majority."""
        return [
            one.subject.removesuffix(" - test")
            for one in self.messages("chat")
            if "majority" not in one.subject
        ]


@pytest.fixture
def peers(tmp_path: Path) -> Peers:
    return Peers(tmp_path)


@pytest.mark.parametrize("severity", ["critical", "warning", "info"])
@pytest.mark.parametrize("to", ["b", "c", "bc"])
def test_an_alert_and_its_recovery_are_sent_once(peers: Peers, severity: str, to: str) -> None:
    """It is posted once, before `after`. One peer gets the recovery, and the other's copy stays quiet."""
    peers.keep("A", to=to, team="chat", severity=severity)
    peers.live(60).keep("A", to="c", team="chat", severity=severity, lasts_s=0)
    peers.live(100).live(200, WELL)
    assert peers.read() == ["[FIRING] A (reported by Prometheus), unconfirmed", "[RESOLVED] A, unconfirmed"]
    assert peers.messages("chat")[1].severity == severity
    assert all(one.is_idle for one in peers.losses.values())


@pytest.mark.parametrize("back_s", [25, 37, 45, 200])
def test_an_alert_that_ends_before_any_peer_may_send_is_summarized_once(peers: Peers, back_s: int) -> None:
    peers.live(10, WELL).keep("A", team="chat")
    peers.live(13).keep("A", team="chat", lasts_s=0)
    peers.live(back_s).live(300, WELL)
    assert peers.read() == ["[MISSED] 1 outage ended before its alert was sent, 1/3 peers, unconfirmed"]
    assert all(one.is_idle for one in peers.losses.values())


@pytest.mark.parametrize("names", ["A", "AB"])
@pytest.mark.parametrize(("lasts_s", "states"), [(5, ["MISSED"]), (60, ["FIRING", "EXPIRED"])])
def test_no_message_shows_a_secret_in_a_label(
    peers: Peers, names: str, lasts_s: int, states: list[str]
) -> None:
    """This one is stored as it was sent."""
    peers.keep(*names, team="chat", url="http://a/?key=hunter2", lasts_s=lasts_s)
    messages = peers.live(200).messages("chat")[1:]
    assert [one.state for one in messages] == states
    assert "hunter2" not in str([webhook_body(one) for one in messages])


def test_such_a_summary_outlasts_a_restart(peers: Peers) -> None:
    """Nobody else knows of the alert."""
    del peers.losses["c"]
    peers.keep("A", to="b", team="plain")
    peers.live(5).keep("A", to="b", team="plain", lasts_s=0)
    old = peers.live(10).losses["b"]
    peers.losses["b"] = QuorumLossSender("b", peers.new_id, old.alerts, unsent=old.unsent)
    peers.losses["b"].posted.learn(old.posted.kept, State(), WALL + 10)
    assert peers.live(200).received() == ["70 -A"]


def test_such_a_summary_respects_waits_disabled_recoveries_and_inhibitions(peers: Peers) -> None:
    """Alertmanager's JSON has a message for each group, and none waits for another."""
    peers.keep("PastTheWait", lasts_s=25)
    peers.keep("WithinTheWait", lasts_s=15)
    peers.keep("Declined", team="endless", lasts_s=15)
    peers.keep("Cause", "Effect", "Watchdog", team="plain", lasts_s=15)
    assert sorted(peers.live(200).received()) == ["30 -Cause", "30 -PastTheWait"]
    assert peers.read() == []


def test_what_a_majority_out_of_reach_has_sent_is_not_summarized(peers: Peers) -> None:
    """Its ledger arrives before this peer may send."""
    peers.keep("A", team="plain")
    peers.live(5).keep("A", team="plain", lasts_s=0)
    peers.live(10).post("A", team="plain", age_s=10)
    peers.until(15).post("A", team="plain", lasts_s=0)
    assert peers.until(20).live(200, WELL).received() == ["10 A", "15 -A"]


def test_a_majority_within_reach_is_left_to_send(peers: Peers) -> None:
    """What was posted only here is written later."""
    peers.others = {"a": PeerState(has_quorum=True)}
    del peers.losses["c"]
    peers.keep("A", "Watchdog", to="b", team="plain")
    assert peers.live(100).received() == peers.messages("switch") == []
    assert peers.live(110, WELL).received() == ["100 A"]


def test_a_peer_of_the_previous_release_is_not_waited_for(peers: Peers) -> None:
    """It is the first by name, and sends the notice."""
    peers.others = {"a": PeerState(has_quorum=False, can_notify=True)}
    peers.keep("A", team="plain", severity="info")
    assert (peers.live(100).received(), peers.messages("chat")) == (["30 A"], [])


def test_what_the_ledger_has_sent_is_ended_and_neither_repeated_nor_reopened(peers: Peers) -> None:
    """The majority returns before any resend."""
    peers.post("Ends", "Expires", "Lasts", lasts_s=100, team="chat", severity="warning")
    peers.live(30, WELL).live(70).got.clear()
    peers.keep("Ends", lasts_s=0, team="chat", severity="warning")
    peers.keep("Lasts", team="chat", severity="warning")
    peers.live(150).live(400, WELL)
    assert peers.read() == ["[RESOLVED] Ends, unconfirmed", "[EXPIRED] Expires, unconfirmed"]
    assert [peers.incident(one).is_open for one in ("Ends", "Expires", "Lasts")] == [False, False, True]


def test_an_old_copy_does_not_reopen_what_the_majority_has_ended(peers: Peers) -> None:
    """This holds even if the ledger has deleted the alert since."""
    peers.keep("A", team="plain")
    peers.post("A", team="plain")
    peers.until(50).post("A", team="plain", lasts_s=0)
    assert not peers.until(3_800).book.state.alerts
    assert peers.live(3_850, WELL).received() == ["0 A", "50 -A"]


def test_a_peer_that_returns_late_does_not_reopen_what_another_has_ended(peers: Peers) -> None:
    """The ledger has never had the alert."""
    peers.keep("A", team="plain")
    late = peers.live(50).losses.pop("c")
    peers.keep("A", to="b", team="plain", lasts_s=0)
    peers.live(70).live(200, WELL).losses["c"] = late
    assert [one for one in peers.live(250, WELL).received() if "A" in one] == ["30 A", "50 -A"]


def test_muted_alerts_are_not_sent_until_their_reason_ends(peers: Peers) -> None:
    """The source of the inhibition has no route, and is known to the other peer."""
    matchers = (Matcher(label="alertname", patterns=("Silent",)),)
    silence = Silence(
        id="s",
        kind=SilenceKind.SILENCE,
        created_wall=WALL,
        matchers=matchers,
        starts_wall=WALL,
        ends_wall=WALL + 80,
        author="",
        reason="",
    )
    peers.book.state = replace(peers.book.state, silences={"s": silence})
    peers.live(10).keep("Cause", to="c", team="none", lasts_s=110)
    peers.keep("Effect", "Silent", team="plain")
    peers.live(150)
    assert peers.received() == ["80 Silent", "120 Effect"]


def test_a_group_keeps_its_key_and_its_times(peers: Peers) -> None:
    """B waits in the ledger when the majority goes. Nothing is copied to the primary channel."""
    peers.post("A")
    peers.live(40, WELL).post("B")
    peers.live(50, WELL).live(90).keep("C")
    peers.keep("Other", team="db")
    peers.keep("Brief", team="web", lasts_s=10)
    peers.live(150).keep("A", lasts_s=0)
    peers.live(250).keep("B", "C", lasts_s=0)
    assert peers.live(350).received() == ["20 A", "110 Other", "120 A B C", "220 B C -A", "320 -B -C"]
    first, _, *later = peers.bodies()
    assert [one["status"] for one in later] == ["firing", "firing", "resolved"]
    assert ({one["groupKey"] for one in later}, peers.read()) == ({first["groupKey"]}, [])


def test_a_recovery_and_an_alert_of_one_interval_share_a_message(peers: Peers) -> None:
    """It has the whole group, so a second one would say nothing new."""
    peers.keep("A")
    peers.live(50).keep("A", lasts_s=0)
    peers.keep("B")
    peers.live(150).keep("B", lasts_s=0)
    assert peers.live(350).received() == ["30 A", "130 B -A", "230 -B"]


def test_a_group_is_not_resolved_while_a_service_waits_for_its_alert(peers: Peers) -> None:
    peers.load(FILE + "services: {x: 'tcp://x.test:1', y: 'tcp://y.test:1'}")
    peers.see(down="x")
    peers.live(70).see(down="y", up="x")
    peers.live(170).see(up="xy")
    bodies = peers.live(350).bodies()
    assert [{one["labels"]["service"]: one["status"] for one in body["alerts"]} for body in bodies] == [
        {"x": "firing"},
        {"x": "resolved", "y": "firing"},
        {"y": "resolved"},
    ]


def test_a_service_joins_the_recovery_of_a_posted_alert(peers: Peers) -> None:
    """It is recorded as a service, or older releases would not learn of its alert."""
    peers.load(FILE + "services: {x: 'tcp://x.test:1'}")
    peers.keep("A")
    peers.live(50).keep("A", lasts_s=0)
    peers.see(down="x")
    assert [body["status"] for body in peers.live(150).bodies()] == ["firing", "firing"]
    (record,) = (one for one in peers.losses["b"].alerts if one.taken_by == "hook" and one.subjects)
    assert (record.subjects, record.has_posted) == (("x",), False)


def test_the_ledger_takes_a_group_over_before_its_next_interval(peers: Peers) -> None:
    """Otherwise both would report a recovery in that time."""
    peers.post("A")
    peers.live(40, WELL).live(50).keep("B")
    peers.live(130).live(160, WELL).got.clear()
    peers.post("B", lasts_s=0)
    assert peers.live(400, WELL).received() == ["230 A -B"]


def test_the_next_sender_goes_on_with_a_group(peers: Peers) -> None:
    """It has learned both the alert and when that was sent."""
    peers.keep("A", to="b")
    del peers.live(50).losses["b"]
    peers.keep("B", to="c")
    assert peers.live(200).received() == ["30 A", "130 A B"]


def test_an_alert_fires_again_after_an_unsent_recovery(peers: Peers) -> None:
    peers.post("A", team="endless")
    peers.live(10, WELL)
    for at_s in (50, 110):
        peers.live(at_s).keep("A", team="endless", lasts_s=0)
        peers.live(at_s + 40).keep("A", team="endless")
    assert peers.live(180).received() == ["0 A", "90 A", "150 A"]


def test_a_switch_is_fed_while_its_alert_is_posted_and_gets_nothing_else(peers: Peers) -> None:
    """It is the first channel, and its alert is critical."""
    peers.post("Watchdog", lasts_s=50)
    peers.live(25, WELL).live(35).keep("Watchdog", lasts_s=40)
    peers.live(200).live(300, WELL)
    fed_s = [at_s // 5 * 5 for at_s, name, _ in peers.got if name == "switch"]
    assert fed_s == [0, 20, 40, 40, 60, 60, 80, 80], "by the alerter, then by both peers"
    assert (peers.read(), len(peers.messages("chat"))) == ([], 2)


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("back_s", [70, 105, 300])
def test_a_switch_has_no_long_gap(peers: Peers, back_s: int, is_stored: bool) -> None:
    """Its group does not wait again when the majority returns."""
    peers.load(FILE.replace("repeat: 20s", "repeat: 20s, group_by: [team], group_wait: 40s"))
    peers.post(*["Watchdog"] * is_stored)
    peers.live(55, WELL).keep("Watchdog")
    peers.live(back_s).live(400, WELL)
    fed_s = [at_s for at_s, name, _ in peers.got if name == "switch"]
    assert max(later - at_s for at_s, later in pairwise([*fed_s, 400])) <= 25


def test_a_switch_is_not_left_to_the_sender(peers: Peers) -> None:
    """The sender may be unable to reach it."""
    del peers.losses["c"]
    peers.others = {"a": PeerState(has_quorum=False, can_notify=True, kept={})}
    peers.keep("Watchdog", to="b")
    assert len(peers.live(95).messages("switch")) == 5


def test_a_restarted_peer_waits_for_the_resends_that_it_has_missed(peers: Peers) -> None:
    """Meanwhile nothing expires, the inhibition holds, and the switch is not fed."""
    del peers.losses["c"]
    peers.keep("Cause", "Effect", "Watchdog", to="b", team="plain", lasts_s=60)
    old = peers.live(55).losses["b"]
    saved = json.decode(json.encode(Posted(alerts=old.alerts, kept=old.posted.kept)), type=Posted)
    peers.losses["b"] = QuorumLossSender("b", peers.new_id, saved.alerts, stepped_wall=WALL + 55)
    peers.losses["b"].posted.learn(saved.kept, State(), WALL + 60)
    peers.now_s, peers.got = 60, []
    assert (peers.live(150).received(), peers.messages("switch")) == (["120 -Cause"], [])
    assert peers.bodies()[0]["alerts"][0]["expired"]


def test_people_get_many_groups_in_one_message(peers: Peers) -> None:
    """A message for each would take too long, and flood them."""
    peers.keep(*(f"A{number}" for number in range(50)), team="each")
    assert peers.live(60).read() == ["[FIRING] A0 (reported by Prometheus) and 49 more, unconfirmed"]


def test_at_the_limit_known_alerts_go_on_and_ended_ones_make_room() -> None:
    kept, state = AlertBuffer(), State()
    assert kept.receive(alerts(*map(str, range(ALERTS_MAX))), state, WALL)
    assert not kept.receive(alerts("New"), state, WALL)
    assert kept.receive(alerts("0", at_s=5, lasts_s=0), state, WALL + 5)
    assert kept.receive(alerts("New", at_s=6), state, WALL + 6)
    assert sum(not one.is_resolved for one in kept.kept.values()) == ALERTS_MAX


def test_too_many_alerts_for_an_answer_leave_the_critical_ones_in_it() -> None:
    """A longer answer would be ignored, and two peers would send."""
    seal, critical = Seal(settings().cluster), alerts("A")
    mild = alerts(*(token_hex(900) for _ in range(2_000)), severity="info")
    token = seal.encrypt_posted(Posted(kept=mild | critical))
    assert len(token) < ANSWER_BYTES_MAX / 8
    assert critical.items() <= seal.decrypt_posted(token).kept.items()
    assert seal.decrypt_posted("not a token") == Posted()
