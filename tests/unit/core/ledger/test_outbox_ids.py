"""Ids and keys are the same on every peer, and unique to the cluster."""

from __future__ import annotations

from msgspec.structs import replace
from support.core.builders import Book

from watchtower.core.ledger.outbox import incident_key, notification_id
from watchtower.core.model import NoticeKind, Outcome, State

OLD = State(cluster="test", founded_wall=1_790_000_000.25)
NEW = replace(OLD, gate=3)


def test_an_older_release_computes_the_same() -> None:
    """Wait until every peer runs a release with marks, an id is only the hash of transition and channel."""
    assert notification_id(OLD, "web", NoticeKind.FIRING, "1", "chat") == "796bc5c3eb371623"


def test_ids_differ_in_every_part() -> None:
    ids = {
        notification_id(replace(OLD, cluster=cluster), service, kind, number, channel)
        for cluster in ("t", "te")
        for service in ("st", "s")
        for kind in NoticeKind
        for number in ("1", "11")
        for channel in ("1chat", "chat")
    }
    assert len(ids) == 2 * 2 * len(NoticeKind) * 2 * 2


def test_a_cluster_founded_again_has_different_ids() -> None:
    """A mail service drops the Message-IDs that it knows; PagerDuty adds to the incident of a key."""
    again = replace(NEW, founded_wall=NEW.founded_wall + 1)
    ids = {notification_id(one, "web", NoticeKind.FIRING, "1", "chat") for one in (OLD, NEW, again)}
    keys = {incident_key(one, 1) for one in (OLD, NEW, again)}
    assert (len(ids), len(keys)) == (3, 3)


def test_an_alert_of_an_older_release_is_resolved_under_its_old_key() -> None:
    book = Book(gate=1)
    (item,) = book.opened()
    book.claim(item)
    book.settle(item, Outcome.ACCEPTED)
    assert incident_key(book.state, 1) == "incident-1"
    book.state = replace(book.state, gate=3)
    _, end = book.closed()
    assert incident_key(book.state, 1) == "incident-1"
    assert len(end.id) > len(item.id)
    (first,) = book.opened()
    before = incident_key(book.state, first.incident)
    book.state = replace(book.state, founded_wall=1.0)
    assert incident_key(book.state, first.incident) == before != incident_key(book.state, 3)
