"""Each rule can fail, its clock stops only for its reasons, and it knows nothing of the ledger.

Most histories are real ones, in which a test changes what the receivers got. The long ones are scripted.
"""

from __future__ import annotations

import ast
import copy
from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace
from simulation import outcome, plans, scripted
from simulation.clocks import WALL_S
from simulation.history import History, Spell
from simulation.receivers import OWN, Claim, Delivery, claim_of
from simulation.rules.facts import Facts
from simulation.rules.noise import BUDGET_PER_PEER, Noise
from simulation.scripted import DOWN, NOTE, RING, SOME_FAIL, UP, to_people

pytestmark = pytest.mark.slow

HEAD = "seed 1\npeers 3\nlevel ideal\nlasts 200\noutages long\n"
LINES = """
10 fail search refuses for 90
10 degrade cache for 90
110 fail web refuses for 14
"""


@pytest.fixture(scope="module")
def honest() -> History:
    """A long outage, a warning and a brief outage. No peer or channel has a fault."""
    with outcome.simulated(plans.parse(HEAD + LINES)) as (history, replay):
        assert outcome.violations(history, replay) == []
    return history


def broken(history: History, *spells: Spell, deliveries: list[Delivery] | None = None) -> set[str]:
    """The rules that object if the plan had these spells too, and the receivers got this."""
    other = copy.copy(history)
    other.spells = [*history.spells, *spells]
    other.deliveries = sorted(
        history.deliveries if deliveries is None else deliveries, key=lambda one: one.at
    )
    return {name for name, rule in outcome.RULES.items() if any(rule(Facts(other)))}


def message(history: History, channel: str, subject: str) -> Delivery:
    return next(
        one for one in history.deliveries if one.channel == channel and one.subject.startswith(subject)
    )


def instead(history: History, old: Delivery, *new: Delivery) -> list[Delivery]:
    return [*(one for one in history.deliveries if one is not old), *new]


@pytest.mark.parametrize(
    ("channel", "subject", "rules"),
    [
        ("hook", "[DOWN] search", {"alerted", "mentioned"}),
        ("mail", "[DOWN] search", {"alerted", "mentioned"}),
        ("chat", "[DEGRADED] cache", {"alerted"}),
        ("chat", "[DOWN] web", {"mentioned"}),
        ("hook", "[RECOVERED] search", {"closed"}),
        ("chat", "[RECOVERED] cache", {"closed"}),
    ],
)
def test_a_lost_message_is_noticed(honest: History, channel: str, subject: str, rules: set[str]) -> None:
    assert broken(honest, deliveries=instead(honest, message(honest, channel, subject))) == rules


@pytest.mark.parametrize(
    ("late_s", "spell", "rules"),
    [
        (12, None, set()),
        (30, None, {"alerted"}),
        (30, ("fault", ""), set()),
        (30, ("fault", "hook"), set()),
        (30, ("fault", "mail"), {"alerted"}),
        (80, ("fault", ""), {"alerted"}),
        (80, ("silence", "search"), set()),
        (80, ("maintenance", "search"), set()),
        (80, ("silence", "web"), {"alerted"}),
        (80, ("acknowledged", "search"), {"alerted"}),
    ],
)
def test_the_deadline_of_an_alert(honest: History, late_s: int, spell, rules: set[str]) -> None:
    alert = message(honest, "hook", "[DOWN] search")
    spells = [Spell(what=spell[0], who=spell[1], since=5.0, until=alert.at + late_s)] if spell else []
    late = instead(honest, alert, replace(alert, at=alert.at + late_s))
    assert broken(honest, *spells, deliveries=late) - {"mentioned"} == rules


@pytest.mark.parametrize(
    "subject", ["[DEGRADED] search (answers slowly)", "[FLAPPING] search (answers slowly)"]
)
def test_neither_a_warning_nor_its_flapping_stands_for_an_outage(honest: History, subject: str) -> None:
    alert = message(honest, "hook", "[DOWN] search")
    assert "alerted" in broken(honest, deliveries=instead(honest, alert, replace(alert, subject=subject)))


