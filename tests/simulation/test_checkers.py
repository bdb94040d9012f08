"""Every checker can fail: a real history passes all of them, and a falsified one fails the right one.

The real history comes from a plan with two incidents and a restart. Each test changes one fact.
"""

from __future__ import annotations

import copy
from typing import Any

import pytest
from msgspec.structs import replace
from simulation.channels import Receipt
from simulation.history import Ack, History, Outage, Spell, Tenure
from simulation.ideal import IdealWorld, paced
from simulation.outcome import CHECKERS, simulated, violations
from simulation.plans import load, parse
from simulation.replay import Replay
from simulation.shrink import SEEDS
from simulation.world import World

from watchtower.core.records.chaos import Run
from watchtower.core.records.revisions import Revision, RevisionStage

pytestmark = pytest.mark.slow

PLAN = """
seed 1
peers 3
8.00 fail web refuses for 12.00
9.00 rate-limit hook for 6.00 much 8
10.00 fail api refuses for 20.00
30.00 restart b for 1.00
"""
LASTING = """
seed 1
peers 3
level ideal
outages long
8.00 outage search hangs
8.00 outage store refuses
8.00 outage orders refuses
9.00 refuse hook for 5.00
"""
SILENCED = """
seed 1
peers 3
8.00 silence web for 12.00
10.00 fail web refuses for 20.00
"""
ACKNOWLEDGED = """
seed 1
peers 3
8.00 fail api refuses for 40.00
22.00 acknowledge api
44.00 restart alerter for 1.00
"""
WITHDRAWN = """
seed 1
peers 3
features all
acks pagers
lasts 90
8.00 fail login refuses for 80.00
30.00 acknowledge login
55.00 withdraw login
"""


@pytest.fixture(scope="module")
def honest() -> History:
    """The history of the plan above."""
    return World(parse(PLAN)).run()


@pytest.fixture(scope="module")
def lasting() -> History:
    """A history with long outages and a fault of a channel, to which no checker objects."""
    with simulated(parse(LASTING)) as (history, _):
        assert who_objects(history) == set()
    return history


def doctored(history: History, **changes: Any) -> History:
    """The same history with some of its facts replaced."""
    other = copy.copy(history)
    for name, value in changes.items():
        setattr(other, name, value)
    return other


def who_objects(history: History) -> set[str]:
    """The names of the checkers that object."""
    return {violation.checker for violation in violations(history, Replay(history))}


def receipt_of(history: History, kind: str, channel: str) -> Receipt:
    """The first message of a kind on a channel."""
    return next(one for one in history.receipts if (one.kind, one.channel) == (kind, channel))


def test_an_honest_history_passes(honest: History) -> None:
    """No checker objects to it, and it holds what the other tests need."""
    assert who_objects(honest) == set()
    assert honest.asked
    assert receipt_of(honest, "resolved", "chat").service == "web"


def test_agreement_sees_two_entries_at_one_index(honest: History) -> None:
    history = doctored(honest, clashes=[], log=dict(honest.log))
    history.applied("x1", 7, honest.log[8].entry, ok=True)
    assert "agreement" in who_objects(history)


def test_agreement_sees_two_states_at_one_index(honest: History) -> None:
    finals = dict(honest.finals)
    finals["b"] = replace(finals["a"], shed=1)
    assert "agreement" in who_objects(doctored(honest, finals=finals))


def test_acknowledged_sees_a_write_that_is_gone(honest: History) -> None:
    """An acknowledged entry is missing from the log, or from one peer at the end."""
    text = honest.acks[0].text.replace('"seq":', '"seq":90000')
    lost = doctored(honest, acks=[*honest.acks, Ack(at=1.0, process="a1", text=text)])
    assert who_objects(lost) == {"acknowledged"}
    behind = {**honest.finals, "c": replace(honest.finals["c"], entries=20)}
    assert "acknowledged" in who_objects(doctored(honest, finals=behind))


def test_restore_sees_another_state(honest: History) -> None:
    """The peers agree with each other, but not with the log."""
    finals = {peer: replace(state, shed=7) for peer, state in honest.finals.items()}
    assert who_objects(doctored(honest, finals=finals)) == {"restore"}


def test_lease_sees_two_alerters(honest: History) -> None:
    """Two processes hold the lease for a tenth of a second."""
    first = honest.tenures[0]
    other = Tenure(process="x1", peer="x", since=first.until - 0.1, until=first.until + 5.0)
    assert who_objects(doctored(honest, tenures=[*honest.tenures, other])) == {"lease"}


def test_rights_sees_a_message_without_a_valid_claim(honest: History) -> None:
    """It is sent without a claim, after the claim has expired, or after the lease has expired."""
    let, *others = honest.lets
    alike = (
        replace(let, process="x1"),
        replace(let, boot=let.boot + 11.0),
        replace(let, is_after_tenure=True),
    )
    for changed in alike:
        assert who_objects(doctored(honest, lets=[changed, *others])) == {"rights"}


