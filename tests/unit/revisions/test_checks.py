"""What a peer refuses on behalf of others."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from watchtower.config import capacity
from watchtower.core.model import State
from watchtower.core.versions import LARGE_REVISIONS_SINCE
from watchtower.revisions.checks import RevisionChecks
from watchtower.revisions.host_file import HostFile
from watchtower.revisions.texts import RevisionTexts

TEXT = "notify: {hook: 'json://hook.test/'}\nservices:\n  db: tcp://db.test:1\n"


@pytest.mark.parametrize(
    "more", ["  web: tcp://web.test:1\n", f"# {'x' * 997}\n" * 4_200], ids=["many", "long"]
)
def test_a_large_revision_waits_for_the_last_upgrade(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, more: str
) -> None:
    monkeypatch.setattr(capacity, "UNCONDITIONAL_MAX", 1)
    (path := tmp_path / "w.yaml").write_text(TEXT)
    file = HostFile(path=path, peer=None, environ={})
    settings = file.load(None)

    def lacks(text: str, gate: int) -> str:
        cluster: Any = SimpleNamespace(state=State(gate=gate, members=(settings.me,)))
        calls: Any = SimpleNamespace()
        texts = RevisionTexts(file, lambda: settings, cluster, calls)
        answer = asyncio.run(RevisionChecks(file, texts, lambda: settings, cluster, calls).check(text))[
            settings.me
        ]
        assert answer
        return answer.lacks

    assert "finish the upgrade" in lacks(TEXT + more, LARGE_REVISIONS_SINCE - 1)
    assert lacks(TEXT, LARGE_REVISIONS_SINCE - 1) == lacks(TEXT + more, LARGE_REVISIONS_SINCE) == ""
