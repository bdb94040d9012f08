"""Thousands of services fail or recover at once: who is notified, when, and what that costs."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from support.core.builders import Book, for_people, instant, service, settings, view
from support.core.storms import STEP_S, Storm

from watchtower.core import agenda, decide
from watchtower.core import commands as c
from watchtower.core.alerting import announce, delivery, digests, groups, groups_flushes, queue, routing
from watchtower.core.alerting.context import Context
from watchtower.core.ledger import outbox, pagers
from watchtower.core.ledger.transaction import Transaction
from watchtower.core.model import Matcher, NoticeKind, Outcome, Severity
from watchtower.core.rules.matching import read_text
from watchtower.core.schema.parts import Need
from watchtower.core.schema.routes import ALL_LABELS, Inhibition, Route
from watchtower.core.settings import EscalationStep, Rate, Settings
from watchtower.core.tables import Table
from watchtower.core.verdicts import evaluate
from watchtower.core.versions import BATCHES_SINCE

USUAL_S = 1.25
"""From the votes to the message: the status settles, then one step each to decide, claim and send."""
DB = (Need(names=("db",)),)


def names(count: int) -> list[str]:
    """The services of a storm."""
    return [f"s{number:04}" for number in range(count)]


def many(count: int, *, shop: str = "other", **fields: Any) -> Settings:
    """This many services that notify `chat`, then `db`, and `shop` with its own recipient."""
    steps = (EscalationStep(after_s=0.0, notify=("other",)), EscalationStep(after_s=10.0, notify=("boss",)))
    return settings(
        *(service(name, **fields) for name in names(count)),
        service("db"),
        service("shop", alert=(shop,)),
        channels=dict.fromkeys(("chat", "other", "boss"), ""),
        escalations={"ladder": steps},
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("severity", "channel"),
    [(Severity.WARNING, "other"), (Severity.CRITICAL, "other"), (Severity.WARNING, "chat")],
)
def test_a_critical_alert_does_not_wait_for_a_storm(severity: Severity, channel: str) -> None:
    """It is last in the file, and as fast as ever."""
    storm = Storm(many(3_000, shop=channel, severity=severity))
    storm.vote([*names(3_000), "shop"])
    assert storm.run(10, lambda: "shop" in storm.got(channel)) <= USUAL_S
    assert storm.book.state.last_incident < 3_000


@pytest.mark.slow
def test_an_escalation_is_on_time_in_a_storm() -> None:
    """Its deadline passes while thousands of critical services wait for their incidents."""
    storm = Storm(many(3_000, shop="ladder"))
    storm.vote(["shop"])
    storm.run(9.5)
    storm.vote(names(3_000))
    storm.run(5, lambda: bool(storm.got("boss", NoticeKind.ESCALATION)))
    assert storm.got("boss", NoticeKind.ESCALATION)["shop"] - storm.got("other")["shop"] == 10.0


@pytest.mark.slow
@pytest.mark.parametrize("rate", [Rate(), Rate(every_s=0.0)])
def test_all_are_notified_in_few_entries_and_messages(rate: Rate) -> None:
    """This holds even if the channel claims its next message before the digest reaches the log."""
    config = many(1_500)
    storm = Storm(
        replace(config, channels=config.channels | {"chat": replace(config.channels["chat"], rate=rate)})
    )
    for kind in (NoticeKind.FIRING, NoticeKind.RESOLVED):
        storm.vote(names(1_500), is_down=kind is NoticeKind.FIRING)
        storm.run(8)
        assert sorted(storm.got("chat", kind)) == names(1_500)
    assert storm.messages <= 20
    assert storm.book.state.entries < 200
    assert storm.book.state.shed == 0


@pytest.mark.slow
def test_nothing_is_shed_if_each_service_has_several_channels() -> None:
    """Incidents open only as fast as digests make room."""
    storm = Storm(many(1_500, alert=("chat", "other", "boss")))
    storm.vote(names(1_500))
    storm.run(10)
    assert [len(storm.got(name)) for name in storm.settings.channels] == [1_500] * 3
    assert storm.book.state.shed == 0


@pytest.mark.slow
def test_a_pass_examines_only_what_has_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    """One more service fails beside a thousand open incidents."""
    storm, seen = Storm(many(1_000)), set()
    storm.vote(names(1_000))
    storm.run(20)
    judge, mute = evaluate.service_verdict, announce.mute_reason
    monkeypatch.setattr(
        evaluate, "service_verdict", lambda one, *rest: seen.add(one.name) or judge(one, *rest)
    )
    monkeypatch.setattr(
        announce, "mute_reason", lambda context, one: seen.add(one.service) or mute(context, one)
    )
    storm.vote(["shop"])
    storm.run(10)
    assert seen == storm.got("other").keys() == {"shop"}


@pytest.mark.slow
def test_dependents_that_are_too_many_to_probe_at_once_get_time_to_recover() -> None:
    """Their votes follow those on the cause within one interval. Only what stays down is notified."""
    storm, (stays, *others) = Storm(many(2_100, needs=DB)), names(2_100)
    storm.vote([stays, *others, "db"])
    storm.run(10)
    storm.vote(["db"], is_down=False)
    for second in range(30):
        storm.run(1)
        storm.vote(others[second::30], is_down=False)
    storm.run(50)
    assert list(storm.got("chat")) == ["db", stays]


@pytest.mark.slow
def test_a_few_failing_dependents_among_thousands_are_not_held_longer() -> None:
    """They get the usual minute to reconnect, and no time for the probes of the others."""
    storm = Storm(many(2_100, needs=DB))
    storm.vote(["s0000", "db"])
    storm.run(10)
    storm.vote(["db"], is_down=False)
    assert 60 <= storm.run(120, lambda: "s0000" in storm.got("chat")) < 60 + 2 * USUAL_S


def test_an_alert_that_a_digest_has_left_out_can_lead_the_next() -> None:
    """It was claimed meanwhile, and has failed since."""
    book, config = Book(), many(9)
    first, *_ = (book.opened(name)[0] for name in names(5))
    for more in (names(9)[5:], ()):
        book.claim(first)
        book.settle(first, Outcome.REJECTED)
        (command,) = digests.digests(Context(book.state, config, view(), instant(100.0)))
        book.claim(first)
        book.must("a", command)
        digest = book.state.notifications[command.draft.id]
        assert digest.members == command.members[1:]
        book.claim(digest)
        book.settle(first, Outcome.REJECTED)
        book.settle(digest, Outcome.ACCEPTED)
        for name in more:
            book.opened(name)


@pytest.mark.slow
def test_summaries_count_every_outage_that_a_broken_channel_has_missed() -> None:
    """The ledger cannot keep all their names."""
    storm = Storm(many(5_000))
    storm.broken = {"chat"}
    for is_down in (True, False):
        storm.vote(names(5_000), is_down=is_down)
        storm.run(12)
    summaries = (one for one in storm.book.state.queued() if one.kind is NoticeKind.MISSED)
    assert sum(one.notice.step for one in summaries) == 5_000


def test_the_backlog_of_one_channel_leaves_room_for_another(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the alert for the channel that has filled the outbox is shed."""
    monkeypatch.setattr(outbox, "UNFINISHED_MAX", outbox.RESERVED)
    book = Book()
    for name in names(outbox.RESERVED):
        book.opened(name)
    assert [one.channel for one in book.opened("shop", ("chat", "other"))] == ["other"]