def test_repeats_sees_a_repeat(honest: History) -> None:
    first = receipt_of(honest, "firing", "chat")
    again = replace(first, at=first.at + 1.0)
    place = honest.receipts.index(first) + 1
    receipts = [*honest.receipts[:place], again, *honest.receipts[place:]]
    assert who_objects(doctored(honest, receipts=receipts)) == {"repeats"}


def test_order_sees_a_recovery_before_its_alert(honest: History) -> None:
    receipts = sorted(honest.receipts, key=lambda one: one.kind, reverse=True)
    assert "order" in who_objects(doctored(honest, receipts=receipts))


def test_order_sees_a_recovery_without_its_alert(honest: History) -> None:
    lost = next(one for one in honest.deliveries if one.subject.startswith("[DOWN] web"))
    kept = [one for one in honest.deliveries if one is not lost]
    assert who_objects(doctored(honest, deliveries=kept)) == {"order", "mentioned"}


def test_outages_sees_an_outage_without_a_notification(honest: History) -> None:
    """A service is down for two minutes without a notification; that is allowed during a silence."""
    seconds = [Outage(at=float(at), service="web", notifiers=("a",)) for at in range(200, 320)]
    assert who_objects(doctored(honest, outages=seconds)) == {"outages"}
    blind = [replace(second, service="cluster") for second in seconds]
    assert who_objects(doctored(honest, outages=blind)) == {"outages"}
    silence = Spell(what="silence", who="web", since=200.0, until=320.0)
    assert who_objects(doctored(honest, outages=seconds, spells=[*honest.spells, silence])) == set()
    unable = [replace(second, notifiers=()) for second in seconds]
    assert who_objects(doctored(honest, outages=unable)) == set()


def test_outages_sees_that_short_ones_add_up(honest: History) -> None:
    """The service is down for half of every minute; an alert about the failing channel is enough."""
    seconds = [
        Outage(at=float(at), service="web", notifiers=("a",)) for at in range(200, 500) if at % 60 < 30
    ]
    assert who_objects(doctored(honest, outages=seconds)) == {"outages"}
    word = replace(honest.receipts[-1], at=320.0, delivery_id="x", about=(("channel/chat", "firing"),))
    known = doctored(honest, outages=seconds, receipts=[*honest.receipts, word])
    assert who_objects(known) == set()


def test_receipts_sees_an_acceptance_without_an_arrival(honest: History) -> None:
    first = receipt_of(honest, "firing", "chat")
    others = [one for one in honest.receipts if one is not first]
    assert who_objects(doctored(honest, receipts=others)) == {"receipts"}
    assert who_objects(doctored(honest, accepted_unconfirmed=[(20.0, "chat", "a1-7")])) == {"receipts"}


def test_recipients_sees_an_alert_without_a_route(honest: History) -> None:
    """The alerts about web also go by mail, with their recoveries."""
    copies = [replace(one, channel="mail") for one in honest.deliveries if " web " in one.subject]
    deliveries = sorted((*honest.deliveries, *copies), key=lambda one: one.at)
    assert who_objects(doctored(honest, deliveries=deliveries)) == {"recipients"}


def test_causes_sees_a_dependent_with_an_alert_of_its_own(lasting: History) -> None:
    alert = next(one for one in lasting.deliveries if one.subject.startswith("[DOWN] store"))
    own = replace(alert, subject="[DOWN] orders", at=50.0, posted_at=50.0)
    assert "causes" in who_objects(doctored(lasting, deliveries=[*lasting.deliveries, own]))


def test_repeats_sees_an_unmarked_retry_without_a_majority(lasting: History) -> None:
    first = replace(receipt_of(lasting, "firing", "mail"), attempt=0, delivery_id="a1-7", at=60.0)
    for is_marked in (False, True):
        receipts = [first, replace(first, at=61.0, is_marked=is_marked)]
        assert ("repeats" in who_objects(doctored(lasting, receipts=receipts))) is not is_marked


def test_repeats_sees_two_senders_that_reach_each_other(lasting: History) -> None:
    first = replace(receipt_of(lasting, "firing", "mail"), attempt=0, peer="a", process="a1", at=60.0)
    receipts = [first, replace(first, peer="b", process="b1", delivery_id="b1-7", at=61.0)]
    assert "repeats" in who_objects(doctored(lasting, receipts=receipts))
    cut = Spell(what="cut", who="a b", since=20.0, until=80.0)
    assert "repeats" not in who_objects(doctored(lasting, receipts=receipts, spells=[*lasting.spells, cut]))


