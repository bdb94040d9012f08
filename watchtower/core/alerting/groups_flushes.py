"""Queues the notifications that were held for their group, as one digest if there are several.

On a pager the group keeps one page. An alert gets a new page if joining would hide it: when it is more severe
than all alerts on that page, or somebody has acknowledged one of them. Outages and warnings share no page, as
they do not end together.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from operator import attrgetter
from typing import Final
from zlib import crc32

from msgspec.structs import replace

from watchtower.core import indexes
from watchtower.core.alerting import digests, groups, muting
from watchtower.core.alerting.assignment import channels
from watchtower.core.alerting.context import Context, per_pass, queued
from watchtower.core.alerting.pagers import may_be_acknowledged
from watchtower.core.commands import Command, Flush
from watchtower.core.ledger import outbox, pagers
from watchtower.core.ledger.digests import MEMBERS_MAX
from watchtower.core.ledger.groups import flushed_wall
from watchtower.core.model import NoticeKind, Notification
from watchtower.core.rules.priority import Priority, by_priority

QUEUED_MAX: Final = 300
"""At this queue length, a channel's groups stay held so that they do not fill the outbox."""
EXAMINED_MAX: Final = 4_000
"""If more groups than this are waiting, the passes take turns at them."""
FLUSHED_MAX: Final = 1_000
"""A pass begins no further group once it has flushed this many notifications."""


def flushes(context: Context) -> Iterator[Command]:
    """Flush the groups that are due, in the order of rules/priority.py."""
    due = [items for row, items in _examined(context) if _is_due(context, row, items)]
    lengths = Counter(item.channel for item in queued(context))
    expected = lengths + Counter(items[0].channel for items in due)
    flushed = 0
    for items in by_priority(due, _priority):
        if flushed >= FLUSHED_MAX:
            return
        name = items[0].channel
        if name not in context.settings.channels:  # the rules for removed channels handle them
            yield _flush(context, items[:QUEUED_MAX])
            continue
        if not _has_room(context, name, lengths):
            continue
        is_crowded = digests.merges_groups(context, channels(context)[name], expected[name])
        for command in _of_group(context, items, is_crowded=is_crowded):
            if isinstance(command, Flush):
                lengths[name] += 1 if command.digest else len(command.members)
                flushed += len(command.members)
            yield command


def _priority(items: list[Notification]) -> Priority:
    return min([item.notice.severity.rank for item in items]), (items[0].channel,)


