"""The runner's account of a restore, with a real guardian."""

from __future__ import annotations

import asyncio

import pytest
from support.core.experiments import shop_settings
from support.core.scripted_ledger import ScriptedLedger

from watchtower.chaos.runner import Runner
from watchtower.clock import SystemClock


@pytest.mark.parametrize(
    ("script", "recover", "restored", "detail"),
    [
        (["", "redis=down"], "4s", "failed", "still down"),
        (["", "redis=down", ""], "1m", "yes", "is running again (checked)"),
        ([""], "1s", "unchecked", "not checked"),
    ],
)
def test_a_status_from_before_the_fault_does_not_confirm_the_restore(
    *, tmp_path, monkeypatch, script: list[str], recover: str, restored: str, detail: str
) -> None:
    """The action fails at once, so the probes see its effect only after the restore."""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    settings = shop_settings(tmp_path, action="false", restore="true", breaks="redis", recover=recover)
    ledger = ScriptedLedger()

    def on_event(event) -> None:
        if event.kind == "restored":
            ledger.script = list(script)

    run = asyncio.run(Runner(ledger, SystemClock(), on_event).run(settings.chaos["trial"], settings, by="me"))
    assert (run.outcome, run.restored) == ("aborted", restored)
    assert detail in run.restore_detail
    assert run.stored_why_unproven == ""


@pytest.mark.parametrize(
    ("during", "after", "recover", "followed"),
    [
        (["redis=down login=down mail=down"], ["mail=down", "mail=down", ""], "1m", ("mail",)),
        (["redis=down mail=down"], ["redis=down blog=down", ""], "1m", ("blog", "mail")),
        (["blog=down", "redis=down mail=down"], [""], "1m", ("mail",)),
        (["redis=down mail=down"], ["mail=down"], "2s", ()),
    ],
    ids=["recovers late", "is confirmed late", "recovers before the restore", "does not recover"],
)
def test_an_aborted_run_records_what_fell_and_came_back(
    *, tmp_path, monkeypatch, during: list[str], after: list[str], recover: str, followed: tuple[str, ...]
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    settings = shop_settings(tmp_path, action="true", restore="true", breaks="redis", recover=recover)
    ledger = ScriptedLedger()

    def on_event(event) -> None:
        ledger.script = list({"fault": during, "restored": after}.get(event.kind, ledger.script))

    run = asyncio.run(Runner(ledger, SystemClock(), on_event).run(settings.chaos["trial"], settings, by="me"))
    assert (run.outcome, run.followed or ()) == ("aborted", followed)


def test_a_run_stores_why_nothing_is_proven(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("watchtower.chaos.runner.POLL_S", 0.05)
    settings = shop_settings(tmp_path, action="true", restore="true", breaks="redis", **{"for": "1s"})
    ledger = ScriptedLedger()

    def on_event(event) -> None:
        ledger.script = {"fault": ["redis=down shop=degraded"], "restored": [""]}.get(
            event.kind, ledger.script
        )

    runner = Runner(ledger, SystemClock(), on_event)
    run = asyncio.run(runner.run(settings.chaos["trial"], settings, by="me", forced="a short run"))
    assert run.stored_why_unproven == "the probes of the peers could not be read."