def test_an_outage_that_has_become_a_warning_is_closed(honest: History) -> None:
    warning = message(honest, "chat", "[DEGRADED] cache")
    outage = replace(warning, subject="[DOWN] cache (HTTP 503)")
    assert broken(honest, deliveries=instead(honest, warning, outage)) == {"closed", "truthful"}


def test_a_page_is_closed_only_by_its_key(honest: History) -> None:
    alert = replace(message(honest, "hook", "[DOWN] search"), channel="pager", key="first")
    recovery = replace(message(honest, "hook", "[RECOVERED] search"), channel="pager", closes=True)
    for key, rules in (("first", set()), ("second", {"closed"})):
        assert broken(honest, deliveries=[*honest.deliveries, alert, replace(recovery, key=key)]) == rules


def test_a_false_recovery_and_a_false_alert_are_noticed(honest: History) -> None:
    """Each is corrected at once, so that no deadline passes."""
    alert, recovery = (message(honest, "hook", f"[{word}] search") for word in ("DOWN", "RECOVERED"))
    for first, then, at in ((recovery, alert, 60.0), (alert, recovery, 170.0)):
        added = replace(first, at=at), replace(then, at=at + 1)
        assert broken(honest, deliveries=[*honest.deliveries, *added]) == {"truthful"}


@pytest.mark.parametrize(
    ("count", "has_fault", "rules"),
    [(1, False, {"noise"}), (3 * BUDGET_PER_PEER, True, set()), (3 * BUDGET_PER_PEER + 1, True, {"noise"})],
)
def test_repeats_are_counted_against_a_budget(
    honest: History, count: int, has_fault: bool, rules: set[str]
) -> None:
    alert = message(honest, "hook", "[DOWN] search")
    history = copy.copy(honest)
    history.deliveries = sorted(
        (*honest.deliveries, *(replace(alert, at=30.0 + number) for number in range(count))),
        key=lambda one: one.at,
    )
    assert len(Noise(Facts(history)).superfluous) == count
    assert broken(history, *[Spell(what="fault", who="", since=25.0, until=26.0)] * has_fault) == rules


def played(lines: str) -> History:
    with outcome.simulated(plans.parse(HEAD.replace("200", "330") + lines.replace("; ", "\n"))) as (
        history,
        _,
    ):
        assert broken(history) == set()
    return history


def test_the_last_peer_owes_the_recovery_of_what_it_has_seen() -> None:
    history = played("5 switch-off c for 320; 40 fail search refuses for 70; 70 switch-off b for 255")
    recovery = message(history, "hook", "[RECOVERED] search")
    assert broken(history, deliveries=instead(history, recovery, replace(recovery, at=335.0))) == {"closed"}


def test_the_alert_about_a_peer_is_closed_too() -> None:
    history = played("5 switch-off c for 120")
    recovery = message(history, "chat", "[RECOVERED] peer c")
    assert broken(history, deliveries=instead(history, recovery)) == {"closed"}


@pytest.mark.parametrize(
    "subject", ["[RECOVERED] search", "[OUTAGE ENDED] search", "[FLAPPING] web 0/3 peers"]
)
def test_flapping_excuses_no_untruth(honest: History, subject: str) -> None:
    flapping = replace(
        message(honest, "hook", "[DOWN] search"), subject="[FLAPPING] search (HTTP 503)", at=50.0
    )
    history = copy.copy(honest)
    history.deliveries = [flapping, replace(flapping, subject=subject, at=60.0)]
    facts = Facts(history)
    assert len(list(outcome.RULES["truthful"](facts))) == 1


def test_a_reminder_is_no_noise(honest: History) -> None:
    reminder = replace(
        message(honest, "hook", "[DOWN] search"), subject="[STILL DOWN] search for 40 s", at=50.0
    )
    assert broken(honest, deliveries=[*honest.deliveries, reminder]) == set()


