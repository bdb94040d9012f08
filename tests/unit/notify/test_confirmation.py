"""The note with which an alert of the ledger confirms an unconfirmed one."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.core.builders import WALL
from support.notify.last_peer import FILE, Cluster, sent_lines

from watchtower.core.model import NoticeKind, Opinion
from watchtower.core.status import Notified
from watchtower.notify.message import Message
from watchtower.notify.messages.render import render

SENT_WALL = WALL + 5
NOTE = "This confirms the unconfirmed alert of 1970-01-12 13:46:45 UTC = 14:46:45 CET."


@pytest.fixture
def cluster(tmp_path: Path) -> Cluster:
    return Cluster(tmp_path, FILE.replace("window: 6", "window: 60")).wait(20)


def sent_to(channel: str, *services: str) -> Notified:
    return {(service, channel): SENT_WALL for service in services}


def rendered(cluster: Cluster, kind: NoticeKind, channel: str, notified: Notified) -> Message:
    state = cluster.book.state
    (item,) = (item for item in state.notifications.values() if (item.kind, item.channel) == (kind, channel))
    return render(item, state, cluster.settings, may_repeat=False, notified=notified)


@pytest.mark.parametrize("channel", ["mail", "slack", "webhook", "template", "jira"])
def test_an_alert_says_when_its_channel_got_the_unconfirmed_one(cluster: Cluster, channel: str) -> None:
    message = rendered(cluster.fail("db").wait(3), NoticeKind.FIRING, channel, sent_to(channel, "db"))
    assert (message.notes, message.is_repeat) == ((NOTE,), False)
    assert NOTE in "\n".join(sent_lines(cluster.settings.channels[channel], message))


@pytest.mark.parametrize(
    "notified",
    [{}, sent_to("slack", "db"), sent_to("mail", "shop")],
    ids=["no record", "another channel", "another service"],
)
def test_without_a_record_of_its_own_an_alert_has_no_note(cluster: Cluster, notified: Notified) -> None:
    assert rendered(cluster.fail("db").wait(3), NoticeKind.FIRING, "mail", notified).notes == ()


def test_a_warning_confirms_no_outage(cluster: Cluster) -> None:
    cluster.fail("db", opinion=Opinion.DEGRADED).wait(3)
    assert rendered(cluster, NoticeKind.FIRING, "mail", sent_to("mail", "db")).notes == ()


@pytest.mark.parametrize("kind", [NoticeKind.FIRING, NoticeKind.RESOLVED])
def test_an_outage_that_has_ended_confirms_nothing(cluster: Cluster, kind: NoticeKind) -> None:
    """The unconfirmed alert may be about a later outage."""
    cluster.fail("db").wait(3).fail().wait(3)
    assert rendered(cluster, kind, "mail", sent_to("mail", "db")).notes == ()


@pytest.mark.parametrize(("services", "names"), [(("cache",), "cache"), (("cache", "queue"), "cache, queue")])
def test_a_digest_names_the_alerts_that_it_confirms(cluster: Cluster, services, names: str) -> None:
    cluster.fail("cache", "queue").wait(8)
    message = rendered(cluster, NoticeKind.DIGEST, "mail", sent_to("mail", "db", *services))
    assert message.notes == (f"This confirms the unconfirmed alerts for {names}.",)
