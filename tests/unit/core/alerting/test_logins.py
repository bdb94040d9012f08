"""The alerts of services whose probes end at another host's login, which can last for weeks."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.core.alerter import Alerter

from watchtower.core.model import Level, Opinion, ResultKind, Vote

LOGIN = Vote(opinion=Opinion.UNKNOWN, kind=ResultKind.STATUS, text="probably a login")
PENDING = Vote(opinion=Opinion.UNKNOWN, kind=ResultKind.PENDING)
BLIND = Vote(opinion=Opinion.UNKNOWN, kind=ResultKind.INCONCLUSIVE, text="no token")
OTHERS = ("api", "shop")


@pytest.fixture
def alerter(tmp_path: Path) -> Alerter:
    services = "".join(f"  {name}: http://{name}.test\n" for name in ("wiki", *OTHERS))
    return Alerter(tmp_path, f"notify: {{hook: 'json://hook.test/'}}\nservices:\n{services}")


def subjects(alerter: Alerter) -> list[str]:
    return [one.subject for one in alerter.messages("hook")]


def test_an_outage_that_ends_at_a_login_is_closed_without_a_recovery(alerter: Alerter) -> None:
    alerter.votes = {"wiki": Vote(opinion=Opinion.DOWN, text="HTTP 502")}
    alerter.until(60).votes = {"wiki": LOGIN}
    assert alerter.until(170).incident("wiki").is_open
    assert not alerter.until(190).incident("wiki").is_open
    down, closed, warning = subjects(alerter.until(520))
    assert "DOWN" in down
    assert closed.startswith("[CLOSED] wiki")
    assert "cluster" in warning


@pytest.mark.parametrize("vote", [PENDING, Vote(opinion=Opinion.UNKNOWN, kind=LOGIN.kind, suspect=True)])
def test_an_outage_stays_open_until_a_majority_sees_the_login(alerter: Alerter, vote: Vote) -> None:
    """As after a restart, or an upgrade."""
    alerter.votes = {"wiki": Vote(opinion=Opinion.DOWN, text="HTTP 401")}
    alerter.until(20).votes = {"wiki": vote}
    alerter.votes_of = {"a": {"wiki": LOGIN}}
    assert alerter.until(160).incident("wiki").is_open
    alerter.votes_of["b"] = {"wiki": LOGIN}
    assert not alerter.until(162).incident("wiki").is_open


def test_a_login_hides_no_blindness_and_remains_as_a_warning(alerter: Alerter) -> None:
    alerter.votes = {"wiki": LOGIN}
    alerter.until(320).votes |= dict.fromkeys(OTHERS, BLIND)
    assert alerter.until(760).incident("cluster").level is Level.DOWN
    alerter.votes = {"wiki": LOGIN}
    assert alerter.until(800).incident("cluster").level is Level.DEGRADED
    assert [one.state for one in alerter.messages("hook")] == ["DEGRADED", "WORSE", "OUTAGE ENDED"]


def test_votes_that_are_missing_after_a_revision_page_nobody(alerter: Alerter) -> None:
    alerter.votes = dict.fromkeys(OTHERS, LOGIN)
    alerter.until(320).votes = dict.fromkeys(OTHERS, PENDING)
    assert len(subjects(alerter.until(360))) == 1


@pytest.mark.parametrize(("fails_again", "steps"), [(False, 0), (True, 1)])
def test_no_escalation_while_the_probes_are_back_at_the_login(
    tmp_path: Path, fails_again: bool, steps: int
) -> None:
    alerter = Alerter(
        tmp_path,
        "notify: {hook: 'json://hook.test/', boss: 'json://boss.test/'}\n"
        "escalation: {night: [{notify: hook}, {after: 100s, notify: boss}]}\n"
        "services: {wiki: {url: 'http://wiki.test', alert: night}}",
    )
    down = {"wiki": Vote(opinion=Opinion.DOWN, text="HTTP 502")}
    alerter.votes = down
    alerter.until(60).votes = {"wiki": LOGIN}
    assert alerter.until(150).messages("boss") == []
    alerter.votes = down if fails_again else alerter.votes
    assert len(alerter.until(300).messages("boss")) == steps
