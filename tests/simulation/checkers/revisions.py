"""Revisions: applied only with consent and after their notices, and in the end run by every peer."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from simulation import configuration
from simulation.exemptions import Exemption
from simulation.history import History
from simulation.replay import Replay

from watchtower.core import commands as c
from watchtower.core.records.revisions import Revision, RevisionStage, in_force, pending

AWAY_S: Final = 29.9
"""Thirty seconds by a clock that drifts."""
EXPIRED_S: Final = 65.0


def check(history: History, replay: Replay) -> Iterator[str]:
    """Every revision that should not have been applied, and every peer that does not run the last."""
    previous: Revision | None = None
    for revision in replay.state.revisions or ():
        if revision.stage is RevisionStage.APPLIED:
            yield from _without_consent(history, revision, previous.number if previous else 0)
            yield from _unannounced(history, revision, previous.text_hash if previous else "")
            previous = revision
    for peer, state in history.finals.items():
        if left := pending(state.revisions):
            yield f"{peer} ends with revision {left.number} {left.stage}"
        wanted, runs = in_force(state.revisions), state.row(peer).config_hash
        if wanted and {runs, state.config.hash} != {wanted.text_hash}:
            yield f"revision {wanted.number} is applied, but {peer} runs {runs} under {state.config.hash}"
        if state.revisions and not wanted and runs not in configuration.VERSIONS:
            yield f"no revision is in force, but {peer} runs {runs}"


def _proposed_at(history: History, revision: Revision) -> float:
    commands = ((one.at, one.entry.command) for one in history.log.values() if one.ok)
    proposed = (at for at, one in commands if isinstance(one, c.ProposeRevision) and one.id == revision.id)
    return min(proposed, default=history.ended_at)


def _without_consent(history: History, revision: Revision, base: int) -> Iterator[str]:
    name = f"revision {revision.number}"
    if any(one.lacks for one in revision.answers.values()) or len(revision.answers) <= len(revision.away):
        yield f"{name} was applied with the answers {revision.answers}"
    log = [one for one in history.log.values() if one.ok]
    for applied in log:
        command = applied.entry.command
        if isinstance(command, c.ProposeRevision) and command.id == revision.id and command.base != base:
            yield f"{name} is based on {command.base}, and replaced {base}"
        if isinstance(command, c.AcceptRevision) and command.number == revision.number:
            # A peer may come back while the command is under way.
            text = c.encode(applied.entry)
            decided = min(one.at for one in history.proposals if one.text == text)
            age_s = decided - _proposed_at(history, revision)
            if age_s > EXPIRED_S and not history.exemptions.grant(
                Exemption.WRONG_CLOCK, decided, history.wrong_clocks()
            ):
                yield f"{name} was accepted {age_s:.0f} s after its proposal"
            recent = (one.entry for one in log if decided - AWAY_S < one.at < decided - 3.0)
            living = {entry.by for entry in recent if isinstance(entry.command, c.Report)}
            for peer in sorted(living & set(revision.away)):
                yield f"{name} was applied without {peer}, which was reporting"


def _unannounced(history: History, revision: Revision, before: str) -> Iterator[str]:
    channel = configuration.MOVED_CHANNEL
    is_moved = configuration.is_moved(before) != configuration.is_moved(revision.text_hash)
    if not is_moved or channel in revision.unnotified:
        return
    enacted = [
        one.at
        for one in history.log.values()
        if one.ok and isinstance(command := one.entry.command, c.EnactRevision)
        if command.number == revision.number
    ]
    items = (item for state in history.finals.values() for item in state.notifications.values())
    ids = {item.id for item in items if (item.service, item.channel) == (revision.subject, channel)}
    if not any(one.delivery_id in ids and one.at <= at for one in history.receipts for at in enacted):
        yield f"revision {revision.number} changed {channel}, which was not notified first"
