"""Each rule can fail, its clock stops only for its reasons, and it knows nothing of the ledger.

The histories are real ones, in which a test changes what the receivers got.
"""

from __future__ import annotations

import ast
import copy
from pathlib import Path

import pytest
from msgspec.structs import replace
from simulation import outcome, plans
from simulation.history import History, Spell
from simulation.receivers import OWN, Claim, Delivery, claim_of
from simulation.rules.facts import Facts
from simulation.rules.noise import BUDGET_PER_PEER, Noise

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


def test_the_rules_import_only_the_settings_of_the_product() -> None:
    trees = (ast.parse(path.read_text()) for path in Path(__file__).with_name("rules").glob("*.py"))
    modules = {node.module for tree in trees for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)}
    assert {name for name in modules if name.startswith("watchtower")} == {"watchtower.core.settings"}
    assert modules.isdisjoint(("simulation.replay", "simulation.delays", "simulation.exemptions"))