def test_a_batch_is_checked_command_by_command() -> None:
    """One whose votes have changed is left out. A repeat, another peer and an older version are refused."""
    book = Book()
    batch = c.Batch(commands=tuple(map(book.opening, ("db", "shop", "wiki"))))
    book.fails("shop")
    assert not Book(gate=BATCHES_SINCE - 1).do("a", batch).ok
    assert not book.do("b", batch).ok
    before = book.state
    book.must("a", batch)
    assert [one.service for one in book.state.incidents.values()] == ["db", "wiki"]
    assert not before.incidents
    assert not book.do("a", batch).ok


def sent_in_order(config: Settings, severities: dict[str, Severity]) -> list[str]:
    """The services whose alerts were queued in this order, as one channel sends them."""
    book, sent = Book(), []
    for name, severity in severities.items():
        (draft,) = book.opening(name).drafts
        book.must(
            "a", book.opening(name, drafts=(replace(draft, notice=replace(draft.notice, severity=severity)),))
        )
    while waiting := queue.sendable(book.state, config):
        book.claim(waiting[0])
        book.settle(waiting[0], Outcome.ACCEPTED)
        sent.append(waiting[0].service)
    return sent


def test_a_channel_sends_critical_alerts_first_and_leaves_the_rest_a_share() -> None:
    """The warning is the oldest, and the tenth to be sent."""
    severities = {"wiki": Severity.WARNING} | dict.fromkeys(names(20), Severity.CRITICAL)
    assert sent_in_order(many(20), severities).index("wiki") == 9


