"""The manual as a site, built by the command of CONTRIBUTING.md."""

from __future__ import annotations

import asyncio
import subprocess
import sys

import pytest
from support.repo.source import ROOT
from support.web.chromium import chromium

pytestmark = pytest.mark.timeout(600)

FIRST_RESULTS = {
    "replace+dead+host": "replace-a-host",
    "mute+database": "guide/muting",
    "Route+53": "route53",
}
FIRST = "document.querySelector('#search-results li a')"


def test_the_site_has_no_dead_link_and_can_be_searched(tmp_path):
    build = [sys.executable, "-m", "sphinx", "--quiet", "-W", "-c", "docs", ".", tmp_path]
    done = subprocess.run(build, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr

    async def search():
        async with chromium() as tab:
            for words, page in FIRST_RESULTS.items():
                await tab.open(f"{(tmp_path / 'search.html').as_uri()}?q={words}")
                await tab.wait(f"!!{FIRST}", 60)
                assert page in await tab.evaluate(f"{FIRST}.pathname")

    asyncio.run(search())
