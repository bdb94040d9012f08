"""The phrases that releases have stored or sent, and what they mean (watchtower/core/phrases.py).

Each text here is spelled out, as a release wrote it. If a test fails, change the code: the journals
and histories of those releases still have these words.
"""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import asdict
from support.core.builders import Book

from watchtower.core import phrases
from watchtower.core.meanings import (
    CloseCause,
    Meaning,
    PeerTrouble,
    StatusCause,
    StepKind,
    SummaryCause,
    VoteMeaning,
)
from watchtower.core.model import NoticeKind, Outcome, Stage, State
from watchtower.core.schema import chaos_masking
from watchtower.notify.message import has_delivery_id

BEHIND_LOGIN = "no longer configured to answer probes: they end at another host's login"
EXPIRED = "neither sent again nor resolved in time: Prometheus may be down, or the rule is gone"
WRITTEN = {
    "REFUSED": "this message was refused: ",
    "DEFERRED": "this message was deferred: ",
    "TOO_LATE": "its time to send had run out",
    "UNANSWERED": "no answer",
    "UNSEEN": "; no other copy is seen",
    "OWN_FAULT": "watchtower itself failed",
    "NOT_DELIVERED_TO": "not delivered to ",
    "FOREIGN_DATA": "its volume holds another peer's data: ",
    "SLOW_DISK": "the disk is slow: ",
    "NETWORK_DOWN": "its own network may be down",
    "HALF_OPEN": "half-open",
    "ANSWER_PREFIX": "DNS answer: ",
    "ACKNOWLEDGED": "acknowledged by ",
    "WITHDRAWN": "acknowledgement withdrawn by ",
    "MUTED": "not told: ",
    "SILENCED": "silenced",
    "IN_MAINTENANCE": "in maintenance",
    "INHIBITED": "inhibited by ",
    "CAUSED_BY": "caused by ",
    "WAITING": "waiting up to ",
    "FLAPPING": "flapping, ",
    "UNMUTED": "told from now on",
    "SEEN_UP_ALONE": "one peer reported it as recovered while there was no quorum",
    "RESTORED": "restored from a backup",
    "OUTAGE_ENDED": "the outage has ended",
    "GONE": "no longer configured",
    "BEHIND_LOGIN": BEHIND_LOGIN,
    "PAUSED": "paused",
    "EXPIRED": EXPIRED,
    "UNCONFIRMED": "; unconfirmed without ",
    "DIVERGED": "the state of peers ",
    "OVERDUE": "experiment overdue",
    "LAST_REPORTED": "; it last reported: ",
    "LAST_VOTE": " (its last vote; the peer is not responding)",
    "NOT_RESPONDING": "not responding; its last vote was ",
    "FAILED_BACK": "failed back: ",
    "NO_SECRET": "its secret is missing since a restore",
    "NOT_MONITORED": ", so the services that it adds are not monitored",
    "WITHOUT_SECRETS": "disabled for lack of a secret: ",
    "CANNOT_JUDGE": "cannot judge ",
    "NOBODY_PROBES": "nobody probes ",
    "WITHOUT": " without ",
    "PART_SEPARATOR": "; ",
    "NEVER_PINGED": "no ping was ever received",
    "IS_UNHEALTHY": " is unhealthy",
    "SPLIT": "grouped, and sent in parts because the channel refused a message",
    "DID_NOT_WORK": "the channel did not work at that time",
    "WAS_BUSY": "they ended before their alerts could be sent",
    "NOT_FOUND": "not found in Route53",
    "NOT_PROVEN": " No mitigation is proven: ",
    "NOT_UP": "not up after the deadline: ",
    "BY_SCHEDULE": "the schedule",
    "CHECKLIST": "Checklist: ",
    "NOT_CHECKED": ". Not checked:\n",
    "INFERRED": "(inferred) ",
}
MEANINGS = {
    "peer_trouble": {
        "": None,
        "the disk is slow: a sync takes 0.4 s": PeerTrouble.STORAGE,
        "its volume holds another peer's data: data/b, and had none of its own": PeerTrouble.STORAGE,
        "its own network may be down: it cannot reach any address of cluster.reference": PeerTrouble.UPLINK,
        "its resolver is failing for every name": PeerTrouble.UPLINK,
        "its wall clock was stepped": PeerTrouble.PROBING,
    },
    "vote_meaning": {
        "HTTP 503": VoteMeaning(),
        "DNS answer: 192.0.2.1": VoteMeaning(dns_answer="192.0.2.1"),
        "failed back: primary answers": VoteMeaning(has_failed_back=True),
        "not responding; its last vote was up": VoteMeaning(is_last=True),
        "HTTP 503 (its last vote; the peer is not responding)": VoteMeaning(
            is_last=True, last_failure="HTTP 503"
        ),
    },
    "allows_trial": {"half-open: connection refused": True, "open: connection refused": False},
    "step_kind": {
        "acknowledged by jane": StepKind.ACKNOWLEDGED,
        "acknowledgement withdrawn by jane": StepKind.WITHDRAWN,
        "not told: caused by db (#1)": StepKind.MUTED,
        "told from now on": StepKind.UNMUTED,
        "one peer reported it as recovered while there was no quorum": StepKind.SEEN_UP_ALONE,
        "restored from a backup": StepKind.RESTORED,
        "the outage has ended": StepKind.OUTAGE_ENDED,
        "3 of 3 peers see it down": StepKind.STATUS,
    },
    "step_detail": {
        "acknowledgement withdrawn by jane": "jane",
        "not told: caused by db (#1)": "caused by db (#1)",
        "3 of 3 peers see it down": "3 of 3 peers see it down",
    },
    "mute_reason": {
        "in maintenance until 14:00 UTC": "maintenance",
        "silenced by jane until 14:00 UTC: caused by a deploy": "silenced",
        "inhibited by switch": "inhibited",
        "caused by db (#1), which is acknowledged": "suppressed",
        "waiting up to 15 s for its cause": "held",
        "flapping, the next notification follows when it is stable": "flapping",
        "no channel is configured": "unrouted",
    },
    "close_cause": {
        "3 of 3 peers see it up": CloseCause.RECOVERED,
        "paused": CloseCause.PAUSED,
        "no longer configured": CloseCause.REMOVED,
        "no longer configured as http, now tcp": CloseCause.REPLACED,
        BEHIND_LOGIN: CloseCause.BEHIND_LOGIN,
        EXPIRED: CloseCause.EXPIRED,
        f"no longer flapping: {EXPIRED}": CloseCause.EXPIRED_AFTER_FLAPPING,
    },
    "status_cause": {
        "1 of 2 peers see it down; unconfirmed without c": StatusCause.UNCONFIRMED,
        "2 of 2 peers see it down": StatusCause.VOTES,
        "3 of 3 peers see it degraded, 1 of them down": StatusCause.VOTES,
        "the state of peers a and b differs at entry 1000": StatusCause.DIVERGED,
        "2 of 3 peers": None,
        "experiment overdue: no result since it was due": StatusCause.OVERDUE,
        "experiment failed: late": None,
        "peer a is unhealthy: its wall clock was stepped": StatusCause.ONLY_PEER_UNHEALTHY,
        "cannot judge 1 service: api (the gateway is unhealthy: 503)": None,
    },
    "meaning_of": {
        "2 of 2 peers see it down; it last reported: no socket": Meaning(
            status=StatusCause.PEER_PROBLEM, detail="no socket"
        ),
        "hung": Meaning(),
        "acknowledgement withdrawn by jane": Meaning(step=StepKind.WITHDRAWN, detail="jane"),
        "not told: silenced by jane until 14:00 UTC": Meaning(
            step=StepKind.MUTED, detail="silenced by jane until 14:00 UTC", mute_reason="silenced"
        ),
        "not told: in maintenance until 14:00 UTC": Meaning(
            step=StepKind.MUTED, detail="in maintenance until 14:00 UTC", mute_reason="maintenance"
        ),
        "not told: caused by db (#1), which is muted: silenced by jane": Meaning(
            step=StepKind.MUTED,
            detail="caused by db (#1), which is muted: silenced by jane",
            mute_reason="suppressed",
        ),
    },
    "lists_unused_revision": {
        "2 of 3 peers do not run revision 1, so the services that it adds are not monitored": True,
        "does not run revision 1: its status and its log say why": False,
    },
    "lists_missing_secrets": {
        "disabled for lack of a secret: services.shop, watchdog.ping": True,
        "cannot judge 1 service: api (HTTP 401); disabled for lack of a secret: services.shop": True,
        "cannot judge 1 service: api (HTTP 401)": False,
    },
    "summary_cause": {
        "grouped, and sent in parts because the channel refused a message": SummaryCause.SPLIT,
        "the channel did not work at that time": SummaryCause.CHANNEL_FAILED,
        "they ended before their alerts could be sent": SummaryCause.CHANNEL_BUSY,
        "grouped: many at once": None,
    },
    "post_reason": {"3fa9": "post 3fa9"},
    "why_missing": {"not found in Route53: no hosted zone": "no hosted zone", "access denied": ""},
    "why_unproven": {"Passed. No mitigation is proven: db was up.": "db was up.", "Passed.": ""},
    "is_inferred_failure": {"not up after the deadline: db": True, "exit code 1": False},
    "is_scheduled": {"the schedule": True, "jane": False},
    "checklist_and_gaps": {"Checklist: 3 pass. Not checked:\nbackups\nDNS": ("3 pass", "backups\nDNS")},
    "inference": {"(inferred) web needs db": "web needs db", "db is a single point of failure": None},
    "omitted_count": {"and 12 more": 12, "web, api and 3 more": 0},
}
MASKING = {
    "step_of_event": {
        "fault: systemctl stop db": ("fault", "systemctl stop db"),
        "restored: systemctl start db": ("restored", "systemctl start db"),
        "db: down": ("db", ""),
    },
    "is_action_without_command": {
        "POST https://lb.example.com/...": True,
        "unblock port 5432": True,
        "stop  process postgres": True,
        "rds reboot with failover shop": True,
        "elasticache test failover cache": True,
        "route53 invert www.example.com": True,
        "continue the process": True,
        "undo the inversion": True,
        "AWS ends the failover itself": True,
        "mysql -psecret": False,
    },
    "without_output": {"the fault failed: exit code 1: wrong password x": "the fault failed: exit code 1"},
}


