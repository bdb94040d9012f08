"""Fewer messages in a storm: digests, and the notice of the hourly limit.

Alerts that wait for others (digest_waits.py) or for a busy channel are grouped, in lane order, into an
unsent digest or a new one. A digest that is refused for its content is halved.
The groups of routes are kept apart, unless there are too many.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.alerting import digest_waits, muting, queue, routing
from watchtower.core.alerting.assignment import channels
from watchtower.core.alerting.context import (
    Context,
    is_full,
    narrowed,
    notifications_by_subject,
    per_pass,
    queued,
)
from watchtower.core.alerting.delivery import FAILURES_MAX, ChannelState, is_filtered, is_gathered
from watchtower.core.commands import Coalesce, Command, Draft, Split
from watchtower.core.ledger import outbox
from watchtower.core.ledger.digests import MEMBERS_MAX, can_split, is_part, lanes
from watchtower.core.ledger.outbox import DIGEST_SUBJECT
from watchtower.core.ledger.pagers import Pages, is_shared
from watchtower.core.meanings import PLAIN, Meaning, SummaryCause
from watchtower.core.model import (
    DRILL_PREFIX,
    HOUR_S,
    Level,
    Notice,
    NoticeKind,
    Notification,
    Severity,
    Stage,
    State,
)

WAITING_MAX: Final = 3
"""More queued alerts than this become a digest; on a slowed channel, more than one."""
REFUSED_MAX: Final = 10
"""At most this many refused messages are kept out of digests. With more, the channel seems to refuse all."""
GROUPS_MAX: Final = 30
"""Groups are merged above this queue length: at one message a second, the last one would be late."""
_LEVELS: Final = (Level.DOWN, Level.DEGRADED, Level.PARTIAL, Level.UNKNOWN, Level.UP)


def digests(context: Context) -> Iterator[Command]:
    """Group the queue of each busy channel, and notify it when it reaches its hourly limit."""
    queues: dict[str, list[Notification]] = {}
    for item in queued(context):
        queues.setdefault(item.channel, []).append(item)
    for name, items in queues.items():
        if name in context.settings.channels:
            yield from _drop_outdated(context, items)
        if name in context.settings.alert_channels:
            waits = digest_waits.until_walls(context.state, context.settings, name, context.now.wall)
            channel = replace(channels(context)[name], waits=waits)
            yield from _limit_notice(context, channel)
            yield from _digest(context, channel, items)
            yield from _split(context, channel, items)


def _digest(context: Context, channel: ChannelState, items: list[Notification]) -> Iterator[Command]:
    """Move queued alerts into a digest. `items` are the channel's unfinished messages, oldest first."""
    unsent = _unsent_digests(context, channel)
    singled_out = [item for item in items if item.is_singled_out]
    refuses_all = len(singled_out) > REFUSED_MAX
    if singled_out and not refuses_all:
        # A digest with these items would be refused too, and later items of their lanes would block it.
        blocked = _blocked_lanes(context.state, singled_out)
        items = [item for item in items if item.lane not in blocked and item not in singled_out]
        unsent = [digest for digest in unsent if not blocked & lanes(context.state, digest)]
    joining = _joinable(context, channel, items)
    if channel.waits and not channel.slowed and not _is_busy(channel, items, context.now.wall):
        # The others are about to be sent, and would take the waiting ones with them.
        leaving = {item.lane for item in joining if item.id not in channel.waits}
        joining = [item for item in joining if item.lane not in leaving]
    failing_digest = next(filter(_is_failing_digest, items), None)
    if failing_digest is not None and (channel.trouble or refuses_all):
        # The digest itself may be what is rejected, so a few alerts are tried singly. The rest is still
        # grouped, because the outbox is limited and shared by all channels.
        joining = _without_first(joining, WAITING_MAX)
        unsent = [digest for digest in unsent if digest.id != failing_digest.id]
    latest = unsent.pop() if unsent else None
    for older in unsent:
        for page, alerts in _by_page(context, channel, joining, older):
            if _has_room(context.state, channel, older, page, alerts):
                yield _coalesced(context, channel, alerts, older, page)
                return
    for page, alerts in _by_page(context, channel, joining, latest):
        if _has_room(context.state, channel, latest, page, alerts):
            yield _coalesced(context, channel, alerts, latest, page)
            return
        if _is_storm(alerts, channel, items, context.now.wall):
            yield _coalesced(context, channel, alerts, None, page)
            return


def _is_failing_digest(item: Notification) -> bool:
    return item.kind is NoticeKind.DIGEST and item.failures >= FAILURES_MAX