@pytest.mark.parametrize(
    ("subject", "text", "claim"),
    [
        ("[DOWN] web (HTTP 503)", "", Claim.OUTAGE),
        ("[WORSE] web now DEGRADED (answers slowly)", "", Claim.WARNING),
        ("[PARTIAL] web (HTTP 503)", "", Claim.FAILURE),
        ("[FLAPPING] web (HTTP 503)", "", Claim.FAILURE),
        ("[PARTIAL] web (HTTP 503) 4 of the last 10 probes failed", "", Claim.WARNING),
        ("[PARTIAL] web (answers slowly)", "", Claim.WARNING),
        ("[DIGEST] 2 alerts: web2 DOWN and 1 more", "- web DEGRADED (answers slowly)", Claim.WARNING),
        ("[DIGEST] 2 alerts: web DOWN and 1 more", "- web2 DEGRADED (answers slowly)", Claim.OUTAGE),
        ("[DIGEST] 30 alerts: db DOWN and 29 more", "- and 19 more: web, api", Claim.UNSTATED),
    ],
)
def test_what_a_message_claims(honest: History, subject: str, text: str, claim: Claim) -> None:
    assert claim_of(replace(honest.deliveries[0], subject=subject, text=text), "web") is claim


@pytest.mark.parametrize(
    ("line", "claim", "is_flapping"),
    [
        ("- the cluster DEGRADED (cannot judge 1 service: web)", Claim.WARNING, False),
        ("- peer a DOWN (no answer in time), keeps failing", Claim.OUTAGE, True),
    ],
)
def test_what_a_digest_says_about_the_monitoring(
    honest: History, line: str, claim: Claim, is_flapping: bool
) -> None:
    digest = replace(honest.deliveries[0], subject="[DIGEST] 2 alerts: db DOWN and 1 more", text=line)
    assert claim_of(digest, OWN) is claim
    assert digest.calls_flapping(OWN) is is_flapping


def objections(rule: str, history: History, channel: str = "") -> list[str]:
    """What one rule says of a scripted history, perhaps only about one channel."""
    return [breach.text for breach in outcome.RULES[rule](Facts(history)) if channel in breach.text]


CRASHES = [(100, 140, "errs"), (220, 260, "errs"), (340, 380, "errs")]
"""The service keeps failing from the third."""
CRASH_ALERTS = [
    *to_people(105, DOWN, "1"),
    *to_people(145, UP, "1"),
    *to_people(225, DOWN, "2"),
    *to_people(265, UP, "2"),
    *to_people(345, DOWN, "3"),
]
DEATHS = [(450, 700, "errs"), (800, 1_200, "errs"), (1_300, 1_950, "errs")]
RINGS_AT = (575, 1_045, 1_785)
"""After 2, 4 and 8 minutes."""


def crash_loop(rings_at: tuple[int, ...], *spells: tuple[str, int, int], key: str = "") -> History:
    rings = [one for at in rings_at for one in to_people(at, RING, key or f"ring {at}")]
    return scripted.history(CRASHES + DEATHS, [*CRASH_ALERTS, *to_people(455, NOTE, "3"), *rings], spells)


def test_relapses_that_ring_in_time_are_accepted() -> None:
    history = crash_loop(RINGS_AT)
    assert objections("rung", history) == objections("noise", history) == []


@pytest.mark.parametrize("count", [0, 1, 2])
@pytest.mark.parametrize(
    "spells",
    [(), [("acknowledged", 360, 360)], [("page acknowledged", at, at) for at in (360, 500, 900, 1_400)]],
)
def test_each_relapse_that_lasts_must_ring(count: int, spells) -> None:
    for channel in ("chat", "pager"):
        assert len(objections("rung", crash_loop(RINGS_AT[:count], *spells), f"{channel} does")) == 3 - count


def test_the_time_until_a_ring_doubles_only_once_for_each_ring() -> None:
    assert len(objections("rung", crash_loop((575, 1_150, 1_785)))) == 2


def test_a_ring_may_be_a_line_in_a_digest() -> None:
    history = crash_loop(RINGS_AT[:1])
    line = "Other alerts (1)\n- shop DOWN (HTTP 503), keeps failing"
    for at in RINGS_AT[1:]:
        history.deliveries += to_people(at, "[DIGEST] 2 alerts: blog DOWN and 1 more", f"{at}", text=line)
    assert set(Facts(history).settled("shop")) == set(RINGS_AT)
    assert objections("rung", history) == objections("noise", history) == []