def test_no_phrase_has_changed():
    """Stored records have these words. Add none: a new cause is a field (core/meanings.py)."""
    public = {name: value for name, value in vars(phrases).items() if name.isupper() and name[0] != "_"}
    assert public == WRITTEN


@pytest.mark.parametrize("reader", MEANINGS)
def test_a_stored_text_keeps_its_meaning(reader):
    assert {text: getattr(phrases, reader)(text) for text in MEANINGS[reader]} == MEANINGS[reader]


@pytest.mark.parametrize("reader", MASKING)
def test_a_stored_run_is_masked_as_ever(reader):
    assert {text: getattr(chaos_masking, reader)(text) for text in MASKING[reader]} == MASKING[reader]


def test_every_reader_is_pinned():
    own = (
        name for name, value in vars(phrases).items() if getattr(value, "__module__", "") == phrases.__name__
    )
    readers = {name for name in own if name.islower() and name[0] != "_"}
    assert readers == {*MEANINGS, "attempt_cause", "unknown_services"}


@pytest.mark.parametrize(
    ("detail", "expected"),
    [
        ("HTTP 500", set()),
        ("this message was refused: HTTP 400: too long", {"is_refused", "refusal"}),
        ("this message was deferred: SMTP 451: try later", {"is_deferred"}),
        ("its time to send had run out", {"is_too_late"}),
        ("its time to send had run out: connecting took 6 s", set()),
        ("sent, then no answer in time", {"is_unanswered"}),
        ("no answer within the time budget; no other copy is seen", {"is_unanswered", "is_only_copy"}),
        ("sent, then HTTP 502", {"is_bad_gateway"}),
        ("sent, then HTTP 504", set()),
        ("watchtower itself failed (KeyError)", {"is_own_fault"}),
        ("not delivered to jane@example.com: SMTP 550: no such user", {"is_partial"}),
    ],
)
def test_the_cause_of_an_attempt(detail, expected):
    assert {name for name, holds in asdict(phrases.attempt_cause(detail)).items() if holds} == expected