def _has_room(
    state: State, channel: ChannelState, digest: Notification | None, page: str, alerts: list[Notification]
) -> bool:
    """True if these alerts for that page can join the digest."""
    if digest is None or len(digest.members) >= MEMBERS_MAX or _existing_page(digest) != page:
        return False
    return not channel.traits.has_pages or _is_of_outages(state, digest) is bool(alerts[0].notice.outage)


def _is_of_outages(state: State, digest: Notification) -> bool:
    return any(member.notice.outage for member in outbox.members_carried_by(state, digest))


def _coalesced(
    context: Context,
    channel: ChannelState,
    joining: list[Notification],
    known: Notification | None,
    page: str,
) -> Coalesce:
    """The command that moves alerts into the `known` digest, or a new one. `page` is as in `_by_page`."""
    state, before = context.state, known.members if known else ()
    room = MEMBERS_MAX - len(before)
    members = joining if len(joining) <= room else queue.most_urgent(joining, room)
    if known:
        alerts = [state.notifications[name] for name in before if name in state.notifications] + members
        draft = _draft(channel, known.id, _notice(context, channel, alerts), page)
    else:
        draft = new_digest(context, channel, members, page)
    return Coalesce(
        epoch=state.lease.epoch,
        draft=draft,
        members=tuple(item.id for item in members),
        at_wall=context.now.wall,
    )


def new_digest(context: Context, channel: ChannelState, members: list[Notification], page: str) -> Draft:
    """The draft of a digest of `members`. `page` is as in `_by_page`."""
    state = context.state
    # An item that was left out of one digest may be the first member of the next one as well.
    number = f"{members[0].id}.{state.last_order}"
    identifier = outbox.notification_id(state, DIGEST_SUBJECT, NoticeKind.DIGEST, number, channel.name)
    return _draft(channel, identifier, _notice(context, channel, members), page)


def _draft(channel: ChannelState, identifier: str, notice: Notice, page: str) -> Draft:
    if channel.traits.has_pages:
        notice = replace(notice, page=page or outbox.digest_page(identifier))
    return Draft(
        id=identifier, channel=channel.name, kind=NoticeKind.DIGEST, sender=channel.turns[0], notice=notice
    )


def _split(context: Context, channel: ChannelState, items: list[Notification]) -> Iterator[Split]:
    """Halve a digest that is refused for its content, or is blocked by such a message.

    This lets the other alerts through.
    """
    digest = _next_to_split(context.state, items)
    if digest is not None:
        yield Split(epoch=context.state.lease.epoch, id=digest.id, parts=_halves(context, channel, digest))


def _next_to_split(state: State, items: list[Notification]) -> Notification | None:
    """The smallest digest that needs it, once the previous halves have been tried.

    That order quickly reveals a channel that refuses everything.
    """
    filtered = [item for item in items if is_filtered(item)]
    indivisible = [item for item in filtered if not can_split(state, item)]
    if not filtered or len(indivisible) > REFUSED_MAX:
        return None
    if any(_is_untried_part(item) and outbox.is_head_of_lane(state, item) for item in items):
        return None
    blocked = _blocked_lanes(state, indivisible)
    divisible = (item for item in items if item.stage is Stage.PENDING and can_split(state, item))
    stuck = (item for item in divisible if is_filtered(item) or blocked & lanes(state, item))
    return min(stuck, key=lambda item: len(item.members), default=None)


def _is_untried_part(item: Notification) -> bool:
    return is_part(item) and not is_filtered(item) and item.stage is not Stage.UNCERTAIN


def _halves(context: Context, channel: ChannelState, digest: Notification) -> tuple[Draft, ...]:
    """The two parts of a digest. Each lane stays whole, so that its order is kept."""
    state = context.state
    # If the digest may have opened a page, its parts share that page.
    page = _existing_page(digest) if outbox.is_waiting_unsent(digest) else digest.notice.page or ""
    members = outbox.listed_members(state, digest)
    all_lanes = list(dict.fromkeys(item.lane for item in members))
    middle = len(all_lanes) // 2
    meaning = Meaning(summary_cause=SummaryCause.SPLIT)
    parts = []
    for number, half in enumerate((set(all_lanes[:middle]), set(all_lanes[middle:]))):
        alerts = [item for item in members if item.lane in half]
        identifier = outbox.notification_id(
            state, DIGEST_SUBJECT, NoticeKind.DIGEST, f"{digest.id}.{number}", channel.name
        )
        notice = replace(
            _notice(context, channel, alerts),
            reason="grouped, and sent in parts because the channel refused a message",
            stored_meaning=meaning,
        )
        draft = _draft(channel, identifier, notice, page)
        parts.append(replace(draft, members=tuple(item.id for item in alerts)))
    return tuple(parts)


