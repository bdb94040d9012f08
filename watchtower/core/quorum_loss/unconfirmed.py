"""Alerts sent without a majority: where they go, and what each channel has received."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Final

from msgspec.structs import replace

from watchtower.core.alerting.context import Context
from watchtower.core.quorum_loss.states import OPEN, UNACCEPTED, delivery_of, subjects_in
from watchtower.core.rules import oncall
from watchtower.core.rules.channels import read_by_people
from watchtower.core.status import Content, Outgoing, UnconfirmedAlert

OTHERS_MAX: Final = 5
"""How many other channels are tried when the primary channel and its fallbacks fail."""


class SentAlerts:
    """An index of the unconfirmed alerts that were sent, by subject and channel.

    `steps` has the latest escalation step that the channel or its fallback received. `forwarded` has those
    that only a last-resort channel received. `first_wall` has the time of each subject's first alert.
    Those from before a subject's time in `rung_walls` are left out.
    """

    def __init__(
        self,
        context: Context,
        alerts: Iterable[UnconfirmedAlert],
        maybe_outdated: frozenset[str],
        rung_walls: Mapping[str, float],
    ) -> None:
        self.steps: dict[tuple[str, str], int] = {}
        self.forwarded: set[tuple[str, str]] = set()
        self.first_wall: dict[str, float] = {}
        for alert in (alert for alert in alerts if alert.subjects and alert.id not in maybe_outdated):
            is_own = alert.taken_by in own_chain(context, alert.channel)
            for subject in subjects_in(alert, OPEN):
                if alert.at_wall < rung_walls.get(subject, -math.inf):
                    continue
                self.first_wall[subject] = min(alert.at_wall, self.first_wall.get(subject, math.inf))
                self.steps.setdefault((subject, alert.taken_by), 0)
                if is_own:
                    self.steps[subject, alert.channel] = max(
                        alert.step, self.steps.get((subject, alert.channel), 0)
                    )
                else:
                    self.forwarded.add((subject, alert.channel))


def with_ending(alert: UnconfirmedAlert, subjects: Iterable[str]) -> UnconfirmedAlert:
    """The alert with these subjects among those whose recovery may have been delivered."""
    ending = {*alert.ending, *subjects}
    return replace(alert, ending=tuple(subject for subject in alert.subjects if subject in ending))


def without(alert: UnconfirmedAlert, subjects: Iterable[str]) -> UnconfirmedAlert:
    """The alert without these subjects, which need nothing more from it."""
    gone = set(subjects)
    left, ending = (
        tuple(subject for subject in some if subject not in gone) for some in (alert.subjects, alert.ending)
    )
    return replace(alert, subjects=left, ending=ending) if gone else alert


def copy_for(alert: UnconfirmedAlert, channel: str) -> UnconfirmedAlert:
    """The record that a further channel may have received the alert."""
    return replace(alert, id=f"{alert.id}-{channel}", copy_of=alert.id, taken_by=channel, maybe_delivered=())


def message_about(
    context: Context, content: Content, alerts: tuple[UnconfirmedAlert, ...], subjects: tuple[str, ...]
) -> Outgoing:
    """A message about `alerts`, for the channel that accepted them or else the one they are routed to."""
    id_ = alerts[0].id
    if content is Content.RESOLVED:
        text = "\x1f".join((*(alert.id for alert in alerts), *subjects))
        id_ = hashlib.sha256(text.encode()).hexdigest()[:16]
    return Outgoing(
        id=id_,
        content=content,
        channels=fallback_chain(context, alerts[0].taken_by or alerts[0].channel),
        alerts=alerts,
        subjects=subjects,
    )


def own_chain(context: Context, channel: str) -> tuple[str, ...]:
    """The channel and its fallbacks. The primary channel replaces a removed one."""
    channels, chain = context.settings.alert_channels, dict[str, None]()
    here = channel if channel in channels else primary_channel(context)
    while here in channels and here not in chain:
        chain[here] = None
        here = oncall.fallback_of(here, context.settings, context.state.swaps, context.now.wall)
    return tuple(chain)


def fallback_chain(context: Context, channel: str) -> tuple[str, ...]:
    """The channel and its fallbacks. The primary channel also falls back to any other that people read."""
    chain = own_chain(context, channel)
    others = (
        (name for name in read_by_people(context.settings) if name not in chain)
        if chain[0] == primary_channel(context)
        else ()
    )
    return (*chain, *islice(others, OTHERS_MAX))


def primary_channel(context: Context) -> str:
    """The primary channel, which gets every message; "" if there is no channel."""
    settings, swaps = context.settings, context.state.swaps
    named = oncall.channel_of(settings.cluster.without_quorum.notify, settings, swaps, context.now.wall)
    is_usable = named in settings.alert_channels and not settings.traits(named).shows_nothing
    return named if is_usable else next(iter(read_by_people(settings)), "")


def merged(mine: UnconfirmedAlert, other: UnconfirmedAlert) -> UnconfirmedAlert:
    """Merge two peers' records of one alert: a subject is resolved, or may be, if it is in either.

    The exception is an attempt that the resolving peer did not know of. It may have arrived after the
    recovery, so it needs another one.
    """
    if delivery_of(mine) in UNACCEPTED and delivery_of(other) in UNACCEPTED:
        if not has_unknown_attempt(other, mine) or has_unknown_attempt(mine, other):
            return mine
        return replace(
            other, maybe_delivered=tuple(dict.fromkeys((*mine.maybe_delivered, *other.maybe_delivered)))
        )
    base, rest = (mine, other) if mine.taken_by else (other, mine)
    kept = {*base.subjects} & {*rest.subjects}
    repeated = (alert for alert, by in ((base, rest), (rest, base)) if has_unknown_attempt(alert, by))
    revived = [subject for alert in repeated for subject in alert.subjects if subject not in kept]
    # A recovery that the other peer has begun to send may arrive before this peer asks again.
    begun = rest.maybe_delivered if rest.taken_by and kept.intersection(rest.ending) else ()
    both = replace(
        base,
        subjects=(*(subject for subject in base.subjects if subject in kept), *revived),
        at_wall=max(base.at_wall, rest.at_wall),
        maybe_delivered=(base.taken_by,) if revived else base.maybe_delivered or begun,
        attempts={
            peer: max(base.attempts.get(peer, 0), rest.attempts.get(peer, 0))
            for peer in (*base.attempts, *rest.attempts)
        },
    )
    return with_ending(both, (*rest.ending, *revived))


def has_unknown_attempt(alert: UnconfirmedAlert, other: UnconfirmedAlert) -> bool:
    """True if `other` is missing an attempt of `alert`.

    A record that an older release has saved has no attempts, and counts as knowing all of them.
    """
    return bool(other.attempts) and any(
        count > other.attempts.get(peer, 0) for peer, count in alert.attempts.items()
    )
