"""A run stores what its texts mean, once every peer can store that."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace
from support.core.runs import RunBook, starting
from support.web.world import world

from watchtower.core.chaos import proposals
from watchtower.core.commands import InterruptRun
from watchtower.core.records.chaos import Restored, Run, RunOutcome, RunUpdate
from watchtower.core.status import Snapshot

SUMMARY = "Passed. No mitigation is proven: db was up."


class _Peer(RunBook):
    @property
    def snap(self) -> Snapshot:
        return replace(world().snap, state=self.state)

    def start(self, *, is_scheduled: bool = False, **fields: object) -> Run:
        run = starting("1", **{"on": "this host", **fields}).run
        self.must("a", proposals.start(run, self.snap, is_scheduled=is_scheduled))
        return self.last

    def progress(self, **fields: object) -> Run:
        self.must("a", proposals.update("1", RunUpdate(rev=self.last.rev + 1, **fields), self.snap))
        return self.last

    def infer_failure(self, detail: str) -> Run:
        command = proposals.set_restored("1", Restored.FAILED, detail, is_inferred_failure=True)
        self.must("a", command)
        return self.last


def test_a_run_stores_its_meanings() -> None:
    peer = _Peer()
    peer.start(by="the schedule", is_scheduled=True)
    peer.progress(outcome=RunOutcome.HELD, summary=SUMMARY, stored_why_unproven="db was up.")
    run = peer.infer_failure("not up after the deadline: db")
    meanings = {"is_scheduled": True, "why_unproven": "db was up.", "is_inferred_failure": True}
    assert {name: getattr(run, name) for name in meanings} == meanings
    stored = {name: value for name, value in msgspec.to_builtins(run).items() if name in meanings}
    assert stored == meanings


def test_the_wording_decides_nothing() -> None:
    peer = _Peer()
    peer.start(by="cron", is_scheduled=True)
    peer.progress(
        outcome=RunOutcome.HELD, summary="Passed without a proof.", stored_why_unproven="db was up."
    )
    run = peer.infer_failure("db is late")
    assert (run.is_scheduled, run.why_unproven, run.is_inferred_failure) == (True, "db was up.", True)


def test_a_client_cannot_claim_to_be_the_schedule() -> None:
    assert _Peer().start(stored_is_scheduled=True).stored_is_scheduled is False


def test_the_summary_of_an_older_runner_is_still_read() -> None:
    peer = _Peer()
    peer.start()
    assert peer.progress(outcome=RunOutcome.HELD, summary=SUMMARY).why_unproven == "db was up."


def test_a_built_in_run_needs_no_reason_from_its_runner() -> None:
    peer = _Peer()
    peer.start(on="")
    assert peer.progress(outcome=RunOutcome.HELD, summary="Passed.").stored_why_unproven == ""


def test_a_late_runner_replaces_the_inferred_failure_but_not_the_result() -> None:
    peer = _Peer()
    peer.start()
    peer.must("a", InterruptRun(epoch=peer.state.lease.epoch, id="1", rev=0, at_wall=1.0))
    peer.infer_failure("not up after the deadline: db")
    run = peer.progress(summary=SUMMARY, stored_why_unproven="db was up.", restore_detail="exit code 1")
    assert (run.stored_why_unproven, run.stored_is_inferred_failure) == ("", False)


def test_the_reason_is_cleaned_and_has_no_output() -> None:
    peer = _Peer()
    peer.start()
    assert peer.progress(stored_why_unproven="db:\nexit code 1: swordfish").why_unproven == "db: exit code 1"
