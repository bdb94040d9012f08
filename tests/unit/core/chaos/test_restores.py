"""Which configuration may undo a run, and which revisions wait for it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from support.core.experiments import shop_settings
from support.web.world import world

from watchtower.chaos.runner import new_run
from watchtower.core.chaos import proposals
from watchtower.core.chaos.restores import compare, hashes_of, matching_experiment, revision_refusal
from watchtower.core.model import State
from watchtower.core.records.chaos import Restored, Run, RunOutcome
from watchtower.core.secret import Secret
from watchtower.core.settings import Settings

FLAG = {"action": "POST http://f.test/redis/off", "restore": "POST http://f.test/redis/on"}
OTHER = "POST http://f.test/payments"


def _settings(folder: Path, secrets: str = "old", **keys: Any) -> Settings:
    made = shop_settings(folder, **FLAG | keys)
    return replace(made, cluster=replace(made.cluster, secrets=tuple(map(Secret, secrets.split()))))


def _started(settings: Settings) -> Run:
    snap = replace(world().snap, settings=settings, state=State())
    return proposals.start(new_run(settings.chaos["trial"], settings, "jane"), snap).run


@pytest.mark.parametrize(
    ("keys", "match"),
    [
        ({"for": "5m"}, "same"),
        ({"restore": {"http": FLAG["restore"]}}, "same"),
        ({"restore": FLAG["restore"] + "?all"}, "other_restore"),
        ({"restore": {"http": FLAG["restore"], "body": "x"}}, "other_restore"),
        ({"restore": {"http": FLAG["restore"], "headers": {"Tenant": "x"}}}, "other_restore"),
        ({"check": OTHER}, "other_restore"),
        ({"action": OTHER}, "other_action"),
        ({"on": "agent://h.test"}, "other_action"),
    ],
)
def test_every_part_of_a_step_counts(tmp_path: Path, keys: dict[str, Any], match: str) -> None:
    """All of these are shown as the same text."""
    run, changed = _started(_settings(tmp_path)), _settings(tmp_path, **keys)
    assert compare(run, hashes_of(changed.chaos["trial"], run.id), changed) == match
    assert bool(matching_experiment(run, changed)) is (match == "same")


@pytest.mark.parametrize(
    ("then", "now", "matches"),
    [("old", "new old", True), ("old new", "new", True), ("", "", True), ("old", "new", False)],
)
def test_a_run_outlasts_a_rotation(tmp_path: Path, then: str, now: str, *, matches: bool) -> None:
    """One secret in common is enough."""
    assert bool(matching_experiment(_started(_settings(tmp_path, then)), _settings(tmp_path, now))) is matches


def test_a_run_that_was_stored_without_a_hash_matches_nothing(tmp_path: Path) -> None:
    settings = _settings(tmp_path)
    assert matching_experiment(replace(_started(settings), hashes=UNSET), settings) is None


@pytest.mark.parametrize(
    ("stage", "keys", "refusal"),
    [
        ("running pending", {"more": "  kill-peer: {every: month}"}, ""),
        ("running pending", {"restore": OTHER}, "it changes the experiment trial, which is running"),
        ("running pending", {"for": "5m"}, "it changes the experiment trial, which is running"),
        ("running pending", None, "it removes the experiment trial, which is running"),
        ("aborted pending", {"restore": OTHER}, "it changes the experiment trial, which is not restored yet"),
        ("held failed", {"action": OTHER}, "it changes the experiment trial, which is not restored yet"),
        ("held failed", None, "it removes the experiment trial, which is not restored yet"),
        ("held failed", {"restore": OTHER}, ""),
        ("held unchecked", None, ""),
    ],
)
def test_a_revision_waits_for_the_run(tmp_path: Path, stage: str, keys: Any, refusal: str) -> None:
    """A failed restore may be repaired, and what the run began with may always be put back."""
    old, (outcome, restored) = _settings(tmp_path), stage.split()
    state = State(runs=(replace(_started(old), outcome=RunOutcome(outcome), restored=Restored(restored)),))
    new = _settings(tmp_path, **keys) if keys else replace(old, chaos={})
    assert revision_refusal(state, old, new).partition(":")[0] == refusal
    assert revision_refusal(state, _settings(tmp_path, action=OTHER), old) == ""
