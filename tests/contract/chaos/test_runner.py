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
