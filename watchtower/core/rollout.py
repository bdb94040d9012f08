"""The rollout of a revision: when the alerter accepts or refuses it.

core/revisions/rerouting.py determines who is notified of it.

The notice is sent before the peers switch, because afterwards they no longer know the old channels.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from watchtower.core.alerting.context import Context
from watchtower.core.commands import AcceptRevision, Command, EnactRevision, NotifyNewcomers, RefuseRevision
from watchtower.core.formatting import duration
from watchtower.core.ledger import peers, revisions
from watchtower.core.records.revisions import (
    NOTIFIED_MAX,
    Revision,
    RevisionStage,
    base_of,
    pending,
    with_newcomers,
)
from watchtower.core.verdicts import quorum
from watchtower.core.view import STILL_S

AWAY_AFTER_S: Final = 30.0
ANSWER_WITHIN_S: Final = 60.0
"""This counts from the proposal, even without a majority: by then its author has seen a failure or left."""
REASONS_WITHIN_S: Final = 2.0
"""How long a refusal waits for further answers, so that it names all that is missing."""
NOTICE_WITHIN_S: Final = 30.0
"""This is long enough to take over the claim of a sender that has died."""
NOTICE_FAILURES_MAX: Final = 3
"""A broken channel must not hold up the revision that repairs it. The third attempt is by another peer."""


def rollout(context: Context) -> Iterator[Command]:
    """The next step of the pending revision, if one is due."""
    state, view, now = context.state, context.view, context.now
    yield from _newcomers(context)
    revision = pending(state.revisions)
    if revision is None:
        return
    # Time without a majority does not count: nobody could answer or send.
    seen_boot = view.revision_boot.get((revision.number, revision.stage), now.boot)
    waited_s = now.boot - max(seen_boot, _reports_since_boot(context))
    if revision.stage is RevisionStage.CHECKING:
        yield from _decision(context, revision, waited_s)
    elif waited_s >= NOTICE_WITHIN_S or all(
        item.stage.finished or item.failures >= NOTICE_FAILURES_MAX
        for item in revisions.notices(state, revision)
    ):
        yield EnactRevision(epoch=state.lease.epoch, number=revision.number, at_wall=now.wall)


def _newcomers(context: Context) -> Iterator[Command]:
    """Notify new channels once their configuration is in force.

    Until then, a sender would treat them as removed.
    """
    state, settings = context.state, context.settings
    for revision, handovers in with_newcomers(state.revisions):
        known = tuple(name for name in handovers.newcomers if name in settings.alert_channels)
        is_replaced = revision.number != base_of(state.revisions)
        if (known or is_replaced) and settings.config_hash == state.config.hash:
            yield NotifyNewcomers(
                epoch=state.lease.epoch, number=revision.number, channels=known, at_wall=context.now.wall
            )


def _reports_since_boot(context: Context) -> float:
    """Since when reports have arrived without a gap; now, if they do not arrive."""
    view, now = context.view, context.now
    last_boot = max(view.reported_boot.values(), default=view.started_boot)
    return now.boot if now.boot - last_boot > STILL_S else view.resumed_boot


def _decision(context: Context, revision: Revision, waited_s: float) -> Iterator[Command]:
    state, now = context.state, context.now
    missing, lacking = revisions.unanswered(state, revision), revisions.lacking(state, revision)
    awaited = [name for name in missing if not _is_away(context, name)]
    reason = ""
    if lacking:
        if not awaited or waited_s >= REASONS_WITHIN_S:
            reason = _reasons(lacking)
    elif max(waited_s, _age_s(context, revision)) >= ANSWER_WITHIN_S:
        within = duration(ANSWER_WITHIN_S)
        reason = f"it has expired: the peers did not agree on it within {within}"
        if missing and waited_s >= AWAY_AFTER_S:
            reason = f"{', '.join(awaited or missing)} did not check it within {within}"
    elif not awaited and len(state.members) - len(missing) >= peers.majority(state):
        named = {channel for one in revision.answers.values() for channel in one.notify}
        # The notice would only delay the revision that enters the secret.
        named -= {name for name, one in context.settings.channels.items() if one.lacks_secret}
        yield AcceptRevision(
            epoch=state.lease.epoch,
            number=revision.number,
            away=missing,
            channels=tuple(name for name in context.settings.alert_channels if name in named)[:NOTIFIED_MAX],
            at_wall=now.wall,
        )
    if reason:
        yield RefuseRevision(epoch=state.lease.epoch, number=revision.number, reason=reason, at_wall=now.wall)


def _age_s(context: Context, revision: Revision) -> float:
    """The age of the revision by its proposer's clock, as far as this peer knows that clock."""
    return context.now.wall + context.view.clock_offset_s.get(revision.peer, 0.0) - revision.at_wall


def _is_away(context: Context, peer: str) -> bool:
    view, now = context.view, context.now
    silent_s = quorum.silent_s(peer, view, now)
    if not context.state.row(peer).boot_id:
        # The view takes the end of a session for a join, but it is no sign of life.
        silent_s = now.boot - view.reported_boot.get(peer, view.started_boot)
    return silent_s >= AWAY_AFTER_S and not (
        _has_recent_report(context, peer) or quorum.is_resuming(view, now)
    )


def _has_recent_report(context: Context, peer: str) -> bool:
    """True if the peer's report has a recent date. The view omits reports that this peer applied late."""
    return 0 <= context.now.wall - context.state.row(peer).reported_wall < AWAY_AFTER_S


def _reasons(lacking: dict[str, str]) -> str:
    """A text like `a, b cannot run it: ...` for each reason."""
    names: dict[str, list[str]] = {}
    for name, lacks in lacking.items():
        names.setdefault(lacks, []).append(name)
    return "; ".join(f"{', '.join(some)} cannot run it: {lacks}" for lacks, some in names.items())
