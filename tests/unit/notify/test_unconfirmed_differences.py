"""An unconfirmed alert is the ordinary alert, marked. KINDS and DIFFERENCES list all in which they differ.

Each story runs with a majority and on the last peer. The last requests to each channel are then compared, as
lines of the form `field> text`. A difference that is not listed fails, and so does one that no longer occurs.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from support.notify.last_peer import CHANNELS, Cluster, sent_lines

pytestmark = pytest.mark.slow


class Kind(NamedTuple):
    """What happens, and the subject line of its last message with and without a majority."""

    story: Callable[[Cluster], Cluster]
    confirmed: str
    unconfirmed: str


READ_LATER = {"slack", "mail", "markdown", "webhook", "alertmanager"}
"""The channels that get a summary."""


def miss(cluster: Cluster) -> Cluster:
    cluster.broken = READ_LATER
    cluster.fail("db").wait(8).fail().wait(2)
    cluster.broken = set()
    cluster.got.clear()
    return cluster.wait(25)


CAUSES = ("cache", "queue", "search", "worker")
ONE = "1/3 peers, unconfirmed"
KINDS = {
    "alert": Kind(
        lambda it: it.fail("db", "shop").wait(5),
        "[DOWN] Orders DB (HTTP 503) 3/3 peers",
        f"[DOWN] Orders DB (HTTP 503) {ONE}",
    ),
    "risk-and-advice": Kind(
        lambda it: it.fail("pay-a", finding="all_down").wait(5),
        "[DOWN] pay-a (HTTP 503) 3/3 peers",
        f"[DOWN] pay-a (HTTP 503) {ONE}",
    ),
    "escalation": Kind(
        lambda it: it.fail("db", "shop").wait(43),
        "[DOWN] Orders DB for 40 s, not acknowledged (HTTP 503) 3/3 peers",
        f"[DOWN] Orders DB (HTTP 503) {ONE}",
    ),
    "flapping": Kind(
        lambda it: it.fail("db").wait(4).fail().wait(4).fail("db").wait(4),
        "[DOWN] Orders DB (HTTP 503) 3/3 peers",
        f"[DOWN] Orders DB (HTTP 503) {ONE}",
    ),
    "recovery": Kind(
        lambda it: it.fail("db", "shop").wait(10).fail("shop").wait(2),
        "[RECOVERED] Orders DB after 10 s",
        f"[RECOVERED] Orders DB {ONE}",
    ),
    "joins-group": Kind(
        lambda it: it.fail("cache").wait(8).fail("cache", "queue").wait(12),
        "[DOWN] queue (HTTP 503) 3/3 peers",
        f"[DOWN] queue (HTTP 503) {ONE}",
    ),
    "list": Kind(
        lambda it: it.fail(*CAUSES).wait(9),
        "[DIGEST] 2 alerts: cache DOWN (HTTP 503) and 1 more",
        f"[DOWN] cache (HTTP 503) and 1 more, {ONE}",
    ),
    "escalated-list": Kind(
        lambda it: it.fail(*CAUSES).wait(55),
        "[DIGEST] 2 alerts: cache DOWN (HTTP 503), not acknowledged and 1 more",
        f"[DOWN] cache (HTTP 503) and 1 more, {ONE}",
    ),
    "recovered-list": Kind(
        lambda it: it.fail(*CAUSES).wait(10).fail().wait(10),
        "[DIGEST] 2 recovered: cache, queue",
        f"[RECOVERED] cache and 1 more, {ONE}",
    ),
    "summary": Kind(
        miss,
        "[MISSED] 1 outage while channel slack was not working",
        f"[MISSED] 1 outage ended before its alert was sent, {ONE}",
    ),
    "posted": Kind(
        lambda it: it.fire("p1").wait(3),
        "[FIRING] Disk (Disk full)",
        "[FIRING] Disk (Disk full), unconfirmed",
    ),
    "posted-list": Kind(
        lambda it: it.fire("p1", "p2", team="grouped").wait(9),
        "[DIGEST] 2 alerts: Disk pod=p1 FIRING (Disk full) and 1 more",
        "[FIRING] Disk pod=p1 (Disk full) and 1 more, unconfirmed",
    ),
    "posted-escalation": Kind(
        lambda it: it.fire("p1").wait(43),
        "[FIRING] Disk for 1 min, not acknowledged (Disk full)",
        "[FIRING] Disk (Disk full), unconfirmed",
    ),
    "resolved": Kind(
        lambda it: it.fire("p1").wait(5).fire("p1", lasts_s=0).wait(3),
        "[RESOLVED] Disk after 26 s",
        "[RESOLVED] Disk, unconfirmed",
    ),
    "expired": Kind(
        lambda it: it.fire("p1", lasts_s=20).wait(38),
        "[EXPIRED] Disk after 40 s",
        "[EXPIRED] Disk, unconfirmed",
    ),
}
ALL = set(KINDS)
LISTS = {"list", "escalated-list", "recovered-list", "posted-list"}
SINGLE = ALL - LISTS - {"summary"}
POSTED = {"posted", "posted-list", "posted-escalation", "resolved", "expired"}
ENDS = {"recovery", "recovered-list", "summary", "resolved", "expired"}
ESCALATIONS = {"escalation", "escalated-list", "posted-escalation"}


class Difference(NamedTuple):
    """Why these kinds differ, and patterns of the text that only one of the two messages has."""

    reason: str
    kinds: set[str]
    confirmed: str = "(?!)"
    unconfirmed: str = "(?!)"


def differs(reason: str, kinds: set[str], pattern: str) -> Difference:
    return Difference(reason, kinds, pattern, pattern)


DIFFERENCES = (
    # The mark
    Difference("It is marked, also under a template.", ALL, unconfirmed=r", unconfirmed"),
    Difference(
        "In Alertmanager's JSON, the mark is an annotation.",
        ALL - POSTED | ESCALATIONS,
        unconfirmed=r".*nnotations\.unconfirmed> .*",
    ),
    Difference(
        "It says that others may report the same.", ALL, unconfirmed=r" Other peers may report the same\."
    ),
    Difference("It says who sends it alone.", ALL, unconfirmed=r" (Seen|Sent) by peer a alone[^.]*\."),
    Difference(
        "One peer has voted.",
        SINGLE - POSTED,
        r", b and c see|, b, c(?=: down)|3 of 3|^evidence.peer> [bc]",
        r" sees|1 of 3",
    ),
    Difference(
        "It cannot see acknowledgements.",
        ESCALATIONS,
        r" Nobody has acknowledged it\.|, not acknowledged",
        r" \(?This peer cannot see acknowledgements\.\)?",
    ),
    Difference(
        "In an SMS, that sentence takes the room of dependents or a link.",
        {"escalation"},
        r"(?<=\d UTC) (affected: |https).*",
    ),
    differs(
        "The SMS of a list has another link, or that sentence takes its room.",
        {"list", "escalated-list"},
        r"(?<=- also queue) .*",
    ),
    Difference(
        "It also links to its sender, past any load balancer.",
        ALL,
        unconfirmed=r".*(Via peer a|http://a\.test/).*",
    ),
    # No incident in the ledger
    Difference(
        "Nothing can be acknowledged or silenced.",
        ALL - ENDS,
        r" ((Acknowledge[^:]*|Silence): )?https\S+/a/(\d|digest/)\S+"
        r"|^blocks.*> (actions|button|primary)|^blocks.elements.text\..*",
    ),
    differs("It has no incident number.", ALL, r"incident \d \| |^members.incident> \d|(?<=> incident:) \d"),
    differs("Nor has the previous incident.", {"flapping"}, r"(?<=previous incident) \(#1\)"),
    differs(
        "Its page and mail thread have a key of their own.",
        ALL,
        r"(incident|digest|missed|unconfirmed)-[\w-]+",
    ),
    differs(
        "It has its own delivery id, and its attempts are not counted.",
        ALL,
        r"(?i)delivery \w+ \| attempt \d \| | \| delivery \w+|.*(delivery.id|message-id|attempt)[>:] .*",
    ),
    Difference("A posted alert has no page of its own.", {"posted", "posted-escalation"}, r"incidents/1"),
    # What receivers of a `notice` rely on
    differs("Its kind is `notice`.", ALL, r"(^kind>|> kind:) \w+$"),
    Difference(
        "Its subject is in `members`, and `incident` is null.",
        SINGLE,
        r"^incident\..*",
        r"^members\..*|^incident> None",
    ),
    differs("A webhook's recovery has no severity.", {"recovery", "recovered-list"}, r"^severity> .*"),
    Difference("`Since` is only a time.", SINGLE - ENDS, r" \([^()]* before this alert\)"),
    Difference(
        "It links to all incidents.",
        SINGLE & (POSTED | ENDS),
        unconfirmed=r"( All incidents:)? https\S+/incidents$",
    ),
    differs("Its state is the word in its subject.", LISTS, r"(^state>|> state:) \w+$"),
    differs("The webhook's list has its own title and lines.", LISTS, r"^groups\..*"),
    Difference(
        "The webhook's summary has its own title.",
        {"summary"},
        r"^groups.title> 1 outage",
        r"^groups.title> Outages \(1\)",
    ),
    differs("Escalated members are `firing`.", {"escalated-list"}, r"^members.kind> .*"),
    Difference("The `title` of a list is its subject.", LISTS, unconfirmed=r"(?<=> title:) SUBJECT"),
    Difference(
        "A list does not say why it is one. Posted alerts give the first summary.",
        LISTS,
        r" grouped by its route",
        r"((?<=facts.Why>)|(?<=> reason:)) Disk full",
    ),
    Difference(
        "The fact `Expired` is also in a single message.", {"expired"}, unconfirmed=r"^facts.Expired> .*"
    ),
    # No outbox
    Difference(
        "Dependents are grouped at once, not after the alert.",
        {"alert"},
        unconfirmed=r"^facts.Grouped> .*",
    ),
    differs(
        "It is dated when it is sent, not when it is queued.",
        {"joins-group", "escalated-list", "summary"},
        r"(header.Date>|> at:|> duration:) .*",
    ),
    Difference(
        "No later incident joins its page.", {"escalated-list"}, r" Other incidents of the same digest .*"
    ),
    differs(
        "The note that closes a page names all its recoveries, not the last.",
        {"recovered-list"},
        r"^note> .*",
    ),
    Difference(
        "It does not know that a channel was broken.",
        {"summary"},
        r"while channel \w+ was not working| Channel \w+ was not working .*",
        r"ended before its alert was sent",
    ),
)


def requests_of(kind: Kind, folder: Path, *, has_majority: bool) -> dict[str, set[str]]:
    cluster = Cluster(folder).wait(2)
    cluster.has_majority = has_majority
    cluster.wait(18).got.clear()
    last = {channel: message for _, channel, message in kind.story(cluster).got}
    assert last["slack"].subject == f"{kind.confirmed if has_majority else kind.unconfirmed} - test"
    return {
        name: {
            line.replace(message.subject, "SUBJECT")
            for line in sent_lines(cluster.settings.channels[name], message)
        }
        for name, message in last.items()
    }


def without(pattern: str, lines: set[str]) -> set[str]:
    return {rest for line in lines if "> " in (rest := re.sub(pattern, "", line))}


def compare(name: str, confirmed: set[str], unconfirmed: set[str]) -> Iterator[str]:
    """The reasons that explain a difference, and then the lines that none explains."""
    for one in (one for one in DIFFERENCES if name in one.kinds):
        before = confirmed ^ unconfirmed
        confirmed, unconfirmed = without(one.confirmed, confirmed), without(one.unconfirmed, unconfirmed)
        if confirmed ^ unconfirmed != before:
            yield one.reason
    yield from (f"only confirmed: {line}" for line in confirmed - unconfirmed)
    yield from (f"only unconfirmed: {line}" for line in unconfirmed - confirmed)


@pytest.mark.parametrize("name", KINDS)
def test_the_listed_differences_are_all(name: str, tmp_path: Path) -> None:
    confirmed = requests_of(KINDS[name], tmp_path, has_majority=True)
    unconfirmed = requests_of(KINDS[name], tmp_path, has_majority=False)
    assert confirmed.keys() == unconfirmed.keys() == (READ_LATER if name == "summary" else CHANNELS.keys())
    found = {
        line for channel in confirmed for line in compare(name, confirmed[channel], unconfirmed[channel])
    }
    listed = {one.reason for one in DIFFERENCES if name in one.kinds}
    assert not found - listed, "\n".join(["not listed:", *sorted(found - listed)])
    assert not listed - found, "\n".join(["vanished:", *sorted(listed - found)])