def test_repeats_sees_an_alert_under_two_ids_while_every_peer_has_a_majority(lasting: History) -> None:
    first = receipt_of(lasting, "firing", "mail")
    receipts, replay = [first, replace(first, delivery_id="another", at=60.0)], Replay(lasting)
    replay.items["another"] = replace(replay.items[first.delivery_id], id="another")
    for lost_at, count in ((50.0, 0), (70.0, 1)):
        loss = Spell(what="no quorum", who="c", since=lost_at, until=lost_at + 5)
        history = doctored(lasting, receipts=receipts, spells=[loss])
        assert len(list(CHECKERS["repeats"](history, replay))) == count


def test_alarms_sees_a_false_alarm(honest: History) -> None:
    """An incident opens for a service that never failed, and another after the healing."""
    well = [one for one in honest.truth if one[2] == "well"]
    assert "alarms" in who_objects(doctored(honest, truth=well))
    assert "alarms" in who_objects(doctored(honest, calm_service="cache"))


def test_alarms_sees_a_late_reminder(honest: History) -> None:
    first = receipt_of(honest, "firing", "chat")
    for at, who in ((first.at + 1.0, set()), (60.0, {"alarms"})):
        again = replace(first, kind="reminder", at=at, delivery_id="new")
        assert who_objects(doctored(honest, receipts=[*honest.receipts, again])) & {"alarms"} == who


def test_detection_sees_what_took_too_long(honest: History) -> None:
    """The start of the final outage is moved to long before its detection."""
    assert who_objects(doctored(honest, calm_at=honest.calm_at - 10.0)) == {"detection"}


def test_convergence_sees_a_cluster_that_has_not_converged(honest: History) -> None:
    """There are two leaders, a peer without a session, or an incident without an outage."""
    statuses = {**honest.statuses, "a": "leader of a, term 9", "b": "leader of b, term 9"}
    assert who_objects(doctored(honest, statuses=statuses)) == {"convergence"}
    conditions = {**honest.final_conditions, "cache": "refuses"}
    assert who_objects(doctored(honest, final_conditions=conditions)) == {"convergence"}


def test_retry_after_sees_an_early_retry(honest: History) -> None:
    """A channel asked for a minute, and was tried again after a few seconds."""
    asked = [(at, process, delivery, 60.0) for at, process, delivery, _ in honest.asked]
    assert who_objects(doctored(honest, asked=asked)) == {"retry_after"}


def test_sessions_sees_an_earlier_process(honest: History) -> None:
    """An entry takes effect although its process had no session."""
    number, applied = next(
        (number, one) for number, one in honest.log.items() if one.entry.boot == "b2" and one.entry.session
    )
    entry = replace(applied.entry, boot="b1")
    log = {**honest.log, number: replace(applied, entry=entry)}
    assert "sessions" in who_objects(doctored(honest, log=log))


def test_terms_sees_endless_elections(honest: History) -> None:
    assert who_objects(doctored(honest, terms=500)) == {"terms"}


def test_runs_sees_a_run_that_is_left_open(honest: History) -> None:
    left = replace(honest.finals["a"], runs=(Run(id="1", experiment="api-down", deadline_s=1.0),))
    assert "runs" in who_objects(doctored(honest, finals={**honest.finals, "a": left}))


@pytest.mark.parametrize("stage", [RevisionStage.CHECKING, RevisionStage.APPLIED])
def test_revisions_sees_one_that_nobody_runs(honest: History, stage: RevisionStage) -> None:
    """It is left pending, or is applied in the ledger alone."""
    one = Revision(number=1, id="1", text_hash="v9", by="ops", peer="a", summary="", at_wall=0.0, stage=stage)
    left = replace(honest.finals["a"], revisions=(one,))
    assert "revisions" in who_objects(doctored(honest, finals={**honest.finals, "a": left}))


def test_resources_sees_a_size_over_its_limit(honest: History) -> None:
    assert who_objects(doctored(honest, peaks=honest.peaks + type(honest.peaks)(timers=10_000))) == {
        "resources"
    }


def test_wakes_sees_two_teams_on_one_page(honest: History) -> None:
    paged = [replace(one, key="shared") for one in honest.deliveries if "[DOWN] api" in one.subject]
    assert "wakes" in who_objects(doctored(honest, deliveries=paged))


def test_unprobed_sees_a_status_before_the_first_success(honest: History) -> None:
    assert who_objects(doctored(honest, first_success=honest.first_success | {"web": 99.0})) == {"unprobed"}


def test_crashes_sees_an_exception_and_an_unexpected_exit(honest: History) -> None:
    assert who_objects(doctored(honest, problems=["1.00 a pass failed"])) == {"crashes"}
    processes = {**honest.processes, "b1": replace(honest.processes["b1"], how="ends with 1")}
    assert who_objects(doctored(honest, processes=processes)) == {"crashes"}


