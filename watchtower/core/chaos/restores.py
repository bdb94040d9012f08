"""Whether an experiment of a configuration is the one that a run has started, and whether its fault is gone.

The runner hashes its steps, and the peer that records the run keys those hashes with each of its secrets. So
the runner needs no secret of the cluster, a run survives one step of a secret rotation, and a backup gives no
way to guess a password in an action.
"""

from __future__ import annotations

import hashlib
import hmac
from enum import StrEnum

import msgspec

from watchtower.core.model import Level, State
from watchtower.core.records.chaos import Restored, Run, RunOutcome, StepHashes, active_run
from watchtower.core.rules.action_links import signing_keys
from watchtower.core.schema.chaos import Action, AwsAction, Command, Experiment, HttpCall
from watchtower.core.secret import Secret
from watchtower.core.settings import Settings
from watchtower.core.status import Snapshot


class Match(StrEnum):
    """How an experiment compares with a run. `unknown`: the run has no hash under any current secret."""

    SAME = "same"
    OTHER_RESTORE = "other_restore"
    OTHER_ACTION = "other_action"
    UNKNOWN = "unknown"


class Comparison(msgspec.Struct, frozen=True):
    """How the caller's experiment compares with the one that the run has started."""

    match: Match


def hashes_of(experiment: Experiment, run_id: str) -> StepHashes:
    """The unkeyed hashes of the steps. Runs survive upgrades, so every release must hash the same data."""

    def of(*steps: Action | None) -> str:
        content = (run_id, experiment.on.text, *map(_content, steps))
        return hashlib.sha256(msgspec.json.encode(content, enc_hook=Secret.reveal)).hexdigest()

    return StepHashes(action=of(experiment.action), restore=of(experiment.restore, experiment.check))


def _content(step: Action | None) -> object:
    if isinstance(step, HttpCall):
        return step.method, step.url, sorted(step.headers, key=lambda header: header[0]), step.body
    return step.argv if isinstance(step, Command) else step and step.text


def keyed(plain: StepHashes, settings: Settings) -> tuple[StepHashes, ...]:
    """The hashes under each key of this peer. A single peer may have neither a secret nor a token."""

    def of(key: bytes, text: str) -> str:
        return hmac.digest(key, f"steps of a run/{text}".encode(), "sha256").hex()[:32]

    return tuple(
        StepHashes(key=of(key, ""), action=of(key, plain.action), restore=of(key, plain.restore))
        for key in signing_keys(settings) or [b""]
    )


def compare(run: Run, plain: StepHashes, settings: Settings) -> Match:
    """How the steps with these hashes compare with those of the run."""
    stored = {one.key: one for one in run.hashes or ()}
    own = next((one for one in keyed(plain, settings) if one.key in stored), None)
    if own is None:
        return Match.UNKNOWN
    if own.action != stored[own.key].action:
        return Match.OTHER_ACTION
    return Match.SAME if own == stored[own.key] else Match.OTHER_RESTORE


def matching_experiment(run: Run, settings: Settings) -> Experiment | None:
    """The experiment of these settings, if it is certain to undo what the run has done."""
    experiment = settings.chaos.get(run.experiment)
    if experiment is None:
        return None
    if isinstance(experiment.action, AwsAction):  # its text describes it completely
        return experiment if (experiment.action.text, experiment.on.text) == (run.action, run.on) else None
    return experiment if compare(run, hashes_of(experiment, run.id), settings) is Match.SAME else None


def has_no_guardian(run: Run) -> bool:
    """True if the fault stays until somebody restores it, as for an HTTP call or a Route 53 action."""
    return run.action.partition(" ")[0] in ("GET", "POST", "PUT", "PATCH", "DELETE", "route53")


def not_up(run: Run, snap: Snapshot) -> list[str]:
    """The run's services that are not known to be up."""
    held = snap.view.held_verdicts
    return [name for name in run.services if name not in held or held[name].verdict.level is not Level.UP]


def was_seen_to_end(run: Run, snap: Snapshot) -> bool:
    """True if the probes have seen the fault come and go. A service that was up all along proves nothing."""
    return not not_up(run, snap) and any(
        one.service in run.services and one.opened_wall >= run.started_wall
        for one in snap.state.incidents.values()
    )


def revision_refusal(state: State, running: Settings, new: Settings) -> str:
    """Why `new` must wait for the active run, or "". A restore that has failed may be repaired."""
    run = active_run(state.runs or ())
    if run is None:
        return ""
    before, after = running.chaos.get(run.experiment), new.chaos.get(run.experiment)
    is_put_back = matching_experiment(run, new) and not matching_experiment(run, running)
    if before is None or before == after or is_put_back:
        return ""
    what = f"it {'changes' if after else 'removes'} the experiment {run.experiment}"
    if run.outcome is RunOutcome.RUNNING:
        return f"{what}, which is running: wait for it to end, or run `watchtower chaos abort`"
    if run.restored is Restored.FAILED and after and (after.action, after.on) == (before.action, before.on):
        return ""
    return f"{what}, which is not restored yet: run `watchtower chaos restore` first"
