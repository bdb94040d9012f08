"""The indexes of the notifications (tables.py), and their queries. All results are oldest first."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from watchtower.core.model import NoticeKind, Notification, State, by_stage
from watchtower.core.tables import Table

_COMMON_KINDS: Final = frozenset((NoticeKind.FIRING, NoticeKind.RESOLVED))
_by_incident: Final = attrgetter("incident")


def _by_subject(item: Notification) -> str:
    return item.service if item.incident else ""


def _by_kind(item: Notification) -> NoticeKind | None:
    return None if item.kind in _COMMON_KINDS else item.kind


def _by_page(item: Notification) -> str | None:
    return item.notice.page or None


def _by_group(item: Notification) -> tuple[str, str] | None:
    return (item.notice.group, item.channel) if item.notice.group else None


def _by_trouble(item: Notification) -> bool | None:
    return bool(item.failures or item.notice.instead_of) or None


def writable(rows: Mapping[str, Notification]) -> Table[str, Notification]:
    """A copy of the notifications for a command to write to."""
    return Table(rows, (by_stage, _by_incident, _by_subject, _by_kind, _by_page, _by_group, _by_trouble))


def indexed(state: State) -> State:
    """An equal state in which the queries below need no search."""
    rows = state.notifications
    return state if isinstance(rows, Table) else replace(state, notifications=writable(rows))


def of_incidents(state: State, numbers: Collection[int]) -> list[Notification]:
    """The notifications about these incidents."""
    return state.notifications_with(_by_incident, numbers)


def of_subjects(state: State, subjects: Collection[str]) -> list[Notification]:
    """The notifications about the incidents of these subjects. "" stands for those about no incident."""
    return state.notifications_with(_by_subject, subjects)


def of_kinds(state: State, kinds: Collection[NoticeKind]) -> list[Notification]:
    """The notifications of these kinds, which must be neither first alerts nor recoveries."""
    return state.notifications_with(_by_kind, kinds)


def with_page(state: State, key: str) -> list[Notification]:
    """The notifications in which the key of this page is written."""
    return state.notifications_with(_by_page, (key,))


def of_group(state: State, key: str, channel: str) -> list[Notification]:
    """The notifications of a route's group on a channel."""
    return state.notifications_with(_by_group, ((key, channel),))


def failed(state: State) -> list[Notification]:
    """The notifications for which an attempt has failed."""
    return [item for item in state.notifications_with(_by_trouble, (True,)) if item.failures]


def copies(state: State) -> list[Notification]:
    """The notifications that were copied from another channel."""
    return [item for item in state.notifications_with(_by_trouble, (True,)) if item.notice.instead_of]