def test_a_mild_cause_is_sent_before_the_critical_alert_that_it_explains() -> None:
    """Both overtake an older warning."""
    severities = {"wiki": Severity.WARNING, "db": Severity.WARNING, "s0000": Severity.CRITICAL}
    assert sent_in_order(many(1, needs=DB), severities) == ["db", "s0000", "wiki"]


def test_a_pass_routes_a_limited_number_and_the_most_severe_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agenda, "ROUTED_MAX", 10)
    storm, routed, route = Storm(many(100, severity=Severity.WARNING)), set(), routing.priority_of
    monkeypatch.setattr(routing, "priority_of", lambda context, one: routed.add(one) or route(context, one))
    storm.vote([*names(100), "shop"])
    storm.run(STEP_S)
    assert len(routed) == 10
    assert STEP_S + storm.run(10, lambda: "shop" in storm.got("other")) <= USUAL_S
    storm.run(10)
    assert sorted(storm.got("chat")) == names(100)


@pytest.mark.parametrize("label", ["", "team", "group", "service"])
def test_another_team_is_routed_beside_a_critical_storm(label: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agenda, "ROUTED_MAX", 4)
    config = many(100)
    if label:
        shop = service("shop", labels=(("team", "shop"),), group="shop")
        route = Route(match=(Matcher(label=label, patterns=("sh*",)),), notify=("other",))
        config = replace(config, services=config.services | {"shop": shop}, routes=(route,))
    storm = Storm(config)
    storm.vote([*names(100), "shop"])
    assert storm.run(10, lambda: "shop" in storm.got("other")) <= USUAL_S


def test_an_escalation_is_on_time_after_a_takeover_in_a_storm(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agenda, "ROUTED_MAX", 10)
    storm = Storm(many(100, severity=Severity.WARNING, shop="ladder"))
    storm.vote(["shop"])
    storm.run(9.5)
    storm.vote(names(100))
    storm.run(0.5)
    storm._agenda = agenda.Agenda()
    storm.run(5, lambda: bool(storm.got("boss", NoticeKind.ESCALATION)))
    assert storm.got("boss", NoticeKind.ESCALATION)["shop"] - storm.got("other")["shop"] == 10.0


def test_an_inhibition_ends_for_targets_that_were_indexed_late(monkeypatch: pytest.MonkeyPatch) -> None:
    rule = Inhibition(source=read_text("service=db"), target=read_text("service=s0*"), probes=True)
    storm = Storm(replace(many(30), inhibitions=(rule,)))
    storm.vote([*names(30), "db"])
    storm.run(5)
    monkeypatch.setattr(agenda, "INDEXED_MAX", 0)
    monkeypatch.setattr(agenda, "CHANGED_MAX", 5)
    storm._agenda = agenda.Agenda()
    storm.run(STEP_S)
    assert len(storm._agenda._sources._targets.places) <= 5
    storm.run(60)
    assert list(storm.got("chat")) == ["db"]
    storm.vote(["db"], is_down=False)
    storm.run(45)
    assert sorted(storm.got("chat")) == ["db", *names(30)]


def test_a_critical_group_has_every_turn_and_no_group_loses_its_own(monkeypatch: pytest.MonkeyPatch) -> None:
    """One of the oldest groups leaves before each pass."""
    route = Route(match=(), notify=("chat",), group_by=(ALL_LABELS,), group_wait_s=20.0)
    storm = Storm(replace(many(42, severity=Severity.WARNING), routes=(route,)))
    storm.vote([*names(42), "db"])
    storm.run(2)
    monkeypatch.setattr(groups_flushes, "EXAMINED_MAX", 20)
    state, seen = storm.book.state, []
    for turn in range(8):
        rows = {key: item for key, item in state.notifications.items() if item.service not in names(turn)}
        context = Context(replace(state, notifications=rows), storm.settings, view(), instant(0.0), turn=turn)
        seen += [items[0].service for _, items in groups_flushes._examined(context)]
    assert seen.count("db") == 8
    assert set(seen) >= set(names(42)[8:])


