"""An @ in the query of a URL looks like the end of a password, and a ? in a password like a query."""

from __future__ import annotations

import pytest

from watchtower.config.loader import service_from_url
from watchtower.config.masking import mask_url, mask_value
from watchtower.config.placeholders import mask, mask_for_backup, restored, unmask
from watchtower.errors import ConfigError

FILE = "services:\n  a: {}\n"


@pytest.mark.parametrize("scheme", ["https", "wss", "postgres"])
@pytest.mark.parametrize(
    ("rest", "shown"),
    [
        ("h/x?e=a@b&token=SECRET", "h/x?***"),
        ("h?token=SECRET@SECRET", "h?***"),
        ("[::1]:8/x#e=a@b&token=SECRET", "[::1]:8/x#***"),
        ("u:SECRET@h:8/x?e=a@b&token=SECRET", "***?***@***"),
        ("u:SECRET@h?e=a@b&token=SECRET", "***?***@***"),
        ("h/x?a@b&token=SECRET", "***?***@***"),
        ("u:SECRET?a=SECRET@h/x", "***?***@***"),
        ("u:123?a=SECRET@h/x", "***?***@***"),
    ],
)
def test_password_and_query_are_masked_and_restored(scheme: str, rest: str, shown: str) -> None:
    url = f"{scheme}://{rest}"
    text = FILE.format(url)
    assert mask_value(("services", "a"), url) == f"{scheme}://{shown}"
    assert "SECRET" not in mask_url(url) + mask(text)
    assert unmask(mask(text), text) == text
    assert restored(mask_for_backup(text, "salt"), "salt", text, text.__eq__) == text


def test_the_placeholder_of_an_earlier_release() -> None:
    """The old placeholder covers a different part of the URL, and must get that part back."""
    text = FILE.format("https://h/x?e=a@b&token=SECRET")
    earlier = FILE.format("https://__secret_ffc3ae682d9c__@b&token=SECRET")
    assert unmask(earlier, text) == text
    assert restored(earlier, "salt", text, text.__eq__) == text
    assert restored(earlier, "salt", text, lambda _: False) == text


def test_a_long_password_in_an_invalid_url() -> None:
    """Shortening the URL must not take away the @ by which it is found."""
    with pytest.raises(ConfigError, match=r"^postgres://\*\*\*@h/a/b: "):
        service_from_url(f"postgres://u:{'SECRET' * 50}@h/a/b")
