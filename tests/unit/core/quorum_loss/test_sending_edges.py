"""The rules by which messages are made and their results are followed, one at a time."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.core.builders import down
from support.core.lone_peer import ALONE, WELL
from support.core.loss_steps import (
    DISK,
    EARLY,
    LOAD,
    REMOVED,
    SECOND,
    STABLE,
    STRANDED,
    Scene,
    agreed,
    at,
    routed,
)
from support.core.records import item, ledger, record

from watchtower.core.model import Level, Stage
from watchtower.core.quorum_loss.missed import MissedOutages
from watchtower.core.quorum_loss.recoveries import SentRecoveries
from watchtower.core.quorum_loss.sending import Sending
from watchtower.core.settings import CLUSTER_SUBJECT
from watchtower.core.status import Content, Outgoing, PeerState, Recovery, Unsent

NOTICED = record(id="notice", subjects=(CLUSTER_SUBJECT,), at_wall=80)
PAGED = record(channel="pager", taken_by="pager")
IN_DOUBT = record(taken_by="", maybe_delivered=("chat",))
UP = {"held": {"web": agreed(), "db": agreed()}}


class Peer(Scene):
    """By default, the notice of the loss has been sent."""

    def __init__(self, *alerts, notices=(NOTICED,), unsent=(), recoveries=(), **position) -> None:
        super().__init__(*notices, *alerts, **position)
        self.unsent, self.recoveries = MissedOutages(unsent), SentRecoveries(recoveries)
        self.sending = Sending(self.records, self.turns, self.recoveries, self.unsent)

    def begin(self, wall=100, fails=(), **own) -> tuple[Outgoing, ...]:
        """The messages of one step. They stay in flight."""
        self.recoveries.follow_clock(at(wall))
        return self.sending.messages(self.step(wall, fails, **own))

    def send(self, wall=100, fails=(), *, taken_by=None, **own) -> tuple[Outgoing, ...]:
        """The messages of one step, each accepted by its first channel or by `taken_by`."""
        messages = self.begin(wall, fails, **own)
        for message in messages:
            self.sending.record_outcome(
                message, message.channels[0] if taken_by is None else taken_by, at(wall)
            )
        assert not self.records.illegal_move
        return messages

    def miss(self, channel: str, *subjects: str) -> Peer:
        for subject in subjects:
            self.unsent.wait(subject, channel, (80, 90))
            self.unsent.end(subject, channel, channel)
        return self


def named(messages) -> list[tuple[str, ...]]:
    return [(message.channels[0], *message.subjects) for message in messages]


def retried(message: Outgoing) -> tuple[str, ...]:
    """The channels on which the message has `may_repeat`."""
    return tuple(filter(message.is_retry, ("chat", "mail", "pager")))


# Attempts


def test_the_pauses_between_attempts_grow_to_a_minute() -> None:
    peer = Peer(notices=())
    assert [wall for wall in range(100, 300, 5) if peer.send(wall, taken_by="")] == [
        100,
        105,
        115,
        135,
        175,
        235,
        295,
    ]


@pytest.mark.parametrize(
    ("alerts", "arguments", "own", "refused"),
    [
        ([], {"notices": ()}, {}, [True, True]),
        ([], {}, {"fails": ["web"]}, [False, True]),
        ([record()], {"settings": routed("notify: mail")}, {"fails": ["web"]}, [False, False]),
        ([record()], {}, {"up": ["web"]}, [False, False]),
    ],
    ids=["notice", "alert", "alert on another channel", "recovery"],
)
def test_which_failures_show_that_the_peer_reaches_no_channel(alerts, arguments, own, refused) -> None:
    peer = Peer(*alerts, **arguments)
    for wall, is_refused in zip((100, 105), refused, strict=True):
        assert peer.send(wall, taken_by="", **own)
        assert peer.turns.is_notice_undelivered is is_refused
    assert peer.send(115, **own)
    assert not peer.turns.is_notice_undelivered


@pytest.mark.parametrize(
    ("alerts", "own"),
    [([], {"fails": ["web"]}), ([record()], {"up": ["web"]})],
    ids=["alert", "recovery"],
)
@pytest.mark.parametrize("perhaps", [(), ("chat",), ("mail",)])
def test_a_message_is_a_retry_only_where_an_attempt_may_have_arrived(alerts, own, perhaps) -> None:
    peer = Peer(*alerts)
    (first,) = peer.begin(**own)
    assert retried(first) == ()
    peer.sending.record_outcome(first, "", at(100), perhaps)
    (second,) = peer.begin(105, **own)
    assert (second.id, retried(second)) == (first.id, perhaps)


def test_an_alert_is_no_retry_where_another_alert_of_its_outage_may_be() -> None:
    peer = Peer(replace(IN_DOUBT, channel="mail"))
    (message,) = (one for one in peer.begin(fails=["web"]) if one.channels[0] == "chat")
    assert retried(message) == ()


@pytest.mark.parametrize(("up", "channels"), [(["web"], ("chat",)), (["web", "db"], ()), (["db"], ())])
def test_a_recovery_is_a_retry_only_with_the_same_subjects(up, channels) -> None:
    peer = Peer(record(subjects=("web", "db")))
    (first,) = peer.begin(up=["web"])
    peer.sending.record_outcome(first, "", at(100), ("chat",))
    (second,) = peer.begin(105, up=up)
    assert (retried(second), second.may_have_arrived("chat")) == (channels, True)


@pytest.mark.parametrize(("in_doubt", "channels"), [(["web"], ()), (["web", "db"], ("chat",))])
def test_an_attempt_that_certainly_failed_does_not_decide_what_is_a_retry(in_doubt, channels) -> None:
    peer = Peer(record(subjects=("web", "db")))
    for wall, up, perhaps in ((100, in_doubt, ("chat",)), (105, ["web", "db"], ())):
        (attempt,) = peer.begin(wall, up=up)
        peer.sending.record_outcome(attempt, "", at(wall), perhaps)
    assert retried(peer.begin(115, up=["web", "db"])[0]) == channels


@pytest.mark.parametrize(("subjects", "channels"), [(("web",), ("chat",)), (("web", "db"), ())])
def test_the_recovery_of_another_process_is_known_only_for_one_subject(subjects, channels) -> None:
    peer = Peer(record(subjects=subjects, maybe_delivered=("chat",)))
    assert retried(peer.begin(up=["web"])[0]) == channels


def test_a_recovery_that_has_gained_an_alert_is_no_retry() -> None:
    """A program that drops repeats would never learn that db has recovered."""
    peer = Peer(record(), record(id="d", subjects=("db",)))
    (first,) = peer.begin(up=["web"])
    peer.sending.record_outcome(first, "", at(100), ("chat",))
    (second,) = peer.begin(105, up=["web", "db"])
    assert (second.subjects, retried(second)) == (("web", "db"), ())


@pytest.mark.parametrize(("alert", "saved"), [(record(), (Recovery("web", "chat", 100),)), (PAGED, ())])
def test_a_recovery_in_doubt_is_remembered_unless_it_closes_a_page(alert, saved) -> None:
    peer = Peer(alert)
    (message,) = peer.begin(up=["web"])
    assert peer.recoveries.saved == saved
    peer.sending.record_outcome(message, "", at(100), (alert.channel,))
    assert peer.recoveries.saved == saved
    assert peer.begin(105, up=["web"])[0].is_retry(alert.channel)


def test_an_accepted_recovery_is_remembered() -> None:
    peer = Peer(record())
    peer.send(up=["web"])
    assert peer.recoveries.saved == (Recovery("web", "chat", 100),)


def test_a_success_resets_the_pauses() -> None:
    peer = Peer(notices=())
    peer.send(100, taken_by="")
    peer.send(105)
    peer.send(106, ["web"], taken_by="")
    assert named(peer.begin(111, ["web"])) == [("chat", "web")]
    assert [alert.maybe_delivered for alert in peer.records.unaccepted] == [("chat",)]


# Alerts


@pytest.mark.parametrize(
    ("position", "fails", "is_kept"), [({}, [], False), ({}, ["web"], True), (SECOND, [], True)]
)
def test_an_alert_that_is_no_longer_due_is_dropped_unless_its_sender_is_there(
    position, fails, is_kept
) -> None:
    peer = Peer(IN_DOUBT, **position)
    peer.sending.drop_obsolete(peer.step(fails=fails))
    assert peer.records.unaccepted == [IN_DOUBT] * is_kept


def test_an_alert_in_doubt_is_repeated_unchanged() -> None:
    other = replace(IN_DOUBT, id="other", channel="mail")
    (message,) = Peer(other, IN_DOUBT).begin(fails=["web", "db"])
    assert (message.id, message.seen) == ("m", {"web": down(90)})


def test_a_notice_says_what_is_left_to_others_and_that_the_majority_flaps() -> None:
    (notice,) = Peer(notices=[replace(NOTICED, subjects=(), is_notice=True)], **STRANDED).begin()
    assert (notice.elsewhere, notice.stranded, notice.is_unstable) == (("a",), ("web",), True)
    assert notice.alerts[0].is_partial


@pytest.mark.parametrize(
    ("subject", "own", "is_cut_off"),
    [
        ("web", {}, False),
        ("web", {"is_cut_off": True}, True),
        ("web", {"is_cut_off": True, "seen_by": {"web": "c"}}, False),
        (DISK, {"is_cut_off": True}, False),
    ],
)
def test_isolation_casts_doubt_only_on_the_peers_own_probes(subject, own, is_cut_off) -> None:
    assert Peer().begin(fails=[subject], **own)[0].is_cut_off is is_cut_off


def test_an_isolated_peer_does_not_hold_back_prometheus_alerts() -> None:
    peer = Peer(notices=())
    peer.send()
    assert named(peer.begin(101, ["web", DISK], is_cut_off=True)) == [("chat", DISK)]


def test_an_alert_that_a_last_resort_has_is_retried_only_on_its_own_channel() -> None:
    (message,) = Peer(record(taken_by="mail")).begin(fails=["web"])
    assert (message.channels, retried(message)) == (("chat",), ())


def test_that_retry_does_not_count_as_another_of_the_first_three_messages() -> None:
    peer = Peer()
    peer.send(100, [DISK], taken_by="mail")
    assert named(peer.send(100, [DISK])) == [("chat", DISK)]
    assert [len(peer.send(100, [f"alert/Load/{number}"])) for number in range(3)] == [1, 1, 0]


def test_it_is_retried_there_even_if_the_primary_channel_has_changed() -> None:
    peer = Peer(record(channel="hook"), settings=routed("notify: hook"))
    assert named(peer.begin(fails=["web"])) == [("hook", "web")]


def test_a_busy_channel_holds_back_no_other() -> None:
    peer = Peer(notices=(), settings=routed("notify: mail"))
    assert named(peer.begin(fails=["web"])) == [("chat", CLUSTER_SUBJECT), ("mail", "web")]


def test_an_escalation_continues_the_thread_of_its_first_alert() -> None:
    first = record(id="first", channel="mail", taken_by="mail", at_wall=80)
    messages = Peer(record(), first, settings=routed("notify: steps")).begin(fails=["web"])
    assert [(one.alerts[0].step, one.thread) for one in messages if one.channels[0] == "mail"] == [
        (1, first.thread)
    ]


def test_only_a_pager_gets_new_alerts_before_recoveries() -> None:
    peer = Peer(record(id="read"), PAGED, settings=routed("notify: pager"))
    assert named(peer.begin(fails=["db"], up=["web"])) == [("pager", "db"), ("chat", "web")]


def test_after_three_alerts_one_is_sent_a_minute_but_groups_are_not_held_back() -> None:
    peer = Peer(settings=routed("match: {service: web}, notify: chat, group_by: []", "notify: chat"))
    assert [len(peer.send(100, [f"alert/Disk/{number}"])) for number in range(4)] == [1, 1, 1, 0]
    assert named(peer.send(159, ["db", "web"])) == [("chat", "web")]
    assert named(peer.send(160, ["db", "web"])) == [("chat", "db")]


def test_messages_about_single_groups_are_counted_by_themselves() -> None:
    peer = Peer(settings=routed("notify: chat, group_by: ['...']"))
    assert [peer.send(100, [f"alert/Disk/{number}"])[0].is_apart for number in range(11)] == [True] * 10 + [
        False
    ]


# Recoveries


@pytest.mark.parametrize("alert", [record(), PAGED])
@pytest.mark.parametrize("status", [ALONE, WELL])
def test_a_recovery_is_confirmed_by_a_majority_and_first_tries_only_its_channel(alert, status) -> None:
    peer = Peer(alert, notices=[NOTICED] * (status is ALONE), status=status, **UP)
    (end,) = peer.begin(up=["web"])
    assert (end.content, end.channels, end.subjects) == (Content.RESOLVED, (alert.channel,), ("web",))
    assert (end.is_confirmed, retried(end), end.is_apart) == (status.has_quorum, (), False)


@pytest.mark.parametrize(("up", "closed"), [([], []), (["db"], [(("pager",), ("web",))])])
def test_a_page_is_closed_once_each_subject_is_up_or_taken_over(up, closed) -> None:
    held = {name: agreed(Level.UP if name in up else Level.DOWN) for name in ("web", "db")}
    page, settings = replace(PAGED, subjects=("web", "db")), routed("notify: chat", primary="pager")
    peer = Peer(page, notices=(), **STABLE, settings=settings, held=held, state=ledger(item(channel="pager")))
    assert [(end.channels, end.goes_on) for end in peer.begin()] == closed


@pytest.mark.parametrize(("alert", "subjects"), [(record(), ("web", "db")), (PAGED, ("web",))])
def test_a_removed_peer_closes_its_alerts_together_and_its_pages_singly(alert, subjects) -> None:
    (end,) = Peer(replace(alert, by="b"), replace(alert, by="b", id="d", subjects=("db",)), **REMOVED).begin()
    assert (end.content, end.channels, end.is_removed) == (Content.RESOLVED, (alert.channel,), True)
    assert end.subjects == end.goes_on == subjects


def test_a_recovery_in_flight_holds_back_no_other_channel() -> None:
    peer = Peer(record(id="d", subjects=("db",)), PAGED)
    assert named(peer.begin(up=["db"])) == [("chat", "db")]
    assert named(peer.begin(101, up=["db", "web"])) == [("pager", "web")]


@pytest.mark.parametrize(
    ("status", "may_cross", "waits"), [(WELL, True, True), (WELL, False, False), (ALONE, True, False)]
)
@pytest.mark.parametrize(
    "state", [ledger(item(stage=Stage.CLAIMED), closed_wall=90), ledger(item())], ids=["claimed", "open"]
)
def test_with_a_majority_a_recovery_does_not_cross_an_alert_again(state, status, may_cross, waits) -> None:
    (end,) = Peer(
        record(may_cross=may_cross, subjects=("web",)),
        record(id="d", subjects=("db",)),
        state=state,
        status=status,
        **UP,
    ).begin(up=["web", "db"])
    assert ("web" not in end.subjects) is waits


def test_a_recovery_is_left_only_to_a_peer_that_knows_the_alert() -> None:
    answers = {"a": PeerState(has_quorum=False, can_notify=True, alerts=(record(),))}
    (end,) = Peer(record(), record(id="d", subjects=("db",)), answers=answers).begin(up=["web", "db"])
    assert end.subjects == ("db",)


def test_services_and_prometheus_alerts_have_separate_recoveries() -> None:
    peer = Peer(record(), record(id="p", subjects=(DISK,)))
    assert [named(peer.send(wall, up=["web", DISK])) for wall in (100, 101)] == [
        [("chat", "web")],
        [("chat", DISK)],
    ]


def test_a_shared_page_is_not_closed_again_before_the_retraction() -> None:
    """The majority may have opened it for an outage that this peer does not know of."""
    closed = replace(PAGED, key="digest-1", subjects=(), replaces=("n",))
    again = replace(PAGED, id="m-again-1", key="digest-1")
    assert not Peer(closed, again).begin(up=["web"])
    assert named(Peer(again).begin(up=["web"])) == [("pager", "web")]


def test_a_fallback_gets_each_recovery_once() -> None:
    peer = Peer(record(subjects=("web", "db")))
    peer.send(100, up=["web"], taken_by="")
    peer.send(105, up=["web"], taken_by="mail")
    assert named(peer.send(115, up=["web", "db"], taken_by="mail")) == [("chat", "db")]
    (end,) = peer.send(135, up=["web", "db"])
    assert (end.channels, end.subjects) == (("chat",), ("web", "db"))


def test_the_recovery_of_a_group_waits_for_its_interval_and_lists_what_fires() -> None:
    peer = Peer(settings=routed("notify: hook, group_by: [], group_interval: 20s"))
    old, new = LOAD, "alert/New/3"
    peer.send(100, [DISK, old])
    assert peer.send(101, [old, new], up=[DISK]) == ()
    (end,) = peer.send(120, [old, new], up=[DISK])
    assert (end.subjects, end.news, end.is_apart) == ((DISK,), (new,), True)
    assert [one.service for one in end.rest] == [old, new]


@pytest.mark.parametrize(
    ("taken_by", "perhaps", "is_listed"),
    [
        ("hook", (), True),
        ("", ("hook",), True),
        ("mail", ("hook",), True),
        ("mail", (), False),
        ("", (), False),
    ],
)
def test_a_channel_that_may_show_a_listed_alert_is_owed_its_recovery(taken_by, perhaps, is_listed) -> None:
    peer = Peer(settings=routed("notify: hook, group_by: [], group_interval: 20s"))
    peer.send(100, [DISK])
    assert peer.send(101, [DISK, LOAD]) == ()
    (second,) = peer.begin(130, [DISK, LOAD])
    peer.sending.record_outcome(second, taken_by, at(131), perhaps)
    about_disk = [(one.taken_by, one.at_wall) for one in peer.records if one.subjects == (DISK,)]
    assert about_disk == [("hook", 100), ("hook", 131)][: 1 + is_listed]


# Summaries and dead man's switches


@pytest.mark.parametrize(
    ("channel", "alerts", "position", "waits"),
    [
        ("chat", [], {}, True),
        ("chat", [record(channel="mail")], {}, False),
        ("chat", [record(taken_by="mail")], {}, False),
        ("chat", [record(copy_of="other")], {}, False),
        ("chat", [record(ending=("web",))], {}, True),
        ("pager", [], {}, True),
        ("pager", [record(channel="mail", taken_by="mail")], {}, False),
        ("chat", [], REMOVED, False),
        ("chat", [], {"state": ledger(item())}, True),
        ("chat", [], STABLE | {"state": ledger(item())}, False),
    ],
)
def test_an_outage_waits_until_it_is_alerted_or_left_to_the_ledger(channel, alerts, position, waits) -> None:
    outage = Unsent("web", channel, 80, 90, has_ended=False)
    peer = Peer(*alerts, unsent=[outage], **position)
    peer.sending.follow_unsent(peer.step(fails=["web"]))
    assert peer.unsent.saved == (replace(outage, until_wall=100),) * waits


def test_an_outage_that_has_ended_is_summarized_on_its_own_channel() -> None:
    outage = Unsent("web", "mail", 80, 90, has_ended=False)
    peer = Peer(unsent=[outage])
    peer.sending.follow_unsent(peer.step(up=["web"]))
    assert peer.unsent.saved == (replace(outage, has_ended=True),)


@pytest.mark.parametrize(("channel", "target"), [("removed", "chat"), ("pager", "mail")])
def test_a_summary_moves_if_its_channel_can_no_longer_take_it(channel, target) -> None:
    usual = routed("notify: chat", primary="quiet")
    pager = replace(usual.channels["pager"], fallback="mail")
    peer = Peer(**STABLE, notices=(), settings=replace(usual, channels={**usual.channels, "pager": pager}))
    assert named(peer.miss(channel, "web").send()) == [(target, "web")]


def test_a_summary_avoids_pagers_and_its_failure_holds_back_no_other() -> None:
    peer = Peer().miss("chat", "web")
    (summary,) = peer.send(taken_by="")
    assert "pager" not in summary.channels
    assert (summary.alerts[0].at_wall, retried(summary)) == (100, ())
    assert named(peer.miss("mail", "db").send(101)) == [("mail", "db")]
    assert [(one.id == summary.id, retried(one)) for one in peer.send(105)] == [(False, ())]


def test_the_retries_of_a_summary_keep_its_id_and_who_may_have_it() -> None:
    peer, attempts = Peer().miss("chat", "web"), []
    for wall, perhaps in ((100, ("chat",)), (105, ("mail",)), (115, ())):
        (summary,) = peer.begin(wall)
        peer.sending.record_outcome(summary, "", at(wall), perhaps)
        attempts.append(summary)
    assert [retried(summary) for summary in attempts] == [(), ("chat",), ("chat", "mail")]
    assert len({summary.id for summary in attempts}) == 1


def test_a_summary_that_has_grown_is_no_retry() -> None:
    peer = Peer().miss("chat", "web")
    (first,) = peer.begin()
    peer.sending.record_outcome(first, "", at(100), ("chat",))
    (second,) = peer.miss("chat", "db").begin(105)
    assert (second.subjects, retried(second)) == (("web", "db"), ())
    assert second.id != first.id


@pytest.mark.parametrize(
    ("channel", "subjects"), [("chat", [("web", "db", "wiki")]), ("hook", [("web", "db"), ("wiki",)])]
)
def test_only_alertmanagers_json_has_a_summary_for_each_group(channel, subjects) -> None:
    peer = Peer(settings=routed("notify: [chat, hook], group_by: [severity], group_wait: 20s"))
    peer.step(99, ["web", "db", "wiki"])
    peer.miss(channel, "web", "db", "wiki")
    assert [summary.subjects for wall in (100, 101) for summary in peer.send(wall)] == subjects
    assert peer.miss(channel, "shop").send(159) == ()


def test_a_switch_gets_one_message_for_a_group_at_each_repeat_and_has_no_fallback() -> None:
    usual = routed("notify: switch, repeat: 20s, group_by: []")
    switch = replace(usual.channels["switch"], fallback="chat")
    peer = Peer(settings=replace(usual, channels={**usual.channels, "switch": switch}))
    fed = [
        (wall, one.content, one.channels) for wall in (100, 119, 120) for one in peer.send(wall, [DISK, LOAD])
    ]
    assert fed == [(wall, Content.FEED, ("switch",)) for wall in (100, 120)]


@pytest.mark.parametrize(("taken_by", "summaries"), [("hook", [("hook", "web")]), ("chat", [])])
def test_what_fails_again_is_summarized_in_alertmanagers_json_only_after_its_alert(
    taken_by, summaries
) -> None:
    peer = Peer(record(taken_by=taken_by), **EARLY).miss("hook", "web")
    assert named(peer.begin(fails=["web"])) == summaries
