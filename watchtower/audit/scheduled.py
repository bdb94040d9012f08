"""The audit that the alerter sends to `audit.notify`, by default each quarter."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from msgspec import Struct

from watchtower.core.commands import SendAudit
from watchtower.core.dependencies import risk
from watchtower.core.dependencies.dependency_map import map_of
from watchtower.core.dependencies.inferred import Inferences
from watchtower.core.formatting import clean, listed, utc
from watchtower.core.model import State, zero_if_future
from watchtower.core.records.audit import AuditLists, Excerpt, SentAudit
from watchtower.core.rules import oncall, schedules
from watchtower.core.settings import Settings
from watchtower.core.status import Snapshot, Submit

CHECK_EVERY_S: Final = 10.0
RETRY_S: Final = 3_600.0
"""The pause after an internal error."""
LINES_MAX: Final = 10
INFERRED_MAX: Final = 5
GAPS_MAX: Final = 5
KEYS_MAX: Final = 3_000
"""This limit keeps the command within one log entry."""
_LINE_CHARS_MAX: Final = 280
_INFERENCE_CHARS_MAX: Final = _LINE_CHARS_MAX - len("(inferred) ")


async def send_audits(
    snapshot: Callable[[], Snapshot], submit: Submit, infer: Callable[[], Awaitable[Inferences]]
) -> None:
    """Propose each audit that is due while this peer is the alerter, until cancelled."""
    while True:
        await asyncio.sleep(CHECK_EVERY_S)  # noqa: TID251 - a periodic task
        snap = snapshot()
        if snap.is_alerter and is_due(snap.state, snap.settings, snap.now.wall):
            found = await infer()
            await submit(
                await asyncio.to_thread(audit_command, snap.state, snap.settings, snap.now.wall, found)
            )
        del snap  # in a storm, freeing a whole outdated ledger at once would pause the event loop


def is_due(state: State, settings: Settings, now_wall: float) -> bool:
    """Whether an audit is due.

    The first one is due immediately, which tests the channel. Several missed audits are sent as one.
    """
    wanted = settings.audit
    if not wanted.notify or settings.config_hash != state.config.hash:
        return False
    last_wall = zero_if_future(state.audit.at_wall, now_wall) if state.audit else 0.0
    return not last_wall or now_wall >= schedules.next_of(wanted.cron, wanted.timezone, last_wall)


def audit_command(
    state: State, settings: Settings, now_wall: float, found: Inferences | None = None
) -> SendAudit:
    """Audit the configuration, including what was `found` and any redundancy that is currently lost."""
    from watchtower.audit.evidence import proofs_of  # noqa: PLC0415 - most peers never need this memory
    from watchtower.audit.inference import outcomes_of  # noqa: PLC0415 - as above
    from watchtower.audit.render import brief, brief_inferences, checklist_counts  # noqa: PLC0415 - as above
    from watchtower.audit.report import audit  # noqa: PLC0415 - as above

    lost = {name: f"it {why}" for name, why in risk.risk_of(state, settings).lost.items()}
    outcomes = outcomes_of(found, map_of(settings)) if found else ()
    report = audit(settings, now_wall, proofs_of(state.runs or (), settings), lost, outcomes)
    lists = AuditLists(
        findings=_first(brief(report), LINES_MAX),
        inferences=_first_inferences(brief_inferences(report)),
        gaps=_first([f"{gap.subject}: {gap.reason}" for gap in report.not_checked], GAPS_MAX),
    )
    subjects = {
        hashlib.sha256(f"{finding.rule} {finding.subject}".encode()).hexdigest()[:10]: finding.subject
        for finding in report.findings
        if finding.is_open or finding.disputes_map
    }
    sent = SentAudit(
        at_wall=now_wall,
        summary=clean(report.summary),
        changes=_changes(state.audit, subjects) if state.audit else "",
        keys=tuple(subjects)[:KEYS_MAX],
        stored_lists=lists,
        stored_counts=checklist_counts(report),
    )
    seen_wall = state.audit.at_wall if state.audit else 0.0
    channel = oncall.channel_of(settings.audit.notify, settings, state.swaps, now_wall)
    return SendAudit(epoch=state.lease.epoch, seen_wall=seen_wall, channel=channel, audit=sent)


def _first(lines: Sequence[str], limit: int) -> Excerpt:
    return Excerpt(tuple(clean(line, _LINE_CHARS_MAX) for line in lines[:limit]), len(lines[limit:]))


def _first_inferences(inferred: Sequence[tuple[str, str]]) -> Excerpt:
    """The advice gets a line of its own where it would be cut off."""
    lines: list[str] = []
    for text, advice in inferred[:INFERRED_MAX]:
        fits = len(f"{text} {advice}") <= _INFERENCE_CHARS_MAX
        lines += [f"{text} {advice}"] if fits else [text, advice]
    return Excerpt(tuple(clean(line, _INFERENCE_CHARS_MAX) for line in lines), len(inferred[INFERRED_MAX:]))


def audit_on_request(snap: Snapshot) -> Struct:
    """Run the audit for `watchtower audit`. This call blocks."""
    from watchtower.audit.peer_audit import peer_audit  # noqa: PLC0415 - most peers never need this memory

    return peer_audit(snap.settings, snap.state, snap.now.wall)


def _changes(last: SentAudit, subjects: dict[str, str]) -> str:
    """Summarize the changes, as in `1 new (nat), 2 no longer open since 2026-10-01 UTC`."""
    if len(last.keys) >= KEYS_MAX:
        return f"not compared: the last audit had {KEYS_MAX} findings or more"
    known = set(last.keys)
    new = [subject for key, subject in subjects.items() if key not in known]
    names = f" ({clean(listed(list(dict.fromkeys(new)), 5))})" if new else ""
    closed = len(known.difference(subjects))
    return f"{len(new)} new{names}, {closed} no longer open since {utc(last.at_wall, '%Y-%m-%d %H:%M')}"