def _by_page(
    context: Context, channel: ChannelState, joining: list[Notification], known: Notification | None
) -> list[tuple[str, list[Notification]]]:
    """The sets that may share a digest, each with the open page that it is about, or "" (these come first).

    A message to a pager has one key. So new alerts stay apart from those for each open page, and a recovery
    is a message of its own. An alert waits for earlier items in its lane, because they determine its page.
    Outages and warnings stay apart too, or a warning would keep the page of an outage open.
    """
    state = context.state
    if not channel.traits.has_pages or not joining:
        return [("", joining)] if joining else []
    mine = indexes.of_subjects(state, {item.service for item in joining})
    ahead = {item.lane for item in mine if _is_ahead(state, item, known)}
    pages = Pages(state)
    found: dict[tuple[str, bool], list[Notification]] = {("", True): [], ("", False): []}
    waiting = lanes(state, known) if known else set()
    of_known = (_existing_page(known), _is_of_outages(state, known)) if known else ("", False)
    of_lane = dict.fromkeys(waiting, of_known)
    for item in joining:
        is_outage = bool(item.notice.outage)
        follows_new = of_lane.get(item.lane) == ("", is_outage)
        page = _page_of(context, pages, item, follows_new=follows_new)
        place = page, is_outage
        if item.lane in ahead or item.kind.is_end or of_lane.setdefault(item.lane, place) != place:
            ahead.add(item.lane)
        else:
            found.setdefault(place, []).append(item)
    if known is not None and waiting:
        # Items that follow a member of the known digest can only join that one.
        fits = of_known if len(known.members) + len(joining) <= MEMBERS_MAX else None
        found = {
            place: [item for item in some if place == fits or item.lane not in waiting]
            for place, some in found.items()
        }
    return [(page, some) for (page, _), some in found.items() if some]


def _page_of(context: Context, pages: Pages, item: Notification, *, follows_new: bool) -> str:
    """The page that the alert is bound to, or "" if the new page of a digest serves as well."""
    if pages.all_opened(item.about, item.channel) or _follows_removed_channel(context, item):
        return pages.key(item)
    return item.notice.page if item.notice.page and is_shared(item.notice.page) and not follows_new else ""


def _follows_removed_channel(context: Context, item: Notification) -> bool:
    """True if a removed channel got the alert by itself. If that is this pager, it still has that page."""
    return any(
        other.channel not in context.settings.alert_channels
        and other.about == item.about
        and other.stage is not Stage.DIGESTED
        and other.created_wall < item.created_wall
        and outbox.may_have_opened_page(context.state, other)
        for other in indexes.of_incidents(context.state, (item.incident,))
    )


def _is_ahead(state: State, item: Notification, known: Notification | None) -> bool:
    """True for a member of an unfinished digest other than `known`."""
    is_other = item.stage is Stage.DIGESTED and (known is None or item.digest != known.id)
    return is_other and outbox.is_unfinished(state, item)


def _blocked_lanes(state: State, messages: list[Notification]) -> set[str]:
    """The lanes that these messages block."""
    return {lane for item in messages for lane in lanes(state, item) or {item.lane}}


def _existing_page(digest: Notification) -> str:
    """The page that was open before the digest, if it is about one."""
    page = digest.notice.page or ""
    return "" if page == outbox.digest_page(digest.id) else page


def merges_groups(context: Context, channel: ChannelState, count: int) -> bool:
    """Whether a channel with `count` messages to send gets digests that mix groups.

    A receiver of Alertmanager's JSON tracks groups, so it gets such digests only if it is failing and a full
    outbox would keep alerts from its fallback.
    """
    if channel.traits.tracks_groups:
        is_failing = channel.name in routing.broken_channels(context)
        return is_failing and bool(channel.fallback) and count > outbox.UNFINISHED_MAX // 2
    return bool(channel.slowed) or count > GROUPS_MAX


def _joinable(context: Context, channel: ChannelState, items: list[Notification]) -> list[Notification]:
    """The unsent alerts that can join a digest without overtaking anything in their lane."""
    is_merging = merges_groups(context, channel, len(items))
    if not is_merging and channel.traits.tracks_groups:
        return []
    first_held = _first_held(context)
    barred: set[str] = set()
    joining = []
    for item in items:
        stays_with_group = bool(item.flush) and not is_merging
        is_behind_held = first_held.get(item.lane, item.order) < item.order
        is_movable = outbox.is_waiting_unsent(item) and not item.service.startswith(DRILL_PREFIX)
        if stays_with_group or is_behind_held or not is_movable or item.lane in barred:
            barred.add(item.lane)
        elif item.kind.is_of_incident:
            joining.append(item)
    return joining


