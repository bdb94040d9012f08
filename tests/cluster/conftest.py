"""What the tests with real peers share."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.sinks.authority import make_ca


@pytest.fixture(scope="session")
def one_authority(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return make_ca(tmp_path_factory.mktemp("authority")).ca_file


@pytest.fixture(autouse=True)
def few_roots(request: pytest.FixtureRequest, one_authority: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A peer spends a tenth of its start on the system's roots. With --full they stay, for true times."""
    if not request.config.option.full:
        monkeypatch.setenv("SSL_CERT_FILE", str(one_authority))