def recovering(seconds: int) -> Storm:
    """Services have failed for 70 s, eight in a second, and have been recovering at that pace."""
    storm = Storm(for_people(many(560, interval_s=0.5)))
    for is_down, steps in ((True, 140), (False, 2 * seconds)):
        for step in range(steps):
            storm.vote(names(560)[4 * step : 4 * step + 4], is_down=is_down)
            storm.run(0.5)
    return storm


@pytest.mark.slow
def test_a_long_storm_and_its_recovery_stay_within_the_hourly_limit() -> None:
    storm = recovering(70)
    storm.run(delivery.GATHER_S + USUAL_S)
    assert sorted(storm.got("chat", NoticeKind.RESOLVED)) == names(560)
    assert storm.messages < 100


@pytest.mark.slow
@pytest.mark.parametrize("is_alone", [True, False])
def test_an_alert_does_not_wait_behind_a_gathered_recovery(*, is_alone: bool) -> None:
    storm = recovering(0)
    storm.run(2)
    storm.vote(names(1 if is_alone else 9), is_down=False)
    storm.run(USUAL_S)
    assert not storm.got("chat", NoticeKind.RESOLVED)
    storm.sent.clear()
    storm.vote(["s0000"])
    assert storm.run(10, lambda: "s0000" in storm.got("chat")) <= USUAL_S + STEP_S


def test_passes_take_turns_at_many_groups(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(groups_flushes, "EXAMINED_MAX", 10)
    monkeypatch.setattr(groups_flushes, "FLUSHED_MAX", 5)
    route = Route(match=(), notify=("chat",), group_by=(ALL_LABELS,), group_wait_s=5.0)
    storm, asked, due_wall = Storm(replace(many(39), routes=(route,))), [], groups.due_wall
    storm.vote(names(39))
    storm.run(2)
    monkeypatch.setattr(groups, "due_wall", lambda context, row: asked.append(row) or due_wall(context, row))
    storm.run(4 * STEP_S)
    assert len(asked) == len(set(asked)) == 39
    storm.run(5, lambda: len(storm.book.state.held()) < 39)
    assert len(storm.book.state.held()) == 34
    storm.run(45)
    assert sorted(storm.got("chat")) == names(39)


def test_an_alert_is_queued_without_a_search_of_the_outbox(monkeypatch: pytest.MonkeyPatch) -> None:
    storm, searched = Storm(many(20)), []
    storm.vote(names(20))
    storm.run(10)
    monkeypatch.setattr(Table, "values", lambda table: searched.append(table) or dict.values(table))
    storm.vote(["shop"])
    storm.run(10, lambda: any(item.attempt for item in storm.book.state.queued()))
    rows = storm.book.state.notifications
    assert isinstance(rows, Table)
    assert not any(table.keys() & rows for table in searched)


def test_a_batch_of_recoveries_searches_a_shared_page_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the last one closes it."""
    book, asked, is_open = Book(), [], outbox.is_problem_open
    members = tuple(book.opened(name)[0].id for name in names(50))
    draft = book.draft("chat", "*", "1", NoticeKind.DIGEST)
    draft = replace(draft, notice=replace(draft.notice, page=outbox.digest_page(draft.id)))
    book.must("a", c.Coalesce(epoch=1, draft=draft, members=members, at_wall=instant(0.0).wall))
    (digest,) = book.state.queued()
    book.claim(digest)
    book.settle(digest, Outcome.ACCEPTED)
    transaction = Transaction(book.state)
    assert pagers.stays_open(transaction, (1, 0), "chat")
    searches = dict(transaction.open_on_page)
    assert pagers.stays_open(transaction, (1, 0), "chat")
    assert transaction.open_on_page == searches, "asking again must not make the search longer"
    monkeypatch.setattr(
        outbox, "is_problem_open", lambda state, item: asked.append(item) or is_open(state, item)
    )
    book.must("a", c.Batch(commands=tuple(map(book.closing, names(50)))))
    assert [item.service for item in book.state.queued()] == names(50)[-1:]
    assert len(asked) <= 4 * 50


def test_among_many_rows_only_some_passes_look_for_removed_services(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(decide, "SEARCHED_PER_PASS", 2)
    book = Book()
    for name in names(5):
        book.fails(name)
    passes = (Context(book.state, many(0), view(), instant(100.0), turn=turn) for turn in range(7))
    assert [one.turn for one in passes if list(decide._removed_services(one))] == [0, 3, 6]