def test_a_ring_that_joins_an_open_page_wakes_nobody() -> None:
    history = crash_loop(RINGS_AT, key="3")
    assert (len(objections("rung", history)), len(objections("rung", history, "pager does"))) == (3, 3)


def test_a_relapse_that_is_acknowledged_in_watchtower_must_not_ring() -> None:
    acknowledged = ("acknowledged", 1_400, 1_400)
    assert objections("rung", crash_loop(RINGS_AT[:2], acknowledged)) == []
    assert len(objections("noise", crash_loop(RINGS_AT, acknowledged), "acknowledged relapse")) == 2
    assert objections("noise", crash_loop(RINGS_AT, ("page acknowledged", 1_400, 1_400))) == []


@pytest.mark.parametrize(
    "added",
    [to_people(480, RING), to_people(805, NOTE), [scripted.message(455, "pager", NOTE, key="new")]],
    ids=["early ring", "second note", "note on a new page"],
)
def test_a_relapse_that_has_not_lasted_gets_one_quiet_note(added: list[Delivery]) -> None:
    deliveries = [*CRASH_ALERTS, *to_people(455, NOTE), *added]
    assert len(objections("noise", scripted.history(CRASHES + DEATHS, deliveries))) == 1


@pytest.mark.parametrize(("at", "rules"), [(600, {"held"}), (685, set()), (760, {"closed"})])
def test_the_end_of_a_third_outage_waits_for_ten_intervals(at: int, rules: set[str]) -> None:
    history = scripted.history(CRASHES, [*CRASH_ALERTS, *to_people(at, UP, "3")])
    assert {rule for rule in ("held", "closed") if objections(rule, history)} == rules


def test_a_digest_can_end_an_outage_and_remind_of_a_warning() -> None:
    text = "Other alerts (1)\n- shop STILL DEGRADED (answers slowly)\n\nOutage ended (1)\n- shop after 40 s"
    digest = scripted.message(145, "chat", "[DIGEST] 2 alerts: blog DOWN and 1 more", text=text)
    deliveries = [digest if (one.at, one.channel) == (145, "chat") else one for one in CRASH_ALERTS]
    # The third outage has a wait only if the first two were told apart.
    assert len(objections("held", scripted.history(CRASHES, [*deliveries, *to_people(600, UP, "3")]))) == 2


def test_a_page_stays_open_during_the_wait() -> None:
    ends = [scripted.message(400, "pager", UP, key="3"), *to_people(685, UP)]
    assert len(objections("held", scripted.history(CRASHES, CRASH_ALERTS + ends), "pager")) == 1


@pytest.mark.parametrize(("at", "rules"), [(1_345, {"held"}), (1_645, set()), (1_720, {"closed"})])
def test_the_wait_doubles_after_an_announced_end(at: int, rules: set[str]) -> None:
    later = [*to_people(685, UP, "3"), *to_people(1_005, DOWN, "4"), *to_people(at, UP, "4")]
    history = scripted.history([*CRASHES, (1_000, 1_040, "errs")], CRASH_ALERTS + later)
    assert {rule for rule in ("held", "closed") if objections(rule, history)} == rules


@pytest.mark.parametrize(("at", "is_late"), [(1_945, False), (2_020, True)])
def test_the_wait_doubles_after_an_end_that_came_while_failures_were_rare(at: int, is_late: bool) -> None:
    later = [*to_people(685, UP, "3"), *to_people(1_305, DOWN, "4"), *to_people(at, UP, "4")]
    troubles = [*CRASHES, (370, 900, "twentieth"), (1_300, 1_340, "errs")]
    assert bool(objections("closed", scripted.history(troubles, CRASH_ALERTS + later))) is is_late


def test_no_wait_is_longer_than_half_an_hour() -> None:
    troubles, deliveries, at = [*CRASHES], [*CRASH_ALERTS, *to_people(685, UP, "3")], 1_000
    for wait_s in (600, 1_200, 1_800, 1_900):
        troubles.append((at, at + 40, "errs"))
        deliveries += [*to_people(at + 5, DOWN, f"{at}"), *to_people(at + 45 + wait_s, UP, f"{at}")]
        at += wait_s + 200
    (late,) = objections("closed", scripted.history(troubles, deliveries, until=at), "pager")
    assert "of 5205," in late