@per_pass
def _first_held(context: Context) -> dict[str, int]:
    """By lane of this pass, the `order` of the oldest notification that waits for its group."""
    return {item.lane: item.order for item in reversed(narrowed(context).held())}


def _without_first(joining: list[Notification], count: int) -> list[Notification]:
    """The items without the first `count`, and without later items in the lanes of those."""
    first = {item.lane for item in joining[:count]}
    return [item for item in joining if item.lane not in first]


def _unsent_digests(context: Context, channel: ChannelState) -> list[Notification]:
    """The digests of the channel that alerts can still join, oldest first.

    That is only the latest, except on a pager, where each page needs a digest of its own.
    """
    of_all = notifications_by_subject(context).get(DIGEST_SUBJECT, ())
    digests = sorted((item for item in of_all if item.channel == channel.name), key=lambda item: item.order)
    if not channel.traits.has_pages:
        digests = digests[-1:]
    return [
        item
        for item in digests
        if outbox.is_waiting_unsent(item) and not (is_part(item) or item.notice.group)
    ]


def _is_storm(
    joining: list[Notification], channel: ChannelState, items: list[Notification], now_wall: float
) -> bool:
    """True if several alerts wait for others, many for a busy channel, or several that its fallback has."""
    if channel.slowed or any(is_gathered(item, channel) or item.id in channel.waits for item in joining):
        return len(joining) > 1
    if not _is_busy(channel, items, now_wall):
        return False
    elsewhere = sum(item.id in channel.elsewhere for item in joining)
    return len(joining) > WAITING_MAX or elsewhere > 1


def _is_busy(channel: ChannelState, items: list[Notification], now_wall: float) -> bool:
    is_in_flight = any(item.stage in (Stage.CLAIMED, Stage.UNCERTAIN) for item in items)
    return is_in_flight or any(item.failures for item in items) or channel.opens_wall(now_wall) > now_wall


def _notice(context: Context, channel: ChannelState, alerts: list[Notification]) -> Notice:
    """The digest's notice: the worst status and severity, the earliest start, the reason for grouping."""
    why = max(channel.gate, channel.repair, channel.ceiling, key=lambda gate: gate.at_wall)
    reason = why.reason if why.at_wall > context.now.wall else channel.slowed or "many at once"
    return Notice(
        level=min((item.notice.level for item in alerts), key=_LEVELS.index),
        reason=f"grouped: {reason}",
        stored_meaning=PLAIN,
        since_wall=min(item.notice.since_wall for item in alerts),
        at_wall=context.now.wall,
        severity=min((item.notice.severity for item in alerts), key=lambda severity: severity.rank),
    )


# The hourly limit


def _limit_notice(context: Context, channel: ChannelState) -> Iterator[Command]:
    """The notice that the channel has reached its hourly limit, once per hour."""
    state, now_wall = context.state, context.now.wall
    if channel.traits.shows_nothing:
        return
    if channel.ceiling.at_wall > now_wall:
        reason = f"{channel.ceiling.reason}; waiting alerts are sent when the next hour begins"
    elif channel.slowed and not channel.traits.shows_only_alerts:  # it needs no action
        then = "alerts are grouped: critical ones are sent within a minute, others within five"
        reason = f"{channel.slowed}; until the next hour {then}"
    else:
        return
    hour = int(now_wall // HOUR_S)
    identifier = outbox.notification_id(state, "", NoticeKind.CEILING, str(hour), channel.name)
    existing = (
        item.id for item in narrowed(context).notifications.values() if item.kind is NoticeKind.CEILING
    )
    if is_full(context, channel.name) or any(outbox.is_same_id(known, identifier) for known in existing):
        return
    notice = Notice(
        level=Level.DEGRADED, reason=reason, since_wall=now_wall, at_wall=now_wall, severity=Severity.WARNING
    )
    draft = Draft(
        id=identifier, channel=channel.name, kind=NoticeKind.CEILING, sender=channel.turns[0], notice=notice
    )
    yield context.enqueue(0, draft)


def _drop_outdated(context: Context, items: list[Notification]) -> Iterator[Command]:
    """Withdraw outdated limit notices, audits, recoveries and posts, and alerts for a public channel."""
    state = context.state
    for item in items:
        is_public = item.kind is NoticeKind.POST or context.settings.is_public(item.channel)
        may_expire = item.kind in (NoticeKind.CEILING, NoticeKind.AUDIT)
        closes_extra = item.kind.is_end and outbox.extra_page_of(state, item)
        if (is_public or may_expire or closes_extra) and outbox.is_waiting_unsent(item):
            reason = muting.unwanted(state, context.settings, item, context.now.wall)
            if reason:
                yield context.drop(item, reason)
