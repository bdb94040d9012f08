"""A secret in the path of a URL is masked wherever the address is shown."""

from __future__ import annotations

from pathlib import Path

import pytest

from watchtower.config.loader import load
from watchtower.config.masking import mask_url, shown_value
from watchtower.errors import ConfigError

KEY = "9aa3d95b3bc440fa88ea12eaa4456161"


def _load(tmp_path: Path, entry: str):
    (tmp_path / "key").write_text("sesame\n")
    (file := tmp_path / "watchtower.yaml").write_text(f"services:\n  node: {entry}\n")
    return load(file, peer=None, environ={"KEY": "sesame", "URL": "https://h/sesame"})


@pytest.mark.parametrize("is_enabled", [True, False])
@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://h/v3/${KEY}/status", "https://h/v3/***/status"),
        ("https://h/bot${file:key}/getMe", "https://h/***/getMe"),
        ("wss://h/v3/${KEY}", "wss://h/v3/***"),
        ("${URL}", "https://h/***"),
        (f"https://h/v3/{KEY}", "https://h/v3/***"),
        ("https://h/api/v2/healthz", "https://h/api/v2/healthz"),
    ],
)
def test_the_address_on_pages_and_in_metrics(tmp_path: Path, url: str, shown: str, is_enabled: bool) -> None:
    settings = _load(tmp_path, f"{{url: '{url}', enabled: {str(is_enabled).lower()}}}")
    assert (settings.services | settings.paused_services)["node"].target.instance() == shown


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        (f"https://h/v3/{KEY}/status", "https://h/v3/***/status"),
        (f"https://me:pw@h/{KEY}?a=b", "https://***@h/***?***"),
        ("https://h/${file:secrets/KeyOfTheNode2}/status", "https://h/${file:secrets/KeyOfTheNode2}/status"),
        ("https://h:8443/healthz", "https://h:8443/healthz"),
    ],
)
def test_the_history_of_the_configuration(written: str, shown: str) -> None:
    assert shown_value(("services", "node", "url"), written) == shown
    assert KEY not in mask_url(written)


def test_an_error_in_the_same_line(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"https://h/v3/\*\*\*") as refusal:
        _load(tmp_path, f"{{url: 'https://h/v3/{KEY}', intervall: 5s}}")
    assert KEY not in str(refusal.value)
