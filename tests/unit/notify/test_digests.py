"""A digest means what its members mean, and each line says which member it is."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from support.notify import builders
from support.notify import digests as made

from watchtower.core.model import Evidence, Incident, Level, NoticeKind, Notification, Opinion
from watchtower.core.phrases import EXPIRED, GONE, LAST_REPORTED
from watchtower.core.records.prometheus import Alert, alert_subject, fingerprint
from watchtower.notify.formats.text_formats import plain
from watchtower.notify.message import Message
from watchtower.notify.messages.render import render
from watchtower.notify.providers.webhook import webhook_body


def alerts(*labels: dict[str, str]) -> list[Incident]:
    """One incident for each set of labels."""
    sent = (
        Alert(labels={"alertname": "Crash", **one}, starts_wall=1, ends_wall=2, received_wall=1)
        for one in labels
    )
    return [
        made.incident(number, alert_subject(one, fingerprint(one.labels)), alert=one)
        for number, one in enumerate(sent, 1)
    ]


def members(
    incidents: list[Incident], kind: NoticeKind = NoticeKind.FIRING, **notice: object
) -> list[Notification]:
    """One notification for each."""
    return [made.member(one.number, one.service, kind, evidence=(), **notice) for one in incidents]


def lines(message: Message) -> list[str]:
    """Of all groups."""
    return [line for group in message.groups for line in group.lines]


def test_a_line_has_the_labels_that_differ_and_the_webhook_all() -> None:
    common = {"instance": "exporter", "namespace": "shop"}
    labels = [
        {**common, "pod": "cart-1", "reason": "OOMKilled"},
        {**common, "pod": "cart-2", "reason": "Error"},
    ]
    incidents = alerts(*labels)
    message = made.digest(incidents, members(incidents, reason="restarts"), 0)
    assert lines(message) == [
        "Crash on exporter pod=cart-1 reason=OOMKilled FIRING (restarts)",
        "Crash on exporter pod=cart-2 reason=Error FIRING (restarts)",
    ]
    assert dict(message.facts)["Labels"] == "namespace=shop"
    assert [one["labels"] for one in webhook_body(message)["members"]] == [
        one.alert.labels for one in incidents
    ]


@pytest.mark.parametrize("label", ["pod", "instance", "zone"])
def test_lines_differ_when_only_the_end_of_a_long_value_does(label: str) -> None:
    noise = {f"a{number}": "x" for number in range(9)}
    incidents = alerts(
        *({**noise, label: f"{'long-' * 60}{number}"} for number in range(3)), {"alertname": "Other"}
    )
    for kind in (NoticeKind.FIRING, NoticeKind.RESOLVED):
        assert len(set(lines(made.digest(incidents, members(incidents, kind), 0)))) == 4


@pytest.mark.parametrize("other", ["api", "web"], ids=["listed", "first"])
def test_a_digest_names_the_problem_that_a_peer_has_reported(other: str) -> None:
    problem = "it has no free file descriptor or memory for a connection"
    evidence = (Evidence(peer="b", opinion=Opinion.DOWN, text="no answer"),)
    reason = f"2 of 2 peers see it down{LAST_REPORTED}{problem}"
    items = [
        made.member(1, "peer/a", NoticeKind.FIRING, evidence=evidence, reason=reason),
        made.member(2, other, NoticeKind.FIRING),
    ]
    message = made.digest([made.incident(1, "peer/a"), made.incident(2, other)], items, 0)
    assert f"no answer; it last reported: {problem}" in plain(message)


def test_what_has_expired_or_was_removed_has_not_recovered() -> None:
    expired, resolved = alerts({"pod": "1"}, {"pod": "2"})
    ends = [
        *members([expired], NoticeKind.RESOLVED, reason=EXPIRED),
        *members([resolved], NoticeKind.RESOLVED),
        made.member(3, "removed", NoticeKind.RESOLVED, reason=GONE),
    ]
    message = made.digest([expired, resolved], ends, 0)
    assert message.subject.startswith("[DIGEST] 1 recovered, 1 expired, 1 no longer monitored: ")
    assert [(group.title, group.lines[0].split(" after")[0]) for group in message.groups] == [
        ("Recovered (1)", "Crash pod=2"),
        ("Expired (1)", "Crash pod=1"),
        ("No longer monitored (1)", "removed"),
    ]
    assert {one.incident: one.state for one in message.members} == {1: "EXPIRED", 2: "RESOLVED", 3: "CLOSED"}


@pytest.mark.parametrize(
    ("kind", "line"),
    [
        (NoticeKind.FLAPPING, "mail FLAPPING (connection refused)"),
        (NoticeKind.REMINDER, "mail STILL DOWN (connection refused)"),
        (NoticeKind.ESCALATION, "mail DOWN (connection refused), not acknowledged"),
    ],
)
def test_a_line_says_what_its_own_message_would(kind: NoticeKind, line: str) -> None:
    assert lines(made.digest([made.incident(1, "mail")], [made.member(1, "mail", kind)], 0)) == [line]


def test_a_recovery_says_that_its_service_fails_again() -> None:
    """It is listed last, and would be the last word."""
    ended = replace(made.incident(1, "mail"), closed_wall=made.BEGAN + 20)
    both = [made.member(1, "mail", NoticeKind.RESOLVED), made.member(2, "mail")]
    assert lines(made.digest([ended, made.incident(2, "mail")], both, 0))[-1].endswith(
        ", and is failing again"
    )


def test_plain_text_names_all_members_if_there_is_room() -> None:
    message = made.storm()
    assert all(one.service in plain(message) for one in message.members if one.service.startswith("shop"))
    shorter = plain(message, 1_024)
    assert "- and 498 more: shop-002, shop-003, " in shorter
    assert ", …\n" in shorter
    assert 1_024 - len(", shop-000") < len(shorter) <= 1_024


@pytest.mark.parametrize("limit", [400, 1_024])
def test_a_pager_with_little_room_gets_fewer_lines_rather_than_none(limit: int) -> None:
    """The limits are those of Splunk On-Call and PagerDuty."""
    incidents = alerts(
        *({"pod": f"checkout-7d9f8b6c5d-{number:05}", "node": f"{number}{'n' * 40}"} for number in range(30))
    )
    text = plain(made.digest(incidents, members(incidents), 0), limit)
    shown = text.count("- Crash ")
    assert (len(text) <= limit, shown > 0, f"- and {29 - shown} more" in text) == (True, True, True)
    assert text.startswith("Crash pod=checkout-7d9f8b6c5d-00000 ")


@pytest.mark.parametrize("has_ended", [False, True])
def test_the_line_of_an_unhealthy_peer_names_the_cause(has_ended: bool) -> None:
    """The others see it up, so only its own report says what is wrong."""
    evidence = tuple(replace(one, opinion=Opinion.UP) for one in made.REFUSED[1:])
    seen = {"level": Level.DEGRADED, "reason": "its clock is +9.0 s off", "evidence": evidence}
    peer = made.incident(2, "peer/a", closed_wall=(made.BEGAN + 60) * has_ended, **seen)
    both = [made.member(1, "mail"), made.member(2, "peer/a", **seen)]
    assert seen["reason"] in plain(made.digest([made.incident(1, "mail"), peer], both, 0))


@pytest.mark.parametrize("about", ["alert", "recovery", "first in a digest", "second in a digest"])
def test_people_read_every_dependent_and_programs_get_one_line(about: str) -> None:
    shops = [f"shop-{number:03}" for number in range(1, 121)]
    incidents = [made.incident(*pair) for pair in enumerate(["orders-db", "mail", *shops], 1)]
    if about.endswith("digest"):
        level = Level.DEGRADED if about.startswith("first") else Level.DOWN
        message = made.digest(
            incidents, [made.member(1, "orders-db"), made.member(2, "mail", level=level)], 120
        )
    else:
        kind = NoticeKind.FIRING if about == "alert" else NoticeKind.RESOLVED
        item = builders.notification(kind, service="orders-db", incident=1)
        message = render(item, made.state(incidents), made.settings(120))
    text = plain(message)
    assert [name for name in shops if text.count(name) != 1] == []
    assert max(map(len, webhook_body(message)["facts"].values())) <= 300