@pytest.mark.parametrize("kind", ["silence", "maintenance"])
def test_planned_failures_neither_delay_the_end_of_an_outage_nor_date_it(kind: str) -> None:
    def history(since: int, end_at: int) -> History:
        text = f"Since: {datetime.fromtimestamp(WALL_S + since, UTC):%Y-%m-%d %H:%M:%S} UTC"
        deliveries = [*to_people(345, DOWN, "1", text=text), *to_people(end_at, UP, "1")]
        return scripted.history(CRASHES, deliveries, [(kind, 90, 320)])

    assert objections("closed", history(342, 385)) == objections("dated", history(342, 385)) == []
    assert len(objections("closed", history(342, 685))) == 2
    assert len(objections("dated", history(222, 385))) == 2


@pytest.mark.parametrize("condition", ["every-third", "third", "half", "alternates"])
def test_failing_requests_are_reported_and_not_called_recovered(condition: str) -> None:
    def history(*deliveries: Delivery) -> History:
        return scripted.history([(100, 1_500, condition)], deliveries)

    reported = to_people(340, SOME_FAIL)
    assert not broken(history(*reported, *to_people(1_805, UP)))
    assert broken(history()) == {"partial"}
    assert objections("partial", history(*to_people(340, "[DEGRADED] shop (answers slowly)")))
    assert broken(history(*reported, *to_people(1_200, UP))) >= {"held"}


def test_a_death_after_failing_requests_is_worse() -> None:
    history = scripted.history([(100, 600, "third"), (600, 800, "errs")], to_people(340, SOME_FAIL))
    assert objections("alerted", history, "chat")


@pytest.mark.parametrize(
    ("troubles", "is_wrong"), [([(100, 900, "twentieth")], True), (CRASHES[:2], True), (CRASHES, False)]
)
def test_rare_failures_and_two_restarts_are_not_partial(troubles, is_wrong: bool) -> None:
    assert bool(objections("partial", scripted.history(troubles, to_people(400, SOME_FAIL)))) is is_wrong


@pytest.mark.parametrize(
    ("changed", "kinds"),
    [({}, []), ({265: ""}, ["recovery"]), ({345: ""}, ["outage"]), ({345: NOTE}, ["note", "outage"])],
)
def test_a_plain_webhook_gets_each_outage_and_recovery(changed: dict[int, str], kinds: list[str]) -> None:
    subjects = {105: DOWN, 145: UP, 225: DOWN, 265: UP, 345: DOWN, 385: UP} | changed
    sent = [scripted.message(at, "webhook", subject) for at, subject in subjects.items() if subject]
    assert [breach.kind for breach in outcome.RULES["exact"](Facts(scripted.history(CRASHES, sent)))] == kinds


def test_a_plain_webhook_has_no_wait() -> None:
    sent = [scripted.message(at, "webhook", subject) for at, subject in ((345, DOWN), (685, UP))]
    assert objections("closed", scripted.history(CRASHES, CRASH_ALERTS + sent), "webhook")


def test_the_rules_need_nothing_of_the_ledger(honest: History) -> None:
    history = copy.copy(honest)
    history.deliveries = instead(honest, message(honest, "hook", "[DOWN] search"))
    for name in (
        "log",
        "finals",
        "proposals",
        "acks",
        "tenures",
        "lets",
        "accepted_unconfirmed",
        "exemptions",
    ):
        delattr(history, name)
    history.seconds = [replace(second, has_majority=None, entries=None) for second in honest.seconds]
    history.spells = [spell for spell in honest.spells if spell.what != "no quorum"]
    assert broken(history) == {"alerted", "mentioned"}


def test_the_rules_import_nothing_of_the_product() -> None:
    trees = (ast.parse(path.read_text()) for path in Path(__file__).with_name("rules").glob("*.py"))
    modules = {node.module for tree in trees for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)}
    assert not any(name.startswith("watchtower") for name in modules)
    assert modules.isdisjoint(("simulation.replay", "simulation.delays", "simulation.exemptions"))
