"""The commands by which a peer records a run: without secrets, within limits, and readable by every peer."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from watchtower.core.chaos.restores import keyed
from watchtower.core.commands import SetRestored, StartRun, UpdateRun
from watchtower.core.formatting import clean
from watchtower.core.ledger.chaos import TEXT_MAX, cleaned
from watchtower.core.records.chaos import Restored, Run, RunUpdate
from watchtower.core.schema.chaos_masking import masked_progress, masked_run, without_output
from watchtower.core.status import Snapshot


def start(run: Run, snap: Snapshot, *, is_scheduled: bool = False) -> StartRun:
    """The command that starts the run now."""
    hashes = keyed(run.hashes[0], snap.settings) if run.hashes else UNSET
    run = replace(
        run, stored_is_scheduled=is_scheduled, stored_why_unproven="", stored_is_inferred_failure=False
    )
    return StartRun(run=masked_run(cleaned(replace(run, started_wall=snap.now.wall, hashes=hashes))))


def update(run_id: str, progress: RunUpdate, snap: Snapshot) -> UpdateRun:
    """The command that records the run's progress."""
    progress = masked_progress(cleaned(progress))
    return UpdateRun(id=run_id, update=progress, at_wall=snap.now.wall)


def set_restored(
    run_id: str, restored: Restored, detail: str, *, is_inferred_failure: bool = False
) -> SetRestored:
    """The command that records whether the run's fault was restored."""
    return SetRestored(
        id=run_id,
        is_restored=restored.is_done,
        detail=without_output(clean(detail, TEXT_MAX)),
        is_checked=False if restored is Restored.UNCHECKED else UNSET,
        is_inferred_failure=is_inferred_failure,
    )