def test_what_the_channel_said_in_a_refusal():
    assert phrases.attempt_cause("this message was refused: HTTP 400").refusal == "HTTP 400"


def test_an_alert_that_an_unconfirmed_one_stood_for_stays_delivered_and_gets_its_recovery():
    """Until 0.11.0 (80a10fd), the ledger settled such an alert without a request."""
    book, detail = Book(), "already sent while there was no majority"
    (alert,) = book.opened()
    book.claim(alert)
    book.settle(alert, Outcome.ACCEPTED, detail=detail)
    book.state = msgspec.json.decode(msgspec.json.encode(book.state), type=State)
    assert (book.item(alert).stage, book.item(alert).attempts[-1].detail) == (Stage.DELIVERED, detail)
    assert not any(asdict(book.item(alert).attempts[-1].cause).values())
    assert [item.kind for item in book.closed() if item.id != alert.id] == [NoticeKind.RESOLVED]


def test_an_earlier_message_is_found_by_its_footer():
    footer = "incident 42 | delivery 0123abcd | sent by peer a"
    assert has_delivery_id(footer, "0123abcd")
    assert has_delivery_id("incident 42 | delivery 0123abcd", "0123abcd")
    assert not has_delivery_id(footer, "0123")


def test_the_list_of_unknown_services():
    reason = (
        "cannot judge 7 services: api, shop (HTTP 401); disk (exit code 3); and 2 more; "
        "nobody probes lab, vpn without c, d and e"
    )
    services = phrases.unknown_services(reason)
    assert (services.count, services.names) == (7, ("api", "shop", "disk", "lab", "vpn"))
    assert services.lost_peers == ("c", "d", "e")
    assert not services.have_never_pinged
    jobs = "cannot judge 3 services: backup (no ping was ever received); and 2 more"
    assert phrases.unknown_services(jobs).have_never_pinged
    assert phrases.unknown_services("2 of 3 peers are unhealthy: cannot judge 3") is None
