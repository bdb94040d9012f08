"""One message of every kind, for the golden files and the browser."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec.structs import replace
from support.notify import builders as made
from support.notify import digests as storms

from watchtower.core.model import (
    EVIDENCE_TEXT_MAX,
    Arrival,
    ChannelRow,
    Drill,
    Evidence,
    Incident,
    Level,
    NoticeKind,
    Notification,
    Opinion,
    Severity,
    Stage,
    State,
    Step,
    Vote,
)
from watchtower.core.phrases import DID_NOT_WORK
from watchtower.core.records import prometheus
from watchtower.core.records.audit import SentAudit
from watchtower.core.records.statuspage import Post, PostStatus
from watchtower.core.schema.parts import Need
from watchtower.core.schema.statuspage import StatusPage
from watchtower.core.secret import Secret
from watchtower.core.settings import Channel, Rate
from watchtower.core.status import Content, Obstacles, Outgoing, UnconfirmedAlert
from watchtower.notify.message import Message
from watchtower.notify.messages import quorum_loss
from watchtower.notify.messages.render import render
from watchtower.probes.kinds.http import HttpTarget

DEGRADED: dict[str, Any] = {
    "notice_level": Level.DEGRADED,
    "notice_reason": "2 of 3 peers see it degraded or down",
    "notice_evidence": (
        Evidence(
            peer="a", opinion=Opinion.DEGRADED, text="answered in 2.31 s (limit 800 ms)", latency_ms=2310
        ),
        Evidence(
            peer="b", opinion=Opinion.DEGRADED, text="answered in 1.9 s (limit 800 ms)", latency_ms=1900
        ),
        Evidence(peer="c", opinion=Opinion.UNKNOWN, text="no reference answers"),
    ),
}
DRILL = "fire drill started by the schedule: acknowledge it to confirm that it arrived"
PARTIAL: dict[str, Any] = {
    "notice_level": Level.PARTIAL,
    "notice_reason": "1 of 3 peers see it failing, 2 see it up",
    "notice_evidence": (
        Evidence(peer="a", opinion=Opinion.UP, text="HTTP 200", latency_ms=30),
        Evidence(peer="b", opinion=Opinion.UP, text="HTTP 200", latency_ms=31),
        Evidence(peer="c", opinion=Opinion.DOWN, text="connection refused"),
    ),
}
CASES: dict[str, Notification] = {
    "down": made.notification(),
    "down_with_dissent": made.notification(
        notice_reason="2 of 3 peers see it down", notice_evidence=made.DISSENT_EVIDENCE
    ),
    "down_while_one_looks_again": made.notification(
        notice_reason="2 of 3 peers see it down",
        notice_evidence=(
            *made.DOWN_EVIDENCE[:2],
            Evidence(peer="c", opinion=Opinion.UP, text="connection refused", suspect=True),
        ),
    ),
    "degraded": made.notification(**DEGRADED),
    "partial": made.notification(**PARTIAL),
    "worse": made.notification(NoticeKind.WORSENED),
    "recovered": made.notification(NoticeKind.RESOLVED, notice_at_wall=made.BEGAN_WALL + 252),
    "peer_called_twice": made.notification(
        service="peer/b",
        notice_level=Level.DEGRADED,
        notice_reason="two peers run under the name b; the other is at 10.0.0.9",
        notice_evidence=(),
    ),
    "peer_down": made.notification(service="peer/b", notice_evidence=made.DOWN_EVIDENCE[::2]),
    "cluster": made.notification(
        service="cluster", notice_evidence=(), notice_reason="cannot judge 40 services"
    ),
    "repeat": made.notification(attempt=2, arrival=Arrival.MAYBE),
    "fallback": made.notification(
        channel="mail",
        notice_instead_of="chat",
        notice_instead_because="chat cannot work as configured: 404 no_service",
    ),
    "reminder": made.notification(NoticeKind.REMINDER, notice_at_wall=made.BEGAN_WALL + 7_800, notice_step=2),
    "escalation": made.notification(NoticeKind.ESCALATION, notice_at_wall=made.BEGAN_WALL + 600),
    "flapping": made.notification(NoticeKind.FLAPPING),
    "settled_down": made.notification(NoticeKind.SETTLED, notice_at_wall=made.BEGAN_WALL + 1_320),
    "drill": made.notification(service="drill/chat", notice_reason=DRILL, notice_evidence=()),
    "drill_over": made.notification(
        NoticeKind.RESOLVED, service="drill/chat", notice_reason="it has arrived", notice_evidence=()
    ),
    "channel_down": made.notification(
        service="channel/mail",
        notice_reason="it rejects all messages, check its configuration: SMTP 535: wrong password",
        notice_evidence=(),
    ),
    "channel_not_proven": made.notification(
        service="channel/mail",
        notice_level=Level.DEGRADED,
        notice_severity=Severity.WARNING,
        notice_reason="the last fire drill was not confirmed",
        notice_evidence=(),
    ),
    "channel_recovered": made.notification(
        NoticeKind.RESOLVED, service="channel/mail", notice_reason="it delivers again"
    ),
    "ceiling": made.notification(
        NoticeKind.CEILING,
        service="",
        incident=0,
        notice_reason="120 messages within an hour; waiting alerts are sent when the next hour begins",
    ),
    "ceiling_slows_down": made.notification(
        NoticeKind.CEILING,
        service="",
        incident=0,
        notice_reason="120 messages within an hour; until the next hour alerts come together",
    ),
    "heartbeat_missed": made.notification(
        service="backup", notice_reason="no ping for 41 s", notice_evidence=()
    ),
    "missed": made.notification(
        NoticeKind.MISSED,
        service="",
        incident=0,
        members=("early", "late", "gone"),
        notice_evidence=(),
        notice_reason=DID_NOT_WORK,
        notice_step=3,
    ),
    "test": made.notification(
        NoticeKind.TEST, service="test/1", incident=0, notice_reason="asked for by lena", notice_evidence=()
    ),
}


def _of_notification(name: str) -> Message:
    public_url = "https://status.example.com" if name in ("down", "recovered") else ""
    channels = {"mail": "mailto://127.0.0.1?from=a@example.com&to=b@example.com"}
    settings, state = made.settings(channels, public_url=public_url), made.state()
    if name == "channel_down":
        state = replace(state, channels={"mail": ChannelRow(trouble="SMTP 535: wrong password")})
        owed = made.notification(channel="mail", stage=Stage.DEAD)
        later = replace(owed, id="later", order=8, kind=NoticeKind.REMINDER, stage=Stage.PENDING)
        state = replace(state, notifications={"owed": owed, "later": later})
    if name == "missed":
        missed = made.notification(stage=Stage.CANCELLED)
        rows = {"early": missed, "late": replace(missed, incident=43, service="db")}
        first = replace(state.incidents[42], closed_wall=made.BEGAN_WALL + 660.0)
        second = replace(first, number=43, service="db", since_wall=made.BEGAN_WALL + 300.0)
        state = replace(state, notifications=rows, incidents={42: first, 43: second})
    if name == "ceiling":
        limited = Channel(name="chat", url=Secret("x"), schema="json", rate=Rate(is_hard=True))
        settings = replace(settings, channels={"chat": limited})
    if name.startswith("drill"):
        state = replace(state, drill=Drill(channel="chat", started_wall=1.0, arrived_wall=2.0))
    return render(CASES[name], state, settings)


SHOP = Vote(opinion=Opinion.DOWN, text="HTTP 503", latency_ms=81, since_wall=made.BEGAN_WALL)
ALERT = UnconfirmedAlert(
    id="feedfeedfeedfeed", by="a", channel="chat", subjects=("shop",), at_wall=made.BEGAN_WALL
)


def outage(service: str, *, has_ended: bool = False) -> Incident:
    """An outage that peer a has seen alone."""
    end = Step(at_wall=made.BEGAN_WALL + 252, level=Level.UP, reason="")
    return Incident(
        number=0,
        service=service,
        level=Level.DOWN,
        reason="1 of 3 peers see it down",
        since_wall=SHOP.since_wall,
        opened_wall=SHOP.since_wall,
        closed_wall=end.at_wall * has_ended,
        evidence=(Evidence(peer="a", opinion=SHOP.opinion, text=SHOP.text, latency_ms=SHOP.latency_ms),),
        timeline=(end,) * has_ended,
    )


def unconfirmed(content: Content, *subjects: str, **fields: Any) -> Outgoing:
    """What peer a sends without a majority."""
    if content is Content.DOWN:
        fields.setdefault("seen", dict.fromkeys(subjects, SHOP))
    services = (name for name in subjects if name not in ("cluster", *fields.get("goes_on", ())))
    fields.setdefault(
        "incidents", tuple(outage(name, has_ended=content is Content.RESOLVED) for name in services)
    )
    fields.setdefault("obstacles", Obstacles(missing=("b", "c")))
    fields.setdefault("alerts", (ALERT,))
    return Outgoing(id=ALERT.id, content=content, channels=("chat",), subjects=subjects, **fields)


MANY = tuple(f"s{number:02}" for number in range(1, 41))
UNCONFIRMED: dict[str, Outgoing] = {
    "no_majority": unconfirmed(Content.NO_MAJORITY, "cluster"),
    "no_majority_here": unconfirmed(Content.NO_MAJORITY, "cluster", elsewhere=("b", "c")),
    "no_majority_full_disk": unconfirmed(
        Content.NO_MAJORITY,
        "cluster",
        obstacles=Obstacles(missing=("b", "c"), disk_errors={"a": "no space left on device"}),
    ),
    "unconfirmed_down": unconfirmed(
        Content.DOWN, "shop", alerts=(replace(ALERT, maybe_delivered=("chat",)),)
    ),
    "unconfirmed_down_many": unconfirmed(Content.DOWN, "shop", *MANY),
    "unconfirmed_nothing_answers": unconfirmed(Content.DOWN, "shop", *MANY, is_cut_off=True),
    "unconfirmed_recovered": unconfirmed(Content.RESOLVED, "shop"),
    "majority_is_back": unconfirmed(Content.RESOLVED, "cluster", "shop", is_confirmed=True),
    "unconfirmed_taken_over": unconfirmed(Content.RESOLVED, "shop", goes_on=("shop",), is_confirmed=True),
}


def _of_outgoing(outgoing: Outgoing) -> Message:
    return quorum_loss.describe(
        outgoing, made.settings(), made.BEGAN_WALL + 252, may_repeat=outgoing.is_retry("chat")
    )


PAGE = StatusPage(
    name="pub", title="Example Shop", notify=("list",), url="https://status.example.com/status/pub"
)


def post(
    title: str, text: str, status: PostStatus = PostStatus.INVESTIGATING, page: StatusPage = PAGE
) -> Message:
    """What the customers of `page` get."""
    one = Post(
        id="p1",
        page="pub",
        incident="p1",
        status=status,
        title=title,
        text=text,
        author="lena",
        at_wall=made.BEGAN_WALL,
    )
    item = made.notification(
        NoticeKind.POST, service="status/pub", channel="list", incident=0, notice_reason="post p1"
    )
    return render(item, State(posts=(one,)), replace(made.settings(), status_pages={"pub": page}))


def _from_prometheus() -> Message:
    subject, reason = "alert/DiskFull/db1:9100/0a1b", "The disk is 97 % full"
    alert = prometheus.Alert(
        starts_wall=made.BEGAN_WALL,
        ends_wall=0.0,
        received_wall=made.BEGAN_WALL,
        labels={"alertname": "DiskFull", "instance": "db1:9100", "mountpoint": "/var/lib/postgresql"},
        annotations={
            "description": "It is full in 3 hours.",
            "runbook_url": "https://runbooks.example.com/disk",
        },
    )
    item = made.notification(service=subject, notice_evidence=(), notice_reason=reason)
    return render(item, storms.state([storms.incident(42, subject, alert=alert)]), made.settings())


def _audit() -> Message:
    item = made.notification(NoticeKind.AUDIT, service="", incident=0, notice_reason="1 open finding")
    audit = SentAudit(
        at_wall=item.notice.at_wall, summary="", changes="1 new", lines=("redis has no replica",)
    )
    return render(item, State(audit=audit), made.settings())


def _revision() -> Message:
    reason = "by lena removes the channel chat."
    item = made.notification(NoticeKind.REVISION, service="", incident=0, notice_step=7, notice_reason=reason)
    return render(item, State(), made.settings())


def _longest() -> Message:
    """Name, address, cause and dependents at their limits, with no place to break a line."""
    settings = made.settings()
    target = HttpTarget(url="https://shop.example.com" + "/readiness" * 30)
    shop = replace(settings.services["shop"], title="checkout_" * 13, target=target)
    needs = (Need(names=("shop",), degraded="cannot_sell_" * 9),)
    services = {name: replace(shop, name=name, needs=needs) for name in MANY} | {"shop": shop}
    seen = tuple(
        Evidence(peer=peer, opinion=Opinion.DOWN, text=("unexpected_" * 20)[:EVIDENCE_TEXT_MAX])
        for peer in "abc"
    )
    item = made.notification(notice_evidence=seen, arrival=Arrival.MAYBE)
    return render(item, made.state(), replace(settings, services=services))


SAMPLES: dict[str, Callable[[], Message]] = {
    **{name: partial(_of_notification, name) for name in CASES},
    **storms.CASES,
    **{name: partial(_of_outgoing, outgoing) for name, outgoing in UNCONFIRMED.items()},
    "from_prometheus": _from_prometheus,
    "audit": _audit,
    "revision": _revision,
    "longest": _longest,
    "post": partial(post, "Checkout is slow", "Some payments take a minute.\nSee https://example.com/help"),
    "post_resolved": partial(post, "Checkout works again", "Checkout works again", PostStatus.RESOLVED),
}
