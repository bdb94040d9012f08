"""Names of services in place of a `match`."""

from __future__ import annotations

import pytest
from support.cli.config_files import load_text

from watchtower.errors import ConfigError

FILE = """
notify: {chat: 'json://127.0.0.1:1'}
services: {shop: 'tcp://127.0.0.1:1', db: 'tcp://127.0.0.1:2'}
routes: [{match: MATCH, notify: chat}]
"""


@pytest.mark.parametrize("names", ["shop", "[shop, d*]"])
def test_names_mean_the_label_service(tmp_path, names):
    short, full = (
        load_text(tmp_path, FILE.replace("MATCH", one)) for one in (names, f"{{service: {names}}}")
    )
    assert short.routes == full.routes


@pytest.mark.parametrize("names", ["shpo", "[db, shpo]"])
def test_a_mistyped_name_is_refused_with_its_line(tmp_path, names):
    with pytest.raises(ConfigError, match=r"(?s):[34]:.*did you mean `shop`"):
        load_text(tmp_path, FILE.replace("MATCH", names))