def _examined(context: Context) -> Iterator[tuple[str, list[Notification]]]:
    """The groups of this pass. Each priority has an equal share, beyond which its groups take turns.

    A group's turn follows from its name, and the number of turns is a power of two. So no group waits for
    longer than the longest round, however many others come and go.
    """
    held = groups.held(context)
    if context.turn is None or len(held) <= EXAMINED_MAX:
        yield from held.items()
        return
    alike: dict[Priority, list[str]] = {}
    for row, items in held.items():
        alike.setdefault(_priority(items), []).append(row)
    for rows in alike.values():
        turns = 1 << (len(rows) * len(alike) // EXAMINED_MAX).bit_length()
        yield from ((row, held[row]) for row in rows if (crc32(row.encode()) + context.turn) % turns == 0)


def _has_room(context: Context, channel: str, lengths: Counter[str]) -> bool:
    """True if more may be queued. A channel with a fallback takes more, as only queued items fall back."""
    if channels(context)[channel].fallback:
        return not outbox.is_full(lengths, channel, context.state.gate)
    return lengths[channel] < QUEUED_MAX


def _is_due(context: Context, row: str, items: list[Notification]) -> bool:
    """True if the group is due, or delays an alert that it mutes or that another route put in its lanes."""
    if groups.due_wall(context, row) <= context.now.wall:
        return True
    overdue = _overdue_causes(context)
    if overdue and any(item.service in overdue and item.kind.is_alert for item in items):
        return True
    latest, group = _latest_in_lanes(context), items[0].notice.group
    return any(not (last := latest[item.lane]).is_held or last.notice.group != group for item in items)


@per_pass
def _overdue_causes(context: Context) -> frozenset[str]:
    return groups.overdue_causes(context, groups.held_subjects(context))


@per_pass
def _latest_in_lanes(context: Context) -> dict[str, Notification]:
    """The latest unfinished notification of each lane."""
    return {item.lane: item for item in sorted(outbox.unfinished(context.state), key=attrgetter("order"))}


def _lane(context: Context, item: Notification) -> list[Notification]:
    """The unfinished notifications in the item's lane."""
    others = indexes.of_subjects(context.state, (item.service,))
    return [
        other for other in others if other.lane == item.lane and outbox.is_unfinished(context.state, other)
    ]


def _of_group(context: Context, items: list[Notification], *, is_crowded: bool) -> Iterator[Command]:
    wanted = []
    for item in items:
        if reason := _drop_reason(context, item):
            yield context.drop(item, reason)
        elif not _page_sharers(context, item):
            wanted.append(item)
        if len(wanted) == MEMBERS_MAX:
            break
    if not wanted:
        return
    if is_crowded:
        yield _flush(context, wanted[:QUEUED_MAX])
    elif context.settings.traits(wanted[0].channel).has_pages:
        for page, some in _by_page(context, wanted).items():
            yield from _combined(context, some, page) if page else (_flush(context, some),)
    else:
        yield from _combined(context, wanted)


def _drop_reason(context: Context, item: Notification) -> str:
    """Why the item is withdrawn instead of flushed, or "". Its incident's rules may not have run yet."""
    state = context.state
    if not item.kind.is_alert:
        is_shared = any(not outbox.is_unfinished(state, other) for other in _page_sharers(context, item))
        return "another alert of its group keeps the page open" if is_shared else ""
    is_configured = item.channel in context.settings.channels
    traits = context.settings.traits(item.channel)
    if item.kind is NoticeKind.REMINDER and is_configured and not (traits.has_pages or traits.must_be_fed):
        sent_wall = flushed_wall(state, item.notice.group or "", item.channel, context.now.wall)
        if item.created_wall <= sent_wall:
            return "a message about its group has just been sent"
    incident = state.incidents[item.incident]
    why = muting.silences(context).matching(incident) or muting.inhibited(context, incident)
    return why.text if why else ""


def _combined(context: Context, items: list[Notification], page: str = "") -> Iterator[Flush]:
    """Flush the items as one digest, except those that wait for an older message and would block it."""
    ids = {item.id for item in items}
    free, alone = list[Notification](), list[Notification]()
    for item in items:
        older = (other for other in _lane(context, item) if other.order < item.order and not other.digest)
        (free if item.kind.is_of_incident and all(item.id in ids for item in older) else alone).append(item)
    if len(free) < 2:
        yield _flush(context, items, page)
        return
    draft = digests.new_digest(context, channels(context)[free[0].channel], free, page)
    notice = replace(draft.notice, reason="grouped by its route", group=free[0].notice.group)
    yield replace(_flush(context, free, page), digest=replace(draft, notice=notice))
    if alone:
        yield _flush(context, alone, page)


def _flush(context: Context, items: list[Notification], page: str = "") -> Flush:
    members = tuple(item.id for item in items)
    return Flush(epoch=context.state.lease.epoch, members=members, page=page, at_wall=context.now.wall)


# Pages


def _by_page(context: Context, items: list[Notification]) -> dict[str, list[Notification]]:
    """The items by the shared page that they go to.

    The key "" holds those whose page is decided elsewhere.
    """
    found, new = dict[str, list[Notification]](), []
    for item in items:
        opened = _pages(context).all_opened(item.about, item.channel)
        follows = any(other.about == item.about and not other.is_held for other in _lane(context, item))
        extra = outbox.extra_page_of(context.state, item)
        if not item.kind.is_alert or (item.notice.page and not extra) or follows:
            found.setdefault("", []).append(item)
        elif opened or pagers.is_shared(extra) or (extra and _is_sent_apart(context, item)):
            page = _pages(context).key(item)
            found.setdefault(page if pagers.is_shared(page) else "", []).append(item)
        else:
            new.append(item)
    for is_outage in (True, False):
        if alike := [item for item in new if bool(item.notice.outage) is is_outage]:
            found.setdefault(_page_to_join(context, alike) or pagers.group_page(alike[0].id), []).extend(
                alike
            )
    return found


def _is_sent_apart(context: Context, item: Notification) -> bool:
    """True if the item and its incident's first alert wait for an older message, and so are not combined."""
    older = {other.incident for other in _lane(context, item) if other.order < item.order}
    return older > {item.incident}


def _page_to_join(context: Context, new: list[Notification]) -> str:
    state, first, rank = context.state, new[0], min(item.notice.severity.rank for item in new)
    earlier = groups.flushed(state, first)
    for page in dict.fromkeys(item.notice.page or "" for item in earlier):
        alerts = _on_page(context, first.channel, page)
        is_as_severe = any(
            outbox.is_delivered(state, item) and item.notice.severity.rank <= rank for item in alerts
        )
        is_alike = all(bool(item.notice.outage) is bool(first.notice.outage) for item in alerts)
        if is_as_severe and is_alike and not any(may_be_acknowledged(context, item) for item in alerts):
            return page
    return ""


def _page_sharers(context: Context, item: Notification) -> list[Notification]:
    """The alerts whose page this recovery would close. The recovery waits to see whether they arrive."""
    if not item.kind.is_end or not context.settings.traits(item.channel).has_pages:
        return []
    return _on_page(context, item.channel, _pages(context).key(item))


@per_pass
def _pages(context: Context) -> pagers.Pages:
    return pagers.Pages(context.state)


@per_pass
def _on_page(context: Context, channel: str, page: str) -> list[Notification]:
    """The sent or queued alerts of open incidents on a group's page."""
    state = context.state
    items = indexes.with_page(state, page) if pagers.is_of_group(page) else ()
    opened = (item for item in items if item.channel == channel and outbox.is_problem_open(state, item))
    return [item for item in opened if pagers.opening_key(state, [item]) == page]
