"""What the tests of the web server share."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partialmethod

import jinja2
import pytest


@pytest.fixture(scope="module", autouse=True)
def compiled_templates(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """The tests start hundreds of servers, and each would compile the same templates again."""
    folder = tmp_path_factory.getbasetemp() / "templates"
    folder.mkdir(exist_ok=True)
    cached = partialmethod(
        jinja2.Environment.__init__, bytecode_cache=jinja2.FileSystemBytecodeCache(str(folder))
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(jinja2.Environment, "__init__", cached)
        yield