def test_quiet_sees_an_alert_of_what_is_silenced() -> None:
    """The alert that follows the silence is sent during it."""
    history = World(parse(SILENCED)).run()
    assert who_objects(history) == set()
    early = [replace(one, posted_at=15.0) for one in history.deliveries]
    assert who_objects(doctored(history, deliveries=early)) == {"quiet"}


@pytest.mark.slow
def test_amendments_sees_an_outdated_state_and_a_wrong_page() -> None:
    with paced():
        history = IdealWorld(parse(WITHDRAWN)).run()
    assert who_objects(history) == set()
    (page,) = (one for one in history.amended if one.page)
    acknowledged, withdrawn = (one for one in history.amended if one.notes)
    for lost in (page, acknowledged, withdrawn):
        rest = [one for one in history.amended if one is not lost]
        assert who_objects(doctored(history, amended=rest)) == {"amendments"}
    second = next(one for one in history.deliveries if one.key and one.at > 55)
    for at in (56.0, 80.0):
        wrong = replace(page, page=second.key, at=at)
        assert who_objects(doctored(history, amended=[*history.amended, wrong])) == {"amendments"}


def test_amendments_sees_what_is_missing_early_or_repeated() -> None:
    history = World(parse(ACKNOWLEDGED)).run()
    assert who_objects(history) == set()
    reply, edit = (
        one for one in history.amended if one.channel == "hook" and one.incident == 1 and not one.notes
    )
    assert reply.process != edit.process
    rest = [one for one in history.amended if one not in (reply, edit)]
    for wrong in ([reply], [edit], [reply, replace(reply, at=1.0), edit], [reply, replace(edit, at=1.0)]):
        assert who_objects(doctored(history, amended=rest + wrong)) == {"amendments"}


def test_groups_sees_what_is_mixed_declined_or_unfed() -> None:
    history = World(load(SEEDS / "groups-and-inhibitions.txt")).run()
    assert who_objects(history) == set()
    sent = history.deliveries
    one, other, *_, end = (one for one in sent if one.channel == "program")
    mixed = replace(one, body={**one.body, "alerts": one.body["alerts"] + other.body["alerts"]})
    for wrong in (mixed, replace(end, channel="tickets"), replace(one, channel="switch")):
        assert "groups" in who_objects(doctored(history, deliveries=[*sent, wrong]))
    for channel, checkers in (("switch", {"groups"}), ("program", {"alerted", "mentioned"})):
        rest = [one for one in sent if one.channel != channel]
        assert who_objects(doctored(history, deliveries=rest)) == checkers


def test_episodes_sees_a_third_notice_and_a_missing_all_clear(honest: History) -> None:
    notice = replace(honest.deliveries[0], subject="[simulated] MONITORING IS BLIND", is_first=True)
    all_clear = replace(notice, subject="[RECOVERED] Monitoring has a majority again")
    sent = [one for number in "123" for one in (replace(notice, id=number), all_clear)]
    for count, objects in ((3, True), (4, False), (6, True)):
        history = doctored(honest, deliveries=sent[:count])
        assert ("episodes" in who_objects(history)) is objects


def test_removal_sees_a_new_page_and_one_that_stays_open(honest: History) -> None:
    spells = [Spell(what=what, who="a", since=40.0, until=90.0) for what in ("removed", "no quorum")]
    page = replace(honest.deliveries[0], process="a1", channel="pager", key="a1-1", is_confirmed=False)
    for at, closed_at, objects in ((30.0, 45.0, False), (30.0, 95.0, True), (60.0, 61.0, True)):
        sent = [replace(page, at=at, posted_at=at), replace(page, at=closed_at, closes=True)]
        assert ("removal" in who_objects(doctored(honest, spells=spells, deliveries=sent))) is objects


def test_every_checker_has_a_test_in_this_file() -> None:
    tried = {name.removeprefix("test_").split("_sees_")[0] for name in globals() if "_sees_" in name}
    assert tried == set(CHECKERS)


@pytest.mark.full
def test_amendments_sees_a_repeated_reply() -> None:
    with paced():
        history = IdealWorld(load(SEEDS / "alerted-before-the-majority-returns.txt")).run()
        reply = next(one for one in history.amended if one.is_reply)
        repeated = [*history.amended, replace(reply, at=1.0)]
        assert who_objects(doctored(history, amended=repeated)) == {"amendments"}


@pytest.mark.full
def test_alarms_sees_an_alert_that_fires_again_although_every_peer_started_with_the_right_time() -> None:
    with paced():
        history = IdealWorld(load(SEEDS / "watchdog-ended-by-a-wrong-clock.txt")).run()
        assert who_objects(history) == set()
        spells = [replace(one, since=one.until) if one.what == "clock" else one for one in history.spells]
        found = violations(doctored(history, spells=spells), Replay(history))
        assert any("in perfect calm" in str(violation) for violation in found)
