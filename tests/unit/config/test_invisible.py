"""Characters that come with copied text are named in the error that they cause."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.cli.config_files import load_text

from watchtower.config.loader import service_from_url
from watchtower.errors import ConfigError

FILE = "services:\n  shop:\n    url: http://a.test/\n    interval: 30s\n    expect: [status == 200]\n"


@pytest.mark.parametrize("char", "\u00a0\u200b\u00ad\ufeff\u202f\u2060\u200e\u3164\x07")
def test_the_character_is_named_at_any_position(tmp_path: Path, char: str) -> None:
    """Either the file is valid, or the error has the code point."""
    errors = []
    for at in range(len(FILE)):
        try:
            load_text(tmp_path, FILE[:at] + char + FILE[at:])
        except ConfigError as error:
            errors.append(str(error))
    assert len(errors) > len(FILE) / 2
    assert [one for one in errors if f"U+{ord(char):04X}" not in one] == []


def test_a_character_in_a_comment_or_another_value_is_not_blamed(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as caught:
        load_text(tmp_path, FILE + "    # a\u00a0b\n    group: a\n    timeout: soon # a\u00a0b\n")
    assert "invisible" not in str(caught.value)


def test_in_the_url_of_a_single_probe() -> None:
    """The message shows the URL without the character, so it has to name it."""
    with pytest.raises(ConfigError, match=r"column 15 \(U\+200B ZERO WIDTH SPACE\)"):
        service_from_url("http://a.test/\u200b")
